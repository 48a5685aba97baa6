//! Keeps the settings of a Compose file for development from reaching production unnoticed.

use crate::{
    draft::{Draft, Service},
    text::{captures, regex},
};

/// The settings with which PostgreSQL corrupts its files in a crash.
const CORRUPTS: &str = r"(?i)\b(fsync|full[_-]page[_-]writes)( *= *)(?:off|false|no|0)\b";
/// Options and variables that are right on a developer's machine, and a risk elsewhere.
const RISKY: &str = concat!(
    r"(?i)(?:^|[\s\x22'=])(?:--)?(",
    r"synchronous[_-]commit *= *(?:off|false|no|0)|",
    r"innodb[_-]flush[_-]log[_-]at[_-]trx[_-]commit=0|",
    r"skip[_-](?:innodb[_-]doublewrite|grant[_-]tables)|appendfsync no|no-sync|nojournal|",
    r"--(?:debug|inspect(?:-brk)?|dev|api\.insecure)(?:=true)?(?:$|[\s\x22'])|--inspect(?:-brk)?=|",
    r"debugpy|start-dev|dev_?server|\w*HOST_AUTH_METHOD=trust|\w*ALLOW_EMPTY\w*=(?:yes|true|1)|",
    r"(?:\w+_)?DEBUG=(?:yes|true|on|1|\*)$|XDEBUG_MODE=(?:debug|develop)|",
    r"\w*(?:SETTINGS\w*|_ENV|ENVIRONMENT|PROFILES?_ACTIVE|_MODE)=",
    r"(?:[a-z_.]+\.)?(?:dev|development|local|test|debug)$|",
    r"--settings[= ][a-z_.]+\.(?:dev|development|local|test)\b)",
);

/// Turns on what protects a database's files, and names the other settings for development.
pub fn review(draft: &mut Draft) {
    let mut notes = Vec::new();
    let tasks = draft.tasks.iter_mut().map(|task| &mut task.settings);
    for service in draft.accessories.iter_mut().chain(&mut draft.services).chain(tasks) {
        notes.extend(protect_files(service));
        notes.extend(risky_settings(service));
    }
    notes.into_iter().for_each(|note| draft.check(note));
}

fn protect_files(service: &mut Service) -> Vec<String> {
    let mut notes = Vec::new();
    for text in service.command.iter_mut().chain(&mut service.args).chain(service.env.values_mut())
    {
        for setting in captures(CORRUPTS, text) {
            let name = &service.name;
            notes.push(format!(
                "{name}: {setting} is turned on, because a crash would corrupt the data"
            ));
        }
        *text = regex(CORRUPTS).replace_all(text, "${1}${2}on").into_owned();
    }
    notes
}

fn risky_settings(service: &Service) -> Option<String> {
    let variables = service.env.iter().map(|(name, value)| format!("\n{name}={value}"));
    let text = service.command_line() + &String::from_iter(variables);
    let found = captures(RISKY, &text);
    let settings =
        Vec::from_iter(found.iter().map(|it| it.trim_end_matches(['=', ' ', '\n', '"', '\''])));
    if settings.is_empty() {
        return None;
    }
    Some(format!("{} HAS SETTINGS FOR DEVELOPMENT: {}", service.name, settings.join(", ")))
}
