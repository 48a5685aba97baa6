//! Applies commands on identities.

use swell_records::{
    authority::{AUTHORITIES_KEPT, Authority},
    event::EventKind,
    identity::{Applicant, IdentityAction, IdentityRejection},
    rejection::{InvalidValue, RuleError},
    server::{ServerRejection, Servers},
    tables::Tables,
    token::{Credential, Grant, JoinTerms, RENEWAL_GRACE},
};
use swell_values::{
    digest::Digest, ids::TokenId, principal::Role, subject::Subject, units::Millis,
};
use swell_wire::identity::certificate_lifetime;

use super::join::{Join, Joiner};
use crate::{
    authentication::token::apply::{LISTED_MAX, create, extend, unrevoked},
    context::{Context, invalid},
    control_plane::server::apply::admit,
    fleet::runner_apply,
    workload::labels::check_property,
};

/// The name under which join tokens are listed.
const JOIN_TOKEN_NAME: &str = "join";

pub(crate) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    action: &IdentityAction,
) -> Result<Subject, RuleError> {
    if let Some(own) = context.origin.and_then(|origin| origin.token) {
        unrevoked(context, own)?;
    }
    match action {
        IdentityAction::SetAuthority { authority, why } => {
            set_authority(context, authority, why.as_ref())
        }
        IdentityAction::SetServerKey { server, key } => set_server_key(context, *server, *key),
        IdentityAction::CreateJoinToken { hash, role, terms, lifetime, why } => {
            check_terms(*role, terms)?;
            let credential = Credential::Join {
                terms: terms.clone(),
                authority: Authority::present_number(context.tables)?,
            };
            create(
                context,
                *hash,
                &Grant::new(*role, JOIN_TOKEN_NAME),
                credential,
                *lifetime,
                why.as_ref(),
            )
        }
        IdentityAction::Join { token, key, applicant, peer } => {
            let mut token = unrevoked(context, *token)?;
            let join = Join { token: &token, key: *key, applicant, peer: *peer };
            let subject =
                match join.check(context.tables, context.wall, context.cluster.clock.uptime)? {
                    None => return Ok(Subject::Cluster),
                    Some(Joiner::Machine(grant)) => admit_machine(context, &join, &grant)?,
                    Some(Joiner::Server(info)) => {
                        let server = admit(context, info)?;
                        set_server_key(context, server, *key)?
                    }
                };

            if let Credential::Join { terms, .. } = &mut token.credential {
                terms.uses_left = terms.uses_left.saturating_sub(1);
            }
            context.tables.put(&token)?;
            Ok(subject)
        }
        IdentityAction::Renew { token } => renew(context, *token),
    }
}

/// Creates the token of a joining machine, and registers the machine if it is a runner.
fn admit_machine<T: Tables>(
    context: &mut Context<'_, T>,
    join: &Join<'_>,
    grant: &Grant,
) -> Result<Subject, RuleError> {
    if grant.role == Role::Runner
        && let Ok(name) = grant.name.parse()
        && let Credential::Join { terms, .. } = &join.token.credential
    {
        let is_once = matches!(join.applicant, Applicant::Runner { once: true, .. });
        runner_apply::join(context, name, terms, is_once.then(|| TokenId::of(&join.key)))?;
    }
    create(context, join.key, grant, Credential::Key, certificate_lifetime(grant.role), None)
}

fn renew<T: Tables>(context: &mut Context<'_, T>, token: TokenId) -> Result<Subject, RuleError> {
    let before = unrevoked(context, token)?;
    if before.credential != Credential::Key {
        return Err(invalid(
            "token",
            "only a machine that joined with a certificate can renew its own credential",
        ));
    }
    if before.has_lapsed(context.cluster.clock.uptime) {
        return Err(IdentityRejection::Lapsed(token).into());
    }
    let lifetime = certificate_lifetime(before.grant.role);
    extend(context, before, lifetime)?;
    Ok(Subject::Token(token))
}

fn set_authority<T: Tables>(
    context: &mut Context<'_, T>,
    authority: &Authority,
    why: Option<&String>,
) -> Result<Subject, RuleError> {
    let before = Authority::read(context.tables)?;
    let uptime = context.cluster.clock.uptime;
    if authority.number != before.as_ref().map_or(1, |before| before.number + 1) {
        return Err(IdentityRejection::AuthorityChanged.into());
    }

    let mut replaced_at =
        before.map(|before| [vec![uptime], before.replaced_at].concat()).unwrap_or_default();
    if let Some(dropped) = replaced_at.get(AUTHORITIES_KEPT - 1) {
        let needed_until = dropped.0 + certificate_lifetime(Role::Agent).0 + RENEWAL_GRACE.0;
        if uptime.0 < needed_until {
            return Err(IdentityRejection::RotatedTooOften {
                wait: Millis(needed_until - uptime.0),
            }
            .into());
        }
        replaced_at.pop();
    }

    context.tables.put(&Authority { replaced_at, created_at: context.at, ..authority.clone() })?;
    context
        .event(Subject::Cluster, EventKind::ClusterCaCreated)
        .moved(authority.number - 1, authority.number)
        .why_given(why);
    Ok(Subject::Cluster)
}

fn set_server_key<T: Tables>(
    context: &mut Context<'_, T>,
    server: u64,
    key: Digest,
) -> Result<Subject, RuleError> {
    let mut servers = Servers::load(context.tables)?;
    servers
        .members
        .get_mut(&server)
        .ok_or_else(|| ServerRejection::Unknown(server.to_string()))?
        .key = Some(key);
    context.tables.put(&servers)?;
    Ok(Subject::Cluster)
}

fn check_terms(role: Role, terms: &JoinTerms) -> Result<(), RuleError> {
    let JoinTerms { uses_left, regions, zones, labels, addresses, environments } = terms;
    if !Role::JOINING.contains(&role) {
        return Err(InvalidValue::RoleDoesNotJoin.into());
    }
    if *uses_left == 0 {
        return Err(invalid("uses", "a join token must allow at least one use"));
    }

    if environments
        .as_ref()
        .is_some_and(|listed| role != Role::Gateway || !(1..=LISTED_MAX).contains(&listed.len()))
    {
        return Err(invalid(
            "environments",
            format!(
                "only a gateway token can list environments, and it must list between 1 and \
                 {LISTED_MAX}"
            ),
        ));
    }

    let mut counts = vec![regions.len(), zones.len(), addresses.len()];
    if role == Role::Runner {
        runner_apply::granted_labels(terms)?;
    } else {
        counts.extend([labels.len(), labels.values().flatten().count()]);
    }
    if counts.into_iter().any(|count| count > if role == Role::Agent { LISTED_MAX } else { 0 }) {
        return Err(invalid(
            "join token",
            format!(
                "only an agent's token can list regions, zones, labels and addresses, up to \
                 {LISTED_MAX} of each; a runner's token can list only labels"
            ),
        ));
    }

    let values = labels.values().flatten().filter(|value| !value.is_empty());
    regions
        .iter()
        .chain(zones)
        .chain(labels.keys())
        .chain(values)
        .try_for_each(|text| check_property("region, zone or label", text))
}
