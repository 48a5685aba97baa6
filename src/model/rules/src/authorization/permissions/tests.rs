//! Tests what the members of one team can do, and what they cannot reach of another.

#![allow(clippy::unwrap_used)]

use swell_records::remedy::Repeat;
use swell_records::{
    command::Action,
    domain::{CertificateChoice, DomainAction, DomainTarget, NewDomain, Site},
    fleet::EnvironmentAction,
    image::ImageAction,
    pipeline::{GitLogin, PipelineAction, PipelineEdit, Source},
    protection::{Protection, ProtectionAction},
    rejection::Rejection,
    release::{Release, release_key},
    repository::RepositoryAction,
    restore::{HeldRelease, Inventory, RestoreAction},
    rollout::{Purpose, RolloutAction},
    secret::SecretAction,
    tables::key,
    team::{Allowance, Grant, Owned, Scope, TeamAction, TeamRole},
    token::{self, Token, TokenAction},
};
use swell_values::{
    digest::Digest,
    ids::{DeploymentId, ReleaseId, TokenId},
    principal::{Principal, Role},
    subject::Subject,
    testing::name,
    units::Millis,
};

use crate::{
    authorization::{
        access::{Permission, Resource, Rights},
        ownership::image_for,
    },
    testing::{FILE, World, request},
};

/// Paula owns team `pay`, and Sam team `search`. Each team has a repository and a pipeline of its
/// name. The pipeline `shop` is the default team's.
fn world() -> World {
    let (mut world, _) = World::with_fleet(1, FILE);
    for (team, owner) in [("pay", "paula"), ("search", "sam")] {
        let allow = Box::new(Allowance {
            all_environments: false,
            environments: [name("production")].into(),
            domains: ["example.com".to_owned()].into(),
            sources: [format!("https://git.example/{team}")].into(),
        });
        admin(
            &mut world,
            TeamAction::Create { name: name(team), owners: vec![name(owner)], allow },
        );
        let repository = RepositoryAction::Create {
            name: name(team),
            default_branch: "main".into(),
            team: Some(name(team)),
        };
        assert_eq!(asks(&mut world, owner, repository), "ok");
        assert_eq!(asks(&mut world, owner, pipeline(team, team, hosted(team))), "ok");
    }
    world
}

#[track_caller]
fn admin(world: &mut World, action: impl Into<Action>) {
    world.by(Role::Admin, "root", action).unwrap();
}

/// The answer to a member or a service account: `ok`, or the code of the refusal.
fn asks(world: &mut World, who: &str, action: impl Into<Action>) -> &'static str {
    let role = if who.contains('/') { Role::Service } else { Role::Member };
    world.by(role, who, action).map_or_else(|refusal| refusal.code(), |_| "ok")
}

fn may(world: &World, who: &str, permission: Permission, resource: &Resource) -> bool {
    let rights = Rights::load(&world.tables, &Principal::new(Role::Member, who)).unwrap();
    rights.allows(&world.tables, permission, resource).unwrap()
}

fn hosted(repository: &str) -> Source {
    Source::Hosted(name(repository))
}

fn pipeline(called: &str, team: &str, source: Source) -> PipelineAction {
    PipelineAction::Create {
        name: name(called),
        source,
        file: "swell.toml".into(),
        concurrency: 1,
        supersede: true,
        retention: Default::default(),
        team: Some(name(team)),
    }
}

fn grant(who: &str, role: TeamRole, scope: Scope) -> TeamAction {
    TeamAction::Grant(Box::new(Grant { grantee: name(who), scope, role, environments: None }))
}

fn rollout(release: &ReleaseId, purpose: Purpose) -> RolloutAction {
    RolloutAction::Create {
        environment: name("production"),
        release: release.clone(),
        purpose,
        why: None,
        if_plan: None,
        force: false,
        options: Default::default(),
    }
}

fn protect(world: &mut World) {
    let protection = Protection { operators: ["olga".to_owned()].into(), ..Protection::default() };
    admin(
        world,
        ProtectionAction::Protect { environment: name("production"), protection, why: None },
    );
}

#[test]
fn team_builds_only_its_own_sources() {
    let mut world = world();
    let remote = |address: &str| Source::Remote(address.to_owned());
    for (source, answer) in [
        (hosted("search"), "not_found"),
        (remote("/srv/git/search"), "team_not_allowed"),
        (remote("https://git.example/payroll"), "team_not_allowed"),
        (remote("https://git.example/pay/api"), "ok"),
    ] {
        let edit = PipelineEdit { source: Some(source.clone()), ..Default::default() };
        assert_eq!(
            asks(&mut world, "paula", PipelineAction::Edit { name: name("pay"), edit }),
            answer
        );
        assert_eq!(asks(&mut world, "paula", pipeline("new", "pay", source)), answer);
    }

    admin(&mut world, grant("paula", TeamRole::Viewer, Scope::Team(name("search"))));
    assert_eq!(
        asks(&mut world, "paula", pipeline("copy", "pay", hosted("search"))),
        "team_not_allowed"
    );
}

