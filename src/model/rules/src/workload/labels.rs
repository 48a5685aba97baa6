//! Checks the labels and other properties that machines claim.

use std::collections::BTreeMap;

use swell_records::{fleet::LABELS_MAX, rejection::RuleError};

use crate::context::invalid;

/// Rejects labels or a selector with more than [`LABELS_MAX`] entries, or with a name or value
/// longer than 100 bytes.
pub(crate) fn check_labels(labels: &BTreeMap<String, String>) -> Result<(), RuleError> {
    let short = |text: &String| text.len() <= 100 && !text.chars().any(char::is_control);
    if labels.len() > LABELS_MAX
        || !labels.iter().all(|(name, value)| !name.is_empty() && short(name) && short(value))
    {
        return Err(invalid(
            "labels",
            format!(
                "at most {LABELS_MAX} labels are allowed, with names and values of up to 100 \
                 bytes"
            ),
        ));
    }
    Ok(())
}

/// Checks a text that describes a target, such as its zone.
pub(crate) fn check_property(what: &str, text: &str) -> Result<(), RuleError> {
    if text.is_empty() || text.len() > 100 || text.chars().any(char::is_control) {
        return Err(invalid(what, "it must have between 1 and 100 printable bytes"));
    }
    Ok(())
}
