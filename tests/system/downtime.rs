//! Tests what people get while servers are down, and after a long time has passed.

use std::{
    fs,
    time::{Duration, Instant},
};

use swell_system::clock::unix_ms;

use crate::{
    harness::{Repo, SWELL, example, require_root, text},
    servers::{Servers, Setup},
};

const MINUTE_MS: i64 = 60_000;
const DAY_MS: i64 = 24 * 60 * MINUTE_MS;

#[test]
fn change_after_downtime_carries_the_real_time() {
    let servers = Servers::start(Setup { servers: 1, ..Setup::default() });
    let client = servers.at(1);
    client.ok(&["repo", "create", "earlier"]);

    servers.stop(1);
    servers.set_clock(1, 31 * MINUTE_MS);
    servers.restart(1);
    servers.wait_ready(1);
    let now = unix_ms() + 31 * MINUTE_MS as u64;
    client.ok(&["repo", "create", "later"]);

    assert!(client.get("/v1/repositories/later")["created_at"].as_u64().unwrap() >= now);
    let mut changes = client.command();
    changes.args(["changes", "--since", "10m"]);
    changes.env("SWELL_CRASH_DIR", client.folder.path().join("faults/server-1"));
    let listed = text(&changes.output().unwrap().stdout);
    assert!(listed.contains("later") && !listed.contains("earlier"), "{listed}");
}

#[test]
fn token_of_a_connected_machine_is_renewed_unless_it_was_made_to_end() {
    let servers = Servers::start(Setup { servers: 1, ..Setup::default() });
    let mut client = servers.at(1);
    client.admin_token_file = servers.data(1).join("tokens/admin");
    for (name, lifetime) in [("lasting", "365d"), ("limited", "300d"), ("unused", "365d")] {
        let token =
            client.create_token(&[name, "--role=gateway", "--all-envs", "--lifetime", lifetime]);
        let mut gateway = servers.command(name, &["gateway", "--all-envs", "--config=/dev/null"]);
        gateway.args(["--listen=127.0.0.1:0", "--admin=127.0.0.1:0"]);
        gateway.arg(format!("--server={}", client.api)).env("SWELL_TOKEN", token);
        if name != "unused" {
            servers.spawn(name, gateway);
        }
    }
    client.wait_until("both are connected", |_| {
        servers.log(1).matches("gateway connected").count() >= 2
    });

    servers.set_clock(1, 200 * DAY_MS);
    let is_renewed = |name: &str| {
        let tokens = client.get(&format!("/v1/tokens?holder={name}"));
        tokens["items"][0]["expires_at"].as_u64().unwrap() > unix_ms() + 400 * DAY_MS as u64
    };
    client.wait_until("the token is renewed", |_| is_renewed("lasting"));
    assert!(!is_renewed("limited") && !is_renewed("unused"));
}

#[test]
fn git_works_without_one_server_and_commands_answer_soon_without_any() {
    let servers = Servers::start(Setup::default());
    let client = servers.at(1);
    let home = client.folder.path();
    let all = [1, 2, 3].map(|server| format!("https://{}", servers.at(server).api)).join(",");
    fs::write(home.join("ca.pem"), client.ok(&["cluster", "ca", "show", "--pem"])).unwrap();
    let swell =
        |words: &[&str]| client.swell(&[words, &["--addr", &all, "--ca-file=ca.pem"]].concat());

    let said = text(&swell(&["repo", "create", "shop"]).stderr);
    assert!(said.contains("git remote add swell swell::shop"), "{said}");
    let token = client.token("developer");
    let program = format!("!SWELL_TOKEN={token} {SWELL} --ca-file {}/ca.pem", home.display());
    let alias = said.split('\'').nth(1).unwrap().replace("!swell", &program);
    let repo = Repo::of(home, "shop", &example("hello"));
    repo.git(&["config", "alias.remote-swell", &alias]);
    repo.git(&["remote", "add", "swell", "swell::shop"]);
    repo.git(&["push", "swell", "main"]);

    // Like a machine without power, a paused server does not even refuse connections.
    servers.pause(1);
    servers.leader();
    repo.write("deep/file", "pushed").commit("without the first server");
    repo.git(&["-C", "deep", "push", "swell", "main"]);
    repo.git(&["-c", &format!("alias.remote-swell={alias}"), "clone", "swell::shop", "../clone"]);
    assert_eq!(fs::read_to_string(home.join("clone/deep/file")).unwrap(), "pushed");

    servers.pause(2);
    servers.pause(3);
    for words in [&["status"][..], &["rollback", "shop"], &["logs", "shop"], &["doctor"]] {
        let began = Instant::now();
        let output = swell(words);
        let said = text(&output.stdout) + &text(&output.stderr);
        println!("{words:?} after {:?}: {said}", began.elapsed());
        assert!(began.elapsed() < Duration::from_secs(12) && !output.status.success());
        assert!(said.contains("none of the 3 servers") && !said.contains("swell dev"));
    }
}

#[test]
fn target_shows_what_it_runs_without_a_server() {
    require_root();
    let servers = Servers::start(Setup { servers: 1, agents: 1, ..Setup::default() });
    let client = servers.at(1);
    let out = client.folder.path().join("out");
    let file = "[service.worker]\ncommand = ['/bin/sleep', '600']\nhealth.min_healthy = '1s'\n\
        [deploy.production]\nstrategy = 'rolling'\n";
    fs::create_dir(&out).unwrap();
    fs::write(out.join("swell.toml"), file).unwrap();
    client.ok(&["repo", "create", "shop"]);
    client.ok(&["pipeline", "create", "shop", "--repo", "shop"]);
    let commit = format!("--commit={:040x}", 1);
    client.ok(&["artifact", "push", "shop", "out", "--file=out/swell.toml", &commit]);
    client.ok(&["deploy", "shop", "--env=production"]);

    let words = ["agent", "--status", "--config=/dev/null"];
    let status = || servers.command("web-1", &words).output().unwrap();
    servers.kill(1);
    servers.wait_until("the agent is alone", |_| text(&status().stdout).contains("not connected"));
    let shown = text(&status().stdout);
    println!("{shown}");
    assert!(["shop@1", "production", "worker", "serving"].iter().all(|word| shown.contains(word)));

    servers.kill("web-1");
    assert!(text(&status().stderr).contains("no agent answers"));
}
