//! Tests against golden bytes: data from earlier versions must still be read, and must still be
//! written in the same way. Also tests that encoded keys sort as keys do.

#![allow(clippy::unwrap_used)]

mod optional_fields;

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use swell_records::{
    archive::{ArchiveEntry, ArchiveKind, ArchiveSegment, NumberRanges, SegmentSummary},
    authority::Authority,
    backup::BackupStatus,
    build::{
        Build, BuildAction, BuildByCommit, BuildByPipeline, BuildCount, LiveAttempt, OpenBuild,
        PipelineLoad, QueuedBuild, QueuedByRef, Runner, RunnerLoad, cache,
    },
    certificate::{self, CertificateAction, CertificateSettings, HostCertificate},
    clone::{CloneKey, ClonePurpose, ClonedData, ClonedVolume, DataClone},
    cluster::{Cluster, actor_failure::ActorFailure},
    command::{ClusterAction, Command},
    condition::{Condition, ConditionKind, RecordedCondition},
    data::{Destination, Home, Volume},
    domain::{
        CallableService, CertificateChoice, Domain, DomainAction, DomainTarget, Frontend,
        GatewayFrontend, Maintenance, NewDomain, Site,
    },
    flag::{FlagAction, FlagEdit, FlagSet},
    fleet::{
        Environment, EnvironmentMembers, LostTargets, ObservedTargets, PortLeases, Presence,
        RegisteredGateway, RemovedTarget, Target, TargetAttributes, TargetByAddress, TargetByName,
        TargetsByLabel,
        chunk::TargetChunk,
        observation::{Observation, Progress},
        outdated::OutdatedMachines,
    },
    idempotency::{IdempotencyKeyByTime, IdempotencyRecord},
    image::{ImageAction, ImageByName, StoredImage},
    lifecycle::{Cleanup, ReleaseNumbers},
    notification::NotificationCursor,
    person,
    pipeline::{ConsideredRef, Pipeline},
    release::{Artifact, ArtifactByPipeline, ArtifactExpiry, ArtifactUse, Release, ReleaseUse},
    repository::{Bundle, Ref, RefUpdate, Repository, RepositoryAction},
    restore::Restore,
    rollout::{
        Deployment, DeploymentByPipeline, OpenRollout, Purpose, RolloutByPipeline, RolloutEvidence,
        RolloutHead, RolloutPlan, RolloutPlanTargets, RolloutTargets, Verdict,
    },
    secret::{Content, NewVersion, ReleaseSecrets, SealedValue, Secret, SecretAction},
    server::{ServerAction, Servers},
    tables::{ReadTables, Record, Scan, Table, Tables},
    task::{OpenTask, TaskAction, TaskHistory, TaskRun},
    team,
    token::{Grant, Token, TokenAction, TokenByExpiry, TokenByName},
    trigger::{Forge, Trigger, TriggerByRepository, status::PendingStatus},
};
use swell_rules::{
    authentication::identity::testing::set_authority,
    source::trigger::testing::at_forge,
    testing::{FILE, World, artifact, commit, server_info},
};
use swell_values::{
    ids::GatewayId,
    principal::Role,
    service::ServedServices,
    subject::Subject,
    testing::name,
    units::{ByteSize, Millis, Timestamp},
};

/// Each line has a table's name, a key and a value. `print_golden` prints the lines. From version
/// 0.2.0 on, only add lines.
const GOLDEN: &str = include_str!("golden.txt");

/// Decodes as the table's record and encodes again.
fn again<R: Record>(value: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let record: R = decode(value).unwrap();
    (encode_key(&record.key()), encode(&record).unwrap())
}

fn first<R: Record>(world: &World) -> Option<(Vec<u8>, Vec<u8>)> {
    let records = world.tables.scan::<R>(&Scan::all(), 1).unwrap();
    records.first().map(|record| (encode_key(&record.key()), encode(record).unwrap()))
}

