//! Packs the files of a running server. They change meanwhile, so the snapshot also gets the WAL of
//! that time, and the `backup_label` that makes PostgreSQL replay it at its first start.

use std::{
    io::Write,
    path::Path,
    time::{Duration, Instant},
};

use super::{
    cluster::Cluster,
    lsn,
    server::{SLOT, Server, Session, number, unexpected},
    wal::{self, IS_INTACT},
};
use crate::data::{
    directories::Directories,
    error::{DataError, failed},
};
use swell_snapshots::{
    DataKey, Objects,
    stream::{Stream, Writer},
    tree::{Options, Owners, Packer},
};
use swell_system::disk_space;

/// The longest time that a base backup may take.
const TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// The range of the limit that we set for the WAL that slots keep, in MiB. Within it, the limit is
/// a quarter of the free space.
const KEPT_MIB_MIN: u64 = 32;
const KEPT_MIB_MAX: u64 = 8 << 10;
/// How often a new setting is checked for, at intervals of 0.1 seconds.
const RELOAD_CHECKS_MAX: u32 = 50;
/// Directories whose files belong only to the running server.
const EMPTIED: [&str; 7] = [
    "pg_dynshmem",
    "pg_notify",
    "pg_replslot",
    "pg_serial",
    "pg_snapshots",
    "pg_stat_tmp",
    "pg_subtrans",
];
/// The beginnings of the names of temporary files, in any directory of the cluster.
const TEMPORARY: [&str; 3] = ["pgsql_tmp", "pg_internal.init", ".s.PGSQL."];
/// Files that describe the running server or another backup.
const LEFT_OUT: [&str; 4] = ["postmaster.pid", "backup_label", "backup_manifest", "tablespace_map"];
const CONTROL_FILE: &str = "global/pg_control";

/// A stored base backup.
pub(crate) struct BaseBackup {
    pub stream: Stream,
    /// The moment that it shows.
    pub at: Instant,
    /// The position of the first byte of WAL that it does not contain.
    pub wal_start: u64,
}

/// Makes the server keep its WAL from now on, up to a limit. Unless the slot `has_chains` that need
/// it, it starts anew, because an old one may be about to reach that limit.
pub(super) fn reserve_wal(server: &Server, has_chains: bool) -> Result<(), DataError> {
    let mut session = server.session(Duration::from_secs(60))?;
    limit_slots(&mut session, &server.cluster)?;
    let [_] = session.ask(&format!(
        "SELECT count(pg_drop_replication_slot(slot_name)) FROM pg_replication_slots
        WHERE slot_name = '{SLOT}' AND ({has_chains} AND {IS_INTACT}) IS NOT TRUE"
    ))?;
    let [_] = session.ask_last(&format!(
        "SELECT count(pg_create_physical_replication_slot('{SLOT}', true))
        WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = '{SLOT}')"
    ))?;
    Ok(())
}

