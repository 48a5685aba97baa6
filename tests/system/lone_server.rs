//! A single `swell server` with a configuration file, for tests that need no fleet.

use std::{
    fs::{self, File},
    net::SocketAddr,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use nix::sys::signal::Signal;

use crate::harness::{SWELL, WAIT_MAX, free_port, signal, text};

/// A server with its own directory.
pub struct LoneServer {
    pub folder: tempfile::TempDir,
    pub api: SocketAddr,
    child: Option<Child>,
}

impl LoneServer {
    /// Starts a server with `settings` as its configuration file.
    pub fn start(settings: &str) -> Self {
        let mut server =
            Self { folder: tempfile::tempdir().unwrap(), api: free_port(), child: None };
        fs::write(server.folder.path().join("server.toml"), settings).unwrap();
        let init = ["cluster", "init", "--config", "/dev/null", "--data", "data"];
        let founded = Command::new(SWELL).args(init).current_dir(&server.folder).output().unwrap();
        assert!(founded.status.success(), "{}", text(&founded.stderr));
        server.resume();
        server
    }

    /// Starts the server on its existing data, and waits until it is the leader.
    pub fn resume(&mut self) {
        let mut command = Command::new(SWELL);
        command.args([
            "server",
            "--config",
            "server.toml",
            "--peer-listen=127.0.0.1:0",
            "--listen",
            &self.api.to_string(),
            "--data",
        ]);

        command
            .arg(self.folder.path().join("data"))
            .current_dir(&self.folder)
            .env_remove("SWELL_LOG")
            .stdin(Stdio::null());
        self.child = Some(
            command.stderr(File::create(self.folder.path().join("log")).unwrap()).spawn().unwrap(),
        );
        self.wait_for_log("server is ready");
        self.wait_for_log("leadership began");
    }

    /// Stops the server with a signal, and waits for its exit.
    pub fn end(&mut self, how: Signal) {
        if let Some(mut child) = self.child.take() {
            signal(&child, how);
            child.wait().unwrap();
        }
    }

    /// Everything that the server has logged since its last start.
    pub fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("log")).unwrap()
    }

    #[track_caller]
    pub fn wait_for_log(&mut self, words: &str) {
        let deadline = Instant::now() + WAIT_MAX;
        while !self.log().contains(words) {
            self.child.take_if(|child| child.try_wait().unwrap().is_some());
            assert!(
                self.child.is_some() && Instant::now() < deadline,
                "no `{words}` in the log:\n{}",
                self.log()
            );
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// A `swell` command that runs as an admin, in the server's directory.
    pub fn command(&self) -> Command {
        let mut command = Command::new(SWELL);
        command
            .env_clear()
            .env("HOME", self.folder.path())
            .env("SWELL_ADDR", format!("http://{}", self.api));
        command.env("SWELL_TOKEN", self.token()).current_dir(&self.folder);
        command
    }

    pub fn token(&self) -> String {
        fs::read_to_string(self.folder.path().join("data/tokens/admin")).unwrap().trim().to_owned()
    }

    /// Runs `swell` and asserts that it succeeds.
    #[track_caller]
    pub fn ok(&self, arguments: &[&str]) {
        let output = self.command().args(arguments).output().unwrap();
        assert!(output.status.success(), "swell {}: {}", arguments.join(" "), text(&output.stderr));
    }
}

impl Drop for LoneServer {
    fn drop(&mut self) {
        self.end(Signal::SIGTERM);
    }
}
