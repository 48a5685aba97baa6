//! Fixtures of the agent's tests: a fake server, releases made of small scripts, and an agent that
//! runs as a child process.

mod fake_server;

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    fs,
    io::{Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    ops::RangeInclusive,
    os::unix::{fs::PermissionsExt, process::CommandExt},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{
        Arc, LazyLock, Mutex,
        atomic::{AtomicU16, AtomicU32, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use http_body_util::{BodyExt, Full};
use hyper::{
    Request, Response, StatusCode, body::Incoming, header, server::conn::http1, service::service_fn,
};
use hyper_util::rt::TokioIo;
use swell_agent::{Agent, AgentOptions};
use swell_artifacts::{
    manifest::{Manifest, Origin},
    pack::{PackOptions, pack},
};
use swell_pipeline_file::Service;
use swell_records::fleet::observation::{AssignedBy, InstanceState, Progress, Report, ReportsHash};
use swell_values::{
    digest::Digest,
    units::{ByteSize, Timestamp},
};
use swell_wire::{
    desired::{DesiredRelease, DesiredService, DesiredTarget, StateVersion},
    protocol::{AgentHello, AgentToServer, PROTOCOL_VERSION, ServerToAgent},
};
use tokio::sync::watch;
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{Message, handshake::derive_accept_key, protocol::Role},
};

use crate::ports::ReservedPorts;
pub use fake_server::FakeServer;

pub const SWELL: &str = env!("CARGO_BIN_EXE_swell");
/// The environment variable that names the file of [`AgentOptions`] for [`agent_process`].
const AGENT_CONFIG: &str = "SWELL_TEST_AGENT_CONFIG";
pub const WAIT_MAX: Duration = Duration::from_secs(60);

/// Fails at once without root, instead of later with a timeout.
pub fn require_root() {
    assert!(nix::unistd::geteuid().is_root(), "the agent's tests need root");
}

/// A web server that answers `GET /` with its version. Environment variables select any other
/// behavior. It is written in Perl, which every Debian system has.
pub const WEB: &str = r#"#!/usr/bin/perl
use strict; use IO::Socket::INET; use Socket qw(SO_REUSEPORT);
$| = 1;
my ($version, $mode) = ($ENV{VERSION} // '?', $ENV{MODE} // '');
print "this is version $version as $ENV{SWELL_INSTANCE}\n";
if ($mode eq 'crash') { print STDERR "cannot find the database\n"; exit 3 }
sleep 3600 if $mode eq 'deaf';
my $s = IO::Socket::INET->new(LocalAddr => '0.0.0.0', LocalPort => $ENV{PORT}, Listen => 64, ReuseAddr => 1) or die "listen: $!";
$SIG{TERM} = sub {
  print "asked to end\n";
  if ($ENV{ENDED}) { open my $f, '>>', $ENV{ENDED}; print $f "$version\n"; close $f }
  exit 0;
};
while (1) {
  my $c = $s->accept or next;
  my $line = <$c> // '';
  while (my $h = <$c>) { last if $h =~ /^\r?\n$/ }
  my $status = ($line =~ m{ /healthz} && ($mode eq 'sick' || -e 'sick')) ? '500 Sick' : '200 OK';
  my $body = $status =~ /^200/ ? $version : 'the queue is stuck';
  print $c "HTTP/1.1 $status\r\nContent-Length: " . length($body) . "\r\nConnection: close\r\n\r\n$body";
  close $c;
}
"#;

/// Not a real test. When the test binary is started again with a configuration, this function runs
/// the agent, in a process that tests can kill.
#[test]
#[ignore = "is started by the tests of the agent"]
fn agent_process() {
    let file = std::env::var_os(AGENT_CONFIG).unwrap();
    tracing_subscriber::fmt().with_writer(std::io::stderr).with_ansi(false).init();
    let mut settings: toml::Table = toml::from_str(&fs::read_to_string(file).unwrap()).unwrap();
    let servers = swell_session::Servers::local(
        settings.remove("servers").unwrap().try_into().unwrap(),
        "secret",
    )
    .unwrap();
    let options: AgentOptions = settings.try_into().unwrap();
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();

    let ended = runtime.block_on(async {
        let agent = Agent::open(options, servers).map_err(|error| error.to_string())?;
        let stop = tokio_util::sync::CancellationToken::new();
        let mut terminate =
            tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate()).unwrap();
        let on_signal = stop.clone();
        tokio::spawn(async move {
            terminate.recv().await;
            on_signal.cancel();
        });
        agent.run(stop).await.map_err(|error| error.to_string())
    });
    ended.unwrap();
}

/// The manifest and the archive of a packed release.
#[derive(Clone)]
pub struct Packed {
    pub manifest: Manifest,
    pub archive: Vec<u8>,
}

/// Packs files, given as path and content, into an artifact of `shop`. All files are executable.
pub fn packed(files: &[(&str, &str)]) -> Packed {
    let folder = tempfile::tempdir().unwrap();
    for (path, content) in files {
        let path = folder.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, content).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    }

    let mut archive = Vec::new();
    let packed = pack(folder.path(), &mut archive, PackOptions { mtime_secs: 0 }).unwrap();
    let origin = Origin {
        pipeline: "shop".parse().unwrap(),
        build: None,
        commit: "0".repeat(40),
        git_ref: None,
        created_at: Timestamp(0),
        host_fingerprint: None,
    };
    Packed { manifest: Manifest::new(packed, origin), archive }
}

/// Builds a service from the JSON settings in `more`, with defaults that make it start and stop
/// quickly.
pub fn service(more: serde_json::Value) -> Service {
    let mut value = serde_json::json!({
        "health": { "interval": "50ms", "timeout": "10s", "start_timeout": "20s", "min_healthy": "100ms" },
        "stop": { "signal": "TERM", "timeout": "5s", "drain": "100ms" },
    });
    for (key, more) in more.as_object().unwrap() {
        match (value.get_mut(key).and_then(|value| value.as_object_mut()), more.as_object()) {
            (Some(object), Some(more)) if key != "env" => object.extend(more.clone()),
            _ => value[key] = more.clone(),
        }
    }
    serde_json::from_value(value).unwrap()
}

/// The web server above, on one of `ports`.
pub fn web(version: u64, mode: &str, ports: &[u16]) -> DesiredService {
    let settings = service(serde_json::json!({
        "command": ["bin/web"],
        "ports": { "http": "auto" },
        "env": { "PORT": "${port.http}", "VERSION": version.to_string(), "MODE": mode },
        "health": { "port": "http", "http": "/healthz" },
    }));
    DesiredService::new(settings, [("http".parse().unwrap(), ports.to_vec())].into())
}

pub fn release(
    pipeline: &str,
    number: u64,
    packed: &Packed,
    services: &[(&str, DesiredService)],
) -> DesiredRelease {
    DesiredRelease {
        release: format!("{pipeline}@{number}").parse().unwrap(),
        environment: "test".parse().unwrap(),
        artifact: packed.manifest.digest,
        artifact_size: ByteSize(packed.manifest.size),
        unpacked_size: ByteSize(packed.manifest.unpacked_size),
        manifest: Digest::of(&packed.manifest.to_bytes()),
        services: services
            .iter()
            .map(|(name, service)| (name.parse().unwrap(), service.clone()))
            .collect(),
        beside: None,
        healing: None,
        switch: None,
    }
}

/// The ports of all tests in this process. [`free_port`] hands out the lower half, and
/// [`target_ports`] is the upper half.
static PORTS: LazyLock<ReservedPorts> = LazyLock::new(ReservedPorts::reserve);

/// The port range of every [`Target`], from which its agent takes a spare port.
pub fn target_ports() -> RangeInclusive<u16> {
    PORTS.first + ReservedPorts::COUNT / 2..=PORTS.first + ReservedPorts::COUNT - 1
}

/// A port that was free a moment ago and that no other test uses. No port is returned twice.
pub fn free_port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    loop {
        let port = PORTS.first + NEXT.fetch_add(1, Ordering::Relaxed);
        assert!(port < *target_ports().start(), "the tests of this process have used up its ports");
        if TcpListener::bind(("0.0.0.0", port)).is_ok() {
            return port;
        }
    }
}

