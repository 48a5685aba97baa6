//! The API's views of environments, deployments, targets and runners.

pub mod accessory;
pub mod detachment;
pub mod diagnosis;
pub mod distribution;
pub mod failure;
pub mod health;
pub mod lifecycle;
pub mod map;
pub mod placement;
pub mod requests;
pub mod services;
pub mod targets;

use std::collections::BTreeMap;

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use swell_records::{
    build::{Runner, RunnerState},
    fleet::{
        LostTargets, ObservedTargets, RegisteredGateway, Target, TargetState,
        chunk::chunk_of,
        observation::{InstanceState, Observation, Progress},
        outdated::OutdatedMachines,
    },
    rollout::RolloutState,
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, TablesError, key},
};
use swell_values::service::ServedServices;
use utoipa::ToSchema;

use self::{
    detachment::DetachmentView,
    failure::TargetFailureView,
    health::{HealthView, RestartView, RunningView},
    targets::TargetSet,
};
use crate::{
    access::protection::{FreezeWindowView, ProtectionView, StatementView},
    data::DataSafetyView,
    open::Open,
    traffic::domain::MaintenanceView,
    traffic::{
        RecentTrafficView, SplitView,
        watch::{FlagWarningView, WatchView},
    },
};

/// Maximum number of a gateway's environments or services that are listed by name.
const SERVED_NAMED_MAX: usize = 10;

/// Set of targets and the policy for changing them.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct EnvironmentView {
    /// Name of the environment.
    pub name: String,
    /// Labels that a target must have to belong to the environment.
    pub selector: BTreeMap<String, String>,
    /// Targets that match the selector. Their names are included only when the environment is
    /// created or fetched by name.
    pub members: TargetSet,
    /// Other environments that may use the same targets while this one is protected.
    #[serde(default)]
    pub shares_with: Vec<String>,
    /// Sentences about gaps in the protection. The response to a change also lists what the change
    /// has weakened.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The freeze, if deploys are forbidden.
    pub frozen: Option<FreezeView>,
    /// Minimum duration of every bake.
    pub min_bake_ms: Option<u64>,
    /// Maximum size of the first wave: a number of targets or a share.
    pub max_first_wave: Option<String>,
    /// Whether a bake with too few requests pauses the rollout, whatever the pipeline file says.
    pub pause_inconclusive: bool,
    /// Whether gateways must not record requests for rehearsals.
    #[serde(default)]
    pub forbid_recording: bool,
    /// Requirements that releases must meet. Missing unless the environment is protected.
    #[serde(default, deserialize_with = "crate::tolerant::read::<ProtectionView, _, _>")]
    pub protection: Option<ProtectionView>,
    #[serde(default)]
    pub freeze_windows: Vec<FreezeWindowView>,
    /// Time at which the environment was created.
    pub created_at: u64,
    /// Revision, also sent as `ETag`.
    pub revision: u64,
}

/// Freeze of an environment.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct FreezeView {
    /// Reason for the freeze.
    pub why: String,
    /// Principal that froze the environment.
    pub by: String,
    /// Time of the freeze.
    pub at: u64,
}

/// A pipeline's releases in an environment.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct DeploymentView {
    /// Name of the environment.
    pub environment: String,
    /// Name of the pipeline.
    pub pipeline: String,
    /// Release that every target runs, except those that an open rollout has changed.
    pub stable: Option<String>,
    /// Health of the deployment's targets, according to their latest reports.
    pub health: HealthView,
    /// Users' requests of the last minute; null if the gateways have reported none.
    pub traffic: Option<RecentTrafficView>,
    /// Traffic split during and after a rollout. Null while one release has all traffic and no
    /// other is kept warm.
    pub split: Option<SplitView>,
    /// Watch over the latest release. Null unless the old one is warm or the watch rolled back.
    pub watch: Option<WatchView>,
    /// Null unless failures rose after a change of flags, and have not ended.
    pub flag_warning: Option<FlagWarningView>,
    /// The running restart, or otherwise the last one.
    pub restart: Option<RestartView>,
    /// Id of the open rollout.
    pub rollout: Option<String>,
    /// Id of the rollout that is queued behind the open one.
    pub next: Option<String>,
    /// Release that a rollback returns to, if there is one.
    pub former: Option<String>,
    /// Ended rollouts, newest first.
    pub history: Vec<PastView>,
    /// Releases that may not be deployed until they are cleared.
    pub quarantined: Vec<QuarantinedView>,
    /// The hold on automatic deploys, if there is one. A rollback or an abort also sets a hold.
    pub hold: Option<StatementView>,
    /// Set while users get the maintenance page.
    pub maintenance: Option<MaintenanceView>,
    /// Number of domains that gateways kept through a restore, and that nobody has added again.
    #[serde(default)]
    pub kept_domains: usize,
    /// Set after a restore, while the cluster leaves the deployment as its targets have it.
    pub detached: Option<DetachmentView>,
    /// Secrets whose new versions are rolled out once the open rollouts have ended.
    #[serde(default)]
    pub queued_secrets: Vec<String>,
    /// How safe its data is. Null if it has no data that gets snapshots, and no running transfer.
    pub data: Option<DataSafetyView>,
    /// Number of targets that wait for a restart, because `outdated_setting` has changed.
    #[serde(default)]
    pub outdated_targets: u64,
    /// What those targets have an old value of: `password` or `address`.
    #[serde(default)]
    pub outdated_setting: Option<String>,
}

