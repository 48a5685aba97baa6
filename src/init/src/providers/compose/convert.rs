//! Translates the keys of one service of a Compose file, and marks each value that it translates.

use std::collections::BTreeSet;

use super::{
    super::dockerfile::DEVELOPS,
    entry::{Entry, Mount, Port, Reach},
    proxies::Proxies,
};
use crate::{
    data,
    draft::{Draft, Service},
    formats::node::Node,
    listening, procfile,
    project::Project,
    render::string,
    secrets::{Source, has_secrets, variable_for},
    text::{capture, captures, file_name, literal, matches, name_from, shell},
    variables,
};

/// Maximum number of ports that an accessory gets, and that one note names.
const PORTS_MAX: usize = 16;
/// The default of `health.start_timeout`, which is also how long Docker's failing probes take to
/// make a container unhealthy once its `start_period` has ended.
const START_TIMEOUT_MS: u64 = 90_000;
/// Maximum of `health.start_timeout` and of `stop.timeout`.
const TIMEOUT_MS_MAX: u64 = 3_600_000;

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
            image.describe(service);
        }
        convert_health_check(draft, entry, service);

        let replicas = replicas(entry.keys).text().and_then(|it| it.parse().ok());
        service.instances = replicas.filter(|it| (1..=1000).contains(it));
        if !service.data.is_empty() {
            service.instances = Some(1);
        } else if service.ports.is_empty() {
            service.instances.get_or_insert(1);
        }

        let (kept, lost): (Vec<_>, Vec<_>) =
            entry.ports.iter().partition(|it| has_port(service, it));
        kept.iter().for_each(|port| port.node.mark());
        skip_published(draft, entry, &lost, "a gateway leads to one HTTP port");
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
        let mut ports = entry.tcp_ports(&[Reach::Public, Reach::Limited, Reach::Exposed]);
        if let Some(store) = entry.store() {
            // The first port by name is probed, which is `main`.
            let main = listening::port_in_command(&entry.command_line()).unwrap_or(store.port);
            accessory.ports.insert("main".to_owned(), Some(main));
            ports.retain(|port| *port != main);
            store.complete(draft, accessory);
        } else if ports.is_empty() {
            let others: String = self.entries.iter().map(Entry::environment_lines).collect();
            let named = captures(&format!(r"\b{}:(\d+)", regex::escape(entry.name)), &others);
            ports.extend(
                named.iter().filter_map(|port| port.parse::<u16>().ok()).filter(|it| *it > 0),
            );
        }
        for port in ports.into_iter().take(PORTS_MAX) {
            accessory.ports.insert(format!("port-{port}"), Some(port));
        }
        if accessory.ports.is_empty() {
            draft.check(format!(
                "accessory.{}: add the `ports` at which services reach it",
                accessory.name
            ));
        }
        entry.ports.iter().filter(|it| has_port(accessory, it)).for_each(|it| it.node.mark());
        skip_published(
            draft,
            entry,
            &Vec::from_iter(&entry.ports),
            "only services reach an accessory",
        );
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
        self.convert_task(draft, entry, service);
        for mount in entry.mounts() {
            self.convert_mount(draft, entry, service, &mount);
        }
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
        let hosts = captures(r"(?://|@|HOST\w*=)([\w.-]+)(?:[:/]|$)", &variables);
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
        let value = variables::concealed(draft, name, node.text().unwrap_or_default());
        if name == "PORT" && service.ports.values().flatten().any(|it| it.to_string() == value) {
            // Each instance gets this variable anyway.
            return true;
        }
        if !value.is_empty() {
            variables::assign(draft, service, name, &value);
            return true;
        }

        let is_required = matches("^(POSTGRES|(MYSQL|MARIADB)_ROOT)_PASSWORD$", name);
        if is_required && !matches("trust|ALLOW_EMPTY", &entry.environment_lines()) {
            service.set_secret(name, draft.secrets.add_variable(name, ""));
            return true;
        }
        if !node.is_null() && !node.is_open && variables::is_name(name) {
            service.set(name, "");
            return true;
        }
        // The list of unset variables omits those that any service has.
        variables::assign(draft, service, name, "");
        let has_it = |other: &Entry<'_>| {
            let node = &other.keys["environment"][name];
            node.text().is_some_and(|text| !text.is_empty() || !node.is_open)
        };
        !self.entries.iter().any(has_it)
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
        match definition["file"].text().and_then(|file| self.project.locate(file)) {
            Some(path) if self.project.view.read(&path).is_some() => Source::File(path),
            _ if name.to_lowercase().contains("pass") => Source::Random,
            _ => Source::User(format!("the secret {name}")),
        }
    }

    fn convert_mount(
        &self,
        draft: &mut Draft,
        entry: &Entry<'_>,
        service: &mut Service,
        mount: &Mount<'_>,
    ) {
        let Mount { source, target, .. } = *mount;
        if has_secrets(source) || has_secrets(target) {
            mount.node.mark();
            let name = entry.name;
            return draft
                .check(format!("{name}.volumes: a variable hides a path; name it in `data`"));
        }
        let is_explained = if mount.is_bind {
            self.explain_lost_path(draft, entry, mount)
        } else {
            self.explain_lost_assets(draft, source)
        };
        if is_explained {
            return mount.node.mark();
        }
        if !data::can_be_mounted(target) {
            return;
        }
        if source.is_empty() {
            data::keep_volume(service, target);
        } else {
            keep_as(service, source.trim_start_matches(['.', '/', '~']), target);
        }
        ["type", "source", "target"].iter().for_each(|key| mount.node[key].mark());
    }

    /// Returns whether the volume only passed assets to a proxy, and says so.
    fn explain_lost_assets(&self, draft: &mut Draft, volume: &str) -> bool {
        let mut of_proxies = self.proxies.all.iter().flat_map(|proxy| proxy.entry.mounts());
        let is_lost =
            matches("static|assets|public", volume) && of_proxies.any(|it| it.source == volume);
        if is_lost {
            draft.skip(format!("the volume {volume}: it would keep the first release's assets"));
        }
        is_lost
    }

    /// Returns whether a mounted path is something other than data, and says what becomes of it.
    fn explain_lost_path(&self, draft: &mut Draft, entry: &Entry<'_>, mount: &Mount<'_>) -> bool {
        let Mount { source, target, .. } = *mount;
        let name = entry.name;
        let is_committed = self.project.has(source) || !self.project.content_of(source).is_empty();
        let is_file = matches(r"[^/.]\.\w+$", target);
        let is_system =
            matches("^/(etc|dev|sys|proc|run|var/run|lib|usr/(src|bin|lib))(/|$)", source);
        let path = self.project.locate(source);
        let image = entry.built.as_ref().filter(|image| {
            is_committed && path.is_some_and(|path| path.starts_with(&image.build.context))
        });

        if matches("^/etc/(localtime|timezone)$", source) {
            draft.skip(format!("{name}.volumes: {source}; set env.TZ"));
        } else if image.is_some_and(|it| matches(r"(?i)^(COPY|ADD) +[^-]|--chown", &it.text)) {
            draft.skip(format!("{name}.volumes: {source}, because the image has the code"));
        } else if image.is_some() {
            draft.check(format!("{source} is not mounted: let the Dockerfile COPY it to {target}"));
        } else if matches(r"\.(db|sqlite3?)$", target) {
            draft.check(data::not_kept(target));
        } else if is_committed || is_file || is_system || mount.node["read_only"].is_true() {
            draft.check(format!(
                "{source} is not mounted in {name}: use an image that contains {target}"
            ));
        } else {
            return false;
        }
        true
    }
}

