//! Measures three servers with 50,000 simulated agents, 5,000 of them over TLS: the limits of one
//! server, and the effect of killing the leader.
//!
//! With 20,000 file descriptors, a server accepts 17,000 agents. So the killed leader stays down
//! only in the case of 33,000 agents, and is restarted at once in the case of 50,000.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use serde_json::json;
use swell_loadgen::counters::Counters;
use swell_records::fleet::TARGET_GRACE;
use swell_values::ids::ReleaseId;
use tokio::time::sleep;

use super::{
    WAIT_MAX,
    generator::{Generator, Share},
    measure::{abort, canaries, events_after, idle_cpu, settle},
    scale::{ENVIRONMENT, clients, pipeline_name, rolling},
};
use crate::{Setup, cluster::Cluster, goal::Goal, report::Report, sample::ms, server::Server};

/// The number of agents in each generator. The first generator's agents use TLS. Two servers can
/// hold all agents except the last generator's.
const SHARES: [u32; 4] = [5_000, 14_000, 14_000, 17_000];

const MIB: f64 = 1_048_576.0;

struct Bench<'a> {
    setup: &'a Setup,
    report: Report,
    cluster: Cluster,
    generators: Vec<Generator>,
    counters: Arc<Counters>,
}

pub async fn run(setup: &Setup, report: Report) -> Result<()> {
    report.versions(&[("swell-loadgen", env!("CARGO_PKG_VERSION").to_owned())]);
    let cluster = Cluster::start(setup, &[]).await?;
    let mut bench =
        Bench { setup, report, cluster, generators: Vec::new(), counters: Arc::default() };
    let measured = bench.measure().await;
    measured.with_context(|| {
        bench.cluster.servers.iter_mut().map(Server::condition).collect::<Vec<_>>().join("\n")
    })
}

