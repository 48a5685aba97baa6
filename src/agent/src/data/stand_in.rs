//! Runs a release on staged directories, while the real instance may still serve the
//! present ones. It is confined like that instance, but has a network that leads nowhere. Blocking.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io,
    net::{IpAddr, Ipv4Addr},
    ops::RangeFrom,
    os::unix::fs::{DirBuilderExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use nix::{sys::stat::Mode, unistd::mkfifo};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::{
    beside::{Beside, quote_end},
    directories::Directories,
    error::{DataError, failed},
    places::remove,
    site::Site,
};
use crate::{
    context::Context,
    delivery::deliver::deliver,
    network::ClosedNetwork,
    processes::{
        launch::{Launch, exit_of},
        probe::Question,
    },
    state::{
        journal::Instance,
        layers::{self, Layers},
    },
};
use swell_pipeline_file::Port;
use swell_records::task::{Input, TaskExit};
use swell_sandbox::{
    runtime::{self, ShimHandle, ShimStatus},
    shim::{INPUT_FILE, Isolation, Outcome, PrivateNetwork, ShimSecrets, ShimSpec, reap},
    spool::{self, OutputPolicy, SpoolReader},
};
use swell_system::error_chain::chain;
use swell_values::units::Millis;
use swell_wire::desired::DesiredRelease;

/// After this long the shim ends by itself, even if no agent ever returns to end it.
const TIME_LIMIT: Millis = Millis::from_secs(24 * 3600);
/// The least time that the service gets to become ready, and to stop. It has to create its files
/// first, and to write all rows at the end.
const TIMEOUT_MIN: Millis = Millis::from_secs(300);
const PROBE_EVERY: Duration = Duration::from_millis(250);
/// The answer to a probe before the service listens.
pub(super) const NO_OPEN_PORT: &str = "it has opened none of its ports";
const OUTPUT_TAIL_BYTES: u64 = 4096;
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// The first number for ports that the target would choose. All are free in this network.
pub(super) const FIRST_PORT: u16 = 20_000;

/// A command that is ready to run on staged directories. Dropping it kills all that it started.
pub(super) struct StandIn {
    pub host: Host,
    pub instance: Instance,
    pub spec: ShimSpec,
    pub secrets: ShimSecrets,
    launch: Launch,
    /// The directory of its shim.
    pub shim: PathBuf,
    staged: Vec<PathBuf>,
    /// None without isolation.
    pub network: Option<Arc<ClosedNetwork>>,
    handle: Option<ShimHandle>,
    /// The writing end of an idle command's input, or the file in memory that has the output.
    held: Vec<File>,
    _layers: Option<KeptLayers>,
}

/// The agent, as a thread that may block sees it.
#[derive(Clone)]
pub(super) struct Host {
    pub context: Arc<Context>,
    /// Canceled when the work is no longer wanted.
    pub cancel: CancellationToken,
    pub runtime: Handle,
}

impl Host {
    fn of(site: &Site) -> Self {
        let runtime = site.objects.runtime.clone();
        Self { context: Arc::clone(&site.context), cancel: site.cancel.clone(), runtime }
    }

    /// Runs `work` to its end, unless it is abandoned first.
    pub fn block_on<T>(&self, work: impl Future<Output = T>) -> Result<T, DataError> {
        super::client::block_on(&self.runtime, &self.cancel, work)
    }

    /// Waits for `time`. Fails if the work is no longer wanted.
    pub fn pause(&self, time: Duration) -> Result<(), DataError> {
        self.block_on(async { tokio::time::sleep(time).await })
    }

    /// Unpacks `release` into `folder`, because its deployment may remove its own copy.
    pub fn fetch(&self, release: &DesiredRelease, folder: &Path) -> Result<(), DataError> {
        let Context { distributor, layers, .. } = &*self.context;
        let parent = folder.parent().unwrap_or(folder);
        fs::create_dir_all(parent).map_err(failed("create", parent))?;
        let delivered = deliver(distributor, layers, release, folder.to_owned(), &self.cancel);
        self.block_on(delivered)?.map_err(|error| {
            let name = &release.release;
            DataError::other(format!(
                "failed to fetch release {name}: {}; {}",
                error.reason, error.hint
            ))
        })
    }
}

/// Gives `instance` numbers for its ports, from those that are `free` in its network.
pub(super) fn choose_ports(instance: &mut Instance, free: &mut RangeFrom<u16>) {
    let mut number_of = |port: &Port| match port {
        Port::Fixed(number) => Some(*number),
        Port::Auto => free.next(),
    };
    let ports = instance.settings.settings.ports.iter();
    instance.ports = ports.filter_map(|(name, it)| Some((name.clone(), number_of(it)?))).collect();
}

impl StandIn {
    /// The command of `launch`, under a shim in the directory `shim`.
    pub fn new(
        host: Host,
        shim: PathBuf,
        instance: Instance,
        launch: Launch,
        spec: ShimSpec,
    ) -> Self {
        let staged = match &spec.kind {
            Isolation::Process(process) => process.writable.values().cloned().collect(),
            _ => Vec::new(),
        };
        Self {
            host,
            instance,
            spec,
            secrets: ShimSecrets::default(),
            launch,
            shim,
            staged,
            network: None,
            handle: None,
            held: Vec::new(),
            _layers: None,
        }
    }

    /// Fetches the volume's release and its secrets, and builds the parameters of the shim.
    pub fn prepare(site: &Site, staged: &Directories) -> Result<Self, DataError> {
        let context = &site.context;
        let host = Host::of(site);
        let mut instance = site.instance()?;
        choose_ports(&mut instance, &mut (FIRST_PORT..));

        let kept = KeptLayers::new(context, site.places().name, [&site.orders.release]);
        let release = site.folder().join("job/release");
        host.fetch(&site.orders.release, &release)?;
        let launch = Launch::of(&site.volume.deployment, &instance, &release, &context.host)?;
        let mut spec = launch.spec(site.isolation_on(staged, &release, &instance)?);
        spec.cgroup += &format!("-staged-{}", site.volume.id);
        if let Some(in_clone) = &site.in_clone {
            in_clone.seal.enclose(&mut spec, &format!("staged-{}", site.volume.id));
        }
        spec.time_limit = Some(TIME_LIMIT);
        spec.stop.timeout = spec.stop.timeout.max(TIMEOUT_MIN);
        let network = close_network(site, &mut spec)?;

        let mut stand_in = Self::new(host, site.folder().join("job/shim"), instance, launch, spec);
        stand_in.secrets = site.secrets(&stand_in.instance)?;
        stand_in.staged = staged.iter().map(|directory| directory.real.clone()).collect();
        stand_in.network = network.map(Arc::new);
        stand_in._layers = Some(kept);
        Ok(stand_in)
    }

    /// Keeps the command's output in memory, where it ends with this value.
    pub fn keep_output_in_memory(&mut self, limit_bytes: u64) -> Result<(), DataError> {
        self.make_folder()?;
        self.held.push(spool::in_memory(&self.shim).map_err(failed("write to", &self.shim))?);
        self.spec.output = OutputPolicy::InMemory { limit_bytes };
        Ok(())
    }

    fn make_folder(&self) -> Result<(), DataError> {
        let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.shim);
        made.map_err(failed("create", &self.shim))
    }

    /// Starts only the confinement. Its command waits for input from this process, so it ends if
    /// the agent dies, and the shim then kills whatever runs beside it.
    pub fn start_idle(&mut self) -> Result<Beside, DataError> {
        self.make_folder()?;
        let input = self.shim.join(INPUT_FILE);
        mkfifo(&input, Mode::S_IRUSR | Mode::S_IWUSR).map_err(failed("create", &input))?;
        let lifeline = File::options().read(true).write(true).open(&input);
        self.held.push(lifeline.map_err(failed("open", &input))?);

        self.spec.command = ["sh", "-c", "echo idle; read line"].map(str::to_owned).into();
        self.spec.input = Some(Input::Pipe);
        let beside = self.start()?;
        self.wait_until(|| if self.output().is_empty() { Err(String::new()) } else { Ok(()) })?;
        Ok(beside)
    }

    /// Starts the service, and waits until it is ready.
    pub fn start_service(&mut self) -> Result<Beside, DataError> {
        if self.network.is_none() {
            return Err(DataError::other(
                "a target without isolation cannot restore a dump; run the agent as root, or get \
                 the dump with `swell data export`",
            ));
        }
        let beside = self.start()?;
        let began = Instant::now();
        self.wait_until(|| self.probe(began))?;
        Ok(beside)
    }

    /// Stops the service as usual. Fails if it had to be killed, because it may then not have
    /// written everything.
    pub fn stop(self) -> Result<(), DataError> {
        self.check_running()?;
        let Some(handle) = &self.handle else { return Ok(()) };
        handle.stop().map_err(|error| DataError::other(chain(&error)))?;
        let ended = self.host.block_on(handle.wait())?;
        let record = ended.map_err(|error| DataError::other(chain(&error)))?;
        let killed = Outcome::Signaled(nix::sys::signal::Signal::SIGKILL as i32);
        if record.is_none_or(|record| record.outcome == killed || record.oom_killed) {
            return Err(self.failure("was killed before it had stopped; check its `stop.signal`"));
        }
        Ok(())
    }

    /// Starts the command.
    pub fn start(&mut self) -> Result<Beside, DataError> {
        let Host { context, cancel, runtime } = &self.host;
        // This is not canceled, because a shim that is still starting could not be found and ended.
        let started = context.runtime.start_with_secrets(&self.shim, &self.spec, &self.secrets);
        let handle = runtime.block_on(started);
        self.handle = Some(handle.map_err(|error| DataError::other(chain(&error)))?);
        let beside =
            Beside::of(context.runtime.clone(), cancel.clone(), self.shim.clone(), &self.secrets);
        Ok(beside.guarding(self.staged.clone()))
    }

    /// Waits until `check` passes. Its error says what is missing.
    fn wait_until(&self, check: impl Fn() -> Result<(), String>) -> Result<(), DataError> {
        let timeout = self.instance.settings.settings.health.start_timeout.max(TIMEOUT_MIN);
        let began = Instant::now();
        loop {
            self.check_running()?;
            let Err(missing) = check() else { return Ok(()) };
            if began.elapsed() > timeout.as_duration() {
                return Err(self.failure(&format!("was not ready within {timeout} ({missing})")));
            }
            self.host.pause(PROBE_EVERY)?;
        }
    }

    /// Runs the service's probe from inside its network.
    pub fn probe(&self, began: Instant) -> Result<(), String> {
        let Some(network) = &self.network else { return Ok(()) };
        let min_healthy = self.instance.settings.settings.health.min_healthy.as_duration();
        let address = self.listening_address(network)?;
        let runtime = &self.host.context.runtime;
        let question = Question::of(&self.instance, address, &self.launch, runtime, &self.shim);
        let has_ports = !self.instance.ports.is_empty();
        if matches!(question, Question::Alive) && !has_ports && began.elapsed() < min_healthy {
            return Err("it has only just started".to_owned());
        }
        let probed = network.enter(|| {
            // The threads of the agent's own runtime are not in this network.
            let here = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            here.block_on(question.ask(PROBE_TIMEOUT)).map_err(io::Error::other)
        });
        probed.map_err(|error| error.to_string())
    }

    /// The address at which the service has opened one of its ports, if it has any. Entry points
    /// create a database with a temporary server, which opens none but may pass a probe's command.
    fn listening_address(&self, network: &ClosedNetwork) -> Result<IpAddr, String> {
        let ports = &self.instance.ports;
        if ports.is_empty() {
            return Ok(Ipv4Addr::LOCALHOST.into());
        }
        let peer = ports.values().find_map(|port| network.connect(*port).ok()?.peer_addr().ok());
        peer.map(|peer| peer.ip()).ok_or_else(|| NO_OPEN_PORT.to_owned())
    }

    /// How the command has ended. None while it runs.
    pub fn exit(&self) -> Result<Option<TaskExit>, DataError> {
        let status = runtime::status_now(&self.shim);
        Ok(match status.map_err(|error| DataError::other(chain(&error)))? {
            ShimStatus::Running(_) => None,
            ShimStatus::Exited(record) => Some(exit_of(record)),
            ShimStatus::NotStarted | ShimStatus::Vanished => Some(TaskExit::Vanished),
        })
    }

    fn check_running(&self) -> Result<(), DataError> {
        self.exit()?.map_or(Ok(()), |exit| Err(self.failure(&exit.to_string())))
    }

    fn failure(&self, did: &str) -> DataError {
        let service = &self.instance.service;
        let output = quote_end(&self.output());
        DataError::other(format!("on the restored data, service {service} {did}{output}"))
    }

    /// The end of the command's output, in which the shim has masked the secrets.
    pub fn output(&self) -> Vec<u8> {
        let Ok(mut reader) = SpoolReader::open_tail(&self.shim, OUTPUT_TAIL_BYTES) else {
            return Vec::new();
        };
        let frames = std::iter::from_fn(|| reader.next_frame().ok().flatten());
        frames.take(1024).flat_map(|frame| frame.bytes).collect()
    }
}

