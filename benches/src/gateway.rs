//! Measures requests per second through the gateway, compared with HAProxy and nginx. All have the
//! same upstream, clients and forwarding headers, with keep-alive on both sides. Each is measured
//! with GETs and small POSTs, in plain HTTP and in HTTP/1.1 over TLS.
//!
//! Our gateway gets its routes in the usual way, from a server with two simulated agents. A canary
//! is being judged throughout, so the gateway also hashes each request's user and records the
//! outcome. The peers do neither.

use std::{
    collections::BTreeSet,
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::{Method, Response, StatusCode, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use serde_json::json;
use swell_loadgen::{
    api::Api,
    fleet::{Fleet, FleetOptions},
};
use swell_records::rollout::Round;
use swell_values::principal::Role;
use swell_wire::routing::table::RouteTable;
use tokio::{
    net::TcpListener,
    process::Command,
    task::{AbortHandle, JoinSet},
    time::{Instant, sleep, timeout},
};

use crate::{
    Setup,
    goal::Goal,
    process::{Process, folder, free_address, installed, version},
    report::Report,
    sample::Paired,
    server::Server,
};

/// How often each proxy is measured.
const ROUNDS: usize = 5;

/// The number of client connections, and the size of an answer's body in bytes.
const CONNECTIONS: usize = 64;
const BODY_BYTES: usize = 128;

/// The size of the body of a POST, in bytes.
const POST_BYTES: usize = 1024;

/// The header that identifies a user, and the number of users.
const USER_HEADER: &str = "x-user-id";
const USERS: usize = 1000;

/// The peer against which the goals are set.
const HAPROXY: &str = "HAProxy";

/// How long a proxy may take until it serves.
const SERVES_WITHIN: Duration = Duration::from_secs(60);

pub async fn run(setup: &Setup, report: Report) -> Result<()> {
    let haproxy = installed("haproxy", "haproxy")?;
    let nginx = installed("nginx", "nginx-light")?;
    let wrk = installed("wrk", "wrk")?;
    report.versions(&[
        ("haproxy", version(&haproxy, &["-v"]).await?),
        ("nginx", version(&nginx, &["-v"]).await?),
        ("wrk", version(&wrk, &["-v"]).await?),
    ]);

    let folder = folder()?;
    make_certificate(folder.path()).await?;
    let ours = Ours::start(setup, folder.path()).await?;
    let (round, instances) = ours.judged_round().await?;
    let mut upstreams = Vec::new();
    for address in &instances {
        upstreams.push(Upstream::start(*address).await?);
    }

    let upstream = *instances.first().context("the gateway has no instance")?;
    let haproxy = start_haproxy(&haproxy, folder.path(), upstream).await?;
    let nginx = start_nginx(&nginx, folder.path(), upstream).await?;
    for address in [ours.address, haproxy.address, nginx.address] {
        serves(address).await?;
    }

    let gets = folder.path().join("gets.lua");
    fs::write(&gets, users_script())?;
    let posts = folder.path().join("posts.lua");
    let post = format!("wrk.method = 'POST'\nwrk.body = string.rep('x', {POST_BYTES})\n");
    fs::write(&posts, post + &users_script())?;
    if !setup.quick {
        // During the canary's warm-up the gateway records no latencies, and so has less work.
        sleep(round.warm_up.as_duration()).await;
    }

    let plain =
        [ours.address, haproxy.address, nginx.address].map(|address| format!("http://{address}/"));
    let secure = [ours.https, haproxy.https, nginx.https]
        .map(|address| format!("https://localhost:{}/", address.port()));
    for (urls, script, over, aim) in [
        (&plain, &gets, "", 1.0),
        (&secure, &gets, " over TLS", 0.8),
        (&plain, &posts, " with small POSTs", 0.9),
        (&secure, &posts, " with small POSTs over TLS", 1.0),
    ] {
        let mut rounds = Vec::new();
        for round in 0..setup.rounds(ROUNDS) {
            let of = async |url| load(&wrk, script, url, setup.quick).await;
            let ours = of(&urls[0]).await?;
            let haproxy = of(&urls[1]).await?;
            let nginx = of(&urls[2]).await?;
            let [a, b, c] = [ours, haproxy, nginx].map(|load| load.per_second);
            eprintln!(
                "round {}{over}: swell {a:.0}/s, haproxy {b:.0}/s, nginx {c:.0}/s",
                round + 1
            );
            rounds.push(Proxies { ours, haproxy, nginx });
        }
        ensure!(ours.judged_round().await?.0 == round, "the bake ended during the measurement");
        record(&report, &rounds, over, aim)?;
    }

    haproxy.process.stop().await?;
    nginx.process.stop().await?;
    ours.stop().await
}

/// Writes a self-signed certificate for `localhost`. HAProxy finds the key by its file name.
async fn make_certificate(folder: &Path) -> Result<()> {
    let arguments = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost -addext subjectAltName=DNS:localhost \
                     -out site.pem -keyout site.pem.key";
    let output = Command::new(installed("openssl", "openssl")?)
        .args(arguments.split(' '))
        .current_dir(folder)
        .output()
        .await?;
    ensure!(output.status.success(), "openssl failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Reports `rounds`. `aim` is the goal for our throughput, as a fraction of HAProxy's.
fn record(report: &Report, rounds: &[Proxies], over: &str, aim: f64) -> Result<()> {
    for (peer, of) in
        [(HAPROXY, Proxies::haproxy as fn(&Proxies) -> Load), ("nginx", Proxies::nginx)]
    {
        let goal = |goal| (peer == HAPROXY).then_some(goal);
        let note =
            format!("{peer}; {CONNECTIONS} connections, {BODY_BYTES} bytes; ours judges a canary");
        let pairs = |value: fn(Load) -> f64| -> Vec<Paired> {
            rounds
                .iter()
                .map(|round| Paired { ours: value(round.ours), peer: value(of(round)) })
                .collect()
        };

        report.compared(
            &format!("requests{over}, beside {peer}"),
            &pairs(|load| load.per_second),
            "requests/s",
            goal(Goal::MinRatio(aim)),
            &note,
        )?;
        report.compared(
            &format!("99th percentile{over}, beside {peer}"),
            &pairs(|load| load.p99_ms),
            "ms",
            goal(Goal::MaxRatio(1.0 / aim)),
            &note,
        )?;
    }
    Ok(())
}

/// The results of all three proxies in one round.
struct Proxies {
    ours: Load,
    haproxy: Load,
    nginx: Load,
}

impl Proxies {
    fn haproxy(&self) -> Load {
        self.haproxy
    }

    fn nginx(&self) -> Load {
        self.nginx
    }
}

/// A server that answers every request at once.
struct Upstream {
    accepting: AbortHandle,
}

impl Drop for Upstream {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

impl Upstream {
    async fn start(address: SocketAddr) -> Result<Self> {
        let listener = TcpListener::bind(address)
            .await
            .with_context(|| format!("failed to listen as the upstream on {address}"))?;
        let accepting = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                tokio::select! {
                    accepted = listener.accept() => {
                        let Ok((stream, _)) = accepted else { return };
                        stream.set_nodelay(true).ok();
                        connections.spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(answer)));
                    }
                    // A broken connection is ignored here, because its client counts the error.
                    Some(_) = connections.join_next() => {}
                }
            }
        });
        Ok(Self { accepting: accepting.abort_handle() })
    }
}

