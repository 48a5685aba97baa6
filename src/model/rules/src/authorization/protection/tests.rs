//! Tests which releases and people a protected environment admits.

mod safeguards;

use swell_pipeline_file::PipelineFile;
use swell_records::{
    build::BuildAction,
    command::Action,
    flag::{FlagAction, FlagEdit},
    fleet::{
        EnvironmentAction, EnvironmentEdit, FleetAction, PolicyLimits, TargetInfo,
        observation::Progress,
    },
    pipeline::{PipelineAction, PipelineEdit},
    protection::{FreezeWindow, Period, Promotion, Protection, ProtectionAction},
    rollout::{Deployment, Purpose, RolloutAction, RolloutState, deployment_key},
    task::TaskAction,
};
use swell_values::{
    ids::{ReleaseId, RolloutId},
    principal::{Principal, Role},
    subject::Subject,
    testing::name,
    units::Millis,
};

use crate::testing::{World, artifact, commit, info, request};

const FILE: &str = "service.app.command = ['app']\ndeploy.staging.auto = ['main']\ndeploy.production.follows = 'staging'\n";

/// Target 0 is staging, and target 1 production. Ada, a developer, pushes to `main`.
fn world(protection: Protection) -> (World, PipelineFile) {
    let (mut world, file) = World::with_fleet(0, FILE);
    let stage = |value: &str| [("stage".to_owned(), value.to_owned())].into();
    world.ok(EnvironmentAction::Create {
        name: name("staging"),
        selector: stage("staging"),
        policy: PolicyLimits::default(),
    });
    world.ok(EnvironmentAction::Edit {
        name: name("production"),
        edit: EnvironmentEdit { selector: Some(stage("production")), ..Default::default() },
    });
    for (number, value) in [(0, "staging"), (1, "production")] {
        world.ok(FleetAction::Join { info: TargetInfo { labels: stage(value), ..info(number) } });
    }

    world.connect(1, &[0, 1].into());
    world.ok(ProtectionAction::Protect { environment: name("production"), protection, why: None });
    (world, file)
}

fn approval() -> Protection {
    Protection { branches: ["main".to_owned()].into(), approvals: 1, ..Protection::default() }
}

fn there(world: &World, environment: &str) -> Deployment {
    world.get(deployment_key(&name(environment), &name("shop")))
}

/// Pushes a commit and takes it through staging. Returns its release and the rollout that follows
/// in production.
fn staged(world: &mut World, commit: u8, file: &PipelineFile) -> (ReleaseId, RolloutId) {
    let release = world.release(commit, file);
    assert_eq!(world.drive(there(world, "staging").open_rollouts().next().unwrap()), "deployed");
    (release, there(world, "production").next.unwrap())
}

fn approve(world: &mut World, who: &str, rollout: RolloutId) -> Result<(), &'static str> {
    world
        .by(Role::Developer, who, ProtectionAction::Approve { rollout, why: None })
        .map(drop)
        .map_err(|refusal| refusal.code())
}

fn live(world: &mut World, commit: u8, file: &PipelineFile) -> ReleaseId {
    let (release, id) = staged(world, commit, file);
    approve(world, "bob", id).ok();
    assert_eq!(world.drive(id), "deployed");
    release
}

fn create(release: &ReleaseId, purpose: Purpose, force: bool) -> RolloutAction {
    let why = Some("reason".to_owned());
    RolloutAction::Create {
        environment: name("production"),
        release: release.clone(),
        purpose,
        why,
        if_plan: None,
        force,
        options: Default::default(),
    }
}

fn created(world: &mut World, action: impl Into<Action>) -> RolloutId {
    let Subject::Rollout(id) = world.ok(action).outcome.subject else { panic!("not a rollout") };
    id
}

fn reconfigure(release: &ReleaseId, file: &PipelineFile) -> RolloutAction {
    let file = file
        .clone()
        .with_variables(
            &name("production"),
            [("LD_PRELOAD".to_owned(), Some("evil".to_owned()))].into(),
        )
        .unwrap();
    RolloutAction::Reconfigure {
        environment: name("production"),
        release: release.clone(),
        file: Box::new(file),
        why: None,
        options: Default::default(),
    }
}

