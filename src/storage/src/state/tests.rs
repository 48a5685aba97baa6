//! Tests that state in RocksDB behaves like state in memory, and that it survives restarts and
//! crashes.

#![allow(clippy::unwrap_used)]

use proptest::prelude::*;
use tempfile::TempDir;

use super::*;
use crate::{StateStore, StateTx, checkpoint::SnapshotStore};
use swell_records::{
    build::{BuildAction, Cause, Resources},
    cluster::Cluster,
    command::{Action, ClusterAction, Command},
    fleet::{EnvironmentAction, FleetAction, PolicyLimits},
    idempotency::IdempotencyKeyByTime,
    pipeline::{PipelineAction, Retention, Source},
    rejection::RuleError,
    repository::{CommitId, RefUpdate, Repository, RepositoryAction},
    tables::{Key, MemoryTables, ReadTables, Record, Scan, Tables, key},
};
use swell_rules::{apply::apply, testing::World};
use swell_values::{event_seq::EventSeq, ids::PipelineName, subject::Subject, units::Timestamp};

pub fn repository(name: &str, next_bundle: u64) -> Repository {
    Repository {
        name: name.parse().unwrap(),
        default_branch: "main".into(),
        next_bundle,
        ref_count: 0,
        protected: Default::default(),
        created_at: Timestamp(1),
        revision: 0,
    }
}

fn put(state: &StateStore, index: u64, name: &str) {
    let db = state.current();
    let mut tx = db.transaction();
    tx.put(&repository(name, index)).unwrap();
    tx.commit(&Applied { index, log_flushed: None, details: vec![index as u8] }).unwrap();
}

fn names(tables: &impl ReadTables) -> Vec<String> {
    let all: Vec<Repository> = tables.scan(&Scan::all(), 100).unwrap();
    all.iter().map(|repository| repository.name.to_string()).collect()
}

#[test]
fn view_stays_as_it_was_and_reopened_store_has_everything() {
    let dir = TempDir::new().unwrap();
    let state = StateStore::open(dir.path()).unwrap();
    assert_eq!(state.view().applied(), 0);
    assert_eq!(state.current().applied(), None);
    put(&state, 3, "one");
    let before = state.view();
    assert!(
        std::ptr::eq(before.snapshot().1, state.view().snapshot().1),
        "views between two writes share their snapshot"
    );
    put(&state, 5, "two");
    assert_eq!(before.applied(), 3);
    assert_eq!(names(&before), vec!["one".to_owned()]);
    assert_eq!(state.view().applied(), 5);
    assert_eq!(names(&state.view()), vec!["one".to_owned(), "two".to_owned()]);
    drop((before, state));

    let state = StateStore::open(dir.path()).unwrap();
    assert_eq!(names(&state.view()), ["one", "two"]);
    assert_eq!(
        state.current().applied(),
        Some(Applied { index: 5, log_flushed: None, details: vec![5] })
    );
}

#[test]
fn rejected_command_and_dropped_transaction_leave_nothing() {
    let dir = TempDir::new().unwrap();
    let state = StateStore::open(dir.path()).unwrap();
    put(&state, 1, "kept");
    let db = state.current();
    let mut tx = db.transaction();
    tx.savepoint();
    tx.put(&repository("first", 1)).unwrap();
    tx.savepoint();
    tx.put(&repository("rejected", 1)).unwrap();
    tx.delete::<Repository>(&key("kept")).unwrap();
    tx.delete::<Repository>(&key("first")).unwrap();
    assert!(names(&tx).iter().all(|name| name == "rejected"), "it reads its own writes");
    tx.rollback_to_savepoint();
    tx.savepoint();
    tx.put(&repository("second", 1)).unwrap();
    assert_eq!(names(&tx), ["first", "kept", "second"]);
    tx.commit(&Applied { index: 2, ..Applied::default() }).unwrap();
    assert_eq!(names(&state.view()), ["first", "kept", "second"]);

    let mut dropped = db.transaction();
    dropped.put(&repository("dropped", 1)).unwrap();
    drop(dropped);
    assert_eq!(names(&state.view()), ["first", "kept", "second"]);
    assert_eq!(state.view().applied(), 2);
}

