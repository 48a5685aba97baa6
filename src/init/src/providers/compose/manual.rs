//! Finds the migration that a project tells people to run by hand, in its README or its Makefile.

use super::entry::Entry;
use crate::{
    draft::{Draft, Service},
    project::Project,
    text::{capture, literal, matches, quote, regex, shell},
};

/// A command that only applies pending migrations, so that every deploy may run it.
const APPLIES: &str = concat!(
    r"\A[\w./ -]*(manage\.py migrate|artisan migrate|db:migrate|db:prepare|db upgrade|",
    r"upgrade head|migrate deploy|ecto\.migrate)( --no-?input| --force)?\z",
);
/// The subcommands of an entry point that create tables.
const CREATES: &str = r"\A(create|init)[_-]?(db|tables)\z";
/// Maximum number of commands that are looked at.
const COMMANDS_MAX: usize = 32;

/// The task with which people are told to migrate the database of `entry`.
pub fn migration(project: &Project<'_>, entry: &Entry<'_>) -> Option<Service> {
    let name = regex::escape(entry.name);
    let call = format!(r"docker[ -]compose(?: -f \S+)* (run|exec)(?: --?[\w-]+)* {name} (.*\S)");
    let text = project.read_all(&["README.md", "Makefile"]);
    for found in regex(&call).captures_iter(&text).take(COMMANDS_MAX) {
        let line = found[2].trim_end_matches('`');
        let task = Service::named("migrate");
        if !matches(APPLIES, line) {
            let Some(code) = harmless_creation(project, entry, line) else { continue };
            if let Some(command) = with_upgrade(project, entry, line, &code) {
                return Some(Service { command, ..task });
            }
        }
        let mut words = Vec::from_iter(line.split_whitespace().map(literal));
        // Laravel would ask whether production is really meant.
        words.extend(line.ends_with("artisan migrate").then(|| "--force".to_owned()));
        // Only `run` passes its words to the entry point.
        return Some(match &found[1] {
            "run" => Service { args: words, ..task },
            _ => Service { command: words, ..task },
        });
    }
    None
}

/// Tells the user where `task` comes from, and what it leaves undone.
pub fn note(task: &Service) -> String {
    let origin = "task.migrate follows what the README or the Makefile runs by hand";
    if matches(CREATES, &task.command_line()) {
        format!("{origin}. It only creates tables: add the command that applies later migrations")
    } else {
        origin.to_owned()
    }
}

/// Says so if `task` shows that the service `name` is Django in a ready image, whose settings
/// cannot be read.
pub fn check_ready_django(draft: &mut Draft, name: &str, task: &Service) {
    let is_unread = |it: &Service| {
        it.name == name && it.image.is_some() && !it.env.keys().any(|key| key.contains("DEBUG"))
    };
    if task.command_line().contains("manage.py") && draft.services.iter().any(is_unread) {
        draft.check(format!(
            "service.{name} is Django, and nothing turns its DEBUG off: set that, and the \
             variables that the image's manual asks for in production"
        ));
    }
}

/// A command that runs `line`, and then the migrations of Flask-Migrate. These begin at the right
/// place only if the `code` of `line` stamps the tables that it creates.
fn with_upgrade(
    project: &Project<'_>,
    entry: &Entry<'_>,
    line: &str,
    code: &str,
) -> Option<Vec<String>> {
    let image = entry.built.as_ref()?;
    if !code.contains("stamp()") || image.subcommand(project, "manage").is_none() {
        return None;
    }
    let words = image.summary.config.entrypoint.iter().map(|word| quote(word));
    let start = Vec::from_iter(words).join(" ");
    (!start.is_empty()).then(|| shell(&format!("{start} {line} && {start} manage db upgrade")))
}

/// The code of `line`, if that is a subcommand of the entry point that creates missing tables.
/// Commands of such names often drop all tables first, so the code must show that it does not.
fn harmless_creation(project: &Project<'_>, entry: &Entry<'_>, line: &str) -> Option<String> {
    let body = || {
        let script = entry.built.as_ref()?.subcommand(project, line)?;
        let function = capture(r"manage\.py (?:\w+ )*(\w+)$", &script)?;
        let definition = format!(r"^def {function}\(\):\n((?:(?:[ \t].*)?\n)+)");
        Some(capture(&definition, &project.code(r"\.py$"))? + &script)
    };
    let is_harmless = |body: &String| {
        body.contains(".create_all(") && !matches("(?i)drop|delete|truncate|reset|remove", body)
    };
    matches(CREATES, line).then(body).flatten().filter(is_harmless)
}
