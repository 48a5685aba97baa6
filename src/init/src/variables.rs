//! Finds a project's variables in its `.env` files and its code, and gives them to a service.

use std::collections::BTreeSet;

use crate::{
    address,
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

/// The ways in which languages read a variable. The group is its name.
const READS: &str = concat!(
    r#"(?:\b(?:environ|ENV)(?:\.get|\.fetch)?|"#,
    r#"\b(?:[gG]et_?[eE]nv|fetch_env!?|LookupEnv|env::var)|"#,
    r#"[ (]config|"#,
    r#"\benv\w*(?:\.\w+)?)[(\[]\s*['"]([A-Z][A-Z0-9_]+)['"]|process\.env\.([A-Z][A-Z0-9_]+)"#,
);
/// The reads that fail if the variable is not set, and the fields of Pydantic's settings without a
/// default.
const REQUIRES: &str = concat!(
    r#"environ\[['"]([A-Z][A-Z0-9_]+)['"]\](?:[^ ]|$| [^=])|"#,
    r#"ENV\.fetch\(['"]([A-Z][A-Z0-9_]+)['"]\)\s*$|^    ([A-Z][A-Z0-9_]+): \w+$|"#,
    r#"fetch_env!\("([A-Z][A-Z0-9_]+)"|get_env\("([A-Z][A-Z0-9_]+)"\) *\|\|\s*raise|"#,
    r"^\s*([A-Z][A-Z0-9_]+): *z\.string\(\)(?:\.(?:min|url)\(\d*\))*,?$",
);
/// Secrets that protect the application's own data, so that it cannot do without them.
const PROTECTS: &str =
    "ENCRYPT|SALT|PEPPER|SIGNING|MASTER|ADMIN|(DB|DATABASE|SQL|POSTGRES|REDIS).*PASS";
/// Values with which an example stands in for an account that only the user has.
const MADE_UP: &str = r"(?i)\A(mock|fake|dummy|placeholder)[_-]|\Ayour[_-][\w-]*\z|x{6}";
/// The documents that tell people how to set up the project.
const GUIDES: &str = r"\A[^/]+\.md\z";
/// Those of them that are for its developers.
const FOR_DEVELOPERS: &str = "(?i)CONTRIB|CHANGE|DEVELOP|RELEASE|RELEASING|TEST";
/// Variables that Groundswell, a shell or another platform sets, or that configure Docker itself.
const NOT_OURS: &str =
    "^(PORT|HOME|PATH|USER|PWD|CI|DYNO|HOSTNAME|(SWELL|COMPOSE|DOCKER|HEROKU|BUNDLE)_.*)$";

/// Precedes the name of a variable in a note that holds only while that variable is not set.
pub const CHOOSES_SETTINGS: &str = "the settings choose their file by ";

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
        // This machine's address is not that of the deployment, whatever it is.
        if let Some(own) = address::stand_in(name, if is_private { "" } else { value }) {
            return own;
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
        } else if let Some(own) = address::stand_in(name, "") {
            own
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
    if let Some(changed) = for_production(name, value) {
        draft.check(format!("{name} is changed, because `{value}` is for development"));
        changed.to_owned()
    } else if value.is_empty() && is_own_key(name) {
        marker(&draft.secrets.add_variable(name, ""))
    } else {
        draft.secrets.conceal_variable(name, value)
    }
}

/// The value that replaces `value`, if that is a switch for development.
pub fn for_production(name: &str, value: &str) -> Option<&'static str> {
    let is_mode = matches("(^|_)(ENV|ENVIRONMENT)$", name);
    let is_debug = matches("(^|_)(DEBUG|RELOAD)$", name);
    Some(match value {
        "development" | "dev" | "local" if is_mode => "production",
        "true" if is_debug => "false",
        "True" if is_debug => "False",
        "on" if is_debug => "off",
        "1" if is_debug => "0",
        _ => return None,
    })
}

/// Gives `service` a variable of an example, unless it describes the developer's machine.
pub fn assign_example(draft: &mut Draft, service: &mut Service, name: &str, value: &str) {
    if matches(NOT_OURS, name) && !(name == "PORT" && service.ports.is_empty()) {
        return;
    }
    if matches(MADE_UP, value) && !has_secrets(value) && is_name(name) {
        service.set_secret(name, draft.secrets.add_variable(name, ""));
    } else {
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
        leave_unset(draft, service, name);
    } else {
        service.set(name, literal(value));
    }
}

/// Reports a variable without a value, unless its name says that it holds the site's address.
pub fn leave_unset(draft: &mut Draft, service: &mut Service, name: &str) {
    if let Some(own) = address::stand_in(name, "") {
        return service.set(name, own);
    }
    service.env.remove(name);
    draft.unset.insert(name.to_owned());
}