/// Rollout that has ended in this environment.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PastView {
    /// Id of the release.
    pub release: String,
    /// Id of the rollout.
    pub rollout: String,
    /// Final state of the rollout.
    #[schema(value_type = RolloutState)]
    pub end: Open<RolloutState>,
    /// Time at which the rollout ended.
    pub at: u64,
}

/// Release that was rolled back.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct QuarantinedView {
    /// Id of the release.
    pub release: String,
    /// Id of the rollout that was rolled back.
    pub rollout: String,
    /// Reason for the rollback.
    pub why: String,
    /// Time of the rollback.
    pub at: u64,
}

/// Machine that releases run on.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TargetView {
    /// Name of the target.
    pub name: String,
    /// Number of the target, in order of joining.
    pub index: u32,
    /// Region of the target.
    pub region: String,
    /// Zone within the region.
    pub zone: String,
    /// Labels by which environments select the target.
    pub labels: BTreeMap<String, String>,
    /// Address at which gateways reach the target's instances.
    pub address: String,
    /// `connected`, `disconnected`, or `lost` once the agent has been disconnected for a minute.
    #[schema(value_type = TargetState)]
    pub state: Open<TargetState>,
    /// Time at which the target was declared lost. Null unless it is lost.
    pub lost_at: Option<u64>,
    /// Releases that the target runs, by pipeline.
    pub running: Vec<RunningView>,
    /// Why the target is cordoned, which excludes it from rollouts and traffic. Null unless it is
    /// cordoned.
    pub cordoned: Option<String>,
    /// Whether the target is drained, which takes it out of its environments.
    pub drained: bool,
    /// Version of its agent.
    pub agent_version: String,
    /// Whether its agent still runs the previous version.
    #[serde(default)]
    pub awaits_upgrade: bool,
    /// Time at which the target first joined.
    pub joined_at: u64,
    /// The target's latest report about each pipeline. Empty in lists.
    pub observations: Vec<ObservationView>,
    /// Revision, also sent as `ETag`.
    pub revision: u64,
}

/// A target's last report about a pipeline in an environment.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ObservationView {
    /// Name of the pipeline.
    pub pipeline: String,
    /// Name of the environment.
    pub environment: String,
    /// Release that the target should run.
    pub release: Option<String>,
    /// Progress toward the release.
    #[schema(value_type = Progress)]
    pub progress: Open<Progress>,
    /// Whether every service has a healthy instance.
    pub serving: bool,
    /// Instances whose processes run on the target.
    pub instances: Vec<InstanceView>,
    /// Last failure that the target reported for the release.
    pub failure: Option<TargetFailureView>,
    /// Time of the report.
    pub at: u64,
}

/// Running instance of a service.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct InstanceView {
    /// Name of the service.
    pub service: String,
    /// Id of the release.
    pub release: String,
    /// Ports by name.
    pub ports: BTreeMap<String, u16>,
    /// `starting`, `serving`, `unhealthy`, `draining`, or `warm` while the instance is kept running
    /// beside a newer release.
    #[schema(value_type = InstanceState)]
    pub state: Open<InstanceState>,
    /// Number of restarts.
    pub restarts: u32,
}

/// The records that are stored per chunk of targets, and so are shared by neighboring targets.
pub struct ChunkRecords {
    pub observed: Vec<ObservedTargets>,
    lost: Option<LostTargets>,
    outdated: RoaringBitmap,
}

impl ChunkRecords {
    /// Reads the records of the chunk that covers `target`.
    pub fn of<T: ReadTables>(tables: &T, target: u32) -> Result<Self, TablesError> {
        let chunk = key(chunk_of(target));
        Ok(Self {
            lost: tables.get(&chunk)?,
            outdated: OutdatedMachines::load(tables)?.targets,
            observed: tables.scan(&Scan::prefix(chunk), SCAN_RECORDS_MAX)?,
        })
    }
}

