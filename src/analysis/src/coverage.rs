//! Remembers which parts of a site a release has lately served, and on which it has failed.
//!
//! The watch compares releases that had their users at different times. Their shares of failures
//! say nothing if they were asked for different things: a crawler that finds a page which is broken
//! in both would convict whichever release it happened to meet.

use std::{collections::BTreeMap, mem};

use siphasher::sip::SipHasher13;

use crate::route::Route;

/// The parts of a site are hashed into this many places. A collision only makes a part look served.
const PLACES: u64 = 512;

/// A period ends once it has both this length and this many requests. So a release that has lost
/// its users keeps its last ones, and a quiet site has enough of them.
const PERIOD_SECONDS: u64 = 30;
const PERIOD_REQUESTS: u64 = 50;

/// A release has been asked for what failed if it served the parts with one failure in this many.
const COVERED_ONE_IN: u64 = 4;

/// A monitor asks for fewer parts than this.
const PARTS_OF_USERS_MIN: usize = 3;

/// The requests of one release in its last two periods, by the part of the site.
#[derive(Debug, Clone, Default)]
pub struct Coverage {
    earlier: Period,
    current: Period,
}

#[derive(Debug, Clone, Default)]
struct Period {
    began: u64,
    requests: u64,
    parts: BTreeMap<u16, Part>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Part {
    served: u64,
    failed: u64,
}

impl Coverage {
    /// Counts a request for `route` that ended in the Unix `second`.
    pub fn record(&mut self, second: u64, route: &Route, has_failed: bool) {
        let is_over = second.abs_diff(self.current.began) >= PERIOD_SECONDS
            && self.current.requests >= PERIOD_REQUESTS;
        if is_over {
            self.earlier = mem::take(&mut self.current);
        }
        if self.current.requests == 0 {
            self.current.began = second;
        }
        self.current.requests += 1;

        let part = self.current.parts.entry(place_of(route)).or_default();
        if has_failed {
            part.failed += 1;
        } else {
            part.served += 1;
        }
    }

    /// Whether this release has served the parts on which it or the `other` one has failed. None
    /// without failures.
    pub fn serves_what_failed(&self, other: &Self) -> Option<bool> {
        let mut failed = 0;
        let mut covered = 0;
        for (place, part) in self.parts().chain(other.parts()) {
            failed += part.failed;
            if self.has_served(*place) {
                covered += part.failed;
            }
        }
        (failed > 0).then_some(covered * COVERED_ONE_IN >= failed)
    }

    /// Whether more of the site was served than a monitor asks for.
    pub fn is_varied(&self) -> bool {
        let served = |period: &Period| period.parts.values().filter(|it| it.served > 0).count();
        served(&self.earlier).max(served(&self.current)) >= PARTS_OF_USERS_MIN
    }

    fn parts(&self) -> impl Iterator<Item = (&u16, &Part)> {
        self.earlier.parts.iter().chain(&self.current.parts)
    }

    fn has_served(&self, place: u16) -> bool {
        let periods = [&self.earlier, &self.current];
        periods.iter().any(|period| period.parts.get(&place).is_some_and(|part| part.served > 0))
    }
}

/// A part is a method and the first segment of a path, because later ones may be names that no two
/// requests share.
fn place_of(route: &Route) -> u16 {
    let text = route.as_str();
    let end = text.match_indices('/').nth(1).map_or(text.len(), |(at, _)| at);
    (SipHasher13::new().hash(&text.as_bytes()[..end]) % PLACES) as u16
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(requests: &[(&str, bool, u64)]) -> Coverage {
        let mut coverage = Coverage::default();
        let each = requests.iter().flat_map(|one| std::iter::repeat_n(one, one.2 as usize));
        for (second, (path, has_failed, _)) in (0..).zip(each) {
            coverage.record(second, &Route::of("GET", path), *has_failed);
        }
        coverage
    }

    #[test]
    fn release_covers_only_the_failures_of_pages_that_it_has_served() {
        let new = after(&[("/", false, 30), ("/posts/first", true, 5)]);
        assert_eq!(after(&[("/", false, 30)]).serves_what_failed(&new), Some(false));
        assert_eq!(after(&[("/posts/first", true, 1)]).serves_what_failed(&new), Some(false));
        assert_eq!(after(&[("/posts/second", false, 1)]).serves_what_failed(&new), Some(true));
        assert_eq!(after(&[("/", false, 1)]).serves_what_failed(&Coverage::default()), None);
    }

    #[test]
    fn failures_are_forgotten_after_two_periods() {
        let new = after(&[("/boom", true, 40), ("/", false, 120), ("/cart", true, 2)]);
        assert_eq!(after(&[("/cart", false, 1)]).serves_what_failed(&new), Some(true));
    }

    #[test]
    fn monitor_is_not_varied() {
        assert!(!after(&[("/", false, 400)]).is_varied());
        assert!(after(&[("/", false, 1), ("/cart", false, 1), ("/pay", false, 1)]).is_varied());
    }
}