/// Sets `max_slot_wal_keep_size`, unless it has a value that fits on the disk.
fn limit_slots(session: &mut Session, cluster: &Cluster) -> Result<(), DataError> {
    const SETTING: &str = "FROM pg_settings WHERE name = 'max_slot_wal_keep_size'";
    let space = disk_space::of(&cluster.real).map_err(failed("measure", &cluster.real))?;
    let free_mib = space.available >> 20;
    let [present] = session.ask(&format!("SELECT setting {SETTING}"))?;
    let present = u64::try_from(number::<i64>(&present)?).ok();
    if present.is_some_and(|mib| mib <= free_mib.max(KEPT_MIB_MIN)) {
        return Ok(());
    }

    let limit = (free_mib / 4).clamp(KEPT_MIB_MIN, KEPT_MIB_MAX);
    let [_] = session.ask(&format!(
        "ALTER SYSTEM SET max_slot_wal_keep_size = '{limit}MB'; SELECT pg_reload_conf()"
    ))?;
    for _ in 0..RELOAD_CHECKS_MAX {
        let [is_limited] = session.ask(&format!("SELECT setting <> '-1' {SETTING}"))?;
        if is_limited == "t" {
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    Err(DataError::other(
        "PostgreSQL did not apply a limit for `max_slot_wal_keep_size`; look in its log for an \
         error in its configuration",
    ))
}

/// Stores `directories`, of which one holds the cluster of `server`.
pub(super) fn take(
    server: &Server,
    directories: &Directories,
    owners: Owners,
    key: &DataKey,
    objects: &dyn Objects,
) -> Result<BaseBackup, DataError> {
    let cluster = &server.cluster;
    let mut session = server.session(TIMEOUT)?;
    let start = begin(&mut session, cluster.version)?;

    let mut writer = Writer::new(key, objects);
    let mut packer = Packer::new(&mut writer, owners);
    for directory in directories.iter() {
        let below = cluster.real.strip_prefix(&directory.real).ok();
        let skip = |path: &Path| {
            below.and_then(|below| path.strip_prefix(below).ok()).is_some_and(is_left_out)
        };
        packer.add(&directory.name, &directory.real, Options { is_live: true, skip: &skip })?;
    }
    add_file(&mut packer, cluster, CONTROL_FILE, &read_control(cluster)?)?;

    let end = finish(session, cluster.version)?;
    let at = Instant::now();
    add_file(&mut packer, cluster, "backup_label", &end.label)?;
    let wal_start = add_wal(&mut packer, server, start, &end)?;
    packer.finish()?;
    Ok(BaseBackup { stream: writer.finish()?, at, wal_start })
}

/// What the server says at the end of a backup.
struct End {
    position: u64,
    timeline: u32,
    label: Vec<u8>,
}

/// Starts the backup with a quick checkpoint, and returns the position from which it needs the WAL.
/// The server abandons the backup if the session ends.
fn begin(session: &mut Session, version: u32) -> Result<u64, DataError> {
    let [_] = session.ask(
        "SELECT count(set_config(name, '0', false)) FROM pg_settings
        WHERE name IN ('idle_session_timeout', 'transaction_timeout')",
    )?;
    let [start] = session.ask(&match version {
        ..15 => format!("SELECT pg_start_backup('{SLOT}', true, false)"),
        15.. => format!("SELECT pg_backup_start('{SLOT}', true)"),
    })?;
    lsn::parse(&start).ok_or_else(unexpected)
}

fn finish(session: Session, version: u32) -> Result<End, DataError> {
    let stop = if version < 15 { "pg_stop_backup(false, false)" } else { "pg_backup_stop(false)" };
    let [position, timeline, label, has_tablespaces] = session.ask_last(&format!(
        "SELECT lsn, left(pg_walfile_name(lsn), 8), encode(convert_to(labelfile, 'UTF8'), 'hex'),
            coalesce(spcmapfile, '') <> ''
        FROM {stop}"
    ))?;
    if has_tablespaces == "t" {
        return Err(DataError::other("a tablespace was created during the snapshot; take another"));
    }
    Ok(End {
        position: lsn::parse(&position).ok_or_else(unexpected)?,
        timeline: u32::from_str_radix(&timeline, 16).map_err(|_| unexpected())?,
        label: hex::decode(label).map_err(|_| unexpected())?,
    })
}

/// Adds the segments from `start` to the backup's `end`, and returns the position after them. They
/// are all complete, because the server begins a new segment when a backup ends.
fn add_wal(
    packer: &mut Packer<impl Write>,
    server: &Server,
    start: u64,
    end: &End,
) -> Result<u64, DataError> {
    let segments = server.segments;
    let mut position = segments.start_of(start);
    while position < end.position {
        // No chain is lost with these segments, so the failure is of no particular kind.
        let bytes = wal::read(server, end.timeline, position, segments.bytes())
            .map_err(|error| DataError::other(error.why))?;
        add_file(packer, &server.cluster, &segments.path_of(end.timeline, position), &bytes)?;
        position = position.checked_add(segments.bytes()).ok_or_else(unexpected)?;
    }
    Ok(position)
}

fn add_file(
    packer: &mut Packer<impl Write>,
    cluster: &Cluster,
    path: &str,
    bytes: &[u8],
) -> Result<(), DataError> {
    Ok(packer.add_file(cluster.name.join(path), bytes, &cluster.metadata()?)?)
}

/// Reads the control file until two reads agree. The server overwrites it in place, and no WAL can
/// repair a torn copy of it.
fn read_control(cluster: &Cluster) -> Result<Vec<u8>, DataError> {
    let path = cluster.real.join(CONTROL_FILE);
    let read = || cluster.read(CONTROL_FILE).map_err(failed("read", &path));
    for _ in 0..10 {
        let bytes = read()?;
        if bytes == read()? {
            return Ok(bytes);
        }
    }
    Err(DataError::other(format!("{} changes too often to be copied", path.display())))
}

/// Whether the walk leaves out the entry at `path` in the cluster.
fn is_left_out(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let parent = path.parent().and_then(Path::to_str).unwrap_or_default();
    match parent {
        "" if LEFT_OUT.contains(&name) => true,
        "pg_wal" => !name.ends_with(".history") && !matches!(name, "archive_status" | "summaries"),
        "pg_wal/archive_status" | "pg_wal/summaries" => true,
        _ if EMPTIED.contains(&parent) || path == Path::new(CONTROL_FILE) => true,
        _ => TEMPORARY.iter().any(|start| name.starts_with(start)),
    }
}
