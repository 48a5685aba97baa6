//! From a ref that moved to its build, or to the record that it has none. Knows nothing of how the move was noticed.

use std::{collections::BTreeMap, time::Duration};

use super::{leader_context::LeaderContext, push_reads::PushedRange, reconciler::ReconcileError};
use swell_model::{
    build::Cause,
    command::{BuildAction, PipelineAction},
    pipeline::{
        Pipeline, SkipReason,
        push::{MovedRef, PushDecision, decide_unread_push, decide_unreadable_push, has_earlier_build},
    },
};

/// The actor in whose name pushes are considered.
pub(super) const ACTOR: &str = "pipeline";

/// Branches that are considered without a pause. Hundreds that were pushed together would take a processor from other people's requests,
/// only to wait in the queue of builds.
pub(super) const BRANCHES_AT_ONCE: usize = 32;
pub(super) const BRANCH_PAUSE: Duration = Duration::from_millis(100);

/// Considers the pushes of one pipeline.
#[derive(Default)]
pub(super) struct PushSteps {
    /// How often a push to each ref could not be read, in a row.
    failures: BTreeMap<String, u32>,
}

impl PushSteps {
    /// Considers one push. False: it could not be read, and is to be considered again.
    pub async fn consider(
        &mut self,
        context: &LeaderContext,
        pipeline: &Pipeline,
        moved: MovedRef,
    ) -> Result<bool, ReconcileError> {
        let name = pipeline.name.clone();
        let MovedRef { git_ref, old, new } = moved;
        let propose = |action: PipelineAction| async move { context.propose(ACTOR, action).await.map(drop) };
        let Some((commit, pusher)) = new else {
            self.failures.remove(&git_ref);
            context.skipped_pushes.skip(name, (git_ref, None), SkipReason::RefDeleted, propose).await?;
            return Ok(true);
        };
        let push = PushedRange { source: pipeline.source.clone(), old, new: commit.clone() };
        let others = || context.projections().pipeline_files(&pipeline.source);
        let is_built_earlier = has_earlier_build(&context.node.view(), &name, &git_ref, &commit)?;
        let read = match decide_unread_push(&git_ref) {
            Some(decision) => Ok((decision, false)),
            None => match context.pushes.decision(&push, pipeline, others).await {
                Ok(decision @ PushDecision::Build(_)) if is_built_earlier => {
                    context.pushes.is_fast_forward(&push, pipeline).await.map(|again| (decision, again))
                }
                read => read.map(|decision| (decision, false)),
            },
        };
        let (decision, again) = match read {
            Ok(read) => read,
            Err(_) => {
                let failures = self.failures.entry(git_ref.clone()).or_default();
                *failures += 1;
                let Some(decision) = decide_unreadable_push(*failures) else { return Ok(false) };
                (decision, false)
            }
        };
        self.failures.remove(&git_ref);
        match decision {
            PushDecision::Build(resources) => {
                let request = BuildAction::Request { pipeline: name, commit, git_ref, cause: Cause::Push, again, resources };
                let _permit = context.build_requests.acquire().await;
                context.propose_for(pusher, ACTOR, request).await?;
            }
            PushDecision::Skip(reason) => {
                context.skipped_pushes.skip(name, (git_ref, Some(commit)), reason, propose).await?;
            }
        }
        Ok(true)
    }
}
