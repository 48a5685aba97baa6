//! Tests the limits on values in commands: the maximum is accepted, and anything larger is
//! rejected.

use std::collections::BTreeMap;

use swell_records::{
    archive::{ARCHIVED_AT_ONCE_MAX, ArchiveAction, ArchiveEntry},
    command::*,
    fleet::{
        FleetAction, LABELS_MAX, PortRange, TargetInfo,
        observation::{Progress, Report, ReportOrigin, TargetReports},
    },
    pipeline::{
        PipelineAction, PipelineEdit, RETAINED_RELEASES_MAX, Retention, SKIPPED_AT_ONCE_MAX,
        SkipReason, Source,
    },
    rollout::FORMER_RELEASES_KEPT,
    tables::Archivable,
};
use swell_values::{
    ids::{AgentId, BuildId},
    testing::name,
    units::Timestamp,
};

use crate::testing::*;

/// Asserts that each of `accepted` applies to a fresh fleet, and that each of `refused` is rejected
/// as invalid.
fn check<A: Into<Action>>(
    accepted: impl IntoIterator<Item = A>,
    refused: impl IntoIterator<Item = A>,
) {
    let (world, _) = World::with_fleet(1, FILE);
    for action in accepted {
        world.clone().ok(action);
    }
    for action in refused {
        let action = action.into();
        assert_eq!(world.clone().refused(action.clone()), "invalid", "{action:?}");
    }
}

#[test]
fn target_describes_itself_in_a_hundred_bytes_and_leaves_system_ports_alone() {
    let zone = |zone: &str| FleetAction::Join { info: TargetInfo { zone: zone.into(), ..info(1) } };
    check([zone(&"x".repeat(100))], [zone(""), zone(&"x".repeat(101)), zone("a\0b")]);
    let ports = |first, last| FleetAction::Join {
        info: TargetInfo { ports: PortRange { first, last }, ..info(1) },
    };
    check([ports(1024, 1025), ports(20_000, 29_999)], [ports(1023, 1100), ports(1024, 1024)]);
}

#[test]
fn target_has_at_most_32_labels_of_a_hundred_bytes() {
    let labels = |count: usize, name: usize, value: &str| {
        let label = |number| (format!("{number:0name$}"), value.to_owned());
        FleetAction::Join {
            info: TargetInfo { labels: (0..count).map(label).collect(), ..info(1) },
        }
    };
    let long = "x".repeat(100);
    let nameless = TargetInfo { labels: BTreeMap::from([(String::new(), "x".into())]), ..info(1) };
    let refused = [
        labels(LABELS_MAX + 1, 2, "x"),
        labels(1, 101, "x"),
        labels(1, 2, &format!("{long}x")),
        labels(1, 2, "a\nb"),
    ];

    check(
        [labels(LABELS_MAX, 100, &long)],
        refused.into_iter().chain([FleetAction::Join { info: nameless }]),
    );
}

#[test]
fn pipeline_has_an_address_and_a_path_that_git_can_use() {
    let create = |address: &str, file: &str| PipelineAction::Create {
        name: name("p"),
        source: Source::Remote(address.into()),
        file: file.into(),
        concurrency: 1,
        supersede: true,
        retention: Retention::default(),
        team: None,
    };

    let of_address = |address: &str| create(address, "swell.toml");
    check(
        [of_address(&"/x".repeat(1000))],
        [
            of_address(&("/x".repeat(1000) + "x")),
            of_address("ext::id"),
            of_address(""),
            of_address("a\nb"),
        ],
    );

    let of_file = |file: &str| create("https://git.example/p", file);
    let refused = [&*"x".repeat(501), "/swell.toml", "a//swell.toml", "a\nb"].map(of_file);
    check([of_file(&"x".repeat(500)), of_file("a/b/swell.toml")], refused);
}

#[test]
fn pipeline_retains_at_least_what_a_rollback_needs_and_at_most_a_thousand_releases() {
    let retain = |releases| PipelineAction::Edit {
        name: name("shop"),
        edit: PipelineEdit { retention_releases: Some(releases), ..PipelineEdit::default() },
    };
    let least = FORMER_RELEASES_KEPT as u32;
    check(
        [least, RETAINED_RELEASES_MAX].map(retain),
        [least - 1, RETAINED_RELEASES_MAX + 1].map(retain),
    );
}

#[test]
fn postponed_records_are_bounded() {
    let entry = ArchiveEntry { due_at: Timestamp(1), what: Archivable::Build(BuildId(9)) };
    let postpone = |count| ArchiveAction::PostponeRecords { entries: vec![entry.clone(); count] };
    check([postpone(ARCHIVED_AT_ONCE_MAX)], [postpone(ARCHIVED_AT_ONCE_MAX + 1)]);
}

#[test]
fn pipelines_that_skip_a_push_at_once_are_bounded() {
    let skip = |count| PipelineAction::SkipPush {
        git_ref: "refs/heads/main".into(),
        commit: Some(commit(1)),
        pipelines: (0..count)
            .map(|number| (name(&format!("p{number}")), SkipReason::NoMatchingPath))
            .collect(),
    };
    check([skip(SKIPPED_AT_ONCE_MAX)], [skip(SKIPPED_AT_ONCE_MAX + 1)]);
}

#[test]
fn batch_holds_at_most_ten_thousand_reports() {
    let pipeline = name("shop");
    let progress = Progress::Stopped;
    let instances = Vec::new();
    let report = Report {
        pipeline,
        environment: "production".parse().unwrap(),
        release: None,
        assigned_by: None,
        progress,
        serving: false,
        instances,
        failure: None,
        switch: None,
    };

    let batch = |count| {
        let origin = ReportOrigin { agent: AgentId("agent-0".into()), incarnation: 1, sequence: 1 };
        FleetAction::RecordReports {
            targets: vec![TargetReports {
                target: 0,
                origin,
                reports: vec![report.clone(); count],
            }],
        }
    };
    check([batch(10_000)], [batch(10_001)]);
}
