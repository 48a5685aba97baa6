//! Parses the response to an instant query as one number. Pure.

use serde_json::Value;

use swell_records::rollout::QueryError;

/// Returns the value of a scalar, or of a vector with one sample. Warnings are ignored. A failure
/// may quote Prometheus' own error message, so the caller must mask and truncate it.
pub(super) fn read(status: u16, body: &[u8]) -> Result<f64, QueryError> {
    let answer: Value = serde_json::from_slice(body).unwrap_or_default();
    if status != 200 || answer["status"] != "success" {
        return Err(QueryError::Failed(match answer["error"].as_str() {
            Some(error) => format!("status {status}: {error}"),
            None if status == 200 => {
                "the answer is not a complete result of a Prometheus query".to_owned()
            }
            None => format!("status {status}"),
        }));
    }

    let result = answer["data"].get("result").ok_or_else(malformed)?;
    match (answer["data"]["resultType"].as_str(), result) {
        (Some("scalar"), sample) => number(sample),
        // Go writes an empty list as null if it was never allocated.
        (Some("vector" | "matrix"), Value::Null) => Err(QueryError::NoData),
        (Some(kind @ ("vector" | "matrix")), Value::Array(series)) => match series.as_slice() {
            [] => Err(QueryError::NoData),
            [one] if kind == "vector" && one["histogram"].is_null() => number(&one["value"]),
            [_] if kind == "vector" => Err(QueryError::Failed(
                "the result is a histogram, not a number; use a function such as histogram_quantile".to_owned(),
            )),
            _ => Err(QueryError::Ambiguous),
        },
        (Some("string"), _) => Err(QueryError::Failed("the result is a string, not a number".to_owned())),
        _ => Err(malformed()),
    }
}

/// Reads a sample: `[time, "value"]`.
fn number(sample: &Value) -> Result<f64, QueryError> {
    let Some([Value::Number(_), Value::String(text)]) = sample.as_array().map(Vec::as_slice) else {
        return Err(malformed());
    };
    match text.as_str() {
        "NaN" => Err(QueryError::NoData),
        "+Inf" | "Inf" => Ok(f64::INFINITY),
        "-Inf" => Ok(f64::NEG_INFINITY),
        text => text.parse().ok().filter(|value: &f64| value.is_finite()).ok_or_else(malformed),
    }
}

fn malformed() -> QueryError {
    QueryError::Failed("the result is malformed".to_owned())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::{env, fs, path::PathBuf};

    use super::*;

    fn success(kind: &str, result: &str) -> String {
        format!(r#"{{"status":"success","data":{{"resultType":"{kind}","result":{result}}}}}"#)
    }

    fn is_failure(status: u16, body: &str) -> bool {
        matches!(read(status, body.as_bytes()), Err(QueryError::Failed(_)))
    }

    #[test]
    fn only_a_scalar_or_a_single_sample_is_a_value() {
        for (kind, result, expected) in [
            ("scalar", r#"[7.5,"-0.25"]"#, Ok(-0.25)),
            ("scalar", r#"[7,"-Inf"]"#, Ok(f64::NEG_INFINITY)),
            ("vector", r#"[{"value":[7,"+Inf"]}]"#, Ok(f64::INFINITY)),
            ("vector", r#"[{"value":[7,"4e+21"]}]"#, Ok(4e21)),
            ("vector", r#"[{"value":[7,"NaN"]}]"#, Err(QueryError::NoData)),
            ("vector", "null", Err(QueryError::NoData)),
            ("matrix", "[]", Err(QueryError::NoData)),
            ("vector", r#"[{"value":[7,"NaN"]},{"value":[7,"3"]}]"#, Err(QueryError::Ambiguous)),
            ("vector", r#"[{"histogram":[7,{}]},{"value":[7,"3"]}]"#, Err(QueryError::Ambiguous)),
            ("matrix", r#"[{"values":[[7,"3"]]}]"#, Err(QueryError::Ambiguous)),
        ] {
            assert_eq!(read(200, success(kind, result).as_bytes()), expected, "{kind} {result}");
        }
    }

    #[test]
    fn result_that_is_not_a_number_is_a_failure() {
        for (kind, result) in [
            ("vector", r#"[{"histogram":[7,{"count":"3","sum":"9"}]}]"#),
            ("vector", r#"[{"histogram":[7,{}],"value":[7,"3"]}]"#),
            ("vector", "[{}]"),
            ("vector", "[3]"),
            ("vector", r#"{"value":[7,"3"]}"#),
            ("string", r#"[7,"3"]"#),
            ("table", "[]"),
            ("scalar", "null"),
            ("scalar", "[7]"),
            ("scalar", "[7,3]"),
            ("scalar", r#"[7,""]"#),
            ("scalar", r#"[7,"1e999"]"#),
        ] {
            assert!(is_failure(200, &success(kind, result)), "{kind} {result}");
        }
    }

    #[test]
    fn answer_counts_only_if_it_is_complete_and_both_statuses_say_success() {
        let good = success("scalar", r#"[7,"3"]"#);
        assert!((0..good.len()).all(|length| is_failure(200, &good[..length])));
        assert!([204, 206, 302, 422, 500].into_iter().all(|status| is_failure(status, &good)));
        let without_result = r#"{"status":"success","data":{"resultType":"vector"}}"#;
        for body in [
            &good.replace("success", "error"),
            &good.repeat(2),
            r#"{"status":"success"}"#,
            without_result,
            "[]",
            "3",
        ] {
            assert!(is_failure(200, body), "{body}");
        }
    }

    #[test]
    #[ignore = "needs GROUNDSWELL_TESTDATA"]
    fn corpus_of_answers_is_read_as_its_cases_say() {
        let data = env::var_os("GROUNDSWELL_TESTDATA").expect("GROUNDSWELL_TESTDATA is not set");
        let folder = PathBuf::from(data).join("prometheus_answers");
        let entries = fs::read_dir(&folder).unwrap();

        let mut count = 0;
        let mut wrong = Vec::new();
        for file in entries
            .map(|entry| entry.unwrap().path())
            .filter(|file| file.extension().is_some_and(|end| end == "json"))
        {
            let file: Value = serde_json::from_slice(&fs::read(file).unwrap()).unwrap();
            for case in file["cases"].as_array().unwrap() {
                let got = read(
                    case["status"].as_u64().unwrap().try_into().unwrap(),
                    case["body"].as_str().unwrap().as_bytes(),
                );
                if !is_expected(&got, &case["expected"]) {
                    wrong.push(format!(
                        "{} {}: {got:?}, not {}",
                        case["id"], case["description"], case["expected"]
                    ));
                }
                count += 1;
            }
        }

        println!("{count} cases");
        assert!(
            count > 0 && wrong.is_empty(),
            "{} of {count} cases are read wrongly:\n{}",
            wrong.len(),
            wrong.join("\n")
        );
    }

    fn is_expected(got: &Result<f64, QueryError>, expected: &Value) -> bool {
        match (expected["reading"].as_str().unwrap(), got) {
            ("value", Ok(got)) => match &expected["value"] {
                Value::String(infinite) => *got == infinite.parse::<f64>().unwrap(),
                // serde_json may round the last digits of the expected number differently.
                number => number
                    .as_f64()
                    .is_some_and(|number| (got - number).abs() <= number.abs() * 1e-15),
            },
            ("no-data", Err(QueryError::NoData)) | ("ambiguous", Err(QueryError::Ambiguous)) => {
                true
            }
            (reading, got) => reading == "error" && matches!(got, Err(QueryError::Failed(_))),
        }
    }
}
