//! Requests pages of service output from agents, through the server that has the agent's session.
//! Only pages that were requested are accepted.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures::{StreamExt as _, stream::FuturesUnordered};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{Semaphore, oneshot},
    time::timeout,
};

use swell_peers::{Channel, Method};
use swell_raft::Node;
use swell_records::fleet::servers_of;
use swell_values::ids::{DeploymentId, ServiceName};
use swell_wire::{
    interfaces::SessionSink,
    service_logs::{LogPage, LogRequest, LogStart},
    task::messages::{OutputPart, TaskExchange},
};

/// Maximum number of concurrent readers. The next constant is the limit per token. Each reader
/// holds one page for each of its targets.
const READERS_MAX: usize = 64;
const READERS_OF_ONE_MAX: usize = 8;

const ANSWERED_WITHIN: Duration = Duration::from_secs(10);

/// Asks another server for a page of an agent that is connected there.
const PAGE: Method<PageQuery, Result<LogPage, NoPage>> =
    Method::new("logs/services", Channel::Bulk)
        .timeout(ANSWERED_WITHIN.saturating_add(Duration::from_secs(2)));

/// Maximum number of concurrent page requests to other servers. This is a quarter of the streams
/// that they share with snapshots and content.
const REMOTE_PAGES_MAX: usize = 128;

#[derive(Clone, Serialize, Deserialize)]
struct PageQuery {
    target: u32,
    deployment: DeploymentId,
    service: Option<ServiceName>,
    start: LogStart,
}

/// The readers of logs on this server, and the pages that they wait for.
pub struct LogRelay {
    node: Node,
    sessions: Arc<dyn SessionSink>,
    remote_pages: Semaphore,
    /// The name of each reader's token.
    readers: Mutex<Vec<String>>,
    tickets: Mutex<HashMap<u128, oneshot::Sender<LogPage>>>,
}

/// The reason why a target's page is missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NoPage {
    NotConnected,
    /// The agent did not respond in time, or sent something other than a page.
    NoAnswer,
}

/// One reader of a deployment's logs. Dropping it frees its slot.
pub struct LogReader {
    relay: Arc<LogRelay>,
    name: String,
    deployment: DeploymentId,
    service: Option<ServiceName>,
}

/// Guard that withdraws a ticket when nobody waits for its page anymore.
struct Issued<'r>(&'r LogRelay, u128);

impl LogRelay {
    /// Creates a relay, which also serves other servers' requests until it is dropped.
    pub fn start(node: Node, sessions: Arc<dyn SessionSink>) -> Arc<Self> {
        let (readers, tickets) = Default::default();
        let relay = Arc::new(Self {
            node,
            sessions,
            remote_pages: Semaphore::new(REMOTE_PAGES_MAX),
            readers,
            tickets,
        });

        if let Some(peers) = relay.node.peers() {
            let relay = Arc::downgrade(&relay);
            peers.answer(&PAGE, move |_, query| {
                let relay = relay.upgrade();
                async move { relay.ok_or(NoPage::NotConnected)?.page_here(query).await }
            });
        }
        relay
    }

    /// Admits a reader whose token is named `name`. Returns `None` if there are too many readers.
    pub fn reader(
        self: &Arc<Self>,
        name: String,
        deployment: DeploymentId,
        service: Option<ServiceName>,
    ) -> Option<LogReader> {
        let mut readers = self.readers.lock();
        if readers.len() >= READERS_MAX
            || readers.iter().filter(|reader| **reader == name).count() >= READERS_OF_ONE_MAX
        {
            return None;
        }
        readers.push(name.clone());
        Some(LogReader { relay: Arc::clone(self), name, deployment, service })
    }

    /// Consumes a ticket, and returns the channel for its page. `None` if nobody waits for that
    /// page.
    pub fn redeem(&self, ticket: u128) -> Option<oneshot::Sender<LogPage>> {
        self.tickets.lock().remove(&ticket)
    }

    /// Passes `exchange` to the agent of `target`. Returns `None` if the agent does not respond, or
    /// does not run the attempt.
    pub async fn task(
        &self,
        target: u32,
        deployment: DeploymentId,
        exchange: TaskExchange,
    ) -> Option<OutputPart> {
        self.page(PageQuery { target, deployment, service: None, start: LogStart::Task(exchange) })
            .await
            .ok()?
            .task
    }

    async fn page(&self, query: PageQuery) -> Result<LogPage, NoPage> {
        match self.page_here(query.clone()).await {
            Err(NoPage::NotConnected) => self.page_elsewhere(&query).await,
            page => page,
        }
    }

    async fn page_here(
        &self,
        PageQuery { target, deployment, service, start }: PageQuery,
    ) -> Result<LogPage, NoPage> {
        let mut random = [0; 16];
        getrandom::fill(&mut random).map_err(|error| {
            tracing::error!(%error, "failed to read random bytes for a ticket");
            NoPage::NoAnswer
        })?;

        let ticket = u128::from_le_bytes(random);
        let (sender, page) = oneshot::channel();
        self.tickets.lock().insert(ticket, sender);
        let _issued = Issued(self, ticket);
        let request = LogRequest { ticket, deployment, service: service.clone(), start };
        if !self.sessions.request_logs(target, request) {
            return Err(NoPage::NotConnected);
        }

        let is_asked_for = |page: &LogPage| {
            service.iter().all(|service| page.lines.iter().all(|line| line.service == *service))
        };
        timeout(ANSWERED_WITHIN, page)
            .await
            .ok()
            .and_then(Result::ok)
            .filter(is_asked_for)
            .ok_or(NoPage::NoAnswer)
    }

    /// Concurrently asks all servers that the target is connected to according to state, because
    /// one of them may be dead.
    async fn page_elsewhere(&self, query: &PageQuery) -> Result<LogPage, NoPage> {
        let peers = self.node.peers().ok_or(NoPage::NotConnected)?;
        let mut servers = servers_of(&self.node.view(), query.target).map_err(|error| {
            tracing::error!(%error, "failed to read where an agent is connected");
            NoPage::NoAnswer
        })?;
        servers.retain(|server| *server != peers.id());

        let _place = timeout(ANSWERED_WITHIN, self.remote_pages.acquire())
            .await
            .map_err(|_| NoPage::NoAnswer)?;
        let mut answers: FuturesUnordered<_> =
            servers.into_iter().map(|server| peers.call(server, &PAGE, query)).collect();
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(Err(NoPage::NotConnected)) => {}
                Ok(page) => return page,
                Err(error) => tracing::debug!(%error, "failed to ask another server for logs"),
            }
        }
        Err(NoPage::NotConnected)
    }
}

impl LogReader {
    /// Asks the agent of `target` for a page.
    pub async fn page(&self, target: u32, start: LogStart) -> Result<LogPage, NoPage> {
        self.relay
            .page(PageQuery {
                target,
                deployment: self.deployment.clone(),
                service: self.service.clone(),
                start,
            })
            .await
    }
}

impl Drop for LogReader {
    fn drop(&mut self) {
        let mut readers = self.relay.readers.lock();
        if let Some(place) = readers.iter().position(|reader| *reader == self.name) {
            readers.swap_remove(place);
        }
    }
}

impl Drop for Issued<'_> {
    fn drop(&mut self) {
        self.0.tickets.lock().remove(&self.1);
    }
}
