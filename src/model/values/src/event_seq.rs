//! The sequence number that orders events.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::ids::IdError;

/// Sequence number of an event: the index of the Raft log entry that appended it, and its position
/// within that entry. Written `120.3`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct EventSeq {
    /// The Raft log index.
    pub index: u64,
    /// Position within the entry, from 0.
    pub ordinal: u32,
}

impl fmt::Display for EventSeq {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.index, self.ordinal)
    }
}

impl FromStr for EventSeq {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let parsed = text.split_once('.').and_then(|(index, ordinal)| {
            Some(Self { index: index.parse().ok()?, ordinal: ordinal.parse().ok()? })
        });
        parsed.ok_or_else(|| IdError {
            text: text.to_owned(),
            expected: "an event's sequence number, such as `120.3`",
        })
    }
}

impl Serialize for EventSeq {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.collect_str(self)
        } else {
            (self.index, self.ordinal).serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for EventSeq {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            return String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom);
        }
        let (index, ordinal) = <(u64, u32)>::deserialize(deserializer)?;
        Ok(Self { index, ordinal })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn sequence_number_is_text_for_people_and_a_pair_in_state() {
        let seq = EventSeq { index: 120, ordinal: 3 };
        assert_eq!(serde_json::to_string(&seq).unwrap(), r#""120.3""#);
        assert_eq!(serde_json::from_str::<EventSeq>(r#""120.3""#).unwrap(), seq);
        assert_eq!(rmp_serde::to_vec(&seq).unwrap(), [0x92, 120, 3]);
        assert_eq!(rmp_serde::from_slice::<EventSeq>(&[0x92, 120, 3]).unwrap(), seq);
        for bad in ["", "120", "120.", ".3", "120.3.1"] {
            assert!(bad.parse::<EventSeq>().is_err(), "{bad}");
        }
    }
}
