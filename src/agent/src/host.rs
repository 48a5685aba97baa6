//! The agent's top level. There is one agent for each data directory, with one session and a task
//! for each deployment.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::{
    net::TcpListener,
    sync::{mpsc, watch},
    task::JoinHandle,
    time::sleep,
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tracing::Instrument;

use crate::{
    config::options::{AgentError, AgentOptions},
    context::Context,
    converge::{
        failing_probes::healing_of,
        output, parking,
        pipeline::{self, Assignment},
        recover::load_journal,
        running,
    },
    data,
    decide::Desired,
    delivery::{flags::Flags, ofrep},
    forwarding::Forwarding,
    host_info::HostInfo,
    isolation::{confinement::Confinement, exclusive::Exclusive},
    local_status,
    network::Networks,
    processes::{kept_output::KeptOutput, ports_in_use::PortsInUse},
    session::{
        connection::{self, Following},
        drain,
    },
    state::{
        address_book::Addresses,
        data_folder::{self, DataFolder},
        data_use::DataUse,
        layers::Layers,
        layout::Layout,
        parked::Parked,
        reports::Reports,
    },
    tasks,
};
use swell_distribution::Distributor;
use swell_records::fleet::PeerInfo;
use swell_sandbox::{isolation, runtime::ShimRuntime};
use swell_security::PeerKey;
use swell_session::Servers;
use swell_system::files::failed;
use swell_values::ids::DeploymentId;
use swell_wire::{
    desired::{DesiredRelease, DesiredTarget},
    distribution::{CACHE_UPLOAD_RATE, UPLOAD_RATE},
};

/// The pause before the task of a deployment that panicked is started again.
const PANIC_PAUSE: Duration = Duration::from_secs(5);
/// The isolation checks that must pass to run instances, by their names in `sandbox::isolation`.
const NEEDED: [&str; 5] =
    ["root", "control groups", "resource limits", "seccomp", "read-only mounts"];

/// The agent of one target.
pub struct Agent {
    context: Arc<Context>,
    folder: DataFolder,
    desired: Option<DesiredTarget>,
    /// The port on which services read their flags.
    flag_port: std::net::TcpListener,
}

struct Task {
    wants: watch::Sender<Assignment>,
    task: JoinHandle<()>,
}

impl Agent {
    /// Locks the data directory, begins a new incarnation, and loads the last desired state. Blocks
    /// for tens of milliseconds while it probes the machine's isolation features.
    ///
    /// # Errors
    /// When the options are invalid, the directory is unusable or locked by another agent, or
    /// instances would not be isolated.
    pub fn open(mut options: AgentOptions, servers: Servers) -> Result<Self, AgentError> {
        options.info.agent_version = env!("CARGO_PKG_VERSION").to_owned();
        let folder = DataFolder::open(&options.data_dir)?;
        let confinement =
            Confinement::new(&options, &folder.path, is_isolated(options.allow_unisolated)?)?;
        let desired = folder.load_desired()?;
        let layers = Layers::new(&folder.path);
        let distributor =
            open_distributor(&mut options, confinement.layout.clone(), &servers, layers.clone())?;
        let (flags, flag_port) = Flags::open(&folder.path)?;

        let forwarding =
            Forwarding::new(options.journal_socket, &folder.path, options.info.name.clone());
        let addresses = Addresses::open(&folder.path);
        let host =
            HostInfo { info: options.info, tag: folder.tag(), confinement, flags: flags.address() };

        let context = Context {
            identity: folder.begin_incarnation()?,
            networks: Networks::open(&host, addresses.watch()),
            host,
            flags: Arc::new(flags),
            addresses,
            assigned_tasks: watch::Sender::default(),
            assigned_volumes: watch::Sender::default(),
            assigned_clones: watch::Sender::default(),
            data_use: DataUse::default(),
            consoles: Default::default(),
            kept_output: KeptOutput::open(&folder.path),
            forwarding: Arc::new(forwarding),
            monitor: Arc::default(),
            runtime: options.shim.map_or_else(ShimRuntime::default, ShimRuntime::with_executable),
            timing: options.timing,
            distributor,
            data_dir: folder.path.clone(),
            servers,
            server: watch::Sender::new(None),
            reports: Reports::default(),
            ports: PortsInUse::default(),
            exclusive: Exclusive::default(),
            parked: Parked::open(&folder.path, layers.clone()),
            layers,
            clock: Instant::now(),
        };
        load_holdings(&context)?;
        data::take_over(&context)?;
        Ok(Self { context: Arc::new(context), folder, desired, flag_port })
    }

