//! What a provider finds out: the settings of a pipeline, and the notes for its user.
//!
//! Commands and variables are stored as a pipeline file holds them, so `${…}` will be expanded.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    secrets::Secrets,
    text::{file_name, name_from},
};

/// A pipeline file before it is written.
#[derive(Debug, Default)]
pub struct Draft {
    /// The kind of project, such as "Django".
    pub kind: String,
    /// The files that decided the kind.
    pub origin: String,
    /// Whether nothing says how to run the project, so that the user must fill in the command.
    pub is_form: bool,
    /// Why the files describe development. The draft then counts only if no later provider has one.
    pub yields: Option<String>,
    /// The directory whose changes start a build. Empty for the whole repository.
    pub watched: String,
    pub build: Build,
    pub services: Vec<Service>,
    pub accessories: Vec<Service>,
    pub tasks: Vec<Task>,
    /// The task that runs before each rollout.
    pub before: Option<String>,
    pub secrets: Secrets,
    /// Guesses that may be wrong, and settings that are missing.
    pub checks: Vec<String>,
    /// Those of `checks` that follow from the code, and so hold however it is built and started.
    pub code_checks: Vec<String>,
    /// Files and keys that had no effect.
    pub unused: Vec<String>,
    /// The services that could not be converted, each with the reason.
    pub left_out: Vec<(String, String)>,
    /// Variables that the project knows, and that were given no value.
    pub unset: BTreeSet<String>,
}

impl Draft {
    /// Asks the user to check something.
    pub fn check(&mut self, note: impl Into<String>) {
        add_once(&mut self.checks, note.into());
    }

    /// Asks the user to check something that follows from the application's code.
    pub fn check_code(&mut self, note: impl Into<String>) {
        let note = note.into();
        self.code_checks.push(note.clone());
        self.check(note);
    }

    /// Takes back a note that a later finding has made untrue.
    pub fn withdraw(&mut self, note: &str) {
        self.checks.retain(|it| it != note);
        self.code_checks.retain(|it| it != note);
    }

    /// Asks the user to check something before all else.
    pub fn check_first(&mut self, note: impl Into<String>) {
        self.checks.insert(0, note.into());
    }

    /// Tells the user, and the reader of the file, that the service `name` could not be converted.
    pub fn leave_out(&mut self, name: &str, why: &str) {
        self.check(format!("the service {name} IS LEFT OUT: {why}"));
        self.left_out.push((name_from(name), why.to_owned()));
    }

    /// The accessories, and then the services.
    pub fn programs(&self) -> impl Iterator<Item = &Service> {
        self.accessories.iter().chain(&self.services)
    }

    /// Tells the user that something had no effect.
    pub fn skip(&mut self, note: impl Into<String>) {
        add_once(&mut self.unused, note.into());
    }
}

fn add_once(notes: &mut Vec<String>, note: String) {
    if !notes.contains(&note) {
        notes.push(note);
    }
}

/// The phases of a build. A build has either a Dockerfile or scripts.
#[derive(Debug, Default)]
pub struct Build {
    pub dockerfile: Option<ImageBuild>,
    pub image: Option<String>,
    /// The directory in which the scripts run, relative to the repository's root.
    pub folder: String,
    pub run: Vec<String>,
    pub env: BTreeMap<String, String>,
    /// The hosts that the build needs beside the cluster's package hosts.
    pub hosts: Vec<String>,
    pub secrets: Vec<String>,
    /// Whether it needs higher limits than the defaults.
    pub is_large: bool,
    /// The file, relative to the repository's root, that determines the downloads.
    pub cache_key: Option<String>,
    /// The directory for the downloads, if the project's tools would look into `.cache`.
    pub cache_folder: Option<&'static str>,
    /// The project's own test command, which the file only suggests.
    pub test: Option<String>,
    pub package: Vec<String>,
}

/// The build of a Dockerfile. Its paths are relative to the repository's root.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct ImageBuild {
    pub path: String,
    pub context: String,
    pub target: Option<String>,
    /// Whether that stage is fit for production, although its name says otherwise.
    pub is_misnamed: bool,
    pub args: BTreeMap<String, String>,
}

