//! A cluster of several servers for one test, with runners, agents and a gateway that joined over
//! TLS. Each is a separate process, and only the test restarts it.
//!
//! The test numbers the servers from 1, and [`Servers::id`] gives the id that the cluster assigned.
//! The other processes have names such as `runner-1`, `web-1` and `gateway`. `KEEP_LOGS=DIR` keeps
//! the full logs in that directory.

use std::{
    collections::BTreeMap,
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    sync::{Mutex, MutexGuard, PoisonError},
};

use nix::sys::signal::Signal;
use serde_json::Value;

use crate::{
    harness::{Client, SWELL, copy, free_port, mount, signal, text},
    links::Links,
    teardown,
};

/// The number of ports for each agent. A block of the same size, before the first agent's, is for
/// the servers and the gateway.
const PORTS_EACH: u16 = 100;

/// Clock jumps of five hours and of a year, backward and forward.
pub const CLOCK_JUMPS_MS: [i64; 4] = [-18_000_000, -31_622_400_000, 18_000_000, 31_622_400_000];

/// The parts of a cluster; by default three servers and nothing else.
#[derive(Clone)]
pub struct Setup {
    pub servers: u64,
    pub runners: u16,
    pub agents: u16,
    pub gateway: bool,
    /// Whether servers reach each other through [`Servers::links`].
    pub links: bool,
    /// The address at which other machines reach the servers, if it is not loopback.
    pub host: Option<Ipv4Addr>,
    /// If set, each server gets its own file system of this size, such as `512m`.
    pub disk: Option<&'static str>,
    /// Text of the servers' configuration file.
    pub server_config: String,
    /// Environment variables for all processes.
    pub env: Vec<(&'static str, String)>,
}

impl Default for Setup {
    fn default() -> Self {
        let (server_config, env) = Default::default();
        Self {
            servers: 3,
            runners: 0,
            agents: 0,
            gateway: false,
            links: false,
            host: None,
            disk: None,
            server_config,
            env,
        }
    }
}

impl Setup {
    /// Three servers, a runner, three agents and a gateway, as a `Pusher` needs them. Requires
    /// root.
    pub fn fleet() -> Self {
        Self { runners: 1, agents: 3, gateway: true, ..Self::default() }
    }

    /// Makes the grace periods of conditions, targets and gateways a third as long. A target is
    /// then lost after 20 seconds, which still outlasts a restart on a busy machine.
    pub fn with_short_graces(mut self) -> Self {
        self.env.push(("SWELL_POLICY_SPEED", "3".to_owned()));
        self
    }
}

/// The number of a server, or the name of any process.
pub trait Named: Copy {
    fn process_name(self) -> String;
}

impl Named for u64 {
    fn process_name(self) -> String {
        format!("server-{self}")
    }
}

impl Named for &str {
    fn process_name(self) -> String {
        self.to_owned()
    }
}

struct Process {
    command: Command,
    child: Child,
    is_paused: bool,
}

/// A running cluster. Dropping it ends everything.
pub struct Servers {
    client: Client,
    setup: Setup,
    processes: Mutex<BTreeMap<String, Process>>,
    links: Option<Links>,
}

impl Servers {
    /// Creates a cluster and waits until all its parts have joined. A cluster with agents gets the
    /// environment `production`.
    pub fn start(setup: Setup) -> Self {
        Self::start_program(setup, SWELL.into())
    }

    /// Like `start`, with another `swell` for all processes and clients.
    pub fn start_program(setup: Setup, program: PathBuf) -> Self {
        let client = Client::new(free_port(), free_port());
        let links = setup.links.then(Links::new);
        let mut servers = Self { client, setup: setup.clone(), processes: Mutex::default(), links };
        servers.install(program);
        servers.client.gateway = servers.address(0);
        servers.client.admin_token_file = servers.client.folder.path().join("admin-token");
        fs::create_dir(servers.client.data()).unwrap();
        fs::write(servers.config_file(), &setup.server_config).unwrap();
        servers.found();
        for _ in 1..setup.servers {
            servers.add_server();
        }

        for number in 1..=setup.runners {
            servers.add_runner(number, None);
        }
        for number in 1..=setup.agents {
            servers.add_agent(number, None);
        }
        if setup.gateway {
            servers.add_gateway(None);
        }
        if setup.agents > 0 {
            servers.at(1).ok(&["env", "create", "production"]);
            servers.at(1).wait_for_agents(setup.agents);
        }
        servers
    }

