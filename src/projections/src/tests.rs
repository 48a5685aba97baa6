//! Tests with random histories that updating a projection incrementally gives the same result as
//! rebuilding it.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;

use swell_pipeline_file::PipelineFile;
use swell_records::{
    build::{AttemptEnd, Build, BuildAction, OpenBuild, Phase},
    change::{AppliedBatch, Change},
    command::*,
    fleet::{
        CACHE_LABEL, EnvironmentAction, EnvironmentEdit, FleetAction, PeerInfo, PortRange, Target,
        TargetInfo,
        observation::{AssignedBy, Observation, Progress, Report, ReportsHash},
    },
    repository::{CommitId, Ref, RefUpdate, Repository, RepositoryAction},
    rollout::{OpenRollout, Purpose, Rollout, RolloutAction, RolloutState, Verdict},
    tables::{MemoryTables, ReadTables, SCAN_RECORDS_MAX, Scan, Table, Tables, key},
};
use swell_rules::{
    context::Applied,
    testing::{FILE, World, artifact, commit, info, lost, phase_record},
    workload::assignment::DesiredReader,
};
use swell_values::{digest::Digest, ids::*, testing::name, units::Millis};
use swell_wire::desired::DesiredTarget;

use crate::{
    assignments::Assignments,
    build_queue::BuildQueue,
    distribution::{Distribution, Fleet},
    event_tail::{EventTail, Read},
    moved_refs::MovedRefs,
    observations::Observations,
    open_rollouts::OpenRollouts,
    presence::Presence,
    targets::Targets,
};

mod assignments;

/// Number of histories tried. The next constant is the number of commands in each.
const HISTORIES: u64 = 40;
const COMMANDS: u64 = 200;

/// A small generator of random numbers (splitmix64); a seed repeats a history.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % bound
    }

    fn some_of(&mut self, targets: &RoaringBitmap) -> RoaringBitmap {
        let mut chosen = RoaringBitmap::new();
        for target in targets {
            if self.below(2) == 0 {
                chosen.insert(target);
            }
        }
        chosen
    }
}

struct History {
    world: World,
    random: Random,
    file: PipelineFile,
    releases: Vec<ReleaseId>,
    commits: u8,
}

impl History {
    fn new(seed: u64) -> Self {
        let (mut world, file) = World::with_sparse_fleet(6, [6, 2, 1][seed as usize % 3], FILE);
        world.ok(RepositoryAction::Create {
            name: name("code"),
            default_branch: "main".into(),
            team: None,
        });
        Self { world, random: Random(seed), file, releases: Vec::new(), commits: 0 }
    }

    /// Returns the batches that were applied from position `from` on.
    fn applied_since(&self, from: usize) -> Vec<AppliedBatch> {
        let batch = |(number, applied): (usize, &Applied)| AppliedBatch {
            index: 1000 + (from + number) as u64,
            changes: applied.changes.clone(),
            events: applied.events.iter().cloned().map(std::sync::Arc::new).collect(),
        };
        self.world.applied[from..].iter().enumerate().map(batch).collect()
    }

