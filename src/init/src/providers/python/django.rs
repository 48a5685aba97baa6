//! Django projects. What their settings fix for one machine is overridden by a small settings
//! module that the build adds, so the project needs no change.

use super::{gunicorn, import_from};
use crate::{
    address::allow_own_hosts,
    data,
    project::without_comments,
    providers::app::App,
    secrets::{Source, is_own_key, is_secret_name},
    text::{capture, captures, file_name, join, matches, parent, words},
    variables::{CHOOSES_SETTINGS, first_read_by},
};

/// The name of the module that overrides settings.
const OVERRIDES: &str = "swell_settings";
/// Settings that send uploads to another server, whatever the variables say.
const STORES_ELSEWHERE: &str = concat!(
    r#"^(DEFAULT_FILE_STORAGE *= *|STORAGES *= *\{\s*["']default["']: *\{\s*["']BACKEND["']: *)"#,
    r#"["'][\w.]*(storages\.|S3)"#,
);
/// Maximum number of assignments through which a path is followed.
const ASSIGNMENTS_MAX: usize = 4;

/// A project's settings.
struct Settings {
    /// The directory of `manage.py`.
    root: String,
    module: String,
    files: Vec<String>,
    text: String,
}

impl Settings {
    fn find(app: &App<'_>) -> Option<Self> {
        let project = &app.project;
        let manage = project.find(r"^([\w-]+/)?manage\.py$").into_iter().next()?;
        let root = parent(manage).to_owned();
        let entries = [project.find(r"(^|/)wsgi\.py$"), vec![manage]].concat();
        let default = r#"DJANGO_SETTINGS_MODULE['"]\s*,\s*['"]([\w.]+)"#;
        let declared = app.value_of("DJANGO_SETTINGS_MODULE");
        let module = declared.and_then(|it| capture(r"\A([\w.]+)\z", it));
        let module = module.or_else(|| capture(default, &project.read_all(&entries)));
        let mut files = project.find(r"(^|/)settings(/\w+)?\.py$");
        let module = module.or_else(|| Some(module_of(&root, files.first()?)))?;

        // Of several variants, only the chosen one counts, and those that the rest may import.
        let chosen = format!("{}.py", module.replace('.', "/"));
        let is_variant =
            |path: &str| matches(r"/(dev\w*|local|test\w*|prod\w*|staging)\.py$", path);
        let is_certain = |path: &&str| path.ends_with(&chosen) || !is_variant(path);
        let certain = Vec::from_iter(files.iter().copied().filter(is_certain));
        let imported = captures(r"^ *from [\w.]*?(\w+) import \*", &project.read_all(&certain));
        let is_imported =
            |path: &str| imported.iter().any(|it| file_name(path) == format!("{it}.py"));
        files.retain(|path| is_certain(path) || is_imported(path));
        let text = without_comments(&project.read_all(&files));
        Some(Self { root, module, files: files.into_iter().map(str::to_owned).collect(), text })
    }

    /// Each statement that assigns `name`, with the condition on the line above it.
    fn statements(&self, name: &str) -> String {
        let above = format!(r"(?:^ *if .*{name}.*\n)?");
        let statement = format!(r"({above}^ *{name}\b[^=\n]*=(?:.*[(\[,]\s*\n)*.*)");
        captures(&statement, &self.text).join("\n")
    }
}

fn module_of(root: &str, path: &str) -> String {
    let relative = path.strip_prefix(root).unwrap_or(path).trim_start_matches('/');
    relative.trim_end_matches(".py").replace('/', ".")
}

