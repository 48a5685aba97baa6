//! Tests that images, mounted files, ports and addresses mean what they meant under Compose.

use super::*;

const SERVER: &str = "FROM node:22\nCOPY . .\nEXPOSE 3000\nCMD [\"node\", \"server.js\"]";

fn compose(services: &str) -> String {
    format!("\n-- compose.yaml\nservices:\n{services}\n")
}

#[test]
fn each_service_and_accessory_gets_its_own_image() {
    let services = "  web: { build: web, ports: ['80:3000'] }\n  jobs: { build: jobs }\n  \
                    db: { build: db }";
    let files = compose(services)
        + &format!("-- web/Dockerfile\n{SERVER}\n-- db/Dockerfile\nFROM postgres:17\n")
        + "-- jobs/Dockerfile\nFROM node:22\nCOPY . .\nCMD [\"node\", \"jobs.js\"]";
    let file = parsed(&files);
    for name in ["web", "jobs", "db"] {
        assert_eq!(service(&file, name).build.as_ref().unwrap().context, name);
    }
    assert_eq!(file.accessory.len(), 1);
    assert!(!service(&file, "jobs").speaks_http());
}

#[test]
fn committed_files_are_mounted_and_others_are_named() {
    let services = "  app: { image: example/app, ports: [80], configs: [motd], \
                    volumes: ['./a.ini:/etc/a.ini:ro', './gone.txt:/etc/gone.txt:ro'] }\n  \
                    db: { image: 'postgres:17', volumes: ['./sql:/docker-entrypoint-initdb.d'] }\n\
                    configs: { motd: { file: motd.txt } }";
    let files = compose(services) + "-- a.ini\n-- motd.txt\n-- sql/first.sql";
    let file = parsed(&files);
    assert_eq!(service(&file, "app").mounted_files["a.ini"], "/etc/a.ini");
    assert_eq!(service(&file, "app").mounted_files["motd.txt"], "/motd");
    assert_eq!(service(&file, "db").mounted_files["sql"], "/docker-entrypoint-initdb.d");
    assert_has(&files, &["gone.txt IS NOT MOUNTED in app"]);
}

#[test]
fn only_published_port_takes_requests_whatever_its_number() {
    for port in [5678, 9229, 6379] {
        let files = compose(&format!("  app: {{ image: example/app, ports: [{port}] }}"));
        assert_has(&files, &[&format!("ports.http = {port}")]);
    }
}

#[test]
fn other_ports_are_for_services_until_an_operator_grants_them() {
    let files = compose(
        "  app: { image: example/app, ports: ['80:3000', '2222:22', '127.0.0.1::9100'] }\n  \
         helper: { image: example/helper, environment: { BROKER: 'http://app:7000' } }",
    );
    let lines = ["ports.http = 3000", "ports.tcp-22 = 22", "ports.tcp-7000 = 7000", "tcp-9100"];
    assert_has(&files, &lines);
    let text = propose(&Repository::of(&files), &request("")).unwrap().text;
    let enabled = PipelineFile::parse(&text.replace("# publish = ", "publish = ")).unwrap();
    assert_eq!(Vec::from_iter(service(&enabled, "app").publish.iter().map(|it| it.outer)), [2222]);
}

#[test]
fn helper_without_ports_gets_those_of_its_image() {
    let file = parsed(&compose(
        "  app: { image: example/app, ports: [80], depends_on: [mail, events] }\n  \
         mail: { image: example/smtp }\n  events: { image: clickhouse/clickhouse-server }",
    ));
    assert_eq!(file.accessory.len(), 2);
    assert!(file.accessory.values().all(|accessory| accessory.awaits_image_ports));
}

#[test]
fn helper_that_shares_a_volume_stays_a_service() {
    let file = parsed(&compose(
        "  app: { image: example/app, ports: [80], depends_on: [scan], volumes: ['in:/in'] }\n  \
         scan: { image: example/scan, volumes: ['in:/scan'] }",
    ));
    assert!(file.accessory.is_empty());
    assert!(service(&file, "app").shares_data(service(&file, "scan")));
}

#[test]
fn own_address_follows_the_domain_and_other_addresses_do_not() {
    let cases = [
        ("BASE_URL", "http://localhost:3000", "${url}"),
        ("BASE_URL", "replace-me", "${url}"),
        ("APP_URL", "https://example.com", "${url}"),
        ("DOMAIN", "example.com", "${domain}"),
        ("LOGIN", "http://localhost:3000/login", "${url}/login"),
        ("MODEL_URL", "http://localhost:11434", "http://localhost:11434"),
        ("BASE_URL", "https://shop.test", "https://shop.test"),
    ];
    for (name, before, after) in cases {
        let app =
            format!("  app: {{ image: a, ports: ['3000:80'], environment: ['{name}={before}'] }}");
        assert_eq!(service(&parsed(&compose(&app)), "app").env[name], after);
    }
}

#[test]
fn address_of_another_service_names_that_service() {
    let file = parsed(&compose(
        "  web: { image: a, ports: ['3000:80'], environment: [API=http://localhost:4000/v1] }\n  \
         api: { image: b, ports: ['4000:80'] }",
    ));
    assert_eq!(service(&file, "web").env["API"], "${url.api}/v1");
}

