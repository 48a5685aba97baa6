//! Recognizes secrets in a project's settings, and says how to set them.
//!
//! A text from the project is *concealed* before it is used: each secret in it is replaced by a
//! marker with the secret's name. The values stay in this module, which never returns them.

use std::collections::BTreeSet;

use crate::text::{captures, matches, name_from, quote, regex};

/// A marker is a secret's name between two characters of Unicode's private use area.
const MARKER: &str = "\u{E000}([a-z0-9_-]+)\u{E001}";
/// A password in a URL, a connection string or a command. The groups are its prefix and itself.
const PASSWORD_IN_TEXT: [&str; 3] = [
    r"(://[^/:@\s]*:)([^\s/]+)@",
    r#"(?i)(\w*(?:password|passwd|pwd|secret|token|api[_-]?key)=['"]?)([^\s;&'"]+)"#,
    r#"(?i)(--[\w-]*(?:password|pass|secret|token|key)[ =]['"]?)([^\s'"-][^\s'"]*)"#,
];

/// Where a secret's value comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// Any random text will do.
    Random,
    /// 32 random bytes, in the form that Laravel expects.
    LaravelKey,
    /// Only the user knows the value. The text says what it is.
    User(String),
    /// A file has the value.
    File(String),
    /// A concealed text, such as a URL with a password.
    Composed(String),
}

#[derive(Debug, Clone)]
struct Secret {
    name: String,
    source: Source,
    /// The value that the project gives it. Equal values of one password share a secret.
    value: String,
    is_password: bool,
    /// Whether the application runs without it.
    is_optional: bool,
}

/// The secrets that were found. Only those that a service uses are reported.
#[derive(Debug, Default, Clone)]
pub struct Secrets(Vec<Secret>);

/// Whether a variable of this name usually holds a secret.
pub fn is_secret_name(name: &str) -> bool {
    let name = name.to_ascii_uppercase();
    let is_secret = matches(
        "(PASS|PWD|_PW|TOKEN|KEYS?|SALT|PEPPER|DSN|CREDENTIALS?|_AUTH)$|PASSW|PASSPHRASE|SECRET",
        &name,
    );
    let describes_one = matches(
        "_(FILE|PATH|DIR|NAME|LENGTH|TTL|TIMEOUT|SECONDS|MINUTES|HOURS|DAYS|ENABLED)$|^(OLD)?PWD$",
        &name,
    );
    is_secret && !describes_one && !is_public_name(&name)
}

/// Whether a build copies the variable into the code that browsers get.
pub fn is_public_name(name: &str) -> bool {
    matches("^(NEXT_PUBLIC|NUXT_PUBLIC|PUBLIC|VITE|REACT_APP|VUE_APP|GATSBY)_", name)
}

/// Whether the variable is a key with which the application signs its own data.
pub fn is_own_key(name: &str) -> bool {
    let owner = "(APP|AUTH|BETTER_AUTH|COOKIE|CSRF|DJANGO|FLASK|JWT|NEXTAUTH|SESSION|TOKEN)";
    let others = "^(ACCESS|REFRESH)_TOKEN_SECRET$|_(COOKIE|SESSION)_SECRET$";
    matches(&format!("^({owner}_)?SECRET(_KEY(_BASE)?)?$|{others}"), name)
}

/// Whether `value` is a word such as `true`, which cannot be a secret.
pub fn is_switch(value: &str) -> bool {
    matches("(?i)^(true|false|yes|no|on|off|null|none|0|1|)$", value) && !value.contains('\n')
}

fn looks_random(value: &str) -> bool {
    let is_mixed = |run: &String| matches("[0-9].*[0-9]", run) && matches("[A-Za-z]", run);
    value.contains("PRIVATE KEY") || captures("([A-Za-z0-9+]{20,})", value).iter().any(is_mixed)
}

/// The marker of the secret `name`.
pub fn marker(name: &str) -> String {
    format!("\u{E000}{name}\u{E001}")
}

/// The names of the secrets in a concealed text.
pub fn secrets_in(text: &str) -> Vec<String> {
    captures(MARKER, text)
}

/// Whether a concealed text has a secret.
pub fn has_secrets(text: &str) -> bool {
    text.contains('\u{E000}')
}

