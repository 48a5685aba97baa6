//! Tests single habits of public projects, each of which once spoiled a first push.

use super::*;

#[test]
fn every_sqlite_file_is_kept() {
    let files = r#"
-- package.json
{ "dependencies": { "express": "5", "sqlite3": "5" } }
-- app.js
const sessions = new SQLiteStore({ db: 'visits.db', dir: './run' });
const notes = new sqlite3.Database('./books/notes.db');
const tags = new sqlite3.Database('tags.db');
log('shop.db');
"#;
    assert_has(files, &["keeps ./run", "keeps ./books", "ln -s .sqlite/tags.db"]);
    assert_lacks(files, "shop.db");
}

#[test]
fn database_that_code_names_in_parts_becomes_an_accessory() {
    let files = r#"
-- package.json
{ "dependencies": { "pg": "8" } }
-- app.js
const { DBHOST, DBUSER: user,
  DBPASS = "" } = process.env;
"#;
    assert_has(files, &[r#"env.DBHOST = "db""#, r#"env.DBUSER = "app""#, "secrets.DBPASS"]);
    assert_lacks(&files.replace(r#""pg""#, r#""sqlite3": "5", "pg""#), "[accessory");
}

#[test]
fn compose_gets_the_server_of_its_image_and_the_keys_of_its_code() {
    let files = r#"
-- compose.yaml
services:
  web: { build: ., command: npm run dev, ports: ["5173:5173"] }
-- Dockerfile
FROM node:22
COPY . .
EXPOSE 3000
CMD ["node", "app.js"]
-- package.json
{}
-- app.js
sign(process.env.JWT_SECRET)
"#;
    assert_has(files, &["the image's command, port 3000", "secrets.JWT_SECRET"]);
    let with_shell = files.replace(r#""node", "app.js""#, r#""bash""#);
    assert_has(&with_shell, &["Node.js, from", "node app.js", "it starts no application"]);
}

#[test]
fn dockerfile_that_packages_an_earlier_build_gives_way_to_the_language() {
    let files = r#"
-- Dockerfile
FROM node:22
COPY dist/api api
-- package.json
{ "scripts": { "build": "tsc", "start": "node dist/api" } }
-- .example.env
REGION=north
"#;
    assert_has(files, &["Node.js, from", "it copies dist, which is not in git", "env.REGION"]);
    assert_has(&format!("{files}-- dist/api/index.js"), &["Dockerfile, from"]);
}

#[test]
fn flask_script_gets_its_tables_and_one_process() {
    let files = r#"
-- requirements.txt
flask
-- app.py
app = Flask(__name__)
if __name__ == "__main__":
    with app.app_context():
        db.create_all()
"#;
    assert_has(files, &["m.db.create_all(), before each deploy", "--workers 1 "]);
    assert_lacks(&format!("{files}        db.drop_all()"), "create_all");
}

#[test]
fn site_for_a_subpath_is_built_for_the_root() {
    let files = r#"
-- package.json
{ "scripts": { "build": "tsc && vite build" }, "devDependencies": { "vite": "5" } }
-- vite.config.js
  base: "/shop/",
"#;
    assert_has(files, &["npm run build -- --base=/"]);
}

#[test]
fn old_site_gets_the_tools_of_its_time() {
    let files = r#"
-- package.json
{ "scripts": { "build": "react-scripts build" }, "dependencies": { "react-scripts": "^4.0.3" },
  "homepage": "https://example.com/shop" }
-- package-lock.json
{
  "lockfileVersion": 1
}
"#;
    assert_has(files, &["node:16", "npm ci --legacy-peer-deps", r#"env.PUBLIC_URL = "/""#]);
}

#[test]
fn sveltekit_as_generated_builds_a_server() {
    let files = r#"
-- package.json
{ "scripts": { "build": "vite build" }, "devDependencies": { "@sveltejs/kit": "2" } }
-- svelte.config.js
import adapter from '@sveltejs/adapter-auto';
"#;
    assert_has(files, &["SvelteKit, from", "env.GCP_BUILDPACKS", r#"["node", "build"]"#]);
}

#[test]
fn mkdocs_site_is_built_and_served_as_files() {
    let files = "\n-- requirements.txt\nmkdocs-material\n-- mkdocs.yml";
    assert_has(files, &["mkdocs build", "static files"]);
}

#[test]
fn queries_that_the_compiler_checks_need_their_prepared_files() {
    let files = "\n-- Cargo.toml\npackage.name = 'shop'\n-- src/main.rs\nsqlx::query!(\"\")";
    assert_has(files, &["THE BUILD WILL FAIL"]);
    assert_has(&format!("{files}\n-- .sqlx/query.json"), &["env.SQLX_OFFLINE"]);
}

#[test]
fn language_without_a_version_is_named_as_a_risk() {
    let files = "\n-- Dockerfile\nFROM python:slim\nCMD python app.py";
    assert_has(files, &["`python:slim` means the newest version"]);
    assert_lacks(&files.replace(":slim", ":3.12-slim"), "newest version");
}

#[test]
fn volume_that_the_code_names_too_is_kept_once() {
    let files = r#"
-- Dockerfile
FROM node:22
WORKDIR /app
VOLUME /app/uploads
CMD ["node", "app.js"]
-- package.json
{}
-- uploads/.gitkeep
"#;
    assert_has(files, &["keeps /app/uploads"]);
    assert_lacks(files, "./uploads");
    assert_has(
        &files.replace("WORKDIR /app", "WORKDIR /srv"),
        &["\"/app/uploads\"", "\"./uploads\""],
    );
}

#[test]
fn language_without_its_package_manager_gets_an_image() {
    let python = "\n-- requirements.txt\nflask";
    let node = "\n-- package.json\n{}\n-- index.js";
    for (files, missing_tool) in [(python, "ensurepip"), (node, "npm")] {
        assert_has(files, &["with the runner's tools"]);
        let repository = Repository { missing_tool, ..Repository::of(files) };
        let report = propose(&repository, &request("")).unwrap().report.to_string();
        assert!(report.contains("in the image"), "{report}");
    }
}

#[test]
fn tables_of_a_setup_command_are_created_without_that_command() {
    let files = r#"
-- requirements.txt
flask
-- app.py
app = Flask(__name__)
db = SQLAlchemy(app)
@app.cli.command()
def reset():
    db.drop_all()
    db.create_all()
"#;
    assert_has(files, &["create_all()", r#"before = "migrate""#]);
    assert_lacks(files, "reset");
    assert_has(&files.replace("SQLAlchemy", "Database"), &["NOTHING CREATES THE TABLES"]);
}

#[test]
fn variables_of_a_schema_count_as_read() {
    let files = r#"
-- package.json
{ "dependencies": { "pg": "8" } }
-- app.js
const settings = check(process.env, {
  COOKIE_SECRET: required,
  DATABASE_URL: z.string(),
  GREEN: 2,
});
"#;
    assert_has(files, &["secrets.COOKIE_SECRET", "secrets.DATABASE_URL"]);
    assert_lacks(files, "GREEN");
}

const DJANGO_AS_GENERATED: &str = r#"
-- requirements.txt
django
-- manage.py
-- shop/wsgi.py
-- shop/settings.py
DEBUG = True
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": BASE / "db.sqlite3"}}
"#;

#[test]
fn django_does_not_show_its_code_to_visitors() {
    assert_has(DJANGO_AS_GENERATED, &["\nDEBUG = False\n"]);
}

#[test]
fn compose_names_what_its_django_loses_and_shows() {
    let compose = r#"-- compose.yaml
services:
  web: { build: . }
  db: { image: "postgres:17" }
  front: { image: nginx, volumes: ["./front.conf:/etc/nginx/conf.d/front.conf"] }
-- front.conf
location / { proxy_pass http://web:8000; }
location /assets/ {
  alias /srv/assets/;
}
-- Dockerfile
FROM python:3.13
COPY . .
CMD gunicorn shop.wsgi
"#;
    let notes = ["the proxy front is kept", "VISITORS SEE YOUR CODE", "EACH DEPLOY LOSES"];
    let files = format!("{DJANGO_AS_GENERATED}{compose}");
    assert_has(&files, &notes);
    assert_has(&files, &[r#"env.FORWARDED_ALLOW_IPS = "*""#]);
}

#[test]
fn secure_session_of_express_needs_to_trust_the_gateway() {
    let files = r#"
-- package.json
{ "dependencies": { "express-session": "1" } }
-- app.js
app.use(session({ cookie: { secure: true } }));
"#;
    assert_has(files, &["LOGINS FAIL"]);
    assert_lacks(&format!("{files}app.set('trust proxy', 1)"), "LOGINS");
}

#[test]
fn probe_is_rare_and_passes_a_rate_limit() {
    let files = r#"
-- package.json
{ "dependencies": { "express": "5", "express-rate-limit": "7" } }
-- app.js
app.use(rateLimit({ max: 60 }));
"#;
    assert_has(files, &["health.interval = \"10s\"", "405, 429]", "ALL VISITORS SHARE"]);
    assert_lacks(&format!("{files}app.set('trust proxy', 1)"), "ALL VISITORS SHARE");

    let in_compose = format!(
        "{files}-- Dockerfile\nFROM node:22\nCOPY . .\nCMD [\"node\", \"app.js\"]\n\
         -- compose.yaml\nservices: {{ web: {{ build: ., ports: [\"80:3000\"] }} }}"
    );
    assert_has(&in_compose, &["Compose", "ALL VISITORS SHARE"]);
}

const DJANGO_IN_COMPOSE: &str = r#"
-- manage.py
os.environ.setdefault("DJANGO_SETTINGS_MODULE", "shop.settings")
-- shop/wsgi.py
-- requirements.txt
Django
-- shop/settings.py
DEBUG = bool(os.environ.get("DEBUG", default=0))
-- Dockerfile
FROM python:3.12
COPY . .
-- compose.yaml
services:
  web:
    build: .
    command: gunicorn shop.wsgi --bind 0.0.0.0:8000
    ports: ["80:8000"]
    environment: [DEBUG=0]
  worker:
    build: .
    command: celery -A shop worker --logfile=logs/celery.log
    environment: [DEBUG=1]
  dashboard:
    build: .
    command: celery -A shop flower --port=5555
    ports: ["5555:5555"]
"#;

#[test]
fn debug_is_off_where_any_text_turns_it_on() {
    assert_has(DJANGO_IN_COMPOSE, &["env.DEBUG = \"\""]);
    assert_lacks(DJANGO_IN_COMPOSE, "env.DEBUG = \"0\"");
    assert_lacks(DJANGO_IN_COMPOSE, "DEBUG is `0`");
}

#[test]
fn dashboard_of_a_queue_does_not_become_public() {
    assert_has(DJANGO_IN_COMPOSE, &["the service dashboard: it is a tool", "[service.worker]"]);
    assert_lacks(DJANGO_IN_COMPOSE, "[service.dashboard]");

    let named_so = DJANGO_IN_COMPOSE.replace("-A shop worker", "-A flower worker");
    assert_has(&named_so, &["[service.worker]"]);
}

#[test]
fn log_that_goes_to_a_file_is_reported() {
    assert_has(DJANGO_IN_COMPOSE, &["service.worker: `swell logs` cannot show logs/celery.log"]);
    for output in ["-", "/dev/stdout"] {
        assert_lacks(&DJANGO_IN_COMPOSE.replace("logs/celery.log", output), "`swell logs`");
    }
}

#[test]
fn sessions_that_no_other_instance_sees_get_one_instance() {
    let in_memory = r#"
-- package.json
{ "dependencies": { "express-session": "1" } }
-- app.js
const session = require('express-session');
app.use(session({ resave: false }));
"#;
    let in_files = in_memory.replace("resave: false", "store: require('session-file-store')()");
    let in_compose = format!(
        "{in_memory}-- Dockerfile\nFROM node:22\nCOPY . .\nCMD [\"node\", \"app.js\"]\n\
         -- compose.yaml\nservices: {{ web: {{ build: ., ports: [\"80:3000\"] }} }}"
    );
    for files in [in_memory, &in_files, &in_compose] {
        assert_has(files, &["instances = 1", "each deploy ends its sessions"]);
    }
    assert_lacks(&in_memory.replace("resave: false", "store: new Redis()"), "instances = 1");
}

#[test]
fn files_that_are_written_and_not_kept_are_reported() {
    let files = r#"
-- package.json
{ "dependencies": { "express": "5" } }
-- app.js
await fs.writeFile(path.join(config.content, name), request.body);
"#;
    assert_has(files, &["each deploy deletes them"]);
    assert_lacks(&files.replace("writeFile", "readFile"), "each deploy deletes them");
}

#[test]
fn only_instance_with_data_is_replaced_without_idle_time() {
    let files = r#"
-- package.json
{ "dependencies": { "express": "5", "sqlite3": "5" } }
-- app.js
const notes = new sqlite3.Database('./books/notes.db');
"#;
    // These two keys make the default drain short.
    assert_has(files, &["instances = 1", "data.books = "]);
    assert_lacks(&files.replace("sqlite3", "pg"), "instances = 1");
}

#[test]
fn sqlite_file_is_kept_where_the_version_of_flask_sqlalchemy_puts_it() {
    let files = r#"
-- requirements.txt
Flask
Flask-SQLAlchemy==2.4.4
-- app.py
app = Flask(__name__)
app.config['SQLALCHEMY_DATABASE_URI'] = 'sqlite:///tasks.db'
"#;
    assert_has(files, &["ln -s .sqlite/tasks.db"]);
    assert_has(&files.replace("2.4.4", "3.1.1"), &["keeps ./instance"]);
}

#[test]
fn url_names_psycopg2_unless_sqlalchemy_is_old_enough_to_assume_it() {
    let files = r#"
-- requirements.txt
Flask
Flask-SQLAlchemy
psycopg2-binary
-- app.py
app = Flask(__name__)
app.config['SQLALCHEMY_DATABASE_URI'] = os.environ['DATABASE_URL']
"#;
    assert_has(files, &["postgresql+psycopg2://"]);
    assert_has(&files.replace("psycopg2-", "SQLAlchemy==2.0.9\npsycopg2-"), &["postgresql://"]);
}
