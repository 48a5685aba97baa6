//! Applies commands on people.

use swell_records::{
    event::EventKind,
    person::{
        Claims, ConfirmedLogin, IdentityProvider, Person, PersonAction, PersonByAccount,
        SignInRejection,
    },
    rejection::{Rejection, RuleError},
    restore::Restore,
    tables::{Record as _, Tables},
    team::{Grant, Grantee},
    token::{BrowserSession, Credential, Token},
};
use swell_values::{digest::Digest, ids::TokenId, subject::Subject, units::Millis};

use super::{names, provider, renewal, sign_ins};
use crate::{
    authentication::token::{
        apply::{revoke, unrevoked},
        holder::role_of,
    },
    context::Context,
};

/// After this time a person signs in again, however often the sign-in was renewed.
const SIGN_IN_AGE_MAX: Millis = Millis::from_secs(7 * 86_400);

pub(crate) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    action: &PersonAction,
) -> Result<Subject, RuleError> {
    match action {
        PersonAction::SetProvider { provider } => provider::set(context, provider.as_deref()),
        PersonAction::Remove { name, why } => remove(context, name, why.as_ref()),
        PersonAction::SignIn { claims, refresh_token, token } => {
            sign_in(context, claims, refresh_token.clone(), *token)
        }
        PersonAction::SignOut { token, session } => sign_out(context, *token, *session),
        PersonAction::BeginRenewal { name, renew_at } => renewal::begin(context, name, *renew_at),
        PersonAction::FinishRenewal { name, used, result } => {
            renewal::finish(context, name, *used, result)
        }
        PersonAction::ConfirmLogin { code, sign_in } => confirm_login(context, *code, *sign_in),
        PersonAction::RedeemLogin { code, token } => redeem_login(context, code, *token),
    }
}

fn sign_in<T: Tables>(
    context: &mut Context<'_, T>,
    claims: &Claims,
    refresh_token: Option<Vec<u8>>,
    token: Digest,
) -> Result<Subject, RuleError> {
    if Restore::suspends_access(context.tables)? {
        return Err(SignInRejection::Suspended.into());
    }

    let provider = IdentityProvider::get(context.tables)?
        .filter(|provider| provider.issuer == claims.issuer)
        .ok_or(SignInRejection::Outdated)?;
    role_of(&provider, &claims.groups).ok_or(SignInRejection::NoAllowedGroup)?;

    let account = PersonByAccount::key_of(&claims.issuer, &claims.subject);
    let mut person = match context.tables.get::<PersonByAccount>(&account)? {
        Some(known) => sign_ins::person(context.tables, &known.name)?,
        None => names::reserve(context, claims)?,
    };

    person.refresh_token = refresh_token;
    renewal::confirm(context, &provider, &mut person, &claims.groups);
    let credential = Credential::SignIn { ends_at: context.wall.plus(SIGN_IN_AGE_MAX) };
    sign_ins::add(context, person, token, credential, provider.lifetime)
}

fn sign_out<T: Tables>(
    context: &mut Context<'_, T>,
    id: TokenId,
    session: Option<BrowserSession>,
) -> Result<Subject, RuleError> {
    let mut token = unrevoked(context, id)?;
    let subject = Subject::Person(token.grant.name.clone());
    match session {
        Some(session) => {
            token.ended_sessions.insert(session);
            context.tables.put(&token)?;
        }
        None if token.is_sign_in() => revoke(context, token, None)?,
        None => return Err(SignInRejection::NotSignIn.into()),
    }

    context.event(subject.clone(), EventKind::PersonSignedOut);
    Ok(subject)
}

/// Reads the token of a sign-in that has not ended.
fn open_sign_in<T: Tables>(context: &Context<'_, T>, id: TokenId) -> Result<Token, RuleError> {
    let token = unrevoked(context, id)?;
    if !token.is_sign_in() {
        return Err(SignInRejection::NotSignIn.into());
    }
    if token.denial(context.wall).is_some() {
        return Err(SignInRejection::Outdated.into());
    }
    Ok(token)
}

/// Each person has at most one confirmed login, which bounds their number.
fn confirm_login<T: Tables>(
    context: &mut Context<'_, T>,
    code: Digest,
    sign_in: TokenId,
) -> Result<Subject, RuleError> {
    let token = open_sign_in(context, sign_in)?;
    let mut person = sign_ins::person(context.tables, &token.grant.name)?;
    sign_ins::forget_login(context.tables, &mut person)?;

    let login = ConfirmedLogin { code, sign_in };
    if context.tables.get::<ConfirmedLogin>(&login.key())?.is_some() {
        return Err(SignInRejection::Outdated.into());
    }
    context.tables.put(&login)?;
    person.login = Some(code);
    sign_ins::save(context.tables, &person)
}

/// The new sign-in gets the time limits of the one that confirmed it. Otherwise sign-ins could
/// renew each other without the provider.
fn redeem_login<T: Tables>(
    context: &mut Context<'_, T>,
    code: &Digest,
    token: Digest,
) -> Result<Subject, RuleError> {
    let login: Option<ConfirmedLogin> = context.tables.get(&ConfirmedLogin::key_of(code))?;
    let confirming = open_sign_in(context, login.ok_or(SignInRejection::Outdated)?.sign_in)?;
    let mut person = sign_ins::person(context.tables, &confirming.grant.name)?;
    sign_ins::forget_login(context.tables, &mut person)?;

    let lifetime = confirming.expires_at.since(context.wall);
    sign_ins::add(context, person, token, confirming.credential, lifetime)
}

fn remove<T: Tables>(
    context: &mut Context<'_, T>,
    name: &str,
    why: Option<&String>,
) -> Result<Subject, RuleError> {
    let subject = Subject::Person(name.to_owned());
    let person = Person::get(context.tables, name)?;
    names::release(context, person.ok_or_else(|| Rejection::NotFound(subject.clone()))?)?;
    for grant in Grant::held_by(context.tables, &Grantee::Person(name.to_owned()))? {
        crate::authorization::team::members::revoke(
            context,
            &grant.grantee,
            &grant.scope,
            Some(grant.role),
        )?;
    }

    crate::authorization::protection::apply::remove_person(context, name)?;
    context.event(subject.clone(), EventKind::PersonRemoved).why_given(why);
    Ok(subject)
}
