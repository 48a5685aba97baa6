//! Tests the signals that rest on a survey, with a small shop: four visits a second from 2,000
//! users at 100 addresses, and bakes of 30 seconds.

use super::*;
use crate::{
    Concern, Context, Ending, Limits, Name, Rules, Severity, Shares, Source, Symptom, examine,
};

/// One visit, which a test turns into requests.
struct Visit<'a> {
    survey: &'a mut Survey,
    random: &'a mut fastrand::Rng,
    shares: Shares,
    second: u64,
    user: User,
    source: Source,
}

impl Visit<'_> {
    fn is_new(&self) -> bool {
        self.shares.arm(self.user) == Arm::New
    }

    fn chance(&mut self, share: f64) -> bool {
        self.random.f64() < share
    }

    /// The old release knows every path that does not begin with `/new`.
    fn ask(&mut self, path: &str, status: u16, outline: &Outline) {
        let shape = Route::of("GET", path);
        let ending = Ending::Status(status);
        let seen = Observation { shape, source: self.source, ..Observation::of(ending, None) };
        let route = (!path.starts_with("/new")).then_some(shape);
        let familiarity = Familiarity { route, has_many_sources: true, ..Familiarity::default() };

        self.survey.observe(self.user, self.shares.weight, &seen, &familiarity, Some(shape));
        let arm = self.shares.arm(self.user);
        if let Some(ticket) = self.survey.ticket(arm, &seen, &familiarity, self.second) {
            self.survey.record(ticket, outline);
        }
    }

    fn page(&mut self, path: &str) {
        self.ask(path, 200, &Outline::default());
    }

    fn json(&mut self, path: &str, body: &str) {
        let mut outline = Outline::default();
        outline.add_json(&mut serde_json::Deserializer::from_str(body));
        self.ask(path, 200, &outline);
    }
}

