//! Tests moving records from state to the archive, and archiving events.

use swell_records::{
    archive::{
        ARCHIVED_AT_ONCE_MAX, ArchiveAction, ArchiveEntry, ArchiveKind, ArchiveSegment,
        NumberRanges, SealedEntry, SegmentSummary, due_for_archive, segments_of,
    },
    build::{Build, BuildAction, BuildByCommit},
    command::*,
    event::{Event, EventKind},
    pipeline::{PipelineAction, Retention},
    release::{Artifact, ArtifactAction, Release, release_key},
    rollout::{
        Deployment, Purpose, RolloutAction, RolloutHead, RolloutPlan, RolloutPlanTargets,
        RolloutTargets, Verdict,
    },
    tables::{Archivable, ReadTables, Record, Scan, Tables, key},
};
use swell_values::{
    digest::Digest,
    event_seq::EventSeq,
    ids::{BuildId, RolloutId},
    testing::name,
    units::{Millis, Timestamp},
};

use crate::{
    artifact::release::retention::expired_artifacts,
    control_plane::archive::decide::{
        ArchiveSettings, EntryDecision, REWRITTEN_BYTES_MAX, RecordStep, SEGMENTS_MERGED,
        decide_entry, events_to_seal, next_merge, next_record_step,
    },
    testing::*,
};

fn count<R: Record>(world: &World) -> usize {
    world.tables.scan::<R>(&Scan::all(), 1000).unwrap().len()
}

/// A segment of `kind` as state knows it.
fn segment(kind: ArchiveKind, count: u64) -> SegmentSummary {
    SegmentSummary {
        kind,
        is_index: false,
        digest: Digest::of(kind.name().as_bytes()),
        bytes: 1000,
        count,
        numbers: NumberRanges::of([1]),
        subjects: None,
        first_at: Timestamp(1),
        last_at: Timestamp(2),
    }
}

/// Builds the action that archives `entries`, at the current revisions of their records.
fn remove(world: &World, entries: &[ArchiveEntry]) -> ArchiveAction {
    let sealed = |entry: &ArchiveEntry| {
        let revision = match decide_entry(&world.tables, entry, entry.due_at).unwrap() {
            EntryDecision::Archive { revision } => revision,
            _ => 0,
        };
        SealedEntry { entry: entry.clone(), revision }
    };
    let segment = segment(ArchiveKind::of(&entries[0].what), entries.len() as u64);
    ArchiveAction::ArchiveRecords { entries: entries.iter().map(sealed).collect(), segment }
}

/// Archives due records, as the leader does, until none is due.
fn archive(world: &mut World) {
    let settings = ArchiveSettings { wait: Millis(0), ..ArchiveSettings::default() };
    for _ in 0..100 {
        let Some(step) = next_record_step(&world.tables, world.now, &settings).unwrap() else {
            return;
        };
        let action = match step {
            RecordStep::Postpone(entries) => ArchiveAction::PostponeRecords { entries },
            RecordStep::Seal(_, entries) => remove(world, &entries),
        };
        world.ok(action);
    }
    panic!("records are still due after 100 steps");
}

fn history(millis: u64) -> Retention {
    Retention { releases: 3, age: Millis(0), history: Millis(millis) }
}

#[test]
fn ended_records_leave_state_after_the_pipelines_history_and_what_is_referred_to_stays() {
    let (mut world, file) = World::with_fleet(1, FILE);
    world.retain(history(100_000_000));
    let releases: Vec<_> = (1..=60).map(|number| world.deployed(number, &file)).collect();
    archive(&mut world);
    assert_eq!((count::<Build>(&world), count::<RolloutHead>(&world)), (60, 60), "nothing is due");

    // Much later, every ended record is due. A record that is still referenced becomes due again
    // every day.
    for _ in 0..5 {
        world.now = Timestamp(world.now.0 + 200_000_000);
        let digests = expired_artifacts(&world.tables, world.now, 100).unwrap();
        world.ok(ArtifactAction::Delete { digests });
        archive(&mut world);
    }

    assert_eq!(count::<Build>(&world), 1, "the one that its branch stands at");
    let named = world.deployment().history.len();
    assert_eq!(count::<RolloutHead>(&world), named, "those that the deployment remembers");
    let parts = (
        count::<RolloutPlan>(&world),
        count::<RolloutPlanTargets>(&world),
        count::<RolloutTargets>(&world),
    );
    assert_eq!(parts, (named, named, named), "and nothing of the others");

    // The releases of these rollouts, and the one that was stable before the oldest of them.
    let oldest = releases.len() - named - 1;
    let left: Vec<Release> = world.tables.scan(&Scan::all(), 1000).unwrap();
    assert_eq!(
        left.iter().map(|release| &release.id).collect::<Vec<_>>(),
        releases[oldest..].iter().collect::<Vec<_>>()
    );
    assert_eq!(count::<Artifact>(&world), left.len());

    let newest = releases.last().unwrap();
    assert_eq!(world.get::<Release>(release_key(newest)).id, *newest);
    let former = world.deployment().former(Some(newest)).cloned().unwrap();
    world.start(&former, Purpose::Rollback).unwrap();
}