async fn answer(
    request: hyper::Request<hyper::body::Incoming>,
) -> Result<Response<Full<Bytes>>, hyper::Error> {
    request.into_body().collect().await?;
    Ok(Response::new(Full::new(Bytes::from_static(&[b'x'; BODY_BYTES]))))
}

/// A server, two agents and a gateway, with a canary on one of the two.
struct Ours {
    address: SocketAddr,
    https: SocketAddr,
    admin: SocketAddr,
    gateway: Process,
    fleet: Fleet,
    server: Server,
}

impl Ours {
    async fn start(setup: &Setup, folder: &Path) -> Result<Self> {
        let server = Server::start(setup).await?;
        let mut options = FleetOptions::new(server.listen, 2);
        options.first_address = Ipv4Addr::LOCALHOST;
        let fleet = Fleet::start(options.enrolled(&server.api()?).await?)?;
        fleet.connected(SERVES_WITHIN).await?;
        server.api()?.post("/v1/environments", &json!({ "name": "production" })).await?;
        server.create_pipeline("shop").await?;
        let file = |deploy: &str| {
            format!(
                "[service.web]\ncommand = [\"web\"]\nports = {{ http = \"auto\" }}\nhealth = {{ http = \"/\" }}\n\
                 [deploy.production]\n{deploy}"
            )
        };
        let release = server
            .push("shop", &file("strategy = \"rolling\"\nmax_unavailable = \"100%\"\n"), "old")
            .await?;
        let rollout = server.deploy("shop", "production", &release).await?;
        let state = server.ended(&rollout, SERVES_WITHIN).await?;
        ensure!(state == "deployed", "the rollout ended as {state}");

        let address = free_address()?;
        let https = free_address()?;
        let admin = free_address()?;
        let mut command = Command::new(&setup.swell);
        command.env_clear().env("SWELL_TOKEN", server.create_token(Role::Gateway, "bench").await?);
        command.args([
            "gateway",
            "--name",
            "bench",
            "--config",
            "/dev/null",
            "--service",
            "shop/production/web",
        ]);
        command.args([
            "--listen",
            &address.to_string(),
            "--admin",
            &admin.to_string(),
            "--server",
            &server.listen.to_string(),
        ]);
        command.args([
            "--no-redirect",
            &format!("--https={https}"),
            &format!("--cert={0}/site.pem={0}/site.pem.key", folder.display()),
        ]);
        command.arg("--data").arg(folder.join("gateway"));
        let mut gateway = Process::start("swell gateway", command, &folder.join("gateway.log"))?;
        gateway.listens(address).await?;

        let canary = format!(
            "strategy = \"canary\"\nwaves = [1, \"100%\"]\nbake = \"1h\"\nsticky = {{ header = \"{USER_HEADER}\" }}\n"
        );
        let release = server.push("shop", &file(&canary), "new").await?;
        server.deploy("shop", "production", &release).await?;
        Ok(Self { address, https, admin, gateway, fleet, server })
    }

