//! Connects to a listed host, directly or through the site's proxy. The address that is judged is the one that is connected to, so a name
//! that changes its address gains nothing. Must not know what is sent.

use std::{
    io::{self, ErrorKind},
    net::{IpAddr, UdpSocket},
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use percent_encoding::percent_decode_str;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpStream, lookup_host},
    sync::OnceCell,
    time::timeout,
};

use swell_model::{
    build::{
        egress::EgressOutcome,
        network::{NetworkSettings, Proxy, final_address},
    },
    pipeline_file::Destination,
};

/// Time for a connection, with its look-ups and its proxy.
const CONNECT_WITHIN: Duration = Duration::from_secs(60);

/// Time for one address, before the next is tried.
const ADDRESS_WITHIN: Duration = Duration::from_secs(5);

/// The longest answer of a proxy.
const ANSWER_BYTES_MAX: usize = 16 << 10;

pub(super) struct Upstream {
    settings: NetworkSettings,
    /// Each machine with its addresses. One that has none is looked up again for each connection.
    protected: Vec<(String, OnceCell<Vec<IpAddr>>)>,
}

impl Upstream {
    pub fn new(settings: NetworkSettings, protected: Vec<String>) -> Self {
        Self { settings, protected: protected.into_iter().map(|machine| (machine, OnceCell::new())).collect() }
    }

    pub async fn connect(&self, destination: &Destination) -> Result<TcpStream, EgressOutcome> {
        let pinned = self.settings.hosts.iter().find(|(name, _)| name.eq_ignore_ascii_case(&destination.host));
        let pinned = pinned.map(|(_, address)| *address);
        match self.settings.proxy_for(&destination.host, destination.port).filter(|_| pinned.is_none()) {
            Some(proxy) => {
                timeout(CONNECT_WITHIN, self.through(proxy, destination)).await.unwrap_or(Err(EgressOutcome::ProxyFailed))
            }
            None => timeout(CONNECT_WITHIN, self.directly(destination, pinned)).await.unwrap_or(Err(EgressOutcome::Unreachable)),
        }
    }

    async fn directly(&self, destination: &Destination, pinned: Option<IpAddr>) -> Result<TcpStream, EgressOutcome> {
        let addresses = match pinned {
            Some(address) => vec![address],
            None => resolve(destination.to_string()).await,
        };
        self.connect_to_any(destination, addresses).await
    }

    async fn connect_to_any(&self, destination: &Destination, addresses: Vec<IpAddr>) -> Result<TcpStream, EgressOutcome> {
        let mut failure = None;
        for address in addresses {
            if let Err(refusal) = self.judge(destination, address).await {
                failure.get_or_insert(refusal);
                continue;
            }
            if let Ok(Ok(stream)) = timeout(ADDRESS_WITHIN, TcpStream::connect((address, destination.port))).await {
                return Ok(stream);
            }
            failure = Some(EgressOutcome::Unreachable);
        }
        Err(failure.unwrap_or(EgressOutcome::Unreachable))
    }

    /// The proxy resolves names, so only what is written can be judged.
    async fn through(&self, proxy: &Proxy, destination: &Destination) -> Result<TcpStream, EgressOutcome> {
        let is_it =
            |machine: &str| machine.rsplit_once(':').is_some_and(|(host, _)| host.eq_ignore_ascii_case(&destination.host));
        match destination.address() {
            Some(address) => self.judge(destination, address.into()).await?,
            None if self.protected.iter().any(|(machine, _)| is_it(machine)) => return Err(EgressOutcome::ProtectedAddress),
            None => {}
        }
        tunnel(proxy, destination).await.map_err(|_| EgressOutcome::ProxyFailed)
    }

    async fn judge(&self, destination: &Destination, address: IpAddr) -> Result<(), EgressOutcome> {
        let mut protected: Vec<IpAddr> = Vec::new();
        for (machine, known) in &self.protected {
            let find = async { Some(resolve(machine.clone()).await).filter(|found| !found.is_empty()).ok_or(()) };
            if let Ok(addresses) = known.get_or_try_init(|| find).await {
                protected.extend(addresses);
            }
        }
        let is_ours = [address, final_address(address)].iter().any(|address| protected.contains(address) || is_local(*address));
        self.settings.judge(destination, address, is_ours)
    }
}

async fn resolve(host_and_port: String) -> Vec<IpAddr> {
    lookup_host(host_and_port).await.into_iter().flatten().map(|socket| socket.ip()).collect()
}

/// Whether this machine has `address`; in doubt it has. Nothing is sent. Binding alone would succeed with `ip_nonlocal_bind`.
fn is_local(address: IpAddr) -> bool {
    let used = UdpSocket::bind((address, 0)).and_then(|socket| socket.connect((address, 9)));
    !used.is_err_and(|error| matches!(error.kind(), ErrorKind::AddrNotAvailable | ErrorKind::NetworkUnreachable))
}

/// Opens a tunnel with CONNECT. Nothing of the proxy's answer reaches the container: an error page may quote the password.
async fn tunnel(proxy: &Proxy, destination: &Destination) -> io::Result<TcpStream> {
    let mut request = format!("CONNECT {destination} HTTP/1.1\r\nHost: {destination}\r\n");
    if let Some(login) = &proxy.login {
        request += &format!("Proxy-Authorization: Basic {}\r\n", STANDARD.encode(percent_decode_str(login).collect::<Vec<u8>>()));
    }
    let mut stream = TcpStream::connect(proxy.address.as_str()).await?;
    stream.write_all((request + "\r\n").as_bytes()).await?;
    let mut answer = Vec::new();
    while answer.len() < ANSWER_BYTES_MAX && !answer.ends_with(b"\r\n\r\n") {
        answer.push(stream.read_u8().await?);
    }
    let is_open = answer.ends_with(b"\r\n\r\n") && (answer.starts_with(b"HTTP/1.1 2") || answer.starts_with(b"HTTP/1.0 2"));
    if is_open { Ok(stream) } else { Err(ErrorKind::ConnectionRefused.into()) }
}
