//! Tests of which stages and images a target needs.

use std::collections::{BTreeMap, BTreeSet};

use super::{bases, name, options, try_plan};
use crate::{Base, Dockerfile, Options, Source};

const STAGES: &str = "
    FROM --platform=$BUILDPLATFORM os AS Build
    FROM --platform=windows/amd64 unknown AS unused
    RUN --security=insecure true
    FROM scratch AS assets
    FROM build AS final
    ARG TOOL=tool
    COPY --from=2 / /
    COPY --from=$TOOL / /
    RUN --mount=from=BUILD,target=/m true";

#[test]
fn plan_has_only_the_stages_that_the_target_needs() {
    let plan = try_plan(STAGES, &options(&[])).unwrap();
    let names: Vec<_> = plan.stages.iter().map(|stage| stage.name.as_str()).collect();
    assert_eq!(names, ["build", "assets", "final"]);
    assert_eq!(plan.stages[2].base, Base::Stage(0));
    let sources: Vec<_> = plan.stages[2].steps.iter().flat_map(|s| s.action.sources()).collect();
    assert_eq!(sources, [&Source::Stage(1), &Source::Image(name("tool")), &Source::Stage(0)]);
}

#[test]
fn target_is_chosen_by_name() {
    let target = |name: &str| Options { target: Some(name.to_owned()), ..options(&[]) };
    assert_eq!(try_plan(STAGES, &target("ASSETS")).unwrap().stages.len(), 1);
    let error = try_plan(STAGES, &target("test")).unwrap_err().to_string();
    assert!(error.ends_with("one of `build, unused, assets, final`"), "{error}");
}

#[test]
fn trigger_of_a_base_image_runs_once_and_can_need_another_image() {
    let file = Dockerfile::parse("FROM onbuild AS first\nFROM first").unwrap();
    let images = |known| file.base_images(&options(&[]), &known).unwrap();
    assert_eq!(images(BTreeMap::new()), BTreeSet::from([name("onbuild")]));
    assert_eq!(images(bases()), BTreeSet::from([name("onbuild"), name("tool")]));

    let plan = file.plan(&options(&[]), &bases()).unwrap();
    assert_eq!(plan.stages[0].steps[0].text, "ONBUILD COPY --from=tool /t /t");
    assert!(plan.stages[1].steps.is_empty() && plan.config.on_build.is_empty());
}

#[test]
fn what_an_unknown_base_may_set_is_no_reason_to_refuse() {
    let images = |text| Dockerfile::parse(text)?.base_images(&options(&[]), &BTreeMap::new());
    assert!(images("FROM os\nUSER ${UID:?}").is_ok());
    assert!(images("FROM os\nRUN --mount=target=. true").is_ok());
    assert!(images("FROM scratch\nUSER ${UID:?}").is_err());
    assert!(images("FROM os\nEXPOSE http").is_err());
}

#[test]
fn summary_needs_no_base_images() {
    let text = "ARG VERSION=22\nFROM node:$VERSION AS base\nARG TOKEN HTTP_PROXY TARGETARCH\n\
                RUN --mount=type=secret,id=npm npm ci\nFROM base\nRUN --network=host x\nEXPOSE 80";
    let summary = Dockerfile::parse(text).unwrap().summary(&Options::default());
    assert_eq!(summary.stages, ["base", "stage-1"]);
    assert_eq!(summary.base.unwrap(), "node:22");
    assert_eq!(Vec::from_iter(summary.args_without_default), ["TOKEN"]);
    assert_eq!(Vec::from_iter(summary.secrets), ["npm"]);
    assert_eq!(Vec::from_iter(summary.config.ports), ["80/tcp"]);
    assert_eq!(summary.refusal.unwrap().line, 6);
}

#[test]
fn summary_without_a_runner_follows_a_stage_that_is_chosen_by_architecture() {
    let text = "FROM --platform=arm64 os AS on-amd64\nFROM on-$TARGETARCH";
    let summary = Dockerfile::parse(text).unwrap().summary(&Options::default());
    assert_eq!(summary.base.as_deref(), Some("os"));
    assert_eq!(summary.refusal, None);
}
