//! The commands whose cost is counted, each with the state that it needs.

use swell_records::fleet::outdated::Machine;
use swell_rules::authentication::identity::testing;

use super::*;
use swell_records::certificate::{self, CertificateAction};
use swell_records::domain::{CertificateChoice, DomainAction, DomainTarget, NewDomain, Site};
use swell_records::person::{Claims, IdentityProvider, PersonAction};
use swell_records::registry::{Registry, RegistryAction};
use swell_records::team::{TeamAction, TeamRole};

pub(super) const COMMANDS: &[(&str, Prepare)] = &[
    ("first start of an accessory", |world, file| {
        let mut file = file.clone();
        file.accessory.insert("db".parse().unwrap(), Default::default());
        let release = world.release(9, &file);
        let rollout = world.start(&release, Purpose::Deploy).unwrap();
        RolloutAction::StartAccessories { rollout }.into()
    }),
    ("skip of a tag", |_, _| {
        let tags = [("refs/tags/v1".to_owned(), Some(swell_rules::testing::commit(1)))].into();
        let reason = swell_records::pipeline::SkipReason::OldTag;
        let pipeline = "shop".parse().unwrap();
        swell_records::pipeline::PipelineAction::SkipTags { pipeline, tags, reason }.into()
    }),
    ("record of new errors", |world, file| {
        let (rollout, _) = changed(world, file);
        RolloutAction::RecordNewErrors { rollout, errors: Some(Digest::default()) }.into()
    }),
    ("report of one target", |world, file| {
        let (id, target) = changed(world, file);
        report_of(world, id, target, Progress::Healthy).into()
    }),
    ("report of a failure", |world, file| {
        let (id, target) = changed(world, file);
        report_of(world, id, target, Progress::Failed).into()
    }),
    ("join of a new target", |world, _| {
        FleetAction::Join { info: info(world.index_of_targets()) }.into()
    }),
    ("join with a new agent", |_, _| {
        FleetAction::Join { info: TargetInfo { agent_version: "1".into(), ..info(3) } }.into()
    }),
    ("import of an image", |_, _| {
        ImageAction::Import { name: name("os"), image: Box::default() }.into()
    }),
    ("record of a pulled image", |world, _| {
        let host = "docker.io".to_owned();
        world.ok(RegistryAction::Set(Box::new(Registry { host, ..Registry::default() })));
        let image = Box::default();
        RegistryAction::RecordPull { pipeline: name("shop"), name: name("os"), image }.into()
    }),
    ("removal of an image", |world, _| {
        world.ok(ImageAction::Import { name: name("os"), image: Box::default() });
        ImageAction::Remove { name: name("os") }.into()
    }),
    ("survey of a target", |world, _| {
        world.ok(RestoreAction::Begin);
        RestoreAction::SurveyTarget { target: 0, inventory: Default::default() }.into()
    }),
    ("record of a backup", |_, _| {
        ClusterAction::RecordBackup { manifest: Default::default(), missing_objects: 0 }.into()
    }),
    ("delivery of a forge", |world, _| {
        at_forge(world);
        TriggerAction::Deliver { pipelines: vec![name("shop")], pull_request: None }.into()
    }),
    ("record of commit statuses", |world, _| {
        at_forge(world);
        queued(world);
        let done = world.tables.scan(&Scan::all(), 9).unwrap();
        TriggerAction::RecordStatuses { pipeline: name("shop"), done, failure: None }.into()
    }),
    ("offer of caches", |world, _| offer(running(world)).into()),
    ("new cache", |world, _| {
        let build = running(world);
        let cache = NewCache { key: Default::default(), index: Digest::default() };
        world.ok(offer(build));
        CacheAction::Save { build, attempt: 1, cache, bytes: 1, total_bytes_max: 9 }.into()
    }),
    ("eviction of caches", |world, _| {
        let build = running(world);
        let cache = NewCache { key: Default::default(), index: Digest::default() };
        world.ok(offer(build));
        world.ok(CacheAction::Save { build, attempt: 1, cache, bytes: 1, total_bytes_max: 9 });
        world.ok(ArtifactAction::RecordLevel { level: Level::Low });
        CacheAction::Evict.into()
    }),
    ("cursor of notifications", |_, _| {
        let cursor = NotificationCursor {
            receiver: name("chat"),
            delivered: name("1.0"),
            batch_end: name("2.0"),
        };
        ClusterAction::RecordNotified { cursor }.into()
    }),
    ("registration of a gateway", |_, _| {
        FleetAction::RegisterGateway {
            id: GatewayId("5e".into()),
            name: "edge".into(),
            serves: ServedServices::All,
        }
        .into()
    }),
    ("new domain", |_, _| {
        let site = Site {
            name: name("shop.test"),
            target: DomainTarget::Service(name("shop/production/web")),
        };
        let new = NewDomain {
            site,
            replaces: false,
            shares: false,
            certificate: CertificateChoice::Never,
        };
        DomainAction::Add(Box::new(new)).into()
    }),
    ("default authority", |_, _| {
        let directory = "https://ca.example.com/dir".to_owned();
        let authority = certificate::Authority { directory, ca: None, email: None, binding: None };
        CertificateAction::SetDefaultAuthority { authority: Some(Box::new(authority)) }.into()
    }),
    ("maintenance", |_, _| {
        DomainAction::StartMaintenance { deployment: name("shop/production"), message: None }.into()
    }),
    ("presence of a gateway", |_, _| {
        let gateways = vec![GatewayId("5e".into())];
        FleetAction::RecordGatewayPresence { gateways, is_connected: false }.into()
    }),
    ("removal of a gateway", |world, _| {
        world.ok(FleetAction::RegisterGateway {
            id: GatewayId("5e".into()),
            name: "edge".into(),
            serves: ServedServices::All,
        });
        FleetAction::RemoveGateway { name: "edge".into() }.into()
    }),
    ("end of a condition", |_, _| {
        ClusterAction::RecordConditions { present: Vec::new(), ended: vec!["disk-full".into()] }
            .into()
    }),
    ("schedule of backups", |_, _| {
        ClusterAction::RecordBackupSchedule { server: 1, schedule: None }.into()
    }),
    ("departure of a gateway", |_, _| {
        FleetAction::ForgetGateways { gateways: vec![GatewayId("5e".into())] }.into()
    }),
    ("loss of one target", |world, _| {
        let count = world.index_of_targets();
        world.connect(1, &(1..count).collect());
        FleetAction::DeclareLost { targets: [0].into() }.into()
    }),
    ("silence of one target", |_, _| FleetAction::RecordSilence { targets: [0].into() }.into()),
    ("presence without one target", |world, _| {
        let count = world.index_of_targets();
        world.presence(1, &(1..count).collect()).into()
    }),
    ("service account with a grant", |_, _| {
        TeamAction::CreateServiceAccount { id: name("default/ci"), role: Some(TeamRole::Developer) }
            .into()
    }),
    ("token create", |_, _| {
        let grant = Box::new(Grant::new(Role::Viewer, "ada"));
        TokenAction::Create {
            hash: Default::default(),
            grant,
            lifetime: default_lifetime(Role::Viewer),
            why: None,
        }
        .into()
    }),
    ("person sign-in", |world, _| {
        let provider = Box::new(IdentityProvider::new("https://id.example", "swell"));
        let claims = Box::new(Claims {
            issuer: provider.issuer.clone(),
            subject: "1".into(),
            name: "lin".into(),
            is_name_verified: None,
            groups: Default::default(),
        });
        world.ok(PersonAction::SetProvider { provider: Some(provider) });
        PersonAction::SignIn { claims, refresh_token: Some(vec![1]), token: Default::default() }
            .into()
    }),
    ("identity join", |world, _| {
        world.ok(testing::join_token(1, Role::Agent, testing::uses(1)));
        testing::join(1, 2, testing::agent("new")).into()
    }),
    ("identity renew", |world, _| {
        world.ok(testing::join_token(1, Role::Agent, testing::uses(1)));
        world.ok(testing::join(1, 2, testing::agent("new")));
        IdentityAction::Renew { token: testing::id(2) }.into()
    }),
    ("build request", |_, _| request(9).into()),
    ("build assign", |world, _| {
        BuildAction::Assign { build: queued(world), runner: name("r1") }.into()
    }),
    ("machine version", |_, _| {
        let machine = Machine::Target(0);
        FleetAction::RecordVersion { machine, is_outdated: true }.into()
    }),
    ("runner drain", |_, _| {
        FleetAction::EditRunner { name: name("r1"), labels: None, is_drained: Some(true) }.into()
    }),
    ("runner removal", |world, _| {
        world.ok(FleetAction::RegisterRunner {
            name: name("spare"),
            info: swell_records::build::Resources::default().into(),
        });
        FleetAction::RemoveRunner { name: name("spare") }.into()
    }),
    ("build progress", |world, _| {
        let build = running(world);
        BuildAction::RecordPhase { build, attempt: 1, phase: phase_record(Phase::ALL[0]) }.into()
    }),
    ("build facts", |world, _| {
        BuildAction::RecordFacts { build: running(world), attempt: 1, facts: Box::default() }.into()
    }),
    ("build image", |world, _| {
        let built = Box::new(swell_pipeline_file::BuiltImage {
            image: Default::default(),
            configuration: String::new(),
            bases: Default::default(),
        });
        BuildAction::RecordImage { build: running(world), attempt: 1, built, name: String::new() }
            .into()
    }),
    ("build end", |world, file| {
        let build = running(world);
        for phase in Phase::ALL {
            world.ok(BuildAction::RecordPhase { build, attempt: 1, phase: phase_record(phase) });
        }
        BuildAction::Succeed {
            build,
            attempt: 1,
            artifact: artifact(9),
            file: Box::new(file.clone()),
            log: None,
        }
        .into()
    }),
    ("push", |_, _| {
        let update = RefUpdate {
            name: "refs/heads/main".into(),
            old: None,
            new: Some(commit(1)),
            is_forced: false,
        };
        let bundle = Some((Digest::of(b"bundle"), ByteSize(77)));
        RepositoryAction::Push { repository: name("site"), updates: vec![update], bundle }.into()
    }),
    ("protect", |_, _| {
        RepositoryAction::Protect { repository: name("site"), branch: "release/*".into() }.into()
    }),
    ("unprotect", |_, _| {
        RepositoryAction::Unprotect { repository: name("site"), branch: "main".into() }.into()
    }),
    ("cordon", |_, _| {
        FleetAction::Cordon { name: name("web-3"), why: "its disk is replaced".into() }.into()
    }),
    ("uncordon", |world, _| {
        world.ok(FleetAction::Cordon { name: name("web-3"), why: "its disk is replaced".into() });
        FleetAction::Uncordon { name: name("web-3") }.into()
    }),
    ("admission", |world, _| {
        world.put(&swell_records::fleet::RemovedTarget {
            name: name("gone"),
            index: None,
            generation: 1,
            is_admitted: false,
        });
        FleetAction::Admit { name: name("gone") }.into()
    }),
    ("restart of one target", |_, _| restart().into()),
    ("healing", |_, _| {
        EnvironmentAction::Heal {
            name: name("production"),
            pipeline: name("shop"),
            targets: [3].into(),
        }
        .into()
    }),
    ("move of instances", |_, _| {
        EnvironmentAction::MoveInstances { name: name("production"), pipeline: name("shop") }.into()
    }),
    ("step of a restart", |world, _| {
        world.ok(restart());
        EnvironmentAction::AdvanceRestart {
            name: name("production"),
            pipeline: name("shop"),
            overdue: Default::default(),
        }
        .into()
    }),
    ("relabel", |_, _| {
        let labels = [("rack".to_owned(), Some("7".to_owned()))].into();
        FleetAction::Relabel { name: name("web-3"), labels, allow_outage: false }.into()
    }),
    ("drain", |_, _| {
        FleetAction::Drain { name: name("web-3"), why: None, allow_outage: false }.into()
    }),
    ("drain with a loss of data", |_, _| {
        let drain = FleetAction::Drain { name: name("web-3"), why: None, allow_outage: false };
        Action::with_data_loss(drain, true)
    }),
    ("target rename", |world, _| {
        world.connect(1, &[0].into());
        FleetAction::Rename { name: name("web-3"), to: name("db-3") }.into()
    }),
    ("environment create", |world, _| {
        EnvironmentAction::Create {
            name: name("staging"),
            selector: label_one_target(world),
            policy: Default::default(),
        }
        .into()
    }),
    ("selector edit", |world, _| {
        let selector = [("role".into(), "none".into())].into();
        world.ok(EnvironmentAction::Create {
            name: name("staging"),
            selector,
            policy: Default::default(),
        });
        let edit = EnvironmentEdit {
            selector: Some(label_one_target(world)),
            ..EnvironmentEdit::default()
        };
        EnvironmentAction::Edit { name: name("staging"), edit }.into()
    }),
    ("policy edit", |_, _| {
        let edit = EnvironmentEdit { min_bake: Some(Millis(5000)), ..EnvironmentEdit::default() };
        EnvironmentAction::Edit { name: name("production"), edit }.into()
    }),
    ("undeploy", |_, _| undeploy().into()),
    ("environment rename", |world, _| {
        after_undeploy(
            world,
            EnvironmentAction::Rename { name: name("production"), to: name("live") },
        )
    }),
    ("environment removal", |world, _| {
        after_undeploy(world, EnvironmentAction::Remove { name: name("production"), why: None })
    }),
    ("pipeline rename", |world, _| {
        after_undeploy(world, PipelineAction::Rename { name: name("shop"), to: name("store") })
    }),
    ("pipeline removal", |world, _| {
        after_undeploy(world, PipelineAction::Remove { name: name("shop") })
    }),
    ("freeze", |_, _| freeze().into()),
    ("unfreeze", |world, _| {
        world.ok(freeze());
        EnvironmentAction::Unfreeze { name: name("production") }.into()
    }),
    ("rollout start", |world, file| {
        let release = world.release(2, file);
        let environment = name("production");
        RolloutAction::Create {
            environment,
            release,
            purpose: Purpose::Deploy,
            why: None,
            if_plan: None,
            force: false,
            options: Default::default(),
        }
        .into()
    }),
    ("wave start", |world, file| {
        let rollout = rolling(world, file);
        let targets = world.wave_targets(rollout);
        assert_eq!(targets.len(), 1, "the first wave is as large in every fleet");
        RolloutAction::AssignTargets { rollout, targets, left_out: Default::default() }.into()
    }),
    ("elapsed time of a gate", |world, file| {
        let (rollout, _) = changed(world, file);
        let elapsed = Millis(5000);
        RolloutAction::RecordElapsed { rollout, wave: 0, step: 0, clock_starts: 1, elapsed }.into()
    }),
    ("verdict", |world, file| {
        let (rollout, target) = changed(world, file);
        let healthy = report_of(world, rollout, target, Progress::Healthy);
        world.ok(healthy);
        let gate = Gate::Convergence;
        let verdict = Verdict::Pass;
        RolloutAction::RecordVerdict {
            rollout,
            wave: 0,
            step: 0,
            gate,
            verdict,
            evidence: evidence(verdict),
        }
        .into()
    }),
    ("next round of analysis", |world, file| {
        RolloutAction::BeginRound { rollout: changed(world, file).0, after: 0 }.into()
    }),
    ("end of the warm time", |world, file| {
        world.deployed(2, file);
        let rollout = world.deployment().split.unwrap().rollout;
        EnvironmentAction::StopWarmRelease {
            name: name("production"),
            pipeline: name("shop"),
            rollout,
        }
        .into()
    }),
    ("step of the watch", |world, file| {
        world.deployed(2, file);
        let split = world.deployment().split.unwrap();
        let step = swell_records::rollout::watch::WatchStep::KeepWarm;
        RolloutAction::Watch { rollout: split.rollout, after: 0, step }.into()
    }),
    ("record of failing requests", |_, _| {
        let failing = Some(FailingRequests {
            requests: 100,
            errors: 50,
            fault: Default::default(),
            ..Default::default()
        });
        EnvironmentAction::RecordFailingRequests {
            name: name("production"),
            pipeline: name("shop"),
            failing,
        }
        .into()
    }),
    ("pause", |world, file| {
        RolloutAction::Pause { rollout: rolling(world, file), why: Some("lunch".into()) }.into()
    }),
    ("skip of bakes", |world, file| {
        let why = Some("it burns".into());
        RolloutAction::SkipBakes { rollout: rolling(world, file), force: false, why }.into()
    }),
    ("abort", |world, file| {
        RolloutAction::Abort { rollout: changed(world, file).0, why: Some("it burns".into()) }
            .into()
    }),
    ("return of one target", |world, file| {
        let (rollout, target) = changed(world, file);
        world.ok(RolloutAction::Abort { rollout, why: Some("it burns".into()) });
        RolloutAction::RevertTargets { rollout, targets: [target].into() }.into()
    }),
    ("change of every target", |world, _| {
        let rollout = whole_fleet(world);
        let targets = world.wave_targets(rollout);
        RolloutAction::AssignTargets { rollout, targets, left_out: Default::default() }.into()
    }),
    ("end of a rollout", |world, _| {
        let rollout = whole_fleet(world);
        world.change_wave(rollout);
        let healthy = report(world, rollout, 0, Progress::Healthy);
        let reports = world.reports(
            world.wave_targets(rollout).iter().map(|target| (target, healthy.clone())).collect(),
        );
        world.ok(reports);
        let gate = Gate::Convergence;
        let verdict = Verdict::Pass;
        RolloutAction::RecordVerdict {
            rollout,
            wave: 0,
            step: 0,
            gate,
            verdict,
            evidence: evidence(verdict),
        }
        .into()
    }),
    ("return of every target", |world, _| {
        let rollout = whole_fleet(world);
        world.change_wave(rollout);
        let targets = world.wave_targets(rollout);
        world.ok(RolloutAction::Abort { rollout, why: Some("it burns".into()) });
        RolloutAction::RevertTargets { rollout, targets }.into()
    }),
];
