//! Lists the features of pipeline files that this version does not support yet.

use crate::pipeline_file::{diagnostic::Diagnostic, file::PipelineFile};

/// Returns a problem for each part of the file that is not supported.
pub(super) fn unsupported(file: &PipelineFile) -> Vec<Diagnostic> {
    let mut parts: Vec<(String, &'static str)> = Vec::new();
    let mut part = |is_used: bool, path: String, what: &'static str| {
        if is_used {
            parts.push((path, what));
        }
    };
    for name in file.task.keys() {
        part(true, format!("task.{name}"), "running tasks");
    }
    for (name, deploy) in &file.deploy {
        let at = |key: &str| format!("deploy.{name}.{key}");
        part(deploy.approval, at("approval"), "approval by a person");
        part(deploy.before.is_some(), at("before"), "running tasks");
        part(deploy.after.is_some(), at("after"), "running tasks");
    }
    let diagnostic = |(path, what): (String, &'static str)| {
        let help = Some(format!("remove `{path}` for now"));
        file.marks.diagnostic(&path, "unsupported", format!("not in this version yet: {what}"), help)
    };
    let mut diagnostics: Vec<_> = parts.into_iter().map(diagnostic).collect();
    diagnostics.sort_by_key(|diagnostic| (diagnostic.line, diagnostic.column));
    diagnostics
}
