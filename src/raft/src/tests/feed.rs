//! Tests the feed of applied changes with subscribers that cannot keep up.

use futures::FutureExt as _;
use tempfile::TempDir;
use tokio::time::timeout;

use super::*;
use crate::{ChangeFeed, FeedItem};
use swell_records::change::Change;

/// The repositories that the next batch created, or `None` if the subscriber has to start over.
async fn created(feed: &mut ChangeFeed) -> Option<Vec<String>> {
    match timeout(WAIT_MAX, feed.next()).await.unwrap().unwrap() {
        FeedItem::StartOver(_) => None,
        FeedItem::Applied(batch) => {
            let name = |change: &Change| match change {
                Change::Repository(repository) => Some(repository.name.to_string()),
                _ => None,
            };
            Some(batch.changes.iter().filter_map(name).collect())
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn subscriber_that_starts_for_long_gets_every_batch_that_was_applied_meanwhile() {
    let dir = TempDir::new().unwrap();
    let node = started(dir.path()).await;
    let mut feed = node.changes();
    assert_eq!(created(&mut feed).await, None);

    let names: Vec<_> = (0..1100).map(|number| format!("r{number}")).collect();
    for name in &names {
        node.propose(create(name)).await.unwrap();
    }

    let mut seen = Vec::new();
    while seen.len() < names.len() {
        seen.extend(created(&mut feed).await.expect("it must not start over"));
    }
    assert_eq!(seen, names);
    node.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chunk_is_as_long_as_it_may_be() {
    let dir = TempDir::new().unwrap();
    let node = started(dir.path()).await;
    let mut feed = node.changes();
    assert_eq!(created(&mut feed).await, None);
    // A batch is published after its answer, so the last may be missing.
    for number in 0..=300 {
        node.propose(create(&format!("r{number}"))).await.unwrap();
    }
    assert_eq!(feed.next_chunk(300).await.unwrap().len(), 300);
    node.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn applying_waits_for_subscriber_that_starts_beyond_the_bound() {
    let dir = TempDir::new().unwrap();
    let propose_timeout = Duration::from_millis(500);
    let options =
        Options { feed_bytes_max: 20_000, propose_timeout, ..Options::new(dir.path(), 1) };
    let node = Node::start(options).await.unwrap();
    leads(&node).await;

    let mut feed = node.changes();
    assert!(matches!(feed.next_chunk(10).await.unwrap()[..], [FeedItem::StartOver(_)]));
    let mut names = Vec::new();
    loop {
        names.push(format!("r{}", names.len()));
        match node.propose(create(&names[names.len() - 1])).await {
            Ok(_) => assert!(names.len() < 1000, "nothing waits for the subscriber"),
            Err(error) => break assert!(matches!(error, ProposeError::TimedOut), "{error}"),
        }
    }

    let mut seen = Vec::new();
    while seen.len() < names.len() {
        seen.extend(created(&mut feed).await.expect("it must not start over"));
    }
    assert_eq!(seen, names, "the last one was applied as soon as there was room");
    node.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn subscriber_that_falls_behind_holds_nobody_up_and_starts_over() {
    let dir = TempDir::new().unwrap();
    let node = Node::start(Options { feed_bytes_max: 20_000, ..Options::new(dir.path(), 1) })
        .await
        .unwrap();
    leads(&node).await;

    let mut feed = node.changes();
    assert_eq!(created(&mut feed).await, None);
    node.propose(create("first")).await.unwrap();
    assert_eq!(created(&mut feed).await, Some(vec!["first".to_owned()]), "it has started");

    for number in 0..200 {
        node.propose(create(&format!("r{number}"))).await.unwrap();
    }
    assert_eq!(created(&mut feed).await, None);

    node.propose(create("last")).await.unwrap();
    assert_eq!(created(&mut feed).await, Some(vec!["last".to_owned()]));
    node.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn subscriber_that_waits_for_each_batch_is_woken_at_its_rate_and_misses_none() {
    let dir = TempDir::new().unwrap();
    let node = started(dir.path()).await;
    let mut feed = node.changes();
    assert_eq!(created(&mut feed).await, None);

    let began = Instant::now();
    for name in (0..100).map(|number| format!("r{number}")) {
        assert!(feed.next().now_or_never().is_none(), "a wait that is given up loses nothing");
        let (seen, proposed) = tokio::join!(created(&mut feed), node.propose(create(&name)));
        proposed.unwrap();
        assert_eq!(seen, Some(vec![name]));
    }

    // There were 79 wake-ups beyond the burst. A slow machine only makes them take longer.
    assert!(began.elapsed() >= Duration::from_millis(350), "{:?}", began.elapsed());
    node.shutdown().await.unwrap();
}