    /// Converges until `stop` is canceled. Instances keep running afterward.
    pub async fn run(mut self, stop: CancellationToken) -> Result<(), AgentError> {
        let mut tasks = BTreeMap::new();
        let recorded = self.context.layout().deployments()?;
        self.spread(recorded, &mut tasks, &stop);
        let context = Arc::clone(&self.context);
        let _distribution =
            AbortOnDropHandle::new(tokio::spawn(async move { context.distributor.run().await }));
        let listener = self
            .flag_port
            .try_clone()
            .and_then(|port| port.set_nonblocking(true).and_then(|()| TcpListener::from_std(port)));
        let listener = listener.map_err(failed("open a port for", &self.folder.path))?;
        let context = Arc::clone(&self.context);

        let _tasks_and_flags = AbortOnDropHandle::new(tokio::spawn(async move {
            let clones = data::OpenClones::default();
            tokio::join!(
                tasks::run(Arc::clone(&context), clones.clone()),
                data::run_clones(Arc::clone(&context), clones),
                data::run(Arc::clone(&context)),
                context.networks.run(),
                context.networks.follow_servers(&context.servers),
                local_status::serve(&context),
                parking::keep_swept(Arc::clone(&context)),
                output::keep_swept(Arc::clone(&context)),
                Arc::clone(&context.monitor).run(),
                Arc::clone(&context.forwarding).run(),
                ofrep::serve(listener, Arc::clone(&context.flags)),
                context.addresses.keep_saved(),
                context.flags.keep_saved()
            )
        }));

        let following = watch::Sender::new(self.following());
        // At most one desired state is queued. The session stops reading while the queue is full.
        let (offers, mut offered) = mpsc::channel(1);
        let session = tokio::spawn(connection::keep(
            self.context.clone(),
            following.subscribe(),
            offers,
            stop.clone(),
        ));

        loop {
            let desired: DesiredTarget = tokio::select! {
                () = stop.cancelled() => break,
                Some(desired) = offered.recv() => desired,
            };
            if self.follow(desired).await {
                following.send_replace(self.following());
                self.spread(BTreeSet::new(), &mut tasks, &stop);
            }
        }

        let sessions_end = session.await;
        let mut ends = vec![sessions_end];
        for (_, task) in tasks {
            ends.push(task.task.await);
        }
        for error in ends.into_iter().filter_map(Result::err) {
            tracing::error!(%error, "a task of the agent panicked");
        }
        // After a drain, this removes the last rules.
        self.context.networks.reconcile().await;
        Ok(())
    }

    /// Asks the servers to drain this target, and converges until nothing runs or `stop` is
    /// canceled.
    ///
    /// # Errors
    /// When the drain does not complete.
    pub async fn drain(self, stop: CancellationToken) -> Result<(), AgentError> {
        let context = Arc::clone(&self.context);
        let done = stop.child_token();
        let drained = async {
            let drained = done.run_until_cancelled(drain::drain(&context)).await;
            done.cancel();
            Ok(drained
                .unwrap_or_else(|| Err(AgentError::Drain("the agent was told to stop".to_owned()))))
        };
        tokio::try_join!(self.run(done.clone()), drained)?.1
    }

