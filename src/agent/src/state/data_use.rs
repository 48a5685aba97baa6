//! Keeps the starts and probes of processes in step with the jobs on their data directories.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::config::refusal::{Blame, Refusal};
use swell_records::data::VolumeKey;
use swell_values::ids::DeploymentId;

/// For how long the end of a start or a pause is remembered. No job or probe takes longer.
const REMEMBERED_FOR: Duration = Duration::from_secs(7 * 86_400);

/// What is happening to the data directories of this target.
#[derive(Debug, Clone, Default)]
pub(crate) struct DataUse(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    spans: BTreeMap<(Activity, PathBuf), Spans>,
    /// The volumes whose directories are being replaced, with the paths of those.
    closed: BTreeMap<VolumeKey, Vec<PathBuf>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Activity {
    /// A process starts on the data directory at the path.
    Start,
    /// The processes of the shim at the path are frozen.
    Pause,
}

#[derive(Debug)]
struct Spans {
    open: usize,
    changed_at: Instant,
}

/// A start or a pause, which lasts until this is dropped.
#[derive(Debug)]
pub(crate) struct Span {
    all: DataUse,
    keys: Vec<(Activity, PathBuf)>,
}

impl DataUse {
    /// Notes that a process starts on the data directories at `paths`. Keep the result from before
    /// they are checked until the shim runs.
    pub fn begin_start(&self, id: &DeploymentId, paths: Vec<PathBuf>) -> Result<Span, Refusal> {
        // The start is noted before the check. An install closes first, and looks for starts then.
        // So one of the two always sees the other.
        let start = self.begin(Activity::Start, paths.clone());
        let is_closed = self.0.lock().closed.iter().any(|(volume, closed)| {
            let is_affected = |path: &PathBuf| volume.deployment == *id || overlaps(path, closed);
            paths.iter().any(is_affected)
        });
        if is_closed {
            return Err(Refusal {
                blame: Blame::Target,
                reason: format!("the data of {id} is being replaced"),
                hint: format!(
                    "`swell data show {}` shows the progress; if there is none, see the agent's log",
                    id.pipeline
                ),
            });
        }
        Ok(start)
    }

    /// Whether a process has been starting on one of `paths` at any time `since`.
    pub fn has_started(&self, paths: &[PathBuf], since: Instant) -> bool {
        self.0.lock().spans.iter().any(|((activity, path), spans)| {
            *activity == Activity::Start && overlaps(path, paths) && spans.reach(since)
        })
    }

    /// Notes that the processes of `shims` are about to be frozen.
    pub fn begin_pause(&self, shims: Vec<PathBuf>) -> Span {
        self.begin(Activity::Pause, shims)
    }

    /// Whether the processes of `shim` have been frozen at any time `since`.
    pub fn was_paused(&self, shim: &Path, since: Instant) -> bool {
        let key = (Activity::Pause, shim.to_owned());
        self.0.lock().spans.get(&key).is_some_and(|spans| spans.reach(since))
    }

    /// Refuses all starts on `paths`, and on other data of the volume's deployment.
    pub fn close(&self, volume: &VolumeKey, paths: Vec<PathBuf>) {
        self.0.lock().closed.insert(volume.clone(), paths);
    }

    /// Undoes [`Self::close`].
    pub fn open(&self, volume: &VolumeKey) {
        self.0.lock().closed.remove(volume);
    }

    fn begin(&self, activity: Activity, paths: Vec<PathBuf>) -> Span {
        let keys: Vec<_> = paths.into_iter().map(|path| (activity, path)).collect();
        let mut state = self.0.lock();
        state.spans.retain(|_, it| it.open > 0 || it.changed_at.elapsed() < REMEMBERED_FOR);
        for key in &keys {
            let new = Spans { open: 0, changed_at: Instant::now() };
            state.spans.entry(key.clone()).or_insert(new).open += 1;
        }
        Span { all: self.clone(), keys }
    }
}

impl Spans {
    fn reach(&self, since: Instant) -> bool {
        self.open > 0 || self.changed_at >= since
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        let mut state = self.all.0.lock();
        for key in &self.keys {
            if let Some(spans) = state.spans.get_mut(key) {
                *spans = Spans { open: spans.open - 1, changed_at: Instant::now() };
            }
        }
    }
}

/// Whether `path` is, contains or is inside one of `others`.
pub(crate) fn overlaps(path: &Path, others: &[PathBuf]) -> bool {
    others.iter().any(|other| path.starts_with(other) || other.starts_with(path))
}

#[cfg(test)]
mod tests {
    use swell_records::data::VolumeId;

    use super::*;

    fn id(text: &str) -> DeploymentId {
        text.parse().unwrap()
    }

    #[test]
    fn start_that_began_and_ended_meanwhile_is_seen() {
        let all = DataUse::default();
        let since = Instant::now();
        drop(all.begin_start(&id("shop/production"), vec!["/d/db/wal".into()]).unwrap());
        assert!(all.has_started(&["/d/db".into()], since));
        assert!(!all.has_started(&["/d/uploads".into()], since));
        assert!(!all.has_started(&["/d/db".into()], Instant::now() + Duration::from_millis(1)));
    }

    #[test]
    fn pause_counts_for_a_probe_that_begins_in_it() {
        let all = DataUse::default();
        let _pause = all.begin_pause(vec!["/db-1".into()]);
        assert!(all.was_paused(Path::new("/db-1"), Instant::now()));
        assert!(!all.was_paused(Path::new("/web-2"), Instant::now()));
    }

    #[test]
    fn closed_volume_refuses_only_starts_with_data_that_it_may_hold() {
        let all = DataUse::default();
        let shop = id("shop/production");
        let blog = id("blog/production");
        let volume = VolumeKey { deployment: shop.clone(), id: VolumeId(1) };
        all.close(&volume, vec!["/srv/db".into()]);
        assert!(all.begin_start(&shop, vec!["/d/other".into()]).is_err());
        assert!(all.begin_start(&blog, vec!["/srv/db/x".into()]).is_err());
        assert!(all.begin_start(&blog, vec!["/srv/blog".into()]).is_ok());
        assert!(all.begin_start(&shop, Vec::new()).is_ok());

        all.open(&volume);
        assert!(all.begin_start(&shop, vec!["/srv/db".into()]).is_ok());
    }
}
