//! Stragglers: targets that missed a rollout in place, since they joined during it, were lost or
//! were cordoned. They would all stop at once if they followed the new stable release when the
//! rollout ends, or when they are uncordoned. So they keep their release and follow in steps,
//! within the limit on unavailable targets. A rollout that begins before they have followed changes
//! them with the others. While the stable release is quarantined, they take no step.

use roaring::RoaringBitmap;

use crate::{
    command::EnvironmentAction,
    fleet::{Environment, ObservedSets, by_zone, connected_of, cordoned_of, lost_of, members},
    ids::ReleaseId,
    pipeline_file::Spread,
    release::{Release, release_key},
    rollout::{
        Deployment,
        plan::{BatchInput, Timing, next_batch},
    },
    tables::{ReadTables, TablesError, key},
    units::Millis,
};

/// Whether `target` serves `release`, so that it would stop when it follows the stable release in
/// place.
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

/// Limits on how fast the stragglers of a deployment follow its stable release, and its targets
/// restart. The two share them.
pub(crate) struct Pace {
    /// Targets of earlier steps that are not healthy on the stable release yet, without lost ones.
    pub at_risk: RoaringBitmap,
    /// Those of them that are lost. They count again when they return, since they stop only then.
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
        at_risk -=
            ObservedSets::of(tables, &deployment.pipeline, &at_risk)?.settled_on(Some(stable));
        if let Some(restart) = deployment.open_restart() {
            at_risk |= (&restart.batch & &members)
                - restart.answers(tables, &deployment.pipeline)?.healthy;
        }
        let lost = lost_of(tables, &at_risk)?;
        at_risk -= &lost;
        let deploy = release.file.deploy_to(&environment.name);
        // A restart leaves out cordoned targets, and so does traffic: its share is of the others.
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

    /// Groups `targets` by zone. Empty where targets of several zones may be at risk at once.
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

/// Measures how long the last step of a deployment takes, by a monotonic clock of its caller.
#[derive(Debug, Clone, Default)]
pub struct StepClock {
    /// Targets of the step, and the time at which it was first seen.
    step: Option<(RoaringBitmap, Millis)>,
}

impl StepClock {
    /// Time since the step of `targets` was first seen, at `now` by the clock.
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
/// [`StepClock::elapsed`] of the last step. Where none can, since all have followed, are away or
/// are cordoned, a step without targets forgets those that are healthy or late: they must not count
/// against the next rollout.
///
/// # Errors
/// [`TablesError`] when state cannot be read.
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
    let (name, pipeline) = (deployment.environment.clone(), deployment.pipeline.clone());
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
    let down = &left - ObservedSets::of(tables, &deployment.pipeline, &left)?.serving;
    let given_up = if waited > pace.deadline { pace.at_risk.clone() } else { RoaringBitmap::new() };
    let at_risk = &pace.at_risk - &given_up;
    let targets = next_batch(&BatchInput {
        left: &left,
        down: &down,
        at_risk: &at_risk,
        zones: &pace.zones(tables, &(&left | &at_risk))?,
        max_unavailable: pace.max_unavailable,
        spread_zone: pace.spread_zone,
    });
    Ok((!targets.is_empty()).then_some(EnvironmentAction::CatchUp {
        name,
        pipeline,
        targets,
        given_up,
    }))
}

/// Whether a rollout changes the stragglers, or is about to. A rollout that is blocked by a freeze
/// does not.
pub(super) fn is_taken_along<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<bool, TablesError> {
    if deployment.running_rollout().is_some() {
        return Ok(true);
    }
    let environment: Option<Environment> = tables.get(&key(deployment.environment.as_str()))?;
    Ok(deployment.next.is_some()
        && environment.is_some_and(|environment| environment.frozen.is_none()))
}
