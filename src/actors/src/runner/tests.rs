//! The runner's actor over a real node and real folders of attempts.

use tokio::time::timeout;

use super::*;
use swell_artifacts::store::{Embedded, EmbeddedOptions};
use swell_git::Mirrors;
use swell_model::{
    apply::testing::{FILE, World, name},
    build::decide::LastHeartbeat,
    digest::Digest,
    interfaces::ArtifactRecords,
};
use swell_repositories::RaftPushSink;
use swell_runner::{AttemptsOptions, Level};

const PATIENCE: Duration = Duration::from_secs(30);

struct NoArtifacts;

impl ArtifactRecords for NoArtifacts {
    fn manifest(&self, _: Digest) -> Result<Option<Digest>, TablesError> {
        Ok(None)
    }
}

async fn until(is_done: impl Fn() -> bool) {
    let done = async {
        while !is_done() {
            tokio::task::yield_now().await;
        }
    };
    timeout(PATIENCE, done).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn runner_sends_heartbeats_while_an_attempt_takes_long_to_delete() {
    let dir = tempfile::tempdir().unwrap();
    let folder = |name: &str| dir.path().join(name);
    let node = Node::start(swell_raft::Options::new(folder("node"), 1)).await.unwrap();
    let content = Arc::new(Embedded::open(folder("content"), EmbeddedOptions::default()).await.unwrap());
    let (runner, proposer) = (name::<RunnerName>("r1"), Arc::new(node.clone()));
    let sink = RaftPushSink { node: node.clone(), proposer: proposer.clone(), content: content.clone() };
    let repositories = HostedRepositories::open(folder("repositories"), Arc::new(sink)).await.unwrap();
    let (data_dir, shim) = (folder("runner"), Default::default());
    let options = AttemptsOptions { data_dir, runner: runner.clone(), shim, isolation: Level::Full, allow_unisolated: false };
    let mirrors = Mirrors::open(folder("mirrors")).await.unwrap();
    let attempts = Attempts::open(options, content, mirrors, proposer, Arc::new(NoArtifacts)).await.unwrap();

    // State does not know this attempt. Deleting it waits for as long as a run that is not polled holds it.
    let mut world = World::with_fleet(0, FILE).0;
    let build = world.request(1);
    std::fs::create_dir(folder("runner/attempts/b1-1")).unwrap();
    let job = AttemptJob { build: world.get(key(build.0)), attempt: 1, file: String::new(), source: Err(String::new()) };
    let mut holder = Box::pin(attempts.run(job, watch::channel(false).1));
    assert!(futures::poll!(&mut holder).is_pending());

    let liveness = Arc::new(RunnerLiveness::new());
    let local = LocalRunner {
        name: runner.clone(),
        resources: Resources::default(),
        attempts: attempts.clone(),
        threads: Handle::current(),
    };
    let arguments = RunnerArguments { local, node: node.clone(), repositories, liveness: Arc::clone(&liveness) };
    let (actor, ended) = timeout(PATIENCE, Actor::spawn(None, RunnerActor, arguments)).await.unwrap().unwrap();
    until(|| liveness.last_heartbeat(&runner, (build, 1)) == LastHeartbeat::WithoutAttempt).await;
    assert_eq!((attempts.on_disk(), liveness.available()), (vec![(build, 1)], BTreeSet::new()));
    drop(holder);
    until(|| liveness.available().contains(&runner)).await;
    assert_eq!(attempts.on_disk(), []);
    actor.stop(None);
    ended.await.unwrap();
    node.shutdown().await.unwrap();
}
