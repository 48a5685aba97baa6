//! Counting is exact, and the cost of applying a command does not grow with the fleet.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;

use self::commands::COMMANDS;
use super::*;
use crate::{codec::encode_key, state::Applied};
use swell_pipeline_file::PipelineFile;
use swell_records::{
    build::{
        BuildAction, Cause, Phase, Resources,
        cache::{CacheAction, Lookup, NewCache},
    },
    cluster::{Cluster, Level},
    command::{Action, ClusterAction},
    failing_requests::FailingRequests,
    fleet::{
        EnvironmentAction, EnvironmentEdit, FleetAction, LostTargets, TargetInfo,
        chunk::{CHUNK_TARGETS, TargetChunk, targets_of},
        observation::{Progress, Report, TargetFailure},
    },
    gate::Gate,
    identity::IdentityAction,
    image::ImageAction,
    notification::NotificationCursor,
    pipeline::{PipelineAction, Retention, Source},
    release::ArtifactAction,
    repository::{RefUpdate, Repository, RepositoryAction},
    restore::RestoreAction,
    rollout::{Purpose, RolloutAction, Verdict},
    tables::{MemoryTables, key},
    token::{Grant, TokenAction, default_lifetime},
    trigger::TriggerAction,
};
use swell_rules::{
    apply::apply,
    rollout::decide::{Conditions, next, start_or_reject},
    source::trigger::testing::at_forge,
    testing::{FILE, World, artifact, commit, evidence, info, phase_record, request},
};
use swell_values::{
    digest::Digest,
    event_seq::EventSeq,
    ids::{BuildId, GatewayId, RolloutId},
    principal::Role,
    service::ServedServices,
    testing::name,
    units::{ByteSize, Millis, Timestamp},
};

mod commands;

fn repository(name: &str) -> Repository {
    Repository {
        name: name.parse().unwrap(),
        default_branch: "main".into(),
        next_bundle: 0,
        ref_count: 0,
        protected: Default::default(),
        created_at: Timestamp(1),
        revision: 0,
    }
}

#[test]
fn counting_tables_count_every_access_and_change_nothing() {
    let mut tables = CountingTables::new(MemoryTables::new());
    let bytes = encode(&repository("one")).unwrap().len() as u64;
    tables.put(&repository("one")).unwrap();
    tables.put(&repository("two")).unwrap();
    assert_eq!(
        tables.counts(),
        Counts { writes: 2, written_bytes: 2 * bytes, ..Counts::default() }
    );

    let before = tables.counts();
    assert_eq!(tables.get::<Repository>(&key("one")).unwrap(), Some(repository("one")));
    assert_eq!(tables.get::<Repository>(&key("none")).unwrap(), None);
    assert_eq!(tables.scan::<Repository>(&Scan::all(), 9).unwrap().len(), 2);

    let read = Counts {
        gets: 2,
        scans: 1,
        scanned_records: 2,
        read_bytes: 3 * bytes,
        ..Counts::default()
    };
    assert_eq!(tables.counts() - before, read);

    tables.delete::<Repository>(&key("one")).unwrap();
    assert_eq!(tables.counts().writes, 3);
    assert_eq!(
        tables.into_inner().scan::<Repository>(&Scan::all(), 9).unwrap(),
        [repository("two")]
    );
}

#[test]
fn bytes_are_those_that_state_keeps() {
    let dir = tempfile::TempDir::new().unwrap();
    let state = crate::StateStore::open(dir.path()).unwrap();
    let db = state.current();
    let mut tables = CountingTables::new(db.transaction());
    tables.put(&repository("one")).unwrap();
    let counted = tables.counts().written_bytes;
    tables.into_inner().commit(&Applied::default()).unwrap();
    let family = db.rocks().cf_handle("repositories").unwrap();
    let kept = db.rocks().get_cf(family, encode_key(&key("one"))).unwrap().unwrap();
    assert_eq!(kept.len() as u64, counted);
}

/// Number of targets at scale 1. There are half as many pipelines with a queued build.
const TARGETS: u32 = 20;

/// A fleet of `scale` times [`TARGETS`] that runs one release and is about to get another, and a
/// queue of builds.
fn world(scale: u32) -> (World, PipelineFile) {
    let (mut world, file) = World::with_fleet(TARGETS * scale, FILE);
    for number in 0..TARGETS / 2 * scale {
        let pipeline = format!("other-{number}");
        world.ok(PipelineAction::Create {
            name: name(&pipeline),
            source: Source::Remote("https://git.example/other".into()),
            file: "swell.toml".into(),
            concurrency: 1,
            supersede: true,
            retention: Retention::default(),
            team: None,
        });
        world.ok(BuildAction::Request {
            pipeline: name(&pipeline),
            commit: commit(1),
            git_ref: "refs/heads/main".into(),
            cause: Cause::Push,
            again: false,
            no_cache: false,
            resources: Resources::default(),
        });
    }

    world.ok(RepositoryAction::Create {
        name: name("site"),
        default_branch: "main".into(),
        team: None,
    });
    world.deployed(1, &file);
    (world, file)
}

