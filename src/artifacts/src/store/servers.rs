//! The content store's view of the cluster's servers: their reports, their unfinished uploads, and
//! the hand-over when one leaves. The replicated store and the S3 store both use it.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::{sync::watch, time::sleep};

use super::{
    ByteStream, ContentStore as _, Embedded, Level, Result, ServerUsage, StoreError, Stored,
    UploadId, Usage,
    protocol::{self, Part, Request, UPLOAD_OFFSET, ask},
};
use swell_peers::{Channel, Method, Peers};
use swell_values::digest::Digest;
use swell_wire::content::{Candidate, Placement, Reach};

/// Interval at which the servers are polled for reports and pending work is checked.
pub(super) const TICK: Duration = Duration::from_millis(500);
/// How long a server must be unreachable before its replicas are recreated elsewhere. This is
/// longer than a reboot.
const LOST_AFTER: Duration = Duration::from_secs(600);
/// Time for which a server counts as leaving after it was last asked to hand over.
const LEAVING_FOR: Duration = Duration::from_secs(600);
/// How long one request waits for the hand-over to finish.
const HAND_OVER_WAIT: Duration = Duration::from_secs(5);

const REPORT: Request<(), Report> =
    Method::new("content/report", Channel::Calls).timeout(Duration::from_secs(3));
const HAND_OVER: Request<(), ()> =
    Method::new("content/hand-over", Channel::Calls).timeout(HAND_OVER_WAIT.saturating_mul(2));

/// Returns the ids of the servers that vote, as this server knows them now.
pub type Voters = Box<dyn Fn() -> BTreeSet<u64> + Send + Sync>;

/// Responses from servers, in order of arrival.
pub(super) type Answers<A> = FuturesUnordered<BoxFuture<'static, (u64, Result<A, String>)>>;

#[derive(Clone, Serialize, Deserialize)]
struct Report {
    content: ServerUsage,
    incarnation: u64,
}

/// The outcome of the last attempt to get a server's report.
enum Contact {
    Answered(Report),
    SilentSince(Instant),
}

/// The state of the servers for which a count of missing replicas is valid.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Topology {
    pub placement: Placement,
    pub is_leaving: bool,
    /// The incarnation of each answering server's disk.
    incarnations: Vec<u64>,
}

/// The work that is left for this server's disk.
#[derive(Default)]
pub(super) struct Backlog {
    /// The result of the last count. [`Servers::missing_replicas`] decides whether it is still
    /// valid.
    pub missing_replicas: Option<u64>,
    /// The state of the servers when the last count began. `None` with a bucket, where the count
    /// does not depend on the servers.
    pub counted_for: Option<Topology>,
    /// Number of objects that have no quorum without this server. `None` from the request to hand
    /// over until they are counted.
    pub last_copies: Option<u64>,
    leaving_until: Option<Instant>,
}

/// This server's disk, and the other servers.
pub(super) struct Servers {
    pub disk: Embedded,
    pub peers: Peers,
    pub voters: Voters,
    pub backlog: watch::Sender<Backlog>,
    /// As in [`ServerUsage::store`].
    store: String,
    contacts: Mutex<BTreeMap<u64, Contact>>,
}

impl Servers {
    /// Creates this server's view, and starts answering requests from the other servers.
    pub fn new(disk: Embedded, peers: Peers, voters: Voters, store: String) -> Arc<Self> {
        protocol::answer_reads(&peers, &disk);
        let servers = Arc::new(Self {
            disk,
            peers,
            voters,
            store,
            backlog: watch::Sender::default(),
            contacts: Mutex::default(),
        });

        let reporting = Arc::clone(&servers);
        let leaving = Arc::clone(&servers);
        servers.peers.answer(&REPORT, move |_, ()| Arc::clone(&reporting).report());
        servers.peers.answer(&HAND_OVER, move |_, ()| Arc::clone(&leaving).leave());
        servers
    }

