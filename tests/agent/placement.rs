//! Tests of what a placement asks of the agent: several instances, several environments, and data
//! that is bound to the target.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::{MetadataExt, chown, symlink},
    process::Command,
};

use serde_json::json;

use crate::{
    confinement::{assert_says, run, shell},
    support::*,
};
use swell_records::fleet::observation::{InstanceState, Progress, Report, TargetFailure};
use swell_system::checksummed_file;
use swell_wire::desired::{DesiredData, DesiredRelease};

fn in_staging(release: &DesiredRelease) -> DesiredRelease {
    DesiredRelease { environment: "staging".parse().unwrap(), ..release.clone() }
}

/// A shell on `port` with the directory `state`.
fn database(server: &FakeServer, port: u16, binding: u64, existing: &[&str]) -> DesiredRelease {
    let mut release =
        shell(server, "shop", 1, &[port], json!({ "data": ["state"], "start": "in-place" }));
    let existing = existing.iter().map(ToString::to_string).collect();
    release.services.values_mut().next().unwrap().data =
        Some(DesiredData { binding, existing, starts_empty: false });
    release
}

async fn failure(server: &FakeServer, deployment: &str, reason: &str) -> TargetFailure {
    let has_it = |report: &Report| {
        report.progress.is_failing()
            && report.failure.as_ref().is_some_and(|one| one.reason.contains(reason))
    };
    server.until(deployment, reason, has_it).await.failure.unwrap()
}

/// Runs the command in the back quotes of a hint.
fn follow(hint: &str) {
    let command = hint.split('`').nth(1).unwrap();
    assert!(Command::new("sh").args(["-c", command]).status().unwrap().success(), "{hint}");
}

