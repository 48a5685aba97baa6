//! Tests targets that join, leave and are cordoned, also during a rollout, with their ports and
//! their desired state.

use std::collections::{BTreeMap, BTreeSet};

use roaring::RoaringBitmap;
use swell_pipeline_file::PipelineFile;
use swell_records::{
    build::BuildAction,
    change::Change,
    fleet::{
        Environment, EnvironmentAction, FleetAction, PolicyLimits, PortLeases, PortRange, Target,
        TargetInfo,
        observation::{
            InstanceObserved, InstanceState, Observation, Progress, Report, TargetFailure,
            observation_key,
        },
        servers_of,
    },
    pipeline::{PipelineAction, Retention, Source},
    rejection::{Rejection, RuleError},
    release::{Release, release_key},
    rollout::{Deployment, Purpose, RolloutAction, RolloutState, Verdict},
    tables::{ReadTables, Scan, Tables, key},
};
use swell_values::{
    ids::{GatewayId, PipelineName, ReleaseId},
    service::ServedServices,
    subject::Subject,
    testing::name,
};
use swell_wire::desired::{DesiredChange, DesiredTarget};

use super::lifecycle::select;
use crate::{
    testing::*,
    workload::{
        assignment::desired,
        port_leases::{refuse, without_ports},
    },
};

pub(super) fn labeled(number: u32, role: &str) -> TargetInfo {
    TargetInfo { labels: BTreeMap::from([("role".into(), role.into())]), ..info(number) }
}

/// `count` targets that belong to production by a label.
pub(super) fn selected(count: u32) -> (World, PipelineFile) {
    let (mut world, file) = World::with_fleet(0, FILE);
    let mut environment: Environment = world.get(key("production"));
    environment.selector = BTreeMap::from([("role".into(), "web".into())]);
    world.tables.put(&environment).unwrap();
    for number in 0..count {
        world.ok(FleetAction::Join { info: labeled(number, "web") });
    }
    world.connect(1, &(0..count).collect());
    (world, file)
}

#[test]
fn target_that_joins_gets_the_stable_release_and_the_new_one_at_the_end() {
    let (mut world, file) = World::with_fleet(3, FILE);
    let first = world.deployed(1, &file);
    let wider = PipelineFile::parse(
        &FILE.replace("{ http = \"auto\" }", "{ http = \"auto\", admin = \"auto\" }"),
    )
    .unwrap();
    let second = world.release(2, &wider);
    let id = world.start(&second, Purpose::Deploy).unwrap();
    world.change_wave(id);
    world.ok(FleetAction::Join { info: info(3) });
    assert_eq!(world.assigned(3).as_ref(), Some(&first));

    world.report(3, Some(&first), Progress::Healthy, true);
    let stranger = RolloutAction::AssignTargets {
        rollout: id,
        targets: RoaringBitmap::from_iter([3]),
        left_out: RoaringBitmap::new(),
    };
    assert_eq!(world.refused(stranger), "illegal_transition");

    for target in world.wave_targets(id) {
        world.report(target, Some(&second), Progress::Healthy, true);
    }
    world.judge(id, Verdict::Pass).unwrap();
    world.judge(id, Verdict::Pass).unwrap();
    world.complete(id);
    assert_eq!(world.assigned(3), Some(second));

    let desired = desired(&world.tables, &world.get(key(3u32)), 1).unwrap();
    let service =
        desired.deployments.into_values().next().unwrap().services.into_values().next().unwrap();
    assert!(
        service.ports.len() == 2 && service.ports.values().all(|ports| ports.len() == 2),
        "{:?}",
        service.ports
    );
}

#[test]
fn target_that_leaves_counts_against_no_one() {
    let (mut world, file) = selected(4);
    world.deployed(1, &file);
    let second = world.release(2, &file);
    let id = world.start(&second, Purpose::Deploy).unwrap();
    world.change_wave(id);
    let canary = world.wave_targets(id).min().unwrap();
    world.report(canary, Some(&second), Progress::Failed, false);
    world.ok(FleetAction::Join { info: labeled(canary, "none") });
    assert_eq!(world.assigned(canary), None);
    world.ok(RolloutAction::Abort { rollout: id, why: Some("no".into()) });
    world.ok(RolloutAction::FinishRollback { rollout: id, unreachable: RoaringBitmap::new() });
    assert_eq!(world.rollout(id).state, RolloutState::RolledBack);
}

