//! Tests of what a profile learns, and of the reports that a recorder builds with it.

use super::*;
use crate::{
    Arm, Context, Finding, Limits, ROUTES_MAX, Recent, Recorder, Report, Rules, Severity, Shares,
    Symptom, Totals, User, Weight, examine, health_figures, is_failing, judge,
};

const SHARES: Shares = Shares { weight: Weight(250_000), paired: Weight::ALL };
const SECOND_US: u64 = 1_000_000;

fn request(method: &str, path: &str, status: u16) -> Observation<'static> {
    Observation {
        shape: Route::of(method, path),
        request_id: "id",
        ..Observation::of(Ending::Status(status), Some(10_000))
    }
}

/// A different pronounceable word for each number.
fn word(number: u32) -> String {
    let syllables = ["ba", "de", "fi", "go", "ku", "la", "me", "ni", "po", "ru"];
    number.to_string().bytes().map(|digit| syllables[usize::from(digit - b'0')]).collect()
}

/// A gateway during a bake.
struct Gateway {
    profile: Profile,
    recorder: Recorder,
    recent: Recent,
    random: fastrand::Rng,
    now_ms: u64,
}

impl Gateway {
    fn new(seed: u64) -> Self {
        Self {
            profile: Profile::default(),
            recorder: Recorder::new(SHARES, Limits::default(), 0, Totals::default(), 0),
            recent: Recent::default(),
            random: fastrand::Rng::with_seed(seed),
            now_ms: 0,
        }
    }

    /// Counts an exchange of a new user in `arm`.
    fn count(&mut self, arm: Arm, seen: Observation<'_>) {
        self.now_ms += 20;
        let second = self.now_ms / 1000;
        let mut users = std::iter::repeat_with(|| User(self.random.u64(..)));
        let user = users.find(|user| SHARES.arm(*user) == arm).unwrap();
        let familiarity = match arm {
            Arm::New => self.profile.familiarity(&seen),
            _ => self.profile.learn(&seen, second),
        };
        self.recorder.observe(user, &seen, &familiarity, self.now_ms);
        self.recent.record(second, &seen, &familiarity);
    }

    /// Counts users from so many `sources`, of whom the new release fails the share `failing`.
    fn serve(&mut self, requests: u32, sources: u8, failing: f64) {
        for _ in 0..requests {
            let arm = SHARES.arm(User(self.random.u64(..)));
            let status = if arm == Arm::New && self.random.f64() < failing { 500 } else { 200 };
            let source = Source(self.random.u8(..sources));
            let seen = Observation { source, is_identified: true, ..request("GET", "/", status) };
            self.count(arm, seen);
        }
    }

    /// Counts a minute in which one address sends half of the requests, and gets `of_new` from the
    /// new release.
    fn serve_with_customer(&mut self, of_new: Observation<'_>) {
        for number in 0..1500 {
            self.serve(1, 50, 0.0);
            match number % 4 {
                0 => self.count(Arm::New, of_stranger(of_new)),
                _ => self.count(Arm::Paired, of_stranger(request("GET", "/", 200))),
            }
        }
    }

    fn begin_bake(&mut self) {
        self.recorder = Recorder::new(SHARES, Limits::default(), 0, Totals::default(), self.now_ms);
    }

    fn first_concern(&self) -> Option<(Symptom, Severity)> {
        let judgment = examine(&self.recorder.report(), &rules(), &Context::default());
        judgment.details.concerns.first().map(|concern| (concern.symptom, concern.severity))
    }

    fn routes(&self) -> Vec<String> {
        self.recorder.report().routes().map(|(route, _)| route.to_string()).collect()
    }

    fn is_degraded(&self) -> bool {
        is_failing(health_figures(&self.recent.totals(self.now_ms / 1000, 60), false), false)
    }
}

fn rules() -> Rules {
    Rules { shares: SHARES, limits: Limits::default(), round: 1, groups: 1, sequential: true }
}

fn finding(report: &Report) -> Finding {
    judge(report, &rules()).finding
}

