//! Three of `swell server` on loopback, joined as one cluster. Knows nothing of what is measured.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tokio::time::{Instant, sleep};

use crate::{Setup, server::Server};

/// Servers of a cluster.
pub const SERVERS: usize = 3;

/// Time for all servers to name the same leader.
const AGREED_WITHIN: Duration = Duration::from_secs(60);

/// Three voters.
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

    /// The leader's place in `servers`, once all that run name it.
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

    /// A number of what the server at `place` tells of itself, such as `applied`.
    pub async fn figure(&self, place: usize, name: &str) -> Result<u64> {
        let view = self.servers[place].api()?.get("/v1/cluster").await?;
        Ok(view
            .get(name)
            .with_context(|| format!("a server does not tell `{name}`"))?
            .as_u64()
            .unwrap_or(0))
    }

    /// Ends the servers and removes what they kept.
    pub async fn stop(self) -> Result<()> {
        for server in self.servers {
            server.stop().await?;
        }
        Ok(())
    }
}
