//! An instance gets what Docker gives a container. `tests/images/probe.c` prints all of that, and
//! docs/reference/runtime.md lists the lines that may differ.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::Value;

use super::super::Project;
use crate::{
    harness::{Client, require_root, text},
    network,
    servers::{Servers, Setup},
};

/// The last line of the probe's output.
const END: &str = "end: yes\n";

/// The image has no shell, and no other program than the probe.
const PROBE_IMAGE: &str = r#"FROM base AS files
RUN mkdir -p /files/etc /files/run/kept /files/var && cd /files && cp /etc/passwd /etc/group etc \
    && mkdir -m 1777 tmp var/tmp && touch tmp/kept var/tmp/kept
FROM scratch
COPY --from=files /files /
COPY --chmod=755 probe /
COPY --chmod=4755 probe /setuid
ENV FROM_IMAGE=yes
WORKDIR /tmp/kept-directory
CMD ["/probe", "serve"]
"#;

const DEPLOY: &str = "[deploy.production]\nauto = ['main']\nbake = '0s'\nkeep_warm = '0s'\n";

type Facts = BTreeMap<String, String>;

fn source(path: &str) -> PathBuf {
    Path::new(&env::var("CARGO_MANIFEST_DIR").unwrap()).join(path)
}

#[track_caller]
fn output_of(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", text(&output.stderr));
    text(&output.stdout)
}

fn start() -> Servers {
    require_root();
    network::enter();
    Servers::start(Setup { servers: 1, agents: 1, ..Setup::fleet() })
}

/// Pushes `dockerfile`, and returns its rollout once that has ended.
fn deploy(shop: &Project, dockerfile: &str) -> Value {
    shop.steps(&shop.push("Dockerfile", dockerfile));
    shop.client.ended_rollout("shop", shop.builds.get() - 1)
}

fn why(client: &Client, rollout: &Value) -> String {
    client.ok(&["why", rollout["id"].as_str().unwrap()])
}

#[track_caller]
fn assert_deployed(shop: &Project, dockerfile: &str) {
    let rollout = deploy(shop, dockerfile);
    assert_eq!(rollout["state"], "deployed", "{}", why(&shop.client, &rollout));
}

/// What the service `web` has printed, without the origins of the lines.
fn printed(client: &Client) -> String {
    let log = client.ok(&["logs", "shop/web", "--tail=9999"]);
    log.lines().filter_map(|line| Some(format!("{}\n", line.split_once(" | ")?.1))).collect()
}

fn facts(output: &str) -> Facts {
    let lines = output.lines().filter_map(|line| line.split_once(':'));
    let mut facts: Facts = lines.map(|(name, value)| (name.into(), value.trim().into())).collect();
    facts.remove("end");
    assert!(facts.len() > 100, "{output}");
    facts
}

/// The names in the last column of the manual's table. A final `*` matches any text.
fn listed_differences() -> Vec<String> {
    let page = fs::read_to_string(source("docs/reference/runtime.md")).unwrap();
    let section = page.split("### Differences from Docker").nth(1).unwrap();
    let rows = section.lines().skip_while(|line| !line.starts_with("|-"));
    let cells =
        rows.take_while(|row| row.starts_with('|')).filter_map(|row| row.rsplit('|').nth(1));
    cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).map(str::to_owned).collect()
}

fn covers(listed: &str, name: &str) -> bool {
    listed.strip_suffix('*').map_or(listed == name, |start| name.starts_with(start))
}

fn under_podman(shop: &Project, release: &str, machine: &str) -> Facts {
    let client = &shop.client;
    let folder = client.folder.path();
    let layout = folder.join(release.replace('@', "-"));
    client.ok(&["artifact", "pull", release, layout.to_str().unwrap(), "--image"]);
    // Compose gives a secret this mode.
    let token = folder.join("token");
    fs::set_permissions(&token, fs::Permissions::from_mode(0o444)).unwrap();

    let mut podman = Command::new(source("tests/images/podman.sh"));
    podman.arg(folder.join("podman")).arg(layout);
    podman.args(["--memory=256m", "--pids-limit=300", "--ulimit=nofile=4096:4096"]);
    podman.args([format!("--env=MACHINE={machine}"), "--env=TOKEN=/run/secrets/token".into()]);
    podman.arg(format!("--volume={}:/run/secrets/token:ro", token.display()));
    podman.arg(format!("--volume={}/settings:/mounted:ro", shop.repo.path.display()));
    podman.arg(format!("--volume={}/probe:/mounted-file:ro", shop.repo.path.display()));
    facts(&output_of(podman.arg("--env=VARIABLE=[masked secret]")))
}

