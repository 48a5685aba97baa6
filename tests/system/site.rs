//! A whole cluster inside network namespaces that the test made, with one for each target. Its
//! firewall rules never touch this machine's.

use std::{collections::BTreeMap, fs};

use crate::{
    harness::{Client, require_root},
    network::{self, Machine, ROUTER},
    servers::{Servers, Setup},
};

/// Server 1 and `gateway` run on the router. The targets `web-1`, `web-2` and so on are in
/// `production`, and each has its name as the label `name`.
pub struct Site {
    pub servers: Servers,
    pub targets: BTreeMap<String, Machine>,
    client: Client,
}

impl std::ops::Deref for Site {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}

impl Site {
    /// Moves this thread to the router, which reaches no registry, and starts the cluster there.
    pub fn start(targets: u8) -> Self {
        Self::start_with(Setup::default(), targets)
    }

    /// Like `start`, with the configuration and the variables of `setup`.
    pub fn start_with(setup: Setup, targets: u8) -> Self {
        require_root();
        network::enter();
        let servers = Servers::start(Setup { servers: 1, host: Some(ROUTER), ..setup });
        let client = servers.at(1);
        servers.add_gateway_at("gateway", ([0, 0, 0, 0], client.gateway.port()).into(), None);
        client.ok(&["env", "create", "production"]);

        let mut site = Self { servers, targets: BTreeMap::new(), client };
        for _ in 0..targets {
            site.add_target("");
        }
        site
    }

    /// Adds the next target, whose agent has the configuration `config`.
    pub fn add_target(&mut self, config: &str) {
        let number = self.targets.len() as u8 + 1;
        let name = format!("web-{number}");
        let machine = Machine::new(number);
        let label = format!("--label=name={name}");
        let token = self.servers.join_token(&["--role=agent", &label]);
        let config_file = self.servers.machine_config(&name);
        fs::write(&config_file, config).unwrap();

        let mut command = self.servers.command(name.as_str(), &["agent", &label, "--join", &token]);
        command.arg(format!("--address={}", machine.address));
        command.arg("--config").arg(config_file);
        command.arg("--service-data").arg(self.data().join("services").join(&name));
        command.arg("--id-claims").arg(self.data().join("ids"));
        machine.host(&mut command);
        self.servers.spawn(name.as_str(), command);

        self.targets.insert(name, machine);
        self.wait_for_agents(number.into());
    }

    /// Ends the agent and the instances of `target`, drops its rules, and starts the agent.
    pub fn reboot(&self, target: &str) {
        self.servers.kill_machine(target);
        self.targets[target]
            .shell("nft flush ruleset; echo 0 > /proc/sys/net/ipv4/conf/eth0/forwarding");
        self.servers.restart(target);
    }
}
