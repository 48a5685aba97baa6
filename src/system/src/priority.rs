//! The scheduling priority of threads.

use nix::libc;

/// The nice value of threads for which other servers wait. On a busy machine they would answer too
/// late, and one election would follow another.
const NICENESS: i32 = -10;

/// Lets this thread, and those that it starts from now on, run before others of its control group.
/// Has no effect without the right to it: `LimitNICE` in the unit, or root.
pub fn raise() {
    // SAFETY: only numbers go in. On Linux it concerns the calling thread alone.
    unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, NICENESS) };
}
