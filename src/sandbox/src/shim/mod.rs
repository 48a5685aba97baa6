//! `swell shim DIR`: the process that supervises one container or one instance. It has one thread
//! until its command runs, and outlives the process that started it. It is independent of builds,
//! releases and servers: all its input is in `DIR/spec.json`, except for [`ShimSecrets`].
//!
//! The files in `DIR`, all readable only by their owner:
//!
//! | file | meaning |
//! |---|---|
//! | `spec.json` | what to run: [`ShimSpec`] |
//! | `shim.lock` | held while the shim runs, so that a directory never has two shims |
//! | `shim.pid`, `child.pid` | process id and start time ([`ProcessRef`]) of the shim and of the command; the shim's is written before anything is started |
//! | `spool`, `spool.1` | the output with secrets masked, see `sandbox::spool` |
//! | `exit.json` | the [`ExitRecord`], written once and atomically; until then `exit.tmp` reserves its disk space |
//! | `egress.json` | the ledger of a container with a network, written before `exit.json` |
//! | `shim.log` | the shim's own diagnostics, at most 64 KiB |
//! | `cgroup.claimed` | marks that this shim owns the control group, which it has created or is about to create |
//! | `confined` | marks that an instance's namespaces are set up, so that probes may join them |
//! | `layer` | the number of the shim's descriptor for an instance's [`WritableLayer`] |
//! | `secrets` | without isolation: a symlink to the in-memory directory that holds the secrets |
//!
//! SIGTERM or SIGINT makes the shim stop the command gracefully (`stop` in the spec). SIGUSR1 makes
//! it kill the command at once. Both cases end with an exit record. SIGKILL leaves things behind,
//! which [`reap`] removes.
//!
//! Crash points, in the order in which they are passed: `shim::before_pid`, `shim::before_spool`,
//! `shim::before_child`, `shim::after_create` (containers: created, not started),
//! `shim::after_child` (recorded), `shim::after_start`, `shim::on_stop` (stop signal received),
//! `shim::before_kill` (the command ended, leftovers not yet killed), `shim::before_exit_record`,
//! `shim::after_exit_record`, `shim::before_cleanup`, `shim::after_cleanup`.

mod bare;
mod child;
mod container;
mod container_probe;
mod credentials;
mod editable_files;
mod filters;
mod first_data;
mod image_root;
mod image_users;
mod inherited;
mod init;
mod input;
mod kernel_files;
mod layer;
mod layer_ledger;
mod layer_room;
mod oci;
mod output;
mod private_root;
mod process;
mod program;
mod reap;
mod record;
mod root_parts;
mod secrets;
mod spec;
mod step;
mod supervise;

use std::{
    fs::{File, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    process::ExitCode,
};

use nix::{
    fcntl::{Flock, FlockArg},
    sys::prctl,
    unistd,
};

use tracing_subscriber::{
    Layer,
    filter::{LevelFilter, Targets},
    layer::SubscriberExt,
};

pub use self::{
    child::DEFAULT_PATH,
    credentials::is_capability,
    filters::is_system_call,
    image_users::{IMAGE_IDS, ImageUser},
    inherited::ENVIRONMENT,
    input::INPUT_FILE,
    layer::WritableLayer,
    oci::NETWORK_FILES,
    program::NO_SUCH_PROGRAM,
    reap::{ReapError, reap},
    record::{
        CHILD_PID_FILE, EXIT_FILE, ExitRecord, Failure, Outcome, ProcessRef, RecordError,
        SHIM_PID_FILE, boot_id, read_exit, read_process, write_spec,
    },
    secrets::{SECRETS_FOLDER, ShimSecrets},
    spec::{
        Account, BUILD_FOLDERS, Bind, ContainerSpec, ImageSpec, Isolation, Membership,
        PrivateNetwork, ProcessSpec, SPEC_FILE, ServiceImage, ShimSpec, SpecError, StopPolicy,
    },
    step::{MountSource, NEST_MOUNTS, StepMount, StepSpec},
};
use crate::hub::Hub;
use swell_system::error_chain::chain;

/// The line that the shim prints once `shim.pid` is written. The parent process waits for it.
pub const READY_LINE: &str = "ready\n";
/// Maximum size of `shim.log`, in bytes.
const LOG_BYTES_MAX: usize = 64 * 1024;

/// Runs the shim in `dir` to its end. Call it before any thread exists. The exit code is 0 when an
/// exit record was written.
pub fn main(dir: &Path) -> ExitCode {
    match ShimSecrets::from_input()
        .map_err(ShimError::Secrets)
        .and_then(|secrets| Ok((prepare(dir)?, secrets)))
    {
        Ok(((dir, _lock, hub), secrets)) => match run(&dir, &secrets, hub.as_ref()) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                tracing::error!(error = %chain(&error), "shim failed");
                ExitCode::FAILURE
            }
        },
        Err(error) => {
            // Ignore a write error, because the parent may be gone.
            writeln!(io::stdout(), "{}", chain(&error)).ok();
            ExitCode::FAILURE
        }
    }
}

/// `swell shim DIR COMMAND…`: executes `command` beside the instance that runs in `dir`, with the
/// same environment and confinement. Call it before any thread exists, with pipes for output.
/// Returns only on failure.
pub fn join(dir: &Path, command: Vec<String>) -> ExitCode {
    let Err(why) = ShimSpec::read(dir).map_err(|error| chain(&error)).and_then(|spec| {
        let spec = ShimSpec { command, ..spec };
        match &spec.kind {
            Isolation::Process(process) => process::join(dir, &spec, process),
            Isolation::Bare => child::execute(&spec, &bare::environment(dir, &spec)),
            Isolation::Container(ContainerSpec { step: Some(step), .. }) => {
                container_probe::join(dir, &spec, step)
            }
            Isolation::Container(_) => {
                Err("running another command inside a build container is not supported".to_owned())
            }
        }
    });
    writeln!(io::stderr(), "{why}").ok();
    ExitCode::FAILURE
}

