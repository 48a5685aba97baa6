//! Converts a Compose file into services, accessories and tasks. This file decides what each
//! service of it becomes, `exposure` whether it is public, and `convert` translates its keys.
//!
//! Each step marks the values that it has converted, or explained in a note. The last step reports
//! all the others, so a key or a value that no step knows cannot be lost in silence.

mod choice;
mod convert;
mod development;
mod entry;
mod exposure;
mod forwarding;
mod habits;
mod proxies;

use std::collections::BTreeSet;

pub(super) use self::exposure::hide_all;
use self::{
    choice::Choice,
    convert::Converter,
    entry::{Entry, Reach},
    exposure::Layout,
    proxies::Proxies,
};
use super::{
    Miss, Outcome,
    dockerfile::{DEVELOPS, Image, http_port, port_of_image},
};
use crate::{
    app::MIGRATES,
    draft::{Draft, ImageBuild, Service, Task},
    formats::{compose::Model, node::Node},
    listening,
    project::Project,
    secrets::{has_secrets, replace_markers},
    stores::short_name,
    text::matches,
    variables::{self, ForProduction},
};

/// The names that Compose files have.
pub const FILES: &str = r"^((docker|deploy)/)?(docker-)?compose([.-][\w.-]+)?\.ya?ml$";
/// Maximum number of services that are read.
const SERVICES_MAX: usize = 48;
/// Maximum length of a service's name, which becomes part of patterns, in bytes.
const NAME_BYTES_MAX: usize = 255;
/// Images that help a developer, and must not become public.
const TOOLS: &str = concat!(
    "^(adminer|pgadmin4?|phpmyadmin|mongo-express|redis-commander|redisinsight|mailhog|mailpit|",
    "maildev|mailcatcher|smtp4dev|watchtower|portainer(-ce)?|dozzle|flower|standalone-\\w+)$",
);
/// Commands that start such a tool in the application's own image.
const TOOL_COMMANDS: &str = r"\bcelery\b.* flower( -|$)|^(flower|rq-dashboard|jupyter)\b";
/// Images that contain a language, but no application.
const LANGUAGES: &str = "^(node|python|ruby|golang|php|rust|maven|gradle|composer|bun|openjdk)$";

/// Converts the project's Compose file.
pub(super) fn draft(project: &Project<'_>) -> Outcome {
    let choice = Choice::of(project).ok_or(Miss::Absent)?;
    let origin = choice.origin();
    let mut draft =
        Draft { kind: "Compose".to_owned(), origin: origin.clone(), ..Draft::default() };
    let mut values = ForProduction::new(&mut draft);
    let model = choice.load(&mut values).map_err(Miss::Malformed)?;
    let missing = values.missing;

    let mut entries = read_entries(&choice.project, &model, &mut draft);
    if entries.iter().all(|entry| entry.store().is_some() || is_for_development(entry)) {
        let why = "it runs only databases, tools, or source code that is mounted";
        return Err(give_way(&model, format!("{origin}: {why}")));
    }
    for tool in entries.extract_if(.., |entry| is_for_development(entry)) {
        leave_out(&mut draft, tool.name, tool.keys, "it is a tool for development");
    }
    let proxies = Proxies::take(&choice.project, &mut entries);
    proxies.report(&mut draft);
    let main = choose_build(&mut entries, &mut draft);
    entries.iter_mut().for_each(|entry| prefer_command_of_image(entry, &mut draft));
    install_image(project, &entries, &mut draft);

    let converter = Converter {
        project: &choice.project,
        content: &model.content,
        entries: &entries,
        proxies: &proxies,
    };
    with_local_layout(&choice, |local| converter.add_services(&mut draft, main, local));
    if draft.services.is_empty() {
        return Err(give_way(&model, format!("{origin}: none of its services keeps running")));
    }
    converter.add_tasks(&mut draft);
    converter.add_habits(&mut draft, main);
    converter.mark_order_and_instances(&draft);
    habits::generate_passwords(&mut draft);
    development::review(&mut draft);
    report_gaps(&model, &missing, &mut draft);
    report_unmarked(&model.content, &mut draft);
    name_secrets_in_notes(&mut draft);
    Ok(draft)
}

/// Leaves the project to the next provider, and tells it if the application was not public.
fn give_way(model: &Model, why: String) -> Miss {
    let entry = |(name, _)| Entry::new(&model.content, name, None);
    let is_application =
        |entry: &Entry<'_>| entry.store().is_none() && !matches(TOOLS, short_name(entry.base()));
    let mut applications = model.content["services"].entries().map(entry).filter(is_application);
    if applications.any(|entry| exposure::is_guarded(&entry)) {
        Miss::Guarded(why)
    } else {
        Miss::Unusable(why)
    }
}

