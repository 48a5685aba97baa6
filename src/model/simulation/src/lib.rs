//! One seeded simulation of the rules: several environments and pipelines, agents that fail and
//! move, servers that fall silent, clocks that jump, gateways that lag, leaders that are deposed
//! and people who interfere. Each seed turns on some [features](features::Feature), such as
//! migrations, a database and restores. Every invariant is checked after every command. When the
//! faults stop, an operator follows the remedies, and the cluster must converge.
//!
//! To prove that the assertions work, tests plant bugs that the simulation must notice. A planted
//! bug either disables a check in the rules, or bypasses the rules.
//!
//! | invariant | asserted in | checks that are disabled | bugs that bypass the rules |
//! |---|---|---|---|
//! | 1 concurrency | `invariants/builds` | `Concurrency` | `Concurrency` |
//! | 2 one live attempt, at most four | `invariants/builds` | `LiveAttempt`, `Fence` | `TwoAttempts` |
//! | 3 old epochs | `invariants` | `Epoch` | `StaleEpoch` |
//! | 4 availability, zones | `invariants/availability` | `Availability`, `RollbackAvailability` | `Availability` |
//! | 5 verdicts, checks, bakes | `invariants/rollouts` | `Verdict` | `NoVerdict`, `UncheckedStep`, `WallClockAsBake` |
//! | 6 membership | `invariants/rollouts` | `Membership` | `Membership` |
//! | 7 complete rollbacks | `invariants/rollouts` | `EveryTargetReverted` | `EarlyEnd` |
//! | 8 quarantine | `invariants/rollouts` | `Quarantine` | `NoQuarantine` |
//! | 9 abort wins | `invariants`, `invariants/rollouts` | `Forward` | `WeakAbort` |
//! | 10 one event per transition | `invariants` | `BuildArrow` | `TwoEvents` |
//! | 11 releases, artifacts | `invariants/releases` | `ArtifactNeeded` | `Deleted`, `ChangedRelease` |
//! | 12 no request fails, even without servers | `history/gateways`, `invariants/fleet` | `LastInstancesStay`, `LostInstancesLeave` | `EarlyDrain`, `EagerGateway`, `OwnGatewaysOnly` |
//! | 13 effects that cannot be repeated | `ledger`, `invariants/services` | `TaskStartsOnce`, `TaskIdempotent` | |
//! | 14 only serving releases get traffic | `invariants/traffic` | `HealthyShare`, `WarmNeedsSplit` | `EarlyTraffic` |
//! | 15 failed releases keep no traffic | `invariants/traffic` | | `LateWithdrawal`, `ForgottenWithdrawal`, `TrustedSuspect` |
//! | 16 bound instances stay | `ledger` | `DataStays` | |
//! | 17 true health | `invariants/services` | `ServicesCount` | |
//! | 18 success is true | `invariants/outcomes` | `ReachesATarget` | |
//! | 19 old copies are fenced | `history/old_copies`, `invariants/outcomes` | `OldCopyFenced`, `UsersFenced`, `RemovedStaysOut` | |
//! | 20 desired states arrive | `history/fleet` | `ReleaseSize`, `SeparateFrames` | |
//! | 21 the way back | `history/exercises` | `WayBack` | |
//! | 22 remedies lead on | `history/operator` | `RestoredDataFound` | |
//! | 23 the newest snapshot stays | `invariants/data` | `NewestSnapshotKept` | |
//! | 24 one whole copy is in charge | `history/data`, `invariants/data` | `TransferAwaitsStop` | |
//! | 25 rehearsals decide, clones end | `invariants/clones`, `history/clones` | `RehearsalStops`, `RehearsalAfterApproval`, `ClonesExpire` | |
//! | 26 nothing meets a switch's migration | `invariants/clones`, `history/clones` | | |
//! | one order, one budget | `invariants/order` | | |
//! | drains without an outage | `history/exercises` | `Handover` | |
//! | accessories come first, and stay | `invariants/services` | `AccessoriesFirst` | |
//! | database files go only with consent | `history/exercises`, `invariants/services` | | |
//! | images follow sources, releases keep layers | `history/images`, `invariants/releases` | | |
//! | time | `invariants/time` | `Clock`, `ClockConfirmation` | `WallClockAsMonotonic` |
//! | newest reports | `invariants/fleet` | `ReportOrder` | `LateTruth` |
//! | lost targets | `invariants/fleet` | `ConnectedIsNotLost` | |
//! | sleeping rollouts | `asleep` | | |
//! | everything ends | `history/settle` | | `Stuck` |
//!
//! Environment variables control a run:
//! - `SEEDS=N` runs N histories.
//! - `SEED=N` runs the history with seed N.
//! - `SEED=N HISTORIES=M` runs M histories from seed N on, as `cargo xtask simulate` does in an
//!   optimized build.
//! - `TRACE=N` prints the last N commands of a failure.

