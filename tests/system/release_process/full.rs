//! The slow tests of the release process: those that kill processes, wait for the clock, or install
//! an SDK.

mod django;

use super::*;
use crate::{
    harness::{Conditions, Repo},
    servers::{Servers, Setup},
};

/// Runs `test` while another thread restarts any server, or the agent `web-1`, that has died.
fn with_restarts(servers: &Servers, test: impl FnOnce()) {
    let (alive, ended) = mpsc::channel::<()>();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            while ended.recv_timeout(std::time::Duration::from_millis(500))
                == Err(mpsc::RecvTimeoutError::Timeout)
            {
                for server in
                    servers.numbers().into_iter().filter(|server| servers.exit(*server).is_some())
                {
                    servers.restart(server);
                }
                if servers.exit("web-1").is_some() {
                    servers.restart("web-1");
                }
            }
        });
        let _alive = alive;
        test();
    });
}

#[test]
fn migration_runs_once_whoever_is_killed_and_an_unknown_end_waits_for_a_person() {
    require_root();
    let servers = Servers::start(Setup { agents: 1, ..Setup::default() });
    let ledger = Ledger::start();
    let client = servers.at(1);
    let shop = Project::create(&client, "shop");
    let file = |more: &str| {
        format!(
            "{IDLE}{}{more}\n[deploy.production]\nbake = '0s'\nbefore = 'migrate'",
            ledger.task("migrate")
        )
    };

    let resolve = |rollout: &str, decision: &str| {
        let waiting = assert_reaches(&client, rollout, "task-unknown");
        assert_eq!(changed(&waiting), 0);
        ledger.assert_no_call();
        client.ok(&[
            "task",
            "resolve",
            waiting["tasks"][0]["id"].as_str().unwrap(),
            decision,
            "--why=checked",
        ]);
    };

    let ends = |rollout: &str| {
        assert_reaches(&client, rollout, "deployed");
        ledger.assert_no_call();
    };
    with_restarts(&servers, || {
        for point in ["agent::task_prepared", "agent::task_started", "agent::task_ended"] {
            servers.inject("web-1", point, 1);
            let rollout = shop.deploy(&file(""));
            ledger.next().exit(0);
            ends(&rollout);
        }
        // The agent dies between the commit and the start, so nobody can know that the command
        // never ran.
        servers.inject("web-1", "agent::task_committed", 1);
        let rollout = shop.deploy(&file(""));
        resolve(&rollout, "retry");
        ledger.next().exit(0);
        ends(&rollout);

        // Each server in turn dies before or after it commits a start. Then the leader dies while
        // the command runs.
        for point in ["task::before_step", "task::after_step"] {
            for server in servers.numbers() {
                servers.inject(server, point, 1);
            }
            let rollout = shop.deploy(&file(""));
            let call = ledger.next();
            servers.kill(servers.leader());
            call.exit(0);
            ends(&rollout);
            for server in servers.numbers() {
                servers.wait_ready(server);
            }
        }

        let rollout = shop.deploy(&file(""));
        ledger.next().kill();
        resolve(&rollout, "succeeded");
        ends(&rollout);

        let rollout = shop.deploy(&file("idempotent = true"));
        ledger.next().kill();
        ledger.next().exit(0);
        ends(&rollout);
    });
}

#[test]
fn scheduled_job_runs_once_for_each_due_time_on_six_targets_across_a_change_of_leader() {
    require_root();
    let servers = Servers::start(Setup { agents: 6, ..Setup::default() });
    let ledger = Ledger::start();
    let leader = servers.leader();
    let client = servers.at(servers.others(leader)[0]);
    Project::create(&client, "shop").deployed(&format!(
        "{IDLE}{}cron = '*/4 * * * * *'\n[deploy.production]\nbake = '0s'",
        ledger.task("report")
    ));

    let mut called = Vec::new();
    for number in 0..9 {
        let call = ledger.next();
        called.push(call.run.clone());
        ledger.assert_no_call();
        call.exit(0);
        if number == 2 {
            servers.kill(leader);
        }
    }

    let listed = client.get("/v1/pipelines/shop/tasks");
    let runs: Vec<&Value> = listed["items"].as_array().unwrap().iter().rev().take(9).collect();
    assert_eq!(Vec::from_iter(runs.iter().map(|run| run["id"].as_str().unwrap())), called);
    let due: Vec<u64> = runs.iter().map(|run| run["due_at"].as_u64().unwrap()).collect();
    assert!(due.windows(2).all(|pair| pair[1] - pair[0] == 4000), "{due:?}");
}

