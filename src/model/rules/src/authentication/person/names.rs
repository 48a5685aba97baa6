//! Ties a name to one account. Grants, approvals and events use names, so an account must neither
//! take somebody's name nor get a second one.

use swell_records::{
    person::{Claims, Person, PersonByAccount, PersonByRenewal, SignInRejection},
    rejection::RuleError,
    tables::{Record as _, Tables},
};
use swell_values::principal::is_user;

use super::sign_ins;
use crate::{
    authentication::token::{apply::revoke, holder::tokens_of},
    context::Context,
};

/// Reserves the name of an account that signs in for the first time. The caller saves the person.
///
/// Only a verified email address takes over a name that is in use, whether by tokens or by an
/// account at the site's previous provider.
pub(super) fn reserve<T: Tables>(
    context: &mut Context<'_, T>,
    claims: &Claims,
) -> Result<Person, RuleError> {
    let name = claims.name.clone();
    if !is_user(&name) {
        return Err(SignInRejection::BadName(name).into());
    }
    if claims.is_name_verified == Some(false) {
        return Err(SignInRejection::Unverified(name).into());
    }

    let is_verified = claims.is_name_verified == Some(true) && name.contains('@');
    if let Some(holder) = Person::get(context.tables, &name)? {
        if holder.issuer == claims.issuer || !is_verified {
            return Err(SignInRejection::NameOfAccount(name).into());
        }
        release(context, holder)?;
    }
    if !is_verified && tokens_of(context.tables, &name)?.iter().any(|token| !token.is_revoked) {
        return Err(SignInRejection::NameOfToken(name).into());
    }

    let person = Person {
        name,
        issuer: claims.issuer.clone(),
        subject: claims.subject.clone(),
        groups: Default::default(),
        confirmed_at: context.wall,
        access_until: context.wall,
        refresh_token: None,
        renew_at: context.wall,
        sign_ins: Vec::new(),
        login: None,
    };
    context.tables.put(&person.by_account())?;
    Ok(person)
}

/// Deletes a person, and revokes all their tokens.
pub(super) fn release<T: Tables>(
    context: &mut Context<'_, T>,
    mut person: Person,
) -> Result<(), RuleError> {
    for token in tokens_of(context.tables, &person.name)? {
        revoke(context, token, None)?;
    }
    sign_ins::forget_login(context.tables, &mut person)?;

    context.tables.delete::<PersonByAccount>(&person.by_account().key())?;
    context.tables.delete::<PersonByRenewal>(&person.by_renewal().key())?;
    Ok(context.tables.delete::<Person>(&person.key())?)
}
