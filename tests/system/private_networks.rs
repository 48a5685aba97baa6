//! Tests private networks: mapped ports, the filter, and their repair. Everything runs in network
//! namespaces of the test, with stand-ins for the outside.

mod addresses;
mod full;

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    time::Duration,
};

use nix::sched::{CloneFlags, unshare};
use serde_json::Value;

use crate::{
    harness::{Client, mount, require_root},
    network::{Machine, ROUTER},
    site::Site,
    test_images,
    traffic::{Traffic, ask},
};

/// The end of a service on port 80 that is deployed quickly.
const ON_PORT_80: &str = "
    ports.http = 80
    health = { http = '/', interval = '1s', timeout = '5s', min_healthy = '1s' }
    stop.drain = '1s'
    [deploy.production]";

const REDIS: &str = "
    [accessory.cache]
    image = 'redis'
    ports.redis = 6379
    health = { port = 'redis', min_healthy = '1s' }";

/// The file of a pipeline that runs `scout.py`, with `lines` in its service.
fn scout(lines: &str) -> String {
    let command = "command = ['python3', '-S', 'scout.py', '${address}']";
    format!("[service.web]\n{command}\nnetwork = 'private'\n{lines}{ON_PORT_80}\nbake = '0s'\n")
}

/// Starts the rollout of release `number`. The first one creates the pipeline.
fn start_deploy(client: &Client, pipeline: &str, number: usize, file: &str) {
    if number == 1 {
        client.ok(&["repo", "create", pipeline]);
        client.ok(&["pipeline", "create", pipeline, "--repo", pipeline]);
    }
    let out = client.folder.path().join("out");
    fs::create_dir_all(&out).unwrap();
    fs::write(out.join("scout.py"), include_str!("private_networks/scout.py")).unwrap();
    fs::write(out.join("post.py"), include_str!("private_networks/post.py")).unwrap();
    fs::write(client.folder.path().join("swell.toml"), file).unwrap();

    let commit = format!("--commit={number:040x}");
    client.ok(&["artifact", "push", pipeline, "out", "--file=swell.toml", &commit]);
    client.ok(&["deploy", pipeline, "--env=production", "--detach"]);
}

fn why(client: &Client, rollout: &Value) -> String {
    client.ok(&["why", rollout["id"].as_str().unwrap()])
}

/// Waits until the first release of `pipeline` is deployed and answers.
#[track_caller]
fn wait_served(client: &Client, pipeline: &str) {
    let rollout = client.ended_rollout(pipeline, 0);
    assert_eq!(rollout["state"], "deployed", "{}", why(client, &rollout));
    client.wait_until("the gateway routes", |_| page(client, pipeline, "").is_some());
}

fn page(client: &Client, pipeline: &str, path: &str) -> Option<String> {
    let host = format!("web.{pipeline}.production");
    let (status, body) = ask(client.gateway, &host, &format!("/{path}")).ok()?;
    (status == 200).then_some(body)
}

/// Whether the scout of `pipeline` can connect to `place`.
#[track_caller]
fn reaches(client: &Client, pipeline: &str, place: &str) -> bool {
    page(client, pipeline, place).unwrap() == "open"
}

fn connects(machine: &Machine, address: SocketAddr) -> bool {
    machine.run(|| TcpStream::connect_timeout(&address, Duration::from_secs(2)).is_ok())
}

fn listen(machine: &Machine, port: u16) -> TcpListener {
    machine.run(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).unwrap())
}

/// The two addresses of the instance on `target` that listens on `port`: the target's leased port,
/// and the instance's own.
fn addresses_of(target: &Machine, port: u16) -> [SocketAddr; 2] {
    let rule = target.shell(&format!("nft list ruleset | grep -m1 'dport 2.* dnat to .*:{port}$'"));
    let mut words = rule.split_whitespace().skip_while(|word| *word != "dport");
    let leased = words.nth(1).unwrap().parse().unwrap();
    [SocketAddr::new(target.address.into(), leased), words.last().unwrap().parse().unwrap()]
}

/// Makes this thread, and the cluster that it starts, use a resolver on loopback.
fn use_local_resolver() -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "nameserver 127.0.0.53\n").unwrap();
    unshare(CloneFlags::CLONE_NEWNS).unwrap();
    mount(&["--make-rprivate", "/"]);
    mount(&["--bind", &file.path().to_string_lossy(), "/etc/resolv.conf"]);
    file
}

