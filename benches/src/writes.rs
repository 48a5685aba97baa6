//! Measures durable commands per second, on one or three servers and on as many etcd members. Both
//! sides have the same client at the leader, the same sizes and file system, and fsync. Our servers
//! use TLS between each other, and the etcd members do not.
//!
//! Our write is a command over the HTTP API that overwrites a small record: an environment's
//! freeze, with a reason of 256 bytes. It passes authentication, the rules, the log and the state
//! machine, and leaves an event.
//!
//! etcd's write is a `Put` of 256 bytes. It is sent by the same client over etcd's JSON API, and by
//! a separate client over gRPC, which is etcd's fastest interface. Each client has its own
//! connection and its own record.

use std::{fmt, future::Future, time::Duration};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use hyper::Method;
use serde_json::json;
use swell_loadgen::api::{Api, Connection};
use tokio::{sync::watch, task::JoinSet, time::Instant};

use crate::{
    Setup,
    cluster::Cluster,
    etcd::{Etcd, EtcdClient, put, put_json},
    goal::Goal,
    process::{folder, installed, require_disk, version},
    report::Report,
    sample::{Paired, ms, percentile},
    server::Server,
};

/// Bytes of each value.
const VALUE_BYTES: usize = 256;

/// The numbers of concurrent clients that are measured.
const CLIENTS: [usize; 4] = [1, 16, 64, 256];

/// How often both sides are measured.
const ROUNDS: usize = 5;

pub async fn run(setup: &Setup, report: Report, servers: usize) -> Result<()> {
    let program = installed("etcd", "etcd-server")?;
    report.versions(&[("etcd", version(&program, &["--version"]).await?)]);
    let peer_folder = folder()?;
    require_disk(peer_folder.path())?;

    let cluster = if servers == 1 {
        Cluster { servers: vec![Server::start(setup).await?] }
    } else {
        Cluster::start(setup, &[]).await?
    };
    let etcd = Etcd::start(&program, peer_folder.path(), servers).await?;
    create_environments(&cluster.servers[0].api()?, CLIENTS.into_iter().max().unwrap_or_default())
        .await?;

    for count in CLIENTS {
        let mut samples = Vec::new();
        for round in 0..setup.rounds(ROUNDS) {
            let api = cluster.servers[cluster.leader().await?].api()?;
            let ours =
                measure(ours(&api, count).await?, setup.quick).await.context("measuring swell")?;
            let json = measure(etcd_json(&etcd, count).await?, setup.quick)
                .await
                .context("measuring etcd over JSON")?;
            let grpc = measure(etcd_grpc(&etcd, count).await?, setup.quick)
                .await
                .context("measuring etcd over gRPC")?;
            eprintln!(
                "{count} clients, round {}: swell {ours}, etcd over JSON {json}, over gRPC {grpc}",
                round + 1
            );
            samples.push((ours, json, grpc));
        }

        let goal = if count == 1 && servers == 1 { 1.0 } else { 1.5 };
        let clients = if count == 1 { "1 client".to_owned() } else { format!("{count} clients") };
        for (way, peer) in [
            ("JSON", (|(_, json, _)| json) as fn(&(Sample, Sample, Sample)) -> &Sample),
            ("gRPC", |(.., grpc)| grpc),
        ] {
            let paired = |value: fn(&Sample) -> f64| {
                samples
                    .iter()
                    .map(|all| Paired { ours: value(&all.0), peer: value(peer(all)) })
                    .collect::<Vec<_>>()
            };
            let note = format!("etcd over {way}, {VALUE_BYTES} bytes, fsync in both");
            report.compared(
                &clients,
                &paired(|sample| sample.per_second),
                "commands/s",
                Some(Goal::MinRatio(goal)),
                &note,
            )?;

            report.compared(
                &format!("{clients}, median"),
                &paired(|sample| sample.p50_ms),
                "ms",
                None,
                &note,
            )?;
            report.compared(
                &format!("{clients}, 99th percentile"),
                &paired(|sample| sample.p99_ms),
                "ms",
                None,
                &note,
            )?;
        }
    }
    etcd.stop().await?;
    cluster.stop().await
}

fn environment(client: usize) -> String {
    format!("bench-{client}")
}

/// Creates one record for each of this many `clients`.
pub async fn create_environments(api: &Api, clients: usize) -> Result<()> {
    for client in 0..clients {
        api.post("/v1/environments", &json!({ "name": environment(client) })).await?;
    }
    Ok(())
}

/// The path to which a client writes.
pub fn freeze_path(client: usize) -> String {
    format!("/v1/environments/{}/freeze", environment(client))
}

/// Clients that write as fast as they can, as background load for another measurement.
pub struct Load {
    stop: watch::Sender<bool>,
    clients: JoinSet<Result<Duration>>,
}

