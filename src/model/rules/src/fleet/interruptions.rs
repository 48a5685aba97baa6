//! Notes the reboots, restarts and memory kills that a batch of reports shows. A report says only
//! how things are now, and a diagnosis needs to know what happened a minute ago.

use std::collections::{BTreeMap, BTreeSet};

use swell_records::{
    condition::kind::LISTED_FOR,
    event::{DataKey, EventKind},
    fleet::observation::{InstanceWarning, Observation, Report},
    health::MemoryKill,
    release::{Release, release_key},
    rollout::Deployment,
    tables::{Tables, TablesError},
};
use swell_values::{
    ids::{DeploymentId, ReleaseId, ServiceName},
    subject::Subject,
    units::Millis,
};

use crate::context::Context;

/// Reboots within this time count as one, so that those of a whole fleet cause few writes.
const REBOOT_PRECISION: Millis = Millis::from_secs(30);
/// The same for memory kills.
const KILL_PRECISION: Millis = Millis::from_secs(60);

/// The deployments whose instances were interrupted.
#[derive(Default)]
pub(super) struct Interruptions {
    rebooted: BTreeSet<DeploymentId>,
    /// The accessories that stopped serving or were restarted.
    stopped: BTreeSet<DeploymentId>,
    /// The accessories that began to serve.
    started: BTreeSet<DeploymentId>,
    killed: BTreeMap<DeploymentId, (ReleaseId, ServiceName)>,
}

impl Interruptions {
    /// Compares a target's report with the one `before`.
    pub fn observe(&mut self, before: &Observation, now: &Observation) {
        let report = &now.report;
        if now.shows_reboot_since(before) {
            self.rebooted.insert(report.deployment_id());
        }

        let has_restarted = restarts(report) > restarts(&before.report);
        if report.pipeline.is_accessory() {
            if has_restarted || before.report.serving && !report.serving {
                self.stopped.insert(report.deployment_id());
            } else if report.serving && !before.report.serving {
                self.started.insert(report.deployment_id());
            }
        }

        // A report repeats its last failure until there is another one.
        if let Some(failure) = report.failure.as_ref().filter(|it| it.is_memory_kill())
            && (has_restarted
                || before.report.failure.as_ref().is_none_or(|it| !it.is_memory_kill()))
            && let Some(killed) = report.release.clone().zip(failure.service.clone())
        {
            self.killed.insert(report.deployment_id(), killed);
        }

        // An instance may outlive the kill of one of its workers, and then reports no failure.
        let earlier = survived_kills(&before.report);
        for (key @ (release, service), count) in survived_kills(report) {
            if earlier.get(&key).is_none_or(|known| count > *known) {
                self.killed.insert(report.deployment_id(), (release.clone(), service.clone()));
            }
        }
    }

    /// Writes what was noted to the deployments.
    pub fn save<T: Tables>(self, context: &mut Context<'_, T>) -> Result<(), TablesError> {
        for id in &self.rebooted {
            note_reboot(context, id)?;
        }
        for id in self.stopped.union(&self.started) {
            let mut accessory = Deployment::load(context.tables, id)?;
            // A first start interrupts nothing.
            let is_interrupted = self.stopped.contains(id) || accessory.interrupted_at.is_some();
            if is_interrupted && accessory.stable.is_some() {
                accessory.interrupted_at = Some(context.at);
                context.tables.put(&accessory)?;
            }
        }
        for (id, (release, service)) in self.killed {
            note_memory_kill(context, &id, release, service)?;
        }
        Ok(())
    }
}

fn restarts(report: &Report) -> u64 {
    report.instances.iter().map(|instance| u64::from(instance.restarts)).sum()
}

/// The processes that the running instances of each service have lost for lack of memory.
fn survived_kills(report: &Report) -> BTreeMap<(&ReleaseId, &ServiceName), u64> {
    let mut kills = BTreeMap::new();
    for instance in &report.instances {
        for warning in &instance.warnings {
            if let InstanceWarning::MemoryKills(count) = warning {
                *kills.entry((&instance.release, &instance.service)).or_default() +=
                    u64::from(*count);
            }
        }
    }
    kills
}

fn note_reboot<T: Tables>(
    context: &mut Context<'_, T>,
    id: &DeploymentId,
) -> Result<(), TablesError> {
    let mut deployment = Deployment::load(context.tables, id)?;
    let is_noted = deployment.rebooted_at.is_some_and(|at| context.at.since(at) < REBOOT_PRECISION);
    if is_noted || deployment.stable.is_none() {
        return Ok(());
    }
    deployment.rebooted_at = Some(context.at);
    context.tables.put(&deployment)
}

/// Records the kill, and warns of it unless the same release was killed within the last day.
fn note_memory_kill<T: Tables>(
    context: &mut Context<'_, T>,
    id: &DeploymentId,
    release: ReleaseId,
    service: ServiceName,
) -> Result<(), TablesError> {
    let mut deployment = Deployment::load(context.tables, id)?;
    let earlier = deployment.memory_kill.as_ref().filter(|kill| kill.release == release);
    let since_earlier = earlier.map_or(LISTED_FOR, |kill| context.at.since(kill.at));
    // A target may report anything, so the release must be this deployment's, and have the service.
    let may_run = release.pipeline == id.pipeline && deployment.may_serve(&release);
    if since_earlier < KILL_PRECISION || !may_run {
        return Ok(());
    }
    let stored: Option<Release> = context.tables.get(&release_key(&release))?;
    let Some(settings) = stored.as_ref().and_then(|it| it.file.service.get(&service)) else {
        return Ok(());
    };
    let limit = settings.limits.memory;

    if since_earlier >= LISTED_FOR {
        let subject = Subject::Environment(id.environment.clone());
        let event = context
            .event(subject, EventKind::EnvironmentMemoryExhausted)
            .data(DataKey::Pipeline, &id.pipeline)
            .data(DataKey::Release, &release)
            .data(DataKey::Service, &service);
        if let Some(limit) = limit {
            event.data(DataKey::SizeBytes, limit.0);
        }
    }
    deployment.memory_kill = Some(Box::new(MemoryKill { release, service, limit, at: context.at }));
    context.tables.put(&deployment)
}
