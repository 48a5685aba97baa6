//! Tests of damaged caches whose bundles are damaged too.

use crate::tests::*;

/// Sets the bytes of a bundle, and returns those that it had.
fn replace_bundle(world: &World, digest: Digest, bytes: Vec<u8>) -> Vec<u8> {
    world.cluster.bundles.lock().unwrap().insert(digest, bytes).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn cache_that_cannot_be_rebuilt_stays_until_it_can() {
    let world = World::new().await;
    let work = world.work_tree("work").await;
    let tip = commit(&work, "second", "x").await;
    ok(&work, &["push", "-q", "swell", "main"]).await;
    ok(&work, &["switch", "-q", "-c", "topic"]).await;
    commit(&work, "third", "lost").await;
    ok(&work, &["push", "-q", "swell", "topic"]).await;
    let name: RepositoryName = "shop".parse().unwrap();
    let git_dir = world.path("hosted/shop.git");
    let lost = ok(&work, &["rev-parse", "topic:third"]).await;
    std::fs::remove_file(git_dir.join("objects").join(&lost[..2]).join(&lost[2..])).unwrap();
    let first = world.cluster.order.lock().unwrap()[0].digest;
    let bundle = replace_bundle(&world, first, b"rotten".to_vec());

    // Simulate git reporting a missing object.
    let suspect = world.hosted.cache(&name).suspect;
    suspect.store(true, Ordering::Relaxed);
    world.hosted.refresh(&name).await.unwrap();
    ok(
        world.folder.path(),
        &["clone", "-q", "--single-branch", "-b", "main", &world.url("shop"), "copy"],
    )
    .await;
    assert_eq!(ok(&world.path("copy"), &["rev-parse", "HEAD"]).await, tip.as_str());

    // Simulate a push to another server, with a commit to which git cannot move the ref here.
    let push_elsewhere = |commit: Option<&str>| {
        let mut repositories = world.cluster.repositories.lock().unwrap();
        let shop = repositories.get_mut("shop").unwrap();
        match commit {
            Some(commit) => {
                drop(shop.refs.insert("refs/heads/new".to_owned(), commit.parse().unwrap()))
            }
            None => drop(shop.refs.remove("refs/heads/new")),
        }
        shop.revision += 1;
    };
    push_elsewhere(Some("1234567890123456789012345678901234567890"));
    world.hosted.refresh(&name).await.unwrap_err();
    ok(&git_dir, &["cat-file", "-e", &format!("{tip}:second")]).await;

    push_elsewhere(None);
    replace_bundle(&world, first, bundle);
    suspect.store(true, Ordering::Relaxed);
    world.hosted.refresh(&name).await.unwrap();
    ok(&git_dir, &["cat-file", "-e", &lost]).await;
    assert_eq!(std::fs::read_dir(world.path("hosted/.incoming")).unwrap().count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn check_that_did_not_end_speaks_against_no_cache() {
    let world = World::new().await;
    let work = world.work_tree("work").await;
    ok(&work, &["push", "-q", "swell", "main"]).await;
    let errors = [
        GitError::Start(std::io::ErrorKind::WouldBlock.into()),
        GitError::TimedOut {
            what: "checking".to_owned(),
            after: std::time::Duration::from_secs(1),
        },
    ];
    for error in errors {
        assert!(!world.hosted.is_broken(&world.path("hosted/shop.git"), &Err(error)).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cache_with_a_file_that_a_power_cut_emptied_is_rebuilt() {
    let world = World::new().await;
    let work = world.work_tree("work").await;
    ok(&work, &["push", "-q", "swell", "main"]).await;
    let blob = ok(&work, &["rev-parse", "HEAD:readme"]).await;
    assert_eq!(empty_loose_objects(&world.path("hosted/shop.git"), &blob), 1);

    // Simulate git reporting an unreadable object.
    world.hosted.cache(&"shop".parse().unwrap()).suspect.store(true, Ordering::Relaxed);
    ok(world.folder.path(), &["clone", "-q", &world.url("shop"), "copy"]).await;
    assert_eq!(std::fs::read(world.path("copy/readme")).unwrap(), b"of work");
}

#[tokio::test(flavor = "multi_thread")]
async fn packed_refs_that_a_power_cut_shortened_are_restored() {
    let world = World::new().await;
    let work = world.work_tree("work").await;
    ok(&work, &["push", "-q", "swell", "main", "main:topic"]).await;
    let git_dir = world.path("hosted/shop.git");
    let listed = ok(&work, &["ls-remote", "swell"]).await;

    // Truncate the file first within its last line, and then to nothing.
    for lost_bytes in [10, usize::MAX] {
        ok(&git_dir, &["pack-refs", "--all"]).await;
        let whole = std::fs::read(git_dir.join("packed-refs")).unwrap();
        std::fs::write(
            git_dir.join("packed-refs"),
            &whole[..whole.len().saturating_sub(lost_bytes)],
        )
        .unwrap();

        // Forget the refs, as a restart would.
        world.hosted.cache(&"shop".parse().unwrap()).forget_refs();
        assert_eq!(ok(&work, &["ls-remote", "swell"]).await, listed);
    }
}
