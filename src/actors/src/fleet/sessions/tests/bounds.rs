//! Tests a server's memory use: the size of a session, and how much a compromised agent or gateway
//! can make it store.

use super::*;
use crate::fleet::{session_bounds::REPORTED_DEPLOYMENTS_MAX, sessions::outbox::Outbox};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn machine_fills_no_server_with_a_long_id_or_made_up_pipelines() {
    let server = Server::start().await;
    let long = "a".repeat(100_000);
    let answer = server.connect(hello(&long, 1)).receive().await;
    assert!(matches!(answer, Some(ServerToAgent::Refused(Refusal::Rejected { .. }))), "{answer:?}");

    let mut agent = server.connect(hello("a", 1));
    agent.welcome().await;
    agent.desired().await;
    for (sequence, progress) in [(1, Progress::Starting), (2, Progress::Healthy)] {
        let made_up = |number| Report {
            pipeline: name(&format!("p{sequence}-{number}")),
            ..report(progress)
        };
        let reports = [report(progress)].into_iter().chain((0..1000).map(made_up)).collect();
        agent.sending.send(AgentToServer::Report { sequence, reports }).await.unwrap();
        assert_eq!(agent.receive().await, Some(ServerToAgent::Acknowledged { sequence }));
        assert_eq!(agent.receive().await, Some(ServerToAgent::Routed { sequence }));
        let kept: Vec<Observation> = server.node.view().scan(&Scan::all(), 5000).unwrap();
        assert_eq!(kept.len(), REPORTED_DEPLOYMENTS_MAX);
        assert!(
            kept.iter().any(|kept| kept.report == report(progress)),
            "a known pipeline is still heard of"
        );
        let is_shown = async {
            while server.sessions.agents.view.read().observations.count(0) < kept.len() {
                tokio::task::yield_now().await;
            }
        };
        timeout(WAIT_MAX, is_shown).await.unwrap();
    }

    let mut gateway = server.connect_gateway(GatewayHello {
        gateway: GatewayId(long),
        ..server.outdated_gateway().await
    });
    let answer = timeout(WAIT_MAX, gateway.receiving.next()).await.unwrap();
    assert!(
        matches!(answer, Some(ServerToGateway::Refused(Refusal::Rejected { .. }))),
        "{answer:?}"
    );
}

#[tokio::test]
async fn future_of_a_session_stays_small() {
    let server = Server::start().await;
    let mut link = link(mpsc::channel(1).1, mpsc::channel(1).0);
    let bytes = size_of_val(&*server.sessions.agent(&mut link));
    assert!(
        bytes <= 1536,
        "the future of a session has {bytes} bytes: box the step that made it grow"
    );
    assert!(size_of::<Outbox>() <= 512, "its outbox has {} bytes", size_of::<Outbox>());
}