#[test]
fn grants_follow_a_rename_and_a_name_stays_with_its_team() {
    let mut world = world();
    let till = Resource::Pipeline(name("till"));
    admin(&mut world, grant("dan", TeamRole::Developer, Scope::Pipeline(name("pay"))));
    admin(&mut world, PipelineAction::Rename { name: name("pay"), to: name("till") });
    assert!(may(&world, "dan", Permission::Build, &till));

    admin(&mut world, PipelineAction::Remove { name: name("till") });
    for former in ["pay", "till"] {
        assert_eq!(asks(&mut world, "sam", pipeline(former, "search", hosted("search"))), "exists");
        let rename = PipelineAction::Rename { name: name("search"), to: name(former) };
        assert_eq!(asks(&mut world, "sam", rename), "exists");
    }
    assert_eq!(asks(&mut world, "paula", pipeline("till", "pay", hosted("pay"))), "ok");
    assert!(!may(&world, "dan", Permission::Read, &till));
}

#[test]
fn role_on_a_pipeline_allows_no_push_that_reaches_another() {
    let mut world = world();
    let repository = Resource::Repository(name("pay"));
    admin(&mut world, grant("dan", TeamRole::Developer, Scope::Pipeline(name("pay"))));
    assert!(may(&world, "dan", Permission::Push, &repository));

    admin(&mut world, pipeline("second", "pay", hosted("pay")));
    assert!(!may(&world, "dan", Permission::Push, &repository));
    assert!(may(&world, "dan", Permission::Read, &repository));

    let leave = |who| TeamAction::Revoke {
        grantee: name(who),
        scope: Scope::Team(name("pay")),
        role: None,
    };
    assert_eq!(asks(&mut world, "paula", leave("dan")), "ok");
    assert!(!may(&world, "dan", Permission::Read, &repository));
    assert_eq!(asks(&mut world, "paula", leave("paula")), "needed");
}

#[test]
fn transfer_leaves_the_former_team_nothing() {
    let mut world = world();
    admin(&mut world, grant("paula", TeamRole::Owner, Scope::Pipeline(name("pay"))));
    assert_eq!(world.refused(TeamAction::Remove { name: name("pay") }), "needed");

    let transfer = TeamAction::Transfer { owned: Owned::Pipeline(name("pay")), to: name("search") };
    assert_eq!(asks(&mut world, "sam", transfer.clone()), "forbidden");
    admin(&mut world, transfer);
    for moved in [Resource::Pipeline(name("pay")), Resource::Repository(name("pay"))] {
        assert!(!may(&world, "paula", Permission::Read, &moved));
        assert!(may(&world, "sam", Permission::Manage, &moved));
    }
    admin(&mut world, TeamAction::Remove { name: name("pay") });
}

#[test]
fn limit_to_an_environment_follows_its_rename_and_never_widens() {
    let mut world = world();
    let limited = Grant {
        grantee: name("dan"),
        scope: Scope::Team(name("pay")),
        role: TeamRole::Operator,
        environments: Some([name("production")].into()),
    };
    admin(&mut world, TeamAction::Grant(Box::new(limited)));
    let restarts = |world: &World| {
        ["pay/production", "pay/live"]
            .map(|id| may(world, "dan", Permission::Restart, &Resource::Deployment(name(id))))
    };
    assert_eq!(restarts(&world), [true, false]);
    admin(&mut world, EnvironmentAction::Rename { name: name("production"), to: name("live") });
    assert_eq!(restarts(&world), [false, true]);
    admin(&mut world, EnvironmentAction::Remove { name: name("live"), why: None });
    assert_eq!(restarts(&world), [false, false]);
}

#[test]
fn owner_takes_no_host_of_another_team() {
    let mut world = world();
    let add = |domain: &str, pipeline: &str| {
        let target = DomainTarget::Service(name(&format!("{pipeline}/production/web")));
        let site = Site { name: name(domain), target };
        let certificate = CertificateChoice::Never;
        DomainAction::Add(Box::new(NewDomain { site, replaces: true, shares: true, certificate }))
    };
    assert_eq!(asks(&mut world, "paula", add("pay.example.com", "pay")), "ok");
    for taken in ["pay.example.com", "pay.example.com/login", "*.example.com"] {
        assert_eq!(asks(&mut world, "sam", add(taken, "search")), "exists", "{taken}");
    }
    assert_eq!(asks(&mut world, "sam", add("notexample.com", "search")), "team_not_allowed");
    assert_eq!(asks(&mut world, "sam", add("my.example.com", "pay")), "not_found");
    assert_eq!(
        asks(&mut world, "sam", DomainAction::Remove { name: name("pay.example.com") }),
        "not_found"
    );
}

