//! Tests that the names of secrets belong to their pipelines.

use std::fs;

use crate::{
    faults::instances_below,
    harness::{Client, Dev, text},
    service_secrets::with_value,
};

const FILE: &str = r#"
[service.app]
command = ["/usr/bin/perl", "-e", "sleep 900", "bin/hello"]
env = { RELEASE = "${release}" }
secrets = { DATABASE_URL = "database_url" }
health = { min_healthy = "100ms" }
[deploy.production]
waves = ["100%"]
bake = "0s"
"#;

fn run(client: &Client, line: &str) -> String {
    client.ok(&Vec::from_iter(line.split(' ')))
}

fn create(client: &Client, pipeline: &str) {
    run(client, &format!("pipeline create {pipeline} --repo apps"));
    let commit = "1".repeat(40);
    run(client, &format!("artifact push {pipeline} apps --commit {commit} --file apps/swell.toml"));
}

/// The `DATABASE_URL` in the environment of the process that runs `release`.
fn database_of(client: &Client, release: &str) -> String {
    let environment = instances_below(client, &client.data())
        .iter()
        .map(|pid| text(&fs::read(format!("/proc/{pid}/environ")).unwrap_or_default()))
        .find(|environment| environment.contains(&format!("RELEASE={release}\0")))
        .unwrap();
    environment.split('\0').find_map(|one| one.strip_prefix("DATABASE_URL=")).unwrap().to_owned()
}

pub fn two_pipelines_each_have_their_own_database_url(dev: &Dev) {
    let client: &Client = dev;
    run(client, "repo create apps");
    fs::create_dir(client.folder.path().join("apps")).unwrap();
    fs::write(client.folder.path().join("apps/swell.toml"), FILE).unwrap();
    for pipeline in ["store", "blog", "wiki"] {
        create(client, pipeline);
        let set = ["set", "database_url", "--pipeline", pipeline, "--env", "production"];
        with_value(client, &set, &format!("postgres://{pipeline}"));
    }

    run(client, "deploy store");
    run(client, "deploy blog");
    assert_eq!(database_of(client, "store@1"), "postgres://store");
    assert_eq!(database_of(client, "blog@1"), "postgres://blog");

    // No command guesses whose secret is meant.
    for command in ["set", "rotate"] {
        let said = client.fails(&["secret", command, "database_url", "--keep-value"], 2);
        assert!(said.contains("blog/database_url, store/database_url"), "{said}");
    }
    with_value(client, &["rotate", "store/database_url", "--env", "production"], "postgres://new");
    assert_eq!(database_of(client, "store@2"), "postgres://new");
    assert_eq!(database_of(client, "blog@1"), "postgres://blog");

    run(client, "pipeline rename wiki docs --yes");
    assert_eq!(run(client, "secret reveal docs/database_url -e production"), "postgres://wiki");
    assert!(!run(client, "secret ls").contains("wiki"));
}
