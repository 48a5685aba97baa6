//! Tests the time between a rollout's creation and its first wave: the leader's plan, the checks on
//! that plan, and which rollouts wait meanwhile.

use std::collections::BTreeSet;

use proptest::{collection::vec, prelude::*};
use roaring::RoaringBitmap;
use swell_pipeline_file::{PipelineFile, WAVES_MAX};
use swell_records::{
    fleet::{
        EnvironmentAction, EnvironmentEdit, FleetAction, ObservedSets, TARGET_GRACE, Target,
        TargetInfo, observation::Progress,
    },
    rejection::Rejection,
    release::Artifact,
    rollout::{
        BlockReason, DeploymentByPipeline, EndReason, OpenRollout, Purpose, Rollout, RolloutAction,
        RolloutState, Verdict, WaitReason, plan::Plan,
    },
    tables::key,
};
use swell_values::{
    digest::Digest,
    ids::{ReleaseId, RolloutId},
    subject::Subject,
    testing::name,
    units::{Amount, ByteSize, Millis},
};

use super::{
    fleet::{labeled, selected},
    leases::use_up_ports,
    waits::{decide, set},
};
use crate::{
    rollout::{
        decide::{Conditions, awaits_members},
        plan::Timing,
        planning::{plan_digest, planned},
    },
    testing::*,
    workload::assignment::desired,
};

const PRODUCTION: &str = "production";

/// Starts a rollout without planning it.
fn start(
    world: &mut World,
    release: &ReleaseId,
    purpose: Purpose,
    if_plan: Option<Digest>,
) -> RolloutId {
    let environment = name(PRODUCTION);
    let release = release.clone();
    let applied = world.ok(RolloutAction::Create {
        environment,
        release,
        purpose,
        why: None,
        if_plan,
        force: false,
        options: Default::default(),
    });
    let Subject::Rollout(id) = applied.outcome.subject else { panic!("not a rollout") };
    id
}

