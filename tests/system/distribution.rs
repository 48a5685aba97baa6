//! Tests that real agents get artifacts early, through caches and from each other, even while some
//! of these sources fail.

mod fleet;
mod patches;

use swell_security::PeerKey;

use self::fleet::{CANARY, Fleet, PEER_PORT, SIZE};
use crate::{harness::require_root, network, servers::Setup};

const SERVED: &str = "swell_artifact_bytes_served_total";

/// Moves this test into its own network namespace.
fn enter_network() {
    require_root();
    network::enter();
}

fn one_server() -> Setup {
    Setup { servers: 1, ..Setup::default() }
}

/// Requests a piece from the agent `asked` with the name and key of `asking`, and returns the HTTP
/// status.
fn ask_for_piece(fleet: &Fleet, asking: &str, asked: &str, digest: &str) -> u16 {
    let key = |name: &str| PeerKey::open(&fleet.servers.data(name)).unwrap();
    let client = reqwest::Client::builder()
        .no_proxy()
        .tls_backend_preconfigured(key(asking).client_config(key(asked).hash()));
    let area = if asked == "cache" { "cache" } else { "swarm" };
    let url =
        format!("https://{}:{PEER_PORT}/{area}/{digest}/pieces/0", fleet.machines[asked].address);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();

    runtime.block_on(async {
        client
            .build()
            .unwrap()
            .get(url)
            .header("swell-target", asking)
            .send()
            .await
            .unwrap()
            .status()
            .as_u16()
    })
}

/// The id of the only process that holds the peer port of `target`, if the port is open.
fn process_of_peer_port(fleet: &Fleet, target: &str) -> Option<i32> {
    let mut ss = std::process::Command::new("ss");
    ss.args(["-Hltnp", &format!("sport = :{PEER_PORT}")]);
    fleet.machines[target].host(&mut ss);
    let listing = crate::harness::text(&ss.output().unwrap().stdout);
    let holders = listing.split("pid=").skip(1).map(|rest| rest.split(',').next().unwrap());
    let holders: std::collections::BTreeSet<&str> = holders.collect();
    (holders.len() == 1).then(|| holders.first().unwrap().parse().unwrap())
}

/// Checks that the peer port of `target` has no privileges, and returns after it is killed.
fn assert_peer_port_is_separated(fleet: &Fleet, target: &str) {
    let process = process_of_peer_port(fleet, target).unwrap();
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).unwrap();
    for line in
        ["Uid:\t65534\t65534\t65534", "CapPrm:\t0000000000000000", "Seccomp:\t2", "Threads:\t1\n"]
    {
        assert!(status.contains(line), "{line} is missing:\n{status}");
    }

    nix::sys::signal::kill(nix::unistd::Pid::from_raw(process), nix::sys::signal::SIGKILL).unwrap();
    fleet.servers.wait_until("the peer port is back", |_| {
        process_of_peer_port(fleet, target).is_some_and(|next| next != process)
    });
}

#[test]
fn artifact_spreads_during_the_bake_and_only_to_those_who_may_have_it() {
    enter_network();
    let mut fleet = Fleet::of_one_zone(one_server(), 4, "50MiB");
    fleet.add("staging-1", "eu", "a", "--label=role=staging");
    fleet.swell("env create staging --select role=staging");
    fleet.wait_for_agents();
    let rollout = fleet.deploy("shop", SIZE, CANARY);
    fleet.wait_for_complete(&rollout, 4);
    let status = fleet.swell(&format!("status {rollout}"));
    assert!(
        status.contains("artifact: on 4 of 4 targets;")
            && status.contains("from caches")
            && status.contains("from peers"),
        "{status}"
    );
    assert_eq!(
        (fleet.rollout(&rollout)["wave"].as_u64(), fleet.metric("swell_fetches_pending")),
        (Some(1), 0)
    );
    assert!(
        fleet.metric(SERVED) < SIZE * 11 / 10
            && fleet.metric("swell_fetched_bytes_total{source=\"peers\"}") > 0
    );
    let plan =
        crate::harness::text(&fleet.client().swell(&["plan", "shop", "--env=production"]).stdout);
    assert!(plan.contains("the artifact of 12MiB reaches all targets in about 1s"), "{plan}");

    let digest = fleet.client().get("/v1/releases/shop@1")["artifact"].as_str().unwrap().to_owned();
    // In so small a zone, all targets are neighbors.
    let statuses = |asking: &str| {
        ["cache", "web-1"].map(|asked| ask_for_piece(&fleet, asking, asked, &digest))
    };
    assert_eq!(statuses("web-2"), [200, 200]);
    assert_eq!((statuses("staging-1"), statuses("never-joined")), ([403, 403], [403, 403]));
    fleet.swell("token revoke web-2");
    fleet
        .servers
        .wait_until("the revoked agent gets no piece", |_| statuses("web-2") == [403, 403]);
    assert_peer_port_is_separated(&fleet, "web-1");
    assert_eq!(statuses("web-3"), [200, 200]);
}

