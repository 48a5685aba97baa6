//! `cargo xtask demo`: takes one push from commit to fleet under live traffic, then a bad one that
//! fails its users and is rolled back.
//!
//! The demonstration drives the product as a user would, through `swell` and `git`. It must not
//! link the product.

pub mod cluster;
mod placement;
mod repository;
mod story;
mod traffic;

use std::{collections::BTreeMap, io::IsTerminal as _, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::Value;

use self::{
    cluster::{Cluster, ask},
    placement::Released,
    repository::Repository,
    story::Story,
    traffic::{Met, Traffic},
};
use crate::{
    Usage, product, setup,
    steps::{self, Steps},
};

/// What the command line asked for.
#[derive(Debug, Default, PartialEq)]
pub struct Options {
    /// The first of the servers' ports. `None` selects the product's default.
    pub port: Option<u16>,
    /// Leaves everything running at the end.
    pub keep: bool,
}

impl Options {
    /// Reads `[--port N] [--keep]`.
    pub fn parse(arguments: &[&str]) -> Result<Self> {
        let mut options = Self::default();
        let mut arguments = arguments.iter();
        while let Some(argument) = arguments.next() {
            match *argument {
                "--keep" => options.keep = true,
                "--port" => {
                    let port = arguments
                        .next()
                        .and_then(|text| text.parse().ok())
                        .filter(|port| *port > 0);
                    options.port = Some(
                        port.context(Usage("`--port` needs a number from 1 to 65535".to_owned()))?,
                    );
                }
                other => {
                    return Err(Usage(format!(
                        "demo does not know `{other}`: it takes [--port N] [--keep]"
                    ))
                    .into());
                }
            }
        }
        Ok(options)
    }
}

/// Runs the demonstration.
pub fn run(options: &Options) -> Result<()> {
    let mut steps = Steps::default();
    steps.step("set-up", || setup::run(setup::Purpose::Build))?;
    steps.step("build", || product::build_for_users().map(drop))?;
    steps.step("show", || show(options))
}

/// The default port, which is the product's own default.
const PORT: u16 = 7400;

/// The smallest cluster that tolerates the failure of one server.
const SERVERS: u16 = 3;

/// Six targets in two zones.
const AGENTS: u16 = 6;

/// The host name under which the gateway routes to the sample's service.
const HOST: &str = "web.hello.production";

/// Time for a person to open the dashboard before the first push.
const TIME_TO_OPEN: Duration = Duration::from_secs(15);

/// Plays the scenes in order.
fn show(options: &Options) -> Result<()> {
    let root = steps::root();
    let program = product::program()?;
    let folder = std::env::temp_dir().join(format!("groundswell-demo-{}", nix_uid()));
    let mut story = Story::default();

    let mut cluster = story.scene(
        "three servers with their runners, a gateway and six targets in two zones",
        || {
            let cluster =
                Cluster::start(&program, &folder, options.port.unwrap_or(PORT), SERVERS, AGENTS)?;
            cluster.ok(&["env", "create", "production"])?;
            cluster.ok(&["repo", "create", "hello"])?;
            cluster.ok(&["pipeline", "create", "hello", "--repo", "hello"])?;
            Ok(cluster)
        },
    )?;
    let repository = Repository::create(&root.join("examples/hello"), &folder.join("hello"))?;
    let unisolated = isolation(&cluster);
    for line in &unisolated {
        println!("  !! {line}");
    }

    let is_watched = std::io::stdout().is_terminal();
    print_dashboard_link(&cluster)?;
    if is_watched {
        println!("  The first push follows in {} seconds.", TIME_TO_OPEN.as_secs());
        std::thread::sleep(TIME_TO_OPEN);
    }

    let first = story.scene("the first push: built, tested, rolled out in waves", || {
        repository.push(&cluster)?;
        expect(&mut cluster, "deployed", 0)
    })?;
    show_spread(&cluster, &first)?;
    cluster.wait_until("the gateway routes", |cluster| {
        Ok(ask(cluster.gateway, HOST, "/", "")?.0 == 200)
    })?;

    let users = Traffic::start(cluster.gateway, HOST, 4);
    let second =
        story.scene("a second version under live traffic, and the leader dies halfway", || {
            repository.write("VERSION", "2\n")?;
            repository.commit("the second version")?;
            repository.push(&cluster)?;
            roll_out_without_leader(&mut cluster)
        })?;
    ensure!(users.so_far().failures.is_empty(), "a request failed: {}", users.so_far().failures[0]);
    let bad = story.scene(
        "a bad version: its health check passes, but its checkout is broken",
        || {
            repository.write("VERSION", "3\n")?;
            repository.write("NO_TAX", "")?;
            repository.commit("a bad idea")?;
            repository.push(&cluster)?;
            let bad = expect(&mut cluster, "rolled-back", 2)?;
            ensure!(bad["wave"] == 1, "it was not stopped at its first wave");
            Ok(bad)
        },
    )?;
    show_cause(&mut cluster, text(&bad, "id"))?;
    let harmed = users.so_far().failures.len();
    let served = bytes_served(&cluster)?;
    story.scene("back to the first version, by hand", || {
        println!(
            "{}",
            indent(&cluster.ok(&["rollback", "hello", "--why", "the second one is slow"])?, 4)
        );
        ensure!(bytes_served(&cluster)? == served, "the rollback moved bytes");
        Ok(())
    })?;
    story.scene("an instance breaks after its rollout: seen, read, restarted", || {
        break_and_restart(&mut cluster)
    })?;
    let met = users.stop();
    if unisolated.is_empty() {
        story.scene("a migration that would break production is stopped on a copy", || {
            stop_migration(&mut cluster)
        })?;
    } else {
        println!("\n  The rehearsal of a migration is left out, because a clone needs isolation.");
    }
    story.tell(&met, met.pages.get("hello 3").copied().unwrap_or(0), harmed);
    let first_page =
        format!("hello {}", std::fs::read_to_string(root.join("examples/hello/VERSION"))?.trim());
    let versions =
        [(first_page, first), ("hello 2".to_owned(), second), ("hello 3".to_owned(), bad)];
    show_placement(&cluster, &versions, &met)?;
    for line in &unisolated {
        println!("  !! {line}");
    }
    let other = met
        .failures
        .iter()
        .enumerate()
        .find(|(place, failure)| *place >= harmed || !failure.contains("no price for you"));
    ensure!(other.is_none(), "a request failed that the bad version did not answer: {other:?}");

    if options.keep || is_watched {
        println!("It keeps running. To look around:\n");
        println!(
            "  export SWELL_ADDR=http://{} SWELL_TOKEN={}",
            cluster.api,
            cluster.admin_token()
        );
        println!("  {} status", program.display());
        print_dashboard_link(&cluster)?;
    }
    if options.keep {
        cluster.leave();
        return Ok(());
    }
    if is_watched {
        println!("Ctrl-C stops everything.");
        cluster.wait_for_ctrl_c()?;
    }
    cluster.stop()?;
    println!(
        "Everything is stopped; `cargo xtask demo --keep` lets it run on. The log: {}",
        folder.join("swell-dev.log").display()
    );
    Ok(())
}

fn print_dashboard_link(cluster: &Cluster) -> Result<()> {
    println!(
        "\n  Watch it in the dashboard (the link signs you in once):\n\n    {}\n",
        text(&cluster.json(&["ui"])?, "url")
    );
    Ok(())
}

/// Prints why the rollout `id` was rolled back, which must name the route and its error.
fn show_cause(cluster: &mut Cluster, id: &str) -> Result<()> {
    cluster.wait_until("the new error is known", |cluster| {
        Ok(cluster.get(&format!("/v1/rollouts/{id}"))?["has_new_errors"] == true)
    })?;
    let why = cluster.ok(&["why", id])?;
    println!("{}", indent(&why, 4));
    ensure!(why.contains("GET /checkout") && why.contains("no tax rate"), "it names no cause");
    Ok(())
}

/// Prints where the targets got the artifact of `rollout`.
fn show_spread(cluster: &Cluster, rollout: &Value) -> Result<()> {
    let spread = cluster.get(&format!("/v1/rollouts/{}/spread", text(rollout, "id")))?;
    let origin = &spread["server_bytes"];
    let peers = &spread["peer_bytes"];
    println!(
        "    {} targets fetched the artifact: {origin} bytes from the servers, {peers} bytes from each other",
        spread["complete"]
    );
    Ok(())
}

/// Kills the leader when the second rollout has changed some targets but not all. Returns that
/// rollout once it is deployed.
fn roll_out_without_leader(cluster: &mut Cluster) -> Result<Value> {
    let mut rollout = Value::Null;
    cluster.wait_until("the first target runs the second version", |cluster| {
        let rollouts = cluster.get("/v1/rollouts?limit=2")?;
        rollout = rollouts["items"][0].clone();
        Ok(!rollouts["items"][1].is_null() && rollout["counts"]["healthy"].as_u64() > Some(0))
    })?;
    println!("    rollout {}: {}{}", text(&rollout, "id"), text(&rollout, "state"), wave(&rollout));
    ensure!(rollout["ended"] == false, "the rollout ended before the leader could be killed");
    cluster.kill_leader()?;

    let deployed = expect(cluster, "deployed", 1)?;
    cluster.wait_until("the killed server is back", |cluster| {
        Ok(cluster.get("/v1/cluster/servers")?["failure_tolerance"] == 1)
    })?;
    println!("{}", indent(&cluster.ok(&["cluster", "status"])?, 4));
    Ok(deployed)
}

/// Makes the instance on one target fail its health check, and repairs it as the person on call
/// would.
fn break_and_restart(cluster: &mut Cluster) -> Result<()> {
    const TARGET: &str = "web-2";
    let target = cluster.json(&["fleet", "show", TARGET])?;
    let mut instances = target["observations"][0]["instances"].as_array().into_iter().flatten();
    let serving =
        instances.find(|instance| instance["state"] == "serving").context("no instance serves")?;
    ask(format!("127.0.0.1:{}", serving["ports"]["http"]).parse()?, HOST, "/break", "")?;

    let is = |state| {
        move |cluster: &Cluster| {
            Ok(cluster.get("/v1/deployments")?["items"][0]["health"]["state"] == state)
        }
    };
    cluster.wait_until("production is said to be degraded", is("degraded"))?;
    for arguments in [
        &["status"][..],
        &["logs", "hello", "--target", TARGET, "--tail", "3"],
        &["restart", "hello", "--target", TARGET, "--quiet"],
    ] {
        println!("{}\n", indent(&cluster.ok(arguments)?, 4));
    }

    cluster.wait_until("production is healthy again", is("healthy"))?;
    println!("{}", indent(&cluster.ok(&["status"])?, 4));
    Ok(())
}

/// Deploys an application with a database, and then a migration that drops a column in use.
fn stop_migration(cluster: &mut Cluster) -> Result<()> {
    const HOST: &str = "web.orders.production";
    let before = cluster.get("/v1/rollouts?limit=100")?["items"].as_array().map_or(0, Vec::len);
    cluster.ok(&["repo", "create", "orders"])?;
    cluster.ok(&["pipeline", "create", "orders", "--repo", "orders"])?;
    let sample = steps::root().join("examples/orders");
    let repository = Repository::create(&sample, &cluster.folder.join("orders"))?;
    repository.push(cluster)?;
    expect(cluster, "deployed", before)?;
    cluster.wait_until("the gateway routes", |cluster| {
        Ok(ask(cluster.gateway, HOST, "/", "")?.0 == 200)
    })?;

    let users = Traffic::start(cluster.gateway, HOST, 1);
    cluster.wait_until("users have come", |_| Ok(users.so_far().requests() > 50))?;
    repository.write("2.sql", "alter table orders drop column price;\n")?;
    repository.commit("nobody needs the price")?;
    repository.push(cluster)?;
    let stopped = expect(cluster, "canceled", before + 1)?;
    println!("{}", indent(&cluster.ok(&["why", text(&stopped, "id")])?, 4));

    let met = users.stop();
    ensure!(met.failures.is_empty(), "a request failed: {}", met.failures[0]);
    println!("    None of {} requests failed.", met.requests());
    Ok(())
}

/// Prints what runs where, and which release answered the users. `versions` pairs each page with
/// the rollout that deployed it.
fn show_placement(cluster: &Cluster, versions: &[(String, Value)], met: &Met) -> Result<()> {
    let mut released = Vec::new();
    for (page, rollout) in versions {
        let release = text(rollout, "release").to_owned();
        let artifact = text(&cluster.json(&["status", &release])?, "artifact").to_owned();
        let rollout = format!("{} {}", text(rollout, "id"), text(rollout, "state"));
        released.push(Released { release, artifact, rollout, page: page.clone() });
    }

    let fleet = cluster.json(&["fleet", "ls"])?;
    let names = fleet["items"].as_array().into_iter().flatten().map(|target| text(target, "name"));
    let targets =
        names.map(|name| cluster.json(&["fleet", "show", name])).collect::<Result<Vec<_>>>()?;
    let artifacts: BTreeMap<String, String> = released
        .iter()
        .map(|released| (released.release.clone(), released.artifact.clone()))
        .collect();
    println!(
        "  What runs where\n\n{}\n",
        indent(&placement::what_runs_where(&targets, &artifacts).text(), 2)
    );
    println!(
        "  Which release answered the users\n\n{}\n",
        indent(&placement::who_answered(&released, met).text(), 2)
    );
    Ok(())
}

/// Waits until the rollout that follows `before` earlier ones has ended in `state`, and prints its
/// progress.
fn expect(cluster: &mut Cluster, state: &str, before: usize) -> Result<Value> {
    let mut last = String::new();
    cluster.wait_until(&format!("rollout {} has ended", before + 1), |cluster| {
        let builds = cluster.get("/v1/builds?limit=1")?;
        let build = &builds["items"][0];
        let rollouts = cluster.get("/v1/rollouts?limit=100")?;
        let rollouts = rollouts["items"].as_array().cloned().unwrap_or_default();
        let now = match rollouts.first() {
            Some(listed) if rollouts.len() > before => {
                let rollout = cluster.get(&format!("/v1/rollouts/{}", text(listed, "id")))?;
                format!(
                    "rollout {}: {}{}",
                    text(&rollout, "id"),
                    text(&rollout, "state"),
                    wave(&rollout)
                )
            }
            _ if build.is_null() => String::new(),
            _ => format!("build {}: {}", text(build, "id"), text(build, "state")),
        };

        if now != last {
            println!("    {now}");
            last = now;
        }
        if rollouts.len() <= before && build["ended"] == true && build["state"] != "ready-to-deploy"
        {
            bail!("the build ended as {}", text(build, "state"));
        }
        Ok(rollouts.len() > before && rollouts[0]["ended"] == true)
    })?;

    let rollouts = cluster.get("/v1/rollouts?limit=1")?;
    let rollout = rollouts["items"][0].clone();
    ensure!(
        rollout["state"] == state,
        "the rollout ended as {} and not as {state}:\n{rollout:#}",
        text(&rollout, "state")
    );
    Ok(rollout)
}

fn wave(rollout: &Value) -> String {
    let counts = &rollout["counts"];
    let healthy = counts["healthy"].as_u64().unwrap_or_default();
    let share =
        rollout["traffic"]["share"].as_f64().map(|share| format!(", {share:.0}% of the traffic"));
    format!(
        ", {healthy} of {} targets healthy{}",
        rollout["total"].as_u64().unwrap_or_default(),
        share.unwrap_or_default()
    )
}

fn text<'a>(value: &'a Value, field: &str) -> &'a str {
    value[field].as_str().unwrap_or_default()
}

