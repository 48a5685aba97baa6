//! Tests of requests that arrive while the only instance of a service is replaced.

use std::{net::SocketAddr, sync::Arc};

use http_body_util::Full;
use hyper::Request;
use swell_values::units::Millis;
use swell_wire::routing::table::{Instance, InstanceState, RouteTable};
use tokio::task::JoinSet;

use super::support::*;
use crate::instances::gap::{Gap, WAITING_MAX};

fn draining(index: u64, address: SocketAddr) -> RouteTable {
    let leaving = Instance { state: InstanceState::Draining, ..instance(address, "a") };
    table(index, vec![route(SERVICE, vec![leaving])])
}

fn gap_of(gateway: &Running) -> Arc<Gap> {
    let table = gateway.table.load();
    table.services().find_map(|service| service.gap.clone()).unwrap()
}

/// Sends a POST, and returns once it waits. All other places are taken meanwhile.
async fn waiting_request(gateway: &Running) -> JoinSet<(u16, String)> {
    let gap = gap_of(gateway);
    let _others = Vec::from_iter((1..WAITING_MAX).map(|_| gap.enter()));

    let request = Request::post(format!("http://{}/", gateway.address())).header("host", HOST);
    let request = request.body(Full::from("order")).unwrap();
    let mut answers = JoinSet::new();
    answers.spawn(async move { fetch(&client(), request).await });
    until("the request waits", || gap.enter().is_none()).await;
    answers
}

#[tokio::test]
async fn request_waits_for_the_instance_that_replaces_the_last_one() {
    let old = Upstream::named("old").await;
    let new = Upstream::named("new").await;
    let gateway = Running::start(draining(1, old.address)).await;
    let mut early = waiting_request(&gateway).await;
    gateway.table.apply(&to(2, &[])).unwrap();
    let mut late = waiting_request(&gateway).await;

    gateway.table.apply(&to(3, &[new.address])).unwrap();
    for answers in [&mut early, &mut late] {
        let answer = within("the answer", answers.join_next()).await;
        assert_eq!(answer.unwrap().unwrap(), (200, "new".to_owned()));
    }
    assert_eq!(old.hits(), 0);
    assert_eq!(new.hits(), 2);
}

#[tokio::test]
async fn request_fails_when_the_timeout_ends_or_the_service_is_removed() {
    let old = Upstream::named("old").await;
    let mut short = config();
    short.limits.restart_timeout = Millis(100);
    let gateway = Running::with(short).await;
    gateway.table.apply(&draining(1, old.address)).unwrap();
    assert_eq!(within("the timeout", gateway.get("/")).await.0, 503);

    let gateway = Running::start(draining(1, old.address)).await;
    let mut answers = waiting_request(&gateway).await;
    gateway.table.apply(&table(2, Vec::new())).unwrap();
    assert_eq!(within("the answer", answers.join_next()).await.unwrap().unwrap().0, 503);
}

#[tokio::test]
async fn request_does_not_wait_after_a_crash_or_behind_too_many_others() {
    let old = Upstream::named("old").await;
    let gateway = Running::start(to(1, &[old.address])).await;
    gateway.table.apply(&to(2, &[])).unwrap();
    assert_eq!(within("the refusal", gateway.get("/")).await.0, 503);

    gateway.table.apply(&draining(3, old.address)).unwrap();
    let gap = gap_of(&gateway);
    let _others = Vec::from_iter((0..WAITING_MAX).map(|_| gap.enter()));
    assert_eq!(within("the refusal", gateway.get("/")).await.0, 503);
}