mod full {
    use std::{
        fs,
        io::{Read as _, Write as _},
        net::{TcpListener, TcpStream},
        sync::Arc,
        time::Duration,
    };

    use swell_system::disk_space;

    use super::{fleet::AT_ONCE, *};
    use crate::{bucket::Bucket, traffic::Traffic};

    /// At this rate an artifact takes several seconds.
    const SLOWLY: &str = "1500KiB";

    fn assert_undisturbed(users: Traffic) {
        let met = users.stop();
        assert!(
            met.requests() > 0 && met.failures.is_empty(),
            "of {} requests these failed: {:?}",
            met.requests(),
            met.failures
        );
    }

    #[test]
    fn origin_sends_one_copy_to_each_region_and_later_waves_fetch_nothing() {
        enter_network();
        let mut fleet = Fleet::start(one_server());
        let zones = [("eu", "a"), ("eu", "b"), ("us", "a"), ("us", "b")];
        let members = |(region, zone): (&'static str, &'static str)| {
            (1..=5).map(move |number| format!("{region}-{zone}-{number}"))
        };
        for region in ["eu", "us"] {
            fleet.add(&format!("cache-{region}"), region, "a", "--cache=100MiB");
        }
        for (region, zone) in zones {
            for name in members((region, zone)) {
                fleet.add(&name, region, zone, "--label=role=web");
            }
        }
        fleet.wait_for_agents();
        let users = fleet.serve();
        let before = fleet.metric(SERVED);

        let rollout = fleet.deploy("shop", SIZE, "waves = [1, '50%', '100%']\nbake = '1h'");
        fleet.wait_for_complete(&rollout, 20);
        assert_eq!(fleet.rollout(&rollout)["wave"], 1);
        let spread = fleet.spread(&rollout);
        let served = fleet.metric(SERVED) - before;
        let from_caches = zones
            .map(|place| members(place).map(|name| fleet.received(&name, "caches")).sum::<u64>());
        let copies = |bytes: u64| bytes as f64 / SIZE as f64;
        println!(
            "copies from the origin: {:.2}; from the caches to each zone: {:.2?}",
            copies(served),
            from_caches.map(copies)
        );
        // Each region needs one copy, so a total of 2.1 means that neither got more than 1.1.
        assert!(
            copies(served) <= 2.1 && from_caches.iter().all(|bytes| copies(*bytes) <= 3.0),
            "{spread:#}"
        );

        fleet.finish(&rollout);
        assert_eq!((fleet.spread(&rollout), fleet.metric(SERVED) - before), (spread, served));
        // The archive and its manifest stay, as the base of the next patch.
        let has_more = |name: &String| {
            fs::read_dir(fleet.servers.data(name.as_str()).join("archives"))
                .is_ok_and(|all| all.count() > 2)
        };
        fleet.servers.wait_until("one archive is left", |_| !fleet.machines.keys().any(has_more));
        assert_undisturbed(users);
    }

