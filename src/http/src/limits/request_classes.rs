//! Limits of requests by what they are for, so that no kind of load keeps another one out: a wave
//! in which every agent fetches must not keep a rollback from being asked for. Knows nothing of
//! single endpoints.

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
use tokio::sync::Semaphore;

use crate::problem::Problem;

/// What a request is for. Requests of one class wait for nothing of another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestClass {
    /// Changes that people and programs ask for, and health.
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
    /// Bytes of artifacts and of output.
    Content,
    /// Pushes, uploads and fetches of git, which take as long as they are large.
    Transfer,
    /// Artifacts and logs that runners upload, of which a busy cluster has many at once.
    Results,
    /// Caches of builds, which give up on them within seconds.
    Caches,
    /// Layers of images, which every runner may fetch at once, and for minutes.
    Layers,
    /// Secrets of services. A rollback needs them also where its artifact is on the target.
    Secrets,
    /// Joins and renewals, which a whole fleet may ask for at once after an outage.
    Certificates,
    /// Deliveries of forges and sign-ins, whose senders are known only once the body is read.
    Hook,
    /// Output of failed instances, which all targets of a wave may send at once.
    Output,
    /// Files of the dashboard, which anybody may ask for.
    Dashboard,
}

impl RequestClass {
    pub(crate) const COUNT: usize = RequestClass::Dashboard as usize + 1;

    /// In the order of their declaration.
    const ALL: [Self; Self::COUNT] = [
        Self::Change,
        Self::Read,
        Self::Watch,
        Self::Agents,
        Self::Gateways,
        Self::Runners,
        Self::Content,
        Self::Transfer,
        Self::Results,
        Self::Caches,
        Self::Layers,
        Self::Secrets,
        Self::Certificates,
        Self::Hook,
        Self::Output,
        Self::Dashboard,
    ];

    /// Whether its requests wait for news, which a server has only while it is in touch with the
    /// majority.
    pub(crate) fn needs_majority(self) -> bool {
        matches!(
            self,
            RequestClass::Watch
                | RequestClass::Agents
                | RequestClass::Gateways
                | RequestClass::Runners
        )
    }

    /// When a client that finds the class full should come back, in seconds. Clients add jitter.
    fn retry_after_s(self) -> u16 {
        match self {
            RequestClass::Change
            | RequestClass::Read
            | RequestClass::Secrets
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
            | RequestClass::Layers => 10,
        }
    }

    /// The requests of the class, as messages call them.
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
            RequestClass::Certificates => "joins and renewals",
            RequestClass::Hook => "deliveries of forges and sign-ins",
            RequestClass::Output => "uploads of output",
            RequestClass::Dashboard => "requests for the dashboard",
        }
    }

    /// The answer to a request for which there is no room.
    pub fn busy(self, version: Version) -> Response {
        let detail = format!("this server serves as many {} as it can", self.name());
        let hint = "retry after the time in `Retry-After`, or use another server";
        let mut response = Problem::new(StatusCode::SERVICE_UNAVAILABLE, "busy", detail, hint)
            .retryable()
            .into_response();
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(self.retry_after_s()));
        if version <= Version::HTTP_11 {
            // Its place is needed for others while it waits.
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}

/// How many requests of each class are under way at once, and how many connections wait for one.
#[derive(Debug, Clone)]
pub struct Limits {
    /// Changes under way, and questions for health; 512, so that bursts of proposals still go into
    /// few log entries.
    pub changes: usize,
    /// 256 by default: fewer than there are threads that read state, so that a change finds one.
    pub reads: usize,
    /// Streams of events and logs that are open; 4,096.
    pub watches: usize,
    /// Sessions of agents; 100,000: a fleet of 50,000 that comes back before its broken sessions
    /// are noticed. What the machine has may allow fewer ([`Limits::within`]).
    pub agents: usize,
    /// Sessions of gateways; 1,088, more than are served at once, so that one that is refused hears
    /// why.
    pub gateways: usize,
    /// Sessions of runners; 1,024.
    pub runners: usize,
    /// 128: they fill a link of 10 Gbit/s, and at 1 Gbit/s each piece still arrives within its
    /// time-out.
    pub contents: usize,
    /// Uploads and fetches of git under way; 128.
    pub transfers: usize,
    /// Joins and renewals under way; 32.
    pub certificates: usize,
    /// Uploads of output under way; 8, which store some thousand a second.
    pub outputs: usize,
    /// Connections without a request under way: those that have said nothing yet, and idle ones.
    /// 2,048; beyond it the oldest is closed.
    pub waiting: usize,
}

