//! Limits the connections that have no request in progress: new ones that have sent nothing yet,
//! and idle ones.
//!
//! This limit is separate from the limits on requests. A new connection is always accepted; if
//! necessary, the connection that has waited longest is closed. A reconnecting fleet also opens
//! many connections that have sent nothing yet, so unused agent slots raise the limit.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

/// An extension of each request. It is canceled when the server stops, a few seconds before the
/// connection is cut.
#[derive(Debug, Clone, Default)]
pub struct Stopping(pub CancellationToken);

/// All connections that wait for a request.
#[derive(Debug)]
pub struct Connections {
    waiting_max: usize,
    /// The slots for agent sessions.
    agents: Arc<Semaphore>,
    waiting: Mutex<Waiting>,
}

#[derive(Debug, Default)]
struct Waiting {
    next_place: u64,
    /// The waiting connections by queue position. The first has waited longest.
    places: BTreeMap<u64, CancellationToken>,
}

impl Connections {
    /// Creates an empty queue. Its capacity is `waiting_max` plus the number of free slots in
    /// `agents`.
    pub fn new(waiting_max: usize, agents: Arc<Semaphore>) -> Self {
        Self { waiting_max, agents, waiting: Mutex::default() }
    }

    /// Closes the `count` connections that have waited the longest.
    pub fn shed(&self, count: usize) {
        let mut waiting = self.waiting.lock();
        for _ in 0..count {
            let Some((_, evicted)) = waiting.places.pop_first() else { return };
            evicted.cancel();
        }
    }

    fn wait(&self, evicted: CancellationToken) -> u64 {
        let mut waiting = self.waiting.lock();
        waiting.next_place += 1;
        let place = waiting.next_place;
        waiting.places.insert(place, evicted);
        let places_max = self.waiting_max + self.agents.available_permits();
        while waiting.places.len() > places_max
            && let Some((_, oldest)) = waiting.places.pop_first()
        {
            oldest.cancel();
        }
        place
    }

    fn leave(&self, place: u64) {
        self.waiting.lock().places.remove(&place);
    }
}

/// One connection, from when it is accepted until it is closed or upgraded.
#[derive(Debug)]
pub struct Connection {
    connections: Arc<Connections>,
    state: Mutex<State>,
    evicted: CancellationToken,
}

#[derive(Debug, Default)]
struct State {
    in_flight: usize,
    has_asked: bool,
    /// The connection's position in the queue. `None` while requests are in progress.
    place: Option<u64>,
}

impl Connection {
    /// Registers a new connection that has sent nothing yet.
    pub fn accept(connections: &Arc<Connections>) -> Arc<Self> {
        let connections = Arc::clone(connections);
        let evicted = CancellationToken::new();
        let place = Some(connections.wait(evicted.clone()));
        Arc::new(Self {
            connections,
            state: Mutex::new(State { place, ..State::default() }),
            evicted,
        })
    }

    /// Completes when the connection should be closed to make room for others.
    pub async fn evicted(&self) {
        self.evicted.cancelled().await;
    }

    /// Whether the connection has carried any request.
    pub fn has_asked(&self) -> bool {
        self.state.lock().has_asked
    }

    /// Whether a request is in progress.
    pub fn is_busy(&self) -> bool {
        self.state.lock().in_flight > 0
    }

    /// Counts a request as in progress until the returned guard is dropped.
    pub fn begin(self: &Arc<Self>) -> UnderWay {
        let mut state = self.state.lock();
        state.in_flight += 1;
        state.has_asked = true;
        if let Some(place) = state.place.take() {
            self.connections.leave(place);
        }
        UnderWay(Some(Arc::clone(self)))
    }

    fn end(&self) {
        let mut state = self.state.lock();
        state.in_flight -= 1;
        if state.in_flight == 0 {
            state.place = Some(self.connections.wait(self.evicted.clone()));
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if let Some(place) = self.state.lock().place.take() {
            self.connections.leave(place);
        }
    }
}

/// Guard for a request in progress.
pub struct UnderWay(Option<Arc<Connection>>);

impl UnderWay {
    /// Keeps the connection out of the queue permanently, because it was upgraded.
    pub fn forever(mut self) {
        self.0 = None;
    }
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        if let Some(connection) = self.0.take() {
            connection.end();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_wait_in_the_free_places_of_agents() {
        let agents = Arc::new(Semaphore::new(2));
        let connections = Arc::new(Connections::new(1, Arc::clone(&agents)));
        let waiting: Vec<_> = (0..3).map(|_| Connection::accept(&connections)).collect();
        assert!(waiting.iter().all(|connection| !connection.evicted.is_cancelled()));
        let _agent = agents.try_acquire();
        let _fourth = Connection::accept(&connections);
        let evicted: Vec<bool> =
            waiting.iter().map(|connection| connection.evicted.is_cancelled()).collect();
        assert_eq!(evicted, [true, true, false]);
    }

    #[test]
    fn connection_that_waited_longest_gives_way_and_one_with_a_request_never() {
        let connections = Arc::new(Connections::new(2, Arc::new(Semaphore::new(0))));
        let busy = Connection::accept(&connections);
        let request = busy.begin();
        let first = Connection::accept(&connections);
        let second = Connection::accept(&connections);
        let third = Connection::accept(&connections);
        assert!(
            first.evicted.is_cancelled()
                && !second.evicted.is_cancelled()
                && !busy.evicted.is_cancelled()
        );

        drop(request);
        assert!(
            second.evicted.is_cancelled(),
            "the one that is idle again has waited for less time"
        );

        drop(busy);
        connections.shed(1);
        assert!(third.evicted.is_cancelled());
        assert!(connections.waiting.lock().places.is_empty());
    }

    #[test]
    fn upgraded_connection_does_not_wait() {
        let connections = Arc::new(Connections::new(1, Arc::new(Semaphore::new(0))));
        let connection = Connection::accept(&connections);
        connection.begin().forever();
        assert!(connection.is_busy() && connections.waiting.lock().places.is_empty());
    }
}
