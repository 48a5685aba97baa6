//! Why the session of an agent or gateway ended, as the server's log says it. Knows nothing of how
//! sessions end.

/// The event that ended a session. After most of them the agent or gateway connects again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DisconnectReason {
    ConnectionClosed,
    /// Nothing came for too long, not even a heartbeat.
    Silent,
    /// Nothing could be sent for too long.
    NotReading,
    /// A session begins with one hello and has no other.
    SecondHello,
    /// It follows a later state than the cluster ever had.
    AheadOfCluster,
    ServerStopping,
    /// The same agent began another session.
    Replaced,
    /// It was asked to choose another server.
    SentAway,
    /// Its reports can never be recorded.
    ReportsRejected,
    /// Its target was removed or renamed, or another agent took over its address.
    TargetGone,
    /// Another agent serves its target at another server.
    NameInUse,
    /// The other servers could not be told to wait for the gateway.
    NotRegistered,
    /// The routes could not be compared with what the gateway has.
    ComparisonFailed,
    /// This server knew no state as late as what the gateway follows, for too long.
    ServerBehind,
    /// The gateway did not say in time that it obeys the routes that it was sent.
    RoutesUnacknowledged,
}
