//! Converts a Compose file into services, accessories and tasks. This file decides what each
//! service of it becomes, `exposure` whether it is public, and `convert` translates its keys.
//!
//! Each step marks the values that it has converted, or explained in a note. The last step reports
//! all the others, so a key or a value that no step knows cannot be lost in silence.

mod builds;
mod choice;
mod convert;
mod development;
mod differences;
mod entry;
mod exposure;
mod forwarding;
mod habits;
mod kept;
mod loan;
mod manual;
mod mounts;
mod ports;
mod proxies;
mod users;

use std::collections::BTreeSet;

use self::{
    choice::{Choice, Local},
    convert::Converter,
    development::{is_tool, runs_mounted_source},
    entry::{Entry, Reach},
    exposure::{Hidden, Layout},
    proxies::Proxies,
};
pub use self::{
    exposure::hide_all,
    loan::{Loan, borrow},
};
use super::{Miss, Outcome};
use crate::{
    draft::{Draft, Service, Task},
    formats::{compose::Model, node::Node},
    known_images, listening,
    project::Project,
    providers::app::MIGRATES,
    secrets::replace_markers,
    text::{matches, name_from},
    variables::ForProduction,
};

/// The names that Compose files have.
pub const FILES: &str =
    r"^((\.?[dD]ocker|deploy)/([\w-]+/)?)?(docker-)?compose([.-][\w.-]+)?\.ya?ml$";
/// The addresses from which gateways and agents usually connect.
const PRIVATE_ADDRESSES: &str = "10.0.0.0/8,172.16.0.0/12,192.168.0.0/16";
/// Maximum number of services that are read.
const SERVICES_MAX: usize = 48;
/// Maximum length of a service's name, which becomes part of patterns, in bytes.
const NAME_BYTES_MAX: usize = 255;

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
    if entries.iter().all(|it| it.store().is_some() || is_tool(it) || runs_mounted_source(it)) {
        let why = "it runs only databases, tools, or source code that is mounted";
        return Err(give_way(&choice.project, &model, format!("{origin}: {why}")));
    }
    builds::prefer_own_code(project, &mut entries, &mut draft);
    let yields = development::why_it_yields(project, &choice, &entries);
    draft.yields =
        yields.map(|why| format!("{origin}, apart from any accessories and variables: {why}"));
    remove_helpers(&choice.project, &mut entries, &mut draft);
    let proxies = Proxies::take(&choice.project, &mut entries);
    proxies.report(&mut draft, &model.content, &entries);
    entries.iter_mut().for_each(|entry| development::prefer_command_of_image(entry, &mut draft));
    let main = choose_main(&entries, &proxies);

    let converter = Converter {
        project: &choice.project,
        content: &model.content,
        entries: &entries,
        proxies: &proxies,
    };
    with_local_layout(&choice, |local| converter.add_services(&mut draft, main, local));
    if draft.services.is_empty() {
        return Err(give_way(
            &choice.project,
            &model,
            format!("{origin}: none of its services keeps running"),
        ));
    }
    converter.wait_for_dependencies(&mut draft);
    converter.add_tasks(&mut draft);
    converter.add_declared(project, &mut draft, main);
    converter.add_habits(&mut draft, main);
    builds::install(project, &entries, &mut draft);
    converter.mark_order_and_instances(&draft);
    habits::add_suggested_address(&choice.project, &entries, &mut draft, main);
    users::create_missing(&entries, &mut draft);
    habits::generate_passwords(&mut draft);
    development::review(&mut draft);
    known_images::check(&mut draft);
    report_gaps(&model, &missing, &mut draft);
    follow_suggestions(&choice, &mut draft, main);
    report_unmarked(&model.content, &mut draft);
    name_secrets_in_notes(&mut draft);
    Ok(draft)
}

/// Leaves the project to the next provider, and tells it if the application was not public.
fn give_way(project: &Project<'_>, model: &Model, why: String) -> Miss {
    let entry = |(name, _)| Entry::new(&model.content, name, None);
    let is_application = |entry: &Entry<'_>| entry.store().is_none() && !is_tool(entry);
    let applications = model.content["services"].entries().map(entry).filter(is_application);
    if exposure::are_guarded(project, &Vec::from_iter(applications)) {
        Miss::Guarded(why)
    } else {
        Miss::Unusable(why)
    }
}

