//! The measurements of one server at one scale, in the order in which they are taken.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use swell_loadgen::{
    counters::{Counters, Span},
    fleet::Fleet,
};
use swell_values::ids::ReleaseId;
use tokio::time::sleep;

use super::{
    WAIT_MAX,
    generator::with_priority,
    scale::{ENVIRONMENT, START, Scale, canary, clients, pipeline_name, rolling},
};
use crate::{
    Setup,
    goal::Goal,
    one_thread,
    sample::{median, ms, percentile},
    server::Server,
};

/// The share of failing and of stalled targets in the rollout that is aborted, in percent.
const FAILING: u32 = 20;
const STALLED: u32 = 2;

/// The number of rollouts whose canaries are timed. With 200, the 99th percentile was one of the
/// three slowest, and varied twofold between runs.
const CANARIES: usize = 1_000;

/// The number of aborted rollouts to all targets, of which the median counts. With five, the ratio
/// of the two scales varied by half between runs.
const ABORTS: usize = 11;

/// The number of server restarts, of which the slowest counts. Only the first restart follows heavy
/// writing.
const RESTARTS: usize = 3;

/// One measured figure and its goal.
#[derive(Debug)]
pub struct Figure {
    pub case: &'static str,
    pub value: f64,
    pub unit: &'static str,
    pub goal: Goal,
}

/// Sets a server up and takes all figures.
pub async fn figures(setup: &Setup, scale: Scale) -> Result<Vec<Figure>> {
    let mut server = Server::start(setup).await?;
    match measured(setup, scale, &mut server).await {
        Ok(figures) => {
            server.stop().await?;
            Ok(figures)
        }
        Err(error) => Err(error.context(server.condition())),
    }
}

async fn measured(setup: &Setup, scale: Scale, server: &mut Server) -> Result<Vec<Figure>> {
    let mut fleet = scale.set_up(server).await.context("setting up")?;
    let clients = clients(server).await?;
    let stable: ReleaseId = format!("{}@1", pipeline_name(0)).parse()?;
    let mut figures = Vec::new();
    let mut figure = |case, value, unit, goal| {
        eprintln!("{case}: {value:.2} {unit} (goal: {goal})");
        figures.push(Figure { case, value, unit, goal });
    };

    let canaries = canaries(setup, server, fleet.counters()).await.context("timing canaries")?;
    figure("deploy to first canary told, 99th percentile", canaries, "ms", Goal::Max(1_000.0));
    let mut aborts = Vec::new();
    for _ in 0..setup.rounds(ABORTS) {
        let aborted = with_priority(abort(server, fleet.counters(), scale.agents, &stable));
        aborts.push(aborted.await.context("aborting a rollout")?);
    }
    let totals = clients.totals();
    eprintln!("aborts, until told and restored: {aborts:.0?}; {totals:?}");
    ensure!(totals.route_frames > 0 && totals.events > 0, "gateways or watchers received nothing");
    let [told, restored] = [0, 1].map(|at| {
        median(&aborts.iter().map(|abort| abort[at]).collect::<Vec<_>>()).unwrap_or_default()
    });
    figure("abort to last target told", told, "ms", Goal::Max(2_000.0));
    figure(
        "abort to all restored, beyond the instances' start",
        restored,
        "ms",
        Goal::Max(10_000.0),
    );
    settle(setup).await;
    figure(
        "memory, all of it",
        server.usage()?.resident / f64::from(1 << 20),
        "MiB",
        Goal::Max(1_024.0),
    );
    figure(
        "processor time when idle",
        idle_cpu(setup, server).await?,
        "% of a core",
        Goal::Max(5.0),
    );
    let mut restarts = Vec::new();
    for _ in 0..setup.rounds(RESTARTS) {
        restarts.push(
            restart(setup, server, &fleet, scale.agents).await.context("restarting the server")?,
        );
    }
    eprintln!("restarts, until 99 % and all are back, and writes: {restarts:.0?}");
    let back = restarts.iter().map(|[_, all, _]| *all).fold(0.0, f64::max);
    let writes = restarts.iter().map(|[.., writes]| writes).sum();
    figure("server killed and started, to all agents back", back, "ms", Goal::Max(30_000.0));
    figure("state writes for targets that did not change", writes, "writes", Goal::Max(0.0));

    // The baseline for the memory of sessions is a server with the same state and no sessions.
    let stopped = fleet.stop().await;
    server.kill().await?;
    server.resume().await?;
    settle(setup).await;
    let without = server.usage()?.anonymous;
    fleet = stopped.start()?;
    fleet.connected(WAIT_MAX).await?;
    settle(setup).await;
    let each = (server.usage()?.anonymous - without) / f64::from(scale.agents) / 1024.0;
    figure("memory a session", each, "KiB", Goal::Max(16.0));
    fleet.stop().await;
    Ok(figures)
}

