//! A git repository that is pushed to the pipeline of a [`Dev`] cluster.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{SystemTime, UNIX_EPOCH},
};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::{dev::Dev, projects::ended, sample::ms, start::run_git};

pub struct Repository<'a> {
    pub cluster: &'a Dev,
    pub path: PathBuf,
    pushes: usize,
}

impl<'a> Repository<'a> {
    /// Creates an empty repository in the cluster's directory.
    pub async fn create(cluster: &'a Dev) -> Result<Self> {
        let repository = Self { cluster, path: cluster.folder.path().join("project"), pushes: 0 };
        fs::create_dir(&repository.path)?;
        repository.git(&["init", "--quiet", "--initial-branch=main"]).await?;
        Ok(repository)
    }

    pub fn write(&self, name: &str, text: &str) -> Result<()> {
        fs::write(self.path.join(name), text).with_context(|| format!("failed to write {name}"))
    }

    /// Commits all files and pushes them. Returns the time at which `git push` began.
    pub async fn push(&mut self) -> Result<f64> {
        self.git(&["add", "--all"]).await?;
        self.git(&["commit", "--quiet", "--message=change"]).await?;

        let api = &self.cluster.api;
        let url = format!("http://bench:{}@{}/git/shop", api.token, api.server);
        let began = now()?;
        self.git(&["push", "--quiet", &url, "main"]).await?;
        self.pushes += 1;
        Ok(began)
    }

    /// Waits for the build of the last push, which must succeed.
    pub async fn built(&self) -> Result<Value> {
        let build = ended(&self.cluster.api, "builds", "shop", self.pushes - 1).await?;
        ensure!(build["state"] == "ready-to-deploy", "the build failed: {build:#}");
        Ok(build)
    }

    /// Waits for the rollout of the last push, which must succeed.
    pub async fn deployed(&self) -> Result<()> {
        let rollout = ended(&self.cluster.api, "rollouts", "shop", self.pushes - 1).await?;
        ensure!(rollout["state"] == "deployed", "the rollout failed: {rollout:#}");
        Ok(())
    }

    async fn git(&self, arguments: &[&str]) -> Result<()> {
        run_git(Path::new("git"), &self.path, arguments).await
    }
}

/// Milliseconds since 1970, like the times of the API.
pub fn now() -> Result<f64> {
    Ok(ms(SystemTime::now().duration_since(UNIX_EPOCH)?))
}

/// The time in a `field` of an answer.
pub fn time(answer: &Value, field: &str) -> Result<f64> {
    answer[field].as_f64().with_context(|| format!("`{field}` is missing in {answer}"))
}
