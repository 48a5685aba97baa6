//! Drives one server of a test cluster as a user does, through `swell` and the API. It works no
//! matter how the cluster was started.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    net::SocketAddr,
    os::unix::fs::PermissionsExt as _,
    path::PathBuf,
    process::{Command, Output, Stdio},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use reqwest::{Method, RequestBuilder};
use serde_json::Value;

use crate::{ports::ReservedPorts, teardown};

/// The program under test.
pub const SWELL: &str = env!("CARGO_BIN_EXE_swell");

/// How long a build, a rollout or a change of state may take before a test gives up.
pub const WAIT_MAX: Duration = Duration::from_secs(360);

/// A user of one server. Cheap to clone. The cluster's directory is removed when the last clone is
/// dropped.
#[derive(Clone)]
pub struct Client {
    pub folder: Arc<tempfile::TempDir>,
    pub api: SocketAddr,
    pub gateway: SocketAddr,
    /// The first of 1,400 ports that no other test uses.
    pub first_port: u16,
    pub admin_token_file: PathBuf,
    /// The `swell` that this user runs.
    pub program: PathBuf,
    shared: Arc<Shared>,
}

struct Shared {
    _ports: ReservedPorts,
    tokens: Mutex<BTreeMap<String, String>>,
    has_failed: AtomicBool,
    http: reqwest::Client,
    runtime: tokio::runtime::Runtime,
}

