//! A small in-memory cluster on which tests of the rules apply commands and inspect state.

#![allow(missing_docs, clippy::unwrap_used)]

mod usual_role;

use std::{cell::Cell, collections::BTreeMap};

use roaring::RoaringBitmap;
use swell_pipeline_file::PipelineFile;
use swell_records::{
    build::{AttemptEnd, Build, BuildAction, Cause, LossReason, Phase, PhaseRecord, Resources},
    cluster::{Cluster, clock::MonotonicTime},
    command::*,
    fleet::{
        EnvironmentAction, EnvironmentMembers, FleetAction, PolicyLimits, PortRange, Presence,
        TargetInfo,
        chunk::{CHUNK_TARGETS, change_set},
        members,
        observation::{AssignedBy, Progress, ReadReports, Report, ReportOrigin, TargetReports},
    },
    gate::Gate,
    lifecycle::Cleanup,
    pipeline::{Pipeline, PipelineAction, Retention, Source},
    rejection::{Rejection, RuleError},
    release::StoredArtifact,
    repository::CommitId,
    rollout::{
        BlockReason, Deployment, Evidence, Purpose, Rollout, RolloutAction, RolloutHead,
        TargetSample, Verdict, WaitReason, deployment_key,
    },
    server::{STATE_FORMAT, ServerInfo},
    tables::{Key, MemoryTables, ReadTables, Record, Scan, Tables, TablesError, key},
    token::{Grant, TargetGrant},
};
use swell_values::{
    digest::Digest,
    event_seq::EventSeq,
    ids::*,
    principal::{Principal, Role},
    subject::Subject,
    testing::name,
    units::{ByteSize, Millis, Timestamp},
};

use crate::{
    apply::apply,
    artifact::release::uses::settle,
    context::{Applied, recording::RecordingTables},
    rollout::{
        decide::{Conditions, next, start_or_reject},
        planning::check_plannable,
    },
    workload::{
        assignment::desired,
        reconcile::{self, AGENTS_RETURN_WITHIN, Clocks, Now},
    },
};

pub const FILE: &str = r#"
[build]
run = "make"
[package]
run = "make install"
[service.web]
command = ["bin/web"]
ports = { http = "auto" }
health = { port = "http", http = "/healthz" }
[deploy.production]
waves = [1, "50%", "100%"]
bake = "10s"
"#;

/// State, a clock and a log.
#[derive(Clone)]
pub struct World {
    pub tables: MemoryTables,
    pub index: u64,
    /// The true time.
    pub now: Timestamp,
    /// Error of the leader's wall clock, in milliseconds.
    pub wall_offset: i64,
    pub applied: Vec<Applied>,
    /// How many records the last command read.
    pub reads: usize,
    /// Whether the snapshots that a deploy waits for are taken at once.
    pub takes_snapshots: bool,
    /// Whether a deploy waits for its rehearsal. If not, that finds nothing, and needs no clone.
    pub rehearses: bool,
}

impl World {
    #[allow(clippy::new_without_default)] // a world has a pipeline and an environment: not the empty one that a default stands for
    pub fn new() -> Self {
        let mut world = Self {
            tables: MemoryTables::new(),
            index: 0,
            now: Timestamp(1_000_000),
            wall_offset: 0,
            applied: Vec::new(),
            reads: 0,
            takes_snapshots: true,
            rehearses: false,
        };
        world.ok(ClusterAction::BeginEpoch { epoch: swell_values::ids::Epoch(1), server: 1 });
        world
    }

    /// Creates a world with a pipeline `shop`, an environment `production`, a runner, and `count`
    /// connected targets in two zones.
    pub fn with_fleet(count: u32, file: &str) -> (Self, PipelineFile) {
        Self::with_sparse_fleet(count, CHUNK_TARGETS, file)
    }

