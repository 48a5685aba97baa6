//! Network namespaces, the veth pairs that connect them to the target, and forwarding. Blocking.
//!
//! A namespace has no name and no mount. The kernel removes it, together with its veth pair, once
//! neither a process nor an open file refers to it.

use std::{
    fs::{self, File},
    io,
    net::{IpAddr, Ipv4Addr, SocketAddrV4},
    os::fd::AsRawFd as _,
};

use nix::sched::{CloneFlags, setns, unshare};
use serde::Deserialize;

use super::{record::Network, tools};

/// The beginning of the name of every agent's links. The instance's address follows, in hex.
pub(super) const PREFIX: &str = "swell";
/// Number of port mappings that fit into the alias of a link.
const ALIAS_PORTS_MAX: usize = 20;

/// A network interface of the target, as `ip` describes it.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Link {
    #[serde(rename = "ifname")]
    pub name: String,
    group: String,
    /// The port mappings of an instance, from which other agents on this machine learn them.
    #[serde(rename = "ifalias")]
    alias: String,
    #[serde(rename = "addr_info")]
    addresses: Vec<Address>,
}

#[derive(Debug, Deserialize)]
struct Address {
    #[serde(default)]
    local: String,
}

impl Link {
    /// The address of the instance behind this link, whichever agent runs it.
    pub fn instance(&self) -> Option<Ipv4Addr> {
        u32::from_str_radix(self.name.strip_prefix(PREFIX)?, 16).ok().map(Ipv4Addr::from_bits)
    }

    pub fn is_in(&self, group: u32) -> bool {
        self.instance().is_some() && self.group == group.to_string()
    }

    /// Whether packets for instances may arrive here from other machines.
    pub fn is_uplink(&self) -> bool {
        let can_be_quoted = !self.name.contains(['"', '*', '\\']);
        let has_ipv4 = self.ipv4_addresses().next().is_some();
        self.instance().is_none() && self.name != "lo" && has_ipv4 && can_be_quoted
    }

    /// Where the target's `port` leads, if it is mapped to the instance behind this link.
    pub fn mapped(&self, port: u16) -> Option<SocketAddrV4> {
        let prefix = format!("{port}:");
        let inner = self.alias.split(',').find_map(|pair| pair.strip_prefix(prefix.as_str()))?;
        Some(SocketAddrV4::new(self.instance()?, inner.parse().ok()?))
    }

    pub fn ipv4_addresses(&self) -> impl Iterator<Item = Ipv4Addr> {
        self.addresses.iter().filter_map(|address| address.local.parse().ok())
    }
}

/// Lists the target's interfaces.
pub(super) fn list() -> io::Result<Vec<Link>> {
    let text = tools::run("ip", &["-json", "-details", "-Numeric", "address", "show"], "")?;
    Ok(serde_json::from_str(&text)?)
}

/// Whether `address` belongs to this machine.
pub(super) fn is_local(links: &[Link], address: IpAddr) -> bool {
    address.is_loopback() || links.iter().flat_map(Link::ipv4_addresses).any(|own| own == address)
}

/// The name of the link to the instance at `address`.
pub(super) fn name_of(address: Ipv4Addr) -> String {
    format!("{PREFIX}{:08x}", address.to_bits())
}

/// Whether the link to `address` exists. A listing can miss a link while others change.
pub(super) fn exists(address: Ipv4Addr) -> bool {
    nix::net::if_::if_nametoindex(name_of(address).as_str()) != Err(nix::errno::Errno::ENODEV)
}

/// An open network namespace.
#[derive(Debug)]
pub(super) struct Namespace(File);

impl Namespace {
    /// Creates a namespace in which any user may bind any port, and only loopback has IPv6.
    pub fn create() -> io::Result<Self> {
        let namespace = Self::without_rules()?;
        namespace.enter(|| tools::nft(include_str!("in_namespace.nft")))?;
        Ok(namespace)
    }

