//! Merges what a project tells other platforms about production. The first file that says a thing
//! decides it. Each reader marks the values that it takes, and all others are reported.

mod fly;
mod heroku;
mod kamal;
mod render;

use crate::{
    draft::ImageBuild,
    formats::{self, node::Node},
    procfile,
    project::Project,
    stores::Store,
    text::{capture, matches},
};

/// Maximum number of processes, of variables and of directories that are taken.
const ITEMS_MAX: usize = 256;
/// Maximum number of keys that one note names.
const KEYS_SHOWN_MAX: usize = 24;

type Reader = fn(&Project<'_>, &Node, &mut Declared);

/// The files that describe a whole deployment.
const PLATFORMS: [(&str, Reader); 4] = [
    ("fly.toml", fly::read),
    ("config/deploy.yml", kamal::read),
    ("render.yaml", render::read),
    ("heroku.yml", heroku::read_manifest),
];

/// What the project declares about its application.
#[derive(Debug, Default)]
pub struct Declared {
    /// The files that were read.
    pub origins: Vec<String>,
    pub build: Option<ImageBuild>,
    /// Names and command lines. The one that takes requests is called `web`.
    pub processes: Vec<(String, String)>,
    /// How many of them, from the first, replace only the `CMD` of an image. A Procfile's lines are
    /// written for a buildpack.
    for_images: usize,
    /// The command line that runs before each deploy.
    pub release: Option<String>,
    pub port: Option<u16>,
    pub health_path: Option<String>,
    /// Whether that path was requested from the machine's own address, and not by the site's name.
    pub probes_without_domain: bool,
    /// Whether the platform built the application from its language, and not from a Dockerfile.
    pub has_no_image: bool,
    /// Why not everybody reached the application.
    pub closed: Option<String>,
    pub variables: Vec<(String, Setting)>,
    /// The absolute paths of the directories that are kept.
    pub kept: Vec<String>,
    /// The images of the stores that it needs.
    pub stores: Vec<String>,
    /// Further keys of its services, with their values in TOML.
    pub other: Vec<(&'static str, String)>,
    /// The names of the services that cannot be converted, and why.
    pub left_out: Vec<(String, String)>,
    /// Notes on the values that were not taken.
    pub unused: Vec<String>,
}

/// Where the value of a variable comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Setting {
    /// A text that is not concealed yet.
    Value(String),
    Generated,
    /// Only the user knows it.
    Secret,
    /// The application runs without it.
    Optional,
    /// It leads to one of the stores, in a way that its name tells.
    OfStores,
    /// A property of the store with this image, such as `host`.
    OfStore(String, String),
}

impl Declared {
    /// Reads all files of `project`.
    pub fn of(project: &Project<'_>) -> Self {
        let mut declared = Self::default();
        for (file, reader) in PLATFORMS {
            declared.read(project, file, reader);
        }
        if declared.build.is_some() {
            declared.for_images = declared.processes.len();
        }
        declared.read_procfile(project);
        declared.read(project, "app.json", heroku::read_app);
        declared
    }

    /// Whether a file describes a whole deployment, and not just processes or variables.
    pub fn is_complete(&self) -> bool {
        PLATFORMS.iter().any(|(file, _)| self.origins.iter().any(|origin| origin == file))
    }

    /// The command line of the process that takes requests.
    pub fn web(&self) -> Option<&str> {
        self.processes.iter().find(|(name, _)| name == "web").map(|(_, line)| line.as_str())
    }

    /// Whether the process `name` takes the place of an image's `CMD`, after its entry point.
    pub fn replaces_cmd(&self, name: &str) -> bool {
        self.processes[..self.for_images].iter().any(|(other, _)| other == name)
    }

    fn read(&mut self, project: &Project<'_>, file: &str, reader: Reader) {
        if !project.has(file) {
            return;
        }
        let content = match formats::read_data(file, &project.read(file)) {
            Ok(content) => content,
            Err(malformed) => {
                if file != "app.json" {
                    self.closed.get_or_insert(format!("{file} could not be read"));
                }
                return self.unused.push(malformed.to_string());
            }
        };
        reader(project, &content, self);
        self.origins.push(file.to_owned());

        let keys = content.unmarked();
        let mut names = keys[..keys.len().min(KEYS_SHOWN_MAX)].join(", ");
        if keys.len() > KEYS_SHOWN_MAX {
            names += &format!(" and {} more", keys.len() - KEYS_SHOWN_MAX);
        }
        if !keys.is_empty() {
            self.unused.push(format!("these keys of {file}: {names}"));
        }
    }

    fn read_procfile(&mut self, project: &Project<'_>) {
        let processes = procfile::processes(project);
        if !processes.is_empty() {
            self.origins.push("Procfile".to_owned());
        }
        // Another platform's list is complete, and may have other names for the same workers.
        let has_workers = self.processes.iter().any(|(name, _)| name != "web");
        for (name, line) in processes {
            let is_taken = match name.as_str() {
                "release" => set_once(&mut self.release, line).is_some(),
                "web" => self.add_process(&name, &line).is_some(),
                _ => !has_workers && self.add_process(&name, &line).is_some(),
            };
            if !is_taken {
                self.unused.push(format!("Procfile: `{name}`, because another file says that"));
            }
        }
    }

    // The methods below return None if they do not take the value, so that it stays unmarked.

    fn add_process(&mut self, name: &str, line: &str) -> Option<()> {
        let earlier = self.processes.iter().find(|(other, _)| other == name);
        if let Some((_, earlier)) = earlier {
            return (earlier == line).then_some(());
        }
        let has_room = self.processes.len() < procfile::PROCESSES_MAX;
        has_room.then(|| self.processes.push((name.to_owned(), line.to_owned())))
    }

    fn add_variable(&mut self, name: &str, setting: Setting) -> Option<()> {
        if let Some((_, earlier)) = self.variables.iter().find(|(other, _)| other == name) {
            return (*earlier == setting).then_some(());
        }
        let has_room = self.variables.len() < ITEMS_MAX && !name.starts_with("SWELL_");
        has_room.then(|| self.variables.push((name.to_owned(), setting)))
    }

    fn keep(&mut self, path: &str) -> Option<()> {
        let is_possible = crate::data::can_be_mounted(path) && self.kept.len() < ITEMS_MAX;
        is_possible.then(|| self.kept.push(path.to_owned()))
    }

    fn add_store(&mut self, image: &str) -> Option<()> {
        let is_plain = matches(r"\A[\w./:@-]+\z", image) && self.stores.len() < ITEMS_MAX;
        Store::of_image(image).filter(|store| is_plain && store.can_be_connected())?;
        self.stores.push(image.to_owned());
        Some(())
    }

    fn take_release(&mut self, node: &Node) {
        node.convert(|line| set_once(&mut self.release, line.to_owned()));
    }

    fn take_port(&mut self, node: &Node) {
        node.convert(|text| set_once(&mut self.port, text.parse().ok().filter(|port| *port > 0)?));
    }

    fn take_health_path(&mut self, node: &Node) {
        let path = |text: &str| capture(r"\A(/[\w./?=-]*)\z", text);
        node.convert(|text| set_once(&mut self.health_path, path(text)?));
    }

    /// Takes a build, if its Dockerfile exists. Each of the nodes may be null.
    fn take_build(&mut self, project: &Project<'_>, [file, context, target, args]: [&Node; 4]) {
        let locate = |path: &str| project.locate(path.trim_start_matches('/'));
        let Some(path) = locate(file.text().unwrap_or("Dockerfile")) else { return };
        let Some(folder) = locate(context.text().unwrap_or(".")) else { return };
        if self.build.is_some() || !project.view.paths().contains(&path) {
            return;
        }
        let mut build = ImageBuild { path, context: folder, ..ImageBuild::default() };
        build.target = target.convert(|stage| Some(stage.to_owned()));
        for (name, value) in args.entries() {
            let is_secret = |text: &str| {
                let concealed = crate::secrets::Secrets::default().conceal_variable(name, text);
                concealed != text || is_template(text)
            };
            let value = value.convert(|text| (!is_secret(text)).then(|| text.to_owned()));
            build.args.extend(value.map(|value| (name.to_owned(), value)));
        }
        file.mark();
        context.mark();
        self.build = Some(build);
    }
}

/// Sets `place`, unless an earlier file has. None if that said something else.
fn set_once<T: PartialEq>(place: &mut Option<T>, value: T) -> Option<()> {
    match place {
        Some(earlier) => (*earlier == value).then_some(()),
        None => {
            *place = Some(value);
            Some(())
        }
    }
}

/// Whether a program would fill in a part of `text`.
fn is_template(text: &str) -> bool {
    text.contains("<%")
}

/// The items of a list, or the value itself if it is no list.
fn each(node: &Node) -> &[Node] {
    if node.entries().next().is_some() { std::slice::from_ref(node) } else { node.items() }
}
