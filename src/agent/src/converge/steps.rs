//! Carries out each step on the disk and on processes. Every step is safe to repeat after an
//! interruption at any point.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use tokio_util::sync::CancellationToken;

use super::{
    disk::{blocking, ignore_missing, remove_shim},
    parking,
    pipeline::{Event, Pipeline, StepError},
};
use crate::{
    config::options::backoff_ms,
    decide::{self, Fault, Observed, Process, Step},
    delivery::{
        deliver::{self, DeliverError},
        secrets::{self, Delivery},
    },
    processes::{
        failure_details::{self, LastSeen, UploadedOutput},
        listeners,
        watch::Watcher,
    },
    state::{
        ballast,
        journal::{Departure, Instance, Journal, Role},
    },
};
use swell_pipeline_file::{Oversize, Start};
use swell_records::fleet::observation::TargetFailure;
use swell_system::{files::failed, removal::remove_tree};
use swell_values::{digest::Digest, ids::ReleaseId};
use swell_wire::desired::DesiredRelease;

/// How long the report of a failure waits for the upload of its output.
const UPLOAD_DELAYS_REPORT_MAX: Duration = Duration::from_secs(2);

impl Pipeline {
    /// Takes one step.
    pub(super) async fn take(&mut self, step: Step) -> Result<(), StepError> {
        let data = self.context.data_dir.clone();
        let may_remove = decide::may_use_ballast(&self.view(), &step);
        if let Ok(Err(error)) =
            tokio::task::spawn_blocking(move || ballast::adjust(&data, may_remove)).await
        {
            tracing::warn!(deployment = %self.name, %error, "failed to make or remove the ballast");
        }

        match step {
            Step::Refuse => self.refuse().await,
            Step::Fetch => self.fetch().await,
            Step::Start { service, ports } => return self.start(&service, ports, Role::New).await,
            Step::Add { service, ports } => {
                return self.start(&service, ports, Role::Joining).await;
            }
            Step::Admit(id) => return self.take_in(id, Journal::admit).await,
            Step::Dismiss(id) => return self.leave(id, true).await,
            Step::NoPort { service, port } => self.no_port(&service, &port).await,
            Step::Blocked { service, by } => self.blocked(&service, by).await,
            Step::Restart(id) => return self.restart(id).await,
            Step::Fail { id, fault } => self.fail(id, fault).await,
            Step::Switch => return self.switch().await,
            Step::Leave(id) => return self.leave(id, false).await,
            Step::Return(id) => {
                return self.take_in(id, |journal, id| journal.set_role(id, Role::New)).await;
            }
            Step::KeepWarm(id) => {
                let mut journal = self.journal.clone();
                journal.set_role(id, Role::Warm);
                return self.commit(journal).await;
            }
            Step::Reinstate(id) => {
                let mut journal = self.journal.clone();
                journal.reinstate(id, |instance| decide::departure_of(instance, &self.desired));
                return self.commit(journal).await;
            }
            Step::Drain(id) => self.drain(id).await,
            Step::CheckConnections(id) => self.check_connections(id).await,
            Step::Stop(id) => self.stop(id),
            Step::Forget(id) => return self.forget(id).await,
            Step::Retire => {
                self.park().await;
                let mut journal = self.journal.clone();
                journal.active = None;
                journal.attempt = None;
                // Forget the rollback candidates, because the releases are removed next.
                journal.activated.clear();
                journal.activated_layers.clear();
                self.link(None).await?;
                return self.commit(journal).await;
            }
            Step::Remove(digest) => return self.remove(digest).await,
        }
        Ok(())
    }

    async fn fetch(&mut self) {
        let Some(release) = self.desired.release().cloned() else { return };
        if let Some(oversize) = release.withheld() {
            let hint = Oversize::HINT.to_owned();
            let failure = failure_details::failure_without_instance(oversize.to_string(), hint);
            return self.failed(None, failure, |_| ()).await;
        }

        let stop = CancellationToken::new();
        self.fetching = Some((release.artifact, stop.clone()));
        let origin = self.context.origin();
        let events = self.events.clone();
        if self.lacks_secrets(&release) {
            let assigned_by = self.assigned_by;
            tokio::spawn(async move {
                let result = secrets::fetch(&origin, &release, assigned_by).await;
                events.send(Event::SecretsFetched(Box::new(release), result)).await.ok();
            });
            return;
        }

        let context = self.context.clone();
        let folder = self.release_dir(release.artifact);
        let name = self.name.clone();
        tokio::spawn(async move {
            parking::take_back(context.clone(), name, release.artifact).await;
            let result =
                deliver::deliver(&context.distributor, &context.layers, &release, folder, &stop)
                    .await;
            // Sending fails if the deployment's task has ended. The next task resumes the fetch.
            events.send(Event::Fetched(release.artifact, result)).await.ok();
        });
    }

