//! Keys, fallbacks, the separation of branches, eviction, and builds of unchanged inputs.

#![allow(clippy::unwrap_used)]

mod images;
mod trust;

use swell_pipeline_file::{CACHES_MAX, PipelineFile};
use swell_records::{
    build::{
        AttemptEnd, Build, BuildAction, BuildState, Cause, Phase, Resources,
        cache::{
            BuildByInputs, CacheAction, CacheByUse, CacheKey, CacheOutcome, CacheResult,
            CacheTotals, Lookup, NewCache, Offer, Reuse, SavedCache,
        },
        facts::AttemptFacts,
    },
    cluster::Level,
    pipeline::{Pipeline, PipelineAction, Source, SourceAccess},
    release::{Artifact, ArtifactAction},
    repository::RepositoryAction,
    tables::{ReadTables, Scan, key},
};
use swell_values::{
    digest::Digest, ids::BuildId, subject::Subject, testing::name, units::Timestamp,
};
use swell_wire::build::cache::keys::{cache_key, inputs};

use super::offer::Scopes;
use crate::{
    control_plane::archive::apply::remove_build,
    testing::{FILE, World, artifact, commit, phase_record},
};

const MAIN: &str = "refs/heads/main";
const TOPIC: &str = "refs/heads/topic";

fn world() -> World {
    let (mut world, _) = World::with_fleet(0, FILE);
    world.ok(RepositoryAction::Create {
        name: name("shop"),
        default_branch: "main".into(),
        team: None,
    });
    let pipeline: Pipeline = world.get(key("shop"));
    world.put(&Pipeline { source: Source::Hosted(name("shop")), concurrency: 4, ..pipeline });
    world
}

fn request(world: &mut World, git_ref: &str, number: u8, cause: Cause) -> BuildId {
    let pipeline = name("shop");
    let commit = commit(number);
    let again = cause != Cause::Push;
    let resources = Resources::default();
    let applied = world.ok(BuildAction::Request {
        pipeline,
        commit,
        git_ref: git_ref.into(),
        cause,
        again,
        no_cache: false,
        resources,
    });
    let Subject::Build(build) = applied.outcome.subject else { panic!("no build") };
    build
}

fn key_of(lock: u8) -> CacheKey {
    CacheKey { family: Digest::default(), files: Digest([lock; 32]), has_secrets: false }
}

/// Starts a build of this tree and lock file.
fn start(world: &mut World, build: BuildId, tree: u8, lock: u8) -> Offer {
    world.ok(BuildAction::Assign { build, runner: name("r1") });
    world.ok(BuildAction::Acknowledge { build, attempt: 1, unisolated: None });
    let environments = [name("production"), name("europe")].into();
    let lookup = Lookup { inputs: Digest([tree; 32]), caches: vec![key_of(lock)], environments };
    let scopes = Scopes::of(&world.tables, &world.get(key(build.0)), &lookup).unwrap();
    let intact = scopes.unchanged(&world.tables, lookup.inputs).unwrap().map(|found| found.build);
    world.ok(CacheAction::Offer { build, attempt: 1, lookup, intact });
    *world.get::<Build>(key(build.0)).reuse.offer.unwrap_or_default()
}

fn save(build: BuildId, lock: u8, bytes: u64) -> CacheAction {
    let cache = NewCache { key: key_of(lock), index: Digest::default() };
    CacheAction::Save { build, attempt: 1, cache, bytes, total_bytes_max: 60 }
}

fn succeed(world: &mut World, build: BuildId, build_table: &str) {
    for phase in Phase::ALL {
        world.ok(BuildAction::RecordPhase { build, attempt: 1, phase: phase_record(phase) });
    }
    let file = Box::new(
        PipelineFile::parse(&format!("[build]\n{build_table}\n[package]\nrun = 'true'")).unwrap(),
    );
    world.ok(BuildAction::Succeed {
        build,
        attempt: 1,
        artifact: artifact(build.0 as u8),
        file,
        log: None,
    });
}

