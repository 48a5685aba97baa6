//! Reports of agents: the progress of a release on a target, its instances, and the details of a
//! failure.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;
use swell_values::{
    digest::Digest,
    ids::{
        AgentId, DeploymentId, EnvironmentName, PipelineName, PortName, ReleaseId, RolloutId,
        ServiceName,
    },
    text::cut,
    units::Timestamp,
};
use utoipa::ToSchema;

use crate::{
    condition::ConditionKind,
    tables::{Key, ReadTables, Record, Scan, Table, TablesError},
};

/// Progress of a target with the release that it should run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[derive(IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum Progress {
    /// The target is fetching, verifying or unpacking the release.
    Fetching,
    /// The target is starting and probing instances, for the first time or after something killed
    /// them.
    Starting,
    /// Every service has passed its probes for `min_healthy` without a restart.
    Healthy,
    /// The release was healthy, but has since become unhealthy through its own fault.
    Unhealthy,
    /// The release did not become healthy. Instances of the previous release keep serving, unless
    /// they had to stop first.
    Failed,
    /// Nothing should run, and some instances are still draining or stopping.
    Stopping,
    /// Nothing should run, and nothing does.
    Stopped,
}

impl Progress {
    /// Whether something is wrong with the release on the target.
    pub const fn is_failing(self) -> bool {
        matches!(self, Progress::Unhealthy | Progress::Failed)
    }

    /// The stable name.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// State of an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[derive(IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum InstanceState {
    /// The instance has started, but has not passed its probes yet.
    Starting,
    /// The instance passes its probes and takes traffic.
    Serving,
    /// The instance fails its probes, or is waiting to be restarted.
    Unhealthy,
    /// The instance is finishing its requests and takes no new ones.
    Draining,
    /// The instance passes its probes, and is kept running beside the assigned release. It takes
    /// only the traffic that a split sends to its release.
    Warm,
}

impl InstanceState {
    /// The stable name.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// One running instance of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceObserved {
    pub service: ServiceName,
    pub release: ReleaseId,
    /// The environment of its report.
    pub environment: EnvironmentName,
    pub ports: BTreeMap<PortName, u16>,
    pub state: InstanceState,
    /// Number of restarts after a failure.
    pub restarts: u32,
    /// Whether the instance has had data directories on its target. False until it first starts.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_data: bool,
    /// Whether the instance has answered before, and failed its last probe. `state` changes only
    /// after several such failures.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fails_probe: bool,
    /// Whether its probes time out together with those of another release's instance on the same
    /// target. That points to the machine, and not to either release.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_stalled: bool,
    /// At most one warning of each kind.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<InstanceWarning>,
}

/// A problem of an instance that its probes do not show.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum InstanceWarning {
    /// The instance has written a database file at this path of its disposable layer.
    DisposableDatabase(String),
    /// The image has a volume at this path, and the service has no data there.
    DisposableVolume(String),
    /// The disposable layer has reached its limit on bytes or files.
    LayerFull,
    /// The agent may not create process namespaces.
    NoProcessNamespace,
    /// The kernel has killed this many of the instance's processes for lack of memory.
    MemoryKills(u32),
}

impl InstanceWarning {
    const KINDS: usize = 5;
    /// The longest path in a warning, in bytes.
    pub const PATH_BYTES_MAX: usize = 512;

    /// The condition that the warning raises.
    pub const fn condition(&self) -> ConditionKind {
        match self {
            Self::DisposableDatabase(_) | Self::DisposableVolume(_) => ConditionKind::DataAtRisk,
            Self::LayerFull => ConditionKind::LayerFull,
            Self::NoProcessNamespace => ConditionKind::IsolationReduced,
            Self::MemoryKills(_) => ConditionKind::DeploymentWarning,
        }
    }

