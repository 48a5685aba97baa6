//! Drives recorders and the judge with seeded traffic.

use super::*;
use crate::{Arm, Limits, Outcome, Recorder, Shares, Totals, User, Weight, detectable_error_rate};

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
    /// Number of distinct users. With 0, each request comes from a new user.
    users: usize,
    seconds: u64,
}

fn bake(shares: Shares, users: usize) -> Bake {
    Bake {
        rules: Rules { shares, limits: Limits::default(), round: 1, groups: 1, sequential: true },
        users,
        seconds: 60,
    }
}

/// Draws one outcome. As on a busy machine, 3 % of the requests take 150 ms longer.
fn outcome(random: &mut fastrand::Rng, (failures, ms): Behavior) -> Outcome {
    let ms = ms * (0.8 + 0.4 * random.f64()) + if random.f64() < 0.03 { 150.0 } else { 0.0 };
    Outcome { failed: random.f64() < failures, latency_us: Some((ms * 1000.0) as u64) }
}

impl Bake {
    /// Runs the bake until the release is found worse or the bake ends. Returns that second and the
    /// finding.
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
                let behavior =
                    if self.rules.shares.arm(user) == Arm::New { new(second) } else { GOOD };
                gateways[random.usize(..2)].record(
                    user,
                    outcome(&mut random, behavior),
                    START_MS + second * 1000 + request * 10,
                );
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

    /// The number of seconds within which at least 16 of 20 bakes find the symptom. Not all 20 are
    /// required, because with only 200 users too few may be in the new arm.
    fn seconds_to_find(self, symptom: Symptom, new: Behavior) -> u64 {
        let found = |(seconds, finding)| {
            if finding == Finding::Worse(symptom) { seconds } else { u64::MAX }
        };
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
        // A small gap may be a warm-up until about 150 requests have shown no trend.
        assert!(bake.seconds_to_find(Symptom::Latency, (0.0, 150.0)) <= 45);
        assert!(bake.seconds_to_find(Symptom::Latency, (0.0, 900.0)) <= 20);
    }
}

/// The new release is 100 ms slower at first, and `lasting_ms` slower in the end.
fn warming(lasting_ms: f64) -> impl Fn(u64) -> Behavior {
    move |second| (0.0, 50.0 + lasting_ms + 100.0 * libm::exp(second as f64 / -50.0))
}

#[test]
fn release_that_warms_up_is_neither_worse_nor_suspect_while_it_does_or_afterward() {
    for seconds in [60, 240] {
        for seed in 0..5 {
            let finding = Bake { seconds, ..bake(CANARY, 0) }.run(seed, warming(0.0)).1;
            assert!(finding >= Finding::Leaning, "seed {seed}, {seconds} s: {finding:?}");
        }
    }
}

