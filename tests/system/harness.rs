//! A local cluster for one test. It is started with `swell dev`, driven as a user would drive it,
//! and removed completely at the end.

use std::{
    net::{Ipv4Addr, SocketAddr},
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    time::{Duration, Instant},
};

use nix::{sys::signal::Signal, unistd::Pid};

pub use crate::client::{Client, SWELL, WAIT_MAX, text};
use crate::teardown;

/// Fails at once without root, instead of later with a timeout.
pub fn require_root() {
    assert!(nix::unistd::geteuid().is_root(), "this test needs root, for containers and cgroups");
}

/// Unusual conditions under which a cluster runs.
#[derive(Default)]
pub struct Conditions {
    /// Environment variables for `swell dev` and all its child processes.
    pub env: Vec<(&'static str, String)>,
    /// The user who runs the cluster. The default is root.
    pub user: Option<u32>,
    /// Separate disks for agents. Each entry has an agent's name and the size of the file system
    /// for all its data.
    pub disks: Vec<(&'static str, &'static str)>,
    /// Text of the agents' configuration file.
    pub agent_config: String,
    /// Text of the runner's configuration file.
    pub runner_config: String,
}

/// A running `swell dev` with some agents, in its own directory.
pub struct Dev {
    client: Client,
    gateway_admin: SocketAddr,
    agents: u16,
    conditions: Conditions,
    program: PathBuf,
    child: Option<Child>,
}

impl std::ops::Deref for Dev {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}

/// Signals a child process that has not been reaped yet, so its process id cannot have been reused.
pub fn signal(child: &Child, signal: Signal) {
    nix::sys::signal::kill(Pid::from_raw(child.id() as i32), signal).unwrap();
}

/// A port that nothing listens on now. It stays bound until the test ends, so the kernel gives it
/// to no other test, even while this test's server is down. A listener with `SO_REUSEADDR` can
/// still use it.
pub fn free_port() -> SocketAddr {
    let socket = Box::leak(Box::new(tokio::net::TcpSocket::new_v4().unwrap()));
    socket.set_reuseaddr(true).unwrap();
    socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    socket.local_addr().unwrap()
}

impl Dev {
    /// Starts a cluster with `agents` targets and waits until all of them are connected.
    pub fn start(agents: u16) -> Self {
        Self::start_under(agents, Conditions::default())
    }

    /// Like `start`, but under the given `conditions`.
    pub fn start_under(agents: u16, conditions: Conditions) -> Self {
        let client = Client::new(free_port(), free_port());
        let folder = &client.folder;
        let mut program = PathBuf::from(SWELL);
        if let Some(user) = conditions.user {
            // An ordinary user may have no access to the build directory.
            program = folder.path().join("swell");
            std::fs::hard_link(SWELL, &program)
                .or_else(|_| std::fs::copy(SWELL, &program).map(drop))
                .unwrap();
            std::os::unix::fs::chown(folder.path(), Some(user), Some(user)).unwrap();
        }

        for (agent, size) in &conditions.disks {
            let disk = folder.path().join("data/agents").join(agent);
            std::fs::create_dir_all(&disk).unwrap();
            mount(&[
                "-t",
                "tmpfs",
                "-o",
                &format!("size={size},mode=755"),
                "tmpfs",
                &disk.to_string_lossy(),
            ]);
        }

        let mut dev =
            Self { client, gateway_admin: free_port(), agents, conditions, program, child: None };
        dev.resume();
        dev.wait_for_agents(agents);
        dev
    }

