//! Domains and maintenance follow a renamed pipeline or environment. Domains block a removal, so
//! that whoever takes the name next does not inherit its users.

use swell_records::{
    command::Action,
    domain::{Domain, DomainTarget, Maintenance},
    fleet::EnvironmentAction,
    lifecycle::Blocker,
    pipeline::PipelineAction,
    rejection::RuleError,
    tables::{ReadTables, Record as _, SCAN_RECORDS_MAX, Scan, Tables, TablesError},
};
use swell_values::ids::{DeploymentId, EnvironmentName, PipelineName};

use super::apply::retarget;
use crate::context::Context;

/// The domains that block `action`.
pub(crate) fn blockers<T: ReadTables>(
    tables: &T,
    action: &Action,
) -> Result<Vec<Blocker>, TablesError> {
    let domains = match action {
        Action::Pipeline(PipelineAction::Remove { name }) => of_pipeline(tables, name)?,
        Action::Environment(EnvironmentAction::Remove { name, .. }) => {
            of_environment(tables, name)?
        }
        _ => Vec::new(),
    };
    Ok(domains.into_iter().map(|domain| Blocker::Domain(domain.site.name)).collect())
}

/// Follows a pipeline to its new name, or to none if it is removed.
pub(crate) fn follow_pipeline<T: Tables>(
    context: &mut Context<'_, T>,
    name: &PipelineName,
    to: Option<&PipelineName>,
) -> Result<(), RuleError> {
    for page in take_maintenance(context.tables, |of| of.pipeline == *name)? {
        if let Some(to) = to {
            let deployment = DeploymentId::new(to, &page.deployment.environment);
            context.tables.put(&Maintenance { deployment, ..page })?;
        }
    }

    let Some(to) = to else { return Ok(()) };
    for domain in of_pipeline(context.tables, name)? {
        let mut target = domain.site.target.clone();
        if let DomainTarget::Service(service) | DomainTarget::Redirect { service, .. } = &mut target
        {
            service.pipeline = to.clone();
        }
        retarget(context, &domain, target)?;
    }
    Ok(())
}

/// Follows an environment to its new name, or to none if it is removed.
pub(crate) fn follow_environment<T: Tables>(
    context: &mut Context<'_, T>,
    name: &EnvironmentName,
    to: Option<&EnvironmentName>,
) -> Result<(), RuleError> {
    for page in take_maintenance(context.tables, |of| of.environment == *name)? {
        if let Some(to) = to {
            let deployment = DeploymentId::new(&page.deployment.pipeline, to);
            context.tables.put(&Maintenance { deployment, ..page })?;
        }
    }

    let Some(to) = to else { return Ok(()) };
    let domains = of_environment(context.tables, name)?;
    // Empty the old name first, so that moving a certificate need not search it each time.
    for domain in &domains {
        context.tables.delete::<Domain>(&domain.key())?;
    }
    for domain in domains {
        let mut target = domain.site.target.clone();
        match &mut target {
            DomainTarget::Service(service) | DomainTarget::Redirect { service, .. } => {
                service.environment = to.clone()
            }
            DomainTarget::Environment(environment) => *environment = to.clone(),
        }
        retarget(context, &domain, target)?;
    }
    Ok(())
}

fn of_pipeline<T: ReadTables>(tables: &T, name: &PipelineName) -> Result<Vec<Domain>, TablesError> {
    let mut domains = Domain::all(tables)?;
    domains.retain(|domain| domain.site.target.pipeline() == Some(name));
    Ok(domains)
}

fn of_environment<T: ReadTables>(
    tables: &T,
    name: &EnvironmentName,
) -> Result<Vec<Domain>, TablesError> {
    let mut domains = Domain::all(tables)?;
    domains.retain(|domain| domain.site.target.environment() == name);
    Ok(domains)
}

/// Deletes the maintenance of the deployments that `is_meant` selects, and returns it.
pub(super) fn take_maintenance<T: Tables>(
    tables: &mut T,
    is_meant: impl Fn(&DeploymentId) -> bool,
) -> Result<Vec<Maintenance>, TablesError> {
    let mut pages: Vec<Maintenance> = tables.scan(&Scan::all(), SCAN_RECORDS_MAX)?;
    pages.retain(|page| is_meant(&page.deployment));
    for page in &pages {
        tables.delete::<Maintenance>(&page.key())?;
    }
    Ok(pages)
}
