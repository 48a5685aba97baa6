//! Builds nodes from the events of a YAML parser: resolves aliases and merge keys, and gives plain
//! scalars the meaning that they have in Compose.

use std::collections::BTreeMap;

use granit_parser::{Event, Parser, ScalarStyle, Tag};

use super::{
    Budget, Malformed, Place, Why,
    node::{Effect, Map, NODE_BYTES, Node, Value},
};
use crate::{secrets::without_markers, text::regex};

/// Maximum depth of lists and mappings.
const DEPTH_MAX: usize = 64;
const TOO_DEEP: Why = "it is nested too deeply";

/// The documents of the file that begins at `start`.
pub(super) fn parse(
    text: &str,
    start: &Place,
    budget: &mut Budget,
) -> Result<Vec<Node>, Malformed> {
    let mut builder =
        Builder { budget, open: Vec::new(), anchors: BTreeMap::new(), documents: Vec::new() };
    let mut parser = Parser::new_from_str(text);
    while let Some(event) = parser.next_event() {
        let (event, span) = event
            .map_err(|error| start.at_line(error.marker().line()).refuse("it is not valid YAML"))?;
        let place = start.at_line(span.start.line());
        builder.take(event, &place).map_err(|why| place.refuse(why))?;
    }
    Ok(builder.documents)
}

struct Builder<'b> {
    budget: &'b mut Budget,
    /// The lists and mappings that have not ended yet, the innermost last.
    open: Vec<Collection>,
    anchors: BTreeMap<usize, Node>,
    documents: Vec<Node>,
}

struct Collection {
    node: Node,
    anchor: usize,
    /// The key whose value comes next.
    key: Option<String>,
}

impl Builder<'_> {
    fn take(&mut self, event: Event<'_>, place: &Place) -> Result<(), Why> {
        self.budget.spend(NODE_BYTES)?;
        let tagged = |value: Value, tag: Option<&Tag>| {
            let mut node = Node::new(value, place.clone());
            node.effect = effect_of(tag);
            node
        };
        match event {
            Event::Scalar { value, style, anchor_id, tag, .. } => {
                let text = without_markers(&value);
                let is_text = tag
                    .as_ref()
                    .is_some_and(|tag| tag.is_custom() || tag.is_yaml_core_schema_tag("str"));
                let is_typed =
                    matches!(style, ScalarStyle::Plain { .. }) && !is_text && !self.awaits_key();
                let value = if is_typed { plain_scalar(text) } else { Value::Text(text) };
                self.add(tagged(value, tag.as_deref()), anchor_id)
            }
            Event::SequenceStart { anchor_id, tag, .. } => {
                self.begin(tagged(Value::List(Vec::new()), tag.as_deref()), anchor_id)
            }
            Event::MappingStart { anchor_id, tag, .. } => {
                self.begin(tagged(Value::Map(Map::new()), tag.as_deref()), anchor_id)
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => self.end(),
            Event::Alias { anchor_id, .. } => self.repeat(anchor_id),
            _ => Ok(()),
        }
    }

    fn awaits_key(&self) -> bool {
        let is_waiting =
            |it: &Collection| matches!(it.node.value, Value::Map(_)) && it.key.is_none();
        self.open.last().is_some_and(is_waiting)
    }

    fn begin(&mut self, node: Node, anchor: usize) -> Result<(), Why> {
        if self.open.len() >= DEPTH_MAX {
            return Err(TOO_DEEP);
        }
        self.open.push(Collection { node, anchor, key: None });
        Ok(())
    }

    fn end(&mut self) -> Result<(), Why> {
        let Some(Collection { mut node, anchor, .. }) = self.open.pop() else { return Ok(()) };
        if let Some(merged) = node.take("<<") {
            add_missing_keys(&mut node, merged);
        }
        self.add(node, anchor)
    }

    fn repeat(&mut self, anchor: usize) -> Result<(), Why> {
        let node = self.anchors.get(&anchor).ok_or("the alias is inside its own anchor")?;
        self.budget.spend(node.bytes())?;
        if self.open.len() + node.depth() > DEPTH_MAX {
            return Err(TOO_DEEP);
        }
        self.add(node.clone(), 0)
    }

    /// Adds a complete node to the innermost collection. The anchor 0 means none.
    fn add(&mut self, node: Node, anchor: usize) -> Result<(), Why> {
        if anchor != 0 {
            self.budget.spend(node.bytes())?;
            self.anchors.insert(anchor, node.clone());
        }
        let Some(parent) = self.open.last_mut() else {
            self.documents.push(node);
            return Ok(());
        };
        if let Value::List(items) = &mut parent.node.value {
            items.push(node);
        } else if let Some(key) = parent.key.take() {
            if key == "<<" && !can_be_merged(&node) {
                return Err("`<<` takes a mapping, or a list of mappings");
            }
            parent.node.set(&key, node);
        } else {
            let key = node.text().ok_or("a key must be a text")?;
            if parent.node.get(key).is_some() {
                return Err("the mapping has this key already");
            }
            parent.key = Some(key.to_owned());
        }
        Ok(())
    }
}

