//! The leader's work on the destination. Each second, it compares the state with what the
//! destination has, and starts the jobs that are due. Jobs run on threads of their own, so a slow
//! or dead destination holds up nothing else.

use std::{
    collections::{BTreeMap, HashMap},
    mem::discriminant,
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use swell_records::{
    cluster::Cluster,
    data::{CopyProgress, Destination, DestinationAction, Volume, VolumeId},
    tables::{ReadTables as _, Scan},
};
use swell_system::error_chain::chain;
use swell_values::ids::Epoch;
use tokio::{
    task::{self, JoinSet, spawn_blocking},
    time::{sleep, timeout},
};

use super::{
    access::DestinationAccess,
    check, cluster,
    machine::MachineFiles,
    session::{Job, Session, Tenure},
    sweep, volumes,
};
use crate::{create::Backups, error::Result};

const LOOK_EVERY: Duration = Duration::from_secs(1);
const HEARTBEAT_EVERY: Duration = Duration::from_secs(15);
const CATALOG_PAUSE: Duration = Duration::from_millis(1500);
const RETRY_AFTER: Duration = Duration::from_secs(5);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(600);
/// The pause after a sweep or a check is at least this many times what it took.
const UPKEEP_FACTOR: u32 = 30;
/// A check of a backup counts as at least this many bytes.
const BACKUP_BYTES_MIN: u64 = 64 << 20;
/// How long the jobs of an ended tenure may take to notice it.
const END_WITHIN: Duration = Duration::from_secs(25);
/// The time for which the reason of a lasting failure stays the same in the state.
const REASON_KEPT_FOR: Duration = Duration::from_secs(60);
const REASON_CHARS_MAX: usize = 500;

/// Keeps the destination up to date, and checks snapshots, while this server leads.
#[derive(Clone)]
pub struct Keeper {
    pub backups: Backups,
    pub access: DestinationAccess,
    /// The name of this server.
    pub name: String,
    /// The directory with the configuration files of this machine's roles.
    pub settings: Option<PathBuf>,
}

/// What the jobs are decided on.
struct State {
    epoch: Epoch,
    destination: Option<Destination>,
    volumes: Vec<Volume>,
}

impl State {
    fn revision(&self) -> Option<u64> {
        self.destination.as_ref().map(|destination| destination.revision)
    }

    fn volume(&self, id: VolumeId) -> Option<&Volume> {
        self.volumes.iter().find(|volume| volume.id == id)
    }

    fn check_interval(&self, bytes: u64) -> Duration {
        check::interval(bytes, self.destination.as_ref().is_some_and(|it| it.bucket.is_some()))
    }
}

impl Keeper {
    /// Runs until it is dropped.
    pub async fn run(self) {
        loop {
            if let Some(first) = self.state().await {
                let mut jobs = Jobs::new(self.clone(), &first);
                jobs.run(first).await;
                jobs.end().await;
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// None unless this server leads, and has applied all that earlier leaders have written.
    async fn state(&self) -> Option<State> {
        let leadership = *self.backups.node.leadership().borrow();
        if !leadership.is_leader {
            return None;
        }
        let view = self.backups.node.view();
        let read = spawn_blocking(move || -> Result<State> {
            let mut volumes = Vec::new();
            view.for_each(Scan::all(), |volume: Volume| volumes.push(volume))?;
            let epoch = Cluster::load(&view)?.epoch;
            Ok(State { epoch, destination: Destination::load(&view)?, volumes })
        });
        let state =
            read.await.ok()?.inspect_err(|error| tracing::error!(%error, "failed to read state"));
        state.ok().filter(|state| state.epoch.0 == leadership.term)
    }
}

/// What a job needs to run.
struct Worker {
    keeper: Keeper,
    tenure: Arc<Tenure>,
    session: OnceLock<Session>,
}

impl Worker {
    /// Does `job`, and returns the least time until it may run again.
    fn work(&self, job: Job, state: &State) -> Result<Duration> {
        let began = Instant::now();
        let paced = |least: Duration| least.max(began.elapsed() * UPKEEP_FACTOR);
        if let Job::Check(id) = job {
            let Some(volume) = state.volume(id) else { return Ok(Duration::ZERO) };
            check::check_volume(&self.tenure, self.session.get(), volume)?;
            return Ok(paced(state.check_interval(size_of_newest(volume))));
        }

        let Some(destination) = &state.destination else { return Ok(Duration::ZERO) };
        let Some(session) = self.session.get() else { return self.open(destination) };
        match job {
            Job::Open | Job::Check(_) => {}
            Job::Heartbeat => {
                session.renew_head(false)?;
                session.list_other_generations()?;
                return Ok(HEARTBEAT_EVERY);
            }
            Job::Complete => session.renew_head(true)?,
            Job::Catalog(id) => {
                volumes::write_catalog(session, id, state.volume(id))?;
                return Ok(CATALOG_PAUSE);
            }
            Job::Snapshot(id) => {
                state.volume(id).map_or(Ok(()), |it| volumes::copy_snapshot(session, it))?
            }
            Job::Backup => {
                let Keeper { name, settings, .. } = &self.keeper;
                let machine = MachineFiles::read(name, settings.as_deref());
                return cluster::back_up_if_due(session, machine);
            }
            Job::CheckBackup => {
                check::check_backup(session)?;
                return Ok(paced(state.check_interval(size_of_backup(session))));
            }
            Job::Sweep => {
                sweep::sweep(session, &state.volumes)?;
                return Ok(paced(RETRY_AFTER));
            }
            Job::Prune => {
                sweep::prune(session, &destination.pruned)?;
                return Ok(RETRY_AFTER);
            }
        }
        Ok(Duration::ZERO)
    }

    fn open(&self, destination: &Destination) -> Result<Duration> {
        let lineage = self.keeper.access.lineage(destination)?;
        let session = Session::open(Arc::clone(&self.tenure), lineage, destination)?;
        self.session.get_or_init(|| session);
        Ok(Duration::ZERO)
    }

    /// The jobs that have something to do, the most urgent first.
    fn due(&self, state: &State) -> Vec<Job> {
        let checked = state.volumes.iter().filter(|volume| volume.good().next().is_some());
        let checks = checked.map(|volume| Job::Check(volume.id));
        let Some(destination) = &state.destination else { return checks.collect() };
        let Some(session) = self.session.get() else { return vec![Job::Open] };

        let mut due = vec![Job::Heartbeat, Job::Backup];
        let mut has_all =
            session.shelf.lock().entries.first().is_some_and(|it| it.missing_objects == 0);
        let mut removed = session.volumes.lock().clone();
        for volume in &state.volumes {
            let copied = removed.remove(&volume.id).unwrap_or_default();
            if volumes::is_catalog_due(Some(volume), &copied) {
                due.push(Job::Catalog(volume.id));
            }
            due.extend(volumes::next_snapshot(volume, &copied).map(|_| Job::Snapshot(volume.id)));
            has_all &= volumes::has_all(volume, &copied);
        }
        due.extend(removed.into_keys().map(Job::Catalog));

        if has_all && !session.is_complete() {
            due.push(Job::Complete);
        } else if has_all && !destination.pruned.is_empty() {
            due.push(Job::Prune);
        }
        due.extend(sweep::is_due(session).then_some(Job::Sweep));
        due.extend(checks.chain([Job::CheckBackup]));
        due
    }

    /// How long `job` waits before its first run. A change of the leader must not cause a download
    /// of everything.
    fn first_after(&self, job: Job, state: &State) -> Duration {
        let bytes = match job {
            Job::Check(id) => state.volume(id).map(size_of_newest),
            Job::CheckBackup => self.session.get().map(size_of_backup),
            _ => None,
        };
        bytes.map_or(Duration::ZERO, |bytes| state.check_interval(bytes) / 2)
    }
}

/// A job that begins from the start after a failure waits longer, the more it has cost.
fn retry_after(job: Job, took: Duration) -> Duration {
    match job {
        Job::Backup | Job::Check(_) | Job::CheckBackup | Job::Sweep => {
            (took * 2).clamp(RETRY_AFTER, RETRY_AFTER_MAX)
        }
        _ => RETRY_AFTER,
    }
}

fn size_of_newest(volume: &Volume) -> u64 {
    volume.good().next().map_or(0, |snapshot| snapshot.bytes)
}

fn size_of_backup(session: &Session) -> u64 {
    BACKUP_BYTES_MIN + session.shelf.lock().entries.first().map_or(0, |entry| entry.content_bytes)
}

/// The jobs of one tenure.
struct Jobs {
    worker: Arc<Worker>,
    revision: Option<u64>,
    tasks: JoinSet<Result<Duration>>,
    /// Each with the time at which it began.
    running: HashMap<task::Id, (Job, Instant)>,
    not_before: HashMap<Job, Instant>,
    failures: BTreeMap<Job, String>,
    reported_at: Option<Instant>,
}

impl Jobs {
    fn new(keeper: Keeper, state: &State) -> Self {
        let tenure = Arc::new(Tenure::new(keeper.backups.clone(), state.epoch));
        Self {
            worker: Arc::new(Worker { keeper, tenure, session: OnceLock::new() }),
            revision: state.revision(),
            tasks: JoinSet::new(),
            running: HashMap::new(),
            not_before: HashMap::new(),
            failures: BTreeMap::new(),
            reported_at: None,
        }
    }

    /// Runs until the tenure is over.
    async fn run(&mut self, first: State) {
        let mut next = Some(first);
        while let Some(state) = next.filter(|state| self.is_current(state)) {
            let state = Arc::new(state);
            self.start_due(&state);
            self.report(&state).await;
            sleep(LOOK_EVERY).await;
            // The state is read afterward, so that it shows what the ended jobs have proposed.
            self.collect_ended();
            next = self.worker.keeper.state().await;
        }
    }

    fn is_current(&self, state: &State) -> bool {
        let tenure = &self.worker.tenure;
        tenure.check().is_ok() && tenure.epoch == state.epoch && self.revision == state.revision()
    }

    async fn end(mut self) {
        self.worker.tenure.end();
        let ended = async { while self.tasks.join_next().await.is_some() {} };
        if timeout(END_WITHIN, ended).await.is_err() {
            tracing::warn!("the former destination does not answer");
        }
    }

    fn collect_ended(&mut self) {
        while let Some(ended) = self.tasks.try_join_next_with_id() {
            let (id, result) = ended.unwrap_or_else(|panic| (panic.id(), Err(panic.into())));
            let Some((job, began)) = self.running.remove(&id) else { continue };
            let pause = match result {
                Ok(pause) => {
                    self.failures.remove(&job);
                    pause
                }
                Err(error) => {
                    let why: String = chain(&error).chars().take(REASON_CHARS_MAX).collect();
                    if self.failures.insert(job, why.clone()).is_none() {
                        tracing::warn!(?job, error = why, "failed to keep backups up to date");
                    }
                    retry_after(job, began.elapsed())
                }
            };
            self.not_before.insert(job, Instant::now() + pause);
        }
    }

    fn start_due(&mut self, state: &Arc<State>) {
        let now = Instant::now();
        let mut due = self.worker.due(state);
        let is_relevant =
            |job: &Job| due.contains(job) || self.running.values().any(|(it, _)| it == job);
        self.failures.retain(|job, _| is_relevant(job));
        self.not_before.retain(|job, at| *at > now || is_relevant(job));
        for job in &due {
            let first = || now + self.worker.first_after(*job, state);
            self.not_before.entry(*job).or_insert_with(first);
        }

        // The job that has waited longest goes first, so that no volume starves the others.
        due.retain(|job| self.not_before[job] <= now);
        due.sort_by_key(|job| self.not_before[job]);
        for job in due {
            if self.has_room_for(job) {
                self.start(job, Arc::clone(state));
            }
        }
    }

    fn has_room_for(&self, job: Job) -> bool {
        let at_once = match job {
            Job::Catalog(_) => 32,
            Job::Snapshot(_) => 3,
            _ => 1,
        };
        let alike = self.running.values().filter(|(it, _)| discriminant(it) == discriminant(&job));
        alike.count() < at_once && !self.running.values().any(|(it, _)| *it == job)
    }

    fn start(&mut self, job: Job, state: Arc<State>) {
        let worker = Arc::clone(&self.worker);
        let task = self.tasks.spawn_blocking(move || {
            let result = worker.work(job, &state);
            if let Some(session) = worker.session.get() {
                session.pins.lock().release(job);
            }
            result
        });
        self.running.insert(task.id(), (job, Instant::now()));
    }

    /// Records the progress, if it has changed.
    async fn report(&mut self, state: &State) {
        let Some(Destination { progress: recorded, revision, .. }) = &state.destination else {
            return;
        };
        let Some(mut progress) = self.progress(recorded) else { return };
        let is_recent = self.reported_at.is_some_and(|at| at.elapsed() < REASON_KEPT_FOR);
        if is_recent && progress.failure.is_some() && recorded.failure.is_some() {
            progress.failure.clone_from(&recorded.failure);
        }
        if progress != *recorded {
            let action = DestinationAction::RecordProgress { revision: *revision, progress };
            self.worker.tenure.propose(action).await;
            self.reported_at = Some(Instant::now());
        }
    }

    /// None until the first attempt to open the destination has ended.
    fn progress(&self, recorded: &CopyProgress) -> Option<CopyProgress> {
        let failure = self.failures.values().next().cloned();
        let Some(session) = self.worker.session.get() else {
            return Some(CopyProgress { failure: Some(failure?), ..recorded.clone() });
        };
        let other_generations = session.other_generations.lock().clone();
        let shelf = session.shelf.lock();
        let newest = shelf.entries.first();
        Some(CopyProgress {
            backed_up_at: newest.map(|entry| entry.at),
            missing_objects: newest.map_or(0, |entry| entry.missing_objects),
            other_generations,
            failure,
        })
    }
}

impl Drop for Jobs {
    fn drop(&mut self) {
        self.worker.tenure.end();
    }
}
