//! Tests that forges are matched to their pipelines, that listings yield the right refs, and that
//! builds queue their statuses.

use swell_pipeline_file::PipelineFile;
use swell_records::{
    build::{BuildAction, BuildState, Cause, Phase, PipelineLoad},
    change::Change,
    command::Command,
    pipeline::{ConsideredRef, PipelineAction},
    tables::{ReadTables, Record, Scan, key},
    trigger::{
        Forge, Provider, PullRequest, Trigger, TriggerAction, TriggerByRepository, TriggerSettings,
        status::{CommitState, PendingStatus},
    },
};
use swell_values::{
    ids::BuildId,
    principal::{Principal, Role},
    testing::name,
    units::Millis,
};

use super::{
    refs::{compare, waits},
    testing::{at_forge, forge},
};
use crate::testing::{FILE, World, artifact, commit, phase_record, request};

fn world() -> World {
    let (mut world, _) = World::with_fleet(0, FILE);
    at_forge(&mut world);
    world
}

fn all<R: Record>(world: &World) -> Vec<R> {
    world.tables.scan(&Scan::all(), 100).unwrap()
}

fn set_forks(forks: bool) -> TriggerAction {
    TriggerAction::Set {
        pipeline: name("shop"),
        settings: TriggerSettings { forks, ..Default::default() },
    }
}

fn set_forks_as_admin(world: &mut World, forks: bool) {
    let command = Command {
        principal: Principal::new(Role::Admin, "grace"),
        ..world.command(set_forks(forks))
    };
    world.propose(command).unwrap();
}

#[test]
fn developer_leaves_forks_on_but_does_not_turn_them_on_again() {
    let mut world = world();
    set_forks_as_admin(&mut world, true);
    world.by(Role::Developer, "ada", set_forks(true)).unwrap();
    set_forks_as_admin(&mut world, false);
    assert_eq!(world.by(Role::Developer, "ada", set_forks(true)).unwrap_err().code(), "forbidden");
}

#[test]
fn poll_is_set_within_its_bounds_and_events_show_the_change() {
    let mut world = world();
    let set_poll = |millis: u64| {
        let settings = TriggerSettings { poll: Some(Millis(millis)), ..Default::default() };
        TriggerAction::Set { pipeline: name("shop"), settings }
    };
    for (bound, beyond, from, to) in
        [(5000, 4999, "none", "5s"), (86_400_000, 86_400_001, "5s", "1d")]
    {
        assert_eq!(world.refused(set_poll(beyond)), "invalid");
        let events = world.ok(set_poll(bound)).events;
        let changes =
            Vec::from_iter(events.iter().map(|event| (event.from.as_deref(), event.to.as_deref())));
        assert_eq!(changes, [(Some(from), Some(to))]);
    }
}

#[test]
fn refs_are_compared_every_ten_minutes_unless_a_poll_is_set() {
    let mut world = world();
    let poll = |world: &World| world.get::<Trigger>(key("shop")).poll();
    assert_eq!(poll(&world), Millis(600_000));
    let settings = TriggerSettings { poll: Some(Millis(60_000)), ..Default::default() };
    world.ok(TriggerAction::Set { pipeline: name("shop"), settings });
    assert_eq!(poll(&world), Millis(60_000));
}

#[test]
fn pull_request_of_a_fork_is_followed_until_it_is_closed_or_forks_are_turned_off() {
    let mut world = world();
    let open = |world: &World| world.get::<Trigger>(key("shop")).open_pull_requests;
    set_forks_as_admin(&mut world, true);
    for (number, is_open, is_of_fork, expected) in [
        (1, true, true, vec![1]),
        (2, true, true, vec![1, 2]),
        (1, true, true, vec![2, 1]),
        (3, true, false, vec![2, 1]),
        (2, false, true, vec![1]),
    ] {
        let pull_request = Some(PullRequest { number, is_open, is_of_fork });
        world.ok(TriggerAction::Deliver { pipelines: vec![name("shop")], pull_request });
        assert_eq!(open(&world), expected, "{pull_request:?}");
    }

    world.ok(set_forks(true));
    assert_eq!(open(&world), [1]);
    world.ok(set_forks(false));
    assert!(open(&world).is_empty());
}

