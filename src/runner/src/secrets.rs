//! The secrets of an attempt. They are fetched before the first phase and again after a restart,
//! kept only in memory, and given to the phases that name them. The server decides which secrets an
//! attempt may have.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{
    cluster::ClusterError,
    run::{Run, Stop, lost},
};
use swell_pipeline_file::PipelineFile;
use swell_records::build::{AttemptEnd, BuildFailure, LossReason, Phase};
use swell_sandbox::scrub::Scrubber;
use swell_sandbox::shim::ShimSecrets;
use swell_wire::build::secrets::secrets_of;

/// How long the request is retried while no server or Vault answers.
const WAIT_MAX: Duration = Duration::from_secs(120);
const ASK_EVERY: Duration = Duration::from_secs(1);

impl Run {
    /// Gets the secrets of all phases, so that a missing one is named before anything runs.
    pub(super) async fn fetch_secrets(&mut self, file: &PipelineFile) -> Result<(), Stop> {
        let names: Vec<String> = secrets_of(file).into_iter().map(str::to_owned).collect();
        if names.is_empty() || self.record.artifact.is_some() {
            return Ok(());
        }
        if self.job.build.is_of_fork() {
            if self.record.phase(Phase::Build).is_none() {
                self.line(Phase::Checkout, "the pull request of a fork gets no secrets")?;
            }
            return Ok(());
        }

        self.acknowledged().await?;
        let deadline = Instant::now() + WAIT_MAX;
        self.secrets = loop {
            let asked = self.context.cluster.secrets(self.key(), names.clone());
            match self.unless_stopped(asked).await? {
                Ok(secrets) => break secrets,
                Err(ClusterError::Fenced) => return Err(Stop::Fenced),
                Err(ClusterError::Refused(reason)) => {
                    let phase =
                        self.record.phases.last().map_or(Phase::Checkout, |last| last.phase);
                    let pipeline = &self.job.build.pipeline;
                    let hint = format!(
                        "an owner gives builds a secret with `swell secret set NAME --pipeline {pipeline} --builds`"
                    );
                    return Err(Stop::End(AttemptEnd::Failed(BuildFailure {
                        phase,
                        reason,
                        hint,
                        output: String::new(),
                    })));
                }
                Err(error) if Instant::now() >= deadline => {
                    return Err(lost(format!("the build's secrets could not be read: {error}")));
                }
                Err(_) => sleep(ASK_EVERY).await,
            }
        };

        let secrets = self.secrets.clone();
        self.scrubber = self
            .run_blocking(move || Scrubber::new(secrets.into_values().map(|value| value.0)))
            .await?;
        Ok(())
    }

    /// Masks secrets in the reason for an attempt's end, which goes into the replicated state and
    /// into events. A phase's output is already masked.
    pub(super) fn mask(&self, end: &mut AttemptEnd) {
        if let AttemptEnd::Failed(BuildFailure { reason, .. })
        | AttemptEnd::TimedOut(BuildFailure { reason, .. })
        | AttemptEnd::Lost(LossReason::Reported(reason)) = end
        {
            *reason = self.scrubber.scrub_text(reason);
        }
    }

    /// Provides the secrets in `names` as files. All other secrets are still masked, because an
    /// earlier phase may have left them in the workspace.
    pub(super) fn shim_secrets(&self, names: &[String]) -> ShimSecrets {
        let mut secrets = ShimSecrets::default();
        for (name, value) in &self.secrets {
            if names.contains(name) {
                secrets.files.insert(name.clone(), value.0.clone());
            } else {
                secrets.masked.push(value.0.clone());
            }
        }
        secrets
    }
}
