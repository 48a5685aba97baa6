//! Turns a report of version 0.1.0, which is about a whole pipeline, into reports on deployments.
//! Agents send such reports until they are upgraded.

use std::collections::BTreeSet;

use swell_records::{
    fleet::{
        is_member,
        observation::{Progress, Report},
        observed::running_on,
    },
    rollout::deployments_of,
    tables::{ReadTables, TablesError},
};
use swell_values::ids::EnvironmentName;

/// The `reports` of `target`, each with an environment.
pub(super) fn by_deployment<T: ReadTables>(
    tables: &T,
    target: u32,
    reports: &[Report],
) -> Result<Vec<Report>, TablesError> {
    let mut named = Vec::with_capacity(reports.len());
    for report in reports {
        if !report.environment.is_unnamed() {
            named.push(report.clone());
            continue;
        }

        let mut running = running_on(tables, target)?;
        running.retain(|deployment| deployment.pipeline == report.pipeline);
        let running = Vec::from_iter(running.into_iter().map(|one| one.environment));
        let owner = owner(tables, target, report, &running)?;
        named.extend(split(report, owner.as_ref(), &running));
    }
    Ok(named)
}

/// The environment that runs the report's pipeline on `target`, preferably one of `running`.
fn owner<T: ReadTables>(
    tables: &T,
    target: u32,
    report: &Report,
    running: &[EnvironmentName],
) -> Result<Option<EnvironmentName>, TablesError> {
    let mut owners = Vec::new();
    for deployment in deployments_of(tables, &report.pipeline)? {
        if deployment.is_in_use() && is_member(tables, &deployment.environment, target)? {
            owners.push(deployment.environment);
        }
    }
    Ok(owners.into_iter().max_by_key(|environment| running.contains(environment)))
}

/// One report for `owner`, and one for each other environment that has instances or was `running`.
pub(crate) fn split(
    old: &Report,
    owner: Option<&EnvironmentName>,
    running: &[EnvironmentName],
) -> Vec<Report> {
    let present = old.instances.iter().map(|instance| &instance.environment);
    let environments: BTreeSet<&EnvironmentName> = present.chain(owner).chain(running).collect();
    // Without an owner, the report is about what the agent was told last.
    let subject = owner.or(old.instances.last().map(|instance| &instance.environment));

    let mut reports = Vec::new();
    for environment in environments {
        let mut report = Report { environment: environment.clone(), ..old.clone() };
        report.instances.retain(|instance| instance.environment == *environment);
        let has_moved = report.instances.is_empty() && !old.instances.is_empty();
        if Some(environment) != subject || has_moved {
            report.release = None;
            report.assigned_by = None;
            report.serving = false;
            report.progress =
                if report.instances.is_empty() { Progress::Stopped } else { Progress::Stopping };
        }
        reports.push(report);
    }
    reports
}
