//! Takes the release of a Dockerfile through an ordinary day, while users send requests.

use serde_json::Value;

use super::super::Project;
use crate::{
    harness::{Client, text},
    site::Site,
    test_images,
    traffic::{Traffic, ask},
};

/// The value of these two capabilities is the byte of a newline.
const DOCKERFILE: &str = r#"FROM base
RUN cp /opt/file /capable && setcap cap_dac_override,cap_fowner=ep /capable
RUN getcap /capable | grep cap_fowner
COPY page /www/index.html
ENV BUILT=yes
USER app
WORKDIR /www
ENTRYPOINT ["env"]
CMD ["httpd", "-f", "-p", "8080"]
"#;

const FILE: &str = "[build]
dockerfile = 'Dockerfile'
[test]
run = 'test $BUILT:$(id -un) = yes:app && test -e /capable && ! grep broken index.html'
[service.web]
instances = 2
ports.http = 8080
health = { http = '/', interval = '500ms', timeout = '10s', min_healthy = '500ms' }
stop = { drain = '1s', signal = 'KILL' }
[task.count]
args = ['sh', '-c', 'printf \"INCR deploys\\r\\nQUIT\\r\\n\" | nc store 6379']
[deploy.production]
before = 'count'
strategy = 'rolling'
[deploy.staging]
before = 'count'
strategy = 'rolling'
[accessory.store]
image = 'redis'
select.name = 'web-1'
ports.redis = 6379
data.redis = '/data'
health = { interval = '500ms', min_healthy = '0s' }
";

/// Runs a command whose arguments contain no spaces.
#[track_caller]
fn swell(client: &Client, line: &str) -> String {
    client.ok(&Vec::from_iter(line.split(' ')))
}

fn start(targets: u8) -> (Site, Project) {
    let site = Site::start(targets);
    site.servers.add_runner(1, None);
    test_images::import(&site, "redis");
    let shop = Project::create(&site, FILE);
    shop.repo.write("Dockerfile", DOCKERFILE);
    shop.steps(&shop.push("page", "one"));
    (site, shop)
}

#[track_caller]
fn wait_for_page(client: &Client, host: &str, page: &str) {
    client.wait_until(&format!("{host} serves {page}"), |client| {
        ask(client.gateway, host, "/").is_ok_and(|answer| answer == (200, page.to_owned()))
    });
}

/// The targets on which an instance of `web` serves.
fn serving(client: &Client) -> Vec<&'static str> {
    let is_web = |one: &Value| one["service"] == "web" && one["state"] == "serving";
    let has_web = |seen: &Value| seen["instances"].as_array().unwrap().iter().any(is_web);
    let mut names = Vec::new();
    for name in ["web-1", "web-2", "web-3"] {
        let target = client.get(&format!("/v1/targets/{name}"));
        let observations = target["observations"].as_array().unwrap();
        if target["state"] == "connected" && observations.iter().any(has_web) {
            names.push(name);
        }
    }
    names
}

#[test]
fn built_image_moves_off_a_drained_and_a_lost_target_after_its_base_is_removed() {
    let (mut site, _shop) = start(2);
    swell(&site, "deploy shop");
    let users = Traffic::start(site.gateway, "web.shop.production", 1);

    // A backup has only what records name, so a restore is a complete sweep.
    swell(&site, "image rm base");
    swell(&site, "image rm redis");
    swell(&site, "backup keygen key");
    swell(&site, "backup create backup --to key.pub");
    site.servers.empty(1);
    let restore = ["backup", "restore", "backup", "--key", "key", "--yes"];
    crate::backups::finish_despite_crashes(&site.servers, 1, &restore, &[]);
    site.wait_until("all is attached", |client| !swell(client, "status").contains("detached"));

    site.add_target("");
    swell(&site, "fleet drain web-2 --yes");
    site.wait_until("web-3 has taken over", |client| serving(client) == ["web-1", "web-3"]);
    assert_eq!(users.stop().failures, [""; 0]);

    swell(&site, "fleet uncordon web-2");
    site.servers.kill_machine("web-3");
    let users = Traffic::start(site.gateway, "web.shop.production", 1);
    site.wait_until("web-2 has taken over", |client| serving(client) == ["web-1", "web-2"]);
    assert_eq!(users.stop().failures, [""; 0]);
}

/// A frontend from an imported image, a built API, and a built accessory. Each mounts files.
const SEVERAL: &str = "
[service.web]
image = 'nginx'
instances = 1
files.'site.conf' = '/etc/nginx/conf.d/default.conf'
files.'web/note' = '/usr/share/nginx/html/note'
health = { http = '/', interval = '200ms', min_healthy = '0s' }
stop.drain = '0s'

[service.api]
build = 'api'
instances = 1
files.'api/note' = '/usr/share/nginx/html/note'
health = { http = '/', interval = '200ms', min_healthy = '0s' }
stop.drain = '0s'