/// Prepares a world for a command, and returns the command's action.
type Prepare = fn(&mut World, &PipelineFile) -> Action;

fn queued(world: &mut World) -> BuildId {
    world.request(9)
}

fn running(world: &mut World) -> swell_values::ids::BuildId {
    let build = queued(world);
    world.ok(BuildAction::Assign { build, runner: name("r1") });
    world.ok(BuildAction::Acknowledge { build, attempt: 1, unisolated: None });
    build
}

fn offer(build: swell_values::ids::BuildId) -> CacheAction {
    let lookup = Lookup {
        inputs: Digest::default(),
        caches: vec![Default::default()],
        ..Default::default()
    };
    CacheAction::Offer { build, attempt: 1, lookup, intact: None }
}

fn rolling(world: &mut World, file: &PipelineFile) -> RolloutId {
    let release = world.release(2, file);
    world.start(&release, Purpose::Deploy).unwrap()
}

/// A rollout whose first wave was changed, and the target of that wave.
fn changed(world: &mut World, file: &PipelineFile) -> (RolloutId, u32) {
    let id = rolling(world, file);
    world.change_wave(id);
    let targets = world.wave_targets(id);
    assert_eq!(targets.len(), 1, "the first wave is as large in every fleet");
    (id, targets.min().unwrap())
}

