//! One application with its processes. A provider says how it is built and what its framework
//! expects, and [`App::finish`] adds what is the same in every language.

use std::collections::{BTreeMap, BTreeSet};

use super::compose::{self, Loan};
use crate::{
    address, data,
    declared::{Declared, Setting},
    draft::{Draft, Service, Site, Task},
    listening, procfile,
    project::Project,
    secrets::{Source, is_public_name, marker, secrets_in},
    stores::{self, Evidence, Store},
    text::{join, matches, quote, regex, shell},
    variables::{self, EnvFile},
};

/// Shell command that copies the working directory to `$OUT`, without `.git` and the downloads.
pub const COPY_ALL: &str = "tar -c --exclude=./.cache --exclude=./.git . | tar -x -C $OUT";
/// A command that migrates a database.
pub const MIGRATES: &str =
    r"\bmigrat(e|ion:run)\b|db upgrade|alembic upgrade|db:(prepare|setup)|db push";
/// The note for a project whose jobs nothing would run.
pub const NO_WORKER: &str = "the project has a job queue, but no worker was found: add a service";
/// Code that redirects a request which a proxy got without TLS.
const FORCES_HTTPS: &str = r"(?i)x-forwarded-proto(?:.*\n){0,6}.*redirect.*https:";

/// An application while it is being described.
pub struct App<'v> {
    pub project: Project<'v>,
    pub draft: Draft,
    pub declared: Declared,
    /// The variables that its image sets.
    pub image_variables: BTreeMap<String, String>,
    /// Whether its image starts all its processes, so that nothing may be added to it.
    pub runs_everything: bool,
    /// The service that takes requests. Workers and tasks get its settings too.
    pub web: Service,
    /// The names and commands of the other services.
    pub workers: Vec<(String, Vec<String>)>,
    /// Further ones, whose commands may follow the image's entry point.
    other_workers: Vec<Service>,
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
    /// The directories in which its framework stores what visitors leave there.
    pub kept: Vec<String>,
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
            declared: Declared::of(project),
            image_variables: BTreeMap::new(),
            runs_everything: false,
            web,
            other_workers: Vec::new(),
            workers: Vec::new(),
            migration: Vec::new(),
            code: String::new(),
            dependencies: String::new(),
            implied: Vec::new(),
            keep_database: None,
            kept: Vec::new(),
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
        self.draft.accessories.iter().any(|accessory| {
            accessory.name == "db" || stores::store_of(accessory).is_some_and(Store::is_sql)
        })
    }

    /// The command line that the project declares for the web service.
    pub fn declared_web(&self) -> Option<String> {
        self.declared.web().map(str::to_owned)
    }

    /// The value that the project's image or its declarations give the variable `name`.
    pub fn value_of(&self, name: &str) -> Option<&str> {
        match self.declared.variables.iter().find(|(other, _)| other == name) {
            Some((_, Setting::Value(value))) => Some(value),
            _ => self.image_variables.get(name).map(String::as_str),
        }
    }

    /// Sets the port that the application's own code listens on.
    pub fn listen_as_coded(&mut self) {
        let declared = self.declared_web().unwrap_or_default();
        if !self.reads_port && !listening::reads_port(&declared) && self.declared.port.is_none() {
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
        for file in &self.declared.origins {
            self.draft.skip(format!("{file}: the site is served as files"));
        }
        let site = Some(Site { has_fallback });
        self.draft.services.push(Service { site, ..Service::named("web") });
        if let Some(why) = &self.declared.closed {
            compose::hide_all(&mut self.draft, why);
        }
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

    /// Adds the declarations, stores, data, variables and probe, and returns the whole draft.
    ///
    /// Each step fills only what the steps before it have left open. So the order is that of the
    /// evidence: declarations for production, a Compose file for development, and then guesses.
    pub fn finish(mut self) -> Draft {
        self.take_declared_settings();
        self.take_declared_variables();
        let loan = compose::borrow(&self.project, &mut self.draft).unwrap_or_default();
        self.take_loan(&loan);
        self.take_declared_processes();
        let example = self.example();
        self.attach_stores(&example, &loan);
        self.keep_files(&example);
        let values = self.values(&example);
        if let Some(selector) = stores::selector_of_sqlite(&values)
            && (self.keep_database.is_none() || self.has_database_server())
        {
            data::keep_selected_sqlite(&mut self.draft, &mut self.web, selector, &values);
        }
        data::check_local_state(&mut self.draft, &mut self.web, &self.code);
        self.set_variables(&example);
        let has_probe = self.web.probe.path.is_some() || self.web.probe.is_declared;
        if !has_probe && self.web.takes_requests() {
            self.web.probe.path = Some(listening::probe_path(&self.code));
        }
        if self.build_loads_app && self.is_scripted() {
            self.give_variables_to_build();
        }
        self.into_draft()
    }

    fn take_declared_settings(&mut self) {
        let declared = &self.declared;
        let first = self.draft.origin.clone();
        for file in declared.origins.iter().filter(|file| **file != first) {
            self.draft.origin += &format!(" and {file}");
        }
        declared.unused.iter().for_each(|note| self.draft.skip(note));
        declared.left_out.iter().for_each(|(name, why)| self.draft.leave_out(name, why));
        if declared.port.is_some() && (!self.is_scripted() || !self.has_final_command) {
            self.web.listen(declared.port);
        }
        declared.kept.iter().for_each(|path| self.web.keep(path));
        self.web.other.extend(declared.other.iter().cloned());
        self.take_declared_probe();
    }

    fn take_declared_probe(&mut self) {
        let declared = &self.declared;
        let Some(path) = &declared.health_path else { return };
        // Such a path has never been asked for with HTTPS, as ours would after the redirect. It
        // may then fail, for example by calling its own port with TLS.
        if declared.probes_without_domain && matches(FORCES_HTTPS, &self.code) {
            self.web.probe.path = Some("/".to_owned());
            self.web.probe.command.clear();
            return self.draft.check(format!(
                "service.web is probed at /, because {path} expects a probe without \
                 X-Forwarded-Proto, and the code redirects one with it"
            ));
        }
        self.web.probe.declare(path);
        if declared.probes_without_domain && self.web.probe.host.is_none() {
            let port = declared.port.map(|port| format!(":{port}")).unwrap_or_default();
            self.web.probe.host = Some(format!("localhost{port}"));
        }
    }

    fn take_declared_variables(&mut self) {
        for (name, setting) in &self.declared.variables {
            // A script's build has set some variables for its own layout.
            let is_ours = self.web.secrets.contains_key(name)
                || self.is_scripted() && self.web.has_variable(name);
            let value = match setting {
                _ if is_ours => continue,
                Setting::Value(value) => variables::concealed(&mut self.draft, name, value),
                Setting::Generated => marker(&self.draft.secrets.add(name, Source::Random)),
                Setting::Secret => address::stand_in(name, "")
                    .unwrap_or_else(|| marker(&self.draft.secrets.add_variable(name, ""))),
                Setting::Optional | Setting::OfStores | Setting::OfStore(..) => continue,
            };
            if name != "PORT" {
                variables::assign(&mut self.draft, &mut self.web, name, &value);
            } else if let Ok(port @ 1..) = value.parse() {
                // The declared port may be that of a proxy in the image, which this one is behind.
                match self.declared.port {
                    Some(outer) if outer != port => self.web.set(name, value),
                    _ => self.web.listen(Some(port)),
                }
            }
        }
    }

    /// Takes what a Compose file for development has.
    fn take_loan(&mut self, loan: &Loan) {
        self.web.fill_variables(&loan.application);
        self.web.local_ports.clone_from(&loan.application.local_ports);
        if !self.is_scripted() {
            loan.application.data.values().flatten().for_each(|path| self.web.keep(path));
        }
        if !loan.migration.is_empty() {
            let entry_point = if self.is_scripted() { &[] } else { &loan.entry_point[..] };
            self.migration = [entry_point, &loan.migration].concat();
        }
        if !loan.workers.is_empty() {
            self.workers.clear();
            self.other_workers.clone_from(&loan.workers);
            self.draft.checks.retain(|note| note != NO_WORKER);
        }
    }

    fn take_declared_processes(&mut self) {
        let processes = self.declared.processes.clone();
        let has_own_workers = processes.iter().any(|(name, _)| name != "web");
        if !processes.is_empty() || self.runs_everything {
            self.workers.clear();
        }
        if has_own_workers || self.runs_everything {
            for worker in std::mem::take(&mut self.other_workers) {
                self.draft
                    .skip(format!("Compose's {}: production has its own workers", worker.name));
            }
        }
        if self.runs_everything || self.declared.web().is_some_and(|it| matches(MIGRATES, it)) {
            self.migration.clear();
        }
        if let Some(line) = self.declared.release.clone() {
            self.migration = self.command_of(&line);
        }
        let has_no_server = !self.has_final_command && self.web.command.is_empty();
        if has_own_workers && has_no_server && self.declared.web().is_none() {
            self.web.ports.clear();
        }
        for (name, line) in processes {
            self.take_process(name, &line);
        }
    }

    fn take_process(&mut self, name: String, line: &str) {
        let is_for_image = !self.is_scripted() && self.declared.replaces_cmd(&name);
        match name.as_str() {
            "web" if is_for_image => {
                self.web.command.clear();
                self.web.args = self.command_of(line);
            }
            _ if is_for_image => {
                let args = self.command_of(line);
                self.other_workers.push(Service { args, ..Service::named(&name) });
            }
            _ if self.runs_everything => {
                self.draft.skip(format!("the process `{name}`: the image starts all processes"));
            }
            "web" if self.has_final_command => {
                self.draft.skip("the process `web`: the image has its own server");
            }
            "web" => {
                self.web.command = self.command_of(line);
                if let Some(port) = listening::port_in_command(line)
                    && !listening::reads_port(line)
                {
                    self.web.listen(Some(port));
                }
            }
            "console" | "rake" | "test" | "postdeploy" => {
                self.draft.skip(format!("the process `{name}`; start it with `swell run`"));
            }
            _ => {
                let command = self.command_of(line);
                self.workers.push((name, command));
            }
        }
    }

    /// Converts a declared line. An image may lack the package manager that a buildpack installs,
    /// so there a script of `package.json` that only starts Node.js takes the place of its name.
    fn command_of(&mut self, line: &str) -> Vec<String> {
        let pattern = regex(r"\A(?:yarn|pnpm)(?: run)? ([\w:-]+)(.*)\z");
        let call = if self.is_scripted() { None } else { pattern.captures(line) };
        let direct = call.and_then(|call| {
            let package = self.project.json("package.json");
            let script = package["scripts"][&call[1]].as_str()?;
            matches(r"\Anode [\w./ =-]+\z", script).then(|| format!("{script}{}", &call[2]))
        });
        procfile::command_of_line(&mut self.draft, &mut self.web, direct.as_deref().unwrap_or(line))
    }

    /// The project's example of its variables. Not every program reads it as Compose does, so a
    /// line that is malformed here may be right for the application.
    fn example(&mut self) -> EnvFile {
        EnvFile::example_of(&self.project).unwrap_or_else(|malformed| {
            self.draft.check(format!("NO VARIABLE IS TAKEN from the example: {malformed}"));
            EnvFile::default()
        })
    }

    fn attach_stores(&mut self, example: &EnvFile, loan: &Loan) {
        if self.runs_everything && self.declared.stores.is_empty() && self.has_own_store() {
            return;
        }
        let mut names = variables::read_by(&self.code);
        names.extend(self.implied.iter().map(|name| (*name).to_owned()));
        names.extend(example.entries.iter().map(|(name, _)| name.clone()));
        names.extend(self.declared.variables.iter().map(|(name, _)| name.clone()));
        names.extend(self.code.contains("PGSSLMODE").then(|| "PGSSLMODE".to_owned()));
        let evidence = Evidence {
            dependencies: &self.dependencies,
            variables: &names,
            example,
            knows_sqlite: matches("(?i)sqlite", &self.dependencies) || self.code.contains("sqlite"),
            declared: &self.declared.stores,
            tried: &loan.tried,
            may_guess: !loan.has_accessories,
            given: &self.given(),
            values: &self.values(example),
        };
        stores::attach(&mut self.draft, &mut self.web, &evidence);

        for (name, setting) in &self.declared.variables {
            let is_connected = match setting {
                _ if self.web.has_variable(name) => true,
                Setting::OfStore(image, property) => {
                    stores::connect(&mut self.draft, &mut self.web, name, image, property)
                }
                Setting::OfStores => false,
                _ => true,
            };
            if !is_connected {
                self.draft.unset.insert(name.clone());
            }
        }
    }

    /// Whether its image starts no store or scheduler beside it, which would then run twice too.
    pub fn may_run_twice(&self) -> bool {
        !self.runs_everything || !self.has_own_store() && !self.depends_on("celery")
    }

    /// Whether one of the application's own processes is a store.
    fn has_own_store(&self) -> bool {
        let is_store = |(_, line): &(String, String)| {
            matches(r"\b(redis|valkey)-server|mysqld|^postgres\b", line)
        };
        self.declared.processes.iter().any(is_store)
    }

    /// The variables to which the image gives a value.
    pub fn given(&self) -> BTreeSet<String> {
        let with_value = self.image_variables.iter().filter(|(_, value)| !value.is_empty());
        with_value.map(|(name, _)| name.clone()).collect()
    }

    /// The values with which the application will run, as far as they are known by now.
    fn values(&self, example: &EnvFile) -> BTreeMap<String, String> {
        let mut values = BTreeMap::from_iter(example.entries.iter().cloned());
        values.extend(self.image_variables.clone().into_iter().filter(|(_, it)| !it.is_empty()));
        values.extend(self.web.env.clone());
        values
    }

    /// Turns the SQLite file and the directories for uploads into data.
    pub fn keep_files(&mut self, example: &EnvFile) {
        if let Some(keep) = self.keep_database {
            keep(self);
        } else if !self.has_database_server() && self.declared.kept.is_empty() {
            let as_code = |(name, value): &(String, String)| format!("env('{name}', '{value}')\n");
            let mut code: String = example.entries.iter().map(as_code).collect();
            code += &self.code;
            if matches("(?i)sqlite", &format!("{}{code}", self.dependencies)) {
                data::keep_sqlite(&self.project, &mut self.draft, &mut self.web, &code);
            }
        }
        self.kept.iter().for_each(|path| self.web.keep(path));
        data::keep_uploads(&self.project, &mut self.web, &self.code);
    }

    fn set_variables(&mut self, example: &EnvFile) {
        let mut given = self.given();
        let optional = self.declared.variables.iter().filter(|(_, it)| *it == Setting::Optional);
        for (name, _) in optional {
            if !self.web.has_variable(name) {
                variables::leave_unset(&mut self.draft, &mut self.web, name);
                given.insert(name.clone());
            }
        }

        let mut names = Vec::new();
        for (name, value) in example.concealed(&mut self.draft, &self.web) {
            let is_address = matches("^(HOST|BIND|ADDRESS)$", &name);
            let value = if is_address { "0.0.0.0" } else { &value };
            if !given.contains(&name) {
                variables::assign_example(&mut self.draft, &mut self.web, &name, value);
                names.push(name);
            }
        }
        variables::make_optional(&mut self.draft, &self.web, &names, &self.code);
        // An empty value would hide the one that such code takes from the example itself.
        if matches(r"(?i)(loadEnvFile|dotenv|config)\(.*\.env\.example", &self.code) {
            let secrets = &self.draft.secrets;
            let optional = self.web.secrets.extract_if(.., |_, secret| secrets.is_optional(secret));
            self.draft.unset.extend(optional.map(|(name, _)| name));
        }
        address::replace_local_defaults(&mut self.web, &self.code, &given);
        variables::complete(&mut self.draft, &mut self.web, &self.code, &given);
    }

    /// A build gets no secrets and no data, so it gets placeholders for them.
    fn give_variables_to_build(&mut self) {
        let env = &mut self.draft.build.env;
        for (name, value) in &self.web.env {
            let value = address::for_build(&value.replace("${data}/state", "/tmp"));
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

        if self.web.takes_requests() || self.has_final_command {
            let command = self.in_subfolder(&self.web.command);
            self.draft.services.push(Service { command, ..self.web.clone() });
        }
        let named = |(name, command): &(String, Vec<String>)| Service {
            command: command.clone(),
            ..Service::named(name)
        };
        for process in self.workers.iter().map(named).chain(self.other_workers.clone()) {
            let worker = self.worker(&process);
            if self.draft.programs().all(|other| other.name != worker.name) {
                self.draft.services.push(worker);
            } else {
                self.draft.leave_out(&worker.name, "its name is too like another");
            }
        }
        let may_run_twice = self.may_run_twice();
        let own = self.draft.services.iter_mut().collect();
        if may_run_twice {
            data::share_among_releases(own, self.has_several_processes, &self.dependencies);
        }

        if let Some(first) = self.draft.services.first()
            && !self.migration.is_empty()
        {
            let command = self.in_subfolder(&self.migration);
            let settings = Service { command, ..Service::named("migrate") };
            self.draft.tasks.push(Task { service: first.name.clone(), settings });
            self.draft.before = Some("migrate".to_owned());
        }
        if let Some(why) = &self.declared.closed {
            compose::hide_all(&mut self.draft, why);
        }
        self.draft
    }

    /// Gives `process` the settings of the web service, apart from those for requests.
    fn worker(&self, process: &Service) -> Service {
        let mut worker = Service {
            name: process.name.clone(),
            command: process.command.clone(),
            args: process.args.clone(),
            ports: BTreeMap::new(),
            has_no_ports: !self.is_scripted(),
            probe: Default::default(),
            instances: Some(1),
            ..self.web.clone()
        };
        if self.is_scripted() {
            worker.command.append(&mut worker.args);
        }
        worker.command = self.in_subfolder(&worker.command);
        worker.other.retain(|key, _| !key.starts_with("proxy."));
        worker.env.retain(|_, value| !value.contains("${port."));
        worker.fill_variables(process);
        worker
    }

    fn in_subfolder(&self, command: &[String]) -> Vec<String> {
        if self.subfolder.is_empty() {
            return command.to_vec();
        }
        let enter = format!("cd ./{} && exec \"$0\" \"$@\"", quote(&self.subfolder));
        [&shell(&enter), command].concat()
    }
}
