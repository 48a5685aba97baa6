//! The settings of the shim's own process, which its command must not inherit.

use nix::{
    errno::Errno,
    sys::{prctl, signal::SigSet},
};

/// The shim's environment, which turns off huge pages. They would cost the shim megabytes of
/// memory, and 2.6 ms to clear and copy them.
pub const ENVIRONMENT: [(&str, &str); 1] = [("MIMALLOC_ALLOW_THP", "0")];

/// The number of the kernel's signals.
const SIGNALS: libc::c_int = 64;

/// Resets the state that a command would otherwise inherit from the shim: the blocked signals, the
/// ignored ones such as SIGPIPE in Rust programs or SIGHUP under `nohup`, and the effect of
/// [`ENVIRONMENT`].
pub(super) fn reset_inherited() -> nix::Result<()> {
    prctl::set_thp_disable(false)?;
    (1..=SIGNALS)
        .filter(|number| ![libc::SIGKILL, libc::SIGSTOP].contains(number))
        .try_for_each(restore_default)?;
    SigSet::empty().thread_set_mask()
}

/// The C library would refuse this for its own signals, which its `posix_spawn` leaves ignored.
fn restore_default(signal: libc::c_int) -> nix::Result<()> {
    let default = [0_u64; 4];
    let none = std::ptr::null_mut::<u64>();
    // SAFETY: in the kernel's structure, zeros mean the default action without flags, as
    // sigaction(2) documents. The last argument is the size of its set of signals.
    Errno::result(unsafe {
        libc::syscall(libc::SYS_rt_sigaction, signal, default.as_ptr(), none, size_of::<u64>())
    })
    .map(drop)
}