    pub(super) async fn on_secrets_fetched(
        &mut self,
        release: &DesiredRelease,
        result: Result<Delivery, DeliverError>,
    ) {
        self.fetching = None;
        match result {
            _ if !self.desired.is_release(release) => {}
            Ok(delivery) => {
                // Do this before the old values are replaced, so that a crash in between does not
                // hide the change.
                self.outdate_kept_instances(&delivery).await;
                self.secrets.insert(release, delivery);
                self.on_fetched();
            }
            Err(error) => self.on_fetch_failed(error).await,
        }
    }

    /// Marks kept instances as outdated if their secrets have changed. A rollback must not bring
    /// back a revoked secret, so these instances serve only until they are replaced.
    async fn outdate_kept_instances(&mut self, delivery: &Delivery) {
        let mut journal = self.journal.clone();
        for instance in journal.instances.iter_mut().filter(|instance| instance.is_kept()) {
            instance.is_outdated |= self.secrets.is_changed_by(delivery, instance);
        }
        if journal != self.journal {
            self.commit_best_effort(journal).await;
        }
    }

    /// Forgets unused secrets, and saves the rest if they changed. A failed write is only logged,
    /// because a full disk must not block a rollback.
    pub(super) async fn save_secrets(&mut self) {
        let needed = Vec::from_iter(self.desired.release().into_iter().chain(&self.kept));
        self.secrets.retain(&needed, &self.journal.instances);
        if !self.secrets.is_unsaved || self.has_left {
            return;
        }

        let secrets = self.secrets.clone();
        let data = self.context.data_dir.clone();
        let folder = self.folder.clone();
        match tokio::task::spawn_blocking(move || secrets.save(&data, &folder)).await {
            Ok(Err(error)) => {
                tracing::error!(deployment = %self.name, %error, "failed to save secrets, keeping them in memory")
            }
            _ => self.secrets.is_unsaved = false,
        }
    }

    async fn fail(&mut self, id: u64, fault: Fault) {
        let Some(instance) = self.journal.instance(id).cloned() else { return };
        let last = self.last.entry(id).or_default().clone();
        let last = if last.output.is_empty() && last.refusal.is_none() {
            let dir = self.dir_of(&instance);
            let output = tokio::task::spawn_blocking(move || failure_details::output_tail(&dir))
                .await
                .unwrap_or_default();
            LastSeen { output, ..last }
        } else {
            last
        };

        let failure = failure_details::failure_of(&instance, fault, &last);
        tracing::warn!(deployment = %self.name, release = %instance.release, reason = failure.reason, "release failed");
        self.upload_before_report(&instance.release, &last.output).await;
        if instance.role == Role::Joining {
            // Its own restarts pace it. Nothing else waits or leaves because of it.
            self.record_failure(Some(instance.run), true, failure).await;
            return self.upload_output(instance.release, last.output);
        }

        let leaving = decide::leaving_with(&self.view(), &instance);
        self.failed(Some(instance.run), failure, move |journal| {
            for (id, departure) in leaving {
                journal.leave(id, departure);
            }
        })
        .await;
        self.upload_output(instance.release, last.output);
    }

    /// Records why a current instance counts as unhealthy although it runs.
    pub(super) async fn stopped_answering(&mut self, id: u64) {
        let is_current = |instance: &&Instance| {
            instance.role == Role::Current
                && self.desired.release().is_some_and(|release| instance.is_of(release))
        };
        let Some(instance) = self.journal.instance(id).filter(is_current).cloned() else { return };
        let dir = self.dir_of(&instance);
        let output = tokio::task::spawn_blocking(move || failure_details::output_tail(&dir))
            .await
            .unwrap_or_default();
        let last = LastSeen { output, ..self.last.get(&id).cloned().unwrap_or_default() };
        self.record_failure(
            Some(instance.run),
            false,
            failure_details::failure_of(&instance, Fault::StoppedAnswering, &last),
        )
        .await;
    }

    /// The recently uploaded output that failures of `release` refer to.
    pub(super) fn uploaded_output_of(&self, release: &ReleaseId) -> Option<Digest> {
        let now = self.context.now();
        self.uploaded_output
            .as_ref()
            .filter(|uploaded| uploaded.stands_for(release, now))
            .map(|uploaded| uploaded.digest)
    }

    fn needs_upload(&self, release: &ReleaseId, output: &[u8]) -> bool {
        !self.uploads_output
            && failure_details::is_long(output)
            && self.uploaded_output_of(release).is_none()
    }

