//! Tests with a real node and content store, and with a directory or a real S3 server as the
//! destination. They block, as the jobs do.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use s3s::{auth::SimpleAuth, service::S3ServiceBuilder};
use swell_artifacts::store::{ContentStore, Embedded, EmbeddedOptions, read_small, stream_of};
use swell_raft::{Node, offline::OfflineFolder};
use swell_records::{
    backup::recipients_in,
    command::{Action, ClusterAction},
    data::{
        Cause, DataAction, Destination, DestinationAction, Home, Method, Snapshot, Volume,
        VolumeId, Wal,
    },
    image::ImageAction,
    restore::RestoreAction,
    tables::{ReadTables as _, Scan},
};
use swell_security::SealKey;
use swell_snapshots::{DataKey, InStore, Objects, stream, tree, wal};
use swell_values::{
    digest::Digest,
    ids::{DeploymentId, Epoch},
    image::Image,
    principal::Principal,
    units::{Millis, Timestamp},
};
use swell_wire::{
    data::WalPiece,
    interfaces::{Proposal, Proposer as _},
};
use tokio::{runtime::Runtime, task::JoinHandle};
use walkdir::WalkDir;

use super::{
    Address, DestinationAccess, Keeper, MachineFiles, Remains, check, cluster,
    directory::MARKER,
    generation::{Generation, is_spoiled},
    place::Place,
    session::{Job, Session, Tenure},
    sweep, volumes,
};
use crate::{BackupError, Backups, RecoveryKey, ServerData};

const ID: VolumeId = VolumeId(7);
const MARKER_ROW: &str = "a row that nobody may read";
const SEGMENT: u64 = 1 << 20;

/// A cluster of one server.
struct World {
    folder: tempfile::TempDir,
    node: Node,
    content: Arc<dyn ContentStore>,
    seal_key: SealKey,
    access: DestinationAccess,
    address: Address,
    runtime: Runtime,
}

fn open_store(runtime: &Runtime, folder: PathBuf) -> Arc<dyn ContentStore> {
    Arc::new(runtime.block_on(Embedded::open(folder, EmbeddedOptions::default())).unwrap())
}

fn seal_key(digit: &str) -> SealKey {
    SealKey::from_hex(&digit.repeat(64)).unwrap()
}

fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !condition() {
        assert!(Instant::now() < deadline, "waited in vain until {what}");
        thread::sleep(Duration::from_millis(50));
    }
}

fn files_in(folder: &Path) -> Vec<PathBuf> {
    let entries = WalkDir::new(folder).into_iter().flatten();
    entries.filter(|it| it.file_type().is_file()).map(|it| it.into_path()).collect()
}

/// Serves the bucket `swell` from `folder`, and returns the URL.
async fn start_s3(folder: PathBuf) -> String {
    fs::create_dir_all(folder.join("swell")).unwrap();
    let mut builder = S3ServiceBuilder::new(s3s_fs::FileSystem::new(folder).unwrap());
    builder.set_auth(SimpleAuth::from_single("key", "hush"));
    let service = builder.build();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let service = service.clone();
            tokio::spawn(async move {
                let http = auto::Builder::new(TokioExecutor::new());
                http.serve_connection(TokioIo::new(stream), service).await.ok();
            });
        }
    });
    url
}

/// Runs `test` on a cluster whose destination is set.
fn with_world(is_bucket: bool, test: impl FnOnce(&World)) {
    let runtime = Runtime::new().unwrap();
    let handle = runtime.handle().clone();
    let _entered = handle.enter();
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    RecoveryKey::generate(&path("key")).unwrap();

    let location = path("far").display().to_string();
    let mut address = Address { location, endpoint: None, region: None, credentials: None };
    if is_bucket {
        address.location = "s3://swell/a/b".to_owned();
        address.endpoint = Some(runtime.block_on(start_s3(path("far"))));
        let credentials = "aws_access_key_id = key\naws_secret_access_key = hush\n";
        address.credentials = Some(credentials.to_owned().into());
    }

    let node = runtime.block_on(Node::start(swell_raft::Options::new(path("data"), 1))).unwrap();
    let content = open_store(&runtime, path("content"));
    let seal_key = seal_key("1");
    let access = DestinationAccess::new(node.clone(), seal_key.clone(), path("data"));
    let world = World { folder, node, content, seal_key, access, address, runtime };
    wait_until("the node leads", || world.node.leadership().borrow().is_leader);
    world.propose(ClusterAction::BeginEpoch { epoch: world.epoch(), server: 1 });
    world.set_destination();
    test(&world);
    world.runtime.block_on(world.node.shutdown()).unwrap();
}

