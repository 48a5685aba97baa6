//! `swell gateway`: the proxy, connected to the servers.

use anyhow::Result;
use swell_gateway::{Gateway, GatewayConfig, GatewayError};
use tokio_util::sync::CancellationToken;

use super::{machine::Machine, open_files_max};

/// Runs a gateway until `stop`.
pub async fn run(config: GatewayConfig, machine: Machine, stop: CancellationToken) -> Result<()> {
    open_files_max();
    // Before a use of the join token is spent.
    config.check().map_err(GatewayError::Configured)?;
    let Some(servers) = stop.run_until_cancelled(machine.servers()).await.transpose()? else { return Ok(()) };
    let gateway = Gateway::bind(GatewayConfig { servers: Some(servers), ..config }).await?;
    for address in gateway.addresses() {
        tracing::info!(%address, "gateway is ready");
    }
    gateway.run(stop).await;
    Ok(())
}