/// The code of the rejection with which a rollout was canceled.
fn refused_for(world: &World, id: RolloutId) -> &'static str {
    match world.rollout(id).head.end_reason {
        Some(EndReason::Rejected(rejection)) => rejection.code(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn deploy_is_not_planned_while_agents_return_to_a_new_leader() {
    let (mut world, file) = World::with_fleet(6, FILE);
    world.deployed(1, &file);
    let release = world.release(2, &file);
    let all = world.members();
    let id = start(&mut world, &release, Purpose::Deploy, None);
    let awaits_as = |world: &World, rollout: &Rollout, led_for| {
        let seen = Conditions::from_state(&world.tables, rollout, Millis(0)).unwrap();
        awaits_members(&world.tables, rollout, &seen, led_for).unwrap()
    };
    let awaits = |world: &World, led_for| awaits_as(world, &world.rollout(id), led_for);
    let young = Millis::from_secs(10);
    assert!(!awaits(&world, young));

    // A restarted server first has no connected agents, and then only the first one.
    for connected in [RoaringBitmap::new(), [0].into()] {
        world.connect(1, &connected);
        assert!(awaits(&world, young));
        assert!(awaits(&world, TARGET_GRACE));
        assert!(!awaits(&world, Millis(TARGET_GRACE.0 + 1)), "who is missing then is lost");
    }

    let away = &all - &RoaringBitmap::from([0]);
    world.ok(FleetAction::DeclareLost { targets: away });
    assert!(!awaits(&world, young));
    world.connect(1, &[0, 1].into());
    world.connect(1, &[0].into());
    assert!(awaits(&world, young));

    let mut rollback = world.rollout(id);
    rollback.head.purpose = Purpose::Rollback;
    assert!(!awaits_as(&world, &rollback, young));
}

#[test]
fn deploy_with_if_plan_is_canceled_when_the_plan_changed() {
    let (mut world, file) = World::with_fleet(6, FILE);
    let release = world.release(1, &file);
    let shown = |world: &World| {
        planned(&world.tables, &name(PRODUCTION), &release, Purpose::Deploy)
            .unwrap()
            .digest(&release)
    };
    let unknown = |environment: &str, release: &str| RolloutAction::Create {
        environment: name(environment),
        release: name(release),
        purpose: Purpose::Deploy,
        why: None,
        if_plan: None,
        force: false,
        options: Default::default(),
    };

    assert_eq!(world.refused(unknown("nowhere", &release.to_string())), "not_found");
    assert_eq!(world.refused(unknown(PRODUCTION, "shop@9")), "not_found");
    let before = shown(&world);
    world.ok(FleetAction::Cordon { name: name("web-0"), why: "disk".into() });

    let other = start(&mut world, &release, Purpose::Deploy, Some(before));
    world.begin(other);
    assert_eq!(
        (world.rollout(other).state, refused_for(&world, other)),
        (RolloutState::Canceled, "plan_changed")
    );

    let same = shown(&world);
    let same = start(&mut world, &release, Purpose::Deploy, Some(same));
    world.begin(same);
    assert_eq!(world.rollout(same).state, RolloutState::Deploying);

    let (mut empty, file) = World::with_fleet(0, FILE);
    let release = empty.release(1, &file);
    assert_eq!(empty.start(&release, Purpose::Deploy).unwrap_err().code(), "no_targets");
}

#[test]
fn deploy_with_if_plan_begins_after_a_rollout_was_created_elsewhere() {
    let (mut world, file) = World::with_fleet(20, FILE);
    let release = world.release(1, &file);
    world.ok(EnvironmentAction::Create {
        name: name("staging"),
        selector: Default::default(),
        policy: Default::default(),
    });

    let shown = plan_digest(&plan_of(&world, &release), None, &release);
    world.ok(RolloutAction::Create {
        environment: name("staging"),
        release: release.clone(),
        purpose: Purpose::Deploy,
        why: None,
        if_plan: None,
        force: false,
        options: Default::default(),
    });

    let id = start(&mut world, &release, Purpose::Deploy, Some(shown));
    world.begin(id);
    assert_eq!(
        world.rollout(id).state,
        RolloutState::Deploying,
        "{:?}",
        world.rollout(id).end_reason
    );
}

#[test]
fn another_release_has_other_waves() {
    let (mut world, file) = World::with_fleet(20, FILE);
    let first = world.release(1, &file);
    let second = world.release(2, &file);
    assert_ne!(plan_of(&world, &first), plan_of(&world, &second));
}

/// The plan that a deploy of `release` would get now.
fn plan_of(world: &World, release: &ReleaseId) -> Plan {
    let mut world = world.clone();
    let id = start(&mut world, release, Purpose::Deploy, None);
    let RolloutAction::Start { plan, .. } = world.plan(id) else { panic!("no plan") };
    *plan
}

/// A pipeline file that changes targets in place, one zone at a time and one region after the
/// other.
fn guarded() -> PipelineFile {
    let text =
        FILE.replace("command = [\"bin/web\"]", "command = [\"bin/web\"]\nstart = \"in-place\"");
    PipelineFile::parse(&format!(
        "{text}spread = \"zone\"\norder = \"region\"\nmax_unavailable = \"40%\"\n"
    ))
    .unwrap()
}

#[test]
fn only_a_deploy_whose_file_asks_for_it_goes_region_by_region() {
    let (mut world, file) = World::with_fleet(1, FILE);
    let by_region = world.deployed(1, &guarded());
    let plain = world.deployed(2, &file);
    let region = |release, purpose| {
        planned(&world.tables, &name(PRODUCTION), release, purpose)
            .unwrap()
            .plan
            .waves
            .remove(0)
            .region
    };

    assert_eq!(region(&by_region, Purpose::Deploy).as_deref(), Some("eu"));
    assert_eq!(
        [region(&by_region, Purpose::Rollback), region(&plain, Purpose::Deploy)],
        [None, None]
    );
}

#[test]
fn rollout_is_in_place_if_its_release_or_the_stable_one_starts_so() {
    let beside = PipelineFile::parse(FILE).unwrap();
    let in_place = guarded();
    for (stable, next, expected) in
        [(&beside, &beside, false), (&beside, &in_place, true), (&in_place, &beside, true)]
    {
        let (mut world, _) = World::with_fleet(1, FILE);
        world.deployed(1, stable);
        let release = world.release(2, next);
        let id = world.start(&release, Purpose::Deploy).unwrap();
        assert_eq!(world.rollout(id).settings.in_place, expected);
    }
}

#[test]
fn rollout_begins_only_by_a_plan_that_still_fits_its_targets() {
    let (mut world, _) = selected(6);
    let release = world.release(1, &guarded());
    let id = start(&mut world, &release, Purpose::Deploy, None);
    assert_eq!(world.rollout(id).blocked, Some(BlockReason::Planning));

    let changes = [
        FleetAction::Cordon { name: name("web-1"), why: "disk".into() },
        FleetAction::Join { info: labeled(0, "db") },
        FleetAction::Join { info: TargetInfo { zone: "c".into(), ..labeled(2, "web") } },
        FleetAction::Join { info: TargetInfo { region: "us".into(), ..labeled(3, "web") } },
    ];
    for change in changes {
        let plan = world.plan(id);
        world.ok(change);
        assert_eq!(world.refused(plan), "plan_outdated");
    }

    let plan = world.plan(id);
    world.ok(FleetAction::Join { info: labeled(6, "web") });
    world.ok(FleetAction::Uncordon { name: name("web-1") });
    world.ok(FleetAction::Join {
        info: TargetInfo { agent_version: "1".into(), ..labeled(4, "web") },
    });
    world.ok(EnvironmentAction::Unfreeze { name: name(PRODUCTION) });
    world.ok(plan);
    assert_eq!(world.rollout(id).plan.targets(), set(2..6), "the others follow");
}

#[test]
fn rollouts_of_two_environments_start_on_the_same_targets() {
    let (mut world, file) = selected(2);
    let release = world.release(1, &file);
    let staging = name("staging");
    let selector = [("role".into(), "web".into())].into();
    world.ok(EnvironmentAction::Create {
        name: name("staging"),
        selector,
        policy: Default::default(),
    });

    let first = start(&mut world, &release, Purpose::Deploy, None);
    let create = RolloutAction::Create {
        environment: staging,
        release,
        purpose: Purpose::Deploy,
        why: None,
        if_plan: None,
        force: false,
        options: Default::default(),
    };

    let Subject::Rollout(second) = world.ok(create).outcome.subject else {
        panic!("not a rollout")
    };
    let [of_first, of_second] = [first, second].map(|id| world.plan(id));
    world.ok(of_first);
    world.ok(of_second);
}

/// Lets the leader run a rollout whose targets become healthy at once. Checks that each step stops
/// targets of only one zone, and no more of them than allowed.
fn carry_out(world: &mut World, id: RolloutId) {
    while !world.rollout(id).state.is_end() {
        assert!(world.index < 5000, "the rollout does not get there");
        let members = world.members();
        let action = decide(world, id, &members, &set([]), 10).action.unwrap();
        let serving =
            ObservedSets::of(&world.tables, &name("shop/production"), &members).unwrap().serving;
        world.ok(action.clone());
        let RolloutAction::AssignTargets { targets, .. } = action else { continue };
        let Rollout { head, plan, .. } = world.rollout(id);
        let stopped = &targets & serving;
        let infos = stopped.iter().map(|target| world.get::<Target>(key(target)).info);
        let zones: BTreeSet<_> = infos.map(|info| (info.region, info.zone)).collect();
        assert!(
            stopped.len() <= u64::from(plan.max_unavailable) && zones.len() <= 1,
            "{stopped:?} in {zones:?}"
        );
        targets
            .iter()
            .for_each(|target| world.report(target, Some(&head.release), Progress::Healthy, true));
    }
    assert_eq!(world.rollout(id).state, RolloutState::Deployed);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(50))]

    #[test]
    fn plan_that_is_accepted_after_the_fleet_changed_keeps_the_invariants(
        changes in vec((0..8_u8, 0..8_u32), 0..5),
        purpose in prop_oneof![Just(Purpose::Deploy), Just(Purpose::Rollback)],
    ) {
        let (mut world, _) = selected(8);
        let file = guarded();
        let first = world.deployed(1, &guarded());
        let second = world.release(2, &file);
        let mut id = start(&mut world, &second, Purpose::Deploy, None);
        if purpose == Purpose::Rollback {
            world.begin(id);
            carry_out(&mut world, id);
            id = start(&mut world, &first, Purpose::Rollback, None);
        }
        let plan = world.plan(id);
        let mut only_joined = true;
        for (number, (change, target)) in changes.into_iter().enumerate() {
            let info = labeled(target, "web");
            let web = name(&format!("web-{target}"));
            only_joined &= change > 4;
            world.ok(match change {
                0 => FleetAction::Cordon { name: web, why: "disk".into() },
                1 => FleetAction::Uncordon { name: web },
                2 => FleetAction::Join { info: TargetInfo { zone: "c".into(), ..info } },
                3 => FleetAction::Join { info: TargetInfo { region: "us".into(), ..info } },
                4 => FleetAction::Join { info: labeled(target, "db") },
                _ => FleetAction::Join { info: labeled(8 + number as u32, "web") },
            });
        }
        if let Err(rejection) = world.try_apply(plan) {
            prop_assert_eq!(rejection.code(), "plan_outdated");
            prop_assert!(!only_joined, "a fleet that grows holds up no rollout");
            world.begin(id);
        }
        carry_out(&mut world, id);
        let deployment = world.deployment();
        let release = world.rollout(id).head.release;
        for target in world.members() {
            let waits = deployment.retained.iter().any(|(_, targets)| targets.contains(target));
            prop_assert!(waits || world.assigned(target).as_ref() == Some(&release), "{} does not follow", target);
        }
    }
}

