//! Says which activity of a deployment may go on. Whatever changes what a deployment runs has a
//! place in [`Activity`], and asks [`waits_for`] both when it decides and when it is applied. No
//! activity looks at another one's record. This module reads nothing but the deployment.

use swell_records::{
    data::{DataRejection, TransferHold},
    rejection::{InvalidValue, Rejection, RuleError},
    restore::RestoreRejection,
    rollout::{
        BlockReason, Deployment, Quarantined,
        watch::{Watch, WatchPhase},
    },
};
use swell_values::subject::Subject;

/// What changes a deployment, in the order of precedence. An activity waits only for earlier ones,
/// so no two can wait for each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Activity {
    /// After a restore, the targets may know better than the state what should run. Every other
    /// activity would act on the backup's idea, so all of them wait. The exceptions are a
    /// deploy and a transfer, by which a person says what should run, and on which data.
    Detachment,
    /// A restore or move has begun to stop instances. Nothing could become healthy until it lets
    /// them start again, so even a rollback waits. A person can cancel it.
    DataSwitch,
    /// A rollback that is requested and has not started. Users are suffering, so it is the only
    /// activity that interrupts others: its start ends the running rollout and the restart.
    Rollback,
    /// The deploy or rollback that is changing targets. It judges a release by their health, so
    /// nothing else may stop a serving instance meanwhile.
    Rollout,
    /// A restart that has begun. A deploy would mistake the restarting targets for failed ones, so
    /// it waits. That takes one batch at most, because the next batch is a [`Self::Restart`].
    RunningRestart,
    /// A restore or move that is fetching its data, or waits to switch. It has staged the data for
    /// the release that runs, so deploys wait.
    Transfer,
    /// The start of a deploy that skips its bakes. A person has said that it is the fix, which
    /// makes the outcome of a withdrawal irrelevant.
    UrgentDeploy,
    /// The watch has users on the old release. A target has room for two releases, so a deploy or
    /// a restart would give those users back to the release that has failed them.
    Withdrawal,
    /// The start of a deploy that is ready. It replaces every instance anyway, so restarts and
    /// stragglers leave their remaining targets to it.
    Deploy,
    /// A deploy that waits for an approval, a promotion, an accessory or the end of a freeze. That
    /// may take days, so it holds only a rotation, which would take its place in the queue.
    QueuedDeploy,
    /// The stable release is quarantined, because a rollback failed to leave it. It must not reach
    /// further targets or be copied. Deploys come earlier, because they are the way out.
    Quarantine,
    /// A rotation deploys a copy of the stable release, so it needs to know which release stays.
    /// The old secret may soon stop working, and the deploy does the work of a restart too.
    Rotation,
    /// The request for a restart, and each further batch. A person is waiting for it, so it gets
    /// the budget of unavailable targets before the stragglers.
    Restart,
    /// Moves and scaling. An instance stops only once its replacement serves, so they need no
    /// budget. A lost target's instances cannot wait for a rollout that may be paused for days.
    Move,
    /// Stragglers follow the stable release. They serve meanwhile, so they take the budget that a
    /// restart leaves.
    CatchUp,
    /// Healing restarts only instances that answer nobody, so it needs no budget. A rollout may be
    /// waiting for just those instances.
    Healing,
    /// The warm release stops when its time is over. It has no users then, because a
    /// withdrawal suspends that time.
    WarmStop,
}

/// How much an activity disturbs a deployment, from least to most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Impact {
    /// Takes no serving instance away.
    Harmless,
    /// Stops serving instances, and changes no target's release.
    Stops,
    /// Brings the stable release to further targets.
    Spreads,
    /// Queues a deploy.
    Queues,
    /// Takes over all targets.
    TakesOver,
}

impl Activity {
    fn impact(self) -> Impact {
        match self {
            Self::DataSwitch | Self::Transfer | Self::Withdrawal => Impact::TakesOver,
            Self::Detachment | Self::Quarantine => Impact::Harmless,
            Self::Move | Self::Healing | Self::WarmStop => Impact::Harmless,
            Self::RunningRestart | Self::Restart => Impact::Stops,
            Self::CatchUp => Impact::Spreads,
            Self::QueuedDeploy | Self::Rotation => Impact::Queues,
            Self::Rollback | Self::Rollout | Self::UrgentDeploy | Self::Deploy => Impact::TakesOver,
        }
    }
}