    /// Tries briefly to upload long output before its failure is reported. That report can end the
    /// rollout, which then takes no later one.
    async fn upload_before_report(&mut self, release: &ReleaseId, output: &[u8]) {
        if !self.needs_upload(release, output) {
            return;
        }
        let origin = self.context.origin();
        let upload = deliver::upload(&origin, output.to_vec());
        if let Ok(Some(digest)) = tokio::time::timeout(UPLOAD_DELAYS_REPORT_MAX, upload).await {
            let at = self.context.now();
            self.uploaded_output = Some(UploadedOutput { release: release.clone(), digest, at });
        }
    }

    /// Uploads the output of a failure of the desired `release` to the content store, if it is too
    /// long for a report.
    pub(super) fn upload_output(&mut self, release: ReleaseId, output: Vec<u8>) {
        if !self.needs_upload(&release, &output) {
            return;
        }

        self.uploads_output = true;
        let origin = self.context.origin();
        let events = self.events.clone();
        tokio::spawn(async move {
            let digest = deliver::upload(&origin, output).await;
            // Sending fails if the deployment's task has ended.
            events.send(Event::Uploaded(release, digest)).await.ok();
        });
    }

    /// Records that the desired release failed, applies `change` to the journal, and delays the
    /// next attempt.
    pub(super) async fn failed(
        &mut self,
        run: Option<u64>,
        mut failure: TargetFailure,
        change: impl FnOnce(&mut Journal),
    ) {
        let Some(release) = self.desired.release() else { return };
        failure.output_blob = run.and_then(|_| self.uploaded_output_of(&release.release));
        let mut journal = self.journal.clone();
        journal.failed(release, run, true, failure);
        let failures = journal.attempt.as_ref().map_or(1, |attempt| attempt.failures);
        change(&mut journal);
        self.commit_best_effort(journal).await;
        swell_system::crash::point("agent::failure_recorded");
        self.hold_until = self.context.now()
            + backoff_ms(failures, self.context.timing.retry_first, self.context.timing.retry_most);
    }

    async fn switch(&mut self) -> Result<(), StepError> {
        let Some(release) = self.desired.release() else { return Ok(()) };
        tracing::info!(deployment = %self.name, release = %release.release, "switching");
        let mut journal = self.journal.clone();
        let artifact = release.artifact;
        journal.switch(release, |instance| decide::departure_of(instance, &self.desired));
        self.commit(journal).await?;
        swell_system::crash::point("agent::switch_recorded");
        self.link(Some(artifact)).await?;
        swell_system::crash::point("agent::linked");
        self.end_parking().await;
        Ok(())
    }

    async fn leave(&mut self, id: u64, is_surplus: bool) -> Result<(), StepError> {
        let answered = matches!(
            self.observed.get(&id),
            Some(Observed { process: Process::Up { passed: true, .. }, .. })
        );
        let was_warm = self.journal.instance(id).is_some_and(|one| one.role == Role::Warm);
        let mut journal = self.journal.clone();
        if let Some(instance) = journal.instance_mut(id) {
            // An in-place instance is reported as serving as soon as it answers, even before the
            // switch.
            instance.served |= answered && instance.settings.settings.start == Start::InPlace;
            if is_surplus {
                let departure =
                    decide::departure_in(&self.view(), instance, &decide::Desired::Nothing);
                journal.dismiss(id, departure);
            } else {
                let departure = decide::departure_in(&self.view(), instance, &self.desired);
                journal.leave(id, departure);
            }
        }

        self.commit(journal).await?;
        swell_system::crash::point("agent::leave_recorded");
        if let Some(observed) = self.observed.get_mut(&id) {
            observed.is_unused = was_warm;
        }
        Ok(())
    }

    /// Gives an instance a role in the desired release, which cancels its departure.
    async fn take_in(&mut self, id: u64, change: fn(&mut Journal, u64)) -> Result<(), StepError> {
        let mut journal = self.journal.clone();
        change(&mut journal, id);
        self.commit(journal).await?;
        self.departures.remove(&id);
        if let Some(observed) = self.observed.get_mut(&id) {
            observed.take_back(self.context.now());
        }
        Ok(())
    }

    async fn drain(&mut self, id: u64) {
        let mut journal = self.journal.clone();
        if let Some(instance) = journal.instance_mut(id) {
            instance.departure = Departure::Confirmed;
            tracing::info!(deployment = %self.name, instance = instance.name(), "departure confirmed, draining");
        }
        self.commit_best_effort(journal).await;
        swell_system::crash::point("agent::drain_recorded");
        let was_warm = self.observed.get(&id).is_some_and(|observed| observed.is_unused);
        let is_unused = was_warm && !self.may_have_connections(id).await;
        let now = self.context.now();
        if let Some(observed) = self.observed.get_mut(&id) {
            observed.draining_since = now;
            observed.is_unused = is_unused;
        }
    }