    fn found(&self) {
        self.prepare_machine(1);
        let mut init = self.command(1, &["cluster", "init"]);
        let output = init.args(self.advertised(1)).output().unwrap();
        assert!(output.status.success(), "swell cluster init: {}", text(&output.stderr));
        self.spawn(1, self.server_command(1));
        self.wait_ready(1);
        fs::copy(self.data(1).join("tokens/admin"), &self.client.admin_token_file).unwrap();
    }

    fn prepare_machine(&self, server: u64) {
        if let Some(size) = self.setup.disk {
            fs::create_dir(self.data(server)).unwrap();
            mount(&[
                "-t",
                "tmpfs",
                "-o",
                &format!("size={size},mode=700"),
                "tmpfs",
                &self.data(server).to_string_lossy(),
            ]);
        }

        if let Some(links) = &self.links {
            links.connect(server, self.peer_advertised(server), self.peer(server));
        }
    }

    /// Adds a server, waits until it is a voter, and returns its number.
    pub fn add_server(&self) -> u64 {
        let server = self.numbers().len() as u64 + 1;
        self.prepare_machine(server);
        self.join(server);
        server
    }

    /// Starts `server` with a new join token, and waits until it votes.
    pub fn join(&self, server: u64) {
        let mut command = self.server_command(server);
        command.args(["--join", &self.join_token(&["--role", "server"])]);
        self.spawn(server, command);
        self.wait_ready(server);
    }

    /// Starts `runner-NUMBER`. It connects to the server `pinned`, or else to the addresses in its
    /// join token.
    pub fn add_runner(&self, number: u16, pinned: Option<u64>) {
        self.add_machine(&format!("runner-{number}"), &["runner"], &[], pinned);
    }

    /// Starts the agent `web-NUMBER`. The number can be at most 13.
    pub fn add_agent(&self, number: u16, pinned: Option<u64>) {
        self.add_agent_with(number, &[], pinned);
    }

    /// Like `add_agent`, with `labels` in the form `--label=NAME=VALUE`.
    pub fn add_agent_with(&self, number: u16, labels: &[&str], pinned: Option<u64>) {
        let name = format!("web-{number}");
        let first = self.client.first_port + number * PORTS_EACH;
        let data = self.client.data();
        let ports = format!("--ports={first}-{}", first + PORTS_EACH - 2);
        let peer_port = format!("--peer-port={}", first + PORTS_EACH - 1);
        let service_data = format!("--service-data={}/services/{name}", data.display());
        self.add_machine(
            &name,
            &[
                &[
                    "agent",
                    &ports,
                    &peer_port,
                    &service_data,
                    &format!("--id-claims={}/ids", data.display()),
                ],
                labels,
            ]
            .concat(),
            labels,
            pinned,
        );
    }

    /// Starts `gateway`, which serves all environments at [`Client::gateway`].
    pub fn add_gateway(&self, pinned: Option<u64>) {
        self.add_gateway_at("gateway", self.client.gateway, pinned);
    }

    /// Starts the gateway `name`, which serves all environments at `listen`.
    pub fn add_gateway_at(&self, name: &str, listen: SocketAddr, pinned: Option<u64>) {
        let arguments =
            ["gateway", "--all-envs", "--listen", &listen.to_string(), "--admin=127.0.0.1:0"];
        self.add_machine(name, &arguments, &["--all-envs"], pinned);
    }

    /// Starts a machine whose role is the first of `arguments`, with a join token for `grant`.
    pub fn add_machine(&self, name: &str, arguments: &[&str], grant: &[&str], pinned: Option<u64>) {
        let token = self.join_token(&[&["--role", arguments[0]], grant].concat());
        let mut command = self.command(name, arguments);
        let config = self.machine_config(name);
        let config = if config.exists() { config } else { "/dev/null".into() };
        command.arg("--config").arg(config).args(["--join", &token]);
        command.args(pinned.map(|server| format!("--server={}", self.at(server).api)));
        self.spawn(name, command);
    }

    /// The configuration file of the machine `name`, which a test may write before adding it.
    pub fn machine_config(&self, name: &str) -> PathBuf {
        self.client.folder.path().join(format!("machine-{name}.toml"))
    }

    /// The output of `swell cluster token ARGUMENTS`.
    #[track_caller]
    pub fn join_token(&self, arguments: &[&str]) -> String {
        self.at(self.leader()).ok(&[&["cluster", "token"], arguments].concat()).trim().to_owned()
    }

