//! The failures that need a deployed service, or several servers.

use std::{
    fs,
    process::Command,
    time::{Duration, Instant},
};

use serde_json::Value;

use super::on_call::{OnCall, fill, small_disk};
use crate::{
    harness::{Client, Dev, Repo, example, free_port, require_root},
    push::{HOST, hurry},
    servers::Setup,
    traffic::{Traffic, ask},
};

const CUT_OFF_FILE: &str = r#"
build.run = "true"
package.run = "install -D cut_off.py $OUT/bin/serve"

[service.web]
command = ["bin/serve"]
ports = { http = "auto" }
env = { PORT = "${port.http}", MISSING = "9" }
health = { port = "http", http = "/healthz", interval = "500ms", min_healthy = "1s" }

[deploy.production]
auto = ["main"]
bake = "1s"
"#;

/// One server with a runner, a target and a gateway.
fn small() -> Setup {
    Setup { servers: 1, agents: 1, ..Setup::fleet() }
}

/// Creates the pipeline `hello`, and returns a copy of the sample to push to it.
fn pipeline(client: &Client) -> Repo {
    client.ok(&["repo", "create", "hello"]);
    client.ok(&["pipeline", "create", "hello", "--repo", "hello"]);
    Repo::of(client.folder.path(), "hello-work", &example("hello"))
}

/// Deploys the sample, with `settings` added to its service.
fn deploy(client: &Client, settings: &str) -> Repo {
    let repo = pipeline(client);
    hurry(&repo);
    edit(&repo, "[service.web]", &format!("[service.web]\n{settings}"));

    repo.push(client, "hello");
    assert_eq!(client.ended_rollout("hello", 0)["state"], "deployed");
    client.wait_until("it serves", |_| matches!(ask(client.gateway, HOST, "/"), Ok((200, _))));
    repo
}

fn edit(repo: &Repo, from: &str, to: &str) {
    let file = fs::read_to_string(repo.path.join("swell.toml")).unwrap();
    assert!(file.contains(from), "{file}");
    repo.write("swell.toml", &file.replace(from, to)).commit("edit the file");
}

fn deployment(client: &Client) -> Value {
    client.get("/v1/deployments")["items"][0].take()
}

#[test]
fn drained_service_is_down_and_its_refused_requests_count() {
    require_root();
    let cluster = OnCall::start(small().with_short_graces());
    let client = cluster.client();
    cluster.servers.add_agent_with(2, &["--label=role=jobs"], None);
    client.wait_for_agents(2);
    deploy(&client, "select.role = 'jobs'");

    let users = Traffic::start(client.gateway, HOST, 1);
    client.ok(&["fleet", "drain", "web-2", "--yes", "--allow-outage"]);
    cluster.assert_shown("service-down", "hello in production is down");
    cluster.assert_shown("requests-failing", "fails its users");
    assert!(deployment(&client)["traffic"]["errors"].as_u64().unwrap() > 0);
    assert!(!client.ok(&["status"]).contains("swell rollback"));

    client.ok(&["fleet", "uncordon", "web-2"]);
    cluster.assert_cleared(&["service-down", "requests-failing"]);
    users.stop();
}

#[test]
fn first_page_for_a_machine_that_falls_silent_names_it_and_advises_no_rollback() {
    require_root();
    let cluster = OnCall::start(small());
    let client = cluster.client();
    let repo = pipeline(&client);
    repo.write("cut_off.py", include_str!("cut_off.py"));
    repo.write("swell.toml", CUT_OFF_FILE).commit("cut every body off");
    repo.push(&client, "hello");
    assert_eq!(client.ended_rollout("hello", 0)["state"], "deployed");

    // The failures follow a deploy, so only the silence of the agent speaks for the release.
    cluster.servers.pause("web-1");
    let users = Traffic::start(client.gateway, HOST, 1);
    client.wait_until("it is paged", |_| cluster.pages_of("requests-failing", "begun") > 0);
    let health = deployment(&client)["health"].take();
    cluster.servers.resume("web-1");
    users.stop();

    let page = cluster.pages()[0].to_string();
    assert!(page.contains("web-1 does not answer"), "{page}");
    assert!(!page.contains("swell rollback"), "{page}");
    assert_eq!(health["state"], "unknown");
    assert_eq!(health["causes"][0]["kind"], "targets-away");
}