    /// Tries a random action. The model rejects many of them.
    fn step(&mut self) {
        let open: Vec<OpenRollout> = self.world.tables.scan(&Scan::all(), 100).unwrap();
        let pick = self.random.below(open.len().max(1) as u64) as usize;
        let rollout: Option<Rollout> = open.get(pick).map(|open| self.world.rollout(open.rollout));
        let target = self.random.below(8) as u32;
        match self.random.below(17) {
            0 => {
                let port = (self.random.below(8) > 0).then_some(7402);
                let labels = BTreeMap::from_iter(
                    (self.random.below(4) == 0).then(|| (CACHE_LABEL.into(), "true".into())),
                );
                let peer = Some(PeerInfo { key: Digest([target as u8; 32]), port });
                self.attempt(FleetAction::Join {
                    info: TargetInfo { peer, labels, ..info(target) },
                });
            }
            1 => {
                let connected = self.random.some_of(&self.world.members().iter().take(6).collect());
                let server = 1 + self.random.below(2);
                let action = self.world.presence(server, &connected);
                self.attempt(action);
            }
            2 => {
                let target = info(target).name;
                if self.random.below(2) == 0 {
                    self.attempt(FleetAction::Cordon { name: target, why: "disk".into() });
                } else {
                    self.attempt(FleetAction::Uncordon { name: target });
                }
            }
            3 if self.commits < 100 => self.release(),
            4 => self.build(),
            5 => {
                let pick = self.random.below(self.releases.len().max(1) as u64) as usize;
                let purpose =
                    if self.random.below(4) == 0 { Purpose::Rollback } else { Purpose::Deploy };
                if let Some(release) = self.releases.get(pick).cloned() {
                    self.world.start(&release, purpose).ok();
                }
            }
            6..=8 => {
                if let Some(rollout) = rollout.filter(|rollout| rollout.state.is_forward()) {
                    let wave = self.world.wave_targets(rollout.id) - &rollout.sets.changed;
                    let targets = self.random.some_of(&wave);
                    let left_out = RoaringBitmap::new();
                    self.attempt(RolloutAction::AssignTargets {
                        rollout: rollout.id,
                        targets,
                        left_out,
                    });
                }
            }
            9 | 10 => {
                self.report(self.world.members().select(target).unwrap_or(target), rollout.as_ref())
            }
            11 => {
                if let Some(rollout) = rollout {
                    let verdict =
                        if self.random.below(4) == 0 { Verdict::Fail } else { Verdict::Pass };
                    self.world.judge(rollout.id, verdict).ok();
                }
            }
            12 => {
                if let Some(rollout) =
                    rollout.filter(|rollout| rollout.state == RolloutState::RollingBack)
                {
                    let targets = self.random.some_of(&rollout.touched());
                    self.attempt(RolloutAction::RevertTargets { rollout: rollout.id, targets });
                    let late = self.world.rollout(rollout.id);
                    let elapsed = Millis(late.settings.rollback_deadline.0 + 1);
                    self.attempt(late.watched_for(elapsed));
                    let unreachable = RoaringBitmap::new();
                    self.attempt(RolloutAction::FinishRollback {
                        rollout: rollout.id,
                        unreachable,
                    });
                }
            }
            13 => self.push(),
            14 | 15 => self.change_members(target),
            _ => match rollout {
                Some(rollout) if self.random.below(4) == 0 => {
                    self.attempt(RolloutAction::Abort {
                        rollout: rollout.id,
                        why: Some("no".into()),
                    });
                }
                Some(rollout) => {
                    let plan = self.world.plan(rollout.id);
                    self.attempt(plan);
                    self.attempt(RolloutAction::Promote {
                        rollout: rollout.id,
                        force: true,
                        why: Some("yes".into()),
                    });
                }
                None => {}
            },
        }
    }

    /// Moves targets or the pipeline out of the environment or back, or changes the ports of
    /// `target`.
    fn change_members(&mut self, target: u32) {
        let labels = if self.random.below(2) == 0 {
            BTreeMap::from([("tier".into(), "gold".into())])
        } else {
            BTreeMap::new()
        };
        match self.random.below(12) {
            0 => self.attempt(FleetAction::Drain {
                name: info(target).name,
                why: None,
                allow_outage: true,
            }),
            1 => {
                self.attempt(FleetAction::Remove { name: info(target).name });
                self.attempt(FleetAction::Admit { name: info(target).name });
            }
            2 => self.attempt(EnvironmentAction::Undeploy {
                name: name("production"),
                pipeline: name("shop"),
                why: None,
            }),
            3..=5 => {
                let edit = EnvironmentEdit {
                    allow_outage: true,
                    selector: Some(labels),
                    ..EnvironmentEdit::default()
                };
                self.attempt(EnvironmentAction::Edit { name: name("production"), edit });
            }
            6 => {
                let ports = PortRange { first: 30_000, last: 30_099 };
                self.attempt(FleetAction::Join {
                    info: TargetInfo { labels, ports, ..info(target) },
                });
            }
            _ => self.attempt(FleetAction::Join { info: TargetInfo { labels, ..info(target) } }),
        }
    }