/// A command is already in the log when it is applied. If it made the tables fail, it would stop
/// every server, at every start.
#[test]
fn command_with_any_text_is_carried_out_or_rejected_and_never_fails_the_tables() {
    let dir = TempDir::new().unwrap();
    let state = StateStore::open(dir.path()).unwrap();
    let db = state.current();
    let mut world = World::new();
    let mut tx = db.transaction();
    let mut index = 0;
    let mut carry_out = |tx: &mut StateTx<'_>, command: &Command| {
        index += 1;
        tx.savepoint();
        match apply(tx, EventSeq { index, ordinal: 0 }, command) {
            Ok(_) => true,
            Err(RuleError::Rejected(_)) => {
                tx.rollback_to_savepoint();
                false
            }
            Err(RuleError::Tables(error)) => panic!("{command:?}: {error}"),
        }
    };

    let shop: PipelineName = "shop".parse().unwrap();
    let commit: CommitId = "1".repeat(40).parse().unwrap();
    for text in ["main", "", "a\0b", "\0", "a\u{1}", "ä\u{ff}", &"x".repeat(100_000)] {
        let text = || text.to_owned();
        let actions: Vec<Action> = vec![
            PipelineAction::Create {
                name: shop.clone(),
                source: Source::Remote(text()),
                file: text(),
                concurrency: 1,
                supersede: true,
                retention: Retention::default(),
                team: None,
            }
            .into(),
            BuildAction::Request {
                pipeline: shop.clone(),
                commit: commit.clone(),
                git_ref: text(),
                cause: Cause::Push,
                again: true,
                no_cache: false,
                resources: Resources::default(),
            }
            .into(),
            RepositoryAction::Create {
                name: "site".parse().unwrap(),
                default_branch: text(),
                team: None,
            }
            .into(),
            RepositoryAction::Push {
                repository: "site".parse().unwrap(),
                updates: vec![RefUpdate {
                    name: text(),
                    old: None,
                    new: Some(commit.clone()),
                    is_forced: false,
                }],
                bundle: None,
            }
            .into(),
            EnvironmentAction::Create {
                name: "production".parse().unwrap(),
                selector: [(text(), text())].into(),
                policy: PolicyLimits::default(),
            }
            .into(),
            EnvironmentAction::Freeze { name: "production".parse().unwrap(), why: text() }.into(),
            FleetAction::Cordon { name: "web-1".parse().unwrap(), why: text() }.into(),
            ClusterAction::RecordActorFailure {
                subject: Subject::Pipeline(shop.clone()),
                why: Some(text()),
            }
            .into(),
        ];

        for action in actions {
            let mut command = world.command(action);
            carry_out(&mut tx, &command);
            command.idempotency_key = Some(text());
            carry_out(&mut tx, &command);
        }
    }
}

#[test]
fn installed_snapshot_replaces_state_while_readers_keep_the_old_one() {
    let dir = TempDir::new().unwrap();
    let ours = dir.path().join("ours");
    let theirs = dir.path().join("theirs");
    let snapshots = SnapshotStore::open(&dir.path().join("snapshots")).unwrap();
    let source = StateStore::open(&theirs).unwrap();
    put(&source, 9, "theirs");
    let snapshot = snapshots.finish(&snapshots.begin(&source.current()).unwrap()).unwrap();

    let state = StateStore::open(&ours).unwrap();
    put(&state, 2, "ours");
    let reader = state.view();
    state.install(&snapshot).unwrap();
    assert_eq!(names(&state.view()), vec!["theirs".to_owned()]);
    assert_eq!(state.view().applied(), 9);
    assert_eq!(names(&reader), ["ours"], "who reads the former state still does");
    assert_eq!(fs::read_dir(&ours).unwrap().count(), 2);
    drop(reader);
    assert_eq!(
        fs::read_dir(&ours).unwrap().count(),
        1,
        "the former state goes with its last reader"
    );
    put(&state, 10, "more");
    drop(state);
    // A crash between copying and renaming leaves such a directory.
    fs::create_dir(ours.join("coming-3")).unwrap();
    let state = StateStore::open(&ours).unwrap();
    assert_eq!(names(&state.view()), vec!["more".to_owned(), "theirs".to_owned()]);
    assert_eq!(state.view().applied(), 10);
    assert_eq!(fs::read_dir(&ours).unwrap().count(), 1);
}

