//! Tests tokens through the API: their secrets, how they end, and their audit events.

use serde_json::json;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;

use super::*;
use swell_values::event_seq::EventSeq;

/// Creates a viewer's token, and returns its path and its secret.
async fn viewer(server: &Server) -> (String, String) {
    let created = server.done("/v1/tokens", json!({ "name": "grace", "role": "viewer" })).await;
    (
        format!("/v1/tokens/{}", created["id"].as_str().unwrap()),
        created["token"].as_str().unwrap().to_owned(),
    )
}

fn get(server: &Server, path: &str, secret: &str) -> RequestBuilder {
    server.client.get(format!("{}{path}", server.base)).bearer_auth(secret)
}

async fn follow(server: &Server, secret: &str) -> reqwest::Response {
    let request =
        get(server, "/v1/events?subject=pipeline/", secret).header("accept", "text/event-stream");
    request.send().await.unwrap().error_for_status().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn end_of_a_token_cuts_its_streams_and_no_others() {
    let server = Server::with(Options { heartbeat: 10 * SOON, ..Options::default() }).await;
    let mut other = follow(&server, &viewer(&server).await.1).await;
    for (verb, body, said) in [
        ("revoke", json!({}), "was revoked"),
        ("renew", json!({ "lifetime_ms": 1000 }), "has expired"),
    ] {
        let (path, secret) = viewer(&server).await;
        let mut stream = follow(&server, &secret).await;
        let mut upgrade = format!("{}/v1/events?subject=build/", server.base.replace("http", "ws"))
            .into_client_request()
            .unwrap();
        upgrade.headers_mut().insert("authorization", format!("Bearer {secret}").parse().unwrap());

        let (mut socket, _) = tokio_tungstenite::connect_async(upgrade).await.unwrap();
        server.done(&format!("{path}/{verb}"), body).await;
        let ended = async {
            while let Ok(Some(_)) = stream.chunk().await {}
            while let Some(Ok(_)) = socket.next().await {}
        };
        tokio::time::timeout(SOON, ended).await.expect("both are cut");

        let (status, problem) = answer(get(&server, "/v1/whoami", &secret)).await;
        assert_problem(status, &problem, "unauthorized");
        assert!(problem["detail"].as_str().unwrap().ends_with(said), "{problem}");
        server.post(&format!("{path}/renew"), json!({ "lifetime_ms": 3_600_000 })).await;
        assert_eq!(
            answer(get(&server, "/v1/whoami", &secret)).await.0.is_success(),
            verb == "renew"
        );
    }

    server.pipeline("shop").await;
    let seen = async {
        while !String::from_utf8_lossy(&other.chunk().await.unwrap().unwrap())
            .contains("pipeline/shop")
        {}
    };
    tokio::time::timeout(SOON, seen).await.expect("another token of the same name goes on");
}

#[tokio::test(flavor = "multi_thread")]
async fn secret_is_shown_once_and_tokens_are_listed_by_page_for_admins() {
    let server = Server::start().await;
    let create = |role| {
        let body = json!({ "name": "a.b@example.org", "role": "admin" });
        answer(
            server
                .request(Method::POST, "/v1/tokens", role)
                .header("idempotency-key", "k")
                .json(&body),
        )
    };

    assert_eq!(
        [create(Role::Developer).await.0, create(Role::Admin).await.0],
        [StatusCode::FORBIDDEN, StatusCode::CREATED]
    );

    let (status, again) = create(Role::Admin).await;
    assert_problem(status, &again, "secret_not_kept");
    let list = async |query: &str| {
        answer(server.request(Method::GET, &format!("/v1/tokens?{query}"), Role::Admin)).await.1
    };
    let first = list("role=admin&limit=1").await;
    let second = list(&format!("role=admin&cursor={}", first["next"].as_str().unwrap())).await;
    assert_eq!(
        [&first["items"][0]["name"], &second["items"][0]["name"]],
        ["a.b@example.org", "ada"]
    );
    assert!(first["items"][0]["token"].is_null() && second["items"][1].is_null());
    assert_eq!(list("holder=ada&state=active").await["items"].as_array().unwrap().len(), 3);
    assert_eq!(server.get("/v1/tokens").await.0, StatusCode::FORBIDDEN);

    for wrong in [
        json!({ "name": "edge", "role": "gateway" }),
        json!({ "name": "ada", "role": "viewer", "zone": "a" }),
    ] {
        assert_eq!(server.post("/v1/tokens", wrong).await.0, StatusCode::UNPROCESSABLE_ENTITY);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stranger_who_guesses_tokens_is_recorded_once() {
    let server = Server::start().await;
    let mut last = server.node.last_event();
    let path = format!("/v1/events?only=audit&after={}", *last.borrow());
    for guess in 0..100 {
        answer(get(&server, &format!("/v1/builds/b{guess}"), &format!("swell_admin_{guess}")))
            .await;
    }

    server.get("/v1/tokens").await;
    let events = loop {
        let events = server.get(&path).await.1["items"].as_array().unwrap().clone();
        if events.iter().any(|event| event["by"] == "viewer:ada") {
            break events;
        }
        tokio::time::timeout(SOON, last.changed()).await.unwrap().unwrap();
    };

    let said: Vec<_> = events
        .iter()
        .map(|event| [&event["by"], &event["address"], &event["why"], &event["data"]["request"]])
        .collect();
    let stranger = ["system:anonymous", "127.0.0.1", "unknown token", "GET /v1/builds/b0"];
    assert_eq!(said, [stranger, ["viewer:ada", "127.0.0.1", "forbidden", "GET /v1/tokens"]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn event_that_was_changed_on_the_disk_breaks_the_chain() {
    let server = Server::start().await;
    assert_eq!(
        server.get("/v1/audit/chain").await.1["head"],
        server.get("/v1/cluster").await.1["event_head"]
    );
    let mut events = server.node.events().range(EventSeq::default(), 3).unwrap();
    events[1].principal = Principal::new(Role::Admin, "grace");
    server.node.events().append(&events).unwrap();
    let (_, chain) = server.get("/v1/audit/chain").await;
    assert_eq!(
        (&chain["head"], &chain["broken_at"]),
        (&Value::Null, &json!(events[2].seq.to_string()))
    );
}

/// A name can be reused once its token is revoked. The target of that name stays in its
/// environments until an agent with the name reports other labels.
#[tokio::test(flavor = "multi_thread")]
async fn agent_with_the_name_of_a_target_and_other_labels_gets_neither_its_secrets_nor_its_artifacts()
 {
    let server = rollouts::fleet_with(Options::default(), 2).await;
    let release = rollouts::release(&server, 1).await;
    let rollout = server
        .done("/v1/rollouts", json!({ "pipeline": "shop", "environment": "production" }))
        .await;
    rollouts::carry_out(&server, rollout["id"].as_str().unwrap()).await;

    let (_, shown) = server.get(&format!("/v1/releases/{release}")).await;
    let artifact = shown["artifact"].as_str().unwrap();
    for (tier, expected) in [("production", StatusCode::OK), ("staging", StatusCode::FORBIDDEN)] {
        let wanted = json!({ "name": "web-1", "role": "agent", "labels": { "tier": tier } });
        let created = server.done("/v1/tokens", wanted).await;
        for path in [
            format!("/v1/agents/secrets/production/{release}"),
            format!("/v1/artifacts/{artifact}/content"),
        ] {
            let response =
                get(&server, &path, created["token"].as_str().unwrap()).send().await.unwrap();
            assert_eq!(response.status(), expected, "{tier} {path}");
        }
    }
}