/// Calls `work` with the layout that Compose would run on this machine, if that can be read.
fn with_local_layout(choice: &Choice<'_>, work: impl FnOnce(Option<Layout<'_>>)) {
    let Some(model) = choice.load_as_on_this_machine() else { return work(None) };
    let mut entries = read_entries(&choice.project, &model, &mut Draft::default());
    let proxies = Proxies::take(&choice.project, &mut entries);
    work(Some(Layout { entries: &entries, proxies: &proxies }));
}

/// Reports what Compose reads in another way than the file's author may expect.
fn report_gaps(model: &Model, missing: &BTreeSet<String>, draft: &mut Draft) {
    for (name, key) in &model.cut_commands {
        draft.check(format!(
            "{name}.{key} IS CUT at its first `&`, `|`, `;`, `<` or `>`, as in Compose: to run all \
             of it, use `sh -c`"
        ));
    }
    let names: Vec<&str> = missing.difference(&draft.unset).map(String::as_str).collect();
    if !names.is_empty() {
        let names = names.join(", ");
        draft.check(format!("these variables have no value, and were left empty: {names}"));
    }
}

/// Reports every value that no step has accounted for.
fn report_unmarked(content: &Node, draft: &mut Draft) {
    for (name, volume) in content["volumes"].entries() {
        volume["driver"].convert(|driver| (driver == "local").then_some(()));
        if !volume["external"].is_null() || !volume["driver_opts"].is_null() {
            draft.check(format!("the volume {name} becomes a new, empty directory on a target"));
            volume.mark();
        } else if volume.entries().next().is_none() {
            volume.mark();
        }
    }
    for (name, service) in content["services"].entries() {
        let paths = service.unmarked();
        if !paths.is_empty() {
            draft.skip(format!("these keys of {name}: {}", paths.join(", ")));
        }
        service.mark();
    }
    for path in content.unmarked() {
        draft.skip(format!("the top-level key `{path}`"));
    }
}

/// A note may quote a path or a key into which a concealed variable was filled.
fn name_secrets_in_notes(draft: &mut Draft) {
    for note in draft.checks.iter_mut().chain(&mut draft.unused) {
        *note = replace_markers(note, |name| format!("${{{name}}}"));
    }
}

/// Tells the user that the service `name` is not converted.
fn leave_out(draft: &mut Draft, name: &str, keys: &Node, why: &str) {
    keys.mark();
    draft.skip(format!("the service {name}: {why}"));
}

/// The services that Compose would start, with their Dockerfiles.
fn read_entries<'m>(project: &Project<'_>, model: &'m Model, draft: &mut Draft) -> Vec<Entry<'m>> {
    let chosen = model.variables.get("COMPOSE_PROFILES").map_or("", String::as_str);
    let active: Vec<&str> =
        chosen.split(',').map(str::trim).chain(["prod", "production"]).collect();
    let mut entries = Vec::new();
    for (name, keys) in model.content["services"].entries() {
        keys["profiles"].mark();
        let profiles = keys["profiles"].texts();
        let built = if !profiles.is_empty() && !profiles.iter().any(|it| active.contains(it)) {
            Err(format!("its profile `{}` is not active", profiles[0]))
        } else if convert::replicas(keys).text() == Some("0") {
            Err("it has no replicas".to_owned())
        } else if name.len() > NAME_BYTES_MAX {
            Err("its name is too long".to_owned())
        } else if entries.len() >= SERVICES_MAX {
            Err("the file has too many services".to_owned())
        } else {
            read_build(project, name, keys, draft)
        };
        match built {
            Ok(built) => entries.push(Entry::new(&model.content, name, built)),
            Err(why) => leave_out(draft, name, keys, &why),
        }
    }
    entries
}

fn read_build(
    project: &Project<'_>,
    name: &str,
    keys: &Node,
    draft: &mut Draft,
) -> Result<Option<Image>, String> {
    // Beside a build, `image` only names the result.
    keys["image"].mark();
    let build = &keys["build"];
    if build.is_null() {
        return match keys["image"].text() {
            Some(image) if matches(r"\A[A-Za-z0-9]([A-Za-z0-9_./:@-]*[A-Za-z0-9])?\z", image) => {
                Ok(None)
            }
            _ => Err("it has neither `build` nor a complete `image`".to_owned()),
        };
    }
    if !build["dockerfile_inline"].is_null() {
        return Err("its Dockerfile is inline; move that into a file".to_owned());
    }
    let outside = "its build is outside the repository";
    let context = build["context"].convert(|path| project.enter(path)).ok_or(outside)?;
    let path = build["dockerfile"].convert(|path| context.locate(path)).ok_or(outside)?;
    let target = build["target"].convert(|it| Some(it.to_owned())).filter(|it| !it.is_empty());
    let mut image = ImageBuild { path, context: context.folder, target, ..ImageBuild::default() };
    for (argument, node) in build["args"].entries() {
        let Some(text) = node.text() else { continue };
        let value = variables::concealed(draft, argument, text);
        if has_secrets(&value) {
            node.mark();
            draft.skip(format!(
                "{name}.build.args.{argument}: an image would keep this secret; mount it"
            ));
        } else if !value.is_empty() || !node.is_open {
            node.mark();
            image.args.insert(argument.to_owned(), value);
        }
    }
    Image::read(project, image, draft).map(Some)
}

