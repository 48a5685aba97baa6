//! Tests that no service is more public after the conversion than it was under Compose.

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
    let says_so = r"\Aservice.web (IS INTERNAL|is internal: requests reach it through)";
    let is_reported = report.checks.iter().any(|note| crate::text::matches(says_so, note));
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
fn service_that_loses_a_file_of_passwords_is_internal() {
    let with =
        |mount: &str, more: &str| alone(&format!("ports: [8000], volumes: ['{mount}']")) + more;
    let closed = [
        with("./logins.txt:/app/logins.txt", ""),
        with("./door:/app/door", "-- door (ignored)\nann:hash"),
        with("./auth:/auth", ""),
        with("/etc/shop/passwd:/app/list", ""),
        with("./set:/set", "-- set/colors\n-- set/.htpasswd (ignored)\nann:hash"),
    ];
    for files in closed {
        assert!(!is_public(&files), "{files}");
        let mounted = files.replace("build: ., ", "image: node, ");
        assert!(!is_public(&mounted), "{mounted}");
    }
    for mount in ["./data:/data", "./authors:/authors", "/etc/localtime:/etc/localtime:ro"] {
        assert!(is_public(&with(mount, "")), "{mount}");
    }
    assert!(is_public(&with("./passwd:/app/passwd", "-- passwd\nann:hash")));

    let proxied = behind_nginx(&format!("server {{ {FORWARD} location /a {{ deny all; }} }}"));
    let proxied = proxied.replace("build: ., ", "build: ., volumes: ['./passwd:/passwd']");
    assert!(public_names(&format!("{DOCKERFILE}\n{proxied}")).is_empty());
}

#[test]
fn provider_that_takes_over_publishes_no_more_than_compose() {
    let project = |keys: &str| {
        format!(
            "-- compose.yaml\nservices: {{ app: {{ image: node, volumes: ['.:/a'], {keys} }} }}"
        )
    };
    assert!(is_public(&project("ports: ['80:8000']")));
    for keys in ["ports: ['127.0.0.1:80:8000']", "expose: [8000]", ""] {
        assert!(!is_public(&project(keys)), "{keys}");
    }
    let labeled = project("labels: [traefik.http.routers.app.middlewares=login]");
    assert!(!is_public(&labeled));
    assert_has(&format!("\n-- index.html\n{labeled}"), &["static = ", "proxy.internal = true"]);
}

#[test]
fn proxy_that_does_more_is_kept_with_its_rules_in_front_of_the_service() {
    let more = "location /api/ { proxy_pass http://api:9000; } location /internal/ { deny all; }";
    let files =
        format!("{DOCKERFILE}\n{}", behind_nginx(&format!("server {{ {FORWARD} {more} }}")));
    assert_has(&files, &["the proxy front is kept, because it does more than forward (`deny`)"]);
    assert_eq!(public_names(&files), ["front"]);
    let file = parsed(&files);
    assert_eq!(service(&file, "front").mounted_files["a.conf"], "/etc/nginx/conf.d/a.conf");
}

#[test]
fn kept_proxy_is_internal_if_its_rules_would_let_everybody_in() {
    let with = |rule: &str| {
        format!("{DOCKERFILE}\n{}", behind_nginx(&format!("server {{ {FORWARD} {rule} }}")))
    };
    assert_eq!(public_names(&with("auth_basic closed;")), ["front"]);
    assert!(public_names(&with("allow 10.0.0.0/8; deny all;")).is_empty());
    let uncommitted = with("auth_basic closed;").replace("-- a.conf", "-- a.conf (ignored)");
    assert!(public_names(&uncommitted).is_empty());
}

#[test]
fn proxy_that_needs_docker_is_left_out_in_the_file_too() {
    let labels = alone("labels: ['traefik.http.routers.web.middlewares=login']");
    let files = format!("{DOCKERFILE}\n{labels}  front: {{ image: traefik, ports: ['80:80'] }}");
    let text = propose(&Repository::of(&files), &request("")).unwrap().text;
    assert!(text.contains("\n# left out: front: "), "{text}");
    assert!(public_names(&files).is_empty());
}

