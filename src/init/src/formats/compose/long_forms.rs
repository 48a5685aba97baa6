//! Gives each value of one document its long form, and refuses a value of the wrong shape.

use super::short_syntax::{self, relative_to};
use crate::formats::{
    Budget, Malformed, Why,
    node::{Effect, Map, NODE_BYTES, Node, Value},
};

/// The shape of a value, and the short ways to write it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    Text,
    /// A path, which is relative to the file's directory.
    Path,
    Size,
    Duration,
    Count,
    /// A mapping. Its keys that begin with `x-` are extensions, and have no meaning.
    Section,
    /// A mapping whose keys the user chooses.
    Named,
    /// The same, or a list of its keys.
    Names,
    /// The same, or a list of `KEY=VALUE`.
    Pairs,
    /// A value of such pairs. Its null means something, so it replaces an earlier value.
    Variable,
    /// A section, or the text of this one of its keys.
    SectionOr(&'static str),
    List,
    /// A list, or its only item.
    ListOrOne,
    /// A list, or a mapping of hosts to addresses.
    Hosts,
    Command,
    Test,
    Limit,
    Port,
    Mount,
    Device,
    /// A secret or a configuration that a service gets.
    Grant,
    EnvFile,
}

/// The form at `path`, in which `*` stands for a name and `[]` for an item. None leaves the value
/// as it is.
pub fn form_at(path: &str) -> Option<Form> {
    if let Some(key) = path.strip_prefix("services.*.") {
        return form_in_service(key);
    }
    Some(match path {
        "" | "services.*" => Form::Section,
        "services" | "volumes" | "networks" | "secrets" | "configs" => Form::Named,
        "volumes.*" | "networks.*" | "secrets.*" | "configs.*" => Form::Section,
        "volumes.*.labels" | "networks.*.labels" => Form::Pairs,
        "secrets.*.file" | "configs.*.file" => Form::Path,
        "include" => Form::List,
        "include[]" => Form::SectionOr("path"),
        "include[].path" | "include[].env_file" => Form::ListOrOne,
        "include[].path[]" | "include[].env_file[]" | "include[].project_directory" => Form::Path,
        _ => return None,
    })
}

fn form_in_service(key: &str) -> Option<Form> {
    Some(match key {
        "image" | "build.dockerfile" | "build.target" | "extends.service" => Form::Text,
        "profiles[]" | "expose[]" | "links[]" | "command[]" | "entrypoint[]" => Form::Text,
        "healthcheck.test[]" | "network_mode" | "ports[].host_ip" => Form::Text,
        "build.context" | "extends.file" | "env_file[].path" | "develop.watch[].path" => Form::Path,
        "mem_limit" | "mem_reservation" | "shm_size" | "build.shm_size" => Form::Size,
        "deploy.resources.limits.memory" | "deploy.resources.reservations.memory" => Form::Size,
        "volumes[].tmpfs.size" => Form::Size,
        "stop_grace_period" | "healthcheck.interval" | "healthcheck.timeout" => Form::Duration,
        "healthcheck.start_period" | "healthcheck.start_interval" => Form::Duration,
        "scale" | "deploy.replicas" | "healthcheck.retries" | "ports[].target" => Form::Count,
        "deploy" | "deploy.resources" | "deploy.resources.limits" => Form::Section,
        "deploy.resources.reservations" | "healthcheck" | "logging" | "develop" => Form::Section,
        "depends_on.*" | "networks.*" | "volumes[].tmpfs" | "develop.watch[]" => Form::Section,
        "ulimits" => Form::Named,
        "depends_on" | "networks" => Form::Names,
        "environment" | "labels" | "annotations" | "sysctls" => Form::Pairs,
        "build.args" | "build.labels" | "deploy.labels" => Form::Pairs,
        "environment.*" | "labels.*" | "build.args.*" => Form::Variable,
        "build" => Form::SectionOr("context"),
        "extends" => Form::SectionOr("service"),
        "ports" | "expose" | "volumes" | "secrets" | "configs" | "devices" => Form::List,
        "profiles" | "links" | "volumes_from" | "cap_add" | "cap_drop" => Form::List,
        "build.secrets" | "develop.watch" => Form::List,
        "env_file" | "dns" | "dns_search" | "tmpfs" => Form::ListOrOne,
        "extra_hosts" => Form::Hosts,
        "command" | "entrypoint" => Form::Command,
        "healthcheck.test" => Form::Test,
        "ulimits.*" => Form::Limit,
        "ports[]" => Form::Port,
        "volumes[]" => Form::Mount,
        "devices[]" => Form::Device,
        "secrets[]" | "configs[]" | "build.secrets[]" => Form::Grant,
        "env_file[]" => Form::EnvFile,
        _ => return None,
    })
}

