//! Follows the log of an attempt while it is written. One task polls a log's files on behalf of all
//! its followers.

use std::{
    collections::HashMap,
    path::PathBuf,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use futures::stream::BoxStream;
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::watch,
    task::spawn_blocking,
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    folder::Folder,
    log::{Found, LogExtent, LogReader},
};
use swell_system::backoff::Backoff;
use swell_wire::build::messages::LogChunk;

/// The polling interval just after a log has changed, and the longest interval while it is idle.
const POLL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(250));

/// Delay after which a follower shows an unterminated line, such as a prompt or a progress bar.
const PARTIAL_LINE_AFTER: Duration = Duration::from_millis(500);

/// The logs that are being followed, by the attempt's directory.
#[derive(Default)]
pub(super) struct FollowedLogs(Mutex<HashMap<PathBuf, Weak<LogWatch>>>);

/// Notifies the followers of one log when there may be new output.
struct LogWatch {
    changes: watch::Receiver<()>,
    _looking: AbortOnDropHandle<()>,
}

impl FollowedLogs {
    /// The log in `folder` from raw byte `start` on, followed until the attempt has ended.
    pub fn follow(&self, folder: Folder, start: u64) -> BoxStream<'static, LogChunk> {
        let watch = self.watch(&folder);
        let follower = Follower {
            reader: Some(LogReader::open(folder, start)),
            pending: Vec::new().into_iter(),
            found: Found::More,
            changes: watch.changes.clone(),
            _watch: watch,
        };
        Box::pin(futures::stream::unfold(follower, |mut follower| async move {
            follower.next().await.map(|chunk| (chunk, follower))
        }))
    }

    fn watch(&self, folder: &Folder) -> Arc<LogWatch> {
        let mut followed = self.followed();
        if let Some(watch) = followed.get(folder.path()).and_then(Weak::upgrade) {
            return watch;
        }
        followed.retain(|_, watch| watch.strong_count() > 0);
        let (sender, changes) = watch::channel(());
        let looking = AbortOnDropHandle::new(tokio::spawn(watch_files(folder.clone(), sender)));
        let watch = Arc::new(LogWatch { changes, _looking: looking });
        followed.insert(folder.path().to_owned(), Arc::downgrade(&watch));
        watch
    }

    fn followed(&self) -> MutexGuard<'_, HashMap<PathBuf, Weak<LogWatch>>> {
        self.0.lock()
    }
}

/// Polls a log until nobody follows it.
async fn watch_files(folder: Folder, changes: watch::Sender<()>) {
    let mut known = None;
    let mut backoff = POLL_BACKOFF;
    loop {
        let folder = folder.clone();
        // Fails when the program begins to shut down.
        let Ok(extent) = spawn_blocking(move || LogExtent::of(&folder)).await else { return };
        if known.replace(extent) != Some(extent) {
            backoff.reset();
            changes.send_replace(());
        }
        sleep(backoff.next_delay()).await;
    }
}

struct Follower {
    /// `None` after the program began to shut down.
    reader: Option<LogReader>,
    pending: std::vec::IntoIter<LogChunk>,
    found: Found,
    changes: watch::Receiver<()>,
    /// Keeps the log's polling task alive while this follower exists.
    _watch: Arc<LogWatch>,
}

impl Follower {
    async fn next(&mut self) -> Option<LogChunk> {
        let mut silent_since = Instant::now();
        loop {
            if let Some(chunk) = self.pending.next() {
                return Some(chunk);
            }
            if self.found == Found::End {
                return None;
            }

            // Mark before reading, so that output which arrives during the read triggers another
            // read.
            self.changes.mark_unchanged();
            let mut reader = self.reader.take()?;
            let show_partial = silent_since.elapsed() >= PARTIAL_LINE_AFTER;
            let read = spawn_blocking(move || {
                let mut chunks = Vec::new();
                let found = reader.read(&mut chunks);
                if chunks.is_empty() && show_partial && reader.has_partial_line() {
                    reader.flush(&mut chunks);
                }
                (reader, chunks, found)
            });

            let (reader, chunks, found) = read.await.ok()?;
            let has_partial_line = reader.has_partial_line();
            self.reader = Some(reader);
            self.pending = chunks.into_iter();
            self.found = found;
            if show_partial {
                silent_since = Instant::now();
            }
            if self.pending.len() > 0 || found != Found::Nothing {
                continue;
            }

            let change = self.changes.changed();
            if has_partial_line {
                let shown_in = PARTIAL_LINE_AFTER.saturating_sub(silent_since.elapsed());
                timeout(shown_in, change).await.unwrap_or(Ok(())).ok()?;
            } else {
                change.await.ok()?;
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use futures::{FutureExt, StreamExt};

    use super::*;
    use crate::log::{
        LogWriter,
        tests::{end, folder},
    };
    use swell_records::build::Phase;
    use swell_values::ids::BuildId;

    #[tokio::test]
    async fn follower_reads_lines_as_they_are_written_and_stops_at_the_end() {
        let root = tempfile::tempdir().unwrap();
        let folder = folder(root.path());
        let logs = FollowedLogs::default();
        let mut log = LogWriter::open(folder.log());
        let mut lines = logs.follow(folder.clone(), 0);
        assert!(lines.next().now_or_never().is_none());

        log.line(Phase::Checkout, "one").unwrap();
        assert_eq!(lines.next().await.unwrap().text, "one\n");
        log.line(Phase::Build, "two").unwrap();
        let two = lines.next().await.unwrap();
        assert_eq!(two.text.as_str(), "two\n");
        assert_eq!(two.phase.as_str(), "build");
        assert_eq!(two.start, 4);

        end(&folder);
        assert_eq!(lines.next().await, None);
        let mut gone = logs.follow(folder.clone(), 4);
        folder.remove().unwrap();
        assert_eq!(gone.next().await, None);
    }

    #[tokio::test]
    async fn log_is_looked_at_once_for_all_who_follow_it() {
        let root = tempfile::tempdir().unwrap();
        let folder = folder(root.path());
        let logs = FollowedLogs::default();
        let mut followers: Vec<_> = (0..100).map(|_| logs.follow(folder.clone(), 0)).collect();
        assert_eq!(logs.followed()[folder.path()].strong_count(), followers.len());
        LogWriter::open(folder.log()).line(Phase::Build, "one").unwrap();
        for follower in &mut followers {
            assert_eq!(follower.next().await.unwrap().text, "one\n");
        }
        drop(followers);
        let _other = logs.follow(Folder::of(root.path(), (BuildId(2), 1)), 0);
        assert_eq!(logs.followed().len(), 1, "nobody looks at what nobody follows");
    }
}
