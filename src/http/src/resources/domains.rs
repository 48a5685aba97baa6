//! `/v1/domains`, and the addresses and the maintenance page of a deployment.

use std::sync::Arc;

use axum::{Json, extract::State};
use hyper::StatusCode;

use super::certificates::authority_of;
use crate::{
    app::{Answer, App},
    auth::{caller::Caller, rights::CallerRights},
    input::{At, Body, Guards, Params},
    problem::Problem,
    reads::page::{self, Page},
};
use swell_api::traffic::domain::{
    AddDomain, AddressesView, DomainFilter, DomainView, StartMaintenance,
};
use swell_records::{
    domain::{CertificateChoice, Domain, DomainAction, DomainName, DomainTarget, NewDomain, Site},
    rejection::Rejection,
    tables::ReadTables,
};
use swell_rules::{authorization::access::Rights, network::addresses::Frontends};
use swell_system::clock::unix_ms;
use swell_values::{
    ids::{DeploymentId, EnvironmentName, PipelineName},
    subject::Subject,
    units::Timestamp,
};
use swell_views::domain::{addresses_view, domain_view};

/// A longer text is no domain, even in a script with four bytes to a character.
const NAME_BYTES_MAX: usize = 1024;

/// Lists domains by name.
#[utoipa::path(
    get, path = "/v1/domains", operation_id = "listDomains", tag = "environments",
    params(DomainFilter), responses((status = OK, body = Page<DomainView>)),
)]
pub async fn list(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    Params(query): Params<DomainFilter>,
) -> Result<Json<Page<DomainView>>, Problem> {
    let limit = page::limit(query.limit)?;
    app.read(move |view| {
        let mut domains = rights.visible_domains(view)?;
        domains.retain(|domain| is_selected(&query, domain));
        domains.sort_by_cached_key(cursor_of);
        let next = (domains.len() > limit).then(|| cursor_of(&domains[limit - 1]));

        let frontends = Frontends::load(view)?;
        let mut items = Vec::new();
        for domain in domains.iter().take(limit) {
            items.push(domain_view(view, &frontends, domain, Timestamp(unix_ms()))?);
        }
        Ok(Json(Page { items, next, as_of: view.applied() }))
    })
    .await
}

/// After a restore, a name may be listed with several targets.
fn cursor_of(domain: &Domain) -> String {
    format!("{} {}", domain.site.name, domain.site.target)
}

fn is_selected(query: &DomainFilter, domain: &Domain) -> bool {
    let target = &domain.site.target;
    query.pipeline.as_ref().is_none_or(|name| target.pipeline() == Some(name))
        && query.environment.as_ref().is_none_or(|name| target.environment() == name)
        && query.cursor.as_ref().is_none_or(|cursor| cursor_of(domain) > *cursor)
}

/// Shows a domain. Write a `/` in its name as `%2F`.
#[utoipa::path(
    get, path = "/v1/domains/{domain}", operation_id = "getDomain", tag = "environments",
    params(("domain" = String, Path)), responses((status = OK, body = DomainView)),
)]
pub async fn get(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    At(name): At<String>,
) -> Result<Answer<DomainView>, Problem> {
    shown(&app, rights, parse_name(&name)?).await
}

/// Adds a domain, which gateways serve at once. Also orders its certificate if the cluster has an
/// authority.
#[utoipa::path(
    post, path = "/v1/domains", operation_id = "addDomain", tag = "environments",
    request_body = AddDomain, responses((status = OK, body = DomainView)),
)]
pub async fn add(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    caller: Caller,
    guards: Guards,
    Body(body): Body<AddDomain>,
) -> Result<Answer<DomainView>, Problem> {
    let name = match body.base_of {
        Some(_) => parse_name(&format!("*.*.{}", body.domain.trim_start_matches("*.")))?,
        None => parse_name(&body.domain)?,
    };
    let site =
        Site { name: name.clone(), target: target_of(&app, Arc::clone(&rights), &body).await? };
    let certificate = match body.certificate {
        _ if body.no_certificate => CertificateChoice::Never,
        Some(authority) => CertificateChoice::From(authority_of(&app, authority)?),
        None => CertificateChoice::Automatic,
    };

    let new = NewDomain { site, replaces: body.replace, shares: body.share, certificate };
    let outcome = app.propose(caller, guards, DomainAction::Add(Box::new(new))).await?;
    Ok(shown(&app, rights, name).await?.after(&outcome))
}

async fn target_of(
    app: &App,
    rights: Arc<Rights>,
    body: &AddDomain,
) -> Result<DomainTarget, Problem> {
    let unclear = || {
        Problem::invalid(
            "a domain needs exactly one target",
            "name a service, a domain of a service to redirect to, or an environment",
        )
    };
    match (&body.service, &body.redirect, &body.base_of) {
        (Some(service), None, None) => Ok(DomainTarget::Service(service.clone())),
        (None, None, Some(environment)) => Ok(DomainTarget::Environment(environment.clone())),
        (None, Some(to), None) => {
            let to = parse_name(to)?;
            let Site { name, target } = app.read(move |view| find(view, &rights, &to)).await?.site;
            let service = target.service().ok_or_else(unclear)?.clone();
            Ok(DomainTarget::Redirect { to: name, service })
        }
        _ => Err(unclear()),
    }
}

