//! Merges a file onto the earlier ones. Both are in their long forms.

use indexmap::IndexMap;

use super::long_forms::{Form, form_at, path_of_item, path_of_key};
use crate::formats::node::{Effect, Node, Value};

/// Merges `more` onto `base`, which are both at `path`.
///
/// `!reset` and `!override` stay in the result, because those of a service apply both to the
/// service that it extends and to earlier files. [`settle`] removes them.
pub fn merge(base: &mut Node, more: Node, path: &str) {
    let form = form_at(path);
    let changes_driver = path == "services.*.logging"
        && base["driver"].text().zip(more["driver"].text()).is_some_and(|(old, new)| old != new);
    let replaces = matches!(form, Some(Form::Command | Form::Test | Form::Variable | Form::Limit));
    if replaces || changes_driver || more.effect != Effect::Merge {
        *base = more;
        return;
    }

    match (&mut base.value, more.value) {
        (_, Value::Null) => {}
        (Value::Map(keys), Value::Map(more)) => {
            for (key, node) in more {
                match keys.get_mut(&key) {
                    Some(old) => merge(old, node, &path_of_key(path, &key)),
                    None => drop(keys.insert(key, node)),
                }
            }
        }
        (Value::List(items), Value::List(more)) => {
            items.extend(more);
            remove_repeated(items, path);
        }
        (_, value) => {
            *base = Node::new(value, more.place);
            base.is_open = more.is_open;
        }
    }
}

/// Of the items that mean the same thing, keeps the last one, in the place of the first.
pub fn remove_repeated(items: &mut Vec<Node>, path: &str) {
    let form = form_at(&path_of_item(path));
    let mut unique = IndexMap::new();
    for (index, item) in items.drain(..).enumerate() {
        unique.insert(identity(&item, form).ok_or(index), item);
    }
    items.extend(unique.into_values());
}

fn identity(item: &Node, form: Option<Form>) -> Option<String> {
    if let Some(text) = item.text() {
        return Some(text.to_owned());
    }
    let field = |key: &str, default: &str| item[key].text().unwrap_or(default).to_owned();
    match form? {
        Form::Port => {
            let host = [field("host_ip", "0.0.0.0"), field("published", "")].join(" ");
            Some([host, field("target", ""), field("protocol", "tcp")].join(" "))
        }
        Form::Mount | Form::Device => Some(field("target", "")),
        Form::Grant => Some(field("target", &format!("/run/secrets/{}", field("source", "")))),
        Form::EnvFile => Some(field("path", "")),
        _ => None,
    }
}

/// Removes the values with `!reset`, and the effect of those with `!override`.
pub fn settle(node: &mut Node) {
    node.effect = Effect::Merge;
    match &mut node.value {
        Value::List(items) => items.retain(|item| item.effect != Effect::Reset),
        Value::Map(keys) => keys.retain(|_, value| value.effect != Effect::Reset),
        Value::Null | Value::Text(_) => {}
    }
    node.children_mut().into_iter().for_each(settle);
}
