//! Drives recorders and the judge with seeded traffic.

use super::*;
use crate::{Arm, Limits, Outcome, Recorder, Shares, User};

const START_MS: u64 = 1_800_000_000_000;
const CANARY: Shares = Shares { weight: Weight(50_000), paired: Weight(500_000) };
const SWITCHED: Shares = Shares { weight: Weight::ALL, paired: Weight::ALL };

/// The share of failures and the usual latency in milliseconds.
type Behavior = (f64, f64);

const GOOD: Behavior = (0.002, 50.0);

/// One bake at 100 requests a second, through two gateways.
#[derive(Clone, Copy)]
struct Bake {
    rules: Rules,
    /// With 0, each request is a user of its own.
    users: usize,
    seconds: u64,
}

fn bake(shares: Shares, users: usize) -> Bake {
    Bake { rules: Rules { shares, limits: Limits::default(), round: 1, groups: 1, sequential: true }, users, seconds: 60 }
}

/// As on a busy machine, 3 % of the requests wait 150 ms longer.
fn outcome(random: &mut fastrand::Rng, (failures, ms): Behavior) -> Outcome {
    let ms = ms * (0.8 + 0.4 * random.f64()) + if random.f64() < 0.03 { 150.0 } else { 0.0 };
    Outcome { failed: random.f64() < failures, latency_us: Some((ms * 1000.0) as u64) }
}

impl Bake {
    /// The second in which the release was found worse, or the last one, and the finding then.
    fn run(self, seed: u64, new: impl Fn(u64) -> Behavior) -> (u64, Finding) {
        let mut random = fastrand::Rng::with_seed(seed);
        let users: Vec<u64> = (0..self.users).map(|_| random.u64(..)).collect();
        let mut gateways = [(); 2].map(|()| {
            let mut baseline = Totals::default();
            (0..150).for_each(|_| baseline.record(outcome(&mut random, GOOD)));
            Recorder::new(self.rules.shares, self.rules.limits, 0, baseline, START_MS)
        });
        let mut finding = Finding::Fine;
        for second in 0..self.seconds {
            for request in 0..100 {
                let user = User(random.choice(&users).copied().unwrap_or_else(|| random.u64(..)));
                let behavior = if self.rules.shares.arm(user) == Arm::New { new(second) } else { GOOD };
                gateways[random.usize(..2)].record(user, outcome(&mut random, behavior), START_MS + second * 1000 + request * 10);
            }
            let mut report = gateways[0].report();
            report.merge(&gateways[1].report());
            finding = judge(&report, &self.rules).finding;
            if matches!(finding, Finding::Worse(_)) {
                return (second + 1, finding);
            }
        }
        (self.seconds, finding)
    }

    /// The seconds within which at least 16 of 20 bakes find the symptom. Of 200 users, too few may be in the new arm.
    fn seconds_to_find(self, symptom: Symptom, new: Behavior) -> u64 {
        let found = |(seconds, finding)| if finding == Finding::Worse(symptom) { seconds } else { u64::MAX };
        let mut seconds: Vec<u64> = (0..20).map(|seed| found(self.run(seed, |_| new))).collect();
        seconds.sort_unstable();
        println!("{:?}, {} users, {new:?}: {seconds:?}", self.rules.shares, self.users);
        seconds[15]
    }
}

fn canaries() -> [Bake; 4] {
    let all_paired = Shares { paired: Weight::ALL, ..CANARY };
    [bake(CANARY, 0), bake(CANARY, 200), bake(all_paired, 0), bake(all_paired, 200)]
}

#[test]
fn failing_canary_is_worse_within_seconds() {
    for bake in canaries() {
        assert!(bake.seconds_to_find(Symptom::Errors, (0.5, 50.0)) <= 8);
        assert!(bake.seconds_to_find(Symptom::Errors, (0.1, 50.0)) <= 40);
    }
}

#[test]
fn slow_canary_is_worse_even_below_the_old_p99() {
    for bake in canaries() {
        assert!(bake.seconds_to_find(Symptom::Latency, (0.0, 150.0)) <= 20);
    }
}

#[test]
fn bad_release_with_all_the_traffic_is_worse_than_the_baseline() {
    let mut bake = bake(SWITCHED, 0);
    bake.rules.sequential = false;
    assert!(bake.seconds_to_find(Symptom::Errors, (0.5, 50.0)) <= 4);
    assert!(bake.seconds_to_find(Symptom::Latency, (0.0, 150.0)) <= 12);
}

#[test]
fn good_release_is_never_worse_or_suspect() {
    for bake in [bake(CANARY, 0), bake(CANARY, 200), bake(SWITCHED, 0)] {
        for seed in 0..30 {
            assert!(bake.run(seed, |_| GOOD).1 >= Finding::Leaning, "seed {seed}");
        }
    }
}

#[test]
fn one_stall_or_restart_is_not_worse() {
    for bake in [bake(CANARY, 0), bake(CANARY, 200), bake(SWITCHED, 0)] {
        for seed in 0..10 {
            let (_, finding) = bake.run(seed, |second| if (seed..seed + 3).contains(&second) { (1.0, 2000.0) } else { GOOD });
            assert!(!matches!(finding, Finding::Worse(_)), "seed {seed}");
        }
    }
}
