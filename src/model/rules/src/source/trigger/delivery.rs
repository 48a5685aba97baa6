//! Parses the payloads of the forges' webhooks. Signatures are checked elsewhere.
//!
//! Parsing is lenient, because forges add fields over time and disable hooks that fail. If the
//! details of a push cannot be understood, git is asked for them later.

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use swell_records::trigger::{ForgeEvent, Provider, PullRequest, PushedRef};

use crate::source::repository::apply::is_harmless_ref;

/// The largest payload that is parsed in full, which can take thirty times its size in memory. From
/// a larger payload, only the [`Names`] are read.
const TREE_BYTES_MAX: usize = 1 << 20;
/// Maximum number of refs read from one push. A larger push is treated as a push of unknown refs.
const REFS_MAX: usize = 100;

/// The parsed content of a webhook delivery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delivery {
    /// The repository's full name in lowercase. For a pull request, this is the target repository.
    pub repository: Option<String>,
    pub event: ForgeEvent,
}

/// The headers in which a provider may name the event.
pub fn event_headers(provider: Provider) -> &'static [&'static str] {
    match provider {
        Provider::Github => &["x-github-event"],
        Provider::Gitlab => &["x-gitlab-event"],
        Provider::Gitea | Provider::Forgejo | Provider::Gogs => {
            &["x-forgejo-event", "x-gitea-event", "x-gogs-event"]
        }
        Provider::BitbucketCloud | Provider::BitbucketDc => &["x-event-key"],
    }
}

/// The payload fields that name the repository and the event, across all providers.
#[derive(Serialize, Deserialize)]
struct Names {
    repository: Option<Box<Names>>,
    project: Option<Box<Names>>,
    full_name: Option<String>,
    path_with_namespace: Option<String>,
    key: Option<String>,
    slug: Option<String>,
    object_kind: Option<String>,
    event_name: Option<String>,
}

/// Parses a `payload`. `event` is the event name from the provider's header. None if the payload is
/// not JSON.
pub fn parse(provider: Provider, event: &str, payload: &[u8]) -> Option<Delivery> {
    let body = match payload.len() {
        0 => Value::Null,
        1..=TREE_BYTES_MAX => serde_json::from_str(&String::from_utf8_lossy(payload)).ok()?,
        _ => serde_json::to_value(serde_json::from_slice::<Names>(payload).ok()?).ok()?,
    };
    let (repository, event) = match provider {
        Provider::Gitlab => {
            (text(&body["project"]["path_with_namespace"]).to_owned(), gitlab(&body))
        }
        Provider::BitbucketCloud => {
            (text(&body["repository"]["full_name"]).to_owned(), bitbucket_cloud(event, &body))
        }
        Provider::BitbucketDc => {
            let repository =
                either(&body["pullRequest"]["toRef"]["repository"], &body["repository"]);
            let name = repository["slug"]
                .as_str()
                .map(|slug| format!("{}/{slug}", text(&repository["project"]["key"])));
            (name.unwrap_or_default(), bitbucket_dc(event, &body))
        }
        Provider::Github | Provider::Gitea | Provider::Forgejo | Provider::Gogs => {
            (text(&body["repository"]["full_name"]).to_owned(), github(event, &body))
        }
    };
    let is_name = (1..=1000).contains(&repository.len()) && !repository.contains('\0');
    Some(Delivery { repository: is_name.then(|| repository.to_lowercase()), event })
}

/// Parses an event from GitHub, or from Gogs, Gitea or Forgejo, which use GitHub's format.
fn github(event: &str, body: &Value) -> ForgeEvent {
    match event {
        "ping" => ForgeEvent::Ping,
        "push" => {
            // For an annotated tag, `after` is the id of the tag object rather than of the commit.
            let is_tag = text(&body["ref"]).starts_with("refs/tags/");
            let commit = if is_tag {
                either(&body["head_commit"]["id"], &body["after"])
            } else {
                &body["after"]
            };
            push([pushed(
                "",
                &body["ref"],
                commit,
                body["deleted"] == true || is_zero(&body["after"]),
            )])
        }
        "create" | "delete" => {
            push([pushed(text(&body["ref_type"]), &body["ref"], &body["sha"], event == "delete")])
        }
        "pull_request" | "pull_request_sync" => {
            let of = &body["pull_request"];
            let from = either(&of["head"]["repo"], &of["head_repo"]);
            let to = either(&of["base"]["repo"], &of["base_repo"]);
            // Anyone with read access can open a pull request by pushing to `refs/for/`. Such a
            // pull request has no branch, and is treated as coming from a fork.
            let from = if text(&of["head"]["ref"]).starts_with("refs/pull/") {
                &Value::Null
            } else {
                &from["id"]
            };
            pull_request(
                either(&of["number"], &body["number"]),
                of["state"] == "open" && body["action"] != "closed",
                from,
                &to["id"],
            )
        }
        _ => ForgeEvent::Ignored,
    }
}

