//! Tests of what a Dockerfile means. `tests/dockerfiles/` compares finished images with buildah's.

mod configuration;
mod hostile;
mod matching;
mod stages;
mod steps;

use std::collections::BTreeMap;

use serde_json::json;
use swell_values::image::ImageName;

use crate::{Action, Config, Dockerfile, Error, Options, Plan};

fn options(args: &[(&str, &str)]) -> Options {
    let args = args.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    Options { args: args.collect(), architecture: "amd64".to_owned(), ..Options::default() }
}

fn name(text: &str) -> ImageName {
    text.parse().unwrap()
}

fn bases() -> BTreeMap<ImageName, Config> {
    let os = json!({"Env": ["PATH=/bin", "UID=7"], "Cmd": ["sh"], "Labels": null, "Tty": false});
    let triggers = json!({"OnBuild": ["COPY --from=tool /t /t", "ENV READY=$PATH"]});
    let images = [("os", os), ("onbuild", triggers), ("tool", json!(null))];
    images.iter().map(|(image, json)| (name(image), Config::of_oci(json).unwrap())).collect()
}

fn try_plan(text: &str, options: &Options) -> Result<Plan, Error> {
    Dockerfile::parse(text)?.plan(options, &bases())
}

/// Plans `instructions` after `FROM os`.
#[track_caller]
fn plan(instructions: &str) -> Plan {
    try_plan(&format!("FROM os\n{instructions}"), &options(&[])).unwrap()
}

#[track_caller]
fn actions(instructions: &str) -> Vec<Action> {
    plan(instructions).stages.pop().unwrap().steps.into_iter().map(|step| step.action).collect()
}

#[track_caller]
fn assert_refused(text: &str, line: u32, words: &str) {
    let error = try_plan(text, &options(&[])).expect_err(text);
    assert!(error.line == line && error.message.contains(words), "{text}: {error}");
}

#[test]
fn what_is_not_supported_is_refused_with_its_line_and_a_remedy() {
    for (instruction, words) in [
        ("apt-get update", "`APT-GET` is not an instruction"),
        ("RUN --network=host true", "`--network=none`"),
        ("RUN --security=insecure true", "remove `--security`"),
        ("RUN --device=gpu true", "remove `--device`"),
        ("RUN --mount=type=ssh,required true", "type=secret"),
        ("RUN --mount=type=nfs,target=/a true", "no type of mount"),
        ("RUN --mount=type=cache,target=/a,color=red true", "no option `color`"),
        ("RUN --mount=type=cache true", "add `target=DIRECTORY`"),
        ("RUN --mount=type=secret true", "add `id=NAME`"),
        ("RUN []", "no command"),
        ("RUN <<EOF\ntrue", "never ends"),
        ("COPY --own=a a b", "no flag `--own`"),
        ("COPY --chmod=999 a b", "not a mode"),
        ("COPY a", "SOURCE DESTINATION"),
        ("COPY https://example.com/a /a", "use ADD"),
        ("COPY --from=later a b\nFROM os AS later\nFROM stage-0", "move it up"),
        ("ADD https://example.com/a.git#v1 /a", "git clone"),
        ("ADD --checksum=md5:00 https://example.com/a /a", "sha256"),
        ("ENV A", "NAME=VALUE"),
        ("ENV A=\"b", "closing \" is missing"),
        ("ENV A=${B:0:7}", "only in a shell"),
        ("ENV A=${B:?needed}", "`B` has no value (`needed`)"),
        ("EXPOSE http", "not a port"),
        ("SHELL /bin/bash", "JSON array"),
        ("HEALTHCHECK --interval=5 CMD true", "1m30s"),
        ("ONBUILD FROM os", "cannot follow ONBUILD"),
        ("FROM --platform=linux/arm64 os", "cannot emulate `linux/arm64`"),
        ("FROM os:$VERSION", "`[build] args`"),
    ] {
        assert_refused(&format!("FROM os\n\n# comment\n{instruction}\n"), 4, words);
    }
    assert_refused("# syntax=example/other:1\nFROM os", 1, "docker/dockerfile:1");
    assert_refused("RUN true\nFROM os", 1, "before the first FROM");
    assert_refused("# nothing", 0, "no FROM");
    assert_refused("FROM unknown", 0, "`unknown` is missing");
}