#[test]
fn state_that_starts_over_is_empty_and_stays_so_after_a_restart() {
    let dir = TempDir::new().unwrap();
    let state = StateStore::open(dir.path()).unwrap();
    put(&state, 3, "one");
    state.start_over().unwrap();
    assert_eq!((names(&state.view()), state.current().applied()), (vec![], None));
    drop(state);
    assert_eq!(StateStore::open(dir.path()).unwrap().current().applied(), None);
}

#[test]
fn second_open_of_a_folder_is_refused_as_in_use() {
    let dir = TempDir::new().unwrap();
    let _first = StateStore::open(dir.path()).unwrap();
    let second = StateStore::open(dir.path()).err().unwrap();
    assert!(second.to_string().contains("another swell server uses this directory"), "{second}");
}

#[test]
fn table_that_is_appended_to_keeps_few_files() {
    let dir = TempDir::new().unwrap();
    let db = StateStore::open(dir.path()).unwrap().current();
    let builds = db.family(Table::Builds.name()).unwrap();
    for id in 1..=40_u64 {
        db.rocks().put_cf(builds, id.to_be_bytes(), "a build").unwrap();
        db.rocks().flush_cf(builds).unwrap();
        db.rocks().wait_for_compact(&rocksdb::WaitForCompactOptions::default()).unwrap();
    }
    let files = db.rocks().live_files().unwrap().len();
    assert!(files <= 4, "{files} files");
}

#[test]
fn damaged_table_file_is_refused_by_name() {
    let dir = TempDir::new().unwrap();
    let state = StateStore::open(dir.path()).unwrap();
    for index in 1..200 {
        put(&state, index, &format!("r{index}"));
    }

    state
        .current()
        .rocks()
        .flush_cf(state.current().family(Table::Repositories.name()).unwrap())
        .unwrap();

    let path = state.current().path().to_owned();
    drop(state);
    let tables = fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
    for table in tables.filter(|path| path.extension().is_some_and(|extension| extension == "sst"))
    {
        let good = fs::read(&table).unwrap();
        let mut bad = good.clone();
        bad[20] ^= 1;
        fs::write(&table, &bad).unwrap();
        let flipped =
            StateStore::open(dir.path()).and_then(|state| state.current().verify(|| true));
        let flipped = flipped.unwrap_err().to_string();
        fs::write(&table, &good[..good.len() / 2]).unwrap();
        let cut = StateStore::open(dir.path()).err().unwrap().to_string();
        fs::write(&table, &good).unwrap();
        let file = table.file_name().unwrap().to_str().unwrap();
        assert!(flipped.contains("damaged") && flipped.contains(file), "{flipped}");
        assert!(cut.contains("damaged") && cut.contains(file), "{cut}");
    }
    assert_eq!(names(&StateStore::open(dir.path()).unwrap().view()).len(), 100);
}

#[test]
fn scan_of_a_queue_does_not_skip_everything_that_ever_left_it() {
    let dir = TempDir::new().unwrap();
    let db = StateStore::open(dir.path()).unwrap().current();
    let mut next = 0;
    // Moves `count` records through the queue, and returns how many tombstones a scan then skips.
    let mut skipped_after = |count: u64| {
        let mut tx = db.transaction();
        for _ in 0..count {
            tx.delete::<IdempotencyKeyByTime>(&record(next, 1).key()).unwrap();
            next += 1;
            tx.put(&record(next, 1)).unwrap();
        }
        tx.commit(&Applied::default()).unwrap();
        rocksdb::perf::set_perf_stats(rocksdb::PerfStatsLevel::EnableCount);
        let mut counters = rocksdb::PerfContext::default();
        counters.reset();
        assert_eq!(
            db.transaction().scan::<IdempotencyKeyByTime>(&Scan::all(), 1).unwrap(),
            [record(next, 1)]
        );
        counters.metric(rocksdb::PerfMetric::InternalDeleteSkippedCount)
    };

    let many = 2 * TOMBSTONES_MAX as u64;
    assert_eq!(skipped_after(many), many);
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(60);
    while skipped_after(1) > TOMBSTONES_MAX as u64 {
        assert!(std::time::Instant::now() < deadline, "deleted records stay");
    }
}

