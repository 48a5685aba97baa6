//! Classifies one exchange when it ends, and counts it once: for the release of its first attempt,
//! and for its user's arm. The metrics also count every further attempt.
//!
//! Two kinds of exchanges are counted before they end: one that hangs, and a stream that stays
//! open.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use hyper::{
    HeaderMap, Response,
    body::{Body, Frame},
    header::HeaderValue,
};
use swell_analysis::{Class, Ending, HANG_US_MIN, Observation, Route, Source, User};
use swell_system::clock::unix_ms;

use super::{
    inspection::Inspection,
    trial::{Assignment, LiveTrial},
};
use crate::{
    instances::{balance::Candidate, pools::Wanted},
    protocol::body::ClientBody,
    telemetry::measure::Attempt,
};

/// How long to wait for an instance before the first call of [`Tally::check`].
pub const FIRST_CHECK: Duration = Duration::from_secs(1);

const GRPC_CANCELLED: Ending = Ending::Grpc(1);
const GRPC_UNKNOWN: Ending = Ending::Grpc(2);

/// What a tally needs to know about its request.
#[derive(Debug, Default)]
pub struct RequestFacts {
    pub shape: Route,
    pub source: Source,
    /// Whether the request has a cookie or credentials.
    pub is_identified: bool,
    pub is_grpc: bool,
    /// Whether a successful response to its method normally has a body.
    pub expects_body: bool,
    pub id: Option<HeaderValue>,
    /// The body, if it is streamed.
    pub upload: Option<Arc<ClientBody>>,
}

/// The record of one request. If it is dropped early, the client has gone away, and what has
/// happened so far is counted.
#[derive(Debug)]
pub struct Tally {
    request: RequestFacts,
    /// The trial that was running when the request was first routed, and the request's user in that
    /// trial.
    judged: Option<(Arc<LiveTrial>, User)>,
    is_tester: bool,
    /// The instance of the latest attempt.
    instance: Option<Arc<Candidate>>,
    /// The instance against which the request has counted, while a retry may still save it.
    failed_at: Option<Arc<Candidate>>,
    phase: Phase,
    /// When the current wait for the instance began.
    waiting_since: Option<Instant>,
    /// The sum of the attempt's earlier waits. It lacks the time spent waiting for the client.
    waited_us: u64,
    /// Since when the request has waited for its turn, without that being noted as load.
    queued_since: Option<Instant>,
    /// The attempt, until the metrics have counted it.
    attempt: Option<Attempt>,
    counted_as: Option<Ending>,
    /// Set while the body of a sampled answer is being copied.
    inspection: Option<Box<Inspection>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// No attempt is running.
    Idle,
    AwaitingHeaders,
    Receiving(Receiving),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Receiving {
    /// The ending if the client leaves now.
    so_far: Ending,
    /// The ending if the body ends now.
    at_end: Ending,
    /// Whether the length is unknown. Only the headers of a stream are timed.
    is_stream: bool,
}

impl Tally {
    /// Starts the record when the request is first routed. `instance` is the chosen instance.
    pub fn new(
        assignment: Assignment,
        instance: Option<&Candidate>,
        request: RequestFacts,
    ) -> Self {
        let mut tally = Self {
            request,
            judged: None,
            is_tester: false,
            queued_since: None,
            instance: None,
            failed_at: None,
            phase: Phase::Idle,
            waiting_since: None,
            waited_us: 0,
            attempt: None,
            counted_as: None,
            inspection: None,
        };
        tally.assign(assignment, instance);
        tally
    }

    /// Notes where the request belongs. That can change until its first attempt is sent.
    pub fn assign(&mut self, assignment: Assignment, instance: Option<&Candidate>) {
        self.end_queuing();
        self.is_tester = assignment.wanted == Wanted::Preview;
        // Do not judge a request whose arm has no instances. Its targets may be cordoned or lost,
        // which says nothing about the release. The gate on the targets detects crashes.
        self.judged = assignment.judged.filter(|(trial, user)| {
            instance.is_some_and(|instance| trial.is_new(*user) == instance.is_new)
        });
    }

    /// The record of a request that the gateway makes by itself. Like a tester's request, it counts
    /// for neither the judge nor the health.
    pub fn for_metrics_only() -> Self {
        Self::new(
            Assignment { wanted: Wanted::Preview, judged: None },
            None,
            RequestFacts::default(),
        )
    }

    pub fn request(&self) -> &RequestFacts {
        &self.request
    }

    /// Whether the request carried the testers' token.
    pub fn is_tester(&self) -> bool {
        self.is_tester
    }

