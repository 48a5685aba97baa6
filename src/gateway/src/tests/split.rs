//! Tests with two releases of one service: which users reach which release, and what the gateway
//! measures.

mod affinity;
mod floods;
mod names;
mod outcomes;
mod skew;

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    os::unix::fs::MetadataExt,
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};

use http_body_util::{BodyExt, Full};
use hyper::{Request, Response, StatusCode, body::Incoming};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::sleep,
};

use super::{state::FakeServer, support::*};
use crate::GatewayConfig;
use swell_analysis::{Arm, Figures, Limits, Shares, User, Weight};
use swell_pipeline_file::Sticky;
use swell_records::rollout::{PREVIEW_HEADER, Round, Split, SplitPhase, Trial};
use swell_session::Servers;
use swell_values::{
    digest::Digest,
    units::{Millis, Timestamp},
};
use swell_wire::routing::{
    messages::GatewayToServer,
    table::{Instance, RouteTable, ServiceRoute},
    traffic::TrialReport,
};

const USER: &str = "x-user";

/// An address with port 1, on which nothing listens.
fn gone(host: u8) -> SocketAddr {
    ([127, 0, 0, host], 1).into()
}

fn shares(weight: u32, paired: u32) -> Shares {
    Shares { weight: Weight(weight * 10_000), paired: Weight(paired * 10_000) }
}

/// A trial in its first round, with shares in percent.
fn trial(weight: u32, paired: u32) -> Split {
    let round = Round { first: 1, region: None, limits: Limits::default(), warm_up: Millis(0) };
    Split {
        rollout: "r7".parse().unwrap(),
        old: "shop@1".parse().unwrap(),
        new: "shop@2".parse().unwrap(),
        services: ["web".parse().unwrap()].into(),
        secret: Digest::of(b"secret"),
        sticky: Some(Sticky::Header("X-User".into())),
        is_irreversible: false,
        has_fuse: false,
        rounds: 1,
        phase: SplitPhase::Trial(Trial {
            overall: shares(weight, paired),
            regions: BTreeMap::new(),
            round: Some(round),
        }),
    }
}

fn changed(mut split: Split, change: impl FnOnce(&mut Trial)) -> Split {
    let SplitPhase::Trial(trial) = &mut split.phase else { panic!("not on trial") };
    change(trial);
    split
}

fn complete() -> Split {
    Split { phase: SplitPhase::Complete { until: Timestamp(1) }, ..trial(0, 0) }
}

fn withdrawn() -> Split {
    Split { phase: SplitPhase::Withdrawn, ..trial(0, 0) }
}

fn on(target: &str, address: SocketAddr) -> Instance {
    Instance { target: target.parse().unwrap(), ..instance(address, "a") }
}

fn routes(index: u64, split: &Split, old: Vec<Instance>, new: Vec<Instance>) -> RouteTable {
    let releases = BTreeMap::from([(split.old.clone(), old), (split.new.clone(), new)]);
    let route = ServiceRoute {
        version: index,
        releases,
        split: Some(Arc::new(split.clone())),
        ..ServiceRoute::default()
    };
    table(index, vec![(SERVICE.parse().unwrap(), Arc::new(route))])
}

/// The ids of users in `arm`.
fn users(split: &Split, arm: Arm) -> impl Iterator<Item = String> + use<> {
    let salt = split.salt();
    let shares = split.at_gateway("").shares;
    (0..)
        .map(|number: u32| format!("user-{number}"))
        .filter(move |id| shares.arm(User::of(&salt, id.as_bytes())) == arm)
}

fn user(split: &Split, arm: Arm) -> String {
    users(split, arm).next().unwrap()
}

/// Answers with `name`, and fails requests for `/fail`.
async fn release(name: &'static str) -> Upstream {
    Upstream::start(move |request| async move {
        assert!(!request.headers().contains_key(PREVIEW_HEADER));
        let path = request.uri().path().to_owned();
        request.into_body().collect().await.unwrap();
        let mut answer = reply(name);
        match path.as_str() {
            "/fail" => *answer.status_mut() = StatusCode::SERVICE_UNAVAILABLE,
            "/hang" => std::future::pending().await,
            _ => {}
        }
        answer
    })
    .await
}

/// A gateway, and one instance of each release.
struct Scene {
    gateway: Running,
    client: TestClient,
    old: Upstream,
    new: Upstream,
}

