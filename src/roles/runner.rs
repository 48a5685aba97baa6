//! `swell runner`: runs builds on this machine, for the servers that it connects to.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Result, anyhow};
use swell_git::{GitSettings, Mirrors};
use swell_records::build::Resources;
use swell_runner::{
    AttemptsOptions, FETCH_TIMEOUT,
    scale_hook::ScaleHook,
    service::{self, Membership, RunnerError},
};
use swell_sandbox::{isolation, runtime::ShimRuntime};
use swell_values::units::ByteSize;
use swell_wire::build::{caps::BuildCaps, network::NetworkSettings};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::{
    lock_folder, machine::Machine, memory, misconfigured, open_files_max, private_folder,
    remove_unused_mirrors,
};

/// How long to wait for the runner of a killed server to release the data directory. `LOCK_EVERY`
/// is the polling interval.
const LOCK_WITHIN: Duration = Duration::from_secs(3);
const LOCK_EVERY: Duration = Duration::from_millis(50);

/// Options of a runner.
pub struct Options {
    /// Directory for attempts and git mirrors. Only one runner at a time may use it.
    pub data: PathBuf,
    /// Sources that this runner fetches from.
    pub git: GitSettings,
    pub machine: Machine,
    /// Capacity offered to the scheduler.
    pub resources: Resources,
    pub scale_hook: Option<ScaleHook>,
    /// Upper limits on a build's resources, regardless of what it requests.
    pub caps: BuildCaps,
    /// Upper limit on the hosts that builds may reach, and the site's CA and proxy.
    pub network: NetworkSettings,
    /// Run builds as plain processes where this machine forbids namespaces; only for `swell dev`.
    pub allow_unisolated: bool,
}

/// Runs a runner until `stop`. Phases that it started keep running.
pub async fn run(options: Options, stop: CancellationToken) -> Result<()> {
    let Options { data, git, machine, resources, scale_hook, caps, network, allow_unisolated } =
        options;
    if let Some(path) = &network.ca_file {
        let wrong =
            |error| misconfigured(anyhow!("[network]: ca_file {}: {error}", path.display()));
        swell_runner::read_site_ca(path).map_err(wrong)?;
    }

    open_files_max();
    private_folder(&data)?;
    lock_until_exit(&data).await?;
    let isolation = probe_isolation(allow_unisolated).await?;
    let git = GitSettings { ca_file: git.ca_file.or_else(|| network.ca_file.clone()), ..git };
    let mirrors = Mirrors::open(data.join("mirrors"))
        .await?
        .with_settings(&git)
        .map_err(|error| misconfigured(error.into()))?;
    tokio::spawn(remove_unused_mirrors(mirrors.clone(), stop.clone()));

    let attempts = AttemptsOptions {
        data_dir: data,
        shim: ShimRuntime::default(),
        isolation,
        allow_unisolated,
        network,
        caps,
        fetch_timeout: FETCH_TIMEOUT,
    };

    let is_once = machine.is_once();
    let Some(servers) = stop.run_until_cancelled(machine.servers()).await.transpose()? else {
        return Ok(());
    };
    service::run(Membership { servers, resources, scale_hook, is_once }, attempts, mirrors, stop)
        .await
        .map_err(|error| match error {
            RunnerError::Token(_) => misconfigured(error.into()),
            error => error.into(),
        })
}

/// Locks the data directory until the process exits, because disk work continues briefly after the
/// role has returned.
async fn lock_until_exit(data: &Path) -> Result<()> {
    let deadline = Instant::now() + LOCK_WITHIN;
    loop {
        match lock_folder(data, "runner") {
            Err(_) if Instant::now() < deadline => sleep(LOCK_EVERY).await,
            locked => return locked.map(std::mem::forget),
        }
    }
}

async fn probe_isolation(allow_unisolated: bool) -> Result<isolation::Level> {
    let report = tokio::task::spawn_blocking(isolation::probe).await?;
    if let isolation::Level::None { why } = &report.level {
        if !allow_unisolated {
            let fixes: Vec<&str> = report
                .checks
                .iter()
                .filter(|check| check.required)
                .filter_map(|check| check.fix.as_deref())
                .collect();
            let fixes = fixes.join("; ");
            let error = anyhow!(
                "builds cannot be isolated on this machine ({why}): {fixes}; `swell doctor` shows every check"
            );
            return Err(misconfigured(error));
        }
        tracing::warn!(
            why,
            "BUILDS ARE NOT ISOLATED: they run as plain processes of this user and can read and change what it can"
        );
    }
    Ok(report.level)
}

/// The default capacity for builds: all CPUs, and three quarters of the memory.
pub fn default_capacity() -> Resources {
    let cpus = std::thread::available_parallelism().map_or(1, std::num::NonZero::get) as u32;
    Resources { cpu_millis: cpus * 1000, memory: ByteSize(memory() / 4 * 3) }
}
