//! Recognizes a Compose file for development, and keeps its settings from reaching production
//! unnoticed.

use super::{
    super::dockerfile::{self, DEVELOPS, Image},
    builds,
    choice::Choice,
    entry::Entry,
    mounts,
};
use crate::{
    declared::Declared,
    draft::{Draft, Service},
    listening,
    project::Project,
    stores::short_name,
    text::{captures, matches, regex},
};

/// Images that help a developer, and must not become public.
const TOOLS: &str = concat!(
    "^(adminer|pgadmin4?|phpmyadmin|mongo-express|redis-commander|redisinsight|mailhog|mailpit|",
    "maildev|mailcatcher|smtp4dev|watchtower|portainer(-ce)?|dozzle|flower|standalone-\\w+|",
    "jaeger|all-in-one|zipkin)$",
);
/// Commands that start such a tool in the application's own image.
const TOOL_COMMANDS: &str = r"\bcelery\b.* flower( -|$)|^(flower|rq-dashboard|jupyter)\b";
/// Images that contain a language, but no application.
const LANGUAGES: &str = "^(node|python|ruby|golang|php|rust|maven|gradle|composer|bun|openjdk)$";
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

/// Whether `entry` only helps a developer. Most such tools ask for no login.
pub fn is_tool(entry: &Entry<'_>) -> bool {
    matches(TOOLS, short_name(entry.base())) || matches(TOOL_COMMANDS, &entry.command_line())
}

/// Whether `entry` runs a developer's working copy in the image of its language.
pub fn runs_mounted_source(entry: &Entry<'_>) -> bool {
    let is_language = entry.image().is_some_and(|image| matches(LANGUAGES, short_name(image)));
    is_language && entry.mounts().iter().any(|mount| mount.is_bind)
}

/// Whether `entry` runs, in the working copy, a stage whose files another service's image copies.
pub fn rebuilds_assets(project: &Project<'_>, entry: &Entry<'_>, entries: &[Entry<'_>]) -> bool {
    let Some(image) = &entry.built else { return false };
    let Some(stage) = &image.build.target else { return false };
    let is_later = |other: &Image| {
        other.build.path == image.build.path && other.build.target != image.build.target
    };
    let servers = entries.iter().filter(|other| !other.ports.is_empty());
    entry.ports.is_empty()
        && image.text.contains(&format!("--from={stage} "))
        && mounts::mounts_source(project, entry)
        && servers.filter_map(|other| other.built.as_ref()).any(is_later)
}

/// Whether a variable with this value, or a command, is for development.
pub fn is_risky(text: &str) -> bool {
    matches(RISKY, text) || matches(CORRUPTS, text)
}

/// Why the project's other files describe production better than these `entries`, from which no
/// command for development is removed yet. Only Compose can describe several images, or a proxy.
pub fn why_it_yields(
    project: &Project<'_>,
    choice: &Choice<'_>,
    entries: &[Entry<'_>],
) -> Option<&'static str> {
    let is_application = |entry: &&Entry<'_>| entry.store().is_none() && !is_tool(entry);
    let applications = Vec::from_iter(entries.iter().filter(is_application));
    let own = Vec::from_iter(applications.iter().filter(|entry| entry.built.is_some()));
    let has_proxy = applications.iter().any(|it| super::proxies::is_proxy(project, it));
    if choice.is_for_production() || has_proxy {
        return None;
    }
    let Some(first) = own.first() else {
        let names = builds::own_names(project);
        let may_be_own = |it: &&Entry<'_>| {
            matches("app|web|server|api|backend|frontend", it.name)
                || names.iter().any(|name| name.contains(short_name(it.base())))
        };
        let is_foreign = dockerfile::has_own_code(project) && !applications.iter().any(may_be_own);
        return is_foreign.then_some("it runs only other programs");
    };
    let image = first.built.as_ref()?;
    if image.build.context != project.folder || !own.iter().all(|it| it.has_image_of(first)) {
        return None;
    }

    let is_mounted = own.iter().any(|entry| mounts::mounts_source(&choice.project, entry));
    let is_ready = image.has_command_for_production() || image.has_web_server();
    let has_settings = own.iter().any(|entry| is_risky(&entry.environment_lines()));
    let runs = |entry: &Entry<'_>| match entry.command_line() {
        line if line.is_empty() => image.command_line(),
        line => line,
    };
    if is_mounted && !image.copies_files() {
        Some("it is for development, and its image has no code")
    } else if own.iter().any(|entry| matches(DEVELOPS, &runs(entry)))
        || is_ready && is_mounted && has_settings
        || matches(r"(?i)[./-](dev|development|local)\b", &format!("/{}", image.build.path))
    {
        Some("it is for development")
    } else if is_ready && Declared::of(project).is_complete() {
        Some("another file describes production")
    } else {
        None
    }
}

/// Removes a command that replaces the image's server by one for development. The image's port
/// takes the place of that server's.
pub fn prefer_command_of_image(entry: &mut Entry<'_>, draft: &mut Draft) {
    let Some(image) = &entry.built else { return };
    let is_ready = image.has_command_for_production() || image.has_web_server();
    let has_other_stage = entry.keys["build"]["target"].text() != image.build.target.as_deref();
    let has_other_server = has_other_stage && entry.command_line().is_empty();
    if !is_ready || !matches(DEVELOPS, &entry.command_line()) && !has_other_server {
        return;
    }
    let Some(new) = image.port().or(image.has_web_server().then_some(80)) else { return };
    let Some(old) = listening::http_port(&entry.published_ports()) else { return };
    // If the file publishes the image's port as well, it has said who may reach that.
    if !entry.published_ports().contains(&new) {
        entry.ports.iter_mut().filter(|port| port.number == old).for_each(|port| port.number = new);
    }
    entry.ports.retain(|port| port.number == new);
    if has_other_server {
        return;
    }
    entry.command = None;
    entry.drops_entry_point = true;
    entry.keys["command"].mark();
    entry.keys["entrypoint"].mark();
    draft.skip(format!("{}.command: it is for development, so the image's own runs", entry.name));
}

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
