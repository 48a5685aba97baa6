//! Tests that what a project declares is merged, with production first and guesses last.

use super::*;

const NODE: &str = r#"
-- Dockerfile
FROM node:22
COPY . .
EXPOSE 3000
CMD ["node", "server.js"]
-- server.js
connect(process.env.DATABASE_URL)
-- package.json
{ "scripts": { "start": "node server.js" }, "dependencies": { "pg": "8", "socket.io": "4" } }
"#;

const FLY: &str = r#"-- fly.toml
primary_region = "north"
[deploy]
release_command = "node migrate.js"
[env]
APP_URL = "https://shop.fly.dev"
[processes]
app = "node server.js --fast"
mailer = "node mailer.js"
[mounts]
destination = "/files"
[http_service]
internal_port = 8080
checks = [{ path = "/alive" }]
"#;

#[test]
fn fly_gives_processes_migration_port_probe_data_and_address() {
    let files = format!("{NODE}{FLY}");
    let lines = [
        "node server.js --fast, port 8080, probed at /alive, keeps /files",
        "node migrate.js, before each deploy",
        r#"env.APP_URL = "${url}""#,
        "these keys of fly.toml: primary_region",
    ];
    assert_has(&files, &lines);
    assert!(service(&parsed(&files), "mailer").ports.is_empty());
}

#[test]
fn platform_comes_before_the_procfile() {
    let files = format!("{NODE}{FLY}-- Procfile\nrelease: node old.js\nworker: node old.js");
    assert_has(&files, &["node migrate.js, before", "Procfile: `release`, because another"]);
    assert_lacks(&files, "old.js");
}

#[test]
fn application_that_its_platform_did_not_publish_is_internal() {
    let declarations = [
        "fly.toml\napp = 'shop'",
        "fly.toml\n[broken",
        "render.yaml\nservices: [{ type: pserv, name: shop, runtime: docker }]",
        "config/deploy.yml\nservers: { web: { proxy: false } }",
    ];
    for declaration in declarations {
        let file = parsed(&format!("{NODE}-- {declaration}"));
        assert!(service(&file, "web").proxy.internal, "{declaration}");
    }
}

#[test]
fn render_gives_its_database_and_names_the_service_that_is_left_out() {
    let files = NODE.to_owned()
        + r#"-- render.yaml
databases: [{ name: main, postgresMajorVersion: "16" }]
services:
  - type: web
    name: shop
    runtime: docker
    envVars:
      - { key: STORE, fromDatabase: { name: main, property: connectionString } }
      - { key: SIGNATURE, generateValue: true }
  - { type: cron, name: nightly }
"#;
    assert_has(
        &files,
        &["postgres:16", "secrets.STORE", "rand -hex 32) | swell secret set signature"],
    );
    let text = propose(&Repository::of(&files), &request("")).unwrap().text;
    assert!(text.contains("\n# left out: nightly: "), "{text}");
}

#[test]
fn kamal_gives_roles_volumes_variables_and_stores() {
    let files = NODE.to_owned()
        + r#"-- config/deploy.yml
service: shop
servers: { web: [192.0.2.1], job: { cmd: node jobs.js } }
volumes: ["files:/files"]
env: { clear: { THREADS: 4, BUILT: "<%= now %>" }, secret: [PAYMENT_TOKEN] }
accessories: { db: { image: "postgres:15" } }
"#;
    let lines =
        ["[service.job]", "keeps /files", "env.THREADS", "secrets.PAYMENT_TOKEN", "postgres:15"];
    assert_has(&files, &lines);
    assert_lacks(&files, "<%");
}

#[test]
fn heroku_without_docker_is_built_from_its_language() {
    let files =
        NODE.to_owned() + "-- heroku.yml\nbuild: { languages: [nodejs] }\nrun: { web: shop }";
    assert!(parsed(&files).build.dockerfile.is_none());
    assert_has(&files, &[r#"command = ["shop"]"#]);
}

#[test]
fn worker_does_not_get_the_affinity_of_its_web_service() {
    let file = parsed(&format!("{NODE}-- Procfile\nweb: node server.js\nworker: node jobs.js"));
    assert!(service(&file, "web").proxy.affinity && !service(&file, "worker").proxy.affinity);
}

#[test]
fn secret_that_only_an_example_names_is_optional_unless_the_code_insists() {
    let files = "\n-- requirements.txt\nflask\n-- app.py\napp = Flask(__name__)\n\
                 os.environ['PAY_TOKEN']\n-- .env.example\nMAPS_KEY=abc\nPAY_TOKEN=abc";
    let text = propose(&Repository::of(files), &request("")).unwrap().text;
    assert_eq!(Vec::from_iter(crate::optional_secrets(&text, &parsed(files))), ["maps_key"]);
}

const DEVELOPMENT: &str = r#"
-- Dockerfile
FROM python:3.13
COPY . /app
EXPOSE 5000
ENTRYPOINT ["/app/start"]
CMD ["server"]
-- start
case "$1" in
  worker) exec work ;;
  create_db)
    exec ./manage.py tables
    ;;
