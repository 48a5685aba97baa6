//! The actor of one pipeline with a remote repository. It lists the repository's refs after a
//! change of leader, after a webhook delivery, and when a poll is due. It then considers the refs
//! that moved. This is separate from the pipeline's actor, so that no target waits for a forge.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use crate::{
    pushes::{
        push_steps::{BRANCH_PAUSE, BRANCHES_AT_ONCE, PushSteps},
        tag_steps::{TagSteps, carry_out},
    },
    reconcile::{
        leader_context::LeaderContext,
        reconciler::{ReconcileError, Reconciler, Requeue},
    },
};
use swell_records::{
    build::{PipelineLoad, is_fork_ref},
    pipeline::{ConsideredRef, Pipeline, Source},
    rejection::Rejection,
    tables::{ReadTables as _, SCAN_RECORDS_MAX, Scan, key},
    trigger::{Trigger, TriggerAction},
};
use swell_rules::source::{
    push::MovedRef,
    tags::plan_for_old,
    trigger::refs::{Comparison, compare, waits},
};
use swell_system::error_chain;
use swell_values::ids::PipelineName;
use swell_wire::interfaces::ProposeError;

/// Minimum interval between two listings, however many deliveries arrive.
const LISTINGS_APART: Duration = Duration::from_secs(1);
/// Delay of the extra listing that follows a delivery or a change. A forge may deliver a webhook
/// before its replicas, or the ref of a pull request, have the commit.
const CONFIRM_AFTER: Duration = Duration::from_secs(10);
/// Interval at which a waiting listing checks whether it has been explicitly requested meanwhile.
const REQUEST_CHECK_EVERY: Duration = Duration::from_secs(1);
/// Time after which a step stops considering refs, so that a new delivery, perhaps of the default
/// branch, is noticed.
const STEP_WITHIN: Duration = Duration::from_secs(5);
/// The first delay after a failure. It doubles up to the polling interval. For a transient failure,
/// it is also capped by the next constant.
const RETRY_DELAY_FIRST: Duration = Duration::from_secs(2);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);

/// Follows the repository of one pipeline.
pub(crate) struct TriggerReconciler {
    name: PipelineName,
    /// The time at which the last listing ended, and the value of [`Trigger::requested`] before
    /// that listing.
    listed: Option<(Instant, u64)>,
    /// Delay from the last listing to the next, unless one is requested earlier.
    pause: Duration,
    retry_delay: Duration,
    /// Refs of the last listing that are still to be considered.
    moved: VecDeque<MovedRef>,
    steps: PushSteps,
    /// Tags of the last listing that are still to be considered.
    tags: Vec<MovedRef>,
    tag_steps: TagSteps,
}

impl TriggerReconciler {
    pub fn new(name: PipelineName) -> Self {
        let (listed, pause, moved, steps, tags, tag_steps) = Default::default();
        Self { name, listed, pause, retry_delay: RETRY_DELAY_FIRST, moved, steps, tags, tag_steps }
    }

    fn until_listing(&self) -> Duration {
        self.listed.map_or(Duration::ZERO, |(at, _)| self.pause.saturating_sub(at.elapsed()))
    }

    fn is_requested(&self, trigger: &Trigger) -> bool {
        self.listed.is_some_and(|(_, requested)| requested != trigger.requested)
    }

    /// Completes once the listing is urgent. While state cannot be read, the listing keeps waiting
    /// among the polls, and the next step reports the error.
    async fn until_requested(&self, context: &LeaderContext, served: u64) {
        loop {
            let trigger: Option<Trigger> =
                context.node.view().get(&key(self.name.as_str())).unwrap_or_default();
            if trigger.is_some_and(|trigger| trigger.is_listing_urgent(served, context.node.now()))
            {
                return;
            }
            tokio::time::sleep(REQUEST_CHECK_EVERY).await;
        }
    }

