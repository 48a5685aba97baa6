//! Measures what a private network costs nginx, and how fast its image starts. Needs root.

use std::{fs, path::Path, process::Command};

use anyhow::{Context as _, Result, ensure};
use nix::sched::{CloneFlags, unshare};

use crate::{
    Setup,
    dev::Dev,
    gateway::load,
    goal::Goal,
    process::{installed, version},
    report::Report,
    sample::Paired,
};

const ROUNDS: usize = 5;

/// By default podman raises these limits, which not every machine allows.
const PODMAN_LIMITS: &str = "--ulimit=nofile=1024 --ulimit=nproc=1024";

pub const MAKE_IMAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/images/make.sh");

/// Starts nginx on the port `$1`. It answers with the machine's uptime at its start.
const SERVE: &str = r#"
read -r started _ < /proc/uptime
echo "user nginx; events {} http { access_log off; server { listen $1; return 200 $started; } }" > /tmp/nginx.conf
exec nginx -c /tmp/nginx.conf -g 'daemon off;'"#;

/// Keeps the firewall rules of the agent and of podman away from this machine's.
pub fn enter_own_network() -> Result<()> {
    unshare(CloneFlags::CLONE_NEWNET)
        .context("failed to create a network namespace; run as root")?;
    output(Command::new("ip").args(["link", "set", "lo", "up"])).map(drop)
}

pub async fn run(setup: &Setup, report: Report) -> Result<()> {
    let podman = installed("podman", "podman")?;
    // crun, the other runtime of podman, refuses machines with both versions of cgroups.
    installed("runc", "runc")?;
    let wrk = installed("wrk", "wrk")?;
    report.versions(&[
        ("podman", version(&podman, &["-v"]).await?),
        ("wrk", version(&wrk, &["-v"]).await?),
    ]);

    let image = output(Command::new(MAKE_IMAGE).arg("nginx"))?;
    let mut cluster = Dev::start(setup, 1).await?;
    let measured = async {
        cluster.swell(&["image", "import", &image, "--name=nginx"]).await?;
        fs::write(cluster.folder.path().join("out/serve.sh"), SERVE)?;
        measure_requests(setup, &report, &mut cluster, &wrk).await?;
        measure_starts(setup, &report, &mut cluster, &image).await
    }
    .await;
    cluster.process.stop().await?;
    measured
}

async fn measure_requests(
    setup: &Setup,
    report: &Report,
    cluster: &mut Dev,
    wrk: &Path,
) -> Result<()> {
    let mut rounds = Vec::new();
    for _ in 0..setup.rounds(ROUNDS) {
        let mut rate_on = async |network| {
            let url = deploy(cluster, network).await?;
            anyhow::Ok(load(wrk, Path::new("/dev/null"), &url, setup.quick).await?.per_second)
        };
        rounds.push(Paired { ours: rate_on("private").await?, peer: rate_on("host").await? });
    }

    let case = "requests to a private instance, beside one on the host's network";
    report.compared(case, &rounds, "/s", Some(Goal::MinRatio(0.9)), "nginx, without a gateway")
}

async fn measure_starts(
    setup: &Setup,
    report: &Report,
    cluster: &mut Dev,
    image: &str,
) -> Result<()> {
    deploy(cluster, "private").await?;
    let folder = cluster.folder.path();
    let podman = |line: &str| {
        let mut command = Command::new("podman");
        command.current_dir(folder).args(["--runtime=runc", "--root"]).arg(folder.join("podman"));
        output(command.arg("--storage-opt=overlay.skip_mount_home=true").args(line.split(' ')))
    };
    // podman names an image after its path, so that path must be a valid name.
    output(Command::new("cp").args(["-r", image]).arg(folder.join("nginx")))?;
    let id = podman("pull --quiet oci:nginx:latest")?;

    let mut rounds = Vec::new();
    for _ in 0..setup.rounds(ROUNDS) {
        let asked = uptime()?;
        cluster.swell(&["restart", "shop"]).await?;
        let started = output(Command::new("curl").arg("-fsS").arg(instance_url(cluster).await?))?;
        let ours = uptime_ms(&started)? - asked;

        let asked = uptime()?;
        let started =
            podman(&format!("run --rm {PODMAN_LIMITS} --publish=80 {id} cat /proc/uptime"))?;
        rounds.push(Paired { ours, peer: uptime_ms(&started)? - asked });
    }

    let case = "from `swell restart` to the new instance's program, beside `podman run`";
    let note = "in steps of 10 ms; ours includes the way through the server";
    report.compared(case, &rounds, "ms", Some(Goal::MaxRatio(1.0)), note)
}

/// Deploys nginx on `network`, and returns the address of its instance.
async fn deploy(cluster: &mut Dev, network: &str) -> Result<String> {
    let file = format!(
        "[service.web]
        image = 'nginx'
        network = '{network}'
        command = ['/bin/sh', 'serve.sh', '${{port.http}}']
        ports.http = 'auto'
        health = {{ http = '/', interval = '500ms', min_healthy = '1s' }}
        stop.drain = '0s'
        [deploy.production]
        strategy = 'rolling'
        bake = '0s'"
    );
    cluster.deploy(&file, "deployed").await?;
    instance_url(cluster).await
}

async fn instance_url(cluster: &Dev) -> Result<String> {
    let listed = cluster.api.get("/v1/discovery/prometheus").await?;
    let address = listed[0]["targets"][0].as_str().context("no instance serves")?;
    Ok(format!("http://{address}/"))
}

fn uptime() -> Result<f64> {
    uptime_ms(&fs::read_to_string("/proc/uptime")?)
}

/// Reads the first number of /proc/uptime, a clock that all containers share.
fn uptime_ms(text: &str) -> Result<f64> {
    let seconds: f64 = text.split(' ').next().unwrap_or_default().parse()?;
    Ok(seconds * 1000.0)
}

/// Runs a program, which must succeed, and returns what it printed.
pub fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("failed to run {command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
