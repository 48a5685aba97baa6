//! Finds the conditions of the whole cluster. Any number of targets with the same problem are one
//! condition.

use std::collections::{BTreeMap, BTreeSet};

use roaring::RoaringBitmap;
use swell_records::{
    backup::BackupStatus,
    certificate::HostCertificate,
    cluster::{Cluster, Level, actor_failure::ActorFailure},
    condition::ConditionKind,
    data::Destination,
    fleet::{
        RegisteredGateway, connected, cordoned_of, existing_of,
        outdated::{MachineSample, OutdatedMachines},
    },
    health::TargetHealth,
    remedy::{Remedy, Step},
    repository::Bundle,
    restore::Restore,
    rollout::{Deployment, TargetSample},
    server::{Server, Servers},
    tables::{ReadTables, Record as _, Scan, TablesError},
    token::{EXPIRY_WARNING, expiring_tokens},
};
use swell_values::{
    subject::Subject,
    units::{Millis, Timestamp},
};
use swell_wire::routing::messages::ExpiringFile;

use super::{Cause, Finding, of_deployments};
use crate::{
    control_plane::server::health::{ServerProblem, Survey},
    monitoring::health::{DeploymentHealth, answering},
};

/// What the leader has learned that is not in the state.
pub struct LeaderObservations {
    pub survey: Survey,
    /// The targets whose agents last said that a disk is full.
    pub full_disks: RoaringBitmap,
    pub is_snapshot_damaged: bool,
    /// Bundles that no server has, at most one for each repository.
    pub missing_bundles: Vec<Bundle>,
    /// The certificate files that expire soon, by the names of their gateways.
    pub expiring_files: BTreeMap<String, ExpiringFile>,
}

/// The conditions that follow from the state at the wall-clock time `now`. This reads the health of
/// every deployment.
pub fn find_in_state<T: ReadTables>(
    tables: &T,
    now: Timestamp,
) -> Result<Vec<Finding>, TablesError> {
    let servers = Servers::load(tables)?;
    let mut found = of_fleet(tables)?;
    found.extend(of_gateways(tables)?);
    found.extend(of_outdated_machines(tables)?);
    found.extend(of_backups(&BackupStatus::load(tables)?, &servers, now));
    found.extend(Destination::load(tables)?.and_then(of_destination));
    found.extend(of_tokens(tables, now)?);
    found.extend(super::of_data::find(tables, now)?);
    tables.for_each(Scan::all(), |one| found.extend(of_deployments::old_copies(&one, now)))?;
    tables.for_each(Scan::all(), |one: HostCertificate| found.extend(of_certificate(one, now)))?;
    tables.for_each(Scan::all(), |failure: ActorFailure| found.extend(of_actor(failure)))?;

    for (id, server) in &servers.members {
        if server.has_diverged {
            found.push(of_server(*id, server, ServerProblem::Diverged));
        } else if server.is_out_of_space {
            found.push(of_server(*id, server, ServerProblem::OutOfSpace));
        }
    }

    if Restore::suspends_access(tables)? {
        let finding = Finding::of_cluster(ConditionKind::AccessSuspended, Cause::AccessSuspended);
        found.push(Finding { remedies: vec![Remedy::ResumeAccess], ..finding });
    }
    if Cluster::load(tables)?.content_level == Level::High {
        found.push(Finding::of_cluster(ConditionKind::StoreFull, Cause::StoreFull));
    }
    Ok(found)
}

/// The conditions that only the leader can find.
pub fn find_observed<T: ReadTables>(
    tables: &T,
    observed: &LeaderObservations,
) -> Result<Vec<Finding>, TablesError> {
    let mut found = Vec::new();
    for (id, server) in &observed.survey.servers.members {
        let finding = observed.survey.problem(*id).map(|problem| of_server(*id, server, problem));
        found.extend(finding.filter(|finding| finding.kind.is_observed_by_leader()));
    }

    let full = existing_of(tables, &observed.full_disks)?;
    found.extend(of_targets(tables, &full, ConditionKind::DiskFull, Cause::DiskFull)?);

    if observed.is_snapshot_damaged {
        found.push(Finding::of_cluster(ConditionKind::SnapshotDamaged, Cause::SnapshotDamaged));
    }

    for missing in &observed.missing_bundles {
        let listed = tables.get::<Bundle>(&missing.key())?;
        if listed.is_some_and(|listed| listed.digest == missing.digest) {
            let subject = Subject::Repository(missing.repository.clone());
            let cause = Cause::RepositoryDamaged(missing.repository.clone());
            found.push(Finding::of_subject(subject, ConditionKind::RepositoryDamaged, cause));
        }
    }
    found.extend(of_certificate_files(&observed.expiring_files));
    Ok(found)
}

