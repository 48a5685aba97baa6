//! The job that takes a snapshot, with the method that fits the volume.

use std::{
    cell::Cell,
    fs,
    io::{self, Write},
    path::PathBuf,
    sync::mpsc::{RecvTimeoutError, sync_channel},
    time::{Duration, Instant},
};

use super::{
    contents::check_room,
    directories::Directories,
    dump,
    error::DataError,
    mirror::Mirror,
    pause::{Moment, Pause},
    places::{Purpose, check_no_mounts_below},
    postgres::{self, Found},
    site::Site,
    users::{users_of, wait_until_unused},
};
use swell_records::data::{Cause, FailureKind, JobReport, Method};
use swell_snapshots::{
    stream::{Stream, Writer},
    tree::{Options, Packer},
};
use swell_system::crash;
use swell_values::units::Millis;
use swell_wire::data::WalReport;

/// Time between two looks at the free space while a copy exists.
const CHECK_ROOM_EVERY: Duration = Duration::from_millis(250);

/// A snapshot whose objects the servers have.
struct Stored {
    stream: Stream,
    method: Method,
    moment: Moment,
    wal_start: Option<u64>,
}

impl Stored {
    fn without_pause(stream: Stream, method: Method, at: Instant) -> Self {
        Self { stream, method, moment: Moment { at, pause: None }, wal_start: None }
    }

    fn report(self) -> JobReport {
        let millis = |time: Duration| Millis(time.as_millis() as u64);
        JobReport::Stored {
            root: self.stream.root,
            bytes: self.stream.bytes,
            method: self.method,
            age: millis(self.moment.at.elapsed()),
            pause: millis(self.moment.pause.unwrap_or_default()),
            wal_start: self.wal_start,
        }
    }
}

/// Takes a snapshot of data that may be in use.
pub(super) fn take(site: &Site) -> Result<JobReport, DataError> {
    let directories = present(site)?;
    if !site.instance()?.settings.settings.backup.command.is_empty() {
        let at = Instant::now();
        return Ok(
            Stored::without_pause(dump::take(site, &directories)?, Method::Dump, at).report()
        );
    }

    let stored = match postgres::find(site, &directories)? {
        Found::Server(server) => {
            let backup = postgres::base_backup(site, &server, &directories)?;
            let stored = Stored::without_pause(backup.stream, Method::BaseBackup, backup.at);
            Stored { wal_start: Some(backup.wal_start), ..stored }
        }
        Found::Unusable(why) => {
            // The snapshot is worth taking even if the servers do not record this.
            site.report_wal(&WalReport::Failed { kind: FailureKind::Other, why }).ok();
            copy_and_store(site, &directories)?
        }
        Found::Nothing => copy_and_store(site, &directories)?,
    };
    Ok(stored.report())
}

/// Takes a snapshot of data that nothing may use. That needs no copy.
pub(super) fn take_stopped(site: &Site, cause: Cause) -> Result<JobReport, DataError> {
    let directories = match present(site) {
        Err(error) if cause == Cause::Restore => return Ok(unfit(&error)),
        Err(_) if holds_no_files(&site.named_directories()) => return Ok(JobReport::NoData),
        directories => directories?,
    };
    let since = wait_until_unused(site, &directories)?;
    let stream = match store(site, &directories)? {
        Err(error) if cause == Cause::Restore => return Ok(unfit(&error)),
        stream => stream?,
    };
    if site.context.data_use.has_started(&directories.paths(), since) {
        return Err(DataError::other(
            "an instance or a task started on the data while it was saved; try again when it has \
             ended",
        ));
    }
    Ok(Stored::without_pause(stream, Method::Stopped, since).report())
}

/// A restore is the way out of a partial or stale copy, and of files that cannot be packed, so
/// those must not hold it up. Files that no snapshot has are set aside by the install.
fn unfit(error: &DataError) -> JobReport {
    tracing::warn!(%error, "the data that a restore replaces is not fit for a snapshot");
    JobReport::NoData
}

fn present(site: &Site) -> Result<Directories, DataError> {
    let directories = site.directories()?;
    if directories.0.is_empty() {
        return Err(DataError::other(
            "this target has none of the data directories; take a snapshot once the service has run",
        ));
    }
    directories.iter().try_for_each(|directory| check_no_mounts_below(&directory.real))?;
    Ok(directories)
}

