//! Tests reading from one server what was written to another, with and without a leader.

use std::time::Duration;

use reqwest::Method;
use serde_json::json;

use crate::servers::{Servers, Setup};

/// Longer than a server waits for a leader.
const WAIT_MAX: Duration = Duration::from_secs(60);

#[test]
fn every_server_shows_a_change_at_once_and_one_without_a_leader_only_what_may_be_stale() {
    let servers = Servers::start(Setup::default());
    let get = |server, path: &str| {
        servers.at(server).request(Method::GET, path, |request| request.timeout(WAIT_MAX)).unwrap()
    };
    for round in 0..18 {
        let writer = round % 3 + 1;
        let reader = (round + 1) % 3 + 1;
        let name = format!("stage-{round}");
        // Pauses the reader so that it lags behind when the read arrives.
        let is_paused = reader != servers.leader();
        if is_paused {
            servers.pause(reader);
        }

        let created = servers.at(writer).request(Method::POST, "/v1/environments", |request| {
            request.timeout(WAIT_MAX).json(&json!({ "name": name }))
        });
        if is_paused {
            servers.resume(reader);
        }

        assert_eq!(created.unwrap().0, 201);
        let (status, shown) = get(
            reader,
            &if round % 2 == 0 {
                format!("/v1/environments/{name}")
            } else {
                "/v1/environments".into()
            },
        );

        assert!(
            status == 200 && shown.to_string().contains(&format!("\"{name}\"")),
            "{status}: {shown}"
        );
    }

    let alone = servers.leader();
    for other in servers.others(alone) {
        servers.kill(other);
    }
    let (status, problem) = get(alone, "/v1/environments/stage-0");
    assert_eq!((status, &problem["code"]), (503, &json!("no_leader")));
    let (status, list) = get(alone, "/v1/environments");
    assert!(
        status == 200 && list["as_of"].as_u64() > Some(0) && list["items"][17].is_object(),
        "{status}: {list}"
    );
    let local = servers.at(alone).request(Method::GET, "/v1/environments/stage-0", |request| {
        request.header("swell-consistency", "local")
    });
    assert_eq!(local.unwrap().0, 200);
}
