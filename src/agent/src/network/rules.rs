//! The text of an agent's nftables table: `on_target.nft`, and the rules for the present instances.
//! No text from a server or a pipeline enters it, only numbers and addresses. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    ops::Range,
};

use super::{
    connections::Limits,
    links::{self, Link},
    names::Resolvers,
    record::{Network, Record, hash},
    transit,
};
use crate::config::{addresses::AddressRange, policy::Policy};
use swell_pipeline_file::Published;
use swell_values::ids::DeploymentId;
use swell_wire::names::{AddressBook, DeploymentNames};

/// Matches the destination port that follows, in TCP and UDP.
const PORT: &str = "meta l4proto { tcp, udp } th dport";
/// Lets a packet be forwarded.
const SET_MARK: &str = "meta mark set meta mark | $passing";

/// The inputs of the rules that stay the same while the agent runs.
pub(super) struct Settings {
    pub table: String,
    /// The interface group of this agent's links.
    pub group: u32,
    /// The address at which others reach this target.
    pub address: IpAddr,
    pub flag_port: u16,
    pub policy: Policy,
}

/// Everything that the rules depend on.
pub(super) struct Rules<'a> {
    pub settings: &'a Settings,
    pub record: &'a Record,
    pub book: &'a AddressBook,
    pub names: &'a BTreeMap<DeploymentId, DeploymentNames>,
    pub resolvers: &'a Resolvers,
    pub links: &'a [Link],
    pub servers: &'a BTreeSet<IpAddr>,
    /// The internal listeners of gateways that accept no connection.
    pub unreachable: &'a BTreeSet<SocketAddr>,
    pub limits: Limits,
    /// Whether somebody else has turned forwarding on for the whole machine.
    pub is_router: bool,
}

