//! From staging to production: migrations, commands, protected environments, regions and flags.

mod full;

use std::{
    cell::Cell,
    fs,
    io::{BufRead as _, BufReader, Write as _},
    net::{TcpListener, TcpStream},
    process::{Command, Stdio},
    sync::mpsc,
};

use serde_json::Value;

use crate::{
    client::WAIT_MAX,
    harness::{Client, Dev, require_root, text},
};

/// A service that does nothing, and is healthy after a second.
const IDLE: &str =
    "[service.app]\ncommand = ['sleep', '9999']\nhealth.min_healthy = '1s'\nstop.drain = '0s'\n";

/// A stand-in for a database. Each task connects to it at its start, and waits for the test to send
/// its exit status.
struct Ledger {
    port: u16,
    calls: mpsc::Receiver<Call>,
}

/// A task that has started.
struct Call {
    run: String,
    /// The name of the task's process namespace.
    namespace: String,
    stream: TcpStream,
}

impl Ledger {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (sender, calls) = mpsc::channel();
        let port = listener.local_addr().unwrap().port();
        std::thread::spawn(move || {
            listener.incoming().flatten().try_for_each(|stream| {
                let line = BufReader::new(&stream).lines().next().unwrap().unwrap();
                let (run, namespace) = line.split_once(' ').unwrap();
                sender.send(Call { run: run.to_owned(), namespace: namespace.to_owned(), stream })
            })
        });
        Self { port, calls }
    }

    /// The pipeline file's section for a task that calls this ledger.
    fn task(&self, name: &str) -> String {
        let call = format!(
            "exec 3<>/dev/tcp/127.0.0.1/{}; echo $SWELL_TASK $(readlink /proc/self/ns/pid) >&3; read status <&3",
            self.port
        );
        format!(
            "[task.{name}]\ncommand = ['bash', '-c', '{call}; echo \"table of $PASSWORD: $status\"; exit $status']\n"
        )
    }

    #[track_caller]
    fn next(&self) -> Call {
        self.calls.recv_timeout(WAIT_MAX).unwrap()
    }

    #[track_caller]
    fn assert_no_call(&self) {
        assert_eq!(
            self.calls.try_recv().ok().map(|call| call.run),
            None,
            "a task ran once too often"
        );
    }
}

impl Call {
    fn kill(self) {
        for process in std::fs::read_dir("/proc").unwrap().flatten() {
            let namespace = std::fs::read_link(process.path().join("ns/pid")).unwrap_or_default();
            let name = std::fs::read_to_string(process.path().join("comm")).unwrap_or_default();
            let variables = std::fs::read(process.path().join("environ")).unwrap_or_default();
            let is_task = String::from_utf8_lossy(&variables).contains("SWELL_TASK=");
            if namespace.as_os_str() == self.namespace.as_str() && name == "bash\n" && is_task {
                Dev::kill(process.file_name().to_string_lossy().parse().unwrap());
            }
        }
    }

    fn exit(mut self, status: u8) {
        writeln!(self.stream, "{status}").unwrap();
    }
}

/// A pipeline whose releases are imported.
struct Project {
    name: &'static str,
    client: Client,
    releases: Cell<u32>,
}

impl Project {
    fn create(client: &Client, name: &'static str) -> Self {
        client.ok(&["repo", "create", name]);
        client.ok(&["pipeline", "create", name, "--repo", name]);
        Self { name, client: client.clone(), releases: Cell::new(0) }
    }

    /// Imports a release with `file`, and returns the id of its rollout to production.
    fn deploy(&self, file: &str) -> String {
        let number = self.releases.replace(self.releases.get() + 1) + 1;
        let folder = self.client.folder.path();
        fs::create_dir_all(folder.join("out")).unwrap();
        fs::write(folder.join("out/VERSION"), format!("{number}\n")).unwrap();
        fs::write(folder.join("swell.toml"), format!("{file}\n")).unwrap();
        self.client.ok(&[
            "artifact",
            "push",
            self.name,
            "out",
            "--file=swell.toml",
            &format!("--commit={number:040x}"),
        ]);

        let rollout =
            self.client.ok(&["deploy", self.name, "--env=production", "--detach", "--json"]);
        serde_json::from_str::<Value>(&rollout).unwrap()["id"].as_str().unwrap().to_owned()
    }

    #[track_caller]
    fn deployed(&self, file: &str) {
        assert_reaches(&self.client, &self.deploy(file), "deployed");
    }
}

/// Waits until the rollout has ended or needs a person. Asserts that its state or its wait code is
/// `expected`.
#[track_caller]
pub fn assert_reaches(client: &Client, id: &str, expected: &str) -> Value {
    let mut rollout = Value::Null;
    client.wait_until(&format!("{id} is {expected}"), |client| {
        rollout = client.try_get(&format!("/v1/rollouts/{id}")).unwrap_or_default();
        rollout["ended"] == true
            || rollout["wait_code"] == expected
            || rollout["wait_code"] == "task-unknown"
    });
    assert!(
        rollout["state"] == expected || rollout["wait_code"] == expected,
        "not {expected}: {}",
        client.ok(&["why", id])
    );
    rollout
}

