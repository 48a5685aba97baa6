//! Events: one ordered, hash-chained log beside state, for audit, replay and live updates.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{digest::Digest, principal::Principal, rejection::Rejection, units::Timestamp};

pub use crate::{
    event_kind::{DataKey, EventKind},
    event_seq::EventSeq,
    subject::Subject,
};

/// The longest text in an event, in bytes. Longer ones are cut, with an ellipsis.
pub const TEXT_BYTES_MAX: usize = 2000;

/// Most events are encoded in fewer bytes.
const ENCODED_BYTES_USUAL: usize = 640;

/// An entry of the event log. Never changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    pub seq: EventSeq,
    /// Time by the cluster's clock, never earlier than that of the event before.
    pub at: Timestamp,
    pub principal: Principal,
    pub subject: Subject,
    pub kind: EventKind,
    /// State of the subject before, if it changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// State of the subject after, if it changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// Why it happened, as a person or an agent wrote it, or as an error says it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// Why the rules refused what it is about, such as an automatic rollout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rejection: Option<Box<Rejection>>,
    /// Values for programs.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub data: BTreeMap<DataKey, String>,
    /// The chain's hash over everything before this event.
    pub previous: Digest,
}

impl Event {
    /// The name of the pipeline that the event is about. None for some routine steps of builds and
    /// rollouts.
    pub fn pipeline(&self) -> Option<&str> {
        match &self.subject {
            Subject::Pipeline(name) => Some(name.as_str()),
            Subject::Release(release) => Some(release.pipeline.as_str()),
            _ => {
                let of_release = || Some(self.data.get(&DataKey::Release)?.rsplit_once('@')?.0);
                self.data.get(&DataKey::Pipeline).map(String::as_str).or_else(of_release)
            }
        }
    }

    /// Whether the audit lists it: what people did, changes of tokens, uses of secrets, denials,
    /// and lost events. Stores keep an index of these.
    pub fn is_audited(&self) -> bool {
        self.principal.role.is_person()
            || matches!(self.subject, Subject::Token(_) | Subject::Secret(_))
            || matches!(
                self.kind,
                EventKind::AccessDenied | EventKind::ServerJoined | EventKind::ClusterEventsLost
            )
    }

    /// The chain's hash over everything up to and including this event: SHA-256 of its MessagePack,
    /// which holds the hash before.
    pub fn chain_hash(&self) -> Digest {
        let mut bytes = Vec::with_capacity(ENCODED_BYTES_USUAL);
        // A struct of plain fields always serializes; the digest of a part would show as a broken
        // chain.
        rmp_serde::encode::write_named(&mut bytes, self).ok();
        Digest::of(&bytes)
    }
}

/// Follows the chain from the hash `previous` through `events`, and returns the hash after the
/// last.
///
/// # Errors
/// The first event that does not follow: the one before it was changed or removed.
pub fn follow_chain(previous: Digest, events: &[Event]) -> Result<Digest, EventSeq> {
    events.iter().try_fold(previous, |head, event| {
        if event.previous == head { Ok(event.chain_hash()) } else { Err(event.seq) }
    })
}

/// Cuts `text` to at most `bytes_max` bytes at a character's edge, with an ellipsis where something
/// is missing.
pub fn cut(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text.to_owned();
    }
    let end = text.floor_char_boundary(bytes_max.saturating_sub('…'.len_utf8()));
    format!("{}…", &text[..end])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        apply::testing::{World, name},
        ids::TokenId,
        principal::Role,
    };

    #[test]
    fn audit_lists_all_that_people_did_and_of_machines_only_what_concerns_security() {
        let event = World::new().applied.remove(0).events.remove(0);
        for (role, subject, kind, is_audited) in [
            (Role::Developer, Subject::Cluster, EventKind::BackupStarted, true),
            (Role::System, Subject::Cluster, EventKind::BackupStarted, false),
            (Role::System, Subject::Token(TokenId(1)), event.kind, true),
            (Role::Runner, Subject::Secret(name("key")), event.kind, true),
            (Role::Agent, Subject::Cluster, EventKind::AccessDenied, true),
            (Role::Server, Subject::Cluster, EventKind::ServerJoined, true),
            (Role::System, Subject::Cluster, EventKind::ClusterEventsLost, true),
        ] {
            let event =
                Event { principal: Principal::new(role, "ada"), subject, kind, ..event.clone() };
            assert_eq!(event.is_audited(), is_audited, "{event:?}");
        }
    }
}
