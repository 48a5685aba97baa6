//! Commands on identities for tests, with numbers in place of secrets and keys.

use swell_records::{
    authority::Authority,
    identity::{Applicant, IdentityAction},
    token::JoinTerms,
};
use swell_values::{
    digest::Digest,
    ids::TokenId,
    principal::Role,
    units::{Millis, Timestamp},
};

pub const DAY: Millis = Millis::from_secs(86_400);

/// The hash of the secret or key `number`.
pub fn hash(number: u64) -> Digest {
    Digest::of(&number.to_be_bytes())
}

/// The id of the secret or key `number`.
pub fn id(number: u64) -> TokenId {
    TokenId::of(&hash(number))
}

/// Terms that allow nothing special.
pub fn uses(uses_left: u32) -> JoinTerms {
    JoinTerms { uses_left, ..JoinTerms::default() }
}

/// Creates a join token that is valid for a day.
pub fn join_token(secret: u64, role: Role, terms: JoinTerms) -> IdentityAction {
    IdentityAction::CreateJoinToken {
        hash: hash(secret),
        role,
        terms: Box::new(terms),
        lifetime: DAY,
        why: None,
    }
}

/// An agent that claims only its name.
pub fn agent(name: &str) -> Applicant {
    Applicant::Agent {
        name: name.to_owned(),
        region: None,
        zone: None,
        labels: Default::default(),
        address: None,
    }
}

/// Joins from 192.0.2.1.
pub fn join(secret: u64, key: u64, applicant: Applicant) -> IdentityAction {
    IdentityAction::Join {
        token: id(secret),
        key: hash(key),
        applicant: Box::new(applicant),
        peer: [192, 0, 2, 1].into(),
    }
}

/// Records a CA without certificates.
pub fn set_authority(number: u64) -> IdentityAction {
    let (root, chain, sealed_key, replaced_at) = Default::default();
    let authority = Authority {
        number,
        hash: hash(number),
        root,
        chain,
        sealed_key,
        created_at: Timestamp(1),
        replaced_at,
    };
    IdentityAction::SetAuthority { authority: Box::new(authority), why: None }
}
