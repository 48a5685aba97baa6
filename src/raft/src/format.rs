//! The on-disk encodings of consensus data. They use this crate's own types, because openraft's
//! types change between its versions and the encodings must not. The golden bytes in the tests
//! detect a change.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    io,
};

use openraft::{BasicNode, EntryPayload, impls::leader_id_std::LeaderId};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::types::{Commands, Entry, LogId, Membership, Ticket, Vote};
use swell_records::command::Command;
use swell_storage::codec;

/// A log id.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct IdRecord {
    term: u64,
    index: u64,
}

/// The vote of this server.
#[derive(Debug, Serialize, Deserialize)]
pub struct VoteRecord {
    term: u64,
    node: u64,
    /// Whether a majority voted for the same candidate.
    elected: bool,
}

/// The membership. It has one set of voters, or two during a change. All other nodes are learners.
#[derive(Debug, Default, Serialize, Deserialize)]
struct MembersRecord {
    voters: Vec<BTreeSet<u64>>,
    /// Addresses by node id.
    nodes: BTreeMap<u64, String>,
}

#[derive(Debug, Serialize, Deserialize)]
enum PayloadRecord<'a> {
    /// A leader's first entry.
    Blank,
    Commands(Cow<'a, [Command]>),
    Members(MembersRecord),
}

/// An entry of the log.
#[derive(Debug, Serialize, Deserialize)]
pub struct EntryRecord<'a> {
    id: IdRecord,
    payload: PayloadRecord<'a>,
    #[serde(default, skip_serializing_if = "is_unset")]
    ticket: Ticket,
}

fn is_unset(ticket: &Ticket) -> bool {
    *ticket == Ticket::default()
}

#[derive(Debug, Serialize, Deserialize)]
struct PositionRecord {
    last: Option<IdRecord>,
    /// Log id of the membership entry.
    members_since: Option<IdRecord>,
    members: MembersRecord,
}

/// The position of state as consensus needs it: the last applied entry and the membership.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Position {
    pub last: Option<LogId>,
    pub membership: Membership,
}

pub fn encode_id(id: LogId) -> io::Result<Vec<u8>> {
    encode(&id_record(id))
}

pub fn decode_id(bytes: &[u8]) -> io::Result<LogId> {
    Ok(id_of(decode(bytes)?))
}

pub fn encode_vote(vote: &Vote) -> io::Result<Vec<u8>> {
    encode(&vote_record(vote))
}

pub fn decode_vote(bytes: &[u8]) -> io::Result<Vote> {
    decode(bytes).map(vote_of)
}

pub fn vote_record(vote: &Vote) -> VoteRecord {
    VoteRecord {
        term: vote.leader_id.term,
        node: vote.leader_id.voted_for,
        elected: vote.committed,
    }
}

pub fn vote_of(VoteRecord { term, node, elected }: VoteRecord) -> Vote {
    Vote { leader_id: LeaderId { term, voted_for: node }, committed: elected }
}

pub fn encode_entry(entry: &Entry) -> io::Result<Vec<u8>> {
    encode(&entry_record(entry))
}

pub fn decode_entry(bytes: &[u8]) -> io::Result<Entry> {
    entry_of(decode(bytes)?)
}

pub fn entry_record(entry: &Entry) -> EntryRecord<'_> {
    let (payload, ticket) = match &entry.payload {
        EntryPayload::Blank => (PayloadRecord::Blank, Ticket::default()),
        EntryPayload::Normal(group) => {
            (PayloadRecord::Commands(Cow::Borrowed(group.commands.as_slice())), group.ticket)
        }
        EntryPayload::Membership(members) => {
            (PayloadRecord::Members(members_record(members)), Ticket::default())
        }
    };
    EntryRecord { id: id_record(entry.log_id), payload, ticket }
}

pub fn entry_of(EntryRecord { id, payload, ticket }: EntryRecord<'_>) -> io::Result<Entry> {
    let payload = match payload {
        PayloadRecord::Blank => EntryPayload::Blank,
        PayloadRecord::Commands(commands) => {
            EntryPayload::Normal(Commands { ticket, commands: commands.into_owned().into() })
        }
        PayloadRecord::Members(members) => EntryPayload::Membership(members_of(members)?),
    };
    Ok(Entry { log_id: id_of(id), payload })
}

pub fn encode_position(position: &Position) -> io::Result<Vec<u8>> {
    encode(&PositionRecord {
        last: position.last.map(id_record),
        members_since: position.membership.log_id().map(id_record),
        members: members_record(position.membership.membership()),
    })
}

pub fn decode_position(bytes: &[u8]) -> io::Result<Position> {
    let PositionRecord { last, members_since, members } = decode(bytes)?;
    let membership = Membership::new(members_since.map(id_of), members_of(members)?);
    Ok(Position { last: last.map(id_of), membership })
}

