//! Sessions of gateways over a real node, with channels for connections.

use futures::channel::mpsc;

use super::*;
use swell_raft::Options;
use swell_records::{
    command::ClusterAction,
    fleet::{EnvironmentAction, FleetAction},
};
use swell_values::{
    ids::GatewayId,
    principal::{Principal, Role},
    service::ServedServices,
};
use swell_wire::{
    interfaces::{LinkClosed, Proposal, Proposer as _},
    protocol::PROTOCOL_VERSION,
    routing::table::{RouteTable, RoutesHash, ServiceRoute},
};

const WAIT_MAX: Duration = Duration::from_secs(20);

/// A gateway's end of a session.
struct Gateway {
    sending: mpsc::Sender<GatewayToServer>,
    receiving: mpsc::Receiver<ServerToGateway>,
    served: tokio::task::JoinHandle<()>,
}

impl Gateway {
    fn connect(sessions: &GatewaySessions, node: &Node, hello: GatewayHello) -> Self {
        let (sending, incoming) = mpsc::channel(8);
        let (outgoing, receiving) = mpsc::channel(8);
        let sessions = sessions.clone();
        let node = node.clone();
        let mut link = Link {
            incoming: incoming.boxed(),
            outgoing: Box::pin(outgoing.sink_map_err(|_| LinkClosed)),
        };
        let served = tokio::spawn(async move { sessions.serve(&node, hello, &mut link).await });
        Self { sending, receiving, served }
    }

    /// The next message that is not routine; `None` when the session ended.
    async fn receive(&mut self) -> Option<ServerToGateway> {
        let mut messages = self.receiving.by_ref().filter(|message| {
            std::future::ready(!matches!(
                message,
                ServerToGateway::Heartbeat
                    | ServerToGateway::ReadTraffic
                    | ServerToGateway::Record(_)
            ))
        });
        timeout(WAIT_MAX, messages.next()).await.unwrap()
    }
}

fn hello(state_version: StateVersion, hash: RoutesHash) -> GatewayHello {
    GatewayHello {
        version: PROTOCOL_VERSION,
        gateway: GatewayId("edge-1".into()),
        name: "edge-1".into(),
        region: String::new(),
        zone: "a".into(),
        addresses: Vec::new(),
        serves: ServedServices::All,
        state_version,
        hash,
        saved: None,
        frontend: None,
    }
}

