//! Tests that a conversion keeps what the project kept, and says what a first launch would lack.

use super::*;

const IMAGE: &str =
    "\n-- Dockerfile\nFROM debian:13\nWORKDIR /app\nCOPY . .\nEXPOSE 80\nCMD [\"serve\"]\n";

fn compose(services: &str) -> String {
    format!("\n-- compose.yaml\nservices:\n{services}\n")
}

fn launch_advice(files: &str) -> String {
    propose(&Repository::of(files), &request("")).unwrap().report.launch
}

const DJANGO: &str = r#"-- requirements.txt
django
django-storages
-- manage.py
-- shop/wsgi.py
-- shop/models.py
photo = models.ImageField()
-- shop/settings.py
HERE = Path(__file__).resolve().parent
TOP = HERE.parent
MEDIA_ROOT = TOP / "var" / "files"
if (
    "BUCKET" in os.environ
):
    DEFAULT_FILE_STORAGE = "storages.backends.s3.S3Storage"

    ZONE = os.environ["BUCKET_ZONE"]
OWNER = os.environ["SHOP_OWNER"]
"#;

#[test]
fn all_uploads_of_django_are_kept_in_an_image() {
    let files = format!("{IMAGE}VOLUME /app/var/files/small\n{DJANGO}");
    assert_has(&files, &["keeps ./var/files"]);
    assert_lacks(&files, "small");
    let unclear = files.replace("TOP /", "find() /");
    assert_has(&unclear, &["EACH DEPLOY LOSES UPLOADS"]);
    assert_lacks(&unclear.replace("var/files/small", "media"), "LOSES UPLOADS");

    let services = "  web: { build: ., ports: [80] }\n  db: { image: 'postgres:17' }";
    assert_has(&format!("{IMAGE}{DJANGO}{}", compose(services)), &["Compose", "keeps ./var/files"]);
}

#[test]
fn variable_of_an_optional_feature_is_not_demanded() {
    assert_has(&format!("{IMAGE}{DJANGO}"), &["add env.SHOP_OWNER"]);
    assert_lacks(&format!("{IMAGE}{DJANGO}"), "add env.BUCKET_ZONE");
}

#[test]
fn published_image_keeps_its_known_volume_or_is_named() {
    let files = compose("  site: { image: 'joomla:5', ports: [80] }");
    assert_has(&files, &["keeps /var/www/html", "instances = 1"]);
    assert_lacks(&files, "no files are kept");
    assert_has(&files.replace("joomla", "acme/wiki"), &["no files are kept of site"]);
}