/// The report after bakes at 5%, 25% and 50%. Every visit begins at `/`.
fn surveyed(seed: u64, visit: impl Fn(&mut Visit<'_>)) -> Report {
    let mut survey = Survey::default();
    let mut random = fastrand::Rng::with_seed(seed);
    for number in 0..360 {
        let weight = Weight([50_000, 250_000, 500_000][number / 120]);
        let id = random.u64(..2000);
        let mut one = Visit {
            survey: &mut survey,
            random: &mut random,
            shares: Shares { weight, paired: Weight::ALL },
            second: number as u64 / 4,
            user: User::of(&[seed as u8; 16], &id.to_le_bytes()),
            source: Source((id % 100) as u8),
        };
        one.page("/");
        visit(&mut one);
    }
    let mut report = Report::default();
    survey.add_to(&mut report);
    report
}

fn concerns_in(report: &Report, context: &Context) -> Vec<Concern> {
    let shares = Shares { weight: Weight(500_000), paired: Weight::ALL };
    let rules = Rules { shares, limits: Limits::default(), round: 3, groups: 1, sequential: true };
    examine(report, &rules, context).details.concerns
}

fn concerns(seed: u64, visit: impl Fn(&mut Visit<'_>)) -> Vec<Concern> {
    concerns_in(&surveyed(seed, visit), &Context::default())
}

/// In how many of 50 rollouts the judge has a concern.
fn alarms(visit: impl Fn(&mut Visit<'_>)) -> usize {
    (0..50).filter(|seed| !concerns(*seed, &visit).is_empty()).count()
}

#[test]
fn renamed_cookie_pauses() {
    for seed in 0..50 {
        let found = concerns(seed, |visit| {
            let mut outline = Outline::default();
            outline.add_cookie(if visit.is_new() { "sid" } else { "session" });
            if visit.chance(0.36) {
                visit.ask("/login", 302, &outline);
            }
        });
        assert_eq!(found[0].severity, Severity::Pause);
        assert_eq!(found[0].lost, [Name::Cookie("session".into())]);
    }
}

#[test]
fn accepted_key_is_accepted_on_every_route_but_excuses_no_other() {
    let losing = |path: &'static str, new: &'static str| {
        surveyed(1, |visit| {
            visit.json(path, if visit.is_new() { new } else { r#"{"id": 1, "tax": {"rate": 1}}"# })
        })
    };
    let accepted = concerns_in(&losing("/cart", r#"{"id": 1}"#), &Context::default());
    assert_eq!(accepted[0].lost, [Name::Key("tax".into())]);

    let context = Context { accepted, ..Context::default() };
    assert_eq!(concerns_in(&losing("/order", r#"{"id": 1}"#), &context), []);
    assert_eq!(concerns_in(&losing("/order", "{}"), &context)[0].lost, [Name::Key("id".into())]);
}

#[test]
fn optional_keys_and_empty_lists_are_no_loss() {
    let count = alarms(|visit| {
        let body = match visit.random.u8(..10) {
            _ if visit.is_new() && visit.second < 60 => r#"{"items": [], "next": null}"#,
            0 => r#"{"items": [{"id": 1}]}"#,
            _ => r#"{"items": [{"id": 1, "sale": true}]}"#,
        };
        visit.json("/feed", body);
    });
    assert_eq!(count, 0);
}

#[test]
fn one_address_with_many_users_pauses_nothing_and_warns_of_nothing() {
    let count = alarms(|visit| {
        if visit.is_new() {
            visit.source = Source(200);
            visit.json("/report", "{}");
            (0..20).for_each(|_| visit.page("/search"));
        } else {
            visit.json("/report", r#"{"total": 1}"#);
            visit.page("/search");
        }
        // Others use both routes too, but never get JSON from the new release.
        visit.source = Source(visit.random.u8(..100));
        visit.page("/search");
        visit.ask("/report", 304, &Outline::default());
    });
    assert_eq!(count, 0);
}

#[test]
fn key_that_few_addresses_get_is_neither_kept_nor_reported() {
    let report = surveyed(1, |visit| {
        visit.source = Source(visit.source.0 % 7);
        visit.json("/team", if visit.is_new() { "{}" } else { r#"{"lovelace": 1}"# });
        assert!(!format!("{:?}", visit.survey).contains("lovelace"));
    });
    assert!(!format!("{report:?}").contains("lovelace"));
}

#[test]
fn route_that_is_called_a_quarter_as_often_warns_and_an_unchanged_one_does_not() {
    let feed = |new_share: f64| {
        move |visit: &mut Visit<'_>| {
            if visit.chance(if visit.is_new() { new_share } else { 0.6 }) {
                visit.page("/feed");
            }
        }
    };
    let warned = alarms(feed(0.15));
    assert!(warned >= 46, "{warned}");
    assert_eq!(alarms(feed(0.6)), 0);

    let found = &concerns(1, feed(0.0))[0];
    assert_eq!(found.symptom, Symptom::RouteUse);
    assert_eq!(found.severity, Severity::Warn);
    assert_eq!(found.route.as_deref(), Some("GET /feed"));
    assert_eq!(found.use_percent, Some(0));
}

#[test]
fn route_that_each_user_calls_many_times_as_often_warns() {
    let found = concerns(1, |visit| {
        (0..if visit.is_new() { 8 } else { 1 }).for_each(|_| visit.page("/feed"));
    });
    assert_eq!(found[0].use_percent, Some(800));
}

#[test]
fn moved_route_and_files_do_not_warn() {
    let count = alarms(|visit| {
        visit.page(if visit.is_new() { "/new/basket" } else { "/cart" });
        visit.page(if visit.is_new() { "/static/app.js" } else { "/assets/app.js" });
    });
    assert_eq!(count, 0);
}

#[test]
fn user_who_visits_two_gateways_counts_once() {
    let report = surveyed(1, |visit| {
        visit.json("/cart", if visit.is_new() { "{}" } else { r#"{"id": 1}"# });
    });
    let bytes = rmp_serde::to_vec_named(&report).unwrap();
    let mut merged: Report = rmp_serde::from_slice(&bytes).unwrap();
    merged.merge(&report);
    assert_eq!(merged.surveyed.losses, report.surveyed.losses);
    assert_eq!(merged.surveyed.known, report.surveyed.known);
}
