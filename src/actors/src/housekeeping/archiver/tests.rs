//! Tests that nothing is lost or duplicated, at whatever point the archiver is killed.

use std::{
    collections::BTreeSet,
    os::unix::process::ExitStatusExt,
    path::Path,
    process::{Command, Stdio},
};

use futures::future::join_all;

use super::*;
use crate::{housekeeping::sweep::sweep_unnamed, reconcile::leader_context::tests::snapshots_in};
use swell_artifacts::{
    segments::{
        events::{Wanted, events_after},
        records::Order,
    },
    store::{Embedded, EmbeddedOptions},
};
use swell_raft::Options;
use swell_records::{
    archive::{ArchiveKind, segments_of},
    build::{BuildAction, Cause, Resources},
    event::{DataKey, Event, EventKind, follow_chain},
    pipeline::{PipelineAction, Retention, Source},
    tables::{SCAN_RECORDS_MAX, Scan},
};
use swell_values::{
    digest::Digest,
    event_seq::EventSeq,
    ids::BuildId,
    principal::{Principal, Role},
    subject::Subject,
    units::Millis,
};
use swell_wire::interfaces::{Proposal, Proposer};

const SOON: Duration = Duration::from_secs(20);
const DIR: &str = "SWELL_TEST_ARCHIVER_DIR";
const BUILDS: u64 = 12;

/// Everything is due as soon as time has moved on.
const AT_ONCE: ArchiveSettings =
    ArchiveSettings { events_kept: Millis(0), events_at_once: 5, wait: Millis(0) };

struct Server {
    node: Node,
    content: Arc<dyn ContentStore>,
}

impl Server {
    async fn start(dir: &Path) -> Self {
        let node = Node::start(Options::new(dir.join("data"), 1)).await.unwrap();
        tokio::time::timeout(SOON, node.leadership().wait_for(|now| now.is_leader))
            .await
            .unwrap()
            .unwrap();
        // Unreferenced objects may be deleted immediately.
        let options = EmbeddedOptions {
            lease: Millis(0),
            tombstone: Millis(0),
            ..EmbeddedOptions::default()
        };
        let content = Arc::new(Embedded::open(dir.join("content"), options).await.unwrap());
        Self { node, content }
    }

    async fn apply(&self, action: impl Into<Action>) -> Outcome {
        self.node.propose(Proposal::new(action, Principal::new(Role::Admin, "ada"))).await.unwrap()
    }

    async fn create_pipeline(&self) {
        let create = PipelineAction::Create {
            name: "shop".parse().unwrap(),
            source: Source::Remote("https://git.example/shop".into()),
            file: "swell.toml".into(),
            concurrency: 1,
            supersede: false,
            retention: Retention { history: Millis(0), ..Retention::default() },
            team: None,
        };
        self.apply(create).await;
    }

    /// Asks for builds of `count` commits and cancels them.
    async fn cancel_builds(&self, round: u64, count: u64) {
        let builds = (0..count).map(|number| async move {
            let request = BuildAction::Request {
                pipeline: "shop".parse().unwrap(),
                commit: format!("{:040x}", round * 1000 + number).parse().unwrap(),
                git_ref: "refs/heads/main".into(),
                cause: Cause::Push,
                again: false,
                no_cache: false,
                resources: Resources::default(),
            };
            let Subject::Build(build) = self.apply(request).await.subject else {
                panic!("not a build")
            };
            self.apply(BuildAction::Cancel { build, why: None }).await;
        });
        join_all(builds).await;
    }

