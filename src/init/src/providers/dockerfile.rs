//! Projects with a Dockerfile. The language only adds what the image does not say.

use swell_dockerfile::{Dockerfile, Options, Summary};

use super::{Miss, Outcome, apply_habits};
use crate::{
    app::{App, MIGRATES},
    data,
    draft::{Draft, ImageBuild, Service},
    listening,
    project::Project,
    secrets::Source,
    stores::short_name,
    text::{captures, file_name, matches, name_from, parent},
};

/// The names that Dockerfiles have.
pub const FILES: &str = r"^((docker|deploy)/)?(\w+\.)?(Docker|Container)file([.-]\w+)?$";
/// A command that starts a server for development.
pub const DEVELOPS: &str = r"\b(runserver|nodemon|ng serve|(npm|yarn|pnpm)( run)? dev)\b|--reload";
/// The files that are built without being chosen, the preferred one first.
const USUAL: [&str; 4] =
    ["Dockerfile.production", "Dockerfile.prod", "Dockerfile", "Containerfile"];
/// The names of stages that are meant for production.
const FOR_PRODUCTION: [&str; 6] = ["production", "prod", "final", "release", "runner", "runtime"];
/// The image of a language whose tag has no version, so that it changes with each release.
const NEWEST_LANGUAGE: &str = r"\A(python|node|ruby|php)(:(latest|slim|alpine|apache|fpm|cli))?\z";
/// Ports of debuggers, databases and protocols other than plain HTTP.
const NOT_HTTP: [u16; 9] = [22, 443, 3306, 5005, 5432, 5678, 8443, 9229, 9230];

/// Builds the project's Dockerfile, and runs its image.
pub(super) fn draft(project: &Project<'_>) -> Outcome {
    let nested = ["docker/Dockerfile", "deploy/Dockerfile"];
    let name = project.first_of(&USUAL).or(project.first_of(&nested)).ok_or(Miss::Absent)?;
    let mut app = App::new(project, "Dockerfile", name);
    let context = context_of(project, name);
    app.draft.watched = context.clone();
    let path = project.locate(name).ok_or(Miss::Absent)?;
    let build = ImageBuild { path, context, ..ImageBuild::default() };
    let image = Image::read(project, build, &mut app.draft).map_err(Miss::Unusable)?;
    image.install(&mut app.draft);

    apply_habits(&mut app);
    app.draft.kind = "Dockerfile".to_owned();
    if image.has_command() || image.default_port().is_some() || app.web.command.is_empty() {
        app.web.command.clear();
        app.has_final_command = image.has_command() || app.declared_web().is_none();
        let port =
            image.port().or(if app.reads_port { None } else { listening::port_in_code(&app.code) });
        app.web.listen(port);
        if port.is_none()
            && !app.reads_port
            && !listening::reads_port(&format!("{}{}", image.text, app.code))
        {
            app.draft.check(listening::unknown_port("web"));
        }
    }
    if image.migrates_at_start(project, "") {
        app.migration.clear();
    }
    image.describe(&mut app.web);
    app.has_several_processes |= image.starts_several_processes();

    let mut draft = app.finish();
    for service in &mut draft.services {
        data::drop_covered(service, &image.summary.config.workdir);
    }
    draft.unset.retain(|name| image.variable(name).is_none());
    Ok(draft)
}