/// A service or an accessory.
#[derive(Debug, Default, Clone)]
pub struct Service {
    pub name: String,
    pub image: Option<String>,
    /// Its own image, in a file that builds several.
    pub build: Option<ImageBuild>,
    pub command: Vec<String>,
    pub args: Vec<String>,
    /// The directory that the built-in file server serves in place of a command.
    pub site: Option<Site>,
    /// Ports by name. None leaves the number to the image, or else to the target.
    pub ports: BTreeMap<String, Option<u16>>,
    /// Whether it must not get the ports of its image, which belong to another command.
    pub has_no_ports: bool,
    /// The ports of a developer's machine that led to its port `http`.
    pub local_ports: Vec<u16>,
    /// The items of `publish`, which the file only suggests.
    pub publish: Vec<String>,
    /// The paths at which it gets files of the commit, by their paths in the repository.
    pub files: BTreeMap<String, String>,
    pub is_internal: bool,
    pub instances: Option<u32>,
    pub path: Vec<String>,
    pub env: BTreeMap<String, String>,
    /// The names of secrets, by variable.
    pub secrets: BTreeMap<String, String>,
    /// The same for variables that hold the path of a secret's file.
    pub secret_files: BTreeMap<String, String>,
    /// The data directories by name, each with the path at which it is mounted, if any.
    pub data: BTreeMap<String, Option<String>>,
    /// Whether two releases may use `data` at once, so that the new one starts beside the old one.
    pub shares_data: bool,
    pub disposable: Vec<String>,
    pub probe: Probe,
    /// Further keys, with their values in TOML.
    pub other: BTreeMap<&'static str, String>,
}

impl Service {
    /// A service without settings.
    pub fn named(name: &str) -> Self {
        Self { name: name_from(name), ..Self::default() }
    }

    /// Whether it speaks HTTP.
    pub fn takes_requests(&self) -> bool {
        self.ports.contains_key("http") || self.site.is_some()
    }

    /// Whether gateways send it everybody's requests.
    pub fn is_public(&self) -> bool {
        self.takes_requests() && !self.is_internal
    }

    /// The command and its arguments, as one text.
    pub fn command_line(&self) -> String {
        [&self.command[..], &self.args[..]].concat().join(" ")
    }

    /// Whether the variable has a value or a secret.
    pub fn has_variable(&self, name: &str) -> bool {
        [&self.env, &self.secrets, &self.secret_files].iter().any(|all| all.contains_key(name))
    }

    /// Sets a variable to a value of our own.
    pub fn set(&mut self, name: &str, value: impl Into<String>) {
        self.secrets.remove(name);
        self.env.insert(name.to_owned(), value.into());
    }

    /// Takes those variables of `other` that it lacks.
    pub fn fill_variables(&mut self, other: &Self) {
        let lacking = |all: &BTreeMap<String, String>| {
            Vec::from_iter(all.clone().into_iter().filter(|(name, _)| !self.has_variable(name)))
        };
        let [env, secrets, files] = [&other.env, &other.secrets, &other.secret_files].map(lacking);
        self.env.extend(env);
        self.secrets.extend(secrets);
        self.secret_files.extend(files);
    }

    /// Fills a variable from a secret.
    pub fn set_secret(&mut self, name: &str, secret: String) {
        self.env.remove(name);
        self.secrets.insert(name.to_owned(), secret);
    }

    /// Makes the service take requests on `port`, or on a port that the target chooses.
    pub fn listen(&mut self, port: Option<u16>) {
        self.ports.insert("http".to_owned(), port);
    }

    /// Keeps the directory `path` of the instance, unless one at or above it is kept already.
    pub fn keep(&mut self, path: &str) {
        let path = path.trim_end_matches('/');
        let covers = |kept: &String| format!("{path}/").starts_with(&format!("{kept}/"));
        if self.data.values().flatten().any(covers) {
            return;
        }
        let short = name_from(file_name(path));
        let mut name = if self.data.contains_key(&short) { name_from(path) } else { short.clone() };
        let mut number = 1;
        while self.data.contains_key(&name) {
            number += 1;
            name = format!("{short}-{number}");
        }
        self.data.insert(name, Some(path.to_owned()));
    }

    /// Returns the path of a kept file. It needs no mount, and so works without root.
    pub fn kept_file(&mut self, name: &str) -> String {
        self.data.entry("state".to_owned()).or_default();
        format!("${{data}}/state/{name}")
    }
}

/// A directory of the artifact that is served as files.
#[derive(Debug, Default, Clone)]
pub struct Site {
    /// Whether unknown paths get `index.html`, for routes in the browser.
    pub has_fallback: bool,
}

/// The probe of a service.
#[derive(Debug, Default, Clone)]
pub struct Probe {
    /// The path of an HTTP probe.
    pub path: Option<String>,
    /// Whether the project declares that path, or `command`, for probes. Otherwise the path may
    /// need a login, or be missing.
    pub is_declared: bool,
    pub host: Option<String>,
    pub command: Vec<String>,
}

impl Probe {
    /// Probes a path that the project declares for it.
    pub fn declare(&mut self, path: impl Into<String>) {
        self.path = Some(path.into());
        self.command.clear();
        self.is_declared = true;
    }
}

/// A task. Its name, command and variables are those of `settings`.
#[derive(Debug, Default)]
pub struct Task {
    /// The service whose other settings it inherits.
    pub service: String,
    pub settings: Service,
}
