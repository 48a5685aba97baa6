//! Scheduled backups. A server writes a backup into a directory at a fixed interval, and keeps only
//! the newest ones.

use std::{
    fs::{self, File},
    io::{self, BufWriter, Write},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use jiff::{Timestamp, civil::DateTime, tz::Offset};
use serde::Deserialize;
use tokio::{task::spawn_blocking, time::sleep};

use crate::{
    create::Backups,
    error::{BackupError, Result},
    keys::Recipients,
};
use swell_records::{
    backup::{BackupManifest, BackupSchedule, BackupStatus},
    command::ClusterAction,
};
use swell_storage::View;
use swell_system::{
    clock::unix_ms,
    disk_space::check_space,
    files::{create_folder, failed},
};
use swell_values::{principal::Principal, units::Millis};
use swell_wire::interfaces::{Proposal, Proposer as _};

/// The file name of a backup, as a time format. Files with other names are left alone.
const NAME: &str = "swell-%Y-%m-%dT%H%M%SZ.backup";
/// The file name of a backup that lacks some objects.
const INCOMPLETE_NAME: &str = "swell-%Y-%m-%dT%H%M%SZ.incomplete.backup";
const UNFINISHED: &str = "swell-unfinished";
const RETRY_AFTER: Duration = Duration::from_secs(600);
const RECORD_RETRY_AFTER: Duration = Duration::from_secs(1);
/// Bytes written between two checks of the free space.
const WRITE_BYTES: usize = 1 << 20;

/// The `[backup]` table in a server's configuration file.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ScheduleSettings {
    folder: PathBuf,
    /// Files with public keys.
    recipients: Vec<PathBuf>,
    every: Option<Millis>,
    keep: Option<usize>,
}

/// A schedule whose settings were checked.
#[derive(Debug, Clone)]
pub struct Schedule {
    folder: PathBuf,
    recipients: Recipients,
    every: Duration,
    keep: usize,
}

impl Schedule {
    /// Checks the settings and reads the recipients. By default, one backup is written each day and
    /// kept for two weeks.
    pub fn new(settings: ScheduleSettings) -> Result<Self> {
        let every = settings.every.unwrap_or(Millis::from_secs(24 * 3600)).as_duration();
        let keep = settings.keep.unwrap_or(14);
        if every < Duration::from_secs(1) || keep == 0 {
            return Err(BackupError::Schedule);
        }
        Ok(Self {
            recipients: Recipients::read(&settings.recipients)?,
            folder: settings.folder,
            every,
            keep,
        })
    }

    /// Follows this server's schedule until it is dropped. Without one, it withdraws the schedule
    /// that the server had before, so that nobody waits for those backups.
    pub async fn follow(schedule: Option<Self>, backups: Backups) {
        match schedule {
            Some(schedule) => schedule.run(backups).await,
            None if recorded(&backups).is_some() => record(&backups, None).await,
            None => {}
        }
    }

    /// A restart neither delays the next backup nor brings it forward.
    async fn run(self, backups: Backups) {
        let folder = self.folder.clone();
        let age = spawn_blocking(move || age_of_newest(&folder, now())).await.ok().flatten();
        let mut wait = age.map_or(Duration::ZERO, |age| self.every.saturating_sub(age));
        let mut failure = if wait.is_zero() {
            recorded(&backups).and_then(|before| before.failure)
        } else {
            None
        };
        loop {
            let every = Millis(self.every.as_millis() as u64);
            let due_at = backups.node.now().plus(Millis(wait.as_millis() as u64));
            let schedule = BackupSchedule { every, due_at, failure: failure.take() };
            tokio::join!(record(&backups, Some(schedule)), sleep(wait));

            wait = self.every;
            if let Err(error) = self.back_up(&backups).await {
                failure = Some(swell_system::error_chain::chain(&error));
                wait = wait.min(RETRY_AFTER);
                tracing::error!(folder = %self.folder.display(), %error, retry_in_s = wait.as_secs(), "scheduled backup failed");
            }
        }
    }

    async fn back_up(&self, backups: &Backups) -> Result<()> {
        let by = Principal::system("backup");
        let view = backups.begin(by.clone()).await?;
        let schedule = self.clone();
        let source = backups.clone();
        let manifest = spawn_blocking(move || schedule.write(&source, view)).await??;
        backups.record(&manifest, by).await
    }

    fn write(&self, backups: &Backups, view: View) -> Result<BackupManifest> {
        let Self { folder, recipients, keep, .. } = self;
        let unfinished = folder.join(UNFINISHED);
        let began = now();
        create_folder(folder).map_err(failed("create", folder))?;

        // Remove a file that a killed server left. If the removal fails, creating the file reports
        // the problem.
        fs::remove_file(&unfinished).ok();
        let file = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&unfinished)
            .map_err(failed("create", &unfinished))?;

        let out = BufWriter::with_capacity(WRITE_BYTES, WithinSpace { file: &file, folder });
        let manifest = backups
            .write(view, recipients, out)
            .inspect_err(|_| drop(fs::remove_file(&unfinished)))?;

        // Complete and incomplete backups are pruned separately, because the complete ones may have
        // the last copies of what this one lacks.
        let name = if manifest.totals.missing_objects == 0 { NAME } else { INCOMPLETE_NAME };
        let path = folder.join(began.strftime(name).to_string());
        let renamed = file.sync_all().and_then(|()| fs::rename(&unfinished, &path));
        renamed.and_then(|()| File::open(folder)?.sync_all()).map_err(failed("write", &path))?;
        tracing::info!(file = %path.display(), index = manifest.point.index, "backup written");