#[test]
fn any_use_of_the_address_and_any_unread_include_closes_a_proxy() {
    let nginx = |rule: &str| behind_nginx(&format!("server {{ {FORWARD} {rule} deny all; }}"));
    let caddy =
        |rule: &str| behind_caddy(&format!("a.test {{\n {rule}\n reverse_proxy web:8000\n}}"));
    let office =
        nginx("include /opt/office;").replace("volumes: [", "volumes: ['./o:/opt/office', ");
    let haproxy = "image: haproxy, ports: ['80:80'], volumes: ['./h:/etc/haproxy/haproxy.cfg']";
    let closed = [
        nginx("allow ${OFFICE};"),
        nginx("set $who $remote_addr;"),
        nginx("include /opt/office;"),
        nginx("include /opt/rules/*.conf;"),
        format!("{office}\n-- o\nallow 10.0.0.0/8;"),
        caddy("@out not expression `{remote_host}.startsWith(\"10.\")`"),
        caddy("@out `!remote_ip(\"10.0.0.0/8\")`"),
        caddy("import office"),
        behind(haproxy, "-- h\nuse_backend b if { src 10.0.0.0/8 }\nserver s web:8000"),
    ];
    for files in closed {
        assert!(public_names(&format!("{DOCKERFILE}\n{files}")).is_empty(), "{files}");
    }
    let open = [
        nginx("include mime.types; include fastcgi_params; allow all; # allow 10.0.0.0/8;\n"),
        nginx("proxy_set_header X-Real-IP $remote_addr; log_format a\n '$remote_addr';"),
        format!("{office}\n-- o\ngzip on;"),
    ];
    for files in open {
        assert_eq!(public_names(&format!("{DOCKERFILE}\n{files}")), ["front"], "{files}");
    }
}

#[test]
fn image_with_a_rule_about_addresses_is_internal_with_and_without_compose() {
    let images = [
        ("php:8-apache\nCOPY . /var/www/html/", "admin/.htaccess", "Require ip 10.0.0.0/8"),
        ("nginx\nCOPY [\"site\", \"/etc/nginx/conf.d/a.conf\"]", "site", "allow 10.0.0.0/8;"),
        ("debian\nRUN apt-get install nginx\nCOPY . .\nCMD nginx", "a.conf", "include /opt/a;"),
    ];
    for compose in [alone("ports: ['80:80']"), String::new()] {
        for (image, path, rule) in images {
            let files = format!(
                "\n{compose}-- Dockerfile\nFROM {image}\nEXPOSE 80\n-- index.html\n-- {path}\n"
            );
            assert_has(&format!("{files}{rule}"), &["IS INTERNAL", "--publish web"]);
            assert!(public_names(&format!("{files}{rule}")).is_empty(), "{files}");
            let usual = format!("{files}Require all denied\n-- www.conf\n; Allow plugins");
            assert_eq!(public_names(&usual), ["web"], "{files}");
        }
    }
}

#[test]
fn network_that_binds_one_address_closes_its_ports() {
    let bound = |address: &str| {
        let option = format!("com.docker.network.bridge.host_binding_ipv4: {address}");
        alone("ports: [8000]")
            + &format!("networks: {{ default: {{ driver_opts: {{ {option} }} }} }}")
    };
    assert!(!is_public(&bound("127.0.0.1")));
    assert!(is_public(&bound("0.0.0.0")));
}