/// Calls `$function::<Record>($argument)` with the record of `$table`.
macro_rules! of_table {
    ($table:expr, $function:ident($argument:expr)) => {
        match $table {
            Table::Cluster => $function::<Cluster>($argument),
            Table::Servers => $function::<Servers>($argument),
            Table::Tokens => $function::<Token>($argument),
            Table::TokensByName => $function::<TokenByName>($argument),
            Table::Authority => $function::<Authority>($argument),
            Table::IdentityProvider => $function::<person::IdentityProvider>($argument),
            Table::People => $function::<person::Person>($argument),
            Table::PeopleByAccount => $function::<person::PersonByAccount>($argument),
            Table::PeopleByRenewal => $function::<person::PersonByRenewal>($argument),
            Table::ConfirmedLogins => $function::<person::ConfirmedLogin>($argument),
            Table::Secrets => $function::<Secret>($argument),
            Table::SealedValues => $function::<SealedValue>($argument),
            Table::ReleaseSecrets => $function::<ReleaseSecrets>($argument),
            Table::TokensByExpiry => $function::<TokenByExpiry>($argument),
            Table::Repositories => $function::<Repository>($argument),
            Table::Refs => $function::<Ref>($argument),
            Table::Bundles => $function::<Bundle>($argument),
            Table::Pipelines => $function::<Pipeline>($argument),
            Table::Cleanups => $function::<Cleanup>($argument),
            Table::Restore => $function::<Restore>($argument),
            Table::ReleaseNumbers => $function::<ReleaseNumbers>($argument),
            Table::ConsideredRefs => $function::<ConsideredRef>($argument),
            Table::Forges => $function::<Forge>($argument),
            Table::Triggers => $function::<Trigger>($argument),
            Table::TriggersByRepository => $function::<TriggerByRepository>($argument),
            Table::PendingStatuses => $function::<PendingStatus>($argument),
            Table::Builds => $function::<Build>($argument),
            Table::BuildsByInputs => $function::<cache::BuildByInputs>($argument),
            Table::Caches => $function::<cache::SavedCache>($argument),
            Table::CachesByUse => $function::<cache::CacheByUse>($argument),
            Table::CacheTotals => $function::<cache::CacheTotals>($argument),
            Table::BuildsByCommit => $function::<BuildByCommit>($argument),
            Table::OpenBuilds => $function::<OpenBuild>($argument),
            Table::Artifacts => $function::<Artifact>($argument),
            Table::Images => $function::<StoredImage>($argument),
            Table::HostCertificates => $function::<HostCertificate>($argument),
            Table::DefaultAuthority => $function::<certificate::DefaultAuthority>($argument),
            Table::Domains => $function::<Domain>($argument),
            Table::Maintenance => $function::<Maintenance>($argument),
            Table::CallableServices => $function::<CallableService>($argument),
            Table::GatewayFrontends => $function::<GatewayFrontend>($argument),
            Table::ImagesByName => $function::<ImageByName>($argument),
            Table::Registries => $function::<swell_records::registry::Registries>($argument),
            Table::Releases => $function::<Release>($argument),
            Table::Environments => $function::<Environment>($argument),
            Table::EnvironmentMembers => $function::<EnvironmentMembers>($argument),
            Table::Targets => $function::<Target>($argument),
            Table::TargetsByName => $function::<TargetByName>($argument),
            Table::RemovedTargets => $function::<RemovedTarget>($argument),
            Table::Presence => $function::<Presence>($argument),
            Table::Deployments => $function::<Deployment>($argument),
            Table::DeploymentsByPipeline => $function::<DeploymentByPipeline>($argument),
            Table::Rollouts => $function::<RolloutHead>($argument),
            Table::RolloutPlans => $function::<RolloutPlan>($argument),
            Table::RolloutPlanTargets => $function::<RolloutPlanTargets>($argument),
            Table::RolloutTargets => $function::<RolloutTargets>($argument),
            Table::RolloutEvidence => $function::<RolloutEvidence>($argument),
            Table::OpenRollouts => $function::<OpenRollout>($argument),
            Table::Observations => $function::<Observation>($argument),
            Table::PortLeases => $function::<PortLeases>($argument),
            Table::TargetAttributes => $function::<TargetAttributes>($argument),
            Table::ObservedTargets => $function::<ObservedTargets>($argument),
            Table::TargetsByAddress => $function::<TargetByAddress>($argument),
            Table::TargetsByLabel => $function::<TargetsByLabel>($argument),
            Table::LostTargets => $function::<LostTargets>($argument),
            Table::Runners => $function::<Runner>($argument),
            Table::Gateways => $function::<RegisteredGateway>($argument),
            Table::OutdatedMachines => $function::<OutdatedMachines>($argument),
            Table::BackupStatus => $function::<BackupStatus>($argument),
            Table::Conditions => $function::<RecordedCondition>($argument),
            Table::ActorFailures => $function::<ActorFailure>($argument),
            Table::NotificationCursors => $function::<NotificationCursor>($argument),
            Table::IdempotencyKeys => $function::<IdempotencyRecord>($argument),
            Table::IdempotencyKeysByTime => $function::<IdempotencyKeyByTime>($argument),
            Table::QueuedBuilds => $function::<QueuedBuild>($argument),
            Table::QueuedByRef => $function::<QueuedByRef>($argument),
            Table::PipelineLoads => $function::<PipelineLoad>($argument),
            Table::LiveAttempts => $function::<LiveAttempt>($argument),
            Table::RunnerLoads => $function::<RunnerLoad>($argument),
            Table::ReleaseUses => $function::<ReleaseUse>($argument),
            Table::ArtifactUses => $function::<ArtifactUse>($argument),
            Table::ArtifactExpiries => $function::<ArtifactExpiry>($argument),
            Table::ArchiveEntries => $function::<ArchiveEntry>($argument),
            Table::ArchiveSegments => $function::<ArchiveSegment>($argument),
            Table::BuildsByPipeline => $function::<BuildByPipeline>($argument),
            Table::ArtifactsByPipeline => $function::<ArtifactByPipeline>($argument),
            Table::BuildCounts => $function::<BuildCount>($argument),
            Table::RolloutsByPipeline => $function::<RolloutByPipeline>($argument),
            Table::TaskRuns => $function::<TaskRun>($argument),
            Table::OpenTasks => $function::<OpenTask>($argument),
            Table::TaskHistories => $function::<TaskHistory>($argument),
            Table::Flags => $function::<FlagSet>($argument),
            Table::Teams => $function::<team::Team>($argument),
            Table::Ownerships => $function::<team::Ownership>($argument),
            Table::Grants => $function::<team::Grant>($argument),
            Table::GrantsByScope => $function::<team::GrantByScope>($argument),
            Table::Clones => $function::<DataClone>($argument),
            Table::Volumes => $function::<Volume>($argument),
            Table::Destination => $function::<Destination>($argument),
            Table::ServiceAccounts => $function::<team::ServiceAccount>($argument),
        }
    };
}

