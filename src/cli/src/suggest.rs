//! Suggestions for mistyped names: the most similar name among existing resources of the same kind.

use serde::de::DeserializeOwned;

use super::{failure::Failure, human};
use swell_api::{fleet::requests::TargetFilter, page::Page};
use swell_client::{Client, Request, api};

/// How many names are compared.
const NAMES_MAX: usize = 1000;

/// Adds a suggested name to a "not found" failure. The server's `subject` gives the kind of
/// resource, so an environment is never suggested for a mistyped pipeline.
pub async fn suggest(client: &Client, failure: Failure) -> Failure {
    if failure.code() != "not_found" {
        return failure;
    }
    let Some((kind, name)) = failure.field("subject").and_then(|subject| subject.split_once('/'))
    else {
        return failure;
    };
    // If the list cannot be read, report the original failure without a suggestion.
    let names = match kind {
        "pipeline" => names(client, api::list_pipelines(), |view| view.name).await,
        "environment" => names(client, api::list_environments(), |view| view.name).await,
        "target" => {
            names(client, api::list_targets(&TargetFilter::default()), |view| view.name).await
        }
        "repository" => names(client, api::list_repositories(), |view| view.name).await,
        _ => return failure,
    };

    match human::closest(name, names) {
        Some(meant) => failure.hint(format!("did you mean `{meant}`?")),
        None => failure,
    }
}

async fn names<T: DeserializeOwned>(
    client: &Client,
    request: Request<Page<T>>,
    name_of: fn(T) -> String,
) -> Vec<String> {
    let items = client.list(request, NAMES_MAX).await.unwrap_or_default();
    items.into_iter().map(|item| name_of(item.view)).collect()
}
