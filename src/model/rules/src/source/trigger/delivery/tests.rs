//! Payloads as each forge documents them, cut to the fields that are read.

use serde_json::json;

use super::*;

const GITHUB_AND_KIN: [Provider; 4] =
    [Provider::Github, Provider::Gitea, Provider::Forgejo, Provider::Gogs];

fn id(digit: u8) -> String {
    digit.to_string().repeat(40)
}

/// Parses a payload and summarizes the event in a few words.
fn read(provider: Provider, event: &str, body: Value) -> String {
    let shown = |pushed: &PushedRef| {
        let without = if pushed.is_deleted { "deleted" } else { "?" };
        format!(
            "{} {}",
            pushed.git_ref,
            pushed.commit.as_ref().map_or(without, |commit| &commit.as_str()[..1])
        )
    };

    match parse(provider, event, body.to_string().as_bytes()).unwrap().event {
        ForgeEvent::Push(refs) => refs.iter().map(shown).collect::<Vec<_>>().join(", "),
        ForgeEvent::PullRequest(PullRequest { number, is_open, is_of_fork }) => {
            format!(
                "{number} {} {}",
                if is_open { "open" } else { "closed" },
                if is_of_fork { "fork" } else { "own" }
            )
        }
        other => format!("{other:?}"),
    }
}

#[test]
fn event_is_looked_for_in_the_header_that_its_forge_documents() {
    for (provider, header) in [
        (Provider::Github, "x-github-event"),
        (Provider::Gitlab, "x-gitlab-event"),
        (Provider::Gitea, "x-gitea-event"),
        (Provider::Forgejo, "x-forgejo-event"),
        (Provider::Gogs, "x-gogs-event"),
        (Provider::BitbucketCloud, "x-event-key"),
        (Provider::BitbucketDc, "x-event-key"),
    ] {
        assert!(event_headers(provider).contains(&header), "{provider:?}");
    }
}

#[test]
fn events_of_github_and_its_kin_are_understood() {
    let pull = |state: &str, head: Value| json!({ "pull_request": { "number": 7, "state": state, "head": head, "base": { "repo": { "id": 1 } } } });
    let of_gogs = json!({ "number": 7, "pull_request": { "state": "open", "head_repo": { "id": 1 }, "base_repo": { "id": 1 } } });
    for (event, body, expected) in [
        (
            "push",
            json!({ "ref": "refs/heads/a/b", "after": id(1), "head_commit": null }),
            "refs/heads/a/b 1",
        ),
        ("push", json!({ "ref": "refs/heads/a", "after": id(0) }), "refs/heads/a deleted"),
        (
            "push",
            json!({ "ref": "refs/tags/v1", "after": id(2), "head_commit": { "id": id(1) } }),
            "refs/tags/v1 1",
        ),
        ("push", json!({ "ref": "refs/heads/a\0", "after": id(1) }), ""),
        ("create", json!({ "ref": "a", "ref_type": "branch" }), "refs/heads/a ?"),
        (
            "create",
            json!({ "ref": "refs/tags/v1", "ref_type": "tag", "sha": id(1) }),
            "refs/tags/v1 1",
        ),
        ("delete", json!({ "ref": "v1", "ref_type": "tag" }), "refs/tags/v1 deleted"),
        ("pull_request", pull("open", json!({ "repo": { "id": 1, "fork": true } })), "7 open own"),
        ("pull_request", pull("open", json!({ "repo": { "id": 2 } })), "7 open fork"),
        (
            "pull_request",
            pull("open", json!({ "ref": "refs/pull/7/head", "repo": { "id": 1 } })),
            "7 open fork",
        ),
        ("pull_request", pull("closed", json!({ "repo": null })), "7 closed fork"),
        ("pull_request", of_gogs, "7 open own"),
        ("pull_request_review", pull("open", json!({})), "Ignored"),
        ("ping", json!({}), "Ping"),
    ] {
        assert_eq!(
            GITHUB_AND_KIN.map(|provider| read(provider, event, body.clone())),
            [expected; 4],
            "{body}"
        );
    }
}

