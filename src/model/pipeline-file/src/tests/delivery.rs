//! Tests of the keys for traffic, analysis and gates: which settings are accepted, and how
//! impossible ones are refused.

use swell_values::units::Millis;

use super::{listed, parse, printed};
use crate::{Compare, Inconclusive, OnFailure, PipelineFile, Sticky};

const WEB: &str = "service.web = { command = ['web'], ports.http = 'auto' }";

/// A file with `services` in its first line and `deploy` from its third line on.
fn text(services: &str, deploy: &str) -> String {
    format!("{services}\n[deploy.x]\n{deploy}")
}

/// Asserts that the only problem is at `line`, and that it says `what` and suggests `way_out`.
#[track_caller]
fn assert_refused(services: &str, deploy: &str, (line, what, way_out): (u32, &str, &str)) {
    let found = listed(&PipelineFile::parse(&text(services, deploy)).expect_err(deploy));
    let [only] = &found[..] else { panic!("{deploy}: {found:#?}") };
    let help = only.split_once(what).map(|(_, help)| help);
    assert!(
        only.starts_with(&format!("{line}:")) && help.is_some_and(|help| help.contains(way_out)),
        "{deploy}: {only}"
    );
}

#[test]
fn canary_with_every_key_about_traffic_is_valid_and_supported() {
    let deploy = r#"strategy = "canary"
waves = [1, "10%", "50%", "100%"]
traffic = ["1%", "5%", "25%", "50%"]
sticky = { header = "x-user-id" }
keep_warm = "10m"
analysis = { error_rate = 2.0, p99 = 1.5, inconclusive = "proceed" }
gates = [
    { http = "/deep-health", success = "99.5%" },
    { prometheus = 'max(queue_depth{release="${release}"})', below = 1000 },
    { prometheus = 'avg(rate(process_cpu_seconds_total{release="${release}"}[1m]))', compare = "not-higher" },
]"#;

    let file = parse(&text(WEB, deploy));
    let deploy = file.deploy_to(&"x".parse().unwrap());
    assert_eq!(deploy.keep_warm, Millis::from_secs(600));
    assert_eq!(deploy.analysis.unwrap().inconclusive, Inconclusive::Proceed);
    assert_eq!(deploy.gates[2].compare, Some(Compare::NotHigher));
    assert_eq!(deploy.gates[2].on_failure(), OnFailure::Pause);
    assert_eq!(file.service_of(&deploy.gates[0]).unwrap().as_str(), "web");
}

#[test]
fn blue_green_bakes_by_default() {
    let file = parse(&text(WEB, "strategy = 'blue-green'"));
    assert_eq!(file.deploy_to(&"x".parse().unwrap()).bake, Millis::from_secs(300));
}

#[test]
fn each_kind_of_sticky_is_read_printed_and_in_the_schema() {
    let schema = crate::json_schema()["$defs"]["Sticky"].to_string();
    for (written, word, sticky) in [
        ("{ header = 'x-id' }", "header", Sticky::Header("x-id".into())),
        ("{ cookie = 'session' }", "cookie", Sticky::Cookie("session".into())),
        ("'address'", "address", Sticky::Address),
        ("'none'", "none", Sticky::None),
    ] {
        let file = parse(&text(WEB, &format!("sticky = {written}")));
        assert_eq!(file.deploy_to(&"x".parse().unwrap()).sticky, Some(sticky));
        assert_eq!(parse(&printed(&file)), file);
        assert!(schema.contains(&format!("\"{word}\"")), "{word} in {schema}");
    }

    assert_refused(
        WEB,
        "sticky = { header = 'a', zzzzzzzzzz = 1 }",
        (3, "unknown key", "known here: cookie, header)"),
    );
}

#[test]
fn setting_that_needs_two_releases_is_refused_where_only_one_can_run() {
    let compare =
        "gates = [{ prometheus = 'cpu{release=\"${release}\"}', compare = 'not-higher' }]";
    let settings = [
        ("strategy = 'blue-green'", "blue-green"),
        ("traffic = ['1%', '5%', '25%', '50%']", "splitting traffic"),
        ("sticky = 'address'", "keeping users on one release"),
        ("analysis = {}", "analysis of traffic"),
        (compare, "comparing two releases"),
        ("keep_warm = '1h'", "keeping the old release warm"),
    ];

    for (line, what) in settings {
        for (service, obstacle, way_out) in [
            ("", "needs a service that speaks HTTP", "give a service `health = "),
            (
                ", ports.http = 'auto', start = 'in-place'",
                "`service.web` starts in place",
                "write `start = \"beside\"`",
            ),
            (
                ", ports.http = 80, start = 'beside'",
                "`service.web` has a fixed port",
                "write `http = \"auto\"`",
            ),
            (
                ", ports = { http = 'auto', admin = 81 }",
                "`service.web` has a fixed port",
                "write `admin = \"auto\"`",
            ),
        ] {
            let services = format!("service.web = {{ command = ['web']{service} }}");
            assert_refused(&services, line, (3, what, obstacle));
            assert_refused(&services, line, (3, obstacle, way_out));
        }
    }

    for (line, _) in &settings[2..] {
        let deploy = format!("strategy = 'rolling'\nbake = '1m'\n{line}");
        assert_refused(
            WEB,
            &deploy,
            (5, "a rolling deploy replaces one by the other", "or write `strategy = \"canary\"`"),
        );
    }
}

