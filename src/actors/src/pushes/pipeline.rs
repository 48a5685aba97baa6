//! One pipeline: considers each push to its repository, proposes what its stragglers are to do, and
//! stops warm releases. Which pushes concern it is for `model::pipeline::push` to say.

use std::time::Duration;

use crate::{
    pushes::push_steps::{ACTOR, BRANCH_PAUSE, BRANCHES_AT_ONCE, PushSteps},
    rollouts::stragglers::{NextSteps, Stragglers},
    supervision::{
        leader_context::LeaderContext,
        reconciler::{ReconcileError, Reconciler, Requeue},
    },
};
use swell_model::{
    ids::{PipelineName, RepositoryName},
    interfaces::ProposeError,
    pipeline::{
        ConsideredRef, Pipeline, Source, considered_key,
        push::{MovedRef, default_ref, moved_refs},
    },
    rejection::Rejection,
    repository::{Ref, Repository},
    rollout::next_warm_stop,
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, TablesError, key},
    units::Timestamp,
};
use swell_projections::moved_refs::MovedSince;

/// Between a push that could not be read and the next try.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Interval between steps of stragglers, while more are expected.
const STRAGGLERS_EVERY: Duration = Duration::from_secs(1);

/// Revisions of a pipeline and its hosted repository: while they stand, no branch has moved, and
/// none was forgotten.
type Revisions = (u64, Option<u64>);

/// Reconciles one pipeline.
pub(crate) struct PipelineReconciler {
    name: PipelineName,
    stragglers: Stragglers,
    /// As of when every branch was considered.
    considered: Option<Revisions>,
    steps: PushSteps,
    /// Whether a push waits for open builds to end.
    is_full: bool,
}

impl PipelineReconciler {
    pub fn new(name: PipelineName) -> Self {
        Self {
            name,
            stragglers: Stragglers::default(),
            considered: None,
            steps: PushSteps::default(),
            is_full: false,
        }
    }

    /// The branches of `repository` that moved since they were considered, and as of when. `since`
    /// says which refs may have moved since a revision; all are read only where it does not know:
    /// there may be thousands, and each pipeline of the repository asks after each push.
    fn moved<T: ReadTables>(
        &self,
        tables: &T,
        pipeline: &Pipeline,
        repository: &RepositoryName,
        since: impl FnOnce(u64) -> Option<MovedSince>,
    ) -> Result<(Vec<MovedRef>, Revisions), TablesError> {
        let pushed: Option<Repository> = tables.get(&key(repository.as_str()))?;
        let revisions = (pipeline.revision, pushed.map(|repository| repository.revision));
        if self.considered == Some(revisions) {
            return Ok((Vec::new(), revisions));
        }
        if let (Some((of_pipeline, Some(considered))), Some(present)) =
            (self.considered, revisions.1)
            && of_pipeline == pipeline.revision
            && let Some(since) = since(considered)
        {
            // One of the two may be ahead of the other.
            return Ok((
                self.moved_among(tables, repository, &since.refs)?,
                (of_pipeline, Some(present.min(since.up_to))),
            ));
        }
        let refs: Vec<Ref> =
            tables.scan(&Scan::prefix(key(repository.as_str())), SCAN_RECORDS_MAX)?;
        let considered: Vec<ConsideredRef> =
            tables.scan(&Scan::prefix(key(self.name.as_str())), SCAN_RECORDS_MAX)?;
        Ok((moved_refs(&considered, &refs), revisions))
    }

    /// The branches with these full names that moved since they were considered.
    fn moved_among<T: ReadTables>(
        &self,
        tables: &T,
        repository: &RepositoryName,
        names: &[String],
    ) -> Result<Vec<MovedRef>, TablesError> {
        let (mut refs, mut considered) = (Vec::new(), Vec::new());
        for git_ref in names {
            refs.extend(tables.get::<Ref>(&key(repository.as_str()).then(git_ref.as_str()))?);
            considered.extend(tables.get::<ConsideredRef>(&considered_key(&self.name, git_ref))?);
        }
        Ok(moved_refs(&considered, &refs))
    }