fn effect_of(tag: Option<&Tag>) -> Effect {
    match tag.map(Tag::parts) {
        Some(("!", "reset")) => Effect::Reset,
        Some(("!", "override")) => Effect::Override,
        _ => Effect::Merge,
    }
}

fn can_be_merged(node: &Node) -> bool {
    let is_map = |node: &Node| matches!(node.value, Value::Map(_));
    is_map(node) || matches!(&node.value, Value::List(items) if items.iter().all(is_map))
}

/// Applies a merge key. The mapping's own keys win, and then those of the earlier sources.
fn add_missing_keys(node: &mut Node, source: Node) {
    match source.value {
        Value::List(sources) => sources.into_iter().for_each(|it| add_missing_keys(node, it)),
        Value::Map(map) => {
            for (key, value) in map {
                if node.get(&key).is_none() {
                    node.set(&key, value);
                }
            }
        }
        Value::Null | Value::Text(_) => {}
    }
}

/// Compose reads `0755`, `1.10` and `2027-01-05` as numbers or times, and prints them anew.
fn plain_scalar(text: String) -> Value {
    match text.as_str() {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        "True" | "TRUE" | "False" | "FALSE" => Value::Text(text.to_ascii_lowercase()),
        _ if text.starts_with(|c: char| c.is_ascii_digit() || "+-.".contains(c)) => {
            let digits = text.replace('_', "");
            Value::Text(time(&text).or(integer(&digits)).or(float(&digits)).unwrap_or(text))
        }
        _ => Value::Text(text),
    }
}

fn integer(text: &str) -> Option<String> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text).to_ascii_lowercase();
    let prefixes = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8), ("", 10)];
    let (digits, radix) = prefixes
        .into_iter()
        .find_map(|(prefix, radix)| Some((unsigned.strip_prefix(prefix)?, radix)))?;
    if digits.starts_with('+') {
        return None;
    }
    let number = i128::from(u64::from_str_radix(digits, radix).ok()?);
    Some(if text.starts_with('-') { -number } else { number }.to_string())
}

fn float(text: &str) -> Option<String> {
    let number: f64 = text.parse().ok().filter(|number: &f64| number.is_finite())?;
    let scientific = format!("{number:e}");
    let (digits, exponent) = scientific.split_once('e')?;
    let exponent: i32 = exponent.parse().ok()?;
    if (-4..6).contains(&exponent) {
        return Some(number.to_string());
    }
    Some(format!("{digits}e{exponent:+03}"))
}

fn time(text: &str) -> Option<String> {
    const TIME: &str = concat!(
        r"\A([0-9]{4})-(0?[1-9]|1[0-2])-(0?[1-9]|[12][0-9]|3[01])",
        r"(?:[Tt]([0-9:]{8})(?:Z|([+-][0-9]{2}:[0-9]{2}))| ([0-9:]{8}))?\z",
    );
    if text.as_bytes().get(4) != Some(&b'-') {
        return None;
    }
    let found = regex(TIME).captures(text)?;
    let clock = found.get(4).or(found.get(6)).map_or("00:00:00", |it| it.as_str());
    let offset = found.get(5).map_or("+0000".to_owned(), |it| it.as_str().replace(':', ""));
    let zone = if offset == "+0000" { "UTC" } else { &offset };
    Some(format!("{}-{:0>2}-{:0>2} {clock} {offset} {zone}", &found[1], &found[2], &found[3]))
}
