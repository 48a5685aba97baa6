//! Kills the agent at each of its crash points, as a power cut would. The restarted agent must
//! reach the same final state.

use serde_json::json;
use swell_records::fleet::observation::{AssignedBy, InstanceState, Progress};
use swell_values::ids::RolloutId;
use swell_wire::desired::DesiredService;

use super::support::*;

/// Crashes the agent at `point` during a change of release, and checks that it recovers.
async fn dies_at(point: &str) {
    let server = FakeServer::start().await;
    let mut target = Target::new(&[&server]);
    let ports = free_ports();
    let packs =
        [1, 2].map(|version: u64| packed(&[("bin/web", WEB), ("version", &version.to_string())]));
    for pack in &packs {
        server.keep(pack);
    }
    let release = |version: u64, mode: &str| {
        release(
            "shop",
            version,
            &packs[version as usize - 1],
            &[("api", web(version, mode, &ports))],
        )
    };
    server.want(&target.name, &[release(1, "")]);
    target.start();
    server.until_healthy("shop", 1).await;
    target.stop();

    // The switch from release 1 to 2 passes the crash points. The point that records a failure
    // needs a release that fails.
    let mode = if point == "agent::failure_recorded" { "crash" } else { "" };
    server.want(&target.name, &[release(2, mode)]);
    let armed = tempfile::tempdir().unwrap();
    let point_file = armed.path().join(point);
    std::fs::write(&point_file, "").unwrap();
    let wanted = if point == "agent::removed" { vec![] } else { vec![release(2, mode)] };
    if point == "agent::removed" {
        // The agent removes a release at once only if that release never became active.
        server.want(&target.name, &[release(2, "deaf")]);
        target.start_with(&[("SWELL_CRASH_DIR", armed.path().to_str().unwrap())]);
        server.until("shop", "starting", |report| report.instances.len() == 2).await;
        server.want(&target.name, &wanted);
    } else {
        target.start_with(&[("SWELL_CRASH_DIR", armed.path().to_str().unwrap())]);
    }
    target.wait();
    assert!(!point_file.exists(), "{point} was not passed");
    target.start();
    match (point, mode) {
        (_, "crash") => {
            let report = server.until_progress("shop", Progress::Failed).await;
            assert!(report.serving && report.failure.is_some());
            server.want(&target.name, &[release(1, "")]);
            server.until_healthy("shop", 1).await;
            assert_eq!(get(ports[0]).as_deref(), Some("1"));
        }
        ("agent::removed", _) => {}
        _ => {
            let report = server.until_healthy("shop", 2).await;
            assert_eq!(report.instances.len(), 1, "{point}");
            let port = *report.instances[0].ports.values().next().unwrap();
            assert_eq!(get(port).as_deref(), Some("2"), "{point}");
        }
    }
    if point != "agent::removed" {
        eventually("one instance is left", || target.running("shop").len() == 1).await;
        let shims = || names(&target.data_dir.join("pipelines/shop~test/instances"));
        eventually("one shim is left", || shims().len() == 1).await;
    }
    server.want(&target.name, &[]);
    server.until_progress("shop", Progress::Stopped).await;
    assert_eq!(target.traces(), [] as [&str; 0], "{point}");
    assert_eq!(names(&target.data_dir.join("pipelines/shop~test/instances")).len(), 0, "{point}");
    assert_eq!(names(&target.data_dir.join("current")).len(), 0, "{point}");
    target.stop();
}

macro_rules! points {
    ($($name:ident $point:literal;)*) => {$(
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn $name() {
            require_root();
            dies_at($point).await;
        }
    )*};
}

