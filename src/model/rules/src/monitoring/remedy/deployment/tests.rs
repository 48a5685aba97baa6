//! Follows the remedies from each kind of trouble until the deployment is healthy.

use swell_records::{
    data::{DataAction, Method, Volume},
    failing_requests::{FailingRequests, RequestFault},
    fleet::{EnvironmentAction, FleetAction},
    protection::{Protection, ProtectionAction},
    remedy::{DataRemedy, Remedy, Step},
    restore::{RestoreAction, Sighting},
    rollout::{Purpose, RolloutAction, RolloutState, Verdict, WaitReason},
    tables::{Record, key},
};
use swell_values::{
    check::{Check, Removal},
    ids::ReleaseId,
    principal::Role,
    testing::name,
};

use super::site::{Site, shop};
use crate::{
    monitoring::condition::find_in_state,
    rollout::way_back::way_back,
    testing::{World, info},
    workload::{assignment::desired, data::testing::stored},
};

const APP: &str = "service.web.command = ['web']\n";
const WITH_DATA: &str = "service.web = { command = ['web'], data = ['uploads'] }\n";
const MIGRATING: &str = "service.web.command = ['web']\ntask.migrate.command = ['migrate']\n\
    deploy.production.before = 'migrate'\n";
const DB: &str = "accessory.db = { command = ['db'], ports.sql = 5432, data = ['rows'] }\n";

fn with_database(targets: u32) -> Site {
    Site::running(targets, &format!("{MIGRATING}{DB}"))
}

fn home_of_database(site: &Site) -> u32 {
    site.disks.first().unwrap().0
}

fn refusal_of_deploy(site: &mut Site, release: &str) -> &'static str {
    site.world.start(&name(release), Purpose::Deploy).unwrap_err().code()
}

#[test]
fn healthy_deployment_and_running_rollout_need_nothing() {
    let mut site = with_database(2);
    assert_eq!(site.remedies(), []);
    site.request();
    assert_eq!(site.remedies(), []);
}

#[test]
fn new_machine_with_copies_of_the_data_starts_the_accessory_first() {
    let mut site = with_database(1);
    site.restore_with_empty_targets(&[0].into(), true);
    assert_eq!(site.follow_remedies(), ["ApplyAccessory", "Deploy"]);
}

#[test]
fn restored_data_is_refused_without_the_check() {
    let mut site = with_database(1);
    site.restore_with_empty_targets(&[0].into(), true);
    let _removal = Removal::of(Some(Check::RestoredDataFound));
    assert_eq!(site.world.refused(World::applying("db", |_| ())), "data_unlocated");
}

#[test]
fn deploy_that_would_wait_for_a_stopped_accessory_is_refused_with_its_remedy() {
    let mut site = with_database(1);
    site.restore_with_empty_targets(&[0].into(), true);
    let refusal = site.world.start(&name("shop@1"), Purpose::Deploy).unwrap_err();
    assert_eq!(refusal.code(), "accessory_stopped");
    // The refusal names the release, which the status can leave to the default.
    let apply = |release| Remedy::ApplyAccessory {
        accessory: name("shop+db/production"),
        release,
        force: false,
        consent: Default::default(),
    };
    assert_eq!(refusal.remedies()[0], apply(Some(name("shop@1"))));
    assert_eq!(site.remedies()[0], apply(None));
}

#[test]
fn conditions_have_the_remedies_of_their_deployment() {
    let mut site = with_database(1);
    site.restore_with_empty_targets(&[0].into(), true);
    let conditions = find_in_state(&site.world.tables, site.world.now).unwrap();
    let of_shop = conditions.iter().find(|found| found.pipeline == Some(name("shop")));
    assert_eq!(of_shop.unwrap().remedies, site.remedies());
}

#[test]
fn new_machine_with_copies_starts_a_service_on_its_own_data() {
    let mut site = Site::running(1, WITH_DATA);
    site.restore_with_empty_targets(&[0].into(), true);
    assert_eq!(site.follow_remedies(), ["Deploy"]);
}

