//! The place that one connection or HTTP/2 stream takes in its budget.
//!
//! A request only notes its owner in the slot. The shared budget learns of that a little later, so
//! quick requests take no lock that other threads use.

use std::{
    net::IpAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{sync::Notify, time::sleep};
use tokio_util::sync::CancellationToken;

use super::{
    budget::{Budget, Claim, Evict},
    ledger::{Client, Owner},
};
use swell_values::service::ServiceKey;

/// How long the budget may lag behind a slot.
const REGISTER_AFTER: Duration = Duration::from_millis(100);

/// One unit of a budget.
#[derive(Debug)]
pub struct Slot {
    owner: Mutex<Owner>,
    owner_changed: Notify,
    claim: OnceLock<Claim>,
    memory: OnceLock<Claim>,
    evicted: CancellationToken,
}

impl Slot {
    /// A slot that no budget counts yet.
    pub fn new(client: IpAddr) -> Arc<Self> {
        Arc::new(Self {
            owner: Mutex::new(Owner { client: client.into(), service: None }),
            owner_changed: Notify::new(),
            claim: OnceLock::new(),
            memory: OnceLock::new(),
            evicted: CancellationToken::new(),
        })
    }

    /// The client and service of the latest request.
    pub fn owner(&self) -> Owner {
        self.owner.lock().clone()
    }

    /// Notes who uses the slot now.
    pub fn assign(&self, client: IpAddr, service: Option<&ServiceKey>) {
        let client = Client::from(client);
        let mut owner = self.owner.lock();
        if owner.client != client || owner.service.as_ref() != service {
            *owner = Owner { client, service: service.cloned() };
            self.owner_changed.notify_one();
        }
    }

    /// Counts the slot against its current owner at once.
    pub fn register(self: &Arc<Self>, budget: &Arc<Budget>) {
        if let Some(claim) = self.claim.get() {
            return claim.transfer(self.owner());
        }
        let holder = Arc::downgrade(self);
        self.claim.get_or_init(|| budget.claim(self.owner(), holder)).resize(1);
    }

    /// Also holds `bytes` of `memory`, until the slot ends.
    pub fn charge_memory(self: &Arc<Self>, memory: &Arc<Budget>, bytes: u64) {
        let holder = Arc::downgrade(self);
        self.memory.get_or_init(|| memory.claim(self.owner(), holder)).resize(bytes);
    }

    /// Runs `work` while the slot counts in `budget`. Returns `None` if the slot is evicted first.
    pub async fn hold<F: Future + Unpin>(
        self: &Arc<Self>,
        budget: &Arc<Budget>,
        work: F,
    ) -> Option<F::Output> {
        tokio::select! {
            biased;
            () = self.evicted.cancelled() => None,
            output = work => Some(output),
            () = self.keep_registered(budget) => None,
        }
    }

    async fn keep_registered(self: &Arc<Self>, budget: &Arc<Budget>) {
        loop {
            sleep(REGISTER_AFTER).await;
            self.register(budget);
            self.owner_changed.notified().await;
        }
    }
}

impl Evict for Slot {
    fn evict(&self) {
        self.evicted.cancel();
    }
}
