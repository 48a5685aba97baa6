//! The setting for fault tests: several pipelines that deploy to one fleet, while users request all
//! their pages.

use crate::{
    faults::Ledger,
    harness::{Conditions, Dev},
    pusher::{Pusher, Version},
    spare_gateway::SpareGateway,
    traffic::Traffic,
};

pub struct Scene {
    dev: Dev,
    spare: SpareGateway,
    pushers: Vec<Pusher>,
    /// The users who send requests to the gateway of `dev`.
    users: Option<Traffic>,
    pub ledger: Ledger,
}

impl Scene {
    /// Starts three targets that serve this many `pipelines`. `kinds` are the faults that the test
    /// must inject.
    pub fn set_up(pipelines: usize, conditions: Conditions, kinds: &[&'static str]) -> Self {
        let dev = Dev::start_under(3, conditions);
        dev.ok(&["env", "create", "production"]);
        let spare = SpareGateway::start(&dev);
        let pushers =
            (1..=pipelines).map(|number| Pusher::new(&dev, &format!("shop-{number}"))).collect();
        let mut scene = Self { dev, spare, pushers, users: None, ledger: Ledger::of(kinds) };
        scene.push(0, pipelines, |_, _, _| ());
        let hosts: Vec<String> = scene.pushers.iter().map(|pusher| pusher.host.clone()).collect();
        scene.users = Some(Traffic::start_on_all(scene.dev.gateway, &hosts, 2));
        scene
    }

    /// Pushes concurrently to one pipeline for each of `seeds`, while `disturb` injects faults.
    /// Every push must reach its expected outcome, and no user may notice anything.
    #[track_caller]
    pub fn push_each(
        &mut self,
        seeds: std::ops::Range<u64>,
        disturb: impl FnOnce(&Dev, &mut SpareGateway, &mut Ledger),
    ) {
        self.push(seeds.start, seeds.count(), disturb);
    }

    #[track_caller]
    fn push(
        &mut self,
        first: u64,
        count: usize,
        disturb: impl FnOnce(&Dev, &mut SpareGateway, &mut Ledger),
    ) {
        let Self { dev, spare, pushers, users, ledger } = self;
        let dev = &*dev;
        std::thread::scope(|scope| {
            for (pusher, seed) in pushers.iter_mut().zip(first..).take(count) {
                let version = if users.is_some() { Version::of(seed) } else { Version::Good };
                scope.spawn(move || pusher.push(dev, seed, version));
            }
            disturb(dev, spare, ledger);
        });

        for pusher in pushers.iter_mut().take(count) {
            ledger.ended(pusher.assert_right_ending(dev, &[dev.gateway, spare.address]));
        }
        if let Some(users) = users {
            let met = users.so_far();
            ledger.users_met(&met);
            let requests = met.requests();
            let failures = met.failures.len();
            let first_ones = &met.failures[..failures.min(20)];
            assert_eq!(
                failures, 0,
                "seeds from {first}: of {requests} requests, these failed first: {first_ones:#?}"
            );
        }
    }

    /// Stops everything. Asserts that nothing is left behind, and that every required kind of fault
    /// was injected.
    #[track_caller]
    pub fn finish(mut self) {
        if let Some(users) = self.users.take() {
            self.ledger.users_met(&users.stop());
        }
        self.ledger.assert_complete();
        self.spare.stop();
        self.dev.stop();
        assert_eq!(self.dev.left_behind(), Vec::<String>::new());
    }
}

impl Drop for Scene {
    fn drop(&mut self) {
        if let Some(users) = self.users.take() {
            self.ledger.users_met(&users.stop());
        }
    }
}
