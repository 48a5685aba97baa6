//! A role as a child process that is started again when it ends, and ends with its parent. Knows
//! nothing of single roles.

use std::{path::PathBuf, process::Stdio, time::Duration};

use anyhow::{Context as _, Result};
use swell_cli::Exit;
use tokio::process::{Child, Command};
use tokio_util::sync::CancellationToken;

/// The delay before a child that ended is started again.
const RESTART_AFTER: Duration = Duration::from_secs(1);

/// The same for one whose configuration is wrong, which a person has to correct.
const RESTART_MISCONFIGURED_AFTER: Duration = Duration::from_secs(10);

/// How long a child may take to stop.
pub const STOP_WITHIN: Duration = Duration::from_secs(20);

/// The command of a child process.
pub struct ChildProcess {
    pub name: String,
    pub program: PathBuf,
    pub arguments: Vec<String>,
    pub environment: Vec<(&'static str, String)>,
    /// Added to its nice value: with more than 0 it yields the processors to its parent.
    pub niceness: i32,
}

impl ChildProcess {
    fn start(&self) -> Result<Child> {
        let mut command = Command::new(&self.program);
        // Lists of processes show it under the name of its parent.
        command
            .arg0(std::env::args_os().next().unwrap_or_default())
            .args(&self.arguments)
            .env_remove("SWELL_CONFIG")
            .env_remove("SWELL_DATA")
            .env_remove("SWELL_JOIN")
            .env_remove("SWELL_TOKEN_FILE")
            .envs(self.environment.clone())
            .stdin(Stdio::null());
        // Ctrl-C reaches a terminal's whole process group; children are stopped in order instead.
        command.process_group(0);
        let niceness = self.niceness;
        // SAFETY: both are plain system calls on numbers. The second sets the signal that the
        // kernel sends when the parent ends.
        unsafe {
            command.pre_exec(move || {
                nix::libc::nice(niceness);
                nix::sys::prctl::set_pdeathsig(nix::sys::signal::Signal::SIGTERM)
                    .map_err(std::io::Error::from)
            });
        }
        command.spawn().with_context(|| format!("failed to start {}", self.name))
    }
}

/// Restarts a child process whenever it ends, until `stop`.
pub async fn keep(child_process: ChildProcess, stop: CancellationToken) {
    while !stop.is_cancelled() {
        let mut child = match child_process.start() {
            Ok(child) => child,
            Err(error) => {
                tracing::error!(process = child_process.name, %error, "failed to start process");
                tokio::time::sleep(RESTART_AFTER).await;
                continue;
            }
        };
        tokio::select! {
            ended = child.wait() => {
                let is_misconfigured = ended.as_ref().is_ok_and(|status| status.code() == Some(Exit::Usage.code().into()));
                let status = ended.map_or_else(|error| error.to_string(), |status| status.to_string());
                tracing::warn!(process = child_process.name, status, "process ended, restarting it");
                let delay = if is_misconfigured { RESTART_MISCONFIGURED_AFTER } else { RESTART_AFTER };
                stop.run_until_cancelled(tokio::time::sleep(delay)).await;
            }
            () = stop.cancelled() => terminate(&child_process.name, &mut child).await,
        }
    }
}

async fn terminate(name: &str, child: &mut Child) {
    let Some(pid) = child.id() else { return };
    let pid = nix::unistd::Pid::from_raw(pid as i32);
    if let Err(error) = nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM) {
        tracing::debug!(process = name, %error, "process had already ended");
    }
    if tokio::time::timeout(STOP_WITHIN, child.wait()).await.is_err() {
        tracing::warn!(process = name, "process did not stop in time, killing it");
        if let Err(error) = child.kill().await {
            tracing::warn!(process = name, %error, "failed to kill process");
        }
    }
}
