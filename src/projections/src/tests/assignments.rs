//! Tests of what targets are assigned, and of which targets a change affects.

use swell_wire::{
    frames::{Assembly, Delivery},
    protocol::PROTOCOL_VERSION,
};

use super::*;

/// The desired state that an agent has after `delivery`.
fn received(before: Option<DesiredTarget>, delivery: Delivery) -> Option<DesiredTarget> {
    let mut assembly = Assembly::new(before);
    delivery.frames(PROTOCOL_VERSION).find_map(|frame| assembly.add(frame).unwrap())
}

#[test]
fn assignments_say_what_the_rules_say_and_name_every_target_that_changes() {
    let mut before = BTreeMap::new();
    // The releases that each agent was sent since its session began, and the desired state that it
    // built from them.
    let mut followed = BTreeMap::<u32, (Vec<u64>, Option<DesiredTarget>)>::new();
    let state = |held: &Assignments, target| {
        held.of(target)
            .map(|assigned| (Some(assigned.identity().hash), assigned.assigned_by))
            .unwrap_or_default()
    };

    let targets = |world: &World| {
        world
            .tables
            .scan::<Target>(&Scan::all(), 100)
            .unwrap()
            .into_iter()
            .map(|target| target.index)
    };

    let desired = |held: &Assignments, target| {
        let assigned = held.of(target)?;
        received(None, assigned.since(&assigned.identity(), &[]))
    };
    for_each_batch(|seed, projections, batch, world, is_last| {
        let Some(held) = projections else {
            let fresh = Projections::from(world);
            before =
                targets(world).map(|target| (target, state(&fresh.assignments, target))).collect();
            followed.clear();
            *projections = is_last.then_some(fresh);
            return;
        };

        let changed = held.assignments.update(batch, &world.tables).unwrap();
        for target in targets(world) {
            let (hash, steps) = state(&held.assignments, target);
            let (hash_before, steps_before) = before.entry(target).or_default();
            let is_same = hash == *hash_before
                && steps.iter().all(|(pipeline, step)| steps_before.get(pipeline) == Some(step));
            assert!(
                is_same || changed.contains(target),
                "seed {seed}: {target} changed in {batch:?}"
            );

            before.insert(target, (hash, steps));
            let (sent, last) = followed.entry(target).or_default();
            if let Some(assigned) = held.assignments.of(target) {
                let identity = assigned.identity();
                let change = assigned.since(&identity, sent);
                *sent = identity.releases;
                let whole = received(last.take(), change);
                assert_eq!(
                    whole,
                    desired(&held.assignments, target),
                    "seed {seed}: {target} in {batch:?}"
                );
                *last = whole;
            }
        }

        if !is_last {
            return;
        }
        let mut reader =
            DesiredReader::new(&world.tables, held.assignments.state_version().index).unwrap();
        for target in world.tables.scan::<Target>(&Scan::all(), 100).unwrap() {
            let rules = reader.of(&target).unwrap();
            let held = &held.assignments;
            assert_eq!(state(held, target.index).0, Some(rules.hash()), "seed {seed}");
            assert_eq!(desired(held, target.index), Some(rules), "seed {seed}");
        }
    });
}

#[test]
fn rollout_step_changes_the_assignments_of_its_targets_alone() {
    let (mut world, file) = World::with_fleet(50, FILE);
    world.deployed(1, &file);
    let release = world.release(2, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    let mut assignments = Assignments::from_tables(&world.tables, world.index).unwrap();
    let wave = world.wave_targets(id);
    let applied = world.ok(RolloutAction::AssignTargets {
        rollout: id,
        targets: wave.clone(),
        left_out: Default::default(),
    });
    let batch = AppliedBatch { index: world.index, changes: applied.changes, events: Vec::new() };
    assert_eq!(assignments.update(&batch, &world.tables).unwrap(), wave);

    let target = wave.min().unwrap();
    let report = Report {
        pipeline: name("shop"),
        environment: "production".parse().unwrap(),
        release: Some(release),
        assigned_by: world.assigned_by(target),
        progress: Progress::Healthy,
        serving: true,
        instances: Vec::new(),
        failure: None,
        switch: None,
    };

    let action = world.reports(vec![(target, report)]);
    let applied = world.ok(action);
    assert!(
        applied.changes.iter().any(|change| matches!(change, Change::Rollout(_))),
        "its progress is recorded"
    );

    let batch = AppliedBatch { index: world.index, changes: applied.changes, events: Vec::new() };
    assert!(
        assignments.update(&batch, &world.tables).unwrap().is_empty(),
        "progress changes nobody's desired state"
    );
}

#[test]
fn target_at_risk_is_asked_by_a_rollback_until_it_has_recovered() {
    let (mut world, file) = World::with_fleet(4, FILE);
    let release = world.deployed(1, &file);
    let again = world.start(&release, Purpose::Deploy).unwrap();
    let target = world.wave_targets(again).min().unwrap();
    world.change_wave(again);

    let mut assignments = Assignments::from_tables(&world.tables, world.index).unwrap();
    let mut followed = world.applied.len();
    let mut step = |world: &World| {
        for applied in &world.applied[std::mem::replace(&mut followed, world.applied.len())..] {
            let batch = AppliedBatch {
                index: world.index,
                changes: applied.changes.clone(),
                events: Vec::new(),
            };
            assignments.update(&batch, &world.tables).unwrap();
        }
        assert_eq!(assignments, Assignments::from_tables(&world.tables, world.index).unwrap());
        assignments.of(target).unwrap().assigned_by.into_values().next()
    };

    let back = world.start(&release, Purpose::Rollback).unwrap();
    assert_eq!(step(&world), Some(AssignedBy::TakeOver(back)));
    world.report(target, Some(&release), Progress::Healthy, true);
    assert_eq!(step(&world), None, "also where its record is deleted, as the last of its chunk");
}

#[test]
fn removed_artifact_of_another_release_describes_no_deployment_anew() {
    let (mut world, file) = World::with_fleet(3, FILE);
    world.deployed(1, &file);
    let mut assignments = Assignments::from_tables(&world.tables, world.index).unwrap();
    let removed =
        |number| Change::Removed(Table::Artifacts, key(artifact(number).digest.hex().as_str()));
    let mut changed = |number| {
        let batch =
            AppliedBatch { index: world.index, changes: vec![removed(number)], events: Vec::new() };
        // The tables are empty, so every lookup finds nothing.
        assignments.update(&batch, &MemoryTables::new()).unwrap().len()
    };
    assert_eq!((changed(2), changed(1)), (0, 3));
}
