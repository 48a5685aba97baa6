//! A generator runs simulated agents in a separate process, since one process can have only about
//! 20,000 connections. This file has both that process and the benchmark's handle to it.

use std::{net::SocketAddr, process::Stdio, sync::Arc, time::Duration};

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};
use swell_loadgen::{
    api::Api,
    counters::{Counters, Notice},
    fleet::{Fleet, FleetOptions},
};
use swell_values::ids::ReleaseId;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    process::{Child, ChildStdout, Command},
    sync::watch,
    time::timeout,
};

use super::WAIT_MAX;

/// The argument that makes this program run as a generator.
pub const GENERATE: &str = "generate";

/// The interval between a generator's status lines. Measured rollout times are too long by at most
/// this much.
const NEWS_EVERY: Duration = Duration::from_millis(10);

/// The same niceness as the servers' consensus. A generator stands in for thousands of machines,
/// whose frames would not have to wait while a server applies reports.
const NICENESS: &str = "-10";

/// Runs `work` with this program's main thread at the priority of a generator. A server that `work`
/// starts would inherit it.
pub async fn with_priority<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    renice(NICENESS).await?;
    let done = work.await;
    renice("0").await?;
    done
}

/// Sets this process's niceness. Without permission, `renice` only prints a warning, as `nice`
/// does, and the priority is unchanged.
async fn renice(niceness: &str) -> Result<()> {
    let mut command = Command::new("renice");
    command.args(["--priority", niceness, "--pid"]).arg(std::process::id().to_string());
    command.stdout(Stdio::null()).status().await.map(drop).context("failed to run `renice`")
}

/// The agents of one generator.
#[derive(Serialize, Deserialize)]
pub struct Share {
    pub servers: Vec<SocketAddr>,
    pub first: u32,
    pub agents: u32,
    pub admin_token: String,
    /// With a join token, the agents join and use TLS. Otherwise each agent gets an API token.
    pub join_token: Option<String>,
}

/// A line of a generator's output.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct News {
    pub connected: u64,
    /// The frames with reports since the agents were last started.
    pub report_frames: u64,
    /// For each release, the number of targets that were assigned, became healthy and failed since
    /// the previous line.
    releases: Vec<(ReleaseId, [u64; 3])>,
}

/// Runs the share of agents that the first line of standard input describes. Each further line
/// alternately disconnects and reconnects the agents. The generator exits at the end of its input.
pub async fn generate() -> Result<()> {
    let mut input = BufReader::new(tokio::io::stdin()).lines();
    let share: Share = serde_json::from_str(&input.next_line().await?.unwrap_or_default())?;
    let admin = Api {
        server: *share.servers.first().context("a share without servers")?,
        token: share.admin_token,
    };
    let usual = FleetOptions::new(admin.server, share.agents);
    let options = FleetOptions { servers: share.servers, first: share.first, zones: 1, ..usual };
    let mut fleet = Fleet::start(match share.join_token {
        Some(token) => options.joined(&token.parse()?).await?,
        None => options.enrolled(&admin).await?,
    })?;

    loop {
        if timeout(NEWS_EVERY, input.next_line()).await.is_ok() {
            let stopped = fleet.stop().await;
            println!("{}", serde_json::to_string(&News::default())?);
            let Some(_) = input.next_line().await? else { return Ok(()) };
            fleet = stopped.start()?;
        }
        let totals = fleet.counters().totals();
        let releases = fleet.counters().take_releases().into_iter();
        let releases = releases
            .map(|(id, spans)| {
                (id, [spans.assigned.count, spans.healthy.count, spans.failed.count])
            })
            .collect();
        let news =
            News { connected: totals.connected, report_frames: totals.report_frames, releases };
        println!("{}", serde_json::to_string(&news)?);
    }
}

/// A running generator; killed when dropped.
pub struct Generator {
    pub agents: u32,
    pub news: watch::Receiver<News>,
    child: Child,
}

impl Generator {
    /// Starts a generator and waits until its agents are connected. What happens to their targets
    /// is added to `counters`.
    pub async fn start(share: Share, counters: Arc<Counters>) -> Result<Self> {
        let mut command = Command::new("nice");
        command.args(["-n", NICENESS]).arg(std::env::current_exe()?).arg(GENERATE);
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let (sender, news) = watch::channel(News::default());
        tokio::spawn(follow(
            child.stdout.take().context("a generator without output")?,
            sender,
            counters,
        ));
        let mut generator = Self { agents: share.agents, news, child };
        generator.tell(&serde_json::to_string(&share)?, share.agents).await?;
        Ok(generator)
    }

    /// Ends all sessions; the agents remember what they run.
    pub async fn leave(&mut self) -> Result<()> {
        self.tell("leave", 0).await
    }

    /// Reconnects all agents.
    pub async fn come(&mut self) -> Result<()> {
        self.tell("come", self.agents).await
    }

    async fn tell(&mut self, line: &str, connected: u32) -> Result<()> {
        self.child
            .stdin
            .as_mut()
            .context("a generator without input")?
            .write_all(format!("{line}\n").as_bytes())
            .await?;
        let met =
            timeout(WAIT_MAX, self.news.wait_for(|news| news.connected == u64::from(connected)))
                .await;
        met.context("agents did not come or leave in time")?.map(drop).context("a generator ended")
    }
}

async fn follow(
    output: ChildStdout,
    sender: watch::Sender<News>,
    counters: Arc<Counters>,
) -> Result<()> {
    let mut lines = BufReader::new(output).lines();
    while let Some(line) = lines.next_line().await? {
        let news: News = serde_json::from_str(&line)?;
        for (release, counts) in &news.releases {
            for (notice, count) in
                [Notice::Assigned, Notice::Healthy, Notice::Failed].into_iter().zip(counts)
            {
                counters.record(vec![notice(release.clone()); *count as usize]);
            }
        }
        sender.send_replace(news);
    }
    Ok(())
}