    /// Waits until the gateway is collecting measurements for a round of the judge. Returns that
    /// round and the addresses of all instances.
    async fn judged_round(&self) -> Result<(Round, BTreeSet<SocketAddr>)> {
        let deadline = Instant::now() + SERVES_WITHIN;
        let admin = Api { server: self.admin, token: "none".to_owned() };
        loop {
            let routes: RouteTable = serde_json::from_value(admin.get("/routes").await?)?;
            let judged = routes.services().values().find_map(|route| {
                let split = route.split.as_deref()?;
                let round = split.at_gateway("").round?.clone();
                let addresses =
                    route.releases.values().flatten().map(|instance| instance.address).collect();
                [&split.old, &split.new]
                    .iter()
                    .all(|release| route.releases.contains_key(*release))
                    .then_some((round, addresses))
            });
            if let Some(judged) = judged {
                return Ok(judged);
            }
            ensure!(Instant::now() < deadline, "the gateway judges no canary: {routes:?}");
            sleep(Duration::from_millis(50)).await;
        }
    }

    async fn stop(self) -> Result<()> {
        self.gateway.stop().await?;
        self.fleet.stop().await;
        self.server.stop().await
    }
}

struct Proxy {
    address: SocketAddr,
    https: SocketAddr,
    process: Process,
}

impl Proxy {
    async fn start(
        name: &str,
        command: Command,
        folder: &Path,
        address: SocketAddr,
        https: SocketAddr,
    ) -> Result<Self> {
        let mut process = Process::start(name, command, &folder.join(format!("{name}.log")))?;
        process.listens(address).await?;
        Ok(Self { address, https, process })
    }
}

async fn start_haproxy(program: &Path, folder: &Path, upstream: SocketAddr) -> Result<Proxy> {
    let address = free_address()?;
    let https = free_address()?;
    let config = folder.join("haproxy.cfg");
    let home = folder.display();
    let text = format!(
        "global\n  maxconn 4096\n\
         defaults\n  mode http\n  timeout connect 5s\n  timeout client 30s\n  timeout server 30s\n  http-reuse always\n\
         frontend in\n  bind {address}\n  bind {https} ssl crt {home}/site.pem\n  default_backend out\n\
         http-request set-header X-Forwarded-For %[src]\n\
         http-request set-header X-Forwarded-Proto http\n\
         http-request set-header X-Forwarded-Host %[req.hdr(host)]\n\
         http-request set-header Forwarded 'for=%[src];host=\"%[req.hdr(host)]\";proto=http'\n\
         backend out\n  server upstream {upstream}\n"
    );

    fs::write(&config, text)?;
    let mut command = Command::new(program);
    command.arg("-db").arg("-f").arg(&config);
    Proxy::start("haproxy", command, folder, address, https).await
}

