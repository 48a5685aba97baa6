//! Limits concurrent requests by class, so that one kind of load cannot block another. For example,
//! a wave in which every agent downloads an artifact must not block a request for a rollback.

use std::{
    any::Any,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use axum::{body::Body, response::IntoResponse as _, response::Response};
use bytes::Bytes;
use hyper::{
    StatusCode, Version,
    body::{Frame, SizeHint},
    header::{CONNECTION, HeaderValue, RETRY_AFTER},
};
use parking_lot::Mutex;
use strum::VariantArray;
use tokio::sync::Semaphore;

use crate::problem::Problem;

/// The purpose of a request. Requests of one class never wait for those of another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, VariantArray)]
pub enum RequestClass {
    /// Changes that people and programs request, and health checks.
    Change,
    Read,
    /// Streams of events and logs.
    Watch,
    /// Sessions of agents.
    Agents,
    /// Sessions of gateways.
    Gateways,
    /// Sessions of runners.
    Runners,
    /// Downloads of artifacts and output.
    Content,
    /// Git pushes, git fetches and uploads, whose duration depends on their size.
    Transfer,
    /// Artifacts and logs that runners upload. A busy cluster has many of these at once.
    Results,
    /// Build caches. A build gives up on a cache that it cannot get within seconds.
    Caches,
    /// Image layers. All runners may fetch them at the same time, and for minutes.
    Layers,
    /// Secrets for services. A rollback needs them even if its artifact is already on the target.
    Secrets,
    /// Agents' work on volumes. A snapshot takes one request for each MiB, and several at once.
    Volumes,
    /// Joins and certificate renewals. After an outage, a whole fleet may request them at once.
    Certificates,
    /// Webhook deliveries and sign-ins, whose sender is known only after the body is read.
    Hook,
    /// Output of failed instances, which all targets of a wave may send at once.
    Output,
    /// Files of the dashboard, which anybody may ask for.
    Dashboard,
    /// Pushes that are stored, and whose senders follow the build and the rollout.
    Followers,
}

impl RequestClass {
    pub(crate) const COUNT: usize = Self::VARIANTS.len();

    /// All classes, in the order of their declaration.
    const ALL: [Self; Self::COUNT] = *Self::VARIANTS.as_array().expect("same length");

    /// Whether requests of this class wait for updates, which a server only gets while it is in
    /// contact with the majority.
    pub(crate) fn needs_majority(self) -> bool {
        matches!(
            self,
            RequestClass::Watch
                | RequestClass::Agents
                | RequestClass::Gateways
                | RequestClass::Runners
        )
    }

    /// Seconds after which a client should retry if the class is full. Clients add jitter.
    fn retry_after_s(self) -> u16 {
        match self {
            RequestClass::Change
            | RequestClass::Read
            | RequestClass::Secrets
            | RequestClass::Volumes
            | RequestClass::Certificates
            | RequestClass::Dashboard
            | RequestClass::Hook => 1,
            RequestClass::Agents
            | RequestClass::Gateways
            | RequestClass::Runners
            | RequestClass::Content
            | RequestClass::Output => 5,
            RequestClass::Watch
            | RequestClass::Transfer
            | RequestClass::Results
            | RequestClass::Caches
            | RequestClass::Followers
            | RequestClass::Layers => 10,
        }
    }

    /// The name for this class's requests in messages.
    pub(crate) fn name(self) -> &'static str {
        match self {
            RequestClass::Change => "changes",
            RequestClass::Read => "reads",
            RequestClass::Watch => "streams",
            RequestClass::Agents => "sessions of agents",
            RequestClass::Gateways => "sessions of gateways",
            RequestClass::Runners => "sessions of runners",
            RequestClass::Content => "downloads",
            RequestClass::Transfer => "uploads",
            RequestClass::Results => "uploads of runners",
            RequestClass::Caches => "transfers of caches",
            RequestClass::Layers => "downloads of layers",
            RequestClass::Secrets => "requests for secrets",
            RequestClass::Volumes => "transfers of snapshots",
            RequestClass::Certificates => "joins and renewals",
            RequestClass::Hook => "deliveries of forges and sign-ins",
            RequestClass::Output => "uploads of output",
            RequestClass::Dashboard => "requests for the dashboard",
            RequestClass::Followers => "followed pushes",
        }
    }

    /// The response to a request whose class is full.
    pub fn busy(self, version: Version) -> Response {
        let detail = format!("this server has reached its limit of concurrent {}", self.name());
        let hint = "retry after the time in `Retry-After`, or use another server";
        let mut response = Problem::new(StatusCode::SERVICE_UNAVAILABLE, "busy", detail, hint)
            .retryable()
            .into_response();
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(self.retry_after_s()));
        if version <= Version::HTTP_11 {
            // Close the connection, because others need its slot while this client waits.
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}

/// Limits on concurrent requests in each class, and on connections that wait for a request.
#[derive(Debug, Clone)]
pub struct Limits {
    /// Concurrent changes and health checks. Default: 512, so that a burst of proposals still goes
    /// into few log entries.
    pub changes: usize,
    /// Concurrent reads. Default: 256, which is fewer than the threads that read state, so a change
    /// always finds a free thread.
    pub reads: usize,
    /// Open streams of events and logs. Default: 4,096.
    pub watches: usize,
    /// Agent sessions. Default: 100,000, enough for a fleet of 50,000 that reconnects before its
    /// broken sessions are noticed. The machine's resources may allow fewer ([`Limits::within`]).
    pub agents: usize,
    /// Gateway sessions. Default: 1,088. That is more gateways than a server serves, so a refused
    /// gateway can be told the reason.
    pub gateways: usize,
    /// Runner sessions. Default: 1,024.
    pub runners: usize,
    /// Concurrent downloads. Default: 128, which saturate a 10 Gbit/s link, while at 1 Gbit/s each
    /// piece still arrives within its timeout.
    pub contents: usize,
    /// Concurrent uploads and git transfers. Default: 128.
    pub transfers: usize,
    /// Concurrent joins and renewals. Default: 32.
    pub certificates: usize,
    /// Concurrent uploads of output. Default: 8, enough to store a few thousand per second.
    pub outputs: usize,
    /// Connections without a request in progress, both new and idle. Default: 2,048. Beyond this
    /// limit the oldest is closed.
    pub waiting: usize,
}

/// The resources of a machine that are available for connections.
#[derive(Debug, Clone, Copy)]
pub struct Machine {
    /// The limit on open files, minus those reserved for purposes other than connections.
    pub descriptors: usize,
    /// The machine's total memory, in bytes.
    pub memory: u64,
}

/// Concurrent webhook deliveries. Their file descriptors come from the server's reserve for other
/// files.
const HOOKS: usize = 128;

/// Concurrent transfers of results, caches and layers, and agents' requests for secrets. Their file
/// descriptors also come from that reserve.
const RESULTS: usize = 64;
const CACHES: usize = 64;
const LAYERS: usize = 32;
const SECRETS: usize = 64;

/// Concurrent requests of agents about volumes. Each may hold an object of 4 MiB in memory.
const VOLUMES: usize = 64;

/// Requests for files of the dashboard, which are answered from memory.
const DASHBOARD_FILES: usize = 256;

/// Pushes that are followed at once. Each reads its builds or rollouts twice a second.
const FOLLOWERS: usize = 32;

/// Half of a fleet of 50,000, plus a margin. A server has this many agents when one of three
/// servers is lost.
const AGENTS_WANTED: usize = 25_600;

/// Memory budget for an agent's session, including the kernel's memory for the connection, in
/// bytes. It is generous: 13 KiB were measured, not including the kernel's part.
const AGENT_BYTES: u64 = 32 << 10;

/// Divisor for the share of memory that agent sessions may use: one quarter.
const AGENTS_MEMORY_PART: u64 = 4;

impl Default for Limits {
    fn default() -> Self {
        Self {
            changes: 512,
            reads: 256,
            watches: 4096,
            agents: 100_000,
            gateways: 1088,
            runners: 1024,
            contents: 128,
            transfers: 128,
            certificates: 32,
            outputs: 8,
            waiting: 2048,
        }
    }
}

impl Limits {
    /// Returns the limits reduced to fit `machine`.
    ///
    /// The limit on agents is reduced first, because another server can take them. If that leaves
    /// room for fewer than [`AGENTS_WANTED`], most other limits are reduced too, but never the
    /// limit on changes. For example, agents get 17,008 of 20,000 file descriptors.
    #[must_use]
    pub fn within(self, machine: Machine) -> Self {
        let by_memory = usize::try_from(machine.memory / AGENTS_MEMORY_PART / AGENT_BYTES)
            .unwrap_or(usize::MAX);
        let most = self.agents.min(by_memory);
        let with_agents = |limits: Self| {
            let others = limits.descriptors() - limits.agents;
            Self { agents: most.min(machine.descriptors.saturating_sub(others)), ..limits }
        };
        let limits = with_agents(self.clone());
        if limits.agents >= most.min(AGENTS_WANTED) {
            return limits;
        }

        let reads = self.reads.min(128);
        let watches = self.watches.min(128);
        let gateways = self.gateways.min(32);
        let contents = self.contents.min(64);
        let transfers = self.transfers.min(64);
        let waiting = self.waiting.min(320);
        with_agents(Self {
            reads,
            watches,
            gateways,
            runners: self.runners.min(32),
            contents,
            transfers,
            waiting,
            ..self
        })
    }

    /// Maximum number of file descriptors in use under these limits.
    fn descriptors(&self) -> usize {
        let Self {
            changes,
            reads,
            watches,
            agents,
            gateways,
            runners,
            contents,
            transfers,
            certificates,
            outputs,
            waiting,
        } = self;

        // A download or transfer has a file open in addition to its connection.
        changes
            + reads
            + watches
            + agents
            + gateways
            + runners
            + certificates
            + 2 * (contents + transfers + outputs)
            + waiting
    }

    /// The number of slots in `class`.
    pub(crate) fn of(&self, class: RequestClass) -> usize {
        match class {
            RequestClass::Change => self.changes,
            RequestClass::Read => self.reads,
            RequestClass::Watch => self.watches,
            RequestClass::Agents => self.agents,
            RequestClass::Gateways => self.gateways,
            RequestClass::Runners => self.runners,
            RequestClass::Content => self.contents,
            RequestClass::Transfer => self.transfers,
            RequestClass::Results => RESULTS,
            RequestClass::Caches => CACHES,
            RequestClass::Layers => LAYERS,
            RequestClass::Secrets => SECRETS,
            RequestClass::Volumes => VOLUMES,
            RequestClass::Certificates => self.certificates,
            RequestClass::Hook => HOOKS,
            RequestClass::Output => self.outputs,
            RequestClass::Dashboard => DASHBOARD_FILES,
            RequestClass::Followers => FOLLOWERS,
        }
    }
}

/// One request's slot in its class. The slot is freed when the last clone is dropped.
#[derive(Debug, Clone)]
pub struct Slot(Arc<Mutex<Option<Box<dyn Any + Send>>>>);

impl Slot {
    fn holding(held: impl Any + Send) -> Self {
        Self(Arc::new(Mutex::new(Some(Box::new(held)))))
    }

    /// Attaches `held` to the slot, so that both are released together.
    pub fn with(self, held: impl Any + Send) -> Self {
        Self::holding((self, held))
    }

    /// Frees the slot in all clones, for a request that goes on in another class.
    pub fn release(&self) {
        self.0.lock().take();
    }
}

/// The slots of all classes.
#[derive(Debug)]
pub struct RequestSlots([Arc<Semaphore>; RequestClass::COUNT]);

impl RequestSlots {
    /// Creates the slots, all of them free.
    pub fn new(limits: &Limits) -> Self {
        Self(RequestClass::ALL.map(|class| Arc::new(Semaphore::new(limits.of(class)))))
    }

    /// The semaphore that counts the slots of `class`.
    pub fn places(&self, class: RequestClass) -> Arc<Semaphore> {
        Arc::clone(&self.0[class as usize])
    }

    /// Takes a slot for a request. Returns `None` if all are taken.
    pub fn enter(&self, class: RequestClass) -> Option<Slot> {
        let permit = Arc::clone(&self.0[class as usize]).try_acquire_owned().ok()?;
        Some(Slot::holding(permit))
    }
}

/// Keeps `held` alive until the body of `response` has been sent or dropped.
pub fn hold<T: Send + Unpin + 'static>(response: Response, held: T) -> Response {
    response.map(|body| Body::new(HeldBody { body, _held: held }))
}

