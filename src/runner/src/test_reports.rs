//! Collects the reports that `[test]` left in the workspace, whether or not the tests passed. A bad
//! report never fails a build, and the log says what was wrong with it.

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use globset::{GlobBuilder, GlobSet, GlobSetBuilder};
use tokio::time::timeout;
use walkdir::{DirEntry, WalkDir};

use super::{
    junit::Results,
    run::{Run, Stop},
    transfer::upload,
};
use swell_artifacts::store::stream_of;
use swell_records::build::{
    Phase,
    test_results::{FailedTest, TestSummary},
};
use swell_sandbox::scrub::Scrubber;
use swell_values::{digest::Digest, units::ByteSize};
use swell_wire::build::report::UploadKind;

/// Maximum size of one report. Toward the total limit each report counts as at least one block,
/// which bounds their number.
const REPORT_MAX: ByteSize = ByteSize(32 << 20);
const ALL_REPORTS_MAX: ByteSize = ByteSize(256 << 20);
const BLOCK_BYTES: u64 = 4096;

/// Maximum directory depth that is searched for reports.
const DEPTH_MAX: usize = 32;

/// Maximum length of a glob, in bytes. The glob compiler recurses into braces.
const GLOB_BYTES_MAX: usize = 256;

/// Maximum number of log lines about unreadable reports.
const REMARKS_MAX: usize = 5;

/// Timeout for finding and reading all reports. The build controls the globs and the file names,
/// and its own limits do not apply to this work.
const COLLECT_WITHIN: Duration = Duration::from_secs(2 * 60);

const STORE_WITHIN: Duration = Duration::from_secs(5 * 60);

impl Run {
    /// Reads the reports that match `globs` and records their results, unless that is already done.
    /// No process of the build may still be running, because it could replace a file with a
    /// symlink.
    pub(super) async fn read_test_reports(&mut self, globs: &[String]) -> Result<(), Stop> {
        if globs.is_empty() || self.record.facts.tests.is_some() {
            return Ok(());
        }
        let workspace = self.folder.workspace();
        let globs = globs.to_vec();
        let scrubber = self.scrubber.clone();
        let work = self.run_blocking(move || {
            collect(&workspace, &globs, &scrubber, Instant::now() + COLLECT_WITHIN)
        });
        let (Results { mut summary, failures }, remarks) = self.unless_stopped(work).await??;
        let TestSummary { passed, failed, skipped, .. } = summary;
        let mut counts = format!("tests: {passed} passed, {failed} failed, {skipped} skipped");
        if !failures.is_empty() {
            summary.failures = self.unless_stopped(self.store_failures(&failures)).await?;
            counts += &format!("; `swell tests {}` lists the failures", self.job.build.id);
        }

        self.record.facts.tests = Some(summary);
        self.keep_record().await?;
        remarks.iter().chain([&counts]).try_for_each(|line| self.line(Phase::Test, line))
    }

    async fn store_failures(&self, failures: &[FailedTest]) -> Option<Digest> {
        let bytes = rmp_serde::to_vec_named(failures).ok()?;
        let digest = Digest::of(&bytes);
        let open =
            |offset: u64| Ok(stream_of(bytes.get(offset as usize..).unwrap_or_default().to_vec()));
        let error = match timeout(
            STORE_WITHIN,
            upload(&*self.context.cluster, self.key(), UploadKind::Tests, digest, open),
        )
        .await
        {
            Ok(Ok(())) => return Some(digest),
            Ok(Err(error)) => error.to_string(),
            Err(elapsed) => elapsed.to_string(),
        };
        tracing::warn!(build = %self.job.build.id, error, "failed to store the failed tests of an attempt");
        None
    }
}

