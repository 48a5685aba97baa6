//! Uploads, copies of releases, shared targets, and changes that weaken a protection.

use std::collections::BTreeSet;

use swell_records::{
    notification::Topic,
    person::{Claims, IdentityProvider, PersonAction},
    rollout::default_goal,
};
use swell_values::{digest::Digest, units::Amount};

use super::*;
use crate::authorization::weakening::losses;

fn names(text: &str) -> BTreeSet<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

fn share(other: &str, is_allowed: bool) -> EnvironmentAction {
    let shares_with = [(name(other), is_allowed)].into();
    let edit = EnvironmentEdit { shares_with, why: Some("reason".into()), ..Default::default() };
    EnvironmentAction::Edit { name: name("production"), edit }
}

fn relabel(target: &str, label: &str, value: &str) -> FleetAction {
    let labels = [(label.to_owned(), Some(value.to_owned()))].into();
    FleetAction::Relabel { name: name(target), labels, allow_outage: true }
}

#[test]
fn named_uploader_vouches_for_a_branch_but_not_for_later_settings() {
    let (mut world, file) = world(Protection { uploaders: names("ada"), ..approval() });
    world.ok(BuildAction::ImportArtifact {
        pipeline: name("shop"),
        commit: commit(1),
        git_ref: "refs/heads/main".into(),
        artifact: artifact(1),
        file: Box::new(file.clone()),
        skips_auto: false,
    });
    let id = created(&mut world, create(&name("shop@1"), Purpose::Deploy, false));
    approve(&mut world, "bob", id).unwrap();
    assert_eq!(world.drive(id), "deployed");
    assert_eq!(world.refused(reconfigure(&name("shop@1"), &file)), "branch_not_allowed");
}

#[test]
fn environment_can_require_private_networks() {
    let (mut world, mut file) = world(Protection { private_networks: true, ..approval() });
    let on_host = world.release(1, &file);
    assert_eq!(world.refused(create(&on_host, Purpose::Deploy, true)), "host_network");

    for service in file.service.values_mut() {
        service.network = swell_pipeline_file::ServiceNetwork::Private;
    }
    let private = world.release(2, &file);
    world.ok(create(&private, Purpose::Deploy, false));
}

#[test]
fn copies_neither_hide_the_good_release_nor_escape_a_quarantine() {
    let (mut world, file) = World::with_fleet(1, crate::testing::FILE);
    let [good, bad] = [1, 2].map(|commit| world.deployed(commit, &file));
    let copy = |world: &mut World, commit| {
        let build = world.request(commit);
        world.built(build, 2, &file)
    };
    let goal = |world: &World| default_goal(&world.tables, &world.deployment()).unwrap().unwrap();
    for commit in 3..60 {
        let release = copy(&mut world, commit);
        let id = world.start(&release, Purpose::Deploy).unwrap();
        assert_eq!(goal(&world), good);
        world.complete(id);
        assert_eq!(goal(&world), good);
    }

    assert_eq!(world.refused(create(&bad, Purpose::Rollback, false)), "same_content");
    let back = world.start(&good, Purpose::Rollback).unwrap();
    world.complete(back);
    for release in [bad, copy(&mut world, 60)] {
        assert_eq!(world.refused(create(&release, Purpose::Deploy, false)), "quarantined");
    }
}

#[test]
fn no_command_shares_a_target_without_a_permission() {
    let (mut world, _) = world(approval());
    let label = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    let selector = [label("gpu", "yes")].into();
    world.ok(EnvironmentAction::Create { name: name("lab"), selector, policy: Default::default() });

    let all = EnvironmentEdit { selector: Some(Default::default()), ..Default::default() };
    let labels = [label("gpu", "yes"), label("stage", "production")].into();
    let ways: [Action; 4] = [
        relabel("web-1", "gpu", "yes").into(),
        FleetAction::Join { info: TargetInfo { labels, ..info(2) } }.into(),
        EnvironmentAction::Edit { name: name("lab"), edit: all.clone() }.into(),
        EnvironmentAction::Edit { name: name("production"), edit: all }.into(),
    ];
    for way in ways.clone() {
        assert_eq!(world.refused(way), "shared_targets");
    }

    world.ok(share("lab", true));
    for way in ways.into_iter().take(3) {
        world.ok(way);
    }
    world.ok(EnvironmentAction::Rename { name: name("lab"), to: name("tests") });
    assert_eq!(world.refused(share("tests", false)), "shared_targets");
    let protect =
        ProtectionAction::Protect { environment: name("tests"), protection: approval(), why: None };
    assert_eq!(world.refused(protect), "shared_targets");
}

