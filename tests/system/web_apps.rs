//! Web applications behind the gateway: the assets of open tabs, and `[service.NAME.proxy]`.

mod full;

use std::{fs, net::SocketAddr, process::Command};

use crate::harness::{Dev, Repo, require_root, text};

const HOST: &str = "web.shop.production";

/// The pipeline `shop`, whose artifact is the files of its repository.
struct Site {
    repo: Repo,
    /// The keys that `[service.web]` has besides its port and probe.
    service: &'static str,
    pushes: usize,
}

impl Site {
    fn create(dev: &Dev, service: &'static str) -> Self {
        if dev.try_get("/v1/environments/production").is_none() {
            dev.ok(&["env", "create", "production"]);
        }
        dev.ok(&["repo", "create", "shop"]);
        dev.ok(&["pipeline", "create", "shop", "--repo", "shop"]);

        let empty = dev.folder.path().join("empty");
        fs::create_dir(&empty).unwrap();
        Self { repo: Repo::of(dev.folder.path(), "site", &empty), service, pushes: 0 }
    }

    /// Pushes the next version with these keys in `[deploy.production]`, and waits until it serves.
    fn push(&mut self, dev: &Dev, deploy: &str) {
        self.pushes += 1;
        let service = self.service;
        let file = format!(
            r#"
build = {{ run = "true", cpu = 0.5, memory = "128MiB" }}
package.run = "cp -r * $OUT/"

[service.web]
ports = {{ http = "auto" }}
health = {{ http = "/version", interval = "500ms", timeout = "5s", min_healthy = "500ms" }}
stop.drain = "1s"
{service}

[deploy.production]
auto = ["main"]
{deploy}
"#
        );
        self.repo.write("version", &format!("version {}", self.pushes));
        self.repo.write("swell.toml", &file).commit("another version");
        self.repo.push_until_taken(dev, "shop");
        self.wait_until_served(dev, dev.gateway);
    }

    fn wait_until_served(&self, dev: &Dev, gateway: SocketAddr) {
        let mut user = 0;
        dev.wait_until("a user gets the new version", |_| {
            user += 1;
            curl(gateway, "/version", &["--cookie", &format!("swell_user={user}")])
                .ends_with(&format!("version {}", self.pushes))
        });
    }

    fn wait_until_deployed(&self, dev: &Dev) {
        let rollout = dev.ended_rollout("shop", self.pushes - 1);
        assert_eq!(rollout["state"], "deployed", "{rollout:#}");
    }
}

/// The status line, the fields and the decoded body of a response, in lower case.
fn curl(address: SocketAddr, path: &str, options: &[&str]) -> String {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--include", "--compressed", "--noproxy", "*", "--max-time", "30"]);
    curl.args(["--header", &format!("host: {HOST}"), &format!("http://{address}{path}")]);
    text(&curl.args(options).output().unwrap().stdout).to_lowercase()
}

#[test]
fn assets_outlive_their_release_and_proxy_settings_reach_the_gateway() {
    require_root();
    let dev = Dev::start(1);
    let mut site = Site::create(
        &dev,
        r#"command = ["/usr/bin/python3", "-m", "http.server", "-b", "${address}", "${port.http}"]
proxy = { affinity = true, compression = true }"#,
    );
    let script = "alert(1);".repeat(200);
    site.repo.write("app.3f9c1a.js", &script).write("sale.html", "sale");
    site.push(&dev, "bake = '0s'");

    site.repo.git(&["rm", "app.3f9c1a.js", "sale.html"]);
    site.push(&dev, "strategy = 'blue-green'\nbake = '1s'");
    site.wait_until_deployed(&dev);

    let asset = curl(dev.gateway, "/app.3f9c1a.js", &[]);
    assert!(asset.ends_with(&script) && asset.contains("content-encoding: gzip"), "{asset}");
    assert!(asset.contains("x-request-id: ") && !asset.contains("set-cookie"), "{asset}");
    assert!(curl(dev.gateway, "/sale.html", &[]).starts_with("http/1.1 404"));
    assert!(curl(dev.gateway, "/", &[]).contains("set-cookie: swell_user="));
}