    /// Notes that the request waits in the gateway for its turn at `instance`.
    ///
    /// It waits for the other requests of its address, which says nothing about the release. The
    /// exception is an address that stands for the users, such as a proxy. Its queue is the one
    /// that a slow release causes, so the attempt's clock starts now.
    pub fn queued(&mut self, instance: &Arc<Candidate>, now: Instant) {
        if instance.meter.stands_for_users(self.request.source) {
            self.begin(Arc::clone(instance), now);
        } else {
            self.queued_since.get_or_insert(now);
        }
    }

    /// Ends a request that never got its turn. It fails only if its wait counts for the release.
    pub fn got_no_turn(&mut self) {
        if self.phase == Phase::AwaitingHeaders {
            self.unanswered();
        }
    }

    /// Starts the clock of an attempt, unless it has run for this release since [`Tally::queued`].
    pub fn begin(&mut self, instance: Arc<Candidate>, now: Instant) {
        self.end_queuing();
        let is_running = self.phase == Phase::AwaitingHeaders
            && self.instance.as_ref().is_some_and(|earlier| earlier.release == instance.release);
        self.instance = Some(instance);
        if !is_running {
            self.phase = Phase::AwaitingHeaders;
            self.waiting_since = Some(now);
        }
    }

    /// Counts an exchange that hangs, or a stream that has stayed open. Returns the time until the
    /// next check, if one is needed.
    pub fn check(&mut self) -> Option<Duration> {
        if self.queued_since.is_some() {
            self.end_queuing();
            self.queued_since = Some(Instant::now());
        }
        if self.counted_as.is_some() || self.phase == Phase::Idle {
            return None;
        }
        if let Phase::Receiving(Receiving { so_far, is_stream: true, .. }) = self.phase {
            self.count(if so_far == GRPC_CANCELLED { Ending::Grpc(0) } else { so_far });
            return None;
        }

        let wait_us = self.current_wait_us();
        if wait_us >= HANG_US_MIN && self.is_hung(wait_us) {
            self.count(Ending::Hung);
            return None;
        }
        let next_us = HANG_US_MIN.checked_sub(wait_us).unwrap_or(wait_us / 4);
        Some(Duration::from_micros(next_us).max(FIRST_CHECK))
    }

    /// Notes the response's headers.
    pub fn answered(&mut self, response: &Response<impl Body>) {
        self.stop_waiting();
        let status = response.status().as_u16();
        self.attempt = Some(Attempt::Answered { status, latency_us: self.waited_us });
        if let Some(failed) = self.failed_at.take()
            && status < 500
        {
            failed.meter.count_saved();
        }

        let mut so_far = Ending::Status(status);
        let mut at_end = so_far;
        if status == 200 && self.request.is_grpc {
            let stated = grpc_status(response.headers());
            so_far = stated.unwrap_or(GRPC_CANCELLED);
            at_end = stated.unwrap_or(GRPC_UNKNOWN);
        } else if status == 200 && self.request.expects_body {
            at_end = Ending::Empty;
        }
        let is_stream = status == 101 || response.body().size_hint().exact().is_none();
        self.phase = Phase::Receiving(Receiving { so_far, at_end, is_stream });
        self.inspection =
            self.inspect(so_far, response.headers()).filter(Inspection::wants_body).map(Box::new);
    }

    /// Begins to inspect the answer, if the trial samples it. A retry may have gone to the other
    /// release, whose answer says nothing about the user's arm.
    fn inspect(&self, ending: Ending, headers: &HeaderMap) -> Option<Inspection> {
        let (trial, user) = self.judged.as_ref()?;
        if trial.is_new(*user) != self.instance.as_ref()?.is_new {
            return None;
        }
        trial.inspect(*user, &self.observation(ending, false), headers)
    }

    /// Notes that the client is ready for more of the body, and that the instance is not.
    pub fn awaiting_body(&mut self) {
        if matches!(self.phase, Phase::Receiving(Receiving { is_stream: false, .. })) {
            self.waiting_since.get_or_insert_with(Instant::now);
        }
    }

    /// Notes a part of the body.
    pub fn received(&mut self, frame: &Frame<impl AsRef<[u8]>>) {
        self.stop_waiting();
        if let Some((inspection, part)) = self.inspection.as_mut().zip(frame.data_ref()) {
            inspection.copy(part.as_ref());
            self.inspection.take_if(|inspection| !inspection.wants_body());
        }
        let Phase::Receiving(receiving) = &mut self.phase else { return };
        if !self.request.is_grpc {
            receiving.at_end = receiving.so_far;
        } else if let Some(stated) = frame.trailers_ref().and_then(grpc_status) {
            self.end(stated);
        }
    }