#[test]
fn release_that_fails_only_in_the_second_region_never_reaches_the_third_and_all_return() {
    require_root();
    let servers = Servers::start(Setup { servers: 1, ..Setup::default() });
    let client = servers.at(1);
    client.ok(&["env", "create", "production"]);
    for (number, region) in (0..).zip(["ap-south", "us-east", "us-east", "eu-west", "eu-west"]) {
        servers.add_agent_with(number, &[&format!("--region={region}")], None);
    }

    client.wait_for_agents(5);
    let shop = Project::create(&client, "shop");
    let file = format!("{IDLE}[deploy.production]\nbake = '1s'\norder = ['eu-west', 'us-*']");
    shop.deployed(&file);

    let bad = shop.deploy(&file.replace(
        "['sleep', '9999']",
        "['sh', '-c', 'test ${region} != us-east && exec sleep 9999']",
    ));
    let rollout = assert_reaches(&client, &bad, "rolled-back");
    let waves = rollout["waves"].as_array().unwrap().iter();
    let reached: Vec<_> =
        waves.map(|wave| (wave["region"].as_str().unwrap(), changed(wave))).collect();
    assert_eq!(
        reached,
        [("eu-west", 1), ("eu-west", 1), ("us-east", 1), ("us-east", 0), ("ap-south", 0)]
    );
    let health = &client.get("/v1/deployments")["items"][0];
    assert!(health["stable"] == "shop@1" && health["health"]["state"] == "healthy", "{health:#}");
}

#[test]
fn rollback_passes_a_freeze_and_an_approval_and_holds_the_build_that_ends_after_it() {
    require_root();
    let dev = Dev::start_under(
        1,
        Conditions {
            agent_config: "[policy]\nallow_run = false".to_owned(),
            ..Conditions::default()
        },
    );
    dev.swell(&["env", "create", "production"]);
    let shop = Project::create(&dev, "shop");
    let file = format!("{IDLE}[deploy.production]\nbake = '0s'\nauto = ['main']\n");
    for _ in 0..2 {
        shop.deployed(&file);
    }
    assert!(
        dev.fails(&["run", "shop", "--", "true"], 1)
            .contains("this target's policy forbids `swell run`")
    );
    dev.ok(&["env", "protect", "production", "--approver=bob"]);
    dev.ok(&[
        "env",
        "window",
        "add",
        "production",
        "always",
        "--from=2020-01-01T00:00",
        "--until=2099-01-01T00:00",
    ]);

    fs::write(
        dev.folder.path().join("out/swell.toml"),
        format!("package.run = 'sleep 10; cp VERSION $OUT'\n{file}"),
    )
    .unwrap();
    let repo = Repo::of(dev.folder.path(), "shop", &dev.folder.path().join("out"));
    repo.push(&dev, "shop");
    let build = dev.newest_build("shop", 2);
    let (status, said) = as_developer(&dev, "ada", "rollback shop --detach");
    assert!(status == 0 && said.contains("swell hold lift shop -e production"), "{said}");
    assert_eq!(dev.get(&format!("/v1/builds/{build}"))["ended"], false);
    assert_reaches(&dev, "r3", "deployed");
    assert_eq!(dev.ended_build(&build)["release"], "shop@3");
    let deployment = &dev.get("/v1/deployments")["items"][0];
    assert!(deployment["stable"] == "shop@1" && deployment["next"].is_null(), "{deployment:#}");
    assert!(dev.ok(&["status", "shop"]).contains("are on hold"));

    assert_eq!(as_developer(&dev, "ada", "deploy shop --release=shop@3").0, 5);
    assert_eq!(as_developer(&dev, "bob", "approve r4").0, 0);
    assert_reaches(&dev, "r4", "freeze-window");
    assert_eq!(as_developer(&dev, "bob", "override-freeze r4 --why=hurry").0, 8);
    // This window replaces the first one, and ends at the next multiple of ten seconds.
    dev.ok(&[
        "env",
        "window",
        "add",
        "production",
        "always",
        "--from=1-59/20 * * * * *",
        "--until=*/10 * * * * *",
        "--why=the freeze is over",
    ]);
    assert_reaches(&dev, "r4", "deployed");
    dev.wait_until("the window opens again", |dev| {
        dev.get("/v1/environments/production")["freeze_windows"][0]["active"] == true
    });
    dev.wait_until("the window closes", |dev| {
        dev.get("/v1/environments/production")["freeze_windows"][0]["active"] == false
    });
}

