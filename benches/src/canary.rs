//! Measures what a bad release costs its users with the default settings, on two real targets: the
//! requests that fail until traffic has moved back, and the time until `swell rollback` takes
//! effect. The service is the one from the system tests.

use std::{fs, net::SocketAddr, sync::Arc, time::Duration};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty};
use hyper::{Request, StatusCode};
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    task::JoinSet,
    time::{Instant, interval, sleep},
};

use crate::{Setup, dev::Dev, goal::Goal, report::Report};

const SERVICE: &str = include_str!("../../tests/system/canary/shop.py");

/// How often each case is measured.
const ROUNDS: usize = 5;

/// The most requests in flight. A user who would exceed this limit sends no request.
const IN_FLIGHT_MAX: usize = 512;

pub async fn run(setup: &Setup, report: Report) -> Result<()> {
    report.versions(&[]);
    let mut cluster = Dev::start(setup, 2).await?;
    let measured = measure(setup, &report, &mut cluster).await;
    cluster.process.stop().await?;
    measured
}

async fn measure(setup: &Setup, report: &Report, cluster: &mut Dev) -> Result<()> {
    let rounds = setup.rounds(ROUNDS);
    deploy(cluster, 0.0, "bake = \"0s\"", "deployed").await?;
    for (case, failing, rate, most) in
        [("half of its requests fail", 0.5, 100, 25.0), ("every request fails", 1.0, 1000, 50.0)]
    {
        let users = Users::start(cluster.gateway, rate);
        let mut failed = Vec::new();
        for _ in 0..rounds {
            let before = users.met().failed;
            deploy(cluster, failing, "", "rolled-back").await?;
            failed.push((users.met().failed - before) as f64);
        }
        let case =
            format!("failed requests until the traffic is back: {case}, {rate} requests a second");
        report.alone(
            &case,
            &failed,
            "requests",
            Some(Goal::Max(most)),
            &format!("each run: {failed:?}"),
        )?;
    }

    let users = Users::start(cluster.gateway, 1000);
    let mut times = Vec::new();
    for _ in 0..rounds {
        deploy(cluster, 0.5, "bake = \"0s\"", "deployed").await?;
        sleep(Duration::from_secs(2)).await;
        let asked = Instant::now();
        cluster.swell(&["rollback", "shop", "--why", "a benchmark"]).await?;
        sleep(Duration::from_secs(1)).await;
        let last = users.met().last_failure.context("the bad release answered nobody")?;
        times.push(last.saturating_duration_since(asked).as_secs_f64() * 1000.0);
    }

    report.alone(
        "from `swell rollback` to the last failed request",
        &times,
        "ms",
        Some(Goal::Max(1000.0)),
        "the old release is warm",
    )
}

/// Deploys a release that fails the share `failing` of its requests, and waits until its
/// rollout has ended in the state `end`.
async fn deploy(cluster: &mut Dev, failing: f64, settings: &str, end: &str) -> Result<()> {
    let version = cluster.versions + 1;
    let file = format!(
        r#"
            build.run = "true"
            package.run = "true"
            [service.web]
            command = ["/usr/bin/python3", "shop.py"]
            ports = {{ http = "auto" }}
            health = {{ http = "/healthz", interval = "500ms", min_healthy = "1s" }}
            stop = {{ drain = "1s" }}
            env = {{ ADDRESS = "${{address}}", PORT = "${{port.http}}", VERSION = "{version}", FAILING = "{failing}", DELAY_MS = "0", QUEUE = "0" }}
            [deploy.production]
            {settings}
            "#
    );

    fs::write(cluster.folder.path().join("out/shop.py"), SERVICE)?;
    cluster.deploy(&file, end).await
}

#[derive(Default)]
struct Met {
    failed: u64,
    last_failure: Option<Instant>,
}

/// Users without cookies who arrive at a fixed rate, until this is dropped.
struct Users {
    met: Arc<Mutex<Met>>,
    _arriving: JoinSet<()>,
}

impl Users {
    fn start(gateway: SocketAddr, per_second: u32) -> Self {
        let met = Arc::<Mutex<Met>>::default();
        let mut arriving = JoinSet::new();
        let client = Client::builder(TokioExecutor::new()).build_http::<Empty<Bytes>>();
        let counted = Arc::clone(&met);
        arriving.spawn(async move {
            let mut ticks = interval(Duration::from_secs(1) / per_second);
            let mut requests = JoinSet::new();
            loop {
                ticks.tick().await;
                while requests.try_join_next().is_some() {}
                let request = Request::get(format!("http://{gateway}/"))
                    .header("host", "web.shop.production")
                    .body(Empty::new());
                let Ok(request) = request else { continue };
                if requests.len() >= IN_FLIGHT_MAX {
                    continue;
                }
                let answer = client.request(request);
                let met = Arc::clone(&counted);

                requests.spawn(async move {
                    let is_good = match answer.await {
                        Ok(answer) => {
                            answer.status() == StatusCode::OK
                                && answer.into_body().collect().await.is_ok()
                        }
                        Err(_) => false,
                    };
                    if !is_good {
                        let mut met = met.lock();
                        *met = Met { failed: met.failed + 1, last_failure: Some(Instant::now()) };
                    }
                });
            }
        });
        Self { met, _arriving: arriving }
    }

    fn met(&self) -> MutexGuard<'_, Met> {
        self.met.lock()
    }
}
