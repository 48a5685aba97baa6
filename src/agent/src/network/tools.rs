//! Runs `ip` and `nft` in the network namespace of the calling thread. Blocking.

use std::{
    io::{self, Write as _},
    process::{Command, Stdio},
};

use swell_sandbox::shim::DEFAULT_PATH;

/// The exit status of `timeout` for a program that does not exist.
const NOT_FOUND: i32 = 127;

/// What to do about any failure to set up a network.
pub(super) const REMEDY: &str = "private networks need the packages iproute2 and nftables, and the \
    agent's systemd unit of version 0.2.0 or later; otherwise write `network = \"host\"`";

/// Runs the `ip` commands in `lines`.
pub(super) fn ip(lines: &str) -> io::Result<()> {
    run("ip", &["-batch", "-"], lines).map(drop)
}

/// Applies `script` in one transaction.
pub(super) fn nft(script: &str) -> io::Result<()> {
    run("nft", &["--file", "-"], script).map(drop)
}

/// Runs `program` with a timeout, and returns its output.
pub(super) fn run(program: &str, arguments: &[&str], input: &str) -> io::Result<String> {
    let mut child = Command::new("timeout")
        .args(["--signal=KILL", "30", program])
        .args(arguments)
        .env_clear()
        .env("PATH", DEFAULT_PATH)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // A program that stops reading explains that in its output.
        stdin.write_all(input.as_bytes()).ok();
    }

    let output = child.wait_with_output()?;
    match output.status.code() {
        Some(0) => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        Some(NOT_FOUND) => Err(io::Error::other(format!("`{program}` is not installed"))),
        _ => {
            let errors = String::from_utf8_lossy(&output.stderr);
            let reason = errors.lines().next().unwrap_or("it timed out");
            Err(io::Error::other(format!("`{program}` failed: {reason}")))
        }
    }
}
