//! Runs builds and rollouts on three servers under one random fault after another, while runners
//! and agents are killed too. A service with data stores rows meanwhile, and must keep them all.
//!
//! `cargo xtask torture --seed N --minutes M` reproduces the order and the durations of the faults.
//! The seed does not determine which server leads.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread::{self, sleep},
    time::{Duration, Instant},
};

use crate::{
    faults::{Dice, number_from},
    harness::require_root,
    placement::Store,
    pusher::Version,
    servers::{CLOCK_JUMPS_MS, Servers, Setup},
    workload::{Finally, PIPELINES, Workload},
};

/// A name, and a function that injects the fault, lets it last, and ends it.
type Fault = (&'static str, fn(&mut Turn));

const SERVER_FAULTS: &[Fault] = &[
    ("killed leader", |turn| turn.kill(&[turn.leader])),
    ("killed follower", |turn| turn.kill(&[turn.follower])),
    ("killed all servers", |turn| turn.kill(&[1, 2, 3])),
    ("killed around a sync", |turn| {
        let points = [
            "storage::before_log_sync",
            "storage::after_log_sync",
            "raft::events_appended",
            "storage::after_state_commit",
        ];
        turn.servers.inject(turn.any, points[turn.dice.below(4) as usize], 1);
        turn.servers.wait_exit(turn.any);
        turn.servers.restart(turn.any);
    }),
    ("paused leader", |turn| turn.pause(turn.leader)),
    ("paused follower", |turn| turn.pause(turn.follower)),
    ("partition: leader isolated", |turn| {
        turn.servers.links().isolate(turn.leader);
        turn.last_and_heal();
    }),
    ("partition: split", |turn| {
        // Either the third server still reaches both others, or no server reaches any other.
        turn.servers.links().cut(turn.any, turn.third);
        if turn.dice.below(2) == 0 {
            turn.servers.links().isolate(6 - turn.any - turn.third);
        }
        turn.last_and_heal();
    }),
    ("partition: one-way", |turn| {
        let is_outgoing = turn.dice.below(2) == 0;
        for other in [turn.follower, turn.third] {
            let (from, to) = if is_outgoing { (turn.leader, other) } else { (other, turn.leader) };
            turn.servers.links().cut_one_way(from, to);
        }
        turn.last_and_heal();
    }),
    ("partition: flapping", |turn| {
        for _ in 0..5 {
            turn.servers.links().isolate(turn.any);
            turn.wait(100..1500);
            turn.servers.links().heal();
            turn.wait(50..500);
        }
    }),
    ("slow disk", |turn| {
        turn.servers.delay_disk(turn.any, 50 << turn.dice.below(7));
        turn.last();
        // The server's state may now be ahead of its log.
        if turn.dice.below(2) == 0 {
            turn.servers.restart(turn.any);
        }
        turn.servers.delay_disk(turn.any, 0);
    }),
    ("full disk", |turn| {
        turn.servers.fill_disk(turn.any);
        turn.last();
        turn.servers.free_disk(turn.any);
    }),
    ("clock jump", |turn| {
        turn.servers.set_clock(turn.any, CLOCK_JUMPS_MS[turn.dice.below(4) as usize]);
        turn.last();
        turn.servers.set_clock(turn.any, 0);
    }),
];

const FLEET_FAULTS: &[Fault] = &[
    ("killed runner", |turn| turn.kill_one_of("runner", 2)),
    ("killed agent", |turn| turn.kill_one_of("web", 3)),
];

/// The roles of the servers at the start of a fault.
struct Turn<'a> {
    servers: &'a Servers,
    dice: &'a mut Dice,
    leader: u64,
    follower: u64,
    third: u64,
    /// Either the leader or the follower.
    any: u64,
}

impl<'a> Turn<'a> {
    fn new(servers: &'a Servers, dice: &'a mut Dice) -> Self {
        let leader = servers.leader_among(&[1, 2, 3]);
        let follower = (leader + dice.below(2)) % 3 + 1;
        let any = if dice.below(2) == 0 { leader } else { follower };
        Self { servers, dice, leader, follower, third: 6 - leader - follower, any }
    }

    fn wait(&mut self, ms: std::ops::Range<u64>) {
        sleep(Duration::from_millis(ms.start + self.dice.below(ms.end - ms.start)));
    }