/// Gateways usually have copies of the same file, so all of them are one condition.
fn of_certificate_files(files: &BTreeMap<String, ExpiringFile>) -> Option<Finding> {
    let (gateway, file) = files.iter().min_by_key(|(_, file)| file.not_after)?;
    let cause = Cause::CertificateFileExpiring {
        gateway: gateway.clone(),
        path: file.path.clone(),
        at: file.not_after,
    };
    let finding = Finding::of_cluster(ConditionKind::CertificateFileExpiring, cause);
    Some(Finding { count: files.len() as u64, ..finding })
}

/// The conditions of all deployments, and the one about unreachable targets. A cordoned target may
/// be switched off, unless a deployment counts on it.
fn of_fleet<T: ReadTables>(tables: &T) -> Result<Vec<Finding>, TablesError> {
    let connected = answering(tables, &connected(tables)?)?;
    let mut numbers = RoaringBitmap::new();
    numbers.insert_range(0..Cluster::load(tables)?.next_target);
    let away = existing_of(tables, &(numbers - &connected))?;
    let mut missed = &away - cordoned_of(tables, &away)?;

    let mut deployments = Vec::new();
    tables.for_each(Scan::all(), |deployment: Deployment| deployments.push(deployment))?;

    let mut found = Vec::new();
    let mut restricted = RoaringBitmap::new();
    for deployment in &deployments {
        let health = DeploymentHealth::of(tables, deployment, &connected)?;
        missed |= health.targets(TargetHealth::Unreachable) & &away;
        if let Some(targets) = health.warned.get(&ConditionKind::IsolationReduced) {
            restricted |= targets;
        }
        found.extend(of_deployments::find(tables, deployment, &health)?);
    }

    let kind = ConditionKind::TargetsUnreachable;
    found.extend(of_targets(tables, &missed, kind, Cause::TargetsUnreachable)?);
    let kind = ConditionKind::IsolationReduced;
    found.extend(of_targets(tables, &restricted, kind, Cause::IsolationReduced)?);
    Ok(found)
}

fn of_targets<T: ReadTables>(
    tables: &T,
    targets: &RoaringBitmap,
    kind: ConditionKind,
    cause: fn(TargetSample) -> Cause,
) -> Result<Option<Finding>, TablesError> {
    if targets.is_empty() {
        return Ok(None);
    }

    let sample = TargetSample::of(tables, targets)?;
    let subject = match sample.names.as_slice() {
        [only] => Subject::Target(only.clone()),
        _ => Subject::Cluster,
    };
    Ok(Some(Finding { subject, count: targets.len(), ..Finding::of_cluster(kind, cause(sample)) }))
}

/// A gateway is known by its name, because it gets a new id when it starts with an empty disk.
fn of_gateways<T: ReadTables>(tables: &T) -> Result<Vec<Finding>, TablesError> {
    let mut present = BTreeSet::new();
    let mut away = BTreeSet::new();
    tables.for_each(Scan::all(), |gateway: RegisteredGateway| {
        let names = if gateway.is_connected() { &mut present } else { &mut away };
        names.insert(gateway.name);
    })?;

    let lost = |name: &String| {
        let cause = Cause::GatewayLost { name: name.clone() };
        Finding::of_subject(Subject::Gateway(name.clone()), ConditionKind::GatewayLost, cause)
    };
    Ok(away.difference(&present).map(lost).collect())
}

