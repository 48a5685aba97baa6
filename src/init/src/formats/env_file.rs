//! Finds and reads env files, with the quotes, escapes and references that Compose knows.

use indexmap::IndexMap;

use super::{
    Malformed, Place, Why,
    interpolation::{Expander, Lack, Values, Variables},
};
use crate::{project::Project, text::regex};

/// Maximum number of variables in one file.
const ENTRIES_MAX: usize = 2000;
/// The endings with which projects name the template of a file that git ignores.
const TEMPLATE_ENDINGS: [&str; 7] =
    [".example", ".sample", "-sample", "-example", ".template", ".dist", "_example"];
/// The other names that templates of `.env` have.
const TEMPLATE_NAMES: [&str; 8] = [
    "example.env",
    "sample.env",
    ".example.env",
    ".sample.env",
    "env.example",
    "env.sample",
    ".env.local.example",
    ".env.production.example",
];

/// The variables in `text`, which is the content of the env file `name`, in its order.
///
/// # Errors
/// A line that Compose would refuse, or that refers to a variable which the file does not set.
/// Compose would leave that reference empty, and so cut a password with a `$` short.
pub fn parse(name: &str, text: &str) -> Result<Vec<(String, String)>, Malformed> {
    struct Complete;

    impl Values for Complete {
        fn stand_in(&mut self, _name: &str, lack: Lack) -> Option<String> {
            (lack == Lack::Empty).then(String::new)
        }
    }

    let file = EnvText { path: name.to_owned(), text: text.to_owned(), is_private: true };
    file.variables(&mut Complete)
}

/// An env file that is not parsed yet.
#[derive(Debug, Default, Clone)]
pub struct EnvText {
    path: String,
    text: String,
    /// Whether git ignores the file. Then any of its values may be a secret.
    pub is_private: bool,
}

/// How the values of a file are written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Syntax {
    Usual,
    /// All that follows `=` is the value.
    Raw,
}

/// A variable of a file.
struct Statement<'t> {
    name: &'t str,
    /// A text to expand. None takes the value from outside the file.
    template: Option<String>,
}

impl EnvText {
    /// Reads `path` if it is committed, or else its template, or else the ignored file itself.
    pub fn find(project: &Project<'_>, path: &str) -> Option<Self> {
        let mut candidates = vec![path.to_owned()];
        candidates.extend(TEMPLATE_ENDINGS.map(|ending| format!("{path}{ending}")));
        if let Some(folder) = path.strip_suffix(".env") {
            candidates.extend(TEMPLATE_NAMES.map(|name| format!("{folder}{name}")));
        }
        let public = candidates.into_iter().find(|candidate| project.has(candidate));
        Self::read(project, public.as_deref().unwrap_or(path))
    }

    /// Reads `path` itself, even if git ignores it.
    pub fn read(project: &Project<'_>, path: &str) -> Option<Self> {
        let text = project.read_ignored(path)?;
        Some(Self { path: project.locate(path)?, text, is_private: !project.has(path) })
    }

    /// The file's variables, in its order.
    pub fn variables(&self, values: &mut dyn Values) -> Result<Vec<(String, String)>, Malformed> {
        let mut expander = Expander::new(values);
        let assigned = self.assign(&mut expander, Syntax::Usual, &[], &mut Variables::new())?;
        Ok(assigned.into_iter().collect())
    }

    /// Adds the file's variables to `own`, and returns them. References look in `outer` first.
    pub(super) fn assign(
        &self,
        expander: &mut Expander<'_>,
        syntax: Syntax,
        outer: &[&Variables],
        own: &mut Variables,
    ) -> Result<IndexMap<String, String>, Malformed> {
        let start = Place::start_of(&self.path);
        let refuse = |rest: &str, why: Why| {
            let before = &self.text[..self.text.len() - rest.len()];
            start.at_line(before.matches('\n').count() + 1).refuse(why)
        };
        expander.budget.spend(self.text.len()).map_err(|why| start.refuse(why))?;

        let mut assigned = IndexMap::new();
        let mut text = skip_comments(self.text.trim_start_matches('\u{feff}'));
        while !text.is_empty() {
            if assigned.len() >= ENTRIES_MAX {
                return Err(refuse(text, "the file has too many variables"));
            }
            let (statement, rest) =
                split_statement(text, syntax).map_err(|why| refuse(text, why))?;
            let value =
                self.value_of(&statement, expander, outer, own).map_err(|why| refuse(text, why))?;
            if let Some(value) = value {
                own.insert(statement.name.to_owned(), value.clone());
                assigned.insert(statement.name.to_owned(), value);
            }
            text = skip_comments(rest);
        }
        Ok(assigned)
    }

