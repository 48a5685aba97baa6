//! The second half of `swell setup --restore`: brings back the data, the accessories and the
//! releases that ran on the lost machine. It uses only the API, and decides each step by the
//! cluster's state, so it can be repeated.

use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use super::{accessory, choose, data, deploy, setup_restore::RestoreRecord};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    follow::{FollowedResource, ResourceKind, follow},
    human,
    input::parse,
};
use swell_api::{
    data::{CreateRestore, VolumeFilter, VolumeView},
    fleet::{
        DeploymentView, accessory::CreateAccessoryRollout, lifecycle::DryRun,
        services::MoveInstance,
    },
    rollout::requests::CreateRollout,
};
use swell_client::{Answer, Client, Request, api};
use swell_records::{data::Stage, placement::MovedData, restore::MigrationChoice};
use swell_values::{ids::PipelineName, units::Millis};

const WHY: &str = "swell setup --restore";

/// How long the targets may take to report, during which a refusal may be only for now.
const REPORTS_WITHIN: Duration = Duration::from_secs(45);
/// How long a refusal is tried again after that.
const SETTLES_WITHIN: Duration = Duration::from_secs(5);
/// A rollout that takes longer probably waits for a person.
const ROLLOUT_WITHIN: Millis = Millis::from_secs(900);

/// What became of one application.
pub struct Outcome {
    /// Such as `shop in production`.
    pub name: String,
    pub failure: Option<Failure>,
}

/// Brings back each application of the backup that no target runs, with its accessories. One that
/// fails does not keep the others from coming back.
pub async fn bring_back(
    context: &Context,
    client: &Client,
    record: RestoreRecord,
) -> Result<Vec<Outcome>> {
    let mut work = Work { context, client, record, began: Instant::now() };
    let mut outcomes = Vec::new();
    let (all, _) = Answer::unzip(choose::deployments(client, None).await?);
    for application in all.iter().filter(|it| accessory::owner(&it.pipeline) == it.pipeline) {
        let DeploymentView { pipeline, environment, .. } = application;
        let (family, volumes) = work.family(pipeline, environment).await?;
        if family.iter().any(is_down) {
            let failure = work.application(application, &family, &volumes).await.err();
            outcomes.push(Outcome { name: format!("{pipeline} in {environment}"), failure });
        }
    }
    Ok(outcomes)
}

/// Whether the backup runs a deployment, and no target does, unless by a deploy that is still open.
fn is_down(deployment: &DeploymentView) -> bool {
    deployment.detached.as_ref().is_some_and(|detached| {
        detached.backup.is_some() && (detached.running.is_empty() || deployment.rollout.is_some())
    })
}

struct Work<'a> {
    context: &'a Context,
    client: &'a Client,
    record: RestoreRecord,
    began: Instant,
}

