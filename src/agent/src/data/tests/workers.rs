//! Tests of whole jobs. The workers of real agents get their orders from a server in memory.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::{Request, Response, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use nix::unistd::Pid;
use parking_lot::Mutex;
use swell_pipeline_file::Service;
use swell_records::data::{
    Cause, FailureKind, Job, JobReport, Method, Source, Until, VolumeId, VolumeKey, Work,
};
use swell_sandbox::{
    cgroup::Cgroup,
    shim::{ProcessRef, SHIM_PID_FILE, write_spec},
};
use swell_session::Servers;
use swell_values::{
    digest::Digest,
    units::{ByteSize, Timestamp},
};
use swell_wire::{
    data::{AssignedVolume, VolumeOrders, VolumeSpec},
    desired::{DesiredData, DesiredRelease, DesiredService},
};
use tokio::{net::TcpListener, time::sleep};
use tokio_util::task::AbortOnDropHandle;

use super::*;
use crate::{
    Agent, AgentOptions,
    config::refusal::Refusal,
    context::Context,
    data::{
        places::Places,
        progress::{Install, Step},
    },
    delivery::calls::encode,
    processes::launch::Launch,
    state::journal::Instance,
};

const ENTRIES: [&str; 3] = ["db", "db/wal", "./uploads"];
const SNAPSHOT: Work = Work::Snapshot { cause: Cause::Request, is_stopped: false };
const INSTALL: Work = Work::Install { are_saved: false };

#[derive(Default)]
struct Server {
    /// None if the agent is no worker.
    orders: Option<VolumeOrders>,
    objects: BTreeMap<Digest, Bytes>,
    reports: Vec<JobReport>,
    is_full: bool,
}

impl Server {
    fn answer(&mut self, step: &str, body: Bytes) -> Result<Bytes, u16> {
        let orders = self.orders.clone().ok_or(409_u16)?;
        Ok(match step {
            "spec" => encode(&VolumeSpec { orders, key: [7; 32] }),
            "report" => {
                self.reports.push(rmp_serde::from_slice::<(u64, _)>(&body).unwrap().1);
                encode(&())
            }
            "missing" => {
                let mut digests: Vec<Digest> = rmp_serde::from_slice(&body).unwrap();
                digests.retain(|digest| !self.objects.contains_key(digest));
                encode(&digests)
            }
            "put" if self.is_full => return Err(507),
            "put" => {
                self.objects.insert(Digest::of(&body), body);
                encode(&())
            }
            "get" => {
                let digest: Digest = rmp_serde::from_slice(&body).unwrap();
                self.objects.get(&digest).cloned().ok_or(404_u16)?
            }
            _ => panic!("unexpected step {step}"),
        })
    }
}