/// Parses a GitLab event. The event type is read from the body, because an instance-wide hook sends
/// the same header for all events.
fn gitlab(body: &Value) -> ForgeEvent {
    let moved = |of: &Value| {
        pushed("", &of["ref"], either(&of["checkout_sha"], &of["after"]), is_zero(&of["after"]))
    };
    match text(either(&body["object_kind"], &body["event_name"])) {
        "push" | "tag_push" => push([moved(body)]),
        "repository_update" => push(items(&body["changes"]).map(moved)),
        "merge_request" => {
            let of = &body["object_attributes"];
            let is_open = matches!(text(&of["state"]), "opened" | "reopened");
            pull_request(&of["iid"], is_open, &of["source_project_id"], &of["target_project_id"])
        }
        _ => ForgeEvent::Ignored,
    }
}

fn bitbucket_cloud(event: &str, body: &Value) -> ForgeEvent {
    match event {
        "repo:push" => push(items(&body["push"]["changes"]).map(|change| {
            let of = either(&change["new"], &change["old"]);
            pushed(text(&of["type"]), &of["name"], &of["target"]["hash"], change["new"].is_null())
        })),
        "pullrequest:created"
        | "pullrequest:updated"
        | "pullrequest:push"
        | "pullrequest:fulfilled"
        | "pullrequest:rejected" => {
            let of = &body["pullrequest"];
            let [from, to] =
                ["source", "destination"].map(|side| &of[side]["repository"]["full_name"]);
            pull_request(&of["id"], of["state"] == "OPEN", from, to)
        }
        _ => ForgeEvent::Ignored,
    }
}

fn bitbucket_dc(event: &str, body: &Value) -> ForgeEvent {
    match event {
        "diagnostics:ping" => ForgeEvent::Ping,
        "repo:refs_changed" | "mirror:repo_synchronized" => {
            push(items(&body["changes"]).map(|change| {
                pushed(
                    "",
                    either(&change["ref"]["id"], &change["refId"]),
                    &change["toHash"],
                    change["type"] == "DELETE",
                )
            }))
        }
        "pr:opened"
        | "pr:from_ref_updated"
        | "pr:to_ref_updated"
        | "pr:modified"
        | "pr:merged"
        | "pr:declined"
        | "pr:deleted" => {
            let of = &body["pullRequest"];
            let [from, to] = ["fromRef", "toRef"].map(|side| &of[side]["repository"]["id"]);
            pull_request(&of["id"], of["state"] == "OPEN" && event != "pr:deleted", from, to)
        }
        _ => ForgeEvent::Ignored,
    }
}

fn push(refs: impl IntoIterator<Item = Option<PushedRef>>) -> ForgeEvent {
    let refs: Option<Vec<PushedRef>> = refs.into_iter().collect();
    ForgeEvent::Push(refs.filter(|refs| refs.len() <= REFS_MAX).unwrap_or_default())
}

/// Builds a pushed ref. `name` is either a full ref name, or the short name of a ref of this
/// `kind`.
fn pushed(kind: &str, name: &Value, commit: &Value, is_deleted: bool) -> Option<PushedRef> {
    let git_ref = match (kind, name.as_str()?) {
        (_, name) if name.starts_with("refs/") => name.to_owned(),
        ("tag" | "annotated_tag", name) => format!("refs/tags/{name}"),
        (_, name) => format!("refs/heads/{name}"),
    };
    let commit = if is_deleted { None } else { text(commit).parse().ok() };
    is_harmless_ref(&git_ref).then_some(PushedRef { git_ref, commit, is_deleted })
}

fn pull_request(number: &Value, is_open: bool, from: &Value, to: &Value) -> ForgeEvent {
    let Some(number) = number.as_u64() else { return ForgeEvent::Push(Vec::new()) };
    ForgeEvent::PullRequest(PullRequest {
        number,
        is_open,
        is_of_fork: from.is_null() || from != to,
    })
}

fn is_zero(id: &Value) -> bool {
    id.as_str().is_some_and(|id| id.bytes().all(|digit| digit == b'0'))
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn either<'v>(first: &'v Value, second: &'v Value) -> &'v Value {
    if first.is_null() { second } else { first }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
