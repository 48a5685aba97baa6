//! Tests that staging and production of one pipeline run on one target, and stay apart.

use std::fs;

use crate::{
    harness::{require_root, text},
    push::cluster,
    service_secrets::with_value,
};

/// A careless service, which leaves its secret where every user may read it. It is deployed with
/// the default strategy.
const FILE: &str = r#"
[service.web]
command = ["sh", "-c", "umask 0; chmod 777 $STATE; echo $PASSWORD >> $STATE/rows; echo in $SWELL_ENVIRONMENT; exec sleep 600"]
ports = { http = "auto" }
data = ["state"]
env = { STATE = "${data}/state" }
secrets = { PASSWORD = "db", FILE = { file = "db" } }
health = { command = ["test", "-s", "${data}/state/rows"], interval = "200ms", timeout = "5s", min_healthy = "200ms" }
stop = { drain = "0s" }
[deploy.production]
bake = "0s"
[deploy.test]
bake = "0s"
[deploy.staging]
bake = "0s"
"#;

/// Prints the environments whose passwords it finds in any data, variable or secret file.
const SEARCH: &str = "cat $STATE/../../*/state/rows /proc/*/environ /proc/*/root/run/secrets/* \
    2>/dev/null | grep -aoE 'Zk1Wv9-[a-z]+' | cut -d- -f2 | sort -u";

#[test]
fn staging_and_production_on_one_target_cannot_read_each_others_data_or_secrets() {
    require_root();
    let (mut dev, _repo) = cluster(1);
    dev.ok(&["env", "create", "staging"]);
    fs::create_dir(dev.folder.path().join("out")).unwrap();
    fs::write(dev.folder.path().join("out/swell.toml"), FILE).unwrap();
    assert!(dev.ok(&["validate", "out/swell.toml"]).contains("a different data directory"));
    let push = |digit: &str| {
        let commit = digit.repeat(40);
        dev.ok(&[
            "artifact",
            "push",
            "hello",
            "out",
            "--commit",
            &commit,
            "--file",
            "out/swell.toml",
        ]);
    };
    push("1");
    for environment in ["production", "staging"] {
        let set = ["set", "db", "--pipeline", "hello", "--env", environment];
        with_value(&dev, &set, &format!("Zk1Wv9-{environment}-Xr4Jm8"));
        dev.ok(&["deploy", "hello", "--env", environment]);
    }

    let run = |environment: &str, script: &str| {
        dev.ok(&["run", "hello", "--env", environment, "--", "sh", "-c", script]).trim().to_owned()
    };
    assert_ne!(run("production", "id -u"), run("staging", "id -u"));
    for environment in ["production", "staging"] {
        assert_eq!(run(environment, SEARCH), environment);
        let logs = text(&dev.swell(&["logs", "hello", "--env", environment]).stdout);
        assert_eq!(logs.lines().count(), 1, "{logs}");
        assert!(logs.contains(&format!("in {environment}")), "{logs}");
    }

    // Each start adds a row. What happens in staging does not restart production.
    push("2");
    dev.ok(&["deploy", "hello", "--env", "staging"]);
    assert_eq!(run("staging", "wc -l < $STATE/rows"), "2");
    let fleet = dev.ok(&["fleet", "ls"]);
    assert!(fleet.contains("hello@1 in production") && fleet.contains("hello@2 in staging"));
    dev.ok(&["undeploy", "hello", "--env", "staging", "--yes"]);
    assert_eq!(run("production", "wc -l < $STATE/rows"), "1");

    // The data of a renamed environment needs only its new name.
    dev.ok(&["env", "rename", "staging", "test", "--yes"]);
    let data = dev.data().join("services/web-1");
    fs::rename(data.join("hello~staging"), data.join("hello~test")).unwrap();
    dev.ok(&["deploy", "hello", "--env", "test"]);
    assert_eq!(run("test", "wc -l < $STATE/rows"), "3");

    dev.stop();
    assert_eq!(dev.left_behind(), Vec::<String>::new());
}
