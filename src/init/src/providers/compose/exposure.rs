//! Decides which services become public. A service is public only with proof that anybody reached
//! its port under Compose, with nothing in between but plain forwarding.

use super::{
    differences::Differences,
    entry::{Entry, Reach},
    mounts,
    proxies::{self, Proxies},
};
use crate::{draft::Draft, project::Project};

/// The services of one reading of the Compose files.
#[derive(Clone, Copy)]
pub struct Layout<'l> {
    pub project: &'l Project<'l>,
    pub entries: &'l [Entry<'l>],
    pub proxies: &'l Proxies<'l>,
    /// Whether it has variables from a file that git ignores.
    pub has_own_variables: bool,
}

/// Why a service stays internal.
pub enum Hidden {
    /// It published no port, and no proxy led to it.
    Unpublished,
    /// The proxy of this name is kept, and decides who reaches it.
    Behind(String),
    /// It took requests, but not everybody's. The text says why.
    Guarded(String),
}

impl Layout<'_> {
    /// The ports of `entry` that anybody reached.
    fn open_ports(&self, entry: &Entry<'_>) -> Vec<u16> {
        [entry.tcp_ports(&[Reach::Public]), self.proxies.open_ports(entry)].concat()
    }

    /// Why the gateway must not publish `port` of `entry`. None if it may. `local` is the layout
    /// that Compose would run on this machine, which may be more closed.
    pub fn hidden(
        &self,
        entry: &Entry<'_>,
        port: Option<u16>,
        local: Option<Layout<'_>>,
    ) -> Option<Hidden> {
        if let Some(proxy) = self.proxies.kept_in_front_of(entry) {
            return Some(Hidden::Behind(proxy.to_owned()));
        }
        if !port.is_some_and(|port| self.open_ports(entry).contains(&port)) {
            return Some(self.why_closed(entry));
        }
        let mut reached = self.entries.iter().filter(|it| self.reaches(entry, it));
        let why = if let Some(path) = reached.find_map(|it| mounts::lost_guard(self.project, it)) {
            let why = format!("{path} is not in git, and may have protected it");
            return Some(Hidden::Guarded(why));
        } else if mounts::loses_configuration(self.project, entry) {
            "its configuration is not in git, and may have protected it"
        } else if let Some(doubt) = proxies::address_doubt(self.project, entry) {
            return Some(Hidden::Guarded(doubt));
        } else if local.is_some_and(|local| local.closes(entry)) {
            "Compose would not publish it with the override file and `.env` \
             that this machine has or lacks"
        } else {
            return None;
        };
        Some(Hidden::Guarded(why.to_owned()))
    }

    /// Why `entry` must be internal although its port was open: `local` sets something that may
    /// guard it, or a service behind it. `asks` says that the user is asked for lost secrets.
    pub fn unguarded(&self, entry: &Entry<'_>, local: Layout<'_>, asks: bool) -> Option<Hidden> {
        let reached = self.entries.iter().filter(|it| self.reaches(entry, it));
        let names = Vec::from_iter(reached.flat_map(|it| local.differences(it).guards(asks)));
        if names.is_empty() {
            return proxies::address_doubt(local.project, local.twin_of(entry)?)
                .map(Hidden::Guarded);
        }
        let names = names.join(", ");
        Some(Hidden::Guarded(format!("this machine may guard it with another value of {names}")))
    }

    /// How this layout's service differs from `other`, which is of the layout that is converted.
    pub fn differences(&self, other: &Entry<'_>) -> Differences {
        let compare = |own| Differences::of(other, own, self.has_own_variables);
        self.twin_of(other).map(compare).unwrap_or_default()
    }

    /// Whether requests to `entry` get to `other`.
    fn reaches(&self, entry: &Entry<'_>, other: &Entry<'_>) -> bool {
        other.name == entry.name || self.proxies.kept_in_front_of(other) == Some(entry.name)
    }

    fn twin_of(&self, other: &Entry<'_>) -> Option<&Entry<'_>> {
        self.entries.iter().find(|entry| entry.name == other.name)
    }

    fn why_closed(&self, entry: &Entry<'_>) -> Hidden {
        let why = if entry.has_route() {
            "the proxy's rules for it, such as labels, are not converted".to_owned()
        } else if self.proxies.lead_to(entry) {
            self.proxies.doubt().unwrap_or("no public port of a proxy led to it".to_owned())
        } else if !entry.keys["ports"].items().is_empty() {
            "Compose did not publish its port on all addresses".to_owned()
        } else {
            return Hidden::Unpublished;
        };
        Hidden::Guarded(why)
    }

    /// Whether this layout has the service of `other`, and publishes less of it.
    pub fn closes(&self, other: &Entry<'_>) -> bool {
        let Some(entry) = self.twin_of(other) else { return false };
        let open = self.open_ports(entry);
        let limited = entry.tcp_ports(&[Reach::Limited]);
        // A port that only a template's variables complete says nothing.
        let is_incomplete = entry.keys["ports"].items().iter().any(|it| it.text().is_some());
        let is_limited = |port: &u16| limited.contains(port) && !open.contains(port);
        open.is_empty() && !is_incomplete
            || other.tcp_ports(&[Reach::Public]).iter().any(is_limited)
    }
}

/// Whether none of the `applications` was public, or one took requests only from some callers.
pub fn are_guarded(project: &Project<'_>, applications: &[Entry<'_>]) -> bool {
    if applications.iter().any(|entry| mounts::lost_guard(project, entry).is_some()) {
        return true;
    }
    let closed = applications.iter().filter(|it| it.tcp_ports(&[Reach::Public]).is_empty());
    let closed = Vec::from_iter(closed);
    let takes_requests = |entry: &&Entry<'_>| entry.has_route() || !entry.ports.is_empty();
    !closed.is_empty() && closed.len() == applications.len() || closed.iter().any(takes_requests)
}

/// Makes all services of another provider's draft internal.
pub fn hide_all(draft: &mut Draft, why: &str) {
    let mut hidden = Vec::new();
    for service in draft.services.iter_mut().filter(|service| service.is_public()) {
        service.is_internal = true;
        hidden.push((service.name.clone(), Hidden::Guarded(why.to_owned())));
    }
    report(draft, &hidden);
}

/// Tells the user which services are internal, and how to publish them.
pub fn report(draft: &mut Draft, hidden: &[(String, Hidden)]) {
    let has_public = draft.services.iter().any(|service| service.is_public());
    for (name, why) in hidden {
        let (state, why) = match why {
            Hidden::Behind(proxy) => {
                draft.check(format!(
                    "service.{name} is internal: requests reach it through {proxy}"
                ));
                continue;
            }
            Hidden::Unpublished if has_public => ("is internal", "it published no port"),
            Hidden::Unpublished => ("IS INTERNAL", "it published no port"),
            Hidden::Guarded(why) => ("IS INTERNAL", why.as_str()),
        };
        draft.check(format!(
            "service.{name} {state}, because {why}: to let anybody reach it, run \
             `swell launch --publish {name}`"
        ));
    }
}
