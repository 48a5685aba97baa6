//! Adds up the reports of this server's sessions until they are written. Its size grows with the
//! number of services, and not with the number of machines.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::{Mutex, MutexGuard};

use super::intervals::Intervals;
use swell_values::{
    ids::{DeploymentId, EnvironmentName},
    service::{ServedServices, ServiceKey},
    units::Timestamp,
};
use swell_wire::history::{Measurement, TrafficPeriod, Usage};

/// The most pairs of a service and an interval. A gateway's backlog may use only half of them, so
/// that it cannot displace the present.
pub(super) const ENTRIES_MAX: usize = 131_072;

/// The most environments or deployments that one gateway vouches for.
const SCOPES_MAX: usize = 1024;

/// The most that one target can claim for a service.
const TARGET_MAX: Usage = Usage {
    instances: 1024,
    cpu_millis: 4096 * 1000,
    memory_bytes: 64 << 40,
    largest_bytes: 64 << 40,
};

/// Deployments of which a gateway sees the requests. If it reports none, there were none.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    All,
    Environment(EnvironmentName),
    Deployment(DeploymentId),
}

impl Scope {
    /// The scopes of a gateway that serves `served`. They do not overlap.
    pub fn of(served: &ServedServices) -> BTreeSet<Self> {
        match served {
            ServedServices::All => [Self::All].into(),
            ServedServices::Environments(names) => {
                names.iter().take(SCOPES_MAX).cloned().map(Self::Environment).collect()
            }
            ServedServices::Only(services) => {
                let deployments = services.iter().take(SCOPES_MAX).map(ServiceKey::deployment);
                deployments.map(Self::Deployment).collect()
            }
        }
    }
}

/// The contents of an inbox, each entry for one interval.
#[derive(Debug, Default)]
pub(super) struct Collected {
    pub services: BTreeMap<(ServiceKey, u64), Measurement>,
    /// The number of the gateways' periods.
    pub periods: BTreeMap<(Scope, u64), u64>,
}

/// The reports that are not written yet.
#[derive(Debug, Default)]
pub(crate) struct Inbox(Mutex<Collected>);

impl Inbox {
    /// Adds a gateway's period that arrived at `now`. If it does not fit, it is dropped whole, and
    /// so shows as a gap.
    pub fn add_traffic(&self, scopes: &BTreeSet<Scope>, period: TrafficPeriod, now: Timestamp) {
        let intervals = Intervals::current();
        let slot = intervals.slot_of_period(now, period.age);
        let is_backlog = slot + 1 < intervals.slot_at(now);
        let limit = if is_backlog { ENTRIES_MAX / 2 } else { ENTRIES_MAX };

        let mut collected = self.collected();
        let known = collected.services.len() + collected.periods.len();
        if slot < intervals.oldest(now) || known + period.services.len() + scopes.len() > limit {
            return;
        }
        for (service, totals) in period.services {
            let sum = collected.services.entry((service, slot)).or_default();
            sum.traffic.add(&totals.into_plain());
        }
        if !period.is_continued {
            for scope in scopes {
                *collected.periods.entry((scope.clone(), slot)).or_default() += 1;
            }
        }
    }

    /// Adds one target's usage in the interval `slot`. Impossible figures are dropped.
    pub fn add_usage(&self, slot: u64, services: BTreeMap<ServiceKey, Usage>) {
        let mut collected = self.collected();
        for (service, usage) in services {
            let key = (service, slot);
            let has_room =
                collected.services.len() < ENTRIES_MAX || collected.services.contains_key(&key);
            if has_room && is_possible(usage) {
                collected.services.entry(key).or_default().usage.add(usage);
            }
        }
    }

    /// Empties the inbox.
    pub(super) fn take(&self) -> Collected {
        std::mem::take(&mut *self.collected())
    }

    fn collected(&self) -> MutexGuard<'_, Collected> {
        self.0.lock()
    }
}

fn is_possible(usage: Usage) -> bool {
    (1..=TARGET_MAX.instances).contains(&usage.instances)
        && usage.cpu_millis <= TARGET_MAX.cpu_millis
        && usage.memory_bytes <= TARGET_MAX.memory_bytes
        && usage.largest_bytes <= usage.memory_bytes
}

/// The usage that was last written for each service. Files store a run of equal intervals once, so
/// an idle service takes almost no space if its noise is removed.
#[derive(Debug, Default)]
pub(super) struct SteadyUsage(BTreeMap<ServiceKey, Usage>);

impl SteadyUsage {
    /// Replaces each usage with the one written before, if they differ by at most 1%, or by two
    /// thousandths of a core.
    pub fn apply(&mut self, collected: &mut Collected) {
        let before = std::mem::take(&mut self.0);
        for ((service, _), Measurement { usage, .. }) in &mut collected.services {
            if let Some(written) = before.get(service).filter(|written| is_near(written, usage)) {
                *usage = *written;
            }
            self.0.insert(service.clone(), *usage);
        }
    }
}

fn is_near(written: &Usage, now: &Usage) -> bool {
    let near = |written: u64, now: u64| written.abs_diff(now) <= (written / 100).max(2);
    written.instances == now.instances
        && near(written.cpu_millis, now.cpu_millis)
        && near(written.memory_bytes, now.memory_bytes)
        && near(written.largest_bytes, now.largest_bytes)
}