    /// Considers the branches that moved, the default one before each other: it may move while
    /// hundreds wait. Returns whether all of them were.
    async fn consider_moved(
        &mut self,
        context: &LeaderContext,
        pipeline: &Pipeline,
    ) -> Result<bool, ReconcileError> {
        let Source::Hosted(repository) = &pipeline.source else { return Ok(true) };
        let since = |revision| context.projections().moved_refs.since(repository, revision);
        let (moved, revisions) = self.moved(&context.node.view(), pipeline, repository, since)?;
        let default = default_ref(&context.node.view(), pipeline)?;
        let mut others =
            moved.into_iter().filter(|moved| Some(&moved.git_ref) != default.as_ref()).enumerate();
        let mut considered_all = true;
        loop {
            let first =
                self.moved_among(&context.node.view(), repository, default.as_slice())?.pop();
            if let Some(first) = first
                && !self.steps.consider(context, pipeline, first).await?
            {
                return Ok(false);
            }
            let Some((number, other)) = others.next() else { break };
            if number >= BRANCHES_AT_ONCE {
                tokio::time::sleep(BRANCH_PAUSE).await;
            }
            considered_all &= self.steps.consider(context, pipeline, other).await?;
        }
        if considered_all {
            self.considered = Some(revisions);
        }
        Ok(considered_all)
    }

    /// Takes a push that is refused while too many builds are open for one that is to be considered
    /// again. It is no failure of the actor, which would forget for how long stragglers have
    /// waited.
    fn unless_full(
        &mut self,
        considered: Result<bool, ReconcileError>,
    ) -> Result<bool, ReconcileError> {
        let refusal = match &considered {
            Err(ReconcileError::Propose(ProposeError::Rejected(
                refusal @ Rejection::TooManyOpenBuilds { .. },
            ))) => Some(refusal),
            _ => None,
        };
        let was_full = std::mem::replace(&mut self.is_full, refusal.is_some());
        let Some(refusal) = refusal else { return considered };
        if !was_full {
            tracing::warn!(pipeline = %self.name, %refusal, "push waits until builds have ended");
        }
        Ok(false)
    }
}

impl Reconciler for PipelineReconciler {
    const NAME: &'static str = ACTOR;

    fn span(&self) -> tracing::Span {
        tracing::info_span!("reconcile", pipeline = %self.name)
    }