impl World {
    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn epoch(&self) -> Epoch {
        Epoch(self.node.leadership().borrow().term)
    }

    fn propose(&self, action: impl Into<Action>) {
        let proposal = Proposal::new(action, Principal::system("test"));
        self.runtime.block_on(self.node.propose(proposal)).unwrap();
    }

    fn recipients(&self) -> Vec<String> {
        recipients_in(&fs::read_to_string(self.path("key.pub")).unwrap()).unwrap()
    }

    fn set_destination(&self) {
        let claim = self.access.claim(self.address.clone(), self.recipients());
        self.propose(DestinationAction::Set(Box::new(self.runtime.block_on(claim).unwrap())));
    }

    fn destination(&self) -> Destination {
        Destination::load(&self.node.view()).unwrap().unwrap()
    }

    fn backups(&self) -> Backups {
        Backups::new(self.node.clone(), Arc::clone(&self.content), self.seal_key.clone())
    }

    fn start_keeper(&self) -> JoinHandle<()> {
        fs::create_dir_all(self.path("etc")).unwrap();
        fs::write(self.path("etc/gateway.toml"), MARKER_ROW).unwrap();
        let keeper = Keeper {
            backups: self.backups(),
            access: self.access.clone(),
            name: "one".to_owned(),
            settings: Some(self.path("etc")),
        };
        self.runtime.spawn(keeper.run())
    }

    fn session(&self) -> Session {
        let destination = self.destination();
        let tenure = Arc::new(Tenure::new(self.backups(), self.epoch()));
        Session::open(tenure, self.access.lineage(&destination).unwrap(), &destination).unwrap()
    }

    fn local(&self) -> InStore {
        InStore::new(Arc::clone(&self.content), self.runtime.handle().clone())
    }

    fn key(&self) -> DataKey {
        DataKey::of_volume(&self.seal_key, ID)
    }

    /// Stores a base backup whose only table holds `rows`.
    fn snapshot(&self, number: u64, rows: &str) -> Snapshot {
        let source = self.path("source");
        fs::create_dir_all(source.join("pg_wal")).unwrap();
        fs::write(source.join("table"), rows).unwrap();
        fs::write(source.join("backup_label"), "").unwrap();
        fs::write(source.join("pg_wal/000000010000000000000000"), [0; SEGMENT as usize]).unwrap();

        let key = self.key();
        let local = self.local();
        let owners = tree::Owners { uid: 1000, gid: 1000 };
        let mut packer = tree::Packer::new(stream::Writer::new(&key, &local), owners);
        packer.add("db", &source, tree::Options { is_live: false, skip: &|_| false }).unwrap();
        let stored = packer.finish().unwrap().finish().unwrap();
        let at = self.node.now();
        Snapshot {
            number,
            at,
            cause: Cause::Schedule,
            method: Method::BaseBackup,
            root: stored.root,
            bytes: stored.bytes,
            pause: Millis(0),
            directories: ["db".to_owned()].into(),
            target: "one".parse().unwrap(),
            release: None,
            application: None,
            secrets: Default::default(),
            undone_migrations: Vec::new(),
            wal: Some(Wal { head: None, end: SEGMENT, until: at, is_open: false, marks: vec![] }),
            safe_until: None,
            damage: None,
        }
    }

    /// Adds one piece of WAL for each of `texts`, and returns the object of the last.
    fn add_wal(&self, snapshot: &mut Snapshot, texts: &[&str]) -> Digest {
        let wal = snapshot.wal.as_mut().unwrap();
        let mut pieces = Vec::new();
        for text in texts {
            let (object, bytes) = self.key().seal(text.as_bytes()).unwrap();
            if !pieces.iter().any(|piece: &WalPiece| piece.object == object) {
                self.local().put(object, bytes).unwrap();
            }
            pieces.push(WalPiece { timeline: 1, start: wal.end, bytes: text.len() as u32, object });
            wal.end += text.len() as u64;
        }
        wal.head = Some(wal::append(&self.key(), &self.local(), wal.head, &pieces).unwrap());
        wal.until.0 += 1;
        pieces.last().unwrap().object
    }

