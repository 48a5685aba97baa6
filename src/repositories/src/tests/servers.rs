//! Tests with two servers that each have their own cache, but share the cluster's state.

use super::*;
use swell_values::units::Timestamp;

#[tokio::test]
async fn server_takes_in_what_was_pushed_elsewhere_once_also_when_its_branch_is_gone() {
    let one = World::new().await;
    let two = World::of(Arc::clone(&one.cluster), |_| {}).await;
    let work = one.work_tree("work").await;
    let shop = "shop".parse().unwrap();
    for server in [&one, &two, &one] {
        commit(&work, "readme", &server.url("shop")).await;
        ok(&work, &["push", &server.url("shop"), "main"]).await;
        server.hosted.refresh(&shop).await.unwrap();
    }
    two.hosted.refresh(&shop).await.unwrap();
    assert_eq!(
        one.cluster.fetched.lock().unwrap().len(),
        3,
        "no server fetches what was pushed to it"
    );

    commit(&work, "readme", "short-lived").await;
    ok(&work, &["push", "swell", "main:gone"]).await;
    ok(&work, &["push", "swell", ":gone"]).await;
    let cache = two.hosted.refresh(&shop).await.unwrap();
    ok(&cache, &["cat-file", "-e", &ok(&work, &["rev-parse", "HEAD"]).await]).await;
}

#[tokio::test]
async fn server_that_missed_a_removal_keeps_no_object_of_that_repository() {
    let world = World::new().await;
    let work = world.work_tree("work").await;
    let cache = world.path("hosted/shop.git");
    ok(&work, &["push", "swell", "main"]).await;
    let secret = ok(&work, &["rev-parse", "HEAD"]).await;
    world.hosted.remove_stale(|_| None).await.unwrap();
    ok(&cache, &["cat-file", "-e", &secret]).await;

    let namesake = RepositoryState {
        default_branch: "main".to_owned(),
        revision: 9,
        created_at: Timestamp(9),
        ..Default::default()
    };
    world.cluster.repositories.lock().unwrap().insert("shop".to_owned(), namesake);
    world.hosted.remove_stale(|_| Some(Timestamp(9))).await.unwrap();
    fails(&cache, &["cat-file", "-e", &secret]).await;

    world.cluster.repositories.lock().unwrap().clear();
    world.hosted.remove_stale(|_| None).await.unwrap();
    assert!(!cache.exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn server_goes_on_taking_in_a_push_when_its_caller_gives_up() {
    let one = World::new().await;
    let two = World::of(Arc::clone(&one.cluster), |_| {}).await;
    let work = one.work_tree("work").await;
    let shop: RepositoryName = "shop".parse().unwrap();
    ok(&work, &["push", "-q", "swell", "main"]).await;
    let hold = Arc::new(Hold::default());
    *one.cluster.hold_bundle.lock().unwrap() = Some(Arc::clone(&hold));
    tokio::select! {
        refreshed = two.hosted.refresh(&shop) => panic!("it needed no bundle: {refreshed:?}"),
        () = hold.waits.notified() => {}
    }
    hold.go.notify_one();

    two.hosted.refresh(&shop).await.unwrap();
    assert_eq!(one.cluster.fetched.lock().unwrap().len(), 1, "it began again");
    assert_eq!(std::fs::read_dir(two.path("hosted/.incoming")).unwrap().count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn server_merges_the_packs_of_what_was_pushed_elsewhere() {
    let one = World::new().await;
    let two = World::of(Arc::clone(&one.cluster), |_| {}).await;
    let work = one.work_tree("work").await;
    let shop: RepositoryName = "shop".parse().unwrap();
    let cache = two.hosted.refresh(&shop).await.unwrap();
    // Git's own limit is 50.
    swell_git::files::append(&cache.join("config"), "[gc]\n\tautoPackLimit = 2\n".to_owned())
        .await
        .unwrap();
    for file in ["one", "two", "three"] {
        commit(&work, file, file).await;
        ok(&work, &["push", "-q", "swell", "main"]).await;
    }
    two.hosted.refresh(&shop).await.unwrap();

    let packs = || {
        let paths = std::fs::read_dir(cache.join("objects/pack"))
            .unwrap()
            .flatten()
            .map(|entry| entry.path());
        paths.filter(|path| path.extension().is_some_and(|extension| extension == "pack")).count()
    };
    until("three packs should become one", || packs() == 1).await;
    until("git should end", || super::aborted::processes_in(two.folder.path()).is_empty()).await;
    ok(&cache, &["cat-file", "-e", "main:one"]).await;
}
