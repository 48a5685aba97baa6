//! Tests that an application gets the passwords that its accessories have, and that a rollback can
//! keep other secrets.

use swell_pipeline_file::PipelineFile;
use swell_records::{
    fleet::{
        EnvironmentAction, FleetAction, Target,
        observation::{AssignedBy, Progress},
    },
    release::{Release, release_key},
    rollout::{DeployOptions, OpenRollout, Purpose, RolloutAction, SplitPhase},
    secret::{Content, NewVersion, ReleaseSecrets, SecretAction, VersionId},
    tables::key,
};
use swell_values::{
    ids::{ReleaseId, RolloutId},
    testing::name,
    units::Millis,
};

use crate::{
    testing::{FILE, World, agent_grant},
    workload::{
        assignment::desired,
        secret::{
            access::for_target,
            contents::comparison,
            versions::{SecretNote, notes},
        },
    },
};

const SECRETS: &str = "[service.web]\nsecrets = { KEY = 'key', PW = 'password', URL = 'url' }";
const DATABASE: &str = "[accessory.db]\ncommand = ['v1']\nports.sql = 5432\ndata = ['rows']\n\
    backup = false\nsecrets.PASSWORD = 'password'\n";

fn file(accessory: &str) -> PipelineFile {
    PipelineFile::parse(&format!("{}\n{accessory}", FILE.replace("[service.web]", SECRETS)))
        .unwrap()
}

fn version(secret: &str, number: u32) -> VersionId {
    VersionId { secret: name(&format!("shop/{secret}")), number }
}

fn set(world: &mut World, secret: &str) {
    world.now = world.now.plus(Millis(1));
    let new = Some(NewVersion { content: Content::Sealed(vec![1]), is_text: true });
    let id = version(secret, 0).secret;
    world.ok(SecretAction::Set { id, environment: None, version: new, scope: None, why: None });
}

/// Plays the server, which finds that each version of the URL has the password of that number.
fn compare(world: &mut World) {
    let versions = comparison(&world.tables, &name("shop")).unwrap().versions;
    let urls = versions.iter().filter(|it| it.id.name.as_str() == "url");
    let found = urls.map(|url| (url.version_id(), version("password", url.version.number)));
    world.ok(SecretAction::RecordContents { pipeline: name("shop"), found: found.collect() });
}

fn set_password_and_url(world: &mut World) {
    set(world, "password");
    set(world, "url");
    compare(world);
}

/// Lets the leader and healthy agents work until only people could go on.
fn settle(world: &mut World) {
    for _ in 0..6 {
        for id in OpenRollout::all(&world.tables).unwrap() {
            if world.drive(id) == "checks" {
                world.complete(id);
            }
        }
        (0..2).for_each(|target| world.report_all(target, Progress::Healthy));
        for action in world.due_actions() {
            world.ok(action);
        }
    }
}

fn request(world: &mut World, commit: u8, accessory: &str) -> RolloutId {
    let release = world.release(commit, &file(accessory));
    world.start(&release, Purpose::Deploy).unwrap()
}

fn deploy(world: &mut World, commit: u8, accessory: &str) {
    let id = request(world, commit, accessory);
    settle(world);
    assert_eq!(world.drive(id), "deployed");
}

/// Two targets that run `shop@2` with `accessory`. `shop@1` is warm.
fn running(accessory: &str) -> World {
    let mut world = World::with_fleet(2, FILE).0;
    ["key", "password", "url"].into_iter().for_each(|secret| set(&mut world, secret));
    deploy(&mut world, 1, accessory);
    deploy(&mut world, 2, accessory);
    world
}

/// Applies the accessory, and stops when it is deployed.
fn apply(world: &mut World) {
    world.ok(World::applying("db", |_| ()));
    let id = world.accessory("db").next.unwrap();
    assert_eq!(world.drive(id), "deployed");
}

fn roll_back(to: &ReleaseId, keeps_secrets: bool) -> RolloutAction {
    RolloutAction::Create {
        environment: name("production"),
        release: to.clone(),
        purpose: Purpose::Rollback,
        why: None,
        if_plan: None,
        force: false,
        options: DeployOptions { keeps_secrets, ..DeployOptions::default() },
    }
}

fn adopt(version: u32) -> EnvironmentAction {
    EnvironmentAction::AdoptPassword {
        name: name("production"),
        pipeline: name("shop+db"),
        secret: name("password"),
        version,
        why: None,
    }
}