impl Scene {
    async fn start(split: &Split) -> Self {
        Self::with(config(), split).await
    }

    async fn with(config: GatewayConfig, split: &Split) -> Self {
        let scene = Self {
            gateway: Running::with(config).await,
            client: client(),
            old: release("old").await,
            new: release("new").await,
        };
        scene.apply(split);
        scene
    }

    fn apply(&self, split: &Split) {
        self.apply_at(split, &[self.old.address], &[self.new.address]);
    }

    fn apply_at(&self, split: &Split, old: &[SocketAddr], new: &[SocketAddr]) {
        let instances = |addresses: &[SocketAddr]| {
            addresses.iter().map(|address| instance(*address, "a")).collect()
        };
        self.apply_instances(split, instances(old), instances(new));
    }

    fn apply_instances(&self, split: &Split, old: Vec<Instance>, new: Vec<Instance>) {
        let table = &self.gateway.table;
        table.apply(&routes(table.state_version().index + 1, split, old, new)).unwrap();
    }

    async fn request(&self, path: &str, fields: &[(&str, &str)]) -> Response<Incoming> {
        let request =
            Request::get(format!("http://{}{path}", self.gateway.address())).header("host", HOST);
        let request =
            fields.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        within("an answer", self.client.request(request.body(Full::default()).unwrap()))
            .await
            .unwrap()
    }

    /// The body of the answer, which names the instance.
    async fn ask(&self, path: &str, fields: &[(&str, &str)]) -> String {
        text(self.request(path, fields).await).await
    }

    async fn serves(&self, user: &str) -> String {
        self.ask("/", &[(USER, user)]).await
    }

    fn report(&self) -> TrialReport {
        self.gateway.table.load().trials().next().unwrap().report()
    }

    /// The new arm's figures.
    fn figures(&self) -> Figures {
        self.report().report.figures(shares(50, 50)).0
    }

    /// The requests and errors of the new arm, and those of all other users.
    fn counts(&self) -> [(u64, u64); 2] {
        <[Figures; 2]>::from(self.report().report.figures(shares(50, 50)))
            .map(|figures| (figures.requests, figures.errors))
    }

    /// Lets twenty users of the new arm fail in a row, while the old release answers.
    async fn fail_new_users(&self, split: &Split) {
        for (failing, other) in users(split, Arm::New).zip(users(split, Arm::Rest)).take(20) {
            assert_eq!(self.ask("/fail", &[(USER, &failing)]).await, "new");
            assert_eq!(self.serves(&other).await, "old");
        }
    }
}

async fn text(response: Response<Incoming>) -> String {
    String::from_utf8_lossy(
        &within("a body", response.into_body().collect()).await.unwrap().to_bytes(),
    )
    .into_owned()
}

#[tokio::test]
async fn each_arm_has_its_own_instances_while_a_round_runs() {
    let split = trial(20, 50);
    let rest = release("rest").await;
    let scene = Scene::start(&split).await;
    let old = vec![on("one", scene.old.address), on("two", rest.address)];
    let new = vec![on("one", scene.new.address)];
    scene.apply_instances(&split, old.clone(), new.clone());
    for (arm, name) in [(Arm::New, "new"), (Arm::Paired, "old"), (Arm::Rest, "rest")] {
        for id in users(&split, arm).take(20) {
            assert_eq!(scene.serves(&id).await, name);
        }
    }
    let paired = user(&split, Arm::Paired);
    scene.apply_instances(&split, old[1..].to_vec(), new.clone());
    assert_eq!(scene.serves(&paired).await, "rest", "an empty pool falls back to its release");
    assert_eq!(scene.counts(), [(20, 0), (41, 0)]);

    scene.apply_instances(&changed(split, |trial| trial.round = None), old, new);
    within("a paired user reaching an unchanged target", async {
        while scene.serves(&paired).await != "rest" {}
    })
    .await;
}

#[tokio::test]
async fn rising_weight_only_moves_users_forward() {
    let scene = Scene::start(&trial(0, 100)).await;
    let mut moved = Vec::new();
    for (weight, expected) in [(0, 0..=0), (10, 3..=20), (50, 35..=65), (100, 100..=100)] {
        scene.apply(&trial(weight, 100));
        let before = std::mem::take(&mut moved);
        for number in 0..100 {
            if scene.serves(&format!("user-{number}")).await == "new" {
                moved.push(number);
            }
        }
        assert!(
            expected.contains(&moved.len()) && before.iter().all(|user| moved.contains(user)),
            "{weight}: {moved:?}"
        );
    }
}

