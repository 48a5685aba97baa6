//! Attempts that are interrupted by a killed runner, a killed shim or a clock that jumps.

use super::*;

#[tokio::test]
async fn kill_9_at_any_point_leads_to_the_same_artifact() {
    require_isolation();
    let reference = Place::new(GOOD).await;
    let expected = reference.build().await.artifact.unwrap();
    let commit = reference.head();
    reference.close().await;

    let points = [
        "acknowledging",
        "begun",
        "before_checkout",
        "checked_out",
        "checkout_recorded",
        "before_phase",
        "phase_recorded:2",
        "phase_started",
        "phase_ended",
        "phase_done:2",
        "phase_started:3",
        "packed",
        "artifact_stored",
        "manifest_stored",
        "upload_done",
        "log_stored",
        "end_recorded",
        "end_told",
    ];

    for point in points
        .map(|point| format!("attempt::{point}"))
        .into_iter()
        .chain(["runtime::before_shim".into(), "runtime::after_shim".into()])
    {
        let place = Place::new(GOOD).await;
        assert_eq!(place.head(), commit);
        let build = place.assign(&commit);
        let status = child_command(&place, build, Some(&point)).status().unwrap();
        assert_eq!(status.signal(), Some(9), "{point} was not passed");

        let after = Place::open(&place.root, Level::Full).await;
        if after.state.build(build).live_attempt().is_some() {
            after.run_to_end(build).await;
        }

        let built = after.state.build(build);
        assert_eq!(built.state, BuildState::ReadyToDeploy, "{point}: {:?}", built.attempts);
        assert_eq!(built.artifact, Some(expected), "{point}: {:?}", built.attempts);
        assert_eq!(built.attempts.len(), 1, "{point}");
        assert!(
            built.attempts[0].phases.iter().all(|phase| phase.ended_at.is_some()),
            "{point}: {:?}",
            built.attempts
        );
        assert_eq!(times_built(&after, build), 1, "{point}: a phase was run twice");

        let log = after.log_text(&built).await;
        assert!(
            log.matches("compiling\n").count() == 1 && log.matches("café\n").count() == 1,
            "{point}: {log}"
        );
        after.close().await;
    }
}

#[tokio::test]
async fn a_running_phase_survives_its_server_and_is_adopted_or_removed() {
    require_isolation();
    let script = "[build]\nrun = \"echo begun >> built; while ! test -f go; do sleep 0.05; done\"\n[package]\nrun = \"mkdir $OUT/bin; cp built $OUT/bin/app\"\n";
    let place = Place::new(script).await;
    for adopt in [true, false] {
        let build = place.assign(&place.head());
        let mut child = child_command(&place, build, None).spawn().unwrap();
        let workspace = place.root.join(format!("runner/attempts/{build}-1/disk/workspace"));
        eventually("the phase runs", || workspace.join("built").exists()).await;
        child.kill().unwrap();
        child.wait().unwrap();
        assert_ne!(
            processes_of(place.root.to_str().unwrap()),
            [] as [String; 0],
            "the shim died with its server"
        );

        let after = Place::open(&place.root, Level::Full).await;
        assert_eq!(after.attempts.on_disk(), [(build, 1)]);
        if adopt {
            fs::write(workspace.join("go"), "").unwrap();
            let built = after.run_to_end(build).await;
            assert_eq!(built.state, BuildState::ReadyToDeploy, "{:?}", built.attempts);
            assert_eq!(times_built(&after, build), 1);
        }

        // If the attempt was not adopted, this discards it like an attempt that was fenced in the
        // meantime.
        after.close().await;
    }
}

