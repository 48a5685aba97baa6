//! A simulated server. It proposes the reports of its agents in batches that may be late, repeated
//! or out of order. It reads state with a delay, and its wall clock may be wrong.

use std::rc::Rc;

use swell_records::{cluster::clock::MonotonicTime, fleet::observation::TargetReports};
use swell_values::units::{Millis, Timestamp};

use crate::snapshot::Snapshot;

/// A message of an agent that has not yet been applied to state.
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
    /// Whether the server is running and can reach the other servers.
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

    /// Drops the server's connections. If its process died, the server also loses the reports that
    /// it had not yet proposed.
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
