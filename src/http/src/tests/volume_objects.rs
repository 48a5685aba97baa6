//! Tests of who reaches the objects of a volume: agents with their orders, and people who import
//! and export.

use std::io::{self, Write as _};

use serde::Serialize;
use serde_json::json;

use super::{
    rollouts::{carry_out, fleet_with, healthy, next_origin, push},
    *,
};
use swell_records::{
    cluster::Level,
    data::{DataAction, JobReport, Method as Way, Moment, RestoreRequest, Volume, Work},
    event::EventKind,
    fleet::{
        EnvironmentAction, FleetAction,
        observation::{InstanceObserved, InstanceState, Report, TargetReports},
    },
    release::ArtifactAction,
};
use swell_rules::testing::{agent_grant, info};
use swell_snapshots::{
    DataKey, OBJECT_BYTES_MAX, Objects,
    stream::{Stream, Writer},
    tree::{Owners, Packer},
};
use swell_values::{digest::Digest, ids::DeploymentId, testing::name, units::Millis};
use swell_wire::data::{VolumeSpec, WalPiece, WalReport};

const FILE: &str = "[service.db]\ncommand = ['db']\ndata = ['./rows']\n";
const WORKER: &str = "swell_agent_worker";

/// A server on which `web-0` has the data of `shop`, and a job to take a snapshot. The usual token
/// of an agent belongs to `web-1`, which has nothing to do with it.
struct Site {
    server: Server,
    volume: Volume,
    key: DataKey,
}

/// The objects that a writer has made, in the order in which it put them.
#[derive(Default)]
struct Made(Mutex<Vec<(Digest, Vec<u8>)>>);

impl Objects for Made {
    fn missing(&self, digests: &[Digest]) -> io::Result<Vec<Digest>> {
        Ok(digests.to_vec())
    }

    fn put(&self, digest: Digest, bytes: Vec<u8>) -> io::Result<()> {
        self.0.lock().unwrap().push((digest, bytes));
        Ok(())
    }

    fn get(&self, _: Digest) -> io::Result<Vec<u8>> {
        Err(io::ErrorKind::NotFound.into())
    }
}

impl Site {
    async fn start() -> Self {
        let server = fleet_with(Options::default(), 1).await;
        server.apply(FleetAction::Join { info: info(1) }).await;
        let mut grant = agent_grant("web-0");
        grant.target.as_mut().unwrap().labels = [("tier".into(), "production".into())].into();
        let hash = swell_security::tokens::hash(WORKER);
        let lifetime = default_lifetime(Role::Agent);
        server
            .apply(TokenAction::Create { hash, grant: Box::new(grant), lifetime, why: None })
            .await;

        serve_from_data(&server).await;
        let deployment = DeploymentId::new(&name("shop"), &name("production"));
        server.apply(DataAction::Advance { deployment: deployment.clone() }).await;

        let volume = Volume::of(&server.node.view(), &deployment).unwrap().remove(0);
        if volume.job.is_none() {
            server.apply(DataAction::TakeSnapshot { volume: volume.volume_key() }).await;
        }
        let key = snapshots_in(&server.content).of(volume.id).key().clone();
        Self { server, volume, key }
    }

    fn now(&self) -> Volume {
        Volume::load(&self.server.node.view(), &self.volume.volume_key()).unwrap().unwrap()
    }

    async fn send(&self, token: &str, step: &str, body: Vec<u8>) -> (StatusCode, Vec<u8>) {
        let url = format!(
            "{}/v1/agents/volumes/shop/production/{}/{step}",
            self.server.base, self.volume.id
        );
        let response =
            self.server.client.post(url).bearer_auth(token).body(body).send().await.unwrap();
        (response.status(), response.bytes().await.unwrap().into())
    }

    async fn call(&self, step: &str, body: &impl Serialize) -> StatusCode {
        self.send(WORKER, step, encoded(body)).await.0
    }

    fn stream(&self, bytes: &[u8]) -> (Stream, Vec<(Digest, Vec<u8>)>) {
        let made = Made::default();
        let mut writer = Writer::new(&self.key, &made);
        writer.write_all(bytes).unwrap();
        (writer.finish().unwrap(), made.0.into_inner().unwrap())
    }

    async fn put(&self, object: Vec<u8>) {
        assert_eq!(self.send(WORKER, "put", object).await.0, StatusCode::OK);
    }

    fn stored(&self, Stream { root, bytes }: Stream, wal_start: Option<u64>) -> (u64, JobReport) {
        let method = if wal_start.is_some() { Way::BaseBackup } else { Way::Frozen };
        let age = Millis(0);
        let pause = Millis(0);
        (
            self.now().job.unwrap().number,
            JobReport::Stored { root, bytes, method, age, pause, wal_start },
        )
    }

