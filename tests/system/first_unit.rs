//! Imitates the restrictions in which the agent's systemd unit of version 0.1.0 differs from
//! today's. `cargo xtask vm` uses the unit itself.

use libseccomp::{ScmpAction, ScmpArgCompare, ScmpCompareOp, ScmpFilterContext, ScmpSyscall};
use nix::libc;

const CAP_NET_ADMIN: libc::c_ulong = 12;

/// What `RestrictNamespaces=mnt ipc user` leaves out.
const FORBIDDEN: [i32; 4] =
    [libc::CLONE_NEWPID, libc::CLONE_NEWNET, libc::CLONE_NEWUTS, libc::CLONE_NEWCGROUP];

/// Restricts this thread, and everything that it starts from now on.
pub fn enter() {
    // SAFETY: this request of prctl(2) takes only numbers.
    let dropped = unsafe { libc::prctl(libc::PR_CAPBSET_DROP, CAP_NET_ADMIN, 0, 0, 0) };
    assert_eq!(dropped, 0);

    let mut filter = ScmpFilterContext::new(ScmpAction::Allow).unwrap();
    let call = |name| ScmpSyscall::from_name(name).unwrap();
    let refused = ScmpAction::Errno(libc::EPERM);
    for flag in FORBIDDEN.map(|flag| flag as u64) {
        for (name, argument) in [("unshare", 0), ("clone", 0), ("setns", 1)] {
            let has_flag = ScmpArgCompare::new(argument, ScmpCompareOp::MaskedEqual(flag), flag);
            filter.add_rule_conditional(refused, call(name), &[has_flag]).unwrap();
        }
    }

    // systemd also refuses the calls in which it cannot see the kind of namespace.
    let any_kind = ScmpArgCompare::new(1, ScmpCompareOp::Equal, 0);
    filter.add_rule_conditional(refused, call("setns"), &[any_kind]).unwrap();
    filter.add_rule(ScmpAction::Errno(libc::ENOSYS), call("clone3")).unwrap();
    filter.load().unwrap();
}
