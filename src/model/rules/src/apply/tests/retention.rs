//! Tests that artifacts are kept while a rollback could need them, and that routes are kept to
//! instances that respond.

use std::collections::BTreeMap;

use swell_pipeline_file::PipelineFile;
use swell_records::{
    backup::{essential_content, left_out_artifacts},
    build::{Build, BuildAction},
    change::Change,
    cluster::Level,
    fleet::{
        EnvironmentAction,
        observation::{
            InstanceObserved, InstanceState, Observation, Progress, Report, TargetFailure,
        },
    },
    pipeline::{Pipeline, PipelineAction, PipelineEdit, Retention, Source},
    release::{Artifact, ArtifactAction, ArtifactExpiry, Release, StoredArtifact, release_key},
    repository::Bundle,
    rollout::{Purpose, Quarantined, RollbackReason},
    tables::{ReadTables, Scan, Tables, key},
};
use swell_values::{
    digest::Digest,
    ids::ReleaseId,
    principal::Principal,
    testing::name,
    units::{ByteSize, Millis, Timestamp},
};

use crate::{
    artifact::release::retention::{
        deleted_among, evictable_artifacts, expired_artifacts, unnamed_content,
    },
    network::routing::derive::route_table,
    testing::*,
};

/// The shortest retention that is allowed.
const SHORT: Retention = Retention { releases: 3, age: Millis(0), history: Millis(1000) };

fn digest(world: &World, release: &ReleaseId) -> Digest {
    world.get::<Release>(release_key(release)).artifact
}

fn delete(digests: Vec<Digest>) -> ArtifactAction {
    ArtifactAction::Delete { digests }
}

#[test]
fn retention_is_set_once_and_gives_the_pipeline_a_new_revision() {
    let (mut world, _) = World::with_fleet(1, FILE);
    let created: Pipeline = world.get(key("shop"));
    assert!(created.revision > 0 && created.created_at > Timestamp(0), "{created:?}");
    let edit = PipelineEdit {
        retention_releases: Some(SHORT.releases),
        retention_age: Some(SHORT.age),
        retention_history: Some(SHORT.history),
        ..PipelineEdit::default()
    };

    let set = || PipelineAction::Edit { name: name("shop"), edit: edit.clone() };
    assert_eq!(world.ok(set()).events.len(), 1);
    let pipeline: Pipeline = world.get(key("shop"));
    assert_eq!((pipeline.retention, pipeline.revision), (SHORT, world.index));
    assert_eq!(world.ok(set()).events.len(), 0);
}

#[test]
fn backup_holds_the_artifacts_to_go_back_to_and_a_restore_abandons_the_others() {
    let (mut world, file) = World::with_fleet(2, FILE);
    world.retain(Retention { age: Millis::from_secs(1 << 20), ..SHORT });
    let releases: Vec<_> = (1..=6).map(|number| world.deployed(number, &file)).collect();
    let kept = essential_content(&world.tables).unwrap();
    let left_out = left_out_artifacts(&world.tables).unwrap();
    assert!(releases[2..].iter().all(|release| kept.contains(&digest(&world, release))));
    assert_eq!(world.refused(delete(left_out.clone())), "needed");
    assert_eq!(
        world.refused(ArtifactAction::Abandon { digests: vec![digest(&world, &releases[4])] }),
        "needed"
    );

    world.ok(ArtifactAction::Abandon { digests: left_out });
    assert_eq!(
        world.start(&releases[0], Purpose::Rollback).unwrap_err().code(),
        "artifact_deleted"
    );
}

#[test]
fn artifact_that_could_be_gone_back_to_is_never_deleted() {
    let (mut world, file) = World::with_fleet(2, FILE);
    world.retain(SHORT);
    let releases: Vec<_> = (1..=6).map(|number| world.deployed(number, &file)).collect();
    let waiting = world.release(7, &file);
    let id = world.start(&waiting, Purpose::Deploy).unwrap();
    for release in releases[2..].iter().chain([&waiting]) {
        let digest = digest(&world, release);
        assert_eq!(world.refused(delete(vec![digest])), "needed", "{release}");
    }

    let old = digest(&world, &releases[0]);
    world.ok(delete(vec![old]));
    assert_eq!(world.refused(delete(vec![Digest::of(b"nothing")])), "not_found");
    world.complete(id);
    assert_eq!(
        world.start(&releases[0], Purpose::Rollback).unwrap_err().code(),
        "artifact_deleted"
    );

    // Quarantined releases are no rollback candidates, and do not displace the releases that are.
    let mut deployment = world.deployment();
    for release in &releases[3..] {
        let release = release.clone();
        let rollout = id;
        let reason = RollbackReason::Requested { by: Principal::system("test"), why: None };
        let quarantined =
            Quarantined { release, rollout, reason, at: Timestamp(0), was_working: false };
        deployment.quarantined.push(quarantined);
    }

    world.put(&deployment);
    assert_eq!(deployment.former(Some(&waiting)), Some(&releases[2]));
    let former = digest(&world, &releases[2]);
    assert_eq!(world.refused(delete(vec![former])), "needed");
}

