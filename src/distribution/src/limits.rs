//! Rate limits and quotas on the work that other machines can cause on this one.

use std::{collections::HashMap, hash::Hash, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use swell_values::units::ByteSize;

/// Timeout for transferring one piece of 1 to 16 MiB. Both the sender and the receiver apply it.
pub(crate) const PIECE_WITHIN: Duration = Duration::from_secs(60);

/// Sending may catch up by this much after a delay, so that a coarse timer does not lower the rate.
const BURST: Duration = Duration::from_millis(20);

/// Keeps all uploads together below a rate.
pub(crate) struct Pacer {
    bytes_per_second: f64,
    free_at: Mutex<Instant>,
}

impl Pacer {
    pub fn new(per_second: ByteSize) -> Self {
        Self { bytes_per_second: per_second.0.max(1) as f64, free_at: Mutex::new(Instant::now()) }
    }

    /// Waits until `bytes` may be sent.
    pub async fn pay(&self, bytes: usize) {
        let turn = {
            let mut free_at = self.free_at.lock();
            let now = Instant::now();
            let turn = (*free_at).max(now.checked_sub(BURST).unwrap_or(now));
            *free_at = turn + Duration::from_secs_f64(bytes as f64 / self.bytes_per_second);
            turn
        };
        if turn > Instant::now() {
            sleep_until(turn).await;
        }
    }
}

/// Limits how many slots each holder can have at once, so that no single holder takes them all.
pub(crate) struct Quota<K> {
    each_max: usize,
    taken: Arc<Mutex<HashMap<K, usize>>>,
}

/// One slot of a [`Quota`]. It is released when dropped.
pub(crate) struct Place<K: Eq + Hash> {
    holder: K,
    taken: Arc<Mutex<HashMap<K, usize>>>,
}

impl<K: Eq + Hash + Copy> Quota<K> {
    pub fn new(each_max: usize) -> Self {
        Self { each_max, taken: Arc::default() }
    }

    /// Takes a slot for `holder`. Returns `None` if the holder has reached its limit.
    pub fn take(&self, holder: K) -> Option<Place<K>> {
        let mut taken = self.taken.lock();
        let count = taken.entry(holder).or_default();
        (*count < self.each_max).then(|| {
            *count += 1;
            Place { holder, taken: Arc::clone(&self.taken) }
        })
    }
}

impl<K: Eq + Hash> Drop for Place<K> {
    fn drop(&mut self) {
        let mut taken = self.taken.lock();
        match taken.get_mut(&self.holder) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(taken.remove(&self.holder)),
        }
    }
}