fn serving_ports(report: &Report) -> BTreeSet<u16> {
    let serving = report.instances.iter().filter(|one| one.state == InstanceState::Serving);
    serving.flat_map(|instance| instance.ports.values().copied()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn count_changes_without_a_restart_while_a_new_service_crashes() {
    require_root();
    let server = FakeServer::start().await;
    let mut target = Target::new(&[&server]);
    let pack = packed(&[("bin/web", WEB)]);
    server.keep(&pack);
    let mut api = web(1, "", &free_ports());
    server.want(&target.name, &[release("shop", 1, &pack, &[("api", api.clone())])]);
    target.start();
    server.until_healthy("shop", 1).await;
    let first = target.running("shop");

    api.count = 3;
    let services = [("api", api.clone()), ("admin", web(1, "crash", &free_ports()))];
    server.want(&target.name, &[release("shop", 1, &pack, &services)]);
    let scaled = server.until("shop", "scaled up", |report| serving_ports(report).len() == 3).await;
    assert!(scaled.serving);
    server.until_progress("shop", Progress::Unhealthy).await;

    server.route(false);
    api.count = 1;
    server.want(&target.name, &[release("shop", 1, &pack, &[("api", api)])]);
    server.until("shop", "scaled down", |report| serving_ports(report).len() == 1).await;
    assert!(serving_ports(&scaled).into_iter().all(|port| get(port).is_some()));
    server.route(true);
    assert_eq!(server.until_healthy("shop", 1).await.failure, None);
    assert_eq!(target.running("shop"), first);
    target.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_directory_is_not_replaced_and_the_service_returns_with_it() {
    require_root();
    let server = FakeServer::start().await;
    let mut target = Target::new(&[&server]);
    let port = free_port();
    let shop = [database(&server, port, 1, &[])];
    server.want(&target.name, &shop);
    target.start();
    assert!(server.until_healthy("shop", 1).await.instances[0].has_data);
    run(port, "echo 7 > $DATA/state/rows");
    server.want(&target.name, &[]);
    server.until_progress("shop", Progress::Stopped).await;
    target.kill();

    let state = target.data_of("shop").join("state");
    let disk = state.with_file_name("disk");
    fs::rename(&state, &disk).unwrap();
    server.want(&target.name, &shop);
    target.start();
    let missing = failure(&server, "shop", "state is missing").await;
    assert_eq!(missing.service, None, "the release is not to blame");
    let hint = missing.hint;
    assert!(hint.contains("swell data reset shop --env test --service api --to"), "{hint}");

    // This is what a disk that is not mounted leaves.
    let mount_point = state.with_file_name("empty");
    fs::create_dir(&mount_point).unwrap();
    chown(&mount_point, Some(disk.metadata().unwrap().uid()), None).unwrap();
    assert!(!state.exists());
    fs::rename(&mount_point, &state).unwrap();
    failure(&server, "shop", "state is empty").await;

    fs::rename(&disk, &state).unwrap();
    server.until_healthy("shop", 1).await;
    assert_eq!(run(port, "cat $DATA/state/rows"), "7");
    target.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_of_another_user_are_left_alone_and_the_hint_names_the_import() {
    require_root();
    let server = FakeServer::start().await;
    let mut target = Target::new(&[&server]);
    let port = free_port();
    let state = target.data_of("shop").join("state");
    fs::create_dir_all(&state).unwrap();
    fs::write(state.join("rows"), "7").unwrap();
    server.want(&target.name, &[database(&server, port, 5, &["state"])]);
    target.start();

    let hint = failure(&server, "shop", "another user").await.hint;
    assert!(hint.contains("`swell data import`"), "{hint}");
    assert_eq!(fs::read_to_string(state.join("rows")).unwrap(), "7");
    target.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn second_environment_is_refused_the_user_port_and_directory_of_the_first() {
    require_root();
    let server = FakeServer::start().await;
    let root = tempfile::tempdir().unwrap();
    let fixed = free_port();
    let folder = root.path().join("srv");
    let policy = format!(
        "[policy.grant.shop]\nusers = ['nobody']\nports = [{fixed}]\ndata_roots = [{folder:?}]"
    );
    let mut target = Target::in_folder(root, "data", &[&server], &policy);
    let all = json!({ "user": "nobody", "ports": { "http": fixed }, "data": [folder] });
    let first = shell(&server, "shop", 1, &[fixed], all.clone());
    server.want(&target.name, std::slice::from_ref(&first));
    target.start();
    server.until_healthy("shop", 1).await;
    let before = target.running("shop");

    let refusals = [
        ("user", "shop/test has the user `nobody`"),
        ("ports", "shop/test has the fixed port"),
        ("data", "srv belongs to shop/test"),
    ];
    for (number, (key, reason)) in (2..).zip(refusals) {
        let second = shell(&server, "shop", number, &[free_port()], json!({ key: all[key] }));
        server.want(&target.name, &[first.clone(), in_staging(&second)]);
        failure(&server, "shop/staging", reason).await;
    }
    assert_eq!(target.running("shop"), before);
    target.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_that_an_undeployed_pipeline_of_the_first_version_left_waits_for_its_environment() {
    require_root();
    let server = FakeServer::start().await;
    let mut target = Target::new(&[&server]);
    let state = target.data_of("shop").with_file_name("shop").join("state");
    fs::create_dir_all(&state).unwrap();
    fs::write(state.join("rows"), "7").unwrap();
    chown(&state, Some(700_123), Some(700_123)).unwrap();
    let ids = target.data_dir.with_file_name("ids");
    fs::create_dir(&ids).unwrap();
    symlink(target.data_dir.join("pipelines/shop"), ids.join("700123")).unwrap();

    let owner = free_port();
    let other = free_port();
    server.want(
        &target.name,
        &[database(&server, owner, 0, &[]), in_staging(&database(&server, other, 0, &[]))],
    );
    target.start();
    failure(&server, "shop/staging", "unknown environment").await;
    let hint = failure(&server, "shop", "unknown environment").await.hint;
    follow(&hint.replace("ENVIRONMENT", "test"));

    server.until_healthy("shop", 1).await;
    server.until_healthy("shop/staging", 1).await;
    assert_eq!(run(owner, "id -u; cat $DATA/state/rows"), "700123\n7");
    assert_says(other, "cat $DATA/state/rows", "No such file");
    target.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heir_of_the_first_version_keeps_its_instance_user_and_data_and_is_never_guessed() {
    require_root();
    let server = FakeServer::start().await;
    let mut target = Target::new(&[&server]);
    let agent = target.data_dir.clone();
    let save = |name: &str, value| checksummed_file::save(&agent.join(name), b"SWELLAG1", &value);

    // An heir uses the paths of version 0.1.0, which 0.2.0 has not moved.
    save("heirs", json!({ "shop": "test" })).unwrap();
    let old = free_port();
    server.want(&target.name, &[database(&server, old, 0, &[])]);
    target.start();
    server.until_healthy("shop", 1).await;
    let user = run(old, "touch /tmp/same; id -u | tee $DATA/state/rows");
    target.kill();
    fs::remove_file(agent.join("heirs")).unwrap();
    let refusal = target.start_second();
    assert!(refusal.contains("run the agent of version 0.2.0 once"), "{refusal}");
    save("heirs", json!({ "shop": "test" })).unwrap();

    let new = free_port();
    let both = [database(&server, old, 0, &[]), in_staging(&database(&server, new, 0, &[]))];
    server.want(&target.name, &both);
    target.start();
    server.until_healthy("shop/staging", 1).await;
    assert_eq!(run(old, "ls /tmp/same"), "/tmp/same");
    assert_says(new, "cat $DATA/state/rows", "No such file");

    server.want(&target.name, &[]);
    server.until_progress("shop", Progress::Stopped).await;
    target.kill();
    let data = target.data_of("shop").with_file_name("shop");
    let disk = data.with_file_name("disk");
    fs::rename(&data, &disk).unwrap();
    server.want(&target.name, &both);
    target.start();
    failure(&server, "shop", "shop/state is missing").await;

    fs::rename(&disk, &data).unwrap();
    server.until_healthy("shop", 1).await;
    assert_eq!(run(old, "id -u; cat $DATA/state/rows"), format!("{user}\n{user}"));
    target.stop();
}
