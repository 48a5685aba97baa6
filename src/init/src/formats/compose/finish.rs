//! Completes a service once all its files are merged.

use super::{
    merge::remove_repeated,
    short_syntax::{relative_to, split_words},
};
use crate::formats::{
    Budget, Malformed,
    interpolation::Variables,
    node::{Node, Value},
};

/// Lets the later of two items win within one file, as between two files.
pub fn remove_repeated_items(service: &mut Node) {
    for key in ["ports", "expose", "volumes", "secrets", "configs", "devices", "env_file"] {
        if let Some(Value::List(items)) = service.get_mut(key).map(|node| &mut node.value) {
            remove_repeated(items, &format!("services.*.{key}"));
        }
    }
}

/// Adds the values that Compose assumes. `folder` is that of the service's project.
pub fn add_defaults(service: &mut Node, folder: &str) {
    if let Some(build) = service.get_mut("build") {
        build.set_default("context", &relative_to(folder, "."));
        if build["dockerfile_inline"].is_null() {
            build.set_default("dockerfile", "Dockerfile");
        }
    }
    for port in children_of(service, "ports") {
        port.set_default("protocol", "tcp");
        port.set_default("mode", "ingress");
    }
    for dependency in children_of(service, "depends_on") {
        dependency.set_default("condition", "service_started");
        dependency.set_default("required", "true");
    }
    for secret in children_of(service, "secrets") {
        let target = format!("/run/secrets/{}", secret["source"].text().unwrap_or_default());
        secret.set_default("target", &target);
    }
}

fn children_of<'n>(node: &'n mut Node, key: &str) -> Vec<&'n mut Node> {
    node.get_mut(key).map(Node::children_mut).unwrap_or_default()
}

/// Gives the variables and build arguments that are only named their values from `variables`.
pub fn inherit_variables(
    service: &mut Node,
    variables: &Variables,
    budget: &mut Budget,
) -> Result<(), Malformed> {
    let mut inherit = |table: Option<&mut Node>| {
        for (name, node) in table.and_then(Node::map_mut).into_iter().flatten() {
            if node.is_null()
                && let Some(value) = variables.get(name)
            {
                budget.spend(value.len()).map_err(|why| node.refuse(why))?;
                node.value = Value::Text(value.clone());
                node.is_open = value.is_empty();
            }
        }
        Ok(())
    };
    inherit(service.get_mut("environment"))?;
    inherit(service.get_mut("build").and_then(|build| build.get_mut("args")))
}

/// Makes the service depend on those whose name, namespaces or volumes it uses.
pub fn add_implied_dependencies(service: &mut Node) {
    let before_colon = |text: &str| text.split(':').next().unwrap_or(text).to_owned();
    let mut implied = Vec::new();
    for link in service["links"].texts() {
        implied.push((before_colon(link), "true"));
    }
    for key in ["network_mode", "ipc", "pid", "uts", "cgroup"] {
        let shared = service[key].text().and_then(|text| text.strip_prefix("service:"));
        implied.extend(shared.map(|name| (name.to_owned(), "true")));
    }
    for source in service["volumes_from"].texts() {
        if !source.starts_with("container:") {
            implied.push((before_colon(source), ""));
        }
    }

    let mut dependencies = service.take("depends_on").unwrap_or_default();
    for (name, restart) in implied {
        if dependencies.get(&name).is_none() {
            let keys =
                [("condition", "service_started"), ("required", "true"), ("restart", restart)];
            dependencies.set(&name, service.derive_map(&keys));
        }
    }
    if !dependencies.is_null() {
        service.set("depends_on", dependencies);
    }
}

/// Splits the commands that are one line into words. Returns the keys of those that were cut.
pub fn split_commands(service: &mut Node) -> Result<Vec<&'static str>, Malformed> {
    let mut cut = Vec::new();
    for key in ["entrypoint", "command"] {
        let Some(node) = service.get_mut(key) else { continue };
        let Some(line) = node.text() else { continue };
        let (words, is_cut) = split_words(line).map_err(|why| node.refuse(why))?;
        node.value = Value::List(words.into_iter().map(|word| node.derive_text(word)).collect());
        if is_cut {
            cut.push(key);
        }
    }
    Ok(cut)
}
