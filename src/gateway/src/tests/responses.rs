//! What the gateway adds to responses: request ids, error pages and compression.

use std::{io::Write, net::SocketAddr, sync::Arc};

use bytes::Bytes;
use flate2::write::GzDecoder;
use futures::{StreamExt, stream};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::{
    Request, Response,
    body::{Frame, Incoming},
};
use swell_pipeline_file::ProxySettings;
use swell_wire::routing::table::ServiceRoute;

use super::support::*;

const GZIP: (&str, &str) = ("accept-encoding", "gzip, br");

async fn get(gateway: &Running, path: &str, fields: &[(&str, &str)]) -> Response<Incoming> {
    let mut request =
        Request::get(format!("http://{}{path}", gateway.address())).header("host", HOST);
    for (name, value) in fields {
        request = request.header(*name, *value);
    }
    within("an answer", client().request(request.body(Full::default()).unwrap())).await.unwrap()
}

async fn body(response: Response<Incoming>) -> Vec<u8> {
    within("a body", response.into_body().collect()).await.unwrap().to_bytes().to_vec()
}

async fn compressing(address: SocketAddr) -> Running {
    let (key, plain) = route(SERVICE, vec![instance(address, "a")]);
    let proxy = ProxySettings { compression: true, ..ProxySettings::default() };
    let route = ServiceRoute { proxy, ..ServiceRoute::clone(&plain) };
    Running::start(table(1, vec![(key, Arc::new(route))])).await
}

fn long_text() -> String {
    "a line of text\n".repeat(10_000)
}

/// Answers with a long text, and with the fields of the request that begin with `echo-`.
async fn text_server() -> Upstream {
    Upstream::start(|request| async move {
        let mut answer = Response::builder();
        for (name, value) in request.headers() {
            if let Some(name) = name.as_str().strip_prefix("echo-") {
                answer = answer.header(name, value);
            }
        }
        answer.header("content-type", "text/plain").body(reply(long_text()).into_body()).unwrap()
    })
    .await
}

#[tokio::test]
async fn instance_and_client_get_the_same_id_which_the_client_cannot_choose() {
    let echo = Upstream::start(|request| async move { reply(format!("{:?}", request.headers())) });
    let gateway = Running::start(to(1, &[echo.await.address])).await;
    let trace = "00-11111111111111111111111111111111-2222222222222222-01";
    let fields = [
        ("x-request-id", "forged"),
        ("x_request_id", "forged"),
        ("x.request.id", "forged"),
        ("connection", "x-request-id"),
        ("traceparent", trace),
        ("tracestate", "vendor=1"),
    ];

    let response = get(&gateway, "/", &fields).await;
    let id = response.headers()["x-request-id"].to_str().unwrap().to_owned();
    let seen = String::from_utf8(body(response).await).unwrap();
    assert!(seen.contains(&id) && !seen.contains("forged"), "{seen}");
    assert!(seen.contains(trace) && seen.contains("vendor=1"), "{seen}");
}

#[tokio::test]
async fn browser_gets_an_error_page_and_a_program_gets_json() {
    let gateway = Running::start(to(1, &[])).await;
    let json = get(&gateway, "/", &[("accept", "*/*")]).await;
    assert_eq!(json.headers()["content-type"], "application/problem+json");

    let page = get(&gateway, "/", &[("accept", "text/html,*/*;q=0.8")]).await;
    assert_eq!(page.status(), 503);
    assert_eq!(page.headers()["cache-control"], "no-store");
    let id = page.headers()["x-request-id"].to_str().unwrap().to_owned();
    let html = String::from_utf8(body(page).await).unwrap();
    assert!(html.contains("<h1>Service Unavailable</h1>") && html.contains(&id), "{html}");
    assert!(!html.contains(SERVICE), "{html}");
}

#[tokio::test]
async fn compressed_response_has_fields_that_fit_it() {
    let gateway = compressing(text_server().await.address).await;
    let fields =
        [GZIP, ("echo-etag", "\"7\""), ("echo-vary", "origin"), ("echo-accept-ranges", "bytes")];

    let response = get(&gateway, "/", &fields).await;
    assert_eq!(response.headers()["etag"], "W/\"7\"");
    assert_eq!(response.headers()["vary"], "origin, accept-encoding");
    assert!(!response.headers().contains_key("accept-ranges"));
    let mut decoder = GzDecoder::new(Vec::new());
    decoder.write_all(&body(response).await).unwrap();
    assert!(decoder.finish().unwrap() == long_text().as_bytes());

    let plain = get(&gateway, "/", &fields[1..]).await;
    assert_eq!(plain.headers()["etag"], "\"7\"");
    assert_eq!(plain.headers()["vary"], "origin, accept-encoding");
}

#[tokio::test]
async fn response_that_must_keep_its_bytes_is_not_compressed() {
    let server = text_server().await;
    let gateway = compressing(server.address).await;
    for field in [
        ("echo-content-type", "text/event-stream"),
        ("echo-content-type", "image/png"),
        ("echo-content-range", "bytes 0-149999/200000"),
        ("echo-content-encoding", "br"),
        ("echo-cache-control", "no-transform"),
    ] {
        let received = body(get(&gateway, "/", &[GZIP, field]).await).await;
        assert!(received == long_text().as_bytes(), "{field:?}");
    }

    let by_default = Running::start(to(1, &[server.address])).await;
    assert!(!get(&by_default, "/", &[GZIP]).await.headers().contains_key("content-encoding"));
}

#[tokio::test]
async fn compressed_stream_delivers_all_that_came_before_a_pause() {
    let server = Upstream::start(|request| async move {
        let length: usize = request.uri().path()[1..].parse().unwrap();
        // Random bytes fill the compressor's buffers soonest.
        let data: Bytes = (0..length).map(|_| fastrand::u8(..)).collect();
        let frames = stream::iter([Ok(Frame::data(data))]).chain(stream::pending());
        let endless = BodyExt::boxed(StreamBody::new(frames));
        Response::builder().header("content-type", "application/x-ndjson").body(endless).unwrap()
    });
    let gateway = compressing(server.await.address).await;

    for length in (1..200_000).step_by(8191) {
        let mut stream = get(&gateway, &format!("/{length}"), &[GZIP]).await.into_body();
        let mut decoder = GzDecoder::new(Vec::new());
        while decoder.get_ref().len() < length {
            let frame = within("the rest of the data", stream.frame()).await.unwrap().unwrap();
            decoder.write_all(frame.data_ref().unwrap()).unwrap();
            decoder.flush().unwrap();
        }
    }
}
