//! The task that watches one running instance: it probes the instance, stops it on request, and
//! waits for its exit.

use std::{
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::{
    sync::{mpsc, watch},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    listeners,
    probe::{Question, is_refusal, is_timeout, refuses_host},
    warnings,
};
use crate::{
    decide::UNHEALTHY_AFTER_FAILURES, network::lead_to_loopback, state::data_use::DataUse,
};
use swell_pipeline_file::Service;
use swell_records::fleet::observation::InstanceWarning;
use swell_sandbox::{
    runtime::{self, ShimHandle},
    shim::ExitRecord,
};
use swell_values::units::Millis;

/// Maximum interval between TCP or HTTP probes until the first one passes, so that probing does not
/// slow down a fast start.
const EAGER_INTERVAL: Duration = Duration::from_millis(250);
/// Extra time that a shim gets after the stop timeout before the shim itself is killed.
const STOP_GRACE: Duration = Duration::from_secs(15);

/// Time that a shim gets to report its command's exit before a failed probe counts.
const END_REPORTED_WITHIN: Duration = Duration::from_secs(5);

/// If a probe's timeout fires this much too late, the agent itself did not run in the meantime.
const OVERSLEPT_AFTER: Duration = Duration::from_secs(1);
/// The most probes in a row that are discarded for that reason, so that a hang is still found on a
/// machine that is always late.
const OVERSLEPT_MAX: u32 = 3;

/// The shortest time between two searches for warnings.
const INSPECT_EVERY: Duration = Duration::from_secs(5);
/// The pause after a search is this many times its length, which limits the cost of a large layer.
const PAUSE_FACTOR: u32 = 200;
const PAUSE_MAX: Duration = Duration::from_secs(300);

/// What happens to a watched instance.
#[derive(Debug)]
pub(crate) enum ProbeEvent {
    /// The probe results changed.
    Changed(ProbeState),
    /// The instance's warnings changed.
    Warned(Vec<InstanceWarning>),
    /// The instance and all its processes have exited. The record is `None` if the shim left none.
    Ended(Option<ExitRecord>),
}

/// Results of the probes of an instance.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ProbeState {
    /// The start of the current streak of passing probes, in monotonic milliseconds.
    pub passing_since: Option<u64>,
    /// Number of consecutive failed probes.
    pub failures: u32,
    /// Whether any probe has passed.
    pub passed: bool,
    /// The result of the last failed probe.
    pub answer: Option<String>,
}

impl ProbeState {
    /// The state before the first probe of a process that is started or adopted at `now`. An
    /// instance without a probe passes from the start. If `is_proven` is set, a failure of the
    /// first probe is enough to make it unhealthy.
    pub fn first(question: &Question, is_proven: bool, now: u64) -> Self {
        match question {
            Question::Alive => Self { passing_since: Some(now), passed: true, ..Self::default() },
            _ if is_proven => {
                Self { passed: true, failures: UNHEALTHY_AFTER_FAILURES - 1, ..Self::default() }
            }
            _ => Self::default(),
        }
    }

    /// Whether the instance has answered before, and its last probe timed out.
    pub fn is_silent(&self) -> bool {
        self.passed && self.failures > 0 && self.answer.as_deref().is_some_and(is_timeout)
    }

    /// The state after a probe that began at `at`.
    fn after(&self, at: u64, result: Result<(), String>) -> Self {
        match result {
            Ok(()) => Self {
                passing_since: self.passing_since.or(Some(at)),
                failures: 0,
                passed: true,
                answer: self.answer.clone(),
            },
            Err(answer) => {
                // Cap the count at the threshold, so that a service that stays down causes no
                // further events.
                let failures = (self.failures + 1).min(UNHEALTHY_AFTER_FAILURES);
                Self { passing_since: None, failures, passed: self.passed, answer: Some(answer) }
            }
        }
    }
}

/// One run of one instance. A restarted instance keeps its id, and gets a new run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RunKey {
    pub id: u64,
    pub run: u64,
}

/// One process to watch.
pub(crate) struct Watch {
    /// The instance id and the run number.
    pub key: RunKey,
    pub handle: ShimHandle,
    pub question: Question,
    /// The host that users send now. It may have changed since the instance started.
    pub current_host: watch::Receiver<Option<String>>,
    /// The port at which the probe arrives inside a private network.
    pub private_port: Option<u16>,
    pub service: Arc<Service>,
    pub probe_state: ProbeState,
    pub data_use: DataUse,
    /// The instant from which this agent counts monotonic milliseconds.
    pub clock: Instant,
    pub probe_events: mpsc::Sender<(RunKey, ProbeEvent)>,
}

