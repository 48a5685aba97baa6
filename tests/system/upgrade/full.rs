//! Upgrades running clusters of version 0.2.0 to the program under test. `cargo xtask upgrade`
//! builds that version, and names it in the variable `PREVIOUS_SWELL`.

mod fleet;
mod releases;
mod servers;

use std::{path::PathBuf, process::Command};

use crate::{
    harness::{Client, text},
    servers::Servers,
};

/// The program of version 0.2.0.
fn previous_program() -> PathBuf {
    std::env::var_os("PREVIOUS_SWELL").expect("run this test with `cargo xtask upgrade`").into()
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[track_caller]
fn run(client: &Client, line: &str) -> String {
    client.ok(&words(line))
}

/// Whether `swell status` lists machines that still run version 0.2.0.
fn awaits_upgrade(client: &Client) -> bool {
    text(&client.swell(&["status"]).stdout).contains("the previous version")
}

/// A command that works on the data directory of `server`.
fn offline(servers: &Servers, server: u64, line: &str) -> Command {
    let mut command = servers.command(server, &words(line));
    command.args(["--config", "/dev/null"]).args(servers.advertised(server));
    command
}

#[track_caller]
fn assert_ends(mut command: Command, code: i32, expected: &str) {
    let output = command.output().unwrap();
    let said = text(&output.stdout) + &text(&output.stderr);
    assert!(output.status.code() == Some(code) && said.contains(expected), "{command:?}: {said}");
}
