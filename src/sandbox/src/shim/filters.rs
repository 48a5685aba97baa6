//! The kernel's filters around an instance: system calls (seccomp) and ports (Landlock). Must not know who the instance is.

use landlock::{AccessNet, NetPort, Ruleset, RulesetAttr, RulesetCreatedAttr, RulesetError};
use libseccomp::{ScmpAction, ScmpArgCompare, ScmpCompareOp, ScmpFilterContext, ScmpSyscall, error::SeccompError};
use nix::sys::{
    prctl,
    resource::{Resource, setrlimit},
};
use serde_json::json;

use super::oci;
use swell_system::error_chain::chain;

/// SMC and Multipath TCP take the ports of TCP, and Landlock does not see them. Programs that try them fall back to TCP.
const PROTOCOLS_OVER_TCP: [u64; 2] = [256, 262];

/// The addresses that a process may bind.
#[derive(Clone, Copy)]
pub(super) enum Binding<'a> {
    /// These ports, and those that the kernel chooses.
    Ports(&'a [u16]),
    /// None, for probes: a Landlock domain of their own would hide the instance's processes from them.
    Nothing,
}

/// Filters this process and all that it starts, for good. `granted` are system calls beyond those of builds.
pub(super) fn install(granted: &[String], binding: Binding<'_>) -> Result<(), String> {
    prctl::set_no_new_privs().map_err(|errno| format!("giving up new privileges: {errno}"))?;
    // Fails only below a hard limit of 0, which the operator chose.
    setrlimit(Resource::RLIMIT_CORE, oci::NO_CORE_DUMPS, oci::NO_CORE_DUMPS).ok();
    if let Binding::Ports(ports) = binding {
        restrict_ports(ports).map_err(|error| format!("restricting ports: {error}"))?;
    }
    close_other_ways_to_ports(binding).map_err(|error| format!("filtering sockets: {error}"))?;
    restrict_calls(granted).map_err(|why| format!("filtering system calls: {why}"))
}

/// Restricts as much as this kernel can; the agent warns at its start where that is nothing.
fn restrict_ports(ports: &[u16]) -> Result<(), RulesetError> {
    let bind = AccessNet::BindTcp | AccessNet::BindUdp;
    let rules = ports.iter().chain(&[0]).map(|port| Ok::<_, RulesetError>(NetPort::new(*port, bind)));
    Ruleset::default().handle_access(bind)?.create()?.add_rules(rules)?.restrict_self().map(drop)
}

fn close_other_ways_to_ports(binding: Binding<'_>) -> Result<(), SeccompError> {
    let mut filter = ScmpFilterContext::new(ScmpAction::Allow)?;
    for protocol in PROTOCOLS_OVER_TCP {
        // The kernel ignores the upper half of the argument.
        let is_asked = ScmpArgCompare::new(2, ScmpCompareOp::MaskedEqual(u32::MAX.into()), protocol);
        filter.add_rule_conditional(ScmpAction::Errno(libc::EPROTONOSUPPORT), ScmpSyscall::from_name("socket")?, &[is_asked])?;
    }
    if matches!(binding, Binding::Nothing) {
        filter.add_rule(ScmpAction::Errno(libc::EACCES), ScmpSyscall::from_name("bind")?)?;
    }
    filter.load()
}

fn restrict_calls(granted: &[String]) -> Result<(), String> {
    let mut filter = oci::seccomp();
    if let Some(rules) = filter["syscalls"].as_array_mut() {
        // A call that is granted is so with all arguments.
        rules.retain(|rule| !granted.iter().any(|name| rule["names"] == json!([name])));
        rules.push(json!({ "names": granted, "action": "SCMP_ACT_ALLOW" }));
    }
    let filter = serde_json::from_value(filter).map_err(|error| error.to_string())?;
    libcontainer::seccomp::initialize_seccomp(&filter).map(drop).map_err(|error| chain(&error))
}

/// Whether `name` is that of a system call which a filter can allow.
pub fn is_system_call(name: &str) -> bool {
    ScmpSyscall::from_name(name).is_ok()
}
