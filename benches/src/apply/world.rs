//! The state of a cluster in RocksDB: a fleet, a pipeline and its rollouts. It is built by applying
//! commands as a server does, and measures one command at a time.

use std::{
    net::Ipv4Addr,
    ops::Range,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow};
use swell_pipeline_file::PipelineFile;
use swell_records::{
    build::BuildAction,
    command::{Action, ClusterAction, Command},
    fleet::{
        EnvironmentAction, FleetAction, PolicyLimits, PortRange, TargetInfo,
        observation::{AssignedBy, Progress, Report, ReportOrigin, TargetReports},
    },
    gate::Gate,
    pipeline::{PipelineAction, Retention, Source},
    release::StoredArtifact,
    repository::CommitId,
    rollout::{Evidence, Purpose, RolloutAction, RolloutHead, Verdict},
    tables::{ReadTables as _, Tables, key},
};
use swell_rules::{apply::apply, rollout::decide::start_or_reject};
use swell_storage::{
    StateStore,
    counting::{CountingTables, Counts},
    state::Applied,
};
use swell_values::{
    digest::Digest,
    event_seq::EventSeq,
    ids::{AgentId, BuildId, Epoch, RolloutId},
    principal::Principal,
    subject::Subject,
    units::{ByteSize, Millis, Timestamp},
};

use crate::process::folder;

/// The environment that is rolled out to, and the pipeline that runs there.
pub const ENVIRONMENT: &str = "production";
pub const PIPELINE: &str = "shop";

/// The label that names a target's environment.
const LABEL: &str = "environment";

/// A pipeline file that lets all targets change at once, without any wait.
const FILE: &str = "[service.web]\ncommand = [\"web\"]\nports = { http = \"auto\" }\nhealth = { http = \"/\" }\n\
                    [deploy.production]\nstrategy = \"rolling\"\nmax_unavailable = \"100%\"\n";

/// The number of targets that report in one batch.
const BATCH: u32 = 1000;

/// The state of a cluster, and the index of its last log entry.
pub struct World {
    state: StateStore,
    index: u64,
    /// The number of targets. The first `members` of them are in [`ENVIRONMENT`].
    pub fleet: u32,
    pub members: u32,
    /// The latest build and the latest rollout that a command concerned.
    pub build: BuildId,
    pub rollout: RolloutId,
    folder: tempfile::TempDir,
}

impl World {
    /// Creates `fleet` connected targets, of which `members` run the first release.
    pub fn new(fleet: u32, members: u32) -> Result<Self> {
        let folder = folder()?;
        let state = StateStore::open(folder.path())?;
        let mut world = Self {
            state,
            index: 0,
            fleet,
            members,
            build: BuildId(0),
            rollout: RolloutId(0),
            folder,
        };

        world.apply(ClusterAction::BeginEpoch { epoch: Epoch(1), server: 1 })?;
        world.apply(create_pipeline(PIPELINE)?)?;
        world.apply(create_environment(ENVIRONMENT)?)?;
        for number in 0..fleet {
            world.apply(FleetAction::Join {
                info: info(number, if number < members { ENVIRONMENT } else { "other" })?,
            })?;
        }

        world.apply(FleetAction::RecordPresence {
            server: 1,
            connected: (0..fleet).collect(),
            disconnected: [].into(),
        })?;
        world.apply(import(1)?)?;

        let verdict = world.roll_out(1)?;
        world.apply(verdict)?;
        // A snapshot flushes records from memory to files. That has happened in every cluster that
        // has run for a while, however small.
        world.state.current().checkpoint(&world.folder.path().join("snapshot"))?;

        // Reopens the store to empty the cache of recent writes. That cache would hold the whole
        // smallest cluster, making it the only one that never reads from RocksDB.
        drop(world.state);
        world.state = StateStore::open(world.folder.path())?;
        Ok(world)
    }

    /// Applies a command and commits it.
    pub fn apply(&mut self, action: impl Into<Action>) -> Result<()> {
        let db = self.state.current();
        let mut tx = db.transaction();
        match self.run(&mut tx, action.into())? {
            Subject::Build(build) => self.build = build,
            Subject::Rollout(rollout) => self.rollout = rollout,
            _ => {}
        }
        self.index += 1;
        Ok(tx.commit(&Applied { index: self.index, ..Applied::default() })?)
    }

    /// Times a command without changing the state.
    pub fn time(&self, action: &Action) -> Result<Duration> {
        let db = self.state.current();
        let action = action.clone();
        let began = Instant::now();
        self.run(&mut db.transaction(), action)?;
        Ok(began.elapsed())
    }

    /// Counts what a command reads and writes, without changing the state.
    pub fn count(&self, action: &Action) -> Result<Counts> {
        let db = self.state.current();
        let mut tables = CountingTables::new(db.transaction());
        self.run(&mut tables, action.clone())?;
        Ok(tables.counts())
    }

    fn run(&self, tables: &mut impl Tables, action: Action) -> Result<Subject> {
        let index = self.index + 1;
        let command = Command {
            action,
            principal: Principal::system("bench"),
            at: Timestamp(index * 1000),
            monotonic: Default::default(),
            idempotency_key: None,
            fingerprint: None,
            epoch: None,
            if_revision: None,
        };

        Ok(apply(tables, EventSeq { index, ordinal: 0 }, &command)
            .context("a command was refused")?
            .outcome
            .subject)
    }

    pub fn head(&self) -> Result<RolloutHead> {
        self.state.view().get(&key(self.rollout.0))?.context("a rollout without a record")
    }

