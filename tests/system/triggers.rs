//! Tests that pushes to forges become builds, and builds become commit statuses, even when messages
//! are lost.
//!
//! `DELIVERIES=10000 cargo test --all-features --test system triggers::each -- --nocapture` runs
//! the long form.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::PathBuf,
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use reqwest::Method;
use serde_json::{Value, json};
use swell_security::hook_signatures::verify;
use swell_values::{digest::Digest, units::Timestamp};

use crate::{
    faults::{Dice, number_from},
    forges::{Forges, HOOK_SECRET, PROVIDERS, TOKEN, Webhook, deliver, push_event},
    harness::{Client, git, require_root},
    servers::{Servers, Setup},
};

/// The number of pushes between two checks of all heads.
const ROUND: u64 = 500;
const BUILT_WITHIN: Duration = Duration::from_secs(60);

/// Servers and a runner that may fetch from `forges`, with the secrets `hook` and `token`.
pub fn cluster(count: u64, forges: &Forges) -> Servers {
    let server_config = format!("[git]\nhttp_roots = ['{}']\n", forges.url);
    let servers = Servers::start(Setup { servers: count, server_config, ..Setup::default() });
    let token = servers.join_token(&["--role", "runner"]);
    servers.spawn(
        "runner-1",
        servers.command("runner-1", &["runner", "--config", "server.toml", "--join", &token]),
    );
    set_secret(
        &servers.at(1),
        "hook",
        HOOK_SECRET,
        &["--shared", "--pipeline", "shop", "--webhooks"],
    );
    set_secret(&servers.at(1), "token", TOKEN, &[]);
    servers
}

fn set_secret(server: &Client, name: &str, value: &str, scope: &[&str]) {
    fs::write(server.folder.path().join("value"), value).unwrap();
    server.ok(&[&["secret", "set", name, "--file", "value"], scope].concat());
}

fn register(server: &Client, forges: &Forges, provider: &str) {
    let url = format!("{}/{provider}", forges.url);
    let api = format!("--api-url={url}/2.0");
    let mut arguments =
        vec!["forge", "set", provider, "--provider", provider, "--url", &url, "--hook-secret=hook"];
    arguments.extend((provider != "gogs").then_some("--token-secret=token"));
    arguments.extend((provider == "bitbucket-cloud").then_some(api.as_str()));
    server.ok(&arguments);
}

fn file(script: &str) -> String {
    format!("[package]\nrun = '{script} > $OUT/result'\n")
}

/// Waits until the newest build of `pipeline` is that of `commit` and has `state`.
#[track_caller]
fn built(server: &Client, pipeline: &str, commit: &str, state: &str) -> Value {
    let mut build = Value::Null;
    server.wait_until(&format!("{commit} of {pipeline} is {state}"), |server| {
        build = server.get(&format!("/v1/builds?pipeline={pipeline}&limit=1"))["items"][0].clone();
        build["commit"] == commit && build["state"] == state
    });
    build
}

fn all_builds(server: &Client) -> Vec<Value> {
    let mut builds = Vec::new();
    let mut cursor = String::new();
    loop {
        let page = server.get(&format!("/v1/builds?limit=500{cursor}"));
        builds.extend_from_slice(page["items"].as_array().unwrap());
        let Some(next) = page["next"].as_str() else { return builds };
        cursor = format!("&cursor={next}");
    }
}

#[test]
#[ignore = "needs GROUNDSWELL_TESTDATA"]
fn corpus_of_deliveries_is_accepted_or_refused_as_its_index_says() {
    let data = std::env::var_os("GROUNDSWELL_TESTDATA").expect("GROUNDSWELL_TESTDATA is not set");
    let folder = PathBuf::from(data).join("webhooks");

    let index: Value =
        serde_json::from_slice(&fs::read(folder.join("index.json")).unwrap()).unwrap();
    let servers = Servers::start(Setup { servers: 1, ..Setup::default() });
    let server = servers.at(1);
    let mut wrong = Vec::new();
    let entries = index["entries"].as_array().unwrap();
    for (number, entry) in entries.iter().enumerate() {
        let field = |name: &str| entry[name].as_str().unwrap_or_default();
        let provider = field("provider");
        let secret = field("secret");
        let body = fs::read(folder.join(field("file"))).unwrap();
        assert_eq!(Digest::of(&body).hex(), field("sha256"));

        let name = format!("secret-{number}");
        let mut register =
            vec!["forge", "set", "hub", "--provider", provider, "--url=http://127.0.0.1:1"];
        if !secret.is_empty() {
            set_secret(&server, &name, secret, &[]);
            register.extend(["--hook-secret", &name]);
        }

        server.ok(&register);
        let headers = entry["headers"].as_object().unwrap().iter();
        let headers: BTreeMap<String, &str> =
            headers.map(|(name, value)| (name.to_lowercase(), value.as_str().unwrap())).collect();
        let sent = server.request(Method::POST, &format!("/hooks/{provider}"), |request| {
            headers
                .iter()
                .fold(request, |request, (name, value)| request.header(name, *value))
                .body(body.clone())
        });

        let (status, answer) = sent.unwrap();
        let is_good = field("expect").starts_with("accept");
        let is_right = match headers
            .get("webhook-timestamp")
            .and_then(|secs| secs.parse::<u64>().ok())
        {
            // The server's clock is far from the time that was signed.
            Some(secs) => {
                let provider = serde_json::from_value(json!(provider)).unwrap();
                let header = |name: &str| headers.get(name).copied();
                status == 401
                    && verify(provider, header, &body, secret.as_bytes(), Timestamp(secs * 1000))
                        == is_good
            }
            None if is_good => status == 200 && is_understood(field("event"), &answer),
            None => status == 401,
        };

        if !is_right {
            wrong.push(format!(
                "{number} {}: {}, but {status} {answer}",
                field("file"),
                field("expect")
            ));
        }
    }
    eprintln!("{} of {} deliveries as expected", entries.len() - wrong.len(), entries.len());
    assert!(wrong.is_empty() && !entries.is_empty(), "{wrong:#?}");
}