#[test]
fn lost_gateways_are_reported_until_they_return_or_are_removed() {
    require_root();
    let cluster = OnCall::start(small().with_short_graces());
    let client = cluster.client();
    cluster.servers.add_gateway_at("edge-2", free_port(), None);
    deploy(&client, "");
    assert!(client.fails(&["gateway", "rm", "edge-2"], 7).contains("is connected"));

    cluster.servers.kill("gateway");
    cluster.servers.kill("edge-2");
    cluster.assert_shown("no-gateway", "swell gateway ls");
    cluster.assert_shown("gateway-lost", "swell gateway rm edge-2");
    assert_eq!(deployment(&client)["health"]["state"], "unknown");
    let list = || client.ok(&["gateway", "ls"]);
    client.wait_until("both are lost", |_| list().matches("lost").count() == 2);

    cluster.servers.restart("gateway");
    client.wait_until("one is back", |_| list().matches("lost").count() == 1);
    client.ok(&["gateway", "rm", "edge-2"]);
    cluster.assert_cleared(&["no-gateway", "gateway-lost"]);
    assert!(!list().contains("edge-2"));
}

#[test]
fn rollout_does_not_wait_for_a_gateway_that_is_removed_or_revoked_during_its_bake() {
    require_root();
    let cluster = OnCall::start(small());
    let client = cluster.client();
    cluster.servers.add_gateway_at("removed", free_port(), None);
    cluster.servers.add_gateway_at("revoked", free_port(), None);
    let repo = deploy(&client, "");
    edit(&repo, "bake = \"1s\"", "bake = \"5s\"");
    repo.push(&client, "hello");
    let rollout = || client.try_get("/v1/rollouts/r2").unwrap_or_default();
    client.wait_until("it bakes", |_| rollout()["wait_code"] == "bake");

    let stopped = Instant::now();
    cluster.servers.kill("removed");
    cluster.servers.kill("revoked");
    client.ok(&["token", "revoke", "revoked", "--why", "sold"]);
    client.wait_until("it is removed", |_| {
        client.swell(&["gateway", "rm", "removed"]).status.success()
    });
    client.wait_until("it is deployed", |_| {
        let rollout = rollout();
        assert!(rollout["paused"].is_null(), "{rollout:#}");
        rollout["state"] == "deployed"
    });
    client.ok(&["restart", "hello"]);
    assert!(stopped.elapsed() < Duration::from_secs(60), "departures waited out the grace period");
}

#[test]
fn lost_server_is_notified_once_across_a_change_of_leader() {
    require_root();
    let cluster = OnCall::start(Setup { runners: 1, ..Setup::default() });
    let servers = &cluster.servers;
    let lost = servers.leader();
    let phrase = format!("(server-{lost}) does not answer");
    servers.kill(lost);
    cluster.assert_shown("server-lost", &phrase);
    let since = cluster.failures()[0]["since"].clone();

    let next = servers.id(servers.others(servers.leader())[0]);
    cluster.client().ok(&["cluster", "transfer-leader", &next.to_string()]);
    // Once a later condition of the same grace period is notified, a repetition would have been.
    servers.add_gateway(None);
    servers.wait_until("it is listed", |_| {
        cluster.client().ok(&["gateway", "ls"]).contains("connected")
    });
    servers.kill("gateway");
    cluster.assert_shown("gateway-lost", &phrase);
    assert_eq!(cluster.failures()[1]["since"], since);

    servers.restart("gateway");
    servers.restart(lost);
    servers.wait_ready(lost);
    cluster.assert_cleared(&["server-lost", "gateway-lost"]);
    assert_eq!(cluster.pages_of("server-lost", "begun"), 1);
}