    /// Makes `snapshots` those of the one volume.
    fn record(&self, snapshots: &[&Snapshot]) {
        let deployment = DeploymentId::new(&"shop".parse().unwrap(), &"live".parse().unwrap());
        let home = Home { index: 0, name: "one".parse().unwrap() };
        let volume = Volume {
            id: ID,
            snapshots: snapshots.iter().copied().cloned().collect(),
            ..Volume::new(deployment, "db".parse().unwrap(), home, Timestamp(0))
        };
        self.propose(DataAction::Adopt(Box::new(volume)));
    }

    fn volumes(&self) -> Vec<Volume> {
        self.node.view().scan(&Scan::all(), 9).unwrap()
    }

    fn volume(&self) -> Volume {
        self.volumes().remove(0)
    }

    /// Runs the jobs that copy, once.
    fn copy(&self, session: &Session) {
        volumes::copy_snapshot(session, &self.volume()).unwrap();
        volumes::write_catalog(session, ID, Some(&self.volume())).unwrap();
        cluster::back_up_if_due(session, MachineFiles::default()).unwrap();
        for job in [Job::Snapshot(ID), Job::Catalog(ID), Job::Backup] {
            session.pins.lock().release(job);
        }
    }

    /// Stores an image of one layer.
    fn add_image(&self, layer: &str) -> Digest {
        let stored = self.content.put(stream_of(layer.to_owned()), None);
        let digest = self.runtime.block_on(stored).unwrap().digest;
        let mut image = Image::default();
        image.layers.push(Default::default());
        image.layers[0].digest = digest;
        image.layers[0].manifest = digest;
        self.propose(ImageAction::Import { name: "os".parse().unwrap(), image: image.into() });
        digest
    }

    fn begin_generation(&self, generation: u64) {
        self.propose(ClusterAction::BeginGeneration { generation });
        self.propose(RestoreAction::Begin);
        self.set_destination();
    }

    fn remains(&self, generation: Option<u64>, skips: bool) -> Result<Remains, BackupError> {
        let key = RecoveryKey::read(&self.path("key")).unwrap();
        Remains::open(self.address.clone(), &key, generation, skips)
    }

    /// The content of the table that a person would get without the cluster.
    fn extracted_rows(&self, generation: Option<u64>, skips: bool) -> Result<String, BackupError> {
        let into = tempfile::tempdir().unwrap();
        let extracted = self.remains(generation, skips)?.extract(into.path(), None)?;
        Ok(fs::read_to_string(extracted[0].folder.join("db/table")).unwrap())
    }

    fn empty_server(&self) -> ServerData {
        let folder = OfflineFolder::open(&self.path("new")).unwrap();
        ServerData { folder, content: open_store(&self.runtime, self.path("new/content")) }
    }

    /// The files of an object below the directory `side`.
    fn files_of(&self, side: &str, digest: Digest) -> Vec<PathBuf> {
        let mut files = files_in(&self.path(side));
        files.retain(|file| file.to_string_lossy().ends_with(&digest.hex()[8..]));
        files
    }

    fn spoil(&self, side: &str, digest: Digest) {
        let file = self.files_of(side, digest).remove(0);
        let mut bytes = fs::read(&file).unwrap();
        bytes[30] ^= 1;
        fs::remove_file(&file).unwrap();
        fs::write(file, bytes).unwrap();
    }
}

