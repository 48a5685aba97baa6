//! The promises that every store keeps, whichever server is asked.

use super::*;

/// Options under which objects can be deleted immediately and no disk counts as full.
pub(super) fn options() -> EmbeddedOptions {
    EmbeddedOptions {
        lease: Millis(0),
        low_water: Some(ByteSize(0)),
        high_water: Some(ByteSize(0)),
        ..EmbeddedOptions::default()
    }
}

pub(super) async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let deadline = std::time::Instant::now() + Duration::from_secs(90);
    let mut looks = tokio::time::interval(Duration::from_millis(20));
    while !condition().await {
        assert!(std::time::Instant::now() < deadline, "waited in vain until {what}");
        looks.tick().await;
    }
}

/// Checks the contract on an empty store, through two of its servers. No replication may still be
/// running after a call has returned.
pub(super) async fn check(one: &dyn ContentStore, two: &dyn ContentStore) {
    let unknown = Digest::of(b"unknown");
    assert!(matches!(
        one.put(stream_of("other"), Some(unknown)).await,
        Err(StoreError::Mismatch { .. })
    ));
    assert!(matches!(one.put(broken_after(vec![1; 9]), None).await, Err(StoreError::Incoming(_))));
    assert!(matches!(read(two, unknown, 0..1).await, Err(StoreError::NotFound(_))));
    assert_eq!(two.stat(unknown).await.unwrap(), None);
    assert_eq!(two.scrub(unknown).await.unwrap(), Scrubbed::Missing);
    assert!(!two.lease(unknown).await.unwrap() && !two.delete(unknown).await.unwrap());
    assert_eq!(two.list(None, 9).await.unwrap(), []);

    let mut all = Vec::new();
    for content in [0, 1000, (8 << 20) + 1000].map(testing::noise) {
        let stored @ Stored { digest, size } =
            Stored { digest: Digest::of(&content), size: content.len() as u64 };
        let (first, again) = tokio::join!(
            one.put(stream_of(content.clone()), None),
            one.put(stream_of(content.clone()), Some(digest))
        );
        assert_eq!(
            [first.unwrap(), again.unwrap(), two.stat(digest).await.unwrap().unwrap()],
            [stored; 3]
        );
        assert!(
            read(two, digest, size / 3..size / 2).await.unwrap()
                == content[content.len() / 3..content.len() / 2]
        );
        assert!(matches!(read(two, digest, 0..size + 1).await, Err(StoreError::Range { .. })));
        assert!(matches!(
            two.delete_unused(digest, Millis::from_secs(3600)).await,
            Err(StoreError::Leased { .. })
        ));
        assert!(two.delete(digest).await.unwrap() && !one.delete(digest).await.unwrap());
        assert_eq!(one.stat(digest).await.unwrap(), None);
        assert_eq!(one.list(None, 9).await.unwrap().len(), all.len());
        assert!(one.lease(digest).await.unwrap(), "a lease restores it");
        assert_eq!(two.scrub(digest).await.unwrap(), Scrubbed::Intact);
        all.push(stored);
    }

    let upload = "u".parse::<UploadId>().unwrap();
    let digest = Digest::of(b"resumed");
    one.put_resumable(upload.clone(), 0, broken_after(b"res".to_vec()), digest).await.unwrap_err();
    assert_eq!(two.upload_offset(upload.clone()).await.unwrap(), 3);
    assert!(matches!(
        two.put_resumable(upload.clone(), 4, stream_of("med"), digest).await,
        Err(StoreError::Offset { have: 3, .. })
    ));
    all.push(two.put_resumable(upload, 3, stream_of("umed"), digest).await.unwrap());
    assert_eq!(read_small(one, digest, 9).await.unwrap(), "resumed");
    all.push(one.put_unsynced(stream_of("evidence")).await.unwrap());
    assert_eq!(read_small(two, Digest::of(b"evidence"), 9).await.unwrap(), "evidence");

    all.sort_by_key(|stored| stored.digest);
    assert_eq!(two.list(None, 2).await.unwrap(), all[..2]);
    assert_eq!(two.list(Some(all[1].digest), 9).await.unwrap(), all[2..]);
}

#[tokio::test]
async fn one_disk_keeps_the_contract() {
    let dir = tempfile::tempdir().unwrap();
    let store = Embedded::open(dir.path(), options()).await.unwrap();
    check(&store, &store).await;
}
