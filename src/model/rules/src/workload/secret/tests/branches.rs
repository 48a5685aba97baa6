//! Tests which builds and releases get a secret that is limited to certain branches.

use super::*;
use swell_records::team;

#[test]
fn build_gets_a_secret_only_for_a_branch_that_it_was_pushed_to() {
    let ask = |git_ref: &str, cause: Cause| {
        let (mut world, _) = fleet();
        world.ok(set(
            None,
            Scope {
                builds: true,
                branches: ["main".into(), "refs/heads/v*".into()].into(),
                ..shop()
            },
        ));

        let git_ref = git_ref.to_owned();
        let resources = Default::default();
        let request = BuildAction::Request {
            pipeline: name("shop"),
            commit: commit(1),
            git_ref,
            cause,
            again: false,
            no_cache: false,
            resources,
        };

        let Subject::Build(build) = world.ok(request).outcome.subject else { panic!("no build") };
        world.ok(BuildAction::Assign { build, runner: name("r1") });
        let scope = world.get::<Secret>(key("db")).entries.remove(0).scope;
        world.ok(set(None, scope));
        let granted = for_build(&world.tables, &world.get(key(build.0)), &[name("db")]);
        granted.map(|granted| granted.first().map(|one| one.version.number))
    };

    assert_eq!(
        ask("refs/heads/main", Cause::Push).unwrap(),
        Some(1),
        "the version of when it was assigned"
    );
    assert_eq!(ask("refs/heads/v1", Cause::Push).unwrap(), Some(1));
    assert_eq!(ask("refs/pull/7/head", Cause::Push).unwrap(), None);

    for other in ["refs/heads/main2", "refs/tags/main", "refs/tags/v1", "refs/heads/refs/heads/v1"]
    {
        assert!(refusal(ask(other, Cause::Push)).contains("--branch"), "{other}");
    }
    assert!(refusal(ask("refs/heads/main", Cause::Manual)).contains("--branch"));
}

#[test]
fn pushed_build_gets_the_secret_of_its_branch_after_that_has_moved_on() {
    let (mut world, _) = fleet();
    world.ok(set(None, Scope { builds: true, branches: ["main".into()].into(), ..shop() }));
    let build = world.request(1);
    world.ok(BuildAction::Assign { build, runner: name("r1") });
    world.request(2);
    assert_eq!(for_build(&world.tables, &world.get(key(build.0)), &[name("db")]).unwrap().len(), 1);
}

#[test]
fn import_of_an_administrator_gets_the_secret_of_the_branch_that_it_names() {
    let (mut world, file) = fleet();
    world.ok(set(None, Scope { branches: ["main".into()].into(), ..shop() }));
    let git_ref = "refs/heads/main".to_owned();
    let file = Box::new(file);
    let import = BuildAction::ImportArtifact {
        pipeline: name("shop"),
        commit: commit(1),
        git_ref,
        artifact: artifact(1),
        file,
        skips_auto: false,
    };

    let by_admin =
        Command { principal: Principal::new(Role::Admin, "grace"), ..world.command(import) };
    world.propose(by_admin).unwrap();
    world.start(&name("shop@1"), Deploy).unwrap();
    assert_eq!(given(&world, &name("shop@1")), Some(1));
}

#[test]
fn build_by_hand_gets_the_secret_of_a_branch_for_a_skipped_head_and_for_the_commit_before() {
    for (number, is_granted) in [(1, true), (2, true), (3, false)] {
        let (mut world, _) = fleet();
        world.ok(set(None, Scope { builds: true, branches: ["main".into()].into(), ..shop() }));
        let request = |number, cause| {
            let git_ref = "refs/heads/main".to_owned();
            let resources = Default::default();
            BuildAction::Request {
                pipeline: name("shop"),
                commit: commit(number),
                git_ref,
                cause,
                again: true,
                no_cache: false,
                resources,
            }
        };

        world.ok(request(1, Cause::Push));
        let pipelines = [(name("shop"), SkipReason::NoMatchingPath)].into();
        world.ok(PipelineAction::SkipPush {
            git_ref: "refs/heads/main".into(),
            commit: Some(commit(2)),
            pipelines,
        });

        let Subject::Build(build) = world.ok(request(number, Cause::Manual)).outcome.subject else {
            panic!("no build")
        };
        world.ok(BuildAction::Assign { build, runner: name("r1") });
        assert_eq!(
            for_build(&world.tables, &world.get(key(build.0)), &[name("db")]).is_ok(),
            is_granted,
            "commit {number}"
        );
    }
}

