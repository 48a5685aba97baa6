//! Tests the providers on small projects with the habits of real ones.

mod accounting;
mod containers;
mod declarations;
mod evidence;
mod exposure;
mod foresight;
mod habits;
mod hazards;
mod languages;
mod launch;
mod losses;
mod malformed;
mod meaning;
mod reading;
mod safety;
mod sharing;

use std::collections::{BTreeMap, BTreeSet};

use swell_pipeline_file::{PipelineFile, Service};

use crate::{Proposal, Request, View, propose};

/// A repository in memory, on a machine with Python 3.11 and Node.js 20.
#[derive(Default)]
struct Repository {
    files: BTreeMap<String, String>,
    paths: BTreeSet<String>,
    missing_tool: &'static str,
}

impl Repository {
    /// Each file of `text` begins with a line `-- PATH`, or `-- PATH (ignored)`.
    fn of(text: &str) -> Self {
        let mut repository = Self::default();
        for part in text.split("\n-- ").skip(1) {
            let (head, content) = part.split_once('\n').unwrap_or((part, ""));
            let path = head.trim_end_matches(" (ignored)");
            repository.files.insert(path.to_owned(), format!("{content}\n"));
            if path == head {
                repository.paths.insert(path.to_owned());
            }
        }
        repository
    }
}

impl View for Repository {
    fn paths(&self) -> &BTreeSet<String> {
        &self.paths
    }

    fn read(&self, path: &str) -> Option<String> {
        self.files.get(path).cloned()
    }

    fn version(&self, command: &[&str]) -> Option<String> {
        if command.contains(&self.missing_tool) {
            return None;
        }
        match command[0] {
            "python3" => Some("Python 3.11.2".to_owned()),
            "node" => Some("v20.19.0".to_owned()),
            "npm" => Some("10.8.2".to_owned()),
            _ => None,
        }
    }
}

fn request(folder: &str) -> Request {
    Request {
        folder: folder.to_owned(),
        file: crate::text::join(folder, "swell.toml"),
        repository: "Shop".to_owned(),
        branch: "trunk".to_owned(),
        ..Request::default()
    }
}

/// The report and the file for the project in `folder`. The file has no comments.
fn shown_in(folder: &str, files: &str) -> String {
    let Proposal { text, report } = propose(&Repository::of(files), &request(folder)).unwrap();
    let lines = text.lines().filter(|line| !line.starts_with("# "));
    let text: String = lines.flat_map(|line| [line, "\n"]).collect();
    format!("{}, from {}\n{report}{text}", report.kind, report.origin)
}

fn shown(files: &str) -> String {
    shown_in("", files)
}

/// The pipeline file for `files`.
#[track_caller]
fn parsed(files: &str) -> PipelineFile {
    PipelineFile::parse(&propose(&Repository::of(files), &request("")).unwrap().text).unwrap()
}

/// The service or accessory `name`.
#[track_caller]
fn service<'f>(file: &'f PipelineFile, name: &str) -> &'f Service {
    file.named_programs().find(|(own, _)| own.as_str() == name).unwrap().1
}

#[track_caller]
fn assert_has(files: &str, lines: &[&str]) {
    let shown = shown(files);
    for line in lines {
        assert!(shown.contains(line), "`{line}` is missing from:\n{shown}");
    }
}

#[track_caller]
fn assert_lacks(files: &str, text: &str) {
    let shown = shown(files);
    assert!(!shown.contains(text), "`{text}` is in:\n{shown}");
}

/// The error for a project that gets no file.
#[track_caller]
fn refusal(files: &str) -> String {
    propose(&Repository::of(files), &request("")).unwrap_err().to_string()
}
