//! Fills in `$NAME` and `${NAME}`, with the operators `-`, `+` and `?`.

use std::collections::BTreeMap;

use super::{Budget, Why};
use crate::secrets::has_secrets;

/// Maximum depth of variables within defaults.
const DEPTH_MAX: usize = 16;
/// What it costs to ask [`Values`], in bytes. Recognizing a secret takes many patterns.
const QUESTION_BYTES: usize = 512;
const INVALID: Why = "`${` begins no valid variable; write `$${` for the text itself";

/// Values by name.
pub type Variables = BTreeMap<String, String>;

/// How a variable lacks a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lack {
    Empty,
    Unset,
    /// The reference demands a value, with `?`.
    Required,
}

/// Decides what becomes of the values of variables.
pub trait Values {
    /// The text to use for a variable's value, or for its default. `is_private` says that the value
    /// is from a file that git ignores.
    fn adopt(&mut self, _name: &str, value: &str, _is_private: bool) -> String {
        value.to_owned()
    }

    /// The text to use for a variable without a value. None makes that an error.
    fn stand_in(&mut self, _name: &str, _lack: Lack) -> Option<String> {
        Some(String::new())
    }
}

/// Leaves all values as they are written.
pub struct AsWritten;

impl Values for AsWritten {}

/// A text whose variables are filled in.
#[derive(Default)]
pub(super) struct Expanded {
    pub text: String,
    /// Whether one of them was missing or concealed.
    pub is_open: bool,
}

/// Expands the texts of one reading.
pub(super) struct Expander<'e> {
    values: &'e mut dyn Values,
    pub budget: Budget,
}

/// What stands between `${` and `}`.
struct Reference<'t> {
    name: &'t str,
    operator: Option<char>,
    /// Whether a colon makes the operator take an empty variable for an unset one.
    has_colon: bool,
    operand: &'t str,
}

impl<'e> Expander<'e> {
    pub fn new(values: &'e mut dyn Values) -> Self {
        Self { values, budget: Budget::default() }
    }

    /// Fills in the variables of `text`. The first of `scopes` that has a name gives its value.
    pub fn expand(&mut self, text: &str, scopes: &[&Variables]) -> Result<Expanded, Why> {
        self.expand_nested(text, scopes, 0)
    }

    /// See [`Values::adopt`].
    pub fn adopt(&mut self, name: &str, value: &str, is_private: bool) -> Result<String, Why> {
        self.budget.spend(QUESTION_BYTES)?;
        Ok(self.values.adopt(name, value, is_private))
    }

    fn expand_nested(
        &mut self,
        mut text: &str,
        scopes: &[&Variables],
        depth: usize,
    ) -> Result<Expanded, Why> {
        if depth > DEPTH_MAX {
            return Err("its variables are nested too deeply");
        }
        let mut expanded = Expanded::default();
        while let Some((before, after)) = text.split_once('$') {
            expanded.text += before;
            let Some((reference, rest)) = split_reference(after)? else {
                expanded.text.push('$');
                text = after.strip_prefix('$').unwrap_or(after);
                continue;
            };
            let value = self.resolve(&reference, scopes, depth)?;
            self.budget.spend(value.text.len())?;
            expanded.is_open |= value.is_open || has_secrets(&value.text);
            expanded.text += &value.text;
            text = rest;
        }
        expanded.text += text;
        Ok(expanded)
    }

    fn resolve(
        &mut self,
        reference: &Reference<'_>,
        scopes: &[&Variables],
        depth: usize,
    ) -> Result<Expanded, Why> {
        let Reference { name, operator, has_colon, operand } = *reference;
        let value = scopes.iter().find_map(|scope| scope.get(name));
        let is_set = value.is_some_and(|value| !(has_colon && value.is_empty()));
        let lack = match (operator, value) {
            (Some('+'), _) if is_set => return self.expand_nested(operand, scopes, depth + 1),
            (Some('+'), _) => return Ok(Expanded::default()),
            (Some('-'), _) if !is_set => {
                let default = self.expand_nested(operand, scopes, depth + 1)?;
                let text = self.adopt(name, &default.text, false)?;
                return Ok(Expanded { is_open: default.is_open || text.is_empty(), text });
            }
            (Some('?'), _) if !is_set => Lack::Required,
            (_, None) => Lack::Unset,
            (_, Some(value)) if value.is_empty() => Lack::Empty,
            (_, Some(value)) => return Ok(Expanded { text: value.clone(), is_open: false }),
        };
        self.budget.spend(QUESTION_BYTES)?;
        let why = "it refers to a variable that has no value; in single quotes, `$` is itself";
        Ok(Expanded { text: self.values.stand_in(name, lack).ok_or(why)?, is_open: true })
    }
}

/// Splits the text after a `$` into a reference and the rest. None if the `$` stands for itself.
fn split_reference(text: &str) -> Result<Option<(Reference<'_>, &str)>, Why> {
    let Some(braced) = text.strip_prefix('{') else {
        let (name, rest) = split_name(text);
        let reference = Reference { name, operator: None, has_colon: false, operand: "" };
        return Ok(if name.is_empty() { None } else { Some((reference, rest)) });
    };
    let end = closing_brace(braced).ok_or(INVALID)?;
    let (name, tail) = split_name(&braced[..end]);
    let has_colon = tail.starts_with(':');
    let mut operand = tail[usize::from(has_colon)..].chars();
    let operator = operand.next();
    if name.is_empty() || !(tail.is_empty() || matches!(operator, Some('-' | '+' | '?'))) {
        return Err(INVALID);
    }
    let reference = Reference { name, operator, has_colon, operand: operand.as_str() };
    Ok(Some((reference, &braced[end + 1..])))
}

fn split_name(text: &str) -> (&str, &str) {
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        return ("", text);
    }
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    text.split_at(end.unwrap_or(text.len()))
}

/// The brace that balances an opening one before `text`, or else the last one of the line.
fn closing_brace(text: &str) -> Option<usize> {
    let mut open = 1;
    let mut last = None;
    for (index, byte) in text.bytes().enumerate().take_while(|(_, byte)| *byte != b'\n') {
        match byte {
            b'{' => open += 1,
            b'}' if open == 1 => return Some(index),
            b'}' => {
                open -= 1;
                last = Some(index);
            }
            _ => {}
        }
    }
    last
}
