//! Measures the caches of builds: restoring 10 GiB compared with 100 MiB, a rebuild of unchanged
//! inputs, and the hit rate over a real history.
//!
//! `SWELL_BENCH_HISTORY` names a git repository, and `SWELL_BENCH_LOCK_FILE` names its lock file
//! (by default `Cargo.lock`). The repository's newest commits are pushed one by one, with a
//! pipeline file added. None of their code runs, and the cache only holds a copy of the lock file.
//!
//! Needs 40 GiB of free disk.

use std::{
    env, fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use hyper::Method;
use serde_json::Value;
use swell_values::principal::Role;
use tokio::time::{Instant, sleep};

use crate::{
    Setup,
    goal::Goal,
    process::{folder, installed, version},
    report::Report,
    sample::Paired,
    server::Server,
    start::run_git,
};

const ROUNDS: usize = 15;

/// The number of commits to replay, following first parents. The history must have at least this
/// many.
const COMMITS: usize = 500;

/// The timeout for one build. The next constant is the interval at which the build is polled.
const WAIT_MAX: Duration = Duration::from_secs(1800);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub async fn run(setup: &Setup, report: Report) -> Result<()> {
    let git = installed("git", "git")?;
    report.versions(&[("git", version(&git, &["--version"]).await?)]);
    let history = env::var_os("SWELL_BENCH_HISTORY").map(fs::canonicalize).transpose();
    let history = history.context("failed to find the directory of SWELL_BENCH_HISTORY")?;
    let folder = folder()?;
    let server = Server::start_with(
        setup,
        &["--runner", "--runner-config", "/dev/null", "--cache-size", "40GiB"],
    )
    .await?;
    let project = |name| Project::create(&server, &git, folder.path(), name);

    // The replay runs first, so that an unsuitable history is noticed at once.
    match history {
        Some(history) => replay(setup, &report, project("history").await?, &history).await?,
        None => eprintln!(
            "the hit rate is NOT measured: set SWELL_BENCH_HISTORY to a git repository with a lock file"
        ),
    }
    restore(setup, &report, project("large").await?, project("small").await?).await?;
    server.stop().await
}

async fn restore(
    setup: &Setup,
    report: &Report,
    mut large: Project<'_>,
    mut small: Project<'_>,
) -> Result<()> {
    let (large_mib, small_mib) = if setup.quick { (20, 1) } else { (10 << 10, 100) };
    // Random hex digits compress to half their size, as packages do.
    let fill = |mib: u32| {
        let write =
            format!("basenc --base16 /dev/urandom | head -c {mib}M | split -a 5 -b 128K - deps/");
        format!("mkdir deps; {write}")
    };
    let first = large.build("lock", &fill(large_mib)).await?;
    small.build("lock", &fill(small_mib)).await?;

    let mut restores = Vec::new();
    let mut builds = Vec::new();
    let mut unchanged = Vec::new();
    for round in 0..setup.rounds(ROUNDS) {
        let script = format!("test -s deps/aaaaa # {round}");
        // Each measured build follows one that leaves nothing to clean up, so that neither side
        // pays for the other's cleanup.
        let ours = large.build("lock", &script).await?;
        let again = large.build("lock", &script).await?;
        let peer = small.build("lock", &script).await?;
        small.build("lock", &script).await?;
        let checkout = |build: &Value| span(&build["attempts"][0]["phases"][0], "started_at");
        restores.push(Paired { ours: checkout(&ours)?, peer: checkout(&peer)? });
        builds.push(Paired { ours: span(&ours, "created_at")?, peer: span(&peer, "created_at")? });
        ensure!(again["unchanged_since"] == ours["id"], "the same tree was built again: {again}");
        unchanged.push(span(&again, "created_at")?);
    }

    let case = format!("checkout with {large_mib} MiB of cache");
    let note = format!("beside {small_mib} MiB; both on the runner");
    report.compared(&case, &restores, "ms", Some(Goal::MaxRatio(1.2)), &note)?;
    report.compared("the whole build", &builds, "ms", Some(Goal::MaxRatio(1.2)), &note)?;
    report.alone(
        "push accepted to release, inputs unchanged",
        &unchanged,
        "ms",
        Some(Goal::Max(1000.0)),
        "",
    )?;

    report.alone(
        "the build that makes and saves the large cache",
        &[span(&first, "created_at")? / 1000.0],
        "s",
        None,
        "",
    )?;
    fs::remove_dir_all(large.server.data().join("runner/caches"))?;

    let cold = large.build("lock", "test -s deps/aaaaa").await?;
    report.alone(
        "a build on a runner that must fetch it first",
        &[span(&cold, "created_at")? / 1000.0],
        "s",
        None,
        "",
    )
}

async fn replay(
    setup: &Setup,
    report: &Report,
    mut project: Project<'_>,
    history: &Path,
) -> Result<()> {
    let lock = env::var("SWELL_BENCH_LOCK_FILE").unwrap_or_else(|_| "Cargo.lock".to_owned());
    let commits = if setup.quick { 5 } else { COMMITS };
    let mut results = Vec::new();
    project.git(&["fetch", "--quiet", "--no-tags", &history.to_string_lossy(), "HEAD"]).await?;

    let oldest =
        project.git(&["cat-file", "-e", &format!("FETCH_HEAD~{}:{lock}", commits - 1)]).await;
    oldest.with_context(|| {
        format!(
            "{} must be a complete clone whose last {commits} commits have {lock}",
            history.display()
        )
    })?;

    let script = format!("mkdir -p deps; cp {lock} deps/lock");
    for back in (0..commits).rev() {
        project.git(&["read-tree", "-u", "--reset", &format!("FETCH_HEAD~{back}")]).await?;
        let build = project.build(&lock, &script).await?;
        let Some(result) = build["attempts"][0]["caches"][0]["result"].as_str() else { continue };
        results.push(result.to_owned());
    }

    let count = |name: &str| results.iter().filter(|result| *result == name).count();
    let note = format!(
        "{commits} commits of {}, keyed by {lock}: {} hits, {} fallbacks, {} misses; each new lock file is a fallback",
        history.file_name().unwrap_or_default().to_string_lossy(),
        count("hit"),
        count("fallback"),
        count("miss")
    );

    let share = |builds: usize| [100.0 * builds as f64 / results.len() as f64];
    report.alone(
        "hit rate over a real history",
        &share(count("hit")),
        "%",
        Some(Goal::Min(80.0)),
        &note,
    )?;

    let note = "on one branch all but the first build, whatever the history";
    report.alone(
        "the same with fallbacks",
        &share(count("hit") + count("fallback")),
        "%",
        None,
        note,
    )
}

/// Milliseconds from the time `start` of a record to its end.
fn span(record: &Value, start: &str) -> Result<f64> {
    Ok(record["ended_at"].as_f64().context("a record without an end")?
        - record[start].as_f64().context("a record without a start")?)
}

/// A pipeline with one cache, and its repository.
struct Project<'a> {
    server: &'a Server,
    program: &'a Path,
    name: &'static str,
    folder: PathBuf,
    url: String,
    last_build: Value,
}

