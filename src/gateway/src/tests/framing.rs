//! Tests of request framing: headers crafted to confuse a proxy, and responses that arrive before
//! the end of an upload.

use std::{
    env, fs,
    path::PathBuf,
    sync::{Arc, Mutex},
    time::Duration,
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use http_body_util::BodyExt as _;
use serde_json::Value;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    time::timeout,
};

use super::support::*;

/// Sends `bytes`, and reads until the gateway closes the connection or `wait` has passed. Returns
/// the response, and whether the connection was closed.
async fn exchange(gateway: &Running, bytes: &[u8], wait: Duration) -> (String, bool) {
    let mut stream = TcpStream::connect(gateway.address()).await.unwrap();
    let mut answer = Vec::new();
    stream.write_all(bytes).await.ok();
    let has_closed = timeout(wait, stream.read_to_end(&mut answer)).await.is_ok();
    (String::from_utf8_lossy(&answer).into_owned(), has_closed)
}

/// A gateway that sends every request to one instance. Also returns the paths of the requests that
/// the instance received completely.
async fn pinned() -> (Running, Upstream, Arc<Mutex<Vec<String>>>) {
    let paths = Arc::<Mutex<Vec<String>>>::default();
    let seen = Arc::clone(&paths);
    let upstream = Upstream::start(move |request| {
        let seen = Arc::clone(&seen);
        let path = request.uri().path().to_owned();
        async move {
            let is_whole = request.into_body().collect().await.is_ok();
            seen.lock().unwrap().extend(is_whole.then_some(path));
            reply("ok")
        }
    })
    .await;

    let mut config = config();
    config.listeners[0].service = Some(SERVICE.parse().unwrap());
    config.hosts = Default::default();
    let gateway = Running::with(config).await;
    gateway.table.apply(&to(1, &[upstream.address])).unwrap();
    (gateway, upstream, paths)
}

#[tokio::test]
async fn only_one_chunked_is_a_transfer_coding() {
    let (gateway, upstream, _) = pinned().await;
    for codings in ["chunked\r\nTransfer-Encoding: chunked", "chunked,chunked", "gzip, chunked"] {
        let answer = gateway
            .raw(format!(
                "POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: {codings}\r\n\r\n0\r\n\r\n"
            ))
            .await;
        assert!(answer.starts_with("HTTP/1.1 400"), "{answer}");
    }
    assert_eq!(upstream.hits(), 0);
}

#[tokio::test]
#[ignore = "needs GROUNDSWELL_TESTDATA"]
async fn corpus_of_heads_is_forwarded_or_refused_and_never_split() {
    let data = env::var_os("GROUNDSWELL_TESTDATA").expect("GROUNDSWELL_TESTDATA is not set");
    let text = fs::read_to_string(PathBuf::from(data).join("http_desync/cases.json")).unwrap();

    let all: Value = serde_json::from_str(&text).unwrap();
    let check = async |case: &Value| {
        let (gateway, upstream, paths) = pinned().await;
        let id = &case["id"];
        let decode =
            |text: &Value| BASE64_STANDARD.decode(text.as_str().unwrap_or_default()).unwrap();
        let head = decode(&case["raw_base64"]);
        let body = decode(&case["body"]["base64"])
            .repeat(case["body"]["repeat"].as_u64().unwrap_or(0) as usize);
        let last = &b"GET /last HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"[..];
        let long = Duration::from_secs(20);

        match case["expected"].as_str().unwrap() {
            "forward" => {
                let (answer, _) = exchange(&gateway, &[&head, &body, last].concat(), long).await;
                assert!(
                    answer.matches("HTTP/1.1 200").count() == 2 && paths.lock().unwrap().len() == 2,
                    "{id}: {answer}"
                );
            }
            "refuse" => {
                let (answer, has_closed) = exchange(&gateway, &[&head, last].concat(), long).await;
                assert!(has_closed && upstream.hits() == 0, "{id}: {answer}");
            }
            // The gateway and the instance agree on where the request ends if the client gets one
            // response for each request that the instance saw.
            _ => {
                let (answer, has_closed) =
                    exchange(&gateway, &[&head, last].concat(), Duration::from_secs(3)).await;
                let seen = paths.lock().unwrap().len();
                let answered = answer.matches("HTTP/1.1 200").count();
                assert!(seen == answered || !has_closed && seen <= 1, "{id}: {answer}");
            }
        }
    };

    let cases: Vec<&Value> =
        all["cases"].as_array().unwrap().iter().filter(|case| case["caveat"].is_null()).collect();
    for some in cases.chunks(12) {
        futures::future::join_all(some.iter().map(|case| check(case))).await;
    }
    assert!(!cases.is_empty());
}

#[tokio::test]
async fn answer_to_an_upload_that_the_instance_does_not_read_reaches_the_client() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let buffering = Running::start(to(1, &[address])).await;
    let (key, mut route) = route(SERVICE, vec![instance(address, "a")]);
    Arc::make_mut(&mut route).proxy.buffering = false;
    let streaming = Running::start(table(1, vec![(key, route)])).await;

    let upload = [
        format!("POST / HTTP/1.1\r\nHost: {HOST}\r\nConnection: close\r\nContent-Length: 30000000\r\n\r\n").into_bytes(),
        vec![0; 30_000_000],
    ]
    .concat();
    let instance = std::thread::spawn(move || {
        let listener = listener.into_std().unwrap();
        listener.set_nonblocking(false).unwrap();
        for mut stream in listener.incoming().flatten().take(33) {
            assert!(std::io::Read::read(&mut stream, &mut [0; 4096]).unwrap() > 0);
            std::io::Write::write_all(
                &mut stream,
                b"HTTP/1.1 401 No\r\nContent-Length: 2\r\nConnection: close\r\n\r\nno",
            )
            .unwrap();
        }
    });

    for gateway in [&streaming; 30].into_iter().chain([&buffering; 3]) {
        // Like most clients, this one reads only after it has sent everything.
        let answer = gateway.raw(&upload).await;
        assert!(answer.starts_with("HTTP/1.1 401") && answer.ends_with("no"), "{answer}");
    }
    instance.join().unwrap();
}