/// Pushes and builds a commit. Returns the number of the build whose cache was offered, and whether
/// the key matched exactly.
fn push(world: &mut World, git_ref: &str, number: u8, lock: u8) -> Option<(u64, bool)> {
    let build = request(world, git_ref, number, Cause::Push);
    let offered = start(world, build, number, lock).caches[0];
    if !offered.is_some_and(|offered| offered.is_exact) {
        world.ok(save(build, lock, 10));
    }
    succeed(world, build, "");
    offered.map(|offered| (offered.saved_by.0, offered.is_exact))
}

#[test]
fn key_follows_the_files_that_it_names_and_the_family_the_image() {
    let file =
        PipelineFile::parse("[[cache]]\nkey = ['**/*.lock', './patches/']\npaths = ['deps']")
            .unwrap();
    let of = |system, ids: [&str; 3]| {
        let files: Vec<_> = ["a/b.lock", "patches/1", "main.c"]
            .map(String::from)
            .into_iter()
            .zip(ids.map(String::from))
            .collect();
        cache_key(&file, &file.cache[0], system, &files).0
    };

    let first = of("host", ["1", "1", "1"]);
    assert_eq!(first, of("host", ["1", "1", "2"]));
    for other in [of("host", ["2", "1", "1"]), of("host", ["1", "2", "1"])] {
        assert!(other.family == first.family && other.files != first.files);
    }

    assert_ne!(first.family, of("debian", ["1", "1", "1"]).family);
    let private =
        PipelineFile::parse("[build]\nrun = 'true'\nsecrets = ['token']\n[package]\nrun = 'true'")
            .unwrap();
    let with_secrets = cache_key(&private, &file.cache[0], "host", &[]).0;
    assert!(with_secrets.has_secrets && !first.has_secrets && with_secrets.family != first.family);

    for path in [".", "a/*/deps"] {
        assert!(
            PipelineFile::parse(&format!("[[cache]]\nkey = ['a']\npaths = ['{path}']")).is_err(),
            "{path}"
        );
    }
}

#[test]
fn inputs_follow_tree_image_and_file_and_a_variable_only_where_the_file_names_it() {
    let world = &mut world();
    let ids = [request(world, MAIN, 1, Cause::Push), request(world, TOPIC, 2, Cause::Push)];
    let [first, second] = ids.map(|id| world.get::<Build>(key(id.0)));
    let plain = inputs(&first, "tree", "host", "make");
    assert_eq!(inputs(&second, "tree", "host", "make"), plain);

    for (tree, system, text) in
        [("other", "host", "make"), ("tree", "debian", "make"), ("tree", "host", "make all")]
    {
        assert_ne!(inputs(&first, tree, system, text), plain, "{tree} {system} {text}");
    }
    for text in
        ["$SWELL_BUILD", "$SWELL_COMMIT", "$SOURCE_DATE_EPOCH", "$SWELL_REF", "$SWELL_BRANCH"]
    {
        assert_ne!(
            inputs(&first, "tree", "host", text),
            inputs(&second, "tree", "host", text),
            "{text}"
        );
    }
}

#[test]
fn key_whose_globs_could_take_too_long_follows_all_files() {
    let file = PipelineFile::parse(&format!(
        "[[cache]]\nkey = ['*q{}']\npaths = ['deps']",
        "?".repeat(400)
    ))
    .unwrap();
    let named = |count| {
        cache_key(&file, &file.cache[0], "host", &vec![("a".repeat(1000), String::new()); count]).1
    };
    assert_eq!([10, 2000].map(named), [0, 2000]);
}

#[test]
fn key_follows_only_the_files_that_it_names_up_to_the_last_step_that_is_allowed() {
    // Together with the `/**` variants that are added for them, the globs have 1024 bytes from
    // their first wildcards on. Matching 1024 paths of 1024 bytes then takes 2^30 steps.
    let [first, second] = [253, 254].map(|length| format!("q*{}", "b".repeat(length)));
    let file =
        PipelineFile::parse(&format!("[[cache]]\nkey = ['{first}', '{second}']\npaths = ['deps']"))
            .unwrap();
    let named = |count| {
        cache_key(&file, &file.cache[0], "host", &vec![("a".repeat(1024), String::new()); count]).1
    };
    assert_eq!([1024, 1025].map(named), [0, 1025]);
}

