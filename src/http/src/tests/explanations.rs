//! Tests how the API explains builds, rollouts and deployments that did not run straight through.

use serde_json::json;

use super::{
    rollouts::{carry_out, fleet_with, healthy, next_origin, push, release, start_or_reject},
    *,
};
use crate::reads::waits::Waits;
use swell_api::rollout::wait::RolloutWait;
use swell_records::{
    build::{ATTEMPTS_MAX, AttemptEnd, Build, BuildAction, LossReason, Resources},
    fleet::{
        FleetAction, TargetInfo,
        observation::{AssignedBy, Progress, Report, TargetFailure, TargetReports},
    },
    gate::Gate,
    rollout::{Rollout, RolloutAction, Verdict, WaitReason},
    tables::{ReadTables as _, key},
};
use swell_rules::testing::{FILE, evidence, info, lost};
use swell_values::{ids::RolloutId, testing::name, units::Millis};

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
async fn wait_for_an_earlier_attempt_is_not_given_again() {
    let server = queued_build().await;
    let first = server.node.view();
    let more = Resources { cpu_millis: 64_000, ..Resources::asked_by(&Default::default()) };
    end_attempt(&server, 1, AttemptEnd::Lost(LossReason::NeedsMore(more))).await;
    let asked = [first, server.node.view()]
        .map(|view| (view.get::<Build>(&key(1_u64)).unwrap().unwrap(), view));
    // Ask twice in quick succession, while the first result is still cached.
    let waits = Waits::new(server.sessions.clone());
    let [before, after] = asked.map(|(build, view)| waits.of_builds(&view, &[build]).unwrap());
    assert_ne!(before[&BuildId(1)], after[&BuildId(1)]);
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
    assert!(
        why["build"]["attempts"][0]["failure"]["hint"].as_str().unwrap().contains("is retried"),
        "{why}"
    );
}

/// A server whose only target runs `shop@1`, with the rollout `r2` of `shop@2` begun.
async fn second_deploy() -> Server {
    let server = fleet_with(Options::default(), 1).await;
    let wanted = json!({ "pipeline": "shop", "environment": "production" });
    release(&server, 1).await;
    server.done("/v1/rollouts", wanted.clone()).await;
    carry_out(&server, "r1").await;
    release(&server, 2).await;
    server.done("/v1/rollouts", wanted).await;
    start_or_reject(&server, "r2").await;
    server
}