points! {
    after_the_desired_state_was_saved "agent::desired_saved";
    after_the_archive_came "agent::fetched";
    after_the_archive_was_unpacked "agent::unpacked";
    after_the_start_was_recorded "agent::start_recorded";
    before_the_shim "runtime::before_shim";
    after_the_shim "runtime::after_shim";
    after_the_start "agent::started";
    after_the_failure_was_recorded "agent::failure_recorded";
    after_the_switch_was_recorded "agent::switch_recorded";
    after_the_link "agent::linked";
    after_the_drain_was_recorded "agent::drain_recorded";
    after_the_stop_was_asked_for "agent::stop_asked";
    after_the_shim_was_cleared "agent::cleared";
    after_the_instance_was_forgotten "agent::forgotten";
    after_the_release_was_removed "agent::removed";
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_the_leaving_was_recorded() {
    dies_while_stopping("agent::leave_recorded").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_the_folder_was_removed() {
    dies_while_stopping("agent::left").await;
}

/// Tests a crash point that the agent passes only when no release is desired any more.
async fn dies_while_stopping(point: &str) {
    require_root();
    let server = FakeServer::start().await;
    let mut target = Target::new(&[&server]);
    let pack = packed(&[("bin/web", WEB)]);
    server.keep(&pack);
    server.want(&target.name, &[release("shop", 1, &pack, &[("api", web(1, "", &free_ports()))])]);
    target.start_with(&[("SWELL_CRASH_AT", point)]);
    server.until_healthy("shop", 1).await;
    server.want(&target.name, &[]);
    target.wait();
    target.start();
    server.until_progress("shop", Progress::Stopped).await;
    assert_eq!(target.traces(), [] as [&str; 0]);

    eventually("the pipeline is forgotten", || names(&target.data_dir.join("stopped")).is_empty())
        .await;
    target.stop();
}

/// Here the shim of the new instance dies, and the agent lives.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn release_does_not_fail_because_the_shim_of_its_instance_died() {
    require_root();
    let server = FakeServer::start().await;
    let mut target = Target::new(&[&server]);
    let ports = free_ports();
    let armed = tempfile::tempdir().unwrap();
    let pack = packed(&[("bin/web", WEB)]);
    server.keep(&pack);
    target.start_with(&[("SWELL_CRASH_DIR", armed.path().to_str().unwrap())]);

    for (version, point) in (1..).zip(["shim::before_pid", "shim::after_start"]) {
        let point_file = armed.path().join(point);
        std::fs::write(&point_file, "").unwrap();
        server.want(
            &target.name,
            &[release("shop", version, &pack, &[("api", web(version, "", &ports))])],
        );
        server.until_healthy("shop", version).await;
        assert!(!point_file.exists(), "{point} was not passed");
    }

    let told = server.history("shop");
    let failed = told
        .iter()
        .find(|report| matches!(report.progress, Progress::Failed | Progress::Unhealthy));
    assert!(failed.is_none(), "{failed:#?}");
    target.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_instance_without_a_probe_is_proven_by_the_next_agent() {
    require_root();
    let server = FakeServer::start().await;
    let mut target = Target::new(&[&server]);
    let pack = packed(&[("bin/work", "#!/bin/sh\nexec sleep 1000\n")]);
    server.keep(&pack);

    let settings = service(json!({ "command": ["bin/work"], "health": { "start_timeout": "3s" } }));
    let worker = DesiredService::new(settings, Default::default());
    server.want(&target.name, &[release("shop", 1, &pack, &[("worker", worker)])]);
    target.start_with(&[("SWELL_CRASH_AT", "agent::started")]);
    target.wait();
    target.start();
    server.until_healthy("shop", 1).await;

    let failed =
        server.history("shop").into_iter().find(|report| report.progress == Progress::Failed);
    assert!(failed.is_none(), "{failed:#?}");
    target.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failure_in_one_rollout_does_not_answer_the_next_after_a_restart() {
    require_root();
    let server = FakeServer::start().await;
    let mut target = Target::new(&[&server]);
    let kept = target.data_of("shop").join("kept");
    let armed = tempfile::tempdir().unwrap();

    // The service exits once. After that it runs, but never passes its probe.
    let work =
        "#!/bin/sh\ntest -e \"$KEPT/tried\" && exec sleep 1000\necho > \"$KEPT/tried\"; exit 3\n";
    let pack = packed(&[("bin/work", work), ("bin/probe", "#!/bin/sh\nexit 1\n")]);
    server.keep(&pack);

    let settings = service(json!({
        "command": ["bin/work"], "health": { "command": ["bin/probe"], "start_timeout": "10m" }, "env": { "KEPT": kept }, "data": [kept],
    }));
    let shop =
        release("shop", 1, &pack, &[("worker", DesiredService::new(settings, Default::default()))]);
    let [first, second] = [1, 2].map(|number| AssignedBy::Change(RolloutId(number)));
    server.assign_by(&target.name, &shop, first);
    target.start_with(&[("SWELL_CRASH_DIR", armed.path().to_str().unwrap())]);
    server
        .until("shop", "tried again after its failure", |report| {
            report.progress == Progress::Failed
                && report.instances.iter().any(|instance| instance.state == InstanceState::Starting)
        })
        .await;

    std::fs::write(armed.path().join("agent::desired_saved"), "").unwrap();
    server.assign_by(&target.name, &shop, second);
    target.wait();
    target.start();

    let report = server
        .until("shop", "answering the second rollout", |report| report.assigned_by == Some(second))
        .await;
    assert_eq!(report.progress, Progress::Starting);
    assert_eq!(report.failure, None);
    target.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn instance_with_a_damaged_exit_record_is_started_again() {
    require_root();
    let server = FakeServer::start().await;
    let mut target = Target::new(&[&server]);
    let pack = packed(&[("bin/web", WEB)]);
    server.keep(&pack);
    server.want(&target.name, &[release("shop", 1, &pack, &[("api", web(1, "", &free_ports()))])]);
    target.start();
    server.until_healthy("shop", 1).await;
    target.stop();

    let shim = target.data_dir.join("pipelines/shop~test/instances/api-1");
    swell_sandbox::shim::reap(&shim).unwrap();
    std::fs::write(shim.join("exit.json"), "{").unwrap();
    target.start();
    server
        .until("shop", "healthy after a restart", |report| {
            report.progress == Progress::Healthy
                && report.instances.iter().any(|instance| instance.restarts == 1)
        })
        .await;
    target.stop();
}
