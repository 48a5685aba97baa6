//! The actor of one pipeline. It considers each push to the pipeline's repository.
//! `rules::source::push` decides which pushes are built.

use std::time::Duration;

use crate::{
    pushes::{
        push_steps::{ACTOR, BRANCH_PAUSE, BRANCHES_AT_ONCE, PushSteps},
        tag_steps::TagSteps,
    },
    reconcile::{
        leader_context::LeaderContext,
        reconciler::{ReconcileError, Reconciler, Requeue},
    },
};
use swell_projections::moved_refs::MovedSince;
use swell_records::{
    pipeline::{ConsideredRef, Pipeline, Source, considered_key},
    rejection::Rejection,
    repository::{Ref, Repository},
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, TablesError, key},
    trigger::default_ref,
};
use swell_rules::source::{
    push::{MovedRef, moved_refs},
    tags::{predates, tag_name},
};
use swell_values::ids::{PipelineName, RepositoryName};
use swell_wire::interfaces::ProposeError;

/// Delay before a push that could not be read is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The revisions of a pipeline and of its hosted repository. While both are unchanged, no branch
/// has moved or been forgotten.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Revisions {
    pipeline: u64,
    repository: Option<u64>,
}

/// Reconciles one pipeline.
pub(crate) struct PipelineReconciler {
    name: PipelineName,
    /// The revisions at which every branch had been considered.
    considered: Option<Revisions>,
    steps: PushSteps,
    tag_steps: TagSteps,
    /// Whether a push waits for open builds to end.
    is_full: bool,
}

impl PipelineReconciler {
    pub fn new(name: PipelineName) -> Self {
        Self {
            name,
            considered: None,
            steps: PushSteps::default(),
            tag_steps: TagSteps::default(),
            is_full: false,
        }
    }

    /// Returns the branches of `repository` that moved since they were last considered, and the
    /// revisions for which the result holds.
    ///
    /// `since` returns the refs that may have moved since a revision. All refs are read only if it
    /// does not know, because there may be thousands, and every pipeline of the repository calls
    /// this after every push.
    fn moved<T: ReadTables>(
        &self,
        tables: &T,
        pipeline: &Pipeline,
        repository: &RepositoryName,
        since: impl FnOnce(u64) -> Option<MovedSince>,
    ) -> Result<(Vec<MovedRef>, Revisions), TablesError> {
        let pushed: Option<Repository> = tables.get(&key(repository.as_str()))?;
        let revisions = Revisions {
            pipeline: pipeline.revision,
            repository: pushed.map(|repository| repository.revision),
        };
        if self.considered == Some(revisions) {
            return Ok((Vec::new(), revisions));
        }
        if let Some(before) = self.considered
            && before.pipeline == pipeline.revision
            && let Some(considered) = before.repository
            && let Some(present) = revisions.repository
            && let Some(since) = since(considered)
        {
            // Either the projection or the view may be ahead, so use the lower revision.
            return Ok((
                self.moved_among(tables, repository, &since.refs)?,
                Revisions { repository: Some(present.min(since.up_to)), ..revisions },
            ));
        }

        let mut refs: Vec<Ref> =
            tables.scan(&Scan::prefix(key(repository.as_str())), SCAN_RECORDS_MAX)?;
        refs.retain(|found| !predates(found, pipeline));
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
        let mut refs = Vec::new();
        let mut considered = Vec::new();
        for git_ref in names {
            refs.extend(tables.get::<Ref>(&key(repository.as_str()).then(git_ref.as_str()))?);
            considered.extend(tables.get::<ConsideredRef>(&considered_key(&self.name, git_ref))?);
        }
        Ok(moved_refs(&considered, &refs))
    }

