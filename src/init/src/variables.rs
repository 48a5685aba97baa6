//! Finds a project's variables in its `.env` files and its code, and gives them to a service.

use std::collections::BTreeSet;

use crate::{
    draft::{Draft, Service},
    project::Project,
    secrets::{is_own_key, is_secret_name, is_switch, marker, secrets_in},
    text::{capture, captures, literal, matches, regex},
};

/// The hosts at which gateways and `swell dev` reach a service that has no domain yet.
pub const OWN_HOSTS: [&str; 2] = ["${service}.${pipeline}.${environment}", ".localhost"];
/// The advice for a list of hosts.
const ADD_HOST: &str = "add the host name that your users will type";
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
/// The ways in which languages read a variable. The group is its name.
const READS: &str = concat!(
    r#"(?:\b(?:environ|ENV)(?:\.get|\.fetch)?|\b(?:[gG]et[eE]nv|LookupEnv|env::var)|[ (]config|"#,
    r#"\benv\w*(?:\.\w+)?)[(\[]\s*['"]([A-Z][A-Z0-9_]+)['"]|process\.env\.([A-Z][A-Z0-9_]+)"#,
);
/// The reads that fail if the variable is not set, and the fields of Pydantic's settings without a
/// default.
const REQUIRES: &str = concat!(
    r#"environ\[['"]([A-Z][A-Z0-9_]+)['"]\](?:[^ ]|$| [^=])|"#,
    r#"ENV\.fetch\(['"]([A-Z][A-Z0-9_]+)['"]\)\s*$|^    ([A-Z][A-Z0-9_]+): \w+$"#,
);
/// Variables that Groundswell, a shell or another platform sets, or that configure Docker itself.
const NOT_OURS: &str =
    "^(PORT|HOME|PATH|USER|PWD|CI|DYNO|HOSTNAME|(SWELL|COMPOSE|DOCKER|HEROKU|BUNDLE)_.*)$";

/// The variables of a `.env` file, in its order.
#[derive(Debug, Default)]
pub struct EnvFile {
    pub entries: Vec<(String, String)>,
    /// Whether git ignores the file. Then any of its values may be a secret.
    pub is_private: bool,
}

impl EnvFile {
    /// Reads `path` if it is committed, or else its template, or else the ignored file itself.
    pub fn find(project: &Project<'_>, path: &str) -> Option<Self> {
        let mut candidates = vec![path.to_owned()];
        candidates.extend(TEMPLATE_ENDINGS.map(|ending| format!("{path}{ending}")));
        if let Some(folder) = path.strip_suffix(".env") {
            candidates.extend(TEMPLATE_NAMES.map(|name| format!("{folder}{name}")));
        }

        let public = candidates.into_iter().find(|candidate| project.has(candidate));
        let is_private = public.is_none();
        let path = public.unwrap_or(path.to_owned());
        let entries = parse(&project.read_ignored(&path)?);
        Some(Self { entries, is_private })
    }

    /// The value that the file gives `name`.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.entries.iter().rfind(|(entry, _)| entry == name).map(|(_, value)| value.as_str())
    }

    /// The entries with concealed values for production. References to earlier ones are expanded.
    pub fn concealed(&self, draft: &mut Draft) -> Vec<(String, String)> {
        let mut entries: Vec<(String, String)> = Vec::new();
        let mut budget = EXPANDED_BYTES_MAX;
        for (name, value) in &self.entries {
            let earlier = |found: &regex::Captures<'_>| match entries
                .iter()
                .rfind(|(name, _)| *name == found[1])
            {
                Some((_, value)) if value.len() <= budget => {
                    budget -= value.len();
                    value.clone()
                }
                _ => found[0].to_owned(),
            };
            let value = regex(r"\$\{(\w+)\}").replace_all(value, earlier).into_owned();
            let mut value = concealed(draft, name, &value);
            let is_harmless = is_switch(&value) || matches(r"\A(\d{1,5}|production)\z", &value);
            if self.is_private && !is_harmless && secrets_in(&value).is_empty() {
                value = marker(&draft.secrets.add_variable(name, &value));
            }
            entries.push((name.clone(), value));
        }
        entries
    }
}

/// Maximum number of variables that are read from one file.
const ENTRIES_MAX: usize = 1000;
/// Maximum size of all references that one file expands, in bytes. Further ones stay as they are.
const EXPANDED_BYTES_MAX: usize = 256 << 10;

/// The variables in the text of a `.env` file, in its order.
pub fn parse(text: &str) -> Vec<(String, String)> {
    let line = r#"^[ \t]*(?:export +)?([A-Za-z_]\w*) *= *(?:"([^"]*)"|'([^']*)'|(.*))"#;
    let entry = |found: regex::Captures<'_>| {
        let bare = found.get(4).map(|it| it.as_str().split(" #").next().unwrap_or_default().trim());
        let quoted = found.get(2).or(found.get(3)).map(|it| it.as_str());
        let value = quoted.or(bare.filter(|it| !it.starts_with('#'))).unwrap_or_default();
        (found[1].to_owned(), value.to_owned())
    };
    regex(line).captures_iter(text).take(ENTRIES_MAX).map(entry).collect()
}

/// Conceals `value`, and turns off a switch for development.
pub fn concealed(draft: &mut Draft, name: &str, value: &str) -> String {
    let is_mode = matches("(^|_)(ENV|ENVIRONMENT)$", name);
    let is_debug = matches("(^|_)(DEBUG|RELOAD)$", name);
    let changed = match value {
        "development" | "dev" | "local" if is_mode => "production",
        "true" if is_debug => "false",
        "True" if is_debug => "False",
        "on" if is_debug => "off",
        "1" if is_debug => "0",
        "" if is_own_key(name) => return marker(&draft.secrets.add_variable(name, "")),
        _ => return draft.secrets.conceal_variable(name, value),
    };
    draft.check(format!("{name} is changed, because `{value}` is for development"));
    changed.to_owned()
}

