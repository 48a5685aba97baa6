//! Saves and recovers PostgreSQL without a pause, with the programs of its own release. Blocking.
//!
//! A snapshot is a base backup that starts by itself. From its end on, a replication slot makes
//! PostgreSQL keep its WAL until the servers have it. The slot has a limit, so servers that take
//! nothing break the chain, and never fill the database's disk.
//!
//! The service controls its files and its programs. So the programs run only in its confinement,
//! and the agent follows no link in the data.
//!
//! - `base_backup`: packs the files of a running server
//! - `recovery`: replays the WAL on staged files, and sets the password
//! - `wal`: sends the new WAL, and makes restore points
//! - `migrations`: prepares a server for a migration, and sees what that does
//! - `server`: connects to a running server
//! - `cluster`: the files of a data directory
//! - `as_owner`: runs a program as the owner of the data
//! - `lsn`: positions in the WAL, and the files that hold them

mod as_owner;
mod base_backup;
mod cluster;
mod lsn;
mod migrations;
mod recovery;
mod server;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
mod wal;

use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

pub(super) use self::{base_backup::BaseBackup, migrations::Locks, server::Server};
use self::{
    cluster::Cluster,
    recovery::{Password, Recovery},
    server::NotUsable,
    wal::Sender,
};
use super::{
    beside::Beside, directories::Directories, error::DataError, schema::Column, site::Site,
    stand_in::StandIn,
};
use swell_records::data::{FailureKind, Fingerprint, Method, Source, Work};
use swell_sandbox::shim::{Isolation, SECRETS_FOLDER, ShimSecrets, ShimSpec};
use swell_system::error_chain::chain;
use swell_wire::data::{VolumeOrders, VolumeSpec, WalReport};

/// For how long a snapshot waits for a server that is starting.
const START_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// Time between two looks at the WAL. Each costs a connection, and a record on the servers.
const SEND_EVERY: Duration = Duration::from_secs(8);
/// Time between two reports that say the same.
const REPEAT_EVERY: Duration = Duration::from_secs(60);
/// For how long the WAL must have failed before that is reported. A restart takes less.
const FAILURE_LASTS: Duration = Duration::from_secs(60);
/// Failed attempts to send the WAL up to a restore point, after which the job fails.
const MARK_TRIES_MAX: u32 = 4;

/// Whether a volume holds PostgreSQL.
pub(super) enum Found {
    Nothing,
    /// It does, but needs another method, and its WAL is not saved. The text says so, and why.
    Unusable(String),
    Server(Box<Server>),
}

/// Looks for a running PostgreSQL in the present `directories`. Waits briefly if it is starting.
///
/// # Errors
/// If part of the database lies outside the volume, so that no copy of the volume would be whole.
pub(super) fn find(site: &Site, directories: &Directories) -> Result<Found, DataError> {
    let began = Instant::now();
    loop {
        let why = match connect(site, directories) {
            Ok(server) => return Ok(Found::Server(Box::new(server))),
            Err(NotUsable::Absent) => return Ok(Found::Nothing),
            Err(NotUsable::Failed(error)) => return Err(error),
            Err(NotUsable::Starting) if began.elapsed() < START_TIMEOUT => {
                pause(site, RETRY_AFTER)?;
                continue;
            }
            Err(why) => why,
        };
        site.check_wanted()?;
        return Ok(Found::Unusable(format!("PostgreSQL's WAL is not saved: {why}")));
    }
}

/// Stores all `directories` while `server` runs.
pub(super) fn base_backup(
    site: &Site,
    server: &Server,
    directories: &Directories,
) -> Result<BaseBackup, DataError> {
    base_backup::reserve_wal(server, !site.orders.wal.is_empty())?;
    base_backup::take(server, directories, site.owners()?, &site.key, &site.objects)
}

/// Sends the WAL of the volume's open chains until `site` is canceled. Each round asks the servers
/// for the current orders, so this need not be restarted when they change.
pub(super) fn stream_wal(site: &Site) {
    let mut stream = WalStream::default();
    loop {
        let wait = match stream.round(site) {
            Ok(wait) => {
                stream.failing_since = None;
                wait
            }
            Err(error) => {
                stream.note_failure(site, error);
                SEND_EVERY
            }
        };
        if pause(site, wait).is_err() {
            return;
        }
    }
}

/// What [`stream_wal`] remembers between two rounds. None of it decides which bytes are sent.
#[derive(Default)]
struct WalStream {
    server: Option<Server>,
    extended_at: Option<Instant>,
    failing_since: Option<Instant>,
}