#[test]
fn approval_needs_another_person_and_belongs_to_one_rollout() {
    let (mut world, file) = world(approval());
    let (_, first) = staged(&mut world, 1, &file);
    assert_eq!(
        (world.drive(first), approve(&mut world, "ada", first)),
        ("approval", Err("own_release"))
    );
    assert_eq!(
        world
            .by(
                Role::Admin,
                "root",
                RolloutAction::Promote { rollout: first, force: true, why: Some("now".into()) }
            )
            .unwrap_err()
            .code(),
        "not_approved"
    );
    assert_eq!(world.refused(world.plan(first)), "plan_outdated");
    approve(&mut world, "bob", first).unwrap();

    let (_, second) = staged(&mut world, 2, &file);
    assert_eq!((world.drive(first), world.drive(second)), ("canceled", "approval"));
    approve(&mut world, "bob", second).unwrap();
    assert_eq!(world.drive(second), "deployed");
}

#[test]
fn two_named_people_approve_where_the_pusher_is_not_known() {
    let (mut world, file) =
        world(Protection { approvers: ["bob", "cy"].map(String::from).into(), ..approval() });
    let mut push = world.command(request(1));
    push.principal = Principal::system("trigger");

    let Subject::Build(build) = world.propose(push).unwrap().outcome.subject else {
        panic!("not a build")
    };
    world.built(build, 1, &file);
    world.drive(there(&world, "staging").open_rollouts().next().unwrap());

    let id = there(&world, "production").next.unwrap();
    let answers = ["dan", "bob", "bob"].map(|who| approve(&mut world, who, id));
    assert_eq!(
        (answers, world.drive(id)),
        ([Err("not_approver"), Ok(()), Err("illegal_transition")], "approval")
    );
    approve(&mut world, "cy", id).unwrap();
    assert_eq!(world.drive(id), "deployed");
}

#[test]
fn developer_gets_nothing_past_the_policy() {
    let (mut world, file) = world(approval());
    let (never_ran, _) = staged(&mut world, 1, &file);
    let stable = live(&mut world, 2, &file);
    let back = create(&never_ran, Purpose::Rollback, false);
    assert_eq!(world.refused(back.clone()), "not_operator");
    assert_eq!(world.by(Role::Admin, "root", back).unwrap_err().code(), "never_ran");
    assert_eq!(world.refused(reconfigure(&stable, &file)), "branch_not_allowed");

    let pipeline = name("shop");
    let environment = name("production");
    let own = PipelineFile::parse("service.app.command = ['app']\ndeploy.production.auto = ['*']")
        .unwrap();
    let commit = commit(3);
    let git_ref = "refs/heads/main".to_owned();
    let artifact = artifact(3);
    world.ok(BuildAction::ImportArtifact {
        pipeline: name("shop"),
        commit,
        git_ref,
        artifact,
        file: Box::new(own),
        skips_auto: false,
    });
    assert_eq!(there(&world, "production").open_rollouts().count(), 0);
    assert_eq!(
        world.refused(create(&"shop@3".parse().unwrap(), Purpose::Deploy, true)),
        "upload_not_allowed"
    );

    let (task, service, timeout, target, input) = Default::default();
    let edit = FlagEdit::Set {
        shares: Default::default(),
        users: Default::default(),
        unlisted: Default::default(),
    };
    let for_operators: [Action; 3] = [
        TaskAction::Request {
            environment,
            pipeline,
            task,
            command: vec!["sh".into()],
            service,
            timeout,
            target,
            input,
        }
        .into(),
        FlagAction {
            environment: name("production"),
            pipeline: name("shop"),
            name: name("new"),
            edit,
            why: None,
        }
        .into(),
        EnvironmentAction::Undeploy { name: name("production"), pipeline: name("shop"), why: None }
            .into(),
    ];
    let source = PipelineAction::Edit {
        name: name("shop"),
        edit: PipelineEdit { file: Some("own.toml".into()), ..Default::default() },
    };
    assert_eq!(world.by(Role::Developer, "ada", source).unwrap_err().code(), "forbidden");
    for action in for_operators.iter().cloned() {
        assert_eq!(world.refused(action), "not_operator");
    }
    world.ok(ProtectionAction::Protect {
        environment: name("production"),
        protection: Protection { operators: ["ada".to_owned()].into(), ..approval() },
        why: Some("she is on call".into()),
    });
    for_operators.into_iter().take(2).for_each(|action| drop(world.ok(action)));
}

