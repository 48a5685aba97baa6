//! `swell diff`: the differences between two releases: commit, artifact, the keys of the pipeline
//! file, and the commits between them.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{choose, commit_range::CommitRange};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    output::Tone,
};
use swell_client::{Answer, api};

/// `swell diff A B`
#[derive(Debug, clap::Args)]
pub struct DiffArgs {
    /// Older release, such as shop@11
    pub a: String,
    /// Newer release, such as shop@12 or 12
    pub b: String,
}

/// A value that differs between two releases; `None` on the side that lacks it.
#[derive(Debug, Clone, PartialEq)]
struct Change {
    path: String,
    from: Option<Value>,
    to: Option<Value>,
}

/// Runs `swell diff`.
pub async fn run(context: &Context, args: DiffArgs) -> Result<Exit> {
    let (pipeline, _) = args.a.rsplit_once('@').ok_or_else(|| {
        Failure::usage(format!("`{}` is not a release", args.a))
            .hint("write PIPELINE@NUMBER, such as shop@11; `swell history` lists releases")
    })?;
    let b = choose::release(pipeline, &args.b)?;
    let client = context.client()?;
    let Answer { view: from, value: older } = client.send(api::get_release(&args.a)).await?;
    let Answer { view: to, value: newer } = client.send(api::get_release(&b)).await?;

    let changes = changes(&older, &newer);
    let commits = CommitRange::read(&client, &from, &to).await?;
    let value = json!({
        "from": from.id,
        "to": to.id,
        "commits": commits.json(),
        "changes": changes.iter().map(|change| json!({ "path": change.path, "from": change.from, "to": change.to })).collect::<Vec<_>>(),
    });

    context.output.result(&value, || {
        let mut out = format!("{} -> {}\n", from.id, to.id);
        if changes.is_empty() {
            out += "no differences\n";
        }
        for Change { path, from, to } in &changes {
            let (tone, line) = match (from, to) {
                (None, Some(to)) => (Tone::Good, format!("+ {path} = {to}")),
                (Some(from), None) => (Tone::Bad, format!("- {path} = {from}")),
                (from, to) => (Tone::Notice, format!("~ {path}: {} -> {}", shown(from), shown(to))),
            };
            out += &(context.output.paint(tone, &line) + "\n");
        }
        out + &commits.text()
    })?;
    Ok(Exit::Done)
}

fn shown(value: &Option<Value>) -> String {
    value.as_ref().map_or_else(|| "nothing".to_owned(), Value::to_string)
}

/// Compares the raw JSON responses, so that paths and values appear exactly as the server writes
/// them.
fn changes(from: &Value, to: &Value) -> Vec<Change> {
    let mut changes = Vec::new();
    for (name, field) in [("commit", "commit"), ("ref", "git_ref"), ("artifact", "artifact")] {
        let from = &from[field];
        let to = &to[field];
        if from != to {
            changes.push(Change {
                path: name.to_owned(),
                from: Some(from.clone()),
                to: Some(to.clone()),
            });
        }
    }

    let before = flat(&from["file"]);
    let after = flat(&to["file"]);
    let mut paths: Vec<&String> = before.keys().chain(after.keys()).collect();
    paths.sort();
    paths.dedup();
    for path in paths {
        let from = before.get(path);
        let to = after.get(path);
        if from != to {
            changes.push(Change { path: path.clone(), from: from.cloned(), to: to.cloned() });
        }
    }
    changes
}

/// Flattens `value` into a map from dotted paths, such as `service.api.env.LOG`, to values. A list
/// stays one value.
fn flat(value: &Value) -> BTreeMap<String, Value> {
    let mut found = BTreeMap::new();
    let mut open = vec![(String::new(), value)];
    while let Some((path, value)) = open.pop() {
        match value {
            Value::Object(fields) if !fields.is_empty() => {
                let below = |name: &String| {
                    if path.is_empty() { name.clone() } else { format!("{path}.{name}") }
                };
                open.extend(fields.iter().map(|(name, value)| (below(name), value)));
            }
            Value::Null => {}
            Value::Object(_) => {}
            value => drop(found.insert(path, value.clone())),
        }
    }
    found
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn differences_are_listed_by_path_of_keys() {
        let release = |commit: &str, file: Value| json!({ "commit": commit, "file": file });
        let from = release(
            "a",
            json!({ "build": { "run": "make" }, "service": { "api": { "env": { "LOG": "info" } } } }),
        );
        let to = release(
            "b",
            json!({ "build": { "run": "make" }, "service": { "api": { "env": { "LOG": "warn", "X": "1" } } } }),
        );
        let found: Vec<_> = changes(&from, &to)
            .into_iter()
            .map(|change| (change.path, change.from, change.to))
            .collect();
        let expected = [
            ("commit".to_owned(), Some(json!("a")), Some(json!("b"))),
            ("service.api.env.LOG".to_owned(), Some(json!("info")), Some(json!("warn"))),
            ("service.api.env.X".to_owned(), None, Some(json!("1"))),
        ];
        assert_eq!(found, expected);
    }
}
