//! Each invalid setting is refused with its position, the reason and a hint.

use super::listed;
use crate::{FILE_BYTES_MAX, Network, PipelineFile};

fn refused(text: &str) -> Vec<String> {
    listed(&PipelineFile::parse(text).unwrap_err())
}

#[test]
fn each_mistake_is_reported_with_its_place_and_a_way_out() {
    let cases: &[(&str, &[&str])] = &[
        (
            "[build]\nmemroy = \"4GiB\"\n",
            &["2:1 unknown_key: unknown key `memroy` in `build` (did you mean `memory`?)"],
        ),
        (
            "[build]\nmamori = \"4GiB\"\n",
            &["2:1 unknown_key: unknown key `mamori` in `build` (did you mean `memory`?)"],
        ),
        (
            "[build]\nrun = \" \"\n",
            &["2:7 bad_value: `build.run`: an empty text; write one such as \"make\""],
        ),
        (
            "[build]\ncpu = 0x10\n",
            &["2:7 wrong_type: `build.cpu` must be a number such as 1.5, found a whole number"],
        ),
        ("[biuld]\n", &["1:2 unknown_key: unknown key `biuld` (did you mean `build`?)"]),
        (
            "[build]\nwhatever = 1\n",
            &["2:1 unknown_key: unknown key `whatever` in `build` (known here: args, context, \
                 cpu, disk, dockerfile, env, history, image, memory, network, run, secrets, \
                 target, timeout)"],
        ),
        (
            "[build]\ncpu = \"two\"\n",
            &["2:7 wrong_type: `build.cpu` must be a number such as 1.5, found a text"],
        ),
        (
            "[build]\nmemory = \"4Gb\"\ntimeout = 30\n",
            &[
                "2:10 bad_value: `build.memory`: `4Gb` is not a size such as `512MiB`, `4GiB` or \
                 `200MB`",
                "3:11 wrong_type: `build.timeout` must be a text such as \"30s\", found a whole \
                 number",
            ],
        ),
        (
            "[build]\ntimeout = \"0s\"\n",
            &["2:11 out_of_range: `build.timeout` is out of range (from 1s to 7d is possible)"],
        ),
        (
            "[build]\nnetwork = [\"*.example.com\"]\n",
            &["2:12 bad_value: `*.example.com` is not host:port (write a host name or address \
                 and a port, such as \"registry.example.com:443\")"],
        ),
        (
            "[build]\nsecrets = [\"hunter2!\"]\n",
            &["2:12 bad_name: `hunter2!` is not a secret's name: up to 63 of `a-z 0-9 - _ .`, \
                 beginning with a letter or a digit (write the name of a secret, never its \
                 value)"],
        ),
        ("[build\nrun = 1\n", &["1:7 syntax: this is not TOML: unclosed table, expected `]`"]),
        ("[build]\nrun = \"a\"\nrun = \"b\"\n", &["3:1 syntax: this is not TOML: duplicate key"]),
        (
            "[[cache]]\npaths = [\"../x\"]\n",
            &[
                "1:1 missing_key: `cache[0]` has no `key` (add a line such as `key = \
                 [\"package-lock.json\"]`)",
                "2:10 bad_value: `../x` leads out of the workspace (write it relative to the \
                 workspace)",
            ],
        ),
        (
            "[[cache]]\nkey = []\npaths = [\"a\"]\n",
            &["2:7 bad_value: `cache[0].key` names no file"],
        ),
        (
            "[test]\n",
            &["1:2 missing_key: `test` has no `run` (add a line such as `run = \"make check\"`)"],
        ),
        (
            "paths = [\"docs/\", \"a[\"]\n",
            &["1:10 bad_glob: `docs/` matches no file: names are relative to the repository's \
                 root (write \"docs/**\")"],
        ),
        (
            "[service.Web]\ncommand = [\"a\"]\n",
            &["1:10 bad_name: `Web` is not a service's name: up to 63 of `a-z 0-9 - _ .`, \
                 beginning with a letter or a digit"],
        ),
        (
            "[service.a]\n",
            &["1:10 missing_key: `service.a` has neither a command nor an image (add `command \
                 = [\"bin/name\"]`, or `image = \"NAME\"`)"],
        ),
        (
            "[service.a]\ncommand = []\n",
            &["2:11 bad_value: `service.a.command` names no program (write one such as \
                 [\"bin/api\"])"],
        ),
        (
            "[service.a]\ncommand = \"bin/a\"\n",
            &["2:11 wrong_type: `service.a.command` must be a list of texts such as \
                 [\"bin/api\", \"--verbose\"], found a text"],
        ),
        (
            "[service.a]\ncommand = [\"a\"]\nports = { http = 0, admin = \"any\" }\n",
            &[
                "3:18 out_of_range: `service.a.ports.http` is out of range (from 1 to 65535 is \
                 possible)",
                "3:29 bad_value: `service.a.ports.admin` must be \"auto\"",
            ],
        ),
        (
            "[service.a]\ncommand = [\"a\", \"${port.htp}\"]\nports = { http = \"auto\" }\nenv = \
             { A = \"${relase}\", B = \"${x\" }\n",
            &[
                "2:17 undefined: `${port.htp}`: there is no port `htp` (add `htp` to the \
                 service's `ports`)",
                "4:13 bad_variable: `${relase}` is not a variable; did you mean `${release}`?",
                "4:30 bad_variable: `${` is never closed; write `$${` for the two characters \
                 themselves",
            ],
        ),
        (
            "[service.a]\ncommand = [\"a\"]\nports = { http = \"auto\" }\nhealth = { port = \
             \"htp\", http = \"/\" }\n",
            &["4:19 undefined: `service.a` has no port `htp` to probe (write `port = \"http\"`)"],
        ),
        (
            "[service.a]\ncommand = [\"a\"]\nhealth = { http = \"healthz\" }\n",
            &["3:19 bad_value: `healthz` is not the path of a request (write one such as \
                 \"/healthz\")"],
        ),
        (
            "[service.a]\ncommand = [\"a\"]\nports = { x = \"auto\", y = \"auto\" }\nhealth = { \
             http = \"/\" }\n",
            &["4:19 missing_key: `service.a.health` does not say which port to probe (its \
                 ports are: x, y)"],
        ),
        (
            "[service.a]\ncommand = [\"a\"]\nhealth = { command = [\"x\"], port = \"y\", \
             interval = \"0s\" }\n",
            &[
                "3:1 contradiction: `service.a.health` has a command and a port: only one of \
                 them can probe (keep `command`, or `port` with or without `http`)",
                "3:52 out_of_range: `service.a.health.interval` is out of range (from 50ms to \
                 10m is possible)",
            ],
        ),
        (
            "[service.a]\ncommand = [\"a\"]\nports = { http = 80 }\n[service.b]\ncommand = \
             [\"b\"]\nports = { web = 80 }\n",
            &["6:17 contradiction: port 80 is already used by `service.a.ports.http` (give it \
                 another number, or \"auto\")"],
        ),
        (
            "[service.a]\ncommand = [\"a\"]\nenv = { \"1A\" = \"x\", B = 1, P = \"x\" }\nsecrets \
             = { P = \"p\" }\n",
            &[
                "3:9 bad_name: `1A` is not a variable's name: letters, digits and `_`, not \
                 beginning with a digit",
                "3:25 wrong_type: `service.a.env.B` must be a text in quotes, found a whole number",
            ],
        ),
        (
            "[service.a]\ncommand = [\"a\"]\nenv = { P = \"x\" }\nsecrets = { P = \"p\" }\nstop \
             = { signal = \"SIGTERM\" }\n",
            &["5:19 bad_value: `service.a.stop.signal` must be one of \"TERM\", \"INT\", \
                 \"QUIT\", \"HUP\", \"USR1\", \"USR2\", \"WINCH\", \"KILL\""],
        ),
        (
            "[service.a]\ncommand = [\"a\"]\nenv = { P = \"x\" }\nsecrets = { P = \"p\" }\n",
            &["4:17 contradiction: `P` is set by `service.a.env` and by `service.a.secrets` \
                 (remove one of the two)"],
        ),
        (
            "[deploy.x]\nwaves = [1, \"10%\"]\n",
            &["2:9 bad_waves: the last wave is not 100% (add \"100%\" at the end)"],
        ),
        (
            "[deploy.x]\nwaves = [\"50%\", \"10%\", \"100%\"]\n",
            &["2:17 bad_waves: wave 10% adds no target to those before it (waves are \
                 cumulative: make each one larger than the one before)"],
        ),
        (
            "[deploy.x]\nwaves = [\"10%\", \"10%\", \"100%\"]\n",
            &["2:17 bad_waves: wave 10% adds no target to those before it (waves are \
                 cumulative: make each one larger than the one before)"],
        ),
        (
            "[deploy.x]\nwaves = [\"100%\", 5]\n",
            &["2:10 bad_waves: 100% is not the last wave (remove the waves after it)"],
        ),
        (
            "[deploy.x]\nwaves = [0, \"100%\"]\n",
            &["2:10 bad_waves: wave 0 adds no target to those before it (waves are cumulative: \
                 make each one larger than the one before)"],
        ),
        (
            "[deploy.x]\nwaves = []\n",
            &["2:9 bad_waves: the last wave is not 100% (add \"100%\" at the end)"],
        ),
        (
            "[deploy.x]\nwaves = [\"110%\"]\n",
            &["2:10 bad_value: `deploy.x.waves[0]`: `110%` is not a count such as `3` or a \
                 share such as `10%`"],
        ),
        (
            "[deploy.x]\nstrategy = \"rolling\"\nwaves = [1, \"100%\"]\n",
            &["3:9 contradiction: only a canary has waves (remove `waves`, or write `strategy \
                 = \"canary\"`)"],
        ),
        (
            "[deploy.x]\nstrategy = \"cannary\"\n",
            &["2:12 bad_value: `deploy.x.strategy` must be one of \"canary\", \"blue-green\", \
                 \"rolling\" (did you mean \"canary\"?)"],
        ),
        (
            "[deploy.x]\nmax_unavailable = 0\n",
            &["2:19 bad_value: `deploy.x.max_unavailable` is 0: then no target may ever be \
                 changed (write at least 1)"],
        ),
        (
            "[deploy.x]\nbefore = \"migrat\"\nafter = \"smoke\"\n[task.migrate]\ncommand = \
             [\"m\"]\n",
            &[
                "2:10 undefined: there is no task `migrat` (did you mean \"migrate\"?)",
                "3:9 undefined: there is no task `smoke` (add a section `[task.smoke]`)",
            ],
        ),
        (
            "[service.a]\ncommand = [\"a\"]\n[deploy.x]\nstrategy = \"blue-green\"\n",
            &["4:12 contradiction: blue-green needs a service that speaks HTTP (give a service \
                 `health = { port = \"http\", http = \"/\" }`)"],
        ),
        (
            "[service.a]\ncommand = [\"a\"]\nports = { http = \"auto\" }\nstart = \
             \"in-place\"\n[deploy.x]\ntraffic = [\"1%\", \"10%\", \"50%\", \"100%\"]\n",
            &["6:11 contradiction: splitting traffic needs both releases at once, but \
                 `service.a` starts in place (write `start = \"beside\"` in `[service.a]`)"],
        ),
        (
            "[service.a]\ncommand = [\"a\"]\nports = { http = \"auto\" }\n[deploy.x]\ntraffic = \
             [\"1%\", \"100%\"]\n",
            &["5:11 contradiction: 2 traffic steps for 4 waves (write one step for each of \
                 `waves`, of which there are four by default)"],
        ),
        (
            "[deploy.x]\ntraffic = [\"50%\", \"10%\"]\n",
            &["2:19 bad_traffic: the traffic steps decrease to 10% (write the steps in \
                 increasing order)"],
        ),
        (
            "[deploy.x]\ngates = [{ http = \"/a\", prometheus = \"b\" }, { prometheus = \"q\" }, \
             {}]\n",
            &[
                "2:10 contradiction: `deploy.x.gates[0]` must have exactly one of `http`, \
                 `prometheus` and `command` (write each check as a gate of its own)",
                "2:45 contradiction: `deploy.x.gates[1]` needs either a bound (`below`, `above`) \
                 or `compare` (write { prometheus = \"queue_depth\", below = 1000 })",
                "2:67 contradiction: `deploy.x.gates[2]` must have exactly one of `http`, \
                 `prometheus` and `command` (write each check as a gate of its own)",
            ],
        ),
        (
            "[deploy.x]\nsticky = {}\n",
            &["2:1 contradiction: `deploy.x.sticky` must be exactly one of header and cookie \
                 (write { header = \"x-user-id\" }, { cookie = \"session\" }, \"address\" or \
                 \"none\")"],
        ),
        (
            "[task.t]\ncommand = [\"t\", \"${port.http}\"]\n",
            &["2:17 undefined: `${port.http}`: there is no port `http` (a task has no ports)"],
        ),
        (
            "[service.a]\ncommand = [\"a\"]\n[environment.e]\nenv = { L = \"${port.http}\" }\n",
            &["4:13 undefined: `${port.http}`: there is no port `http` (add `http` to the \
                 service's `ports`)"],
        ),
        (
            "service = 1\ncache = 2\n",
            &[
                "1:11 wrong_type: `service` must be a table of keys and values, found a whole \
                 number",
                "2:9 wrong_type: `cache` must be a list of tables: write `[[cache]]`, found a \
                 whole number",
            ],
        ),
    ];

    for (text, expected) in cases {
        assert_eq!(refused(text), *expected, "{text}");
    }
}

