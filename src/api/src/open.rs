//! Enums in responses are open: a newer server may send a variant that an older client does not
//! know. Requests and stored records use the enums themselves, and refuse unknown variants.

use std::fmt;

use serde::{
    Deserialize, Deserializer, Serialize,
    de::{DeserializeOwned, Error as _},
};
use serde_json::Value;

/// A variant of the enum `T`, or the name of a variant that only a newer server knows.
///
/// An unknown variant equals no known one, so it never passes a comparison with a successful state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Open<T> {
    Known(T),
    Unknown(String),
}

impl<T: Copy> Open<T> {
    /// The variant, if this program knows it.
    pub fn known(&self) -> Option<T> {
        match self {
            Self::Known(variant) => Some(*variant),
            Self::Unknown(_) => None,
        }
    }
}

impl<T: PartialEq> PartialEq<T> for Open<T> {
    fn eq(&self, other: &T) -> bool {
        matches!(self, Self::Known(variant) if variant == other)
    }
}

/// Shows the name that the variant has in the API, such as `rolled-back`.
impl<T: Copy + Serialize> fmt::Display for Open<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = serde_json::to_value(self).unwrap_or_default();
        f.pad(name.as_str().unwrap_or_default())
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Open<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = Value::deserialize(deserializer)?;
        match T::deserialize(&value) {
            Ok(variant) => Ok(Self::Known(variant)),
            Err(error) => {
                unknown_variant(&error).map(Self::Unknown).ok_or_else(|| D::Error::custom(error))
            }
        }
    }
}

/// The name of the variant that `error` calls unknown. serde_json reports it only as text.
fn unknown_variant(error: &serde_json::Error) -> Option<String> {
    let text = error.to_string();
    let (name, _) = text.strip_prefix("unknown variant `")?.split_once('`')?;
    Some(name.escape_debug().to_string())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::{build::AttemptOutcome, pipeline::SourceView, rollout::evidence::EvidenceView};

    #[test]
    fn known_and_unknown_variants_keep_their_names() {
        for (name, known) in [("timed-out", Some(AttemptOutcome::TimedOut)), ("evicted", None)] {
            let outcome: Open<AttemptOutcome> = from_value(json!(name)).unwrap();
            assert_eq!(outcome.known(), known);
            assert_eq!(outcome.to_string(), name);
            assert_eq!(json!(outcome), name);
            assert_ne!(outcome, AttemptOutcome::Succeeded);
        }
    }

    #[test]
    fn unknown_variant_may_have_fields() {
        let evidence: Open<EvidenceView> = from_value(json!({ "kind": "vote", "yes": 3 })).unwrap();
        assert!(matches!(evidence, Open::Unknown(name) if name == "vote"));
        let source: Open<SourceView> = from_value(json!({ "bucket": "shop" })).unwrap();
        assert!(matches!(source, Open::Unknown(name) if name == "bucket"));
    }

    #[test]
    fn malformed_value_is_still_an_error() {
        assert!(from_value::<Open<AttemptOutcome>>(json!(3)).is_err());
        assert!(from_value::<Open<EvidenceView>>(json!({ "kind": "promoted" })).is_err());
    }
}