#[test]
fn water_mark_ends_the_retention_only_of_old_artifacts_that_nothing_needs() {
    let (mut world, file) = World::with_fleet(1, FILE);
    world.retain(Retention { age: Millis::from_secs(86_400), ..SHORT });
    let releases: Vec<_> = (1..=6).map(|number| world.deployed(number, &file)).collect();
    let [old, stable] = [0, 5].map(|index| digest(&world, &releases[index]));
    let events =
        [(); 2].map(|()| world.ok(ArtifactAction::RecordLevel { level: Level::Low }).events.len());
    assert_eq!(events, [1, 0], "only a change is an event");
    assert!(evictable_artifacts(&world.tables, 9).unwrap().is_empty());
    assert_eq!(world.refused(delete(vec![old])), "needed", "it is too young");

    world.now = Timestamp(world.now.0 + 3_600_000);
    world.ok(ArtifactAction::RecordLevel { level: Level::Normal });
    assert_eq!(world.refused(delete(vec![old])), "needed", "there is space");
    world.ok(ArtifactAction::RecordLevel { level: Level::Low });
    assert_eq!(evictable_artifacts(&world.tables, 1).unwrap(), [old]);

    let mut crowded = world.tables.clone();
    for number in 0..1001u64 {
        let digest = Digest::of(&number.to_be_bytes());
        crowded
            .put(&Artifact { digest, created_at: world.now, ..world.get(key(old.hex().as_str())) })
            .unwrap();
        crowded.put(&ArtifactExpiry { expires_at: Timestamp(number), digest }).unwrap();
    }

    assert_eq!(
        evictable_artifacts(&crowded, 1).unwrap(),
        [old],
        "behind young ones that expire earlier"
    );
    assert_eq!(world.refused(delete(vec![stable])), "needed");
    world.ok(delete(vec![old]));
}

#[test]
fn search_for_evictable_artifacts_reads_no_more_than_it_needs() {
    let (mut world, file) = World::with_fleet(1, FILE);
    world.retain(SHORT);
    (1..=6).for_each(|commit| drop(world.release(commit, &file)));
    world.now = Timestamp(world.now.0 + 3_600_000);

    // The search reads the cluster's record. At a water mark it also reads one index entry and its
    // artifact.
    for (level, found, reads) in [(Level::Normal, 0, 1), (Level::Low, 1, 3)] {
        world.ok(ArtifactAction::RecordLevel { level });
        let tables = CountedReads::new(&world.tables);
        assert_eq!(
            (evictable_artifacts(&tables, 1).unwrap().len(), tables.reads()),
            (found, reads),
            "{level:?}"
        );
    }
}

#[test]
fn expired_artifact_is_kept_again_once_a_rollout_needs_it() {
    let (mut world, Artifact { digest, .. }) = with_age_raised(Millis(0));
    assert_eq!(expired_artifacts(&world.tables, world.now, 9).unwrap(), [digest]);
    world.start(&name("shop@1"), Purpose::Deploy).unwrap();
    assert_eq!(expired_artifacts(&world.tables, world.now, 9).unwrap(), []);
}

#[test]
fn new_release_and_its_artifact_are_published_as_changes() {
    let (mut world, file) = World::with_fleet(1, FILE);
    let id = world.release(1, &file);
    let published = &world.applied.last().unwrap().changes;
    assert!(
        published.iter().any(|one| matches!(one, Change::Release(release) if release.id == id))
    );
    assert!(
        published.iter().any(
            |one| matches!(one, Change::Artifact(stored) if stored.digest == artifact(1).digest)
        )
    );
}

