//! The signal for one route that refuses most of its users, such as a form that always answers 403
//! or a WebSocket that closes at once. It only pauses, because the refusal may be intended.

use crate::{
    concern::{Concern, Count, Severity, Symptom},
    report::routes::REFUSED_USERS_MAX,
    signal::{Case, Notes, Signal},
    statistics::{BURST_SECONDS, Rate},
};

/// The rise in a route's share of refusals that is tolerated.
const RISE_MAX: f64 = 0.5;

/// The part of the observed rise that must be beyond doubt.
const PROVEN_RISE_MIN: f64 = 0.1;

pub(super) struct Refusals;

impl Signal for Refusals {
    fn budget(&self) -> f64 {
        0.04
    }

    fn examine(&self, case: &Case<'_>, notes: &mut Notes) -> Vec<Concern> {
        let report = &case.report;
        let has_lasted = report.seconds.iter().count() > BURST_SECONDS as usize;
        let mut concerns = Vec::new();

        for (name, route) in report.routes() {
            let mut endings = route.refusals.new.endings();
            endings.retain(|(ending, _)| !case.is_intended(*ending));
            let new = Count::answered_with(&endings, &route.new);
            let answered = route.old.requests.saturating_sub(route.old.errors);
            let old = Count::new(route.refusals.old, answered);
            if new.share() <= old.share() + RISE_MAX {
                continue;
            }

            // A client that retries with an expired token counts once.
            let users = route.refusals.users.iter().count();
            let refused = if users < REFUSED_USERS_MAX {
                new.affected.min(users as u64)
            } else {
                new.affected
            };
            let by_user = Rate::new(refused, refused + (new.requests - new.affected));

            let evidence = by_user.evidence_above(old.rate(), PROVEN_RISE_MIN);
            if notes.proves(evidence, report.routes().count()) && has_lasted {
                let concern = Concern::new(Symptom::Unusual, Severity::Pause, new, old).on(name);
                concerns.push(concern.with_examples(&route.refusals.new).with_endings(&endings));
            }
        }
        concerns
    }
}
