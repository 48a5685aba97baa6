//! Tests the handshake at the start of an agent's session, and how the agent reconnects.

use std::time::Duration;

use swell_records::fleet::observation::Progress;
use swell_values::units::Millis;
use swell_wire::protocol::{Refusal, ServerToAgent};

use super::support::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn agent_that_is_known_is_told_and_says_nothing_again() {
    require_root();
    let server = FakeServer::start().await;
    let mut target = Target::new(&[&server]);
    let pack = packed(&[("bin/web", WEB)]);
    server.keep(&pack);
    server.want(&target.name, &[release("shop", 1, &pack, &[("api", web(1, "", &free_ports()))])]);
    target.start();
    server.until_healthy("shop", 1).await;

    let reported = server.history("shop").len();
    let desired = server.sent_desired();
    server.drop_sessions();
    eventually("the agent is back", || server.hellos().len() == 2).await;

    let hellos = server.hellos();
    assert_eq!(&hellos[0].agent, &hellos[1].agent);
    assert_eq!(hellos[0].incarnation, hellos[1].incarnation);
    assert!(hellos[0].desired_hash.is_none());
    assert!(hellos[1].desired_hash.is_some());

    // Any repeated report would arrive before the report of this change.
    server.want(&target.name, &[]);
    server.until_progress("shop", Progress::Stopped).await;
    let repeated = server
        .history("shop")
        .split_off(reported)
        .into_iter()
        .filter(|report| report.progress == Progress::Healthy);
    assert_eq!(repeated.count(), 0);
    assert_eq!(server.sent_desired() - desired, 1);
    target.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_agent_is_the_same_agent_in_another_incarnation() {
    require_root();
    let server = FakeServer::start().await;
    let mut target = Target::new(&[&server]);
    for incarnation in 1..=3 {
        target.start();
        eventually("a session", || server.hellos().len() == incarnation).await;
        target.kill();
    }
    let hellos = server.hellos();
    assert!(hellos.is_sorted_by(|one, next| one.incarnation < next.incarnation), "{hellos:?}");
    assert!(hellos.iter().all(|hello| hello.agent == hellos[0].agent));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refused_agent_says_why_and_what_to_do_and_tries_again() {
    require_root();
    let server = FakeServer::start().await;
    let mut target = Target::new(&[&server]);
    server.answer_once(ServerToAgent::Refused(Refusal::NameInUse {
        by: "10.0.0.9".parse().unwrap(),
    }));
    target.start();
    eventually("another try", || server.hellos().len() >= 2).await;

    let expected = format!(
        "refused this agent: another agent at 10.0.0.9 is the target {name}; rename the target or remove the old one with `swell fleet rm \
         {name}`",
        name = target.name
    );
    assert!(target.log().contains(&expected), "{}", target.log());
    target.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn busy_server_is_left_alone_as_long_as_it_asks() {
    require_root();
    let server = FakeServer::start().await;
    let mut target = Target::new(&[&server]);
    server.answer_once(ServerToAgent::Busy { retry_after: Millis(1_500) });
    target.start();
    eventually("another try", || server.hellos().len() == 2).await;
    // The requested delay is far above the agent's own longest backoff of 200 ms.
    let times = server.hello_times();
    assert!(times[1] - times[0] >= Duration::from_millis(1_500), "{times:?}");
    target.stop();
}
