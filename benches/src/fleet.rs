//! Measures one server with 17,000 agents: memory, processor time, rollouts, rollbacks, and
//! recovery from a kill. The agents' sessions are real, and their instances are simulated in this
//! process.
//!
//! A second run adds 33,000 more targets, 20 pipelines and 500 open rollouts, which must not make
//! any step much slower. A third run repeats the first over TLS.

pub mod generator;
mod measure;
pub mod scale;
pub mod three_servers;

use std::time::Duration;

use anyhow::Result;

use self::{
    measure::{Figure, figures},
    scale::{GATEWAYS, Scale, WATCHERS},
};
use crate::{Setup, goal::Goal, report::Report, sample::Paired};

/// How long any step may take before the benchmark gives up.
pub const WAIT_MAX: Duration = Duration::from_secs(600);

pub async fn run(setup: &Setup, report: Report) -> Result<()> {
    report.versions(&[("swell-loadgen", env!("CARGO_PKG_VERSION").to_owned())]);
    let base = Scale::base(setup.quick);
    let alone = figures(setup, base).await?;
    for Figure { case, value, unit, goal } in &alone {
        report.alone(
            case,
            &[*value],
            unit,
            Some(*goal),
            &format!("{} agents, {GATEWAYS} gateways, {WATCHERS} watchers", base.agents),
        )?;
    }

    let large = Scale::large(setup.quick);
    let note = format!(
        "{} agents of {} targets, {} pipelines, {} open rollouts, beside the figure above",
        large.agents,
        large.agents + large.others,
        large.pipelines,
        large.open_rollouts()
    );

    for (with, without) in figures(setup, large).await?.iter().zip(&alone) {
        let pair = Paired { ours: with.value, peer: without.value };
        report.compared(
            &format!("{}, large", with.case),
            &[pair],
            with.unit,
            Some(Goal::MaxRatio(1.5)),
            &note,
        )?;
        report.alone(
            &format!("{}, large", with.case),
            &[with.value],
            with.unit,
            Some(with.goal),
            "by itself",
        )?;
    }

    for Figure { case, value, unit, goal } in
        figures(setup, Scale { is_encrypted: true, ..base }).await?
    {
        report.alone(
            &format!("{case}, over TLS"),
            &[value],
            unit,
            Some(goal),
            &format!("{} agents that joined", base.agents),
        )?;
    }
    Ok(())
}