    /// The shared state, for tests that run only a part of the agent.
    #[cfg(test)]
    pub(crate) fn context(&self) -> Arc<Context> {
        Arc::clone(&self.context)
    }

    fn following(&self) -> Option<Following> {
        self.desired.clone().map(|desired| Following { hash: desired.hash(), desired })
    }

    /// Saves `desired` and then follows it, unless it is older than the current desired state or
    /// equal to it. Returns whether the desired state changed.
    async fn follow(&mut self, mut desired: DesiredTarget) -> bool {
        let offered = desired.state_version;
        if desired.target != self.context.host.info.name {
            tracing::error!(target = %desired.target, "ignored desired state of another target");
            return false;
        }
        if let Some(following) =
            self.desired.as_ref().map(|known| known.state_version).filter(|known| offered < *known)
        {
            tracing::warn!(?offered, ?following, "ignored older desired state");
            return false;
        }

        match &self.desired {
            _ if desired.kept.is_empty() => {}
            Some(before) => desired.inherit(before),
            None => desired.inherit(&running::as_desired(&self.context)),
        }

        if self.desired.as_ref() == Some(&desired) {
            return false;
        }
        let path = self.folder.path.clone();
        let saved = tokio::task::spawn_blocking(move || {
            (data_folder::save_desired(&path, &desired), desired)
        })
        .await;
        let Ok((saved, desired)) = saved else { return false };
        if let Err(error) = saved {
            // A full disk must not block a rollback, so follow the state anyway. The server sends
            // it again after an agent restart.
            tracing::error!(%error, "failed to save desired state, following it unsaved");
        }

        swell_system::crash::point("agent::desired_saved");
        self.desired = Some(desired);
        true
    }

    /// Sends each deployment's task its assignment. `known` lists deployments that need a task even
    /// if nothing is desired for them.
    fn spread(
        &self,
        known: BTreeSet<DeploymentId>,
        tasks: &mut BTreeMap<DeploymentId, Task>,
        stop: &CancellationToken,
    ) {
        let releases = self.desired.iter().flat_map(DesiredTarget::releases);
        let own: BTreeMap<_, _> = releases.collect();
        let archives = own.iter().flat_map(|(name, release)| {
            let layers = release.images().flat_map(|image| &image.layers).map(|layer| layer.digest);
            layers.chain([release.artifact]).map(|digest| (name.pipeline.clone(), digest))
        });
        self.context.distributor.set_desired(archives.collect());

        let assignment = |name: &DeploymentId| match &self.desired {
            None => Assignment { desired: Desired::Unknown, by: None, kept: None, healing: None },
            Some(desired) => {
                // A round of healing must not look like another release to the rules.
                let release = own.get(name).map(|release| {
                    Desired::Release(Box::new(DesiredRelease {
                        healing: None,
                        ..(*release).clone()
                    }))
                });
                Assignment {
                    desired: release.unwrap_or(Desired::Nothing),
                    by: desired.assigned_by.get(name).copied(),
                    healing: healing_of(desired, name),
                    kept: desired.kept_release(name).cloned(),
                }
            }
        };

        // A rollout that assigned nothing to run still waits for a report.
        let assigned = self.desired.iter().flat_map(|desired| {
            desired.deployments.keys().chain(desired.assigned_by.keys()).chain(desired.kept.keys())
        });
        for name in known.into_iter().chain(assigned.cloned()) {
            tasks.entry(name).or_insert_with_key(|name| {
                let (wants, receiver) = watch::channel(assignment(name));
                let task = tokio::spawn(keep_running(
                    self.context.clone(),
                    name.clone(),
                    receiver,
                    stop.clone(),
                ));
                Task { wants, task }
            });
        }

        for (name, task) in tasks {
            task.wants.send_if_modified(|present| {
                let assignment = assignment(name);
                let differs = *present != assignment;
                *present = assignment;
                differs
            });
        }
    }
}

