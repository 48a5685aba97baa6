//! Compares a server that has run for 30 days with the same server after its first day. Neither its
//! start nor any request may take longer.
//!
//! Both data directories are written by [`make`], so they hold what the product itself would have
//! left.

pub mod make;

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use hyper::{Method, StatusCode};
use swell_loadgen::api::Connection;
use tokio::time::Instant;

use self::make::{Size, pipeline};
use crate::{
    Setup,
    goal::Goal,
    process::folder,
    report::Report,
    sample::{Paired, ms},
    server::Server,
};

/// How often each request is measured.
const ROUNDS: usize = 20;

/// Names and paths of the requests. Each round asks for another pipeline, and for a build and a
/// rollout of another age.
const REQUESTS: [(&str, &str); 12] = [
    ("why, a build", "/v1/why/BUILD"),
    ("why, a rollout", "/v1/why/ROLLOUT"),
    ("builds", "/v1/builds?cursor=BUILD"),
    ("500 builds of a pipeline", "/v1/builds?pipeline=PIPELINE&limit=500"),
    ("open builds of a pipeline", "/v1/builds?pipeline=PIPELINE&state=open"),
    ("builds in a state that none has", "/v1/builds?state=timed-out&cursor=BUILD"),
    ("rollouts", "/v1/rollouts?cursor=ROLLOUT"),
    ("rollouts of a pipeline", "/v1/rollouts?pipeline=PIPELINE"),
    ("releases of a pipeline", "/v1/releases?pipeline=PIPELINE"),
    ("artifacts of a pipeline", "/v1/artifacts?pipeline=PIPELINE"),
    ("events of a build", "/v1/events?after=0.0&subject=build/BUILD"),
    ("metrics", "/metrics"),
];

/// A size that shows only that the benchmark works.
fn small() -> Size {
    Size { days: 30, builds: 1500, events: 20_000, releases: 150, seed: 1 }
}

pub async fn run(setup: &Setup, report: Report) -> Result<()> {
    report.versions(&[("swell-bench", env!("CARGO_PKG_VERSION").to_owned())]);
    let size = if setup.quick { small() } else { Size::default() };
    let old = measured(setup, size).await?;
    let young = measured(setup, size.first_day()).await?;
    let note = format!(
        "{} days, {} builds, {} events; peer: the first day",
        size.days, size.builds, size.events
    );

    for (old, young) in old.iter().zip(&young) {
        let rounds: Vec<Paired> = old
            .values
            .iter()
            .zip(&young.values)
            .map(|(ours, peer)| Paired { ours: *ours, peer: *peer })
            .collect();
        report.compared(old.case, &rounds, old.unit, old.goal, &note)?;
    }
    Ok(())
}

/// One figure, measured on one data directory.
struct Figure {
    case: &'static str,
    values: Vec<f64>,
    unit: &'static str,
    goal: Option<Goal>,
}

/// Writes a data directory with a history, and measures a server on it.
async fn measured(setup: &Setup, size: Size) -> Result<Vec<Figure>> {
    let kept = folder()?;
    make::make(&kept.path().join("data"), size).await.context("writing the history")?;
    crate::server::found(&setup.swell, &kept.path().join("data")).await?;
    let began = Instant::now();
    let mut server = Server::start_on(setup, kept).await?;
    let mut figures = vec![Figure {
        case: "start until ready",
        values: vec![ms(began.elapsed())],
        unit: "ms",
        goal: Some(Goal::Max(3_000.0)),
    }];

    let mut connection = server.api()?.connect().await?;
    for (case, path) in REQUESTS {
        let mut values = Vec::new();
        for round in 0..setup.rounds(ROUNDS) as u64 {
            let number = |count: u64| 1 + count * round / ROUNDS as u64;
            let build = format!("b{}", number(size.builds));
            let rollout = format!("r{}", number(size.releases));
            let path = path
                .replace("BUILD", &build)
                .replace("ROLLOUT", &rollout)
                .replace("PIPELINE", pipeline(round)?.as_str());
            values.push(ms(timed(&mut connection, &path).await?));
        }
        eprintln!("{case}: {values:.0?}");
        figures.push(Figure { case, values, unit: "ms", goal: Some(Goal::Max(50.0)) });
    }

    // Waits until the leader's first round of retention and archiving is over.
    tokio::time::sleep(Duration::from_secs(if setup.quick { 1 } else { 15 })).await;
    let resident = server.usage()?.resident / f64::from(1 << 20);
    figures.push(Figure {
        case: "resident memory",
        values: vec![resident],
        unit: "MiB",
        goal: Some(Goal::MaxRatio(1.5)),
    });

    server.kill().await?;
    for case in ["first snapshot, which hashes all files", "next snapshot"] {
        let data = server.data();
        let began = Instant::now();
        tokio::task::spawn_blocking(move || swell_raft::bulk::take_snapshot(&data)).await??;
        figures.push(Figure {
            case,
            values: vec![ms(began.elapsed())],
            unit: "ms",
            goal: Some(Goal::Max(2_000.0)),
        });
    }
    server.stop().await?;
    Ok(figures)
}

async fn timed(connection: &mut Connection, path: &str) -> Result<Duration> {
    let began = Instant::now();
    let (status, body) = connection.send(Method::GET, path, Default::default()).await?;
    ensure!(
        status == StatusCode::OK,
        "{path} was refused with {status}: {}",
        String::from_utf8_lossy(&body)
    );
    Ok(began.elapsed())
}
