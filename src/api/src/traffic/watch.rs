//! The views of the watch after a switch and after a flag's change, and their sentences.

use serde::{Deserialize, Serialize};
use swell_records::{
    event::{DataKey, Event, EventKind},
    remedy::Remedy,
    rollout::{
        Deployment, Settings, SplitPhase,
        state::BakeFit,
        watch::{Obstacle, RecheckStage, Watch, WatchOutcome},
    },
};
use swell_values::{
    ids::{DeploymentId, FlagName, RolloutId},
    subject::Subject,
    units::Millis,
};
use utoipa::ToSchema;

use super::judgment::failed_of;
use crate::{open::Open, remedy};

/// State of the watch over a release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum WatchState {
    /// Failures have not risen.
    Watching,
    /// Failures rose, and some users are back on the old release for a comparison.
    Comparing,
    /// Half of the users stay on the old release until a person decides.
    Held,
    /// The new release was clearly worse.
    RolledBack,
    /// The comparison found nothing against the new release, which has all users again.
    NotAtFault,
    /// Failures rose, but users may not be moved back automatically.
    Alerted,
    /// A person gave all users to the new release.
    Kept,
}

/// The watch over a release that has reached all users while the old release is warm.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct WatchView {
    /// Id of the rollout whose release is watched.
    pub rollout: String,
    /// State of the watch.
    #[schema(value_type = WatchState)]
    pub state: Open<WatchState>,
    /// What the watch has found, as text.
    pub summary: String,
    /// What a person can do. Null if there is nothing to do.
    pub hint: Option<String>,
    /// Number of times that users were moved back for a comparison, at most 2.
    pub rechecks: u32,
}

impl WatchView {
    /// The watch of `deployment`. It is shown while the old release is warm, and after its rollback
    /// until the next deploy. `blame` words the evidence of that rollback.
    pub fn of(deployment: &Deployment, blame: Option<String>) -> Option<Self> {
        let watch = deployment.watch.as_deref()?;
        let Watch { rollout, old, new, .. } = watch;
        let view = |state, summary, hint| Self {
            rollout: rollout.to_string(),
            state: Open::Known(state),
            summary,
            hint,
            rechecks: watch.rechecks,
        };
        let id = deployment.id();
        let rollback = format!("`{}`", rollback_command(&id));
        let logs = format!("`swell logs {} --env {}`", id.pipeline, id.environment);

        let split = deployment.split.as_ref().filter(|split| split.rollout == *rollout)?;
        if split.phase == SplitPhase::Withdrawn {
            let summary = format!("{new} was rolled back after it had all users: {}", blame?);
            let hint = format!("read {logs}, and deploy a fix");
            return Some(view(WatchState::RolledBack, summary, Some(hint)));
        }

        let comparing = |share| {
            let summary =
                format!("{new} began to do worse, so {share} of the users are on {old} to compare");
            let hint = format!("wait for the result, or go back now with {rollback}");
            view(WatchState::Comparing, summary, Some(hint))
        };
        Some(match (deployment.recheck().map(|recheck| recheck.stage), &watch.outcome) {
            (Some(RecheckStage::Tenth), _) => comparing("10%"),
            (Some(RecheckStage::Half), _) => comparing("half"),
            (Some(RecheckStage::Relief), _) => comparing("95%"),
            (Some(RecheckStage::Held(cause)), _) => {
                let summary =
                    format!("half of the users stay on {old}: {}", cause_of(cause.name()));
                view(WatchState::Held, summary, Some(held_hint(&id, *rollout)))
            }
            _ if super::percent(split.weight()) < 100.0 => return None,
            (None, Some(WatchOutcome::Returned(cause))) => {
                let summary = format!("{new} has all users again: {}", cause_of(cause.name()));
                view(WatchState::NotAtFault, summary, None)
            }
            (None, Some(WatchOutcome::Alerted(obstacle))) => {
                let why = cause_of(obstacle.name());
                let summary = format!("failures of {new} rose, but it keeps its users: {why}");
                let hint = match obstacle {
                    Obstacle::Flag(_) => None,
                    Obstacle::Task(run) => Some(format!("read {logs} and `swell task logs {run}`")),
                    Obstacle::Irreversible | Obstacle::NotDeployable => {
                        Some(format!("read {logs}"))
                    }
                    _ => Some(format!("read {logs}; if the release is at fault, run {rollback}")),
                };
                view(WatchState::Alerted, summary, hint)
            }
            (None, Some(WatchOutcome::Kept)) => {
                view(WatchState::Kept, format!("a person gave all users to {new}"), None)
            }
            (None, _) => {
                view(WatchState::Watching, format!("{new} is watched while {old} is warm"), None)
            }
        })
    }

    /// Whether the watch has found something that a person should know.
    pub fn is_notable(&self) -> bool {
        !matches!(self.state.known(), Some(WatchState::Watching | WatchState::Kept))
    }
}

