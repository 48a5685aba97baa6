//! Tests the endpoints that summarize many resources: the overview, the fleet map, changes, and
//! what ran at a past time.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::json;

use super::{
    rollouts::{carry_out, fleet_with, pass_step, release, start_or_reject},
    traffic::second_release,
    *,
};
use swell_records::{
    fleet::FleetAction,
    rollout::{Rollout, RolloutAction},
};
use swell_values::service::ServedServices;

/// The field `name` of each item of a list.
fn each(list: &Value, name: &str) -> Vec<Value> {
    list.as_array().unwrap().iter().map(|item| item[name].clone()).collect()
}

/// Waits until `shown` returns `expected` for the response at `path`. A summary may be cached for a
/// moment.
async fn until(server: &Server, path: &str, shown: impl Fn(&Value) -> Value, expected: Value) {
    let deadline = tokio::time::Instant::now() + SOON;
    loop {
        let found = shown(&server.get(path).await.1);
        if found == expected || tokio::time::Instant::now() > deadline {
            return assert_eq!(found, expected, "{path}");
        }
    }
}

async fn conditions_become(server: &Server, expected: Value) {
    until(
        server,
        "/v1/overview",
        |overview| each(&overview["conditions"], "summary").into(),
        expected,
    )
    .await;
}

fn away(targets: impl IntoIterator<Item = u32>) -> FleetAction {
    FleetAction::RecordPresence {
        server: 1,
        connected: Default::default(),
        disconnected: targets.into_iter().collect(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn overview_lists_what_needs_a_person_now_and_forgets_what_was_mended() {
    let server = second_release().await;
    start_or_reject(&server, "r2").await;
    pass_step(&server, "r2").await;
    conditions_become(&server, json!([])).await;
    server.done("/v1/rollouts/r2/pause", json!({ "why": "lunch" })).await;

    let paused = "The rollout of shop@2 to production needs a decision";
    server.apply(away([1])).await;
    conditions_become(&server, json!(["web-1 is unreachable", paused])).await;
    server.apply(away([0])).await;

    let unknown = "Service web of shop in production is on unreachable targets only";
    conditions_become(&server, json!([unknown, "web-0, web-1 are unreachable", paused])).await;
    assert_eq!(server.get("/v1/overview").await.1["rollouts"][0]["next_step"], Value::Null);
    server
        .apply(FleetAction::RecordPresence {
            server: 1,
            connected: [0, 1].into(),
            disconnected: Default::default(),
        })
        .await;
    server.done("/v1/rollouts/r2/resume", json!({})).await;
    conditions_become(&server, json!([])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn overview_is_paged_and_filtered_by_name() {
    let server = second_release().await;
    for name in ["blog", "shop-admin", "wiki"] {
        server.pipeline(name).await;
    }

    let page = |overview: &Value| {
        json!([
            each(&overview["pipelines"], "name"),
            overview["next"],
            overview["pipeline_count"],
            overview["rollout_count"]
        ])
    };

    until(&server, "/v1/overview?limit=2", page, json!([["blog", "shop"], "shop", 4, 1])).await;
    until(
        &server,
        "/v1/overview?limit=2&cursor=shop",
        page,
        json!([["shop-admin", "wiki"], null, 4, 1]),
    )
    .await;

    until(
        &server,
        "/v1/overview?search=HOP&limit=1&cursor=shop",
        page,
        json!([["shop-admin"], null, 2, 1]),
    )
    .await;
    until(&server, "/v1/overview?pipeline=wiki", page, json!([["wiki"], null, 1, 0])).await;

    let shop = server.get("/v1/overview?pipeline=shop").await.1["pipelines"][0].clone();
    assert_eq!(
        (&shop["last_build"]["release"], &shop["deployments"][0]["stable"]),
        (&json!("shop@2"), &json!("shop@1"))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn map_has_a_byte_for_each_target_and_sends_only_chunks_that_changed() {
    let server = fleet_with(Options::default(), 4).await;
    let cells = |map: &Value| {
        json!(STANDARD.decode(map["chunks"][0]["cells"].as_str().unwrap()).unwrap()[..5])
    };
    until(&server, "/v1/fleet/map", cells, json!([1, 1, 1, 1, 0])).await;
    release(&server, 1).await;
    server.done("/v1/rollouts", json!({ "pipeline": "shop", "environment": "production" })).await;
    carry_out(&server, "r1").await;
    server.apply(away([1])).await;
    server.done("/v1/targets/web-2/cordon", json!({ "why": "disk" })).await;
    until(&server, "/v1/fleet/map", cells, json!([2, 5, 6, 2, 0])).await;
    until(&server, "/v1/fleet/map?pipeline=shop", cells, json!([8 + 2, 8 + 5, 8 + 6, 8 + 2, 0]))
        .await;

    let map = server.get("/v1/fleet/map?pipeline=shop").await.1;
    let layout = server.get("/v1/fleet/layout").await.1;
    assert_eq!((&map["releases"], &map["layout"]), (&json!(["shop@1"]), &layout["tag"]));
    assert_eq!(each(&layout["zones"], "count").iter().filter_map(Value::as_u64).sum::<u64>(), 4);
    let known = format!(
        "/v1/fleet/map?pipeline=shop&known=00.{}",
        map["chunks"][0]["tag"].as_str().unwrap()
    );
    assert_eq!(server.get(&known).await.1["chunks"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn targets_are_found_by_index_and_by_the_start_of_their_names() {
    let server = fleet_with(Options::default(), 12).await;
    let found = async |query: &str| {
        let page = server.get(&format!("/v1/targets?{query}")).await.1;
        json!([each(&page["items"], "name"), page["next"]])
    };
    assert_eq!(found("index=7").await, json!([["web-7"], null]));
    assert_eq!(found("prefix=web-1&limit=2").await, json!([["web-1", "web-10"], "web-10"]));
    assert_eq!(found("prefix=web-1&limit=2&cursor=web-10").await, json!([["web-11"], null]));
    assert_eq!(found("prefix=db").await, json!([[], null]));
}

/// A time after every event so far, and before every later one.
async fn moment(server: &Server) -> u64 {
    let last = async || {
        server.get("/v1/events?order=newest&limit=1").await.1["items"][0]["at"].as_u64().unwrap()
    };
    let at = last().await;
    while last().await == at {
        server.pipeline(&format!("p{}", server.node.view().applied())).await;
    }
    at
}

#[tokio::test(flavor = "multi_thread")]
async fn placements_say_what_ran_at_a_past_time() {
    let server = fleet_with(Options::default(), 2).await;
    let wanted = json!({ "pipeline": "shop", "environment": "production" });
    release(&server, 1).await;
    let before_all = moment(&server).await;
    server.done("/v1/rollouts", wanted.clone()).await;
    carry_out(&server, "r1").await;

    let settled = moment(&server).await;
    release(&server, 2).await;
    server.done("/v1/rollouts", wanted).await;
    start_or_reject(&server, "r2").await;

    let first_wave = moment(&server).await;
    while server.get("/v1/rollouts/r2").await.1["wave"] == 1 {
        pass_step(&server, "r2").await;
    }

    let second_wave = moment(&server).await;
    while server.get("/v1/rollouts/r2").await.1["ended"] == false {
        pass_step(&server, "r2").await;
    }

    let deployed = moment(&server).await;
    let ran = async |at: u64| {
        each(
            &server.get(&format!("/v1/placements?at={at}&pipeline=shop")).await.1["items"],
            "summary",
        )
    };
    assert_eq!(ran(before_all).await, [""; 0]);
    assert_eq!(ran(settled).await, ["shop@1"]);
    assert_eq!(ran(first_wave).await, ["wave 1 of 2, from shop@1 to shop@2"]);
    assert_eq!(ran(second_wave).await, ["wave 2 of 2, from shop@1 to shop@2"]);
    assert_eq!(ran(deployed).await, ["shop@2"]);

    server.done("/v1/environments/production/undeploy", json!({ "pipeline": "shop" })).await;
    assert_eq!(ran(settled).await, ["shop@1"]);
    assert_eq!(ran(deployed).await, ["shop@2, unless it was undeployed by then"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_come_newest_first_and_are_filtered_by_time_person_and_pipeline() {
    let server = second_release().await;
    let deployed = moment(&server).await;
    start_or_reject(&server, "r2").await;
    server.done("/v1/rollouts/r2/pause", json!({})).await;
    server.done("/v1/environments/production/freeze", json!({ "why": "sale" })).await;

    let changes = async |query: String| {
        each(
            &server.get(&format!("/v1/events?order=newest&only=changes&{query}")).await.1["items"],
            "summary",
        )
    };
    let paused = "The rollout of shop@2 to production was paused";
    assert_eq!(changes("limit=2".into()).await, ["Environment production was frozen", paused]);
    assert_eq!(changes(format!("pipeline=shop&since={}", deployed + 1)).await, [paused]);

    let earlier = [
        "The rollout of shop@2 to production was requested",
        "Release shop@2 is ready",
        "shop@1 was deployed to production",
    ];
    assert_eq!(changes(format!("pipeline=shop&until={deployed}&limit=3")).await, earlier);
    assert_eq!(changes("by=ada&pipeline=shop&limit=2".into()).await, [paused, earlier[0]]);
    assert_eq!(changes("by=grace".into()).await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn rollout_names_the_targets_that_it_waits_for() {
    let server = second_release().await;
    let canary = start_or_reject(&server, "r2").await["waves"][0]["targets"]["names"][0].clone();
    let rollout = Rollout::load(&server.node.view(), "r2".parse().unwrap()).unwrap().unwrap();
    let targets = rollout.plan.waves[0].targets.clone();
    server
        .apply(RolloutAction::AssignTargets {
            rollout: rollout.id,
            targets,
            left_out: Default::default(),
        })
        .await;

    assert_eq!(
        server.get("/v1/rollouts/r2").await.1["slowest"],
        json!([{ "target": canary, "progress": null, "since": null, "problem": null }])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn gateways_are_listed_with_their_presence() {
    let server = Server::start().await;
    for id in ["g1", "g2"] {
        server
            .apply(FleetAction::RegisterGateway {
                id: GatewayId(id.into()),
                name: "edge".into(),
                serves: ServedServices::All,
            })
            .await;
    }
    let listed = server.get("/v1/gateways").await.1;
    assert_eq!(each(&listed["items"], "connected"), [true, false]);
    assert_eq!(listed["items"][0]["serves"], "all environments");
}
