//! Tests what hostile clients can try on the ports of real server and gateway processes. The
//! crates' own tests cover the details of each rule.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    net::{SocketAddr, TcpStream},
};

use reqwest::Method;

use crate::{
    harness::{Dev, WAIT_MAX},
    spare_gateway::SpareGateway,
    traffic::ask,
};

/// A service that answers with the header fields of the request.
const ECHO: &str = "
import http.server, sys
class Echo(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        fields = str(self.headers).encode()
        self.send_response(200)
        self.send_header('Content-Length', str(len(fields)))
        self.end_headers()
        self.wfile.write(fields)
http.server.ThreadingHTTPServer((sys.argv[1], int(sys.argv[2])), Echo).serve_forever()
";

const SERVICE: &str = r#"
[package]
run = "true"
[service.web]
command = ["/usr/bin/python3", "echo.py", "${address}", "${port.http}"]
ports = { http = "auto" }
health = { port = "http", http = "/", interval = "1s", timeout = "10s", min_healthy = "1s" }
"#;

fn deploy(dev: &Dev, pipeline: &str, environment: &str) {
    let out = dev.folder.path().join(pipeline);
    fs::create_dir(&out).unwrap();
    fs::write(out.join("echo.py"), ECHO).unwrap();
    fs::write(out.join("swell.toml"), format!("{SERVICE}[deploy.{environment}]\n")).unwrap();

    let out = out.to_str().unwrap();
    let commit = "a".repeat(40);
    dev.ok(&["env", "create", environment]);
    dev.ok(&["repo", "create", pipeline]);
    dev.ok(&["pipeline", "create", pipeline, "--repo", pipeline]);
    dev.ok(&[
        "artifact",
        "push",
        pipeline,
        out,
        "--file",
        &format!("{out}/swell.toml"),
        "--commit",
        &commit,
    ]);
    dev.ok(&["deploy", pipeline, "--env", environment]);
}

/// Sends a raw request. Returns the status of the answer, and a reader for the rest.
fn send(address: SocketAddr, request: &str) -> (u16, BufReader<TcpStream>) {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    let mut answer = BufReader::new(stream);
    let mut line = String::new();
    answer.read_line(&mut line).unwrap();
    (line.split(' ').nth(1).unwrap().parse().unwrap(), answer)
}

fn has_line(answer: BufReader<TcpStream>, words: &str) -> bool {
    answer.lines().map_while(Result::ok).any(|line| line.contains(words))
}

#[test]
fn gateway_hides_other_environments_and_passes_on_no_forged_address() {
    let dev = Dev::start(1);
    deploy(&dev, "shop", "production");
    deploy(&dev, "internal", "staging");
    let production = SpareGateway::start(&dev);
    let status = |gateway, host| ask(gateway, host, "/").ok().map(|(status, _)| status);
    dev.wait_until("both are served", |dev| {
        [
            status(dev.gateway, "web.internal.staging"),
            status(production.address, "web.shop.production"),
        ] == [Some(200); 2]
    });
    assert_eq!(status(production.address, "web.internal.staging"), Some(404));

    let forged =
        "x-forwarded-for: 192.0.2.7\r\nforwarded: for=192.0.2.7\r\nx-real-ip: 192.0.2.7\r\n";
    let request =
        format!("GET / HTTP/1.1\r\nhost: web.shop.production\r\n{forged}connection: close\r\n\r\n");
    let seen = std::io::read_to_string(send(production.address, &request).1).unwrap();
    assert!(seen.contains("127.0.0.1") && !seen.contains("192.0.2.7"), "{seen}");
}

#[test]
fn server_refuses_hoarded_streams_tiny_chunks_and_empty_bodies_and_serves_others() {
    let dev = Dev::start(1);
    let head = |line: &str, role: &str| {
        format!(
            "{line} HTTP/1.1\r\nhost: a\r\nauthorization: Bearer {}\r\n",
            dev.create_token(&[role, "--role", role])
        )
    };

    let stream = head("GET /v1/events?after=0.0", "viewer") + "accept: text/event-stream\r\n\r\n";
    let streams: Vec<_> = (0..200).map(|_| send(dev.api, &stream)).collect();
    let count = |wanted| streams.iter().filter(|(status, _)| *status == wanted).count();
    assert!(
        (1..=64).contains(&count(200)) && count(200) + count(429) == streams.len(),
        "{} were served",
        count(200)
    );

    let chunks = head("POST /v1/pipelines", "developer")
        + "transfer-encoding: chunked\r\n\r\n"
        + &"1\r\n \r\n".repeat(1100);
    let (status, answer) = send(dev.api, &chunks);
    assert!(status == 400 && has_line(answer, "tiny_chunks"), "{status}");

    let (_, problem) =
        dev.request(Method::POST, "/v1/targets/web-1/cordon", |request| request).unwrap();
    assert_eq!(problem["code"], "invalid", "{problem}");

    let document = |fields: &str| {
        send(dev.api, &format!("GET /openapi.json HTTP/1.1\r\nhost: a\r\n{fields}\r\n"))
    };
    let tag = document("")
        .1
        .lines()
        .map(Result::unwrap)
        .find_map(|line| Some(line.strip_prefix("etag: ")?.to_owned()))
        .unwrap();
    assert_eq!(document(&format!("if-none-match: {tag}\r\n")).0, 304);

    // Pages of events can be read while the event streams are still open.
    let page = |query: &str| dev.get(&format!("/v1/events?{query}"));
    let first = page("after=0.0&limit=1");
    let second = page(&format!("limit=1&cursor={}", first["next"].as_str().unwrap()));
    assert_eq!(
        page("after=0.0&limit=2")["items"].as_array().unwrap()[..],
        [first["items"][0].clone(), second["items"][0].clone()]
    );
    let (status, _) =
        dev.request(Method::GET, "/v1/events?after=0.0&cursor=1.0", |request| request).unwrap();
    assert_eq!(status, 422, "the second page would be the first again");
    drop(streams);
}
