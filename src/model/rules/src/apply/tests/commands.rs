//! Tests the rules for every command: answers to retries, epochs, time, the chain of events, and
//! `If-Match`.

use swell_records::{
    build::{Build, BuildAction},
    change::Change,
    cluster::{
        Cluster,
        actor_failure::{ActorFailure, actor_failure_key},
    },
    command::*,
    event::{Event, EventKind},
    fleet::{EnvironmentAction, FleetAction},
    idempotency::{IDEMPOTENCY_KEY_AGE_MAX, IdempotencyRecord},
    pipeline::{PipelineAction, Retention, Source},
    repository::{Bundle, BundleRange, Ref, RefUpdate, Repository, RepositoryAction},
    rollout::RolloutAction,
    tables::{Key, ReadTables, SCAN_RECORDS_MAX, Scan, Tables, key},
};
use swell_values::{
    digest::Digest,
    ids::Epoch,
    principal::Role,
    subject::Subject,
    testing::name,
    units::{ByteSize, Timestamp},
};

use crate::{source::repository::apply::REFS_MAX, testing::*};

#[test]
fn retried_command_gets_the_first_answer_for_a_day() {
    let (mut world, _) = World::with_fleet(1, FILE);
    let mut command = world.command(request(1));
    command.idempotency_key = Some("k".into());
    let first = world.propose(command.clone()).unwrap();
    let again = world.propose(command.clone()).unwrap();
    assert_eq!(
        (again.outcome.replayed, again.outcome.subject, again.events.len()),
        (true, first.outcome.subject, 0)
    );

    let mut another = Command { idempotency_key: Some("k".into()), ..world.command(request(2)) };
    another.fingerprint = Some(Digest::of(b"another request"));
    assert_eq!(world.propose(another).unwrap_err().code(), "idempotency_key_reused");
    world.now.0 += IDEMPOTENCY_KEY_AGE_MAX.0 + 1;

    let mut other = world.command(request(2));
    other.idempotency_key = Some("l".into());
    world.propose(other).unwrap();
    assert!(world.tables.get::<IdempotencyRecord>(&key("k")).unwrap().is_none());
    assert!(!world.propose(command).unwrap().outcome.replayed, "it is carried out anew");
    assert_eq!(world.get::<Cluster>(Key::all()).idempotency_key_count, 2);
}

#[test]
fn rejected_command_changes_nothing_and_is_not_remembered() {
    let mut world = World::new();
    let mut command = world.command(request(1));
    command.idempotency_key = Some("k".into());
    let before: Cluster = world.get(Key::all());
    assert_eq!(world.propose(command.clone()).unwrap_err().code(), "not_found");
    assert_eq!(world.get::<Cluster>(Key::all()), before);
    for bad in ["", "a\0b", &"x".repeat(201)] {
        command.idempotency_key = Some(bad.into());
        assert_eq!(world.propose(command.clone()).unwrap_err().code(), "invalid");
    }
}

#[test]
fn generations_only_grow() {
    let mut world = World::new();
    assert_eq!(world.refused(ClusterAction::BeginGeneration { generation: 1 }), "invalid");
    world.ok(ClusterAction::BeginGeneration { generation: 2 });
    assert_eq!(world.get::<Cluster>(Key::all()).generation, 2);
    assert_eq!(world.story().last().unwrap(), "cluster cluster.generation-begun 2");
}

#[test]
fn changed_records_are_published_as_they_are_now() {
    let (mut world, _) = World::with_fleet(2, FILE);
    world.connect(1, &[0].into());
    world.ok(FleetAction::DeclareLost { targets: [1].into() });
    world.request(7);
    world.ok(ClusterAction::BeginGeneration { generation: 2 });

    let published = || world.applied.iter().flat_map(|applied| &applied.changes);
    assert!(published().any(
        |change| matches!(change, Change::Pipeline(pipeline) if pipeline.name.as_str() == "shop")
    ));
    assert!(published().any(
        |change| matches!(change, Change::Presence(presence) if presence.connected.len() == 1)
    ));
    assert!(
        published()
            .any(|change| matches!(change, Change::LostTargets(lost) if lost.targets.contains(1)))
    );
    assert!(published().any(|change| matches!(change, Change::ConsideredRef(considered) if considered.commit == commit(7))));
    assert!(
        published()
            .any(|change| matches!(change, Change::Cluster(cluster) if cluster.generation == 2))
    );
}

