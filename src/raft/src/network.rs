//! The sending side of openraft's network, over the peer port. The handlers are in `replica` and
//! `elections`.

use std::{
    collections::BTreeSet,
    io,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use futures::{
    Stream, StreamExt as _, TryFutureExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use openraft::{
    BasicNode, OptionalSend, RaftNetworkFactory, RaftNetworkV2,
    alias::WatchReceiverOf,
    async_runtime::watch::WatchReceiver as _,
    errors::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::RPCOption,
    raft::{
        AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendError,
        StreamAppendResult, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
        VoteResponse,
    },
};
use parking_lot::Mutex;
use swell_peers::Peers;
use swell_storage::checkpoint::SnapshotDir;
use tokio::{
    sync::{mpsc, watch},
    time::Instant,
};

use crate::{
    appends::Appends,
    consensus::since_majority,
    format::{entry_record, id_of, id_record, vote_of},
    messages::{
        APPEND, Append, Appended, Candidacy, Replication, SNAPSHOT, SnapshotOffer, TRANSFER,
        Transfer, VOTE, frame, frames,
    },
    snapshot_files,
    types::{LogId, Metrics, Snapshot, Types, Vote},
};

/// Maximum number of unanswered appends to one follower. Entries that arrive while the limit is
/// reached are sent together in the next append.
const APPENDS_IN_FLIGHT_MAX: usize = 4;
/// Timeout for a follower's answer to an append.
const APPEND_TIMEOUT: Duration = Duration::from_secs(20);
/// Number of election timeouts without an answer from a majority, after which a leader tells its
/// followers that it has no majority.
const MAJORITY_TIMEOUTS: u32 = 4;
/// Pause after a server could not store a snapshot, for example because its disk is full.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(2);

type Request = AppendEntriesRequest<Types>;
type Responses<'s> = BoxStream<'s, Result<StreamAppendResult<Types>, RPCError<Types>>>;

/// The factory of links to all other servers. Cheap to clone.
#[derive(Clone)]
pub struct Network {
    peers: Option<Peers>,
    election_timeout: Duration,
    /// The index after the last entry that was appended to this server's log.
    log_end: watch::Sender<u64>,
    /// Set once openraft runs.
    pub metrics: Arc<OnceLock<WatchReceiverOf<Types, Metrics>>>,
    /// Servers whose failure was logged, and that have not answered since.
    failing: Arc<Mutex<BTreeSet<u64>>>,
    /// Log index of the last local snapshot that was found damaged.
    pub damaged_snapshot: watch::Sender<Option<u64>>,
}

impl Network {
    pub fn new(
        peers: Option<Peers>,
        election_timeout: Duration,
        log_end: watch::Sender<u64>,
    ) -> Self {
        Self {
            peers,
            election_timeout,
            log_end,
            metrics: Arc::default(),
            failing: Arc::default(),
            damaged_snapshot: watch::Sender::new(None),
        }
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Link;

    async fn new_client(&mut self, to: u64, _: &BasicNode) -> Link {
        Link { network: self.clone(), to, made: Instant::now(), verified: None }
    }
}

/// The link to one other server. A leader creates new links when it is elected.
pub struct Link {
    network: Network,
    to: u64,
    made: Instant,
    /// Log index of the local snapshot that was verified after the other server refused it.
    /// Verification reads all files, so it is done only once for each snapshot.
    verified: Option<u64>,
}

impl Link {
    fn peers(&self) -> io::Result<&Peers> {
        self.network
            .peers
            .as_ref()
            .ok_or_else(|| io::Error::other("this node runs without a network"))
    }

    fn metrics<T>(&self, read: impl FnOnce(&Metrics) -> Option<T>) -> Option<T> {
        read(&self.network.metrics.get()?.borrow_watched())
    }

    /// Logs the first failure and the first success after it, and converts an error to openraft's
    /// type.
    fn noted<T>(&self, result: io::Result<T>) -> Result<T, Unreachable<Types>> {
        let mut failing = self.network.failing.lock();
        match &result {
            Ok(_) if failing.remove(&self.to) => {
                tracing::info!(server = self.to, "server answers again")
            }
            Err(error) if failing.insert(self.to) => {
                tracing::warn!(server = self.to, %error, "server does not answer")
            }
            _ => {}
        }
        result.map_err(|error| Unreachable::new(&error))
    }

    fn replication(&self, vote: &Vote) -> Replication {
        let term = vote.leader_id.term;
        let acknowledged = self.metrics(|metrics| {
            if metrics.current_term != term {
                return None;
            }
            let matched = metrics.replication.as_ref()?.get(&self.to)?;
            // A voter has acknowledged at least the first entry, since no server becomes a voter
            // before it has one.
            let is_voter = metrics.membership_config.voter_ids().any(|voter| voter == self.to);
            matched.map(|id| id.index).or(is_voter.then_some(0))
        });
        Replication { term, acknowledged }
    }

    fn encode(&self, request: &Request, committed: Option<LogId>) -> io::Result<Bytes> {
        let without_majority = self.metrics(since_majority).unwrap_or_else(|| self.made.elapsed());
        frame(&Append {
            previous: request.prev_log_id.map(id_record),
            committed: committed.map(id_record),
            entries: request.entries.iter().map(entry_record).collect(),
            has_majority: without_majority < self.network.election_timeout * MAJORITY_TIMEOUTS,
        })
    }

    /// Begins a stream of appends with `first`.
    fn pipeline<S>(&self, first: &Request, requests: S) -> Pipeline<'_, S> {
        let (outgoing, mut queued) = mpsc::channel(APPENDS_IN_FLIGHT_MAX);
        let mut appends = Appends::default();
        let encoded = self.encode(first, appends.send(first, Instant::now()));
        let bytes = stream::iter([encoded])
            .chain(stream::poll_fn(move |context| queued.poll_recv(context)))
            .boxed();
        let replication = self.replication(&first.vote);
        let opened = async move {
            let (accepted, bytes) = self
                .peers()?
                .stream(self.to, &APPEND, &replication, bytes)
                .await
                .map_err(io::Error::other)?;
            accepted.map(|()| frames::<Appended>(bytes)).map_err(io::Error::other)
        };

        let log_end = self.network.log_end.subscribe();
        let answers = opened.try_flatten_stream().boxed();
        Pipeline { link: self, requests, log_end, outgoing: Some(outgoing), answers, appends }
    }

    async fn ask_for_vote(
        &self,
        request: VoteRequest<Types>,
        is_pre_vote: bool,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let term = request.vote.leader_id.term;
        let last = request.last_log_id.map(id_record);
        let candidacy =
            Candidacy { term, last, is_pre_vote, is_transfer: request.leadership_transfer };
        let asked = async {
            self.peers()?.call(self.to, &VOTE, &candidacy).await.map_err(io::Error::other)
        };
        let ballot = self
            .noted(asked.await)?
            .ok_or_else(|| Unreachable::<Types>::new(&io::Error::other("it abstains")))?;
        Ok(VoteResponse::new(vote_of(ballot.vote), ballot.last.map(id_of), ballot.granted))
    }

    async fn send_snapshot(&mut self, vote: Vote, snapshot: SnapshotDir) -> io::Result<Vote> {
        let offer = SnapshotOffer {
            replication: self.replication(&vote),
            manifest: snapshot.manifest().clone(),
        };
        let bytes = snapshot_files::read(&snapshot).await?;
        let (installed, _) = self
            .peers()?
            .stream(self.to, &SNAPSHOT, &offer, bytes)
            .await
            .map_err(io::Error::other)?;

        if installed.is_err() {
            let index = offer.manifest.applied;
            if self.verified.replace(index) != Some(index)
                && snapshot_files::is_damaged(snapshot).await
            {
                self.network.damaged_snapshot.send_replace(Some(index));
            }
            tokio::time::sleep(SNAPSHOT_RETRY).await;
        }
        installed.map(vote_of).map_err(io::Error::other)
    }
}

/// Sends appends without waiting for the answers to earlier ones.
///
/// The pipeline polls openraft's requests itself instead of handing their stream to the connection.
/// That stream holds a lock, which must be released as soon as openraft drops the answers.
struct Pipeline<'s, S> {
    link: &'s Link,
    requests: S,
    log_end: watch::Receiver<u64>,
    /// `None` after the last request.
    outgoing: Option<mpsc::Sender<io::Result<Bytes>>>,
    answers: BoxStream<'s, io::Result<Appended>>,
    appends: Appends,
}

impl<S: Stream<Item = Request> + Unpin> Pipeline<'_, S> {
    /// Sends as many requests as allowed until the next answer arrives, and returns that answer.
    /// Returns `None` when all requests are answered.
    async fn next_answer(&mut self) -> io::Result<Option<StreamAppendResult<Types>>> {
        loop {
            let is_open = self.outgoing.is_some();
            let in_flight = self.appends.in_flight();
            let request = next_request(&mut self.requests, &self.appends, &mut self.log_end);
            let answer = tokio::select! {
                biased;
                request = request, if is_open && in_flight < APPENDS_IN_FLIGHT_MAX => {
                    self.send(request);
                    continue;
                }
                answer = self.answers.next() => answer.transpose()?,
                () = tokio::time::sleep(APPEND_TIMEOUT), if in_flight > 0 || !is_open => {
                    return Err(io::ErrorKind::TimedOut.into());
                }
            };

            let answer = match answer {
                None if in_flight == 0 && !is_open => return Ok(None),
                Some(answer) if in_flight > 0 => answer,
                _ => return Err(io::Error::other("the follower stopped accepting log entries")),
            };
            let counts = self.appends.answer();
            return Ok(Some(match answer {
                Appended::Matched(_) if !counts => continue,
                Appended::Matched(last) => Ok(last.map(id_of)),
                Appended::Conflict(missing) => Err(StreamAppendError::Conflict(id_of(missing))),
                Appended::HigherVote(vote) => Err(StreamAppendError::HigherVote(vote_of(vote))),
            }));
        }
    }

    fn send(&mut self, request: Option<Request>) {
        let encoded = request
            .map(|request| self.link.encode(&request, self.appends.send(&request, Instant::now())));
        // If the connection accepts no more requests, the outstanding answers report the reason.
        self.outgoing
            .take_if(|outgoing| encoded.is_none_or(|encoded| outgoing.try_send(encoded).is_err()));
    }
}

