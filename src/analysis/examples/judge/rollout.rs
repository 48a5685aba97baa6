//! One simulated rollout, which three rules watch at the same time.

use std::collections::BTreeSet;

use swell_analysis::{
    Arm, Finding, Limits, Recorder, Rules, Shares, Totals, Weight, judge,
    kayenta::{self, Comparison, Direction},
};

use crate::traffic::{Request, Scenario, Traffic};

/// The rules, in the order of [`run`]'s result.
pub const RULES: [&str; 3] = ["judge", "plain rule each minute", "Kayenta's rule each minute"];

/// For each step, the new release's weight and the share of changed targets, both in millionths.
const STEPS: [(u32, u32); 3] = [(50_000, 500_000), (250_000, 500_000), (500_000, 1_000_000)];

const BAKE_SECONDS: u64 = 300;
const OVERTIME_SECONDS: u64 = 60;
const WARM_UP_SECONDS: u64 = 10;
const BASELINE_SECONDS: u64 = 60;

/// The time that one point in Kayenta's series covers.
const POINT_SECONDS: u64 = 10;

/// How a rule stopped a rollout.
#[derive(Clone, Copy, PartialEq)]
pub enum Stop {
    RolledBack,
    Paused,
}

/// The state of the rollout when a rule stopped it, or at its end.
#[derive(Clone, Copy, Default)]
pub struct Ending {
    pub stop: Option<Stop>,
    pub seconds: u64,
    pub harmed_users: usize,
}

/// The error rate and the mean latency of one arm, as a monitoring system would keep them.
#[derive(Default)]
struct Series {
    /// Requests, errors and the sum of latencies for each point.
    points: Vec<[f64; 3]>,
}

impl Series {
    fn record(&mut self, second: u64, request: &Request) {
        let point = (second / POINT_SECONDS) as usize;
        self.points.resize(point + 1, [0.0; 3]);
        let values = [
            1.0,
            f64::from(u8::from(request.outcome.failed)),
            request.outcome.latency_us.unwrap_or(0) as f64,
        ];
        self.points[point].iter_mut().zip(values).for_each(|(sum, value)| *sum += value);
    }

    fn is_worse_than(&self, control: &Self) -> bool {
        [1, 2].into_iter().any(|metric| {
            let [new, old] = [self, control].map(|arm| {
                arm.points.iter().map(|sums| sums[metric] / sums[0]).collect::<Vec<_>>()
            });
            kayenta::compare(&new, &old, Direction::Increase) == Comparison::Worse
        })
    }
}

/// Plays a rollout until each rule has stopped it, or to its end.
pub fn run(scenario: &Scenario, seed: u64) -> [Ending; 3] {
    let mut traffic = Traffic::new(scenario, seed);
    let mut baseline = Totals::default();
    for second in 0..BASELINE_SECONDS {
        traffic
            .second(second, Shares::default())
            .iter()
            .for_each(|request| baseline.record(request.outcome));
    }

    let mut endings = [Ending::default(); 3];
    let mut harmed = BTreeSet::new();
    let mut now = BASELINE_SECONDS;
    let mut round = 0;
    for (weight, paired) in STEPS {
        let shares = Shares { weight: Weight(weight), paired: Weight(paired) };
        let limits = Limits::default();
        let mut recorder = Recorder::new(
            shares,
            limits,
            WARM_UP_SECONDS * 1000,
            std::mem::take(&mut baseline),
            now * 1000,
        );

        let mut new = Series::default();
        let mut control = Series::default();
        round += 1;
        for second in 1..=BAKE_SECONDS + OVERTIME_SECONDS {
            for request in traffic.second(now, shares) {
                recorder.record(request.user, request.outcome, request.at_ms);
                harmed.extend(request.is_harmed.then_some(request.user));
                let arm = shares.arm(request.user);
                match arm {
                    Arm::New => new.record(second - 1, &request),
                    Arm::Paired => control.record(second - 1, &request),
                    Arm::Rest => {}
                }
                if arm != Arm::New && second > BAKE_SECONDS - BASELINE_SECONDS {
                    baseline.record(request.outcome);
                }
            }

            now += 1;
            let report = recorder.report();
            let finding = |sequential| {
                judge(&report, &Rules { shares, limits, round, groups: 1, sequential }).finding
            };
            let judged = if endings[0].stop.is_none() { finding(true) } else { Finding::Fine };
            let is_minute = second % 60 == 0 && second <= BAKE_SECONDS;
            let stops = [
                match judged {
                    Finding::Worse(_) => Some(Stop::RolledBack),
                    Finding::Suspect(_) if second == BAKE_SECONDS + OVERTIME_SECONDS => {
                        Some(Stop::Paused)
                    }
                    _ => None,
                },
                (is_minute && matches!(finding(false), Finding::Suspect(_)))
                    .then_some(Stop::RolledBack),
                (is_minute && new.is_worse_than(&control)).then_some(Stop::RolledBack),
            ];

            for (ending, stop) in
                endings.iter_mut().zip(stops).filter(|(ending, _)| ending.stop.is_none())
            {
                *ending =
                    Ending { stop, seconds: now - BASELINE_SECONDS, harmed_users: harmed.len() };
            }

            if endings.iter().all(|ending| ending.stop.is_some()) {
                return endings;
            }
            if second >= BAKE_SECONDS && !matches!(judged, Finding::Suspect(_) | Finding::Leaning) {
                break;
            }
            if report.is_full() {
                recorder.next_round();
                round += 1;
            }
        }
    }
    endings
}
