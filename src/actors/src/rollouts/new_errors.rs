//! Stores the errors that began with a rollout, in either release. This actor is separate from the
//! rollout's, so that a rollback never waits for it, and so that it can go on after the rollout.
//! The errors go to the content store, and only their digest enters the Raft log.

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use tokio::time::Instant;

use crate::reconcile::{
    leader_context::LeaderContext, periodic::PeriodicTask, reconciler::ReconcileError,
};
use swell_artifacts::store::stream_of;
use swell_records::{
    rollout::{Deployment, OpenRollout, RolloutAction, RolloutHead},
    tables::{ReadTables as _, Scan, key},
};
use swell_rules::rollout::{
    Stage,
    processes::{Sample, is_observed, new_errors, observed_late},
};
use swell_system::backoff::Backoff;
use swell_values::{digest::Digest, ids::RolloutId};
use swell_wire::processes::NewError;

const RUN_EVERY: Duration = Duration::from_millis(500);

/// Interval at which all deployments are searched for older rollouts whose errors matter again.
const SEARCH_EVERY: Duration = Duration::from_secs(3);

/// How long such a rollout is followed once it is no longer found. It may have been rolled back
/// before its agents were asked.
const FOLLOWED_FOR: Duration = Duration::from_secs(60);

/// The most rollouts that are handled in one run. Those that have waited longest come first.
const ROLLOUTS_MAX: usize = 64;

/// The delays between queries, and between records of higher counts. Both start again whenever the
/// rollout moves on.
const ASK_DELAYS: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
const RECORD_DELAYS: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(300));

/// Follows the rollouts that are running or have just ended.
#[derive(Default)]
pub(crate) struct NewErrorsTask {
    rollouts: BTreeMap<RolloutId, Option<Collector>>,
    /// The rollouts of [`observed_late`], each with the time at which it was last found.
    late: BTreeMap<RolloutId, Instant>,
    searched_at: Option<Instant>,
}

/// Collects the errors during one stage of a rollout.
struct Collector {
    stage: Stage,
    ask_at: Instant,
    ask_delays: Backoff,
    record_at: Instant,
    record_delays: Backoff,
    /// The most errors in a list so far, counted once for each release that printed them. A list
    /// with more is recorded at once.
    most_errors: usize,
}

impl PeriodicTask for NewErrorsTask {
    const NAME: &'static str = "new-errors";
    const FIRST_AFTER: Duration = RUN_EVERY;

    async fn run(&mut self, context: &LeaderContext) -> Result<Duration, ReconcileError> {
        let mut heads = self.observed_rollouts(context)?;
        let mut due = Vec::new();
        for (id, slot) in &mut self.rollouts {
            let Some(head) = heads.remove(id) else { continue };
            slot.take_if(|collector| collector.stage != Stage::of(&head));
            let collector = slot.get_or_insert_with(|| Collector::new(&head));
            if collector.ask_at <= Instant::now() {
                due.push((collector, head));
            }
        }
        due.sort_by_key(|(collector, _)| collector.ask_at);
        due.truncate(ROLLOUTS_MAX);

        let mut collecting = Vec::new();
        for (collector, head) in due {
            collecting.push(collector.collect(context, head));
        }
        for result in join_all(collecting).await {
            result?;
        }
        Ok(RUN_EVERY)
    }
}

impl NewErrorsTask {
    /// Updates the set of rollouts, and returns their heads.
    fn observed_rollouts(
        &mut self,
        context: &LeaderContext,
    ) -> Result<BTreeMap<RolloutId, RolloutHead>, ReconcileError> {
        let view = context.node.view();
        let mut ids = OpenRollout::all(&view)?;
        if self.searched_at.is_none_or(|at| at.elapsed() >= SEARCH_EVERY) {
            let is_first = self.searched_at.replace(Instant::now()).is_none();
            self.late.retain(|_, found_at| found_at.elapsed() < FOLLOWED_FOR);
            view.for_each(Scan::all(), |deployment: Deployment| {
                if is_first {
                    ids.extend(deployment.history.first().map(|past| past.rollout));
                }
                let late = observed_late(&deployment, context.node.now());
                self.late.extend(late.map(|id| (id, Instant::now())));
            })?;
        }
        for id in ids.into_iter().chain(self.late.keys().copied()) {
            self.rollouts.entry(id).or_default();
        }

        let mut heads = BTreeMap::new();
        for id in self.rollouts.keys() {
            if let Some(head) = view.get::<RolloutHead>(&key(id.0))?
                && (is_observed(&head, context.node.now()) || self.late.contains_key(id))
            {
                heads.insert(*id, head);
            }
        }
        self.rollouts.retain(|id, _| heads.contains_key(id));
        Ok(heads)
    }
}

impl Collector {
    fn new(head: &RolloutHead) -> Self {
        Self {
            stage: Stage::of(head),
            ask_at: Instant::now(),
            ask_delays: ASK_DELAYS,
            record_at: Instant::now(),
            record_delays: RECORD_DELAYS,
            most_errors: 0,
        }
    }

    async fn collect(
        &mut self,
        context: &LeaderContext,
        head: RolloutHead,
    ) -> Result<(), ReconcileError> {
        self.ask_at = Instant::now() + self.ask_delays.next_delay();
        let Some(sample) = Sample::of(&context.node.view(), &head)? else { return Ok(()) };
        let reports = context.sessions.poll_processes(&sample.query, &sample.targets).await;
        let started_ago = context.node.now().since(head.started_at.unwrap_or(head.created_at));
        let Some(errors) = new_errors(&sample, &reports, started_ago) else { return Ok(()) };

        // The target that printed an error may be gone, which must not erase the explanation.
        let is_running = head.state.is_forward() && head.paused.is_none();
        let may_erase = is_running && reports.len() == sample.targets.len();
        let counts = errors.iter().flat_map(|error| [error.count, error.old_count]);
        let printed = counts.filter(|count| *count > 0).count();
        let is_due = printed > self.most_errors || self.record_at <= Instant::now();
        if is_due && (may_erase || !errors.is_empty()) {
            self.most_errors = self.most_errors.max(printed);
            self.record(context, &head, &errors).await?;
        }
        Ok(())
    }

    async fn record(
        &mut self,
        context: &LeaderContext,
        head: &RolloutHead,
        errors: &[NewError],
    ) -> Result<(), ReconcileError> {
        let Ok(json) = serde_json::to_vec(errors) else { return Ok(()) };
        let digest = (!errors.is_empty()).then(|| Digest::of(&json));
        if digest == head.findings.new_errors {
            return Ok(());
        }

        self.record_at = Instant::now() + self.record_delays.next_delay();
        if digest.is_some()
            && let Err(error) = context.content.put(stream_of(json), digest).await
        {
            tracing::warn!(rollout = %head.id, %error, "failed to store the errors of a release");
            return Ok(());
        }
        let action = RolloutAction::RecordNewErrors { rollout: head.id, errors: digest };
        context.propose(NewErrorsTask::NAME, action).await?;
        Ok(())
    }
}
