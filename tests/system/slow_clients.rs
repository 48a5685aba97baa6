//! The gateway as a public front door: slow and hostile clients, and load balancers in front of it.

mod full;

use std::{
    fs,
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    process::{Child, Command, Stdio},
};

use crate::{
    harness::{Dev, Repo, SWELL, WAIT_MAX, free_port, require_root, text},
    traffic::ask,
};

const HOST: &str = "shop.example.com";

/// A process that is killed when this is dropped.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

/// A gateway with its own settings, which sends every request to one service of `shop`.
struct Gateway {
    address: SocketAddr,
    admin: SocketAddr,
    process: Process,
}

impl Gateway {
    fn start(dev: &Dev, service: &str, settings: &str) -> Self {
        let address = free_port();
        let admin = free_port();
        let name = format!("front-{}", address.port());
        let data = dev.folder.path().join(&name);
        let file = data.with_extension("toml");
        fs::write(&file, settings).unwrap();

        let mut command = Command::new(SWELL);
        command
            .args(["gateway", "--name", &name, &format!("--service=shop/production/{service}")])
            .args([format!("--listen={address}"), format!("--admin={admin}")])
            .args([format!("--config={}", file.display()), format!("--data={}", data.display())])
            .arg(format!("--server={}", dev.api))
            .env("SWELL_TOKEN", dev.create_token(&[&name, "--role", "gateway", "--all-envs"]))
            .stdout(Stdio::null())
            .stderr(dev.log_file());
        let process = Process(command.spawn().unwrap());

        dev.wait_until("the gateway has an instance", |_| {
            ask(admin, HOST, "/metrics").is_ok_and(|(_, metrics)| metrics.contains("in_flight{"))
        });
        Self { address, admin, process }
    }

    fn metric(&self, name: &str, budget: &str) -> u64 {
        let series = format!("swell_gateway_{name}{{budget=\"{budget}\"}} ");
        let (_, metrics) = ask(self.admin, HOST, "/metrics").unwrap();
        metrics.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok()).unwrap()
    }
}

/// Deploys these `services` of `app.py` to one target.
fn deploy_app(services: &[&str]) -> Dev {
    require_root();
    let dev = Dev::start(1);
    create_shop(&dev);

    let mut file =
        "package.run = 'cp app.py $OUT/'\n[deploy.production]\nauto = ['main']\nbake = '0s'\n"
            .to_owned();
    for service in services {
        file += &format!(
            "[service.{service}]\nports.http = 'auto'\nhealth = {{ port = 'http', min_healthy = '500ms' }}\n\
             command = ['/usr/bin/python3', 'app.py', '{service}', '${{address}}', '${{port.http}}']\n"
        );
    }
    let source = dev.folder.path().join("source");
    fs::create_dir(&source).unwrap();
    fs::write(source.join("app.py"), include_str!("slow_clients/app.py")).unwrap();
    fs::write(source.join("swell.toml"), file).unwrap();
    push_first_release(&dev, &source);
    dev
}

fn create_shop(dev: &Dev) {
    dev.ok(&["env", "create", "production"]);
    dev.ok(&["repo", "create", "shop"]);
    dev.ok(&["pipeline", "create", "shop", "--repo", "shop"]);
}

fn push_first_release(dev: &Dev, source: &std::path::Path) {
    Repo::of(dev.folder.path(), "work", source).push(dev, "shop");
    let build = dev.ended_build(&dev.newest_build("shop", 0));
    assert!(build["failure"].is_null(), "{build:#}");
    assert_eq!(dev.ended_rollout("shop", 0)["state"], "deployed");
}

/// Runs curl as a user at 127.0.0.2. Returns the body, a space and the status.
fn curl(url: &str, arguments: &[&str]) -> String {
    let output = Command::new("curl")
        .args(["-sSk", "--noproxy", "*", "--interface", "127.0.0.2", "--max-time", "300"])
        .args(["-w", " %{http_code}", url])
        .args(arguments)
        .output()
        .unwrap();
    text(&output.stdout) + &text(&output.stderr)
}

#[test]
fn slow_uploads_through_a_load_balancer_hold_neither_the_worker_nor_the_gateway() {
    let dev = deploy_app(&["web"]);
    let settings =
        "trusted_proxies = ['127.0.0.1']\nproxy_protocol = true\nlimits.connections_max = 16";
    let gateway = Gateway::start(&dev, "web", settings);
    let begin_upload = |client: &str| {
        let mut stream = TcpStream::connect(gateway.address).unwrap();
        stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
        let start = format!(
            "PROXY TCP4 {client} 127.0.0.1 1 80\r\nPOST / HTTP/1.0\r\ncontent-length: 2\r\n\r\na"
        );
        stream.write_all(start.as_bytes()).unwrap();
        stream
    };

    let mut user = begin_upload("192.0.2.7");
    dev.wait_until("the upload has begun", |_| gateway.metric("budget_used", "memory") > 0);
    let _hostile: Vec<_> = (0..40).map(|_| begin_upload("198.51.100.9")).collect();
    dev.wait_until("the gateway is full", |_| {
        gateway.metric("evictions_total", "connections") >= 25
    });

    let forged = ["--max-time", "20", "-H", "x-forwarded-for: 9.9.9.9"];
    assert_eq!(curl(&gateway.address.to_string(), &forged), "0 bytes from 127.0.0.2 200");

    let mut answer = String::new();
    user.write_all(b"b").unwrap();
    user.read_to_string(&mut answer).unwrap();
    assert!(answer.ends_with("2 bytes from 192.0.2.7"), "{answer}");
}
