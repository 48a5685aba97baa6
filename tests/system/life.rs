//! Tests the whole life cycle of five real services that share one cluster, from the first push to
//! complete removal.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::{Shutdown, TcpStream},
    path::Path,
    time::{Duration, Instant},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::{Value, json};
use swell_artifacts::store::{ContentStore as _, Embedded, EmbeddedOptions};
use swell_raft::{Node, Options};
use swell_rules::artifact::release::retention::unnamed_content;

use crate::{
    changes::{Running, shims},
    harness::{Dev, Repo, example, require_root},
    traffic::ask,
};

const TARGETS: [&str; 2] = ["web-1", "web-2"];

/// A service that answers with the content of its file VERSION.
struct Kind {
    name: &'static str,
    files: &'static [(&'static str, &'static str)],
    package: &'static str,
    /// The keys of the service's section, in addition to those that all services share.
    service: &'static str,
    probe: &'static str,
    /// Text that the service prints when it starts.
    greeting: &'static str,
}

const HTTP: &str = r#"port = "main", http = "/""#;

const LIGHTTPD: &str = r#"server.document-root = var.CWD
server.bind = "127.0.0.1"
server.port = env.PORT
server.upload-dirs = ("/tmp")
index-file.names = ("VERSION")
"#;

const NODE: &str = r#"const version = require("fs").readFileSync("VERSION");
require("http").createServer((_, answer) => answer.end(version)).listen(process.env.PORT, "127.0.0.1", () => console.log("listening"));
"#;

const KINDS: [Kind; 5] = [
    Kind {
        name: "redis",
        files: &[],
        // `redis-check-rdb` is the same binary as the Redis server. It comes from Debian's package
        // of the tools, which starts no server on this machine.
        package: "cp /usr/bin/redis-check-rdb $OUT/redis-server && echo syslog-ident $(cat VERSION) > $OUT/redis.conf",
        service: r#"command = ["./redis-server", "redis.conf", "--bind", "127.0.0.1", "--port", "${port.main}", "--dir", "${data}/db"]
data = ["db"]
start = "in-place""#,
        probe: r#"command = ["/bin/sh", "-c", "exec /usr/bin/redis-cli -p $PORT ping"]"#,
        greeting: "Ready to accept connections",
    },
    Kind {
        name: "lighttpd",
        files: &[("lighttpd.conf", LIGHTTPD)],
        package: "cp lighttpd.conf VERSION $OUT",
        service: r#"command = ["/usr/sbin/lighttpd", "-D", "-f", "lighttpd.conf"]"#,
        probe: HTTP,
        greeting: "server started",
    },
    Kind {
        name: "node",
        files: &[("app.js", NODE)],
        package: "cp app.js VERSION $OUT",
        service: r#"command = ["/usr/bin/node", "app.js"]"#,
        probe: HTTP,
        greeting: "listening",
    },
    Kind {
        name: "python",
        files: &[],
        package: "cp VERSION $OUT/index.html",
        service: r#"command = ["/usr/bin/python3", "-u", "-m", "http.server", "--bind", "127.0.0.1", "${port.main}"]"#,
        probe: HTTP,
        greeting: "Serving HTTP",
    },
    Kind {
        name: "c",
        files: &[],
        package: "make install prefix=$OUT",
        service: r#"command = ["bin/hello"]"#,
        probe: HTTP,
        greeting: "listens on",
    },
];

impl Kind {
    fn pipeline_file(&self) -> String {
        let Self { package, service, probe, .. } = self;
        format!(
            r#"[build]
run = "true"
cpu = 0.4
memory = "256MiB"

[package]
run = "{package}"

[service.app]
{service}
ports = {{ main = "auto" }}
env = {{ PORT = "${{port.main}}", LISTEN = "127.0.0.1:${{port.main}}" }}
health = {{ {probe}, interval = "1s", timeout = "4s", min_healthy = "1s" }}
stop = {{ timeout = "2s", drain = "200ms" }}

[deploy.production]
auto = ["main"]
waves = ["100%"]
bake = "1s"
"#
        )
    }

    fn wait_for_version(&self, dev: &Dev, pipeline: &str, version: &str) {
        dev.wait_until(&format!("{pipeline} answers with {version}"), |dev| {
            if self.name == "redis" {
                return redis(dev, pipeline, "CONFIG GET syslog-ident").is_some_and(|answer| answer.contains(version));
            }
            matches!(ask(dev.gateway, &format!("app.{pipeline}.production"), "/"), Ok((200, page)) if page.contains(version))
        });
    }

