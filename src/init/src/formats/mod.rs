//! Reads Compose files and env files as Compose does. It knows nothing of pipeline files.

pub mod compose;
pub mod env_file;
pub mod interpolation;
pub mod node;
mod yaml;

use std::sync::Arc;

use crate::text::printable;

/// Maximum size of all that one reading reads, copies and expands, in bytes.
const BUDGET_BYTES: usize = 8 << 20;

/// Why a value is refused. It is a fixed text, because a quotation could contain a password.
type Why = &'static str;

/// A file that Compose would refuse, or that exceeds a limit.
#[derive(Debug, Clone, thiserror::Error)]
#[error("failed to read line {line} of {file}: {why}")]
pub struct Malformed {
    file: String,
    line: usize,
    why: Why,
}

/// Reads the file `name`, which is in YAML, JSON or TOML, so that its values can be accounted for.
pub fn read_data(name: &str, text: &str) -> Result<node::Node, Malformed> {
    let start = Place::start_of(name);
    let refuse = |before: &str, why| start.at_line(before.matches('\n').count() + 1).refuse(why);
    // JSON is YAML too, once it is written without tabs and unusual escapes.
    let text = if name.ends_with(".toml") {
        let value: serde_json::Value = toml::from_str(text).map_err(|error| {
            let before = error.span().and_then(|span| text.get(..span.start));
            refuse(before.unwrap_or_default(), "it is not valid TOML")
        })?;
        format!("{value:#}")
    } else if name.ends_with(".json") {
        let value: serde_json::Value = serde_json::from_str(text)
            .map_err(|error| start.at_line(error.line()).refuse("it is not valid JSON"))?;
        format!("{value:#}")
    } else {
        text.to_owned()
    };
    let documents = yaml::parse(&text, &start, &mut Budget::default())?;
    Ok(documents.into_iter().next().unwrap_or_default())
}

/// A line of a file.
#[derive(Debug, Clone, Default)]
pub struct Place {
    file: Option<Arc<str>>,
    line: usize,
}

impl Place {
    /// The first line of `file`.
    pub fn start_of(file: &str) -> Self {
        Self { file: Some(file.into()), line: 1 }
    }

    fn at_line(&self, line: usize) -> Self {
        Self { file: self.file.clone(), line }
    }

    fn refuse(&self, why: Why) -> Malformed {
        let file = printable(self.file.as_deref().unwrap_or_default());
        Malformed { file, line: self.line, why }
    }
}

/// How many more bytes a reading may take. Aliases, variables, ranges and references to other
/// files all multiply their input, so they share one limit.
struct Budget(usize);

impl Default for Budget {
    fn default() -> Self {
        Self(BUDGET_BYTES)
    }
}

impl Budget {
    fn spend(&mut self, bytes: usize) -> Result<(), Why> {
        self.0 = self.0.checked_sub(bytes).ok_or("it expands to too much text")?;
        Ok(())
    }
}
