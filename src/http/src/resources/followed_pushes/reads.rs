//! Reads what became of a push, as far as its pusher may know. The rights are loaded again for each
//! read, because they can change while a push is followed.

use std::sync::Arc;

use axum::{Json, extract::State};
use serde_json::json;

use crate::{
    app::{App, existing},
    enforcement::service_output,
    input::At,
    problem::Problem,
    resources::{builds, new_errors, rollouts},
};
use swell_api::{
    event::EventView,
    pipeline::skipped_push,
    progress::{
        failure_details::new_error,
        resource::{FollowedResource, refusal_line},
    },
    rollout::RolloutView,
};
use swell_raft::View;
use swell_records::{
    build::BuildByCommit,
    event::EventKind,
    pipeline::{ConsideredRef, Pipeline, considered_key},
    rejection::Rejection,
    repository::CommitId,
    rollout::Purpose,
    tables::{ReadTables as _, key},
};
use swell_repositories::{FoundCommit, PushedRef};
use swell_rules::authorization::access::{Permission, Resource, Rights};
use swell_values::{
    ids::{BuildId, ReleaseId, RolloutId},
    principal::Principal,
    subject::Subject,
};

/// How many of a pipeline's newest rollouts, and of a release's events, are searched.
const SEARCHED_MAX: usize = 100;

/// What a pipeline has made of a push.
pub enum Considered {
    NotYet,
    Skipped(&'static str),
    Built(BuildId),
}

/// A build or a rollout.
#[derive(Clone, Copy)]
pub enum Work {
    Build(BuildId),
    Rollout(RolloutId),
}

/// The cluster, as one pusher sees it.
pub struct Reads {
    pub app: App,
    pub pusher: Principal,
}

impl Reads {
    /// The pusher's rights. Fails unless they cover `subject`.
    fn rights_to(&self, subject: Subject) -> Result<Arc<Rights>, Problem> {
        self.app.read_here(|view| {
            let rights = Rights::load(view, &self.pusher)?;
            if !rights.sees(view, &subject)? {
                return Err(Rejection::NotFound(subject).into());
            }
            Ok(Arc::new(rights))
        })
    }

    /// The commit that was pushed, which for an annotated tag is not the ref's own value.
    pub async fn commit_of(&self, pushed: &PushedRef) -> Result<CommitId, Problem> {
        let subject = || Subject::Pipeline(pushed.pipeline.clone());
        let read = |view: &View| existing(view, &key(pushed.pipeline.as_str()), subject);
        let pipeline: Pipeline = self.app.read_here(read)?;
        let found = FoundCommit { commit: pushed.object.clone(), git_ref: pushed.git_ref.clone() };
        Ok(builds::peeled(&self.app, &pipeline, found).await?.commit)
    }

    pub fn considered(&self, pushed: &PushedRef, commit: &CommitId) -> Result<Considered, Problem> {
        let PushedRef { pipeline, git_ref, .. } = pushed;
        self.rights_to(Subject::Pipeline(pipeline.clone()))?;
        self.app.read_here(|view| {
            // The commit may have a build from an earlier push, so that counts only once the leader
            // has considered this one.
            let considered: Option<ConsideredRef> = view.get(&considered_key(pipeline, git_ref))?;
            let Some(considered) = considered.filter(|it| it.commit == *commit) else {
                return Ok(Considered::NotYet);
            };
            if let Some(reason) = considered.skipped {
                return Ok(Considered::Skipped(skipped_push::why(reason)));
            }
            let newest: Option<BuildByCommit> =
                view.get(&BuildByCommit::key_of(pipeline, commit, git_ref))?;
            Ok(newest.map_or(Considered::NotYet, |newest| Considered::Built(newest.build)))
        })
    }

    /// The view of `work`, as the API would give it to the pusher.
    pub async fn view(&self, work: Work) -> Result<FollowedResource, Problem> {
        let app = &self.app;
        let waits = Arc::clone(&app.waits);
        match work {
            Work::Build(id) => {
                self.rights_to(Subject::Build(id))?;
                let build = builds::live_or_archived(app, id).await?;
                app.read(move |view| Ok(builds::full(view, &waits, build)?.into())).await
            }
            Work::Rollout(id) => {
                let rights = self.rights_to(Subject::Rollout(id))?;
                let rollout = rollouts::live_or_archived(app, id).await?;
                let measured = rollouts::measured(app, &rollout).await?;
                let read = app.read(move |view| {
                    let whole = rollouts::full(view, &waits, &rollout, measured.as_ref())?;
                    let readable = service_output::readable_part(view, &rights, json!(whole));
                    serde_json::from_value::<RolloutView>(readable).map_err(Problem::internal)
                });
                Ok(read.await?.into())
            }
        }
    }

    /// The deploys of `release`, oldest first.
    pub async fn deploys_of(&self, release: &ReleaseId) -> Result<Vec<RolloutId>, Problem> {
        let rights = self.rights_to(Subject::Release(release.clone()))?;
        let pipeline = Some(release.pipeline.clone());
        let newest = rollouts::newest(&self.app, &rights, pipeline, None, None, None, SEARCHED_MAX);
        let mut found = newest.await?.items;
        found.retain(|it| it.release == *release && it.purpose == Purpose::Deploy);
        Ok(found.iter().rev().map(|rollout| rollout.id).collect())
    }

    /// One line for each automatic deploy of `release` that was refused.
    pub async fn refusals_of(&self, release: &ReleaseId) -> Result<String, Problem> {
        let subject = Subject::Release(release.clone());
        let rights = self.rights_to(subject.clone())?;
        let store = self.app.node.events();
        let release = release.to_string();
        let read = self.app.read(move |view| {
            let events = store.by_subject(&subject, None, false, SEARCHED_MAX);
            let mut events = events.map_err(Problem::internal)?;
            let hidden = rights.hidden_events(view, &events)?;
            events.retain(|it| {
                it.kind == EventKind::ReleaseDeploySkipped && !hidden.contains(&it.seq)
            });

            let line = |EventView { data, why, .. }: EventView| {
                let environment = data.get("environment").map_or("", String::as_str);
                refusal_line(&release, environment, &why.unwrap_or_default())
            };
            Ok(events.into_iter().map(EventView::from).map(line).collect())
        });
        read.await
    }

    /// The errors that began with `rollout`, if the pusher may read the output of its services.
    pub async fn new_errors(&self, rollout: &RolloutView) -> Result<String, Problem> {
        let id: RolloutId = rollout.id.parse().map_err(Problem::internal)?;
        let subject = Subject::Rollout(id);
        let rights = self.rights_to(subject.clone())?;
        let may_read = self.app.read_here(|view| match Resource::of(view, &subject)? {
            Some(deployment) => Ok(rights.allows(view, Permission::ReadOutput, &deployment)?),
            None => Ok(false),
        })?;
        if !may_read {
            return Ok(String::new());
        }
        let Json(found) = new_errors::get(State(self.app.clone()), At(id)).await?;
        Ok(found.errors.iter().map(|error| new_error(rollout, error)).collect())
    }
}
