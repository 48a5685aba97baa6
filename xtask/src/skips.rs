//! Chooses the tests that this machine cannot run, so that the test runner counts them as skipped.
//! A Rust test cannot skip itself: if it returned early, it would count as passed.

use std::{env, fs};

use crate::{conda, setup};

/// The tests that need root, as a filter of nextest.
const NEED_ROOT: &str = "binary(agent) | binary(attempts) | binary(sandbox) | binary(system) \
    | test(data_dirs::) | test(full_disk_is_reported) | test(full_disk_stops_the_server) \
    | test(server_exits_when_its_disk_is_full) | test(writer_has_the_priority) \
    | test(git_that_was_taken_over) | test(network::transit::) | test(files_belong_to_the_deploy)";

/// The tests that need Landlock's rules for ports.
const NEED_PORT_RULES: &str =
    "test(service_cannot_read_signal_trace) | test(service_that_is_granted_more)";

/// Tests that are left out.
pub struct Skipped {
    /// A filter of nextest that matches the tests.
    pub filter: &'static str,
    /// What the tests need.
    pub need: &'static str,
}

/// The tests to leave out here. In CI there are none, so that a missing prerequisite is a failure.
pub fn of_this_machine() -> Vec<Skipped> {
    if env::var_os("CI").is_some() {
        return Vec::new();
    }
    let mut skipped = Vec::new();
    for program in conda::PROGRAMS.iter().filter(|program| program.find().is_none()) {
        skipped.push(Skipped { filter: program.tests, need: program.title });
    }
    if !setup::is_root() {
        skipped.push(Skipped { filter: NEED_ROOT, need: "root" });
        return skipped;
    }
    if !has_port_rules(&fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default()) {
        skipped.push(Skipped { filter: NEED_PORT_RULES, need: "Linux 6.7" });
    }
    skipped
}

fn has_port_rules(kernel: &str) -> bool {
    kernel.split(['.', '-']).map_while(|number| number.parse::<u32>().ok()).ge([6, 7])
}

#[cfg(test)]
mod tests {
    use super::has_port_rules;

    #[test]
    fn kernel_versions_are_compared_by_number() {
        let kernels = ["5.15.0", "6.1.0-18-amd64", "6.7.0", "6.12.9+bpo-amd64\n", "7.0.1"];
        assert_eq!(kernels.map(has_port_rules), [false, false, true, true, true]);
    }
}