    fn attempt(&mut self, action: impl Into<Action>) {
        self.world.try_apply(action).ok();
    }

    /// Builds the next commit, where the pipeline's concurrency allows.
    fn release(&mut self) {
        self.commits += 1;
        let build = self.world.request(self.commits);
        self.attempt(BuildAction::Assign { build, runner: name("r1") });
        self.attempt(BuildAction::Acknowledge { build, attempt: 1, unisolated: None });
        for phase in Phase::ALL {
            self.attempt(BuildAction::RecordPhase {
                build,
                attempt: 1,
                phase: phase_record(phase),
            });
        }

        let artifact = artifact(self.commits);
        let file = Box::new(self.file.clone());
        self.attempt(BuildAction::Succeed { build, attempt: 1, artifact, file, log: None });
        let kept: Build = self.world.get(key(build.0));
        self.releases.extend(kept.release);
    }

    fn build(&mut self) {
        let open: Vec<OpenBuild> = self.world.tables.scan(&Scan::all(), 10).unwrap();
        if let Some(build) = open.first().map(|open| open.build) {
            let attempt = self
                .world
                .get::<Build>(key(build.0))
                .live_attempt()
                .map_or(1, |attempt| attempt.number);
            self.attempt(BuildAction::Cancel { build, why: None });
            self.attempt(BuildAction::EndAttempt {
                build,
                attempt,
                end: AttemptEnd::Canceled,
                log: None,
            });
            return;
        }

        if self.commits > 100 {
            return;
        }
        self.commits += 1;

        let build = self.world.request(self.commits);
        if self.random.below(3) == 0 {
            return;
        }

        self.attempt(BuildAction::Assign { build, runner: name("r1") });
        self.attempt(BuildAction::Acknowledge { build, attempt: 1, unisolated: None });
        match self.random.below(6) {
            0 => self.attempt(BuildAction::RecordPhase {
                build,
                attempt: 1,
                phase: phase_record(Phase::Checkout),
            }),
            1 => {
                self.attempt(BuildAction::EndAttempt { build, attempt: 1, end: lost(), log: None })
            }
            _ => {
                self.attempt(BuildAction::Cancel { build, why: None });
                self.attempt(BuildAction::EndAttempt {
                    build,
                    attempt: 1,
                    end: AttemptEnd::Canceled,
                    log: None,
                });
            }
        }
    }

    /// Creates, moves or deletes a branch of the repository `code`.
    fn push(&mut self) {
        let branch = format!("refs/heads/{}", self.random.below(8));
        let old = self
            .world
            .tables
            .get::<Ref>(&key("code").then(branch.as_str()))
            .unwrap()
            .map(|old| old.commit);
        let new = (self.random.below(4) > 0).then(|| commit(self.random.below(200) as u8));
        let updates = vec![RefUpdate { name: branch, old, new, is_forced: false }];
        self.attempt(RepositoryAction::Push { repository: name("code"), updates, bundle: None });
    }

    fn report(&mut self, target: u32, rollout: Option<&Rollout>) {
        let progress = [Progress::Fetching, Progress::Healthy, Progress::Failed, Progress::Stopped]
            [self.random.below(4) as usize];
        let release = rollout.map(|rollout| rollout.release.clone());
        let serving = progress == Progress::Healthy;
        let pipeline = name("shop");
        let assigned_by = self.world.assigned_by(target);
        let report = Report {
            pipeline,
            environment: "production".parse().unwrap(),
            release,
            assigned_by,
            progress,
            serving,
            instances: Vec::new(),
            failure: None,
            switch: None,
        };
        let action = self.world.reports(vec![(target, report)]);
        self.attempt(action);
    }
}