#[tokio::test]
async fn request_without_an_id_is_a_user_of_its_own() {
    let scene = Scene::start(&trial(50, 100)).await;
    for sticky in [Sticky::None, Sticky::Header(USER.into()), Sticky::Cookie("session".into())] {
        scene.apply(&Split { sticky: Some(sticky), ..trial(50, 100) });
        let before = scene.new.hits();
        for _ in 0..100 {
            assert!(!scene.request("/", &[]).await.headers().contains_key("set-cookie"));
        }
        assert!((20..=80).contains(&(scene.new.hits() - before)));
    }
}

#[tokio::test]
async fn gateway_sets_its_cookie_in_both_arms_and_only_during_a_trial() {
    let scene = Scene::start(&Split { sticky: None, ..trial(50, 100) }).await;
    for _ in 0..40 {
        let first = scene.request("/", &[("cookie", "theme=dark")]).await;
        let set = first.headers()["set-cookie"].to_str().unwrap().to_owned();
        let (cookie, attributes) = set.split_once("; ").unwrap();
        assert_eq!(cookie.strip_prefix("swell_user=").unwrap().len(), 32);
        assert_eq!(attributes, "Path=/; HttpOnly; SameSite=Lax");
        let second = scene.request("/", &[("cookie", &format!("theme=dark; {cookie}"))]).await;
        assert!(!second.headers().contains_key("set-cookie"));
        assert_eq!(text(first).await, text(second).await);
    }

    assert!(scene.old.hits() > 0 && scene.new.hits() > 0);
    for ended in [complete(), withdrawn()] {
        scene.apply(&Split { sticky: None, ..ended });
        assert!(!scene.request("/", &[]).await.headers().contains_key("set-cookie"));
    }
}

#[tokio::test]
async fn user_is_known_by_a_cookie_of_the_application() {
    let split = Split { sticky: Some(Sticky::Cookie("session".into())), ..trial(50, 50) };
    let scene = Scene::start(&split).await;
    for (arm, name) in [(Arm::New, "new"), (Arm::Rest, "old")] {
        for id in users(&split, arm).take(10) {
            assert_eq!(scene.ask("/", &[("cookie", &format!("a=b; session={id}"))]).await, name);
        }
    }
}

#[tokio::test]
async fn address_of_a_user_is_the_peer_or_what_a_trusted_balancer_appended() {
    let split = Split { sticky: Some(Sticky::Address), ..trial(50, 50) };
    for trust_forwarded in [false, true] {
        let scene = Scene::with(GatewayConfig { trust_forwarded, ..config() }, &split).await;
        for host in 0..20 {
            let address = if trust_forwarded { [10, 0, 0, host] } else { [127, 0, 0, 1] };
            let is_new = shares(50, 50).arm(User::of(&split.salt(), &address)) == Arm::New;
            let served =
                scene.ask("/", &[("x-forwarded-for", &format!("9.9.9.9, 10.0.0.{host}"))]).await;
            assert_eq!(served, if is_new { "new" } else { "old" });
        }
    }
}

#[tokio::test]
async fn tester_reaches_the_new_release_at_any_weight_and_is_not_counted() {
    let split = trial(0, 100);
    let scene = Scene::start(&split).await;
    let token = split.preview_token().unwrap();
    assert_eq!(scene.ask("/fail", &[(PREVIEW_HEADER, &token)]).await, "new");
    assert_eq!((scene.counts(), scene.gateway.table.meters().recent()), ([(0, 0); 2], vec![]));
    assert_eq!(
        scene.request("/", &[(PREVIEW_HEADER, &token)]).await.headers()["cache-control"],
        "private, no-store"
    );

    for wrong in ["", &token[1..], &"0".repeat(token.len())] {
        assert_eq!(scene.ask("/", &[(PREVIEW_HEADER, wrong)]).await, "old");
    }
    for (new, why) in [(&[][..], "has no instance to preview"), (&[gone(1)], "could be reached")] {
        scene.apply_at(&split, &[scene.old.address], new);
        let refused = scene.request("/", &[(PREVIEW_HEADER, &token)]).await;
        assert!(refused.status() == 503 && text(refused).await.contains(why));
    }

    scene.apply(&withdrawn());
    assert_eq!(
        scene.ask("/", &[(PREVIEW_HEADER, &token)]).await,
        "old",
        "the token ends with the trial"
    );
}

