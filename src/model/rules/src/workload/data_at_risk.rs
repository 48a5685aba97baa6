//! Refuses what would discard a database file that an instance has written outside its data, unless
//! a person accepts the loss. Rollbacks and aborts are never refused.

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use std::{collections::BTreeMap, path::Path};

use roaring::RoaringBitmap;
use swell_pipeline_file::Service;
use swell_records::{
    command::Action,
    fleet::{
        Environment, EnvironmentAction, FleetAction, Target, TargetByName, is_member,
        observation::{InstanceWarning, Observation, Report, observation_key},
    },
    placement::{FileAtRisk, PlacementAction, PlacementRejection},
    rejection::RuleError,
    release::Release,
    rollout::{Deployment, deployed::deployments_in, deployment_key},
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, Tables, TablesError, key},
};
use swell_values::ids::{DeploymentId, ReleaseId, ServiceName, TargetName};

use crate::workload::placement::AssignedInstances;

/// The most reports that one search reads. Each of them has a database file.
const REPORTS_READ_MAX: usize = 100;

/// A database file as a target reports it.
struct Reported<'r> {
    service: &'r ServiceName,
    release: &'r ReleaseId,
    path: &'r str,
}

fn files_in(report: &Report) -> Vec<Reported<'_>> {
    let mut files = Vec::new();
    for instance in report.current() {
        for warning in &instance.warnings {
            if let InstanceWarning::DisposableDatabase(path) = warning {
                files.push(Reported {
                    service: &instance.service,
                    release: &instance.release,
                    path,
                });
            }
        }
    }
    files
}

/// The first file on `targets` that `is_lost`.
fn find<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    targets: &RoaringBitmap,
    is_lost: impl Fn(&Reported<'_>) -> bool,
) -> Result<Option<FileAtRisk>, TablesError> {
    let id = deployment.id();
    for index in (targets & &deployment.data_at_risk).iter().take(REPORTS_READ_MAX) {
        let Some(seen) = tables.get::<Observation>(&observation_key(&id, index))? else { continue };
        if let Some(file) = files_in(&seen.report).into_iter().find(&is_lost)
            && let Some(target) = tables.get::<Target>(&key(index))?
        {
            return Ok(Some(FileAtRisk {
                deployment: id,
                service: file.service.clone(),
                target: target.info.name,
                path: file.path.to_owned(),
            }));
        }
    }
    Ok(None)
}

fn refuse(file: Option<FileAtRisk>) -> Result<(), RuleError> {
    match file {
        Some(file) => Err(PlacementRejection::DataAtRisk(file).into()),
        None => Ok(()),
    }
}

/// A file that a rollout of `release` would discard, and that `release` does not call disposable.
pub fn lost_by_rollout<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    release: &Release,
) -> Result<Option<FileAtRisk>, TablesError> {
    find(tables, deployment, &deployment.data_at_risk, |file| {
        let successor = release.file.service.get(file.service);
        *file.release != release.id && !successor.is_some_and(|it| is_disposable(it, file.path))
    })
}

/// A file that is discarded if the rollout of `release` is aborted.
pub fn lost_by_abort<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    release: &ReleaseId,
) -> Result<Option<FileAtRisk>, TablesError> {
    if deployment.stable.as_ref() == Some(release) {
        return Ok(None);
    }
    find(tables, deployment, &deployment.data_at_risk, |file| file.release == release)
}

fn is_disposable(service: &Service, path: &str) -> bool {
    // Without an image, a relative path is in the artifact, which no absolute path names.
    let cwd = match service.pinned.as_deref() {
        Some(image) => Path::new("/").join(&image.folder),
        None => "artifact".into(),
    };
    service.disposable.iter().any(|folder| cwd.join(path).starts_with(cwd.join(folder)))
}

/// Refuses a deploy of `release` that would discard a file.
pub(crate) fn check_deploy<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    release: &Release,
) -> Result<(), RuleError> {
    refuse(lost_by_rollout(tables, deployment, release)?)
}

/// Refuses a restart of `targets` that would discard a file.
pub(crate) fn check_restart<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    targets: &RoaringBitmap,
) -> Result<(), RuleError> {
    refuse(find(tables, deployment, targets, |_| true)?)
}