fn everything_comes_back(world: &World) {
    let keeper = world.start_keeper();
    let layer = world.add_image(MARKER_ROW);
    let mut snapshot = world.snapshot(1, MARKER_ROW);
    for text in ["first ", MARKER_ROW] {
        world.add_wal(&mut snapshot, &[text]);
        world.record(&[&snapshot]);
        wait_until("the WAL is safe", || world.volume().safe_until() == Some(snapshot.until()));
    }
    let now = world.node.now();
    world.set_destination();
    wait_until("a backup follows", || world.destination().progress.backed_up_at >= Some(now));
    keeper.abort();

    for file in files_in(&world.path("far")) {
        let bytes = fs::read(&file).unwrap_or_default();
        let is_plain = bytes.windows(MARKER_ROW.len()).any(|it| it == MARKER_ROW.as_bytes());
        assert!(!is_plain, "{}", file.display());
    }

    let remains = world.remains(None, false).unwrap();
    let data = remains.extract(&world.path("files"), None).unwrap().remove(0).postgres.unwrap();
    assert_eq!(data, world.path("files/shop/live/db/db"));
    assert_eq!(fs::read_to_string(data.join("table")).unwrap(), MARKER_ROW);
    let log = fs::read(data.join("pg_wal/000000010000000000000001")).unwrap();
    assert!(log.starts_with(format!("first {MARKER_ROW}\0").as_bytes()));

    let backup = remains.newest_backup().unwrap();
    assert_eq!(backup.machine().files["gateway.toml"].bytes, MARKER_ROW.as_bytes());
    let restored = world.empty_server();
    remains.restore(&backup, &restored).unwrap();
    let read = world.runtime.block_on(read_small(&*restored.content, layer, 99));
    assert_eq!(read.unwrap(), MARKER_ROW);
    let actions = remains.take_over(&restored, &world.path("new")).unwrap();
    let Action::Data(DataAction::Adopt(catalog)) = &actions[0] else { panic!("{actions:?}") };
    assert_eq!(catalog.snapshots, [snapshot]);
}

#[test]
fn everything_comes_back_from_a_directory() {
    with_world(false, everything_comes_back);
}

#[test]
fn everything_comes_back_from_a_bucket() {
    with_world(true, everything_comes_back);
}

#[test]
fn destination_that_is_unmounted_fails_and_catches_up_when_it_returns() {
    with_world(false, |world| {
        assert!(world.destination().is_on_server);
        let keeper = world.start_keeper();
        wait_until("it works", || world.destination().progress.backed_up_at.is_some());
        fs::rename(world.path("far"), world.path("away")).unwrap();
        fs::create_dir(world.path("far")).unwrap();

        world.record(&[&world.snapshot(1, "rows")]);
        wait_until("it fails", || world.destination().progress.failure.is_some());
        assert!(world.destination().progress.failure.unwrap().contains(MARKER));
        assert_eq!(world.volume().safe_until(), None);
        assert_eq!(world.volume().snapshots[0].damage, None);

        // This works only if nothing was written to the empty directory.
        fs::rename(world.path("away"), world.path("far")).unwrap();
        wait_until("it has caught up", || world.volume().safe_until().is_some());
        wait_until("the failure is over", || world.destination().progress.failure.is_none());
        keeper.abort();
    });
}

#[test]
fn destination_of_another_cluster_is_refused_and_another_key_opens_nothing() {
    for is_bucket in [false, true] {
        with_world(is_bucket, |world| {
            let other =
                DestinationAccess::new(world.node.clone(), seal_key("2"), world.path("data"));
            let claim = other.claim(world.address.clone(), world.recipients());
            let refusal = world.runtime.block_on(claim).unwrap_err().to_string();
            assert!(refusal.contains("another cluster"), "{refusal}");

            world.session();
            RecoveryKey::generate(&world.path("other")).unwrap();
            let key = RecoveryKey::read(&world.path("other")).unwrap();
            let opened = Remains::open(world.address.clone(), &key, None, false);
            assert!(matches!(opened, Err(BackupError::WrongKey)));
        });
    }
}

#[test]
fn bucket_that_refuses_the_credentials_is_not_taken_for_an_empty_one() {
    with_world(true, |world| {
        let wrong = "aws_access_key_id = key\naws_secret_access_key = wrong\n".to_owned();
        let address = Address { credentials: Some(wrong.into()), ..world.address.clone() };
        let place = Arc::new(Place::open(address).unwrap());
        place.claim(&world.seal_key).unwrap_err();
        let generation = Generation { place, number: 1, seal_key: world.seal_key.clone() };
        assert!(!is_spoiled(&generation.get(Digest::default()).unwrap_err()));
    });
}

#[test]
fn deleted_catalog_is_noticed_unless_the_cluster_has_removed_it() {
    with_world(false, |world| {
        world.record(&[&world.snapshot(1, "rows")]);
        let session = world.session();
        world.copy(&session);
        let own = &session.lineage.own;
        let spoiled = || match world.extracted_rows(None, false) {
            Err(BackupError::Spoiled { what, .. }) => what,
            other => panic!("{other:?}"),
        };

        own.write_catalog(ID, None).unwrap();
        assert_eq!(spoiled(), format!("the catalog of volume {ID}"));

        volumes::write_catalog(&world.session(), ID, None).unwrap();
        assert!(matches!(world.extracted_rows(None, false), Err(BackupError::NoSnapshot)));

        own.place.remove(&own.path("head")).unwrap();
        assert_eq!(spoiled(), "the list of the volumes");
    });
}

