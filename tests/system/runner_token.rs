//! Tests an attacker who has escaped from a build and holds the runner's token. The attacker must
//! get access to that runner's attempts, and to nothing else.

use reqwest::Method;
use serde_json::Value;
use swell_artifacts::{
    cache::objects::{CacheIndex, header},
    manifest::{MANIFEST_BYTES_MAX, Manifest, Origin},
    pack::{PackOptions, Packed, pack},
};
use swell_records::{
    build::{
        AttemptEnd, Build, BuildAction, Phase, PhaseRecord, Resources,
        cache::{Lookup, NewCache, Offer},
    },
    release::StoredArtifact,
};
use swell_session::{Client, Credential, Session};
use swell_values::{
    digest::Digest,
    ids::BuildId,
    units::{ByteSize, Timestamp},
};
use swell_wire::{
    build::{
        messages::{
            RUNNER_HEARTBEAT_EVERY, RunnerRefusal, RunnerStatus, RunnerToServer, ServerToRunner,
        },
        report::{AttemptReport, ClaimedLayer, ImageClaim, REPORT_BYTES_MAX},
    },
    protocol::PROTOCOL_VERSION,
};
use tokio::{runtime::Runtime, sync::watch, time::timeout};

use crate::{
    harness::{Dev, WAIT_MAX, example, require_root},
    runners::{TOO_LARGE_FOR_DEV, push_build},
};

/// The result that stands for a successful answer, in place of an error code.
const ACCEPTED: &str = "accepted";

/// The holder of a token, who speaks the protocol of runners by hand.
struct Intruder {
    server: String,
    token: String,
    runtime: Runtime,
}

impl Intruder {
    fn new(dev: &Dev, token: String) -> Self {
        Self { server: dev.api.to_string(), token, runtime: Runtime::new().unwrap() }
    }

    /// Opens a session, and returns it with the server's first message.
    fn hello(&self, version: u16) -> (Session<ServerToRunner, RunnerToServer>, ServerToRunner) {
        self.runtime.block_on(async {
            let client = Client { step_timeout: WAIT_MAX, ..Client::RUNNER };
            let mut session =
                Session::connect(&client, &self.server, &Credential::Token(self.token.clone()))
                    .await
                    .unwrap();
            let resources = Resources { cpu_millis: 1_000_000, memory: ByteSize(1 << 40) };
            session.send(&RunnerToServer::Hello { version, info: resources.into() }).await.unwrap();
            let frame = session.receive().await.unwrap();
            let first = session.decode(&frame).unwrap();
            (session, first)
        })
    }

    /// Offers to take work, and keeps claiming the first attempt of the first build. Returns that
    /// build once it is assigned.
    fn take_build(&self) -> Build {
        let (mut session, _) = self.hello(PROTOCOL_VERSION);
        let (assign, mut assigned) = watch::channel(None);
        self.runtime.spawn(async move {
            let heartbeat = RunnerToServer::Heartbeat(RunnerStatus {
                attempts: [(BuildId(1), 1)].into(),
                accepts_work: true,
            });
            while session.send(&heartbeat).await.is_ok() {
                while let Ok(frame) =
                    timeout(RUNNER_HEARTBEAT_EVERY.as_duration(), session.receive()).await
                {
                    let Ok(frame) = frame else { return };
                    if let ServerToRunner::Assignments(mut all) = session.decode(&frame).unwrap() {
                        // Repeats the claim as a real runner does, because the server ignored the
                        // claim that came before the assignment.
                        if session.send(&heartbeat).await.is_err() {
                            return;
                        }
                        assign.send_replace(all.pop());
                    }
                }
            }
        });

        let first = async {
            timeout(WAIT_MAX, assigned.wait_for(Option::is_some)).await.unwrap().unwrap().clone()
        };
        self.runtime.block_on(first).unwrap().build
    }

