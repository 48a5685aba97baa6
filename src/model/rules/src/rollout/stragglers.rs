//! Moves stragglers to the stable release. A straggler is a target that missed an in-place rollout,
//! because it joined during the rollout, was lost or was cordoned.
//!
//! If stragglers followed the new stable release as soon as the rollout ended or they were
//! uncordoned, they would all stop at once. Instead they keep their release and follow in steps,
//! within the limit on unavailable targets.
//!
//! A rollout that starts before they have followed changes them together with the other targets.
//! Stragglers take no step while the stable release is quarantined.

use roaring::RoaringBitmap;
use swell_pipeline_file::Spread;
use swell_records::{
    fleet::{
        Environment, EnvironmentAction, ObservedSets, by_zone, connected_of, cordoned_of, lost_of,
        members,
    },
    release::{Release, release_key},
    rollout::{Deployment, RolloutHead},
    tables::{ReadTables, TablesError, key},
};
use swell_values::{ids::ReleaseId, units::Millis};

use super::{
    plan::{BatchInput, Timing, next_placed_batch},
    restart_answers::batch_answers,
};
use crate::policy::{policy_block, time_for};

/// Whether `target` is serving `release`, so that an in-place change to the stable release would
/// interrupt it.
pub(crate) fn is_straggler(
    observed: &ObservedSets,
    target: u32,
    release: Option<&ReleaseId>,
) -> bool {
    let runs = |release: &ReleaseId| {
        observed
            .releases
            .get(&Some(release.clone()))
            .is_some_and(|targets| targets.contains(target))
    };
    observed.serving.contains(target) && release.is_some_and(runs)
}

/// Limits on how fast a deployment's stragglers follow its stable release, and on how fast its
/// targets restart. Stragglers and restarts share one budget.
pub(crate) struct Pace {
    /// Targets of earlier steps that are not yet healthy on the stable release, excluding lost
    /// targets.
    pub at_risk: RoaringBitmap,
    /// The lost targets that would otherwise be in `at_risk`. They count again when they return,
    /// because only then do they stop their instances.
    pub lost: RoaringBitmap,
    /// The most targets that may be at risk at once.
    pub max_unavailable: u32,
    /// Whether the targets at risk must all be in one zone.
    pub spread_zone: bool,
    /// Time after which the targets of a step no longer hold up the others.
    pub deadline: Millis,
}

impl Pace {
    /// Reads the limits and the progress of earlier steps. None where there is no stable release.
    pub fn of<T: ReadTables>(
        tables: &T,
        deployment: &Deployment,
    ) -> Result<Option<Self>, TablesError> {
        let Some(stable) = &deployment.stable else { return Ok(None) };
        let Some(release) = tables.get::<Release>(&release_key(stable))? else { return Ok(None) };
        let Some(environment) = tables.get::<Environment>(&key(deployment.environment.as_str()))?
        else {
            return Ok(None);
        };
        let members = members(tables, &environment.name)?;
        let mut at_risk = &deployment.catching_up & &members;
        at_risk -= ObservedSets::of(tables, &deployment.id(), &at_risk)?.settled_on(Some(stable));
        if let Some(restart) = deployment.open_restart() {
            at_risk |= (&restart.batch & &members)
                - batch_answers(restart, tables, &deployment.id())?.healthy;
        }

        let lost = lost_of(tables, &at_risk)?;
        at_risk -= &lost;
        let deploy = release.file.deploy_to(&environment.name);
        // Restarts and traffic both skip cordoned targets, so a restart's `max_unavailable` is a
        // share of the remaining targets.
        let total = deployment
            .open_restart()
            .map_or(u64::MAX, |restart| restart.total)
            .min(environment.target_count);
        let total = u32::try_from(total).unwrap_or(u32::MAX);
        Ok(Some(Self {
            at_risk,
            lost,
            max_unavailable: deploy.max_unavailable.rounded_down(total).max(1),
            spread_zone: deploy.spread == Spread::Zone,
            deadline: Timing::of(&release.file, &deploy).batch_deadline,
        }))
    }

