//! Runs Django's tests against PostgreSQL, builds side by side, and interrupts them in every way.

use std::{fs, os::unix::fs::symlink};

use super::{DATABASE, Project, RUNNER, assert_nothing_is_left, file_with, start_cluster};
use crate::{
    accessories::full::{pipeline_file, source},
    harness::{Client, Conditions, Dev, copy, require_root},
    runners::{gate, gate_processes, wait_for_gate},
    servers::Servers,
    test_images,
};

/// A file whose tests run `script` in the image `redis`, beside the accessory `store` with `keys`.
fn store_file(script: &str, keys: &str) -> String {
    format!(
        "[build]\nimage = 'redis'\nmemory = '256MiB'\ndisk = '64MiB'\n\
         [test]\naccessories = ['store']\nrun = '''{script}'''\n[package]\nrun = 'touch $OUT/a'\n\
         [accessory.store]\nimage = 'redis'\ndata.files = '/data'\n{keys}\n"
    )
}

fn accessory_shims(servers: &Servers) -> Vec<i32> {
    let attempts = servers.data(RUNNER).join("attempts");
    servers.at(1).processes(&["swell shim", attempts.to_str().unwrap(), "/accessories/"])
}

/// Lets the build `id` pass each gate that it reaches.
fn open_gates_until_ended(client: &Client, id: &str) {
    client.wait_until("the build has ended", |client| {
        gate_processes(client).into_iter().for_each(Dev::kill);
        client.try_get(&format!("/v1/builds/{id}")).is_some_and(|build| build["ended"] == true)
    });
}

#[test]
fn django_tests_run_against_postgres_with_the_lines_of_the_guide() {
    let source = source();
    let servers = start_cluster();
    let client = servers.at(1);
    client.ok(&["image", "import", &test_images::layout("postgres"), "--name", "postgres:17"]);
    client.ok(&["image", "import", &test_images::layout("redis"), "--name", "redis:7"]);
    let shop = Project::create(&client, "shop");
    copy(source.path(), &shop.repo.path);

    let guide = include_str!("../../../docs/guides/builds.md");
    let mut blocks = guide.split("```").filter_map(|block| block.strip_prefix("toml\n"));
    let lines = blocks.find(|block| block.contains("accessories")).unwrap();
    let id = shop.push(&format!("{}{lines}", pipeline_file()));
    shop.assert_passes(&id, 1);
    let log = shop.log(&id);
    println!("{}", &log[log.find("starting accessory").unwrap()..]);
    assert!(log.contains("Ran 1 test") && !log.contains("accessory redis"), "{log}");

    // A failed test comes with the database's side of the story.
    let failing = fs::read_to_string(shop.repo.path.join("shop/tests.py")).unwrap();
    shop.repo.write("shop/tests.py", &failing.replace("into orders", "into missing"));
    let id = shop.push(&format!("{}{lines}", pipeline_file()));
    shop.assert_fails(&id, &["a test failed"]);
    let log = shop.log(&id);
    assert!(log.contains("STATEMENT:  insert into missing"), "{log}");
    assert_nothing_is_left(&servers);
}

#[test]
fn two_builds_at_once_see_only_their_own_database() {
    let servers = start_cluster();
    let client = servers.at(1);
    let file = file_with(&format!(
        r#"sql "insert into seen values ('$SWELL_PIPELINE')"
        {} || true
        test "$(sql 'select source from seen' | xargs)" = "commit $SWELL_PIPELINE"
        test "$(sql "select count(*) from pg_database where datname in ('shop', 'blog')")" = 1"#,
        gate(&client)
    ));
    let projects = ["shop", "blog"].map(|name| Project::create(&client, name));
    let ids = projects.each_ref().map(|project| project.push(&file));
    client.wait_until("both scripts run", |client| gate_processes(client).len() == 2);

    let password = |pid: &i32| {
        let variables = fs::read_to_string(format!("/proc/{pid}/environ")).unwrap();
        variables.split('\0').find(|it| it.starts_with("DB_PASSWORD=")).unwrap().to_owned()
    };
    let gates = gate_processes(&client);
    assert_ne!(password(&gates[0]), password(&gates[1]));
    gates.into_iter().for_each(Dev::kill);
    for (project, id) in projects.iter().zip(&ids) {
        project.assert_passes(id, 1);
    }
    assert_nothing_is_left(&servers);
}

