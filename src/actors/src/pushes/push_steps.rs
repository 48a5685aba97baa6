//! Handles a ref that moved: requests its build, or records that the push is skipped. Hosted and
//! remote repositories share these steps.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    reconcile::{leader_context::LeaderContext, reconciler::ReconcileError},
    sources::push_reads::PushedRange,
};
use swell_records::{
    build::{BuildAction, Cause, Resources},
    pipeline::{Pipeline, PipelineAction, SkipReason},
    repository::CommitId,
};
use swell_rules::source::push::{
    MovedRef, PushDecision, decide_unread_push, decide_unreadable_push,
};
use swell_values::principal::Principal;

/// The actor in whose name pushes are considered.
pub(crate) const ACTOR: &str = "pipeline";

/// Number of branches that are considered without a pause. Without pauses, hundreds of branches
/// pushed together would take CPU from other requests, only to wait in the build queue.
pub(crate) const BRANCHES_AT_ONCE: usize = 32;
pub(crate) const BRANCH_PAUSE: Duration = Duration::from_millis(100);

/// Considers the pushes of one pipeline.
#[derive(Default)]
pub(crate) struct PushSteps {
    /// Number of consecutive failures to read a push, by ref.
    failures: BTreeMap<String, u32>,
}

impl PushSteps {
    /// Considers one push. Returns false if the push could not be read and must be considered
    /// again.
    pub async fn consider(
        &mut self,
        context: &LeaderContext,
        pipeline: &Pipeline,
        moved: MovedRef,
    ) -> Result<bool, ReconcileError> {
        let git_ref = moved.git_ref.clone();
        let failures = self.failures.remove(&git_ref).unwrap_or(0) + 1;
        let is_considered = consider_once(context, pipeline, moved, failures).await?;
        if !is_considered {
            self.failures.insert(git_ref, failures);
        }
        Ok(is_considered)
    }
}

/// One try of [`PushSteps::consider`]. `failures` includes this try, in case it fails too.
async fn consider_once(
    context: &LeaderContext,
    pipeline: &Pipeline,
    moved: MovedRef,
    failures: u32,
) -> Result<bool, ReconcileError> {
    let name = pipeline.name.clone();
    let MovedRef { git_ref, old, new } = moved;
    let propose =
        |action: PipelineAction| async move { context.propose(ACTOR, action).await.map(drop) };
    let Some((commit, pusher)) = new else {
        context.skipped_pushes.skip(name, (git_ref, None), SkipReason::RefDeleted, propose).await?;
        return Ok(true);
    };
    let push = PushedRange { source: pipeline.source.clone(), old, new: commit.clone() };
    let others = || context.projections().pipeline_files(&pipeline.source);
    let read = match decide_unread_push(&git_ref) {
        Some(decision) => Some(decision),
        None => context.pushes.decision(&push, pipeline, others).await.ok(),
    };

    match read.or_else(|| decide_unreadable_push(failures)) {
        None => return Ok(false),
        Some(PushDecision::Build(resources)) => {
            request_build(context, pipeline, git_ref, (commit, pusher), resources).await?;
        }
        Some(PushDecision::Skip(reason)) => {
            context.skipped_pushes.skip(name, (git_ref, Some(commit)), reason, propose).await?
        }
    }
    Ok(true)
}

/// Requests the build of a commit that somebody pushed to `git_ref`.
pub(crate) async fn request_build(
    context: &LeaderContext,
    pipeline: &Pipeline,
    git_ref: String,
    (commit, pusher): (CommitId, Principal),
    resources: Resources,
) -> Result<(), ReconcileError> {
    let request = BuildAction::Request {
        pipeline: pipeline.name.clone(),
        commit,
        git_ref,
        cause: Cause::Push,
        again: false,
        no_cache: false,
        resources,
    };
    let _permit = context.build_requests.acquire().await;
    context.propose_for(pusher, ACTOR, request).await?;
    Ok(())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::reconcile::leader_context::tests::arguments;
    use swell_records::{
        build::Build,
        command::ClusterAction,
        pipeline::{Retention, Source},
        repository::{RefUpdate, RepositoryAction},
        tables::{ReadTables as _, SCAN_RECORDS_MAX, Scan, key},
    };
    use swell_rules::testing::commit;
    use swell_values::testing::name;
    use swell_wire::interfaces::{Proposal, Proposer as _};

    #[tokio::test(flavor = "multi_thread")]
    async fn each_push_gets_its_build_when_git_cannot_be_read() {
        let dir = tempfile::tempdir().unwrap();
        let context = LeaderContext::start(arguments(dir.path()).await).unwrap();
        let begin = ClusterAction::BeginEpoch { epoch: context.epoch, server: 1 };
        context.node.propose(Proposal::new(begin, Principal::system(ACTOR))).await.unwrap();
        context
            .propose(
                ACTOR,
                RepositoryAction::Create {
                    name: name("code"),
                    default_branch: "main".into(),
                    team: None,
                },
            )
            .await
            .unwrap();
        // No bundle has this commit, so the repository cannot be read.
        let updates = vec![RefUpdate {
            name: "refs/heads/main".into(),
            old: None,
            new: Some(commit(9)),
            is_forced: false,
        }];
        context
            .propose(
                ACTOR,
                RepositoryAction::Push { repository: name("code"), updates, bundle: None },
            )
            .await
            .unwrap();
        let source = Source::Hosted(name("code"));
        let file = "swell.toml".into();
        let retention = Retention::default();
        let create = PipelineAction::Create {
            name: name("shop"),
            source,
            file,
            concurrency: 1,
            supersede: false,
            retention,
            team: None,
        };
        context.propose(ACTOR, create).await.unwrap();
        let pipeline: Pipeline = context.node.view().get(&key("shop")).unwrap().unwrap();

        let mut steps = PushSteps::default();
        for (branch, old, new) in [("topic", None, 1), ("main", None, 2), ("main", Some(2), 1)] {
            let new = Some((commit(new), Principal::system("test")));
            let moved =
                MovedRef { git_ref: format!("refs/heads/{branch}"), old: old.map(commit), new };
            for is_last in [false, false, true] {
                assert_eq!(
                    steps.consider(&context, &pipeline, moved.clone()).await.unwrap(),
                    is_last
                );
            }
        }
        let builds: Vec<Build> = context.node.view().scan(&Scan::all(), SCAN_RECORDS_MAX).unwrap();
        let built: Vec<_> =
            builds.iter().map(|build| (build.git_ref.as_str(), build.commit.clone())).collect();
        assert_eq!(
            built,
            [
                ("refs/heads/topic", commit(1)),
                ("refs/heads/main", commit(2)),
                ("refs/heads/main", commit(1))
            ]
        );
        context.node.shutdown().await.unwrap();
    }
}