#[test]
fn release_that_is_still_slow_when_it_is_warm_is_worse() {
    let finding = Bake { seconds: 360, ..bake(CANARY, 0) }.run(1, warming(100.0)).1;
    assert_eq!(finding, Finding::Worse(Symptom::Latency));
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
fn one_stall_is_not_suspect_and_two_are_not_worse() {
    for bake in [bake(CANARY, 0), bake(CANARY, 200), bake(SWITCHED, 0)] {
        for seed in 0..10 {
            let stalls_every = |period: u64| {
                bake.run(seed, |second| {
                    if (seed..seed + 3).contains(&(second % period)) { (1.0, 2000.0) } else { GOOD }
                })
                .1
            };
            assert!(stalls_every(60) >= Finding::Leaning, "seed {seed}");
            assert!(!matches!(stalls_every(30), Finding::Worse(_)), "seed {seed}");
        }
    }
}

#[test]
fn release_that_breaks_late_is_still_worse() {
    for bake in [bake(CANARY, 0), bake(SWITCHED, 0)] {
        let (seconds, finding) = Bake { seconds: 140, ..bake }
            .run(1, |second| if second < 120 { GOOD } else { (0.5, 50.0) });
        assert!(seconds > 120 && finding == Finding::Worse(Symptom::Errors), "{finding:?}");
    }
}

#[test]
fn threshold_judge_only_suspects() {
    let mut bake = bake(CANARY, 0);
    bake.rules.sequential = false;
    assert_eq!(bake.run(1, |_| (0.2, 50.0)).1, Finding::Suspect(Symptom::Errors));
    assert_eq!(bake.run(1, |_| (0.0, 150.0)).1, Finding::Suspect(Symptom::Latency));
}

#[test]
fn higher_limits_tolerate_more() {
    let mut bake =
        Bake { seconds: 100, ..bake(Shares { weight: Weight(500_000), paired: Weight::ALL }, 0) };
    assert_eq!(bake.run(1, |_| (0.01, 50.0)).1, Finding::Worse(Symptom::Errors));
    assert_eq!(bake.run(1, |_| (0.0, 100.0)).1, Finding::Worse(Symptom::Latency));
    bake.rules.limits = Limits { error_rate: 20_000, p99: 3000 };
    assert!(bake.run(1, |_| (0.01, 100.0)).1 >= Finding::Leaning);
}

#[test]
fn few_requests_are_not_judged() {
    assert_eq!(Bake { seconds: 5, ..bake(CANARY, 0) }.run(1, |_| GOOD).1, Finding::TooFewRequests);
    assert_eq!(
        judge(&Report::default(), &bake(SWITCHED, 0).rules).finding,
        Finding::TooFewRequests
    );
}

/// The finding after `seconds` of one request per second, sent by `users` in turn.
fn finding_after(
    seconds: u64,
    shares: Shares,
    users: &[u64],
    fails: impl Fn(Arm) -> bool,
) -> Finding {
    let mut recorder = Recorder::new(shares, Limits::default(), 0, Totals::default(), START_MS);
    for (second, user) in
        (0..seconds).zip(users.iter().cycle().map(|id| User::of(&[0; 16], &id.to_le_bytes())))
    {
        recorder.record(
            user,
            Outcome { failed: fails(shares.arm(user)), latency_us: Some(1000) },
            START_MS + second * 1000,
        );
    }
    judge(&recorder.report(), &bake(shares, 0).rules).finding
}

#[test]
fn release_that_fails_all_of_its_few_requests_is_suspect_unless_the_old_one_does_too() {
    let half = Shares { weight: Weight(500_000), paired: Weight::ALL };
    let users = Vec::from_iter(0..12);
    assert_eq!(
        finding_after(60, half, &users, |arm| arm == Arm::New),
        Finding::Suspect(Symptom::Errors)
    );
    assert_eq!(finding_after(60, half, &users, |_| true), Finding::TooFewRequests);
}

#[test]
fn broken_release_with_all_the_traffic_is_worse_without_a_baseline() {
    assert_eq!(finding_after(50, SWITCHED, &[1], |_| true), Finding::Worse(Symptom::Errors));
}

#[test]
fn detectable_error_rate_is_found_in_most_bakes() {
    let rate = detectable_error_rate(6000, GOOD.0, CANARY, Limits::default()).unwrap();
    let found = |rate| {
        (0..40)
            .filter(|seed| {
                matches!(bake(CANARY, 0).run(*seed, |_| (rate, 50.0)).1, Finding::Worse(_))
            })
            .count()
    };
    let at_rate = found(rate);
    let at_a_third = found(rate / 3.0);
    assert!(at_rate >= 33 && at_a_third <= 20, "{rate}: {at_rate}, {at_a_third}");
}

/// The finding after a minute in which only one busy user of the new arm has failures.
fn finding_with_one_failing_user(baseline_errors: u64) -> Finding {
    let baseline = Totals { requests: 1000, errors: baseline_errors, ..Totals::default() };
    let mut recorder = Recorder::new(CANARY, Limits::default(), 0, baseline, START_MS);
    let mut random = fastrand::Rng::with_seed(1);
    for n in 0..6000 {
        let failed = n % 100 == 0;
        recorder.record(
            User(if failed { 0 } else { random.u64(..) }),
            Outcome { failed, latency_us: None },
            START_MS + n * 10,
        );
    }
    judge(&recorder.report(), &bake(CANARY, 0).rules).finding
}

#[test]
fn one_failing_user_is_suspect_only_if_the_baseline_had_no_such_errors() {
    assert_eq!(finding_with_one_failing_user(0), Finding::Suspect(Symptom::Errors));
    assert!(finding_with_one_failing_user(10) >= Finding::Leaning);
}

#[test]
fn hostile_report_and_rules_cause_no_panic() {
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..500 {
        let mut large = || [0, 1, 60, u64::MAX / 2, u64::MAX][random.usize(..5)];
        let mut totals = || serde_json::json!({"requests": large(), "errors": large(), "latencies": [large() as u8, [large(), large()]]});
        let mut report = serde_json::json!({"new": totals(), "paired": totals(), "rest": totals(), "baseline": totals()});
        let mut list = |name: &str, entry: &dyn Fn([u64; 8]) -> serde_json::Value| {
            report[name] = (0..6).map(|_| entry([(); 8].map(|()| large()))).collect();
        };
        list("marks", &|n| serde_json::json!([n[0], [n[1] as u32, n[2] as u32, n[3] as u32]]));
        list("draws", &|n| serde_json::json!([n[0] as u32, [n[1] as u32, n[2]]]));
        list("seconds", &|n| {
            serde_json::json!([n[0] as u32, [n[1], n[2], n[3], [n[4], n[5]], [n[6], n[7]]]])
        });
        list("new_users", &|n| serde_json::json!([n[0], [n[1], n[2]]]));
        list("control_users", &|n| serde_json::json!([n[0], [n[1], n[2]]]));

        let mut report: Report = serde_json::from_value(report).unwrap();
        report.merge(&report.clone());
        report.is_full();
        let [weight, paired, error_rate, p99, round, groups] = [(); 6].map(|()| large() as u32);
        let shares = Shares { weight: Weight(weight), paired: Weight(paired) };
        let rules =
            Rules { shares, limits: Limits { error_rate, p99 }, round, groups, sequential: true };
        assert!(judge(&report, &rules).evidence <= 2000);
    }
}
