//! Sessions of browsers, requests of other origins, and the files of the dashboard.

use std::io::Read as _;

use serde_json::json;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;

use super::*;
use crate::auth::browser::{Pass, PassKind};
use swell_values::{digest::Digest, units::Timestamp};

const SCRIPT: &[u8] = &[b';'; 2000];

/// A server with a page and a script.
pub async fn with_page() -> Server {
    Server::with(Options {
        dashboard: &[("index.html", b"<!doctype html>"), ("app-1.js", SCRIPT)],
        ..Options::default()
    })
    .await
}

/// The two halves of a session.
struct Session {
    key: String,
    cookie: String,
}

impl Session {
    fn request(&self, server: &Server, method: Method, path: &str) -> RequestBuilder {
        let request = server.client.request(method, format!("{}{path}", server.base));
        request
            .header("authorization", format!("Session {}", self.key))
            .header("cookie", format!("theme=dark; {}", self.cookie))
    }

    async fn status(&self, server: &Server) -> StatusCode {
        answer(self.request(server, Method::GET, "/v1/whoami")).await.0
    }
}

fn signing_in(server: &Server, proof: &Value) -> RequestBuilder {
    server
        .client
        .post(format!("{}/v1/browser-sessions", server.base))
        .header("origin", &server.base)
        .json(proof)
}

async fn sign_in(server: &Server, proof: &Value) -> Session {
    let response = signing_in(server, proof).send().await.unwrap();
    assert_eq!(response.status(), StatusCode::OK);
    let (cookie, attributes) =
        response.headers()["set-cookie"].to_str().unwrap().split_once("; ").unwrap();
    assert!(attributes.ends_with("Path=/v1; HttpOnly; SameSite=Strict"), "{attributes}");
    Session {
        cookie: cookie.to_owned(),
        key: response.json::<Value>().await.unwrap()["key"].as_str().unwrap().to_owned(),
    }
}

async fn session_of(server: &Server, role: Role) -> Session {
    sign_in(server, &json!({ "token": server.token(role) })).await
}

