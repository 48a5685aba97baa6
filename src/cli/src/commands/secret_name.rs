//! Finds the secret that a command means, since several pipelines can have one of the same name.

use super::LIST_MAX;
use crate::{
    failure::{Failure, Result},
    input::{parse, parse_optional},
};
use swell_api::access::secret::SecretFilter;
use swell_client::{Client, api};
use swell_values::{ids::PipelineName, secret::SecretId};

/// Names an existing secret.
#[derive(Debug, clap::Args)]
pub struct SecretArgs {
    /// Name of the secret, or PIPELINE/NAME
    name: String,
    /// Pipeline that the secret belongs to [default: the only one with a secret of this name]
    #[arg(long, value_name = "NAME")]
    pipeline: Option<String>,
    /// Choose the shared secret of this name
    #[arg(long, conflicts_with = "pipeline")]
    shared: bool,
}

impl SecretArgs {
    /// The secret that the arguments name. A name alone suffices if only one secret has it.
    pub async fn resolve(&self, client: &Client) -> Result<SecretId> {
        let id = given(&self.name, parse_optional(self.pipeline.as_ref())?, self.shared)?;
        if self.shared || id.pipeline.is_some() {
            return Ok(id);
        }
        match namesakes(client, &id).await?.as_slice() {
            [] => Ok(id),
            [only] => Ok(only.clone()),
            several => Err(ambiguous(&id, several)),
        }
    }
}

/// The secret that `swell secret set` writes to. This is never guessed, because any team could
/// have taken the name in order to get the value.
pub async fn to_set(
    client: &Client,
    name: &str,
    pipelines: &[PipelineName],
    shared: bool,
) -> Result<SecretId> {
    let owner = match pipelines {
        _ if shared => None,
        [] => None,
        [only] => Some(only.clone()),
        _ => {
            let hint = "set it once for each pipeline, or add --shared to give them the same value";
            return Err(Failure::usage("a secret belongs to one pipeline").hint(hint));
        }
    };

    let id = given(name, owner, shared)?;
    if !shared && id.pipeline.is_none() {
        let existing = namesakes(client, &id).await?;
        if existing.iter().any(|other| other.pipeline.is_some()) {
            return Err(ambiguous(&id, &existing));
        }
    }
    Ok(id)
}

/// The secrets with the name of `id`. If `id` has a pipeline, only those that it can use.
pub async fn namesakes(client: &Client, id: &SecretId) -> Result<Vec<SecretId>> {
    let filter = SecretFilter {
        name: Some(id.name.clone()),
        pipeline: id.pipeline.clone(),
        ..Default::default()
    };
    let found = client.list(api::list_secrets(&filter), LIST_MAX).await?;
    found.iter().map(|secret| parse(&secret.view.id())).collect()
}

fn given(name: &str, pipeline: Option<PipelineName>, shared: bool) -> Result<SecretId> {
    let id: SecretId = parse(name)?;
    if id.pipeline.is_none() {
        return Ok(SecretId { pipeline, ..id });
    }
    if shared || pipeline.is_some_and(|pipeline| Some(pipeline) != id.pipeline) {
        return Err(Failure::usage(format!("the options contradict the pipeline in `{id}`"))
            .hint(format!("write only `{}`", id.name)));
    }
    Ok(id)
}

fn ambiguous(id: &SecretId, existing: &[SecretId]) -> Failure {
    let some = Vec::from_iter(existing.iter().take(5).map(SecretId::to_string)).join(", ");
    Failure::usage(format!("`{id}` does not say whose secret you mean; existing ones: {some}"))
        .hint(format!("write PIPELINE/{id} for the secret of a pipeline, or add --shared"))
}
