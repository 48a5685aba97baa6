//! Tests that no service is more public after the conversion than it was under Compose.

use swell_pipeline_file::PipelineFile;

use super::*;

const DOCKERFILE: &str = "\n-- Dockerfile\nFROM scratch\nEXPOSE 8000\nCMD [\"serve\"]";
const FORWARD: &str = "location / { proxy_pass http://web:8000; }";

/// Whether gateways serve `web`. If they do not, the report must say so.
#[track_caller]
fn is_public(files: &str) -> bool {
    let Proposal { text, report } =
        propose(&Repository::of(&format!("{DOCKERFILE}\n{files}")), &request("")).unwrap();
    let file = PipelineFile::parse(&text).unwrap();
    let (_, web) = file.service.iter().find(|(name, _)| name.as_str() == "web").unwrap();
    assert!(!web.ports.is_empty(), "{text}");
    let is_reported = report.checks.iter().any(|note| note.starts_with("service.web IS INTERNAL"));
    assert_eq!(is_reported, web.proxy.internal, "{report}");
    !web.proxy.internal
}

fn alone(keys: &str) -> String {
    format!("-- compose.yaml\nservices:\n  web: {{ build: ., {keys} }}\n")
}

fn behind(proxy: &str, more: &str) -> String {
    format!("{}  front: {{ {proxy} }}\n{more}", alone(""))
}

fn behind_nginx(configuration: &str) -> String {
    let proxy = "image: nginx, ports: ['80:80'], volumes: ['./a.conf:/etc/nginx/conf.d/a.conf']";
    behind(proxy, &format!("-- a.conf\n{configuration}"))
}

fn behind_caddy(configuration: &str) -> String {
    let proxy = "image: caddy, ports: ['443:443'], volumes: ['./Caddyfile:/etc/caddy/Caddyfile']";
    behind(proxy, &format!("-- Caddyfile\n{configuration}"))
}

#[test]
fn port_on_all_addresses_is_public() {
    for port in ["8000", "'80:8000'", "'0.0.0.0:80:8000'", "'[::]:80:8000'", "{ target: 8000 }"] {
        assert!(is_public(&alone(&format!("ports: [{port}]"))), "{port}");
    }
}

#[test]
fn any_other_port_is_internal() {
    let keys = [
        "",
        "expose: [8000]",
        "network_mode: host",
        "ports: ['127.0.0.1:80:8000']",
        "ports: ['127.0.0.2::8000']",
        "ports: ['[::1]:80:8000']",
        "ports: ['10.0.0.5:80:8000']",
        "ports: [{ target: 8000, host_ip: '::1' }]",
        "ports: ['${ADDRESS:-127.0.0.1}:80:8000']",
        "ports: ['${ADDRESS:?}:80:8000']",
        "ports: ['${ADDRESS_AND_PORT:?}:8000']",
        "ports: ['8000:8000/udp']",
        "ports: ['127.0.0.1:80:8000', '2222:22', '9100:9100']",
    ];
    for keys in keys {
        assert!(!is_public(&alone(keys)), "{keys}");
    }
    let closed =
        alone("ports: [8000], networks: [back]") + "networks: { back: { internal: true } }";
    assert!(!is_public(&closed));
}

#[test]
fn later_file_takes_a_port_back() {
    for file in ["compose.prod.yaml", "compose.override.yaml", "compose.override.yaml (ignored)"] {
        for ports in ["!reset []", "!override ['127.0.0.1:80:8000']"] {
            let later = format!("-- {file}\nservices:\n  web:\n    ports: {ports}");
            assert!(!is_public(&(alone("ports: ['80:8000']") + &later)), "{later}");
        }
    }
}

#[test]
fn template_does_not_open_what_the_real_variables_close() {
    let compose =
        alone("ports: ['${ADDRESS:-127.0.0.1}:80:8000']") + "-- .env.example\nADDRESS=0.0.0.0";
    assert!(!is_public(&compose));
    assert!(!is_public(&format!("{compose}\n-- .env (ignored)\nADDRESS=127.0.0.1")));
    assert!(is_public(&format!("{compose}\n-- .env (ignored)\nADDRESS=0.0.0.0")));
    assert!(is_public(&(alone("ports: ['${P}:${P}']") + "-- .env.example\nP=8000")));
}

#[test]
fn server_that_replaces_one_for_development_is_no_more_public() {
    assert!(is_public(&alone("command: npm run dev, ports: ['5173:5173']")));
    assert!(!is_public(&alone("command: npm run dev, ports: ['127.0.0.1::5173', '9229:9229']")));
}