/// The deployments with files at risk, before a command that may take instances off their targets.
#[derive(Default)]
pub(crate) struct StopCheck(Vec<(Deployment, AssignedInstances)>);

impl StopCheck {
    /// Remembers where the instances are. Call this before `action` is applied.
    pub fn begin<T: ReadTables>(tables: &T, action: &Action) -> Result<Self, TablesError> {
        let mut check = Self::default();
        for deployment in affected_by(tables, action)? {
            if !deployment.data_at_risk.is_empty() {
                let assigned = AssignedInstances::of(tables, &deployment)?;
                check.0.push((deployment, assigned));
            }
        }
        Ok(check)
    }

    /// Refuses the change that `tables` now hold, if it stops an instance that has a file.
    pub fn finish<T: ReadTables>(self, tables: &T) -> Result<(), RuleError> {
        for (deployment, before) in self.0 {
            let mut after =
                AssignedInstances::of(tables, &Deployment::load(tables, &deployment.id())?)?;
            for (service, had) in before.services {
                let has = after.services.remove(&service).unwrap_or_default();
                let loses_one = |target: &u32| has.placed.on(*target) < had.placed.on(*target);
                let losing: RoaringBitmap =
                    deployment.data_at_risk.iter().filter(loses_one).collect();
                refuse(find(tables, &deployment, &losing, |file| *file.service == service)?)?;
            }
        }
        Ok(())
    }
}

/// The deployments of which `action` may stop instances, without a rollout and without consent.
fn affected_by<T: ReadTables>(tables: &T, action: &Action) -> Result<Vec<Deployment>, TablesError> {
    match action {
        Action::Placement(PlacementAction::Scale { deployment, .. }) => {
            Ok(vec![Deployment::load(tables, deployment)?])
        }
        Action::Environment(EnvironmentAction::Undeploy { name, pipeline, .. }) => {
            Ok(vec![Deployment::load(tables, &DeploymentId::new(pipeline, name))?])
        }
        Action::Environment(EnvironmentAction::Edit { name, edit }) if edit.selector.is_some() => {
            deployments_in(tables, name)
        }
        Action::Fleet(FleetAction::Drain { name, .. } | FleetAction::Relabel { name, .. }) => {
            deployments_on(tables, name)
        }
        _ => Ok(Vec::new()),
    }
}

fn deployments_on<T: ReadTables>(
    tables: &T,
    target: &TargetName,
) -> Result<Vec<Deployment>, TablesError> {
    let mut all = Vec::new();
    let Some(TargetByName { index, .. }) = tables.get(&key(target.as_str()))? else {
        return Ok(all);
    };
    for Environment { name, .. } in tables.scan(&Scan::all(), SCAN_RECORDS_MAX)? {
        if is_member(tables, &name, index)? {
            all.extend(deployments_in(tables, &name)?);
        }
    }
    Ok(all)
}

/// The changes to [`Deployment::data_at_risk`] that a batch of reports brings: whether each target
/// has a file now.
#[derive(Default)]
pub(crate) struct RiskChanges(BTreeMap<DeploymentId, BTreeMap<u32, bool>>);

impl RiskChanges {
    /// Notes a report that replaces `before`.
    pub fn observe(&mut self, before: Option<&Observation>, now: &Observation) {
        let has_file = !files_in(&now.report).is_empty();
        if has_file || before.is_some_and(|before| !files_in(&before.report).is_empty()) {
            self.0.entry(now.report.deployment_id()).or_default().insert(now.target, has_file);
        }
    }

    /// Notes that the report of `target` is deleted.
    pub fn forget(&mut self, deployment: DeploymentId, target: u32) {
        self.0.entry(deployment).or_default().insert(target, false);
    }

    pub fn save<T: Tables>(self, tables: &mut T) -> Result<(), TablesError> {
        for (id, targets) in self.0 {
            let stored =
                tables.get::<Deployment>(&deployment_key(&id.environment, &id.pipeline))?;
            let Some(mut deployment) = stored else { continue };

            let mut is_changed = false;
            for (target, has_file) in targets {
                let known = &mut deployment.data_at_risk;
                is_changed |= if has_file { known.insert(target) } else { known.remove(target) };
            }
            if is_changed {
                tables.put(&deployment)?;
            }
        }
        Ok(())
    }
}