/// Returns the results of all reports, and remarks for the log. Follows no symlinks and opens only
/// regular files.
fn collect(
    workspace: &Path,
    globs: &[String],
    scrubber: &Scrubber,
    deadline: Instant,
) -> (Results, Vec<String>) {
    let mut results = Results::default();
    let mut remarks = Vec::new();
    let mut left = ALL_REPORTS_MAX.0;
    let globs: Vec<&str> = globs.iter().map(|glob| glob.trim_start_matches("./")).collect();
    let wanted = match compile(&globs) {
        Ok(wanted) => wanted,
        Err(why) => {
            return (
                results,
                vec![format!("no test report was read: {why}; correct [test].reports")],
            );
        }
    };

    let relative = |entry: &DirEntry| {
        entry.path().strip_prefix(workspace).unwrap_or(entry.path()).to_string_lossy().into_owned()
    };
    // The literal prefixes of the globs keep the search out of directories such as `node_modules`.
    let beginnings: Vec<&str> =
        globs.iter().filter_map(|glob| glob.split(['*', '?', '[', '{', '\\']).next()).collect();
    let may_match = |path: String| {
        beginnings
            .iter()
            .any(|beginning| path.starts_with(*beginning) || beginning.starts_with(&path))
    };
    let entries = WalkDir::new(workspace)
        .max_depth(DEPTH_MAX)
        .into_iter()
        .filter_entry(|entry| may_match(relative(entry)));

    for entry in entries.flatten() {
        if Instant::now() >= deadline {
            remarks.push(
                "the search for test reports took too long and was ended; narrow [test].reports"
                    .to_owned(),
            );
            break;
        }
        if entry.file_type().is_dir() || !wanted.is_match(relative(&entry)) {
            continue;
        }
        let read = read_file(&entry, &mut left)
            .and_then(|xml| results.read(&xml, scrubber).map_err(|error| error.to_string()));
        let Err(why) = read else { continue };
        results.summary.unread_reports += 1;
        if remarks.len() < REMARKS_MAX {
            remarks.push(format!(
                "failed to read the test report {:?}: {why}",
                scrubber.scrub_text(&relative(&entry))
            ));
        }
    }

    if left == ALL_REPORTS_MAX.0 && remarks.is_empty() {
        remarks.push(
            "no file matches [test].reports; its globs are relative to the workspace".to_owned(),
        );
    }
    (results, remarks)
}

fn compile(globs: &[&str]) -> Result<GlobSet, String> {
    let mut set = GlobSetBuilder::new();
    for glob in globs {
        if glob.len() > GLOB_BYTES_MAX {
            return Err(format!("a glob is longer than {GLOB_BYTES_MAX} bytes"));
        }
        set.add(
            GlobBuilder::new(glob)
                .literal_separator(true)
                .build()
                .map_err(|error| error.to_string())?,
        );
    }
    set.build().map_err(|error| error.to_string())
}

/// Reads a report and subtracts its size from the budget `left`.
fn read_file(entry: &DirEntry, left: &mut u64) -> Result<Vec<u8>, String> {
    let metadata = entry
        .metadata()
        .map_err(|error| error.io_error().map(ToString::to_string).unwrap_or_default())?;
    if !metadata.is_file() {
        return Err("it is a link or a special file".to_owned());
    }
    if metadata.len() > REPORT_MAX.0 {
        return Err(format!("it is larger than {REPORT_MAX}"));
    }
    let rest = left.checked_sub(metadata.len().max(BLOCK_BYTES));
    *left =
        rest.ok_or_else(|| format!("all reports together are larger than {ALL_REPORTS_MAX}"))?;
    fs::read(entry.path()).map_err(|error| error.to_string())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn search_for_reports_ends_at_its_deadline_and_says_so() {
        let workspace = tempfile::tempdir().unwrap();
        fs::write(workspace.path().join("a.xml"), "<testsuite><testcase/></testsuite>").unwrap();
        let within = |time: Duration| {
            collect(
                workspace.path(),
                &["*.xml".to_owned()],
                &Scrubber::default(),
                Instant::now() + time,
            )
        };
        assert_eq!(within(COLLECT_WITHIN).0.summary.passed, 1);
        let (results, remarks) = within(Duration::ZERO);
        assert!(results.summary.passed == 0 && remarks[0].contains("took too long"), "{remarks:?}");
    }
}