#[test]
fn new_machine_without_the_data_starts_only_once_a_person_has_decided() {
    for (has_spares, decision) in [(true, "MoveCopied"), (false, "MoveEmpty")] {
        let mut site = with_database(1);
        site.restore_with_empty_targets(&[0].into(), true);
        site.disks.clear();
        site.has_spares = has_spares;
        assert_eq!(
            site.follow_remedies(),
            ["ApplyAccessory", decision, "ApplyAccessory", "Deploy"]
        );

        let mut site = Site::running(1, WITH_DATA);
        site.restore_with_empty_targets(&[0].into(), true);
        site.disks.clear();
        site.has_spares = has_spares;
        assert_eq!(site.follow_remedies(), ["Deploy", decision, "Deploy"]);
    }
}

#[test]
fn old_machine_that_runs_nothing_may_have_an_outdated_copy() {
    let mut site = with_database(1);
    site.restore_with_empty_targets(&[0].into(), false);
    assert_eq!(site.world.refused(World::applying("db", |_| ())), "data_unlocated");
    assert_eq!(site.follow_remedies(), ["MoveCopied", "ApplyAccessory", "Deploy"]);
}

#[test]
fn restore_whose_only_target_is_gone_leads_to_another_one() {
    let mut site = with_database(1);
    site.restore_with_empty_targets(&Default::default(), true);
    site.lose(0);
    site.has_spares = false;
    assert_eq!(site.follow_remedies(), ["RemoveTarget", "AddTarget", "MoveEmpty"]);
}

#[test]
fn machine_that_only_gateways_remember_is_removed_if_it_is_gone() {
    let mut site = Site::running(1, APP);
    site.restore_with_empty_targets(&[0].into(), true);
    let sighting = Sighting { targets: [name("web-7")].into(), newest_release: 1 };
    let survey =
        RestoreAction::SurveyGateway { sightings: [(shop(), sighting)].into(), finished: None };
    site.world.ok(survey.clone());
    assert_eq!(site.remedies()[0], Step::JoinAgain(name("web-7")).into());

    site.world.ok(FleetAction::Remove { name: name("web-7") });
    site.world.ok(survey);
    assert_eq!(site.follow_remedies(), ["Deploy"]);
    assert_eq!(site.world.refused(FleetAction::Join { info: info(7) }), "target_removed");
    assert_eq!(site.world.refused(FleetAction::Remove { name: name("web-8") }), "not_found");
}

#[test]
fn refusal_for_unlocated_data_names_the_target_that_has_not_reported() {
    let mut site = with_database(2);
    site.restore_with_empty_targets(&[0].into(), true);
    let apply = World::applying("db", |request| {
        request.release = Some(name("shop@1"));
        request.consent.allows_older = true;
    });
    let remedies = site.propose(apply.into()).unwrap_err().remedies();
    assert_eq!(remedies[0], Step::StartAgent(name("web-1")).into());
    assert_eq!(remedies[1], Remedy::RemoveTarget(name("web-1")));
}

#[test]
fn restored_database_on_a_cordoned_target_is_uncordoned_before_it_is_applied() {
    let mut site = with_database(2);
    let home = info(home_of_database(&site)).name;
    site.restore_with_empty_targets(&[0, 1].into(), true);
    site.world.ok(FleetAction::Cordon { name: home, why: "repairs".into() });
    assert_eq!(site.follow_remedies(), ["Uncordon", "ApplyAccessory", "Deploy"]);
}

#[test]
fn data_of_a_removed_target_that_the_backup_did_not_know_is_not_replaced_unasked() {
    let later = Site::running(2, WITH_DATA).world;
    let desired = desired(&later.tables, &later.get(key(0_u32)), 0).unwrap();
    let mut site = Site::new(2, WITH_DATA);
    site.push();
    site.restore_with_empty_targets(&[1].into(), true);
    let inventory = desired.inventory(|_| None);
    site.world.ok(RestoreAction::SurveyTarget { target: 0, inventory });
    site.world.ok(FleetAction::DeclareLost { targets: [0].into() });
    site.world.ok(FleetAction::Remove { name: info(0).name });
    assert_eq!(refusal_of_deploy(&mut site, "shop@1"), "data_unlocated");
}

