//! Sets up the targets, pipelines and open rollouts that exist while a server is measured. It uses
//! only the API.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::json;
use swell_loadgen::{
    api::Api,
    clients::Clients,
    fleet::{Fleet, FleetOptions},
    target::{FAIL_PERCENT, STALL_PERCENT, START_MS},
};
use swell_values::principal::Role;

use super::WAIT_MAX;
use crate::server::Server;

/// The environment of the connected agents, and the label that selects them.
pub const ENVIRONMENT: &str = "fleet";
const ROLE: &str = "role";
const GROUP: &str = "group";

/// Time that instances take to start, in milliseconds.
pub const START: u64 = 500;

pub const GATEWAYS: u32 = 2;
pub const WATCHERS: u32 = 20;

/// The size of the cluster under measurement.
#[derive(Debug, Clone, Copy)]
pub struct Scale {
    /// The number of connected agents.
    pub agents: u32,
    /// The number of other targets, which joined once and are now disconnected. They form groups,
    /// each of which is an environment.
    pub others: u32,
    pub groups: u32,
    /// The number of pipelines. Each runs on all agents, and has an open rollout in each group.
    pub pipelines: u32,
    /// Whether the connected agents join with a key and use TLS, as agents on remote machines do.
    pub is_encrypted: bool,
}

impl Scale {
    pub fn base(quick: bool) -> Self {
        Self {
            agents: if quick { 300 } else { 17_000 },
            others: 0,
            groups: 0,
            pipelines: 1,
            is_encrypted: false,
        }
    }

    pub fn large(quick: bool) -> Self {
        let base = Self::base(quick);
        if quick {
            Self { others: 100, groups: 2, pipelines: 2, ..base }
        } else {
            Self { others: 33_000, groups: 25, pipelines: 20, ..base }
        }
    }

    pub fn open_rollouts(&self) -> u32 {
        self.groups * self.pipelines
    }

    /// Sets everything up on `server`. Returns the connected agents, which run the first release of
    /// every pipeline.
    pub async fn set_up(&self, server: &Server) -> Result<Fleet> {
        let api = server.api()?;
        api.post(
            "/v1/environments",
            &json!({ "name": ENVIRONMENT, "selector": { ROLE: ENVIRONMENT } }),
        )
        .await?;
        for group in 0..self.groups {
            let name = group_name(group);
            let size = self.others / self.groups;
            api.post("/v1/environments", &json!({ "name": name, "selector": { GROUP: name } }))
                .await?;
            let mut options = FleetOptions::new(server.listen, size);
            options.first = self.agents + group * size;
            options.labels = [(GROUP.to_owned(), name)].into();
            let fleet = Fleet::start(options.enrolled(&api).await?)?;
            fleet.connected(WAIT_MAX).await?;
            fleet.stop().await;
        }

        let mut options = FleetOptions::new(server.listen, self.agents);
        options.labels = [(ROLE.to_owned(), ENVIRONMENT.to_owned())].into();
        let fleet = Fleet::start(if self.is_encrypted {
            let token = server
                .join_token(
                    self.agents,
                    &["--zone", "*", "--label", &format!("{ROLE}={ENVIRONMENT}")],
                )
                .await?;
            options.joined(&token.parse()?).await?
        } else {
            options.enrolled(&api).await?
        })?;

        fleet.connected(WAIT_MAX).await?;
        for number in 0..self.pipelines {
            let pipeline = pipeline_name(number);
            server.create_pipeline(&pipeline).await?;
            let release = server.push(&pipeline, &rolling(0, 0), "first").await?;
            let rollout = server.deploy(&pipeline, ENVIRONMENT, &release).await?;
            let state = server.ended(&rollout, WAIT_MAX).await?;
            ensure!(state == "deployed", "the first rollout of {pipeline} ended as {state}");
            for group in 0..self.groups {
                // The rollout stays open for as long as no agent of the group is connected.
                server.deploy(&pipeline, &group_name(group), &release).await?;
            }
        }
        Ok(fleet)
    }
}

/// Connects gateways and watchers, to which the server sends routes and events while it is
/// measured.
pub async fn clients(server: &Server) -> Result<Clients> {
    let mut clients = Clients::default();
    for number in 0..GATEWAYS {
        let name = format!("gateway-{number}");
        let token = server.create_token(Role::Gateway, &name).await?;
        clients.add_gateway(name, Api { server: server.listen, token });
    }
    for _ in 0..WATCHERS {
        clients.add_watcher(server.api()?);
    }
    Ok(clients)
}

/// Name of a pipeline.
pub fn pipeline_name(number: u32) -> String {
    format!("pipeline-{number}")
}

fn group_name(group: u32) -> String {
    format!("group-{group}")
}

/// A pipeline file whose rollouts change all targets at once. Its release fails on `fail_percent`
/// of the targets, and never finishes starting on `stall_percent`.
pub fn rolling(fail_percent: u32, stall_percent: u32) -> String {
    let deploy = "strategy = \"rolling\"\nmax_unavailable = \"100%\"\nmax_failures = \"50%\"\ndeadline = \"1h\"";
    file(fail_percent, stall_percent, deploy)
}

/// A pipeline file whose rollouts begin with one target, and watch it for the time `bake`.
pub fn canary(bake: Duration) -> String {
    file(
        0,
        0,
        &format!(
            "strategy = \"canary\"\nwaves = [1, \"100%\"]\nmax_unavailable = \"100%\"\nbake = \"{}s\"",
            bake.as_secs()
        ),
    )
}

fn file(fail_percent: u32, stall_percent: u32, deploy: &str) -> String {
    format!(
        "[service.web]\ncommand = [\"web\"]\nports = {{ http = \"auto\" }}\nhealth = {{ http = \"/\" }}\n\
         env = {{ {START_MS} = \"{START}\", {FAIL_PERCENT} = \"{fail_percent}\", {STALL_PERCENT} = \"{stall_percent}\" }}\n\
         [deploy.{ENVIRONMENT}]\n{deploy}\n"
    )
}
