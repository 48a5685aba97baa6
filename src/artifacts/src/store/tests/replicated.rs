//! Tests of replication across servers, some of which are unreachable, full, emptied, damaged or
//! leaving.

use std::{collections::BTreeSet, sync::Mutex};

use tokio_util::task::AbortOnDropHandle;

use super::{
    contract::{check, options, until},
    *,
};
use swell_peers::{Peers, testing::Network};

struct Cluster {
    dir: tempfile::TempDir,
    network: Network,
    voters: Arc<Mutex<BTreeSet<u64>>>,
    peers: BTreeMap<u64, Peers>,
    stores: BTreeMap<u64, Replicated>,
    maintained: BTreeMap<u64, AbortOnDropHandle<std::convert::Infallible>>,
}

impl Cluster {
    /// Creates `count` voters, of which only those in `running` answer. Repair is not started.
    async fn new(count: u64, running: &[u64]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let network = Network::new(count);
        let voters = Arc::new(Mutex::new((1..=count).collect()));
        let mut cluster = Self {
            dir,
            network,
            voters,
            peers: BTreeMap::new(),
            stores: BTreeMap::new(),
            maintained: BTreeMap::new(),
        };

        for id in running {
            cluster.start(*id, options()).await;
        }
        cluster
    }

    async fn start(&mut self, id: u64, options: EmbeddedOptions) {
        let disk = Embedded::open(self.dir.path().join(id.to_string()), options).await.unwrap();
        let peers = self.network.start(id);
        let voters = Arc::clone(&self.voters);
        self.stores.insert(
            id,
            Replicated::new(disk, peers.clone(), Box::new(move || voters.lock().unwrap().clone())),
        );
        self.peers.insert(id, peers);
    }

    fn maintain(&mut self) {
        for (id, store) in &self.stores {
            self.maintained
                .entry(*id)
                .or_insert_with(|| AbortOnDropHandle::new(tokio::spawn(store.clone().maintain())));
        }
    }

    fn stop(&mut self, id: u64) {
        self.network.stop(id);
        self.stores.remove(&id);
        self.maintained.remove(&id);
    }

    fn at(&self, id: u64) -> &Replicated {
        &self.stores[&id]
    }

    async fn put(&self, id: u64, text: &str) -> Digest {
        self.at(id).put(stream_of(text.to_owned()), None).await.unwrap().digest
    }

    fn file(&self, id: u64, digest: Digest) -> PathBuf {
        self.dir.path().join(format!("{id}/objects/{}/{}", &digest.hex()[..2], &digest.hex()[2..]))
    }

    /// The running servers that have an intact copy.
    fn holders(&self, digest: Digest) -> Vec<u64> {
        self.stores
            .keys()
            .copied()
            .filter(|id| {
                fs::read(self.file(*id, digest)).is_ok_and(|bytes| Digest::of(&bytes) == digest)
            })
            .collect()
    }

    async fn until_whole(&self, digest: Digest) {
        until("there are three copies", async || self.holders(digest).len() == 3).await;
    }

    async fn until_missing_replicas(&self, id: u64, missing_replicas: u64) {
        until("the debt is shown", async || {
            self.at(id).usage().await.unwrap().missing_replicas == Some(missing_replicas)
        })
        .await;
    }
}

#[tokio::test]
async fn disks_of_two_servers_keep_the_contract() {
    let cluster = Cluster::new(2, &[1, 2]).await;
    check(cluster.at(1), cluster.at(2)).await;
}

#[tokio::test]
async fn server_that_never_answers_is_not_waited_for() {
    let cluster = Cluster::new(3, &[1, 2, 3]).await;
    // If the store had waited for one of these requests, the request would have timed out and its
    // handler would have been dropped.
    let waiting = Arc::new(());
    for name in ["content/copy", "content/lease", "content/stat"] {
        let waiting = Arc::downgrade(&waiting);
        let method = swell_peers::Method::<serde::de::IgnoredAny, ()>::new(
            name,
            swell_peers::Channel::Calls,
        );
        cluster.peers[&3].answer(&method, move |_, _| {
            let held = waiting.upgrade();
            async move {
                std::future::pending::<()>().await;
                drop(held);
            }
        });
    }

    let digest = cluster.put(1, "artifact").await;
    assert_eq!(cluster.holders(digest), [1, 2]);
    assert!(cluster.at(2).lease(digest).await.unwrap());
    fs::remove_file(cluster.file(2, digest)).unwrap();
    assert_eq!(read(cluster.at(2), digest, 0..8).await.unwrap(), b"artifact");
    until("all three requests still wait", async || Arc::strong_count(&waiting) == 4).await;
}

#[tokio::test]
async fn minority_neither_acknowledges_nor_deletes_nor_says_not_found() {
    let cluster = Cluster::new(3, &[1]).await;
    let store = cluster.at(1);
    let digest = Digest::of(b"elsewhere");
    let (put, stat, got, lease, delete) = tokio::join!(
        store.put(stream_of("new"), None),
        store.stat(digest),
        read(store, digest, 0..1),
        store.lease(digest),
        store.delete(digest)
    );

    for error in [stat.unwrap_err(), got.unwrap_err(), lease.unwrap_err()] {
        assert!(matches!(error, StoreError::HolderSilent(_)) && error.retryable(), "{error}");
    }
    for error in [put.unwrap_err(), delete.unwrap_err()] {
        assert!(matches!(error, StoreError::Unavailable { .. }) && error.retryable(), "{error}");
    }
}

