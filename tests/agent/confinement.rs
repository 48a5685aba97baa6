//! Tests the isolation between the author of a swell.toml and the target. The attacks come from
//! services that run any command that the test sends.

use std::{
    fs,
    io::{Read, Write},
    net::{TcpListener, TcpStream},
    os::unix::fs::{MetadataExt, PermissionsExt},
};

use serde_json::{Value, json};
use swell_records::fleet::observation::Progress;
use swell_values::ids::ReleaseId;
use swell_wire::desired::{DesiredRelease, DesiredService};

use super::support::*;

/// A service that runs each line it receives as a command, and answers with the output.
const SHELL: &str = r#"#!/usr/bin/perl
use IO::Socket::INET;
$SIG{PIPE} = "IGNORE";
my $s = IO::Socket::INET->new(LocalAddr => '127.0.0.1', LocalPort => $ENV{PORT}, Listen => 8, ReuseAddr => 1) or die "listen: $!";
while (my $c = $s->accept) { my $line = <$c> // next; print $c `exec 2>&1; $line` }
"#;
/// A script that tries to bind a port. Usage: `bind PORT PROTOCOL`.
const BIND: &str = r#"#!/usr/bin/perl
use Socket;
print socket(S, AF_INET, SOCK_STREAM, $ARGV[1]) && bind(S, pack_sockaddr_in($ARGV[0], inet_aton('127.0.0.2'))) ? 'ok' : $!;
"#;
/// A script that makes a system call. Usage: `call NUMBER ARGUMENT…`.
const CALL: &str =
    "#!/usr/bin/perl\nmy ($n, @a) = map { $_ + 0 } @ARGV; print syscall($n, @a) < 0 ? $! : 'ok';\n";
const RIGHTS: &str = "grep -E '^(Cap...|NoNewPrivs|Seccomp):' /proc/self/status | cut -f2 | xargs";

/// What [`RIGHTS`] prints for a confined process with these capabilities in all five sets.
fn rights(capabilities: u64) -> String {
    format!("{capabilities:016x} ").repeat(5) + "1 2"
}

/// A release whose service is [`SHELL`], with `more` settings.
pub fn shell(
    server: &FakeServer,
    pipeline: &str,
    number: u64,
    ports: &[u16],
    more: Value,
) -> DesiredRelease {
    let pack = packed(&[("shell", SHELL), ("bind", BIND), ("call", CALL)]);
    server.keep(&pack);
    let mut settings = json!({
        "command": ["./shell"], "ports": { "http": "auto" }, "health": { "port": "http" },
        "env": { "PORT": "${port.http}", "DATA": "${data}" },
    });
    settings.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    let api =
        DesiredService::new(service(settings), [("http".parse().unwrap(), ports.to_vec())].into());
    release(pipeline, number, &pack, &[("api", api)])
}

pub fn run(port: u16, line: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
    writeln!(stream, "{line}").unwrap();
    let mut said = String::new();
    stream.read_to_string(&mut said).unwrap();
    said.trim().to_owned()
}

#[track_caller]
pub fn assert_says(port: u16, line: &str, expected: &str) {
    let said = run(port, line);
    assert!(said.contains(expected), "`{line}` must say `{expected}`, and said `{said}`");
}

/// Waits until release `number` of `shop` has failed, and returns the reason and the hint.
async fn refusal(server: &FakeServer, number: u64) -> String {
    let is_it = |release: &ReleaseId| release.number == number;
    let report = server.until("shop", "refused", |report| {
        report.progress == Progress::Failed && report.release.as_ref().is_some_and(is_it)
    });
    let failure = report.await.failure.unwrap();
    format!("{}; {}", failure.reason, failure.hint)
}

fn require_port_rules() {
    let checks = swell_sandbox::isolation::probe().checks;
    assert!(
        checks.iter().any(|check| check.name == "port rules" && check.ok),
        "this test needs the port rules of Landlock, from Linux 6.7"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn service_cannot_read_signal_trace_or_bind_the_ports_of_another_pipeline() {
    require_root();
    let server = FakeServer::start().await;
    let mut target = Target::new(&[&server]);
    let ports = free_ports();
    let evil = free_port();
    let _inherited = nix::unistd::dup(fs::File::open("/").unwrap()).unwrap();
    let data = json!({ "data": ["state"] });
    server.want(
        &target.name,
        &[
            shell(&server, "shop", 1, &ports, data.clone()),
            shell(&server, "evil", 1, &[evil], data),
        ],
    );
    target.start();
    server.until_healthy("shop", 1).await;
    server.until_healthy("evil", 1).await;
    let shop = ports[0];
    let (_, pid) = target.running("shop").pop_first().unwrap();
    // Uses up the victim's process id in the attacker's namespace.
    run(evil, &format!("[ $(({pid} - $$)) -gt 200 ] || seq 200 | xargs -n 1 true"));
    // The victim leaves its files and its shared memory open to everyone.
    let careless = "chmod 777 $DATA/state; for d in $DATA/state /tmp /var/tmp /dev/shm; do echo x > $d/secret; done; ipcmk -M 77 -p 666";
    assert!(run(shop, careless).starts_with("Shared memory id"));

    assert_ne!(run(evil, "id -u"), run(shop, "id -u"));
    assert_eq!(run(evil, "id -un; id -Gn"), "swell-evil\nswell-evil");
    assert_eq!(run(evil, RIGHTS), rights(0));
    assert_eq!(run(evil, "ls /proc/self/fd | xargs"), "0 1 2 3", "no descriptor leads out");
    let agent = target.data_dir.display();
    let of_agent =
        ["desired", "pipelines/shop~test", "pipelines/evil~test/instances", "../agent.toml"]
            .map(|path| format!("{agent}/{path}"));
    let others = [
        "$DATA/../shop~test",
        "/tmp/secret",
        "/var/tmp/secret",
        "/dev/shm/secret",
        "/root",
        "/var/log",
        "/proc/1",
    ];
    for path in
        of_agent.into_iter().chain(others.map(str::to_owned)).chain([format!("/proc/{pid}")])
    {
        assert_says(evil, &format!("ls {path}"), "No such file");
    }
    assert!(!run(evil, "ipcs -m").contains("666"));
    assert_says(evil, "cat /etc/shadow", "Permission denied");
    for folder in ["", "/etc", "/usr"] {
        assert_says(evil, &format!("touch {folder}/planted"), "Read-only file system");
    }
    assert_says(evil, &format!("kill -9 {pid}"), "No such process");
    assert_says(
        evil,
        &format!("./call {} {} {pid} 0 0", nix::libc::SYS_ptrace, nix::libc::PTRACE_SEIZE),
        "No such process",
    );
    assert_says(evil, "unshare --user true", "not permitted");
    require_port_rules();
    // The attacker can bind neither the victim's current port at another address, nor the port
    // of the victim's next release.
    for port in ports {
        assert_eq!(run(evil, &format!("./bind {port} 0")), "Permission denied");
        assert_eq!(
            run(evil, &format!("./bind {port} 262")),
            "Protocol not supported",
            "Multipath TCP"
        );
    }
    assert_eq!(run(evil, "./bind $PORT 0; ./bind 0 0"), "okok");
    assert_eq!(run(shop, "cat $DATA/state/secret"), "x");
    target.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn release_that_asks_for_more_than_the_policy_is_refused_and_the_old_one_serves_on() {
    require_root();
    let server = FakeServer::start().await;
    let others = "[policy.grant.blog]\nusers = ['root', 'daemon']\nports = [8080]";
    let mut target = Target::in_folder(tempfile::tempdir().unwrap(), "data", &[&server], others);
    let ports = free_ports();
    server.want(&target.name, &[shell(&server, "shop", 1, &ports, json!({ "data": ["state"] }))]);
    target.start();
    server.until_healthy("shop", 1).await;

    let before = target.running("shop");
    let root = target.data_dir.parent().unwrap();
    let next_release = target.data_dir.join("pipelines/blog~test/releases/0a");
    let drop_in = root.join("etc/systemd/system/cron.service.d");
    let attacks = [
        (json!({ "user": "root" }), "`users = [\"root\"]` under `[policy.grant.\"shop\"]`"),
        (json!({ "user": "daemon" }), "the user `daemon`"),
        (json!({ "user": "swell-blog" }), "the user `swell-blog`"),
        (json!({ "data": [drop_in] }), "the data directory"),
        (json!({ "data": [next_release] }), "the data directory"),
        (json!({ "data": [target.data_of("blog")] }), "the data directory"),
        (json!({ "data": ["../blog"] }), "the data directory"),
        (json!({ "ports": { "http": 8080 } }), "the fixed port 8080"),
        (json!({ "limits": { "memory": "16TiB" } }), "of memory: the limit is"),
        (json!({ "limits": { "disk": "1000GiB" } }), "`policy.disk_max`"),
        (json!({ "limits": { "pids": 100_000 } }), "100000 processes: the limit is 8192"),
    ];

    for (number, (mut more, expected)) in (2..).zip(attacks) {
        more["start"] = json!("in-place");
        server.want(&target.name, &[shell(&server, "shop", number, &ports, more)]);
        let said = refusal(&server, number).await;
        assert!(
            said.contains("policy refuses service api of shop") && said.contains(expected),
            "{said}"
        );
    }

    assert_eq!(run(ports[0], &format!("ln -s {} $DATA/state/out", root.display())), "");
    server.want(
        &target.name,
        &[shell(&server, "shop", 20, &ports, json!({ "data": ["state/out/etc"] }))],
    );

    let said = refusal(&server, 20).await;
    assert!(said.contains("`out` in the path is a symbolic link"), "{said}");
    assert!(
        !root.join("etc").exists() && !next_release.exists() && !target.data_of("blog").exists()
    );
    assert_eq!(target.running("shop"), before);
    target.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn service_that_is_granted_more_has_exactly_that() {
    require_root();
    let server = FakeServer::start().await;
    let root = tempfile::tempdir().unwrap();
    let [shop, undeclared, plain, admin] = [(); 4].map(|()| free_port());

    // The granted directory contains all of the agent's directories.
    let folder = root.path().display().to_string();
    fs::set_permissions(&folder, fs::Permissions::from_mode(0o755)).unwrap();
    fs::write(root.path().join("note"), "shared").unwrap();

    let policy = format!(
        "private_paths = ['{folder}/agent.toml']
        [policy]
        memory_max = '64MiB'
        grant.admin.users = ['root']
        [policy.grant.shop]
        users = ['nobody']
        ports = [{shop}, {undeclared}]
        data_roots = ['{folder}/srv']
        read_only = ['{folder}']
        groups = ['daemon']
        capabilities = ['CAP_NET_BIND_SERVICE']
        syscalls = ['chroot', 'personality']"
    );

    let mut target = Target::in_folder(root, "data", &[&server], &policy);
    let asked = json!({ "user": "nobody", "ports": { "http": shop }, "data": [format!("{folder}/srv/db")] });
    let all = [
        ("shop", shop, asked),
        ("plain", plain, json!({ "data": ["state"] })),
        ("admin", admin, json!({ "user": "root" })),
    ];
    server
        .want(&target.name, &all.map(|(name, port, more)| shell(&server, name, 1, &[port], more)));
    target.start();
    for pipeline in ["shop", "plain", "admin"] {
        server.until_healthy(pipeline, 1).await;
    }

    assert_eq!(run(shop, "id -un; id -G"), "nobody\n65534 1");
    assert_eq!([shop, plain, admin].map(|port| run(port, RIGHTS)), [1 << 10, 0, 0].map(rights));
    assert_eq!(
        run(shop, &format!("cd {folder}; cat note agent.toml; ls services; touch srv/db/written")),
        "shared"
    );
    assert_eq!(run(shop, &format!("ls {folder}/data/pipelines")), "shop~test");
    assert_eq!(fs::metadata(format!("{folder}/srv/db/written")).unwrap().uid(), 65_534);
    assert_says(shop, &format!("touch {folder}/planted"), "Read-only file system");
    assert_says(plain, &format!("cat {folder}/note"), "No such file");

    for (call, granted) in [
        (format!("{} 0", nix::libc::SYS_chroot), "Bad address"),
        (format!("{} 262144", nix::libc::SYS_personality), "ok"),
    ] {
        assert_eq!(
            [shop, plain].map(|port| run(port, &format!("./call {call}"))),
            [granted, "Function not implemented"]
        );
    }

    assert_says(shop, &format!("./call {} 0 0 0", nix::libc::SYS_bpf), "Function not implemented");
    require_port_rules();
    assert_eq!(run(shop, &format!("./bind {undeclared} 0")), "Permission denied");

    assert_eq!(
        run(
            admin,
            "id -u; find /etc /proc/sys/kernel /sys/fs/cgroup -maxdepth 2 -type f -writable 2>/dev/null"
        ),
        "0"
    );
    assert_says(plain, "perl -e '$x = 1 x (shift() << 20)' 200; echo $?", "137");
    target.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn probe_runs_within_the_bounds_of_its_instance_and_ends_with_it() {
    require_root();
    let server = FakeServer::start().await;
    let mut target = Target::new(&[&server]);
    let port = free_port();
    let bounds = format!("id; cat /proc/self/cgroup; readlink /proc/self/ns/*; {RIGHTS}");
    let probe = format!(
        "test -e /tmp/seen || {{ setsid -w sh -c 'sleep 600 &'; ./bind 0 0 > /tmp/bound; ({bounds}) > /tmp/new; mv /tmp/new /tmp/seen; }}; \
         grep -qsx shell /proc/*/comm && echo > /dev/tcp/127.0.0.1/${{port.http}}"
    );
    let health = json!({ "health": { "command": ["bash", "-c", probe], "timeout": "20s" } });
    server.want(&target.name, &[shell(&server, "shop", 1, &[port], health)]);
    target.start();
    server.until_healthy("shop", 1).await;
    assert_eq!(run(port, "cat /tmp/seen"), run(port, &bounds));
    assert_eq!(run(port, "cat /tmp/bound"), "Permission denied");

    // Probes are also confined after a restarted agent has adopted the instance.
    target.kill();
    run(port, "rm /tmp/seen");
    target.start();
    eventually("it is probed again", || run(port, "cat /tmp/seen") == run(port, &bounds)).await;

    let is_daemon = |trace: &String| {
        fs::read(format!("{}/comm", trace.replace("process ", "/proc/")))
            .is_ok_and(|name| name == b"sleep\n")
    };
    eventually("a probe has left a daemon", || target.traces().iter().any(is_daemon)).await;
    server.want(&target.name, &[]);
    server.until_progress("shop", Progress::Stopped).await;
    assert_eq!(target.traces(), [] as [&str; 0]);
    target.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pipeline_that_leaves_keeps_only_its_data_and_finds_it_again() {
    require_root();
    let server = FakeServer::start().await;
    let mut target = Target::new(&[&server]);
    let [shop, blog] = free_ports();
    let both = [
        shell(&server, "shop", 1, &[shop], json!({ "data": ["state"] })),
        shell(&server, "blog", 1, &[blog], json!({})),
    ];
    target.start();

    for visit in 1..=3 {
        server.want(&target.name, &both);
        server.until_healthy("shop", 1).await;
        server.until_healthy("blog", 1).await;
        let id = run(shop, "id -u | tee -a $DATA/state/visits");
        server.want(&target.name, &[]);
        server.until_progress("shop", Progress::Stopped).await;
        server.until_progress("blog", Progress::Stopped).await;
        assert_eq!(target.traces(), [] as [&str; 0]);
        assert_eq!(
            ["pipelines", "current"].map(|folder| names(&target.data_dir.join(folder)).len()),
            [0, 0]
        );
        assert_eq!(
            names(&target.data_dir.with_file_name("ids")),
            [id.clone(), format!("{id}.data")].into()
        );
        assert!(!target.data_of("blog").exists());
        assert_eq!(
            fs::read_to_string(target.data_of("shop").join("state/visits")).unwrap(),
            format!("{id}\n").repeat(visit)
        );

        if visit == 2 {
            target.kill();
            target.start();
        }
    }
    target.stop();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn auto_port_passes_over_a_taken_one_and_follows_a_new_lease() {
    require_root();
    let server = FakeServer::start().await;
    let mut target = Target::new(&[&server]);
    let leased = free_ports();
    let moved = free_ports();
    let _strangers = leased.map(|port| TcpListener::bind(("127.0.0.1", port)).unwrap());
    target.start();

    for (number, ports) in (1..).zip([leased, leased, moved]) {
        server.want(&target.name, &[shell(&server, "shop", number, &ports, json!({}))]);
        let port =
            *server.until_healthy("shop", number).await.instances[0].ports.values().next().unwrap();
        assert!(
            if ports == moved { port == moved[0] } else { target_ports().contains(&port) },
            "{port}"
        );
        assert_eq!(run(port, "echo $SWELL_RELEASE"), format!("shop@{number}"));
    }
    assert!(server.history("shop").iter().all(|report| report.failure.is_none()));
    target.stop();
}
