//! Adds settings to a role's configuration file. A value that the file already has is never
//! changed, and comments stay. This module does no I/O.

use std::{collections::BTreeSet, net::SocketAddr, path::PathBuf};

use toml::{Table, Value};

use super::files;
use crate::{
    config,
    failure::{Failure, Result},
    roles::default_data_dir,
};
use swell_values::principal::Role;

/// A value that a role should have in its file.
#[derive(Debug, Clone, PartialEq)]
pub struct Setting {
    /// The key. `TABLE.KEY` names a key in a table.
    key: &'static str,
    value: Value,
    /// What demands this very value, such as a flag. Otherwise the file's own value wins.
    demanded_by: Option<&'static str>,
}

impl Setting {
    /// A value for a file that has none.
    pub fn new(key: &'static str, value: impl Into<Value>) -> Self {
        Self { key, value: value.into(), demanded_by: None }
    }

    /// Makes another value in the file an error, if `is_demanded`. The error names `source`.
    pub fn demanded_by(self, source: &'static str, is_demanded: bool) -> Self {
        Self { demanded_by: is_demanded.then_some(source), ..self }
    }

    fn line(&self) -> String {
        format!("{} = {}", self.key.rsplit('.').next().unwrap_or_default(), self.value)
    }
}

/// A role's configuration file.
#[derive(Debug, Clone, PartialEq)]
pub struct SettingsFile {
    pub role: Role,
    pub text: String,
    table: Table,
}

impl SettingsFile {
    /// Parses the file's text, or the shipped file if the machine has none.
    pub fn parse(role: Role, text: Option<String>) -> Result<Self> {
        let text = text.unwrap_or_else(|| files::shipped_settings(role).to_owned());
        let table = config::table(&files::settings_path(role), &text)?;
        Ok(Self { role, text, table })
    }

    /// The path of the file.
    pub fn path(&self) -> PathBuf {
        files::settings_path(self.role)
    }

    /// Whether it sets nothing, as the shipped file.
    pub fn is_blank(&self) -> bool {
        self.table.is_empty()
    }

    /// The value of `key`, which may be `TABLE.KEY`.
    pub fn get(&self, key: &str) -> Option<&Value> {
        match key.split_once('.') {
            Some((table, key)) => self.table.get(table)?.get(key),
            None => self.table.get(key),
        }
    }

    /// The value of `key`, if it is a string that parses.
    pub fn parsed<T: std::str::FromStr>(&self, key: &str) -> Option<T> {
        self.get(key)?.as_str()?.parse().ok()
    }

    /// The value of `key` as the arguments of its flag, such as `NAME=VALUE` for each label.
    pub fn words(&self, key: &str) -> BTreeSet<String> {
        self.get(key).map(words).unwrap_or_default()
    }

    /// The role's data directory.
    pub fn data(&self) -> PathBuf {
        self.parsed("data").unwrap_or_else(|| default_data_dir(self.role.name()))
    }

    /// The addresses that `key` lists.
    pub fn addresses(&self, key: &str) -> Vec<SocketAddr> {
        self.words(key).iter().filter_map(|word| word.parse().ok()).collect()
    }

    /// Fails if the file lacks a demanded value. `hint` says what to do then.
    pub fn check(&self, settings: &[Setting], hint: &str) -> Result<()> {
        for setting in settings {
            let Some(source) = setting.demanded_by else { continue };
            if words(&setting.value).is_subset(&self.words(setting.key)) {
                continue;
            }
            let has = match self.get(setting.key) {
                Some(value) => format!("`{} = {value}`", setting.key),
                None => format!("no `{}`", setting.key),
            };
            let path = self.path();
            let detail =
                format!("{source} needs `{}`, but {} has {has}", setting.line(), path.display());
            return Err(Failure::usage(detail).hint(hint));
        }
        Ok(())
    }

    /// The file with those of `settings` whose keys it lacks.
    pub fn with(&self, settings: &[Setting]) -> Result<Self> {
        let mut file = self.clone();
        for setting in settings {
            if file.get(setting.key).is_none() {
                file = file.with_one(setting)?;
            }
        }
        Ok(file)
    }

    fn with_one(&self, setting: &Setting) -> Result<Self> {
        let edited = Self::parse(self.role, Some(insert(&self.text, setting))).ok();
        // A line can land in the wrong place if the file has an unusual layout.
        let is_right = |edited: &Self| {
            edited.get(setting.key) == Some(&setting.value)
                && self.table.keys().all(|key| edited.table.contains_key(key))
        };
        edited.filter(is_right).ok_or_else(|| {
            let hint = format!("set `{} = {}` there yourself", setting.key, setting.value);
            config::wrong(&self.path(), "found no place for a setting").hint(hint)
        })
    }
}

fn words(value: &Value) -> BTreeSet<String> {
    let word = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    match value {
        Value::Array(items) => items.iter().map(word).collect(),
        Value::Table(pairs) => {
            pairs.iter().map(|(name, value)| format!("{name}={}", word(value))).collect()
        }
        other => [word(other)].into(),
    }
}

/// Puts a setting in place of its commented example, or else at the beginning of its table.
fn insert(text: &str, setting: &Setting) -> String {
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    let (start, key) = match setting.key.split_once('.') {
        Some((table, key)) => (open_table(&mut lines, table), key),
        None => (0, setting.key),
    };

    let example = format!("#{key} =");
    let is_header = |line: &str| line.trim_start_matches([' ', '#']).starts_with('[');
    let mut table = lines.iter().skip(start).take_while(|line| !is_header(line));
    match table.position(|line| line.starts_with(&example)) {
        Some(offset) => lines[start + offset] = setting.line(),
        None => lines.insert(start, setting.line()),
    }
    lines.join("\n") + "\n"
}

/// Makes sure that `lines` have the header of `table`, and returns the index of the line after it.
fn open_table(lines: &mut Vec<String>, table: &str) -> usize {
    let header = format!("[{table}]");
    if let Some(at) = lines.iter().position(|line| *line == header) {
        return at + 1;
    }
    match lines.iter().position(|line| line.strip_prefix('#') == Some(header.as_str())) {
        Some(at) => {
            lines[at] = header;
            at + 1
        }
        None => {
            lines.push(header);
            lines.len()
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn file(text: &str) -> SettingsFile {
        SettingsFile::parse(Role::Runner, Some(text.to_owned())).unwrap()
    }

    #[test]
    fn setting_replaces_its_example_and_leaves_everything_else() {
        let text = "# About.\n#name = \"x\"\ncpu = 2 # mine\n#[network]\n#ca_file = \"a\"\n#[git]\n#ca_file = \"b\"\n";
        let settings = [
            Setting::new("name", "one"),
            Setting::new("cpu", 8),
            Setting::new("network.ca_file", "/ca"),
        ];
        assert_eq!(
            file(text).with(&settings).unwrap().text,
            "# About.\nname = \"one\"\ncpu = 2 # mine\n[network]\nca_file = \"/ca\"\n#[git]\n#ca_file = \"b\"\n"
        );
    }

    #[test]
    fn setting_never_lands_in_another_table_and_never_moves_a_key_into_one() {
        let edited = file("[git]\n#name = \"x\"").with(&[Setting::new("name", "one")]).unwrap();
        assert_eq!(edited.text, "name = \"one\"\n[git]\n#name = \"x\"\n");
        file("#[network]\ncpu = 2").with(&[Setting::new("network.ca_file", "/ca")]).unwrap_err();
    }
}
