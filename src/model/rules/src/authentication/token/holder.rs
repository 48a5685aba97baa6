//! Makes the tokens of a person depend on what the identity provider says about that person.

use std::collections::BTreeSet;

use swell_records::{
    person::{IdentityProvider, Person},
    tables::{ReadTables, Scan, TablesError, key},
    token::{Token, TokenByName},
};
use swell_values::{principal::Role, units::Timestamp};

/// The role with which a member of `groups` signs in. None if they may not.
pub fn role_of(provider: &IdentityProvider, groups: &BTreeSet<String>) -> Option<Role> {
    if !provider.admin_groups.is_disjoint(groups) {
        return Some(Role::Admin);
    }
    let allowed = &provider.allowed_groups;
    (allowed.is_empty() || !allowed.is_disjoint(groups)).then_some(Role::Member)
}

/// The role of `person` at `now`. None if their access has ended.
pub fn current_role<T: ReadTables>(
    tables: &T,
    person: &Person,
    now: Timestamp,
) -> Result<Option<Role>, TablesError> {
    if now >= person.access_until {
        return Ok(None);
    }
    Ok(IdentityProvider::get(tables)?.and_then(|provider| role_of(&provider, &person.groups)))
}

/// Gives a sign-in the current role of its person, and lets no token outlast its person's access.
/// Returns false if that access has ended.
pub fn limit_to_holder<T: ReadTables>(
    tables: &T,
    token: &mut Token,
    now: Timestamp,
) -> Result<bool, TablesError> {
    if !token.grant.role.is_person() {
        return Ok(true);
    }
    let Some(person) = Person::get(tables, &token.grant.name)? else {
        return Ok(!token.is_sign_in());
    };
    let Some(role) = current_role(tables, &person, now)? else { return Ok(false) };

    if token.is_sign_in() {
        token.grant.role = role;
    }
    token.expires_at = token.expires_at.min(person.access_until);
    Ok(true)
}

/// The tokens of the person called `name`, whether they are valid or not.
pub fn tokens_of<T: ReadTables>(tables: &T, name: &str) -> Result<Vec<Token>, TablesError> {
    let mut ids = Vec::new();
    tables.for_each(Scan::prefix(key(name)), |listed: TokenByName| ids.push(listed.token))?;

    let mut tokens = Vec::new();
    for id in ids {
        let token: Option<Token> = tables.get(&key(id.0))?;
        tokens.extend(token.filter(|token| token.grant.role.is_person()));
    }
    Ok(tokens)
}
