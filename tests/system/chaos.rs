//! Sends kill -9 to the server, runner, gateway, agent, shim and instance at random moments of
//! pushes, builds and rollouts. Each push must reach its expected outcome, no user may notice
//! anything, and nothing may be left behind.
//!
//! `SEED=N SEEDS=5 cargo nextest run --workspace --all-features -P long -E 'test(/^chaos/)'`
//! repeats the round that began with seed N.

use std::time::{Duration, Instant};

use crate::{
    faults::{Dice, Victim, number_from},
    harness::{Conditions, require_root},
    scene::Scene,
};

/// How many pushes are tried unless `SEEDS` says otherwise.
const SEEDS: u64 = 30;

/// The number of concurrent pushes. Each kill hits all of them, each at a different step.
const PIPELINES: u64 = 5;

/// The time window for kills, from the start of the pushes until their last rollout is about to
/// end.
const KILLED_WITHIN_MS: u64 = 9_000;

#[test]
fn pushes_end_right_and_users_notice_nothing_whatever_is_killed() {
    require_root();
    let first = number_from("SEED", 1);
    let seeds = number_from("SEEDS", SEEDS);
    let mut scene = Scene::set_up(
        PIPELINES.min(seeds) as usize,
        Conditions::default(),
        &Victim::ALL.map(Victim::name),
    );
    let end = first + seeds;

    for seed in (first..end).step_by(PIPELINES as usize) {
        let mut dice = Dice::new(seed);
        // Kills one process of each kind, and the server twice.
        let mut plan: Vec<(u64, Victim)> = Victim::ALL
            .into_iter()
            .chain([Victim::Server])
            .map(|victim| (dice.below(KILLED_WITHIN_MS), victim))
            .collect();
        plan.sort_by_key(|(moment, _)| *moment);
        let target = format!("web-{}", 1 + seed / PIPELINES % 3);
        eprintln!("seed {seed}: kills on {target} after ms {plan:?}");
        scene.push_each(seed..end.min(seed + PIPELINES), |dev, spare, ledger| {
            let began = Instant::now();
            for (moment, victim) in plan {
                std::thread::sleep(Duration::from_millis(moment).saturating_sub(began.elapsed()));
                ledger.injected(victim.name(), victim.kill(dev, spare, &target, &mut dice).into());
            }
        });
    }
    scene.finish();
}
