//! What the API says about builds, rollouts and deployments that did not take the straight way.

use serde_json::json;

use super::{rollouts::fleet_with, *};
use swell_model::{
    apply::testing::{lost, name},
    build::{ATTEMPTS_MAX, AttemptEnd, LossReason, Resources},
    command::{BuildAction, FleetAction},
};

/// A server with the runner `r1` and the queued build `b1`.
async fn queued_build() -> Server {
    let server = fleet_with(Options::default(), 0).await;
    let resources = Resources::asked_by(&Default::default());
    server.apply(FleetAction::RegisterRunner { name: name("r1"), info: resources.into() }).await;
    server.done("/v1/builds", json!({ "pipeline": "shop", "commit": "1".repeat(40) })).await;
    server
}

async fn end_attempt(server: &Server, attempt: u32, end: AttemptEnd) {
    server.apply(BuildAction::Assign { build: BuildId(1), runner: name("r1") }).await;
    server.apply(BuildAction::EndAttempt { build: BuildId(1), attempt, end, log: None }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn build_that_is_queued_again_is_explained_by_its_wait() {
    let server = queued_build().await;
    let more = Resources { cpu_millis: 64_000, ..Resources::asked_by(&Default::default()) };
    end_attempt(&server, 1, AttemptEnd::Lost(LossReason::NeedsMore(more))).await;
    let (_, why) = server.get("/v1/why/b1").await;
    assert!(why["summary"].as_str().unwrap().starts_with("b1 is queued: a larger runner"), "{why}");
    assert_eq!(why["hint"], Value::Null);
    let hint = why["build"]["attempts"][0]["failure"]["hint"].as_str().unwrap();
    assert!(hint.contains("queued again with what it asks for"), "{hint}");
}

#[tokio::test(flavor = "multi_thread")]
async fn build_that_is_canceled_after_a_lost_attempt_is_not_explained_by_the_loss() {
    let server = queued_build().await;
    end_attempt(&server, 1, lost()).await;
    server.done("/v1/builds/b1/cancel", json!({})).await;
    let (_, why) = server.get("/v1/why/b1").await;
    assert_eq!((&why["summary"], &why["hint"]), (&json!("b1 is canceled"), &Value::Null));
    assert_eq!(why["build"]["attempts"][0]["failure"]["hint"], "", "nothing is retried");
}

#[tokio::test(flavor = "multi_thread")]
async fn exhausted_build_says_how_to_retry_it() {
    let server = queued_build().await;
    for attempt in 1..=ATTEMPTS_MAX as u32 {
        end_attempt(&server, attempt, lost()).await;
    }
    let (_, why) = server.get("/v1/why/b1").await;
    assert!(why["summary"].as_str().unwrap().contains("on every attempt"), "{why}");
    assert!(why["hint"].as_str().unwrap().contains("`swell retry b1`"), "{why}");
    assert!(why["build"]["attempts"][0]["failure"]["hint"].as_str().unwrap().contains("is retried"), "{why}");
}
