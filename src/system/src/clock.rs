//! The machine's wall clock. It may jump in either direction, so code that orders events by it must
//! keep its own lower bound, as an agent's incarnation does.

use std::time::{SystemTime, UNIX_EPOCH};

/// Milliseconds since 1970 in UTC, or 0 if the clock is set before 1970.
pub fn unix_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
    now.saturating_add_signed(crate::crash::setting("clock::offset_ms"))
}
