//! Three `swell server` processes on loopback, joined as one cluster.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tokio::time::{Instant, sleep};

use crate::{Setup, server::Server};

/// The number of servers in a cluster.
pub const SERVERS: usize = 3;

/// The timeout for all servers to agree on a leader.
const AGREED_WITHIN: Duration = Duration::from_secs(60);

/// A cluster of three voting servers.
#[derive(Debug)]
pub struct Cluster {
    pub servers: Vec<Server>,
}

impl Cluster {
    /// Starts the servers, each with `arguments`, and waits until all vote.
    pub async fn start(setup: &Setup, arguments: &[&str]) -> Result<Self> {
        let mut servers = vec![Server::start_with(setup, arguments).await?];
        while servers.len() < SERVERS {
            let mut command = servers[0].client()?;
            let output = command.args(["cluster", "token", "--role", "server"]).output().await?;
            ensure!(
                output.status.success(),
                "swell cluster token failed: {}",
                String::from_utf8_lossy(&output.stderr).trim()
            );
            let token = String::from_utf8(output.stdout)?;
            servers.push(Server::join(setup, token.trim(), arguments).await?);
        }
        Ok(Self { servers })
    }

    /// Waits until all running servers agree on a leader, and returns its index in `servers`.
    pub async fn leader(&self) -> Result<usize> {
        let deadline = Instant::now() + AGREED_WITHIN;
        loop {
            let mut views = Vec::new();
            for (place, server) in self.servers.iter().enumerate() {
                views.extend(server.api()?.get("/v1/cluster").await.ok().map(|view| (place, view)));
            }
            if let Some((place, _)) = views
                .iter()
                .find(|(_, one)| views.iter().all(|(_, other)| other["leader"] == one["server"]))
            {
                return Ok(*place);
            }
            ensure!(
                Instant::now() < deadline,
                "the servers agree on no leader after {AGREED_WITHIN:?}: {views:?}"
            );
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// A numeric field, such as `applied`, from the status of the server at index `place`.
    pub async fn figure(&self, place: usize, name: &str) -> Result<u64> {
        let view = self.servers[place].api()?.get("/v1/cluster").await?;
        Ok(view
            .get(name)
            .with_context(|| format!("a server does not tell `{name}`"))?
            .as_u64()
            .unwrap_or(0))
    }

    /// Stops the servers and removes their data.
    pub async fn stop(self) -> Result<()> {
        for server in self.servers {
            server.stop().await?;
        }
        Ok(())
    }
}
