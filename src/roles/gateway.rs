//! `swell gateway`: the proxy, connected to the servers.

use anyhow::{Context as _, Result};
use listenfd::ListenFd;
use swell_gateway::{Gateway, GatewayConfig, GatewayError};
use tokio_util::sync::CancellationToken;

use super::{machine::Machine, open_files_max};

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

/// The sockets that a service manager keeps open across restarts, as sd_listen_fds(3) describes.
fn inherited_sockets() -> Result<Vec<std::net::TcpListener>> {
    let mut passed = ListenFd::from_env();
    let sockets = (0..passed.len()).filter_map(|index| passed.take_tcp_listener(index).transpose());
    sockets
        .collect::<Result<_, _>>()
        .context("failed to use a socket of the service manager; its unit needs `ListenStream` and `Accept=no`")
}
