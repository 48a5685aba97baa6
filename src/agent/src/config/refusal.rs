//! The error for an instance that cannot be started.

/// The reason why an instance cannot start, with a hint on how to fix it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub(crate) struct Refusal {
    pub blame: Blame,
    pub reason: String,
    pub hint: String,
}

/// What is at fault if an instance cannot start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Blame {
    Release,
    /// Any release would be refused on this target.
    Target,
    /// The service's data is not there, for example because a disk is not mounted.
    MissingData,
}

impl Refusal {
    pub fn new(reason: impl Into<String>, hint: &str) -> Self {
        Self { blame: Blame::Release, reason: reason.into(), hint: hint.to_owned() }
    }
}
