//! The task of one deployment on this target. It asks the rules for the next step and takes it, or
//! sleeps until something happens.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use tokio::{
    sync::{mpsc, watch},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use super::{probe_hosts::ProbeHosts, switch::Switching};
use crate::{
    config::{options::backoff_ms, refusal::Refusal},
    context::Context,
    decide::{self, Desired, Next, Observed, Process, View},
    delivery::{
        deliver::DeliverError,
        secrets::{Delivery, Secrets},
    },
    processes::{
        failure_details::{self, LastSeen, UploadedOutput},
        watch::{ProbeEvent, RunKey, Watcher},
    },
    state::{
        data_folder::MAGIC,
        journal::{Instance, Journal, Role},
        layers,
        reports::Confirmed,
    },
};
use swell_records::fleet::observation::{AssignedBy, InstanceObserved, Report, TargetFailure};
use swell_sandbox::{
    runtime::{self, RuntimeError},
    shim::ExitRecord,
};
use swell_system::{checksummed_file, error_chain::chain, files::FileError};
use swell_values::{
    digest::Digest,
    ids::{DeploymentId, ReleaseId, ServiceName},
    units::Timestamp,
};
use swell_wire::desired::DesiredRelease;

/// Capacity of each of the task's event queues.
const EVENTS_MAX: usize = 64;
/// The pause after a step that failed, such as on a full disk.
pub(crate) const FAILED_STEP_PAUSE: Duration = Duration::from_secs(1);
/// Maximum steps without a pause. More would indicate a bug in the rules, so the task slows down
/// instead of spinning.
const STEPS_MAX: u32 = 1000;

/// An error of a step; the step is repeated after a pause.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StepError {
    #[error(transparent)]
    Record(#[from] checksummed_file::Error),
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    #[error("{0}; check the owner, mode and free space of the agent's data directory")]
    File(#[from] FileError),
    #[error("the agent is stopping")]
    Stopping,
}

/// The results that background tasks send to the deployment's task.
#[derive(Debug)]
pub(crate) enum Event {
    Fetched(Digest, Result<(), DeliverError>),
    /// The release that a switch is about to start is on the disk.
    FetchedAhead(Digest),
    SecretsFetched(Box<DesiredRelease>, Result<Delivery, DeliverError>),
    /// The upload of a failed release's output has finished. The digest is `None` if no server
    /// accepted it.
    Uploaded(ReleaseId, Option<Digest>),
}

/// Assignment that the task of a deployment converges on.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Assignment {
    pub desired: Desired,
    /// The rollout step that made this assignment. The task's reports refer to that step.
    pub by: Option<AssignedBy>,
    /// The time of the last round of healing, if that round includes this target.
    pub healing: Option<Timestamp>,
    /// The release from before a restore, whose secrets no server could send again.
    pub kept: Option<DesiredRelease>,
}

