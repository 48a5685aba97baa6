//! Stores the runs of tasks, and publishes their changes.

use std::sync::Arc;

use super::state::TaskRun;
use crate::{
    change::Change,
    release::Uses,
    tables::{Key, Record, Table, key},
};

impl Record for TaskRun {
    const TABLE: Table = Table::TaskRuns;
    const IS_FOLLOWED: bool = true;
    const HAS_USES: bool = true;

    fn key(&self) -> Key {
        key(self.id.0)
    }

    fn change(record: Arc<Self>) -> Option<Change> {
        Some(Change::TaskRun(record))
    }

    fn uses(&self) -> Uses {
        Uses {
            needed: self.is_open().then(|| self.release.clone()).into_iter().collect(),
            ..Uses::default()
        }
    }
}
