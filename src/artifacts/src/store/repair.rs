//! Creates missing replicas. Each server compares its own objects with the other servers' disks and
//! offers the objects that they lack. Repair therefore needs no record of missing replicas, which
//! could be lost.
//!
//! A server never deletes an object just because another server did. If repair brings garbage back,
//! the next sweep deletes it again.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use futures::{StreamExt as _, stream};
use parking_lot::Mutex;

use super::{
    ContentStore as _, Result, StoreError, Stored,
    protocol::{HAS_EACH, copy_to},
    servers::{Servers, TICK},
};
use swell_values::digest::Digest;
use swell_wire::content::Placement;

/// Number of objects compared in one batch. It also limits the new objects that wait to be
/// compared.
const PAGE: usize = 5000;
/// Number of objects that are copied concurrently.
const COPIED_AT_ONCE: usize = 4;
/// Interval between full passes while no replica is missing and no server changes.
const PASS_EVERY: Duration = Duration::from_secs(3600);
/// Minimum pause between passes while replicas are missing.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// The pause between passes is this multiple of the time that counting took. A larger store then
/// spends no larger share of its time on counting.
const PAUSE_FACTOR: u32 = 50;

/// Repairs the replicas of the objects on this server's disk.
pub(super) struct Repair {
    servers: Arc<Servers>,
    /// New objects that may be missing a replica, with their sizes. If this map fills up, a full
    /// pass follows.
    noted: Mutex<BTreeMap<Digest, u64>>,
    /// Whether some new objects were left unrepaired since the last pass began. That pass may not
    /// have counted them.
    needs_pass: AtomicBool,
}

/// An object of this disk, and the servers that are known to have it.
struct Copies {
    stored: Stored,
    holders: BTreeSet<u64>,
}

impl Repair {
    pub fn new(servers: Arc<Servers>) -> Self {
        Self { servers, noted: Mutex::default(), needs_pass: AtomicBool::new(false) }
    }

    /// Schedules a check of an object's replicas.
    pub fn note(&self, stored: Stored) {
        let mut noted = self.noted.lock();
        if noted.len() < PAGE {
            noted.insert(stored.digest, stored.size);
        }
    }

    /// Repairs new objects concurrently with the full passes, because a pass may take hours.
    pub async fn run(&self) -> Infallible {
        tokio::select! {
            never = self.repair_noted() => never,
            never = self.repeat_passes() => never,
        }
    }

    async fn repair_noted(&self) -> Infallible {
        loop {
            tokio::time::sleep(TICK).await;
            let noted = std::mem::take(&mut *self.noted.lock());
            if !noted.is_empty() {
                let was_full = noted.len() == PAGE;
                let (_, left) = self
                    .repair(
                        noted.into_iter().map(|(digest, size)| Stored { digest, size }).collect(),
                    )
                    .await;
                self.servers.backlog.send_modify(|backlog| {
                    backlog.missing_replicas =
                        backlog.missing_replicas.map(|missing_replicas| missing_replicas + left)
                });
                self.needs_pass.fetch_or(was_full || left > 0, Ordering::Relaxed);
            }
        }
    }

    async fn repeat_passes(&self) -> Infallible {
        let mut seen = None;
        let mut passed_at = Instant::now();
        let mut pause = RETRY_AFTER;
        loop {
            tokio::time::sleep(TICK).await;
            let now = Some(self.servers.topology());
            let lacks_replicas = self.servers.missing_replicas() != Some(0)
                || self.needs_pass.load(Ordering::Relaxed);
            if now != seen || passed_at.elapsed() >= if lacks_replicas { pause } else { PASS_EVERY }
            {
                self.needs_pass.store(false, Ordering::Relaxed);
                match self.pass().await {
                    Ok(counted_in) => {
                        pause = (counted_in * PAUSE_FACTOR).clamp(RETRY_AFTER, PASS_EVERY)
                    }
                    Err(error) => {
                        tracing::warn!(%error, "failed to compare content with other servers");
                        self.servers.backlog.send_modify(|backlog| backlog.missing_replicas = None);
                    }
                }
                seen = now;
                passed_at = Instant::now();
            }
        }
    }

    /// Compares and repairs all objects. Counts the missing replicas first, so that operators can
    /// see how much work is left. Returns the time that counting took.
    async fn pass(&self) -> Result<Duration> {
        let mut after = None;
        let (has_work, counted_in) = self.count().await?;
        if !has_work {
            return Ok(counted_in);
        }

        while let Some(page) = self.next_page(&mut after).await? {
            let (repaired, _) = self.repair(page).await;
            self.servers.backlog.send_modify(|backlog| {
                backlog.missing_replicas = backlog
                    .missing_replicas
                    .map(|missing_replicas| missing_replicas.saturating_sub(repaired))
            });
        }
        Ok(self.count().await?.1)
    }

