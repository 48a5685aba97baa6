//! `/v1/agents/clones/{pipeline}/{environment}/{id}/{step}`: an agent's requests and its report
//! about a clone, which `swell_wire::clone` lists. Every step reads the latest state, and returns
//! 409 unless the agent runs that clone.

use std::time::Duration;

use axum::{body::Body, extract::State};
use futures::future::try_join_all;
use serde::Deserialize;

use super::{
    secret_deliveries::encode,
    task_attempts::decode,
    volume_content::unreadable,
    volume_work::{BODY_WITHIN, MESSAGE_BYTES_MAX, answer, receive, within},
};
use crate::{
    app::App, auth::caller::Caller, enforcement::authentication::token_of, input::At,
    problem::Problem,
};
use swell_records::{
    clone::{
        CloneAction, CloneKey, ClonePurpose, CloneRejection, CloneReport, ClonedData, ClonedVolume,
        DataClone,
    },
    data::{Source, Until, Volume, VolumeId},
    fleet::target_of,
    rejection::RuleError,
    rollout::Deployment,
};
use swell_rules::workload::data::clones::{orders_for, secrets_for, volume_orders};
use swell_snapshots::lost;
use swell_values::{
    digest::Digest,
    ids::{CloneId, DeploymentId, EnvironmentName, PipelineName, ReleaseId},
    principal::Principal,
};
use swell_wire::{
    clone::{CloneSpec, ClonedVolumeSpec},
    data::VolumeSpec,
    interfaces::{Proposal, Proposer as _},
};

/// The longest time for one step.
const STEP_WITHIN: Duration = Duration::from_secs(120);

/// The last segment of the path.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Step {
    Spec,
    Secrets,
    Get,
    Requests,
    Report,
}

/// The path parameters.
#[derive(Deserialize)]
pub struct StepPath {
    pipeline: PipelineName,
    environment: EnvironmentName,
    id: CloneId,
    step: Step,
}

/// Handles one step.
pub async fn step(
    State(app): State<App>,
    Caller(by): Caller,
    At(StepPath { pipeline, environment, id, step }): At<StepPath>,
    body: Body,
) -> Result<Vec<u8>, Problem> {
    // The state is read after the body, so that a slow sender cannot act on a clone that has ended.
    let body = within(BODY_WITHIN, receive(&app, body, MESSAGE_BYTES_MAX)).await?;
    let key = CloneKey { deployment: DeploymentId::new(&pipeline, &environment), id };
    let worker = Worker::of(app, by, key).await?;
    within(STEP_WITHIN, worker.handle(step, body)).await
}

/// The agent that runs a clone.
struct Worker {
    app: App,
    by: Principal,
    clone: DataClone,
}

impl Worker {
    /// Any other agent gets the same answer, whether the clone exists or not.
    async fn of(app: App, by: Principal, key: CloneKey) -> Result<Self, Problem> {
        let grant = token_of(&app, &by)?.grant;
        let found = app.read_latest(move |view| {
            let found = target_of(view, &grant)?.zip(DataClone::load(view, &key)?);
            found.filter(|(target, clone)| clone.worker() == Some(*target)).ok_or_else(not_worker)
        });
        let (_, clone) = found.await?;
        Ok(Self { app, by, clone })
    }

    async fn handle(self, step: Step, body: Vec<u8>) -> Result<Vec<u8>, Problem> {
        match step {
            Step::Spec => answer(&self.spec().await?),
            Step::Secrets => self.secrets(decode(&body)?).await,
            Step::Get => self.get(decode(&body)?).await,
            Step::Requests => self.requests().await,
            Step::Report => answer(&self.report(decode(&body)?).await?),
        }
    }

    async fn spec(&self) -> Result<CloneSpec, Problem> {
        let clone = self.clone.clone();
        let orders = self.app.read(move |view| Ok(orders_for(view, &clone)?)).await?;
        let mut volumes = Vec::new();
        for cloned in &self.clone.volumes {
            volumes.push(self.volume_spec(cloned).await?);
        }
        Ok(CloneSpec { orders, volumes })
    }

