//! The ways in which an attempt ends: with an artifact, failed, lost or canceled.

use super::*;

#[tokio::test]
async fn a_commit_becomes_the_same_artifact_each_time() {
    require_isolation();
    let place = Place::new(GOOD).await;
    let first = place.build().await;
    assert_eq!(first.state, BuildState::ReadyToDeploy, "{:?}", first.attempts);

    let second = place.build().await;
    assert_eq!(second.artifact, first.artifact);
    assert_eq!(second.state, BuildState::ReadyToDeploy);
    let artifact = place.state.artifact(&first);
    let stored = place.content.stat(artifact.digest).await.unwrap().unwrap();
    assert_eq!(artifact.size, ByteSize(stored.size));

    let manifest = place.state.artifact(&second).manifest;
    let size = place.content.stat(manifest).await.unwrap().unwrap().size;
    let chunks = place.content.get_range(manifest, 0..size).await.unwrap();
    let manifest =
        Manifest::from_bytes(&chunks.try_collect::<Vec<_>>().await.unwrap().concat()).unwrap();

    // The manifest of the first build is kept, because releases that refer to it may be rolling
    // out.
    assert_eq!(manifest.digest, artifact.digest);
    assert_eq!(manifest.commit, place.head());
    assert_eq!(manifest.build, Some(first.id));
    assert!(manifest.host_fingerprint.unwrap().starts_with("sha256:"));

    let phases = &first.attempts[0].phases;
    assert_eq!(phases.iter().map(|phase| phase.phase).collect::<Vec<_>>(), Phase::ALL);
    assert!(phases.iter().all(|phase| phase.ended_at.is_some() && !phase.skipped), "{phases:?}");
    assert!(
        phases[1].exit_code == Some(0)
            && phases[1].memory_peak.is_some()
            && phases[1].cpu_time.is_some(),
        "{phases:?}"
    );

    assert_eq!(first.attempts[0].unisolated, None);
    let log = place.log(&first).await;
    let line = |text: &str| {
        log.iter()
            .find(|chunk| chunk.text.contains(text))
            .unwrap_or_else(|| panic!("{text} is not in {log:?}"))
    };
    assert_eq!(line("checking out").phase.as_str(), "checkout");
    assert_eq!(line("compiling").phase.as_str(), "build");
    assert!(line("café\n").phase == "test" && line("warned").stderr && !line("café").stderr);
    assert!(line("packed 2 files").text.contains(&artifact.digest.to_string()));
    assert!(log.windows(2).all(|pair| pair[0].end == pair[1].start) && log[0].start == 0);
    place.close().await;
}

#[tokio::test]
async fn a_phase_that_fails_says_which_and_why() {
    require_isolation();
    let script = |build: &str, test: &str, package: &str| {
        format!(
            "[build]\nrun = '''{build}'''\n[test]\nrun = '''{test}'''\n[package]\nrun = '''{package}'''\n"
        )
    };
    let cases = [
        (
            script("echo broken; exit 2", "true", "true"),
            BuildState::BuildFailed,
            Phase::Build,
            "`echo broken; exit 2` ended with exit code 2",
            "broken",
        ),
        (
            script("true", "echo no >&2\nexit 1", "true"),
            BuildState::TestFailed,
            Phase::Test,
            "`echo no >&2 …` ended with exit code 1",
            "no",
        ),
        (
            script("true", "true", "no-such-command"),
            BuildState::BuildFailed,
            Phase::Package,
            "`no-such-command` ended with exit code 127",
            "not found",
        ),
        (
            script("true", "true", "mkdir $OUT/empty"),
            BuildState::BuildFailed,
            Phase::Package,
            "[package] left nothing under $OUT",
            "",
        ),
        (
            script("true", "true", "mkfifo $OUT/fifo"),
            BuildState::BuildFailed,
            Phase::Package,
            "fifo",
            "",
        ),
    ];

    for (file, state, phase, reason, output) in cases {
        let place = Place::new(&file).await;
        let build = place.build().await;
        let failure = failure(&build);
        assert_eq!(build.state, state, "{failure:?}");
        assert_eq!(failure.phase, phase, "{failure:?}");
        assert!(
            failure.reason.contains(reason)
                && failure.output.contains(output)
                && !failure.hint.is_empty(),
            "{failure:?}"
        );
        assert!(place.log_text(&build).await.contains(&failure.reason));
        assert!(build.attempts[0].phases.iter().all(|phase| phase.ended_at.is_some()));
        place.close().await;
    }
}