#[test]
fn command_of_another_epoch_is_refused_and_epochs_only_grow() {
    let (mut world, _) = World::with_fleet(1, FILE);
    world.ok(ClusterAction::BeginEpoch { epoch: Epoch(5), server: 2 });
    assert_eq!(
        world.refused(ClusterAction::BeginEpoch { epoch: Epoch(5), server: 3 }),
        "stale_epoch"
    );

    for epoch in [4, 6] {
        let mut command = world.command(request(1));
        command.epoch = Some(Epoch(epoch));
        assert_eq!(world.propose(command).unwrap_err().code(), "stale_epoch");
    }

    let mut command = world.command(request(1));
    command.epoch = Some(Epoch(5));
    world.propose(command).unwrap();
}

#[test]
fn failing_actor_is_recorded_until_it_recovers() {
    let (mut world, _) = World::with_fleet(1, FILE);
    let subject = Subject::Pipeline(name("shop"));
    let record =
        |why: Option<String>| ClusterAction::RecordActorFailure { subject: subject.clone(), why };
    world.ok(record(Some("it fails".into())));

    let first: ActorFailure = world.get(actor_failure_key(&subject));
    world.now = Timestamp(world.now.0 + 1000);
    world.ok(record(Some("x".repeat(10_000))));
    let failure: ActorFailure = world.get(actor_failure_key(&subject));
    assert!(failure.since == first.since && failure.why.len() <= 500, "{failure:?}");
    assert!(failure.why.contains("xxx"));

    world.ok(record(None));
    world.ok(record(None));
    assert_eq!(world.tables.get::<ActorFailure>(&actor_failure_key(&subject)).unwrap(), None);
    let events: Vec<&Event> = world.applied.iter().flat_map(|applied| &applied.events).collect();
    let kinds: Vec<EventKind> = events.iter().rev().take(3).map(|event| event.kind).collect();
    assert_eq!(kinds, [EventKind::ActorRecovered, EventKind::ActorFailed, EventKind::ActorFailed]);
}

#[test]
fn events_are_one_chain_in_time_that_never_runs_backwards() {
    let (mut world, file) = World::with_fleet(2, FILE);
    world.release(1, &file);
    world.now = Timestamp(5);
    world.request(2);

    let events: Vec<&Event> = world.applied.iter().flat_map(|applied| &applied.events).collect();
    assert!(
        events.is_sorted_by(|earlier, later| earlier.seq < later.seq),
        "a cursor names one event"
    );

    let mut head = Digest([0; 32]);
    let mut at = Timestamp(0);
    for event in &events {
        assert!(event.previous == head && event.at >= at, "{event:?}");
        head = event.chain_hash();
        at = event.at;
    }
    let cluster: Cluster = world.get(Key::all());
    assert_eq!((cluster.event_head, cluster.event_count), (head, events.len() as u64));
}

#[test]
fn if_match_refuses_what_changed_so_a_promotion_counts_once() {
    let (mut world, file) = World::with_fleet(3, FILE);
    let release = world.release(1, &file);
    let id = world.start(&release, swell_records::rollout::Purpose::Deploy).unwrap();
    world.change_wave(id);

    let mut command = world.command(RolloutAction::Promote {
        rollout: id,
        force: true,
        why: Some("I looked".into()),
    });
    command.if_revision = Some(1);
    assert_eq!(world.propose(command.clone()).unwrap_err().code(), "revision_changed");

    command.if_revision = Some(world.rollout(id).revision);
    world.propose(command).unwrap();
    let verdict = world.rollout(id).verdicts.remove(0);
    assert_eq!((verdict.by.role, verdict.wave), (Role::Developer, 0));
}

#[test]
fn if_match_is_never_ignored() {
    let (mut world, _) = World::with_fleet(1, FILE);
    let guarded = |world: &mut World, action: Action, revision| {
        let command = Command { if_revision: Some(revision), ..world.command(action) };
        world.propose(command).map_err(|rejection| rejection.code())
    };
    let action =
        RepositoryAction::Create { name: name("site"), default_branch: "main".into(), team: None };
    assert_eq!(
        guarded(&mut world, action.into(), 1).unwrap_err(),
        "invalid",
        "what does not exist has no revision"
    );
    assert!(
        world.tables.get::<swell_records::repository::Repository>(&key("site")).unwrap().is_none()
    );

    let build = world.request(1);
    world.ok(BuildAction::Cancel { build, why: None });
    let retry = BuildAction::Retry { build };
    assert_eq!(guarded(&mut world, retry.clone().into(), 1).unwrap_err(), "revision_changed");
    let now = world.get::<Build>(key(build.0)).revision;
    guarded(&mut world, retry.into(), now).unwrap();
}

fn create_repository(world: &mut World) {
    world.ok(RepositoryAction::Create {
        name: name("code"),
        default_branch: "main".into(),
        team: None,
    });
}