#[test]
fn former_values_are_read_and_written_the_same() {
    let mut seen = BTreeSet::new();
    for line in GOLDEN.lines() {
        let [table, key, value] = line.split(' ').collect::<Vec<_>>()[..] else {
            panic!("not three words: {line}")
        };
        let table = *Table::ALL.iter().find(|known| known.name() == table).unwrap();
        let key = hex::decode(key.trim_matches('-')).unwrap();
        let value = hex::decode(value).unwrap();
        let again = of_table!(table, again(&value));
        assert_eq!(
            (hex::encode(again.0), hex::encode(again.1)),
            (hex::encode(key), hex::encode(value)),
            "{}",
            table.name()
        );
        seen.insert(table);
    }
    assert_eq!(seen, BTreeSet::from(Table::ALL), "each table has its golden bytes");
}

/// Version 0.2.0 left most records of 0.1.0 as they were, so a cluster may still hold them.
/// Remove a line only if a step of `rules::control_plane::upgrade` rewrites all records of its
/// table.
#[test]
fn values_of_the_first_version_are_read() {
    for line in include_str!("golden-0.1.0.txt").lines() {
        let words = Vec::from_iter(line.split(' '));
        let table = *Table::ALL.iter().find(|known| known.name() == words[0]).unwrap();
        let value = hex::decode(words[2]).unwrap();
        of_table!(table, again(&value));
    }
}