#[test]
fn file_that_asks_for_no_split_is_valid_whatever_its_services_are() {
    for service in ["", ", ports.http = 80", ", ports.http = 'auto', start = 'in-place'"] {
        let services = format!("service.web = {{ command = ['web']{service} }}");
        parse(&text(&services, "keep_warm = '0s'\ngates = [{ prometheus = 'up', above = 0 }]"));
    }
}

#[test]
fn traffic_and_analysis_that_cannot_work_are_refused() {
    for (deploy, expected) in [
        (
            "strategy = 'blue-green'\ntraffic = ['50%']",
            (4, "only a canary has traffic steps", "remove `traffic`"),
        ),
        (
            "strategy = 'rolling'\ntraffic = ['50%']",
            (4, "only a canary has traffic steps", "remove `traffic`"),
        ),
        ("bake = '0s'\nanalysis = {}", (4, "`bake` is 0s", "write `bake = \"5m\"`")),
        (
            "analysis = { mode = 'shadow', inconclusive = 'pause' }",
            (3, "never pauses", "remove `inconclusive` or `mode`"),
        ),
        (
            "analysis = { judge = 'mann-whitney' }",
            (3, "must be one of", "\"sequential\", \"threshold\""),
        ),
        ("analysis = { error_rate = 1.0 }", (3, "out of range", "from 1.1 to 1000")),
        ("analysis = { p99 = 1001 }", (3, "out of range", "from 1.1 to 1000")),
        ("keep_warm = '8d'", (3, "out of range", "from 0s to 7d")),
        (
            "sticky = 'ip'",
            (3, "is not a way to identify users", "{ cookie = \"session\" }, \"address\""),
        ),
        (
            "sticky = { header = 'a', cookie = 'b' }",
            (3, "exactly one of header and cookie", "write { header = "),
        ),
        (
            "sticky = { header = 'user id' }",
            (3, "is not the name of a header or a cookie", "x-user-id"),
        ),
    ] {
        assert_refused(WEB, deploy, expected);
    }
}

#[test]
fn gate_that_cannot_work_is_refused_at_its_own_line() {
    let long = format!("prometheus = '{}', below = 1", "x".repeat(2001));
    for (gate, what, way_out) in [
        ("http = '/a', below = 1", "is an HTTP gate, which takes no", "write { http = "),
        (
            "http = '/a', compare = 'not-lower'",
            "is an HTTP gate, which takes no",
            "write { http = ",
        ),
        (
            "http = '/a', service = 'shop'",
            "must name one of the services that speak HTTP: web",
            "write `service = \"web\"`",
        ),
        ("http = '/a', command = ['ready']", "must have exactly one of", "("),
        (
            "prometheus = 'q', below = 1, success = '99%'",
            "takes no `success` or `service`",
            "remove that key",
        ),
        (
            "prometheus = 'q', below = 1, compare = 'not-lower'",
            "needs either a bound",
            "below = 1000",
        ),
        (
            "prometheus = 'q', below = 5, above = 5",
            "can never pass",
            "let `below` be greater than `above`",
        ),
        (
            "prometheus = 'q', compare = 'not-lower'",
            "its query names none",
            "add the label release=",
        ),
        (
            "prometheus = 'q{a=\"${zone}\"}', below = 1",
            "`${zone}` is not a variable of a query",
            "can use ${release}",
        ),
        (long.as_str(), "longer than 2000 bytes", "recording rule"),
        (
            "prometheus = 'rate(q{r=\"${release}\"}[2m])', compare = 'not-lower'",
            "needs 5 values, 2m apart",
            "`bake = \"10m\"`",
        ),
    ] {
        assert_refused(
            WEB,
            &format!("gates = [\n{{ http = '/' }},\n{{ {gate} }},\n]"),
            (5, what, way_out),
        );
    }
}

#[test]
fn http_gate_needs_exactly_one_service_to_check() {
    let gate = "gates = [{ http = '/a' }]";
    assert_refused(
        "service.job.command = ['job']",
        gate,
        (3, "needs a service that speaks HTTP", "give a service"),
    );
    let both = format!("{WEB}\n{}", WEB.replace("web", "api"));
    assert_refused(
        &both,
        gate,
        (4, "services that speak HTTP: api, web", "write `service = \"api\"`"),
    );
    parse(&text(&both, "gates = [{ http = '/a', service = 'web' }]"));
}
