//! Checks a joining machine against the terms of its join token. This module changes nothing, so a
//! server also uses it to check a join before proposing it.

use std::{collections::BTreeSet, net::IpAddr};

use swell_records::{
    fleet::{Target, target_of},
    identity::{Applicant, IdentityRejection},
    rejection::{InvalidValue, Rejection, RuleError},
    server::{ServerInfo, Servers},
    tables::{ReadTables, Scan, key},
    token::{Credential, Grant, JoinTerms, TargetGrant, Token, TokenByName},
};
use swell_values::{
    check::{Check, is_enforced},
    digest::Digest,
    ids::TokenId,
    principal::Role,
    subject::Subject,
    text::cut,
    units::{Millis, Timestamp},
};

use crate::authentication::token::{
    admission::{CLAIM_BYTES_MAX, NAMESAKES_MAX, is_own_address},
    apply::check_grant,
};

/// The region and the zone of an agent that names none.
const DEFAULT: &str = "default";

/// A machine that asks to join.
pub struct Join<'a> {
    pub token: &'a Token,
    /// Hash of the key that the machine proved possession of.
    pub key: Digest,
    pub applicant: &'a Applicant,
    /// The address that the machine connects from.
    pub peer: IpAddr,
}

/// The record that a join adds.
pub enum Joiner<'a> {
    Server(&'a ServerInfo),
    Machine(Grant),
}

impl<'a> Join<'a> {
    /// Decides on the join at the wall-clock time `now`. Returns None if this key has already
    /// joined, even if the token has since expired or been used up.
    ///
    /// # Errors
    /// The reason why the join is refused.
    pub fn check<T: ReadTables>(
        &self,
        tables: &T,
        now: Timestamp,
        uptime: Millis,
    ) -> Result<Option<Joiner<'a>>, RuleError> {
        let id = self.token.id();
        let Credential::Join { terms, .. } = &self.token.credential else {
            return Err(Rejection::NotFound(Subject::Token(id)).into());
        };
        let joiner = self.joiner(terms)?;
        if self.has_joined(tables, &joiner)? {
            return Ok(None);
        }

        // Check the uptime too, so that setting the wall clock back cannot revive a token.
        if now >= self.token.expires_at
            || self.token.is_outlived(uptime) && is_enforced(Check::JoinTokenUptime)
        {
            return Err(IdentityRejection::Expired(id).into());
        }
        if terms.uses_left == 0 && is_enforced(Check::JoinTokenUses) {
            return Err(IdentityRejection::UsedUp(id).into());
        }

        // A build that takes over the machine can read the join token there, so the token must have
        // no uses left afterward.
        if matches!(self.applicant, Applicant::Runner { once: true, .. }) && terms.uses_left > 1 {
            return Err(InvalidValue::ReusableJoinToken.into());
        }

        if self.token.is_of_former_authority(tables)? {
            return Err(IdentityRejection::FormerAuthority(id).into());
        }
        if let Joiner::Machine(grant) = &joiner {
            check_grant(grant)?;
            check_name(tables, grant)?;
            check_not_relabeled(tables, grant)?;
        }
        Ok(Some(joiner))
    }

    fn joiner(&self, terms: &JoinTerms) -> Result<Joiner<'a>, IdentityRejection> {
        let role = self.applicant.role();
        allow("role", role.name(), role == self.token.grant.role)?;
        Ok(Joiner::Machine(match self.applicant {
            Applicant::Server(info) => return Ok(Joiner::Server(info)),
            Applicant::Runner { name, .. } | Applicant::Gateway { name } => {
                Grant { environments: terms.environments.clone(), ..Grant::new(role, name) }
            }
            Applicant::Agent { name, region, zone, labels, address } => {
                for (label, value) in labels {
                    let is_allowed =
                        terms.labels.get(label).is_some_and(|allowed| is_among(value, allowed));
                    allow("label", &format!("{label}={value}"), is_allowed)?;
                }
                let address = address.unwrap_or(self.peer);
                let addresses = BTreeSet::from_iter(terms.addresses.get(&address).copied());
                let is_allowed = if terms.addresses.is_empty() {
                    is_own_address(address, self.peer)
                } else {
                    !addresses.is_empty()
                };
                allow("address", &address.to_string(), is_allowed)?;
                let region = place("region", region, &terms.regions)?;
                let zone = place("zone", zone, &terms.zones)?;
                Grant {
                    target: Some(TargetGrant { region, zone, labels: labels.clone(), addresses }),
                    ..Grant::new(Role::Agent, name)
                }
            }
        }))
    }

    fn has_joined<T: ReadTables>(
        &self,
        tables: &T,
        joiner: &Joiner<'_>,
    ) -> Result<bool, RuleError> {
        let Joiner::Machine(grant) = joiner else {
            return Ok(Servers::load(tables)?.with_key(self.key).is_some());
        };
        match Token::find(tables, &self.key)? {
            Some(known) if known.is_revoked || known.grant != *grant => {
                Err(IdentityRejection::KeyUsed(known.id()).into())
            }
            known => Ok(known.is_some()),
        }
    }
}

fn allow(property: &str, claimed: &str, is_allowed: bool) -> Result<(), IdentityRejection> {
    if is_allowed {
        return Ok(());
    }
    Err(IdentityRejection::NotAllowed {
        property: property.to_owned(),
        claimed: cut(claimed, CLAIM_BYTES_MAX),
    })
}

fn is_among(value: &str, allowed: &BTreeSet<String>) -> bool {
    allowed.contains(value) || allowed.contains("*")
}

/// Checks and returns the region or zone of an agent.
fn place(
    property: &str,
    claimed: &Option<String>,
    allowed: &BTreeSet<String>,
) -> Result<String, IdentityRejection> {
    let claimed = claimed.as_deref().unwrap_or(DEFAULT);
    allow(
        property,
        claimed,
        is_among(claimed, allowed) || allowed.is_empty() && claimed == DEFAULT,
    )?;
    Ok(claimed.to_owned())
}

/// Checks that the name is free. It is free once every token with this name and role has been
/// revoked or removed. An expired token still holds the name, because its machine may come back.
fn check_name<T: ReadTables>(tables: &T, grant: &Grant) -> Result<(), RuleError> {
    let taken = |holder: TokenId| IdentityRejection::NameTaken { name: grant.name.clone(), holder };
    let namesakes: Vec<TokenByName> =
        tables.scan(&Scan::prefix(key(grant.name.as_str())), NAMESAKES_MAX)?;
    for listed in &namesakes {
        let holder = tables
            .get::<Token>(&key(listed.token.0))?
            .filter(|token| token.grant.role == grant.role && !token.is_revoked);
        if holder.is_some() && is_enforced(Check::NameTaken) || namesakes.len() == NAMESAKES_MAX {
            return Err(taken(listed.token).into());
        }
    }
    Ok(())
}

/// Keeps a joining machine from inheriting labels that an admin gave to an earlier one of its name.
fn check_not_relabeled<T: ReadTables>(tables: &T, grant: &Grant) -> Result<(), RuleError> {
    let Some(index) = target_of(tables, grant)? else { return Ok(()) };
    if tables.get::<Target>(&key(index))?.is_none_or(|target| target.joined_labels.is_none()) {
        return Ok(());
    }
    Err(InvalidValue::Relabeled(grant.name.clone()).into())
}
