//! Tests editing, renaming, undeploying, draining and removing resources.

mod cleanup;

use std::collections::BTreeMap;
use swell_records::remedy::Remedy;

use swell_pipeline_file::PipelineFile;
use swell_records::{
    build::{Build, BuildAction, BuildByCommit, Cause, Resources},
    change::Change,
    command::*,
    fleet::{
        Environment, EnvironmentAction, EnvironmentEdit, FleetAction, PolicyLimits, PortLeases,
        Target, TargetInfo, observation::Progress,
    },
    lifecycle::{Blocker, Consequence, InstanceChange},
    pipeline::{
        ConsideredRef, GitLogin, Pipeline, PipelineAction, PipelineEdit, Retention, SkipReason,
        Source, SourceAccessEdit,
    },
    rejection::{Rejection, RuleError},
    release::{ArtifactUse, Release},
    repository::{Bundle, Ref, RefUpdate, Repository, RepositoryAction},
    rollout::{Deployment, Purpose, RolloutAction},
    tables::{MemoryTables, Table, key},
};
use swell_values::{
    ids::ReleaseId,
    principal::Principal,
    subject::Subject,
    testing::name,
    units::{ByteSize, Millis},
};

use crate::{
    apply::{dry_run, effects},
    artifact::release::retention::expired_artifacts,
    control_plane::lifecycle::{Leftovers, cleanup::CLEANED_AT_ONCE_MAX, consequences},
    network::routing::derive::route_table,
    testing::{FILE, World, artifact, commit, info},
};

fn undeploy() -> EnvironmentAction {
    EnvironmentAction::Undeploy { name: name("production"), pipeline: name("shop"), why: None }
}

fn create(pipeline: &str, source: Source) -> PipelineAction {
    let file = "swell.toml".into();
    let retention = Retention::default();
    PipelineAction::Create {
        name: name(pipeline),
        source,
        file,
        concurrency: 1,
        supersede: true,
        retention,
        team: None,
    }
}

fn remote() -> Source {
    Source::Remote("https://git.example/other".into())
}

fn deploy(release: &str, environment: &str) -> RolloutAction {
    let environment = name(environment);
    let release = name(release);
    RolloutAction::Create {
        environment,
        release,
        purpose: Purpose::Deploy,
        why: None,
        if_plan: None,
        force: false,
        options: Default::default(),
    }
}

fn gold() -> BTreeMap<String, String> {
    [("tier".into(), "gold".into())].into()
}

pub(super) fn select(selector: BTreeMap<String, String>) -> EnvironmentAction {
    let edit = EnvironmentEdit {
        allow_outage: true,
        selector: Some(selector),
        ..EnvironmentEdit::default()
    };
    EnvironmentAction::Edit { name: name("production"), edit }
}

fn of_web(stops: u64, starts: u64, still_serving: u64) -> Consequence {
    Consequence::Instances(Box::new(InstanceChange {
        deployment: name("shop/production"),
        service: name("web"),
        stops,
        starts,
        empty_starts: 0,
        still_serving,
        is_handed_over: false,
        placed: still_serving + starts,
        wanted: still_serving + starts,
        shortfall: None,
    }))
}

/// Applies an action after its dry run, and returns the consequences that were predicted for it.
fn change(world: &mut World, action: impl Into<Action>) -> Vec<Consequence> {
    let action = action.into();
    dry_run(&world.tables, action.clone(), Principal::system("test"), None).unwrap();
    let mut announced = effects(&world.tables, &action, &Principal::system("test")).unwrap();
    announced.extend(consequences(&world.tables, &action).unwrap());
    world.ok(action);
    announced
}

fn blockers(world: &mut World, action: impl Into<Action>) -> Vec<Blocker> {
    let Err(Rejection::InUse { blockers, .. }) = world.try_apply(action) else {
        panic!("nothing blocks it")
    };
    blockers
}

/// A fleet of two targets that was rolled back from `shop@2` to `shop@1`.
fn rolled_back() -> (World, PipelineFile) {
    let (mut world, file) = World::with_fleet(2, FILE);
    let first = world.deployed(1, &file);
    world.deployed(2, &file);
    let back = world.start(&first, Purpose::Rollback).unwrap();
    world.complete(back);
    (world, file)
}

#[test]
fn dry_run_gives_the_reason_for_which_its_action_would_be_refused() {
    let (world, _) = World::with_fleet(1, FILE);
    let refused = |tables: &MemoryTables, action: EnvironmentAction, if_revision| {
        let result = dry_run(tables, action.into(), Principal::system("test"), if_revision);
        let Err(RuleError::Rejected(rejection)) = result else { panic!("it is not refused") };
        rejection.code()
    };
    assert_eq!(refused(&world.tables, undeploy(), None), "not_deployed");
    assert_eq!(refused(&world.tables, select(gold()), Some(1)), "revision_changed");
    assert_eq!(
        refused(&MemoryTables::new(), select(gold()), None),
        "not_found",
        "before the first event"
    );
}

