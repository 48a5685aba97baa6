//! A machine with systemd, simulated by systemd-nspawn in a network namespace of its own. It has
//! the program, but neither units nor configuration files.

use std::{
    fs::{self, File},
    path::Path,
    process::{Child, Command, Output, Stdio},
    thread,
    time::{Duration, Instant},
};

use serde_json::Value;

use crate::{
    client::{SWELL, WAIT_MAX},
    network::Machine,
    teardown,
};

/// Lists what an installation has written, and the processes of its units.
const FINGERPRINT: &str = "stat -c '%n %i %y' /etc/swell/* /etc/systemd/system/swell-*
    systemctl show -p Id,MainPID 'swell-*.service' | sort";

/// A running machine. It is switched off on drop.
pub struct Host {
    pub network: Machine,
    name: String,
    group: String,
    folder: tempfile::TempDir,
    container: Child,
}

impl Host {
    /// Boots a new machine. Must be called on the thread that called `network::enter`.
    pub fn boot(name: &str, number: u8) -> Self {
        Self::boot_with_share(name, number, Path::new(""))
    }

    /// Like `boot`, with the directory `share` at `/mnt/share`, as if it came from a file server.
    pub fn boot_with_share(name: &str, number: u8, share: &Path) -> Self {
        teardown::catch_termination();
        let network = Machine::new(number);
        let folder = tempfile::tempdir().unwrap();
        let group = format!("swell-test-{}-{name}", std::process::id());
        let log = File::create(folder.path().join("console")).unwrap();

        let mut command = Command::new("setpriv");
        command.args("--pdeathsig KILL unshare --pid --fork --kill-child --mount-proc".split(' '));
        command.args(["bash", "-c", include_str!("boot.sh"), "boot.sh", name]);
        command.arg(folder.path().join("root")).args([SWELL, &group]).arg(share);
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        network.host(&mut command);
        let container = command.spawn().unwrap();

        let mut host = Self { network, name: name.to_owned(), group, folder, container };
        wait_until("systemd runs", || {
            assert!(host.container.try_wait().unwrap().is_none(), "systemd-nspawn has ended");
            host.init().is_some() && host.try_sh("systemctl is-system-running").status.success()
        });
        host
    }

    /// The id of the container's systemd, which is the grandchild of `unshare`.
    fn init(&self) -> Option<String> {
        let child = |pid: &str| {
            let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).ok()?;
            children.split_whitespace().next().map(str::to_owned)
        };
        let init = child(&child(&self.container.id().to_string())?)?;
        let name = fs::read_to_string(format!("/proc/{init}/comm")).ok()?;
        (name == "systemd\n").then_some(init)
    }

    /// Runs `script` as root.
    pub fn try_sh(&self, script: &str) -> Output {
        let mut command = Command::new("nsenter");
        command.args(["--all", "--root", "--wd", "--target", &self.init().unwrap_or_default()]);
        command.env_clear().env("PATH", "/usr/sbin:/usr/bin").env("HOME", "/root");
        command.args(["sh", "-ec", script]).stdin(Stdio::null()).output().unwrap()
    }

    /// Runs `script` as root, asserts that it succeeds, and returns its output.
    #[track_caller]
    pub fn sh(&self, script: &str) -> String {
        let output = self.try_sh(script);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{script} on {}: {}: {said}", self.name, output.status);
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    /// Asserts that `script` fails, and that its error contains `part`.
    #[track_caller]
    pub fn refuses(&self, script: &str, part: &str) {
        let output = self.try_sh(script);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && said.contains(part), "{script}: {said}");
    }

    /// Runs `script` as the ordinary user ada, in her home directory.
    #[track_caller]
    pub fn as_ada(&self, script: &str) -> String {
        let user = "setpriv --reuid 1000 --regid 1000 --clear-groups";
        self.sh(&format!("cd /home/ada; HOME=$PWD {user} sh -e <<'ADA'\n{script}\nADA"))
    }

    /// The items that a listing command of `swell` prints.
    #[track_caller]
    pub fn items(&self, command: &str) -> Vec<Value> {
        let list: Value = self.sh(&format!("swell --json {command}")).parse().unwrap();
        list["items"].as_array().unwrap().clone()
    }

    /// Text that changes when a file of the installation is written, or a unit restarts.
    pub fn fingerprint(&self) -> String {
        self.sh(FINGERPRINT)
    }

    fn remove_group(&self) -> bool {
        let top = Path::new("/sys/fs/cgroup");
        let below = fs::read_dir(top).unwrap().flatten().map(|entry| entry.path());
        let groups = below.chain([top.to_owned()]).map(|hierarchy| hierarchy.join(&self.group));
        let groups: Vec<_> = groups.filter(|group| group.exists()).collect();
        if !groups.is_empty() {
            Command::new("find").args(&groups).args(["-type", "d", "-delete"]).output().unwrap();
        }
        groups.is_empty()
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        if thread::panicking() {
            let console = fs::read_to_string(self.folder.path().join("console"));
            let journal = self.try_sh("journalctl --lines 60").stdout;
            eprintln!("--- {}: {console:?}\n{}", self.name, String::from_utf8_lossy(&journal));
        }
        self.container.kill().unwrap();
        self.container.wait().unwrap();
        wait_until("the machine's processes have ended", || self.remove_group());
    }
}

/// Waits until `condition` holds.
#[track_caller]
pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + WAIT_MAX;
    while !condition() {
        teardown::fail_if_terminated(what);
        assert!(Instant::now() < deadline, "waited {WAIT_MAX:?} until {what}");
        thread::sleep(Duration::from_millis(200));
    }
}
