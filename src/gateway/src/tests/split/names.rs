//! Tests of the names that a gateway samples in the answers of both releases.

use std::io::Write as _;

use flate2::{Compression, write::GzEncoder};

use super::*;

/// Answers with `cookie`, and with a compressed list of `item` that is too long to be read whole.
async fn api(cookie: &'static str, item: &str) -> Upstream {
    let json = format!(r#"{{"ada@example.com": 1, "items": [{}]}}"#, [item; 9000].join(","));
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(json.as_bytes()).unwrap();
    let body = encoder.finish().unwrap();

    Upstream::start(move |_| {
        let mut answer = reply(body.clone());
        let headers = answer.headers_mut();
        headers.insert("content-type", "application/json; charset=utf-8".parse().unwrap());
        headers.insert("content-encoding", "gzip".parse().unwrap());
        headers.insert("set-cookie", cookie.parse().unwrap());
        async { answer }
    })
    .await
}

#[tokio::test]
async fn lost_names_are_reported_without_values_until_the_weight_falls() {
    let split = trial(25, 100);
    let scene = Scene::with(GatewayConfig { trust_forwarded: true, ..config() }, &split).await;
    let old = api("session=secret; Path=/", r#"{"id": 1, "price": "secret"}"#).await;
    let new = api("sid=secret; Path=/", r#"{"id": 1}"#).await;
    scene.apply_at(&split, &[old.address], &[new.address]);

    for host in 0..16 {
        let address = format!("10.0.0.{host}");
        for arm in [Arm::Paired, Arm::New] {
            let fields = [(USER, &*user(&split, arm)), ("x-forwarded-for", &*address)];
            scene.request("/feed", &fields).await.collect().await.unwrap();
        }
        sleep(Duration::from_millis(150)).await;
    }

    let report_at = |weight| {
        scene.apply_at(&trial(weight, 100), &[old.address], &[new.address]);
        format!("{:?}", scene.report().report)
    };
    let report = report_at(50);
    assert!(report.contains(r#"Key("items[].price")"#), "{report}");
    assert!(report.contains(r#"Cookie("session")"#), "{report}");
    for absent in ["secret", "example.com", "items[].id"] {
        assert!(!report.contains(absent), "{absent}");
    }
    assert!(!report_at(0).contains("session"));
}
