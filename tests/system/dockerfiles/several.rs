//! A frontend, an API and a worker from three Dockerfiles, in one release with one database.

use super::*;
use crate::traffic::Traffic;

const FILE: &str = "
[service.web]
build = 'web'
files.'web/site.conf' = '/etc/nginx/conf.d/default.conf'
# This probe passes only once the API serves.
health = { http = '/cgi-bin/state', interval = '200ms', timeout = '5s', min_healthy = '0s' }
stop.drain = '2s'

[service.api]
build = 'api'
ports.http = 8000
proxy.internal = true
disposable = ['/var/lib/postgresql/data']
health = { http = '/version', interval = '200ms', min_healthy = '0s' }
stop = { drain = '2s', signal = 'KILL' }

[service.worker]
build = 'worker'
disposable = ['/var/lib/postgresql/data']
health.min_healthy = '0s'
stop = { drain = '0s', signal = 'KILL' }

[accessory.db]
image = 'postgres'
env.POSTGRES_HOST_AUTH_METHOD = 'trust'
files.'db/schema.sql' = '/docker-entrypoint-initdb.d/schema.sql'
data.rows = '/var/lib/postgresql/data'
backup = false
health = { interval = '200ms', min_healthy = '0s' }

[deploy.production]
auto = ['main']
bake = '0s'
keep_warm = '0s'
";

/// Each image writes its version and a word that differs whenever that step runs.
const VERSION: &str = "COPY version /www/
RUN echo \" $(cat /proc/sys/kernel/random/uuid)\" >> /www/version";

const SITE: &str = "server {
    listen 80;
    location = / { root /www; try_files /version =404; }
    location /cgi-bin/ {
        proxy_pass http://api:8000;
        proxy_set_header Referer first;
    }
}";

const STATE: &str = r#"#!/bin/sh
newest=$(psql -h db -U postgres -Atc 'select worker from beats order by number desc limit 1')
page=$(cat /www/version; echo $newest; echo $HTTP_REFERER)
printf 'Content-Length: %s\r\n\r\n%s' ${#page} "$page""#;

const WORK: &str = r#"while sleep 0.5; do
    psql -q -h db -U postgres -c "insert into beats values ('$(cat /www/version)')"
done"#;

fn write_project(repo: &Repo) {
    let serve = "COPY --chmod=755 state /www/cgi-bin/\nCMD httpd -f -p 8000 -h /www";
    repo.write("web/Dockerfile", &format!("FROM nginx\n{VERSION}"))
        .write("web/site.conf", SITE)
        .write("api/Dockerfile", &format!("FROM postgres\n{VERSION}\n{serve}"))
        .write("api/state", STATE)
        .write("worker/Dockerfile", &format!("FROM postgres\n{VERSION}\nCOPY work /\nCMD sh work"))
        .write("worker/work", WORK)
        .write("db/schema.sql", "create table beats (worker text, number serial);");
    for service in ["web", "api", "worker"] {
        repo.write(&format!("{service}/version"), "1");
    }
}

/// Waits until the lines that users get begin as `expected`, and returns them. They come from the
/// frontend, the API, the worker's newest row, and the frontend's mounted configuration.
#[track_caller]
fn wait_for(client: &Client, expected: [&str; 4]) -> Vec<String> {
    let get = |path| ask(client.gateway, "web.shop.production", path).unwrap_or_default().1;
    let mut lines = Vec::new();
    client.wait_until(&format!("users get {expected:?}"), |_| {
        let pages = get("/") + &get("/cgi-bin/state");
        lines = pages.lines().map(str::to_owned).collect();
        lines.iter().map(|line| line.split(' ').next().unwrap()).eq(expected)
    });
    lines
}

#[track_caller]
fn assert_deployed(client: &Client, earlier_rollouts: usize) {
    let rollout = client.ended_rollout("shop", earlier_rollouts);
    let why = || client.ok(&["why", rollout["id"].as_str().unwrap()]);
    assert_eq!(rollout["state"], "deployed", "{}", why());
}

#[test]
fn three_images_share_a_database_and_roll_back_together_and_a_change_builds_only_its_own() {
    require_root();
    network::enter();
    let servers = Servers::start(Setup { servers: 1, agents: 1, ..Setup::fleet() });
    let client = servers.at(1);
    let shop = Project::create(&client, FILE);
    test_images::import(&client, "nginx");
    test_images::import(&client, "postgres");
    write_project(&shop.repo);

    shop.steps(&shop.push("web/version", "1"));
    assert_deployed(&client, 0);
    let first = wait_for(&client, ["1", "1", "1", "first"]);
    assert_eq!(ask(client.gateway, "api.shop.production", "/version").unwrap().0, 404);
    let users = Traffic::start(client.gateway, "web.shop.production", 1);

    let build = shop.push("worker/version", "2");
    let steps = shop.steps(&build);
    assert_eq!(steps.matches("done").count(), 3, "only the worker's steps run: {steps}");
    let status = client.ok(&["status", &build]);
    let (others, worker) = status.split_once("    worker:\n").expect(&status);
    assert!(others.contains("    api:\n") && others.contains("    web:\n"), "{status}");
    assert!(worker.contains("COPY work /") && !others.contains("COPY work /"), "{status}");
    let second = wait_for(&client, ["1", "1", "2", "first"]);
    assert_eq!(second[..2], first[..2], "the other images are the same");
    assert_deployed(&client, 1);

    shop.repo.write("web/site.conf", &SITE.replace("first", "second"));
    shop.repo.write("web/version", "3").write("api/version", "3");
    shop.steps(&shop.push("worker/version", "3"));
    wait_for(&client, ["3", "3", "3", "second"]);
    assert_deployed(&client, 2);

    client.ok(&["rollback", "shop", "--why", "a test"]);
    assert_eq!(wait_for(&client, ["1", "1", "2", "first"]), second);
    assert_eq!(users.stop().failures, Vec::<String>::new());

    let query = "select count(distinct worker) from beats";
    let workers =
        client.ok(&["run", "shop+db", "--", "psql", "-h", "db", "-U", "postgres", "-Atc", query]);
    assert_eq!(workers.trim(), "3", "the database has the rows of all releases");
}