    /// Sends a request, and returns its error code or [`ACCEPTED`].
    fn ask(&self, method: Method, path: &str, body: Vec<u8>) -> String {
        self.runtime.block_on(async {
            let request = reqwest::Client::new()
                .request(method, format!("http://{}{path}", self.server))
                .timeout(WAIT_MAX);
            let answer = request.bearer_auth(&self.token).body(body).send().await.unwrap();
            if answer.status().is_success() {
                return ACCEPTED.to_owned();
            }
            answer.json::<Value>().await.unwrap()["code"].as_str().unwrap().to_owned()
        })
    }

    fn git(&self, repository: &str, service: &str) -> String {
        self.ask(
            Method::GET,
            &format!("/git/{repository}/info/refs?service=git-{service}-pack"),
            Vec::new(),
        )
    }

    fn post(&self, path: &str, body: Vec<u8>) -> String {
        self.ask(Method::POST, &format!("/v1/attempts/b1/1/{path}"), body)
    }

    fn report(&self, report: &AttemptReport) -> String {
        self.post("reports", rmp_serde::to_vec_named(report).unwrap())
    }

    fn upload(&self, kind: &str, bytes: &[u8]) -> String {
        self.post(&format!("uploads/{kind}/{}", Digest::of(bytes)), bytes.to_vec())
    }

    /// Uploads a manifest which says that `build` made `packed`.
    fn describe(&self, packed: Packed, build: &Build) -> StoredArtifact {
        let digest = packed.digest;
        let size = ByteSize(packed.size);
        let unpacked_size = ByteSize(packed.unpacked_size);
        let origin = Origin {
            pipeline: build.pipeline.clone(),
            build: Some(build.id),
            commit: build.commit.to_string(),
            git_ref: None,
            created_at: Timestamp(0),
            host_fingerprint: None,
        };

        let manifest = Manifest::new(packed, origin).to_bytes();
        assert_eq!(self.upload("manifest", &manifest), ACCEPTED);
        StoredArtifact {
            digest,
            size,
            unpacked_size,
            manifest: Digest::of(&manifest),
            lost_manifest: None,
            provenance: None,
        }
    }

    #[track_caller]
    fn assert_shut_out(&self, code: &str) {
        assert_eq!(
            self.report(&AttemptReport::Ended { end: AttemptEnd::Canceled, log: None }),
            code
        );
        assert_eq!(self.upload("log", b"forged"), code);
        let layer = format!("layers/{0}/{0}/0", Digest::default());
        assert_eq!(self.post(&layer, Vec::new()), code);
        assert_eq!(self.post("caches/get", rmp_serde::to_vec(&Digest::default()).unwrap()), code);
    }
}

