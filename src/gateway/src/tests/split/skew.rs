//! Requests for the assets of another release, and what a cache in front may keep.

use swell_wire::routing::measurement::AssetCounts;

use super::*;

const OLD_ASSET: &str = "/old.3f9c1a.js";
const NEW_ASSET: &str = "/new.7b2e4d.js";
const PUBLIC: &str = "public, max-age=600";

/// Has `/` and the paths that contain `name`, and answers them with the request that it got. Below
/// `/spa/`, it answers other paths with a page. Every response is public.
async fn site(name: &'static str) -> Upstream {
    Upstream::start(move |request| async move {
        let path = request.uri().path();
        let answer = Response::builder().header("cache-control", PUBLIC);
        let answer = match path {
            "/" => answer,
            "/export/3f9c1a.js" if name == "old" => answer.header("content-type", "text/csv"),
            _ if path.contains(name) => answer.header("set-cookie", "session=anonymous"),
            _ if path.starts_with("/spa/") => answer.header("content-type", "text/html"),
            _ if path.starts_with("/locked/") => answer.status(403),
            _ => answer.status(404),
        };
        let body = format!("{name} {} {:?}", request.uri(), request.headers());
        answer.body(reply(body).into_body()).unwrap()
    })
    .await
}

async fn sites(split: &Split) -> Scene {
    let scene = Scene {
        gateway: Running::with(config()).await,
        client: client(),
        old: site("old").await,
        new: site("new").await,
    };
    scene.apply(split);
    scene
}

#[tokio::test]
async fn users_of_each_release_get_the_assets_of_both_and_the_judge_learns_of_it() {
    let split = trial(50, 50);
    let scene = sites(&split).await;
    let of_new = user(&split, Arm::New);
    let of_old = user(&split, Arm::Rest);

    assert!(scene.ask(NEW_ASSET, &[(USER, &of_old)]).await.starts_with("new"));
    assert!(scene.ask(OLD_ASSET, &[(USER, &of_new)]).await.starts_with("old"));
    assert!(scene.ask("/spa/old.3f9c1a.css", &[(USER, &of_new)]).await.starts_with("old"));
    assert_eq!(scene.request("/none.3f9c1a.js", &[(USER, &of_new)]).await.status(), 404);
    assert_eq!(scene.counts(), [(3, 0), (1, 0)], "each request is judged once");

    scene.apply(&trial(60, 60));
    let assets = scene.report().assets;
    assert_eq!(assets.new, AssetCounts { served: 1, fallbacks: 2, missing: 1 });
    assert_eq!(assets.old, AssetCounts { served: 2, fallbacks: 1, missing: 0 });
    let metrics = scene.gateway.admin("/metrics").await.1;
    assert!(metrics.contains(r#"release="shop@2",result="fallback"} 2"#), "{metrics}");
}

#[tokio::test]
async fn release_without_users_is_not_asked() {
    for split in [trial(0, 50), withdrawn()] {
        let scene = sites(&split).await;
        assert_eq!(scene.request(NEW_ASSET, &[]).await.status(), 404);
        assert_eq!(scene.new.hits(), 0);
    }
}

#[tokio::test]
async fn releases_of_a_rolling_deploy_serve_the_assets_of_both() {
    let scene = sites(&complete()).await;
    let current = scene.gateway.table.routes();
    let (key, route) = current.services().first_key_value().unwrap();
    let unsplit = ServiceRoute { split: None, ..ServiceRoute::clone(route) };
    scene.gateway.table.apply(&table(9, vec![(key.clone(), Arc::new(unsplit))])).unwrap();

    for path in [OLD_ASSET, NEW_ASSET].repeat(10) {
        assert_eq!(scene.request(path, &[]).await.status(), 200);
    }
}

#[tokio::test]
async fn warm_release_gets_no_credentials_and_sets_no_cookie() {
    let scene = sites(&complete()).await;
    let fields = [("cookie", "a=secret"), ("authorization", "secret"), ("x-api-key", "secret")];

    let response = scene.request(&format!("{OLD_ASSET}?token=secret"), &fields).await;
    assert!(!response.headers().contains_key("set-cookie"));
    assert_eq!(response.headers()["cache-control"], "private, no-store", "the query was dropped");
    let seen = text(response).await;
    assert!(seen.starts_with("old") && seen.contains(HOST) && !seen.contains("secret"), "{seen}");
}

#[tokio::test]
async fn removed_page_and_forbidden_asset_stay_so() {
    let scene = sites(&complete()).await;
    assert_eq!(scene.request("/old/3f9c1a", &[]).await.status(), 404);
    assert_eq!(scene.request("/locked/old.3f9c1a.js", &[]).await.status(), 403);
    assert_eq!(scene.old.hits(), 0);
    assert_eq!(scene.request("/export/3f9c1a.js", &[]).await.status(), 404);
}

#[tokio::test]
async fn dead_instance_of_the_warm_release_is_skipped() {
    let scene = sites(&complete()).await;
    scene.apply_at(&complete(), &[gone(1), scene.old.address], &[scene.new.address]);
    for _ in 0..10 {
        assert_eq!(scene.request(OLD_ASSET, &[]).await.status(), 200);
    }

    scene.apply_at(&complete(), &[gone(1)], &[scene.new.address]);
    assert_eq!(scene.request(OLD_ASSET, &[]).await.status(), 404);
}

#[tokio::test]
async fn miss_is_never_cached_even_before_a_rollout() {
    let scene = sites(&complete()).await;
    scene.gateway.table.apply(&to(9, &[scene.old.address])).unwrap();

    for path in [NEW_ASSET, "/spa/new.7b2e4d.js"] {
        assert_eq!(scene.request(path, &[]).await.headers()["cache-control"], "private, no-store");
    }
    assert_eq!(scene.request("/page", &[]).await.headers()["cache-control"], PUBLIC);
}

#[tokio::test]
async fn cache_can_neither_spread_a_release_on_trial_nor_keep_it_for_long() {
    let canary = trial(50, 50);
    let scene = sites(&canary).await;
    for (split, arm, path, expected) in [
        (&canary, Arm::Rest, "/", PUBLIC),
        (&canary, Arm::Rest, "/new-page", "private, no-store"),
        (&canary, Arm::New, "/", "private, max-age=10"),
        (&canary, Arm::New, NEW_ASSET, PUBLIC),
        (&trial(100, 100), Arm::New, "/", "public, max-age=10"),
        (&complete(), Arm::New, "/", PUBLIC),
    ] {
        scene.apply(split);
        let response = scene.request(path, &[(USER, &user(split, arm))]).await;
        assert_eq!(response.headers()["cache-control"], expected, "{arm:?} {path}");
    }
}

#[tokio::test]
async fn cookie_of_the_gateway_is_never_on_a_public_response() {
    let split = Split { sticky: None, ..trial(50, 50) };
    let public = sites(&split).await;
    let silent = Scene::start(&split).await;

    for _ in 0..20 {
        assert!(!public.request("/", &[]).await.headers().contains_key("set-cookie"));
        let response = silent.request("/", &[]).await;
        assert!(response.headers().contains_key("set-cookie"));
        assert_eq!(response.headers()["cache-control"], "private");
    }
}
