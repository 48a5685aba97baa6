//! `cargo xtask fuzz-api`: schemathesis generates valid and invalid requests from `/openapi.json`,
//! and checks a running server's answers against that document.

use std::{env, fs, path::PathBuf, process::Command};

use anyhow::{Context as _, Result, ensure};

use crate::{Usage, demo::cluster::Cluster, product, setup, steps, tools};

/// Pinned: another version has other checks.
const SCHEMATHESIS: &str = "schemathesis==4.32.5";

/// The subcommand with which xtask reruns itself in a network namespace, where generated addresses
/// reach nothing.
pub const ISOLATED: &str = "fuzz-api-isolated";

/// A service that is deployed first, so that there is a build, a release and a rollout to query.
const PIPELINE_FILE: &str = r#"
[build]
run = "true"
[package]
run = "true"
[service.idle]
command = ["/bin/sleep", "86400"]
health = { command = ["/bin/true"] }
[deploy.production]
"#;

/// Reads `[--cases N]`.
fn cases(arguments: &[&str]) -> Result<usize> {
    let cases = match arguments {
        [] => Some(10_000),
        ["--cases", number] => number.parse().ok().filter(|cases| *cases > 0),
        _ => None,
    };
    cases.with_context(|| Usage("fuzz-api takes [--cases N], with N of at least 1".to_owned()))
}

fn environment() -> Result<PathBuf> {
    Ok(steps::tools_dir()?.join("schemathesis"))
}

/// Installs and builds the prerequisites, then continues without a network.
pub fn run(arguments: &[&str]) -> Result<()> {
    cases(arguments)?;
    ensure!(
        setup::is_root(),
        Usage("fuzz-api needs root, for a network namespace and an agent".to_owned())
    );
    setup::run(setup::Purpose::Test)?;
    steps::run(tools::pip_install(&environment()?)?.arg(SCHEMATHESIS))?;
    product::build_for_tests()?;
    steps::run(
        Command::new("unshare").arg("--net").arg(env::current_exe()?).arg(ISOLATED).args(arguments),
    )
}

/// Starts a cluster and runs schemathesis against it. After a failure, the cluster's directory is
/// kept.
pub fn run_isolated(arguments: &[&str]) -> Result<()> {
    steps::run(Command::new("ip").args(["link", "set", "lo", "up"]))?;
    let folder = env::temp_dir().join(format!("swell-fuzz-api-{}", std::process::id()));
    let mut cluster = Cluster::start(&product::program()?, &folder, 7400, 1, 1)?;
    deploy(&cluster)?;

    let document = cluster.get("/openapi.json")?;
    let operations = document.to_string().matches("\"responses\":").count();
    // Operations with few inputs run out of cases early.
    let examples =
        format!("--max-examples={}", (cases(arguments)? * 3 / 2).div_ceil(operations.max(1)));
    let spare = cluster.json(&["token", "create", "spare", "--role", "viewer"])?;

    // The stateful phase gets its own time budget, because a single pass follows only a few links.
    for phases in
        [["--phases=coverage,fuzzing", &examples], ["--phases=stateful", "--max-time=180"]]
    {
        let mut command = Command::new(environment()?.join("bin/schemathesis"));
        command.env_clear().env("SWELL_TOKEN", cluster.admin_token()).current_dir(&folder);
        command.env("SPARE_TOKEN_ID", spare["id"].as_str().context("a token without an id")?);
        command.arg("--config-file").arg(steps::root().join("xtask/schemathesis.toml"));
        command
            .args(["run", &format!("http://{}/openapi.json", cluster.api), "--checks", "all"])
            .args(phases);
        steps::run(&mut command)
            .with_context(|| format!("the server's log and data are in {}", folder.display()))?;
    }

    cluster.ok(&["whoami"]).context("the token stopped working, so later cases tried nothing")?;
    cluster.stop()?;
    fs::remove_dir_all(&folder).with_context(|| format!("failed to remove {}", folder.display()))
}

fn deploy(cluster: &Cluster) -> Result<()> {
    let out = cluster.folder.join("out");
    let file = out.join("swell.toml");
    fs::create_dir(&out)?;
    fs::write(&file, PIPELINE_FILE)?;
    cluster.ok(&["env", "create", "production"])?;
    cluster.ok(&["repo", "create", "shop"])?;
    cluster.ok(&["pipeline", "create", "shop", "--repo", "shop"])?;
    cluster.ok(&[
        "artifact",
        "push",
        "shop",
        &out.to_string_lossy(),
        "--file",
        &file.to_string_lossy(),
        "--commit",
        &"a".repeat(40),
    ])?;
    cluster.ok(&["deploy", "shop", "--env", "production"]).map(drop)
}
