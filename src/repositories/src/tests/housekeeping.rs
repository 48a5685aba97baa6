//! Tests that refs are packed only while the `changing` lock is held. The lock files of any other
//! git could be mistaken for leftovers.

use std::time::Duration;

use super::leftovers::until;
use crate::{housekeeping::tidy, tests::*};

fn files_in(folder: &Path, ending: &str) -> usize {
    std::fs::read_dir(folder)
        .unwrap()
        .flatten()
        .filter(|entry| entry.file_name().to_string_lossy().ends_with(ending))
        .count()
}

async fn push_topics(work: &Path, count: u32) {
    let topics: Vec<String> =
        (0..count).map(|number| format!("HEAD:refs/heads/{number}-topic")).collect();
    let topics = topics.iter().map(String::as_str);
    ok(work, &["push", "-q", "swell", "main"].into_iter().chain(topics).collect::<Vec<_>>()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn gc_leaves_the_refs_alone() {
    let world = World::new().await;
    let work = world.work_tree("work").await;
    let git_dir = world.hosted.refresh(&"shop".parse().unwrap()).await.unwrap();
    // Each push leaves a pack, and two are too many.
    let config = "[receive]\n\tunpackLimit = 1\n[gc]\n\tautoPackLimit = 1\n";
    swell_git::files::append(&git_dir.join("config"), config.to_owned()).await.unwrap();
    // These are enough refs for git to pack them, but too few for the server to do so.
    push_topics(&work, 50).await;
    commit(&work, "second", "x").await;
    ok(&work, &["push", "-q", "swell", "main"]).await;

    until("two packs should become one", || files_in(&git_dir.join("objects/pack"), ".pack") == 1)
        .await;
    until("git should end", || super::aborted::processes_in(world.folder.path()).is_empty()).await;
    assert_eq!(files_in(&git_dir.join("refs/heads"), "-topic"), 50);
}

#[tokio::test(flavor = "multi_thread")]
async fn many_refs_are_packed_in_the_turn_also_after_a_killed_attempt() {
    let world = World::new().await;
    let work = world.work_tree("work").await;
    let name: RepositoryName = "shop".parse().unwrap();
    let cache = world.hosted.cache(&name);
    let git_dir = world.hosted.refresh(&name).await.unwrap();
    let heads = git_dir.join("refs/heads");
    let half = git_dir.join("packed-refs.new");
    std::fs::write(&half, "").unwrap();
    push_topics(&work, 150).await;
    until("the attempt that fails should remove what is in its way", || !half.exists()).await;

    let git = swell_git::command::Git::with_config_in(&world.path("hosted")).await.unwrap();
    let turn = cache.turn().await.unwrap();
    let mut tidy = std::pin::pin!(tidy(&git, &cache, &git_dir, &name));
    tokio::time::timeout(Duration::from_millis(500), &mut tidy)
        .await
        .expect_err("it should wait for the turn");
    assert_eq!(files_in(&heads, "-topic"), 150);

    drop(turn);
    tidy.await;
    assert_eq!(files_in(&heads, "-topic"), 0);
    assert_eq!(ok(&work, &["ls-remote", "swell", "*-topic"]).await.lines().count(), 150);
}
