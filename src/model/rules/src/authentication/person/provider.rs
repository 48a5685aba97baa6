//! Sets and removes the identity provider.

use swell_records::{
    event::EventKind,
    person::{IdentityProvider, Person},
    rejection::RuleError,
    tables::{Record as _, Tables},
    token::grant::joined,
};
use swell_values::{digest::Digest, subject::Subject, text::TEXT_BYTES_MAX, units::Millis};

use super::sign_ins;
use crate::context::{Context, invalid};

const LIFETIME_MAX: Millis = Millis::from_secs(86_400);
/// Maximum size of the CA certificates and the client secret together.
const CREDENTIAL_BYTES_MAX: usize = 64 << 10;

pub(super) fn set<T: Tables>(
    context: &mut Context<'_, T>,
    after: Option<&IdentityProvider>,
) -> Result<Subject, RuleError> {
    let before = IdentityProvider::get(context.tables)?;
    if let Some(before) = &before {
        context.tables.delete::<IdentityProvider>(&before.key())?;
        update_people(context, before, after)?;
    }
    if let Some(after) = after {
        check(after)?;
        context.tables.put(after)?;
    }

    let unset = IdentityProvider::new("", "");
    let before = settings(before.as_ref().unwrap_or(&unset));
    let after = settings(after.unwrap_or(&unset));
    context.edited(&Subject::Cluster, EventKind::ClusterSsoEdited, before, after);
    Ok(Subject::Cluster)
}

/// Applies a change of the provider to those who have already signed in.
fn update_people<T: Tables>(
    context: &mut Context<'_, T>,
    before: &IdentityProvider,
    after: Option<&IdentityProvider>,
) -> Result<(), RuleError> {
    let Some(after) = after.filter(|after| after.is_same_client(before)) else {
        for person in sign_ins::everyone(context.tables)? {
            sign_ins::end_access(context, person)?;
        }
        return Ok(());
    };

    if after.renew_every < before.renew_every {
        for person in sign_ins::everyone(context.tables)? {
            let renew_at = person.renew_at.min(context.wall.plus(after.renew_every));
            sign_ins::save(context.tables, &Person { renew_at, ..person })?;
        }
    }
    Ok(())
}

fn check(provider: &IdentityProvider) -> Result<(), RuleError> {
    for (name, value) in settings(provider) {
        if value.len() > TEXT_BYTES_MAX || value.contains(char::is_control) {
            return Err(invalid(name, format!("it can have {TEXT_BYTES_MAX} printable bytes")));
        }
    }

    let ca_bytes = provider.ca.as_ref().map_or(0, String::len);
    if ca_bytes + provider.client_secret.as_ref().map_or(0, Vec::len) > CREDENTIAL_BYTES_MAX {
        return Err(invalid("ca", "with the client secret, it can have 64 KiB"));
    }
    if provider.lifetime > LIFETIME_MAX {
        return Err(invalid("lifetime", format!("it can be at most {LIFETIME_MAX}")));
    }
    if !(Millis::from_secs(1)..=Millis(provider.lifetime.0 / 2)).contains(&provider.renew_every) {
        return Err(invalid("renew_every", "it must be between 1s and half of the lifetime"));
    }
    Ok(())
}

/// The settings as events show them.
fn settings(provider: &IdentityProvider) -> [(&'static str, String); 12] {
    let hashed = |bytes: &[u8]| Digest::of(bytes).short();
    [
        ("issuer", provider.issuer.clone()),
        ("client_id", provider.client_id.clone()),
        ("client_secret", provider.client_secret.as_deref().map(hashed).unwrap_or_default()),
        ("ca", provider.ca.as_deref().map(str::as_bytes).map(hashed).unwrap_or_default()),
        ("scopes", joined(&provider.scopes)),
        ("prompt_consent", provider.prompts_consent.to_string()),
        ("name_claim", provider.name_claim.clone()),
        ("groups_claim", provider.groups_claim.clone()),
        ("admin_groups", joined(&provider.admin_groups)),
        ("allowed_groups", joined(&provider.allowed_groups)),
        ("lifetime", provider.lifetime.to_string()),
        ("renew_every", provider.renew_every.to_string()),
    ]
}