#[test]
fn full_disk_of_a_target_is_reported_and_explains_a_failed_start() {
    require_root();
    let cluster = OnCall::start(Setup { agents: 0, ..Setup::fleet() });
    let servers = &cluster.servers;
    let client = cluster.client();
    let disk = small_disk(servers, "web-1");
    servers.add_agent(1, Some(servers.others(servers.leader())[0]));
    client.ok(&["env", "create", "production"]);
    client.wait_for_agents(1);
    deploy(&client, "");

    let filler = fill(&disk);
    cluster.assert_shown("disk-full", "The disk is full on web-1");

    // A disk that keeps filling also takes the space that the agent had set aside, and the space of
    // the ended process, which would be enough for a restart. Hard links keep that space in use.
    fs::remove_file(disk.join("ballast")).unwrap();
    let instances = disk.join("pipelines/hello~production/instances");
    let linking = Command::new("cp").arg("-al").arg(instances).arg(disk.join("links")).status();
    assert!(linking.unwrap().success());
    fill(&disk);
    client.processes(&[&disk.to_string_lossy(), "bin/hello"]).into_iter().for_each(Dev::kill);
    client.wait_until("the hint names the disk", |_| {
        let failure = deployment(&client)["health"]["failure"].take();
        failure["hint"].as_str().is_some_and(|hint| hint.contains("disk"))
    });
    println!("{}", client.ok(&["why", "hello"]));

    fs::remove_file(filler).unwrap();
    cluster.assert_cleared(&["disk-full"]);
}

#[test]
fn repository_whose_objects_are_gone_is_reported_until_it_is_removed() {
    require_root();
    let cluster =
        OnCall::start(Setup { servers: 1, runners: 1, ..Setup::default() }.with_short_graces());
    let client = cluster.client();
    client.ok(&["repo", "create", "hello"]);
    Repo::of(client.folder.path(), "hello-work", &example("hello")).push(&client, "hello");

    cluster.servers.kill(1);
    fs::remove_dir_all(cluster.servers.data(1).join("content")).unwrap();
    cluster.servers.restart(1);
    cluster.servers.wait_ready(1);
    cluster.assert_shown("repository-damaged", "swell repo rm hello");
    cluster.assert_shown("repository-damaged", "swell hold set PIPELINE");

    client.ok(&["repo", "rm", "hello", "--yes"]);
    cluster.assert_cleared(&["repository-damaged"]);
}

#[test]
fn deploys_and_restarts_notify_nobody() {
    require_root();
    let cluster = OnCall::start(small());
    let client = cluster.client();
    let users = Traffic::start(client.gateway, HOST, 1);
    let repo = deploy(&client, "");

    edit(&repo, crate::pusher::QUICK_BAKE, "bake = '1s'");
    edit(&repo, "start = \"beside\"", "start = \"in-place\"");
    repo.push(&client, "hello");
    client.wait_until("it is deployed", |_| {
        assert_eq!(cluster.failures(), Vec::<Value>::new());
        deployment(&client)["stable"] == "hello@2"
    });
    client.ok(&["restart", "hello"]);
    for process in ["web-1", "gateway", "server-1"] {
        cluster.servers.restart(process);
    }
    cluster.servers.wait_ready(1);

    // Notifications keep their order, so this one shows that no other is on its way.
    client.create_token(&["short", "--role", "runner", "--lifetime", "3d"]);
    cluster.assert_shown("tokens-expiring", "runner:short expires within 3 days");
    client.ok(&["token", "renew", "short", "--lifetime", "90d"]);
    cluster.assert_cleared(&["tokens-expiring"]);
    assert_eq!(cluster.pages().len(), 2);
    users.stop();
}

#[test]
fn broken_bodies_fail_a_deployment_and_the_hint_promotes_their_fix() {
    require_root();
    let cluster = OnCall::start(small());
    let client = cluster.client();
    let repo = pipeline(&client);
    repo.write("cut_off.py", include_str!("cut_off.py"));
    repo.write("swell.toml", CUT_OFF_FILE).commit("cut every body off");
    repo.push(&client, "hello");
    assert_eq!(client.ended_rollout("hello", 0)["state"], "deployed");
    let users = Traffic::start(client.gateway, HOST, 1);
    cluster.assert_shown("requests-failing", "there is no release to go back to");

    edit(&repo, "MISSING = \"9\"", "MISSING = \"0\"");
    edit(&repo, "bake = \"1s\"", "bake = \"5m\"");
    repo.push(&client, "hello");
    client.wait_until("the hint promotes the fix", |_| {
        let status = client.ok(&["status"]);
        assert!(!status.contains("swell rollback"), "{status}");
        status.contains("the new one does not;") && status.contains("`swell promote r2 --all --why")
    });

    client.ok(&["promote", "r2", "--all", "--why", "the fix"]);
    assert_eq!(client.ended_rollout("hello", 1)["state"], "deployed");
    assert_eq!(deployment(&client)["health"]["state"], "healthy", "old errors no longer count");
    cluster.assert_cleared(&["requests-failing"]);
    users.stop();
}
