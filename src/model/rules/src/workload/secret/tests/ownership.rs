//! Tests of secrets that belong to a pipeline, beside shared ones of the same name.

use super::*;

fn set_own(environment: Option<&str>, scope: Scope) -> SecretAction {
    let mut action = set(environment, scope);
    if let SecretAction::Set { id, .. } = &mut action {
        id.pipeline = Some(name("shop"));
    }
    action
}

/// The id of the secret that a target of `release` gets.
fn source(world: &World, release: &ReleaseId) -> String {
    let granted = for_target(&world.tables, &agent_grant("web-1"), &name("production"), release);
    granted.unwrap().unwrap()[0].id.to_string()
}

#[test]
fn own_secret_replaces_a_shared_one_only_through_a_rollout() {
    let (mut world, file) = fleet();
    world.ok(set(None, shop()));
    let first = world.deployed(1, &file);
    world.ok(set_own(None, shop()));
    assert_eq!(source(&world, &first), "db");
    let own = existing(&world.tables, &name("shop/db")).unwrap();
    assert!(usages(&world.tables, &own).unwrap()[0].is_outdated);

    world.ok(rotate());
    let second = deploy_next(&mut world);
    assert_eq!(source(&world, &second), "shop/db");

    let mut without_shared = world.clone();
    without_shared.ok(SecretAction::Remove { id: name("db"), environment: None, force: false });
    for (mut world, expected) in [(world, "db"), (without_shared, "shop/db")] {
        world.start(&first, Rollback).unwrap();
        assert_eq!(source(&world, &first), expected);
    }
}

#[test]
fn shared_value_for_an_environment_wins_only_if_it_is_shared_with_the_pipeline() {
    for (pipeline, expected) in [("shop", "db"), ("blog", "shop/db")] {
        let (mut world, file) = fleet();
        world.ok(set(Some("production"), Scope { pipelines: [name(pipeline)].into(), ..shop() }));
        world.ok(set_own(None, shop()));
        let release = world.deployed(1, &file);
        assert_eq!(source(&world, &release), expected);
    }
}

#[test]
fn own_secret_serves_nobody_else_follows_a_rename_and_ends_with_its_pipeline() {
    let (mut world, _) = fleet();
    let is_given = |world: &World, pipeline: &str| {
        let purpose = Purpose::Webhook { pipeline: name(pipeline) };
        for_server(&world.tables, &name("db"), &purpose)
            .is_ok_and(|one| one.content(&world.tables).is_ok())
    };
    let foreign = Scope { pipelines: [name("blog")].into(), ..shop() };
    assert!(world.try_apply(set_own(None, foreign)).is_err());
    world.ok(set_own(None, Scope { webhooks: true, ..shop() }));
    assert!(for_server(&world.tables, &name("db"), &Purpose::Administration).is_err());

    world.ok(PipelineAction::Rename { name: name("shop"), to: name("store") });
    assert_eq!(["shop", "store"].map(|pipeline| is_given(&world, pipeline)), [false, true]);
    world.ok(PipelineAction::Remove { name: name("store") });
    assert!(world.tables.scan::<Secret>(&Scan::all(), 1).unwrap().is_empty());
    assert!(world.tables.scan::<SealedValue>(&Scan::all(), 1).unwrap().is_empty());
}
