//! The time from a change of a feature flag until every agent has it. The agents' sessions are
//! real, and the agents are simulated in this process.

use std::{
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use serde_json::json;

use crate::{
    Setup,
    fleet::{
        WAIT_MAX,
        scale::{ENVIRONMENT, Scale, pipeline_name},
    },
    goal::Goal,
    report::Report,
    server::Server,
};

const AGENTS: u32 = 10_000;

/// Changes one flag five times.
pub async fn run(setup: &Setup, report: Report) -> Result<()> {
    report.versions(&[("swell-loadgen", env!("CARGO_PKG_VERSION").to_owned())]);
    let server = Server::start(setup).await?;
    let agents = if setup.quick { 200 } else { AGENTS };
    let fleet = Scale { agents, pipelines: 0, ..Scale::base(setup.quick) }.set_up(&server).await?;
    server.create_pipeline(&pipeline_name(0)).await?;

    let api = server.api()?;
    let path = format!("/v1/pipelines/{}/flags/checkout", pipeline_name(0));
    let mut times = Vec::new();
    for round in 1..=5 {
        let variants = json!({ "on": format!("{round}%"), "off": format!("{}%", 100 - round) });
        let began = Instant::now();
        api.post(&path, &json!({ "environment": ENVIRONMENT, "variants": variants })).await?;
        while fleet.counters().flag_frames.load(Ordering::Relaxed) < round * u64::from(agents) {
            ensure!(began.elapsed() < WAIT_MAX, "some agents never got the flag");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        times.push(began.elapsed().as_secs_f64());
    }

    fleet.stop().await;
    server.stop().await?;
    report.alone(
        "a changed flag reaches all agents",
        &times,
        "s",
        Some(Goal::Max(2.0)),
        &format!("{agents} agents, one server"),
    )
}
