//! Chooses the instance for a request. Instances in the gateway's zone come first, then those in
//! its region. Among the nearest, the less loaded of two random instances wins. An ejected instance
//! is used only if no other is left.
//!
//! Two random choices (Mitzenmacher, *The Power of Two Choices in Randomized Load Balancing*, 2001)
//! spread load almost as well as comparing all instances. They also keep many gateways from
//! choosing the same instance at once.

use std::{net::SocketAddr, sync::Arc};

use super::{affinity::Affinity, endpoint::Endpoint};
use crate::telemetry::measure::ReleaseMeter;
use swell_values::ids::ReleaseId;
use swell_wire::routing::table::Instance;

/// The location of a gateway. A field is empty if it is not configured.
#[derive(Debug, Clone, Default)]
pub struct Place {
    pub region: String,
    pub zone: String,
}

/// How far an instance is from the gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Distance {
    SameZone,
    SameRegion,
    Far,
}

impl Place {
    /// How far `instance` is from here. Zones of different regions may have the same name.
    pub fn distance(&self, instance: &Instance) -> Distance {
        let is_same_region = !self.region.is_empty() && instance.region == self.region;
        let is_same_zone = !self.zone.is_empty() && instance.zone == self.zone;
        match (is_same_region, is_same_zone) {
            (true, true) => Distance::SameZone,
            (false, true) if self.region.is_empty() => Distance::SameZone,
            (true, false) => Distance::SameRegion,
            (false, _) => Distance::Far,
        }
    }
}

/// An instance that takes requests.
#[derive(Debug)]
pub struct Candidate {
    pub release: Arc<ReleaseId>,
    pub endpoint: Arc<Endpoint>,
    /// The request counters of the instance's release.
    pub meter: Arc<ReleaseMeter>,
    /// Whether its target is lost.
    pub is_lost: bool,
    /// Whether it belongs to the new release of a split.
    pub is_new: bool,
}

/// A pool of instances, grouped by [`Distance`].
#[derive(Debug, Default)]
pub struct Candidates([Vec<Arc<Candidate>>; 3]);

impl Candidates {
    /// Adds an instance.
    pub fn add(&mut self, distance: Distance, candidate: Arc<Candidate>) {
        self.0[distance as usize].push(candidate);
    }

    /// Whether the pool has no instance at all, ejected or not.
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(Vec::is_empty)
    }

    /// All instances, the nearest first.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Candidate>> {
        self.0.iter().flatten()
    }
}

/// What the choice of an instance depends on, besides the instances.
#[derive(Debug, Clone, Copy)]
pub struct Choice<'t> {
    /// The addresses at which the request has already failed.
    pub tried: &'t [SocketAddr],
    /// The user, if the service keeps each user on one instance. The load then does not count.
    pub affinity: Option<Affinity>,
    pub now_ms: u64,
}

/// Like [`pick_untried`], but falls back to an instance that was already tried. Returns `None` only
/// if all pools are empty.
pub fn pick<'p>(pools: &[&'p Candidates], choice: Choice<'_>) -> Option<&'p Arc<Candidate>> {
    pick_untried(pools, choice, |_| true).or_else(|| pick_among(pools, choice, |_| true))
}

/// Chooses an `allowed` instance that was not tried, preferring earlier pools. An ejected instance
/// is used if no other is left, so the last instance always stays in use. A retry avoids instances
/// on lost targets, because most of those may be gone.
pub fn pick_untried<'p>(
    pools: &[&'p Candidates],
    choice: Choice<'_>,
    allowed: impl Fn(&Candidate) -> bool,
) -> Option<&'p Arc<Candidate>> {
    let fresh = |c: &Candidate| allowed(c) && !choice.tried.contains(&c.endpoint.address);
    let usable = |c: &Candidate| fresh(c) && !c.endpoint.is_ejected(choice.now_ms);
    pick_among(pools, choice, |c| usable(c) && (choice.tried.is_empty() || !c.is_lost))
        .or_else(|| pick_among(pools, choice, usable))
        .or_else(|| pick_among(pools, choice, fresh))
}

