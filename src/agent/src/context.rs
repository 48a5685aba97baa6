//! What the session and all pipelines of an agent share. Must not know how they work.

use std::{path::PathBuf, sync::Arc, time::Instant};

use tokio::sync::watch;

use super::{
    data_folder::Identity, deliver::Origin, flags::Flags, launch::HostInfo, layers::Layers,
    options::Timing, ports_in_use::PortsInUse, reports::Reports, tasks::console::Consoles,
};
use swell_distribution::Distributor;
use swell_model::task::messages::AssignedTask;
use swell_sandbox::runtime::ShimRuntime;
use swell_session::Servers;

/// One for each agent.
pub(super) struct Context {
    pub identity: Identity,
    pub data_dir: PathBuf,
    pub host: HostInfo,
    pub runtime: ShimRuntime,
    pub timing: Timing,
    pub distributor: Distributor,
    pub layers: Layers,
    pub servers: Servers,
    /// The base address of the server of the present session.
    pub server: watch::Sender<Option<String>>,
    pub reports: Reports,
    pub ports: PortsInUse,
    pub flags: Arc<Flags>,
    /// The runs of tasks that the present session lists for this target.
    pub assigned_tasks: watch::Sender<Vec<AssignedTask>>,
    pub consoles: Consoles,
    /// The zero of this agent's monotonic milliseconds.
    pub clock: Instant,
}

impl Context {
    /// Returns the milliseconds since `clock`; they never run backwards.
    pub fn now(&self) -> u64 {
        self.clock.elapsed().as_millis() as u64
    }

    /// The servers as a source of bytes, that of the session first.
    pub fn origin(&self) -> Origin {
        Origin { client: self.servers.http(), servers: self.servers.urls() }
    }
}