impl Rules<'_> {
    /// A script that replaces all rules. It keeps the chains, because a packet could pass between
    /// the hooks of an old chain and a new one.
    pub fn script(&self) -> String {
        let Settings { table, group, .. } = self.settings;
        let range = self.record.range;
        let span =
            |part: Range<u32>| format!("{}-{}", range.at(part.start), range.at(part.end - 1));
        // On a router nothing asks for the mark, and other programs may use its bit.
        let mark = if self.is_router { 0 } else { transit::MARK };
        let mut lines = vec![
            format!("define group = {group}"),
            format!("define passing = {mark:#x}"),
            format!("define range = {}", String::from(range)),
            format!("define host = {}", range.at(AddressRange::HOST)),
            format!("define virtual = {}", span(AddressRange::VIRTUAL)),
            format!("define named = {}", span(AddressRange::NAMES)),
            format!("add table ip {table}"),
            format!("flush table ip {table}"),
            format!("table ip {table} {{\n{}}}", include_str!("on_target.nft")),
        ];

        let rules = [
            self.of_target(),
            self.of_ports(),
            self.of_connections(),
            self.of_exceptions(),
            self.of_names(),
            self.of_destinations(),
        ];
        lines.extend(rules.iter().flatten().map(|rule| format!("add rule ip {table} {rule}")));
        lines.join("\n") + "\n"
    }

    /// Each rule, here and below, begins with the name of its chain.
    fn of_target(&self) -> Vec<String> {
        let Settings { address, flag_port, .. } = *self.settings;
        let flags = self.record.range.at(AddressRange::FLAGS);
        let mut rules =
            vec![format!("names ip daddr {flags} tcp dport {flag_port} dnat to 127.0.0.1")];
        for (dialed, resolver) in &self.resolvers.addresses {
            rules.push(format!("names ip daddr {dialed} {PORT} 53 dnat to {resolver}"));
        }
        for link in &self.record.forwarding {
            rules.push(format!("transit iifname \"{link}\" drop"));
        }

        rules.push(format!("own_address ip daddr {address} goto ports"));
        if !links::is_local(self.links, address) {
            // The target is behind NAT, so packets arrive for another address.
            rules.push("own_address fib daddr type local goto ports".to_owned());
        } else if !address.is_loopback() {
            rules.push(format!("own_source snat to {address}"));
        }
        rules
    }

    fn of_ports(&self) -> Vec<String> {
        let mut rules = Vec::new();
        for network in &self.record.networks {
            let address = network.address;
            for (outer, inner) in &network.ports {
                rules.push(format!("ports {PORT} {outer} {SET_MARK} dnat to {address}:{inner}"));
            }
            rules.extend(network.published.iter().flat_map(|port| published(network, *port)));
            if network.deployment.pipeline.accessory().is_some() {
                rules.push(format!("strangers ip daddr {address} goto refuse"));
                continue;
            }
            for port in network.hidden_ports.iter().chain(&network.internal_port) {
                let others = format!("ip saddr != {}", self.gateways_and_servers());
                rules.push(format!(
                    "strangers ip daddr {address} {PORT} {port} {others} goto refuse"
                ));
            }
        }
        rules
    }

    fn of_connections(&self) -> Vec<String> {
        let mut rules = Vec::new();
        for deployment in self.names.keys() {
            let owner = format!("{} {deployment}", self.record.salt);
            rules.extend(self.limits.of_deployment(&self.callers(deployment), &owner));
        }
        rules.extend(self.limits.of_all());
        rules
    }

    /// The machines besides targets that reach an internal service. Servers run its HTTP gates.
    fn gateways_and_servers(&self) -> String {
        let mut all = self.servers.clone();
        all.extend(self.book.names.gateway_ports.iter().map(|(address, _)| *address));
        all.extend(self.book.names.gateways.iter().map(SocketAddr::ip));
        // nft accepts no empty list.
        all.insert(self.settings.address);
        set_of(all.into_iter().filter(IpAddr::is_ipv4))
    }

    fn of_exceptions(&self) -> Vec<String> {
        let mut rules = Vec::new();
        // These come first, so that a broad grant does not let a pipeline call every service.
        for (gateway, ports) in self.book.names.gateway_ports.iter().filter(|(ip, _)| ip.is_ipv4())
        {
            let ports = format!("{}-{}", ports.first, ports.last);
            rules.push(format!("exceptions ip daddr {gateway} tcp dport {ports} goto refuse"));
            rules.push(format!("gateways ip saddr {gateway} tcp sport {ports} drop"));
        }
        for gateway in self.book.names.gateways.iter().filter(|gateway| gateway.is_ipv4()) {
            let port = gateway.port();
            rules.push(format!("exceptions ip daddr {} tcp dport {port} accept", gateway.ip()));
            if !gateway.ip().is_loopback() && links::is_local(self.links, gateway.ip()) {
                // A public name may lead to another address of this machine.
                rules.push(format!("exceptions fib daddr type local tcp dport {port} accept"));
            }
        }

        for Network { deployment, team, address, .. } in &self.record.networks {
            for granted in self.settings.policy.granted_addresses(&deployment.pipeline, team) {
                let net = granted.net;
                let port = granted.port.map(|port| format!("{PORT} {port}")).unwrap_or_default();
                rules.push(format!("exceptions ip saddr {address} ip daddr {net} {port} accept"));
            }
        }
        rules
    }

    fn of_names(&self) -> Vec<String> {
        let mut rules = Vec::new();
        for (deployment, names) in self.names {
            let callers = self.callers(deployment);
            for (name, destination) in names {
                let Some(dialed) = self.record.names.get(name) else { continue };
                for (port, addresses) in &destination.ports {
                    let call = format!("names ip daddr {dialed} {callers} {PORT} {port}");
                    rules.extend(self.spread(&call, addresses));
                }
            }
        }

        let dialed = self.record.range.at(AddressRange::CHECKED);
        for Network { address, checked, .. } in &self.record.networks {
            let Some(checked) = checked else { continue };
            let port = checked.port();
            let call = format!("names ip daddr {dialed} ip saddr {address} tcp dport {port}");
            rules.extend(self.spread(&call, &[*checked]));
        }
        rules
    }

    /// Refuses a connection that was translated to an address to which no name leads any more.
    fn of_destinations(&self) -> Vec<String> {
        let destinations = self.names.values().flat_map(|names| names.values());
        let addresses = destinations.flat_map(|it| it.ports.values().flatten().copied());
        let pairs = addresses.filter(SocketAddr::is_ipv4).map(|address| {
            let address = self.final_destination(address);
            format!("{} . {}", address.ip(), address.port())
        });
        let pairs = Vec::from_iter(BTreeSet::from_iter(pairs));

        let mut rules = Vec::new();
        if !pairs.is_empty() {
            let pairs = pairs.join(", ");
            rules.push(format!("still_named ip daddr . tcp dport {{ {pairs} }} return"));
        }
        rules.push("still_named goto refuse".to_owned());
        rules
    }

    /// Spreads the connections that match `call` evenly over the reachable `addresses`, or over all
    /// of them if none seems reachable.
    fn spread(&self, call: &str, addresses: &[SocketAddr]) -> Vec<String> {
        let mut usable = Vec::from_iter(addresses.iter().copied().filter(SocketAddr::is_ipv4));
        if usable.iter().any(|address| !self.unreachable.contains(address)) {
            usable.retain(|address| !self.unreachable.contains(address));
        }

        let mut rules = Vec::new();
        for (place, address) in usable.iter().enumerate() {
            let remaining = usable.len() - place;
            let destination = self.final_destination(*address);
            rules.push(format!("{call} numgen random mod {remaining} 0 dnat to {destination}"));
        }
        rules
    }

    /// The kernel translates a destination only once, so a leased port of this machine is replaced
    /// by the instance behind it.
    fn final_destination(&self, address: SocketAddr) -> SocketAddr {
        if address.ip() != self.settings.address && !links::is_local(self.links, address.ip()) {
            return address;
        }
        let mapped = self.links.iter().find_map(|link| link.mapped(address.port()));
        mapped.map_or(address, SocketAddr::V4)
    }

    /// Matches the packets of the instances of `deployment`, which has at least one.
    fn callers(&self, deployment: &DeploymentId) -> String {
        let own = self.record.networks.iter().filter(|network| network.deployment == *deployment);
        format!("ip saddr {}", set_of(own.map(|network| network.address.into())))
    }
}

