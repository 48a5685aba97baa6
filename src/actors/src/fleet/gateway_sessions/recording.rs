//! Tells gateways which deployments to record, and fetches their recorded requests on demand. The
//! requests are secrets, so they only pass through to the caller that waits for them.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use parking_lot::Mutex;
use swell_raft::FeedItem;
use swell_records::tables::TablesError;
use swell_values::{
    ids::DeploymentId,
    service::{ServedServices, ServiceKey},
};
use swell_wire::{
    clone::{REQUESTS_MAX, RecordedRequest},
    protocol::awaits_upgrade,
    routing::{
        messages::{GatewayHello, ServerToGateway},
        recording::{DEPLOYMENT_BYTES_MAX, choose},
    },
};
use tokio::{
    sync::{broadcast, mpsc, watch},
    time::{Instant, sleep_until, timeout_at},
};

use super::recorded_set::RecordedSet;

/// How long a server waits for its gateways' requests.
pub const COLLECT_WITHIN: Duration = Duration::from_millis(1500);

/// Minimum interval between two lists of deployments for one gateway.
const TELL_EVERY: Duration = Duration::from_millis(500);

/// The most questions that wait for one gateway, and answers that wait for one caller.
const WAITING_MAX: usize = 64;

type Deployments = Arc<BTreeSet<DeploymentId>>;

/// The caller has all answers when every copy of its question is dropped.
#[derive(Clone)]
struct Question {
    deployment: DeploymentId,
    answers: mpsc::Sender<Vec<RecordedRequest>>,
}

/// What all sessions of a server share.
pub struct Recording {
    set: Mutex<RecordedSet>,
    deployments: watch::Sender<Deployments>,
    questions: broadcast::Sender<Question>,
}

impl Recording {
    pub fn new() -> Self {
        Self {
            set: Mutex::default(),
            deployments: watch::Sender::default(),
            questions: broadcast::Sender::new(WAITING_MAX),
        }
    }

    /// Applies an item of the change feed. Blocking.
    pub fn follow(&self, item: &FeedItem) -> Result<(), TablesError> {
        let mut set = self.set.lock();
        let mut has_changed = false;
        match item {
            FeedItem::StartOver(view) => {
                *set = RecordedSet::from_tables(view)?;
                has_changed = true;
            }
            FeedItem::Applied(batch) => {
                for change in &batch.changes {
                    has_changed |= set.update(change);
                }
            }
        }
        if has_changed {
            self.deployments.send_replace(Arc::new(set.deployments()));
        }
        Ok(())
    }

    /// The requests of `deployment` at those of this server's gateways that answer in time.
    pub async fn collect(&self, deployment: DeploymentId) -> Vec<RecordedRequest> {
        if !self.deployments.borrow().contains(&deployment) {
            return Vec::new();
        }
        let (answers, mut arriving) = mpsc::channel(WAITING_MAX);
        self.questions.send(Question { deployment, answers }).ok();

        let deadline = Instant::now() + COLLECT_WITHIN;
        let mut requests = Vec::new();
        while let Ok(Some(more)) = timeout_at(deadline, arriving.recv()).await {
            requests.extend(more);
            requests = choose(requests, DEPLOYMENT_BYTES_MAX);
        }
        requests
    }

    /// Begins the part of a session that is about recording. None for a gateway that knows nothing
    /// of it.
    pub fn session(&self, hello: &GatewayHello) -> Option<RecordingSession> {
        if awaits_upgrade(hello.version) {
            return None;
        }
        let mut deployments = self.deployments.subscribe();
        deployments.mark_changed();
        Some(RecordingSession {
            serves: hello.serves.clone(),
            deployments,
            told: None,
            next_telling: Instant::now(),
            questions: self.questions.subscribe(),
            asked: Vec::new(),
        })
    }
}

/// What one gateway has been told and asked.
pub struct RecordingSession {
    serves: ServedServices,
    deployments: watch::Receiver<Deployments>,
    /// None at first, because the gateway may have requests from an earlier session.
    told: Option<BTreeSet<DeploymentId>>,
    next_telling: Instant,
    questions: broadcast::Receiver<Question>,
    /// Oldest first.
    asked: Vec<Question>,
}

impl RecordingSession {
    /// Waits for the next message to the gateway. Nothing is lost if the wait is given up.
    pub async fn next(&mut self) -> Option<ServerToGateway> {
        loop {
            let changed = async {
                sleep_until(self.next_telling).await;
                self.deployments.changed().await
            };
            let message = tokio::select! {
                changed = changed => {
                    changed.ok()?;
                    self.tell()
                }
                question = self.questions.recv() => match question {
                    Ok(question) => self.ask(question),
                    Err(broadcast::error::RecvError::Lagged(_)) => None,
                    Err(broadcast::error::RecvError::Closed) => return None,
                },
            };
            if message.is_some() {
                return message;
            }
        }
    }

    /// Hands the gateway's answer to the caller that waits for it. The gateway is believed only
    /// about the services for which `is_routed` holds.
    pub fn answered(
        &mut self,
        deployment: &DeploymentId,
        mut requests: Vec<RecordedRequest>,
        is_routed: impl Fn(&ServiceKey) -> bool,
    ) {
        let is_for = |it: &Question| it.deployment == *deployment && !it.answers.is_closed();
        let Some(position) = self.asked.iter().position(is_for) else { return };
        let question = self.asked.remove(position);

        requests.truncate(REQUESTS_MAX);
        requests.retain(|request| {
            let DeploymentId { pipeline, environment } = deployment.clone();
            let service = ServiceKey { pipeline, environment, service: request.service.clone() };
            request.is_well_formed() && is_routed(&service)
        });
        question.answers.try_send(choose(requests, DEPLOYMENT_BYTES_MAX)).ok();
    }

    fn tell(&mut self) -> Option<ServerToGateway> {
        self.next_telling = Instant::now() + TELL_EVERY;
        let all = Arc::clone(&self.deployments.borrow_and_update());
        let served: BTreeSet<_> =
            all.iter().filter(|deployment| self.serves.touches(deployment)).cloned().collect();
        if self.told.as_ref() == Some(&served) {
            return None;
        }
        self.told = Some(served.clone());
        Some(ServerToGateway::Record(served))
    }

    fn ask(&mut self, question: Question) -> Option<ServerToGateway> {
        self.asked.retain(|earlier| !earlier.answers.is_closed());
        if !self.serves.touches(&question.deployment) || self.asked.len() >= WAITING_MAX {
            return None;
        }
        let message = ServerToGateway::ReadRecorded(question.deployment.clone());
        self.asked.push(question);
        Some(message)
    }
}

#[cfg(test)]
mod tests;
