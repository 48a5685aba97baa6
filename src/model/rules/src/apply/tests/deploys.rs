//! Tests deploys that users request: the default release, promotions, and new settings without a
//! build.

use swell_pipeline_file::PipelineFile;
use swell_records::{
    build::{BuildAction, Cause},
    command::*,
    event::EventKind,
    fleet::observation::Progress,
    gate::Gate,
    pipeline::{Pipeline, PipelineAction, Retention, SkipReason},
    release::{Release, ReleaseUse, release_key},
    rollout::{Deployment, Purpose, Quarantined, RollbackReason, RolloutAction, Verdict},
    tables::key,
};
use swell_values::{
    ids::{BuildId, ReleaseId},
    principal::{Principal, Role},
    subject::Subject,
    testing::name,
};

use crate::testing::*;

/// A world that deploys `main` automatically. No push supersedes a queued build here, so such a
/// build can stand in for a running one.
fn deploying_main() -> (World, PipelineFile) {
    let (mut world, file) = World::with_fleet(1, &format!("{FILE}auto = [\"main\"]\n"));
    world.put(&Pipeline { supersede: false, ..world.get(key("shop")) });
    (world, file)
}

fn push(world: &mut World, branch: &str, number: u8) -> BuildId {
    request_for(world, branch, number, Cause::Push)
}

fn request_for(world: &mut World, branch: &str, number: u8, why: Cause) -> BuildId {
    let mut action = request(number);
    let BuildAction::Request { git_ref, cause, again, .. } = &mut action else { unreachable!() };
    *git_ref = format!("refs/heads/{branch}");
    *again = why == Cause::Manual;
    *cause = why;
    let Subject::Build(id) = world.ok(action).outcome.subject else { unreachable!() };
    id
}

#[test]
fn default_release_is_of_another_branch_only_once_that_is_merged() {
    let (mut world, file) = World::with_fleet(1, FILE);
    let default = |world: &World| world.get::<Pipeline>(key("shop")).default_release;
    for (branch, number, expected) in
        [("feature/early", 1, None), ("main", 2, Some(2)), ("feature/danger", 3, Some(2))]
    {
        let build = push(&mut world, branch, number);
        world.built(build, number, &file);
        assert_eq!(default(&world), expected, "{branch}");
    }

    let merged = push(&mut world, "main", 3);
    assert_eq!(default(&world), Some(2), "the merge is not built yet");
    world.built(merged, 3, &file);
    assert_eq!(default(&world), Some(4));

    let other = push(&mut world, "feature/danger", 5);
    world.built(other, 5, &file);
    world.retain(Retention { releases: 1, ..Retention::default() });
    assert_eq!(
        world.get::<ReleaseUse>(key("shop").then(4_u64)).needed,
        1,
        "newer releases do not push its artifact out"
    );
}

#[test]
fn default_release_is_not_replaced_by_an_earlier_build_that_ends_later() {
    let (mut world, file) = World::with_fleet(1, FILE);
    let earlier = push(&mut world, "main", 1);
    let pipeline = name("shop");
    let git_ref = "HEAD".to_owned();
    let imported = Box::new(file.clone());
    world.ok(BuildAction::ImportArtifact {
        pipeline,
        commit: commit(2),
        git_ref,
        artifact: artifact(2),
        file: imported,
        skips_auto: false,
    });
    assert_eq!(world.built(earlier, 1, &file).number, 2);
    assert_eq!(world.get::<Pipeline>(key("shop")).default_release, Some(1));
}

#[test]
fn running_build_is_deployed_although_a_later_push_is_being_built() {
    let (mut world, file) = deploying_main();
    let running = push(&mut world, "main", 1);
    push(&mut world, "main", 2);
    world.built(running, 1, &file);
    assert_eq!(world.rollouts().len(), 1);
}

#[test]
fn merge_does_not_deploy_a_commit_that_was_rolled_back_from_another_branch() {
    let (mut world, file) = deploying_main();
    world.deployed(1, &PipelineFile::parse(FILE).unwrap());
    let of_topic = push(&mut world, "topic", 2);
    let bad = world.built(of_topic, 2, &file);
    let rollout = world.start(&bad, Purpose::Deploy).unwrap();
    let by = Principal::new(Role::Developer, "ada");
    let reason = RollbackReason::Requested { by, why: None };
    let at = world.now;
    let quarantined = vec![Quarantined { release: bad, rollout, reason, at, was_working: false }];
    world.put(&Deployment { quarantined, ..world.deployment() });
    world.release(2, &file);
    assert_eq!(world.rollouts().len(), 2, "{:#?}", world.story());
    world.release(3, &file);
    assert_eq!(world.rollouts().len(), 3);
}

