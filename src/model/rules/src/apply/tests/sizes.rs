//! Tests that a release which no target could be sent is not made, and that one which version 0.2.0
//! made fails alone.

use swell_pipeline_file::{PipelineFile, RELEASE_BYTES_MAX};
use swell_records::{
    build::{AttemptEnd, Build, BuildAction, Phase},
    fleet::{Target, observation::Progress},
    rejection::{InvalidValue, Rejection},
    release::{Release, release_key},
    remedy::Step,
    rollout::{Evidence, FailureCause, Purpose, RolloutAction, Verdict},
    tables::key,
};
use swell_values::{ids::ReleaseId, testing::name, units::Millis};

use super::waits::{decide_at, verdict};
use crate::{monitoring::remedy::for_deployment, testing::*, workload::assignment::desired};

fn too_large(mut file: PipelineFile) -> PipelineFile {
    let variables = &mut file.environment.entry(name("production")).or_default().env;
    variables.insert("A".to_owned(), "x".repeat(RELEASE_BYTES_MAX));
    file
}

/// Changes a stored release into one that only version 0.2.0 accepted.
fn inflate(world: &mut World, id: &ReleaseId) {
    let release: Release = world.get(release_key(id));
    world.put(&Release { file: too_large(release.file.clone()), ..release });
}

fn assert_too_large(rejection: Rejection) {
    let Rejection::InvalidValue(InvalidValue::TooLarge(oversize)) = rejection else {
        panic!("{rejection}")
    };
    assert!(oversize.bytes > RELEASE_BYTES_MAX as u64);
}

#[test]
fn build_of_a_release_that_is_too_large_fails_with_its_size() {
    let (mut world, file) = World::with_fleet(1, FILE);
    let build = world.request(1);
    world.ok(BuildAction::Assign { build, runner: name("r1") });
    world.ok(BuildAction::Acknowledge { build, attempt: 1, unisolated: None });
    for phase in Phase::ALL {
        world.ok(BuildAction::RecordPhase { build, attempt: 1, phase: phase_record(phase) });
    }
    let file = Box::new(too_large(file));
    world.ok(BuildAction::Succeed { build, attempt: 1, artifact: artifact(1), file, log: None });

    let build: Build = world.get(key(build.0));
    assert_eq!(build.release, None);
    let Some(AttemptEnd::Failed(failure)) = &build.attempts[0].end else { panic!("{build:?}") };
    assert!(failure.reason.contains("have 2097"), "{}", failure.reason);
}

#[test]
fn upload_and_change_of_settings_that_are_too_large_are_refused() {
    let (mut world, file) = World::with_fleet(1, FILE);
    let stable = world.deployed(1, &file);
    let file = Box::new(too_large(file));

    let upload = BuildAction::ImportArtifact {
        pipeline: name("shop"),
        commit: commit(2),
        git_ref: "HEAD".to_owned(),
        artifact: artifact(2),
        file: file.clone(),
        skips_auto: false,
    };
    assert_too_large(world.try_apply(upload).unwrap_err());

    let change = RolloutAction::Reconfigure {
        environment: name("production"),
        release: stable,
        file,
        why: None,
        options: Default::default(),
    };
    assert_too_large(world.try_apply(change).unwrap_err());
}

#[test]
fn stored_release_that_is_too_large_is_not_deployed() {
    let (mut world, file) = World::with_fleet(1, FILE);
    let release = world.release(1, &file);
    inflate(&mut world, &release);
    assert_too_large(world.start(&release, Purpose::Deploy).unwrap_err());
}

#[test]
fn running_rollout_of_a_release_that_is_too_large_sends_a_stand_in_and_fails_at_once() {
    let (mut world, file) = World::with_fleet(1, FILE);
    world.deployed(1, &file);
    let release = world.release(2, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    world.change_wave(id);
    inflate(&mut world, &release);

    let target: Target = world.get(key(0u32));
    let state = desired(&world.tables, &target, world.index).unwrap();
    let oversize = state.deployments[&name("shop/production")].withheld().unwrap();

    let next = decide_at(&world, id, Millis(0));
    let Some((Verdict::Fail, Evidence::NoneHealthy { cause, .. })) = verdict(&next) else {
        panic!("{next:?}")
    };
    assert_eq!(*cause, Some(FailureCause::TooLarge(oversize)));
}

#[test]
fn stable_release_that_is_too_large_has_a_remedy_while_an_old_agent_keeps_fetching() {
    let (mut world, file) = World::with_fleet(1, FILE);
    let release = world.deployed(1, &file);
    inflate(&mut world, &release);
    world.report(0, Some(&release), Progress::Fetching, true);

    let remedies = for_deployment(&world.tables, &world.deployment()).unwrap();
    assert_eq!(remedies, [Step::ShrinkRelease.into()]);
}