fn pick_among<'p>(
    pools: &[&'p Candidates],
    choice: Choice<'_>,
    allowed: impl Fn(&Candidate) -> bool,
) -> Option<&'p Arc<Candidate>> {
    pools.iter().flat_map(|pool| &pool.0).find_map(|list| match choice.affinity {
        Some(user) => list.iter().filter(|c| allowed(c)).max_by_key(|c| user.score(&c.endpoint)),
        None => less_loaded_of_two(list, &allowed),
    })
}

fn less_loaded_of_two(
    list: &[Arc<Candidate>],
    allowed: impl Fn(&Candidate) -> bool,
) -> Option<&Arc<Candidate>> {
    if list.len() <= 1 {
        return list.first().filter(|only| allowed(only));
    }
    let (first, second) = two_of(list.len());
    if allowed(&list[first]) && allowed(&list[second]) {
        return Some(less_loaded(&list[first], &list[second]));
    }

    // Filter the whole list only if a random draw hit an instance that is not allowed.
    let rest: Vec<&Arc<Candidate>> = list.iter().filter(|c| allowed(c)).collect();
    match rest.len() {
        0 => None,
        1 => Some(rest[0]),
        count => {
            let (first, second) = two_of(count);
            Some(less_loaded(rest[first], rest[second]))
        }
    }
}

/// Draws two different indices below `count`, which is at least 2.
fn two_of(count: usize) -> (usize, usize) {
    let first = fastrand::usize(..count);
    let second = fastrand::usize(..count - 1);
    (first, if second >= first { second + 1 } else { second })
}

fn less_loaded<'a>(a: &'a Arc<Candidate>, b: &'a Arc<Candidate>) -> &'a Arc<Candidate> {
    if b.endpoint.in_flight() < a.endpoint.in_flight() { b } else { a }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::instances::endpoint::FAILURES_BEFORE_EJECTION;

    const FIRST: Choice<'static> = Choice { tried: &[], affinity: None, now_ms: 2 };

    fn candidate(port: u16) -> Arc<Candidate> {
        let endpoint = Arc::new(Endpoint::new(([127, 0, 0, 1], port).into()).unwrap());
        let release = Arc::new("shop@1".parse().unwrap());
        Arc::new(Candidate {
            release,
            endpoint,
            meter: Arc::default(),
            is_lost: false,
            is_new: false,
        })
    }

    fn eject(candidate: &Arc<Candidate>) {
        for _ in 0..FAILURES_BEFORE_EJECTION {
            candidate.endpoint.failed(1);
        }
        assert!(candidate.endpoint.is_ejected(2));
    }

    fn port(candidates: &Candidates, tried: &[SocketAddr]) -> u16 {
        pick(&[candidates], Choice { tried, ..FIRST }).unwrap().endpoint.address.port()
    }

    #[test]
    fn other_zone_is_used_only_when_own_zone_is_ejected() {
        let candidates = Candidates([vec![candidate(1), candidate(2)], vec![], vec![candidate(3)]]);
        assert!((0..100).all(|_| port(&candidates, &[]) != 3));
        candidates.0[0].iter().for_each(eject);
        assert!((0..100).all(|_| port(&candidates, &[]) == 3));
    }

    #[test]
    fn last_instance_stays_in_use_when_ejected_or_tried() {
        let candidates = Candidates([vec![candidate(1)], vec![], vec![]]);
        eject(&candidates.0[0][0]);
        assert_eq!(port(&candidates, &[]), 1);
        assert_eq!(port(&candidates, &[candidates.0[0][0].endpoint.address]), 1);
        assert!(pick(&[&Candidates::default()], FIRST).is_none());
    }

    #[test]
    fn tried_instance_is_avoided_while_there_is_another() {
        let candidates = Candidates([vec![candidate(1), candidate(2)], vec![], vec![]]);
        let tried = [candidates.0[0][0].endpoint.address];
        assert!((0..100).all(|_| port(&candidates, &tried) == 2));
    }

    #[test]
    fn load_is_spread_evenly() {
        let candidates = Candidates([(1..=10).map(candidate).collect(), vec![], vec![]]);
        let guards: Vec<_> =
            (0..1000).map(|_| pick(&[&candidates], FIRST).unwrap().endpoint.begin()).collect();
        let most = candidates.iter().map(|c| c.endpoint.in_flight()).max().unwrap();
        assert!(most <= 105, "{most} of {} on one of ten", guards.len());
    }
}