#[test]
fn release_whose_artifact_was_deleted_is_no_rollback_candidate_again() {
    let (mut world, file) = World::with_fleet(1, FILE);
    world.retain(SHORT);
    let releases: Vec<_> = (1..=5).map(|number| world.deployed(number, &file)).collect();
    (6..=8).for_each(|number| drop(world.release(number, &file)));
    world.ok(delete(vec![digest(&world, &releases[0])]));

    world.report(0, Some(&releases[4]), Progress::Failed, false);
    let id = world.start(&releases[3], Purpose::Rollback).unwrap();
    world.complete(id);
    let candidates = [&releases[3], &releases[2], &releases[1]];
    assert_eq!(
        world.deployment().rollback_candidates(),
        candidates,
        "the first was too old to be kept"
    );

    world.ok(delete(vec![digest(&world, &releases[4])]));
    world.ok(EnvironmentAction::ClearQuarantine {
        name: name("production"),
        release: releases[4].clone(),
    });
    assert_eq!(
        world.deployment().rollback_candidates(),
        candidates,
        "the last was deleted in quarantine"
    );
    assert_eq!(world.deployment().former(Some(&releases[3])), Some(&releases[2]));
}

#[test]
fn artifact_expires_once_no_release_needs_it_and_no_retention_keeps_it() {
    let (mut world, file) = World::with_fleet(1, FILE);
    world.retain(Retention { releases: 3, age: Millis(100_000), ..Retention::default() });
    let releases: Vec<_> = (1..=5).map(|number| world.release(number, &file)).collect();
    let digests: Vec<_> = releases.iter().map(|release| digest(&world, release)).collect();
    assert_eq!(expired_artifacts(&world.tables, world.now, 10).unwrap(), [], "they are young");

    let later = Timestamp(world.now.0 + 100_000);
    assert_eq!(expired_artifacts(&world.tables, later, 10).unwrap(), digests[..2]);
    assert_eq!(expired_artifacts(&world.tables, later, 1).unwrap(), digests[..1]);
    assert_eq!(
        world.refused(delete(digests[..1].to_vec())),
        "needed",
        "a view that is ahead of state deletes nothing early"
    );

    world.now = later;
    assert_eq!(
        world.refused(delete(vec![digests[4]])),
        "needed",
        "the newest stays, however old it is"
    );

    // The same artifact is imported again, so the newer release keeps it from expiring.
    let git_ref = "refs/heads/main".to_owned();
    let file = Box::new(file);
    world.ok(BuildAction::ImportArtifact {
        pipeline: name("shop"),
        commit: commit(9),
        git_ref,
        artifact: artifact(1),
        file,
        skips_auto: false,
    });
    assert_eq!(expired_artifacts(&world.tables, later, 10).unwrap(), digests[1..3]);
    assert_eq!(world.refused(delete(vec![digests[0]])), "needed");
}

#[test]
fn artifact_of_two_pipelines_is_kept_for_the_longest_retention() {
    let (mut world, file) = World::with_fleet(1, FILE);
    world.retain(Retention { releases: 3, age: Millis(10_000_000), ..Retention::default() });
    let release = world.release(1, &file);
    let shared = digest(&world, &release);
    world.ok(PipelineAction::Create {
        name: name("blog"),
        source: Source::Remote("https://git.example/blog".into()),
        file: "swell.toml".into(),
        concurrency: 1,
        supersede: true,
        retention: SHORT,
        team: None,
    });

    let git_ref = "refs/heads/main".to_owned();
    let file = Box::new(file);
    world.ok(BuildAction::ImportArtifact {
        pipeline: name("blog"),
        commit: commit(1),
        git_ref,
        artifact: artifact(1),
        file,
        skips_auto: false,
    });

    world.ok(PipelineAction::Remove { name: name("blog") });
    world.ok(PipelineAction::Remove { name: name("shop") });
    world.now = Timestamp(world.now.0 + 1_000_000);
    assert_eq!(
        world.refused(delete(vec![shared])),
        "needed",
        "the other pipeline's retention is longer"
    );

    world.now = Timestamp(world.now.0 + 10_000_000);
    assert_eq!(
        expired_artifacts(&world.tables, world.now, 9).unwrap(),
        [shared],
        "artifacts of removed pipelines expire too"
    );
    world.ok(delete(vec![shared]));
}

#[test]
fn rebuild_of_the_same_bytes_leaves_the_manifest_of_what_runs() {
    let (mut world, file) = World::with_fleet(1, FILE);
    let release = world.deployed(1, &file);
    let first: Artifact = world.get(key(digest(&world, &release).hex().as_str()));
    let git_ref = "refs/heads/main".to_owned();
    let file = Box::new(file);
    let artifact = StoredArtifact { manifest: Digest::of(b"another manifest"), ..artifact(1) };
    world.ok(BuildAction::ImportArtifact {
        pipeline: name("shop"),
        commit: commit(9),
        git_ref,
        artifact,
        file,
        skips_auto: false,
    });

    let now: Artifact = world.get(key(first.digest.hex().as_str()));
    assert_eq!(now.manifest, first.manifest);
    let of_number = |number| release_key(&ReleaseId { number, ..release.clone() });
    assert_eq!(
        [1, 2].map(|number| world.get::<Release>(of_number(number)).manifest),
        [first.manifest; 2]
    );
}

