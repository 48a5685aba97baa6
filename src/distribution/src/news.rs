//! The reports that are waiting to be sent over the agent's session. Pending reports on the same
//! rollout are merged, which keeps the queue small.

use std::collections::VecDeque;

use parking_lot::Mutex;
use tokio::sync::Notify;

use swell_values::ids::RolloutId;
use swell_wire::distribution::FetchReport;

/// Maximum number of rollouts with a pending report, and of machines in each list of a report.
/// Beyond it, the oldest report is dropped, and a list is truncated.
const LISTED_MAX: usize = 64;

#[derive(Default)]
pub(crate) struct News {
    reports: Mutex<VecDeque<FetchReport>>,
    added: Notify,
}

impl News {
    /// Adds to the report on `rollout`.
    pub fn add(&self, rollout: Option<RolloutId>, change: impl FnOnce(&mut FetchReport)) {
        let mut reports = self.reports.lock();
        let waiting = reports
            .iter()
            .position(|report| report.rollout == rollout)
            .and_then(|place| reports.remove(place));
        let mut report =
            waiting.unwrap_or_else(|| FetchReport { rollout, ..FetchReport::default() });
        change(&mut report);
        for named in [&mut report.reached, &mut report.unreachable, &mut report.dropped] {
            named.sort_unstable();
            named.dedup();
            named.truncate(LISTED_MAX);
        }

        if reports.len() == LISTED_MAX {
            reports.pop_front();
        }
        reports.push_back(report);
        self.added.notify_one();
    }

    /// Waits for reports, and takes them. Cancel safe.
    pub async fn take(&self) -> Vec<FetchReport> {
        loop {
            let reports = std::mem::take(&mut *self.reports.lock());
            if !reports.is_empty() {
                return reports.into();
            }
            self.added.notified().await;
        }
    }
}
