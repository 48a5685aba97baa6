//! Runs any role as a child process, which is restarted when it exits and ends with its parent.

use std::{path::PathBuf, process::Stdio, time::Duration};

use anyhow::{Context as _, Result};
use swell_cli::Exit;
use tokio::process::{Child, Command};
use tokio_util::sync::CancellationToken;

/// Delay before a child that exited is restarted.
const RESTART_AFTER: Duration = Duration::from_secs(1);

/// Restart delay for a child whose configuration is wrong, which a person has to correct.
const RESTART_MISCONFIGURED_AFTER: Duration = Duration::from_secs(10);

/// How long a child may take to stop.
pub const STOP_WITHIN: Duration = Duration::from_secs(20);

/// The command of a child process.
pub struct ChildProcess {
    pub name: String,
    pub program: PathBuf,
    pub arguments: Vec<String>,
    pub environment: Vec<(&'static str, String)>,
    /// Added to the child's nice value. Above 0, the child gets less CPU time than its parent.
    pub niceness: i32,
}

impl ChildProcess {
    fn start(&self) -> Result<Child> {
        let mut command = Command::new(&self.program);
        // Set `argv[0]`, so that process lists show the child under its parent's name.
        command
            .arg0(std::env::args_os().next().unwrap_or_default())
            .args(&self.arguments)
            .env_remove("SWELL_CONFIG")
            .env_remove("SWELL_DATA")
            .env_remove("SWELL_JOIN")
            .env_remove("SWELL_TOKEN_FILE")
            .envs(self.environment.clone())
            .stdin(Stdio::null());

        // Use a separate process group. Ctrl-C reaches the terminal's whole group, but children
        // must be stopped in order.
        command.process_group(0);
        let niceness = self.niceness;

        // SAFETY: both are plain system calls that take only integers. The second sets the signal
        // that the kernel sends when the parent exits.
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