#[test]
fn mistake_hides_no_contradiction_of_another_section_and_causes_none() {
    let codes = |text: &str| {
        Vec::from_iter(PipelineFile::parse(text).unwrap_err().iter().map(|found| found.code))
    };
    assert_eq!(codes("service.a.command = 1\n[service.b]"), ["wrong_type", "missing_key"]);
    assert_eq!(codes("task.migrate = 1\ndeploy.x.before = 'migrate'"), ["wrong_type"]);
}

#[test]
fn malformed_unit_user_or_data_folder_is_refused() {
    let units = ["image = 'a b'", "image = '../a'", "health.host = '${target}'"];
    for line in units.into_iter().chain([
        "user = 'a:b'",
        "user = '-a'",
        "data = ['/']",
        "data = ['a/../..']",
    ]) {
        let found = refused(&format!("[service.a]\n{line}"));
        assert!(found.len() == 1 && found[0].contains("bad_value"), "{line}: {found:?}");
    }
}

#[test]
fn value_of_several_lines_is_marked_to_the_end_of_its_first() {
    let found = PipelineFile::parse("[build]\ncpu = [1,\n2]\n").unwrap_err();
    assert_eq!(found[0].line, 2);
    assert_eq!(found[0].column, 7);
    assert_eq!(found[0].end_column, 10);
}