async fn start_nginx(program: &Path, folder: &Path, upstream: SocketAddr) -> Result<Proxy> {
    let address = free_address()?;
    let https = free_address()?;
    let config = folder.join("nginx.conf");
    let home = folder.display();
    let user = if nix::unistd::geteuid().is_root() { "user root;\n" } else { "" };
    let temporary: String = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("{kind}_temp_path {home}/{kind};\n"))
        .concat();

    let text = format!(
        "{user}daemon off;\npid {home}/nginx.pid;\nerror_log stderr error;\nworker_processes auto;\nevents {{ worker_connections 1024; }}\n\
         http {{\naccess_log off;\nkeepalive_requests 1000000000;\n{temporary}\
         upstream out {{ server {upstream}; keepalive {CONNECTIONS}; keepalive_requests 1000000000; }}\n\
         ssl_protocols TLSv1.3; ssl_certificate {home}/site.pem; ssl_certificate_key {home}/site.pem.key;\n\
         server {{ listen {address}; listen {https} ssl; location / {{ proxy_pass http://out; proxy_http_version 1.1; proxy_set_header Connection \"\";\n\
         proxy_set_header Host $http_host;\n\
         proxy_set_header X-Forwarded-For $remote_addr;\n\
         proxy_set_header X-Forwarded-Proto http;\n\
         proxy_set_header X-Forwarded-Host $http_host;\n\
         proxy_set_header Forwarded 'for=$remote_addr;host=\"$http_host\";proto=http';\n\
         }} }}\n}}\n"
    );

    fs::write(&config, text)?;
    let mut command = Command::new(program);
    command.arg("-c").arg(&config).args(["-e", "stderr"]);
    Proxy::start("nginx", command, folder, address, https).await
}

/// Waits until a proxy answers from the upstream.
async fn serves(address: SocketAddr) -> Result<()> {
    let deadline = Instant::now() + SERVES_WITHIN;
    let api = Api { server: address, token: "none".to_owned() };
    loop {
        let answered = async { api.connect().await?.send(Method::GET, "/", Bytes::new()).await };
        let answered = answered.await;
        if matches!(&answered, Ok((StatusCode::OK, body)) if body.len() == BODY_BYTES) {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "the proxy at {address} does not serve: {answered:?}");
        sleep(Duration::from_millis(50)).await;
    }
}

/// Throughput and latency of one run of wrk.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Load {
    pub per_second: f64,
    p99_ms: f64,
}

/// A script with which wrk sends the requests of [`USERS`] users in turn. The requests are built
/// once, so that wrk uses little processor time.
fn users_script() -> String {
    format!(
        "local requests, turn = {{}}, 0\n\
         function init()\n\
         for user = 1, {USERS} do requests[user] = wrk.format(nil, nil, {{ [\"{USER_HEADER}\"] = \"user-\" .. user }}) end\n\
         end\n\
         function request()\n\
         turn = turn % {USERS} + 1\n\
         return requests[turn]\n\
         end\n"
    )
}

/// Runs wrk against `url`.
pub async fn load(wrk: &Path, script: &Path, url: &str, quick: bool) -> Result<Load> {
    let seconds = if quick { 1 } else { 8 };
    let mut command = Command::new(wrk);
    command
        .args([
            "--threads",
            "2",
            "--connections",
            &CONNECTIONS.to_string(),
            "--latency",
            "--script",
        ])
        .arg(script);

    command.args(["--duration", &format!("{seconds}s"), url]).kill_on_drop(true);
    let output = timeout(Duration::from_secs(seconds + 30), command.output())
        .await
        .context("wrk does not end")??;
    let text = String::from_utf8_lossy(&output.stdout);
    ensure!(
        output.status.success(),
        "wrk failed: {text}{}",
        String::from_utf8_lossy(&output.stderr)
    );
    ensure!(
        !text.contains("Non-2xx") && !text.contains("Socket errors"),
        "requests failed: {text}"
    );
    read(&text).with_context(|| format!("wrk prints what is not understood: {text}"))
}

fn read(text: &str) -> Option<Load> {
    let per_second = text
        .lines()
        .find_map(|line| line.trim().strip_prefix("Requests/sec:")?.trim().parse().ok())?;
    let p99 = text.lines().find_map(|line| Some(line.trim().strip_prefix("99%")?.trim()))?;
    let (number, unit) = p99.split_at(p99.find(|c: char| c.is_ascii_alphabetic())?);
    let scale = match unit {
        "us" => 0.001,
        "ms" => 1.0,
        "s" => 1000.0,
        _ => return None,
    };
    Some(Load { per_second, p99_ms: number.parse::<f64>().ok()? * scale })
}

#[cfg(test)]
mod tests {
    use super::{Load, read};

    #[test]
    fn output_of_wrk_is_read() {
        let text = "Running 1s test\n  Latency Distribution\n     50%  512.00us\n     99%    1.25ms\n  100 requests\nRequests/sec:  12345.67\n";
        assert_eq!(read(text), Some(Load { per_second: 12_345.67, p99_ms: 1.25 }));
        assert_eq!(read("nothing"), None);
    }
}
