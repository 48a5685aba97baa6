//! Maps a user to an instance by rendezvous hashing (Thaler and Ravishankar, 1998). Gateways agree
//! without sharing any state, and when an instance leaves, only its own users move.
//!
//! Gateways of different versions run side by side, so the hashes here must never change.

use swell_analysis::User;

use super::endpoint::Endpoint;

/// The hash of a user's id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Affinity(pub u64);

impl Affinity {
    pub fn of(id: &[u8]) -> Self {
        Self(User::of(b"swell affinity 1", id).0)
    }

    /// The user goes to the endpoint with the highest score.
    pub fn score(self, endpoint: &Endpoint) -> u64 {
        User::of(&u128::from(self.0).to_le_bytes(), endpoint.authority.as_str().as_bytes()).0
    }
}
