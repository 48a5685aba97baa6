//! Applies commands on gateways. A gateway is connected, then disconnected, then lost. It stays
//! listed until it returns or a person removes it.

use swell_records::{
    domain::GatewayFrontend,
    event::EventKind,
    fleet::RegisteredGateway,
    rejection::{Rejection, RuleError},
    tables::{ReadTables, Record as _, Scan, Tables, TablesError, key},
};
use swell_values::{ids::GatewayId, service::ServedServices, subject::Subject};

use crate::context::Context;

/// Registers a gateway. It replaces a lost gateway of its name, whose disk may have been emptied.
pub(crate) fn register<T: Tables>(
    context: &mut Context<'_, T>,
    id: &GatewayId,
    name: &str,
    serves: &ServedServices,
) -> Result<Subject, RuleError> {
    for lost in named(context.tables, name)?.iter().filter(|gateway| gateway.is_lost) {
        context.tables.delete::<RegisteredGateway>(&lost.key())?;
    }

    context.tables.put(&RegisteredGateway {
        id: id.clone(),
        name: name.to_owned(),
        serves: serves.clone(),
        revision: context.index,
        disconnected_at: None,
        is_lost: false,
    })?;
    Ok(Subject::Cluster)
}

/// Records that gateways have a session again, or have none. A lost gateway must register again.
pub(crate) fn record_presence<T: Tables>(
    context: &mut Context<'_, T>,
    ids: &[GatewayId],
    is_connected: bool,
) -> Result<Subject, RuleError> {
    for id in ids {
        let gateway = context.tables.get::<RegisteredGateway>(&key(id.0.as_str()))?;
        if let Some(mut gateway) = gateway.filter(|gateway| !gateway.is_lost) {
            gateway.disconnected_at = (!is_connected).then_some(context.at);
            context.tables.put(&gateway)?;
        }
    }
    Ok(Subject::Cluster)
}

/// Stops waiting for gateways. Only the last gateway of a name stays listed, so that a machine that
/// keeps changing its id cannot fill the state.
pub(crate) fn declare_lost<T: Tables>(
    context: &mut Context<'_, T>,
    ids: &[GatewayId],
) -> Result<Subject, RuleError> {
    let mut all = Vec::new();
    context.tables.for_each(Scan::all(), |gateway: RegisteredGateway| all.push(gateway))?;

    for id in ids {
        let Some(place) = all.iter().position(|gateway| gateway.id == *id) else { continue };
        let mut gateway = all.swap_remove(place);
        if all.iter().any(|other| other.name == gateway.name) {
            context.tables.delete::<RegisteredGateway>(&gateway.key())?;
        } else {
            gateway.is_lost = true;
            gateway.disconnected_at.get_or_insert(context.at);
            context.tables.put(&gateway)?;
        }
    }
    Ok(Subject::Cluster)
}

/// Declares the gateways of this name lost at once, because they can no longer connect.
pub(crate) fn lock_out<T: Tables>(
    context: &mut Context<'_, T>,
    name: &str,
) -> Result<(), RuleError> {
    let ids: Vec<_> = named(context.tables, name)?.into_iter().map(|gateway| gateway.id).collect();
    context.tables.delete::<GatewayFrontend>(&key(name))?;
    declare_lost(context, &ids).map(drop)
}

/// Removes the gateways of this name. One that still has a session registers again.
pub(crate) fn remove<T: Tables>(
    context: &mut Context<'_, T>,
    name: &str,
) -> Result<Subject, RuleError> {
    let subject = Subject::Gateway(name.to_owned());
    let gateways = named(context.tables, name)?;
    if gateways.is_empty() {
        return Err(Rejection::NotFound(subject).into());
    }

    for gateway in gateways {
        context.tables.delete::<RegisteredGateway>(&gateway.key())?;
    }
    context.tables.delete::<GatewayFrontend>(&key(name))?;
    context.event(subject.clone(), EventKind::GatewayRemoved);
    Ok(subject)
}

fn named<T: ReadTables>(tables: &T, name: &str) -> Result<Vec<RegisteredGateway>, TablesError> {
    let mut gateways = Vec::new();
    tables.for_each(Scan::all(), |gateway: RegisteredGateway| {
        if gateway.name == name {
            gateways.push(gateway);
        }
    })?;
    Ok(gateways)
}