    /// Ends an exchange whose body is complete.
    pub fn completed(&mut self) {
        if let Phase::Receiving(receiving) = self.phase {
            self.end(receiving.at_end);
        }
    }

    /// Ends an attempt that the instance did not answer. For the judge, the request has failed even
    /// if a retry succeeds.
    pub fn unanswered(&mut self) {
        if self.counted_as.is_none() && !self.is_tester {
            self.failed_at.clone_from(&self.instance);
        }
        self.attempt = Some(Attempt::Unanswered);
        self.end(Ending::Unanswered);
    }

    /// Ends an attempt that failed through the client's own fault.
    pub fn excused(&mut self) {
        self.phase = Phase::Idle;
    }

    /// Ends a miss of an asset as served, because the user gets the file from another release.
    pub fn recovered(&mut self) {
        self.end(Ending::Status(200));
    }

    /// Ends an exchange whose body broke off.
    pub fn broken(&mut self) {
        // A broken upload closes the connection, which is not the instance's fault.
        let upload = self.request.upload.as_ref();
        if self.phase == Phase::Idle || upload.is_some_and(|upload| upload.failure().is_some()) {
            return;
        }
        if let Some(instance) = &self.instance {
            instance.meter.count_broken();
        }
        self.end(Ending::BrokenBody);
    }

    /// Ends a tunnel that the instance closed before the first check.
    pub fn closed_at_once(&mut self) {
        self.end(Ending::ClosedAtOnce);
    }

    /// Notes the wait for a turn as load of the request's address.
    fn end_queuing(&mut self) {
        if let Some(since) = self.queued_since.take()
            && let Some((trial, user)) = &self.judged
        {
            trial.note_load(*user, self.request.source, since.elapsed());
        }
    }

    fn current_wait_us(&self) -> u64 {
        let Some(since) = self.waiting_since else { return 0 };
        let for_client_us = self.request.upload.as_ref().map_or(0, |upload| upload.waited_us());
        (since.elapsed().as_micros() as u64).saturating_sub(for_client_us)
    }

    fn stop_waiting(&mut self) {
        self.waited_us += self.current_wait_us();
        self.waiting_since = None;
    }

    fn is_hung(&self, wait_us: u64) -> bool {
        let Some(instance) = &self.instance else { return false };
        let shape = &self.request.shape;
        instance.meter.note_wait(shape, wait_us);
        match &self.judged {
            Some((trial, _)) => trial.is_hung(shape, wait_us),
            None => instance.meter.is_hung(shape, wait_us),
        }
    }

    fn end(&mut self, ending: Ending) {
        self.count(ending);
        self.phase = Phase::Idle;
    }

    fn count(&mut self, ending: Ending) {
        let attempt = self.attempt.take();
        let earlier = self.counted_as;
        let is_news = earlier.is_none_or(|earlier| {
            ending.class() == Class::Failed && earlier.class() != Class::Failed
        });
        if is_news {
            self.counted_as = Some(ending);
        }

        let Some(instance) = &self.instance else { return };
        let now_ms = unix_ms();
        let seen = self.observation(ending, is_news && earlier.is_some());
        if is_news && !self.is_tester {
            let familiarity = instance.meter.count(now_ms / 1000, attempt, &seen);
            if let Some((trial, user)) = &self.judged {
                trial.record(*user, &seen, familiarity, now_ms);
            }
        } else if let Some(attempt) = attempt {
            instance.meter.count_attempt(attempt);
            // The answer has come after all, so this may be how the route works now.
            if earlier == Some(Ending::Hung) {
                instance.meter.learn(&seen);
            }
        }
    }

    fn observation(&self, ending: Ending, is_late: bool) -> Observation<'_> {
        let is_timed = !is_late && ending != Ending::Unanswered;
        let id = self.request.id.as_ref().and_then(|id| id.to_str().ok());
        Observation {
            ending,
            latency_us: is_timed.then(|| self.waited_us + self.current_wait_us()),
            shape: self.request.shape,
            source: self.request.source,
            is_identified: self.request.is_identified,
            is_late,
            request_id: id.unwrap_or_default(),
        }
    }
}

impl Drop for Tally {
    fn drop(&mut self) {
        self.end_queuing();
        match self.phase {
            Phase::Idle => {}
            Phase::AwaitingHeaders => self.count(Ending::Abandoned),
            Phase::Receiving(receiving) => self.count(receiving.so_far),
        }
    }
}

fn grpc_status(fields: &HeaderMap) -> Option<Ending> {
    let code = fields.get("grpc-status")?.to_str().ok().and_then(|code| code.parse().ok());
    Some(code.map_or(GRPC_UNKNOWN, Ending::Grpc))
}