#[tokio::test]
async fn copies_are_made_for_new_emptied_and_damaged_servers() {
    let mut cluster = Cluster::new(3, &[1]).await;
    *cluster.voters.lock().unwrap() = [1].into();
    cluster.maintain();
    let digest = cluster.put(1, "from one voter whose learners are dead").await;
    assert_eq!(cluster.at(1).stat(Digest::of(b"unknown")).await.unwrap(), None);
    cluster.until_missing_replicas(1, 1).await;
    cluster.start(2, options()).await;
    cluster.start(3, options()).await;
    cluster.voters.lock().unwrap().extend([2, 3]);
    cluster.maintain();
    cluster.until_whole(digest).await;
    cluster.until_missing_replicas(1, 0).await;

    cluster.stop(1);
    fs::remove_dir_all(cluster.dir.path().join("1")).unwrap();
    cluster.start(1, options()).await;
    cluster.until_whole(digest).await;

    fs::write(cluster.file(2, digest), "rot").unwrap();
    assert!(matches!(
        read_small(cluster.at(2), digest, 99).await,
        Err(StoreError::Mismatch { .. })
    ));
    read_small(cluster.at(2), digest, 99).await.unwrap();
    cluster.until_whole(digest).await;
}

#[tokio::test]
async fn missing_replicas_are_not_zero_from_the_moment_that_a_server_is_seen_to_be_silent() {
    let mut cluster = Cluster::new(3, &[1, 2, 3]).await;
    let digest = cluster.put(1, "artifact").await;
    cluster.until_whole(digest).await;
    cluster.maintain();
    until("all have reported", async || cluster.at(1).usage_by_server().len() == 3).await;
    cluster.until_missing_replicas(1, 0).await;

    // Make the next count slow, as it would be in a large store.
    let method = swell_peers::Method::<serde::de::IgnoredAny, ()>::new(
        "content/has-each",
        swell_peers::Channel::Bulk,
    );
    cluster.peers[&2].answer(&method, |_, _| std::future::pending::<()>());
    cluster.stop(3);
    until("its silence is seen", async || !cluster.at(1).usage_by_server().contains_key(&3)).await;
    assert_ne!(cluster.at(1).usage().await.unwrap().missing_replicas, Some(0));
}

#[tokio::test]
async fn lease_on_one_server_keeps_all_copies_and_garbage_that_returns_goes_again() {
    let mut cluster = Cluster::new(3, &[1, 2, 3]).await;
    let digest = cluster.put(1, "artifact").await;
    let hour = Millis::from_secs(3600);
    cluster.until_whole(digest).await;
    [1, 2].into_iter().for_each(|id| age(&cluster.file(id, digest), 2 * HOUR));
    assert!(matches!(
        cluster.at(1).delete_unused(digest, hour).await,
        Err(StoreError::Leased { .. })
    ));
    assert_eq!(cluster.holders(digest), [1, 2, 3]);

    cluster.stop(3);
    assert!(cluster.at(1).delete_unused(digest, hour).await.unwrap());
    cluster.start(3, options()).await;
    assert_eq!(cluster.holders(digest), [3]);
    until("the sweep sees it", async || {
        cluster.at(1).list(None, 9).await.is_ok_and(|listed| listed.len() == 1)
    })
    .await;
    assert!(cluster.at(1).delete(digest).await.unwrap() && cluster.holders(digest).is_empty());
}

#[tokio::test]
async fn five_servers_keep_three_copies_also_after_a_removal() {
    let mut cluster = Cluster::new(5, &[1, 2, 3, 4, 5]).await;
    let mut digests = Vec::new();
    for number in 0..12 {
        digests.push(cluster.put(1, &format!("object {number}")).await);
    }

    cluster.maintain();
    until("the receiver drops its surplus", async || {
        digests.iter().any(|digest| !cluster.file(1, *digest).exists())
    })
    .await;
    until("each has three copies", async || {
        digests.iter().all(|digest| cluster.holders(*digest).len() == 3)
    })
    .await;
    cluster.stop(5);
    cluster.voters.lock().unwrap().remove(&5);
    cluster.peers.values().for_each(|peers| {
        peers.set_addresses(cluster.network.addresses().into_iter().take(4).collect())
    });
    for digest in digests {
        cluster.until_whole(digest).await;
        read_small(cluster.at(1), digest, 99).await.unwrap();
    }
}

#[tokio::test]
async fn leaving_server_stays_until_its_last_copy_is_elsewhere() {
    let mut cluster = Cluster::new(2, &[1]).await;
    cluster.start(2, EmbeddedOptions { high_water: Some(ByteSize(u64::MAX)), ..options() }).await;
    cluster.maintain();
    until("the store is full", async || cluster.at(1).level() == Some(Level::High)).await;
    let needed = cluster.put(1, "a full server is still used for the quorum").await;
    assert_eq!(cluster.holders(needed), [1, 2]);
    let digest = cluster.at(1).put_unsynced(stream_of("only here")).await.unwrap().digest;
    assert!(cluster.at(2).hand_over(1).await.unwrap_err().retryable());
    cluster.stop(2);
    cluster.start(2, options()).await;
    until("it has handed over", async || cluster.at(1).hand_over(1).await.is_ok()).await;
    assert_eq!(cluster.holders(digest), [1, 2]);
}

#[tokio::test]
async fn refused_removal_does_not_make_the_store_seem_full() {
    let mut cluster = Cluster::new(3, &[1, 3]).await;
    cluster.start(2, EmbeddedOptions { high_water: Some(ByteSize(u64::MAX)), ..options() }).await;
    cluster.maintain();
    until("all have reported", async || cluster.at(1).usage_by_server().len() == 3).await;
    cluster.put(1, "not on the full server").await;
    assert!(cluster.at(1).hand_over(1).await.is_err());
    until("the level is known", async || cluster.at(1).level() == Some(Level::Normal)).await;
}
