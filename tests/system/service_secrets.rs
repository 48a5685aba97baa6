//! Tests that secrets get from `swell secret set` to the processes of services, and are written to
//! no file in clear text on the way.

use std::{
    fs,
    io::Write as _,
    path::Path,
    process::{Command, Stdio},
};

use reqwest::{
    Method,
    header::{AUTHORIZATION, HeaderMap},
};
use serde_json::{Value, json};

use crate::{
    faults::instances_below,
    harness::{Client, require_root, text},
    servers::{Servers, Setup},
    vault::Vault,
};

const TARGETS: u16 = 20;
const PASSWORDS: [&str; 3] =
    ["q7Zk1Wv9-first-Xr4Jm8", "Hn3Yb6Tc-second-Lp2Gd5", "Fs8Ku0Ve-third-Ma9Cw1"];
const KEYS: [&str; 2] = ["Bj5Qx2No-vault-Ez7Ri4", "Dt6Oy3Ug-later-Ah1Sl0"];

/// A service that prints both of its secrets, and fails if it can read those of the instance that
/// it replaces.
const FILE: &str = r#"
[service.app]
command = ["/usr/bin/perl", "-e", 'for (</proc/[0-9]*>) { die "reads $_" if $_ ne "/proc/" . readlink("/proc/self") and (open(E, "$_/environ") or open(E, "$_/root/run/secrets/key")) }',
  "-e", 'open F, $ENV{KEY} or die; print STDERR "has $ENV{DB} and ", <F>, ".\n"; sleep 900', "bin/hello"]
secrets = { DB = "db", KEY = { file = "key" } }
health = { min_healthy = "100ms" }
[deploy.production]
waves = [1, "50%", "100%"]
max_unavailable = "100%"
bake = "0s"
"#;

/// Runs `swell secret ARGUMENTS` with a line on its standard input.
#[track_caller]
pub fn with_value(client: &Client, arguments: &[&str], value: &str) {
    let mut command = client.command();
    command
        .arg("secret")
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());

    let mut child = command.spawn().unwrap();
    writeln!(child.stdin.take().unwrap(), "{value}").unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(
        output.status.success(),
        "{arguments:?}: {}{}",
        text(&output.stdout),
        text(&output.stderr)
    );
}

/// Waits until each target has one instance, with `password` in its environment and the first key
/// in its file.
#[track_caller]
fn wait_for_all(client: &Client, password: &str) {
    client.wait_until(&format!("all instances have {password}"), |client| {
        let read = |pid: &i32, file: &str| {
            text(&fs::read(format!("/proc/{pid}/{file}")).unwrap_or_default())
        };
        let has_both = |pid: &i32| {
            read(pid, "environ").contains(&format!("DB={password}\0"))
                && read(pid, "root/run/secrets/key") == KEYS[0]
        };
        let instances = instances_below(client, &client.data());
        instances.len() == usize::from(TARGETS) && instances.iter().all(has_both)
    });
}

/// Dumps the records of each database below `folder` into a plain file in the database's directory.
/// The database's own files are compressed, and cannot be searched.
pub fn unpack_databases(folder: &Path) {
    let mut options = rocksdb::Options::default();
    // Uses the same option as the writer, or a read-only open may crash: see
    // `applied_of_checkpoint`.
    options.set_track_and_verify_wals_in_manifest(true);
    for current in walkdir::WalkDir::new(folder)
        .into_iter()
        .flatten()
        .filter(|file| file.file_name() == "CURRENT")
    {
        let path = current.path().parent().unwrap();
        let families = rocksdb::DB::list_cf(&options, path).unwrap();
        let database =
            rocksdb::DB::open_cf_for_read_only(&options, path, &families, false).unwrap();
        let mut file = fs::File::create(path.join("unpacked")).unwrap();
        for name in &families {
            let family = database.cf_handle(name).unwrap();
            for (key, value) in
                database.iterator_cf(&family, rocksdb::IteratorMode::Start).map(Result::unwrap)
            {
                file.write_all(&[key, value].concat()).unwrap();
            }
        }
    }
}

/// The files below `folder` that contain one of `values`, verbatim or in hex.
fn files_with(folder: &Path, values: &[&str]) -> String {
    let hex =
        |value: &str| value.bytes().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat();
    let patterns =
        values.iter().flat_map(|value| [format!("-e{value}"), format!("-e{}", hex(value))]);
    text(
        &Command::new("grep")
            .args(["-rlaF", "--devices=skip"])
            .args(patterns)
            .arg(folder)
            .env("LC_ALL", "C")
            .output()
            .unwrap()
            .stdout,
    )
}

