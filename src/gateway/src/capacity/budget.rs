//! A limited resource that all threads share. `ledger` decides who gives way, and this file tells
//! them.

use std::{
    cmp::Reverse,
    collections::HashMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use parking_lot::Mutex;

use super::ledger::{Ledger, Owner, Share};
use crate::clock::now_ms;

/// Minimum time between two warnings about one budget.
const WARN_EVERY_MS: u64 = 60_000;

/// Something that can be made to give up what it holds.
pub trait Evict: Send + Sync {
    /// Frees the resource promptly. Any thread may call this, also more than once.
    fn evict(&self);
}

/// A resource with a limit.
#[derive(Debug)]
pub struct Budget {
    pub name: &'static str,
    pub limit: u64,
    /// Number of claims that had to give way.
    pub evictions: AtomicU64,
    next_warning_ms: AtomicU64,
    claims: Mutex<Claims>,
}

#[derive(Debug)]
struct Claims {
    ledger: Ledger,
    by_id: HashMap<u64, Entry>,
    last_id: u64,
}

#[derive(Debug)]
struct Entry {
    owner: Owner,
    share: Share,
    holder: Weak<dyn Evict>,
}

impl Claims {
    fn insert(&mut self, entry: Entry) {
        self.ledger.add(&entry.owner, entry.share);
        self.by_id.insert(entry.share.id.0, entry);
    }

    fn remove(&mut self, id: u64) -> Option<Entry> {
        let entry = self.by_id.remove(&id)?;
        self.ledger.remove(&entry.owner, entry.share);
        Some(entry)
    }
}

impl Budget {
    pub fn new(name: &'static str, limit: u64) -> Arc<Self> {
        let claims = Claims { ledger: Ledger::new(limit), by_id: HashMap::new(), last_id: 0 };
        Arc::new(Self {
            name,
            limit,
            evictions: AtomicU64::new(0),
            next_warning_ms: AtomicU64::new(0),
            claims: Mutex::new(claims),
        })
    }

    /// The sum of all claims. It never exceeds the limit.
    pub fn used(&self) -> u64 {
        self.claims.lock().ledger.used()
    }

    /// Opens a claim of size zero.
    pub fn claim(self: &Arc<Self>, owner: Owner, holder: Weak<dyn Evict>) -> Claim {
        let mut claims = self.claims.lock();
        claims.last_id += 1;
        let id = claims.last_id;
        claims.insert(Entry { owner, share: Share { amount: 0, id: Reverse(id) }, holder });
        Claim { budget: Arc::clone(self), id }
    }

    /// Whether a warning may be logged now. A flood of clients must not flood the log.
    pub fn may_warn(&self) -> bool {
        let now = now_ms();
        let postpone = |next| (next <= now).then_some(now + WARN_EVERY_MS);
        self.next_warning_ms.fetch_update(Relaxed, Relaxed, postpone).is_ok()
    }

    /// Call this without the lock, because the holder releases its other claims.
    fn evict(&self, entry: &Entry) {
        self.evictions.fetch_add(1, Relaxed);
        if self.may_warn() {
            let client = entry.owner.client;
            tracing::warn!(budget = self.name, %client, "budget is full, evicting its largest user");
        }
        if let Some(holder) = entry.holder.upgrade() {
            holder.evict();
        }
    }
}

/// A part of a budget, held until it is dropped or evicted.
#[derive(Debug)]
pub struct Claim {
    budget: Arc<Budget>,
    id: u64,
}

impl Claim {
    /// Sets the size, and evicts claims until the budget holds. Returns whether this one remains.
    pub fn resize(&self, amount: u64) -> bool {
        let mut claims = self.budget.claims.lock();
        let Some(mut entry) = claims.remove(self.id) else { return false };
        entry.share.amount = amount;
        claims.insert(entry);

        let mut evicted = Vec::new();
        while let Some(entry) = claims.ledger.next_to_evict().and_then(|id| claims.remove(id)) {
            evicted.push(entry);
        }
        let remains = claims.by_id.contains_key(&self.id);
        drop(claims);

        for entry in &evicted {
            self.budget.evict(entry);
        }
        remains
    }

    /// Like [`Self::resize`], for a holder that can do without. It leaves a quarter of the budget
    /// free, unless a heavy client is there to give way. Returns whether the claim has that size.
    pub fn grow_if_spare(&self, amount: u64) -> bool {
        let claims = self.budget.claims.lock();
        let Some(entry) = claims.by_id.get(&self.id) else { return false };
        let growth = amount.saturating_sub(entry.share.amount);
        let may_grow = growth == 0
            || claims.ledger.used() + growth <= self.budget.limit / 4 * 3
            || claims.ledger.has_heavy_client();
        drop(claims);

        may_grow && self.resize(amount)
    }

    /// Counts the claim against another owner.
    pub fn transfer(&self, owner: Owner) {
        let mut claims = self.budget.claims.lock();
        if let Some(entry) = claims.remove(self.id) {
            claims.insert(Entry { owner, ..entry });
        }
    }

    /// Ends the claim before it is dropped.
    pub fn release(&self) {
        self.budget.claims.lock().remove(self.id);
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.release();
    }
}