#[test]
fn release_leaves_state_with_the_last_record_that_names_it() {
    let (mut world, file) = World::with_fleet(1, FILE);
    world.retain(history(100_000_000));
    (1..=6).for_each(|commit| drop(world.release(commit, &file)));
    world.now = Timestamp(world.now.0 + 100_000_000);
    archive(&mut world);
    assert_eq!(count::<Build>(&world), 1, "the one that its branch stands at");
    assert_eq!(count::<Release>(&world), 3, "those that the pipeline's retention names");
}

#[test]
fn release_stays_in_state_as_long_as_its_build() {
    let (mut world, file) = World::with_fleet(1, FILE);
    world.retain(history(1000));
    (1..=6).for_each(|commit| drop(world.release(commit, &file)));
    world.retain(history(100_000_000));
    archive(&mut world);
    assert_eq!((count::<Build>(&world), count::<Release>(&world)), (6, 6));
}

#[test]
fn refusal_to_archive_names_the_record_or_the_kind_of_the_segment() {
    let mut world = World::new();
    let mut refusal = |due_at| {
        let entry =
            ArchiveEntry { due_at: Timestamp(due_at), what: Archivable::Rollout(RolloutId(7)) };
        let entries = vec![SealedEntry { entry, revision: 0 }];
        let segment = segment(ArchiveKind::Builds, 1);
        world.try_apply(ArchiveAction::ArchiveRecords { entries, segment }).unwrap_err().to_string()
    };
    assert_eq!(refusal(u64::MAX), "r7 is not due for the archive yet");
    assert_eq!(
        refusal(1),
        "the archive segment holds builds, but the records to archive are of another kind"
    );
}

#[test]
fn build_and_its_index_leave_state_together_and_its_commit_can_be_built_again() {
    let (mut world, _) = World::with_fleet(1, FILE);
    world.retain(history(1000));
    let first = world.request(1);
    world.ok(BuildAction::Cancel { build: first, why: None });

    let second = world.request(2);
    world.now = Timestamp(world.now.0 + 10_000);
    let entries = due_for_archive(&world.tables, world.now, 10).unwrap();
    assert_eq!(
        entries.iter().map(|entry| entry.what.clone()).collect::<Vec<_>>(),
        [Archivable::Build(first)]
    );

    let applied = world.ok(remove(&world, &entries));
    assert_eq!(
        applied.events.iter().map(|event| event.kind).collect::<Vec<_>>(),
        [EventKind::BuildArchived]
    );
    assert_eq!(count::<BuildByCommit>(&world), 1);
    assert!(world.tables.get::<Build>(&key(first.0)).unwrap().is_none());
    assert_eq!(world.request(2), second);
    assert_eq!(world.request(1), BuildId(second.0 + 1));
}

#[test]
fn archiving_is_refused_before_it_is_due_and_does_nothing_twice() {
    let (mut world, _) = World::with_fleet(1, FILE);
    world.retain(history(1_000_000));
    let build = world.request(1);
    world.ok(BuildAction::Cancel { build, why: None });
    world.request(2);

    let entries: Vec<ArchiveEntry> = world.tables.scan(&Scan::all(), 9).unwrap();
    let action = remove(&world, &entries);
    assert_eq!(world.refused(action.clone()), "invalid");
    // The next command comes a second later, exactly when it is due.
    world.now = Timestamp(entries[0].due_at.0 - 1000);
    assert_eq!(world.ok(action.clone()).events.len(), 1);
    assert_eq!(world.ok(action).events.len(), 0);
    assert_eq!(count::<ArchiveSegment>(&world), 1, "a segment that took nothing over is not named");

    let too_many = remove(&world, &vec![entries[0].clone(); 501]);
    assert_eq!(world.refused(too_many), "invalid");
    let ArchiveAction::ArchiveRecords { entries, .. } = remove(&world, &entries) else {
        unreachable!()
    };
    let segment = segment(ArchiveKind::Rollouts, 1);
    assert_eq!(
        world.refused(ArchiveAction::ArchiveRecords { entries, segment }),
        "invalid",
        "rollouts are not builds"
    );
}

