//! Translates the keys of one service of a Compose file, and marks each value that it translates.

use std::collections::BTreeSet;

use super::{super::dockerfile::DEVELOPS, development, entry::Entry, proxies::Proxies};
use crate::{
    address,
    draft::{Draft, Probe, Service},
    formats::node::Node,
    known_images, listening, procfile,
    project::Project,
    render::string,
    secrets::{Source, has_secrets, variable_for},
    text::{capture, captures, file_name, matches, name_from},
    variables,
};

/// The password of a mail server, without which an application still starts.
const MAIL_PASSWORD: &str = "(?i)(smtp|mail).*pass";

/// Converts the services of one model.
pub(super) struct Converter<'c> {
    /// The directory at which the model's relative paths begin.
    pub project: &'c Project<'c>,
    pub content: &'c Node,
    pub entries: &'c [Entry<'c>],
    pub proxies: &'c Proxies<'c>,
}

impl Converter<'_> {
    /// Fills in a service whose ports are set already.
    pub fn convert_service(&self, draft: &mut Draft, entry: &Entry<'_>, service: &mut Service) {
        self.convert_process(draft, entry, service);
        if let Some(image) = &entry.built {
            image.describe(draft, service);
            image.turn_off_development(draft, service);
        }
        convert_health_check(draft, entry, service);

        let replicas = replicas(entry.keys).text().and_then(|it| it.parse().ok());
        service.instances = replicas.filter(|it| (1..=1000).contains(it));
        if !service.data.is_empty() {
            service.instances = Some(1);
        } else if !service.takes_requests() {
            service.instances.get_or_insert(1);
        }

        if matches(DEVELOPS, &entry.command_line()) {
            draft.check(format!(
                "service.{}: its command starts a server for development",
                service.name
            ));
        }
    }

    /// Fills in an accessory.
    pub fn convert_accessory(&self, draft: &mut Draft, entry: &Entry<'_>, accessory: &mut Service) {
        self.convert_process(draft, entry, accessory);
        self.declare_accessory_ports(draft, entry, accessory);
        if let Some(store) = entry.store() {
            store.complete(draft, accessory, entry.base());
            // It gets the site's address only from an env file that it shares with the application.
            accessory.env.retain(|_, value| !address::is_in(value));
        }
    }

    /// Fills in the command and the variables of a task.
    pub fn convert_task(&self, draft: &mut Draft, entry: &Entry<'_>, task: &mut Service) {
        convert_command(draft, entry, task);
        self.convert_variables(draft, entry, task);
        self.convert_secrets(draft, entry, task);
    }

    /// Marks the keys that the task `entry` shares with the service whose settings it inherits.
    pub fn mark_inherited(&self, entry: &Entry<'_>, service: &Service) {
        let Some(parent) = self.entries.iter().find(|it| name_from(it.name) == service.name) else {
            return;
        };
        for (key, node) in entry.keys.entries() {
            if parent.keys.get(key) == Some(node) {
                node.mark();
            }
        }
        // A task runs once.
        entry.keys["restart"].convert(|policy| (policy == "no").then_some(()));
    }

    /// Marks what only the complete draft can fulfill.
    pub fn mark_order_and_instances(&self, draft: &Draft) {
        // A rollout starts the accessories, then the task, and then all services at once.
        let starts_early = |name: &String| {
            draft.before.as_ref() == Some(name)
                || draft.accessories.iter().any(|it| it.name == *name)
        };
        for entry in self.entries {
            let name = name_from(entry.name);
            let is_accessory = draft.accessories.iter().any(|it| it.name == name);
            for (other, dependency) in entry.keys["depends_on"].entries() {
                if !is_accessory && starts_early(&name_from(other)) {
                    dependency.mark();
                }
            }
            let service = draft.services.iter().find(|it| it.name == name);
            let instances = service.map_or(Some(1), |service| service.instances);
            replicas(entry.keys).convert(|it| (it.parse().ok() == instances).then_some(()));
        }
    }

    fn convert_process(&self, draft: &mut Draft, entry: &Entry<'_>, service: &mut Service) {
        service.image = entry.image().map(str::to_owned);
        service.build = entry.built.as_ref().map(|image| image.build.clone());
        self.convert_task(draft, entry, service);
        self.convert_mounts(draft, entry, service);
        known_images::keep_volume(service);
        convert_limits(entry.keys, service);
        convert_start_and_stop(entry, service);
        self.check_aliases(draft, entry);
    }

    /// Warns if another service calls `entry` by a name that does not exist here.
    fn check_aliases(&self, draft: &mut Draft, entry: &Entry<'_>) {
        let name = name_from(entry.name);
        let mut aliases = entry.aliases();
        aliases.retain(|alias| *alias != name);
        if aliases.is_empty() {
            return;
        }
        let variables: String = self.entries.iter().map(Entry::environment_lines).collect();
        let hosts = captures(r"(?://|@|HOST\w*=)([\w.-]+)(?::\d+(?:[/?,]|$)|/|$)", &variables);
        let hosts = BTreeSet::from_iter(hosts);
        for alias in aliases.into_iter().filter(|alias| hosts.contains(*alias)) {
            draft.check(format!("the host {alias} does not exist: write {name} in `env`"));
        }
    }

    fn convert_variables(&self, draft: &mut Draft, entry: &Entry<'_>, service: &mut Service) {
        for file in entry.keys["env_file"].items() {
            file.mark();
            let path = file["path"].text().unwrap_or_default();
            let path = path.strip_prefix("./").unwrap_or(path);
            draft.check(format!(
                "{path} is missing, and has no template: add its variables to `env`"
            ));
        }
        for (name, node) in entry.keys["environment"].entries() {
            if self.convert_variable(draft, entry, service, name, node) {
                node.mark();
            }
        }
    }

    /// Returns whether the variable is accounted for.
    fn convert_variable(
        &self,
        draft: &mut Draft,
        entry: &Entry<'_>,
        service: &mut Service,
        name: &str,
        node: &Node,
    ) -> bool {
        if name.starts_with("SWELL_") || name.starts_with("COMPOSE_") {
            return false;
        }
        let written = node.text().unwrap_or_default();
        let of_image = entry.built.as_ref().and_then(|image| image.variable(name));
        let is_risky = |value| development::is_risky(&format!("{name}={value}"));
        if is_risky(written) && of_image.is_some_and(|own| !is_risky(own)) {
            draft.skip(format!(
                "{}: {name} is for development, and the image has its own",
                entry.name
            ));
            return true;
        }
        let value = variables::concealed(draft, name, written);
        if name == "PORT"
            && service
                .ports
                .get("http")
                .copied()
                .flatten()
                .is_some_and(|it| it.to_string() == value)
        {
            // Each instance gets this variable anyway.
            return true;
        }
        if !value.is_empty() {
            variables::assign(draft, service, name, &value);
            if matches(MAIL_PASSWORD, name) && entry.store().is_none() {
                variables::make_optional(draft, service, &[name.to_owned()], "");
            }
            return true;
        }

        let is_required = matches("^(POSTGRES|(MYSQL|MARIADB)_ROOT)_PASSWORD$", name);
        if is_required && !matches("trust|ALLOW_EMPTY", &entry.environment_lines()) {
            service.set_secret(name, draft.secrets.add_variable(name, ""));
            return true;
        }
        let is_address = address::stand_in(name, "").is_some();
        if !node.is_null() && !node.is_open && variables::is_name(name) && !is_address {
            service.set(name, "");
            return true;
        }
        // The list of unset variables omits those that any service has.
        variables::assign(draft, service, name, "");
        let has_it = |other: &Entry<'_>| {
            let node = &other.keys["environment"][name];
            node.text().is_some_and(|text| !text.is_empty() || !node.is_open)
        };
        is_address || !self.entries.iter().any(has_it)
    }

    /// Both systems put secrets into `/run/secrets`, each in a file of its name.
    fn convert_secrets(&self, draft: &mut Draft, entry: &Entry<'_>, service: &mut Service) {
        for item in entry.keys["secrets"].items() {
            let Some(name) = item["source"].convert(|it| Some(it.to_owned())) else { continue };
            let written = item["target"].text().unwrap_or(&name);
            let target = file_name(written);
            let path = format!("/run/secrets/{target}");
            if written == path || written == target {
                item["target"].mark();
            }
            let secret = draft.secrets.add(target, self.source_of_secret(&name));
            if matches(MAIL_PASSWORD, target) {
                draft.secrets.make_optional(&secret);
            }
            if secret != target {
                draft.check(format!("the file {path} is now called {secret}"));
            }

            let mut names: Vec<String> =
                service.env.extract_if(.., |_, it| *it == path).map(|(name, _)| name).collect();
            if names.is_empty() {
                names.push(format!("{}_PATH", variable_for(&secret)));
            }
            service.secret_files.extend(names.into_iter().map(|name| (name, secret.clone())));
        }
    }

    /// The report has a command that sets the secret, in place of its definition.
    fn source_of_secret(&self, name: &str) -> Source {
        let definition = &self.content["secrets"][name];
        definition.mark();
        // Any password will do only if the server that asks for it gets the same one.
        let has_it = |entry: &Entry<'_>| {
            entry.keys["secrets"].items().iter().any(|item| item["source"].text() == Some(name))
        };
        let is_ours = self.entries.iter().any(|it| it.store().is_some() && has_it(it))
            || matches("(?i)salt|pepper", name);
        match definition["file"].text().and_then(|file| self.project.locate(file)) {
            Some(path) if self.project.view.read(&path).is_some() => Source::File(path),
            _ if is_ours && name.to_lowercase().contains("pass") => Source::Random,
            _ => Source::User(format!("the secret {name}")),
        }
    }
}