#[test]
fn published_image_gets_its_address_or_is_named() {
    let charts = "  charts: { image: grafana/grafana, ports: [3000] }";
    assert_has(&compose(charts), &[r#"env.GF_SERVER_ROOT_URL = "${url}""#]);
    let two = compose(&format!("{charts}\n  panel: {{ image: acme/panel, ports: [80] }}"));
    assert_has(&two, &["service.panel is told no address", "`${url.charts}`"]);
}

#[test]
fn compose_file_in_a_folder_with_the_name_of_the_project_counts() {
    let files = format!(
        r#"{IMAGE}-- README.md
# Reader
-- docker/reader/compose.mail.yaml
-- docker/reader/compose.yaml
services:
  reader:
    image: acme/reader
    build: "https://git.example.com/reader.git#main"
    volumes: ["plugins:/app/plugins"]
"#
    );
    assert_has(&files, &["keeps /app/plugins", "Dockerfile is built", "reader/compose.mail.yaml"]);
}

#[test]
fn attachments_of_rails_and_sessions_of_laravel_are_kept() {
    let rails = "\n-- Gemfile\n-- config.ru\n-- config/application.rb\n\
                 -- config/environments/production.rb\nconfig.active_storage.service = :local";
    assert_has(rails, &["keeps ./storage"]);
    assert_lacks(&rails.replace(":local", ":amazon"), "./storage");

    let laravel = "\n-- artisan\n-- public/index.php\n\
                   -- config/session.php\n'driver' => env('SESSION_DRIVER', 'file'),\n";
    assert_has(laravel, &["keeps ./storage/framework/sessions"]);
    assert_lacks(&format!("{laravel}-- .env.example\nSESSION_DRIVER=database"), "sessions");
}

#[test]
fn sessions_with_a_handler_are_not_said_to_end() {
    let files = "\n-- index.php\nsession_start();\n";
    assert_has(files, &["ends its sessions"]);
    assert_lacks(&format!("{files}session_set_save_handler($table);"), "ends its sessions");
}

#[test]
fn downloads_of_maven_lie_where_its_checks_do_not_look() {
    assert_has("\n-- pom.xml", &["HOME=$PWD/target/.cache", r#"paths = ["target/.cache"]"#]);
}

#[test]
fn added_adapter_fits_the_version_of_sveltekit() {
    let files = r#"
-- package.json
{ "scripts": { "build": "vite build" }, "devDependencies": { "@sveltejs/kit": "^2.9.0" } }
-- svelte.config.js
import adapter from '@sveltejs/adapter-netlify';
"#;
    assert_has(files, &["adapter-node@5\n"]);
    assert_has(&files.replace("^2.9.0", "next"), &["choose a version of adapter-node"]);
}

#[test]
fn probe_that_bypassed_the_proxy_is_not_sent_through_a_redirect() {
    let files = format!(
        "{IMAGE}-- fly.toml\n[http_service]\ninternal_port = 80\nchecks = [{{ path = '/self' }}]\n\
         -- package.json\n{{}}\n-- app.js\n"
    );
    assert_has(&files, &[r#"health.http = "/self""#]);
    let forced = files + "if (q.get('x-forwarded-proto') == 'http')\n  r.redirect('https://' + h)";
    assert_has(&forced, &[r#"health.http = "/""#, "/self expects"]);
    assert_lacks(&forced, "health.host");
}

#[test]
fn settings_of_an_image_for_another_place_are_turned_off() {
    let files = format!("{IMAGE}ENV DB_IPV6=true APP_ENV=development\n-- Procfile\nrelease: up");
    let lines = [
        r#"command = ["env", "-u", "DB_IPV6", "serve"]"#,
        r#"command = ["env", "-u", "DB_IPV6", "up"]"#,
        r#"env.APP_ENV = "production""#,
        "APP_ENV is changed",
    ];
    assert_has(&files, &lines);
    assert_has(&(files + &compose("  web: { build: ., ports: [80] }")), &lines[2..]);
}

#[test]
fn start_period_of_an_image_is_kept() {
    let files = format!("{IMAGE}HEALTHCHECK --start-period=210s CMD true");
    assert_has(&files, &[r#"health.start_timeout = "5m""#]);
}

#[test]
fn creation_of_tables_is_followed_by_migrations_or_says_that_it_is_not() {
    let files = format!(
        r#"{IMAGE}ENTRYPOINT ["/app/start"]
-- start
case "$1" in
  init_db) exec ./manage.py tables
    ;;
  manage) exec ./manage.py "$@" ;;
esac
-- manage.py
def tables():
    db.create_all()
    stamp()
-- Makefile
docker compose run web init_db{}"#,
        compose("  web: { build: ., ports: [80] }")
    );
    assert_has(&files, &["/app/start init_db && /app/start manage db upgrade"]);
    assert_has(&files.replace("stamp()", "pass"), &["It only creates tables"]);
}

#[test]
fn proxy_that_trusts_private_addresses_stays_internal_and_says_why() {
    let services = "  app: { image: acme/app }\n  front: { image: nginx, ports: ['80:80'], \
                    volumes: ['./a.conf:/etc/nginx/conf.d/a.conf'] }";
    let files = compose(services)
        + "-- a.conf\nserver { if ($scheme = http) { return 301 https://$host; }\n\
           location / { allow 10.0.0.0/8; deny all; proxy_pass http://app:80; } }";
    assert!(parsed(&files).service.values().all(|service| service.proxy.internal));
    assert_has(&files, &["admits everybody", "$scheme is always http", "--publish front`"]);
}

#[test]
fn launch_is_offered_with_what_it_needs() {
    let site = "  site: { image: acme/site, ports: ['80:80'] }";
    assert_eq!(launch_advice(&compose(site)), "`swell launch` does all of this for you");
    let local = compose(&site.replace("80:80", "127.0.0.1:80:80"));
    assert!(launch_advice(&local).contains("add `--publish site`"));
    let two = compose(&format!("{site}\n  shop: {{ image: acme/shop, ports: ['81:80'] }}"));
    assert!(launch_advice(&two).contains("to say which of"));

    let stage = IMAGE.replace(":13", ":13 AS development")
        + &compose("  web: { build: { context: ., target: development }, ports: [80] }");
    assert!(launch_advice(&stage).contains("accept it with --allow-debug"));
}