#[test]
fn build_falls_back_to_its_branch_then_the_default_one_and_never_to_another() {
    let world = &mut world();
    assert_eq!(push(world, MAIN, 1, 1), None);
    assert_eq!(push(world, TOPIC, 2, 2), Some((1, false)));
    assert_eq!(push(world, MAIN, 3, 2), Some((1, false)));
    assert_eq!(push(world, TOPIC, 4, 3), Some((2, false)));
    assert_eq!(push(world, TOPIC, 5, 1), Some((1, true)));
    assert_eq!(push(world, "refs/heads/other", 6, 3), Some((3, false)));
}

#[test]
fn fork_tag_and_commit_that_only_claims_a_branch_save_nothing() {
    let world = &mut world();
    push(world, MAIN, 1, 1);
    let cases = [
        ("refs/pull/7/head", 2, Cause::Push),
        ("refs/tags/main", 3, Cause::Push),
        (MAIN, 4, Cause::Manual),
    ];
    for (git_ref, number, cause) in cases {
        let build = request(world, git_ref, number, cause);
        assert_eq!(start(world, build, 9, 1).caches.iter().flatten().count(), 1, "{git_ref}");
        assert_eq!(world.refused(save(build, 1, 10)), "invalid", "{git_ref}");
        succeed(world, build, "");
    }

    assert_eq!(
        push(world, MAIN, 9, 1),
        Some((1, true)),
        "nor do they stand in for a build of their tree"
    );

    let mut saved: SavedCache = world.tables.scan(&Scan::all(), 1).unwrap().remove(0);
    saved.cache.key.has_secrets = true;
    world.put(&saved);
    let fork = request(world, "refs/pull/7/head", 10, Cause::Push);
    assert_eq!(start(world, fork, 1, 1).caches, [None], "it was made with secrets");
}

#[test]
fn build_of_a_push_may_save_although_its_branch_has_moved_on() {
    let world = &mut world();
    let build = request(world, MAIN, 1, Cause::Push);
    world.ok(BuildAction::Assign { build, runner: name("r1") });
    request(world, MAIN, 2, Cause::Push);
    assert_eq!(
        Scopes::of(&world.tables, &world.get(key(build.0)), &Lookup::default())
            .unwrap()
            .written
            .as_deref(),
        Some(MAIN)
    );
}

#[test]
fn fork_reads_no_cache_from_when_the_pipeline_had_private_submodules() {
    let world = &mut world();
    let give = |world: &mut World, access| {
        let pipeline: Pipeline = world.get(key("shop"));
        world.put(&Pipeline { access, ..pipeline });
    };
    give(
        world,
        SourceAccess {
            submodule_repositories: [name("private")].into(),
            ..SourceAccess::default()
        },
    );

    push(world, MAIN, 1, 1);
    give(world, SourceAccess::default());
    let fork = request(world, "refs/pull/7/head", 2, Cause::Push);
    assert_eq!(start(world, fork, 2, 1).caches, [None]);
}

/// Both values are stored. If the owner digest changed, an upgrade would lose all caches, or expose
/// private caches to forks.
#[test]
fn owner_of_caches_and_key_of_their_totals_stay_the_same_between_versions() {
    let world = &mut world();
    world.put(&Pipeline { created_at: Timestamp(7), ..world.get(key("shop")) });
    push(world, MAIN, 1, 1);
    // SHA-256 of "shop", "shop" and "7", each prefixed with its length.
    let owner = "1b1e52f2bbb1e341330643904a90831f51766dd1c8f4a36ede6e68bb1f3dddaa";
    assert_eq!(world.tables.records::<SavedCache>().next().unwrap().owner.hex(), owner);
    assert_eq!(world.get::<CacheTotals>(key(0_u64)).count, 1);
}

#[test]
fn hits_and_misses_are_counted_once_when_their_attempt_ends() {
    let world = &mut world();
    let build = request(world, MAIN, 1, Cause::Push);
    start(world, build, 1, 1);
    let caches = [CacheResult::Miss, CacheResult::Hit, CacheResult::Miss]
        .map(|result| CacheOutcome { result, ..CacheOutcome::default() });
    let facts = Box::new(AttemptFacts { caches: caches.into(), ..AttemptFacts::default() });
    world.ok(BuildAction::RecordFacts { build, attempt: 1, facts });
    assert_eq!(CacheTotals::load(&world.tables).unwrap().results, [0, 0, 0]);
    succeed(world, build, "");
    assert_eq!(CacheTotals::load(&world.tables).unwrap().results, [1, 0, 2]);
}

