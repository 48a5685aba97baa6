//! Stops the accessories of the tests after the script, and explains the exit of one.

use super::failed;
use crate::{
    accessory_plan::listed,
    accessory_shims::{clear_accessories, has_failed, shim_dir, shim_dirs},
    folder::remove_dir,
    log::last_output,
    phase_outcome::{SEARCHED_BYTES, how_it_ended},
    run::{Run, Stop, lost},
};
use swell_pipeline_file::PipelineFile;
use swell_records::build::{Phase, PhaseRecord};
use swell_sandbox::{
    cgroup::Cgroup,
    runtime::{self, ShimStatus},
    shim::{ExitRecord, NEST_MOUNTS, Outcome, ShimSpec},
};
use swell_system::error_chain::chain;
use swell_values::{
    ids::ServiceName,
    units::{ByteSize, Millis},
};

/// How much of each accessory's output the log gets, in bytes. That of all fits into one segment.
const LOGGED_BYTES: usize = 3 << 10;

impl Run {
    /// Stops the accessories after the script has ended with `exit`, and adds their usage to
    /// `phase`. Fails if one of them had exited.
    pub(crate) async fn stop_accessories(
        &mut self,
        file: &PipelineFile,
        exit: &ExitRecord,
        phase: &mut PhaseRecord,
    ) -> Result<(), Stop> {
        if phase.phase != Phase::Test || listed(file).is_empty() {
            return Ok(());
        }
        self.measure_group(phase).await?;
        clear_accessories(&self.folder).await.map_err(lost)?;
        if self.was_stopped() {
            return Ok(());
        }
        self.fail_at_an_exit(file, "during the tests").await?;

        if exit.succeeded() {
            // The package phase gets their part of the disk. After a failure it stays in use, so
            // that a full disk is recognized.
            let scratch = self.folder.accessory_scratch();
            return Ok(self.run_blocking(move || remove_dir(&scratch)).await??);
        }
        for (name, _) in listed(file) {
            self.log_accessory_output(name).await?;
        }
        Ok(())
    }

    /// Reads the usage of the control group that has the script and the accessories. That group
    /// exists while one of them runs.
    async fn measure_group(&self, phase: &mut PhaseRecord) -> Result<(), Stop> {
        let Some(dir) = shim_dirs(&self.folder).await.pop() else { return Ok(()) };
        let measure = move || {
            let spec = ShimSpec::read(&dir).ok()?;
            Some(Cgroup::new(spec.cgroup.rsplit_once('/')?.0).ok()?.usage())
        };
        let usage = self.run_blocking(measure).await?.unwrap_or_default();
        phase.memory_peak = phase.memory_peak.max(usage.memory_peak_bytes.map(ByteSize));
        phase.cpu_time = phase.cpu_time.max(usage.cpu_ms.map(Millis));
        Ok(())
    }

    /// Ends the attempt if an accessory has exited by itself. `when` says how far the phase was.
    pub(super) async fn fail_at_an_exit(
        &mut self,
        file: &PipelineFile,
        when: &str,
    ) -> Result<(), Stop> {
        for (name, _) in listed(file) {
            let status = runtime::status(&shim_dir(&self.folder, name)).await;
            let status = status.map_err(|error| lost(chain(&error)))?;
            if !has_failed(&status) {
                continue;
            }
            self.log_accessory_output(name).await?;
            return Err(match status {
                ShimStatus::Exited(exit) => self.explain_exit(file, name, &exit, when).await?,
                _ => lost(format!("the process that ran accessory {name} was killed from outside")),
            });
        }
        Ok(())
    }

    async fn explain_exit(
        &self,
        file: &PipelineFile,
        name: &ServiceName,
        exit: &ExitRecord,
        when: &str,
    ) -> Result<Stop, Stop> {
        let dir = shim_dir(&self.folder, name);
        let output = self.run_blocking(move || last_output(&dir, SEARCHED_BYTES)).await?;
        let granted = self.context.options.caps.grant(file);
        if !exit.oom_killed
            && let Some(shortage) = self.shortage(granted.disk, output.clone()).await?
        {
            return Ok(Stop::End(shortage.end(Phase::Test, &format!("accessory {name}"), output)));
        }

        let how = how_it_ended(&exit.outcome);
        let (what, hint) = match &exit.outcome {
            Outcome::Failed(refusal) if refusal.what == NEST_MOUNTS => {
                (how, refusal.way_out.clone())
            }
            Outcome::Failed(failure) => {
                return Ok(lost(format!("accessory {name} {how}; {}", failure.way_out)));
            }
            _ if exit.oom_killed => (
                format!("ran out of memory {when}"),
                format!(
                    "raise its `limits.memory`, or [build].memory: the script and its accessories \
                     share those {}",
                    granted.resources.memory
                ),
            ),
            _ => (format!("{how} {when}"), "its last output says why".to_owned()),
        };
        Ok(failed(Phase::Test, name.as_str(), &what, &hint, output))
    }

    /// Copies the end of an accessory's output to the build's log.
    pub(super) async fn log_accessory_output(&mut self, name: &ServiceName) -> Result<(), Stop> {
        let dir = shim_dir(&self.folder, name);
        let read = move || (last_output(&dir, LOGGED_BYTES), runtime::status_now(&dir));
        let (output, status) = self.run_blocking(read).await?;
        if !output.trim().is_empty() {
            let text = format!("the last output of accessory {name}:\n{}", output.trim_end());
            self.line(Phase::Test, &text)?;
        }
        if matches!(status, Ok(ShimStatus::Exited(exit)) if exit.oom_killed) {
            self.line(Phase::Test, &format!("a process of accessory {name} ran out of memory"))?;
        }
        Ok(())
    }
}
