//! Sessions over a real node, with channels for connections.

mod bounds;
mod releases;

use std::{collections::BTreeSet, time::Duration};

use futures::{SinkExt as _, StreamExt as _, channel::mpsc};
use tokio::time::timeout;

use super::*;
use swell_artifacts::store::{Embedded, EmbeddedOptions};
use swell_raft::Options;
use swell_records::{
    command::{Action, ClusterAction, Outcome},
    fleet::{
        EnvironmentAction, FleetAction, PortRange, Target, TargetInfo, connected,
        observation::{
            Observation, Progress, Report, ReportOrigin, ReportsHash, TargetReports,
            observation_key,
        },
    },
    rejection::Rejection,
    tables::{ReadTables, Scan, key},
};
use swell_rules::testing::info;
use swell_values::{
    digest::Digest,
    ids::{AgentId, DeploymentId, GatewayId, PipelineName},
    principal::{Principal, Role},
    service::ServedServices,
    testing::name,
};
use swell_wire::{
    desired::{DesiredTarget, StateVersion},
    interfaces::{LinkClosed, Proposal, ProposeError, Proposer as _},
    protocol::{AgentHello, PROTOCOL_VERSION, Refusal},
    routing::table::{RoutesHash, ServiceRoute},
};

const WAIT_MAX: Duration = Duration::from_secs(20);

/// A server of one node that leads.
struct Server {
    node: Node,
    sessions: Sessions,
    tasks: SessionTasks,
    _threads: Threads,
    _dir: tempfile::TempDir,
}

impl Server {
    async fn start() -> Self {
        Self::start_with(GATEWAY_GRACE).await
    }

    async fn start_with(gateway_grace: Duration) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let node = Node::start(Options::new(dir.path().join("node"), 1)).await.unwrap();
        timeout(WAIT_MAX, node.leadership().wait_for(|now| now.is_leader)).await.unwrap().unwrap();
        let content =
            Embedded::open(dir.path().join("content"), EmbeddedOptions::default()).await.unwrap();
        let gateways = GatewaySessions::new(gateway_grace, None);
        let threads = Threads::start("actors", 1).unwrap();
        let (sessions, tasks) =
            Sessions::start_with(node.clone(), 1, Arc::new(content), gateways, &threads);
        Self { node, sessions, tasks, _threads: threads, _dir: dir }
    }

    /// A session that begins with `hello`.
    fn connect(&self, hello: AgentHello) -> Agent {
        let (mut sending, incoming) = mpsc::channel(8);
        let (outgoing, receiving) = mpsc::channel(8);
        sending.try_send(AgentToServer::Hello(hello)).unwrap();
        let sessions = self.sessions.clone();
        let served =
            tokio::spawn(async move { sessions.agent(&mut link(incoming, outgoing)).await });
        Agent { sending, receiving, last: None, unchanged: BTreeSet::new(), served }
    }

    /// A session whose agent has received its welcome and its first desired state.
    async fn admit(&self, hello: AgentHello) -> Agent {
        let mut agent = self.connect(hello);
        agent.welcome().await;
        agent.desired().await;
        agent
    }

    /// A gateway's session.
    fn connect_gateway(&self, hello: GatewayHello) -> Gateway {
        let (sending, incoming) = mpsc::channel(8);
        let (outgoing, receiving) = mpsc::channel(8);
        let sessions = self.sessions.clone();
        let served =
            tokio::spawn(
                async move { sessions.gateway(hello, &mut link(incoming, outgoing)).await },
            );
        Gateway { sending, receiving, _served: AbortOnDropHandle::new(served) }
    }

    /// The hello of a gateway that holds a table which this server replaces.
    async fn outdated_gateway(&self) -> GatewayHello {
        let mut hash = RoutesHash::default();
        hash.add(ServiceRoute::default().hash(&"other/production/web".parse().unwrap()));
        let hello = GatewayHello {
            version: PROTOCOL_VERSION,
            gateway: GatewayId("edge-1".into()),
            name: "edge-1".into(),
            region: String::new(),
            zone: "a".into(),
            addresses: Vec::new(),
            serves: ServedServices::All,
            state_version: StateVersion::default(),
            hash,
            saved: None,
            frontend: None,
        };
        let newest = self.connect_gateway(hello.clone()).routes().await;
        GatewayHello { state_version: StateVersion { index: 1, ..newest }, ..hello }
    }

    async fn apply(&self, action: impl Into<Action>) -> Result<Outcome, ProposeError> {
        self.node.propose(Proposal::new(action, Principal::system("test"))).await
    }

    /// Waits until exactly these targets are recorded as connected.
    async fn recorded(&self, targets: impl IntoIterator<Item = u32>) {
        let targets = targets.into_iter().collect();
        let are_recorded = async {
            while connected(&self.node.view()).unwrap() != targets {
                tokio::task::yield_now().await;
            }
        };
        timeout(WAIT_MAX, are_recorded).await.unwrap();
    }

    /// The recorded report of the first target.
    fn observation(&self) -> Observation {
        self.node.view().get(&observation_key(&deployment(), 0)).unwrap().unwrap()
    }

    fn targets(&self) -> Vec<Target> {
        self.node.view().scan(&Scan::all(), 10).unwrap()
    }
}

