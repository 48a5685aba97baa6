//! Finds a project's variables in its `.env` files and its code, and gives them to a service.

use std::collections::BTreeSet;

use crate::{
    draft::{Draft, Service},
    formats::{
        Malformed,
        env_file::EnvText,
        interpolation::{AsWritten, Lack, Values},
    },
    project::Project,
    secrets::{Source, has_secrets, is_own_key, is_secret_name, is_switch, marker},
    text::{capture, captures, literal, matches},
};

/// The hosts at which gateways and `swell dev` reach a service that has no domain yet.
pub const OWN_HOSTS: [&str; 2] = ["${service}.${pipeline}.${environment}", ".localhost"];
/// The advice for a list of hosts.
const ADD_HOST: &str = "add the host name that your users will type";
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

/// The project's example of its variables.
#[derive(Debug, Default)]
pub struct EnvFile {
    /// In the file's order, and not concealed.
    pub entries: Vec<(String, String)>,
    text: EnvText,
}

impl EnvFile {
    /// Reads a committed `.env`, or its template. A private one describes only one machine.
    pub fn example_of(project: &Project<'_>) -> Result<Self, Malformed> {
        let text = EnvText::find(project, ".env").filter(|it| !it.is_private).unwrap_or_default();
        Ok(Self { entries: text.variables(&mut AsWritten)?, text })
    }

    /// The value that the file gives `name`.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.entries.iter().find(|(entry, _)| entry == name).map(|(_, value)| value.as_str())
    }

    /// The entries with concealed values for production, without those that `service` has.
    pub fn concealed(&self, draft: &mut Draft, service: &Service) -> Vec<(String, String)> {
        let mut values = ForProduction::new(draft);
        let names = self.entries.iter().map(|(name, _)| name.clone());
        values.overridden = names.filter(|name| service.has_variable(name)).collect();
        let mut entries = self.text.variables(&mut values).unwrap_or_default();
        entries.retain(|(name, _)| !service.has_variable(name));
        entries
    }
}

/// Conceals the values of variables as they are read, and asks for those that are missing.
pub struct ForProduction<'d> {
    draft: &'d mut Draft,
    /// The variables that get another value anyway, so that no change to them is worth a note.
    overridden: BTreeSet<String>,
    /// The variables that were referred to, and left empty.
    pub missing: BTreeSet<String>,
}

impl<'d> ForProduction<'d> {
    /// Adds its secrets and its notes to `draft`.
    pub fn new(draft: &'d mut Draft) -> Self {
        Self { draft, overridden: BTreeSet::new(), missing: BTreeSet::new() }
    }
}

impl Values for ForProduction<'_> {
    fn adopt(&mut self, name: &str, value: &str, is_private: bool) -> String {
        if self.overridden.contains(name) {
            return self.draft.secrets.conceal_variable(name, value);
        }
        let value = concealed(self.draft, name, value);
        let is_harmless = is_switch(&value) || matches(r"\A(\d{1,5}|production)\z", &value);
        if is_private && !is_harmless && !has_secrets(&value) {
            return marker(&self.draft.secrets.add_variable(name, &value));
        }
        value
    }

    fn stand_in(&mut self, name: &str, lack: Lack) -> Option<String> {
        let is_required = lack == Lack::Required;
        let is_for_a_store = matches("(DB|DATABASE|SQL|POSTGRES|MONGO|REDIS).*PASS", name);
        let secrets = &mut self.draft.secrets;
        Some(if name == "PWD" {
            ".".to_owned()
        } else if is_own_key(name) || is_secret_name(name) && (is_required || is_for_a_store) {
            marker(&secrets.add_variable(name, ""))
        } else if is_required {
            marker(&secrets.add(name, Source::User(format!("the value of {name}"))))
        } else {
            self.missing.insert(name.to_owned());
            String::new()
        })
    }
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

/// Gives `service` a variable of an example, unless it describes the developer's machine.
pub fn assign_example(draft: &mut Draft, service: &mut Service, name: &str, value: &str) {
    if !matches(NOT_OURS, name) || name == "PORT" && service.ports.is_empty() {
        assign(draft, service, name, value);
    }
}

/// Gives `service` a variable of the project, whose value is concealed already.
pub fn assign(draft: &mut Draft, service: &mut Service, name: &str, value: &str) {
    if !is_name(name) {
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

/// Whether a pipeline file allows a variable of this name.
pub fn is_name(name: &str) -> bool {
    matches(r"\A[A-Za-z_][A-Za-z0-9_]{0,127}\z", name)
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
