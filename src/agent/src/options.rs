//! Options of an agent, and why it may refuse to start. Must not know what it will run.

use std::path::PathBuf;

use serde::Deserialize;

use super::policy::{Policy, PolicyError};
use swell_model::{
    fleet::TargetInfo,
    units::{ByteSize, Millis},
};
use swell_session::Backoff;
use swell_system::{checksummed_file, files::FileError};

/// Options of an agent.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AgentOptions {
    /// The target that it serves. [`super::Agent::open`] fills in the agent's version and its peer
    /// key.
    pub info: TargetInfo,
    /// Where everything is kept, for this agent alone.
    pub data_dir: PathBuf,
    /// Bytes that stay free on the disk of `data_dir`, beyond what `system::disk_space` reserves
    /// anyway.
    #[serde(default)]
    pub reserve: ByteSize,
    /// The port on which it serves pieces of artifacts to other agents. 0 turns that off.
    #[serde(default)]
    pub peer_port: u16,
    /// The most bytes a second that it sends to other agents. None for the default of a target or
    /// of a cache.
    #[serde(default)]
    pub upload_rate: Option<ByteSize>,
    /// The size of its store, if it is a regional cache.
    #[serde(default)]
    pub cache: Option<ByteSize>,
    /// Runs instances without control groups where this machine forbids them. For development.
    #[serde(default)]
    pub allow_unisolated: bool,
    /// Holds a folder for the data of each pipeline; apart from `data_dir`.
    pub service_data: PathBuf,
    /// The folder in which all agents of this machine claim the ids of pipelines.
    pub id_claims: PathBuf,
    /// Files and folders with secrets, which instances must not see whatever their modes.
    #[serde(default)]
    pub private_paths: Vec<PathBuf>,
    #[serde(default)]
    pub policy: Policy,
    /// The program that is run as `PROGRAM shim DIR`; this very one by default.
    #[serde(default)]
    pub shim: Option<PathBuf>,
    /// Waits between attempts.
    #[serde(default)]
    pub timing: Timing,
}

impl AgentOptions {
    /// Options with everything else at its default.
    pub fn new(info: TargetInfo, data_dir: impl Into<PathBuf>) -> Self {
        Self {
            info,
            data_dir: data_dir.into(),
            reserve: ByteSize(0),
            peer_port: 0,
            upload_rate: None,
            cache: None,
            allow_unisolated: false,
            service_data: "/var/lib/swell/data".into(),
            id_claims: "/var/lib/swell/ids".into(),
            private_paths: Vec::new(),
            policy: Policy::default(),
            shim: None,
            timing: Timing::default(),
        }
    }
}

/// Waits between attempts. Each doubles from its first to its longest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Timing {
    /// First wait before an instance that died is started again.
    pub restart_first: Millis,
    /// Longest wait before that.
    pub restart_most: Millis,
    /// An instance that lives for so long is stable: its waits begin anew.
    pub stable_after: Millis,
    /// First wait before a release that failed to start is tried again.
    pub retry_first: Millis,
    /// Longest wait before that.
    pub retry_most: Millis,
    /// First wait before an archive that did not arrive is fetched again.
    pub fetch_first: Millis,
    /// Longest wait before that.
    pub fetch_most: Millis,
    /// First wait before another session is tried; the wait itself is random, up to this.
    pub session_first: Millis,
    /// Longest wait before that: a target whose agent is away for longer than `TARGET_GRACE` counts
    /// as lost.
    pub session_most: Millis,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            restart_first: Millis::from_secs(1),
            restart_most: Millis::from_secs(60),
            stable_after: Millis::from_secs(60),
            retry_first: Millis::from_secs(30),
            retry_most: Millis::from_secs(300),
            fetch_first: Millis::from_secs(1),
            fetch_most: Millis::from_secs(60),
            session_first: Backoff::AGENT.first,
            session_most: Backoff::AGENT.most,
        }
    }
}

/// The wait after so many failures in a row (at least one): doubled from `first` to `most`.
pub(super) fn backoff_ms(failures: u32, first: Millis, most: Millis) -> u64 {
    first.0.saturating_mul(1 << failures.saturating_sub(1).min(20)).min(most.0)
}

/// Why an agent cannot work at all.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    /// Another agent has the data folder.
    #[error("another agent is using {}; stop it, or name another folder with --data", .0.display())]
    Locked(PathBuf),
    /// The data folder cannot be used.
    #[error("{0}; check the owner, mode and free space of the agent's data folder")]
    File(#[from] FileError),
    /// A record in the data folder cannot be read.
    #[error(transparent)]
    Record(#[from] checksummed_file::Error),
    /// The policy cannot be followed.
    #[error("failed to apply `[policy]` and `service_data`")]
    Policy(#[from] PolicyError),
    /// Instances would not be isolated.
    #[error(
        "instances cannot be isolated here ({0}); run the agent as root; `swell doctor` shows what is missing"
    )]
    NotIsolated(String),
    /// The target was not drained, or not to the end.
    #[error(
        "failed to drain this target: {0}; what has not stopped keeps running, so see the log above and try again"
    )]
    Drain(String),
    /// The key toward other agents cannot be made.
    #[error("failed to make the agent's peer key")]
    PeerKey(#[from] swell_security::IdentityError),
    /// The system gives no random bytes.
    #[error("failed to choose the agent's id: {0}; check the system's random device")]
    Random(getrandom::Error),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_doubles_up_to_the_longest() {
        let wait = |failures| backoff_ms(failures, Millis(100), Millis(1000));
        assert_eq!([1, 2, 3, 4, 5, 99].map(wait), [100, 200, 400, 800, 1000, 1000]);
    }
}