#[test]
fn proxy_that_only_forwards_leaves_its_service_public() {
    let whole = "events { worker_connections 64; }\nhttp { upstream app { server web:8000; }\n\
        server { listen 80; # deny all;\n location / { proxy_pass http://app/;\n\
        proxy_set_header Host $host; } } }";
    assert!(is_public(&behind_nginx(whole)));
    assert!(is_public(&behind_nginx(&format!("server {{ {FORWARD} }}"))));
    assert!(is_public(&behind_caddy("example.com {\n  encode gzip\n  reverse_proxy web:8000\n}")));
    assert!(is_public(&behind_caddy("example.com\nreverse_proxy web:8000")));
    let built = format!(
        "-- front/Dockerfile\nFROM nginx\nCOPY a.conf /etc/nginx/conf.d/\n-- front/a.conf\nserver {{ {FORWARD} }}"
    );
    assert!(is_public(&behind("build: front, ports: ['80:80']", &built)));
    let edited = built.replace("COPY", "RUN ./add-password\nCOPY");
    assert!(!is_public(&behind("build: front, ports: ['80:80']", &edited)));
}

#[test]
fn nginx_that_does_more_makes_its_service_internal() {
    let additions = [
        "location /internal/ { deny all; }",
        "location /internal/ { return 404; }",
        "location /internal/ { }",
        "location /api/ { proxy_pass http://api:9000; }",
        "auth_basic closed;",
        "'auth_basic' closed;",
        "allow 10.0.0.0/8;",
        "ssl_verify_client on;",
        "include more.conf;",
        "if ($http_x_key != a) { return 403; }",
        "proxy_set_header X-User '';",
        "never_heard_of on;",
        "listen 8080;",
        "listen 127.0.0.1:80;",
        "}",
    ];
    for addition in additions {
        assert!(
            !is_public(&behind_nginx(&format!("server {{ {FORWARD} {addition} }}"))),
            "{addition}"
        );
    }
    for part in ["/shop/ { proxy_pass http://web:8000;", "/ { proxy_pass http://web:8000/shop/;"] {
        assert!(!is_public(&behind_nginx(&format!("server {{ location {part} }} }}"))), "{part}");
    }
}

#[test]
fn caddy_that_does_more_makes_its_service_internal() {
    let sites = [
        "example.com {\n basic_auth {\n  ann hash\n }\n reverse_proxy web:8000\n}",
        "example.com {\n reverse_proxy /shop/* web:8000\n}",
        "example.com {\n import login\n reverse_proxy web:8000\n}",
        "example.com {\n tls {\n  client_auth\n }\n reverse_proxy web:8000\n}",
        "example.com/shop {\n reverse_proxy web:8000\n}",
        ":8080 {\n reverse_proxy web:8000\n}",
    ];
    for site in sites {
        assert!(!is_public(&behind_caddy(site)), "{site}");
    }
}

#[test]
fn proxy_that_is_closed_or_unknown_makes_its_service_internal() {
    let plain = behind_nginx(&format!("server {{ {FORWARD} }}"));
    assert!(!is_public(&plain.replace("'80:80'", "'127.0.0.1:80:80'")));
    assert!(!is_public(
        &plain.replace("volumes: [", "volumes: ['/srv/b:/etc/nginx/conf.d/b.conf', ")
    ));
    assert!(!is_public(&plain.replace("image: nginx", "image: nginx, command: ./start")));
    assert!(!is_public(&plain.replace("conf.d/a.conf", "conf.d/a.conf.off")));
    assert!(!is_public(&behind("image: haproxy, ports: ['80:80'], depends_on: [web]", "")));

    let labels = alone("labels: ['traefik.http.routers.web.middlewares=login']");
    assert!(!is_public(&labels));
    assert!(!is_public(&format!("{labels}  front: {{ image: traefik, ports: ['80:80'] }}")));
    assert!(!is_public(&alone("environment: { VIRTUAL_HOST: example.com }")));
}

#[test]
fn web_server_that_loses_its_configuration_is_internal() {
    let site = "-- compose.yaml\nservices:\n  web: { image: nginx, ports: ['80:80'] }";
    assert!(is_public(site));
    assert!(!is_public(&site.replace(" }", ", volumes: ['./a.conf:/etc/nginx/nginx.conf'] }")));
}

#[test]
fn provider_that_takes_over_publishes_no_more_than_compose() {
    let project = |keys: &str| {
        format!(
            "-- compose.yaml\nservices: {{ app: {{ image: node, volumes: ['.:/a'], {keys} }} }}"
        )
    };
    assert!(is_public(&project("ports: ['80:8000']")));
    assert!(!is_public(&project("ports: ['127.0.0.1:80:8000']")));
    let labeled = project("labels: [traefik.http.routers.app.middlewares=login]");
    assert!(!is_public(&labeled));
    assert_has(&format!("\n-- index.html\n{labeled}"), &["static = ", "proxy.internal = true"]);
}

#[test]
fn report_names_the_restriction_and_the_route() {
    let more = "location /api/ { proxy_pass http://api:9000; } location /internal/ { deny all; }";
    let files =
        format!("{DOCKERFILE}\n{}", behind_nginx(&format!("server {{ {FORWARD} {more} }}")));
    let notes =
        ["RESTRICTED", "swell domain add HOST/api", "front does more than forward (`deny`)"];
    assert_has(&files, &notes);
}
