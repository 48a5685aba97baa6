//! A monotonic clock whose readings fit into an atomic integer.

use std::{sync::OnceLock, time::Instant};

/// Microseconds since the first call. Monotonic.
pub fn now_us() -> u64 {
    static START: OnceLock<Instant> = OnceLock::new();
    // Start at one millisecond, because zero means "never" in the stored times.
    START.get_or_init(Instant::now).elapsed().as_micros() as u64 + 1000
}

/// The monotonic clock of `now_us`, in milliseconds.
pub fn now_ms() -> u64 {
    now_us() / 1000
}
