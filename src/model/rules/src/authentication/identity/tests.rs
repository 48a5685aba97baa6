//! Joining, renewal and the CA.

use std::collections::BTreeMap;
use swell_records::remedy::{Manage, Step};

use swell_records::{
    authority::{AUTHORITIES_KEPT, Authority},
    build::Runner,
    identity::{Applicant, Claims, IdentityAction, IdentityRejection},
    rejection::Rejection,
    server::{ServerAction, Servers},
    tables::{ReadTables as _, key},
    token::{Denial, Grant, JoinTerms, Token, TokenAction, TokenState, next_machine_expiry},
};
use swell_values::{
    ids::TokenId,
    principal::Role,
    testing::name,
    units::{Millis, Timestamp},
};
use swell_wire::identity::is_renewal_due;

use super::{
    peer::{PeerRefusal, identify},
    testing::{DAY, agent, hash, id, join, join_token, set_authority, uses},
};
use crate::{
    authentication::token::{
        apply::LISTED_MAX,
        proof::{Finding, Proof, Usage},
    },
    testing::{World, server_info},
};

fn denial(world: &World, proof: Proof, usage: Usage) -> Option<Denial> {
    match proof.check(&world.tables, usage, world.now).unwrap() {
        Finding::Valid(_) => None,
        Finding::Denied(_, denial) => Some(denial),
        Finding::Unknown => Some(Denial::UnknownToken),
    }
}

/// A cluster that the agent `web` has joined with key 10. The join token 1 has one use left.
fn joined() -> World {
    let mut world = World::new();
    world.ok(join_token(1, Role::Agent, uses(2)));
    world.ok(join(1, 10, agent("web")));
    world
}

#[test]
fn repeated_join_costs_no_use_and_name_is_free_only_after_revocation() {
    let mut world = joined();
    assert!(world.ok(join(1, 10, agent("web"))).events.is_empty());
    assert_eq!(world.refused(join(1, 10, agent("other"))), "key_used");
    assert_eq!(world.refused(join(1, 11, agent("web"))), "name_taken");
    assert_eq!(world.refused(join(1, 11, agent("no\0name"))), "invalid");

    world.ok(TokenAction::Revoke { token: id(10), why: None });
    assert_eq!(world.refused(join(1, 10, agent("web"))), "key_used");
    world.ok(join(1, 11, agent("web")));
    assert_eq!(world.refused(join(1, 12, agent("db"))), "join_token_used_up");
    assert_eq!(world.refused(join(11, 12, agent("db"))), "not_found");

    world.wall_offset = DAY.0 as i64;
    assert_eq!(world.refused(join(1, 12, agent("db"))), "join_token_expired");
    world.ok(join(1, 11, agent("web")));
    world.ok(TokenAction::Revoke { token: id(1), why: None });
    assert_eq!(world.refused(join(1, 11, agent("web"))), "token_revoked");
}

#[test]
fn joiner_claims_only_what_its_token_allows() {
    let mut world = World::new();
    let labels = [("role", "web"), ("rack", "*")]
        .map(|(name, value)| (name.to_owned(), [value.to_owned()].into()))
        .into();
    let terms = JoinTerms { labels, zones: ["a".to_owned()].into(), ..uses(9) };
    world.ok(join_token(1, Role::Agent, terms.clone()));
    world.ok(join_token(
        2,
        Role::Agent,
        JoinTerms { addresses: [[192, 0, 2, 7].into()].into(), ..terms.clone() },
    ));

    let claims = [
        (1, "a", "role", "web", 1, true),
        (1, "a", "rack", "7", 1, true),
        (2, "a", "role", "web", 7, true),
        (1, "default", "role", "web", 1, false),
        (1, "a", "role", "db", 1, false),
        (1, "a", "tier", "web", 1, false),
        (1, "a", "role", "web", 7, false),
        (2, "a", "role", "web", 1, false),
    ];

    for (key, (token, zone, label, value, host, is_allowed)) in (10..).zip(claims) {
        let labels = [(label.to_owned(), value.to_owned())].into();
        let address = Some([192_u8, 0, 2, host].into());
        let applicant = Applicant::Agent {
            name: format!("web-{key}"),
            region: None,
            zone: Some(zone.to_owned()),
            labels,
            address,
        };
        let refused =
            world.try_apply(join(token, key, applicant)).err().map(|rejection| rejection.code());
        assert_eq!(refused, (!is_allowed).then_some("not_granted"), "{key}");
    }

    assert_eq!(world.refused(join(1, 30, Applicant::Server(server_info(2).into()))), "not_granted");
    for (role, terms) in [
        (Role::Admin, uses(1)),
        (Role::System, uses(1)),
        (Role::Agent, uses(0)),
        (Role::Runner, terms),
    ] {
        assert_eq!(world.refused(join_token(3, role, terms)), "invalid");
    }
}

