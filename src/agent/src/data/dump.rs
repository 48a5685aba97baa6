//! Snapshots that a service's `backup.command` writes, and that its `backup.restore` reads.
//! Blocking.

use std::{
    io::{self, Read, Write},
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

/// The longest time that a dump or its restore may take.
const TIMEOUT: Duration = Duration::from_secs(12 * 3600);

/// Runs `backup.command` beside the running instance, and stores its output.
pub(super) fn take(site: &Site) -> Result<Stream, DataError> {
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
    write_dump(&beside, &command, &mut writer)?;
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

fn write_dump(beside: &Beside, command: &[String], to: &mut impl Write) -> Result<(), DataError> {
    let mut program = beside.start("`backup.command`", command, TIMEOUT)?;
    program.close_input();
    let bytes = io::copy(&mut program, to)?;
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
    use super::*;

    fn shell(script: &str) -> Vec<String> {
        ["sh", "-c", script].map(str::to_owned).into()
    }

    fn dump_of(script: &str) -> Result<Vec<u8>, DataError> {
        let mut dump = Vec::new();
        write_dump(&Beside::plain(&["correct-horse"]), &shell(script), &mut dump).map(|()| dump)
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
