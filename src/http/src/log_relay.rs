//! Asks agents for pages of their services' output, and admits only the pages that were asked for. Knows nothing of what readers do with
//! them.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{sync::oneshot, time::timeout};

use swell_model::{
    ids::{PipelineName, ServiceName},
    interfaces::SessionSink,
    service_logs::{LogPage, LogRequest, LogStart},
};

/// The most readers at once, and the most of one token. Each holds a page for each of its targets.
const READERS_MAX: usize = 64;
const READERS_OF_ONE_MAX: usize = 8;

const ANSWERED_WITHIN: Duration = Duration::from_secs(10);

/// The readers of logs on this server, and the pages that they wait for.
#[derive(Default)]
pub struct LogRelay {
    /// The name of each reader's token.
    readers: Mutex<Vec<String>>,
    tickets: Mutex<HashMap<u128, oneshot::Sender<LogPage>>>,
}

/// Reason for which a target's page is missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoPage {
    NotConnected,
    /// Its agent sent nothing in time, or something that is no page.
    NoAnswer,
}

/// One reader of a pipeline's logs. Its place is free when it is dropped.
pub struct LogReader {
    relay: Arc<LogRelay>,
    sessions: Arc<dyn SessionSink>,
    name: String,
    pipeline: PipelineName,
    service: Option<ServiceName>,
}

/// Withdraws a ticket when nobody waits for its page any more.
struct Issued<'r>(&'r LogRelay, u128);

impl LogRelay {
    /// Admits a reader with the token `name`. None where there are too many.
    pub fn reader(
        self: &Arc<Self>,
        sessions: Arc<dyn SessionSink>,
        name: String,
        pipeline: PipelineName,
        service: Option<ServiceName>,
    ) -> Option<LogReader> {
        let mut readers = lock(&self.readers);
        if readers.len() >= READERS_MAX || readers.iter().filter(|reader| **reader == name).count() >= READERS_OF_ONE_MAX {
            return None;
        }
        readers.push(name.clone());
        Some(LogReader { relay: Arc::clone(self), sessions, name, pipeline, service })
    }

    /// Uses a ticket up, and returns where its page goes. None where nobody waits for it.
    pub fn redeem(&self, ticket: u128) -> Option<oneshot::Sender<LogPage>> {
        lock(&self.tickets).remove(&ticket)
    }
}

impl LogReader {
    /// Asks the agent of `target` for a page.
    pub async fn page(&self, target: u32, start: LogStart) -> Result<LogPage, NoPage> {
        let mut random = [0; 16];
        getrandom::fill(&mut random).map_err(|error| {
            tracing::error!(%error, "failed to read random bytes for a ticket");
            NoPage::NoAnswer
        })?;
        let (ticket, (sender, page)) = (u128::from_le_bytes(random), oneshot::channel());
        lock(&self.relay.tickets).insert(ticket, sender);
        let _issued = Issued(&self.relay, ticket);
        let request = LogRequest { ticket, pipeline: self.pipeline.clone(), service: self.service.clone(), start };
        if !self.sessions.request_logs(target, request) {
            return Err(NoPage::NotConnected);
        }
        let is_asked_for =
            |page: &LogPage| self.service.iter().all(|service| page.lines.iter().all(|line| line.service == *service));
        timeout(ANSWERED_WITHIN, page).await.ok().and_then(Result::ok).filter(is_asked_for).ok_or(NoPage::NoAnswer)
    }
}

impl Drop for LogReader {
    fn drop(&mut self) {
        let mut readers = lock(&self.relay.readers);
        if let Some(place) = readers.iter().position(|reader| *reader == self.name) {
            readers.swap_remove(place);
        }
    }
}

impl Drop for Issued<'_> {
    fn drop(&mut self) {
        lock(&self.0.tickets).remove(&self.1);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