#[tokio::test]
async fn secret_is_neither_shown_nor_readable_by_others() {
    let folder = tempfile::tempdir().unwrap();
    let split = trial(5, 100);
    let scene = Scene::with(
        GatewayConfig { table_file: Some(folder.path().join("routes")), ..config() },
        &split,
    )
    .await;
    let shown: RouteTable = serde_json::from_str(&scene.gateway.admin("/routes").await.1).unwrap();
    assert_eq!(
        shown.services().values().next().unwrap().split.as_deref(),
        Some(&Split { secret: Digest::default(), ..split })
    );

    scene.gateway.stop().await;
    let modes = std::fs::read_dir(folder.path())
        .unwrap()
        .map(|file| file.unwrap().metadata().unwrap().mode() & 0o777);
    assert_eq!(modes.collect::<Vec<_>>(), [0o600; 2]);
}

#[tokio::test]
async fn neither_ejection_nor_retry_reaches_an_idle_release() {
    let scene = Scene::start(&trial(0, 100)).await;
    let old = scene.old.address;
    let new = scene.new.address;
    for (split, old, new) in
        [(trial(0, 100), gone(1), new), (withdrawn(), gone(2), new), (complete(), old, gone(3))]
    {
        scene.apply_at(&split, &[old], &[new]);
        for _ in 0..10 {
            assert_eq!(scene.request("/", &[]).await.status(), 503);
        }
    }
    assert_eq!(scene.old.hits(), 0);
    assert_eq!(scene.new.hits(), 0);
}

#[tokio::test]
async fn arm_is_chosen_before_zone_and_zone_before_region() {
    let split = trial(50, 50);
    let region = release("region").await;
    let scene = Scene::with(GatewayConfig { region: "eu".into(), ..config() }, &split).await;
    let abroad = Instance { region: "us".into(), ..instance(scene.new.address, "a") };
    let old = vec![instance(region.address, "b"), instance(scene.old.address, "a")];
    scene.apply_instances(&split, old.clone(), vec![abroad.clone()]);
    for _ in 0..10 {
        assert_eq!(scene.serves(&user(&split, Arm::New)).await, "new");
        assert_eq!(scene.serves(&user(&split, Arm::Rest)).await, "old");
    }

    scene.apply_instances(&split, old[1..].to_vec(), vec![abroad, instance(region.address, "b")]);
    for _ in 0..10 {
        assert_eq!(scene.serves(&user(&split, Arm::New)).await, "region");
    }
}

#[tokio::test]
async fn gateway_applies_the_weight_of_its_region() {
    let split = changed(trial(0, 0), |trial| {
        trial.regions = [("eu".into(), shares(100, 100)), ("us".into(), shares(0, 0))].into();
        trial.round.as_mut().unwrap().region = Some("eu".into());
    });
    for (region, name, reported, is_watched) in
        [("eu", "new", Some("eu"), true), ("us", "old", Some("us"), false), ("", "old", None, true)]
    {
        let scene = Scene::with(GatewayConfig { region: region.into(), ..config() }, &split).await;
        assert_eq!(scene.serves("ada").await, name);
        let report = scene.report();
        assert_eq!(report.region.as_deref(), reported);
        assert_eq!(report.watched > Millis(0), is_watched);
    }
}

#[tokio::test]
async fn arm_without_instances_is_served_by_the_other_release_and_not_judged() {
    let split = trial(50, 50);
    let scene = Scene::start(&split).await;
    scene.apply_at(&split, &[scene.old.address], &[]);
    assert_eq!(scene.serves(&user(&split, Arm::New)).await, "old");
    scene.apply_at(&split, &[], &[scene.new.address]);
    assert_eq!(scene.serves(&user(&split, Arm::Rest)).await, "new");
    assert_eq!(scene.counts(), [(0, 0); 2], "a cordoned or lost canary has not failed");
}

