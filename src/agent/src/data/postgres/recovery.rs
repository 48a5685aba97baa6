//! Turns staged files into a cluster that starts as usual. PostgreSQL runs in single-user mode,
//! which admits no client, and gets its settings as arguments, so that none stays behind.

use std::{
    io,
    os::unix::fs::{MetadataExt as _, fchown},
    path::Path,
    time::Duration,
};

use nix::{
    errno::Errno,
    fcntl::{OFlag, openat},
    sys::stat::Mode,
    unistd::{UnlinkatFlags, unlinkat},
};

use super::{
    cluster::Cluster,
    lsn::{self, SegmentSize},
    server::SLOT,
};
use crate::data::{
    beside::Beside,
    error::{DataError, failed},
};
use swell_records::data::{FailureKind, Source, Until};
use swell_snapshots::{DataKey, Objects, wal};
use swell_system::{disk_space::check_space, files::short_path};
use swell_values::units::Timestamp;

/// The longest time for one run of PostgreSQL.
const TIMEOUT: Duration = Duration::from_secs(12 * 3600);
/// The size of a page of the WAL. The server flushes whole pages, or up to the end of a record.
const PAGE_BYTES: u64 = 8192;
/// The longest record that is expected to be cut off at the end of a chain.
const CUT_RECORD_BYTES_MAX: u64 = 1 << 20;

/// Settings that override the database's own in every run.
const SETTINGS: [&str; 23] = [
    // The real instance may use its memory at the same time.
    "shared_buffers=64MB",
    "huge_pages=off",
    "hot_standby=off",
    // Nothing leaves this run, and it waits for nobody.
    "archive_cleanup_command=",
    "recovery_end_command=",
    "synchronous_standby_names=",
    "default_transaction_read_only=off",
    "exit_on_error=on",
    // The log is read below, and must not quote the password.
    "lc_messages=C",
    "log_destination=stderr",
    "log_line_prefix=",
    "log_min_messages=warning",
    "log_statement=none",
    "log_min_error_statement=panic",
    "log_min_duration_statement=-1",
    // When this command fails, PostgreSQL takes the file from `pg_wal`.
    "restore_command=exit 1",
    "recovery_target_action=promote",
    "recovery_target_timeline=current",
    // An earlier restore by hand may have left a target in the configuration.
    "recovery_target=",
    "recovery_target_lsn=",
    "recovery_target_name=",
    "recovery_target_time=",
    "recovery_target_xid=",
];

/// A role with the password that it must have. It has no `Debug`, because of that password.
pub(super) struct Password {
    pub role: String,
    pub text: String,
}

/// Picks the cluster that a snapshot is about. Others are copies, or those of an older version.
pub(super) fn choose(
    mut clusters: Vec<Cluster>,
    is_base_backup: bool,
) -> Result<Option<Cluster>, DataError> {
    if !is_base_backup {
        let rank = |it: &Cluster| (it.has("postmaster.pid"), it.has("postmaster.opts"), it.version);
        // Of equal ones the last is taken, and the first is the outermost.
        return Ok(clusters.into_iter().rev().max_by_key(rank));
    }
    let label = format!("\nLABEL: {SLOT}\n");
    clusters.retain(|it| it.text("backup_label").is_ok_and(|text| text.contains(&label)));
    let first = clusters.into_iter().next();
    first.map(Some).ok_or_else(|| damaged("the snapshot holds no base backup of PostgreSQL"))
}

/// Removes what belonged to the server of which `cluster` is a copy: its lock, and our slot.
pub(super) fn clean(cluster: &Cluster) -> Result<(), DataError> {
    let slot = format!("pg_replslot/{SLOT}");
    let remove = |folder: &str, name: &str, flags| {
        let removed = cluster.folder(folder).and_then(|it| Ok(unlinkat(it, name, flags)?));
        match removed {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            _ => removed.map_err(failed("remove", &cluster.real.join(folder).join(name))),
        }
    };
    remove(".", "postmaster.pid", UnlinkatFlags::NoRemoveDir)?;
    remove(&slot, "state", UnlinkatFlags::NoRemoveDir)?;
    remove(&slot, "state.tmp", UnlinkatFlags::NoRemoveDir)?;
    remove("pg_replslot", SLOT, UnlinkatFlags::RemoveDir)
}

