//! Bugs that a test can switch on in storage and consensus, to prove that the test notices them.
//! They work only with the cargo feature `planted-bugs`, which no build for users enables.

/// A deliberate bug. The tests in `tests/system/planted_bugs.rs` must notice each one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlantedBug {
    /// The log acknowledges entries before they are on disk.
    AcknowledgeBeforeSync,
    /// A restarted leader resumes its term without an election.
    RestoreLeader,
    /// A server does not send a write again after the leader has dropped it.
    ForwardOnce,
}

impl PlantedBug {
    /// Whether a test has switched this bug on, with the setting `planted-bug::VARIANT` of
    /// `swell_system::crash`.
    #[cfg(feature = "planted-bugs")]
    pub fn is_on(self) -> bool {
        // `cargo xtask dist` refuses a program that contains this prefix, so no other code of the
        // program may contain it.
        swell_system::crash::setting(&format!("planted-bug::{self:?}")) != 0
    }

    /// Always false, because this build has no planted bugs.
    #[cfg(not(feature = "planted-bugs"))]
    pub const fn is_on(self) -> bool {
        false
    }
}