    /// Like `with_fleet`, but with only `chunk_targets` targets in each chunk.
    pub fn with_sparse_fleet(count: u32, chunk_targets: u32, file: &str) -> (Self, PipelineFile) {
        let mut world = Self::new();
        world.ok(PipelineAction::Create {
            name: name("shop"),
            source: Source::Remote("https://git.example/shop".into()),
            file: "swell.toml".into(),
            concurrency: 1,
            supersede: true,
            retention: Retention::default(),
            team: None,
        });

        world.ok(EnvironmentAction::Create {
            name: name("production"),
            selector: BTreeMap::new(),
            policy: PolicyLimits::default(),
        });

        let resources = Resources { cpu_millis: 4000, memory: ByteSize(8 << 30) };
        world.ok(FleetAction::RegisterRunner { name: name("r1"), info: resources.into() });
        for number in 0..count {
            if number.is_multiple_of(chunk_targets) {
                world.skip_to_next_chunk();
            }
            world.ok(FleetAction::Join { info: info(number) });
        }
        world.connect(1, &world.members());
        (world, PipelineFile::parse(file).unwrap())
    }

    pub fn propose(&mut self, command: Command) -> Result<Applied, Rejection> {
        self.execute(&command).inspect(|applied| self.applied.push(applied.clone()))
    }

    /// Applies a command without adding its result to `applied`.
    pub fn execute(&mut self, command: &Command) -> Result<Applied, Rejection> {
        self.index += 1;
        let mut tables =
            Savepoint { tables: &mut self.tables, undo: Vec::new(), reads: Cell::new(0) };
        let result = apply(&mut tables, EventSeq { index: self.index, ordinal: 0 }, command);
        self.reads = tables.reads.get();
        match result {
            Ok(applied) => Ok(applied),
            Err(RuleError::Rejected(rejection)) => {
                tables.roll_back();
                Err(rejection)
            }
            Err(RuleError::Tables(error)) => panic!("{error}"),
        }
    }

    /// A command by Ada, in the usual role for its kind. Tests of permissions use `by`.
    pub fn command(&mut self, action: impl Into<Action>) -> Command {
        self.now.0 += 1000;
        let action = action.into();
        let principal = Principal::new(usual_role::of(&action), "ada");
        Command {
            action,
            principal,
            at: Timestamp(self.now.0.saturating_add_signed(self.wall_offset)),
            monotonic: MonotonicTime { run: 1, elapsed: Millis(self.now.0) },
            idempotency_key: None,
            fingerprint: None,
            epoch: None,
            if_revision: None,
        }
    }

    pub fn try_apply(&mut self, action: impl Into<Action>) -> Result<Applied, Rejection> {
        let command = self.command(action);
        self.propose(command)
    }

    pub fn ok(&mut self, action: impl Into<Action>) -> Applied {
        self.try_apply(action).unwrap()
    }

    pub fn request(&mut self, commit: u8) -> BuildId {
        let applied = self.ok(request(commit));
        let Subject::Build(id) = applied.outcome.subject else { panic!("not a build") };
        id
    }

    /// Queues, runs and ends a build of `commit` with an artifact; returns its release.
    pub fn release(&mut self, commit: u8, file: &PipelineFile) -> ReleaseId {
        let build = self.request(commit);
        self.built(build, commit, file)
    }

    /// Runs and ends the queued `build` of `commit` with an artifact; returns its release.
    pub fn built(&mut self, build: BuildId, commit: u8, file: &PipelineFile) -> ReleaseId {
        self.ok(BuildAction::Assign { build, runner: name("r1") });
        self.ok(BuildAction::Acknowledge { build, attempt: 1, unisolated: None });
        for phase in Phase::ALL {
            self.ok(BuildAction::RecordPhase { build, attempt: 1, phase: phase_record(phase) });
        }
        let artifact = artifact(commit);
        let file = Box::new(file.clone());
        self.ok(BuildAction::Succeed { build, attempt: 1, artifact, file, log: None });
        let kept: Build = self.get(key(build.0));
        kept.release.unwrap()
    }