    fn is_bounded(&self) -> bool {
        match self {
            Self::DisposableDatabase(path) | Self::DisposableVolume(path) => {
                path.len() <= Self::PATH_BYTES_MAX
            }
            Self::LayerFull | Self::NoProcessNamespace | Self::MemoryKills(_) => true,
        }
    }
}

/// The details of a failure on a target, for `swell why`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetFailure {
    /// The service that failed. None for a failure of the release as a whole, such as fetching it.
    pub service: Option<ServiceName>,
    /// The service that may not start, because its data directory is missing, empty or another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_data: Option<ServiceName>,
    /// The failure in a sentence, written by the agent.
    pub reason: String,
    /// Advice on how to fix the failure, written by the agent.
    pub hint: String,
    /// Exit of the process, such as `exit 3` or `signal 9 (out of memory)`.
    pub exit: Option<String>,
    /// Result of the last probe.
    pub probe: Option<String>,
    /// The end of the process's output, at most 4 KiB.
    pub output: String,
    /// Up to 64 KiB of the process's output, in the content store.
    pub output_blob: Option<Digest>,
}

/// The step of an open rollout that assigned a pipeline's release to a target. A rollout takes each
/// step at most once for each target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AssignedBy {
    /// The rollout changed the target to its release.
    Change(RolloutId),
    /// The rollout reverted the target to the stable release.
    Revert(RolloutId),
    /// The [`Restart`](crate::rollout::Restart) with this number has reached the target, which
    /// replaces its instances once. No rollout is involved.
    Restart(u64),
    /// The rollback found the target at risk and has not changed it yet. The target keeps its
    /// release, and its next report shows whether it has recovered.
    TakeOver(RolloutId),
}

impl AssignedBy {
    /// Whether an agent whose previous step was `before` must try its release again, even if the
    /// release failed.
    pub fn is_new_attempt(self, before: Option<Self>) -> bool {
        Some(self) != before && !matches!(self, Self::TakeOver(_))
    }
}

/// Report of an agent on one deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub pipeline: PipelineName,
    #[serde(default = "EnvironmentName::unnamed")]
    #[serde(skip_serializing_if = "EnvironmentName::is_unnamed")]
    pub environment: EnvironmentName,
    /// The release that the target should run, as the agent knows it. None where nothing should
    /// run.
    pub release: Option<ReleaseId>,
    /// The step that assigned `release`, as the agent knows it. A rollout counts only reports that
    /// answer its own step, because an outdated report may name the same release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub assigned_by: Option<AssignedBy>,
    pub progress: Progress,
    /// Whether every service has a healthy instance, of any release.
    pub serving: bool,
    /// Running instances, of any release.
    pub instances: Vec<InstanceObserved>,
    /// The last failure of that release.
    pub failure: Option<TargetFailure>,
    /// The stage of a switch that the target was given, once it has done its part.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub switch: Option<crate::switch_step::SwitchStep>,
}

/// The longest text of a failure that state keeps, in bytes.
const FAILURE_TEXT_BYTES_MAX: usize = 1 << 10;

/// The longest output of a failure that state keeps, in bytes.
pub const FAILURE_OUTPUT_BYTES_MAX: usize = 4 << 10;

/// The maximum number of instances of one deployment on a target: two releases of 64 services, with
/// 32 instances each.
const INSTANCES_MAX: usize = 4096;

/// The words with which an agent says that a probe timed out.
pub const PROBE_TIMED_OUT: &str = "no answer within";

/// The words with which an agent says that a process was killed for lack of memory.
pub const OUT_OF_MEMORY: &str = "out of memory";

impl TargetFailure {
    /// Whether the process was killed for lack of memory.
    pub fn is_memory_kill(&self) -> bool {
        self.exit.as_ref().is_some_and(|exit| exit.contains(OUT_OF_MEMORY))
    }

    /// Whether the process runs, and its last probe timed out.
    pub fn is_timeout(&self) -> bool {
        self.exit.is_none() && self.probe.as_ref().is_some_and(|it| it.contains(PROBE_TIMED_OUT))
    }