fn of_outdated_machines<T: ReadTables>(tables: &T) -> Result<Option<Finding>, TablesError> {
    let MachineSample { names, count } = OutdatedMachines::load(tables)?.sample(tables)?;
    let finding = Finding::of_cluster(ConditionKind::AwaitsUpgrade, Cause::AwaitsUpgrade(names));
    let remedies = vec![Remedy::Step(Step::UpgradeMachines)];
    Ok((count > 0).then_some(Finding { count, remedies, ..finding }))
}

fn of_server(id: u64, server: &Server, problem: ServerProblem) -> Finding {
    let kind = match problem {
        ServerProblem::Diverged => ConditionKind::ServerDiverged,
        ServerProblem::OutOfSpace => ConditionKind::ServerFull,
        ServerProblem::Behind(_) => ConditionKind::ServerBehind,
        ServerProblem::Unreachable(_) | ServerProblem::Stopping | ServerProblem::NoLeader => {
            ConditionKind::ServerLost
        }
    };
    let cause = Cause::Server { id, info: server.info.clone(), problem };
    Finding { id: format!("server/{id}"), ..Finding::of_cluster(kind, cause) }
}

fn of_backups(status: &BackupStatus, servers: &Servers, now: Timestamp) -> Vec<Finding> {
    let mut found = Vec::new();
    if status.missing_objects > 0 {
        let cause = Cause::BackupIncomplete { missing_objects: status.missing_objects };
        found.push(Finding::of_cluster(ConditionKind::BackupFailed, cause));
    }

    for (id, member) in &servers.members {
        let Some(schedule) = status.schedules.get(id) else { continue };
        let server = member.info.name.clone();
        let finding = if let Some(why) = schedule.failure.clone() {
            Finding::of_cluster(ConditionKind::BackupFailed, Cause::BackupFailed { server, why })
        } else if schedule.is_overdue(now) {
            let cause = Cause::BackupOverdue { server, every: schedule.every };
            Finding::of_cluster(ConditionKind::BackupOverdue, cause)
        } else {
            continue;
        };
        found.push(Finding { id: format!("server/{id}/backup"), ..finding });
    }
    found
}

fn of_destination(Destination { location, progress, .. }: Destination) -> Option<Finding> {
    let cause = Cause::DestinationFailing { location, why: progress.failure? };
    Some(Finding::of_cluster(ConditionKind::DestinationFailing, cause))
}

fn of_tokens<T: ReadTables>(tables: &T, now: Timestamp) -> Result<Option<Finding>, TablesError> {
    let tokens = expiring_tokens(tables, now)?;
    let Some(first) = tokens.iter().min_by_key(|token| token.expires_at) else { return Ok(None) };

    let holder = first.grant.holder().to_string();
    let cause = Cause::TokensExpiring { holder, at: first.expires_at };
    let count = tokens.len() as u64;
    Ok(Some(Finding { count, ..Finding::of_cluster(ConditionKind::TokensExpiring, cause) }))
}

/// A certificate is renewed when a third of its lifetime is left. A short-lived one therefore
/// expires soon only when half of that third has passed too.
fn of_certificate(certificate: HostCertificate, now: Timestamp) -> Option<Finding> {
    let HostCertificate { host, issued, failure, .. } = certificate;
    let subject = Subject::Certificate(host.to_string());
    let why = failure.map(|failure| failure.why);

    let expiring = issued.filter(|issued| {
        let lifetime = issued.not_after.since(issued.not_before);
        issued.not_after.since(now) <= EXPIRY_WARNING.min(Millis(lifetime.0 / 6))
    });
    if let Some(issued) = expiring {
        let cause = Cause::CertificateExpiring { host, at: issued.not_after, why };
        return Some(Finding::of_subject(subject, ConditionKind::CertificateExpiring, cause));
    }

    let cause = Cause::CertificateFailing { host, why: why? };
    Some(Finding::of_subject(subject, ConditionKind::CertificateFailing, cause))
}

/// The actors of a pipeline are left out, because any developer can make them fail.
fn of_actor(failure: ActorFailure) -> Option<Finding> {
    if matches!(failure.subject, Subject::Pipeline(_)) {
        return None;
    }
    let subject = failure.subject.clone();
    Some(Finding::of_subject(subject, ConditionKind::ActorFailing, Cause::ActorFailing(failure)))
}