    /// Creates a rollout and lets the leader begin it. Like the API, first rejects a rollout that
    /// cannot be planned.
    pub fn start(&mut self, release: &ReleaseId, purpose: Purpose) -> Result<RolloutId, Rejection> {
        let environment = name("production");
        let release = release.clone();
        match check_plannable(&self.tables, &environment, &release, purpose) {
            Ok(()) => {}
            Err(RuleError::Rejected(rejection)) => return Err(rejection),
            Err(RuleError::Tables(error)) => panic!("{error}"),
        }

        let applied = self.try_apply(RolloutAction::Create {
            environment,
            release,
            purpose,
            why: None,
            if_plan: None,
            force: false,
            options: Default::default(),
        })?;

        let Subject::Rollout(id) = applied.outcome.subject else { panic!("not a rollout") };
        self.begin(id);
        Ok(id)
    }

    /// The action that the leader proposes for a rollout that waits for its plan.
    pub fn plan(&self, id: RolloutId) -> RolloutAction {
        start_or_reject(&self.tables, &self.rollout(id), Digest::of(&self.index.to_le_bytes()))
            .unwrap()
    }

    /// Lets the leader plan and begin a rollout, unless the rollout is blocked.
    pub fn begin(&mut self, id: RolloutId) {
        self.guard(id);
        let rollout = self.rollout(id);
        let seen = Conditions::from_state(&self.tables, &rollout, rollout.elapsed).unwrap();
        let waits_for = next(&self.tables, &rollout, &seen).unwrap().waits_for;
        if waits_for == Some(WaitReason::Blocked(BlockReason::Planning)) {
            let plan = self.plan(id);
            self.ok(plan);
        }
    }

    pub fn rollout(&self, id: RolloutId) -> Rollout {
        Rollout::load(&self.tables, id).unwrap().unwrap()
    }

    /// Every rollout in state.
    pub fn rollouts(&self) -> Vec<Rollout> {
        let heads: Vec<RolloutHead> = self.tables.scan(&Scan::all(), 1000).unwrap();
        heads.into_iter().map(|head| Rollout::with_head(&self.tables, head).unwrap()).collect()
    }

    /// Writes a rollout directly, bypassing the rules.
    pub fn store(&mut self, rollout: Rollout) {
        let stored = Rollout::load(&self.tables, rollout.id).unwrap();
        rollout.store(&mut self.tables, stored.as_ref()).unwrap();
    }

    pub fn get<R: Record>(&self, key: swell_records::tables::Key) -> R {
        self.tables.get(&key).unwrap().unwrap()
    }

    /// Lets the target report on `release`. The report answers the step that assigned the release,
    /// if one did.
    pub fn report(
        &mut self,
        target: u32,
        release: Option<&ReleaseId>,
        progress: Progress,
        serving: bool,
    ) {
        self.report_on(&name("shop/production"), target, release, progress, serving);
    }

    /// Like [`Self::report`], for any deployment.
    pub(crate) fn report_on(
        &mut self,
        id: &DeploymentId,
        target: u32,
        release: Option<&ReleaseId>,
        progress: Progress,
        serving: bool,
    ) {
        let record = self.tables.get(&key(target)).unwrap();
        let state = record.map(|record| desired(&self.tables, &record, self.index).unwrap());
        let assigned_by = state.and_then(|state| {
            let assigned = state.deployments.get(id).map(|desired| &desired.release);
            if assigned == release { state.assigned_by.get(id).copied() } else { None }
        });
        let release = release.cloned();
        let instances = if serving { self.desired_instances_of(id, target) } else { Vec::new() };

        let report = Report {
            pipeline: id.pipeline.clone(),
            environment: id.environment.clone(),
            release,
            assigned_by,
            progress,
            serving,
            instances,
            failure: None,
            switch: None,
        };
        let action = self.reports(vec![(target, report)]);
        self.ok(action);
    }

    /// Builds the action that records `reports`. Each report comes from its target's one agent, and
    /// is newer than all earlier reports.
    pub fn reports(&self, reports: Vec<(u32, Report)>) -> FleetAction {
        let of = |(number, (target, report)): (usize, (u32, Report))| {
            let sequence = (self.index << 20) + number as u64;
            let origin = ReportOrigin {
                agent: AgentId(format!("agent-{target}")),
                incarnation: 1,
                sequence,
            };
            TargetReports { target, origin, reports: vec![report] }
        };
        FleetAction::RecordReports { targets: reports.into_iter().enumerate().map(of).collect() }
    }

