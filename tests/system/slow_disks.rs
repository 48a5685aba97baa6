//! Elections while the disks of all servers are slow.

use crate::{
    register::Register,
    servers::{Servers, Setup},
};

#[test]
fn servers_whose_disks_are_too_slow_to_elect_say_so_and_elect_with_a_longer_timeout() {
    let servers = Servers::start(Setup::default());
    let register = Register::create(&servers.at(1));
    for server in 1..=3 {
        register.read_until_answered(&servers.at(server));
    }
    let first = servers.leader();
    let others = servers.others(first);
    // The delay is longer than a candidate waits for a vote.
    for server in 1..=3 {
        servers.delay_disk(server, 600);
    }
    servers.kill(first);
    servers.wait_until("a server names the cause", |_| {
        others.iter().any(|server| servers.log(*server).contains("disk is too slow"))
    });
    assert!(!register.write(&servers.at(others[0]), None), "a leader was elected");

    for server in &others {
        let mut command = servers.server_command(*server);
        command.arg("--election-timeout=2s");
        servers.spawn(*server, command);
    }
    register.write_until_acknowledged(&servers.at(others[0]));
    register.read_until_answered(&servers.at(others[1]));
    register.check().unwrap();
}
