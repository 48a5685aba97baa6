//! Gives a service the ports that its Compose file names. A service of which the file names none
//! gets those of its image.

use std::collections::BTreeSet;

use super::{
    super::dockerfile::port_among_several,
    convert::Converter,
    entry::{Entry, Port, Reach},
    exposure::Layout,
    mounts,
};
use crate::{
    draft::{Draft, Service},
    listening,
    text::captures,
};

/// Maximum number of ports that a service gets or publishes, and that one note names.
const PORTS_MAX: usize = 16;
const ALL: [Reach; 3] = [Reach::Public, Reach::Limited, Reach::Exposed];

impl Converter<'_> {
    /// The port on which `entry` serves HTTP.
    pub fn http_port(&self, entry: &Entry<'_>) -> Option<u16> {
        if let Some(entrance) = self.proxies.entrance_of(entry) {
            return Some(entrance);
        }
        let line = entry.command_line();
        let has_own_command = !line.is_empty() && !self.proxies.lead_to(entry);
        let of_image = match &entry.built {
            Some(built) => built.port(),
            None => port_among_several(entry.base()),
        };
        let of_command = entry.built.as_ref().and_then(|_| listening::port_in_command(&line));
        let probed = listening::port_in_health_check(&entry.health_check());
        let of_variable = entry.keys["environment"]["PORT"].text().and_then(|it| it.parse().ok());

        // Of several published ports, the one counts that anything else speaks for.
        let published = entry.published_ports();
        let is_named_http = |port: &&Port<'_>| {
            port.protocol == "tcp" && port.node["app_protocol"].text() == Some("http")
        };
        let named = entry.ports.iter().find(is_named_http).map(|port| port.number);
        let at_80 =
            entry.ports.iter().find(|port| port.outer == Some(80) && port.protocol == "tcp");
        let of_proxy = self.proxies.port_of(entry);
        let hints =
            [named, of_proxy, probed, of_command, of_image, of_variable, at_80.map(|it| it.number)];
        let confirmed = hints.into_iter().flatten().find(|port| published.contains(port));

        confirmed
            .or(of_proxy)
            .or(listening::http_port(&published))
            .or(probed)
            .or(listening::http_port(&entry.tcp_ports(&[Reach::Exposed])))
            .or(of_command)
            .or(if has_own_command { None } else { of_image })
    }

    /// Whether `entry` runs the web server of its base image, on the port that this exposes.
    pub fn has_web_server(&self, entry: &Entry<'_>) -> bool {
        let is_server = entry.built.as_ref().is_some_and(|image| image.has_web_server());
        is_server && entry.command_line().is_empty()
    }

    /// Adds the ports beside `http`, and says what becomes of those that Compose published.
    pub fn declare_other_ports(
        &self,
        draft: &mut Draft,
        entry: &Entry<'_>,
        service: &mut Service,
        local: Option<Layout<'_>>,
    ) {
        let http = service.ports.get("http").copied().flatten();
        let is_http = |port: &&Port<'_>| port.protocol == "tcp" && Some(port.number) == http;
        service.local_ports =
            entry.ports.iter().filter(is_http).filter_map(|it| it.outer).collect();
        service.local_ports.extend(self.proxies.local_ports_of(entry));

        // A name of this form keeps gateways away from a service's only port.
        let is_for_gateway = |port: u16| service.takes_requests() && listening::is_for_tls(port);
        let mut others = self.known_ports(entry);
        if entry.command_line().is_empty() && (http.is_some() || !others.is_empty()) {
            others.extend(entry.built.iter().flat_map(|image| image.exposed_ports()));
        }
        others.retain(|port| Some(*port) != http && !is_for_gateway(*port));
        for port in others.into_iter().take(PORTS_MAX) {
            service.ports.insert(format!("tcp-{port}"), Some(port));
        }
        let has_sibling = self.entries.iter().any(|other| {
            other.name != entry.name && other.has_image_of(entry) && self.http_port(other).is_some()
        });
        service.has_no_ports = has_sibling && !entry.command_line().is_empty();

        entry.ports.iter().filter(|port| has_port(service, port)).for_each(|it| it.node.mark());
        let published = entry.ports.iter().filter(|it| it.reach != Reach::Exposed && !is_http(it));
        let is_closed = local.is_some_and(|local| local.closes(entry))
            || mounts::loses_configuration(self.project, entry);
        let (tls, rest): (Vec<_>, Vec<_>) =
            published.partition(|it| service.takes_requests() && listening::is_for_tls(it.number));
        let (open, closed): (Vec<_>, Vec<_>) =
            rest.into_iter().partition(|port| port.reach == Reach::Public && !is_closed);
        skip_published(draft, entry, &tls, "the gateway serves HTTPS");
        skip_published(draft, entry, &closed, "Compose did not publish that to everybody");
        suggest_publishing(draft, entry, service, &open);
    }

    /// Gives an accessory its ports. None of them is published.
    pub fn declare_accessory_ports(
        &self,
        draft: &mut Draft,
        entry: &Entry<'_>,
        accessory: &mut Service,
    ) {
        let mut ports = self.known_ports(entry);
        // Other stores listen on several ports, which only their images know.
        if let Some(store) = entry.store().filter(|it| it.can_be_connected() || !ports.is_empty()) {
            // The first port by name is probed, which is `main`.
            let main = listening::port_in_command(&entry.command_line()).unwrap_or(store.port);
            accessory.ports.insert("main".to_owned(), Some(main));
            ports.remove(&main);
        }
        for port in ports.into_iter().take(PORTS_MAX) {
            accessory.ports.insert(format!("tcp-{port}"), Some(port));
        }
        entry.ports.iter().filter(|it| has_port(accessory, it)).for_each(|it| it.node.mark());
        let published = entry.ports.iter().filter(|port| port.reach != Reach::Exposed);
        skip_published(
            draft,
            entry,
            &Vec::from_iter(published),
            "only services reach an accessory",
        );
    }

    /// The TCP ports of `entry` that the file declares, or at which it lets other services call.
    fn known_ports(&self, entry: &Entry<'_>) -> BTreeSet<u16> {
        let text = |other: &Entry<'_>| other.environment_lines() + &other.command_line() + "\n";
        let mut texts: String = self.entries.iter().map(text).collect();
        texts += self.proxies.configuration();
        let name = regex::escape(entry.name);
        let mut named =
            captures(&format!(r#"(?:^|[\s=@,("']|//){name}:(\d+)(?:[^\w@]|$)"#), &texts);
        // A pair such as MAIL_HOST and MAIL_PORT says the same.
        for prefix in
            captures(&format!(r"^(\w+)(?i:HOST|SERVER)={name}$"), &texts).iter().take(PORTS_MAX)
        {
            named.extend(captures(&format!(r"^{prefix}(?i:PORT)=(\d+)$"), &texts));
        }

        let mut ports = BTreeSet::from_iter(entry.tcp_ports(&ALL));
        ports.extend(named.iter().filter_map(|port| port.parse::<u16>().ok()).filter(|it| *it > 0));
        ports
    }
}

fn has_port(service: &Service, port: &Port<'_>) -> bool {
    port.protocol == "tcp" && service.ports.values().any(|own| *own == Some(port.number))
}

/// Writes `ports` into the comment that suggests `publish`.
fn suggest_publishing(
    draft: &mut Draft,
    entry: &Entry<'_>,
    service: &mut Service,
    ports: &[&Port<'_>],
) {
    let (taken, rest) = ports.split_at(ports.len().min(PORTS_MAX));
    skip_published(draft, entry, rest, "they are too many");
    for port in taken.iter().filter(|port| ["tcp", "udp"].contains(&port.protocol)) {
        port.node.mark();
        let outer = port.outer.filter(|outer| *outer != port.number);
        let outer = outer.map(|outer| format!("{outer}:")).unwrap_or_default();
        let protocol = if port.protocol == "udp" { "/udp" } else { "" };
        let item = format!("{outer}{}{protocol}", port.number);
        if !service.publish.contains(&item) {
            service.publish.push(item);
        }
    }
    if !service.publish.is_empty() {
        draft.check(format!(
            "service.{} does not publish {} yet: an operator must add the target's ports to \
             `ports` in the pipeline's grant; then enable its line `publish`",
            service.name,
            service.publish.join(", ")
        ));
    }
}

/// Tells the user that `ports` are not published.
fn skip_published(draft: &mut Draft, entry: &Entry<'_>, ports: &[&Port<'_>], why: &str) {
    let mut all = BTreeSet::new();
    for port in ports {
        port.node.mark();
        all.insert((port.number, port.protocol));
    }
    let name =
        |(number, protocol): &(u16, &str)| format!("{number}/{protocol}").replace("/tcp", "");
    let mut names = Vec::from_iter(all.iter().take(PORTS_MAX).map(name)).join(", ");
    if all.len() > PORTS_MAX {
        names += &format!(" and {} more", all.len() - PORTS_MAX);
    }
    if !all.is_empty() {
        draft.skip(format!("{}.ports: {names}, because {why}", entry.name));
    }
}