/// An activity that is in progress, and holds later ones back.
pub(crate) struct Hold {
    pub by: Activity,
    /// Later activities wait if they have at least this impact.
    from: Impact,
    /// What a deploy that waits for it shows. None if it holds no deploy.
    pub blocked: Option<BlockReason>,
    /// The answer to a command that would have to wait for it.
    refusal: RuleError,
}

/// The first activity that `activity` has to wait for. None if it may go on.
pub(crate) fn waits_for(deployment: &Deployment, activity: Activity) -> Option<Hold> {
    yields_to(deployment, activity, Activity::QueuedDeploy)
}

/// Like [`waits_for`], for a caller that has found out whether the deployment's `next` deploy is a
/// [`Activity::Deploy`] or a [`Activity::QueuedDeploy`]. Only speed depends on that: a deploy takes
/// over the unavailable targets of any step that slips in before it.
pub(crate) fn yields_to(
    deployment: &Deployment,
    activity: Activity,
    next: Activity,
) -> Option<Hold> {
    let may_attach =
        matches!(activity, Activity::UrgentDeploy | Activity::Deploy | Activity::Transfer);
    // The running rollout is the one whose release a withdrawal tests.
    let is_own = |hold: &Hold| hold.by == Activity::Rollout && activity == Activity::Withdrawal;
    holds(deployment, next)
        .into_iter()
        .filter(|hold| hold.by < activity && activity.impact() >= hold.from)
        .filter(|hold| !(hold.by == Activity::Detachment && may_attach))
        .filter(|hold| !is_own(hold))
        .min_by_key(|hold| hold.by)
}

/// Whether `activity` waits for nothing.
pub(crate) fn allows(deployment: &Deployment, activity: Activity) -> bool {
    waits_for(deployment, activity).is_none()
}

/// Refuses a command whose `activity` would have to wait.
pub(crate) fn check(deployment: &Deployment, activity: Activity) -> Result<(), RuleError> {
    match waits_for(deployment, activity) {
        Some(hold) => Err(hold.refusal),
        None => Ok(()),
    }
}

