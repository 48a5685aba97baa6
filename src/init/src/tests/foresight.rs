//! Tests that the file provides for what would fail only in a build or in production, or that the
//! report names it.

use super::*;
use crate::hazards;

const SERVER: &str =
    "\n-- Dockerfile\nFROM node:22\nCOPY . .\nEXPOSE 3000\nCMD [\"node\", \"a.js\"]";

fn stops_a_launch(files: &str) -> bool {
    !hazards(&propose(&Repository::of(files), &request("")).unwrap().text, "production").is_empty()
}

#[test]
fn file_for_development_turns_off_no_protection_and_its_variables_are_named() {
    let files = format!(
        "{SERVER}
-- compose.yaml
services:
  app:
    build: .
    command: npm run dev
    ports: [3000]
    environment: [A_RATELIMIT_ENABLED=false, CSRF_DISABLE=false, CSRF_ENABLED=true, MAIL_HOST=mail,
      MAIL_PORT=1025]
  mail: {{ image: mailhog }}"
    );
    let file = parsed(&files);
    assert_eq!(Vec::from_iter(service(&file, "web").env.keys()), ["CSRF_DISABLE", "CSRF_ENABLED"]);
    assert_has(&files, &["which is for development: CSRF_DISABLE, CSRF_ENABLED"]);
}

#[test]
fn made_up_value_of_an_example_is_asked_for() {
    let files = r#"
-- package.json
{ "scripts": { "start": "node app.js" } }
-- .env.example
BUCKET=mock-bucket
CLIENT_ID=your-client-id
BIRD=mockingbird
-- app.js
const schema = z.object({
  BUCKET: z.string(),
}).parse(process.env)
"#;
    assert_has(files, &["BUCKET = \"bucket\"\n", "\"client_id\"  # optional", "\"mockingbird\""]);
    assert_lacks(files, "mock-bucket");
}

#[test]
fn secret_that_only_a_guide_knows_is_named() {
    let guide = "\n```sh\nexport LOGIN_API_KEY=abc\nexport EDITOR=vi\n```";
    assert_has(&format!("{SERVER}\n-- login.md{guide}"), &["login.md asks for LOGIN_API_KEY, wh"]);
    assert_lacks(&format!("{SERVER}\n-- CONTRIBUTING.md{guide}"), "LOGIN_API_KEY");
}

#[test]
fn address_that_a_known_image_gets_is_reported() {
    let files = "\n-- compose.yaml\nservices: { flow: { image: n8nio/n8n, ports: [5678] } }";
    assert_has(files, &["service.flow gets the site's address in WEBHOOK_URL"]);
}

#[test]
fn submodule_that_is_not_checked_out_is_named() {
    let files = format!("{SERVER}\n-- .gitmodules\n[submodule \"ee\"]\n\tpath = src/ee\n\turl = a");
    assert_has(&files, &["the submodule src/ee", "-f .gitmodules submodule.ee.update none"]);
    assert_lacks(&format!("{files}\n\tupdate = none"), "submodule");
    assert_lacks(&format!("{files}\n-- src/ee/.git (ignored)\ngitdir: a"), "submodule");
}

#[test]
fn large_build_gets_higher_limits() {
    let sources = String::from_iter((0..500).map(|number| format!("\n-- src/{number}.tsx")));
    let image = SERVER.replace("EXPOSE", "RUN pnpm build\nEXPOSE");
    let script = "\n-- package.json\n{ \"scripts\": { \"build\": \"b\", \"start\": \"node a\" } }";
    for project in [&image, script] {
        assert_has(&format!("{project}{sources}"), &["memory = \"5GiB\"", "more memory, disk"]);
        assert_lacks(project, "memory");
    }
    assert_lacks(&format!("{SERVER}{sources}"), "memory");

    let clones = SERVER.replace("EXPOSE", "RUN git clone $SOURCE\nEXPOSE");
    assert_lacks(&clones, "memory");
    assert_has(&clones.replace("COPY . .", "COPY start.sh /"), &["builds another repository"]);
}

