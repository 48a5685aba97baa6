//! What is kept when requests compete for places, and for how long.

use swell_analysis::Source;
use swell_wire::{clone::REQUESTS_MAX, routing::recording::REQUEST_BYTES_MAX};

use super::{
    shelf::{KEPT_MS_MAX, KEPT_MS_MIN},
    *,
};

fn shelf() -> Shelf {
    let shelf = Shelf::default();
    shelf.resize(DEPLOYMENT_BYTES_MAX);
    shelf
}

/// Offers a request from the address `source`. Its route is its target without the query.
fn offer(shelf: &Shelf, target: &str, cookie: Option<&str>, source: u8, at_ms: u64) {
    let request = RecordedRequest {
        service: "web".parse().unwrap(),
        route: format!("GET {}", target.split('?').next().unwrap()),
        is_head: false,
        target: target.to_owned(),
        headers: Vec::from_iter(cookie.map(|cookie| ("cookie".to_owned(), cookie.to_owned()))),
    };
    let seen = Sighting {
        service: &request.service,
        route: &request.route,
        target,
        is_identified: cookie.is_some(),
        source: Source(source),
        bytes: request.bytes(),
    };
    shelf.offer(&seen, at_ms, || request.clone());
}

fn targets(shelf: &Shelf) -> Vec<String> {
    shelf.read().into_iter().map(|request| request.target).collect()
}

fn deployments(count: usize) -> BTreeSet<DeploymentId> {
    (0..count).map(|number| format!("app-{number}/prod").parse().unwrap()).collect()
}

fn shelf_of(recorder: &Recorder, deployment: &str) -> Option<Arc<Shelf>> {
    let service = format!("{deployment}/web").parse().unwrap();
    recorder.shelf_for(&service, &Route::of("GET", "/"), false)
}

#[test]
fn route_keeps_requests_with_and_without_cookies_and_newer_ones_replace_them() {
    let shelf = shelf();
    for number in 0..9 {
        offer(&shelf, &format!("/?{number}"), None, number, u64::from(number));
    }
    offer(&shelf, "/?ada", Some("user=ada"), 9, 9);
    assert_eq!(targets(&shelf), ["/?0", "/?1", "/?ada"]);

    offer(&shelf, "/?new", None, 10, KEPT_MS_MIN + 9);
    assert_eq!(targets(&shelf), ["/?new", "/?1", "/?ada"]);
}

#[test]
fn one_visitor_does_not_take_all_places_of_a_route() {
    let shelf = shelf();
    offer(&shelf, "/?ada", None, 1, 0);
    offer(&shelf, "/?bob", None, 2, 1);
    for minute in 1..10 {
        offer(&shelf, &format!("/?eve{minute}"), None, 3, minute * KEPT_MS_MIN);
    }
    assert_eq!(targets(&shelf), ["/?eve9", "/?bob"]);
}

#[test]
fn page_gets_a_place_among_any_number_of_files() {
    let shelf = shelf();
    for number in 0..1000 {
        offer(&shelf, &format!("/{number}/:file"), None, 1, number);
    }
    offer(&shelf, "/cart", None, 1, 1000);
    assert_eq!(targets(&shelf).len(), REQUESTS_MAX);
    assert!(targets(&shelf).contains(&"/cart".to_owned()));
}

#[test]
fn request_is_dropped_after_a_day_without_traffic() {
    let shelf = shelf();
    offer(&shelf, "/", None, 1, 0);
    shelf.expire(KEPT_MS_MAX - 1);
    assert_eq!(targets(&shelf), ["/"]);
    shelf.expire(KEPT_MS_MAX);
    assert!(shelf.read().is_empty());
}

#[test]
fn flood_gets_only_a_few_closer_looks_in_each_second() {
    let shelf = shelf();
    for second in [0, 1, 500] {
        assert_eq!((0..1000).filter(|_| shelf.take_try(7, second)).count(), 8);
    }
}

#[test]
fn flood_of_large_requests_stays_within_the_share_of_its_deployment() {
    let recorder = Recorder::default();
    recorder.record_only(&deployments(2));
    offer(&shelf_of(&recorder, "app-1/prod").unwrap(), "/", None, 1, 0);
    let flooded = shelf_of(&recorder, "app-0/prod").unwrap();
    let cookie = "x".repeat(REQUEST_BYTES_MAX - 1000);
    for number in 0..300 {
        offer(&flooded, &format!("/{number}"), Some(&cookie), 1, number * 1000);
    }

    let bytes = || flooded.read().iter().map(RecordedRequest::bytes).sum::<usize>();
    assert!((DEPLOYMENT_BYTES_MAX / 2..=DEPLOYMENT_BYTES_MAX).contains(&bytes()));
    recorder.record_only(&deployments(1000));
    assert!((1..=GATEWAY_BYTES_MAX / 1000).contains(&bytes()));
    assert_eq!(recorder.read(&"app-1/prod".parse().unwrap()).len(), 1);
}

#[test]
fn only_named_deployments_are_recorded_and_none_during_a_pause() {
    let recorder = Recorder::default();
    assert!(shelf_of(&recorder, "app-0/prod").is_none());
    recorder.record_only(&deployments(1));
    assert!(shelf_of(&recorder, "app-0/staging").is_none());
    offer(&shelf_of(&recorder, "app-0/prod").unwrap(), "/", None, 1, 0);

    recorder.pause();
    assert!(shelf_of(&recorder, "app-0/prod").is_none());
    recorder.record_only(&deployments(1));
    assert_eq!(recorder.read(&"app-0/prod".parse().unwrap()).len(), 1);
}