#[test]
fn image_of_a_team_is_neither_used_nor_replaced_by_another() {
    let mut world = world();
    let import = |called| ImageAction::Import { name: name(called), image: Box::default() };
    assert_eq!(asks(&mut world, "paula", import("pay/base")), "ok");
    assert_eq!(asks(&mut world, "sam", import("pay/base")), "not_found");
    assert_eq!(asks(&mut world, "sam", import("python:3")), "forbidden");
    for image in ["pay/base".to_owned(), Digest::default().to_string()] {
        let finds = |pipeline| image_for(&world.tables, &name(pipeline), &image).unwrap().is_some();
        assert_eq!(["pay", "search"].map(finds), [true, false]);
    }
}

#[test]
fn owner_makes_tokens_only_for_service_accounts_of_the_team() {
    let mut world = world();
    let hash = Digest([7; 32]);
    let create = |role, holder: &str| TokenAction::Create {
        hash,
        grant: Box::new(token::Grant::new(role, holder)),
        lifetime: Millis::from_secs(600),
        why: None,
    };
    assert_eq!(asks(&mut world, "paula", create(Role::Service, "pay/ci")), "not_found");
    let account =
        TeamAction::CreateServiceAccount { id: name("pay/ci"), role: Some(TeamRole::Owner) };
    assert_eq!(asks(&mut world, "paula", account), "ok");

    assert_eq!(asks(&mut world, "paula", create(Role::Admin, "pay/ci")), "forbidden");
    assert_eq!(asks(&mut world, "paula", create(Role::Member, "bob")), "forbidden");
    assert_eq!(asks(&mut world, "sam", create(Role::Service, "pay/ci")), "not_found");
    assert_eq!(asks(&mut world, "pay/ci", create(Role::Service, "pay/ci")), "forbidden");
    assert_eq!(asks(&mut world, "paula", create(Role::Service, "pay/ci")), "ok");

    admin(&mut world, TeamAction::RemoveServiceAccount { id: name("pay/ci") });
    assert!(world.get::<Token>(key(TokenId::of(&hash).0)).is_revoked);
}

#[test]
fn developer_goes_back_one_release_in_a_protected_environment() {
    let (mut world, file) =
        World::with_fleet(1, "service.app.command = ['app']\ndeploy.production.waves = ['100%']");
    let releases = [1, 2, 3].map(|commit| {
        let release = world.release(commit, &file);
        let id = world.start(&release, Purpose::Deploy).unwrap();
        assert_eq!(world.drive(id), "deployed");
        release
    });
    protect(&mut world);
    let to_first = rollout(&releases[0], Purpose::Rollback);
    assert_eq!(world.refused(to_first.clone()), "not_operator");

    let id = world.start(&releases[1], Purpose::Rollback).unwrap();
    let abort = RolloutAction::Abort { rollout: id, why: None };
    assert_eq!(world.by(Role::Developer, "eve", abort.clone()).unwrap_err().code(), "not_operator");
    let hidden = Rejection::NotFound(Subject::Rollout(id));
    assert_eq!(world.by(Role::Member, "olga", abort).unwrap_err(), hidden);

    assert_eq!(world.drive(id), "deployed");
    assert_eq!(world.refused(to_first.clone()), "not_operator");
    world.by(Role::Developer, "olga", to_first).unwrap();
}

#[test]
fn neither_servers_nor_administrators_deploy_a_team_where_it_is_not_admitted() {
    let (mut world, file) = World::with_fleet(1, FILE);
    let deploy = rollout(&world.release(1, &file), Purpose::Deploy);
    protect(&mut world);
    assert_eq!(world.by(Role::System, "poll", deploy.clone()).unwrap_err().code(), "not_operator");

    let deny = Box::new(Allowance { all_environments: true, ..Allowance::default() });
    admin(&mut world, TeamAction::Edit { name: name("default"), allow: Box::default(), deny });
    assert_eq!(world.by(Role::Admin, "root", deploy).unwrap_err().code(), "team_not_allowed");
}