    /// Writes `record` and updates the use counts of releases, as a rule would.
    pub fn put<R: Record>(&mut self, record: &R) {
        let mut recording = RecordingTables::new(&mut self.tables);
        recording.put(record).unwrap();
        settle(&mut recording, self.now).unwrap();
    }

    /// Builds the action which records that exactly the targets in `connected` are connected to
    /// `server`.
    pub fn presence(&self, server: u64, connected: &RoaringBitmap) -> FleetAction {
        let mut recorded = RoaringBitmap::new();
        self.tables
            .for_each(Scan::all(), |presence: Presence| {
                if presence.server == server {
                    recorded |= presence.connected.bitmap(presence.chunk);
                }
            })
            .unwrap();
        FleetAction::RecordPresence {
            server,
            connected: connected - &recorded,
            disconnected: recorded - connected,
        }
    }

    /// Records that exactly the targets in `connected` are connected to `server`.
    pub fn connect(&mut self, server: u64, connected: &RoaringBitmap) -> Applied {
        let action = self.presence(server, connected);
        self.ok(action)
    }

    /// Makes the next target that joins the first of a new chunk, as if targets with the skipped
    /// numbers had joined and been removed.
    pub fn skip_to_next_chunk(&mut self) {
        let cluster: Cluster = self.get(Key::all());
        self.put(&Cluster {
            next_target: cluster.next_target.next_multiple_of(CHUNK_TARGETS),
            ..cluster
        });
    }

    /// Takes a target out of the environment `production`, whatever its labels.
    pub fn leave(&mut self, target: u32) {
        let none = RoaringBitmap::new();
        let only = RoaringBitmap::from([target]);
        change_set::<EnvironmentMembers, _>(&mut self.tables, &name("production"), &none, &only)
            .unwrap();
    }

    /// The targets of the environment `production`.
    pub fn members(&self) -> RoaringBitmap {
        members(&self.tables, &name("production")).unwrap()
    }

    /// Changes the pipeline's retention.
    pub fn retain(&mut self, retention: Retention) {
        let pipeline: Pipeline = self.get(key("shop"));
        self.put(&Pipeline { retention, ..pipeline });
    }

    /// Lets the leader finish all cleanups.
    pub fn clean_up(&mut self) {
        let first = self.index;
        while let Some(Cleanup { subject, .. }) = self.tables.scan(&Scan::all(), 1).unwrap().pop() {
            assert!(self.index - first < 1000, "the cleanup does not end");
            self.ok(ClusterAction::CleanUp { subject });
        }
    }

