//! Tests how the output of services gets from agents to a reader, including agents that send pages
//! that nobody requested.

use reqwest::{Method, StatusCode};
use serde_json::json;
use tokio::sync::mpsc;

use super::{
    rollouts::{carry_out, fleet_with, release},
    *,
};
use swell_records::fleet::{FleetAction, is_member};
use swell_values::{testing::name, units::Timestamp};
use swell_wire::service_logs::{LogGap, LogPage, LogStart, ServiceLine};

async fn deployed(targets: u32) -> (Server, mpsc::Receiver<(u32, LogRequest)>) {
    let server = fleet_with(Options::default(), targets).await;
    release(&server, 1).await;
    server.done("/v1/rollouts", json!({ "pipeline": "shop", "environment": "production" })).await;
    carry_out(&server, "r1").await;
    let (sender, requests) = mpsc::channel(64);
    *server.sessions.log_requests.lock().unwrap() = Some(sender);
    (server, requests)
}

fn page(service: &str, times: impl IntoIterator<Item = u64>, has_more: bool) -> LogPage {
    let line = |at: u64| ServiceLine {
        at: Timestamp(at),
        service: name(service),
        run: 1,
        stderr: false,
        text: at.to_string(),
        is_partial: false,
    };
    LogPage { lines: times.into_iter().map(line).collect(), has_more, ..LogPage::default() }
}

async fn send(server: &Server, ticket: u128, page: &LogPage) -> StatusCode {
    let request = server.request(Method::POST, &format!("/v1/agents/logs/{ticket}"), Role::Agent);
    answer(request.body(rmp_serde::to_vec_named(page).unwrap())).await.0
}

async fn open(server: &Server, query: &str, role: Role) -> reqwest::Response {
    server
        .request(Method::GET, &format!("/v1/pipelines/shop/logs?{query}"), role)
        .send()
        .await
        .unwrap()
}

async fn texts(response: reqwest::Response) -> Vec<String> {
    let text = |line: &str| {
        serde_json::from_str::<Value>(line).unwrap()["text"].as_str().unwrap().to_owned()
    };
    let body = response.text().await.unwrap();
    body.lines().map(text).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_of_targets_are_merged_by_time() {
    let (server, mut requests) = deployed(2).await;
    let response = open(&server, "since=0", Role::Developer).await;
    for _ in 0..3 {
        let (target, request) = tokio::time::timeout(SOON, requests.recv()).await.unwrap().unwrap();
        let LogStart::Lines(scan) = request.start else { panic!("no task was asked for") };
        let page = match (target, scan.began) {
            (0, None) => page("web", [1, 3], true),
            (0, Some(_)) => page("web", [4, 6], false),
            _ => page("web", [2, 5], false),
        };
        assert_eq!(send(&server, request.ticket, &page).await, StatusCode::NO_CONTENT);
    }

    assert_eq!(texts(response).await, ["1", "2", "3", "4", "5", "6"]);
    drop(requests);
    assert_eq!(
        texts(open(&server, "target=web-1", Role::Developer).await).await,
        ["web-1 is not connected, so its output is missing; try again once it is back"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn search_covers_more_targets_than_are_merged_and_reports_each_gap_once() {
    let (server, mut requests) = deployed(52).await;
    let response = open(&server, "search=x", Role::Developer).await;
    for _ in 0..2 * 52 {
        let (target, request) = tokio::time::timeout(SOON, requests.recv()).await.unwrap().unwrap();
        let LogStart::Lines(scan) = request.start else { panic!("no task was asked for") };
        assert_eq!(scan.filter.search.as_deref(), Some("x"));
        let mut page = match scan.began {
            None => page("web", [], true),
            Some(_) => page("web", [u64::from(target)], false),
        };
        page.gaps.extend((target == 51).then_some(LogGap::TooManyRuns));
        send(&server, request.ticket, &page).await;
    }

    let (lines, notices): (Vec<_>, Vec<_>) =
        texts(response).await.into_iter().partition(|text| text.parse::<u32>().is_ok());
    assert_eq!(lines, Vec::from_iter((0..52).map(|target| target.to_string())));
    assert!(matches!(&notices[..], [_, gap] if gap.contains("256 processes")), "{notices:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn drained_target_is_read_or_named() {
    let (server, mut requests) = deployed(2).await;
    server.apply(FleetAction::Drain { name: name("web-1"), why: None, allow_outage: true }).await;
    assert!(!is_member(&server.node.view(), &name("production"), 1).unwrap());

    let response = open(&server, "search=x", Role::Developer).await;
    for _ in 0..2 {
        let (target, request) = tokio::time::timeout(SOON, requests.recv()).await.unwrap().unwrap();
        send(&server, request.ticket, &page("web", [u64::from(target)], false)).await;
    }
    assert_eq!(texts(response).await, ["0", "1"]);

    drop(requests);
    for query in ["", "search=x", "target=web-1"] {
        let notices = texts(open(&server, query, Role::Developer).await).await;
        let is_named = notices.iter().any(|text| text.starts_with("web-1 is not connected"));
        assert!(is_named, "{query}: {notices:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_may_send_only_what_was_asked_of_it_and_only_once() {
    let (server, mut requests) = deployed(1).await;
    let good = page("web", [1], false);
    for bad in [page("web", 0..1000, false), page("other", [1], false)] {
        let response = open(&server, "service=web", Role::Developer).await;
        let ticket = tokio::time::timeout(SOON, requests.recv()).await.unwrap().unwrap().1.ticket;
        assert_eq!(send(&server, ticket ^ 1, &good).await, StatusCode::NOT_FOUND);
        send(&server, ticket, &bad).await;
        assert_eq!(send(&server, ticket, &good).await, StatusCode::NOT_FOUND);
        assert_eq!(
            texts(response).await,
            ["web-0 did not answer, so output is missing; try again with --target web-0"]
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_are_refused_to_viewers_and_to_a_token_with_too_many_readers() {
    let (server, _requests) = deployed(1).await;
    assert_eq!(open(&server, "", Role::Viewer).await.status(), StatusCode::FORBIDDEN);
    let readers =
        futures::future::join_all((0..9).map(|_| open(&server, "follow=true", Role::Developer)))
            .await;
    assert_eq!(readers.iter().filter(|reader| reader.status() == StatusCode::OK).count(), 8);
    assert_eq!(open(&server, "", Role::Admin).await.status(), StatusCode::OK);
}
