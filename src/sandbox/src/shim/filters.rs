//! The kernel filters that confine an instance or a container: seccomp for system calls, and
//! Landlock for ports.

use landlock::{AccessNet, NetPort, Ruleset, RulesetAttr, RulesetCreatedAttr, RulesetError};
use libseccomp::{
    ScmpAction, ScmpArgCompare, ScmpCompareOp, ScmpFilterContext, ScmpSyscall, error::SeccompError,
};
use nix::{
    errno::Errno,
    sys::{
        prctl,
        resource::{Resource, setrlimit},
    },
};

use super::oci;
use crate::syscalls;

/// The seccomp filter of a container, as `sock_filter` instructions that the build script
/// compiled.
const CONTAINER_FILTER: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/container.bpf"));
/// The same for a step of a Dockerfile, which may also change its root directory.
const STEP_FILTER: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/step.bpf"));

/// The protocol numbers of SMC and Multipath TCP. They use TCP ports but bypass Landlock, so they
/// are blocked. Programs that try them fall back to TCP.
const PROTOCOLS_OVER_TCP: [u64; 2] = [256, 262];

/// The system calls that Docker allows, and a build does not get. None of them reaches beyond the
/// instance: setting a clock and opening a file handle need capabilities on the host, and another
/// process's memory is guarded as against `ptrace`.
#[rustfmt::skip]
const CALLS_OF_IMAGES: &[&str] = &[
    "adjtimex", "cachestat", "chroot", "clock_adjtime", "fanotify_mark", "fchmodat2",
    "futex_requeue", "futex_wait", "futex_waitv", "futex_wake", "io_pgetevents", "map_shadow_stack",
    "mseal", "name_to_handle_at", "process_mrelease", "process_vm_readv", "process_vm_writev",
    "remap_file_pages",
];

/// The addresses that a process may bind.
#[derive(Clone, Copy)]
pub(super) enum Binding<'a> {
    /// Every address, because the network is the instance's own.
    Anything,
    /// The listed ports, and ephemeral ports that the kernel chooses.
    Ports(&'a [u16]),
    /// No address at all. This is for probes, because a separate Landlock domain would hide the
    /// instance's processes from them.
    Nothing,
}

/// Permanently filters this process and its descendants. `granted` lists system calls that are
/// allowed in addition to those of builds.
pub(super) fn install(granted: &[String], binding: Binding<'_>) -> Result<(), String> {
    prctl::set_no_new_privs().map_err(|errno| format!("giving up new privileges: {errno}"))?;
    // This fails only if the operator has set a hard limit of 0.
    setrlimit(Resource::RLIMIT_CORE, oci::NO_CORE_DUMPS, oci::NO_CORE_DUMPS).ok();
    if let Binding::Ports(ports) = binding {
        restrict_ports(ports).map_err(|error| format!("restricting ports: {error}"))?;
    }
    close_other_ways_to_ports(binding).map_err(|error| format!("filtering sockets: {error}"))?;
    restrict_calls(granted).map_err(|error| format!("filtering system calls: {error}"))
}

/// What an instance with an image may call in addition. An older libseccomp does not know the
/// newest calls, and programs then fall back as on an older kernel.
pub(super) fn calls_of_images() -> impl Iterator<Item = String> {
    CALLS_OF_IMAGES.iter().filter(|name| is_system_call(name)).map(|name| (*name).to_owned())
}

/// Permanently filters the system calls of a container's first process and its descendants.
pub(super) fn install_in_container(is_step: bool) -> nix::Result<()> {
    load(if is_step { STEP_FILTER } else { CONTAINER_FILTER })
}

fn load(filter: &[u8]) -> nix::Result<()> {
    let len =
        u16::try_from(filter.len() / size_of::<libc::sock_filter>()).map_err(|_| Errno::E2BIG)?;
    let program = libc::sock_fprog { len, filter: filter.as_ptr().cast_mut().cast() };
    // SAFETY: the kernel only copies the `len` instructions, which needs no alignment, as
    // seccomp(2) documents.
    Errno::result(unsafe {
        libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, 0, &raw const program)
    })
    .map(drop)
}

/// Restricts ports as far as this kernel supports it. If it has no support, the agent warns at
/// startup.
fn restrict_ports(ports: &[u16]) -> Result<(), RulesetError> {
    let bind = AccessNet::BindTcp | AccessNet::BindUdp;
    let rules =
        ports.iter().chain(&[0]).map(|port| Ok::<_, RulesetError>(NetPort::new(*port, bind)));
    Ruleset::default().handle_access(bind)?.create()?.add_rules(rules)?.restrict_self().map(drop)
}

fn close_other_ways_to_ports(binding: Binding<'_>) -> Result<(), SeccompError> {
    let mut filter = ScmpFilterContext::new(ScmpAction::Allow)?;
    for protocol in PROTOCOLS_OVER_TCP {
        // The kernel ignores the upper half of the argument.
        let is_asked =
            ScmpArgCompare::new(2, ScmpCompareOp::MaskedEqual(u32::MAX.into()), protocol);
        filter.add_rule_conditional(
            ScmpAction::Errno(libc::EPROTONOSUPPORT),
            ScmpSyscall::from_name("socket")?,
            &[is_asked],
        )?;
    }

    if matches!(binding, Binding::Nothing) {
        filter.add_rule(ScmpAction::Errno(libc::EACCES), ScmpSyscall::from_name("bind")?)?;
    }
    filter.load()
}

fn restrict_calls(granted: &[String]) -> Result<(), SeccompError> {
    let mut filter = syscalls::empty_filter()?;
    syscalls::add_rules(&mut filter, granted)?;
    filter.load()
}

/// Whether `name` is that of a system call which a filter can allow.
pub fn is_system_call(name: &str) -> bool {
    ScmpSyscall::from_name(name).is_ok()
}