    /// Waits for the duration of a fault. One fault in eight lasts longer than the timeouts of
    /// proposals and connections.
    fn last(&mut self) {
        let ms = if self.dice.below(8) == 0 { 10_000..15_000 } else { 500..5000 };
        self.wait(ms);
    }

    fn last_and_heal(&mut self) {
        self.last();
        self.servers.links().heal();
    }

    fn kill(&mut self, servers: &[u64]) {
        for server in servers {
            self.servers.kill(*server);
        }
        self.last();
        for server in servers {
            self.servers.restart(*server);
        }
    }

    fn pause(&mut self, server: u64) {
        self.servers.pause(server);
        self.last();
        self.servers.resume(server);
    }

    fn kill_one_of(&mut self, kind: &str, count: u64) {
        let name = format!("{kind}-{}", 1 + self.dice.below(count));
        assert_eq!(self.servers.exit(name.as_str()), None, "{name} has ended by itself");
        self.servers.kill(name.as_str());
        self.wait(0..2000);
        self.servers.restart(name.as_str());
        self.wait(2000..10_000);
    }
}

/// Injects all `faults` in a random order, again and again until `end`, and each at least once.
fn inject(work: &Workload, faults: &[Fault], mut dice: Dice, end: Instant, recover: impl Fn()) {
    let mut left = Vec::new();
    for _ in (0..).take_while(|count| *count < faults.len() || Instant::now() < end) {
        if left.is_empty() {
            left = faults.to_vec();
        }
        let (name, fault) = left.swap_remove(dice.below(left.len() as u64) as usize);
        let mut turn = Turn::new(&work.servers, &mut dice);
        eprintln!(
            "{:.3} {name} (leader {}, follower {}, any {})",
            jiff::Timestamp::now(),
            turn.leader,
            turn.follower,
            turn.any
        );
        fault(&mut turn);
        work.ledger.lock().unwrap().injected(name, 1);
        recover();
        turn.wait(0..3000);
    }
}

#[test]
fn nothing_is_lost_repeated_or_noticed_by_users_under_random_faults() {
    require_root();
    let seed = number_from("SEED", 1);
    let length = Duration::from_secs(60 * number_from("MINUTES", 2));
    let faults = SERVER_FAULTS.iter().chain(FLEET_FAULTS).map(|(name, _)| *name);
    let kinds: Vec<_> = faults.chain(["API read", "API write", "API conditional write"]).collect();
    Workload::run(Setup { runners: 2, disk: Some("1g"), ..Setup::fleet() }, &kinds, |work| {
        let store = Store::with_rows(&work.servers.at(1));
        let home = store.target_of("web");
        let mut stored = Vec::new();
        let end = Instant::now() + length;
        let is_over = &AtomicBool::new(false);
        let dice = |thread: u64| Dice::new(seed * 8 + thread);
        let fail_together = || Finally(|| work.servers.at(1).give_up_if_panicking());
        thread::scope(|scope| {
            let _end = (fail_together(), Finally(|| is_over.store(true, Ordering::Relaxed)));
            scope.spawn(|| {
                for row in (0..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                    assert!(store.add(row), "row {row} was refused");
                    stored.push(row);
                    sleep(Duration::from_millis(200));
                }
            });

            for pipeline in 0..PIPELINES.len() {
                scope.spawn(move || {
                    let _end = fail_together();
                    let mut dice = dice(2 + pipeline as u64);
                    // The first push of one pipeline is bad, so that the shortest run has a
                    // rollback.
                    for number in
                        (4 * pipeline as u64..).take_while(|_| !is_over.load(Ordering::Relaxed))
                    {
                        work.push(pipeline, 1 + dice.below(3), Version::of(number));
                        work.assert_right_ending(pipeline, 1 + dice.below(3));
                    }
                });
            }

            scope.spawn(|| {
                let _end = fail_together();
                inject(work, FLEET_FAULTS, dice(1), end, || ());
            });
            inject(work, SERVER_FAULTS, dice(0), end, || {
                for server in 1..=3 {
                    work.servers.wait_ready(server);
                }
            });
        });

        assert!(!stored.is_empty());
        assert_eq!(store.rows(), Some(stored));
        assert_eq!(store.target_of("web"), home);
    });
}
