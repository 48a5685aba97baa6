//! Adds what a Compose file leaves unsaid: the framework's habits, and the source of passwords.

use super::{
    super::{apply_habits, dockerfile::Image},
    convert::Converter,
    entry::Entry,
    manual,
};
use crate::{
    address, data,
    declared::Declared,
    draft::{Draft, Service, Task},
    listening, procfile,
    project::Project,
    providers::app::{App, MIGRATES},
    secrets::{Source, is_own_key},
    stores::short_name,
    text::{captures, file_name, matches, name_from, shell},
    variables::{self, EnvFile},
};

/// Variables with which a framework accepts the hosts and the headers that a gateway sends.
const FOR_GATEWAY: &str = "HOSTS|^FORWARDED_|^PROTOCOL_HEADER$";

impl Converter<'_> {
    /// Adds to each built image what its framework suggests, and Compose has no key for.
    pub fn add_habits(&self, draft: &mut Draft, main: &str) {
        let is_own = |entry: &&Entry<'_>| {
            entry.built.is_some()
                && self.proxies.entrance_of(entry).is_none()
                && draft.services.iter().any(|service| service.name == name_from(entry.name))
        };
        let mut entries = Vec::from_iter(self.entries.iter().filter(is_own));
        entries.sort_by_key(|entry| entry.name != main);
        for (index, entry) in entries.iter().enumerate() {
            if !entries[..index].iter().any(|earlier| earlier.has_image_of(entry)) {
                self.add_habits_of(draft, entry);
            }
        }
    }

    /// Adds the release command that the project declares for other platforms, unless Compose has
    /// its own. `project` is the directory in which the user is.
    pub fn add_declared(&self, project: &Project<'_>, draft: &mut Draft, main: &str) {
        let declared = Declared::of(project);
        let service = draft.services.iter().position(|it| it.name == name_from(main));
        let mut rest = "";
        if let (Some(line), Some(index), None) = (&declared.release, service, &draft.before)
            && draft.services[index].build.is_some()
            && draft.tasks.iter().all(|task| task.settings.name != "migrate")
        {
            let mut settings = Service::named("migrate");
            settings.command = procfile::command_of_line(draft, &mut settings, line);
            draft.tasks.push(Task { service: name_from(main), settings });
            draft.before = Some("migrate".to_owned());
            rest = ", apart from a release command";
        }
        self.add_manual_migration(project, draft);
        for file in declared.origins {
            draft.skip(format!("{file}{rest}: Compose describes the services"));
        }
    }

    fn add_manual_migration(&self, project: &Project<'_>, draft: &mut Draft) {
        for entry in self.entries {
            let service = name_from(entry.name);
            let line = entry.command_line();
            let migrates_itself = matches(MIGRATES, &line)
                || entry.built.as_ref().is_some_and(|it| it.migrates_at_start(project, &line));
            if draft.tasks.is_empty()
                && !migrates_itself
                && draft.services.iter().any(|it| it.name == service)
                && let Some(settings) = manual::migration(project, entry)
            {
                draft.before = Some(settings.name.clone());
                draft.check(manual::note(&settings));
                manual::check_ready_django(draft, &service, &settings);
                draft.tasks.push(Task { service, settings });
            }
        }
    }

    fn add_habits_of(&self, draft: &mut Draft, entry: &Entry<'_>) {
        let Some(image) = &entry.built else { return };
        let mut app = App::new(&image.source(self.project), "", "");
        app.draft.build.dockerfile = Some(image.build.clone());
        app.image_variables = image.variables();
        app.runs_everything = image.runs_everything(self.project);
        apply_habits(&mut app);

        for service in services_of(draft, image).filter(|it| it.takes_requests()) {
            if !service.probe.is_declared {
                let path = app.web.probe.path.clone();
                service.probe.path = path.or(Some(listening::probe_path(&app.code)));
            }
            service.other.extend(app.web.other.iter().map(|(key, value)| (*key, value.clone())));
            if service.env.keys().any(|name| name.ends_with("ALLOWED_HOSTS")) {
                app.draft.code_checks.retain(|note| !note.contains("ALLOWED_HOSTS"));
            } else {
                service.probe.host.clone_from(&app.web.probe.host);
            }
            let for_gateway = app.web.env.iter().filter(|(name, _)| matches(FOR_GATEWAY, name));
            for (name, value) in for_gateway {
                if !service.has_variable(name) {
                    service.set(name, value);
                }
            }
        }

        turn_off_debug(draft, image, &app.web);
        add_own_keys(draft, image, &app.code);
        add_unlisted_variables(draft, image, &app);

        let service = name_from(entry.name);
        let has_server = self.entries.iter().filter_map(Entry::store).any(|it| it.is_sql());
        let mut has_database = has_server && !knows_only_sqlite(&app.code);
        if !has_database
            && let Some(main) =
                draft.services.iter_mut().find(|it| it.name == service && it.data.is_empty())
        {
            has_database = keep_files(&mut app, main);
        }
        services_of(draft, image).for_each(|service| keep_unless_mounted(service, &app.kept));
        if let Some(main) = draft.services.iter_mut().find(|it| it.name == service) {
            data::check_local_state(&mut app.draft, main, &app.code);
        }
        let own = services_of(draft, image).collect();
        let is_known_to_share = app.has_several_processes || image.starts_several_processes();
        if app.may_run_twice() {
            data::share_among_releases(own, is_known_to_share, &app.dependencies);
        }

        for note in &app.draft.code_checks {
            draft.check(note);
        }
        if has_database
            && draft.tasks.is_empty()
            && draft.services.iter().any(|it| it.name == service)
            && !app.migration.is_empty()
            && !app.runs_everything
            && !image.migrates_at_start(self.project, &entry.command_line())
        {
            let command = with_assets(app.migration, entry);
            let settings = Service { command, ..Service::named("migrate") };
            draft.tasks.push(Task { service, settings });
            draft.before = Some("migrate".to_owned());
            draft.check("task.migrate is a guess from the framework; Compose runs no migration");
        }
    }
}

