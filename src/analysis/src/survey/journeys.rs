//! Samples the users of each route, whichever release they have.
//!
//! If the releases do not differ, a user of a route has the new release with a probability of its
//! weight, however active that user is. Each user counts once, at the weight of the latest request.

use std::collections::BTreeMap;

use crate::{
    ending::Ending,
    histogram::bucket_of,
    observation::{Familiarity, Observation},
    report::survey::{USED_ROUTES_MAX, Usage, Usages},
    route::Route,
    source::Source,
    split::{Arm, Shares, User, Weight},
};

/// The most users in one sample, and the most from one address among many.
const USERS_MAX: usize = 256;
const USERS_PER_SOURCE_MAX: usize = 4;

/// The samples of one service.
#[derive(Debug, Default)]
pub(super) struct Journeys {
    everybody: Users,
    known: BTreeMap<Route, Users>,
    added: BTreeMap<Route, Users>,
}

impl Journeys {
    pub(super) fn observe(
        &mut self,
        user: User,
        weight: Weight,
        seen: &Observation<'_>,
        familiarity: &Familiarity,
        own_route: Option<Route>,
    ) {
        let (routes, route) = match familiarity.route {
            Some(route) => (&mut self.known, Some(route)),
            None => (&mut self.added, own_route),
        };
        // Browsers keep files, and a new release gives them new names.
        let Some(route) = route.filter(|route| !route.is_file()) else { return };
        if seen.is_late || weight == Weight::ZERO || weight >= Weight::ALL {
            return;
        }

        let source = familiarity.has_many_sources.then_some(seen.source);
        let visit = Visits { weight, calls: 1, source };
        self.everybody.add(user, visit);
        if routes.len() < USED_ROUTES_MAX || routes.contains_key(&route) {
            let users = routes.entry(route).or_default();
            users.add(user, visit);
            if visit.is_new(user) {
                users.is_retired = matches!(seen.ending, Ending::Status(301 | 308 | 410));
            }
        }
    }

    /// The users of all routes together, of the old release's routes, and of the added ones.
    pub(super) fn usages(&self) -> (Usage, Usages, Usages) {
        let of = |routes: &BTreeMap<Route, Users>| {
            Usages(routes.iter().map(|(route, users)| (*route, users.usage())).collect())
        };
        (self.everybody.usage(), of(&self.known), of(&self.added))
    }
}

/// The users with the lowest hashes, which favors no arm.
#[derive(Debug, Default)]
struct Users {
    sample: BTreeMap<User, Visits>,
    /// Whether the new release's latest answer said that the route has moved or is gone for good.
    is_retired: bool,
}

/// One user's requests at the latest weight that the user has seen.
#[derive(Debug, Clone, Copy)]
struct Visits {
    weight: Weight,
    calls: u32,
    source: Option<Source>,
}

impl Visits {
    fn is_new(self, user: User) -> bool {
        Shares { weight: self.weight, paired: Weight::ALL }.arm(user) == Arm::New
    }
}

impl Users {
    fn add(&mut self, user: User, visit: Visits) {
        match self.sample.get_mut(&user) {
            Some(earlier) if earlier.weight < visit.weight => {
                *earlier = Visits { source: earlier.source, ..visit };
            }
            Some(earlier) => earlier.calls = earlier.calls.saturating_add(1),
            None => self.admit(user, visit),
        }
    }

    fn admit(&mut self, user: User, visit: Visits) {
        let is_full = self.sample.len() == USERS_MAX;
        if is_full && self.sample.last_key_value().is_some_and(|(last, _)| user > *last) {
            return;
        }
        let neighbors = self.sample.values().filter(|other| other.source == visit.source);
        if visit.source.is_some() && neighbors.count() >= USERS_PER_SOURCE_MAX {
            return;
        }

        if is_full {
            self.sample.pop_last();
        }
        self.sample.insert(user, visit);
    }

    fn usage(&self) -> Usage {
        let latest = self.sample.values().map(|visits| visits.weight).max();
        let mut usage = Usage { is_retired: self.is_retired, ..Usage::default() };
        for (user, visits) in &self.sample {
            let is_new = visits.is_new(*user);
            usage.users += 1;
            usage.new_users += u32::from(is_new);
            usage.expected += u64::from(visits.weight.0);
            if Some(visits.weight) == latest {
                let calls = if is_new { &mut usage.new_calls } else { &mut usage.old_calls };
                calls.record(bucket_of(visits.calls.into()), 1);
            }
        }
        usage
    }
}