    /// False only if nobody is connected to a port of the instance. Gateways close a connection
    /// that has been idle for a second, so one that is open may carry a request.
    pub(super) async fn may_have_connections(&self, id: u64) -> bool {
        let Some(instance) = self.journal.instance(id) else { return true };
        let Some(pid) = self.watchers.get(&id).and_then(Watcher::command_pid) else { return true };
        let ports =
            Vec::from_iter(instance.ports.keys().filter_map(|name| instance.listening_port(name)));
        let read = tokio::task::spawn_blocking(move || listeners::has_connections(pid, &ports));
        read.await.ok().flatten().unwrap_or(true)
    }

    pub(super) fn stop(&mut self, id: u64) {
        let Some(watcher) = self.watchers.get(&id) else { return };
        watcher.stop();
        self.unprobed.remove(&id);
        if let Some(Observed { process: Process::Up { stopping, .. }, .. }) =
            self.observed.get_mut(&id)
        {
            *stopping = true;
        }
        swell_system::crash::point("agent::stop_asked");
    }

    async fn forget(&mut self, id: u64) -> Result<(), StepError> {
        let Some(instance) = self.journal.instance(id) else { return Ok(()) };
        self.keep_output(instance).await;
        remove_shim(&self.dir_of(instance)).await?;
        swell_system::crash::point("agent::cleared");
        let mut journal = self.journal.clone();
        journal.instances.retain(|instance| instance.id != id);
        self.commit(journal).await?;
        swell_system::crash::point("agent::forgotten");
        self.departures.remove(&id);
        self.observed.remove(&id);
        self.last.remove(&id);
        self.watchers.remove(&id);
        Ok(())
    }

    async fn remove(&mut self, digest: Digest) -> Result<(), StepError> {
        remove_release(self.release_dir(digest), || _ = self.on_disk.remove(&digest)).await?;
        swell_system::crash::point("agent::removed");
        Ok(())
    }

    /// Atomically points the symlink `current/NAME` at the release. Does nothing if it already
    /// points there.
    pub(super) async fn link(&self, artifact: Option<Digest>) -> Result<(), StepError> {
        let folder = self.context.data_dir.join("current");
        let link = folder.join(self.context.layout().name(&self.name));
        let target = artifact.map(|artifact| self.release_dir(artifact));
        blocking(move || {
            let Some(target) = target else {
                return ignore_missing(fs::remove_file(&link)).map_err(failed("remove", &link));
            };
            if fs::read_link(&link).is_ok_and(|present| present == target) {
                return Ok(());
            }
            let mut beside = link.clone().into_os_string();
            beside.push("@new");
            ignore_missing(fs::remove_file(&beside)).map_err(failed("replace", &link))?;
            let made = fs::create_dir_all(&folder)
                .and_then(|()| std::os::unix::fs::symlink(&target, &beside));
            let named = made
                .and_then(|()| fs::rename(&beside, &link))
                .and_then(|()| fs::File::open(&folder)?.sync_all());
            named.map_err(failed("replace", &link))
        })
        .await
    }

    pub(super) fn dir_of(&self, instance: &Instance) -> PathBuf {
        self.folder.join("instances").join(instance.name())
    }

    pub(super) fn release_dir(&self, artifact: Digest) -> PathBuf {
        self.context.layout().release_dir(&self.name, artifact)
    }
}

/// Removes the directory of a release. Calls `forget` before deleting any file, so that nothing
/// starts from an incomplete release. If the deletion fails, the next agent start retries it.
async fn remove_release(release: PathBuf, forget: impl FnOnce()) -> Result<(), StepError> {
    let aside = release.with_extension("removed");
    let remove = |path: &Path| remove_tree(path).map_err(failed("remove", path));
    let renamed = aside.clone();
    blocking(move || {
        // The remains of an earlier removal would block the rename.
        remove(&renamed)?;
        ignore_missing(fs::rename(&release, &renamed)).map_err(failed("remove", &release))
    })
    .await?;
    forget();
    blocking(move || remove(&aside)).await
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn release_is_forgotten_before_its_files_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let release = dir.path().join("0a");
        let aside = dir.path().join("0a.removed");
        fs::create_dir_all(release.join("bin")).unwrap();
        fs::create_dir_all(aside.join("left")).unwrap();
        let mut was_whole_aside = false;
        remove_release(release.clone(), || {
            was_whole_aside = aside.join("bin").exists() && !release.exists()
        })
        .await
        .unwrap();
        assert!(was_whole_aside && !aside.exists());
    }
}