    fn live(&self, dev: &Dev) {
        let name = self.name;
        let renamed = &*format!("new-{}", self.name);
        dev.ok(&["repo", "create", name]);
        dev.ok(&["pipeline", "create", name, "--repo", name]);
        let repo = Repo::of(dev.folder.path(), name, &example("hello"));
        self.files
            .iter()
            .fold(&repo, |repo, (file, content)| repo.write(file, content))
            .write("swell.toml", &self.pipeline_file());
        let release = |repository: &str, version: &str, before: usize| {
            repo.write("VERSION", version).commit(version);
            repo.push(dev, repository);
            let build = dev.ended_build(&dev.newest_build(name, before));
            assert_eq!(build["state"], "ready-to-deploy", "{build:#}");
            let rollout = dev.ended_rollout(name, before);
            assert_eq!(rollout["state"], "deployed", "{rollout:#}");
            self.wait_for_version(dev, name, version);
        };
        release(name, "first", 0);
        assert!(
            dev.ok(&["plan", name, "-e", "production"]).contains(": first\n"),
            "the plan names the commit's subject"
        );

        // Deploys a change after renaming the repository and the pipeline file.
        dev.ok(&["repo", "rename", name, renamed]);
        dev.ok(&["pipeline", "edit", name, "--file", "app.toml"]);
        repo.git(&["mv", "swell.toml", "app.toml"]);
        release(renamed, "second", 1);

        // The renamed pipeline keeps its history, and needs no new build.
        assert!(dev.fails(&["pipeline", "rename", name, renamed], 7).contains("to keep serving"));
        dev.ok(&["undeploy", name, "-e", "production", "--yes"]);
        dev.ok(&["pipeline", "rename", name, renamed, "--yes"]);
        if name == "redis" {
            // A deploy that comes too early must not keep the data from starting once it is moved.
            let early = dev.swell(&["deploy", renamed, "-e", "production"]);
            assert!(!early.status.success(), "{early:?}");
        }
        for target in TARGETS {
            let data = |name: &str| dev.data().join(format!("services/{target}/{name}~production"));
            if data(name).exists() {
                fs::rename(data(name), data(renamed)).unwrap();
            }
        }
        dev.ok(&["deploy", renamed, "-e", "production"]);
        self.wait_for_version(dev, renamed, "second");
        assert_eq!(
            dev.get(&format!("/v1/builds?pipeline={renamed}"))["items"].as_array().unwrap().len(),
            2
        );

        self.hang_and_restart(dev, renamed);
        dev.ok(&["rollback", renamed, "--to", "1"]);
        self.wait_for_version(dev, renamed, "first");

        dev.ok(&["undeploy", renamed, "-e", "production", "--yes"]);
        assert_eq!(ask(dev.gateway, &format!("app.{renamed}.production"), "/").unwrap().0, 404);
        dev.ok(&["pipeline", "rm", renamed, "--yes"]);
        dev.ok(&["repo", "rm", renamed, "--yes"]);
    }

    /// Makes all instances hang, and restarts them while their log is being followed.
    fn hang_and_restart(&self, dev: &Dev, pipeline: &str) {
        let log = dev.folder.path().join(format!("{pipeline}.log"));
        let follow = ["logs", pipeline, "-e", "production", "-f", "--tail", "1000"];
        let _follower = Running(
            dev.command().args(follow).stdout(fs::File::create(&log).unwrap()).spawn().unwrap(),
        );
        let starts = || fs::read_to_string(&log).unwrap().matches(self.greeting).count();
        dev.wait_until(&format!("the log of {pipeline} shows its start"), |_| {
            starts() == TARGETS.len()
        });
        wait_for_health(dev, pipeline, "healthy");

        for shim in dev.processes(&[
            "shim",
            &dev.data().to_string_lossy(),
            &format!("/pipelines/{pipeline}~production/"),
        ]) {
            // A probe may have ended meanwhile.
            for process in descendants(shim) {
                _ = kill(Pid::from_raw(process), Signal::SIGSTOP);
            }
        }

        let broken = Instant::now();
        dev.wait_until(&format!("status says that {pipeline} is broken"), |dev| {
            matches!(health(dev, pipeline).as_str(), Some("degraded" | "down"))
        });
        println!("{pipeline} was seen broken after {:.1?}", broken.elapsed());
        wait_for_health(dev, pipeline, "down");
        dev.ok(&["restart", pipeline, "-e", "production"]);
        wait_for_health(dev, pipeline, "healthy");
        dev.wait_until(&format!("the log of {pipeline} shows its restart"), |_| {
            starts() == 2 * TARGETS.len()
        });
    }
}

