//! Tests port leases of targets that run out of ports, leave an environment, or return to one.

use swell_pipeline_file::PipelineFile;
use swell_records::{
    change::Change,
    command::*,
    fleet::{
        EnvironmentAction, EnvironmentEdit, FleetAction, PortLeases, PortRange, TargetInfo,
        chunk::TargetChunk, chunk_values::ChunkValues, observation::Progress,
    },
    rejection::Rejection,
    rollout::{Purpose, RolloutAction, Verdict},
};
use swell_values::{
    ids::{ReleaseId, RolloutId},
    subject::Subject,
    testing::name,
};

use super::{
    backward::{in_place, rolling_back},
    fleet::{labeled, selected},
    lifecycle::select,
    stragglers::finish,
    waits::set,
};
use crate::{testing::*, workload::port_leases};

/// A pipeline file with the ports `admin` and `http`, which changes one target at a time.
fn two_ports() -> PipelineFile {
    let text = FILE
        .replace(r#"waves = [1, "50%", "100%"]"#, "strategy = \"rolling\"\nmax_unavailable = 1");
    PipelineFile::parse(&text.replace("{ http", r#"{ admin = "auto", http"#)).unwrap()
}

/// The names of the ports for which `target` has a lease.
fn leased(world: &World, target: u32) -> Vec<&str> {
    let own = world.tables.records::<PortLeases>().filter(|leases| leases.pair(target).is_some());
    own.map(|leases| leases.port.as_str()).collect()
}

fn join_with_one_pair(target: u32, role: &str) -> FleetAction {
    FleetAction::Join {
        info: TargetInfo {
            ports: PortRange { first: 20_000, last: 20_001 },
            ..labeled(target, role)
        },
    }
}

/// Leases all ports of `target` except its first pair to another pipeline.
pub(super) fn use_up_ports(world: &mut World, target: u32) {
    for number in 1..50_u16 {
        let pipeline = name("blog");
        let service = name("web");
        let port = name(&format!("p{number}"));
        let mut first_ports = ChunkValues::default();
        first_ports.set(TargetChunk::of(&set([target]), 0), Some(20_000 + 2 * number));
        world.put(&PortLeases {
            chunk: 0,
            pipeline,
            environment: name("production"),
            service,
            port,
            first_ports,
        });
    }
}

/// Creates the environment `staging` of the targets with `role`, and begins to deploy `release`
/// there.
fn start_in_staging(world: &mut World, role: &str, release: ReleaseId) -> RolloutId {
    let selector = labeled(0, role).labels;
    world.ok(EnvironmentAction::Create {
        name: name("staging"),
        selector,
        policy: Default::default(),
    });

    let create = RolloutAction::Create {
        environment: name("staging"),
        release,
        purpose: Purpose::Deploy,
        why: None,
        if_plan: None,
        force: false,
        options: Default::default(),
    };

    let Subject::Rollout(id) = world.ok(create).outcome.subject else { panic!("not a rollout") };
    world.begin(id);
    id
}

#[test]
fn target_without_ports_does_not_hold_up_the_batches_after_it() {
    let (mut world, file) = World::with_fleet(3, FILE);
    let old = world.deployed(1, &file);
    let new = world.release(2, &two_ports());
    let id = world.start(&new, Purpose::Deploy).unwrap();
    use_up_ports(&mut world, 0);
    finish(&mut world, id);
    assert_eq!([0, 1, 2].map(|target| world.assigned(target).unwrap()), [old, new.clone(), new]);
}

#[test]
fn target_that_was_left_out_for_lack_of_ports_can_join_again() {
    let (mut world, file) = World::with_fleet(2, FILE);
    let old = world.deployed(1, &file);
    let new = world.release(2, &two_ports());
    let id = world.start(&new, Purpose::Deploy).unwrap();
    world.ok(RolloutAction::AssignTargets { rollout: id, targets: set([]), left_out: set([0]) });
    world.ok(join_with_one_pair(0, "during"));
    finish(&mut world, id);
    world.ok(join_with_one_pair(0, "after"));
    assert_eq!((world.assigned(0), leased(&world, 0)), (Some(old), vec!["http"]));
}

#[test]
fn cordoned_target_needs_the_ports_of_a_rollout_only_once_it_is_uncordoned() {
    let (mut world, file) = World::with_fleet(3, FILE);
    let old = world.deployed(1, &file);
    world.ok(FleetAction::Cordon { name: name("web-0"), why: "ports".into() });
    let new = world.release(2, &two_ports());
    let id = world.start(&new, Purpose::Deploy).unwrap();
    world.ok(join_with_one_pair(0, "web"));
    let uncordoned = world.try_apply(FleetAction::Uncordon { name: name("web-0") });
    assert!(matches!(uncordoned, Err(Rejection::NoFreePorts { .. })), "{uncordoned:?}");
    finish(&mut world, id);
    assert_eq!((world.assigned(0), leased(&world, 0)), (Some(old), vec!["http"]));
}

#[test]
fn release_that_is_rolled_back_does_not_keep_a_target_from_joining() {
    let (mut world, file) = World::with_fleet(2, FILE);
    let old = world.deployed(1, &file);
    let bad = world.release(2, &two_ports());
    let id = world.start(&bad, Purpose::Deploy).unwrap();
    world.ok(RolloutAction::AssignTargets { rollout: id, targets: set([0]), left_out: set([]) });
    world.ok(RolloutAction::Abort { rollout: id, why: None });
    world.ok(join_with_one_pair(2, "web"));
    assert_eq!((world.assigned(2), leased(&world, 2)), (Some(old), vec!["http"]));
}

#[test]
fn new_target_that_could_not_follow_a_rollback_is_refused() {
    let (mut world, file) = World::with_fleet(1, FILE);
    let good = world.deployed(1, &two_ports());
    world.deployed(2, &file);
    world.start(&good, Purpose::Rollback).unwrap();
    let joined = world.try_apply(join_with_one_pair(1, "web"));
    assert!(matches!(joined, Err(Rejection::NoFreePorts { .. })), "{joined:?}");
}

#[test]
fn uncordoned_straggler_is_leased_the_ports_of_the_stable_release_before_its_step() {
    let (mut world, _) = World::with_fleet(2, FILE);
    let old = world.deployed(1, &in_place(""));
    world.ok(FleetAction::Cordon { name: name("web-0"), why: "disk".into() });
    world.deployed(2, &two_ports());
    world.ok(FleetAction::Uncordon { name: name("web-0") });
    assert_eq!((world.assigned(0), leased(&world, 0)), (Some(old), vec!["admin", "http"]));
}

#[test]
fn join_does_not_write_the_leases_of_other_targets() {
    let (mut world, file) = selected(1);
    world.deployed(1, &file);
    world.ok(FleetAction::Join { info: labeled(1, "none") });
    let applied = world.ok(FleetAction::Join { info: labeled(1, "spare") });
    assert!(
        !applied.changes.iter().any(|change| matches!(change, Change::PortLeases(_))),
        "{:?}",
        applied.changes
    );
}

#[test]
fn target_that_is_lost_when_a_rollback_ends_is_leased_the_ports_of_the_stable_release() {
    let (mut world, id, _) = rolling_back();
    port_leases::free_all(&mut world.tables, &set([0]), &name("shop/production")).unwrap();
    world.connect(1, &set([]));
    world.ok(FleetAction::DeclareLost { targets: set(0..6) });
    world.ok(RolloutAction::FinishRollback { rollout: id, unreachable: set(0..6) });
    assert_eq!(leased(&world, 0), ["http"]);
}

#[test]
fn target_that_moved_during_a_rollout_keeps_the_ports_that_its_new_environment_needs() {
    let (mut world, _) = selected(2);
    let wide = world.release(1, &two_ports());
    let id = world.start(&wide, Purpose::Deploy).unwrap();
    finish(&mut world, id);
    world.ok(FleetAction::Join { info: labeled(2, "staging") });
    start_in_staging(&mut world, "staging", wide);

    let at_once = PipelineFile::parse(&FILE.replace(r#"1, "50%", "#, "")).unwrap();
    world.deployed(2, &at_once);
    let last = world.release(3, &at_once);
    let id = world.start(&last, Purpose::Deploy).unwrap();
    world.change_wave(id);
    (0..2).for_each(|target| world.report(target, Some(&last), Progress::Healthy, true));
    world.ok(FleetAction::Join { info: labeled(1, "staging") });
    while !world.rollout(id).state.is_end() {
        world.judge(id, Verdict::Pass).unwrap();
    }
    assert_eq!(leased(&world, 0), ["http"]);
    assert_eq!(leased(&world, 1), ["admin", "http"]);
}

#[test]
fn target_that_returns_during_a_rollback_is_leased_the_ports_of_the_release_that_it_is_still_assigned()
 {
    let (mut world, file) = selected(2);
    let good = world.deployed(1, &file);
    let bad = world.release(2, &two_ports());
    let id = world.start(&bad, Purpose::Deploy).unwrap();
    world.ok(RolloutAction::AssignTargets { rollout: id, targets: set([0]), left_out: set([]) });
    world.start(&good, Purpose::Rollback).unwrap();
    for role in ["none", "web"] {
        (0..2).for_each(|number| drop(world.ok(FleetAction::Join { info: labeled(number, role) })));
    }
    assert_eq!((world.assigned(0), leased(&world, 0)), (Some(bad), vec!["admin", "http"]));
    assert_eq!((world.assigned(1), leased(&world, 1)), (Some(good), vec!["http"]));
}

#[test]
fn target_that_leaves_its_environment_frees_its_ports() {
    let leaves: [Action; 2] = [
        FleetAction::Join { info: labeled(0, "none") }.into(),
        select([("tier".into(), "gold".into())].into()).into(),
    ];
    for action in leaves {
        let (mut world, file) = selected(1);
        let mut stays = labeled(1, "web");
        stays.labels.insert("tier".into(), "gold".into());
        world.ok(FleetAction::Join { info: stays });
        world.deployed(1, &file);
        world.ok(action.clone());
        assert_eq!((leased(&world, 0), leased(&world, 1)), (vec![], vec!["http"]), "{action:?}");
    }
}

#[test]
fn target_with_a_full_range_can_move_to_another_environment() {
    let (mut world, _) = selected(1);
    world.deployed(1, &two_ports());
    world.ok(FleetAction::Join { info: labeled(1, "blog") });
    use_up_ports(&mut world, 1);
    world.ok(FleetAction::Join { info: labeled(1, "web") });
    assert_eq!(leased(&world, 1), ["admin", "http"]);
}

#[test]
fn drained_target_keeps_its_ports_until_it_returns_without_their_pipeline() {
    let (mut world, file) = selected(1);
    world.deployed(1, &file);
    world.deployed(2, &two_ports());
    let pairs = |world: &World| {
        Vec::from_iter(world.tables.records::<PortLeases>().filter_map(|leases| leases.pair(0)))
    };
    let before = vec![[20_002, 20_003], [20_000, 20_001]];
    for (role, after) in [("web", &before), ("none", &Vec::new())] {
        world.ok(FleetAction::Drain { name: name("web-0"), why: None, allow_outage: true });
        world.ok(FleetAction::Join { info: labeled(0, role) });
        assert_eq!(pairs(&world), before);
        world.ok(FleetAction::Uncordon { name: name("web-0") });
        assert_eq!(pairs(&world), *after);
    }
}

#[test]
fn target_keeps_its_ports_when_it_leaves_an_environment_that_does_not_run_the_pipeline() {
    let (mut world, file) = selected(1);
    let release = world.release(1, &file);
    let id = start_in_staging(&mut world, "web", release);
    world.ok(RolloutAction::Abort { rollout: id, why: None });
    world.deployed(2, &file);
    let edit = EnvironmentEdit {
        allow_outage: true,
        selector: Some(labeled(0, "none").labels),
        ..EnvironmentEdit::default()
    };
    world.ok(EnvironmentAction::Edit { name: name("staging"), edit });
    assert_eq!(leased(&world, 0), ["http"]);
}
