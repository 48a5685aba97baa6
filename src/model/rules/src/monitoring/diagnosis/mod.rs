//! The one diagnosis of a deployment: its causes of trouble, the likeliest first. The status,
//! `swell why`, the dashboard, conditions and notifications all show it, and `remedy` says what
//! helps against each cause.
//!
//! What is known ranks above what is guessed. A failure of something that the deployment runs on
//! or needs comes before the release. A mere coincidence in time is dropped while such an outage
//! explains the failures. The release is never the default.
//!
//! - `cause`: the causes, with their evidence
//! - `of_outages`: machines, accessories, callees and a running migration
//! - `of_releases`: rollouts, settings and the release
//! - `of_switches`: a deploy that stops the old release before its migration
//! - `of_watch`: what the watch over a rollout has found
//! - `of_warnings`: memory kills, scheduled jobs and the use of routes, which may harm no request

mod cause;
mod of_outages;
mod of_releases;
mod of_switches;
mod of_warnings;
mod of_watch;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod testing;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use swell_records::{
    cluster::{Cluster, clock::ClusterClock},
    failing_requests::RequestFault,
    health::TargetHealth,
    rollout::{Deployment, RolloutHead},
    tables::{ReadTables, TablesError, key},
};
use swell_values::units::{Millis, Timestamp};

pub use self::cause::{AccessoryTrouble, Cause, Suspicion, WayBack};
pub(super) use self::{of_releases::is_replacing, of_switches::has_switched};
use super::health::DeploymentHealth;

/// The causes of what is wrong with a deployment.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Diagnosis {
    /// Why requests or instances fail, or why instances are missing. The likeliest cause is first.
    pub causes: Vec<Cause>,
    /// What is wrong besides, although users may not notice.
    pub warnings: Vec<Cause>,
}

impl Diagnosis {
    /// Diagnoses `deployment`, which has this `health`.
    pub fn of<T: ReadTables>(
        tables: &T,
        deployment: &Deployment,
        health: &DeploymentHealth,
    ) -> Result<Self, TablesError> {
        let case = Case::new(tables, deployment, health)?;
        let mut causes = Vec::from_iter(of_releases::slow_start(&case)?);
        causes.extend(of_switches::paused(&case)?);
        causes.extend(of_watch::cause(&case)?);
        if health.has_failures() {
            add_causes_of_failures(&case, &mut causes)?;
        }
        causes.sort_by_key(Cause::rank);
        causes.dedup();

        // A target that is away is worth naming, even if it explains no failure.
        if let Some(away) = of_outages::targets_away(&case)?.filter(|it| !causes.contains(it)) {
            let vague = causes.iter().position(Cause::is_vague);
            causes.insert(vague.unwrap_or(causes.len()), away);
        }

        let kill = of_warnings::memory_kill(&case).filter(|kill| !causes.contains(kill));
        let mut warnings = Vec::from_iter(kill.into_iter().chain(of_warnings::jobs(&case)?));
        warnings.extend(of_warnings::routes(&case)?);
        Ok(Self { causes, warnings })
    }
}

/// The failures of what `deployment` runs on or needs that explain its own.
pub(super) fn outages<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    health: &DeploymentHealth,
) -> Result<Vec<Cause>, TablesError> {
    of_outages::lasting(&Case::new(tables, deployment, health)?)
}

/// Adds the causes of failing requests or instances to the `known` ones.
fn add_causes_of_failures<T: ReadTables>(
    case: &Case<'_, T>,
    known: &mut Vec<Cause>,
) -> Result<(), TablesError> {
    known.extend(of_outages::lasting(case)?);
    known.extend(of_outages::past(case)?);
    known.extend(of_releases::known(case)?);

    if !known.iter().any(Cause::rules_out_guesses) {
        known.push(of_releases::guess(case)?);
    }
    known.extend(of_outages::possible(case)?);
    known.extend(of_warnings::recent_memory_kill(case));
    Ok(())
}

/// What all parts of a diagnosis read.
struct Case<'c, T> {
    tables: &'c T,
    deployment: &'c Deployment,
    health: &'c DeploymentHealth,
    /// The running rollout, or the rollback that is about to take its place.
    rollout: Option<RolloutHead>,
    clock: ClusterClock,
}

impl<'c, T: ReadTables> Case<'c, T> {
    fn new(
        tables: &'c T,
        deployment: &'c Deployment,
        health: &'c DeploymentHealth,
    ) -> Result<Self, TablesError> {
        let id = deployment.rollback.or(deployment.rollout);
        let rollout = id.map(|id| tables.get(&key(id.0))).transpose()?.flatten();
        Ok(Self { tables, deployment, health, rollout, clock: Cluster::load(tables)?.clock })
    }

    /// Where the errors come from, if requests fail.
    fn fault(&self) -> Option<RequestFault> {
        self.health.failing.map(|failing| failing.fault)
    }

    fn has_crashes(&self) -> bool {
        self.health.count(TargetHealth::Unhealthy) > 0
    }

    /// Whether `at` is less than `time` ago.
    fn is_within(&self, at: Timestamp, time: Millis) -> bool {
        self.clock.real().since(at) < time && !self.clock.is_mistaken(at)
    }
}