impl Load {
    /// Starts `count` clients at each of `apis`.
    pub async fn start(apis: &[Api], count: usize) -> Result<Self> {
        let stop = watch::Sender::new(false);
        let mut clients = JoinSet::new();
        for api in apis {
            for mut client in ours(api, count).await? {
                let stop = stop.subscribe();
                clients.spawn(async move {
                    let mut slowest = Duration::ZERO;
                    while !*stop.borrow() {
                        let began = Instant::now();
                        client.write().await?;
                        slowest = slowest.max(began.elapsed());
                    }
                    anyhow::Ok(slowest)
                });
            }
        }
        Ok(Self { stop, clients })
    }

    /// Stops the clients. Returns the duration of the slowest write, or the error of a failed one.
    pub async fn stop(self) -> Result<Duration> {
        self.stop.send_replace(true);
        self.clients
            .join_all()
            .await
            .into_iter()
            .try_fold(Duration::ZERO, |slowest, client| Ok(slowest.max(client?)))
    }
}

/// Something that writes durably, one write after the other.
trait Client: Send + 'static {
    fn write(&mut self) -> impl Future<Output = Result<()>> + Send;
}

struct JsonClient {
    connection: Connection,
    path: String,
    body: Bytes,
}

impl Client for JsonClient {
    async fn write(&mut self) -> Result<()> {
        let (status, answer) =
            self.connection.send(Method::POST, &self.path, self.body.clone()).await?;
        ensure!(
            status.is_success(),
            "{} was refused with {status}: {}",
            self.path,
            String::from_utf8_lossy(&answer)
        );
        Ok(())
    }
}

async fn ours(api: &Api, count: usize) -> Result<Vec<JsonClient>> {
    let body = Bytes::from(json!({ "why": "x".repeat(VALUE_BYTES) }).to_string());
    let mut clients = Vec::new();
    for client in 0..count {
        let path = freeze_path(client);
        clients.push(JsonClient { connection: api.connect().await?, path, body: body.clone() });
    }
    Ok(clients)
}

async fn etcd_json(etcd: &Etcd, count: usize) -> Result<Vec<JsonClient>> {
    let api = etcd.api(etcd.leader().await?);
    let mut clients = Vec::new();
    for client in 0..count {
        let body = Bytes::from(put_json(environment(client).as_bytes(), &[b'x'; VALUE_BYTES]));
        clients.push(JsonClient {
            connection: api.connect().await?,
            path: "/v3/kv/put".to_owned(),
            body,
        });
    }
    Ok(clients)
}

struct GrpcClient {
    client: EtcdClient,
    message: Bytes,
}

impl Client for GrpcClient {
    async fn write(&mut self) -> Result<()> {
        self.client.send(self.message.clone()).await
    }
}

async fn etcd_grpc(etcd: &Etcd, count: usize) -> Result<Vec<GrpcClient>> {
    let leader = etcd.api(etcd.leader().await?).server;
    let mut clients = Vec::new();
    for client in 0..count {
        let message = put(environment(client).as_bytes(), &[b'x'; VALUE_BYTES]);
        clients.push(GrpcClient { client: EtcdClient::connect(leader).await?, message });
    }
    Ok(clients)
}

/// The measurements of one side in one round.
#[derive(Debug, Clone, Copy)]
struct Sample {
    per_second: f64,
    p50_ms: f64,
    p99_ms: f64,
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.0}/s", self.per_second)
    }
}

/// Lets all clients write at once, first to warm up, then for the measurement.
async fn measure(clients: Vec<impl Client>, quick: bool) -> Result<Sample> {
    let (warm_up, window) = if quick { (200, 2000) } else { (500, 3000) };
    let begin = Instant::now() + Duration::from_millis(warm_up);
    let window = Duration::from_millis(window);
    let end = begin + window;
    let mut tasks = JoinSet::new();
    for mut client in clients {
        tasks.spawn(async move {
            let mut took = Vec::new();
            loop {
                let started = Instant::now();
                if started >= end {
                    return Ok::<_, anyhow::Error>(took);
                }
                client.write().await?;
                let ended = Instant::now();
                if ended > begin && ended <= end {
                    took.push(ended - started);
                }
            }
        });
    }

    let mut took = Vec::new();
    while let Some(client) = tasks.join_next().await {
        took.extend(client.context("a client panicked")??);
    }

    let per_second = took.len() as f64 / window.as_secs_f64();
    let p50 = percentile(&mut took, 50.0).context("no write ended within the measurement")?;
    let p99 = percentile(&mut took, 99.0).context("no write ended within the measurement")?;
    Ok(Sample { per_second, p50_ms: ms(p50), p99_ms: ms(p99) })
}