[accessory.docs]
build = 'docs'
files.'docs/note' = '/usr/share/nginx/html/note'
health = { http = '/', interval = '200ms', min_healthy = '0s' }

[deploy.production]
bake = '0s'
keep_warm = '0s'
";

const SITE: &str = "server {
    listen 80;
    root /usr/share/nginx/html;
    location /api/ { proxy_pass http://api/; proxy_connect_timeout 1s; }
    location /docs/ { proxy_pass http://docs/; proxy_connect_timeout 1s; }
}";

const PAGES: [&str; 5] = ["web/note", "api/note", "api/page", "docs/note", "docs/page"];

/// Waits until the services have the files of `release`. The accessory keeps those of the first.
#[track_caller]
fn wait_for_files(client: &Client, release: u8) {
    for file in PAGES {
        let number = if file.starts_with("docs") { 1 } else { release };
        let path = format!("/{}", file.trim_start_matches("web/"));
        client.wait_until(&format!("{file} is that of release {number}"), |client| {
            let answer = ask(client.gateway, "web.shop.production", &path);
            answer.is_ok_and(|answer| answer == (200, format!("{file} {number}")))
        });
    }
}

#[test]
fn all_images_and_mounted_files_reach_a_new_target_after_a_restore_and_also_for_a_rollback() {
    let mut site = Site::start(1);
    site.servers.add_runner(1, None);
    test_images::import(&site, "nginx");
    let shop = Project::create(&site, SEVERAL);
    for folder in ["api", "docs"] {
        let dockerfile = "FROM nginx\nCOPY page /usr/share/nginx/html/";
        shop.repo.write(&format!("{folder}/Dockerfile"), dockerfile);
    }
    for release in [1, 2] {
        for file in PAGES {
            shop.repo.write(file, &format!("{file} {release}"));
        }
        shop.steps(&shop.push("site.conf", SITE));
        swell(&site, "deploy shop");
        wait_for_files(&site, release);
    }

    swell(&site, "image rm nginx");
    swell(&site, "backup keygen key");
    swell(&site, "backup create backup --to key.pub");
    site.servers.empty(1);
    let restore = ["backup", "restore", "backup", "--key", "key", "--yes"];
    crate::backups::finish_despite_crashes(&site.servers, 1, &restore, &[]);
    site.wait_until("all is attached", |client| !swell(client, "status").contains("detached"));

    // Nothing is placed on the new target until the old one is gone, so all comes from the backup.
    site.add_target("");
    site.servers.kill_machine("web-1");
    wait_for_files(&site, 2);
    swell(&site, "rollback shop --why test --detach");
    wait_for_files(&site, 1);

    // The accessory's newer image and files have never run anywhere.
    swell(&site, "accessory apply shop+docs --release 2 --detach");
    for file in ["docs/note", "docs/page"] {
        site.wait_until(&format!("{file} has changed"), |client| {
            let answer = ask(client.gateway, "web.shop.production", &format!("/{file}"));
            answer.is_ok_and(|answer| answer == (200, format!("{file} 2")))
        });
    }
}

#[test]
fn built_image_is_tested_promoted_and_deployed_under_a_new_name() {
    let (site, shop) = start(1);
    let broken = site.ended_build(&shop.push("page", "broken"));
    assert_eq!(broken["attempts"][0]["failure"]["phase"], "test", "{broken:#}");

    swell(&site, "env create staging");
    swell(&site, "deploy shop --env staging");
    swell(&site, "deploy shop --env production --from staging");
    let users = Traffic::start(site.gateway, "web.shop.production", 1);
    assert!(shop.steps(&shop.push("page", "two")).starts_with("cached cached done"));
    swell(&site, "deploy shop --env staging");
    swell(&site, "deploy shop --env production --from staging");
    wait_for_page(&site, "web.shop.production", "two");
    assert_eq!(users.stop().failures, [""; 0]);
    let count = "run shop+store --env production -- redis-cli -h store get deploys";
    assert_eq!(swell(&site, count).trim(), "2");

    for environment in ["staging", "production"] {
        swell(&site, &format!("undeploy shop --env {environment} --yes"));
        swell(&site, &format!("undeploy shop+store --env {environment} --yes"));
    }
    swell(&site, "pipeline rename shop market --yes");
    let data = site.data().join("services/web-1");
    std::fs::rename(data.join("shop+store~production"), data.join("market+store~production"))
        .unwrap();
    let deployed = site.swell(&["deploy", "market", "--env=production", "--release=1"]);
    assert!(deployed.status.success(), "{}{}", text(&deployed.stdout), text(&deployed.stderr));
    wait_for_page(&site, "web.market.production", "one");

    shop.repo.write("page", "three").commit("change");
    shop.repo.push_until_taken(&site, "shop");
    shop.steps(&site.newest_build("market", 3));
    swell(&site, "deploy market --env production");
    wait_for_page(&site, "web.market.production", "three");
}
