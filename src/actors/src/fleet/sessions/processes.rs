//! Asks this server's agents about the processes of a rollout, and keeps their latest answers.
//! Only requested answers are kept, so the memory does not grow with the fleet.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::table::SessionTable;
use swell_values::ids::RolloutId;
use swell_wire::processes::{ProcessQuery, ProcessReport, ProcessReports};

/// Minimum interval between two queries to one agent about one rollout.
const ASK_EVERY: Duration = Duration::from_millis(400);

/// Time after which a query and its answer no longer count.
const FRESH_FOR: Duration = Duration::from_secs(15);

/// The queries by rollout and target.
#[derive(Default)]
pub(super) struct ProcessQueries(Mutex<BTreeMap<(RolloutId, u32), Asked>>);

struct Asked {
    at: Instant,
    answer: Option<(Instant, ProcessReport)>,
}

impl ProcessQueries {
    /// Returns the latest answers of `targets`, and asks for newer ones without waiting.
    pub fn poll(
        &self,
        agents: &SessionTable,
        query: &ProcessQuery,
        targets: &[u32],
    ) -> ProcessReports {
        let mut reports = ProcessReports::new();
        let now = Instant::now();
        self.queries().retain(|_, asked| now - asked.at < FRESH_FOR);

        for target in targets {
            let Some(outbox) = agents.outbox(*target) else { continue };
            let mut queries = self.queries();
            let key = (query.rollout, *target);
            let is_due = queries.get(&key).is_none_or(|asked| now - asked.at >= ASK_EVERY);
            let asked = queries.entry(key).or_insert(Asked { at: now, answer: None });
            if is_due {
                asked.at = now;
                outbox.query_processes(query.clone());
            }
            if let Some((at, report)) = &asked.answer
                && now - *at < FRESH_FOR
            {
                reports.insert(*target, report.clone());
            }
        }
        reports
    }

    /// Keeps the answer of `target`, unless it is too large or nobody asked for it.
    pub fn record(&self, rollout: RolloutId, target: u32, report: ProcessReport) {
        if report.is_bounded()
            && let Some(asked) = self.queries().get_mut(&(rollout, target))
        {
            asked.answer = Some((Instant::now(), report));
        }
    }

    fn queries(&self) -> MutexGuard<'_, BTreeMap<(RolloutId, u32), Asked>> {
        self.0.lock()
    }
}
