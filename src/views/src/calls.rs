//! Builds the view of how other services call a service.

use swell_api::traffic::domain::CallsView;
use swell_records::{
    domain::{CallableService, Exposure, INTERNAL_PORTS},
    rollout::{Deployment, deployment_key},
    tables::{ReadTables, TablesError},
};
use swell_rules::network::service_names::{
    CallObstacle, Gateways, Participant, check_caller, exposures,
};
use swell_values::service::ServiceKey;

/// `None` if `service` has no name.
pub(crate) fn calls_view<T: ReadTables>(
    tables: &T,
    service: &ServiceKey,
) -> Result<Option<CallsView>, TablesError> {
    let stored =
        tables.get::<Deployment>(&deployment_key(&service.environment, &service.pipeline))?;
    let Some(deployment) = stored else { return Ok(None) };
    let Some(exposure) = exposures(tables, &deployment)?.remove(&service.service) else {
        return Ok(None);
    };

    let all = Gateways::load(tables)?;
    let siblings = CallableService::of(tables, &deployment.id())?;
    let gateways =
        siblings.iter().find(|one| one.service == *service).map(|one| all.addresses(one));

    let mut problems = caller_problems(tables, &deployment, &exposure)?;
    match gateways.as_deref() {
        None => problems.push(format!(
            "all {INTERNAL_PORTS} internal ports are taken; undeploy a service, remove lost \
             targets, and deploy again"
        )),
        Some([]) => problems.push(format!(
            "no gateway carries its calls; start one for {} without `no_internal`",
            service.environment
        )),
        Some(_) => {}
    }

    Ok(Some(CallsView {
        url: format!("http://{}/", service.internal_host()),
        internal: exposure.is_internal,
        callers: exposure.callers.iter().map(ToString::to_string).collect(),
        gateways: gateways.iter().flatten().map(ToString::to_string).collect(),
        problems,
    }))
}

fn caller_problems<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    exposure: &Exposure,
) -> Result<Vec<String>, TablesError> {
    let Some(callee) = Participant::of(tables, deployment)? else { return Ok(Vec::new()) };
    let environment = &deployment.environment;

    let mut problems = Vec::new();
    for caller in &exposure.callers {
        let found =
            match tables.get::<Deployment>(&deployment_key(environment, &caller.pipeline))? {
                Some(other) => Participant::of(tables, &other)?,
                None => None,
            };
        match check_caller(&callee, caller, found.as_ref()) {
            Ok(()) => {}
            Err(CallObstacle::NotDeployed) if caller.team.is_some() => {
                problems.push(format!("the caller {caller} is not deployed in {environment}"));
            }
            Err(CallObstacle::NotDeployed) => problems.push(format!(
                "the caller {caller} is not deployed in {environment}; for a pipeline of another \
                 team, write TEAM/PIPELINE"
            )),
            Err(CallObstacle::HostNetwork) => problems.push(format!(
                "the caller {caller} has no names on the host's network; it needs \
                 `network = \"private\"`"
            )),
        }
    }
    Ok(problems)
}