/// Removes a domain, and the certificate that was ordered with it.
#[utoipa::path(
    delete, path = "/v1/domains/{domain}", operation_id = "removeDomain", tag = "environments",
    params(("domain" = String, Path)), responses((status = NO_CONTENT)),
)]
pub async fn remove(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(name): At<String>,
) -> Result<StatusCode, Problem> {
    app.propose(caller, guards, DomainAction::Remove { name: parse_name(&name)? }).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Shows the addresses at which users reach a deployment.
#[utoipa::path(
    get, path = "/v1/environments/{name}/deployments/{pipeline}/addresses",
    operation_id = "getAddresses", tag = "environments",
    params(("name" = String, Path), ("pipeline" = String, Path)),
    responses((status = OK, body = AddressesView)),
)]
pub async fn addresses(
    State(app): State<App>,
    At((environment, pipeline)): At<(EnvironmentName, PipelineName)>,
) -> Result<Answer<AddressesView>, Problem> {
    addresses_of(&app, DeploymentId { pipeline, environment }).await
}

/// Answers every request for a deployment with a page of status 503. In a protected environment,
/// only operators and admins may do this.
#[utoipa::path(
    post, path = "/v1/environments/{name}/deployments/{pipeline}/maintenance",
    operation_id = "startMaintenance", tag = "environments",
    params(("name" = String, Path), ("pipeline" = String, Path)),
    request_body = StartMaintenance, responses((status = OK, body = AddressesView)),
)]
pub async fn start_maintenance(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At((environment, pipeline)): At<(EnvironmentName, PipelineName)>,
    Body(StartMaintenance { message }): Body<StartMaintenance>,
) -> Result<Answer<AddressesView>, Problem> {
    let deployment = DeploymentId { pipeline, environment };
    let action = DomainAction::StartMaintenance { deployment: deployment.clone(), message };
    let outcome = app.propose(caller, guards, action).await?;
    Ok(addresses_of(&app, deployment).await?.after(&outcome))
}

/// Lets users reach a deployment again.
#[utoipa::path(
    delete, path = "/v1/environments/{name}/deployments/{pipeline}/maintenance",
    operation_id = "endMaintenance", tag = "environments",
    params(("name" = String, Path), ("pipeline" = String, Path)),
    responses((status = OK, body = AddressesView)),
)]
pub async fn end_maintenance(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At((environment, pipeline)): At<(EnvironmentName, PipelineName)>,
) -> Result<Answer<AddressesView>, Problem> {
    let deployment = DeploymentId { pipeline, environment };
    let action = DomainAction::EndMaintenance { deployment: deployment.clone() };
    let outcome = app.propose(caller, guards, action).await?;
    Ok(addresses_of(&app, deployment).await?.after(&outcome))
}

async fn addresses_of(
    app: &App,
    deployment: DeploymentId,
) -> Result<Answer<AddressesView>, Problem> {
    app.read(move |view| Ok(Answer::read(view, addresses_view(view, &deployment)?, None))).await
}

async fn shown(
    app: &App,
    rights: Arc<Rights>,
    name: DomainName,
) -> Result<Answer<DomainView>, Problem> {
    app.read(move |view| {
        let domain = find(view, &rights, &name)?;
        let shown = domain_view(view, &Frontends::load(view)?, &domain, Timestamp(unix_ms()))?;
        Ok(Answer::read(view, shown, None))
    })
    .await
}

fn find(view: &impl ReadTables, rights: &Rights, name: &DomainName) -> Result<Domain, Problem> {
    let named =
        rights.visible_domains(view)?.into_iter().filter(|domain| domain.site.name == *name);
    let missing = || Rejection::NotFound(Subject::Domain(name.to_string())).into();
    named.min_by_key(Domain::is_kept).ok_or_else(missing)
}

/// Reads a name, and converts an international host to ASCII as browsers do (UTS 46).
fn parse_name(text: &str) -> Result<DomainName, Problem> {
    let invalid = |why: String| Problem::from(Rejection::Invalid { what: "domain".into(), why });
    if text.len() > NAME_BYTES_MAX {
        return Err(invalid("it is too long".into()));
    }

    let (host, path) = text.split_at(text.find('/').unwrap_or(text.len()));
    let (stars, host) = host.split_at(host.len() - host.trim_start_matches("*.").len());
    let host = idna::domain_to_ascii(host)
        .map_err(|_| invalid("it is not a valid international name".into()))?;
    format!("{stars}{host}{path}").parse::<DomainName>().map_err(|error| invalid(error.to_string()))
}
