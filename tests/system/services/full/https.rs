//! Tests certificates from the ACME server pebble, which sends real challenges to a gateway, and a
//! gateway that restarts while its listening socket stays open.

use std::{
    net::{SocketAddr, TcpListener},
    os::{fd::AsRawFd as _, unix::process::CommandExt as _},
    process::{Child, Stdio},
    sync::mpsc,
};

use super::*;
use crate::harness::free_port;

const NAME: &str = "shop.example.test";

/// A running pebble with its DNS server. Both are stopped on drop.
struct Authority {
    processes: [Child; 2],
    directory: SocketAddr,
    management: SocketAddr,
    dns_management: SocketAddr,
}

impl Authority {
    /// Starts an authority whose certificates last 40 seconds. It validates a new challenge on
    /// `http_port` for every order.
    fn start(shop: &Shop, http_port: u16) -> Self {
        let [directory, management, dns, dns_management] = [(); 4].map(|()| free_port());
        shop.sh("openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble -keyout pebble.key -out pebble.pem \
                 -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE");
        let config = serde_json::json!({ "pebble": {
            "listenAddress": directory, "managementListenAddress": management, "certificate": "pebble.pem", "privateKey": "pebble.key",
            "httpPort": http_port, "tlsPort": 1, "certificateValidityPeriod": 40,
        }});
        fs::write(shop.client.folder.path().join("pebble.json"), config.to_string()).unwrap();

        let start = |line: String| {
            let mut command = Command::new("env");
            let log = shop.client.open_log("pebble");
            command
                .args(line.split(' '))
                .current_dir(shop.client.folder.path())
                .stdout(log.try_clone().unwrap())
                .stderr(log)
                .spawn()
                .unwrap()
        };

        let processes = [
            format!(
                "pebble-challtestsrv -dns01={dns} -management={dns_management} -http01= -https01= -tlsalpn01= -defaultIPv6="
            ),
            format!(
                "PEBBLE_VA_NOSLEEP=1 PEBBLE_AUTHZREUSE=0 pebble -config pebble.json -dnsserver {dns}"
            ),
        ];

        let authority =
            Self { processes: processes.map(start), directory, management, dns_management };
        shop.client.wait_until("pebble listens", |_| {
            [directory, management, dns_management]
                .iter()
                .all(|port| TcpStream::connect(port).is_ok())
        });
        authority
    }

    /// Makes every DNS name resolve to `gateway`.
    fn point_to(&self, shop: &Shop, gateway: SocketAddr) {
        shop.sh(&format!(
            r#"curl -sf --noproxy '*' -d '{{"ip":"{}"}}' http://{}/set-default-ipv4"#,
            gateway.ip(),
            self.dns_management
        ));
    }
}

impl Drop for Authority {
    fn drop(&mut self) {
        self.processes
            .iter_mut()
            .for_each(|process| _ = process.kill().and_then(|()| process.wait()));
    }
}

/// Makes a request over a new connection, verified by `root`. Returns the certificate.
fn visit(root: &str, gateway: SocketAddr) -> reqwest::Result<Vec<u8>> {
    let client = reqwest::Client::builder().no_proxy().tls_info(true).resolve(NAME, gateway);
    let client =
        client.tls_certs_only([reqwest::Certificate::from_pem(root.as_bytes())?]).build()?;
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let answer = client
            .get(format!("https://{NAME}:{}/up", gateway.port()))
            .send()
            .await?
            .error_for_status()?;
        assert_eq!(answer.version(), reqwest::Version::HTTP_2);
        Ok(answer
            .extensions()
            .get::<reqwest::tls::TlsInfo>()
            .unwrap()
            .peer_certificate()
            .unwrap()
            .to_vec())
    })
}

fn serving_shop(setup: Setup) -> (Servers, Shop) {
    let servers = Servers::start(Setup { agents: 1, gateway: true, ..setup });
    let shop = Shop::create(&servers.at(1));
    shop.assert_deployed(
        &shop.deploy(&format!("[service.web]\ncommand = ['python3', 'app.py']\n{QUICK}")),
    );
    (servers, shop)
}