/// What a machine has for connections.
#[derive(Debug, Clone, Copy)]
pub struct Machine {
    /// Files that may be open, without those that connections do not need.
    pub descriptors: usize,
    /// All of its memory, in bytes.
    pub memory: u64,
}

/// Deliveries of forges under way. Their descriptors are among those that a server keeps for other
/// files.
const HOOKS: usize = 128;

/// Transfers of results, caches and layers under way, and requests of agents for secrets. Their
/// descriptors are among those too.
const RESULTS: usize = 64;
const CACHES: usize = 64;
const LAYERS: usize = 32;
const SECRETS: usize = 64;

/// Requests for files of the dashboard, which are answered from memory.
const DASHBOARD_FILES: usize = 256;

/// Half of a fleet of 50,000: what a server has when one of three is lost, and some more.
const AGENTS_WANTED: usize = 25_600;

/// Memory of an agent's session, with what the kernel keeps for its connection, in bytes. Generous:
/// 13 KiB were measured, without what the kernel keeps.
const AGENT_BYTES: u64 = 32 << 10;

/// Sessions of agents may take this part of the memory: a quarter.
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
    /// Limits that `machine` can hold. Agents give way first, because another server may take them,
    /// until there is only room for [`AGENTS_WANTED`]; then everything else but changes: of 20,000
    /// descriptors agents have 17,008.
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
        let (reads, watches, gateways) =
            (self.reads.min(128), self.watches.min(128), self.gateways.min(32));
        let (contents, transfers, waiting) =
            (self.contents.min(64), self.transfers.min(64), self.waiting.min(320));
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

    /// What is open at the most.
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
        // A content's or transfer's file is open beside its connection.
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

    /// The number of places in `class`.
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
            RequestClass::Certificates => self.certificates,
            RequestClass::Hook => HOOKS,
            RequestClass::Output => self.outputs,
            RequestClass::Dashboard => DASHBOARD_FILES,
        }
    }
}

/// The place of one request in its class; free when the last clone is dropped.
#[derive(Debug, Clone)]
pub struct Slot(#[expect(dead_code, reason = "held, not read")] Arc<dyn Any + Send + Sync>);

impl Slot {
    /// The same place, with which `held` is kept.
    pub fn with(self, held: impl Any + Send + Sync) -> Self {
        Self(Arc::new((self, held)))
    }
}

/// The places of all classes.
#[derive(Debug)]
pub struct RequestSlots([Arc<Semaphore>; RequestClass::COUNT]);

impl RequestSlots {
    /// All places are free.
    pub fn new(limits: &Limits) -> Self {
        Self(RequestClass::ALL.map(|class| Arc::new(Semaphore::new(limits.of(class)))))
    }

    /// The places of `class`.
    pub fn places(&self, class: RequestClass) -> Arc<Semaphore> {
        Arc::clone(&self.0[class as usize])
    }

    /// A place for a request; `None` when all are taken.
    pub fn enter(&self, class: RequestClass) -> Option<Slot> {
        let permit = Arc::clone(&self.0[class as usize]).try_acquire_owned().ok()?;
        Some(Slot(Arc::new(permit)))
    }
}

/// Keeps `held` until the body of `response` was handed over, or nobody wants it any more.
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
        // Clients keep their connections between requests, and one that is closed just then costs
        // them a request.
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