/// Whether each directory is certainly missing or empty.
fn holds_no_files(directories: &Directories) -> bool {
    directories.iter().all(|directory| match fs::read_dir(&directory.path) {
        Ok(mut all) => all.all(|one| one.is_ok_and(|one| one.file_name() == "lost+found")),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    })
}

fn copy_and_store(site: &Site, directories: &Directories) -> Result<Stored, DataError> {
    // One list of entries must cover all directories, so their copies are on the first one's disk.
    let first = directories.iter().next().map(|first| first.real.clone()).unwrap_or_default();
    let places = site.places();
    let folder = places.near(&first, Purpose::Copy)?;

    let stored = while_there_is_room(site, folder.clone(), || {
        let (copies, moment) = copy(site, directories, folder)?;
        crash::point("agent::data_copied");
        site.report(&JobReport::Copied)?;
        let method = if moment.pause.is_some() { Method::Frozen } else { Method::Stopped };
        Ok(Stored { stream: store(site, &copies)??, method, moment, wal_start: None })
    });
    places.clear(Purpose::Copy)?;
    stored.map_err(|error| match error.kind {
        FailureKind::TargetFull => {
            let why = format!("there is no room for a copy of the data: {error}");
            DataError::new(error.kind, why)
        }
        _ => error,
    })
}

/// Runs `work`, and ends it early if the disk of `folder` gets full. The service goes on writing
/// while its copy exists, and even a reflink then takes more and more space.
fn while_there_is_room<T>(
    site: &Site,
    folder: PathBuf,
    work: impl FnOnce() -> Result<T, DataError>,
) -> Result<T, DataError> {
    let (working, ended) = sync_channel::<()>(0);
    let cancel = site.cancel.clone();
    let watch = move || {
        while ended.recv_timeout(CHECK_ROOM_EVERY) == Err(RecvTimeoutError::Timeout) {
            check_room(&folder, 1).inspect_err(|_| cancel.cancel())?;
        }
        Ok(())
    };
    let watcher = std::thread::Builder::new().spawn(watch)?;
    let result = work();
    drop(working);
    let shortage: Option<DataError> = watcher.join().ok().and_then(Result::err);
    result.map_err(|error| shortage.unwrap_or(error))
}

/// Copies `directories` at one moment into `folder`.
fn copy(
    site: &Site,
    directories: &Directories,
    folder: PathBuf,
) -> Result<(Directories, Moment), DataError> {
    let check = || site.check_wanted();
    let originals = directories.iter().map(|directory| directory.real.clone()).collect();
    let mut mirror = Mirror::new(originals, folder.join("contents"))?;
    mirror.check_room(&check)?;

    let pause = Pause {
        paths: directories.paths(),
        data_use: &site.context.data_use,
        users: &|| users_of(site, directories),
        limit: site.instance()?.settings.settings.backup.pause,
        check: &check,
    };
    let moment = pause.complete(&mut mirror)?;

    let mut copies = directories.clone();
    for (index, directory) in copies.0.iter_mut().enumerate() {
        directory.real = folder.join(index.to_string());
    }
    mirror.build(&Vec::from_iter(copies.iter().map(|copy| copy.real.clone())), &check)?;
    Ok((copies, moment))
}

/// Packs and uploads directories that nothing changes. The inner error is one that lies in the
/// files themselves, and not in the servers or the network.
fn store(site: &Site, directories: &Directories) -> Result<Result<Stream, DataError>, DataError> {
    let has_failed = Cell::new(false);
    let mut upload = Upload { to: Writer::new(&site.key, &site.objects), has_failed: &has_failed };
    let mut packer = Packer::new(&mut upload, site.owners()?);
    for directory in directories.iter() {
        let options = Options { is_live: false, skip: &|_| false };
        match packer.add(&directory.name, &directory.real, options) {
            Ok(()) => crash::point("agent::data_uploading"),
            Err(error) if has_failed.get() => return Err(error.into()),
            Err(error) => return Ok(Err(error.into())),
        }
    }
    packer.finish()?;
    Ok(Ok(upload.to.finish()?))
}

/// Remembers whether writing to the servers has failed.
struct Upload<'a> {
    to: Writer<'a>,
    has_failed: &'a Cell<bool>,
}

impl Write for Upload<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.to.write(bytes).inspect_err(|_| self.has_failed.set(true))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush().inspect_err(|_| self.has_failed.set(true))
    }
}