impl<'a> Project<'a> {
    async fn create(
        server: &'a Server,
        program: &'a Path,
        parent: &Path,
        name: &'static str,
    ) -> Result<Self> {
        server.create_pipeline(name).await?;
        let url = format!(
            "http://bench:{}@{}/git/{name}",
            server.create_token(Role::Developer, name).await?,
            server.listen
        );
        run_git(program, parent, &["init", "--quiet", "--initial-branch=main", name]).await?;
        fs::write(parent.join(name).join("lock"), name)?;
        Ok(Self { server, program, name, folder: parent.join(name), url, last_build: Value::Null })
    }

    async fn git(&self, arguments: &[&str]) -> Result<()> {
        run_git(self.program, &self.folder, arguments).await
    }

    /// Pushes the directory with a pipeline file, and returns its build once that has succeeded.
    async fn build(&mut self, lock: &str, script: &str) -> Result<Value> {
        let cache = format!("[[cache]]\nkey = ['{lock}']\npaths = ['deps']");
        let file = format!(
            "[build]\nrun = '{script}'\ndisk = '12GiB'\n{cache}\n[package]\nrun = 'cp swell.toml $OUT'\n"
        );
        fs::write(self.folder.join("swell.toml"), file)?;
        self.git(&["add", "--all"]).await?;
        self.git(&["commit", "--quiet", "--allow-empty", "--message", "next"]).await?;
        self.git(&["push", "--quiet", &self.url, "main"]).await?;

        let mut connection = self.server.api()?.connect().await?;
        let deadline = Instant::now() + WAIT_MAX;
        loop {
            let page = connection
                .json(Method::GET, &format!("/v1/builds?pipeline={}&limit=1", self.name), None)
                .await?;
            let build = &page["items"][0];
            if build["ended"] == true && build["id"] != self.last_build {
                ensure!(build["state"] == "ready-to-deploy", "a build failed: {build}");
                self.last_build = build["id"].clone();
                let path = format!("/v1/builds/{}", build["id"].as_str().unwrap_or_default());
                return Ok(connection.json(Method::GET, &path, None).await?);
            }
            ensure!(Instant::now() < deadline, "a build has not ended after {WAIT_MAX:?}: {build}");
            sleep(POLL_INTERVAL).await;
        }
    }
}