    /// Starts or restarts `swell dev` on the existing data.
    pub fn resume(&mut self) {
        let log = self.log_file();
        let mut command = Command::new(&self.program);
        if let Some(user) = self.conditions.user {
            command.uid(user).gid(user).env("HOME", self.folder.path());
        }

        let agent_config = self.folder.path().join("agents.toml");
        std::fs::write(&agent_config, &self.conditions.agent_config).unwrap();
        let runner_config = self.folder.path().join("dev-runner.toml");
        std::fs::write(&runner_config, &self.conditions.runner_config).unwrap();

        let child = command
            .envs(self.conditions.env.iter().map(|(name, value)| (name, value)))
            .args([
                "dev",
                "--agents",
                &self.agents.to_string(),
                "--first-port",
                &self.first_port.to_string(),
            ])
            .args(["--listen", &self.api.to_string(), "--gateway", &self.gateway.to_string()])
            .args(["--agent-config".as_ref(), agent_config.as_os_str()])
            .args(["--runner-config".as_ref(), runner_config.as_os_str()])
            .args(["--gateway-admin", &self.gateway_admin.to_string()])
            .args(["--data".as_ref(), self.data().as_os_str()])
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        self.child = Some(child);
        self.wait_until("the server is ready", |dev| dev.try_get("/readyz").is_some());
    }

    /// The log that all processes of the cluster share.
    pub fn log_file(&self) -> std::fs::File {
        self.open_log("dev")
    }

    /// Waits for a condition, with a deadline.
    #[track_caller]
    pub fn wait_until(&self, what: &str, mut condition: impl FnMut(&Self) -> bool) {
        self.client.wait_until(what, |_| condition(self));
    }

    /// Kills the server, and prevents its restart until `meanwhile` returns.
    pub fn without_server<T>(&self, meanwhile: impl FnOnce() -> T) -> T {
        let supervisor = self.child.as_ref().unwrap();
        signal(supervisor, Signal::SIGSTOP);
        Self::kill(self.role("server", "").unwrap());
        let result = meanwhile();
        signal(supervisor, Signal::SIGCONT);
        result
    }

    /// The id of the process that has `role` in this cluster. `name` selects among the agents.
    pub fn role(&self, role: &str, name: &str) -> Option<i32> {
        let data = self.data().join(match role {
            "agent" => format!("agents/{name}"),
            "runner" => "server/runner".to_owned(),
            _ => role.to_owned(),
        });
        let exact = |pid: &i32| {
            let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            let mut words = line
                .split(|byte| *byte == 0)
                .map(|word| String::from_utf8_lossy(word).into_owned());
            words.nth(1).as_deref() == Some(role)
        };
        self.processes(&[&data.to_string_lossy()]).into_iter().find(exact)
    }

    pub fn kill(pid: i32) {
        // The process may have just exited by itself.
        nix::sys::signal::kill(Pid::from_raw(pid), Signal::SIGKILL).ok();
    }

    /// Gives an agent's disk another size.
    pub fn resize_disk(&self, agent: &str, size: &str) {
        let disk = self.data().join("agents").join(agent);
        mount(&["-o", &format!("remount,size={size}"), &disk.to_string_lossy()]);
    }

