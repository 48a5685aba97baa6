//! Tests the verdicts that the leader derives from the responses to HTTP and Prometheus gates.

use swell_records::{
    gate::Gate,
    release::{Release, release_key},
    rollout::{Evidence, QueryError, QueryResult, RolloutAction, Verdict},
};
use swell_values::units::Millis;

use super::{
    analysis::{action, concluded},
    splits::{SecondDeploy, baking},
};
use crate::rollout::checks::{GateReading, HttpReading, QueryReading, Readings, comparison_times};

const BOUND: &str =
    r#"{ prometheus = 'queue{release="${release}",env="${environment}"}', below = 1000 }"#;
const COMPARE: &str =
    r#"{ prometheus = 'rate(cpu{release="${release}"}[1s])', compare = "not-higher" }"#;

fn with_gates(gates: &str) -> SecondDeploy {
    baking(&format!("gates = [{gates}]"))
}

fn first_gate(deploy: &SecondDeploy) -> swell_pipeline_file::Gate {
    let release: Release = deploy.world.get(release_key(&deploy.new));
    release.file.deploy_to(&deploy.head().environment).gates.remove(0)
}

fn readings(gates: impl IntoIterator<Item = GateReading>) -> Readings {
    Readings { traffic: None, gates: (0..).zip(gates).collect() }
}

fn verdict(deploy: &SecondDeploy, reading: GateReading, seconds: u64) -> Option<Verdict> {
    concluded(deploy, &readings([reading]), seconds).map(|(verdict, _)| verdict)
}

fn requests(count: u64, failed: u64) -> GateReading {
    let mut reading = HttpReading::default();
    (0..count).for_each(|request| {
        reading.record(if request < failed { Err("status 500".into()) } else { Ok(()) })
    });
    GateReading::Http(reading)
}

fn answers(deploy: &SecondDeploy, answers: &[Result<f64, QueryError>]) -> GateReading {
    let mut reading = QueryReading::default();
    let gate = first_gate(deploy);
    answers.iter().for_each(|answer| reading.record(&gate, answer.clone()));
    GateReading::Query(reading)
}

/// Ten values for each release. The new release's values are `factor` times those of the old
/// release.
fn series(factor: f64) -> GateReading {
    let old: Vec<f64> = (100..110).map(f64::from).collect();
    GateReading::Series(Ok((old.iter().map(|value| value * factor).collect(), old)))
}

#[test]
fn http_gate_fails_a_release_before_it_has_any_traffic() {
    let deploy = with_gates("{ http = '/deep' }");
    assert_eq!((deploy.head().gate, deploy.traffic().as_str()), (Gate::Check, "0%"));
    assert_eq!(
        [19, 20].map(|count| verdict(&deploy, requests(count, 0), 2)),
        [None, Some(Verdict::Pass)]
    );
    let (verdict, evidence) = concluded(&deploy, &readings([requests(1, 1)]), 0).unwrap();
    assert_eq!(verdict, Verdict::Fail);
    assert!(
        matches!(evidence, Evidence::Http { path, last_failure: Some(last), .. } if path == "/deep" && last == "status 500")
    );
}

#[test]
fn http_gate_fails_as_soon_as_the_bake_cannot_reach_its_share_of_successes() {
    let mut deploy = with_gates("{ http = '/deep', success = '98%' }");
    deploy.pass();
    assert_eq!(
        [2, 3].map(|failed| verdict(&deploy, requests(10, failed), 1)),
        [None, Some(Verdict::Fail)]
    );
    assert_eq!(
        [9, 10].map(|seconds| verdict(&deploy, requests(100, 2), seconds)),
        [None, Some(Verdict::Pass)]
    );
    assert_eq!(
        verdict(&deploy, requests(50, 2), 10),
        Some(Verdict::Fail),
        "fewer requests allow fewer failures"
    );
}

#[test]
fn http_gate_that_could_send_too_few_requests_pauses() {
    let mut deploy = with_gates("{ http = '/deep' }");
    deploy.pass();
    assert_eq!(
        [69, 70].map(|seconds| verdict(&deploy, requests(0, 0), seconds)),
        [None, Some(Verdict::Inconclusive)]
    );
}