/// Waits for background work to finish: batches, presence updates and compactions.
pub async fn settle(setup: &Setup) {
    sleep(Duration::from_secs(if setup.quick { 1 } else { 15 })).await;
}

/// Deploys repeatedly, and times how long the first target waits for its assignment. Returns the
/// 99th percentile in milliseconds.
pub async fn canaries(setup: &Setup, server: &Server, counters: &Counters) -> Result<f64> {
    let pipeline = pipeline_name(0);
    let release = server.push(&pipeline, &canary(Duration::from_secs(3600)), "canary").await?;
    let id: ReleaseId = release.parse()?;
    let mut took = Vec::new();

    // Gateways that have just connected must first receive all routes.
    settle(setup).await;
    for _ in 0..if setup.quick { 2 } else { CANARIES } {
        counters.clear_timeline();
        let began = Instant::now();
        let rollout = server.deploy(&pipeline, ENVIRONMENT, &release).await?;
        counters
            .wait("telling a canary", WAIT_MAX, |_, timeline| {
                timeline.release(&id).assigned.count > 0
            })
            .await?;
        took.push(since(began, timeline_span(counters, &id, |spans| spans.assigned).first)?);
        server
            .api()?
            .post(&format!("/v1/rollouts/{rollout}/abort"), &json!({ "why": "measured" }))
            .await?;
        server.ended(&rollout, WAIT_MAX).await?;
        // An aborted release is quarantined.
        let clear = format!("/v1/environments/{ENVIRONMENT}/quarantine/{release}/clear");
        server.api()?.post(&clear, &json!({})).await?;
    }

    eprintln!(
        "canaries, median and slowest: {:.1?}",
        [50.0, 100.0].map(|percent| percentile(&mut took, percent))
    );
    percentile(&mut took, 99.0).map(ms).context("no canary was timed")
}

