//! Our own test cases, and the cases of Kayenta's unit tests if the shared test data is present.

use std::{fs, path::PathBuf};

use serde_json::Value;

use super::*;

fn scaled(factor: f64) -> Vec<f64> {
    (0..12).map(|n| (100.0 + f64::from(n)) * factor).collect()
}

#[test]
fn only_a_large_change_in_the_bad_direction_is_worse() {
    use Comparison::{Pass, Worse};
    let all = |factor| {
        [Direction::Increase, Direction::Decrease, Direction::Either]
            .map(|d| compare(&scaled(factor), &scaled(1.0), d))
    };
    assert_eq!(all(1.3), [Worse, Pass, Worse]);
    assert_eq!(all(0.7), [Pass, Worse, Worse]);
    assert_eq!([all(1.0), all(1.15), all(0.87)], [[Pass; 3]; 3]);
    assert_eq!(compare(&scaled(-1.0), &scaled(-2.0), Direction::Increase), Worse);
}

#[test]
fn too_few_points_are_no_data() {
    let with =
        |points| compare(&scaled(9.0)[..points], &scaled(1.0)[..points], Direction::Increase);
    assert_eq!(
        [0, POINTS_MIN - 1, POINTS_MIN].map(with),
        [Comparison::NoData, Comparison::NoData, Comparison::Worse]
    );
    assert_eq!(compare(&[f64::NAN; 9], &scaled(1.0), Direction::Either), Comparison::NoData);
}

#[test]
fn errors_where_there_were_none_are_worse() {
    assert_eq!(compare(&[0.5; 6], &[0.0; 6], Direction::Increase), Comparison::Worse);
    assert_eq!(
        compare(&[0.0, 0.0, 0.0, 0.0, 0.0, 7.0], &[0.0; 6], Direction::Increase),
        Comparison::Pass
    );
}

#[test]
fn change_of_a_metric_that_is_mostly_zero_is_found() {
    for repeats in [4, 12] {
        let errors = [0.0, 0.0, 0.0, 5.0, 6.0].repeat(repeats);
        let zeros = vec![0.0; errors.len()];
        assert_eq!(classify(&errors, &zeros, &Config::default()).class, Class::High);
        assert_eq!(classify(&zeros, &errors, &Config::default()).class, Class::Low);
        assert_eq!(compare(&errors, &zeros, Direction::Increase), Comparison::Worse);
        assert_eq!(compare(&zeros, &errors, Direction::Increase), Comparison::Pass);
    }
}

#[test]
fn metrics_that_are_mostly_zero_and_alike_pass() {
    let mut random = fastrand::Rng::with_seed(1);
    let mut series =
        || [(); 20].map(|()| if random.f64() < 0.2 { f64::from(random.u8(1..7)) } else { 0.0 });
    let results = (0..1000).map(|_| compare(&series(), &series(), Direction::Increase));
    let alarms = results.filter(|result| *result == Comparison::Worse).count();
    assert!(alarms <= 15, "{alarms} of 1,000");
}

#[test]
fn shift_is_taken_from_the_pairwise_differences() {
    let shift = Shift::between(&[3.0, 7.0, 12.0], &[1.0, 8.0], 0.95);
    assert_eq!(shift, Shift { low: -5.0, estimate: 3.0, high: 11.0 });
}

fn number(value: &Value) -> f64 {
    value.as_f64().or_else(|| value.as_str()?.parse().ok()).unwrap_or(f64::NAN)
}

fn is_close(found: f64, expected: &Value, tolerance: &Value) -> bool {
    let expected = number(expected);
    found == expected
        || (found.is_nan() && expected.is_nan())
        || (found - expected).abs() <= tolerance.as_f64().unwrap_or(1e-9)
}

fn measure(name: &str) -> Measure {
    match name {
        "mean_ratio" | "meanRatio" => Measure::MeanRatio,
        "cles" => Measure::CommonLanguage,
        "cohen_d" => Measure::CohenD,
        other => panic!("unknown measure {other}"),
    }
}