#[test]
fn a_problem_is_shown_with_its_line() {
    let text = "[build]\n\tmemroy = \"4GiB\" # é\n";
    let found = PipelineFile::parse(text).unwrap_err();
    let expected = [
        "error[unknown_key]: unknown key `memroy` in `build`",
        " --> swell.toml:2:2",
        "  |",
        "2 |     memroy = \"4GiB\" # é",
        "  |     ^^^^^^",
        "  |",
        "  = help: did you mean `memory`?",
        "",
    ];
    assert_eq!(found[0].render("swell.toml", text), expected.join("\n"));
}

#[test]
fn a_long_line_is_cut_around_the_problem() {
    let text = format!("build = {{ env = {{ A = \"{}\" }}, memroy = \"4GiB\" }}", "x".repeat(500));
    let shown = PipelineFile::parse(&text).unwrap_err()[0].render("swell.toml", &text);
    assert!(
        shown.contains("memroy = ") && shown.lines().all(|line| line.chars().count() < 200),
        "{shown}"
    );
    let lines: Vec<&str> = shown.lines().collect();
    assert_eq!(lines[3].find("memroy"), lines[4].find('^'), "{shown}");
}

#[test]
fn line_is_cut_40_columns_before_a_problem_that_more_than_120_precede() {
    // The value has 17 characters before it, and 3 between it and the problem.
    for (before, shown_of_value) in [(120, 100), (121, 37)] {
        let text = format!("build = {{ run = \"{}\", memroy = 1 }}", "x".repeat(before - 20));
        let shown = PipelineFile::parse(&text).unwrap_err()[0].render("swell.toml", &text);
        assert!(shown.contains(&format!("swell.toml:1:{}\n", before + 1)), "{shown}");
        assert_eq!(shown.lines().nth(3).unwrap().matches('x').count(), shown_of_value, "{shown}");
    }
}