/// Runs the task of a deployment and restarts it after a panic, so that the agent keeps working.
async fn keep_running(
    context: Arc<Context>,
    name: DeploymentId,
    wants: watch::Receiver<Assignment>,
    stop: CancellationToken,
) {
    let span =
        tracing::info_span!("deployment", deployment = %name, target = %context.host.info.name);
    loop {
        let task = pipeline::run(context.clone(), name.clone(), wants.clone(), stop.clone());
        match tokio::spawn(task.instrument(span.clone())).await {
            Ok(()) => return,
            Err(error) => {
                let restart_in_ms = PANIC_PAUSE.as_millis() as u64;
                tracing::error!(deployment = %name, %error, restart_in_ms, "deployment task panicked");
            }
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = sleep(PANIC_PAUSE) => {}
        }
    }
}

/// Prepares the agent's part in distribution, and notes its peer key in `options.info`.
fn open_distributor(
    options: &mut AgentOptions,
    layout: Layout,
    servers: &Servers,
    layers: Layers,
) -> Result<Distributor, AgentError> {
    let key = PeerKey::open(&layout.data_dir)?;
    let port = Some(options.peer_port).filter(|port| *port != 0);
    options.info.peer = Some(PeerInfo { key: key.hash(), port });
    // Behind NAT, the address that others use belongs to no interface of this machine.
    let interface: IpAddr = match options.info.address {
        address if address.is_loopback() => address,
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };

    Ok(Distributor::open(swell_distribution::Options {
        name: options.info.name.clone(),
        key,
        servers: servers.clone(),
        data_dir: layout.data_dir.clone(),
        reserve: options.reserve,
        listen: port.map(|port| (interface, port).into()),
        upload_rate: options.upload_rate.unwrap_or(if options.cache.is_some() {
            CACHE_UPLOAD_RATE
        } else {
            UPLOAD_RATE
        }),
        cache: options.cache,
        patch_wait: options.patch_wait.as_duration(),
        is_unpacked: Box::new(move |pipeline, artifact| {
            layout.has_release(pipeline, artifact) || layers.has_content(artifact)
        }),
    }))
}

/// Loads the ports, users and layers that instances held when the previous agent exited, so that
/// they are known before any deployment starts an instance.
fn load_holdings(context: &Context) -> Result<(), AgentError> {
    for id in context.layout().deployments()? {
        // If the journal is unreadable, the deployment's task logs the error and retries.
        if let Ok(journal) = load_journal(&context.layout().folder(&id)) {
            context.ports.record(&id, &journal);
            context.exclusive.hold(&id, None, &journal.instances, None);
            context.layers.keep(&id, journal.layers());
        }
    }
    Ok(())
}

fn is_isolated(allow_unisolated: bool) -> Result<bool, AgentError> {
    let report = isolation::probe();
    let missing = report.checks.iter().find(|check| NEEDED.contains(&check.name) && !check.ok);
    let Some(missing) = missing else {
        if let Some(check) =
            report.checks.iter().find(|check| check.name == "port rules" && !check.ok)
        {
            tracing::warn!(
                reason = check.reason,
                fix = check.fix,
                "PORTS OF INSTANCES ARE NOT CONFINED"
            );
        }
        let is_wanted =
            |name| ["process namespaces", "host names", "writable layers"].contains(&name);
        for check in report.checks.iter().filter(|check| is_wanted(check.name) && !check.ok) {
            tracing::warn!(
                check = check.name,
                reason = check.reason,
                fix = check.fix,
                "check failed"
            );
        }
        return Ok(true);
    };

    let reason = format!("{}: {}", missing.name, missing.reason);
    if !allow_unisolated {
        return Err(AgentError::NotIsolated(reason));
    }

    tracing::warn!(
        reason,
        "INSTANCES ARE NOT ISOLATED: they run as this user, without limits or filters, and can read, change and signal what it \
         can, also each other and the agent's token"
    );
    Ok(false)
}