#[tokio::test]
async fn user_of_an_irreversible_release_never_reaches_the_old_one() {
    let split = Split { is_irreversible: true, ..trial(50, 50) };
    let scene = Scene::start(&split).await;
    for new in [&[][..], &[gone(1)]] {
        scene.apply_at(&split, &[scene.old.address], new);
        assert_eq!(scene.request("/", &[(USER, &user(&split, Arm::New))]).await.status(), 503);
    }
    assert_eq!(scene.old.hits(), 0);
    assert_eq!(scene.counts()[0], (1, 1));
}

#[tokio::test]
async fn retry_saves_the_request_but_does_not_hide_the_failure() {
    let split = trial(50, 50);
    let scene = Scene::start(&split).await;
    let id = user(&split, Arm::New);
    let new = vec![instance(gone(1), "a"), instance(scene.new.address, "b")];
    scene.apply_instances(&split, vec![instance(scene.old.address, "a")], new);
    assert_eq!(scene.serves(&id).await, "new");
    assert_eq!(scene.counts(), [(1, 1), (0, 0)]);
    scene.apply_at(&split, &[scene.old.address], &[gone(1), gone(2)]);
    for _ in 0..10 {
        assert_eq!(scene.serves(&id).await, "old");
    }
    assert_eq!(scene.counts(), [(11, 11), (0, 0)], "also once the new instances are ejected");
}

#[tokio::test]
async fn fuse_takes_all_users_from_a_broken_release_until_its_trial_ends() {
    let split = changed(Split { has_fuse: true, ..trial(50, 50) }, |trial| trial.round = None);
    let scene = Scene::start(&split).await;
    let id = user(&split, Arm::New);
    scene.fail_new_users(&split).await;
    assert_eq!(scene.serves(&id).await, "old");
    assert_eq!(scene.ask("/", &[(PREVIEW_HEADER, &split.preview_token().unwrap())]).await, "new");

    let (_, metrics) = scene.gateway.admin("/metrics").await;
    for (gauge, value) in [("fuse_blown", "1"), ("split_weight", "0.5")] {
        assert!(
            metrics.contains(&format!(
                "swell_gateway_{gauge}{{service=\"{SERVICE}\",release=\"shop@2\"}} {value}\n"
            )),
            "{metrics}"
        );
    }

    scene.apply(&Split { has_fuse: true, ..trial(100, 100) });
    assert_eq!(scene.serves(&id).await.as_str(), "old");
    assert_eq!(scene.counts(), [(0, 0); 2]);
    scene.apply(&Split { rollout: "r8".parse().unwrap(), ..split });
    assert_eq!(scene.serves(&id).await, "new");
}

#[tokio::test]
async fn split_without_a_fuse_keeps_its_users() {
    let split = trial(50, 50);
    let scene = Scene::start(&split).await;
    scene.fail_new_users(&split).await;
    assert_eq!(scene.serves(&user(&split, Arm::New)).await, "new");
}

#[tokio::test]
async fn totals_last_for_a_bake_and_marks_for_a_round() {
    let scene = Scene::start(&withdrawn()).await;
    assert_eq!(scene.serves("ada").await, "old");
    let split = trial(50, 50);
    scene.apply(&split);
    scene.ask("/fail", &[(USER, &user(&split, Arm::New))]).await;

    let marks =
        || serde_json::to_value(scene.report().report).unwrap()["marks"].as_array().unwrap().len();
    scene.apply(&split);
    assert_eq!(scene.counts()[0], (1, 1));
    assert_eq!(marks(), 1);

    scene.apply(&Split { rounds: 2, ..split.clone() });
    assert_eq!(scene.counts()[0], (1, 1));
    assert_eq!(marks(), 0);
    assert_eq!(scene.report().round, 2);
    scene.apply(&changed(Split { rounds: 3, ..split }, |trial| {
        trial.round.as_mut().unwrap().first = 3
    }));
    assert_eq!(scene.counts()[0], (0, 0));
    assert_eq!(
        scene.report().report.figures(shares(100, 100)).1.requests,
        1,
        "the baseline is the old release's past"
    );
}