/// The value that says how many containers a service has.
pub fn replicas(keys: &Node) -> &Node {
    either(&keys["deploy"]["replicas"], &keys["scale"])
}

fn either<'n>(preferred: &'n Node, other: &'n Node) -> &'n Node {
    if preferred.is_null() { other } else { preferred }
}

fn convert_command(draft: &mut Draft, entry: &Entry<'_>, service: &mut Service) {
    let command = entry.command.clone().unwrap_or_default();
    if let Some(entry_point) = entry.entry_point() {
        let all = [entry_point, command].concat();
        service.command = procfile::command_of_words(draft, service, &all);
    } else {
        service.args = procfile::command_of_words(draft, service, &command);
        // A shell that fills in secrets needs the program, which the entry point would have added.
        let has_shell = service.args.len() == 3 && service.args[2].starts_with("exec \"-");
        if let Some(store) = entry.store()
            && has_shell
        {
            let all = [vec![store.program.to_owned()], command].concat();
            service.args = procfile::command_of_words(draft, service, &all);
        }
    }
    // A pipeline file cannot say that the image's command is to be dropped.
    if !service.command_line().is_empty() {
        entry.keys["entrypoint"].mark();
        entry.keys["command"].mark();
    }
}

fn convert_health_check(draft: &mut Draft, entry: &Entry<'_>, service: &mut Service) {
    let check = &entry.keys["healthcheck"];
    let words = if check["disable"].is_true() { Vec::new() } else { check["test"].texts() };
    let line = words.join(" ");
    if !words.is_empty() {
        check["test"].mark();
    }
    if service.takes_requests() {
        // The image's own program checks only the image's own command.
        let is_replaced = !line.is_empty() || check["disable"].is_true();
        if !service.probe.command.is_empty() && (is_replaced || !entry.command_line().is_empty()) {
            service.probe = Probe::default();
        }
        if !listening::take_health_check(service, &words) && !line.is_empty() {
            draft.skip(format!("{}.healthcheck: an HTTP request probes it", entry.name));
        }
        if service.probe.command.is_empty() {
            service.probe.path.get_or_insert("/".to_owned());
        }
        return;
    }

    if has_secrets(&draft.secrets.conceal(&service.name, &line)) {
        return draft.skip(format!("{}.healthcheck: it contains a secret", entry.name));
    }
    match listening::command_of_health_check(&words) {
        Some(command) => service.probe.command = command,
        None if words.first().is_none_or(|first| *first == "NONE") => {}
        None => draft.skip(format!("{}.healthcheck: it begins with no `CMD`", entry.name)),
    }
}