#[test]
fn suggested_list_of_load_balancers_is_set_and_one_of_trusted_proxies_is_not() {
    let files = "
-- compose.yaml
services: { chat: { image: a, ports: [80], secrets: [key] } }
-- compose.override.yaml.example
secrets: { key: { environment: KEY } }
services:
  chat:
    environment:
      A: b
      # LOADBALANCER_IPS: 10.0.0.1
";
    assert_has(files, &["env.LOADBALANCER_IPS = \"10.0.0.0/8,"]);
    assert_lacks(&files.replace("LOADBALANCER", "TRUSTED_PROXY"), "10.0.0.0");
}

#[test]
fn stage_that_is_only_called_development_does_not_stop_a_launch() {
    let files = SERVER.replace("node:22", "node:22 AS development")
        + "\n-- compose.yaml\nservices: { api: { build: { target: development }, ports: [3000] } }";
    assert!(!stops_a_launch(&files));
    assert!(stops_a_launch(&files.replace(r#""node", "a.js""#, r#""npm", "start""#)));
    assert!(stops_a_launch(&files.replace("EXPOSE", "ENV NODE_OPTIONS=--inspect\nEXPOSE")));
}

#[test]
fn nginx_forwards_the_calls_that_the_server_for_development_did() {
    let files = r#"
-- compose.yaml
services:
  site: { build: { context: site, target: development }, ports: ['3000:3000'] }
  api: { image: a, ports: [8080] }
-- site/Dockerfile
FROM node:22 AS development
COPY . .
CMD ["npm", "start"]
FROM nginx:1
COPY --from=development /build /usr/share/nginx/html
-- site/src/setupProxy.js
const { createProxyMiddleware } = require("http-proxy-middleware");
module.exports = (app) => {
  app.use("/v1", createProxyMiddleware({ target: "http://api:8080", pathRewrite: { "^/v1": "" } }));
};
"#;
    assert_has(
        files,
        &["rewrite ^/v1/?(.*) /$1 break; proxy_pass http://api:8080;", "http = 80\n"],
    );
    assert!(!stops_a_launch(files));
    // A route with a login is not understood.
    let guarded = files.replace("\"/v1\", ", "\"/v1\", login, ");
    assert_lacks(&guarded, "proxy_pass");
    assert!(stops_a_launch(&guarded));
}

#[test]
fn build_reaches_the_dependencies_that_are_in_no_registry() {
    let script = r#"
-- package.json
{ "scripts": { "start": "node a" }, "dependencies": { "b": "github:a/b" } }"#;
    for project in [SERVER, script] {
        let with = |line: &str| format!("{project}\n-- package-lock.json\n{{ {line} }}");
        assert_has(&with(r#""resolved": "git+ssh://git@github.com/a/b.git#1""#), &["codeload"]);
        assert_lacks(&with(r#""url": "https://github.com/sponsors/a""#), "codeload");
    }
}

#[test]
fn kept_proxy_has_as_long_to_start_as_the_service_behind_it() {
    let files = "
-- compose.yaml
services:
  web: { image: a, expose: [8000], healthcheck: { start_period: 10s } }
  front: { image: nginx, ports: [80], volumes: ['./a.conf:/etc/nginx/conf.d/a.conf'] }
-- a.conf
server { location / { proxy_pass http://web:8000; } location /a { deny all; } }";
    for (period, limit) in [("10s", "5m"), ("5m", "390s")] {
        let shown = shown(&files.replace("10s", period));
        let (_, front) = shown.split_once("[service.front]").unwrap();
        assert!(front.contains(&format!("health.start_timeout = \"{limit}\"")), "{shown}");
    }
}

#[test]
fn service_that_waited_for_another_has_as_long_to_start() {
    let files = "
-- compose.yaml
services:
  web: { image: a, ports: [80], healthcheck: { start_period: 5m } }
  jobs: { image: a, command: work, depends_on: { web: { condition: service_healthy } } }";
    assert_eq!(shown(files).matches("start_timeout = \"390s\"").count(), 2);
    assert_eq!(shown(&files.replace("_healthy", "_started")).matches("start_timeout").count(), 1);
}
