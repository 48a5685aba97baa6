//! Tests that what a project really runs with outranks a guess, and that a gap is not silent.

use super::*;
use crate::hazards_in_code;

const IMAGE: &str =
    "\n-- Dockerfile\nFROM node:22\nCOPY . .\nEXPOSE 3000\nCMD [\"node\", \"a.js\"]\n";
const COMPOSE: &str = "\n-- compose.yaml\nservices: { web: { build: ., ports: ['3000:3000'] } }";
const TWO_SETTINGS: &str = r#"
-- requirements.txt
django
gunicorn
-- manage.py
os.environ.setdefault("DJANGO_SETTINGS_MODULE", "shop.settings")
-- shop/wsgi.py
-- shop/settings/__init__.py
if os.environ.get("LIVE"):
    from .prod import *
else:
    from .dev import *
-- shop/settings/prod.py
DEBUG = False
-- shop/settings/dev.py
DEBUG = True
SECRET_KEY = "sesame"
"#;

#[test]
fn django_gets_neither_debug_nor_a_committed_key_whichever_settings_run() {
    let lines = [
        "\nDEBUG = False\nSECRET_KEY = os.environ[\"SECRET_KEY\"]\n",
        "rand -hex 32) | swell secret set secret_key",
        "which overrides DEBUG, SECRET_KEY, ALLOWED_HOSTS",
        "choose their file by LIVE",
    ];
    assert_has(TWO_SETTINGS, &lines);
    assert_lacks(TWO_SETTINGS, "Not set");

    let with_default = TWO_SETTINGS.replace("\"sesame\"", "os.getenv('SHOP_KEY', 'sesame')");
    assert_has(&with_default, &["rand -hex 32) | swell secret set shop_key"]);
}

#[test]
fn image_whose_settings_may_debug_stops_a_launch_until_their_switch_is_set() {
    let files = format!("{TWO_SETTINGS}-- Dockerfile\nFROM python:3.13\nCOPY . .\nCMD gunicorn a");
    let hazards = |keys: &str| {
        let file = PipelineFile::parse(&format!("[service.web]\ncommand = ['a']\n{keys}")).unwrap();
        hazards_in_code(&Repository::of(&files), &request(""), &file).len()
    };
    assert_eq!([hazards(""), hazards("env.LIVE = '1'")], [1, 0]);
    assert_has(&files, &["THE SECRET_KEY IS IN GIT"]);
    let compose = COMPOSE.replace("build: .", "build: ., environment: [LIVE=1]");
    assert_lacks(&(files + &compose), "VISITORS SEE");
}