    /// Stops `swell dev` as Ctrl-C does.
    pub fn stop(&mut self) {
        let Some(mut child) = self.child.take() else { return };
        signal(&child, Signal::SIGTERM);
        let deadline = Instant::now() + Duration::from_secs(60);
        while child.try_wait().unwrap().is_none() {
            if Instant::now() > deadline {
                child.kill().ok();
                child.wait().ok();
                panic!("swell dev does not stop");
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    fn disks(&self) -> impl Iterator<Item = PathBuf> {
        let agents = self.data().join("agents");
        self.conditions.disks.iter().map(move |(agent, _)| agents.join(agent))
    }

    /// The processes and mounts that a stopped cluster left behind, recognized by its data
    /// directory.
    pub fn left_behind(&self) -> Vec<String> {
        let data = self.data().to_string_lossy().into_owned();
        let mut left: Vec<String> =
            self.processes(&[&data]).into_iter().map(|pid| format!("process {pid}")).collect();
        let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap();
        let disks: Vec<PathBuf> = self.disks().collect();
        let is_disk = |line: &&str| {
            disks.iter().any(|disk| line.split(' ').nth(4).is_some_and(|at| Path::new(at) == disk))
        };
        let of_ours = mounts.lines().filter(|line| line.contains(&data) && !is_disk(line));
        left.extend(of_ours.map(|line| format!("mount {line}")));
        left
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.print_diagnostics();
        }
        if let Some(mut child) = self.child.take() {
            signal(&child, Signal::SIGTERM);
            // A test may have failed while the process was paused by SIGSTOP.
            signal(&child, Signal::SIGCONT);
            let deadline = Instant::now() + Duration::from_secs(60);
            while matches!(child.try_wait(), Ok(None)) {
                if Instant::now() > deadline {
                    child.kill().ok();
                }
                std::thread::sleep(Duration::from_millis(50));
            }
        }

        teardown::remove_remains(&self.data());
    }
}

/// A git repository of a test, with the files of an example.
pub struct Repo {
    pub path: PathBuf,
}

impl Repo {
    /// A repository in `folder` with the files of `source`, committed.
    pub fn of(folder: &Path, name: &str, source: &Path) -> Self {
        let path = folder.join(name);
        copy(source, &path);
        let repo = Self { path };
        repo.git(&["init", "--quiet", "--initial-branch=main"]);
        repo.commit("begin");
        repo
    }

    pub fn write(&self, file: &str, content: &str) -> &Self {
        let path = self.path.join(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
        self
    }

    pub fn commit(&self, message: &str) -> String {
        self.git(&["add", "--all"]);
        self.git(&["commit", "--quiet", "--allow-empty", "-m", message]);
        self.git(&["rev-parse", "HEAD"]).trim().to_owned()
    }

    /// Pushes `main` to the repository `name` that `dev` hosts, and returns git's output.
    #[track_caller]
    pub fn push(&self, dev: &Client, name: &str) -> String {
        let url = format!("http://ada:{}@{}/git/{name}", dev.token("developer"), dev.api);
        self.git(&["push", &url, "main"])
    }

    /// Retries the push until the server accepts it, as a person would after an interrupted push.
    #[track_caller]
    pub fn push_until_taken(&self, dev: &Client, name: &str) {
        let url = format!("http://ada:{}@{}/git/{name}", dev.token("developer"), dev.api);
        let mut said = String::new();
        dev.wait_until(&format!("a push is taken; the last one said: {said}"), |_| {
            let output = git(&self.path, &["push", &url, "main"]);
            said = text(&output.stderr);
            output.status.success()
        });
    }

    #[track_caller]
    pub fn git(&self, arguments: &[&str]) -> String {
        let output = git(&self.path, arguments);
        assert!(
            output.status.success(),
            "git {}: {}{}",
            arguments.join(" "),
            text(&output.stdout),
            text(&output.stderr)
        );
        text(&output.stdout) + &text(&output.stderr)
    }
}

/// Runs git without the user's own settings.
pub fn git(folder: &Path, arguments: &[&str]) -> Output {
    Command::new("git")
        .args([
            "-c",
            "user.name=Ada",
            "-c",
            "user.email=ada@example.org",
            "-c",
            "commit.gpgsign=false",
        ])
        .args(arguments)
        .current_dir(folder)
        .env("GIT_CONFIG_GLOBAL", "/dev/null")
        .env("GIT_CONFIG_NOSYSTEM", "1")
        .env("GIT_TERMINAL_PROMPT", "0")
        .env_remove("GIT_SSL_CAINFO")
        .output()
        .unwrap()
}

/// The directory of one of this repository's examples.
pub fn example(name: &str) -> PathBuf {
    Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap()).join("examples").join(name)
}

pub fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().flatten() {
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &to)
        } else {
            std::fs::copy(entry.path(), to).map(|_| ()).unwrap()
        }
    }
}

#[track_caller]
pub fn mount(arguments: &[&str]) {
    let output = Command::new("mount").args(arguments).output().unwrap();
    assert!(output.status.success(), "mount {}: {}", arguments.join(" "), text(&output.stderr));
}
