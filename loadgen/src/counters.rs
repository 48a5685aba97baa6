//! The generator's measurements: how many sessions are open, what was sent over them, and when
//! targets were assigned a release and became healthy or failed on it.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use swell_values::ids::{PipelineName, ReleaseId};
use tokio::{sync::Notify, time::timeout};

use crate::Error;

/// Totals over all agents since the start, and the number of open sessions.
#[derive(Debug, Default)]
pub struct Counters {
    connected: AtomicU64,
    pub sessions: AtomicU64,
    pub failures: AtomicU64,
    pub refused: AtomicU64,
    pub busy: AtomicU64,
    pub frames_sent: AtomicU64,
    pub frames_received: AtomicU64,
    pub bytes_sent: AtomicU64,
    pub bytes_received: AtomicU64,
    /// Frames with reports, including resent ones.
    pub report_frames: AtomicU64,
    /// Frames with a desired state.
    pub desired_frames: AtomicU64,
    /// Frames in which agents received the flags of a deployment.
    pub flag_frames: AtomicU64,
    timeline: Mutex<Timeline>,
    changed: Notify,
}

/// A copy of the totals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Totals {
    pub connected: u64,
    pub sessions: u64,
    pub failures: u64,
    pub refused: u64,
    pub busy: u64,
    pub frames_sent: u64,
    pub frames_received: u64,
    pub bytes_sent: u64,
    pub bytes_received: u64,
    pub report_frames: u64,
    pub desired_frames: u64,
}

/// How often something happened, with the first and the last time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Span {
    pub count: u64,
    pub first: Option<Instant>,
    pub last: Option<Instant>,
}

impl Span {
    fn record(&mut self, at: Instant) {
        self.count += 1;
        self.first.get_or_insert(at);
        self.last = Some(at);
    }
}

/// What happened to the targets of one release since the timeline was cleared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ReleaseSpans {
    /// Targets to which the release was newly assigned.
    pub assigned: Span,
    /// Targets that became healthy on it.
    pub healthy: Span,
    /// Targets that failed to become healthy on it.
    pub failed: Span,
}

/// What happened, by release.
#[derive(Debug, Clone, Default)]
pub struct Timeline {
    releases: BTreeMap<ReleaseId, ReleaseSpans>,
    /// Targets from whose desired state a pipeline was removed.
    removed: BTreeMap<PipelineName, Span>,
}

impl Timeline {
    /// What happened to `release`. Empty if it was never assigned.
    pub fn release(&self, release: &ReleaseId) -> ReleaseSpans {
        self.releases.get(release).copied().unwrap_or_default()
    }

    /// The removals of `pipeline` from the desired states of targets.
    pub fn removed(&self, pipeline: &PipelineName) -> Span {
        self.removed.get(pipeline).copied().unwrap_or_default()
    }
}

/// Something that happened to one target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notice {
    /// The target should run this release from now on.
    Assigned(ReleaseId),
    /// The target should run nothing of this pipeline from now on.
    Removed(PipelineName),
    /// The target became healthy on this release.
    Healthy(ReleaseId),
    /// The target failed to become healthy on this release.
    Failed(ReleaseId),
}

impl Counters {
    /// Adds `count` to one of the public totals.
    pub fn add(counter: &AtomicU64, count: u64) {
        counter.fetch_add(count, Ordering::Relaxed);
    }

    pub(crate) fn opened(&self) {
        Self::add(&self.sessions, 1);
        Self::add(&self.connected, 1);
        self.changed.notify_waiters();
    }

    /// Adds one to `counter`, and wakes all waiters.
    pub(crate) fn count(&self, counter: &AtomicU64) {
        Self::add(counter, 1);
        self.changed.notify_waiters();
    }

    pub(crate) fn closed(&self) {
        self.connected.fetch_sub(1, Ordering::Relaxed);
        self.changed.notify_waiters();
    }

    /// Notes what happened to a target just now.
    pub fn record(&self, notices: Vec<Notice>) {
        if notices.is_empty() {
            return;
        }
        let now = Instant::now();
        let mut timeline = self.timeline.lock();
        for notice in notices {
            match notice {
                Notice::Assigned(release) => {
                    timeline.releases.entry(release).or_default().assigned.record(now)
                }
                Notice::Removed(pipeline) => {
                    timeline.removed.entry(pipeline).or_default().record(now)
                }
                Notice::Healthy(release) => {
                    timeline.releases.entry(release).or_default().healthy.record(now)
                }
                Notice::Failed(release) => {
                    timeline.releases.entry(release).or_default().failed.record(now)
                }
            }
        }
        drop(timeline);
        self.changed.notify_waiters();
    }

    /// Clears the timeline, so that counting restarts at zero.
    pub fn clear_timeline(&self) {
        *self.timeline.lock() = Timeline::default();
    }

    /// Takes what happened to each release since the last call, for a process that sums up several
    /// generators.
    pub fn take_releases(&self) -> BTreeMap<ReleaseId, ReleaseSpans> {
        std::mem::take(&mut self.timeline.lock().releases)
    }

    /// A copy of the timeline.
    pub fn timeline(&self) -> Timeline {
        self.timeline.lock().clone()
    }

    /// A copy of the totals.
    pub fn totals(&self) -> Totals {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Totals {
            connected: read(&self.connected),
            sessions: read(&self.sessions),
            failures: read(&self.failures),
            refused: read(&self.refused),
            busy: read(&self.busy),
            frames_sent: read(&self.frames_sent),
            frames_received: read(&self.frames_received),
            bytes_sent: read(&self.bytes_sent),
            bytes_received: read(&self.bytes_received),
            report_frames: read(&self.report_frames),
            desired_frames: read(&self.desired_frames),
        }
    }

    /// Waits until `condition` holds.
    ///
    /// # Errors
    /// [`Error::TimedOut`] after `limit`, with the totals of that moment.
    pub async fn wait(
        &self,
        doing: &str,
        limit: Duration,
        mut condition: impl FnMut(&Totals, &Timeline) -> bool,
    ) -> Result<(), Error> {
        let holds = async {
            loop {
                let changed = self.changed.notified();
                tokio::pin!(changed);
                // Registers for notifications before checking the condition, so that no change is
                // missed.
                changed.as_mut().enable();
                {
                    let timeline = self.timeline.lock();
                    if condition(&self.totals(), &timeline) {
                        return;
                    }
                }
                changed.await;
            }
        };

        let timed_out =
            |_| Error::TimedOut { doing: format!("{doing} ({:?})", self.totals()), limit };
        timeout(limit, holds).await.map_err(timed_out)
    }
}