/// Lets Django's `migration` also fill the volume from which a proxy serves the assets of `entry`.
fn with_assets(migration: Vec<String>, entry: &Entry<'_>) -> Vec<String> {
    let line = migration.join(" ");
    let has_volume = entry.mounts().iter().any(|it| !it.is_bind && it.target.contains("static"));
    match line.strip_suffix(" migrate --noinput") {
        Some(manage) if has_volume && !entry.command_line().contains("collectstatic") => {
            shell(&format!("{line} && {manage} collectstatic --noinput"))
        }
        _ => migration,
    }
}

/// Gives `main` the variables for its own address that the project's env files have in comments.
pub fn add_suggested_address(
    project: &Project<'_>,
    entries: &[Entry<'_>],
    draft: &mut Draft,
    main: &str,
) {
    let Some(entry) = entries.iter().find(|entry| entry.name == main) else { return };
    let Some(service) = draft.services.iter_mut().find(|it| it.name == name_from(main)) else {
        return;
    };
    let image = short_name(entry.ready_image.as_deref().unwrap_or(main));
    let own = format!("{}_URL", image.split('-').next().unwrap_or(image).to_uppercase());
    let files = project.find(r"^([\w-]+/)?([\w.-]*\.env|\.env\.(example|sample))$");
    let suggestion = r"^# ?([A-Z][A-Z0-9_]*)=https://[\w.-]*example\.com(?:,|/?$)";
    for name in captures(suggestion, &project.read_all(&files)) {
        if !service.has_variable(&name)
            && let Some(url) = address::stand_in(if name == own { "URL" } else { &name }, "")
        {
            service.set(&name, url);
        }
    }
}

/// The services that run `image`.
fn services_of<'d>(
    draft: &'d mut Draft,
    image: &'d Image,
) -> impl Iterator<Item = &'d mut Service> {
    draft.services.iter_mut().filter(|service| service.build.as_ref() == Some(&image.build))
}

/// Gives the services of `image` the values that turn off the debug pages of `web`'s framework.
/// They replace those of Compose, because they follow from how the code reads them.
fn turn_off_debug(draft: &mut Draft, image: &Image, web: &Service) {
    for (name, off) in web.env.iter().filter(|(name, _)| name.contains("DEBUG")) {
        for service in services_of(draft, image) {
            service.set(name, off);
        }
    }
}

/// Keeps those of `folders` for which Compose has no volume of the same name.
fn keep_unless_mounted(service: &mut Service, folders: &[String]) {
    for folder in folders {
        let is_it = |path: &String| path.split('/').any(|part| part == file_name(folder));
        if !service.data.values().flatten().any(is_it) {
            service.keep(folder);
            service.instances = Some(1);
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
    for name in variables::read_by(code).into_iter().filter(|name| is_own_key(name)) {
        let names = [name.clone(), format!("{name}_FILE")];
        let has_it = |service: &Service| names.iter().any(|name| service.has_variable(name));
        if draft.services.iter().any(has_it) || image.text.contains(&names[1]) {
            continue;
        }
        let secret = draft.secrets.add_variable(&name, "");
        for service in services_of(draft, image) {
            service.set_secret(&name, secret.clone());
        }
    }
}

/// A Compose file lists only the variables whose defaults are wrong on a developer's machine.
fn add_unlisted_variables(draft: &mut Draft, image: &Image, app: &App<'_>) {
    let example = EnvFile::example_of(&app.project).unwrap_or_default();
    let given = app.given();
    let lines = example.entries.iter().map(|(name, value)| format!("{name}={value}\n"));
    let text = String::from_iter(lines) + &app.code;
    for service in services_of(draft, image) {
        address::replace_local_defaults(service, &text, &given);
    }
    variables::report_unset(draft, &example, &app.code, &given);
}

/// Keeps the files that only a mounted working copy kept so far. Returns whether there are any.
fn keep_files(app: &mut App<'_>, service: &mut Service) -> bool {
    app.keep_files(&EnvFile::default());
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
pub fn generate_passwords(draft: &mut Draft) {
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