#[tokio::test]
async fn phases_that_are_not_given_are_skipped() {
    require_isolation();
    let place = Place::new(
        "[package]\nrun = \"env | sort > $OUT/env; pwd >> $OUT/env; echo $HOME > $HOME/x\"\n",
    )
    .await;
    let build = place.build().await;
    assert_eq!(build.state, BuildState::ReadyToDeploy, "{:?}", build.attempts);

    let skipped: Vec<_> = build.attempts[0].phases.iter().map(|phase| phase.skipped).collect();
    assert_eq!(skipped, [false, true, true, false, false]);
    let env =
        fs::read_to_string(place.root.join(format!("runner/attempts/{}-1/disk/out/env", build.id)))
            .unwrap();
    for expected in [
        "CI=true",
        "SOURCE_DATE_EPOCH=1700000000",
        "TZ=UTC",
        "LC_ALL=C.UTF-8",
        "OUT=/out",
        "HOME=/tmp",
        "SWELL_BRANCH=main",
        "/workspace",
    ] {
        assert!(env.lines().any(|line| line == expected), "{expected} is not in {env}");
    }

    assert!(
        env.contains(&format!("SWELL_COMMIT={}", place.head()))
            && env.contains(&format!("SWELL_BUILD={}", build.id))
    );
    place.close().await;
}

#[tokio::test]
async fn archive_with_other_owners_is_unpacked_by_plain_tar() {
    require_isolation();
    let place = Place::new(
        "[package]\nrun = 'touch f; tar --owner=1000 -cf a.tar f; tar -xf a.tar -C $OUT'\n",
    )
    .await;
    let build = place.build().await;
    let log = place.log_text(&build).await;
    assert_eq!(build.state, BuildState::ReadyToDeploy, "{log}");
    place.close().await;
}

#[tokio::test]
async fn what_is_wrong_with_the_commit_fails_and_what_is_wrong_with_the_network_is_lost() {
    require_isolation();
    let place = Place::new("[build]\nrun = \"make\"\nmemroy = \"1GiB\"\n").await;
    let wrong = place.build().await;
    let told = failure(&wrong);
    assert_eq!(wrong.state, BuildState::BuildFailed);
    assert_eq!(told.phase, Phase::Checkout);
    assert!(
        told.output.contains("--> swell.toml:3:1") && told.output.contains("did you mean `memory`"),
        "{told:?}"
    );
    assert!(place.log_text(&wrong).await.contains("did you mean `memory`"));

    let gone = place.run_to_end(place.assign(&"1".repeat(40))).await;
    let told = failure(&gone);
    assert!(
        gone.state == BuildState::BuildFailed
            && told.reason.contains("deleted or never pushed")
            && told.hint.contains("swell build"),
        "{told:?}"
    );

    let build = place.assign(&place.head());
    let job = AttemptJob {
        source: GitSource { url: "https://127.0.0.1:1/x.git".into(), token: None },
        ..place.job(build)
    };
    let impatient = Place::open_with(&place.root, Level::Full, Duration::from_millis(300)).await;
    impatient.attempts.run(job, watch::channel(false).1).await;
    let unreachable = impatient.state.build(build);
    assert_eq!(unreachable.state, BuildState::Queued, "{:?}", unreachable.attempts);
    assert!(
        matches!(&unreachable.attempts[0].end, Some(AttemptEnd::Lost(LossReason::Reported(why))) if why.contains("cannot reach")),
        "{unreachable:?}"
    );

    let build = place.assign(&place.head());
    let job = AttemptJob {
        source: GitSource {
            url: place.root.join("repository/none").display().to_string(),
            token: None,
        },
        ..place.job(build)
    };
    place.attempts.run(job, watch::channel(false).1).await;
    assert_eq!(place.state.build(build).state, BuildState::BuildFailed);
    place.close().await;
}