/// A link over channels.
fn link<In: Send + 'static, Out: Send + 'static>(
    incoming: mpsc::Receiver<In>,
    outgoing: mpsc::Sender<Out>,
) -> Link<In, Out> {
    Link { incoming: incoming.boxed(), outgoing: Box::pin(outgoing.sink_map_err(|_| LinkClosed)) }
}

/// An agent's end of a session.
struct Agent {
    sending: mpsc::Sender<AgentToServer>,
    receiving: mpsc::Receiver<ServerToAgent>,
    /// Its last desired state, and the pipelines whose releases were not sent with it.
    last: Option<DesiredTarget>,
    unchanged: BTreeSet<DeploymentId>,
    served: tokio::task::JoinHandle<()>,
}

impl Agent {
    /// The next frame that is no heartbeat, and not about volumes; `None`: the session is over.
    async fn receive(&mut self) -> Option<ServerToAgent> {
        let mut news = self.receiving.by_ref().filter(|frame| {
            std::future::ready(!matches!(
                frame,
                ServerToAgent::Heartbeat | ServerToAgent::ReadUsage(_) | ServerToAgent::Volumes(_)
            ))
        });
        timeout(WAIT_MAX, news.next()).await.unwrap()
    }

    async fn welcome(&mut self) -> bool {
        match self.receive().await {
            Some(ServerToAgent::Welcome { reports_known }) => reports_known,
            other => panic!("not a welcome: {other:?}"),
        }
    }

    async fn desired(&mut self) -> DesiredTarget {
        let (desired, unchanged) = match self.receive().await {
            Some(ServerToAgent::Desired(desired)) => (desired, BTreeSet::new()),
            Some(ServerToAgent::DesiredChange(change)) => {
                let unchanged = change.unchanged.clone();
                (change.complete(self.last.as_ref().unwrap()).unwrap(), unchanged)
            }
            other => panic!("not a desired state: {other:?}"),
        };
        self.last = Some(desired.clone());
        self.unchanged = unchanged;
        desired
    }

    async fn report(&mut self, sequence: u64, progress: Progress) {
        self.sending
            .send(AgentToServer::Report { sequence, reports: vec![report(progress)] })
            .await
            .unwrap();
    }

    /// Waits until the session has ended and no other session has replaced it.
    async fn leave(mut self) {
        self.sending.close_channel();
        timeout(WAIT_MAX, self.served).await.unwrap().unwrap();
    }
}

/// A gateway's end of a session.
struct Gateway {
    sending: mpsc::Sender<GatewayToServer>,
    receiving: mpsc::Receiver<ServerToGateway>,
    _served: AbortOnDropHandle<()>,
}

impl Gateway {
    /// The state version of the next routes that it is sent.
    async fn routes(&mut self) -> StateVersion {
        let mut routes = self.receiving.by_ref().filter_map(|message| {
            std::future::ready(if let ServerToGateway::Routes(update) = message {
                Some(update.to)
            } else {
                None
            })
        });
        timeout(WAIT_MAX, routes.next()).await.unwrap().unwrap()
    }
}

