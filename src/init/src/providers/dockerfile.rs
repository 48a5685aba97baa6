//! Projects with a Dockerfile. The language only adds what the image does not say.

use std::collections::BTreeMap;

use swell_dockerfile::{Dockerfile, Options, Summary};

use super::{Miss, Outcome, apply_habits, downloads, forwarded, litefs, workload};
use crate::{
    data,
    declared::Declared,
    draft::{Draft, ImageBuild, Service},
    listening,
    project::Project,
    providers::app::{App, MIGRATES},
    secrets::Source,
    stores::short_name,
    text::{capture, captures, file_name, join, literal, matches, name_from, parent, regex},
    variables,
};

/// The names that Dockerfiles have.
pub const FILES: &str = concat!(
    r"^((\.?[dD]ocker|deploy(ment)?|build|containers?|infra|ops)/((prod|production)/)?)?",
    r"(\w+\.)?([dD]ocker|Container)file([.-]\w+)?$",
);
/// A command that starts a server for development.
pub const DEVELOPS: &str = concat!(
    r"\b(runserver(_plus)?|nodemon|ng serve|(npm|yarn|pnpm|bun)( run)? (\w+[:-])?(dev|watch))\b|",
    r"--reload|(^| )(dev_\w+|bin/dev|air)( |$)",
);
/// A command that waits for a person.
const SHELL: &str = r"\A(/bin/)?(ba)?sh\z";
/// The images whose own command is none, or such a one.
const BARE: &str = r"\A(scratch|alpine|debian|ubuntu|python|node|ruby|golang|rust)\z";
/// The words beside `Dockerfile` in the name of one that is built without being chosen, the
/// preferred one first.
const USUAL: [&str; 4] = ["production", "prod", "", "default"];
/// Programs that start and watch several processes.
const SUPERVISORS: &str = concat!(
    r"(^| )/init( |$)|",
    r"\b(s6-svscan|supervisord|runsvdir|my_init|foreman|honcho|overmind|hivemind)\b",
);
/// What shows that a program takes requests.
const SERVES: &str = concat!(
    r"(?i)listen|serve|\bport\b|\bweb\b|aspnet|flask|django|fastapi|express|next|nuxt|phoenix|",
    r"spring|quarkus|rails|rack|streamlit|gradio|corn\b|wsgi|fpm",
);
/// The names of stages that are meant for production.
const FOR_PRODUCTION: [&str; 6] = ["production", "prod", "final", "release", "runner", "runtime"];
/// The same for development.
const FOR_DEVELOPMENT: &str = "^(dev|test|debug)";
/// Commands that start a server directly, so that no script can hide one for development.
const PLAIN_SERVER: &str = r"\A(node [\w./-]+\.[cm]?js|java -jar [\w./-]+)\z";
/// A variable that makes a program connect with IPv6 only.
const FOR_IPV6: &str = r"(?i)\A(\w*IPV6\w*=(true|1|yes|on)|ERL_\w+=-proto_dist inet6_tcp)\z";
/// The image of a language whose tag has no version, so that it changes with each release.
const NEWEST_LANGUAGE: &str = r"\A(python|node|ruby|php)(:(latest|slim|alpine|apache|fpm|cli))?\z";

/// Builds the project's Dockerfile, and runs its image.
pub(super) fn draft(project: &Project<'_>) -> Outcome {
    let build = find(project).ok_or(Miss::Absent)?;
    let origin = build.path.strip_prefix(&join(&project.folder, "")).unwrap_or(&build.path);
    let mut app = App::new(project, "Dockerfile", origin);
    app.draft.watched = build.context.clone();
    let image = Image::read(project, build.clone(), &mut app.draft).map_err(Miss::Unusable)?;
    image.install(project, &mut app.draft);
    app.draft.build.dockerfile = Some(image.build.clone());
    app.image_variables = image.variables();
    app.runs_everything = image.runs_everything(project);

    apply_habits(&mut app);
    app.draft.kind = "Dockerfile".to_owned();
    app.draft.yields = why_it_yields(&app, &image).map(|why| format!("{origin}: {why}"));
    if image.has_command() || image.has_web_server() || app.web.command.is_empty() {
        run_own_command(&mut app, &image);
    }
    litefs::replace(&mut app, &image.command_line());
    if image.migrates_at_start(project, "") {
        app.migration.clear();
    }
    image.describe(&mut app.draft, &mut app.web);
    app.has_several_processes |= image.starts_several_processes();

    let mut draft = app.finish();
    let mut services = std::mem::take(&mut draft.services);
    for service in &mut services {
        data::drop_covered(service, &image.summary.config.workdir);
        image.turn_off_development(&mut draft, service);
    }
    draft.services = services;
    image.turn_off_ipv6(&mut draft);
    draft.unset.retain(|name| image.variable(name).is_none());
    if !image.copies_files() && has_own_code(project) {
        draft.check_first(format!(
            "NO PUSH DEPLOYS YOUR CODE: {origin} copies no file, and so runs published images and \
             not the code of this repository"
        ));
    }
    Ok(draft)
}