#![cfg(test)]
#![allow(clippy::unwrap_used)]

mod agent;
mod asleep;
mod commands;
mod coverage;
mod features;
mod gateway;
mod history;
mod identities;
mod invariants;
mod ledger;
mod plant;
mod random;
mod server;
mod snapshot;
mod state;
mod trace;

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
    thread,
};

use self::{
    coverage::{Arrow, HAPPENINGS, arrows},
    features::{Feature, Features},
    history::History,
    plant::Plant,
};

/// A fast allocator, because a history spends most of its time on small allocations.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Number of failed histories after which a run starts no further history.
const FAILURES_MAX: usize = 50;

/// Number of histories between two lines of progress.
const PROGRESS_EVERY: u64 = 1000;

/// Number of histories to run, unless an environment variable sets it.
const HISTORIES: u64 = 100;

/// Number of histories that cover nearly every transition.
const MANY: u64 = 2000;

/// Number of histories within which a planted bug must be noticed. `COMMANDS_OF_PLANTS` has their
/// lengths.
const HISTORIES_OF_PLANTS: u64 = 400;
const COMMANDS_OF_PLANTS: [usize; 2] = [120, 250];

/// Minimum number of commands that a history applies before its faults stop.
fn commands(seed: u64) -> usize {
    [60, 120, 120, 250, 250, 250][(seed / 12 % 6) as usize]
}

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| text.parse().unwrap())
}

/// Coverage and failures of all histories together.
#[derive(Default)]
struct Seen {
    arrows: BTreeSet<Arrow>,
    happened: BTreeMap<&'static str, usize>,
    rejected: BTreeMap<&'static str, usize>,
    kinds: BTreeSet<String>,
    histories: u64,
    applied: usize,
    failures: BTreeMap<u64, String>,
}

impl Seen {
    fn add(&mut self, mut history: History) {
        self.arrows.append(&mut history.checks.transitions);
        self.kinds.append(&mut history.kinds);
        self.histories += 1;
        self.applied += history.applied;
        for (what, count) in history.happened {
            *self.happened.entry(what).or_default() += count;
        }
        for (code, count) in history.rejected {
            *self.rejected.entry(code).or_default() += count;
        }
    }
}

fn threads() -> usize {
    thread::available_parallelism().map_or(1, |threads| threads.get())
}

/// Runs a history. A panic counts as a failure of the history, so that its seed is reported.
fn outcome(history: &mut History, length: usize) -> Result<(), String> {
    catch_unwind(AssertUnwindSafe(|| history.run(length)))
        .unwrap_or_else(|_| Err("it panicked".to_owned()))
        .map_err(|why| trace::shorten(&why))
}

/// Runs histories on every processor, until [`FAILURES_MAX`] have failed. Prints failures and
/// progress as they come.
fn run(first: u64, count: u64) -> Seen {
    let next = AtomicU64::new(0);
    let seen = Mutex::new(Seen::default());
    thread::scope(|scope| {
        for _ in 0..threads() {
            scope.spawn(|| {
                loop {
                    let seed = first.wrapping_add(next.fetch_add(1, Ordering::Relaxed));
                    if seed.wrapping_sub(first) >= count {
                        return;
                    }

                    let mut history = History::new(seed, None);
                    let outcome = outcome(&mut history, commands(seed));
                    let mut seen = seen.lock().unwrap();
                    if let Err(why) = outcome {
                        println!("seed {seed} failed: {why:.500} {:?}", history.features);
                        seen.failures.insert(seed, why);
                    }

                    seen.add(history);
                    if seen.histories.is_multiple_of(PROGRESS_EVERY) {
                        println!(
                            "{} of {count} histories, {} failed",
                            seen.histories,
                            seen.failures.len()
                        );
                    }

                    if seen.failures.len() >= FAILURES_MAX {
                        next.store(count, Ordering::Relaxed);
                    }
                }
            });
        }
    });
    seen.into_inner().unwrap()
}

/// Finds the shortest failing history for `seed`, and describes it with its last commands.
fn shrunk(seed: u64, failure: &str) -> String {
    // A shorter history may fail for another reason, which would be misleading.
    let kind = |why: &str| Vec::from_iter(why.split(' ').take(3).map(str::to_owned));
    let lengths = [commands(seed) / 4, commands(seed)];
    for length in lengths {
        let mut history = History::new(seed, None);
        history.trace.length = number("TRACE").map_or(history.trace.length, |count| count as usize);
        if let Err(why) = outcome(&mut history, length)
            && kind(&why) == kind(failure)
        {
            return format!(
                "after {} commands, faults for {length}: {why}\n{}{}",
                history.applied,
                history.trace.lines(),
                history.summary()
            );
        }
    }
    "it does not fail again".to_owned()
}

