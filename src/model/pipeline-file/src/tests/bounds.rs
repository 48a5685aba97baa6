//! Values at a limit are accepted, and values beyond it are refused.

use std::collections::BTreeMap;

use super::parse;
use crate::PipelineFile;

/// The code of the first problem.
fn problem(text: &str) -> Option<&'static str> {
    PipelineFile::parse(text).err().map(|found| found[0].code)
}

/// A service with one more line.
fn service(line: &str) -> String {
    format!("[service.a]\ncommand = ['a']\n{line}")
}

#[test]
fn value_out_of_range_is_refused_with_the_documented_range() {
    for (text, range) in [
        ("build.memory = '15MiB'", "16MiB to 16TiB"),
        ("build.disk = '15MiB'", "16MiB to 64TiB"),
        ("build.cpu = 0.099", "0.1 to 1024"),
        (service("limits.memory = '3MiB'").as_str(), "4MiB to 16TiB"),
        ("task.t = { command = ['t'], timeout = '1d1s' }", "1s to 1d"),
        ("deploy.x.deadline = '1d1s'", "1s to 1d"),
        ("deploy.x.bake = '7d1s'", "0s to 7d"),
    ] {
        let found = PipelineFile::parse(text).expect_err(text);
        assert_eq!(found[0].help, Some(format!("from {range} is possible")), "{text}");
    }
}

#[test]
fn file_and_its_parts_may_reach_their_bounds_and_not_pass_them() {
    let check = |most: usize, code, text: fn(usize) -> String| {
        assert_eq!([most, most + 1].map(|size| problem(&text(size))), [None, Some(code)], "{most}");
    };
    check(1 << 20, "too_large", |bytes| "#".repeat(bytes));
    check(64 << 10, "bad_value", |bytes| format!("build.run = '{}'", "x".repeat(bytes)));
    check(64, "too_many", |count| {
        (0..count).map(|number| format!("service.s{number}.command = ['s']\n")).collect()
    });
    check(500, "bad_glob", |bytes| format!("paths = ['{}']", "x".repeat(bytes)));
    check(32, "bad_glob", |pairs| format!("paths = ['{}']", "{a,b}".repeat(pairs)));
    check(32, "bad_value", |bytes| service(&format!("user = '{}'", "x".repeat(bytes))));
    check(512, "bad_value", |bytes| service(&format!("data = ['{}']", "x".repeat(bytes))));
}

#[test]
fn at_most_a_hundred_wrong_values_or_contradictions_are_reported() {
    for value in ["1", "'${port.none}'"] {
        let text = service(
            &(0..101).map(|number| format!("env.V{number} = {value}\n")).collect::<String>(),
        );
        assert_eq!(PipelineFile::parse(&text).unwrap_err().len(), 100, "{value}");
    }
}

#[test]
fn longest_name_is_suggested_for_itself_with_a_letter_too_many() {
    let name = "t".repeat(63);
    let found =
        PipelineFile::parse(&format!("task.{name}.command = ['t']\ndeploy.x.before = '{name}s'"))
            .unwrap_err();
    assert_eq!(found[0].help, Some(format!("did you mean \"{name}\"?")));
}

#[test]
fn variables_set_without_a_build_have_the_bounds_of_a_file() {
    let set = |text: &str, variables: BTreeMap<String, Option<String>>| {
        parse(text)
            .with_variables(&"production".parse().unwrap(), variables)
            .err()
            .map(|found| found.code)
    };
    let variables = |count| {
        set("", (0..count).map(|number| (format!("V{number}"), Some(String::new()))).collect())
    };
    assert_eq!([256, 257].map(variables), [None, Some("too_large")]);

    let bytes = |bytes: usize| set("", [("V".to_owned(), Some("x".repeat(bytes - 1)))].into());
    assert_eq!([1 << 20, (1 << 20) + 1].map(bytes), [None, Some("too_large")]);
    let environments = |count| {
        let others: String =
            (1..count).map(|number| format!("[environment.e{number}]\n")).collect();
        set(&others, [("V".to_owned(), Some(String::new()))].into())
    };
    assert_eq!([64, 65].map(environments), [None, Some("too_large")]);
}
