//! Answers a server's queries about processes. They are handled one at a time and outside the
//! session, so that reports never wait for them.

use std::sync::Arc;

use tokio::{sync::mpsc, task::spawn_blocking};

use crate::context::Context;
use swell_wire::{processes::ProcessQuery, protocol::AgentToServer};

/// Maximum number of queued queries. Further ones are dropped, and the server asks again.
const WAITING_MAX: usize = 32;

/// The queues of one session. Dropping them ends the task that answers.
pub(super) struct ProcessAnswers {
    queries: mpsc::Sender<ProcessQuery>,
    pub ready: mpsc::Receiver<AgentToServer>,
}

impl ProcessAnswers {
    pub fn start(context: Arc<Context>) -> Self {
        let (queries, mut waiting) = mpsc::channel::<ProcessQuery>(WAITING_MAX);
        let (answers, ready) = mpsc::channel(1);
        tokio::spawn(async move {
            while let Some(query) = waiting.recv().await {
                let rollout = query.rollout;
                let folder = context.layout().folder(&query.deployment);
                let monitor = Arc::clone(&context.monitor);
                if let Ok(report) = spawn_blocking(move || monitor.report(&folder, &query)).await
                    && answers.send(AgentToServer::Processes { rollout, report }).await.is_err()
                {
                    return;
                }
            }
        });
        Self { queries, ready }
    }

    pub fn queue(&self, query: ProcessQuery) {
        if self.queries.try_send(query).is_err() {
            tracing::debug!("too many queries about processes, dropping one");
        }
    }
}