    /// The command `swell ARGUMENTS --data DIR` on the machine of `process`. Set `CLUSTER_SWELL` to
    /// run another binary, such as a release build.
    pub fn command(&self, process: impl Named, arguments: &[&str]) -> Command {
        let mut command = Command::new(
            std::env::var_os("CLUSTER_SWELL").unwrap_or(self.client.program.clone().into()),
        );
        command
            .args(arguments)
            .arg("--data")
            .arg(self.data(process))
            .env("SWELL_CRASH_DIR", self.faults(process));
        command.env("SWELL_NAME", process.process_name());
        command
            .envs(self.setup.env.clone())
            .current_dir(self.client.folder.path())
            .stdin(Stdio::null());
        command
    }

    /// The command `swell server` with its directory and addresses, without `--join`.
    pub fn server_command(&self, server: u64) -> Command {
        let mut command = self.command(server, &["server", "--token-rate", "0"]);
        command.arg("--config").arg(self.config_file()).args(self.advertised(server));
        let listen = self.api_at(server, self.setup.host.map(|_| Ipv4Addr::UNSPECIFIED));
        command
            .args([format!("--listen={listen}"), format!("--peer-listen={}", self.peer(server))]);
        command
    }

    /// The flags that say where others reach `server`.
    pub fn advertised(&self, server: u64) -> [String; 2] {
        [
            format!("--advertise={}", self.api_at(server, self.setup.host)),
            format!("--peer-advertise={}", self.peer_advertised(server)),
        ]
    }

    fn api_at(&self, server: u64, host: Option<Ipv4Addr>) -> SocketAddr {
        (host.unwrap_or(Ipv4Addr::LOCALHOST), self.at(server).api.port()).into()
    }

    /// Runs `command` as `process`, now and at each restart. Kills any earlier process of that
    /// name.
    pub fn spawn(&self, process: impl Named, mut command: Command) {
        self.kill(process);
        let name = process.process_name();
        let child = command
            .stdout(self.client.open_log(&name))
            .stderr(self.client.open_log(&name))
            .spawn()
            .unwrap();
        if let Some(links) = &self.links
            && let Some(server) = number_of(&name)
        {
            links.set_process(server, child.id());
        }
        self.lock().insert(name, Process { command, child, is_paused: false });
    }

    /// Restarts `process` on its existing data, killing it first if it is running. Does not wait:
    /// see [`wait_ready`](Self::wait_ready).
    pub fn restart(&self, process: impl Named) {
        self.kill(process);
        let command = self
            .with(process, |process| std::mem::replace(&mut process.command, Command::new(SWELL)));
        self.spawn(process, command);
    }

    /// Uses `program` for new commands and clients. Restarted processes keep their own.
    pub fn install(&mut self, program: PathBuf) {
        self.client.program = program;
    }

    /// Like `restart`, but with the program under test in place of the one that `process` had.
    pub fn upgrade(&self, process: impl Named) {
        let mut command = Command::new(SWELL);
        command.current_dir(self.client.folder.path()).stdin(Stdio::null());
        self.with(process, |former| {
            command.args(former.command.get_args());
            command
                .envs(former.command.get_envs().filter_map(|(name, value)| Some((name, value?))));
        });
        self.spawn(process, command);
    }

    /// Sends SIGKILL and waits for the end.
    pub fn kill(&self, process: impl Named) {
        if let Some(process) = self.lock().get_mut(&process.process_name()) {
            process.child.kill().unwrap();
            process.child.wait().unwrap();
        }
    }

    /// Kills a runner or an agent together with its containers.
    pub fn kill_machine(&self, name: &str) {
        self.kill(name);
        teardown::end_containers(&self.data(name));
    }

    /// Sends SIGTERM and waits for the end.
    #[track_caller]
    pub fn stop(&self, process: impl Named) -> ExitStatus {
        self.signal(process, Signal::SIGTERM);
        self.wait_exit(process)
    }

    /// Pauses `process` with SIGSTOP.
    pub fn pause(&self, process: impl Named) {
        self.signal(process, Signal::SIGSTOP);
    }

    /// Resumes `process` with SIGCONT.
    pub fn resume(&self, process: impl Named) {
        self.signal(process, Signal::SIGCONT);
    }

    fn signal(&self, process: impl Named, sent: Signal) {
        self.with(process, |process| {
            if process.child.try_wait().unwrap().is_none() {
                signal(&process.child, sent);
                process.is_paused = sent == Signal::SIGSTOP;
            }
        });
    }