fn push(updates: &[(&str, Option<u8>, Option<u8>)]) -> RepositoryAction {
    let update = |(name, old, new): &(&str, Option<u8>, Option<u8>)| RefUpdate {
        name: (*name).to_owned(),
        old: old.map(commit),
        new: new.map(commit),
        is_forced: false,
    };
    let bundle = Some((Digest::of(b"bundle"), ByteSize(10)));
    RepositoryAction::Push {
        repository: name("code"),
        updates: updates.iter().map(update).collect(),
        bundle,
    }
}

#[test]
fn refs_move_by_compare_and_swap_all_or_none() {
    let mut world = World::new();
    assert_eq!(world.refused(push(&[("refs/heads/main", None, Some(1))])), "not_found");
    create_repository(&mut world);
    assert_eq!(
        world.refused(RepositoryAction::Create {
            name: name("code"),
            default_branch: "main".into(),
            team: None
        }),
        "exists"
    );

    world.ok(push(&[("refs/heads/main", None, Some(1))]));
    assert_eq!(world.refused(push(&[("refs/heads/main", None, Some(2))])), "ref_moved");
    assert_eq!(
        world.refused(push(&[
            ("refs/heads/b", None, Some(2)),
            ("refs/heads/main", Some(9), Some(2))
        ])),
        "ref_moved"
    );

    assert!(
        world.tables.get::<Ref>(&key("code").then("refs/heads/b")).unwrap().is_none(),
        "none of them moved"
    );

    for bad in [
        "heads/main",
        "refs/heads",
        "refs/heads/a..b",
        "refs/heads/.a",
        "refs/heads/a b",
        "refs/heads/a.lock",
    ] {
        assert_eq!(world.refused(push(&[(bad, None, Some(1))])), "invalid", "{bad}");
    }
    assert_eq!(world.refused(push(&[])), "invalid");
}

#[test]
fn ref_is_refused_where_its_name_is_a_folder_of_refs() {
    let mut world = World::new();
    create_repository(&mut world);
    world.ok(push(&[("refs/heads/a/b", None, Some(1))]));
    assert_eq!(world.refused(push(&[("refs/heads/a", None, Some(1))])), "invalid");
    assert_eq!(world.refused(push(&[("refs/heads/a/b/c", None, Some(1))])), "invalid");
    world.ok(push(&[("refs/heads/ab", None, Some(1))]));
    world.ok(push(&[("refs/heads/a", None, Some(1)), ("refs/heads/a/b", Some(1), None)]));
}

#[test]
fn repository_counts_its_refs_and_a_push_reads_the_same_number_of_records_whatever_is_there() {
    let reads = |there: u8| {
        let mut world = World::new();
        create_repository(&mut world);
        let names: Vec<_> = (0..there).map(|number| format!("refs/heads/b{number}")).collect();
        let all: Vec<_> = names.iter().map(|name| (name.as_str(), None, Some(1))).collect();
        world.ok(push(&all));
        world.ok(push(&[
            ("refs/heads/b0", Some(1), None),
            ("refs/heads/b1", Some(1), Some(2)),
            ("refs/heads/c", None, Some(1)),
        ]));
        let reads = world.reads;
        let refs: Vec<Ref> =
            world.tables.scan(&Scan::prefix(key("code")), SCAN_RECORDS_MAX).unwrap();
        let repository: Repository = world.get(key("code"));
        assert_eq!((repository.ref_count as usize, repository.revision), (refs.len(), world.index));
        reads
    };
    assert_eq!(reads(20), reads(200));
}

#[test]
fn full_repository_refuses_new_refs_until_others_are_deleted() {
    let mut world = World::new();
    create_repository(&mut world);
    world.ok(push(&[("refs/heads/a", None, Some(1)), ("refs/heads/b", None, Some(1))]));
    let full = Repository { ref_count: REFS_MAX, ..world.get(key("code")) };
    world.tables.put(&full).unwrap();
    assert_eq!(world.refused(push(&[("refs/heads/c", None, Some(1))])), "invalid");
    world.ok(push(&[("refs/heads/a", Some(1), Some(2))]));
    world.ok(push(&[("refs/heads/b", Some(1), None)]));
    world.ok(push(&[("refs/heads/c", None, Some(1))]));
}

#[test]
fn repository_with_more_refs_than_allowed_lets_them_be_deleted() {
    let mut world = World::new();
    create_repository(&mut world);
    world.ok(push(&[("refs/heads/a", None, Some(1))]));
    world.put(&Repository { ref_count: REFS_MAX + 1, ..world.get(key("code")) });
    world.ok(push(&[("refs/heads/a", Some(1), None)]));
}