#[test]
fn token_of_a_runner_reaches_only_its_own_attempts_and_only_while_they_are_live() {
    require_root();
    let dev = Dev::start(1);
    let [owner, other] = ["owner", "other"]
        .map(|name| Intruder::new(&dev, dev.create_token(&[name, "--role", "runner"])));
    dev.ok(&["repo", "create", "secret"]);
    push_build(&dev, "shop", TOO_LARGE_FOR_DEV);
    let build = owner.take_build();
    // Acknowledges at once, because an attempt that is not acknowledged in time is declared lost.
    assert_eq!(owner.report(&AttemptReport::Acknowledged { unisolated: None }), ACCEPTED);

    assert_eq!(owner.hello(PROTOCOL_VERSION).1, ServerToRunner::Refused(RunnerRefusal::NameInUse));
    assert_eq!(
        other.hello(0).1,
        ServerToRunner::Refused(RunnerRefusal::Version { server: PROTOCOL_VERSION })
    );
    assert_eq!(other.hello(PROTOCOL_VERSION).1, ServerToRunner::Assignments(Vec::new()));
    other.assert_shut_out("stale_attempt");
    Intruder::new(&dev, dev.create_token(&["owner", "--role", "admin"]))
        .assert_shut_out("forbidden");

    assert_eq!(owner.git("shop", "upload"), ACCEPTED);
    assert_eq!(
        [other.git("shop", "upload"), owner.git("secret", "upload"), owner.git("shop", "receive")],
        ["forbidden"; 3]
    );
    let command =
        rmp_serde::to_vec_named(&BuildAction::Cancel { build: build.id, why: None }).unwrap();
    assert_eq!(
        [owner.post("reports", command), owner.post("reports", vec![0; REPORT_BYTES_MAX + 1])],
        ["invalid"; 2]
    );

    reach_for_content_through_a_cache(&owner);
    forge_an_image(&dev, &owner);
    let artifact = succeed_after_forgeries(&owner, &build);
    assert_eq!(dev.ended_build("b1")["artifact"], artifact.to_string());
    owner.assert_shut_out("stale_attempt");
    assert_eq!(owner.git("shop", "upload"), "forbidden");
    for path in [
        "/v1/builds",
        "/v1/builds/b1/log",
        "/v1/agents/session",
        &format!("/v1/artifacts/{artifact}/content"),
    ] {
        assert_eq!(owner.ask(Method::GET, path, Vec::new()), "forbidden", "{path}");
    }
    for path in ["/v1/blobs", "/v1/rollouts", "/v1/pipelines/shop/artifacts"] {
        assert_eq!(owner.ask(Method::POST, path, Vec::new()), "forbidden", "{path}");
    }
    assert_eq!(
        dev.try_get(&format!("/v1/blobs/{}", Digest::of(b"forged"))),
        None,
        "nothing that was refused is stored"
    );
}

/// Tries to read an object that does not belong to the pipeline's caches, and to list it in a
/// cache.
fn reach_for_content_through_a_cache(intruder: &Intruder) {
    let foreign = [header(Digest::of(b"another pipeline")), b"private".to_vec()].concat();
    assert_eq!(intruder.upload("log", &foreign), ACCEPTED);
    let offer: Offer = intruder.runtime.block_on(async {
        let lookup = rmp_serde::to_vec(&Lookup {
            inputs: Digest::default(),
            caches: Vec::new(),
            ..Default::default()
        })
        .unwrap();
        let request = reqwest::Client::new()
            .post(format!("http://{}/v1/attempts/b1/1/caches/lookup", intruder.server));
        let answer = request
            .timeout(WAIT_MAX)
            .bearer_auth(&intruder.token)
            .body(lookup)
            .send()
            .await
            .unwrap();
        rmp_serde::from_slice(&answer.bytes().await.unwrap()).unwrap()
    });

    let index = CacheIndex { disk_bytes: 1, chunks: vec![Digest::of(&foreign)] }
        .to_object(offer.owner)
        .unwrap();
    assert_eq!(
        [&index, &foreign].map(|object| intruder.post("caches/put", object.clone())),
        [ACCEPTED, "cache_refused"]
    );

    let get = |object: &[u8]| {
        intruder.post("caches/get", rmp_serde::to_vec(&Digest::of(object)).unwrap())
    };
    assert_eq!(
        [get(&index), get(&foreign), get(b"never stored")],
        [ACCEPTED, "no_content", "no_content"]
    );

    let cache = NewCache { key: Default::default(), index: Digest::of(&index) };
    assert_eq!(intruder.post("caches/save", rmp_serde::to_vec(&cache).unwrap()), "cache_refused");
    assert_eq!(
        intruder.report(&AttemptReport::Ended { end: AttemptEnd::Succeeded, log: None }),
        "invalid"
    );
}