    /// Like [`Self::create`], for a namespace that never gets a link to the target.
    pub fn without_rules() -> io::Result<Self> {
        on_own_thread(|| {
            unshare(CloneFlags::CLONE_NEWNET)?;
            fs::write("/proc/sys/net/ipv4/ip_unprivileged_port_start", "0")?;
            // This fails in a container that has fewer groups, and only `ping` needs it.
            fs::write("/proc/sys/net/ipv4/ping_group_range", "0 2147483647").ok();
            disable_ipv6("default")?;
            File::open("/proc/thread-self/ns/net").map(Self)
        })
    }

    /// Opens the namespace of the process `pid`.
    pub fn of_process(pid: i32) -> io::Result<Self> {
        File::open(format!("/proc/{pid}/ns/net")).map(Self)
    }

    /// Runs `work` inside the namespace.
    pub fn enter<T: Send>(&self, work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
        on_own_thread(|| {
            setns(&self.0, CloneFlags::CLONE_NEWNET)?;
            work()
        })
    }

    /// A path by which other processes can open the namespace, as long as this value exists.
    pub fn path(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd())
    }

    /// Adds the veth pair. Fails without a change if another agent has just taken the address.
    pub fn add_link(&self, address: Ipv4Addr, group: u32) -> io::Result<()> {
        // udev would replace a random hardware address while the link is already in use.
        let hardware = address.octets().map(|byte| format!("{byte:02x}")).join(":");
        tools::ip(&format!(
            "link add name {} address 02:53:{hardware} group {group} type veth \
             peer name eth0 netns {}\n",
            name_of(address),
            self.path()
        ))
    }

    /// Gives both ends of the veth pair their addresses and routes.
    pub fn connect(&self, network: &Network, host: Ipv4Addr) -> io::Result<()> {
        let address = network.address;
        let name = name_of(address);
        let pairs = network.ports.iter().map(|(outer, inner)| format!("{outer}:{inner}"));
        let pairs = Vec::from_iter(pairs.take(ALIAS_PORTS_MAX)).join(",");

        disable_ipv6(&name)?;
        // Resolvers, flags and a local gateway may be on loopback.
        fs::write(setting(&name, "route_localnet"), "1")?;
        // The check of the reverse path must see the mark too, or `transit` would fail it.
        fs::write(setting(&name, "src_valid_mark"), "1")?;
        tools::ip(&format!(
            "address add {host} peer {address}/32 dev {name} scope link\n\
             link set {name} alias ports,{pairs} up\n"
        ))?;

        self.enter(|| {
            tools::ip(&format!(
                "link set lo up\n\
                 address add {address} peer {host}/32 dev eth0\n\
                 link set eth0 up\n\
                 route add default via {host}\n"
            ))
        })
    }
}

/// Whether the kernel forwards packets that arrive at `link`. The name `all` asks for the
/// machine's general setting.
pub(super) fn forwards(link: &str) -> bool {
    fs::read_to_string(setting(link, "forwarding")).is_ok_and(|value| value.trim() != "0")
}

/// The number of connections that the kernel can track, once it tracks any.
pub(super) fn tracked_connections_max() -> Option<u32> {
    fs::read_to_string("/proc/sys/net/netfilter/nf_conntrack_max").ok()?.trim().parse().ok()
}

/// Turns forwarding on or off for one link, unless the link is gone.
pub(super) fn set_forwarding(link: &str, is_on: bool) -> io::Result<()> {
    write_if_present(&setting(link, "forwarding"), if is_on { "1" } else { "0" })
}

fn disable_ipv6(link: &str) -> io::Result<()> {
    write_if_present(&format!("/proc/sys/net/ipv6/conf/{link}/disable_ipv6"), "1")
}

/// The path of the setting `name` of `link`.
pub(super) fn setting(link: &str, name: &str) -> String {
    format!("/proc/sys/net/ipv4/conf/{link}/{name}")
}

fn write_if_present(path: &str, value: &str) -> io::Result<()> {
    match fs::write(path, value) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        written => written,
    }
}

/// Runs `work` on a thread that ends afterward, so that it may change its namespace.
fn on_own_thread<T: Send>(work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, work)?;
        thread.join().map_err(|_| io::Error::other("a thread panicked"))?
    })
}
