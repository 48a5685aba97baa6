//! Applies the commands that list registries and package hosts.

use std::collections::BTreeMap;

use swell_pipeline_file::is_host_name;
use swell_records::{
    event::{DataKey, EventKind},
    registry::{Registries, Registry, RegistryAction},
    rejection::{InvalidValue, RuleError},
    tables::Tables,
    token::grant::joined,
};
use swell_values::{
    image::{is_registry_host, is_repository, registry_name},
    subject::Subject,
};

use super::{apply::restrict_registry, pulls};
use crate::context::{Context, invalid};

const REGISTRIES_MAX: usize = 64;
/// Limit on the mirrors of a registry, and on its other hosts.
const RELATED_MAX: usize = 8;
/// Limit on the authorities of all registries together, which fits a whole system's bundle.
const CA_BYTES_MAX: usize = 512 << 10;
const MIRROR_BYTES_MAX: usize = 512;
/// With a file's own hosts, these must fit the addresses and descriptors of a build's relay.
const PACKAGE_HOSTS_MAX: usize = 32;
/// Limit on the variables of all package hosts together. Every assignment carries them.
const ENV_BYTES_MAX: usize = 4 << 10;

pub(crate) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    action: &RegistryAction,
) -> Result<Subject, RuleError> {
    let mut all = Registries::load(context.tables)?;
    match action {
        RegistryAction::Set(registry) => {
            set(context, &mut all, registry)?;
            if !registry.is_for_all_teams {
                restrict_registry(context.tables, &registry_name(&registry.host))?;
            }
        }
        RegistryAction::Adopt(registry) => {
            let host = registry_name(&registry.host);
            if all.adopted.insert(host.clone()) && !all.allowed.contains_key(&host) {
                set(context, &mut all, registry)?;
            }
        }
        RegistryAction::Remove { host } => {
            let host = registry_name(host);
            all.allowed.remove(&host).ok_or(InvalidValue::RegistryUnlisted)?;
            let event = context.event(Subject::Cluster, EventKind::ClusterRegistryRemoved);
            event.data(DataKey::Host, host);
        }
        RegistryAction::SetPackageHost { host, env } => {
            all.package_hosts.insert(host.clone(), env.clone());
            check_package_hosts(&all)?;
            let event = context.event(Subject::Cluster, EventKind::ClusterPackageHostSet);
            event.data(DataKey::Host, host);
        }
        RegistryAction::RemovePackageHost { host } => {
            all.package_hosts.remove(host).ok_or(InvalidValue::PackageHostUnlisted)?;
            let event = context.event(Subject::Cluster, EventKind::ClusterPackageHostRemoved);
            event.data(DataKey::Host, host);
        }
        RegistryAction::RecordPull { pipeline, name, image } => {
            return pulls::record(context, pipeline, name, image);
        }
    }
    context.tables.put(&all)?;
    Ok(Subject::Cluster)
}

fn set<T: Tables>(
    context: &mut Context<'_, T>,
    all: &mut Registries,
    registry: &Registry,
) -> Result<(), RuleError> {
    let lower = |hosts: &[String]| -> Vec<String> {
        hosts.iter().map(|host| host.to_ascii_lowercase()).collect()
    };
    let registry = Registry {
        host: registry_name(&registry.host),
        mirrors: lower(&registry.mirrors),
        other_hosts: lower(&registry.other_hosts),
        ..registry.clone()
    };
    check(&registry)?;

    let event = context.event(Subject::Cluster, EventKind::ClusterRegistrySet);
    event.data(DataKey::Host, &registry.host);
    let terms = if registry.is_for_all_teams { "all teams" } else { "by source" };
    event.data(DataKey::Terms, terms);
    if let Some(login) = &registry.login {
        event.data(DataKey::Secret, login);
    }
    if !registry.mirrors.is_empty() {
        event.data(DataKey::Addresses, joined(&registry.mirrors));
    }

    all.allowed.insert(registry.host.clone(), registry);
    if all.allowed.len() > REGISTRIES_MAX {
        return Err(invalid("registry", format!("{REGISTRIES_MAX} are listed; remove one")));
    }
    let authorities = all.allowed.values().filter_map(|registry| registry.ca.as_ref());
    if authorities.map(String::len).sum::<usize>() > CA_BYTES_MAX {
        return Err(invalid("ca", "those of all registries together can have 512 KiB"));
    }
    check_mirrors(&all.allowed)
}

