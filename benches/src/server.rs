//! Starts and drives a `swell server` on loopback, with a temporary data directory.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use swell_api::access::token::NewToken;
use swell_loadgen::api::Api;
use swell_values::principal::Role;
use tokio::{
    process::Command,
    time::{Instant, sleep},
};

use crate::{
    Setup,
    process::{Process, Usage, folder, free_address},
};

/// How long a server may take until it is ready.
const READY_WITHIN: Duration = Duration::from_secs(60);

/// A server with its data directory.
#[derive(Debug)]
pub struct Server {
    program: PathBuf,
    /// Additional arguments for the next start.
    arguments: Vec<String>,
    pub listen: SocketAddr,
    peer_listen: SocketAddr,
    process: Option<Process>,
    folder: tempfile::TempDir,
    pushes: AtomicU64,
}

impl Server {
    /// Starts a server and waits until it is ready.
    pub async fn start(setup: &Setup) -> Result<Self> {
        Self::start_with(setup, &[]).await
    }

    /// Like `start`, with additional arguments.
    pub async fn start_with(setup: &Setup, arguments: &[&str]) -> Result<Self> {
        let server = Self::new(setup, folder()?, arguments)?;
        found(&server.program, &server.data()).await?;
        server.started().await
    }

    /// Starts a server that other machines reach at `host`, and waits until it is ready.
    pub async fn start_at(setup: &Setup, host: Ipv4Addr) -> Result<Self> {
        let mut server = Self::new(setup, folder()?, &[])?;
        server.listen.set_ip(Ipv4Addr::UNSPECIFIED.into());
        server.arguments.push(format!("--advertise={host}:{}", server.listen.port()));
        found(&server.program, &server.data()).await?;
        server.resume().await?;
        server.listen.set_ip(Ipv4Addr::LOCALHOST.into());
        Ok(server)
    }

    /// Starts a server on `folder`, and waits until it is ready. The caller must have written the
    /// subdirectory `data` and passed it to [`found`].
    pub async fn start_on(setup: &Setup, folder: tempfile::TempDir) -> Result<Self> {
        Self::new(setup, folder, &[])?.started().await
    }

    /// Starts a server that joins a cluster with `token`, and waits until it votes.
    pub async fn join(setup: &Setup, token: &str, arguments: &[&str]) -> Result<Self> {
        let name = format!("--name=joiner-{}", fastrand::u32(..));
        Self::new(setup, folder()?, &[arguments, &["--join", token, &name]].concat())?
            .started()
            .await
    }

    fn new(setup: &Setup, folder: tempfile::TempDir, arguments: &[&str]) -> Result<Self> {
        let arguments = arguments.iter().map(|argument| (*argument).to_owned()).collect();
        let program = setup.swell.clone();
        let listen = free_address()?;
        let peer_listen = free_address()?;
        Ok(Self {
            program,
            arguments,
            listen,
            peer_listen,
            process: None,
            folder,
            pushes: AtomicU64::new(0),
        })
    }

    async fn started(mut self) -> Result<Self> {
        self.resume().await?;
        Ok(self)
    }

    /// Its process, while it runs.
    pub fn process(&self) -> Result<&Process> {
        self.process.as_ref().context("the server does not run")
    }

