//! Lets each gateway keep the domains and maintenance pages that it had before a restore. What one
//! gateway claims never reaches another, until a person confirms it.

use std::collections::BTreeMap;

use swell_records::{
    domain::{Domain, DomainName, Maintenance, Site, Sites},
    rejection::RuleError,
    tables::{Record as _, Tables, TablesError},
};
use swell_values::{subject::Subject, text::cut};
use swell_wire::desired::StateVersion;

use super::{
    DOMAINS_MAX,
    lifecycle::take_maintenance,
    maintenance::{MESSAGE_BYTES_MAX, free_places},
};
use crate::context::Context;

/// Forgets what the gateways know better. Backups are often made during maintenance, and restoring
/// one must not take a site down.
pub(crate) fn begin<T: Tables>(tables: &mut T) -> Result<(), TablesError> {
    take_maintenance(tables, |_| true)?;
    for kept in Domain::all(tables)?.into_iter().filter(Domain::is_kept) {
        tables.delete::<Domain>(&kept.key())?;
    }
    Ok(())
}

/// Records the `sites` of `gateway`, which it got at `version`.
pub(super) fn keep<T: Tables>(
    context: &mut Context<'_, T>,
    gateway: &str,
    version: StateVersion,
    sites: &Sites,
) -> Result<Subject, RuleError> {
    keep_domains(context.tables, gateway, version, sites)?;
    keep_maintenance(context, gateway, sites)?;
    Ok(Subject::Cluster)
}

fn keep_domains<T: Tables>(
    tables: &mut T,
    gateway: &str,
    version: StateVersion,
    sites: &Sites,
) -> Result<(), TablesError> {
    let (kept, added): (Vec<Domain>, Vec<Domain>) =
        Domain::all(tables)?.into_iter().partition(Domain::is_kept);
    let added: BTreeMap<&DomainName, &Domain> =
        added.iter().map(|domain| (&domain.site.name, domain)).collect();
    let is_newer = |domain: &&Domain| {
        StateVersion { cluster: domain.generation, index: domain.revision } > version
    };
    let mut free = DOMAINS_MAX.saturating_sub(kept.len());

    for (name, target) in &sites.domains {
        if added.get(name).is_some_and(is_newer) {
            continue;
        }
        let mut domain = Domain {
            site: Site { name: name.clone(), target: target.clone() },
            kept_by: [gateway.to_owned()].into(),
            owns_certificate: false,
            generation: version.cluster,
            revision: version.index,
        };
        match tables.get::<Domain>(&domain.key())? {
            Some(same) if same.is_kept() => domain.kept_by.extend(same.kept_by),
            None if free > 0 => free -= 1,
            _ => continue,
        }
        tables.put(&domain)?;
    }
    Ok(())
}

fn keep_maintenance<T: Tables>(
    context: &mut Context<'_, T>,
    gateway: &str,
    sites: &Sites,
) -> Result<(), TablesError> {
    let mut free = free_places(context.tables)?;
    for (deployment, message) in &sites.maintenance {
        let mut page = match Maintenance::of(context.tables, deployment)? {
            Some(page) if !page.kept_by.is_empty() => page,
            None if free > 0 => {
                free -= 1;
                Maintenance {
                    deployment: deployment.clone(),
                    message: cut(message, MESSAGE_BYTES_MAX),
                    by: context.principal.clone(),
                    at: context.at,
                    kept_by: Default::default(),
                }
            }
            _ => continue,
        };
        page.kept_by.insert(gateway.to_owned());
        context.tables.put(&page)?;
    }
    Ok(())
}
