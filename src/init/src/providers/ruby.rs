//! Ruby projects with Bundler: Rails, other Rack applications, and Jekyll sites.

use super::{Miss, Outcome, node};
use crate::{
    project::{Project, without_comments},
    providers::app::{App, COPY_ALL},
    secrets::Source,
    text::{capture, captures, matches, words},
    versions::Language,
};

const DATABASE_FILE: &str = "config/database.yml";

const RUBY: Language = Language {
    tool: "ruby",
    version_files: &[".ruby-version"],
    ask: &["ruby", "--version"],
    installer: Some(&["bundle", "--version"]),
    known: &["3.4", "3.3", "3.2", "3.1", "4.0", "3.0", "2.7"],
};

/// Installs the gems into the artifact, and starts the framework's server.
pub(super) fn draft(project: &Project<'_>) -> Outcome {
    if !project.has("Gemfile") {
        return Err(Miss::Absent);
    }
    let mut app = App::new(project, "Ruby", "Gemfile");
    let is_app = habits(&mut app);
    let is_site = project.has("_config.yml") && !is_app;
    if !is_app && !is_site {
        return Err(Miss::Unusable("Gemfile: found neither config.ru nor a Procfile".to_owned()));
    }

    let gemfile = project.read("Gemfile");
    let exact = capture(r#"^ruby +["'](\d+\.\d+\.\d+)["']"#, &gemfile);
    let locked = capture(r"^RUBY VERSION\s+ruby (\d+\.\d+)", &project.read("Gemfile.lock"));
    let ranges = captures("^ruby (.*)", &gemfile);
    let version = RUBY.choose(project, exact.or(locked), &ranges);
    app.use_image(version.map(|version| format!("ruby:{version}")));
    install(&mut app);
    if is_site {
        app.draft.kind = "Jekyll".to_owned();
        app.run("JEKYLL_ENV=production bundle exec jekyll build");
        return Ok(app.finish_as_site("_site", false));
    }

    node::build_assets(&mut app);
    let puma = without_comments(&project.read("config/puma.rb"));
    if let Some(path) = capture(r#"["'](?:unix://)?(/(?:home|srv|var|opt)/[\w./-]+)"#, &puma) {
        app.draft.check(format!(
            "PUMA MAY NOT START: config/puma.rb names {path}, which is missing here"
        ));
    }
    if app.web.image.is_some() && app.depends_on("execjs") && !app.depends_on("mini_racer") {
        app.draft
            .check("the gem execjs may need Node.js when Rails starts, and the image has none");
    }
    app.web.set("RACK_ENV", "production");
    app.web.path.push("bin".to_owned());
    if app.depends_on("sprockets|sprockets-rails|propshaft") && app.draft.kind == "Rails" {
        app.build_loads_app = true;
        app.run("bundle exec rails assets:precompile");
    }
    app.package(COPY_ALL);
    Ok(app.finish())
}

fn install(app: &mut App<'_>) {
    let mut settings =
        vec![("BUNDLE_PATH", "vendor/bundle"), ("BUNDLE_WITHOUT", "development:test")];
    if app.project.has("Gemfile.lock") {
        // A lock file from another system lacks this platform, and could not be used frozen.
        if !matches(r"^  (ruby|\w+-linux\S*)$", &app.project.read("Gemfile.lock")) {
            app.run("BUNDLE_FROZEN=false bundle lock --add-platform ruby");
        }
        settings.push(("BUNDLE_FROZEN", "true"));
    }
    for (name, value) in settings {
        app.draft.build.env.insert(name.to_owned(), value.to_owned());
        app.web.set(name, value);
    }
    app.run("bundle install");
}

/// Finds the framework, its command and its migration. False if this is no application in Ruby.
pub(super) fn habits(app: &mut App<'_>) -> bool {
    let project = app.project.clone();
    let is_declared = matches(r"\b(bundle|ruby|rake|rackup|puma)\b", &project.read("Procfile"));
    if !project.has("Gemfile") || !project.has("config.ru") && !is_declared {
        return false;
    }
    app.code = project.code(r"\.(rb|ru)$|^config/\w+\.yml$");
    app.dependencies = without_comments(&project.read_all(&["Gemfile", "Gemfile.lock"]));
    if project.has("config/application.rb") {
        describe_rails(app);
    } else if project.has("config.ru") {
        let server = if app.depends_on("puma") { "puma" } else { "rackup --host ${address}" };
        app.web.command = words(&format!("bundle exec {server} --port ${{port.http}}"));
    }
    if app.depends_on("sidekiq") {
        app.implied.push("REDIS_URL");
        app.workers.push(("worker".to_owned(), words("bundle exec sidekiq")));
    }
    true
}

fn describe_rails(app: &mut App<'_>) {
    let project = app.project.clone();
    app.draft.kind = "Rails".to_owned();
    app.has_several_processes = true;
    app.web.command = words("bundle exec rails server --binding ${address} --port ${port.http}");
    app.web.set("RAILS_ENV", "production");
    app.web.set("RAILS_LOG_TO_STDOUT", "1");
    app.web.set("RAILS_SERVE_STATIC_FILES", "1");
    app.web.set_secret("SECRET_KEY_BASE", app.draft.secrets.add("secret_key_base", Source::Random));
    let has_credentials = !project.find(r"^config/credentials.*\.enc$").is_empty()
        || project.read_ignored("config/master.key").is_some();
    if has_credentials && app.code.contains("application.credentials")
        || matches("require_master_key *= *true", &app.code)
    {
        // The view reads no link that leads out of the repository, and neither may the command.
        let source = match project.read_ignored("config/master.key") {
            Some(_) => Source::File(crate::text::join(&project.folder, "config/master.key")),
            None => Source::User("the content of config/master.key".to_owned()),
        };
        app.web.set_secret("RAILS_MASTER_KEY", app.draft.secrets.add("rails_master_key", source));
    }
    if matches(r#"^ *get ["']/?up["']"#, &project.read("config/routes.rb")) {
        app.web.probe.declare("/up");
    }
    if project.has("config/queue.yml") && project.read("config/puma.rb").contains("SOLID_QUEUE") {
        app.web.set("SOLID_QUEUE_IN_PUMA", "true");
    }
    if database_file(&project).is_some() || !project.find(r"^db/(schema\.rb|migrate/)").is_empty() {
        supply_database_file(app);
        app.migration = words("bundle exec rails db:prepare");
        // On Heroku, DATABASE_URL overrides the adapter that the file names.
        if !uses_sqlite(&project) || app.depends_on("pg") {
            app.implied.push("DATABASE_URL");
        }
    }
    // Any later commit may begin to attach files, so it does not count whether a model does yet.
    let production = without_comments(&project.read("config/environments/production.rb"));
    if matches(r"active_storage\.service *=.*\blocal\b", &production) {
        app.kept.push("./storage".to_owned());
    }
    app.keep_database = Some(keep_files);
}

/// `config/database.yml`, or else its template.
fn database_file<'v>(project: &Project<'v>) -> Option<&'v str> {
    let template = r"^config/database(\.yml)?[.-](sample|example|template|dist)(\.yml)?$";
    project.first_of(&[DATABASE_FILE]).or_else(|| project.find(template).into_iter().next())
}