/// The value that says how many containers a service has.
pub fn replicas(keys: &Node) -> &Node {
    either(&keys["deploy"]["replicas"], &keys["scale"])
}

fn either<'n>(preferred: &'n Node, other: &'n Node) -> &'n Node {
    if preferred.is_null() { other } else { preferred }
}

fn has_port(service: &Service, port: &Port<'_>) -> bool {
    port.protocol == "tcp" && service.ports.values().any(|own| *own == Some(port.number))
}

/// Tells the user that those of `ports` which Compose published are not published.
fn skip_published(draft: &mut Draft, entry: &Entry<'_>, ports: &[&Port<'_>], why: &str) {
    let mut all = BTreeSet::new();
    for port in ports.iter().filter(|port| port.reach != Reach::Exposed) {
        port.node.mark();
        all.insert((port.number, port.protocol));
    }
    let name =
        |(number, protocol): &(u16, &str)| format!("{number}/{protocol}").replace("/tcp", "");
    let mut names = Vec::from_iter(all.iter().take(PORTS_MAX).map(name)).join(", ");
    if all.len() > PORTS_MAX {
        names += &format!(" and {} more", all.len() - PORTS_MAX);
    }
    if !all.is_empty() {
        draft.skip(format!("{}.ports: {names}, because {why}", entry.name));
    }
}

