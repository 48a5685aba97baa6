//! Finds the secrets that a pipeline file needs, and where their values can come from. It knows no
//! values, and nothing of the cluster.

use std::collections::{BTreeMap, BTreeSet};

use swell_pipeline_file::PipelineFile;

use crate::{
    draft::Draft,
    file_edits::rest_of_line,
    project::{Project, View},
    providers,
    request::Request,
    secrets::{Source, is_own_key, secrets_in, variable_for},
    text::{matches, printable},
};

/// A secret that a pipeline file names, or from which such a secret is composed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Need {
    pub source: Source,
    /// The variables that services, accessories and tasks get it in.
    pub variables: BTreeSet<String>,
    /// Whether a phase of the build gets it.
    pub is_for_builds: bool,
}

impl Need {
    fn new(source: Source) -> Self {
        Self { source, variables: BTreeSet::new(), is_for_builds: false }
    }

    /// Whether the file names the secret, so that the cluster must have it.
    pub fn is_named(&self) -> bool {
        self.is_for_builds || !self.variables.is_empty()
    }

    /// The variables under which an env file may have the value of the secret `name`, best first.
    pub fn keys(&self, name: &str) -> Vec<String> {
        let own = [name.to_ascii_uppercase(), variable_for(name)];
        self.variables.iter().cloned().chain(own).collect()
    }

    /// The names of the secrets from which it is composed.
    pub fn parts(&self) -> Vec<String> {
        match &self.source {
            Source::Composed(text) => secrets_in(text),
            _ => Vec::new(),
        }
    }
}

/// The secrets that `file` needs, by name. The file may have been edited, or written by hand.
pub fn needs(view: &dyn View, request: &Request, file: &PipelineFile) -> BTreeMap<String, Need> {
    let mut needs = named_by(file);
    for (name, need) in &mut needs {
        if is_any_key_enough(file, name, need) {
            need.source = Source::Random;
        }
    }

    // The project knows more, such as the address of its database. That no longer holds once the
    // file has other accessories.
    let project = Project::new(view, &request.folder);
    let Ok(draft) = providers::draft(&project, request.provider.as_deref()) else { return needs };
    if !has_same_accessories(&draft, file) {
        return needs;
    }
    let parts: Vec<String> = needs.keys().flat_map(|name| draft.secrets.parts_of(name)).collect();
    for part in parts {
        needs.entry(part).or_insert_with(|| Need::new(Source::User(String::new())));
    }
    for (name, need) in &mut needs {
        match draft.secrets.source_of(name) {
            Some(Source::User(what)) => need.source = Source::User(printable(what)),
            Some(source) => need.source = source.clone(),
            None => {}
        }
    }
    needs
}

/// The secrets that the application runs without: each line of `text` that names one ends with the
/// comment `# optional`. `file` was parsed from `text`.
pub fn optional_secrets(text: &str, file: &PipelineFile) -> BTreeSet<String> {
    let services = file.service.iter().map(|(name, it)| ("service", name.as_str(), &it.secrets));
    let accessories =
        file.accessory.iter().map(|(name, it)| ("accessory", name.as_str(), &it.secrets));
    let tasks = file.task.iter().map(|(name, it)| ("task", name.as_str(), &it.secrets));

    let mut optional = named_by(file);
    optional.retain(|_, need| !need.is_for_builds);
    for (kind, name, secrets) in services.chain(accessories).chain(tasks) {
        for (variable, secret) in secrets {
            let rest = rest_of_line(text, &[kind, name, "secrets", variable]).unwrap_or_default();
            if !matches(r"#\s*optional\b", rest) {
                optional.remove(secret.name());
            }
        }
    }
    optional.into_keys().collect()
}

/// The secrets that `file` names, as if only the user knew their values.
fn named_by(file: &PipelineFile) -> BTreeMap<String, Need> {
    let mut needs: BTreeMap<String, Need> = BTreeMap::new();
    let of_programs = file.programs().flat_map(|program| &program.secrets);
    let of_tasks = file.task.values().flat_map(|task| &task.secrets);
    for (variable, secret) in of_programs.chain(of_tasks) {
        let source = Source::User(format!("the value of {variable}"));
        let need = needs.entry(secret.name().to_owned()).or_insert(Need::new(source));
        need.variables.insert(variable.clone());
    }

    let of_test = file.test.iter().flat_map(|test| &test.secrets);
    let of_package = file.package.iter().flat_map(|package| &package.secrets);
    for name in file.build.secrets.iter().chain(of_test).chain(of_package) {
        let source = Source::User("a secret of the build".to_owned());
        needs.entry(name.clone()).or_insert(Need::new(source)).is_for_builds = true;
    }
    needs
}

/// Whether the secret is the application's own key, or the password of an accessory that the
/// application gets from the same secret.
fn is_any_key_enough(file: &PipelineFile, name: &str, need: &Need) -> bool {
    let mut of_accessories = file.accessory.values().flat_map(|accessory| &accessory.secrets);
    let is_password = of_accessories
        .any(|(variable, secret)| secret.name() == name && matches("PASS|PWD", variable));
    let mut of_services = file.service.values().flat_map(|service| service.secrets.values());
    let is_passed_on = of_services.any(|secret| secret.name() == name);
    is_password && is_passed_on || need.variables.iter().any(|variable| is_own_key(variable))
}

fn has_same_accessories(draft: &Draft, file: &PipelineFile) -> bool {
    let drafted: BTreeSet<&str> = draft.accessories.iter().map(|it| it.name.as_str()).collect();
    let written: BTreeSet<&str> = file.accessory.keys().map(|name| name.as_str()).collect();
    drafted == written
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn secret_is_optional_only_if_every_use_says_so() {
        let text = r#"
            [service.web]
            command = ["web"]
            secrets.MAPS = "maps"  # optional
            secrets.CERT = { file = "cert" }  # optional: for the bank
            secrets.MAIL = "mail"  # optional
            secrets.KEY = "key"  # not optional

            [service.mailer]
            command = ["mailer"]
            secrets.MAIL = "mail"
        "#;
        let optional = optional_secrets(text, &PipelineFile::parse(text).unwrap());
        assert_eq!(Vec::from_iter(optional), ["cert", "maps"]);
    }
}