#[test]
fn rebuild_of_the_same_bytes_replaces_a_manifest_that_is_lost() {
    let (mut world, file) = World::with_fleet(1, FILE);
    let release = world.deployed(1, &file);
    let first: Artifact = world.get(key(digest(&world, &release).hex().as_str()));
    let mut rebuild = |manifest: &[u8], lost_manifest| {
        let git_ref = "refs/heads/main".to_owned();
        let file = Box::new(file.clone());
        let artifact = StoredArtifact {
            manifest: Digest::of(manifest),
            lost_manifest: Some(lost_manifest),
            ..artifact(1)
        };
        world.ok(BuildAction::ImportArtifact {
            pipeline: name("shop"),
            commit: commit(9),
            git_ref,
            artifact,
            file,
            skips_auto: false,
        });
        world.get::<Artifact>(key(first.digest.hex().as_str())).manifest
    };

    assert_eq!(rebuild(b"second", first.manifest), Digest::of(b"second"));
    assert_eq!(
        rebuild(b"third", first.manifest),
        Digest::of(b"second"),
        "another build has replaced it"
    );
}

#[test]
fn deletion_reads_the_same_number_of_records_whatever_is_deployed() {
    let reads = |releases: u8| {
        let (mut world, file) = World::with_fleet(1, FILE);
        world.retain(SHORT);
        for number in 1..=releases {
            world.deployed(number, &file);
        }
        let digests = expired_artifacts(&world.tables, world.now, 1).unwrap();
        world.ok(delete(digests));
        world.reads
    };
    assert_eq!(reads(6), reads(20));
}

#[test]
fn routes_lead_to_what_answers_whichever_release_it_is_of() {
    let (mut world, file) = World::with_fleet(3, FILE);
    let old = world.deployed(1, &file);
    let renamed = PipelineFile::parse(&FILE.replace("[service.web]", "[service.shop]")).unwrap();
    let new = world.release(2, &renamed);
    world.start(&new, Purpose::Deploy).unwrap();

    let instance = |service: &str, release: &ReleaseId, port, state| InstanceObserved {
        service: name(service),
        release: release.clone(),
        environment: name("production"),
        ports: BTreeMap::from([(name("http"), port)]),
        state,
        restarts: 0,
        has_data: false,
        fails_probe: false,
        is_stalled: false,
        warnings: Vec::new(),
    };

    let say = |world: &mut World, target, instances| {
        let pipeline = name("shop");
        let release = Some(new.clone());
        let report = Report {
            pipeline,
            environment: "production".parse().unwrap(),
            release,
            assigned_by: None,
            progress: Progress::Healthy,
            serving: true,
            instances,
            failure: None,
            switch: None,
        };
        let action = world.reports(vec![(target, report)]);
        world.ok(action);
    };

    let both = vec![
        instance("shop", &new, 20_001, InstanceState::Serving),
        instance("web", &old, 20_000, InstanceState::Draining),
    ];
    say(&mut world, 0, both);
    say(&mut world, 1, vec![instance("web", &old, 20_000, InstanceState::Serving)]);
    say(&mut world, 2, vec![instance("web", &old, 20_000, InstanceState::Unhealthy)]);

    let table = route_table(&world.tables, 9).unwrap();
    let routes: Vec<_> = table
        .services()
        .iter()
        .map(|(service, route)| {
            (service.to_string(), route.releases.values().map(Vec::len).sum::<usize>())
        })
        .collect();

    assert_eq!(
        routes,
        [("shop/production/shop".to_owned(), 1), ("shop/production/web".to_owned(), 2)]
    );
}

