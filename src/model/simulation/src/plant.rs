//! Planted bugs that the simulation must notice. There are two kinds: a check in `apply` is
//! disabled, or the simulation bypasses the rules to break an invariant. A disabled check is
//! noticed through the commands that rogue actors propose.
//!
//! The number in a variant's comment is the invariant that the bug breaks.

use swell_analysis::Weight;
use swell_records::{
    build::{Attempt, Build, BuildAction},
    command::{Action, ClusterAction, Command},
    fleet::FleetAction,
    pipeline::Pipeline,
    rejection::Rejection,
    release::{Artifact, ArtifactAction, Release, release_key},
    rollout::{Deployment, RolloutAction, RolloutState, Split, SplitPhase, Verdict},
    tables::{ReadTables, Tables, key},
};
use swell_rules::context::Applied;
use swell_values::{
    check::Check,
    ids::{PipelineName, ReleaseId, RolloutId},
    subject::Subject,
};

use crate::{features::Feature, history::History, state};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Plant {
    /// 1: assignments ignore the pipeline's concurrency.
    Concurrency,
    /// 2: a build gets a second live attempt.
    TwoAttempts,
    /// 3: commands of a deposed leader are applied.
    StaleEpoch,
    /// 4: more targets are changed at once than `max_unavailable` allows.
    Availability,
    /// 5: the next wave starts without a verdict.
    NoVerdict,
    /// 5: a bake is measured by the wall clock.
    WallClockAsBake,
    /// 6: a target that joins is put into the last wave.
    Membership,
    /// 7: a rollback ends before its targets are restored.
    EarlyEnd,
    /// 8: a release that was rolled back is not quarantined.
    NoQuarantine,
    /// 9: an abort only pauses.
    WeakAbort,
    /// 10: a transition has two events.
    TwoEvents,
    /// 11: an artifact that is needed is deleted.
    Deleted,
    /// 11: a release is changed.
    ChangedRelease,
    /// 12: an agent stops an old instance without waiting for gateways.
    EarlyDrain,
    /// 12: a gateway acknowledges routes before it applies them.
    EagerGateway,
    /// 12: a server waits only for its own gateways, not for those of other servers.
    OwnGatewaysOnly,
    /// 5: a bake passes before its checks have passed.
    UncheckedStep,
    /// 14: a release gets traffic as soon as it is assigned to targets.
    EarlyTraffic,
    /// 15: an abort leaves the traffic where it is.
    LateWithdrawal,
    /// 15: the split is dropped when a rollback ends, although lost targets may still run the
    /// release.
    ForgottenWithdrawal,
    /// 15: a suspect release keeps its traffic.
    TrustedSuspect,
    /// Commands carry the wall clock's time as monotonic time.
    WallClockAsMonotonic,
    /// Servers give late reports new sequence numbers.
    LateTruth,
    /// No rollout ever passes a bake.
    Stuck,
    /// `apply` skips this check.
    Removed(Check),
}

impl Plant {
    pub const ALL: &[Plant] = &[
        Plant::Concurrency,
        Plant::TwoAttempts,
        Plant::StaleEpoch,
        Plant::Availability,
        Plant::NoVerdict,
        Plant::WallClockAsBake,
        Plant::Membership,
        Plant::EarlyEnd,
        Plant::NoQuarantine,
        Plant::WeakAbort,
        Plant::TwoEvents,
        Plant::Deleted,
        Plant::ChangedRelease,
        Plant::EarlyDrain,
        Plant::EagerGateway,
        Plant::OwnGatewaysOnly,
        Plant::UncheckedStep,
        Plant::EarlyTraffic,
        Plant::LateWithdrawal,
        Plant::ForgottenWithdrawal,
        Plant::TrustedSuspect,
        Plant::WallClockAsMonotonic,
        Plant::LateTruth,
        Plant::Stuck,
        Plant::Removed(Check::Concurrency),
        Plant::Removed(Check::LiveAttempt),
        Plant::Removed(Check::Fence),
        Plant::Removed(Check::Epoch),
        Plant::Removed(Check::Availability),
        Plant::Removed(Check::RollbackAvailability),
        Plant::Removed(Check::Verdict),
        Plant::Removed(Check::Membership),
        Plant::Removed(Check::EveryTargetReverted),
        Plant::Removed(Check::Quarantine),
        Plant::Removed(Check::Forward),
        Plant::Removed(Check::BuildArrow),
        Plant::Removed(Check::ArtifactNeeded),
        Plant::Removed(Check::LastInstancesStay),
        Plant::Removed(Check::LostInstancesLeave),
        Plant::Removed(Check::HealthyShare),
        Plant::Removed(Check::WithdrawalsBounded),
        Plant::Removed(Check::WatchSparesIrreversible),
        Plant::Removed(Check::WarmNeedsSplit),
        Plant::Removed(Check::ConnectedIsNotLost),
        Plant::Removed(Check::ReportOrder),
        Plant::Removed(Check::Clock),
        Plant::Removed(Check::ClockConfirmation),
        Plant::Removed(Check::TaskStartsOnce),
        Plant::Removed(Check::TaskIdempotent),
        Plant::Removed(Check::DataStays),
        Plant::Removed(Check::ServicesCount),
        Plant::Removed(Check::Handover),
        Plant::Removed(Check::AccessoriesFirst),
        Plant::Removed(Check::ReachesATarget),
        Plant::Removed(Check::OldCopyFenced),
        Plant::Removed(Check::UsersFenced),
        Plant::Removed(Check::RemovedStaysOut),
        Plant::Removed(Check::ReleaseSize),
        Plant::Removed(Check::SeparateFrames),
        Plant::Removed(Check::WayBack),
        Plant::Removed(Check::RestoredDataFound),
        Plant::Removed(Check::NewestSnapshotKept),
        Plant::Removed(Check::TransferAwaitsStop),
        Plant::Removed(Check::RehearsalStops),
        Plant::Removed(Check::RehearsalAfterApproval),
        Plant::Removed(Check::ClonesExpire),
    ];