#[test]
fn three_values_in_a_row_within_bounds_pass_at_the_end_of_the_bake_with_the_query_that_was_sent() {
    let deploy = with_gates(BOUND);
    assert_eq!(
        verdict(&deploy, answers(&deploy, &[Ok(1.0), Ok(2000.0), Ok(1.0), Ok(1.0)]), 10),
        None
    );

    let reading =
        readings([answers(&deploy, &[Ok(2000.0), Ok(2000.0), Ok(1.0), Ok(1.0), Ok(999.5)])]);
    assert_eq!(concluded(&deploy, &reading, 9), None);
    let Some((Verdict::Pass, Evidence::Query { query, result })) = concluded(&deploy, &reading, 10)
    else {
        panic!("no pass")
    };
    assert_eq!(query, r#"queue{release="shop@2",env="production"}"#);
    assert!(matches!(&result, QueryResult::Value { value, .. } if value == "999.5"), "{result:?}");
}

#[test]
fn three_values_in_a_row_out_of_bounds_fail_and_fewer_hold_up_the_pass() {
    let deploy = with_gates(BOUND);
    let after =
        |count, seconds| verdict(&deploy, answers(&deploy, &vec![Ok(1000.0); count]), seconds);
    assert_eq!(
        [after(3, 1), after(2, 10), after(1, 70)],
        [Some(Verdict::Fail), None, Some(Verdict::Fail)]
    );
    let pausing = with_gates("{ prometheus = 'up', above = 0, on_failure = 'pause' }");
    assert_eq!(
        verdict(&pausing, answers(&pausing, &[Ok(0.0), Ok(0.0), Ok(0.0)]), 1),
        Some(Verdict::Suspect)
    );
}

#[test]
fn query_without_a_number_never_passes() {
    let bound = with_gates(BOUND);
    let compare = with_gates(COMPARE);
    let mut cases = vec![
        (&bound, answers(&bound, &[])),
        (&compare, GateReading::Series(Ok((vec![1.0; 4], vec![1.0; 10])))),
    ];
    for error in [QueryError::NoData, QueryError::Ambiguous, QueryError::Failed("timed out".into())]
    {
        cases.push((&bound, answers(&bound, &[Ok(1.0), Err(error.clone())])));
        cases.push((&compare, GateReading::Series(Err(error))));
    }
    for (deploy, reading) in cases {
        let verdicts = [10, 69, 70].map(|seconds| verdict(deploy, reading.clone(), seconds));
        assert_eq!(verdicts, [None, None, Some(Verdict::Inconclusive)], "{reading:?}");
    }
}

#[test]
fn server_without_prometheus_pauses_the_rollout_at_once() {
    let deploy = with_gates(BOUND);
    assert_eq!(
        verdict(&deploy, answers(&deploy, &[Err(QueryError::NotConfigured)]), 0),
        Some(Verdict::Inconclusive)
    );
}

#[test]
fn comparison_pauses_a_release_that_is_clearly_worse_unless_the_file_asks_for_a_rollback() {
    let deploy = with_gates(COMPARE);
    let verdicts = [0.5, 1.0, 1.1, 2.0].map(|factor| verdict(&deploy, series(factor), 10).unwrap());
    assert_eq!(verdicts, [Verdict::Pass, Verdict::Pass, Verdict::Pass, Verdict::Suspect]);
    let deploy =
        with_gates(&COMPARE.replace("\"not-higher\"", "'not-lower', on_failure = 'rollback'"));
    assert_eq!(
        [0.5, 2.0].map(|factor| verdict(&deploy, series(factor), 10).unwrap()),
        [Verdict::Fail, Verdict::Pass]
    );
}

#[test]
fn comparison_reads_windows_that_do_not_overlap() {
    let gate = first_gate(&with_gates(&COMPARE.replace("[1s]", "[2s]")));
    assert_eq!(
        comparison_times(&gate, Millis::from_secs(11)),
        [0, 2, 4, 6, 8].map(Millis::from_secs)
    );
    assert_eq!(comparison_times(&gate, Millis::from_secs(3600)).len(), 20);
}

#[test]
fn failure_of_one_gate_comes_before_the_pause_for_another() {
    let deploy = with_gates(&format!("{BOUND}, {BOUND}"));
    let both = [
        answers(&deploy, &[Err(QueryError::NotConfigured)]),
        answers(&deploy, &[Ok(1e6), Ok(1e6), Ok(1e6)]),
    ];
    let next = action(&deploy, &readings(both), 3);
    assert!(
        matches!(
            next,
            Some(RolloutAction::RecordVerdict {
                gate: Gate::Prometheus(1),
                verdict: Verdict::Fail,
                ..
            })
        ),
        "{next:?}"
    );
}