/// A rollout that changes every target at once, to a release with one port more than the stable
/// one.
fn whole_fleet(world: &mut World) -> RolloutId {
    let text = FILE
        .replace(r#"[1, "50%", "100%"]"#, r#"["100%"]"#)
        .replace("{ http", r#"{ admin = "auto", http"#);
    let release = world.release(2, &PipelineFile::parse(&text).unwrap());
    let id = world.start(&release, Purpose::Deploy).unwrap();
    assert_eq!(world.wave_targets(id).len(), u64::from(world.index_of_targets()));
    id
}

fn report_of(world: &World, rollout: RolloutId, target: u32, progress: Progress) -> FleetAction {
    world.reports(vec![(target, report(world, rollout, target, progress))])
}

fn report(world: &World, rollout: RolloutId, target: u32, progress: Progress) -> Report {
    let release = Some(world.rollout(rollout).head.release);
    let failure = (progress == Progress::Failed).then(|| TargetFailure {
        service: None,
        missing_data: None,
        reason: "it ended".into(),
        hint: "see its output".into(),
        exit: Some("exit 3".into()),
        probe: None,
        output: "out of luck".into(),
        output_blob: None,
    });

    let pipeline = name("shop");
    let assigned_by = world.assigned_by(target);
    Report {
        pipeline,
        environment: "production".parse().unwrap(),
        release,
        assigned_by,
        progress,
        serving: true,
        instances: Vec::new(),
        failure,
        switch: None,
    }
}

fn restart() -> EnvironmentAction {
    EnvironmentAction::Restart {
        name: name("production"),
        pipeline: name("shop"),
        target: Some(name("web-3")),
        why: None,
    }
}

/// Gives one target a unique label, and returns the selector that matches it.
fn label_one_target(world: &mut World) -> BTreeMap<String, String> {
    let labels = BTreeMap::from([("role".into(), "database".into())]);
    world.ok(FleetAction::Join { info: TargetInfo { labels: labels.clone(), ..info(3) } });
    labels
}

fn freeze() -> EnvironmentAction {
    EnvironmentAction::Freeze { name: name("production"), why: "holidays".into() }
}

fn undeploy() -> EnvironmentAction {
    EnvironmentAction::Undeploy { name: name("production"), pipeline: name("shop"), why: None }
}

fn after_undeploy(world: &mut World, action: impl Into<Action>) -> Action {
    world.ok(undeploy());
    action.into()
}

trait Fleet {
    fn index_of_targets(&self) -> u32;
}

impl Fleet for World {
    /// The number that the next target gets.
    fn index_of_targets(&self) -> u32 {
        self.get::<Cluster>(Key::all()).next_target
    }
}

fn counts_of(prepare: Prepare, (world, file): &(World, PipelineFile)) -> Counts {
    let mut world = world.clone();
    let action = prepare(&mut world, file);
    let command = world.command(action);
    let mut tables = CountingTables::new(world.tables);
    apply(&mut tables, EventSeq { index: world.index + 1, ordinal: 0 }, &command).unwrap();
    tables.counts()
}

fn operations(counts: Counts) -> u64 {
    counts.gets + counts.scanned_records + counts.writes
}

fn bytes(counts: Counts) -> u64 {
    counts.read_bytes + counts.written_bytes
}

/// Whether the cost grew with the fleet. A few more bytes do not count, since a number may take
/// another byte or a name another digit.
fn grows(small: Counts, large: Counts) -> bool {
    operations(large) > operations(small) || bytes(large) > bytes(small) * 21 / 20
}

#[test]
fn apply_cost_does_not_grow_with_the_fleet() {
    let worlds = [1, 10, 50].map(world);
    let mut wrong = Vec::new();
    println!("{:28} {:>24} {:>24} {:>24}", "command", "1x", "10x", "50x");
    for (command, prepare) in COMMANDS {
        let counts = worlds.each_ref().map(|world| counts_of(*prepare, world));
        let shown =
            counts.map(|counts| format!("{} records, {} B", operations(counts), bytes(counts)));
        println!("{command:28} {:>24} {:>24} {:>24}", shown[0], shown[1], shown[2]);
        if grows(counts[0], counts[2]) {
            wrong.push(format!("`{command}` costs more in a larger fleet: {shown:?}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn rollout_is_planned_and_decided_without_reading_each_target() {
    let costs = [1, 50].map(|scale| {
        let (mut world, _) = world(scale);
        let id = whole_fleet(&mut world);
        let rollout = world.rollout(id);
        let targets = world.wave_targets(id);
        let tables = CountingTables::new(world.tables);
        let seen = Conditions::from_state(&tables, &rollout, Millis(0)).unwrap();
        let step = next(&tables, &rollout, &seen).unwrap().action;
        assert_eq!(
            step,
            Some(RolloutAction::AssignTargets {
                rollout: id,
                targets,
                left_out: Default::default()
            })
        );

        let decided = tables.counts();
        assert!(matches!(
            start_or_reject(&tables, &rollout, Default::default()).unwrap(),
            RolloutAction::Start { .. }
        ));
        [decided, tables.counts() - decided]
    });

    for (what, small, large) in
        [("decision", costs[0][0], costs[1][0]), ("plan", costs[0][1], costs[1][1])]
    {
        assert!(
            !grows(small, large),
            "a {what} costs more in a larger fleet: {small:?} and {large:?}"
        );
    }
}

/// The commands that change or judge all targets of a rollout
/// (docs/adr/0010-what-the-steps-of-a-rollout-read.md).
const STEPS: [&str; 4] =
    ["verdict", "change of every target", "end of a rollout", "return of every target"];

/// The commands that change a batch of only one target.
const BATCHES: [&str; 2] = ["wave start", "return of one target"];

#[test]
fn lost_targets_of_other_chunks_cost_a_rollout_nothing() {
    let alone = world(1);
    let mut beside = alone.clone();
    let lost = targets_of(1);
    let since = lost.iter().map(|target| (target, Timestamp(1))).collect();
    beside.0.put(&LostTargets { chunk: 1, targets: TargetChunk::of(&lost, 1), since });

    for (command, prepare) in
        COMMANDS.iter().filter(|(command, _)| STEPS.contains(command) || BATCHES.contains(command))
    {
        assert_eq!(counts_of(*prepare, &beside), counts_of(*prepare, &alone), "{command}");
    }
    let [alone, beside] = [alone, beside].map(|(mut world, file)| {
        let id = rolling(&mut world, &file);
        let rollout = world.rollout(id);
        let tables = CountingTables::new(world.tables);
        Conditions::from_state(&tables, &rollout, Millis(0)).unwrap();
        tables.counts()
    });
    assert_eq!(beside, alone, "conditions of a decision");
}

/// The commands that take something from every target (docs/adr/0016-names-stay-keys.md).
const REMOVALS: [&str; 5] = [
    "undeploy",
    "environment rename",
    "environment removal",
    "pipeline rename",
    "pipeline removal",
];

/// The commands that read the members of an environment for a restart
/// (docs/adr/0017-health-restarts-and-logs.md).
const RESTARTS: [&str; 4] =
    ["restart of one target", "healing", "move of instances", "step of a restart"];

/// The fleets of the tests above fit into one chunk, so they do not show costs that grow with the
/// number of chunks.
#[test]
fn only_steps_of_a_rollout_restarts_and_removals_cost_more_with_each_chunk_of_targets() {
    let worlds = [1, 3].map(|chunks| {
        let (mut world, file) = World::with_fleet(chunks * CHUNK_TARGETS, FILE);
        world.ok(RepositoryAction::Create {
            name: name("site"),
            default_branch: "main".into(),
            team: None,
        });
        world.deployed(1, &file);
        world.applied.clear();
        (world, file)
    });
    for (command, prepare) in COMMANDS {
        let [one, three] = worlds.each_ref().map(|world| operations(counts_of(*prepare, world)));
        let each_chunk = if STEPS.contains(command) {
            10
        } else if REMOVALS.contains(command) {
            5
        } else if RESTARTS.contains(command) {
            2
        } else {
            0
        };
        println!("{command}: {one} records for one chunk, {three} for three");
        assert!(
            three <= one + 2 * each_chunk,
            "`{command}` touches {one} records for one chunk of targets, and {three} for three"
        );
    }
}
