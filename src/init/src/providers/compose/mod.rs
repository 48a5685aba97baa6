//! Converts a Compose file into services, accessories and tasks. This file decides what each
//! service of it becomes, and `convert` translates their keys.

mod convert;
mod entry;
mod load;

use serde_json::Value;

use self::{
    convert::Converter,
    entry::{Entry, items, scalar},
    load::{Document, Variables},
};
use super::{
    Miss, Outcome, apply_habits,
    dockerfile::{DEVELOPS, Image, http_port, port_of_image},
};
use crate::{
    app::{App, MIGRATES},
    data,
    draft::{Draft, ImageBuild, Service, Task},
    listening,
    project::Project,
    secrets::{Source, is_own_key, secrets_in},
    stores::short_name,
    text::{capture, captures, matches, name_from},
};

/// The names that Compose files have.
pub const FILES: &str = r"^((docker|deploy)/)?(docker-)?compose([.-][\w.-]+)?\.ya?ml$";
/// Maximum number of services that are read.
const SERVICES_MAX: usize = 48;
const PROXIES: &str =
    "^(nginx(-proxy|-unprivileged)?|traefik|caddy|haproxy|certbot|acme-companion)$";
/// Images that help a developer, and must not become public.
const TOOLS: &str = concat!(
    "^(adminer|pgadmin4?|phpmyadmin|mongo-express|redis-commander|redisinsight|mailhog|mailpit|",
    "maildev|mailcatcher|smtp4dev|watchtower|portainer(-ce)?|dozzle|flower|standalone-\\w+)$",
);
/// Commands that start such a tool in the application's own image.
const TOOL_COMMANDS: &str = r"\bcelery\b.* flower( -|$)|^(flower|rq-dashboard|jupyter)\b";
/// Images that contain a language, but no application.
const LANGUAGES: &str = "^(node|python|ruby|golang|php|rust|maven|gradle|composer|bun|openjdk)$";
/// Variables with which a framework accepts the hosts and the headers that a gateway sends.
const FOR_GATEWAY: &str = "HOSTS|^FORWARDED_|^PROTOCOL_HEADER$";

/// Converts the project's Compose file.
pub(super) fn draft(project: &Project<'_>) -> Outcome {
    let mut document = load::load(project).map_err(Miss::Unusable)?.ok_or(Miss::Absent)?;
    let origin = document.files.join(" and ");
    let mut draft =
        Draft { kind: "Compose".to_owned(), origin: origin.clone(), ..Draft::default() };
    let variables = Variables::of(&document.project, &mut draft);
    variables.fill_all(&mut draft, &mut document.content);
    if variables.is_exhausted() {
        return Err(Miss::Unusable(format!("{origin}: its variables expand to too much text")));
    }
    report_top_level(&document, &mut draft);

    let mut entries = read_entries(&document, &variables, &mut draft);
    if entries.iter().all(|entry| entry.store().is_some() || is_for_development(entry)) {
        let why = "it runs only databases, tools, or source code that is mounted";
        return Err(Miss::Unusable(format!("{origin}: {why}")));
    }
    leave_out(&mut entries, &mut draft, |entry| {
        is_for_development(entry).then(|| "it is a tool for development".to_owned())
    });
    let proxies = take_proxies(&document.project, &mut entries, &mut draft);
    let main = choose_build(&mut entries, &mut draft);
    entries.iter_mut().for_each(|entry| prefer_command_of_image(entry, &mut draft));
    if let Some(image) = entries.iter().find_map(|entry| entry.built.as_ref()) {
        draft.watched = if image.build.context.starts_with(&project.folder) {
            project.folder.clone()
        } else {
            String::new()
        };
        image.install(&mut draft);
    } else if project.has("Dockerfile") {
        draft.check("the services run ready images, and not the code of this repository");
    }

    let converter = Converter {
        document: &document,
        variables: &variables,
        entries: &entries,
        proxies: &proxies,
    };
    converter.add_services(&mut draft, &main);
    if draft.services.is_empty() {
        return Err(Miss::Unusable(format!("{origin}: none of its services keeps running")));
    }
    converter.add_tasks(&mut draft);
    converter.add_habits(&mut draft, &main);
    generate_passwords(&mut draft);
    Ok(draft)
}

