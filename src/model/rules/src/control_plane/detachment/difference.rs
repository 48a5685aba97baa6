//! Compares a detached deployment with the reports of its targets. This module only reads state.

use std::time::Duration;

use roaring::RoaringBitmap;
use swell_records::{
    cluster::Cluster,
    fleet::{TargetByName, connected_of, existing_of, lost, members},
    release::{Release, release_key},
    restore::{Detachment, Restore},
    rollout::{Deployment, SAMPLE_NAMES_MAX, TargetSample},
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, TablesError, key},
};
use swell_values::ids::{DeploymentId, SecretName, ServiceName, TargetName};

use crate::workload::{assignment::assigned_sets, placement};

/// How long a leader waits for gateways, whose routes may name targets that the state lacks.
const GATEWAYS_AWAITED_MAX: Duration = Duration::from_secs(90);

/// A reason why a deployment does not attach by itself.
#[derive(Debug, Clone)]
pub enum Difference {
    /// These targets may run the deployment, and have not reported.
    Silent(TargetSample),
    /// Gateways route to these targets, which have not joined the restored cluster.
    Strangers(TargetSample),
    /// These targets run the deployment, but are not members of its environment.
    Outside(TargetSample),
    /// Targets run other releases than the state says.
    Releases,
    /// The state says that these targets run the deployment, and they do not have it.
    Absent(TargetSample),
    /// Services run on other targets, or in other numbers, than the state says.
    Instances,
    /// Targets report data in another place than the state says.
    Data { service: ServiceName, bound: TargetSample, reported: TargetSample },
    /// Targets have other flags than the state.
    Flags,
    /// Targets have a version of this secret that the state lacks.
    Secret(SecretName),
    /// The state was about to run a migration, and does not know whether it did.
    Migration,
    /// A person has begun to deploy, and only a deploy or an undeploy ends the detachment.
    Deploy,
}

/// Everything in which the fleet differs from the restored state. Empty for an attached deployment.
pub(super) fn differences<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<Vec<Difference>, TablesError> {
    let Some(detachment) = &deployment.detached else { return Ok(Vec::new()) };
    let members = members(tables, &deployment.environment)?;
    let running = placement::running(tables, deployment)?;
    let recorded = deployment.as_recorded();

    let keepers = existing_of(tables, &deployment.keepers)?;
    // A connected target has reported all that it runs. If that is nothing, as on a machine that
    // was replaced since its inventory, it neither holds anything up nor runs outside.
    let unreported = running.values().fold(keepers.clone(), |left, reported| left - reported);
    let empty = connected_of(tables, &unreported)?;
    let unreported = unreported - &empty;
    let outside = keepers - empty - &members;
    let (unsurveyed, strangers) = unsurveyed(tables, detachment, &members)?;
    let silent = unsurveyed | unreported;

    let mut found = Vec::new();
    let newcomers = newcomers(tables, deployment, &members)?;
    let bystanders = bystanders(deployment, &members);
    let compared = members - &silent - &newcomers - &bystanders;
    let expected = assigned_sets(&recorded, None, &compared);
    if detachment.has_deploy_started || deployment.next.is_some() {
        found.push(Difference::Deploy);
    } else if detachment.has_lost_release || running != expected {
        found.push(Difference::Releases);
        let assigned = expected.values().fold(RoaringBitmap::new(), |all, targets| all | targets);
        let absent = assigned - &deployment.keepers;
        if !running.is_empty() && !absent.is_empty() {
            found.push(Difference::Absent(TargetSample::of(tables, &absent)?));
        }
    } else if silent.is_empty() && !placement::matches_reports(tables, &recorded, &newcomers)? {
        found.push(Difference::Instances);
    }

    if !silent.is_empty() {
        found.push(Difference::Silent(TargetSample::of(tables, &silent)?));
    }
    if !strangers.is_empty() {
        let names = strangers.iter().take(SAMPLE_NAMES_MAX).cloned().collect();
        found.push(Difference::Strangers(TargetSample { names, count: strangers.len() as u64 }));
    }
    if !outside.is_empty() {
        found.push(Difference::Outside(TargetSample::of(tables, &outside)?));
    }

    for conflict in placement::data_conflicts(tables, &recorded)? {
        found.push(Difference::Data {
            bound: TargetSample::of(tables, &conflict.bound)?,
            reported: TargetSample::of(tables, &conflict.reported)?,
            service: conflict.service,
        });
    }
    found.extend(detachment.has_other_flags.then_some(Difference::Flags));
    found.extend(detachment.lost_secrets.keys().cloned().map(Difference::Secret));
    found.extend(detachment.was_migrating.then_some(Difference::Migration));
    Ok(found)
}