    /// Returns the server's data directory.
    pub fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    /// Restarts the server on its existing data.
    pub async fn resume(&mut self) -> Result<()> {
        // Turns off the limits per token, because one token stands in for thousands of clients.
        // Arguments override this file.
        let settings = self.folder.path().join("server.toml");
        fs::write(&settings, "token_rate = 0\ntoken_concurrency = 0\n")?;

        let mut command = swell(&self.program);
        command.args(["server", "--data"]).arg(self.data());
        command
            .arg(format!("--listen={}", self.listen))
            .arg(format!("--peer-listen={}", self.peer_listen));
        command.arg("--config").arg(settings).args(&self.arguments);

        let mut process =
            Process::start("swell server", command, &self.folder.path().join("server.log"))?;
        process.listens(self.listen).await?;
        let process = self.process.insert(process);
        let deadline = Instant::now() + READY_WITHIN;

        // The server may not have written its tokens yet, but the readiness check needs no token.
        let api = Api {
            server: (Ipv4Addr::LOCALHOST, self.listen.port()).into(),
            token: "none".to_owned(),
        };
        while !is_ready(&api).await {
            ensure!(process.runs()?, "swell server ended before it was ready: {}", process.tail());
            ensure!(
                Instant::now() < deadline,
                "swell server is not ready after {READY_WITHIN:?}: {}",
                process.tail()
            );
            sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    /// Describes whether the server is running, with the end of its log.
    pub fn condition(&mut self) -> String {
        let Some(process) = &mut self.process else { return "the server does not run".to_owned() };
        let runs = process.runs().unwrap_or_default();
        format!(
            "the server {}; the end of its log:\n{}",
            if runs { "runs" } else { "has ended" },
            process.tail()
        )
    }

    /// Creates a token and returns its secret. A gateway's token is valid for all environments.
    pub async fn create_token(&self, role: Role, name: &str) -> Result<String> {
        let request =
            NewToken { all_environments: role == Role::Gateway, ..NewToken::new(name, role) };
        Ok(self.api()?.connect().await?.create_token(&request).await?)
    }

    /// Creates a join token that admits `uses` simulated agents to the first zone. `arguments` are
    /// passed to `swell cluster token`, to grant more.
    pub async fn join_token(&self, uses: u32, arguments: &[&str]) -> Result<String> {
        let line =
            format!("cluster token --role agent --region simulated --zone zone-0 --uses {uses}");
        let output = self.client()?.args(line.split(' ')).args(arguments).output().await?;
        ensure!(
            output.status.success(),
            "swell cluster token failed: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(String::from_utf8(output.stdout)?)
    }

    pub fn admin_token(&self) -> Result<String> {
        let path = self.data().join("tokens/admin");
        Ok(fs::read_to_string(&path)
            .with_context(|| format!("failed to read {}", path.display()))?
            .trim()
            .to_owned())
    }

    /// An API client with the admin's token.
    pub fn api(&self) -> Result<Api> {
        Ok(Api { server: self.listen, token: self.admin_token()? })
    }

    /// The client `swell`, as an admin of this server.
    pub fn client(&self) -> Result<Command> {
        let mut command = swell(&self.program);
        command
            .env("SWELL_ADDR", format!("http://{}", self.listen))
            .env("SWELL_TOKEN", self.admin_token()?);
        command.env("HOME", self.folder.path()).kill_on_drop(true);
        Ok(command)
    }

    /// Memory and processor time of the server.
    pub fn usage(&self) -> Result<Usage> {
        Usage::of(self.process()?.id()?)
    }

    /// Kills the server.
    pub async fn kill(&mut self) -> Result<()> {
        self.process.take().context("the server does not run")?.kill().await
    }

    /// Stops the server and removes its data.
    pub async fn stop(mut self) -> Result<()> {
        match self.process.take() {
            Some(process) => process.stop().await,
            None => Ok(()),
        }
    }

    /// Creates a pipeline whose releases are pushed by [`Server::push`].
    pub async fn create_pipeline(&self, name: &str) -> Result<()> {
        let api = self.api()?;
        api.post("/v1/repositories", &json!({ "name": name })).await?;
        api.post("/v1/pipelines", &json!({ "name": name, "source": { "hosted": name } })).await?;
        Ok(())
    }

    /// Makes a release from a directory with one file, described by the pipeline file `file`.
    /// Returns the release's id.
    pub async fn push(
        &self,
        pipeline: &str,
        file: &str,
        content: impl AsRef<[u8]>,
    ) -> Result<String> {
        let source = folder()?;
        let toml = source.path().join("swell.toml");
        let dir = source.path().join("out");
        fs::create_dir(&dir)?;
        fs::write(&toml, file)?;
        fs::write(dir.join("content"), content)?;

        // Each release claims a different commit.
        let commit = format!("{:040x}", self.pushes.fetch_add(1, Ordering::Relaxed) + 1);
        let mut command = self.client()?;
        command
            .args(["artifact", "push", pipeline])
            .arg(&dir)
            .args(["--commit", &commit, "--file"])
            .arg(&toml);

        let output = command.output().await.context("failed to run swell artifact push")?;
        ensure!(
            output.status.success(),
            "swell artifact push failed: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        );

        let releases =
            self.api()?.get(&format!("/v1/releases?pipeline={pipeline}&limit=500")).await?;
        let items = releases["items"].as_array().map(Vec::as_slice).unwrap_or_default();
        let number = |item: &Value| {
            item["id"].as_str().and_then(|id| id.rsplit_once('@')?.1.parse::<u64>().ok())
        };
        let newest = items
            .iter()
            .filter_map(number)
            .max()
            .with_context(|| format!("{pipeline} has no release after a push"))?;
        Ok(format!("{pipeline}@{newest}"))
    }

    /// Deploys a release to an environment, and returns the rollout's id.
    pub async fn deploy(&self, pipeline: &str, environment: &str, release: &str) -> Result<String> {
        let body = json!({ "pipeline": pipeline, "environment": environment, "release": release });
        let rollout = self.api()?.post("/v1/rollouts", &body).await?;
        Ok(rollout["id"].as_str().context("a rollout without an id")?.to_owned())
    }

    /// Waits until a rollout has ended, and returns its state.
    pub async fn ended(&self, rollout: &str, limit: Duration) -> Result<String> {
        let mut connection = self.api()?.connect().await?;
        let deadline = Instant::now() + limit;
        loop {
            let shown = connection
                .json(hyper::Method::GET, &format!("/v1/rollouts/{rollout}"), None)
                .await?;
            if shown["ended"] == true {
                return Ok(shown["state"].as_str().unwrap_or_default().to_owned());
            }
            ensure!(
                Instant::now() < deadline,
                "rollout {rollout} has not ended after {limit:?}: {shown}"
            );
            sleep(Duration::from_millis(50)).await;
        }
    }
}

/// Initializes a cluster in `data`, which is empty or holds a history on which no server has run.
pub async fn found(program: &Path, data: &Path) -> Result<()> {
    let output = swell(program)
        .args(["cluster", "init", "--config=/dev/null", "--data"])
        .arg(data)
        .output()
        .await?;
    ensure!(
        output.status.success(),
        "swell cluster init failed: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(())
}

async fn is_ready(api: &Api) -> bool {
    let Ok(mut connection) = api.connect().await else { return false };
    let answer = connection.send(hyper::Method::GET, "/readyz", Default::default()).await;
    answer.is_ok_and(|(status, _)| status == hyper::StatusCode::OK)
}

/// A command for `program` that ignores this user's settings.
pub fn swell(program: &Path) -> Command {
    let mut command = Command::new(program);
    command
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap_or_default())
        .env("LC_ALL", "C.UTF-8");
    command
}