#[test]
fn commit_that_was_refused_is_built_again_when_merged_and_no_other_branch_borrows_its_secrets() {
    let (mut world, _) = fleet();
    world.ok(set(None, Scope { builds: true, branches: ["main".into()].into(), ..shop() }));
    for (branch, again) in [("topic", false), ("main", false), ("topic", true)] {
        let git_ref = format!("refs/heads/{branch}");
        let resources = Default::default();
        let request = BuildAction::Request {
            pipeline: name("shop"),
            commit: commit(1),
            git_ref,
            cause: Cause::Push,
            again,
            no_cache: false,
            resources,
        };
        let Subject::Build(build) = world.ok(request).outcome.subject else { panic!("no build") };
        world.ok(BuildAction::Assign { build, runner: name("r1") });
        world.ok(BuildAction::Acknowledge { build, attempt: 1, unisolated: None });
        assert_eq!(
            for_build(&world.tables, &world.get(key(build.0)), &[name("db")]).is_ok(),
            branch == "main"
        );
        let (reason, hint, output) = Default::default();
        let end = AttemptEnd::Failed(BuildFailure { phase: Phase::Checkout, reason, hint, output });
        world.ok(BuildAction::EndAttempt { build, attempt: 1, end, log: None });
    }
}

#[test]
fn release_of_another_branch_gets_no_secret_of_the_branch_that_moves_to_its_commit() {
    let (mut world, file) = fleet();
    world.ok(set(None, Scope { branches: ["main".into()].into(), ..shop() }));
    let git_ref = "refs/heads/topic".to_owned();
    let resources = Default::default();
    let push = BuildAction::Request {
        pipeline: name("shop"),
        commit: commit(1),
        git_ref,
        cause: Cause::Push,
        again: false,
        no_cache: false,
        resources,
    };

    let Subject::Build(of_topic) = world.ok(push).outcome.subject else { panic!("no build") };
    let of_main = world.request(1);
    world.built(of_topic, 1, &file);
    world.built(of_main, 1, &file);
    assert_eq!(world.start(&name("shop@1"), Deploy).unwrap_err().code(), "secret_refused");
    world.start(&name("shop@2"), Deploy).unwrap();
}

#[test]
fn developer_gets_around_a_branch_by_no_import_setting_or_source() {
    let (mut world, file) = fleet();
    world.ok(set(None, Scope { branches: ["main".into()].into(), ..shop() }));
    let pushed = world.deployed(1, &file);
    let preloading = file
        .clone()
        .with_variables(&name("production"), [("LD_PRELOAD".into(), Some("x".into()))].into())
        .unwrap();
    assert_eq!(world.refused(reconfigure(&pushed, preloading)), "secret_refused");

    let edit = PipelineEdit {
        source: Some(Source::Remote("https://git.example/mine".into())),
        ..PipelineEdit::default()
    };
    let edit = PipelineAction::Edit { name: name("shop"), edit };
    assert_eq!(world.by(Role::Developer, "ada", edit.clone()).unwrap_err().code(), "forbidden");

    // Not even an owner may lead other code to a secret that an administrator has shared.
    world.put(&team::Grant {
        grantee: name("paula"),
        scope: team::Scope::AllTeams,
        role: team::TeamRole::Owner,
        environments: None,
    });
    assert_eq!(world.by(Role::Member, "paula", edit).unwrap_err().code(), "secret_refused");

    let git_ref = "refs/heads/main".to_owned();
    let imported = Box::new(file.clone());
    world.ok(BuildAction::ImportArtifact {
        pipeline: name("shop"),
        commit: commit(1),
        git_ref,
        artifact: artifact(2),
        file: imported,
        skips_auto: false,
    });
    assert_eq!(world.start(&name("shop@2"), Deploy).unwrap_err().code(), "secret_refused");
    world.ok(reconfigure(&pushed, file));
}