/// The build that the project declares, or else that of its usual Dockerfile.
pub fn find(project: &Project<'_>) -> Option<ImageBuild> {
    if let Some(build) = Declared::of(project).build {
        return Some(build);
    }
    let rank = |path: &&str| {
        let variant = regex(r"([dD]ocker|Container)file|[.-]").replace_all(file_name(path), "");
        let preference = USUAL.iter().position(|usual| *usual == variant)?;
        Some((!path.contains("prod"), path.matches('/').count(), preference))
    };
    let usual = project.files().into_iter().filter(|it| matches(FILES, it) && rank(it).is_some());
    let name = usual.min_by_key(|path| (rank(path), !path.contains("Dockerfile")))?;
    let context = context_of(project, name);
    Some(ImageBuild { path: project.locate(name)?, context, ..ImageBuild::default() })
}

/// Whether the project's directory holds a program, and not only the settings of ready images.
pub fn has_own_code(project: &Project<'_>) -> bool {
    let source = r"\.(py|rb|[cm]?[jt]sx?|go|rs|php|java|kt|exs?|cs)$";
    let manifest = concat!(
        r"^(package\.json|requirements\.txt|pyproject\.toml|Pipfile|Gemfile|composer\.json|",
        r"go\.mod|Cargo\.toml|pom\.xml|build\.gradle(\.kts)?|mix\.exs|.*\.csproj)$",
    );
    let has_manifest = !project.find(manifest).is_empty() || find(project).is_some();
    has_manifest && !project.find(source).is_empty()
}

/// Names the system packages of a Dockerfile that `draft` does not build.
pub fn check_packages(project: &Project<'_>, draft: &mut Draft) {
    let Some(path) = project.find(FILES).into_iter().next() else { return };
    let text = regex(r"\\\r?\n").replace_all(&project.read(path), " ").into_owned();
    let lists =
        captures(r"\b(?:apt(?:-get)? (?:-\S+ )*install|apk add) ([^&;|\n]*)", &text).join(" ");
    let names =
        Vec::from_iter(lists.split_whitespace().filter(|it| matches(r"\A[a-z][\w.+-]*\z", it)));
    if !names.is_empty() {
        draft.check(format!(
            "{path} installs system packages, and this build does not: {}; if the application \
             needs one, use an image that has it",
            names.join(", ")
        ));
    }
}