#[test]
fn remedy_for_a_refused_claim_names_the_option_that_helps() {
    let mut world = joined();
    let mut remedy = |zone, address| {
        let applicant = Applicant::Agent {
            name: "db".into(),
            region: None,
            zone,
            labels: BTreeMap::new(),
            address,
        };
        world.try_apply(join(1, 11, applicant)).unwrap_err().remedies().remove(0)
    };

    assert_eq!(remedy(Some("b".into()), None), Manage::CreateJoinTokenFor("zone".into()).into());
    assert_eq!(remedy(None, Some([192_u8, 0, 2, 7].into())), Step::UseOwnAddress.into());
}

#[test]
fn join_token_names_environments_only_for_gateways_and_labels_only_with_printable_or_empty_values()
{
    let environments = |count: usize| {
        let listed = (0..count).map(|number| name(&format!("stage-{number}"))).collect();
        JoinTerms { environments: Some(listed), ..uses(1) }
    };
    let label = |value: &str| JoinTerms {
        labels: [("role".to_owned(), [value.to_owned()].into())].into(),
        ..uses(1)
    };

    for (role, terms, is_valid) in [
        (Role::Gateway, environments(0), false),
        (Role::Gateway, environments(1), true),
        (Role::Gateway, environments(LISTED_MAX), true),
        (Role::Gateway, environments(LISTED_MAX + 1), false),
        (Role::Agent, environments(1), false),
        (Role::Agent, label(""), true),
        (Role::Agent, label("a\nb"), false),
    ] {
        let refused = World::new()
            .try_apply(join_token(1, role, terms.clone()))
            .err()
            .map(|rejection| rejection.code());
        assert_eq!(refused, (!is_valid).then_some("invalid"), "{role} {terms:?}");
    }
}

#[test]
fn gateway_gets_only_the_environments_of_its_join_token() {
    let mut world = World::new();
    let terms = JoinTerms { environments: Some([name("staging")].into()), ..uses(1) };
    world.ok(join_token(1, Role::Gateway, terms.clone()));
    world.ok(join(1, 10, Applicant::Gateway { name: "edge".into() }));
    assert_eq!(world.get::<Token>(key(id(10).0)).grant.environments, terms.environments);
}

#[test]
fn runner_gets_the_labels_of_its_join_token_and_none_of_a_former_runner() {
    let mut world = World::new();
    let with_label = |label: &str, values: Vec<&str>| {
        let labels =
            BTreeMap::from([(label.to_owned(), values.into_iter().map(String::from).collect())]);
        join_token(1, Role::Runner, JoinTerms { labels, ..uses(1) })
    };
    for (label, values) in
        [("gpu", vec![]), ("gpu", vec!["yes", "no"]), ("gpu", vec!["*"]), ("os", vec!["linux"])]
    {
        assert_eq!(
            world.refused(with_label(label, values.clone())),
            "invalid",
            "{label}={values:?}"
        );
    }

    world.ok(with_label("gpu", vec!["yes"]));
    world.ok(join(1, 10, Applicant::Runner { name: "r1".into(), once: false }));
    assert_eq!(
        world.get::<Runner>(key("r1")).labels,
        BTreeMap::from([("gpu".to_owned(), "yes".to_owned())])
    );

    world.ok(TokenAction::Revoke { token: id(10), why: None });
    world.ok(join_token(2, Role::Runner, uses(1)));
    world.ok(join(2, 11, Applicant::Runner { name: "r1".into(), once: false }));
    assert_eq!(world.get::<Runner>(key("r1")).labels, BTreeMap::new());
}

