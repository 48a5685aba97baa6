//! `swell gateway`: the proxy, connected to the servers.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket},
    time::Duration,
};

use anyhow::{Context as _, Result};
use listenfd::ListenFd;
use swell_gateway::{Gateway, GatewayConfig, GatewayError};
use swell_session::Servers;
use tokio::{net::lookup_host, time::timeout};
use tokio_util::sync::CancellationToken;

use super::{machine::Machine, open_files_max};

/// How long a starting gateway waits for the address of one server.
const RESOLVED_WITHIN: Duration = Duration::from_secs(1);

/// Runs a gateway until `stop`.
pub async fn run(
    mut config: GatewayConfig,
    machine: Machine,
    stop: CancellationToken,
) -> Result<()> {
    // Check the configuration first, so that a mistake does not use up the join token.
    config.check().map_err(GatewayError::Configured)?;
    if config.trust_forwarded {
        tracing::warn!(
            "`trust_forwarded` believes every client; replace it with `trusted_proxies`"
        );
    }

    let open_files = open_files_max();
    if config.limits.fit_open_files(open_files) {
        let connections_max = config.limits.connections_max;
        let streams_max = config.limits.streams_max;
        tracing::info!(
            open_files,
            connections_max,
            streams_max,
            "limits lowered to fit open files"
        );
    }

    let Some(servers) = stop.run_until_cancelled(machine.servers()).await.transpose()? else {
        return Ok(());
    };
    config.internal = match config.internal {
        Some(first) if first.ip().is_unspecified() => {
            own_address(&servers).await.map(|own| SocketAddr::new(own, first.port()))
        }
        configured => configured,
    };
    let gateway = Gateway::bind(GatewayConfig {
        servers: Some(servers),
        inherited: inherited_sockets()?.into(),
        ..config
    })
    .await?;

    for address in gateway.addresses() {
        tracing::info!(%address, "gateway is ready");
    }
    gateway.run(stop).await;
    Ok(())
}

/// The IPv4 address from which this machine reaches the servers, if possible not on loopback.
async fn own_address(servers: &Servers) -> Option<IpAddr> {
    let mut loopback = None;
    for url in servers.urls() {
        match source_address(&url).await {
            Some(own) if !own.is_loopback() => return Some(own),
            own => loopback = loopback.or(own),
        }
    }

    if loopback.is_none() {
        tracing::warn!("found no address for calls between services; set `internal`");
    }
    loopback
}

/// Asks the kernel for its route to the server at `url`. No packet is sent to that server.
async fn source_address(url: &str) -> Option<IpAddr> {
    let (_, server) = url.split_once("://")?;
    let mut resolved = timeout(RESOLVED_WITHIN, lookup_host(server)).await.ok()?.ok()?;
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect(resolved.find(SocketAddr::is_ipv4)?).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// The sockets that a service manager keeps open across restarts, as sd_listen_fds(3) describes.
fn inherited_sockets() -> Result<Vec<std::net::TcpListener>> {
    let mut passed = ListenFd::from_env();
    let sockets = (0..passed.len()).filter_map(|index| passed.take_tcp_listener(index).transpose());
    sockets
        .collect::<Result<_, _>>()
        .context("failed to use a socket of the service manager; its unit needs `ListenStream` and `Accept=no`")
}
