//! A private network between a few containers. Each container keeps a network namespace of its own,
//! and gets a link to the hub, which is one more namespace that forwards packets between them. The
//! hub has no link to the machine. It has no name either, so it vanishes with the last process that
//! holds it. Blocking.

use std::{
    fs::{self, File},
    io,
    net::{Ipv4Addr, SocketAddr, TcpStream},
    os::fd::AsRawFd as _,
    path::{Path, PathBuf},
    time::Duration,
};

use nix::{
    sched::{CloneFlags, setns, unshare},
    unistd::Pid,
};

use crate::scratch_disk::{run, tool};

/// The hub's own address. The range is for benchmarks (RFC 2544), and is apart from the addresses
/// that `egress` gives to the names of hosts.
const HUB_ADDRESS: Ipv4Addr = Ipv4Addr::new(198, 19, 0, 1);
const SUBNET: &str = "198.19.0.0/24";

/// The network namespace at the center of a private network.
#[derive(Debug)]
pub struct Hub(File);

impl Hub {
    /// Creates a hub without links.
    pub fn create() -> io::Result<Self> {
        in_thread(|| {
            unshare(CloneFlags::CLONE_NEWNET)?;
            fs::write("/proc/sys/net/ipv4/ip_forward", "1")?;
            ip("link set lo up")?;
            File::open("/proc/thread-self/ns/net").map(Self)
        })
    }

    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        File::open(path).map(Self)
    }

    /// The path at which another process opens the hub, for as long as this value exists.
    pub fn path(&self) -> PathBuf {
        format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd()).into()
    }

    /// The address of the container with this number, which is below 250.
    pub fn address_of(member: u8) -> Ipv4Addr {
        Ipv4Addr::from_bits(HUB_ADDRESS.to_bits() + 1 + u32::from(member))
    }

    /// Connects to a container from outside it, as another container would.
    pub fn connect(&self, address: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
        within(&self.0, || TcpStream::connect_timeout(&address, timeout))
    }

    /// Links the network namespace of `pid` to the hub. It gets a route to the other containers,
    /// and no other.
    pub(crate) fn attach(&self, pid: Pid, member: u8) -> io::Result<()> {
        self.attach_namespace(Path::new(&format!("/proc/{pid}/ns/net")), member)
    }

    /// Like `attach`, for the namespace at `path`.
    pub fn attach_namespace(&self, path: &Path, member: u8) -> io::Result<()> {
        let address = Self::address_of(member);
        let link = format!("member{member}");
        within(&self.0, || {
            ip(&format!("link add {link} type veth peer name eth0 netns {}", path.display()))?;
            ip(&format!("address add {HUB_ADDRESS} peer {address} dev {link}"))?;
            ip(&format!("link set {link} up"))
        })?;

        within(&File::open(path)?, || {
            // As on a target, any user may bind any port.
            fs::write("/proc/sys/net/ipv4/ip_unprivileged_port_start", "0")?;
            ip(&format!("address add {address} peer {HUB_ADDRESS} dev eth0"))?;
            ip("link set eth0 up")?;
            ip(&format!("route add {SUBNET} via {HUB_ADDRESS}"))
        })
    }
}

/// Runs `ip` in the network namespace of this thread.
fn ip(arguments: &str) -> io::Result<()> {
    run(tool("ip").args(arguments.split(' ')))
        .map_err(|error| io::Error::new(error.kind(), format!("`ip {arguments}`: {error}")))
}

fn within<T: Send>(namespace: &File, work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    in_thread(|| {
        setns(namespace, CloneFlags::CLONE_NEWNET)?;
        work()
    })
}

/// Does `work` in a thread that ends with it, so that no other work runs in its namespace.
fn in_thread<T: Send>(work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, work)?;
        thread.join().map_err(|_| io::Error::other("a thread panicked"))?
    })
}