#[test]
fn forge_with_a_malformed_or_too_long_owner_is_refused() {
    let mut world = world();
    let set_owner = |owner: &str| {
        let owned = Forge { owner: Some(owner.into()), ..forge(Provider::Gitlab, "https://hub") };
        TriggerAction::SetForge(owned.into())
    };
    world.ok(set_owner("team/web-2"));
    world.ok(set_owner(&"a".repeat(255)));
    for wrong in ["", "team//web", "team?x", "a".repeat(256).as_str()] {
        assert_eq!(world.refused(set_owner(wrong)), "invalid", "{wrong}");
    }
}

#[test]
fn repository_is_found_by_any_of_its_addresses_and_by_nothing_that_leads_elsewhere_in_the_api() {
    let hub = forge(Provider::Github, "https://hub/git/");
    for source in [
        "https://HUB/git/A/x.git",
        "https://hub/git/a/x/",
        "git@hub:a/x.git",
        "ssh://git@hub:2222/a/x",
    ] {
        assert_eq!(hub.repository_at(source).as_deref(), Some("a/x"), "{source}");
    }

    for source in [
        "https://hub/gita/x",
        "https://hub:1/git/a/x",
        "hub.evil:a/x",
        "hub:a/x/keys",
        "hub:a/...git",
        "hub:a",
        "/a/x",
    ] {
        assert_eq!(hub.repository_at(source), None, "{source}");
    }

    assert_eq!(
        forge(Provider::Gitlab, "https://h").repository_at("https://h/a/b/x").unwrap(),
        "a/b/x"
    );
    assert_eq!(
        forge(Provider::BitbucketDc, "https://h").repository_at("https://h/scm/A/x.git").unwrap(),
        "a/x"
    );
    assert_eq!(forge(Provider::Github, "https://github.com/").api(), "https://api.github.com");
    assert_eq!(
        hub.api(),
        "https://hub/git/api/v3",
        "the token of another host never goes to github.com"
    );
    assert_eq!(
        forge(Provider::BitbucketCloud, "https://bitbucket.org").api(),
        "https://api.bitbucket.org/2.0"
    );
}

#[test]
fn trigger_follows_the_narrowest_forge_and_the_name_of_its_pipeline() {
    let mut world = world();
    let index = |world: &World| -> Vec<String> {
        all::<TriggerByRepository>(world)
            .iter()
            .map(|at| format!("{} {} {}", at.forge, at.repository, at.pipeline))
            .collect()
    };
    for (owner, expected) in [("tea", "hub team/shop shop"), ("TEAM", "a team/shop shop")] {
        let narrow = Forge {
            name: name("a"),
            owner: Some(owner.into()),
            ..forge(Provider::Github, "https://hub")
        };
        world.ok(TriggerAction::SetForge(narrow.into()));
        assert_eq!(index(&world), [expected]);
    }

    world.ok(TriggerAction::RemoveForge { name: name("a") });
    world.ok(PipelineAction::Rename { name: name("shop"), to: name("store") });
    assert_eq!(index(&world), ["hub team/shop store"]);
    world.ok(PipelineAction::Remove { name: name("store") });
    assert!(index(&world).is_empty() && all::<Trigger>(&world).is_empty());

    for wrong in [
        forge(Provider::Gogs, "https://h"),
        forge(Provider::Gitea, "https://a:b@h"),
        forge(Provider::Gitea, "h:x"),
    ] {
        let command = world.command(TriggerAction::SetForge(wrong.into()));
        assert_eq!(world.propose(command).unwrap_err().code(), "invalid");
    }
}

#[test]
fn commit_is_marked_as_failed_only_if_its_build_found_fault_with_it() {
    use BuildState::*;
    for (expected, states) in [
        (CommitState::Pending, vec![Queued]),
        (CommitState::Running, vec![Building, Testing, Packaging, Uploading]),
        (CommitState::Success, vec![ReadyToDeploy, Passed]),
        (CommitState::Failure, vec![BuildFailed, TestFailed, TimedOut]),
        (CommitState::Stopped, vec![Canceled, Superseded, Exhausted]),
    ] {
        for state in states {
            assert_eq!(CommitState::from(state), expected, "{state:?}");
        }
    }
}

#[test]
fn running_build_sends_one_status_for_all_its_phases() {
    let mut world = world();
    let build = world.request(1);
    world.ok(BuildAction::Assign { build, runner: name("r1") });
    world.ok(BuildAction::Acknowledge { build, attempt: 1, unisolated: None });
    let done: Vec<PendingStatus> = all(&world);
    assert_eq!(done[0].state, BuildState::Building);
    world.ok(TriggerAction::RecordStatuses { pipeline: name("shop"), done, failure: None });
    for phase in Phase::ALL {
        world.ok(BuildAction::RecordPhase { build, attempt: 1, phase: phase_record(phase) });
    }
    assert_eq!(all::<PendingStatus>(&world), []);
}