/// Waits for openraft's next request. openraft turns each commit into a request as soon as it is
/// polled, so while commits are withheld, it is polled only when there are new entries. Cancel
/// safe.
async fn next_request<S>(
    requests: &mut S,
    appends: &Appends,
    log_end: &mut watch::Receiver<u64>,
) -> Option<Request>
where
    S: Stream<Item = Request> + Unpin,
{
    // A heartbeat is a stream of one request, and counts only once that stream has ended.
    let has_ended = requests.size_hint().1 == Some(0);
    if !has_ended && let Some(until) = appends.withheld_until(Instant::now()) {
        tokio::time::timeout_at(until, log_end.wait_for(|end| *end > appends.end())).await.ok();
    }
    requests.next().await
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = SnapshotDir;

    async fn append_entries(
        &mut self,
        request: Request,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        let answer = self.pipeline(&request, stream::empty::<Request>()).next_answer().await;
        Ok(self
            .noted(
                answer.and_then(|answer| answer.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())),
            )?
            .into())
    }

    fn stream_append<'s, S>(
        &'s mut self,
        mut requests: S,
        _: RPCOption,
    ) -> BoxFuture<'s, Result<Responses<'s>, RPCError<Types>>>
    where
        S: Stream<Item = Request> + OptionalSend + Unpin + 'static,
    {
        let link: &'s Self = self;
        Box::pin(async move {
            // After a failure, openraft pauses before it gives the first request.
            let Some(first) = requests.next().await else { return Ok(stream::empty().boxed()) };
            let responses = stream::try_unfold(
                link.pipeline(&first, requests),
                move |mut pipeline| async move {
                    let answer = link.noted(pipeline.next_answer().await)?;
                    Ok::<_, RPCError<Types>>(answer.map(|answer| (answer, pipeline)))
                },
            );
            Ok(responses.boxed())
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.ask_for_vote(request, false).await
    }

    /// Sends a pre-vote. openraft's default implementation would grant every pre-vote without
    /// asking the other server.
    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.ask_for_vote(request, true).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let term = request.from_leader().leader_id.term;
        let last = request.last_log_id().copied().map(id_record);
        let transfer = Transfer { term, to: *request.to_node_id(), last };
        let sent = async {
            self.peers()?.call(self.to, &TRANSFER, &transfer).await.map_err(io::Error::other)
        };
        self.noted(sent.await)?;
        Ok(Ok(()))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = self.send_snapshot(vote, snapshot.snapshot) => Ok(SnapshotResponse::new(self.noted(sent)?)),
        }
    }
}