/// The state of the task.
pub(crate) struct Pipeline {
    pub(super) context: Arc<Context>,
    pub(super) name: DeploymentId,
    pub(super) folder: PathBuf,
    /// Whether `folder` was removed because nothing is desired.
    pub(super) has_left: bool,
    /// Whether the stop marker file still has to be removed.
    pub(super) has_stop_marker: bool,
    pub(super) desired: Desired,
    pub(super) assigned_by: Option<AssignedBy>,
    healing: Option<Timestamp>,
    pub(super) probe_hosts: ProbeHosts,
    pub(super) switching: Switching,
    pub(super) secrets: Secrets,
    /// The release from before a restore, whose secrets no server could send again.
    pub(super) kept: Option<DesiredRelease>,
    pub(super) journal: Journal,
    pub(super) on_disk: BTreeSet<Digest>,
    /// Whether a layer of the desired release was missing when the present step was decided.
    lacks_layers: bool,
    /// The desired services that could not run here when the present step was decided.
    pub(super) refused: BTreeMap<ServiceName, Refusal>,
    pub(super) observed: BTreeMap<u64, Observed>,
    /// Details of failures, by the ids of instances.
    pub(super) last: BTreeMap<u64, LastSeen>,
    pub(super) watchers: BTreeMap<u64, Watcher>,
    /// Adopted instances whose first probe has not finished. Nothing is reported until this is
    /// empty.
    pub(super) unprobed: BTreeSet<u64>,
    /// For each instance that waits for confirmation, the first report version that shows its
    /// departure.
    pub(super) departures: BTreeMap<u64, u64>,
    /// The confirmations of this deployment's reports. `None` before the first report.
    confirmed: Option<watch::Receiver<Confirmed>>,
    /// The artifact that is being fetched, and the token that cancels the fetch.
    pub(super) fetching: Option<(Digest, CancellationToken)>,
    pub(super) fetch_failures: u32,
    pub(super) hold_until: u64,
    /// Consecutive failed steps that no single instance is to blame for.
    pub(super) failed_steps: u32,
    pub(super) last_step_error: String,
    /// Ports of the instances of other deployments when the present step was decided.
    pub(super) ports_elsewhere: BTreeSet<u16>,
    /// Whether output is being sent to the content store.
    pub(super) uploads_output: bool,
    /// The last output that was uploaded to the content store.
    pub(super) uploaded_output: Option<UploadedOutput>,
    pub(super) probe_events: mpsc::Sender<(RunKey, ProbeEvent)>,
    pub(super) events: mpsc::Sender<Event>,
}

/// Converges the deployment `name` on the assignment in `wants`, until `stop` is canceled.
/// Instances keep running afterward.
pub(crate) async fn run(
    context: Arc<Context>,
    name: DeploymentId,
    mut wants: watch::Receiver<Assignment>,
    stop: CancellationToken,
) {
    let (probe_events, mut probed) = mpsc::channel(EVENTS_MAX);
    let (events, mut happened) = mpsc::channel(EVENTS_MAX);
    let folder = context.layout().folder(&name);
    let Assignment { desired, by: assigned_by, kept, healing } = wants.borrow_and_update().clone();
    let mut deployment = Pipeline {
        context,
        name,
        folder,
        has_left: false,
        has_stop_marker: false,
        desired,
        assigned_by,
        healing,
        probe_hosts: ProbeHosts::default(),
        switching: Switching::default(),
        secrets: Secrets::default(),
        kept,
        journal: Journal::default(),
        on_disk: BTreeSet::new(),
        lacks_layers: false,
        refused: BTreeMap::new(),
        observed: BTreeMap::new(),
        last: BTreeMap::new(),
        watchers: BTreeMap::new(),
        unprobed: BTreeSet::new(),
        departures: BTreeMap::new(),
        confirmed: None,
        fetching: None,
        fetch_failures: 0,
        hold_until: 0,
        failed_steps: 0,
        last_step_error: String::new(),
        ports_elsewhere: BTreeSet::new(),
        uploads_output: false,
        uploaded_output: None,
        probe_events,
        events,
    };

    while let Err(error) = deployment.recover().await {
        deployment.log_failed_step(&error);
        tokio::select! {
            () = stop.cancelled() => return,
            () = sleep(FAILED_STEP_PAUSE) => {}
        }
    }

    loop {
        deployment.read_early_output().await;
        let wake_at = deployment.reconcile(&stop).await;
        let wake_at = wake_at.into_iter().chain(deployment.early_output_due_at()).min();
        let now = deployment.context.now();
        let pause = wake_at.map(|at| Duration::from_millis(at.saturating_sub(now)));
        tokio::select! {
            () = stop.cancelled() => return,
            changed = wants.changed() => {
                if changed.is_err() {
                    return;
                }
                let assignment = wants.borrow_and_update().clone();
                deployment.assign(assignment);
            }
            Some((key, event)) = probed.recv() => deployment.on_probe_event(key, event).await,
            Some(event) = happened.recv() => deployment.on_event(event).await,
            () = changed(&mut deployment.confirmed) => deployment.confirm_departures(),
            () = sleep(pause.unwrap_or(Duration::MAX)), if pause.is_some() => {}
        }
    }
}