    /// The features without which the bug cannot show.
    pub fn features(self) -> &'static [Feature] {
        match self {
            Plant::Removed(Check::TaskStartsOnce | Check::TaskIdempotent) => &[Feature::Migrations],
            Plant::Removed(Check::DataStays) => &[Feature::Data, Feature::Placement],
            Plant::Removed(Check::ServicesCount | Check::Handover) => &[Feature::Placement],
            Plant::Removed(Check::AccessoriesFirst | Check::OldCopyFenced | Check::UsersFenced) => {
                &[Feature::Accessory]
            }
            Plant::Removed(Check::ReleaseSize | Check::SeparateFrames) => &[Feature::LargeReleases],
            Plant::Removed(Check::NewestSnapshotKept | Check::TransferAwaitsStop) => {
                &[Feature::Data]
            }
            Plant::Removed(Check::RehearsalStops | Check::ClonesExpire) => {
                &[Feature::Accessory, Feature::Migrations]
            }
            Plant::Removed(Check::RehearsalAfterApproval) => {
                &[Feature::Accessory, Feature::Migrations, Feature::Protection]
            }
            Plant::Removed(Check::WayBack) => &[Feature::Secrets],
            Plant::Removed(Check::RestoredDataFound) => &[Feature::Accessory, Feature::Restore],
            _ => &[],
        }
    }

    /// Whether the bug shows only in long histories with in-place rollouts.
    pub fn needs_long_histories(self) -> bool {
        use Check::{Availability, EveryTargetReverted, RollbackAvailability};
        matches!(self, Plant::Removed(Availability | RollbackAvailability | EveryTargetReverted))
    }

    /// Whether the bug shows only where one release replaces another.
    pub fn needs_a_stable_release(self) -> bool {
        matches!(self, Plant::UncheckedStep | Plant::EagerGateway)
            || ["14:", "15:", "18:", "watch:"].contains(&self.notice())
    }

    /// The prefix of the failure message that detects the bug. It is the number of the invariant,
    /// if the invariant has one.
    pub fn notice(self) -> &'static str {
        match self {
            Plant::Concurrency | Plant::Removed(Check::Concurrency) => "1:",
            Plant::TwoAttempts | Plant::Removed(Check::LiveAttempt | Check::Fence) => "2:",
            Plant::StaleEpoch | Plant::Removed(Check::Epoch) => "3:",
            Plant::Availability
            | Plant::Removed(Check::Availability | Check::RollbackAvailability) => "4:",
            Plant::NoVerdict
            | Plant::UncheckedStep
            | Plant::WallClockAsBake
            | Plant::Removed(Check::Verdict) => "5:",
            Plant::Membership | Plant::Removed(Check::Membership) => "6:",
            Plant::EarlyEnd | Plant::Removed(Check::EveryTargetReverted) => "7:",
            Plant::NoQuarantine | Plant::Removed(Check::Quarantine) => "8:",
            Plant::WeakAbort | Plant::Removed(Check::Forward) => "9:",
            Plant::TwoEvents | Plant::Removed(Check::BuildArrow) => "10:",
            Plant::Deleted | Plant::ChangedRelease | Plant::Removed(Check::ArtifactNeeded) => "11:",
            Plant::EarlyDrain | Plant::EagerGateway | Plant::OwnGatewaysOnly => "12:",
            Plant::Removed(Check::LastInstancesStay | Check::LostInstancesLeave) => "12:",
            Plant::EarlyTraffic | Plant::Removed(Check::HealthyShare | Check::WarmNeedsSplit) => {
                "14:"
            }
            Plant::LateWithdrawal | Plant::ForgottenWithdrawal | Plant::TrustedSuspect => "15:",
            Plant::WallClockAsMonotonic
            | Plant::Removed(Check::Clock | Check::ClockConfirmation) => "time:",
            Plant::LateTruth | Plant::Removed(Check::ReportOrder) => "reports:",
            Plant::Removed(Check::ConnectedIsNotLost) => "lost:",
            Plant::Removed(Check::WithdrawalsBounded | Check::WatchSparesIrreversible) => "watch:",
            Plant::Removed(Check::TaskStartsOnce | Check::TaskIdempotent) => "13:",
            Plant::Removed(Check::DataStays) => "16:",
            Plant::Removed(Check::ServicesCount) => "17:",
            Plant::Removed(Check::ReachesATarget) => "18:",
            Plant::Removed(Check::OldCopyFenced | Check::UsersFenced | Check::RemovedStaysOut) => {
                "19:"
            }
            Plant::Removed(Check::ReleaseSize | Check::SeparateFrames) => "20:",
            Plant::Removed(Check::WayBack) => "21:",
            Plant::Removed(Check::NewestSnapshotKept) => "23:",
            Plant::Removed(Check::TransferAwaitsStop) => "24:",
            Plant::Removed(
                Check::RehearsalStops | Check::RehearsalAfterApproval | Check::ClonesExpire,
            ) => "25:",
            Plant::Removed(Check::RestoredDataFound) => "22: a remedy starts",
            Plant::Removed(Check::Handover) => "drain:",
            Plant::Removed(Check::AccessoriesFirst) => "accessories:",
            Plant::Stuck => "liveness:",
            Plant::Removed(check) => {
                unreachable!("{check:?} is planted by the simulation of identities")
            }
        }
    }
}