#[test]
fn cordoned_target_keeps_its_release_until_it_is_uncordoned() {
    let (mut world, file) = World::with_fleet(3, FILE);
    let first = world.deployed(1, &file);
    world.ok(FleetAction::Cordon { name: name("web-1"), why: "disk".into() });
    let second = world.deployed(2, &file);
    let third = world.deployed(3, &file);
    assert_eq!((world.assigned(0), world.assigned(1)), (Some(third.clone()), Some(first.clone())));
    assert_ne!(second, third);
    world.ok(FleetAction::Uncordon { name: name("web-1") });
    assert_eq!((world.assigned(1), world.deployment().retained.len()), (Some(third), 0));
    assert_eq!(
        world.refused(FleetAction::Cordon { name: name("web-9"), why: "disk".into() }),
        "not_found"
    );
}

#[test]
fn cordoned_target_keeps_its_release_when_others_go_back() {
    let (mut world, file) = World::with_fleet(4, FILE);
    let first = world.deployed(1, &file);
    world.ok(FleetAction::Cordon { name: name("web-1"), why: "disk".into() });
    world.deployed(2, &file);

    let third = world.release(3, &file);
    let id = world.start(&third, Purpose::Deploy).unwrap();
    world.change_wave(id);
    let targets = world.wave_targets(id);
    world.ok(RolloutAction::Abort { rollout: id, why: Some("no".into()) });
    world.ok(RolloutAction::RevertTargets { rollout: id, targets: targets.clone() });
    world.ok(RolloutAction::FinishRollback { rollout: id, unreachable: targets });
    assert_eq!(
        (world.rollout(id).state, world.assigned(1)),
        (RolloutState::RolledBack, Some(first))
    );
}

#[test]
fn target_cordoned_during_a_rollout_is_not_changed() {
    let (mut world, file) = World::with_fleet(3, FILE);
    world.deployed(1, &file);
    let second = world.release(2, &file);
    let id = world.start(&second, Purpose::Deploy).unwrap();
    let canary = world.wave_targets(id).min().unwrap();
    world.ok(FleetAction::Cordon { name: name(&format!("web-{canary}")), why: "disk".into() });
    let targets = world.wave_targets(id);
    let tell =
        RolloutAction::AssignTargets { rollout: id, targets, left_out: RoaringBitmap::new() };
    assert_eq!(world.refused(tell), "illegal_transition");
}

#[test]
fn services_lease_one_pair_each_and_a_full_range_is_refused() {
    let text = FILE.replace(
        "[deploy",
        "[service.api]\ncommand = [\"bin/api\"]\nports = { http = \"auto\" }\n[deploy",
    );
    let file = PipelineFile::parse(&text).unwrap();
    let (mut world, _) = World::with_fleet(1, FILE);
    world.deployed(1, &file);

    let leases: Vec<PortLeases> = world.tables.scan(&Scan::all(), 9).unwrap();
    let pairs: Vec<_> = leases.iter().flat_map(|leases| leases.pair(0)).collect();
    assert_eq!(pairs, [[20_000, 20_001], [20_002, 20_003]]);
    let mut narrow = info(1);
    narrow.ports.last = narrow.ports.first + 1;
    assert_eq!(
        world.refused(FleetAction::Join { info: narrow.clone() }),
        "no_free_ports",
        "it could not run what is deployed"
    );

    narrow.ports.last = narrow.ports.first;
    assert_eq!(world.refused(FleetAction::Join { info: narrow }), "invalid");
    world.deployed(2, &file);
    assert_eq!(
        world.tables.scan::<PortLeases>(&Scan::all(), 9).unwrap(),
        leases,
        "each keeps its own"
    );
}

#[test]
fn straggler_that_leaves_its_environment_is_no_longer_retained() {
    let (mut world, file) = selected(3);
    let old = world.deployed(1, &file);
    let new = world.deployed(2, &file);
    let mut deployment = world.deployment();
    deployment.retain(1, Some(old.clone()));
    deployment.stragglers.insert(1);
    world.put(&deployment);
    assert_eq!(world.assigned(1), Some(old));
    world.ok(FleetAction::Join { info: labeled(1, "none") });
    assert_eq!((world.deployment().retained, world.deployment().stragglers.len()), (Vec::new(), 0));
    world.ok(FleetAction::Join { info: labeled(1, "web") });
    assert_eq!(world.assigned(1), Some(new));
}