impl Drop for StandIn {
    fn drop(&mut self) {
        // A shim's directory serves only once, and the job may need another stand-in.
        let reaped = reap(&self.shim).map_err(|error| DataError::other(chain(&error)));
        if let Err(error) = reaped.and_then(|()| remove(&self.shim)) {
            tracing::error!(%error, "failed to end a command on staged data");
        }
    }
}

/// Keeps the layers of some releases' images on this target while it exists.
pub(super) struct KeptLayers {
    layers: Layers,
    owner: String,
}

impl KeptLayers {
    pub fn new<'r>(
        context: &Context,
        name: String,
        releases: impl IntoIterator<Item = &'r DesiredRelease>,
    ) -> Self {
        let owner = format!("data/{name}");
        let images = releases.into_iter().flat_map(DesiredRelease::images);
        context.layers.keep(&owner, images.flat_map(layers::names).collect());
        Self { layers: context.layers.clone(), owner }
    }
}

impl Drop for KeptLayers {
    fn drop(&mut self) {
        self.layers.keep(&self.owner, BTreeSet::new());
    }
}

/// Writes a file that the command of a stand-in may read.
pub(super) fn write_public(path: &Path, text: &str) -> Result<(), DataError> {
    fs::write(path, text)
        .and_then(|()| fs::set_permissions(path, fs::Permissions::from_mode(0o644)))
        .map_err(failed("write", path))
}

/// Gives `spec` a network in which the service's name and the target's address lead to itself.
fn close_network(site: &Site, spec: &mut ShimSpec) -> Result<Option<ClosedNetwork>, DataError> {
    let Isolation::Process(process) = &mut spec.kind else { return Ok(None) };
    let network = ClosedNetwork::create(site.context.host.info.address).map_err(|error| {
        DataError::other(format!("failed to create a network for the restore: {error}"))
    })?;

    let hosts = site.folder().join("job/hosts");
    let machine = nix::unistd::gethostname().unwrap_or_default();
    let line = format!("127.0.0.1 localhost {} {}\n", site.orders.service, machine.display());
    write_public(&hosts, &line)?;
    let files = BTreeMap::from([("/etc/hosts".into(), hosts)]);
    let host_name = Some(machine.to_string_lossy().into_owned());
    process.network = Some(PrivateNetwork { namespace: network.path(), files, host_name });
    Ok(Some(network))
}