async fn create_environment(node: &Node, name: &str) -> u64 {
    let action = EnvironmentAction::Create {
        name: name.parse().unwrap(),
        selector: Default::default(),
        policy: Default::default(),
    };
    node.propose(Proposal::new(action, Principal::new(Role::Admin, "ada"))).await.unwrap();
    node.view().applied()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gateway_applies_what_it_acknowledged_and_what_does_not_concern_it() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(Options::new(dir.path(), 1)).await.unwrap();
    timeout(WAIT_MAX, node.leadership().wait_for(|now| now.is_leader)).await.unwrap().unwrap();
    let sessions = GatewaySessions::new(GATEWAY_GRACE, None);
    let publishing = tokio::spawn(sessions.clone().publish(node.clone()));
    let mut applied_routes = sessions.applied_routes();
    create_environment(&node, "test").await;
    timeout(WAIT_MAX, applied_routes.wait_for(Option::is_none)).await.unwrap().unwrap();

    let mut gateway =
        Gateway::connect(&sessions, &node, hello(StateVersion::default(), RoutesHash::default()));
    let Some(ServerToGateway::Routes(update)) = gateway.receive().await else {
        panic!("no routes")
    };
    assert_eq!(
        (update.from, update.services.len()),
        (None, 0),
        "the first table, without a service"
    );
    let table = RouteTable::default().updated(update).unwrap();
    let first = Some(table.state_version.index);
    assert_eq!(
        *applied_routes.borrow_and_update(),
        first,
        "it can route by nothing older than its first table"
    );
    gateway
        .sending
        .try_send(GatewayToServer::Routed { state_version: table.state_version })
        .unwrap();
    let index = create_environment(&node, "production").await;
    let has_applied = |index| {
        move |applied_routes: &Option<u64>| {
            applied_routes.is_some_and(|applied_routes| applied_routes >= index)
        }
    };
    timeout(WAIT_MAX, applied_routes.wait_for(has_applied(index))).await.unwrap().unwrap();

    gateway.sending.try_send(GatewayToServer::SnapshotWanted).unwrap();
    let Some(ServerToGateway::Routes(update)) = gateway.receive().await else {
        panic!("no routes")
    };
    assert_eq!(update.from, None);
    let table = table.updated(update).unwrap();
    gateway
        .sending
        .try_send(GatewayToServer::Routed { state_version: table.state_version })
        .unwrap();
    timeout(WAIT_MAX, applied_routes.wait_for(has_applied(table.state_version.index)))
        .await
        .unwrap()
        .unwrap();
    gateway.sending.close_channel();
    timeout(WAIT_MAX, gateway.served).await.unwrap().unwrap();

    let later = create_environment(&node, "staging").await;
    let before = *applied_routes.borrow();
    assert!(before.is_some_and(|before| before < later), "a lost gateway counts for a while");
    let again = Gateway::connect(&sessions, &node, hello(table.state_version, table.hash()));
    timeout(WAIT_MAX, applied_routes.wait_for(has_applied(later))).await.unwrap().unwrap();
    drop(again.sending);
    timeout(WAIT_MAX, again.served).await.unwrap().unwrap();
    // A server that starts again waits for the gateway, which may still route by any table.
    let restarted = |grace| {
        let sessions = GatewaySessions::new(grace, None);
        assert_eq!(
            (*sessions.applied_routes().borrow(), sessions.departed(&node.view()).unwrap()),
            (Some(0), Vec::new())
        );
        sessions.0.follow(FeedItem::StartOver(node.view()), &node.view()).unwrap();
        (*sessions.applied_routes().borrow(), sessions.departed(&node.view()).unwrap())
    };
    assert_eq!(restarted(GATEWAY_GRACE), (Some(0), Vec::new()));
    let gateways = vec![GatewayId("edge-1".into())];
    assert_eq!(restarted(Duration::ZERO), (None, gateways.clone()), "its grace is over");
    node.propose(Proposal::new(
        FleetAction::ForgetGateways { gateways },
        Principal::system("leader"),
    ))
    .await
    .unwrap();
    assert_eq!(restarted(GATEWAY_GRACE), (None, Vec::new()));
    publishing.abort();
    node.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gateway_that_keeps_routes_on_disk_applies_them_when_they_are_saved() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(Options::new(dir.path(), 1)).await.unwrap();
    timeout(WAIT_MAX, node.leadership().wait_for(|now| now.is_leader)).await.unwrap().unwrap();
    let sessions = GatewaySessions::new(GATEWAY_GRACE, None);
    create_environment(&node, "production").await;

    let publishing = tokio::spawn(sessions.clone().publish(node.clone()));
    // Wait for the first routes. A gateway that connects earlier is ahead of them, and counts as
    // having applied nothing.
    timeout(WAIT_MAX, sessions.0.published.subscribe().wait_for(|published| published.index > 1))
        .await
        .unwrap()
        .unwrap();

    let mut applied_routes = sessions.applied_routes();
    // The gateway has the wrong table.
    let old = StateVersion { cluster: 1, index: 1 };
    let mut hash = RoutesHash::default();
    hash.add(ServiceRoute::default().hash(&"other/production/web".parse().unwrap()));

    let mut gateway =
        Gateway::connect(&sessions, &node, GatewayHello { saved: Some(old), ..hello(old, hash) });
    let Some(ServerToGateway::Routes(update)) = gateway.receive().await else {
        panic!("no routes")
    };
    gateway.sending.try_send(GatewayToServer::Routed { state_version: update.to }).unwrap();
    gateway.sending.try_send(GatewayToServer::SnapshotWanted).unwrap();

    let Some(ServerToGateway::Routes(update)) = gateway.receive().await else {
        panic!("no routes")
    };
    assert_eq!(
        *applied_routes.borrow_and_update(),
        Some(1),
        "a restart may bring the old table back"
    );

    gateway.sending.try_send(GatewayToServer::Routed { state_version: update.to }).unwrap();
    gateway.sending.try_send(GatewayToServer::Saved { state_version: update.to }).unwrap();
    timeout(
        WAIT_MAX,
        applied_routes.wait_for(|applied_routes| *applied_routes >= Some(update.to.index)),
    )
    .await
    .unwrap()
    .unwrap();
    publishing.abort();
    node.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gateway_that_cannot_save_the_newest_routes_delays_departures_for_its_grace_after_a_restart_of_the_server()
 {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(Options::new(dir.path(), 1)).await.unwrap();
    timeout(WAIT_MAX, node.leadership().wait_for(|now| now.is_leader)).await.unwrap().unwrap();
    let sessions = GatewaySessions::new(Duration::ZERO, None);

    // Without this change, routes may be published before anything is applied, and never again.
    create_environment(&node, "production").await;
    let publishing = tokio::spawn(sessions.clone().publish(node.clone()));
    let mut published = sessions.0.published.subscribe();
    let newest = *timeout(WAIT_MAX, published.wait_for(|published| published.index > 0))
        .await
        .unwrap()
        .unwrap();
    let mut applied_routes = sessions.applied_routes();
    timeout(WAIT_MAX, applied_routes.wait_for(Option::is_none)).await.unwrap().unwrap();

    // Neither table has a service, so the gateway is sent nothing.
    let saved = Some(StateVersion { index: 0, ..newest });
    let _gateway = Gateway::connect(
        &sessions,
        &node,
        GatewayHello { saved, ..hello(newest, RoutesHash::default()) },
    );
    timeout(WAIT_MAX, applied_routes.changed()).await.unwrap().unwrap();
    timeout(WAIT_MAX, applied_routes.wait_for(Option::is_none)).await.unwrap().unwrap();
    publishing.abort();
    node.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_routes_of_a_gateway_are_not_older_than_what_was_applied_before_it_came() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(Options::new(dir.path(), 1)).await.unwrap();
    timeout(WAIT_MAX, node.leadership().wait_for(|now| now.is_leader)).await.unwrap().unwrap();
    let sessions = GatewaySessions::new(GATEWAY_GRACE, None);
    let update_routes =
        || sessions.0.follow(FeedItem::StartOver(node.view()), &node.view()).unwrap();
    known::register(&node, &hello(StateVersion::default(), RoutesHash::default())).await.unwrap();

    let routed = create_environment(&node, "production").await;
    update_routes();
    let applied = create_environment(&node, "staging").await;
    let mut gateway =
        Gateway::connect(&sessions, &node, hello(StateVersion::default(), RoutesHash::default()));
    timeout(
        WAIT_MAX,
        sessions.applied_routes().wait_for(|applied_routes| *applied_routes == Some(routed)),
    )
    .await
    .unwrap()
    .unwrap();

    assert!(timeout(10 * UPDATE_EVERY, gateway.receive()).await.is_err(), "the routes lag");
    update_routes();
    let Some(ServerToGateway::Routes(update)) = gateway.receive().await else {
        panic!("no routes")
    };
    assert_eq!(update.to.index, applied);
    node.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gateway_is_told_to_record_nothing_in_a_cluster_without_data() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(Options::new(dir.path(), 1)).await.unwrap();
    timeout(WAIT_MAX, node.leadership().wait_for(|now| now.is_leader)).await.unwrap().unwrap();
    let sessions = GatewaySessions::new(GATEWAY_GRACE, None);
    let publishing = tokio::spawn(sessions.clone().publish(node.clone()));
    create_environment(&node, "production").await;

    let mut gateway =
        Gateway::connect(&sessions, &node, hello(StateVersion::default(), RoutesHash::default()));
    let nothing = ServerToGateway::Record(BTreeSet::new());
    let told = gateway.receiving.by_ref().any(|message| std::future::ready(message == nothing));
    assert!(timeout(WAIT_MAX, told).await.unwrap());
    publishing.abort();
    node.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gateway_of_another_version_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(Options::new(dir.path(), 1)).await.unwrap();
    let sessions = GatewaySessions::new(GATEWAY_GRACE, None);
    let old = GatewayHello {
        version: PROTOCOL_VERSION + 1,
        ..hello(StateVersion::default(), RoutesHash::default())
    };
    let mut gateway = Gateway::connect(&sessions, &node, old);
    assert_eq!(
        gateway.receive().await,
        Some(ServerToGateway::Refused(Refusal::Version { server: PROTOCOL_VERSION }))
    );
    assert_eq!(gateway.receive().await, None);
    timeout(WAIT_MAX, gateway.served).await.unwrap().unwrap();
    assert!(sessions.0.gateways().known(awake_clock::now()).is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gateway_with_later_routes_than_the_cluster_had_applies_nothing_and_is_refused_until_a_new_generation()
 {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(Options::new(dir.path(), 1)).await.unwrap();
    timeout(WAIT_MAX, node.leadership().wait_for(|now| now.is_leader)).await.unwrap().unwrap();
    // With no grace period, departures never wait for a lost gateway.
    let sessions = GatewaySessions::new(Duration::ZERO, None);
    let publishing = tokio::spawn(sessions.clone().publish(node.clone()));
    let mut applied_routes = sessions.applied_routes();
    let mut published = sessions.0.published.subscribe();
    timeout(WAIT_MAX, published.wait_for(|published| *published != StateVersion::default()))
        .await
        .unwrap()
        .unwrap();
    let ahead = hello(StateVersion { cluster: 1, index: 50_000 }, RoutesHash::default());

    let session = Session::open(Arc::clone(&sessions.0), &ahead).unwrap();
    assert_eq!(*applied_routes.borrow_and_update(), Some(0), "its routes may lack any change");
    drop(session);
    let mut gateway = Gateway::connect(&sessions, &node, ahead.clone());
    assert!(matches!(
        gateway.receive().await,
        Some(ServerToGateway::Refused(Refusal::AheadOfCluster { .. }))
    ));
    assert_eq!(gateway.receive().await, None);

    let begin = Proposal::new(
        ClusterAction::BeginGeneration { generation: 2 },
        Principal::new(Role::Admin, "ada"),
    );
    node.propose(begin).await.unwrap();
    timeout(WAIT_MAX, published.wait_for(|published| published.cluster == 2))
        .await
        .unwrap()
        .unwrap();
    let mut gateway = Gateway::connect(&sessions, &node, ahead);
    let Some(ServerToGateway::Routes(update)) = gateway.receive().await else {
        panic!("no routes")
    };
    gateway.sending.try_send(GatewayToServer::Routed { state_version: update.to }).unwrap();
    timeout(
        WAIT_MAX,
        applied_routes.wait_for(|applied_routes| *applied_routes >= Some(update.to.index)),
    )
    .await
    .unwrap()
    .unwrap();
    publishing.abort();
    node.shutdown().await.unwrap();
}