/// Describes a Django project, and adds the packages that it needs. False for any other project.
pub(super) fn describe(app: &mut App<'_>, needed: &mut Vec<&'static str>) -> bool {
    let project = app.project.clone();
    // Other frameworks have a `manage.py` too.
    if app.depends_on("flask") && !app.depends_on("django") {
        return false;
    }
    let Some(settings) = Settings::find(app) else { return false };
    let Some(wsgi) = project.find(r"^[\w/-]*wsgi\.py$").into_iter().next() else { return false };
    let manage = format!("python {}", join(&settings.root, "manage.py"));
    app.draft.kind = "Django".to_owned();
    app.has_several_processes = true;
    app.web.command = gunicorn(&module_of(&settings.root, wsgi), 2);
    import_from(app, &settings.root);
    if matches(r"DATABASES|dj_database_url", &settings.text) {
        app.migration = words(&format!("{manage} migrate --noinput"));
    }
    if matches(r"dj_database_url\.config|env\.db(_url)?\(", &settings.text) {
        app.implied.push("DATABASE_URL");
    }
    if app.depends_on("channels") {
        app.draft.check("service.web.command: Channels needs an ASGI server, such as daphne");
    }

    let mut overrides = Vec::new();
    turn_off_debug(app, &settings, &mut overrides);
    replace_key(app, &settings, &mut overrides);
    allow_hosts(app, &settings, &mut overrides);
    app.keep_database = Some(keep_files);
    if !app.is_scripted() {
        keep_uploads_of_image(app, &settings);
        return true;
    }

    if settings.text.contains("sqlite3") {
        redirect_sqlite(app, &mut overrides);
    }
    if matches("MEDIA_ROOT *=", &settings.text) && stores_uploads(app) {
        overrides.push(r#"MEDIA_ROOT = os.environ["MEDIA_ROOT"]"#);
        let folder = app.web.kept_file("media");
        app.web.set("MEDIA_ROOT", folder);
    }
    let has_static_files = settings.text.contains("django.contrib.staticfiles");
    if has_static_files {
        serve_static_files(&settings, &mut overrides, needed);
    }
    if settings.text.contains("Csrf") && !settings.text.contains("SECURE_PROXY_SSL_HEADER") {
        overrides.push(r#"SECURE_PROXY_SSL_HEADER = ("HTTP_X_FORWARDED_PROTO", "https")"#);
    }
    write_overrides(app, &settings, &overrides);

    if has_static_files {
        app.build_loads_app = true;
        app.run(format!("{manage} collectstatic --noinput"));
    }
    if matches("^COMPRESS_OFFLINE *= *True", &settings.text) {
        app.run(format!("{manage} compress --force"));
    }
    true
}

fn turn_off_debug(app: &mut App<'_>, settings: &Settings, overrides: &mut Vec<&str>) {
    let statements = settings.statements("DEBUG");
    // A plain conversion takes every text but the empty one for true, even "0".
    let is_plain = matches(r"= *(bool\()?os\.[\w.]+\([^)]*\)+ *$", &statements);
    let is_on_by_default = matches("(?i)true|default=1", &statements);
    let variable = first_read_by(&statements);
    if let Some(variable) = &variable
        && variable.contains("DEBUG")
        && (is_plain || is_on_by_default)
    {
        let off = if statements.contains("int(") { "0" } else { "False" };
        app.web.set(variable, if is_plain { "" } else { off });
    }

    let may_be_on = matches("^DEBUG *= *True", &statements);
    let warning = if app.is_scripted() { "" } else { "VISITORS SEE YOUR CODE: " };
    if may_be_on && !app.is_scripted() && variable.is_none() && !statements.contains("False") {
        app.draft.check_code(format!("{warning}the settings have DEBUG = True"));
    } else if may_be_on && let Some(switch) = switch_of_files(app, settings) {
        app.draft.check_code(format!(
            "{warning}{CHOOSES_SETTINGS}{switch}, and one is for development: give that variable \
             its value for production"
        ));
    }

    // Which file runs, and what an expression gives, shows only when the application starts.
    let is_off =
        matches(r"\A(DEBUG *= *False)?\s*\z", &statements) && !settings.text.contains("import *");
    if app.is_scripted() && !is_off {
        overrides.push("DEBUG = False");
        if may_be_on && stores_uploads(app) {
            app.draft
                .check_code("without DEBUG, Django serves no uploads: add a view for MEDIA_URL");
        }
    }
}

/// The variable by which the settings import one file or another, unless it has a value.
fn switch_of_files(app: &App<'_>, settings: &Settings) -> Option<String> {
    let condition = capture(r"^if (.*):\s+from [\w.]+ import \*", &settings.text)?;
    let of_constant =
        || first_read_by(&settings.statements(&capture(r"\A(?:not )?(\w+)", &condition)?));
    let name = first_read_by(&format!(" {condition}")).or_else(of_constant)?;
    app.value_of(&name).is_none().then_some(name)
}

/// Anybody who can read the repository could forge a session with a key that is written there.
fn replace_key(app: &mut App<'_>, settings: &Settings, overrides: &mut Vec<&str>) {
    let statements = settings.statements("SECRET_KEY");
    let is_written = matches(r#"^ *SECRET_KEY\b[^=\n]*= *\(?\s*[rbu]?["']"#, &statements);
    let variable = match first_read_by(&statements) {
        _ if is_written && app.is_scripted() => {
            overrides.push(r#"SECRET_KEY = os.environ["SECRET_KEY"]"#);
            "SECRET_KEY".to_owned()
        }
        None if is_written && matches(r"^ *SECRET_KEY\b[^=\n]*= *\w+[.(]", &statements) => {
            return app.draft.check_code(
                "one SECRET_KEY is in git: make sure that production uses the one that the \
                 settings compute",
            );
        }
        None if is_written => {
            return app.draft.check_code(
                "THE SECRET_KEY IS IN GIT, so its readers can forge sessions: let the settings \
                 read it from the variable SECRET_KEY, and make that a secret",
            );
        }
        // A variable with a usual name is generated in every language.
        Some(name) if is_secret_name(&name) && !is_own_key(&name) => name,
        _ => return,
    };
    app.web.set_secret(&variable, app.draft.secrets.add(&variable, Source::Random));
}

fn allow_hosts(app: &mut App<'_>, settings: &Settings, overrides: &mut Vec<&str>) {
    let statements = settings.statements("ALLOWED_HOSTS");
    let hosts = captures(r#"["'](\*|\.?[a-z0-9][a-z0-9.-]*)["']"#, &statements);
    if let Some(variable) = first_read_by(&statements).filter(|name| name.contains("HOST")) {
        let separator = if matches(r#"split\((["'] ["'])?\)"#, &statements) { " " } else { "," };
        allow_own_hosts(&mut app.web, &variable, &[], separator);
    } else if !hosts.is_empty() && hosts.iter().all(|host| host == "*") {
        // Every host is allowed.
    } else if app.is_scripted() {
        overrides.push(r#"ALLOWED_HOSTS = os.environ["ALLOWED_HOSTS"].split(",")"#);
        let is_further = |host: &&str| !["*", ".localhost"].contains(host);
        let own: Vec<&str> = hosts.iter().map(String::as_str).filter(is_further).collect();
        allow_own_hosts(&mut app.web, "ALLOWED_HOSTS", &own, ",");
    } else {
        let host = hosts.iter().rfind(|host| *host != "*").map_or("localhost", String::as_str);
        app.web.probe.host = Some(host.trim_start_matches('.').to_owned());
        app.draft.check_code(
            "Django refuses each host that ALLOWED_HOSTS lacks: add yours to the settings",
        );
    }
}

/// Keeps the settings from putting a database into the release's directory.
fn redirect_sqlite(app: &App<'_>, overrides: &mut Vec<&str>) {
    overrides
        .push(r#"if "SQLITE_FILE" in os.environ and "sqlite" in DATABASES["default"]["ENGINE"]:"#);
    overrides.push(r#"    DATABASES["default"]["NAME"] = os.environ["SQLITE_FILE"]"#);
    // Some settings read DATABASE_URL only on the platform that they were written for.
    if app.depends_on(r"psycopg[\w-]*") && app.depends_on("dj[-_]database[-_]url") {
        overrides.push(r#"elif "sqlite" in DATABASES["default"]["ENGINE"]:"#);
        overrides.push("    import dj_database_url");
        overrides.push(r#"    DATABASES["default"] = dj_database_url.config()"#);
    }
}

fn stores_uploads(app: &App<'_>) -> bool {
    matches(r"models\.(File|Image)Field|wagtail", &app.code)
        && !matches(STORES_ELSEWHERE, &app.code)
}

/// Keeps `MEDIA_ROOT` where it is, because the settings of an image cannot be overridden.
fn keep_uploads_of_image(app: &mut App<'_>, settings: &Settings) {
    if !stores_uploads(app) {
        return;
    }
    let variable = first_read_by(&settings.statements("MEDIA_ROOT"));
    let folder = match variable {
        Some(variable) => app.value_of(&variable).map(str::to_owned),
        None => settings.files.iter().find_map(|path| media_root(path, &app.project.read(path))),
    };
    match folder.filter(|it| it.starts_with("./") || data::can_be_mounted(it)) {
        Some(folder) => {
            app.draft.check_code(format!(
                "uploads are kept only if MEDIA_ROOT is {folder} in the image, and in `data`"
            ));
            app.kept.push(folder);
        }
        None => app.draft.check_code(data::MEDIA_NOT_FOUND),
    }
}

/// The directory that the settings file `path` with this `text` assigns to `MEDIA_ROOT`.
fn media_root(path: &str, text: &str) -> Option<String> {
    let mut expression = capture("^MEDIA_ROOT *= *(.*)", text)?;
    let mut parts = Vec::new();
    let mut steps_up = 0;
    for _ in 0..ASSIGNMENTS_MAX {
        let names = captures(r#"["']([^"']*)["']"#, &expression);
        if names.iter().any(|name| !matches(r"\A/?\w[\w/-]*\z", name))
            || steps_up > 0 && !names.is_empty()
        {
            return None;
        }
        parts.splice(..0, names);
        steps_up += captures(r"(dirname\(|\.parent\b)", &expression).len();
        if expression.contains("__file__") {
            let folder = (0..steps_up).fold(path, |path, _| parent(path));
            let is_inside = (1..=path.split('/').count()).contains(&steps_up) && !parts.is_empty();
            return is_inside.then(|| format!("./{}", join(folder, &parts.join("/"))));
        }
        let Some(base) = capture(r"\b([A-Z][A-Z_]+)\b", &expression) else {
            return Some(parts.join("/")).filter(|folder| folder.starts_with('/'));
        };
        expression = capture(&format!("^{base} *= *(.*)"), text)?;
    }
    None
}

/// Django itself serves static files only while it is debugged.
fn serve_static_files(
    settings: &Settings,
    overrides: &mut Vec<&str>,
    needed: &mut Vec<&'static str>,
) {
    if !matches("STATIC_ROOT *=", &settings.text)
        || matches(r#"STATIC_ROOT *= *["']/"#, &settings.text)
    {
        overrides.push(r#"STATIC_ROOT = "staticfiles""#);
    }
    if !settings.text.contains("WhiteNoise") && settings.text.contains("MIDDLEWARE") {
        overrides
            .push(r#"MIDDLEWARE = ["whitenoise.middleware.WhiteNoiseMiddleware", *MIDDLEWARE]"#);
        needed.push("whitenoise");
    }
}

fn write_overrides(app: &mut App<'_>, settings: &Settings, overrides: &[&str]) {
    if overrides.is_empty() {
        return;
    }
    app.run(format!("cat >{OVERRIDES}.py <<'END'"));
    app.run(format!("from {} import *", settings.module));
    app.run("import os");
    overrides.iter().for_each(|line| app.run(*line));
    app.run("END");
    app.web.set("DJANGO_SETTINGS_MODULE", OVERRIDES);
    let mut names = captures(r"^ *([A-Z_]+)\S* = ", &overrides.join("\n"));
    names.dedup();
    let names = names.join(", ");
    app.draft.check(format!("build.run adds {OVERRIDES}.py, which overrides {names}"));
}

/// Keeps the SQLite file, unless the application got a database server.
fn keep_files(app: &mut App<'_>) {
    let Some(settings) = Settings::find(app) else { return };
    if app.has_database_server() || !app.is_scripted() && !app.web.data.is_empty() {
        return;
    }
    if app.is_scripted() && settings.text.contains("sqlite3") {
        let file = app.web.kept_file("db.sqlite3");
        app.web.set("SQLITE_FILE", file);
    } else if settings.text.contains("sqlite") {
        data::keep_sqlite(&app.project, &mut app.draft, &mut app.web, &settings.text);
    }
}