#[test]
fn fast_forward_takes_no_build_that_had_the_cache_of_its_branch() {
    let world = &mut world();
    push(world, MAIN, 1, 1);
    push(world, TOPIC, 2, 1);
    push(world, TOPIC, 3, 2);
    let running = request(world, TOPIC, 4, Cause::Push);
    start(world, running, 4, 2);
    let own = request(world, MAIN, 4, Cause::Push);
    succeed(world, running, "");
    assert_eq!(world.get::<Pipeline>(key("shop")).default_release, Some(1));
    assert_eq!(start(world, own, 4, 2).caches[0].unwrap().saved_by, BuildId(1));
}

#[test]
fn new_branch_takes_no_build_that_had_the_cache_of_somebody_who_claimed_its_name() {
    let world = &mut world();
    let release = "refs/heads/release";
    let poisoning = request(world, release, 1, Cause::Manual);
    start(world, poisoning, 1, 1);
    world.ok(save(poisoning, 1, 10));
    succeed(world, poisoning, "");
    let poisoned = request(world, release, 2, Cause::Manual);
    assert_eq!(start(world, poisoned, 2, 1).caches[0].unwrap().saved_by, poisoning);
    succeed(world, poisoned, "");
    let own = request(world, release, 2, Cause::Push);
    assert_ne!(own, poisoned);
    assert_eq!(start(world, own, 2, 1).caches, [None]);
}

#[test]
fn least_recently_used_caches_go_at_the_limit_and_all_with_their_pipeline() {
    let world = &mut world();
    for (number, lock) in (1..).zip([1, 2, 3, 4, 1, 5]) {
        push(world, MAIN, number, lock);
    }

    let locks = |world: &World| -> Vec<u8> {
        world
            .tables
            .scan::<SavedCache>(&Scan::all(), 99)
            .unwrap()
            .iter()
            .map(|saved| saved.cache.key.files.0[0])
            .collect()
    };

    assert_eq!(locks(world), [1, 3, 4, 5]);
    let build = request(world, TOPIC, 7, Cause::Push);
    start(world, build, 7, 3);
    assert_eq!(world.refused(save(build, 6, 31)), "invalid");

    world.ok(save(build, 6, 30));
    world.ok(save(build, 6, 30));
    assert_eq!(
        (locks(world), CacheTotals::load(&world.tables).unwrap().bytes),
        (vec![3, 4, 5, 6], 60)
    );

    succeed(world, build, "");
    world.ok(PipelineAction::Remove { name: name("shop") });
    world.clean_up();
    assert_eq!((locks(world), CacheTotals::load(&world.tables).unwrap().bytes), (vec![], 0));
    assert_eq!(world.tables.scan::<CacheByUse>(&Scan::all(), 1).unwrap(), []);
    assert_eq!(world.tables.scan::<BuildByInputs>(&Scan::all(), 1).unwrap(), []);
}

#[test]
fn cluster_keeps_at_most_ten_thousand_caches() {
    let world = &mut world();
    push(world, MAIN, 1, 1);
    let totals = CacheTotals::load(&world.tables).unwrap();
    world.put(&CacheTotals { count: 9_999, ..totals });
    for number in [2, 3] {
        push(world, MAIN, number, number);
        let locks: Vec<_> =
            world.tables.records::<SavedCache>().map(|saved| saved.cache.key.files.0[0]).collect();
        assert_eq!(
            (locks, CacheTotals::load(&world.tables).unwrap().count),
            (vec![number - 1, number], 10_000)
        );
    }
}

#[test]
fn water_mark_forgets_the_less_recently_used_half_of_the_caches() {
    let world = &mut world();
    let locks = |world: &World| {
        Vec::from_iter(world.tables.records::<SavedCache>().map(|saved| saved.cache.key.files.0[0]))
    };
    for (number, lock) in [(1, 1), (2, 2), (3, 3), (4, 1)] {
        push(world, MAIN, number, lock);
    }

    world.ok(CacheAction::Evict);
    assert_eq!(locks(world), [1, 2, 3], "there is space");
    world.ok(ArtifactAction::RecordLevel { level: Level::Low });
    world.ok(CacheAction::Evict);
    assert_eq!(locks(world), [1]);
    world.ok(CacheAction::Evict);
    assert_eq!((locks(world), CacheTotals::load(&world.tables).unwrap().bytes), (vec![], 0));
}

