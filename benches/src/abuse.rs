//! How long a bystander's requests take while one client abuses the server, beside how long they took just before. The abuser runs on the
//! same processors.

mod loads;

use std::{fs, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use hyper::Method;
use swell_model::principal::Role;
use tokio::{
    process::Command,
    time::{Instant, sleep},
};

use self::loads::{Load, bomb};
use crate::{
    Setup,
    goal::Goal,
    process::{Process, folder, installed, version},
    report::Report,
    sample::{Paired, ms, percentile},
    server::Server,
    start::run_git,
};

const FILE: &str = "[build]\nrun = \"true\"\n[package]\nrun = \"cp swell.toml $OUT\"\n";

/// A change that appends one event, and concerns no actor.
const CHANGE: &str = "/v1/cluster/seal-key";

/// The requests of the bystander.
const PROBES: [(&str, Method, &str); 3] = [
    ("read", Method::GET, "/v1/pipelines"),
    ("change", Method::POST, CHANGE),
    ("git", Method::GET, "/git/shop/info/refs?service=git-upload-pack"),
];
/// Keeps the bystander within its rate.
const PROBE_PAUSE: Duration = Duration::from_millis(15);

/// The modes of slowhttptest, and its connections in each, which it opens within three seconds.
const SLOW_MODES: [(&str, &str); 4] = [("headers", "-H"), ("bodies", "-B"), ("ranges", "-R"), ("reads", "-X")];
const SLOW_CONNECTIONS: u32 = 3000;

/// How long `main` may take to be built before the benchmark gives up.
const WAIT_MAX: Duration = Duration::from_secs(600);

/// The times of each of [`PROBES`].
type Times = [Vec<Duration>; PROBES.len()];

struct Scene {
    server: Server,
    report: Report,
    /// The abuser's token, a developer's.
    token: String,
    /// Sizes and times are divided by it.
    divisor: u32,
}

pub async fn run(setup: &Setup, report: Report) -> Result<()> {
    let (git, slow) = (installed("git", "git")?, installed("slowhttptest", "slowhttptest")?);
    report.versions(&[("git", version(&git, &["--version"]).await?)]);
    let (folder, divisor) = (folder()?, if setup.quick { 10 } else { 1 });
    let mut server = Server::start(setup).await?;
    server.create_pipeline("shop").await?;
    append_events(&server, 40_000 / divisor / divisor).await?;
    server.kill().await?;
    // The limits that a server has by default.
    server.arguments = ["--runner", "--token-rate=100", "--token-concurrency=64"].map(str::to_owned).into();
    server.resume().await?;
    let token = server.create_token(Role::Developer, "mallory").await?;
    let scene = Scene { server, report, token, divisor };
    for (name, load) in scene.loads()? {
        let usual = scene.probe().await?;
        let running = Load { clients: load.clients.div_ceil(divisor), ..load }.start(scene.server.listen);
        let loaded = scene.probe().await.context(name)?;
        scene.compare(name, loaded, usual, &running.stop())?;
    }
    for (name, mode) in SLOW_MODES {
        scene.slow_clients(&slow, name, mode, &folder.path().join("slow.log")).await?;
    }
    // Last, since their builds go on.
    scene.branches(&git, &folder.path().join("repository")).await?;
    scene.server.stop().await
}

async fn append_events(server: &Server, count: u32) -> Result<()> {
    const WRITERS: u32 = 50;
    let writers = (0..WRITERS).map(async |_| {
        let mut connection = server.api()?.connect().await?;
        for _ in 0..count / WRITERS {
            connection.json(Method::POST, CHANGE, None).await?;
        }
        anyhow::Ok(())
    });
    futures::future::try_join_all(writers).await.map(drop)
}

impl Scene {
    fn loads(&self) -> Result<[(&'static str, Load); 4]> {
        let load = |clients, line: &str, headers: &str, body: &[u8], repeated| {
            let head = format!("{line} HTTP/1.1\r\nhost: x\r\nconnection: close\r\nauthorization: Bearer {}\r\n", self.token);
            Load { clients, start: [format!("{head}{headers}\r\n\r\n").as_bytes(), body].concat().into(), repeated }
        };
        let single_bytes = |count, pause_ms| Some((Bytes::from("1\r\n0\r\n".repeat(count)), Duration::from_millis(pause_ms)));
        let import = format!("POST /v1/pipelines/shop/artifacts?commit={}&file_bytes={}", "a".repeat(40), FILE.len());
        let (chunked, file) = ("transfer-encoding: chunked", format!("{:x}\r\n{FILE}\r\n", FILE.len()));
        let fetch = format!("{chunked}\r\ncontent-type: application/x-git-upload-pack-request");
        let bomb = [FILE.as_bytes(), &bomb()?].concat();
        Ok([
            ("64 slow fetches", load(64, "POST /git/shop/git-upload-pack", &fetch, b"", single_bytes(1, 20_000))),
            ("500 catch-up streams", load(500, "GET /v1/events?after=0.0", "accept: text/event-stream", b"", None)),
            ("60 one-byte uploads", load(60, &import, chunked, file.as_bytes(), single_bytes(10_000, 1))),
            ("6 bombs of 20 GiB", load(6, &import, &format!("content-length: {}", bomb.len()), &bomb, None)),
        ])
    }

    /// Asks as the bystander for ten seconds, after three in which a load begins or ends. Every request must succeed.
    async fn probe(&self) -> Result<Times> {
        sleep(Duration::from_secs(3) / self.divisor).await;
        let (api, mut times) = (self.server.api()?, Times::default());
        let end = Instant::now() + Duration::from_secs(10) / self.divisor;
        while Instant::now() < end {
            for ((name, method, path), times) in PROBES.into_iter().zip(&mut times) {
                let began = Instant::now();
                let (status, _) = api.connect().await?.send(method, path, Bytes::new()).await?;
                ensure!(status.is_success(), "the bystander's {name} was answered with {status}");
                times.push(began.elapsed());
                sleep(PROBE_PAUSE).await;
            }
        }
        Ok(times)
    }

    fn compare(&self, load: &str, loaded: Times, usual: Times, about: &str) -> Result<()> {
        for (((name, ..), mut loaded), mut usual) in PROBES.into_iter().zip(loaded).zip(usual) {
            let at = |times: &mut [Duration], percent| percentile(times, percent).map(ms).context("no request was made");
            let medians = Paired { ours: at(&mut loaded, 50.0)?, peer: at(&mut usual, 50.0)? };
            let note =
                format!("median beside usual; p99 {:.1} beside {:.1} ms; {about}", at(&mut loaded, 99.0)?, at(&mut usual, 99.0)?);
            self.report.compared(&format!("{load}: {name}"), &[medians], "ms", Some(Goal::MaxRatio(1.5)), &note)?;
        }
        Ok(())
    }

    async fn slow_clients(&self, program: &Path, name: &str, mode: &str, log: &Path) -> Result<()> {
        let usual = self.probe().await?;
        let connections = SLOW_CONNECTIONS / self.divisor;
        let path = if mode == "-B" { "v1/pipelines" } else { "openapi.json" };
        // It polls without a pause, and would take one of the server's processors, as an attacker on another machine cannot.
        let mut command = Command::new("chrt");
        command.args(["--idle", "0"]).arg(program);
        command.args([mode, "-c", &connections.to_string(), "-r", &(connections / 3).to_string(), "-i", "1", "-l", "60"]);
        // It has no option for a token, and writes this value as it is.
        command.args(["-j", &format!("a=b\r\nAuthorization: Bearer {}", self.token)]);
        command.args(["-u", &format!("http://{}/{path}", self.server.listen)]);
        let mut process = Process::start("slowhttptest", command, log)?;
        let loaded = self.probe().await?;
        let about = if process.runs()? { "it ran throughout" } else { "it ended early" };
        self.compare(&format!("slowhttptest, {name}"), loaded, usual, about)
    }

    async fn branches(&self, git: &Path, repository: &Path) -> Result<()> {
        fs::create_dir(repository)?;
        fs::write(repository.join("swell.toml"), FILE)?;
        let git = async |arguments: &[&str]| run_git(git, repository, arguments).await;
        git(&["init", "--initial-branch=main"]).await?;
        for number in 0..=500 / self.divisor {
            if number > 0 {
                git(&["branch", &format!("a/{number}")]).await?;
            }
            fs::write(repository.join("number"), number.to_string())?;
            git(&["add", "--all"]).await?;
            git(&["commit", "--message", "count"]).await?;
        }
        // Not the repository that the bystander lists, whose answer would be 500 lines longer than usual.
        self.server.create_pipeline("branchy").await?;
        let usual = self.probe().await?;
        let url = format!("http://mallory:{}@{}/git/branchy", self.token, self.server.listen);
        git(&["push", &url, "refs/heads/a/*:refs/heads/a/*"]).await?;
        git(&["push", &url, "main"]).await?;
        let (loaded, built) = tokio::try_join!(self.probe(), self.until_main_is_built())?;
        self.compare("500 branches", loaded, usual, "their builds run on the same machine")?;
        self.report.alone("500 branches: main pushed to built", &[built.as_secs_f64()], "s", Some(Goal::Max(5.0)), "")
    }

    async fn until_main_is_built(&self) -> Result<Duration> {
        let (api, began) = (self.server.api()?, Instant::now());
        loop {
            let page = api.get("/v1/builds?pipeline=branchy&state=ended&limit=500").await?;
            if let Some(build) =
                page["items"].as_array().into_iter().flatten().find(|build| build["git_ref"] == "refs/heads/main")
            {
                ensure!(build["release"].is_string(), "the build of main failed: {build}");
                return Ok(began.elapsed());
            }
            ensure!(began.elapsed() < WAIT_MAX, "main is not built after {WAIT_MAX:?}");
            sleep(Duration::from_millis(100)).await;
        }
    }
}