#[test]
fn leases_follow_the_port_range_of_their_target() {
    let file = PipelineFile::parse(
        &FILE.replace("{ http = \"auto\" }", "{ admin = \"auto\", http = \"auto\" }"),
    )
    .unwrap();
    let (mut world, _) = World::with_fleet(2, FILE);
    world.deployed(1, &file);

    let pairs = |world: &World, target: u32| -> Vec<[u16; 2]> {
        let leases: Vec<PortLeases> = world.tables.scan(&Scan::all(), 9).unwrap();
        leases.iter().filter_map(|leases| leases.pair(target)).collect()
    };
    let before = pairs(&world, 0);
    assert_eq!(before, [[20_000, 20_001], [20_002, 20_003]]);

    let moved = |first: u16, last: u16| FleetAction::Join {
        info: TargetInfo { ports: PortRange { first, last }, ..info(0) },
    };
    world.ok(moved(20_002, 20_005));
    assert_eq!(
        pairs(&world, 0),
        [[20_004, 20_005], [20_002, 20_003]],
        "what is within the range stays"
    );

    world.ok(moved(30_000, 30_099));
    assert_eq!(pairs(&world, 0), [[30_000, 30_001], [30_002, 30_003]]);
    assert_eq!(pairs(&world, 1), before, "another target keeps its own");
    assert_eq!(
        world.refused(moved(40_000, 40_001)),
        "no_free_ports",
        "it could not run what is deployed"
    );
}

#[test]
fn fixed_port_within_the_range_of_a_target_is_refused() {
    let (mut world, _) = World::with_fleet(2, FILE);
    let of = |port: u32| PipelineFile::parse(&FILE.replace("\"auto\"", &port.to_string())).unwrap();
    let within = world.release(1, &of(20_000));
    let outside = world.release(2, &of(8080));
    let refused = world.start(&within, Purpose::Deploy).unwrap_err().to_string();
    assert!(refused.contains("20000, inside the range 20000-20099 that target web-"), "{refused}");
    world.start(&outside, Purpose::Deploy).unwrap();
}

#[test]
fn fixed_port_counts_only_against_targets_whose_range_has_it() {
    let (mut world, _) = World::with_fleet(1, FILE);
    for (number, first, last) in [(1, 30_000, 30_099), (2, 40_000, 40_001)] {
        world.ok(FleetAction::Join {
            info: TargetInfo { ports: PortRange { first, last }, ..info(number) },
        });
    }

    let file =
        PipelineFile::parse(&FILE.replace("\"auto\"", "\"auto\", admin = \"auto\", debug = 30050"))
            .unwrap();
    let id = world.release(1, &file);
    let release: Release = world.get(release_key(&id));
    assert_eq!(
        without_ports(&world.tables, &world.members(), &name("production"), &release).unwrap(),
        RoaringBitmap::from([1, 2])
    );

    let narrow = refuse(&world.tables, &RoaringBitmap::from([2]), &release);
    assert!(
        matches!(narrow, Err(RuleError::Rejected(Rejection::NoFreePorts { .. }))),
        "{narrow:?}"
    );
}

#[test]
fn ports_that_no_release_needs_are_released() {
    let with =
        |ports: &str| PipelineFile::parse(&FILE.replace("{ http = \"auto\" }", ports)).unwrap();
    let one = with("{ http = \"auto\" }");
    let two = with("{ http = \"auto\", admin = \"auto\" }");
    let (mut world, _) = World::with_fleet(3, FILE);
    let leases = |world: &World| {
        let all: Vec<PortLeases> = world.tables.scan(&Scan::all(), 99).unwrap();
        all.iter().map(|leases| leases.first_ports.targets().len()).sum::<u32>()
    };
    let wide = world.deployed(1, &two);
    assert_eq!(leases(&world), 6);

    world.deployed(2, &one);
    assert_eq!(leases(&world), 6, "the former one may still be draining");
    world.deployed(3, &one);
    assert_eq!(leases(&world), 3);

    let back = world.start(&wide, Purpose::Rollback).unwrap();
    assert_eq!(leases(&world), 3);
    world.change_wave(back);
    assert_eq!(leases(&world), 6, "whoever goes back gets them again");
    world.complete(back);
}