#[test]
fn each_credential_proves_only_its_own_kind_of_request() {
    let mut world = joined();
    assert_eq!(
        next_machine_expiry(&world.tables, world.now).unwrap(),
        None,
        "nobody is asked to renew these"
    );

    world.ok(TokenAction::Create {
        hash: hash(2),
        grant: Grant::new(Role::Runner, "r1").into(),
        lifetime: DAY,
        why: None,
    });

    let local = |secret| Proof::Secret(hash(secret), [127, 0, 0, 1].into());
    let denials = |proof| {
        [Usage::Join, Usage::Renewal, Usage::Other].map(|usage| denial(&world, proof, usage))
    };
    let forbidden = Some(Denial::Forbidden);
    assert_eq!(denials(local(1)), [None, forbidden, forbidden]);
    assert_eq!(denials(local(2)), [forbidden, forbidden, None]);
    assert_eq!(
        denials(Proof::Secret(hash(2), [192, 0, 2, 1].into()))[2],
        Some(Denial::CertificateNeeded)
    );
    assert_eq!(denials(Proof::Key(hash(10))), [forbidden, None, None]);
    assert_eq!(denials(local(10)), [Some(Denial::UnknownToken); 3], "a public key is no secret");
    assert_eq!(world.refused(IdentityAction::Renew { token: id(2) }), "invalid");
    assert_eq!(TokenId::of_serial(&hex::encode_upper(id(10).serial(7))), Some(id(10)));
}

#[test]
fn revoked_key_or_join_token_proves_no_kind_of_request() {
    let mut world = joined();
    for (number, proof) in
        [(10, Proof::Key(hash(10))), (1, Proof::Secret(hash(1), [192, 0, 2, 1].into()))]
    {
        world.ok(TokenAction::Revoke { token: id(number), why: None });
        let denials =
            [Usage::Join, Usage::Renewal, Usage::Other].map(|usage| denial(&world, proof, usage));
        assert_eq!(denials, [Some(Denial::TokenRevoked); 3], "{proof:?}");
    }
}

#[test]
fn renewal_is_due_once_the_clock_has_moved_a_day_either_way() {
    let is_due = |now| is_renewal_due(Timestamp(DAY.0), Timestamp(now));
    assert_eq!([0, 1, 2 * DAY.0 - 1, 2 * DAY.0].map(is_due), [true, false, false, true]);
}

#[test]
fn expired_key_renews_for_90_days_then_needs_an_administrator_and_then_is_forgotten() {
    let mut world = joined();
    let renew = || IdentityAction::Renew { token: id(10) };
    let after = |world: &mut World, days: u64| {
        world.now.0 += days * DAY.0;
        let number = world.now.0;
        world.ok(join_token(number, Role::Agent, uses(1)));
        world.ok(join(number, number + 1, agent(&format!("web-{number}"))));
        denial(world, Proof::Key(hash(10)), Usage::Other)
    };

    assert_eq!(after(&mut world, 29), None);
    assert_eq!(after(&mut world, 90), Some(Denial::CertificateExpired));
    assert!(world.ok(renew()).events.is_empty());
    assert_eq!(after(&mut world, 0), None);

    after(&mut world, 120);
    assert_eq!(world.refused(renew()), "certificate_lapsed");
    world.ok(TokenAction::Renew { token: id(10), lifetime: None, why: None });
    world.ok(renew());
    assert_eq!(after(&mut world, 149), Some(Denial::CertificateExpired));
    assert_eq!(after(&mut world, 1), Some(Denial::UnknownToken));
}

