//! Tests what a backup holds, and when one is due.

use std::collections::BTreeMap;

use swell_records::{
    backup::{BackupManifest, BackupStatus, next_generation, recipients_in},
    command::ClusterAction,
    data::{CopyProgress, Destination, DestinationAction, DestinationSettings},
    restore::RestoreAction,
};
use swell_values::{digest::Digest, units::Timestamp};

use crate::testing::World;

#[test]
fn later_restore_of_one_backup_has_the_later_generation_and_no_clock_lowers_it() {
    assert!(next_generation(1, Timestamp(9000)) > next_generation(1, Timestamp(8000)));
    assert_eq!(next_generation(50, Timestamp(0)), 51);
    assert_eq!(next_generation(1, Timestamp(9999)), 9, "the time in seconds");
}

#[test]
fn backup_with_other_content_has_another_name() {
    let name_of = |content: &[u8]| {
        BackupManifest {
            sections: [("builds".into(), Digest::of(content))].into(),
            ..BackupManifest::default()
        }
        .digest()
    };
    assert_eq!(name_of(b"one"), name_of(b"one"));
    assert_ne!(name_of(b"one"), name_of(b"other"));
}

#[test]
fn export_of_the_seal_key_is_recorded_beside_the_newest_backup() {
    let mut world = World::new();
    let backup = world
        .ok(ClusterAction::RecordBackup { manifest: Digest::default(), missing_objects: 2 })
        .events[0]
        .at;
    let export = world.ok(ClusterAction::ExportSealKey).events[0].at;
    let expected = BackupStatus {
        created_at: Some(backup),
        missing_objects: 2,
        seal_key_exported_at: Some(export),
        schedules: BTreeMap::new(),
    };
    assert_eq!(BackupStatus::load(&world.tables).unwrap(), expected);
}

#[test]
fn secret_key_is_no_recipient() {
    assert_eq!(recipients_in("# ada\nage1pq1a\n\n age1pq1b\n").unwrap(), ["age1pq1a", "age1pq1b"]);
    assert_eq!(
        (recipients_in("age1pq1a\nAGE-SECRET-KEY-PQ-1A\n"), recipients_in("# nobody")),
        (None, None)
    );
}

fn set(world: &mut World, location: &str) -> Destination {
    let settings = DestinationSettings { location: location.into(), ..Default::default() };
    world.ok(DestinationAction::Set(Box::new(settings)));
    destination(world)
}

fn destination(world: &World) -> Destination {
    Destination::load(&world.tables).unwrap().unwrap()
}

fn record(world: &mut World, revision: u64, others: &[u64]) {
    let progress = CopyProgress {
        backed_up_at: Some(world.now),
        other_generations: others.iter().copied().collect(),
        ..CopyProgress::default()
    };
    world.ok(DestinationAction::RecordProgress { revision, progress });
}

#[test]
fn progress_counts_only_for_the_place_in_which_it_was_made() {
    let mut world = World::new();
    let first = set(&mut world, "/one");
    record(&mut world, first.revision, &[]);
    assert!(BackupStatus::load(&world.tables).unwrap().created_at.is_some());
    assert!(set(&mut world, "/one").progress.backed_up_at.is_some());

    set(&mut world, "/two");
    record(&mut world, first.revision, &[]);
    assert_eq!(destination(&world).progress, CopyProgress::default());
}

#[test]
fn restored_cluster_descends_from_its_backup_and_may_delete_nothing() {
    let mut world = World::new();
    set(&mut world, "/one");
    world.ok(DestinationAction::Prune { generations: [7].into() });
    world.ok(ClusterAction::BeginGeneration { generation: 9 });
    world.ok(RestoreAction::Begin);

    let restored = destination(&world);
    assert_eq!(restored.generation, 9);
    assert_eq!(restored.ancestors, [1]);
    assert!(restored.pruned.is_empty());
}

#[test]
fn permission_to_delete_a_generation_is_used_once() {
    let mut world = World::new();
    let revision = set(&mut world, "/one").revision;
    record(&mut world, revision, &[7, 8]);
    world.ok(DestinationAction::Prune { generations: [7, 8].into() });
    record(&mut world, revision, &[8]);
    record(&mut world, revision, &[7, 8]);
    assert_eq!(destination(&world).pruned, [8].into());
}
