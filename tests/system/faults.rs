//! Faults chosen from a seed, and a ledger of the injected faults and of what users noticed.

use std::{collections::BTreeMap, io::Write as _, path::Path};

use serde_json::json;

use crate::{
    harness::{Client, Dev},
    spare_gateway::SpareGateway,
    traffic::Met,
};

/// A small random number generator (xorshift64*, Vigna 2016). A seed must lead to the same choices
/// on every machine.
pub struct Dice(u64);

impl Dice {
    pub fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1)
    }

    pub fn below(&mut self, bound: u64) -> u64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        self.0.wrapping_mul(0x2545_F491_4F6C_DD1D) % bound
    }

    fn pick(&mut self, from: &[i32]) -> Option<i32> {
        if from.is_empty() { None } else { Some(from[self.below(from.len() as u64) as usize]) }
    }
}

/// Reads a number from the environment variable `name`, which is set by `cargo xtask chaos` or by a
/// person who reproduces a failure.
pub fn number_from(name: &str, otherwise: u64) -> u64 {
    std::env::var(name).map_or(otherwise, |text| {
        text.parse().unwrap_or_else(|_| panic!("{name}={text} is no number"))
    })
}

/// The kinds of processes that are killed while users send requests. The gateway is a spare one
/// without users, because a killed gateway always loses its requests in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Victim {
    Server,
    Runner,
    Gateway,
    Agent,
    Shim,
    Instance,
}

impl Victim {
    pub const ALL: [Self; 6] =
        [Self::Server, Self::Runner, Self::Gateway, Self::Agent, Self::Shim, Self::Instance];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Server => "killed server",
            Self::Runner => "killed runner",
            Self::Gateway => "killed gateway",
            Self::Agent => "killed agent",
            Self::Shim => "killed shim",
            Self::Instance => "killed instance",
        }
    }

    /// Kills one process of this kind, if any is running. Instances and their shims are killed only
    /// on `target`, so that other targets keep answering.
    pub fn kill(self, dev: &Dev, spare: &mut SpareGateway, target: &str, dice: &mut Dice) -> bool {
        let folder = dev.data().join("agents").join(target);
        let pid = match self {
            Self::Server => dev.role("server", ""),
            Self::Runner => dev.role("runner", ""),
            Self::Gateway => {
                spare.kill(dev);
                return true;
            }
            Self::Agent => dev.role("agent", &format!("web-{}", 1 + dice.below(3))),
            Self::Shim => {
                let shims_below =
                    |folder: &Path| dev.processes(&["swell shim", &folder.to_string_lossy()]);
                let of_builds = shims_below(&dev.data().join("server"));
                // Prefers the shims of builds, which are fewer and shorter-lived.
                dice.pick(&if of_builds.is_empty() { shims_below(&folder) } else { of_builds })
            }
            Self::Instance => dice.pick(&instances_below(dev, &folder)),
        };
        pid.inspect(|pid| Dev::kill(*pid)).is_some()
    }
}

/// The processes of `hello`'s instances whose releases are below `folder`.
pub fn instances_below(dev: &Client, folder: &Path) -> Vec<i32> {
    let is_there = |pid: &i32| {
        std::fs::read_link(format!("/proc/{pid}/cwd")).is_ok_and(|cwd| cwd.starts_with(folder))
    };
    dev.processes(&["bin/hello"]).into_iter().filter(is_there).collect()
}

/// Counts the injected faults and their outcomes. Even if the test fails, it appends a line of JSON
/// to the file that `FAULTS_LEDGER` names, for `cargo xtask chaos`.
#[derive(Debug, Default)]
pub struct Ledger {
    injected: BTreeMap<&'static str, u64>,
    endings: BTreeMap<String, u64>,
    requests: u64,
    failed: u64,
}

impl Ledger {
    /// A ledger that requires each of `kinds` to be injected by the end of the test.
    pub fn of(kinds: &[&'static str]) -> Self {
        let mut ledger = Self::default();
        ledger.injected.extend(kinds.iter().map(|kind| (*kind, 0)));
        ledger
    }

    pub fn injected(&mut self, kind: &'static str, times: u64) {
        *self.injected.entry(kind).or_default() += times;
    }

    pub fn times(&self, kind: &str) -> u64 {
        self.injected.get(kind).copied().unwrap_or_default()
    }

    pub fn ended(&mut self, ending: &str) {
        *self.endings.entry(ending.to_owned()).or_default() += 1;
    }

    pub fn users_met(&mut self, met: &Met) {
        self.requests = met.requests();
        self.failed = met.failures.len() as u64;
    }

    #[track_caller]
    pub fn assert_complete(&self) {
        let missing: Vec<_> =
            self.injected.iter().filter(|(_, times)| **times == 0).map(|(kind, _)| *kind).collect();
        assert!(missing.is_empty(), "never injected: {missing:?}");
        assert!(self.requests > 0 && self.failed == 0, "{self:?}");
    }
}

impl Drop for Ledger {
    fn drop(&mut self) {
        eprintln!("{self:?}");
        let Some(path) = std::env::var_os("FAULTS_LEDGER") else { return };
        let injected = &self.injected;
        let endings = &self.endings;
        let line = json!({ "injected": injected, "endings": endings, "requests": self.requests, "failed": self.failed });
        let file = std::fs::OpenOptions::new().create(true).append(true).open(path);
        if let Err(error) = file.and_then(|mut file| writeln!(file, "{line}")) {
            eprintln!("the ledger of faults is not kept: {error}");
        }
    }
}