/// An operation that is applied to both kinds of tables.
#[derive(Debug, Clone)]
enum Step {
    Put(u64, u8),
    Delete(u64, u8),
    /// Writes the cluster's record with this revision, or deletes it.
    Cluster(Option<u64>),
    Savepoint,
    Rollback,
    Commit,
}

fn step() -> impl Strategy<Value = Step> {
    let key = || (0..4_u64, 0..4_u8);
    prop_oneof![
        4 => key().prop_map(|(at, name)| Step::Put(at, name)),
        2 => key().prop_map(|(at, name)| Step::Delete(at, name)),
        2 => any::<Option<u64>>().prop_map(Step::Cluster),
        1 => Just(Step::Savepoint),
        1 => Just(Step::Rollback),
        1 => Just(Step::Commit),
    ]
}

/// A record with a number and a text in its key.
fn record(at: u64, name: u8) -> IdempotencyKeyByTime {
    IdempotencyKeyByTime { at: Timestamp(at), key: ["", "a", "ab", "b"][name as usize].to_owned() }
}

fn scans() -> Vec<Scan> {
    let mut scans = Vec::new();
    for prefix in [Key::all(), key(1_u64), key(3_u64), record(1, 1).key(), key(9_u64)] {
        let scan = Scan::prefix(prefix);
        for after in [
            None,
            Some(record(1, 1).key()),
            Some(key(1_u64)),
            Some(key(2_u64)),
            Some(record(3, 3).key()),
            Some(Key::all()),
        ] {
            let scan = Scan { after, ..scan.clone() };
            scans.extend([scan.clone(), scan.backwards()]);
        }
    }
    scans
}

fn assert_same(memory: &MemoryTables, rocks: &impl ReadTables) -> Result<(), TestCaseError> {
    for scan in scans() {
        for limit in [0, 1, 3, 100] {
            let a: Vec<IdempotencyKeyByTime> = memory.scan(&scan, limit).unwrap();
            let b: Vec<IdempotencyKeyByTime> = rocks.scan(&scan, limit).unwrap();
            prop_assert_eq!(a, b, "{:?} {}", scan, limit);
        }
    }

    for (at, name) in (0..4).flat_map(|at| (0..4).map(move |name| (at, name))) {
        let key = record(at, name).key();
        prop_assert_eq!(
            memory.get::<IdempotencyKeyByTime>(&key).unwrap(),
            rocks.get::<IdempotencyKeyByTime>(&key).unwrap()
        );
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, ..ProptestConfig::default() })]
    #[test]
    fn rocksdb_tables_behave_as_tables_in_memory(steps in prop::collection::vec(step(), 1..40)) {
        let dir = TempDir::new().unwrap();
        let state = StateStore::open(dir.path()).unwrap();
        let db = state.current();
        let mut tx = db.transaction();
        let mut memory = MemoryTables::new();
        let mut saved = MemoryTables::new();
        for (index, step) in steps.into_iter().enumerate() {
            match step {
                Step::Put(at, name) => {
                    tx.put(&record(at, name)).unwrap();
                    memory.put(&record(at, name)).unwrap();
                }
                Step::Delete(at, name) => {
                    tx.delete::<IdempotencyKeyByTime>(&record(at, name).key()).unwrap();
                    memory.delete::<IdempotencyKeyByTime>(&record(at, name).key()).unwrap();
                }
                Step::Cluster(Some(revision)) => {
                    tx.put(&Cluster { revision, ..Cluster::default() }).unwrap();
                    memory.put(&Cluster { revision, ..Cluster::default() }).unwrap();
                }
                Step::Cluster(None) => {
                    tx.delete::<Cluster>(&Key::all()).unwrap();
                    memory.delete::<Cluster>(&Key::all()).unwrap();
                }
                Step::Savepoint => {
                    tx.savepoint();
                    saved = memory.clone();
                }
                Step::Rollback => {
                    tx.rollback_to_savepoint();
                    memory = saved.clone();
                }
                Step::Commit => {
                    assert_same(&memory, &tx)?;
                    tx.commit(&Applied { index: index as u64, ..Applied::default() }).unwrap();
                    saved = memory.clone();
                    assert_same(&memory, &state.view())?;
                    tx = db.transaction();
                }
            }
            prop_assert_eq!(Cluster::load(&tx).unwrap(), Cluster::load(&memory).unwrap());
        }
        assert_same(&memory, &tx)?;
    }
}
