//! PHP projects, with or without Composer. Apache serves them, so their `.htaccess` files apply.

use super::{Miss, Outcome, node};
use crate::{
    draft::{Draft, Service},
    project::Project,
    providers::app::{App, COPY_ALL},
    secrets::Source,
    stores,
    text::{capture, matches, parent, words},
    versions::Language,
};

const PHP: Language = Language {
    tool: "php",
    version_files: &[".php-version"],
    ask: &["php", "--version"],
    installer: None,
    known: &["8.4", "8.3", "8.5", "8.2", "8.1", "8.0", "7.4"],
};
const FRONT_PAGES: [&str; 6] = [
    "public/index.php",
    "web/index.php",
    "public_html/index.php",
    "www/index.php",
    "index.php",
    "src/index.php",
];
/// The extensions that the official image contains.
const BUILT_IN: &str = concat!(
    "^(ctype|curl|date|dom|fileinfo|filter|hash|iconv|json|libxml|mbstring|mysqlnd|openssl|pcre|",
    "pdo|pdo_sqlite|phar|posix|random|reflection|session|simplexml|sodium|spl|sqlite3|tokenizer|",
    "xml|xmlreader|xmlwriter|zlib)$",
);
/// Those that Docker's official image of Drupal adds to that one.
const OF_DRUPAL: &str = "^(gd|pdo_mysql|pdo_pgsql|zip)$";

/// Installs with Composer, and serves the directory of the front page.
pub(super) fn draft(project: &Project<'_>) -> Outcome {
    let page = project.first_of(&FRONT_PAGES).ok_or(Miss::Absent)?;
    let manifest = project.json("composer.json");
    let origin = project.first_of(&["composer.json"]).unwrap_or(page);
    let mut app = App::new(project, "PHP", origin);
    habits(&mut app);

    // The machine's own PHP has no web server, so there is always an image.
    let range = manifest["require"]["php"].as_str().unwrap_or_default().to_owned();
    let version = PHP.pinned(project).unwrap_or_else(|| PHP.best(&[range]));
    app.web.image = Some(format!("php:{version}-apache"));
    if project.has("composer.json") {
        install(&mut app, &version);
    }
    app.package(COPY_ALL);

    let declared = capture(
        r"heroku-php-\w+ (?:-\w \S+ )*([\w/]+?)/?$",
        &app.declared_web().unwrap_or_default(),
    );
    let root = declared.unwrap_or(parent(page).to_owned());
    app.web.listen(Some(80));
    app.has_final_command = true;
    let needed = needed_extensions(&app);
    let mut draft = app.finish();
    provide_extensions(&mut draft, needed, &version);
    if let Some(web) = draft.services.first_mut() {
        web.command = vec!["sh".to_owned(), "-c".to_owned(), start_script(project, web, &root)];
    }
    Ok(draft)
}

fn install(app: &mut App<'_>, version: &str) {
    app.draft.build.image = Some("composer:2".to_owned());
    app.run("export COMPOSER_CACHE_DIR=$XDG_CACHE_HOME/composer");
    if !app.project.has("composer.lock") {
        app.run(format!("composer config platform.php {version}.99"));
        app.draft.check("composer.json has no lock file, so each build may install other versions");
    }
    app.run("composer install --no-dev --optimize-autoloader --no-interaction --ignore-platform-req='ext-*' --ignore-platform-req=php+");
    let lock = app.project.first_of(&["composer.lock", "composer.json"]);
    app.draft.build.cache_key = lock.and_then(|lock| app.project.locate(lock));
    node::build_assets(app);
}