esac
-- manage.py
def tables():
    db.create_all()
-- Makefile
	docker compose run web create_db
-- compose.yaml
x-app: &app
  build: { context: ., args: { SKIP_ASSETS: "1" } }
  volumes: [".:/app"]
  environment: { STORE: "postgres://db/shop", APP_ENV: development, MAIL_HOST: mail }
services:
  web: { <<: *app, command: dev_server, ports: ["5001:5000"] }
  jobs: { <<: *app, command: dev_worker }
  db: { image: "postgres:17", command: postgres -c fsync=off }
  mail: { image: axllent/mailpit }
"#;

#[test]
fn compose_for_development_gives_only_accessories_and_the_way_to_them() {
    let text = propose(&Repository::of(DEVELOPMENT), &request("")).unwrap().text;
    assert!(crate::hazards(&text, "production").is_empty(), "{text}");
    assert!(!crate::text::matches("SKIP_ASSETS|dev_|fsync|mail", &text), "{text}");
    assert_has(DEVELOPMENT, &["[accessory.db]", r#"env.STORE = "postgres://db/shop""#]);
    assert_eq!(service(&parsed(DEVELOPMENT), "jobs").own_words(), ["worker"]);
}

#[test]
fn command_that_creates_tables_runs_only_if_its_code_drops_none() {
    assert_has(DEVELOPMENT, &["/app/start create_db, before each deploy"]);
    let drops = DEVELOPMENT.replace("    db.create_all", "    db.drop_all()\n    db.create_all");
    assert_lacks(&drops, "create_db");
}

#[test]
fn procfile_migrates_beside_a_compose_file() {
    let files = NODE.to_owned()
        + "-- compose.yaml\nservices: { web: { build: ., ports: [3000] } }\n\
           -- Procfile\nrelease: node migrate.js";
    assert_has(&files, &["node migrate.js, before each deploy"]);
}

#[test]
fn nothing_is_added_to_an_image_that_runs_everything() {
    let files = r#"
-- Dockerfile
FROM ruby:3.4
COPY . .
EXPOSE 80
CMD ["bin/boot"]
-- bin/boot
start_all("Procfile")
-- Procfile
web: bin/rails server
redis: redis-server
jobs: bundle exec sidekiq
-- Gemfile
gem "sidekiq"
-- config.ru
-- config/application.rb
-- config/database.yml
"#;
    let file = parsed(files);
    assert_eq!(file.programs().count(), 1);
    assert!(file.task.is_empty() && service(&file, "web").own_words().is_empty());
}

#[test]
fn dockerfile_for_production_is_found_in_its_usual_folders() {
    for path in ["Docker/Dockerfile", "docker/prod/Dockerfile", "deploy/Dockerfile.production"] {
        let files = format!("\n-- Dockerfile.dev\nFROM a\n-- {path}\nFROM nginx\nCOPY . /srv");
        assert_eq!(parsed(&files).build.dockerfile.unwrap(), path);
    }
}

#[test]
fn commands_of_litefs_run_without_it() {
    let files = NODE.replace(r#"CMD ["node", "server.js"]"#, "ENV DIR=/db\nCMD litefs mount")
        + "-- litefs.yml\nfuse: { dir: '${DIR}' }\nproxy: { target: 'localhost:8081' }\n\
           exec: [{ cmd: node migrate.js }, { cmd: node server.js }]";
    assert_has(&files, &["node migrate.js && exec node server.js, port 8081", "keeps /db"]);
}

#[test]
fn php_gets_an_image_with_the_driver_of_its_database_or_a_note() {
    let files = "\n-- artisan\n-- public/index.php\n-- .env.example\nDB_HOST=localhost\n\
                 -- composer.json\n{ \"require\": { \"ext-gd\": \"*\" } }";
    assert_has(files, &["used only as PHP with the extensions gd, pdo_mysql"]);
    assert_has(&files.replace("ext-gd", "ext-ldap"), &["THE IMAGE LACKS"]);
}

#[test]
fn application_that_loads_its_example_keeps_the_values_of_that() {
    let files = "\n-- package.json\n{}\n-- app.js\nprocess.loadEnvFile('.env.example')\n\
                 -- .env.example\nMAPS_KEY=abc\nSESSION_SECRET=abc";
    assert_eq!(Vec::from_iter(service(&parsed(files), "web").secrets.keys()), ["SESSION_SECRET"]);
}

#[test]
fn database_is_named_by_its_url_or_by_its_parts_and_not_by_both() {
    let files = NODE.replace("connect(", "connect(process.env.DATABASE_HOST || ");
    assert_has(&files, &["secrets.DATABASE_URL"]);
    assert_lacks(&files, "env.DATABASE_HOST");
}
