//! Keeps the reports of this server's agents on the artifacts that they fetch.

use parking_lot::{Mutex, MutexGuard};

use super::view::Projections;
use swell_wire::distribution::{FetchReport, Ledger};

/// Maximum number of reports used from one message, and of machines in each list of a report.
const LISTED_MAX: usize = 64;

/// The ledger of this server.
#[derive(Default)]
pub(super) struct Fetches(Mutex<Ledger>);

impl Fetches {
    pub fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.0.lock()
    }

    /// Records the reports of `target`. The reports are filtered, so a hostile agent can neither
    /// name machines outside its region, nor displace the figures of real rollouts with invented
    /// ones.
    pub fn record(&self, target: u32, reports: Vec<FetchReport>, projections: &Projections) {
        let info = |target: u32| projections.targets.get(target).map(|target| &target.info);
        let Some(own) = info(target) else { return };
        for mut report in reports.into_iter().take(LISTED_MAX) {
            report.rollout =
                report.rollout.filter(|rollout| projections.assignments.has_had(*rollout));
            for named in [&mut report.reached, &mut report.unreachable, &mut report.dropped] {
                named.truncate(LISTED_MAX);
                named.retain(|other| info(*other).is_some_and(|other| other.region == own.region));
            }
            self.ledger().record(target, report);
        }
    }
}
