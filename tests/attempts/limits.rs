//! Tests builds that attack their runner. Each attack must be contained, reported and cleaned up,
//! even if the runner dies in the meantime.

use std::os::unix::fs::MetadataExt;

use super::*;

const DEEP: &str = "perl -e 'for (1..100000) { mkdir q(d) or die $!; chdir q(d) or die $! }'";

fn file(settings: &str, build: &str, package: &str) -> String {
    format!("[build]\n{settings}\nrun = {build:?}\n[package]\nrun = {package:?}\n")
}

/// Runs the attempt until the runner is killed at `point`. Like `swell runner`, that runner has its
/// own mount namespace.
fn run_until_killed(place: &Place, build: BuildId, point: &str) {
    let child = child_command(place, build, Some(point));
    let variables = child.get_envs().map(|(name, value)| (name, value.unwrap()));
    let mut command = Command::new("unshare");
    command
        .arg("--mount")
        .arg(child.get_program())
        .args(child.get_args())
        .envs(variables)
        .stdout(Stdio::null());
    assert_eq!(command.status().unwrap().signal(), Some(9), "{point} was not passed");
}

/// Builds the head of `place`, restarting the runner at `point`. The build must fail with `reason`,
/// and use no more than `disk_mib` of the runner's disk.
async fn assert_contained(place: Place, point: &str, disk_mib: u64, reason: &str) {
    let build = place.assign(&place.head());
    run_until_killed(&place, build, point);
    let after = Place::open(&place.root, Level::Full).await;
    let failure = failure(&after.run_to_end(build).await);
    assert!(failure.reason.contains(reason), "{failure:?}");
    let image =
        fs::metadata(place.root.join(format!("runner/attempts/{build}-1/disk.img"))).unwrap();
    assert_eq!(image.len(), disk_mib << 20);
    assert_eq!(after.loop_devices(), 1);
    after.close().await;
}

#[tokio::test]
async fn tree_100000_deep_is_refused_as_an_artifact_and_removed() {
    require_isolation();
    let place = Place::new(&file(
        "",
        DEEP,
        "perl -e 'chdir q(/out); mkdir q(d) and chdir q(d) for 1..10000'",
    ))
    .await;
    assert_contained(place, "attempt::phase_started", 1024, "more than 128 directories deep").await;
}

#[tokio::test]
async fn five_million_files_end_at_the_cap_on_inodes() {
    require_isolation();
    let place = Place::new(&file(
        "disk = '1TiB'",
        "perl -e 'open F, q(>), $_ or die $! for 1..5000000'",
        "true",
    ))
    .await;
    assert_contained(
        place,
        "attempt::phase_started",
        1024,
        "ran out of inodes: its disk holds 128000 files",
    )
    .await;
}

#[tokio::test]
async fn sparse_terabyte_takes_no_space_and_is_not_packed() {
    require_isolation();
    let place =
        Place::new(&file("disk = '16MiB'", "truncate -s 1T hole", "truncate -s 1T $OUT/hole"))
            .await;
    assert_contained(
        place,
        "attempt::phase_done",
        16,
        "1TiB, counting sparse files at their full size, which exceeds the limit of 16MiB",
    )
    .await;
}

#[tokio::test]
async fn file_without_a_name_cannot_grow_beyond_the_disk() {
    require_isolation();
    let place = Place::new(&file(
        "disk = '32MiB'",
        "exec 3>hidden; rm hidden; head -c 3G /dev/zero >&3",
        "true",
    ))
    .await;
    assert_contained(place, "attempt::phase_started", 32, "more than the 32MiB of [build].disk")
        .await;
}

#[tokio::test]
async fn checkout_of_one_blob_under_many_names_ends_at_the_disk() {
    require_isolation();
    let place = Place::new(&file("disk = '16MiB'", "true", "true")).await;
    let repository = place.root.join("repository");
    // The content is not zeros, which git would write as a sparse file.
    fs::write(repository.join("blob"), vec![1; 4 << 20]).unwrap();
    let blob = git(&repository, &["hash-object", "-w", "blob"]);
    let entries: Vec<_> = (0..50).map(|name| format!("100644,{blob},{name}")).collect();
    let entries = entries.iter().flat_map(|entry| ["--cacheinfo", entry]);
    git(&repository, &["update-index", "--add"].into_iter().chain(entries).collect::<Vec<_>>());
    git(&repository, &["commit", "--quiet", "-m", "bomb"]);
    assert_contained(place, "attempt::log_stored", 16, "the checkout ran out of disk").await;
}

#[tokio::test]
async fn runner_that_never_returns_leaves_no_loop_device() {
    require_isolation();
    let place = Place::new(GOOD).await;
    run_until_killed(&place, place.assign(&place.head()), "attempt::phase_started");
    eventually("the loop device is free", || place.loop_devices() == 0).await;
    place.close().await;
}

#[tokio::test]
async fn runner_that_is_short_of_space_keeps_some_and_does_not_blame_the_build() {
    require_isolation();
    for (script, others_fill_it) in
        [("head -c 3G /dev/zero > fat", false), ("touch begun; sleep 600", true)]
    {
        let place = Place::new(&file("", script, "true")).await;
        let disk = Mounted(place.root.join("runner/attempts"));
        mount(Some("tmpfs"), &disk.0, Some("tmpfs"), MsFlags::empty(), Some("size=64m")).unwrap();
        let build = place.assign(&place.head());
        let others = async {
            if others_fill_it {
                eventually("the phase runs", || {
                    disk.0.join(format!("{build}-1/disk/workspace/begun")).exists()
                })
                .await;
                fs::write(disk.0.join("others"), vec![1; 61 << 20]).unwrap();
            }
        };

        let (lost, ()) = tokio::join!(place.run_to_end(build), others);
        let Some(AttemptEnd::Lost(LossReason::Reported(why))) = &lost.attempts[0].end else {
            panic!("{lost:?}")
        };
        assert!(why.starts_with("the runner's disk is full"), "{why}");
        assert!(
            fs::metadata(disk.0.join(format!("{build}-1/disk.img"))).unwrap().len() <= 32 << 20
        );

        place.attempts.discard(build, 1).await;
        drop(disk);
        place.close().await;
    }
}

