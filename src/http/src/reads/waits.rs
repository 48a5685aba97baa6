//! What builds and rollouts wait for. Working that out reads the whole queue, or every target that
//! is left, so it is done once for all who ask. Knows nothing of how waits are shown.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    sync::Arc,
    time::Duration,
};

use crate::{problem::Problem, reads::memo::Memo};
use swell_api::wait::{RolloutWait, waits_for};
use swell_model::{
    build::{
        Build, BuildState,
        queue::{QueueStatus, queue_status},
        schedule::BuildWait,
    },
    ids::{BuildId, RolloutId},
    interfaces::SessionSink,
    rollout::{Rollout, RolloutHead, Stage},
    tables::TablesError,
};
use swell_raft::View;

/// How old an answer may be that a list shows: a list has hundreds of rollouts, and each takes
/// milliseconds.
const LISTED_FOR: Duration = Duration::from_secs(5);

/// Rollouts whose answers are kept: as many as are open in a large cluster.
const ROLLOUTS_MAX: usize = 1024;

/// What builds and rollouts wait for that this server's clients asked about lately.
pub struct Waits {
    sessions: Arc<dyn SessionSink>,
    /// By a hash of the connected runners, which come and go without a change of state.
    queue: Memo<u64, QueueStatus>,
    rollouts: Memo<RolloutId, StageWait>,
}

/// What a rollout waits for in one stage. An answer about another stage is wrong, however recent it
/// is.
#[derive(Debug)]
struct StageWait {
    stage: Stage,
    waits_for: Option<RolloutWait>,
}

impl Waits {
    /// Nothing was asked yet.
    pub fn new(sessions: Arc<dyn SessionSink>) -> Self {
        Self { sessions, queue: Memo::new(1), rollouts: Memo::new(ROLLOUTS_MAX) }
    }

    /// The status of the queue, no older than the log index `since`. Blocking.
    ///
    /// # Errors
    /// When state cannot be read.
    pub fn queue(&self, view: &View, since: u64) -> Result<Arc<QueueStatus>, TablesError> {
        let connected = self.sessions.available_runners();
        let runners = BuildHasherDefault::<DefaultHasher>::new().hash_one(&connected);
        self.queue.get(
            runners,
            view.applied(),
            Duration::ZERO,
            |_, applied| applied >= since,
            || queue_status(view, &connected),
        )
    }

    /// What the queued ones of `builds` wait for. Blocking.
    ///
    /// # Errors
    /// When state cannot be read.
    pub fn of_builds(
        &self,
        view: &View,
        builds: &[Build],
    ) -> Result<BTreeMap<BuildId, BuildWait>, Problem> {
        let queued = builds.iter().filter(|build| build.state == BuildState::Queued);
        let Some(last_change) = queued.clone().map(|build| build.revision).max() else {
            return Ok(BTreeMap::new());
        };
        let queue = self.queue(view, last_change)?;
        Ok(queued
            .filter_map(|build| Some((build.id, queue.waits.get(&build.id)?.clone())))
            .collect())
    }

    /// What `rollout` waits for; nothing after its end. Blocking.
    ///
    /// # Errors
    /// When state cannot be read.
    pub fn of_rollout(
        &self,
        view: &View,
        rollout: &RolloutHead,
    ) -> Result<Option<RolloutWait>, Problem> {
        self.wait(view, rollout, Duration::ZERO)
    }

    /// The same for a list: an answer about the same stage may be [`LISTED_FOR`] old. Blocking.
    ///
    /// # Errors
    /// When state cannot be read.
    pub fn of_listed_rollout(
        &self,
        view: &View,
        rollout: &RolloutHead,
    ) -> Result<Option<RolloutWait>, Problem> {
        self.wait(view, rollout, LISTED_FOR)
    }

    fn wait(
        &self,
        view: &View,
        rollout: &RolloutHead,
        kept_for: Duration,
    ) -> Result<Option<RolloutWait>, Problem> {
        if rollout.state.is_end() {
            return Ok(None);
        }
        let decide = || {
            // The answer is kept as that of `view`, and the caller may have read its head from an
            // older one.
            let Some(open) =
                Rollout::load(view, rollout.id)?.filter(|present| !present.state.is_end())
            else {
                return Ok(StageWait { stage: Stage::of(rollout), waits_for: None });
            };
            Ok::<_, Problem>(StageWait {
                stage: Stage::of(&open),
                waits_for: waits_for(view, &open)?,
            })
        };
        let is_enough = |wait: &StageWait, _| wait.stage == Stage::of(rollout);
        Ok(self
            .rollouts
            .get(rollout.id, view.applied(), kept_for, is_enough, decide)?
            .waits_for
            .clone())
    }
}