    /// Kills `server` and deletes all its data.
    pub fn empty(&self, server: u64) {
        self.kill(server);
        for entry in fs::read_dir(self.data(server)).unwrap().flatten() {
            fs::remove_dir_all(entry.path()).or_else(|_| fs::remove_file(entry.path())).unwrap();
        }
    }

    /// How `process` ended, if it did.
    pub fn exit(&self, process: impl Named) -> Option<ExitStatus> {
        self.with(process, |process| process.child.try_wait().unwrap())
    }

    #[track_caller]
    pub fn wait_exit(&self, process: impl Named) -> ExitStatus {
        self.wait_until(&format!("{} has ended", process.process_name()), |_| {
            self.exit(process).is_some()
        });
        self.exit(process).unwrap()
    }

    /// Waits until `server` knows a leader and answers.
    #[track_caller]
    pub fn wait_ready(&self, server: u64) {
        self.at(server).wait_until(&format!("server {server} is ready"), |client| {
            assert_eq!(self.exit(server), None, "server {server} has ended");
            client.try_get("/readyz").is_some()
        });
    }

    /// Ends the suspension of tokens after a restore, as root on `server` would.
    pub fn resume_access(&self, server: u64) {
        let mut root = self.at(server);
        root.admin_token_file = self.data(server).join("tokens/admin");
        root.wait_until("access is resumed", |root| {
            root.admin_token_file.exists()
                && root.swell(&["cluster", "resume-access", "--yes"]).status.success()
        });
    }

    /// Waits for a condition, with a deadline.
    #[track_caller]
    pub fn wait_until(&self, what: &str, mut condition: impl FnMut(&Self) -> bool) {
        self.client.wait_until(what, |_| condition(self));
    }

    /// A client for the CLI, the API and git at `server`, over plain HTTP on loopback.
    pub fn at(&self, server: u64) -> Client {
        let mut client = self.client.clone();
        client.api = self.address(server * 3);
        client
    }

    /// The address on which `server` listens for other servers.
    pub fn peer(&self, server: u64) -> SocketAddr {
        self.address(server * 3 + 1)
    }

    fn peer_advertised(&self, server: u64) -> SocketAddr {
        self.address(server * 3 + 1 + u64::from(self.links.is_some()))
    }