fn report_top_level(document: &Document<'_>, draft: &mut Draft) {
    let known = "^(services|volumes|secrets|networks|version|name|x-.*)$";
    let keys = document.content.as_object().into_iter().flat_map(|keys| keys.keys());
    for key in keys.filter(|key| !matches(known, key)) {
        draft.skip(format!("the top-level key `{key}`"));
    }
    for (name, volume) in document.content["volumes"].as_object().into_iter().flatten() {
        if !volume["external"].is_null() || !volume["driver_opts"].is_null() {
            draft.check(format!("the volume {name} becomes a new, empty directory on a target"));
        }
    }
}

/// The services of the active profiles, with their Dockerfiles.
fn read_entries(document: &Document<'_>, variables: &Variables, draft: &mut Draft) -> Vec<Entry> {
    let mut active: Vec<&str> =
        variables.get("COMPOSE_PROFILES").unwrap_or("").split(',').collect();
    active.extend(["prod", "production"]);
    let mut entries = Vec::new();
    for (name, keys) in document.content["services"].as_object().into_iter().flatten() {
        let profiles: Vec<String> = items(&keys["profiles"]).iter().filter_map(scalar).collect();
        let built = if !profiles.is_empty() && !profiles.iter().any(|it| active.contains(&&**it)) {
            Err(format!("its profile `{}` is not active", profiles[0]))
        } else if entries.len() >= SERVICES_MAX {
            Err("the file has too many services".to_owned())
        } else {
            read_build(&document.project, name, keys, draft)
        };
        match built {
            Ok(built) => entries.push(Entry { name: name.clone(), keys: keys.clone(), built }),
            Err(why) => draft.skip(format!("the service {name}: {why}")),
        }
    }
    entries
}

fn read_build(
    project: &Project<'_>,
    name: &str,
    keys: &Value,
    draft: &mut Draft,
) -> Result<Option<Image>, String> {
    let build = &keys["build"];
    if build.is_null() {
        return match keys["image"].as_str() {
            Some(image) if matches(r"\A[A-Za-z0-9]([A-Za-z0-9_./:@-]*[A-Za-z0-9])?\z", image) => {
                Ok(None)
            }
            _ => Err("it has neither `build` nor a complete `image`".to_owned()),
        };
    }
    let outside = || "its build is outside the repository".to_owned();
    let context = project.enter(build["context"].as_str().unwrap_or(".")).ok_or_else(outside)?;
    let path =
        context.locate(build["dockerfile"].as_str().unwrap_or("Dockerfile")).ok_or_else(outside)?;
    let target = build["target"].as_str().filter(|it| !it.is_empty()).map(str::to_owned);
    let mut image = ImageBuild { path, context: context.folder, target, ..ImageBuild::default() };
    for (argument, value) in build["args"].as_object().into_iter().flatten() {
        let value =
            crate::variables::concealed(draft, argument, &scalar(value).unwrap_or_default());
        if !secrets_in(&value).is_empty() {
            draft.skip(format!(
                "{name}.build.args.{argument}: an image would keep this secret; mount it"
            ));
        } else if !value.is_empty() {
            image.args.insert(argument.clone(), value);
        }
    }
    Image::read(project, image, draft).map(Some)
}

fn runs_mounted_source(entry: &Entry) -> bool {
    let is_language = entry.image().is_some_and(|image| matches(LANGUAGES, short_name(image)));
    is_language && entry.mounts().iter().any(entry::Mount::is_bind)
}

/// Whether `entry` only helps a developer. Most such tools ask for no login.
fn is_for_development(entry: &Entry) -> bool {
    matches(TOOLS, short_name(entry.base()))
        || matches(TOOL_COMMANDS, &entry.command_line())
        || runs_mounted_source(entry)
}

/// Removes the entries for which `why` gives a reason, and tells the user.
fn leave_out(entries: &mut Vec<Entry>, draft: &mut Draft, why: impl Fn(&Entry) -> Option<String>) {
    entries.retain(|entry| match why(entry) {
        Some(why) => {
            draft.skip(format!("the service {}: {why}", entry.name));
            false
        }
        None => true,
    });
}