/// The number of targets to which a rollout, or one of its waves, has assigned its release.
fn changed(of: &Value) -> u64 {
    ["changing", "healthy", "failed", "reverting", "restored"]
        .iter()
        .map(|state| of["counts"][state].as_u64().unwrap())
        .sum()
}

/// Runs `swell` with a developer's token. Returns its exit code and all of its output.
pub fn as_developer(client: &Client, name: &str, line: &str) -> (i32, String) {
    let token = client.create_token(&[name, "--role", "developer"]);
    let output = client.command().env("SWELL_TOKEN", token).args(line.split(' ')).output().unwrap();
    (output.status.code().unwrap(), text(&output.stdout) + &text(&output.stderr))
}

fn dev_with_production(agents: u16) -> Dev {
    let dev = Dev::start(agents);
    dev.swell(&["env", "create", "production"]);
    dev
}

/// Types a name and a password into a terminal, as `createsuperuser` asks for them.
const TYPIST: &str = r#"
import os, pty, sys
pid, terminal = pty.fork()
if pid == 0:
    os.execvp(sys.argv[1], sys.argv[1:])
seen = b""
for prompt, answer in [(b"Name: ", b"ada\r"), (b"Password: ", b"hunter2\r"), (b"created", b"")]:
    while prompt not in seen:
        seen += os.read(terminal, 1000)
    os.write(terminal, answer)
print(seen.decode())
sys.exit(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
"#;

#[test]
fn failing_migration_changes_no_target_and_a_command_gets_the_release_and_a_terminal() {
    require_root();
    let dev = dev_with_production(1);
    let ledger = Ledger::start();
    let shop = Project::create(&dev, "shop");
    let with_input = |arguments: &[&str], input: &str| {
        let mut child = dev
            .command()
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        let output = child.wait_with_output().unwrap();
        (output.status.code(), text(&output.stdout))
    };
    with_input(&["secret", "set", "db", "--pipeline=shop", "--services"], "correct-horse-battery");
    let after = "[task.smoke]\ncommand = ['sh', '-c', 'cat VERSION']\n[deploy.production]\nbake = '0s'\nbefore = 'migrate'\nafter = 'smoke'";
    let file = format!("{IDLE}secrets.PASSWORD = 'db'\n{}{after}", ledger.task("migrate"));
    let first = shop.deploy(&file);
    ledger.next().exit(0);
    assert_eq!(assert_reaches(&dev, &first, "deployed")["tasks"][1]["last_output"], "1");

    let failing = shop.deploy(&file);
    ledger.next().exit(3);
    assert_eq!(changed(&assert_reaches(&dev, &failing, "rolled-back")), 0);
    for said in [dev.ok(&["why", &failing]), dev.ok(&["task", "logs", "j3"])] {
        assert!(
            said.contains("table of ") && said.contains(": 3") && !said.contains("correct-horse"),
            "{said}"
        );
    }

    let counted = with_input(
        &["run", "shop", "--", "sh", "-c", "cat VERSION; wc -c; echo ${#PASSWORD}; exit 4"],
        &"x".repeat(200_000),
    );
    assert_eq!(counted, (Some(1), "1\n200000\n21\n".to_owned()));
    let asks =
        "import getpass; name = input('Name: '); print(name, len(getpass.getpass()), 'created')";
    let swell = dev.command();
    let mut typist = Command::new("python3");
    typist
        .args(["-c", TYPIST])
        .arg(swell.get_program())
        .args(["run", "shop", "--", "python3", "-c", asks]);
    let typed = typist
        .envs(swell.get_envs().filter_map(|(name, value)| Some((name, value?))))
        .output()
        .unwrap();
    let screen = text(&typed.stdout);
    assert!(
        typed.status.success() && screen.contains("ada 7 created") && !screen.contains("hunter2"),
        "{screen}"
    );
    assert!(dev.ok(&["audit"]).contains("task.queued"));
    assert_eq!(as_developer(&dev, "eve", "task logs j5").0, 8);
    ledger.assert_no_call();
}

#[test]
fn protected_environment_changes_no_target_until_its_approver_approves() {
    require_root();
    let dev = dev_with_production(1);
    let shop = Project::create(&dev, "shop");
    dev.ok(&["env", "protect", "production", "--approver=bob", "--uploader=admin"]);
    let rollout = shop.deploy(IDLE);
    assert_reaches(&dev, &rollout, "approval");

    let approve = format!("approve {rollout}");
    let (status, said) = as_developer(&dev, "eve", &approve);
    assert_eq!(status, 8, "{said}");
    assert_eq!(changed(&assert_reaches(&dev, &rollout, "approval")), 0);

    let (status, said) = as_developer(&dev, "bob", &approve);
    assert_eq!(status, 0, "{said}");
    assert_reaches(&dev, &rollout, "deployed");
}
