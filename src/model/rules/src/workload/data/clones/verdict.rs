//! Chooses the plan of a deploy from what its rehearsal found.

use swell_records::clone::{Doubt, Findings, RehearsalOutcome, RehearsalPlan};
use swell_values::units::{Millis, Timestamp};

/// Half of the time for which a gateway holds requests by default (ADR 89).
pub const HOLD_TIME_MAX: Millis = Millis::from_secs(15);
/// Half of the requests that a gateway holds for one service.
pub const HOLD_REQUESTS_MAX: u64 = 250;

/// What a switch takes besides its processes: the drain, and the messages between the machines.
const SWITCH_OVERHEAD: Millis = Millis::from_secs(3);

/// What the plan depends on, besides the findings.
#[derive(Debug, Clone, Copy)]
pub(super) struct Circumstances {
    pub requests_per_minute: u64,
    /// Whether the environment insists on a canary.
    pub is_protected: bool,
}

/// The outcome of a rehearsal that has ended `at` this time.
pub(super) fn outcome(
    findings: Findings,
    Circumstances { requests_per_minute, is_protected }: Circumstances,
    at: Timestamp,
) -> RehearsalOutcome {
    let is_short = |time: Millis| {
        let waiting = requests_per_minute.saturating_mul(time.0) / 60_000;
        time <= HOLD_TIME_MAX && waiting <= HOLD_REQUESTS_MAX
    };
    let plan = plan_for(&findings);
    let switch_time = switch_time(&findings);

    let mut doubts = Vec::new();
    match plan {
        RehearsalPlan::Stop => {}
        RehearsalPlan::Usual => {
            if findings.lock.as_ref().is_some_and(|lock| !is_short(lock.time)) {
                doubts.push(Doubt::LongLock);
            }
        }
        // Nothing runs during the migration, so its locks are part of the switch.
        RehearsalPlan::Switch => {
            match switch_time {
                Some(time) if is_short(time) => {}
                Some(_) => doubts.push(Doubt::LongSwitch),
                None => doubts.push(Doubt::UnknownSwitch),
            }
            if is_protected {
                doubts.push(Doubt::NoCanary);
            }
        }
    }
    RehearsalOutcome {
        at,
        findings,
        plan,
        switch_time,
        requests_per_minute,
        doubts,
        accepted: None,
    }
}

fn plan_for(findings: &Findings) -> RehearsalPlan {
    let has_failed = findings.migration.as_ref().is_some_and(|it| it.failure.is_some());
    if has_failed || findings.new.is_broken() {
        RehearsalPlan::Stop
    } else if findings.old.is_broken() || !findings.schema.is_empty() {
        RehearsalPlan::Switch
    } else {
        RehearsalPlan::Usual
    }
}

fn switch_time(findings: &Findings) -> Option<Millis> {
    let migration = findings.migration.as_ref()?.took;
    let parts = [SWITCH_OVERHEAD, findings.old.stop, migration, findings.new.start?];
    Some(Millis(parts.iter().fold(0, |sum, part| sum.saturating_add(part.0))))
}