    fn contacts(&self) -> MutexGuard<'_, BTreeMap<u64, Contact>> {
        self.contacts.lock()
    }

    fn reports(&self) -> BTreeMap<u64, Report> {
        let answered = |(server, contact): (&u64, &Contact)| match contact {
            Contact::Answered(report) => Some((*server, report.clone())),
            Contact::SilentSince(_) => None,
        };
        self.contacts().iter().filter_map(answered).collect()
    }

    async fn report(self: Arc<Self>) -> Result<Report, String> {
        let usage = self.usage().await.map_err(|error| error.to_string())?;
        Ok(Report {
            content: ServerUsage { store: self.store.clone(), usage },
            incarnation: self.disk.incarnation(),
        })
    }

    /// Polls all servers for their reports, until it is dropped.
    pub async fn watch(self: &Arc<Self>) -> Infallible {
        loop {
            let id = self.peers.id();
            let others = self.peers.others();
            self.contacts().retain(|server, _| *server == id || others.contains(server));
            let mut reports = self.ask_each(others, &REPORT, ());
            reports.push(Arc::clone(self).report().map(move |report| (id, report)).boxed());
            while let Some((server, report)) = reports.next().await {
                self.record(server, report.ok());
            }
            sleep(TICK).await;
        }
    }

    fn record(&self, server: u64, report: Option<Report>) {
        let mut contacts = self.contacts();
        let contact = match (report, contacts.remove(&server)) {
            (Some(report), before) => {
                let is_known = matches!(before, Some(Contact::Answered(before)) if before.content.store == report.content.store);
                if report.content.store != self.store && !is_known {
                    tracing::error!(server, theirs = %report.content.store, ours = %self.store, "servers disagree about the content store");
                }
                Contact::Answered(report)
            }
            (None, Some(silent @ Contact::SilentSince(_))) => silent,
            (None, _) => Contact::SilentSince(Instant::now()),
        };
        contacts.insert(server, contact);
    }

    /// Sends the same request to each of `servers`.
    pub fn ask_each<Q, A>(
        &self,
        servers: Vec<u64>,
        method: &'static Request<Q, A>,
        request: Q,
    ) -> Answers<A>
    where
        Q: Serialize + Clone + Send + Sync + 'static,
        A: DeserializeOwned + Send + 'static,
    {
        let ask_one = |server: u64| {
            let peers = self.peers.clone();
            let request = request.clone();
            async move { (server, ask(&peers, server, method, &request).await) }.boxed()
        };
        servers.into_iter().map(ask_one).collect()
    }

    /// The other servers, except those that did not answer the last poll.
    pub fn answering(&self) -> Vec<u64> {
        let mut others = self.peers.others();
        let contacts = self.contacts();
        others.retain(|server| !matches!(contacts.get(server), Some(Contact::SilentSince(_))));
        others
    }

    /// The servers that keep replicas. If this server is leaving, it excludes itself unless it is
    /// the last voter.
    pub fn placement(&self) -> Placement {
        self.placement_of(!self.is_leaving())
    }

    /// How full the cluster's store is. A server that is leaving still counts: its removal may be
    /// refused.
    pub fn level(&self) -> Option<Level> {
        self.placement_of(true).level()
    }

    fn placement_of(&self, with_this_server: bool) -> Placement {
        let id = self.peers.id();
        let voters = (self.voters)();
        let mut members = self.peers.others();
        if with_this_server || voters.iter().all(|voter| *voter == id) {
            members.push(id);
        }

        let contacts = self.contacts();
        let candidate = |server| {
            let (reach, level) = match contacts.get(&server) {
                Some(Contact::Answered(Report { content, .. })) if content.store == self.store => {
                    (Reach::Answering, content.usage.level)
                }
                Some(Contact::SilentSince(since)) if since.elapsed() < LOST_AFTER => {
                    (Reach::Silent, Level::Normal)
                }
                Some(_) => (Reach::Lost, Level::Normal),
                None => (Reach::Silent, Level::Normal),
            };
            Candidate { server, is_voter: voters.contains(&server), level, reach }
        };
        Placement::new(members.into_iter().map(candidate).collect())
    }

    pub fn topology(&self) -> Topology {
        let incarnations = self.reports().values().map(|report| report.incarnation).collect();
        let is_leaving = self.is_leaving();
        Topology { placement: self.placement_of(!is_leaving), is_leaving, incarnations }
    }

    /// The value for [`Usage::missing_replicas`]. Operators remove a server when they see zero, so
    /// a zero is reported only while the servers are unchanged since the count. Any other number is
    /// reported until the next count, so that a flapping server cannot hide it.
    pub fn missing_replicas(&self) -> Option<u64> {
        let topology = self.topology();
        let backlog = self.backlog.borrow();
        let is_current =
            backlog.counted_for.as_ref().is_none_or(|counted_for| *counted_for == topology);
        backlog.missing_replicas.filter(|missing_replicas| *missing_replicas > 0 || is_current)
    }

    pub fn usage_by_server(&self) -> BTreeMap<u64, ServerUsage> {
        self.reports().into_iter().map(|(server, report)| (server, report.content)).collect()
    }

    pub async fn usage(&self) -> Result<Usage> {
        let usage = self.disk.usage().await?;
        Ok(Usage { missing_replicas: self.missing_replicas(), ..usage })
    }

    /// Fails while at least half of the voters use a different store. Those voters would not find
    /// the objects that this server stores.
    pub fn check_agreement(&self) -> Result<()> {
        let voters = (self.voters)();
        let mut dissent = self.usage_by_server();
        dissent.retain(|server, content| voters.contains(server) && content.store != self.store);
        match dissent.first_key_value() {
            Some((server, ServerUsage { store, .. })) if 2 * dissent.len() >= voters.len() => {
                let cause = format!(
                    "this server uses {} and server {server} uses {store}; give all the same `[content.s3]`",
                    self.store
                );
                Err(StoreError::unavailable("use the content store", cause))
            }
            _ => Ok(()),
        }
    }

    /// Finds the server that has the most bytes of an upload. Returns the byte count and the
    /// server's id.
    pub async fn longest_upload(&self, upload: &UploadId) -> Result<(u64, u64)> {
        let mut longest = (self.disk.upload_offset(upload.clone()).await?, self.peers.id());
        let mut answers = self.ask_each(self.answering(), &UPLOAD_OFFSET, upload.to_string());
        while let Some((server, bytes)) = answers.next().await {
            longest = longest.max((bytes.unwrap_or(0), server));
        }
        Ok(longest)
    }

    /// Finishes an upload on this disk. If the upload began on another server, fetches the first
    /// `offset` bytes from there.
    pub async fn receive(
        &self,
        upload: UploadId,
        offset: u64,
        rest: ByteStream,
        digest: Digest,
    ) -> Result<Stored> {
        self.check_agreement()?;
        if offset == 0 || self.disk.upload_offset(upload.clone()).await? >= offset {
            return self.disk.put_resumable(upload, offset, rest, digest).await;
        }
        let (have, server) = self.longest_upload(&upload).await?;
        if have < offset {
            return Err(StoreError::Offset { upload, have, given: offset });
        }
        let part = Part { digest, upload: Some(upload.to_string()), range: 0..offset };
        let whole = protocol::read_from(&self.peers, server, part).await?.chain(rest).boxed();
        self.disk.put_resumable(upload, 0, whole, digest).await
    }

    pub fn is_leaving(&self) -> bool {
        self.backlog.borrow().leaving_until.is_some_and(|until| Instant::now() < until)
    }

    /// Carries out [`super::ContentStore::hand_over`].
    pub async fn hand_over(self: &Arc<Self>, server: u64) -> Result<()> {
        let handed = if server == self.peers.id() {
            Arc::clone(self).leave().await
        } else if self.peers.call(server, &REPORT, &()).await.is_ok() {
            ask(&self.peers, server, &HAND_OVER, &()).await
        } else {
            Ok(())
        };
        handed.map_err(|cause| StoreError::unavailable("hand over content", cause))
    }

    async fn leave(self: Arc<Self>) -> Result<(), String> {
        let was_leaving = self.is_leaving();
        self.backlog.send_modify(|backlog| {
            backlog.leaving_until = Some(Instant::now() + LEAVING_FOR);
            if !was_leaving {
                backlog.last_copies = None;
            }
        });

        let mut backlog = self.backlog.subscribe();
        drop(
            tokio::time::timeout(
                HAND_OVER_WAIT,
                backlog.wait_for(|backlog| backlog.last_copies == Some(0)),
            )
            .await,
        );

        let last_copies = backlog.borrow().last_copies;
        match last_copies {
            Some(0) => Ok(()),
            Some(count) => Err(format!(
                "{count} objects have too few copies on other servers; copying continues as long as those servers have space"
            )),
            None => Err("its objects are still being compared with the other copies".to_owned()),
        }
    }
}
