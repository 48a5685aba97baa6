//! Runs every command against a scripted server, and checks that with `--json` it prints one JSON
//! object and nothing else.

use std::{collections::BTreeSet, path::Path};

use serde_json::{Value, json};

use super::{
    fake::{Fake, Reply, Seen, typed, typed_with},
    fixtures::overview,
    tree::leaves,
};
use crate::Exit;
use swell_records::backup::BackupManifest;
use swell_security::{SealKey, provenance::SigningKey};
use swell_values::digest::Digest;

/// An artifact's digest.
const DIGEST: &str = "sha256:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa";

fn rollout() -> Value {
    json!({
        "id": "r7", "pipeline": "shop", "environment": "production", "release": "shop@12", "stable": "shop@11", "purpose": "deploy",
        "state": "deployed", "ended": true, "total": 1, "created_at": 1000, "ended_at": 2000,
    })
}

fn build() -> Value {
    json!({
        "id": "b3", "pipeline": "shop", "commit": "0123456789012345678901234567890123456789", "git_ref": "refs/heads/main",
        "state": "ready-to-deploy", "ended": true, "attempt_count": 1, "release": "shop@12", "created_at": 1000, "ended_at": 2000,
        "attempts": [{ "number": 1, "runner": "r1", "end": "succeeded" }],
    })
}

fn one(name: &str) -> Value {
    json!({ "items": [{ "name": name, "source": { "hosted": "shop" }, "path": "/git/shop" }], "next": null })
}