    #[test]
    fn half_of_the_peers_die_midway_and_keep_their_pieces() {
        enter_network();
        let fleet = Fleet::of_one_zone(one_server(), 8, SLOWLY);
        let users = fleet.serve();
        let rollout = fleet.deploy("shop", SIZE, CANARY);
        fleet.wait_until_midway(&rollout);

        let canary = fleet.canary(&rollout);
        let killed: Vec<&str> = fleet
            .machines
            .keys()
            .map(String::as_str)
            .filter(|name| !["cache", &canary].contains(name))
            .take(4)
            .collect();

        for name in &killed {
            fleet.servers.kill(*name);
        }
        fleet.wait_for_complete(&rollout, 4);
        for name in &killed {
            fleet.servers.restart(*name);
        }
        fleet.wait_for_complete(&rollout, 8);

        let fetched_again: u64 = killed
            .iter()
            .flat_map(|name| {
                ["servers", "caches", "peers"].map(|source| fleet.received(name, source))
            })
            .sum();
        assert!(
            fetched_again < 4 * SIZE - (1 << 20),
            "the restarted agents fetched {fetched_again} bytes"
        );
        fleet.finish(&rollout);
        assert_undisturbed(users);
    }

    #[test]
    fn cache_dies_midway_and_only_the_seeds_turn_to_the_bucket() {
        enter_network();
        let bucket = Bucket::start();
        // A target that gets no piece for five seconds rightly turns to the servers. Its first
        // piece shares two hops with other uploads, which takes 4.8 s at `SLOWLY`, and 2.4 s here.
        let fleet = Fleet::of_one_zone(
            Setup { server_config: bucket.server_config(), ..one_server() },
            8,
            "3000KiB",
        );

        // Without a canary, the zone gets every piece through the cache.
        let users = fleet.serve();
        let rollout = fleet.deploy("shop", SIZE, AT_ONCE);
        fleet.servers.wait_until("the cache has sent some pieces", |_| {
            fleet.spread(&rollout)["cache_bytes"].as_u64() > Some(SIZE / 6)
        });
        fleet.servers.kill("cache");
        fleet.finish(&rollout);

        let from_servers = fleet.spread(&rollout)["server_bytes"].as_u64().unwrap();
        assert!(
            (1..=3 * SIZE).contains(&from_servers),
            "eight targets took {from_servers} bytes from the servers"
        );
        assert_undisturbed(users);
    }

    #[test]
    fn leader_dies_midway() {
        enter_network();
        let fleet = Fleet::of_one_zone(Setup::default(), 5, SLOWLY);
        let users = fleet.serve();
        let rollout = fleet.deploy("shop", SIZE, CANARY);
        fleet.wait_until_midway(&rollout);
        fleet.servers.kill(fleet.servers.leader());
        fleet.wait_for_complete(&rollout, 5);
        fleet.finish(&rollout);
        assert_eq!(fleet.spread(&rollout)["complete"], 5);
        assert_undisturbed(users);
    }