/// Tries to build an image from a layer that the attempt never sent, and from one that is not what
/// its configuration says.
fn forge_an_image(dev: &Dev, intruder: &Intruder) {
    let claim = |digest: Digest, diff_id: Digest| {
        let configuration = serde_json::json!({
            "os": "linux", "architecture": "amd64", "rootfs": { "diff_ids": [diff_id] },
        });
        let claim = ImageClaim {
            name: String::new(),
            configuration: configuration.to_string(),
            layers: vec![ClaimedLayer { digest, diff_id }],
            bases: Default::default(),
        };
        intruder.post("image", rmp_serde::to_vec_named(&claim).unwrap())
    };
    let recorded = || dev.get("/v1/builds/b1")["attempts"][0]["built_image"].is_object();

    // An empty archive, which is stored, but not as a layer of this attempt.
    let layer = vec![0; 1024];
    let digest = Digest::of(&layer);
    assert_eq!(intruder.upload("log", &layer), ACCEPTED);
    assert_eq!(intruder.post(&format!("uploads/layer/{digest}"), Vec::new()), "broken_upload");
    assert_eq!(claim(digest, digest), ACCEPTED);
    assert!(!recorded(), "the server only asked for the layer");

    assert_eq!(intruder.upload("layer", &layer), ACCEPTED);
    assert_eq!(claim(digest, Digest::of(b"the base of another team")), "not_an_image");
    assert!(!recorded());
    assert_eq!(claim(digest, digest), ACCEPTED);
    assert!(recorded());
}

/// Tries to make a release from forged artifacts, then makes a real one. Returns the real artifact.
fn succeed_after_forgeries(owner: &Intruder, build: &Build) -> Digest {
    for phase in Phase::ALL {
        let started_at = Timestamp(0);
        let skipped = false;
        let record = PhaseRecord {
            phase,
            started_at,
            ended_at: None,
            skipped,
            exit_code: None,
            memory_peak: None,
            cpu_time: None,
        };
        assert_eq!(owner.report(&AttemptReport::Phase(record)), ACCEPTED);
    }
    let succeed = |artifact, file: &str| {
        owner.report(&AttemptReport::Succeeded { artifact, file: file.into(), log: None })
    };
    let mut archive = Vec::new();
    let file = "[package]\nrun = 'true'";
    let packed = pack(&example("hello"), &mut archive, PackOptions { mtime_secs: 0 }).unwrap();
    let artifact = owner.describe(packed.clone(), build);

    assert_eq!(
        owner.post(&format!("uploads/artifact/{}", packed.digest), b"forged".to_vec()),
        "broken_upload"
    );
    assert_eq!(
        owner.ask(
            Method::GET,
            &format!("/v1/attempts/b1/1/uploads/artifact/{}", packed.digest),
            Vec::new()
        ),
        ACCEPTED
    );
    assert_eq!(
        owner.post(&format!("uploads/artifact/{}?offset=1", packed.digest), Vec::new()),
        "upload_conflict"
    );
    assert_eq!(
        owner.post(&format!("uploads/artifact/{}?offset={}", packed.digest, u64::MAX), Vec::new()),
        "too_large"
    );
    assert_eq!(owner.upload("manifest", &vec![0; MANIFEST_BYTES_MAX + 1]), "too_large");
    assert_eq!(succeed(artifact.clone(), file), "wrong_artifact", "it is not stored");
    assert_eq!(
        owner.post(&format!("layers/{0}/{0}/0", artifact.manifest), Vec::new()),
        "not_found",
        "it is no layer"
    );
    let bundle = b"# v2 git bundle";
    assert_eq!(
        [owner.upload("artifact", &archive), owner.upload("artifact", bundle)],
        [ACCEPTED; 2]
    );
    for forged in [
        StoredArtifact { size: ByteSize(1), ..artifact.clone() },
        StoredArtifact { manifest: packed.digest, ..artifact.clone() },
        owner.describe(packed.clone(), &Build { id: BuildId(2), ..build.clone() }),
        owner.describe(
            Packed { digest: Digest::of(bundle), size: bundle.len() as u64, ..packed.clone() },
            build,
        ),
    ] {
        assert_eq!(succeed(forged.clone(), file), "wrong_artifact", "{forged:?}");
    }
    assert_eq!(succeed(artifact.clone(), "[deploy.production]\nwaves = []"), "invalid");
    assert!((0..20).any(|number| owner.upload("log", &[number]) == "too_many_uploads"));
    assert_eq!(succeed(artifact, file), ACCEPTED);
    packed.digest
}
