//! Checks the list of the quick tier's system tests in `.config/nextest.toml`. The test runner
//! ignores a name that matches nothing, so a renamed test would leave that tier unnoticed.

use std::{env, fs, path::Path, process::Command};

use crate::harness::text;

#[test]
fn every_listed_test_exists() {
    let root = env::var("CARGO_MANIFEST_DIR").unwrap();
    let config = fs::read_to_string(Path::new(&root).join(".config/nextest.toml")).unwrap();
    let listed: Vec<&str> =
        config.split("test(=").skip(1).map(|rest| rest.split_once(')').unwrap().0).collect();
    assert!(!listed.is_empty(), ".config/nextest.toml lists no test");

    let output = Command::new(env::current_exe().unwrap()).arg("--list").output().unwrap();
    let output = text(&output.stdout);
    let existing: Vec<&str> =
        output.lines().filter_map(|line| line.strip_suffix(": test")).collect();
    for name in listed {
        assert!(existing.contains(&name), ".config/nextest.toml lists {name}, which is no test");
    }
}