    #[test]
    fn cache_that_sends_wrong_bytes_is_dropped_and_named() {
        enter_network();
        let fleet = Fleet::of_one_zone(one_server(), 4, "50MiB");
        let users = fleet.serve();
        // A malicious peer takes over the port and the key of the cache, whose agent stays
        // registered in the cluster.
        fleet.servers.kill("cache");
        // The port belongs to a child of the agent, which ends a moment later.
        let listen = || fleet.machines["cache"].run(|| TcpListener::bind(("0.0.0.0", PEER_PORT)));
        fleet.servers.wait_until("the port is free", |_| listen().is_ok());
        let listener = listen().unwrap();
        let tls = Arc::new(PeerKey::open(&fleet.servers.data("cache")).unwrap().server_config());
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let mut stream = rustls::StreamOwned::new(
                    rustls::ServerConnection::new(Arc::clone(&tls)).unwrap(),
                    stream,
                );
                let answer =
                    b"HTTP/1.1 200 OK\r\ncontent-length: 5\r\nconnection: close\r\n\r\nwrong";
                stream.read(&mut [0; 4096]).and_then(|_| stream.write_all(answer)).ok();
            }
        });
        fleet.servers.restart("cache");
        fleet.wait_for_agents();

        let rollout = fleet.deploy("shop", SIZE, AT_ONCE);
        fleet.finish(&rollout);
        let is_named = || {
            fleet
                .swell(&format!("status {rollout}"))
                .contains("dropped cache as a source, because it sent wrong bytes")
        };
        fleet.servers.wait_until("the status names the cache", |_| is_named());
        assert_eq!(fleet.spread(&rollout)["cache_bytes"], 0);
        assert_undisturbed(users);
    }

    #[test]
    fn flood_of_the_peer_ports_disturbs_neither_users_nor_a_rollout() {
        enter_network();
        let fleet = Fleet::of_one_zone(one_server(), 4, "50MiB");
        let users = fleet.serve();
        let (keep_flooding, ended) = std::sync::mpsc::channel::<()>();
        let ports: Vec<_> =
            fleet.machines.values().map(|machine| (machine.address, PEER_PORT).into()).collect();

        let flood = std::thread::spawn(move || {
            let mut open = std::collections::VecDeque::new();
            let mut made = 0;
            while ended.try_recv() == Err(std::sync::mpsc::TryRecvError::Empty) {
                for mut stream in ports
                    .iter()
                    .flat_map(|port| TcpStream::connect_timeout(port, Duration::from_millis(20)))
                {
                    // The connections are silent, malformed, or in the middle of a handshake.
                    stream
                        .write_all(
                            [&b""[..], &[0xff; 1000], &[0x16, 3, 1, 0x3f, 0xff, 1]][made % 3],
                        )
                        .ok();
                    open.push_front(stream);
                    open.truncate(800);
                    made += 1;
                }
            }
            made
        });

        let rollout = fleet.deploy("shop", SIZE, CANARY);
        fleet.wait_for_complete(&rollout, 4);
        fleet.finish(&rollout);
        drop(keep_flooding);

        let made = flood.join().unwrap();
        assert!(made > 2000, "{made} connections are no flood");
        assert!(
            fleet.spread(&rollout)["peer_bytes"].as_u64() > Some(0),
            "{}",
            fleet.spread(&rollout)["summary"]
        );
        assert_undisturbed(users);
    }

    #[test]
    fn blocked_ports_only_slow_a_rollout_and_doctor_finds_them() {
        enter_network();
        let fleet = Fleet::of_one_zone(one_server(), 5, "50MiB");
        let doctor = || crate::harness::text(&fleet.client().swell(&["doctor"]).stdout);
        let users = fleet.serve();
        assert!(doctor().contains("blocked on none"), "{}", doctor());

        for machine in fleet.machines.values() {
            machine.block(PEER_PORT);
        }
        let rollout = fleet.deploy("shop", SIZE, CANARY);
        fleet.wait_for_complete(&rollout, 5);
        fleet.finish(&rollout);
        fleet.servers.wait_until("all ports count as blocked", |_| {
            fleet.spread(&rollout)["ports"]["blocked"]["count"] == 6
        });
        assert!(
            doctor().contains("warn  peer ports: other agents cannot reach the peer port of"),
            "{}",
            doctor()
        );
        fleet.finish(&fleet.deploy("shop", SIZE, AT_ONCE));
        assert_undisturbed(users);
    }

    #[test]
    fn early_fetch_gives_a_nearly_full_disk_up_to_a_rollout_that_needs_it() {
        enter_network();
        let mut fleet = Fleet::start(one_server());
        fleet.disk = Some("100m");
        for number in 1..=4 {
            fleet.add(&format!("web-{number}"), "eu", "a", "--label=role=web");
        }
        fleet.wait_for_agents();
        let users = fleet.serve();
        let early = fleet.deploy("other", SIZE, CANARY);
        fleet.wait_for_complete(&early, 4);
        // Unpacking a release takes twice its size. That fits only if the agent evicts the archive
        // that it prefetched.
        let disk = fleet.servers.data(
            fleet.machines.keys().find(|name| **name != fleet.canary(&early)).unwrap().as_str(),
        );
        fs::write(
            disk.join("filler"),
            vec![1; (disk_space::of(&disk).unwrap().available - SIZE * 3 / 2) as usize],
        )
        .unwrap();
        fleet.finish(&fleet.deploy("shop", SIZE, AT_ONCE));

        fs::remove_file(disk.join("filler")).unwrap();
        fleet.finish(&early);
        assert_undisturbed(users);
    }
}
