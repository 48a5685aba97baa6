//! A network that leads nowhere, for a command that nobody may reach. Blocking.

use std::{
    fs, io,
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream},
    path::PathBuf,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use super::{links::Namespace, tools};
use swell_sandbox::hub::Hub;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// A namespace without a link to the machine. It ends with this value and its last process.
pub(crate) struct ClosedNetwork {
    namespace: Namespace,
    /// The addresses that programs in it may bind.
    addresses: Vec<IpAddr>,
    /// How many of the refused connections were the agent's own.
    own_refusals: AtomicU64,
}

impl ClosedNetwork {
    /// Creates one whose loopback also has the target's `address`, which programs may bind.
    pub fn create(address: IpAddr) -> io::Result<Self> {
        let namespace = Namespace::without_rules()?;
        let mut addresses = vec![IpAddr::from(Ipv4Addr::LOCALHOST)];
        let mut script = "link set lo up\n".to_owned();
        if !address.is_loopback() && !address.is_unspecified() {
            script += &format!("address add {address} dev lo\n");
            addresses.push(address);
        }
        namespace.enter(|| tools::ip(&script))?;
        Ok(Self { namespace, addresses, own_refusals: AtomicU64::new(0) })
    }

    /// Links it to the other members of `hub`, which has no link to the machine either.
    pub fn join(&mut self, hub: &Hub, member: u8) -> io::Result<()> {
        self.addresses.push(Hub::address_of(member).into());
        hub.attach_namespace(&self.path(), member)
    }

    /// Leads the connections of other members from port 80 to `port`, as a gateway would.
    pub fn lead_http_to(&self, port: u16) -> io::Result<()> {
        self.enter(|| {
            tools::nft(&format!(
                "add table ip swell\n\
                 add chain ip swell http {{ type nat hook prerouting priority -100; }}\n\
                 flush chain ip swell http\n\
                 add rule ip swell http tcp dport 80 redirect to :{port}\n"
            ))
        })
    }

    /// A path by which other processes can open the namespace, as long as this value exists.
    pub fn path(&self) -> PathBuf {
        self.namespace.path().into()
    }

    /// Runs `work` on a thread inside the network.
    pub fn enter<T: Send>(&self, work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
        self.namespace.enter(work)
    }

    /// Connects to `port`, at whichever of the network's addresses a program listens.
    pub fn connect(&self, port: u16) -> io::Result<TcpStream> {
        self.enter(|| {
            let mut last = io::Error::from(io::ErrorKind::ConnectionRefused);
            for address in &self.addresses {
                match TcpStream::connect_timeout(&SocketAddr::new(*address, port), CONNECT_TIMEOUT)
                {
                    Ok(stream) => return Ok(stream),
                    Err(error) => last = error,
                }
                if last.kind() == io::ErrorKind::ConnectionRefused {
                    self.own_refusals.fetch_add(1, Relaxed);
                }
            }
            Err(last)
        })
    }

    /// A number that grows whenever a program in the network tries in vain to connect somewhere, or
    /// to look up a name. It is the sum of the kernel's counters (RFC 4293 and RFC 4022).
    pub fn vain_attempts(&self) -> u64 {
        let counted = self.enter(|| {
            let version_4 = fs::read_to_string("/proc/thread-self/net/snmp")?;
            let version_6 = fs::read_to_string("/proc/thread-self/net/snmp6").unwrap_or_default();
            let without_route = version_6.lines().find_map(|it| it.strip_prefix("Ip6OutNoRoutes"));
            Ok(counter(&version_4, "Ip:", "OutNoRoutes")
                + counter(&version_4, "Tcp:", "AttemptFails")
                + counter(&version_4, "Udp:", "NoPorts")
                + without_route.and_then(|count| count.trim().parse().ok()).unwrap_or(0))
        });
        counted.unwrap_or(0).saturating_sub(self.own_refusals.load(Relaxed))
    }
}

/// Reads one counter of a `protocol`, which has a line of names and then a line of values.
fn counter(snmp: &str, protocol: &str, name: &str) -> u64 {
    let mut lines = snmp.lines().filter(|line| line.starts_with(protocol));
    let Some((names, values)) = lines.next().zip(lines.next()) else { return 0 };
    let mut counters = names.split(' ').zip(values.split(' '));
    counters.find(|(it, _)| *it == name).and_then(|(_, value)| value.parse().ok()).unwrap_or(0)
}