fn runs_mounted_source(entry: &Entry<'_>) -> bool {
    let is_language = entry.image().is_some_and(|image| matches(LANGUAGES, short_name(image)));
    is_language && entry.mounts().iter().any(|mount| mount.is_bind)
}

/// Whether `entry` only helps a developer. Most such tools ask for no login.
fn is_for_development(entry: &Entry<'_>) -> bool {
    matches(TOOLS, short_name(entry.base()))
        || matches(TOOL_COMMANDS, &entry.command_line())
        || runs_mounted_source(entry)
}

/// Keeps the services of one build, because a pipeline builds one image. Returns the name of the
/// main service.
fn choose_build<'m>(entries: &mut Vec<Entry<'m>>, draft: &mut Draft) -> &'m str {
    // A store that a Dockerfile only configures runs its base image.
    for entry in entries.iter_mut().filter(|entry| entry.store().is_some()) {
        if let Some(built) = entry.built.take() {
            entry.ready_image = built.summary.base;
            draft.skip(format!(
                "{}: the accessory {} runs its base image",
                built.build.path, entry.name
            ));
        }
    }
    let rank = |entry: &&Entry<'_>| {
        let is_usual = matches("^(web|app|backend|api|server)", entry.name);
        (entry.store().is_some(), entry.built.is_none(), !is_usual, entry.ports.is_empty())
    };
    let Some(main) = entries.iter().min_by_key(rank) else { return "" };
    let name = main.name;
    let tag = main.keys["image"].text();
    let Some(image) = main.built.clone() else { return name };

    // Other services may run the built image by its tag.
    for entry in entries.iter_mut().filter(|entry| tag.is_some() && entry.image() == tag) {
        entry.built = Some(image.clone());
    }
    let is_other =
        |entry: &Entry<'_>| entry.built.as_ref().is_some_and(|it| it.build != image.build);
    for entry in entries.extract_if(.., |entry| is_other(entry)) {
        let context = entry.built.map(|built| built.build.context).unwrap_or_default();
        let remedy = if context == image.build.context {
            format!("its Dockerfile, `target` or `args` differ from those of {name}")
        } else {
            format!("run `swell init` in ./{context} for a second pipeline")
        };
        entry.keys.mark();
        draft.check(format!(
            "the service {} IS LEFT OUT, because a pipeline builds one image: {remedy}",
            entry.name
        ));
    }
    name
}

fn install_image(project: &Project<'_>, entries: &[Entry<'_>], draft: &mut Draft) {
    if let Some(image) = entries.iter().find_map(|entry| entry.built.as_ref()) {
        if image.build.context.starts_with(&project.folder) {
            draft.watched.clone_from(&project.folder);
        }
        image.install(draft);
    } else if project.has("Dockerfile") {
        draft.check("the services run ready images, and not the code of this repository");
    }
}

/// Removes a command that replaces the image's server by one for development. The image's port
/// takes the place of that server's.
fn prefer_command_of_image(entry: &mut Entry<'_>, draft: &mut Draft) {
    let Some(image) = entry.built.as_ref().filter(|it| it.has_command_for_production()) else {
        return;
    };
    let Some(new) = image.port() else { return };
    let Some(old) = http_port(&entry.published_ports()) else { return };
    if !matches(DEVELOPS, &entry.command_line()) || entry.entry_point().is_some() {
        return;
    }
    // If the file publishes the image's port as well, it has said who may reach that.
    if !entry.published_ports().contains(&new) {
        entry.ports.iter_mut().filter(|port| port.number == old).for_each(|port| port.number = new);
    }
    entry.ports.retain(|port| port.number == new);
    entry.command = None;
    entry.keys["command"].mark();
    draft.skip(format!("{}.command: it is for development, so the image's own runs", entry.name));
}

