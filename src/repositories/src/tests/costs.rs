//! Tests of the cost of requests to a repository, measured by what they read and wait for.

use http_body_util::Full;

use crate::tests::*;

#[tokio::test(flavor = "multi_thread")]
async fn fetch_reads_no_refs_and_waits_for_nobody_while_no_ref_moves() {
    let world = World::new().await;
    let work = world.work_tree("work").await;
    ok(&work, &["push", "-q", "swell", "main"]).await;
    ok(&work, &["ls-remote", "swell"]).await;
    let refs_read = world.cluster.refs_read.load(Ordering::Relaxed);
    let cache = world.hosted.cache(&"shop".parse().unwrap());
    let turn = cache.changing.acquire().await.unwrap();
    ok(world.folder.path(), &["clone", "-q", &world.url("shop"), "copy"]).await;
    assert_eq!(world.cluster.refs_read.load(Ordering::Relaxed), refs_read);
    drop(turn);

    // Simulate a push to another server.
    let tip = commit(&work, "second", "x").await;
    ok(&work, &["push", "-q", "swell", "main:other"]).await;
    {
        let mut repositories = world.cluster.repositories.lock().unwrap();
        let shop = repositories.get_mut("shop").unwrap();
        shop.refs.insert("refs/heads/main".to_owned(), tip.clone());
        shop.revision += 1;
    }
    let listed = ok(&work, &["ls-remote", "swell", "refs/heads/main"]).await;
    assert!(listed.starts_with(tip.as_str()), "{listed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn those_who_wait_for_a_busy_repository_take_no_place_from_others() {
    let world = World::new().await;
    let cache = world.hosted.cache(&"shop".parse().unwrap());
    let turn = cache.changing.acquire().await.unwrap();
    let hosted = world.hosted.clone();
    let waits = tokio::spawn(async move {
        let request =
            Request::get("/?service=git-upload-pack").body(Full::new(bytes::Bytes::new())).unwrap();
        hosted
            .serve(&"shop".parse().unwrap(), "info/refs", Access::Read { fetcher: ada() }, request)
            .await
            .status()
    });

    until("it asks for the repository", || {
        world.cluster.revisions_read.load(Ordering::Relaxed) > 0
    })
    .await;
    assert!(world.hosted.places.are_all_free());
    drop(turn);
    assert_eq!(waits.await.unwrap(), hyper::StatusCode::OK);
}

#[tokio::test(flavor = "multi_thread")]
async fn push_is_packed_and_stored_while_others_may_change_refs() {
    let world = World::new().await;
    let work = world.work_tree("work").await;
    ok(&work, &["push", "-q", "swell", "main"]).await;
    let tip = commit(&work, "second", "x").await;
    ok(&work, &["ls-remote", "swell"]).await;
    let cache = world.hosted.cache(&"shop".parse().unwrap());
    let turn = cache.changing.acquire().await.unwrap();
    let push = tokio::spawn(async move { ok(&work, &["push", "-q", "swell", "main"]).await });
    until("its bundle should be stored", || world.cluster.bundles.lock().unwrap().len() == 2).await;
    assert_eq!(world.cluster.pushes.lock().unwrap().len(), 1, "refs are changed by one at a time");
    drop(turn);
    push.await.unwrap();
    assert_eq!(world.refs()["refs/heads/main"], tip);
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_kept_of_repositories_that_do_not_exist() {
    let world = World::new().await;
    for number in 0..100 {
        let asked = world.hosted.refresh(&format!("unknown-{number}").parse().unwrap()).await;
        assert!(matches!(asked, Err(GitError::NoRepository { .. })), "{asked:?}");
    }
    assert_eq!(world.hosted.caches.lock().len(), 0);
    // The leftover cache of a removed repository is deleted.
    let left = world.path("hosted/gone.git");
    std::fs::create_dir(&left).unwrap();
    world.hosted.refresh(&"gone".parse().unwrap()).await.unwrap_err();
    assert!(!left.exists());
}
