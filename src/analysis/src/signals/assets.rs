//! The signal for a release that was packaged without its fingerprinted files. Gateways fetch such
//! files from the old release, which hides the fault until that release stops.

use crate::{
    concern::{Concern, Severity, Symptom},
    signal::{Case, Context, Notes, Signal},
};

/// The new release must have lacked this many files, and the old one must have served as many.
const REQUESTS_MIN: u64 = 5;

/// If users did not get this many files at all, the pause does not wait for the end of the bake.
const MISSING_MIN: u64 = 10;

/// Standard deviations by which the releases must differ. A scanner misses files in both.
const DEVIATIONS_MIN: f64 = 3.5;

pub(super) struct Assets;

impl Signal for Assets {
    fn budget(&self) -> f64 {
        0.0
    }

    fn examine(&self, case: &Case<'_>, _: &mut Notes) -> Vec<Concern> {
        let Context { new_assets: new, old_assets: old, missing_assets, .. } = *case.context;
        let serves_none = new.is_total() && new.requests >= REQUESTS_MIN;
        let old_serves = old.requests.saturating_sub(old.affected) >= REQUESTS_MIN;
        let differs = new.rate().deviations_above(old.rate(), 0.0) >= DEVIATIONS_MIN;
        if !(serves_none && old_serves && differs) {
            return Vec::new();
        }

        // Tabs that were open before the rollout ask for old files first. That harms nobody.
        let severity =
            if missing_assets >= MISSING_MIN { Severity::Pause } else { Severity::PauseAtEnd };
        vec![Concern::new(Symptom::Assets, severity, new, old)]
    }
}
