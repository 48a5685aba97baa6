//! Holds the newest report on each deployment, and tracks which reports servers and gateways have
//! confirmed. Memory is bounded to one report for each deployment and a few messages in flight.
//!
//! A report has a version, which grows with every change on the target. A message carries reports,
//! and has a sequence number within the agent's incarnation. An unacknowledged message is resent in
//! the next session under the same number, without its outdated reports. It never gains newer
//! reports, because the previous server may still deliver the original message.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};

use swell_records::fleet::observation::{Progress, Report, ReportsHash};
use swell_values::{encoded, ids::DeploymentId};
use swell_wire::frames::{PARTS_BYTES_MAX, fit_report};

/// Maximum reports in one message. Fewer are sent if they would not fit into a frame.
const REPORTS_MAX: usize = 200;
/// Maximum number of unacknowledged messages. At this limit, changes are batched until one is
/// acknowledged.
const IN_FLIGHT_MAX: usize = 32;

/// The highest confirmed versions of a deployment's report.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Confirmed {
    /// The highest version that is applied to the replicated state.
    pub acknowledged: u64,
    /// The highest version that every connected gateway has applied to its routes.
    pub routed: u64,
}

/// The reports, which the deployments write and the session reads.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    deployments: BTreeMap<DeploymentId, Entry>,
    /// The combined hash of the newest reports.
    hash: ReportsHash,
    /// The last report version that was assigned.
    version: u64,
    /// The last sequence number that was assigned.
    sequence: u64,
    /// Deployments whose newest report has not been sent in this session.
    unsent: BTreeSet<DeploymentId>,
    /// The unacknowledged messages by sequence number, each with the report versions that it
    /// carries.
    in_flight: BTreeMap<u64, BTreeMap<DeploymentId, u64>>,
    /// The unacknowledged messages that must be resent.
    again: VecDeque<u64>,
    /// The last version that the current session's hello covers.
    said_hello_at: u64,
}

/// A version of a report, and the sequence number of the message that carried it.
#[derive(Debug, Clone, Copy)]
struct SentReport {
    sequence: u64,
    version: u64,
}

#[derive(Debug)]
struct Entry {
    report: Report,
    version: u64,
    /// The earliest and the latest message that await a routing confirmation. The latest covers all
    /// messages in between.
    earliest: Option<SentReport>,
    latest: Option<SentReport>,
    confirmed: watch::Sender<Confirmed>,
}

impl Reports {
    /// Replaces the deployment's report and wakes the session, unless the report is unchanged.
    /// Returns the report's version.
    pub fn put(&self, report: Report) -> u64 {
        let report = fit_report(report);
        let mut state = self.lock();
        let name = report.deployment_id();
        if let Some(entry) = state.deployments.get(&name)
            && entry.report == report
        {
            return entry.version;
        }

        state.version += 1;
        let version = state.version;
        state.hash.add(&report);
        match state.deployments.get_mut(&name) {
            Some(entry) => {
                entry.version = version;
                let before = std::mem::replace(&mut entry.report, report);
                state.hash.remove(&before);
            }
            None => {
                let confirmed = watch::Sender::default();
                state.deployments.insert(
                    name.clone(),
                    Entry { report, version, earliest: None, latest: None, confirmed },
                );
            }
        }

        state.unsent.insert(name);
        self.changed.notify_one();
        version
    }

    /// Subscribes to the confirmations for `deployment`. `None` before its first report.
    pub fn confirmed(&self, deployment: &DeploymentId) -> Option<watch::Receiver<Confirmed>> {
        self.lock().deployments.get(deployment).map(|entry| entry.confirmed.subscribe())
    }

    /// Whether every deployment is stopped, and the servers have acknowledged that.
    pub fn are_stopped(&self) -> bool {
        self.lock().deployments.values().all(Entry::is_stopped)
    }

    /// Whether `deployment` is stopped, and the servers have acknowledged that.
    pub fn is_stopped(&self, deployment: &DeploymentId) -> bool {
        self.lock().deployments.get(deployment).is_some_and(Entry::is_stopped)
    }