/// The versions of `key`, `password` and `url` that a target gets for the stable release.
fn given(world: &World) -> Vec<u32> {
    let stable = world.deployment().stable.unwrap();
    let granted = for_target(&world.tables, &agent_grant("web-1"), &name("production"), &stable);
    granted.unwrap().unwrap().iter().map(|one| one.version.number).collect()
}

fn restarted(world: &World) -> Option<u64> {
    world.deployment().restart.map(|restart| restart.restarted)
}

fn notes_for_first(world: &World, keeps_secrets: bool) -> Vec<SecretNote> {
    let release: Release = world.get(release_key(&name("shop@1")));
    notes(&world.tables, &release, &world.deployment(), keeps_secrets).unwrap()
}

fn repin(world: &mut World, release: &ReleaseId, VersionId { secret, number }: VersionId) {
    let mut record = ReleaseSecrets::load(&world.tables, release).unwrap();
    record.pins.get_mut(&name("production")).unwrap().insert(secret, number);
    world.put(&record);
}

#[test]
fn new_password_reaches_the_application_only_with_its_accessory() {
    let mut world = running(DATABASE);
    set_password_and_url(&mut world);
    for secret in ["password", "url"] {
        let environment = name("production");
        let pipeline = name("shop");
        let secret = name(secret);
        world.ok(EnvironmentAction::RotateSecret {
            name: environment,
            pipeline,
            secret,
            why: None,
        });
    }
    assert_eq!(world.deployment().next, None);
    deploy(&mut world, 3, DATABASE);
    assert_eq!(given(&world), [1, 1, 1]);

    apply(&mut world);
    assert_eq!(given(&world), [1, 2, 2]);
    settle(&mut world);
    assert_eq!(restarted(&world), Some(2));
    assert!(world.deployment().outdated.is_empty());
}

#[test]
fn rollback_keeps_the_password_and_its_url_and_says_what_goes_back() {
    let mut world = running(DATABASE);
    set(&mut world, "key");
    deploy(&mut world, 3, DATABASE);
    set_password_and_url(&mut world);
    apply(&mut world);
    assert_eq!(world.deployment().split, None, "the warm instances hold the old password");
    settle(&mut world);

    let goes_back = SecretNote::GoesBack { name: name("key"), from: 2, to: 1 };
    assert_eq!(notes_for_first(&world, false), [goes_back]);
    world.ok(roll_back(&name("shop@1"), false));
    settle(&mut world);
    assert_eq!(world.deployment().stable, Some(name("shop@1")));
    assert_eq!(given(&world), [1, 2, 2]);
}

#[test]
fn rollback_that_keeps_secrets_gives_no_user_to_warm_instances() {
    let mut world = running(DATABASE);
    set(&mut world, "key");
    deploy(&mut world, 3, DATABASE);
    assert_eq!(notes_for_first(&world, true), []);

    let mut usual = world.clone();
    usual.ok(roll_back(&name("shop@2"), false));
    assert!(usual.deployment().split.is_some());

    world.ok(roll_back(&name("shop@2"), true));
    assert_eq!(world.deployment().split, None);
    settle(&mut world);
    assert_eq!(world.deployment().stable, Some(name("shop@2")));
    assert_eq!(given(&world), [2, 1, 1]);
}

#[test]
fn url_that_is_set_late_restarts_the_application_again() {
    let mut world = running(DATABASE);
    set(&mut world, "password");
    compare(&mut world);
    apply(&mut world);
    settle(&mut world);
    let lacks = SecretNote::LacksPassword { name: name("url"), accessory: name("shop+db") };
    assert_eq!(notes_for_first(&world, false), [lacks]);

    let first = world.deployment().restart.unwrap().number;
    set(&mut world, "url");
    compare(&mut world);
    settle(&mut world);
    assert_eq!(given(&world), [1, 2, 2]);
    assert_ne!(world.deployment().restart.unwrap().number, first);
}

#[test]
fn rollback_of_an_accessory_takes_its_password_back_only_if_it_has_no_data() {
    let cache = DATABASE.replace("data = ['rows']\nbackup = false\n", "");
    for (accessory, expected) in [(DATABASE, [1, 2, 2]), (&cache, [1, 1, 1])] {
        let mut world = running(accessory);
        let first = world.accessory("db").stable.unwrap();
        set_password_and_url(&mut world);
        deploy(&mut world, 3, &accessory.replace("v1", "v2"));
        apply(&mut world);
        settle(&mut world);
        deploy(&mut world, 4, &accessory.replace("v1", "v2"));

        world.ok(roll_back(&first, false));
        settle(&mut world);
        assert_eq!(world.accessory("db").stable, Some(first));
        assert_eq!(given(&world), expected);
    }
}

