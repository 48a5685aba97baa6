//! Kills processes at every crash point that a push passes. Each push must still reach its expected
//! outcome.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use crate::{
    harness::{Conditions, require_root},
    scene::Scene,
};

/// The prefixes of the crash points that a push passes.
const ON_THE_WAY: [&str; 7] = ["agent", "attempt", "runtime", "shim", "storage", "store", "unpack"];

/// Crash points that these few pushes do not reach.
///
/// An agent records that an instance leaves without a successor, and removes a pipeline's
/// directory, only when the release is no longer desired. `tests/agent` covers that.
///
/// Only a Dockerfile writes layers. `dockerfiles::full::interrupted` covers that.
///
/// Only tests with accessories start any. `test_databases::full` covers that.
///
/// Snapshots and purges of the log happen only after thousands of entries, and installing a
/// snapshot needs another server. The tests of `raft` and `storage` cover those.
const OFF_THE_WAY: [&str; 10] = [
    "agent::leave_recorded",
    "agent::left",
    "attempt::accessory_started",
    "attempt::layer_written",
    "storage::after_install",
    "storage::after_snapshot",
    "storage::after_state_sync",
    "storage::before_install",
    "storage::before_snapshot",
    "storage::before_state_sync",
];

/// The number of concurrent pushes.
const PIPELINES: u64 = 4;

/// The number of rounds of pushes over which the points are spread. With fewer rounds, one round
/// would have so many of the shim's points that a build runs out of attempts.
const ROUNDS: usize = 4;

/// The number of rounds after which every armed point must have been reached.
const ROUNDS_MAX: usize = 8;

/// Crash points that are armed by a file with the point's name. The first process that reaches the
/// point removes the file and dies.
struct CrashPoints {
    folder: tempfile::TempDir,
    all: Vec<String>,
}

impl CrashPoints {
    /// Collects every crash point that a push passes, from the source code.
    fn new() -> Self {
        let source = Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap()).join("src");
        let mut all = BTreeSet::new();
        collect_points(&source, &mut all);
        assert!(OFF_THE_WAY.iter().all(|point| all.remove(*point)), "a point was renamed: {all:?}");
        let is_on_the_way = |point: &String| {
            point.split_once("::").is_some_and(|(part, _)| ON_THE_WAY.contains(&part))
        };
        let all: Vec<String> = all.into_iter().filter(is_on_the_way).collect();
        assert!(all.len() > 50, "crash points are not found in {}: {all:?}", source.display());
        Self { folder: tempfile::tempdir().unwrap(), all }
    }

    fn conditions(&self) -> Conditions {
        let folder = self.folder.path().to_string_lossy().into_owned();
        Conditions { env: vec![("SWELL_CRASH_DIR", folder)], ..Conditions::default() }
    }

    fn file(&self, point: &str) -> PathBuf {
        self.folder.path().join(point)
    }

    /// Arms the points of one round. Consecutive points are armed in different rounds.
    fn arm(&self, round: usize) {
        for point in self.all.iter().skip(round).step_by(ROUNDS) {
            std::fs::write(self.file(point), "").unwrap();
        }
    }

    /// The armed points that no process has reached yet.
    fn not_passed(&self) -> Vec<&str> {
        self.all.iter().filter(|point| self.file(point).exists()).map(String::as_str).collect()
    }
}

fn collect_points(folder: &Path, points: &mut BTreeSet<String>) {
    for entry in std::fs::read_dir(folder).unwrap().flatten() {
        let path = entry.path();
        if path.is_dir() {
            collect_points(&path, points);
        } else {
            let text = std::fs::read_to_string(&path).unwrap();
            let names = text
                .split("swell_system::crash::point(\"")
                .skip(1)
                .filter_map(|rest| rest.split('"').next());
            points.extend(names.map(str::to_owned));
        }
    }
}

#[test]
fn pushes_end_right_and_users_notice_nothing_though_processes_die_at_every_crash_point() {
    require_root();
    let points = CrashPoints::new();
    let mut scene =
        Scene::set_up(PIPELINES as usize, points.conditions(), &["death at a crash point"]);
    let mut seed = 1;
    for round in 0..ROUNDS_MAX {
        if round < ROUNDS {
            points.arm(round);
        } else if points.not_passed().is_empty() {
            break;
        }
        eprintln!("seed {seed}: armed {:?}", points.not_passed());
        let armed = points.not_passed().len();
        scene.push_each(seed..seed + PIPELINES, |_, _, _| ());
        scene.ledger.injected("death at a crash point", (armed - points.not_passed().len()) as u64);
        seed += PIPELINES;
    }
    assert_eq!(points.not_passed(), [""; 0], "nobody died at these points");
    scene.finish();
}
