//! The one connection to one server: desired state arrives, reports leave. When it breaks another server is tried, and instances keep
//! running. Must not know what is done with a desired state.

use std::{convert::Infallible, sync::Arc, time::Duration};

use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

use super::{
    context::Context,
    log_answers::LogAnswers,
    options::{Timing, backoff_ms},
    session_error::SessionEnd,
};
use swell_model::{
    digest::Digest,
    rollout::assignment::DesiredTarget,
    units::Millis,
    wire::{AgentHello, AgentToServer, PROTOCOL_VERSION, ServerToAgent},
};
use swell_session::{Client, SessionError};

/// Reports that follow each other sooner go together.
const REPORT_PAUSE: Duration = Duration::from_millis(20);
/// The longest wait that a server may ask for.
const RETRY_AFTER_MAX: Millis = Millis::from_secs(600);
/// The least wait before another session, as a part of the longest: a fleet's waits are spread, and no agent spins.
const WAIT_PART_MIN: f64 = 0.05;

/// The desired state that the agent follows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Following {
    pub desired: DesiredTarget,
    /// [`DesiredTarget::hash`] of it, by which a server knows what it need not send.
    pub hash: Digest,
}

/// Keeps a session with one of the servers until `stop`, each time after a longer wait.
pub(super) async fn keep(
    context: Arc<Context>,
    following: watch::Receiver<Option<Following>>,
    offers: mpsc::Sender<DesiredTarget>,
    stop: CancellationToken,
) {
    let mut failures: u32 = 0;
    loop {
        let mut welcomed = false;
        let ended = tokio::select! {
            () = stop.cancelled() => return,
            ended = one_session(&context, &following, &offers, &mut welcomed) => ended,
        };
        context.server.send_replace(None);
        let Err(error) = ended;
        failures = if welcomed { 1 } else { failures.saturating_add(1) };
        let wait = wait_after(&error, failures, &context.timing, fastrand::f64());
        let retry_in_ms = wait.as_millis() as u64;
        match error {
            error if error.needs_change() => {
                tracing::error!(%error, retry_in_ms, "no session, keeping instances running")
            }
            error => tracing::warn!(%error, retry_in_ms, "session lost, keeping instances running"),
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = sleep(wait) => {}
        }
    }
}

/// How long to wait after `failures` sessions in a row that ended at once, the last one like this. `random` is in 0..1.
///
/// Full jitter (Brooker, *Exponential Backoff and Jitter*, 2015), so that a fleet does not come back all at once.
fn wait_after(error: &SessionEnd, failures: u32, timing: &Timing, random: f64) -> Duration {
    let spread = |most: u64| Duration::from_millis(most).mul_f64(random.max(WAIT_PART_MIN));
    match error {
        SessionEnd::Session(SessionError::Busy { retry_after, .. }) => {
            let retry_after = (*retry_after).min(RETRY_AFTER_MAX);
            retry_after.as_duration() + spread(retry_after.max(timing.session_first).0)
        }
        error if error.needs_change() => spread(timing.session_most.0) / 2 + timing.session_most.as_duration() / 2,
        _ => spread(backoff_ms(failures, timing.session_first, timing.session_most)),
    }
}

/// A session from connecting to its end, which is always an error. `welcomed` is set when the server opened it.
async fn one_session(
    context: &Arc<Context>,
    following: &watch::Receiver<Option<Following>>,
    offers: &mpsc::Sender<DesiredTarget>,
    welcomed: &mut bool,
) -> Result<Infallible, SessionEnd> {
    let mut session = context.servers.connect::<ServerToAgent, AgentToServer>(&Client::AGENT).await?;
    let server = &context.servers.url(session.server());
    let following = following.borrow().clone();
    session.send(&AgentToServer::Hello(hello(context, following.as_ref()))).await?;
    let logs = LogAnswers::start(Arc::clone(context), server.to_owned());
    let mut report_at = Instant::now();
    let mut desired = following.map(|following| following.desired);
    loop {
        tokio::select! {
            (sequence, reports) = async { sleep_until(report_at).await; context.reports.take().await }, if *welcomed => {
                session.send(&AgentToServer::Report { sequence, reports }).await?;
                report_at = Instant::now() + REPORT_PAUSE;
            }
            frame = session.receive() => match session.decode(&frame?)? {
                ServerToAgent::Heartbeat => drop(session.send(&AgentToServer::Heartbeat).await?),
                message => obey(message, server, context, offers, &logs, welcomed, &mut desired).await?,
            },
        }
    }
}

fn hello(context: &Context, following: Option<&Following>) -> AgentHello {
    let desired = following.map(|following| &following.desired);
    AgentHello {
        version: PROTOCOL_VERSION,
        info: context.around.info.clone(),
        agent: context.identity.id.clone(),
        incarnation: context.identity.incarnation,
        following: desired.map(|desired| desired.state_version).unwrap_or_default(),
        desired_hash: following.map(|following| following.hash),
        assigned_by: desired.map(|desired| desired.assigned_by.clone()).unwrap_or_default(),
        reports_hash: context.reports.hello(),
        reports_sequence: context.reports.next_sequence(),
    }
}

