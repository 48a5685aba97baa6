//! Tests of the life cycle of tokens, the claims that they allow, and the hash chain of their
//! events.

use swell_records::{
    cluster::Cluster,
    command::Command,
    event::follow_chain,
    fleet::{CACHE_LABEL, Environment, FleetAction, PeerInfo, TargetInfo},
    release::Artifact,
    rollout::Purpose,
    tables::{ReadTables, Scan, key},
    token::{
        Credential, Denial, Grant, JoinTerms, TargetGrant, Token, TokenAction, TokenByExpiry,
        TokenByName, TokenState, default_lifetime, next_machine_expiry,
    },
};
use swell_values::{
    digest::Digest,
    ids::TokenId,
    principal::{Origin, Role},
    service::ServedServices,
    testing::name,
    units::{Millis, Timestamp},
};

use super::{
    admission::{admit_agent, admit_gateway},
    apply::LISTED_MAX,
    *,
};
use crate::testing::{FILE, World, agent_grant, artifact, info};

const MONTH: Millis = Millis::from_secs(30 * 86_400);

fn hash(number: u8) -> Digest {
    Digest::of(&[number])
}

fn create(number: u8, grant: Grant) -> TokenAction {
    TokenAction::Create { hash: hash(number), grant: Box::new(grant), lifetime: MONTH, why: None }
}

fn renew(number: u8, lifetime: Option<Millis>) -> TokenAction {
    TokenAction::Renew { token: TokenId::of(&hash(number)), lifetime, why: None }
}

fn revoke(number: u8) -> TokenAction {
    TokenAction::Revoke { token: TokenId::of(&hash(number)), why: None }
}

fn token(world: &World, number: u8) -> Option<Token> {
    Token::find(&world.tables, &hash(number)).unwrap()
}

fn ada() -> Grant {
    Grant::new(Role::Admin, "ada")
}

fn agent(addresses: &[&str]) -> Grant {
    let TargetInfo { name, region, zone, labels, .. } = info(1);
    let addresses = addresses.iter().map(|address| address.parse().unwrap()).collect();
    Grant {
        target: Some(TargetGrant { region, zone, labels, addresses }),
        ..Grant::new(Role::Agent, name.as_str())
    }
}

fn apply_at(world: &mut World, at: Timestamp, action: TokenAction) {
    let command = Command { at, ..world.command(action) };
    world.propose(command).unwrap();
}

#[test]
fn expired_token_can_be_renewed_and_revoked_one_cannot() {
    let mut world = World::new();
    world.ok(create(2, ada()));
    world.ok(create(1, agent(&[])));
    let first = token(&world, 1).unwrap();
    let end = first.expires_at;
    let states = [first.created_at, Timestamp(end.0 - 1), end].map(|now| first.state(now));
    assert_eq!(states, [TokenState::Active, TokenState::Expiring, TokenState::Expired]);

    let next = |world: &World, now| next_machine_expiry(&world.tables, now).unwrap();
    assert_eq!((next(&world, first.created_at), next(&world, end)), (Some(end), None));
    apply_at(&mut world, end, renew(1, None));
    assert_eq!(
        (token(&world, 1).unwrap().denial(end), next(&world, first.created_at)),
        (None, Some(end.plus(MONTH)))
    );
    assert_eq!([world.ok(revoke(1)).events.len(), world.ok(revoke(1)).events.len()], [1, 0]);
    assert_eq!(
        token(&world, 1).unwrap().denial(Timestamp(0)),
        Some(Denial::TokenRevoked),
        "whatever a clock says"
    );
    assert_eq!(next(&world, end), None);
    let refused = [renew(1, None), create(1, ada()), revoke(3)].map(|action| world.refused(action));
    assert_eq!(refused, ["token_revoked", "exists", "not_found"]);
}

#[test]
fn renewal_without_a_lifetime_repeats_that_of_the_last_renewal() {
    let mut world = World::new();
    let hour = Millis::from_secs(3600);
    world.ok(create(1, ada()));
    world.ok(renew(1, Some(hour)));
    world.ok(renew(1, None));
    assert_eq!(token(&world, 1).unwrap().expires_at, world.now.plus(hour));
}

#[test]
fn sessions_end_with_the_expiry_of_a_secret_and_with_any_revocation() {
    let mut world = World::new();
    world.ok(create(1, ada()));
    let secret = token(&world, 1).unwrap();
    let end = secret.expires_at;
    let last = Timestamp(secret.expires_at.0 - 1);
    assert_eq!(
        [last, end, end.plus(MONTH)].map(|now| secret.sessions_end(now)),
        [Some(end), None, None]
    );

    let of_machine = Token { credential: Credential::Key, ..secret.clone() };
    assert_eq!(of_machine.sessions_end(end), Some(Timestamp(u64::MAX)));
    for valid in [secret, of_machine] {
        assert_eq!(Token { is_revoked: true, ..valid }.sessions_end(last), None);
    }
}

#[test]
fn token_lasts_90_days_for_people_and_a_year_for_machines_by_default() {
    assert_eq!(
        [Role::Admin, Role::Agent].map(default_lifetime),
        [90, 365].map(|days| Millis::from_secs(days * 86_400))
    );
}