/// Aborts a rollout that has reached every target, many of which fail. Measures the time until the
/// last target is assigned the stable release again, and the time until all run it, not counting
/// the start of instances.
pub async fn abort(
    server: &Server,
    counters: &Counters,
    agents: u32,
    stable: &ReleaseId,
) -> Result<[f64; 2]> {
    let pipeline = pipeline_name(0);
    let release = server.push(&pipeline, &rolling(FAILING, STALLED), "failing").await?;
    let id: ReleaseId = release.parse()?;
    let all = u64::from(agents);
    // Stalled targets keep the rollout open. Their number is only roughly their share, since each
    // target is chosen independently.
    let settled = all - all * 2 * u64::from(STALLED) / 100;
    counters.clear_timeline();
    let rollout = server.deploy(&pipeline, ENVIRONMENT, &release).await?;
    let changed = |spans: swell_loadgen::counters::ReleaseSpans| {
        spans.assigned.count == all && spans.healthy.count + spans.failed.count >= settled
    };
    counters
        .wait("changing all targets", WAIT_MAX, |_, timeline| changed(timeline.release(&id)))
        .await?;

    counters.clear_timeline();
    let api = server.api()?;
    let path = format!("/v1/rollouts/{rollout}/abort");
    let began = Instant::now();
    // The request gets its own thread, because a person's request would not queue behind the
    // simulated agents of this process.
    let request =
        move || anyhow::Ok(one_thread()?.block_on(api.post(&path, &json!({ "why": "measured" })))?);
    tokio::task::spawn_blocking(request).await??;
    eprintln!("abort accepted after {:.0?}", began.elapsed());
    let is_restored = |timeline: &swell_loadgen::counters::Timeline| {
        timeline.release(stable).healthy.count >= all
    };
    counters.wait("restoring all targets", WAIT_MAX, |_, timeline| is_restored(timeline)).await?;
    let told = since(began, timeline_span(counters, stable, |spans| spans.assigned).last)?;
    let restored = since(began, timeline_span(counters, stable, |spans| spans.healthy).last)?;
    let state = server.ended(&rollout, WAIT_MAX).await?;
    ensure!(state == "rolled-back", "the aborted rollout ended as {state}");
    Ok([ms(told), ms(restored.saturating_sub(Duration::from_millis(START)))])
}

/// The processor time of a server that handles only heartbeats, in percent of a core.
pub async fn idle_cpu(setup: &Setup, server: &Server) -> Result<f64> {
    let before = server.usage()?.cpu_seconds;
    let began = Instant::now();
    sleep(Duration::from_secs(if setup.quick { 2 } else { 60 })).await;
    Ok((server.usage()?.cpu_seconds - before) / began.elapsed().as_secs_f64() * 100.0)
}

/// Kills the server while its agents are connected, and restarts it. Measures the time until 99 %
/// and until all agents are back, and how often they reported or joined again.
async fn restart(
    setup: &Setup,
    server: &mut Server,
    fleet: &Fleet,
    agents: u32,
) -> Result<[f64; 3]> {
    let last = server.api()?.get("/v1/cluster").await?["last_event"]
        .as_str()
        .context("a cluster without events")?
        .to_owned();
    let reports = fleet.counters().totals().report_frames;
    server.kill().await?;
    fleet
        .counters()
        .wait("losing all sessions", WAIT_MAX, |totals, _| totals.connected == 0)
        .await?;

    let began = Instant::now();
    server.resume().await?;
    let most = u64::from(agents) * 99 / 100;
    fleet
        .counters()
        .wait("connecting most agents", WAIT_MAX, |totals, _| totals.connected >= most)
        .await?;

    let most_back = began.elapsed();
    fleet.connected(WAIT_MAX).await?;
    let back = began.elapsed();
    settle(setup).await;

    let written = events_after(server, last, "target.joined").await?;
    let sent = fleet.counters().totals().report_frames - reports;
    Ok([ms(most_back), ms(back), (written as u64 + sent) as f64])
}

/// Counts the events of a kind after `cursor`.
pub async fn events_after(server: &Server, mut cursor: String, kind: &str) -> Result<usize> {
    let mut connection = server.api()?.connect().await?;
    let mut found = 0;
    loop {
        let page = connection
            .json(hyper::Method::GET, &format!("/v1/events?after={cursor}&limit=500"), None)
            .await?;
        let items = page["items"].as_array().map(Vec::as_slice).unwrap_or_default();
        let is_counted = |event: &&Value| event["kind"] == kind;
        found += items.iter().filter(is_counted).count();
        match page["next"].as_str() {
            Some(next) => cursor = next.to_owned(),
            None => return Ok(found),
        }
    }
}

fn timeline_span(
    counters: &Counters,
    release: &ReleaseId,
    span: fn(swell_loadgen::counters::ReleaseSpans) -> Span,
) -> Span {
    span(counters.timeline().release(release))
}

fn since(began: Instant, at: Option<Instant>) -> Result<Duration> {
    Ok(at.context("it did not happen")?.saturating_duration_since(began))
}
