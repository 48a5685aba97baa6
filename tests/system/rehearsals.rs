//! Rehearsals of migrations on clones, and the plans that they choose, while users are served.

mod full;

use std::{fs, net::SocketAddr, process::Command, time::Duration};

use serde_json::Value;

use crate::{
    client::{Client, text},
    data::bank::{Bank, SQLITE},
    site::Site,
    traffic::{Traffic, send},
};

/// What each user sends in the query and in a cookie.
const MARKER: &str = "marker-of-a-session";

/// A user who requests `path` ten times a second, and waits as long as a gateway holds requests.
fn start_user(gateway: SocketAddr, method: &str, path: &str) -> Traffic {
    let head = format!(
        "{method} /{path}?token={MARKER} HTTP/1.1\r\nHost: web.shop.production\r\n\
         Cookie: session={MARKER}\r\n"
    );
    let request = move || match send(gateway, &head, Duration::from_secs(40)) {
        Ok((200, _)) => Ok(()),
        failed => Err(failed),
    };
    Traffic::repeat(Duration::from_millis(100), request)
}

/// Starts a reader of `path`, and waits until the gateway has had time to record a request.
fn start_reader(client: &Client, path: &str) -> Traffic {
    let user = start_user(client.gateway, "GET", path);
    client.wait_until("the user has read some pages", |_| user.so_far().requests() > 20);
    user
}

#[track_caller]
fn assert_none_failed(user: Traffic) {
    let met = user.stop();
    assert!(met.requests() > 0 && met.failures.is_empty(), "{:#?}", met.failures);
}

/// The newest rollout of the application.
fn newest_rollout(client: &Client) -> Value {
    let list = client.get("/v1/rollouts?pipeline=shop");
    client.get(&format!("/v1/rollouts/{}", list["items"][0]["id"].as_str().unwrap()))
}

/// Asserts how the newest rollout stands, and which plan it got. Returns its rehearsal.
#[track_caller]
fn assert_plan(client: &Client, state: &str, plan: &str) -> Value {
    let rollout = newest_rollout(client);
    let rehearsal = &rollout["rehearsal"];
    assert!(rollout["state"] == state && rehearsal["plan"] == plan, "{rollout:#}");
    rehearsal.clone()
}

/// The end of the bank's pipeline file, for a release whose front page runs `query`.
fn migrating(database: &str, query: &str, migration: &str) -> String {
    let command = ["/usr/bin/python3", "bank.py", "migrate", migration];
    format!("env.QUERY = {query:?}\n{database}[task.migrate]\ncommand = {command:?}\n")
}

/// Waits until no target has a file, a mount or a process of a clone.
#[track_caller]
fn wait_until_no_clone_is_left(site: &Site) {
    let remains = || {
        let mut remains = Vec::new();
        for target in site.targets.keys() {
            let clones = fs::read_dir(site.servers.data(target.as_str()).join("clones"));
            remains.extend(clones.into_iter().flatten().map(|it| format!("{it:?}")));
        }
        let mut find = Command::new("find");
        find.arg(site.data().join("services")).args(["-maxdepth", "3", "-name", "*~production~*"]);
        remains.extend(text(&find.output().unwrap().stdout).lines().map(str::to_owned));

        let folder = site.data().display().to_string();
        for process in fs::read_dir("/proc").unwrap().flatten() {
            for file in ["mountinfo", "cmdline"] {
                let all = fs::read_to_string(process.path().join(file)).unwrap_or_default();
                let is_of_clone =
                    |line: &&str| line.contains(&folder) && line.contains("~production~");
                remains.extend(all.lines().filter(is_of_clone).map(str::to_owned));
            }
        }
        remains
    };
    println!("what remains of clones at first: {:#?}", remains());
    site.wait_until("nothing of a clone is left", |_| remains().is_empty());
}

/// Asserts that [`MARKER`] is in no file of the cluster, and in no answer about the newest rollout.
#[track_caller]
fn assert_marker_is_nowhere(site: &Site) {
    let files =
        Command::new("grep").args(["-rlFD", "skip", MARKER]).arg(site.folder.path()).output();
    assert_eq!(text(&files.unwrap().stdout), "");

    let rollout = newest_rollout(site);
    let id = rollout["id"].as_str().unwrap();
    let mut answers = vec![rollout.to_string(), site.get("/v1/events?limit=100").to_string()];
    for command in [["why", id], ["status", id], ["logs", "shop"]] {
        let output = site.swell(&command);
        answers.push(text(&output.stdout) + &text(&output.stderr));
    }
    answers.retain(|answer| answer.contains(MARKER));
    assert_eq!(answers, [""; 0]);
}

#[test]
fn renamed_column_is_switched_and_a_dropped_one_is_stopped_and_no_request_fails() {
    let bank = Bank::open(
        Site::start(1),
        &format!("env.QUERY = 'select max(balance) from accounts'\n{SQLITE}"),
    );
    let user = start_reader(&bank.site, "front");

    let query = "select max(funds) from accounts";
    bank.deploy(&migrating(SQLITE, query, "alter table accounts rename balance to funds"));
    assert_plan(&bank.site, "deployed", "switch");

    bank.push(&migrating(SQLITE, query, "alter table accounts drop funds"));
    bank.assert_refused("deploy shop --env production", "answers GET /front with 500");
    assert_plan(&bank.site, "canceled", "stop");
    assert_eq!(bank.teller.get("front"), "100");

    assert_none_failed(user);
    wait_until_no_clone_is_left(&bank.site);
    assert_marker_is_nowhere(&bank.site);
}