#[test]
fn changed_destination_has_no_safe_copy() {
    with_world(false, |world| {
        world.record(&[&world.snapshot(1, "rows")]);
        world.copy(&world.session());
        assert!(world.volume().safe_until().is_some());

        let location = world.path("other").display().to_string();
        let claim =
            world.access.claim(Address { location, ..world.address.clone() }, world.recipients());
        world.propose(DestinationAction::Set(Box::new(world.runtime.block_on(claim).unwrap())));
        assert_eq!(world.volume().safe_until(), None);
    });
}

#[test]
fn new_wal_costs_the_same_however_long_its_chain_is() {
    with_world(false, |world| {
        let mut snapshot = world.snapshot(1, "rows");
        world.add_wal(&mut snapshot, &["old"; 1024]);
        let before = volumes::wal_head(&snapshot);
        world.add_wal(&mut snapshot, &["new"]);
        let head = volumes::wal_head(&snapshot).unwrap();
        let objects = wal::objects_beyond(&world.key(), &world.local(), before, head).unwrap();
        assert_eq!(objects.len(), 3, "the head, the page that has filled, and the piece");
    });
}

#[test]
fn either_copy_repairs_the_other_and_the_loss_of_both_is_recorded() {
    with_world(false, |world| {
        let mut snapshot = world.snapshot(1, "rows");
        let piece = world.add_wal(&mut snapshot, &["piece"]);
        world.record(&[&snapshot]);
        let session = world.session();
        world.copy(&session);
        let check =
            || check::check_volume(&session.tenure, Some(&session), &world.volume()).unwrap();

        world.spoil("far", piece);
        assert_eq!(world.runtime.block_on(world.access.read(piece)).unwrap(), None);
        check();
        assert!(world.runtime.block_on(world.access.read(piece)).unwrap().is_some());

        world.spoil("content/objects", piece);
        check();
        world.local().get(piece).unwrap();
        assert_eq!(world.volume().snapshots[0].damage, None);

        world.spoil("far", piece);
        world.spoil("content/objects", piece);
        check();
        assert!(world.volume().snapshots[0].damage.is_some());
    });
}

#[test]
fn damage_is_recorded_without_a_destination_too() {
    with_world(false, |world| {
        let snapshot = world.snapshot(1, "rows");
        world.record(&[&snapshot]);
        world.spoil("content/objects", snapshot.root);
        let tenure = Tenure::new(world.backups(), world.epoch());
        check::check_volume(&tenure, None, &world.volume()).unwrap();
        assert!(world.volume().snapshots[0].damage.is_some());
    });
}

#[test]
fn damaged_image_in_the_destination_is_stored_again() {
    with_world(false, |world| {
        world.add_image("layer");
        world.record(&[&world.snapshot(1, "rows")]);
        let session = world.session();
        world.copy(&session);
        let own: &Generation = &session.lineage.own;
        let contents = own.contents_of(&session.shelf.lock().entries[0]).unwrap();
        let chunk = *contents[0].objects.last().unwrap();

        world.spoil("far", chunk);
        let remains = world.remains(None, false).unwrap();
        let restored = remains.restore(&remains.newest_backup().unwrap(), &world.empty_server());
        assert!(matches!(restored, Err(BackupError::Spoiled { .. })), "{restored:?}");

        check::check_backup(&session).unwrap();
        world.copy(&session);
        own.get(chunk).unwrap();
    });
}