#[tokio::test]
async fn a_phase_that_was_stopped_as_its_server_died_is_told_as_what_it_is() {
    require_isolation();
    let ends = [
        ("canceled", BuildState::Canceled),
        ("disk", BuildState::BuildFailed),
        ("a stranger", BuildState::Queued),
    ];
    for (why, expected) in ends {
        let place =
            Place::new("[build]\nrun = \"head -c 40M /dev/zero > fat 2>&- || true; touch begun; exec sleep 600\"\ndisk = \"16MiB\"\n[package]\nrun = \"true\"\n")
                .await;
        let build = place.assign(&place.head());
        let mut child = child_command(&place, build, None).spawn().unwrap();
        let begun = place.root.join(format!("runner/attempts/{build}-1/disk/workspace/begun"));
        eventually("the phase runs", || begun.exists()).await;

        // Simulates a server that asks the phase to stop and dies right afterward.
        child.kill().unwrap();
        child.wait().unwrap();
        let shim = place.root.join(format!("runner/attempts/{build}-1/log/002-build"));
        let process = swell_sandbox::shim::read_process(&shim, "shim.pid").unwrap().unwrap();
        nix::sys::signal::kill(
            nix::unistd::Pid::from_raw(process.pid),
            nix::sys::signal::Signal::SIGUSR1,
        )
        .unwrap();
        eventually("it ended", || shim.join("exit.json").exists()).await;
        if why != "disk" {
            fs::remove_file(begun.with_file_name("fat")).unwrap();
        }

        let after = Place::open(&place.root, Level::Full).await;
        if why == "canceled" {
            after.state.say(BuildAction::Cancel { build, why: None }).unwrap();
        }

        let (_stop, stopped) = watch::channel(why == "canceled");
        tokio::time::timeout(WAIT_MAX, after.attempts.run(after.job(build), stopped))
            .await
            .unwrap();

        let ended = after.state.build(build);
        assert_eq!(ended.state, expected, "{why}: {:?}", ended.attempts);
        if why == "disk" {
            assert!(
                failure(&ended).reason.contains("more than the 16MiB of [build].disk"),
                "{ended:?}"
            );
        }
        after.close().await;
    }
}

#[tokio::test]
async fn a_clock_that_steps_while_a_phase_runs_costs_the_build_no_time() {
    require_isolation();
    let place = Place::new(
        "[build]\nrun = \"true\"\ntimeout = \"5m\"\n[package]\nrun = \"echo x > $OUT/x\"\n",
    )
    .await;
    let build = place.assign(&place.head());
    let status = child_command(&place, build, Some("attempt::phase_ended")).status().unwrap();
    assert_eq!(status.signal(), Some(9));

    let shim = place.root.join(format!("runner/attempts/{build}-1/log/002-build"));
    let mut exit = swell_sandbox::shim::read_exit(&shim).unwrap().unwrap();
    exit.ended_at.0 += 86_400_000;
    fs::write(shim.join("exit.json"), serde_json::to_vec(&exit).unwrap()).unwrap();

    let after = Place::open(&place.root, Level::Full).await;
    let built = after.run_to_end(build).await;
    assert_eq!(built.state, BuildState::ReadyToDeploy, "{:?}", built.attempts);
    after.close().await;
}

#[tokio::test]
async fn a_killed_shim_loses_the_attempt() {
    require_isolation();
    let place =
        Place::new("[build]\nrun = \"echo begun; sleep 600\"\n[package]\nrun = \"true\"\n").await;
    let build = place.assign(&place.head());
    let attempts = place.attempts.clone();
    let job = place.job(build);
    let run = tokio::spawn(async move { attempts.run(job, watch::channel(false).1).await });
    let shim = place.root.join(format!("runner/attempts/{build}-1/log/002-build/child.pid"));
    eventually("the phase runs", || shim.exists()).await;

    let pid: serde_json::Value =
        serde_json::from_slice(&fs::read(shim.with_file_name("shim.pid")).unwrap()).unwrap();
    let pid = nix::unistd::Pid::from_raw(pid["pid"].as_i64().unwrap() as i32);
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGKILL).unwrap();
    tokio::time::timeout(WAIT_MAX, run).await.unwrap().unwrap();

    let lost = place.state.build(build);
    assert!(
        matches!(&lost.attempts[0].end, Some(AttemptEnd::Lost(_)))
            && lost.state == BuildState::Queued,
        "{:?}",
        lost.attempts
    );
    place.close().await;
}

/// Simulates an actor that keeps being restarted. The task is dropped at an arbitrary point, and
/// the next task resumes the attempt.
#[tokio::test]
async fn an_attempt_that_is_dropped_anywhere_is_taken_up() {
    require_isolation();
    let place = Place::new(GOOD).await;
    let build = place.assign(&place.head());
    let mut max_wait = Duration::from_millis(1);
    let mut drops = 0;
    while place.state.build(build).live_attempt().is_some() {
        let (_stop, stopped) = watch::channel(false);
        if tokio::time::timeout(max_wait, place.attempts.run(place.job(build), stopped))
            .await
            .is_err()
        {
            drops += 1;
        }
        max_wait += Duration::from_millis(7);
        assert!(max_wait < WAIT_MAX, "never ended");
    }

    let built = place.state.build(build);
    assert_eq!(built.state, BuildState::ReadyToDeploy, "{:?}", built.attempts);
    assert!(drops > 3 && times_built(&place, build) == 1, "{drops}");
    let log = place.log_text(&built).await;
    assert_eq!(log.matches("compiling\n").count(), 1, "{log}");
    assert_eq!(log.matches("café\n").count(), 1, "{log}");
    place.close().await;
}