#[test]
fn sizes_are_bounded() {
    let large = format!("# {}", "x".repeat(FILE_BYTES_MAX));
    assert_eq!(PipelineFile::parse(&large).unwrap_err()[0].code, "too_large");
    let services: String =
        (0..65).map(|number| format!("[service.s{number}]\ncommand = [\"s\"]\n")).collect();
    assert_eq!(
        PipelineFile::parse(&services).unwrap_err()[0].message,
        "`service` has 65 entries, at most 64 are possible"
    );

    let waves: String = (1..33).map(|number| format!("{number}, ")).collect();
    let found =
        PipelineFile::parse(&format!("[deploy.x]\nwaves = [{waves} \"100%\"]")).unwrap_err();
    assert_eq!(found[0].message, "`deploy.x.waves` has 33 entries, at most 32 are possible");

    let nested = format!("paths = {}{}", "[".repeat(50_000), "]".repeat(50_000));
    assert_eq!(PipelineFile::parse(&nested).unwrap_err()[0].code, "syntax");
    let keys: String = (0..50_000).map(|number| format!("k{number} = 1\n")).collect();
    assert_eq!(PipelineFile::parse(&keys).unwrap_err().len(), 100, "no more than a person reads");
}

#[test]
fn build_reaches_only_single_hosts() {
    let read = |network: &str| {
        PipelineFile::parse(&format!("[build]\nnetwork = {network}\n"))
            .map(|file| file.build.network)
    };
    let hosts = ["registry.example.com:443", "10.0.0.1:8080"];
    assert_eq!(
        read(&format!("{hosts:?}")).unwrap(),
        Network::Allow(hosts.map(|host| host.parse().unwrap()).to_vec())
    );
    assert_eq!(
        read("['a.test', 'A.test:443']").unwrap(),
        Network::Allow(vec!["a.test:443".parse().unwrap()]),
        "each once"
    );
    assert_eq!(read("\"none\"").unwrap(), Network::None);
    assert_eq!(read("[]").unwrap(), Network::None);
    assert_eq!(read("'packages'").unwrap(), Network::Packages(Vec::new()));
    let both = read("['a.test', 'packages']").unwrap();
    assert_eq!(both, Network::Packages(vec!["a.test:443".parse().unwrap()]));
    assert_eq!(serde_json::from_value::<Network>(serde_json::json!(both)).unwrap(), both);

    for bad in
        ["[::1]:8080", ":443", "a b:443", "https://a:443", "me@a:443", "*.a:443", "a:0", "a:http"]
    {
        assert!(read(&format!("[{bad:?}]")).is_err(), "{bad}");
    }
}

#[test]
fn glob_that_is_nested_deeply_or_very_long_is_refused_and_overflows_no_stack() {
    for glob in ["{".repeat(32_000) + "a" + &"}".repeat(32_000), "?".repeat(60_000)] {
        assert!(refused(&format!("paths = ['{glob}']"))[0].contains("bad_glob"));
        assert!(refused(&format!("paths_ignore = ['{glob}']"))[0].contains("bad_glob"));
        assert!(
            refused(&format!("[[cache]]\nkey = ['{glob}']\npaths = ['deps']"))[0]
                .contains("bad_value")
        );
    }
}

#[test]
fn branch_pattern_that_cannot_be_compiled_matches_nothing_and_does_not_panic() {
    for (depth, matches) in [(2, true), (300, false), (32_000, false)] {
        let pattern = "{".repeat(depth) + "main" + &"}".repeat(depth);
        let text =
            format!("[service.app]\ncommand = ['app']\n[deploy.production]\nauto = ['{pattern}']");
        let file = PipelineFile::parse(&text).unwrap();
        assert_eq!(
            file.deploy.values().any(|deploy| deploy.is_automatic_for("main")),
            matches,
            "{depth}"
        );
    }
}
