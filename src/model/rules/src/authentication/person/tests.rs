//! Tests, driven through commands, of whom a token proves after sign-ins and renewals.

use swell_records::{
    fleet::Environment,
    person::{Claims, IdentityProvider, Person, PersonAction, RenewalResult},
    protection::{Protection, ProtectionAction},
    restore::RestoreAction,
    tables::key,
    token::{BrowserSession, Grant, Token, TokenAction},
};
use swell_values::{
    digest::Digest,
    ids::TokenId,
    principal::Role,
    testing::name,
    units::{Millis, Timestamp},
};

use super::sign_ins::SIGN_INS_MAX;
use crate::{
    authentication::token::{
        holder::tokens_of,
        proof::{Finding, Proof, Usage},
    },
    testing::{FILE, World},
};

const ISSUER: &str = "https://id.example";
const LIN: &str = "lin@example.com";
const SIGN_IN: Digest = Digest([1; 32]);
const PERSONAL: Digest = Digest([2; 32]);
const OTHER: Digest = Digest([3; 32]);

fn set_provider(issuer: &str) -> PersonAction {
    let admin_groups = ["admins".to_owned()].into();
    let provider = IdentityProvider { admin_groups, ..IdentityProvider::new(issuer, "swell") };
    PersonAction::SetProvider { provider: Some(Box::new(provider)) }
}

fn claims() -> Claims {
    Claims {
        issuer: ISSUER.into(),
        subject: "1".into(),
        name: LIN.into(),
        is_name_verified: Some(true),
        groups: ["admins".to_owned()].into(),
    }
}

fn sign_in(claims: Claims, token: Digest) -> PersonAction {
    PersonAction::SignIn { claims: Box::new(claims), refresh_token: Some(token.0.to_vec()), token }
}

fn create_token(name: &str, hash: Digest) -> TokenAction {
    let grant = Box::new(Grant::new(Role::Developer, name));
    TokenAction::Create { hash, grant, lifetime: Millis::from_secs(90 * 86_400), why: None }
}

/// A cluster in which Lin has a token and has then signed in.
fn signed_in() -> World {
    let mut world = World::new();
    world.ok(set_provider(ISSUER));
    world.ok(create_token(LIN, PERSONAL));
    world.ok(sign_in(claims(), SIGN_IN));
    world
}

fn lin(world: &World) -> Person {
    Person::get(&world.tables, LIN).unwrap().unwrap()
}

fn token(world: &World, hash: Digest) -> Token {
    Token::find(&world.tables, &hash).unwrap().unwrap()
}

/// The role that a token proves, some hours after its creation.
fn role(world: &World, hash: Digest, hours: u64) -> Option<Role> {
    let now = token(world, hash).created_at.plus(Millis::from_secs(hours * 3600));
    match Proof::Secret(hash, [10, 0, 0, 1].into()).check(&world.tables, Usage::Other, now).unwrap()
    {
        Finding::Valid(token) => Some(token.grant.role),
        _ => None,
    }
}

fn finish(result: RenewalResult) -> PersonAction {
    PersonAction::FinishRenewal { name: LIN.into(), used: Digest::of(&SIGN_IN.0), result }
}

fn renew_without_groups(world: &mut World, hours: u64) {
    let result = RenewalResult::Accepted { refresh_token: None, groups: Some([].into()) };
    let mut command = world.command(finish(result));
    command.principal = swell_values::principal::Principal::system("sign-in");
    command.at = token(world, SIGN_IN).created_at.plus(Millis::from_secs(hours * 3600));
    world.propose(command).unwrap();
}

#[test]
fn renewals_bring_new_groups_and_extend_a_sign_in_for_a_week() {
    let mut world = signed_in();
    assert_eq!([11, 12].map(|hours| role(&world, SIGN_IN, hours)), [Some(Role::Admin), None]);
    for hours in (10..200).step_by(10) {
        renew_without_groups(&mut world, hours);
    }
    assert_eq!([167, 168].map(|hours| role(&world, SIGN_IN, hours)), [Some(Role::Member), None]);

    let by_hand = TokenAction::Renew { token: TokenId::of(&SIGN_IN), lifetime: None, why: None };
    assert!(world.try_apply(by_hand).is_err());
}

#[test]
fn token_outlasts_a_silent_provider_but_not_its_refusal() {
    let mut world = signed_in();
    assert_eq!(role(&world, PERSONAL, 29 * 24), Some(Role::Developer));
    world.ok(finish(RenewalResult::Refused));
    assert_eq!([SIGN_IN, PERSONAL].map(|hash| role(&world, hash, 0)), [None, None]);

    world.ok(sign_in(claims(), OTHER));
    assert_eq!(
        [SIGN_IN, PERSONAL].map(|hash| role(&world, hash, 0)),
        [None, Some(Role::Developer)]
    );
}

#[test]
fn without_a_refresh_token_all_access_ends_with_the_sign_in() {
    let mut world = signed_in();
    world.ok(PersonAction::SignIn {
        claims: Box::new(claims()),
        refresh_token: None,
        token: OTHER,
    });
    assert_eq!([11, 13].map(|hours| role(&world, PERSONAL, hours)), [Some(Role::Developer), None]);
}

