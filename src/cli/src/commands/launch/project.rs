//! Prepares a project's files for a launch: its first commit, and its pipeline file. This module
//! does not talk to the cluster.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use super::git::WorkTree;
use crate::{
    commands::{
        choose,
        init::{self, Checkout},
        upload,
    },
    config::user_folder,
    context::Context,
    failure::{Failure, Result},
    human,
};
use swell_init::{GivenVariables, Hazard, Need, Request};
use swell_pipeline_file::PipelineFile;

/// How many files a message names.
const FILES_SHOWN_MAX: usize = 5;

/// The project in the current directory.
pub struct Project<'a> {
    pub context: &'a Context,
    pub tree: &'a WorkTree,
    /// The name under which to commit if git knows no other.
    pub author: String,
}

impl Project<'_> {
    /// The path of the pipeline file, relative to the repository's root.
    pub fn file(&self) -> String {
        Path::new(&self.tree.folder).join("swell.toml").display().to_string()
    }

    fn path(&self) -> PathBuf {
        self.tree.root.join(self.file())
    }

    /// The pipeline file with its text, if there is one. Fails if it is invalid, or a link.
    pub fn read_file(&self) -> Result<Option<(String, PipelineFile)>> {
        // A launch commits this text, which a link could take from any of the user's files.
        if self.path().is_symlink() {
            return Err(Failure::usage(format!("{} is a symbolic link", self.file()))
                .hint("replace it by the file itself, or remove it"));
        }
        if !self.path().exists() {
            return Ok(None);
        }
        upload::pipeline_file(&self.path()).map(Some)
    }

    /// Commits the files of a project that has no commit yet, once the user has agreed. It leaves
    /// out the `private` ones.
    pub fn ensure_commit(&self, yes: bool, private: &[PathBuf]) -> Result<()> {
        let root = self.tree.root.display();
        if !self.tree.folder.is_empty() {
            return self.check_folder_is_committed();
        }
        if self.tree.head().is_ok() {
            return Ok(());
        }
        if user_folder(&self.context.var).is_some_and(|own| own.starts_with(&self.tree.root)) {
            return Err(Failure::usage(format!("{root} has your own settings and tokens"))
                .hint("run this in the directory of a project"));
        }

        let question = format!("{root} has no commit yet; commit its files, except .env and keys");
        choose::confirm(&question, yes)?;
        let left_out = self.tree.commit_all(&self.author, private)?;
        let count = human::count(self.tree.committed()?.len() as u64, "file");
        let mut line = format!("committed {count} to {}", self.tree.branch);
        if !left_out.is_empty() {
            line += &format!("; left out: {}", listed(&left_out));
        }
        self.context.output.progress(line);
        Ok(())
    }

    /// Refuses a directory that only happens to be below a repository.
    fn check_folder_is_committed(&self) -> Result<()> {
        let prefix = format!("{}/", self.tree.folder);
        if self.tree.committed().is_ok_and(|all| all.iter().any(|it| it.starts_with(&prefix))) {
            return Ok(());
        }
        let root = self.tree.root.display();
        Err(Failure::usage(format!("the repository {root} has no commit of this directory"))
            .hint("commit its files, or make it a repository of its own with `git init`"))
    }

    /// What `swell init` is asked for.
    pub fn request(&self, environment: &str) -> Request {
        Request {
            folder: self.tree.folder.clone(),
            file: self.file(),
            branch: self.tree.branch.clone(),
            environment: Some(environment.to_owned()),
            ..Request::default()
        }
    }

    /// A build sees only committed files, so no others count.
    fn checkout(&self) -> Result<Checkout<'_>> {
        Ok(Checkout::with(
            &self.tree.root,
            self.tree.committed()?,
            &self.context.settings.servers(),
        ))
    }

    /// Writes the pipeline file as `swell init` does, and lets the user read it.
    pub fn write_file(&self, request: &Request, may_ask: bool) -> Result<(String, PipelineFile)> {
        let proposal = swell_init::propose(&self.checkout()?, request).map_err(|error| {
            Failure::usage(error.to_string()).hint("correct that, or try `swell init --from`")
        })?;
        let report = proposal.report;
        if report.is_form {
            return Err(Failure::usage("none of the committed files says how to run this project")
                .hint(
                    "run `swell init`, fill in the swell.toml that it writes, and launch again",
                ));
        }
        init::write(&self.path(), &proposal.text, false)?;
        let findings = report.findings();
        let title = init::wrote(Path::new("swell.toml"), &report);
        self.context.output.progress(format!("{title}\n{findings}"));

        if may_ask && choose::ask("commit swell.toml and deploy? [Y/n] ")?.starts_with(['n', 'N']) {
            return Err(Failure::usage("the project was not launched")
                .hint("edit swell.toml, and run `swell launch` again"));
        }
        upload::pipeline_file(&self.path())
    }

    /// Saves the pipeline file with the variables that were given, and names them.
    pub fn save_variables(&self, given: &GivenVariables) -> Result<()> {
        if upload::pipeline_file(&self.path())?.0 != given.text {
            init::write(&self.path(), &given.text, true)?;
        }
        if let Some(service) = &given.published {
            self.context.output.progress(format!("swell.toml now lets anybody reach {service}"));
        }
        if !given.plain.is_empty() {
            self.context.output.progress(format!("swell.toml sets {}", given.plain.join(", ")));
        }
        if !given.new_secrets.is_empty() {
            let variables = Vec::from_iter(given.new_secrets.values().cloned()).join(", ");
            self.context.output.progress(format!("swell.toml takes {variables} from new secrets"));
        }
        Ok(())
    }

    /// Commits the pipeline file if it has changed, and names the changes that stay behind.
    pub fn commit_file(&self) -> Result<()> {
        let file = self.file();
        if self.tree.commit_file(&file, &self.author)? {
            self.context.output.progress(format!("committed {file}"));
        }
        let others = self.tree.uncommitted()?;
        if !others.is_empty() {
            self.context
                .output
                .warn(format!("not committed, so not deployed: {}", listed(&others)));
        }
        Ok(())
    }

    /// The hazards of the code and of the pipeline file, ordered by kind.
    pub fn hazards(&self, request: &Request, edited: &GivenVariables) -> Result<Vec<Hazard>> {
        let environment = request.environment.as_deref().unwrap_or_default();
        let mut hazards = swell_init::hazards(&edited.text, environment);
        hazards.extend(swell_init::hazards_in_code(&self.checkout()?, request, &edited.file));
        hazards.sort();
        Ok(hazards)
    }

    /// The secrets that `file` needs.
    pub fn needs(&self, request: &Request, file: &PipelineFile) -> Result<BTreeMap<String, Need>> {
        Ok(swell_init::needs(&self.checkout()?, request, file))
    }
}

fn listed(files: &[String]) -> String {
    match files.split_at_checked(FILES_SHOWN_MAX) {
        Some((shown, more @ [_, ..])) => format!("{} and {} more", shown.join(", "), more.len()),
        _ => files.join(", "),
    }
}
