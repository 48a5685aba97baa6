//! Writes a draft as a commented pipeline file. It decides nothing about the project.

use std::collections::BTreeMap;

use crate::{
    draft::{Build, Draft, ImageBuild, Service, Task},
    text::{printable, quote},
};

/// The answers of an application that has started, but has no public page at the probe's path. 400
/// is missing because frameworks answer with it when they refuse the host. 429 comes from a rate
/// limit that the probes themselves have used up.
const ALIVE_STATUSES: &str = "[301, 302, 307, 401, 403, 404, 405, 429]";

/// The time between probes. It is longer than the default, because the project was not written for
/// them: each may count against a rate limit, or store a session.
const PROBE_INTERVAL: &str = "10s";

/// The limits of a build that is likely to exceed the defaults.
const LARGE_BUILD: [(&str, &str); 3] = [("memory", "5GiB"), ("disk", "30GiB"), ("timeout", "2h")];

/// The text of the file, which deploys `branch` to `environment`.
pub fn render(draft: &Draft, branch: &str, environment: &str) -> String {
    let mut file = File { text: String::new(), draft };
    file.comment("How Groundswell builds, runs and deploys this project.");
    file.comment("`swell validate` checks this file.");
    for (name, why) in &draft.left_out {
        file.comment(&format!("left out: {name}: {why}"));
    }
    if !draft.watched.is_empty() {
        file.list("paths", &[format!("{}/**", draft.watched)]);
    }

    file.build(&draft.build);
    for accessory in &draft.accessories {
        file.section("Deploys leave an accessory running. Services reach it by its name.");
        file.line(format!("[accessory.{}]", accessory.name));
        file.service(accessory);
    }
    for service in &draft.services {
        file.section("");
        file.line(format!("[service.{}]", service.name));
        file.text("network", "private");
        file.service(service);
    }
    draft.tasks.iter().for_each(|task| file.task(task));

    file.section("Each push to this branch is deployed. A release that fails is rolled back.");
    if draft.services.iter().any(|service| !service.data.is_empty() && !service.shares_data) {
        file.comment("If it may have changed its data, the rollout pauses for you instead.");
    }
    file.line(format!("[deploy.{}]", key(environment)));
    file.list("auto", &[branch.to_owned()]);
    file.optional("before", &draft.before);
    file.text
}

/// A text as a TOML value.
pub fn string(text: &str) -> String {
    toml::Value::from(text).to_string()
}

fn key(name: &str) -> String {
    let is_bare = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
    if is_bare { name.to_owned() } else { string(name) }
}

struct File<'d> {
    text: String,
    draft: &'d Draft,
}

