//! The dashboard in Chromium. Each test runs one file of `ui/tests/`, which starts a cluster of its
//! own.

use std::{env, path::Path, process::Command};

use crate::{
    harness::{SWELL, require_root},
    teardown,
};

/// Fails unless Chromium and the npm packages are installed.
fn require_browser(ui: &Path) {
    let chromium = env::var_os("CHROMIUM").unwrap_or_else(|| "chromium".into());
    let is_here = ui.join("node_modules/playwright-core").is_dir()
        && Command::new(chromium).arg("--version").output().is_ok();
    assert!(is_here, "Chromium or ui/node_modules is missing: run `cargo xtask setup`");
}

fn run(name: &str) {
    let ui = Path::new(&env::var("CARGO_MANIFEST_DIR").unwrap()).join("ui");
    require_root();
    require_browser(&ui);
    // Node gets the signal too, and needs time to remove its cluster.
    teardown::catch_termination();

    let mut node = Command::new("node");
    node.arg("--test")
        .arg(format!("tests/{name}.test.mjs"))
        .current_dir(ui)
        .env("SWELL_PROGRAM", SWELL);
    assert!(node.status().unwrap().success(), "ui/tests/{name}.test.mjs failed");
}

#[test]
fn page_follows_a_push_and_a_bad_canary_without_a_reload() {
    run("story");
}

#[test]
fn only_a_whole_session_from_the_own_origin_changes_something() {
    run("sign-in");
}

#[test]
fn people_sign_in_through_a_real_provider_across_three_servers() {
    run("single-sign-on");
}

mod full {
    use super::run;

    #[test]
    fn every_action_works_by_keyboard() {
        run("actions");
    }

    #[test]
    fn page_without_its_server_is_stale_and_catches_up() {
        run("connection");
    }

    #[test]
    fn every_page_has_a_state_for_empty_loading_failed_and_forbidden() {
        run("states");
    }

    #[test]
    fn owner_manages_a_team_and_buttons_follow_the_grants() {
        run("teams");
    }

    #[test]
    fn data_is_restored_and_moved_after_its_plan_was_shown() {
        run("data");
    }

    #[test]
    fn hostile_text_stays_text() {
        run("hostile-text");
    }

    #[test]
    fn axe_finds_nothing_serious_and_a_phone_is_enough() {
        run("accessibility");
    }
}
