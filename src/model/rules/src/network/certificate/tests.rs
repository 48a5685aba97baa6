//! The life of a certificate in state.

use swell_records::{
    certificate::{
        Account, Authority, CertificateAction, CertificateSettings, GATEWAYS_ASK_EVERY,
        HostCertificate, Issued, OrderError, OrderStep,
    },
    tables::key,
    token::Grant,
};
use swell_values::{
    principal::Role,
    testing::name,
    units::{Millis, Timestamp},
};

use crate::testing::{FILE, World};

const HOST: &str = "shop.example.com";

fn request(gateways: &[&str]) -> CertificateAction {
    let authority = Authority {
        directory: "https://ca.example.com/dir".into(),
        ca: None,
        email: None,
        binding: None,
    };
    let gateways = gateways.iter().map(|name| (*name).to_owned()).collect();
    CertificateAction::Request {
        host: name(HOST),
        settings: Box::new(CertificateSettings {
            environment: name("production"),
            gateways,
            authority,
        }),
    }
}

fn issued(not_before: Timestamp) -> Issued {
    Issued {
        chain: "chain".into(),
        sealed_key: vec![1],
        not_before,
        not_after: not_before.plus(Millis::from_secs(90 * 86_400)),
    }
}

#[test]
fn certificate_is_renewed_after_two_thirds_and_stays_while_orders_fail() {
    let mut world = World::with_fleet(0, FILE).0;
    world.ok(request(&[]));
    let revision = world.index;
    let record = |world: &World| world.get::<HostCertificate>(key(HOST));
    assert_eq!(record(&world).step(Timestamp(0)), Some(OrderStep::Register));
    world.ok(CertificateAction::SetAccount {
        host: name(HOST),
        revision,
        account: Account { thumbprint: "t".into(), sealed: vec![] },
    });
    let since = record(&world).account.unwrap().1;
    assert_eq!(
        record(&world).step(since.plus(GATEWAYS_ASK_EVERY)),
        None,
        "gateways may not know the account yet"
    );

    world.ok(CertificateAction::Issue { host: name(HOST), revision, issued: issued(since) });
    assert_eq!(record(&world).due_at(), since.plus(Millis::from_secs(60 * 86_400)));

    world.ok(request(&[]));
    world.ok(CertificateAction::Issue { host: name(HOST), revision, issued: issued(Timestamp(0)) });
    let revision = record(&world).revision;
    let mut pauses = Vec::new();
    for _ in 0..9 {
        world.ok(CertificateAction::Fail {
            host: name(HOST),
            revision,
            error: OrderError { why: "no".into(), is_account_lost: false },
        });
        pauses.push(record(&world).due_at().since(record(&world).failure.unwrap().at).0 / 1000);
    }
    assert_eq!(pauses, [150, 300, 600, 1200, 2400, 4800, 9600, 14_400, 14_400]);
    assert_eq!(
        record(&world).issued,
        Some(issued(since)),
        "neither a failure nor an order for former settings replaces it"
    );
}

#[test]
fn key_is_only_for_the_named_gateways_of_its_environment() {
    let mut world = World::with_fleet(0, FILE).0;
    let grant = |role, holder, environment| Grant {
        environments: Some([name(environment)].into()),
        ..Grant::new(role, holder)
    };
    let grants = [
        grant(Role::Gateway, "edge", "production"),
        grant(Role::Gateway, "inner", "production"),
        grant(Role::Gateway, "edge", "staging"),
        grant(Role::Agent, "edge", "production"),
    ];

    for (gateways, expected) in
        [(&[][..], [true, true, false, false]), (&["edge"], [true, false, false, false])]
    {
        world.ok(request(gateways));
        assert_eq!(
            grants.each_ref().map(|grant| world.get::<HostCertificate>(key(HOST)).is_for(grant)),
            expected
        );
    }
}