    /// Does the job of the worker, and returns the snapshot's stream.
    async fn snapshot(&self, wal_start: Option<u64>) -> Stream {
        let (stream, objects) = self.stream(b"rows");
        for (_, object) in objects {
            self.put(object).await;
        }
        assert_eq!(self.call("report", &self.stored(stream, wal_start)).await, StatusCode::OK);
        stream
    }

    fn path(&self, rest: &str) -> String {
        format!("/v1/volumes/shop/production/{}/{rest}", self.volume.id)
    }

    async fn import(&self, role: Role, tar: Vec<u8>) -> (StatusCode, Value) {
        answer(self.server.request(Method::POST, &self.path("imports"), role).body(tar)).await
    }

    async fn export(&self, role: Role, number: u64) -> reqwest::Response {
        let path = self.path(&format!("snapshots/{number}/content"));
        self.server.request(Method::GET, &path, role).send().await.unwrap()
    }

    /// Makes the token of a member that of `olga`, an owner of the default team.
    async fn add_owner(&self) {
        let hash = swell_security::tokens::hash(&self.server.token(Role::Member));
        let grant = Box::new(Grant::new(Role::Member, "olga"));
        let lifetime = default_lifetime(Role::Member);
        self.server.apply(TokenAction::Create { hash, grant, lifetime, why: None }).await;
        let owner = json!({ "grantee": "olga", "role": "owner", "scope": { "team": "default" } });
        self.server.done("/v1/grants", owner).await;
    }

    fn exports(&self) -> usize {
        let events = self.server.node.events().range(Default::default(), 1000).unwrap();
        events.iter().filter(|event| event.kind == EventKind::DataExported).count()
    }
}

/// Deploys `shop`, and lets `web-0` report that it serves from its data.
async fn serve_from_data(server: &Server) {
    let (_, build) = push(server, 1, FILE, packed(server.dir.path(), "db")).await;
    let deploy =
        json!({ "pipeline": "shop", "environment": "production", "release": build["release"] });
    let rollout = server.done("/v1/rollouts", deploy).await;
    let rollout = rollout["id"].as_str().unwrap();
    carry_out(server, rollout).await;

    let instance = InstanceObserved {
        service: name("db"),
        release: name("shop@1"),
        environment: name("production"),
        ports: Default::default(),
        state: InstanceState::Serving,
        restarts: 0,
        has_data: true,
        fails_probe: false,
        is_stalled: false,
        warnings: Vec::new(),
    };
    let report = Report { instances: vec![instance], ..healthy(name(rollout), &name("shop@1")) };
    let reports = TargetReports { target: 0, origin: next_origin(0), reports: vec![report] };
    server.apply(FleetAction::RecordReports { targets: vec![reports] }).await;
    server
        .apply(EnvironmentAction::MoveInstances {
            name: name("production"),
            pipeline: name("shop"),
        })
        .await;
}

fn encoded(value: &impl Serialize) -> Vec<u8> {
    rmp_serde::to_vec_named(value).unwrap()
}