impl Bench<'_> {
    async fn measure(&mut self) -> Result<()> {
        self.first().api()?.post("/v1/environments", &json!({ "name": ENVIRONMENT })).await?;
        self.first().create_pipeline(&pipeline_name(0)).await?;
        let _clients = clients(self.first()).await?;
        self.grow(&SHARES[..3]).await.context("setting up")?;
        self.kill_leader("leader killed", false).await?;
        let stable = self.grow(&SHARES[3..]).await.context("adding agents")?;

        let canaries =
            canaries(self.setup, self.first(), &self.counters).await.context("timing canaries")?;
        self.figure("deploy to first canary told, 99th percentile", canaries, "ms", Some(1_000.0))?;
        let [told, restored] = abort(self.first(), &self.counters, self.agents(), &stable)
            .await
            .context("aborting a rollout")?;
        self.figure("abort to last target told", told, "ms", Some(2_000.0))?;
        self.figure(
            "abort to all restored, beyond the instances' start",
            restored,
            "ms",
            Some(10_000.0),
        )?;
        settle(self.setup).await;
        let memory = self
            .cluster
            .servers
            .iter()
            .try_fold(0.0, |most, server| anyhow::Ok(server.usage()?.resident.max(most)))?;
        self.figure("memory of the largest server", memory / MIB, "MiB", Some(1_024.0))?;
        let idle =
            try_join_all(self.cluster.servers.iter().map(|server| idle_cpu(self.setup, server)))
                .await?;
        self.figure(
            "processor time of the busiest server when idle",
            idle.into_iter().fold(0.0, f64::max),
            "% of a core",
            Some(5.0),
        )?;
        self.kill_leader("leader killed and started", true).await?;
        self.sessions(memory).await.context("measuring sessions")
    }

    /// Adds generators, and deploys a new release to all targets.
    async fn grow(&mut self, shares: &[u32]) -> Result<ReleaseId> {
        for share in shares {
            let agents = if self.setup.quick { share / 200 } else { *share };
            let join_token = if self.generators.is_empty() {
                Some(self.first().join_token(agents, &[]).await?)
            } else {
                None
            };
            let servers = self.cluster.servers.iter().map(|server| server.listen).collect();
            let share = Share {
                servers,
                first: self.agents(),
                agents,
                admin_token: self.first().admin_token()?,
                join_token,
            };
            self.generators.push(Generator::start(share, Arc::clone(&self.counters)).await?);
        }

        settle(self.setup).await;
        let server = self.first();
        let pipeline = pipeline_name(0);
        let release = server.push(&pipeline, &rolling(0, 0), &self.agents().to_string()).await?;
        let state =
            server.ended(&server.deploy(&pipeline, ENVIRONMENT, &release).await?, WAIT_MAX).await?;
        ensure!(state == "deployed", "the rollout of {release} ended as {state}");
        settle(self.setup).await;
        Ok(release.parse()?)
    }

    /// Kills the leader. If `returns` is set, it is restarted at once, and otherwise after the
    /// measurement.
    async fn kill_leader(&mut self, case: &str, returns: bool) -> Result<()> {
        let leader = self.cluster.leader().await?;
        let status = self.cluster.servers[leader].api()?.get("/v1/cluster").await?;
        let cursor = status["last_event"].as_str().context("a cluster without events")?.to_owned();
        let reports = self.report_frames();
        let began = Instant::now();
        self.cluster.servers[leader].kill().await?;
        if returns {
            self.cluster.servers[leader].resume().await?;
        }

        // Keeps watching for so long that a target whose return went unnoticed would be declared
        // lost.
        let watched =
            if self.setup.quick { Duration::from_secs(3) } else { TARGET_GRACE.as_duration() * 2 };
        let mut back = began.elapsed();
        while began.elapsed() < watched.max(back + Duration::from_secs(1)) {
            ensure!(back < WAIT_MAX, "{case}: the agents did not come back");
            if self
                .generators
                .iter()
                .any(|generator| generator.news.borrow().connected < u64::from(generator.agents))
            {
                back = began.elapsed();
            }
            sleep(Duration::from_millis(20)).await;
        }

        let other = &self.cluster.servers[(leader + 1) % 3];
        let writes = events_after(other, cursor.clone(), "target.joined").await? as u64
            + self.report_frames()
            - reports;
        let lost = events_after(other, cursor, "fleet.lost-targets-changed").await?;
        self.figure(&format!("{case}, to all agents back"), ms(back), "ms", Some(60_000.0))?;
        self.figure(
            &format!("{case}, state writes for targets that did not change"),
            writes as f64,
            "writes",
            Some(0.0),
        )?;
        self.figure(&format!("{case}, targets declared lost"), lost as f64, "events", Some(0.0))?;
        if returns { Ok(()) } else { self.cluster.servers[leader].resume().await }
    }

    /// Measures the memory per session, against servers with the same state and no sessions.
    /// `largest` is the memory of the largest server under the whole fleet.
    async fn sessions(&mut self, largest: f64) -> Result<()> {
        try_join_all(self.generators.iter_mut().map(Generator::leave)).await?;
        try_join_all(self.cluster.servers.iter_mut().map(Server::kill)).await?;
        try_join_all(self.cluster.servers.iter_mut().map(Server::resume)).await?;
        let encrypted = f64::from(self.generators[0].agents);
        let plain = f64::from(self.agents() - self.generators[0].agents);
        let without = self.settled_memory().await?;
        try_join_all(self.generators[1..].iter_mut().map(Generator::come)).await?;

        let with_plain = self.settled_memory().await?;
        self.generators[0].come().await?;
        let each_plain = (with_plain - without) / plain;
        let each_encrypted = (self.settled_memory().await? - with_plain) / encrypted;
        self.figure("memory a session without TLS", each_plain / 1024.0, "KiB", Some(16.0))?;
        self.figure("memory a session with TLS", each_encrypted / 1024.0, "KiB", Some(16.0))?;

        let extrapolated = largest + (each_encrypted - each_plain) * plain / 3.0;
        self.figure(
            "memory of the largest server, extrapolated to TLS for all",
            extrapolated / MIB,
            "MiB",
            Some(1_024.0),
        )
    }

    async fn settled_memory(&self) -> Result<f64> {
        settle(self.setup).await;
        self.cluster.servers.iter().map(|server| server.usage().map(|usage| usage.anonymous)).sum()
    }

    fn figure(&self, case: &str, value: f64, unit: &str, most: Option<f64>) -> Result<()> {
        let note = format!(
            "3 servers, {} agents, {} of them over TLS",
            self.agents(),
            self.generators[0].agents
        );
        self.report.alone(case, &[value], unit, most.map(Goal::Max), &note)
    }

    fn first(&self) -> &Server {
        &self.cluster.servers[0]
    }

    fn agents(&self) -> u32 {
        self.generators.iter().map(|generator| generator.agents).sum()
    }

    fn report_frames(&self) -> u64 {
        self.generators.iter().map(|generator| generator.news.borrow().report_frames).sum()
    }
}
