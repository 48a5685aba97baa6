//! `swell agent`: makes this machine a target.

use anyhow::Result;
use swell_agent::{Agent, AgentError, AgentOptions};
use tokio_util::sync::CancellationToken;

use super::{machine::Machine, misconfigured};

/// Runs an agent until `stop`. The instances that it started keep running afterward, unless
/// `drains` is set.
pub async fn run(
    options: AgentOptions,
    machine: Machine,
    drains: bool,
    stop: CancellationToken,
) -> Result<()> {
    let Some(servers) = stop.run_until_cancelled(machine.servers()).await.transpose()? else {
        return Ok(());
    };
    let agent = tokio::task::spawn_blocking(move || Agent::open(options, servers)).await?.map_err(
        |error| match error {
            AgentError::Policy(_) => misconfigured(error.into()),
            error => anyhow::Error::from(error),
        },
    )?;

    if drains {
        agent.drain(stop).await?
    } else {
        agent.run(stop).await?
    }
    Ok(())
}