/// Calls `check` with each batch of random histories, and with the world after the batch's step.
/// The flag is true for a step's last batch. For the other batches, the world is newer than the
/// batch.
fn for_each_batch(
    mut check: impl FnMut(u64, &mut Option<Projections>, &AppliedBatch, &World, bool),
) {
    for seed in 0..HISTORIES {
        let mut history = History::new(seed);
        let mut projections = None;
        for _ in 0..COMMANDS {
            let from = history.world.applied.len();
            history.step();
            let batches = history.applied_since(from);
            for (number, batch) in batches.iter().enumerate() {
                check(seed, &mut projections, batch, &history.world, number + 1 == batches.len());
            }
        }
    }
}

#[derive(Debug)]
struct Projections {
    assignments: Assignments,
    observations: Observations,
    presence: Presence,
    targets: Targets,
    rollouts: OpenRollouts,
    queue: BuildQueue,
    moved_refs: MovedRefs,
}

impl Projections {
    fn from(world: &World) -> Self {
        Self {
            assignments: Assignments::from_tables(&world.tables, world.index).unwrap(),
            observations: Observations::from_tables(&world.tables).unwrap(),
            presence: Presence::from_tables(&world.tables).unwrap(),
            targets: Targets::from_tables(&world.tables).unwrap(),
            rollouts: OpenRollouts::from_tables(&world.tables).unwrap(),
            queue: BuildQueue::from_tables(&world.tables).unwrap(),
            moved_refs: MovedRefs::from_tables(&world.tables).unwrap(),
        }
    }
}

#[test]
fn projections_that_are_updated_equal_projections_that_start_over() {
    let mut compared = 0;
    let mut moved = 0;
    let mut rollouts_seen = 0;
    for_each_batch(|seed, projections, batch, world, is_last| {
        let Some(held) = projections else {
            *projections = is_last.then(|| Projections::from(world));
            return;
        };
        moved += held.assignments.update(batch, &world.tables).unwrap().len();
        held.observations.update(batch);
        held.presence.update(batch);
        held.targets.update(batch);
        held.rollouts.update(batch);
        held.queue.update(batch);
        if !is_last {
            return;
        }

        compared += 1;
        rollouts_seen += held.rollouts.ids().count();
        let fresh = Projections::from(world);
        let mut assignments = fresh.assignments;
        assignments.at_index(held.assignments.state_version().index);
        assert_eq!(held.assignments, assignments, "seed {seed}, {batch:?}");
        assert_eq!(held.observations, fresh.observations, "seed {seed}, {batch:?}");
        assert_eq!(held.presence, fresh.presence, "seed {seed}, {batch:?}");
        assert_eq!(held.targets, fresh.targets, "seed {seed}, {batch:?}");
        assert_eq!(held.rollouts, fresh.rollouts, "seed {seed}, {batch:?}");
        assert_eq!(held.queue, fresh.queue, "seed {seed}, {batch:?}");
    });

    assert!(
        compared > 1000 && moved > 500 && rollouts_seen > 500,
        "{compared} {moved} {rollouts_seen}"
    );
}

