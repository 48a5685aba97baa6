//! Tests that each value of a Compose file is converted or reported.

use super::*;

/// A project whose public service `web` has `keys`, and which has the `others` too.
fn project(keys: &str, others: &str) -> String {
    format!(
        "\n-- Dockerfile\nFROM scratch\nARG APP=a\n-- compose.yaml\nservices:\n  web:\n    \
         <<: {{ build: ., ports: ['80:8000'] }}\n    {keys}\n{others}"
    )
}

#[test]
fn value_is_converted_without_a_note() {
    let cases = [
        ("mem_limit: 536870912", r#"limits.memory = "512MiB""#),
        ("mem_limit: 1.5g", r#"limits.memory = "1536MiB""#),
        ("pids_limit: 100", "limits.pids = 100"),
        ("stop_grace_period: 1m30s", r#"stop.timeout = "90s""#),
        ("healthcheck: { start_period: 5m }", r#"health.start_timeout = "390s""#),
        ("environment: { HOME: /app }", r#"env.HOME = "/app""#),
        ("environment: { DOCKER_INFLUXDB_INIT_MODE: setup }", "env.DOCKER_INFLUXDB_INIT_MODE"),
        ("environment: { PORT: 9000 }", r#"env.PORT = "9000""#),
        ("environment: [CLEARED=]", r#"env.CLEARED = """#),
        ("build: { args: [APP=] }", r#"args.APP = """#),
        ("expose: [9000]", "ports.tcp-9000 = 9000"),
        ("scale: 3", "instances = 3"),
        ("restart: unless-stopped", "[service.web]"),
    ];
    for (keys, line) in cases {
        assert_has(&project(keys, ""), &[line]);
        assert_lacks(&project(keys, ""), "Not used");
    }
}

#[test]
fn value_that_is_not_converted_is_named() {
    let cases = [
        ("never_heard_of: 1", "keys of web: never_heard_of"),
        ("hostname: one", "keys of web: hostname"),
        ("restart: 'no'", "keys of web: restart"),
        ("mem_limit: 1k", "keys of web: mem_limit"),
        ("stop_signal: SIGPWR", "keys of web: stop_signal"),
        ("stop_grace_period: 2h", "keys of web: stop_grace_period"),
        ("command: []", "keys of web: command"),
        ("environment: { A: b, SWELL_TARGET: c }", "keys of web: environment.SWELL_TARGET"),
        ("healthcheck: { start_period: 1s, retries: 9 }", "keys of web: healthcheck.retries"),
        ("build: { context: ., ssh: [default] }", "keys of web: build.ssh"),
        ("volumes: ['data:/data:ro']", "keys of web: volumes[0].read_only"),
        ("volumes: ['data:/data', 'sockets:/run/app']", "keys of web: volumes[1]"),
        ("secrets: [{ source: a, target: /etc/a }]", "keys of web: secrets[0].target"),
        ("expose: [8000, '9000/udp']", "keys of web: expose[1]"),
        (
            "deploy: { resources: { limits: { cpus: 1 }, reservations: { cpus: 1 } } }",
            "resources.reservations",
        ),
        ("scale: 3\n    volumes: ['data:/data']", "keys of web: scale"),
        (
            "ports: ['80:8000', '5514:5514/udp', '7000-7001:7000-7001']",
            "does not publish 5514/udp, 7000, 7001 yet",
        ),
        ("hostname: one\n    environment: { DB: 'a://me@one:1' }", "the host one does not exist"),
        ("command: migrate && serve", "web.command IS CUT"),
        ("environment: { URL: 'http://${HOST}/' }", "were left empty: HOST"),
    ];
    for (keys, note) in cases {
        assert_has(&project(keys, ""), &[note]);
    }
}

#[test]
fn values_of_accessories_tasks_and_the_top_level_are_named() {
    let others =
        "  db: { image: 'postgres:17', ports: ['5432:5432'], healthcheck: { test: ready } }
  migrate: { build: ., command: migrate, volumes: ['dumps:/dumps'], user: root }
volumes: { dumps: { driver: nfs } }
networks: { back: {} }";
    let notes = [
        "db.ports: 5432, because only services reach",
        "keys of db: healthcheck",
        "keys of migrate: volumes\n",
        "top-level key `volumes`",
        "top-level key `networks`",
    ];
    assert_has(&project("user: root", others), &notes);
}

#[test]
fn service_with_other_build_arguments_does_not_run_the_first_image() {
    let mailer = "  mailer: { build: { context: ., args: { APP: mailer } } }";
    let files = project("build: { context: ., args: { APP: api } }", mailer);
    let file = parsed(&files);
    let argument = |name| service(&file, name).build.as_ref().unwrap().args["APP"].as_str();
    assert_eq!([argument("web"), argument("mailer")], ["api", "mailer"]);
}

#[test]
fn database_keeps_its_files_safe() {
    let command = "postgres -c fsync=off -c full_page_writes=off -c synchronous_commit=off";
    let files = project("", &format!("  db: {{ image: 'postgres:17', command: {command} }}"));
    let lines = [
        r#""fsync=on", "-c", "full_page_writes=on""#,
        "db: fsync is turned on",
        "db HAS SETTINGS FOR DEVELOPMENT: synchronous_commit=off",
    ];
    assert_has(&files, &lines);
}

#[test]
fn setting_for_development_is_named() {
    let settings = [
        ("command: flask run --debug", "--debug"),
        ("command: node --inspect=0.0.0.0 a.js", "--inspect"),
        ("command: dev_server", "dev_server"),
        ("environment: { APP_DEBUG: 'yes' }", "APP_DEBUG=yes"),
        ("environment: { DJANGO_SETTINGS_MODULE: shop.settings.dev }", "DJANGO_SETTINGS_MODULE"),
        ("environment: { ASPNETCORE_ENVIRONMENT: Development }", "ASPNETCORE_ENVIRONMENT"),
        ("environment: { POSTGRES_HOST_AUTH_METHOD: trust }", "POSTGRES_HOST_AUTH_METHOD"),
    ];
    for (keys, name) in settings {
        assert_has(&project(keys, ""), &[&format!("web HAS SETTINGS FOR DEVELOPMENT: {name}")]);
    }
    assert_lacks(
        &project("command: serve --device a\n    environment: [DEBUG=0]", ""),
        "DEVELOPMENT",
    );
}