/// A server on which every request succeeds.
pub fn fine(seen: &Seen) -> Reply {
    let parts: Vec<&str> = seen.path.trim_start_matches('/').split('/').collect();
    let event = json!({ "seq": "4.0", "at": 1, "by": "developer:ada", "subject": "build/b3", "kind": "build.queued", "to": "queued" });
    let value = match (seen.method.as_str(), parts.as_slice()) {
        (_, ["v1", "volumes", ..]) => return super::data::volumes(seen),
        ("GET", ["v1", "whoami"]) => json!({ "role": "developer", "name": "ada" }),
        (_, ["v1", "cluster", "default-authority"]) => json!({ "authority": "https://ca.example" }),
        (_, ["v1", "tasks", _, "output"]) => {
            json!({ "data": "b2sK", "skipped": 0, "next": 3, "ended": true })
        }
        (_, ["v1", "tasks", ..]) => {
            json!({ "id": "j5", "kind": "manual", "state": "succeeded", "ended": true })
        }
        (_, ["v1", "pipelines", _, "tasks"]) => json!({ "items": [], "schedules": [] }),
        (_, ["v1", "pipelines", _, "flags", ..]) => json!({ "items": [] }),
        (_, ["v1", "environments", _, "deployments", _, "history"]) => json!({
            "pipeline": "shop", "environment": "production", "from": 0, "until": 1, "step_ms": 1,
            "services": [], "marks": [], "more_marks": false,
        }),
        (_, ["v1", "environments", _, "deployments", _, "hold"]) => json!({ "name": "production" }),
        ("GET", ["v1", "certificates" | "conditions" | "domains" | "gateways"]) => {
            json!({ "items": [], "next": null })
        }
        (_, ["v1", "environments", _, "deployments", _, "maintenance"]) => {
            json!({ "services": [] })
        }
        (_, ["v1", "domains", ..]) => json!({
            "domain": "shop.example.com", "leads_to": "shop/production/web",
            "environment": "production", "gateways": [], "kept": false,
        }),
        (_, ["v1", "certificates", ..]) => {
            json!({ "host": "shop.example.com", "environment": "production", "gateways": [], "authority": "", "state": "valid", "next_order_at": 1 })
        }
        ("GET", ["v1", "cluster"]) => {
            json!({ "server": 1, "leader": 1, "last_event": "9.0", "event_head": DIGEST, "runners": 1, "version": env!("CARGO_PKG_VERSION") })
        }
        (_, ["v1", "cluster", "servers" | "leader", ..]) => {
            json!({ "leader": 1, "failure_tolerance": 0, "servers": [{ "id": 1 }] })
        }
        (_, ["v1", "cluster", "ca", ..]) => {
            json!({ "number": 1, "hash": DIGEST, "certificate": "PEM\n" })
        }
        (_, ["v1", "cluster", "signing-key"]) => json!({ "public_key": "PEM\n" }),
        (_, ["v1", "cluster", "resume-access"]) => json!({}),
        (_, ["v1", "cluster", "seal-key"]) => json!({ "seal_key": "00" }),
        ("GET", ["v1", "people"]) => one("ada"),
        (_, ["v1", "identity-provider" | "logins" | "people", ..]) => json!({}),
        ("GET", ["v1", "secrets"]) => one("db"),
        (_, ["v1", "secrets", ..]) => {
            let usage =
                json!({ "pipeline": "shop", "environment": "production", "outdated": true });
            json!({ "entries": [{ "versions": [{}] }], "usages": [usage], "value_base64": "YQ==" })
        }
        ("GET", ["v1", "tokens"]) => one("ada"),
        ("GET", ["v1", "audit", "chain"]) => {
            json!({ "events": 9, "up_to": "9.0", "previous": Digest::default(), "head": DIGEST })
        }
        ("GET", ["readyz"]) => {
            json!({ "ready": true, "checks": [{ "name": "leader", "ok": true, "detail": "server 1" }] })
        }
        ("GET", ["v1", "events"])
            if seen.headers.get("accept").is_some_and(|kind| kind.contains("event-stream")) =>
        {
            return Reply::Stream(vec![format!("id: 4.0\nevent: event\ndata: {event}\n\n")], true);
        }
        ("GET", ["v1", "events"]) if seen.query.contains("subject=cluster") => {
            let manifest = BackupManifest::default().digest();
            json!({ "items": [{ "kind": "backup.created", "data": { "manifest": manifest } }] })
        }
        ("GET", ["v1", "events"]) => json!({ "items": [event], "next": null }),
        ("GET", ["v1", "pipelines", _, "logs"]) => {
            return Reply::Stream(
                vec![
                    json!({ "type": "log", "target": "web-1", "text": "listening" }).to_string()
                        + "\n",
                ],
                false,
            );
        }
        ("GET", ["v1", "builds", _, "log"]) => {
            let line = |n: u64| {
                json!({ "start": n, "end": n + 1, "phase": "build", "text": format!("line {n}\n") })
                    .to_string()
                    + "\n"
            };
            return Reply::Stream(vec![line(0), line(1)], false);
        }
        ("GET", ["v1", "builds", _, "log", "excerpt"]) => {
            json!({ "lines": [{ "number": 9, "text": "error: no", "matches": true }] })
        }
        (_, ["v1", "builds"]) if seen.method == "GET" => {
            json!({ "items": [build()], "next": null })
        }
        (_, ["v1", "rollouts"]) if seen.method == "GET" => {
            json!({ "items": [rollout()], "next": null })
        }
        (_, ["v1", "builds", ..] | ["v1", "pipelines", _, "artifacts"]) => build(),
        (_, ["v1", "rollouts", _, "review"]) => json!({ "release": { "id": "shop@12" } }),
        (_, ["v1", "accessory-rollouts"]) => rollout(),
        (_, ["v1", "pipelines", _, "accessories"]) => json!({ "items": [] }),
        (_, ["v1", "password-changes"]) => json!({
            "secret": "shop/db", "version": 2, "other_versions": [1], "containing": [],
            "port": 5432, "wait_ms": 0,
        }),
        (_, ["v1", "password-changes", "confirm"]) => {
            json!({ "pipeline": "shop", "environment": "production" })
        }
        (_, ["v1", "rotations"]) => json!({ "rollout": rollout(), "queued": false }),
        (_, ["v1", "rollouts" | "rollbacks" | "reconfigurations", ..]) => rollout(),
        (_, ["v1", "plans"]) => {
            json!({ "release": "shop@12", "stable": "shop@12", "environment": "production" })
        }
        (_, ["v1", "restarts"]) => {
            json!({ "environment": "production", "restart": { "state": "restarted" } })
        }
        (_, ["v1", "why", _]) => {
            json!({ "id": "r7", "summary": "r7 is deployed", "rollout": rollout(), "events": [event] })
        }
        (_, ["v1", "releases", id]) => {
            json!({ "id": id, "pipeline": id.split('@').next(), "build": "b3", "commit": id, "file": {} })
        }
        ("GET", ["v1", "artifacts"]) => json!({ "items": [{ "digest": DIGEST }], "next": null }),
        (_, ["v1", "artifacts", digest]) => json!({ "digest": digest }),
        (_, ["v1", "deployments"] | ["v1", "environments", _, "deployments"]) => {
            json!({ "items": [{ "environment": "production", "pipeline": "shop", "stable": "shop@12" }], "next": null })
        }
        ("GET", ["v1", "overview"]) => {
            let deployments =
                json!([{ "environment": "production", "pipeline": "shop", "stable": "shop@12" }]);
            overview(&deployments, json!({ "rollouts": [rollout()], "builds": [build()] }))
        }
        ("GET", ["v1", "placements"]) => {
            json!({ "items": [{ "environment": "production", "pipeline": "shop" }] })
        }
        ("GET", ["v1", "environments"]) => one("production"),
        ("GET", ["v1", "teams"]) => one("pay"),
        ("GET", ["v1", "grants"]) => json!({ "items": [{ "grantee": "ada" }], "next": null }),
        (_, ["v1", "grants", "revoke"]) => return Reply::Json(204, Value::Null),
        ("GET", ["v1", "forges"]) => one("hub"),
        ("GET", ["v1", "targets" | "pipelines" | "repositories"]) => one("shop"),
        ("DELETE", ["v1", "environments" | "pipelines" | "repositories" | "targets", _]) => {
            json!({ "consequences": [] })
        }
        ("POST", ["v1", "targets", _, "admit"]) => {
            json!({ "dry_run": false, "consequences": [], "more": 0 })
        }
        ("DELETE", ["v1", "environments", name, "freeze-windows", _]) => json!({ "name": name }),
        ("DELETE", _) => return Reply::Json(204, Value::Null),
        _ => json!({ "name": "shop", "path": "/git/shop", "source": { "hosted": "shop" } }),
    };
    Reply::Json(200, value)
}