/// The reverse proxies in front of the application, whose work the gateway takes over.
#[derive(Default)]
struct Proxies {
    entries: Vec<Entry>,
    /// The text of their configuration files.
    configuration: String,
}

impl Proxies {
    /// Whether a proxy sent requests to `entry`.
    fn lead_to(&self, entry: &Entry) -> bool {
        let is_named = matches(
            &format!(r"(//|server +|proxy +){}\b", regex::escape(&entry.name)),
            &self.configuration,
        );
        let is_awaited = self.entries.iter().any(|proxy| proxy.dependency(&entry.name).is_some());
        entry.has_route() || is_named || is_awaited && self.configuration.is_empty()
    }

    /// The port to which they sent those requests.
    fn port_of(&self, entry: &Entry) -> Option<u16> {
        let label = capture(r#"server\.port":"?(\d+)"#, &entry.keys["labels"].to_string());
        let name = regex::escape(&entry.name);
        let port = label.or(capture(&format!(r"\b{name}:(\d+)"), &self.configuration));
        let is_plain = matches(&format!("http://{name}[/;]"), &self.configuration);
        port.and_then(|port| port.parse().ok()).filter(|port| *port > 0).or(is_plain.then_some(80))
    }
}

fn take_proxies(project: &Project<'_>, entries: &mut Vec<Entry>, draft: &mut Draft) -> Proxies {
    // A web server whose image contains a site is an application.
    let is_proxy = |entry: &Entry| {
        let has_site = entry.built.as_ref().is_some_and(|built| {
            let context = Project::new(project.view, &built.build.context);
            built.summary.base_images.len() > 1 || context.has("index.html")
        });
        matches(PROXIES, short_name(entry.base())) && !has_site
    };
    if entries.iter().all(|entry| is_proxy(entry) || entry.store().is_some()) {
        return Proxies::default();
    }

    let mut proxies = Proxies::default();
    for proxy in entries.extract_if(.., |entry| is_proxy(entry)) {
        let mut places: Vec<String> =
            proxy.mounts().iter().filter_map(|it| project.locate(&it.source)).collect();
        places.extend(proxy.built.iter().map(|built| built.build.context.clone()));
        let root = Project::new(project.view, "");
        let is_its = |path: &&str| places.iter().any(|place| path.starts_with(place.as_str()));
        let files = root.find(r"conf(\.template)?$|Caddyfile$|\.cfg$").into_iter().filter(is_its);
        proxies.configuration += &root.read_all(&Vec::from_iter(files));
        proxies.configuration.extend(proxy.keys.get("environment").map(Value::to_string));
        draft.skip(format!("the service {}: the gateway does the work of a proxy", proxy.name));
        proxies.entries.push(proxy);
    }
    if matches(r"^\s*(fastcgi_pass|uwsgi_pass|php_fastcgi)", &proxies.configuration) {
        draft.check("the proxy spoke FastCGI or uwsgi, but the gateway needs an application that serves HTTP");
    }
    if matches(r"^\s*(alias|root|file_server)\b", &proxies.configuration) {
        draft.check(files_not_served(&proxies.configuration));
    }
    if matches(r"^\s*(auth_basic|auth_request|deny|basic_?auth)\b", &proxies.configuration) {
        draft.check("THE PROXY RESTRICTED ACCESS, and the gateway does not: protect those paths in the application");
    }
    proxies
}

/// The note for a proxy whose `configuration` reads files from disk.
fn files_not_served(configuration: &str) -> String {
    let location = r"location +(?:\S+ +)?(/[\w./-]*) *\{[^{}]*\b(?:alias|root) ";
    let paths = captures(location, configuration).join(", ");
    let files = if paths.is_empty() { "some files" } else { &paths };
    format!(
        "NOTHING SERVES {files}, which the proxy read from disk: let the application do that; \
         Django needs WhiteNoise and `collectstatic` for its assets, and a view for uploads"
    )
}

/// Keeps the services of one build, because a pipeline builds one image. Returns the name of the
/// main service.
fn choose_build(entries: &mut Vec<Entry>, draft: &mut Draft) -> String {
    // A store that a Dockerfile only configures runs its base image.
    for entry in entries.iter_mut().filter(|entry| entry.store().is_some()) {
        if let Some(built) = entry.built.take() {
            entry.keys["image"] = built.summary.base.into();
            draft.skip(format!(
                "{}: the accessory {} runs its base image",
                built.build.path, entry.name
            ));
        }
    }
    let rank = |entry: &&Entry| {
        let has_port = !entry.keys["ports"].is_null() || !entry.keys["expose"].is_null();
        let is_usual = matches("^(web|app|backend|api|server)", &entry.name);
        (entry.store().is_some(), entry.built.is_none(), !is_usual, !has_port)
    };
    let Some(main) = entries.iter().min_by_key(rank) else { return String::new() };
    let name = main.name.clone();
    let tag = main.keys["image"].clone();
    let Some(image) = main.built.clone() else { return name };

    // Other services may run the built image by its tag.
    for entry in entries.iter_mut().filter(|entry| entry.image().is_some_and(|it| tag == it)) {
        entry.built = Some(image.clone());
    }
    let is_other = |build: &ImageBuild| {
        build.path != image.build.path
            || build.context != image.build.context
            || build.target != image.build.target
    };
    for entry in
        entries.extract_if(.., |it| it.built.as_ref().is_some_and(|it| is_other(&it.build)))
    {
        let context = entry.built.map(|built| built.build.context).unwrap_or_default();
        if context == image.build.context {
            draft.skip(format!(
                "the service {}: it needs a second image, and a pipeline builds one",
                entry.name
            ));
        } else {
            draft.check(format!(
                "the service {} IS LEFT OUT, because a pipeline builds one image: run `swell init` \
                 in ./{context} for a second pipeline",
                entry.name
            ));
        }
    }
    entries
        .iter_mut()
        .filter(|it| it.built.is_some())
        .for_each(|it| it.built = Some(image.clone()));
    name
}

/// Removes a command that replaces the image's server by one for development.
fn prefer_command_of_image(entry: &mut Entry, draft: &mut Draft) {
    let Some(image) = entry.built.as_ref().filter(|it| it.has_command_for_production()) else {
        return;
    };
    let Some(port) = image.port() else { return };
    let develops = matches(DEVELOPS, &entry.command_line());
    if !develops || entry.ports("ports").is_empty() || entry.words("entrypoint").is_some() {
        return;
    }
    let address = if entry.is_published() { "" } else { "127.0.0.1::" };
    entry.keys["ports"] = serde_json::json!([format!("{address}{port}")]);
    entry.keys["command"] = Value::Null;
    draft.skip(format!("{}.command: it is for development, so the image's own runs", entry.name));
}

impl Converter<'_> {
    fn is_one_shot(&self, entry: &Entry) -> bool {
        let is_awaited = |other: &Entry| {
            other.dependency(&entry.name).is_some_and(|it| it == "service_completed_successfully")
        };
        let line = entry.command_line();
        let only_migrates = matches(MIGRATES, &line) && !matches("&&|;|\n", line.trim());
        let is_named_so =
            matches("^(db[-_])?(migrat(e|ions?|or)|prestart|init|setup|seed)", &entry.name);
        self.entries.iter().any(is_awaited)
            || entry.keys["ports"].is_null() && (only_migrates || is_named_so)
    }

