//! Follows the output of all instances to count their errors and their work, and reads their use
//! of CPU and memory. The counts outlive the processes, so that a release can be compared with one
//! that it replaced, and explained after its rollback. They are kept in memory only.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::{Mutex, MutexGuard};

use super::{
    kept_output::kept_dir,
    run_lines::{ReadLine, RunLines},
    usage::{Reading, UsageSamples},
    work::WorkHistory,
};
use crate::{
    errors::{counts::ErrorCounts, scanner::Scanner},
    state::journal::Instance,
};
use swell_sandbox::{cgroup::Cgroup, shim::ShimSpec};
use swell_system::clock::unix_ms;
use swell_values::{
    ids::{DeploymentId, ReleaseId, ServiceName},
    service::ServiceKey,
    units::{Millis, Timestamp},
};
use swell_wire::{
    history::{Usage, UsageQuery},
    processes::{
        ProcessQuery, ProcessReport, ProcessUsage, REPORTED_PROCESSES_MAX, REPORTED_SERVICES_MAX,
        Work,
    },
    service_logs::LogPosition,
};

/// Interval at which output is read while no server asks.
const READ_EVERY: Duration = Duration::from_secs(5);

/// The most output of one process that is read at a time. If a process prints more for long, the
/// rotation of its output skips the excess.
const READ_BYTES_MAX: usize = 1 << 20;

/// A stack trace counts as complete once its stream has been quiet for this long.
const COMPLETE_AFTER: Millis = Millis(200);

/// Number of releases of a deployment whose errors are kept after their processes have exited.
const ENDED_RELEASES_MAX: usize = 3;

/// The monitor of one agent.
#[derive(Default)]
pub(crate) struct Monitor {
    /// The processes that began since the last reading. They have their own lock, so that a start
    /// never waits for a reading.
    started: Mutex<Vec<Process>>,
    /// By the directory of the deployment. The release that started a process last comes last.
    deployments: Mutex<BTreeMap<PathBuf, Vec<MonitoredRelease>>>,
    samples: Mutex<UsageSamples>,
}

struct MonitoredRelease {
    id: ReleaseId,
    running: BTreeMap<u64, Process>,
    services: BTreeMap<ServiceName, MonitoredService>,
}

#[derive(Default)]
struct MonitoredService {
    errors: ErrorCounts,
    work: WorkHistory,
}

struct Process {
    /// The directory of the deployment.
    folder: PathBuf,
    shim: PathBuf,
    deployment: DeploymentId,
    release: ReleaseId,
    service: ServiceName,
    run: u64,
    started: Instant,
    started_at: Timestamp,
    cgroup: Option<Cgroup>,
    /// Its CPU time at the last sample, in microseconds.
    sampled_cpu_us: Option<u64>,
    /// Its run time and CPU time when its work was last taken. None until its output has been read
    /// to the end once.
    counted: Option<Work>,
    position: Option<LogPosition>,
    /// The scanners of standard output and standard error, each with the time of its last line.
    streams: [(Scanner, Timestamp); 2],
}

impl Monitor {
    /// Begins to follow the current process of `instance`, whose deployment is in `folder`.
    pub fn follow(
        &self,
        deployment: &DeploymentId,
        folder: &Path,
        shim: &Path,
        instance: &Instance,
    ) {
        self.started.lock().push(Process {
            folder: folder.to_owned(),
            shim: shim.to_owned(),
            deployment: deployment.clone(),
            release: instance.release.clone(),
            service: instance.service.clone(),
            run: instance.run,
            started: Instant::now(),
            started_at: Timestamp(unix_ms()),
            cgroup: None,
            sampled_cpu_us: None,
            counted: None,
            position: None,
            streams: Default::default(),
        });
    }

    /// Keeps reading the output of all processes.
    pub async fn run(self: Arc<Self>) {
        loop {
            tokio::time::sleep(READ_EVERY).await;
            let monitor = Arc::clone(&self);
            if let Err(error) = tokio::task::spawn_blocking(move || monitor.read_all()).await {
                tracing::warn!(%error, "failed to count the errors of instances");
            }
        }
    }

    /// Answers `query` for the deployment in `folder`, including its newest output. Blocking.
    pub fn report(&self, folder: &Path, query: &ProcessQuery) -> ProcessReport {
        let mut report = ProcessReport::default();
        let mut deployments = self.current();
        let Some(releases) = deployments.get_mut(folder) else { return report };
        read_releases(releases);

        let now = Timestamp(unix_ms());
        if let Some(old) = releases.iter().find(|release| release.id == query.old) {
            for (name, MonitoredService { errors, work }) in &old.services {
                let service = report.services.entry(name.clone()).or_default();
                service.is_old_running = old.running.values().any(|one| one.service == *name);
                service.old_usage = old.usage(name);
                service.old_errors = Some(errors.kinds());
                service.latest_old_errors = errors.latest(now);
                service.old_work = Some(work.report());
            }
        }
        if let Some(new) = releases.iter().find(|release| release.id == query.new) {
            for (name, MonitoredService { errors, work }) in &new.services {
                let service = report.services.entry(name.clone()).or_default();
                let known = service.old_errors.as_deref().unwrap_or_default();
                service.new_errors = Some(errors.except(known, now));
                service.shared_errors = errors.among(&service.latest_old_errors, now);
                service.new_work = Some(work.report());
                service.new_usage = new.usage(name);
            }
        }

        ProcessReport {
            services: report.services.into_iter().take(REPORTED_SERVICES_MAX).collect(),
        }
    }

    /// See [`UsageSamples::answer`]. Does not block.
    pub fn usage(&self, query: UsageQuery) -> Vec<(ServiceKey, Usage)> {
        self.samples.lock().answer(query, Instant::now())
    }

