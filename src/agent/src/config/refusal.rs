//! The error for an instance that cannot be started.

/// The reason why an instance cannot start, with a hint on how to fix it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub(crate) struct Refusal {
    /// Whether any release would be refused, for example because a disk is not mounted.
    pub blames_target: bool,
    pub reason: String,
    pub hint: String,
}

impl Refusal {
    pub fn new(reason: impl Into<String>, hint: &str) -> Self {
        Self { blames_target: false, reason: reason.into(), hint: hint.to_owned() }
    }
}
