//! Measures two snapshots of 1 GB of files and a restore beside restic, and the downtime of moving
//! a PostgreSQL of 1 GB. The application is the bank of the system tests. Needs root.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::{
    Setup,
    dev::Dev,
    goal::Goal,
    instance::{MAKE_IMAGE, output},
    process::{installed, require_disk, version},
    report::Report,
    sample::Paired,
};

const BANK: &str = include_str!("../../tests/system/data/bank.py");
const FILE: &str = concat!(
    include_str!("../../tests/system/data/bank.toml"),
    include_str!("../../tests/system/data/postgres.toml")
);

const FILE_BYTES: usize = 1_000_000;

/// The rows of the table `ballast` that fill a megabyte.
const ROWS_PER_MEGABYTE: usize = 490;

pub async fn run(setup: &Setup, report: Report) -> Result<()> {
    let restic = installed("restic", "restic")?;
    report.versions(&[("restic", version(&restic, &["version"]).await?)]);

    let megabytes = if setup.quick { 10 } else { 1000 };
    let mut cluster = Dev::start(setup, 2).await?;
    let measured = async {
        if !setup.quick {
            require_disk(cluster.folder.path())?;
        }
        deploy(&mut cluster).await?;
        measure_files(&report, &cluster, megabytes).await?;
        measure_move(&report, &cluster, megabytes).await?;
        let case = "peak memory of an agent";
        report.alone(case, &[agents_peak(&cluster)?], "MiB", Some(Goal::Max(256.0)), "in all cases")
    }
    .await;
    cluster.process.stop().await?;
    measured
}

async fn deploy(cluster: &mut Dev) -> Result<()> {
    let image = output(Command::new(MAKE_IMAGE).arg("postgres"))?;
    cluster.swell(&["image", "import", &image, "--name=postgres"]).await?;
    fs::write(cluster.folder.path().join("password"), "of-a-benchmark")?;
    cluster.swell(&["secret", "set", "shop/db_password", "--file=password"]).await?;
    fs::write(cluster.folder.path().join("out/bank.py"), BANK)?;

    cluster.deploy(FILE, "deployed").await?;
    ensure!(ask(cluster, "create").await?, "the bank cannot create its accounts");
    Ok(())
}

async fn measure_files(report: &Report, cluster: &Dev, megabytes: usize) -> Result<()> {
    let folder = cluster.folder.path();
    let home = idle_target(cluster, "shop").await?;
    let uploads = folder.join("data/services").join(home).join("shop~production/uploads");
    let stores = [folder.join("data/server/content/objects"), folder.join("restic")];
    let goal = Some(Goal::MaxRatio(1.0));
    restic(folder, &["init"])?;

    for (case, step) in [("first backup", 1), ("second backup, with 1% changed", 100)] {
        (0..megabytes).step_by(step).try_for_each(|number| write_file(&uploads, number))?;
        let before = sizes(&stores)?;
        let seconds = Paired {
            ours: seconds_of(cluster, &["data", "snapshot", "shop"]).await?,
            peer: restic(folder, &["backup", &uploads.to_string_lossy()])?,
        };
        let after = sizes(&stores)?;
        let added = Paired { ours: after.ours - before.ours, peer: after.peer - before.peer };

        let note = format!("{megabytes} files of 1 MB that compress to half");
        report.compared(case, &[seconds], "s", goal, &note)?;
        report.compared(&format!("{case}: size"), &[added], "MB", goal, &note)?;
    }

    (0..megabytes).try_for_each(|number| fs::remove_file(uploads.join(number.to_string())))?;
    let seconds = Paired {
        ours: seconds_of(cluster, &["data", "restore", "shop", "--yes"]).await?,
        peer: restic(folder, &["restore", "latest", "--target=restored"])?,
    };
    ensure!(fs::read_dir(&uploads)?.count() == megabytes, "the restore lacks files");
    report.compared("restore", &[seconds], "s", goal, "ours also stops and starts the service")
}

async fn measure_move(report: &Report, cluster: &Dev, megabytes: usize) -> Result<()> {
    let rows = megabytes * ROWS_PER_MEGABYTE;
    let fill = format!(
        "create table ballast as select repeat(md5(n::text), 60) from generate_series(1, {rows}) n"
    );
    cluster.swell(&["run", "shop+db", "--", "psql", "-h", "db", "-c", &fill]).await?;
    let home = idle_target(cluster, "shop+db").await?;
    let other = if home == "web-1" { "web-2" } else { "web-1" };

    let arguments = ["data", "move", "shop+db", "--to", other];
    let mut moving = std::pin::pin!(cluster.swell(&arguments));
    let mut writer = Writer { cluster, transfers: 0, last: Instant::now(), gap: Duration::ZERO };
    tokio::select! {
        moved = &mut moving => moved?,
        failed = writer.keep_writing() => failed?,
    }
    writer.write().await?;

    let case = "longest time without a write during a move";
    let note = format!("PostgreSQL with {megabytes} MB of rows");
    report.alone(case, &[writer.gap.as_secs_f64()], "s", Some(Goal::Max(15.0)), &note)
}