struct HeldBody<T> {
    body: Body,
    _held: T,
}

impl<T: Unpin> hyper::body::Body for HeldBody<T> {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agents_give_way_where_descriptors_are_few() {
        let limits = Limits::default();
        let machine = |open_files: usize, gibibytes: u64| Machine {
            descriptors: open_files - 1536,
            memory: gibibytes << 30,
        };
        assert_eq!(limits.clone().within(machine(1 << 20, 64)).descriptors(), limits.descriptors());

        let usual = limits.clone().within(machine(1 << 16, 64));
        assert_eq!(
            (usual.descriptors(), usual.gateways),
            ((1 << 16) - 1536, limits.gateways),
            "only agents are fewer"
        );

        let few = limits.clone().within(machine(20_000, 64));
        assert_eq!(few.descriptors(), 20_000 - 1536);
        assert!(few.agents >= 17_000, "a third of a large fleet still fits: {few:?}");
        assert_eq!(few.changes, limits.changes, "changes never give way");
        assert!(
            [few.reads, few.watches, few.gateways, few.contents, few.transfers, few.waiting]
                .iter()
                .all(|limit| *limit >= 32)
        );

        // Clients keep connections open between requests. If one is closed just as it is reused,
        // that request fails.
        assert!(few.waiting > 256, "{few:?}");
        assert_eq!(limits.within(Machine { descriptors: 0, memory: 64 << 30 }).agents, 0);
    }

