//! The API's answers, as far as text is made of them. `--json` never prints these types: it prints the server's answer, or an object that
//! the command makes of answers. Missing fields have their default, so that client and server may be of different versions. Knows nothing
//! of how it is displayed.

use std::{collections::BTreeMap, fmt};

use serde::{
    Deserialize, Deserializer,
    de::{DeserializeOwned, IntoDeserializer, value::StrDeserializer},
};
use serde_json::Value;

use super::failure::{Exit, Failure, Result};
use swell_model::{
    build::{BuildState, RunnerState, test_results::TestSummary},
    health::HealthState,
    rollout::{Purpose, RestartState, RolloutState, Verdict},
    token::TokenState,
};

/// Parses an answer of the server.
pub fn read<T: DeserializeOwned>(value: &Value) -> Result<T> {
    T::deserialize(value).map_err(|error| {
        Failure::new(Exit::Failed, "not_understood", format!("failed to parse the server's answer: {error}"))
            .hint("compare the versions of client and server: `swell version`, `swell cluster status`")
    })
}

/// Parses the items of a list.
pub fn read_all<T: DeserializeOwned>(values: &[Value]) -> Result<Vec<T>> {
    values.iter().map(read).collect()
}

/// A value of the model as the server names it. A name that this client does not know is kept, for display.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Named<V> {
    name: String,
    value: Option<V>,
}

impl<V: Copy> Named<V> {
    /// The value; none where a server of another version names one that this client does not know.
    pub fn get(&self) -> Option<V> {
        self.value
    }

    /// The name that the server used.
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl<V> Default for Named<V> {
    fn default() -> Self {
        Self { name: String::new(), value: None }
    }
}

impl<V> fmt::Display for Named<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl<'de, V: DeserializeOwned> Deserialize<'de> for Named<V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        let by_name: StrDeserializer<'_, serde::de::value::Error> = name.as_str().into_deserializer();
        let value = V::deserialize(by_name).ok();
        Ok(Self { name, value })
    }
}

