//! Tests of merges that leave the earlier bundles unchanged.

use crate::tests::*;

/// Pushes `count` versions of a file that is large enough for deltas, and returns the commits. The
/// size of the first bundle keeps it from being merged. The last bundle is repeated often enough
/// that the later ones are merged.
async fn pushes(world: &World, work: &Path, count: usize) -> Vec<CommitId> {
    let mut commits = Vec::new();
    for number in 0..count {
        let text = format!("{number} {}", "long enough to be worth a delta ".repeat(400));
        commits.push(commit(work, "file", &text).await);
        ok(work, &["push", "-q", "swell", "HEAD"]).await;
    }
    let mut order = world.cluster.order.lock().unwrap();
    let last = order.last().unwrap().clone();
    order.extend((1..70).map(|after| Bundle { number: last.number + after, ..last.clone() }));
    commits
}

#[tokio::test(flavor = "multi_thread")]
async fn large_bundle_is_not_written_again_with_small_ones() {
    let world = World::new().await;
    let work = world.work_tree("work").await;
    let commits = pushes(&world, &work, 3).await;
    world.cluster.order.lock().unwrap()[0].size = ByteSize(1 << 30);
    let first = world.cluster.order.lock().unwrap()[0].clone();
    let name: RepositoryName = "shop".parse().unwrap();
    assert!(world.hosted.merge_bundles(&name).await.unwrap());
    assert!(!world.hosted.merge_bundles(&name).await.unwrap(), "there is nothing more to merge");
    let order = world.cluster.order.lock().unwrap().clone();
    assert_eq!(order.len(), 2);
    assert_eq!(&order[0], &first);
    assert_eq!(std::fs::read_dir(world.path("hosted/.incoming")).unwrap().count(), 0);

    // The merged bundle declares its prerequisites to git.
    let merged = world.path("merged.bundle");
    std::fs::write(&merged, &world.cluster.bundles.lock().unwrap()[&order[1].digest]).unwrap();
    ok(&work, &["bundle", "verify", "-q", merged.to_str().unwrap()]).await;
    ok(world.folder.path(), &["init", "-q", "empty"]).await;
    let error = fails(&world.path("empty"), &["bundle", "verify", merged.to_str().unwrap()]).await;
    assert!(error.contains(commits[0].as_str()), "{error}");

    world.lose_cache();
    ok(world.folder.path(), &["clone", "-q", &world.url("shop"), "copy"]).await;
    ok(&world.path("copy"), &["fsck", "--strict"]).await;
    assert_eq!(ok(&world.path("copy"), &["rev-parse", "HEAD"]).await, commits[2].as_str());
}

#[tokio::test(flavor = "multi_thread")]
async fn bundles_that_build_on_what_is_gone_are_merged_with_earlier_ones() {
    let world = World::new().await;
    let work = world.work_tree("work").await;
    ok(&work, &["push", "-q", "swell", "main"]).await;
    ok(&work, &["switch", "-q", "-c", "topic"]).await;
    let commits = pushes(&world, &work, 2).await;
    {
        let mut order = world.cluster.order.lock().unwrap();
        order[0].size = ByteSize(1 << 30);
        order[1].size = ByteSize(1 << 28);
    }
    ok(&work, &["push", "-q", "swell", ":topic"]).await;
    let git_dir = world.path("hosted/shop.git");
    ok(&git_dir, &["prune", "--expire=now"]).await;
    fails(&git_dir, &["cat-file", "-e", commits[0].as_str()]).await;

    assert!(world.hosted.merge_bundles(&"shop".parse().unwrap()).await.unwrap());
    assert_eq!(world.cluster.order.lock().unwrap().len(), 1);
    world.lose_cache();
    ok(&work, &["ls-remote", "swell"]).await;
    for commit in commits {
        ok(&git_dir, &["cat-file", "-e", &format!("{commit}:file")]).await;
    }
}