#[test]
fn invariants_hold_in_every_history_and_everything_ends() {
    let first = number("SEED");
    let default = if first.is_some() { 1 } else { number("SEEDS").unwrap_or(HISTORIES) };
    let first = first.unwrap_or(0);
    let count = number("HISTORIES").unwrap_or(default);
    let seen = run(first, count);
    if let Some((seed, why)) = seen.failures.first_key_value() {
        let failed = format!(
            "{} of {} histories failed: {:?}",
            seen.failures.len(),
            seen.histories,
            seen.failures.keys()
        );
        panic!(
            "{failed}\n{why}\nto repeat: cargo xtask simulate --seed {seed} --histories 1\n{}",
            shrunk(*seed, why)
        );
    }

    let all = arrows();
    let missed: Vec<_> = all.difference(&seen.arrows).collect();
    let share = 100 * (all.len() - missed.len()) / all.len();
    let Seen { applied, rejected, happened, .. } = &seen;
    println!(
        "{count} histories, {applied} commands, {share} % of {} transitions; rejected: {rejected:?}",
        all.len()
    );
    println!("happened: {happened:?}");
    println!("not seen: {missed:?}");

    // A few faults and commands are so rare that only a run of many histories reaches them.
    let most = if count >= MANY { 0 } else { 2 };
    let never = commands::never_applied(&seen.kinds);
    println!("not applied: {never:?}");
    assert!(count < HISTORIES || never.len() <= most, "commands never applied: {never:?}");
    let excused = commands::needlessly_excused(&seen.kinds);
    assert!(excused.is_empty(), "take these off the list of commands not simulated: {excused:?}");

    let unknown: Vec<_> = happened.keys().filter(|what| !HAPPENINGS.contains(what)).collect();
    assert!(unknown.is_empty(), "not in the list of what can happen: {unknown:?}");
    let never: Vec<_> = HAPPENINGS.iter().filter(|what| !happened.contains_key(*what)).collect();
    assert!(count < HISTORIES || never.len() <= most, "never happened: {never:?}");

    let least = if count >= MANY { 96 } else { 85 };
    assert!(
        count < HISTORIES || share >= least,
        "only {share} % of the transitions were covered; not {missed:?}"
    );
}

#[test]
fn one_history_holds_a_canary_a_migration_a_database_a_drain_a_rotation_and_a_restore() {
    use Feature::{Accessory, Migrations, Placement, Restore, Secrets};
    let features = Features::of(&[Migrations, Accessory, Placement, Secrets, Restore]);
    let story = [
        "traffic raised for a canary",
        "migration run",
        "accessory applied",
        "target drained",
        "secret rotated",
        "cluster restored",
    ];

    let holds_all = |seed| {
        let mut history = History::with_features(seed, None, features.clone());
        assert_eq!(outcome(&mut history, 250), Ok(()), "seed {seed}");
        story.iter().all(|what| history.happened.contains_key(what))
    };
    assert!((0..50).any(holds_all));
}

#[test]
fn every_planted_bug_is_noticed() {
    let one = std::env::var("PLANT").ok();
    let is_chosen =
        |plant: &Plant| one.as_ref().is_none_or(|one| format!("{plant:?}").contains(one.as_str()));
    let chosen: Vec<Plant> = Plant::ALL.iter().copied().filter(is_chosen).collect();
    let next = AtomicU64::new(0);
    let unnoticed = Mutex::new(Vec::new());
    let try_next = || {
        let plant = *chosen.get(next.fetch_add(1, Ordering::Relaxed) as usize)?;
        let length = COMMANDS_OF_PLANTS[usize::from(plant.needs_long_histories())];
        let run = |seed| History::new(seed, Some(plant)).run(length).err().map(|why| (seed, why));
        // A bug may break other invariants as well. Only a failure of the invariant that it targets
        // counts.
        let noticed = (0..HISTORIES_OF_PLANTS)
            .filter_map(run)
            .find(|(_, why)| why.starts_with(plant.notice()));
        match noticed {
            Some((seed, why)) => println!(
                "{plant:?}: {} histories: {:.200}",
                seed + 1,
                why.lines().next().unwrap_or_default()
            ),
            None => unnoticed.lock().unwrap().push(plant),
        }
        Some(())
    };

    thread::scope(|scope| {
        for _ in 0..threads() {
            scope.spawn(|| while try_next().is_some() {});
        }
    });
    let unnoticed = unnoticed.into_inner().unwrap();
    assert!(unnoticed.is_empty(), "not noticed: {unnoticed:?}");
}
