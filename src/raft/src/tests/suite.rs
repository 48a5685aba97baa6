//! Our store as openraft uses it, and openraft's own tests of a store.

use std::sync::Arc;

use openraft::{
    StorageError,
    storage::RaftStateMachine as _,
    testing::log::{StoreBuilder, Suite},
};
use tempfile::TempDir;

use super::super::{log_store::LogStore, machine::Machine, stop_signal::StopSignal, types::Types};
use swell_storage::{EventStore, StateStore, checkpoint::SnapshotStore, log::RaftLog, state::Applied};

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
            Machine::new(state.clone(), snapshots, events.clone(), log.flushed(), 1 << 20, Arc::clone(&stop_signal)).unwrap();
        Ok((dir, LogStore::new(log, state, events, stop_signal, crate::log_size::LogParts::new(usize::MAX), false), machine))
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

trait Blocking {
    fn test_all_blocking();
}

impl Blocking for Suite<Types, LogStore, Machine, Builder, TempDir> {
    fn test_all_blocking() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        runtime.block_on(Self::test_all(Builder)).unwrap();
    }
}