#[test]
fn values_that_select_sqlite_outrank_the_installed_drivers() {
    let files = format!(
        r#"{IMAGE}-- package.json
{{ "dependencies": {{ "pg": "8", "ioredis": "5", "sqlite3": "5" }} }}
-- .env.example
DB_DRIVER=sqlite3
DB_PATH=var/notes
DB_HOST=localhost
USE_REDIS=no
REDIS_HOST=localhost"#
    );
    assert_has(&files, &[r#"env.DB_PATH = "${data}/state/notes""#, "instances = 1"]);
    assert_lacks(&files, "[accessory.");
    assert_has(&files.replace("DB_PATH", "PLACE"), &["selects SQLite: EACH DEPLOY LOSES"]);
    let with_servers = files.replace("=sqlite3", "=pg").replace("=no", "=yes");
    assert_has(&with_servers, &["[accessory.db]", "[accessory.redis]"]);
}

#[test]
fn address_that_defaults_to_localhost_follows_the_domain_with_or_without_compose() {
    let files = format!(
        r#"{IMAGE}-- package.json
{{}}
-- .env.example
LINK_DOMAIN=localhost:3000
THEME=dark
-- a.js
const links = settings.LINK_DOMAIN + settings.THEME;
const home = process.env.SHOP_PUBLIC_URL || "http://localhost:3000/shop";
const other = process.env.FRONTEND_URL || "http://localhost:5173";"#
    );
    let lines = [r#"LINK_DOMAIN = "${domain}""#, r#"SHOP_PUBLIC_URL = "${url}/shop""#];
    assert_has(&files, &lines);
    let files = files + COMPOSE;
    assert_has(&files, &lines);
    assert_has(&files, &["`secrets`):\n  FRONTEND_URL, THEME\n"]);
}

#[test]
fn rails_whose_database_settings_are_not_in_git_still_has_a_database() {
    let rails =
        "\n-- Gemfile\ngem 'rails'\n-- config.ru\n-- config/application.rb\n-- db/schema.rb";
    assert_has(rails, &["config/database.yml is not in git", "db:prepare"]);
    let files = format!(
        r#"{rails}
-- config/database.yml.example
production:
  adapter: sqlite3
  database: storage/main.sqlite3
-- config/puma.rb
pidfile "/home/ada/shop.pid"
-- Dockerfile.dev
FROM ruby
RUN apt-get update && apt-get install -y \
  libvips ffmpeg && gem install bundler"#
    );
    let lines = [
        "cp config/database.yml.example config/database.yml",
        "keeps ./storage",
        "names /home/ada/shop.pid",
        "this build does not: libvips, ffmpeg;",
    ];
    assert_has(&files, &lines);
}

#[test]
fn declared_health_check_outranks_a_route_and_is_never_dropped_in_silence() {
    let project = |check: &str| {
        format!(
            "{IMAGE}HEALTHCHECK CMD {check}\n-- package.json\n{{}}\n-- a.js\napp.get('/up', ok)"
        )
    };
    let own = project(r#"["/bin/probe"]"#);
    for files in [own.clone(), own + COMPOSE] {
        assert_has(&files, &[r#"health.command = ["/bin/probe"]"#]);
        assert_lacks(&files, "health.http");
    }
    assert_has(&project("pgrep node"), &["the HEALTHCHECK of Dockerfile", "probed at /up"]);
}

#[test]
fn route_of_a_router_with_a_prefix_is_not_probed() {
    let files = format!("{IMAGE}-- package.json\n{{}}\n-- a.js\napp.use('/v1', api)\n");
    assert_has(&format!("{files}api.get('/health', ok)"), &[r#"health.http = "/""#]);
    assert_has(&format!("{files}app.get('/health', ok)"), &[r#"health.http = "/health""#]);
}

#[test]
fn password_is_generated_only_for_a_server_of_the_project() {
    let files = "
-- compose.yaml
services:
  web: { image: a, ports: [80], secrets: [db_pass, smtp_pass, ldap_pass] }
  db: { image: 'postgres:17', secrets: [db_pass] }
secrets: { db_pass: { file: a }, smtp_pass: { file: b }, ldap_pass: { file: c } }";
    let lines = [
        "32) | swell secret set db_pass",
        "'VALUE' | swell secret set ldap_pass",
        "{ file = \"smtp_pass\" }  # optional",
    ];
    assert_has(files, &lines);
}

#[test]
fn service_behind_an_old_traefik_is_told_why_it_is_internal() {
    let files = "
-- compose.yaml
services:
  wiki: { image: a, expose: [80], labels: ['traefik.frontend.rule=Host:a'] }
  front: { image: 'traefik:1.7', ports: ['80:80'] }";
    assert_has(files, &["such as labels", "the gateway replaces it", "add `--publish wiki`"]);
}

#[test]
fn key_and_hosts_that_later_settings_replace_are_not_called_wrong() {
    let later = "\n-- shop/settings/base.py\nALLOWED_HOSTS = ['*']\nALLOWED_HOSTS = ['*']\n\
        SECRET_KEY = read_key()\n-- Dockerfile\nFROM python:3.13\nCMD gunicorn shop.wsgi\n";
    let files = format!("{TWO_SETTINGS}{later}");
    assert_has(&files, &["one SECRET_KEY is in git"]);
    assert_lacks(&files, "ALLOWED_HOSTS lacks");
}

#[test]
fn flask_that_no_longer_starts_is_named() {
    let files = "\n-- app.py\napp = Flask(__name__)\n-- requirements.txt\nFlask==2.0.1\n";
    assert_has(files, &["require `werkzeug<3`"]);
    assert_lacks(&format!("{files}Werkzeug==2.0.3\n"), "werkzeug<3");
}

#[test]
fn django_in_a_ready_image_is_told_about_debug() {
    let files = "\n-- compose.yaml\nservices: { api: { image: shop, ports: ['8000:8000'] } }\n\
        -- README.md\ndocker compose run --rm api python3 manage.py migrate\n";
    assert_has(files, &["service.api is Django, and nothing turns its DEBUG off"]);
}
