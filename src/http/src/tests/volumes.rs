//! Volumes: who sees them, and the requests that take snapshots, restore and move.

use serde_json::json;

use super::{
    rollouts::{carry_out, fleet_with, healthy, next_origin, push},
    *,
};
use swell_records::{
    data::{DataAction, JobReport, Method as Consistency, Volume, VolumeId},
    fleet::{
        FleetAction,
        observation::{InstanceObserved, InstanceState, Report, TargetReports},
    },
    tables::{ReadTables as _, Scan},
};
use swell_values::{digest::Digest, testing::name, units::Millis};

const FILE: &str = r#"
[service.web]
command = ["bin/web"]
data = ["rows"]
instances = 1
[deploy.production]
waves = ["100%"]
"#;

/// Two targets. One of them runs `shop`, whose volume has its first snapshot.
struct Shop {
    server: Server,
    path: String,
}

impl Shop {
    async fn open() -> Self {
        let server = fleet_with(Options::default(), 2).await;
        push(&server, 1, FILE, packed(server.dir.path(), "shop")).await;
        let deploy = json!({ "pipeline": "shop", "environment": "production" });
        server.done("/v1/rollouts", deploy).await;
        carry_out(&server, "r1").await;
        report_serving(&server).await;
        // Any change of the placement notes that the directories exist, which makes the volume due.
        let scale = json!({ "pipeline": "shop", "instances": { "web": 1 } });
        server.done("/v1/environments/production/scale", scale).await;
        server.apply(DataAction::Advance { deployment: name("shop/production") }).await;

        let mut shop = Self { server, path: String::new() };
        shop.path = format!("/v1/volumes/shop/production/{}", shop.record().id);
        shop.store_snapshot().await;
        shop
    }

    fn record(&self) -> Volume {
        self.server.node.view().scan::<Volume>(&Scan::all(), 1).unwrap().remove(0)
    }

    /// Ends the volume's job, as its agent would.
    async fn store_snapshot(&self) {
        let volume = self.record();
        let report = JobReport::Stored {
            root: root(),
            bytes: 2048,
            method: Consistency::Frozen,
            age: Millis(0),
            pause: Millis(300),
            wal_start: None,
        };
        let job = volume.job.as_ref().unwrap().number;
        let action = DataAction::Report { volume: volume.volume_key(), job, report };
        let agent = Principal::new(Role::Agent, volume.home.name.as_str());
        self.server.node.propose(Proposal::new(action, agent)).await.unwrap();
    }

    async fn shown(&self) -> Value {
        self.server.get(&self.path).await.1
    }

    async fn post(&self, operation: &str, body: Value) -> (StatusCode, Value) {
        self.server.post(&format!("{}/{operation}", self.path), body).await
    }

    fn other_target(&self) -> String {
        swell_rules::testing::info(1 - self.record().home.index).name.to_string()
    }
}

fn root() -> Digest {
    Digest::of(b"the rows")
}