#[test]
fn target_runs_a_pipeline_for_two_environments_with_their_own_ports_and_reports() {
    let (mut world, file) = selected(2);
    let release = world.deployed(1, &file);
    let create = |name_: &str, role: &str| EnvironmentAction::Create {
        name: name(name_),
        selector: BTreeMap::from([("role".into(), role.into())]),
        policy: PolicyLimits::default(),
    };
    world.ok(create("staging", "web"));
    let start = RolloutAction::Create {
        environment: name("staging"),
        release: release.clone(),
        purpose: Purpose::Deploy,
        why: None,
        if_plan: None,
        force: false,
        options: Default::default(),
    };
    let Subject::Rollout(id) = world.ok(start).outcome.subject else { panic!("not a rollout") };
    world.begin(id);
    world.change_wave(id);

    let target = world.rollout(id).sets.changed.min().unwrap();
    let both = desired(&world.tables, &world.get(key(target)), world.index).unwrap().deployments;
    let services = both.values().flat_map(|release| release.services.values());
    let ports = Vec::from_iter(services.flat_map(|service| service.ports.values().cloned()));
    assert_eq!(ports, [[20_000, 20_001], [20_002, 20_003]]);

    world.report(target, Some(&release), Progress::Failed, false);
    assert_eq!(world.rollout(id).head.counts.failed, 0, "the report was about production");
}

#[test]
fn hash_of_desired_state_changes_with_what_runs_and_with_nothing_else() {
    let (mut world, file) = World::with_fleet(1, FILE);
    world.deployed(1, &file);
    let of = |world: &World| desired(&world.tables, &world.get(key(0_u32)), world.index).unwrap();
    let before = of(&world);
    world.request(2);
    assert!(of(&world).state_version > before.state_version && of(&world).hash() == before.hash());

    let ports = |other: &mut DesiredTarget| {
        let services =
            other.deployments.values_mut().flat_map(|release| release.services.values_mut());
        services.flat_map(|service| service.ports.values_mut()).for_each(|pair| pair[1] += 1);
    };
    let pipeline = |other: &mut DesiredTarget| {
        let (_, release) = other.deployments.pop_first().unwrap();
        other.deployments.insert(name("shop/staging"), release);
    };
    let artifact = |other: &mut DesiredTarget| {
        other.deployments.values_mut().for_each(|release| release.artifact = release.manifest);
    };
    let changes: [fn(&mut DesiredTarget); 3] = [ports, pipeline, artifact];
    for change in changes {
        let mut other = before.clone();
        change(&mut other);
        assert_ne!(other.hash(), before.hash());
    }
}

#[test]
fn change_of_a_desired_state_is_completed_only_from_the_state_that_it_changes() {
    let (mut world, file) = World::with_fleet(1, FILE);
    let [old, new] = [1, 2].map(|number| {
        world.deployed(number, &file);
        desired(&world.tables, &world.get(key(0_u32)), world.index).unwrap()
    });
    let rest = DesiredTarget { deployments: BTreeMap::new(), ..new.clone() };
    let change = DesiredChange {
        desired: rest,
        unchanged: BTreeSet::from([name("shop/production")]),
        hash: new.hash(),
    };
    assert_eq!(change.clone().complete(&old), None);
    assert_eq!(change.complete(&new).as_ref(), Some(&new));
}

#[test]
fn agent_is_found_at_each_server_that_it_is_connected_to() {
    let (mut world, _) = World::with_fleet(3, FILE);
    world.connect(1, &(0..2).collect());
    world.connect(2, &(1..2).collect());
    assert_eq!(
        [0, 1, 2].map(|target| servers_of(&world.tables, target).unwrap()),
        [vec![1_u64], vec![1, 2], vec![]]
    );
}

#[test]
fn gateway_that_registers_is_published_so_that_every_server_waits_for_it() {
    let applied = World::new().ok(FleetAction::RegisterGateway {
        id: GatewayId("5e".into()),
        name: "edge".into(),
        serves: ServedServices::All,
    });
    assert!(
        applied
            .changes
            .iter()
            .any(|change| matches!(change, Change::Gateway(gateway) if gateway.name == "edge"))
    );
}