impl WalStream {
    /// Sends what is new, and returns the time until the next round.
    fn round(&mut self, site: &Site) -> Result<Duration, DataError> {
        let orders = current_orders(site)?;
        if orders.wal.is_empty() || site.running().is_none() {
            self.server = None;
            return Ok(SEND_EVERY);
        }
        let server = match self.server.take() {
            Some(server) => server,
            None => connect(site, &site.directories()?)?,
        };

        // A base backup needs the WAL from its start on, and has no chain until its job has ended.
        // A job that these orders do not show yet will start after all that their chains hold.
        if !orders.job.is_some_and(|job| matches!(job.work, Work::Snapshot { .. })) {
            wal::release(&server, &orders.wal)?;
        }
        let reports_idle = self.extended_at.is_none_or(|at| at.elapsed() >= REPEAT_EVERY);
        let sent = send(site, &server, &orders.wal, reports_idle)?;
        if sent.has_reported {
            self.extended_at = Some(Instant::now());
        }
        self.server = Some(server);
        Ok(if sent.is_behind { Duration::ZERO } else { SEND_EVERY })
    }

    /// Reports a lost chain at once, and any other failure once it has lasted.
    fn note_failure(&mut self, site: &Site, DataError { kind, why }: DataError) {
        self.extended_at = None;
        let since = *self.failing_since.get_or_insert_with(Instant::now);
        let is_due = kind == FailureKind::WalLost || since.elapsed() >= FAILURE_LASTS;
        if !is_due || site.cancel.is_cancelled() {
            return;
        }
        self.failing_since = None;
        tracing::warn!(deployment = %site.volume.deployment, why, "failed to save the WAL");
        // If the servers do not get this report, they still see that the chain has stopped growing.
        site.report_wal(&WalReport::Failed { kind, why }).ok();
    }
}

/// Makes a restore point, and returns its position once every open chain holds it.
pub(super) fn mark(site: &Site) -> Result<u64, DataError> {
    let server = connect(site, &site.directories()?)?;
    let position = wal::restore_point(&server)?;
    let mut failures = 0;
    loop {
        let chains = current_orders(site)?.wal;
        if chains.is_empty() {
            let why = "no snapshot has an unbroken WAL; take a new one with `swell data snapshot`";
            return Err(DataError::new(FailureKind::WalLost, why));
        }
        // The servers refuse the pieces if the stream of the WAL has extended a chain meanwhile.
        match send(site, &server, &chains, true) {
            Ok(sent) if !sent.is_behind => return Ok(position),
            Ok(_) if chains.iter().all(|(_, end)| *end > position) => return Ok(position),
            Ok(_) => {}
            Err(error) if error.kind == FailureKind::WalLost || failures == MARK_TRIES_MAX => {
                return Err(error);
            }
            Err(_) => failures += 1,
        }
    }
}

/// Lets a person release the locks of a migration by stopping it, if the volume holds PostgreSQL.
pub(super) fn end_abandoned_queries(site: &Site) -> Result<(), DataError> {
    let server = connect_if_present(site, &site.directories()?)?;
    server.as_ref().map_or(Ok(()), migrations::end_abandoned_queries)
}

/// The fingerprint of the PostgreSQL in `directories`. None if they hold none.
pub(super) fn fingerprint(
    site: &Site,
    directories: &Directories,
) -> Result<Option<Fingerprint>, DataError> {
    connect_if_present(site, directories)?.as_ref().map(migrations::fingerprint).transpose()
}

/// The columns of the PostgreSQL in `directories`. None if they hold none.
pub(super) fn columns(
    site: &Site,
    directories: &Directories,
) -> Result<Option<Vec<Column>>, DataError> {
    connect_if_present(site, directories)?.as_ref().map(migrations::columns).transpose()
}

/// Begins to watch the locks of the volume's PostgreSQL. None if it holds none.
pub(super) fn watch_locks(site: &Site) -> Result<Option<Locks>, DataError> {
    connect_if_present(site, &site.directories()?)?.as_ref().map(Locks::watch).transpose()
}

fn connect_if_present(site: &Site, directories: &Directories) -> Result<Option<Server>, DataError> {
    match connect(site, directories) {
        Err(NotUsable::Absent) => Ok(None),
        server => Ok(Some(server?)),
    }
}