#[tokio::test(flavor = "multi_thread")]
async fn session_needs_both_halves_and_has_the_role_and_the_end_of_its_token() {
    let server = Server::start().await;
    let viewer = session_of(&server, Role::Viewer).await;
    let admin = session_of(&server, Role::Admin).await;
    let create = |session: &Session| {
        session.request(&server, Method::POST, "/v1/repositories").json(&json!({ "name": "shop" }))
    };
    assert_eq!(answer(create(&viewer)).await.0, StatusCode::FORBIDDEN);
    let cookie_alone = server
        .client
        .post(format!("{}/v1/repositories", server.base))
        .header("cookie", &admin.cookie);
    assert_eq!(
        answer(cookie_alone.json(&json!({ "name": "shop" }))).await.0,
        StatusCode::UNAUTHORIZED
    );
    for (key, cookie) in [
        (&admin.key, &String::new()),
        (&viewer.key, &admin.cookie),
        (&String::from("0"), &admin.cookie),
    ] {
        assert_eq!(
            answer(create(&Session { key: key.clone(), cookie: cookie.clone() })).await.0,
            StatusCode::UNAUTHORIZED
        );
    }
    assert_eq!(answer(create(&admin)).await.0, StatusCode::CREATED);
    assert_eq!(server.get("/v1/events?subject=repository/").await.1["items"][0]["by"], "admin:ada");

    let id = answer(viewer.request(&server, Method::GET, "/v1/whoami")).await.1["token_id"]
        .as_str()
        .unwrap()
        .to_owned();
    server.done(&format!("/v1/tokens/{id}/revoke"), json!({})).await;
    assert_eq!(viewer.status(&server).await, StatusCode::UNAUTHORIZED);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_valid_token_of_a_person_signs_in() {
    let server = Server::start().await;
    for (proof, code) in [
        (json!({ "token": "swell_admin_0000" }), "unauthorized"),
        (json!({ "code": "AAAA" }), "unauthorized"),
        (json!({ "token": server.token(Role::Agent) }), "forbidden"),
        (json!({}), "invalid"),
    ] {
        let response = signing_in(&server, &proof).send().await.unwrap();
        assert!(!response.headers().contains_key("set-cookie"));
        assert_problem(response.status(), &response.json().await.unwrap(), code);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn link_signs_in_once_and_no_session_makes_one() {
    let server = Server::start().await;
    let link = json!({ "code": server.done("/v1/sign-in-links", json!({})).await["code"] });
    let session = sign_in(&server, &link).await;
    assert_eq!(
        answer(session.request(&server, Method::GET, "/v1/whoami")).await.1["role"],
        "admin"
    );

    let (status, again) = answer(signing_in(&server, &link)).await;
    assert_eq!(
        (status, &again["detail"]),
        (StatusCode::UNAUTHORIZED, &json!("the link was used already"))
    );
    assert_eq!(
        answer(session.request(&server, Method::POST, "/v1/sign-in-links")).await.0,
        StatusCode::FORBIDDEN
    );

    // A service on the same host receives the cookie.
    let stolen = json!({ "code": session.cookie.split_once('=').unwrap().1 });
    assert_eq!(answer(signing_in(&server, &stolen)).await.0, StatusCode::UNAUTHORIZED);
}

#[test]
fn pass_opens_only_before_its_end_and_in_its_cluster() {
    let [ours, theirs] =
        ["07", "08"].map(|byte| swell_security::SealKey::from_hex(&byte.repeat(32)).unwrap());
    let pass = Pass {
        token: Digest::of(b"token"),
        key: Digest::of(b"key"),
        expires_at: Timestamp(1000),
        begun_at: Timestamp(1),
        owns_token: false,
    };
    let sealed = pass.seal(&ours, PassKind::Link).unwrap();
    let opens =
        |seal_key, now| Pass::open(&sealed, seal_key, PassKind::Link, Timestamp(now)).is_some();
    assert_eq!([opens(&ours, 999), opens(&ours, 1000), opens(&theirs, 999)], [true, false, false]);
}

#[tokio::test(flavor = "multi_thread")]
async fn request_of_another_origin_is_refused_even_with_a_whole_session() {
    let server = Server::start().await;
    let admin = session_of(&server, Role::Admin).await;
    let create = |origin: &str| {
        admin
            .request(&server, Method::POST, "/v1/repositories")
            .header("origin", origin)
            .json(&json!({ "name": "shop" }))
    };
    for origin in ["http://127.0.0.1:1", "http://127.0.0.1", "https://evil.example", "null", ""] {
        let (status, problem) = answer(create(origin)).await;
        assert_problem(status, &problem, "cross_origin");
    }
    assert_eq!(answer(create(&server.base)).await.0, StatusCode::CREATED);
}

#[tokio::test(flavor = "multi_thread")]
async fn websocket_takes_the_key_as_a_subprotocol_and_does_not_repeat_it() {
    let server = Server::start().await;
    let Session { key, cookie } = session_of(&server, Role::Viewer).await;
    let connect = async |protocols: String, origin: &str| {
        let mut request = format!("{}/v1/events", server.base.replace("http", "ws"))
            .into_client_request()
            .unwrap();
        for (name, value) in [
            ("sec-websocket-protocol", protocols.as_str()),
            ("cookie", &cookie),
            ("origin", origin),
        ] {
            request.headers_mut().insert(name, value.parse().unwrap());
        }
        tokio_tungstenite::connect_async(request)
            .await
            .ok()
            .map(|(_, response)| response.headers()["sec-websocket-protocol"].clone())
    };

    assert_eq!(
        connect(format!("swell, swell.session.{key}"), &server.base).await.unwrap(),
        "swell"
    );
    assert_eq!(connect("swell".to_owned(), &server.base).await, None);
    assert_eq!(connect(format!("swell, swell.session.{key}"), "http://127.0.0.1:1").await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_path_of_the_dashboard_gets_the_page_and_files_are_compressed() {
    let server = with_page().await;
    let get = async |path: &str| {
        server
            .client
            .get(format!("{}{path}", server.base))
            .header("accept-encoding", "gzip")
            .send()
            .await
            .unwrap()
    };

    for path in ["/", "/ui/rollouts/r7"] {
        let page = get(path).await;
        assert!(
            page.headers()["content-security-policy"]
                .to_str()
                .unwrap()
                .starts_with("default-src 'none'; script-src 'self';")
        );
        assert_eq!(page.headers()["cache-control"], "no-cache");
        assert_eq!(page.text().await.unwrap(), "<!doctype html>");
    }

    let script = get("/ui/assets/app-1.js").await;
    let mut unpacked = Vec::new();
    assert_eq!(script.headers()["content-type"], "text/javascript; charset=utf-8");
    flate2::read::GzDecoder::new(&*script.bytes().await.unwrap())
        .read_to_end(&mut unpacked)
        .unwrap();
    assert_eq!(unpacked, SCRIPT);
    assert_eq!(get("/ui/assets/app-0.js").await.status(), StatusCode::NOT_FOUND);
}