fn hello(agent: &str, number: u32) -> AgentHello {
    let first = 20_000 + 100 * number as u16;
    AgentHello {
        version: PROTOCOL_VERSION,
        info: TargetInfo {
            ports: PortRange { first, last: first + 99 },
            address: [127, 0, 0, 1].into(),
            ..info(number)
        },
        agent: AgentId(agent.to_owned()),
        incarnation: 1,
        following: StateVersion::default(),
        desired_hash: None,
        assigned_by: Default::default(),
        reports_hash: ReportsHash::default(),
        reports_sequence: 1,
        targets_hash: None,
    }
}

fn deployment() -> DeploymentId {
    "shop/production".parse().unwrap()
}

fn shop() -> PipelineName {
    name("shop")
}

fn report(progress: Progress) -> Report {
    Report {
        pipeline: shop(),
        environment: "production".parse().unwrap(),
        release: None,
        assigned_by: None,
        progress,
        serving: true,
        instances: Vec::new(),
        failure: None,
        switch: None,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn second_agent_of_a_name_is_refused_and_the_same_agent_replaces_its_session() {
    let server = Server::start().await;
    let mut first = server.connect(hello("a", 1));
    assert!(first.welcome().await, "neither knows a report");
    first.desired().await;
    let mut second = server.connect(AgentHello {
        info: TargetInfo { address: [10, 0, 0, 9].into(), ..info(1) },
        ..hello("b", 1)
    });
    let by = [127, 0, 0, 1].into();
    assert_eq!(second.receive().await, Some(ServerToAgent::Refused(Refusal::NameInUse { by })));
    assert_eq!(server.targets()[0].info.address, by, "gateways are not led astray");

    let mut again = server.connect(hello("a", 1));
    again.welcome().await;
    assert_eq!(first.receive().await, None, "a session that was replaced ends");
    again.leave().await;
    let mut heir = server.connect(hello("b", 1));
    assert_eq!(
        heir.receive().await,
        Some(ServerToAgent::Refused(Refusal::NameInUse { by })),
        "the grace is not over"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn agent_of_another_version_or_with_a_used_address_is_refused() {
    let server = Server::start().await;
    let mut old = server.connect(AgentHello { version: 1, ..hello("a", 1) });
    assert_eq!(
        old.receive().await,
        Some(ServerToAgent::Refused(Refusal::Version { server: PROTOCOL_VERSION }))
    );

    let _first = server.admit(hello("a", 1)).await;
    server.recorded([0]).await;

    let same_ports = TargetInfo { ports: hello("a", 1).info.ports, ..hello("b", 2).info };
    let mut second = server.connect(AgentHello { info: same_ports, ..hello("b", 2) });
    let by = info(1).name;
    assert_eq!(second.receive().await, Some(ServerToAgent::Refused(Refusal::AddressInUse { by })));
    assert_eq!(server.targets().len(), 1, "nothing is recorded of an agent that is refused");
    server.connect(hello("b", 2)).welcome().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_the_agent_knows_is_not_sent_again() {
    let server = Server::start().await;
    let mut agent = server.connect(hello("a", 1));
    agent.welcome().await;
    let desired = agent.desired().await;
    agent.report(1, Progress::Healthy).await;
    assert_eq!(agent.receive().await, Some(ServerToAgent::Acknowledged { sequence: 1 }));
    assert_eq!(
        agent.receive().await,
        Some(ServerToAgent::Routed { sequence: 1 }),
        "there is no gateway to wait for"
    );
    agent.leave().await;

    let mut reports_hash = ReportsHash::default();
    reports_hash.add(&report(Progress::Healthy));
    let is_shown = async {
        while server.sessions.agents.view.read().observations.hash(0) != reports_hash {
            tokio::task::yield_now().await;
        }
    };
    timeout(WAIT_MAX, is_shown).await.unwrap();
    let known = AgentHello {
        following: desired.state_version,
        desired_hash: Some(desired.hash()),
        reports_hash,
        ..hello("a", 1)
    };
    let mut agent = server.connect(known.clone());
    assert!(agent.welcome().await, "its report is applied");
    agent.report(1, Progress::Failed).await;
    let next = agent.receive().await;
    assert_eq!(
        next,
        Some(ServerToAgent::Acknowledged { sequence: 1 }),
        "no desired state before it: it is the same"
    );
    let kept = server.observation();
    assert_eq!(
        kept.report,
        report(Progress::Healthy),
        "a message that was applied changes nothing when it is repeated"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn agent_that_follows_a_later_state_than_the_cluster_had_is_refused_until_a_new_generation() {
    let server = Server::start().await;
    let following = StateVersion { cluster: 1, index: 50_000 };
    let ahead = AgentHello { following, desired_hash: Some(Digest::of(b"lost")), ..hello("a", 1) };
    match server.connect(ahead.clone()).receive().await {
        Some(ServerToAgent::Refused(Refusal::AheadOfCluster { following: refused, cluster })) => {
            assert!(refused == following && cluster < following, "{cluster}");
        }
        other => panic!("not refused: {other:?}"),
    }

    assert_eq!(server.targets().len(), 0, "nothing is recorded of an agent that is refused");
    let begin = Proposal::new(
        ClusterAction::BeginGeneration { generation: 2 },
        Principal::new(Role::Admin, "ada"),
    );
    let began = server.node.propose(begin).await.unwrap();
    server.sessions.agents.view.shows(began.last_event.index).await;

    let mut agent = server.connect(ahead);
    agent.welcome().await;
    assert_eq!(agent.desired().await.state_version.cluster, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn agent_from_a_server_that_was_ahead_is_sent_its_desired_state_once_this_one_caught_up() {
    let mut server = Server::start().await;
    let shared = Arc::clone(&server.sessions.agents);
    let joined = server.apply(FleetAction::Join { info: hello("a", 1).info }).await.unwrap();
    shared.view.shows(joined.last_event.index).await;

    // From here on the projections lag.
    for task in server.tasks.tasks.drain(..) {
        task.abort();
        task.await.unwrap_err();
    }

    let later = server.apply(FleetAction::Join { info: hello("b", 2).info }).await.unwrap();
    let following = StateVersion { cluster: 1, index: later.last_event.index };
    let mut agent = server.connect(AgentHello {
        following,
        desired_hash: Some(Digest::of(b"bad release")),
        ..hello("a", 1)
    });
    agent.welcome().await;
    assert!(
        timeout(Duration::from_millis(100), agent.receive()).await.is_err(),
        "an older state is not sent"
    );

    tokio::select! {
        desired = agent.desired() => assert!(desired.state_version >= following),
        _ = shared.view.follow(server.node.clone(), Arc::clone(&shared.sessions)) => panic!("the node stopped"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heartbeat_takes_the_place_of_nothing_that_waits_with_it() {
    let server = Server::start().await;
    let (mut sending, incoming) = mpsc::channel(8);
    let (outgoing, mut receiving) = mpsc::channel(8);
    sending.try_send(AgentToServer::Hello(hello("a", 1))).unwrap();

    let mut link = link(incoming, outgoing);
    // In one task with the agent, so that the session does not run between two changes of its
    // outbox.
    let session = agent::serve(&server.sessions.agents, &mut link);
    let agent = async {
        while !matches!(receiving.next().await, Some(ServerToAgent::Volumes(_))) {}
        let outbox = server.sessions.agents.sessions.outbox(0).unwrap();
        outbox.heartbeat();
        assert_eq!(receiving.next().await, Some(ServerToAgent::Heartbeat));
        assert!(matches!(receiving.next().await, Some(ServerToAgent::ReadUsage(_))));
        outbox.heartbeat();
        outbox.applied(7, 0, false);
        while receiving.next().await != Some(ServerToAgent::Acknowledged { sequence: 7 }) {}
        assert_eq!(receiving.next().await, Some(ServerToAgent::Heartbeat));
        outbox.heartbeat();
        outbox.end(outbox::End::Replaced);
    };
    timeout(WAIT_MAX, futures::future::join(session, agent)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn volumes_follow_the_first_desired_state_unless_the_agent_awaits_its_upgrade() {
    let server = Server::start().await;
    let none = ServerToAgent::Volumes(Vec::new());
    for (number, version, next) in [(1, PROTOCOL_VERSION, none), (2, 12, ServerToAgent::Heartbeat)]
    {
        let mut agent =
            server.admit(AgentHello { version, ..hello(&format!("a{number}"), number) }).await;
        server.sessions.agents.sessions.outbox(number - 1).unwrap().heartbeat();
        assert_eq!(timeout(WAIT_MAX, agent.receiving.next()).await.unwrap(), Some(next));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn presence_follows_sessions() {
    let server = Server::start().await;
    let mut agent = server.connect(hello("a", 1));
    agent.welcome().await;
    server.recorded([0]).await;

    // Presence that the leader has cleared is recorded again.
    let cleared = FleetAction::RecordPresence {
        server: 1,
        connected: Default::default(),
        disconnected: [0].into(),
    };
    server.node.propose(Proposal::new(cleared, Principal::system("leader"))).await.unwrap();
    server.recorded([]).await;
    server.recorded([0]).await;
    agent.leave().await;
    server.recorded([]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn returning_target_counts_as_connected_once_its_waiting_reports_are_applied() {
    let server = Server::start().await;
    let mut reports_hash = ReportsHash::default();
    reports_hash.add(&report(Progress::Healthy));
    let mut late =
        server.connect(AgentHello { reports_hash, reports_sequence: 3, ..hello("a", 1) });
    assert!(!late.welcome().await);

    late.desired().await;
    let mut other = server.connect(hello("b", 2));
    other.welcome().await;
    server.recorded([1]).await;
    late.report(2, Progress::Starting).await;
    assert_eq!(late.receive().await, Some(ServerToAgent::Acknowledged { sequence: 2 }));
    assert_eq!(
        server.sessions.agents.sessions.connected(),
        [1].into(),
        "it was under way before, and is outdated"
    );

    late.report(3, Progress::Healthy).await;
    server.recorded([0, 1]).await;
    let kept = server.observation();
    assert_eq!(kept.report, report(Progress::Healthy));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_ran_on_a_replaced_machine_is_recorded_as_stopped_before_the_new_one_counts_as_connected()
 {
    let server = Server::start().await;
    server.apply(FleetAction::Join { info: hello("a", 1).info }).await.unwrap();
    let origin = ReportOrigin { agent: AgentId("a".into()), incarnation: 1, sequence: 1 };
    let targets =
        vec![TargetReports { target: 0, origin, reports: vec![report(Progress::Healthy)] }];
    server.apply(FleetAction::RecordReports { targets }).await.unwrap();
    server.sessions.agents.view.shows(server.node.view().applied()).await;

    let mut new = server.connect(hello("b", 1));
    assert!(!new.welcome().await);
    server.recorded([0]).await;
    let kept = server.observation();
    assert_eq!((kept.report.progress, kept.report.serving), (Progress::Stopped, false));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn desired_state_is_sent_only_to_targets_that_it_concerns() {
    let server = Server::start().await;
    let mut agent = server.admit(hello("a", 1)).await;

    let name = "production".parse().unwrap();
    let action = EnvironmentAction::Create {
        name,
        selector: Default::default(),
        policy: Default::default(),
    };
    server.node.propose(Proposal::new(action, Principal::system("test"))).await.unwrap();
    agent.report(1, Progress::Healthy).await;

    let next = agent.receive().await;
    assert_eq!(
        next,
        Some(ServerToAgent::Acknowledged { sequence: 1 }),
        "it joined an environment in which nothing runs"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gateway_that_reconnects_and_never_confirms_delays_departures_for_its_grace_and_reports_never()
 {
    let server = Arc::new(Server::start_with(Duration::from_secs(2)).await);
    let outdated = server.outdated_gateway().await;
    let mut first = server.connect_gateway(outdated.clone());
    first.routes().await;

    let its_server = Arc::clone(&server);
    let reconnecting = AbortOnDropHandle::new(tokio::spawn(async move {
        loop {
            its_server.connect_gateway(outdated.clone()).routes().await;
        }
    }));
    let mut agent = server.admit(hello("a", 1)).await;

    let mut last = 0;
    let mut routed = None;
    let until_released = async {
        while routed.is_none() {
            last += 1;
            agent.report(last, [Progress::Healthy, Progress::Fetching][last as usize % 2]).await;
            loop {
                match agent.receive().await {
                    Some(ServerToAgent::Acknowledged { sequence }) if sequence == last => break,
                    Some(ServerToAgent::Routed { sequence }) => routed = Some(sequence),
                    other => panic!("not an answer to message {last}: {other:?}"),
                }
            }
        }
    };

    timeout(WAIT_MAX, until_released).await.unwrap();
    // The gateway's confirmation of the first report is seen with the second report at the
    // earliest.
    assert!(last > 2, "reports were applied while the gateway held departures back");

    while routed < Some(last) {
        match agent.receive().await {
            Some(ServerToAgent::Routed { sequence }) => routed = Some(sequence),
            other => panic!("departures are held back again: {other:?}"),
        }
    }
    assert!(!reconnecting.is_finished(), "the gateway goes on reconnecting");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_gateway_keeps_departures_waiting_until_it_confirms() {
    let server = Server::start().await;
    let mut gateway = server.connect_gateway(server.outdated_gateway().await);
    let state_version = gateway.routes().await;
    let mut agent = server.admit(hello("a", 1)).await;
    for sequence in 1..=3 {
        agent
            .report(sequence, [Progress::Healthy, Progress::Fetching][sequence as usize % 2])
            .await;
        assert_eq!(
            agent.receive().await,
            Some(ServerToAgent::Acknowledged { sequence }),
            "and not yet routed"
        );
    }

    gateway.sending.send(GatewayToServer::Routed { state_version }).await.unwrap();
    let mut routed = 0;
    while routed < 3 {
        match agent.receive().await {
            Some(ServerToAgent::Routed { sequence }) => routed = sequence,
            other => panic!("departures are not released: {other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn agent_whose_target_is_removed_joins_again_once_it_is_admitted() {
    let server = Server::start().await;
    let mut agent = server.admit(hello("a", 1)).await;
    server.recorded([0]).await;

    let remove = || FleetAction::Remove { name: info(1).name };
    server.apply(FleetAction::Cordon { name: info(1).name, why: "sold".into() }).await.unwrap();
    let refused = server.apply(remove()).await.unwrap_err();
    assert!(matches!(refused, ProposeError::Rejected(Rejection::AgentConnected(_))), "{refused}");

    // Act as if the agent had just connected, so that its presence is not recorded yet.
    while server.apply(remove()).await.is_err() {
        server
            .apply(FleetAction::RecordPresence {
                server: 1,
                connected: Default::default(),
                disconnected: [0].into(),
            })
            .await
            .unwrap();
    }

    assert_eq!(agent.receive().await, None, "it serves a target that is gone");
    let answer = server.connect(hello("a", 1)).receive().await;
    let Some(ServerToAgent::Refused(Refusal::Rejected { code, reason })) = answer else {
        panic!("{answer:?}")
    };
    assert_eq!(code, swell_records::fleet::RemovedTarget::REFUSAL_CODE);
    assert!(reason.contains("`swell fleet admit web-1`"), "{reason}");

    server.apply(FleetAction::Admit { name: info(1).name }).await.unwrap();
    let mut again = server.connect(hello("a", 1));
    again.welcome().await;
    server.recorded([1]).await;
    assert!(server.targets()[0].cordoned.is_none(), "it is a new target");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_target_that_returns_to_a_used_address_is_refused() {
    let server = Server::start().await;
    let first = server.admit(hello("a", 1)).await;
    server.recorded([0]).await;
    first.leave().await;
    server.recorded([]).await;

    let lost = server.apply(FleetAction::DeclareLost { targets: [0].into() }).await.unwrap();
    server.sessions.agents.view.shows(lost.last_event.index).await;
    let heir = || AgentHello {
        info: TargetInfo { name: info(2).name, ..hello("a", 1).info },
        ..hello("b", 2)
    };
    let second = server.admit(heir()).await;
    server.recorded([1]).await;
    second.leave().await;
    server.recorded([]).await;

    let mut returned = server.connect(hello("a", 1));
    let by = info(2).name;
    assert_eq!(
        returned.receive().await,
        Some(ServerToAgent::Refused(Refusal::AddressInUse { by })),
        "it may be back in a moment"
    );
    server.connect(heir()).welcome().await;
}