#[test]
fn plan_that_the_file_does_not_allow_is_refused_whoever_proposes_it() {
    let (mut world, file) = World::with_fleet(6, FILE);
    let release = world.release(1, &file);
    let id = start(&mut world, &release, Purpose::Deploy, None);
    let RolloutAction::Start { plan, basis, secret, .. } = world.plan(id) else {
        panic!("no plan")
    };
    let begin = |plan: Plan| RolloutAction::Start {
        recent: None,
        rollout: id,
        plan: Box::new(plan),
        basis: basis.clone(),
        secret,
    };

    let with = |change: fn(&mut Plan)| {
        let mut changed = (*plan).clone();
        change(&mut changed);
        begin(changed)
    };
    assert_eq!(world.refused(with(|plan| plan.max_unavailable = 6)), "invalid");
    assert_eq!(world.refused(with(|plan| plan.waves[0].max_failures = 1)), "invalid");
    assert_eq!(
        world.refused(with(|plan| drop(plan.waves.remove(0)))),
        "invalid",
        "everybody at once"
    );

    let stranger = with(|plan| {
        plan.waves[2].targets.insert(77);
    });
    assert_eq!(world.refused(stranger), "invalid", "there is no such target");
    world.ok(begin((*plan).clone()));
}

#[test]
fn rollout_that_cannot_be_planned_ends_with_the_reason() {
    let (mut world, file) = World::with_fleet(1, FILE);
    let release = world.release(1, &file);
    let id = start(&mut world, &release, Purpose::Deploy, None);
    world.ok(FleetAction::Cordon { name: name("web-0"), why: "disk".into() });
    world.begin(id);
    assert_eq!(
        (world.rollout(id).state, refused_for(&world, id)),
        (RolloutState::Canceled, "no_targets")
    );

    let refuse = |rollout| RolloutAction::Reject {
        rollout,
        rejection: Box::new(Rejection::IdempotencyKeyReused),
    };
    assert_eq!(world.refused(refuse(id)), "illegal_transition");

    world.ok(FleetAction::Uncordon { name: name("web-0") });
    let begun = world.start(&release, Purpose::Deploy).unwrap();
    assert_eq!(world.refused(refuse(begun)), "illegal_transition", "it has begun");
}