    async fn volume_spec(&self, cloned: &ClonedVolume) -> Result<ClonedVolumeSpec, Problem> {
        let volume = cloned.volume.clone();
        let orders = self.app.read(move |view| {
            let volume = Volume::load(view, &volume)?.ok_or_else(not_worker)?;
            Ok(volume_orders(view, &volume)?)
        });
        let key = self.app.snapshots.of(cloned.volume.id).key().to_bytes();
        let source = match &cloned.data {
            ClonedData::Snapshot(source) if self.clone.purpose == ClonePurpose::BackupTest => {
                Some(self.as_backed_up(cloned.volume.id, source).await?)
            }
            ClonedData::Snapshot(source) => Some(source.clone()),
            _ => None,
        };
        Ok(ClonedVolumeSpec {
            volume: cloned.volume.clone(),
            holds_schema: cloned.holds_schema,
            source,
            spec: VolumeSpec { orders: orders.await?, key },
        })
    }

    /// `source` with as much of its WAL as the destination lists, which is usually a little less
    /// than the servers have. If it lists no such snapshot, the missing objects will show that.
    async fn as_backed_up(&self, volume: VolumeId, source: &Source) -> Result<Source, Problem> {
        let catalog = self.destination()?.catalog(volume).await.map_err(Problem::internal)?;
        let listed = catalog.as_ref().and_then(|catalog| catalog.snapshot(source.snapshot));
        Ok(listed.map_or_else(|| source.clone(), |snapshot| Source::of(snapshot, Until::End)))
    }

    fn destination(&self) -> Result<&swell_backup::DestinationAccess, Problem> {
        self.app.destination.as_ref().ok_or_else(not_worker)
    }

    async fn secrets(self, release: ReleaseId) -> Result<Vec<u8>, Problem> {
        let Self { app, clone, .. } = self;
        let granted = app.read(move |view| Ok(secrets_for(view, &clone, &release)?)).await?;
        let reads: Vec<_> = granted.iter().map(|one| app.secrets.value(one)).collect();
        encode(&granted, try_join_all(reads).await?)
    }

    /// A test of a backup reads only from the destination.
    async fn get(&self, (volume, digest): (VolumeId, Digest)) -> Result<Vec<u8>, Problem> {
        if !self.clone.volumes.iter().any(|cloned| cloned.volume.id == volume) {
            return Err(not_worker());
        }
        let store = self.app.snapshots.of(volume);
        let object = if self.clone.purpose == ClonePurpose::BackupTest {
            let read = self.destination()?.read(digest).await.map_err(Problem::internal)?;
            // The destination has the objects of all volumes, and the cluster's own backups.
            read.filter(|object| object.starts_with(&store.key().prefix()))
        } else {
            store.read(digest).await.map_err(unreadable)?
        };
        object.ok_or_else(|| unreadable(lost(digest)))
    }

    async fn requests(&self) -> Result<Vec<u8>, Problem> {
        if !matches!(self.clone.purpose, ClonePurpose::Rehearsal(_)) {
            return Err(not_worker());
        }
        answer(&self.app.sessions.recorded_requests(self.clone.key.deployment.clone()).await)
    }

    async fn report(self, report: CloneReport) -> Result<(), Problem> {
        let Self { app, by, clone } = self;
        let id = clone.key.deployment.clone();
        let recent = app.sessions.recent_traffic(Some(id.pipeline.clone())).await;
        let deployment = app.read(move |view| Ok(Deployment::load(view, &id)?)).await?;
        let action = CloneAction::Report {
            clone: clone.key,
            report: Box::new(report),
            requests_per_minute: recent.last_minute(&deployment).requests,
        };
        app.node.propose(Proposal::new(action, by)).await?;
        Ok(())
    }
}

fn not_worker() -> Problem {
    RuleError::from(CloneRejection::NotWorker).into()
}