    #[test]
    fn server_takes_the_agents_of_a_lost_one_of_three_unless_memory_is_scarce() {
        let agents = |gibibytes: u64| {
            Limits::default()
                .within(Machine { descriptors: 500_000, memory: gibibytes << 30 })
                .agents
        };
        assert!(agents(4) > 50_000 / 2 * 5 / 4, "{}", agents(4));
        assert_eq!(agents(1), 8192);
    }

    #[test]
    fn each_class_has_places_of_its_own() {
        let limits = Limits::default();
        let slots = RequestSlots::new(&limits);
        let mut entered = Vec::new();
        for class in RequestClass::ALL {
            let before = entered.len();
            entered.extend(std::iter::from_fn(|| slots.enter(class)));
            assert_eq!(entered.len() - before, limits.of(class), "{class:?}");
        }
    }

    #[test]
    fn full_class_leaves_the_others_their_capacity() {
        let slots = RequestSlots::new(&Limits { contents: 1, ..Limits::default() });
        let slot = slots.enter(RequestClass::Content);
        assert!(
            slot.is_some()
                && slots.enter(RequestClass::Content).is_none()
                && slots.enter(RequestClass::Transfer).is_some()
        );
        drop(slot);
        assert!(slots.enter(RequestClass::Content).is_some());
    }
}