#[test]
fn new_settings_need_a_new_approval_and_the_same_ones_none() {
    let (mut world, file) = world(Protection { approvals: 1, ..Protection::default() });
    let stable = live(&mut world, 1, &file);
    let changed = created(&mut world, reconfigure(&stable, &file));
    assert_eq!(
        (world.drive(changed), approve(&mut world, "ada", changed)),
        ("approval", Err("own_release"))
    );
    let same = created(&mut world, create(&stable, Purpose::Deploy, false));
    assert_eq!(world.drive(same), "deployed");
}

#[test]
fn promotion_waits_for_its_time_and_refuses_what_did_not_last() {
    let promotion = Some(Promotion { from: name("staging"), healthy_for: Millis::from_secs(600) });
    let (mut world, file) = world(Protection {
        promotion,
        operators: ["ada".to_owned()].into(),
        ..Protection::default()
    });
    let (brief, id) = staged(&mut world, 1, &file);
    assert_eq!(world.drive(id), "promotion");

    let (lasting, id) = staged(&mut world, 2, &file);
    assert_eq!(world.refused(create(&brief, Purpose::Deploy, true)), "not_promoted");
    world.now.0 += 600_000;
    world.report_on(&name("shop/staging"), 0, Some(&lasting), Progress::Failed, false);
    assert_eq!(world.drive(id), "promotion");

    world.report_on(&name("shop/staging"), 0, Some(&lasting), Progress::Healthy, true);
    assert_eq!(world.drive(id), "deployed");
    assert_eq!(world.refused(reconfigure(&lasting, &file)), "not_promoted");
}

#[test]
fn promotion_does_not_wait_for_a_time_from_a_clock_that_had_jumped_ahead() {
    let promotion = Some(Promotion { from: name("staging"), healthy_for: Millis::from_secs(600) });
    let operators = ["ada".to_owned()].into();
    let (mut world, file) = world(Protection { promotion, operators, ..Protection::default() });
    let (release, id) = staged(&mut world, 1, &file);
    assert_eq!(world.drive(id), "promotion");

    let mut staging = Deployment::load(&world.tables, &name("shop/staging")).unwrap();
    staging.history[0].at = world.now.plus(Millis::from_secs(365 * 86_400));
    world.put(&staging);
    assert_eq!(world.refused(create(&release, Purpose::Deploy, false)), "not_promoted");
}

#[test]
fn pipeline_of_a_developer_does_not_enter_by_its_own_main_branch() {
    let (mut world, file) = world(Protection { approvals: 0, ..approval() });
    let release = world.release(1, &file);
    assert_eq!(world.refused(create(&release, Purpose::Deploy, false)), "not_operator");
    world.by(Role::Admin, "root", create(&release, Purpose::Deploy, false)).unwrap();
}

#[test]
fn release_that_failed_in_staging_needs_force() {
    let (mut world, file) = world(Protection::default());
    live(&mut world, 1, &file);
    let bad = world.release(2, &file);
    world.drive_with(there(&world, "staging").open_rollouts().next().unwrap(), |_| false);
    assert_eq!(world.refused(create(&bad, Purpose::Deploy, false)), "quarantined_elsewhere");
    assert_eq!(there(&world, "staging").hold, None, "a canary that fails by itself holds nothing");
    let forced = created(&mut world, create(&bad, Purpose::Deploy, true));
    assert_eq!(world.drive(forced), "deployed");
}

#[test]
fn window_blocks_deploys_until_the_leader_ends_it_but_no_rollback_and_no_override() {
    let (mut world, file) = world(approval());
    let [first, _] = [1, 2].map(|commit| live(&mut world, commit, &file));
    let period = Period { from: world.now, until: world.now.plus(Millis::from_secs(600)) };
    let (from, until, time_zone) = Default::default();
    let window =
        FreezeWindow { name: "weekend".into(), from, until, time_zone, period, is_open: false };
    world.ok(ProtectionAction::AddWindow { environment: name("production"), window, why: None });
    let back = created(&mut world, create(&first, Purpose::Rollback, false));
    assert_eq!(world.drive(back), "deployed");
    let lift =
        ProtectionAction::LiftHold { environment: name("production"), pipeline: name("shop") };
    world.by(Role::Admin, "root", lift).unwrap();

    let (_, urgent) = staged(&mut world, 3, &file);
    world
        .by(
            Role::Admin,
            "root",
            ProtectionAction::OverrideFreeze { rollout: urgent, why: "outage".into() },
        )
        .unwrap();
    assert_eq!(world.drive(urgent), "approval");
    approve(&mut world, "bob", urgent).unwrap();
    assert_eq!(world.drive(urgent), "deployed");

    let (_, id) = staged(&mut world, 4, &file);
    approve(&mut world, "bob", id).unwrap();
    let advance = ProtectionAction::AdvanceWindow {
        environment: name("production"),
        name: "weekend".into(),
        period,
        next: None,
    };
    world.ok(advance.clone());
    assert_eq!(world.drive(id), "freeze-window");
    world.now.0 += 600_000;
    world.ok(advance);
    assert_eq!(world.drive(id), "deployed");
}