/// The project's directory, or the repository's root if the Dockerfile copies from there.
fn context_of(project: &Project<'_>, name: &str) -> String {
    let sources = captures(r"^COPY +(?:\./)?([\w./-]+) ", &project.read(name));
    let is_from_root = |source: &String| source.starts_with(&format!("{}/", project.folder));
    if sources.iter().any(is_from_root) { String::new() } else { project.folder.clone() }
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

/// What a Dockerfile says about its image.
#[derive(Clone)]
pub struct Image {
    pub build: ImageBuild,
    pub summary: Summary,
    pub text: String,
}

impl Image {
    /// Reads the Dockerfile of `build`. A stage for development gives way to one for production.
    ///
    /// # Errors
    /// Why the file cannot be used.
    pub fn read(
        project: &Project<'_>,
        mut build: ImageBuild,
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
        let summarize = |build: &ImageBuild| {
            let args = build.args.clone();
            file.summary(&Options { target: build.target.clone(), args, ..Options::default() })
        };

        let mut summary = summarize(&build);
        let stage = build.target.as_ref().or(summary.stages.last()).cloned().unwrap_or_default();
        if matches("^(dev|test|debug)", &stage) {
            let has = |name: &&str| summary.stages.iter().any(|stage| stage == name);
            if let Some(better) = FOR_PRODUCTION.into_iter().find(has) {
                draft.check(format!("build.target is `{better}`, in place of the stage `{stage}`"));
                build.target = Some(better.to_owned());
                summary = summarize(&build);
            } else {
                draft.check(format!(
                    "build.target: the stage `{stage}` seems to be for development"
                ));
            }
        }
        Ok(Self { build, summary, text })
    }

    /// Makes this the image that the pipeline builds.
    pub fn install(&self, draft: &mut Draft) {
        draft.build.dockerfile = Some(self.build.clone());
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
                draft.build.secrets.push(draft.secrets.add(id, source));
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

    /// Gives `service` the image's volumes and the path of its health check.
    pub fn describe(&self, service: &mut Service) {
        for volume in &self.summary.config.volumes {
            data::keep_volume(service, volume);
        }
        let check = self.summary.config.health_check.as_ref().map(|check| check.test.join(" "));
        if let Some(path) = check.as_deref().and_then(listening::path_in_health_check)
            && !service.ports.is_empty()
        {
            service.probe.declare(path);
        }
    }

    /// Whether the Dockerfile itself says what to run.
    pub fn has_command(&self) -> bool {
        !self.command_line().is_empty()
    }

    /// Whether the Dockerfile names a command, and that is no server for development.
    pub fn has_command_for_production(&self) -> bool {
        let line = self.command_line();
        let is_shell = matches(r"\A(/bin/)?(ba)?sh\z", &line);
        !self.summary.config.cmd.is_empty() && !is_shell && !matches(DEVELOPS, &line)
    }

    /// Whether the Dockerfile's command starts a server with several processes.
    pub fn starts_several_processes(&self) -> bool {
        data::starts_several_processes(&self.command_line())
    }

    fn command_line(&self) -> String {
        [&self.summary.config.entrypoint[..], &self.summary.config.cmd[..]].concat().join(" ")
    }

    fn variable(&self, name: &str) -> Option<&str> {
        let entry = self.summary.config.env.iter().rfind(|(entry, _)| entry == name);
        entry.map(|(_, value)| value.as_str())
    }

    /// The port on which the image's own command serves HTTP.
    pub fn port(&self) -> Option<u16> {
        let exposed = self.summary.config.ports.iter().filter_map(|port| port.strip_suffix("/tcp"));
        let exposed = http_port(&Vec::from_iter(exposed.filter_map(|port| port.parse().ok())));
        listening::port_in_command(&self.command_line())
            .or(exposed)
            .or_else(|| self.variable("PORT")?.parse().ok().filter(|port| *port > 0))
            .or_else(|| self.default_port())
            .or_else(|| usual_port(&self.command_line()))
    }

    /// The port of the web server that the base image starts.
    fn default_port(&self) -> Option<u16> {
        port_of_image(self.summary.base.as_deref()?)
    }

    /// Whether the image's command, `more`, or a script that they name migrates the database.
    pub fn migrates_at_start(&self, project: &Project<'_>, more: &str) -> bool {
        let line = format!("{} {more}", self.command_line());
        let context = Project::new(project.view, &self.build.context);
        let names: Vec<&str> = line.split([' ', ';', '\'', '"']).map(file_name).collect();
        let mut scripts = context.files();
        scripts.retain(|path| names.contains(&file_name(path)));
        scripts.truncate(8);
        let start = context.json("package.json")["scripts"]["start"].to_string();
        let text = format!("{line}\n{start}\n{}", context.read_all(&scripts));
        matches(MIGRATES, &crate::project::without_comments(&text))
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

/// The one of `ports` that most likely serves HTTP.
pub fn http_port(ports: &[u16]) -> Option<u16> {
    let usual = [80, 8080, 8000, 3000, 5000].into_iter().find(|port| ports.contains(port));
    usual.or(ports.iter().copied().find(|port| *port > 0 && !NOT_HTTP.contains(port)))
}

/// The port of a well-known image that serves HTTP.
pub fn port_of_image(image: &str) -> Option<u16> {
    match short_name(image) {
        "nginx" | "httpd" | "caddy" | "openresty" | "frankenphp" => Some(80),
        "php" | "wordpress" | "nextcloud" | "drupal" if image.contains("apache") => Some(80),
        "nginx-unprivileged" | "tomcat" | "jetty" => Some(8080),
        _ => None,
    }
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
