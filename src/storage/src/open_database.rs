//! Ensures that a database is either closed completely before the process exits, or not closed at
//! all.
//!
//! RocksDB keeps locks in globals, which are destroyed when the process runs its exit handlers. A
//! thread that takes such a lock afterward aborts the process. Skipping the close is safe, since
//! written data does not depend on it.

use std::{
    mem::ManuallyDrop,
    ops::Deref,
    sync::{Condvar, Mutex, MutexGuard, Once, PoisonError},
    time::Duration,
};

/// How long the exiting process waits for databases that are being closed.
const CLOSING_MAX: Duration = Duration::from_secs(30);

static CLOSINGS: Mutex<Closings> = Mutex::new(Closings { in_flight: 0, is_process_ending: false });
static CLOSED: Condvar = Condvar::new();

struct Closings {
    in_flight: usize,
    is_process_ending: bool,
}

fn closings() -> MutexGuard<'static, Closings> {
    CLOSINGS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The exit handler. Waits for the databases that are being closed, and keeps all others from being
/// closed.
extern "C" fn finish_closings() {
    let mut closings = closings();
    closings.is_process_ending = true;
    drop(CLOSED.wait_timeout_while(closings, CLOSING_MAX, |closings| closings.in_flight > 0));
}

/// Closes the database when dropped.
pub(super) struct OpenDatabase<D>(ManuallyDrop<D>);

impl<D> OpenDatabase<D> {
    /// Takes over a database that was just opened.
    pub fn new(db: D) -> Self {
        static AT_EXIT: Once = Once::new();
        // SAFETY: the handler neither unwinds nor calls `exit`. If the registration fails, the
        // process just runs without the handler.
        AT_EXIT.call_once(|| match unsafe { libc::atexit(finish_closings) } {
            0 => {}
            _ => tracing::warn!("failed to register an exit handler, a database that is closed late may abort the process"),
        });
        Self(ManuallyDrop::new(db))
    }
}

impl<D> Deref for OpenDatabase<D> {
    type Target = D;

    fn deref(&self) -> &D {
        &self.0
    }
}

impl<D> Drop for OpenDatabase<D> {
    fn drop(&mut self) {
        let mut before = closings();
        if before.is_process_ending {
            return;
        }
        before.in_flight += 1;
        drop(before);
        // SAFETY: this drop runs only once, and nothing uses the database afterward.
        unsafe { ManuallyDrop::drop(&mut self.0) };
        closings().in_flight -= 1;
        CLOSED.notify_all();
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::{env, process::Command, sync::mpsc, thread};

    use rocksdb::{DB, Options};

    use super::OpenDatabase;

    const CHILD: &str = "SWELL_TEST_CLOSE_AT_EXIT";

    /// The process ends while another thread closes one database after another.
    #[test]
    fn process_that_ends_while_databases_are_closed_exits_cleanly() {
        if let Some(folder) = env::var_os(CHILD) {
            let mut options = Options::default();
            options.create_if_missing(true);
            let open = |number: u32| {
                OpenDatabase::new(
                    DB::open(&options, std::path::Path::new(&folder).join(number.to_string()))
                        .unwrap(),
                )
            };
            let databases: Vec<_> = (0..40).map(open).collect();
            let (closing, has_begun) = mpsc::channel();
            thread::spawn(move || {
                for database in databases {
                    drop(database);
                    closing.send(()).ok();
                }
            });
            has_begun.recv().unwrap();
            std::process::exit(0);
        }

        for _ in 0..5 {
            let folder = tempfile::tempdir().unwrap();
            let name = thread::current().name().unwrap().to_owned();
            let child = Command::new(env::current_exe().unwrap())
                .args(["--exact", &name])
                .env(CHILD, folder.path())
                .output();
            let child = child.unwrap();
            assert!(
                child.status.success(),
                "{}: {}",
                child.status,
                String::from_utf8_lossy(&child.stderr)
            );
        }
    }
}
