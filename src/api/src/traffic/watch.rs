//! The views of the watch after a switch and after a flag's change, and their sentences.

use serde::{Deserialize, Serialize};
use swell_records::{
    event::{DataKey, Event, EventKind},
    remedy::Remedy,
    rollout::{
        Deployment, Settings, SplitPhase,
        finding::{Finding, FindingKind, Obstacle},
        state::BakeFit,
        watch::{Depth, Symptom, Watch, WatchPhase, Withdrawal},
    },
};
use swell_values::{
    ids::{DeploymentId, FlagName},
    units::Millis,
};
use utoipa::ToSchema;

use super::{
    finding::{self, cause_of},
    judgment::{Compared, failed_of},
};
use crate::{open::Open, remedy};

/// State of the watch over a release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum WatchState {
    /// Failures have not risen.
    Watching,
    /// The same, and the release has not served enough users to be trusted.
    Probation,
    /// Failures rose, and the release is withdrawn to see whether they end.
    Comparing,
    /// The failures came with the release.
    RolledBack,
    /// A withdrawal found nothing against the release, which has its users again.
    NotAtFault,
    /// Failures rose, and going back is not safe or would not help.
    Alerted,
    /// A person ended a withdrawal in favor of the release.
    Kept,
}

/// The watch, which compares a deployment with the time before its rollout.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct WatchView {
    /// Id of the rollout whose release is watched.
    pub rollout: String,
    /// State of the watch.
    #[schema(value_type = WatchState)]
    pub state: Open<WatchState>,
    /// What the watch has found, as text.
    pub summary: String,
    /// What a person can do. Null if there is nothing to do, or if the diagnosis says it.
    pub hint: Option<String>,
    /// Number of withdrawals, at most 2.
    #[serde(rename = "rechecks")]
    pub withdrawals: u32,
    /// Name of the latest conclusion, such as `elsewhere` or `moved-forward`. Null without one.
    #[serde(default)]
    pub finding: Option<String>,
}

impl WatchView {
    /// The watch of `deployment`, if it has something to say. `blame` words the evidence of its
    /// rollback.
    pub fn of(deployment: &Deployment, compared: &Compared, blame: Option<String>) -> Option<Self> {
        let watch = deployment.watch.as_deref()?;
        let Watch { rollout, old, new, .. } = watch;
        let view = |state, summary, hint| Self {
            rollout: rollout.to_string(),
            state: Open::Known(state),
            summary,
            hint,
            withdrawals: watch.withdrawals,
            finding: watch.finding.as_ref().map(|finding| finding.kind.name().to_owned()),
        };
        let id = deployment.id();
        let logs = format!("`swell logs {} --env {}`", id.pipeline, id.environment);

        if let Some(withdrawal) = deployment.withdrawal() {
            // A rollback does not undo a migration, which the diagnosis names.
            let hint = (!withdrawal.trigger.follows_migration)
                .then(|| format!("wait for the result, or go back now with `{}`", rollback(&id)));
            return Some(view(WatchState::Comparing, withdrawn(watch, withdrawal), hint));
        }
        if let Some(found) = &watch.finding {
            let summary = finding::sentence(found, compared);
            return Some(view(state_of(found), summary, hint_of(found, &logs)));
        }
        if let Some(blame) = blame {
            let when = if watch.switched_at.is_some() { " after it had all users" } else { "" };
            let summary = format!("{new} was rolled back{when}: {blame}");
            let hint = format!("read {logs}, and deploy a fix");
            return Some(view(WatchState::RolledBack, summary, Some(hint)));
        }

        let phase = deployment.split.as_ref().map(|split| &split.phase);
        let is_warm = matches!(phase, Some(SplitPhase::Complete { .. }));
        let has_all_users =
            deployment.stable.as_ref() == Some(new) && deployment.rollback.is_none();
        Some(match watch.phase {
            WatchPhase::Over if has_all_users && is_warm => {
                view(WatchState::Kept, format!("a person gave all users to {new}"), None)
            }
            WatchPhase::Watching if has_all_users && is_warm => {
                view(WatchState::Watching, format!("{new} is watched while {old} is warm"), None)
            }
            WatchPhase::Watching if has_all_users && watch.probation_until.is_some() => {
                let summary = format!("{new} is on probation until it has served enough users");
                view(WatchState::Probation, summary, None)
            }
            _ => return None,
        })
    }