#[test]
fn nothing_is_left_after_a_kill_a_cancel_or_a_timeout() {
    let servers = start_cluster();
    let client = servers.at(1);
    let shop = Project::create(&client, "shop");
    let file = file_with(&format!(
        "sql \"insert into seen values ('$SWELL_BUILD')\"\n{} || true\n\
         test $(sql 'select count(*) from seen') = 2",
        gate(&client)
    ));

    // The script keeps its database while the runner is dead.
    let id = shop.push(&file);
    wait_for_gate(&client);
    servers.restart(RUNNER);
    open_gates_until_ended(&client, &id);
    shop.assert_passes(&id, 1);
    assert_eq!(shop.log(&id).matches("starting accessory").count(), 1);
    assert_nothing_is_left(&servers);

    // Without a build script, each of these points is first passed in the test phase.
    let only_tests = file.replace("run = 'ln -sf /etc/hostname init.sql'", "");
    for point in ["accessory_started", "phase_recorded", "phase_started", "phase_ended"] {
        servers.inject(RUNNER, &format!("attempt::{point}"), 1);
        let id = shop.push(&only_tests);
        client.wait_until(point, |client| {
            gate_processes(client).into_iter().for_each(Dev::kill);
            servers.exit(RUNNER).is_some()
        });
        servers.restart(RUNNER);
        open_gates_until_ended(&client, &id);
        shop.assert_passes(&id, 1);
        assert_nothing_is_left(&servers);
    }

    // A killed shim is no fault of the commit, so the build gets another attempt.
    let id = shop.push(&file);
    let first_gate = wait_for_gate(&client);
    accessory_shims(&servers).into_iter().for_each(Dev::kill);
    client.wait_until("the script is stopped", |it| !gate_processes(it).contains(&first_gate));
    open_gates_until_ended(&client, &id);
    shop.assert_passes(&id, 2);
    assert_nothing_is_left(&servers);

    // One build is canceled during its script, and one while it waits for its database.
    let never_ready = file.replace("pg_isready", "false");
    for (file, has_script) in [(&file, true), (&never_ready, false)] {
        let id = shop.push(file);
        client.wait_until("the database runs", |_| !accessory_shims(&servers).is_empty());
        if has_script {
            wait_for_gate(&client);
        }
        client.swell(&["abort", &id]);
        assert_eq!(client.ended_build(&id)["state"], "canceled");
        assert_nothing_is_left(&servers);
    }

    for file in [&file, &never_ready] {
        let id = shop.push(&file.replace("[build]", "[build]\ntimeout = '15s'"));
        shop.assert_fails(&id, &["was not done after the 15s"]);
        assert_nothing_is_left(&servers);
    }
}

#[test]
fn accessory_that_fails_is_named_with_its_cause_and_its_output() {
    let servers = start_cluster();
    let client = servers.at(1);
    test_images::import(&client, "redis");
    let shop = Project::create(&client, "shop");
    let with_command = |command: &str| store_file("true", &format!("command = {command}"));
    symlink("/etc/hostname", shop.repo.path.join("link")).unwrap();

    let cases: [(String, &[&str]); 10] = [
        (
            with_command("['sh', '-c', 'echo no such locale; exit 3']"),
            &["accessory store ended with exit code 3 before it was ready", "no such locale"],
        ),
        (with_command("['missing']"), &["accessory store ended with exit code 126", "missing"]),
        (
            with_command("['redis-server', '--bind', '127.0.0.1']\nhealth.start_timeout = '3s'"),
            &["accessory store was not ready within 3s: store:6379", "Ready to accept"],
        ),
        (
            store_file("true", "health = { command = ['false'], start_timeout = '5s' }"),
            &["accessory store was not ready within 5s: its probe `false`"],
        ),
        (
            store_file("redis-cli -h store shutdown; sleep 900", ""),
            &["accessory store ended with exit code 0 during the tests"],
        ),
        (with_command("['tail', '/dev/zero']"), &["accessory store ran out of memory"]),
        (
            with_command("['cp', '/dev/zero', '/data/all']"),
            &["accessory store ran out of disk", "64MiB"],
        ),
        (store_file("true", "files.link = '/link'"), &["files of store", "has no `link`"]),
        (
            store_file("true", "secrets.A = 'a'").replace("[test]", "[test]\nsecrets = ['a']"),
            &["accessory store gets a throwaway `a`"],
        ),
        (store_file("true", "").replace("'redis'\ndata", "'absent'\ndata"), &["absent"]),
    ];
    for (file, words) in cases {
        shop.assert_fails(&shop.push(&file), words);
    }
    assert_nothing_is_left(&servers);
}

/// Passes only if the probe is confined like the accessory's first process.
const CONFINED: &str = r#"
for key in Uid Gid Groups CapBnd CapEff CapPrm Seccomp:; do
    [ "$(grep $key /proc/self/status)" = "$(grep $key /proc/1/status)" ] || exit 1
