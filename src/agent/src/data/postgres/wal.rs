//! Sends the WAL that a running server has written, straight from its files.
//!
//! A *chain* is the number of a snapshot with the position of the next byte that it needs, as the
//! servers have recorded it. Nothing else is remembered, so a crash of the agent loses nothing.

use std::{collections::BTreeMap, io, os::unix::fs::FileExt as _, time::Instant};

use super::{
    lsn,
    server::{SLOT, Server, unexpected},
};
use crate::data::error::{DataError, failed};
use swell_records::data::FailureKind;
use swell_snapshots::{DataKey, Objects, PLAIN_BYTES_MAX};
use swell_values::units::Millis;
use swell_wire::data::{WalPiece, WalReport};

/// The most pieces in one report. The slot is advanced between two reports.
const PIECES_MAX: usize = 32;
/// The condition for our slot in `pg_replication_slots`, as long as it keeps the WAL.
pub(super) const IS_INTACT: &str = "wal_status IN ('reserved', 'extended', 'unreserved')";

/// Lets the server remove the WAL that all `chains` hold.
pub(super) fn release(server: &Server, chains: &[(u64, u64)]) -> Result<(), DataError> {
    let Some(position) = chains.iter().map(|(_, end)| *end).min().map(lsn::text) else {
        return Ok(());
    };
    let [_] = server.ask(&format!(
        "SELECT count(pg_replication_slot_advance(slot_name, '{position}'))
        FROM pg_replication_slots
        WHERE slot_name = '{SLOT}' AND {IS_INTACT} AND restart_lsn < '{position}'"
    ))?;
    Ok(())
}

/// Makes a restore point, and returns the position just after it.
pub(super) fn restore_point(server: &Server) -> Result<u64, DataError> {
    // A transaction with an id writes a commit record. That flushes the restore point, and gives
    // recovery the record before which it stops.
    let [position, _] =
        server.ask(&format!("SELECT pg_create_restore_point('{SLOT}'), pg_current_xact_id()"))?;
    lsn::parse(&position).ok_or_else(unexpected)
}

/// The WAL of a server, and where it goes.
pub(super) struct Sender<'a> {
    pub server: &'a Server,
    pub key: &'a DataKey,
    pub objects: &'a dyn Objects,
    pub report: &'a dyn Fn(&WalReport) -> Result<(), DataError>,
}

/// The result of one round.
#[derive(Default)]
pub(super) struct Sent {
    pub has_reported: bool,
    /// Whether a chain still lacks WAL that was written before the round.
    pub is_behind: bool,
}

impl Sender<'_> {
    /// Extends each of the `chains`. One that lacks nothing gets a report only if `reports_idle`.
    pub fn send(&self, chains: &[(u64, u64)], reports_idle: bool) -> Result<Sent, DataError> {
        let asked_at = Instant::now();
        let (timeline, flushed) = self.flushed()?;
        let mut stored = BTreeMap::new();
        let mut sent = Sent::default();
        for &(snapshot, from) in chains {
            if from > flushed {
                return Err(lost(
                    "PostgreSQL has less WAL than was saved, so its data was replaced",
                ));
            }
            if from == flushed && !reports_idle {
                continue;
            }

            let pieces = self.store(timeline, from, flushed, &mut stored)?;
            let end = pieces.last().map_or(from, |piece| piece.start + u64::from(piece.bytes));
            let age = (end == flushed).then(|| Millis(asked_at.elapsed().as_millis() as u64));
            (self.report)(&WalReport::Extend { snapshot, pieces, age })?;
            sent.has_reported = true;
            sent.is_behind |= age.is_none();
        }
        Ok(sent)
    }

    /// The timeline, and the position up to which its WAL is on disk and never changes again.
    fn flushed(&self) -> Result<(u32, u64), DataError> {
        let [position, timeline, has_slot] = self.server.ask(&format!(
            "SELECT flushed, left(pg_walfile_name(flushed), 8),
                EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = '{SLOT}' AND {IS_INTACT})
            FROM pg_current_wal_flush_lsn() AS flushed"
        ))?;
        if has_slot != "t" {
            return Err(lost(&format!(
                "PostgreSQL has given up the replication slot `{SLOT}`, because more than \
                 `max_slot_wal_keep_size` was waiting to be saved, or because it was dropped"
            )));
        }
        let timeline = u32::from_str_radix(&timeline, 16).ok();
        timeline.zip(lsn::parse(&position)).ok_or_else(unexpected)
    }

    /// Stores the first pieces of the WAL between two positions. `stored` has those of this round
    /// by their start, because chains share their pieces.
    fn store(
        &self,
        timeline: u32,
        mut start: u64,
        until: u64,
        stored: &mut BTreeMap<u64, WalPiece>,
    ) -> Result<Vec<WalPiece>, DataError> {
        // Both sizes are powers of two, so no piece crosses the end of a segment.
        let size = self.server.segments.bytes().min(PLAIN_BYTES_MAX as u64);
        let mut pieces = Vec::new();
        while start < until && pieces.len() < PIECES_MAX {
            let length = (size - start % size).min(until - start);
            let piece = match stored.get(&start) {
                Some(piece) => piece.clone(),
                None => {
                    let bytes = read(self.server, timeline, start, length)?;
                    let (object, sealed) = self.key.seal(&bytes)?;
                    self.objects.put(object, sealed)?;
                    WalPiece { timeline, start, bytes: length as u32, object }
                }
            };
            stored.insert(start, piece.clone());
            pieces.push(piece);
            start += length;
        }
        Ok(pieces)
    }
}

/// Reads `length` bytes of flushed WAL, which lie in one segment.
pub(super) fn read(
    server: &Server,
    timeline: u32,
    start: u64,
    length: u64,
) -> Result<Vec<u8>, DataError> {
    let path = server.segments.path_of(timeline, start);
    let segment = server.segments.start_of(start);
    let read_checked = || -> io::Result<Vec<u8>> {
        let file = server.cluster.file(&path)?;
        let mut bytes = vec![0; length as usize];
        file.read_exact_at(&mut bytes, start - segment)?;

        // PostgreSQL reuses an old segment under a new name, and then overwrites it. So the bytes
        // are right if the name still exists, and the header of the first page has its position.
        let mut header = [0; 8];
        server.cluster.file(&path)?.read_exact_at(&mut header, 8)?;
        if u64::from_ne_bytes(header) != segment {
            return Err(io::ErrorKind::NotFound.into());
        }
        Ok(bytes)
    };
    read_checked().map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => lost(&format!(
            "PostgreSQL removed {path} before it was saved; if that happens again, raise its \
             `max_slot_wal_keep_size`"
        )),
        _ => failed("read", &server.cluster.real.join(&path))(error),
    })
}

fn lost(why: &str) -> DataError {
    DataError::new(FailureKind::WalLost, why)
}