/// A handle to the watching task. Dropping it leaves the instance running.
pub(crate) struct Watcher {
    stop: CancellationToken,
    task: tokio::task::JoinHandle<()>,
    handle: ShimHandle,
}

impl Watcher {
    /// The process id of the instance's command, if it is known.
    pub fn command_pid(&self) -> Option<i32> {
        self.handle.command_pid()
    }

    /// Asks the instance to exit, according to its service's stop settings.
    pub fn stop(&self) {
        self.stop.cancel();
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Watch {
    /// Starts the watching task.
    pub fn spawn(self) -> Watcher {
        let stop = CancellationToken::new();
        let handle = self.handle.clone();
        let task = tokio::spawn(self.run(stop.clone()));
        Watcher { stop, task, handle }
    }

    async fn run(self, stop: CancellationToken) {
        let handle = self.handle.clone();
        let stop_timeout = self.service.stop.timeout;
        let key = self.key;
        let probe_events = self.probe_events.clone();
        let inspection = inspect(handle.dir(), Arc::clone(&self.service), key, &probe_events);
        let ended = tokio::select! {
            ended = handle.wait() => ended,
            () = stop.cancelled() => end(&handle, stop_timeout).await,
            () = self.probe() => return,
            () = inspection => return,
        };

        let record = match ended {
            Ok(record) => record,
            Err(error) => {
                tracing::warn!(dir = %handle.dir().display(), error = &error as &dyn std::error::Error, "failed to wait for an instance, ending what may run of it");
                clear(handle.dir()).await;
                None
            }
        };
        // Sending fails if the agent is stopping or the instance was forgotten.
        probe_events.send((key, ProbeEvent::Ended(record))).await.ok();
    }

    /// Adds to a refused connection where the program listens instead.
    fn explained(&self, failure: String) -> String {
        if is_refusal(&failure)
            && let Some(port) = self.private_port
            && let Some(pid) = self.handle.command_pid()
            && let Some(mismatch) = listeners::mismatch(pid, port)
        {
            return format!("{failure}; {mismatch}");
        }
        failure
    }

    /// Leads the port of an HTTP probe to the instance's loopback, if the program listens only
    /// there. Returns whether it tried. Other probes do not count, because the image of a database
    /// prepares its files with a server that has no password, on loopback.
    async fn reach_loopback(&self) -> bool {
        let Some((pid, port)) = self.handle.command_pid().zip(self.private_port) else {
            return false;
        };
        let is_http = matches!(self.question, Question::Http { .. });
        if !is_http || !listeners::is_only_on_ipv4_loopback(pid, port) {
            return false;
        }
        let led = tokio::task::spawn_blocking(move || lead_to_loopback(pid, port)).await;
        if let Err(error) = led.unwrap_or_else(|error| Err(error.into())) {
            tracing::warn!(
                port,
                error = &error as &dyn std::error::Error,
                "failed to lead a port to an instance's loopback"
            );
        }
        true
    }

    /// Probes once. An instance that refuses the host with which it started is healthy if it serves
    /// the one that users send now. A gateway of `swell dev` also leads to it without `.localhost`.
    async fn ask(&self, limit: Duration) -> Result<(), String> {
        let Err(answer) = self.question.ask(limit).await else { return Ok(()) };
        if is_timeout(&answer) || is_refusal(&answer) {
            return Err(answer);
        }
        let Some(current) = self.current_host.borrow().clone() else { return Err(answer) };
        if let Some(question) = self.question.with_host(&current) {
            return question.ask(limit).await;
        }
        let short = current.strip_suffix(".localhost").and_then(|it| self.question.with_host(it));
        match short {
            Some(question) if refuses_host(&answer) => match question.ask(limit).await {
                Err(second) if refuses_host(&second) => Err(answer),
                result => result,
            },
            _ => Err(answer),
        }
    }

    /// Probes the instance repeatedly, and sends an event whenever the results change.
    async fn probe(mut self) {
        let interval = self.service.health.interval.as_duration();
        let eager = !matches!(self.question, Question::Command { .. });
        let limit = self.service.probe_timeout().as_duration();
        let mut has_tried_loopback = false;
        let mut overslept = 0;
        loop {
            let began = Instant::now();
            // A process that was stopped by a signal is still alive, and the kernel still accepts
            // connections for it.
            let stopped = matches!(self.question, Question::Alive | Question::Tcp(_))
                .then(|| self.handle.stopped_process());
            let result = match stopped.flatten() {
                Some(pid) => Err(format!("its process {pid} was stopped by a signal")),
                None => self.ask(limit).await,
            };
            if result.is_err() && self.data_use.was_paused(self.handle.dir(), began) {
                // A snapshot froze the instance, so the failure says nothing about it.
                sleep(EAGER_INTERVAL).await;
                continue;
            }
            if result.is_ok() {
                overslept = 0;
            } else if began.elapsed() > limit + OVERSLEPT_AFTER && overslept < OVERSLEPT_MAX {
                // The whole machine stalled, so the instance had no chance to answer.
                overslept += 1;
                continue;
            }
            if result.is_err() && !has_tried_loopback && self.reach_loopback().await {
                has_tried_loopback = true;
                continue;
            }
            let result = result.map_err(|failure| self.explained(failure));
            if result.is_err() && self.handle.has_command_ended() {
                // The shim is about to report the exit, which ends this task. Until then it is
                // unknown whether the failed probe is the instance's fault.
                sleep(END_REPORTED_WITHIN).await;
            }

            let probe_state =
                self.probe_state.after(began.duration_since(self.clock).as_millis() as u64, result);
            if probe_state != self.probe_state {
                self.probe_state = probe_state.clone();
                if self
                    .probe_events
                    .send((self.key, ProbeEvent::Changed(probe_state)))
                    .await
                    .is_err()
                {
                    return;
                }
            }

            let period = match (self.probe_state.passed, self.probe_state.failures) {
                (false, _) if eager => interval.min(EAGER_INTERVAL),
                // Probe faster after a failure, so that an outage is detected within two intervals.
                (true, 1..UNHEALTHY_AFTER_FAILURES) => interval / 2,
                _ => interval,
            };
            sleep(period.saturating_sub(began.elapsed())).await;
        }
    }
}

/// Searches for warnings repeatedly, and sends an event whenever they change.
async fn inspect(
    dir: &Path,
    service: Arc<Service>,
    key: RunKey,
    events: &mpsc::Sender<(RunKey, ProbeEvent)>,
) {
    let mut known = Vec::new();
    loop {
        let began = Instant::now();
        let dir = dir.to_owned();
        let service = Arc::clone(&service);
        let found = tokio::task::spawn_blocking(move || warnings::find(&dir, &service)).await;
        let pause = (began.elapsed() * PAUSE_FACTOR).clamp(INSPECT_EVERY, PAUSE_MAX);

        if let Ok(found) = found
            && found != known
        {
            known.clone_from(&found);
            if events.send((key, ProbeEvent::Warned(found))).await.is_err() {
                return;
            }
        }
        sleep(pause).await;
    }
}

/// Asks the instance to exit and waits. A shim that does not exit in time is killed with all its
/// processes.
async fn end(
    handle: &ShimHandle,
    stop_timeout: Millis,
) -> Result<Option<ExitRecord>, runtime::RuntimeError> {
    handle.stop()?;
    match timeout(stop_timeout.as_duration() + STOP_GRACE, handle.wait()).await {
        Ok(ended) => ended,
        Err(_) => {
            tracing::warn!(dir = %handle.dir().display(), "shim did not end in time, killing it");
            clear(handle.dir()).await;
            Ok(None)
        }
    }
}

async fn clear(dir: &Path) {
    if let Err(error) = runtime::clear(dir).await {
        tracing::error!(dir = %dir.display(), error = &error as &dyn std::error::Error, "failed to end an instance");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probe_state_keeps_when_probes_began_to_pass() {
        let mut probe_state = ProbeState::default();
        for at in [5, 6] {
            probe_state = probe_state.after(at, Ok(()));
            assert_eq!(probe_state.passing_since, Some(5));
            assert!(probe_state.passed);
        }
        for failures in [1, 2, 3, 3] {
            probe_state = probe_state.after(9, Err("no".to_owned()));
            assert_eq!(probe_state.passing_since, None);
            assert_eq!(probe_state.failures, failures);
            assert!(probe_state.passed);
        }
        assert_eq!(probe_state.after(10, Ok(())).passing_since, Some(10));
    }
}
