//! Lists the values in which two documents differ, such as the pipeline files of two releases.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

/// A value that differs between two releases.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct DifferenceView {
    /// Name of the value, such as `service.api.env.LOG`.
    pub path: String,
    /// The earlier value. Null if it is new.
    pub from: Value,
    /// The later value. Null if it was removed.
    pub to: Value,
}

impl DifferenceView {
    /// The differences between two objects, sorted by path. A list counts as one value.
    pub fn between(from: &Value, to: &Value) -> Vec<Self> {
        let mut before = flat(from);
        let mut after = flat(to);
        let paths: BTreeSet<String> = before.keys().chain(after.keys()).cloned().collect();
        let compared = paths.into_iter().map(|path| Self {
            from: before.remove(&path).unwrap_or_default(),
            to: after.remove(&path).unwrap_or_default(),
            path,
        });
        compared.filter(|one| one.from != one.to).collect()
    }
}

/// The values below `value` that are not empty, by their dotted paths.
fn flat(value: &Value) -> BTreeMap<String, Value> {
    let mut found = BTreeMap::new();
    let mut open = vec![(String::new(), value)];
    while let Some((path, value)) = open.pop() {
        match value {
            Value::Object(fields) => {
                open.extend(fields.iter().map(|(name, value)| (below(&path, name), value)));
            }
            Value::Array(items) if items.is_empty() => {}
            value => drop(found.insert(path, value.clone())),
        }
    }
    found
}

/// Quotes a name as TOML does, so that one value cannot hide under the path of another.
fn below(path: &str, name: &str) -> String {
    let name = if name.contains(['.', '"']) { format!("{name:?}") } else { name.to_owned() };
    if path.is_empty() { name } else { format!("{path}.{name}") }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn differences_are_listed_by_paths_that_cannot_collide() {
        let from = json!({ "run": "make", "env": { "LOG": "info" } });
        let to = json!({ "run": "make", "env": { "LOG": "warn" }, "env.LOG": "info" });
        let expected = json!([
            { "path": "\"env.LOG\"", "from": null, "to": "info" },
            { "path": "env.LOG", "from": "info", "to": "warn" },
        ]);
        assert_eq!(json!(DifferenceView::between(&from, &to)), expected);
    }
}
