//! The only machine is lost, and the hints of the status bring the site back on a new one.

use std::{fs, process::Command};

use crate::{backups::finish_despite_crashes, client::text, site::Site, traffic::ask};

const HOST: &str = "web.shop.production";
const HINTS_MAX: usize = 4;
/// The hint that remains in a cluster without a destination. It comes after all others.
const LAST_HINT: &str = "backup destination set LOCATION --to KEY.pub";

const FILE: &str = r#"
[service.web]
command = ["python3", "rows.py", "web"]
ports.http = "auto"
data = ["uploads"]
env = { PORT = "${port.http}", DIRECTORY = "${data}/uploads" }
health = { port = "http", http = "/health", min_healthy = "0s", timeout = "10s" }

[accessory.db]
command = ["python3", "rows.py", "db"]
ports.sql = 5432
data = ["tables"]
env = { PORT = "5432", DIRECTORY = "${data}/tables" }
health = { port = "sql", http = "/health", min_healthy = "0s", timeout = "10s" }

[deploy.production]
bake = "0s"
"#;

#[track_caller]
fn swell(site: &Site, line: &str) -> String {
    let output = site.ok(&Vec::from_iter(line.split(' ')));
    println!("$ swell {line}\n{output}");
    output
}

/// The rows of the site's own data, and those of its database.
fn rows(site: &Site, path: &str) -> Option<String> {
    let (status, body) = ask(site.gateway, HOST, path).ok()?;
    (status == 200).then_some(body)
}

fn launch(site: &Site) {
    let out = site.folder.path().join("out");
    fs::create_dir_all(&out).unwrap();
    fs::write(out.join("swell.toml"), FILE).unwrap();
    fs::write(out.join("rows.py"), include_str!("rows.py")).unwrap();

    swell(site, "repo create shop");
    swell(site, "pipeline create shop --repo shop");
    swell(site, &format!("artifact push shop out --file=out/swell.toml --commit={:040x}", 1));
    swell(site, "deploy shop --env production");

    // The leader takes seconds to record that the directories exist. A rollout does so at once.
    swell(site, "accessory apply shop+db --force");
    swell(site, "deploy shop --env production");
    site.wait_until("the site serves", |_| rows(site, "/").is_some());
}

/// Leaves of the target only its key, and copies of its services' data.
fn replace_machine(site: &Site) {
    site.servers.kill_machine("web-1");
    for entry in fs::read_dir(site.servers.data("web-1")).unwrap().flatten() {
        if entry.file_name() != "identity" {
            fs::remove_dir_all(entry.path()).or_else(|_| fs::remove_file(entry.path())).unwrap();
        }
    }

    let data = site.data().join("services/web-1");
    let lost = data.with_extension("lost");
    fs::rename(&data, &lost).unwrap();
    assert!(Command::new("cp").arg("-a").args([&lost, &data]).status().unwrap().success());
    fs::remove_dir_all(lost).unwrap();
}

/// The arguments of the first command in the first hint of `output`.
fn first_command(output: &str) -> Option<String> {
    let (_, hint) = output.split_once("hint: ")?;
    let (_, command) = hint.lines().next()?.split_once("`swell ")?;
    Some(command.split_once('`')?.0.to_owned())
}

#[test]
fn first_hints_bring_the_site_back_with_its_rows() {
    let site = Site::start(1);
    launch(&site);
    rows(&site, "/add").unwrap();
    assert_eq!(rows(&site, "/add").unwrap(), "xx xx");

    swell(&site, "backup keygen key");
    swell(&site, "backup create backup --to key.pub");

    replace_machine(&site);
    site.servers.empty(1);
    let restore = ["backup", "restore", "backup", "--key", "key", "--yes"];
    finish_despite_crashes(&site.servers, 1, &restore, &[]);
    site.reboot("web-1");
    site.wait_until("the new machine has reported", |client| {
        text(&client.swell(&["why", "shop+db"]).stdout).contains("no target has run it since")
    });

    let advice = first_command(&swell(&site, "why shop+db"));
    site.wait_until("the status agrees", |client| first_command(&client.ok(&["status"])) == advice);
    let refusal = text(&site.swell(&["deploy", "shop", "--env", "production"]).stderr);
    assert!(refusal.contains(&advice.unwrap()), "{refusal}");

    let mut followed = Vec::new();
    loop {
        let command = first_command(&swell(&site, "status")).unwrap();
        if command == LAST_HINT {
            break;
        }
        assert!(followed.len() < HINTS_MAX, "the hints lead in a circle: {followed:?}");
        assert!(!command.contains("empty"), "{command}");
        swell(&site, &command);
        // The list of conditions may be a moment old.
        site.wait_until("the status has moved on", |client| {
            first_command(&client.ok(&["status"])).as_ref() != Some(&command)
        });
        followed.push(command);
    }
    assert_eq!(followed[0], "accessory apply shop+db --env production");
    site.wait_until("the site serves", |_| rows(&site, "/").is_some());
    assert_eq!(rows(&site, "/").unwrap(), "xx xx");
}
