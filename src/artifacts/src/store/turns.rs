//! A lock per object. Only one task transfers an object at a time, and the next task finds the work
//! already done.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use swell_values::digest::Digest;

/// The objects that are being transferred.
#[derive(Default)]
pub(super) struct Turns(Mutex<HashMap<Digest, Weak<Semaphore>>>);

impl Turns {
    /// Waits for the lock on `digest`. The lock is held until the result is dropped.
    pub async fn take(&self, digest: Digest) -> Option<OwnedSemaphorePermit> {
        let turn = {
            let mut turns = self.0.lock();
            turns.retain(|_, turn| turn.strong_count() > 0);
            let turn = turns
                .get(&digest)
                .and_then(Weak::upgrade)
                .unwrap_or_else(|| Arc::new(Semaphore::new(1)));
            turns.insert(digest, Arc::downgrade(&turn));
            turn
        };
        turn.acquire_owned().await.ok()
    }
}