#[test]
fn target_that_joins_two_environments_of_a_pipeline_gets_ports_for_both() {
    let (mut world, file) = selected(2);
    let release = world.deployed(1, &file);
    let selector = BTreeMap::from([("tier".into(), "test".into())]);
    let policy = PolicyLimits::default();
    world.ok(EnvironmentAction::Create { name: name("staging"), selector, policy });

    let join = |number, role: &str| {
        let labels = BTreeMap::from([("role".into(), role.into()), ("tier".into(), "test".into())]);
        FleetAction::Join { info: TargetInfo { labels, ..info(number) } }
    };
    world.ok(join(5, "none"));
    world.clone().ok(join(6, "web"));

    let environment = name("staging");
    let purpose = Purpose::Deploy;
    let start = RolloutAction::Create {
        environment,
        release,
        purpose,
        why: None,
        if_plan: None,
        force: false,
        options: Default::default(),
    };

    let Subject::Rollout(id) = world.ok(start).outcome.subject else { panic!("not a rollout") };
    world.begin(id);
    world.ok(join(6, "web"));
    let leases = world.tables.records::<PortLeases>();
    assert_eq!(leases.filter_map(|leases| leases.pair(3)).count(), 2);
}

#[test]
fn join_is_bounded_and_idempotent() {
    let mut world = World::new();
    assert_eq!(world.ok(FleetAction::Join { info: info(0) }).events.len(), 1);
    assert!(world.ok(FleetAction::Join { info: info(0) }).events.is_empty());
    let bad = [
        TargetInfo { zone: String::new(), ..info(1) },
        TargetInfo { region: "x".repeat(101), ..info(1) },
        TargetInfo {
            labels: (0..33).map(|number| (number.to_string(), String::new())).collect(),
            ..info(1)
        },
    ];

    for info in bad {
        assert_eq!(world.refused(FleetAction::Join { info }), "invalid");
    }
}

#[test]
fn target_that_joins_again_is_recorded_as_it_is_now() {
    let mut world = World::new();
    world.ok(FleetAction::Join { info: info(0) });
    let upgraded = TargetInfo { agent_version: "1".into(), ..info(0) };
    let moved = TargetInfo { zone: "c".into(), ..upgraded.clone() };
    for info in [upgraded, moved] {
        world.ok(FleetAction::Join { info: info.clone() });
        let target: Target = world.get(key(0_u32));
        assert_eq!((target.info, target.revision), (info, world.index));
    }
}

#[test]
fn new_version_of_an_agent_reads_the_same_number_of_records_whatever_environments_there_are() {
    let reads = |environments: u32| {
        let (mut world, _) = World::with_fleet(1, FILE);
        for number in 0..environments {
            let selector = BTreeMap::new();
            let policy = PolicyLimits::default();
            world.ok(EnvironmentAction::Create {
                name: name(&format!("e{number}")),
                selector,
                policy,
            });
        }
        world.ok(FleetAction::Join { info: TargetInfo { agent_version: "1".into(), ..info(0) } });
        world.reads
    };
    assert_eq!(reads(0), reads(5));
}

#[test]
fn join_reads_the_leases_of_its_chunk_once_however_many_releases_run_there() {
    let reads = [0, 10, 20].map(|pipelines: u8| {
        let (mut world, file) = World::with_fleet(0, FILE);
        for number in 1..=pipelines {
            let pipeline: PipelineName = name(&format!("shop-{number}"));
            world.ok(PipelineAction::Create {
                name: pipeline.clone(),
                source: Source::Remote("https://git.example/shop".into()),
                file: "swell.toml".into(),
                concurrency: 1,
                supersede: true,
                retention: Retention::default(),
                team: None,
            });

            let commit = commit(number);
            let git_ref = "HEAD".into();
            let file = Box::new(file.clone());
            let import = BuildAction::ImportArtifact {
                pipeline: pipeline.clone(),
                commit,
                git_ref,
                artifact: artifact(number),
                file,
                skips_auto: false,
            };

            world.ok(import);
            let stable = Some(ReleaseId { pipeline: pipeline.clone(), number: 1 });
            world.put(&Deployment { stable, ..Deployment::new(name("production"), pipeline) });
        }

        world.ok(FleetAction::Join { info: info(0) });
        world.ok(FleetAction::Join { info: info(1) });
        let leased: Vec<PortLeases> = world.tables.scan(&Scan::all(), 100).unwrap();
        let pairs: BTreeSet<_> = leased.iter().filter_map(|leases| leases.pair(1)).collect();
        assert_eq!(pairs.len(), usize::from(pipelines), "each service has ports of its own");
        world.reads
    });
    assert!(reads[2] - reads[1] <= reads[1] - reads[0], "{reads:?}");
}

