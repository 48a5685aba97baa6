//! The first phase of an attempt: makes a clean checkout of the exact commit, and reads its
//! pipeline file.

use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};

use super::{
    folder::{CheckedOut, now},
    job::GitSource,
    phase_outcome::{capped, checkout_timed_out},
    run::{Run, Stop, lost},
    sources::{Tree, failed, stop_for},
};
use swell_git::Mirrors;
use swell_pipeline_file::{Diagnostic, FILE_BYTES_MAX, PipelineFile, render_all};
use swell_records::build::{AttemptEnd, BuildFailure, LossReason, Phase, PhaseRecord, Resources};
use swell_system::cron::schedule_mistake;
use swell_values::units::Millis;
use swell_wire::build::caps::BuildLimits;

/// Interval between disk space checks during a checkout.
const MEASURE_EVERY: Duration = Duration::from_millis(200);

impl Run {
    /// Checks out the commit, unless that is already done.
    pub(super) async fn check_out(&mut self) -> Result<CheckedOut, Stop> {
        if let Some(done) = &self.record.checkout {
            self.open_disk().await?;
            self.mount_caches().await?.map_err(lost)?;
            return Ok(done.clone());
        }

        let is_repeated = self.record.phase(Phase::Checkout).is_some();
        let begun = self.begin(Phase::Checkout).await?;
        let started = Instant::now();
        let build = &self.job.build;
        if build.is_of_fork()
            && let Some(why) = &self.context.unisolated
        {
            let reason = format!(
                "this runner cannot start containers ({why}), so it does not build pull requests of forks"
            );
            return Err(failed(
                reason,
                "run the runner as root; without containers, a fork's code would have all of the runner's access",
            ));
        }

        let line = format!("checking out {} of {}", build.commit.short(), build.git_ref);
        self.line(
            Phase::Checkout,
            if is_repeated { "the runner restarted, so the checkout starts again" } else { &line },
        )?;
        swell_system::crash::point("attempt::before_checkout");

        let source = self.job.source.clone();
        let mirrors = self.unless_stopped(self.mirrors()).await??;
        // Most pipeline files use the default disk size, so create that disk during the fetch,
        // before the file is read.
        let default_size = self.context.options.caps.default_disk();
        let (fetched, default_disk) = tokio::join!(
            self.unless_stopped(self.fetch(&mirrors, source)),
            self.make_disk(default_size)
        );
        let (root, file, text) = fetched??;
        self.prepare_image(&file).await?;
        Box::pin(self.resolve_accessories(&file)).await?;
        Box::pin(self.find_earlier_work(&root.mirror, &file, &text)).await?;

        let granted = self.context.options.caps.grant(&file);
        self.resize_disk(default_disk.ok(), granted.disk).await?;
        let checkout = self
            .unless_stopped(
                self.within(granted, Box::pin(self.lay_out(&mirrors, root, file.build.history))),
            )
            .await??;
        self.restore_caches(&file).await?;

        let done = CheckedOut { committed_at_s: checkout.committed_at_s, file, text };
        swell_system::crash::point("attempt::checked_out");
        for line in capped(BuildLimits::asked_by(&done.file), granted) {
            self.line(Phase::Checkout, &line)?;
        }

        self.record.checkout = Some(done.clone());
        let took = Millis(started.elapsed().as_millis() as u64);
        self.end_well(PhaseRecord { ended_at: Some(now()), ..begun }, took).await?;
        swell_system::crash::point("attempt::checkout_recorded");
        Ok(done)
    }

    /// Fetches the commit. Returns it with its parsed pipeline file and that file's text.
    async fn fetch(
        &self,
        mirrors: &Mirrors,
        source: GitSource,
    ) -> Result<(Tree, PipelineFile, String), Stop> {
        let commit = self.job.build.commit.clone();
        let root = Tree::fetch(
            mirrors,
            source,
            commit.clone(),
            self.folder.workspace(),
            self.context.options.fetch_timeout,
        )
        .await?;

        let path = self.job.file.as_str();
        // Read the pipeline file before the checkout, so that a mistake in it is reported at once.
        let bytes = root.mirror.file_at(&commit, path, FILE_BYTES_MAX).await.map_err(stop_for)?;
        let file =
            read_file(path, &bytes).map_err(|failure| Stop::End(AttemptEnd::Failed(failure)))?;
        let granted = self.context.options.caps.grant(&file);

        // A build that was requested by hand was scheduled without reading its file, so it may need
        // more resources.
        if !self.job.build.resources.holds(granted.resources) {
            return Err(Stop::End(AttemptEnd::Lost(LossReason::NeedsMore(Resources::asked_by(
                &file.build,
            )))));
        }
        Ok((root, file, String::from_utf8_lossy(&bytes).into_owned()))
    }

