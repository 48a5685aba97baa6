//! Suggestions for mistyped names: the most similar name among existing resources of the same kind.

use serde_json::Value;

use super::{client::Client, failure::Failure, human};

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
    let collection = match kind {
        "pipeline" => "pipelines",
        "environment" => "environments",
        "target" => "targets",
        "repository" => "repositories",
        _ => return failure,
    };

    // If the list cannot be read, report the original failure without a suggestion.
    let items = client.list(&["v1", collection], &[], NAMES_MAX).await.unwrap_or_default();
    let names =
        items.iter().filter_map(|item| item.get("name").and_then(Value::as_str).map(str::to_owned));
    match human::closest(name, names) {
        Some(meant) => failure.hint(format!("did you mean `{meant}`?")),
        None => failure,
    }
}