/// Gives `service` a variable of the project, whose value is concealed already.
pub fn assign(draft: &mut Draft, service: &mut Service, name: &str, value: &str) {
    if matches(NOT_OURS, name) && !(name == "PORT" && service.ports.is_empty()) {
        return;
    }
    if !matches(r"\A[A-Za-z_][A-Za-z0-9_]{0,127}\z", name) {
        let why = "a name has only letters, digits and `_`";
        return draft.skip(format!("the variable `{name}` of {}: {why}", service.name));
    }

    if let Some(secret) = draft.secrets.holding(name, value) {
        service.set_secret(name, secret);
    } else if value.is_empty() {
        service.env.remove(name);
        draft.unset.insert(name.to_owned());
    } else if name.ends_with("ALLOWED_HOSTS") && value != "*" && !value.starts_with('[') {
        let separator = if value.contains(' ') && !value.contains(',') { " " } else { "," };
        allow_own_hosts(draft, service, name, &[&literal(value)], separator);
    } else {
        service.set(name, literal(value));
    }
}

/// Sets a variable that lists the hosts which an application accepts.
pub fn allow_own_hosts(
    draft: &mut Draft,
    service: &mut Service,
    name: &str,
    others: &[&str],
    separator: &str,
) {
    service.set(name, [&OWN_HOSTS, others].concat().join(separator));
    draft.check_code(format!("env.{name}: {ADD_HOST}"));
}

/// Adds `domain` to each list that [`allow_own_hosts`] has made.
pub fn allow_domain(draft: &mut Draft, domain: &str) {
    let domain = literal(&domain.replacen("*.", ".", 1));
    for list in draft.services.iter_mut().flat_map(|service| service.env.values_mut()) {
        let separator = list.strip_prefix(OWN_HOSTS[0]).and_then(|rest| rest.get(..1));
        if let Some(separator) = separator {
            *list = format!("{domain}{separator}{list}");
        }
    }
    draft.checks.retain(|check| !check.ends_with(ADD_HOST));
}

/// Whether the variable lists the hosts that an application accepts, and `host` is not among them.
pub fn lacks_host(name: &str, value: &str, host: &str) -> bool {
    let is_list = name.ends_with("ALLOWED_HOSTS") || value.contains(OWN_HOSTS[0]);
    let allows = |entry: &str| {
        entry == "*" || entry == host || entry.starts_with('.') && host.ends_with(entry)
    };
    is_list && !value.split([',', ' ', '"', '\'']).any(allows)
}

/// The variables that `code` reads.
pub fn read_by(code: &str) -> BTreeSet<String> {
    let fields = captures(r"^    ([A-Z][A-Z0-9_]+): ", settings_classes(code).as_str());
    let mut names: BTreeSet<String> = captures(READS, code).into_iter().chain(fields).collect();
    let unpacked = captures(r"\{([^{}]*)\} *= *process\.env\b", code).join(",");
    names.extend(captures(r"(?:^|,)\s*([A-Z][A-Z0-9_]+)\b", &unpacked));
    names.extend(keys_of_schemas(code));
    names.retain(|name| !matches(NOT_OURS, name) && name != "DJANGO_SETTINGS_MODULE");
    names
}

/// The variables that JavaScript reads through a schema or a table, and not one by one.
fn keys_of_schemas(code: &str) -> Vec<String> {
    if !matches(r"process\.env(\[[a-z]|\s*[,)])", code) {
        return Vec::new();
    }
    let key = r"^\s*([A-Z][A-Z0-9_]+): *";
    let mut names = captures(key, code);
    // Other keys in capitals may be mere constants.
    names.retain(|name| is_own_key(name));
    names.extend(captures(&format!(r"{key}(?:z|[jJ]oi|str|url|num|host)\b"), code));
    names
}

/// The first variable that `code` reads.
pub fn first_read_by(code: &str) -> Option<String> {
    capture(READS, code)
}

/// The bodies of the classes whose fields Pydantic fills from variables.
fn settings_classes(code: &str) -> String {
    captures(r"^class \w+\(BaseSettings\):\n((?:(?:[ \t].*)?\n)+)", code).concat()
}

/// Gives `service` the secrets that `code` needs, and reports the variables that remain unset.
pub fn complete(draft: &mut Draft, service: &mut Service, code: &str) {
    let required = captures(REQUIRES, code);
    for name in read_by(code) {
        let is_guarded =
            code.contains(&format!("{name}\" in ")) || code.contains(&format!("{name}' in "));
        let is_required = required.contains(&name) && !is_guarded;
        if service.has_variable(&name) {
            continue;
        } else if is_own_key(&name) || is_required && is_secret_name(&name) {
            service.set_secret(&name, draft.secrets.add_variable(&name, ""));
        } else if is_required {
            draft.check(format!("the code reads {name} without a default: add env.{name}"));
        } else {
            draft.unset.insert(name);
        }
    }
}

/// Asks the user to check the variables that still name the developer's machine.
pub fn check_local_addresses(draft: &mut Draft) {
    let variables = draft.services.iter().flat_map(|service| &service.env);
    let local = variables.filter(|(_, value)| {
        !value.contains(OWN_HOSTS[0]) && matches(r"\blocalhost\b|127\.0\.0\.1", value)
    });
    let names: BTreeSet<&str> = local.map(|(name, _)| name.as_str()).collect();
    if !names.is_empty() {
        let names = Vec::from_iter(names).join(", ");
        draft.check(format!(
            "these variables name localhost, which is the instance itself: {names}"
        ));
    }
}