/// Calls `work` with the layout that Compose would run on this machine, if that can be read.
fn with_local_layout(choice: &Choice<'_>, work: impl FnOnce(Option<Layout<'_>>)) {
    let mut values = Local::default();
    let Some(model) = choice.load_as_on_this_machine(&mut values) else { return work(None) };
    let mut entries = read_entries(&choice.project, &model, &mut Draft::default());
    let proxies = Proxies::take(&choice.project, &mut entries);
    work(Some(Layout {
        project: &choice.project,
        entries: &entries,
        proxies: &proxies,
        has_own_variables: values.has_private,
    }));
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

/// Names the variables that the template of an override file suggests in its comments, and sets
/// the one that lists load balancers. An application that has it refuses the probes and requests of
/// any other. A list of trusted proxies is left alone, because those may also name the user.
fn follow_suggestions(choice: &Choice<'_>, draft: &mut Draft, main: &str) {
    let mut names = choice.suggested_variables();
    draft.unset.extend(names.iter().cloned());
    let service = draft.services.iter_mut().find(|it| it.name == name_from(main));
    if let Some(name) = names.iter().find(|name| matches(r"LOAD_?BALANCER_IPS\z", name))
        && let Some(service) = service.filter(|it| !it.has_variable(name))
    {
        service.set(name, PRIVATE_ADDRESSES);
        return draft
            .check(format!("{name} has all private addresses: it must cover the gateways"));
    }
    names.retain(|name| matches("TRUST|PROX(Y|IES)|LOADBALANCER", name));
    if !names.is_empty() {
        let names = names.join(", ");
        draft.check(format!("the gateway is a reverse proxy, so you may have to set: {names}"));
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

/// Tells the user that the service `name` could not be converted.
fn leave_out(draft: &mut Draft, name: &str, keys: &Node, why: &str) {
    keys.mark();
    draft.leave_out(name, why);
}

/// Tells the user that production does not need the service `name`.
fn pass_over(draft: &mut Draft, name: &str, keys: &Node, why: &str) {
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
        if !profiles.is_empty() && !profiles.iter().any(|it| active.contains(it)) {
            pass_over(draft, name, keys, &format!("its profile `{}` is not active", profiles[0]));
            continue;
        }
        if convert::replicas(keys).text() == Some("0") {
            pass_over(draft, name, keys, "it has no replicas");
            continue;
        }
        let built = if name.len() > NAME_BYTES_MAX {
            Err("its name is too long".to_owned())
        } else if entries.len() >= SERVICES_MAX {
            Err("the file has too many services".to_owned())
        } else {
            builds::read(project, name, keys, draft)
        };
        match built {
            Ok(built) => entries.push(Entry::new(&model.content, name, built)),
            Err(why) => leave_out(draft, name, keys, &why),
        }
    }
    builds::follow_tags(&mut entries);
    entries
}

/// Removes the services that only help a developer. A tool that another service calls stays, as an
/// accessory, because that service may fail without it.
fn remove_helpers(project: &Project<'_>, entries: &mut Vec<Entry<'_>>, draft: &mut Draft) {
    let watchers = entries.iter().filter(|it| development::rebuilds_assets(project, it, entries));
    let watchers = Vec::from_iter(watchers.map(|it| it.name));
    for entry in entries.extract_if(.., |entry| watchers.contains(&entry.name)) {
        pass_over(draft, entry.name, entry.keys, "it makes files that the built image has already");
    }

    let is_called = |tool: &Entry<'_>| {
        tool.built.is_none() && entries.iter().any(|it| !is_tool(it) && it.names_host(tool.name))
    };
    let called =
        Vec::from_iter(entries.iter().filter(|it| is_tool(it) && is_called(it)).map(|it| it.name));
    for name in &called {
        draft.check(format!("{name} is a tool for development: replace it by a real server"));
    }
    for tool in entries.extract_if(.., |entry| is_tool(entry) && !called.contains(&entry.name)) {
        pass_over(draft, tool.name, tool.keys, "it is a tool for development");
    }
    for entry in entries.extract_if(.., |entry| runs_mounted_source(entry)) {
        leave_out(
            draft,
            entry.name,
            entry.keys,
            "it runs mounted source code; give it a Dockerfile",
        );
    }
}

/// The name of the service that is most likely the application.
fn choose_main<'m>(entries: &[Entry<'m>], proxies: &Proxies<'_>) -> &'m str {
    let rank = |entry: &&Entry<'_>| {
        let is_helper =
            entry.store().is_some() || is_tool(entry) || proxies.entrance_of(entry).is_some();
        let is_usual = matches("^(web|app|backend|api|server)", entry.name);
        (is_helper, entry.built.is_none(), !is_usual, entry.ports.is_empty())
    };
    entries.iter().min_by_key(rank).map_or("", |entry| entry.name)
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
        let needs_it = |other: &Entry<'_>| {
            other.dependency(entry.name).is_some() || other.names_host(entry.name)
        };
        let has_users = !entry.tcp_ports(&[Reach::Public]).is_empty()
            || self.proxies.lead_to(entry)
            || self.proxies.entrance_of(entry).is_some();
        // A worker must change together with the application whose image it runs.
        let is_application =
            self.entries.iter().any(|it| it.name == main && it.has_image_of(entry));
        // An accessory has its directories for itself.
        let shares_files = self.entries.iter().any(|other| other.shares_volume_with(entry));
        let is_helper = entry.built.is_none() && !is_application && !has_users && !shares_files;
        entry.store().is_some() || is_tool(entry) || is_helper && self.entries.iter().any(needs_it)
    }

    fn add_services(&self, draft: &mut Draft, main: &str, local: Option<Layout<'_>>) {
        let layout = Layout {
            project: self.project,
            entries: self.entries,
            proxies: self.proxies,
            has_own_variables: false,
        };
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
            let is_called = self.proxies.lead_to(entry) || self.has_web_server(entry);
            if (port.is_some() || is_called) && !self.proxies.speak_no_http_to(entry) {
                service.listen(port);
                // A draft that yields to another provider's asks for nothing.
                let unguarded = || layout.unguarded(entry, local?, draft.yields.is_none());
                let why = layout.hidden(entry, port, local).or_else(unguarded);
                service.is_internal = why.is_some();
                hidden.extend(why.map(|why| (service.name.clone(), why)));
                if port.is_none() && !self.has_web_server(entry) {
                    draft.check(listening::unknown_port(&service.name));
                }
            }
            self.declare_other_ports(draft, entry, &mut service, local);
            self.convert_service(draft, entry, &mut service);
            if let Some(local) = local {
                local.differences(entry).apply(draft, &mut service);
            }
            draft.services.push(service);
        }
        exposure::report(draft, &hidden);
        for (name, why) in &hidden {
            if let Hidden::Behind(proxy) = why {
                listening::wait_for(draft, &name_from(proxy), name);
            }
        }
    }

    /// All services start at once. So one that Compose held back until another was healthy needs
    /// that time too.
    fn wait_for_dependencies(&self, draft: &mut Draft) {
        for entry in self.entries {
            let is_awaited = |it: &&Entry<'_>| entry.dependency(it.name) == Some("service_healthy");
            for other in self.entries.iter().filter(is_awaited).map(|it| name_from(it.name)) {
                if draft.services.iter().any(|service| service.name == other) {
                    listening::wait_for(draft, &name_from(entry.name), &other);
                }
            }
        }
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
        let build = entry.built.as_ref().map(|image| &image.build);
        let has_image =
            |it: &&Service| it.image.as_deref() == entry.image() && it.build.as_ref() == build;
        let same_image = draft.services.iter().find(has_image);
        let Some(service) = same_image.cloned() else {
            let why = "a task runs in the image of a service, and none has this one";
            return leave_out(draft, entry.name, entry.keys, why);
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