/// Arguments for each command. `@` is replaced with the test's temporary directory.
const RUNS: &[&[&str]] = &[
    &["init", "--file", "@/new.toml"],
    &["validate", "@/swell.toml"],
    &["schema"],
    &["plan", "shop"],
    &["build", "shop"],
    &["build", "show", "b3"],
    &["build", "shop", "--verify"],
    &["deploy", "shop"],
    &["reconfigure", "shop", "--set", "LOG=a=b", "--unset", "OLD", "--file", "@/swell.toml"],
    &["accessory", "ls", "shop"],
    &["accessory", "apply", "shop+db"],
    &["rollback", "shop"],
    &["undeploy", "shop", "--env", "production"],
    &["preview", "r7"],
    &["promote", "r7"],
    &["approve", "r7", "--yes"],
    &["approve", "r7", "--dry-run"],
    &["override-freeze", "r7", "--why", "outage"],
    &["run", "shop", "--task", "migrate"],
    &["hold", "set", "shop", "-e", "production"],
    &["hold", "lift", "shop", "-e", "production"],
    &["task", "ls", "shop"],
    &["task", "show", "j5"],
    &["task", "logs", "j5"],
    &["task", "cancel", "j5"],
    &["task", "resolve", "j5", "retry", "--why", "checked"],
    &["flag", "ls", "shop"],
    &["flag", "set", "shop", "new", "--on", "10%"],
    &["flag", "undo", "shop", "new"],
    &["flag", "rm", "shop", "new"],
    &["env", "protect", "production", "--approvals", "1"],
    &["env", "unprotect", "production"],
    &[
        "env",
        "window",
        "add",
        "production",
        "eve",
        "--from",
        "2027-12-24T12:00",
        "--until",
        "2027-12-27T08:00",
    ],
    &["env", "window", "rm", "production", "eve"],
    &["pause", "r7"],
    &["resume", "r7"],
    &["abort", "r7"],
    &["abort", "b3"],
    &["retry", "b3"],
    &["status"],
    &["status", "r7"],
    &["status", "b3"],
    &["status", "shop@12"],
    &["status", "shop"],
    &["status", "--search", "sh"],
    &["status", "--at", "02:14"],
    &["status", "--at", "2h", "shop"],
    &["changes", "--since", "2h"],
    &["ui"],
    &["logs", "b3"],
    &["logs", "b3", "--errors", "-C", "2"],
    &["tests", "b3"],
    &["logs", "r7"],
    &["logs", "shop/web", "--since", "5m"],
    &["logs", "shop", "--since", "2h", "--until", "1h", "--search", "error"],
    &["restart", "shop"],
    &["scale", "shop", "web=4"],
    &["move", "shop", "db", "--to", "web-2", "--copied"],
    &["data", "ls"],
    &["data", "show", "shop+db"],
    &["data", "snapshot", "shop+db"],
    &["data", "restore", "shop+db", "--before", "r7", "--yes"],
    &["data", "open", "shop+db", "--before", "r7"],
    &["data", "move", "shop+db", "--to", "web-2"],
    &["data", "cancel", "shop+db"],
    &["data", "import", "shop+db", "@/built", "--yes"],
    &["data", "export", "shop+db", "@/new"],
    &["data", "rm", "shop+db", "--yes"],
    &["data", "rotate-password", "shop+db"],
    &["data", "reset", "shop+db", "--to", "web-2"],
    &["data", "confirm", "shop+db", "--on", "web-2"],
    &["fleet", "label", "web-1", "role=db", "--remove", "rack"],
    &["why", "shop"],
    &["history"],
    &["why", "r7"],
    &["diff", "shop@11", "12"],
    &["events"],
    &["audit", "--subject", "rollout/"],
    &["audit", "export"],
    &["audit", "verify"],
    &["secret", "set", "db", "--file", "@/token", "--pipeline", "shop", "--builds"],
    &["secret", "ls"],
    &["secret", "reveal", "db", "2"],
    &["secret", "history", "db"],
    &["secret", "rotate", "db", "--vault", "secret/data/shop#password"],
    &["secret", "revoke", "db", "1"],
    &["secret", "rm", "db", "--yes"],
    &["team", "create", "pay", "--owner", "ada", "-e", "production"],
    &["team", "ls"],
    &["team", "show", "pay"],
    &["team", "allow", "pay", "--domain", "pay.example.com"],
    &["team", "deny", "pay", "--all-envs"],
    &["team", "transfer", "pay", "--pipeline", "shop"],
    &["team", "rm", "pay"],
    &["grant", "add", "group:sre", "operator", "--team", "pay", "-e", "production"],
    &["grant", "ls"],
    &["grant", "rm", "ada", "--pipeline", "shop"],
    &["service-account", "create", "pay/ci", "--role", "developer"],
    &["service-account", "rm", "pay/ci"],
    &["token", "create", "web-1", "--role", "agent", "--label", "role=web"],
    &["token", "ls", "--state", "expiring"],
    &["token", "renew", "ada", "--lifetime", "30d"],
    &["token", "revoke", "t3f9a0c51d27e"],
    &["cluster", "token", "--role", "agent", "--uses", "3", "--label", "rack=*"],
    &["cluster", "ca", "show", "--pem"],
    &["cluster", "ca", "rotate"],
    &["pipeline", "create", "shop", "--repo", "shop"],
    &["pipeline", "ls"],
    &["pipeline", "show", "shop"],
    &["pipeline", "edit", "shop", "--retention-history", "90d"],
    &["pipeline", "edit", "shop", "--file", "shop.toml", "--dry-run"],
    &["pipeline", "edit", "shop", "--cron", "@daily", "--hotfix", "fix/*,main", "--runner-labels"],
    &["pipeline", "rename", "shop", "store"],
    &["pipeline", "rm", "shop", "--yes"],
    &[
        "forge",
        "set",
        "hub",
        "--provider",
        "gitea",
        "--url",
        "https://git.example",
        "--hook-secret",
        "hook",
    ],
    &["forge", "ls"],
    &["forge", "rm", "hub"],
    &["trigger", "set", "shop", "--poll", "1m", "--forks"],
    &["trigger", "show", "shop"],
    &["repo", "create", "shop"],
    &["repo", "protect", "shop", "release/*"],
    &["repo", "unprotect", "shop", "main"],
    &["repo", "ls"],
    &["repo", "edit", "shop", "--default-branch", "trunk"],
    &["repo", "rename", "shop", "store"],
    &["repo", "rm", "shop"],
    &["repo", "show", "shop"],
    &[
        "artifact",
        "push",
        "shop",
        "@",
        "--commit",
        "0123456789012345678901234567890123456789",
        "--file",
        "@/swell.toml",
    ],
    &["artifact", "ls", "shop"],
    &["artifact", "show", "aaaa"],
    &["artifact", "pull", "shop@12", "@/new"],
    &["artifact", "key"],
    &["artifact", "verify", "@/built", "--key", "@/cluster.pem"],
    &["image", "import", "@/built", "--name", "debian:13"],
    &["image", "pull", "registry.example/debian:13", "--arch", "arm64"],
    &["image", "ls"],
    &["registry", "add", "docker.io", "--mirror", "mirror.example/hub", "--teams", "all"],
    &["registry", "ls"],
    &["registry", "rm", "docker.io"],
    &["package-host", "add", "mirror.example", "--set", "INDEX=https://mirror.example/simple"],
    &["package-host", "ls"],
    &["package-host", "rm", "public"],
    &["domain", "add", "shop.example.com", "shop/production/web"],
    &["domain", "ls"],
    &["domain", "rm", "shop.example.com"],
    &["maintenance", "on", "shop", "-e", "production"],
    &["maintenance", "off", "shop", "-e", "production"],
    &["cert", "add", "shop.example.com", "--env", "production"],
    &["cert", "ls"],
    &["cert", "authority", "set", "--email", "ops@example.com"],
    &["cert", "authority", "show"],
    &["cert", "authority", "rm"],
    &["cert", "rm", "shop.example.com"],
    &["image", "rm", "debian:13"],
    &["runner", "ls"],
    &["runner", "label", "r1", "pool=large"],
    &["runner", "drain", "r1"],
    &["runner", "resume", "r1"],
    &["runner", "rm", "r1"],
    &["gateway", "ls"],
    &["gateway", "rm", "edge-1"],
    &["fleet", "ls"],
    &["fleet", "show", "web-1"],
    &["fleet", "cordon", "web-1", "--why", "disk"],
    &["fleet", "uncordon", "web-1"],
    &["fleet", "drain", "web-1"],
    &["fleet", "rename", "web-1", "db-1"],
    &["fleet", "rm", "web-1", "--yes"],
    &["fleet", "admit", "web-1"],
    &[
        "env",
        "create",
        "production",
        "--select",
        "env=production",
        "--min-bake",
        "5m",
        "--max-first-wave",
        "10%",
        "--inconclusive",
        "pause",
    ],
    &["env", "ls"],
    &["env", "edit", "production", "--select-all"],
    &["env", "rename", "production", "live"],
    &["env", "rm", "production"],
    &["env", "show", "production"],
    &["env", "freeze", "production", "--why", "audit"],
    &["env", "unfreeze", "production"],
    &["env", "unquarantine", "production", "shop@12"],
    &["cluster", "leave"],
    &["cluster", "remove", "2", "--force"],
    &["cluster", "transfer-leader"],
    &["cluster", "status"],
    &["cluster", "recover", "--yes"],
    &["cluster", "resume-access", "--yes"],
    &["cluster", "seal-key", "export", "@/new"],
    &["backup", "keygen", "@/new"],
    &["backup", "create", "@/new", "--to", "@/key.pub"],
    &["backup", "destination", "set", "/mnt/backups", "--to", "@/key.pub"],
    &["backup", "destination", "show"],
    &["backup", "destination", "rm", "--yes"],
    &["backup", "destination", "prune", "--yes"],
    &["backup", "extract", "/mnt/backups", "--key", "key", "--into", "@/files"],
    &["backup", "verify", "backup", "--key", "key"],
    &["backup", "rehearse", "backup", "--key", "key"],
    &["backup", "restore", "backup", "--key", "key", "--dry-run"],
    &["login", "--token-file", "@/token"],
    &["logout"],
    &["sso", "set", "--issuer", "https://id.example", "--client-id", "swell"],
    &["sso", "show"],
    &["sso", "rm", "--yes"],
    &["person", "ls"],
    &["person", "rm", "ada", "--yes"],
    &["whoami"],
    &["doctor"],
    &["config", "show", "--origin"],
    &["upgrade", "--back", "--program", "@/program"],
    &["version"],
];

