//! The totals of the last five minutes. The caller supplies the current time.

use std::collections::VecDeque;

use crate::{
    ending::Class,
    observation::{Familiarity, Observation},
    source::Quota,
    timeline::{SLOT_SECONDS, Slot, TIMELINE_SLOTS, Timeline},
    totals::{HealthCounts, Totals},
};

/// Number of completed slots that are kept in addition to the current one.
const SLOTS: u64 = 60;

/// Totals in slots of five seconds. A slot without requests takes no memory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Recent {
    /// Slot numbers with their totals, oldest first.
    slots: VecDeque<(u64, Totals)>,
    /// A quota for each class, which lasts for the Unix minute `minute`.
    quotas: [Quota; 3],
    minute: u64,
}

impl Recent {
    /// Counts a request that ended in `second`. If the clock has jumped backward, the history is
    /// shifted by the same amount.
    pub fn record(&mut self, second: u64, seen: &Observation<'_>, familiarity: &Familiarity) {
        if self.minute != second / 60 {
            self.minute = second / 60;
            self.quotas = Default::default();
        }

        let class = familiarity.class_of(seen.ending);
        let quota = &mut self.quotas[class as usize];
        let is_ignored = familiarity.is_stray
            || (familiarity.has_many_sources && !quota.admit(seen.source, class));
        let is_lost = familiarity.is_route_lost(seen.ending);

        let Some(totals) = self.totals_at(second) else { return };
        if is_ignored {
            totals.ignore(seen, class);
            if familiarity.is_main_client && !familiarity.is_stray {
                totals.add_health(HealthCounts {
                    lost: 0,
                    main_requests: (!seen.is_late).into(),
                    main_errors: (class == Class::Failed).into(),
                    main_lost: is_lost.into(),
                    saved: 0,
                });
            }
        } else {
            totals.count(seen, class);
            if is_lost {
                totals.add_health(HealthCounts { lost: 1, ..HealthCounts::default() });
            }
        }
    }

    /// Notes that a retry has answered a request which was recorded as failed.
    pub fn record_saved(&mut self, second: u64) {
        if let Some(totals) = self.totals_at(second) {
            totals.add_health(HealthCounts { saved: 1, ..HealthCounts::default() });
        }
    }

    fn totals_at(&mut self, second: u64) -> Option<&mut Totals> {
        let slot = second / SLOT_SECONDS;
        let newest = self.slots.back().map(|(newest, _)| *newest);
        match newest {
            // Threads may record slightly out of order, so going back one slot does not count as a
            // clock jump.
            Some(newest) if newest > slot + 1 => self.move_back(newest - slot),
            Some(newest) if newest >= slot => {}
            _ => {
                self.slots.retain(|(kept, _)| kept + SLOTS >= slot);
                self.slots.push_back((slot, Totals::default()));
            }
        }
        self.slots.back_mut().map(|(_, totals)| totals)
    }

    /// The totals of the last `seconds`, five minutes at most. Up to four earlier seconds may be
    /// included.
    pub fn totals(&self, now_second: u64, seconds: u64) -> Totals {
        let first = now_second.saturating_add(1).saturating_sub(seconds.min(SLOTS * SLOT_SECONDS))
            / SLOT_SECONDS;
        let wanted = first..=now_second / SLOT_SECONDS + 1;
        let mut sum = Totals::default();
        for (slot, totals) in &self.slots {
            if wanted.contains(slot) {
                sum.add(totals);
            }
        }
        sum
    }

    /// The last minute, slot by slot.
    pub fn timeline(&self, now_second: u64) -> Timeline {
        let mut slots = [Slot::default(); TIMELINE_SLOTS];
        for (number, totals) in &self.slots {
            let age = (now_second / SLOT_SECONDS).saturating_sub(*number);
            if let Some(slot) = usize::try_from(age).ok().and_then(|age| slots.get_mut(age)) {
                *slot = slot.plus(totals.into());
            }
        }
        slots.into_iter().collect()
    }

    fn move_back(&mut self, slots: u64) {
        self.slots.retain(|(slot, _)| *slot >= slots);
        for (slot, _) in &mut self.slots {
            *slot -= slots;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Outcome;

    fn record(recent: &mut Recent, second: u64) {
        recent.record(second, &Outcome::default().into(), &Familiarity::default());
    }

    fn one_each_second(seconds: std::ops::Range<u64>) -> Recent {
        let mut recent = Recent::default();
        seconds.for_each(|second| record(&mut recent, second));
        recent
    }

    #[test]
    fn only_the_last_five_minutes_are_kept() {
        let recent = one_each_second(0..1000);
        assert_eq!(
            [60, 300, u64::MAX].map(|seconds| recent.totals(999, seconds).requests),
            [60, 300, 300]
        );
        assert_eq!(recent.totals(2000, 300).requests, 0);
        assert!(recent.slots.len() <= 61);
    }

    #[test]
    fn clock_that_jumps_back_keeps_the_history() {
        let mut recent = one_each_second(9000..10_000);
        record(&mut recent, 4999);
        assert_eq!(recent.totals(4999, 60).requests, 61);
        for second in [u64::MAX, 0] {
            record(&mut recent, second);
        }
        assert_eq!(recent.totals(0, 60).requests, 2);
    }
}
