//! Adds what a Compose file leaves unsaid: the framework's habits, and the source of passwords.

use super::{
    super::{apply_habits, dockerfile::Image},
    convert::Converter,
    entry::Entry,
};
use crate::{
    app::App,
    data,
    draft::{Draft, Service, Task},
    listening,
    secrets::{Source, is_own_key},
    text::{matches, name_from},
};

/// Variables with which a framework accepts the hosts and the headers that a gateway sends.
const FOR_GATEWAY: &str = "HOSTS|^FORWARDED_|^PROTOCOL_HEADER$";

impl Converter<'_> {
    /// Adds what the main service's framework suggests, and Compose has no key for.
    pub fn add_habits(&self, draft: &mut Draft, main: &str) {
        let Some(entry) = self.entries.iter().find(|entry| entry.name == main) else { return };
        let Some(image) = &entry.built else { return };
        let mut app = App::new(&image.source(self.project), "", "");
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
            && !image.migrates_at_start(self.project, &entry.command_line())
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