/// Reports that the instance serves from its data, on the target that it is bound to.
async fn report_serving(server: &Server) {
    let id = name("shop/production");
    let deployment = swell_records::rollout::Deployment::load(&server.node.view(), &id).unwrap();
    let target = deployment.placement.data[&name("web")].owners().min().unwrap();
    let instance = InstanceObserved {
        service: name("web"),
        release: name("shop@1"),
        environment: name("production"),
        ports: Default::default(),
        state: InstanceState::Serving,
        restarts: 0,
        has_data: true,
        fails_probe: false,
        is_stalled: false,
        warnings: Vec::new(),
    };
    let report = Report { instances: vec![instance], ..healthy(name("r1"), &name("shop@1")) };
    let reports = TargetReports { target, origin: next_origin(target), reports: vec![report] };
    server.apply(FleetAction::RecordReports { targets: vec![reports] }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn viewer_sees_snapshots_without_their_digests_and_can_change_nothing() {
    let shop = Shop::open().await;
    let shown = shop.shown().await;
    assert_eq!(shown["snapshots"][0]["size_bytes"], 2048);
    assert!(!shown.to_string().contains(&root().hex()), "{shown}");
    let (_, deployments) = shop.server.get("/v1/deployments").await;
    let safety = &deployments["items"][0]["data"];
    assert_eq!(safety["saved_until"], shown["newest"]["at"]);
    assert_eq!(safety["safe_until"], Value::Null);

    let before = shop.record();
    let to = json!({ "to": shop.other_target() });
    for (method, operation, body) in [
        (Method::POST, "snapshots", json!({})),
        (Method::DELETE, "snapshots", json!({})),
        (Method::DELETE, "snapshots/1", json!({})),
        (Method::POST, "restores", json!({})),
        (Method::POST, "restores?dry_run=true", json!({})),
        (Method::POST, "moves", to.clone()),
        (Method::POST, "moves?dry_run=true", to),
        (Method::POST, "cancel", json!({})),
    ] {
        let path = format!("{}/{operation}", shop.path);
        let request = shop.server.request(method, &path, Role::Viewer).json(&body);
        assert_eq!(answer(request).await.0, StatusCode::FORBIDDEN, "{operation}");
    }
    assert_eq!(shop.record(), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn orphaned_volume_is_for_administrators_only_and_lists_have_pages() {
    let shop = Shop::open().await;
    let orphan = Volume { id: VolumeId(1), is_orphaned: true, ..shop.record() };
    shop.server.apply(DataAction::Adopt(Box::new(orphan))).await;
    let path = "/v1/volumes/shop/production/0000000000000001";
    let as_admin =
        async |path: &str| answer(shop.server.request(Method::GET, path, Role::Admin)).await;

    assert_eq!(as_admin(path).await.0, StatusCode::OK);
    assert_eq!(shop.server.get(path).await, shop.server.get(&path.replace("01", "02")).await);
    for list in ["/v1/volumes?limit=1", "/v1/volumes?limit=1&pipeline=shop"] {
        let (_, seen) = shop.server.get(list).await;
        assert_eq!(seen["items"][0]["orphaned"], false);
        assert_eq!(seen["next"], Value::Null);

        let (_, first) = as_admin(list).await;
        assert_eq!(first["items"][0]["orphaned"], true);
        let (_, second) =
            as_admin(&format!("{list}&cursor={}", first["next"].as_str().unwrap())).await;
        assert_eq!(second["items"], seen["items"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn requested_snapshot_has_the_announced_number_and_can_be_removed() {
    let shop = Shop::open().await;
    let first = shop.shown().await["newest"]["number"].clone();
    let number = shop.post("snapshots", json!({})).await.1["number"].clone();
    assert_eq!(shop.shown().await["taking"], number);
    shop.store_snapshot().await;
    assert_eq!(shop.shown().await["snapshots"][0]["number"], number);

    let path = format!("{}/snapshots/{number}?why=test", shop.path);
    let (_, left) = answer(shop.server.request(Method::DELETE, &path, Role::Admin)).await;
    assert_eq!(left["remaining"], json!([first]));
}

#[tokio::test(flavor = "multi_thread")]
async fn dry_run_of_a_restore_says_what_it_gives_up_and_changes_nothing() {
    let shop = Shop::open().await;
    let before = shop.record();
    // No command has a time as late as this one.
    tokio::time::sleep(Duration::from_millis(20)).await;
    let now = json!({ "at": shop.server.node.now().0 });
    let (_, tried) = shop.post("restores?dry_run=true", now).await;

    assert_eq!(tried["plan"]["moment"], before.snapshots[0].at.0, "{tried}");
    let codes =
        Vec::from_iter(tried["consequences"].as_array().unwrap().iter().map(|it| &it["code"]));
    assert_eq!(codes, ["given_up", "saved", "stops", "release"]);
    assert_eq!(shop.record(), before);

    let (status, refusal) = shop.post("restores", json!({ "undo": true, "snapshot": 1 })).await;
    assert_problem(status, &refusal, "invalid");
}

#[tokio::test(flavor = "multi_thread")]
async fn transfer_is_shown_with_its_deployment_until_it_is_canceled() {
    let shop = Shop::open().await;
    for (operation, kind) in [("restores", "restore"), ("moves", "move")] {
        let (_, begun) = shop.post(operation, json!({ "to": shop.other_target() })).await;
        assert_eq!(begun["transfer"]["kind"], kind, "{begun}");
        let (_, deployments) = shop.server.get("/v1/deployments").await;
        assert_eq!(deployments["items"][0]["data"]["transfer"], begun["transfer"]);

        let (_, canceled) = shop.post("cancel", json!({})).await;
        assert_eq!(canceled["transfer"]["stage"], "failed", "{canceled}");
        let (_, deployments) = shop.server.get("/v1/deployments").await;
        assert_eq!(deployments["items"][0]["data"]["transfer"], Value::Null);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn removal_of_a_target_names_the_age_of_its_newest_snapshot() {
    let shop = Shop::open().await;
    let target = format!("/v1/targets/{}", shop.record().home.name);
    shop.server.done(&format!("{target}/cordon"), json!({ "why": "old" })).await;
    let disconnected = [shop.record().home.index].into();
    let connected = Default::default();
    shop.server.apply(FleetAction::RecordPresence { server: 1, connected, disconnected }).await;
    let request =
        shop.server.request(Method::DELETE, &format!("{target}?dry_run=true"), Role::Admin);
    let impact = answer(request).await.1.to_string();
    assert!(impact.contains("its newest snapshot is "), "{impact}");
    assert!(impact.contains("`swell data restore shop -e production --to TARGET`"), "{impact}");
}