/// The path of `key` in the mapping at `path`.
pub fn path_of_key(path: &str, key: &str) -> String {
    match form_at(path) {
        Some(Form::Named | Form::Names | Form::Pairs) => format!("{path}.*"),
        // A key must not pass for a path.
        _ if key.is_empty() || key.contains(['.', '[']) => "?".to_owned(),
        _ if path.is_empty() => key.to_owned(),
        _ => format!("{path}.{key}"),
    }
}

/// The path of the items of the list at `path`.
pub fn path_of_item(path: &str) -> String {
    format!("{path}[]")
}

/// Normalizes the values of one file.
pub struct Normalizer<'n> {
    /// The directory at which its relative paths begin.
    pub folder: &'n str,
    pub budget: &'n mut Budget,
}

impl Normalizer<'_> {
    /// Normalizes `node`, which is at `path`, and all that it contains.
    pub fn normalize(&mut self, node: &mut Node, path: &str) -> Result<(), Malformed> {
        let Some(form) = form_at(path) else { return Ok(()) };
        if node.effect == Effect::Reset {
            return Ok(());
        }
        match self.long_form(node, form, path) {
            Ok(Some(value)) => node.value = value,
            Ok(None) => {}
            // The file may be right once the variable has its value. The text stays as it is.
            Err(_) if node.is_open => return Ok(()),
            Err(why) => return Err(node.refuse(why)),
        }

        match &mut node.value {
            Value::List(items) => self.normalize_items(items, path)?,
            Value::Map(keys) => {
                if !matches!(form, Form::Named | Form::Names | Form::Pairs) {
                    keys.retain(|key, _| !key.starts_with("x-"));
                }
                for (key, child) in keys.iter_mut() {
                    self.normalize(child, &path_of_key(path, key))?;
                }
                // A key without a value says nothing, unless it is a name or replaces a command.
                keys.retain(|key, child| !says_nothing(child, &path_of_key(path, key)));
            }
            Value::Null | Value::Text(_) => {}
        }
        if form == Form::Mount {
            self.locate_mount(node)?;
        }
        Ok(())
    }

    fn normalize_items(&mut self, items: &mut Vec<Node>, path: &str) -> Result<(), Malformed> {
        let path = path_of_item(path);
        if form_at(&path) == Some(Form::Port) {
            *items = self.expand_ports(items)?;
        }
        items.iter_mut().try_for_each(|item| self.normalize(item, &path))
    }

    /// Replaces each port that is a text by one mapping for each port of its range.
    fn expand_ports(&mut self, items: &[Node]) -> Result<Vec<Node>, Malformed> {
        let mut ports = Vec::new();
        for item in items {
            match item.text().map(|text| short_syntax::ports(item, text)) {
                Some(Ok(range)) => {
                    let bytes = range.iter().map(Node::bytes).sum();
                    self.budget.spend(bytes).map_err(|why| item.refuse(why))?;
                    ports.extend(range);
                }
                Some(Err(why)) if !item.is_open => return Err(item.refuse(why)),
                _ => ports.push(item.clone()),
            }
        }
        Ok(ports)
    }

    fn locate_mount(&self, mount: &mut Node) -> Result<(), Malformed> {
        let target =
            mount["target"].text().ok_or_else(|| mount.refuse("a volume needs a target"))?;
        mount.set("target", mount.derive_text(short_syntax::clean(target)));
        if mount["type"].text() == Some("bind")
            && let Some(source) = mount["source"].text()
        {
            mount.set("source", mount.derive_text(relative_to(self.folder, source)));
        }
        Ok(())
    }

    /// The long form of `node`. None if it has that already.
    fn long_form(&mut self, node: &Node, form: Form, path: &str) -> Result<Option<Value>, Why> {
        let value = match (form, &node.value) {
            (_, Value::Null) if path.is_empty() || path.ends_with("[]") => return Err(shape(form)),
            (_, Value::Null) | (Form::Limit, _) => return Ok(None),
            (_, Value::Text(text)) => return self.long_form_of_text(node, text, form),
            (Form::List | Form::ListOrOne | Form::Command | Form::Test, Value::List(_)) => {
                return Ok(None);
            }
            (Form::Names, Value::List(items)) => names(items, path)?,
            (Form::Pairs, Value::List(items)) => pairs(items)?,
            (Form::Hosts, Value::List(_) | Value::Map(_)) => hosts(node)?,
            (Form::Port, Value::Map(_)) if node["target"].is_null() => return Err(shape(form)),
            (_, Value::Map(_)) if takes_mapping(form) => return Ok(None),
            _ => return Err(shape(form)),
        };
        self.budget.spend(NODE_BYTES * node.items().len())?;
        Ok(Some(value))
    }

    fn long_form_of_text(&self, node: &Node, text: &str, form: Form) -> Result<Option<Value>, Why> {
        Ok(Some(match form {
            Form::Text | Form::Variable | Form::Command => return Ok(None),
            Form::Path => Value::Text(relative_to(self.folder, text)),
            Form::Size => Value::Text(short_syntax::bytes(text).ok_or(shape(form))?.to_string()),
            Form::Duration => {
                Value::Text(format!("{}ms", short_syntax::milliseconds(text).ok_or(shape(form))?))
            }
            Form::Count => Value::Text(text.parse::<u32>().or(Err(shape(form)))?.to_string()),
            Form::SectionOr(key) => node.derive_map(&[(key, text)]).value,
            Form::ListOrOne => Value::List(vec![node.derive_text(text)]),
            Form::Test => Value::List(vec![node.derive_text("CMD-SHELL"), node.derive_text(text)]),
            Form::Mount => short_syntax::mount(node, text)?.value,
            Form::Device => short_syntax::device(node, text).value,
            Form::Grant => node.derive_map(&[("source", text)]).value,
            Form::EnvFile => node.derive_map(&[("path", text)]).value,
            _ => return Err(shape(form)),
        }))
    }
}