#[test]
fn undeploy_takes_routes_assignments_and_ports_and_says_who_has_not_stopped() {
    let (mut world, file) = World::with_fleet(3, FILE);
    assert_eq!(world.refused(undeploy()), "not_deployed");
    let release = world.release(1, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    assert_eq!(blockers(&mut world, undeploy()), [Blocker::Rollout(id)]);
    assert_eq!(blockers(&mut world, select(gold())), [Blocker::Rollout(id)]);
    world.complete(id);
    world.ok(EnvironmentAction::Freeze { name: name("production"), why: "holiday".into() });
    assert_eq!((world.refused(undeploy()), world.refused(select(gold()))), ("frozen", "frozen"));
    world.ok(EnvironmentAction::Unfreeze { name: name("production") });

    assert_eq!(
        change(&mut world, undeploy()),
        [Consequence::Stops {
            environment: name("production"),
            pipeline: name("shop"),
            targets: 3
        }]
    );
    assert_eq!(
        (world.assigned(0), route_table(&world.tables, world.index).unwrap().services().len()),
        (None, 0)
    );
    assert_eq!(
        world.tables.records::<PortLeases>().count() + world.tables.records::<Deployment>().count(),
        0
    );
    world.report(0, None, Progress::Stopped, false);
    world.connect(1, &[0, 1].into());
    let left = Leftovers::of(&world.tables, &Subject::Pipeline(name("shop"))).unwrap();
    assert_eq!((left.stopping, left.unreachable), ([1].into(), [2].into()));
}

#[test]
fn quarantine_outlasts_undeploy_and_renames() {
    let (mut world, _) = rolled_back();
    let rename = EnvironmentAction::Rename { name: name("production"), to: name("live") };
    let deployed = Blocker::Deployment { environment: name("production"), pipeline: name("shop") };
    assert_eq!(blockers(&mut world, rename.clone()), [deployed]);
    assert_eq!(
        world.try_apply(rename.clone()).unwrap_err().remedies(),
        [Remedy::Undeploy(name("shop/production"))]
    );

    world.ok(undeploy());
    assert_eq!(world.refused(deploy("shop@2", "production")), "quarantined");
    let named =
        Consequence::NamedInFile { environment: name("production"), pipeline: name("shop") };
    assert_eq!(change(&mut world, rename), [named]);
    assert_eq!(world.get::<Environment>(key("live")).revision, world.index);

    world.ok(PipelineAction::Rename { name: name("shop"), to: name("store") });
    assert_eq!(world.refused(deploy("store@2", "live")), "quarantined");
    assert_eq!(world.refused(deploy("store@1", "production")), "not_found");
    world.ok(deploy("store@1", "live"));
}

#[test]
fn selector_moves_deployments_and_may_share_targets() {
    let (mut world, file) = World::with_fleet(3, FILE);
    world.ok(FleetAction::Join { info: TargetInfo { labels: gold(), ..info(0) } });
    assert_eq!(change(&mut world, select(gold())), []);
    let release = world.deployed(1, &file);
    assert_eq!(change(&mut world, select(BTreeMap::new())), [of_web(0, 2, 1)]);
    assert_eq!(world.assigned(2), Some(release));
    assert!(world.tables.records::<PortLeases>().all(|leases| leases.pair(2).is_some()));
    assert_eq!(change(&mut world, select(gold())), [of_web(2, 0, 1)]);
    assert_eq!(world.assigned(2), None);

    let selector = BTreeMap::from([("tier".into(), "tin".into())]);
    world.ok(FleetAction::Join { info: TargetInfo { labels: selector.clone(), ..info(1) } });
    let swapped = change(&mut world.clone(), select(selector.clone()));
    assert_eq!(swapped, [of_web(1, 1, 0)]);
    assert!(swapped[0].is_destructive() && !of_web(0, 2, 1).is_destructive());
    world.ok(EnvironmentAction::Create {
        name: name("staging"),
        selector,
        policy: PolicyLimits::default(),
    });
    let Subject::Rollout(id) = world.ok(deploy("shop@1", "staging")).outcome.subject else {
        panic!("not a rollout")
    };
    world.begin(id);
    world.ok(RolloutAction::AssignTargets {
        rollout: id,
        targets: [1].into(),
        left_out: Default::default(),
    });
    world.ok(select(BTreeMap::new()));
    world.ok(undeploy());
    let leases = world.tables.records::<PortLeases>().next().unwrap();
    assert_eq!(
        [0, 1].map(|target| leases.pair(target).is_some()),
        [false, true],
        "staging keeps its ports"
    );
}

#[test]
fn cordoned_target_keeps_its_release_only_while_the_selector_has_it() {
    let (mut world, file) = World::with_fleet(3, FILE);
    for number in 0..2 {
        world.ok(FleetAction::Join { info: TargetInfo { labels: gold(), ..info(number) } });
    }
    let first = world.deployed(1, &file);
    for target in ["web-1", "web-2"] {
        world.ok(FleetAction::Cordon { name: name(target), why: "disk".into() });
    }
    let second = world.deployed(2, &file);
    world.ok(select(gold()));
    world.ok(select(BTreeMap::new()));
    assert_eq!((world.assigned(1), world.assigned(2)), (Some(first), Some(second)));
}

#[test]
fn edit_of_a_policy_leaves_the_rest_and_waits_for_no_rollout() {
    let (mut world, file) = World::with_fleet(1, FILE);
    let release = world.release(1, &file);
    world.start(&release, Purpose::Deploy).unwrap();
    let mut edited = |min_bake: Option<u64>, wave: Option<&str>| {
        let min_bake = min_bake.map(Millis);
        let max_first_wave = wave.map(|wave| wave.parse().unwrap());
        let edit = EnvironmentEdit { min_bake, max_first_wave, ..EnvironmentEdit::default() };
        world.ok(EnvironmentAction::Edit { name: name("production"), edit });
        world.get::<Environment>(key("production")).policy
    };

    edited(Some(5000), None);
    assert_eq!(
        edited(None, Some("1")),
        PolicyLimits {
            min_bake: Some(Millis(5000)),
            max_first_wave: "1".parse().ok(),
            pause_inconclusive: false,
            ..PolicyLimits::default()
        }
    );
    assert_eq!(edited(Some(0), Some("100%")), PolicyLimits::default());
    assert_eq!(world.get::<Environment>(key("production")).revision, world.index);
}

#[test]
fn drained_target_runs_nothing_until_it_is_uncordoned() {
    let (mut world, file) = World::with_fleet(2, FILE);
    world.deployed(1, &file);
    assert_eq!(
        change(
            &mut world,
            FleetAction::Drain { name: name("web-1"), why: None, allow_outage: false }
        ),
        [of_web(1, 0, 1)]
    );

    assert_eq!(world.get::<Target>(key(1_u32)).revision, world.index);
    let stopping = |world: &World| {
        Leftovers::of(&world.tables, &Subject::Target(name("web-1"))).unwrap().stopping
    };
    assert_eq!(stopping(&world), [1].into());

    world.report(1, None, Progress::Stopping, false);
    assert_eq!(stopping(&world), [1].into(), "its instances still drain");
    world.report(1, None, Progress::Stopped, false);
    assert!(stopping(&world).is_empty());

    world.ok(FleetAction::Join { info: TargetInfo { labels: gold(), ..info(1) } });
    world.ok(select(BTreeMap::new()));
    let second = world.deployed(2, &file);
    assert_eq!((world.assigned(1), world.members()), (None, [0].into()));
    world.ok(FleetAction::Uncordon { name: name("web-1") });
    assert_eq!(world.assigned(1), Some(second));
}

#[test]
fn renamed_target_keeps_its_number_and_what_it_runs() {
    let (mut world, file) = World::with_fleet(2, FILE);
    let release = world.deployed(1, &file);
    let rename = |to: &str| FleetAction::Rename { name: name("web-1"), to: name(to) };
    assert_eq!(world.refused(rename("db-1")), "agent_connected");

    world.connect(1, &[0].into());
    assert_eq!(world.refused(rename("web-0")), "exists");
    world.ok(rename("db-1"));
    assert_eq!(
        world.refused(FleetAction::Join { info: info(1) }),
        "address_in_use",
        "its agent with the old name"
    );

    world.ok(FleetAction::Join { info: TargetInfo { name: name("db-1"), ..info(1) } });
    assert_eq!((world.assigned(1), world.tables.records::<Target>().count()), (Some(release), 2));
    world.ok(FleetAction::Cordon { name: name("db-1"), why: String::new() });
    assert_eq!(
        change(&mut world, FleetAction::Remove { name: name("db-1") }),
        [Consequence::Abandoned(name("shop/production"))]
    );
}

#[test]
fn edit_of_a_pipeline_is_checked_as_its_creation_and_waits_for_builds() {
    let (mut world, _) = World::with_fleet(0, FILE);
    let edit = |edit| PipelineAction::Edit { name: name("shop"), edit };
    let source = |source| edit(PipelineEdit { source: Some(source), ..PipelineEdit::default() });
    assert_eq!(world.refused(source(Source::Hosted(name("none")))), "not_found");

    let hostile = Source::Remote("--upload-pack=x".into());
    assert_eq!(world.refused(source(hostile.clone())), world.refused(create("other", hostile)));
    assert_eq!(
        world.refused(edit(PipelineEdit { file: Some("../x".into()), ..PipelineEdit::default() })),
        "invalid"
    );

    let build = world.request(1);
    assert_eq!(blockers(&mut world, source(remote())), [Blocker::Builds(name("shop"))]);
    let other_file =
        edit(PipelineEdit { file: Some("other.toml".into()), ..PipelineEdit::default() });
    assert_eq!(blockers(&mut world, other_file), [Blocker::Builds(name("shop"))]);

    let access = Box::new(SourceAccessEdit {
        submodule_repositories: Some([name("lib")].into()),
        ..SourceAccessEdit::default()
    });
    world.ok(edit(PipelineEdit {
        concurrency: Some(2),
        supersede: Some(false),
        access,
        ..PipelineEdit::default()
    }));

    let mut busy = world.clone();
    for build in [build, busy.request(2)] {
        busy.ok(BuildAction::Assign { build, runner: name("r1") });
    }

    let concurrency =
        |most| edit(PipelineEdit { concurrency: Some(most), ..PipelineEdit::default() });
    assert_eq!(blockers(&mut busy, concurrency(1)), [Blocker::Builds(name("shop"))]);
    busy.ok(concurrency(2));
    world.ok(BuildAction::Cancel { build, why: None });
    world.ok(source(remote()));

    let pipeline: Pipeline = world.get(key("shop"));
    assert_eq!((pipeline.source, pipeline.concurrency, pipeline.supersede), (remote(), 2, false));
    assert_eq!(
        Vec::from_iter(pipeline.access.submodule_repositories.iter().map(|name| name.as_str())),
        ["lib"]
    );
}

#[test]
fn edit_that_changes_only_a_login_or_its_host_key_is_stored() {
    let (mut world, _) = World::with_fleet(0, FILE);
    for host_key in ["ssh-ed25519 AAAAold", "ssh-ed25519 AAAAnew"] {
        let login = GitLogin {
            address: "git@h:team".into(),
            secret: name("key"),
            user: None,
            host_keys: vec![host_key.into()],
        };
        let access = Box::new(SourceAccessEdit {
            login: Some(login.clone()),
            ..SourceAccessEdit::default()
        });
        world.ok(PipelineAction::Edit {
            name: name("shop"),
            edit: PipelineEdit { access, ..PipelineEdit::default() },
        });
        assert_eq!(world.get::<Pipeline>(key("shop")).access.logins, [login]);
    }
}

#[test]
fn event_of_a_login_with_a_token_names_its_address_and_secret_and_no_host_keys() {
    let (mut world, _) = World::with_fleet(0, FILE);
    let login = GitLogin {
        address: "https://git.example/team".into(),
        secret: name("token"),
        user: None,
        host_keys: Vec::new(),
    };
    let access = Box::new(SourceAccessEdit { login: Some(login), ..SourceAccessEdit::default() });
    world.ok(PipelineAction::Edit {
        name: name("shop"),
        edit: PipelineEdit { access, ..PipelineEdit::default() },
    });
    assert_eq!(
        world.story().last().unwrap(),
        "pipeline/shop pipeline.edited https://git.example/team with token"
    );
}

#[test]
fn changes_of_a_pipeline_announce_new_builds_lost_history_and_data_that_stays() {
    let (mut world, file) = World::with_fleet(0, FILE);
    world.ok(RepositoryAction::Create {
        name: name("code"),
        default_branch: "main".into(),
        team: None,
    });
    let edit =
        PipelineEdit { source: Some(Source::Hosted(name("code"))), ..PipelineEdit::default() };
    let mut moved = world.clone();
    let host = PipelineAction::Edit { name: name("shop"), edit };
    assert_eq!(change(&mut moved, host.clone()), [Consequence::BranchesBuilt(name("shop"))]);
    assert_eq!(change(&mut moved, host), [], "it has that source already");

    let rename = PipelineAction::Rename { name: name("shop"), to: name("store") };
    world.release(1, &file);
    assert_eq!(change(&mut world.clone(), rename.clone()), []);
    world.release(
        2,
        &PipelineFile::parse(&FILE.replace("[deploy", "data = [\"state\"]\n[deploy")).unwrap(),
    );
    assert_eq!(change(&mut world.clone(), rename), [Consequence::DataStays(name("shop"))]);
    let announced = change(&mut world, PipelineAction::Remove { name: name("shop") });
    assert_eq!(
        announced,
        [Consequence::HistoryDeleted(name("shop")), Consequence::DataStays(name("shop"))]
    );
}