/// Whether an answer names the repository, and the ref or pull request, of an event that has them.
fn is_understood(event: &str, answer: &Value) -> bool {
    let subject = match event {
        "push" | "tag_push" | "create" | "delete" | "repo:push" | "repo:refs_changed" => {
            &answer["event"]["push"][0]
        }
        "pull_request" | "merge_request" | "pullrequest:created" | "pr:opened" => {
            &answer["event"]["pull_request"]
        }
        _ => return true,
    };
    subject.is_object() && answer["repository"].is_string()
}

#[test]
fn pipeline_follows_its_hook_and_polls_and_a_fork_gets_a_status_but_no_release() {
    require_root();
    let forges = Forges::start();
    let servers = cluster(1, &forges);
    let server = servers.at(1);
    let trunk = "refs/heads/trunk";
    let commit = |git_ref: &str, script: &str| forges.commit("github", git_ref, &file(script));
    let shows = |words: &str| {
        server.wait_until(words, |server| server.ok(&["trigger", "show", "shop"]).contains(words))
    };
    let has_status = |commit: &str, state: &str| {
        server.wait_until(state, |_| forges.status("github", commit)["state"] == state)
    };
    let first = commit(trunk, "echo 1");
    let old_fork = commit("refs/pull/1/head", "false");
    server.ok(&["pipeline", "create", "shop", "--url", &forges.source("github")]);
    shows("builds no pushes");
    assert_eq!(
        deliver(&server, "github/shop", push_event("github", &first)),
        Some(401),
        "a hook without a secret"
    );
    assert!(
        !server.swell(&["trigger", "set", "shop", "--hook-secret=token"]).status.success(),
        "not a secret for this hook"
    );
    let by_developer = server
        .command()
        .env("SWELL_TOKEN", server.token("developer"))
        .args(["trigger", "set", "shop", "--forks"])
        .output();
    assert_eq!(by_developer.unwrap().status.code(), Some(8));

    server.ok(&["trigger", "set", "shop", "--hook-secret=hook", "--forks"]);
    built(&server, "shop", &first, "ready-to-deploy");
    assert_eq!(deliver(&server, "github/shop", push_event("github", &first)), Some(200), "no news");
    // The next poll is ten minutes away and the leader does not change, so only the delivery can
    // start this build.
    let pushed = commit(trunk, "echo pushed");
    assert_eq!(deliver(&server, "github/shop", push_event("github", &pushed)), Some(202));
    built(&server, "shop", &pushed, "ready-to-deploy");
    let form = format!("payload=%7B%22ref%22:+%22{trunk}%22,%22after%22:%22{old_fork}%22%7D");
    assert_eq!(
        deliver(&server, "github/shop", Webhook { event: "push", body: form }),
        Some(202),
        "a lie, which builds nothing"
    );
    assert!(matches!(
        deliver(
            &server,
            "github/shop",
            Webhook { event: "push", body: " ".repeat((25 << 20) + 1) }
        ),
        Some(413) | None
    ));

    // A pull request that was opened before builds of forks were enabled is built only when a
    // delivery announces it.
    register(&server, &forges, "github");
    let pull = json!({ "number": 1, "state": "open", "head": { "repo": { "id": 2 } }, "base": { "repo": { "id": 1 } } });
    let body = json!({ "pull_request": pull, "repository": { "full_name": "team/shop" } });
    assert_eq!(
        deliver(&server, "github", Webhook { event: "pull_request", body: body.to_string() }),
        Some(202)
    );
    has_status(&old_fork, "failure");

    // Nothing is delivered from here on.
    forges.is_down.store(true, Ordering::Relaxed);
    server.ok(&["trigger", "set", "shop", "--poll=5s", "--forks"]);
    server.ok(&["build", "shop", "--commit", &first, "--again", "--detach"]);
    shows("cannot reach");
    shows("answered 503");
    let fork = commit("refs/pull/2/head", "echo 2");
    forges.is_down.store(false, Ordering::Relaxed);
    assert_eq!(built(&server, "shop", &fork, "passed")["release"], Value::Null);
    has_status(&first, "success");
    has_status(&fork, "success");
    git(&forges.repository("github"), &["update-ref", trunk, &fork]);
    assert_eq!(
        built(&server, "shop", &fork, "ready-to-deploy")["git_ref"],
        trunk,
        "once merged it is built again"
    );
    assert_eq!(all_builds(&server).len(), 6);
    let trigger = server.get("/v1/pipelines/shop/trigger");
    assert!(
        trigger["default_ref"] == trunk
            && trigger["poll_failure"].is_null()
            && trigger["status_failure"].is_null(),
        "{trigger}"
    );
    assert!(!server.log().contains(TOKEN) && !server.log().contains(HOOK_SECRET));
}