    /// A local address outside the kernel's ephemeral port range, so that no outgoing connection
    /// takes the port of a server that is down.
    fn address(&self, offset: u64) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.client.first_port + offset as u16).into()
    }

    /// The numbers of all servers that were ever started.
    pub fn numbers(&self) -> Vec<u64> {
        self.lock().keys().filter_map(|name| number_of(name)).collect()
    }

    /// The servers that neither ended nor are paused.
    pub fn running(&self) -> Vec<u64> {
        let runs = |server: &u64| {
            self.exit(*server).is_none() && !self.with(*server, |process| process.is_paused)
        };
        self.numbers().into_iter().filter(runs).collect()
    }

    /// The running servers except `server`.
    pub fn others(&self, server: u64) -> Vec<u64> {
        self.running().into_iter().filter(|other| *other != server).collect()
    }

    /// The id that the cluster gave to a running server.
    #[track_caller]
    pub fn id(&self, server: u64) -> u64 {
        self.at(server).get("/v1/cluster")["server"].as_u64().unwrap()
    }

    /// Waits until a running server leads, and returns its number.
    #[track_caller]
    pub fn leader(&self) -> u64 {
        self.leader_among(&self.running())
    }

    /// Waits until one of `servers` leads in the newest term that any of them knows.
    #[track_caller]
    pub fn leader_among(&self, servers: &[u64]) -> u64 {
        let mut leader = None;
        self.wait_until(&format!("one of {servers:?} leads"), |_| {
            let claim = |server: &u64| {
                let view = self.at(*server).try_get("/v1/cluster")?;
                Some((view["term"].as_u64(), (view["leader"] == view["server"]).then_some(*server)))
            };
            leader = servers.iter().filter_map(claim).max().and_then(|(_, leader)| leader);
            leader.is_some()
        });
        leader.unwrap()
    }

    /// Waits until all running servers have the same last event, and asserts that their event
    /// chains have the same head.
    #[track_caller]
    pub fn assert_converged(&self) {
        self.compare_heads(&self.running()).unwrap();
    }

    #[track_caller]
    fn compare_heads(&self, servers: &[u64]) -> Result<(), String> {
        let mut views = Vec::<Value>::new();
        let mut ended = None;
        self.wait_until("all servers have the same last event", |_| {
            ended = servers.iter().find(|server| self.exit(**server).is_some());
            views = servers
                .iter()
                .filter_map(|server| self.at(*server).try_get("/v1/cluster"))
                .collect();
            ended.is_some()
                || views.len() == servers.len()
                    && views.iter().all(|view| view["last_event"] == views[0]["last_event"])
        });

        if let Some(server) = ended {
            return Err(format!("server {server} has ended: {}", self.log(*server)));
        }
        let agree = views.iter().all(|view| view["event_head"] == views[0]["event_head"]);
        if agree { Ok(()) } else { Err(format!("event chains differ: {views:#?}")) }
    }

    /// Compares the heads of all servers' event chains, and has each server hash its events anew.
    #[track_caller]
    pub fn compare_chains(&self) -> Result<(), String> {
        self.compare_heads(&self.numbers())?;
        for server in self.numbers() {
            self.at(server).ok(&["audit", "verify"]);
        }
        Ok(())
    }

    #[track_caller]
    pub fn assert_all_run(&self) {
        for (name, process) in self.lock().iter_mut() {
            assert_eq!(process.child.try_wait().unwrap(), None, "{name} has ended by itself");
        }
    }

    pub fn links(&self) -> &Links {
        self.links.as_ref().expect("the setup has no links")
    }

    /// Sets a value of `swell_system::crash::setting` for `process`, or arms its crash point
    /// `name`. The setting survives restarts.
    pub fn inject(&self, process: impl Named, name: &str, value: i64) {
        let folder = self.faults(process);
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join("new"), value.to_string()).unwrap();
        fs::rename(folder.join("new"), folder.join(name)).unwrap();
    }

    /// Disarms the crash point `name`. Returns whether it was still armed, so that `process` has
    /// not reached it.
    pub fn disarm(&self, process: impl Named, name: &str) -> bool {
        fs::remove_file(self.faults(process).join(name)).is_ok()
    }

    /// Sets the wall clock of `process` to `offset_ms` ahead of this machine's.
    pub fn set_clock(&self, process: impl Named, offset_ms: i64) {
        self.inject(process, "clock::offset_ms", offset_ms);
    }

    /// Delays each write to the log of `server` by `delay_ms`, including a write in progress.
    pub fn delay_disk(&self, server: u64, delay_ms: i64) {
        self.inject(server, "storage::log_delay_ms", delay_ms);
    }

    /// Fills the disk of `server` completely. Requires [`Setup::disk`].
    pub fn fill_disk(&self, server: u64) {
        assert!(self.setup.disk.is_some(), "the servers share this machine's disk");
        let mut filler = fs::File::options()
            .create(true)
            .append(true)
            .open(self.data(server).join("filler"))
            .unwrap();
        // Allocating is much faster than writing, so only the remainder is written.
        let mut length = 0;
        while nix::fcntl::posix_fallocate(&filler, length, 16 << 20).is_ok() {
            length += 16 << 20;
        }
        std::io::copy(&mut fs::File::open("/dev/zero").unwrap(), &mut filler).unwrap_err();
    }

    pub fn free_disk(&self, server: u64) {
        fs::remove_file(self.data(server).join("filler")).unwrap();
    }

    /// The data directory of `process`.
    pub fn data(&self, process: impl Named) -> PathBuf {
        self.client.data().join(process.process_name())
    }

    /// All that `process` logged, across its restarts.
    pub fn log(&self, process: impl Named) -> String {
        text(&fs::read(self.client.log_path(&process.process_name())).unwrap_or_default())
    }

    fn faults(&self, process: impl Named) -> PathBuf {
        self.client.folder.path().join("faults").join(process.process_name())
    }

    fn config_file(&self) -> PathBuf {
        self.client.folder.path().join("server.toml")
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Process>> {
        self.processes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn with<T>(&self, process: impl Named, action: impl FnOnce(&mut Process) -> T) -> T {
        let name = process.process_name();
        action(self.lock().get_mut(&name).unwrap_or_else(|| panic!("{name} was never started")))
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.client.print_diagnostics();
        }
        if let Some(kept) = std::env::var_os("KEEP_LOGS") {
            copy(
                &self.client.log_path(""),
                &Path::new(&kept).join(std::thread::current().name().unwrap_or_default()),
            );
        }

        let names: Vec<String> = self.lock().keys().cloned().collect();
        for name in &names {
            self.kill(name.as_str());
        }
        teardown::remove_remains(&self.client.data());
    }
}

fn number_of(process: &str) -> Option<u64> {
    process.strip_prefix("server-")?.parse().ok()
}