/// `desired` is the last desired state of the session; at first the one that the hello named.
async fn obey(
    message: ServerToAgent,
    server: &str,
    context: &Context,
    offers: &mpsc::Sender<DesiredTarget>,
    logs: &LogAnswers,
    welcomed: &mut bool,
    desired: &mut Option<DesiredTarget>,
) -> Result<(), SessionEnd> {
    match message {
        ServerToAgent::Welcome { reports_known } => {
            tracing::info!(%server, reports_known, "session opened");
            *welcomed = true;
            context.server.send_replace(Some(server.to_owned()));
            context.reports.welcomed(reports_known);
        }
        ServerToAgent::Refused(refusal) => {
            let info = Box::new(context.around.info.clone());
            return Err(SessionEnd::Refused { server: server.to_owned(), refusal, info });
        }
        ServerToAgent::Busy { retry_after } => return Err(SessionError::Busy { server: server.to_owned(), retry_after }.into()),
        ServerToAgent::Heartbeat => {}
        message if !*welcomed => {
            let reason = format!("{message:?} before Welcome").chars().take(200).collect();
            return Err(SessionError::message(server, reason).into());
        }
        ServerToAgent::Desired(whole) => offer(whole, offers, desired).await?,
        ServerToAgent::DesiredChange(change) => {
            let whole = desired.as_ref().and_then(|before| change.complete(before));
            // The next session begins with all of it.
            let unknown = || SessionError::message(server, "it changes another desired state than the last one".to_owned());
            offer(whole.ok_or_else(unknown)?, offers, desired).await?;
        }
        ServerToAgent::ReadLogs(request) => logs.queue(*request),
        ServerToAgent::Acknowledged { sequence } => context.reports.acknowledged(sequence),
        ServerToAgent::Routed { sequence } => context.reports.routed(sequence),
    }
    Ok(())
}

async fn offer(
    whole: DesiredTarget,
    offers: &mpsc::Sender<DesiredTarget>,
    desired: &mut Option<DesiredTarget>,
) -> Result<(), SessionEnd> {
    *desired = Some(whole.clone());
    offers.send(whole).await.map_err(|_| SessionEnd::Stopping)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn closed() -> SessionEnd {
        SessionError::Closed { server: String::new() }.into()
    }

    fn busy(retry_after: Millis) -> SessionEnd {
        SessionError::Busy { server: String::new(), retry_after }.into()
    }

    #[test]
    fn lost_session_is_retried_anywhere_within_the_backoff() {
        let timing = Timing::default();
        assert_eq!(wait_after(&closed(), 1, &timing, 0.5), SECOND.mul_f64(2.5));
        assert_eq!(wait_after(&closed(), 1, &timing, 0.0), SECOND / 4, "no agent spins");
        assert_eq!(wait_after(&closed(), 3, &timing, 0.5), SECOND * 10);
        assert_eq!(wait_after(&closed(), 99, &timing, 1.0), SECOND * 45);
    }

    #[test]
    fn agent_is_back_before_its_target_counts_as_lost() {
        let longest = wait_after(&closed(), 99, &Timing::default(), 1.0);
        assert!(longest + 2 * Client::AGENT.step_timeout < swell_model::fleet::TARGET_GRACE.as_duration());
    }

    #[test]
    fn fleet_that_lost_its_sessions_comes_back_evenly() {
        let timing = Timing::default();
        let mut seconds = [0_u32; 5];
        for agent in 0..50_000 {
            let wait = wait_after(&closed(), 1, &timing, f64::from(agent) / 50_000.0);
            seconds[(wait.as_secs() as usize).min(4)] += 1;
        }
        assert!(seconds.iter().all(|agents| (9_000..=11_000).contains(agents)), "{seconds:?}");
    }

    #[test]
    fn busy_server_is_left_alone_as_long_as_it_asks() {
        let timing = Timing::default();
        for random in [0.0, 0.5, 1.0] {
            let wait = wait_after(&busy(Millis::from_secs(20)), 1, &timing, random);
            assert!((20 * SECOND..=40 * SECOND).contains(&wait), "{wait:?}");
        }
        assert!(wait_after(&busy(Millis(0)), 1, &timing, 1.0) == 5 * SECOND, "spread also when it asks for nothing");
        assert!(wait_after(&busy(Millis(u64::MAX)), 1, &timing, 1.0) <= 2 * RETRY_AFTER_MAX.as_duration(), "bounded");
    }

    #[test]
    fn refusal_is_retried_slowly_from_the_beginning() {
        let timing = Timing::default();
        let refused = SessionError::Configured { server: String::new(), reason: String::new() }.into();
        assert!(wait_after(&refused, 1, &timing, 0.0) >= timing.session_most.as_duration() / 2);
    }
}
