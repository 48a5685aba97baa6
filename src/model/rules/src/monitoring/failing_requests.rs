//! Decides whether a deployment fails its users' requests, what causes that, and what would help.

use swell_analysis::{Figures, health_figures, is_failing};
use swell_records::{
    cluster::Cluster,
    failing_requests::{FailingRequests, RequestFault},
    fleet::EnvironmentAction,
    rollout::{
        Deployment, PastRollout, Purpose, RolloutHead, RolloutState, Unsplit, irreversible_since,
        watch::{ReturnCause, WatchOutcome},
    },
    tables::{ReadTables, Tables, TablesError, key},
};
use swell_values::{
    ids::{DeploymentId, FlagName, PipelineName, ReleaseId, RolloutId},
    units::{Millis, Timestamp},
};
use swell_wire::routing::traffic::{RECENT_WINDOW, RecentTotals};

use crate::{rollout::way_back::way_back, workload::accessory::failed_accessory};

/// Number of requests without an error from which a release counts as sound.
const SOUND_REQUESTS_MIN: u64 = 3;

/// Time after which a request is in no gateway's report any more.
const REPORTED_FOR: Millis = Millis(RECENT_WINDOW.0 + 15_000);

/// How long a reboot or a restart explains failed requests.
const RESTART_EXPLAINS_FOR: Millis = Millis::from_secs(120);
/// Reboots within this time count as one, so that those of a whole fleet cause few writes.
const REBOOT_PRECISION: Millis = Millis::from_secs(30);

/// Returns the action which records that too many requests to `deployment` have begun or ceased to
/// fail, judged by the last minute. Returns `None` if state is already up to date.
pub fn failing_change(
    deployment: &Deployment,
    recent: &RecentTotals,
    now: Timestamp,
) -> Option<EnvironmentAction> {
    let failing = if deployment.is_in_use() { judge(deployment, recent, now) } else { None };

    let fault = |failing: Option<FailingRequests>| failing.map(|failing| failing.fault);
    if fault(failing) == fault(deployment.failing) {
        return None;
    }
    Some(EnvironmentAction::RecordFailingRequests {
        name: deployment.environment.clone(),
        pipeline: deployment.pipeline.clone(),
        failing,
    })
}

fn judge(
    deployment: &Deployment,
    recent: &RecentTotals,
    now: Timestamp,
) -> Option<FailingRequests> {
    let before = deployment.current_failing();
    let mut releases = Vec::new();
    let mut unserved = 0;
    let mut all = Figures::default();
    for (release, totals) in recent.by_serving_release(deployment) {
        let figures = health_figures(totals, before.is_some());
        match release {
            Some(release) => releases.push((release, figures)),
            None if has_just_started(deployment, now) => continue,
            None => unserved = figures.errors,
        }
        all.requests = all.requests.saturating_add(figures.requests);
        all.errors = all.errors.saturating_add(figures.errors);
    }

    // A lack of requests does not show that a release has recovered. Whether instances are still
    // missing is known without requests.
    if all.requests == 0 {
        return before.filter(|before| before.fault != RequestFault::NoInstance);
    }
    if !is_failing(all, before.is_some()) {
        return None;
    }

    let fault = if unserved > all.errors / 2 { RequestFault::NoInstance } else { blame(&releases) };
    Some(FailingRequests { requests: all.requests, errors: all.errors, fault })
}

/// Whether requests without an instance may be from before a first start, or from a gap that a
/// successful deploy has closed. If a service stays without instances, its health says so.
fn has_just_started(deployment: &Deployment, now: Timestamp) -> bool {
    let is_recent_deploy = |past: &PastRollout| {
        past.end == RolloutState::Deployed && now.since(past.at) < REPORTED_FOR
    };
    deployment.stable.is_none() || deployment.history.first().is_some_and(is_recent_deploy)
}

fn blame(releases: &[(&ReleaseId, Figures)]) -> RequestFault {
    let is_sound = |figures: &Figures| {
        figures.requests >= SOUND_REQUESTS_MIN && figures.errors <= figures.requests / 100
    };
    let failing: Vec<_> =
        releases.iter().filter(|(_, figures)| is_failing(*figures, true)).collect();
    let [(release, _)] = failing.as_slice() else { return RequestFault::Unknown };

    let is_other_sound = releases.iter().any(|(_, figures)| is_sound(figures));
    RequestFault::Release { number: release.number, is_other_sound }
}

/// Records that a target of the deployment `id` has rebooted.
pub(crate) fn note_reboot<T: Tables>(
    tables: &mut T,
    id: &DeploymentId,
    now: Timestamp,
) -> Result<(), TablesError> {
    let mut deployment = Deployment::load(tables, id)?;
    let is_noted = deployment.rebooted_at.is_some_and(|at| now.since(at) < REBOOT_PRECISION);
    if is_noted || deployment.stable.is_none() {
        return Ok(());
    }
    deployment.rebooted_at = Some(now);
    tables.put(&deployment)
}

