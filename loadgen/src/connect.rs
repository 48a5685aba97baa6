//! Opens connections by the tens of thousands, which takes enough file descriptors, several source
//! addresses and small buffers.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::Duration,
};

use nix::sys::{
    resource::{Resource, getrlimit, setrlimit},
    socket::{setsockopt, sockopt::IpBindAddressNoPort},
};
use serde::{Serialize, de::DeserializeOwned};
use swell_session::{Client, Credential, Session};
use tokio::{
    net::{TcpSocket, TcpStream},
    time::timeout,
};

use crate::Error;

/// The timeout for each step of a session. A server that admits tens of thousands of clients at
/// once makes some of them wait.
const CONNECT_WITHIN: Duration = Duration::from_secs(30);

/// The most connections from one source address to one server. Linux has 28,232 ephemeral ports by
/// default, and tries the even ones first. Once those are used up, each further connection takes
/// milliseconds of searching.
const CONNECTIONS_PER_ADDRESS: u32 = 2_000;

/// Descriptors that a process needs besides its connections.
const OTHER_FILES: u64 = 256;

/// The initial size of a connection's frame buffer in bytes. Larger frames grow it.
const BUFFER_BYTES: usize = 4096;

/// Raises this process's limit on open files, so that it can hold this many `connections`.
///
/// # Errors
/// When the hard limit is lower and cannot be raised.
pub fn allow(connections: u32) -> Result<(), Error> {
    let wanted = u64::from(connections) + OTHER_FILES;
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).map_err(Error::Limit)?;
    if soft >= wanted {
        return Ok(());
    }
    if hard >= wanted {
        return setrlimit(Resource::RLIMIT_NOFILE, wanted, hard).map_err(Error::Limit);
    }
    // Root may raise the hard limit too.
    setrlimit(Resource::RLIMIT_NOFILE, wanted, wanted)
        .map_err(|_| Error::OpenFiles { wanted, hard })
}

/// The loopback source address for connection `number`. `None` leaves the choice to the system, as
/// for any server that is not on loopback.
fn source(number: u32, server: SocketAddr) -> Option<IpAddr> {
    let offset = number / CONNECTIONS_PER_ADDRESS;
    if !server.ip().is_loopback() || !server.is_ipv4() || offset == 0 {
        return None;
    }
    Some(IpAddr::V4(Ipv4Addr::from_bits(Ipv4Addr::LOCALHOST.to_bits() + offset)))
}

async fn tcp(server: SocketAddr, number: u32) -> std::io::Result<TcpStream> {
    let socket = if server.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if let Some(source) = source(number, server) {
        // Defers the choice of the port until the connect, so that other source addresses can use
        // the same port.
        setsockopt(&socket, IpBindAddressNoPort, &true)?;
        socket.bind(SocketAddr::new(source, 0))?;
    }
    let stream = socket.connect(server).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Opens a TCP connection, the generator's `number`-th.
///
/// # Errors
/// When the server does not accept it in time.
pub async fn open_tcp(server: SocketAddr, number: u32) -> Result<TcpStream, Error> {
    let timed_out =
        |_| Error::TimedOut { doing: format!("connecting to {server}"), limit: CONNECT_WITHIN };
    let connected = timeout(CONNECT_WITHIN, tcp(server, number)).await.map_err(timed_out)?;
    connected.map_err(|source| Error::Connect { server, source })
}

/// Opens a session as `client`, over the generator's `number`-th connection.
///
/// # Errors
/// When the server does not accept it in time, or not with this credential.
pub async fn open_session<In: DeserializeOwned, Out: Serialize>(
    client: &Client,
    server: SocketAddr,
    number: u32,
    credential: &Credential,
) -> Result<Session<In, Out>, Error> {
    let stream = open_tcp(server, number).await?;
    let client =
        Client { step_timeout: CONNECT_WITHIN, buffer_bytes: Some(BUFFER_BYTES), ..*client };
    Ok(Session::over(&client, &server.to_string(), stream, credential).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn source_address_changes_before_its_ports_run_out() {
        let server: SocketAddr = "127.0.0.1:7400".parse().unwrap();
        assert_eq!(source(1_999, server), None);
        assert_eq!(source(2_000, server), Some("127.0.0.2".parse().unwrap()));
        assert_eq!(source(50_000, server), Some("127.0.0.26".parse().unwrap()));
        assert_eq!(source(50_000, "10.0.0.1:7400".parse().unwrap()), None);
    }
}
