//! The browser sessions of a token that have ended. Open sessions are not recorded, so that a token
//! can sign a browser in without a majority of the servers.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use swell_values::{digest::Digest, units::Timestamp};

/// Maximum number of ended sessions that a token lists one by one.
const LISTED_MAX: usize = 32;

/// Identifies a browser session. Sessions are ordered by their beginning.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BrowserSession {
    pub begun_at: Timestamp,
    /// Hash of the session's key.
    pub key: Digest,
}

/// The sessions of one token that are no longer accepted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedSessions {
    listed: BTreeSet<BrowserSession>,
    /// All sessions that began up to this time have ended too.
    up_to: Option<Timestamp>,
}

impl EndedSessions {
    /// Whether no session has ended.
    pub fn is_empty(&self) -> bool {
        self.listed.is_empty() && self.up_to.is_none()
    }

    /// Whether `session` has ended.
    pub fn contains(&self, session: &BrowserSession) -> bool {
        Some(session.begun_at) <= self.up_to || self.listed.contains(session)
    }

    /// Ends `session`. If the list is full, all sessions older than the listed ones end too.
    pub fn insert(&mut self, session: BrowserSession) {
        self.listed.insert(session);
        if self.listed.len() > LISTED_MAX
            && let Some(oldest) = self.listed.pop_first()
        {
            self.insert_up_to(oldest.begun_at);
        }
    }

    /// Ends all sessions that began up to `time`.
    pub fn insert_up_to(&mut self, time: Timestamp) {
        self.up_to = self.up_to.max(Some(time));
    }
}