/// The messages do not quote a host, because a wrong one may contain a password.
fn check(registry: &Registry) -> Result<(), RuleError> {
    if !is_host(&registry.host) || !is_registry_host(&registry.host) {
        let why = "write a name with a dot or a port, such as `docker.io` or `nexus:5000`, \
                   without a scheme or a path";
        return Err(invalid("host", why));
    }
    let is_mirror = |mirror: &String| match mirror.split_once('/') {
        Some((host, path)) => is_host(host) && is_repository(path) && path.len() < MIRROR_BYTES_MAX,
        None => is_host(mirror),
    };
    if registry.mirrors.len() > RELATED_MAX || !registry.mirrors.iter().all(is_mirror) {
        let why = format!("write up to {RELATED_MAX}, as HOST or HOST/PATH without a scheme");
        return Err(invalid("mirror", why));
    }
    let others = &registry.other_hosts;
    if others.len() > RELATED_MAX || !others.iter().all(|host| is_host(host)) {
        let why = format!("write up to {RELATED_MAX}, as HOST or HOST:PORT");
        return Err(invalid("other host", why));
    }

    let is_ca = |ca: &String| ca.contains("BEGIN CERTIFICATE") && !ca.contains("PRIVATE KEY");
    if !registry.ca.iter().all(is_ca) {
        return Err(invalid("ca", "it must be PEM certificates, without a key"));
    }
    Ok(())
}

fn is_host(text: &str) -> bool {
    let (host, port) = text.split_once(':').unwrap_or((text, "443"));
    let is_port = port.parse::<u16>().is_ok_and(|port| port > 0) && !port.starts_with('+');
    is_port && (is_host_name(host) || host.parse::<std::net::Ipv4Addr>().is_ok())
}

/// Through a mirror without a path, a team could name any repository of that mirror.
fn check_mirrors(allowed: &BTreeMap<String, Registry>) -> Result<(), RuleError> {
    for mirror in allowed.values().flat_map(|registry| &registry.mirrors) {
        if allowed.get(mirror).is_some_and(|listed| !listed.is_for_all_teams) {
            return Err(InvalidValue::OpenMirror(mirror.clone()).into());
        }
    }
    Ok(())
}

fn check_package_hosts(all: &Registries) -> Result<(), RuleError> {
    if all.package_hosts.len() > PACKAGE_HOSTS_MAX {
        return Err(invalid("package host", format!("{PACKAGE_HOSTS_MAX} are listed; remove one")));
    }

    let mut values = BTreeMap::new();
    for (name, value) in all.package_hosts.values().flatten() {
        let is_name = name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        if !is_name || value.contains(char::is_control) {
            return Err(invalid(
                "variable",
                "write NAME=VALUE, with letters, digits and `_` in NAME",
            ));
        }
        if has_login(value) {
            let why =
                format!("every build and person could read the login in {name}; leave it out");
            return Err(invalid("variable", why));
        }
        if values.insert(name, value).is_some() {
            return Err(invalid("variable", format!("another package host sets {name}")));
        }
    }
    let bytes: usize = values.iter().map(|(name, value)| name.len() + value.len()).sum();
    if bytes > ENV_BYTES_MAX {
        return Err(invalid("variable", "those of all package hosts together can have 4 KiB"));
    }
    Ok(())
}

fn has_login(value: &str) -> bool {
    let mut authorities = value.split("://").skip(1).filter_map(|rest| rest.split('/').next());
    authorities.any(|authority| authority.contains('@'))
}