#[test]
fn setting_of_this_machine_that_may_guard_a_service_is_not_lost() {
    let with = |example: &str, real: &str| {
        let compose = alone("ports: [8000], env_file: .env");
        format!("{compose}-- .env.example\n{example}\n-- .env (ignored)\n{real}")
    };
    assert!(!is_public(&with("AUTH_ENABLED=false", "AUTH_ENABLED=true")));
    assert!(!is_public(&with("OPEN_DOOR=true", "CITY=Oslo")));
    assert!(!is_public(&with("", "AUTH_MODE=oidc")));
    for keys in ["environment: [AUTH_ENABLED=true]", "command: serve --auth"] {
        let later = format!("-- compose.override.yaml\nservices: {{ web: {{ {keys} }} }}");
        assert!(!is_public(&(alone("ports: [8000]") + &later)), "{keys}");
    }
    let proxied = behind_nginx(&format!("server {{ {FORWARD} location /a {{ deny all; }} }}"));
    let later = "-- compose.override.yaml\nservices: { web: { environment: [AUTH=true] } }";
    assert!(public_names(&format!("{DOCKERFILE}\n{proxied}\n{later}")).is_empty());

    let files = with("ADMIN_PASSWORD=\nCITY=Rome", "ADMIN_PASSWORD=Oslo1\nCITY=Oslo\nDEBUG=true");
    assert!(is_public(&files));
    let files = format!("{DOCKERFILE}\n{files}");
    assert_has(&files, &["secrets.ADMIN_PASSWORD = ", "values are not used: CITY"]);
    assert_lacks(&files, "Oslo");
}

/// The programs that a stranger reaches, whichever port their images expose.
fn public_names(files: &str) -> Vec<String> {
    let mut file = parsed(files);
    let mut names = Vec::new();
    for (name, service) in &mut file.service {
        let image = service.pinned.get_or_insert_default();
        std::sync::Arc::make_mut(image).ports.insert(8000);
        service.take_image_ports(false).unwrap();
        if service.traffic_port().is_some() && !service.proxy.internal {
            names.push(name.to_string());
        }
    }
    assert!(file.programs().all(|program| program.publish.is_empty()));
    names
}

/// Each part of a layout comes with whether it lets everybody through.
#[test]
fn no_combination_of_ports_proxies_and_files_is_more_public_than_under_compose() {
    let sources = ["build: .", "image: example/web", "build: ., command: npm run dev"];
    let own_ports = [
        ("", false),
        ("expose: [8000],", false),
        ("ports: ['127.0.0.1:81:8000'],", false),
        ("healthcheck: { test: 'curl localhost:8000' },", false),
        ("labels: [traefik.http.routers.a.middlewares=login],", false),
        ("ports: ['81:8000'],", true),
    ];
    let entrances = [("'127.0.0.1:80:80'", false), ("'80:80'", true)];
    let rules = [("", true), ("auth_basic closed;", false), ("allow 10.0.0.0/8;", false)];
    let others =
        ["", "-- Procfile\nweb: serve", "-- fly.toml\n[http_service]\ninternal_port = 8000"];

    for source in sources {
        for (ports, is_open) in own_ports {
            let compose = format!("-- compose.yaml\nservices:\n  web: {{ {ports} {source} }}\n");
            for other in others {
                let files = format!("{DOCKERFILE}\n{compose}{other}");
                assert!(is_open || public_names(&files).is_empty(), "{files}");
            }
            for (entrance, is_reached) in entrances {
                for (rule, lets_all_in) in rules {
                    let files = format!(
                        "{DOCKERFILE}\n{compose}  front: {{ image: nginx, ports: [{entrance}], \
                         volumes: ['./a.conf:/etc/nginx/conf.d/a.conf'] }}\n\
                         -- a.conf\nserver {{ {FORWARD} {rule} }}"
                    );
                    for name in public_names(&files) {
                        let was_public = match name.as_str() {
                            "web" => is_open || is_reached && lets_all_in,
                            _ => is_reached && !rule.contains("allow"),
                        };
                        assert!(was_public, "{name} is public for {files}");
                    }
                }
            }
        }
    }
}