    fn bounded(self) -> Self {
        let short = |text: String| cut(&text, FAILURE_TEXT_BYTES_MAX);
        Self {
            reason: short(self.reason),
            hint: short(self.hint),
            exit: self.exit.map(short),
            probe: self.probe.map(short),
            output: cut(&self.output, FAILURE_OUTPUT_BYTES_MAX),
            ..self
        }
    }
}

impl Report {
    /// The deployment that the report is about.
    pub fn deployment_id(&self) -> DeploymentId {
        DeploymentId::new(&self.pipeline, &self.environment)
    }

    /// Truncates the report to the size limits of state. Our own agents always stay below these
    /// limits.
    pub fn bounded(mut self) -> Self {
        self.failure = self.failure.map(TargetFailure::bounded);
        self.instances.retain(|instance| instance.environment == self.environment);
        self.instances.truncate(INSTANCES_MAX);
        for instance in &mut self.instances {
            instance.warnings.retain(InstanceWarning::is_bounded);
            instance.warnings.truncate(InstanceWarning::KINDS);
        }
        self
    }

    /// The instances that are not draining.
    pub fn staying(&self) -> impl Iterator<Item = &InstanceObserved> {
        self.instances.iter().filter(|instance| instance.state != InstanceState::Draining)
    }

    /// The instances that are neither warm nor draining.
    pub fn current(&self) -> impl Iterator<Item = &InstanceObserved> {
        self.staying().filter(|instance| instance.state != InstanceState::Warm)
    }

    /// Whether a stall of the machine explains all that is wrong with the assigned release.
    pub fn is_stalled(&self) -> bool {
        let own = || self.staying().filter(|one| self.release.as_ref() == Some(&one.release));
        self.progress != Progress::Failed
            && own().any(|one| one.is_stalled)
            && own().all(|one| one.is_stalled || one.state != InstanceState::Unhealthy)
    }

    /// The warnings of the current instances, with their services.
    pub fn warnings(&self) -> impl Iterator<Item = (&ServiceName, &InstanceWarning)> {
        self.current()
            .flat_map(|one| one.warnings.iter().map(move |warning| (&one.service, warning)))
    }

    /// SHA-256 of the report, encoded as MessagePack with field names.
    pub fn hash(&self) -> Digest {
        // A struct of plain fields always serializes.
        Digest::of(&rmp_serde::to_vec_named(self).unwrap_or_default())
    }
}

/// A hash of a target's newest reports, which the agent and the server compare to check that they
/// have the same reports.
///
/// The hash is the wrapping sum of the first 16 bytes of each [`Report::hash`]. The order of
/// reports therefore does not matter, and a report can be replaced in constant time. The hash
/// guards against loss, not against forgery.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ReportsHash(pub u128);

impl ReportsHash {
    /// Adds `report` to the sum.
    pub fn add(&mut self, report: &Report) {
        self.0 = self.0.wrapping_add(Self::part(report));
    }

    /// Removes `report`, which was added before.
    pub fn remove(&mut self, report: &Report) {
        self.0 = self.0.wrapping_sub(Self::part(report));
    }

    fn part(report: &Report) -> u128 {
        // A stopped report counts as no report, because agents forget undeployed pipelines and
        // state forgets removed ones.
        if report.progress == Progress::Stopped && report.assigned_by.is_none() {
            return 0;
        }
        let hash = report.hash().0;
        u128::from_le_bytes(std::array::from_fn(|byte| hash[byte]))
    }
}

/// Identifies the message that carried a report. It orders the reports of a target across sessions
/// and servers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportOrigin {
    pub agent: AgentId,
    /// Number of starts of that agent.
    pub incarnation: u64,
    /// Position of the message within the incarnation, counted from 1.
    pub sequence: u64,
}

