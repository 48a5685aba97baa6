//! Tests each signal on seeded traffic with several routes.

use super::SIGNALS;
use crate::{
    Arm, Context, Count,
    Ending::{self, Status},
    Familiarity, Finding, Judgment, Limits, Observation, Outcome, Recorder, Report, Route, Rules,
    Severity, Shares, Symptom, Totals, User, Weight, examine,
};

/// A request, with the answer that a test may change.
struct Exchange {
    number: u64,
    user: User,
    is_new: bool,
    is_checkout: bool,
    ending: Ending,
    latency_ms: u64,
}

/// A minute of requests, each from another user. One in 20 is a checkout.
#[derive(Clone, Copy)]
struct Bake {
    percent: u32,
    requests: u64,
}

const BUSY: Bake = Bake { percent: 25, requests: 1200 };

impl Bake {
    fn rules(self) -> Rules {
        let shares = Shares { weight: Weight(self.percent * 10_000), paired: Weight::ALL };
        Rules { shares, limits: Limits::default(), round: 1, groups: 1, sequential: true }
    }

    fn report(self, change: impl Fn(&mut Exchange)) -> Report {
        let Rules { shares, limits, .. } = self.rules();
        let mut baseline = Totals::default();
        (0..100).for_each(|_| baseline.record(Outcome::default()));
        let mut recorder = Recorder::new(shares, limits, 0, baseline, 0);

        for number in 0..self.requests {
            // The golden ratio spreads users evenly over the split.
            let user = User(number * 618_034);
            let is_new = shares.arm(user) == Arm::New;
            let is_checkout = number % 20 == 19;
            let mut exchange =
                Exchange { number, user, is_new, is_checkout, ending: Status(200), latency_ms: 20 };
            change(&mut exchange);

            let route = Route::of("POST", if is_checkout { "/checkout" } else { "/" });
            let seen = Observation {
                request_id: "abc",
                ..Observation::of(exchange.ending, Some(exchange.latency_ms * 1000))
            };
            let familiarity = Familiarity { route: Some(route), ..Familiarity::default() };
            recorder.observe(exchange.user, &seen, &familiarity, number * 60_000 / self.requests);
        }
        recorder.report()
    }

    fn judged(self, change: impl Fn(&mut Exchange)) -> Judgment {
        self.judged_in(&Context::default(), change)
    }

    fn judged_in(self, context: &Context, change: impl Fn(&mut Exchange)) -> Judgment {
        examine(&self.report(change), &self.rules(), context)
    }
}

fn ends(ending: Ending, when: fn(&Exchange) -> bool) -> impl Fn(&mut Exchange) + Copy {
    move |exchange| {
        if when(exchange) {
            exchange.ending = ending;
        }
    }
}

fn is_new(exchange: &Exchange) -> bool {
    exchange.is_new
}

fn is_new_checkout(exchange: &Exchange) -> bool {
    exchange.is_new && exchange.is_checkout
}

fn accepting(judgment: Judgment) -> Context {
    Context { accepted: judgment.details.concerns, ..Context::default() }
}

fn after(judgment: Judgment) -> Context {
    Context { carried: judgment.carried, ..Context::default() }
}

#[test]
fn signals_share_one_budget() {
    assert!((SIGNALS.iter().map(|signal| signal.budget()).sum::<f64>() - 1.0).abs() < 1e-9);
}

#[test]
fn broken_route_is_named_among_other_errors() {
    let fails =
        |exchange: &Exchange| is_new_checkout(exchange) || exchange.number.is_multiple_of(10);
    let details = BUSY.judged(ends(Status(500), fails)).details;
    let concern = &details.concerns[0];

    assert_eq!(concern.severity, Severity::RollBack);
    assert_eq!(concern.route.as_deref(), Some("POST /checkout"));
    assert_eq!(concern.endings, [(Status(500), concern.new.requests)]);
    assert_eq!(concern.request_ids, ["abc"]);
    assert_eq!(details.routes[0].route, "POST /checkout");
}

