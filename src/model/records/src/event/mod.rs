//! Events, which form one ordered, hash-chained log that is stored next to state. The log serves
//! the audit, replay and live updates.

mod kind;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swell_values::{
    digest::Digest,
    event_seq::EventSeq,
    ids::{ACCESSORY_SEPARATOR, PipelineName},
    principal::Principal,
    secret::SecretId,
    subject::Subject,
    units::Timestamp,
};

use crate::rejection::Rejection;

pub use self::kind::{DataKey, EventKind};

/// Initial size of the buffer for encoding an event. Most events are smaller.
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
    /// State of the subject before the event, if the state changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// State of the subject after the event, if the state changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// Reason for the event: a text from a person or an agent, or an error message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// The rejection, if the event reports something that the rules refused, such as an automatic
    /// rollout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rejection: Option<Box<Rejection>>,
    /// Machine-readable details of the event.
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
            Subject::Secret(SecretId { pipeline: Some(name), .. }) => Some(name.as_str()),
            _ => {
                let of_release = || Some(self.data.get(&DataKey::Release)?.rsplit_once('@')?.0);
                self.data.get(&DataKey::Pipeline).map(String::as_str).or_else(of_release)
            }
        }
    }

    /// Whether the event concerns `pipeline` or one of its accessories.
    pub fn is_about(&self, pipeline: &PipelineName) -> bool {
        let rest = self.pipeline().and_then(|name| name.strip_prefix(pipeline.as_str()));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(ACCESSORY_SEPARATOR))
    }

    /// Whether the event appears in the audit: actions of people, changes of tokens, uses of
    /// secrets, denials, and lost events. Stores keep an index of audited events.
    pub fn is_audited(&self) -> bool {
        self.principal.role.is_person()
            || matches!(self.subject, Subject::Token(_) | Subject::Secret(_) | Subject::Person(_))
            || matches!(
                self.kind,
                EventKind::AccessDenied | EventKind::ServerJoined | EventKind::ClusterEventsLost
            )
    }

    /// The chain's hash over everything up to and including this event. It is the SHA-256 of the
    /// event's MessagePack encoding, which contains the previous hash.
    pub fn chain_hash(&self) -> Digest {
        let mut bytes = Vec::with_capacity(ENCODED_BYTES_USUAL);
        // A struct of plain fields always serializes. If it did not, the digest of the partial
        // encoding would show up as a broken chain.
        rmp_serde::encode::write_named(&mut bytes, self).ok();
        Digest::of(&bytes)
    }
}

/// Verifies the chain from the hash `previous` through `events`, and returns the hash after the
/// last event.
///
/// # Errors
/// The sequence number of the first event that breaks the chain. The event before it was changed or
/// removed.
pub fn follow_chain(previous: Digest, events: &[Event]) -> Result<Digest, EventSeq> {
    events.iter().try_fold(previous, |head, event| {
        if event.previous == head { Ok(event.chain_hash()) } else { Err(event.seq) }
    })
}
