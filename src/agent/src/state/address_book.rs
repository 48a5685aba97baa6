//! The names and addresses that servers sent last. They are stored on disk, so that they work after
//! a reboot while all servers are down.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use swell_system::checksummed_file::{self, Magic};
use swell_wire::names::{AddressBook, AddressUpdate, TargetsHash};
use tokio::{sync::watch, task::spawn_blocking, time::sleep};

const MAGIC: &Magic = b"SWELLAB1";

/// The delay before a failed save is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// The address book of this target.
pub(crate) struct Addresses {
    path: PathBuf,
    book: watch::Sender<Arc<AddressBook>>,
    /// Has seen only the book that was loaded.
    since_loading: watch::Receiver<Arc<AddressBook>>,
}

impl Addresses {
    /// Loads the book from the data directory. Blocking.
    pub fn open(data_dir: &Path) -> Self {
        let path = data_dir.join("addresses");
        let loaded = checksummed_file::load::<AddressBook>(&path, MAGIC)
            .inspect_err(|error| tracing::error!(%error, "failed to load names"));
        let (book, since_loading) =
            watch::channel(Arc::new(loaded.ok().flatten().unwrap_or_default()));
        Self { path, book, since_loading }
    }

    /// Subscribes to the book.
    pub fn watch(&self) -> watch::Receiver<Arc<AddressBook>> {
        self.book.subscribe()
    }

    pub fn targets_hash(&self) -> TargetsHash {
        TargetsHash::of(&self.book.borrow().targets)
    }

    pub fn update(&self, update: AddressUpdate) {
        self.book.send_modify(|book| Arc::make_mut(book).apply(update));
    }

    /// Writes the book to the disk whenever it changes.
    pub async fn keep_saved(&self) {
        let mut changes = self.since_loading.clone();
        while changes.changed().await.is_ok() {
            let path = self.path.clone();
            let book = Arc::clone(&changes.borrow_and_update());
            let saving = spawn_blocking(move || checksummed_file::save(&path, MAGIC, &*book));

            if let Ok(Err(error)) = saving.await {
                tracing::error!(%error, "failed to save names, keeping them in memory");
                sleep(RETRY_AFTER).await;
                changes.mark_changed();
            }
        }
    }
}