    /// Archives until nothing is due.
    async fn archive(&self) {
        let mut archiver =
            Archiver::new(Arc::new(self.node.clone()), Arc::clone(&self.content), AT_ONCE);
        let propose = |action: Action| -> BoxFuture<'_, _> {
            Box::pin(self.node.propose(Proposal::new(action, Principal::system("archiver"))))
        };
        while archiver.step(&propose).await.unwrap() {}
    }

    fn roots(&self, kind: ArchiveKind) -> Vec<SegmentSummary> {
        segments_of(&self.node.view(), kind)
            .unwrap()
            .into_iter()
            .map(|segment| segment.summary)
            .collect()
    }

    fn reader(&self) -> SegmentReader {
        SegmentReader::new(Arc::clone(&self.content), Limits::of_background_work())
    }

    /// Asserts that every build is in state or in the archive exactly once. Likewise every event is
    /// in the event log or in the archive exactly once, and the events form one chain.
    async fn assert_complete(&self) {
        let view = self.node.view();
        let cluster = Cluster::load(&view).unwrap();
        let order = Order::Number { pipeline: None, before: u64::MAX };
        let roots = self.roots(ArchiveKind::Builds);
        let archived = records::page::<Build>(&mut self.reader(), roots, &order, 10_000)
            .await
            .unwrap()
            .records;
        let live: Vec<Build> = view.scan(&Scan::all(), SCAN_RECORDS_MAX).unwrap();
        let mut numbers: Vec<u64> = archived.iter().chain(&live).map(|build| build.id.0).collect();
        numbers.sort_unstable();
        assert_eq!(numbers, (1..cluster.next_build).collect::<Vec<_>>());

        let mut events: Vec<Event> = Vec::new();
        let mut cursor = EventSeq::default();
        while cursor < cluster.events_archived_to {
            let roots = self.roots(ArchiveKind::Events);
            let read =
                events_after(&mut self.reader(), roots, cursor, Wanted::All, 100).await.unwrap();
            assert!(read.up_to > cursor, "events after {cursor} are missing");
            cursor = read.up_to;
            events.extend(read.events);
        }
        loop {
            let page = self.node.events().range(cursor, 1000).unwrap();
            let Some(last) = page.last() else { break };
            cursor = last.seq;
            events.extend(page);
        }
        let head = events.iter().fold(Digest::default(), |head, event| {
            assert_eq!(event.previous, head, "{} does not follow", event.seq);
            event.chain_hash()
        });
        assert_eq!((head, events.len() as u64), (cluster.event_head, cluster.event_count));
    }
}

/// Not a test: cancels builds and archives them, in a process of its own.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "is started by the test of kills"]
async fn child() {
    let Some(dir) = std::env::var_os(DIR) else { return };
    let server = Server::start(Path::new(&dir)).await;
    server.archive().await;
    server.node.shutdown().await.unwrap();
}

/// Runs the archiver in a process that crashes at `point`, or else ends normally. Returns whether
/// it crashed.
async fn archive_in_child(dir: &Path, point: Option<&str>) -> bool {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args([
        "--exact",
        "housekeeping::archiver::tests::child",
        "--ignored",
        "--nocapture",
        "--test-threads=1",
    ]);

    command
        .env(DIR, dir)
        .env_remove("SWELL_CRASH_AT")
        .envs(point.map(|point| ("SWELL_CRASH_AT", point)));
    command.stdin(Stdio::null()).stdout(Stdio::null());

    let status = tokio::task::spawn_blocking(move || command.status().unwrap()).await.unwrap();
    match (status.success(), status.signal()) {
        (true, _) => false,
        (_, Some(9)) => true,
        _ => panic!("the child failed: {status}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn archiver_killed_at_any_step_loses_and_doubles_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let points = [
        "archiver::segment_written",
        "archiver::segment_stored",
        "archiver::events_forgotten:3",
        "archiver::segment_stored:4",
        "archiver::records_removed",
        "archiver::segments_merged",
    ];

    for (round, point) in points.into_iter().enumerate() {
        let server = Server::start(dir.path()).await;
        if round == 0 {
            server.create_pipeline().await;
        }
        // Enough events for a level of segments: each build is requested, canceled and archived.
        server.cancel_builds(round as u64, BUILDS * 5).await;
        server.node.shutdown().await.unwrap();
        drop(server);
        assert!(archive_in_child(dir.path(), Some(point)).await, "{point} is not passed");
        let server = Server::start(dir.path()).await;
        server.assert_complete().await;
        // The sweep deletes what the crashed process stored but never referenced, and keeps
        // referenced objects.
        sweep_unnamed(&server.node, &snapshots_in(&server.content), Millis(0)).await.unwrap();
        server.assert_complete().await;
        server.node.shutdown().await.unwrap();
        drop(server);
        assert!(!archive_in_child(dir.path(), None).await);
    }

    let server = Server::start(dir.path()).await;
    server.assert_complete().await;
    let live: Vec<Build> = server.node.view().scan(&Scan::all(), SCAN_RECORDS_MAX).unwrap();
    assert!(
        live.len() <= points.len(),
        "all but the latest of each round is archived: {}",
        live.len()
    );
    server.node.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn segments_are_merged_and_the_sweep_keeps_what_state_names_through_lists() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path()).await;
    server.create_pipeline().await;
    for round in 0..40 {
        server.cancel_builds(round, 2).await;
        server.archive().await;
    }
    let builds = server.roots(ArchiveKind::Builds);
    let events = server.roots(ArchiveKind::Events);
    assert!(
        builds.len() < 32 && builds.iter().all(|segment| !segment.is_index),
        "{}",
        builds.len()
    );
    assert!(events.len() < 64 && events.iter().any(|segment| segment.is_index), "{}", events.len());
    server.assert_complete().await;
    assert!(
        sweep_unnamed(&server.node, &snapshots_in(&server.content), Millis(0)).await.unwrap() >= 32,
        "those that were merged"
    );
    server.assert_complete().await;
    let found: Option<Build> = records::find(&mut server.reader(), builds, None, 7).await.unwrap();
    assert_eq!(found.unwrap().id, BuildId(7));

    let list = events.iter().find(|segment| segment.is_index).unwrap();
    server.content.delete(list.digest).await.unwrap();
    let stored = |page: Vec<swell_artifacts::store::Stored>| {
        page.into_iter().map(|stored| stored.digest).collect::<BTreeSet<_>>()
    };
    let before = stored(server.content.list(None, 10_000).await.unwrap());
    server.content.put(stream_of("an expired artifact"), None).await.unwrap();
    assert_eq!(
        sweep_unnamed(&server.node, &snapshots_in(&server.content), Millis(0)).await.unwrap(),
        1
    );
    assert_eq!(
        stored(server.content.list(None, 10_000).await.unwrap()),
        before,
        "it is not known what the list named"
    );
    server.node.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn segments_are_listed_if_one_is_lost_before_their_merge() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path()).await;
    server.create_pipeline().await;
    for round in 0..40 {
        server.cancel_builds(round, 2).await;
        server.archive().await;
        if round == 4 {
            let lost = server.roots(ArchiveKind::Builds).remove(0);
            server.content.delete(lost.digest).await.unwrap();
        }
    }

    let builds = server.roots(ArchiveKind::Builds);
    assert!(builds.iter().any(|segment| segment.is_index));
    let found: Option<Build> = records::find(&mut server.reader(), builds, None, 39).await.unwrap();
    assert_eq!(found.unwrap().id, BuildId(39));
    server.node.shutdown().await.unwrap();
}

