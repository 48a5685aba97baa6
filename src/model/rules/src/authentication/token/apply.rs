//! Creates, renews and revokes tokens, and records denials.

use swell_records::{
    event::{DataKey, EventKind},
    identity::IdentityRejection,
    rejection::{Rejection, RuleError},
    tables::{Record, Scan, Tables, key},
    team::{ServiceAccount, ServiceAccountId, TeamRejection},
    token::{
        Credential, Grant, TargetGrant, Token, TokenAction, TokenByExpiry, TokenByName,
        grant::{joined, joined_labels},
        state::ExpiryGroup,
    },
};
use swell_values::{
    digest::Digest,
    ids::{RunnerName, TargetName, TokenId},
    principal::{Role, is_user},
    subject::Subject,
    units::{Millis, Timestamp},
};

use crate::{
    context::{Context, Draft, invalid},
    workload::labels::{check_labels, check_property},
};

/// The longest lifetime: two years.
const LIFETIME_MAX: Millis = Millis::from_secs(730 * 86_400);

/// Minimum time for which state keeps a token after it expired or was revoked: 30 days. During this
/// time an expired token can be renewed, and denials can name the token's holder.
const KEPT_AFTER_END: Millis = Millis::from_secs(30 * 86_400);

/// Maximum number of old tokens that are removed whenever a token is created. It is more than one,
/// so that old tokens do not pile up.
const FORGOTTEN_AT_ONCE: usize = 4;

/// Maximum number of addresses or environments in a grant.
pub(crate) const LISTED_MAX: usize = 64;

/// Applies an action on tokens.
pub(crate) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    action: &TokenAction,
) -> Result<Subject, RuleError> {
    let own = context.origin.and_then(|origin| origin.token);
    if let Some(own) = own
        && !matches!(action, TokenAction::RecordDenial { .. })
    {
        // Without this check, a request that was held open across the revocation could still give
        // its sender a new token.
        unrevoked(context, own)?;
    }

    match action {
        TokenAction::Create { hash, grant, lifetime, why } => {
            check_grant(grant)?;
            check_service_account(context, grant)?;
            create(context, *hash, grant, Credential::Secret, *lifetime, why.as_ref())
        }
        TokenAction::Renew { token, lifetime, why } => {
            let before = unrevoked(context, *token)?;
            if before.is_sign_in() {
                return Err(invalid("token", "only the identity provider renews a sign-in"));
            }
            if before.is_of_former_authority(context.tables)? {
                return Err(IdentityRejection::FormerAuthority(*token).into());
            }
            let lifetime = checked_lifetime(lifetime.unwrap_or(before.lifetime))?;
            let renewed = extend(context, Token { is_suspended: false, ..before }, lifetime)?;
            event(context, &renewed, EventKind::TokenRenewed).why_given(why.as_ref());
            Ok(Subject::Token(*token))
        }
        TokenAction::Revoke { token, why } => {
            let before = existing(context, *token)?;
            revoke(context, before, why.as_ref())?;
            Ok(Subject::Token(*token))
        }
        TokenAction::RecordLinkUse { token } => {
            let used = unrevoked(context, *token)?;
            event(context, &used, EventKind::TokenLinkUsed);
            Ok(Subject::Token(*token))
        }
        TokenAction::RecordDenial { denial, request, count } => {
            let subject = own.map_or(Subject::Cluster, Subject::Token);
            let event = context.event(subject.clone(), EventKind::AccessDenied);
            event
                .data(DataKey::Reason, denial.name())
                .data(DataKey::Request, request)
                .data(DataKey::Count, count);
            Ok(subject)
        }
    }
}

/// Rejects a token for a service account that does not exist, or has too many tokens.
fn check_service_account<T: Tables>(
    context: &Context<'_, T>,
    grant: &Grant,
) -> Result<(), RuleError> {
    let Ok(id) = grant.name.parse::<ServiceAccountId>() else { return Ok(()) };
    if context.tables.get::<ServiceAccount>(&id.key())?.is_none() {
        return Err(TeamRejection::NoServiceAccount(id).into());
    }

    let max = super::admission::NAMESAKES_MAX;
    let own = Scan::prefix(key(grant.name.as_str()));
    if context.tables.scan::<TokenByName>(&own, max)?.len() == max {
        let what = "current and recent tokens of a service account".to_owned();
        return Err(TeamRejection::TooMany { what, max }.into());
    }
    Ok(())
}