#[test]
fn record_that_changed_since_it_was_sealed_stays_in_state() {
    let (mut world, _) = World::with_fleet(1, FILE);
    world.retain(history(1000));
    let build = world.request(1);
    world.ok(BuildAction::Cancel { build, why: None });
    world.request(2);

    let entries: Vec<ArchiveEntry> = world.tables.scan(&Scan::all(), 9).unwrap();
    world.now = Timestamp(world.now.0 + 10_000);
    let ArchiveAction::ArchiveRecords { mut entries, segment } = remove(&world, &entries) else {
        unreachable!()
    };
    entries[0].revision -= 1;
    assert_eq!(world.ok(ArchiveAction::ArchiveRecords { entries, segment }).events, []);
    assert_eq!(count::<Build>(&world), 2);
    assert_eq!(count::<ArchiveSegment>(&world), 0);

    archive(&mut world);
    assert_eq!(
        (count::<Build>(&world), count::<ArchiveSegment>(&world)),
        (1, 1),
        "it is due again at once"
    );
}

#[test]
fn longer_history_holds_for_what_ended_before() {
    let (mut world, _) = World::with_fleet(1, FILE);
    world.retain(history(1000));
    let build = world.request(1);
    world.ok(BuildAction::Cancel { build, why: None });
    world.request(2);
    world.retain(history(1_000_000));
    world.now = Timestamp(world.now.0 + 10_000);
    archive(&mut world);
    assert_eq!(count::<Build>(&world), 2);
    world.now = Timestamp(world.now.0 + 1_000_000);
    archive(&mut world);
    assert_eq!(count::<Build>(&world), 1);
}

/// Returns a world with four releases, and the oldest release. Only the retention age of its
/// artifact keeps that release in state.
fn with_age_beyond_history() -> (World, Release) {
    let (mut world, file) = World::with_fleet(1, FILE);
    world.retain(Retention { age: Millis(1_000_000_000), ..history(1000) });
    let releases: Vec<_> = (1..=4).map(|commit| world.release(commit, &file)).collect();
    world.now = Timestamp(world.now.0 + 10_000);
    let oldest = world.get(release_key(&releases[0]));
    (world, oldest)
}

#[test]
fn release_stays_in_state_while_the_age_keeps_its_artifact() {
    let (mut world, oldest) = with_age_beyond_history();
    archive(&mut world);
    assert_eq!((count::<Build>(&world), count::<Release>(&world)), (1, 4));
    world.clone().start(&oldest.id, Purpose::Deploy).unwrap();

    let entry = ArchiveEntry {
        due_at: oldest.created_at.plus(Millis(1_000_000_000)),
        what: Archivable::Release(oldest.id),
    };
    assert!(
        world.tables.get::<ArchiveEntry>(&entry.key()).unwrap().is_some(),
        "it is not due before"
    );
    assert_eq!(
        decide_entry(&world.tables, &entry, entry.due_at).unwrap(),
        EntryDecision::Archive { revision: 0 }
    );

    // The artifact has not been deleted, as happens when later releases use it too.
    world.now = entry.due_at;
    archive(&mut world);
    assert_eq!(count::<Release>(&world), 3);
}

#[test]
fn release_whose_artifact_was_deleted_early_leaves_state_after_the_history() {
    let (mut world, oldest) = with_age_beyond_history();
    world.ok(ArtifactAction::Abandon { digests: vec![oldest.artifact] });
    archive(&mut world);
    assert_eq!(count::<Release>(&world), 3);
}