pub fn free_ports() -> [u16; 2] {
    [free_port(), free_port()]
}

/// Sends `GET /` to a local port, and returns the body if the status is 200.
pub fn get(port: u16) -> Option<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").ok()?;
    let mut text = String::new();
    stream.read_to_string(&mut text).ok()?;
    text.starts_with("HTTP/1.1 200").then(|| text.rsplit("\r\n\r\n").next().unwrap().to_owned())
}

/// A target with its agent. Everything that it leaves is removed on drop, even if the test failed.
pub struct Target {
    pub name: String,
    pub data_dir: PathBuf,
    _root: tempfile::TempDir,
    config: PathBuf,
    agent: Option<Child>,
    /// For an agent that is not root: its user id, and copies of the programs that this user can
    /// run.
    user: Option<(u32, Programs)>,
}

/// The two programs that a target needs.
struct Programs {
    agent: PathBuf,
    shim: PathBuf,
}

impl Programs {
    /// The programs in the build directory.
    fn built() -> Self {
        Self { agent: std::env::current_exe().unwrap(), shim: SWELL.into() }
    }

    /// Links or copies the programs into `folder`, because an ordinary user may have no access to
    /// the build directory.
    fn in_folder(folder: &Path) -> Self {
        let to = |name: &str, from: &Path| {
            let to = folder.join(name);
            fs::hard_link(from, &to).or_else(|_| fs::copy(from, &to).map(drop)).unwrap();
            to
        };
        let built = Self::built();
        Self { agent: to("agent", &built.agent), shim: to("swell", &built.shim) }
    }
}

