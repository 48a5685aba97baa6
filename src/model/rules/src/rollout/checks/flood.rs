//! Keeps a flood from one address from failing a release. The gateways say whether there was one.

use swell_records::rollout::{Disturbance, Evidence, RolloutHead, Verdict};
use swell_values::units::Millis;

use super::{conclusion::Conclusion, traffic::TrafficReading};
use crate::rollout::repeat::settles_until;

/// Replaces a conclusion that a flood could have caused with one that repeats the step.
///
/// A pass stands, or anybody could hold up a rollout with requests that harm nobody. So does a
/// blown fuse, because a gateway counts no failures toward it during a flood.
pub(super) fn excuse(conclusion: Conclusion, reading: Option<&TrafficReading>) -> Conclusion {
    let (verdict, evidence) = &conclusion;
    let is_about_requests = matches!(evidence, Evidence::Traffic(_) | Evidence::Http { .. });
    if *verdict == Verdict::Pass || !is_about_requests {
        return conclusion;
    }

    // Any service will do, because the services of a release call each other and share machines.
    let mut reports = reading.into_iter().flat_map(|reading| &reading.traffic.reports);
    let Some(((service, _), _)) = reports.find(|(_, report)| report.is_flooded) else {
        return conclusion;
    };
    (Verdict::Inconclusive, Evidence::Disturbed(Disturbance::Flood { service: service.clone() }))
}

/// Whether `evidence` is of a flood, and comes too soon after a repeat to cause the next one.
pub(super) fn must_wait(rollout: &RolloutHead, elapsed: Millis, evidence: &Evidence) -> bool {
    matches!(evidence, Evidence::Disturbed(Disturbance::Flood { .. }))
        && settles_until(rollout).is_some_and(|until| elapsed < until)
}
