//! Answers a server's requests for the output of services, one at a time and beside the session, so that reports never wait for logs. Must
//! not know how output is kept.

use std::{sync::Arc, time::Duration};

use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::{context::Context, logs};
use swell_model::{service_logs::LogRequest, units::Timestamp};
use swell_system::clock::unix_ms;

/// The most requests that wait; further ones are dropped, and their readers are told that the target did not answer.
const WAITING_MAX: usize = 32;

const SENT_WITHIN: Duration = Duration::from_secs(10);

/// The task that answers the requests of one session; dropping it ends the task.
pub(super) struct LogAnswers {
    requests: mpsc::Sender<LogRequest>,
    _answering: AbortOnDropHandle<()>,
}

impl LogAnswers {
    pub fn start(context: Arc<Context>, server: String) -> Self {
        let (requests, mut waiting) = mpsc::channel(WAITING_MAX);
        let answering = tokio::spawn(async move {
            while let Some(request) = waiting.recv().await {
                answer(&context, &server, request).await;
            }
        });
        Self { requests, _answering: AbortOnDropHandle::new(answering) }
    }

    pub fn queue(&self, request: LogRequest) {
        if self.requests.try_send(request).is_err() {
            tracing::debug!("too many requests for logs, dropping one");
        }
    }
}

async fn answer(context: &Context, server: &str, LogRequest { ticket, pipeline, service, start }: LogRequest) {
    let folder = context.data_dir.join("pipelines").join(pipeline.as_str());
    let read = move || rmp_serde::to_vec_named(&logs::read_page(&folder, service.as_ref(), start, Timestamp(unix_ms())));
    // Fails only when the agent stops: a struct of plain fields always serializes.
    let Ok(Ok(page)) = tokio::task::spawn_blocking(read).await else { return };
    let request = context.servers.http().post(format!("{server}/v1/agents/logs/{ticket}"));
    if let Err(error) = request.body(page).timeout(SENT_WITHIN).send().await.and_then(reqwest::Response::error_for_status) {
        tracing::debug!(%server, %pipeline, error = %error.without_url(), "failed to send logs");
    }
}