    /// Creates a rollout of the release `number`.
    pub fn deploy(number: u8) -> Result<RolloutAction> {
        let environment = ENVIRONMENT.parse()?;
        let release = format!("{PIPELINE}@{number}").parse()?;
        Ok(RolloutAction::Create {
            environment,
            release,
            purpose: Purpose::Deploy,
            why: None,
            if_plan: None,
            force: false,
            options: Default::default(),
        })
    }

    pub fn start(&self) -> Result<RolloutAction> {
        Ok(start_or_reject(&self.state.view(), &self.head()?, Default::default())?)
    }

    pub fn change(&self, targets: Range<u32>) -> RolloutAction {
        RolloutAction::AssignTargets {
            rollout: self.rollout,
            targets: targets.collect(),
            left_out: [].into(),
        }
    }

    /// Deploys the release `number` to all members, and returns the verdict that would end its
    /// rollout.
    pub fn roll_out(&mut self, number: u8) -> Result<RolloutAction> {
        self.apply(Self::deploy(number)?)?;
        self.apply(self.start()?)?;
        self.apply(self.change(0..self.members))?;
        self.converge(AssignedBy::Change)?;
        Ok(pass(self.rollout, self.members))
    }

    /// Lets all members report that they are healthy after `step`.
    pub fn converge(&mut self, step: fn(RolloutId) -> AssignedBy) -> Result<()> {
        for first in (0..self.members).step_by(BATCH as usize) {
            self.apply(self.healthy(first..self.members.min(first + BATCH), step)?)?;
        }
        Ok(())
    }

    /// The reports of `targets` that are healthy after `step`.
    pub fn healthy(
        &self,
        targets: Range<u32>,
        step: fn(RolloutId) -> AssignedBy,
    ) -> Result<FleetAction> {
        Ok(healthy(self.head()?, targets, step(self.rollout), self.index))
    }
}

/// The reports, numbered `sequence`, of `targets` that are healthy after `step` of the rollout
/// `head`.
pub fn healthy(
    head: RolloutHead,
    targets: Range<u32>,
    step: AssignedBy,
    sequence: u64,
) -> FleetAction {
    let report = Report {
        pipeline: head.pipeline,
        environment: head.environment,
        release: if matches!(step, AssignedBy::Revert(_)) {
            head.stable
        } else {
            Some(head.release)
        },
        assigned_by: Some(step),
        progress: Progress::Healthy,
        serving: true,
        instances: Vec::new(),
        failure: None,
        switch: None,
    };

    let of = |target: u32| {
        let origin =
            ReportOrigin { agent: AgentId(format!("{target:032x}")), incarnation: 1, sequence };
        TargetReports { target, origin, reports: vec![report.clone()] }
    };
    FleetAction::RecordReports { targets: targets.map(of).collect() }
}

/// The verdict that ends a rollout to this many `targets`.
pub fn pass(rollout: RolloutId, targets: u32) -> RolloutAction {
    let evidence =
        Evidence::Baked { healthy: targets.into(), changed: targets.into(), duration: Millis(0) };
    RolloutAction::RecordVerdict {
        rollout,
        wave: 0,
        step: 0,
        gate: Gate::Convergence,
        verdict: Verdict::Pass,
        evidence,
    }
}

pub fn create_pipeline(name: &str) -> Result<PipelineAction> {
    Ok(PipelineAction::Create {
        name: name.parse()?,
        source: Source::Remote("https://git.example/shop".into()),
        file: "swell.toml".into(),
        concurrency: 1,
        supersede: true,
        retention: Retention::default(),
        team: None,
    })
}

pub fn create_environment(name: &str) -> Result<EnvironmentAction> {
    let selector = [(LABEL.to_owned(), name.to_owned())].into();
    Ok(EnvironmentAction::Create { name: name.parse()?, selector, policy: PolicyLimits::default() })
}

/// Makes a release of the commit `number`.
pub fn import(number: u8) -> Result<BuildAction> {
    let pipeline = PIPELINE.parse()?;
    let commit = commit(number)?;
    Ok(BuildAction::ImportArtifact {
        pipeline,
        commit,
        git_ref: "HEAD".into(),
        artifact: artifact(number),
        file: file()?,
        skips_auto: false,
    })
}

pub fn commit(number: u8) -> Result<CommitId> {
    Ok(format!("{number:040x}").parse()?)
}

pub fn artifact(number: u8) -> StoredArtifact {
    let digest = Digest::of(&[number]);
    let manifest = Digest::of(&[number, 1]);
    StoredArtifact {
        digest,
        size: ByteSize(100),
        unpacked_size: ByteSize(200),
        manifest,
        lost_manifest: None,
        provenance: None,
    }
}

pub fn file() -> Result<Box<PipelineFile>> {
    PipelineFile::parse(FILE)
        .map(Box::new)
        .map_err(|wrong| anyhow!("the pipeline file is wrong: {wrong:?}"))
}

/// The information that target `number` of `environment` reports about itself.
pub fn info(number: u32, environment: &str) -> Result<TargetInfo> {
    Ok(TargetInfo {
        peer: None,
        name: format!("target-{number}").parse()?,
        region: "region".into(),
        zone: format!("zone-{}", number % 3),
        labels: [(LABEL.to_owned(), environment.to_owned())].into(),
        address: Ipv4Addr::from_bits(Ipv4Addr::new(10, 0, 0, 1).to_bits() + number).into(),
        ports: PortRange::default(),
        agent_version: "0".into(),
    })
}