#[test]
fn rollback_holds_up_the_rollout_at_work_until_it_takes_its_place() {
    let (mut world, file) = World::with_fleet(6, FILE);
    let stable = world.deployed(1, &file);
    let second = world.release(2, &file);
    let third = world.release(3, &file);
    let forward = world.start(&second, Purpose::Deploy).unwrap();
    let all = set(0..6);
    let none = set([]);
    let change = decide(&world, forward, &all, &none, 0).action.unwrap();
    let canceled = start(&mut world, &stable, Purpose::Rollback, None);
    let waits = decide(&world, forward, &all, &none, 0);
    assert_eq!(waits.waits_for, Some(WaitReason::Rollback(canceled)), "{waits:?}");
    assert_eq!(world.refused(change.clone()), "illegal_transition");

    // The next deploy waits for the rollback, and does not replace it.
    let later = start(&mut world, &third, Purpose::Deploy, None);
    assert_eq!(world.rollout(later).blocked, Some(BlockReason::Rollout(canceled)));
    world.ok(RolloutAction::Abort { rollout: canceled, why: Some("by mistake".into()) });
    assert_eq!(world.rollout(canceled).state, RolloutState::Canceled);

    world.ok(change);
    let back = start(&mut world, &stable, Purpose::Rollback, None);
    assert_eq!(
        world.rollout(later).state,
        RolloutState::Preempted,
        "it waited before the rollback was asked for"
    );
    assert!(world.rollout(forward).state.is_forward());
    assert_eq!(OpenRollout::all(&world.tables).unwrap(), [forward, back]);

    world.begin(back);
    assert_eq!(
        (world.rollout(forward).state, world.deployment().rollout),
        (RolloutState::Preempted, Some(back))
    );
    assert_eq!(world.deployment().quarantined.len(), 1);
}