fn kinds(client: &Client, subject: &str) -> Vec<String> {
    let events = client.get(&format!("/v1/events?subject={subject}&limit=500"));
    events["items"]
        .as_array()
        .unwrap()
        .iter()
        .map(|event| event["kind"].as_str().unwrap().to_owned())
        .collect()
}

/// The header that replaces the administrator's token.
fn bearer(token: &str) -> HeaderMap {
    HeaderMap::from_iter([(AUTHORIZATION, format!("Bearer {token}").parse().unwrap())])
}

fn start_fleet(vault: &Vault) -> Servers {
    let servers = Servers::start(Setup { server_config: vault.settings(), ..Setup::default() });
    let client = servers.at(1);
    let token = servers.join_token(&["--role", "agent", "--uses", &TARGETS.to_string()]);
    for number in 1..=TARGETS {
        let name = format!("web-{number}");
        let first = client.first_port + 100 + number * 50;
        let data = client.data();
        let mut agent =
            servers.command(name.as_str(), &["agent", "--config", "/dev/null", "--join", &token]);
        agent
            .arg(format!("--ports={first}-{}", first + 48))
            .arg(format!("--peer-port={}", first + 49))
            .arg("--id-claims")
            .arg(data.join("ids"));
        agent.arg("--service-data").arg(data.join("services").join(&name));
        servers.spawn(name.as_str(), agent);
    }

    client.ok(&["env", "create", "production"]);
    client.ok(&["repo", "create", "shop"]);
    client.ok(&["pipeline", "create", "shop", "--repo", "shop"]);
    fs::create_dir(client.folder.path().join("out")).unwrap();
    fs::write(client.folder.path().join("out/swell.toml"), FILE).unwrap();
    client.ok(&[
        "artifact",
        "push",
        "shop",
        "out",
        "--commit",
        &"1".repeat(40),
        "--file",
        "out/swell.toml",
    ]);
    client.wait_for_agents(TARGETS);
    servers
}

#[test]
fn secret_reaches_twenty_targets_in_waves_and_back_survives_a_reboot_and_is_in_no_file() {
    require_root();
    let vault = Vault::start();
    vault.store.lock().unwrap().versions.push(KEYS[0].to_owned());
    let servers = start_fleet(&vault);
    let client = servers.at(2);
    for command in ["plan", "deploy"] {
        assert!(
            client
                .fails(&[command, "shop"], 7)
                .contains("secret `db` is not set; secret `key` is not set")
        );
    }
    with_value(&client, &["set", "db", "--pipeline", "shop", "--env", "production"], PASSWORDS[0]);
    client.ok(&[
        "secret",
        "set",
        "key",
        "--vault",
        "secret/data/shop#key",
        "--pipeline",
        "shop",
        "--services",
    ]);
    vault.store.lock().unwrap().versions.push(KEYS[1].to_owned());
    client.ok(&["deploy", "shop"]);
    wait_for_all(&client, PASSWORDS[0]);
    assert_eq!(
        kinds(&client, "secret/shop/db"),
        ["secret.version-added", "secret.edited", "secret.granted"]
    );
    assert!(vault.count("?version=1") < usize::from(TARGETS), "targets share reads");
    let file =
        format!("/proc/{}/root/run/secrets/key", instances_below(&client, &client.data())[0]);
    assert_eq!(
        nix::sys::statfs::statfs(file.as_str()).unwrap().filesystem_type(),
        nix::sys::statfs::TMPFS_MAGIC
    );
    assert!(fs::write(&file, "x").is_err());
    client.wait_until("its output is masked", |client| {
        text(&client.swell(&["logs", "shop/app"]).stdout)
            .contains("has [masked secret] and [masked secret].")
    });
    let stranger = client.create_token(&["stranger", "--role", "agent"]);
    client.wait_until("no other agent gets them", |client| {
        let path = "/v1/agents/secrets/production/shop@1";
        client.request(Method::GET, path, |request| request.headers(bearer(&stranger))).unwrap().0
            == 403
    });

    // Servers cache what Vault gave them, so the rotation works while Vault is sealed.
    vault.store.lock().unwrap().is_sealed = true;
    with_value(&client, &["rotate", "db", "--env", "production"], PASSWORDS[1]);
    wait_for_all(&client, PASSWORDS[1]);
    let rotation = client.ended_rollout("shop", 1);
    let waves: Value = rotation["waves"]
        .as_array()
        .unwrap()
        .iter()
        .map(|wave| wave["targets"]["count"].clone())
        .collect();
    assert_eq!((&rotation["release"], waves), (&json!("shop@2"), json!([1, 9, 10])));
    client.ok(&["rollback", "shop"]);
    wait_for_all(&client, PASSWORDS[0]);

    with_value(&client, &["rotate", "db", "--env", "production"], PASSWORDS[2]);
    wait_for_all(&client, PASSWORDS[2]);
    client.ok(&["secret", "revoke", "db", "1"]);
    assert!(
        client
            .fails(&["rollback", "shop", "--to", "1"], 0)
            .contains("version 1 of secret `db` is revoked")
    );
    wait_for_all(&client, PASSWORDS[2]);
    assert!(
        client
            .fails(&["secret", "rm", "db", "--yes"], 7)
            .contains("shop uses secret `shop/db` in production")
    );

    client.ok(&["backup", "keygen", "recovery"]);
    client.ok(&["backup", "create", "backup", "--to", "recovery.pub"]);
    for server in 1..=3_u64 {
        servers.kill(server);
    }
    servers.kill_machine("web-1");
    assert!(instances_below(&client, &servers.data("web-1")).is_empty());
    servers.restart("web-1");
    wait_for_all(&client, PASSWORDS[2]);

    // Restores the backup into a fourth data directory, which then holds its decrypted content.
    let mut restore = servers.command(
        4,
        &["backup", "restore", "backup", "--key", "recovery", "--yes", "--config", "/dev/null"],
    );
    let restored = restore.args(servers.advertised(4)).output().unwrap();
    assert!(restored.status.success(), "{}", text(&restored.stderr));
    servers.spawn(4, servers.server_command(4));
    servers.wait_ready(4);
    servers.resume_access(4);
    assert_eq!(servers.at(4).ok(&["secret", "reveal", "db", "2"]), PASSWORDS[1]);
    servers.kill(4);
    unpack_databases(&client.data());
    let control = files_with(client.folder.path(), &["bin/hello"]);
    assert!(
        ["/server-1/", "/server-4/", "/web-1/"].iter().all(|folder| control.contains(folder)),
        "the search is blind: {control}"
    );
    assert_eq!(files_with(client.folder.path(), &[&PASSWORDS[..], &KEYS[..]].concat()), "");
    assert!(vault.count("renew-self") > 4, "each server renews its token again and again");
}

