//! The inputs of a decision, and the queries on them that all rules share. Pure.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    config::refusal::Refusal,
    state::journal::{Instance, Journal, Role},
};
use swell_pipeline_file::Start;
use swell_records::{fleet::PortRange, placement::INSTANCES_PER_TARGET_MAX};
use swell_values::{digest::Digest, ids::ServiceName};
use swell_wire::desired::{DesiredRelease, DesiredService};

/// Consecutive failed probes after which an instance that used to answer counts as unhealthy.
pub const UNHEALTHY_AFTER_FAILURES: u32 = 3;

/// The desired state of one deployment on a target.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Desired {
    /// No server has sent a desired state yet, so instances keep running.
    Unknown,
    /// No release is assigned: instances are stopped.
    Nothing,
    Release(Box<DesiredRelease>),
}

impl Desired {
    /// The assigned release, if a server named one.
    pub fn release(&self) -> Option<&DesiredRelease> {
        match self {
            Desired::Release(release) => Some(release),
            _ => None,
        }
    }

    /// Whether both ask for the same instances to be started, ignoring the release that each keeps
    /// warm.
    pub fn is_same_release(&self, other: &Self) -> bool {
        match other {
            Desired::Release(release) => self.is_release(release),
            _ => self == other,
        }
    }

    /// Whether `release` is the desired one, ignoring the release that each keeps warm.
    pub fn is_release(&self, release: &DesiredRelease) -> bool {
        self.release().is_some_and(|own| {
            *own == DesiredRelease { beside: own.beside.clone(), ..release.clone() }
        })
    }
}

/// State of an instance's process. Times are monotonic milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Process {
    /// No process is running.
    Down {
        /// The earliest time for a restart.
        restart_at: u64,
    },
    Up {
        /// The time at which the process was started or adopted.
        since: u64,
        /// The start of the current streak of passing probes. `None` after a failed probe.
        passing_since: Option<u64>,
        /// Probes that failed in a row.
        failures: u32,
        /// Whether a probe ever passed.
        passed: bool,
        /// Whether the process was asked to exit.
        stopping: bool,
    },
}

/// Whether the probes of an instance that has answered before time out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Silence {
    Never,
    /// The last probe timed out.
    Ongoing,
    /// Probes timed out until this time, in monotonic milliseconds.
    Ended(u64),
}

impl Silence {
    /// Notes at `now` whether the instance's probes time out.
    pub fn note(&mut self, is_silent: bool, now: u64) {
        if is_silent {
            *self = Silence::Ongoing;
        } else if *self == Silence::Ongoing {
            *self = Silence::Ended(now);
        }
    }
}

/// The state of an instance that is kept only in memory. Times are monotonic milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Observed {
    pub process: Process,
    /// Whether the last process exited by its own fault, according to
    /// [`is_own_fault`](super::is_own_fault). False if the process was stopped, killed or never
    /// started, or if the machine rebooted.
    pub died: bool,
    /// Consecutive times that the process exited before it was stable, for any reason.
    pub deaths: u32,
    pub silence: Silence,
    /// Whether the instance's departure was confirmed during this incarnation of the agent.
    pub confirmed: bool,
    /// The time at which the drain began. Meaningful only once the confirmation is recorded.
    pub draining_since: u64,
    /// Whether the instance was warm when it began to leave, and has had no connection since its
    /// departure was confirmed. It then needs no drain.
    pub is_unused: bool,
    /// When a process that did not listen yet was last seen to print something new.
    pub progressed_at: u64,
    /// The earliest time to clean up or start the process. A failed step moves it into the future.
    pub retry_at: u64,
    /// Consecutive failures to clean up or start the process.
    pub failed_steps: u32,
}

impl Observed {
    /// An instance without a process, to be started now.
    pub fn down(now: u64) -> Self {
        let process = Process::Down { restart_at: now };
        Self {
            process,
            died: false,
            deaths: 0,
            silence: Silence::Never,
            confirmed: false,
            draining_since: now,
            is_unused: false,
            progressed_at: 0,
            retry_at: now,
            failed_steps: 0,
        }
    }

    /// Cancels the departure of an instance that is taken back. If it has no process, it is started
    /// now, and its last exit does not count as a fault.
    pub fn take_back(&mut self, now: u64) {
        self.confirmed = false;
        self.is_unused = false;
        if let Process::Down { .. } = self.process {
            self.process = Process::Down { restart_at: now };
            self.died = false;
        }
    }
}