/// Reads the limit in `file` (`file_v2` on cgroup v2) for the control group of process `pid` and
/// for its parent group.
fn group_limits(pid: i32, controller: &str, file: &str, file_v2: &str) -> [u64; 2] {
    let groups = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap();
    let group = groups.lines().find_map(|line| line.split_once(":/groundswell/")).unwrap().1;
    [".", ".."].map(|level| {
        let read = |top: &str, file: &str| {
            fs::read_to_string(format!("/sys/fs/cgroup/{top}/groundswell/{group}/{level}/{file}"))
        };
        let text = read(controller, file).or_else(|_| read(".", file_v2)).unwrap();
        text.split_whitespace().next().unwrap().parse().unwrap()
    })
}

#[tokio::test]
async fn greedy_build_is_scheduled_again_and_runs_within_the_caps_with_ids_of_its_own() {
    require_isolation();
    let settings = "cpu = 4\nmemory = '4GiB'\ndisk = '1TiB'\ntimeout = '7d'";
    let place = Place::new(&file(
        settings,
        "touch begun; until test -f go; do sleep 0.05; done",
        "touch $OUT/x",
    ))
    .await;
    let queued = place.build().await;
    let build = queued.id;
    let asked = Resources { cpu_millis: 4000, memory: ByteSize(4 << 30) };
    assert_eq!(queued.state, BuildState::Queued);
    assert_eq!(queued.resources, asked);
    assert_eq!(queued.attempts[0].phases.len(), 1);
    place.state.say(BuildAction::Assign { build, runner: "r1".parse().unwrap() }).unwrap();
    let folder = place.root.join(format!("runner/attempts/{build}-2"));
    let look = async {
        let begun = folder.join("disk/workspace/begun");
        eventually("the phase runs", || begun.exists()).await;
        let pid = swell_sandbox::shim::read_process(&folder.join("log/002-build"), "child.pid")
            .unwrap()
            .unwrap()
            .pid;
        let limits = [
            group_limits(pid, "memory", "memory.limit_in_bytes", "memory.max"),
            group_limits(pid, "cpu", "cpu.cfs_quota_us", "cpu.max"),
            group_limits(pid, "pids", "pids.max", "pids.max"),
        ];
        fs::write(begun.with_file_name("go"), "").unwrap();
        (limits, begun.metadata().unwrap().uid())
    };
    let (built, (limits, user)) = tokio::join!(place.run_to_end(build), look);
    assert_eq!(built.state, BuildState::ReadyToDeploy, "{:?}", built.attempts);
    assert_eq!(limits, [[3 << 30, 8 << 30], [200_000, 800_000], [500, 4000]]);
    let spec = swell_sandbox::shim::ShimSpec::read(&folder.join("log/002-build")).unwrap();
    assert!(spec.time_limit.unwrap() <= CAPS.each.timeout);
    let log = place.log_text(&built).await;
    assert!(
        log.contains("[build].disk is 1TiB, but this runner gives 1GiB (`build_disk_max`)"),
        "{log}"
    );

    let other_runner = Place::new(GOOD).await;
    let other = other_runner.build().await.id;
    let made = other_runner.root.join(format!("runner/attempts/{other}-1/disk/workspace/built"));
    assert!(made.metadata().unwrap().uid().abs_diff(user) >= 65_536);
    other_runner.close().await;
    place.close().await;
}

#[tokio::test]
async fn success_counts_although_the_runner_restarted_before_its_phases_were_reported() {
    require_isolation();
    let place = Place::new(GOOD).await;
    let build = place.assign(&place.head());
    let before_reports = fs::read(&place.state.file).unwrap();
    run_until_killed(&place, build, "attempt::end_recorded");
    fs::write(&place.state.file, before_reports).unwrap();

    let after = Place::open(&place.root, Level::Full).await;
    let built = after.run_to_end(build).await;
    assert_eq!(built.state, BuildState::ReadyToDeploy, "{:?}", built.attempts);
    assert_eq!(built.attempts.len(), 1, "{:?}", built.attempts);
    after.close().await;
}

#[tokio::test]
async fn success_is_reported_although_the_disk_is_too_full_to_record_it() {
    require_isolation();
    let place = Place::new(GOOD).await;
    let build = place.assign(&place.head());
    run_until_killed(&place, build, "attempt::upload_done");

    let folder = place.root.join(format!("runner/attempts/{build}-1"));
    for file in ["log.part", "end.tmp"] {
        std::os::unix::fs::symlink("/dev/full", folder.join(file)).unwrap();
    }

    let after = Place::open(&place.root, Level::Full).await;
    let built = after.run_to_end(build).await;
    assert_eq!(built.state, BuildState::ReadyToDeploy, "{:?}", built.attempts);
    assert_eq!(built.attempts[0].log, None, "{:?}", built.attempts);
    assert!(!folder.join("end").exists() && !folder.join("log.part").exists());
    after.close().await;
}