#[test]
fn push_moves_at_most_a_thousand_refs() {
    let mut world = World::new();
    create_repository(&mut world);
    let names: Vec<_> = (0..1001).map(|number| format!("refs/tags/v{number}")).collect();
    let updates: Vec<_> = names.iter().map(|name| (name.as_str(), None, Some(1))).collect();
    assert_eq!(world.refused(push(&updates)), "invalid");
    world.ok(push(&updates[..1000]));
}

#[test]
fn merged_bundle_takes_the_place_of_those_whose_objects_it_has() {
    let mut world = World::new();
    create_repository(&mut world);
    (1..7).for_each(|number| {
        drop(world.ok(push(&[(&format!("refs/heads/{number}"), None, Some(number))])))
    });

    let bundles = |world: &World| -> Vec<Bundle> { world.tables.scan(&Scan::all(), 9).unwrap() };
    let before = bundles(&world);
    let merge = |range: std::ops::Range<usize>| {
        let bundle = (Digest::of(format!("{range:?}").as_bytes()), ByteSize(30));
        RepositoryAction::MergeBundles {
            repository: name("code"),
            replaced: BundleRange::of(&before[range]).unwrap(),
            bundle,
        }
    };

    assert_eq!(world.refused(merge(0..1)), "invalid", "one bundle is merged already");
    world.ok(merge(2..4));
    // Merges by slower servers are rejected: their bundles lack objects of the bundle that now
    // exists.
    for late in [2..4, 0..3, 0..4, 3..5, 3..6, 0..6] {
        assert_eq!(world.refused(merge(late.clone())), "invalid", "{late:?}");
    }

    world.ok(merge(0..2));
    world.ok(merge(4..6));
    let left: Vec<_> =
        bundles(&world).iter().map(|bundle| (bundle.number, bundle.digest)).collect();
    assert_eq!(
        left,
        [(1, "0..2"), (3, "2..4"), (5, "4..6")]
            .map(|(number, merged)| (number, Digest::of(merged.as_bytes())))
    );
}

fn create(concurrency: u32, source: Source, file: &str, releases: u32) -> PipelineAction {
    let retention = Retention { releases, ..Default::default() };
    PipelineAction::Create {
        name: name("p"),
        source,
        file: file.into(),
        concurrency,
        supersede: true,
        retention,
        team: None,
    }
}

#[test]
fn pipeline_with_an_unusable_setting_is_refused() {
    let mut world = World::new();
    let remote = || Source::Remote("https://git.example/p".into());
    assert_eq!(world.refused(create(0, remote(), "swell.toml", 10)), "invalid");
    assert_eq!(world.refused(create(65, remote(), "swell.toml", 10)), "invalid");
    assert_eq!(world.refused(create(1, remote(), "../swell.toml", 10)), "invalid");
    assert_eq!(world.refused(create(1, remote(), "swell.toml", 2)), "invalid");
    assert_eq!(
        world.refused(create(1, Source::Remote("--upload-pack=x".into()), "swell.toml", 10)),
        "invalid"
    );
    assert_eq!(
        world.refused(create(1, Source::Hosted(name("none")), "swell.toml", 10)),
        "not_found"
    );

    world.ok(create(1, remote(), "swell.toml", 10));
    assert_eq!(world.refused(create(1, remote(), "swell.toml", 10)), "exists");
    world.ok(PipelineAction::Remove { name: name("p") });
    assert_eq!(world.refused(PipelineAction::Remove { name: name("p") }), "not_found");
}

#[test]
fn pipeline_that_is_deployed_stays_and_a_new_one_of_its_name_continues_its_numbers() {
    let (mut world, file) = World::with_fleet(1, FILE);
    let build = world.request(1);
    assert_eq!(world.refused(PipelineAction::Remove { name: name("shop") }), "needed");
    world.ok(BuildAction::Cancel { build, why: None });

    let first = world.release(2, &file);
    world.ok(EnvironmentAction::Freeze { name: name("production"), why: "holiday".into() });
    let waits = world.start(&first, swell_records::rollout::Purpose::Deploy).unwrap();
    assert_eq!(
        world.refused(PipelineAction::Remove { name: name("shop") }),
        "needed",
        "a rollout of it waits"
    );

    world.ok(RolloutAction::Abort { rollout: waits, why: Some("never mind".into()) });
    world.ok(PipelineAction::Remove { name: name("shop") });
    world.clean_up();
    let mut again = create(1, Source::Remote("https://git.example/other".into()), "swell.toml", 10);
    if let PipelineAction::Create { name: new, .. } = &mut again {
        *new = name("shop");
    }

    world.ok(again);
    let second = world.release(2, &file);
    assert_eq!(second.number, first.number + 1, "the release of before is another one");
    assert_eq!(Subject::Release(second).to_string(), "release/shop@2");
}
