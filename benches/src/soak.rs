//! One server for an hour, in which every minute another release goes to all of its 17,000 agents: what it takes of its machine and how
//! fast it is at the end, beside the beginning. What grows with time shows here; how large it is, other benchmarks show.
//!
//! The speed of a shared machine changes by more in an hour than is to be noticed. So each list is also read from a control, a small server
//! to which nothing happens, in turns with the one that is measured.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use hyper::{Method, StatusCode};
use swell_loadgen::{api::Connection, fleet::Fleet};
use tokio::time::{sleep, sleep_until};

use crate::{
    Setup,
    fleet::{
        WAIT_MAX,
        scale::{ENVIRONMENT, Scale, clients, pipeline_name, rolling},
    },
    goal::Goal,
    report::Report,
    sample::{Paired, median, ms},
    server::Server,
};

/// Time from one rollout to the next.
const ROUND_EVERY: Duration = Duration::from_secs(60);
const ROUNDS: usize = 60;

/// 500 builds a minute.
const BUILD_EVERY: Duration = Duration::from_millis(120);

/// Rounds that are compared, at the end and at the beginning, after as many in which caches fill.
const COMPARED: usize = 10;

/// How much a figure may differ from the beginning and count as flat: medians of ten rounds differ by less when nothing grows.
const FLAT: f64 = 1.1;

/// More than a page of the list.
const CONTROL_AGENTS: u32 = 100;

/// Reads of a list, back to back, as soon as a rollout has ended: they meet whatever it has left to do.
const FIRST_READS: usize = 20;

/// For how long reads go on back to back. The first ones alone take some 15 ms, and meet the work that follows a rollout in one round but
/// not in the next; the mean over this time has that work in every round.
const BACK_TO_BACK_FOR: Duration = Duration::from_secs(2);

/// Reads after those, spread over half a round, so that they do not all meet the same few milliseconds of the server.
const SPREAD_READS: u32 = 200;

/// What was measured in one round. The peer in a pair is the control.
#[derive(Debug, Clone, Copy)]
struct Round {
    rollout_ms: f64,
    first_list_ms: Paired,
    mean_list_ms: Paired,
    spread_list_ms: Paired,
    memory_mib: f64,
    descriptors: f64,
}

/// A figure of a round: what it is called, where it is, its unit.
type Figure = (&'static str, fn(&Round) -> f64, &'static str);

const FIGURES: [Figure; 9] = [
    ("a release to all targets", |round| round.rollout_ms, "ms"),
    ("list of targets right after a rollout, median", |round| round.first_list_ms.ours, "ms"),
    ("list of targets in the 2 s after a rollout, mean", |round| round.mean_list_ms.ours, "ms"),
    ("list of targets between rollouts, median", |round| round.spread_list_ms.ours, "ms"),
    ("list right after a rollout, beside the control", |round| round.first_list_ms.ratio(), "×"),
    ("list in the 2 s after a rollout, beside the control", |round| round.mean_list_ms.ratio(), "×"),
    ("list between rollouts, beside the control", |round| round.spread_list_ms.ratio(), "×"),
    ("memory", |round| round.memory_mib, "MiB"),
    ("descriptors beside those of agents", |round| round.descriptors, "open"),
];

