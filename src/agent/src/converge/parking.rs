//! Says when the releases of a deployment are parked, and when they are given up. A failure here
//! only costs a download, so it holds up no step.

use std::{io, sync::Arc, time::Duration};

use tokio::{task::spawn_blocking, time::sleep};

use super::pipeline::Pipeline;
use crate::{context::Context, state::parked::KEPT_AT_LEAST};
use swell_values::{digest::Digest, ids::DeploymentId};

const SWEEP_EVERY: Duration = Duration::from_secs(3600);

impl Pipeline {
    /// Parks the releases that have run here, if this target holds data of the deployment, or
    /// stops it only for a fence.
    pub(super) async fn park(&mut self) {
        let activated = self.journal.activated.iter();
        let releases = Vec::from_iter(activated.map(|one| (*one, self.release_dir(*one))));
        let layers = self.journal.layers();
        let context = Arc::clone(&self.context);
        let id = self.name.clone();
        let parked = releases.clone();
        let is_fenced = self.is_fenced();
        best_effort(move || {
            if parked.is_empty() || !(is_fenced || context.host.confinement.holds_data(&id)) {
                return Ok(());
            }
            context.parked.park(&id, &parked, layers)
        })
        .await;

        for (artifact, _) in releases.iter().filter(|(_, folder)| !folder.is_dir()) {
            self.on_disk.remove(artifact);
        }
    }

    /// Gives up what is parked, once a service runs on the data again. The journal now keeps what
    /// that service needs.
    pub(super) async fn end_parking(&self) {
        if self.journal.instances.iter().any(|instance| instance.has_data()) {
            let context = Arc::clone(&self.context);
            let id = self.name.clone();
            best_effort(move || context.parked.remove(&id)).await;
        }
    }
}

/// Brings the release `artifact` back, if it is parked.
pub(super) async fn take_back(context: Arc<Context>, id: DeploymentId, artifact: Digest) {
    let folder = context.layout().release_dir(&id, artifact);
    best_effort(move || context.parked.take(&id, artifact, &folder)).await;
}

/// Removes the parked releases whose data is gone. Never returns.
pub(crate) async fn keep_swept(context: Arc<Context>) {
    loop {
        // By then every deployment has said which layers it keeps.
        sleep(SWEEP_EVERY).await;
        let context = Arc::clone(&context);
        best_effort(move || {
            context.parked.sweep(KEPT_AT_LEAST, |id| context.host.confinement.holds_data(id))
        })
        .await;
    }
}

async fn best_effort(work: impl FnOnce() -> io::Result<()> + Send + 'static) {
    if let Ok(Err(error)) = spawn_blocking(work).await {
        tracing::warn!(%error, "failed to change the parked releases");
    }
}