    async fn reconcile(&mut self, context: &LeaderContext) -> Result<Requeue, ReconcileError> {
        let pipeline: Option<Pipeline> = context.node.view().get(&key(self.name.as_str()))?;
        let Some(pipeline) = pipeline else { return Ok(Requeue::Done) };
        // Where it fails, stragglers do not wait for it.
        let considered = self.consider_moved(context, &pipeline).await;
        let considered = self.unless_full(considered);
        let NextSteps { actions, is_more_expected } =
            self.stragglers.next(&context.node.view(), &self.name)?;
        for action in actions {
            context.propose(Self::NAME, action).await?;
        }
        let mut warm_for = None;
        if let Some((at, stop)) = next_warm_stop(&context.node.view(), &self.name)? {
            let left = at.since(Timestamp(swell_system::clock::unix_ms())).as_duration();
            if left.is_zero() {
                context.propose(Self::NAME, stop).await?;
            }
            warm_for = Some(left);
        }
        Ok(match considered? {
            _ if is_more_expected => Requeue::After(STRAGGLERS_EVERY),
            true => warm_for.map_or(Requeue::OnChange, Requeue::After),
            false => Requeue::After(RETRY_AFTER),
        })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use swell_model::{
        apply::testing::{World, commit, name},
        command::{PipelineAction, RepositoryAction},
        event::Subject,
        pipeline::Retention,
        repository::RefUpdate,
        tables::Tables,
    };

    fn create_pipeline() -> PipelineAction {
        PipelineAction::Create {
            name: name("shop"),
            source: Source::Hosted(name("code")),
            file: "swell.toml".into(),
            concurrency: 1,
            supersede: true,
            retention: Retention::default(),
        }
    }

    /// A world with the pipeline `shop` of the repository `code`.
    fn world() -> World {
        let mut world = World::new();
        world.ok(RepositoryAction::Create { name: name("code"), default_branch: "main".into() });
        world.ok(create_pipeline());
        world
    }

    fn push(branch: &str) -> RepositoryAction {
        let updates = vec![RefUpdate {
            name: format!("refs/heads/{branch}"),
            old: None,
            new: Some(commit(1)),
            is_forced: false,
        }];
        RepositoryAction::Push { repository: name("code"), updates, bundle: None }
    }

    #[test]
    fn push_that_waits_for_open_builds_to_end_is_no_failure() {
        let mut reconciler = PipelineReconciler::new(name("shop"));
        let refused = |rejection| Err(ReconcileError::Propose(ProposeError::Rejected(rejection)));
        let full =
            Rejection::TooManyOpenBuilds { subject: Subject::Pipeline(name("shop")), max: 1000 };
        assert!(
            matches!(reconciler.unless_full(refused(full)), Ok(false)),
            "it is to be considered again"
        );
        assert!(
            reconciler
                .unless_full(refused(Rejection::NotFound(Subject::Pipeline(name("shop")))))
                .is_err()
        );
        assert!(matches!(reconciler.unless_full(Ok(true)), Ok(true)));
    }

    #[test]
    fn push_costs_a_look_at_the_refs_that_it_moved() {
        let mut world = world();
        world.ok(push("a"));
        let mut reconciler = PipelineReconciler::new(name("shop"));
        let all = |_| panic!("nothing was considered yet");
        let pipeline: Pipeline = world.get(key("shop"));
        let (moved, revisions) =
            reconciler.moved(&world.tables, &pipeline, &name("code"), all).unwrap();
        assert_eq!(moved.len(), 1);
        reconciler.considered = Some(revisions);
        // It would be found if all refs were read.
        let found: Ref = world.get(key("code").then("refs/heads/a"));
        world.tables.put(&Ref { name: "refs/heads/b".into(), ..found }).unwrap();
        world.ok(push("c"));
        let pushed = world.index;
        world.ok(push("d"));
        let since = |revision| {
            assert_eq!(Some(revision), revisions.1);
            Some(MovedSince { refs: vec!["refs/heads/c".into()], up_to: pushed })
        };
        let (moved, revisions) =
            reconciler.moved(&world.tables, &pipeline, &name("code"), since).unwrap();
        assert_eq!(
            moved.iter().map(|moved| moved.git_ref.as_str()).collect::<Vec<_>>(),
            ["refs/heads/c"]
        );
        assert_eq!(revisions.1, Some(pushed), "what was pushed since is still to be considered");
    }

    #[test]
    fn refs_are_compared_again_only_after_a_push_or_a_change_of_the_pipeline() {
        let mut world = world();
        let mut reconciler = PipelineReconciler::new(name("shop"));
        // How many branches moved; they all count as considered then.
        let mut moved = |world: &World| {
            let (moved, revisions) = reconciler
                .moved(&world.tables, &world.get(key("shop")), &name("code"), |_| None)
                .unwrap();
            reconciler.considered = Some(revisions);
            moved.len()
        };
        world.ok(push("a"));
        assert_eq!(moved(&world), 1);
        // It would be found if refs were read.
        let found: Ref = world.get(key("code").then("refs/heads/a"));
        world.tables.put(&Ref { name: "refs/heads/b".into(), ..found }).unwrap();
        assert_eq!(moved(&world), 0);
        world.ok(push("c"));
        assert_eq!(moved(&world), 3);
        world.ok(PipelineAction::Remove { name: name("shop") });
        world.ok(create_pipeline());
        assert_eq!(moved(&world), 3, "a new pipeline of the same name has considered none");
    }
}