/// The activities that are in progress and hold others back, in any order.
fn holds(deployment: &Deployment, next: Activity) -> Vec<Hold> {
    let environment = || Subject::Environment(deployment.environment.clone());
    let held = |id| {
        RuleError::from(Rejection::Held { subject: environment(), holder: Subject::Rollout(id) })
    };
    let mut holds = Vec::new();
    let mut hold = |by, from, blocked, refusal: RuleError| {
        holds.push(Hold { by, from, blocked, refusal });
    };

    if deployment.is_detached() {
        let refusal = RestoreRejection::Detached(deployment.id()).into();
        hold(Activity::Detachment, Impact::Harmless, None, refusal);
    }
    if let Some(TransferHold { volume, is_switching }) = deployment.transfer.clone() {
        let by = if is_switching { Activity::DataSwitch } else { Activity::Transfer };
        let refusal = DataRejection::Transferring(volume.clone().into()).into();
        hold(by, Impact::Stops, Some(BlockReason::Transfer(volume)), refusal);
    }
    if let Some(id) = deployment.rollback {
        hold(Activity::Rollback, Impact::Stops, Some(BlockReason::Rollout(id)), held(id));
    }
    if let Some(id) = deployment.rollout {
        hold(Activity::Rollout, Impact::Stops, Some(BlockReason::Rollout(id)), held(id));
    }
    if deployment.open_restart().is_some() {
        let pipeline = Subject::Pipeline(deployment.pipeline.clone());
        let refusal = Rejection::Restarting { environment: environment(), pipeline }.into();
        hold(Activity::RunningRestart, Impact::TakesOver, Some(BlockReason::Restart), refusal);
    }
    // A deploy between two withdrawals would be compared with a release that is probably bad.
    let is_tested = |watch: &&Watch| {
        let has_returned = matches!(watch.phase, WatchPhase::Returned(_));
        deployment.withdrawal().is_some() || has_returned && deployment.next.is_some()
    };
    if let Some(watch) = deployment.open_watch().filter(is_tested) {
        let blocked = BlockReason::Withdrawal { rollout: watch.rollout };
        let refusal = InvalidValue::RestartInWithdrawal {
            environment: deployment.environment.clone(),
            old: watch.old.clone(),
            rollout: watch.rollout,
        };
        hold(Activity::Withdrawal, Impact::Stops, Some(blocked), refusal.into());
    }
    if let Some(id) = deployment.next {
        let from = if next == Activity::Deploy { Impact::Stops } else { Impact::Queues };
        hold(next, from, None, held(id));
    }
    if let Some(Quarantined { release, rollout, .. }) = deployment.quarantine_of_stable().cloned() {
        let refusal = Rejection::Quarantined { release, environment: environment(), rollout };
        hold(Activity::Quarantine, Impact::Spreads, None, refusal.into());
    }
    holds
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use swell_records::{fleet::EnvironmentAction, rollout::RollbackReason};
    use swell_values::{ids::RolloutId, principal::Principal, testing::name};

    use super::{Activity::*, *};
    use crate::testing::{FILE, World};

    const ASKING: [Activity; 10] = [
        Rollback,
        UrgentDeploy,
        Withdrawal,
        Deploy,
        Rotation,
        Restart,
        Move,
        CatchUp,
        Healing,
        WarmStop,
    ];

    /// The activities that wait after `change` to a deployment at rest.
    fn waiting(next: Activity, change: impl FnOnce(&mut Deployment)) -> Vec<Activity> {
        let (mut world, file) = World::with_fleet(1, FILE);
        world.deployed(1, &file);
        let mut deployment = world.deployment();
        change(&mut deployment);
        if let Some(hold) = yields_to(&deployment, Deploy, next) {
            assert!(hold.blocked.is_some(), "a deploy would start in spite of {:?}", hold.by);
        }
        ASKING.into_iter().filter(|one| yields_to(&deployment, *one, next).is_some()).collect()
    }

    #[test]
    fn only_a_deploy_goes_on_in_a_detached_deployment() {
        assert_eq!(
            waiting(Deploy, |it| it.detached = Some(Box::default())),
            [Rollback, Withdrawal, Rotation, Restart, Move, CatchUp, Healing, WarmStop]
        );
    }

    #[test]
    fn rollouts_hold_whatever_stops_serving_instances_except_a_rollback() {
        let held = [UrgentDeploy, Deploy, Rotation, Restart, CatchUp];
        assert_eq!(waiting(Deploy, |it| it.rollout = Some(RolloutId(7))), held);
        assert_eq!(
            waiting(Deploy, |it| it.rollback = Some(RolloutId(7))),
            [UrgentDeploy, Withdrawal, Deploy, Rotation, Restart, CatchUp]
        );
    }

    #[test]
    fn next_deploy_holds_restarts_and_stragglers_only_once_it_is_ready() {
        let queue = |it: &mut Deployment| it.next = Some(RolloutId(7));
        assert_eq!(waiting(QueuedDeploy, queue), [Rotation]);
        assert_eq!(waiting(Deploy, queue), [Rotation, Restart, CatchUp]);
    }

    #[test]
    fn running_restart_holds_only_deploys_and_withdrawals() {
        let (mut world, file) = World::with_fleet(1, FILE);
        world.deployed(1, &file);
        world.ok(EnvironmentAction::Restart {
            name: name("production"),
            pipeline: name("shop"),
            target: None,
            why: None,
        });
        assert_eq!(
            waiting(Deploy, |it| *it = world.deployment()),
            [UrgentDeploy, Withdrawal, Deploy]
        );
    }

    #[test]
    fn quarantine_holds_only_what_spreads_the_stable_release() {
        let quarantine = |it: &mut Deployment| {
            it.quarantined.push(Quarantined {
                release: it.stable.clone().unwrap(),
                rollout: RolloutId(7),
                reason: RollbackReason::Requested { by: Principal::system("test"), why: None },
                at: Default::default(),
                was_working: false,
            });
        };
        assert_eq!(waiting(Deploy, quarantine), [Rotation, CatchUp]);
    }
}
