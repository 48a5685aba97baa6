//! Tests of the store against a real S3 server, with faults injected into requests.

use std::sync::{
    Mutex,
    atomic::{AtomicUsize, Ordering},
};

use http_body_util::{BodyExt, StreamBody};
use hyper::{
    Request, Response,
    body::{Frame, Incoming},
};
use s3s::{
    auth::SimpleAuth,
    service::{S3Service, S3ServiceBuilder},
};

use super::{
    contract::{check, options, until},
    *,
};
use crate::serve::ContentBody;
use swell_peers::testing::Network;

enum Fault {
    /// Answers 500 and does nothing.
    Refuse,
    /// Carries out the request, but answers 500.
    LoseAnswer,
    /// Truncates the response body.
    Cut,
}

/// Chooses the fault of a request by its method and URI.
type Faults = Box<dyn FnMut(&str) -> Option<Fault> + Send>;

struct World {
    dir: tempfile::TempDir,
    network: Network,
    settings: S3Settings,
    faults: Arc<Mutex<Faults>>,
    _server: testing::Server,
}

async fn answer(
    service: S3Service,
    request: Request<Incoming>,
    fault: Option<Fault>,
) -> Response<ContentBody> {
    let (mut head, mut bytes) =
        Response::builder().status(500).body(Bytes::new()).unwrap().into_parts();
    if !matches!(fault, Some(Fault::Refuse)) {
        let (answered, body) =
            service.call(request.map(s3s::Body::from)).await.unwrap().into_parts();
        let body = BodyExt::collect(body).await.unwrap().to_bytes();
        if !matches!(fault, Some(Fault::LoseAnswer)) {
            head = answered;
            bytes = body;
        }
    }

    if matches!(fault, Some(Fault::Cut)) {
        bytes.truncate(bytes.len() / 2);
    }
    Response::from_parts(head, StreamBody::new(stream_of(bytes).map_ok(Frame::data)).boxed_unsync())
}

impl World {
    async fn new(servers: u64) -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("s3/swell")).unwrap();
        let mut builder =
            S3ServiceBuilder::new(s3s_fs::FileSystem::new(dir.path().join("s3")).unwrap());
        builder.set_auth(SimpleAuth::from_single("key", "hush"));

        let none: Faults = Box::new(|_| None);
        let service = builder.build();
        let faults = Arc::new(Mutex::new(none));
        let chosen = Arc::clone(&faults);
        let server = testing::Server::start(move |request| {
            assert!(
                !request.headers().keys().any(|name| name.as_str().contains("checksum")),
                "{request:?}"
            );
            let fault = chosen.lock().unwrap()(&format!("{} {}", request.method(), request.uri()));
            Box::pin(answer(service.clone(), request, fault))
        })
        .await;

        let credentials_file = dir.path().join("credentials");
        fs::write(
            &credentials_file,
            "[default]\naws_access_key_id = key\naws_secret_access_key=hush\n",
        )
        .unwrap();

        let endpoint =
            Some(reqwest::Url::parse(&server.url).unwrap().origin().ascii_serialization());
        let settings = S3Settings {
            endpoint,
            region: None,
            bucket: "swell".into(),
            prefix: "/a/b".into(),
            credentials_file,
        };
        Self { dir, network: Network::new(servers), settings, faults, _server: server }
    }

    fn voters(&self) -> Voters {
        let addresses = self.network.addresses();
        Box::new(move || addresses.keys().copied().collect())
    }

    async fn disk(&self, id: u64, options: EmbeddedOptions) -> Embedded {
        Embedded::open(self.dir.path().join(id.to_string()), options).await.unwrap()
    }

    async fn start(&self, id: u64, options: EmbeddedOptions) -> S3Store {
        self.start_in(Digest::of(b"production"), id, options).await
    }

    async fn start_in(&self, cluster: Digest, id: u64, options: EmbeddedOptions) -> S3Store {
        S3Store::new(
            &self.settings,
            cluster,
            self.disk(id, options).await,
            self.network.start(id),
            self.voters(),
        )
        .unwrap()
    }

    fn inject(&self, faults: impl FnMut(&str) -> Option<Fault> + Send + 'static) {
        *self.faults.lock().unwrap() = Box::new(faults);
    }

    fn file(&self, folder: &str, digest: Digest) -> PathBuf {
        self.dir.path().join("s3/swell/a/b").join(folder).join(digest.hex())
    }
}