#[test]
fn release_that_serves_nobody_pauses_with_or_without_a_control() {
    for bake in [BUSY, Bake { percent: 100, ..BUSY }] {
        for ending in [Status(404), Status(401), Status(302), Ending::Empty, Ending::ClosedAtOnce] {
            let details = bake.judged(ends(ending, is_new)).details;
            assert_eq!(details.severity(), Some(Severity::Pause), "{ending}");
        }
    }
}

#[test]
fn accepted_login_wall_does_not_excuse_other_answers() {
    let context = accepting(BUSY.judged(ends(Status(401), is_new)));
    let severity =
        |status| BUSY.judged_in(&context, ends(Status(status), is_new)).details.severity();
    assert_eq!(
        [401, 404, 500].map(severity),
        [None, Some(Severity::Pause), Some(Severity::RollBack)]
    );
}

#[test]
fn route_may_be_removed_or_moved_but_not_refuse_everybody() {
    let severity = |status| BUSY.judged(ends(Status(status), is_new_checkout)).details.severity();
    assert_eq!([404, 410, 301, 403].map(severity), [None, None, None, Some(Severity::Pause)]);
}

#[test]
fn one_busy_client_with_an_expired_token_pauses_nothing() {
    let judgment = BUSY.judged(|exchange| {
        if exchange.number % 2 == 1 {
            exchange.user = User(0);
            exchange.ending = Status(401);
        }
    });
    assert_eq!(judgment.details.concerns, []);
}

#[test]
fn slow_route_pauses_until_it_is_accepted() {
    let slow = |exchange: &mut Exchange| {
        if is_new_checkout(exchange) {
            exchange.latency_ms = 400;
        }
    };
    let judgment = BUSY.judged(slow);
    assert_eq!(judgment.details.severity(), Some(Severity::Pause));
    assert!(judgment.details.has_concern_on("POST /checkout"));
    assert_eq!(BUSY.judged_in(&accepting(judgment), slow).assessment.finding, Finding::Fine);
}

#[test]
fn fix_may_be_slower_and_redirect_more_than_a_release_that_only_fails() {
    let judgment = BUSY.judged(|exchange| {
        exchange.ending = Status(if exchange.is_new { 302 } else { 500 });
        if exchange.is_new && exchange.number.is_multiple_of(2) {
            exchange.ending = Status(200);
            exchange.latency_ms = 900;
        }
    });
    assert_eq!(judgment.details.concerns, []);
}

#[test]
fn rare_failures_add_up_over_bakes() {
    let quiet = Bake { percent: 50, requests: 4 };
    let first = quiet.judged(ends(Status(500), is_new));
    assert_eq!(first.assessment.finding, Finding::TooFewRequests);

    let second = quiet.judged_in(&after(first), ends(Status(500), is_new));
    assert_eq!(second.assessment.finding, Finding::Suspect(Symptom::Errors));
    assert_eq!(second.details.concerns[0].new, Count::new(4, 4));
}

#[test]
fn late_outage_of_both_releases_only_warns() {
    let first = Bake { percent: 5, requests: 2000 }.judged(|_| ());
    let outage = ends(Status(500), |exchange| exchange.number.is_multiple_of(3));
    let second = Bake { percent: 50, requests: 600 }.judged_in(&after(first), outage);

    let pooled = second.carried.failures;
    assert!(pooled.new.share() > 4.0 * pooled.old.share(), "plain sums would mislead");
    assert!(pooled.new_rate().share() < 1.2 * pooled.old_rate().share());
    assert_eq!(second.assessment.finding, Finding::Fine);
    assert_eq!(second.details.concerns[0].symptom, Symptom::SharedErrors);
}

#[test]
fn release_must_serve_some_asset_by_itself() {
    let severity = |lacked, missing_assets| {
        let context = Context {
            new_assets: Count::new(lacked, 20),
            old_assets: Count::new(0, 60),
            missing_assets,
            ..Context::default()
        };
        BUSY.judged_in(&context, |_| ()).details.severity()
    };
    assert_eq!(severity(20, 20), Some(Severity::Pause));
    assert_eq!(severity(20, 0), Some(Severity::PauseAtEnd));
    assert_eq!(severity(19, 0), None);
}