    /// Waits for `checkout`, and aborts it when it runs out of time or disk space. On a full disk,
    /// git itself would go on to try every other file.
    async fn within<T>(
        &self,
        granted: BuildLimits,
        checkout: impl Future<Output = Result<T, Stop>>,
    ) -> Result<T, Stop> {
        let disk_is_full = async {
            loop {
                sleep(MEASURE_EVERY).await;
                if let Err(stop) = self.check_space(granted, String::new()).await {
                    return stop;
                }
            }
        };

        let done = tokio::select! {
            done = timeout(Duration::from_millis(granted.timeout.0), checkout) => done,
            stop = disk_is_full => return Err(stop),
        };
        let done = done.map_err(|_| Stop::End(checkout_timed_out(granted.timeout)))?;
        let said = match &done {
            Err(Stop::End(AttemptEnd::Lost(LossReason::Reported(why)))) => why.clone(),
            _ => String::new(),
        };

        // Check even if git succeeded, because git skips some files that it cannot write.
        self.check_space(granted, said).await?;
        done
    }

    pub(super) async fn check_space(&self, granted: BuildLimits, said: String) -> Result<(), Stop> {
        let shortage = self.shortage(granted.disk, said).await?;
        shortage.map_or(Ok(()), |shortage| {
            Err(Stop::End(shortage.end(Phase::Checkout, "the checkout", String::new())))
        })
    }
}

/// Parses the pipeline file, and checks that it can produce an artifact.
fn read_file(path: &str, bytes: &[u8]) -> Result<PipelineFile, BuildFailure> {
    let failure = |reason: String, hint: &str, output: String| BuildFailure {
        phase: Phase::Checkout,
        reason,
        hint: hint.to_owned(),
        output: super::phase_outcome::cut(output),
    };
    let text = std::str::from_utf8(bytes).map_err(|error| {
        failure(
            format!("`{path}` is not UTF-8: {error}"),
            "save it as UTF-8 and push again",
            String::new(),
        )
    })?;

    let with = |problems: &[Diagnostic]| {
        let first = problems.first().map_or_else(String::new, |problem| {
            format!(": line {}: {}", problem.line, problem.message)
        });
        let hint = "correct the file and push again; `swell validate` checks it without a push";
        failure(format!("`{path}` cannot be used{first}"), hint, render_all(problems, path, text))
    };
    let file = PipelineFile::parse_with_calendar(text, schedule_mistake)
        .map_err(|problems| with(&problems))?;

    if !file.can_be_built() {
        let hint =
            "add `[package]` with a `run` that puts the files to deploy under $OUT, and push again";
        return Err(failure(
            format!("`{path}` has no [package], so there would be nothing to deploy"),
            hint,
            String::new(),
        ));
    }
    Ok(file)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn invalid_pipeline_file_fails_with_line_and_hint() {
        let failure = read_file("ci/swell.toml", b"[build]\nrun = \"make\"\nmemroy = \"1GiB\"\n")
            .unwrap_err();
        assert!(
            failure.reason.starts_with("`ci/swell.toml` cannot be used: line 3: unknown key"),
            "{}",
            failure.reason
        );
        assert!(
            failure.output.contains("--> ci/swell.toml:3:1")
                && failure.output.contains("did you mean"),
            "{}",
            failure.output
        );

        let nothing = read_file("swell.toml", b"[build]\nrun = \"make\"\n").unwrap_err();
        assert!(
            nothing.reason.contains("nothing to deploy") && nothing.hint.contains("[package]"),
            "{nothing:?}"
        );
        assert!(read_file("swell.toml", b"\xff").unwrap_err().reason.contains("UTF-8"));
        assert!(read_file("swell.toml", b"[package]\nrun = \"true\"\n").is_ok());
    }
}
