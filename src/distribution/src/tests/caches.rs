//! Tests with honest and dishonest regional caches.

use futures::future::join_all;

use super::support::{Content, Node, PIECE, Reply, Source, damage, free_address};
use swell_values::units::ByteSize;
use swell_wire::distribution::{FetchRole, Peer};

async fn cache(server: &Source, pieces: usize) -> Node {
    Node::start_with(9, &[server], |options| {
        options.cache = Some(ByteSize((pieces * PIECE) as u64))
    })
    .await
}

/// Fetches `content` on a new target that uses `cache`. Returns the byte counts received from the
/// cache and from the servers.
async fn fetch(content: &Content, server: &Source, cache: &Peer) -> (u64, u64) {
    let node = Node::start(0, &[server]).await;
    node.distributor.set_plan(content.plan(FetchRole::Direct, &[], &[cache]));
    node.obtain(content).await.unwrap();
    let bytes = node.report().await.bytes;
    (bytes.caches, bytes.servers)
}

#[tokio::test]
async fn cache_pulls_each_piece_once_for_all_and_again_only_if_it_is_damaged() {
    let content = Content::new(4);
    let server = Source::honest(&[&content]);
    let all_cached = (content.manifest.size, 0);
    let cache = cache(&server, 4).await;
    assert_eq!(
        join_all((0..4).map(|_| fetch(&content, &server, &cache.peer))).await,
        [all_cached; 4]
    );
    assert_eq!(server.requests(), 4);

    damage(&cache.file("cache", &content));
    assert_eq!(fetch(&content, &server, &cache.peer).await, all_cached);
    assert_eq!(server.requests(), 5);
}

#[tokio::test]
async fn cache_serves_only_those_whom_the_servers_permit() {
    let content = Content::new(1);
    let server = Source::honest(&[&content]);
    let cache = cache(&server, 4).await;
    fetch(&content, &server, &cache.peer).await;

    let stranger =
        Node::start_with(1, &[&server], |options| options.name = "stranger".parse().unwrap()).await;
    assert_eq!(
        stranger
            .ask(&cache.peer, &format!("/cache/{}/pieces/0", content.manifest.digest))
            .await
            .unwrap()
            .0,
        403
    );
}

#[tokio::test]
async fn full_cache_keeps_the_artifact_in_use_and_gives_up_one_that_is_not() {
    let first = Content::new(3);
    let second = Content::new(3);
    let server = Source::honest(&[&first, &second]);
    let before = cache(&server, 4).await;
    assert_eq!(fetch(&first, &server, &before.peer).await.1, 0);
    assert_eq!(fetch(&second, &server, &before.peer).await.0, 0);

    let folder = before.folder.clone();
    drop(before);
    let restarted = Node::start_in(folder, 9, &[&server], |options| {
        options.cache = Some(ByteSize(4 * PIECE as u64))
    })
    .await;
    assert_eq!(fetch(&second, &server, &restarted.peer).await.1, 0);
    assert!(!restarted.file("cache", &first).exists());
}

#[tokio::test]
async fn servers_take_the_place_of_a_cache_that_lies_or_is_dead() {
    let content = Content::new(6);
    let server = Source::honest(&[&content]);
    let (liar, listed) = Source::peer(7, &content, Reply::Wrong);
    let dead = Peer {
        target: 8,
        name: "web-8".parse().unwrap(),
        address: free_address(),
        ..listed.clone()
    };

    let node = Node::start(0, &[&server]).await;
    node.distributor.set_plan(content.plan(FetchRole::Seed, &[], &[&listed, &dead]));
    node.obtain(&content).await.unwrap();
    let report = node.report().await;
    assert_eq!(report.dropped, vec![7]);
    assert_eq!(report.bytes.servers, content.manifest.size);
    assert!(report.unreachable.contains(&8) && liar.requests() <= 2);
}