#[test]
fn commit_that_was_taken_back_before_its_build_ended_is_not_deployed() {
    let (mut world, file) = deploying_main();
    world.release(1, &file);
    let withdrawn = push(&mut world, "main", 2);
    push(&mut world, "main", 1);
    world.built(withdrawn, 2, &file);
    assert_eq!(world.rollouts().len(), 1);
    assert!(
        world.story().iter().any(|line| line.contains("release.deploy-skipped")),
        "{:#?}",
        world.story()
    );
    world.release(2, &file);
    assert_eq!(world.rollouts().len(), 2, "the branch has come back to it");
}

fn skip(world: &mut World, branch: &str, number: u8) {
    let pipelines = [(name("shop"), SkipReason::NoMatchingPath)].into();
    world.ok(PipelineAction::SkipPush {
        git_ref: format!("refs/heads/{branch}"),
        commit: Some(commit(number)),
        pipelines,
    });
}

#[test]
fn merged_commit_is_deployed_although_skipped_pushes_follow_it() {
    for does_topic_move in [false, true] {
        let (mut world, file) = World::with_fleet(1, &format!("{FILE}auto = [\"main\"]\n"));
        push(&mut world, "topic", 1);
        let merged = push(&mut world, "main", 1);
        skip(&mut world, "main", 2);
        skip(&mut world, "main", 3);
        if does_topic_move {
            push(&mut world, "topic", 4);
        }
        world.built(merged, 1, &file);
        assert_eq!(world.rollouts().len(), 1, "{:#?}", world.story());
    }
}

#[test]
fn commit_that_was_taken_back_is_not_deployed_although_a_skipped_push_follows() {
    let (mut world, file) = deploying_main();
    world.release(1, &file);
    let withdrawn = push(&mut world, "main", 2);
    push(&mut world, "main", 1);
    skip(&mut world, "main", 3);
    world.built(withdrawn, 2, &file);
    assert_eq!(world.rollouts().len(), 1);
    assert_eq!(world.get::<Pipeline>(key("shop")).default_release, Some(1));
}

#[test]
fn commit_is_not_deployed_for_a_branch_that_has_lost_its_pipeline_file() {
    for first_branch in ["main", "topic"] {
        let (mut world, file) = World::with_fleet(1, &format!("{FILE}auto = [\"main\"]\n"));
        let build = push(&mut world, first_branch, 1);
        push(&mut world, "main", 1);
        let pipelines = [(name("shop"), SkipReason::NoPipelineFile)].into();
        world.ok(PipelineAction::SkipPush {
            git_ref: "refs/heads/main".into(),
            commit: Some(commit(2)),
            pipelines,
        });
        world.built(build, 1, &file);
        assert_eq!(world.rollouts().len(), 0, "{:#?}", world.story());
    }
}

#[test]
fn build_by_hand_of_the_commit_before_a_skipped_push_is_deployed_only_for_its_own_branch() {
    for (branch, expected) in [("main", 1), ("topic", 0)] {
        let (mut world, file) = deploying_main();
        push(&mut world, "main", 1);
        skip(&mut world, "main", 2);
        let by_hand = request_for(&mut world, branch, 1, Cause::Manual);
        world.built(by_hand, 1, &file);
        assert_eq!(world.rollouts().len(), expected, "{branch}: {:#?}", world.story());
    }
}

#[test]
fn older_commit_does_not_replace_a_skipped_one_that_was_built_by_hand() {
    for (branch, head) in [("main", 2), ("main", 3), ("topic", 2), ("topic", 3)] {
        let (mut world, file) = World::with_fleet(1, &format!("{FILE}auto = [\"main\"]\n"));
        let pushed = push(&mut world, "main", 1);
        world.built(pushed, 1, &file);
        skip(&mut world, "main", 2);
        for (branch, number) in [("main", 2), (branch, 1)] {
            let by_hand = request_for(&mut world, branch, number, Cause::Manual);
            world.built(by_hand, number, &file);
            skip(&mut world, "main", head);
        }
        assert_eq!(world.rollouts().len(), 2, "{branch}: {:#?}", world.story());
        assert_eq!(world.get::<Pipeline>(key("shop")).default_release, Some(2), "{branch}");
    }
}

#[test]
fn build_of_a_deleted_branch_is_deployed_only_if_it_was_merged() {
    for is_merged in [false, true] {
        let (mut world, file) =
            World::with_fleet(1, &format!("{FILE}auto = [\"main\", \"topic\"]\n"));
        let mut build = push(&mut world, "topic", 1);
        if is_merged {
            build = push(&mut world, "main", 1);
        }
        let pipelines = [(name("shop"), SkipReason::RefDeleted)].into();
        world.ok(PipelineAction::SkipPush {
            git_ref: "refs/heads/topic".into(),
            commit: None,
            pipelines,
        });
        world.built(build, 1, &file);
        assert_eq!(world.rollouts().len(), usize::from(is_merged));
        let is_skipped = world.story().iter().any(|line| line.contains("release.deploy-skipped"));
        assert_eq!(is_skipped, !is_merged, "{:#?}", world.story());
    }
}