#[test]
fn scheduled_build_and_import_send_no_status() {
    let mut world = world();
    let git_ref = "refs/heads/main".into();
    let cause = Cause::Schedule(None);
    let resources = Default::default();
    world.ok(BuildAction::Request {
        pipeline: name("shop"),
        commit: commit(1),
        git_ref,
        cause,
        again: false,
        no_cache: false,
        resources,
    });

    let git_ref = "HEAD".into();
    let file = Box::new(PipelineFile::parse(FILE).unwrap());
    world.ok(BuildAction::ImportArtifact {
        pipeline: name("shop"),
        commit: commit(2),
        git_ref,
        artifact: artifact(2),
        file,
        skips_auto: false,
    });
    assert_eq!(all::<PendingStatus>(&world), []);
}

#[test]
fn status_that_changes_while_it_is_sent_stays_pending() {
    let mut world = world();
    let build = world.request(1);
    let done = all(&world);
    world.ok(BuildAction::Cancel { build, why: None });
    world.ok(TriggerAction::RecordStatuses { pipeline: name("shop"), done, failure: None });

    let done: Vec<PendingStatus> = all(&world);
    assert_eq!(done[0].state, BuildState::Canceled);
    world.ok(TriggerAction::RecordStatuses { pipeline: name("shop"), done, failure: None });
    assert_eq!(all::<PendingStatus>(&world), []);

    let older = world.request(2);
    let git_ref = "refs/heads/main".into();
    let resources = Default::default();
    world.ok(BuildAction::Request {
        pipeline: name("shop"),
        commit: commit(2),
        git_ref,
        cause: Cause::Manual,
        again: true,
        no_cache: false,
        resources,
    });

    world.ok(BuildAction::Cancel { build: older, why: None });
    assert_eq!(
        all::<PendingStatus>(&world)[0].state,
        BuildState::Queued,
        "the newest build speaks for the commit"
    );
    world.ok(TriggerAction::RemoveForge { name: name("hub") });
    assert!(all::<PendingStatus>(&world).is_empty() && all::<Trigger>(&world).is_empty());
}

#[test]
fn status_of_a_commit_of_the_default_branch_yields_to_a_manual_build_but_not_to_a_push() {
    let mut world = world();
    let pipeline = name("shop");
    let default_ref = Some("refs/heads/main".to_owned());
    world.ok(TriggerAction::RecordListing { pipeline, default_ref, pull_requests_after: None });
    let of_main = world.request(1);
    let mut of_topic = request(1);
    let BuildAction::Request { git_ref, .. } = &mut of_topic else { unreachable!() };
    *git_ref = "refs/heads/topic".into();
    world.ok(of_topic);
    assert_eq!(all::<PendingStatus>(&world)[0].build, of_main);

    // This is the request of `swell build --commit SHA --again`, which names no ref.
    world.ok(BuildAction::Request {
        pipeline: name("shop"),
        commit: commit(1),
        git_ref: "HEAD".into(),
        cause: Cause::Manual,
        again: true,
        no_cache: false,
        resources: Default::default(),
    });
    assert_eq!(all::<PendingStatus>(&world)[0].git_ref, "HEAD");
}

#[test]
fn pending_status_follows_its_pipeline_to_a_new_name() {
    let mut world = world();
    let build = world.request(1);
    world.ok(BuildAction::Cancel { build, why: None });
    let pending = all::<PendingStatus>(&world).remove(0);
    world.ok(PipelineAction::Rename { name: name("shop"), to: name("store") });
    assert_eq!(
        all::<PendingStatus>(&world),
        [PendingStatus { pipeline: name("store"), ..pending }]
    );
}

#[test]
fn delivery_and_new_status_are_published_as_changes_of_the_trigger() {
    let mut world = world();
    let change = Change::Trigger(name("shop"));
    assert!(
        world
            .ok(TriggerAction::Deliver { pipelines: vec![name("shop")], pull_request: None })
            .changes
            .contains(&change)
    );
    assert!(world.ok(request(1)).changes.contains(&change));
}

#[test]
fn status_is_given_up_after_a_day() {
    let mut world = world();
    world.request(1);
    let pending = all::<PendingStatus>(&world).remove(0);
    assert_eq!(
        [0, 86_400_000, 86_400_001].map(|age| pending.is_expired(pending.at.plus(Millis(age)))),
        [false, false, true]
    );
}

