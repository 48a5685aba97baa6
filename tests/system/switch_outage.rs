//! Kills the only server while releases are being switched, and keeps it down. Users must notice
//! nothing, and afterward every switch must complete.
//!
//! Several pipelines switch one after another, so that one outage hits each at a different moment.

use std::{
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use serde_json::Value;

use crate::{
    faults::{Ledger, number_from},
    harness::{Dev, copy, example, require_root, text},
    pusher::{assert_serves, host, quick},
    traffic::Traffic,
};

/// How many moments are tried unless `MOMENTS` says otherwise.
const MOMENTS: u64 = 6;

/// The seconds for which the server stays down, unless `AWAY_S` says otherwise.
const AWAY_S: u64 = 5;

/// The most pipelines that share one outage. With more, rollouts would miss their deadlines on two
/// cores.
const PIPELINES_MAX: u64 = 10;

/// The stages in which the outage can hit a rollout, indexed by the number of gates that the
/// rollout has passed.
const PLACES: [&str; 3] =
    ["server away in first wave", "server away in bake", "server away in last wave"];

/// A version of the sample, built on this machine.
struct Artifact {
    version: u64,
    folder: PathBuf,
    pipeline_file: PathBuf,
}

impl Artifact {
    fn build(folder: &Path, version: u64) -> Self {
        let source = folder.join(format!("source-{version}"));
        let output = folder.join(format!("artifact-{version}"));
        copy(&example("hello"), &source);
        std::fs::write(source.join("VERSION"), format!("{version}\n")).unwrap();

        let pipeline_file = source.join("swell.toml");
        std::fs::write(&pipeline_file, quick(&source).replace("bake = \"1s\"", "bake = \"2s\""))
            .unwrap();
        let made = Command::new("make")
            .arg("install")
            .arg(format!("prefix={}", output.display()))
            .current_dir(&source)
            .output();
        let made = made.unwrap();
        assert!(made.status.success(), "{}", text(&made.stderr));
        Self { version, folder: output, pipeline_file }
    }

    /// Uploads the artifact, which starts a deploy.
    fn push(&self, dev: &Dev, pipeline: &str) {
        let commit = format!("{:040x}", self.version);
        let folder = self.folder.to_string_lossy();
        let file = self.pipeline_file.to_string_lossy();
        dev.ok(&[
            "artifact",
            "push",
            pipeline,
            &folder,
            "--commit",
            &commit,
            "--ref",
            "refs/heads/main",
            "--file",
            &file,
            "--detach",
        ]);
    }

    /// Pushes the artifact to one pipeline after another, spread over `duration`.
    fn push_in_turn(&self, dev: &Dev, pipelines: &[String], duration: Duration) {
        std::thread::scope(|scope| {
            for (turn, pipeline) in (0..).zip(pipelines) {
                scope.spawn(move || {
                    std::thread::sleep(duration * turn / pipelines.len() as u32);
                    self.push(dev, pipeline);
                });
            }
        });
    }

    /// Waits until the artifact is deployed in all `pipelines`. `before` is the number of earlier
    /// rollouts of each.
    fn deployed(&self, dev: &Dev, pipelines: &[String], before: usize) -> Vec<Value> {
        let deployed = pipelines.iter().map(|pipeline| {
            let rollout = dev.ended_rollout(pipeline, before);
            assert_eq!(rollout["state"], "deployed", "{rollout}");
            let rollouts = dev.get(&format!("/v1/rollouts?pipeline={pipeline}&limit=100"));
            assert_eq!(
                rollouts["items"].as_array().unwrap().len(),
                before + 1,
                "one rollout a push: {rollouts:#}"
            );
            assert_serves(dev, &[dev.gateway], pipeline, &rollout["release"], self.version);
            rollout
        });
        deployed.collect()
    }
}

/// The current Unix time in milliseconds, which is the API's format for times.
fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64
}

fn time(rollout: &Value, name: &str) -> u64 {
    rollout[name].as_u64().unwrap()
}

#[test]
fn switches_end_right_and_users_notice_nothing_though_the_server_goes_away_in_their_midst() {
    require_root();
    let wanted = number_from("MOMENTS", MOMENTS);
    let away = Duration::from_secs(number_from("AWAY_S", AWAY_S));
    let mut dev = Dev::start(3);
    dev.ok(&["env", "create", "production"]);
    dev.ok(&["repo", "create", "shops"]);
    let pipelines: Vec<String> =
        (1..=wanted.min(PIPELINES_MAX)).map(|number| format!("shop-{number}")).collect();
    for pipeline in &pipelines {
        dev.ok(&["pipeline", "create", pipeline, "--repo", "shops"]);
    }
    let folder = tempfile::tempdir().unwrap();
    let first = Artifact::build(folder.path(), 1);
    first.push_in_turn(&dev, &pipelines, Duration::from_secs(5));
    let rollouts = first.deployed(&dev, &pipelines, 0);
    // Measures how long a switch takes on this machine. The moments are spread over that time.
    let mut lengths: Vec<u64> = rollouts
        .iter()
        .map(|rollout| time(rollout, "ended_at") - time(rollout, "created_at"))
        .collect();
    lengths.sort_unstable();
    let mut length = Duration::from_millis(lengths[lengths.len() / 2]);
    let hosts: Vec<String> = pipelines.iter().map(|pipeline| host(pipeline)).collect();
    let users = Traffic::start_on_all(dev.gateway, &hosts, 2);

    let mut ledger = Ledger::of(&PLACES);
    let mut moments: Vec<u64> = Vec::new();
    for version in 2.. {
        if moments.len() as u64 >= wanted && PLACES.iter().all(|place| ledger.times(place) > 0) {
            break;
        }
        assert!(
            version < 6 + 2 * wanted.div_ceil(PIPELINES_MAX),
            "rollouts end before the server is killed: {moments:?}"
        );

        let artifact = Artifact::build(folder.path(), version);
        artifact.push_in_turn(&dev, &pipelines, length);
        let killed_at = now_ms();
        dev.without_server(|| std::thread::sleep(away));

        let before = version as usize - 1;
        for rollout in artifact.deployed(&dev, &pipelines, before) {
            ledger.ended("deployed");
            if time(&rollout, "ended_at") > killed_at {
                moments.push(killed_at.saturating_sub(time(&rollout, "created_at")));
                let passed = rollout["verdicts"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .filter(|verdict| time(verdict, "at") <= killed_at);
                let steps = passed.filter(|verdict| verdict["gate"] != "analysis").count();
                // The last wave has a bake too.
                ledger.injected(PLACES[steps.min(PLACES.len() - 1)], 1);
            }
        }

        // The machine may have become slower since it was measured.
        if PLACES.last().is_some_and(|last| ledger.times(last) == 0) {
            length += length / 4;
        }

        let met = users.so_far();
        ledger.users_met(&met);
        let first_ones = &met.failures[..met.failures.len().min(20)];
        assert!(
            first_ones.is_empty(),
            "of {} requests {} failed, first: {first_ones:#?}",
            met.requests(),
            met.failures.len()
        );
    }
    moments.sort_unstable();
    eprintln!(
        "the server was killed so many ms after rollouts began, and away for {away:?}: {moments:?}"
    );
    ledger.users_met(&users.stop());
    ledger.assert_complete();
    dev.stop();
    assert_eq!(dev.left_behind(), Vec::<String>::new());
}