/// Structs whose missing fields have their default.
macro_rules! views {
    ($($(#[$doc:meta])* $name:ident { $($field:ident: $type:ty,)* })*) => {$(
        $(#[$doc])*
        #[derive(Debug, Clone, Default, PartialEq, Deserialize)]
        #[serde(default)]
        pub struct $name { $(pub $field: $type,)* }
    )*};
}

views! {
    /// A build of one commit, with its attempts.
    Build {
        id: String, pipeline: String, commit: String, git_ref: String, state: Named<BuildState>, ended: bool, waits_for: Option<String>,
        cancel_requested: bool, failure: Option<String>, attempts: Vec<Attempt>, attempt_count: u32, artifact: Option<String>,
        unchanged_since: Option<String>,
        release: Option<String>, by: String, cause: String, created_at: u64, ended_at: Option<u64>, verification: Option<String>,
    }
    /// An attempt at a build, on one runner.
    Attempt {
        number: u32, runner: String, phases: Vec<Phase>, unisolated: Option<String>, end: Option<String>,
        image: Option<String>, sbom: Option<String>, egress: Egress,
        tests: Option<TestSummary>,
        caches: Vec<Cache>,
        failure: Option<BuildFailure>, ended_at: Option<u64>,
    }
    /// The traffic of an attempt with the outside.
    Egress { entries: Vec<EgressEntry>, omitted: u64, incomplete: bool, }
    /// All tries to reach one host that ended alike.
    EgressEntry { host: String, port: Option<u16>, outcome: String, count: u64, sent_bytes: u64, received_bytes: u64, }
    /// The use that an attempt made of one cache.
    Cache { path: String, result: String, restored_from: Option<String>, restore_ms: u64, uploaded_bytes: Option<u64>, }
    /// A phase of an attempt.
    Phase {
        phase: String, started_at: u64, ended_at: Option<u64>, skipped: bool, exit_code: Option<i32>,
        memory_peak_bytes: Option<u64>,
    }
    /// The reason why an attempt failed, with the end of its output.
    BuildFailure { phase: Option<String>, reason: String, hint: String, output: String, }

    /// A rollout of one release to an environment, with its waves.
    Rollout {
        health: Option<Health>, replaced_secrets: Vec<String>, quarantined: Option<bool>,
        id: String, pipeline: String, environment: String, release: String, stable: Option<String>, purpose: Named<Purpose>,
        state: Named<RolloutState>, ended: bool, waits_for: Option<String>, paused: Option<Pause>, total: u64, counts: Counts, wave: u32,
        gate: Option<Gate>, waves: Vec<Wave>, verdicts: Vec<VerdictRecord>, failures: Vec<FailedTarget>, timing: Option<Timing>,
        preempted_by: Option<String>, why: Option<String>, by: String, created_at: u64, started_at: Option<u64>,
        ended_at: Option<u64>, traffic: Option<Split>, traffic_returned: bool, not_judged: Option<String>,
    }
    /// The division of traffic between two releases, in percent. Only that of a single rollout has figures.
    Split {
        rollout: String, new_release: String, old_release: String, share: f64, phase: String, regions: BTreeMap<String, f64>,
        warm_until: Option<u64>, new: Option<Arm>, old: Option<Arm>,
    }
    /// The requests that one release got.
    Arm { release: String, requests: u64, errors: u64, p50_ms: Option<f64>, p99_ms: Option<f64>, }
    /// The requests behind a verdict.
    TrafficEvidence { share: f64, new: Arm, old: Arm, }
    /// The requests of a deployment in the last minute.
    RecentTraffic { requests: u64, errors: u64, p99_ms: Option<f64>, }
    /// The header that reaches a release on trial.
    Preview { header: String, token: String, }
    /// A secret, without values.
    Secret { name: String, entries: Vec<SecretEntry>, usages: Option<Vec<SecretUsage>>, }
    /// Versions for one environment or for all, newest first.
    SecretEntry { environment: Option<String>, scope: swell_model::secret::Scope, versions: Vec<SecretVersion>, }
    /// A version of a secret.
    SecretVersion { number: u32, vault: Option<String>, by: String, created_at: u64, revoked_at: Option<u64>, }
    /// A release that runs with a secret.
    SecretUsage { pipeline: String, environment: String, release: String, version: u32, outdated: bool, }
    /// A pause or freeze, with its reason and author.
    Pause { why: Option<String>, by: String, at: u64, }
    /// Targets by state.
    Counts { waiting: u64, changing: u64, healthy: u64, failed: u64, reverting: u64, restored: u64, left_out: u64, }
    /// The current gate.
    Gate { gate: String, elapsed_ms: u64, limit_ms: u64, }
    /// A wave; `number` counts from 1.
    Wave { number: u32, region: Option<String>, state: String, targets: TargetSet, counts: Counts, }
    /// A set of targets.
    TargetSet { count: u64, names: Vec<String>, }
    /// The verdict of a gate.
    VerdictRecord {
        wave: u32, gate: String, verdict: Named<Verdict>, evidence: String, traffic: Option<TrafficEvidence>, by: String, at: u64,
    }
    /// A failure that a target reported.
    FailedTarget {
        target: String, reverting: bool, at: u64, service: Option<String>, reason: String, hint: String, exit: Option<String>,
        probe: Option<String>, output: String, output_blob: Option<String>,
    }
    /// The least time that a rollout and a rollback take.
    Timing { min_duration_ms: u64, min_rollback_ms: u64, }

    /// A dry run.
    Plan {
        git_ref: String, commit: String, subject: Option<String>,
        pipeline: String, environment: String, release: String, stable: Option<String>, purpose: Named<Purpose>, digest: String,
        blocked: Option<String>, total: u64, connected: u64, waves: Vec<PlannedWave>, settings: PlanSettings, timing: Timing,
        checks: Vec<String>, capacity: Option<String>, not_judged: Option<String>, sensitivity: Option<String>,
    }
    /// A wave of a dry run.
    PlannedWave { number: u32, region: Option<String>, targets: TargetSet, gates: Vec<String>, }
    /// The settings that a plan was made with.
    PlanSettings {
        strategy: String, in_place: bool, bake_ms: u64, max_unavailable: u64, irreversible: bool,
    }

    /// An entry of the event log.
    Event {
        seq: String, at: u64, by: String, subject: String, kind: String, from: Option<String>, to: Option<String>,
        why: Option<String>, data: BTreeMap<String, String>, token_id: Option<String>, address: Option<String>,
    }
    /// A part of the chain of events, as the server hashed it anew.
    Chain { events: u64, up_to: String, previous: String, head: Option<String>, broken_at: Option<String>, }
    /// The certificate authority of the cluster.
    Authority { number: u64, hash: String, certificate: String, created_at: u64, unconfirmed_servers: BTreeMap<String, String>, }
    /// A token; with its secret only when it is created.
    Token {
        id: String, token: String, name: String, role: String, state: Named<TokenState>, region: Option<String>, zone: Option<String>,
        labels: BTreeMap<String, String>, addresses: Vec<String>, environments: Vec<String>, created_by: String, expires_at: u64,
        kind: String, terms: Option<String>,
    }
    /// The evidence about a build or rollout.
    Why {
        id: String, summary: String, hint: Option<String>, build: Option<Build>, rollout: Option<Rollout>, events: Vec<Event>,
        events_truncated: bool,
    }

    /// A pipeline with its settings.
    Pipeline {
        name: String, source: Value, file: String, concurrency: u32, supersede: bool, retention_releases: u32,
        retention_age_ms: u64, retention_history_ms: u64, newest_release: Option<String>, created_at: u64,
        logins: Vec<GitLogin>, submodule_repos: Vec<String>,
        scheduling: Scheduling,
        skipped_pushes: Vec<SkippedPush>, failure: Option<String>,
    }
    /// A deploy key or token of a pipeline.
    GitLogin { address: String, secret: String, }
    /// The order, runners and times of a pipeline's builds.
    Scheduling {
        hotfix: Vec<String>, background: Vec<String>, runner_labels: BTreeMap<String, String>, cron: Option<Cron>,
        next_scheduled_at: Option<u64>,
    }
    /// The times of scheduled builds.
    Cron { expression: String, time_zone: String, git_ref: Option<String>, }
    /// A machine that runs builds.
    Runner {
        name: String, state: Named<RunnerState>, cpu_millis: u32, memory_bytes: u64, labels: BTreeMap<String, String>, builds: Vec<String>,
    }
    /// The last push to a branch, which led to no build.
    SkippedPush { git_ref: String, commit: String, pushed_at: u64, why: String, }
    /// A hosted repository.
    Repository {
        name: String, path: String, default_branch: String, protected: Vec<String>, created_at: u64, ref_count: u64, refs: Vec<Ref>,
    }
    /// A ref of a hosted repository.
    Ref { name: String, commit: String, moved_at: u64, moved_by: String, }
    /// An artifact in the content store; `deleted_at` is set once its bytes are gone.
    Artifact {
        digest: String, size_bytes: u64, unpacked_bytes: u64, manifest: String, pipeline: String, commit: String,
        created_at: u64, deleted_at: Option<u64>,
    }
    /// An OCI image in which builds run.
    Image { digest: String, names: Vec<String>, architecture: String, size_bytes: u64, imported_at: u64, }
    /// A numbered release of a pipeline: an artifact with the pipeline file of its commit.
    Release {
        id: String, pipeline: String, number: u64, artifact: String, build: String, commit: String, git_ref: String, by: String,
        created_at: u64, file: Value,
    }
    /// An environment with the targets that its selector matches.
    Environment {
        name: String, selector: BTreeMap<String, String>, members: TargetSet, frozen: Option<Pause>, min_bake_ms: Option<u64>,
        max_first_wave: Option<String>, pause_inconclusive: bool, created_at: u64,
    }
    /// A pipeline's releases in an environment.
    Deployment {
        environment: String, pipeline: String, stable: Option<String>, rollout: Option<String>, next: Option<String>,
        former: Option<String>, history: Vec<Past>, quarantined: Vec<Quarantined>, health: Health, restart: Option<Restart>,
        traffic: Option<RecentTraffic>, split: Option<Split>,
    }
    /// The present health of a deployment.
    Health {
        state: Named<HealthState>, summary: String, total: u64, healthy: u64, restarts: u64, versions: Vec<Version>,
        failure: Option<FailedTarget>, hint: Option<String>,
    }
    /// The targets that a release has reached.
    Version { release: String, targets: u64, healthy: u64, }
    /// A restart that a person asked for.
    Restart { number: u64, state: Named<RestartState>, summary: String, }
    /// A release on a target.
    Running { release: String, health: String, restarts: u64, }
    /// A rollout that ended.
    Past { release: String, rollout: String, end: Named<RolloutState>, at: u64, }
    /// A release that was rolled back.
    Quarantined { release: String, rollout: String, why: String, at: u64, }
    /// The effect of a change on dependents.
    Impact {
        consequences: Vec<Consequence>, more: u64,
    }
    /// The effect of a change on one dependent.
    Consequence {
        destructive: bool, detail: String,
    }
    /// Instances and records that should be gone and are not yet.
    Leftovers {
        stopping: TargetSet, unreachable: TargetSet, cleaning_up: bool,
    }
    /// A target of the fleet, with its last reports.
    Target {
        name: String, region: String, zone: String, labels: BTreeMap<String, String>, address: String, state: String,
        cordoned: Option<String>, drained: bool, agent_version: String, joined_at: u64, observations: Vec<Observation>,
        lost_at: Option<u64>, running: Vec<Running>,
    }
    /// A target's last report about a pipeline.
    Observation {
        pipeline: String, release: Option<String>, progress: String, serving: bool, instances: Vec<Instance>,
        failure: Option<FailedTarget>, at: u64,
    }
    /// A running instance.
    Instance { service: String, release: String, ports: BTreeMap<String, u16>, state: String, restarts: u32, }
    /// The state of the cluster as one server sees it.
    Cluster {
        server: u64, leader: Option<u64>, term: u64, applied: Option<u64>, last_log: Option<u64>, snapshot: Option<u64>,
        log_bytes: u64, state_bytes: u64, snapshot_bytes: u64, stopped: Option<String>, generation: u64, epoch: u64,
        last_event: String, event_head: String, events: u64, targets: u64, targets_connected: u64,
        runners: u64, version: String, machine_token_expires_at: Option<u64>,
    }
    /// The servers of the cluster.
    Members { servers: Vec<Member>, failure_tolerance: Option<u64>, feature_level: u32, advice: Option<String>, }
    /// One of the servers.
    Member {
        id: u64, name: String, state: String, api_address: String, peer_address: String, version: String, applied: Option<u64>,
        problem: Option<String>, hint: Option<String>, content: Option<MemberContent>,
    }
    /// Its part of the content store.
    MemberContent { store: String, free_bytes: u64, level: String, debt: Option<u64>, }
    /// Whether a server is ready.
    Ready { ready: bool, checks: Vec<ReadyCheck>, }
    /// One of its checks.
    ReadyCheck { name: String, ok: bool, detail: String, }
    /// A line that a service printed.
    ServiceLine { at: u64, target: String, service: String, text: String, }
    /// Lines of a build's log.
    LogLine { start: u64, end: u64, at: u64, stderr: bool, phase: String, text: String, }
}

impl Health {
    /// Whether a person should look after it.
    pub fn is_broken(&self) -> bool {
        self.state.get().is_some_and(HealthState::is_broken)
    }
}

impl Pause {
    /// `by developer:ada: lunch`
    pub fn sentence(&self) -> String {
        match &self.why {
            Some(why) => format!("by {}: {why}", self.by),
            None => format!("by {}", self.by),
        }
    }
}