/// Makes the PostgreSQL in the `staged` directories ready to start, as `source` says. Does nothing
/// if they hold none, or if they are the unchanged files of a move.
pub(super) fn recover(site: &Site, source: &Source, staged: &Directories) -> Result<(), DataError> {
    let is_base_backup = source.method == Method::BaseBackup;
    if !is_base_backup && !source.sets_password {
        return Ok(());
    }
    let Some(cluster) = recovery::choose(Cluster::all_in(staged), is_base_backup)? else {
        return Ok(());
    };

    let mut stand_in = StandIn::prepare(site, staged)?;
    let password = if source.sets_password && !cluster.has("standby.signal") {
        password_of(&cluster, &stand_in.spec, &stand_in.secrets)
    } else {
        None
    };
    recovery::clean(&cluster)?;
    if !is_base_backup && password.is_none() {
        return Ok(());
    }
    let end = recovery::add_wal(&cluster, &site.key, &site.objects, source)?;

    let beside = stand_in.start_idle()?;
    // Without isolation, the path that the service knows leads to the present data.
    let is_bare = stand_in.spec.kind == Isolation::Bare;
    let folder = if is_bare { &cluster.real } else { &cluster.path };
    let recovery = Recovery { beside: &beside, cluster: &cluster, folder };
    if is_base_backup {
        recovery.replay(source.until, end)?;
    }
    password.map_or(Ok(()), |password| recovery.set_password(&password))
}

/// The password that the official images would give to a new database.
fn password_of(cluster: &Cluster, spec: &ShimSpec, secrets: &ShimSecrets) -> Option<Password> {
    let variable = |name: &str| secrets.env.get(name).or_else(|| spec.env.get(name)).cloned();
    let setting = |name: &str| {
        let in_file = || {
            let path = PathBuf::from(variable(&format!("{name}_FILE"))?);
            let bytes = secrets.files.get(path.strip_prefix(SECRETS_FOLDER).ok()?.to_str()?)?;
            Some(String::from_utf8_lossy(bytes).into_owned())
        };
        // `initdb` reads only the first line.
        let text = variable(name).filter(|text| !text.is_empty()).or_else(in_file)?;
        text.lines().next().filter(|line| !line.is_empty()).map(str::to_owned)
    };
    let role = setting("POSTGRES_USER").or_else(|| cluster.first_superuser())?;
    Some(Password { role, text: setting("POSTGRES_PASSWORD")? })
}

/// Connects to the one server that runs in `directories`.
fn connect(site: &Site, directories: &Directories) -> Result<Server, NotUsable> {
    let clusters = Cluster::all_in(directories);
    let Some(running) = site.running() else {
        return Err(if clusters.is_empty() { NotUsable::Absent } else { NotUsable::Stopped });
    };
    let spec = ShimSpec::read(&running.shim).map_err(|error| DataError::other(chain(&error)))?;
    let places = places_of(&spec, directories);
    let is_in_volume = |path: &Path| places.iter().any(|place| path.starts_with(place));

    let mut started = Vec::new();
    let has_files = !clusters.is_empty();
    for cluster in clusters.into_iter().filter(|cluster| cluster.has("postmaster.pid")) {
        server::check_links(&cluster, is_in_volume)?;
        started.push(cluster);
    }
    let is_expected = spec.env.get("PGDATA").is_some_and(|path| is_in_volume(Path::new(path)));
    match started.pop() {
        Some(_) if !started.is_empty() => Err(NotUsable::Because(
            "the data holds several servers; give each its own service".to_owned(),
        )),
        Some(cluster) => {
            let roles = ["POSTGRES_USER", "PGUSER"].map(|name| spec.env.get(name).cloned());
            let beside = Beside::instance(site, running.shim, &ShimSecrets::default());
            Server::connect(beside, cluster, roles.into_iter().flatten())
        }
        None if is_expected => Err(NotUsable::Starting),
        None if has_files => Err(NotUsable::Stopped),
        None => Err(NotUsable::Absent),
    }
}

/// The paths at which the instance of `spec` sees its data.
fn places_of(spec: &ShimSpec, directories: &Directories) -> Vec<PathBuf> {
    let mut places: Vec<_> = directories.iter().map(|directory| directory.path.clone()).collect();
    if let Isolation::Process(process) = &spec.kind {
        places.extend(process.mounts.keys().map(|place| spec.cwd.join(place)));
    }
    places
}

fn send(
    site: &Site,
    server: &Server,
    chains: &[(u64, u64)],
    reports_idle: bool,
) -> Result<wal::Sent, DataError> {
    let report = |report: &WalReport| site.report_wal(report);
    Sender { server, key: &site.key, objects: &site.objects, report: &report }
        .send(chains, reports_idle)
}

fn current_orders(site: &Site) -> Result<VolumeOrders, DataError> {
    Ok(site.objects.call::<VolumeSpec>("spec", &())?.orders)
}

fn pause(site: &Site, time: Duration) -> Result<(), DataError> {
    site.check_wanted()?;
    site.block_on(async { tokio::time::sleep(time).await })
}