fn wait_for_health(dev: &Dev, pipeline: &str, state: &str) {
    dev.wait_until(&format!("status says that {pipeline} is {state}"), |dev| {
        health(dev, pipeline) == state
    });
}

/// The health of `pipeline`, as `status` reports it.
fn health(dev: &Dev, pipeline: &str) -> Value {
    let status: Value = serde_json::from_slice(&dev.swell(&["status", "--json"]).stdout).unwrap();
    let shown = status["deployments"]
        .as_array()
        .into_iter()
        .flatten()
        .find(|shown| shown["pipeline"] == pipeline);
    shown.map_or(Value::Null, |shown| shown["health"]["state"].clone())
}

/// Sends `command` to Redis on the first target, and returns the answer.
fn redis(dev: &Dev, pipeline: &str, command: &str) -> Option<String> {
    let target = dev.get("/v1/targets/web-1");
    let seen =
        target["observations"].as_array()?.iter().find(|seen| seen["pipeline"] == pipeline)?;
    let mut stream =
        TcpStream::connect(format!("127.0.0.1:{}", seen["instances"][0]["ports"]["main"])).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(10))).ok()?;
    stream
        .write_all(format!("{command}\r\n").as_bytes())
        .and_then(|()| stream.shutdown(Shutdown::Write))
        .ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok().map(|_| answer)
}

fn descendants(parent: i32) -> Vec<i32> {
    let is_child = |process: &i32| {
        fs::read_to_string(format!("/proc/{process}/status"))
            .is_ok_and(|status| status.contains(&format!("\nPPid:\t{parent}\n")))
    };
    let children = names_in(Path::new("/proc"))
        .into_iter()
        .filter_map(|name| name.parse().ok())
        .filter(is_child);
    children.flat_map(|child| descendants(child).into_iter().chain([child])).collect()
}

fn names_in(folder: &Path) -> Vec<String> {
    fs::read_dir(folder)
        .unwrap()
        .flatten()
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .collect()
}

/// Asserts that the state refers to no stored content. The sweep then removes all content once its
/// lease ends.
async fn assert_no_content_is_named(server: &Path) {
    let node = Node::start(Options::new(server, 1)).await.unwrap();
    let content = Embedded::open(server.join("content"), EmbeddedOptions::default()).await.unwrap();
    let stored: Vec<_> =
        content.list(None, 10_000).await.unwrap().into_iter().map(|object| object.digest).collect();
    assert!(node.view().applied() > 0 && !stored.is_empty(), "this is not the server's directory");
    assert_eq!(unnamed_content(&node.view(), stored.clone()).unwrap(), stored);
    node.shutdown().await.unwrap();
}

#[test]
fn five_services_live_from_their_creation_to_their_removal_and_leave_only_their_data() {
    require_root();
    let mut dev = Dev::start(TARGETS.len() as u16);
    dev.ok(&["env", "create", "prod"]);
    dev.ok(&["env", "rename", "prod", "production"]);
    std::thread::scope(|scope| {
        for kind in KINDS.iter() {
            drop(scope.spawn(|| kind.live(&dev)));
        }
    });
    dev.ok(&["env", "rm", "production"]);

    for list in [
        "pipelines",
        "repositories",
        "environments",
        "deployments",
        "builds",
        "rollouts",
        "releases",
        "artifacts",
    ] {
        assert_eq!(dev.get(&format!("/v1/{list}"))["items"], json!([]), "{list}");
    }
    let caches = names_in(&dev.data().join("server/repositories"));
    assert!(!caches.iter().any(|name| name.ends_with(".git")), "{caches:?}");
    for target in TARGETS {
        let agent = dev.data().join("agents").join(target);
        let data = dev.data().join("services").join(target);
        assert_eq!(
            [names_in(&agent.join("pipelines")), names_in(&agent.join("current"))].concat(),
            Vec::<String>::new()
        );
        assert!(shims(&dev, target).is_empty());
        // All volumes share this directory for the copies that their jobs make.
        dev.wait_until("no copy is left", |_| names_in(&data.join(".swell-work")).is_empty());
        let mut kept = names_in(&data);
        kept.retain(|name| name != ".swell-work");
        assert!(
            data.join("new-redis~production/db/dump.rdb").exists()
                && kept.iter().all(|name| name.ends_with("redis~production")),
            "{kept:?}"
        );
    }
    dev.wait_until("the runner has no attempt left", |dev| {
        names_in(&dev.data().join("server/runner/attempts")).is_empty()
    });
    dev.stop();
    assert_eq!(dev.left_behind(), Vec::<String>::new());
    tokio::runtime::Runtime::new()
        .unwrap()
        .block_on(assert_no_content_is_named(&dev.data().join("server")));
}
