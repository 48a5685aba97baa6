//! A value of a Compose file. It remembers its line, and whether it is accounted for.

use std::{
    ops::Index,
    sync::atomic::{AtomicBool, Ordering},
};

use indexmap::IndexMap;

use super::{Malformed, Place, Why};

/// What a node costs beside its text, in bytes.
pub(super) const NODE_BYTES: usize = 64;

/// The keys of a mapping, in the file's order.
pub type Map = IndexMap<String, Node>;

/// The content of a node. Numbers and booleans are the text that Compose makes of them.
#[derive(Debug, Clone, Default, PartialEq)]
pub enum Value {
    #[default]
    Null,
    Text(String),
    List(Vec<Node>),
    Map(Map),
}

/// What a node does to the value that an earlier file has in its place.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Effect {
    #[default]
    Merge,
    Override,
    Reset,
}

/// A value with its origin. Indexing by a missing key gives null.
#[derive(Debug, Clone, Default)]
pub struct Node {
    pub value: Value,
    /// Whether it contains a variable whose value is missing or concealed.
    pub is_open: bool,
    pub(super) place: Place,
    pub(super) effect: Effect,
    mark: Mark,
}

/// Atomic only so that [`NULL`] can be a static.
#[derive(Debug, Default)]
struct Mark(AtomicBool);

impl Clone for Mark {
    fn clone(&self) -> Self {
        Self::default()
    }
}

static NULL: Node = Node {
    value: Value::Null,
    is_open: false,
    place: Place { file: None, line: 0 },
    effect: Effect::Merge,
    mark: Mark(AtomicBool::new(false)),
};

impl PartialEq for Node {
    fn eq(&self, other: &Self) -> bool {
        self.value == other.value
    }
}

impl Index<&str> for Node {
    type Output = Self;

    fn index(&self, key: &str) -> &Self {
        self.get(key).unwrap_or(&NULL)
    }
}

/// Reading. None of this marks a value.
impl Node {
    /// The value of `key`, if this is a mapping that has it.
    pub fn get(&self, key: &str) -> Option<&Self> {
        match &self.value {
            Value::Map(map) => map.get(key),
            _ => None,
        }
    }

    /// Whether the value is missing or null.
    pub fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }

    /// Whether the value is one of the words that Compose takes for true.
    pub fn is_true(&self) -> bool {
        let text = self.text().unwrap_or_default();
        ["true", "yes", "y", "on"].iter().any(|word| text.eq_ignore_ascii_case(word))
    }

    /// The text of a scalar.
    pub fn text(&self) -> Option<&str> {
        match &self.value {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    /// The items of a list.
    pub fn items(&self) -> &[Self] {
        match &self.value {
            Value::List(items) => items,
            _ => &[],
        }
    }

    /// The texts among the items of a list.
    pub fn texts(&self) -> Vec<&str> {
        self.items().iter().filter_map(Self::text).collect()
    }

    /// The keys of a mapping, with their values.
    pub fn entries(&self) -> impl Iterator<Item = (&str, &Self)> {
        let map = if let Value::Map(map) = &self.value { Some(map) } else { None };
        map.into_iter().flatten().map(|(key, node)| (key.as_str(), node))
    }

    fn children(&self) -> impl Iterator<Item = &Self> {
        self.items().iter().chain(self.entries().map(|(_, node)| node))
    }
}

/// Accounting. A value is marked once it is in the pipeline file, or once a note explains it.
impl Node {
    /// Marks the value, with all that it contains.
    pub fn mark(&self) {
        self.mark.0.store(true, Ordering::Relaxed);
    }

    /// Converts the text of a scalar, and marks it only if that succeeds.
    pub fn convert<T>(&self, convert: impl FnOnce(&str) -> Option<T>) -> Option<T> {
        let converted = convert(self.text()?)?;
        self.mark();
        Some(converted)
    }

    /// The paths of the values without a mark. A part without any mark is named as a whole.
    pub fn unmarked(&self) -> Vec<String> {
        let mut paths = Vec::new();
        if !self.is_marked() {
            for (key, node) in self.entries() {
                node.collect_unmarked(key.to_owned(), &mut paths);
            }
        }
        paths
    }

    fn collect_unmarked(&self, path: String, paths: &mut Vec<String>) {
        if self.is_marked() {
            return;
        }
        if !self.has_marks() {
            return paths.push(path);
        }
        for (key, node) in self.entries() {
            node.collect_unmarked(format!("{path}.{key}"), paths);
        }
        for (index, node) in self.items().iter().enumerate() {
            node.collect_unmarked(format!("{path}[{index}]"), paths);
        }
    }

    fn is_marked(&self) -> bool {
        self.mark.0.load(Ordering::Relaxed)
    }

    fn has_marks(&self) -> bool {
        self.is_marked() || self.children().any(Self::has_marks)
    }
}

/// Building, for the loader.
impl Node {
    pub(super) fn new(value: Value, place: Place) -> Self {
        Self { value, place, ..Self::default() }
    }

    /// A node that stems from this one.
    pub(super) fn derive(&self, value: Value) -> Self {
        Self { is_open: self.is_open, ..Self::new(value, self.place.clone()) }
    }

    pub(super) fn derive_text(&self, text: impl Into<String>) -> Self {
        self.derive(Value::Text(text.into()))
    }

    /// A mapping that stems from this node. It has those of `fields` that are not empty.
    pub(super) fn derive_map(&self, fields: &[(&str, &str)]) -> Self {
        let given = fields.iter().filter(|(_, text)| !text.is_empty());
        let map = given.map(|(key, text)| ((*key).to_owned(), self.derive_text(*text)));
        self.derive(Value::Map(map.collect()))
    }

    pub(super) fn refuse(&self, why: Why) -> Malformed {
        self.place.refuse(why)
    }

    pub(super) fn get_mut(&mut self, key: &str) -> Option<&mut Self> {
        self.map_mut()?.get_mut(key)
    }

    pub(super) fn map_mut(&mut self) -> Option<&mut Map> {
        if let Value::Map(map) = &mut self.value { Some(map) } else { None }
    }

    pub(super) fn children_mut(&mut self) -> Vec<&mut Self> {
        match &mut self.value {
            Value::List(items) => items.iter_mut().collect(),
            Value::Map(map) => map.values_mut().collect(),
            Value::Null | Value::Text(_) => Vec::new(),
        }
    }

    /// Sets `key`. A null becomes a mapping for it.
    pub(super) fn set(&mut self, key: &str, node: Self) {
        if self.is_null() {
            self.value = Value::Map(Map::new());
        }
        if let Some(map) = self.map_mut() {
            map.insert(key.to_owned(), node);
        }
    }

    /// Gives `key` of a mapping a text, unless it has a value.
    pub(super) fn set_default(&mut self, key: &str, text: &str) {
        if self[key].is_null() {
            self.set(key, self.derive_text(text));
        }
    }

    pub(super) fn take(&mut self, key: &str) -> Option<Self> {
        self.map_mut()?.shift_remove(key)
    }

    /// What a copy costs, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let keys: usize = self.entries().map(|(key, _)| key.len()).sum();
        let children: usize = self.children().map(Self::bytes).sum();
        NODE_BYTES + self.text().map_or(0, str::len) + keys + children
    }

    pub(super) fn depth(&self) -> usize {
        1 + self.children().map(Self::depth).max().unwrap_or(0)
    }
}