done
for kind in cgroup ipc mnt net pid user uts; do
    [ $(readlink /proc/self/ns/$kind) = $(readlink /proc/1/ns/$kind) ] || exit 1
done
# In version 1, a container also joins controllers in which it has no limit.
limiting() { grep -vE 'cpuset|hugetlb|net_|perf_event' /proc/$1/cgroup; }
[ "$(limiting self)" = "$(limiting 1)" ]
"#;

const DOCKERFILE: &str = r#"FROM base
USER app
WORKDIR /home/app
ENTRYPOINT ["sh", "-ec"]
"#;

#[test]
fn tests_of_a_dockerfile_get_built_accessories_and_two_on_one_port() {
    let servers = start_cluster();
    let client = servers.at(1);
    test_images::import(&client, "base");
    test_images::import(&client, "redis");
    let shop = Project::create(&client, "shop");
    shop.repo.write("Dockerfile", DOCKERFILE).write("checks/confined", CONFINED);

    // The accessory `site` reaches another one, and no more than the build does.
    let file = r#"
        build = { dockerfile = "Dockerfile", network = ["example.test:80"] }
        service.web = { command = ["web"], secrets.TOKEN.file = "token" }
        [test]
        accessories = ["cache", "queue", "site", "idle"]
        run = '''
            test $(wget -qO- http://site/token) = $(cat $TOKEN)
            test "$(wget -qO- http://site/facts | xargs)" = "app /home/app 80 +PONG 1"
            ask() { (echo "$2"; sleep 1) | nc $1 6379 | head -1 | tr -d '\r'; }
            test $(ask cache 'incr a')$(ask queue 'incr a') = :1:1
            test -z "$(ask localhost ping)"
        '''
        [accessory.cache]
        image = "redis"
        [accessory.queue]
        image = "redis"
        limits = { memory = "64MiB", cpu = 0.5 }
        health.command = ["redis-cli", "ping"]
        [accessory.idle]
        image = "base"
        args = ["sleep", "900"]
        ports = {}
        files.checks = "/checks"
        health.command = ["sh", "/checks/confined"]
        [accessory.site]
        ports.http = 80
        data.www = "./www"
        files.checks = "/checks"
        secrets.TOKEN.file = "token"
        health.command = ["sh", "/checks/confined"]
        args = ['''
            ping() { (echo ping; sleep 1) | nc cache 6379 | head -1 | tr -d '\r'; }
            until [ "$(ping)" ]; do :; done
            if touch /checks/new; then exit 1; fi
            touch /dev/shm/new && cp $TOKEN www/token
            routes=$(ip route | grep -c via)
            echo $(id -un) $PWD ${port.http} $(ping) $routes > ${data}/www/facts
            exec httpd -f -h www -p $PORT
        ''']
    "#;
    shop.assert_passes(&shop.push(file), 1);
    assert_nothing_is_left(&servers);
}

#[test]
fn new_image_of_an_accessory_runs_the_tests_again() {
    let servers = start_cluster();
    let client = servers.at(1);
    test_images::import(&client, "redis");
    test_images::import(&client, "nginx");
    let import = |image| {
        client.ok(&["image", "import", &test_images::layout(image), "--name", "store"]);
    };
    let shop = Project::create(&client, "shop");
    let file = store_file("redis-cli -h store ping", "").replace("'redis'\ndata", "'store'\ndata");

    import("redis");
    let first = shop.push(&file);
    shop.assert_passes(&first, 1);
    assert_eq!(shop.assert_passes(&shop.push(&file), 1)["unchanged_since"], first);
    import("nginx");
    shop.assert_fails(&shop.push(&file), &["a test failed"]);

    // An HTTP probe waits for the right answer.
    let probed = |path| {
        format!("{file}ports.http = 80\nhealth = {{ http = '{path}', start_timeout = '5s' }}")
    };
    shop.assert_fails(&shop.push(&probed("/missing")), &["GET /missing answered 404"]);
    shop.assert_passes(&shop.push(&probed("/").replace("redis-cli -h store ping", "true")), 1);
}

#[test]
fn runner_without_root_refuses_accessories_before_the_build_phase() {
    require_root();
    let dev = Dev::start_under(1, Conditions { user: Some(65_534), ..Conditions::default() });
    test_images::import(&dev, "postgres");
    let shop = Project::create(&dev, "shop");
    let file = "test = { run = 'true', accessories = ['db'] }\npackage.run = 'true'";
    let id = shop.push(&format!("{file}{DATABASE}"));
    shop.assert_fails(&id, &["accessory db needs a container", "run the runner as root"]);
}
