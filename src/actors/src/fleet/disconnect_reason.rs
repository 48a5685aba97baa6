//! The reasons why the session of an agent or gateway ends, for the server's log.

/// The reason why a session ended. After most of these, the agent or gateway reconnects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DisconnectReason {
    ConnectionClosed,
    /// Nothing was received for too long, not even a heartbeat.
    Silent,
    /// Nothing could be sent for too long.
    NotReading,
    /// The machine sent a second hello. A session has exactly one, at its start.
    SecondHello,
    /// The machine follows a state version that is newer than any that the cluster has had.
    AheadOfCluster,
    ServerStopping,
    /// The same agent began another session.
    Replaced,
    /// The machine was asked to use another server.
    SentAway,
    /// The agent's reports were rejected permanently.
    ReportsRejected,
    /// The agent's target was removed or renamed, or another agent took over its address.
    TargetGone,
    /// Another agent serves the same target on another server.
    NameInUse,
    /// The gateway could not be registered in state, which makes the other servers wait for it.
    NotRegistered,
    /// What the gateway has from before a restore could not be recorded.
    NotSurveyed,
    /// The routes could not be compared with what the gateway has.
    ComparisonFailed,
    /// This server's state stayed behind the gateway's for too long.
    ServerBehind,
    /// The gateway did not confirm in time that it applied the routes that it was sent.
    RoutesUnacknowledged,
}
