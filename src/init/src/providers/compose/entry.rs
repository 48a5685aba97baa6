//! Reads the keys of one service of a Compose file. It does not know what becomes of the service,
//! and so marks no value as used.

use super::super::dockerfile::Image;
use crate::{formats::node::Node, stores::Store, text::matches};

/// A service of a Compose file.
pub struct Entry<'m> {
    pub name: &'m str,
    pub keys: &'m Node,
    /// What its `build` makes.
    pub built: Option<Image>,
    /// The image that it runs if it builds none.
    pub ready_image: Option<String>,
    /// The words of `command`. None if the image's own command runs.
    pub command: Option<Vec<String>>,
    /// Whether its `entrypoint` is for development, so that the image's own runs.
    pub drops_entry_point: bool,
    /// The path of each of its `configs`, and the path at which it gets that. The first is empty if
    /// no file has the content.
    pub configs: Vec<(&'m str, String)>,
    /// The items of `ports`, and then those of `expose`.
    pub ports: Vec<Port<'m>>,
}

/// A port of a container.
pub struct Port<'m> {
    pub number: u16,
    /// The machine's port that led to it, if the file names one.
    pub outer: Option<u16>,
    pub protocol: &'m str,
    pub reach: Reach,
    pub node: &'m Node,
}

/// Who reaches a port under Compose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// Only other services.
    Exposed,
    /// It is published, but on one address, such as that of loopback, or on a closed network.
    Limited,
    /// Whoever reaches the machine.
    Public,
}

/// An item of `volumes`.
pub struct Mount<'m> {
    /// A volume's name or a path. Empty for a volume without a name.
    pub source: &'m str,
    pub target: &'m str,
    /// Whether the source is a path of the machine.
    pub is_bind: bool,
    pub node: &'m Node,
}

impl<'m> Entry<'m> {
    /// The service `name` of the model's `content`.
    pub fn new(content: &'m Node, name: &'m str, built: Option<Image>) -> Self {
        let keys = &content["services"][name];
        let is_closed = has_closed_networks(keys, &content["networks"]);
        let published = keys["ports"].items().iter().filter_map(|it| published_port(it, is_closed));
        let exposed = keys["expose"].items().iter().filter_map(exposed_port);
        let config = |item: &'m Node| {
            let name = item["source"].text().or(item.text()).unwrap_or_default();
            let target = item["target"].text().unwrap_or(name).trim_start_matches('/');
            (content["configs"][name]["file"].text().unwrap_or_default(), format!("/{target}"))
        };
        Self {
            configs: keys["configs"].items().iter().map(config).collect(),
            name,
            keys,
            built,
            ready_image: keys["image"].text().map(str::to_owned),
            command: words(&keys["command"]),
            drops_entry_point: false,
            ports: published.chain(exposed).collect(),
        }
    }

    /// The image that the service runs without building it.
    pub fn image(&self) -> Option<&str> {
        if self.built.is_some() { None } else { self.ready_image.as_deref() }
    }

    /// That image, or the one on which its build is based.
    pub fn base(&self) -> &str {
        let base = self.built.as_ref().and_then(|built| built.summary.base.as_deref());
        base.or(self.image()).unwrap_or_default()
    }

    /// The kind of store that the service is.
    pub fn store(&self) -> Option<&'static Store> {
        Store::of_image(self.base())
    }

    /// The words of `entrypoint`. None if the image's own entry point runs.
    pub fn entry_point(&self) -> Option<Vec<String>> {
        if self.drops_entry_point { None } else { words(&self.keys["entrypoint"]) }
    }

    /// The entry point and the command in one line.
    pub fn command_line(&self) -> String {
        let parts = [self.entry_point(), self.command.clone()];
        parts.into_iter().flatten().flatten().collect::<Vec<_>>().join(" ")
    }

    /// The command of its health check, in one line.
    pub fn health_check(&self) -> String {
        self.keys["healthcheck"]["test"].texts().join(" ")
    }

    /// Whether it runs the same image as `other`.
    pub fn has_image_of(&self, other: &Self) -> bool {
        let build = |entry: &Self| entry.built.as_ref().map(|image| image.build.clone());
        self.image() == other.image() && build(self) == build(other)
    }

    /// Whether it and the service `other` mount one named volume.
    pub fn shares_volume_with(&self, other: &Self) -> bool {
        let theirs = other.mounts();
        let is_shared = |own: &Mount<'_>| {
            !own.is_bind
                && !own.source.is_empty()
                && theirs.iter().any(|it| it.source == own.source)
        };
        self.name != other.name && self.mounts().iter().any(is_shared)
    }

    /// Whether its variables or its command name the host `name`.
    pub fn names_host(&self, name: &str) -> bool {
        let pattern = format!(r"(//|@|=){}(:\d|/|$)", regex::escape(name));
        self.name != name && matches(&pattern, &(self.environment_lines() + &self.command_line()))
    }

    /// The TCP ports that have one of `reaches`.
    pub fn tcp_ports(&self, reaches: &[Reach]) -> Vec<u16> {
        let is_wanted = |port: &&Port<'_>| port.protocol == "tcp" && reaches.contains(&port.reach);
        self.ports.iter().filter(is_wanted).map(|port| port.number).collect()
    }

    /// The TCP ports in `ports`, on whatever address.
    pub fn published_ports(&self) -> Vec<u16> {
        self.tcp_ports(&[Reach::Public, Reach::Limited])
    }

    /// Whether labels or variables ask a proxy to publish the service.
    pub fn has_route(&self) -> bool {
        let is_route =
            |key: &str| matches(r"\A(caddy|traefik\.(http|([\w-]+\.)?(frontend|port)))", key);
        let labels = [&self.keys["labels"], &self.keys["deploy"]["labels"]];
        labels.iter().flat_map(|labels| labels.entries()).any(|(key, _)| is_route(key))
            || !self.keys["environment"]["VIRTUAL_HOST"].is_null()
    }

    /// The condition on which this service waits for `other`.
    pub fn dependency(&self, other: &str) -> Option<&str> {
        self.keys["depends_on"][other]["condition"].text()
    }

    /// The other names by which services reach it.
    pub fn aliases(&self) -> Vec<&'m str> {
        let listed = self.keys["networks"].entries().flat_map(|(_, it)| it["aliases"].texts());
        listed
            .chain(self.keys["container_name"].text())
            .chain(self.keys["hostname"].text())
            .collect()
    }

    /// Its variables, as lines of `NAME=VALUE`.
    pub fn environment_lines(&self) -> String {
        let line =
            |(name, value): (&str, &Node)| format!("{name}={}\n", value.text().unwrap_or(""));
        self.keys["environment"].entries().map(line).collect()
    }

    /// The volumes and the mounted paths.
    pub fn mounts(&self) -> Vec<Mount<'m>> {
        let mount = |node: &'m Node| {
            let kind = node["type"].text().filter(|kind| ["bind", "volume"].contains(kind))?;
            let source = node["source"].text().unwrap_or_default();
            Some(Mount { source, target: node["target"].text()?, is_bind: kind == "bind", node })
        };
        self.keys["volumes"].items().iter().filter_map(mount).collect()
    }
}

