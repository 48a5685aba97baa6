//! Carries out the plan of one pull. It does not know who waits for the image.

use std::{sync::Arc, time::Duration};

use tokio::{sync::Semaphore, time::timeout};

use crate::{problem::Problem, secrets::Secrets};
use swell_artifacts::{
    image::{ImageError, PullProgress, PullSource, pull},
    store::ContentStore,
};
use swell_raft::Node;
use swell_records::{
    registry::{Registry, RegistryAction},
    secret::Purpose,
};
use swell_rules::artifact::image::pulls::{Availability, PullPlan, availability};
use swell_values::{
    ids::PipelineName,
    image::{Image, ImageName, Version},
    principal::Principal,
};
use swell_wire::interfaces::{Proposal, Proposer, SecretSource as _};

/// Maximum number of images that are pulled for pipelines at the same time.
const PULLS_AT_ONCE: usize = 4;
/// Timeout for one image, over all of its mirrors.
const PULL_WITHIN: Duration = Duration::from_secs(3600);

/// What a pull needs of its server.
#[derive(Clone)]
pub(crate) struct Puller {
    pub node: Node,
    proposer: Arc<dyn Proposer>,
    content: Arc<dyn ContentStore>,
    secrets: Arc<Secrets>,
    turns: Arc<Semaphore>,
}

impl Puller {
    pub fn new(
        node: Node,
        proposer: Arc<dyn Proposer>,
        content: Arc<dyn ContentStore>,
        secrets: Arc<Secrets>,
    ) -> Self {
        Self { node, proposer, content, secrets, turns: Arc::new(Semaphore::new(PULLS_AT_ONCE)) }
    }

    /// Waits for a turn, pulls the image that `pipeline` calls `name`, and records it.
    pub(super) async fn pull_for(
        &self,
        pipeline: PipelineName,
        name: ImageName,
        plan: &PullPlan,
        architecture: &str,
        progress: &Arc<PullProgress>,
    ) -> Result<(), String> {
        let _turn = self.turns.acquire().await;
        // The image may have arrived during the wait, or other pulls have used up the space.
        let found = availability(&self.node.view(), &pipeline, &name);
        if matches!(found, Ok(Availability::Stored(_) | Availability::Missing(_))) {
            return Ok(());
        }

        let image = Box::new(self.fetch(plan, architecture, progress).await?);
        let action = RegistryAction::RecordPull { pipeline, name, image };
        let principal = Principal::system(&format!("server-{}", self.node.id()));
        let recorded = self.proposer.propose(Proposal::new(action, principal)).await;
        recorded.map(drop).map_err(|error| format!("and kept: {}", Problem::from(error).detail))
    }

    /// Stores the image from the first of the plan's places that delivers it.
    ///
    /// # Errors
    /// What went wrong at each place.
    pub async fn fetch(
        &self,
        plan: &PullPlan,
        architecture: &str,
        progress: &Arc<PullProgress>,
    ) -> Result<Image, String> {
        let in_order = async {
            let mut failures = Vec::new();
            for (registry, repository) in &plan.places {
                let version = &plan.version;
                match self.fetch_from(registry, repository, version, architecture, progress).await {
                    Ok(image) => return Ok(image),
                    Err(why) => failures.push(format!("from {}: {why}", registry.host)),
                }
            }
            Err(failures.join("; "))
        };
        let late = |_| Err("within an hour".to_owned());
        timeout(PULL_WITHIN, in_order).await.unwrap_or_else(late)
    }

    async fn fetch_from(
        &self,
        registry: &Registry,
        repository: &str,
        version: &Version,
        architecture: &str,
        progress: &Arc<PullProgress>,
    ) -> Result<Image, String> {
        let login = match &registry.login {
            Some(secret) => {
                let opened = self.secrets.open(secret, Purpose::Administration).await;
                Some(opened.map_err(|error| Problem::from(error).detail.clone())?)
            }
            None => None,
        };
        let source = PullSource { registry, login, repository, version };
        pull(&*self.content, source, architecture, progress).await.map_err(|error| match error {
            ImageError::Registry(why) => why,
            error => error.to_string(),
        })
    }
}