    /// Whether `deployment` is to run nothing here, and still has instances.
    pub fn is_leaving(&self, deployment: &DeploymentId) -> bool {
        let is_leaving = |report: &Report| report.release.is_none() && !report.instances.is_empty();
        self.lock().deployments.get(deployment).is_some_and(|entry| is_leaving(&entry.report))
    }

    /// The newest report on each deployment.
    pub fn newest(&self) -> Vec<Report> {
        self.lock().deployments.values().map(|entry| entry.report.clone()).collect()
    }

    /// Begins a session. Nothing is to be sent before [`Reports::welcomed`].
    pub fn hello(&self) -> ReportsHash {
        let mut state = self.lock();
        state.said_hello_at = state.version;
        state.hash
    }

    /// The sequence number of the next new message. That message carries all reports if the servers
    /// do not know them.
    pub fn next_sequence(&self) -> u64 {
        self.lock().sequence + 1
    }

    /// Decides what this session sends. If the servers know the reports that the hello covered, it
    /// sends only the reports that are not routed yet or have changed since. Otherwise it resends
    /// the messages in flight, and then all reports.
    pub fn welcomed(&self, reports_known: bool) {
        let mut state = self.lock();
        let state = &mut *state;
        if reports_known {
            state.in_flight.clear();
        }

        state.again = state.in_flight.keys().copied().collect();
        state.unsent.clear();
        for (name, entry) in &mut state.deployments {
            let is_known = reports_known && entry.version <= state.said_hello_at;
            if is_known {
                entry.confirm(|confirmed| confirmed.acknowledged = entry.version);
            }
            if !is_known || entry.confirmed.borrow().routed < entry.version {
                state.unsent.insert(name.clone());
            }
            // Routing confirmations for messages to the previous server say nothing about this
            // server's gateways.
            entry.earliest = None;
            entry.latest = None;
        }
        self.changed.notify_one();
    }

    /// Waits for the next message to send. Returns its sequence number and its reports.
    pub async fn take(&self) -> (u64, Vec<Report>) {
        loop {
            if let Some(taken) = self.take_now() {
                return taken;
            }
            self.changed.notified().await;
        }
    }

    fn take_now(&self) -> Option<(u64, Vec<Report>)> {
        let mut state = self.lock();
        let state = &mut *state;
        while let Some(sequence) = state.again.pop_front() {
            // Skip a message that was acknowledged in the meantime.
            let Some(carried) = state.in_flight.get_mut(&sequence) else { continue };
            carried.retain(|name, version| {
                state.deployments.get(name).is_some_and(|entry| entry.version == *version)
            });
            let entries =
                state.deployments.iter_mut().filter(|(name, _)| carried.contains_key(name));
            return Some((sequence, entries.map(|(_, entry)| entry.sent_in(sequence)).collect()));
        }

        if state.unsent.is_empty() || state.in_flight.len() >= IN_FLIGHT_MAX {
            return None;
        }
        state.sequence += 1;

        let mut reports = Vec::new();
        let mut carried = BTreeMap::new();
        let mut bytes = 0;
        while reports.len() < REPORTS_MAX
            && let Some(name) = state.unsent.pop_first()
        {
            let Some(entry) = state.deployments.get_mut(&name) else { continue };
            bytes += encoded::length(&entry.report);
            if bytes > PARTS_BYTES_MAX && !reports.is_empty() {
                state.unsent.insert(name);
                break;
            }
            reports.push(entry.sent_in(state.sequence));
            carried.insert(name, entry.version);
        }
        state.in_flight.insert(state.sequence, carried);
        Some((state.sequence, reports))
    }

    /// Notes that all messages up to `sequence` are applied to the replicated state.
    pub fn acknowledged(&self, sequence: u64) {
        let mut state = self.lock();
        let state = &mut *state;
        let later = state.in_flight.split_off(&sequence.saturating_add(1));
        for (name, version) in
            std::mem::replace(&mut state.in_flight, later).into_values().flatten()
        {
            if let Some(entry) = state.deployments.get_mut(&name) {
                entry.confirm(|confirmed| {
                    confirmed.acknowledged = confirmed.acknowledged.max(version)
                });
            }
        }
        self.changed.notify_one();
    }