/// The services that a detached deployment should have instances of, because the fleet still runs
/// the release of the backup. Empty while a target that could have an instance has not reported.
pub(crate) fn expected_services<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<Vec<ServiceName>, TablesError> {
    let Some(detachment) = &deployment.detached else { return Ok(Vec::new()) };
    let Some(stable) = &detachment.stable else { return Ok(Vec::new()) };
    let members = members(tables, &deployment.environment)?;
    let (silent, strangers) = unsurveyed(tables, detachment, &members)?;
    let is_known = silent.is_empty() && strangers.is_empty() && !detachment.has_lost_release;
    if !is_known || !placement::running(tables, deployment)?.keys().eq([stable]) {
        return Ok(Vec::new());
    }
    let release: Option<Release> = tables.get(&release_key(stable))?;
    Ok(release.into_iter().flat_map(|release| release.file.service.into_keys()).collect())
}

/// The members that have joined since the restore and do not have the deployment. They say nothing
/// about the lost history, and get the release once other targets have confirmed it.
fn newcomers<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    members: &RoaringBitmap,
) -> Result<RoaringBitmap, TablesError> {
    let first = Restore::load(tables)?.and_then(|restore| restore.first_target);
    let Some(first) = first else { return Ok(RoaringBitmap::new()) };
    if deployment.keepers.is_empty() {
        return Ok(RoaringBitmap::new());
    }
    let mut newcomers = members - &deployment.keepers;
    newcomers.remove_range(..first);
    Ok(newcomers)
}

/// The members that lack an accessory's release, and on which it had neither an instance nor data.
/// They would run nothing of it, so the targets that have it decide.
fn bystanders(deployment: &Deployment, members: &RoaringBitmap) -> RoaringBitmap {
    if !deployment.pipeline.is_accessory() || deployment.keepers.is_empty() {
        return RoaringBitmap::new();
    }
    members - &deployment.keepers - placement::homes(&deployment.placement)
}

/// The members and routed targets whose inventories are missing: the known and the unknown ones.
fn unsurveyed<T: ReadTables>(
    tables: &T,
    detachment: &Detachment,
    members: &RoaringBitmap,
) -> Result<(RoaringBitmap, Vec<TargetName>), TablesError> {
    let mut known = existing_of(tables, &detachment.routed)? | members;
    let mut strangers = Vec::new();
    for name in &detachment.strangers {
        match tables.get::<TargetByName>(&key(name.as_str()))? {
            Some(joined) => known.extend([joined.index]),
            None => strangers.push(name.clone()),
        }
    }

    let restore = Restore::load(tables)?.unwrap_or_default();
    Ok((known - restore.surveyed, strangers))
}

/// The deployments that may attach now, for a leader that has been in office for `waited`.
pub fn attachable<T: ReadTables>(
    tables: &T,
    waited: Duration,
) -> Result<Vec<DeploymentId>, TablesError> {
    let Some(restore) = Restore::load(tables)? else { return Ok(Vec::new()) };
    if !restore.awaited_gateways.is_empty() && waited < GATEWAYS_AWAITED_MAX {
        return Ok(Vec::new());
    }

    // Any target may have entered an environment after the backup.
    let all: RoaringBitmap = (0..Cluster::load(tables)?.next_target).collect();
    let awaited = all - restore.surveyed - lost(tables)?;
    if !existing_of(tables, &awaited)?.is_empty() {
        return Ok(Vec::new());
    }

    let mut attachable = Vec::new();
    for deployment in tables.scan::<Deployment>(&Scan::all(), SCAN_RECORDS_MAX)? {
        if deployment.is_detached() && differences(tables, &deployment)?.is_empty() {
            attachable.push(deployment.id());
        }
    }
    Ok(attachable)
}