impl File<'_> {
    fn line(&mut self, line: impl AsRef<str>) {
        self.text += line.as_ref();
        self.text.push('\n');
    }

    fn comment(&mut self, comment: &str) {
        self.line(format!("# {}", printable(comment)));
    }

    fn section(&mut self, comment: &str) {
        self.line("");
        if !comment.is_empty() {
            self.comment(comment);
        }
    }

    fn text(&mut self, name: &str, text: &str) {
        self.line(format!("{name} = {}", string(text)));
    }

    fn optional(&mut self, name: &str, text: &Option<String>) {
        if let Some(text) = text {
            self.text(name, text);
        }
    }

    fn list(&mut self, name: &str, items: &[String]) {
        if !items.is_empty() {
            let items: Vec<_> = items.iter().map(|item| string(item)).collect();
            self.line(format!("{name} = [{}]", items.join(", ")));
        }
    }

    fn table(&mut self, name: &str, entries: &BTreeMap<String, String>) {
        for (entry, text) in entries {
            self.text(&format!("{name}.{}", key(entry)), text);
        }
    }

    fn script(&mut self, first: Option<&str>, folder: &str, lines: &[String]) {
        let mut script: Vec<String> = first.into_iter().map(str::to_owned).collect();
        if !folder.is_empty() {
            script.push(format!("cd ./{}", quote(folder)));
        }
        script.extend_from_slice(lines);
        let end = if script.len() > 1 { "\n" } else { "" };
        self.text("run", &(script.join("\n") + end));
    }

    fn build(&mut self, build: &Build) {
        let cache = build.cache_folder.unwrap_or(".cache");
        if let Some(dockerfile) = &build.dockerfile {
            self.section("Services and tasks without `image` run the image that this builds.");
            self.line("[build]");
            self.dockerfile("", dockerfile);
            self.resources(build);
        } else if self.draft.programs().any(|service| service.build.is_some()) {
            self.section("These settings hold for the `build` of each service.");
            self.line("[build]");
            self.resources(build);
        } else if !build.run.is_empty() {
            self.section("Each phase is a shell script, which runs in a clean checkout.");
            self.line("[build]");
            self.optional("image", &build.image);
            let export = format!("export XDG_CACHE_HOME=$PWD/{cache}");
            self.script(Some(&export), &build.folder, &build.run);
            self.resources(build);
            self.table("env", &build.env);
        }

        if let Some(cache_key) = &build.cache_key {
            self.section("Downloads are kept from one build to the next.");
            self.line("[[cache]]");
            self.list("key", std::slice::from_ref(cache_key));
            self.list("paths", &[cache.to_owned()]);
        }
        if let Some(test) = &build.test {
            self.section("To let a failing test stop the deploy, enable these lines.");
            self.comment("[test]");
            let enter = format!("cd ./{} && ", quote(&build.folder));
            let enter = if build.folder.is_empty() { "" } else { &enter };
            self.comment(&format!("run = {}", string(&format!("{enter}{test}"))));
        }
        if !build.package.is_empty() {
            self.section("The files that this phase leaves in $OUT are deployed.");
            self.line("[package]");
            self.script(None, &build.folder, &build.package);
        }
    }

    fn dockerfile(&mut self, prefix: &str, build: &ImageBuild) {
        self.text(&format!("{prefix}dockerfile"), &build.path);
        if !build.context.is_empty() {
            self.text(&format!("{prefix}context"), &build.context);
        }
        if let Some(target) = &build.target {
            let remark = if build.is_misnamed { "  # fit for production" } else { "" };
            self.line(format!("{prefix}target = {}{remark}", string(target)));
        }
        self.table(&format!("{prefix}args"), &build.args);
    }

    fn resources(&mut self, build: &Build) {
        if build.hosts.is_empty() {
            self.text("network", "packages");
        } else {
            self.list("network", &[&["packages".to_owned()], &build.hosts[..]].concat());
        }
        self.list("secrets", &build.secrets);
        if build.is_large {
            LARGE_BUILD.iter().for_each(|(name, limit)| self.text(name, limit));
        }
    }

    fn service(&mut self, service: &Service) {
        if let Some(site) = &service.site {
            let fallback = if site.has_fallback { r#", fallback = "index.html""# } else { "" };
            self.line(format!(r#"static = {{ dir = "."{fallback} }}"#));
            return self.proxy(service);
        }
        self.optional("image", &service.image);
        if let Some(build) = &service.build {
            self.dockerfile("build.", build);
        }
        self.list("command", &service.command);
        self.list("args", &service.args);
        self.list("path", &service.path);
        self.ports(service);
        self.proxy(service);
        if let Some(instances) = service.instances {
            self.line(format!("instances = {instances}"));
        }
        self.table("files", &service.files);
        self.data(service);
        self.probe(service);
        for (name, value) in &service.other {
            self.line(format!("{name} = {value}"));
        }
        self.variables(service);
    }

    fn ports(&mut self, service: &Service) {
        let runs_image = self.draft.build.package.is_empty();
        if runs_image && Vec::from_iter(service.ports.values()) == [&None] {
            self.comment("The port is the one that the image exposes, or else the one in PORT.");
        } else if service.has_no_ports && service.ports.is_empty() {
            self.line("ports = {}");
        } else {
            for (name, port) in &service.ports {
                let port = port.map_or(string("auto"), |number| number.to_string());
                self.line(format!("ports.{name} = {port}"));
            }
        }
        if !service.publish.is_empty() {
            let items = Vec::from_iter(service.publish.iter().map(|item| string(item)));
            self.comment("Enable the next line once an operator has granted these ports.");
            self.comment(&format!("publish = [{}]", items.join(", ")));
        }
    }

    fn proxy(&mut self, service: &Service) {
        if service.is_internal {
            self.line("proxy.internal = true");
        }
    }

    fn data(&mut self, service: &Service) {
        if service.data.values().all(Option::is_none) {
            self.list("data", &Vec::from_iter(service.data.keys().cloned()));
        } else {
            // A table needs a path for each directory, even if the service reads it from `${data}`.
            for (name, path) in &service.data {
                let path = path.clone().unwrap_or_else(|| format!("./.{name}"));
                self.text(&format!("data.{name}"), &path);
            }
        }
        if service.shares_data {
            self.comment("Two releases share the data for a while, so that they can be compared.");
            self.comment("Remove the next line if only one process may have it open.");
            self.text("start", "beside");
        }
        self.list("disposable", &service.disposable);
    }

    fn probe(&mut self, service: &Service) {
        let probe = &service.probe;
        self.optional("health.http", &probe.path);
        if probe.path.is_some() && service.ports.len() > 1 {
            self.text("health.port", "http");
        }
        self.list("health.command", &probe.command);
        if probe.path.is_some() {
            if !probe.is_declared {
                let advice = "remove this once the path answers with 200";
                self.line(format!("health.accept = {ALIVE_STATUSES}  # {advice}"));
            }
            self.optional("health.host", &probe.host);
            self.text("health.interval", PROBE_INTERVAL);
            self.text("health.timeout", "5s");
        } else if !probe.command.is_empty() {
            self.text("health.interval", PROBE_INTERVAL);
            self.text("health.timeout", "30s");
        }
    }

    fn variables(&mut self, service: &Service) {
        self.table("env", &service.env);
        for (variable, secret) in &service.secrets {
            let remark = if self.draft.secrets.is_optional(secret) { "  # optional" } else { "" };
            self.line(format!("secrets.{} = {}{remark}", key(variable), string(secret)));
        }
        for (variable, secret) in &service.secret_files {
            let remark = if self.draft.secrets.is_optional(secret) { "  # optional" } else { "" };
            self.line(format!("secrets.{variable} = {{ file = {} }}{remark}", string(secret)));
        }
    }

    fn task(&mut self, task: &Task) {
        self.section("");
        self.line(format!("[task.{}]", task.settings.name));
        self.text("service", &task.service);
        self.list("command", &task.settings.command);
        self.list("args", &task.settings.args);
        self.variables(&task.settings);
    }
}
