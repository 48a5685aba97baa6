//! Decides which services become public. A service is public only with proof that anybody reached
//! its port under Compose, with nothing in between but plain forwarding.

use super::{
    entry::{Entry, Mount, Reach},
    proxies::Proxies,
};
use crate::{draft::Draft, stores::short_name, text::matches};

/// Servers whose configuration decides who gets an answer.
const WEB_SERVERS: &str =
    "nginx|openresty|httpd|apache|caddy|frankenphp|traefik|haproxy|envoy|proxy";

/// The services of one reading of the Compose files.
#[derive(Clone, Copy)]
pub struct Layout<'l> {
    pub entries: &'l [Entry<'l>],
    pub proxies: &'l Proxies<'l>,
}

/// Why a service stays internal.
pub enum Hidden {
    /// It published no port, and no proxy led to it.
    Unpublished,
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
        if !port.is_some_and(|port| self.open_ports(entry).contains(&port)) {
            return Some(self.why_closed(entry));
        }
        let why = if loses_configuration(entry) {
            "its configuration is not mounted, and may have protected it"
        } else if local.is_some_and(|local| local.closes(entry)) {
            "the override file or `.env` of this machine does not publish it"
        } else {
            return None;
        };
        Some(Hidden::Guarded(why.to_owned()))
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
    fn closes(&self, other: &Entry<'_>) -> bool {
        let Some(entry) = self.entries.iter().find(|entry| entry.name == other.name) else {
            return false;
        };
        let open = self.open_ports(entry);
        let limited = entry.tcp_ports(&[Reach::Limited]);
        // A port that only a template's variables complete says nothing.
        let is_incomplete = entry.keys["ports"].items().iter().any(|it| it.text().is_some());
        let is_limited = |port: &u16| limited.contains(port) && !open.contains(port);
        open.is_empty() && !is_incomplete
            || other.tcp_ports(&[Reach::Public]).iter().any(is_limited)
    }
}

/// Whether `entry` is a web server that stays a service, but loses files that configure it.
fn loses_configuration(entry: &Entry<'_>) -> bool {
    let configures = |mount: &Mount<'_>| {
        let is_clock = matches("^/etc/(localtime|timezone)$", mount.target);
        !is_clock && matches(r"^/etc/|conf|Caddyfile|\.ht|docker", mount.target)
    };
    let is_server =
        matches(WEB_SERVERS, short_name(entry.base())) || entry.base().contains("-apache");
    is_server && (entry.mounts().iter().any(configures) || !entry.keys["configs"].is_null())
}

/// Whether `entry` took requests only through a proxy's labels, or only on some addresses.
pub fn is_guarded(entry: &Entry<'_>) -> bool {
    let takes_requests = entry.has_route() || !entry.published_ports().is_empty();
    takes_requests && entry.tcp_ports(&[Reach::Public]).is_empty()
}

/// Makes all services of another provider's draft internal.
pub fn hide_all(draft: &mut Draft) {
    let mut hidden = Vec::new();
    for service in draft.services.iter_mut().filter(|it| !it.ports.is_empty() || it.site.is_some())
    {
        service.is_internal = true;
        let why = "the Compose file did not publish the application to everybody";
        hidden.push((service.name.clone(), Hidden::Guarded(why.to_owned())));
    }
    report(draft, &hidden);
}

/// Tells the user which services are internal, and how to publish them.
pub fn report(draft: &mut Draft, hidden: &[(String, Hidden)]) {
    let has_public = draft.services.iter().any(|it| !it.ports.is_empty() && !it.is_internal);
    for (name, why) in hidden {
        let (state, why) = match why {
            Hidden::Unpublished if has_public => ("is internal", "it published no port"),
            Hidden::Unpublished => ("IS INTERNAL", "it published no port"),
            Hidden::Guarded(why) => ("IS INTERNAL", why.as_str()),
        };
        draft.check(format!(
            "service.{name} {state}, because {why}: to let anybody reach it, remove its \
             `proxy.internal`"
        ));
    }
}