/// The likely cause if a deployment's instances or requests fail, named after what would help.
/// `remedy::for_deployment` turns it into remedies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Advice {
    /// Requests found no instance, which another release would not change.
    RestoreInstances,
    /// Requests find no instance, while this rollout replaces the old ones.
    AbortRollout(RolloutId),
    /// The old release fails, and the release of this rollout does not.
    Promote(RolloutId),
    /// The old release fails, and too little is known about the release of this rollout.
    AwaitRollout(RolloutId),
    /// The watch after this rollout has moved users back.
    AwaitWatch(RolloutId),
    /// The failures rose after this flag had changed.
    UndoFlag(FlagName),
    /// This rollout is already going back.
    AwaitRollback(RolloutId),
    /// A target has just rebooted, and the requests that were sent to it count as failed.
    AwaitReboot,
    /// This accessory does not serve, or has just restarted after a failure.
    CheckAccessory(PipelineName),
    /// Both releases of a rollout fail, so the cause is probably in neither.
    FindSharedCause,
    /// There is no release to go back to, or an irreversible release is in the way.
    DeployFix {
        irreversible: Option<ReleaseId>,
    },
    RollBack,
    /// This release worked until a rollback left it.
    UndoRollback(ReleaseId),
}

impl Advice {
    /// The advice for `deployment`.
    pub fn of<T: ReadTables>(tables: &T, deployment: &Deployment) -> Result<Self, TablesError> {
        let fault = deployment.current_failing().map(|failing| failing.fault);
        if fault == Some(RequestFault::NoInstance) {
            return Self::without_instances(tables, deployment);
        }

        let advice = Self::of_releases(tables, deployment, fault)?;
        // A guess at the release gives way to a known failure of what it runs on or needs.
        let is_guess = matches!(
            advice,
            Self::AwaitRollout(_)
                | Self::FindSharedCause
                | Self::DeployFix { .. }
                | Self::RollBack
                | Self::UndoRollback(_)
        );
        if !is_guess {
            return Ok(advice);
        }
        let clock = Cluster::load(tables)?.clock;
        let since = Timestamp(clock.real().0.saturating_sub(RESTART_EXPLAINS_FOR.0));
        if let Some(accessory) = failed_accessory(tables, deployment, since)? {
            return Ok(Self::CheckAccessory(accessory));
        }
        let has_rebooted =
            deployment.rebooted_at.is_some_and(|at| at >= since && !clock.is_mistaken(at));
        Ok(if has_rebooted { Self::AwaitReboot } else { advice })
    }

    /// The advice if requests find no instance.
    fn without_instances<T: ReadTables>(
        tables: &T,
        deployment: &Deployment,
    ) -> Result<Self, TablesError> {
        let Some(id) = deployment.rollout else { return Ok(Self::RestoreInstances) };
        let rollout: Option<RolloutHead> = tables.get(&key(id.0))?;
        let is_replacing = rollout.is_some_and(|rollout| {
            let is_in_place = rollout.settings.unsplit == Some(Unsplit::InPlace);
            is_in_place && rollout.state.is_forward() && !rollout.settings.irreversible
        });
        Ok(if is_replacing { Self::AbortRollout(id) } else { Self::RestoreInstances })
    }

    /// The advice if the cause is in a release or a flag.
    fn of_releases<T: ReadTables>(
        tables: &T,
        deployment: &Deployment,
        fault: Option<RequestFault>,
    ) -> Result<Self, TablesError> {
        if let Some(advice) = Self::of_watches(deployment) {
            return Ok(advice);
        }
        if let Some(id) = deployment.rollback.or(deployment.rollout)
            && let Some(rollout) = tables.get::<RolloutHead>(&key(id.0))?
            && let Some(advice) = Self::during(&rollout, fault)
        {
            return Ok(advice);
        }

        let Some(goal) = way_back(tables, deployment)? else {
            return Ok(Self::DeployFix { irreversible: None });
        };
        Ok(match irreversible_since(tables, deployment, &goal)? {
            None if deployment.left_working() == Some(&goal) => Self::UndoRollback(goal),
            None => Self::RollBack,
            irreversible => Self::DeployFix { irreversible },
        })
    }

    /// The advice if a watch knows more about the cause.
    fn of_watches(deployment: &Deployment) -> Option<Self> {
        let suspect =
            deployment.flag_watch.as_ref().and_then(|watch| watch.suspects().first().copied());
        if let Some(flag) = suspect {
            return Some(Self::UndoFlag(flag.clone()));
        }

        let watch = deployment.open_watch()?;
        if deployment.recheck().is_some() {
            return Some(Self::AwaitWatch(watch.rollout));
        }
        let is_shared = watch.outcome == Some(WatchOutcome::Returned(ReturnCause::OldIsNoBetter));
        is_shared.then_some(Self::FindSharedCause)
    }

    /// The advice while `rollout` runs. `None` if its release may be the cause.
    fn during(rollout: &RolloutHead, fault: Option<RequestFault>) -> Option<Self> {
        if rollout.purpose == Purpose::Rollback || !rollout.state.is_forward() {
            return Some(Self::AwaitRollback(rollout.id));
        }
        match fault? {
            RequestFault::Release { number, .. } if number == rollout.release.number => None,
            RequestFault::Release { is_other_sound: true, .. } => Some(Self::Promote(rollout.id)),
            RequestFault::Release { .. } => Some(Self::AwaitRollout(rollout.id)),
            RequestFault::Unknown | RequestFault::NoInstance => Some(Self::FindSharedCause),
        }
    }
}