impl Client {
    /// Creates the directory of a cluster that will listen at these addresses.
    pub fn new(api: SocketAddr, gateway: SocketAddr) -> Self {
        let folder = Arc::new(tempfile::Builder::new().prefix("swell-").tempdir().unwrap());
        // Services run as separate users, who must be able to traverse the parent directories.
        std::fs::set_permissions(folder.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
        std::fs::create_dir(folder.path().join("logs")).unwrap();
        teardown::register(folder.path());

        let ports = ReservedPorts::reserve();
        let first_port = ports.first;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        // Connections are not pooled, because a pooled one may lead to a server that has since been
        // killed.
        let http = reqwest::Client::builder()
            .timeout(Duration::from_secs(10))
            .pool_max_idle_per_host(0)
            .build()
            .unwrap();
        let shared = Arc::new(Shared {
            _ports: ports,
            tokens: Mutex::default(),
            has_failed: false.into(),
            http,
            runtime,
        });

        Self {
            admin_token_file: folder.path().join("data/server/tokens/admin"),
            folder,
            api,
            gateway,
            first_port,
            program: SWELL.into(),
            shared,
        }
    }

    pub fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    /// The first administrator's token, or for any other `role` a token of the user `ada`.
    pub fn token(&self, role: &str) -> String {
        if role != "admin" {
            return self.create_token(&["ada", "--role", role]);
        }
        std::fs::read_to_string(&self.admin_token_file).unwrap().trim().to_owned()
    }

    /// The secret that `swell token create` prints for `arguments`. The result is cached, so a
    /// repeated call returns the same secret even while no server runs.
    pub fn create_token(&self, arguments: &[&str]) -> String {
        let create = || {
            let mut secret = String::new();
            self.wait_until("a token is created", |dev| {
                let output = dev.swell(&[&["token", "create"], arguments].concat());
                // Tests may kill the server at any time, so it may not answer, or its first answer
                // may be lost.
                assert!(
                    matches!(output.status.code(), Some(0 | 7 | 9)),
                    "{}",
                    text(&output.stderr)
                );
                secret = text(&output.stdout).trim().to_owned();
                output.status.success()
            });
            secret
        };
        self.shared.tokens.lock().unwrap().entry(arguments.join(" ")).or_insert_with(create).clone()
    }

    /// Runs `swell` as an admin, and returns its output.
    pub fn swell(&self, arguments: &[&str]) -> Output {
        self.command().args(arguments).output().unwrap()
    }

    /// A `swell` command that runs as an admin, with an empty home directory.
    pub fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap())
            .env("HOME", self.folder.path());
        command
            .env("SWELL_ADDR", format!("http://{}", self.api))
            .env("SWELL_TOKEN", self.token("admin"));
        command.stdin(Stdio::null()).current_dir(self.folder.path());
        command
    }

    /// Runs `swell`, asserts that it succeeds, and returns its standard output.
    #[track_caller]
    pub fn ok(&self, arguments: &[&str]) -> String {
        let output = self.swell(arguments);
        assert!(
            output.status.success(),
            "swell {} failed: {}{}",
            arguments.join(" "),
            text(&output.stdout),
            text(&output.stderr)
        );
        text(&output.stdout)
    }

    /// Runs `swell`, asserts that it exits with `code`, and returns everything that it printed.
    #[track_caller]
    pub fn fails(&self, arguments: &[&str], code: i32) -> String {
        let output = self.swell(arguments);
        let said = text(&output.stdout) + &text(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "swell {}: {said}", arguments.join(" "));
        said
    }

    /// Sends one request as an admin, without retries. `complete` can add headers or a body.
    /// Returns the status and the body, which is a string unless it is JSON.
    pub fn request(
        &self,
        method: Method,
        path: &str,
        complete: impl FnOnce(RequestBuilder) -> RequestBuilder,
    ) -> reqwest::Result<(u16, Value)> {
        let token = std::fs::read_to_string(&self.admin_token_file).unwrap_or_default();
        let request = self
            .shared
            .http
            .request(method, format!("http://{}{path}", self.api))
            .bearer_auth(token.trim());
        self.shared.runtime.block_on(async {
            let answer = complete(request).send().await?;
            let status = answer.status().as_u16();
            let body = answer.bytes().await?;
            Ok((
                status,
                serde_json::from_slice(&body).unwrap_or_else(|_| Value::String(text(&body))),
            ))
        })
    }

    /// Sends a GET request, and returns the body if the request succeeded.
    pub fn try_get(&self, path: &str) -> Option<Value> {
        let (status, body) = self.request(Method::GET, path, |request| request).ok()?;
        (200..300).contains(&status).then_some(body)
    }

    #[track_caller]
    pub fn get(&self, path: &str) -> Value {
        let deadline = Instant::now() + Duration::from_secs(30);
        loop {
            if let Some(value) = self.try_get(path) {
                return value;
            }
            assert!(Instant::now() < deadline, "GET {path} does not succeed");
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Waits for a condition, with a deadline.
    #[track_caller]
    pub fn wait_until(&self, what: &str, mut condition: impl FnMut(&Self) -> bool) {
        let max_wait = std::env::var("WAIT_MAX_S")
            .map_or(WAIT_MAX, |secs| Duration::from_secs(secs.parse().unwrap()));
        let deadline = Instant::now() + max_wait;
        loop {
            assert!(
                !self.shared.has_failed.load(Ordering::Relaxed),
                "another thread of the test has failed"
            );
            teardown::fail_if_terminated(what);
            if condition(self) {
                return;
            }
            assert!(Instant::now() < deadline, "waited {max_wait:?} until {what}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// If this thread is panicking, makes the waits of all other threads of the test fail.
    pub fn give_up_if_panicking(&self) {
        self.shared.has_failed.fetch_or(std::thread::panicking(), Ordering::Relaxed);
    }

    /// Waits until the newest rollout of `pipeline` has ended, and returns it. `after` is the
    /// number of rollouts there were before.
    #[track_caller]
    pub fn ended_rollout(&self, pipeline: &str, after: usize) -> Value {
        let path = format!("/v1/rollouts?pipeline={pipeline}&limit=500");
        let mut last = Value::Null;
        self.wait_until(
            &format!(
                "a rollout of {pipeline} has ended, beyond the {after} before; last seen: {last}"
            ),
            |dev| {
                let rollouts = dev.get(&path);
                let items = rollouts["items"].as_array().unwrap();
                if items.len() <= after || items.iter().any(|rollout| rollout["ended"] != true) {
                    return false;
                }
                last = items[0].clone();
                true
            },
        );
        self.get(&format!("/v1/rollouts/{}", last["id"].as_str().unwrap()))
    }

    /// Waits until build `id` has ended, and returns it.
    #[track_caller]
    pub fn ended_build(&self, id: &str) -> Value {
        let mut last = Value::Null;
        self.wait_until(&format!("build {id} has ended"), |dev| {
            last = dev.get(&format!("/v1/builds/{id}"));
            last["ended"] == true
        });
        last
    }

    /// Waits until `pipeline` has more than `after` builds, and returns the id of the newest.
    #[track_caller]
    pub fn newest_build(&self, pipeline: &str, after: usize) -> String {
        let mut id = String::new();
        self.wait_until(&format!("{pipeline} has more than {after} builds"), |dev| {
            let builds = dev.get(&format!("/v1/builds?pipeline={pipeline}&limit=500"));
            let items = builds["items"].as_array().unwrap();
            if items.len() > after {
                id = items[0]["id"].as_str().unwrap().to_owned();
            }
            items.len() > after
        });
        id
    }

    /// The ids of the processes whose command line contains all of `words`.
    pub fn processes(&self, words: &[&str]) -> Vec<i32> {
        processes(words)
    }

    #[track_caller]
    pub fn wait_for_agents(&self, agents: u16) {
        self.wait_until("every agent is connected", |dev| {
            let connected =
                dev.get("/v1/targets?limit=500")["items"].as_array().map_or(0, |targets| {
                    targets.iter().filter(|target| target["state"] == "connected").count()
                });
            connected == usize::from(agents)
        });
    }

    pub fn log_path(&self, name: &str) -> PathBuf {
        self.folder.path().join("logs").join(name)
    }

    /// Opens the log `name` for appending. Its end is shown when the test fails.
    pub fn open_log(&self, name: &str) -> File {
        File::options().create(true).append(true).open(self.log_path(name)).unwrap()
    }

    fn logs(&self) -> BTreeMap<String, String> {
        let files = std::fs::read_dir(self.log_path("")).unwrap().flatten();
        files
            .map(|file| {
                (
                    file.file_name().to_string_lossy().into_owned(),
                    text(&std::fs::read(file.path()).unwrap()),
                )
            })
            .collect()
    }

    /// Everything that the cluster's processes logged.
    pub fn log(&self) -> String {
        self.logs().into_values().collect()
    }

    /// Prints the end of each log and the bound ports on standard output, which the test runner
    /// shows before the message of a panic.
    pub fn print_diagnostics(&self) {
        let logs = self.logs();
        for (name, log) in &logs {
            let lines: Vec<&str> = log.lines().collect();
            let first = lines.len().saturating_sub((60 / logs.len()).max(15));
            println!("--- the last of the log of {name} ---\n{}", lines[first..].join("\n"));
        }
        self.print_bound_ports();
    }

    /// Prints which sockets hold this test's ports, to explain why a service could not listen. A
    /// closed connection stays listed for a minute.
    fn print_bound_ports(&self) {
        let filter = format!(
            "sport >= :{} and sport < :{}",
            self.first_port,
            self.first_port + ReservedPorts::COUNT
        );
        let Ok(listed) = Command::new("ss").args(["-tanpH", &filter]).output() else { return };
        println!("--- the first socket of each port and state ---");

        let mut seen = BTreeSet::new();
        for line in text(&listed.stdout).lines() {
            let fields: Vec<&str> = line.split_whitespace().collect();
            if let [state, _, _, address, ..] = fields[..]
                && seen.insert(format!("{state} {address}"))
            {
                println!("{}", fields.join(" "));
            }
        }
    }
}

/// The ids of the processes whose command line contains all of `words`.
pub fn processes(words: &[&str]) -> Vec<i32> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir("/proc").unwrap().flatten() {
        let Ok(pid) = entry.file_name().to_string_lossy().parse::<i32>() else { continue };
        let line = std::fs::read(entry.path().join("cmdline")).unwrap_or_default();
        let line = String::from_utf8_lossy(&line).replace('\0', " ");
        // The first process of an instance has the command line of its shim.
        let is_init =
            || std::fs::read(entry.path().join("comm")).is_ok_and(|it| it == b"swell-init\n");
        if words.iter().all(|word| line.contains(word))
            && !is_init()
            && pid != std::process::id() as i32
        {
            found.push(pid);
        }
    }
    found
}

pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