#[tokio::test]
async fn bucket_keeps_the_contract() {
    let world = World::new(2).await;
    check(&world.start(1, options()).await, &world.start(2, options()).await).await;
}

#[tokio::test]
async fn bucket_that_fails_half_way_keeps_the_contract() {
    let world = World::new(2).await;
    let mut number = 0;
    world.inject(move |request| {
        number += 1;
        match number % 16 {
            3 => Some(Fault::Refuse),
            // Unlike Amazon S3, this server cannot complete the same upload twice.
            11 if !request.starts_with("POST") => Some(Fault::LoseAnswer),
            _ => (request.contains("GetObject") && number % 2 == 1).then_some(Fault::Cut),
        }
    });
    check(&world.start(1, options()).await, &world.start(2, options()).await).await;
}

#[tokio::test]
async fn upload_and_download_go_on_where_they_failed() {
    let world = World::new(1).await;
    let content = testing::noise(9 << 20);
    let store = world.start(1, options()).await;
    let digest = Digest::of(&content);
    world.inject(|request| request.contains("partNumber=2").then_some(Fault::Refuse));
    assert!(store.put(stream_of(content.clone()), None).await.unwrap_err().retryable());
    assert!(!world.file("objects", digest).exists());
    world.inject(|request| request.contains("partNumber=1").then_some(Fault::Refuse));
    store.put(stream_of(content.clone()), None).await.unwrap();
    assert_eq!(totals(&store).await, (0, 0), "nothing stays on the disk");

    let reads = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&reads);
    world.inject(move |request| {
        (request.starts_with("GET") && counted.fetch_add(1, Ordering::Relaxed) < 2)
            .then_some(Fault::Cut)
    });
    assert!(read(&store, digest, 0..9 << 20).await.unwrap() == content);
    assert_eq!(reads.load(Ordering::Relaxed), 3);
    world.inject(|_| Some(Fault::Refuse));
    assert!(matches!(store.stat(digest).await, Err(StoreError::Unavailable { .. })));
}

#[tokio::test]
async fn lease_during_a_deletion_wins_also_when_the_deleter_is_cut_off() {
    let world = World::new(1).await;
    let store = world
        .start(
            1,
            EmbeddedOptions { lease: Millis::from_secs(3600), tombstone: Millis(0), ..options() },
        )
        .await;
    let digest = store.put(stream_of("artifact"), None).await.unwrap().digest;
    let make_old = || {
        ["objects", "leases"]
            .into_iter()
            .for_each(|folder| age(&world.file(folder, digest), 2 * HOUR))
    };
    for is_cut_off in [false, true] {
        make_old();
        let lease = world.file("leases", digest);
        let mut has_deleted = false;
        world.inject(move |request| {
            let fault = (has_deleted && is_cut_off).then_some(Fault::Refuse);
            if request.starts_with("DELETE") {
                age(&lease, Duration::ZERO);
                has_deleted = true;
            }
            fault
        });
        store.delete(digest).await.unwrap_err();
        assert_eq!(world.file("objects", digest).exists(), !is_cut_off);
        world.inject(|_| None);
        store.purge().await.unwrap();
        assert_eq!(read_small(&store, digest, 9).await.unwrap(), "artifact");
    }
    make_old();
    assert!(store.delete(digest).await.unwrap());
    store.purge().await.unwrap();
    assert!(!store.lease(digest).await.unwrap());
    assert!(
        ["objects", "leases", "deleted"].iter().all(|folder| !world.file(folder, digest).exists())
    );

    store.put(stream_of("artifact"), None).await.unwrap();
    fs::write(world.file("objects", digest), "rot").unwrap();
    assert!(is_lost(&store, digest).await.unwrap() && world.file("corrupt", digest).exists());
}

