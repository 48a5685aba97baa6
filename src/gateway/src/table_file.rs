//! The last table on disk, so that a gateway serves after a restart without any server: one file
//! with a whole table, and one with what changed since. So a change costs what it is about, however
//! large the table is. Blocking; knows nothing of serving.

use std::{
    fs,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use super::table::TableHandle;
use swell_model::{
    rollout::assignment::StateVersion,
    routing::{
        messages::GatewayId,
        table::RouteTable,
        update::{RouteUpdate, UpdateError},
    },
};
use swell_system::{
    checksummed_file::{self, Error, Magic},
    files::failed,
    value_log::{self, ValueLog},
};

const MAGIC: &Magic = b"SWELLRT2";

/// However small the table is, its file is not written again before the changes take so many bytes.
const CHANGES_BYTES_MIN: u64 = 1 << 20;

/// Table and identity of a gateway, as they are saved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedTable {
    pub gateway: GatewayId,
    pub table: RouteTable,
}

/// Loads what was saved; `None` when there is no such file.
///
/// # Errors
/// When the file cannot be read or is damaged. It is left as it is until the next table is saved.
pub fn load(path: &Path) -> Result<Option<SavedTable>, Error> {
    let Some(mut saved) = checksummed_file::load::<SavedTable>(path, MAGIC)? else {
        return Ok(None);
    };
    for update in value_log::load::<RouteUpdate>(&changes_path(path))? {
        match saved.table.update(update) {
            // The gateway was killed after it wrote the whole table, and before it began to write
            // changes of that.
            Ok(_) | Err(UpdateError::Outdated { .. }) => {}
            Err(error) => {
                tracing::warn!(%error, "saved changes of routes left out");
                break;
            }
        }
    }
    Ok(Some(saved))
}

/// Where the changes of the table in the file `path` are.
fn changes_path(path: &Path) -> PathBuf {
    path.with_extension("changes")
}

/// The files of one gateway, to be written.
#[derive(Debug)]
pub struct TableFile {
    path: PathBuf,
    gateway: GatewayId,
    /// `None`: the next table is written as a whole.
    changes: Option<Changes>,
}

#[derive(Debug)]
struct Changes {
    log: ValueLog,
    /// Size at which the whole table is written again: its own, so that a byte is written twice at
    /// most.
    bytes_max: u64,
}

impl TableFile {
    /// The files at `path`, which are left as they are until the first table is saved.
    pub fn new(path: PathBuf, gateway: GatewayId) -> Self {
        Self { path, gateway, changes: None }
    }

    /// Saves the routes in force, so that after a crash at any moment they or the former ones are
    /// there. Returns their state version.
    ///
    /// # Errors
    /// When a file cannot be written; the former routes are still there.
    pub fn save(&mut self, table: &TableHandle) -> Result<StateVersion, Error> {
        let changes = self.changes.take().filter(|changes| changes.log.bytes() < changes.bytes_max);
        if let Some((mut changes, update)) =
            changes.and_then(|changes| Some((changes, table.changes_to_save()?)))
        {
            changes.log.append(&update)?;
            self.changes = Some(changes);
            return Ok(update.to);
        }
        let saved = SavedTable { gateway: self.gateway.clone(), table: table.routes_to_save() };
        checksummed_file::save(&self.path, MAGIC, &saved)?;
        let bytes = fs::metadata(&self.path).map_err(failed("read", &self.path))?.len();
        let log = ValueLog::create(&changes_path(&self.path))?;
        self.changes = Some(Changes { log, bytes_max: bytes.max(CHANGES_BYTES_MIN) });
        Ok(saved.table.state_version)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::tests::support::{instance, route, table};

    /// Changes the port of one service.
    fn change(handle: &TableHandle, port: u16) {
        let (key, changed) =
            route("shop/prod/web-7", vec![instance(([127, 0, 0, 1], port).into(), "a")]);
        let (mut after, from) = (handle.routes(), handle.state_version());
        after.insert(key.clone(), Arc::clone(&changed));
        let update = RouteUpdate::snapshot(&table(from.index + 1, vec![(key, changed)]));
        handle.update(RouteUpdate { from: Some(from), hash: after.hash(), ..update }).unwrap();
    }

    #[test]
    fn changed_route_is_saved_without_writing_the_table_again() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("state/routes");
        assert!(load(&path).unwrap().is_none());
        let handle = TableHandle::new(Default::default(), Default::default(), Arc::default());
        let service = |number| {
            route(
                &format!("shop/prod/web-{number}"),
                vec![instance(([127, 0, 0, 1], 9).into(), "a")],
            )
        };
        handle.apply(&table(1, (0..500).map(service).collect())).unwrap();
        let mut file = TableFile::new(path.clone(), GatewayId("7".into()));
        assert_eq!(file.save(&handle).unwrap(), handle.state_version());
        let whole = fs::read(&path).unwrap();
        for port in 10..20 {
            change(&handle, port);
            assert_eq!(file.save(&handle).unwrap(), handle.state_version());
            assert_eq!(
                load(&path).unwrap(),
                Some(SavedTable { gateway: GatewayId("7".into()), table: handle.routes() })
            );
        }
        assert!(fs::read(&path).unwrap() == whole, "the table was written again");
        assert!(fs::metadata(changes_path(&path)).unwrap().len() < whole.len() as u64 / 10);

        let changes = fs::read(changes_path(&path)).unwrap();
        file.changes.as_mut().unwrap().bytes_max = 1;
        change(&handle, 20);
        file.save(&handle).unwrap();
        assert!(
            fs::read(&path).unwrap() != whole,
            "there were more changes than the table is long"
        );
        assert_eq!(load(&path).unwrap().unwrap().table, handle.routes());
        // Killed before the new changes began.
        fs::write(changes_path(&path), changes).unwrap();
        assert_eq!(load(&path).unwrap().unwrap().table, handle.routes());
    }
}