/// Adds a token and emits `token.created`. The caller must have checked the grant.
pub(crate) fn create<T: Tables>(
    context: &mut Context<'_, T>,
    hash: Digest,
    grant: &Grant,
    credential: Credential,
    lifetime: Millis,
    why: Option<&String>,
) -> Result<Subject, RuleError> {
    let token = insert(context, hash, grant, credential, lifetime)?;
    let subject = Subject::Token(token.id());
    let event = event(context, &token, EventKind::TokenCreated).why_given(why);
    if let Credential::Join { terms, .. } = &token.credential {
        event.data(DataKey::Terms, terms);
    }
    if let Some(TargetGrant { region, zone, labels, addresses }) = &grant.target {
        event.data(DataKey::Region, region).data(DataKey::Zone, zone);
        event
            .data(DataKey::Labels, joined_labels(labels))
            .data(DataKey::Addresses, joined(addresses));
    }

    if let Some(environments) = &grant.environments {
        event.data(DataKey::Environment, joined(environments));
    }
    context.created.push(subject.clone());
    Ok(subject)
}

/// Adds a token without an event.
pub(crate) fn insert<T: Tables>(
    context: &mut Context<'_, T>,
    hash: Digest,
    grant: &Grant,
    credential: Credential,
    lifetime: Millis,
) -> Result<Token, RuleError> {
    let token = Token {
        hash,
        credential,
        grant: grant.clone(),
        created_by: context.principal.clone(),
        created_at: context.wall,
        lifetime: checked_lifetime(lifetime)?,
        expires_at: context.wall.plus(lifetime),
        expires_at_uptime: Millis(context.cluster.clock.uptime.0 + lifetime.0),
        is_revoked: false,
        is_suspended: false,
        ended_sessions: Default::default(),
    };

    let subject = Subject::Token(token.id());
    if context.tables.get::<Token>(&token.key())?.is_some() {
        return Err(Rejection::Exists(subject).into());
    }

    forget_ended(context, token.by_expiry().group)?;
    context.tables.put(&token.by_name())?;
    put(context, &token)?;
    Ok(token)
}

/// Revokes a token and emits `token.revoked`, unless the token is already revoked.
pub(crate) fn revoke<T: Tables>(
    context: &mut Context<'_, T>,
    before: Token,
    why: Option<&String>,
) -> Result<(), RuleError> {
    if !before.is_revoked {
        let revoked = mark_revoked(context, before)?;
        event(context, &revoked, EventKind::TokenRevoked).why_given(why);

        if revoked.grant.role == Role::Gateway && !has_credential(context, &revoked.grant)? {
            crate::network::gateway::lock_out(context, &revoked.grant.name)?;
        }
    }
    Ok(())
}

/// Revokes a token without an event.
pub(crate) fn mark_revoked<T: Tables>(
    context: &mut Context<'_, T>,
    before: Token,
) -> Result<Token, RuleError> {
    context.tables.delete::<TokenByExpiry>(&before.by_expiry().key())?;
    let revoked =
        Token { is_revoked: true, expires_at: before.expires_at.min(context.wall), ..before };
    put(context, &revoked)?;
    Ok(revoked)
}

