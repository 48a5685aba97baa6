//! Simulates machines as network namespaces, joined by a router. The namespaces are anonymous, and
//! disappear with their last processes.

use std::{
    fs::{self, File},
    io::Write as _,
    net::Ipv4Addr,
    os::{fd::AsRawFd as _, unix::process::CommandExt as _},
    process::{Command, Stdio},
};

use nix::sched::{CloneFlags, setns, unshare};

/// The address of the namespace that [`enter`] makes.
pub const ROUTER: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);

/// Moves this thread, and everything that it starts from now on, into a new namespace that routes
/// between all machines.
pub fn enter() {
    unshare(CloneFlags::CLONE_NEWNET).unwrap();
    fs::write("/proc/sys/net/ipv4/ip_forward", "1").unwrap();
    ip(&mut Command::new("ip"), &format!("link set lo up\naddress add {ROUTER}/32 dev lo"));
}

/// Puts the services of a pipeline file on the host's network. A cluster whose builds need this
/// machine's registries cannot [`enter`] a namespace, and must not change this machine's firewall.
pub fn on_host_network(file: &str) -> String {
    file.replace("network = \"private\"", "network = \"host\"")
}

/// A namespace with one link to the router.
pub struct Machine {
    pub address: Ipv4Addr,
    namespace: File,
}

impl Machine {
    /// Creates a machine. Must be called on the thread that called [`enter`].
    pub fn new(number: u8) -> Self {
        Self::at(Ipv4Addr::new(10, 77, 1, number))
    }

    /// Like `new`, with any address whose last number no other machine has.
    pub fn at(address: Ipv4Addr) -> Self {
        let number = address.octets()[3];
        let made = std::thread::spawn(|| {
            unshare(CloneFlags::CLONE_NEWNET).map(|()| File::open("/proc/thread-self/ns/net"))
        });
        let machine = Self { address, namespace: made.join().unwrap().unwrap().unwrap() };
        let namespace =
            format!("/proc/{}/fd/{}", std::process::id(), machine.namespace.as_raw_fd());
        let link = format!("link add name to{number} type veth peer name eth0 netns {namespace}");
        ip(
            &mut Command::new("ip"),
            &format!("{link}\nlink set to{number} up\nroute add {address}/32 dev to{number}"),
        );
        machine.ip(&format!("link set lo up\naddress add {address}/32 dev eth0\nlink set eth0 up"));
        machine.ip(&format!("route add default via {ROUTER} dev eth0 onlink"));
        machine
    }

    /// Makes `command` run on this machine.
    pub fn host(&self, command: &mut Command) {
        let namespace = self.namespace.try_clone().unwrap();
        // SAFETY: setns is a plain system call, which allocates nothing.
        unsafe { command.pre_exec(move || Ok(setns(&namespace, CloneFlags::CLONE_NEWNET)?)) };
    }

    /// Calls `work` on this machine. The sockets that it makes stay there.
    pub fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let entered = || setns(&self.namespace, CloneFlags::CLONE_NEWNET).map(|()| work());
        std::thread::scope(|scope| scope.spawn(entered).join().unwrap().unwrap())
    }

    /// Runs `script` on this machine, asserts that it succeeds, and returns its output.
    #[track_caller]
    pub fn shell(&self, script: &str) -> String {
        let mut command = Command::new("sh");
        self.host(&mut command);
        let output = command.args(["-ec", script]).output().unwrap();
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Leaves connections to `port` unanswered, like a firewall that drops packets.
    pub fn block(&self, port: u16) {
        self.ip(&format!("rule add ipproto tcp sport {port} blackhole"));
    }

    fn ip(&self, lines: &str) {
        let mut command = Command::new("ip");
        self.host(&mut command);
        ip(&mut command, lines);
    }
}

fn ip(command: &mut Command, lines: &str) {
    let mut child = command.args(["-batch", "-"]).stdin(Stdio::piped()).spawn().unwrap();
    writeln!(child.stdin.take().unwrap(), "{lines}").unwrap();
    assert!(child.wait().unwrap().success(), "ip failed: {lines}");
}