/// The position of a sole voter that has applied the entries up to `index`, all in its first term.
pub fn sole_voter(node: u64, index: u64) -> io::Result<Vec<u8>> {
    let members = MembersRecord {
        voters: vec![BTreeSet::from([node])],
        nodes: BTreeMap::from([(node, String::new())]),
    };
    encode(&PositionRecord {
        last: Some(IdRecord { term: 1, index }),
        members_since: Some(IdRecord { term: 1, index: 1 }),
        members,
    })
}

/// The vote with which `node` led term 1.
pub fn first_vote(node: u64) -> io::Result<Vec<u8>> {
    encode(&VoteRecord { term: 1, node, elected: true })
}

fn encode<T: Serialize>(value: &T) -> io::Result<Vec<u8>> {
    codec::encode(value).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    codec::decode(bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

pub fn id_record(id: LogId) -> IdRecord {
    IdRecord { term: id.leader_id.term, index: id.index }
}

pub fn id_of(record: IdRecord) -> LogId {
    LogId::new_term_index(record.term, record.index)
}

fn members_record(members: &openraft::Membership<u64, BasicNode>) -> MembersRecord {
    let nodes = members.nodes().map(|(id, node)| (*id, node.addr.clone())).collect();
    MembersRecord { voters: members.get_joint_config().clone(), nodes }
}

fn members_of(record: MembersRecord) -> io::Result<openraft::Membership<u64, BasicNode>> {
    if record.voters.is_empty() && record.nodes.is_empty() {
        return Ok(openraft::Membership::default());
    }
    let nodes: BTreeMap<u64, BasicNode> =
        record.nodes.into_iter().map(|(id, addr)| (id, BasicNode { addr })).collect();
    openraft::Membership::new(record.voters, nodes)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use swell_records::repository::RepositoryAction;
    use swell_values::{
        principal::{Principal, Role},
        units::Timestamp,
    };

    /// The recorded encodings. Add lines for new formats, and never change an existing line.
    const GOLDEN: &str = include_str!("golden.txt");

    fn members() -> openraft::Membership<u64, BasicNode> {
        let nodes = (1..=3)
            .map(|id| (id, BasicNode { addr: format!("10.0.0.{id}:7071") }))
            .collect::<BTreeMap<_, _>>();
        openraft::Membership::new(vec![BTreeSet::from([1, 2])], nodes).unwrap()
    }

    fn entry(index: u64, payload: EntryPayload<Commands, u64, BasicNode>) -> Entry {
        Entry { log_id: LogId::new_term_index(2, index), payload }
    }

    fn command() -> Command {
        Command {
            action: RepositoryAction::Create {
                name: "site".parse().unwrap(),
                default_branch: "main".into(),
                team: None,
            }
            .into(),
            principal: Principal::new(Role::Developer, "ada"),
            at: Timestamp(5),
            monotonic: Default::default(),
            idempotency_key: Some("k".into()),
            fingerprint: None,
            epoch: None,
            if_revision: None,
        }
    }

    #[test]
    fn former_values_are_read_and_written_the_same() {
        let position = Position {
            last: Some(LogId::new_term_index(2, 9)),
            membership: Membership::new(Some(LogId::new_term_index(1, 0)), members()),
        };
        let vote = Vote { leader_id: LeaderId { term: 2, voted_for: 3 }, committed: true };
        let commands =
            |ticket| EntryPayload::Normal(Commands { ticket, commands: vec![command()].into() });
        let entries = [
            EntryPayload::Blank,
            commands(Ticket::default()),
            EntryPayload::Membership(members()),
            commands(Ticket { run: 1, number: 2 }),
        ];

        let mut written = vec![
            ("id", encode_id(LogId::new_term_index(2, 9)).unwrap()),
            ("vote", encode_vote(&vote).unwrap()),
            ("position", encode_position(&position).unwrap()),
        ];
        written.extend(
            (7..)
                .zip(entries)
                .map(|(index, payload)| ("entry", encode_entry(&entry(index, payload)).unwrap())),
        );

        let written: String = written
            .iter()
            .map(|(what, bytes)| format!("{what} {}\n", hex::encode(bytes)))
            .collect();
        println!("{written}");
        for line in GOLDEN.lines() {
            let (what, bytes) = line.split_once(' ').unwrap();
            let bytes = hex::decode(bytes).unwrap();
            let again = match what {
                "id" => encode_id(decode_id(&bytes).unwrap()),
                "vote" => encode_vote(&decode_vote(&bytes).unwrap()),
                "position" => encode_position(&decode_position(&bytes).unwrap()),
                _ => encode_entry(&decode_entry(&bytes).unwrap()),
            };
            assert_eq!(again.unwrap(), bytes, "{line}");
        }

        assert_eq!(written, GOLDEN);
        assert_eq!(decode_position(&encode_position(&position).unwrap()).unwrap(), position);
        assert_eq!(
            decode_position(&encode_position(&Position::default()).unwrap()).unwrap(),
            Position::default()
        );
    }
}