#[test]
fn promotion_skips_a_bake_and_needs_force_with_a_reason_for_unhealthy_targets() {
    let (mut world, file) = World::with_fleet(6, FILE);
    world.deployed(1, &file);
    let release = world.release(2, &file);
    let id = world.start(&release, Purpose::Deploy).unwrap();
    let promote = |force, why: Option<&str>| RolloutAction::Promote {
        rollout: id,
        force,
        why: why.map(Into::into),
    };
    world.change_wave(id);

    let canary = world.wave_targets(id).min().unwrap();
    assert_eq!(world.refused(promote(false, Some("hurry"))), "needs_force");
    world.report(canary, Some(&release), Progress::Healthy, true);
    world.judge(id, Verdict::Pass).unwrap();
    world.report(canary, Some(&release), Progress::Unhealthy, false);
    assert_eq!(world.refused(promote(false, None)), "needs_force", "it broke during the bake");

    world.report(canary, Some(&release), Progress::Healthy, true);
    world.ok(promote(false, None));
    world.change_wave(id);
    assert_eq!(world.refused(promote(true, None)), "needs_force");
    world.ok(promote(true, Some("the probe is wrong")));
    assert_eq!((world.rollout(id).wave, world.rollout(id).gate), (1, Gate::Bake));
}

#[test]
fn reason_for_a_rollout_stands_in_the_event_of_its_requester() {
    let (mut world, file) = World::with_fleet(1, FILE);
    let environment = name("production");
    let release = world.release(1, &file);
    let why = Some("ticket 7".to_owned());
    let applied = world.ok(RolloutAction::Create {
        environment,
        release,
        purpose: Purpose::Deploy,
        why,
        if_plan: None,
        force: false,
        options: Default::default(),
    });

    assert_eq!(
        (applied.events[0].kind, applied.events[0].why.as_deref()),
        (EventKind::RolloutCreated, Some("ticket 7"))
    );
}

fn with_variable(
    file: &PipelineFile,
    variable: &str,
    value: Option<&str>,
) -> Result<PipelineFile, &'static str> {
    let variables = [(variable.to_owned(), value.map(str::to_owned))].into();
    file.clone().with_variables(&name("production"), variables).map_err(|found| found.code)
}

fn reconfigure(release: &ReleaseId, file: &PipelineFile) -> RolloutAction {
    let release = release.clone();
    let file = Box::new(file.clone());
    RolloutAction::Reconfigure {
        environment: name("production"),
        release,
        file,
        why: None,
        options: Default::default(),
    }
}

#[test]
fn reconfiguration_rolls_out_the_same_artifact_and_never_brings_older_code_back() {
    let (mut world, file) = World::with_fleet(2, FILE);
    let first = world.deployed(1, &file);
    let other_phases = PipelineFile::parse("[build]\nrun = \"make other\"\n").unwrap();
    assert_eq!(world.refused(reconfigure(&first, &other_phases)), "needs_build");

    let verbose = with_variable(&file, "LOG", Some("debug")).unwrap();
    let command = Command {
        principal: Principal::new(Role::Developer, "grace"),
        ..world.command(reconfigure(&first, &verbose))
    };
    let at = command.at;
    let Subject::Rollout(id) = world.propose(command).unwrap().outcome.subject else {
        unreachable!()
    };
    assert_eq!(world.refused(reconfigure(&first, &verbose)), "held");

    world.begin(id);
    world.complete(id);
    assert_eq!(world.refused(reconfigure(&first, &verbose)), "not_stable");
    let [before, after] =
        [&first, &world.assigned(0).unwrap()].map(|id| world.get::<Release>(release_key(id)));
    assert_eq!((after.id.number, after.artifact, after.file), (2, before.artifact, verbose));
    assert_eq!((after.by.name.as_str(), after.created_at), ("grace", at));
    assert_eq!(before.file, file);
    assert_eq!(world.get::<Pipeline>(key("shop")).default_release, Some(2));
    assert_eq!(world.release(2, &file).number, 3);
}

#[test]
fn variables_are_checked_like_those_of_a_file() {
    let file = PipelineFile::parse(FILE).unwrap();
    let set = with_variable(&file, "LOG", Some("debug")).unwrap();
    assert!(
        with_variable(&set, "LOG", None)
            .unwrap()
            .environment
            .values()
            .all(|settings| settings.env.is_empty())
    );

    assert_eq!(with_variable(&file, "LOG", None), Err("undefined"));
    assert_eq!(with_variable(&file, "A B", Some("")), Err("bad_name"));
    assert_eq!(with_variable(&file, "A", Some("\0")), Err("bad_value"));
    assert_eq!(
        with_variable(&file, "A", Some("${port.none}")).map(drop),
        Ok(()),
        "a value is taken as it is"
    );
    assert_eq!(with_variable(&file, "A", Some(&"x".repeat(1 << 20))), Err("too_large"));
}