    /// Whether the watch has found something that a person should know.
    pub fn is_notable(&self) -> bool {
        use WatchState::{Kept, Probation, Watching};
        !matches!(self.state.known(), Some(Watching | Probation | Kept))
    }
}

fn withdrawn(Watch { old, new, .. }: &Watch, withdrawal: Withdrawal) -> String {
    let what = match withdrawal.trigger.symptom {
        Symptom::Failures => "failures rose",
        Symptom::CalleeFailures => "failures rose in a service that it calls",
        Symptom::Latency { .. } => "answers became slow",
    };
    let how = match withdrawal.depth {
        Depth::Users => format!("all users are on {old}"),
        Depth::Instances => format!("{old} runs in its place"),
    };
    format!("{what}, so {new} is withdrawn for a moment to see whether that helps; {how}")
}

fn state_of(finding: &Finding) -> WatchState {
    match finding.kind {
        FindingKind::FailuresEnded | FindingKind::Elsewhere | FindingKind::TooFewRequests => {
            WatchState::NotAtFault
        }
        _ => WatchState::Alerted,
    }
}

fn hint_of(finding: &Finding, logs: &str) -> Option<String> {
    match &finding.kind {
        _ if finding.is_over => None,
        FindingKind::Untested(Obstacle::Task(run)) => {
            Some(format!("read {logs} and `swell task logs {run}`"))
        }
        FindingKind::Untested(obstacle) if !obstacle.is_cause() => Some(format!("read {logs}")),
        _ => None,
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

fn rollback(deployment: &DeploymentId) -> String {
    remedy::command(&Remedy::RollBack { deployment: deployment.clone(), to: None })
}

/// Why the bakes differ from the default, as a clause that follows "because".
pub fn fitted_because(settings: &Settings) -> Option<&'static str> {
    Some(match settings.fit? {
        BakeFit::FirstDeploy => "this is the first deploy",
        BakeFit::Outage => "the old release is failing",
        BakeFit::Idle => "there is next to no traffic",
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

    if let Some(sentence) = finding::of_event(event) {
        return Some(sentence);
    }
    Some(match (event.kind, &event.subject) {
        (EventKind::RolloutWithdrawn, _) if cause == "latency" => "answers became slow".to_owned(),
        (EventKind::RolloutWithdrawn, _) if cause == "callee-failures" => {
            format!("the services that it calls failed {failed}")
        }
        (EventKind::RolloutWithdrawn, _) => format!("failures rose to {failed}"),
        (EventKind::RolloutWithdrawalEnded | EventKind::RolloutWatchAlerted, _) => cause.to_owned(),
        (EventKind::RolloutPaused, _) if cause == "rolled-back-elsewhere" => {
            "the release was rolled back in another environment".to_owned()
        }
        (EventKind::FlagSuspected, _) => {
            let flag: FlagName = data(DataKey::Flag).parse().ok()?;
            format!("{failed} failed in a minute; {}", undo_hint(&deployment, &flag))
        }
        (EventKind::RolloutBakeChanged, _) => {
            let why = match cause {
                "fix" => "the old release fails far more requests than the new one",
                "evidence" => "nothing speaks against the release",
                // Only version 0.2.0 gave these two reasons.
                "traffic" => "requests have come",
                _ => "no request has come",
            };
            format!("the bake lasts {}, because {why}", Millis(number(DataKey::DurationMs)))
        }
        _ => return None,
    })
}