    /// Notes that every connected gateway has applied the routes for all messages up to `sequence`.
    pub fn routed(&self, sequence: u64) {
        for entry in self.lock().deployments.values_mut() {
            let covered = |sent: Option<SentReport>| sent.filter(|sent| sent.sequence <= sequence);
            let version = match (covered(entry.latest), covered(entry.earliest)) {
                (Some(SentReport { version, .. }), _) => {
                    entry.earliest = None;
                    entry.latest = None;
                    version
                }
                (None, Some(SentReport { version, .. })) => {
                    entry.earliest = entry.latest;
                    version
                }
                (None, None) => continue,
            };
            entry.confirm(|confirmed| confirmed.routed = confirmed.routed.max(version));
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl Entry {
    fn is_stopped(&self) -> bool {
        self.report.progress == Progress::Stopped
            && self.confirmed.borrow().acknowledged >= self.version
    }

    fn sent_in(&mut self, sequence: u64) -> Report {
        let sent = Some(SentReport { sequence, version: self.version });
        self.latest = sent;
        self.earliest = self.earliest.or(sent);
        self.report.clone()
    }

    /// Applies `change`, and wakes the deployment only if the confirmed versions changed.
    fn confirm(&self, change: impl FnOnce(&mut Confirmed)) {
        self.confirmed.send_if_modified(|confirmed| {
            let before = *confirmed;
            change(confirmed);
            *confirmed != before
        });
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use swell_records::fleet::observation::{
        Progress::{self, *},
        TargetFailure,
    };

    fn report(pipeline: &str, progress: Progress) -> Report {
        let pipeline = pipeline.parse().unwrap();
        Report {
            pipeline,
            environment: "production".parse().unwrap(),
            release: None,
            assigned_by: None,
            progress,
            serving: false,
            instances: vec![],
            failure: None,
            switch: None,
        }
    }

    fn welcomed(reports: &Reports, reports_known: bool) {
        reports.hello();
        reports.welcomed(reports_known);
    }

    fn confirmed(reports: &Reports, pipeline: &str) -> Confirmed {
        *reports.confirmed(&report(pipeline, Healthy).deployment_id()).unwrap().borrow()
    }

    #[test]
    fn report_is_sent_once_while_it_says_the_same() {
        let reports = Reports::default();
        welcomed(&reports, false);
        reports.put(report("a", Starting));
        let version = reports.put(report("a", Healthy));
        reports.put(report("b", Healthy));
        assert_eq!(reports.take_now(), Some((1, vec![report("a", Healthy), report("b", Healthy)])));
        assert_eq!(reports.put(report("a", Healthy)), version);
        assert_eq!(reports.take_now(), None);
    }

    #[test]
    fn reports_that_exceed_a_frame_together_are_sent_in_several_messages() {
        let reports = Reports::default();
        welcomed(&reports, false);
        for pipeline in ["a", "b", "c"] {
            let reason = "x".repeat(PARTS_BYTES_MAX / 3);
            let failure = Some(TargetFailure {
                service: None,
                missing_data: None,
                reason,
                hint: String::new(),
                exit: None,
                probe: None,
                output: String::new(),
                output_blob: None,
            });
            reports.put(Report { failure, ..report(pipeline, Failed) });
        }
        assert_eq!(reports.take_now().unwrap().1.len(), 2);
        assert_eq!(reports.take_now().unwrap().1.len(), 1);
    }

    #[test]
    fn hash_stands_for_newest_reports_whatever_their_order() {
        let one = Reports::default();
        let two = Reports::default();
        one.put(report("a", Starting));
        one.put(report("b", Healthy));
        one.put(report("a", Healthy));
        two.put(report("a", Healthy));
        assert_ne!(one.hello(), two.hello());
        two.put(report("b", Healthy));
        assert_eq!(one.hello(), two.hello());
        assert_ne!(one.hello(), ReportsHash::default());
    }

    #[test]
    fn unacknowledged_message_is_sent_again_under_its_number_without_outdated_reports() {
        let reports = Reports::default();
        welcomed(&reports, false);
        reports.put(report("a", Starting));
        reports.put(report("b", Starting));
        assert_eq!(reports.take_now().unwrap().0, 1);

        reports.put(report("a", Healthy));
        assert_eq!(reports.next_sequence(), 2, "the message that has everything");
        welcomed(&reports, false);
        assert_eq!(reports.take_now(), Some((1, vec![report("b", Starting)])));
        assert_eq!(
            reports.take_now(),
            Some((2, vec![report("a", Healthy), report("b", Starting)]))
        );

        reports.acknowledged(2);
        welcomed(&reports, false);
        assert_eq!(reports.take_now().unwrap().0, 3, "what was acknowledged is under way no more");
        welcomed(&reports, false);
        reports.acknowledged(3);
        assert_eq!(
            reports.take_now().unwrap().0,
            4,
            "nor what is acknowledged before it was sent again"
        );
    }

    #[test]
    fn known_reports_are_not_sent_again_once_routed() {
        let reports = Reports::default();
        welcomed(&reports, false);
        let a = reports.put(report("a", Healthy));
        let b = reports.put(report("b", Healthy));
        reports.take_now().unwrap();
        reports.acknowledged(1);
        reports.routed(1);
        assert_eq!(confirmed(&reports, "a").routed, a);
        assert_eq!(confirmed(&reports, "b").routed, b);

        welcomed(&reports, true);
        assert_eq!(reports.take_now(), None);
        // A change between hello and welcome is not covered by the hash of the hello.
        reports.hello();
        reports.put(report("b", Unhealthy));
        reports.welcomed(true);
        assert_eq!(reports.take_now(), Some((2, vec![report("b", Unhealthy)])));
    }

    #[test]
    fn known_report_that_nobody_routed_is_acknowledged_and_sent_again() {
        let reports = Reports::default();
        welcomed(&reports, false);
        let version = reports.put(report("a", Healthy));
        reports.take_now().unwrap();
        assert_eq!(confirmed(&reports, "a"), Confirmed::default());
        welcomed(&reports, true);
        assert_eq!(confirmed(&reports, "a"), Confirmed { acknowledged: version, routed: 0 });
        assert_eq!(reports.take_now(), Some((2, vec![report("a", Healthy)])));
        reports.routed(1);
        assert_eq!(confirmed(&reports, "a").routed, 0, "another session's number");
        reports.routed(2);
        assert_eq!(confirmed(&reports, "a").routed, version);
    }

    #[test]
    fn report_that_changes_on_and_on_is_confirmed_all_the_same() {
        let reports = Reports::default();
        welcomed(&reports, false);
        let first = reports.put(report("a", Starting));
        for sequence in 1..=10 {
            assert_eq!(reports.take_now().unwrap().0, sequence);
            reports.put(report("a", if sequence % 2 == 0 { Starting } else { Unhealthy }));
        }
        reports.routed(3);
        assert_eq!(confirmed(&reports, "a").routed, first);
        reports.take_now().unwrap();
        reports.routed(10);
        assert!(confirmed(&reports, "a").routed > first, "{:?}", confirmed(&reports, "a"));
    }

    #[test]
    fn messages_in_flight_are_bounded_and_changes_gathered_meanwhile() {
        let reports = Reports::default();
        welcomed(&reports, false);
        for number in 0..2 * IN_FLIGHT_MAX {
            reports.put(report("a", if number % 2 == 0 { Starting } else { Unhealthy }));
            assert_eq!(reports.take_now().is_some(), number < IN_FLIGHT_MAX);
        }
        reports.acknowledged(1);
        assert_eq!(
            reports.take_now(),
            Some((IN_FLIGHT_MAX as u64 + 1, vec![report("a", Unhealthy)]))
        );
    }
}
