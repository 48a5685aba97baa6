//! Snapshots that a service's `backup.command` writes, and that its `backup.restore` reads.
//! Blocking.

use std::{
    fs,
    io::{Read, Write},
    os::unix::fs::MetadataExt as _,
    path::Path,
    time::Duration,
};

use super::{
    beside::Beside, directories::Directories, error::DataError, site::Site, stand_in::StandIn,
};
use crate::{processes::launch::Launch, state::journal::Instance};
use swell_records::data::Source;
use swell_sandbox::shim::ShimSpec;
use swell_snapshots::stream::{Reader, Stream, Writer};
use swell_system::error_chain::chain;
use swell_values::units::ByteSize;

/// The longest time that a dump or its restore may take.
const TIMEOUT: Duration = Duration::from_secs(12 * 3600);
/// The longest time for which a dump may write nothing.
const SILENCE_MAX: Duration = Duration::from_secs(1800);
/// How many times as large as its data directories a dump may be.
const GROWTH_MAX: u64 = 32;
/// The size that a dump may have however little data there is.
const BYTES_ALWAYS_ALLOWED: u64 = 1 << 30;
/// How many entries of the data directories are measured, and down to which level.
const MEASURED_ENTRIES_MAX: usize = 10_000_000;
const MEASURED_DEPTH_MAX: usize = 32;

/// What ends a dump early.
#[derive(Clone, Copy)]
struct Bounds {
    bytes: u64,
    silence: Duration,
}

/// Runs `backup.command` beside the running instance, and stores its output.
pub(super) fn take(site: &Site, directories: &Directories) -> Result<Stream, DataError> {
    let running = site.running().ok_or_else(|| {
        let service = &site.orders.service;
        DataError::other(format!("service {service} is not running, and `backup.command` needs it"))
    })?;
    let ordered = site.instance()?;
    let spec = ShimSpec::read(&running.shim).map_err(|error| DataError::other(chain(&error)))?;
    let words = &ordered.settings.settings.backup.command;
    let command = expand(site, &running.instance, &spec, words)?;
    let beside = Beside::instance(site, running.shim, &site.secrets(&ordered)?);

    let mut writer = Writer::new(&site.key, &site.objects);
    let bounds = Bounds { bytes: bytes_max_of(directories), silence: SILENCE_MAX };
    write_dump(&beside, &command, bounds, &mut writer)?;
    Ok(writer.finish()?)
}

/// Starts the service on the empty `staged` directories, where nobody can reach it, and gives the
/// dump to its `backup.restore`.
pub(super) fn load(site: &Site, source: &Source, staged: &Directories) -> Result<(), DataError> {
    let words = site.instance()?.settings.settings.backup.restore;
    if words.is_empty() {
        return Err(DataError::other(format!(
            "snapshot {} is a dump, and service {} has no `backup.restore` that reads it; add that \
             command, or get the dump with `swell data export`",
            source.snapshot, site.orders.service
        )));
    }
    let dump = Reader::open(&site.key, &site.objects, source.root)?;

    let mut stand_in = StandIn::prepare(site, staged)?;
    let command = expand(site, &stand_in.instance, &stand_in.spec, &words)?;
    let beside = stand_in.start_service()?;
    read_dump(&beside, &command, dump)?;
    stand_in.stop()
}

fn expand(
    site: &Site,
    instance: &Instance,
    spec: &ShimSpec,
    words: &[String],
) -> Result<Vec<String>, DataError> {
    let host = &site.context.host;
    Ok(Launch::other_command(&site.volume.deployment, instance, &spec.cwd, host, words)?)
}

/// The largest dump that data of this size can plausibly have. Any service could otherwise fill the
/// content store, which all teams share, with one endless command.
fn bytes_max_of(directories: &Directories) -> u64 {
    let mut entries_left = MEASURED_ENTRIES_MAX;
    let sizes = directories.iter().map(|one| used_bytes(&one.real, 0, &mut entries_left));
    sizes.fold(0, u64::saturating_add).saturating_mul(GROWTH_MAX).max(BYTES_ALWAYS_ALLOWED)
}

/// The space that the files below `folder` take, without those that vanish meanwhile. Neither holes
/// nor links make it larger.
fn used_bytes(folder: &Path, depth: usize, entries_left: &mut usize) -> u64 {
    let mut bytes = 0_u64;
    for entry in fs::read_dir(folder).into_iter().flatten().map_while(Result::ok) {
        let Some(left) = entries_left.checked_sub(1) else { break };
        *entries_left = left;
        let Ok(found) = entry.metadata() else { continue };
        bytes = bytes.saturating_add(if found.is_dir() && depth < MEASURED_DEPTH_MAX {
            used_bytes(&entry.path(), depth + 1, entries_left)
        } else {
            found.blocks().saturating_mul(512) / found.nlink().max(1)
        });
    }
    bytes
}

