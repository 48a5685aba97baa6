//! Tests answers that would mislead the person on call.

use serde_json::json;

use super::{
    fake::{Fake, Reply, typed},
    fixtures::overview,
};
use crate::Exit;

#[tokio::test]
async fn status_names_the_newest_quarantined_release_whichever_was_quarantined_last() {
    let server = Fake::start(|seen| {
        let quarantined =
            json!([{ "release": "shop@10", "at": 1 }, { "release": "shop@9", "at": 2 }]);
        let deployment =
            json!({ "pipeline": "shop", "stable": "shop@8", "quarantined": quarantined });
        match seen.path.as_str() {
            "/v1/overview" => Reply::Json(200, overview(&json!([deployment]), json!({}))),
            _ => Reply::Json(200, json!({})),
        }
    })
    .await;
    let said = typed(&server.addr, &["status"]).run().await;
    assert!(said.out.contains("shop@10 and 1 older"), "{}", said.out);
}

#[tokio::test]
async fn status_does_not_show_only_zero_errors_when_every_request_is_refused() {
    let server = Fake::start(|_| {
        let traffic = json!({ "requests": 9, "errors": 0, "unusual": 9, "often_unusual": true });
        let deployment = json!({ "pipeline": "shop", "stable": "shop@8", "traffic": traffic });
        Reply::Json(200, overview(&json!([deployment]), json!({})))
    })
    .await;
    let said = typed(&server.addr, &["status"]).run().await;
    assert!(said.out.contains("0% (100% unusual)"), "{}", said.out);
}

#[tokio::test]
async fn validation_finds_a_schedule_that_would_never_run() {
    let server = Fake::start(|_| Reply::Json(200, json!({}))).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    for (schedule, expected) in [
        ("cron = '@daily'\ntime_zone = 'Europe/Berlin'", "is valid"),
        ("cron = '@daily'\ntime_zone = 'Europe/Berln'", "is not a time zone"),
        ("cron = '0 0 30 2 *'", "matches no date"),
    ] {
        std::fs::write(file.path(), format!("[task.job]\ncommand = ['job']\n{schedule}")).unwrap();
        let said = typed(&server.addr, &["validate", file.path().to_str().unwrap()]).run().await;
        assert!(said.out.contains(expected), "{}", said.out);
        assert_eq!(said.exit == Exit::Done, expected == "is valid");
    }
}