#[test]
fn report_longer_than_any_agent_sends_is_cut() {
    let (mut world, _) = World::with_fleet(1, FILE);
    let text = || "x".repeat(100_000);
    let failure = TargetFailure {
        service: None,
        missing_data: None,
        reason: text(),
        hint: text(),
        exit: Some(text()),
        probe: Some(text()),
        output: text(),
        output_blob: None,
    };

    let instance = InstanceObserved {
        service: name("web"),
        release: "shop@1".parse().unwrap(),
        environment: name("production"),
        ports: Default::default(),
        state: InstanceState::Starting,
        restarts: 0,
        has_data: false,
        fails_probe: false,
        is_stalled: false,
        warnings: Vec::new(),
    };

    let report = Report {
        pipeline: name("shop"),
        environment: "production".parse().unwrap(),
        release: None,
        assigned_by: None,
        progress: Progress::Failed,
        serving: false,
        instances: vec![instance; 10_000],
        failure: Some(failure),
        switch: None,
    };

    let action = world.reports(vec![(0, report)]);
    world.ok(action);
    let kept: Observation = world.get(observation_key(&name("shop/production"), 0));
    let bytes = rmp_serde::to_vec_named(&kept).unwrap().len();
    assert!(bytes < 384 << 10, "{bytes}");
    assert_eq!(kept.report.instances.len(), 2 * 64 * 32);
    assert_eq!(kept.report.failure.unwrap().output.len(), 4096);
}

#[test]
fn label_that_no_environment_selects_by_changes_neither_environment_nor_retained_release() {
    let (mut world, file) = World::with_fleet(2, FILE);
    let first = world.deployed(1, &file);
    world.ok(FleetAction::Cordon { name: name("web-1"), why: "disk".into() });
    world.deployed(2, &file);
    let before: Environment = world.get(key("production"));
    world.ok(FleetAction::Join { info: labeled(1, "cache") });
    assert_eq!(world.get::<Environment>(key("production")), before);
    assert_eq!(world.assigned(1), Some(first));
}

#[test]
fn drain_and_return_of_a_target_read_no_deployment_of_other_environments() {
    let reads = |pipelines: u32| {
        let (mut world, _) = World::with_fleet(2, FILE);
        let selector = [("role".to_owned(), "other".to_owned())].into();
        world.ok(EnvironmentAction::Create {
            name: name("other"),
            selector,
            policy: Default::default(),
        });
        (0..pipelines).for_each(|number| {
            world.put(&Deployment::new(name("other"), name(&format!("p{number}"))))
        });
        [
            FleetAction::Drain { name: name("web-1"), why: None, allow_outage: true },
            FleetAction::Uncordon { name: name("web-1") },
        ]
        .map(|action| {
            world.ok(action);
            world.reads
        })
    };
    assert_eq!(reads(1), reads(100));
}

#[test]
fn new_selector_reads_the_leases_of_a_chunk_once_for_all_pipelines() {
    let leases_read = |pipelines: u32| {
        let reads = |foreign: u32| {
            let (mut world, file) = World::with_fleet(2, FILE);
            let stable = world.deployed(1, &file);
            let release: Release = world.get(release_key(&stable));
            for number in 1..pipelines {
                let id = ReleaseId { pipeline: name(&format!("p{number}")), ..stable.clone() };
                world.put(&Release { id: id.clone(), ..release.clone() });
                world.put(&Deployment {
                    stable: Some(id.clone()),
                    ..Deployment::new(name("production"), id.pipeline)
                });
            }

            for number in 0..foreign {
                let pipeline = name(&format!("foreign-{number}"));
                let service = name("web");
                let port = name("http");
                world.put(&PortLeases {
                    chunk: 0,
                    pipeline,
                    environment: name("production"),
                    service,
                    port,
                    first_ports: Default::default(),
                });
            }

            world.ok(select([("role".to_owned(), "none".to_owned())].into()));
            world.ok(FleetAction::Join { info: info(2) });
            world.ok(select(BTreeMap::new()));
            assert_eq!(world.members().len(), 3);
            world.reads
        };
        reads(50) - reads(0)
    };
    assert_eq!([1, 5].map(leases_read), [50, 50]);
}
