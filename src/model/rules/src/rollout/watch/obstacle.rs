//! Decides whether users may be sent back to the old release without a person.

use swell_pipeline_file::AnalysisMode;
use swell_records::{
    fleet::{connected_of, lost_of, members},
    gate::Gate,
    rollout::{
        Deployment, RolloutHead, accessories_of,
        finding::Obstacle,
        watch::{Depth, WITHDRAWALS_MAX, Watch, WatchPhase},
    },
    tables::{ReadTables, TablesError},
};
use swell_values::{
    check::{Check, is_enforced},
    ids::{FlagName, PipelineName},
    units::{Millis, Timestamp},
};

use crate::{
    monitoring::health::DeploymentHealth,
    rollout::{
        migration::may_have_changed_data,
        recall::{may_recall, to_release},
        warm::is_warm_enough,
    },
    workload::{
        precedence::{self, Activity},
        reported::Reported,
    },
};

/// Failures that rise this soon after a flag's change are put down to the flag.
const FLAG_ACTS_WITHIN: Millis = Millis::from_secs(60);
/// How long a reboot, or the restart of an accessory, explains failures.
const RESTART_EXPLAINS_FOR: Millis = Millis::from_secs(60);
/// Targets that are away explain failures if they are at least one in this many. In a large fleet
/// some machine is always rebooting.
const AWAY_ONE_IN: u64 = 10;

type Answer = Result<Option<Obstacle>, TablesError>;

/// A watched release at the wall-clock time `now`.
pub(crate) struct Case<'a, T> {
    pub tables: &'a T,
    pub deployment: &'a Deployment,
    pub rollout: &'a RolloutHead,
    pub watch: &'a Watch,
    pub now: Timestamp,
}

impl<T: ReadTables> Case<'_, T> {
    /// Whether the new release has users whom a withdrawal could take. Between two bakes, the next
    /// one is awaited. A paused rollout belongs to a person.
    pub fn is_ready_for_withdrawal(&self) -> bool {
        let Self { rollout, deployment, watch, .. } = self;
        let is_baking =
            rollout.state.is_forward() && rollout.gate == Gate::Bake && rollout.paused.is_none();
        let is_stable = rollout.state.is_end() && deployment.stable.as_ref() == Some(&watch.new);
        matches!(watch.phase, WatchPhase::Watching | WatchPhase::Returned(_))
            && (is_baking || is_stable)
    }

    /// How deep a withdrawal must begin. None if the old release cannot get users beside the new.
    pub fn depth_of_withdrawal(&self) -> Result<Option<Depth>, TablesError> {
        let Self { tables, deployment, watch, .. } = self;
        let has_split = deployment.split.as_ref().is_some_and(|it| it.rollout == watch.rollout);
        if has_split && is_warm_enough(*tables, deployment)? {
            return Ok(Some(Depth::Users));
        }
        let may_start = has_split || watch.cold_split.is_some() && self.is_on_trial();
        Ok((may_start && self.may_recall()?).then_some(Depth::Instances))
    }

    fn is_on_trial(&self) -> bool {
        self.watch.probation_until.is_some() || matches!(self.watch.phase, WatchPhase::Returned(_))
    }

    /// Whether the old release's instances can take the place of the new one's.
    pub fn may_recall(&self) -> Result<bool, TablesError> {
        may_recall(self.tables, self.deployment, self.rollout)
    }

    /// What forbids a new withdrawal.
    pub fn to_withdrawal(&self) -> Answer {
        if let Some(obstacle) = self.to_old_release()?.or(self.other_cause()?) {
            return Ok(Some(obstacle));
        }
        let are_used =
            self.watch.withdrawals >= WITHDRAWALS_MAX && is_enforced(Check::WithdrawalsBounded);
        Ok(are_used.then_some(Obstacle::WithdrawalsUsed))
    }

    /// What forbids a rollback that only tests the release.
    pub fn to_going_back(&self) -> Answer {
        if let Some(obstacle) = self.to_withdrawal()? {
            return Ok(Some(obstacle));
        }
        Ok(if may_have_changed_data(self.tables, self.rollout)? {
            Some(Obstacle::DataChanged)
        } else if self.rollout.state.is_end() && self.watch.probation_until.is_none() {
            Some(Obstacle::NotWarm)
        } else {
            None
        })
    }

    /// What forbids giving more users to the old release.
    pub fn to_old_release(&self) -> Answer {
        let Self { tables, deployment, rollout, watch, .. } = *self;
        Ok(if rollout.settings.irreversible && is_enforced(Check::WatchSparesIrreversible) {
            Some(Obstacle::Irreversible)
        } else if rollout.settings.analysis.mode == AnalysisMode::Shadow {
            Some(Obstacle::Shadow)
        } else if let Some(task) = watch.task {
            Some(Obstacle::Task(task))
        } else if watch.old_is_worse.is_some() {
            Some(Obstacle::OldDidWorse)
        } else {
            to_release(tables, deployment, &watch.old)?
        })
    }

    /// Something other than the release that is known to make requests fail now.
    pub fn other_cause(&self) -> Answer {
        let deployment = self.deployment;
        let since = Timestamp(self.now.0.saturating_sub(RESTART_EXPLAINS_FOR.0));
        Ok(if !precedence::allows(deployment, Activity::Withdrawal) {
            Some(Obstacle::Busy)
        } else if let Some(accessory) = self.troubled_accessory(since)? {
            Some(Obstacle::Accessory(accessory))
        } else if self.are_targets_away(since)? {
            Some(Obstacle::Machine)
        } else {
            self.likely_flag().map(|flag| Obstacle::Flag(flag.clone()))
        })
    }

    /// An accessory that does not serve, or was interrupted `since` then.
    fn troubled_accessory(&self, since: Timestamp) -> Result<Option<PipelineName>, TablesError> {
        for accessory in accessories_of(self.tables, &self.deployment.id())? {
            let health = DeploymentHealth::as_shown(self.tables, &accessory)?;
            let is_down = health.services.values().any(|service| service.serving == 0);
            let was_down = accessory.interrupted_at.is_some_and(|at| at >= since && at <= self.now);
            if accessory.stable.is_some() && (is_down || was_down) {
                return Ok(Some(accessory.pipeline));
            }
        }
        Ok(None)
    }

    /// A lost target does not count, because gateways no longer send it requests.
    fn are_targets_away(&self, since: Timestamp) -> Result<bool, TablesError> {
        let Self { tables, deployment, .. } = *self;
        let members = members(tables, &deployment.environment)?;
        let present = &members - lost_of(tables, &members)?;
        let away = &present - connected_of(tables, &present)?;
        let has_rebooted = deployment.rebooted_at.is_some_and(|at| at >= since && at <= self.now);
        if away.is_empty() && !has_rebooted {
            return Ok(false);
        }

        let carriers = Reported::of(tables, &deployment.id(), &present)?.targets();
        let troubled = away.intersection_len(&carriers) + u64::from(has_rebooted);
        Ok(troubled > 0 && troubled * AWAY_ONE_IN >= carriers.len())
    }

    /// A flag that changed after the switch, and just before the failures rose. The old release may
    /// not know the flag, so going back would in effect undo the change.
    fn likely_flag(&self) -> Option<&FlagName> {
        let flags = self.deployment.flag_watch.as_ref()?;
        let (name, changed_at) = flags.changes.iter().max_by_key(|(_, at)| **at)?;
        let rose_at = flags.rose_at.unwrap_or(self.now);
        let is_likely = *changed_at >= self.watch.switched_at?
            && rose_at.since(*changed_at) <= FLAG_ACTS_WITHIN;
        is_likely.then_some(name)
    }
}
