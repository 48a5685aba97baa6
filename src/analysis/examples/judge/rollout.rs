//! One simulated rollout, which three rules watch at the same time.

use std::collections::BTreeSet;

use swell_analysis::{
    Arm, Class, Context, Familiarity, Finding, Judgment, Limits, Profile, Recent, Recorder, Rules,
    Severity, Shares, Survey, Symptom, Weight, examine, judge,
    kayenta::{self, Comparison, Direction},
};

use crate::{
    scenarios::Scenario,
    traffic::{BASELINE_SECONDS, Request, Traffic},
};

/// The rules, in the order of [`run`]'s result.
pub const RULES: [&str; 3] = ["judge", "plain rule each minute", "Kayenta's rule each minute"];

/// For each step, the new release's weight and the share of changed targets, both in millionths.
const STEPS: [(u32, u32); 3] = [(50_000, 500_000), (250_000, 500_000), (500_000, 1_000_000)];

const BAKE_SECONDS: u64 = 300;
const OVERTIME_SECONDS: u64 = 60;
const WARM_UP_SECONDS: u64 = 10;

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
    pub harmed_requests: usize,
    /// Whether a verdict of the judge warned of the use of a route.
    pub is_warned: bool,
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
            f64::from(u8::from(request.seen.ending.class() == Class::Failed)),
            request.seen.latency_us.unwrap_or(0) as f64,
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

/// What a gateway and the leader keep from bake to bake.
#[derive(Default)]
struct Memory {
    profile: Profile,
    recent: Recent,
    context: Context,
    survey: Survey,
}

impl Memory {
    fn note(&mut self, request: &Request, arm: Arm) -> Familiarity {
        if arm == Arm::New {
            return self.profile.familiarity(&request.seen);
        }
        let familiarity = self.profile.learn(&request.seen, request.at_ms / 1000);
        self.recent.record(request.at_ms / 1000, &request.seen, &familiarity);
        familiarity
    }

    fn sample(&mut self, request: &Request, shares: Shares, familiarity: &Familiarity) {
        let Request { user, seen, at_ms, .. } = request;
        self.survey.observe(*user, shares.weight, seen, familiarity, None);
        if let Some(ticket) = self.survey.ticket(shares.arm(*user), seen, familiarity, at_ms / 1000)
        {
            self.survey.record(ticket, &request.outline());
        }
    }

    fn count_asset(&mut self, request: &Request, arm: Arm) {
        let Context { new_assets, old_assets, missing_assets, .. } = &mut self.context;
        let is_missing = request.seen.ending == swell_analysis::Ending::Status(404);
        let count = if arm == Arm::New { new_assets } else { old_assets };
        count.requests += 1;
        count.affected += u64::from(is_missing);
        *missing_assets += u64::from(is_missing);
    }
}

/// What a rollout does with a judgment in this second of its bake.
fn stop_for(judgment: &Judgment, second: u64) -> Option<Stop> {
    match judgment.details.severity()? {
        Severity::RollBack => Some(Stop::RolledBack),
        Severity::Pause => Some(Stop::Paused),
        Severity::PauseAtEnd if second == BAKE_SECONDS + OVERTIME_SECONDS => Some(Stop::Paused),
        Severity::PauseAtEnd | Severity::Warn => None,
    }
}

/// Plays a rollout until the first `rules` of [`RULES`] have all stopped it, or to its end.
pub fn run(scenario: &Scenario, seed: u64, rules: usize) -> [Ending; 3] {
    let mut traffic = Traffic::new(scenario, seed);
    let mut memory = Memory::default();
    for second in 0..BASELINE_SECONDS {
        for request in traffic.second(second, Shares::default()) {
            memory.note(&request, Arm::Rest);
        }
    }

    let mut endings = [Ending::default(); 3];
    let mut harmed = BTreeSet::new();
    let mut harmed_requests = 0;
    let mut now = BASELINE_SECONDS;
    let mut round = 0;
    for (weight, paired) in STEPS {
        let shares = Shares { weight: Weight(weight), paired: Weight(paired) };
        let limits = Limits::default();
        let mut recorder = Recorder::new(
            shares,
            limits,
            WARM_UP_SECONDS * 1000,
            memory.recent.totals(now, BAKE_SECONDS),
            now * 1000,
        );

        let mut new = Series::default();
        let mut control = Series::default();
        round += 1;
        for second in 1..=BAKE_SECONDS + OVERTIME_SECONDS {
            for request in traffic.second(now, shares) {
                let arm = shares.arm(request.user);
                let familiarity = memory.note(&request, arm);
                recorder.observe(request.user, &request.seen, &familiarity, request.at_ms);
                memory.sample(&request, shares, &familiarity);
                harmed.extend(request.is_harmed.then_some(request.user));
                harmed_requests += usize::from(request.is_harmed);
                match arm {
                    Arm::New => new.record(second - 1, &request),
                    Arm::Paired => control.record(second - 1, &request),
                    Arm::Rest => {}
                }
                if request.is_asset {
                    memory.count_asset(&request, arm);
                }
            }

            now += 1;
            let mut report = recorder.report();
            memory.survey.add_to(&mut report);
            let plain = Rules { shares, limits, round, groups: 1, sequential: false };
            let judgment = examine(&report, &Rules { sequential: true, ..plain }, &memory.context);
            let is_minute = rules > 1 && second % 60 == 0 && second <= BAKE_SECONDS;
            let stops = [
                stop_for(&judgment, second),
                (is_minute && matches!(judge(&report, &plain).finding, Finding::Suspect(_)))
                    .then_some(Stop::RolledBack),
                (is_minute && new.is_worse_than(&control)).then_some(Stop::RolledBack),
            ];

            for (ending, stop) in
                endings.iter_mut().zip(stops).filter(|(ending, _)| ending.stop.is_none())
            {
                *ending = Ending {
                    stop,
                    seconds: now - BASELINE_SECONDS,
                    harmed_users: harmed.len(),
                    harmed_requests,
                    is_warned: ending.is_warned,
                };
            }

            if endings[..rules].iter().all(|ending| ending.stop.is_some()) {
                return endings;
            }
            let is_in_doubt = endings[0].stop.is_none()
                && matches!(judgment.assessment.finding, Finding::Suspect(_) | Finding::Leaning);
            if second >= BAKE_SECONDS + if is_in_doubt { OVERTIME_SECONDS } else { 0 } {
                let mut concerns = judgment.details.concerns.iter();
                endings[0].is_warned |= concerns.any(|it| it.symptom == Symptom::RouteUse);
                memory.context.carried = judgment.carried;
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
