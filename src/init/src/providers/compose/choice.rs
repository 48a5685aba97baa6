//! Chooses the Compose files that describe production, and loads them.

use super::builds::own_names;
use crate::{
    draft::Draft,
    formats::{
        Malformed,
        compose::{self, Files, Model},
        interpolation::Values,
        node::Node,
    },
    project::Project,
    text::{captures, join, matches},
    variables::ForProduction,
};

/// The directories in which Compose files are looked for, the preferred one first.
const FOLDERS: [&str; 10] = [
    "",
    "docker",
    "Docker",
    ".docker",
    "deploy",
    "deployment",
    "compose",
    "docker-compose",
    "docker/compose",
    "deploy/docker",
];
const NAMES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml"];
/// The words with which a project names one file for each database, the preferred one first.
const VARIANTS: [&str; 5] = ["postgres", "postgresql", "sqlite", "mariadb", "mysql"];
const FOR_PRODUCTION: &str =
    r"\A((docker-)?compose[.-](prod|production|deploy)|production)\.ya?ml\z";
const OVERRIDES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

/// Leaves this machine's values as they are written.
#[derive(Default)]
pub struct Local {
    /// Whether one of them is from a file that git ignores.
    pub has_private: bool,
}

impl Values for Local {
    fn adopt(&mut self, _name: &str, value: &str, is_private: bool) -> String {
        self.has_private |= is_private;
        value.to_owned()
    }
}

/// The Compose files that are converted.
pub struct Choice<'v> {
    /// Their directory, at which the relative paths in them begin.
    pub project: Project<'v>,
    /// That directory, relative to the one in which the user is.
    folder: String,
    files: Vec<String>,
}

impl<'v> Choice<'v> {
    /// None if the project has no Compose file.
    pub fn of(project: &Project<'v>) -> Option<Self> {
        let choice = |folder: String| {
            let project = project.enter(&folder)?;
            let files = choose(&project, &base(&project)?);
            Some(Self { project, folder, files })
        };
        let folders = FOLDERS.into_iter().map(str::to_owned).chain(named_folders(project));
        let all = Vec::from_iter(folders.filter_map(choice));
        all.into_iter().min_by_key(|choice| !choice.is_for_production())
    }

    /// Whether the name of a file says that it is for production.
    pub fn is_for_production(&self) -> bool {
        self.files.iter().any(|file| matches(FOR_PRODUCTION, file))
    }

    /// The files, as the user would name them.
    pub fn origin(&self) -> String {
        Vec::from_iter(self.files.iter().map(|file| join(&self.folder, file))).join(" and ")
    }

    /// The variables in the comments of the template among the files.
    pub fn suggested_variables(&self) -> Vec<String> {
        let templates = Vec::from_iter(self.files.iter().filter(|file| is_template(file)));
        captures(r"^ +# ([A-Z][A-Z0-9_]{2,63}): ", &self.project.read_all(&templates))
    }

    /// Loads the files, with concealed values for production.
    pub fn load(&self, values: &mut ForProduction<'_>) -> Result<Model, Malformed> {
        let model = compose::load(&self.project, &self.files, Files::Committed, values)?;
        model.check_dependencies()?;
        Ok(model)
    }

    /// Loads what Compose would run on this machine: with the real `.env`, and with the override
    /// file. The result has secrets in the clear, so nothing of it may reach a [`Draft`].
    pub fn load_as_on_this_machine(&self, values: &mut Local) -> Option<Model> {
        let mut files = self.files.clone();
        files.retain(|file| !is_template(file));
        if !files.iter().any(|file| matches(FOR_PRODUCTION, file) || OVERRIDES.contains(&&**file)) {
            let exists = |name: &&str| self.project.read_ignored(name).is_some();
            files.extend(OVERRIDES.into_iter().find(exists).map(str::to_owned));
        }
        compose::load(&self.project, &files, Files::OnDisk, values).ok()
    }
}

/// The directories within the usual ones that are named after the project, or after production.
fn named_folders(project: &Project<'_>) -> Vec<String> {
    let names = [own_names(project), vec!["production".to_owned(), "prod".to_owned()]].concat();
    let within = |folder| names.iter().map(move |name| join(folder, name));
    FOLDERS.into_iter().filter(|folder| !folder.is_empty()).flat_map(within).collect()
}

/// The file on which the others build.
fn base(project: &Project<'_>) -> Option<String> {
    let named = |pattern: &str| project.files().into_iter().find(|path| matches(pattern, path));
    let variant = |word| named(&format!(r"\A(docker-)?compose[.-]{word}\.ya?ml\z"));
    // The name `production.yml` alone does not say that the file is for Compose.
    let production = named(FOR_PRODUCTION).filter(|it| matches("^services:", &project.read(it)));
    let usual = project.first_of(&NAMES).or(production);
    usual.or_else(|| VARIANTS.into_iter().find_map(variant)).map(str::to_owned)
}

/// Whether `file` is the example of an override file, which the project's users are meant to copy.
fn is_template(file: &str) -> bool {
    matches(r"\A(docker-)?compose\.override\.ya?ml\.(example|sample|dist)\z", file)
}

fn choose(project: &Project<'_>, base: &str) -> Vec<String> {
    let is_for_production =
        |path: &&str| matches(FOR_PRODUCTION, path) && (path.contains("compose") || *path == base);
    let production = project.files().into_iter().find(is_for_production);
    let template = project.files().into_iter().find(|path| is_template(path));
    let files = match (production, project.first_of(&OVERRIDES).or(template)) {
        (Some(file), _) if file == base || stands_alone(project, file) => vec![file],
        (Some(file), _) => vec![base, file],
        // An override file is for development, so it only completes a file that cannot stand alone.
        (None, Some(file)) if !stands_alone(project, base) => vec![base, file],
        (None, _) => vec![base],
    };
    files.into_iter().map(str::to_owned).collect()
}

/// Whether the file takes back nothing, defines its images and secrets, and can be reached.
fn stands_alone(project: &Project<'_>, file: &str) -> bool {
    let mut unused_notes = Draft::default();
    let mut values = ForProduction::new(&mut unused_notes);
    let Ok(model) = compose::load(project, &[file.to_owned()], Files::Committed, &mut values)
    else {
        return false;
    };
    let has_any = |service: &Node, keys: [&str; 2]| keys.iter().any(|key| !service[key].is_null());
    let services = || model.content["services"].entries().map(|(_, service)| service);
    let takes_back =
        matches(FOR_PRODUCTION, file) && matches(r"!(reset|override)\b", &project.read(file));
    let is_defined = |it: &Node| {
        it["source"].text().is_none_or(|name| model.content["secrets"].get(name).is_some())
    };
    !takes_back
        && services().flat_map(|service| service["secrets"].items()).all(is_defined)
        && model.check_dependencies().is_ok()
        && services().all(|service| has_any(service, ["image", "build"]))
        && services().any(|service| has_any(service, ["ports", "labels"]))
}
