//! Divides the full tier into parts that can run separately, each within 45 minutes.
//!
//! A test belongs to the first part that claims it, and the last part claims every test. So each
//! test runs exactly once, even if nobody adds its module here.

use anyhow::Result;

use crate::Usage;

/// One part of the full tier.
#[derive(Debug)]
pub struct Part {
    pub name: &'static str,
    pub work: Work,
}

/// What a part runs.
#[derive(Debug, PartialEq)]
pub enum Work {
    /// The lints, and the tests that `.config/nextest.toml` selects by default.
    Quick,
    /// These modules of `tests/system`, separated by white space.
    System(&'static str),
    /// The system tests that need the program of the previous version.
    Upgrade,
    /// The Debian package in a virtual machine.
    VirtualMachine,
    /// Many simulated histories from a fresh seed.
    Simulation,
    /// The examples in doc comments, and every test that no other part has.
    Rest,
}

/// All parts, beginning with the quick tier. When one nears its 45 minutes, move a module.
pub const PARTS: &[Part] = &[
    Part { name: "quick", work: Work::Quick },
    Part {
        name: "faults",
        work: Work::System(
            "chaos crash_points fault_table planted_bugs slow_disks switch_outage torture",
        ),
    },
    Part {
        name: "cluster",
        work: Work::System(
            "actors alerts backups consistency content downtime failover identities install \
             members restores",
        ),
    },
    Part {
        name: "builds",
        work: Work::System(
            "caches ci distribution dockerfiles images phase_kills repositories runners \
             scheduling triggers",
        ),
    },
    Part {
        name: "rollouts",
        work: Work::System("canary causes changes protections push release_process"),
    },
    Part {
        name: "services",
        work: Work::System(
            "accessories calls placement private_networks services slow_clients web_apps",
        ),
    },
    Part { name: "data", work: Work::System("data") },
    Part { name: "upgrade", work: Work::Upgrade },
    Part { name: "vm", work: Work::VirtualMachine },
    Part { name: "simulation", work: Work::Simulation },
    Part { name: "rest", work: Work::Rest },
];

/// The part with this name.
pub fn named(name: &str) -> Result<&'static Part> {
    PARTS.iter().find(|part| part.name == name).ok_or_else(|| {
        let names: Vec<&str> = PARTS.iter().map(|part| part.name).collect();
        Usage(format!("`{name}` is not a part. The parts are {}", names.join(", "))).into()
    })
}

impl Part {
    /// The tests of this part, as a filter of nextest.
    pub fn filter(&self) -> String {
        let earlier = PARTS.iter().take_while(|part| part.name != self.name);
        let claims: Vec<String> =
            [self].into_iter().chain(earlier).map(|part| format!("({})", part.claim())).collect();
        claims.join(" - ")
    }

    fn claim(&self) -> String {
        let in_system = |modules: &str| {
            let modules: Vec<&str> = modules.split_whitespace().collect();
            format!("binary(system) & test(/^({})::/)", modules.join("|"))
        };
        match self.work {
            Work::Quick => "default()".to_owned(),
            Work::System(modules) => in_system(modules),
            Work::Upgrade => in_system("upgrade"),
            Work::VirtualMachine | Work::Simulation => "none()".to_owned(),
            Work::Rest => "all()".to_owned(),
        }
    }

    /// The arguments with which cargo compiles only the test programs that this part can need.
    pub fn targets(&self) -> &'static str {
        if matches!(self.work, Work::System(_) | Work::Upgrade) { "--test system" } else { "" }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::{PARTS, Work, named};
    use crate::{USAGE, Usage, steps};

    #[test]
    fn first_part_is_the_quick_tier_and_the_last_takes_the_rest() {
        assert_eq!(PARTS[0].filter(), "(default())");
        let rest = PARTS.last().unwrap().filter();
        assert!(rest.starts_with("(all()) - (default()) - (binary(system) & test(/^("), "{rest}");
    }

    #[test]
    fn every_module_of_a_part_exists() {
        for part in PARTS {
            let Work::System(modules) = part.work else { continue };
            for module in modules.split_whitespace() {
                let file = steps::root().join(format!("tests/system/{module}.rs"));
                assert!(file.exists(), "part {} names {module}, which is no module", part.name);
            }
        }
    }

    #[test]
    fn workflow_and_usage_name_every_part() {
        let names: Vec<&str> = PARTS.iter().map(|part| part.name).collect();
        let workflow = fs::read_to_string(steps::root().join(".github/workflows/ci.yml")).unwrap();
        assert!(workflow.contains(&format!("{names:?}")), "ci.yml must list {names:?}");

        let usage = USAGE.split_whitespace().collect::<Vec<_>>().join(" ").replace(" or ", ", ");
        assert!(usage.contains(&names.join(", ")), "the usage must list {names:?}");
    }

    #[test]
    fn unknown_part_is_refused_with_the_names_of_all() {
        let error = named("fault").unwrap_err();
        assert!(error.is::<Usage>());
        assert!(error.to_string().contains("quick, faults"), "{error}");
    }
}