    fn value_of(
        &self,
        statement: &Statement<'_>,
        expander: &mut Expander<'_>,
        outer: &[&Variables],
        own: &Variables,
    ) -> Result<Option<String>, Why> {
        let Some(template) = &statement.template else {
            let inherited = outer.iter().find_map(|scope| scope.get(statement.name));
            expander.budget.spend(inherited.map_or(0, String::len))?;
            return Ok(inherited.cloned());
        };
        let expanded = expander.expand(template, &[outer, &[own]].concat())?;
        expander.adopt(statement.name, &expanded.text, self.is_private).map(Some)
    }
}

fn skip_comments(mut text: &str) -> &str {
    loop {
        text = text.trim_start();
        if !text.starts_with('#') {
            return text;
        }
        text = split_line(text).1;
    }
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

fn is_blank(c: char) -> bool {
    c.is_whitespace() && c != '\n'
}

fn split_statement(text: &str, syntax: Syntax) -> Result<(Statement<'_>, &str), Why> {
    if syntax == Syntax::Raw {
        let (line, rest) = split_line(text);
        let line = line.trim_end_matches('\r');
        let name = line.split('=').next().unwrap_or(line);
        let template = line.split_once('=').map(|(_, value)| value.replace('$', "$$"));
        return Ok((Statement { name, template }, rest));
    }

    let exported = text.strip_prefix("export").filter(|rest| rest.starts_with(is_blank));
    let text = exported.unwrap_or(text);
    let (name, rest) = text.split_at(text.find(['=', ':', '\n']).unwrap_or(text.len()));
    let name = name.trim();
    if !name.chars().all(|c| c.is_alphanumeric() || "_.-[]".contains(c)) {
        return Err("write NAME=VALUE, with a name of letters, digits and `_`");
    }
    let Some(value) = rest.strip_prefix(['=', ':']) else {
        return Ok((Statement { name, template: None }, rest));
    };
    let (template, rest) = split_value(value.trim_start_matches(is_blank))?;
    Ok((Statement { name, template: Some(template) }, rest))
}

/// Splits `text` into the template of a value and the rest.
fn split_value(text: &str) -> Result<(String, &str), Why> {
    if let Some(quoted) = text.strip_prefix('\'') {
        let (value, rest) = split_quoted(quoted, '\'')?;
        return Ok((value.replace('$', "$$"), rest));
    }
    if let Some(quoted) = text.strip_prefix('"') {
        let (value, rest) = split_quoted(quoted, '"')?;
        return Ok((unescape(&value), rest));
    }
    let (line, rest) = split_line(text);
    let value = line.split(" #").next().unwrap_or(line);
    Ok((value.trim_end().to_owned(), rest))
}

/// Splits `text` at the closing `quote`. Only the backslash before a quote is removed.
fn split_quoted(text: &str, quote: char) -> Result<(String, &str), Why> {
    let mut value = String::new();
    let mut rest = text.chars();
    while let Some(c) = rest.next() {
        if c == quote {
            return Ok((value, rest.as_str()));
        }
        let escaped = if c == '\\' { rest.next() } else { None };
        if escaped != Some(quote) {
            value.push(c);
        }
        value.extend(escaped);
    }
    Err("its quote is never closed")
}

/// Replaces the escapes that double quotes allow. Any other backslash stays.
fn unescape(text: &str) -> String {
    let replace = |found: &regex::Captures<'_>| match &found[1] {
        "a" => "\x07".to_owned(),
        "b" => "\x08".to_owned(),
        "f" => "\x0c".to_owned(),
        "n" => "\n".to_owned(),
        "r" => "\r".to_owned(),
        "t" => "\t".to_owned(),
        "v" => "\x0b".to_owned(),
        "$" => "$$".to_owned(),
        "\\" => "\\".to_owned(),
        octal => match u8::from_str_radix(octal, 8) {
            Ok(code) if octal.len() == 4 => char::from(code).to_string(),
            _ => format!("\\{}", &octal[1..]),
        },
    };
    regex(r"\\([abfnrtv$\\]|0[0-9]{0,3})").replace_all(text, replace).into_owned()
}