#[test]
fn distribution_plans_equal_those_that_start_over_and_changed_lists_are_announced() {
    fn fleet(Projections { targets, assignments, presence, .. }: &Projections) -> Fleet<'_> {
        Fleet { targets, assignments, connected: presence.connected() }
    }
    // The machines that a target may talk to, and about which artifacts.
    let lists = |distribution: &Distribution, kept: &Projections, target| {
        let plan = distribution.plan(target, fleet(kept))?;
        let swarms = plan.swarms.into_iter().map(|swarm| {
            (swarm.neighbors, Vec::from_iter(swarm.artifacts.iter().map(|one| one.rollout)))
        });
        Some((plan.caches, swarms.collect::<Vec<_>>()))
    };

    let mut distribution = Distribution::default();
    let mut with_neighbors = 0;
    for_each_batch(|seed, projections, batch, world, is_last| {
        let Some(kept) = projections else {
            *projections = is_last.then(|| Projections::from(world));
            projections.iter().for_each(|kept| {
                distribution = Distribution::from_tables(&world.tables, fleet(kept)).unwrap()
            });
            return;
        };
        let before = Vec::from_iter(
            kept.presence
                .connected()
                .iter()
                .map(|target| (target, lists(&distribution, kept, target))),
        );

        kept.targets.update(batch);
        let moved = kept.presence.update(batch);
        let assigned = kept.assignments.update(batch, &world.tables).unwrap();
        let announced = assigned
            | &moved
            | distribution.update(batch, moved.clone(), &world.tables, fleet(kept)).unwrap();
        for (target, before) in
            before.into_iter().filter(|(target, _)| !announced.contains(*target))
        {
            assert_eq!(
                lists(&distribution, kept, target),
                before,
                "seed {seed}, target {target}, {batch:?}"
            );
        }

        if is_last {
            assert_eq!(
                distribution,
                Distribution::from_tables(&world.tables, fleet(kept)).unwrap(),
                "seed {seed}, {batch:?}"
            );
        }

        let all = kept
            .presence
            .connected()
            .iter()
            .filter_map(|target| lists(&distribution, kept, target));
        with_neighbors += all
            .flat_map(|(_, swarms)| swarms)
            .filter(|(neighbors, _)| !neighbors.is_empty())
            .count();
    });
    assert!(with_neighbors > 50, "{with_neighbors}");
}

/// A rebuilt projection knows no earlier moves, so this test compares with the refs themselves.
#[test]
fn moved_refs_name_every_ref_that_is_not_as_it_was() {
    // The repository's revision and refs when the projection was made.
    let mut began = 0;
    let mut before = BTreeMap::new();
    let mut moves = 0;
    for_each_batch(|seed, projections, batch, world, is_last| {
        let refs: Vec<Ref> = world.tables.scan(&Scan::prefix(key("code")), 100).unwrap();
        let refs: BTreeMap<String, CommitId> =
            refs.into_iter().map(|git_ref| (git_ref.name, git_ref.commit)).collect();
        let revision = world.get::<Repository>(key("code")).revision;
        let Some(held) = projections else {
            began = revision;
            before = refs;
            *projections = is_last.then(|| Projections::from(world));
            return;
        };
        held.moved_refs.update(batch);
        if !is_last {
            return;
        }

        let moved = held.moved_refs.since(&name("code"), began).unwrap();
        let is_as_it_was = |git_ref: &String| before.get(git_ref) == refs.get(git_ref);
        let missed = before
            .keys()
            .chain(refs.keys())
            .find(|git_ref| !is_as_it_was(git_ref) && !moved.refs.contains(git_ref));
        assert_eq!((missed, moved.up_to), (None, revision), "seed {seed}, {batch:?}");
        moves += usize::from(batch.changes.iter().any(|change| matches!(change, Change::Ref(_))));
    });
    assert!(moves > 100, "{moves}");
}

#[test]
fn projections_start_over_with_more_open_builds_and_rollouts_than_a_scan_returns() {
    let (mut world, file) = World::with_fleet(2, FILE);
    let release = world.release(1, &file);
    let rollout = world.start(&release, Purpose::Deploy).unwrap();
    let build = world.request(2);
    for number in 0..SCAN_RECORDS_MAX as u64 {
        // These index entries lack the records that they refer to, so they do not affect the
        // projections.
        world
            .tables
            .put(&OpenBuild { build: BuildId(1000 + number), pipeline: name("early") })
            .unwrap();
        let open = OpenRollout {
            pipeline: name("early"),
            rollout: RolloutId(1000 + number),
            environment: name("staging"),
        };
        world.tables.put(&open).unwrap();
    }

    let started = Projections::from(&world);
    assert_eq!(started.rollouts.ids().collect::<Vec<_>>(), [rollout]);
    let waiting: Vec<BuildId> = started
        .queue
        .scheduler_input(Default::default(), |_| true)
        .queue
        .iter()
        .map(|queued| queued.build)
        .collect();
    assert_eq!(waiting, [build]);
}