    async fn list(
        &mut self,
        context: &LeaderContext,
        pipeline: &Pipeline,
        url: &str,
        trigger: &Trigger,
    ) -> Result<(), ReconcileError> {
        let applied = context.node.view().applied();
        let poll = Duration::from_millis(trigger.poll().0);
        self.moved.clear();
        self.tags.clear();
        let requested = self
            .until_requested(context, self.listed.map_or(trigger.requested, |(_, served)| served));
        let listed = context
            .remotes
            .list(pipeline, url, trigger, applied, self.listed.map(|(at, _)| at), requested)
            .await;

        match listed {
            Ok(listing) => {
                let considered: Vec<ConsideredRef> = context
                    .node
                    .view()
                    .scan(&Scan::prefix(key(self.name.as_str())), SCAN_RECORDS_MAX)?;
                let Comparison { record, moved, tags, is_first, ignored } =
                    compare(trigger, &considered, listing.head.as_deref(), &listing.refs);
                if ignored > 0 {
                    tracing::warn!(pipeline = %self.name, ignored, "repository has too many branches, new ones are not built");
                }
                if let Some(record) = record {
                    context.propose(Self::NAME, record).await?;
                }
                if is_first {
                    carry_out(context, pipeline, plan_for_old(&pipeline.name, tags)).await?;
                } else {
                    self.tags = tags;
                }
                self.pause = if self.is_requested(trigger) || !moved.is_empty() {
                    poll.min(CONFIRM_AFTER)
                } else {
                    poll
                };
                self.moved = moved.into();
                self.retry_delay = RETRY_DELAY_FIRST;
            }
            Err(error) => {
                let why = error_chain::chain(&*error);
                if trigger.poll_failure.as_ref() != Some(&why) {
                    tracing::warn!(pipeline = %self.name, error = why, "failed to list the refs of a repository");
                    context
                        .propose(
                            Self::NAME,
                            TriggerAction::RecordPollFailure { pipeline: self.name.clone(), why },
                        )
                        .await?;
                }
                self.pause = self.retry_delay.min(if error.retryable() {
                    poll.min(RETRY_DELAY_MAX)
                } else {
                    poll
                });
                self.retry_delay = self.pause * 2;
            }
        }
        self.listed = Some((Instant::now(), trigger.requested));
        Ok(())
    }

    /// Considers the tags of the last listing, after its branches and before its pull requests.
    async fn consider_tags(
        &mut self,
        context: &LeaderContext,
        pipeline: &Pipeline,
    ) -> Result<(), ReconcileError> {
        let has_branch = self.moved.front().is_some_and(|moved| !is_fork_ref(&moved.git_ref));
        if self.tags.is_empty() || has_branch {
            return Ok(());
        }
        let tags = std::mem::take(&mut self.tags);
        match self.tag_steps.consider(context, pipeline, tags).await {
            Ok(true) => {}
            // The next listing finds the tags again.
            Ok(false)
            | Err(ReconcileError::Propose(ProposeError::Rejected(
                Rejection::TooManyOpenBuilds { .. },
            ))) => self.pause = self.pause.min(CONFIRM_AFTER),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Considers some of the refs that moved. Returns the time until there is more to do.
    async fn consider_some(
        &mut self,
        context: &LeaderContext,
        pipeline: &Pipeline,
    ) -> Result<Duration, ReconcileError> {
        let by_name = key(self.name.as_str());
        let begun = Instant::now();
        for _ in (0..BRANCHES_AT_ONCE).take_while(|_| begun.elapsed() < STEP_WITHIN) {
            let present: Option<Pipeline> = context.node.view().get(&by_name)?;
            if present.is_none_or(|present| present.source != pipeline.source) {
                return Ok(RETRY_DELAY_FIRST);
            }
            self.consider_tags(context, pipeline).await?;

            let Some(moved) = self.moved.front().cloned() else { return Ok(self.until_listing()) };
            let load: Option<PipelineLoad> = context.node.view().get(&by_name)?;
            if waits(&moved, load.as_ref()) {
                return Ok(RETRY_DELAY_FIRST);
            }

            match self.steps.consider(context, pipeline, moved).await {
                Ok(true) => drop(self.moved.pop_front()),
                // The forge may be down, which must not count as a failure of each push. List the
                // refs again to find out.
                Ok(false) => {
                    self.moved.clear();
                    self.tags.clear();
                    self.pause = RETRY_DELAY_FIRST;
                }
                Err(ReconcileError::Propose(ProposeError::Rejected(
                    Rejection::TooManyOpenBuilds { .. },
                ))) => {
                    return Ok(CONFIRM_AFTER);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(BRANCH_PAUSE)
    }
}

impl Reconciler for TriggerReconciler {
    const NAME: &'static str = "trigger";

    async fn reconcile(&mut self, context: &LeaderContext) -> Result<Requeue, ReconcileError> {
        let by_name = key(self.name.as_str());
        let trigger: Option<Trigger> = context.node.view().get(&by_name)?;
        let pipeline: Option<Pipeline> = context.node.view().get(&by_name)?;
        let Some(trigger) = trigger else { return Ok(Requeue::Done) };
        let Some(pipeline) = pipeline else { return Ok(Requeue::Done) };
        let Source::Remote(url) = &pipeline.source else { return Ok(Requeue::Done) };
        if self.is_requested(&trigger) {
            self.moved.clear();
            self.tags.clear();
            self.pause = LISTINGS_APART;
        }
        if self.until_listing().is_zero() {
            self.list(context, &pipeline, url, &trigger).await?;
        }
        self.consider_some(context, &pipeline).await.map(Requeue::After)
    }
}