/// Whether the holder of `grant` still has a secret or a key with which it can keep a session.
fn has_credential<T: Tables>(context: &Context<'_, T>, grant: &Grant) -> Result<bool, RuleError> {
    let mut ids = Vec::new();
    let own = Scan::prefix(key(grant.name.as_str()));
    context.tables.for_each(own, |listed: TokenByName| ids.push(listed.token))?;

    for id in ids {
        let token = existing(context, id)?;
        let is_valid = token.sessions_end(context.wall).is_some();
        let is_for_joining = matches!(token.credential, Credential::Join { .. });
        if token.grant.role == grant.role && is_valid && !is_for_joining {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Sets a token to expire after `lifetime` from now.
pub(crate) fn extend<T: Tables>(
    context: &mut Context<'_, T>,
    before: Token,
    lifetime: Millis,
) -> Result<Token, RuleError> {
    context.tables.delete::<TokenByExpiry>(&before.by_expiry().key())?;
    let expires_at_uptime = Millis(context.cluster.clock.uptime.0 + lifetime.0);
    let renewed =
        Token { lifetime, expires_at: context.wall.plus(lifetime), expires_at_uptime, ..before };
    put(context, &renewed)?;
    Ok(renewed)
}

fn put<T: Tables>(context: &mut Context<'_, T>, token: &Token) -> Result<(), RuleError> {
    context.tables.put(token)?;
    Ok(context.tables.put(&token.by_expiry())?)
}

fn event<'c, T: Tables>(
    context: &'c mut Context<'_, T>,
    token: &Token,
    kind: EventKind,
) -> &'c mut Draft {
    let event = context.event(Subject::Token(token.id()), kind);
    event.data(DataKey::Holder, token.grant.holder()).data(DataKey::ExpiresAt, token.expires_at.0)
}

fn existing<T: Tables>(context: &Context<'_, T>, id: TokenId) -> Result<Token, RuleError> {
    context.tables.get(&key(id.0))?.ok_or_else(|| Rejection::NotFound(Subject::Token(id)).into())
}

pub(crate) fn unrevoked<T: Tables>(
    context: &Context<'_, T>,
    id: TokenId,
) -> Result<Token, RuleError> {
    let token = existing(context, id)?;
    if token.is_revoked {
        Err(Rejection::TokenRevoked(Subject::Token(id)).into())
    } else {
        Ok(token)
    }
}

/// Removes a few tokens that expired or were revoked long ago. Both the wall clock and the
/// cluster's clock must agree on that, so that a jump of the wall clock removes no token.
fn forget_ended<T: Tables>(
    context: &mut Context<'_, T>,
    group: ExpiryGroup,
) -> Result<(), RuleError> {
    let now = if group == ExpiryGroup::Keys {
        Timestamp(context.cluster.clock.uptime.0)
    } else {
        context.steady.min(context.wall)
    };
    let oldest = Scan::prefix(TokenByExpiry::prefix(group));
    for listed in context.tables.scan::<TokenByExpiry>(&oldest, FORGOTTEN_AT_ONCE)? {
        if now.since(listed.expires_at) <= KEPT_AFTER_END {
            break;
        }
        let token = existing(context, listed.token)?;
        forget(context.tables, &token)?;
    }
    Ok(())
}

/// Deletes a token from state.
pub(crate) fn forget<T: Tables>(tables: &mut T, token: &Token) -> Result<(), RuleError> {
    tables.delete::<Token>(&token.key())?;
    tables.delete::<TokenByName>(&token.by_name().key())?;
    Ok(tables.delete::<TokenByExpiry>(&token.by_expiry().key())?)
}

fn checked_lifetime(lifetime: Millis) -> Result<Millis, RuleError> {
    if (Millis::from_secs(1)..=LIFETIME_MAX).contains(&lifetime) {
        return Ok(lifetime);
    }
    Err(invalid("lifetime", format!("it must be between 1s and {LIFETIME_MAX}")))
}

pub(crate) fn check_grant(
    Grant { role, name, target, environments }: &Grant,
) -> Result<(), RuleError> {
    let wrong_name = match role {
        Role::System | Role::Server => {
            return Err(invalid("role", format!("a token cannot have the role `{role}`")));
        }
        Role::Service => name.parse::<ServiceAccountId>().err().map(|error| error.to_string()),
        Role::Agent => name.parse::<TargetName>().err().map(|error| error.to_string()),
        Role::Runner => name.parse::<RunnerName>().err().map(|error| error.to_string()),
        _ => (!is_user(name)).then(|| "it must have 1 to 64 of `A-Z a-z 0-9 . _ @ + -`".to_owned()),
    };

    if let Some(why) = wrong_name {
        return Err(invalid("name", why));
    }
    if target.is_some() != (*role == Role::Agent) {
        return Err(invalid(
            "role",
            "an agent token must describe its target (region, zone, labels and addresses), and \
             other tokens must not",
        ));
    }

    if environments
        .as_ref()
        .is_some_and(|listed| *role != Role::Gateway || !(1..=LISTED_MAX).contains(&listed.len()))
    {
        return Err(invalid(
            "environments",
            format!(
                "only a gateway token can list environments, and it must list between 1 and \
                 {LISTED_MAX}"
            ),
        ));
    }

    let Some(target) = target else { return Ok(()) };
    if target.addresses.len() > LISTED_MAX {
        return Err(invalid(
            "addresses",
            format!("a token can list at most {LISTED_MAX} addresses"),
        ));
    }

    check_property("region", &target.region)?;
    check_property("zone", &target.zone)?;
    check_labels(&target.labels)
}
