//! Applies commands on the certificates of hosts.

use swell_records::{
    certificate::{
        Authority, CERTIFICATES_MAX, CertificateAction, CertificateSettings, DefaultAuthority,
        HostCertificate, HostName, OrderFailure,
    },
    event::{DataKey, EventKind},
    rejection::{Rejection, RuleError},
    tables::{Key, Record, Scan, Tables, key},
};
use swell_values::subject::Subject;

use crate::context::{Context, invalid};

/// Maximum size in bytes of one certificate's settings, and of the reason for a failure.
const SETTINGS_BYTES_MAX: usize = 16 << 10;
const WHY_BYTES_MAX: usize = 1000;

pub(crate) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    action: &CertificateAction,
) -> Result<Subject, RuleError> {
    let (host, revision) = match action {
        CertificateAction::Request { host, settings } => return request(context, host, settings),
        CertificateAction::SetDefaultAuthority { authority } => {
            return set_default_authority(context, authority.as_deref());
        }
        CertificateAction::Remove { host } => (host, None),
        CertificateAction::SetAccount { host, revision, .. }
        | CertificateAction::Issue { host, revision, .. }
        | CertificateAction::Fail { host, revision, .. } => (host, Some(*revision)),
    };
    let subject = Subject::Certificate(host.to_string());
    let kept: Option<HostCertificate> = context.tables.get(&key(host.as_str()))?;

    let Some(mut certificate) =
        kept.filter(|kept| revision.is_none_or(|revision| revision == kept.revision))
    else {
        return if revision.is_some() {
            Ok(subject)
        } else {
            Err(Rejection::NotFound(subject).into())
        };
    };

    match action {
        CertificateAction::SetAccount { account, .. } => {
            certificate.account = Some((account.clone(), context.at))
        }
        CertificateAction::Issue { issued, .. } => {
            certificate.issued = Some(issued.clone());
            certificate.is_requested = false;
            certificate.failure = None;
            context.event(subject.clone(), EventKind::CertificateIssued);
        }
        CertificateAction::Fail { error, .. } => {
            let why = error.why[..error.why.floor_char_boundary(WHY_BYTES_MAX)].to_owned();
            context.event(subject.clone(), EventKind::CertificateOrderFailed).why(&why);
            let count = certificate.failure.map_or(1, |earlier| earlier.count.saturating_add(1));
            certificate.failure = Some(OrderFailure { why, count, at: context.at });
            certificate.account.take_if(|_| error.is_account_lost);
        }
        CertificateAction::Request { .. } | CertificateAction::SetDefaultAuthority { .. } => {}
        CertificateAction::Remove { .. } => {
            context.tables.delete::<HostCertificate>(&certificate.key())?;
            context.event(subject.clone(), EventKind::CertificateRemoved);
            return Ok(subject);
        }
    }
    context.tables.put(&certificate)?;
    Ok(subject)
}

fn set_default_authority<T: Tables>(
    context: &mut Context<'_, T>,
    authority: Option<&Authority>,
) -> Result<Subject, RuleError> {
    if DefaultAuthority::read(context.tables)?.as_ref() == authority {
        return Ok(Subject::Cluster);
    }

    match authority {
        Some(authority) => {
            check_authority(authority)?;
            context.tables.put(&DefaultAuthority { authority: authority.clone() })?;
        }
        None => context.tables.delete::<DefaultAuthority>(&Key::all())?,
    }
    context.event(Subject::Cluster, EventKind::ClusterDefaultAuthorityEdited);
    Ok(Subject::Cluster)
}

fn check_authority(authority: &Authority) -> Result<(), RuleError> {
    if !authority.directory.starts_with("https://") {
        return Err(invalid("authority", "it must be the https URL of an ACME directory"));
    }
    if rmp_serde::to_vec(authority).is_ok_and(|bytes| bytes.len() > SETTINGS_BYTES_MAX) {
        let why = format!("the settings of an authority have at most {SETTINGS_BYTES_MAX} bytes");
        return Err(invalid("ca", why));
    }
    Ok(())
}

fn request<T: Tables>(
    context: &mut Context<'_, T>,
    host: &HostName,
    settings: &CertificateSettings,
) -> Result<Subject, RuleError> {
    context.environment(&settings.environment)?;
    check_authority(&settings.authority)?;
    if rmp_serde::to_vec(settings).is_ok_and(|bytes| bytes.len() > SETTINGS_BYTES_MAX) {
        return Err(invalid(
            "ca",
            format!("the settings of a certificate have at most {SETTINGS_BYTES_MAX} bytes"),
        ));
    }

    let kept: Option<HostCertificate> = context.tables.get(&key(host.as_str()))?;
    if kept.is_none()
        && context.tables.scan::<HostCertificate>(&Scan::all(), CERTIFICATES_MAX)?.len()
            >= CERTIFICATES_MAX
    {
        return Err(invalid(
            "host",
            format!("the cluster has {CERTIFICATES_MAX} certificates already; remove some"),
        ));
    }

    let account = kept
        .as_ref()
        .filter(|kept| kept.settings.authority == settings.authority)
        .and_then(|kept| kept.account.clone());
    context.tables.put(&HostCertificate {
        host: host.clone(),
        settings: settings.clone(),
        // Restart the wait before an order. The new settings may select other gateways, which do
        // not know the account yet.
        account: account.map(|(account, _)| (account, context.at)),
        issued: kept.and_then(|kept| kept.issued),
        is_requested: true,
        failure: None,
        revision: context.index,
    })?;

    let subject = Subject::Certificate(host.to_string());
    context
        .event(subject.clone(), EventKind::CertificateRequested)
        .data(DataKey::Environment, &settings.environment);
    Ok(subject)
}