#[test]
fn target_enters_production_only_once_the_commands_of_staging_have_ended() {
    let (mut world, file) = world(approval());
    staged(&mut world, 1, &file);
    world.ok(TaskAction::Request {
        environment: name("staging"),
        pipeline: name("shop"),
        task: None,
        command: vec!["sh".into()],
        service: None,
        timeout: None,
        target: None,
        input: Default::default(),
    });
    let refusal = world.try_apply(relabel("web-0", "stage", "production")).unwrap_err();
    assert!(refusal.to_string().starts_with("task j1 of staging"), "{refusal}");
}

#[test]
fn each_weaker_setting_is_a_loss_and_no_stricter_one() {
    let promotion = Some(Promotion { from: name("staging"), healthy_for: Millis(5) });
    let strict = PolicyLimits {
        min_bake: Some(Millis(5)),
        max_first_wave: Some(Amount::Count(2)),
        pause_inconclusive: true,
        forbid_recording: true,
        protection: Protection { promotion, approvers: names("bob"), ..approval() },
        ..Default::default()
    };
    let check = |setting: &str, weaken: fn(&mut PolicyLimits)| {
        let mut weak = strict.clone();
        weaken(&mut weak);
        let lost = Vec::from_iter(losses(&strict, &weak).into_iter().map(|loss| loss.setting));
        assert_eq!(lost, [setting]);
        assert!(losses(&weak, &strict).is_empty(), "{setting}");
    };

    check("branches", |it| it.protection.branches = names("main*"));
    check("branches", |it| it.protection.branches = names("refs/heads/main topic"));
    check("branches", |it| it.protection.branches.clear());
    check("promotion", |it| it.protection.promotion = None);
    check("approvals", |it| it.protection.approvals = 0);
    check("approvers", |it| it.protection.approvers = names("bob eve"));
    check("approvers", |it| it.protection.approvers.clear());
    check("uploaders", |it| it.protection.uploaders = names("eve"));
    check("operators", |it| it.protection.operators = names("eve"));
    check("min_bake", |it| it.min_bake = None);
    check("max_first_wave", |it| it.max_first_wave = Some(Amount::Count(3)));
    check("inconclusive", |it| it.pause_inconclusive = false);
    check("recording", |it| it.forbid_recording = false);
}

#[test]
fn removal_of_a_protected_environment_needs_a_reason_and_notifies() {
    let (mut world, _) = world(approval());
    let remove =
        |why: &str| EnvironmentAction::Remove { name: name("production"), why: Some(why.into()) };
    assert_eq!(world.refused(remove(" ")), "weakens_protection");
    let event = world.ok(remove("moved")).events.pop().unwrap();
    assert_eq!(Topic::of(&event), [Topic::Protection]);
    assert_eq!(event.why.as_deref(), Some("moved"));
}

#[test]
fn token_from_before_single_sign_on_is_not_a_second_person() {
    let (mut world, file) = world(approval());
    let issuer = "https://id.example";
    let provider = Box::new(IdentityProvider::new(issuer, "swell"));
    world.ok(PersonAction::SetProvider { provider: Some(provider) });
    for address in ["ada@example.com", "bob@example.com"] {
        let claims = Box::new(Claims {
            issuer: issuer.into(),
            subject: address.into(),
            name: address.into(),
            is_name_verified: Some(true),
            groups: BTreeSet::new(),
        });
        let token = Digest::of(address.as_bytes());
        world.ok(PersonAction::SignIn { claims, refresh_token: None, token });
    }

    // Ada pushes with her old token, so her own approval must not be enough.
    let (_, id) = staged(&mut world, 1, &file);
    approve(&mut world, "ada@example.com", id).unwrap();
    assert_eq!(approve(&mut world, "ada-laptop", id), Err("not_approver"));
    approve(&mut world, "bob@example.com", id).unwrap();
    assert_eq!(world.drive(id), "deployed");
}
