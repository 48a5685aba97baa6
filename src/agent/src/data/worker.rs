//! The worker of one volume. It follows the orders, does one job at a time, and sends the WAL
//! beside that.
//!
//! The session's list is only a hint, because its server may lag. What counts is the answer to
//! `spec`, so nothing of a transfer is removed until a server has said that it has ended.

use std::{sync::Arc, time::Duration};

use reqwest::StatusCode;
use tokio::{
    sync::watch,
    task::spawn_blocking,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    client::path_of, error::DataError, install, jobs, lanes::Lanes, places::Places, postgres,
    site::Site,
};
use crate::{
    context::Context,
    delivery::calls::{Refused, call},
};
use swell_records::data::{Job, JobReport, VolumeKey, Work};
use swell_system::{backoff::Backoff, crash};
use swell_wire::data::{AssignedVolume, VolumeSpec};

/// The time after which the orders are fetched again although the list has not changed.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(30);
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// The newest orders. The channel closes when the target is no longer a worker of the volume.
type Specs = watch::Receiver<Option<VolumeSpec>>;

#[derive(Clone)]
pub(super) struct Worker {
    pub context: Arc<Context>,
    pub volume: VolumeKey,
    pub lanes: Arc<Lanes>,
}

impl Worker {
    /// Works until the target has nothing more to do for the volume, and then removes its files.
    pub async fn run(self) {
        self.recover().await;
        let (newest, specs) = watch::channel(None);
        tokio::join!(self.follow(newest), self.do_jobs(specs.clone()), self.send_wal(specs));
        self.recover().await;
        self.clear(Places::clear_all).await;
    }

    /// Fetches the orders whenever they may have changed, until there are none.
    async fn follow(&self, newest: watch::Sender<Option<VolumeSpec>>) {
        let mut assigned = self.context.assigned_volumes.subscribe();
        let revision_in = |list: &Vec<AssignedVolume>| {
            list.iter().find(|listed| listed.volume == self.volume).map(|listed| listed.revision)
        };
        loop {
            let seen = revision_in(&assigned.borrow_and_update());
            match call(&self.context.servers, &path_of(&self.volume, "spec"), &()).await {
                Ok(spec) => drop(newest.send_replace(Some(spec))),
                Err(Refused { status: StatusCode::CONFLICT, .. }) => return,
                Err(Refused { detail, .. }) => tracing::warn!(detail, "failed to get orders"),
            }
            timeout(ASK_AGAIN_AFTER, assigned.wait_for(|list| revision_in(list) != seen))
                .await
                .ok();
        }
    }

    async fn do_jobs(&self, mut specs: Specs) {
        // Orders that were fetched just before a report may arrive after it.
        let mut ended = None;
        while specs.changed().await.is_ok() {
            let Some(spec) = specs.borrow_and_update().clone() else { continue };
            let transfer = spec.orders.transfer;
            self.clear(move |places| jobs::clear_transfers(places, transfer)).await;

            let job = spec.orders.job.clone().filter(|job| Some(job) != ended.as_ref());
            let Some(job) = job else { continue };
            if self.do_job(&spec, &job, specs.clone()).await {
                ended = Some(job);
            }
            self.recover().await;
            self.clear(move |places| jobs::clear_transfers(places, transfer)).await;
        }
    }

    /// Does `job` and reports on it, unless it is abandoned first. Returns whether the servers have
    /// taken the report.
    async fn do_job(&self, spec: &VolumeSpec, job: &Job, specs: Specs) -> bool {
        let work = async |cancel: CancellationToken| {
            let Some(report) = self.carry_out(spec, job, &cancel).await else { return false };
            crash::point("agent::data_job_ended");
            cancel.run_until_cancelled(self.report(job, report)).await.unwrap_or(false)
        };
        while_wanted(specs, |spec| spec.orders.job.as_ref() == Some(job), work).await
    }