#[tokio::test]
async fn cluster_deletes_nothing_until_another_one_has_left_its_prefix_for_a_day() {
    let world = World::new(2).await;
    let production = world.start(1, options()).await;
    let trial = world.start_in(Digest::of(b"trial"), 2, options()).await;
    let digest = production.put(stream_of("artifact"), None).await.unwrap().digest;
    production.purge().await.unwrap();
    trial.purge().await.unwrap();
    for store in [&production, &trial] {
        let refusal = store.delete(digest).await.unwrap_err().to_string();
        assert!(
            refusal.contains("another cluster") && world.file("objects", digest).exists(),
            "{refusal}"
        );
    }
    age(&world.file("clusters", Digest::of(b"trial")), 25 * HOUR);
    assert!(production.delete(digest).await.unwrap());
}

#[tokio::test]
async fn majority_moves_its_disks_to_the_bucket_and_the_server_without_it_stores_nothing() {
    let world = World::new(3).await;
    let earlier = world.disk(1, options()).await.put(stream_of("earlier"), None).await.unwrap();
    let one = world.start(1, options()).await;
    let two = world.start(2, options()).await;
    let three =
        Replicated::new(world.disk(3, options()).await, world.network.start(3), world.voters());
    tokio::spawn(one.clone().maintain());
    tokio::spawn(three.clone().maintain());
    until("it is not ready", async || three.usage().await.is_err()).await;

    let refusal = three.put(stream_of("new"), None).await.unwrap_err().to_string();
    assert!(refusal.contains("uses disks") && refusal.contains("/swell/a/b/"), "{refusal}");
    until("it is moved", async || {
        two.stat(earlier.digest).await.is_ok_and(|found| found.is_some())
    })
    .await;
    until("nothing is left to hand over", async || two.hand_over(1).await.is_ok()).await;
    one.put(stream_of("new"), None).await.unwrap();
}

#[tokio::test]
async fn object_that_cannot_be_moved_does_not_keep_the_others_on_the_disk() {
    let world = World::new(1).await;
    let disk = world.disk(1, options()).await;
    let mut digests = Vec::new();
    for text in ["one", "two"] {
        digests.push(disk.put(stream_of(text), None).await.unwrap().digest);
    }

    digests.sort();
    let refused = digests[0].hex();
    world.inject(move |request| request.contains(&refused).then_some(Fault::Refuse));
    let store = S3Store::new(
        &world.settings,
        Digest::of(b"production"),
        disk,
        world.network.start(1),
        world.voters(),
    )
    .unwrap();

    tokio::spawn(store.clone().maintain());
    until("one is left", async || store.usage().await.unwrap().missing_replicas == Some(1)).await;
    assert_eq!([0, 1].map(|index| world.file("objects", digests[index]).exists()), [false, true]);
}

#[tokio::test]
async fn wrong_settings_are_named_without_the_secret() {
    let world = World::new(1).await;
    let refusal = |settings: S3Settings| settings.client().unwrap_err().to_string();
    assert!(
        refusal(S3Settings { bucket: "s3://swell".into(), ..world.settings.clone() })
            .contains("`bucket`")
    );
    assert!(
        refusal(S3Settings { endpoint: Some("minio:9000".into()), ..world.settings.clone() })
            .contains("`endpoint`")
    );

    fs::write(&world.settings.credentials_file, "aws_access_key_id = key\nsecret = hush").unwrap();
    let said = refusal(world.settings.clone());
    assert!(said.contains("aws_secret_access_key") && !said.contains("hush"), "{said}");
    fs::write(
        &world.settings.credentials_file,
        "aws_access_key_id = key\naws_secret_access_key = wrong",
    )
    .unwrap();

    let said =
        world.start(1, options()).await.put(stream_of("new"), None).await.unwrap_err().to_string();
    assert!(said.contains("status 403") && said.contains("SignatureDoesNotMatch"), "{said}");
}
