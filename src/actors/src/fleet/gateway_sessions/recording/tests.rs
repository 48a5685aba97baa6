//! What gateways are told to record, and what is believed of their answers.

use futures::FutureExt as _;
use swell_records::{
    change::{AppliedBatch, Change},
    data::{Home, Volume},
    fleet::Environment,
    tables::{Record as _, Table, Tables as _, key},
};
use swell_rules::testing::{FILE, World};
use swell_values::{ids::GatewayId, units::Timestamp};
use swell_wire::protocol::PROTOCOL_VERSION;

use super::*;

const SHOP: &str = "shop/production";

fn volume(deployment: &str) -> Volume {
    let home = Home { index: 0, name: "host".parse().unwrap() };
    Volume::new(deployment.parse().unwrap(), "db".parse().unwrap(), home, Timestamp(0))
}

fn production(forbid_recording: bool) -> Change {
    let (world, _) = World::with_fleet(1, FILE);
    let mut environment = world.get::<Environment>(key("production"));
    environment.policy.forbid_recording = forbid_recording;
    Change::Environment(Arc::new(environment))
}

fn apply(recording: &Recording, change: Change) {
    let batch = AppliedBatch { changes: vec![change], ..AppliedBatch::default() };
    recording.follow(&FeedItem::Applied(Arc::new(batch))).unwrap();
}

/// A server that wants the shop recorded, because its accessory has data.
fn recording() -> Recording {
    let recording = Recording::new();
    apply(&recording, production(false));
    apply(&recording, Change::Volume(Arc::new(volume("shop+db/production"))));
    recording
}

fn hello() -> GatewayHello {
    GatewayHello {
        version: PROTOCOL_VERSION,
        gateway: GatewayId("edge".into()),
        name: "edge".into(),
        region: String::new(),
        zone: "a".into(),
        addresses: Vec::new(),
        serves: ServedServices::All,
        state_version: Default::default(),
        hash: Default::default(),
        saved: None,
        frontend: None,
    }
}

fn record(deployments: &[&str]) -> Option<ServerToGateway> {
    Some(ServerToGateway::Record(deployments.iter().map(|name| name.parse().unwrap()).collect()))
}

fn request(service: &str, route: &str) -> RecordedRequest {
    RecordedRequest {
        service: service.parse().unwrap(),
        route: route.to_owned(),
        is_head: false,
        target: "/".to_owned(),
        headers: Vec::new(),
    }
}

/// A gateway that has been told to record the shop.
async fn gateway(recording: &Recording) -> RecordingSession {
    let mut session = recording.session(&hello()).unwrap();
    assert_eq!(session.next().await, record(&[SHOP]));
    session
}

/// Answers the next question, as a gateway that has routes only to `web`.
async fn answer(session: &mut RecordingSession, requests: Vec<RecordedRequest>) {
    let Some(ServerToGateway::ReadRecorded(deployment)) = session.next().await else {
        panic!("no question")
    };
    session.answered(&deployment, requests, |service| service.service.as_str() == "web");
}

#[test]
fn applications_whose_data_is_in_use_are_recorded_after_a_restart() {
    let (mut world, _) = World::with_fleet(1, FILE);
    for volume in [
        volume("shop+db/production"),
        volume("wiki/production"),
        volume("wiki/unknown"),
        Volume { is_in_use: false, ..volume("idle/production") },
        Volume { is_orphaned: true, ..volume("gone/production") },
    ] {
        world.tables.put(&volume).unwrap();
    }
    let deployments = RecordedSet::from_tables(&world.tables).unwrap().deployments();
    assert_eq!(Some(ServerToGateway::Record(deployments)), record(&[SHOP, "wiki/production"]));
}

#[tokio::test]
async fn gateway_is_told_when_recording_is_forbidden_and_when_the_data_is_gone() {
    let recording = recording();
    let mut session = gateway(&recording).await;

    apply(&recording, production(true));
    assert_eq!(recording.collect(SHOP.parse().unwrap()).now_or_never(), Some(Vec::new()));
    assert_eq!(session.next().await, record(&[]));
    apply(&recording, production(false));
    assert_eq!(session.next().await, record(&[SHOP]));
    apply(&recording, Change::Removed(Table::Volumes, volume("shop+db/production").key()));
    assert_eq!(session.next().await, record(&[]));
}

#[tokio::test]
async fn gateway_of_another_environment_or_of_the_previous_version_is_not_asked() {
    let recording = recording();
    let old = GatewayHello { version: PROTOCOL_VERSION - 1, ..hello() };
    assert!(recording.session(&old).is_none());

    let serves = ServedServices::Environments(["staging".parse().unwrap()].into());
    let mut session = recording.session(&GatewayHello { serves, ..hello() }).unwrap();
    assert_eq!(session.next().await, record(&[]));
    tokio::select! {
        requests = recording.collect(SHOP.parse().unwrap()) => assert_eq!(requests, []),
        message = session.next() => panic!("{message:?}"),
    }
}

#[tokio::test]
async fn answers_are_merged_at_once_without_what_a_gateway_cannot_have_recorded() {
    let recording = recording();
    let mut first = gateway(&recording).await;
    let mut second = gateway(&recording).await;
    let mut dying = gateway(&recording).await;
    let began = Instant::now();

    let gateways = async {
        answer(&mut first, vec![request("web", "GET /a"), request("admin", "GET /")]).await;
        answer(&mut second, vec![request("web", "GET /b"), request("web", "\u{1b}[2J")]).await;
        dying.next().await;
        drop(dying);
    };
    let (requests, ()) = tokio::join!(recording.collect(SHOP.parse().unwrap()), gateways);
    assert_eq!(requests, [request("web", "GET /a"), request("web", "GET /b")]);
    assert!(began.elapsed() < COLLECT_WITHIN);
}

#[tokio::test]
async fn silent_gateway_only_delays_the_requests_of_the_others() {
    let recording = recording();
    let _silent = gateway(&recording).await;
    let mut other = gateway(&recording).await;

    let many = (0..1000).map(|number| request("web", &format!("GET /{number}"))).collect();
    let (requests, ()) =
        tokio::join!(recording.collect(SHOP.parse().unwrap()), answer(&mut other, many));
    assert_eq!(requests.len(), REQUESTS_MAX);
}