    /// The port on which `entry` serves HTTP.
    fn http_port(&self, entry: &Entry) -> Option<u16> {
        let line = entry.command_line();
        let of_image = match &entry.built {
            Some(built) => built.port(),
            None => port_of_image(entry.base()),
        };
        let declared = http_port(&entry.ports("ports")).or(http_port(&entry.ports("expose")));
        let has_own_command = !line.is_empty() && !self.proxies.lead_to(entry);
        let of_image = if has_own_command { None } else { of_image };
        let of_command =
            if entry.built.is_some() { listening::port_in_command(&line) } else { None };
        declared.or(self.proxies.port_of(entry)).or(of_command).or(of_image)
    }

    fn add_services(&self, draft: &mut Draft, main: &str) {
        let mut entries: Vec<&Entry> =
            self.entries.iter().filter(|it| !self.is_one_shot(it)).collect();
        // Stores come first, so that a shared password is named after their variable.
        entries.sort_by_key(|entry| (entry.store().is_none(), entry.name != main));
        let is_public = |entry: &Entry| {
            entry.store().is_none() && (entry.is_published() || self.proxies.lead_to(entry))
        };
        let has_public = entries.iter().any(|entry| is_public(entry));

        for entry in entries {
            let mut service = Service::named(&entry.name);
            if draft.services.iter().chain(&draft.accessories).any(|it| it.name == service.name) {
                draft.skip(format!("the service {}: its name is too like another", entry.name));
                continue;
            } else if service.name != entry.name {
                draft.check(format!("the service {} is now called {}", entry.name, service.name));
            }

            let is_needed =
                self.entries.iter().any(|other| other.dependency(&entry.name).is_some());
            let is_helper =
                entry.built.is_none() && entry.name != main && is_needed && !is_public(entry);
            if entry.store().is_some() || is_helper {
                self.convert_accessory(draft, entry, &mut service);
                draft.accessories.push(service);
                continue;
            }

            let port = self.http_port(entry);
            if port.is_some() || self.proxies.lead_to(entry) {
                service.listen(port);
                // What Compose did not publish stays hidden, unless nothing else would be public.
                service.is_internal = !is_public(entry) && (has_public || entry.name != main);
                if port.is_none() {
                    draft.check(listening::unknown_port(&service.name));
                }
            }
            self.convert_service(draft, entry, &mut service);
            draft.services.push(service);
        }
    }