#[test]
fn restored_release_that_fails_is_not_advised_again() {
    let mut site = Site::running(1, APP);
    site.restore_with_empty_targets(&[0].into(), true);
    site.broken.insert(name("shop@1"));
    assert_eq!(site.follow_remedies(), ["Deploy", "PushFix"]);
}

#[test]
fn deploy_behind_a_paused_one_has_the_remedy_of_the_pause() {
    let mut site = Site::running(2, APP);
    let rollout = site.request();
    site.world.ok(RolloutAction::Pause { rollout, why: None });
    let waiting = site.request();

    let waiting = site.world.rollout(waiting);
    let wait = WaitReason::Blocked(waiting.blocked.clone().unwrap());
    let remedies = super::for_wait(&site.world.tables, &waiting, &wait).unwrap();
    assert_eq!(remedies[0], Remedy::Resume(rollout));
    assert_eq!(site.follow_remedies(), ["Resume"]);
}

#[test]
fn frozen_and_unapproved_deploy_goes_on() {
    let mut site = Site::running(2, APP);
    let protection = Protection { approvals: 1, ..Protection::default() };
    let environment = name("production");
    site.world.ok(ProtectionAction::Protect { environment, protection, why: None });
    site.world.ok(EnvironmentAction::Freeze { name: name("production"), why: "sale".into() });
    site.request();

    let mut taken = site.follow_remedies();
    taken.sort();
    assert_eq!(taken, ["Approve", "Unfreeze"]);
}

#[test]
fn hold_needs_a_person_once_it_keeps_a_release_back() {
    let mut site = Site::running(2, APP);
    let rollout = site.request();
    site.world.ok(RolloutAction::Abort { rollout, why: None });
    assert_eq!(site.remedies(), []);

    site.push();
    assert_eq!(site.follow_remedies(), ["LiftHold"]);
}

#[test]
fn migration_with_an_unknown_outcome_is_resolved() {
    let mut site = with_database(2);
    site.loses_migrations = true;
    site.request();
    assert_eq!(site.follow_remedies(), ["ResolveTask"]);
}

#[test]
fn failed_first_deploy_needs_a_fix() {
    let mut site = Site::new(2, APP);
    site.broken.insert(name("shop@1"));
    site.deploy();
    assert_eq!(site.follow_remedies(), ["PushFix"]);
}

#[test]
fn accessory_that_fails_its_first_start_needs_a_fix() {
    let mut site = Site::new(2, &format!("{APP}{DB}"));
    site.broken.insert(name("shop+db@2"));
    site.deploy();
    assert_eq!(site.follow_remedies(), ["PushFix"]);
}

#[test]
fn undeployed_accessory_is_applied() {
    let mut site = with_database(2);
    let pipeline = name("shop+db");
    site.world.ok(EnvironmentAction::Undeploy { name: name("production"), pipeline, why: None });
    assert_eq!(site.follow_remedies(), ["ApplyAccessory"]);
}

#[test]
fn deploy_that_waits_for_a_drained_database_has_the_remedy_of_that_target() {
    let mut site = with_database(2);
    let target = info(home_of_database(&site)).name;
    site.world.ok(FleetAction::Drain { name: target.clone(), why: None, allow_outage: true });
    site.settle();
    site.deploy();

    let remedies = super::for_deployment(&site.world.tables, &site.world.deployment()).unwrap();
    assert_eq!(remedies, [Remedy::Uncordon(target)]);
    assert_eq!(site.follow_remedies(), ["Uncordon"]);
}

#[test]
fn lost_target_of_the_database_returns_or_is_replaced() {
    for (has_spares, expected) in
        [(true, &["StartAgent"][..]), (false, &["RemoveTarget", "MoveEmpty"])]
    {
        let mut site = with_database(2);
        site.has_spares = has_spares;
        site.lose(home_of_database(&site));
        assert_eq!(site.follow_remedies(), expected);
    }
}