#[test]
fn observations_hash_equals_the_sum_over_reports() {
    let mut history = History::new(7);
    (0..COMMANDS).for_each(|_| history.step());
    let observations = Observations::from_tables(&history.world.tables).unwrap();
    let mut known: std::collections::BTreeMap<u32, ReportsHash> = Default::default();
    history
        .world
        .tables
        .for_each(Scan::all(), |seen: Observation| {
            known.entry(seen.target).or_default().add(&seen.report)
        })
        .unwrap();
    assert!(!known.is_empty());
    known.into_iter().for_each(|(target, hash)| assert_eq!(observations.hash(target), hash));
}

#[test]
fn target_runs_no_pipeline_that_it_has_stopped() {
    let (mut world, file) = World::with_fleet(2, FILE);
    world.deployed(1, &file);
    world.report(1, None, Progress::Stopped, false);
    let observations = Observations::from_tables(&world.tables).unwrap();
    let runs_others = |pipeline| {
        [0, 1, 2].map(|target| observations.runs_others(target, &[name(pipeline)].into()))
    };
    assert_eq!(
        (runs_others("blog/production"), runs_others("shop/production")),
        ([true, false, false], [false; 3])
    );
}

#[test]
fn event_tail_serves_what_it_keeps_and_says_what_it_does_not() {
    const EVENTS_MAX: usize = 20;
    let mut history = History::new(3);
    let from = history.world.applied.len();
    let start = history.world.applied.last().unwrap().outcome.last_event;
    let mut tail =
        EventTail::new(start, EVENTS_MAX, 1 << 20, |event| event.kind.to_string().into_bytes());
    (0..COMMANDS).for_each(|_| history.step());

    let batches = history.applied_since(from);
    let all: Vec<_> = batches.iter().flat_map(|batch| batch.events.clone()).collect();
    assert!(all.len() > 2 * EVENTS_MAX);
    assert_eq!(tail.read(start, 5), Read::Events(Vec::new()));

    batches.iter().for_each(|batch| tail.update(batch));
    assert_eq!(tail.read(start, 5), Read::OlderThanKept);
    let kept = &all[all.len() - EVENTS_MAX..];
    let before = all[all.len() - EVENTS_MAX - 1].seq;
    let events = |read| match read {
        Read::Events(events) => events.into_iter().map(|kept| kept.event).collect::<Vec<_>>(),
        Read::OlderThanKept => panic!("dropped too early"),
    };
    assert_eq!(events(tail.read(before, 1000)), kept);
    assert_eq!(events(tail.read(before, 3)), kept[..3]);
    assert_eq!(events(tail.read(tail.last(), 3)), []);

    for event in kept {
        let expected: Vec<_> =
            kept.iter().filter(|other| other.subject == event.subject).cloned().collect();
        assert_eq!(events(tail.read_subject(&event.subject, before, 1000)), expected);
        let after: Vec<_> =
            expected.iter().filter(|other| other.seq > event.seq).cloned().collect();
        assert_eq!(events(tail.read_subject(&event.subject, event.seq, 1000)), after);
    }
}

#[test]
fn event_tail_is_bounded_in_bytes() {
    let mut history = History::new(4);
    let start = history.world.applied.last().unwrap().outcome.last_event;
    let mut tail = EventTail::new(start, 1000, 1000, |_| vec![0; 100]);
    let from = history.world.applied.len();
    (0..COMMANDS).for_each(|_| history.step());
    let batches = history.applied_since(from);
    batches.iter().for_each(|batch| tail.update(batch));
    let last = batches.iter().flat_map(|batch| &batch.events).rev().nth(10).unwrap().seq;
    assert!(matches!(tail.read(last, 100), Read::Events(events) if events.len() == 10));
}