/// Lets those secrets of `service` stay empty that only an example names, and that `code` does not
/// insist on. `names` are the variables of the example.
pub fn make_optional(draft: &mut Draft, service: &Service, names: &[String], code: &str) {
    let required = captures(REQUIRES, code);
    for name in names.iter().filter(|name| !required.contains(name) && !matches(PROTECTS, name)) {
        if let Some(secret) = service.secrets.get(name) {
            draft.secrets.make_optional(secret);
        }
    }
}

/// Whether a pipeline file allows a variable of this name.
pub fn is_name(name: &str) -> bool {
    matches(r"\A[A-Za-z_][A-Za-z0-9_]{0,127}\z", name)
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

/// Removes the blocks of Python that run only if some variable is set.
fn without_optional_blocks(code: &str) -> String {
    let depth = |line: &str| line.len() - line.trim_start().len();
    let mut rest = String::new();
    let mut lines = code.lines().peekable();
    while let Some(line) = lines.next() {
        let mut head = line.to_owned();
        if line.trim() == "if (" {
            let is_part = |next: &&str| depth(next) > depth(line) || next.trim() == "):";
            while let Some(next) = lines.next_if(|next| !head.ends_with(':') && is_part(next)) {
                head += next;
            }
        }
        if head.contains(" in os.environ")
            && matches(r"\A\s*if .*:\z", &head)
            && !head.contains("not ")
        {
            let is_inside = |next: &&str| next.trim().is_empty() || depth(next) > depth(line);
            while lines.next_if(is_inside).is_some() {}
        }
        rest.extend([&head, "\n"]);
    }
    rest
}

/// Gives `service` the secrets that `code` needs, and reports the variables that remain unset.
/// Those that are `given` have a value from elsewhere.
pub fn complete(draft: &mut Draft, service: &mut Service, code: &str, given: &BTreeSet<String>) {
    let required = captures(REQUIRES, &without_optional_blocks(code));
    for name in read_by(code) {
        let is_guarded =
            code.contains(&format!("{name}\" in ")) || code.contains(&format!("{name}' in "));
        let is_required = required.contains(&name) && !is_guarded;
        if service.has_variable(&name) || given.contains(&name) {
            continue;
        } else if is_own_key(&name) || is_required && is_secret_name(&name) {
            service.set_secret(&name, draft.secrets.add_variable(&name, ""));
        } else if is_required && address::stand_in(&name, "").is_none() {
            draft.check(format!("the code reads {name} without a default: add env.{name}"));
        } else if !is_required && matches("^(BASE|PUBLIC)_URL$", &name) {
            // Bundlers mean a path by these.
            draft.unset.insert(name);
        } else {
            leave_unset(draft, service, &name);
        }
    }
}

/// Reports the variables of `code` and of its `example`, other than those that are `given`.
pub fn report_unset(draft: &mut Draft, example: &EnvFile, code: &str, given: &BTreeSet<String>) {
    // The others may be only for Compose itself.
    let is_read = |name: &String| code.contains(name) && !matches(NOT_OURS, name);
    let mut names = read_by(code);
    names.extend(example.entries.iter().map(|(name, _)| name.clone()).filter(is_read));
    draft.unset.extend(names.difference(given).cloned());
}

/// The variable that `note` asks for, if it has [`CHOOSES_SETTINGS`].
pub fn switch_in(note: &str) -> Option<String> {
    capture(&format!(r"{CHOOSES_SETTINGS}(\w+)"), note)
}

/// Drops the notes on switches that have a value. The others are not listed as optional.
pub fn settle_switches(draft: &mut Draft) {
    let is_set = |name: String| draft.services.iter().any(|it| it.has_variable(&name));
    draft.checks.retain(|note| !switch_in(note).is_some_and(is_set));
    for name in draft.checks.iter().filter_map(|note| switch_in(note)) {
        draft.unset.remove(&name);
    }
}

/// Names the secrets that the project's guides tell people to export. A library may read them, so
/// that the project's own code does not show them.
pub fn check_guides(project: &Project<'_>, draft: &mut Draft) {
    for guide in project.find(GUIDES).into_iter().filter(|it| !matches(FOR_DEVELOPERS, it)) {
        let exported = captures(r"^ *export ([A-Z][A-Z0-9_]{2,63})=", &project.read(guide));
        let mut names = BTreeSet::from_iter(exported);
        let is_set = |name: &str| draft.programs().any(|own| own.has_variable(name));
        names.retain(|it| is_secret_name(it) && !is_set(it) && !is_set(&format!("{it}_FILE")));
        if !names.is_empty() {
            let names = Vec::from_iter(names).join(", ");
            draft.check(format!(
                "{guide} asks for {names}, which nothing sets: use `swell launch --env-file`"
            ));
        }
    }
}