fn of_stranger(seen: Observation<'_>) -> Observation<'_> {
    Observation { source: Source(255), is_identified: true, ..seen }
}

#[test]
fn stranger_at_every_gateway_cannot_make_a_good_release_look_bad() {
    let slow = Observation { latency_us: Some(SECOND_US), ..request("GET", "/", 200) };
    for attack in [request("GET", "/", 500), request("GET", "/", 404), slow] {
        let mut merged = Report::default();
        for seed in 0..10 {
            let mut gateway = Gateway::new(seed);
            gateway.serve(100 + 200 * seed as u32, 50, 0.0);
            for _ in 0..1000 {
                gateway.count(Arm::New, of_stranger(attack));
                gateway.serve(1, 50, 0.0);
            }
            assert!(!gateway.is_degraded());
            merged.merge(&gateway.recorder.report());
        }
        assert!(finding(&merged) >= Finding::Leaning, "{attack:?}: {:?}", finding(&merged));
    }
}

#[test]
fn stranger_cannot_hide_a_bad_release() {
    let mut gateway = Gateway::new(1);
    gateway.serve(50, 50, 0.0);
    for _ in 0..400 {
        gateway.count(Arm::Paired, of_stranger(request("GET", "/", 500)));
        gateway.count(Arm::New, of_stranger(request("GET", "/", 200)));
        gateway.serve(1, 50, 0.3);
    }
    assert!(matches!(finding(&gateway.recorder.report()), Finding::Worse(_)));
}

#[test]
fn scanner_at_the_address_of_the_users_neither_degrades_nor_hides() {
    let mut gateway = Gateway::new(1);
    gateway.serve(50, 1, 0.0);
    for number in 0..1000 {
        let arm = if number % 4 == 0 { Arm::New } else { Arm::Paired };
        gateway.count(arm, request("GET", "/wp-login.php", 500));
        gateway.serve(1, 1, 0.1);
    }
    assert!(!gateway.is_degraded());
    assert!(gateway.recent.totals(gateway.now_ms / 1000, 60).unweighted().errors > 1000);
    assert!(matches!(finding(&gateway.recorder.report()), Finding::Worse(_)));
}

#[test]
fn stranger_adds_no_route_to_an_application_that_answers_everything() {
    let mut gateway = Gateway::new(1);
    gateway.serve(50, 50, 0.0);
    for number in 0..1000 {
        let path = format!("/shop/{}", word(number / 10));
        gateway.count(Arm::Paired, of_stranger(request("GET", &path, 200)));
    }
    assert_eq!(gateway.profile.routes.len(), 1);
    assert_eq!(gateway.profile.collections.len(), 0);
}

#[test]
fn plain_words_in_a_collection_are_ids() {
    let mut gateway = Gateway::new(1);
    for number in 0..100 {
        gateway.count(Arm::Paired, request("GET", &format!("/users/{}/posts", word(number)), 200));
    }
    assert_eq!(gateway.routes(), ["GET /users/:id/posts"]);
}

#[test]
fn million_paths_stay_bounded_and_leave_room_for_a_rare_route_that_failed_early() {
    let mut gateway = Gateway::new(1);
    for number in 0..1_000_000 {
        let seen = request("GET", &format!("/{}", word(number)), 200);
        let repeats = if number % 1000 == 0 { 3 } else { 1 };
        for _ in 0..repeats {
            gateway.count(Arm::Paired, seen);
        }
    }
    for (arm, status) in [(Arm::New, 500), (Arm::Paired, 302)] {
        for _ in 0..3 {
            gateway.count(arm, request("POST", "/checkout", status));
        }
    }

    assert_eq!(gateway.profile.routes.len(), KNOWN_MAX);
    let held = format!("{:?}{:?}", gateway.profile, gateway.recorder);
    assert!(held.len() < 2 << 20, "{}", held.len());

    let report = gateway.recorder.report();
    let bytes = rmp_serde::to_vec_named(&report).unwrap();
    assert!(bytes.len() < 50_000 && report.routes().count() == ROUTES_MAX, "{}", bytes.len());
    assert_eq!(rmp_serde::from_slice::<Report>(&bytes).unwrap(), report);

    let (route, checkout) = report.routes().last().unwrap();
    assert_eq!(route.as_str(), "POST /checkout");
    assert_eq!(checkout.old.requests, 3);
    assert_eq!(checkout.failures.endings(), [(Ending::Status(500), 3)]);
    assert_eq!(checkout.failures.request_ids().collect::<Vec<_>>(), ["id"]);
}

#[test]
fn routes_of_many_gateways_merge_within_the_bound() {
    let mut merged = Report::default();
    for number in 0..100 {
        let mut gateway = Gateway::new(1);
        for _ in 0..3 {
            gateway.count(Arm::Paired, request("GET", &format!("/{}", word(number)), 200));
        }
        merged.merge(&gateway.recorder.report());
    }
    assert_eq!(merged.routes().count(), ROUTES_MAX);
}

#[test]
fn request_hangs_only_on_a_known_route_without_long_polls() {
    let mut profile = Profile::default();
    for path in ["/page", "/answered", "/waiting"].repeat(50) {
        profile.learn(&request("GET", path, 200), 0);
    }
    let long = Observation { latency_us: Some(25 * SECOND_US), ..request("GET", "/answered", 204) };
    profile.learn(&long, 25);
    profile.note_wait(&Route::of("GET", "/waiting"), HANG_US_MIN, 5);
    profile.note_wait(&Route::of("GET", "/page"), HANG_US_MIN, 50);

    let hangs = |path, seconds| profile.is_hung(&Route::of("GET", path), seconds * SECOND_US, 60);
    assert!(hangs("/page", 5) && !hangs("/page", 4));
    assert!(!hangs("/answered", 55) && !hangs("/waiting", 55) && !hangs("/new", 55));
}

#[test]
fn fault_that_hits_only_a_main_client_pauses() {
    let served = request("GET", "/", 200);
    for (answer, severity) in [
        (served, None),
        (request("GET", "/", 500), Some(Severity::Pause)),
        (request("GET", "/", 401), Some(Severity::PauseAtEnd)),
        (Observation { latency_us: Some(SECOND_US), ..served }, Some(Severity::PauseAtEnd)),
    ] {
        let mut gateway = Gateway::new(1);
        gateway.serve_with_customer(served);
        gateway.serve_with_customer(served);
        gateway.begin_bake();
        gateway.serve_with_customer(answer);

        let expected = severity.map(|severity| (Symptom::MainClients, severity));
        assert_eq!(gateway.first_concern(), expected, "{answer:?}");
        assert_eq!(gateway.is_degraded(), answer.ending == Ending::Status(500));
    }
}

#[test]
fn failures_of_any_other_single_address_warn() {
    let mut gateway = Gateway::new(1);
    for _ in 0..20 {
        gateway.serve(50, 50, 0.0);
        gateway.count(Arm::New, of_stranger(request("POST", "/hook", 500)));
    }
    assert_eq!(gateway.first_concern(), Some((Symptom::IgnoredErrors, Severity::Warn)));
}

#[test]
fn not_found_degrades_only_if_hardly_anybody_gets_a_known_route() {
    let is_degraded = |path, served| {
        let mut gateway = Gateway::new(1);
        for known in ["/cart", "/jobs/1"].repeat(3) {
            gateway.count(Arm::Paired, request("GET", known, 200));
        }
        gateway.serve(served, 1, 0.0);
        for _ in 0..100 {
            gateway.count(Arm::Paired, request("GET", path, 404));
        }
        gateway.is_degraded()
    };
    assert!(is_degraded("/cart", 0));
    assert!(!is_degraded("/cart", 50), "one route was removed");
    assert!(!is_degraded("/wp-login.php", 0), "a scanner visits an idle site");
    assert!(!is_degraded("/jobs/2", 0), "a client waits for a result");
}

#[test]
fn stranger_cannot_make_long_polls_look_like_hangs() {
    let quick = of_stranger(request("GET", "/poll", 302));
    let mut gateway = Gateway::new(1);
    gateway.serve(50, 50, 0.0);
    for source in (0..20).map(Source) {
        gateway
            .count(Arm::Paired, Observation { source, latency_us: Some(25 * SECOND_US), ..quick });
    }
    for ending in [quick.ending, Ending::Abandoned].repeat(3000) {
        gateway.count(Arm::Paired, Observation { ending, ..quick });
    }
    assert!(!gateway.profile.is_hung(&quick.shape, 25 * SECOND_US, gateway.now_ms / 1000));
}

#[test]
fn growing_queue_hangs_before_its_waits_become_usual() {
    let mut profile = Profile::default();
    let page = request("GET", "/", 200);
    let mut hangs_after = |seconds: std::ops::Range<u64>| {
        for second in seconds.clone() {
            let waited_us = second.saturating_sub(30).min(10) * SECOND_US;
            profile.learn(&Observation { latency_us: Some(waited_us), ..page }, second);
        }
        profile.is_hung(&page.shape, 10 * SECOND_US, seconds.end)
    };
    assert!(hangs_after(0..90));
    assert!(!hangs_after(90..180));
}
