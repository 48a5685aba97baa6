//! Counts the outcome of one request. Each attempt counts for the release that it reached, and the
//! whole request counts once for its user's arm.

use std::{sync::Arc, time::Instant};

use hyper::StatusCode;
use swell_analysis::{Outcome, User};
use swell_system::clock::unix_ms;

use super::trial::{Assignment, LiveTrial};
use crate::{
    instances::{balance::Candidate, pools::Wanted},
    protocol::body::ClientBody,
    telemetry::measure::Ending,
};

/// The record of one request. If it is dropped before an answer came, the client has gone away, and
/// the time so far is counted.
#[derive(Debug)]
pub struct Tally {
    /// The trial that was running when the request was first routed, and the request's user in that
    /// trial.
    judged: Option<(Arc<LiveTrial>, User)>,
    is_tester: bool,
    upload: Option<Arc<ClientBody>>,
    /// The instance of the latest attempt.
    instance: Option<Arc<Candidate>>,
    /// When the running attempt began.
    began: Option<Instant>,
    outcome: Outcome,
    is_recorded: bool,
}

impl Tally {
    /// Starts the record when the request is first routed. `instance` is the chosen instance, and
    /// `upload` is the request's body if that is streamed.
    pub fn new(
        assignment: Assignment,
        instance: Option<&Candidate>,
        upload: Option<Arc<ClientBody>>,
    ) -> Self {
        let mut tally = Self {
            judged: assignment.judged,
            is_tester: assignment.wanted == Wanted::Preview,
            upload,
            instance: None,
            began: None,
            outcome: Outcome::default(),
            is_recorded: false,
        };

        // Do not judge a request whose arm has no instances. Its targets may be cordoned or lost,
        // which says nothing about the release. The gate on the targets detects crashes.
        if !instance.is_some_and(|instance| tally.is_assigned(instance)) {
            tally.judged = None;
        }
        tally
    }

    /// The record of a request that the gateway makes by itself. Like a tester's request, it counts
    /// for neither the judge nor the health.
    pub fn for_metrics_only() -> Self {
        Self::new(Assignment { wanted: Wanted::Preview, judged: None }, None, None)
    }

    /// Whether the request carried the testers' token.
    pub fn is_tester(&self) -> bool {
        self.is_tester
    }

    fn is_assigned(&self, instance: &Candidate) -> bool {
        self.judged.as_ref().is_none_or(|(trial, user)| trial.is_new(*user) == instance.is_new)
    }

    /// Starts the clock of an attempt.
    pub fn begin(&mut self, instance: Arc<Candidate>, now: Instant) {
        self.instance = Some(instance);
        self.began = Some(now);
    }

    /// Ends the attempt and the request, when the response headers have arrived.
    pub fn answered(&mut self, status: StatusCode) {
        let now_ms = unix_ms();
        self.end_attempt(now_ms, |latency_us| Ending::Answered {
            status: status.as_u16(),
            latency_us,
        });
        self.record(now_ms, true);
    }

    /// Ends an attempt that the instance did not answer. The request counts as failed even if a
    /// retry succeeds.
    pub fn unanswered(&mut self) {
        self.end_attempt(unix_ms(), |_| Ending::Unanswered);
    }

    /// Ends an attempt that failed through the client's own fault.
    pub fn excused(&mut self) {
        self.began = None;
    }

    /// Counts an answer whose body broke off.
    pub fn broken(&mut self) {
        let Some(instance) = self.instance.take() else { return };
        // A broken upload closes the connection, which is not the instance's fault.
        if self.upload.as_ref().is_some_and(|upload| upload.failure().is_some()) {
            return;
        }
        instance.meter.broken(!self.is_tester && !self.outcome.failed);
        if !self.outcome.failed
            && let Some((trial, user)) = &self.judged
        {
            trial.record_broken(*user, unix_ms());
        }
    }

    fn end_attempt(&mut self, now_ms: u64, ending: impl FnOnce(u64) -> Ending) {
        let Some(began) = self.began.take() else { return };
        let Some(instance) = &self.instance else { return };

        let waited_us = self.upload.as_ref().map_or(0, |upload| upload.waited_us());
        let ending = ending((began.elapsed().as_micros() as u64).saturating_sub(waited_us));
        instance.meter.count(now_ms / 1000, ending, self.is_tester);
        if self.is_assigned(instance) {
            let Outcome { failed, latency_us } = ending.outcome();
            self.outcome = Outcome { failed: self.outcome.failed || failed, latency_us };
        }
    }

    fn record(&mut self, now_ms: u64, is_answered: bool) {
        self.is_recorded = true;
        let Some((trial, user)) = &self.judged else { return };
        trial.record(*user, self.outcome, now_ms);
        // A request that its client abandoned does not show that the release works.
        if is_answered || self.outcome.failed {
            trial.record_for_fuse(*user, self.outcome.failed);
        }
    }
}

impl Drop for Tally {
    fn drop(&mut self) {
        // Do not record a request whose only attempt was excused, because it would count as a
        // success.
        if !self.is_recorded && (self.began.is_some() || self.outcome.failed) {
            let now_ms = unix_ms();
            self.end_attempt(now_ms, |latency_us| Ending::Abandoned { latency_us });
            self.record(now_ms, false);
        }
    }
}
