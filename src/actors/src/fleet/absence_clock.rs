//! Tracks how long each target's agent has been disconnected, by this leader's [`awake_clock`]. A
//! new leader gives every target the full grace period.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use roaring::RoaringBitmap;

use crate::supervision::awake_clock;
use swell_records::fleet::TARGET_GRACE;
use swell_values::units::Millis;

/// Measures how long the agents of targets have been away.
#[derive(Debug)]
pub(crate) struct AbsenceClock {
    began: Duration,
    absences: Mutex<Absences>,
}

#[derive(Debug, Default)]
struct Absences {
    connected: RoaringBitmap,
    gone_since: BTreeMap<u32, Duration>,
}

impl AbsenceClock {
    /// Creates a clock that has not seen any target yet.
    pub fn new() -> Self {
        Self { began: awake_clock::for_policies(), absences: Mutex::new(Absences::default()) }
    }

    /// The time for which this leader has been watching.
    pub fn watched_for(&self) -> Millis {
        Millis(awake_clock::for_policies().saturating_sub(self.began).as_millis() as u64)
    }

    /// Records which targets are connected now.
    pub fn update(&self, connected: RoaringBitmap) {
        self.absences().update(connected, awake_clock::for_policies());
    }

    /// Returns the targets in `all` that have been disconnected for longer than the grace period,
    /// and are not `lost` already.
    pub fn gone(&self, all: &RoaringBitmap, lost: &RoaringBitmap) -> RoaringBitmap {
        self.absences().gone(all, lost, awake_clock::for_policies())
    }

    fn absences(&self) -> MutexGuard<'_, Absences> {
        self.absences.lock()
    }
}

impl Absences {
    fn update(&mut self, connected: RoaringBitmap, now: Duration) {
        let went = &self.connected - &connected;
        self.gone_since.extend(went.iter().map(|target| (target, now)));
        self.gone_since.retain(|target, _| !connected.contains(*target));
        self.connected = connected;
    }

    /// A target that was never seen connected counts as absent from the first time it is missed,
    /// because it may have just joined. Lost targets are no longer tracked: there may be many, and
    /// nothing changes for them until they connect.
    fn gone(&mut self, all: &RoaringBitmap, lost: &RoaringBitmap, now: Duration) -> RoaringBitmap {
        let watched = all - lost;
        self.gone_since.retain(|target, _| watched.contains(*target));
        for target in watched - &self.connected {
            self.gone_since.entry(target).or_insert(now);
        }
        let is_over = |since: &Duration| now.saturating_sub(*since) > TARGET_GRACE.as_duration();
        self.gone_since
            .iter()
            .filter(|(_, since)| is_over(since))
            .map(|(target, _)| *target)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GRACE: Duration = TARGET_GRACE.as_duration();
    const MOMENT: Duration = Duration::from_millis(1);

    #[test]
    fn target_that_joins_has_the_whole_grace_however_long_the_leader_has_led() {
        let mut absences = Absences::default();
        let hour = Duration::from_secs(3600);
        let none = RoaringBitmap::new();
        absences.update(RoaringBitmap::from([0]), Duration::ZERO);
        assert_eq!(absences.gone(&RoaringBitmap::from([0]), &none, Duration::ZERO), none);

        let all = RoaringBitmap::from([0, 1]);
        assert_eq!(absences.gone(&all, &none, hour), none, "its presence is not recorded yet");
        assert_eq!(absences.gone(&all, &none, hour + GRACE), none);
        let late = hour + GRACE + MOMENT;
        assert_eq!(
            absences.gone(&all, &none, late),
            RoaringBitmap::from([1]),
            "it never connected"
        );

        absences.update(RoaringBitmap::from([1]), late);
        assert_eq!(absences.gone(&all, &none, late + GRACE), none);
        assert_eq!(absences.gone(&all, &none, late + GRACE + MOMENT), RoaringBitmap::from([0]));
        assert_eq!(
            absences.gone(&RoaringBitmap::from([1]), &none, late + hour),
            none,
            "the other one was removed"
        );
    }

    #[test]
    fn lost_target_is_not_walked_again_and_has_the_whole_grace_once_it_was_back() {
        let mut absences = Absences::default();
        let none = RoaringBitmap::new();
        let all = RoaringBitmap::from([0, 1]);
        absences.update(all.clone(), Duration::ZERO);
        absences.update(RoaringBitmap::from([0]), Duration::ZERO);
        let lost = absences.gone(&all, &none, GRACE + MOMENT);
        assert_eq!(lost, RoaringBitmap::from([1]));
        assert_eq!(absences.gone(&all, &lost, 2 * GRACE), none);
        assert!(absences.gone_since.is_empty(), "{absences:?}");
        absences.update(all.clone(), 3 * GRACE);
        absences.update(none.clone(), 3 * GRACE);
        assert_eq!(absences.gone(&all, &none, 4 * GRACE), none);
        assert_eq!(absences.gone(&all, &none, 4 * GRACE + MOMENT), all);
    }
}