#[tokio::test]
async fn limits_end_a_phase_and_are_told_as_such() {
    require_isolation();
    let package = "[package]\nrun = \"true\"\n";
    // The timeout includes the checkout.
    let slow = Place::new(&format!(
        "[build]\nrun = \"echo begun; sleep 600 & sleep 600\"\ntimeout = \"8s\"\n{package}"
    ))
    .await;
    let build = slow.build().await;
    assert_eq!(build.state, BuildState::TimedOut);
    assert!(
        failure(&build).reason.contains("not done after the 8s")
            && failure(&build).output.contains("begun"),
        "{build:?}"
    );
    slow.close().await;

    let hungry =
        Place::new(&format!("[build]\nrun = \"tail /dev/zero\"\nmemory = \"32MiB\"\n{package}"))
            .await;
    let build = hungry.build().await;
    assert!(
        failure(&build).reason.contains("out of memory (limit 32MiB, peak"),
        "{:?}",
        failure(&build)
    );
    hungry.close().await;

    let fat = Place::new(&format!(
        "[build]\nrun = \"head -c 40M /dev/zero > fat; sleep 600\"\ndisk = \"16MiB\"\n{package}"
    ))
    .await;
    let build = fat.build().await;
    assert!(
        failure(&build).reason.contains("more than the 16MiB of [build].disk"),
        "{:?}",
        failure(&build)
    );
    fat.close().await;
}

#[tokio::test]
async fn a_build_is_followed_live_and_canceled() {
    require_isolation();
    let place =
        Place::new("[build]\nrun = \"echo begun; sleep 600\"\n[package]\nrun = \"true\"\n").await;
    let build = place.assign(&place.head());
    assert!(place.attempts.follow(build, 1, 0).is_none());

    let (stop, stopped) = watch::channel(false);
    let attempts = place.attempts.clone();
    let job = place.job(build);
    let run = tokio::spawn(async move { attempts.run(job, stopped).await });
    eventually("the attempt is on disk", || place.attempts.on_disk() == [(build, 1)]).await;

    let mut lines = place.attempts.follow(build, 1, 0).unwrap();
    let mut text = String::new();
    while !text.contains("begun\n") {
        text += &tokio::time::timeout(WAIT_MAX, lines.next()).await.unwrap().unwrap().text;
    }

    place.state.say(BuildAction::Cancel { build, why: None }).unwrap();
    stop.send(true).unwrap();
    tokio::time::timeout(WAIT_MAX, run).await.unwrap().unwrap();
    assert_eq!(place.state.build(build).state, BuildState::Canceled);

    while let Some(chunk) = tokio::time::timeout(WAIT_MAX, lines.next()).await.unwrap() {
        text += &chunk.text;
    }
    assert!(text.ends_with("canceled\n"), "{text}");
    assert_eq!(text, place.log_text(&place.state.build(build)).await);
    place.close().await;
}

#[tokio::test]
async fn an_attempt_that_is_not_live_is_killed_and_removed() {
    require_isolation();
    let place =
        Place::new("[build]\nrun = \"echo begun; sleep 600\"\n[package]\nrun = \"true\"\n").await;
    let build = place.assign(&place.head());
    let job = place.job(build);
    let end = AttemptEnd::Lost(LossReason::RunnerSilent);

    // The attempt is fenced before it begins.
    place
        .state
        .say(BuildAction::EndAttempt { build, attempt: 1, end: end.clone(), log: None })
        .unwrap();
    place.attempts.run(job, watch::channel(false).1).await;
    place.assert_nothing_left();

    // The attempt is fenced while it runs, and finds out when it sends its next report.
    place.state.say(BuildAction::Assign { build, runner: "r1".parse().unwrap() }).unwrap();
    let attempts = place.attempts.clone();
    let job = place.job(build);
    let (stop, stopped) = watch::channel(false);
    let run = tokio::spawn(async move { attempts.run(job, stopped).await });
    eventually("the phase runs", || place.state.build(build).attempts[1].phases.len() == 2).await;
    place.state.say(BuildAction::EndAttempt { build, attempt: 2, end, log: None }).unwrap();
    stop.send(true).unwrap();
    tokio::time::timeout(WAIT_MAX, run).await.unwrap().unwrap();
    place.assert_nothing_left();
    assert_eq!(place.state.build(build).state, BuildState::Queued);
}