fn write_dump(
    beside: &Beside,
    command: &[String],
    bounds: Bounds,
    to: &mut impl Write,
) -> Result<(), DataError> {
    let mut program = beside.start("`backup.command`", command, TIMEOUT)?;
    program.close_input();
    let mut buffer = vec![0; 1 << 16];
    let mut bytes = 0;
    loop {
        program.expect_output_within(bounds.silence);
        let count = program.read(&mut buffer)?;
        if count == 0 {
            break;
        }
        bytes += count as u64;
        if bytes > bounds.bytes {
            return Err(DataError::other(format!(
                "`backup.command` wrote more than {}, which is too much for the size of the data \
                 directories; make it dump only this service's data, or compress its output",
                ByteSize(bounds.bytes)
            )));
        }
        to.write_all(&buffer[..count])?;
    }

    program.finish()?;
    if bytes == 0 {
        return Err(program.failure("wrote nothing to its standard output"));
    }
    Ok(())
}

fn read_dump(beside: &Beside, command: &[String], mut dump: impl Read) -> Result<(), DataError> {
    let mut program = beside.start("`backup.restore`", command, TIMEOUT)?;
    let mut buffer = vec![0; 1 << 16];
    loop {
        match dump.read(&mut buffer)? {
            0 => return program.finish(),
            count => program.feed(&buffer[..count])?,
        }
        program.discard_output();
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::io;

    use super::*;

    const BOUNDS: Bounds = Bounds { bytes: 5_000_000, silence: SILENCE_MAX };

    fn shell(script: &str) -> Vec<String> {
        ["sh", "-c", script].map(str::to_owned).into()
    }

    fn dump_of(script: &str) -> Result<Vec<u8>, DataError> {
        let mut dump = Vec::new();
        write_dump(&Beside::plain(&["correct-horse"]), &shell(script), BOUNDS, &mut dump)
            .map(|()| dump)
    }

    #[test]
    fn dump_is_the_whole_output_however_much_the_command_logs() {
        let dump = dump_of("head -c 3000000 /dev/zero >&2; head -c 5000000 /dev/zero").unwrap();
        assert_eq!(dump.len(), 5_000_000);
    }

    #[test]
    fn dump_that_fails_halfway_says_why_without_the_secret() {
        let why = dump_of("echo rows; echo denied for correct-horse >&2; exit 3").unwrap_err().why;
        assert!(why.contains("status 3"), "{why}");
        assert!(why.contains("denied for"), "{why}");
        assert!(!why.contains("correct-horse"), "{why}");
    }

    #[test]
    fn endless_dump_is_ended() {
        let why = dump_of("cat /dev/zero").unwrap_err().why;
        assert!(why.contains("wrote more than"), "{why}");
    }

    #[test]
    fn silent_dump_is_ended_even_if_it_closes_its_output() {
        let bounds = Bounds { silence: Duration::from_millis(50), ..BOUNDS };
        for script in ["echo rows; exec sleep 600", "echo rows; exec sleep 600 >&-"] {
            let ended = write_dump(&Beside::plain(&[]), &shell(script), bounds, &mut io::sink());
            assert_eq!(ended.unwrap_err().why, "`backup.command` wrote nothing for 50ms");
        }
    }

    #[test]
    fn holes_and_links_do_not_count_as_data() {
        let data = tempfile::tempdir().unwrap();
        let path = |name: &str| data.path().join(name);
        fs::create_dir(path("db")).unwrap();
        fs::write(path("db/rows"), vec![1; 1 << 20]).unwrap();
        fs::hard_link(path("db/rows"), path("again")).unwrap();
        std::os::unix::fs::symlink("db", path("link")).unwrap();
        fs::File::create(path("holes")).unwrap().set_len(1 << 30).unwrap();
        assert_eq!(used_bytes(data.path(), 0, &mut 99) >> 20, 1);
    }

    #[test]
    fn empty_dump_is_a_failure() {
        assert!(dump_of("true").unwrap_err().why.contains("wrote nothing"));
    }

    #[test]
    fn restore_must_read_the_whole_dump_and_may_print_it() {
        let restore = |script| {
            read_dump(&Beside::plain(&[]), &shell(script), io::repeat(b'x').take(5_000_000))
        };
        assert_eq!(restore("cat"), Ok(()));
        assert_eq!(restore("test $(wc -c) = 5000000"), Ok(()));
        assert!(restore("head -c 1").unwrap_err().why.contains("all of its input"));
        assert!(restore("echo no table >&2; exit 1").unwrap_err().why.contains("no table"));
    }
}