#[test]
#[ignore = "prints golden bytes for formats that are new"]
fn print_golden() {
    let (mut world, file) = World::with_fleet(2, FILE);
    world.ok(RepositoryAction::Create {
        name: name("site"),
        default_branch: "main".into(),
        team: None,
    });
    let update = RefUpdate {
        name: "refs/heads/main".into(),
        old: None,
        new: Some(commit(1)),
        is_forced: false,
    };

    let bundle = Some((artifact(9).digest, ByteSize(77)));
    world.ok(RepositoryAction::Push { repository: name("site"), updates: vec![update], bundle });
    world.ok(ServerAction::Found { server: 1, info: server_info(1).into() });
    at_forge(&mut world);

    let release = world.release(1, &file);
    let rollout = world.start(&release, Purpose::Deploy).unwrap();
    world.change_wave(rollout);
    let target = world.wave_targets(rollout).min().unwrap();
    world.report(target, Some(&release), Progress::Healthy, true);
    world.judge(rollout, Verdict::Pass).unwrap();
    world.report(0, None, Progress::Fetching, false);

    let live = world.request(2);
    world.ok(BuildAction::Assign { build: live, runner: name("r1") });
    let inputs = artifact(9).digest;
    let of_cache = cache::CacheKey::default();
    world.ok(cache::CacheAction::Offer {
        build: live,
        attempt: 1,
        lookup: cache::Lookup { inputs, caches: vec![of_cache], ..Default::default() },
        intact: None,
    });

    let saved = cache::NewCache { key: of_cache, index: inputs };
    world.ok(cache::CacheAction::Save {
        build: live,
        attempt: 1,
        cache: saved,
        bytes: 7,
        total_bytes_max: 70,
    });

    world.tables.put(&cache::BuildByInputs { inputs, build: live }).unwrap();
    world.request(3);
    world.put(&RemovedTarget {
        name: name("web-9"),
        index: Some(9),
        generation: 1,
        is_admitted: false,
    });
    world.put(&OutdatedMachines { targets: [1].into(), ..Default::default() });
    let authority = certificate::Authority {
        directory: "https://ca.example.com/dir".into(),
        ca: None,
        email: None,
        binding: None,
    };

    world.put(&certificate::DefaultAuthority { authority: authority.clone() });
    let settings = Box::new(CertificateSettings {
        environment: name("production"),
        gateways: Default::default(),
        authority,
    });
    world.ok(CertificateAction::Request { host: name("shop.example.com"), settings });
    world.ok(ImageAction::Import { name: name("debian:13"), image: Box::default() });
    world.put(&swell_records::registry::Registries::default());

    let expiry = ArtifactExpiry { expires_at: Timestamp(7), digest: artifact(9).digest };
    world.tables.put(&expiry).unwrap();
    world
        .tables
        .put(&Cleanup { subject: Subject::Pipeline(name("blog")), successor: None })
        .unwrap();
    world.tables.put(&ReleaseNumbers { pipeline: name("blog"), next_release: 4 }).unwrap();
    world.tables.put(&Restore { first_release: 1001, ..Restore::default() }).unwrap();

    let summary = SegmentSummary {
        kind: ArchiveKind::Builds,
        is_index: false,
        digest: artifact(9).digest,
        bytes: 900,
        count: 3,
        numbers: NumberRanges::of([1, 2, 7]),
        subjects: None,
        first_at: Timestamp(1),
        last_at: Timestamp(2),
    };

    world.tables.put(&ArchiveSegment { level: 1, number: 4, summary }).unwrap();
    let cursor = NotificationCursor {
        receiver: name("chat"),
        delivered: name("7.0"),
        batch_end: name("9.1"),
    };
    world.tables.put(&cursor).unwrap();

    let serves = ServedServices::All;
    world
        .tables
        .put(&RegisteredGateway {
            id: GatewayId("5e".into()),
            name: "edge".into(),
            serves,
            revision: 7,
            disconnected_at: None,
            is_lost: false,
        })
        .unwrap();

    world
        .tables
        .put(&LostTargets {
            chunk: 0,
            targets: TargetChunk::of(&[3].into(), 0),
            since: [(3, world.now)].into(),
        })
        .unwrap();

    world.ok(ClusterAction::RecordActorFailure {
        subject: Subject::Cluster,
        why: Some("it fails".into()),
    });

    let condition = Condition {
        id: "store-full".into(),
        kind: ConditionKind::StoreFull,
        subject: Subject::Cluster,
        pipeline: None,
        count: 1,
        summary: "it is full".into(),
        detail: None,
        remedy: "add space".into(),
        cause: None,
    };

    world.ok(ClusterAction::RecordConditions { present: vec![condition], ended: Vec::new() });
    world.ok(ClusterAction::RecordBackup { manifest: artifact(9).digest, missing_objects: 1 });
    let with_key =
        RepositoryAction::Create { name: name("docs"), default_branch: "main".into(), team: None };
    let command = Command { idempotency_key: Some("again".into()), ..world.command(with_key) };
    world.propose(command).unwrap();

    let grant = Box::new(Grant {
        environments: Some([name("production")].into()),
        ..Grant::new(Role::Gateway, "edge")
    });
    world.ok(set_authority(1));

    let version = Some(NewVersion { content: Content::Sealed(vec![1]), is_text: true });
    world.ok(SecretAction::Set {
        id: name("db"),
        environment: None,
        version,
        scope: None,
        why: None,
    });

    let provider = Box::new(person::IdentityProvider::new("https://id.example", "swell"));
    let claims = Box::new(person::Claims {
        issuer: provider.issuer.clone(),
        subject: "1".into(),
        name: "lin@example.com".into(),
        is_name_verified: Some(true),
        groups: ["shop".into()].into(),
    });
    let token = swell_values::digest::Digest([255; 32]);
    let sign_in = swell_values::ids::TokenId::of(&token);
    world.ok(person::PersonAction::SetProvider { provider: Some(provider) });
    world.ok(person::PersonAction::SignIn { claims, refresh_token: Some(vec![1]), token });
    world.ok(person::PersonAction::ConfirmLogin { code: token, sign_in });

    let pins = [(name("production"), [(name("db"), 1)].into())].into();
    world.put(&ReleaseSecrets {
        release: name("shop@1"),
        git_ref: Some("refs/heads/main".to_owned()),
        pins,
    });
    world.ok(TokenAction::Create {
        hash: artifact(9).digest,
        grant,
        lifetime: Millis::from_secs(60),
        why: None,
    });

    world.put(&Deployment { stable: Some(name("shop@1")), ..world.deployment() });
    let environment = name("production");
    let pipeline = name("shop");
    let (task, service, timeout, target, input) = Default::default();
    world.ok(TaskAction::Request {
        environment,
        pipeline,
        task,
        command: vec!["true".into()],
        service,
        timeout,
        target,
        input,
    });

    let edit = FlagEdit::Set {
        shares: Default::default(),
        users: Default::default(),
        unlisted: Default::default(),
    };
    world.ok(FlagAction {
        environment: name("production"),
        pipeline: name("shop"),
        name: name("new"),
        edit,
        why: None,
    });

    let site = Site {
        name: name("shop.test"),
        target: DomainTarget::Service(name("shop/production/web")),
    };
    let new =
        NewDomain { site, replaces: false, shares: false, certificate: CertificateChoice::Never };
    world.ok(DomainAction::Add(Box::new(new)));
    world.ok(DomainAction::StartMaintenance { deployment: name("shop/production"), message: None });
    let frontend = Frontend {
        http: "0.0.0.0:80".parse().ok(),
        https: None,
        hosts: Default::default(),
        internal: None,
        timeout_max: None,
    };
    world.put(&GatewayFrontend { gateway: "edge".into(), serves: ServedServices::All, frontend });
    world.put(&CallableService {
        service: name("pay/production/api"),
        offset: 7,
        exposure: Default::default(),
    });

    let home = Home { index: 1, name: name("web-1") };
    let volume = Volume::new(name("shop+db/production"), name("db"), home.clone(), world.now);
    world.put(&volume);
    let data = ClonedData::Awaited(2);
    world.put(&DataClone {
        key: CloneKey { deployment: name("shop/production"), id: swell_values::ids::CloneId(7) },
        purpose: ClonePurpose::BackupTest,
        target: home,
        releases: vec![name("shop+db@1")],
        volumes: vec![ClonedVolume { volume: volume.volume_key(), holds_schema: true, data }],
        build: None,
        last_migration: None,
        created_at: world.now,
        expires_at: world.now,
        revision: 7,
    });
    world.put(&Destination { location: "/backups".into(), ..Destination::default() });

    world.put(&team::Team::new(name("pay")));
    let role = Some(team::TeamRole::Developer);
    world.ok(team::TeamAction::CreateServiceAccount { id: name("default/ci"), role });

    let plain = world.clone();
    optional_fields::fill(&mut world);
    for table in Table::ALL {
        let mut shapes = vec![of_table!(table, first(&plain)), of_table!(table, first(&world))];
        shapes.dedup();
        for shape in shapes {
            match shape {
                Some((key, value)) => {
                    println!("golden {} -{} {}", table.name(), hex::encode(key), hex::encode(value))
                }
                None => println!("missing {}", table.name()),
            }
        }
    }
}

