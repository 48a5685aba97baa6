//! Tests that changes still succeed while all slots for sessions and downloads are taken, and
//! silent connections flood the server.

use std::time::Instant;

use futures::future::join_all;
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tokio_tungstenite::tungstenite::{Error, client::IntoClientRequest};

use super::*;
use crate::Limits;
use swell_artifacts::{
    pack::{PackOptions, pack},
    store::stream_of,
};
use swell_rules::testing::FILE;
use swell_values::digest::Digest;

/// This is well below the timeout after which silent connections are closed anyway.
const WITHOUT_WAITING: Duration = Duration::from_secs(5);

async fn session(server: &Server, path: &str, role: Role) -> Result<impl Sized + use<>, Error> {
    let mut request = format!("ws{}{path}", server.base.trim_start_matches("http"))
        .into_client_request()
        .unwrap();
    request
        .headers_mut()
        .insert("authorization", format!("Bearer {}", server.token(role)).parse().unwrap());
    tokio_tungstenite::connect_async(request).await.map(|(socket, _)| socket)
}

/// A connection that has requested a download and does not read it.
async fn stuck_download(server: &Server, token: &str, digest: &str) -> TcpStream {
    let mut stream = TcpStream::connect(server.base.trim_start_matches("http://")).await.unwrap();
    let request = format!(
        "GET /v1/artifacts/{digest}/content HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {token}\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");
    stream
}

/// An artifact larger than what a connection buffers.
async fn large_artifact(server: &Server) -> String {
    let tree = server.dir.path().join("large");
    std::fs::create_dir_all(tree.join("bin")).unwrap();
    std::fs::write(tree.join("bin/web"), "web").unwrap();
    // The content must be incompressible.
    let noise: Vec<u8> =
        (0..1_u64 << 19).flat_map(|block| Digest::of(&block.to_le_bytes()).0).collect();
    std::fs::write(tree.join("noise"), noise).unwrap();

    let mut archive = Vec::new();
    pack(&tree, &mut archive, PackOptions { mtime_secs: 1 }).unwrap();
    let (status, build) = rollouts::push(server, 9, FILE, archive).await;
    assert_eq!(status, StatusCode::CREATED, "{build}");

    let (_, release) =
        server.get(&format!("/v1/releases/{}", build["release"].as_str().unwrap())).await;
    release["artifact"].as_str().unwrap().to_owned()
}

