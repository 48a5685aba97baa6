//! Orders and removes the certificates of domains.

use swell_records::{
    certificate::{
        Authority, CERTIFICATES_MAX, CertificateAction, CertificateSettings, DefaultAuthority,
        HostCertificate,
    },
    domain::{CertificateChoice, Domain, NewDomain, Site},
    rejection::RuleError,
    tables::{ReadTables, Scan, Tables, TablesError, key},
};

use crate::network::addresses::Frontends;
use crate::{
    context::{Context, invalid},
    network::certificate,
};

/// Orders the certificate of a new domain, or repeats an order that failed. Returns
/// [`Domain::owns_certificate`].
pub(super) fn order<T: Tables>(
    context: &mut Context<'_, T>,
    new: &NewDomain,
    all: &[Domain],
) -> Result<bool, RuleError> {
    let Some(host) = new.site.name.certifiable_host() else {
        if matches!(new.certificate, CertificateChoice::From(_)) {
            let why = "no certificate can be ordered for a wildcard, an IP address or localhost; \
                       give the gateways a certificate file";
            return Err(invalid("domain", why));
        }
        return Ok(false);
    };
    let existing: Option<HostCertificate> = context.tables.get(&key(host.as_str()))?;
    let is_owned = all
        .iter()
        .any(|domain| domain.owns_certificate && domain.site.name.host() == host.as_str());

    let authority = match (&new.certificate, &existing) {
        (CertificateChoice::Never, _) => None,
        (CertificateChoice::Automatic, None) => usual_authority(context.tables)?,
        (CertificateChoice::Automatic, Some(existing)) => Some(existing.settings.authority.clone()),
        (CertificateChoice::From(authority), _) => Some(authority.clone()),
    };
    let Some(authority) = authority else { return Ok(is_owned) };
    // Authorities limit how often they issue the same certificate.
    let is_settled =
        |one: &HostCertificate| one.failure.is_none() && one.settings.authority == authority;
    if existing.as_ref().is_some_and(is_settled) {
        return Ok(is_owned);
    }

    let is_first = existing.is_none();
    let settings = Box::new(CertificateSettings {
        environment: new.site.target.environment().clone(),
        gateways: existing.map(|existing| existing.settings.gateways).unwrap_or_default(),
        authority,
    });
    certificate::apply::apply(context, &CertificateAction::Request { host, settings })?;
    Ok(is_first || is_owned)
}

/// The cluster's default authority. Without one, that of the newest request, preferably one that
/// succeeded.
fn usual_authority<T: ReadTables>(tables: &T) -> Result<Option<Authority>, TablesError> {
    if let Some(authority) = DefaultAuthority::read(tables)? {
        return Ok(Some(authority));
    }
    let all: Vec<HostCertificate> = tables.scan(&Scan::all(), CERTIFICATES_MAX)?;
    let newest = all.into_iter().max_by_key(|one| (!one.is_requested, one.revision));
    Ok(newest.map(|newest| newest.settings.authority))
}

/// Offers a host's certificate to the gateways of the environment that the whole host leads to.
pub(super) fn follow<T: Tables>(
    context: &mut Context<'_, T>,
    site: &Site,
) -> Result<(), RuleError> {
    let environment = site.target.environment();
    let existing: Option<HostCertificate> = context.tables.get(&key(site.name.host()))?;
    let Some(mut certificate) = existing else { return Ok(()) };
    if certificate.settings.environment == *environment {
        return Ok(());
    }

    let mut is_still_used = false;
    let former = Scan::prefix(key(certificate.settings.environment.as_str()));
    context.tables.for_each(former, |domain: Domain| {
        is_still_used |= domain.site.name.host() == site.name.host()
    })?;
    if !is_still_used && !Frontends::load(context.tables)?.has_entry_for(&site.name) {
        certificate.settings.environment = environment.clone();
        context.tables.put(&certificate)?;
    }
    Ok(())
}

/// Removes the certificate that was ordered for a removed domain, unless its host is still served.
pub(super) fn release<T: Tables>(
    context: &mut Context<'_, T>,
    removed: &Domain,
    others: &[Domain],
) -> Result<(), RuleError> {
    let name = &removed.site.name;
    let is_served = others.iter().any(|other| other.site.name.shares_hosts_with(name))
        || Frontends::load(context.tables)?.has_entry_for(name);
    if is_served || !removed.owns_certificate {
        return Ok(());
    }

    if let Some(HostCertificate { host, .. }) = context.tables.get(&key(name.host()))? {
        certificate::apply::apply(context, &CertificateAction::Remove { host })?;
    }
    Ok(())
}