    /// Returns the report on `job`. None if it was abandoned.
    async fn carry_out(
        &self,
        spec: &VolumeSpec,
        job: &Job,
        cancel: &CancellationToken,
    ) -> Option<JobReport> {
        let service = spec.orders.release.services.get(&spec.orders.service);
        let has_dumps = service.is_some_and(|it| !it.settings.backup.command.is_empty());
        let turn = self.lanes.turn(&self.volume.deployment.pipeline, &job.work, has_dumps);
        let _turn = cancel.run_until_cancelled(turn).await?;

        let mut backoff = BACKOFF;
        loop {
            // A job may end itself through its token, and must then still be reported.
            let site = self.site(spec, cancel.child_token());
            let work = job.work.clone();
            match blocking(move || jobs::carry_out(&site, &work)).await {
                _ if cancel.is_cancelled() => return None,
                Ok(report) => return Some(report),
                Err(error) if !matches!(job.work, Work::Install { .. }) => {
                    return Some(error.into());
                }
                Err(error) => tracing::error!(%error, "failed to install data, trying again"),
            }
            cancel.run_until_cancelled(sleep(backoff.next_delay())).await?;
        }
    }

    /// Returns whether the servers have taken `report`, or else a report of why they refused it.
    async fn report(&self, job: &Job, report: JobReport) -> bool {
        tracing::info!(job = job.number, ?report, "job ended");
        let path = path_of(&self.volume, "report");
        let send = async |report: &JobReport| {
            call::<()>(&self.context.servers, &path, &(job.number, report)).await
        };
        let Err(Refused { detail, .. }) = send(&report).await else { return true };
        tracing::warn!(job = job.number, detail, "the servers refused a report");
        let failure = DataError::other(format!("the servers refused the snapshot: {detail}"));
        matches!(report, JobReport::Stored { .. }) && send(&failure.into()).await.is_ok()
    }

    async fn send_wal(&self, mut specs: Specs) {
        let has_wal = |spec: &VolumeSpec| !spec.orders.wal.is_empty();
        while specs.changed().await.is_ok() {
            let Some(spec) = specs.borrow_and_update().clone().filter(has_wal) else { continue };
            // The stream follows the chains by itself, but not the release and its binding.
            let is_wanted =
                |newer: &VolumeSpec| has_wal(newer) && newer.orders.release == spec.orders.release;
            let stream = async |cancel| {
                let site = self.site(&spec, cancel);
                if let Err(error) = spawn_blocking(move || postgres::stream_wal(&site)).await {
                    tracing::error!(%error, "the stream of the WAL panicked");
                }
            };
            while_wanted(specs.clone(), is_wanted, stream).await;
        }
    }

    /// Cleans up after a job, however it has ended. Nothing else can be done with data that is half
    /// installed, so this returns only when it is whole.
    async fn recover(&self) {
        self.clear(jobs::clear_job).await;
        let mut backoff = BACKOFF;
        loop {
            let Self { context, volume, .. } = self.clone();
            let Err(error) = blocking(move || install::complete(&context, &volume)).await else {
                return;
            };
            tracing::error!(%error, "failed to install data, keeping its services stopped");
            sleep(backoff.next_delay()).await;
        }
    }

    /// Removes files. After a failure, the next job or the next agent tries again.
    async fn clear(&self, remove: impl FnOnce(&Places) -> Result<(), DataError> + Send + 'static) {
        let places = Places::of(&self.context, &self.volume);
        if let Err(error) = blocking(move || remove(&places)).await {
            tracing::warn!(%error, "failed to remove the files of a job");
        }
    }

    fn site(&self, spec: &VolumeSpec, cancel: CancellationToken) -> Site {
        Site::new(Arc::clone(&self.context), self.volume.clone(), spec.clone(), cancel)
    }
}

/// Runs `work` to its end. Its token is canceled when the orders no longer want it, or when this
/// future is dropped.
async fn while_wanted<T, F: Future<Output = T>>(
    mut specs: Specs,
    is_wanted: impl Fn(&VolumeSpec) -> bool,
    work: impl FnOnce(CancellationToken) -> F,
) -> T {
    let cancel = CancellationToken::new();
    let _on_drop = cancel.clone().drop_guard();
    let mut work = std::pin::pin!(work(cancel.clone()));
    let unwanted = async {
        specs.wait_for(|spec| !spec.as_ref().is_some_and(&is_wanted)).await.ok();
    };
    tokio::select! {
        ended = &mut work => return ended,
        () = unwanted => cancel.cancel(),
    }
    work.await
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, DataError> + Send + 'static,
) -> Result<T, DataError> {
    let span = tracing::Span::current();
    spawn_blocking(move || span.in_scope(work)).await.map_err(|error| {
        DataError::other(format!("the agent has a defect ({error}); report it with its log"))
    })?
}
