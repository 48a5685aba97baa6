//! Adds, extends and ends the sign-ins of a person.

use swell_records::{
    event::EventKind,
    person::{ConfirmedLogin, Person, PersonByRenewal, SignInRejection},
    rejection::RuleError,
    tables::{ReadTables, Record as _, Scan, Tables, TablesError, key},
    token::{Credential, Grant, Token},
};
use swell_values::{digest::Digest, principal::Role, subject::Subject, units::Millis};

use crate::{authentication::token, context::Context};

/// Maximum number of sign-ins that state keeps for one person.
pub(super) const SIGN_INS_MAX: usize = 16;

pub(super) fn person<T: ReadTables>(tables: &T, name: &str) -> Result<Person, RuleError> {
    Ok(Person::get(tables, name)?.ok_or(SignInRejection::Outdated)?)
}

pub(super) fn everyone<T: ReadTables>(tables: &T) -> Result<Vec<Person>, TablesError> {
    let mut people = Vec::new();
    tables.for_each(Scan::all(), |person: Person| people.push(person))?;
    Ok(people)
}

/// Stores a person, and keeps the index of renewals up to date.
pub(super) fn save<T: Tables>(tables: &mut T, person: &Person) -> Result<Subject, RuleError> {
    if let Some(before) = Person::get(tables, &person.name)? {
        tables.delete::<PersonByRenewal>(&before.by_renewal().key())?;
    }
    if person.refresh_token.is_some() {
        tables.put(&person.by_renewal())?;
    }
    tables.put(person)?;
    Ok(Subject::Person(person.name.clone()))
}

fn tokens<T: ReadTables>(tables: &T, person: &Person) -> Result<Vec<Token>, TablesError> {
    let mut tokens = Vec::new();
    for id in &person.sign_ins {
        tokens.extend(tables.get::<Token>(&key(id.0))?);
    }
    Ok(tokens)
}

/// Adds a sign-in, and saves the person. At the limit, it replaces the oldest sign-in that has
/// ended, or else the oldest of all.
pub(super) fn add<T: Tables>(
    context: &mut Context<'_, T>,
    mut person: Person,
    hash: Digest,
    credential: Credential,
    lifetime: Millis,
) -> Result<Subject, RuleError> {
    let mut kept = tokens(context.tables, &person)?;
    if kept.len() >= SIGN_INS_MAX {
        let ended = kept.iter().position(|token| token.denial(context.wall).is_some());
        token::apply::forget(context.tables, &kept.remove(ended.unwrap_or(0)))?;
    }

    let grant = Grant::new(Role::Member, &person.name);
    kept.push(token::apply::insert(context, hash, &grant, credential, lifetime)?);
    person.sign_ins = kept.iter().map(Token::id).collect();

    context.event(Subject::Person(person.name.clone()), EventKind::PersonSignedIn);
    save(context.tables, &person)
}

/// Lets the sign-ins that have not ended last for `lifetime` from now, within their own limits.
pub(super) fn extend<T: Tables>(
    context: &mut Context<'_, T>,
    person: &Person,
    lifetime: Millis,
) -> Result<(), RuleError> {
    for sign_in in tokens(context.tables, person)? {
        if let Credential::SignIn { ends_at } = sign_in.credential
            && sign_in.denial(context.wall).is_none()
        {
            let left = lifetime.min(ends_at.since(context.wall));
            token::apply::extend(context, sign_in, left)?;
        }
    }
    Ok(())
}

/// Ends a person's sign-ins, and suspends their other tokens until they sign in again.
pub(super) fn end_access<T: Tables>(
    context: &mut Context<'_, T>,
    mut person: Person,
) -> Result<Subject, RuleError> {
    end_all(context, &person)?;
    person.refresh_token = None;
    // This is not the present time, because another server's clock may be behind.
    person.access_until = Default::default();
    save(context.tables, &person)
}

fn end_all<T: Tables>(context: &mut Context<'_, T>, person: &Person) -> Result<(), RuleError> {
    for sign_in in tokens(context.tables, person)? {
        if !sign_in.is_revoked {
            token::apply::mark_revoked(context, sign_in)?;
        }
    }
    Ok(())
}

pub(super) fn forget_login<T: Tables>(
    tables: &mut T,
    person: &mut Person,
) -> Result<(), TablesError> {
    let Some(code) = person.login.take() else { return Ok(()) };
    tables.delete::<ConfirmedLogin>(&ConfirmedLogin::key_of(&code))
}

/// Ends all sign-ins and browser sessions, because a restored state does not know which of them
/// ended after the backup. The provider is asked about every person at once.
pub(crate) fn end_after_restore<T: Tables>(context: &mut Context<'_, T>) -> Result<(), RuleError> {
    for person in everyone(context.tables)? {
        end_all(context, &person)?;
        save(context.tables, &Person { renew_at: context.wall, ..person })?;
    }

    let mut of_people = Vec::new();
    context.tables.for_each(Scan::all(), |token: Token| {
        if token.grant.role.is_person() && !token.is_revoked {
            of_people.push(token);
        }
    })?;
    for mut token in of_people {
        token.ended_sessions.insert_up_to(context.wall);
        context.tables.put(&token)?;
    }
    Ok(())
}