    /// Applies an action that must be rejected, and returns the rejection's code.
    pub fn refused(&mut self, action: impl Into<Action>) -> &'static str {
        self.try_apply(action).unwrap_err().code()
    }

    /// The targets of the current wave.
    pub fn wave_targets(&self, id: RolloutId) -> RoaringBitmap {
        let rollout = self.rollout(id);
        rollout.wave_targets(&members(&self.tables, &rollout.environment).unwrap())
    }

    /// Assigns the release to every target of the current wave.
    pub fn change_wave(&mut self, id: RolloutId) {
        let targets = self.wave_targets(id) - self.rollout(id).sets.changed;
        self.ok(RolloutAction::AssignTargets {
            rollout: id,
            targets,
            left_out: Default::default(),
        });
    }

    /// Records a verdict for the current step. Before a passing verdict, passes the step's checks.
    pub fn judge(&mut self, id: RolloutId, verdict: Verdict) -> Result<Applied, Rejection> {
        if verdict == Verdict::Pass {
            self.pass_checks(id)?;
        }
        let head = self.rollout(id).head;
        self.try_apply(head.verdict_of(head.gate, verdict, evidence(verdict)))
    }

    /// Passes the checks of the current step, so that only the step's own gate is left.
    pub fn pass_checks(&mut self, id: RolloutId) -> Result<(), Rejection> {
        let head = self.rollout(id).head;
        head.pending.iter().try_for_each(|check| {
            self.try_apply(head.verdict_of(*check, Verdict::Pass, evidence(Verdict::Pass)))
                .map(drop)
        })
    }

    /// Takes the rollout to its end, with every target healthy.
    pub fn complete(&mut self, id: RolloutId) {
        let mut gates = 0..1000;
        while !self.rollout(id).state.is_end() {
            assert!(gates.next().is_some(), "the rollout does not end");
            let rollout = self.rollout(id);
            assert!(
                (rollout.wave as usize) < rollout.plan.waves.len(),
                "the rollout goes on after its last wave"
            );
            if rollout.gate == Gate::Convergence {
                self.change_wave(id);
                for target in self.wave_targets(id) {
                    self.report(target, Some(&rollout.release), Progress::Healthy, true);
                }
            }
            self.judge(id, Verdict::Pass).unwrap();
        }
    }

    /// Deploys a release of `commit` to all targets.
    pub fn deployed(&mut self, commit: u8, file: &PipelineFile) -> ReleaseId {
        let release = self.release(commit, file);
        let id = self.start(&release, Purpose::Deploy).unwrap();
        self.complete(id);
        release
    }

    /// The release that a target is assigned.
    pub fn assigned(&self, target: u32) -> Option<ReleaseId> {
        let desired = desired(&self.tables, &self.get(key(target)), self.index).unwrap();
        desired
            .deployments
            .get(&name::<DeploymentId>("shop/production"))
            .map(|desired| desired.release.clone())
    }

    /// The step of an open rollout that assigned a target its release.
    pub fn assigned_by(&self, target: u32) -> Option<AssignedBy> {
        let target = self.tables.get(&key(target)).unwrap()?;
        desired(&self.tables, &target, self.index)
            .unwrap()
            .assigned_by
            .get(&name::<DeploymentId>("shop/production"))
            .copied()
    }

    pub fn deployment(&self) -> Deployment {
        self.get(deployment_key(&name("production"), &name("shop")))
    }

    /// What the reconciler does at its first survey.
    pub fn due_actions(&self) -> Vec<Action> {
        let now = Now { monotonic: AGENTS_RETURN_WITHIN, wall: self.now };
        reconcile::next(&self.tables, &mut Clocks::default(), now).unwrap().actions
    }

    /// Every kind of event so far, with its transition.
    pub fn story(&self) -> Vec<String> {
        let events = self.applied.iter().flat_map(|applied| &applied.events);
        events
            .map(|event| {
                format!("{} {} {}", event.subject, event.kind, event.to.clone().unwrap_or_default())
                    .trim()
                    .to_owned()
            })
            .collect()
    }
}

/// Tables that count the records which are read.
pub struct CountedReads<'t> {
    tables: &'t MemoryTables,
    reads: Cell<usize>,
}

impl<'t> CountedReads<'t> {
    pub fn new(tables: &'t MemoryTables) -> Self {
        Self { tables, reads: Cell::new(0) }
    }

    pub fn reads(&self) -> usize {
        self.reads.get()
    }
}

impl ReadReports for CountedReads<'_> {}

impl ReadTables for CountedReads<'_> {
    fn get<R: Record>(&self, key: &Key) -> Result<Option<R>, TablesError> {
        self.reads.set(self.reads.get() + 1);
        self.tables.get(key)
    }

    fn read_first<R: Record>(&self, scan: &Scan, limit: usize) -> Result<Vec<R>, TablesError> {
        let found = self.tables.read_first(scan, limit)?;
        self.reads.set(self.reads.get() + found.len());
        Ok(found)
    }
}

type Undo = Box<dyn FnOnce(&mut MemoryTables)>;

/// Imitates the savepoint that storage sets around a command: a rejection undoes all writes.
struct Savepoint<'t> {
    tables: &'t mut MemoryTables,
    undo: Vec<Undo>,
    reads: Cell<usize>,
}