/// A user who transfers money, and notes the longest time between two successes.
struct Writer<'a> {
    cluster: &'a Dev,
    transfers: u64,
    last: Instant,
    gap: Duration,
}

impl Writer<'_> {
    async fn keep_writing(&mut self) -> Result<()> {
        loop {
            self.write().await?;
        }
    }

    /// Tries until one transfer succeeds.
    async fn write(&mut self) -> Result<()> {
        loop {
            ensure!(self.last.elapsed() < Duration::from_secs(600), "the bank stays down");
            tokio::time::sleep(Duration::from_millis(50)).await;
            self.transfers += 1;
            if ask(self.cluster, &format!("transfer/{}", self.transfers)).await? {
                self.gap = self.gap.max(self.last.elapsed());
                self.last = Instant::now();
                return Ok(());
            }
        }
    }
}

/// Whether a request for `page` succeeds.
async fn ask(cluster: &Dev, page: &str) -> Result<bool> {
    let mut curl = tokio::process::Command::new("curl");
    curl.args(["-fs", "--noproxy", "*", "--max-time", "60", "-H", "Host: web.shop.production"]);
    curl.arg(format!("http://{}/{page}", cluster.gateway)).kill_on_drop(true);
    Ok(curl.output().await?.status.success())
}

/// Waits until the first snapshot of `pipeline` is taken, and returns the target of its data.
async fn idle_target(cluster: &Dev, pipeline: &str) -> Result<String> {
    let path = format!("/v1/volumes?pipeline={}", pipeline.replace('+', "%2B"));
    let is_idle = |volume: &Value| volume["newest"].is_object() && volume["taking"].is_null();
    let volumes = cluster.wait_for(&path, |volumes| is_idle(&volumes["items"][0])).await?;
    Ok(volumes["items"][0]["target"].as_str().context("the volume has no target")?.to_owned())
}

async fn seconds_of(cluster: &Dev, arguments: &[&str]) -> Result<f64> {
    let began = Instant::now();
    cluster.swell(arguments).await?;
    Ok(began.elapsed().as_secs_f64())
}

/// Runs restic with its repository and cache in `folder`, and returns the seconds that it took.
fn restic(folder: &Path, arguments: &[&str]) -> Result<f64> {
    let mut command = Command::new("restic");
    command.args(["--repo=restic", "--cache-dir=restic-cache"]).args(arguments);
    let began = Instant::now();
    output(command.current_dir(folder).env("RESTIC_PASSWORD", "of-a-benchmark"))?;
    Ok(began.elapsed().as_secs_f64())
}

/// Writes random letters that carry four bits each.
fn write_file(folder: &Path, number: usize) -> std::io::Result<()> {
    let mut random = fastrand::Rng::new();
    let letters: Vec<u8> = (0..FILE_BYTES).map(|_| random.u8(b'a'..=b'p')).collect();
    fs::write(folder.join(number.to_string()), letters)
}

/// The megabytes in our content store and in restic's repository.
fn sizes([ours, peer]: &[PathBuf; 2]) -> Result<Paired> {
    let megabytes = |folder| {
        let printed = output(Command::new("du").arg("-sb").arg(folder))?;
        anyhow::Ok(printed.split('\t').next().unwrap_or_default().parse::<f64>()? / 1e6)
    };
    Ok(Paired { ours: megabytes(ours)?, peer: megabytes(peer)? })
}

/// The most memory that any agent has had resident, in MiB.
fn agents_peak(cluster: &Dev) -> Result<f64> {
    let parent = cluster.process.id()?.to_string();
    let agents = output(Command::new("pgrep").args(["-P", &parent, "-f", " agent "]))?;
    let mut peak: f64 = 0.0;
    for agent in agents.lines() {
        let status = fs::read_to_string(format!("/proc/{agent}/status"))?;
        let field = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let kib: f64 = field.context("no VmHWM")?.trim_end_matches("kB").trim().parse()?;
        peak = peak.max(kib / 1024.0);
    }
    Ok(peak)
}