pub async fn run(setup: &Setup, report: Report) -> Result<()> {
    report.versions(&[("swell-loadgen", env!("CARGO_PKG_VERSION").to_owned())]);
    let (count, compared, every) = if setup.quick { (3, 1, Duration::from_secs(1)) } else { (ROUNDS, COMPARED, ROUND_EVERY) };
    let scale = Scale::base(setup.quick);
    let mut server = Server::start(setup).await?;
    let fleet = scale.set_up(&server).await?;
    let control = Server::start(setup).await?;
    let control_fleet = Scale { agents: CONTROL_AGENTS, ..scale }.set_up(&control).await?;
    let pipeline = pipeline_name(0);
    let mut clients = clients(&server).await?;
    clients.add_developer(server.api()?, pipeline.clone(), BUILD_EVERY);
    // Two releases in turns: what differs between rounds is their number alone.
    let releases = [format!("{pipeline}@1"), server.push(&pipeline, &rolling(0, 0), "second").await?];
    let mut rounds = Vec::new();
    let began = tokio::time::Instant::now();
    for number in 0..count {
        sleep_until(began + every * number as u32).await;
        let release = &releases[(number + 1) % 2];
        let round = round(&server, &control, &fleet, scale.agents, release, every / 2 / (2 * SPREAD_READS)).await;
        let round = round.map_err(|error| error.context(server.condition()))?;
        eprintln!("round {}: {round:.2?}, {:?}", number + 1, clients.totals());
        rounds.push(round);
    }
    fleet.stop().await;
    server.stop().await?;
    control_fleet.stop().await;
    control.stop().await?;

    let (first, last) = (&rounds[compared..2 * compared], &rounds[count - compared..]);
    let note = format!(
        "{} agents, {count} rollouts and {} builds in {} min; peer: the beginning",
        scale.agents,
        clients.totals().builds,
        began.elapsed().as_secs() / 60
    );
    for (case, of, unit) in FIGURES {
        let [ours, peer] = [last, first].map(|rounds| middle(&rounds.iter().map(of).collect::<Vec<_>>()));
        report.compared(case, &[Paired { ours, peer }], unit, Some(Goal::MaxRatio(FLAT)), &note)?;
    }
    Ok(())
}

async fn round(server: &Server, control: &Server, fleet: &Fleet, agents: u32, release: &str, pause: Duration) -> Result<Round> {
    let (id, all) = (release.parse()?, u64::from(agents));
    fleet.counters().clear_timeline();
    let began = Instant::now();
    let rollout = server.deploy(&pipeline_name(0), ENVIRONMENT, release).await?;
    fleet.counters().wait("changing all targets", WAIT_MAX, |_, timeline| timeline.release(&id).healthy.count >= all).await?;
    let rollout_ms = ms(began.elapsed());
    let state = server.ended(&rollout, WAIT_MAX).await?;
    ensure!(state == "deployed", "rollout {rollout} ended as {state}");

    let mut lists = Lists { ours: server.api()?.connect().await?, control: control.api()?.connect().await? };
    let until = Instant::now() + BACK_TO_BACK_FOR;
    let mut first = lists.read(None, |count| count >= FIRST_READS).await?;
    let usage = server.usage()?;
    first.extend(lists.read(None, |_| Instant::now() >= until).await?);
    let spread = lists.read(Some(pause), |count| count >= SPREAD_READS as usize).await?;
    Ok(Round {
        rollout_ms,
        first_list_ms: of_each_side(&first[..FIRST_READS], middle),
        mean_list_ms: of_each_side(&first, |times| times.iter().sum::<f64>() / times.len() as f64),
        spread_list_ms: of_each_side(&spread, middle),
        memory_mib: usage.anonymous / f64::from(1 << 20),
        descriptors: usage.descriptors - f64::from(agents),
    })
}

fn middle(values: &[f64]) -> f64 {
    median(values).unwrap_or_default()
}

fn of_each_side(reads: &[Paired], figure: fn(&[f64]) -> f64) -> Paired {
    let (ours, peer): (Vec<f64>, Vec<f64>) = reads.iter().map(|read| (read.ours, read.peer)).unzip();
    Paired { ours: figure(&ours), peer: figure(&peer) }
}

/// Connections to the server that is measured and to the control.
struct Lists {
    ours: Connection,
    control: Connection,
}

impl Lists {
    /// Times a list of targets on both in turns, each after a `pause`, until the number of pairs `is_enough`.
    async fn read(&mut self, pause: Option<Duration>, is_enough: impl Fn(usize) -> bool) -> Result<Vec<Paired>> {
        let mut reads = Vec::new();
        while !is_enough(reads.len()) {
            reads.push(Paired { ours: list_ms(&mut self.ours, pause).await?, peer: list_ms(&mut self.control, pause).await? });
        }
        Ok(reads)
    }
}

async fn list_ms(connection: &mut Connection, pause: Option<Duration>) -> Result<f64> {
    if let Some(pause) = pause {
        sleep(pause).await;
    }
    let began = Instant::now();
    let (status, _) = connection.send(Method::GET, "/v1/targets?limit=50", Default::default()).await?;
    ensure!(status == StatusCode::OK, "a list of targets was refused with {status}");
    Ok(ms(began.elapsed()))
}