/// Resolves every name to `address`. Like systemd-resolved, it answers only loopback.
fn start_resolver(target: &Machine, address: Ipv4Addr) {
    const RECORD: [u8; 12] = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4];
    let socket = target.run(|| UdpSocket::bind("127.0.0.53:53").unwrap());
    std::thread::spawn(move || {
        let mut query = [0; 512];
        while let Ok((length, from)) = socket.recv_from(&mut query) {
            let mut answer = query[..length].to_vec();
            answer[2..4].copy_from_slice(&[0x81, 0x80]);
            if answer.ends_with(&[0, 1, 0, 1]) {
                answer[7] = 1;
                answer.extend(RECORD.into_iter().chain(address.octets()));
            }
            if from.ip().is_loopback() {
                socket.send_to(&answer, from).ok();
            }
        }
    });
}

#[test]
fn two_nginx_images_on_port_80_get_a_canary_and_a_rollback_without_a_failed_request() {
    test_images::layout("nginx");
    let site = Site::start(1);
    test_images::import(&site, "nginx");
    let pipelines = ["shop", "blog"];
    let file = |version: &str, deploy: &str| {
        let start = format!(
            "echo -n {version} > /usr/share/nginx/html/index.html; exec nginx -g 'daemon off;'"
        );
        let command = format!("command = ['sh', '-c', \"{start}\"]");
        format!("[service.web]\nimage = 'nginx'\n{command}{ON_PORT_80}\n{deploy}")
    };
    for pipeline in pipelines {
        start_deploy(&site, pipeline, 1, &file("old", "bake = '0s'"));
    }

    let users = pipelines.map(|pipeline| {
        wait_served(&site, pipeline);
        let users = Traffic::start(site.gateway, &format!("web.{pipeline}.production"), 1);
        start_deploy(
            &site,
            pipeline,
            2,
            &file("new", "waves = ['100%']\ntraffic = ['50%']\nbake = '1h'\nsticky = 'none'"),
        );
        users
    });
    for (pipeline, users) in pipelines.into_iter().zip(&users) {
        site.wait_until("the canary serves", |_| users.so_far().pages.contains_key("new"));
        site.wait_until("the old release serves too", |_| {
            page(&site, pipeline, "").unwrap() == "old"
        });
        site.ok(&["rollback", pipeline, "--why", "a test"]);
        assert!((0..20).all(|_| page(&site, pipeline, "").unwrap() == "old"));
    }

    let links = || site.targets["web-1"].shell("ip -brief link").matches("swell").count();
    site.wait_until("the canaries' links are gone", |_| links() == 2);
    for users in users {
        assert_eq!(users.stop().failures, Vec::<String>::new());
    }
}

#[test]
fn private_instance_reaches_the_outside_but_neither_targets_nor_other_deployments() {
    require_root();
    test_images::layout("redis");
    let _resolv_conf = use_local_resolver();
    let mut site = Site::start(1);
    site.add_target("[policy.grant.shop]\nconnect = ['127.0.0.1:900', '169.254.169.254:900']");
    test_images::import(&site, "redis");
    let first = &site.targets["web-1"];
    let second = &site.targets["web-2"];
    let stranger = Machine::new(99);
    let metadata = Machine::at(Ipv4Addr::new(169, 254, 169, 254));
    let _listeners = [first, second, &stranger, &metadata].map(|machine| listen(machine, 900));
    start_resolver(first, stranger.address);

    let shop = scout("select.name = 'web-2'") + REDIS + "\nselect.name = 'web-1'";
    start_deploy(&site, "shop", 1, &shop);
    start_deploy(&site, "near", 1, &scout("select.name = 'web-1'"));
    start_deploy(&site, "far", 1, &scout("select.name = 'web-2'"));
    for pipeline in ["shop", "near", "far"] {
        wait_served(&site, pipeline);
    }

    let gateway = format!("{ROUTER}:{}", site.gateway.port());
    for place in ["10.77.1.99:900", "outside.example:900", "flags", &gateway] {
        assert!(reaches(&site, "near", place), "{place}");
    }
    let only_for_shop = ["cache:6379", "host.internal:900", "169.254.169.254:900"];
    for place in only_for_shop {
        assert!(reaches(&site, "shop", place), "{place}");
        assert!(!reaches(&site, "far", place), "{place}");
    }

    let [redis, redis_itself] = addresses_of(first, 6379);
    let [web, _] = addresses_of(second, 80);
    let instances = [redis, redis_itself, web].map(|address| address.to_string());
    let targets = ["10.77.1.1:900", "10.77.1.2:900", "10.213.0.1:900"].map(str::to_owned);
    for place in instances.iter().chain(&targets) {
        assert!(!reaches(&site, "near", place) && !reaches(&site, "far", place), "{place}");
    }
    assert!(connects(second, redis) && !connects(&stranger, redis));
}