/// Answers each connection with the value of the flag `checkout` for the user `ada`, as the SDK
/// gives it.
const FLAG_READER: &str = r#"
import os, socket
from openfeature import api
from openfeature.contrib.provider.ofrep import OFREPProvider
from openfeature.evaluation_context import EvaluationContext
api.set_provider(OFREPProvider(os.environ["OFREP_ENDPOINT"]))
server = socket.create_server(("127.0.0.1", int(os.environ["PORT"])))
while True:
    with server.accept()[0] as client:
        details = api.get_client().get_boolean_details("checkout", False, EvaluationContext("ada"))
        client.sendall(f"{details.value} {details.error_code and details.error_code.name} {os.environ['OFREP_ENDPOINT']}\n".encode())
"#;

#[test]
fn openfeature_sdk_sees_changes_keeps_its_value_without_servers_and_reads_only_its_own_flags() {
    require_root();
    let servers = Servers::start(Setup { servers: 1, agents: 1, ..Setup::default() });
    let client = servers.at(1);
    let out = servers.at(1).folder.path().join("out");
    let pip = Command::new("python3")
        .args(["-m", "pip", "install", "--quiet", "openfeature-provider-ofrep", "--target"])
        .arg(&out)
        .status();
    assert!(pip.unwrap().success());
    fs::write(out.join("reader.py"), FLAG_READER).unwrap();
    let file = "[service.app]\ncommand = ['python3', 'reader.py']\nports.http = 'auto'\nhealth = { command = ['true'], min_healthy = '3s' }";
    let file = file.replace("ports.http", "env.PORT = '${port.http}'\nports.http");
    for name in ["shop", "blog"] {
        Project::create(&client, name).deployed(&file);
    }
    let target = client.get("/v1/targets/web-1");
    let port_of = |name: &str| {
        let observed = target["observations"]
            .as_array()
            .unwrap()
            .iter()
            .find(|observed| observed["pipeline"] == name)
            .unwrap();
        observed["instances"][0]["ports"]["http"].as_u64().unwrap() as u16
    };
    let read = |name: &str| {
        let stream = TcpStream::connect(("127.0.0.1", port_of(name)));
        stream
            .ok()
            .and_then(|stream| BufReader::new(stream).lines().next()?.ok())
            .unwrap_or_default()
    };
    let sees = |name: &str, value: &str| {
        client.wait_until(&format!("{name} sees {value}"), |_| read(name).starts_with(value))
    };
    sees("shop", "False FLAG_NOT_FOUND");
    for (change, value) in [
        ("set shop checkout --on", "True None"),
        ("set shop checkout --off", "False None"),
        ("undo shop checkout", "True None"),
    ] {
        client.ok(&Vec::from_iter(["flag"].into_iter().chain(change.split(' '))));
        sees("shop", value);
    }
    assert_eq!(client.get("/v1/rollouts")["items"].as_array().unwrap().len(), 2);

    let of_blog = read("blog");
    assert!(of_blog.starts_with("False FLAG_NOT_FOUND"), "{of_blog}");
    let status = |base: &str| {
        let mut curl = Command::new("curl");
        curl.args(["-s", "--noproxy", "*", "-d", "{}", "-o", "/dev/null", "-w", "%{http_code}"]);
        text(&curl.arg(format!("{base}ofrep/v1/evaluate/flags")).output().unwrap().stdout)
            .parse::<u16>()
            .unwrap()
    };
    let own = of_blog.rsplit(' ').next().unwrap();
    assert_eq!(status(own), 200);
    assert_eq!(status(&own.replace("~blog~", "~shop~")), 401);

    servers.kill(1);
    assert!(read("shop").starts_with("True None"));
    servers.restart("web-1");
    sees("shop", "True None");
}