fn tar_with(path: &str, content: &[u8]) -> Vec<u8> {
    let mut packer = Packer::new(Vec::new(), Owners { uid: 0, gid: 0 });
    packer.add_file(path, content, &Path::new("/").metadata().unwrap()).unwrap();
    packer.finish().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn target_that_is_no_worker_gets_nothing_and_changes_nothing() {
    let site = Site::start().await;
    let (stream, objects) = site.stream(b"rows");
    for (_, object) in objects.clone() {
        site.put(object).await;
    }
    let before = site.now();
    let wal = WalReport::Extend { snapshot: 1, pieces: Vec::new(), age: None };
    for (step, body) in [
        ("spec", Vec::new()),
        ("secrets", Vec::new()),
        ("report", encoded(&site.stored(stream, None))),
        ("wal", encoded(&wal)),
        ("missing", encoded(&[stream.root])),
        ("put", objects[0].1.clone()),
        ("get", encoded(&stream.root)),
    ] {
        let stranger = site.send(&site.server.token(Role::Agent), step, body.clone()).await;
        assert_eq!(stranger.0, StatusCode::CONFLICT, "{step}");
        let person = site.send(&site.server.token(Role::Admin), step, body).await;
        assert_eq!(person.0, StatusCode::FORBIDDEN, "{step}");
    }
    assert_eq!(site.now(), before);

    let spec: VolumeSpec =
        rmp_serde::from_slice(&site.send(WORKER, "spec", Vec::new()).await.1).unwrap();
    assert_eq!(spec.key, site.key.to_bytes());
    assert_eq!(spec.orders.job, before.job);
    assert_eq!(site.call("secrets", &()).await, StatusCode::OK);
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_is_recorded_only_when_all_its_objects_are_stored() {
    let site = Site::start().await;
    let foreign = DataKey::from_bytes([1; 32]).seal(b"rows").unwrap().1;
    assert_eq!(site.send(WORKER, "put", foreign).await.0, StatusCode::UNPROCESSABLE_ENTITY);
    let huge = [site.key.prefix(), vec![0; OBJECT_BYTES_MAX]].concat();
    assert_eq!(site.send(WORKER, "put", huge).await.0, StatusCode::PAYLOAD_TOO_LARGE);

    let (stream, objects) = site.stream(b"rows");
    let chunk = site.key.seal(b"rows").unwrap();
    for (_, list) in objects.into_iter().filter(|object| *object != chunk) {
        site.put(list).await;
    }
    let (_, missing) = site.send(WORKER, "missing", encoded(&[stream.root, chunk.0])).await;
    assert_eq!(missing, encoded(&[chunk.0]));
    let report = site.stored(stream, None);
    assert_eq!(site.call("report", &report).await, StatusCode::UNPROCESSABLE_ENTITY);

    site.put(chunk.1.clone()).await;
    let longer = site.stored(Stream { bytes: 5, ..stream }, None);
    assert_eq!(site.call("report", &longer).await, StatusCode::UNPROCESSABLE_ENTITY);
    assert_eq!(site.call("get", &stream.root).await, StatusCode::CONFLICT, "its job only stores");
    assert_eq!(site.call("report", &report).await, StatusCode::OK);
    assert_eq!(site.now().snapshots[0].root, stream.root);
    assert_eq!(site.send(WORKER, "put", chunk.1).await.0, StatusCode::CONFLICT, "its job is over");
}

#[tokio::test(flavor = "multi_thread")]
async fn target_of_a_restore_reads_only_the_objects_of_its_volume() {
    let site = Site::start().await;
    let stream = site.snapshot(None).await;
    let request = RestoreRequest {
        volume: site.volume.volume_key(),
        moment: Moment::Newest,
        to: None,
        allows_revoked_secrets: false,
        why: None,
    };
    site.server.apply(DataAction::Restore(request)).await;
    assert!(matches!(site.now().job.unwrap().work, Work::Stage(_)));

    let (_, root) = site.send(WORKER, "get", encoded(&stream.root)).await;
    assert_eq!(Digest::of(&root), stream.root);
    let log =
        site.server.content.put(swell_artifacts::store::stream_of("a log"), None).await.unwrap();
    assert_eq!(site.call("get", &log.digest).await, StatusCode::NOT_FOUND);
    assert_eq!(site.send(WORKER, "put", root).await.0, StatusCode::CONFLICT, "its job only reads");
}

#[tokio::test(flavor = "multi_thread")]
async fn wal_grows_only_by_stored_pieces_that_continue_it() {
    let site = Site::start().await;
    site.snapshot(Some(100)).await;
    let snapshot = site.now().snapshots[0].number;
    let (object, bytes) = site.key.seal(b"commit").unwrap();
    let extend = |start| {
        let pieces = vec![WalPiece { timeline: 1, start, bytes: 6, object }];
        WalReport::Extend { snapshot, pieces, age: None }
    };

    assert_eq!(site.call("wal", &extend(100)).await, StatusCode::UNPROCESSABLE_ENTITY);
    site.put(bytes).await;
    for (start, status, end) in
        [(101, 422, 100), (100, 200, 106), (100, 200, 106), (106, 200, 112), (100, 422, 112)]
    {
        assert_eq!(site.call("wal", &extend(start)).await.as_u16(), status, "{start}");
        assert_eq!(site.now().snapshots[0].wal.as_ref().unwrap().end, end, "{start}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn imported_tar_is_exported_as_it_was_and_each_export_is_recorded() {
    let site = Site::start().await;
    let tar = tar_with("rows/table", b"rows");
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), Default::default());
    gzip.write_all(&tar).unwrap();

    for upload in [tar.clone(), gzip.finish().unwrap()] {
        let (status, imported) = site.import(Role::Admin, upload).await;
        assert_eq!(status, StatusCode::CREATED, "{imported}");
        let number = imported["number"].as_u64().unwrap();
        assert_eq!(site.now().snapshot(number).unwrap().directories, site.volume.directories);
        assert_eq!(site.export(Role::Admin, number).await.bytes().await.unwrap(), tar);
    }
    assert_eq!(site.exports(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn import_that_would_not_restore_is_refused() {
    let site = Site::start().await;
    for (upload, why) in [
        (tar_with("etc/passwd", b"root"), "must begin with `rows`"),
        (tar_with("rows/table", b"rows")[..1024].to_vec(), "cut short"),
        (vec![0; 1024], "none of the volume's directories"),
        (b"DROP TABLE users;".repeat(100), "cannot be imported"),
    ] {
        let (status, problem) = site.import(Role::Admin, upload).await;
        assert_problem(status, &problem, "invalid");
        assert!(problem["detail"].as_str().unwrap().contains(why), "{problem}");
    }
    assert_eq!(site.now().snapshots, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn export_of_a_damaged_snapshot_fails_visibly() {
    let site = Site::start().await;
    let (stream, objects) = site.stream(b"rows");
    let store = snapshots_in(&site.server.content).of(site.volume.id);
    let chunk = site.key.seal(b"rows").unwrap();
    let Stream { root, bytes } = stream;
    let volume = site.volume.volume_key();
    let directories = site.volume.directories.clone();
    site.server.apply(DataAction::Import { volume, root, bytes, directories }).await;
    let number = site.now().snapshots[0].number;
    assert_eq!(site.export(Role::Admin, number).await.status(), StatusCode::NOT_FOUND);

    for (_, list) in objects.into_iter().filter(|object| *object != chunk) {
        store.put(list).await.unwrap();
    }
    let request = site.server.request(
        Method::GET,
        &site.path(&format!("snapshots/{number}/content")),
        Role::Admin,
    );
    let download = async { request.send().await?.bytes().await };
    assert!(download.await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn viewers_agents_and_other_teams_neither_export_nor_import_nor_delete() {
    let site = Site::start().await;
    site.snapshot(None).await;
    let number = site.now().snapshots[0].number;
    site.add_owner().await;
    let assert_refused = async |role, status| {
        assert_eq!(site.export(role, number).await.status(), status, "{role}");
        assert_eq!(site.import(role, tar_with("rows/table", b"")).await.0, status, "{role}");
        let remove = site.server.request(Method::DELETE, &site.path("snapshots"), role);
        assert_eq!(answer(remove).await.0, status, "{role}");
    };
    for role in [Role::Viewer, Role::Developer, Role::Agent] {
        assert_refused(role, StatusCode::FORBIDDEN).await;
    }
    assert_eq!(site.exports(), 0);
    assert_eq!(site.export(Role::Member, number).await.status(), StatusCode::OK);

    site.server
        .done("/v1/teams", json!({ "name": "payments", "allow": { "all_environments": true } }))
        .await;
    site.server.done("/v1/teams/payments/transfer", json!({ "pipeline": "shop" })).await;
    assert_refused(Role::Member, StatusCode::NOT_FOUND).await;
    assert_eq!(site.exports(), 1);
    assert_eq!(site.now().snapshots.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_administrator_exports_the_data_of_a_removed_pipeline() {
    let site = Site::start().await;
    site.snapshot(None).await;
    site.add_owner().await;
    // The destination knows a volume of a pipeline that had this name before.
    let former = Volume { id: swell_records::data::VolumeId(9), is_orphaned: true, ..site.now() };
    site.server.apply(DataAction::Adopt(Box::new(former.clone()))).await;
    let site = Site { volume: former, ..site };
    let number = site.now().snapshots[0].number;

    assert_eq!(site.export(Role::Member, number).await.status(), StatusCode::FORBIDDEN);
    assert_eq!(site.exports(), 0);
    site.export(Role::Admin, number).await;
    assert_eq!(site.exports(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn nearly_full_store_takes_the_wal_but_no_snapshot_or_import() {
    const FULL: StatusCode = StatusCode::INSUFFICIENT_STORAGE;
    let site = Site::start().await;
    let (digest, object) = site.key.seal(b"new rows").unwrap();
    site.server.apply(ArtifactAction::RecordLevel { level: Level::High }).await;
    assert_eq!(site.send(WORKER, "put", object.clone()).await.0, FULL);
    assert_eq!(site.import(Role::Admin, tar_with("rows/a", b"1")).await.0, FULL);

    site.server.apply(ArtifactAction::RecordLevel { level: Level::Low }).await;
    site.snapshot(Some(0)).await;
    site.server.apply(DataAction::TakeSnapshot { volume: site.volume.volume_key() }).await;
    site.server.apply(ArtifactAction::RecordLevel { level: Level::High }).await;
    assert_eq!(site.call("missing", &[digest]).await, FULL);
    site.put(object).await;
}