/// Why the language would describe the application better than its image.
fn why_it_yields(app: &App<'_>, image: &Image) -> Option<&'static str> {
    if app.declared.has_no_image {
        return Some("heroku.yml builds the application without it");
    }
    if app.declared.is_complete() || image.has_web_server() {
        return None;
    }
    let server =
        app.web.command.first().filter(|it| ["gunicorn", "uvicorn"].contains(&it.as_str()));
    let lacks_server = server.is_some_and(|it| !app.depends_on(it) && !image.text.contains(it));
    let base = short_name(image.summary.base.as_deref().unwrap_or("scratch"));
    let has_guess = !app.web.command.is_empty() || !app.declared.processes.is_empty();
    let runs_nothing = !image.has_command() && !has_guess && matches(BARE, base);
    if matches(DEVELOPS, &image.command_line()) {
        Some("its command starts a server for development")
    } else if matches(SHELL, &image.command_line()) || runs_nothing {
        Some("it starts no application")
    } else if !image.has_command() && app.declared_web().is_none() && lacks_server {
        Some("it has neither a command nor a server")
    } else {
        None
    }
}

/// Lets the web service run the image's own command, or makes it a worker.
fn run_own_command(app: &mut App<'_>, image: &Image) {
    app.web.command.clear();
    app.has_final_command = image.has_command() || app.declared_web().is_none();
    let in_code = if app.reads_port { None } else { listening::port_in_code(&app.code) };
    let port = app.declared.port.or(image.port()).or(in_code);
    app.web.listen(port);
    let text = format!("{}{}{}", image.text, app.code, app.dependencies);
    if port.is_some() || app.reads_port || image.has_web_server() || listening::reads_port(&text) {
        return;
    }
    let is_known = image.has_command() && !app.code.is_empty() && app.declared_web().is_none();
    if is_known && !matches(SERVES, &text) {
        app.web = Service { instances: Some(1), ..Service::named("worker") };
        app.draft.check("found no server, so this is a worker: if it has one, add `health.http`");
    } else {
        app.draft.check(listening::unknown_port("web"));
    }
}

/// The project's directory, or the repository's root if the Dockerfile copies from there.
fn context_of(project: &Project<'_>, name: &str) -> String {
    let sources = captures(r"^COPY +(?:\./)?([\w./-]+) ", &project.read(name));
    let is_from_root = |source: &String| source.starts_with(&format!("{}/", project.folder));
    // A Dockerfile in a directory of its own may also copy the files beside it.
    let is_beside = |source: &String| {
        let exists = |path: &str| project.has(path) || !project.content_of(path).is_empty();
        !exists(source) && exists(&join(parent(name), source))
    };
    if sources.iter().any(is_from_root) {
        String::new()
    } else if sources.iter().any(is_beside) {
        join(&project.folder, parent(name))
    } else {
        project.folder.clone()
    }
}

/// The output of an earlier build that the Dockerfile `text` copies from its context, if a checkout
/// lacks it.
fn built_elsewhere(context: &Project<'_>, text: &str) -> Option<String> {
    // With several stages, the one that copies it may not be needed.
    if captures(r"(?i)^(FROM) ", text).len() > 1 {
        return None;
    }
    let copied = r"(?i)^(?:COPY|ADD) +(?:--ch\S+ +)*(?:\./)?(dist|build|target|out|\.next)[/ ]";
    let is_missing = |name: &String| !context.has(name) && context.content_of(name).is_empty();
    captures(copied, text).into_iter().find(is_missing)
}

fn summarize(file: &Dockerfile, build: &ImageBuild) -> Summary {
    let args = build.args.clone();
    file.summary(&Options { target: build.target.clone(), args, ..Options::default() })
}

/// What a Dockerfile says about its image.
#[derive(Clone)]
pub struct Image {
    pub build: ImageBuild,
    pub summary: Summary,
    pub text: String,
    /// The command that forwards calls to an API, as the stage for development did.
    forwarder: Vec<String>,
}

impl Image {
    /// Reads the Dockerfile of `build`. A stage for development gives way to one for production.
    ///
    /// # Errors
    /// Why the file cannot be used.
    pub fn read(
        project: &Project<'_>,
        build: ImageBuild,
        draft: &mut Draft,
    ) -> Result<Self, String> {
        let root = Project::new(project.view, "");
        if !root.has(&build.path) {
            return Err(format!("{}: the repository has no such file", build.path));
        }
        let text = root.read(&build.path);
        let file = Dockerfile::parse(&text).map_err(|error| format!("{}: {error}", build.path))?;
        if let Some(source) = built_elsewhere(&Project::new(project.view, &build.context), &text) {
            return Err(format!("{}: it copies {source}, which is not in git", build.path));
        }
        let summary = summarize(&file, &build);
        let mut image = Self { build, summary, text, forwarder: Vec::new() };
        image.leave_development(&Project::new(project.view, &image.build.context), &file, draft);
        Ok(image)
    }

    /// Replaces a stage for development by one for production, if the file has one.
    fn leave_development(&mut self, context: &Project<'_>, file: &Dockerfile, draft: &mut Draft) {
        let stages = &self.summary.stages;
        let stage = self.build.target.as_ref().or(stages.last()).cloned().unwrap_or_default();
        if !matches(FOR_DEVELOPMENT, &stage) {
            return;
        }
        let named = FOR_PRODUCTION.into_iter().find(|name| stages.iter().any(|it| it == name));
        let has_later = stages.last().is_some_and(|it| !matches(FOR_DEVELOPMENT, it));
        if named.is_none() && has_later {
            self.forwarder = forwarded::command(context, &self.text).unwrap_or_default();
        }

        let path = self.build.path.clone();
        let doubt = format!("{path}: the stage `{stage}` seems to be for development, but");
        let is_complete = has_later && (!self.forwarder.is_empty() || !forwarded::exist(context));
        if named.is_some() || is_complete {
            let better = named.map_or("the last stage".to_owned(), |name| format!("`{name}`"));
            draft.check(format!("{path}: {better} is built, in place of the stage `{stage}`"));
            self.build.target = named.map(str::to_owned);
            self.summary = summarize(file, &self.build);
        } else if has_later {
            draft.check(format!("{doubt} the last stage would not forward calls to the API"));
        } else if self.starts_plain_server() {
            self.build.is_misnamed = true;
            draft.check(format!("{doubt} it only runs `{}`", self.command_line()));
        } else {
            draft.check(format!("{doubt} the file has none for production"));
        }
    }

    /// Whether neither the command nor a variable can start a debugger or reload the code.
    fn starts_plain_server(&self) -> bool {
        let is_doubtful = |(name, value): &(String, String)| {
            matches("OPT|DEBUG", name) || variables::for_production(name, value).is_some()
        };
        matches(PLAIN_SERVER, &self.command_line())
            && !self.summary.config.env.iter().any(is_doubtful)
    }

    /// Gives the build its secrets and hosts, and tells the user what may go wrong with this image.
    pub fn install(&self, project: &Project<'_>, draft: &mut Draft) {
        let context = Project::new(project.view, &self.build.context);
        downloads::allow(draft, &context, &self.text);
        workload::raise_limits(draft, &context, &self.text);
        if !self.forwarder.is_empty() {
            draft.check(format!("{}: nginx forwards what setupProxy.js did", self.build.path));
        }
        if let Some(refusal) = &self.summary.refusal {
            draft.check(format!("THE BUILD WILL FAIL: {}: {refusal}", self.build.path));
        }
        if matches(DEVELOPS, &self.command_line()) {
            draft
                .check(format!("{}: its command starts a server for development", self.build.path));
        }
        for base in self.summary.base_images.iter().filter(|it| matches(NEWEST_LANGUAGE, it)) {
            draft.check(format!(
                "{}: `{base}` means the newest version, with which older dependencies may fail to \
                 install; add the version that you use to its tag",
                self.build.path
            ));
        }
        for id in &self.summary.secrets {
            if name_from(id) == *id {
                let source = Source::User(format!("the secret that {} mounts", self.build.path));
                if !draft.build.secrets.contains(id) {
                    draft.build.secrets.push(draft.secrets.add(id, source));
                }
            } else {
                draft.check(format!(
                    "the build cannot get the secret `{id}`: give it a lowercase id"
                ));
            }
        }
        let is_open = |name: &&String| {
            !self.build.args.contains_key(*name) && !matches("^(TARGET|BUILD)", name)
        };
        let open: Vec<&str> =
            self.summary.args_without_default.iter().filter(is_open).map(String::as_str).collect();
        if !open.is_empty() {
            draft.check(format!("build.args: no value is set for {}", open.join(", ")));
        }
    }

    /// Gives `service` the image's volumes, its health check, and its forwarding.
    pub fn describe(&self, draft: &mut Draft, service: &mut Service) {
        if service.command_line().is_empty() {
            service.command.clone_from(&self.forwarder);
        }
        for volume in &self.summary.config.volumes {
            data::keep_volume(service, volume);
        }
        let check = self.summary.config.health_check.iter().flat_map(|check| &check.test);
        let check = Vec::from_iter(check.map(String::as_str));
        if !listening::take_health_check(service, &check)
            && service.takes_requests()
            && check.len() > 1
        {
            let path = &self.build.path;
            draft.skip(format!("the HEALTHCHECK of {path}: {} has another probe", service.name));
        }
        let nanoseconds = self.summary.config.health_check.as_ref().map_or(0, |it| it.start_period);
        if let Some(timeout) = listening::start_timeout(nanoseconds / 1_000_000) {
            service.other.entry("health.start_timeout").or_insert(timeout);
        }
    }

    /// Overrides the image's switches for development, unless `service` sets them.
    pub fn turn_off_development(&self, draft: &mut Draft, service: &mut Service) {
        for (name, value) in self.variables() {
            if variables::for_production(&name, &value).is_some() && !service.has_variable(&name) {
                service.set(&name, variables::concealed(draft, &name, &value));
            }
        }
    }

    /// Starts all programs without the variables that make them use IPv6, which a private network
    /// lacks. Code often asks only whether such a variable exists, so no value would turn it off.
    fn turn_off_ipv6(&self, draft: &mut Draft) {
        let is_for_ipv6 = |name: &String, value: &String| {
            matches(FOR_IPV6, &format!("{name}={value}")) && !matches("DISABLE|(^|_)NO_", name)
        };
        for service in &mut draft.services {
            service.env.retain(|name, value| !is_for_ipv6(name, value));
        }
        let mut found = self.variables();
        found.retain(|name, value| is_for_ipv6(name, value));
        let names = Vec::from_iter(found.into_keys());
        if names.is_empty() {
            return;
        }
        let list = names.join(", ");
        let base = self.summary.base.as_deref().unwrap_or("scratch");
        if !self.has_command() || matches("scratch|distroless", base) {
            return draft
                .check(format!("THERE IS NO IPv6 here: remove {list} from the Dockerfile"));
        }

        let config = &self.summary.config;
        let written = |words: &[String]| Vec::from_iter(words.iter().map(|word| literal(word)));
        let tasks = draft.tasks.iter_mut().map(|task| &mut task.settings);
        for service in draft.services.iter_mut().chain(tasks) {
            if service.command.is_empty() {
                let cmd = if service.args.is_empty() { &config.cmd[..] } else { &[] };
                service.command = [written(&config.entrypoint), written(cmd)].concat();
            }
            let options = names.iter().flat_map(|name| ["-u".to_owned(), literal(name)]);
            service.command.splice(..0, ["env".to_owned()].into_iter().chain(options));
            service.command.append(&mut service.args);
        }
        draft.check(format!("the commands start without {list}, because there is no IPv6 here"));
    }

    /// Whether the Dockerfile itself says what to run.
    pub fn has_command(&self) -> bool {
        !self.command_line().is_empty()
    }

    /// Whether the Dockerfile names a command, and that is no server for development.
    pub fn has_command_for_production(&self) -> bool {
        let line = self.command_line();
        let is_shell = matches(SHELL, &line);
        !self.summary.config.cmd.is_empty() && !is_shell && !matches(DEVELOPS, &line)
    }

    /// Whether the Dockerfile's command starts a server with several processes.
    pub fn starts_several_processes(&self) -> bool {
        data::starts_several_processes(&self.command_line())
    }

    /// The entry point and the command in one line.
    pub fn command_line(&self) -> String {
        [&self.summary.config.entrypoint[..], &self.summary.config.cmd[..]].concat().join(" ")
    }

    /// Whether the image has any file of its context.
    pub fn copies_files(&self) -> bool {
        let copies = captures(r"(?i)^\s*((?:COPY|ADD) .*|RUN .*type=bind.*)", &self.text);
        copies.iter().any(|line| !line.contains("from="))
    }

    /// The variables that the Dockerfile sets.
    pub fn variables(&self) -> BTreeMap<String, String> {
        self.summary.config.env.iter().cloned().collect()
    }

    /// The value that the Dockerfile gives a variable.
    pub fn variable(&self, name: &str) -> Option<&str> {
        let entry = self.summary.config.env.iter().rfind(|(entry, _)| entry == name);
        entry.map(|(_, value)| value.as_str())
    }

    /// The TCP ports that the Dockerfile exposes, in its order.
    pub fn exposed_ports(&self) -> Vec<u16> {
        let exposed = self.summary.config.ports.iter().filter_map(|port| port.strip_suffix("/tcp"));
        let mut ports =
            Vec::from_iter(exposed.filter_map(|it| it.parse().ok()).filter(|it| *it > 0));
        let lines = captures(r"(?i)^\s*EXPOSE (.*)", &self.text).join(" ");
        let written = captures(r"(\d+)", &lines);
        // A port that is not written there comes from a variable, as the main one often does.
        ports.sort_by_key(|port: &u16| written.iter().position(|it| *it == port.to_string()));
        ports
    }

    /// The port on which the image's own command serves HTTP. None leaves that to its base image.
    pub fn port(&self) -> Option<u16> {
        let exposed = self.exposed_ports();
        let check = self.summary.config.health_check.as_ref().map(|check| check.test.join(" "));
        let probed = check.as_deref().and_then(listening::port_in_health_check);
        let of_variable = self.variable("PORT").and_then(|it| it.parse().ok()).filter(|it| *it > 0);
        let is_exposed = |port: &u16| exposed.contains(port);
        listening::port_in_command(&self.command_line())
            .or(probed.filter(is_exposed))
            .or(of_variable.filter(is_exposed))
            .or(listening::http_port(&exposed))
            .or(of_variable)
            .or(probed)
            .or_else(|| port_among_several(self.summary.base.as_deref()?))
            .or_else(|| usual_port(&self.command_line()))
    }

    /// Whether the base image starts a web server.
    pub fn has_web_server(&self) -> bool {
        let base = self.summary.base.as_deref().unwrap_or_default();
        matches("^(nginx.*|httpd|caddy|openresty|frankenphp|tomcat|jetty)$", short_name(base))
            || base.contains("apache")
    }

    /// Whether the image's command, `more`, or a script that they name migrates the database.
    pub fn migrates_at_start(&self, project: &Project<'_>, more: &str) -> bool {
        matches(MIGRATES, &self.start_scripts(project, more))
    }

    /// Whether the image starts all processes of the application by itself.
    pub fn runs_everything(&self, project: &Project<'_>) -> bool {
        let scripts = self.start_scripts(project, "");
        // An entry point with subcommands may have a supervisor for only one of them.
        let has_choice = matches(r#"case +"?\$\{?1"#, &scripts);
        matches(SUPERVISORS, &self.command_line())
            || !has_choice && (matches(SUPERVISORS, &scripts) || scripts.contains("Procfile"))
    }

    /// The commands that the image's entry point runs if its first argument is `word`.
    pub fn subcommand(&self, project: &Project<'_>, word: &str) -> Option<String> {
        let script = self.start_scripts(project, "");
        let branch = capture(&format!(r"^\s*{}\)((?s:.*?));;", regex::escape(word)), &script)?;
        let function = format!(r"^{}\(\) *\{{((?s:.*?))^\}}", regex::escape(word));
        Some(branch + &capture(&function, &script).unwrap_or_default())
    }

    /// The image's command and `more`, with the text of the scripts that they name.
    fn start_scripts(&self, project: &Project<'_>, more: &str) -> String {
        let line = format!("{} {more}", self.command_line());
        let context = Project::new(project.view, &self.build.context);
        let names: Vec<&str> = line.split([' ', ';', '\'', '"']).map(file_name).collect();
        let mut scripts = context.files();
        scripts.retain(|path| names.contains(&file_name(path)));
        scripts.truncate(8);
        let start = context.json("package.json")["scripts"]["start"].to_string();
        crate::project::without_comments(&format!(
            "{line}\n{start}\n{}",
            context.read_all(&scripts)
        ))
    }

    /// The application's directory: that of the Dockerfile if it has a manifest, or the context.
    pub fn source<'v>(&self, project: &Project<'v>) -> Project<'v> {
        let beside = Project::new(project.view, parent(&self.build.path));
        let manifests = ["pyproject.toml", "requirements.txt", "package.json", "Gemfile"];
        match beside.first_of(&manifests) {
            Some(_) => beside,
            None => Project::new(project.view, &self.build.context),
        }
    }
}

/// Caddy's images expose its ports for TLS and for its administration too, so a file must choose.
pub fn port_among_several(image: &str) -> Option<u16> {
    matches("^(caddy|frankenphp)$", short_name(image)).then_some(80)
}

/// The port on which a server listens if its command line names none, and it ignores `PORT`.
fn usual_port(line: &str) -> Option<u16> {
    if listening::reads_port(line) {
        None
    } else if matches(r"\b(uvicorn|fastapi|daphne|hypercorn)\b", line) {
        Some(8000)
    } else if matches(r"\bflask run", line) {
        Some(5000)
    } else if matches(r"\bstreamlit\b", line) {
        Some(8501)
    } else if matches(r"\bjava\b", line) {
        Some(8080)
    } else {
        None
    }
}
