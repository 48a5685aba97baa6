//! The settings of the shim's own process, which its command must not inherit.

use nix::sys::{prctl, signal};

/// The shim's environment, which turns off huge pages. They would cost the shim megabytes of
/// memory, and 2.6 ms to clear and copy them.
pub const ENVIRONMENT: [(&str, &str); 1] = [("MIMALLOC_ALLOW_THP", "0")];

/// Resets the state that a command would otherwise inherit from the shim: the blocked signals, the
/// ignored SIGPIPE of Rust programs, and the effect of [`ENVIRONMENT`].
pub(super) fn reset_inherited() -> nix::Result<()> {
    prctl::set_thp_disable(false)?;
    // SAFETY: restores the default disposition, installs no handler.
    unsafe { signal::signal(signal::Signal::SIGPIPE, signal::SigHandler::SigDfl) }?;
    signal::SigSet::empty().thread_set_mask()
}
