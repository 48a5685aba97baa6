//! The agent, which converges a target on its desired state and keeps instances running even when
//! no server is reachable. This crate does not depend on Raft, the HTTP handlers, or how desired
//! state is computed.
//!
//! - `options`: options of an agent
//! - `host`: the top level, with one session and a task for each deployment
//! - `drain`: lets an agent drain its own target
//! - `local_status`: answers `swell agent --status`
//! - `context`: the state that the session and the deployments share
//! - `data_folder`: the data directory's lock, the agent's identity, and the last desired state
//! - `session`, `session_error`: the connection to one server, and failover to another
//! - `reports`: the newest report on each deployment, and its confirmations
//! - `journal`: the durable state of one deployment
//! - `decide`: pure rules that derive the next step from desired, recorded and observed state
//! - `pipeline`: takes the steps of one deployment, one after the other
//! - `steps`, `start`, `recover`, `disk`: the effects of each step on the disk and on processes
//! - `failed_steps`: retries and reports failed steps
//! - `ballast`: reserved space that is freed when the disk is full
//! - `deliver`: fetches and unpacks a release
//! - `layers`: the unpacked layers of images
//! - `secrets`: fetches the secrets of a release, and stores them sealed
//! - `launch`: the command, environment and limits of an instance
//! - `policy`: what the operator allows services to do
//! - `confinement`: the user, directories and privileges of one instance
//! - `id_claims`: allocates user ids to deployments, across all agents of a machine
//! - `data_dirs`: the directories that a service keeps across releases
//! - `bound_data`: remembers those directories, and refuses to replace them with empty ones
//! - `layout`, `upgrade`: the paths of each deployment, and those that version 0.1.0 left
//! - `exclusive`: named users and fixed ports, which two environments cannot share
//! - `ports_in_use`: the ports of all instances on this target
//! - `port_conflicts`: finds the other program that holds a port
//! - `refusal`: the reason why an instance is not started
//! - `watch`: the task that probes a running instance and waits for its exit
//! - `probe`: runs one health probe
//! - `logs`, `log_answers`: read the output of services as lines, and send it to a server on
//!   request
//! - `tasks`: commands of a release that run once
//! - `flags`, `ofrep`: feature flags, and the port on which services read them
//! - `failure_details`: the details that are kept of a failure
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
//! | `flags` | the feature flags, and the port and the key with which services read them |
//! | `tasks/ID-ATTEMPT` | the release and the shim of a task, until the servers have its result |
//! | `ballast` | 1 MiB that is removed for a rollback on a full disk, and recreated before the next step once there is space |
//! | `archives/HEX` | compressed artifacts, from their first piece until they are unpacked and their rollout has ended |
//! | `cache/HEX` | the store of a regional cache |
//! | `layers/HEX-HEX` | layers of images, by their digest and their chain id |
//! | `current/NAME` | symlink to the directory of the active release |
//! | `pipelines/NAME/journal` | the deployment's instances and their roles |
//! | `pipelines/NAME/secrets` | sealed secrets of the releases that are running or desired |
//! | `pipelines/NAME/releases/HEX` | releases by the digest of their artifact |
//! | `pipelines/NAME/logs/SERVICE-RUN` | output of the last processes that exited |
//! | `pipelines/NAME/instances/SERVICE-RUN` | the directories of the shims |
//! | `stopped/NAME` | an empty marker for a deployment that has left, until the servers acknowledge that |
//!
//! Crash points, each placed just after the event that it names: `agent::desired_saved`,
//! `agent::fetched`, `agent::unpacked`, `agent::start_recorded`, `agent::started`,
//! `agent::failure_recorded`, `agent::switch_recorded`, `agent::linked`, `agent::leave_recorded`,
//! `agent::drain_recorded`, `agent::stop_asked`, `agent::cleared`, `agent::forgotten`,
//! `agent::removed`, `agent::left`, `agent::task_prepared`, `agent::task_committed`,
//! `agent::task_started`, `agent::task_ended`.

mod ballast;
mod bound_data;
mod confinement;
mod context;
mod data_dirs;
mod data_folder;
mod decide;
mod deliver;
mod disk;
mod disk_watch;
mod drain;
mod exclusive;
mod failed_steps;
mod failing_probes;
mod failure_details;
mod flags;
mod host;
mod id_claims;
mod journal;
mod launch;
mod layers;
mod layout;
mod local_status;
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
mod running;
mod secrets;
mod session;
mod session_error;
mod start;
mod steps;
mod tasks;
mod upgrade;
mod watch;

pub use self::{
    decide::UNHEALTHY_AFTER_FAILURES,
    host::Agent,
    options::{AgentError, AgentOptions, Timing},
    policy::{Policy, PolicyError},
};