    fn add_tasks(&self, draft: &mut Draft) {
        let mut entries: Vec<&Entry> =
            self.entries.iter().filter(|it| self.is_one_shot(it)).collect();
        entries.sort_by_key(|it| {
            !it.name.contains("migrat") && !matches(MIGRATES, &it.command_line())
        });
        for entry in entries {
            let same_image = draft.services.iter().find(|it| it.image.as_deref() == entry.image());
            let mut settings = Service::named(&entry.name);
            let is_new = draft.tasks.iter().all(|task| task.settings.name != settings.name);
            let Some(service) = same_image.cloned() else {
                let why = "a task runs in the image of a service, and none has this one";
                draft.check(format!("the one-shot service {} IS LEFT OUT: {why}", entry.name));
                continue;
            };
            self.convert_task(draft, entry, &mut settings);
            if !is_new || settings.command.is_empty() && settings.args.is_empty() {
                draft.skip(format!(
                    "the service {}: a task needs a command and a name of its own",
                    entry.name
                ));
                continue;
            }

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

    /// Adds what the main service's framework suggests, and Compose has no key for.
    fn add_habits(&self, draft: &mut Draft, main: &str) {
        let Some(entry) = self.entries.iter().find(|entry| entry.name == main) else { return };
        let Some(image) = &entry.built else { return };
        let mut app = App::new(&image.source(&self.document.project), "", "");
        app.draft.build.dockerfile = Some(image.build.clone());
        apply_habits(&mut app);

        for service in
            draft.services.iter_mut().filter(|it| it.image.is_none() && !it.ports.is_empty())
        {
            if !service.probe.is_declared {
                let path = app.web.probe.path.clone();
                service.probe.path = path.or(Some(listening::probe_path(&app.code)));
            }
            service.probe.host.clone_from(&app.web.probe.host);
            let for_gateway = app.web.env.iter().filter(|(name, _)| matches(FOR_GATEWAY, name));
            for (name, value) in for_gateway {
                if !service.has_variable(name) {
                    service.set(name, value);
                }
            }
        }

        turn_off_debug(draft, &app.web);
        add_own_keys(draft, image, &app.code);

        let service = name_from(main);
        let has_server = self.entries.iter().filter_map(Entry::store).any(|it| it.is_sql());
        let mut has_database = has_server && !knows_only_sqlite(&app.code);
        if !has_database
            && let Some(main) =
                draft.services.iter_mut().find(|it| it.name == service && it.data.is_empty())
        {
            has_database = keep_files(&mut app, main);
        }
        if let Some(main) = draft.services.iter_mut().find(|it| it.name == service) {
            data::check_local_state(&mut app.draft, main, &app.code);
        }
        let own = draft.services.iter_mut().filter(|it| it.image.is_none()).collect();
        let is_known_to_share = app.has_several_processes || image.starts_several_processes();
        data::share_among_releases(own, is_known_to_share, &app.dependencies);

        for note in &app.draft.code_checks {
            draft.check(note);
        }
        if has_database
            && draft.tasks.is_empty()
            && draft.services.iter().any(|it| it.name == service)
            && !app.migration.is_empty()
            && !image.migrates_at_start(&self.document.project, &entry.command_line())
        {
            let settings = Service { command: app.migration, ..Service::named("migrate") };
            draft.tasks.push(Task { service, settings });
            draft.before = Some("migrate".to_owned());
            draft.check("task.migrate is a guess from the framework; Compose runs no migration");
        }
    }
}

/// Gives the built services the values with which `web`'s framework turns off its debug pages. They
/// replace those of Compose, because they follow from how the code reads them.
fn turn_off_debug(draft: &mut Draft, web: &Service) {
    for (name, off) in web.env.iter().filter(|(name, _)| name.contains("DEBUG")) {
        for service in draft.services.iter_mut().filter(|it| it.image.is_none()) {
            service.set(name, off);
        }
    }
}

/// Whether Django's settings leave a database server unused.
fn knows_only_sqlite(code: &str) -> bool {
    matches(r#"ENGINE["']: *["']django\.db\.backends\.sqlite3"#, code)
        && !matches(r"(?i)postgr|postgis|mysql|database_url|env\.db|_ENGINE", code)
}

/// Generates the keys that `code` signs with. Compose often leaves them to a private `.env`, which
/// the application reads by itself.
fn add_own_keys(draft: &mut Draft, image: &Image, code: &str) {
    for name in crate::variables::read_by(code).into_iter().filter(|name| is_own_key(name)) {
        let names = [name.clone(), format!("{name}_FILE")];
        let has_it = |service: &Service| names.iter().any(|name| service.has_variable(name));
        if draft.services.iter().any(has_it) || image.text.contains(&names[1]) {
            continue;
        }
        let secret = draft.secrets.add_variable(&name, "");
        for service in draft.services.iter_mut().filter(|service| service.image.is_none()) {
            service.set_secret(&name, secret.clone());
        }
    }
}

/// Keeps the files that only a mounted working copy kept so far. Returns whether there are any.
fn keep_files(app: &mut App<'_>, service: &mut Service) -> bool {
    app.keep_files(&crate::variables::EnvFile::default());
    for (name, value) in app.web.env.iter().filter(|(_, value)| value.contains("${data}")) {
        if service.secrets.contains_key(name) {
            return false;
        }
        service.set(name, value);
    }
    service.data.clone_from(&app.web.data);
    if !service.data.is_empty() {
        service.instances = Some(1);
    }
    !service.data.is_empty()
}

/// Lets the user generate the passwords of accessories, unless the application has them built in.
fn generate_passwords(draft: &mut Draft) {
    let named =
        draft.services.iter().flat_map(|it| it.secrets.values().chain(it.secret_files.values()));
    let known: Vec<String> = named
        .flat_map(|name| [vec![name.clone()], draft.secrets.parts_of(name)].concat())
        .collect();
    for accessory in &draft.accessories {
        let is_passed = accessory.secrets.values().any(|secret| known.contains(secret));
        for (variable, secret) in &accessory.secrets {
            if !matches("PASS|PWD", variable) || !draft.secrets.parts_of(secret).is_empty() {
                continue;
            }
            let built_in =
                format!("the {variable} that your code expects, since no variable passes it on");
            draft.secrets.change_source(
                secret,
                if is_passed { Source::Random } else { Source::User(built_in) },
            );
        }
    }
}
