//! Tests of fetching from servers that die, send wrong bytes, stall or refuse. Pieces that have
//! arrived must be kept.

use std::{fs, sync::Arc, time::Duration};

use super::support::{Content, Node, Reply, Source, damage, eventually};
use crate::{FetchError, SourceError};
use swell_values::{digest::Digest, units::ByteSize};
use swell_wire::distribution::FetchRole;

#[tokio::test]
async fn each_piece_is_fetched_once_and_the_archive_goes_when_nothing_wants_it() {
    let content = Content::new(5);
    let server = Source::honest(&[&content]);
    let node = Node::start(0, &[&server]).await;
    node.distributor.set_plan(content.plan(FetchRole::Direct, &[], &[]));
    assert_eq!(node.report().await.bytes.servers, content.manifest.size);
    node.obtain(&content).await.unwrap();
    assert_eq!(server.requests(), 5);
    node.distributor.set_plan(Default::default());
    eventually("the archive is gone", || {
        fs::read_dir(node.folder.path().join("archives")).unwrap().count() == 0
    })
    .await;
}

#[tokio::test]
async fn restarted_agent_keeps_its_pieces_but_not_damaged_ones() {
    let content = Content::new(6);
    let dying =
        Source::start(
            &[&content],
            None,
            |_, earlier| if earlier < 3 { Reply::Right } else { Reply::Cut },
        );
    let node = Node::start(0, &[&dying]).await;
    assert!(matches!(
        node.obtain(&content).await.unwrap_err().of_source(),
        Some(SourceError::Broken(_))
    ));
    let server = Source::honest(&[&content]);
    let folder = Arc::clone(&node.folder);
    drop(node);
    let node = Node::start_in(folder, 0, &[&server], |_| ()).await;
    node.distributor.set_plan(content.plan(FetchRole::Direct, &[], &[]));
    node.report().await;
    assert_eq!(server.requests(), 3);

    damage(&node.file("archives", &content));
    node.obtain(&content).await.unwrap();
    assert_eq!(server.requests(), 4);
}

#[tokio::test]
async fn failures_of_every_kind_are_survived() {
    let content = Content::new(4);
    let faults = [
        Reply::Wrong,
        Reply::Right,
        Reply::Cut,
        Reply::Right,
        Reply::Status(500),
        Reply::Status(503),
    ];

    let server = Source::start(&[&content], None, move |_, earlier| {
        faults.get(earlier).copied().unwrap_or(Reply::Right)
    });
    Node::start(0, &[&server]).await.obtain(&content).await.unwrap();
    assert_eq!(server.requests(), 8);
}

#[tokio::test]
async fn next_server_is_asked_when_a_copy_is_lost_damaged_or_of_another_size() {
    let content = Content::new(2);
    let bad = [Reply::Status(404), Reply::Status(416), Reply::Wrong]
        .map(|reply| Source::start(&[&content], None, move |_, _| reply));
    let good = Source::honest(&[&content]);
    Node::start(0, &[&bad[0], &bad[1], &bad[2], &good]).await.obtain(&content).await.unwrap();
}

#[tokio::test]
async fn server_that_sends_wrong_bytes_is_named_and_none_are_stored() {
    let content = Content::new(2);
    let server = Source::start(&[&content], None, |_, _| Reply::Wrong);
    let node = Node::start(0, &[&server]).await;
    let error = node.obtain(&content).await.unwrap_err();
    assert!(
        matches!(error.of_source(), Some(SourceError::WrongBytes))
            && error.to_string().contains(&server.address.to_string())
    );
    assert!(fs::read(node.file("archives", &content)).unwrap().iter().all(|byte| *byte == 0));
}

#[tokio::test]
async fn archive_whose_pieces_do_not_add_up_to_its_digest_is_refused() {
    let mut content = Content::new(2);
    content.manifest.digest = Digest::of(b"something else");
    let server = Source::honest(&[&content]);
    let error = Node::start(0, &[&server]).await.obtain(&content).await.unwrap_err();
    assert!(matches!(*error, FetchError::WrongManifest(_)), "{error}");
}

#[tokio::test]
async fn nothing_is_fetched_that_would_eat_into_the_reserve() {
    let content = Content::new(2);
    let server = Source::honest(&[&content]);
    let node =
        Node::start_with(0, &[&server], |options| options.reserve = ByteSize(u64::MAX)).await;
    node.distributor.set_plan(content.plan(FetchRole::Direct, &[], &[]));
    let error = node.obtain(&content).await.unwrap_err();
    assert!(
        matches!(*error, FetchError::NoSpace { needed, .. } if needed.0 == 2 * content.manifest.size),
        "{error}"
    );
    assert_eq!(server.requests(), 0);
}

#[tokio::test]
async fn early_fetch_stops_while_a_rollback_needs_the_link() {
    let early = Content::new(4);
    let needed = Content::new(4);
    let slow = early.manifest.digest;
    // The first two requests of the early fetch hang until they are canceled.
    let server = Source::start(&[&early, &needed], None, |_, earlier| {
        if earlier < 2 { Reply::Silent } else { Reply::Right }
    });
    let node = Node::start(0, &[&server]).await;
    node.distributor.set_plan(early.plan(FetchRole::Direct, &[], &[]));
    eventually("the early fetch has begun", || server.requests() == 2).await;

    let unpacking = node.distributor.obtain(needed.artifact()).await.unwrap();
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(
        server.asked.lock().unwrap().iter().filter(|(artifact, _)| *artifact == slow).count(),
        2
    );
    drop(unpacking);
    tokio::time::timeout(Duration::from_secs(30), node.report()).await.unwrap();
}
