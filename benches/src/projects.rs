//! Six third-party projects, each built twice, tested, deployed and queried through the gateway.
//! Their builds can reach only a package index on this machine, over TLS with its own CA.
//! `benches/projects/` has their pipeline files, and the script that fetches them.
//!
//! `PROJECTS=c,java` selects some of them.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use swell_loadgen::api::Api;
use tokio::{
    process::Command,
    time::{Instant, sleep, timeout},
};

use crate::{
    Setup,
    process::{Process, folder, free_address},
    report::Report,
    server::swell,
    start::run_git,
};

/// For each project: the name of its files, a description, a path that it serves, and text from
/// that page.
const PROJECTS: [[&str; 4]; 6] = [
    ["c", "Tinyproxy (C, autotools)", "/", "Number of requests"],
    ["python", "Flask (Python, wheel)", "/hello", "Hello, World!"],
    ["node", "Express (Node)", "/", "Hello World"],
    ["rust", "tiny-http (Rust)", "/", "hello world"],
    ["java", "Commons Codec (Java, Maven)", "/", "MZXW6YTBOI"],
    ["site", "ItsDangerous (Sphinx site)", "/", "ItsDangerous"],
];

/// The name by which builds reach the index.
const INDEX: &str = "index.test";

/// The end of every pipeline file.
const DEPLOY: &str =
    "\n[deploy.production]\nauto = [\"main\"]\nwaves = [\"100%\"]\nbake = \"1s\"\n";

