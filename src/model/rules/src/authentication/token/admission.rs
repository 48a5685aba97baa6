//! Checks the claims that agents and gateways make about themselves against the grants of their
//! tokens.

use std::net::IpAddr;

use swell_records::{
    fleet::TargetInfo,
    rejection::RuleError,
    tables::{ReadTables, Scan, key},
    token::{
        Grant, Token, TokenByName,
        grant::{joined, joined_labels},
    },
};
use swell_values::{ids::TokenId, principal::Role, service::ServedServices, text::cut};

/// Maximum number of tokens with the same name that are read. A name with this many tokens counts
/// as taken until some of them are removed.
pub(crate) const NAMESAKES_MAX: usize = 256;

/// Maximum number of bytes of a claim that are quoted. The limit is needed because the sender
/// controls the claim's length.
pub(crate) const CLAIM_BYTES_MAX: usize = 200;

/// A claim of a machine that its token does not grant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mismatch {
    /// Name of the property, such as `zone`.
    pub property: &'static str,
    pub claimed: String,
    pub granted: String,
}

fn mismatch(property: &'static str, claimed: impl ToString, granted: impl ToString) -> Mismatch {
    Mismatch {
        property,
        claimed: cut(&claimed.to_string(), CLAIM_BYTES_MAX),
        granted: granted.to_string(),
    }
}

fn same(property: &'static str, claimed: &str, granted: &str) -> Result<(), Mismatch> {
    if claimed == granted { Ok(()) } else { Err(mismatch(property, claimed, granted)) }
}

/// Checks that an agent that connects from `peer` may join as `info`.
///
/// # Errors
/// The first property that is not granted.
pub fn admit_agent(grant: &Grant, info: &TargetInfo, peer: IpAddr) -> Result<(), Mismatch> {
    let Some(target) = &grant.target else { return Err(mismatch("role", Role::Agent, grant.role)) };
    same("name", info.name.as_str(), &grant.name)?;
    same("region", &info.region, &target.region)?;
    same("zone", &info.zone, &target.zone)?;
    if info.labels != target.labels {
        return Err(mismatch("labels", joined_labels(&info.labels), joined_labels(&target.labels)));
    }
    if target.addresses.is_empty() {
        return if is_own_address(info.address, peer) {
            Ok(())
        } else {
            Err(mismatch("address", info.address, peer))
        };
    }

    if target.addresses.contains(&info.address) {
        Ok(())
    } else {
        Err(mismatch("address", info.address, joined(&target.addresses)))
    }
}

/// Whether `address` belongs to an agent that connects from `peer`. Any two loopback addresses
/// match, because `localhost` may be ::1 for the session and 127.0.0.1 for services.
pub(crate) fn is_own_address(address: IpAddr, peer: IpAddr) -> bool {
    address == peer || address.is_loopback() && peer.is_loopback()
}

/// The services whose routes the gateway `name` gets when it asks for `wanted`. A gateway that asks
/// for all services gets all that its token grants.
///
/// # Errors
/// When the token was issued for another name, or `wanted` names an environment that is not
/// granted.
pub fn admit_gateway(
    grant: &Grant,
    name: &str,
    wanted: &ServedServices,
) -> Result<ServedServices, Mismatch> {
    same("role", Role::Gateway.name(), grant.role.name())?;
    same("name", name, &grant.name)?;
    let Some(granted) = &grant.environments else { return Ok(wanted.clone()) };
    let foreign = match wanted {
        ServedServices::All => return Ok(ServedServices::Environments(granted.clone())),
        ServedServices::Environments(environments) => environments.difference(granted).next(),
        ServedServices::Only(services) => services
            .iter()
            .map(|service| &service.environment)
            .find(|name| !granted.contains(*name)),
    };

    match foreign {
        Some(foreign) => Err(mismatch("environment", foreign, joined(granted))),
        None => Ok(wanted.clone()),
    }
}

/// If all tokens with this role and name are revoked, returns one of them. None if there are no
/// such tokens.
pub(crate) fn revoked_holder<T: ReadTables>(
    tables: &T,
    role: Role,
    name: &str,
) -> Result<Option<TokenId>, RuleError> {
    let namesakes: Vec<TokenByName> = tables.scan(&Scan::prefix(key(name)), NAMESAKES_MAX)?;
    let mut revoked = None;
    for listed in &namesakes {
        match tables.get::<Token>(&key(listed.token.0))?.filter(|token| token.grant.role == role) {
            Some(token) if token.is_revoked => revoked = Some(listed.token),
            Some(_) => return Ok(None),
            None => {}
        }
    }
    Ok(if namesakes.len() < NAMESAKES_MAX { revoked } else { None })
}