#[test]
fn lost_data_is_put_back_or_given_up() {
    for (has_spares, expected) in [(true, "MoveCopied"), (false, "MoveEmpty")] {
        let mut site = with_database(2);
        site.disks.clear();
        site.has_spares = has_spares;
        assert_eq!(site.follow_remedies(), [expected]);
    }
}

#[test]
fn instance_without_its_data_gets_its_own_snapshot_and_not_that_of_a_removed_target() {
    for emptied in [1, 2] {
        let mut site = Site::running(3, WITH_DATA);
        for volume in Volume::of(&site.world.tables, &shop()).unwrap() {
            let job = volume.job.as_ref().unwrap().number;
            let report = stored(Method::Frozen);
            let action = DataAction::Report { volume: volume.volume_key(), job, report };
            site.world.by(Role::Agent, volume.home.name.as_str(), action).unwrap();
        }
        site.lose(0);
        site.world.ok(FleetAction::Remove { name: info(0).name });
        site.world.ok(FleetAction::Admit { name: info(0).name });
        site.world.ok(FleetAction::Join { info: info(0) });
        site.world.connect(1, &[1, 2, 3].into());
        site.disks.insert((3, shop()));
        site.disks.remove(&(emptied, shop()));
        site.settle();

        let Remedy::Data(DataRemedy::Restore { volume, .. }) = site.remedies().remove(0) else {
            panic!("{:?}", site.remedies());
        };
        assert_eq!(volume.from, Some(info(emptied).name));
    }
}

#[test]
fn deployment_without_a_target_gets_one() {
    let mut site = Site::running(1, APP);
    site.world.ok(FleetAction::Drain { name: info(0).name, why: None, allow_outage: true });
    assert_eq!(site.follow_remedies(), ["Uncordon"]);

    site.has_spares = false;
    site.lose(0);
    assert_eq!(site.follow_remedies(), ["RemoveTarget", "AddTarget"]);
}

#[test]
fn cordoned_target_that_keeps_a_broken_release_is_uncordoned() {
    let mut site = Site::running(2, APP);
    site.world.ok(FleetAction::Cordon { name: info(0).name, why: "debugging".into() });
    site.deploy();
    site.broken.insert(name("shop@1"));
    assert_eq!(site.follow_remedies(), ["Uncordon"]);
}

#[test]
fn releases_that_break_are_left_one_by_one_until_only_a_fix_helps() {
    let mut site = Site::running(2, APP);
    site.deploy();
    site.deploy();
    site.broken.insert(name("shop@3"));
    assert_eq!(site.follow_remedies(), ["RollBack"]);

    site.broken.extend([name("shop@1"), name("shop@2")]);
    assert_eq!(site.follow_remedies(), ["RollBack", "PushFix"]);
}

/// Three deploys, and a person's rollback from `shop@3`, which worked, to `shop@2`.
fn rolled_back(is_goal_broken: bool) -> Site {
    let mut site = Site::running(2, APP);
    site.deploy();
    site.deploy();
    if is_goal_broken {
        site.broken.insert(name("shop@2"));
    }
    site.world.start(&name("shop@2"), Purpose::Rollback).unwrap();
    site.settle();
    site
}

/// The instances of `shop@2` pass their probes, and fail every request, as with an old password.
fn fail_requests(site: &mut Site) {
    let fault = RequestFault::Release { number: 2, is_other_sound: false };
    site.world.ok(EnvironmentAction::RecordFailingRequests {
        name: name("production"),
        pipeline: name("shop"),
        failing: Some(FailingRequests { requests: 152, errors: 152, fault, ..Default::default() }),
    });
}

