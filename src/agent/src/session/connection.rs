//! The agent's session with one server, which receives desired state and sends reports. When the
//! connection breaks, the agent tries another server, and instances keep running.

use std::{convert::Infallible, sync::Arc, time::Duration};

use tokio::{
    sync::{mpsc, watch},
    task::spawn_blocking,
    time::{Instant, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

use super::{
    disk_watch, error::SessionEnd, log_answers::LogAnswers, process_answers::ProcessAnswers,
};
use crate::{
    config::options::Timing, context::Context, converge::running, delivery::secrets::Secrets,
};
use swell_records::{
    placement::Fence,
    restore::{Inventory, flags_digest},
};
use swell_session::{Client, ReconnectDelay, SessionError};
use swell_values::digest::Digest;
use swell_wire::{
    desired::DesiredTarget,
    frames::{self, Assembly},
    history::MEASURED_SERVICES_MAX,
    protocol::{AgentHello, AgentToServer, PROTOCOL_VERSION, ServerToAgent},
};

/// Minimum interval between report messages. Changes within it are sent together.
const REPORT_PAUSE: Duration = Duration::from_millis(20);

/// Minimum interval between messages about fetches. It is longer, because nothing waits for them.
const FETCH_REPORT_PAUSE: Duration = Duration::from_secs(1);

/// The desired state that the agent follows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Following {
    pub desired: DesiredTarget,
    /// The [`DesiredTarget::hash`] of `desired`, which lets a server skip sending an unchanged
    /// state.
    pub hash: Digest,
}

/// Keeps a session with one of the servers until `stop`.
pub(crate) async fn keep(
    context: Arc<Context>,
    following: watch::Receiver<Option<Following>>,
    offers: mpsc::Sender<DesiredTarget>,
    stop: CancellationToken,
) {
    let mut folders = context.host.confinement.data_roots();
    folders.push(context.data_dir.clone());
    let disk_full = disk_watch::start(folders);

    let mut lost_at = Instant::now();
    loop {
        let mut welcomed = false;
        let session = one_session(&context, &following, &offers, disk_full.clone(), &mut welcomed);
        let ended = tokio::select! {
            () = stop.cancelled() => return,
            ended = session => ended,
        };
        context.server.send_replace(None);

        let Err(error) = ended;
        if welcomed {
            lost_at = Instant::now();
        }

        let wait = wait_after(&error, lost_at.elapsed(), &context.timing, fastrand::f64());
        let retry_in_ms = wait.as_millis() as u64;
        match error {
            error if error.is_removal() => {
                tracing::error!(%error, retry_in_ms, "no session, stopping all instances")
            }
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

/// The delay before reconnecting after `error`. `away` is the time without a session so far, and
/// `random` is in 0..1.
fn wait_after(error: &SessionEnd, away: Duration, timing: &Timing, random: f64) -> Duration {
    let backoff = ReconnectDelay { first: timing.session_first, most: timing.session_most };
    match error {
        SessionEnd::Session(SessionError::Busy { retry_after, .. }) => {
            backoff.after_busy(*retry_after, random)
        }
        error if error.needs_change() => backoff.after_refusal(random),
        _ => backoff.after_loss(away, random),
    }
}

/// Connects and runs one session until it ends, which is always with an error. Sets `welcomed` once
/// the server accepts the session.
async fn one_session(
    context: &Arc<Context>,
    following: &watch::Receiver<Option<Following>>,
    offers: &mpsc::Sender<DesiredTarget>,
    mut disk_full: watch::Receiver<bool>,
    welcomed: &mut bool,
) -> Result<Infallible, SessionEnd> {
    let mut session =
        context.servers.connect::<ServerToAgent, AgentToServer>(&Client::AGENT).await?;
    let server = &context.servers.url(session.server());
    let following = following.borrow().clone();
    session.send(&AgentToServer::Hello(hello(context, following.as_ref()))).await?;

    let logs = LogAnswers::start(Arc::clone(context), server.to_owned());
    let mut processes = ProcessAnswers::start(Arc::clone(context));
    let mut report_at = Instant::now();
    let mut fetch_report_at = Instant::now();
    let mut desired = Assembly::new(following.map(|following| following.desired));
    if *disk_full.borrow_and_update() {
        disk_full.mark_changed();
    }

    loop {
        tokio::select! {
            (sequence, reports) = async { sleep_until(report_at).await; context.reports.take().await }, if *welcomed => {
                session.send(&AgentToServer::Report { sequence, reports }).await?;
                report_at = Instant::now() + REPORT_PAUSE;
            }
            reports = async { sleep_until(fetch_report_at).await; context.distributor.reports().await }, if *welcomed => {
                session.send(&AgentToServer::Fetched(reports)).await?;
                fetch_report_at = Instant::now() + FETCH_REPORT_PAUSE;
            }
            Ok(()) = disk_full.changed(), if *welcomed => {
                let is_full = *disk_full.borrow_and_update();
                session.send(&AgentToServer::DiskFull(is_full)).await?;
            }
            bytes = context.forwarding.take_dropped(), if *welcomed => {
                session.send(&AgentToServer::OutputDropped(bytes)).await?;
            }
            Some(answer) = processes.ready.recv() => drop(session.send(&answer).await?),
            frame = session.receive() => match session.decode(&frame?)? {
                ServerToAgent::Heartbeat => drop(session.send(&AgentToServer::Heartbeat).await?),
                ServerToAgent::ReadProcesses(query) => processes.queue(*query),
                ServerToAgent::ReadUsage(query) => {
                    let mut usage = context.monitor.usage(query);
                    usage.truncate(MEASURED_SERVICES_MAX);
                    if !usage.is_empty() {
                        session.send(&AgentToServer::Usage(usage)).await?;
                    }
                }
                ServerToAgent::InventoryWanted => {
                    let inventory = inventory(context, desired.latest().cloned()).await;
                    for frame in frames::of_inventory(inventory) {
                        session.send(&frame).await?;
                    }
                }
                part @ ServerToAgent::DesiredPart(_) => {
                    handle_message(part, server, context, offers, &logs, welcomed, &mut desired).await?;
                    // The server sends no heartbeat between the parts, which may take long.
                    session.send(&AgentToServer::Heartbeat).await?;
                }
                message => handle_message(message, server, context, offers, &logs, welcomed, &mut desired).await?,
            },
        }
    }
}

async fn inventory(context: &Context, desired: Option<DesiredTarget>) -> Inventory {
    let desired = desired.unwrap_or_else(|| running::as_desired(context));
    let mut inventory = desired.inventory(|id| {
        let flags = context.flags.of(&(id.environment.clone(), id.pipeline.clone()))?;
        flags_digest(&flags)
    });

    inventory.never_had_data = context.host.confinement.never_had_data();
    for (id, held) in &mut inventory.deployments {
        let data = context.data_dir.clone();
        let folder = context.layout().folder(id);
        let secrets = spawn_blocking(move || Secrets::load(&data, &folder)).await;
        held.secrets = secrets.unwrap_or_default().set_at(&held.release);
    }
    inventory
}

fn hello(context: &Context, following: Option<&Following>) -> AgentHello {
    let desired = following.map(|following| &following.desired);
    AgentHello {
        version: PROTOCOL_VERSION,
        info: context.host.info.clone(),
        agent: context.identity.id.clone(),
        incarnation: context.identity.incarnation,
        following: desired.map(|desired| desired.state_version).unwrap_or_default(),
        desired_hash: following.map(|following| following.hash),
        assigned_by: desired.map(|desired| desired.assigned_by.clone()).unwrap_or_default(),
        reports_hash: context.reports.hello(),
        reports_sequence: context.reports.next_sequence(),
        targets_hash: Some(context.addresses.targets_hash()),
    }
}

/// Handles one message from the server.
async fn handle_message(
    message: ServerToAgent,
    server: &str,
    context: &Context,
    offers: &mpsc::Sender<DesiredTarget>,
    logs: &LogAnswers,
    welcomed: &mut bool,
    desired: &mut Assembly,
) -> Result<(), SessionEnd> {
    match message {
        ServerToAgent::Welcome { reports_known } => {
            tracing::info!(%server, reports_known, "session opened");
            *welcomed = true;
            context.server.send_replace(Some(server.to_owned()));
            context.reports.welcomed(reports_known);
            // The server sends a task list only if there are tasks, so clear the old list.
            context.assigned_tasks.send_replace(Vec::new());
        }
        ServerToAgent::Refused(refusal) => {
            let info = Box::new(context.host.info.clone());
            let end = SessionEnd::Refused { server: server.to_owned(), refusal, info };
            if end.is_removal()
                && let Some(before) = desired.latest().cloned()
            {
                offers.send(all_fenced(before)).await.map_err(|_| SessionEnd::Stopping)?;
            }
            return Err(end);
        }
        ServerToAgent::Busy { retry_after } => {
            return Err(SessionError::Busy { server: server.to_owned(), retry_after }.into());
        }
        ServerToAgent::Heartbeat
        | ServerToAgent::InventoryWanted
        | ServerToAgent::ReadUsage(_)
        | ServerToAgent::ReadProcesses(_) => {}
        message if !*welcomed => {
            let reason = format!("{message:?} before Welcome").chars().take(200).collect();
            return Err(SessionError::message(server, reason).into());
        }
        ServerToAgent::Desired(_)
        | ServerToAgent::DesiredChange(_)
        | ServerToAgent::DesiredPart(_) => {
            // An unknown base state ends the session. The next session begins with the full state.
            let whole = desired
                .add(message)
                .map_err(|error| SessionError::message(server, error.to_string()))?;
            if let Some(whole) = whole {
                offers.send(whole).await.map_err(|_| SessionEnd::Stopping)?;
            }
        }
        ServerToAgent::Distribution(plan) => context.distributor.set_plan(plan),
        ServerToAgent::Tasks(tasks) => drop(context.assigned_tasks.send_replace(tasks)),
        ServerToAgent::Clones(clones) => drop(context.assigned_clones.send_replace(clones)),
        ServerToAgent::Volumes(volumes) => drop(context.assigned_volumes.send_replace(volumes)),
        ServerToAgent::Flags { state_version, values } => {
            context.flags.update(state_version, values)
        }
        ServerToAgent::Addresses(update) => context.addresses.update(*update),
        ServerToAgent::ReadLogs(request) => logs.queue(*request),
        ServerToAgent::Acknowledged { sequence } => context.reports.acknowledged(sequence),
        ServerToAgent::Routed { sequence } => context.reports.routed(sequence),
    }
    Ok(())
}

/// What a removed target follows. Nobody sends it requests, but its workers would go on writing to
/// data that may have a new home.
fn all_fenced(mut desired: DesiredTarget) -> DesiredTarget {
    let deployments = std::mem::take(&mut desired.deployments).into_keys();
    let kept = std::mem::take(&mut desired.kept).into_keys();
    desired.assigned_by.extend(deployments.chain(kept).map(|id| (id, Fence::default().step())));
    desired
}

#[cfg(test)]
mod tests {
    use super::*;
    use swell_values::units::Millis;

    #[test]
    fn wait_depends_on_how_the_session_ended() {
        let seconds = |error: SessionError| {
            wait_after(&error.into(), Duration::ZERO, &Timing::default(), 0.0).as_secs()
        };
        assert_eq!(seconds(SessionError::Closed { server: String::new() }), 0);
        assert_eq!(
            seconds(SessionError::Busy {
                server: String::new(),
                retry_after: Millis::from_secs(20)
            }),
            21
        );

        assert_eq!(
            seconds(SessionError::Configured { server: String::new(), reason: String::new() }),
            23
        );
    }
}