#[test]
fn only_an_administrator_reveals_a_secret_and_each_time_is_an_event() {
    let vault = Vault::start();
    vault.store.lock().unwrap().versions.push(KEYS[0].to_owned());
    let servers =
        Servers::start(Setup { servers: 1, server_config: vault.settings(), ..Setup::default() });
    let client = servers.at(1);
    let bytes = Vec::from_iter((0..=255_u8).cycle().take(64 << 10));
    fs::write(client.folder.path().join("store"), &bytes).unwrap();
    client.ok(&["secret", "set", "store", "--file", "store"]);
    assert!(client.swell(&["secret", "reveal", "store"]).stdout == bytes);

    for _ in 0..2 {
        let answer = client.request(Method::POST, "/v1/secrets/store/reveal", |request| {
            request.header("idempotency-key", "same")
        });
        assert_eq!(answer.unwrap().0, 200);
    }

    assert_eq!(kinds(&client, "secret/store")[1..], ["secret.read"; 3]);
    assert!(client.ok(&["audit", "--subject", "secret/store"]).contains("version 1 for reveal"));
    for role in ["developer", "viewer", "runner", "agent"] {
        let token = client.create_token(&[role, "--role", role]);
        for (path, body) in [
            ("/v1/secrets", json!({ "name": "store", "value": "mine" })),
            ("/v1/secrets/store/reveal", json!({})),
            ("/v1/secrets/store/revoke", json!({ "version": 1 })),
        ] {
            let answer = client
                .request(Method::POST, path, |request| request.headers(bearer(&token)).json(&body));
            assert_eq!(answer.unwrap().0, 403, "{role} {path}");
        }
    }

    for (arguments, expected) in [
        (&["--file", "/dev/zero"][..], "exceeds"),
        (&[], "standard input is empty"),
        (&["--vault", "secret/data/other#key"], "404"),
        (&["--vault", "secret/data/shop#other"], "no field `other`"),
        (&["--vault", "secret/data/../../auth/token/lookup-self#id"], "MOUNT/data/PATH#FIELD"),
    ] {
        let said = client.fails(&[&["secret", "set", "other"], arguments].concat(), 2);
        assert!(said.contains(expected), "{said}");
    }
    client.ok(&["secret", "rm", "store", "--yes"]);
    assert!(client.ok(&["secret", "ls"]).contains("no secrets"));
}
