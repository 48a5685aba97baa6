//! Keeps a person's access for as long as the provider agrees.

use std::collections::BTreeSet;

use swell_records::{
    event::EventKind,
    person::{IdentityProvider, Person, RenewalResult, SignInRejection},
    rejection::RuleError,
    tables::Tables,
    token::grant::joined,
};
use swell_values::{
    digest::Digest,
    subject::Subject,
    text::{TEXT_BYTES_MAX, cut},
    units::{Millis, Timestamp},
};

use super::sign_ins;
use crate::{
    authentication::token::holder::{role_of, tokens_of},
    context::Context,
};

/// How long a person's tokens outlast a provider that does not answer.
const OUTAGE_MAX: Millis = Millis::from_secs(30 * 86_400);
/// Time after which a renewal without a result is repeated. It is longer than a server needs to ask
/// the provider and record the answer.
const RETRY_AFTER: Millis = Millis::from_secs(120);

pub(super) fn begin<T: Tables>(
    context: &mut Context<'_, T>,
    name: &str,
    renew_at: Timestamp,
) -> Result<Subject, RuleError> {
    let mut person = sign_ins::person(context.tables, name)?;
    if person.renew_at != renew_at || person.refresh_token.is_none() {
        return Err(SignInRejection::Outdated.into());
    }

    let tokens = tokens_of(context.tables, name)?;
    if tokens.iter().all(|token| token.denial(context.wall).is_some()) {
        return sign_ins::end_access(context, person);
    }
    person.renew_at = context.wall.max(renew_at).plus(RETRY_AFTER);
    sign_ins::save(context.tables, &person)
}

pub(super) fn finish<T: Tables>(
    context: &mut Context<'_, T>,
    name: &str,
    used: Digest,
    result: &RenewalResult,
) -> Result<Subject, RuleError> {
    let provider = IdentityProvider::get(context.tables)?.ok_or(SignInRejection::Outdated)?;
    let mut person = sign_ins::person(context.tables, name)?;
    // A sign-in since the renewal began has brought a newer token and newer groups.
    if person.refresh_token.as_deref().map(Digest::of) != Some(used) {
        return Err(SignInRejection::Outdated.into());
    }

    let RenewalResult::Accepted { refresh_token, groups } = result else {
        return refuse(context, person);
    };
    if refresh_token.is_some() {
        person.refresh_token.clone_from(refresh_token);
    }
    if let Some(groups) = groups {
        confirm(context, &provider, &mut person, groups);
        if role_of(&provider, groups).is_none() {
            return refuse(context, person);
        }
        sign_ins::extend(context, &person, provider.lifetime)?;
    }
    sign_ins::save(context.tables, &person)
}

fn refuse<T: Tables>(context: &mut Context<'_, T>, person: Person) -> Result<Subject, RuleError> {
    context.event(Subject::Person(person.name.clone()), EventKind::PersonAccessEnded);
    sign_ins::end_access(context, person)
}

/// Notes that the provider has just confirmed `person` with these groups.
pub(super) fn confirm<T: Tables>(
    context: &mut Context<'_, T>,
    provider: &IdentityProvider,
    person: &mut Person,
    groups: &BTreeSet<String>,
) {
    if person.groups != *groups {
        let listed = |groups: &BTreeSet<String>| cut(&joined(groups), TEXT_BYTES_MAX);
        context
            .event(Subject::Person(person.name.clone()), EventKind::PersonGroupsChanged)
            .moved(listed(&person.groups), listed(groups));
        person.groups.clone_from(groups);
    }

    // Without a refresh token, the servers would never learn that the person has left.
    let trusted_for = if person.refresh_token.is_some() { OUTAGE_MAX } else { provider.lifetime };
    person.confirmed_at = context.wall;
    person.access_until = context.wall.plus(trusted_for);
    person.renew_at = context.wall.plus(provider.renew_every);
}