#[test]
fn damaged_snapshot_is_refused_unless_a_person_takes_the_one_before() {
    with_world(false, |world| {
        let session = world.session();
        let snapshots = [world.snapshot(1, "older"), world.snapshot(2, "newer")];
        world.record(&[&snapshots[0], &snapshots[1]]);
        world.copy(&session);
        world.copy(&session);
        assert_eq!(world.extracted_rows(None, false).unwrap(), "newer");

        world.spoil("far", snapshots[1].root);
        assert!(matches!(world.extracted_rows(None, false), Err(BackupError::Spoiled { .. })));
        assert_eq!(world.extracted_rows(None, true).unwrap(), "older");

        let in_use = Volume { is_in_use: true, ..world.volume() };
        session.lineage.own.write_catalog(ID, Some(&in_use)).unwrap();
        let restored = world.empty_server();
        let take_over =
            |skips| world.remains(None, skips)?.take_over(&restored, &world.path("new"));
        assert!(matches!(take_over(false), Err(BackupError::Spoiled { .. })));
        let actions = take_over(true).unwrap();
        let Action::Data(DataAction::Adopt(catalog)) = &actions[0] else { panic!("{actions:?}") };
        assert_eq!(Vec::from_iter(catalog.good().map(|snapshot| snapshot.number)), [1]);
    });
}

#[test]
fn sweep_deletes_only_what_nothing_names_or_pins() {
    for is_bucket in [false, true] {
        with_world(is_bucket, |world| {
            let session = world.session();
            let expired = world.snapshot(1, "expired");
            let pinned = world.snapshot(2, "pinned");
            world.record(&[&expired, &pinned]);
            world.copy(&session);
            world.copy(&session);
            world.record(&[&world.snapshot(3, "kept")]);
            world.copy(&session);

            assert!(!world.files_of("far", expired.root).is_empty());
            session.pin(Job::Snapshot(ID), pinned.root).unwrap();
            sweep::sweep(&session, &world.volumes()).unwrap();
            assert!(world.files_of("far", expired.root).is_empty());
            assert!(!world.files_of("far", pinned.root).is_empty());
            assert_eq!(world.extracted_rows(None, false).unwrap(), "kept");
            world.remains(None, false).unwrap().newest_backup().unwrap();
        });
    }
}

#[test]
fn server_that_no_longer_leads_deletes_nothing() {
    with_world(false, |world| {
        let session = world.session();
        let (digest, object) = world.key().seal(b"written by the next leader").unwrap();
        session.lineage.put(digest, object).unwrap();
        world.propose(ClusterAction::BeginEpoch { epoch: Epoch(world.epoch().0 + 1), server: 2 });
        sweep::sweep(&session, &[]).unwrap_err();
        session.lineage.get(digest).unwrap();
    });
}

#[test]
fn later_generation_reads_from_its_ancestor_and_leaves_it_alone_until_it_is_pruned() {
    for is_bucket in [false, true] {
        with_world(is_bucket, |world| {
            let snapshot = world.snapshot(1, "rows");
            world.record(&[&snapshot]);
            world.copy(&world.session());
            fs::remove_file(world.files_of("content/objects", snapshot.root).remove(0)).unwrap();
            let of_first = || {
                let mut files = files_in(&world.path("far"));
                files.retain(|file| file.to_string_lossy().contains("generations/1/"));
                BTreeSet::from_iter(files)
            };
            let before = of_first();

            world.begin_generation(9);
            assert_eq!(world.volume().safe_until(), None);
            let session = world.session();
            cluster::back_up_if_due(&session, MachineFiles::default()).unwrap();
            assert_eq!(world.extracted_rows(Some(9), false).unwrap(), "rows");
            world.copy(&session);
            sweep::sweep(&session, &world.volumes()).unwrap();
            assert!(world.volume().safe_until().is_some());
            assert_eq!(of_first(), before);

            sweep::prune(&session, &[1].into()).unwrap();
            assert!(of_first().is_empty());
            assert_eq!(world.extracted_rows(None, false).unwrap(), "rows");
        });
    }
}

#[test]
fn drill_is_never_taken_for_the_cluster_that_still_runs() {
    with_world(false, |world| {
        world.record(&[&world.snapshot(1, "rows")]);
        let original = world.session();
        world.copy(&original);
        world.begin_generation(9);
        world.copy(&world.session());
        assert_eq!(world.remains(None, false).unwrap().lineage.own.number, 9);

        // The original is safe even before its next heartbeat.
        let mut destination = world.destination();
        destination.progress.other_generations.insert(1);
        let pruned = world.runtime.block_on(world.access.abandoned_generations(destination));
        assert!(matches!(pruned, Err(BackupError::StillAlive(1))));

        original.renew_head(false).unwrap();
        assert!(matches!(world.remains(None, false), Err(BackupError::AmbiguousGeneration(_))));
        assert_eq!(world.remains(Some(1), false).unwrap().lineage.own.number, 1);
    });
}
