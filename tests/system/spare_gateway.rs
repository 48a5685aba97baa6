//! A second gateway beside the one of `swell dev`. Tests can kill it while they count the failed
//! requests of the first.

use std::{
    net::SocketAddr,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use nix::sys::signal::Signal;

use crate::harness::{Dev, SWELL, free_port, signal};

pub struct SpareGateway {
    /// Where it serves requests.
    pub address: SocketAddr,
    admin: SocketAddr,
    child: Child,
}

impl SpareGateway {
    pub fn start(dev: &Dev) -> Self {
        let address = free_port();
        let admin = free_port();
        Self { address, admin, child: spawn(dev, address, admin) }
    }

    /// Kills the gateway and restarts it on its existing data.
    pub fn kill(&mut self, dev: &Dev) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
        self.child = spawn(dev, self.address, self.admin);
    }

    pub fn stop(&mut self) {
        signal(&self.child, Signal::SIGTERM);
        let deadline = Instant::now() + Duration::from_secs(60);
        while self.child.try_wait().unwrap().is_none() {
            assert!(Instant::now() < deadline, "the second gateway does not stop");
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

impl Drop for SpareGateway {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

fn spawn(dev: &Dev, address: SocketAddr, admin: SocketAddr) -> Child {
    let log = dev.log_file();
    Command::new(SWELL)
        .args(["gateway", "--name", "spare", "--env", "production", "--config", "/dev/null"])
        .args([
            "--listen",
            &address.to_string(),
            "--admin",
            &admin.to_string(),
            "--server",
            &dev.api.to_string(),
        ])
        .args(["--data".as_ref(), dev.data().join("spare-gateway").as_os_str()])
        .env("SWELL_TOKEN", dev.create_token(&["spare", "--role", "gateway", "--all-envs"]))
        .stdin(Stdio::null())
        .stdout(log.try_clone().unwrap())
        .stderr(log)
        .spawn()
        .unwrap()
}
