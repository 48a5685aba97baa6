//! The clones in which a person's command may run.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use tokio::{sync::watch, task::spawn_blocking};

use super::copy::Copied;
use crate::{config::refusal::Refusal, state::journal::Instance};
use swell_records::clone::CloneKey;
use swell_sandbox::shim::ShimSpec;
use swell_values::ids::DeploymentId;

/// The clones whose data is restored, and whose accessory is healthy. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct OpenClones(watch::Sender<BTreeMap<CloneKey, Arc<Copied>>>);

impl OpenClones {
    /// Keeps `copied` open until `wait` returns.
    pub(super) fn offer(&self, copied: &Arc<Copied>, wait: impl FnOnce()) {
        let key = &copied.seal.key;
        self.0.send_modify(|open| drop(open.insert(key.clone(), Arc::clone(copied))));
        wait();
        self.0.send_modify(|open| drop(open.remove(key)));
    }

    /// Waits until the clone `key` is open, and confines the task `instance` in it. `files` is its
    /// unpacked release. If the clone fails, the servers end the task.
    pub async fn confine(
        &self,
        key: &CloneKey,
        deployment: DeploymentId,
        mut instance: Instance,
        files: PathBuf,
    ) -> Result<ShimSpec, Refusal> {
        let refusal = |reason: String| Refusal::new(reason, "open the data again");
        let mut open = self.0.subscribe();
        let copied =
            open.wait_for(|open| open.contains_key(key)).await.ok().map(|it| it[key].clone());
        let copied = copied.ok_or_else(|| refusal("the clone has ended".to_owned()))?;
        let confined = spawn_blocking(move || copied.confine(&deployment, &mut instance, &files));
        let confined = confined.await.map_err(|error| refusal(error.to_string()))?;
        confined.map(|(_, spec, ..)| spec).map_err(|error| refusal(error.why))
    }
}