/// Replaces each marker by what `replacement` makes of its secret's name.
pub fn replace_markers(text: &str, replacement: impl Fn(&str) -> String) -> String {
    regex(MARKER).replace_all(text, |found: &regex::Captures<'_>| replacement(&found[1])).into()
}

/// The name of a shell variable for the secret `name`. The prefix keeps a project from choosing a
/// variable that means something to the user's shell.
pub fn variable_for(name: &str) -> String {
    format!("SECRET_{}", name.to_ascii_uppercase().replace('-', "_"))
}

/// Removes the characters with which a project's own text could forge a marker.
pub fn without_markers(text: &str) -> String {
    text.replace(['\u{E000}', '\u{E001}'], "")
}

impl Secrets {
    /// Adds a secret, unless an equal one exists. Returns its name, which is like `wanted`.
    pub fn add(&mut self, wanted: &str, source: Source) -> String {
        self.insert(Secret {
            name: name_from(wanted),
            source,
            value: String::new(),
            is_password: false,
            is_optional: false,
        })
    }

    fn insert(&mut self, mut secret: Secret) -> String {
        let wanted = secret.name.clone();
        for number in 2.. {
            match self.0.iter().find(|other| other.name == secret.name) {
                None => break,
                Some(other) if other.source == secret.source && other.value == secret.value => {
                    return secret.name;
                }
                Some(_) => secret.name = format!("{wanted}_{number}"),
            }
        }
        let name = secret.name.clone();
        self.0.push(secret);
        name
    }

    /// Adds the secret for `variable`, which the project sets to `value`. Returns its name.
    pub fn add_variable(&mut self, variable: &str, value: &str) -> String {
        if is_own_key(variable) {
            return self.add(variable, Source::Random);
        }
        self.add_value(variable, value, Source::User(format!("the value of {variable}")))
    }

    fn add_value(&mut self, variable: &str, value: &str, source: Source) -> String {
        // A person's or a mail server's password equals a database's only as a placeholder.
        let is_password = matches("(?i)PASS|PWD", variable)
            && !matches("(?i)ADMIN|SUPERUSER|SMTP|MAIL", variable);
        let same = self.0.iter().find(|other| other.is_password && other.value == value);
        match same {
            Some(same) if is_password && !value.is_empty() => same.name.clone(),
            _ => self.insert(Secret {
                name: name_from(variable),
                source,
                value: value.to_owned(),
                is_password,
                is_optional: false,
            }),
        }
    }

    /// Replaces where the value of the secret `name` comes from.
    pub fn change_source(&mut self, name: &str, source: Source) {
        if let Some(secret) = self.0.iter_mut().find(|secret| secret.name == name) {
            secret.source = source;
        }
    }

    /// Records that the application runs without the secret `name`, if only the user knows that.
    pub fn make_optional(&mut self, name: &str) {
        if let Some(secret) = self.0.iter_mut().find(|secret| secret.name == name) {
            secret.is_optional = true;
        }
    }

    /// Whether the secret `name` may stay empty.
    pub fn is_optional(&self, name: &str) -> bool {
        let is_it = |it: &Secret| it.name == name && matches!(it.source, Source::User(_));
        self.0.iter().any(|secret| is_it(secret) && secret.is_optional)
    }

    /// The names of the composed secrets that contain `text`.
    pub fn composed_with(&self, text: &str) -> Vec<String> {
        let has_it =
            |it: &&Secret| matches!(&it.source, Source::Composed(all) if all.contains(text));
        self.0.iter().filter(has_it).map(|secret| secret.name.clone()).collect()
    }

    /// Conceals the value of a variable.
    pub fn conceal_variable(&mut self, name: &str, value: &str) -> String {
        if is_switch(value) || value.starts_with("/run/secrets/") {
            return value.to_owned();
        }
        if is_secret_name(name) && secrets_in(value).is_empty() && !value.contains("://") {
            return marker(&self.add_variable(name, value));
        }
        let concealed = self.conceal(name, value);
        let is_whole = is_secret_name(name) || looks_random(&concealed);
        if is_whole && secrets_in(&concealed).is_empty() {
            return marker(&self.add_variable(name, value));
        }
        concealed
    }

    /// Conceals the passwords in a URL, a connection string or a command. `place` names the
    /// variable or the service that has the text.
    pub fn conceal(&mut self, place: &str, text: &str) -> String {
        let mut text = text.to_owned();
        for pattern in PASSWORD_IN_TEXT {
            let replace = |found: &regex::Captures<'_>| {
                let value = &found[2];
                if value.starts_with(['$', '/']) || value.contains('\u{E000}') || is_switch(value) {
                    return found[0].to_owned();
                }
                let rest = &found[0][found[1].len() + value.len()..];
                let source = Source::User(format!("the password that the project has in {place}"));
                let name = self.add_value(&format!("{place}_password"), value, source);
                format!("{}{}{rest}", &found[1], marker(&name))
            };
            text = regex(pattern).replace_all(&text, replace).into_owned();
        }
        text
    }

    /// The secret that holds a concealed text. None if the text has no secrets.
    pub fn holding(&mut self, variable: &str, concealed: &str) -> Option<String> {
        let first = secrets_in(concealed).into_iter().next()?;
        if marker(&first) == concealed {
            return Some(first);
        }
        Some(self.add(variable, Source::Composed(concealed.to_owned())))
    }

    /// Where the value of the secret `name` comes from.
    pub fn source_of(&self, name: &str) -> Option<&Source> {
        self.0.iter().find(|secret| secret.name == name).map(|secret| &secret.source)
    }

    /// The secrets from which the secret `name` is composed.
    pub fn parts_of(&self, name: &str) -> Vec<String> {
        match self.source_of(name) {
            Some(Source::Composed(text)) => secrets_in(text),
            _ => Vec::new(),
        }
    }

    /// A value of the same form as that of the secret `name`, for a build that only loads settings.
    pub fn placeholder(&self, name: &str) -> String {
        const WORD: &str = "not-used-in-a-build";
        match self.source_of(name) {
            Some(Source::Composed(text)) if text.contains("://app:") => {
                replace_markers(text, |_| WORD.to_owned())
            }
            _ => WORD.to_owned(),
        }
    }

    /// The shell commands that set the secrets of the services and of the builds of `pipeline`.
    pub fn commands(
        &self,
        of_services: &BTreeSet<&String>,
        of_builds: &[String],
        pipeline: &str,
    ) -> Vec<String> {
        let parts: BTreeSet<String> =
            of_services.iter().flat_map(|name| self.parts_of(name)).collect();
        let mut assignments = Vec::new();
        let mut commands = Vec::new();
        for Secret { name, source, is_optional, .. } in &self.0 {
            let mut value = value_in_shell(source);
            let mut comment = match source {
                Source::User(what) if *is_optional => format!("  # optional: {what}"),
                Source::User(what) => format!("  # {what}"),
                _ => String::new(),
            };
            if parts.contains(name) {
                let variable = variable_for(name);
                assignments.push(format!("{variable}={value}{}", std::mem::take(&mut comment)));
                value = format!("\"${variable}\"");
            }

            let uses = match (of_services.contains(name), of_builds.contains(name)) {
                (true, true) => "--services --builds",
                (true, false) => "--services",
                (false, true) => "--builds",
                (false, false) => continue,
            };
            let set = format!("swell secret set {name} --pipeline {pipeline} {uses}");
            commands.push(match source {
                Source::File(path) => format!("{set} --file {}", quote(path)),
                _ => format!("echo {value} | {set}{comment}"),
            });
        }
        [assignments, commands].concat()
    }
}

/// A word for a shell that expands to the secret's value.
fn value_in_shell(source: &Source) -> String {
    match source {
        Source::Random => "$(openssl rand -hex 32)".to_owned(),
        Source::LaravelKey => "base64:$(openssl rand -base64 32)".to_owned(),
        Source::User(_) => "'VALUE'".to_owned(),
        Source::File(path) => format!("\"$(cat {})\"", quote(path)),
        Source::Composed(text) => double_quoted(text),
    }
}

/// Quotes a concealed text for a shell, which takes each secret from its variable.
pub fn double_quoted(concealed: &str) -> String {
    let escaped = regex(r#"["$`\\]"#).replace_all(concealed, r"\$0").replace('!', r#""'!'""#);
    format!("\"{}\"", replace_markers(&escaped, |name| format!("${{{}}}", variable_for(name))))
}
