//! Records which agents are connected to this server, at most once a second. Also drives the timer
//! wheel for their heartbeats.

use std::{sync::Arc, time::Duration};

use tokio::time::{MissedTickBehavior, interval};

use super::table::{SessionTable, TICK};
use crate::supervision::supervise::blocking;
use swell_raft::Node;
use swell_records::{
    fleet::{FleetAction, connected_to},
    tables::TablesError,
};
use swell_values::principal::Principal;
use swell_wire::interfaces::{Proposal, ProposeError, Proposer};

/// Minimum interval between two commands that record presence.
const PRESENCE_EVERY: Duration = Duration::from_secs(1);

/// The reason why the presence of agents could not be recorded.
#[derive(Debug, thiserror::Error)]
pub enum PresenceError {
    #[error(transparent)]
    Tables(#[from] TablesError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

/// Records presence until the server stops.
pub(super) async fn record_presence(
    node: Node,
    server: u64,
    sessions: Arc<SessionTable>,
) -> Result<(), PresenceError> {
    let mut leadership = node.leadership();
    let mut ticks = interval(PRESENCE_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Without a leader nothing can be recorded.
    while leadership.wait_for(|now| now.leader.is_some()).await.is_ok() {
        ticks.tick().await;
        match record_changes(&node, server, &sessions).await {
            Ok(()) => {}
            Err(PresenceError::Propose(error)) if !matches!(error, ProposeError::Stopped(_)) => {
                tracing::warn!(%error, "failed to record which agents are connected, trying again");
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Records which agents connected or disconnected since presence was last recorded, even if that
/// was before this server restarted.
///
/// The recorded presence is read from state. This detects a command that only seemed to fail, and
/// restores presence that the leader has cleared. The projections cannot be used: they take a while
/// to build after a start, and meanwhile rollouts would rely on agents that may be gone.
pub(super) async fn record_changes(
    node: &Node,
    server: u64,
    sessions: &SessionTable,
) -> Result<(), PresenceError> {
    let view = node.view();
    let Some(recorded) = blocking(move || connected_to(&view, server)).await else { return Ok(()) };
    let recorded = recorded?;
    let connected = sessions.connected();
    if recorded != connected {
        let disconnected = &recorded - &connected;
        let connected = &connected - &recorded;
        let action = FleetAction::RecordPresence { server, connected, disconnected };
        node.propose(Proposal::new(action, Principal::system("presence"))).await?;
    }
    Ok(())
}

/// Advances the sessions' timer wheel once per tick.
pub(super) async fn turn_wheel(sessions: Arc<SessionTable>) -> Result<(), ProposeError> {
    let mut ticks = interval(TICK);
    // Sessions must not appear silent just because this process was suspended for a while.
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        sessions.turn();
    }
}