fn config(case: &Value) -> Config {
    let given = &case["config"];
    let default = Config::default();
    let measure = given["effect_size_measure"].as_str().map_or(default.measure, measure);
    let effect = |key: String| {
        given[key].as_f64().unwrap_or(if measure == Measure::CommonLanguage { 0.5 } else { 1.0 })
    };
    let effects = |name| Effects {
        decrease: effect(format!("{name}_decrease")),
        increase: effect(format!("{name}_increase")),
    };

    Config {
        algorithm: if case["algorithm"] == "mean_inequality" {
            Algorithm::MeanInequality
        } else {
            Algorithm::MannWhitney
        },
        direction: match given["direction"].as_str() {
            Some("increase") => Direction::Increase,
            Some("decrease") => Direction::Decrease,
            _ => Direction::Either,
        },
        replaces_missing: given["nan_strategy"] == "replace",
        is_critical: given["critical"] == true,
        must_have_data: given["must_have_data"] == true,
        tolerance: given["tolerance"].as_f64().unwrap_or(default.tolerance),
        confidence: given["conf_level"].as_f64().unwrap_or(default.confidence),
        measure,
        allowed: effects("allowed"),
        critical: effects("critical"),
    }
}

/// Whether each expectation of the case is met. `None` for kinds of cases that test other parts of
/// Kayenta.
fn is_met(case: &Value) -> Option<bool> {
    let series =
        |name: &str| case[name].as_array().into_iter().flatten().map(number).collect::<Vec<f64>>();
    let experiment = series("experiment");
    let control = series("control");
    let sorted = [&experiment, &control].map(|series| cleaned(series, false));
    let mut expected = case["expected"].as_object()?.iter();
    let tolerance = |key: &str| case["tolerance"].get(key).unwrap_or(&case["tolerance"]);
    Some(match case["kind"].as_str()? {
        "metric_classification" => {
            let found = classify(&experiment, &control, &config(case));
            let name = match found.class {
                Class::NoData => "Nodata".to_owned(),
                Class::RequiredDataMissing => "NodataFailMetric".to_owned(),
                other => format!("{other:?}"),
            };
            expected.all(|(key, value)| match key.as_str() {
                "classification" => *value == name,
                "critical" => *value == found.is_critical,
                "deviation" => is_close(found.deviation, value, tolerance(key)),
                "reason_non_empty" => *value == found.reason.is_some(),
                other => panic!("unknown expectation {other}"),
            })
        }
        "mann_whitney_ci" => {
            let shift = Shift::between(&sorted[0], &sorted[1], number(&case["conf_level"]));
            expected.all(|(key, value)| match key.as_str() {
                "ci_low" => is_close(shift.low, value, tolerance(key)),
                "ci_high" => is_close(shift.high, value, tolerance(key)),
                "estimate" => is_close(shift.estimate, value, tolerance(key)),
                other => panic!("unknown expectation {other}"),
            })
        }
        "effect_size" => {
            let found = measure(case["measure"].as_str().unwrap()).of(&sorted[0], &sorted[1]);
            expected.all(|(key, value)| is_close(found, value, tolerance(key)))
        }
        _ => return None,
    })
}

#[test]
#[ignore = "needs GROUNDSWELL_TESTDATA"]
fn corpus_of_kayenta_gets_its_expected_results() {
    let data = std::env::var_os("GROUNDSWELL_TESTDATA").expect("GROUNDSWELL_TESTDATA is not set");
    let files = fs::read_dir(PathBuf::from(data).join("kayenta")).unwrap();

    let mut tried = 0;
    let mut wrong = Vec::new();
    for path in files
        .map(|file| file.unwrap().path())
        .filter(|path| path.extension().is_some_and(|end| end == "json"))
    {
        let file: Value = serde_json::from_slice(&fs::read(path).unwrap()).unwrap();
        for case in file["cases"]
            .as_array()
            .into_iter()
            .flatten()
            .filter(|case| case["solver_sensitive"].is_null())
        {
            let Some(is_met) = is_met(case) else { continue };
            tried += 1;
            wrong.extend((!is_met).then(|| case["id"].to_string()));
        }
    }
    println!("{tried} cases were tried");
    assert!(tried > 0 && wrong.is_empty(), "of {tried} cases, these are wrong: {wrong:?}");
}
