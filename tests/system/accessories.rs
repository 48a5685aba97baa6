//! Accessories: a database beside an application, which its deploys leave alone.

pub mod full;
mod passwords;

use std::fs;

use serde_json::Value;

use crate::{client::Client, site::Site, test_images};

const FILE: &str = r#"
[service.app]
image = "redis"
command = ["sleep", "1000"]
disposable = ["/data"]
health.min_healthy = "0s"

[task.migrate]
command = ["redis-cli", "-h", "store", "incr", "migrations"]

[deploy.production]
before = "migrate"
bake = "0s"

[accessory.store]
image = "redis"
ports.redis = 6379
data.redis = "/data"
health = { interval = "200ms", min_healthy = "0s" }
"#;

/// Runs a command whose arguments contain no spaces, and shows it with its output.
#[track_caller]
fn swell(client: &Client, line: &str) -> String {
    let output = client.ok(&Vec::from_iter(line.split(' ')));
    println!("$ swell {line}\n{output}");
    output
}

fn create_shop(client: &Client) {
    swell(client, "repo create shop");
    swell(client, "pipeline create shop --repo shop");
}

fn first_accessory(client: &Client) -> Value {
    client.get("/v1/pipelines/shop/accessories")["items"][0].clone()
}

fn deploy(client: &Client, version: u8, file: &str) {
    upload(client, version, file);
    swell(client, "deploy shop --env production");
}

/// The number of migrations that the accessory of [`FILE`] has counted.
fn migrations(client: &Client, environment: &str) -> String {
    let line = format!("run shop+store --env {environment} -- redis-cli -h store get migrations");
    swell(client, &line).trim().to_owned()
}

fn upload(client: &Client, version: u8, file: &str) {
    let out = client.folder.path().join("out");
    fs::create_dir_all(&out).unwrap();
    fs::write(out.join("swell.toml"), file).unwrap();
    swell(client, &format!("artifact push shop out --file=out/swell.toml --commit={version:040x}"));
}

#[test]
fn accessory_starts_before_the_migration_and_restarts_only_on_request() {
    let site = Site::start(1);
    test_images::import(&site, "redis");
    create_shop(&site);
    let starts = || swell(&site, "logs shop+store").matches("Ready to accept").count();

    deploy(&site, 1, FILE);
    deploy(&site, 2, &format!("{FILE}env.TZ = 'UTC'"));
    assert!(swell(&site, "status").contains("shop+store in production has a pending change: env"));
    assert_eq!(starts(), 1);

    swell(&site, "accessory apply shop+store");
    assert_eq!(first_accessory(&site)["state"], "current");
    assert_eq!(starts(), 2);
    assert_eq!(migrations(&site, "production"), "2");
}

#[test]
fn deploy_whose_accessory_does_not_start_shows_the_output_of_that_accessory() {
    let site = Site::start(1);
    test_images::import(&site, "redis");
    create_shop(&site);
    upload(&site, 1, &format!("{FILE}command = ['sh', '-c', 'echo no such locale; exit 3']"));

    let output = site.swell(&["deploy", "shop", "--env", "production"]);
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(!output.status.success() && said.contains("| no such locale"), "{said}");
}
