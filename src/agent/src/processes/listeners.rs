//! Reads the sockets of a program from /proc: to explain why it refuses connections in a private
//! network, and to find whether it has any.

use std::{
    collections::BTreeSet,
    fs::File,
    io::{BufRead as _, BufReader},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

/// The words by which a probe's result says that the program cannot be reached from outside.
pub(crate) const ONLY_LOOPBACK: &str = "it listens only on its loopback";
/// The words by which a probe's result says that the program uses another port.
pub(crate) const OTHER_PORT: &str = "it listens on another port";
/// Maximum number of lines that are read from each table. Listeners come first.
const LINES_MAX: usize = 64;
/// A larger table of connections is not searched to its end.
const CONNECTIONS_MAX: usize = 50_000;
/// The states `SYN_RECV`, `ESTABLISHED` and `CLOSE_WAIT`, in which a request may await its answer.
const OPEN_STATES: [&str; 3] = ["03", "01", "08"];

/// Says what the network namespace of `pid` listens on, if that is not a reachable `port`.
pub(crate) fn mismatch(pid: i32, port: u16) -> Option<String> {
    let listeners = all(pid);
    let on_port = Vec::from_iter(listeners.iter().filter(|address| address.port() == port));
    let Some(first) = on_port.first() else {
        return Some(format!("{OTHER_PORT}: {}, not {port}", listeners.first()?.port()));
    };
    let is_hidden = on_port.iter().all(|address| address.ip().to_canonical().is_loopback());
    is_hidden.then(|| format!("{ONLY_LOOPBACK}, at {first}"))
}

/// Whether the network namespace of `pid` listens on `port` of 127.0.0.1, and not for others.
pub(crate) fn is_only_on_ipv4_loopback(pid: i32, port: u16) -> bool {
    let on_port = all(pid).into_iter().filter(|address| address.port() == port);
    let addresses = Vec::from_iter(on_port.map(|address| address.ip().to_canonical()));
    addresses.contains(&Ipv4Addr::LOCALHOST.into()) && addresses.iter().all(IpAddr::is_loopback)
}

/// Whether the network namespace of `pid` has an open connection to one of `ports`. None if that
/// cannot be found out. Blocking.
pub(crate) fn has_connections(pid: i32, ports: &[u16]) -> Option<bool> {
    let ipv4 = File::open(format!("/proc/{pid}/net/tcp")).ok()?;
    let ipv6 = File::open(format!("/proc/{pid}/net/tcp6")).ok();
    let lines = [ipv4].into_iter().chain(ipv6).flat_map(|file| BufReader::new(file).lines());
    for (count, line) in lines.enumerate() {
        let line = line.ok().filter(|_line| count < CONNECTIONS_MAX)?;
        if let Some((address, state)) = socket(&line)
            && ports.contains(&address.port())
            && OPEN_STATES.contains(&state)
        {
            return Some(true);
        }
    }
    Some(false)
}

fn all(pid: i32) -> BTreeSet<SocketAddr> {
    let mut listeners = BTreeSet::new();
    for table in ["tcp", "tcp6"] {
        let Ok(file) = File::open(format!("/proc/{pid}/net/{table}")) else { continue };
        let lines = BufReader::new(file).lines().map_while(Result::ok).take(LINES_MAX);
        listeners.extend(lines.filter_map(|line| listener(&line)));
    }
    listeners
}

/// Parses a line of /proc/net/tcp or tcp6 (proc(5)), if it describes a socket that listens.
pub(super) fn listener(line: &str) -> Option<SocketAddr> {
    socket(line).and_then(|(address, state)| (state == "0A").then_some(address))
}

/// The local address and the state in such a line.
fn socket(line: &str) -> Option<(SocketAddr, &str)> {
    let mut fields = line.split_whitespace();
    let (address, port) = fields.nth(1)?.split_once(':')?;
    let state = fields.nth(1)?;

    let mut bytes = Vec::new();
    for word in hex::decode(address).ok()?.chunks(4) {
        bytes.extend(u32::from_be_bytes(word.try_into().ok()?).to_ne_bytes());
    }
    let address = match <[u8; 4]>::try_from(bytes.as_slice()) {
        Ok(octets) => IpAddr::V4(Ipv4Addr::from(octets)),
        Err(_) => IpAddr::V6(Ipv6Addr::from(<[u8; 16]>::try_from(bytes.as_slice()).ok()?)),
    };
    Some((SocketAddr::new(address, u16::from_str_radix(port, 16).ok()?), state))
}