fn words(command: &Node) -> Option<Vec<String>> {
    if command.is_null() {
        return None;
    }
    // `[""]` is a way to say that there is no entry point.
    Some(command.texts().into_iter().skip_while(|it| it.is_empty()).map(str::to_owned).collect())
}

/// Whether the service's networks keep its ports from the public, whatever `ports` says.
fn has_closed_networks(keys: &Node, networks: &Node) -> bool {
    let mut names: Vec<&str> = keys["networks"].entries().map(|(name, _)| name).collect();
    if names.is_empty() {
        names.push("default");
    }
    let is_closed = |name: &&str| {
        let network = &networks[*name];
        network["internal"].is_true()
            || network["internal"].is_open
            || matches!(network["driver"].text(), Some("macvlan" | "ipvlan"))
    };
    // Docker publishes through one of the networks, and the file does not say which.
    let is_narrow = |name: &&str| {
        networks[*name]["driver_opts"].entries().any(|(option, value)| {
            matches("host_binding|gateway_mode", option)
                && !matches!(value.text(), Some("0.0.0.0" | "::" | "nat"))
        })
    };
    keys["network_mode"].text() == Some("none")
        || names.iter().all(is_closed)
        || names.iter().any(is_narrow)
}

fn published_port(node: &Node, is_closed: bool) -> Option<Port<'_>> {
    let is_everywhere = matches!(node["host_ip"].text(), None | Some("" | "0.0.0.0" | "::"));
    // A concealed value may well be an address together with a port.
    let is_known = !crate::secrets::has_secrets(node["published"].text().unwrap_or_default());
    let is_public = is_everywhere && is_known && !is_closed;
    Some(Port {
        number: node["target"].text()?.parse().ok().filter(|number| *number > 0)?,
        outer: node["published"].text().and_then(|it| it.parse().ok()).filter(|it| *it > 0),
        protocol: node["protocol"].text()?,
        reach: if is_public { Reach::Public } else { Reach::Limited },
        node,
    })
}

fn exposed_port(node: &Node) -> Option<Port<'_>> {
    let text = node.text()?;
    let (number, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let number = number.parse().ok().filter(|number| *number > 0)?;
    Some(Port { number, outer: None, protocol, reach: Reach::Exposed, node })
}