#[test]
fn records_wait_until_a_segment_is_full_or_the_first_waited_long_enough() {
    let (mut world, _) = World::with_fleet(1, FILE);
    world.retain(history(1000));
    for commit in 1..=3 {
        let build = world.request(commit);
        world.ok(BuildAction::Cancel { build, why: None });
    }

    world.request(4);
    world.now = Timestamp(world.now.0 + 100_000);
    let settings = ArchiveSettings::default();
    assert_eq!(next_record_step(&world.tables, world.now, &settings).unwrap(), None);

    let later = world.now.plus(settings.wait);
    let step = next_record_step(&world.tables, later, &settings).unwrap();
    assert!(
        matches!(step, Some(RecordStep::Seal(ArchiveKind::Builds, entries)) if entries.len() == 3)
    );

    for number in 0..ARCHIVED_AT_ONCE_MAX as u64 {
        world
            .tables
            .put(&ArchiveEntry {
                due_at: Timestamp(2),
                what: Archivable::Build(BuildId(1000 + number)),
            })
            .unwrap();
    }

    let step = next_record_step(&world.tables, world.now, &settings).unwrap();
    assert!(
        matches!(step, Some(RecordStep::Postpone(gone)) if gone.len() == ARCHIVED_AT_ONCE_MAX),
        "what is gone is in the way"
    );
}

/// Lists segments of builds in state, as if records had been archived.
fn name_segments(world: &mut World, count: u64, bytes: u64) {
    for number in 0..count {
        let summary = SegmentSummary { bytes, ..segment(ArchiveKind::Builds, 10) };
        world.tables.put(&ArchiveSegment { level: 0, number, summary }).unwrap();
    }
}

#[test]
fn oldest_segments_of_a_full_level_become_one_of_the_next() {
    let mut world = World::new();
    name_segments(&mut world, SEGMENTS_MERGED as u64 - 1, 1000);
    assert_eq!(next_merge(&world.tables).unwrap(), None);
    name_segments(&mut world, SEGMENTS_MERGED as u64 + 1, 1000);

    let merge = next_merge(&world.tables).unwrap().unwrap();
    assert_eq!((merge.kind, merge.level, merge.is_index), (ArchiveKind::Builds, 0, false));
    let numbers: Vec<u64> = merge.segments.iter().map(|segment| segment.number).collect();
    assert_eq!(numbers, (0..SEGMENTS_MERGED as u64).collect::<Vec<_>>());

    let of = |numbers: Vec<u64>, count| ArchiveAction::MergeSegments {
        level: 0,
        numbers,
        into: segment(ArchiveKind::Builds, count),
    };
    assert_eq!(world.refused(of(vec![1, 2, 3], 30)), "invalid", "not the oldest");
    assert_eq!(world.refused(of(numbers.clone(), 9000)), "invalid", "more than there are");

    world.ok(of(numbers.clone(), 320));
    let left = segments_of(&world.tables, ArchiveKind::Builds).unwrap();
    assert_eq!(
        left.iter().map(|segment| segment.level).collect::<Vec<_>>(),
        [0, 1],
        "the latest first"
    );
    assert_eq!(world.refused(of(numbers, 320)), "invalid", "done before");
}

#[test]
fn large_segments_are_listed_instead_of_written_again() {
    let mut world = World::new();
    name_segments(&mut world, SEGMENTS_MERGED as u64, REWRITTEN_BYTES_MAX / 4);
    assert!(next_merge(&world.tables).unwrap().unwrap().is_index);
}

#[test]
fn segments_of_exactly_the_largest_sum_are_written_again() {
    let mut world = World::new();
    name_segments(&mut world, SEGMENTS_MERGED as u64, REWRITTEN_BYTES_MAX / SEGMENTS_MERGED as u64);
    assert!(!next_merge(&world.tables).unwrap().unwrap().is_index);
}

#[test]
fn merge_takes_at_least_two_segments_and_an_index_counts_all_of_their_records() {
    let mut world = World::new();
    name_segments(&mut world, 4, 1000);
    let merge = |numbers: &[u64], is_index, count| {
        let into = SegmentSummary { is_index, ..segment(ArchiveKind::Builds, count) };
        ArchiveAction::MergeSegments { level: 0, numbers: numbers.to_vec(), into }
    };
    assert_eq!(world.refused(merge(&[0], false, 10)), "invalid");
    assert_eq!(world.refused(merge(&[0, 1], true, 19)), "invalid");
    world.ok(merge(&[0, 1], true, 20));
    // A record that is in both segments is written only once.
    world.ok(merge(&[2, 3], false, 19));
    let left = segments_of(&world.tables, ArchiveKind::Builds).unwrap();
    assert_eq!(left.iter().map(|segment| segment.summary.count).collect::<Vec<_>>(), [19, 20]);
}

