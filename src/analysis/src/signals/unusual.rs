//! The signal for answers that serve nobody, such as a 404, on all routes together. It only
//! pauses, because a new login wall looks the same.

use crate::{
    concern::{Concern, Count, Severity, Symptom},
    report::Mix,
    signal::{Case, Notes, Signal},
    statistics::{BURST_SECONDS, Rate},
};

/// The rise in the share of unusual answers that is tolerated, as when a route was removed.
const RISE_MAX: f64 = 0.25;

/// Standard deviations by which the rise must exceed that at the end of a bake.
const DEVIATIONS_MIN: f64 = 3.0;

pub(super) struct Unusual;

impl Signal for Unusual {
    fn budget(&self) -> f64 {
        0.04
    }

    fn examine(&self, case: &Case<'_>, notes: &mut Notes) -> Vec<Concern> {
        let report = &case.report;
        let mut endings = report.unusual.endings();
        endings.retain(|(ending, _)| !case.is_intended(*ending));

        let new = Count::answered_with(&endings, &report.new);
        let old = Count::new(case.old.unusual, case.old.requests.saturating_sub(case.old.errors));
        let pooled = case.context.carried.unusual.with(new, new.affected, old);
        notes.carried.unusual = pooled;

        if new.share() <= old.share() + RISE_MAX {
            return Vec::new();
        }
        let Some(of_users) = evidence_of_users(case) else { return Vec::new() };

        let concern = |severity, new, old| {
            let concern = Concern::new(Symptom::Unusual, severity, new, old);
            vec![concern.with_examples(&report.unusual).with_endings(&endings)]
        };
        let evidence = new.rate().evidence_above(old.rate(), RISE_MAX).min(of_users);
        let has_lasted = report.seconds.iter().count() > BURST_SECONDS as usize;
        let looks_higher = |new: Rate, old| new.deviations_above(old, RISE_MAX) >= DEVIATIONS_MIN;

        if notes.proves(evidence, 1) && has_lasted {
            concern(Severity::Pause, new, old)
        } else if looks_higher(new.rate(), old.rate()) {
            concern(Severity::PauseAtEnd, new, old)
        } else if looks_higher(pooled.new_rate(), pooled.old_rate()) {
            concern(Severity::PauseAtEnd, pooled.new, pooled.old)
        } else {
            Vec::new()
        }
    }
}

/// Evidence that the average user gets more unusual answers. None if the rise is too small, which
/// means that a few busy users account for the unusual requests.
fn evidence_of_users(case: &Case<'_>) -> Option<f64> {
    if !case.rules.shares.has_control() {
        return Some(f64::INFINITY);
    }

    let share = |user: Mix| Rate::new(user.unusual, user.requests).share();
    let new = Rate::of_shares(case.report.new_mix.values().map(share));
    let control = Rate::of_shares(case.report.control_mix.values().map(share));
    (new.share() > control.share() + RISE_MAX).then(|| new.evidence_above(control, 0.0))
}