impl Work<'_> {
    /// The deployments of an application, its accessories first, and their volumes.
    async fn family(
        &self,
        pipeline: &str,
        environment: &str,
    ) -> Result<(Vec<DeploymentView>, Vec<VolumeView>)> {
        let (mut family, _) = Answer::unzip(choose::deployments(self.client, None).await?);
        family.retain(|it| {
            accessory::owner(&it.pipeline) == pipeline && it.environment == environment
        });
        family.sort_by_key(|deployment| deployment.pipeline == pipeline);

        let filter = VolumeFilter {
            pipeline: Some(parse(pipeline)?),
            environment: Some(parse(environment)?),
            ..VolumeFilter::default()
        };
        let (mut volumes, _) =
            Answer::unzip(self.client.list_all(api::list_volumes(&filter)).await?);
        volumes.retain(|volume| volume.in_use && !volume.orphaned);
        Ok((family, volumes))
    }

    async fn application(
        &mut self,
        application: &DeploymentView,
        family: &[DeploymentView],
        volumes: &[VolumeView],
    ) -> Result<()> {
        let name = format!("{}/{}", application.pipeline, application.environment);
        let down = Vec::from_iter(family.iter().filter(|deployment| is_down(deployment)));
        let mut first_failure = None;
        for deployment in down.iter().filter(|deployment| deployment.rollout.is_none()) {
            for volume in volumes.iter().filter(|volume| volume.pipeline == deployment.pipeline) {
                first_failure = first_failure.or(self.volume(volume, &name).await.err());
            }
        }
        first_failure.map_or(Ok(()), Err)?;

        for deployment in down {
            let rollout = match &deployment.rollout {
                Some(open) => ResourceKind::Rollout.fetch(self.client, open).await?,
                None => self.start(deployment, self.record.unmigrated.contains(&name)).await?,
            };
            self.follow(rollout).await?;
        }
        Ok(())
    }

    /// Gives a volume of this machine its data back. That of another target stays as it is.
    async fn volume(&mut self, volume: &VolumeView, application: &str) -> Result<()> {
        if volume.target != self.record.name || !self.record.is_empty {
            return Ok(());
        }
        let own = volume.transfer.as_ref().filter(|it| it.started_at >= self.record.restored_at);
        let transfer = match own {
            Some(transfer) if transfer.stage == Stage::Done => return Ok(()),
            Some(transfer) if !transfer.ended => Some(transfer.clone()),
            _ if volume.exempt => return self.start_empty(volume).await,
            _ if volume.newest.is_none() => return Err(no_snapshot(volume)),
            _ => {
                let request =
                    CreateRestore { why: Some(WHY.to_owned()), ..CreateRestore::default() };
                let restore = |dry_run| api::create_restore(volume, &request, &DryRun { dry_run });
                let plan = self.patiently(|| restore(Some(true))).await?.view.plan;
                if plan.is_some_and(|plan| !plan.undone_migrations.is_empty()) {
                    self.record.unmigrated.insert(application.to_owned());
                    self.record.write()?;
                }
                self.patiently(|| restore(None)).await?.view.transfer
            }
        };
        let Some(transfer) = transfer else { return Ok(()) };

        let ended = data::follow_transfer(self.context, self.client, volume, &transfer).await?;
        let name = name_of(volume);
        if let Some(why) = ended.failure {
            let detail = format!("the restore of {name} failed: {}", human::printable(&why));
            return Err(Failure::new(Exit::Failed, "transfer_failed", detail));
        }
        let at = human::date_time(ended.moment.unwrap_or_default(), &self.context.zone);
        self.context.output.progress(format!("restored {name} as of {at}"));
        Ok(())
    }

    async fn start_empty(&self, volume: &VolumeView) -> Result<()> {
        let request = MoveInstance {
            pipeline: parse(&volume.pipeline)?,
            service: parse(&volume.service)?,
            from: Some(parse(&volume.target)?),
            to: parse(&volume.target)?,
            data: MovedData::Empty,
            why: Some(WHY.to_owned()),
            allow_data_loss: false,
        };
        self.patiently(|| api::move_instance(&volume.environment, &request)).await?;
        let name = name_of(volume);
        self.context.output.progress(format!("{name} starts empty, because of `backup = false`"));
        Ok(())
    }

    /// Starts an accessory, or deploys the release of the backup. Its migration ran before the
    /// backup, so it runs again only if the restored data `is_unmigrated`.
    async fn start(
        &self,
        deployment: &DeploymentView,
        is_unmigrated: bool,
    ) -> Result<Answer<FollowedResource>> {
        let DeploymentView { pipeline, environment, detached, .. } = deployment;
        let full_name: PipelineName = parse(pipeline)?;
        if let Some(name) = full_name.accessory() {
            let request = CreateAccessoryRollout {
                pipeline: full_name.owner(),
                name,
                environment: parse(environment)?,
                release: None,
                force: false,
                allow_empty_data: false,
                allow_older: false,
                allow_data_loss: false,
                why: Some(WHY.to_owned()),
            };
            return Ok(self.patiently(|| api::create_accessory_rollout(&request)).await?.convert());
        }

        let release = detached.as_ref().and_then(|detached| detached.backup.as_deref());
        let request = CreateRollout {
            release: release.map(parse).transpose()?,
            now: true,
            migration: Some(if is_unmigrated {
                MigrationChoice::Run
            } else {
                MigrationChoice::Skip
            }),
            why: Some(WHY.to_owned()),
            ..deploy::request(pipeline, environment)?
        };
        Ok(self.patiently(|| api::create_rollout(&request)).await?.convert())
    }

    async fn follow(&self, rollout: Answer<FollowedResource>) -> Result<()> {
        let ended = follow(self.context, self.client, rollout, Some(ROLLOUT_WITHIN), false).await?;
        let said = ended.resource.sentence();
        if ended.exit != Exit::Done {
            return Err(Failure::new(Exit::Failed, "not_deployed", said).hint("see `swell status`"));
        }
        self.context.output.progress(said);
        Ok(())
    }

    /// Sends `request` until it is accepted. The cluster refuses much until this machine's agent
    /// has said what it has.
    async fn patiently<T: DeserializeOwned>(
        &self,
        request: impl Fn() -> Request<T>,
    ) -> Result<Answer<T>> {
        let deadline = (self.began + REPORTS_WITHIN).max(Instant::now() + SETTLES_WITHIN);
        loop {
            match self.client.send(request()).await {
                Err(_) if Instant::now() < deadline => sleep(self.context.pace.retry_every).await,
                answer => return Ok(answer?),
            }
        }
    }
}

fn name_of(volume: &VolumeView) -> String {
    format!("the data of {} in {}", volume.pipeline, volume.environment)
}

fn no_snapshot(volume: &VolumeView) -> Failure {
    let VolumeView { pipeline, environment, service, .. } = volume;
    let which = format!("{pipeline} -e {environment} --service {service}");
    let detail = format!("the destination has no intact snapshot of {}", name_of(volume));
    Failure::new(Exit::Failed, "not_deployed", detail).hint(format!(
        "load a copy with `swell data import {which} FILE`, or give the data up with `swell data \
         reset {which}`; then follow the hints of `swell status`"
    ))
}