/// The warning to print if builds and services are not isolated on this machine, with the reason
/// and the remedy.
fn isolation(cluster: &Cluster) -> Vec<String> {
    let log = std::fs::read_to_string(cluster.folder.join("swell-dev.log")).unwrap_or_default();
    let Some(why) =
        log.lines().find_map(|line| line.split_once("ARE NOT ISOLATED").map(|(_, why)| why))
    else {
        return Vec::new();
    };
    let why = why.split_once("why=").map_or(why, |(_, why)| why).trim_matches('"');
    let mut lines = vec![
        "NOT ISOLATED: builds and services run here as plain processes of this user, and can read and change what it can."
            .to_owned(),
        format!("Why: {why}"),
    ];

    // Only the checks that `doctor` makes of the machine matter here, whether or not it can
    // authenticate to the server.
    let report = cluster.swell(&["--json", "doctor"]).map(|(_, text)| text).unwrap_or_default();
    let report: Value = serde_json::from_str(&report).unwrap_or_default();
    let failed =
        report["machine"].as_array().into_iter().flatten().filter(|check| check["ok"] == false);
    lines.extend(
        failed.map(|check| {
            format!("To change that ({}): {}", text(check, "name"), text(check, "hint"))
        }),
    );
    lines
}

/// The bytes of artifacts that each server has served.
fn bytes_served(cluster: &Cluster) -> Result<Vec<String>> {
    let of_server = |server| {
        let (status, metrics) = ask(server, "localhost", "/metrics", &cluster.admin_token())?;
        ensure!(status == 200, "GET /metrics: {status} {metrics}");
        Ok(metrics
            .lines()
            .filter(|line| line.starts_with("swell_artifact_bytes_served_total"))
            .collect::<String>())
    };
    cluster.servers.iter().copied().map(of_server).collect()
}

fn indent(text: &str, spaces: usize) -> String {
    text.lines()
        .map(|line| format!("{:spaces$}{line}\n", ""))
        .collect::<String>()
        .trim_end()
        .to_owned()
}

/// The current user's name, which keeps the demonstrations of two users on one machine apart.
fn nix_uid() -> String {
    std::env::var("USER")
        .ok()
        .filter(|user| user.chars().all(|c| c.is_ascii_alphanumeric()))
        .unwrap_or_else(|| "user".to_owned())
}