/// The timeout for each step: fetching, a build, a rollout.
const WAIT_MAX: Duration = Duration::from_secs(15 * 60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A cluster on this machine, and the index.
struct Site {
    recipes: PathBuf,
    folder: PathBuf,
    index: SocketAddr,
    gateway: SocketAddr,
    listen: SocketAddr,
}

pub async fn run(setup: &Setup, report: Report) -> Result<()> {
    let all = PROJECTS.map(|[name, ..]| name).join(",");
    let names = std::env::var("PROJECTS")
        .unwrap_or_else(|_| if setup.quick { "python".to_owned() } else { all.clone() });
    let find = |name: &str| {
        PROJECTS
            .into_iter()
            .find(|project| project[0] == name)
            .with_context(|| format!("`{name}` is none of {all}"))
    };

    let projects = names.split(',').map(find).collect::<Result<Vec<_>>>()?;
    let recipes = fs::canonicalize("benches/projects")
        .context("run this benchmark in the root of the checkout")?;
    let folder = folder()?;
    let site = Site {
        recipes,
        folder: folder.path().to_owned(),
        index: free_address()?,
        gateway: free_address()?,
        listen: free_address()?,
    };

    report.versions(&[]);
    let _index = site.start_index().await?;
    let mut cluster = site.start_cluster(setup)?;
    let measured = async {
        cluster.listens(site.gateway).await?;
        site.api()?.post("/v1/environments", &json!({ "name": "production" })).await?;
        for project in projects {
            site.measure(project, &report).await.with_context(|| project[1])?;
        }
        anyhow::Ok(())
    };

    let measured = measured.await;
    // Stops the cluster even after a failure, because services outlive a cluster that is only
    // killed.
    cluster.stop().await.and(measured)
}

impl Site {
    async fn start_index(&self) -> Result<Process> {
        let request = format!(
            "req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out ca.pem -subj /CN={INDEX} -addext subjectAltName=DNS:{INDEX}"
        );
        output_of(Command::new("openssl").args(request.split(' ')).current_dir(&self.folder))
            .await?;
        let mut command = Command::new("/usr/bin/python3");
        command
            .arg(self.recipes.join("index.py"))
            .arg(self.index.port().to_string())
            .current_dir(&self.folder);
        let mut index = Process::start("the index", command, &self.folder.join("index.log"))?;
        index.listens(self.index).await?;
        Ok(index)
    }

    fn start_cluster(&self, setup: &Setup) -> Result<Process> {
        let config = self.folder.join("runner.toml");
        let ca_file = self.folder.join("ca.pem");
        let index = self.index;
        fs::write(
            &config,
            format!(
                "[network]\nallow = ['{INDEX}', '{index}']\nhosts = {{ '{INDEX}' = '127.0.0.1' }}\nca_file = {ca_file:?}"
            ),
        )?;

        let mut command = swell(&setup.swell);
        command
            .args(["dev", "--agents=1", "--runner-config"])
            .arg(config)
            .arg("--data")
            .arg(self.folder.join("data"));
        command.args([format!("--listen={}", self.listen), format!("--gateway={}", self.gateway)]);
        command.arg(format!("--gateway-admin={}", free_address()?)).env("HOME", &self.folder);
        Process::start("swell dev", command, &self.folder.join("dev.log"))
    }

    fn api(&self) -> Result<Api> {
        Ok(Api {
            server: self.listen,
            token: fs::read_to_string(self.folder.join("data/server/tokens/admin"))?
                .trim()
                .to_owned(),
        })
    }

    async fn measure(&self, [name, title, path, text]: [&str; 4], report: &Report) -> Result<()> {
        let source = self.fetch(name).await?;
        let api = self.api()?;
        let git = Path::new("git");
        api.post("/v1/repositories", &json!({ "name": name })).await?;
        api.post("/v1/pipelines", &json!({ "name": name, "source": { "hosted": name } })).await?;
        run_git(git, &source, &["init", "--quiet", "--initial-branch=main"]).await?;
        for (before, (round, cache)) in
            [("first build", "miss"), ("second build", "hit")].into_iter().enumerate()
        {
            // Changes the tree, because an unchanged one would reuse the first artifact.
            fs::write(source.join("round"), round)?;
            run_git(git, &source, &["add", "--all", "--force"]).await?;
            run_git(git, &source, &["commit", "--quiet", "--message", round]).await?;
            run_git(
                git,
                &source,
                &[
                    "push",
                    "--quiet",
                    &format!("http://bench:{}@{}/git/{name}", api.token, api.server),
                    "main",
                ],
            )
            .await?;

            let build = ended(&api, "builds", name, before).await?;
            let attempt = &build["attempts"][0];
            ensure!(
                build["state"] == "ready-to-deploy",
                "the {round} failed: {:#}",
                attempt["failure"]
            );
            ensure!(
                attempt["caches"][0]["result"] == cache,
                "the cache of the {round} is no {cache}: {attempt:#}"
            );

            let note = format!("cache {cache}, {:.1} MB from the index", received(attempt)? / 1e6);
            let rollout = ended(&api, "rollouts", name, before).await?;
            ensure!(rollout["state"] == "deployed", "the {round} was not deployed: {rollout:#}");
            let host = format!("Host: web.{name}.production");
            let url = format!("http://{}{path}", self.gateway);
            let page = output_of(Command::new("curl").args([
                "-fsS",
                "--noproxy",
                "*",
                "--retry",
                "3",
                "-H",
                &host,
                &url,
            ]))
            .await?;

            ensure!(page.contains(text), "the gateway answers without `{text}`: {page}");
            let seconds = |field: &str| build[field].as_f64().unwrap_or_default() / 1000.0;
            report.alone(
                &format!("{title}, {round}"),
                &[seconds("ended_at") - seconds("created_at")],
                "s",
                None,
                &note,
            )?;
        }
        Ok(())
    }

    /// Puts a project's packages into the index, and returns the directory with its sources and its
    /// pipeline file.
    async fn fetch(&self, name: &str) -> Result<PathBuf> {
        let source = self.folder.join(name);
        let scratch = folder()?;
        let index = format!("{INDEX}:{}", self.index.port());
        let mut command = Command::new("bash");
        command
            .arg(self.recipes.join("fetch.sh"))
            .arg(name)
            .arg(&source)
            .arg(self.folder.join("index"));
        output_of(command.env("INDEX_URL", format!("https://{index}")).current_dir(scratch.path()))
            .await?;

        let file = fs::read_to_string(self.recipes.join(name).with_extension("toml"))?;
        fs::write(source.join("swell.toml"), file.replace("@INDEX@", &index) + DEPLOY)?;
        Ok(source)
    }
}

/// Bytes that an attempt got from the index. It must have reached nothing else.
fn received(attempt: &Value) -> Result<f64> {
    let ledger = &attempt["egress"];
    let reached = || {
        ledger["entries"]
            .as_array()
            .into_iter()
            .flatten()
            .filter(|entry| entry["outcome"] == "reached")
    };

    let is_contained = attempt["unisolated"].is_null() && ledger["incomplete"] == false;
    ensure!(
        is_contained && reached().all(|entry| entry["host"] == INDEX),
        "more than the index was in reach: {attempt:#}"
    );
    Ok(reached().filter_map(|entry| entry["received_bytes"].as_u64()).sum::<u64>() as f64)
}

/// Waits until the build or rollout that follows `before` earlier ones of the pipeline has ended,
/// and returns it.
pub async fn ended(api: &Api, collection: &str, pipeline: &str, before: usize) -> Result<Value> {
    let deadline = Instant::now() + WAIT_MAX;
    loop {
        let page = api.get(&format!("/v1/{collection}?pipeline={pipeline}")).await?;
        let items = page["items"].as_array().filter(|items| items.len() > before);
        let newest = items.into_iter().flatten().max_by_key(|item| item["created_at"].as_u64());
        if let Some(id) =
            newest.filter(|item| item["ended"] == true).and_then(|item| item["id"].as_str())
        {
            return Ok(api.get(&format!("/v1/{collection}/{id}")).await?);
        }
        ensure!(
            Instant::now() < deadline,
            "the {collection} have not ended after {WAIT_MAX:?}: {page}"
        );
        sleep(POLL_INTERVAL).await;
    }
}

async fn output_of(command: &mut Command) -> Result<String> {
    let program = command.as_std().get_program().to_string_lossy().into_owned();
    let output = timeout(WAIT_MAX, command.kill_on_drop(true).output())
        .await?
        .with_context(|| format!("failed to run {program}"))?;
    ensure!(
        output.status.success(),
        "{program} failed: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