impl ReportOrigin {
    /// Whether this message is newer than `known`. A message from a different agent is always
    /// newer, because a target never has two admitted agents at once.
    pub fn is_newer_than(&self, known: &Self) -> bool {
        self.agent != known.agent
            || (self.incarnation, self.sequence) > (known.incarnation, known.sequence)
    }
}

/// Reports of one target in a batch: the newest one on each deployment that changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetReports {
    /// Number of the target.
    pub target: u32,
    /// The newest message that `reports` were taken from.
    pub origin: ReportOrigin,
    pub reports: Vec<Report>,
}

/// The last report of a target on a deployment, as state keeps it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observation {
    pub target: u32,
    pub report: Report,
    /// The message that carried the report. A later report is ignored unless its origin is newer.
    pub origin: ReportOrigin,
    /// Time at which the report was applied.
    pub at: Timestamp,
}

impl Observation {
    /// Whether the target's machine rebooted since `before`: a new agent found its instances gone,
    /// and does not blame the release.
    pub fn shows_reboot_since(&self, before: &Self) -> bool {
        let restarts = |report: &Report| -> u64 {
            report.instances.iter().map(|instance| u64::from(instance.restarts)).sum()
        };
        let has_stopped = before.report.serving && !self.report.serving;

        self.origin.incarnation != before.origin.incarnation
            && !self.report.progress.is_failing()
            && (has_stopped || restarts(&self.report) > restarts(&before.report))
    }
}

impl Record for Observation {
    const TABLE: Table = Table::Observations;

    fn key(&self) -> Key {
        observation_key(&self.report.deployment_id(), self.target)
    }
}

/// Read access to all reports. A starting server reads one report for every target and pipeline, so
/// storage provides a faster way than reading record by record.
pub trait ReadReports: ReadTables {
    /// Calls `each` with the target and the report of every [`Observation`], in the order of their
    /// keys.
    fn for_each_report(&self, mut each: impl FnMut(u32, &Report)) -> Result<(), TablesError> {
        self.for_each(Scan::all(), |seen: Observation| each(seen.target, &seen.report))
    }
}

#[cfg(any(test, feature = "testing"))]
impl ReadReports for crate::tables::MemoryTables {}

/// The key of an observation.
pub fn observation_key(deployment: &DeploymentId, target: u32) -> Key {
    Key::all().then_deployment(deployment).then(target)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::tables::{MemoryTables, Tables as _};

    fn report(serving: bool) -> Report {
        let pipeline = "shop".parse().unwrap();
        let progress = Progress::Healthy;
        Report {
            pipeline,
            environment: "production".parse().unwrap(),
            release: None,
            assigned_by: None,
            progress,
            serving,
            instances: Vec::new(),
            failure: None,
            switch: None,
        }
    }

    #[test]
    fn reports_are_read_in_the_order_of_their_targets() {
        let mut tables = MemoryTables::new();
        let mut read = Vec::new();
        for (target, serving) in [(7, true), (2, false)] {
            let origin =
                ReportOrigin { agent: AgentId("a".to_owned()), incarnation: 1, sequence: 1 };
            tables
                .put(&Observation { target, report: report(serving), origin, at: Timestamp(1) })
                .unwrap();
        }
        tables.for_each_report(|target, report| read.push((target, report.clone()))).unwrap();
        assert_eq!(read, [(2, report(false)), (7, report(true))]);
    }

    #[test]
    fn hash_of_reports_depends_on_what_they_say_and_not_on_their_order() {
        let of = |reports: &[Report]| {
            let mut hash = ReportsHash::default();
            reports.iter().for_each(|report| hash.add(report));
            hash
        };
        let mut both = of(&[report(true), report(false)]);
        assert_eq!(both, of(&[report(false), report(true)]));
        assert_ne!(of(&[report(true)]), of(&[report(false)]));
        both.remove(&report(false));
        assert_eq!(both, of(&[report(true)]));
    }
}