/// A rise of failures within five minutes of a change of flags.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct FlagWarningView {
    /// Names of the flags, the latest change first.
    pub flags: Vec<String>,
    /// The warning, as text.
    pub summary: String,
    /// The command that undoes the latest change, as text.
    pub hint: String,
}

impl FlagWarningView {
    /// The warning of `deployment`. It lasts until the failures end or the flags change again.
    pub fn of(deployment: &Deployment) -> Option<Self> {
        let suspects = deployment.flag_watch.as_ref()?.suspects();
        let flags = Vec::from_iter(suspects.iter().map(ToString::to_string));
        Some(Self {
            hint: undo_hint(&deployment.id(), suspects.first()?),
            summary: format!("failures rose after flag {} changed", flags.join(" and flag ")),
            flags,
        })
    }
}

/// How to undo the last change of `flag`.
pub fn undo_hint(deployment: &DeploymentId, flag: &FlagName) -> String {
    let undo = Remedy::UndoFlag { deployment: deployment.clone(), flag: flag.clone() };
    format!("to undo the change, run `{}`", remedy::command(&undo))
}

/// The two ways to end a recheck that stays at half.
pub fn held_hint(deployment: &DeploymentId, rollout: RolloutId) -> String {
    let rollback = rollback_command(deployment);
    let promote = remedy::command(&Remedy::Promote { rollout, force: false });
    format!(
        "go back with `{rollback}`, or give the new release all users with `{promote}`, after \
         adding capacity if traffic has grown"
    )
}

fn rollback_command(deployment: &DeploymentId) -> String {
    remedy::command(&Remedy::RollBack { deployment: deployment.clone(), to: None })
}

/// Words the stable name of a cause or an obstacle.
pub fn cause_of(name: &str) -> &str {
    match name {
        "load" => {
            "the new release did badly under the full load, and both are fine with half of it"
        }
        "unproven" => "the new release looks worse, but that is not proven",
        "old-is-no-better" => "the old release did no better, so look for an outage or a surge",
        "failures-ended" => "it did as well as the old release in the comparison",
        "too-few-requests" => "too few requests came to compare the releases",
        "irreversible" => "the release is irreversible",
        "shadow" => "the judge is in shadow mode",
        "task" => "a task or a command has run, which may have changed the schema",
        "revoked-secret" => "the old release uses a revoked secret",
        "not-warm" => "too few instances of the old release are ready",
        "not-deployable" => "the old release can no longer be deployed",
        "flag" => "a flag changed just before",
        "rechecks-used" => "the releases have been compared twice already",
        other => other,
    }
}

/// Why the bakes differ from the default, as a clause that follows "because".
pub fn fitted_because(settings: &Settings) -> Option<&'static str> {
    Some(match settings.fit? {
        BakeFit::FirstDeploy => "this is the first deploy",
        BakeFit::Outage => "the old release is failing",
        BakeFit::Idle => "there is no traffic",
        BakeFit::Quiet => "there is little traffic",
    })
}

/// Renders the reason of an event of the watch, or of a changed bake.
pub fn event_sentence(event: &Event) -> Option<String> {
    let data = |key| event.data.get(&key).map_or("", String::as_str);
    let number = |key| data(key).parse::<u64>().unwrap_or_default();
    let failed = failed_of(number(DataKey::Failed), number(DataKey::Requests));
    let cause = cause_of(data(DataKey::Reason));
    let deployment = DeploymentId {
        pipeline: data(DataKey::Pipeline).parse().ok()?,
        environment: data(DataKey::Environment).parse().ok()?,
    };

    Some(match (event.kind, &event.subject) {
        (EventKind::RolloutRecheckStarted, _) => {
            format!("it does worse than the old release did before, and failed {failed}")
        }
        (EventKind::RolloutRecheckHeld, Subject::Rollout(id)) => {
            format!("{cause}; {}", held_hint(&deployment, *id))
        }
        (EventKind::RolloutRecheckEnded | EventKind::RolloutRecheckSkipped, _) => cause.to_owned(),
        (EventKind::RolloutPaused, _) if cause == "rolled-back-elsewhere" => {
            "the release was rolled back in another environment".to_owned()
        }
        (EventKind::FlagSuspected, _) => {
            let flag: FlagName = data(DataKey::Flag).parse().ok()?;
            format!("{failed} failed in a minute; {}", undo_hint(&deployment, &flag))
        }
        (EventKind::RolloutBakeChanged, _) => {
            let why = match cause {
                "fix" => "the old release fails most requests and the new one does not",
                "traffic" => "requests have come",
                _ => "no request has come",
            };
            format!("the bake lasts {}, because {why}", Millis(number(DataKey::DurationMs)))
        }
        _ => return None,
    })
}