/// Keeps `target` in the data directory `name`, which other services may share.
fn keep_as(service: &mut Service, name: &str, target: &str) {
    if data::is_built(target) {
        return data::keep_volume(service, target);
    }
    let name = name_from(name);
    let is_taken = service.data.contains_key(&name);
    service.data.insert(if is_taken { name_from(target) } else { name }, Some(target.to_owned()));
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
    if !service.ports.is_empty() {
        match listening::path_in_health_check(&line) {
            Some(path) => service.probe.declare(path),
            None if line.is_empty() => {}
            None => draft.skip(format!("{}.healthcheck: an HTTP request probes it", entry.name)),
        }
        service.probe.path.get_or_insert("/".to_owned());
        return;
    }

    if has_secrets(&draft.secrets.conceal(&service.name, &line)) {
        return draft.skip(format!("{}.healthcheck: it contains a secret", entry.name));
    }
    match words.split_first() {
        Some((&"CMD", rest)) => service.probe.command = rest.iter().map(|it| literal(it)).collect(),
        Some((&"CMD-SHELL", rest)) => service.probe.command = shell(&rest.join(" ")),
        Some((&"NONE", _)) | None => {}
        Some(_) => draft.skip(format!("{}.healthcheck: it begins with no `CMD`", entry.name)),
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
    let start = keys["healthcheck"]["start_period"]
        .convert(|text| timeout(milliseconds(text)?.saturating_add(START_TIMEOUT_MS)));
    service.other.extend(start.map(|start| ("health.start_timeout", start)));

    // An instance that ends is always started again.
    keys["restart"].convert(|policy| ["always", "unless-stopped"].contains(&policy).then_some(()));

    let signals = r"\A(?:SIG)?(TERM|INT|QUIT|HUP|USR1|USR2|WINCH|KILL)\z";
    let signal = keys["stop_signal"].convert(|text| capture(signals, &text.to_uppercase()));
    service.other.extend(signal.map(|signal| ("stop.signal", string(&signal))));
    // A store keeps the default, because a short timeout would kill it while it saves.
    if entry.store().is_none() {
        let stop = keys["stop_grace_period"].convert(|text| timeout(milliseconds(text)?));
        service.other.extend(stop.map(|stop| ("stop.timeout", stop)));
    }
}

/// A timeout of a pipeline file. None if the file allows none of this length.
fn timeout(milliseconds: u64) -> Option<String> {
    let units = [(60_000, "m"), (1000, "s"), (1, "ms")];
    let (size, unit) = units.into_iter().find(|(size, _)| milliseconds.is_multiple_of(*size))?;
    let is_allowed = (100..=TIMEOUT_MS_MAX).contains(&milliseconds);
    is_allowed.then(|| string(&format!("{}{unit}", milliseconds / size)))
}