#[test]
fn probe_prints_the_same_as_under_podman_apart_from_what_the_manual_lists() {
    let servers = start();
    let client = servers.at(1);
    let machine = nix::unistd::gethostname().unwrap().into_string().unwrap();
    let file = format!(
        "[build]\ndockerfile = 'Dockerfile'\n[service.web]\nenv.MACHINE = '{machine}'
        secrets = {{ TOKEN = {{ file = 'token' }}, VARIABLE = 'token' }}
        limits = {{ memory = '256MiB', pids = 300, nofile = 4096 }}
        files = {{ settings = '/mounted', probe = '/mounted-file' }}
        stop.drain = '0s'
        health = {{ command = ['/probe', 'check'], interval = '500ms', timeout = '20s', min_healthy = '0s' }}
        {DEPLOY}"
    );
    let shop = Project::create(&client, &file);
    let token = client.folder.path().join("token");
    fs::write(&token, "s3cr3t-of-the-test").unwrap();
    client.ok(&["secret", "set", "token", "--file=token", "--pipeline=shop", "--env=production"]);
    shop.repo.write("settings/file", "");
    let mut compiler = Command::new("cc");
    compiler.args(["-static", "-O1", "-o"]).arg(shop.repo.path.join("probe"));
    output_of(compiler.arg(source("tests/images/probe.c")));

    let listed = listed_differences();
    let mut seen = BTreeSet::new();
    let mut unlisted = Vec::new();
    for (earlier, user) in ["root", "app", "4321"].into_iter().enumerate() {
        assert_deployed(&shop, &format!("{PROBE_IMAGE}USER {user}\n"));
        let is_complete = |client: &Client| printed(client).matches(END).count() == 2 * earlier + 2;
        client.wait_until("the service has printed", is_complete);
        let log = printed(&client);
        let outputs = Vec::from_iter(log.split(END).skip(2 * earlier));
        let task = client.ok(&["run", "shop", "--env=production", "--", "/probe"]);

        let theirs = under_podman(&shop, &format!("shop@{}", earlier + 1), &machine);
        for (kind, output) in [("service", outputs[0]), ("check", outputs[1]), ("task", &task)] {
            let ours = facts(output);
            for name in BTreeSet::from_iter(ours.keys().chain(theirs.keys())) {
                seen.insert(name.clone());
                let here = ours.get(name);
                let there = theirs.get(name);
                if here != there && !listed.iter().any(|one| covers(one, name)) {
                    unlisted.push(format!("{kind} of {user}, {name}: {here:?}, podman: {there:?}"));
                }
            }
        }
    }

    assert!(unlisted.is_empty(), "the manual does not list:\n{}", unlisted.join("\n"));
    for one in &listed {
        assert!(seen.iter().any(|name| covers(one, name)), "the probe never prints {one}");
    }
}

#[test]
fn features_of_services_work_in_an_image_and_for_its_user() {
    let servers = start();
    let client = servers.at(1);
    let file = format!(
        "[build]\ndockerfile = 'Dockerfile'\n[service.web]
        ports.http = 8080\ninstances = 2\npath = ['tools']\nlimits.memory = '64MiB'
        health = {{ http = '/ready', interval = '200ms', min_healthy = '0s' }}
        stop = {{ drain = '0s', signal = 'KILL' }}
        [service.store]\nargs = ['sh', '-c', 'touch ${{data}}/rows/a /kept/b && exec sleep 999']
        data = {{ rows = './rows', files = '/kept' }}\nhealth.min_healthy = '0s'
        stop.drain = '0s'
        [task.check]\nservice = 'web'\nargs = ['sh', '-c', 'wget -qO- $SWELL_URL/ready']
        {DEPLOY}after = 'check'"
    );
    let shop = Project::create(&client, &file);
    let script = "set -e; head -c 100000000 /dev/zero > /tmp/upload; rm /tmp/upload
        wget -qO- --post-data={} $OFREP_ENDPOINT/ofrep/v1/evaluate/flags > /dev/null
        tool; echo named $HOSTNAME; touch ready; exec httpd -f -p $(hostname -i):8080\n";
    shop.repo.write("start", script).write("tool", "#!/bin/sh\n");
    let dockerfile = "FROM base\nUSER app\nWORKDIR /tmp/app\nCOPY start .\n\
                      COPY --chmod=755 tool tools/\nCMD [\"sh\", \"start\"]\n";
    assert_deployed(&shop, dockerfile);
    let log = printed(&client);
    assert_eq!(BTreeSet::from_iter(log.lines().filter(|it| it.starts_with("named web-"))).len(), 2);
    let tasks = client.ok(&["task", "ls", "shop"]);
    assert!(tasks.contains("succeeded"), "{tasks}");

    // The service outlives its worker.
    let hog = "CMD (head -c 999000000 /dev/zero | tail -n 1); exec sh start\n";
    assert_deployed(&shop, &format!("{dockerfile}{hog}"));
    for command in ["status", "why"] {
        client.wait_until("the kill is reported", |client| {
            text(&client.swell(&[command, "shop"]).stdout)
                .contains("web of shop@2 ran out of memory")
        });
    }
}

