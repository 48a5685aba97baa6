//! The agent, which converges a target on its desired state and keeps instances running even when
//! no server is reachable. This crate does not depend on Raft, the HTTP handlers, or how desired
//! state is computed.
//!
//! The modules form layers. Each imports only from those that are listed after it:
//!
//! - `host`: the top level, with one session and a task for each deployment
//! - `local_status`: answers `swell agent --status`
//! - `session`: receives desired state from a server, and sends reports
//! - `tasks`: commands of a release that run once
//! - `data`: takes snapshots of data directories, puts snapshots in their place, and runs clones
//! - `converge`: takes the steps of each deployment, one after the other
//! - `context`: the state that the session and the deployments share
//! - `forwarding`: sends the output of instances and tasks to the systemd journal
//! - `processes`: launches, probes and observes processes
//! - `network`: the private networks of instances and tasks
//! - `host_info`: what all instances on this target share
//! - `file_server`: the program that a service with `static` runs
//! - `errors`: finds and counts the errors in a service's output
//! - `decide`: pure rules that derive the next step from desired, recorded and observed state
//! - `isolation`: the users and data directories that keep deployments apart
//! - `delivery`: brings releases, secrets and feature flags to this target
//! - `state`: the data directory, the journals and the reports
//! - `config`: the agent's options, and the operator's policy
//!
//! The data directory, where `NAME` is `PIPELINE~ENVIRONMENT`:
//!
//! | path | meaning |
//! |---|---|
//! | `lock` | held by the agent while it runs |
//! | `identity/` | the key and certificate of an agent that joined, the servers that it knows, the key that seals its secrets, and its peer key |
//! | `status.sock` | the socket that `swell agent --status` reads |
//! | `incarnation` | the agent's id and the number of its latest start |
//! | `desired` | the last desired state, with its state version |
//! | `bound-data` | the data directories that each deployment has had |
//! | `heirs` | the deployments whose `NAME` is only `PIPELINE`, because version 0.1.0 ran them |
//! | `addresses` | the names that private instances use, and the addresses of other machines |
//! | `flags` | the feature flags, and the port and the key with which services read them |
//! | `networks/` | the private networks and their `hosts` files, while there are any |
//! | `tasks/ID-ATTEMPT` | the release and the shim of a task, until the servers have its result |
//! | `volumes/NAME~ID` | while a volume has work here: where its copies are, and how far its restore or move has come |
//! | `clones/NAME~ID` | while a clone runs here: its releases and its shims |
//! | `deleted-output` | for each service, the time of the newest output that was deleted |
//! | `unsent/TIME-RANDOM` | output of an ended process, until the systemd journal has it |
//! | `dropped-output` | how much output was dropped, until the systemd journal has been told |
//! | `ballast` | 1 MiB that is removed for a rollback on a full disk, and recreated before the next step once there is space |
//! | `archives/HEX` | compressed artifacts, from their first piece until their rollout has ended; as bases of patches, for as long as they are unpacked |
//! | `cache/HEX` | the store of a regional cache |
//! | `layers/HEX-HEX` | layers of images, by their digest and their chain id |
//! | `current/NAME` | symlink to the directory of the active release |
//! | `pipelines/NAME/journal` | the deployment's instances and their roles |
//! | `pipelines/NAME/secrets` | sealed secrets of the releases that are running or desired |
//! | `pipelines/NAME/releases/HEX` | releases by the digest of their artifact |
//! | `pipelines/NAME/logs/SERVICE-RUN` | output of the last processes that exited |
//! | `pipelines/NAME/instances/SERVICE-RUN` | the directories of the shims |
//! | `parked/NAME` | the releases and the names of the layers of a deployment that has left, while its data is here |
//! | `stopped/NAME` | an empty marker for a deployment that has left, until the servers acknowledge that |
//!
//! Crash points, each placed just after the event that it names: `agent::desired_saved`,
//! `agent::fetched`, `agent::unpacked`, `agent::start_recorded`, `agent::started`,
//! `agent::failure_recorded`, `agent::switch_recorded`, `agent::linked`, `agent::leave_recorded`,
//! `agent::drain_recorded`, `agent::stop_asked`, `agent::cleared`, `agent::forgotten`,
//! `agent::removed`, `agent::left`, `agent::task_prepared`, `agent::task_committed`,
//! `agent::task_started`, `agent::task_ended`. Those of volumes are listed in `data`.

mod config;
mod context;
mod converge;
mod data;
mod decide;
mod delivery;
mod errors;
mod file_server;
mod forwarding;
mod host;
mod host_info;
mod isolation;
mod local_status;
mod network;
mod processes;
mod session;
mod state;
mod tasks;

pub use swell_distribution::{PEER_PORT_COMMAND, run_peer_port};

pub use self::{
    config::{
        options::{AgentError, AgentOptions, Timing},
        policy::{Policy, PolicyError},
    },
    decide::UNHEALTHY_AFTER_FAILURES,
    file_server::{FILE_SERVER_COMMAND, FileServerError, serve_files},
    host::Agent,
    network::{check_private_networks, remove_private_networks},
};
