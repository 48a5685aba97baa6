//! Lets tests and the simulation show the watch a fault, without gateways.

use std::collections::VecDeque;

use swell_analysis::{HANG_US_MIN, Slot, Timeline};
use swell_records::{
    cluster::Cluster,
    rollout::{Deployment, RolloutAction, RolloutHead, watch::WatchPhase},
    tables::{ReadTables, key},
};
use swell_values::units::Millis;

use super::{WatchReading, WatchTimers, next_watch_step};

/// The requests of the whole deployment in five seconds.
const SLOT_REQUESTS: u64 = 200;

/// What makes requests fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    None,
    /// No request comes.
    Silence,
    /// The new release fails under any load.
    Release,
    /// The new release answers nothing, under any load.
    Hang,
    /// A release fails if it has more than this percentage of the users.
    Above(u64),
    /// Both releases fail.
    Outage,
    /// Both releases fail while the new one has users.
    Flood,
    /// Only the services that the deployment calls fail, while the new release has users.
    CalleeFlood,
    /// Both releases fail while instances of the new one run.
    Leak,
    /// A page that is broken in both releases is asked of only one of them.
    Crawler {
        is_at_new: bool,
    },
    /// The old release fails these percentages of its requests, and the new one those.
    Percent {
        old: u64,
        new: u64,
    },
}

impl Fault {
    /// The percentage of failures in one release, while the new one has `share` of the users.
    fn percent(self, is_new: bool, share: u64, is_recalled: bool) -> u64 {
        let fails = match self {
            Self::None | Self::Silence | Self::CalleeFlood => false,
            Self::Hang => return if is_new { 100 } else { 0 },
            Self::Percent { old, new } => return if is_new { new } else { old },
            Self::Release => is_new,
            Self::Crawler { is_at_new } => is_new == is_at_new,
            Self::Above(limit) => (if is_new { share } else { 100 - share }) > limit,
            Self::Outage => true,
            Self::Flood => share > 0,
            Self::Leak => !is_recalled,
        };
        if fails { 40 } else { 0 }
    }

    /// Five seconds of the new release, of the old one, and of the callees.
    fn slots(self, deployment: &Deployment) -> [Slot; 3] {
        let share = share_of_new(deployment);
        let slot = |users: u64, percent: u64, latency_us: u64| {
            let requests = if self == Self::Silence { 0 } else { SLOT_REQUESTS * users / 100 };
            let errors = requests * percent / 100;
            Slot { requests, errors, weighted_us: requests * latency_us }
        };
        let percent = |is_new| self.percent(is_new, share, deployment.recall.is_some());
        let latency_us = if self == Self::Hang { HANG_US_MIN } else { 1000 };
        let of_callees = if self == Self::CalleeFlood && share > 0 { 40 } else { 0 };
        [
            slot(share, percent(true), latency_us),
            slot(100 - share, percent(false), 1000),
            slot(100, of_callees, 1000),
        ]
    }
}

/// The percentage of the users that the new release has.
fn share_of_new(deployment: &Deployment) -> u64 {
    let phase = deployment.watch.as_ref().map(|watch| watch.phase);
    let is_stable = deployment.watch.as_ref().map(|it| &it.new) == deployment.stable.as_ref();
    match (&deployment.split, phase) {
        (_, Some(WatchPhase::WentBack { .. })) => 0,
        (Some(split), _) => u64::from(split.weight().0) / 10_000,
        (None, _) if is_stable || deployment.rollout.is_some() => 100,
        (None, _) => 0,
    }
}

/// A leader that looks at one deployment every five seconds.
#[derive(Debug, Default)]
pub struct Watcher {
    timers: WatchTimers,
    elapsed: Millis,
    /// What the gateways have measured, newest first.
    slots: VecDeque<[Slot; 3]>,
}

impl Watcher {
    /// The first step within `seconds` of `fault`.
    pub fn step<T: ReadTables>(
        &mut self,
        tables: &T,
        deployment: &Deployment,
        fault: Fault,
        seconds: u64,
    ) -> Option<RolloutAction> {
        let rollout: RolloutHead = tables.get(&key(deployment.open_watch()?.rollout.0)).unwrap()?;
        let began = Cluster::load(tables).unwrap().clock.real();
        (0..=seconds / 5).find_map(|look| {
            self.slots.push_front(fault.slots(deployment));
            self.elapsed.0 += 5000;
            let timeline = |of: usize| Timeline::from_iter(self.slots.iter().map(|all| all[of]));
            let reading = WatchReading {
                new: timeline(0),
                old: timeline(1),
                unserved: Timeline::default(),
                callees: timeline(2),
                has_users: true,
                is_old_untried: fault == Fault::Crawler { is_at_new: true },
                is_new_untried: fault == Fault::Crawler { is_at_new: false },
                monotonic: self.elapsed,
            };
            let now = began.plus(Millis::from_secs(5 * look));
            next_watch_step(tables, deployment, &rollout, &reading, &mut self.timers, now).unwrap()
        })
    }
}

/// The first step that a new leader takes under `fault`, in the time that any step may need.
pub fn step_under<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    fault: Fault,
) -> Option<RolloutAction> {
    Watcher::default().step(tables, deployment, fault, 140)
}