/// Many projects let each machine have its own file, and Rails does not start without a database.
fn supply_database_file(app: &mut App<'_>) {
    match database_file(&app.project) {
        Some(DATABASE_FILE) => {}
        Some(template) if app.is_scripted() => {
            app.run(format!("cp {template} {DATABASE_FILE}"));
            app.draft
                .check(format!("{DATABASE_FILE} is not in git, so the build copies {template}"));
        }
        _ => app.draft.check_code(format!(
            "{DATABASE_FILE} is not in git: Rails starts only if the build makes it, or with \
             DATABASE_URL"
        )),
    }
}

/// The section of the database's settings for production.
fn production_database(project: &Project<'_>) -> String {
    capture(r"^production:\n((?:(?: .*)?\n)*)", &all_databases(project)).unwrap_or_default()
}

fn all_databases(project: &Project<'_>) -> String {
    without_comments(&project.read(database_file(project).unwrap_or(DATABASE_FILE)))
}

/// That section, and then the whole file.
fn database_settings(project: &Project<'_>) -> String {
    production_database(project) + &all_databases(project)
}

fn uses_sqlite(project: &Project<'_>) -> bool {
    capture(r"adapter: *(\w+)", &database_settings(project)).as_deref() == Some("sqlite3")
}

fn keep_files(app: &mut App<'_>) {
    if app.has_database_server() || !uses_sqlite(&app.project) {
        return;
    }
    let file = capture(r"database: *(\S+)", &production_database(&app.project))
        .or_else(|| capture(r"database: *(\S*production\S*)", &all_databases(&app.project)));
    if file.is_some_and(|file| file.starts_with("storage/")) {
        app.web.keep("./storage");
    } else {
        let file = app.web.kept_file("production.sqlite3");
        app.web.set("DATABASE_URL", format!("sqlite3:{file}"));
    }
}
