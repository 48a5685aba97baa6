//! One application with its processes. A provider says how it is built and what its framework
//! expects, and [`App::finish`] adds what is the same in every language.

use crate::{
    data,
    draft::{Draft, Service, Site, Task},
    listening, procfile,
    project::Project,
    secrets::{Source, is_public_name, marker, secrets_in, without_markers},
    stores::{self, Evidence},
    text::{join, matches, name_from, quote, shell},
    variables::{self, EnvFile},
};

/// Shell command that copies the working directory to `$OUT`, without `.git` and the downloads.
pub const COPY_ALL: &str = "tar -c --exclude=./.cache --exclude=./.git . | tar -x -C $OUT";
/// A command that migrates a database.
pub const MIGRATES: &str =
    r"\bmigrat(e|ion:run)\b|db upgrade|alembic upgrade|db:(prepare|setup)|db push";

/// An application while it is being described.
pub struct App<'v> {
    pub project: Project<'v>,
    pub draft: Draft,
    /// The service that takes requests. Workers and tasks get its settings too.
    pub web: Service,
    /// The names and commands of the other services.
    pub workers: Vec<(String, Vec<String>)>,
    /// The command that runs before each deploy.
    pub migration: Vec<String>,
    /// The text of the application's own source files.
    pub code: String,
    /// The text of the files that list its dependencies.
    pub dependencies: String,
    /// Variables that its framework reads, although its code does not mention them.
    pub implied: Vec<&'static str>,
    /// Keeps the files of a framework that has its own place for its database. It runs once the
    /// application has its stores.
    pub keep_database: Option<fn(&mut App<'_>)>,
    /// Whether its framework or its image is made to run it in several processes.
    pub has_several_processes: bool,
    /// Whether the build loads the application, and so needs its variables.
    pub build_loads_app: bool,
    /// Whether its framework listens on the port in `PORT`, although its code does not show that.
    pub reads_port: bool,
    /// Whether the web service's command stands, whatever the Procfile says.
    pub has_final_command: bool,
    /// The application's directory within the artifact, if that holds a whole workspace.
    pub subfolder: String,
}

impl<'v> App<'v> {
    /// An application of `kind` that the file `origin` revealed.
    pub fn new(project: &Project<'v>, kind: &str, origin: &str) -> Self {
        let mut draft =
            Draft { kind: kind.to_owned(), origin: origin.to_owned(), ..Draft::default() };
        draft.watched = project.folder.clone();
        draft.build.folder = project.folder.clone();
        let mut web = Service::named("web");
        web.listen(None);
        Self {
            project: project.clone(),
            draft,
            web,
            workers: Vec::new(),
            migration: Vec::new(),
            code: String::new(),
            dependencies: String::new(),
            implied: Vec::new(),
            keep_database: None,
            has_several_processes: false,
            build_loads_app: false,
            reads_port: false,
            has_final_command: false,
            subfolder: String::new(),
        }
    }

    /// Builds and runs the application in `image`.
    pub fn use_image(&mut self, image: Option<String>) {
        self.draft.build.image = image.clone();
        self.web.image = image;
    }

    /// Appends a line to the build's script.
    pub fn run(&mut self, line: impl Into<String>) {
        self.draft.build.run.push(line.into());
    }

    /// Appends a line to the script of the package phase.
    pub fn package(&mut self, line: impl Into<String>) {
        self.draft.build.package.push(line.into());
    }

    /// Whether a script builds the application, so that files can be added to it.
    pub fn is_scripted(&self) -> bool {
        self.draft.build.dockerfile.is_none()
    }

    /// Whether the application has a dependency that matches `pattern`, in any case.
    pub fn depends_on(&self, pattern: &str) -> bool {
        matches(&format!(r"(?i)(^|[^\w-])({pattern})($|[^\w-])"), &self.dependencies)
    }

    /// Whether the application got an accessory for its SQL database.
    pub fn has_database_server(&self) -> bool {
        self.draft.accessories.iter().any(|accessory| accessory.name == "db")
    }

    /// The line of the Procfile for the web service.
    pub fn declared_web(&self) -> Option<String> {
        let mut processes = procfile::processes(&self.project).into_iter();
        processes.find(|(name, _)| name == "web").map(|(_, line)| line)
    }

    /// Sets the port that the application's own code listens on.
    pub fn listen_as_coded(&mut self) {
        let declared = self.declared_web().unwrap_or_default();
        if !self.reads_port && !listening::reads_port(&declared) {
            listening::listen_as_coded(&mut self.draft, &mut self.web, &self.code);
        }
    }