/// All inputs of a decision.
pub(crate) struct View<'a> {
    /// The time of the decision, in monotonic milliseconds.
    pub now: u64,
    pub desired: &'a Desired,
    /// Whether the instances must stop at once, because they may use an old copy of data.
    pub is_fenced: bool,
    /// Whether this is an accessory whose application is leaving the target too, and still runs.
    pub awaits_application: bool,
    /// Whether a switch has stopped this target's instances, and none has proven itself since.
    /// Gateways then hold requests.
    pub is_awaited: bool,
    /// The artifact that a switch is about to start.
    pub upcoming: Option<Digest>,
    /// The services of the desired release that may not run on this target.
    pub refused: &'a BTreeMap<ServiceName, Refusal>,
    /// Whether the secrets of the desired release are still to be fetched.
    pub lacks_secrets: bool,
    pub journal: &'a Journal,
    /// The observed state of each instance, by instance id.
    pub observed: &'a BTreeMap<u64, Observed>,
    /// The releases that are unpacked.
    pub on_disk: &'a BTreeSet<Digest>,
    /// Whether a layer of the desired release's images is not unpacked.
    pub lacks_layers: bool,
    /// Whether the desired release is being fetched.
    pub fetching: bool,
    /// The end of the backoff after a failure. Until then nothing is fetched, started beside an old
    /// instance, or stopped for an in-place successor.
    pub hold_until: u64,
    /// Ports of the instances of other deployments.
    pub ports_elsewhere: &'a BTreeSet<u16>,
    /// The ports that this target gives to services.
    pub port_range: PortRange,
}

impl<'a> View<'a> {
    /// Whether a service of the desired release may not run on this target.
    pub fn is_refused(&self) -> bool {
        !self.refused.is_empty()
    }

    /// The instances of `service` in `release` that are not leaving.
    pub fn instances_of(
        &self,
        release: &DesiredRelease,
        service: &ServiceName,
    ) -> Vec<&'a Instance> {
        self.staying().filter(|one| one.service == *service && one.is_of(release)).collect()
    }

    /// Whether `service` has fewer instances than `release` asks for.
    pub fn is_short(&self, release: &DesiredRelease, service: &ServiceName) -> bool {
        self.instances_of(release, service).len() < count_of(release, service)
    }

    /// Whether the target has switched to `release`, and no instance is being replaced. Only the
    /// set of services and their counts may differ.
    pub fn is_switched_to(&self, release: &DesiredRelease) -> bool {
        let Some(active) = self.journal.active.as_ref().filter(|active| active.is_of(release))
        else {
            return false;
        };
        let is_present = |service: &ServiceName| {
            !release.services.contains_key(service)
                || self.assigned().any(|instance| instance.service == *service)
        };
        self.assigned().all(|instance| instance.role != Role::New && instance.is_of(release))
            && active.services.iter().all(is_present)
    }

    /// Whether every service of `release` has all its instances, and they are current.
    pub fn is_complete(&self, release: &DesiredRelease) -> bool {
        self.assigned().all(|instance| instance.role == Role::Current)
            && !release.services.keys().any(|service| self.is_short(release, service))
    }

    /// Whether `release` has failed here since it was assigned or last switched to.
    pub fn has_failed(&self, release: &DesiredRelease) -> bool {
        self.journal
            .attempt
            .as_ref()
            .is_some_and(|attempt| attempt.failed && attempt.is_of(release))
    }

    /// Whether all files of `release`, the desired one, are on the disk.
    pub fn has_files(&self, release: &DesiredRelease) -> bool {
        // Every member is assigned an accessory's release, but only one runs it.
        let needs_none = release.services.is_empty() && release.release.pipeline.is_accessory();
        needs_none || self.on_disk.contains(&release.artifact) && !self.lacks_layers
    }

    /// The instances that are not leaving.
    pub fn staying(&self) -> impl Iterator<Item = &'a Instance> + use<'a> {
        self.journal.instances.iter().filter(|instance| instance.role != Role::Leaving)
    }

    /// The instances that are neither leaving nor warm. Only these count toward progress.
    pub fn assigned(&self) -> impl Iterator<Item = &'a Instance> + use<'a> {
        self.staying().filter(|instance| instance.role != Role::Warm)
    }

    /// The instances that are to be stopped.
    pub fn leaving(&self) -> impl Iterator<Item = &'a Instance> + Clone + use<'a> {
        self.journal.instances.iter().filter(|instance| instance.role == Role::Leaving)
    }

    /// The observation of an instance; one that was never observed counts as down and startable
    /// now.
    pub fn observed(&self, instance: &Instance) -> Observed {
        self.observed.get(&instance.id).copied().unwrap_or(Observed::down(self.now))
    }

    /// The observed state of an instance's process.
    pub fn process(&self, instance: &Instance) -> Process {
        self.observed(instance).process
    }
}

/// Collects the earliest time at which a decision can change without any other event.
pub(crate) struct Alarm {
    now: u64,
    /// The earliest such time, or `None` if nothing is scheduled.
    pub at: Option<u64>,
}

impl Alarm {
    pub fn new(view: &View<'_>) -> Self {
        Self { now: view.now, at: None }
    }

    /// Whether the time `at` has come. If not, the alarm remembers it.
    pub fn is_due(&mut self, at: u64) -> bool {
        if at > self.now {
            self.at = Some(self.at.map_or(at, |earlier| earlier.min(at)));
        }
        at <= self.now
    }
}

pub(crate) fn starts_beside(settings: &DesiredService) -> bool {
    settings.settings.start == Start::Beside
}

/// The number of instances of `service` that `release` asks for on this target.
pub(super) fn count_of(release: &DesiredRelease, service: &ServiceName) -> usize {
    let desired = release.services.get(service);
    desired.map_or(0, |desired| desired.count.clamp(1, INSTANCES_PER_TARGET_MAX) as usize)
}