/// Commands that print no JSON result. Roles have no result, `completion` prints for a shell, `man`
/// writes files, and `git-credential` and `git-remote` print for git. `setup` and `join` would
/// change this machine, and `launch` this repository, so system tests run them.
const WITHOUT_RESULT: &[&str] = &[
    "dev",
    "cluster init",
    "setup",
    "join",
    "server",
    "agent",
    "completion",
    "man",
    "git-credential",
    "git-remote",
    "launch",
];

fn prepare(folder: &Path) {
    use std::os::unix::fs::PermissionsExt as _;
    std::fs::write(folder.join("swell.toml"), "[service.app]\ncommand = [\"bin/app\"]\n").unwrap();
    std::fs::write(folder.join("key.pub"), "age1pq1\n").unwrap();
    let key = SigningKey::of(&SealKey::from_hex(&"0".repeat(64)).unwrap()).unwrap();
    let subject = json!([{ "digest": { "sha256": swell_values::digest::Digest::of(b"").hex() } }]);
    let statement =
        json!({ "predicateType": "https://slsa.dev/provenance/v1", "subject": subject })
            .to_string();
    for (name, text) in [
        ("built", String::new()),
        ("built.intoto.jsonl", key.sign(statement.as_bytes())),
        ("cluster.pem", key.public_pem()),
    ] {
        std::fs::write(folder.join(name), text).unwrap();
    }

    std::fs::remove_file(folder.join("new.intoto.jsonl")).ok();
    for program in ["program", "program.previous"].map(|name| folder.join(name)) {
        std::fs::write(&program, "#!/bin/sh\necho swell 1.0.0\n").unwrap();
        std::fs::set_permissions(program, std::fs::Permissions::from_mode(0o700)).unwrap();
    }
    std::fs::write(folder.join("token"), "swell_developer_1\n").unwrap();
    std::fs::set_permissions(folder.join("token"), std::fs::Permissions::from_mode(0o600)).unwrap();
}