fn says_nothing(node: &Node, path: &str) -> bool {
    let is_name = path.ends_with('*');
    node.is_null()
        && node.effect == Effect::Merge
        && !is_name
        && form_at(path) != Some(Form::Command)
}

fn takes_mapping(form: Form) -> bool {
    matches!(
        form,
        Form::Section
            | Form::SectionOr(_)
            | Form::Named
            | Form::Names
            | Form::Pairs
            | Form::Port
            | Form::Mount
            | Form::Device
            | Form::Grant
            | Form::EnvFile
    )
}

/// What a value of `form` must be.
fn shape(form: Form) -> Why {
    match form {
        Form::Text | Form::Path | Form::Variable => "expected a text",
        Form::Size => "expected a size, such as 512m",
        Form::Duration => "expected a duration, such as 1m30s",
        Form::Count => "expected a whole number",
        Form::Section | Form::Named | Form::Limit => "expected a mapping",
        Form::Names | Form::Pairs | Form::Hosts => "expected a mapping or a list of texts",
        Form::List => "expected a list",
        Form::ListOrOne | Form::Command | Form::Test => "expected a text or a list",
        Form::Port => "expected a port, such as 8080:80",
        Form::SectionOr(_) | Form::Mount | Form::Device | Form::Grant | Form::EnvFile => {
            "expected a text or a mapping"
        }
    }
}

fn names(items: &[Node], path: &str) -> Result<Value, Why> {
    let mut map = Map::new();
    for item in items {
        let value = if path.ends_with("depends_on") {
            item.derive_map(&[("condition", "service_started"), ("required", "true")])
        } else {
            item.derive(Value::Null)
        };
        map.insert(item.text().ok_or(shape(Form::Names))?.to_owned(), value);
    }
    Ok(Value::Map(map))
}

fn pairs(items: &[Node]) -> Result<Value, Why> {
    let mut map = Map::new();
    for item in items.iter().filter(|item| item.effect != Effect::Reset) {
        let text = item.text().ok_or(shape(Form::Pairs))?;
        match text.split_once('=') {
            Some((key, value)) => map.insert(key.to_owned(), item.derive_text(value)),
            None => map.insert(text.to_owned(), item.derive(Value::Null)),
        };
    }
    Ok(Value::Map(map))
}

/// A list of `HOST=ADDRESS`.
fn hosts(node: &Node) -> Result<Value, Why> {
    let mut hosts = Vec::new();
    for text in node.texts() {
        hosts.push(if text.contains('=') { text.to_owned() } else { text.replacen(':', "=", 1) });
    }
    for (host, addresses) in node.entries() {
        if host.len() > short_syntax::HOST_BYTES_MAX {
            return Err("a host's name is too long");
        }
        let addresses = addresses.text().into_iter().chain(addresses.texts());
        hosts.extend(addresses.map(|address| format!("{host}={address}")));
    }
    Ok(Value::List(hosts.into_iter().map(|host| node.derive_text(host)).collect()))
}