    async fn next_page(&self, after: &mut Option<Digest>) -> Result<Option<Vec<Stored>>> {
        // A server that is alone has nothing to compare.
        if self.servers.peers.others().is_empty() {
            return Ok(None);
        }
        let page = self.servers.disk.list(*after, PAGE).await?;
        *after = page.last().map(|stored| stored.digest);
        Ok(after.map(|_| page))
    }

    /// Counts and publishes the backlog. Returns whether any repair is possible now, and the time
    /// that listing this disk took.
    async fn count(&self) -> Result<(bool, Duration)> {
        let topology = self.servers.topology();
        let placement = &topology.placement;
        let id = self.servers.peers.id();
        let mut missing_replicas = 0;
        let mut last_copies = 0;
        let mut has_work = false;
        let mut after = None;
        let mut took = Duration::ZERO;
        let mut began = Instant::now();

        while let Some(page) = self.next_page(&mut after).await? {
            took += began.elapsed();
            for Copies { stored: Stored { digest, .. }, holders } in self.find_copies(page).await {
                missing_replicas += u64::from(placement.missing(&holders) > 0);
                // One other copy is not enough: its server may be leaving too.
                last_copies += u64::from(placement.voters_among(&holders) < placement.quorum());
                has_work = has_work
                    || !placement.repairs(digest, &holders).is_empty()
                    || placement.is_surplus(digest, &holders, id);
            }
            began = Instant::now();
        }

        let last_copies = topology.is_leaving.then_some(last_copies);
        self.servers.backlog.send_modify(|backlog| {
            backlog.missing_replicas = Some(missing_replicas);
            backlog.last_copies = last_copies;
            backlog.counted_for = Some(topology);
        });
        Ok((has_work, took))
    }

    async fn find_copies(&self, objects: Vec<Stored>) -> Vec<Copies> {
        let digests = objects.iter().map(|stored| stored.digest).collect();
        let mut answers = self.servers.ask_each(self.servers.answering(), &HAS_EACH, digests);
        let here = BTreeSet::from([self.servers.peers.id()]);
        let mut found: Vec<Copies> =
            objects.into_iter().map(|stored| Copies { stored, holders: here.clone() }).collect();
        while let Some((server, has_each)) = answers.next().await {
            for (copies, has) in found.iter_mut().zip(has_each.unwrap_or_default()) {
                copies.holders.extend(has.then_some(server));
            }
        }
        found
    }

    /// Returns how many of the objects were repaired, and how many still lack a copy.
    async fn repair(&self, objects: Vec<Stored>) -> (u64, u64) {
        let mut repaired = 0;
        let mut left = 0;
        let mut failure = None;
        let settle = |mut copies: Copies| async move {
            // Get a fresh placement for each object, so that a server that dies is not tried for
            // the rest of the page.
            let placement = self.servers.placement();
            let before = placement.missing(&copies.holders);
            let settled = self.settle(&placement, &mut copies).await;
            (before, placement.missing(&copies.holders), settled)
        };

        let mut outcomes = stream::iter(self.find_copies(objects).await)
            .map(settle)
            .buffer_unordered(COPIED_AT_ONCE);
        while let Some((before, missing, settled)) = outcomes.next().await {
            repaired += u64::from(before > 0 && missing == 0);
            left += u64::from(missing > 0);
            failure = settled.err().or(failure);
        }

        if let Some(error) = failure {
            tracing::warn!(%error, repaired, left, "failed to repair content, trying again");
        }
        (repaired, left)
    }

    /// Creates the missing replicas of an object, or deletes this server's copy if it is surplus.
    async fn settle(&self, placement: &Placement, copies: &mut Copies) -> Result<(), String> {
        let digest = copies.stored.digest;
        if placement.is_surplus(digest, &copies.holders, self.servers.peers.id()) {
            return match self.servers.disk.delete(digest).await {
                Ok(_) | Err(StoreError::Leased { .. }) => Ok(()),
                Err(error) => Err(error.to_string()),
            };
        }

        let mut settled = Ok(());
        for server in placement.repairs(digest, &copies.holders) {
            let copied = copy_to(&self.servers.peers, server, copies.stored).await;
            copies.holders.extend(copied.is_ok().then_some(server));
            settled = settled.and(copied);
        }
        settled
    }
}