        // Only warn, because the backup itself is good. An error would cause retries, and each
        // retry would displace one more old backup.
        if let Err(error) = prune(folder, name, &path, *keep) {
            tracing::warn!(folder = %folder.display(), %error, "failed to list old backups");
        }
        Ok(manifest)
    }
}

/// This server's schedule, as the cluster knows it.
fn recorded(backups: &Backups) -> Option<BackupSchedule> {
    BackupStatus::load(&backups.node.view()).ok()?.schedules.remove(&backups.node.id())
}

/// Records this server's schedule. It waits for a leader, without which no backup can begin either.
async fn record(backups: &Backups, schedule: Option<BackupSchedule>) {
    let action = ClusterAction::RecordBackupSchedule { server: backups.node.id(), schedule };
    let proposal = || Proposal::new(action.clone(), Principal::system("backup"));
    while let Err(error) = backups.node.propose(proposal()).await {
        tracing::debug!(%error, "failed to record the schedule of backups, retrying");
        sleep(RECORD_RETRY_AFTER).await;
    }
}

/// A writer that fails rather than use up the disk's reserve, because the server may share that
/// disk.
struct WithinSpace<'a> {
    file: &'a File,
    folder: &'a Path,
}

impl Write for WithinSpace<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        check_space(self.folder, bytes.len() as u64).map_err(io::Error::other)?;
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

fn now() -> DateTime {
    Offset::UTC.to_datetime(Timestamp::from_millisecond(unix_ms() as i64).unwrap_or_default())
}

/// The backups in `folder` with one of `names`, newest first.
fn list(folder: &Path, names: &[&str]) -> io::Result<Vec<(DateTime, PathBuf)>> {
    let time_of = |file: &str| names.iter().find_map(|name| DateTime::strptime(name, file).ok());
    let dated = |entry: fs::DirEntry| Some((time_of(entry.file_name().to_str()?)?, entry.path()));
    let mut backups: Vec<_> = fs::read_dir(folder)?.flatten().filter_map(dated).collect();
    backups.sort_by(|one, other| other.cmp(one));
    Ok(backups)
}

/// The age of the newest backup. Ignores backups that a wrong clock dated in the future.
fn age_of_newest(folder: &Path, now: DateTime) -> Option<Duration> {
    list(folder, &[NAME, INCOMPLETE_NAME])
        .ok()?
        .into_iter()
        .find_map(|(at, _)| now.duration_since(at).try_into().ok())
}

/// Removes all but `keep` of the backups that match `name`. Keeps `written` regardless of its date,
/// and the newest of the others. Fails only if the directory cannot be listed.
fn prune(folder: &Path, name: &str, written: &Path, keep: usize) -> io::Result<()> {
    for (_, path) in
        list(folder, &[name])?.into_iter().filter(|(_, path)| path != written).skip(keep - 1)
    {
        if let Err(error) = fs::remove_file(&path) {
            tracing::warn!(file = %path.display(), %error, "failed to remove an old backup");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_backups_replace_only_each_other() {
        let folder = tempfile::tempdir().unwrap();
        let path = |(year, name): (i16, &str)| {
            folder
                .path()
                .join(jiff::civil::date(year, 1, 1).at(0, 0, 0, 0).strftime(name).to_string())
        };
        let files = [(2025, NAME), (2026, INCOMPLETE_NAME), (2027, INCOMPLETE_NAME)].map(path);
        files.iter().for_each(|file| fs::write(file, "").unwrap());
        prune(folder.path(), INCOMPLETE_NAME, &files[2], 1).unwrap();
        assert_eq!(files.map(|file| file.exists()), [true, false, true]);
    }

    #[test]
    fn old_backup_that_cannot_be_removed_neither_fails_the_new_one_nor_keeps_older_ones() {
        let folder = tempfile::tempdir().unwrap();
        let path = |year: i16| {
            folder
                .path()
                .join(jiff::civil::date(year, 1, 1).at(0, 0, 0, 0).strftime(NAME).to_string())
        };
        let files = [2025, 2026, 2027].map(path);
        fs::write(&files[0], "").unwrap();
        fs::create_dir(&files[1]).unwrap();
        fs::write(&files[2], "").unwrap();
        prune(folder.path(), NAME, &files[2], 1).unwrap();
        assert_eq!(files.map(|file| file.exists()), [false, true, true]);
    }

    #[test]
    fn wrong_clock_neither_delays_nor_deletes_the_newest_backup() {
        let folder = tempfile::tempdir().unwrap();
        let at = |year| jiff::civil::date(year, 1, 1).at(0, 0, 0, 0);
        let path = |year| folder.path().join(at(year).strftime(NAME).to_string());
        let files = [
            path(2025),
            path(2026),
            path(2090),
            path(2091),
            folder.path().join("swell-by-hand.backup"),
        ];

        files.iter().for_each(|file| fs::write(file, "").unwrap());
        assert_eq!(
            age_of_newest(folder.path(), at(2027)),
            Some(Duration::from_secs(365 * 24 * 3600))
        );
        assert_eq!(age_of_newest(folder.path(), at(2020)), None);
        prune(folder.path(), NAME, &path(2026), 2).unwrap();
        assert_eq!(files.map(|file| file.exists()), [false, true, false, true, true]);
    }
}