#[test]
fn rollback_holds_automatic_deploys_until_one_by_hand() {
    let (mut world, file) =
        World::with_fleet(2, "service.app.command = ['app']\ndeploy.production.auto = ['main']");
    let pushed = |world: &mut World, commit| {
        let release = world.release(commit, &file);
        (release, world.deployment().open_rollouts().next().map(|id| world.drive(id)))
    };
    let [(good, _), _] = [1, 2].map(|commit| pushed(&mut world, commit));
    let running = world.request(3);
    let back = created(&mut world, create(&good, Purpose::Rollback, false));
    world.drive(back);

    let late = world.built(running, 3, &file);
    assert_eq!((world.deployment().open_rollouts().count(), world.assigned(0)), (0, Some(good)));
    let mut by_hand = create(&late, Purpose::Deploy, false);
    if let RolloutAction::Create { options, .. } = &mut by_hand {
        options.lifts_hold = true;
    }
    let by_hand = created(&mut world, by_hand);
    assert_eq!((world.drive(by_hand), pushed(&mut world, 4).1), ("deployed", Some("deployed")));
}

/// Two targets in each of `ap`, `eu` and `us-east`, which are entered in the order `us-east`, `eu`,
/// `ap`.
fn regions() -> (World, ReleaseId, RolloutId) {
    let (mut world, file) = World::with_fleet(
        0,
        "service.app.command = ['app']\ndeploy.production.order = ['us-*', 'eu']",
    );
    for number in 0..6 {
        world.ok(FleetAction::Join {
            info: TargetInfo {
                region: ["ap", "eu", "us-east"][number as usize / 2].into(),
                ..info(number)
            },
        });
    }

    world.connect(1, &(0..6).collect());
    let stable = world.deployed(1, &file);
    let new = world.release(2, &file);
    let id = world.start(&new, Purpose::Deploy).unwrap();
    (world, stable, id)
}

#[test]
fn release_that_fails_in_the_second_region_never_reaches_the_third() {
    let (mut world, stable, id) = regions();
    world.drive_with(id, |target| target / 2 != 1);
    let rollout = world.rollout(id);
    assert_eq!(
        (rollout.state, rollout.sets.changed.iter().map(|target| target / 2).collect()),
        (RolloutState::RolledBack, vec![1, 2, 2])
    );
    assert!((0..6).all(|target| world.assigned(target).as_ref() == Some(&stable)));
}

#[test]
fn unhealthy_region_is_entered_only_by_force() {
    let (mut world, stable, id) = regions();
    world.report(2, Some(&stable), Progress::Failed, false);
    assert_eq!((world.drive(id), world.rollout(id).counts.changed), ("region-unhealthy", 2));
    assert_eq!(
        world.refused(RolloutAction::Promote { rollout: id, force: false, why: None }),
        "needs_force"
    );
    world.ok(RolloutAction::Promote {
        rollout: id,
        force: true,
        why: Some("this is the fix".into()),
    });
    assert_eq!(world.drive(id), "deployed");
}

#[test]
fn clock_that_jumps_ahead_does_not_shorten_the_time_in_staging() {
    let promotion =
        Some(Promotion { from: name("staging"), healthy_for: Millis::from_secs(36_000) });
    let operators = ["ada".to_owned()].into();
    let (mut world, file) = world(Protection { promotion, operators, ..Protection::default() });
    let (release, _) = staged(&mut world, 1, &file);
    world.wall_offset = 86_400_000;
    let id = created(&mut world, create(&release, Purpose::Deploy, false));
    assert_eq!(world.rollout(id).clearance.promotion, None);
}
