//! Runs the volume's release on staged directories, while the real instance may still serve the
//! present ones. It is confined like that instance, but has a network that leads nowhere. Blocking.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream},
    os::unix::fs::{DirBuilderExt as _, PermissionsExt as _},
    path::PathBuf,
    time::{Duration, Instant},
};

use nix::{sys::stat::Mode, unistd::mkfifo};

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
    processes::{launch::Launch, probe::Question},
    state::{journal::Instance, layers},
};
use swell_pipeline_file::Port;
use swell_records::task::Input;
use swell_sandbox::{
    runtime::{self, ShimHandle, ShimStatus},
    shim::{INPUT_FILE, Isolation, Outcome, PrivateNetwork, ShimSecrets, ShimSpec, reap},
    spool::SpoolReader,
};
use swell_system::error_chain::chain;
use swell_values::units::Millis;

/// After this long the shim ends by itself, even if no agent ever returns to end it.
const TIME_LIMIT: Millis = Millis::from_secs(24 * 3600);
/// The least time that the service gets to become ready, and to stop. It has to create its files
/// first, and to write all rows at the end.
const TIMEOUT_MIN: Millis = Millis::from_secs(300);
const PROBE_EVERY: Duration = Duration::from_millis(250);
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// The first number for ports that the target would choose. All are free in this network.
const FIRST_PORT: u16 = 20_000;

/// A release that is ready to run on staged directories. Dropping it kills all that it started.
pub(super) struct StandIn<'s> {
    site: &'s Site,
    pub instance: Instance,
    pub spec: ShimSpec,
    pub secrets: ShimSecrets,
    launch: Launch,
    staged: Vec<PathBuf>,
    /// None without isolation.
    network: Option<ClosedNetwork>,
    handle: Option<ShimHandle>,
    /// The writing end of an idle command's input.
    lifeline: Option<File>,
    _layers: KeptLayers<'s>,
}

impl<'s> StandIn<'s> {
    /// Fetches the release and its secrets, and builds the parameters of the shim.
    pub fn prepare(site: &'s Site, staged: &Directories) -> Result<Self, DataError> {
        let context = &site.context;
        let mut instance = site.instance()?;
        instance.ports = (FIRST_PORT..)
            .zip(&instance.settings.settings.ports)
            .map(|(free, (name, port))| match port {
                Port::Fixed(number) => (name.clone(), *number),
                _ => (name.clone(), free),
            })
            .collect();

        let kept = KeptLayers::new(site);
        let release = fetch_release(site)?;
        let launch = Launch::of(&site.volume.deployment, &instance, &release, &context.host)?;
        let mut spec = launch.spec(site.isolation_on(staged, &release, &instance)?);
        spec.cgroup += &format!("-staged-{}", site.volume.id);
        spec.time_limit = Some(TIME_LIMIT);
        spec.stop.timeout = spec.stop.timeout.max(TIMEOUT_MIN);
        let network = close_network(site, &mut spec)?;

        let secrets = site.secrets(&instance)?;
        Ok(Self {
            site,
            instance,
            spec,
            secrets,
            launch,
            staged: staged.iter().map(|directory| directory.real.clone()).collect(),
            network,
            handle: None,
            lifeline: None,
            _layers: kept,
        })
    }

    /// Starts only the confinement. Its command waits for input from this process, so it ends if
    /// the agent dies, and the shim then kills whatever runs beside it.
    pub fn start_idle(&mut self) -> Result<Beside, DataError> {
        let shim = shim_of(self.site);
        let input = shim.join(INPUT_FILE);
        let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(&shim);
        made.map_err(failed("create", &shim))?;
        mkfifo(&input, Mode::S_IRUSR | Mode::S_IWUSR).map_err(failed("create", &input))?;
        let lifeline = File::options().read(true).write(true).open(&input);
        self.lifeline = Some(lifeline.map_err(failed("open", &input))?);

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
        let ended = self.site.block_on(handle.wait())?;
        let record = ended.map_err(|error| DataError::other(chain(&error)))?;
        let killed = Outcome::Signaled(nix::sys::signal::Signal::SIGKILL as i32);
        if record.is_none_or(|record| record.outcome == killed || record.oom_killed) {
            return Err(self.failure("was killed before it had stopped; check its `stop.signal`"));
        }
        Ok(())
    }

    fn start(&mut self) -> Result<Beside, DataError> {
        let shim = shim_of(self.site);
        let runtime = &self.site.context.runtime;
        // This is not canceled, because a shim that is still starting could not be found and ended.
        let started = runtime.start_with_secrets(&shim, &self.spec, &self.secrets);
        let handle = self.site.objects.runtime.block_on(started);
        self.handle = Some(handle.map_err(|error| DataError::other(chain(&error)))?);
        Ok(Beside::instance(self.site, shim, &self.secrets).guarding(self.staged.clone()))
    }

    /// Waits until `check` passes. Its error says what is missing.
    fn wait_until(&self, check: impl Fn() -> Result<(), String>) -> Result<(), DataError> {
        let timeout = self.instance.settings.settings.health.start_timeout.max(TIMEOUT_MIN);
        let began = Instant::now();
        loop {
            self.site.check_wanted()?;
            self.check_running()?;
            let Err(missing) = check() else { return Ok(()) };
            if began.elapsed() > timeout.as_duration() {
                return Err(self.failure(&format!("was not ready within {timeout} ({missing})")));
            }
            std::thread::sleep(PROBE_EVERY);
        }
    }