#[test]
fn owner_cannot_push_as_a_service_account_and_approve_alone() {
    let (mut world, file) = World::with_fleet(1, FILE);
    let role = Some(TeamRole::Developer);
    admin(&mut world, TeamAction::CreateServiceAccount { id: name("default/ci"), role });
    let protection = Protection { approvals: 1, ..Protection::default() };
    admin(
        &mut world,
        ProtectionAction::Protect { environment: name("production"), protection, why: None },
    );

    let pushed = world.by(Role::Service, "default/ci", request(1)).unwrap();
    let Subject::Build(build) = pushed.outcome.subject else { panic!("not a build") };
    let release = world.built(build, 1, &file);
    assert_eq!(asks(&mut world, "default/ci", rollout(&release, Purpose::Deploy)), "ok");

    let id = world.deployment().next.unwrap();
    for (approver, then) in [("paula", "approval"), ("bob", "deployed")] {
        world
            .by(Role::Developer, approver, ProtectionAction::Approve { rollout: id, why: None })
            .unwrap();
        assert_eq!(world.drive(id), then);
    }
}

#[test]
fn neither_a_login_nor_the_default_team_reaches_the_sources_of_another_team() {
    let mut world = world();
    for (team, answer) in [("search", "team_not_allowed"), ("pay", "ok")] {
        let address = format!("https://git.example/{team}");
        let copy = pipeline("copy", "default", Source::Remote(address.clone()));
        assert_eq!(world.by(Role::Developer, "eve", copy).unwrap_err().code(), "team_not_allowed");

        let mut edit = PipelineEdit::default();
        edit.access.login =
            Some(GitLogin { address, secret: name("token"), user: None, host_keys: Vec::new() });
        let action = PipelineAction::Edit { name: name("pay"), edit };
        assert_eq!(asks(&mut world, "paula", action), answer);
    }
}

#[test]
fn release_keeps_the_team_that_it_was_built_for_whatever_its_file_claims() {
    let mut world = world();
    let (_, mut file) = World::with_fleet(0, FILE);
    file.service.values_mut().for_each(|service| service.team = name("search"));
    let earlier = world.release(1, &file);

    admin(&mut world, grant("ada", TeamRole::Developer, Scope::Team(name("pay"))));
    admin(
        &mut world,
        TeamAction::Transfer { owned: Owned::Pipeline(name("shop")), to: name("pay") },
    );
    let later = world.release(2, &file);

    for (id, team) in [(earlier, "default"), (later, "pay")] {
        let release: Release = world.get(release_key(&id));
        assert!(release.file.service.values().all(|service| service.team.as_str() == team));
    }
}

/// Restores the state, and lets a target report the pipeline `blog`, which the state lacks.
fn lose_blog(world: &mut World) {
    let held = HeldRelease {
        release: name("blog@1"),
        artifact: Digest::default(),
        flags: None,
        secrets: [].into(),
        services: [].into(),
    };
    let id = DeploymentId::new(&name("blog"), &name("production"));
    let inventory = Inventory { deployments: [(id, held)].into(), ..Inventory::default() };
    admin(world, RestoreAction::Begin);
    admin(world, RestoreAction::SurveyTarget { target: 0, inventory });
}

fn default_team_sees_blog(world: &World) -> bool {
    let rights = Rights::load(&world.tables, &Principal::new(Role::Developer, "ada")).unwrap();
    rights.visible(&world.tables).unwrap().pipeline(&name("blog"))
}

#[test]
fn pipeline_that_a_restore_lost_is_hidden_until_it_is_given_to_a_team() {
    let mut world = world();
    lose_blog(&mut world);
    assert!(!default_team_sees_blog(&world));

    let create = pipeline("blog", "pay", hosted("pay"));
    assert_eq!(asks(&mut world, "paula", create.clone()), "exists");
    admin(
        &mut world,
        TeamAction::Transfer { owned: Owned::Pipeline(name("blog")), to: name("pay") },
    );
    assert_eq!(asks(&mut world, "paula", create), "ok");
    assert!(!default_team_sees_blog(&world));
}

#[test]
fn without_teams_an_administrator_creates_a_lost_pipeline_again() {
    let (mut world, _) = World::with_fleet(1, FILE);
    lose_blog(&mut world);
    assert!(!default_team_sees_blog(&world), "the backup may be older than the first team");

    let create = pipeline("blog", "default", Source::Remote("https://git.example/blog".into()));
    assert_eq!(world.refused(create.clone()), "exists");
    admin(&mut world, create);
    assert!(default_team_sees_blog(&world));
}

#[test]
fn refusals_of_a_first_day_say_what_is_missing() {
    let mut world = world();
    let newcomer = Principal::new(Role::Member, "nora");
    let refusal =
        crate::authorization::ownership::implied_team(&world.tables, &newcomer, None).unwrap_err();
    assert!(refusal.to_string().contains("you need a role in a team"), "{refusal}");

    let shared = SecretAction::Revoke { id: name("db"), version: 1, why: None };
    assert_eq!(
        world.by(Role::Member, "paula", shared).unwrap_err().remedies(),
        [Repeat::WithOwnPipeline.into()]
    );
}