#[test]
fn each_head_of_seven_forges_is_built_once_and_gets_its_status_through_lost_deliveries_and_kills() {
    require_root();
    let total = number_from("DELIVERIES", 140);
    let mut dice = Dice::new(number_from("SEED", 1));
    let forges = Forges::start();
    let servers = cluster(3, &forges);
    for provider in PROVIDERS {
        register(&servers.at(1), &forges, provider);
        servers.at(1).ok(&["pipeline", "create", provider, "--url", &forges.source(provider)]);
    }

    let mut heads = BTreeMap::new();
    let mut answers = BTreeMap::<_, u64>::new();
    let mut accepted = BTreeSet::new();
    let mut kills = 0;
    let mut slowest = Duration::ZERO;
    for first in (0..total).step_by(ROUND as usize) {
        for number in first..total.min(first + ROUND) {
            let provider = PROVIDERS[number as usize % PROVIDERS.len()];
            let head =
                forges.commit(provider, "refs/heads/trunk", &file(&format!("echo {number}")));
            let before = heads.insert(provider, head.clone());

            // One delivery in ten is lost, including the last of each round. Another one in ten is
            // followed by a late delivery of an older commit.
            let late = if number % 10 == 4 { before } else { None };
            for commit in (number % 10 != 9).then_some(head).into_iter().chain(late) {
                let hook = if number % 2 == 0 {
                    provider.to_owned()
                } else {
                    format!("{provider}/{provider}")
                };
                let status =
                    deliver(&servers.at(1 + dice.below(3)), &hook, push_event(provider, &commit));
                *answers.entry(status).or_default() += 1;
                accepted.extend((status == Some(202)).then_some(hook));
            }

            if number % 100 == 70 {
                servers.restart(
                    ["server-1", "server-2", "server-3", "runner-1"][dice.below(4) as usize],
                );
                kills += 1;
            }
        }

        servers.restart(servers.leader());
        kills += 1;
        let returned = Instant::now();
        for server in 1..=3 {
            servers.wait_ready(server);
        }
        for (provider, head) in &heads {
            built(&servers.at(1), provider, head, "ready-to-deploy");
        }

        slowest = slowest.max(returned.elapsed());
        assert!(
            slowest < BUILT_WITHIN,
            "the heads of the round from push {first} took {slowest:?}"
        );
    }

    for (provider, head) in heads.iter().filter(|(provider, _)| **provider != "gogs") {
        let (state, field) = match *provider {
            "bitbucket-cloud" | "bitbucket-dc" => ("SUCCESSFUL", "name"),
            "gitlab" => ("success", "name"),
            _ => ("success", "context"),
        };
        servers.wait_until(&format!("{provider} has the status"), |_| {
            forges.status(provider, head)["state"] == state
        });
        assert_eq!(forges.status(provider, head)[field], format!("swell/{provider}"));
    }

    let builds = all_builds(&servers.at(1));
    eprintln!(
        "{total} pushes, {kills} kills, answers {answers:?}, {} builds, heads built within {slowest:?}",
        builds.len()
    );
    assert_eq!(
        BTreeSet::from_iter(builds.iter().map(|build| build["commit"].as_str())).len(),
        builds.len(),
        "none twice"
    );
    assert!(
        answers.keys().all(|status| matches!(status, None | Some(200 | 202 | 503 | 504))),
        "{answers:?}"
    );
    assert_eq!(accepted.len(), 2 * PROVIDERS.len(), "{accepted:?}");
}