    /// Serves the files in `folder`, without hidden ones, in place of a program.
    pub fn finish_as_site(mut self, folder: &str, has_fallback: bool) -> Draft {
        let hidden = "-name '.?*' ! -name .well-known";
        let own =
            "-name swell.toml -o -name node_modules -o -name 'Dockerfile*' -o -name README.md";
        self.package(format!("cp -R {}/. $OUT", quote(folder)));
        self.package(format!(
            "find $OUT -mindepth 1 \\( {hidden} -o {own} \\) -prune -exec rm -r {{}} +"
        ));
        if !self.draft.build.run.is_empty() {
            self.give_example_to_build();
        }
        if self.project.has("Procfile") {
            self.draft.skip("Procfile: the site is served as files");
        }
        let site = Some(Site { has_fallback });
        self.draft.services.push(Service { site, ..Service::named("web") });
        self.draft
    }

    /// A generator copies its variables into the site, so only public ones are set.
    fn give_example_to_build(&mut self) {
        for (name, value) in self.example().concealed(&mut self.draft, &Service::default()) {
            if is_public_name(&name) && !value.is_empty() && secrets_in(&value).is_empty() {
                self.draft.check(format!("build.env.{name} has the example's value"));
                self.draft.build.env.insert(name, value);
            } else {
                self.draft.skip(format!(
                    "the variable {name}; if the build needs it, add it to build.env"
                ));
            }
        }
    }

    /// Adds the Procfile, stores, data, variables and probe, and returns the whole draft.
    pub fn finish(mut self) -> Draft {
        self.read_procfile();
        let example = self.example();
        self.attach_stores(&example);
        self.keep_files(&example);
        data::check_local_state(&mut self.draft, &mut self.web, &self.code);
        self.set_variables(&example);
        if self.web.probe.path.is_none() {
            self.web.probe.path = Some(listening::probe_path(&self.code));
        }
        if self.build_loads_app && self.is_scripted() {
            self.give_variables_to_build();
        }
        self.into_draft()
    }

    fn read_procfile(&mut self) {
        let processes = procfile::processes(&self.project);
        if processes.is_empty() {
            return;
        }
        if self.draft.origin != "Procfile" {
            self.draft.origin += " and Procfile";
        }
        self.workers.clear();
        if processes.iter().any(|(name, line)| name == "web" && matches(MIGRATES, line)) {
            self.migration.clear();
        }
        if !self.has_final_command && self.declared_web().is_none() && self.web.command.is_empty() {
            self.web.ports.clear();
        }

        for (name, line) in processes {
            let command = procfile::command_of_line(&mut self.draft, &mut self.web, &line);
            match name.as_str() {
                "web" if self.has_final_command => {
                    self.draft.skip("Procfile: `web`, because the image has its own server");
                }
                "web" => {
                    self.web.command = command;
                    if let Some(port) = listening::port_in_command(&line)
                        && !listening::reads_port(&line)
                    {
                        self.web.listen(Some(port));
                    }
                }
                "release" => self.migration = command,
                "console" | "rake" | "test" | "postdeploy" => {
                    self.draft.skip(format!("Procfile: `{name}`; start it with `swell run`"));
                }
                _ => self.workers.push((name, command)),
            }
        }
    }

    /// The project's example of its variables. Not every program reads it as Compose does, so a
    /// line that is malformed here may be right for the application.
    fn example(&mut self) -> EnvFile {
        EnvFile::example_of(&self.project).unwrap_or_else(|malformed| {
            self.draft.check(format!("NO VARIABLE IS TAKEN from the example: {malformed}"));
            EnvFile::default()
        })
    }

    fn attach_stores(&mut self, example: &EnvFile) {
        let mut names = variables::read_by(&self.code);
        names.extend(self.implied.iter().map(|name| (*name).to_owned()));
        names.extend(example.entries.iter().map(|(name, _)| name.clone()));
        let addons = self.project.json("app.json")["addons"].to_string();
        let dependencies = &format!("{}\n{addons}", self.dependencies);
        let knows_sqlite = matches("(?i)sqlite", dependencies) || self.code.contains("sqlite");
        let evidence = Evidence { dependencies, variables: &names, example, knows_sqlite };
        stores::attach(&mut self.draft, &mut self.web, &evidence);
    }

