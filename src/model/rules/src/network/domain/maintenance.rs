//! Turns the maintenance page of a deployment on and off. A freeze blocks neither.

use swell_records::{
    domain::Maintenance,
    event::{DataKey, EventKind},
    rejection::RuleError,
    tables::{ReadTables, Record as _, Scan, Tables, TablesError},
};
use swell_values::{ids::DeploymentId, subject::Subject};

use crate::context::{Context, invalid};

const DEFAULT_MESSAGE: &str = "This site is down for maintenance. Please try again later.";

/// These limits keep the messages within one frame to a gateway.
pub(super) const MESSAGE_BYTES_MAX: usize = 500;
const DEPLOYMENTS_MAX: usize = 1000;

pub(super) fn start<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &DeploymentId,
    message: Option<&str>,
) -> Result<Subject, RuleError> {
    if !context.deployment(&deployment.environment, &deployment.pipeline)?.is_detached() {
        context.environment(&deployment.environment)?;
        context.pipeline(&deployment.pipeline)?;
    }

    let message = message.unwrap_or(DEFAULT_MESSAGE);
    if !(1..=MESSAGE_BYTES_MAX).contains(&message.len()) || message.contains(char::is_control) {
        let why = format!("it must be one line of 1 to {MESSAGE_BYTES_MAX} bytes");
        return Err(invalid("message", why));
    }
    if Maintenance::of(context.tables, deployment)?.is_none() && free_places(context.tables)? == 0 {
        let why = format!("{DEPLOYMENTS_MAX} deployments are in maintenance already");
        return Err(invalid("maintenance", why));
    }

    context.tables.put(&Maintenance {
        deployment: deployment.clone(),
        message: message.to_owned(),
        by: context.principal.clone(),
        at: context.at,
        kept_by: Default::default(),
    })?;
    let subject = Subject::Environment(deployment.environment.clone());
    let event = context.event(subject.clone(), EventKind::EnvironmentMaintenanceStarted);
    event.data(DataKey::Pipeline, &deployment.pipeline).why(message);
    Ok(subject)
}

pub(super) fn end<T: Tables>(
    context: &mut Context<'_, T>,
    deployment: &DeploymentId,
) -> Result<Subject, RuleError> {
    let subject = Subject::Environment(deployment.environment.clone());
    let Some(maintenance) = Maintenance::of(context.tables, deployment)? else {
        // A misspelled name must not look like success.
        context.environment(&deployment.environment)?;
        context.pipeline(&deployment.pipeline)?;
        return Ok(subject);
    };

    context.tables.delete::<Maintenance>(&maintenance.key())?;
    let event = context.event(subject.clone(), EventKind::EnvironmentMaintenanceEnded);
    event.data(DataKey::Pipeline, &deployment.pipeline);
    Ok(subject)
}

/// How many more deployments can be in maintenance.
pub(super) fn free_places<T: ReadTables>(tables: &T) -> Result<usize, TablesError> {
    Ok(DEPLOYMENTS_MAX - tables.scan::<Maintenance>(&Scan::all(), DEPLOYMENTS_MAX)?.len())
}
