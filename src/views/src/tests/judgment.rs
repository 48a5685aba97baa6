//! Tests the sentences that explain the judge's verdicts.

use swell_analysis::{Assessment, Figures, Finding, Symptom, Weight};
use swell_api::{
    reason,
    traffic::judgment::{Compared, not_judged, percent, traffic},
};
use swell_records::{
    fleet::observation::Progress,
    gate::Gate,
    rollout::{
        Evidence, PauseReason, Purpose, QueryError, QueryResult, RolloutAction, TrafficEvidence,
        Verdict,
    },
};
use swell_rules::testing::{FILE, World};
use swell_values::{testing::name, units::Millis};

fn found(finding: Finding) -> TrafficEvidence {
    let new = Figures { requests: 23, errors: 11, p50_us: Some(150_000), p99_us: Some(181_200) };
    let old = Figures { requests: 410, errors: 0, p50_us: Some(4_240), p99_us: Some(62_000) };
    let assessment =
        Assessment { finding, new, old, has_control: true, failed_users: (11, 0), evidence: 1000 };

    let service = name("web");
    let weight = Weight(50_000);
    TrafficEvidence {
        service,
        region: None,
        weight,
        assessment,
        details: Default::default(),
        carried: Vec::new(),
        watched: Millis(3000),
        is_shadow: false,
        series: None,
    }
}

#[test]
fn finding_is_shown_with_the_figures_of_both_releases() {
    let named = Compared { new: "shop@5".to_owned(), old: "shop@4".to_owned(), settings: None };
    let said = |finding| traffic(&found(finding), &named);
    assert_eq!(
        said(Finding::Worse(Symptom::Errors)),
        "shop@5 failed 11 of 23 requests (48%), and shop@4 failed 0 of 410"
    );
    assert_eq!(
        said(Finding::Suspect(Symptom::Latency)),
        "shop@5 is slower: it answered in a median of 150 ms (p99 181 ms), and shop@4 in a median of 4.2 ms (p99 62 ms)"
    );
    assert!(said(Finding::TooFewRequests).starts_with("not judged: 23 requests"));
    assert!(said(Finding::TooFewRequests).contains("shop@5 failed 11 of 23"));

    let mut switched =
        TrafficEvidence { is_shadow: true, ..found(Finding::Worse(Symptom::Errors)) };
    switched.assessment.has_control = false;
    assert_eq!(
        traffic(&switched, &Compared::default()),
        "the new release failed 11 of 23 requests (48%), and the old release failed 0 of 410 in its last minutes before the \
             switch; without shadow mode, the rollout would have rolled back"
    );
}

#[test]
fn share_is_never_rounded_to_none_or_all() {
    assert_eq!(
        [0.0, 0.000_01, 0.002, 0.02, 0.999, 1.0].map(percent),
        ["0%", "under 0.1%", "0.2%", "2%", "99%", "100%"]
    );
}

#[test]
fn pause_by_a_check_names_the_cause_and_the_ways_out() {
    let paused = |evidence| {
        reason::pause(&PauseReason::Inconclusive(evidence), &Compared::default()).unwrap()
    };
    let silent = paused(Evidence::GatewaysSilent { names: vec!["edge-1".to_owned()], count: 1 });
    assert!(silent.starts_with("gateway edge-1 sends no measurements"), "{silent}");
    assert!(
        ["resume repeats the bake", "promote", "abort"].iter().all(|way| silent.contains(way)),
        "{silent}"
    );

    let unset = paused(Evidence::Query {
        query: "up".to_owned(),
        result: QueryResult::Unanswered(QueryError::NotConfigured),
    });
    assert!(unset.contains("the setting `prometheus`"), "{unset}");
}

#[test]
fn rollout_says_what_was_not_judged() {
    let (mut world, file) = World::with_fleet(6, FILE);
    world.deployed(1, &file);
    assert!(not_judged(&world.rollouts()[0]).unwrap().contains("a first deploy"));
    let release = world.release(2, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    world.change_wave(id);
    world.report(world.wave_targets(id).min().unwrap(), Some(&release), Progress::Healthy, true);

    world.judge(id, Verdict::Pass).unwrap();
    assert_eq!(not_judged(&world.rollout(id)), None);
    let too_few = Evidence::Traffic(Box::new(found(Finding::TooFewRequests)));
    world.ok(world.rollout(id).verdict_of(Gate::Analysis, Verdict::Pass, too_few));
    world.ok(RolloutAction::Promote { rollout: id, force: false, why: None });

    let said = not_judged(&world.rollout(id)).unwrap();
    assert!(
        said.contains("too few requests")
            && said.contains("the bake of wave 1, because a person promoted"),
        "{said}"
    );

    let worse = Evidence::Traffic(Box::new(found(Finding::Worse(Symptom::Errors))));
    world.ok(world.rollout(id).verdict_of(Gate::Analysis, Verdict::Fail, worse));
    let said = not_judged(&world.rollout(id)).unwrap();
    assert!(said.contains("not judged in 1 of 2 bakes"), "{said}");
}
