//! Tests of pushes during which the server or the pusher goes away.

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};

use crate::tests::*;

#[tokio::test(flavor = "multi_thread")]
async fn push_to_a_server_that_dies_can_be_repeated() {
    let world = World::new().await;
    let work = world.work_tree("work").await;
    // Run the hook without its server, as happens when the server dies.
    let hook = world.path("hosted/.hooks/pre-receive");
    let status = Command::new(&hook)
        .current_dir(&work)
        .stderr(std::process::Stdio::null())
        .status()
        .await
        .unwrap();

    assert!(!status.success(), "a push past the server is refused");
    let script = format!("exec 3</dev/null; GROUNDSWELL_PUSH=3 exec {} </dev/null", hook.display());
    let hook_ends = Command::new("sh")
        .args(["-c", &script])
        .stderr(std::process::Stdio::null())
        .kill_on_drop(true)
        .status();
    let status = tokio::time::timeout(std::time::Duration::from_secs(10), hook_ends)
        .await
        .expect("the hook hangs")
        .unwrap();
    assert!(!status.success());

    // The cluster accepted the push, but git never updated its ref. The cluster's state wins, so
    // the repeated push has nothing to do.
    ok(&work, &["push", "-q", "swell", "main"]).await;
    std::fs::remove_file(world.path("hosted/shop.git/refs/heads/main")).unwrap();
    let repeated = git(&work, &["push", "swell", "main"]).await;
    assert!(repeated.success && repeated.err.contains("up-to-date"), "{}", repeated.err);
}

#[tokio::test(flavor = "multi_thread")]
async fn git_ends_where_a_push_is_shorter_than_announced() {
    let world = World::new().await;
    let update = format!("{} {} refs/heads/main\0report-status\n", "0".repeat(40), "1".repeat(40));
    let begun = format!("{:04x}{update}0000PACK", update.len() + 4);
    let request =
        Request::post("/").header("content-type", "application/x-git-receive-pack-request");
    let request =
        request.header("content-length", "1000").body(Full::new(Bytes::from(begun))).unwrap();
    let response = world
        .hosted
        .serve(
            &"shop".parse().unwrap(),
            "git-receive-pack",
            Access::Write { pusher: ada() },
            request,
        )
        .await;

    // Nothing stops git here, just as after this server is killed.
    let answer =
        tokio::time::timeout(std::time::Duration::from_secs(20), response.into_body().collect())
            .await;
    assert!(answer.is_ok(), "git waits for the rest");
}

/// The processes that were started for this world, which have its directory in their environment or
/// command line.
pub(super) fn processes_in(folder: &Path) -> Vec<String> {
    let names_it =
        |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).contains(folder.to_str().unwrap());
    let processes = std::fs::read_dir("/proc")
        .unwrap()
        .filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    let processes = processes.filter(|id| id.bytes().all(|b| b.is_ascii_digit()));
    let ours = |id: &String| {
        ["environ", "cmdline"]
            .iter()
            .any(|file| std::fs::read(format!("/proc/{id}/{file}")).is_ok_and(names_it))
    };
    processes
        .filter(ours)
        .map(|id| std::fs::read_to_string(format!("/proc/{id}/comm")).unwrap_or_default())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn pusher_who_leaves_ends_git_and_not_the_proposal() {
    let world = World::new().await;
    let work = world.work_tree("work").await;
    for file in ["one", "two"] {
        commit(&work, file, file).await;
        ok(&work, &["push", "-q", "swell", "main"]).await;
    }

    let tip = commit(&work, "three", "x").await;
    let hold = Arc::new(Hold::default());
    *world.cluster.hold.lock().unwrap() = Some(Arc::clone(&hold));
    let mut push = Command::new("git");
    push.current_dir(&work)
        .args(["push", "-q", "swell", "main"])
        .stderr(std::process::Stdio::null())
        .process_group(0);

    let mut push = push.spawn().unwrap();
    hold.waits.notified().await;
    // Kill the whole group, because a helper process of the pusher's git holds the connection.
    nix::sys::signal::killpg(
        nix::unistd::Pid::from_raw(push.id().unwrap() as i32),
        nix::sys::signal::Signal::SIGKILL,
    )
    .unwrap();
    push.wait().await.unwrap();

    let deadline = tokio::time::Instant::now() + std::time::Duration::from_secs(20);
    while !processes_in(world.folder.path()).is_empty() {
        assert!(
            tokio::time::Instant::now() < deadline,
            "left running: {:?}",
            processes_in(world.folder.path())
        );
        tokio::task::yield_now().await;
    }

    *world.cluster.hold.lock().unwrap() = None;
    hold.go.notify_one();
    // The pusher never got the verdict, but the cluster accepted the ref. The next client sees the
    // ref and its objects.
    ok(world.folder.path(), &["clone", "-q", &world.url("shop"), "copy"]).await;
    assert_eq!(ok(&world.path("copy"), &["rev-parse", "HEAD"]).await, tip.as_str());
    let last = world.cluster.order.lock().unwrap()[2].digest;
    assert_eq!(*world.cluster.fetched.lock().unwrap(), [last], "the cache has the earlier pushes");
}
