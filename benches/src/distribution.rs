//! Measures how long an artifact takes to reach real agents, and 50,000 targets in the simulator.
//! Both are compared with the lower bound for any protocol.

#[path = "../../tests/system/network.rs"]
#[allow(dead_code, clippy::unwrap_used, reason = "it belongs to the system tests")]
mod network;
mod real;
mod simulator;
mod torrent;

use anyhow::Result;

use self::simulator::Scenario;
use crate::{Setup, goal::Goal, report::Report, sample::Paired};
use swell_wire::distribution::UPLOAD_RATE;

const GIGABIT: f64 = 125e6;

/// 200 MB for five regions of four zones. Targets have links of 1 Gbit/s and the default cap;
/// servers and caches have 10 Gbit/s.
const FLEET: Scenario = Scenario {
    pieces: 191,
    piece_bytes: (1 << 20) as f64,
    regions: 5,
    zones_each: 4,
    targets_each: 2500,
    has_caches: true,
    origin_rate: 10.0 * GIGABIT,
    cache_rate: 10.0 * GIGABIT,
    upload_rate: UPLOAD_RATE.0 as f64,
    download_rate: GIGABIT,
    slow_one_in: 20,
    dead_one_in: 50,
    fetching_one_in: 1,
    is_direct: false,
};

pub async fn run(setup: &Setup, report: Report) -> Result<()> {
    real::run(setup, &report).await?;
    let fleet = if setup.quick { Scenario { targets_each: 10, ..FLEET } } else { FLEET };
    let early = fleet.run();
    let seconds = |ms: u64| ms as f64 / 1000.0;
    let time = Paired { ours: seconds(early.last_ms), peer: fleet.bound_ms() / 1000.0 };
    let note =
        "the peer is the bound; 5 % of the targets are ten times slower, and 2 % fall silent";
    report.compared(
        "simulated: 200 MB to 50,000 targets",
        &[time],
        "s",
        Some(Goal::MaxRatio(1.3)),
        note,
    )?;

    report.alone(
        "simulated: from the origin to each region",
        &[early.origin_copies],
        "copies",
        Some(Goal::Max(1.1)),
        "",
    )?;
    report.alone(
        "simulated: from the cache to each zone",
        &[early.cache_copies],
        "copies",
        Some(Goal::Max(3.0)),
        "",
    )?;

    let canary = Scenario { fetching_one_in: 100, is_direct: true, ..fleet }.run();
    let note = format!(
        "the first has it after {:.1} s; unpacking and starting come on top",
        seconds(canary.first_ms)
    );
    report.alone(
        "simulated: 200 MB to a canary of 500",
        &[seconds(canary.last_ms)],
        "s",
        Some(Goal::Max(30.0)),
        &note,
    )?;

    let rollback = Scenario { is_direct: true, ..fleet }.run();
    let note = "no target has the artifact";
    report.alone(
        "simulated: a rollback of 50,000 targets",
        &[seconds(rollback.last_ms)],
        "s",
        Some(Goal::Max(120.0)),
        note,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simulated_fleet_with_slow_and_dead_peers_takes_one_copy_for_each_region() {
        let fleet = Scenario { pieces: 48, regions: 2, zones_each: 2, targets_each: 50, ..FLEET };
        let spread = fleet.run();
        assert!(
            (1.0..3.0).contains(&(spread.last_ms as f64 / fleet.bound_ms())),
            "{spread:?}, bound {}",
            fleet.bound_ms()
        );
        assert!(
            (0.99..1.01).contains(&spread.origin_copies) && spread.cache_copies <= 3.0,
            "{spread:?}"
        );
    }
}
