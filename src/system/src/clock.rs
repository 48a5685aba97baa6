//! The machine's wall clock. It may jump either way: whoever orders by it keeps a floor of its own,
//! as an agent's incarnation does.

use std::time::{SystemTime, UNIX_EPOCH};

/// Milliseconds since 1970 in UTC; 0 before.
pub fn unix_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
    now.saturating_add_signed(crate::crash::setting("clock::offset_ms"))
}
