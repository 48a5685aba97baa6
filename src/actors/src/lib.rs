//! The actors of a server. They read state, let `model` decide, and propose commands. An actor
//! keeps nothing that it could not read from state again, and must not know of HTTP.
//!
//! - `node`, `leader`: the root of the supervision tree, and the part that runs only on the leader
//! - `supervision`: the reconciler loop, restarts and clocks that all actors share
//! - `pushes`: turns pushes into builds
//! - `builds`: schedules and watches builds, and serves the sessions of runners
//! - `rollouts`: moves rollouts forward, and looks after deployments between rollouts
//! - `fleet`: serves the sessions of agents and gateways, and renews certificates
//! - `cluster`: the membership of servers, their connections, and notifications
//! - `housekeeping`: archives and deletes old data
//!
//! The supervision tree:
//!
//! ```text
//! Sessions                   on every server: tasks that serve the agents, gateways and runners connected to it
//! Mesh                       on every server: its sessions with the others, and the one actor that they can address
//! Node                       on every server
//! └─ Leader                  only while this server leads, and is in touch with the majority
//!    ├─ Scheduler            assigns queued builds to runners
//!    ├─ Membership           makes the members of Raft follow state
//!    ├─ Chains               compares the servers' chains of events
//!    ├─ Archiver             seals old events and records, merges segments of the archive
//!    ├─ Retention            deletes artifacts that have expired
//!    ├─ WaterMarks           records how full the content store is, and makes room
//!    ├─ Cleanup              deletes or moves what a removed or renamed resource left
//!    ├─ Sweep                deletes content that no record names
//!    ├─ Bundles              merges the bundles of hosted repositories
//!    ├─ FailingRequests      records which deployments fail their users' requests
//!    ├─ Calendar             moves freeze windows on, queues scheduled tasks, and gives runs their targets
//!    ├─ Instances            moves the instances of lost targets, and has unhealthy ones replaced
//!    ├─ Certificates         orders and renews the certificates of hosts
//!    ├─ Notifier × n         delivers notifications to one receiver
//!    ├─ Pipeline × n         pushes to look at, targets that missed a rollout, the end of a warm time
//!    ├─ Cron × n             requests the scheduled builds of a pipeline
//!    ├─ Trigger × n          compares a pipeline with its repository elsewhere
//!    ├─ Statuses × n         sends a pipeline's commit statuses to its forge
//!    ├─ Build × n            watches an attempt, gives it up when its runner is lost
//!    └─ Rollout × n          waves, gates, verdicts, rollback
//! ```

mod builds;
mod cluster;
mod fleet;
mod housekeeping;
mod leader;
mod node;
mod pushes;
mod rollouts;
mod supervision;

pub use fleet::sessions::Sessions;
pub use housekeeping::archiver::{ArchiveError, ArchiveSource, Archiver, Propose};
pub use node::{Handle, Options, start};
pub use pushes::remotes::Remotes;