impl Converter<'_> {
    fn is_one_shot(&self, entry: &Entry<'_>) -> bool {
        let is_awaited = |other: &Entry<'_>| {
            other.dependency(entry.name) == Some("service_completed_successfully")
        };
        let line = entry.command_line();
        let only_migrates = matches(MIGRATES, &line) && !matches("&&|;|\n", line.trim());
        let is_named_so =
            matches("^(db[-_])?(migrat(e|ions?|or)|prestart|init|setup|seed)", entry.name);
        self.entries.iter().any(is_awaited)
            || entry.keys["ports"].is_null() && (only_migrates || is_named_so)
    }

    /// Whether `entry` is a store, or a ready image that only other services use.
    fn is_accessory(&self, entry: &Entry<'_>, main: &str) -> bool {
        let is_needed = self.entries.iter().any(|other| other.dependency(entry.name).is_some());
        let has_users =
            !entry.tcp_ports(&[Reach::Public]).is_empty() || self.proxies.lead_to(entry);
        entry.store().is_some()
            || entry.built.is_none() && entry.name != main && is_needed && !has_users
    }

    /// The port on which `entry` serves HTTP.
    fn http_port(&self, entry: &Entry<'_>) -> Option<u16> {
        let line = entry.command_line();
        let of_image = match &entry.built {
            Some(built) => built.port(),
            None => port_of_image(entry.base()),
        };
        let has_own_command = !line.is_empty() && !self.proxies.lead_to(entry);
        let of_image = if has_own_command { None } else { of_image };
        let of_command =
            if entry.built.is_some() { listening::port_in_command(&line) } else { None };
        http_port(&entry.published_ports())
            .or(self.proxies.port_of(entry))
            .or(http_port(&entry.tcp_ports(&[Reach::Exposed])))
            .or(of_command)
            .or(of_image)
    }

    fn add_services(&self, draft: &mut Draft, main: &str, local: Option<Layout<'_>>) {
        let layout = Layout { entries: self.entries, proxies: self.proxies };
        let mut entries: Vec<&Entry<'_>> =
            self.entries.iter().filter(|it| !self.is_one_shot(it)).collect();
        // Stores come first, so that a shared password is named after their variable.
        entries.sort_by_key(|entry| (entry.store().is_none(), entry.name != main));

        let mut hidden = Vec::new();
        for entry in entries {
            let Some(mut service) = name_service(draft, entry) else { continue };
            if self.is_accessory(entry, main) {
                self.convert_accessory(draft, entry, &mut service);
                draft.accessories.push(service);
                continue;
            }

            let port = self.http_port(entry);
            if port.is_some() || self.proxies.lead_to(entry) {
                service.listen(port);
                let why = layout.hidden(entry, port, local);
                service.is_internal = why.is_some();
                hidden.extend(why.map(|why| (service.name.clone(), why)));
                if port.is_none() {
                    draft.check(listening::unknown_port(&service.name));
                }
            }
            self.convert_service(draft, entry, &mut service);
            draft.services.push(service);
        }
        exposure::report(draft, &hidden);
    }

    fn add_tasks(&self, draft: &mut Draft) {
        let mut entries: Vec<&Entry<'_>> =
            self.entries.iter().filter(|it| self.is_one_shot(it)).collect();
        entries.sort_by_key(|it| {
            !it.name.contains("migrat") && !matches(MIGRATES, &it.command_line())
        });
        entries.into_iter().for_each(|entry| self.add_task(draft, entry));
    }

    fn add_task(&self, draft: &mut Draft, entry: &Entry<'_>) {
        let same_image = draft.services.iter().find(|it| it.image.as_deref() == entry.image());
        let Some(service) = same_image.cloned() else {
            let why = "a task runs in the image of a service, and none has this one";
            entry.keys.mark();
            return draft.check(format!("the one-shot service {} IS LEFT OUT: {why}", entry.name));
        };
        let mut settings = Service::named(entry.name);
        let is_new = draft.tasks.iter().all(|task| task.settings.name != settings.name);
        self.convert_task(draft, entry, &mut settings);
        if !is_new || settings.command.is_empty() && settings.args.is_empty() {
            let why = "a task needs a command and a name of its own";
            return leave_out(draft, entry.name, entry.keys, why);
        }
        self.mark_inherited(entry, &service);

        settings.env.retain(|name, value| service.env.get(name) != Some(value));
        settings.secrets.retain(|name, secret| service.secrets.get(name) != Some(secret));
        if draft.before.is_none() && !entry.name.contains("seed") {
            draft.before = Some(settings.name.clone());
        } else {
            let name = &settings.name;
            draft.check(format!(
                "no deploy runs the task {name}: start it with `swell run --task {name}`"
            ));
        }
        draft.tasks.push(Task { service: service.name, settings });
    }
}

/// An empty service with the name of `entry`. None if that name is taken.
fn name_service(draft: &mut Draft, entry: &Entry<'_>) -> Option<Service> {
    let service = Service::named(entry.name);
    if draft.services.iter().chain(&draft.accessories).any(|it| it.name == service.name) {
        leave_out(draft, entry.name, entry.keys, "its name is too like another");
        return None;
    }
    if service.name != entry.name {
        draft.check(format!("the service {} is now called {}", entry.name, service.name));
    }
    Some(service)
}