#[test]
fn target_whose_ports_were_taken_since_the_plan_is_left_out_and_keeps_its_release() {
    let (mut world, file) = World::with_fleet(2, FILE);
    let first = world.deployed(1, &file);
    let wider = PipelineFile::parse(
        &FILE.replace("{ http = \"auto\" }", "{ http = \"auto\", admin = \"auto\" }"),
    )
    .unwrap();
    let second = world.release(2, &wider);
    let id = world.start(&second, Purpose::Deploy).unwrap();
    let canary = world.wave_targets(id).min().unwrap();
    let all = set(0..2);
    let none = set([]);
    let other = 1 - canary;
    use_up_ports(&mut world, canary);

    let change = |target| RolloutAction::AssignTargets {
        rollout: id,
        targets: set([target]),
        left_out: set([]),
    };
    assert_eq!(world.refused(change(canary)), "no_free_ports");

    let next = decide(&world, id, &all, &none, 0).action.unwrap();
    let left_out =
        RolloutAction::AssignTargets { rollout: id, targets: set([]), left_out: set([canary]) };
    assert_eq!(next, left_out);

    world.ok(left_out);
    assert!(decide(&world, id, &all, &none, 0).waits_for.is_some_and(|waits| waits.needs_person()));
    // Passes the convergence gate, and the bakes at 5 % and at 25 % of the traffic.
    for _ in 0..3 {
        world.ok(RolloutAction::Promote {
            rollout: id,
            force: true,
            why: Some("it has no ports".into()),
        });
    }

    world.ok(change(other));
    world.report(other, Some(&second), Progress::Healthy, true);
    world.judge(id, Verdict::Pass).unwrap();
    world.judge(id, Verdict::Pass).unwrap();
    assert_eq!(world.rollout(id).state, RolloutState::Deployed);
    assert_eq!((world.assigned(canary), world.assigned(other)), (Some(first), Some(second)));

    let desired = desired(&world.tables, &world.get(key(canary)), 1).unwrap();
    let services = desired.deployments.values().flat_map(|release| release.services.values());
    assert!(
        services.flat_map(|service| service.ports.values()).all(|pair| pair.len() == 2),
        "it has ports for what it runs"
    );
}

#[test]
fn pipeline_lists_an_environment_while_its_first_rollout_there_waits() {
    let (mut world, file) = World::with_fleet(1, FILE);
    let release = world.release(1, &file);
    start(&mut world, &release, Purpose::Deploy, None);
    let listed: DeploymentByPipeline = world.get(key("shop").then(PRODUCTION));
    assert_eq!(listed.environment.as_str(), PRODUCTION);
}

#[test]
fn first_deploy_has_time_to_deliver_to_its_whole_wave_and_a_later_one_to_a_batch() {
    let text = FILE
        .replace("waves = [1, \"50%\", \"100%\"]", "strategy = \"rolling\"\nmax_unavailable = 2");
    let (mut world, file) = World::with_fleet(20, &text);
    let without_delivery = Timing::of(&file, &file.deploy_to(&name(PRODUCTION))).batch_deadline;
    for (commit, at_once, first_start_ms) in [(1, 20, 210_000), (2, 2, 0)] {
        let release = world.release(commit, &file);
        let stored: Artifact = world.get(key(artifact(commit).digest.hex().as_str()));
        // At this size, delivering the artifact takes a second for each target.
        world.put(&Artifact { size: ByteSize(100_000_000), ..stored });
        let id = world.start(&release, Purpose::Deploy).unwrap();
        let action = decide(&world, id, &set(0..20), &set([]), 0).action.unwrap();
        let RolloutAction::AssignTargets { targets, .. } = action else { panic!("{action:?}") };
        assert_eq!(targets.len(), at_once);
        assert_eq!(
            world.rollout(id).settings.batch_deadline,
            Millis(without_delivery.0 + first_start_ms + at_once * 1000)
        );
        if commit == 1 {
            world.complete(id);
        }
    }
}

#[test]
fn file_with_the_most_waves_gets_the_first_wave_of_the_policy_too() {
    let counts: Vec<String> = (2..=WAVES_MAX).map(|count| count.to_string()).collect();
    let (mut world, file) =
        World::with_fleet(WAVES_MAX as u32 + 1, &FILE.replace("1, \"50%\"", &counts.join(", ")));
    let edit =
        EnvironmentEdit { max_first_wave: Some(Amount::Count(1)), ..EnvironmentEdit::default() };
    world.ok(EnvironmentAction::Edit { name: name(PRODUCTION), edit });

    let release = world.release(1, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    assert_eq!(
        world.rollout(id).plan.sizes(),
        [1; WAVES_MAX + 1],
        "{:?}",
        world.rollout(id).end_reason
    );
}
