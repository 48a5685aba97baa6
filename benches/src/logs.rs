//! `swell logs` of a build whose log is as long as a log may be, and of one with very many short lines: the time until the command has
//! ended, and the memory that it and the server take meanwhile.

use std::{fs, path::Path, process::Stdio, time::Duration};

use anyhow::{Context as _, Result, ensure};
use tokio::time::{Instant, interval, sleep, timeout};

use crate::{
    Setup,
    goal::Goal,
    process::{Usage, folder, installed, version},
    report::Report,
    sample::ms,
    server::Server,
    start::run_git,
};

const ROUNDS: usize = 3;

/// How long a build or a command may take.
const WAIT_MAX: Duration = Duration::from_secs(300);

/// Between two looks at memory, or at a build.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Each log with the command that prints it, and its bytes. Random text does not shrink much when it is stored.
const LOGS: [(&str, &str, u64); 2] = [("256 MiB", "base64 /dev/urandom", 256 << 20), ("15 M lines", "yes", 30_000_000)];

/// One run of `swell logs`. Memory is the most that was seen, in bytes.
struct Reading {
    took: Duration,
    printed_bytes: u64,
    client_resident: f64,
    server_growth: f64,
}

pub async fn run(setup: &Setup, report: Report) -> Result<()> {
    let git = installed("git", "git")?;
    report.versions(&[("git", version(&git, &["--version"]).await?)]);
    let server = Server::start_with(setup, &["--runner"]).await?;
    for (number, (log, command, bytes)) in LOGS.into_iter().enumerate() {
        let bytes = if setup.quick { bytes / 64 } else { bytes };
        let (pipeline, script) = (format!("log-{number}"), format!("({command} || true) | head -c {bytes}"));
        let id = timeout(WAIT_MAX, build(&server, &git, &pipeline, &script)).await.context("the build does not end")??;
        // The bound of a log counts the heads of its frames too.
        let all = bytes * 99 / 100;
        for (case, flags, bytes_min, ms_max) in [
            ("last 100 lines", &["--tail", "100"][..], 200, 200.0),
            ("all", &[], all, 10_000.0),
            ("all as JSON", &["--json"], all, 10_000.0),
        ] {
            let mut readings = Vec::new();
            for _ in 0..setup.rounds(ROUNDS) {
                let reading = timeout(WAIT_MAX, read(&server, &id, flags)).await.context("swell logs does not end")??;
                ensure!(reading.printed_bytes >= bytes_min, "{log}, {case}: only {} bytes were printed", reading.printed_bytes);
                readings.push(reading);
            }
            let each = |figure: fn(&Reading) -> f64| readings.iter().map(figure).collect::<Vec<_>>();
            report.alone(&format!("{log}, {case}"), &each(|one| ms(one.took)), "ms", Some(Goal::Max(ms_max)), "")?;
            if bytes_min == all {
                let (client, server) = (each(|one| one.client_resident / 1e6), each(|one| one.server_growth / 1e6));
                report.alone(
                    &format!("{log}, {case}: memory of the client"),
                    &client,
                    "MB",
                    Some(Goal::Max(50.0)),
                    "resident",
                )?;
                report.alone(
                    &format!("{log}, {case}: growth of the server"),
                    &server,
                    "MB",
                    Some(Goal::Max(50.0)),
                    "resident",
                )?;
            }
        }
    }
    server.stop().await
}

/// Builds a new pipeline with `script`; the id of the build, once it has ended.
async fn build(server: &Server, git: &Path, pipeline: &str, script: &str) -> Result<String> {
    server.create_pipeline(pipeline).await?;
    let repository = folder()?;
    fs::write(
        repository.path().join("swell.toml"),
        format!("[build]\nrun = \"{script}\"\n[package]\nrun = \"cp swell.toml $OUT\"\n"),
    )?;
    let url = format!("http://bench:{}@{}/git/{pipeline}", server.admin_token()?, server.listen);
    for arguments in
        [&["init", "--initial-branch=main"][..], &["add", "--all"], &["commit", "-m", "print"], &["push", &url, "main"]]
    {
        run_git(git, repository.path(), arguments).await?;
    }
    loop {
        let build = server.api()?.get(&format!("/v1/builds?pipeline={pipeline}")).await?["items"][0].clone();
        if build["ended"] == true {
            ensure!(build["failure"].is_null(), "the build failed: {build}");
            return Ok(build["id"].as_str().context("a build without an id")?.to_owned());
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn read(server: &Server, id: &str, flags: &[&str]) -> Result<Reading> {
    let (before, began) = (server.usage()?.resident, Instant::now());
    let mut child = server.client()?.args(["logs", id]).args(flags).stdout(Stdio::piped()).spawn()?;
    let (mut output, process) = child.stdout.take().zip(child.id()).context("swell logs did not start")?;
    let mut reading = std::pin::pin!(async { tokio::io::copy(&mut output, &mut tokio::io::sink()).await });
    let (mut looks, mut client_resident, mut server_growth) = (interval(POLL_INTERVAL), 0.0_f64, 0.0_f64);
    let printed_bytes = loop {
        tokio::select! {
            bytes = &mut reading => break bytes?,
            _ = looks.tick() => {
                // It may have ended just now.
                client_resident = client_resident.max(Usage::of(process).map_or(0.0, |usage| usage.resident));
                server_growth = server_growth.max(server.usage()?.resident - before);
            }
        }
    };
    ensure!(child.wait().await?.success(), "swell logs failed");
    Ok(Reading { took: began.elapsed(), printed_bytes, client_resident, server_growth })
}
