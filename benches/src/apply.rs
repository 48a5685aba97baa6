//! Measures the cost of applying one command as the fleet grows: records read, bytes written and
//! time, at 1,000, 10,000 and 50,000 targets.
//!
//! The state is in RocksDB. The time covers the rules and their reads. The cost of writing the
//! batch follows from the bytes.
//!
//! First the fleet grows while the environment keeps its size, and no command may cost more. Then
//! the environment grows with the fleet, and the steps that check a whole rollout may not cost more
//! per target (docs/adr/0010-what-the-steps-of-a-rollout-read.md).

mod commands;
pub mod world;

use anyhow::{Context as _, Result};

use self::{
    commands::{COMMANDS, Growth},
    world::World,
};
use crate::{
    Setup,
    goal::Goal,
    report::Report,
    sample::{Paired, ms},
};

/// Targets at 1 ×, 10 × and 50 ×.
const SIZES: [u32; 3] = [1_000, 10_000, 50_000];

/// How often each command is applied to the same state.
const ROUNDS: usize = 101;

/// The factor by which a command may slow down and still count as constant time. A lookup in a
/// larger table takes a few more steps.
const FLAT: f64 = 1.5;

pub async fn run(setup: &Setup, report: Report) -> Result<()> {
    report.versions(&[]);
    let sizes = if setup.quick { [200, 400, 600] } else { SIZES };
    let rounds = setup.rounds(ROUNDS);
    let both = move || {
        measure(&report, sizes.map(|fleet| (fleet, sizes[0])), rounds)?;
        measure(&report, [sizes[0], sizes[2]].map(|fleet| (fleet, fleet)), rounds)
    };
    tokio::task::spawn_blocking(both).await.context("a measurement panicked")?
}

/// Applies every command to clusters of these `sizes` of fleet and environment, and compares each
/// cluster with the first.
fn measure<const N: usize>(report: &Report, sizes: [(u32, u32); N], rounds: usize) -> Result<()> {
    let mut worlds = sizes
        .iter()
        .map(|(fleet, members)| World::new(*fleet, *members))
        .collect::<Result<Vec<_>>>()?;
    for (name, growth, prepare) in COMMANDS {
        let actions = worlds.iter_mut().map(prepare).collect::<Result<Vec<_>>>().context(*name)?;
        let smallest = &worlds[0];
        let its_action = &actions[0];
        for (world, action) in worlds.iter().zip(&actions).skip(1) {
            let round = |_| {
                Ok(Paired {
                    ours: ms(world.time(action)?) * 1000.0,
                    peer: ms(smallest.time(its_action)?) * 1000.0,
                })
            };
            let times = (0..rounds).map(round).collect::<Result<Vec<_>>>().context(*name)?;
            let [ours, peer] = [world.count(action)?, smallest.count(its_action)?].map(|counts| {
                format!(
                    "{} read, {} B written",
                    counts.gets + counts.scanned_records,
                    counts.written_bytes
                )
            });

            let factor = match growth {
                Growth::None => 1,
                Growth::Environment => world.members / smallest.members,
            };
            let case = format!("{name}, {} of {} targets", world.members, world.fleet);
            let note = format!("{ours}; at {}: {peer}", smallest.fleet);
            report.compared(
                &case,
                &times,
                "µs",
                Some(Goal::MaxRatio(FLAT * f64::from(factor))),
                &note,
            )?;
        }

        for (world, action) in worlds.iter_mut().zip(actions) {
            world.apply(action)?;
        }
    }
    Ok(())
}
