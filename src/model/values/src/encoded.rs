//! Measures a value as it travels in a session, without holding its encoding in memory.

use std::io::{Result, Write};

use serde::Serialize;

/// The length of `value` in bytes, as MessagePack with field names.
pub fn length(value: &impl Serialize) -> usize {
    let mut counter = Counter(0);
    // The counter never fails, and a struct of plain fields always serializes.
    rmp_serde::encode::write_named(&mut counter, value).ok();
    counter.0
}

struct Counter(usize);

impl Write for Counter {
    fn write(&mut self, bytes: &[u8]) -> Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> Result<()> {
        Ok(())
    }
}