fn filled(run: &[&str], folder: &Path) -> Vec<String> {
    run.iter()
        .map(|word| word.replace('@', "\0").replace("\0/", &format!("{}/", folder.display())))
        .map(
            |word| {
                if word == "\0" { folder.display().to_string() } else { word.replace('\0', "@") }
            },
        )
        .collect()
}

#[tokio::test]
async fn every_command_prints_text_and_with_json_one_object() {
    let folder = tempfile::tempdir().unwrap();
    let home = folder.path().display().to_string();
    let server = Fake::start(fine).await;
    let mut covered = BTreeSet::new();
    let all = leaves();
    for run in RUNS {
        for json in [true, false] {
            prepare(folder.path());
            std::fs::remove_file(folder.path().join("new.toml")).ok();
            std::fs::remove_file(folder.path().join("new")).ok();
            let words = filled(run, folder.path());
            let mut words: Vec<&str> = words.iter().map(String::as_str).collect();
            if json {
                words.push("--json");
            }

            let vars = [
                ("SWELL_TOKEN", "swell_developer_1"),
                ("XDG_CONFIG_HOME", home.as_str()),
                ("SWELL_TOKEN_FILE", ""),
            ];
            let said = typed_with(&server.addr, &words, &vars).run().await;
            assert_eq!(said.exit, Exit::Done, "{words:?}: {said:?}");
            assert!(!said.out.is_empty(), "{words:?} prints no result");

            if json {
                assert!(said.json().is_object(), "{words:?}: {}", said.out);
            }
            assert!(
                !said.out.contains('\u{1b}') && !said.err.contains('\u{1b}'),
                "{words:?} must not use color without a terminal"
            );
        }

        let leaf = all
            .iter()
            .find(|leaf| leaf.split(' ').eq(run.iter().take(leaf.split(' ').count()).copied()));
        covered.extend(leaf.cloned());
    }

    covered.extend(WITHOUT_RESULT.iter().map(|leaf| (*leaf).to_owned()));
    let missing: Vec<_> = all.difference(&covered).collect();
    assert!(missing.is_empty(), "add a run for each of {missing:?}");
}