/// A server's state with another event log.
struct WithEvents(Node, EventStore);

impl ArchiveSource for WithEvents {
    fn view(&self) -> View {
        self.0.view()
    }

    fn events(&self) -> EventStore {
        self.1.clone()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn archive_goes_on_after_a_gap_that_is_still_there_at_the_second_try() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path()).await;
    server.create_pipeline().await;
    for round in 0..BUILDS {
        server.cancel_builds(round, 1).await;
    }
    let all = server.node.events().range(EventSeq::default(), 1000).unwrap();
    let holed = EventStore::open(&dir.path().join("holed")).unwrap();
    holed.append(&all[..1]).unwrap();
    holed.skip_to(all[2].seq).unwrap();
    holed.append(&all[3..]).unwrap();
    holed.show_up_to(holed.last_written().unwrap());
    let mut archiver = Archiver::new(
        Arc::new(WithEvents(server.node.clone(), holed)),
        Arc::clone(&server.content),
        AT_ONCE,
    );
    let propose =
        |action: Action| -> BoxFuture<'_, _> { Box::pin(async { Ok(server.apply(action).await) }) };

    assert!(archiver.seal_events(&propose).await.unwrap());
    assert!(matches!(
        archiver.seal_events(&propose).await,
        Err(ArchiveError::Events(EventsError::Gone { .. }))
    ));
    archiver.seal_events_at = None;
    assert!(archiver.seal_events(&propose).await.unwrap());

    let roots = server.roots(ArchiveKind::Events);
    let archived = events_after(&mut server.reader(), roots, EventSeq::default(), Wanted::All, 100)
        .await
        .unwrap()
        .events;
    assert_eq!(archived, [&all[..1], &all[3..8]].concat());
    assert_eq!(
        follow_chain(Digest::default(), &archived),
        Err(all[3].seq),
        "the audit shows the loss"
    );
    let mut losses = server.node.events().range(all[7].seq, 1000).unwrap();
    losses.retain(|event| event.kind == EventKind::ClusterEventsLost);
    let [loss] = &losses[..] else { panic!("not one event of the loss: {losses:?}") };
    assert!(loss.is_audited());
    assert_eq!(
        [&loss.data[&DataKey::After], &loss.data[&DataKey::UpTo]],
        [&all[0].seq.to_string(), &all[2].seq.to_string()]
    );
    server.node.shutdown().await.unwrap();
}
