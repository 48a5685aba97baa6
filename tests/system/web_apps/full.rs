//! An application made with Vite, Express and Socket.IO, used from Chromium and from Node. Its
//! sources and its clients are in `app/`.

use std::{
    env, fs,
    io::{BufRead, BufReader, Write},
    net::{SocketAddr, TcpStream},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::{HOST, Site, curl};
use crate::{
    harness::{Dev, copy, free_port, require_root, signal, text},
    spare_gateway::SpareGateway,
};

const AT_ONCE: &str = "waves = ['100%']\nbake = '0s'";
const CANARY: &str = "waves = ['100%']\ntraffic = ['50%']\nbake = '1h'";
const BLUE_GREEN: &str = "strategy = 'blue-green'\nbake = '1h'";

/// A copy of `app/` with its packages installed.
struct App(PathBuf);

impl App {
    fn install(dev: &Dev) -> Self {
        let app = Self(dev.folder.path().join("app"));
        let root = env::var("CARGO_MANIFEST_DIR").unwrap();
        copy(&Path::new(&root).join("tests/system/web_apps/app"), &app.0);
        app.run("npm", &["ci", "--ignore-scripts", "--prefer-offline"]);
        app
    }

    fn run(&self, program: &str, arguments: &[&str]) -> String {
        let output = Command::new(program).args(arguments).current_dir(&self.0).output().unwrap();
        assert!(output.status.success(), "{program}: {}", text(&output.stderr));
        text(&output.stdout)
    }

    /// Builds the next version, and pushes it.
    fn release(&self, dev: &Dev, site: &mut Site, deploy: &str) {
        let version = (site.pushes + 1).to_string();
        self.run("node", &["build.mjs", &version, site.repo.path.to_str().unwrap()]);
        site.push(dev, deploy);
    }
}

fn promote(dev: &Dev, site: &Site) {
    dev.ok(&["promote", &format!("r{}", site.pushes), "--all", "--why", "a test"]);
    site.wait_until_deployed(dev);
}

/// A process that ends with the test.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        signal(&self.0, Signal::SIGTERM);
        // This also closes its standard input.
        self.0.wait().ok();
    }
}

/// Starts a cache at `address` that keeps all it may, including 404s and responses with cookies.
fn start_nginx(dev: &Dev, address: SocketAddr) -> Process {
    let prefix = dev.folder.path().join("nginx");
    let config = include_str!("nginx.conf")
        .replace("LISTEN", &address.to_string())
        .replace("GATEWAY", &dev.gateway.to_string());
    fs::create_dir(&prefix).unwrap();
    fs::write(prefix.join("nginx.conf"), config).unwrap();

    let mut command = Command::new("/usr/sbin/nginx");
    command.args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(prefix);
    let nginx = Process(command.spawn().expect("nginx is not installed"));
    dev.wait_until("nginx listens", |_| TcpStream::connect(address).is_ok());
    nginx
}

/// Chromium, driven by `app/browser.mjs`.
struct Browser(Process);

impl Browser {
    fn start(app: &App, entrances: [SocketAddr; 2]) -> Self {
        let mut node = Command::new("node");
        node.arg("browser.mjs").current_dir(&app.0);
        node.args(entrances.map(|address| format!("http://{HOST}:{}/", address.port())));
        Self(Process(node.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap()))
    }

    #[track_caller]
    fn run(&mut self, commands: &[&str]) {
        let Process(node) = &mut self.0;
        for command in commands {
            writeln!(node.stdin.as_mut().unwrap(), "{command}").unwrap();
            let mut answer = String::new();
            BufReader::new(node.stdout.as_mut().unwrap()).read_line(&mut answer).unwrap();
            assert_eq!(answer.trim(), "ok", "{command}");
        }
    }
}

#[test]
fn tabs_load_their_chunks_through_a_canary_and_a_switch_with_and_without_a_cache() {
    require_root();
    let dev = Dev::start(2);
    let app = App::install(&dev);
    let mut site = Site::create(
        &dev,
        "command = ['/usr/bin/node', 'server.cjs', '${address}', '${port.http}']",
    );
    let cache = free_port();
    let _nginx = start_nginx(&dev, cache);
    let mut browser = Browser::start(&app, [dev.gateway, cache]);

    app.release(&dev, &mut site, AT_ONCE);
    browser.run(&["open 1", "load"]);
    assert!(curl(cache, "/sale", &[]).starts_with("http/1.1 200"));

    app.release(&dev, &mut site, CANARY);
    browser.run(&["open 1", "open 2", "load", "load"]);
    assert_cache_keeps_only_version_1(&dev, cache);

    promote(&dev, &site);
    browser.run(&["open 2", "load"]);
    for entrance in [dev.gateway, cache] {
        assert!(curl(entrance, "/sale", &[]).starts_with("http/1.1 404"));
    }

    // The next rollout stops version 1.
    browser.run(&["close 1"]);
    app.release(&dev, &mut site, BLUE_GREEN);
    browser.run(&["open 3", "load"]);
    promote(&dev, &site);
    browser.run(&["open 3", "load"]);
}

/// Asserts that public pages are still cached, but never from the canary and never with a cookie.
fn assert_cache_keeps_only_version_1(dev: &Dev, cache: SocketAddr) {
    for number in 0..12 {
        let mut page = String::new();
        dev.wait_until("the page is cached", |_| {
            page = curl(cache, &format!("/catalog?page={number}"), &[]);
            page.contains("x-cache: hit")
        });
        assert!(page.ends_with("version 1") && !page.contains("set-cookie"), "{page}");
    }
}

#[test]
fn socket_io_connects_every_client_through_two_gateways_a_canary_and_a_drain() {
    require_root();
    let dev = Dev::start(2);
    let spare = SpareGateway::start(&dev);
    let app = App::install(&dev);
    let mut site = Site::create(
        &dev,
        "command = ['/usr/bin/node', 'server.cjs', '${address}', '${port.http}']
proxy.affinity = true",
    );
    let ports = [dev.gateway, spare.address].map(|address| address.port().to_string());
    let assert_all_connect_to = |instances: u32| {
        let printed =
            app.run("node", &["sockets.mjs", &instances.to_string(), &ports[0], &ports[1]]);
        let result: Value = serde_json::from_str(&printed).unwrap();
        assert_eq!(result, json!({ "connected": 40, "instances": instances, "errors": [] }));
    };

    app.release(&dev, &mut site, AT_ONCE);
    site.wait_until_deployed(&dev);
    assert_all_connect_to(2);

    app.release(&dev, &mut site, CANARY);
    assert_all_connect_to(4);

    promote(&dev, &site);
    assert_all_connect_to(2);

    let targets = dev.get("/v1/targets");
    dev.ok(&["fleet", "drain", targets["items"][0]["name"].as_str().unwrap(), "--yes"]);
    assert_all_connect_to(1);
}
