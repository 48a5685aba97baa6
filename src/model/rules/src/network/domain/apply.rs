//! Applies commands on domains. They are rare, and read all domains.

use swell_records::{
    domain::{
        Domain, DomainAction, DomainName, DomainRejection, DomainTarget, Frontend, GatewayFrontend,
        HostPattern, NewDomain, Site,
    },
    event::{DataKey, EventKind},
    rejection::{Rejection, RuleError},
    tables::{Record as _, Tables, key},
};
use swell_values::{service::ServedServices, subject::Subject};
use swell_wire::desired::StateVersion;

use super::{DOMAINS_MAX, certificates, following, maintenance, ownership, restored};
use crate::context::{Context, Draft, invalid};

/// A larger frontend is not recorded.
const FRONTEND_BYTES_MAX: usize = 128 << 10;

pub(crate) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    action: &DomainAction,
) -> Result<Subject, RuleError> {
    match action {
        DomainAction::Add(new) => add(context, new),
        DomainAction::Remove { name } => remove(context, name),
        DomainAction::StartMaintenance { deployment, message } => {
            maintenance::start(context, deployment, message.as_deref())
        }
        DomainAction::EndMaintenance { deployment } => maintenance::end(context, deployment),
        DomainAction::RecordFrontend { gateway, serves, frontend } => {
            record_frontend(context, gateway, serves, frontend.as_deref())
        }
        DomainAction::Keep { gateway, generation, index, sites } => {
            let version = StateVersion { cluster: *generation, index: *index };
            restored::keep(context, gateway, version, sites)
        }
    }
}

fn add<T: Tables>(context: &mut Context<'_, T>, new: &NewDomain) -> Result<Subject, RuleError> {
    let site = &new.site;
    let all = Domain::all(context.tables)?;
    let (earlier, others): (Vec<&Domain>, Vec<&Domain>) =
        all.iter().partition(|domain| domain.site.name == site.name);
    let (redirects, others): (Vec<&Domain>, Vec<&Domain>) =
        others.into_iter().partition(|domain| redirects_to(domain, &site.name));

    check_target(context, site, &others)?;
    if others.iter().chain(&redirects).filter(|domain| !domain.is_kept()).count() >= DOMAINS_MAX {
        let why = format!("the cluster has {DOMAINS_MAX} domains already; use a wildcard");
        return Err(invalid("domain", why));
    }
    if let Some(taken) = earlier.iter().find(|domain| domain.site != *site)
        && !new.replaces
    {
        return Err(DomainRejection::Taken(taken.site.clone()).into());
    }
    let is_repeated = earlier.iter().any(|domain| domain.site == *site && !domain.is_kept());
    if !new.shares && !is_repeated {
        ownership::check(context.tables, site, &others)?;
    }

    let event = announce(context, site, EventKind::DomainAdded);
    if let Some(former) = earlier.iter().find(|domain| domain.site != *site) {
        event.moved(&former.site.target, &site.target);
    }
    for domain in &earlier {
        context.tables.delete::<Domain>(&domain.key())?;
    }
    for redirect in redirects {
        follow(context, redirect, site)?;
    }
    let owns_certificate = certificates::order(context, new, &all)?;
    context.tables.put(&Domain {
        site: site.clone(),
        kept_by: Default::default(),
        owns_certificate,
        generation: context.cluster.generation,
        revision: context.index,
    })?;
    certificates::follow(context, site)?;
    for target in earlier.iter().map(|domain| &domain.site.target).chain([&site.target]) {
        following::follow(context, target)?;
    }
    Ok(Subject::Domain(site.name.to_string()))
}

/// Checks that the target exists and suits the name. A service need not be deployed yet.
fn check_target<T: Tables>(
    context: &Context<'_, T>,
    site: &Site,
    others: &[&Domain],
) -> Result<(), RuleError> {
    context.environment(site.target.environment())?;
    if let Some(pipeline) = site.target.pipeline() {
        context.pipeline(pipeline)?;
    }

    let is_base = matches!(site.name.pattern(), HostPattern::Base(_));
    if is_base != matches!(site.target, DomainTarget::Environment(_)) {
        return Err(invalid("domain", "only the base domain of an environment begins with `*.*.`"));
    }

    if let DomainTarget::Redirect { to, service } = &site.target {
        let wanted = Site { name: to.clone(), target: DomainTarget::Service(service.clone()) };
        let is_exact = matches!(to.pattern(), HostPattern::Exact(_));
        if !is_exact || !others.iter().any(|domain| domain.site == wanted) {
            let why = "it must be another domain that leads to a service, and has no `*`";
            return Err(invalid("redirect", why));
        }
    }
    Ok(())
}

