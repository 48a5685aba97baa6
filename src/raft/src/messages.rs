//! The Raft messages between servers. They use this crate's own types, because servers with
//! different versions of openraft must understand each other. No message names its sender, since
//! the certificate identifies it.

use std::{io, time::Duration};

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use swell_peers::{ByteStream, Channel, Method};
use swell_storage::checkpoint::Manifest;
use tokio_util::{codec::LengthDelimitedCodec, io::StreamReader};

use crate::format::{EntryRecord, IdRecord, VoteRecord};

/// Maximum size in bytes of a message with commands. It is far above the limits for groups and
/// appends, because a command that exceeds those limits is sent alone.
pub const COMMANDS_BYTES_MAX: usize = 128 << 20;

/// Opens a replication stream. Frames of [`Append`] follow the request, and each is answered by a
/// frame of [`Appended`].
pub const APPEND: Method<Replication, Result<(), String>> =
    Method::new("raft/append", Channel::Consensus);
/// Asks for a vote. A server that abstains answers with `None`.
pub const VOTE: Method<Candidacy, Option<Ballot>> = Method::new("raft/vote", Channel::Consensus);
/// Tells the voters that the leader is transferring the leadership.
pub const TRANSFER: Method<Transfer, ()> = Method::new("raft/transfer", Channel::Consensus);
/// Sends a snapshot. The bytes of the files follow the request, in the order of the manifest. The
/// answer comes once the snapshot is installed.
pub const SNAPSHOT: Method<SnapshotOffer, Result<VoteRecord, String>> =
    Method::new("raft/snapshot", Channel::Bulk).timeout(Duration::from_secs(3600));

/// The header that a leader sends before entries or a snapshot.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Replication {
    pub term: u64,
    /// Index of an entry that the receiver is known to have had on its disk.
    pub acknowledged: Option<u64>,
}

/// Entries for a follower, or none as a heartbeat.
#[derive(Serialize, Deserialize)]
pub struct Append<'a> {
    pub previous: Option<IdRecord>,
    pub committed: Option<IdRecord>,
    pub entries: Vec<EntryRecord<'a>>,
    /// Whether a majority has answered the leader recently. A leader without a majority does not
    /// keep followers from electing another leader.
    pub has_majority: bool,
}

/// A follower's answer to entries.
#[derive(Serialize, Deserialize)]
pub enum Appended {
    /// The log is on disk up to this entry.
    Matched(Option<IdRecord>),
    /// The follower's log lacks this entry, which precedes the sent entries.
    Conflict(IdRecord),
    HigherVote(VoteRecord),
}

/// A request for a vote.
#[derive(Serialize, Deserialize)]
pub struct Candidacy {
    pub term: u64,
    pub last: Option<IdRecord>,
    /// Whether this is a pre-vote, which only asks if the vote would be granted.
    pub is_pre_vote: bool,
    /// The leader asked the candidate to take over.
    pub is_transfer: bool,
}

/// The answer to a candidacy.
#[derive(Serialize, Deserialize)]
pub struct Ballot {
    pub granted: bool,
    pub vote: VoteRecord,
    pub last: Option<IdRecord>,
}

/// The leader of `term` asks `to` to take over once it has the entry `last`.
#[derive(Serialize, Deserialize)]
pub struct Transfer {
    pub term: u64,
    pub to: u64,
    pub last: Option<IdRecord>,
}

/// The header that precedes the files of a snapshot.
#[derive(Serialize, Deserialize)]
pub struct SnapshotOffer {
    pub replication: Replication,
    pub manifest: Manifest,
}

/// Encodes one message of a stream: four bytes of length, then MessagePack.
pub fn frame(message: &impl Serialize) -> io::Result<Bytes> {
    let mut bytes = vec![0; 4];
    rmp_serde::encode::write_named(&mut bytes, message).map_err(io::Error::other)?;
    let length = u32::try_from(bytes.len() - 4).map_err(io::Error::other)?;
    bytes[..4].copy_from_slice(&length.to_be_bytes());
    Ok(bytes.into())
}

/// Decodes the messages of a stream.
pub fn frames<T: DeserializeOwned>(bytes: ByteStream) -> impl Stream<Item = io::Result<T>> + Send {
    let frames = LengthDelimitedCodec::builder()
        .max_frame_length(COMMANDS_BYTES_MAX)
        .new_read(StreamReader::new(bytes));
    frames.map(|frame| rmp_serde::from_slice(&frame?).map_err(io::Error::other))
}
