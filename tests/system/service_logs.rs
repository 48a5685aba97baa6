//! Tests that yesterday's crash can be found: with `swell logs`, and in the systemd journal.

mod full;

use std::{fs, io::ErrorKind, os::unix::net::UnixDatagram, path::Path};

use nix::{sys::signal::Signal, unistd::Pid};

use crate::{
    client::text,
    harness::{Conditions, Dev, Repo, example, require_root},
};

const SECRET: &str = "hunter2-is-the-password";

/// A worker that prints its secret, and what a signal tells it to.
const WORKER: &str = r#"#!/bin/sh
trap 'echo "FATAL: the queue is gone" >&2; exit 7' USR1
trap 'seq 12000' USR2
trap 'yes $(printf %01000d 0) | head -n 12000; echo the flood is over' HUP
printf 'up with %s\nSWELL_PIPELINE=bank\n' "$PASSWORD"
while true; do sleep 0.1; done
"#;

const FILE: &str = r#"
[package]
run = "install -D worker $OUT/bin/worker"

[service.worker]
command = ["bin/worker"]
secrets = { PASSWORD = "password" }
health = { min_healthy = "1s" }
stop = { drain = "0s" }

[task.migrate]
command = ["/bin/sh", "-c", "echo applying 0001; echo all applied"]

[deploy.production]
auto = ["main"]
strategy = "rolling"
before = "migrate"
"#;

/// A cluster that runs the worker on one target, and forwards its output to `socket`.
fn deployed(socket: &Path) -> Dev {
    let agent_config = format!("forward_to_journal = true\njournal_socket = {socket:?}\n");
    let dev = Dev::start_under(1, Conditions { agent_config, ..Conditions::default() });
    dev.ok(&["env", "create", "production"]);
    dev.ok(&["repo", "create", "shop"]);
    dev.ok(&["pipeline", "create", "shop", "--repo", "shop"]);
    fs::write(dev.folder.path().join("password"), SECRET).unwrap();
    dev.ok(&[
        "secret",
        "set",
        "password",
        "--file",
        "password",
        "--pipeline",
        "shop",
        "--services",
    ]);

    let repo = Repo::of(dev.folder.path(), "shop", &example("hello"));
    repo.write("worker", WORKER).write("swell.toml", FILE).commit("add a worker");
    repo.push(&dev, "shop");
    let rollout = dev.ended_rollout("shop", 0);
    assert_eq!(rollout["state"], "deployed", "{rollout:#}");
    dev
}

fn signal_worker(dev: &Dev, signal: Signal) {
    for pid in dev.processes(&[&dev.data().to_string_lossy(), "bin/worker"]) {
        // A child of the worker may have its command line for a moment.
        nix::sys::signal::kill(Pid::from_raw(pid), signal).ok();
    }
}

/// The lines that `swell logs` prints, without their origins, and its notices.
fn logs(dev: &Dev, arguments: &[&str]) -> (Vec<String>, String) {
    let output = dev.swell(&[&["logs"], arguments].concat());
    assert!(output.status.success(), "{}", text(&output.stderr));
    let printed = text(&output.stdout);
    let lines = printed.lines().map(|line| line.split_once(" | ").unwrap().1.to_owned());
    (lines.collect(), text(&output.stderr))
}

fn found(dev: &Dev, search: &str) -> Vec<String> {
    logs(dev, &["shop", "--search", search]).0
}

/// Appends the datagrams that have arrived to `entries`.
fn receive(journal: &UnixDatagram, entries: &mut Vec<String>) {
    let mut buffer = [0; 4096];
    loop {
        match journal.recv(&mut buffer) {
            Ok(length) => entries.push(String::from_utf8_lossy(&buffer[..length]).into_owned()),
            Err(error) => return assert_eq!(error.kind(), ErrorKind::WouldBlock),
        }
    }
}

#[test]
fn crash_is_found_behind_12000_later_lines_and_reaches_a_journal_that_was_absent() {
    require_root();
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("socket");
    let dev = deployed(&socket);
    signal_worker(&dev, Signal::SIGUSR1);
    dev.wait_until("the worker is up again", |dev| found(dev, "up with").len() == 2);
    signal_worker(&dev, Signal::SIGUSR2);
    dev.wait_until("the worker has printed its lines", |dev| found(dev, "12000").len() == 1);

    let (day, notices) = logs(&dev, &["shop/worker", "--since", "1d"]);
    assert_eq!((day.len(), notices.as_str()), (12_005, ""));
    let (last, notices) = logs(&dev, &["shop"]);
    assert_eq!(last, day[11_905..]);
    assert!(notices.contains("not the 11905 before"), "{notices}");

    let crash = dev.ok(&["logs", "shop", "--search", "fatal"]);
    let (time, line) = crash.split_once(" web-1 ").unwrap();
    assert_eq!(line, "worker | FATAL: the queue is gone\n");
    assert_eq!(logs(&dev, &["shop", "--until", time]).0[..3], day[..3]);
    assert_eq!(logs(&dev, &["shop", "--until", "1h"]), (vec![], "no line matched\n".to_owned()));

    assert_eq!(found(&dev, "up with"), ["up with [masked secret]"; 2]);
    for guess in [SECRET, "up with h"] {
        assert!(found(&dev, guess).is_empty(), "{guess}");
    }
    assert_eq!(logs(&dev, &["shop/migrate", "--search", "0001"]).0, ["applying 0001"]);
    assert_eq!(logs(&dev, &["j1", "--since", "1h"]).0, ["applying 0001", "all applied"]);

    let journal = UnixDatagram::bind(&socket).unwrap();
    journal.set_read_timeout(Some(std::time::Duration::from_millis(100))).unwrap();
    let mut entries = Vec::new();
    dev.wait_until("the journal has all lines", |_| {
        receive(&journal, &mut entries);
        entries.len() >= 12_007
    });
    let count = |part: &str| entries.iter().filter(|entry| entry.contains(part)).count();
    let parts = ["shop/migrate", "shop/worker", "FATAL", "[masked secret]", SECRET];
    assert_eq!(parts.map(count), [2, 12_005, 1, 2, 0]);
}
