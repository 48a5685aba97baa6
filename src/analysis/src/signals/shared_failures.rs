//! The signal for a jump in the errors of both releases, which can hide a difference between them.
//! It only warns, because a good release looks the same during an outage of its database.

use crate::{
    concern::{Concern, Count, Severity, Symptom},
    signal::{Case, Notes, Signal},
    wide,
};

/// A smaller rise in the share of failures hides little.
const RISE_MIN: f64 = 0.1;

pub(super) struct SharedFailures;

impl Signal for SharedFailures {
    fn budget(&self) -> f64 {
        0.0
    }

    fn examine(&self, case: &Case<'_>, _: &mut Notes) -> Vec<Concern> {
        let before = Count::failed(&case.report.baseline);
        let new = Count::failed(&case.report.new);
        let old = Count::failed(&case.old);

        if new.share().min(old.share()) > before.share() + RISE_MIN
            && wide::is_far_above(old.rate(), before.rate(), case.rules.limits)
        {
            vec![Concern::new(Symptom::SharedErrors, Severity::Warn, new, old)]
        } else {
            Vec::new()
        }
    }
}
