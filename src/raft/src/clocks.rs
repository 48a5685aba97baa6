//! The times with which a leader stamps commands. Every server keeps reading the wall clocks of the
//! other voters, so that it already knows them when it is elected.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use swell_peers::{Channel, Method};
use swell_records::cluster::clock::{MonotonicTime, majority_time};
use swell_system::clock::unix_ms;
use swell_values::units::{Millis, Timestamp};

use crate::consensus::Consensus;

/// Interval between readings, and the timeout of each reading.
const READ_EVERY: Duration = Duration::from_secs(1);

/// Asks for a server's wall clock.
pub const CLOCK: Method<(), Timestamp> =
    Method::new("raft/clock", Channel::Consensus).timeout(READ_EVERY);

/// The last reading of each other voter's clock, and when that reading arrived. The reading of a
/// server that no longer answers still counts.
type Readings = BTreeMap<u64, Option<(Timestamp, Instant)>>;

/// This server's clocks, and its readings of the other servers' clocks.
pub struct Clocks {
    /// A random number for this start of the node.
    pub run: u64,
    began: Instant,
    readings: Mutex<Readings>,
}

impl Clocks {
    /// Begins to read the other servers' clocks, and to answer their requests for the time.
    pub fn start(consensus: &Arc<Consensus>) -> Arc<Self> {
        let run = std::hash::BuildHasher::hash_one(
            &std::hash::RandomState::new(),
            consensus.options.node_id,
        );
        let clocks = Arc::new(Self { run, began: Instant::now(), readings: Mutex::default() });
        consensus.answer(&CLOCK, &(), |(), _, ()| std::future::ready(Timestamp(unix_ms())));
        consensus.spawn(Arc::clone(&clocks).keep_reading(Arc::clone(consensus)));
        clocks
    }

    /// The wall-clock time of the majority, and the monotonic time of this run.
    pub fn now(&self) -> (Timestamp, MonotonicTime) {
        let monotonic = MonotonicTime {
            run: self.run,
            elapsed: Millis(self.began.elapsed().as_millis() as u64),
        };
        (self.agreed(Timestamp(unix_ms())), monotonic)
    }

    fn agreed(&self, own: Timestamp) -> Timestamp {
        let by_now = |(wall, at): (Timestamp, Instant)| {
            Timestamp(wall.0.saturating_add(at.elapsed().as_millis() as u64))
        };
        let others: Vec<_> = self.readings().values().map(|reading| reading.map(by_now)).collect();
        majority_time(own, &others)
    }

    fn readings(&self) -> MutexGuard<'_, Readings> {
        self.readings.lock()
    }

    async fn keep_reading(self: Arc<Self>, consensus: Arc<Consensus>) {
        let mut differed = false;
        loop {
            let others: Vec<u64> = consensus.metrics(|metrics| {
                metrics.membership_config.voter_ids().filter(|voter| *voter != metrics.id).collect()
            });
            self.readings().retain(|voter, _| others.contains(voter));
            consensus.until_others().await;
            join_all(others.into_iter().map(|voter| self.read(&consensus, voter))).await;
            let own = Timestamp(unix_ms());
            let agreed = self.agreed(own);
            if agreed != own && !differed {
                tracing::warn!(
                    own_ms = own.0,
                    majority_ms = agreed.0,
                    "this server's clock differs from that of the majority"
                );
            }
            differed = agreed != own;
            tokio::time::sleep(READ_EVERY).await;
        }
    }

    async fn read(&self, consensus: &Consensus, voter: u64) {
        let asked = Instant::now();
        // A process that was suspended may see an old answer before it notices the timeout.
        let wall = consensus.call(voter, &CLOCK, &()).await;
        let is_fresh = asked.elapsed() <= READ_EVERY;
        let mut readings = self.readings();
        let known = readings.entry(voter).or_default();
        if is_fresh && let Some(wall) = wall {
            *known = Some((wall, Instant::now()));
        }
    }
}