fn convert_limits(keys: &Node, service: &mut Service) {
    let limits = &keys["deploy"]["resources"]["limits"];
    let mut limit = |key: &'static str, node: &Node, convert: fn(&str) -> Option<String>| {
        service.other.extend(node.convert(convert).map(|value| (key, value)));
    };
    limit("limits.memory", either(&limits["memory"], &keys["mem_limit"]), memory);
    limit("limits.cpu", either(&limits["cpus"], &keys["cpus"]), |text| {
        let cpus: f64 = text.parse().ok()?;
        (0.01..=1024.0).contains(&cpus).then(|| format!("{cpus:.2}"))
    });
    limit("limits.pids", either(&limits["pids"], &keys["pids_limit"]), |text| {
        let pids: u32 = text.parse().ok()?;
        (1..=1 << 20).contains(&pids).then(|| pids.to_string())
    });
}

/// A number of bytes as a size of a pipeline file, which is rounded up to whole mebibytes.
fn memory(bytes: &str) -> Option<String> {
    let mebibytes = bytes.parse::<u64>().ok()?.div_ceil(1 << 20);
    let size = match mebibytes {
        _ if !(4..=16 << 20).contains(&mebibytes) => return None,
        _ if mebibytes.is_multiple_of(1024) => format!("{}GiB", mebibytes / 1024),
        _ => format!("{mebibytes}MiB"),
    };
    Some(string(&size))
}

fn convert_start_and_stop(entry: &Entry<'_>, service: &mut Service) {
    let keys = entry.keys;
    let milliseconds = |text: &str| text.strip_suffix("ms")?.parse::<u64>().ok();
    let start = keys["healthcheck"]["start_period"].convert(milliseconds);
    service.other.extend(
        start.and_then(listening::start_timeout).map(|start| ("health.start_timeout", start)),
    );

    // An instance that ends is always started again.
    keys["restart"].convert(|policy| ["always", "unless-stopped"].contains(&policy).then_some(()));

    let signals = r"\A(?:SIG)?(TERM|INT|QUIT|HUP|USR1|USR2|WINCH|KILL)\z";
    let signal = keys["stop_signal"].convert(|text| capture(signals, &text.to_uppercase()));
    service.other.extend(signal.map(|signal| ("stop.signal", string(&signal))));
    // A store keeps the default, because a short timeout would kill it while it saves.
    if entry.store().is_none() {
        let stop =
            keys["stop_grace_period"].convert(|text| listening::timeout(milliseconds(text)?));
        service.other.extend(stop.map(|stop| ("stop.timeout", stop)));
    }
}
