//! The section `[service.NAME.proxy]`.

use super::parse;
use crate::{PipelineFile, ProxySettings};

const SERVICE: &str = "[package]\nrun = 'true'\n[service.web]\ncommand = ['web']\n";

fn file_with(keys: &str) -> String {
    format!("{SERVICE}ports = {{ http = 'auto' }}\nproxy = {{ {keys} }}")
}

fn settings(keys: &str) -> ProxySettings {
    parse(&file_with(keys)).service.into_values().next().unwrap().proxy
}

#[test]
fn releases_side_by_side_get_settings_under_which_both_work() {
    let plain = settings("");
    let special = settings("buffering = false, affinity = true, compression = true");
    let expected = settings("buffering = false, affinity = true");

    assert_eq!(ProxySettings::shared_by([&plain, &special]), expected);
    assert_eq!(ProxySettings::shared_by([&special, &plain]), expected);
    assert_eq!(ProxySettings::shared_by([&special]), special);
}

#[test]
fn empty_list_of_assets_differs_from_no_list() {
    assert!(settings("").asset_globs().is_none());
    assert!(!settings("assets = []").asset_globs().unwrap().matches("/a/b/c.js"));
    assert!(settings("assets = ['/a/**']").asset_globs().unwrap().matches("/a/b/c.js"));
}

#[test]
fn glob_that_can_match_no_asset_is_refused() {
    for glob in ["assets/**", "/assets/", "/assets", "/a[", &"/*".repeat(65)] {
        let found = PipelineFile::parse(&file_with(&format!("assets = ['{glob}']"))).unwrap_err();
        assert_eq!(found[0].code, "bad_glob", "{glob}");
    }
}

#[test]
fn settings_of_a_service_without_traffic_are_refused() {
    let found = PipelineFile::parse(&format!("{SERVICE}proxy.affinity = true")).unwrap_err();
    assert_eq!(found[0].code, "contradiction");
}

#[test]
fn service_with_callers_is_internal_unless_it_says_otherwise() {
    assert!(!settings("").internal);
    assert!(settings("callers = ['shop', 'retail/till']").internal);
    assert!(!settings("callers = ['shop'], internal = false").internal);
    assert!(PipelineFile::parse(&file_with("callers = ['*']")).is_err());
}