#[test]
fn application_gets_the_versions_that_a_restore_gives_its_accessory() {
    let mut world = running(DATABASE);
    set_password_and_url(&mut world);
    apply(&mut world);
    settle(&mut world);
    deploy(&mut world, 3, DATABASE);

    let database = world.accessory("db").stable.unwrap();
    repin(&mut world, &database, version("password", 1));
    assert_eq!(given(&world), [1, 1, 1]);
}

#[test]
fn application_that_is_ahead_of_its_accessory_is_not_taken_back() {
    let mut world = running(DATABASE);
    set(&mut world, "password");
    set(&mut world, "url");
    repin(&mut world, &name("shop@2"), version("url", 2));
    compare(&mut world);
    assert_eq!(given(&world), [1, 2, 2]);

    world.ok(roll_back(&name("shop@1"), false));
    settle(&mut world);
    assert_eq!(given(&world), [1, 2, 2]);
}

#[test]
fn release_without_the_accessory_gets_the_current_version() {
    let mut world = running(DATABASE);
    set_password_and_url(&mut world);
    deploy(&mut world, 3, "");
    assert_eq!(given(&world), [1, 2, 2]);

    deploy(&mut world, 4, DATABASE);
    assert_eq!(given(&world), [1, 1, 1]);
}

#[test]
fn version_is_revoked_only_after_the_accessory_has_left_it() {
    let mut world = running(DATABASE);
    set_password_and_url(&mut world);
    let revoke = |secret| SecretAction::Revoke { id: name(secret), version: 1, why: None };
    assert_eq!(world.refused(revoke("shop/password")), "in_use");

    apply(&mut world);
    world.ok(revoke("shop/password"));
    world.ok(revoke("shop/url"));
    set_password_and_url(&mut world);
    assert_eq!(given(&world), [1, 2, 2]);
}

#[test]
fn adopted_password_restarts_the_application_and_not_the_database() {
    let mut world = running(DATABASE);
    let before = world.accessory("db");
    set_password_and_url(&mut world);
    set_password_and_url(&mut world);
    assert_eq!(world.refused(adopt(2)), "invalid");

    world.ok(adopt(3));
    settle(&mut world);
    assert_eq!(given(&world), [1, 3, 3]);
    assert_eq!(restarted(&world), Some(2));
    assert_eq!(world.accessory("db"), before);
    assert_eq!(world.refused(World::applying("db", |_| ())), "accessory_unchanged");

    world.ok(adopt(3));
    assert_eq!(world.deployment().open_restart(), None);
}

#[test]
fn restart_comes_before_a_waiting_deploy_and_reaches_cordoned_targets() {
    let mut world = running(DATABASE);
    set_password_and_url(&mut world);
    let home = world.accessory("db").placement.data.values().next().unwrap().order[0];
    let other: Target = world.get(key(1 - home));
    world.ok(FleetAction::Cordon { name: other.info.name, why: "disk".into() });
    world.ok(World::applying("db", |_| ()));
    let applying = world.accessory("db").next.unwrap();
    world.begin(applying);
    let waiting = request(&mut world, 3, DATABASE);
    world.drive(applying);
    assert_eq!(world.drive(waiting), "restart");

    settle(&mut world);
    assert_eq!(restarted(&world), Some(2));
}

#[test]
fn password_that_changes_during_a_rollout_leaves_nothing_warm_and_restarts_afterward() {
    let mut world = running(DATABASE);
    set_password_and_url(&mut world);
    let id = request(&mut world, 3, DATABASE);
    world.begin(id);
    assert_eq!(world.refused(World::applying("db", |_| ())), "held");

    world.ok(adopt(2));
    let phase = world.deployment().split.unwrap().phase;
    assert!(matches!(phase, SplitPhase::Trial(_)));
    world.complete(id);
    assert_eq!(world.deployment().split, None);

    for _ in 0..2 {
        for action in world.due_actions() {
            world.ok(action);
        }
    }
    let is_restarting = |target: u32| {
        let steps = desired(&world.tables, &world.get(key(target)), 0).unwrap().assigned_by;
        matches!(steps.get(&name("shop/production")), Some(AssignedBy::Restart(_)))
    };
    assert!((0..2).any(is_restarting));
}
