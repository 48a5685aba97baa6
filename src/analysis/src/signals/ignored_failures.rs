//! The signal for failures that the other signals ignore, such as those of one small customer or of
//! a webhook. It only warns, because any stranger can cause the same figures.

use crate::{
    concern::{Concern, Count, Severity, Symptom},
    plain,
    signal::{Case, Notes, Signal},
};

pub(super) struct IgnoredFailures;

impl Signal for IgnoredFailures {
    fn budget(&self) -> f64 {
        0.0
    }

    fn examine(&self, case: &Case<'_>, _: &mut Notes) -> Vec<Concern> {
        let new = Count::failed(&case.report.new.unweighted());
        let old = Count::failed(&case.old.unweighted());
        let is_mostly_ignored = new.affected / 2 > case.report.new.errors;

        if is_mostly_ignored && plain::exceeds_limit(new.rate(), old.rate(), case.rules.limits) {
            vec![Concern::new(Symptom::IgnoredErrors, Severity::Warn, new, old)]
        } else {
            Vec::new()
        }
    }
}