    /// Considers the branches that moved, and returns whether all of them were considered. The
    /// default branch is checked again before every other branch, because it may move while
    /// hundreds of others wait.
    async fn consider_moved(
        &mut self,
        context: &LeaderContext,
        pipeline: &Pipeline,
    ) -> Result<bool, ReconcileError> {
        let Source::Hosted(repository) = &pipeline.source else { return Ok(true) };
        let since = |revision| context.projections().moved_refs.since(repository, revision);
        let (moved, revisions) = self.moved(&context.node.view(), pipeline, repository, since)?;
        let default = default_ref(&context.node.view(), pipeline)?;
        let (tags, moved): (Vec<_>, Vec<_>) =
            moved.into_iter().partition(|moved| tag_name(&moved.git_ref).is_some());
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

        considered_all &= self.consider_tags(context, pipeline, repository, tags).await?;
        if considered_all {
            self.considered = Some(revisions);
        }
        Ok(considered_all)
    }

    /// Considers the tags that may have moved, and returns whether all of them were considered.
    async fn consider_tags(
        &mut self,
        context: &LeaderContext,
        pipeline: &Pipeline,
        repository: &RepositoryName,
        tags: Vec<MovedRef>,
    ) -> Result<bool, ReconcileError> {
        if tags.is_empty() {
            return Ok(true);
        }
        match context.pushes.peel(repository, tags).await {
            Ok(tags) => self.tag_steps.consider(context, pipeline, tags).await,
            Err(error) => {
                tracing::warn!(%repository, %error, "failed to read pushed tags");
                Ok(false)
            }
        }
    }

    /// If a push was refused because too many builds are open, treats it as one to consider again
    /// later. That is no failure of the actor.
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
        let considered = self.consider_moved(context, &pipeline).await;
        let is_done = self.unless_full(considered)?;
        Ok(if is_done { Requeue::OnChange } else { Requeue::After(RETRY_AFTER) })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use swell_records::{
        pipeline::{PipelineAction, Retention},
        repository::{RefUpdate, RepositoryAction},
        tables::Tables,
    };
    use swell_rules::testing::{World, commit};
    use swell_values::{subject::Subject, testing::name};

    fn create_pipeline() -> PipelineAction {
        PipelineAction::Create {
            name: name("shop"),
            source: Source::Hosted(name("code")),
            file: "swell.toml".into(),
            concurrency: 1,
            supersede: true,
            retention: Retention::default(),
            team: None,
        }
    }

    /// A world with the pipeline `shop` of the repository `code`.
    fn world() -> World {
        let mut world = World::new();
        world.ok(RepositoryAction::Create {
            name: name("code"),
            default_branch: "main".into(),
            team: None,
        });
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
        // This change would be found if all refs were read.
        let found: Ref = world.get(key("code").then("refs/heads/a"));
        world.tables.put(&Ref { name: "refs/heads/b".into(), ..found }).unwrap();
        world.ok(push("c"));

        let pushed = world.index;
        world.ok(push("d"));
        let since = |revision| {
            assert_eq!(Some(revision), revisions.repository);
            Some(MovedSince { refs: vec!["refs/heads/c".into()], up_to: pushed })
        };
        let (moved, revisions) =
            reconciler.moved(&world.tables, &pipeline, &name("code"), since).unwrap();
        assert_eq!(
            moved.iter().map(|moved| moved.git_ref.as_str()).collect::<Vec<_>>(),
            ["refs/heads/c"]
        );
        assert_eq!(
            revisions.repository,
            Some(pushed),
            "what was pushed since is still to be considered"
        );
    }

    #[test]
    fn refs_are_compared_again_only_after_a_push_or_a_change_of_the_pipeline() {
        let mut world = world();
        let mut reconciler = PipelineReconciler::new(name("shop"));
        // Returns how many branches moved, and marks them all as considered.
        let mut moved = |world: &World| {
            let (moved, revisions) = reconciler
                .moved(&world.tables, &world.get(key("shop")), &name("code"), |_| None)
                .unwrap();
            reconciler.considered = Some(revisions);
            moved.len()
        };

        world.ok(push("a"));
        assert_eq!(moved(&world), 1);
        // This change would be found if any refs were read.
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
