//! Positions (LSNs) in PostgreSQL's WAL, and the segment files that hold them.

/// Writes `position` as PostgreSQL does, such as `0/3015F38`.
pub(super) fn text(position: u64) -> String {
    format!("{:X}/{:X}", position >> 32, position & 0xffff_ffff)
}

/// The reverse of [`text`].
pub(super) fn parse(text: &str) -> Option<u64> {
    let (high, low) = text.split_once('/')?;
    let half = |digits| u32::from_str_radix(digits, 16).ok().map(u64::from);
    Some(half(high)? << 32 | half(low)?)
}

/// The size of a cluster's segment files.
#[derive(Debug, Clone, Copy)]
pub(super) struct SegmentSize(u64);

impl SegmentSize {
    /// The largest size that is supported, because a base backup holds a segment in memory.
    pub const BYTES_MAX: u64 = 64 << 20;

    pub fn new(bytes: u64) -> Option<Self> {
        let is_valid = bytes.is_power_of_two() && (1 << 20..=Self::BYTES_MAX).contains(&bytes);
        is_valid.then_some(Self(bytes))
    }

    pub fn bytes(self) -> u64 {
        self.0
    }

    /// The position at which the segment of `position` begins.
    pub fn start_of(self, position: u64) -> u64 {
        position - position % self.0
    }

    /// The path of the segment of `position`, within the data directory.
    pub fn path_of(self, timeline: u32, position: u64) -> String {
        let low = (position & 0xffff_ffff) / self.0;
        format!("pg_wal/{timeline:08X}{:08X}{low:08X}", position >> 32)
    }
}

/// Whether `name` is that of a segment file.
pub(super) fn is_segment(name: &str) -> bool {
    name.len() == 24 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn position_beyond_four_gigabytes_is_in_the_file_that_postgres_names() {
        let position = parse("1A/FF000028").unwrap();
        assert_eq!(text(position), "1A/FF000028");
        let path = |bytes| SegmentSize::new(bytes).unwrap().path_of(2, position);
        assert_eq!(path(16 << 20), "pg_wal/000000020000001A000000FF");
        assert_eq!(path(1 << 20), "pg_wal/000000020000001A00000FF0");
    }
}