#[test]
fn renewal_is_claimed_once_and_a_newer_sign_in_overrules_its_answer() {
    let mut world = signed_in();
    let claim = PersonAction::BeginRenewal { name: LIN.into(), renew_at: lin(&world).renew_at };
    world.ok(claim.clone());
    assert_eq!(world.refused(claim), "sign_in_refused");

    world.ok(sign_in(claims(), OTHER));
    assert_eq!(world.refused(finish(RenewalResult::Refused)), "sign_in_refused");
}

#[test]
fn account_keeps_its_name_and_takes_no_other() {
    let mut world = signed_in();
    world.ok(create_token("root", Digest([9; 32])));
    let stranger = |name: &str, is_name_verified| Claims {
        subject: "2".into(),
        name: name.into(),
        is_name_verified,
        ..claims()
    };
    for claims in [
        stranger(LIN, Some(true)),
        stranger("root", None),
        stranger("root", Some(true)),
        stranger("new@example.com", Some(false)),
        stranger("shop/ci", None),
    ] {
        assert_eq!(world.refused(sign_in(claims, OTHER)), "sign_in_refused");
    }

    world.ok(sign_in(Claims { name: "renamed@example.com".into(), ..claims() }, OTHER));
    assert_eq!(token(&world, OTHER).grant.name, LIN);
}

#[test]
fn new_holder_of_a_name_gets_none_of_its_tokens() {
    let remove = PersonAction::Remove { name: LIN.into(), why: None };
    let next = "https://next.example";
    for (change, issuer) in [(remove, ISSUER), (set_provider(next), next)] {
        let mut world = signed_in();
        world.ok(change);
        world.ok(sign_in(Claims { issuer: issuer.into(), subject: "2".into(), ..claims() }, OTHER));
        assert_eq!([SIGN_IN, PERSONAL].map(|hash| role(&world, hash, 0)), [None, None]);
    }
}

#[test]
fn login_is_redeemed_once_and_does_not_outlast_the_sign_in_that_confirmed_it() {
    let mut world = signed_in();
    let code = Digest::of(b"code");
    let confirm = |by| PersonAction::ConfirmLogin { code, sign_in: TokenId::of(&by) };
    let redeem = |token| PersonAction::RedeemLogin { code, token };
    assert_eq!(world.refused(confirm(PERSONAL)), "sign_in_refused");

    world.ok(confirm(SIGN_IN));
    world.ok(redeem(OTHER));
    assert_eq!(token(&world, OTHER).expires_at, token(&world, SIGN_IN).expires_at);
    assert_eq!(world.refused(redeem(Digest([9; 32]))), "sign_in_refused");
}

#[test]
fn state_stays_bounded_and_no_ended_session_returns() {
    let mut world = signed_in();
    let session = |number: u8| BrowserSession { begun_at: Timestamp(number.into()), key: OTHER };
    for number in 10..100 {
        world.ok(sign_in(claims(), Digest([number; 32])));
        world.ok(PersonAction::SignOut {
            token: TokenId::of(&PERSONAL),
            session: Some(session(number)),
        });
    }
    assert_eq!(tokens_of(&world.tables, LIN).unwrap().len(), SIGN_INS_MAX + 1);

    let ended = token(&world, PERSONAL).ended_sessions;
    assert!((10..100).all(|number| ended.contains(&session(number))));
    assert!(!ended.contains(&session(100)));
}

#[test]
fn restore_ends_every_session_and_suspends_tokens() {
    let mut world = signed_in();
    let session = BrowserSession { begun_at: lin(&world).confirmed_at, key: OTHER };
    world.ok(RestoreAction::Begin);
    assert_eq!(role(&world, PERSONAL, 0), None);
    assert_eq!(world.refused(sign_in(claims(), OTHER)), "sign_in_refused");

    world.ok(RestoreAction::ResumeAccess);
    world.ok(sign_in(claims(), OTHER));
    assert_eq!(
        [SIGN_IN, PERSONAL].map(|hash| role(&world, hash, 0)),
        [None, Some(Role::Developer)]
    );
    assert!(token(&world, PERSONAL).ended_sessions.contains(&session));
}

fn after_removal_of_lin(protection: Protection) -> Protection {
    let (mut world, _) = World::with_fleet(1, FILE);
    world.ok(set_provider(ISSUER));
    world.ok(sign_in(claims(), SIGN_IN));
    world.ok(ProtectionAction::Protect { environment: name("production"), protection, why: None });
    world.ok(PersonAction::Remove { name: LIN.into(), why: None });
    world.get::<Environment>(key("production")).policy.protection
}

#[test]
fn removed_person_leaves_all_protections_and_opens_none() {
    let only_lin = || [LIN.to_owned()].into();
    let left = after_removal_of_lin(Protection {
        approvals: 1,
        approvers: only_lin(),
        uploaders: only_lin(),
        operators: only_lin(),
        ..Protection::default()
    });
    assert_eq!(Vec::from_iter(left.approvers), ["lin@example.com (removed)"]);
    assert!(left.uploaders.is_empty() && left.operators.is_empty());

    let left = after_removal_of_lin(Protection { operators: only_lin(), ..Protection::default() });
    assert!(left.is_set() && !left.operators.contains(LIN));
}
