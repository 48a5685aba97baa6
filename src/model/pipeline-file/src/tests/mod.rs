//! Tests of the behavior that users of `swell.toml` can observe.

#![allow(clippy::unwrap_used)]

mod bounds;
mod delivery;
mod example;
mod properties;
mod proxy;
mod refusals;
mod schema;

use crate::{Diagnostic, PipelineFile};

/// The example of the documentation, with every key.
const EXAMPLE: &str = include_str!("../../../../../config/swell.example.toml");

fn parse(text: &str) -> PipelineFile {
    PipelineFile::parse(text)
        .unwrap_or_else(|found| panic!("{}", crate::render_all(&found, "swell.toml", text)))
}

/// Formats each problem as `line:column code: message (help)`.
fn listed(found: &[Diagnostic]) -> Vec<String> {
    let line = |found: &Diagnostic| {
        let help = found.help.as_ref().map(|help| format!(" ({help})")).unwrap_or_default();
        format!("{}:{} {}: {}{help}", found.line, found.column, found.code, found.message)
    };
    found.iter().map(line).collect()
}

/// Prints the file as TOML. Empty lists are left out, because an omitted list is stored as an empty
/// one, and some keys do not accept an empty list. Only `assets` tells the two apart.
fn printed(file: &PipelineFile) -> String {
    fn without_empty_lists(table: toml::Table) -> toml::Table {
        let kept = table.into_iter().filter(|(key, value)| {
            key == "assets" || value.as_array().is_none_or(|list| !list.is_empty())
        });
        let inner = |value| match value {
            toml::Value::Table(table) => toml::Value::Table(without_empty_lists(table)),
            toml::Value::Array(items) => {
                toml::Value::Array(items.into_iter().map(inner_item).collect())
            }
            other => other,
        };
        kept.map(|(key, value)| (key, inner(value))).collect()
    }

    fn inner_item(item: toml::Value) -> toml::Value {
        match item {
            toml::Value::Table(table) => toml::Value::Table(without_empty_lists(table)),
            other => other,
        }
    }

    // Writing `bake` or `waves` turns off the bakes that fit the traffic.
    let mut table = toml::Table::try_from(file).unwrap();
    for (environment, deploy) in &file.deploy {
        let section = table["deploy"][environment.as_str()].as_table_mut().unwrap();
        section.remove("repeats_default_pace");
        if !deploy.sets_pace() {
            section.remove("bake");
            section.remove("waves");
        }
    }

    // Writing `stop.signal` or `ports` overrides those of the image.
    for kind in ["service", "accessory"] {
        let sections = table.get_mut(kind).and_then(toml::Value::as_table_mut);
        for (_, section) in sections.into_iter().flat_map(|sections| sections.iter_mut()) {
            let section = section.as_table_mut().unwrap();
            if section.remove("awaits_image_ports").is_some() {
                section.remove("ports");
            }
            if section.remove("inherits").is_some_and(|it| it.to_string().contains("stop-signal")) {
                section["stop"].as_table_mut().unwrap().remove("signal");
            }
            if let Some(mounts) = section.remove("mounts") {
                section["data"] = mounts;
            }
        }
    }
    without_empty_lists(table).to_string()
}