    /// Runs the service's probe from inside its network.
    fn probe(&self, began: Instant) -> Result<(), String> {
        let Some(network) = &self.network else { return Ok(()) };
        let Context { host, runtime, .. } = &*self.site.context;
        let shim = shim_of(self.site);
        let min_healthy = self.instance.settings.settings.health.min_healthy.as_duration();
        let probed = network.enter(|| {
            let address = self.listening_address(host.info.address)?;
            let question = Question::of(&self.instance, address, &self.launch, runtime, &shim);
            if matches!(question, Question::Alive) && began.elapsed() < min_healthy {
                return Err(io::Error::other("it has only just started"));
            }
            // The threads of the agent's own runtime are not in this network.
            let here = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            here.block_on(question.ask(PROBE_TIMEOUT)).map_err(io::Error::other)
        });
        probed.map_err(|error| error.to_string())
    }

    /// The address at which the service has opened one of its ports, if it has any. Entry points
    /// create a database with a temporary server, which opens none but may pass a probe's command.
    fn listening_address(&self, of_target: IpAddr) -> io::Result<IpAddr> {
        let loopback = IpAddr::from(Ipv4Addr::LOCALHOST);
        let ports = &self.instance.ports;
        if ports.is_empty() {
            return Ok(loopback);
        }
        let accepts = |address, port| {
            TcpStream::connect_timeout(&SocketAddr::new(address, port), PROBE_EVERY).is_ok()
        };
        [loopback, of_target]
            .into_iter()
            .find(|address| ports.values().any(|port| accepts(*address, *port)))
            .ok_or_else(|| io::Error::other("it has opened none of its ports"))
    }

    fn check_running(&self) -> Result<(), DataError> {
        let status = runtime::status_now(&shim_of(self.site));
        match status.map_err(|error| DataError::other(chain(&error)))? {
            ShimStatus::Running(_) => Ok(()),
            ShimStatus::Exited(record) => Err(self.failure(&match record.outcome {
                Outcome::Failed(failure) => format!("did not start: {}", failure.why),
                Outcome::Exited(status) => format!("exited with status {status}"),
                Outcome::Signaled(signal) => format!("was killed by signal {signal}"),
            })),
            ShimStatus::NotStarted | ShimStatus::Vanished => Err(self.failure("was killed")),
        }
    }

    fn failure(&self, did: &str) -> DataError {
        let service = &self.instance.service;
        let output = quote_end(&self.output());
        DataError::other(format!("on the restored data, service {service} {did}{output}"))
    }

    /// The end of the command's output, in which the shim has masked the secrets.
    fn output(&self) -> Vec<u8> {
        let Ok(mut reader) = SpoolReader::open_tail(&shim_of(self.site), 1024) else {
            return Vec::new();
        };
        let frames = std::iter::from_fn(|| reader.next_frame().ok().flatten());
        frames.take(1024).flat_map(|frame| frame.bytes).collect()
    }
}

impl Drop for StandIn<'_> {
    fn drop(&mut self) {
        // A shim's directory serves only once, and the job may need another stand-in.
        let shim = shim_of(self.site);
        let reaped = reap(&shim).map_err(|error| DataError::other(chain(&error)));
        if let Err(error) = reaped.and_then(|()| remove(&shim)) {
            tracing::error!(%error, "failed to end a command on staged data");
        }
    }
}

/// Keeps the layers of the release's images on this target while it exists.
struct KeptLayers<'s>(&'s Site);

impl<'s> KeptLayers<'s> {
    fn new(site: &'s Site) -> Self {
        let kept = Self(site);
        kept.set(site.orders.release.images().flat_map(layers::names).collect());
        kept
    }

    fn set(&self, names: BTreeSet<String>) {
        self.0.context.layers.keep(&format!("volume/{}", self.0.volume.id), names);
    }
}

impl Drop for KeptLayers<'_> {
    fn drop(&mut self) {
        self.set(BTreeSet::new());
    }
}

fn shim_of(site: &Site) -> PathBuf {
    site.folder().join("job/shim")
}

/// Unpacks the release for this job alone, because the deployment may remove its own copy.
fn fetch_release(site: &Site) -> Result<PathBuf, DataError> {
    let Context { distributor, layers, .. } = &*site.context;
    let job = site.folder().join("job");
    fs::create_dir_all(&job).map_err(failed("create", &job))?;
    let folder = job.join("release");
    let release = &site.orders.release;
    let delivered = deliver(distributor, layers, release, folder.clone(), &site.cancel);
    site.block_on(delivered)?.map_err(|error| {
        let name = &release.release;
        DataError::other(format!(
            "failed to fetch release {name}: {}; {}",
            error.reason, error.hint
        ))
    })?;
    Ok(folder)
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
    fs::write(&hosts, line)
        .and_then(|()| fs::set_permissions(&hosts, fs::Permissions::from_mode(0o644)))
        .map_err(failed("write", &hosts))?;
    let files = BTreeMap::from([("/etc/hosts".into(), hosts)]);
    let host_name = Some(machine.to_string_lossy().into_owned());
    process.network = Some(PrivateNetwork { namespace: network.path(), files, host_name });
    Ok(Some(network))
}
