//! The signal for a route that the new release's users call far less often, or far more. That is
//! how a broken script or a lost login shows. It only warns, because a redesign looks the same.

use libm::{fabs, log};

use crate::{
    concern::{Concern, Count, Severity, Symptom},
    histogram::Histogram,
    report::survey::{Surveyed, Usage},
    route::Route,
    signal::{Case, Notes, Signal},
    statistics::Rate,
};

/// The ratios to the old release's users from which a change is reported.
const FEWER_MAX: f64 = 0.5;
const MORE_MIN: f64 = 3.5;

/// Standard deviations by which a change must exceed chance. It is high, as there are many routes.
const DEVIATIONS_MIN: f64 = 3.5;

/// The users that a change must rest on. It is more than one address can have in a sample.
const USERS_MIN: u64 = 8;

/// The most routes that are named.
const ROUTES_MAX: usize = 3;

pub(super) struct RouteUse;

impl Signal for RouteUse {
    fn budget(&self) -> f64 {
        0.0
    }

    fn examine(&self, case: &Case<'_>, _: &mut Notes) -> Vec<Concern> {
        let surveyed = &case.report.surveyed;
        let mut changes = Vec::new();
        for (route, usage) in &surveyed.known.0 {
            let ratio = change_of_users(usage, &surveyed.everybody).or(change_of_calls(usage));
            if let Some(ratio) = ratio
                && !has_moved(route, usage, surveyed)
            {
                changes.push((route, ratio));
            }
        }
        changes.sort_by(|(_, one), (_, other)| fabs(log(*other)).total_cmp(&fabs(log(*one))));

        let concern = |(route, ratio): (&Route, f64)| {
            let none = Count::default();
            let concern = Concern::new(Symptom::RouteUse, Severity::Warn, none, none).on(route);
            Concern { use_percent: Some((ratio * 100.0) as u32), ..concern }
        };
        changes.into_iter().take(ROUTES_MAX).map(concern).collect()
    }
}

/// The users of a route on each side, each with the share that the split gives to that side.
fn sides(usage: &Usage) -> [(Rate, f64); 2] {
    let users = u64::from(usage.users);
    let new_users = u64::from(usage.new_users).min(users);
    let expected = (usage.expected as f64 / 1e6 / users.max(1) as f64).clamp(1e-6, 1.0 - 1e-6);
    [(Rate::new(new_users, users), expected), (Rate::new(users - new_users, users), 1.0 - expected)]
}

/// How many times as likely a user of the new release is to reach the route.
fn reach(usage: &Usage) -> f64 {
    let [(new, new_share), (old, old_share)] = sides(usage);
    (new.events / new_share) / (old.events.max(1.0) / old_share)
}

/// The [`reach`] of a route, if it has clearly changed. What has changed for all routes alike is
/// left out: the requests of an arm that has no instance are not counted at all.
fn change_of_users(usage: &Usage, everybody: &Usage) -> Option<f64> {
    let [new, old] = sides(usage);
    let is_too_many = |(side, share): (Rate, f64)| {
        side.events >= USERS_MIN as f64 && side.excess_over_share(share) >= DEVIATIONS_MIN
    };
    let ratio = reach(usage);
    let overall = reach(everybody);

    let has_fewer = ratio < FEWER_MAX * overall.min(1.0) && is_too_many(old);
    let has_more = ratio > MORE_MIN * overall.max(1.0) && is_too_many(new);
    (has_fewer || has_more).then_some(ratio)
}

/// The ratio of the median user's requests, if it has clearly changed.
fn change_of_calls(usage: &Usage) -> Option<f64> {
    let Usage { new_calls: new, old_calls: old, .. } = usage;
    let ratio = new.quantile(0.5)? / old.quantile(0.5)?;
    (calls_far_more(new, old) || calls_far_more(old, new)).then_some(ratio)
}

fn calls_far_more(users: &Histogram, others: &Histogram) -> bool {
    let Some((median, usual)) = users.quantile(0.5).zip(others.quantile(0.5)) else { return false };
    let busy = |of: &Histogram| Rate::new(of.count_above(2.0 * usual), of.count());
    users.count().min(others.count()) >= USERS_MIN
        && median >= MORE_MIN * usual
        && busy(users).deviations_above(busy(others), 0.0) >= DEVIATIONS_MIN
}

/// Whether the new release says that the route has moved, or a route that only it has takes the
/// missing users. That route must have the same method, and a like name or a like number of users.
fn has_moved(route: &Route, usage: &Usage, surveyed: &Surveyed) -> bool {
    let [(new, new_share), (old, old_share)] = sides(usage);
    let missing = old.events * new_share / old_share - new.events;
    let is_successor = |(added, users): (&Route, &Usage)| {
        let part = f64::from(users.new_users) / missing;
        added.method() == route.method()
            && part >= 0.5
            && (part <= 2.0 || added.last_name() == route.last_name())
    };
    usage.is_retired || (missing > 0.0 && surveyed.added.0.iter().any(is_successor))
}
