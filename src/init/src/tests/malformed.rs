//! Tests that a malformed or hostile Compose file is refused with its line, and quotes nothing.

use super::*;

/// A Dockerfile is beside each file, so that another provider could take over.
#[track_caller]
fn assert_refused(compose: &str, expected: &str) {
    let error = refusal(&format!("\n-- Dockerfile\nFROM nginx\n-- compose.yaml\n{compose}"));
    assert!(error.contains(expected) && !error.contains("sesame"), "{compose}\n{error}");
}

#[test]
fn broken_yaml_is_refused() {
    for content in ["", "[", "7", "worker: ${"] {
        assert_refused(content, "of compose.yaml");
    }
    assert_refused(
        "services:\n  a: {}\n b: sesame",
        "line 3 of compose.yaml: it is not valid YAML",
    );
    assert_refused(
        "services:\n  a: {}\n  a: {}",
        "line 3 of compose.yaml: the mapping has this key",
    );
    assert_refused("services:\n  a: *sesame", "line 2 of compose.yaml");
    assert_refused("services:\n  a: &a { b: *a }", "line 2 of compose.yaml");
}

#[test]
fn malformed_value_is_refused() {
    let values = [
        "ports: 80",
        "ports: ['80:sesame']",
        "ports: ['localhost:80:80']",
        "ports: ['1-3:1-2']",
        "ports: [{ published: 80 }]",
        "volumes: ['aa:/b:ro:sesame']",
        "environment: sesame",
        "environment: { A: [sesame] }",
        "environment: { A: '${sesame' }",
        "environment: { A: '${A/sesame/b}' }",
        "command: echo 'sesame",
        "mem_limit: sesame",
        "stop_grace_period: 5",
        "depends_on: [sesame]",
        "extends: sesame",
        "extends: { file: ../../sesame.yaml, service: a }",
        "<<: sesame",
    ];
    for value in values {
        assert_refused(
            &format!("services:\n  a:\n    image: a\n    {value}"),
            "line 4 of compose.yaml",
        );
    }
}

#[test]
fn error_names_the_file_that_has_it() {
    let compose = "services: { a: { image: a, env_file: a.env } }";
    let env = "-- a.env (ignored)\nA='1\n2'\n# comment\n";
    assert_refused(
        &format!("{compose}\n{env}B=\"sesame"),
        "line 4 of a.env: its quote is never closed",
    );
    assert_refused(&format!("{compose}\n{env}two sesame=1"), "line 4 of a.env");
    assert_refused(&format!("{compose}\n-- .env\n\nA=${{"), "line 2 of .env");
    assert_refused("include: [b/c.yaml]\n-- b/c.yaml\n\nservices: []", "line 2 of b/c.yaml");
    let production = "-- compose.prod.yaml\nservices:\n  a: { ports: 1 }";
    assert_refused(&format!("{compose}\n{production}"), "line 2 of compose.prod.yaml");
}

#[test]
fn env_file_of_a_launch_is_refused_where_a_password_would_be_cut() {
    let error = crate::parse_env_file("keys.env", "A=1\nB=open$sesame").unwrap_err().to_string();
    assert!(error.contains("line 2 of keys.env") && !error.contains("sesame"), "{error}");
}

#[test]
fn only_files_of_the_commit_are_included() {
    for path in ["../a.yaml", "/a.yaml", "~/a.yaml", "oci://example.com/a", "a.yaml"] {
        let compose = format!("include: ['{path}']\n-- a.yaml (ignored)\nservices: {{}}");
        assert_refused(&compose, "line 1 of compose.yaml: it names a file that is not in the");
    }
}

#[test]
fn circles_are_refused() {
    assert_refused("include: [a.yaml]\n-- a.yaml\ninclude: [compose.yaml]", "leads back to itself");
    assert_refused("services: { a: { extends: b }, b: { extends: a } }", "leads back to itself");
    let extends = "services: { a: { extends: { file: compose.yaml, service: a } } }";
    assert_refused(extends, "leads back to itself");
}

#[test]
fn small_file_that_expands_without_end_is_refused() {
    let tenfold = |item: String| vec![item; 10].join(", ");
    let alias = |n: usize| format!("x-{}: &a{} [{}]\n", n + 1, n + 1, tenfold(format!("*a{n}")));
    assert_refused(&format!("x-0: &a0 ha\n{}", String::from_iter((0..12).map(alias))), "too much");

    let file = |n: usize| format!("include: [{}]\n-- {n}.yaml\n", tenfold(format!("{n}.yaml")));
    assert_refused(&format!("{}services: {{}}", String::from_iter((0..12).map(file))), "too much");

    let growing = format!("A={}\n", "$A".repeat(300)).repeat(9);
    assert_refused(&format!("services: {{}}\n-- .env\nA=.\n{growing}"), "too much");
    assert_refused("services: { a: { image: a, ports: [1-65535] } }", "too much");
}

#[test]
fn deep_nesting_is_refused() {
    assert_refused(&format!("x-a: {}{}", "[".repeat(200), "]".repeat(200)), "too deeply");
    let alias = |n: usize| format!("x-{}: &a{} [*a{n}]\n", n + 1, n + 1);
    assert_refused(&format!("x-0: &a0 a\n{}", String::from_iter((0..99).map(alias))), "too deeply");
    assert_refused(&format!("x-a: '{}{}'", "${A:-".repeat(99), "}".repeat(99)), "too deeply");
}
