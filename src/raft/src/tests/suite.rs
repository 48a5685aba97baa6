//! Tests the store as openraft uses it, and runs openraft's own test suite for stores.

use std::sync::Arc;

use openraft::{
    StorageError,
    storage::{RaftLogStorage as _, RaftSnapshotBuilder as _, RaftStateMachine as _},
    testing::log::{StoreBuilder, Suite},
};
use tempfile::TempDir;

use super::super::{
    log_store::LogStore,
    machine::Machine,
    options::Options,
    stop_signal::StopSignal,
    types::{LogId, Types},
};
use swell_storage::{
    EventStore, StateStore, checkpoint::SnapshotStore, log::RaftLog, state::Applied,
};

struct Builder;

impl StoreBuilder<Types, LogStore, Machine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStore, Machine), StorageError<Types>> {
        let dir = TempDir::new().unwrap();
        let stop_signal = Arc::new(StopSignal::new());
        let log = RaftLog::open(&dir.path().join("raft")).unwrap();
        let state = StateStore::open(&dir.path().join("state")).unwrap();
        let snapshots = Arc::new(SnapshotStore::open(&dir.path().join("snapshots")).unwrap());
        let events = EventStore::open(&dir.path().join("events")).unwrap();
        let machine =
            Machine::new(state, snapshots, events, log.flushed(), 1 << 20, stop_signal).unwrap();
        let store = LogStore::new(log, machine.clone(), &Options::new(dir.path(), 1), false);
        Ok((dir, store, machine))
    }
}

#[test]
fn store_passes_the_suite_of_openraft() {
    // The suite brings its own runtimes.
    Suite::<Types, LogStore, Machine, Builder, TempDir>::test_all_blocking();
}

#[tokio::test]
async fn newest_snapshot_is_opened_once_however_often_it_is_asked_for() {
    let (_dir, _log, mut machine) = Builder.build().await.unwrap();
    for index in [10, 20] {
        let db = machine.state.current();
        db.transaction().commit(&Applied { index, ..Applied::default() }).unwrap();
        let taken = machine.snapshots.finish(&machine.snapshots.begin(&db).unwrap()).unwrap();
        assert_eq!(machine.get_current_snapshot().await.unwrap().unwrap().snapshot, taken);
        // Without this file the database cannot be opened again.
        std::fs::remove_file(taken.file("CURRENT")).unwrap();
        assert_eq!(machine.get_current_snapshot().await.unwrap().unwrap().snapshot, taken);
    }
}

#[tokio::test]
async fn state_is_synced_with_a_snapshot_or_else_before_its_entries_are_purged() {
    let (_dir, mut log, mut machine) = Builder.build().await.unwrap();
    let state = machine.state.current();
    let apply =
        |index| state.transaction().commit(&Applied { index, ..Applied::default() }).unwrap();
    apply(10);
    assert!(!machine.is_synced(0));
    machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
    apply(20);
    log.purge(LogId::new_term_index(1, 10)).await.unwrap();
    assert!(machine.is_synced(10) && !machine.is_synced(11), "the purge synced once more");
    log.purge(LogId::new_term_index(1, 11)).await.unwrap();
    assert!(machine.is_synced(20));
}

trait Blocking {
    fn test_all_blocking();
}

impl Blocking for Suite<Types, LogStore, Machine, Builder, TempDir> {
    fn test_all_blocking() {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(Self::test_all(Builder)).unwrap();
    }
}