impl Savepoint<'_> {
    fn roll_back(&mut self) {
        while let Some(undo) = self.undo.pop() {
            undo(self.tables);
        }
    }

    fn remember<R: Record>(&mut self, key: &Key) {
        let before = self.tables.get::<R>(key).unwrap();
        let key = key.clone();
        self.undo.push(Box::new(move |tables| match before {
            Some(record) => tables.put(&record).unwrap(),
            None => tables.delete::<R>(&key).unwrap(),
        }));
    }
}

impl ReadTables for Savepoint<'_> {
    fn get<R: Record>(&self, key: &Key) -> Result<Option<R>, TablesError> {
        self.reads.set(self.reads.get() + 1);
        self.tables.get(key)
    }

    fn read_first<R: Record>(&self, scan: &Scan, limit: usize) -> Result<Vec<R>, TablesError> {
        let found = self.tables.read_first(scan, limit)?;
        self.reads.set(self.reads.get() + found.len());
        Ok(found)
    }
}

impl Tables for Savepoint<'_> {
    fn put<R: Record>(&mut self, record: &R) -> Result<(), TablesError> {
        self.remember::<R>(&record.key());
        self.tables.put(record)
    }

    fn delete<R: Record>(&mut self, key: &Key) -> Result<(), TablesError> {
        self.remember::<R>(key);
        self.tables.delete::<R>(key)
    }
}

pub fn commit(number: u8) -> CommitId {
    format!("{number:040x}").parse().unwrap()
}

pub fn request(number: u8) -> BuildAction {
    BuildAction::Request {
        pipeline: name("shop"),
        commit: commit(number),
        git_ref: "refs/heads/main".into(),
        cause: Cause::Push,
        again: false,
        no_cache: false,
        resources: Resources::default(),
    }
}

pub fn artifact(number: u8) -> StoredArtifact {
    StoredArtifact {
        digest: Digest::of(&[number]),
        size: ByteSize(100),
        unpacked_size: ByteSize(200),
        manifest: Digest::of(&[number, 1]),
        lost_manifest: None,
        provenance: None,
    }
}

pub fn phase_record(phase: Phase) -> PhaseRecord {
    let started_at = Timestamp(1);
    let ended_at = Some(Timestamp(2));
    PhaseRecord {
        phase,
        started_at,
        ended_at,
        skipped: false,
        exit_code: Some(0),
        memory_peak: None,
        cpu_time: None,
    }
}

/// Some evidence for a verdict.
pub fn evidence(verdict: Verdict) -> Evidence {
    match verdict {
        Verdict::Pass => Evidence::Converged { healthy: 1, failed: 0, down_before: 0, left_out: 0 },
        Verdict::Fail | Verdict::Suspect | Verdict::Inconclusive => {
            let failed = TargetSample { names: Vec::new(), count: 1 };
            Evidence::TooManyFailures { failed, max_failures: 0, cause: None }
        }
        Verdict::Overridden => {
            Evidence::Promoted { by: Principal::new(Role::Developer, "ada"), why: None }
        }
    }
}

pub fn lost() -> AttemptEnd {
    AttemptEnd::Lost(LossReason::RunnerSilent)
}

pub fn info(number: u32) -> TargetInfo {
    TargetInfo {
        peer: None,
        name: name(&format!("web-{number}")),
        region: "eu".into(),
        zone: ["a", "b"][number as usize % 2].into(),
        labels: BTreeMap::new(),
        address: [10, 0, (number >> 8) as u8, number as u8].into(),
        ports: PortRange { first: 20_000, last: 20_099 },
        agent_version: "0".into(),
    }
}

/// The grant of an agent without labels.
pub fn agent_grant(name: &str) -> Grant {
    let TargetInfo { region, zone, labels, address, .. } = info(1);
    Grant {
        target: Some(TargetGrant { region, zone, labels, addresses: [address].into() }),
        ..Grant::new(Role::Agent, name)
    }
}

/// A server with a name and addresses of its own.
pub fn server_info(number: u64) -> ServerInfo {
    ServerInfo {
        name: name(&format!("server-{number}")),
        api_address: format!("192.0.2.{number}:7400"),
        peer_address: format!("192.0.2.{number}:7401"),
        version: "0.1.0".into(),
        format: STATE_FORMAT,
    }
}
