//! The messages of Raft between servers, in types of our own: servers with different versions of
//! openraft must understand each other. None names its sender, whom the certificate proves.

use std::{io, time::Duration};

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use swell_peers::{ByteStream, Channel, Method};
use swell_storage::checkpoint::Manifest;
use tokio_util::{codec::LengthDelimitedCodec, io::StreamReader};

use crate::format::{EntryRecord, IdRecord, VoteRecord};

/// Most bytes of a message with commands. Far above the bounds of groups and appends, since one
/// large command goes alone.
pub const COMMANDS_BYTES_MAX: usize = 128 << 20;

/// Followed by frames of [`Append`], and answered by one of [`Appended`] for each.
pub const APPEND: Method<Replication, Result<(), String>> =
    Method::new("raft/append", Channel::Consensus);
/// Answered with `None` by a server that abstains.
pub const VOTE: Method<Candidacy, Option<Ballot>> = Method::new("raft/vote", Channel::Consensus);
/// Tells the voters that the leader hands over.
pub const TRANSFER: Method<Transfer, ()> = Method::new("raft/transfer", Channel::Consensus);
/// Followed by the bytes of the files, in the order of the manifest. Answered once the snapshot is
/// installed.
pub const SNAPSHOT: Method<SnapshotOffer, Result<VoteRecord, String>> =
    Method::new("raft/snapshot", Channel::Bulk).timeout(Duration::from_secs(3600));

/// A leader's word before it sends entries or a snapshot.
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
    /// Whether a majority answered the leader lately. A leader without one keeps nobody from
    /// electing another.
    pub has_majority: bool,
}

/// A follower's answer to entries.
#[derive(Serialize, Deserialize)]
pub enum Appended {
    /// The log is on disk up to this entry.
    Matched(Option<IdRecord>),
    /// The log lacks this entry, which the sent ones follow.
    Conflict(IdRecord),
    HigherVote(VoteRecord),
}

/// A request for a vote.
#[derive(Serialize, Deserialize)]
pub struct Candidacy {
    pub term: u64,
    pub last: Option<IdRecord>,
    /// Only asks whether the vote would be granted.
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

/// The head of a snapshot.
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