#[test]
fn rotation_is_refused_while_it_would_strand_a_machine_that_may_renew() {
    let mut world = World::new();
    for number in 1..=6 {
        let event = world.ok(set_authority(number)).events.remove(0);
        assert_eq!(Authority::read(&world.tables).unwrap().unwrap().created_at, event.at);
        assert_eq!(
            (event.from, event.to),
            (Some((number - 1).to_string()), Some(number.to_string()))
        );
    }

    // Each command comes a second after `world.now`, so the first CA was replaced four seconds ago.
    let allowed_at = world.now.0 - 4000 + 120 * DAY.0;
    assert_eq!(
        [6, 7].map(|number| world.refused(set_authority(number))),
        ["ca_changed", "rotated_too_often"]
    );

    for wait in [DAY, Millis(1)] {
        world.now.0 = allowed_at - wait.0 - 1000;
        let rejection = world.try_apply(set_authority(7)).unwrap_err();
        assert_eq!(rejection, Rejection::Identity(IdentityRejection::RotatedTooOften { wait }));
    }

    world.now.0 = allowed_at - 1000;
    world.ok(set_authority(7));
    assert_eq!(
        Authority::read(&world.tables).unwrap().unwrap().replaced_at.len(),
        AUTHORITIES_KEPT - 1
    );
}

#[test]
fn rotation_ends_the_join_tokens_from_before() {
    let mut world = joined();
    world.ok(set_authority(1));
    world.ok(join_token(2, Role::Agent, uses(2)));
    world.ok(join(1, 11, agent("before")));
    world.ok(set_authority(2));
    assert_eq!(world.refused(join(2, 12, agent("after"))), "join_token_of_former_ca");
    assert_eq!(
        world.refused(TokenAction::Renew { token: id(2), lifetime: None, why: None }),
        "join_token_of_former_ca"
    );

    world.ok(join(1, 11, agent("before")));
    world.ok(join_token(3, Role::Agent, uses(1)));
    world.ok(join(3, 12, agent("after")));
    let shown = |number| {
        let token: Token = world.tables.get(&key(id(number).0)).unwrap().unwrap();
        token.shown_state(&world.tables, token.created_at).unwrap()
    };
    assert_eq!(
        [2, 3, 11].map(shown),
        [TokenState::Revoked, TokenState::Active, TokenState::Active]
    );
}

#[test]
fn order_of_a_rotation_and_a_join_token_counts_within_one_millisecond() {
    let mut world = World::new();
    world.ok(set_authority(1));
    for action in
        [join_token(1, Role::Agent, uses(1)), set_authority(2), join_token(2, Role::Agent, uses(1))]
    {
        world.ok(action);
        // Each command is applied one second after `world.now`. Step back, so that the next command
        // is applied in the same millisecond as this one.
        world.now.0 -= 1000;
    }
    assert_eq!(world.refused(join(1, 10, agent("web"))), "join_token_of_former_ca");
    world.ok(join(2, 10, agent("web")));
}

#[test]
fn server_joins_once_and_is_known_by_its_key_or_by_the_signature() {
    let mut world = World::new();
    world.ok(ServerAction::Found { server: 1, info: server_info(1).into() });
    world.ok(join_token(1, Role::Server, uses(1)));
    for _ in 0..2 {
        world.ok(join(1, 10, Applicant::Server(server_info(2).into())));
    }

    let servers = Servers::load(&world.tables).unwrap();
    let found = |server, generation, is_signed| {
        identify(&servers, 5, &Claims::of_server(server, generation), hash(10), || is_signed)
    };
    assert_eq!(
        [found(2, 5, false), found(3, 5, true), found(1, 5, false)],
        [Ok(2), Ok(3), Err(PeerRefusal::Foreign)]
    );
    assert_eq!(
        identify(&servers, 5, &Claims::of_server(2, 5), hash(11), || true),
        Err(PeerRefusal::OtherKey(2))
    );
    assert_eq!(found(2, 4, true), Err(PeerRefusal::Generation { server: 2, theirs: 4, own: 5 }));
}
