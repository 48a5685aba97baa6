//! The state that an agent shares between its session and all its deployments.

use std::{path::PathBuf, sync::Arc, time::Instant};

use tokio::sync::watch;

use crate::{
    config::{options::Timing, refusal::Refusal},
    delivery::{deliver::Origin, flags::Flags},
    forwarding::Forwarding,
    host_info::HostInfo,
    isolation::exclusive::Exclusive,
    network::Networks,
    processes::{
        console::Consoles, kept_output::KeptOutput, monitor::Monitor, ports_in_use::PortsInUse,
    },
    state::{
        address_book::Addresses,
        data_folder::Identity,
        data_use::{DataUse, Span},
        journal::Instance,
        layers::Layers,
        layout::Layout,
        parked::Parked,
        reports::Reports,
    },
};
use swell_distribution::Distributor;
use swell_sandbox::runtime::ShimRuntime;
use swell_session::Servers;
use swell_values::ids::DeploymentId;
use swell_wire::{clone::AssignedClone, data::AssignedVolume, task::messages::AssignedTask};

/// The shared state of one agent.
pub(crate) struct Context {
    pub identity: Identity,
    pub data_dir: PathBuf,
    pub host: HostInfo,
    pub runtime: ShimRuntime,
    pub timing: Timing,
    pub distributor: Distributor,
    pub layers: Layers,
    pub parked: Parked,
    pub servers: Servers,
    /// The base URL of the server that the current session is connected to.
    pub server: watch::Sender<Option<String>>,
    pub reports: Reports,
    pub ports: PortsInUse,
    pub networks: Networks,
    pub exclusive: Exclusive,
    pub flags: Arc<Flags>,
    pub addresses: Addresses,
    /// The task runs that the current session lists for this target.
    pub assigned_tasks: watch::Sender<Vec<AssignedTask>>,
    /// The volumes for which the current session says that this target has work.
    pub assigned_volumes: watch::Sender<Vec<AssignedVolume>>,
    /// The clones that the current session lists for this target.
    pub assigned_clones: watch::Sender<Vec<AssignedClone>>,
    pub data_use: DataUse,
    pub consoles: Consoles,
    pub kept_output: KeptOutput,
    pub forwarding: Arc<Forwarding>,
    pub monitor: Arc<Monitor>,
    /// The instant from which this agent counts monotonic milliseconds.
    pub clock: Instant,
}

impl Context {
    pub fn layout(&self) -> &Layout {
        &self.host.confinement.layout
    }

    /// Notes that `instance` starts on its data: see [`DataUse::begin_start`]. Blocking.
    pub fn begin_start(&self, id: &DeploymentId, instance: &Instance) -> Result<Span, Refusal> {
        let entries = instance.settings.settings.data.iter();
        let paths = entries.map(|entry| self.layout().data(id).join(entry));
        self.data_use.begin_start(id, paths.collect())
    }

    /// Returns the milliseconds since `clock`; they never run backwards.
    pub fn now(&self) -> u64 {
        self.clock.elapsed().as_millis() as u64
    }

    /// The servers to download from and upload to, with the session's server first.
    pub fn origin(&self) -> Origin {
        Origin { client: self.servers.http(), servers: self.servers.urls() }
    }
}
