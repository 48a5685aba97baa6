//! Chooses the Compose files that describe production, and loads them.

use crate::{
    draft::Draft,
    formats::{
        Malformed,
        compose::{self, Files, Model},
        interpolation::AsWritten,
        node::Node,
    },
    project::Project,
    text::{join, matches},
    variables::ForProduction,
};

const NAMES: [&str; 6] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yaml",
    "docker-compose.yml",
    "compose.prod.yaml",
    "docker-compose.prod.yml",
];
const FOR_PRODUCTION: &str = r"\A(docker-)?compose[.-](prod|production|deploy)\.ya?ml\z";
const OVERRIDES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

/// The Compose files that are converted.
pub struct Choice<'v> {
    /// Their directory, at which the relative paths in them begin.
    pub project: Project<'v>,
    /// That directory, relative to the one in which the user is.
    folder: &'static str,
    files: Vec<String>,
}

impl<'v> Choice<'v> {
    /// None if the project has no Compose file.
    pub fn of(project: &Project<'v>) -> Option<Self> {
        ["", "docker", "deploy"].into_iter().find_map(|folder| {
            let project = project.enter(folder)?;
            let files = choose(&project, project.first_of(&NAMES)?);
            Some(Self { project, folder, files })
        })
    }

    /// The files, as the user would name them.
    pub fn origin(&self) -> String {
        Vec::from_iter(self.files.iter().map(|file| join(self.folder, file))).join(" and ")
    }

    /// Loads the files, with concealed values for production.
    pub fn load(&self, values: &mut ForProduction<'_>) -> Result<Model, Malformed> {
        let model = compose::load(&self.project, &self.files, Files::Committed, values)?;
        model.check_dependencies()?;
        Ok(model)
    }

    /// Loads what Compose would run on this machine: with the real `.env`, and with the override
    /// file. The result has secrets in the clear, so nothing of it may reach a [`Draft`].
    pub fn load_as_on_this_machine(&self) -> Option<Model> {
        let mut files = self.files.clone();
        if !files.iter().any(|file| matches(FOR_PRODUCTION, file) || OVERRIDES.contains(&&**file)) {
            let exists = |name: &&str| self.project.read_ignored(name).is_some();
            files.extend(OVERRIDES.into_iter().find(exists).map(str::to_owned));
        }
        compose::load(&self.project, &files, Files::OnDisk, &mut AsWritten).ok()
    }
}

fn choose(project: &Project<'_>, base: &str) -> Vec<String> {
    let production = project.files().into_iter().find(|path| matches(FOR_PRODUCTION, path));
    let files = match (production, project.first_of(&OVERRIDES)) {
        (Some(file), _) if file == base || stands_alone(project, file) => vec![file],
        (Some(file), _) => vec![base, file],
        // An override file is for development, so it only completes a file that cannot stand alone.
        (None, Some(file)) if !stands_alone(project, base) => vec![base, file],
        (None, _) => vec![base],
    };
    files.into_iter().map(str::to_owned).collect()
}

/// Whether the file takes back nothing, each of its services has an image, and one can be reached.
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
    !takes_back
        && model.check_dependencies().is_ok()
        && services().all(|service| has_any(service, ["image", "build"]))
        && services().any(|service| has_any(service, ["ports", "labels"]))
}