#[test]
fn default_branch_is_recorded_and_followed_beyond_the_most_branches() {
    let branches = (0..=10_000)
        .map(|number| format!("refs/heads/b{number}"))
        .chain(["refs/heads/trunk".to_owned()]);
    let refs = Vec::from_iter(branches.map(|git_ref| (git_ref, commit(1))));
    let found = compare(&world().get(key("shop")), &[], Some("refs/heads/trunk"), &refs);
    assert_eq!((found.moved[0].git_ref.as_str(), found.moved.len()), ("refs/heads/trunk", 10_001));
    let pipeline = name("shop");
    let default_ref = Some("refs/heads/trunk".to_owned());
    assert_eq!(
        found.record,
        Some(TriggerAction::RecordListing { pipeline, default_ref, pull_requests_after: None })
    );
}

#[test]
fn branch_beyond_the_most_is_counted_and_displaces_none() {
    let refs =
        Vec::from_iter((0..=10_000).map(|number| (format!("refs/heads/b{number}"), commit(1))));
    let seen = |(git_ref, commit)| ConsideredRef {
        pipeline: name("shop"),
        git_ref,
        commit,
        skipped: None,
        before_skips: None,
        deploys_from: BuildId(1),
    };
    let considered = Vec::from_iter(refs[1..].iter().cloned().map(seen));
    let found = compare(&world().get(key("shop")), &considered, None, &refs);
    assert_eq!((found.moved, found.ignored), (Vec::new(), 1));
}

#[test]
fn build_ends_its_status_although_its_commit_was_imported_meanwhile() {
    let mut world = world();
    let build = world.request(1);
    let git_ref = "HEAD".into();
    let file = Box::new(PipelineFile::parse(FILE).unwrap());
    world.ok(BuildAction::ImportArtifact {
        pipeline: name("shop"),
        commit: commit(1),
        git_ref,
        artifact: artifact(1),
        file,
        skips_auto: false,
    });
    world.ok(BuildAction::Cancel { build, why: None });
    assert_eq!(all::<PendingStatus>(&world)[0].state, BuildState::Canceled);
}

#[test]
fn listing_leads_to_moved_branches_and_to_pull_requests_that_are_new_or_were_announced() {
    let mut world = world();
    let at = |(git_ref, number): (&str, u8)| (format!("refs/{git_ref}"), commit(number));
    let seen = |(git_ref, commit)| ConsideredRef {
        pipeline: name("shop"),
        git_ref,
        commit,
        skipped: None,
        before_skips: None,
        deploys_from: swell_values::ids::BuildId(1),
    };
    let considered = [("heads/gone", 1), ("heads/same", 2)].map(at).map(seen);
    let branches =
        [("heads/a", 3), ("heads/a b", 3), ("heads/same", 2), ("heads/trunk", 4), ("tags/v1", 5)];
    let mut refs = Vec::from_iter(
        branches.into_iter().chain([("pull/1/head", 6), ("pull/2/head", 7)]).map(at),
    );
    set_forks_as_admin(&mut world, true);
    let first = compare(&world.get(key("shop")), &considered, Some("refs/heads/trunk"), &refs);
    let names = Vec::from_iter(first.moved.iter().map(|moved| moved.git_ref.as_str()));
    assert_eq!(names, ["refs/heads/trunk", "refs/heads/gone", "refs/heads/a"]);
    world.ok(first.record.unwrap());

    refs.extend([("pull/3/head", 3), ("pull/4/head", 8), ("pull/4/merge", 9)].map(at));
    let pull_request = Some(PullRequest { number: 1, is_open: true, is_of_fork: true });
    world.ok(TriggerAction::Deliver { pipelines: vec![name("shop"), name("gone")], pull_request });
    let second = compare(&world.get(key("shop")), &considered, Some("refs/heads/trunk"), &refs);
    assert_eq!(second.record, None);
    world.request(1);
    let load = PipelineLoad { open: 20, ..world.get(key("shop")) };
    let waiting = second.moved.iter().filter(|moved| waits(moved, Some(&load)));
    assert_eq!(
        Vec::from_iter(waiting.map(|moved| moved.git_ref.as_str())),
        ["refs/pull/1/head", "refs/pull/4/head"]
    );

    world.ok(TriggerAction::Set { pipeline: name("shop"), settings: TriggerSettings::default() });
    assert_eq!(compare(&world.get(key("shop")), &considered, None, &refs).moved.len(), 3);
}