#[test]
fn two_gateways_serve_one_certificate_through_its_renewal_and_without_servers() {
    require_root();
    let (servers, shop) = serving_shop(Setup::default());
    let client = &shop.client;
    let [http, https] = [(); 2].map(|()| free_port().port());
    let at = |gateway: u8, port: u16| SocketAddr::from(([127, 0, 0, gateway], port));
    client.ok(&["env", "create", "staging"]);
    // The third gateway does not serve the host, and the fourth belongs to another environment.
    for (number, host, environment) in [
        (2, NAME, "production"),
        (3, NAME, "production"),
        (4, "other.test", "production"),
        (5, NAME, "staging"),
    ] {
        let line = format!(
            "gateway --admin=127.0.0.1:0 --listen={} --https={} --host={host}=shop/{environment}/web",
            at(number, http),
            at(number, https)
        );
        servers.add_machine(
            &format!("gateway-{number}"),
            &Vec::from_iter(line.split(' ')),
            &["--env", environment],
            None,
        );
    }
    let authority = Authority::start(&shop, http);
    let root =
        shop.sh(&format!("curl -sfk --noproxy '*' https://{}/roots/0", authority.management));
    let add = format!(
        "cert add {NAME} --env production --authority https://{}/dir --authority-ca pebble.pem",
        authority.directory
    );
    let add = Vec::from_iter(add.split(' '));

    authority.point_to(&shop, at(5, http));
    let refused = text(&client.swell(&add).stderr);
    assert!(
        refused.contains("could not validate the host") && refused.contains("must lead to port 80"),
        "{refused}"
    );
    assert!(
        text(&client.swell(&["doctor"]).stdout)
            .contains("certificate for shop.example.test failed")
    );
    authority.point_to(&shop, at(2, http));
    assert!(client.ok(&add).contains("valid"));
    let served = || [2, 3].map(|gateway| visit(&root, at(gateway, https)).ok());
    client.wait_until("both gateways have it", |_| served().iter().all(Option::is_some));
    let [first, same] = served();
    assert_eq!(first, same);
    assert_eq!(ask(at(2, http), NAME, "/a?b").unwrap().0, 308);

    authority.point_to(&shop, at(3, http));
    let (keep_going, ended) = mpsc::channel::<()>();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let ended = ended;
            while ended.try_recv() == Err(mpsc::TryRecvError::Empty) {
                [2, 3]
                    .into_iter()
                    .for_each(|gateway| drop(visit(&root, at(gateway, https)).unwrap()));
            }
        });
        let _keep_going = keep_going;
        client.wait_until(
            "both have the renewed one",
            |_| matches!(served(), [one, other] if one == other && one != first),
        );
    });
    assert_eq!(servers.log("pebble").matches("Issued certificate serial").count(), 2);

    let renewed = served();
    servers.numbers().into_iter().for_each(|server| servers.kill(server));
    servers.restart("gateway-2");
    client.wait_until("it serves again", |_| served() == renewed);
    for name in ["gateway-4", "gateway-5"] {
        assert!(!servers.data(name).join("certificates").exists(), "{name}");
    }
    shop.sh("! grep -rlE 'BEGIN PRIVATE KEY' --exclude-dir=identity data");
}

#[test]
fn gateway_restarts_behind_its_socket_without_a_failed_request() {
    require_root();
    let (servers, _shop) = serving_shop(Setup { servers: 1, ..Setup::default() });
    let socket = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = socket.local_addr().unwrap();
    let descriptor = socket.as_raw_fd();
    let token = servers.join_token(&["--role=gateway", "--all-envs"]);
    let mut command = servers.command(
        "edge",
        &["gateway", "--config=/dev/null", "--all-envs", "--admin=127.0.0.1:0", "--join", &token],
    );
    command.arg(format!("--listen={address}")).env("LISTEN_FDS", "1").stdin(Stdio::null());

    // SAFETY: dup2 is a plain system call. The copy is the first descriptor that a service manager
    // passes, and stays open.
    unsafe {
        command.pre_exec(move || {
            Ok(nix::errno::Errno::result(nix::libc::dup2(descriptor, 3)).map(drop)?)
        })
    };
    servers.spawn("edge", command);
    servers.wait_until("it routes", |_| matches!(ask(address, HOST, "/"), Ok((200, _))));

    let users = Traffic::start(address, HOST, 4);
    for _ in 0..3 {
        assert!(servers.stop("edge").success());
        let before = users.so_far().requests();
        servers.restart("edge");
        servers.wait_until("it serves again", |_| users.so_far().requests() > before + 20);
    }
    assert_undisturbed(users);
}