async fn report_failure(server: &Server, release: &str, step: AssignedBy, hint: &str) {
    let failure = TargetFailure {
        service: None,
        missing_data: None,
        reason: "it does not start".to_owned(),
        hint: hint.to_owned(),
        exit: None,
        probe: None,
        output: String::new(),
        output_blob: None,
    };

    let report = Report {
        assigned_by: Some(step),
        progress: Progress::Failed,
        serving: false,
        failure: Some(failure),
        ..healthy(RolloutId(2), &release.parse().unwrap())
    };
    let reports = TargetReports { target: 0, origin: next_origin(0), reports: vec![report] };
    server.apply(FleetAction::RecordReports { targets: vec![reports] }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rollout_that_could_not_go_back_names_the_targets_and_their_way_out() {
    for (is_reported, hint) in [(true, "free some space"), (false, "swell logs shop")] {
        let server = second_deploy().await;
        let rollout = RolloutId(2);
        let gate = Gate::Convergence;
        let verdict = Verdict::Fail;
        server
            .apply(RolloutAction::AssignTargets {
                rollout,
                targets: [0].into(),
                left_out: Default::default(),
            })
            .await;

        report_failure(&server, "shop@2", AssignedBy::Change(rollout), "correct the release").await;
        server
            .apply(RolloutAction::RecordVerdict {
                rollout,
                wave: 0,
                step: 0,
                gate,
                verdict,
                evidence: evidence(verdict),
            })
            .await;

        server.apply(RolloutAction::RevertTargets { rollout, targets: [0].into() }).await;
        if is_reported {
            report_failure(&server, "shop@1", AssignedBy::Revert(rollout), hint).await;
        }

        let elapsed = Millis::from_secs(86_400);
        server
            .apply(RolloutAction::RecordElapsed {
                rollout,
                wave: 0,
                step: 0,
                clock_starts: 2,
                elapsed,
            })
            .await;

        server
            .apply(RolloutAction::FinishRollback { rollout, unreachable: Default::default() })
            .await;
        let (_, why) = server.get("/v1/why/r2").await;
        let summary = why["summary"].as_str().unwrap();
        assert!(
            summary.starts_with("r2 is failed: web-0 could not go back")
                && summary.contains("reason of the rollback: 1 targets failed"),
            "{summary}"
        );
        assert!(why["hint"].as_str().unwrap().contains(hint), "{}", why["hint"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deployment_with_an_open_deploy_shows_the_release_that_a_rollback_takes() {
    let server = second_deploy().await;
    let (_, deployments) = server.get("/v1/deployments").await;
    let rollback = server.done("/v1/rollbacks", json!({ "pipeline": "shop" })).await;
    assert_eq!(
        (&deployments["items"][0]["former"], &rollback["release"]),
        (&json!("shop@1"), &json!("shop@1"))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn request_that_read_a_rollout_before_its_pause_leaves_no_old_wait_behind() {
    let server = second_deploy().await;
    let id = RolloutId(2);
    let waits = Waits::new(server.sessions.clone());
    let before = Rollout::load(&server.node.view(), id).unwrap().unwrap();
    server.done("/v1/rollouts/r2/pause", json!({})).await;
    let view = server.node.view();
    waits.of_rollout(&view, &before).unwrap();
    let paused = Rollout::load(&view, id).unwrap().unwrap();
    let wait = waits.of_rollout(&view, &paused).unwrap();
    assert!(matches!(wait, Some(RolloutWait::Reason(WaitReason::Paused { .. }))), "{wait:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn deployments_of_a_pipeline_are_listed_without_reading_those_of_others() {
    let server = fleet_with(Options::default(), 1).await;
    server
        .done("/v1/environments", json!({ "name": "staging", "selector": { "tier": "staging" } }))
        .await;

    let labels = [("tier".to_owned(), "staging".to_owned())].into();
    server.apply(FleetAction::Join { info: TargetInfo { labels, ..info(90) } }).await;
    release(&server, 1).await;
    server.pipeline("store").await;

    let path = format!("/v1/pipelines/store/artifacts?commit={:040x}&file_bytes={}", 1, FILE.len());
    let body = [FILE.as_bytes(), &packed(server.dir.path(), "store")].concat();
    answer(server.request(Method::POST, &path, Role::Developer).body(body)).await;
    for (pipeline, environment) in
        [("shop", "production"), ("shop", "staging"), ("store", "staging")]
    {
        server
            .done("/v1/rollouts", json!({ "pipeline": pipeline, "environment": environment }))
            .await;
    }

    let (_, first) = server.get("/v1/deployments?pipeline=shop&limit=1").await;
    assert_eq!(
        (&first["items"][0]["environment"], &first["next"]),
        (&json!("production"), &json!("production/shop"))
    );

    let (_, last) =
        server.get("/v1/deployments?pipeline=shop&limit=1&cursor=production/shop").await;
    assert_eq!(
        (&last["items"][0]["environment"], &last["next"]),
        (&json!("staging"), &Value::Null)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn plan_that_the_policy_gives_a_first_wave_is_called_a_canary() {
    let server = fleet_with(Options::default(), 3).await;
    server.done("/v1/environments", json!({ "name": "strict", "max_first_wave": "1" })).await;
    let file = FILE
        .replace("production", "strict")
        .replace("waves = [1, \"50%\", \"100%\"]", "strategy = \"rolling\"");
    let (status, build) = push(&server, 1, &file, packed(server.dir.path(), "release 1")).await;
    assert_eq!(status, StatusCode::CREATED, "{build}");
    let plan =
        server.done("/v1/plans", json!({ "pipeline": "shop", "environment": "strict" })).await;
    assert_eq!(
        (&plan["waves"][0]["targets"]["count"], &plan["settings"]["strategy"]),
        (&json!(1), &json!("canary"))
    );
}
