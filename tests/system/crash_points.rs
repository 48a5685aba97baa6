//! Processes die at every crash point on the way of a push: each push comes to its one right ending
//! all the same.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use crate::{
    harness::{Conditions, isolation_is_here},
    scene::Scene,
};

/// Parts of the program whose points lie on the way of a push.
const ON_THE_WAY: [&str; 7] = ["agent", "attempt", "runtime", "shim", "storage", "store", "unpack"];

/// Points that so few pushes do not reach. An agent records that an instance leaves before its
/// successor came, and removes the folder of a pipeline, only when its release is not desired any
/// more: `tests/agent` tries that. Snapshots are taken, and the log is purged, after thousands of
/// entries, and are installed from other servers: `raft` and `storage` try those.
const OFF_THE_WAY: [&str; 8] = [
    "agent::leave_recorded",
    "agent::left",
    "storage::after_install",
    "storage::after_snapshot",
    "storage::after_state_sync",
    "storage::before_install",
    "storage::before_snapshot",
    "storage::before_state_sync",
];

/// How many pushes are under way at once.
const PIPELINES: u64 = 4;

/// In how many rounds of pushes the points are armed. Fewer would put so many of the shim's into
/// one that a build runs out of attempts.
const ROUNDS: usize = 4;

/// When points that are armed must have been passed.
const ROUNDS_MAX: usize = 8;

/// Points that are armed by files with their names: the first process that passes one removes the
/// file and dies.
struct CrashPoints {
    folder: tempfile::TempDir,
    all: Vec<String>,
}

impl CrashPoints {
    /// Every point on the way of a push, read from the source.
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

    /// Arms the share of a round: points that follow each other are armed in different rounds.
    fn arm(&self, round: usize) {
        for point in self.all.iter().skip(round).step_by(ROUNDS) {
            std::fs::write(self.file(point), "").unwrap();
        }
    }

    /// The points that are armed, and nobody died at.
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
    if !isolation_is_here() {
        return;
    }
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