#[tokio::test]
async fn watch_with_json_prints_object_per_line_and_result_last() {
    let server = Fake::start(fine).await;
    for words in [&["status", "r7", "--watch", "--json"][..], &["logs", "b3", "-f", "--json"]] {
        let said = typed(&server.addr, words).run().await;
        let lines = said.json_lines();
        assert!(lines.len() > 1, "{words:?}: {}", said.out);
        let (last, before) = lines.split_last().unwrap();
        assert_eq!((&last["type"], &last["exit"]), (&json!("result"), &json!(0)));
        assert!(before.iter().all(|line| line["type"].is_string() && line["type"] != "result"));
    }
    let running = typed(&server.addr, &["events", "-f", "--json"]);
    running.context.interrupt.press();
    let said = running.run().await;
    assert_eq!(said.json_lines().last().unwrap()["type"], "result");
}

#[tokio::test]
async fn error_is_json_with_json_flag() {
    let problem = json!({ "code": "held", "detail": "production is held", "hint": "swell abort r7", "holder": "rollout/r7" });
    let server = Fake::start(move |_| Reply::Json(409, problem.clone())).await;
    let said =
        typed(&server.addr, &["deploy", "shop", "--env", "production", "--json"]).run().await;
    assert_eq!(said.exit, Exit::Conflict);
    let error = &said.json()["error"];
    assert_eq!(
        (&error["code"], &error["holder"], &error["exit"]),
        (&json!("held"), &json!("rollout/r7"), &json!(7))
    );
    let said = typed(&server.addr, &["deploy", "shop", "--env", "production"]).run().await;
    assert!(said.out.is_empty() && said.err.contains("held by: rollout/r7"), "{said:?}");
}
