//! A simulated server: proposes the reports of its agents in batches that may be late, repeated or
//! out of order, reads state with a delay, and has a wall clock that may be wrong. Knows nothing of
//! rollouts.

use std::rc::Rc;

use crate::{
    clock::MonotonicTime,
    fleet::observation::TargetReports,
    simulation::snapshot::Snapshot,
    units::{Millis, Timestamp},
};

/// A message of an agent on its way into state.
#[derive(Debug, Clone)]
pub struct Message {
    /// Position of the agent in the history.
    pub agent: usize,
    /// Number of the session that it came through.
    pub session: u64,
    pub reports: TargetReports,
}

#[derive(Clone)]
pub struct Server {
    pub id: u64,
    /// Whether it runs and reaches the others.
    pub is_up: bool,
    pub silent_since: Option<Timestamp>,
    pub inbox: Vec<Message>,
    /// The state that it has applied.
    pub view: Rc<Snapshot>,
    /// Number of starts of its process.
    pub run: u64,
    /// Error of its wall clock, in milliseconds.
    pub wall_offset: i64,
}

impl Server {
    pub fn new(id: u64) -> Self {
        Self {
            id,
            is_up: true,
            silent_since: None,
            inbox: Vec::new(),
            view: Rc::default(),
            run: 1,
            wall_offset: 0,
        }
    }

    pub fn wall(&self, now: Timestamp) -> Timestamp {
        Timestamp(now.0.saturating_add_signed(self.wall_offset))
    }

    pub fn monotonic(&self, now: Timestamp) -> MonotonicTime {
        MonotonicTime { run: self.id * 1000 + self.run, elapsed: Millis(now.0 - 1000 * self.id) }
    }

    /// Loses its connections. A server whose process died also loses the reports that it had not
    /// proposed.
    pub fn fall_silent(&mut self, is_dead: bool, now: Timestamp) {
        self.is_up = false;
        self.silent_since = Some(now);
        if is_dead {
            self.inbox.clear();
            self.run += 1;
        }
    }

    pub fn come_back(&mut self) {
        self.is_up = true;
        self.silent_since = None;
    }
}

/// The time at which a server's monotonic clock showed `time`.
pub fn true_time(time: MonotonicTime) -> Timestamp {
    Timestamp(time.elapsed.0 + 1000 * (time.run / 1000))
}