#[test]
fn events_of_gitlab_are_understood() {
    let merge = |state: &str, from: u8| {
        let attributes = json!({ "id": 99, "iid": 7, "state": state, "source_project_id": from, "target_project_id": 1 });
        json!({ "object_kind": "merge_request", "object_attributes": attributes })
    };
    let changes = json!([{ "ref": "refs/heads/a", "after": id(1) }, { "ref": "refs/heads/b", "after": id(0) }]);
    for (body, expected) in [
        (
            json!({ "object_kind": "push", "ref": "refs/heads/a", "after": id(0), "checkout_sha": null }),
            "refs/heads/a deleted",
        ),
        (
            json!({ "object_kind": "tag_push", "ref": "refs/tags/v1", "after": id(2), "checkout_sha": id(1) }),
            "refs/tags/v1 1",
        ),
        (
            json!({ "event_name": "repository_update", "changes": changes }),
            "refs/heads/a 1, refs/heads/b deleted",
        ),
        (merge("opened", 2), "7 open fork"),
        (merge("merged", 1), "7 closed own"),
        (json!({ "object_kind": "note" }), "Ignored"),
    ] {
        assert_eq!(read(Provider::Gitlab, "System Hook", body), expected);
    }
}

#[test]
fn events_of_both_bitbuckets_are_understood() {
    let cloud = Provider::BitbucketCloud;
    let center = Provider::BitbucketDc;
    let both = "refs/tags/a 1, refs/heads/a deleted";
    let at = |kind: &str| json!({ "type": kind, "name": "a", "target": { "hash": id(1) } });
    let changes =
        json!([{ "old": null, "new": at("annotated_tag") }, { "old": at("branch"), "new": null }]);
    assert_eq!(read(cloud, "repo:push", json!({ "push": { "changes": changes } })), both);
    let side = |name: &str| json!({ "repository": { "full_name": name } });
    let pull = json!({ "pullrequest": { "id": 7, "state": "MERGED", "source": side("b/x"), "destination": side("a/x") } });
    assert_eq!(read(cloud, "pullrequest:fulfilled", pull.clone()), "7 closed fork");
    assert_eq!(read(cloud, "pullrequest:comment_created", pull), "Ignored");

    let added = json!({ "ref": { "id": "refs/tags/a" }, "toHash": id(1), "type": "ADD" });
    let deleted = json!({ "refId": "refs/heads/a", "toHash": id(0), "type": "DELETE" });
    assert_eq!(read(center, "repo:refs_changed", json!({ "changes": [added, deleted] })), both);
    let side = |id: u8, key: &str| json!({ "repository": { "id": id, "slug": "x", "project": { "key": key } } });
    let pull = json!({ "pullRequest": { "id": 7, "state": "OPEN", "fromRef": side(2, "~B"), "toRef": side(1, "A") } });
    assert_eq!(
        parse(center, "pr:opened", pull.to_string().as_bytes()).unwrap().repository.unwrap(),
        "a/x"
    );
    assert_eq!(read(center, "pr:from_ref_updated", pull.clone()), "7 open fork");
    assert_eq!(read(center, "pr:deleted", pull), "7 closed fork");
    assert_eq!(
        parse(center, "diagnostics:ping", b""),
        Some(Delivery { repository: None, event: ForgeEvent::Ping })
    );
}

#[test]
fn huge_push_names_its_repository_and_odd_payloads_do_no_harm() {
    let huge = json!({ "ref": "refs/heads/a", "repository": { "full_name": "A/x" }, "commits": ["x".repeat(TREE_BYTES_MAX)] });
    let expected = Delivery { repository: Some("a/x".into()), event: ForgeEvent::Push(Vec::new()) };
    assert_eq!(parse(Provider::Github, "push", huge.to_string().as_bytes()), Some(expected));
    for provider in Provider::ALL {
        assert_eq!(parse(provider, "push", "[".repeat(100_000).as_bytes()), None);
        for event in ["push", "pull_request", "repo:push", "pr:opened"] {
            assert_eq!(parse(provider, event, b"[1]").unwrap().repository, None);
        }
    }
}