/// Why a shim failed before it was ready. Later failures go into the exit record.
#[derive(Debug, thiserror::Error)]
pub enum ShimError {
    /// The directory is missing or unreadable.
    #[error("failed to open the shim directory {}", .0.display())]
    Folder(PathBuf, #[source] io::Error),
    /// Standard input is a file, but does not contain valid secrets.
    #[error("failed to read secrets from standard input")]
    Secrets(#[source] io::Error),
    /// Another shim is running in the directory.
    #[error("another shim runs in {}; adopt it instead of starting a second", .0.display())]
    Locked(PathBuf),
    /// A shim ran here before.
    #[error("the shim directory {} was used before; clean it up and start in a fresh directory", .0.display())]
    Used(PathBuf),
    /// The instance's network namespace is gone, or the shim may not enter it.
    #[error("failed to enter the instance's private network")]
    Network(#[source] io::Error),
    /// Detaching from the parent failed.
    #[error("failed to detach from the parent process")]
    Detach(#[source] nix::Error),
    /// The record could not be written.
    #[error(transparent)]
    Record(#[from] RecordError),
}

/// Does all setup up to printing `ready`. After that, the shim no longer depends on its parent.
fn prepare(dir: &Path) -> Result<(PathBuf, Flock<File>, Option<Hub>), ShimError> {
    let dir = dir.canonicalize().map_err(|source| ShimError::Folder(dir.to_owned(), source))?;
    let folder_error = |source| ShimError::Folder(dir.clone(), source);
    let lock = OpenOptions::new()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(dir.join("shim.lock"))
        .map_err(folder_error)?;

    let lock = Flock::lock(lock, FlockArg::LockExclusiveNonblock)
        .map_err(|_| ShimError::Locked(dir.clone()))?;
    if dir.join(SHIM_PID_FILE).exists() || dir.join(EXIT_FILE).exists() {
        return Err(ShimError::Used(dir));
    }

    let log = OpenOptions::new()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(dir.join("shim.log"))
        .map_err(folder_error)?;
    log_to(log);

    // EPERM means that the shim already leads a process group, as when a shell starts it.
    unistd::setsid()
        .or_else(|errno| if errno == nix::Error::EPERM { Ok(unistd::getpid()) } else { Err(errno) })
        .map_err(ShimError::Detach)?;

    // Set the name, because a process executed as /proc/self/exe would be listed as `exe`.
    prctl::set_name(c"swell-shim").map_err(ShimError::Detach)?;
    prctl::set_child_subreaper(true).map_err(ShimError::Detach)?;
    unistd::chdir("/").map_err(ShimError::Detach)?;
    supervise::block_signals().map_err(ShimError::Detach)?;
    process::enter_network(&dir).map_err(ShimError::Network)?;
    let hub = container::open_hub(&dir).map_err(ShimError::Network)?;
    record::reserve(&dir)?;
    swell_system::crash::point("shim::before_pid");
    record::write_process(&dir.join(SHIM_PID_FILE), unistd::getpid())?;
    io::stdout().write_all(READY_LINE.as_bytes()).and_then(|()| io::stdout().flush()).ok();
    detach_stdio().map_err(ShimError::Detach)?;
    Ok((dir, lock, hub))
}

/// Runs the command and cleans up. From here on, every failure goes into the exit record.
fn run(dir: &Path, secrets: &ShimSecrets, hub: Option<&Hub>) -> Result<(), RecordError> {
    let record = match ShimSpec::read(dir) {
        Ok(spec) => supervise::run(dir, &spec, secrets, hub),
        Err(error) => ExitRecord::not_started(Failure {
            what: "read spec.json".to_owned(),
            why: chain(&error),
            way_out: "this is a defect of the program that wrote spec.json; keep the directory and report it".to_owned(),
        }),
    };

    swell_system::crash::point("shim::before_exit_record");
    let written = record.write(dir);
    swell_system::crash::point("shim::after_exit_record");
    // Clean up even if the exit record could not be written.
    if let Err(error) = reap::clean(dir) {
        tracing::error!(error = %chain(&error), "failed to remove what is left, reaping tries again");
    }
    swell_system::crash::point("shim::after_cleanup");
    written
}

fn detach_stdio() -> nix::Result<()> {
    let null =
        nix::fcntl::open("/dev/null", nix::fcntl::OFlag::O_RDWR, nix::sys::stat::Mode::empty())?;
    unistd::dup2_stdin(&null)?;
    unistd::dup2_stdout(&null)?;
    unistd::dup2_stderr(&null)?;
    Ok(())
}

/// Sends warnings from the shim and from libcontainer to `file`, up to the log's size limit.
fn log_to(file: File) {
    let writer = std::sync::Mutex::new(BoundedLog { file, left: LOG_BYTES_MAX });
    // libcgroups warns of each controller that this machine lacks.
    let wanted = Targets::new()
        .with_default(LevelFilter::WARN)
        .with_target("libcgroups", LevelFilter::ERROR);
    let layer =
        tracing_subscriber::fmt::layer().with_writer(writer).with_ansi(false).with_filter(wanted);
    let subscriber = tracing_subscriber::registry().with(layer);
    // This fails only if main is called twice in one process, which only a test does.
    tracing::subscriber::set_global_default(subscriber).ok();
}

struct BoundedLog {
    file: File,
    left: usize,
}

impl Write for BoundedLog {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if bytes.len() <= self.left {
            self.left -= bytes.len();
            self.file.write_all(bytes)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
