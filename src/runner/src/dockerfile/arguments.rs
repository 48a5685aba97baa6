//! The values that a Dockerfile gets from its build, and what they mean for the reuse of an image.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    run::{Run, Stop},
    sources::stop_for,
};
use swell_dockerfile::{BUILD_VARIABLES, Dockerfile, TEXT_BYTES_MAX, variables_named_in};
use swell_git::Mirror;
use swell_pipeline_file::{PipelineFile, Variable, expand};
use swell_records::build::Phase;

impl Run {
    /// The variables that identify the build, and the time of its commit.
    pub(crate) fn build_variables(&self, committed_at_s: u64) -> BTreeMap<String, String> {
        let build = &self.job.build;
        let variables = [
            ("SOURCE_DATE_EPOCH", committed_at_s.to_string()),
            ("SWELL_BRANCH", build.branch().unwrap_or_default().to_owned()),
            ("SWELL_BUILD", build.id.to_string()),
            ("SWELL_COMMIT", build.commit.to_string()),
            ("SWELL_PIPELINE", build.pipeline.to_string()),
            ("SWELL_REF", build.git_ref.clone()),
        ];
        variables.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }

    /// Fills in `${commit}`. Version 0.2.0 passed every value as it was written, so one with
    /// another `${…}` still is.
    pub(super) fn expand_args(
        &mut self,
        mut args: BTreeMap<String, String>,
    ) -> Result<BTreeMap<String, String>, Stop> {
        let commit = self.job.build.commit.to_string();
        for (name, value) in &mut args {
            match expand(value, |variable| (*variable == Variable::Commit).then(|| commit.clone()))
            {
                Ok(expanded) => *value = expanded,
                Err(_) => {
                    let line = format!(
                        "warning: the argument {name:.80} is passed as it is written, because only \
                         `${{commit}}` is expanded; write `$${{` for the characters themselves"
                    );
                    self.line(Phase::Build, &line)?;
                }
            }
        }
        Ok(args)
    }

    /// The variables of the build on which the images of `file` may depend, separated by spaces.
    pub(crate) async fn variables_in_images(
        &self,
        mirror: &Mirror,
        file: &PipelineFile,
    ) -> Result<String, Stop> {
        let builds = file.image_builds();
        let mut names = BTreeSet::new();
        let mut args = builds.iter().flat_map(|(_, build)| build.args.values());
        if args.any(|value| value.contains("${commit}")) {
            names.insert("SWELL_COMMIT");
        }

        let mut unread: BTreeSet<&str> = builds.iter().map(|(_, it)| &*it.dockerfile).collect();
        let paths = Vec::from_iter(unread.iter().copied());
        let note = |path: &str, bytes: Option<&[u8]>| {
            let text = String::from_utf8_lossy(bytes.unwrap_or_default());
            if Dockerfile::parse(&text).is_ok() {
                names.extend(variables_named_in(&text));
                unread.remove(path);
            }
        };
        let files = mirror.commit_files();
        let read = files.files_at(&self.job.build.commit, &paths, TEXT_BYTES_MAX, note);
        read.await.map_err(stop_for)?;

        // Only the checkout shows a file behind a link, in a submodule or in LFS.
        if !unread.is_empty() {
            names.extend(BUILD_VARIABLES);
        }
        Ok(Vec::from_iter(names).join(" "))
    }
}
