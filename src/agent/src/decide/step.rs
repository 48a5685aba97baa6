//! The decisions that the convergence rules can return. Pure data.

use std::collections::BTreeMap;

use swell_values::{
    digest::Digest,
    ids::{PortName, ServiceName},
};

/// What is wrong with a new instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The process exited without being asked to.
    Died,
    /// No probe passed within `start_timeout`.
    NeverAnswered,
    /// The instance passed a probe and later stopped answering.
    StoppedAnswering,
    /// The instance passes only some probes, and did not become healthy in time.
    Unsteady,
}

/// One action for the agent to take. The numbers are instance ids.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// Records that the policy refuses the desired release.
    Refuse,
    /// Starts fetching the secrets of the desired release or, if those are present, its files.
    Fetch,
    /// Records and starts a new instance of the desired release.
    Start { service: ServiceName, ports: BTreeMap<PortName, u16> },
    /// Records and starts a further instance of the active release.
    Add { service: ServiceName, ports: BTreeMap<PortName, u16> },
    /// Makes one instance of the active release current: one that was added, or one that was
    /// leaving and is needed again.
    Admit(u64),
    /// Lets an instance of the desired release leave, because the target should run fewer.
    Dismiss(u64),
    /// The service cannot be started, because it has no port.
    NoPort { service: ServiceName, port: PortName },
    /// The service cannot be started, because a leaving instance holds its ports and does not exit.
    Blocked { service: ServiceName, by: u64 },
    /// Restarts an instance whose process is gone.
    Restart(u64),
    /// Records a failure with its details; new instances that started beside and never served
    /// leave.
    Fail { id: u64, fault: Fault },
    /// Makes the new instances current. The others leave or stay warm.
    Switch,
    /// Lets an instance leave: it drains, then stops.
    Leave(u64),
    /// Takes back an instance that is warm, or leaving and still running, because its release is
    /// desired again.
    Return(u64),
    /// Makes an instance that was taken back warm again, because its release is now to run beside
    /// another.
    KeepWarm(u64),
    /// Makes a kept instance current without a switch. The current instance of its service leaves,
    /// which frees a port.
    Reinstate(u64),
    /// Lets a leaving instance drain, now that its departure is confirmed.
    Drain(u64),
    /// Finds out whether anybody is still connected to a draining instance.
    CheckConnections(u64),
    /// Asks an instance to exit.
    Stop(u64),
    /// Cleans up after an instance whose process is gone, and removes it from the journal.
    Forget(u64),
    /// Records that no release is active, now that nothing runs.
    Retire,
    /// Removes a release from the disk.
    Remove(Digest),
}

impl Step {
    /// The instance that is solely to blame if this step fails, for example because its process
    /// hangs in the kernel and cannot be killed.
    pub fn of_one(&self) -> Option<u64> {
        match self {
            Step::Forget(id) | Step::Restart(id) => Some(*id),
            _ => None,
        }
    }
}

/// A decision of the rules: one step, or a wait.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Next {
    Do(Step),
    /// Nothing is to be done before this time, in monotonic milliseconds, unless an event arrives.
    Wait(Option<u64>),
}