#[test]
fn rollout_that_the_history_forgot_stays_in_state_while_a_quarantine_names_it() {
    let (mut world, file) = World::with_fleet(1, FILE);
    world.retain(history(1000));
    world.deployed(1, &file);
    let bad = world.release(2, &file);
    let id = world.start(&bad, Purpose::Deploy).unwrap();
    world.change_wave(id);
    world.judge(id, Verdict::Fail).unwrap();
    world.ok(RolloutAction::RevertTargets { rollout: id, targets: [0].into() });
    world.ok(RolloutAction::FinishRollback { rollout: id, unreachable: [0].into() });
    world.put(&Deployment { history: Vec::new(), ..world.deployment() });
    world.now = Timestamp(world.now.0 + 10_000);
    archive(&mut world);
    assert_eq!(world.rollouts().iter().map(|rollout| rollout.id).collect::<Vec<_>>(), [id]);
}

#[test]
fn last_release_of_a_removed_pipeline_keeps_its_number_taken() {
    let (mut world, file) = World::with_fleet(1, FILE);
    world.retain(history(1000));
    world.release(1, &file);
    let newest = world.release(2, &file);
    world.ok(PipelineAction::Remove { name: name("shop") });
    for _ in 0..4 {
        world.now = Timestamp(world.now.0 + 40 * 86_400_000);
        archive(&mut world);
    }
    let left: Vec<Release> = world.tables.scan(&Scan::all(), 9).unwrap();
    assert_eq!(left.into_iter().map(|release| release.id).collect::<Vec<_>>(), [newest]);
}

#[test]
fn events_are_forgotten_once_and_only_up_to_the_end_of_the_log() {
    let (mut world, file) = World::with_fleet(1, FILE);
    world.release(1, &file);
    let events: Vec<Event> =
        world.applied.iter().flat_map(|applied| applied.events.clone()).collect();
    let cut = &events[5];
    let forget = |up_to: EventSeq, chain_head| ClusterAction::ArchiveEvents {
        up_to,
        chain_head,
        segment: segment(ArchiveKind::Events, 6),
        lost_up_to: None,
    };

    assert_eq!(
        world.refused(forget(EventSeq { index: 9999, ordinal: 0 }, cut.chain_hash())),
        "invalid"
    );

    let last = events.last().unwrap();
    world.clone().ok(forget(last.seq, last.chain_hash()));
    let index = SegmentSummary { is_index: true, ..segment(ArchiveKind::Events, 6) };
    for segment in [segment(ArchiveKind::Builds, 6), index] {
        let other = ClusterAction::ArchiveEvents {
            up_to: cut.seq,
            chain_head: cut.chain_hash(),
            segment,
            lost_up_to: None,
        };
        assert_eq!(world.refused(other), "invalid", "a segment of events has them");
    }

    world.ok(forget(cut.seq, cut.chain_hash()));
    let cluster: swell_records::cluster::Cluster = world.get(swell_records::tables::Key::all());
    assert_eq!(
        (cluster.events_archived_to, cluster.events_archived_head),
        (cut.seq, events[6].previous)
    );

    let last = world.applied.last().unwrap().events.last().unwrap();
    assert_eq!(last.kind, EventKind::ClusterEventsArchived);
    assert_eq!(world.refused(forget(cut.seq, cut.chain_hash())), "invalid", "it is gone");
    assert_eq!(
        segments_of(&world.tables, ArchiveKind::Events).unwrap().len(),
        1,
        "state names the segment"
    );
}

#[test]
fn events_are_sealed_when_a_segment_is_full_or_they_are_old() {
    let (world, _) = World::with_fleet(3, FILE);
    let count: u64 = world.applied.iter().map(|applied| applied.events.len() as u64).sum();
    let day = 86_400_000;
    let settings = ArchiveSettings { events_at_once: count + 1, ..ArchiveSettings::default() };
    let oldest = Timestamp(1_000_000);
    let at = |millis: u64, settings: &ArchiveSettings| {
        events_to_seal(&world.tables, oldest.plus(Millis(millis)), oldest, settings).unwrap()
    };
    assert_eq!(at(day, &settings), None, "not older than a day");
    assert_eq!(at(day + 1, &settings), None, "too few");

    let overdue = at(2 * day, &settings).unwrap();
    assert_eq!((overdue.count_min, overdue.after), (2, EventSeq::default()));
    let full = at(day + 1, &ArchiveSettings { events_at_once: count, ..settings }).unwrap();
    assert_eq!((full.count_min, full.before), (count, oldest.plus(Millis(1))));
}