/// Puts the chain of `source` into `pg_wal` if it is to be replayed, and returns where it ends.
/// Nothing may run on the files meanwhile.
pub(super) fn add_wal(
    cluster: &Cluster,
    key: &DataKey,
    objects: &dyn Objects,
    source: &Source,
) -> Result<Option<u64>, DataError> {
    if source.wal.is_none() || source.until == Until::Snapshot {
        return Ok(None);
    }
    let mut bytes = 0_u64;
    let mut end = None;
    wal::for_each_piece(key, objects, source.wal, |piece| {
        bytes = bytes.saturating_add(piece.bytes.into());
        end = piece.start.checked_add(piece.bytes.into());
        Ok(())
    })?;
    let segments = segment_size(cluster)
        .ok_or_else(|| damaged("the base backup lacks the WAL that it needs"))?;
    check_space(&cluster.real, bytes.saturating_add(2 * segments.bytes()))?;
    let written = cluster.folder("pg_wal").and_then(|folder| {
        wal::write_files(key, objects, source.wal, &short_path(&folder, "."), segments.bytes())
    });
    written.map_err(failed("write the WAL to", &cluster.real))?;
    Ok(end)
}

fn segment_size(cluster: &Cluster) -> Option<SegmentSize> {
    let name = cluster.list("pg_wal").ok()?.into_iter().find(|name| lsn::is_segment(name))?;
    SegmentSize::new(cluster.file(&format!("pg_wal/{name}")).ok()?.metadata().ok()?.len())
}

/// A staged cluster, and the confinement in which its programs run.
pub(super) struct Recovery<'a> {
    pub beside: &'a Beside,
    pub cluster: &'a Cluster,
    /// The path of the cluster in that confinement.
    pub folder: &'a Path,
}

/// A run of PostgreSQL that failed.
struct Failed {
    error: DataError,
    log: String,
}