async fn serve(listener: TcpListener, server: Arc<Mutex<Server>>) {
    while let Ok((stream, _)) = listener.accept().await {
        let server = Arc::clone(&server);
        let service = service_fn(move |request: Request<Incoming>| {
            let server = Arc::clone(&server);
            async move {
                let step = request.uri().path().rsplit('/').next().unwrap().to_owned();
                let body = request.into_body().collect().await.unwrap().to_bytes();
                let (status, body) = match server.lock().answer(&step, body) {
                    Ok(body) => (200, body),
                    Err(status) => (status, r#"{"detail": "no"}"#.into()),
                };
                Ok::<_, Infallible>(
                    Response::builder().status(status).body(Full::new(body)).unwrap(),
                )
            }
        });
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}

fn volume() -> VolumeKey {
    VolumeKey { deployment: "shop/production".parse().unwrap(), id: VolumeId(1) }
}

/// The release with the `binding`, which expects data unless it is the first.
fn release(binding: u64, entries: &[&str]) -> DesiredRelease {
    let data: Vec<_> = entries.iter().map(|entry| (*entry).to_owned()).collect();
    let existing = if binding > 1 { data.iter().cloned().collect() } else { [].into() };
    let settings = Service { command: vec!["x".to_owned()], data, ..Service::default() };
    let mut service = DesiredService::new(settings, BTreeMap::new());
    service.data = Some(DesiredData { binding, existing, starts_empty: false });
    DesiredRelease {
        release: "shop@1".parse().unwrap(),
        environment: "production".parse().unwrap(),
        artifact: Digest::default(),
        artifact_size: ByteSize(1),
        unpacked_size: ByteSize(1),
        manifest: Digest::default(),
        services: [("db".parse().unwrap(), service)].into(),
        beside: None,
        healing: None,
        switch: None,
    }
}

/// An agent of which only the workers of volumes run, with a server of its own.
struct Target {
    context: Arc<Context>,
    server: Arc<Mutex<Server>>,
    entries: Vec<&'static str>,
    last_job: u64,
    _tasks: [AbortOnDropHandle<()>; 2],
    root: TempDir,
}

fn open_agent(root: &Path, server: String) -> Arc<Context> {
    let info = serde_json::from_value(serde_json::json!({
        "name": "web-1", "address": "127.0.0.1", "region": "r", "zone": "z", "labels": {},
        "ports": { "first": 20000, "last": 20010 }, "agent_version": "",
    }));
    let mut options = AgentOptions::new(info.unwrap(), root.join("agent"));
    options.service_data = root.join("data");
    options.id_claims = root.join("ids");
    Agent::open(options, Servers::local(vec![server], "token").unwrap()).unwrap().context()
}

impl Target {
    async fn new() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let root = tempfile::tempdir().unwrap();
        let context = open_agent(root.path(), listener.local_addr().unwrap().to_string());
        let server = Arc::<Mutex<Server>>::default();
        let tasks = [
            tokio::spawn(serve(listener, Arc::clone(&server))),
            tokio::spawn(crate::data::run(Arc::clone(&context))),
        ];
        let _tasks = tasks.map(AbortOnDropHandle::new);
        Self { context, server, entries: ENTRIES.into(), last_job: 0, _tasks, root }
    }

    /// A target on which the service has run, and written rows.
    async fn with_rows(rows: &str) -> Self {
        let target = Self::new().await;
        target.start(1).unwrap();
        target.write_rows(rows);
        target
    }

    fn data(&self) -> PathBuf {
        self.root.path().join("data/shop~production")
    }

    fn user(&self) -> u32 {
        self.data().join("db").metadata().unwrap().uid()
    }

    fn write_rows(&self, rows: &str) {
        let file = self.data().join("db/wal/rows");
        write(&file, rows);
        std::os::unix::fs::chown(file, Some(self.user()), Some(self.user())).unwrap();
    }

    /// The data, with the same word for the service's user on every target.
    fn files(&self) -> String {
        listing(&self.data()).join("\n").replace(&self.user().to_string(), "USER")
    }

    /// All that the jobs have left beside the data.
    fn leftovers(&self, folder: &str) -> String {
        listing(&self.root.path().join("data").join(folder)).join("\n")
    }

    fn start(&self, binding: u64) -> Result<(), Refusal> {
        start(&self.context, &release(binding, &self.entries))
    }

    /// Gives the agent a job, and returns the report that ends it.
    async fn order(&mut self, work: Work) -> JobReport {
        self.last_job += 1;
        self.server.lock().reports.clear();
        self.server.lock().orders = Some(VolumeOrders {
            release: release(1, &self.entries),
            service: "db".parse().unwrap(),
            directories: self.entries.iter().map(|entry| (*entry).to_owned()).collect(),
            job: Some(Job { number: self.last_job, target: 0, since: Timestamp(0), work }),
            transfer: Some(1),
            wal: Vec::new(),
        });
        let listed = AssignedVolume { volume: volume(), revision: self.last_job };
        self.context.assigned_volumes.send_replace(vec![listed]);
        until(|| self.server.lock().reports.last().cloned().filter(|it| *it != JobReport::Copied))
            .await
    }

    async fn snapshot(&mut self) -> Source {
        let report = self.order(SNAPSHOT).await;
        let JobReport::Stored { root, bytes, method, .. } = report else { panic!("{report:?}") };
        let directories = self.entries.iter().map(|entry| (*entry).to_owned()).collect();
        let until = Until::Snapshot;
        Source {
            snapshot: 1,
            root,
            bytes,
            method,
            directories,
            wal: None,
            until,
            sets_password: false,
        }
    }

    /// Ends all work of the target, and waits until its worker has cleaned up.
    async fn dismiss(&self) {
        self.server.lock().orders = None;
        self.context.assigned_volumes.send_replace(Vec::new());
        until(|| (!Places::of(&self.context, &volume()).own.exists()).then_some(())).await;
    }
}

/// Does all that the start of an instance does with its data.
fn start(context: &Context, release: &DesiredRelease) -> Result<(), Refusal> {
    let (name, service) = release.services.first_key_value().unwrap();
    let instance = Instance::unrecorded(release, name, service, 1);
    let id = release.deployment_id();
    let _start = context.begin_start(&id, &instance)?;
    context.host.confinement.prepare(&id, "/release".into(), &context.layers, &instance).map(drop)
}

async fn until<T>(found: impl Fn() -> Option<T>) -> T {
    for _ in 0..6000 {
        if let Some(found) = found() {
            return found;
        }
        sleep(Duration::from_millis(10)).await;
    }
    panic!("timed out");
}

#[tokio::test(flavor = "multi_thread")]
async fn data_moves_to_a_target_that_never_ran_it_and_gets_the_user_there() {
    let mut old = Target::with_rows("1").await;
    let source = old.snapshot().await;
    assert_eq!(old.server.lock().reports[0], JobReport::Copied);
    assert!(!old.leftovers(".swell-work").contains("rows"));

    let mut new = Target::new().await;
    new.server.lock().objects = old.server.lock().objects.clone();
    let prefetch = Work::Prefetch { root: source.root, bytes: source.bytes };
    assert_eq!(new.order(prefetch).await, JobReport::Done);
    new.server.lock().objects.clear();
    assert_eq!(new.order(Work::Stage(source)).await, JobReport::Done);
    assert!(!new.data().exists());
    assert_eq!(new.order(INSTALL).await, JobReport::Done);
    assert_eq!(new.order(INSTALL).await, JobReport::Done, "its report may have been lost");

    new.start(2).unwrap();
    new.dismiss().await;
    assert_eq!(new.files(), old.files());
    assert_eq!(new.leftovers(".swell-work"), "");
    assert_eq!(new.leftovers(".swell-replaced"), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_over_a_partial_copy_sets_that_aside() {
    let mut target = Target::with_rows("early").await;
    let before = target.files();
    let source = target.snapshot().await;
    target.write_rows("late");
    fs::remove_dir(target.data().join("uploads")).unwrap();

    let stopped = |cause| Work::Snapshot { cause, is_stopped: true };
    assert!(matches!(target.order(SNAPSHOT).await, JobReport::Failed { .. }));
    assert!(matches!(target.order(stopped(Cause::Move)).await, JobReport::Failed { .. }));
    assert_eq!(target.order(Work::Stage(source)).await, JobReport::Done);
    assert_eq!(target.order(stopped(Cause::Restore)).await, JobReport::NoData);
    assert_eq!(target.order(INSTALL).await, JobReport::Done);

    target.dismiss().await;
    assert_eq!(target.files(), before);
    assert!(target.leftovers(".swell-replaced").ends_with("late"));
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_sets_aside_what_cannot_be_packed_but_not_what_the_servers_refuse() {
    let mut target = Target::with_rows("early").await;
    let before = target.files();
    let source = target.snapshot().await;
    let stopped = |cause| Work::Snapshot { cause, is_stopped: true };

    target.write_rows("late");
    target.server.lock().is_full = true;
    let refused =
        JobReport::Failed { kind: FailureKind::Other, why: "the servers refused: no".into() };
    assert_eq!(target.order(stopped(Cause::Restore)).await, refused);
    target.server.lock().is_full = false;

    let long = format!("{}/", "x".repeat(250)).repeat(13);
    fs::create_dir_all(target.data().join("db").join(long)).unwrap();
    assert!(matches!(target.order(stopped(Cause::Move)).await, JobReport::Failed { .. }));
    assert_eq!(target.order(Work::Stage(source)).await, JobReport::Done);
    assert_eq!(target.order(stopped(Cause::Restore)).await, JobReport::NoData);
    assert_eq!(target.order(INSTALL).await, JobReport::Done);

    target.dismiss().await;
    assert_eq!(target.files(), before);
    assert!(target.leftovers(".swell-replaced").contains("late"));
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_stand_in_is_never_saved() {
    let mut target = Target::with_rows("1").await;
    fs::remove_dir_all(target.data()).unwrap();
    for entry in ["db", "uploads"] {
        fs::create_dir_all(target.data().join(entry)).unwrap();
    }
    assert!(matches!(target.order(SNAPSHOT).await, JobReport::Failed { .. }));
    let stopped = Work::Snapshot { cause: Cause::Move, is_stopped: true };
    assert_eq!(target.order(stopped).await, JobReport::NoData);
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_or_missing_object_changes_nothing() {
    let mut target = Target::with_rows("early").await;
    let source = target.snapshot().await;
    target.write_rows("late");
    let before = target.files();

    let objects = target.server.lock().objects.clone();
    for (digest, object) in &objects {
        let mut flipped = object.to_vec();
        flipped[object.len() / 2] ^= 1;
        for replacement in [None, Some((*digest, Bytes::from(flipped)))] {
            let others = objects.clone().into_iter().filter(|(other, _)| other != digest);
            target.server.lock().objects = others.chain(replacement).collect();
            let report = target.order(Work::Stage(source.clone())).await;
            let is_damaged = matches!(report, JobReport::Failed { kind: FailureKind::Damaged, .. });
            assert!(is_damaged, "{report:?}");
        }
    }
    assert!(matches!(target.order(INSTALL).await, JobReport::Failed { .. }));
    assert_eq!(target.files(), before);
    target.start(1).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_fits_a_volume_whose_directories_have_changed() {
    let mut target = Target::with_rows("1").await;
    let source = target.snapshot().await;
    target.entries = vec!["db", "db/cache", "mail"];
    assert_eq!(target.order(Work::Stage(source)).await, JobReport::Done);
    assert_eq!(target.order(INSTALL).await, JobReport::Done);
    target.start(2).unwrap();
    assert!(target.data().join("db/wal/rows").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn directory_that_the_policy_does_not_grant_is_not_staged() {
    let mut target = Target::with_rows("1").await;
    let source = target.snapshot().await;
    target.entries = vec!["db", "/srv/not-granted"];
    let report = target.order(Work::Stage(source)).await;
    assert!(
        matches!(&report, JobReport::Failed { why, .. } if why.contains("policy")),
        "{report:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn staged_data_goes_when_its_transfer_has_ended() {
    let mut target = Target::with_rows("1").await;
    let source = target.snapshot().await;
    target.order(Work::Stage(source)).await;
    assert!(target.leftovers(".swell-work").contains("rows"));
    target.dismiss().await;
    assert_eq!(target.leftovers(".swell-work"), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn restarted_agent_starts_nothing_until_it_has_completed_an_install_without_servers() {
    const NOBODY: &str = "127.0.0.1:1";
    let root = tempfile::tempdir().unwrap();
    let places = Places::of(&open_agent(root.path(), NOBODY.to_owned()), &volume());
    let mut install = Install { paths: Vec::new(), swaps: Vec::new(), step: Step::Fill };
    install.record(Step::Fill, 1, &places).unwrap();

    let context = open_agent(root.path(), NOBODY.to_owned());
    let release = release(1, &ENTRIES);
    assert!(start(&context, &release).unwrap_err().reason.ends_with("is being replaced"));
    let _workers = AbortOnDropHandle::new(tokio::spawn(crate::data::run(Arc::clone(&context))));
    until(|| start(&context, &release).ok()).await;
}

/// Leaves the files of a shim that runs on `entries` in `shim`, and takes a snapshot beside it.
async fn method_beside(target: &mut Target, shim: &str, entries: &[&str]) -> Method {
    let context = Arc::clone(&target.context);
    let release = release(1, entries);
    let (name, service) = release.services.first_key_value().unwrap();
    let instance = Instance::unrecorded(&release, name, service, 1);
    let id = release.deployment_id();
    let folder = Path::new("/release");
    let isolation =
        context.host.confinement.prepare(&id, folder.into(), &context.layers, &instance);
    let spec = Launch::of(&id, &instance, folder, &context.host).unwrap().spec(isolation.unwrap());

    let shim = context.data_dir.join(shim);
    write(shim.join(SHIM_PID_FILE), serde_json::to_vec(&ProcessRef::of(Pid::this())).unwrap());
    write_spec(&shim, &spec).unwrap();
    let group = Cgroup::new(&spec.cgroup).unwrap();
    group.create().unwrap();
    let method = target.snapshot().await.method;
    group.remove().unwrap();
    fs::remove_dir_all(shim).unwrap();
    method
}

#[tokio::test(flavor = "multi_thread")]
async fn only_instances_and_tasks_that_use_the_data_are_frozen() {
    let mut target = Target::with_rows("1").await;
    let instance = "pipelines/shop~production/instances/db-1";
    assert_eq!(method_beside(&mut target, instance, &["db"]).await, Method::Frozen);
    assert_eq!(method_beside(&mut target, "tasks/1-1/shim", &["db/wal"]).await, Method::Frozen);
    assert_eq!(method_beside(&mut target, instance, &["other"]).await, Method::Stopped);
}
