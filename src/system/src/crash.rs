//! Crash points: named places at which a test can kill this process, or make one actor panic. The
//! kill uses SIGKILL, so nothing is flushed or unwound, as in a power loss. Without debug
//! assertions, the points compile to nothing.
//!
//! - `SWELL_CRASH_AT=name[:n][,name[:n]…]`: die the n-th time that the point `name` is passed (by
//!   default the first time).
//! - `SWELL_PANIC_AT=name:n[,name:n…]`: panic the n-th time that the actor's point `name` is
//!   passed. A name may be given several times.
//! - `SWELL_CRASH_DIR=DIR`: die or panic at the point `name` if the process can remove the file
//!   `DIR/name`. A test can thus arm a point at any moment. Only the first process to pass the
//!   point dies, and a restart with the same environment survives. A file in `DIR` may also hold a
//!   [`setting`], such as a clock offset or a disk delay.
//! - `SWELL_POLICY_SPEED=n`: see [`policy_speed`].

/// Passes the point `name`; dies there when the environment says so. `name` is `module::step`,
/// unique in the program.
#[cfg(debug_assertions)]
pub fn point(name: &str) {
    imp::point(name);
}

/// Passes the point `name`: nothing happens in a build without debug assertions.
#[cfg(not(debug_assertions))]
#[inline(always)]
pub fn point(_name: &str) {}

/// Passes a point of the actor `name`, and panics there if the environment says so.
///
/// # Panics
/// When a test has armed the point.
#[cfg(debug_assertions)]
pub fn panic_point(name: &str) {
    imp::panic_point(name);
}

/// Passes a point of the actor `name`: nothing happens in a build without debug assertions.
#[cfg(not(debug_assertions))]
#[inline(always)]
pub fn panic_point(_name: &str) {}

/// The number that a test has put into the file `name`; 0 without one.
#[cfg(debug_assertions)]
pub fn setting(name: &str) -> i64 {
    imp::setting(name).unwrap_or_default()
}

/// Always 0 in a build without debug assertions.
#[cfg(not(debug_assertions))]
#[inline(always)]
pub fn setting(_name: &str) -> i64 {
    0
}

/// How many times faster than usual the leader's grace periods pass. It is 1 unless a test says
/// otherwise, and always 1 in a build without debug assertions.
///
/// Use it only where the leader times a policy before it proposes a command. Applying a command
/// must not depend on it, and neither may a timeout that detects a failure, which a slow machine
/// would then trigger.
pub fn policy_speed() -> u32 {
    #[cfg(debug_assertions)]
    if let Some(speed) = *imp::POLICY_SPEED {
        return speed.get();
    }
    1
}

/// Blocks this thread for as many milliseconds as the [`setting`] `name` says, which may change
/// meanwhile.
pub fn delay(name: &str) {
    let mut waited_ms = 0;
    while waited_ms < setting(name) {
        std::thread::sleep(std::time::Duration::from_millis(10));
        waited_ms += 10;
    }
}

/// The variables that must be handed to a child process for its crash points to work; empty outside
/// debug builds.
pub fn inherited_env() -> Vec<(String, String)> {
    if !cfg!(debug_assertions) {
        return Vec::new();
    }
    [AT, DIR]
        .iter()
        .filter_map(|name| Some(((*name).to_owned(), std::env::var(name).ok()?)))
        .collect()
}

const AT: &str = "SWELL_CRASH_AT";
const DIR: &str = "SWELL_CRASH_DIR";
#[cfg(debug_assertions)]
const PANIC_AT: &str = "SWELL_PANIC_AT";

#[cfg(debug_assertions)]
mod imp {
    use std::{
        collections::{BTreeMap, BTreeSet},
        num::NonZeroU32,
        path::PathBuf,
        sync::{LazyLock, Mutex, PoisonError},
    };

    /// The passes at which each point fires, and how often each point has been passed.
    #[derive(Default)]
    pub(super) struct Plan {
        at: BTreeMap<String, BTreeSet<u32>>,
        passed: BTreeMap<String, u32>,
    }

    impl Plan {
        pub(super) fn parse(text: &str) -> Self {
            let mut plan = Self::default();
            for part in text.split(',').filter(|part| !part.is_empty()) {
                let (name, n) =
                    match part.rsplit_once(':').and_then(|(name, n)| Some((name, n.parse().ok()?)))
                    {
                        Some((name, n)) => (name, n),
                        None => (part, 1),
                    };
                plan.at.entry(name.to_owned()).or_default().insert(n);
            }
            plan
        }

        /// Counts one pass of the point. Returns the pass's number if the point fires.
        pub(super) fn pass(&mut self, name: &str) -> Option<u32> {
            let at = self.at.get(name)?;
            let passed = self.passed.entry(name.to_owned()).or_default();
            *passed += 1;
            at.contains(passed).then_some(*passed)
        }
    }

    static CRASHES: LazyLock<Mutex<Plan>> = LazyLock::new(|| Mutex::new(from_env(super::AT)));
    static PANICS: LazyLock<Mutex<Plan>> = LazyLock::new(|| Mutex::new(from_env(super::PANIC_AT)));
    static ARMED: LazyLock<Option<PathBuf>> =
        LazyLock::new(|| std::env::var_os(super::DIR).map(PathBuf::from));

    pub(super) static POLICY_SPEED: LazyLock<Option<NonZeroU32>> =
        LazyLock::new(|| std::env::var("SWELL_POLICY_SPEED").ok()?.parse().ok());

    fn from_env(name: &str) -> Plan {
        Plan::parse(&std::env::var(name).unwrap_or_default())
    }

    fn pass(plan: &Mutex<Plan>, name: &str) -> Option<u32> {
        plan.lock().unwrap_or_else(PoisonError::into_inner).pass(name)
    }

    fn is_armed(name: &str) -> bool {
        ARMED.as_ref().is_some_and(|folder| std::fs::remove_file(folder.join(name)).is_ok())
    }

    pub(super) fn setting(name: &str) -> Option<i64> {
        std::fs::read_to_string(ARMED.as_ref()?.join(name)).ok()?.parse().ok()
    }

    pub(super) fn point(name: &str) {
        if pass(&CRASHES, name).is_some() || is_armed(name) {
            // A SIGKILL to our own process is delivered before the call returns. The abort only
            // satisfies the compiler.
            nix::sys::signal::raise(nix::sys::signal::Signal::SIGKILL).ok();
            std::process::abort();
        }
    }

    pub(super) fn panic_point(name: &str) {
        if let Some(passing) = pass(&PANICS, name) {
            panic!("planted panic at {name}:{passing}");
        }
        assert!(!is_armed(name), "planted panic at {name}");
    }
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use super::imp::Plan;

    #[test]
    fn plan_names_points_and_passings() {
        let mut plan = Plan::parse("shim::before_child,rollout:2,rollout:4");
        assert_eq!(plan.pass("shim::before_child"), Some(1), "names may contain colons");
        assert_eq!(plan.pass("shim::before_child"), None);
        let passings: Vec<_> = (0..5).filter_map(|_| plan.pass("rollout")).collect();
        assert_eq!(passings, [2, 4]);
        assert_eq!(plan.pass("another"), None);
    }
}