#[test]
fn root_of_an_image_edits_its_hosts_and_still_learns_new_names() {
    let servers = start();
    let client = servers.at(1);
    let file = "[build]\ndockerfile = 'Dockerfile'\n[service.web]\nhealth.min_healthy = '0s'";
    let shop = Project::create(&client, &format!("{file}\nstop.drain = '0s'\n{DEPLOY}"));
    let dockerfile = "FROM base\nCMD echo 192.0.2.1 own >> /etc/hosts; \
                      until grep -q added /etc/hosts; do sleep 0.1; done; cat /etc/hosts; sleep 999";
    assert_deployed(&shop, dockerfile);

    // The agent would overwrite the file at its next round, but not before the shim has seen it.
    let networks = fs::read_dir(servers.data("web-1").join("networks")).unwrap().flatten();
    let hosts = networks.map(|it| it.path()).find(|it| it.to_string_lossy().contains("hosts-"));
    let hosts = hosts.unwrap();
    client.wait_until("the instance has the new name", |client| {
        let known = fs::read_to_string(&hosts).unwrap();
        assert!(!known.contains("192.0.2.1 own"));
        fs::write(&hosts, format!("{known}192.0.2.2 added\n")).unwrap();
        printed(client).contains("192.0.2.2 added")
    });
    assert!(printed(&client).contains("192.0.2.1 own"));
}

#[test]
fn command_that_cannot_start_names_its_cause() {
    let servers = start();
    let client = servers.at(1);
    let file = format!("[build]\ndockerfile = 'Dockerfile'\n[service.web]\n{DEPLOY}");
    let shop = Project::create(&client, &file);
    shop.repo.write("start", "#!/bin/bash\n");
    for (lines, words) in [
        ("CMD [\"/missing\"]", "/missing: there is no such file"),
        ("COPY --chmod=755 start /\nCMD [\"/start\"]", "its interpreter /bin/bash is missing"),
        (
            "WORKDIR /closed\nRUN chmod 700 .\nUSER app\nCMD true",
            "working directory /closed: EACCES",
        ),
    ] {
        let said = why(&client, &deploy(&shop, &format!("FROM base\nENTRYPOINT []\n{lines}")));
        assert!(said.contains(words), "{said}");
    }
}

#[test]
fn long_line_of_a_log_stays_whole_and_the_parts_of_a_longer_one_are_marked() {
    let servers = start();
    let client = servers.at(1);
    let file = "[build]\ndockerfile = 'Dockerfile'\n[service.web]\nhealth.min_healthy = '0s'";
    let shop = Project::create(&client, &format!("{file}\n{DEPLOY}"));
    assert_deployed(&shop, "FROM base\nCMD printf '%020000d\\n%0200000d\\n' 1 2; sleep 999");
    client.wait_until("both lines are printed", |client| printed(client).ends_with("2\n"));

    let log = printed(&client);
    let [whole, first, last] = Vec::from_iter(log.lines())[..] else { panic!("{log}") };
    assert_eq!(whole.len(), 20_000);
    assert_eq!(first.strip_suffix(" [continues]").unwrap().len() + last.len(), 200_000);
    let records = client.ok(&["logs", "shop/web", "--json"]);
    assert_eq!(records.matches(r#""partial":true"#).count(), 1);
}
