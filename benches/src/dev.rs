//! A whole cluster on this machine, for benchmarks that need real instances.

use std::{fs, net::SocketAddr, time::Duration};

use anyhow::{Result, ensure};
use serde_json::Value;
use swell_loadgen::api::Api;
use tokio::time::{Instant, sleep};

use crate::{
    Setup,
    process::{Process, folder, free_address},
    server::swell,
};

/// The timeout for every wait on the cluster.
const WAIT_MAX: Duration = Duration::from_secs(300);

/// `swell dev` with the pipeline `shop`.
pub struct Dev {
    pub process: Process,
    program: std::path::PathBuf,
    pub api: Api,
    pub gateway: SocketAddr,
    pub versions: u32,
    pub folder: tempfile::TempDir,
}

impl Dev {
    pub async fn start(setup: &Setup, agents: usize) -> Result<Self> {
        let folder = folder()?;
        fs::create_dir(folder.path().join("out"))?;
        let server = free_address()?;
        let gateway = free_address()?;
        // Services run as separate users, who must be able to traverse this directory.
        fs::set_permissions(folder.path(), std::os::unix::fs::PermissionsExt::from_mode(0o755))?;

        let mut command = swell(&setup.swell);
        command
            .args([
                "dev",
                &format!("--agents={agents}"),
                "--first-port=27000",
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
            .wait_for("/v1/targets", |targets| targets["items"][agents - 1]["state"] == "connected")
            .await?;
        Ok(cluster)
    }

    pub async fn swell(&self, arguments: &[&str]) -> Result<()> {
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

    /// Deploys the pipeline file `file` with the files in `out`, and waits until its rollout has
    /// ended in the state `end`.
    pub async fn deploy(&mut self, file: &str, end: &str) -> Result<()> {
        self.versions += 1;
        let version = self.versions;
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
            .wait_for("/v1/rollouts?pipeline=shop&limit=1", |rollouts| {
                rollouts["items"][0]["ended"] == true
            })
            .await?;
        ensure!(
            rollouts["items"][0]["state"] == end,
            "the rollout did not end as {end}: {rollouts}"
        );
        Ok(())
    }

    /// Waits until the answer to `path` satisfies `condition`, and returns it.
    pub async fn wait_for(&self, path: &str, condition: impl Fn(&Value) -> bool) -> Result<Value> {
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
