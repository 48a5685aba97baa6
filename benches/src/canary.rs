//! Measures what a bad release costs its users with the default settings, on two real targets: the
//! requests that fail until traffic has moved back, and the time until `swell rollback` takes
//! effect. The service is the one from the system tests.

use std::{
    fs,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty};
use hyper::{Request, StatusCode};
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use serde_json::Value;
use swell_loadgen::api::Api;
use tokio::{
    task::JoinSet,
    time::{Instant, interval, sleep},
};

use crate::{
    Setup,
    goal::Goal,
    process::{Process, folder, free_address},
    report::Report,
    server::swell,
};

const SERVICE: &str = include_str!("../../tests/system/canary/shop.py");

/// How often each case is measured.
const ROUNDS: usize = 5;

/// The timeout for every wait on the cluster.
const WAIT_MAX: Duration = Duration::from_secs(300);

/// The most requests in flight. A user who would exceed this limit sends no request.
const IN_FLIGHT_MAX: usize = 512;

pub async fn run(setup: &Setup, report: Report) -> Result<()> {
    report.versions(&[]);
    let mut cluster = Cluster::start(setup).await?;
    let measured = measure(setup, &report, &mut cluster).await;
    cluster.process.stop().await?;
    measured
}

async fn measure(setup: &Setup, report: &Report, cluster: &mut Cluster) -> Result<()> {
    let rounds = setup.rounds(ROUNDS);
    cluster.deploy(0.0, "bake = \"0s\"", "deployed").await?;
    for (case, failing, rate, most) in
        [("half of its requests fail", 0.5, 100, 25.0), ("every request fails", 1.0, 1000, 50.0)]
    {
        let users = Users::start(cluster.gateway, rate);
        let mut failed = Vec::new();
        for _ in 0..rounds {
            let before = users.met().failed;
            cluster.deploy(failing, "", "rolled-back").await?;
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
        cluster.deploy(0.5, "bake = \"0s\"", "deployed").await?;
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

/// `swell dev` with two targets and the pipeline `shop`.
struct Cluster {
    process: Process,
    program: std::path::PathBuf,
    api: Api,
    gateway: SocketAddr,
    versions: u32,
    folder: tempfile::TempDir,
}

impl Cluster {
    async fn start(setup: &Setup) -> Result<Self> {
        let folder = folder()?;
        let server = free_address()?;
        let gateway = free_address()?;
        // Services run as separate users, who must be able to traverse this directory.
        fs::set_permissions(folder.path(), std::os::unix::fs::PermissionsExt::from_mode(0o755))?;

        let mut command = swell(&setup.swell);
        command
            .args([
                "dev",
                "--agents=2",
                "--first-port=30000",
                "--gateway-admin=127.0.0.1:0",
                "--data",
            ])
            .arg(folder.path().join("data"));

        command
            .arg(format!("--listen={server}"))
            .arg(format!("--gateway={gateway}"))
            .env("HOME", folder.path());

        let mut process = Process::start("swell dev", command, &folder.path().join("dev.log"))?;
        process.listens(gateway).await?;
        let token =
            fs::read_to_string(folder.path().join("data/server/tokens/admin"))?.trim().to_owned();
        let cluster = Self {
            process,
            program: setup.swell.clone(),
            api: Api { server, token },
            gateway,
            versions: 0,
            folder,
        };

        for line in
            ["env create production", "repo create shop", "pipeline create shop --repo shop"]
        {
            cluster.swell(&Vec::from_iter(line.split(' '))).await?;
        }

        cluster
            .wait_for("/v1/targets", |targets| targets["items"][1]["state"] == "connected")
            .await?;
        Ok(cluster)
    }

    async fn swell(&self, arguments: &[&str]) -> Result<()> {
        let mut command = swell(&self.program);
        command
            .env("SWELL_ADDR", format!("http://{}", self.api.server))
            .env("SWELL_TOKEN", &self.api.token);

        let output = command
            .env("HOME", self.folder.path())
            .current_dir(self.folder.path())
            .args(arguments)
            .output()
            .await?;
        ensure!(
            output.status.success(),
            "swell {} failed: {}",
            arguments.join(" "),
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(())
    }

    /// Deploys a release that fails the share `failing` of its requests, and waits until its
    /// rollout has ended in the state `end`.
    async fn deploy(&mut self, failing: f64, settings: &str, end: &str) -> Result<()> {
        self.versions += 1;
        let version = self.versions;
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

        fs::create_dir_all(self.folder.path().join("out"))?;
        fs::write(self.folder.path().join("out/shop.py"), SERVICE)?;
        fs::write(self.folder.path().join("swell.toml"), file)?;
        self.swell(&[
            "artifact",
            "push",
            "shop",
            "out",
            "--file=swell.toml",
            &format!("--commit={version:040x}"),
        ])
        .await?;

        self.swell(&[
            "deploy",
            "shop",
            "--env=production",
            "--detach",
            &format!("--release=shop@{version}"),
        ])
        .await?;

        let rollouts = self
            .wait_for("/v1/rollouts?limit=1", |rollouts| rollouts["items"][0]["ended"] == true)
            .await?;
        ensure!(
            rollouts["items"][0]["state"] == end,
            "the rollout did not end as {end}: {rollouts}"
        );
        Ok(())
    }

    async fn wait_for(&self, path: &str, condition: impl Fn(&Value) -> bool) -> Result<Value> {
        let deadline = Instant::now() + WAIT_MAX;
        loop {
            let answer = self.api.get(path).await?;
            if condition(&answer) {
                return Ok(answer);
            }
            ensure!(
                Instant::now() < deadline,
                "waited {WAIT_MAX:?} for another answer to {path}: {answer}"
            );
            sleep(Duration::from_millis(200)).await;
        }
    }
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
                        let mut met = met.lock().unwrap_or_else(PoisonError::into_inner);
                        *met = Met { failed: met.failed + 1, last_failure: Some(Instant::now()) };
                    }
                });
            }
        });
        Self { met, _arriving: arriving }
    }

    fn met(&self) -> MutexGuard<'_, Met> {
        self.met.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