    fn read_all(&self) {
        let mut deployments = self.current();
        deployments.retain(|folder, _| folder.exists());
        for releases in deployments.values_mut() {
            read_releases(releases);
        }

        let mut readings = BTreeMap::new();
        for release in deployments.values_mut().flatten() {
            for process in release.running.values_mut() {
                process.sample(&mut readings);
            }
        }
        self.samples.lock().record(readings, Instant::now());
    }

    /// Locks the deployments, and adds the processes that have begun.
    fn current(&self) -> MutexGuard<'_, BTreeMap<PathBuf, Vec<MonitoredRelease>>> {
        let mut deployments = self.deployments.lock();
        let started = std::mem::take(&mut *self.started.lock());
        for mut process in started {
            let spec = ShimSpec::read(&process.shim).ok();
            process.cgroup = spec.and_then(|spec| Cgroup::new(&spec.cgroup).ok());

            let releases = deployments.entry(process.folder.clone()).or_default();
            // Numbers of processes begin again after a deployment has left the target.
            for release in releases.iter_mut() {
                release.running.remove(&process.run);
            }
            let mut release = match releases.iter().position(|one| one.id == process.release) {
                Some(place) => releases.remove(place),
                None => MonitoredRelease::new(process.release.clone()),
            };
            release.running.insert(process.run, process);
            releases.push(release);
        }
        deployments
    }
}

/// Reads the new output of a deployment, and forgets what has ended.
fn read_releases(releases: &mut Vec<MonitoredRelease>) {
    for MonitoredRelease { running, services, .. } in releases.iter_mut() {
        running.retain(|_, process| {
            let had_shim = process.shim.exists();
            let service = services.entry(process.service.clone()).or_default();
            let is_at_end = process.read(&mut service.errors, had_shim);
            service.work.add(process.take_work(is_at_end), Instant::now());
            had_shim
        });
    }

    let has_ended = |release: &MonitoredRelease| release.running.is_empty();
    while releases.iter().filter(|release| has_ended(release)).count() > ENDED_RELEASES_MAX
        && let Some(oldest) = releases.iter().position(has_ended)
    {
        releases.remove(oldest);
    }
}

impl MonitoredRelease {
    fn new(id: ReleaseId) -> Self {
        Self { id, running: BTreeMap::new(), services: BTreeMap::new() }
    }

    fn usage(&self, service: &ServiceName) -> Vec<ProcessUsage> {
        let processes = self.running.values().filter(|process| process.service == *service);
        processes.filter_map(Process::usage).take(REPORTED_PROCESSES_MAX).collect()
    }
}

impl Process {
    /// Scans the new output, and returns whether that was all of it.
    fn read(&mut self, errors: &mut ErrorCounts, has_shim: bool) -> bool {
        let now = Timestamp(unix_ms());
        let dir = if has_shim { self.shim.clone() } else { kept_dir(&self.folder, &self.shim) };

        let mut bytes = 0;
        let lines = RunLines::open(&dir, &self.service, self.run, self.position, now);
        for ReadLine { line, end, .. } in lines {
            // An adopted process is older than this agent.
            self.started_at = self.started_at.min(line.at);
            let (scanner, last_at) = &mut self.streams[usize::from(line.stderr)];
            for occurrence in scanner.read(&line.text) {
                errors.add(occurrence, line.at, self.started_at);
            }
            *last_at = line.at;
            self.position = Some(end);

            bytes += line.weight();
            if bytes >= READ_BYTES_MAX {
                return false;
            }
        }

        for (scanner, last_at) in &mut self.streams {
            if !has_shim || now.since(*last_at) >= COMPLETE_AFTER {
                for occurrence in scanner.flush() {
                    errors.add(occurrence, *last_at, self.started_at);
                }
            }
        }
        true
    }

    /// The work since the last call. What the first reading finds is left out: that is the start of
    /// a new process, or the past of an adopted one.
    fn take_work(&mut self, is_at_end: bool) -> Work {
        let lines = self.streams.iter_mut().map(|(scanner, _)| scanner.take_entries()).sum();
        let cpu_us = self.cgroup.as_ref().and_then(Cgroup::cpu_us);
        let cpu_us = cpu_us.unwrap_or(self.counted.unwrap_or_default().cpu_us);
        let now =
            Work { time: Millis(self.started.elapsed().as_millis() as u64), lines: 0, cpu_us };

        let work = self.counted.map(|before| Work { lines, ..now.since(before) });
        if is_at_end || self.counted.is_some() {
            self.counted = Some(now);
        }
        work.unwrap_or_default()
    }

    /// Adds this process to the reading of its service, unless it has ended. Its first sample has
    /// no CPU time, because an adopted process has used its time long ago.
    fn sample(&mut self, readings: &mut BTreeMap<ServiceKey, Reading>) {
        let Some(cgroup) = &self.cgroup else { return };
        let Some(cpu_us) = cgroup.cpu_us() else { return };
        let Some(memory_bytes) = cgroup.held_bytes().filter(|bytes| *bytes > 0) else { return };
        let before_us = self.sampled_cpu_us.replace(cpu_us).unwrap_or(cpu_us);

        let DeploymentId { pipeline, environment } = self.deployment.clone();
        let service = ServiceKey { pipeline, environment, service: self.service.clone() };
        readings.entry(service).or_default().add(cpu_us.saturating_sub(before_us), memory_bytes);
    }

    fn usage(&self) -> Option<ProcessUsage> {
        let cgroup = self.cgroup.as_ref()?;
        Some(ProcessUsage {
            run: self.run,
            age: Millis(self.started.elapsed().as_millis() as u64),
            cpu_us: cgroup.cpu_us()?,
            memory_bytes: cgroup.anonymous_bytes()?,
        })
    }
}