fn redirects_to(domain: &Domain, name: &DomainName) -> bool {
    matches!(&domain.site.target, DomainTarget::Redirect { to, .. } if to == name)
}

/// Gives a redirect to the new owner of its destination. Redirects form no chains.
fn follow<T: Tables>(
    context: &mut Context<'_, T>,
    redirect: &Domain,
    destination: &Site,
) -> Result<(), RuleError> {
    let name = redirect.site.name.clone();
    let to = destination.name.clone();
    let DomainTarget::Service(service) = &destination.target else {
        return Err(DomainRejection::RedirectedTo { from: name, to }.into());
    };
    retarget(context, redirect, DomainTarget::Redirect { to, service: service.clone() })
}

/// Changes the target of a domain, and with it the key of its record.
pub(super) fn retarget<T: Tables>(
    context: &mut Context<'_, T>,
    domain: &Domain,
    target: DomainTarget,
) -> Result<(), RuleError> {
    let moved = Domain {
        site: Site { name: domain.site.name.clone(), target },
        generation: context.cluster.generation,
        revision: context.index,
        ..domain.clone()
    };
    context.tables.delete::<Domain>(&domain.key())?;
    context.tables.put(&moved)?;
    if moved.is_kept() { Ok(()) } else { certificates::follow(context, &moved.site) }
}

fn remove<T: Tables>(
    context: &mut Context<'_, T>,
    name: &DomainName,
) -> Result<Subject, RuleError> {
    let subject = Subject::Domain(name.to_string());
    let (removed, others): (Vec<Domain>, Vec<Domain>) =
        Domain::all(context.tables)?.into_iter().partition(|domain| domain.site.name == *name);
    if removed.is_empty() {
        return Err(Rejection::NotFound(subject).into());
    }
    if let Some(redirect) =
        others.iter().find(|other| redirects_to(other, name) && !other.is_kept())
    {
        let from = redirect.site.name.clone();
        return Err(DomainRejection::RedirectedTo { from, to: name.clone() }.into());
    }

    for domain in removed {
        context.tables.delete::<Domain>(&domain.key())?;
        announce(context, &domain.site, EventKind::DomainRemoved);
        certificates::release(context, &domain, &others)?;
        following::follow(context, &domain.site.target)?;
    }
    Ok(subject)
}

fn announce<'c, T: Tables>(
    context: &'c mut Context<'_, T>,
    site: &Site,
    kind: EventKind,
) -> &'c mut Draft {
    let event = context.event(Subject::Domain(site.name.to_string()), kind);
    event.data(DataKey::Environment, site.target.environment());
    if let Some(service) = site.target.service() {
        event.data(DataKey::Pipeline, &service.pipeline).data(DataKey::Service, &service.service);
    }
    event
}

fn record_frontend<T: Tables>(
    context: &mut Context<'_, T>,
    gateway: &str,
    serves: &ServedServices,
    frontend: Option<&Frontend>,
) -> Result<Subject, RuleError> {
    let fits = |frontend: &&Frontend| {
        frontend.hosts.named.len() <= Frontend::NAMED_MAX
            && rmp_serde::to_vec(frontend).is_ok_and(|bytes| bytes.len() <= FRONTEND_BYTES_MAX)
    };
    let Some(mut frontend) = frontend.filter(fits).cloned() else {
        context.tables.delete::<GatewayFrontend>(&key(gateway))?;
        return Ok(Subject::Cluster);
    };

    // A gateway must not make up addresses for services that its token does not grant.
    frontend.hosts.named.retain(|_, service| serves.contains(service));
    let gateway = gateway.to_owned();
    context.tables.put(&GatewayFrontend { gateway, serves: serves.clone(), frontend })?;
    Ok(Subject::Cluster)
}