#[tokio::test]
async fn abandoned_request_counts_with_its_latency_in_the_bake_that_routed_it() {
    let scene = Scene::start(&trial(100, 100)).await;
    let hang = async || {
        let hits = scene.new.hits();
        let mut stream = TcpStream::connect(scene.gateway.address()).await.unwrap();
        stream
            .write_all(format!("GET /hang HTTP/1.1\r\nhost: {HOST}\r\n\r\n").as_bytes())
            .await
            .unwrap();
        until("the request arriving", || scene.new.hits.load(SeqCst) > hits).await;
        stream
    };

    let earlier = hang().await;
    scene.apply(&changed(trial(100, 100), |trial| trial.round.as_mut().unwrap().first = 2));
    let later = hang().await;
    sleep(Duration::from_millis(100)).await;
    drop((earlier, later));
    until("both requests ending", || {
        scene.gateway.table.meters().recent().iter().any(|recent| recent.totals.requests == 2)
    })
    .await;
    until("the request being recorded", || scene.figures().requests > 0).await;
    let Figures { requests, errors, p50_us, .. } = scene.figures();
    assert!((requests, errors) == (1, 0) && p50_us > Some(90_000), "{:?}", scene.figures());
}

#[tokio::test]
async fn slow_upload_does_not_count_as_latency() {
    let scene = Scene::start(&trial(100, 100)).await;
    let mut stream = TcpStream::connect(scene.gateway.address()).await.unwrap();
    stream
        .write_all(
            format!("POST / HTTP/1.1\r\nhost: {HOST}\r\ncontent-length: 2\r\n\r\na").as_bytes(),
        )
        .await
        .unwrap();
    sleep(Duration::from_secs(3)).await;
    stream.write_all(b"b").await.unwrap();
    until("the request being recorded", || scene.figures().requests == 1).await;
    assert!(scene.figures().p50_us.unwrap() < 2_000_000, "{:?}", scene.figures());
}

#[tokio::test]
async fn answer_that_breaks_off_is_a_failure() {
    let scene = Scene::start(&trial(100, 100)).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    scene.apply_at(&trial(100, 100), &[], &[listener.local_addr().unwrap()]);
    let instance = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        assert!(stream.read(&mut [0; 4096]).await.unwrap() > 0);
        stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 8\r\n\r\nhalf").await.unwrap();
    };
    tokio::join!(scene.gateway.raw(format!("GET / HTTP/1.1\r\nhost: {HOST}\r\n\r\n")), instance);
    assert_eq!(scene.counts()[0], (1, 1));
}

#[tokio::test]
async fn servers_hear_of_every_trial_of_a_blown_fuse_and_of_recent_traffic() {
    let (server, address) = FakeServer::start().await;
    let servers = Some(Servers::local(vec![address.to_string()], "secret").unwrap());
    let split = Split { has_fuse: true, ..trial(50, 50) };
    let between_rounds = changed(split.clone(), |trial| trial.round = None);
    let scene =
        Scene::with(GatewayConfig { servers, region: "eu".into(), ..config() }, &between_rounds)
            .await;
    let (mut session, hello) = server.session().await;
    assert_eq!(hello.region, "eu");
    let quiet = TrialReport {
        service: SERVICE.parse().unwrap(),
        rollout: split.rollout,
        round: 1,
        region: None,
        watched: Millis(0),
        is_fuse_blown: false,
        assets: Default::default(),
        report: Default::default(),
    };
    assert_eq!(session.next().await, GatewayToServer::Trials(vec![quiet]));

    scene.apply(&split);
    scene.fail_new_users(&split).await;
    let mut blown = None;
    let mut recent = Vec::new();
    let expected = [("shop@1".to_owned(), 20, 0), ("shop@2".to_owned(), 20, 20)];
    let listen = async {
        while blown.is_none() || recent != expected {
            match session.next().await {
                GatewayToServer::Trials(trials) => {
                    blown = trials.into_iter().find(|trial| trial.is_fuse_blown)
                }
                GatewayToServer::Recent(all) => {
                    recent = all
                        .iter()
                        .map(|one| {
                            (
                                one.release.as_ref().unwrap().to_string(),
                                one.totals.requests,
                                one.totals.errors,
                            )
                        })
                        .collect();
                }
                _ => {}
            }
        }
    };
    within("the reports", listen).await;
    let blown = blown.unwrap();
    assert!(
        blown.watched > Millis(0) && blown.report.figures(shares(50, 50)).0.errors == 20,
        "{blown:?}"
    );
    scene.apply(&withdrawn());
    assert_eq!(scene.gateway.table.load().trials().count(), 0);
}
