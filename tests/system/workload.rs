//! A workload on three servers: two pipelines serve on a fleet, users request their pages, and
//! clients of each server use one register.
//!
//! It checks the invariants that must hold under any fault. The tests inject the faults.

use std::{
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use crate::{
    faults::{Dice, Ledger},
    harness::Client,
    pusher::{Pusher, Version, host},
    register::Register,
    servers::{Servers, Setup},
    traffic::Traffic,
};

pub const PIPELINES: [&str; 2] = ["shop", "blog"];

pub struct Workload {
    pub servers: Servers,
    pub register: Register,
    pub ledger: Mutex<Ledger>,
    pushers: [Mutex<Pusher>; 2],
    versions: AtomicU64,
}

/// Runs a closure when the scope ends, even during a panic.
pub struct Finally<F: Fn()>(pub F);

impl<F: Fn()> Drop for Finally<F> {
    fn drop(&mut self) {
        self.0();
    }
}

impl Workload {
    /// Deploys a first version, runs `disturb` while users and clients are active, and checks the
    /// invariants. `disturb` must heal what it breaks, and record each of `kinds` in the ledger.
    pub fn run(setup: Setup, kinds: &[&'static str], disturb: impl FnOnce(&Self)) {
        let servers = Servers::start(Setup { links: true, ..setup });
        let first = servers.at(1);
        let pushers = PIPELINES.map(|name| Mutex::new(Pusher::new(&first, name)));
        let register = Register::create(&first);
        let ledger = Mutex::new(Ledger::of(kinds));
        let work = &Self { servers, register, ledger, pushers, versions: AtomicU64::new(1) };
        for pipeline in 0..PIPELINES.len() {
            work.push(pipeline, 1, Version::Good);
        }
        work.assert_right_endings(1);

        let users = Traffic::start_on_all(first.gateway, &PIPELINES.map(host), 1);
        let is_over = &AtomicBool::new(false);
        std::thread::scope(|scope| {
            let _end = Finally(|| is_over.store(true, Ordering::Relaxed));
            for server in work.servers.numbers() {
                scope.spawn(move || {
                    work.use_register(&work.servers.at(server), Dice::new(server), is_over)
                });
            }
            disturb(work);
            work.servers.assert_all_run();
            first.wait_for_agents(3);
        });
        let met = users.stop();
        let mut ledger = work.ledger.lock().unwrap();
        ledger.users_met(&met);
        assert!(
            met.failures.is_empty(),
            "users noticed, first: {:?}",
            &met.failures[..met.failures.len().min(20)]
        );
        for server in work.servers.numbers() {
            work.register.read_until_answered(&work.servers.at(server));
            work.register.write_until_acknowledged(&work.servers.at(server));
            for pusher in &work.pushers {
                pusher.lock().unwrap().assert_nothing_repeated(&work.servers.at(server));
            }
        }
        work.register
            .check()
            .and_then(|()| work.servers.compare_chains())
            .unwrap_or_else(|why| panic!("{why}"));
        let log = first.log();
        assert_eq!(log.lines().find(|line| line.contains("panicked at")), None);
        for kind in work.register.kinds() {
            ledger.injected(kind, 1);
        }
        ledger.assert_complete();
    }

    fn use_register(&self, client: &Client, mut dice: Dice, is_over: &AtomicBool) {
        while !is_over.load(Ordering::Relaxed) {
            let choice = dice.below(3);
            let reading = if choice > 0 { self.register.read(client) } else { None };
            if choice < 2 {
                self.register.write(client, reading);
            }
            std::thread::sleep(Duration::from_millis(dice.below(200)));
        }
    }

    /// Pushes to one of [`PIPELINES`], and retries until `server` accepts the push.
    #[track_caller]
    pub fn push(&self, pipeline: usize, server: u64, version: Version) {
        let number = self.versions.fetch_add(1, Ordering::Relaxed);
        self.pushers[pipeline].lock().unwrap().push(&self.servers.at(server), number, version);
    }

    /// Asserts through `server` that the last push led to exactly one build and one rollout, with
    /// the expected outcome.
    #[track_caller]
    pub fn assert_right_ending(&self, pipeline: usize, server: u64) {
        let client = self.servers.at(server);
        let ending =
            self.pushers[pipeline].lock().unwrap().assert_right_ending(&client, &[client.gateway]);
        self.ledger.lock().unwrap().ended(ending);
    }

    #[track_caller]
    pub fn assert_right_endings(&self, server: u64) {
        for pipeline in 0..PIPELINES.len() {
            self.assert_right_ending(pipeline, server);
        }
    }
}
