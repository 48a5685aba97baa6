//! Measures the time from the death of a leader to the next accepted write, and a planned transfer
//! of leadership. The peer is three etcd members with the same heartbeat and election timeout.
//!
//! Both sides get the same client. It starts a new write on a surviving server every 10 ms and
//! abandons none, and the first accepted write counts. A killed leader refuses connections. A
//! stopped leader is silent, like a machine without power.

use std::time::Duration;

use anyhow::{Context as _, Result};
use futures::{StreamExt as _, stream::FuturesUnordered};
use serde_json::{Value, json};
use swell_loadgen::api::Api;
use tokio::time::{Instant, interval, sleep, timeout};

use crate::{
    Setup,
    cluster::{Cluster, SERVERS},
    etcd::{Etcd, put_json},
    goal::Goal,
    process::{folder, installed, version},
    report::Report,
    sample::{Paired, ms},
    writes::{Load, create_environments, freeze_path},
};

const KILLS: usize = 100;
const STOPS: usize = 20;
const TRANSFERS: usize = 30;

/// Interval at which the client begins writes.
const WRITE_EVERY: Duration = Duration::from_millis(10);
/// The longest wait for a write.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// The number of clients that write to each server during transfers.
const CLIENTS: usize = 2;

pub async fn run(setup: &Setup, report: Report) -> Result<()> {
    let program = installed("etcd", "etcd-server")?;
    report.versions(&[("etcd", version(&program, &["--version"]).await?)]);
    let peer_folder = folder()?;
    let mut cluster = Cluster::start(setup, &[]).await?;
    let mut etcd = Etcd::start(&program, peer_folder.path(), SERVERS).await?;
    create_environments(&cluster.servers[0].api()?, CLIENTS).await?;
    for (case, is_silent, count) in [("kill -9", false, KILLS), ("SIGSTOP", true, STOPS)] {
        let mut rounds = Vec::new();
        for round in 1..=setup.rounds(count) {
            let ours = ours(&mut cluster, is_silent).await?;
            let peer = theirs(&mut etcd, is_silent).await?;
            eprintln!("{case}, round {round}: swell {ours:.0} ms, etcd {peer:.0} ms");
            rounds.push(Paired { ours, peer });
        }

        let (ours, peer): (Vec<f64>, Vec<f64>) =
            rounds.iter().map(|round| (round.ours, round.peer)).unzip();
        let goal = (!is_silent).then_some(Goal::MaxRatio(1.0));
        let note = "3 etcd with the same time-outs";
        report.compared(
            &format!("{case} of the leader to the next write, median"),
            &rounds,
            "ms",
            goal,
            note,
        )?;

        let worst = Paired { ours: worst(&ours), peer: worst(&peer) };
        report.compared(
            &format!("{case}, worst of {}", rounds.len()),
            &[worst],
            "ms",
            goal,
            note,
        )?;
        report.alone(&format!("{case}, median"), &ours, "ms", Some(Goal::Max(1000.0)), "")?;
    }

    etcd.stop().await?;
    transfers(setup, &cluster, &report).await?;
    cluster.stop().await
}

fn worst(values: &[f64]) -> f64 {
    values.iter().copied().fold(0.0, f64::max)
}

async fn ours(cluster: &mut Cluster, is_silent: bool) -> Result<f64> {
    let path = freeze_path(0);
    let body = json!({ "why": "failover" });
    let apis = cluster.servers.iter().map(|server| server.api()).collect::<Result<Vec<_>>>()?;
    settle(&apis, &path, &body).await?;
    let leader = cluster.leader().await?;
    let server = &mut cluster.servers[leader];
    server.process()?.halt(is_silent)?;
    let took = next_write(&apis[(leader + 1) % SERVERS], &path, &body).await?;
    server.kill().await?;
    server.resume().await?;
    Ok(took)
}

async fn theirs(etcd: &mut Etcd, is_silent: bool) -> Result<f64> {
    let path = "/v3/kv/put";
    let body = serde_json::from_str(&put_json(b"why", b"failover"))?;
    let apis: Vec<Api> = (0..SERVERS).map(|place| etcd.api(place)).collect();
    settle(&apis, path, &body).await?;
    let leader = etcd.leader().await?;
    etcd.processes[leader].halt(is_silent)?;
    let took = next_write(&apis[(leader + 1) % SERVERS], path, &body).await?;
    etcd.restart(leader).await?;
    Ok(took)
}

/// Waits until every server takes a write, and then for a random moment between two heartbeats.
async fn settle(apis: &[Api], path: &str, body: &Value) -> Result<()> {
    for api in apis {
        next_write(api, path, body).await?;
    }
    sleep(Duration::from_millis(fastrand::u64(500..1000))).await;
    Ok(())
}

/// Milliseconds until a write is accepted.
async fn next_write(api: &Api, path: &str, body: &Value) -> Result<f64> {
    let began = Instant::now();
    let mut ticks = interval(WRITE_EVERY);
    let mut writes = FuturesUnordered::new();
    let accepted = async {
        loop {
            tokio::select! {
                _ = ticks.tick() => writes.push(api.post(path, body)),
                Some(written) = writes.next() => if Result::is_ok(&written) {
                    return ms(began.elapsed());
                },
            }
        }
    };

    timeout(WAIT_MAX, accepted)
        .await
        .with_context(|| format!("{} accepts no write within {WAIT_MAX:?}", api.server))
}

/// Hands the leadership over while clients write at every server. A write that fails ends the
/// benchmark.
async fn transfers(setup: &Setup, cluster: &Cluster, report: &Report) -> Result<()> {
    let apis = cluster.servers.iter().map(|server| server.api()).collect::<Result<Vec<_>>>()?;
    let mut requests = Vec::new();
    let mut pauses = Vec::new();
    for _ in 0..setup.rounds(TRANSFERS) {
        let load = Load::start(&apis, CLIENTS).await?;
        sleep(Duration::from_millis(200)).await;
        let began = Instant::now();
        apis[0].post("/v1/cluster/leader", &json!({})).await?;
        requests.push(ms(began.elapsed()));
        pauses.push(ms(load.stop().await.context("a write failed during a transfer")?));
    }

    let note = format!("{CLIENTS} clients at each server, none of whose writes failed");
    report.alone(
        "planned transfer, from request to answer",
        &requests,
        "ms",
        Some(Goal::Max(50.0)),
        &note,
    )?;
    report.alone("planned transfer, slowest write", &pauses, "ms", Some(Goal::Max(50.0)), &note)?;
    report.alone("planned transfer, slowest write of all", &[worst(&pauses)], "ms", None, &note)
}
