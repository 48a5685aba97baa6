//! What a person has decided, and why.

use serde::{Deserialize, Serialize};
use swell_values::{principal::Principal, units::Timestamp};

/// A person's recorded decision: an approval, an override or a hold.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statement {
    pub by: Principal,
    pub why: Option<String>,
    pub at: Timestamp,
}
