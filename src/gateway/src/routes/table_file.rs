//! Saves the last routing table on disk, so that a restarted gateway can serve without any server.
//! One file holds a whole table, and another holds the changes since. The cost of saving a change
//! therefore does not depend on the size of the table. Blocking.

use std::{
    fs,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use super::table::TableHandle;
use swell_system::{
    checksummed_file::{self, Error, Magic},
    files::failed,
    value_log::{self, ValueLog},
};
use swell_values::ids::GatewayId;
use swell_wire::{
    desired::StateVersion,
    routing::{
        table::RouteTable,
        update::{RouteUpdate, UpdateError},
    },
};

const MAGIC: &Magic = b"SWELLRT2";

/// Minimum size of the changes, in bytes, before the whole table is written again. It applies
/// however small the table is.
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
            // An update is outdated if the gateway was killed after writing the whole table, but
            // before starting a new file of changes.
            Ok(_) | Err(UpdateError::Outdated { .. }) => {}
            Err(error) => {
                tracing::warn!(%error, "failed to apply a saved route change, ignoring the rest");
                break;
            }
        }
    }
    Ok(Some(saved))
}

/// The path of the file of changes that belongs to the table file `path`.
fn changes_path(path: &Path) -> PathBuf {
    path.with_extension("changes")
}

/// Writes the table files of one gateway.
#[derive(Debug)]
pub struct TableFile {
    path: PathBuf,
    gateway: GatewayId,
    /// The open log of changes. If it is `None`, the next save writes the whole table.
    changes: Option<Changes>,
}

#[derive(Debug)]
struct Changes {
    log: ValueLog,
    /// Size of the log at which the whole table is written again. It equals the table's own size,
    /// so that each byte is written at most twice.
    bytes_max: u64,
}

impl TableFile {
    /// Creates a writer for the files at `path`. They are not touched until the first table is
    /// saved.
    pub fn new(path: PathBuf, gateway: GatewayId) -> Self {
        Self { path, gateway, changes: None }
    }

    /// Saves the current routes, and returns their state version. After a crash at any moment, the
    /// disk has either these routes or the previous ones.
    ///
    /// # Errors
    /// When a file cannot be written. The previous routes then remain on disk.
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
        let mut after = handle.routes();
        let from = handle.state_version();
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
        // Simulate a kill before the new file of changes was started.
        fs::write(changes_path(&path), changes).unwrap();
        assert_eq!(load(&path).unwrap().unwrap().table, handle.routes());
    }
}
