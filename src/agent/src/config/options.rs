//! The options of an agent, and the errors that keep it from starting.

use std::path::PathBuf;

use serde::Deserialize;

use super::policy::{Policy, PolicyError};
use swell_records::fleet::TargetInfo;
use swell_system::{backoff::Backoff, checksummed_file, files::FileError};
use swell_values::units::{ByteSize, Millis};
use swell_wire::distribution::PATCH_WAIT;

/// Options of an agent.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AgentOptions {
    /// The target that the agent manages. [`crate::Agent::open`] fills in the agent's version and
    /// its peer key.
    pub info: TargetInfo,
    /// The data directory, which no other agent may use.
    pub data_dir: PathBuf,
    /// Bytes that stay free on the disk of `data_dir`, beyond what `system::disk_space` reserves
    /// anyway.
    #[serde(default)]
    pub reserve: ByteSize,
    /// The port on which the agent serves pieces of artifacts to other agents. 0 turns that off.
    #[serde(default)]
    pub peer_port: u16,
    /// Maximum bytes per second that the agent sends to other agents. `None` selects the default,
    /// which differs between targets and caches.
    #[serde(default)]
    pub upload_rate: Option<ByteSize>,
    /// The size of the store, if this agent is a regional cache.
    #[serde(default)]
    pub cache: Option<ByteSize>,
    /// How long a deploy waits for a server to make a patch. Zero turns patches off.
    #[serde(default)]
    pub patch_wait: Millis,
    /// The socket of journald, if the output of instances and tasks is forwarded there.
    #[serde(default)]
    pub journal_socket: Option<PathBuf>,
    /// Runs instances without isolation if this machine cannot provide it. For development.
    #[serde(default)]
    pub allow_unisolated: bool,
    /// The directory that holds the data of each deployment. It must not overlap `data_dir`.
    pub service_data: PathBuf,
    /// The directory in which all agents of this machine claim user ids for pipelines.
    pub id_claims: PathBuf,
    /// Files and directories with secrets. Instances must not see them, whatever their permissions.
    #[serde(default)]
    pub private_paths: Vec<PathBuf>,
    #[serde(default)]
    pub policy: Policy,
    /// The program that is run as `PROGRAM shim DIR`. The default is the agent's own executable.
    #[serde(default)]
    pub shim: Option<PathBuf>,
    /// The delays between retries.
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
            patch_wait: PATCH_WAIT,
            journal_socket: None,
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

/// The delays between retries. Each delay doubles from its initial value up to its maximum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Timing {
    /// Initial delay before an instance that died is restarted.
    pub restart_first: Millis,
    /// Maximum delay before an instance that died is restarted.
    pub restart_most: Millis,
    /// Uptime after which an instance counts as stable, which resets its restart delay.
    pub stable_after: Millis,
    /// Initial delay before a release that failed to start is retried.
    pub retry_first: Millis,
    /// Maximum delay before a release that failed to start is retried.
    pub retry_most: Millis,
    /// Initial delay before a failed fetch is retried.
    pub fetch_first: Millis,
    /// Maximum delay before a failed fetch is retried.
    pub fetch_most: Millis,
    /// Initial upper bound of the random delay before the agent reconnects.
    pub session_first: Millis,
    /// Maximum delay before the agent reconnects. A target whose agent is disconnected for longer
    /// than `TARGET_GRACE` counts as lost.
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
            session_first: swell_session::ReconnectDelay::AGENT.first,
            session_most: swell_session::ReconnectDelay::AGENT.most,
        }
    }
}

/// The delay after `failures` consecutive failures (at least one). It doubles from `first` up to
/// `most`.
pub(crate) fn backoff_ms(failures: u32, first: Millis, most: Millis) -> u64 {
    let backoff = Backoff::new(first.as_duration(), most.as_duration());
    backoff.delay_after(failures.saturating_sub(1)).as_millis() as u64
}

/// Why an agent cannot work at all.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    /// Another agent has locked the data directory.
    #[error("another agent is using {}; stop it, or name another directory with --data", .0.display())]
    Locked(PathBuf),
    /// The data directory cannot be used.
    #[error("{0}; check the owner, mode and free space of the agent's data directory")]
    File(#[from] FileError),
    /// A record in the data directory cannot be read.
    #[error(transparent)]
    Record(#[from] checksummed_file::Error),
    /// A directory is still as version 0.1.0 left it.
    #[error("{} is from version 0.1.0; run the agent of version 0.2.0 once, which takes it over", .0.display())]
    TooOld(PathBuf),
    /// The policy is invalid.
    #[error("failed to apply `[policy]` and `service_data`")]
    Policy(#[from] PolicyError),
    /// Instances would not be isolated.
    #[error(
        "instances cannot be isolated here ({0}); run the agent as root; `swell doctor` shows what is missing"
    )]
    NotIsolated(String),
    /// The drain did not start or did not complete.
    #[error(
        "failed to drain this target: {0}; the remaining instances keep running, so see the log above and try again"
    )]
    Drain(String),
    /// The peer key, which identifies this agent to other agents, cannot be created.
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