impl Recovery<'_> {
    /// Replays the WAL of a base backup, whose chain ends at `end`, and starts a new timeline.
    pub fn replay(&self, until: Until, end: Option<u64>) -> Result<(), DataError> {
        const CONSISTENT: &str = "recovery_target=immediate";
        self.ask_for_recovery().map_err(failed("write to", &self.cluster.real))?;
        let target = match until {
            Until::End => return self.replay_all(end),
            Until::Snapshot => vec![CONSISTENT.to_owned()],
            Until::Time(time) => vec![format!("recovery_target_time={}", last_microsecond(time)?)],
            Until::Position(position) if end.is_none_or(|end| end < position) => {
                return Err(damaged("the saved WAL ends before the restore point"));
            }
            Until::Position(position) => vec![
                format!("recovery_target_lsn={}", lsn::text(position)),
                "recovery_target_inclusive=off".to_owned(),
            ],
        };

        // PostgreSQL only knows that it has reached a target when it sees the next record, and for
        // a time that must be a commit. Without one, all of the WAL is what was asked for. A time
        // before the end of the base backup can come from a target whose clock is ahead.
        let Err(Failed { error, log }) = self.run(&target, "") else { return Ok(()) };
        if log.contains("FATAL:  recovery ended before configured recovery target was reached") {
            self.replay_all(end)
        } else if log.contains("FATAL:  requested recovery stop point is before consistent") {
            self.run(&[CONSISTENT.to_owned()], "").map_err(|failed| failed.error)
        } else {
            Err(error)
        }
    }

    /// PostgreSQL takes the first invalid record for the end of the WAL, and calls that a success.
    /// So this compares where the new timeline begins with the `end` of the chain.
    fn replay_all(&self, end: Option<u64>) -> Result<(), DataError> {
        self.run(&[], "").map_err(|failed| failed.error)?;
        let Some(end) = end else { return Ok(()) };
        let reached = self.timeline_start().unwrap_or_default();
        let cut_off = if end % PAGE_BYTES == 0 { CUT_RECORD_BYTES_MAX } else { 0 };
        if reached.saturating_add(cut_off) >= end {
            return Ok(());
        }
        Err(damaged(&format!(
            "PostgreSQL could replay the WAL only up to {} of {}; restore an earlier time with \
             `--at`",
            lsn::text(reached),
            lsn::text(end)
        )))
    }

    /// The position at which the newest timeline branches off.
    fn timeline_start(&self) -> Option<u64> {
        let names = self.cluster.list("pg_wal").ok()?;
        let newest = names.into_iter().filter(|name| name.ends_with(".history")).max()?;
        let history = self.cluster.text(&format!("pg_wal/{newest}")).ok()?;
        lsn::parse(history.trim_end().lines().last()?.split('\t').nth(1)?)
    }

    /// Creates the file that asks for a recovery. PostgreSQL removes it at the end.
    fn ask_for_recovery(&self) -> io::Result<()> {
        let flags = OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_CLOEXEC;
        let mode = Mode::S_IRUSR | Mode::S_IWUSR;
        let owner = self.cluster.metadata()?;
        match openat(self.cluster.folder(".")?, "recovery.signal", flags, mode) {
            Err(Errno::EEXIST) => Ok(()),
            made => fchown(made?, Some(owner.uid()), Some(owner.gid())),
        }
    }

    /// Sets the password. Data without that role, such as an import, stays as it is.
    pub fn set_password(&self, password: &Password) -> Result<(), DataError> {
        // Every character is escaped, so neither quotes nor line breaks end the statement.
        let role: String =
            password.role.chars().map(|it| format!("\\+{:06X}", it as u32)).collect();
        let text: String = password.text.bytes().map(|byte| format!("\\x{byte:02X}")).collect();
        let statement = format!("ALTER ROLE U&\"{role}\" PASSWORD E'{text}'\n");
        match self.run(&[], &statement) {
            Err(Failed { log, .. }) if log.contains("FATAL:  role \"") => {
                tracing::warn!("the restored PostgreSQL lacks the role whose password is known");
                Ok(())
            }
            ran => ran.map_err(|failed| failed.error),
        }
    }

    /// Runs PostgreSQL with the settings in `extra` until it has recovered and executed `input`.
    fn run(&self, extra: &[String], input: &str) -> Result<(), Failed> {
        // The database's own configuration can matter for its WAL. But it may name files of a
        // release that is gone, and that must not keep anyone from their rows.
        match self.run_with(self.cluster.start_command().settings, extra, input) {
            Err(failed) if !failed.has_opened_data() => {
                let defaults = ["config_file=/dev/null", "password_encryption=scram-sha-256"];
                self.run_with(defaults.map(str::to_owned).into(), extra, input)
            }
            ran => ran,
        }
    }

    fn run_with(
        &self,
        mut settings: Vec<String>,
        extra: &[String],
        input: &str,
    ) -> Result<(), Failed> {
        let folder = self.folder.display().to_string();
        settings.extend(SETTINGS.map(str::to_owned));
        settings.push(format!("data_directory={folder}"));
        settings.extend_from_slice(extra);
        let mut words = Vec::from(["postgres", "--single", "-D", &folder].map(str::to_owned));
        words.extend(settings.into_iter().flat_map(|setting| ["-c".to_owned(), setting]));
        words.push("template1".to_owned());

        let command = self.cluster.command(self.folder, words);
        let mut program = self
            .beside
            .start("the recovery of PostgreSQL", &command, TIMEOUT)
            .map_err(|error| Failed { error, log: String::new() })?;
        let ended = program.feed(input.as_bytes()).and_then(|()| program.finish());
        ended.map_err(|error| Failed { error, log: program.errors() })
    }
}

impl Failed {
    /// Whether PostgreSQL got as far as to log something about the data.
    fn has_opened_data(&self) -> bool {
        ["database system", "redo ", "recovery ", "role \""].iter().any(|it| self.log.contains(it))
    }
}

/// The end of the millisecond `time`, as PostgreSQL reads it.
fn last_microsecond(time: Timestamp) -> Result<String, DataError> {
    let time = i64::try_from(time.0).ok().and_then(|it| jiff::Timestamp::from_millisecond(it).ok());
    let time = time.ok_or_else(|| DataError::other("the time to restore is out of range"))?;
    Ok(format!("{}999+00", time.strftime("%Y-%m-%d %H:%M:%S%.3f")))
}

fn damaged(why: &str) -> DataError {
    DataError::new(FailureKind::Damaged, why)
}