#[test]
fn one_eviction_forgets_at_most_two_hundred_caches() {
    let world = &mut world();
    push(world, MAIN, 1, 1);
    let saved = world.tables.records::<SavedCache>().next().unwrap().clone();
    for number in 1..500 {
        SavedCache { scope: format!("refs/heads/{number}"), ..saved.clone() }
            .put_as_used(&mut world.tables)
            .unwrap();
    }
    world.ok(ArtifactAction::RecordLevel { level: Level::High });
    world.ok(CacheAction::Evict);
    assert_eq!(CacheTotals::load(&world.tables).unwrap().count, 300);
}

#[test]
fn lookup_of_more_caches_than_a_file_may_have_is_refused() {
    let world = &mut world();
    let build = request(world, MAIN, 1, Cause::Push);
    start(world, build, 1, 1);
    let offer = |count| {
        let lookup = Lookup {
            inputs: Digest::default(),
            caches: vec![key_of(1); count],
            ..Default::default()
        };
        CacheAction::Offer { build, attempt: 1, lookup, intact: None }
    };
    world.ok(offer(CACHES_MAX));
    assert_eq!(world.refused(offer(CACHES_MAX + 1)), "invalid");
}

#[test]
fn canceled_build_of_unchanged_inputs_makes_no_release() {
    let world = &mut world();
    push(world, MAIN, 1, 1);
    let build = request(world, TOPIC, 2, Cause::Push);
    assert_eq!(start(world, build, 1, 1).unchanged_since, Some(BuildId(1)));
    world.ok(BuildAction::Cancel { build, why: None });
    world.ok(BuildAction::EndAttempt { build, attempt: 1, end: AttemptEnd::Succeeded, log: None });
    let ended: Build = world.get(key(build.0));
    assert_eq!((ended.state, ended.release), (BuildState::Canceled, None));
}

#[test]
fn unchanged_inputs_take_the_artifact_unless_forced_deleted_or_built_with_secrets() {
    let world = &mut world();
    let take = |build| BuildAction::EndAttempt {
        build,
        attempt: 1,
        end: AttemptEnd::Succeeded,
        log: None,
    };
    push(world, MAIN, 1, 1);

    let build = request(world, TOPIC, 2, Cause::Push);
    assert_eq!(start(world, build, 1, 1).unchanged_since, Some(BuildId(1)));
    world.ok(take(build));
    let ended: Build = world.get(key(build.0));
    assert_eq!(
        (ended.state, ended.artifact),
        (BuildState::ReadyToDeploy, Some(artifact(1).digest))
    );
    assert_eq!(ended.reuse, Reuse { unchanged_since: Some(BuildId(1)), ..Reuse::default() });
    assert_eq!(CacheTotals::load(&world.tables).unwrap().unchanged_builds, 1);

    let runs = |world: &mut World, number, cause, build_table| {
        let build = request(world, MAIN, number, cause);
        assert_eq!(start(world, build, 1, 1).unchanged_since, None);
        assert_eq!(world.refused(take(build)), "invalid");
        succeed(world, build, build_table);
    };
    runs(world, 1, Cause::Manual, "");

    let newest: Artifact = world.get(key(artifact(3).digest.hex().as_str()));
    world.put(&Artifact { deleted_at: Some(newest.created_at), ..newest });
    runs(world, 4, Cause::Push, "run = 'true'\nsecrets = ['token']");
    runs(world, 5, Cause::Push, "");
}

#[test]
fn newer_build_of_the_same_inputs_is_found_after_the_older_one_has_left_state() {
    let world = &mut world();
    push(world, MAIN, 1, 1);
    let newer = request(world, MAIN, 1, Cause::Manual);
    start(world, newer, 1, 1);
    succeed(world, newer, "");
    remove_build(&mut world.tables, BuildId(1)).unwrap();
    let build = request(world, TOPIC, 2, Cause::Push);
    assert_eq!(start(world, build, 1, 1).unchanged_since, Some(newer));
}
