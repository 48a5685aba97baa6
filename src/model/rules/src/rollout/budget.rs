//! The budget of unavailable targets between rollouts, which restarts and stragglers share. Its
//! limits are those of the stable release, and `availability` counts what is spent.

use roaring::RoaringBitmap;
use swell_pipeline_file::Spread;
use swell_records::{
    fleet::{Environment, ObservedSets, by_zone, lost_of, members},
    rejection::{AvailabilityViolation, RuleError},
    release::{Release, release_key},
    rollout::{Deployment, RolloutHead},
    tables::{ReadTables, TablesError, key},
};
use swell_values::units::Millis;

use super::plan::{BatchInput, Timing, next_placed_batch};
use crate::{
    authorization::policy::{policy_block, time_for},
    workload::{
        accessory::readiness::{self, Readiness},
        availability,
        precedence::Activity,
    },
};

/// How many targets of a deployment may stop now.
pub(crate) struct Budget {
    /// The targets that use up the budget.
    pub unavailable: RoaringBitmap,
    /// The lost targets that would otherwise be `unavailable`. They count again when they return,
    /// because only then do they stop their instances.
    pub lost: RoaringBitmap,
    /// Time after which the targets of a step no longer hold up the others.
    pub deadline: Millis,
    /// The current batch of the restart.
    restarting: RoaringBitmap,
    members: u64,
    max_unavailable: u32,
    /// Whether the unavailable targets must all be in one zone.
    spread_zone: bool,
}

impl Budget {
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
        let unavailable = availability::unavailable(tables, deployment, &members)?;
        let lost = lost_of(tables, &unavailable)?;

        // Restarts and traffic both skip cordoned targets, so a restart's `max_unavailable` is a
        // share of the remaining targets.
        let restart = deployment.open_restart();
        let total = restart.map_or(u64::MAX, |restart| restart.total).min(environment.target_count);
        let total = u32::try_from(total).unwrap_or(u32::MAX);
        let deploy = release.file.deploy_to(&environment.name);
        Ok(Some(Self {
            unavailable: unavailable - &lost,
            lost,
            deadline: Timing::of(&release.file, &deploy).batch_deadline,
            restarting: restart.map(|restart| restart.batch.clone()).unwrap_or_default(),
            members: members.len(),
            max_unavailable: deploy.max_unavailable.rounded_down(total).max(1),
            spread_zone: deploy.spread == Spread::Zone,
        }))
    }

    /// Stops counting the stragglers that are `late`, and returns them. The batch of a restart has
    /// a deadline of its own, so it keeps counting.
    pub fn give_up(&mut self, late: &RoaringBitmap) -> RoaringBitmap {
        let given_up = late - &self.restarting;
        self.unavailable -= &given_up;
        self.lost -= &given_up;
        given_up
    }

    /// The targets among the connected ones in `left` that may change now.
    pub fn batch<T: ReadTables>(
        &self,
        tables: &T,
        deployment: &Deployment,
        left: &RoaringBitmap,
    ) -> Result<RoaringBitmap, TablesError> {
        let input = BatchInput {
            left,
            down: &(left - ObservedSets::of(tables, &deployment.id(), left)?.serving),
            at_risk: &self.unavailable,
            zones: &self.zones(tables, &(left | &self.unavailable))?,
            max_unavailable: self.max_unavailable,
            spread_zone: self.spread_zone,
        };
        Ok(next_placed_batch(&input, &deployment.placement, self.members))
    }

    /// The limit, if any, that is exceeded when the serving targets `stopping` stop.
    pub fn violation<T: ReadTables>(
        &self,
        tables: &T,
        stopping: &RoaringBitmap,
    ) -> Result<Option<AvailabilityViolation>, TablesError> {
        if stopping.is_subset(&self.unavailable) {
            return Ok(None);
        }
        let after = &self.unavailable | stopping;
        let zones = self.zones(tables, &after)?;
        Ok(availability::exceeded(&after, self.max_unavailable, &zones))
    }

    /// Groups `targets` by zone. Empty without `spread_zone`.
    fn zones<T: ReadTables>(
        &self,
        tables: &T,
        targets: &RoaringBitmap,
    ) -> Result<Vec<RoaringBitmap>, TablesError> {
        if !self.spread_zone {
            return Ok(Vec::new());
        }
        Ok(by_zone(tables, targets)?.into_values().collect())
    }
}

/// The place of the deployment's next deploy in the order of precedence, which depends on whether
/// anything outside the deployment keeps it waiting.
pub(crate) fn next_deploy<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<Activity, TablesError> {
    let Some(next) = deployment.next else { return Ok(Activity::QueuedDeploy) };
    let environment: Option<Environment> = tables.get(&key(deployment.environment.as_str()))?;
    let deploy: Option<RolloutHead> = tables.get(&key(next.0))?;
    let Some((environment, deploy)) = environment.zip(deploy) else {
        return Ok(Activity::QueuedDeploy);
    };
    if policy_block(&environment, &deploy, time_for(tables, &environment)?).is_some() {
        return Ok(Activity::QueuedDeploy);
    }
    match readiness::of(tables, &deploy) {
        Ok(Readiness::Ready) => Ok(Activity::Deploy),
        Ok(_) | Err(RuleError::Rejected(_)) => Ok(Activity::QueuedDeploy),
        Err(RuleError::Tables(error)) => Err(error),
    }
}