#[test]
fn content_is_garbage_once_no_record_names_it() {
    let (mut world, file) = World::with_fleet(1, FILE);
    world.retain(SHORT);
    let first = world.deployed(1, &file);
    for number in 2..=6 {
        world.deployed(number, &file);
    }
    let artifact: Artifact = world.get(key(digest(&world, &first).hex().as_str()));
    let [output, bundle, garbage] = [b"output".as_slice(), b"bundle", b"garbage"].map(Digest::of);
    let log = Digest::of(b"log");
    let mut build: Build = world.tables.scan(&Scan::all(), 1).unwrap().remove(0);
    build.attempts[0].log = Some(log);
    world.tables.put(&build).unwrap();
    let mut seen: Observation = world.tables.scan(&Scan::all(), 1).unwrap().remove(0);
    seen.report.failure = Some(TargetFailure {
        service: None,
        missing_data: None,
        reason: "it ended".into(),
        hint: "see its output".into(),
        exit: None,
        probe: None,
        output: String::new(),
        output_blob: Some(output),
    });
    world.tables.put(&seen).unwrap();
    world
        .tables
        .put(&Bundle { repository: name("shop"), number: 0, digest: bundle, size: ByteSize(1) })
        .unwrap();

    let stored = vec![artifact.digest, artifact.manifest, log, output, bundle, garbage];
    assert_eq!(unnamed_content(&world.tables, stored.clone()).unwrap(), [garbage]);
    world.ok(delete(vec![artifact.digest]));
    assert!(unnamed_content(&world.tables, stored).unwrap().contains(&artifact.digest));
}

#[test]
fn artifact_is_deleted_from_the_moment_at_which_it_expires() {
    let (mut world, file) = World::with_fleet(1, FILE);
    world.retain(Retention { age: Millis(100_000), ..SHORT });
    (1..=4).for_each(|commit| drop(world.release(commit, &file)));
    let oldest: Artifact = world.get(key(artifact(1).digest.hex().as_str()));
    assert_eq!(expired_artifacts(&world.tables, oldest.expires_at, 10).unwrap(), [oldest.digest]);
    // Each command comes a second later.
    world.now = Timestamp(oldest.expires_at.0 - 2000);
    assert_eq!(world.refused(delete(vec![oldest.digest])), "needed");
    world.ok(delete(vec![oldest.digest]));
}

/// Returns a world whose retention age was raised to `age` after the oldest artifact was built.
/// Also returns that artifact, which nothing needs.
fn with_age_raised(age: Millis) -> (World, Artifact) {
    let (mut world, file) = World::with_fleet(1, FILE);
    world.retain(SHORT);
    (1..=4).for_each(|commit| drop(world.release(commit, &file)));
    world.retain(Retention { age, ..SHORT });
    let oldest = world.get(key(artifact(1).digest.hex().as_str()));
    (world, oldest)
}

#[test]
fn longer_age_holds_for_what_was_built_before() {
    let (mut world, oldest) = with_age_raised(Millis(1_000_000));
    let digest = oldest.digest;
    let until = oldest.created_at.plus(Millis(1_000_000));
    // Each command comes a second later.
    let mut at_its_end = world.clone();
    at_its_end.now = Timestamp(until.0 - 1000);
    assert_eq!(at_its_end.ok(delete(vec![digest])).events.len(), 1);

    assert_eq!(world.ok(delete(vec![digest])).events, []);
    assert_eq!(
        world.get::<Artifact>(key(digest.hex().as_str())),
        Artifact { expires_at: until, ..oldest }
    );
    assert_eq!(
        world.tables.scan::<ArtifactExpiry>(&Scan::all(), 9).unwrap(),
        [ArtifactExpiry { expires_at: until, digest }]
    );
    world.now = until;
    assert_eq!(world.ok(delete(vec![digest])).events.len(), 1);
}

#[test]
fn longer_age_does_not_hold_against_a_water_mark_or_a_restore() {
    let (mut world, Artifact { digest, .. }) = with_age_raised(Millis::from_secs(86_400));
    assert_eq!(world.clone().ok(ArtifactAction::Abandon { digests: vec![digest] }).events.len(), 1);
    world.now = Timestamp(world.now.0 + 3_600_000);
    world.ok(ArtifactAction::RecordLevel { level: Level::Low });
    assert_eq!(world.ok(delete(vec![digest])).events.len(), 1);
}

#[test]
fn age_of_a_new_pipeline_does_not_hold_for_artifacts_of_a_removed_one_of_its_name() {
    let (mut world, Artifact { digest, .. }) = with_age_raised(Millis::from_secs(86_400));
    let pipeline: Pipeline = world.get(key("shop"));
    world.ok(PipelineAction::Remove { name: name("shop") });
    world.clean_up();
    world.put(&pipeline);
    assert_eq!(world.ok(delete(vec![digest])).events.len(), 1);
}

#[test]
fn artifact_counts_as_deleted_with_or_without_its_record() {
    let (mut world, Artifact { digest, .. }) = with_age_raised(Millis(0));
    world.ok(delete(vec![digest]));
    let unknown = Digest::of(b"nothing");
    assert_eq!(
        deleted_among(&world.tables, vec![digest, artifact(2).digest, unknown]).unwrap(),
        [digest, unknown]
    );
}