#[test]
fn terms_of_a_join_token_are_shown_without_the_empty_lists() {
    let zones = ["a".into(), "b".into()].into();
    let labels = [("role".into(), ["web".into()].into())].into();
    assert_eq!(
        JoinTerms { uses_left: 3, zones, labels, ..JoinTerms::default() }.to_string(),
        "uses=3 zones=a,b labels=role=web"
    );
}

#[test]
fn secret_with_the_same_id_proves_nothing() {
    let mut world = World::new();
    world.ok(create(1, ada()));
    let mut similar = hash(1);
    similar.0[31] ^= 1;
    assert_eq!(Token::find(&world.tables, &similar).unwrap(), None);
}

#[test]
fn token_without_expiry_or_with_a_grant_of_another_role_is_refused() {
    let mut world = World::new();
    world.ok(create(1, ada()));
    let two_years = Millis::from_secs(730 * 86_400);
    world.ok(renew(1, Some(two_years)));
    for lifetime in [Millis(0), Millis(two_years.0 + 1), Millis(u64::MAX)] {
        assert_eq!(
            world.refused(TokenAction::Create {
                hash: hash(2),
                grant: Box::new(ada()),
                lifetime,
                why: None
            }),
            "invalid"
        );
        assert_eq!(world.refused(renew(1, Some(lifetime))), "invalid");
    }

    for grant in [
        Grant::new(Role::System, "rollout"),
        Grant::new(Role::Viewer, "ada lovelace"),
        Grant::new(Role::Runner, "Big"),
        Grant::new(Role::Agent, "web-1"),
        Grant { name: "Big".into(), ..agent(&[]) },
        Grant { role: Role::Viewer, ..agent(&[]) },
        Grant { environments: Some([name("staging")].into()), ..ada() },
        Grant { environments: Some([].into()), ..Grant::new(Role::Gateway, "edge") },
    ] {
        assert_eq!(world.refused(create(2, grant.clone())), "invalid", "{grant:?}");
    }
}

#[test]
fn addresses_of_an_agent_are_bounded() {
    let mut world = World::new();
    let addresses: Vec<String> = (0..=LISTED_MAX).map(|host| format!("192.0.2.{host}")).collect();
    let addresses: Vec<&str> = addresses.iter().map(String::as_str).collect();
    assert_eq!(world.refused(create(1, agent(&addresses))), "invalid");
    world.ok(create(1, agent(&addresses[..LISTED_MAX])));
}

#[test]
fn request_in_flight_creates_no_token_after_its_own_was_revoked() {
    let mut world = World::new();
    world.ok(create(1, ada()));
    let principal = ada()
        .holder()
        .with_origin(Origin { token: Some(TokenId::of(&hash(1))), address: [10, 0, 0, 9].into() });
    let send = |world: &mut World, action: TokenAction| {
        let command = Command { principal: principal.clone(), ..world.command(action) };
        world.propose(command)
    };
    assert_eq!(send(&mut world, create(2, ada())).unwrap().events[0].principal, principal);
    assert_eq!(token(&world, 2).unwrap().created_by, ada().holder(), "only events have the origin");

    world.ok(revoke(1));
    assert_eq!(send(&mut world, create(3, ada())).unwrap_err().code(), "token_revoked");
    send(
        &mut world,
        TokenAction::RecordDenial {
            denial: Denial::TokenRevoked,
            request: "GET /".into(),
            count: 1,
        },
    )
    .unwrap();
}

#[test]
fn token_is_forgotten_30_days_after_its_end_but_not_by_a_jump_of_the_clock() {
    let mut world = World::new();
    world.ok(create(1, ada()));
    let end = token(&world, 1).unwrap().expires_at;
    let early = end.plus(Millis(MONTH.0 - 3_600_000));
    let late = end.plus(Millis(MONTH.0 + 1));
    let mut confirm_and_create = |confirmed: Timestamp, at: Timestamp, number: u8| {
        let mut cluster = Cluster::load(&world.tables).unwrap();
        cluster.clock.confirm(confirmed);
        world.put(&cluster);
        apply_at(&mut world, at, create(number, ada()));
        token(&world, 1).is_some()
    };

    assert!(confirm_and_create(early, early, 2));
    assert!(confirm_and_create(early, late, 3), "nobody has confirmed that time");
    assert!(!confirm_and_create(late, late, 4));
    assert_eq!(world.tables.scan::<TokenByName>(&Scan::all(), 9).unwrap().len(), 3);
    assert_eq!(world.tables.scan::<TokenByExpiry>(&Scan::all(), 9).unwrap().len(), 3);
}