/// Waits for a new confirmation. Never returns if there has been no report yet.
async fn changed(confirmed: &mut Option<watch::Receiver<Confirmed>>) {
    let is_open = match confirmed {
        Some(confirmed) => confirmed.changed().await.is_ok(),
        None => false,
    };
    if !is_open {
        std::future::pending().await
    }
}

impl Pipeline {
    pub(super) fn view(&self) -> View<'_> {
        View {
            now: self.context.now(),
            desired: &self.desired,
            is_fenced: self.is_fenced(),
            awaits_application: self.name.pipeline.is_accessory()
                && self.desired == Desired::Nothing
                && self.context.reports.is_leaving(&self.name.owner()),
            is_awaited: self.switching.is_awaited,
            upcoming: self.switching.artifact(),
            journal: &self.journal,
            observed: &self.observed,
            on_disk: &self.on_disk,
            lacks_layers: self.lacks_layers,
            refused: &self.refused,
            lacks_secrets: self
                .desired
                .release()
                .is_some_and(|release| self.lacks_secrets(release)),
            fetching: self.fetching.is_some(),
            hold_until: self.hold_until,
            ports_elsewhere: &self.ports_elsewhere,
            port_range: self.context.host.info.ports,
        }
    }

    /// Whether the target is behind the deployment's fence, which is a restart without a release.
    pub(super) fn is_fenced(&self) -> bool {
        self.desired == Desired::Nothing && matches!(self.assigned_by, Some(AssignedBy::Restart(_)))
    }

    /// Whether secrets must be fetched for `release`. A return to the kept release needs no new
    /// ones.
    pub(super) fn lacks_secrets(&self, release: &DesiredRelease) -> bool {
        let step = if self.kept.as_ref() == Some(release) { None } else { self.assigned_by };
        self.secrets.lacks(release, step)
    }

    /// Takes steps until none is due. Returns the time at which the next one may be due.
    async fn reconcile(&mut self, stop: &CancellationToken) -> Option<u64> {
        let soon = |deployment: &Self| {
            Some(deployment.context.now() + FAILED_STEP_PAUSE.as_millis() as u64)
        };
        // Begin the restart before any report refers to it, so that the existing instances are not
        // mistaken for restarted ones.
        if let Some(AssignedBy::Restart(number)) = self.assigned_by
            && self.journal.restart != Some(number)
        {
            let mut journal = self.journal.clone();
            journal.begin_restart(number);
            self.commit_best_effort(journal).await;
        }

        self.follow_switch();
        for _ in 0..STEPS_MAX {
            self.keep_layers();
            self.find_refused();
            self.save_secrets().await;
            // Clean up before reporting, so that nothing of a deployment is left once it is
            // reported as stopped.
            let folder = self.reconcile_folder().await;
            let wake_at = self.report();
            if let Err(error) = folder.and(self.remove_stop_marker().await) {
                self.on_failed_step(&error, None);
                return soon(self);
            }
            if stop.is_cancelled() {
                return None;
            }

            self.ports_elsewhere = self.context.ports.elsewhere(&self.name);
            match decide::next(&self.view()) {
                // The failed step is no longer needed. The next report clears its failure.
                Next::Wait(_) if self.failed_steps > 0 => self.failed_steps = 0,
                Next::Wait(at) => return [at, wake_at].into_iter().flatten().min(),
                Next::Do(step) => {
                    tracing::debug!(deployment = %self.name, ?step, "next step");
                    let of_one = step.of_one();
                    match self.take(step).await {
                        Ok(()) => self.failed_steps = 0,
                        Err(error) => {
                            self.on_failed_step(&error, of_one);
                            if of_one.is_none() {
                                return soon(self);
                            }
                        }
                    }
                }
            }
        }
        tracing::error!(deployment = %self.name, steps = STEPS_MAX, "steps without a pause, slowing down; please report this defect");
        soon(self)
    }

    /// Marks the layers that this deployment needs as kept, starts removing those that it gave up,
    /// and notes whether any is missing.
    pub(super) fn keep_layers(&mut self) {
        let desired: Vec<String> = self
            .desired
            .release()
            .into_iter()
            .flat_map(DesiredRelease::images)
            .flat_map(layers::names)
            .collect();
        let store = self.context.layers.clone();
        let mut kept = self.journal.layers();
        kept.extend(desired.iter().cloned().chain(self.switching.layers()));

        let has_given_up = store.keep(&self.name, kept);
        self.lacks_layers = !desired.iter().all(|name| store.has(name));
        if has_given_up {
            tokio::task::spawn_blocking(move || {
                store
                    .sweep()
                    .inspect_err(|error| tracing::warn!(%error, "failed to remove unused layers"))
            });
        }
    }

    fn assign(&mut self, Assignment { desired, by, kept, healing }: Assignment) {
        if kept.is_some() {
            // A restored cluster may use the number of the last restart again.
            self.journal.restart = None;
        }

        self.kept = kept;
        // Deploying a release again retries it, even if it failed here before.
        let is_new_attempt = by.is_some_and(|by| by.is_new_attempt(self.assigned_by));
        self.assigned_by = by;
        if healing.is_some() && healing != self.healing {
            self.stop_hung_instances();
        }

        self.healing = healing;
        // This reaches the disk with the next commit. If the agent restarts before that, `recover`
        // makes the same change.
        self.journal.follow(desired.release(), by);
        self.probe_hosts.follow(desired.release());
        if self.desired.is_same_release(&desired) && !is_new_attempt {
            self.desired = desired;
            return;
        }

        let artifact = desired.release().map(|release| release.artifact);
        if let Some((fetching, stop)) = &self.fetching
            && artifact != Some(*fetching)
        {
            stop.cancel();
        }

        let name = desired.release().map(|release| release.release.to_string());
        tracing::info!(deployment = %self.name, target = %self.context.host.info.name, release = name.as_deref(), "desired release changed");
        // Reset the backoff, because earlier failures belong to another assignment.
        self.hold_until = 0;
        self.fetch_failures = 0;
        self.desired = desired;
    }

    async fn on_probe_event(&mut self, key: RunKey, event: ProbeEvent) {
        let RunKey { id, run } = key;
        let is_present = self.journal.instance(id).is_some_and(|instance| instance.run == run);
        if !is_present {
            return;
        }

        let Some(observed) = self.observed.get_mut(&id) else { return };
        match event {
            ProbeEvent::Changed(probe_state) => {
                self.unprobed.remove(&id);
                observed.silence.note(probe_state.is_silent(), self.context.now());
                let mut turns_unhealthy = false;
                if let Process::Up { passing_since, failures, passed, .. } = &mut observed.process {
                    turns_unhealthy = *passed
                        && *failures < probe_state.failures
                        && probe_state.failures == decide::UNHEALTHY_AFTER_FAILURES;
                    *passing_since = probe_state.passing_since;
                    *failures = probe_state.failures;
                    *passed = probe_state.passed;
                }
                if let Some(answer) = probe_state.answer {
                    self.last.entry(id).or_default().probe = Some(self.secrets.mask(answer));
                }
                if turns_unhealthy {
                    self.stopped_answering(id).await;
                }
            }
            ProbeEvent::Warned(warnings) => self.last.entry(id).or_default().warnings = warnings,
            ProbeEvent::Ended(record) => self.ended(id, record).await,
        }
    }

    /// Handles the exit of an instance's process: notes the cause and the earliest restart time.
    pub(super) async fn ended(&mut self, id: u64, record: Option<ExitRecord>) {
        self.watchers.remove(&id);
        self.unprobed.remove(&id);
        let now = self.context.now();
        let Some(instance) = self.journal.instance(id).cloned() else { return };
        let Some(observed) = self.observed.get_mut(&id) else { return };
        let (since, was_asked) = match observed.process {
            Process::Up { since, stopping, .. } => (since, stopping),
            Process::Down { .. } => (now, false),
        };
        let (deaths, restart_at) = decide::after_end(
            observed.deaths,
            now.saturating_sub(since),
            now,
            &self.context.timing,
        );

        observed.deaths = deaths;
        observed.silence.note(false, now);
        observed.process = Process::Down { restart_at };
        observed.died = false;
        if was_asked {
            return;
        }

        let dir = self.dir_of(&instance);
        let data_dir = self.context.data_dir.clone();
        let looked = move || (failure_details::output_tail(&dir), runtime::is_disk_full(&data_dir));
        let (output, disk_full) = tokio::task::spawn_blocking(looked).await.unwrap_or_default();
        let last = self.last.entry(id).or_default();
        last.exit = record;
        last.output = output;
        last.disk_full = disk_full;
        if let Some(observed) = self.observed.get_mut(&id) {
            observed.died = decide::is_own_fault(last.was_killed(), deaths);
        }

        let failure = failure_details::failure_of(&instance, decide::Fault::Died, last);
        tracing::warn!(deployment = %self.name, release = %instance.release, instance = instance.name(), exit = failure.exit, "instance died");
        if instance.role == Role::Current
            && self.desired.release().is_some_and(|release| instance.is_of(release))
        {
            let output = last.output.clone();
            self.record_failure(Some(instance.run), false, failure).await;
            self.upload_output(instance.release, output);
        }
    }

    async fn on_event(&mut self, event: Event) {
        match event {
            Event::Fetched(digest, result) => {
                let was_stopped = self.fetching.take().is_some_and(|(_, stop)| stop.is_cancelled());
                match result {
                    Ok(()) => {
                        self.on_disk.insert(digest);
                        self.on_fetched();
                    }
                    // A canceled fetch is not a failure. If the release is desired again by now, it
                    // is fetched again.
                    Err(_) if was_stopped => {}
                    Err(error)
                        if self
                            .desired
                            .release()
                            .is_some_and(|release| release.artifact == digest) =>
                    {
                        self.on_fetch_failed(error).await
                    }
                    Err(_) => {}
                }
            }
            Event::FetchedAhead(digest) => drop(self.on_disk.insert(digest)),
            Event::SecretsFetched(release, result) => {
                self.on_secrets_fetched(&release, result).await
            }
            Event::Uploaded(release, kept) => {
                self.uploads_output = false;
                let Some(digest) = kept else { return };
                self.uploaded_output = Some(UploadedOutput {
                    release: release.clone(),
                    digest,
                    at: self.context.now(),
                });
                let mut journal = self.journal.clone();
                if let Some(attempt) =
                    journal.attempt.as_mut().filter(|attempt| attempt.release == release)
                {
                    attempt.failure.output_blob = Some(digest);
                    self.commit_best_effort(journal).await;
                }
            }
        }
    }

    /// Forgets earlier fetch failures after a successful fetch.
    pub(super) fn on_fetched(&mut self) {
        self.fetch_failures = 0;
        self.journal.attempt.take_if(|attempt| attempt.run.is_none());
    }

    pub(super) async fn on_fetch_failed(&mut self, error: DeliverError) {
        let timing = self.context.timing;
        self.fetch_failures = self.fetch_failures.saturating_add(1);
        let wait_ms = if error.retryable {
            backoff_ms(self.fetch_failures, timing.fetch_first, timing.fetch_most)
        } else {
            backoff_ms(self.fetch_failures, timing.retry_first, timing.retry_most)
        };

        // Randomize half of the delay, so that targets that failed together do not retry together.
        let wait_ms = wait_ms / 2 + (fastrand::f64() * wait_ms as f64 / 2.0) as u64;
        tracing::warn!(deployment = %self.name, %error, retry_in_ms = wait_ms, "failed to fetch the release");
        self.hold_until = self.context.now() + wait_ms;

        let failed = !error.retryable;
        self.record_failure(
            None,
            failed,
            failure_details::failure_without_instance(error.reason, error.hint),
        )
        .await;
    }

    /// Records what went wrong with the desired release.
    pub(super) async fn record_failure(
        &mut self,
        run: Option<u64>,
        failed: bool,
        mut failure: TargetFailure,
    ) {
        let Some(release) = self.desired.release() else { return };
        failure.output_blob = run.and_then(|_| self.uploaded_output_of(&release.release));
        let mut journal = self.journal.clone();
        journal.failed(release, run, failed, failure);
        self.commit_best_effort(journal).await;
    }

    /// Commits the journal, or keeps it in memory if the write fails. A change that only matters
    /// for reports must not block the deployment.
    pub(super) async fn commit_best_effort(&mut self, journal: Journal) {
        if let Err(error) = self.commit(journal.clone()).await {
            self.log_failed_step(&error);
            self.journal = journal;
        }
    }

    /// Writes the journal to disk. It takes effect only if the write succeeds.
    pub(super) async fn commit(&mut self, journal: Journal) -> Result<(), StepError> {
        let path = self.folder.join("journal");
        let written = tokio::task::spawn_blocking(move || {
            checksummed_file::save(&path, MAGIC, &journal).map(|()| journal)
        });
        self.journal = written.await.map_err(|_| StepError::Stopping)??;
        self.context.ports.record(&self.name, &self.journal);
        Ok(())
    }

    pub(super) fn log_failed_step(&self, error: &StepError) {
        tracing::error!(deployment = %self.name, error = chain(error), "step failed, trying again");
    }

    /// Publishes the deployment's report. Returns the time at which it changes without any other
    /// event.
    fn report(&mut self) -> Option<u64> {
        // An adopted instance may be hung, so the previous report stays valid until it has been
        // probed.
        if self.desired == Desired::Unknown || !self.unprobed.is_empty() {
            return None;
        }

        let view = self.view();
        let (progress, wake_at) = decide::progress(&view);
        // A journal of version 0.1.0 may hold instances of another environment until they stop.
        let is_own = |instance: &&Instance| instance.environment == self.name.environment;
        let instances = self.journal.instances.iter().filter(is_own).filter_map(|instance| {
            // An adopted instance starts with assumed failures, which have no answer.
            let has_answer = self.last.get(&instance.id).is_some_and(|seen| seen.probe.is_some());
            let found = self.last.get(&instance.id).into_iter().flat_map(|seen| &seen.warnings);
            Some(InstanceObserved {
                service: instance.service.clone(),
                release: instance.release.clone(),
                environment: instance.environment.clone(),
                ports: instance.ports.clone(),
                state: decide::instance_state(&view, instance)?,
                restarts: instance.restarts,
                has_data: instance.has_data(),
                fails_probe: has_answer && decide::fails_probe(&view, instance),
                is_stalled: decide::is_stalled(&view, instance),
                warnings: found.chain(&self.context.host.confinement.warning).cloned().collect(),
            })
        });

        let desired = self.desired.release();
        let attempt = self
            .journal
            .attempt
            .as_ref()
            .filter(|attempt| desired.is_some_and(|release| attempt.is_of(release)));
        let report = Report {
            pipeline: self.name.pipeline.clone(),
            environment: self.name.environment.clone(),
            progress,
            serving: decide::is_serving(&view),
            instances: instances.collect(),
            failure: attempt
                .map(|attempt| attempt.failure.clone())
                .or_else(|| self.step_failure())
                .or_else(|| self.slow_start()),
            release: desired.map(|release| release.release.clone()),
            assigned_by: self.assigned_by,
            switch: self.completed_step(),
        };

        let leaving: Vec<u64> = decide::unconfirmed(&view).map(|instance| instance.id).collect();
        let version = self.context.reports.put(report);
        self.note_progress(progress);
        for id in leaving {
            self.departures.entry(id).or_insert(version);
        }
        self.confirm_departures();
        wake_at
    }

    /// Marks the instances whose departure servers or gateways have confirmed.
    fn confirm_departures(&mut self) {
        if self.confirmed.is_none() {
            self.confirmed = self.context.reports.confirmed(&self.name);
        }
        let Some(confirmed) =
            self.confirmed.as_mut().map(|confirmed| *confirmed.borrow_and_update())
        else {
            return;
        };
        let journal = &self.journal;
        let observed = &mut self.observed;

        self.departures.retain(|id, version| {
            let Some(instance) =
                journal.instance(*id).filter(|instance| instance.role == Role::Leaving)
            else {
                return false;
            };
            let is_confirmed = decide::is_confirmed(instance.departure, *version, confirmed);
            if let Some(observed) = observed.get_mut(id) {
                observed.confirmed |= is_confirmed;
            }
            !is_confirmed
        });
    }
}
