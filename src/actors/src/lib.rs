//! The actors of a server. They read state, let `rules` decide, and propose commands. An actor
//! keeps nothing that it could not read from state again. This crate must not depend on HTTP.
//!
//! - `node`, `leader`: the root of the supervision tree, and the part that runs only on the leader
//! - `controller`: the list of the leader's actors, and how each is started
//! - `reconcile`: the reconciler loop, and the context that the leader's actors share
//! - `supervision`: restarts, clocks and threads
//! - `pushes`, `sources`: turn pushes into builds, and read repositories for that
//! - `builds`: schedules and watches builds
//! - `rollouts`: moves rollouts forward, and looks after deployments between rollouts
//! - `fleet`: serves the sessions of agents, gateways and runners
//! - `history`: a day of each service's requests, CPU and memory, on every server's disk
//! - `mesh`: the connections between the actors of different servers
//! - `cluster`: the membership of servers, lost machines, certificates and notifications
//! - `housekeeping`: archives and deletes old data
//!
//! The supervision tree:
//!
//! ```text
//! Sessions                on every server: serves the connected agents, gateways and runners
//! Mesh                    on every server: sessions with other servers, and one addressable actor
//! History                 on every server: writes the history of services, and copies the others'
//! Node                    on every server
//! └─ Leader               only while this server leads and is in contact with the majority
//!    ├─ Scheduler         assigns queued builds to runners
//!    ├─ Membership        makes Raft's membership match state
//!    ├─ Chains            compares the servers' hash chains of events
//!    ├─ Archiver          archives old events and records, and merges segments
//!    ├─ Retention         deletes expired artifacts
//!    ├─ WaterMarks        records how full the content store is, and frees space
//!    ├─ Cleanup           cleans up after removed or renamed resources
//!    ├─ Sweep             deletes content that no record refers to
//!    ├─ Bundles           merges the bundles of hosted repositories
//!    ├─ FailingRequests   records which deployments fail their users' requests
//!    ├─ NewErrors         stores the errors that began with a rollout
//!    ├─ Watch             looks into failures that rise after a switch or a flag's change
//!    ├─ Calendar          advances freeze windows, queues scheduled tasks, assigns runs to targets
//!    ├─ Attachments       attaches the deployments that a restore found unchanged
//!    ├─ Instances         restarts, moves and heals instances outside rollouts
//!    ├─ Certificates      orders and renews the certificates of hosts
//!    ├─ Conditions        records what has been wrong for a while, and when it is over
//!    ├─ Notifier × n      delivers notifications to one receiver
//!    ├─ Pipeline × n      handles pushes
//!    ├─ Cron × n          requests the scheduled builds of a pipeline
//!    ├─ Trigger × n       checks a pipeline's remote repository for changes
//!    ├─ Statuses × n      sends a pipeline's commit statuses to its forge
//!    ├─ Build × n         watches an attempt, and gives it up if its runner is lost
//!    └─ Rollout × n       drives waves, gates, verdicts and rollback
//! ```

mod builds;
mod cluster;
mod controller;
mod fleet;
mod history;
mod housekeeping;
mod leader;
mod mesh;
mod node;
mod pushes;
mod reconcile;
mod rollouts;
mod sources;
mod supervision;

pub use fleet::sessions::Sessions;
pub use housekeeping::archiver::{ArchiveError, ArchiveSource, Archiver, Propose};
pub use node::{Handle, Options, start};
pub use sources::remotes::Remotes;