/// The rules that lead a published port to the instance in `network`, and let strangers use it.
fn published(network: &Network, port: Published) -> Vec<String> {
    let Published { outer, inner, .. } = port;
    let protocol = port.protocol();
    let address = network.address;
    let mut rules = vec![
        format!("ports {protocol} dport {outer} {SET_MARK} dnat to {address}:{inner}"),
        format!(
            "strangers ip daddr {address} {protocol} dport {inner} ct original proto-dst {outer} return"
        ),
    ];

    // The kernel translates a flow once, and remembers that for as long as packets come. A sender
    // that keeps its port, as syslog does, would never reach the next instance. In a zone of its
    // own, each instance meets every flow as a new one.
    if port.is_udp {
        let zone = 1 + hash(&network.shim.to_string_lossy()) % u32::from(u16::MAX);
        rules.push(format!(
            "zones udp dport {outer} fib daddr type local ct original zone set {zone}"
        ));
    }
    rules
}

/// The name of the table of the agent with `tag`.
pub(super) fn table_name(tag: &str) -> String {
    format!("swell-{tag}")
}

/// A script that replaces the addresses of the cluster's targets.
pub(super) fn targets_script(table: &str, targets: &BTreeSet<IpAddr>) -> String {
    // nft accepts no empty list.
    let placeholder = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
    let all = set_of(targets.iter().copied().filter(IpAddr::is_ipv4).chain([placeholder]));
    format!("flush set ip {table} targets\nadd element ip {table} targets {all}\n")
}

fn set_of(addresses: impl Iterator<Item = IpAddr>) -> String {
    format!("{{ {} }}", Vec::from_iter(addresses.map(|address| address.to_string())).join(", "))
}