#[test]
fn rollback_that_breaks_the_site_is_undone_with_one_command() {
    let mut site = rolled_back(false);
    fail_requests(&mut site);
    let working: ReleaseId = name("shop@3");
    let deployment = site.world.deployment();
    assert!(deployment.uses().needed.contains(&working), "its artifact may be deleted");
    assert_eq!(way_back(&site.world.tables, &deployment).unwrap(), Some(working.clone()));
    assert_eq!(site.remedies(), [Remedy::RollBack { deployment: shop(), to: Some(working) }]);

    assert_eq!(site.follow_remedies(), ["RollBack"]);
    assert_eq!(site.world.deployment().stable, Some(name("shop@3")));
}

#[test]
fn rollback_that_fails_is_undone_with_one_command() {
    let mut site = rolled_back(true);
    assert_eq!(site.world.deployment().history[0].end, RolloutState::Failed);
    assert_eq!(site.follow_remedies(), ["Deploy"]);
    assert_eq!(site.world.assigned(0), Some(name("shop@3")));
}

#[test]
fn rollback_that_fails_without_a_fault_of_its_release_is_tried_again() {
    let mut site = Site::running(2, APP);
    site.deploy();
    let rollback = site.world.start(&name("shop@1"), Purpose::Rollback).unwrap();
    site.world.change_wave(rollback);
    site.world.judge(rollback, Verdict::Fail).unwrap();

    assert_eq!(site.follow_remedies(), ["RollBack"]);
    assert_eq!(site.world.deployment().stable, Some(name("shop@1")));
}

#[test]
fn rollback_that_reached_no_target_is_repeated_and_keeps_the_quarantine() {
    let mut site = Site::running(1, APP);
    site.deploy();
    site.lose(0);
    for _ in 0..2 {
        let rollback = site.world.start(&name("shop@1"), Purpose::Rollback).unwrap();
        site.settle();
        assert!(site.world.rollout(rollback).has_reached_none());
    }
    site.world.connect(1, &site.world.members());
    site.settle();

    assert_eq!(site.world.deployment().left_working(), None);
    assert_eq!(refusal_of_deploy(&mut site, "shop@2"), "quarantined");
    let repeat = Remedy::RollBack { deployment: shop(), to: Some(name("shop@1")) };
    assert_eq!(site.remedies(), [repeat]);
    assert_eq!(site.follow_remedies(), ["RollBack"]);
}

#[test]
fn irreversible_release_that_crashes_under_traffic_needs_a_fix() {
    let mut site = Site::running(2, &format!("{APP}deploy.production.irreversible = true\n"));
    site.deploy();
    site.broken.insert(name("shop@2"));
    site.settle();
    let fault = RequestFault::NoInstance;
    site.world.ok(EnvironmentAction::RecordFailingRequests {
        name: name("production"),
        pipeline: name("shop"),
        failing: Some(FailingRequests { requests: 152, errors: 152, fault, ..Default::default() }),
    });
    assert_eq!(site.remedies()[0], Remedy::from(Step::PushFix));
}

#[test]
fn quarantine_holds_while_the_present_release_works() {
    let mut site = rolled_back(false);
    assert_eq!(refusal_of_deploy(&mut site, "shop@3"), "quarantined");

    fail_requests(&mut site);
    let removal = Removal::of(Some(Check::WayBack));
    assert_eq!(refusal_of_deploy(&mut site, "shop@3"), "quarantined");
    drop(removal);
    site.world.start(&name("shop@3"), Purpose::Deploy).unwrap();
}

#[test]
fn quarantine_gives_way_to_a_copy_of_the_release_that_worked() {
    let mut site = rolled_back(false);
    let build = site.world.request(9);
    let copy = site.world.built(build, 3, &site.file);
    assert_eq!(refusal_of_deploy(&mut site, &copy.to_string()), "quarantined");

    fail_requests(&mut site);
    site.world.start(&copy, Purpose::Deploy).unwrap();
}

#[test]
fn quarantine_of_a_release_that_never_worked_holds_in_an_outage() {
    let mut site = rolled_back(false);
    let rollout = site.request();
    site.world.change_wave(rollout);
    site.world.judge(rollout, Verdict::Fail).unwrap();
    site.settle();

    fail_requests(&mut site);
    assert_eq!(refusal_of_deploy(&mut site, "shop@4"), "quarantined");
}