/// Applies `command` with the bug `plant`.
pub fn apply(
    history: &mut History,
    plant: Plant,
    mut command: Command,
) -> Result<Applied, Rejection> {
    match (plant, &mut command.action) {
        (Plant::StaleEpoch, action)
            if !matches!(action, Action::Cluster(ClusterAction::BeginEpoch { .. })) =>
        {
            command.epoch = None
        }
        (Plant::Concurrency, Action::Build(BuildAction::Assign { build, .. })) => {
            let pipeline = history.world.get::<Build>(key(build.0)).pipeline;
            let concurrency = set_concurrency(history, &pipeline, 64);
            let applied = history.world.execute(&command);
            set_concurrency(history, &pipeline, concurrency);
            return applied;
        }
        (Plant::TwoAttempts, Action::Build(BuildAction::Acknowledge { build, .. })) => {
            let mut build: Build = history.world.get(key(build.0));
            if let Some(live) = build.live_attempt().cloned() {
                build.attempts.push(Attempt { number: live.number + 1, ..live });
                history.world.tables.put(&build).unwrap();
            }
        }
        (
            Plant::Availability,
            Action::Rollout(RolloutAction::AssignTargets { rollout, targets, .. }),
        ) => {
            let id = *rollout;
            let mut changed = history.rollout(id);
            *targets = changed.wave_targets(&history.members(&changed.environment))
                - &changed.sets.changed
                - history.cordoned();
            let most = changed.plan.max_unavailable;
            let spread = changed.plan.spread_zone;
            changed.plan.max_unavailable = u32::MAX;
            changed.plan.spread_zone = false;
            state::put_rollout(&mut history.world, &changed);
            let applied = history.world.execute(&command);
            let mut changed = history.rollout(id);
            changed.plan.max_unavailable = most;
            changed.plan.spread_zone = spread;
            state::put_rollout(&mut history.world, &changed);
            return applied;
        }
        (Plant::NoVerdict, Action::Rollout(RolloutAction::RecordElapsed { rollout, .. })) => {
            let mut rollout = history.rollout(*rollout);
            if !rollout.is_last_wave() && rollout.state.is_forward() {
                rollout.wave += 1;
                state::put_rollout(&mut history.world, &rollout);
            }
        }
        (Plant::UncheckedStep, Action::Rollout(RolloutAction::RecordElapsed { rollout, .. })) => {
            let mut rollout = history.rollout(*rollout);
            rollout.pending.clear();
            state::put_rollout(&mut history.world, &rollout);
        }
        (Plant::EarlyTraffic, Action::Rollout(RolloutAction::AssignTargets { rollout, .. })) => {
            change_split(history, *rollout, |split| {
                if let Some(Split { phase: SplitPhase::Trial(trial), .. }) = split {
                    trial.overall.weight = trial.overall.weight.max(Weight(50_000));
                }
            });
        }
        (Plant::LateWithdrawal, Action::Rollout(RolloutAction::Abort { rollout, .. }))
        | (
            Plant::TrustedSuspect,
            Action::Rollout(RolloutAction::RecordVerdict {
                rollout,
                verdict: Verdict::Suspect,
                ..
            }),
        ) => {
            let id = *rollout;
            let mut before = None;
            change_split(history, id, |split| before = split.clone());
            let applied = history.world.execute(&command);
            change_split(history, id, |split| *split = before);
            return applied;
        }
        (
            Plant::ForgottenWithdrawal,
            Action::Rollout(RolloutAction::FinishRollback { rollout, .. }),
        ) => {
            change_split(history, *rollout, |split| *split = None);
        }
        (Plant::EarlyEnd, Action::Rollout(RolloutAction::RevertTargets { rollout, .. })) => {
            let id = *rollout;
            let applied = history.world.execute(&command);
            let mut rollout = history.rollout(id);
            rollout.sets.reverted = rollout.touched();
            rollout.sets.restored = rollout.touched();
            state::put_rollout(&mut history.world, &rollout);
            return applied;
        }
        (Plant::WeakAbort, Action::Rollout(RolloutAction::Abort { rollout, why })) => {
            let rollout = *rollout;
            let why = why.clone();
            command.action = RolloutAction::Pause { rollout, why }.into();
        }
        (Plant::Deleted, Action::Artifact(ArtifactAction::Delete { digests })) => {
            for digest in digests {
                let mut artifact: Artifact = history.world.get(key(digest.hex().as_str()));
                artifact.deleted_at = Some(history.world.now);
                history.world.tables.put(&artifact).unwrap();
            }
        }
        _ => {}
    }

    let is_join = matches!(command.action, Action::Fleet(FleetAction::Join { .. }));
    let mut applied = history.world.execute(&command)?;
    match plant {
        Plant::Membership if is_join => {
            for mut rollout in history.open_rollouts() {
                if rollout.state == RolloutState::Blocked {
                    continue;
                }
                let members = history.members(&rollout.environment);
                if let Some(last) = rollout.plan.waves.last_mut() {
                    last.targets |= members;
                }
                state::put_rollout(&mut history.world, &rollout);
            }
        }
        Plant::NoQuarantine => {
            for mut deployment in state::deployments(&history.world.tables) {
                deployment.quarantined.clear();
                history.world.tables.put::<Deployment>(&deployment).unwrap();
            }
        }
        Plant::TwoEvents => {
            if let Some(event) =
                applied.events.iter().find(|event| event.kind.is_rollout_transition()).cloned()
            {
                applied.events.push(event);
            }
        }
        Plant::ChangedRelease => {
            if let Some(Subject::Release(id)) = applied.outcome.created.first()
                && id.number > 1
            {
                let first = ReleaseId { number: 1, ..id.clone() };
                let mut release: Release =
                    history.world.tables.get(&release_key(&first)).unwrap().unwrap();
                release.git_ref = "refs/heads/other".into();
                history.world.tables.put(&release).unwrap();
            }
        }
        _ => {}
    }
    Ok(applied)
}

/// Changes the split in the deployment of a rollout.
fn change_split(history: &mut History, id: RolloutId, change: impl FnOnce(&mut Option<Split>)) {
    let rollout = history.rollout(id);
    if let Some(mut deployment) =
        state::deployment(&history.world.tables, &rollout.environment, &rollout.pipeline)
    {
        change(&mut deployment.split);
        history.world.tables.put(&deployment).unwrap();
    }
}

fn set_concurrency(history: &mut History, pipeline: &PipelineName, concurrency: u32) -> u32 {
    let mut record: Pipeline = history.world.get(key(pipeline.as_str()));
    let before = std::mem::replace(&mut record.concurrency, concurrency);
    history.world.tables.put(&record).unwrap();
    before
}