fn assert_busy(status: StatusCode, retry_after: Option<&hyper::header::HeaderValue>) {
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
    assert!(retry_after.unwrap().to_str().unwrap().parse::<u64>().unwrap() >= 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn rollout_is_aborted_while_sessions_downloads_and_silent_connections_take_all_places() {
    let limits = Limits { agents: 2, gateways: 1, contents: 2, waiting: 16, ..Limits::default() };
    let server =
        rollouts::fleet_with(Options { limits, head_timeout: SOON, ..Options::default() }, 2).await;
    let release = rollouts::release(&server, 1).await;
    let request = json!({ "pipeline": "shop", "environment": "production", "release": release, "why": "now" });
    let rollout = server.done("/v1/rollouts", request).await;
    assert_eq!(rollout["ended"], false);

    let digest = large_artifact(&server).await;
    let agent = server
        .done(
            "/v1/tokens",
            json!({ "name": "web-0", "role": "agent", "labels": { "tier": "production" } }),
        )
        .await;
    let token = agent["token"].as_str().unwrap();
    let _downloads = [
        stuck_download(&server, token, &digest).await,
        stuck_download(&server, token, &digest).await,
    ];
    let path = format!("/v1/artifacts/{digest}/content");
    let refused = server.request(Method::GET, &path, Role::Agent).send().await.unwrap();
    assert_busy(refused.status(), refused.headers().get("retry-after"));

    let agents =
        join_all((0..2).map(|_| session(&server, "/v1/agents/session", Role::Agent))).await;
    let _agents: Vec<_> = agents.into_iter().map(Result::unwrap).collect();
    let _gateway = session(&server, "/v1/gateways/session", Role::Gateway).await.unwrap();
    for (path, role) in
        [("/v1/agents/session", Role::Agent), ("/v1/gateways/session", Role::Gateway)]
    {
        let Err(Error::Http(refused)) = session(&server, path, role).await else {
            panic!("{path} was not refused")
        };
        assert_busy(refused.status(), refused.headers().get("retry-after"));
    }

    let address = server.base.trim_start_matches("http://");
    let silent = join_all((0..200).map(async |number| {
        let mut stream = TcpStream::connect(address).await.unwrap();
        // Some connections have sent a partial request.
        if number % 2 == 0 {
            stream.write_all(b"GET /v1/rollouts HTTP/1.1\r\n").await.unwrap();
        }
        stream
    }))
    .await;
    let abort = format!("/v1/rollouts/{}/abort", rollout["id"].as_str().unwrap());
    let began = Instant::now();
    let aborted =
        tokio::time::timeout(WITHOUT_WAITING, server.done(&abort, json!({ "why": "wrong" }))).await;
    assert_eq!(aborted.expect("the rollout can be aborted")["ended"], true);
    println!("aborted after {} ms", began.elapsed().as_millis());
    drop(silent);
}

#[tokio::test(flavor = "multi_thread")]
async fn place_of_a_session_and_of_a_download_is_free_when_they_end() {
    let limits = Limits { agents: 1, contents: 1, ..Limits::default() };
    let server = Server::with(Options { limits, ..Options::default() }).await;
    let blob = server.content.put(stream_of(b"evidence".to_vec()), None).await.unwrap();
    let path = format!("/v1/blobs/{}", blob.digest);
    let mut first = session(&server, "/v1/agents/session", Role::Agent).await.unwrap();
    for _ in 0..3 {
        assert!(session(&server, "/v1/agents/session", Role::Agent).await.is_err());
        drop(first);
        let free = async {
            loop {
                if let Ok(next) = session(&server, "/v1/agents/session", Role::Agent).await {
                    return next;
                }
            }
        };
        first = tokio::time::timeout(SOON, free).await.unwrap();
        let free = async {
            while server.request(Method::GET, &path, Role::Admin).send().await.unwrap().status()
                != StatusCode::OK
            {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(SOON, free).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn output_of_a_failing_fleet_leaves_pushes_their_places() {
    let limits = Limits { outputs: 1, transfers: 1, ..Limits::default() };
    let server = Server::with(Options { limits, ..Options::default() }).await;
    let mut stuck = TcpStream::connect(server.base.trim_start_matches("http://")).await.unwrap();
    let token = server.token(Role::Agent);
    let head = format!(
        "POST /v1/blobs HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {token}\r\ncontent-length: 9\r\nexpect: 100-continue\r\n\r\n"
    );
    stuck.write_all(head.as_bytes()).await.unwrap();

    // The server asks for the body once the request has its slot.
    let mut answer = [0; 12];
    tokio::time::timeout(SOON, stuck.read_exact(&mut answer)).await.unwrap().unwrap();
    assert_eq!(&answer, b"HTTP/1.1 100");

    let status = async |method, path, role| {
        server.request(method, path, role).body("panic").send().await.unwrap().status()
    };
    assert_eq!(
        status(Method::POST, "/v1/blobs", Role::Agent).await,
        StatusCode::SERVICE_UNAVAILABLE
    );

    let fetch =
        status(Method::GET, "/git/none/info/refs?service=git-upload-pack", Role::Viewer).await;
    assert_eq!(fetch, StatusCode::NOT_FOUND, "git was asked");
}

#[tokio::test(flavor = "multi_thread")]
async fn caches_and_layers_take_no_place_of_a_push() {
    let limits = Limits { transfers: 0, ..Limits::default() };
    let server = Server::with(Options { limits, ..Options::default() }).await;
    let digest = Digest::default();
    for path in [
        "caches/get".to_owned(),
        format!("layers/{digest}/{digest}/0"),
        format!("uploads/log/{digest}"),
    ] {
        let (status, body) = answer(server.request(
            Method::POST,
            &format!("/v1/attempts/b1/1/{path}"),
            Role::Runner,
        ))
        .await;
        assert_problem(status, &body, "stale_attempt");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn secrets_of_a_rollback_wait_for_no_download() {
    let limits = Limits { contents: 0, ..Limits::default() };
    let server = Server::with(Options { limits, ..Options::default() }).await;
    let (status, body) =
        answer(server.request(Method::GET, "/v1/agents/secrets/production/shop@1", Role::Agent))
            .await;
    assert_problem(status, &body, "forbidden");
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connection_gives_way_to_a_new_one() {
    let limits = Limits { waiting: 1, agents: 0, ..Limits::default() };
    let server = Server::with(Options { limits, ..Options::default() }).await;
    let address = server.base.trim_start_matches("http://");
    let mut idle = TcpStream::connect(address).await.unwrap();
    idle.write_all(b"GET /livez HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
    let mut answer = [0; 15];
    idle.read_exact(&mut answer).await.unwrap();
    assert_eq!(&answer, b"HTTP/1.1 200 OK");
    let _new = TcpStream::connect(address).await.unwrap();
    let mut rest = Vec::new();
    let closed = tokio::time::timeout(WITHOUT_WAITING, idle.read_to_end(&mut rest)).await;
    assert!(closed.is_ok(), "the idle connection is still open");
}

#[tokio::test(flavor = "multi_thread")]
async fn runner_keeps_no_place_with_a_body_that_never_comes() {
    let server =
        Server::with(Options { request_timeout: Duration::from_millis(200), ..Options::default() })
            .await;
    let mut stalled = TcpStream::connect(server.base.trim_start_matches("http://")).await.unwrap();
    let token = server.token(Role::Runner);
    let head = format!(
        "POST /v1/attempts/b1/1/secrets HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {token}\r\ncontent-length: 9\r\n\r\n"
    );
    stalled.write_all(head.as_bytes()).await.unwrap();

    let mut status = [0; 12];
    tokio::time::timeout(WITHOUT_WAITING, stalled.read_exact(&mut status))
        .await
        .expect("the request is ended")
        .unwrap();
    assert_eq!(&status, b"HTTP/1.1 504");
}