impl Target {
    pub fn new(servers: &[&FakeServer]) -> Self {
        let root = tempfile::tempdir().unwrap();
        fs::set_permissions(root.path(), fs::Permissions::from_mode(0o755)).unwrap();
        Self::in_folder(root, "data", servers, "")
    }

    /// A target whose agent and instances run as the ordinary `user`, who owns the data directory.
    pub fn of_user(user: u32, servers: &[&FakeServer], more: &str) -> Self {
        let root = tempfile::tempdir().unwrap();
        fs::set_permissions(root.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let data = root.path().join("data");
        fs::create_dir(&data).unwrap();
        std::os::unix::fs::chown(&data, Some(user), Some(user)).unwrap();
        let programs = Programs::in_folder(root.path());
        let more = format!("shim = {:?}\n{more}", programs.shim);
        let mut target = Self::with_lines(root, "data", servers, &more);
        target.user = Some((user, programs));
        target
    }

    /// A target with its data in the subdirectory `data` of `root`, and `more` lines of
    /// configuration.
    pub fn in_folder(
        root: tempfile::TempDir,
        data: &str,
        servers: &[&FakeServer],
        more: &str,
    ) -> Self {
        Self::with_lines(root, data, servers, &format!("shim = {SWELL:?}\n{more}"))
    }

    fn with_lines(
        root: tempfile::TempDir,
        data: &str,
        servers: &[&FakeServer],
        more: &str,
    ) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let name = format!("t-{}-{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
        let data_dir = root.path().join(data);
        let config = root.path().join("agent.toml");
        let service_data = root.path().join("services");
        let id_claims = root.path().join("ids");
        let servers: Vec<String> =
            servers.iter().map(|server| server.address.to_string()).collect();
        let (first_port, last_port) = target_ports().into_inner();

        let text = format!(
            r#"
            data_dir = {data_dir:?}
            service_data = {service_data:?}
            id_claims = {id_claims:?}
            servers = {servers:?}
            {more}
            [info]
            name = {name:?}
            region = "here"
            zone = "a"
            address = "127.0.0.1"
            agent_version = ""
            labels = {{}}
            ports = {{ first = {first_port}, last = {last_port} }}
            [timing]
            restart_first = "50ms"
            restart_most = "400ms"
            retry_first = "300ms"
            retry_most = "1s"
            fetch_first = "50ms"
            fetch_most = "200ms"
            session_first = "50ms"
            session_most = "200ms"
            "#
        );
        fs::write(&config, text).unwrap();
        Self { name, data_dir, _root: root, config, agent: None, user: None }
    }

    pub fn start(&mut self) {
        self.start_with(&[]);
    }

    pub fn start_with(&mut self, env: &[(&str, &str)]) {
        assert!(self.agent.is_none());
        let log = fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(self.config.with_file_name("agent.log"))
            .unwrap();
        let mut command = self.command();
        command.envs(env.iter().copied());
        self.agent =
            Some(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn().unwrap());
    }

    /// The command that runs this test binary as an agent. See [`agent_process`].
    fn command(&self) -> Command {
        let mut command = match &self.user {
            Some((user, programs)) => {
                let mut command = Command::new(&programs.agent);
                command.uid(*user).gid(*user);
                command
            }
            None => Command::new(Programs::built().agent),
        };
        command
            .args(["support::agent_process", "--exact", "--ignored", "--nocapture"])
            .env(AGENT_CONFIG, &self.config);
        command
    }

    /// Starts a second agent on the same data directory, which must fail. Returns its standard
    /// error.
    pub fn start_second(&self) -> String {
        let output = self.command().output().unwrap();
        assert!(!output.status.success());
        String::from_utf8_lossy(&output.stderr).into_owned()
    }

    /// Kills only the agent, with SIGKILL. Its instances keep running.
    pub fn kill(&mut self) {
        let mut agent = self.agent.take().unwrap();
        agent.kill().unwrap();
        agent.wait().unwrap();
    }

    pub fn stop(&mut self) {
        let mut agent = self.agent.take().unwrap();
        nix::sys::signal::kill(
            nix::unistd::Pid::from_raw(agent.id() as i32),
            nix::sys::signal::Signal::SIGTERM,
        )
        .unwrap();
        assert!(agent.wait().unwrap().success());
    }

    /// Waits until the agent exits by itself, for example at a crash point.
    pub fn wait(&mut self) {
        let started = Instant::now();
        while self.agent.as_mut().unwrap().try_wait().unwrap().is_none() {
            if started.elapsed() > WAIT_MAX {
                self.show_log();
                panic!("the agent does not end");
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        self.agent = None;
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.config.with_file_name("agent.log")).unwrap_or_default()
    }

    pub fn show_log(&self) {
        eprintln!("{}", self.log());
    }

    /// The process ids of a pipeline's running instances, keyed by the names of their shims'
    /// directories.
    pub fn running(&self, pipeline: &str) -> BTreeMap<String, i32> {
        let folder = self.data_dir.join("pipelines").join(folder_name(pipeline)).join("instances");
        let mut found = BTreeMap::new();
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            let Ok(text) = fs::read(entry.path().join("child.pid")) else { continue };
            let process: swell_sandbox::shim::ProcessRef = serde_json::from_slice(&text).unwrap();
            if process.is_alive() {
                found.insert(entry.file_name().into_string().unwrap(), process.pid);
            }
        }
        found
    }

    /// Lists the processes and control groups of this target's instances.
    pub fn traces(&self) -> Vec<String> {
        let mut found = Vec::new();
        for entry in fs::read_dir("/proc").unwrap().flatten() {
            let environ = fs::read(entry.path().join("environ")).unwrap_or_default();
            let mark = format!("SWELL_TARGET={}", self.name);
            if environ.split(|byte| *byte == 0).any(|variable| variable == mark.as_bytes()) {
                found.push(format!("process {}", entry.file_name().to_string_lossy()));
            }
        }

        for mount in fs::read_dir("/sys/fs/cgroup").into_iter().flatten().flatten() {
            let groups = fs::read_dir(mount.path().join("groundswell/agent"))
                .into_iter()
                .flatten()
                .flatten();
            let own = format!("{}-", self.name);
            let ours = groups.filter(|group| group.file_name().to_string_lossy().starts_with(&own));
            found.extend(ours.map(|group| group.path().display().to_string()));
        }
        found
    }

    /// The directory that `${data}` expands to.
    pub fn data_of(&self, pipeline: &str) -> PathBuf {
        self.config.with_file_name("services").join(folder_name(pipeline))
    }

    pub fn releases(&self, pipeline: &str) -> BTreeSet<String> {
        names(&self.data_dir.join("pipelines").join(folder_name(pipeline)).join("releases"))
    }
}

/// Tests name a deployment `shop/staging`, or only `shop` in the usual environment `test`.
fn name_of(report: &Report) -> String {
    report.deployment_id().to_string().trim_end_matches("/test").to_owned()
}

fn folder_name(deployment: &str) -> String {
    if deployment.contains('/') {
        deployment.replace('/', "~")
    } else {
        format!("{deployment}~test")
    }
}

pub fn names(folder: &Path) -> BTreeSet<String> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().into_string().unwrap()).collect()
}

impl Drop for Target {
    fn drop(&mut self) {
        if let Some(mut agent) = self.agent.take() {
            agent.kill().ok();
            agent.wait().ok();
        }
        if std::thread::panicking() {
            self.show_log();
        }
        for pipeline in names(&self.data_dir.join("pipelines")) {
            let instances = self.data_dir.join("pipelines").join(pipeline).join("instances");
            for instance in names(&instances) {
                swell_sandbox::shim::reap(&instances.join(instance)).ok();
            }
        }
    }
}

/// Polls until `is_so` holds, and panics after a timeout.
pub async fn eventually(what: &str, mut is_so: impl FnMut() -> bool) {
    let started = Instant::now();
    while !is_so() {
        assert!(started.elapsed() < WAIT_MAX, "not within {WAIT_MAX:?}: {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