#[test]
fn caddy_with_a_certificate_of_its_own_takes_plain_requests_from_the_gateway() {
    let files = compose(
        "  app: { image: example/app }\n  \
         caddy: { image: caddy, ports: ['80:80', '443:443'], volumes: ['./caddy:/etc/caddy'] }",
    ) + "-- caddy/Caddyfile\nshop.test {\n header X-A b\n reverse_proxy app:2368\n}";
    assert_has(&files, &["ports.http = 2368", "ports.http = 80", "|:80|"]);
    assert!(service(&parsed(&files), "app").proxy.internal);
}

#[test]
fn health_check_gives_its_path_only_if_it_asks_the_port_for_requests() {
    let with = |url: &str| {
        compose(&format!(
            "  app: {{ image: a, ports: [8080], healthcheck: {{ test: 'curl {url}' }} }}"
        ))
    };
    assert_has(&with("localhost:$${P:-8080}/$${PREFIX}alive"), &[r#"health.http = "/alive""#]);
    assert_has(&with("localhost:9000/alive"), &[r#"health.http = "/""#]);
}

#[test]
fn published_image_of_the_project_is_built_or_else_named_first() {
    let files = compose("  app: { image: 'acme/shop:latest', ports: ['80:3000'] }")
        + &format!("-- docker/default.Dockerfile\n{SERVER}\n-- server.js\n-- package.json\n")
        + "{\n  \"name\": \"shop\"\n}";
    assert_eq!(parsed(&files).build.dockerfile.unwrap(), "docker/default.Dockerfile");

    let other = files.replace("acme/shop", "acme/other");
    let report = propose(&Repository::of(&other), &request("")).unwrap().report;
    assert!(report.checks[0].starts_with("NO PUSH DEPLOYS YOUR CODE"), "{report}");
}

#[test]
fn migration_of_the_readme_runs_before_deploys_unless_it_may_destroy_data() {
    let with = |command: &str| {
        compose("  api: { image: example/api, ports: [8000] }")
            + &format!("-- README.md\ndocker compose run --rm api {command}")
    };
    assert_has(&with("python manage.py migrate"), &["manage.py migrate, before each deploy"]);
    for command in ["php artisan migrate:fresh", "flask db migrate", "python manage.py create_db"] {
        assert_lacks(&with(command), "before");
    }
}

#[test]
fn build_reaches_the_hosts_that_its_dockerfile_downloads_from() {
    let files = format!(
        "\n-- Dockerfile\n{SERVER}\nLABEL home=https://label.test/\n\
         RUN curl https://tools.test/a.tgz http://localhost/\nADD http://plain.test/b /b"
    );
    assert_has(&files, &[r#"network = ["packages", "tools.test", "plain.test:80"]"#]);
}

#[test]
fn address_that_an_env_file_suggests_in_a_comment_is_set() {
    let files = compose("  app: { image: acme/shop-ng, ports: [80], env_file: shop.env }")
        + "-- shop.env\n#SHOP_URL=https://shop.example.com\n# MAPS_URL=https://example.com";
    let file = parsed(&files);
    assert_eq!(
        Vec::from_iter(&service(&file, "app").env),
        [(&"SHOP_URL".into(), &"${url}".into())]
    );
}

#[test]
fn repository_that_packages_a_ready_image_is_converted_from_its_compose_file() {
    let files = compose("  wiki: { image: acme/wiki, ports: [80] }")
        + "-- README.md\n# wiki-docker\n-- Dockerfile\nFROM a\nCOPY . .\n-- settings.py";
    assert_has(&files, &["Compose, from", r#"image = "acme/wiki""#]);
}

#[test]
fn stage_that_only_rebuilds_assets_is_no_service() {
    let files = compose(
        "  web: { build: { context: ., target: app }, ports: [3000] }\n  \
         css: { build: { context: ., target: assets }, command: make css, volumes: ['.:/app'] }",
    ) + "-- Dockerfile\nFROM a AS assets\nCOPY . .\nFROM b AS app\nCOPY --from=assets /a /a\nCMD serve";
    assert_eq!(parsed(&files).service.len(), 1);
}

#[test]
fn volume_from_which_a_proxy_serves_assets_of_django_is_filled() {
    let files = compose(
        "  web: { build: ., command: gunicorn shop.wsgi, ports: [8000], volumes: ['s:/static'] }\n  \
         db: { image: 'postgres:17' }",
    ) + "-- Dockerfile\nFROM a\nCOPY . .\n-- manage.py\n-- shop/wsgi.py\n-- shop/settings.py\nDATABASES";
    assert_has(&files, &["&& python manage.py collectstatic --noinput, before each deploy"]);
}

#[test]
fn user_of_a_database_that_nothing_creates_is_created_or_named() {
    let files = compose(
        "  app: { image: a, ports: [80], environment: ['STORE=postgres://sync:a@db/shop'] }\n  \
         db: { image: 'postgres:17', environment: [POSTGRES_USER=shop] }",
    );
    let creates = r#"CREATE USER "sync" PASSWORD"#;
    assert_has(&files, &[creates, "creates the user sync", "SECRET_STORE_PASSWORD=$(openssl"]);
    assert_eq!(service(&parsed(&files), "db").secrets["PASSWORD_OF_SYNC"].name(), "store_password");
    for other in [files.replace("postgres:17", "mysql:8"), files.replace("db/shop", "db/other")] {
        assert_has(&other, &["NOTHING CREATES THE USER sync in db"]);
    }
    assert_lacks(&files.replace("sync", "shop"), "CREATE");
}