/// The extensions that the application needs beside those of the official image.
fn needed_extensions(app: &App<'_>) -> Vec<String> {
    let mut needed = crate::text::captures(r#""ext-(\w+)""#, &app.project.read("composer.json"));
    let calls =
        [("gd", "imagecreate"), ("mysqli", "new mysqli|mysqli_connect"), ("pgsql", "pg_connect")];
    let called = calls.into_iter().filter(|(_, call)| matches(call, &app.code));
    needed.extend(called.map(|(name, _)| name.to_owned()));
    needed.retain(|name| !matches(BUILT_IN, &name.to_lowercase()));
    needed
}

/// Chooses an image with the `needed` extensions and those for the accessories, if there is one.
fn provide_extensions(draft: &mut Draft, mut needed: Vec<String>, version: &str) {
    if !needed.iter().any(|name| matches("^(mysqli|pgsql)$", name)) {
        let stores = draft.accessories.iter().filter_map(stores::store_of);
        needed.extend(stores.filter_map(|store| match store.program {
            "mysqld" => Some("pdo_mysql".to_owned()),
            "postgres" => Some("pdo_pgsql".to_owned()),
            _ => None,
        }));
    }
    needed.sort();
    needed.dedup();
    if needed.is_empty() {
        return;
    }
    if needed.iter().all(|name| matches(OF_DRUPAL, name)) && ["8.4", "8.5"].contains(&version) {
        let image = format!("drupal:php{version}-apache");
        draft.services.iter_mut().for_each(|service| service.image = Some(image.clone()));
        draft.check(format!(
            "{image} is used only as PHP with the extensions {}, which the image `php` lacks",
            needed.join(", ")
        ));
    } else {
        draft.check(format!(
            "THE IMAGE LACKS the PHP extensions {}: name one that has them, or write a Dockerfile",
            needed.join(", ")
        ));
    }
}

/// Points the image's Apache at `root`, and lets its user write where the application does.
fn start_script(project: &Project<'_>, web: &Service, root: &str) -> String {
    let root = format!("$PWD/{root}");
    let root = root.trim_end_matches('/');
    let writable = ["storage", "bootstrap/cache", "var", "data", "cache", "logs", "tmp", "uploads"];
    let exists = |folder: &&str| project.enter(folder).is_some_and(|it| !it.files().is_empty());
    let mut folders: Vec<&str> = writable.into_iter().filter(exists).collect();
    folders.extend(web.data.values().map(|path| path.as_deref().unwrap_or("${data}/state")));
    let give = if folders.is_empty() {
        String::new()
    } else {
        format!("chown -R www-data {}\n", folders.join(" "))
    };
    format!(
        "a2enmod -q rewrite headers\n\
         cat >/etc/apache2/sites-available/000-default.conf <<END\n\
         DocumentRoot {root}\n\
         <Directory {root}>\n  Require all granted\n  AllowOverride All\n  Options -Indexes\n  \
         FallbackResource /index.php\n</Directory>\n\
         RedirectMatch 404 /([.](?!well-known)|swell.toml|composer[.])\n\
         SetEnvIf X-Forwarded-Proto https HTTPS=on\n\
         END\n\
         {give}exec apache2-foreground\n"
    )
}

/// Finds the framework and its migration. False if the application is not in PHP.
pub(super) fn habits(app: &mut App<'_>) -> bool {
    let project = app.project.clone();
    if project.first_of(&FRONT_PAGES).is_none() {
        return false;
    }
    app.dependencies = project.json("composer.json")["require"].to_string();
    // PHP's web servers give concurrent requests to separate processes.
    app.has_several_processes = true;
    if project.has("artisan") {
        describe_laravel(app);
        return true;
    }
    app.code = project.code(r"\.php$");
    if project.has("bin/console") {
        app.draft.kind = "Symfony".to_owned();
        app.web.set("APP_ENV", "prod");
        app.draft.build.env.insert("APP_ENV".to_owned(), "prod".to_owned());
        if app.depends_on("doctrine/doctrine-migrations-bundle") {
            app.migration = words("php bin/console doctrine:migrations:migrate --no-interaction");
        }
    }
    // An application that protects an empty directory from visitors keeps its files there.
    if project.has("data/.htaccess")
        && !project.content_of("data").iter().any(|it| it.ends_with(".php"))
    {
        app.web.keep("./data");
        app.keep_database = Some(|_| {});
    }
    true
}

fn describe_laravel(app: &mut App<'_>) {
    app.draft.kind = "Laravel".to_owned();
    app.web.set("APP_ENV", "production");
    app.web.set("APP_DEBUG", "false");
    app.web.set("LOG_CHANNEL", "stderr");
    app.web.set_secret("APP_KEY", app.draft.secrets.add("app_key", Source::LaravelKey));
    app.migration = words("php artisan migrate --force");
    if app.project.read("bootstrap/app.php").contains("health: '/up'") {
        app.web.probe.declare("/up");
    }
    let example = app.project.read(".env.example");
    let usual = matches("^DB_HOST=", &example).then(|| "mysql".to_owned());
    let connection = capture(r"^DB_CONNECTION=(\w+)", &example).or(usual);
    match connection.as_deref() {
        Some("sqlite") | None => {
            let file = app.web.kept_file("database.sqlite");
            app.web.set("DB_DATABASE", file);
        }
        Some(server) => app.dependencies += &format!(" {server}"),
    }
    app.web.keep("./storage/app");
    let settings = app.project.code(r"(?i)(^|/)config/session\.php$");
    let default = capture(r"env\('SESSION_DRIVER', *'(\w+)'", &settings);
    if capture(r"^SESSION_DRIVER=(\w+)", &example).or(default).is_some_and(|it| it == "file") {
        app.kept.push("./storage/framework/sessions".to_owned());
    }
    app.keep_database = Some(|_| {});
    if !app.project.content_of("app/Jobs").is_empty() {
        app.workers.push(("worker".to_owned(), words("php artisan queue:work")));
    }
}