#[test]
fn newer_format_is_refused_by_number() {
    let mut bytes = encode(&7_u64).unwrap();
    bytes[0] = 2;
    assert_eq!(decode::<u64>(&bytes), Err(CodecError::UnknownFormat(2)));
    assert_eq!(decode::<u64>(&[]), Err(CodecError::Empty));
    assert!(matches!(
        decode::<u64>(&bytes[..1].iter().map(|_| 1).collect::<Vec<_>>()),
        Err(CodecError::Undecodable(_))
    ));
}

fn part() -> impl Strategy<Value = KeyPart> {
    prop_oneof![
        prop_oneof![0..3_u64, any::<u64>()].prop_map(KeyPart::Number),
        prop_oneof!["[ab\u{0}\u{1}\u{2}\u{3}\u{ff}]{0,3}", any::<String>()].prop_map(KeyPart::Text),
    ]
}

pub fn any_key() -> impl Strategy<Value = Key> {
    prop::collection::vec(part(), 0..4).prop_map(Key)
}

proptest! {
    #[test]
    fn encoded_keys_are_ordered_as_keys(a in any_key(), b in any_key()) {
        let bytes_a = encode_key(&a);
        let bytes_b = encode_key(&b);
        prop_assert_eq!(a.cmp(&b), bytes_a.cmp(&bytes_b));
        let within = bytes_b >= bytes_a && bytes_b < end_of_prefix(bytes_a);
        prop_assert_eq!(b.0.starts_with(&a.0), within);
    }
}