#[test]
fn agent_is_admitted_only_as_granted() {
    let peer = [192, 0, 2, 1].into();
    let own = || TargetInfo { address: peer, ..info(1) };
    let refused = |grant: Grant, info: TargetInfo| {
        admit_agent(&grant, &info, peer).err().map(|mismatch| mismatch.property)
    };
    assert_eq!(refused(agent(&[]), own()), None);

    for (property, info) in [
        ("name", TargetInfo { name: name("db-1"), ..own() }),
        ("region", TargetInfo { region: "other".into(), ..own() }),
        ("zone", TargetInfo { zone: "other".into(), ..own() }),
        ("labels", TargetInfo { labels: [("tier".into(), "payments".into())].into(), ..own() }),
        ("address", TargetInfo { address: [169, 254, 169, 254].into(), ..own() }),
        ("address", TargetInfo { address: [127, 0, 0, 1].into(), ..own() }),
    ] {
        assert_eq!(refused(agent(&[]), info), Some(property));
    }

    assert_eq!(
        refused(agent(&["192.0.2.7"]), TargetInfo { address: [192, 0, 2, 7].into(), ..own() }),
        None
    );
    assert_eq!(refused(agent(&["192.0.2.7"]), own()), Some("address"));
    assert_eq!(refused(ada(), own()), Some("role"));
}

#[test]
fn gateway_is_admitted_only_to_its_environments() {
    let grant =
        Grant { environments: Some([name("staging")].into()), ..Grant::new(Role::Gateway, "edge") };
    let own = "shop/staging/web".parse().unwrap();
    let foreign = "shop/production/web".parse().unwrap();
    let served = admit_gateway(&grant, "edge", &ServedServices::All).unwrap();
    assert!(served.contains(&own) && !served.contains(&foreign));

    let only = ServedServices::Only([own.clone()].into());
    assert_eq!(admit_gateway(&grant, "other", &only).unwrap_err().property, "name");
    assert_eq!(admit_gateway(&grant, "edge", &only), Ok(only));
    for wanted in [
        ServedServices::Only([own, foreign].into()),
        ServedServices::Environments([name("production")].into()),
    ] {
        assert_eq!(admit_gateway(&grant, "edge", &wanted).unwrap_err().claimed, "production");
    }
}

#[test]
fn agent_downloads_only_artifacts_of_pipelines_in_its_environments() {
    let (mut world, file) = World::with_fleet(2, FILE);
    let release = world.release(1, &file);
    let _ = world.release(2, &file);
    let may = |world: &World, agent: &str, number: u8, built_by: &str| {
        let artifact = Artifact {
            pipeline: name(built_by),
            ..world.get(key(artifact(number).digest.hex().as_str()))
        };
        may_download(&world.tables, &agent_grant(agent), &artifact).unwrap()
    };

    assert!(!may(&world, "web-1", 1, "shop"), "nothing is deployed");
    let rollout = world.start(&release, Purpose::Deploy).unwrap();
    assert!(may(&world, "web-1", 1, "shop") && may(&world, "web-1", 1, "other"));
    world.complete(rollout);
    assert!(may(&world, "web-1", 1, "other") && !may(&world, "web-1", 2, "other"));

    let narrowed = Environment {
        selector: [("tier".into(), "payments".into())].into(),
        ..world.get(key("production"))
    };
    world.put(&narrowed);
    world.ok(FleetAction::Join { info: info(7) });
    assert!(!may(&world, "web-7", 1, "shop") && !may(&world, "never-joined", 1, "shop"));
}

#[test]
fn chain_breaks_after_an_event_that_was_changed_or_removed() {
    let mut world = World::new();
    let mut events: Vec<_> =
        (1..=3).flat_map(|number| world.ok(create(number, ada())).events).collect();
    let start = events[0].previous;
    let last = events[2].seq;
    assert_eq!(follow_chain(start, &events), Ok(Cluster::load(&world.tables).unwrap().event_head));
    events[1].principal.name = "eve".into();
    assert_eq!(follow_chain(start, &events), Err(last));
    events.remove(1);
    assert_eq!(follow_chain(start, &events), Err(last));
}

#[test]
fn cache_downloads_only_for_connected_targets_of_its_region_that_proved_their_keys() {
    let (mut world, file) = World::with_fleet(2, FILE);
    let release = world.release(1, &file);
    let own_key = Digest::of(b"key");
    world.ok(FleetAction::Join {
        info: TargetInfo { peer: Some(PeerInfo { key: own_key, port: None }), ..info(1) },
    });

    let cache_in = |region: &str| {
        let labels = [(CACHE_LABEL.to_owned(), "true".to_owned())].into();
        let target = agent_grant("cache").target.map(|target| TargetGrant {
            region: region.into(),
            labels,
            ..target
        });
        Grant { target, ..agent_grant("cache") }
    };

    let may = |world: &World, cache: &Grant, proved: Digest| {
        let artifact: Artifact = world.get(key(artifact(1).digest.hex().as_str()));
        may_download_for(&world.tables, cache, &name("web-1"), proved, &artifact).unwrap()
    };
    assert!(!may(&world, &cache_in("eu"), own_key), "nothing is deployed");

    world.start(&release, Purpose::Deploy).unwrap();
    assert!(may(&world, &cache_in("eu"), own_key));
    assert!(!may(&world, &cache_in("us"), own_key) && !may(&world, &agent_grant("web-0"), own_key));
    assert!(!may(&world, &cache_in("eu"), Digest::of(b"another key")));
    world.connect(1, &[0].into());
    assert!(!may(&world, &cache_in("eu"), own_key), "its session has ended");
}