    /// Turns the SQLite file and the directories for uploads into data.
    pub fn keep_files(&mut self, example: &EnvFile) {
        if let Some(keep) = self.keep_database {
            keep(self);
        } else if !self.has_database_server() {
            let as_code = |(name, value): &(String, String)| format!("env('{name}', '{value}')\n");
            let mut code: String = example.entries.iter().map(as_code).collect();
            code += &self.code;
            if matches("(?i)sqlite", &format!("{}{code}", self.dependencies)) {
                data::keep_sqlite(&self.project, &mut self.draft, &mut self.web, &code);
            }
        }
        data::keep_uploads(&self.project, &mut self.web, &self.code);
    }

    fn set_variables(&mut self, example: &EnvFile) {
        for (name, value) in example.concealed(&mut self.draft, &self.web) {
            let is_address = matches("^(HOST|BIND|ADDRESS)$", &name);
            let value = if is_address { "0.0.0.0" } else { &value };
            variables::assign_example(&mut self.draft, &mut self.web, &name, value);
        }
        self.read_app_json();
        variables::complete(&mut self.draft, &mut self.web, &self.code);
    }

    /// Sets the variables that Heroku's `app.json` declares.
    fn read_app_json(&mut self) {
        let file = self.project.json("app.json");
        for (name, entry) in file["env"].as_object().into_iter().flatten() {
            let value = match entry.as_str().or(entry["value"].as_str()) {
                _ if self.web.has_variable(name) => continue,
                Some(value) => variables::concealed(&mut self.draft, name, &without_markers(value)),
                None if entry["generator"] == "secret" => {
                    marker(&self.draft.secrets.add(name, Source::Random))
                }
                None if entry["required"] == false => String::new(),
                None => marker(&self.draft.secrets.add_variable(name, "")),
            };
            variables::assign_example(&mut self.draft, &mut self.web, name, &value);
        }
        if file["scripts"]["postdeploy"].is_string() {
            self.draft.skip("app.json: scripts.postdeploy; start it once with `swell run`");
        }
    }

    /// A build gets no secrets and no data, so it gets placeholders for them.
    fn give_variables_to_build(&mut self) {
        let env = &mut self.draft.build.env;
        for (name, value) in &self.web.env {
            let value =
                value.replace("${data}/state", "/tmp").replace(variables::OWN_HOSTS[0], "build");
            // With NODE_ENV, package managers would leave out the tools that the build needs.
            if name != "NODE_ENV" && !value.contains("${") {
                env.entry(name.clone()).or_insert(value);
            }
        }
        for (name, secret) in &self.web.secrets {
            let placeholder = self.draft.secrets.placeholder(secret);
            if name != "RAILS_MASTER_KEY" {
                env.entry(name.clone()).or_insert(placeholder);
            }
        }
    }

    fn into_draft(mut self) -> Draft {
        if !self.web.data.is_empty() {
            self.web.instances = Some(1);
        }
        for path in self.web.data.values_mut().flatten() {
            if let Some(relative) = path.strip_prefix("./").filter(|it| *it != ".sqlite") {
                *path = format!("./{}", join(&self.subfolder, relative));
            }
        }

        let shared = Service { ports: [].into(), probe: Default::default(), ..self.web.clone() };
        if !self.web.ports.is_empty() {
            let command = self.in_subfolder(&self.web.command);
            self.draft.services.push(Service { command, ..self.web.clone() });
        }
        for (name, command) in &self.workers {
            let mut worker =
                Service { name: name_from(name), instances: Some(1), ..shared.clone() };
            worker.command = self.in_subfolder(command);
            worker.env.retain(|_, value| !value.contains("${port."));
            if self.draft.services.iter().all(|other| other.name != worker.name) {
                self.draft.services.push(worker);
            }
        }
        let own = self.draft.services.iter_mut().collect();
        data::share_among_releases(own, self.has_several_processes, &self.dependencies);

        if let Some(first) = self.draft.services.first()
            && !self.migration.is_empty()
        {
            let command = self.in_subfolder(&self.migration);
            let settings = Service { command, ..Service::named("migrate") };
            self.draft.tasks.push(Task { service: first.name.clone(), settings });
            self.draft.before = Some("migrate".to_owned());
        }
        self.draft
    }

    fn in_subfolder(&self, command: &[String]) -> Vec<String> {
        if self.subfolder.is_empty() {
            return command.to_vec();
        }
        let enter = format!("cd ./{} && exec \"$0\" \"$@\"", quote(&self.subfolder));
        [&shell(&enter), command].concat()
    }
}
