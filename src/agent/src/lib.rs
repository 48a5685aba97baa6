//! How a server of the fleet converges on what it should run, and keeps it running with no server
//! at all. Must not know of Raft, HTTP handlers or how desired state is computed.
//!
//! - `options`: options of an agent
//! - `host`: the agent itself: one for each data folder, its session and a task for each pipeline
//! - `drain`: an agent that drains its own target
//! - `context`: what those tasks share
//! - `data_folder`: its lock, who the agent is, and what was desired last
//! - `session`, `session_error`: the one connection to one server, and finding another
//! - `reports`: the newest report on each pipeline, and who confirmed it
//! - `journal`: what is recorded of one pipeline
//! - `decide`: the rules, pure: what is desired, recorded and observed gives the next step
//! - `pipeline`: takes the steps of one pipeline, one after the other
//! - `steps`, `start`, `recover`, `disk`: what each step does to the disk and to processes
//! - `failed_steps`: when they are taken again, and what is reported of them
//! - `ballast`: space that is given back when the disk is full
//! - `deliver`: brings a release to the disk
//! - `layers`: the unpacked layers of images
//! - `secrets`: fetches the secrets of a release, and keeps them sealed
//! - `launch`: what an instance is started with: command, environment, limits
//! - `policy`: what the operator lets services do
//! - `confinement`: the user, folders and rights of one instance
//! - `id_claims`: the ids of pipelines, among all agents of a machine
//! - `data_dirs`: the folders that a service keeps across releases
//! - `ports_in_use`: the ports of all instances on this target
//! - `port_conflicts`: which other program has a port
//! - `refusal`: why an instance is not started
//! - `watch`: the task beside each running instance: probes it and waits for its end
//! - `probe`: asks an instance whether it works
//! - `logs`, `log_answers`: the output of services as lines, and sending it to a server that asks
//! - `tasks`: commands of a release that run once
//! - `flags`, `ofrep`: feature flags, and the port on which services read them
//! - `failure_details`: what is kept of a failure
//!
//! The data folder:
//!
//! | path | meaning |
//! |---|---|
//! | `lock` | held by the agent as long as it lives |
//! | `identity/` | the key and certificate of an agent that joined, the servers that it knows, the key of its secrets, and its key toward other agents |
//! | `incarnation` | the agent's id and how often it was started |
//! | `desired` | the last desired state, with its state version |
//! | `flags` | the feature flags, and the port and the key with which services read them |
//! | `tasks/ID-ATTEMPT` | the release and the shim of a task, until the servers have its end |
//! | `ballast` | 1 MiB that is removed before a step back to an earlier release on a full disk, and made again before any step with space |
//! | `archives/HEX` | compressed artifacts, from their first piece until they are unpacked and their rollout has ended |
//! | `cache/HEX` | the store of a regional cache |
//! | `layers/HEX-HEX` | layers of images, by their digest and their chain id |
//! | `current/PIPELINE` | link to the folder of the release that is active |
//! | `pipelines/PIPELINE/journal` | which instances there are and why |
//! | `pipelines/PIPELINE/secrets` | sealed values of the releases that run or should |
//! | `pipelines/PIPELINE/releases/HEX` | releases by the digest of their artifact |
//! | `pipelines/PIPELINE/logs/SERVICE-RUN` | output of the last processes that ended |
//! | `pipelines/PIPELINE/instances/SERVICE-RUN` | the folders of the shims |
//! | `stopped/PIPELINE` | an empty file for a pipeline that has left, until state has that |
//!
//! Crash points, each passed after what it is called: `agent::desired_saved`, `agent::fetched`,
//! `agent::unpacked`, `agent::start_recorded`, `agent::started`, `agent::failure_recorded`,
//! `agent::switch_recorded`, `agent::linked`, `agent::leave_recorded`, `agent::drain_recorded`,
//! `agent::stop_asked`, `agent::cleared`, `agent::forgotten`, `agent::removed`, `agent::left`,
//! `agent::task_prepared`, `agent::task_committed`, `agent::task_started`, `agent::task_ended`.

mod ballast;
mod confinement;
mod context;
mod data_dirs;
mod data_folder;
mod decide;
mod deliver;
mod disk;
mod drain;
mod failed_steps;
mod failure_details;
mod flags;
mod host;
mod id_claims;
mod journal;
mod launch;
mod layers;
mod log_answers;
mod logs;
mod ofrep;
mod options;
mod pipeline;
mod policy;
mod port_conflicts;
mod ports_in_use;
mod probe;
mod recover;
mod refusal;
mod reports;
mod secrets;
mod session;
mod session_error;
mod start;
mod steps;
mod tasks;
mod watch;

pub use self::{
    decide::UNHEALTHY_AFTER_FAILURES,
    host::Agent,
    options::{AgentError, AgentOptions, Timing},
    policy::{Policy, PolicyError},
};
