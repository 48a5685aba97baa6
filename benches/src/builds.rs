//! Runs 500 builds a minute on three servers for ten minutes. Measures how long each build waits
//! until its runner learns of it, and whether memory grows.
//!
//! Builds are requested from all servers in turn, and each server has a simulated runner. If a
//! build produces fewer than 20 events, extra commands make up the difference.

mod runner;

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context as _, Result, bail};
use futures::{StreamExt as _, future::try_join_all, stream::FuturesUnordered};
use hyper::Method;
use serde_json::json;
use swell_loadgen::api::Api;
use swell_values::principal::Role;
use tokio::{
    sync::watch,
    time::{Instant, interval, timeout},
};

use crate::{
    Setup,
    cluster::{Cluster, SERVERS},
    goal::Goal,
    report::Report,
    sample::{Paired, median, ms, percentile},
    writes::{create_environments, freeze_path},
};

const BUILD_EVERY: Duration = Duration::from_millis(120);
const BUILDS: usize = 5000;
const BUILDS_QUICK: usize = 30;
const EVENTS_PER_BUILD: u64 = 20;

/// Enough pipelines that no build waits for the previous build of its pipeline.
const PIPELINES: usize = 100;

/// The longest that a build may take.
const WAIT_MAX: Duration = Duration::from_secs(120);

/// The builds that succeeded, by id, with the moment at which their runner learned of them.
type Built = watch::Sender<BTreeMap<String, Instant>>;

pub async fn run(setup: &Setup, report: Report) -> Result<()> {
    report.versions(&[("swell-loadgen", env!("CARGO_PKG_VERSION").to_owned())]);
    let cluster = Cluster::start(setup, &[]).await?;
    let count = if setup.quick { BUILDS_QUICK } else { BUILDS };
    for number in 0..PIPELINES.min(count + 1) {
        cluster.servers[0].create_pipeline(&pipeline(number)).await?;
    }

    create_environments(&cluster.servers[0].api()?, 1).await?;
    let built = Built::default();
    let mut runners = Vec::new();
    for (place, server) in cluster.servers.iter().enumerate() {
        let token = server.create_token(Role::Runner, &format!("runner-{place}")).await?;
        runners.push(runner::run(Api { server: server.listen, token }, &built));
    }

    tokio::select! {
        ended = try_join_all(runners) => bail!("a runner ended: {:#}", ended.err().context("without a reason")?),
        measured = measure(&cluster, &built, count, &report) => measured?,
    }
    cluster.stop().await
}

fn pipeline(number: usize) -> String {
    format!("pipeline-{}", number % PIPELINES)
}

async fn measure(cluster: &Cluster, built: &Built, count: usize, report: &Report) -> Result<()> {
    let leader = cluster.leader().await?;
    // The first build waits for a runner to connect. The second shows how many events one build
    // produces.
    build(cluster, built, 0, 0).await?;
    let before = cluster.figure(leader, "events").await?;
    build(cluster, built, count, 0).await?;
    let events = cluster.figure(leader, "events").await? - before;

    let mut ticks = interval(BUILD_EVERY);
    let mut numbers = 0..count;
    let mut running = FuturesUnordered::new();
    let mut delays = Vec::new();
    let mut memory = Vec::new();
    while delays.len() < count {
        tokio::select! {
            _ = ticks.tick() => if let Some(number) = numbers.next() {
                running.push(build(cluster, built, number, EVENTS_PER_BUILD.saturating_sub(events)));
                memory.push(cluster.servers[leader].usage()?.anonymous / f64::from(1 << 20));
            },
            Some(delay) = running.next() => delays.push(delay?),
        }
    }
    let note = format!(
        "{count} builds at 500 a minute, simulated runners; {events} events each, filled up to {EVENTS_PER_BUILD}"
    );
    for (name, percent, goal) in
        [("median", 50.0, None), ("99th percentile", 99.0, Some(Goal::Max(1000.0)))]
    {
        let delay = percentile(&mut delays, percent).context("no build was measured")?;
        report.alone(
            &format!("request until a runner has the build, {name}"),
            &[ms(delay)],
            "ms",
            goal,
            &note,
        )?;
    }
    let tenths: Vec<f64> = memory.chunks(count / 10).filter_map(median).collect();
    let note = format!("beside the sixth; each tenth: {tenths:.0?}");
    let end = Paired { ours: tenths[9], peer: tenths[5] };
    report.compared(
        "the leader's heap in the last tenth of the run",
        &[end],
        "MiB",
        Some(Goal::MaxRatio(1.1)),
        &note,
    )
}

/// Requests a build and waits until it has succeeded. Returns the time until its runner received
/// the assignment.
async fn build(
    cluster: &Cluster,
    built: &Built,
    number: usize,
    further_events: u64,
) -> Result<Duration> {
    let mut connection = cluster.servers[number % SERVERS].api()?.connect().await?;
    let request =
        json!({ "pipeline": pipeline(number), "commit": format!("{:040x}", fastrand::u128(..)) });
    let requested = Instant::now();
    let build = connection.json(Method::POST, "/v1/builds", Some(&request)).await?;
    let id = build["id"].as_str().context("a build without an id")?;
    for _ in 0..further_events {
        connection.json(Method::POST, &freeze_path(0), Some(&json!({ "why": id }))).await?;
    }
    let mut built = built.subscribe();
    let ended = timeout(WAIT_MAX, built.wait_for(|built| built.contains_key(id))).await;
    let assigned = ended.with_context(|| format!("{id} has not ended after {WAIT_MAX:?}"))??[id];
    Ok(assigned - requested)
}