impl TargetView {
    /// The view of a target without its observations. `connected` is the set of targets whose
    /// agents are connected.
    pub fn brief(target: Target, connected: &RoaringBitmap, chunk: &ChunkRecords) -> Self {
        let lost_at = chunk.lost.as_ref().and_then(|lost| lost.since.get(&target.index));
        let state = TargetState::of(target.index, connected, chunk.lost.as_ref());
        let running =
            |observed| RunningView::of(observed, target.index, state == TargetState::Connected);
        Self {
            awaits_upgrade: chunk.outdated.contains(target.index),
            lost_at: lost_at.map(|at| at.0),
            running: chunk.observed.iter().filter_map(running).collect(),
            name: target.info.name.to_string(),
            index: target.index,
            region: target.info.region,
            zone: target.info.zone,
            labels: target.info.labels,
            address: target.info.address.to_string(),
            state: Open::Known(state),
            cordoned: target.cordoned,
            drained: target.is_drained,
            agent_version: target.info.agent_version,
            joined_at: target.joined_at.0,
            observations: Vec::new(),
            revision: target.revision,
        }
    }
}

impl From<Observation> for ObservationView {
    fn from(observation: Observation) -> Self {
        let report = observation.report;
        let instances = report.instances.into_iter().map(|instance| InstanceView {
            service: instance.service.to_string(),
            release: instance.release.to_string(),
            ports: instance
                .ports
                .into_iter()
                .map(|(name, port)| (name.to_string(), port))
                .collect(),
            state: Open::Known(instance.state),
            restarts: instance.restarts,
        });

        Self {
            pipeline: report.pipeline.to_string(),
            environment: report.environment.to_string(),
            release: report.release.map(|release| release.to_string()),
            progress: Open::Known(report.progress),
            serving: report.serving,
            instances: instances.collect(),
            failure: report.failure.map(Into::into),
            at: observation.at.0,
        }
    }
}

/// Machine that runs builds.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RunnerView {
    /// Name of the runner.
    pub name: String,
    /// `ready`, `unavailable`, `draining` or `drained`. A runner is `unavailable` while it is
    /// disconnected or accepts no work.
    #[schema(value_type = RunnerState)]
    pub state: Open<RunnerState>,
    /// Labels by which pipelines select the runner.
    pub labels: BTreeMap<String, String>,
    /// Whether the runner has a scale hook.
    pub pooled: bool,
    /// Whether the runner is a launcher, which takes no builds and instead starts a machine for
    /// each one.
    pub launcher: bool,
    /// Whether the runner takes only one build, and is then revoked and removed.
    pub once: bool,
    /// CPU offered to builds, in thousandths of a CPU.
    pub cpu_millis: u32,
    /// Memory offered to builds.
    pub memory_bytes: u64,
    /// Ids of the builds that are running on the runner.
    pub builds: Vec<String>,
    /// Time at which the runner registered.
    pub registered_at: u64,
}

impl RunnerView {
    /// The runner with the builds that run there.
    pub fn new(runner: Runner, builds: Vec<String>, is_available: bool) -> Self {
        Self {
            state: Open::Known(runner.state(builds.len(), is_available)),
            labels: runner.labels,
            pooled: runner.is_pooled,
            launcher: runner.is_launcher,
            once: runner.once.is_some(),
            name: runner.name.to_string(),
            cpu_millis: runner.resources.cpu_millis,
            memory_bytes: runner.resources.memory.0,
            builds,
            registered_at: runner.registered_at.0,
        }
    }
}

/// Machine that forwards users' requests.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct GatewayView {
    /// Name of the gateway. Several gateways may share a name.
    pub name: String,
    /// Whether the gateway has a session with a server.
    pub connected: bool,
    /// Whether rollouts wait for the gateway.
    #[schema(value_type = GatewayState)]
    pub state: Open<GatewayState>,
    /// Time at which the gateway was found disconnected. Null for the first few seconds.
    pub disconnected_at: Option<u64>,
    /// The services that the gateway routes to, in a phrase.
    pub serves: String,
}

/// Presence of a gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum GatewayState {
    Connected,
    /// The gateway has no session. It may still serve by its last routes, so rollouts wait for it.
    Disconnected,
    /// The gateway has been away for a minute, or its token was revoked. Nothing waits for it.
    Lost,
}

impl GatewayView {
    /// The gateway, with at most ten of its environments or services.
    pub fn new(connected: bool, gateway: RegisteredGateway) -> Self {
        let mut names: Vec<String> = match &gateway.serves {
            ServedServices::All => vec!["all environments".to_owned()],
            ServedServices::Environments(environments) => {
                environments.iter().map(ToString::to_string).collect()
            }
            ServedServices::Only(services) => services.iter().map(ToString::to_string).collect(),
        };
        let more = names.drain(names.len().min(SERVED_NAMED_MAX)..).count();
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };

        let state = match (connected, gateway.is_lost) {
            (true, _) => GatewayState::Connected,
            (false, false) => GatewayState::Disconnected,
            (false, true) => GatewayState::Lost,
        };
        let disconnected_at = if connected { None } else { gateway.disconnected_at.map(|at| at.0) };
        Self {
            name: gateway.name,
            connected,
            state: Open::Known(state),
            disconnected_at,
            serves: names.join(", ") + &more,
        }
    }
}
