//! Computes and caches the reasons why builds and rollouts are waiting. The computation reads the
//! whole queue, or every remaining target, so it is done once for all clients.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    sync::Arc,
    time::Duration,
};

use crate::{problem::Problem, reads::memo::Memo};
use swell_api::rollout::wait::RolloutWait;
use swell_raft::View;
use swell_records::{
    build::{Build, BuildState},
    rollout::{Rollout, RolloutHead},
    tables::TablesError,
};
use swell_rules::{
    build::{
        queue::{QueueStatus, queue_status},
        schedule::BuildWait,
    },
    rollout::Stage,
};
use swell_values::ids::{BuildId, RolloutId};
use swell_views::wait::waits_for;
use swell_wire::interfaces::SessionSink;

/// Maximum age of a cached reason in a list. A list has hundreds of rollouts, and each reason takes
/// milliseconds to compute.
const LISTED_FOR: Duration = Duration::from_secs(5);

/// Maximum number of rollouts with a cached reason. A large cluster has about this many open
/// rollouts.
const ROLLOUTS_MAX: usize = 1024;

/// Cached reasons for waiting, for the builds and rollouts that this server's clients requested
/// recently.
pub struct Waits {
    sessions: Arc<dyn SessionSink>,
    /// Keyed by a hash of the connected runners, because runners connect and disconnect without a
    /// change of state.
    queue: Memo<u64, QueueStatus>,
    rollouts: Memo<RolloutId, StageWait>,
}

/// The reason why a rollout waits in one stage. A reason from another stage is wrong, however
/// recent it is.
#[derive(Debug)]
struct StageWait {
    stage: Stage,
    waits_for: Option<RolloutWait>,
}

impl Waits {
    /// Creates an empty cache.
    pub fn new(sessions: Arc<dyn SessionSink>) -> Self {
        Self { sessions, queue: Memo::new(1), rollouts: Memo::new(ROLLOUTS_MAX) }
    }

    /// The status of the queue, no older than the log index `since`. Blocking.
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

    /// Returns the reason why each queued build in `builds` is waiting. Blocking.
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

    /// Returns the reason why `rollout` is waiting, or `None` if it has ended. Blocking.
    pub fn of_rollout(
        &self,
        view: &View,
        rollout: &RolloutHead,
    ) -> Result<Option<RolloutWait>, Problem> {
        self.wait(view, rollout, Duration::ZERO)
    }

    /// Returns the reason why `rollout` is waiting, for use in a list. A cached reason for the same
    /// stage may be up to [`LISTED_FOR`] old. Blocking.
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
            // Reload the rollout: the result is cached under the index of `view`, but the caller
            // may have read the head from an older view.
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