    /// Groups `targets` by zone. Empty without `spread_zone`.
    pub fn zones<T: ReadTables>(
        &self,
        tables: &T,
        targets: &RoaringBitmap,
    ) -> Result<Vec<RoaringBitmap>, TablesError> {
        Ok(if self.spread_zone {
            by_zone(tables, targets)?.into_values().collect()
        } else {
            Vec::new()
        })
    }
}

/// Measures how long the latest step of a deployment has taken, using the caller's monotonic clock.
#[derive(Debug, Clone, Default)]
pub struct StepClock {
    /// Targets of the step, and the time at which it was first seen.
    step: Option<(RoaringBitmap, Millis)>,
}

impl StepClock {
    /// The time from when the step with these `targets` was first seen until `now`.
    pub fn elapsed(&mut self, targets: &RoaringBitmap, now: Millis) -> Millis {
        let since = match &self.step {
            Some((step, since)) if step == targets => *since,
            _ => now,
        };
        self.step = Some((targets.clone(), since));
        Millis(now.0.saturating_sub(since.0))
    }
}

/// The next step of a deployment's stragglers, if any can follow now. `waited` is the
/// [`StepClock::elapsed`] of the last step.
///
/// When every straggler has followed, is disconnected or is cordoned, a final step without targets
/// clears the targets that are healthy or have missed the deadline. They must not count against the
/// next rollout.
pub fn next<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    waited: Millis,
) -> Result<Option<EnvironmentAction>, TablesError> {
    if !deployment.is_catching_up()
        || deployment.holds_stragglers()
        || is_taken_along(tables, deployment)?
    {
        return Ok(None);
    }

    let Some(pace) = Pace::of(tables, deployment)? else { return Ok(None) };
    let name = deployment.environment.clone();
    let pipeline = deployment.pipeline.clone();
    let members = members(tables, &deployment.environment)?;
    let connected = connected_of(tables, &(&deployment.stragglers & &members))?;
    let left = &connected - cordoned_of(tables, &connected)?;
    if left.is_empty() {
        let given_up = &pace.at_risk | &pace.lost;
        let is_over =
            !deployment.catching_up.is_empty() && (given_up.is_empty() || waited > pace.deadline);
        return Ok(is_over.then_some(EnvironmentAction::CatchUp {
            name,
            pipeline,
            targets: left,
            given_up,
        }));
    }

    let down = &left - ObservedSets::of(tables, &deployment.id(), &left)?.serving;
    let given_up = if waited > pace.deadline { pace.at_risk.clone() } else { RoaringBitmap::new() };
    let at_risk = &pace.at_risk - &given_up;
    let input = BatchInput {
        left: &left,
        down: &down,
        at_risk: &at_risk,
        zones: &pace.zones(tables, &(&left | &at_risk))?,
        max_unavailable: pace.max_unavailable,
        spread_zone: pace.spread_zone,
    };

    let targets = next_placed_batch(&input, &deployment.placement, members.len());
    Ok((!targets.is_empty()).then_some(EnvironmentAction::CatchUp {
        name,
        pipeline,
        targets,
        given_up,
    }))
}

/// Whether a rollout is changing the stragglers or is about to. A rollout that waits for an
/// approval, a promotion or the end of a freeze does not count, because that may take days.
pub(super) fn is_taken_along<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<bool, TablesError> {
    if deployment.running_rollout().is_some() {
        return Ok(true);
    }
    let Some(next) = deployment.next else { return Ok(false) };
    let environment: Option<Environment> = tables.get(&key(deployment.environment.as_str()))?;
    let rollout: Option<RolloutHead> = tables.get(&key(next.0))?;
    let Some((environment, rollout)) = environment.zip(rollout) else { return Ok(false) };
    Ok(policy_block(&environment, &rollout, time_for(tables, &environment)?).is_none())
}
