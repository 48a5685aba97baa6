//! Tests certificates from the ACME server pebble, which sends real challenges to a gateway, and a
//! gateway that restarts while its listening socket stays open.

use std::{
    net::{SocketAddr, TcpListener},
    os::{fd::AsRawFd as _, unix::process::CommandExt as _},
    process::Stdio,
    sync::mpsc,
};

use super::*;
use crate::{
    harness::free_port,
    services::acme::{Authority, NAME, serving_shop, visit},
};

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
    let root = authority.root(&shop);
    let add = authority.order_command();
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
                for gateway in [2, 3] {
                    drop(visit(&root, at(gateway, https)).unwrap());
                }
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
    for server in servers.numbers() {
        servers.kill(server);
    }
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
