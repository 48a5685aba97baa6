//! `swell agent`: makes this machine a target.

use anyhow::Result;
use swell_agent::{Agent, AgentError, AgentOptions};
use tokio_util::sync::CancellationToken;

use super::misconfigured;

/// Runs an agent until `stop`. Instances that it started keep running, unless it `drains` its target.
pub async fn run(options: AgentOptions, drains: bool, stop: CancellationToken) -> Result<()> {
    let agent = tokio::task::spawn_blocking(move || Agent::open(options)).await?.map_err(|error| match error {
        AgentError::Policy(_) => misconfigured(error.into()),
        error => anyhow::Error::from(error),
    })?;
    if drains {
        agent.drain(stop).await?
    } else {
        agent.run(stop).await?
    }
    Ok(())
}
