//! Applies commands on servers.

use std::net::SocketAddr;

use swell_records::{
    event::{DataKey, EventKind},
    rejection::{InvalidValue, RuleError},
    server::{Server, ServerAction, ServerInfo, ServerRejection, ServerState, Servers},
    tables::Tables,
};
use swell_values::subject::Subject;

use super::majority::{check_absence, check_removal};
use crate::context::{Context, Draft, invalid};

/// Maximum number of members: seven, plus two that are joining as replacements.
const SERVERS_MAX: usize = 9;
/// Maximum length of an address: the longest DNS name plus a port.
const ADDRESS_BYTES_MAX: usize = 259;
const VERSION_BYTES_MAX: usize = 64;

pub(crate) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    action: &ServerAction,
) -> Result<Subject, RuleError> {
    let mut servers = Servers::load(context.tables)?;
    match action {
        ServerAction::Found { server, info } => found(context, &mut servers, *server, info)?,
        ServerAction::Announce { server, info } => {
            let before =
                std::mem::replace(&mut member(&mut servers, *server)?.info, (**info).clone());
            check_info(&servers, *server, info)?;
            if std::mem::take(&mut member(&mut servers, *server)?.is_out_of_space) {
                event(context, *server, EventKind::ServerReturned);
            }
            for ((setting, from), (_, to)) in
                settings(&before).into_iter().zip(settings(info)).filter(|(from, to)| from != to)
            {
                event(context, *server, EventKind::ServerEdited)
                    .moved(from, to)
                    .data(DataKey::Setting, setting);
            }
        }
        ServerAction::Promote { server } => {
            member_in(&mut servers, *server, ServerState::Learner)?.state = ServerState::Voter;
            event(context, *server, EventKind::ServerPromoted);
        }
        ServerAction::Remove { server, healthy, force } => {
            check_removal(&servers, *server, healthy, *force)?;
            let before =
                std::mem::replace(&mut member(&mut servers, *server)?.state, ServerState::Leaving);
            if before != ServerState::Leaving {
                let event = event(context, *server, EventKind::ServerRemovalRequested);
                event
                    .moved(before.name(), ServerState::Leaving.name())
                    .data(DataKey::Forced, force);
            }
        }
        ServerAction::FinishRemoval { server } => {
            member_in(&mut servers, *server, ServerState::Leaving)?;
            forget(context, &mut servers, *server);
        }
        ServerAction::StepAside { server, healthy, has_stopped } => {
            if !has_stopped {
                check_absence(&servers, *server, healthy)?;
            }
            if !std::mem::replace(&mut member(&mut servers, *server)?.is_out_of_space, true) {
                event(context, *server, EventKind::ServerSteppedAside)
                    .data(DataKey::Reason, "disk_full");
            }
        }
        ServerAction::RecordTransfer { server } => {
            event(context, *server, EventKind::ClusterTransferRequested);
        }
        ServerAction::RecordDivergence { server, at } => {
            if !std::mem::replace(&mut member(&mut servers, *server)?.has_diverged, true) {
                event(context, *server, EventKind::ServerDiverged).data(DataKey::UpTo, at);
            }
        }
        ServerAction::RaiseFeatureLevel { .. } => {}
    }
    context.tables.put(&servers)?;
    Ok(Subject::Cluster)
}

/// Adds a learner, emits `server.joined`, and returns the learner's id.
pub(crate) fn admit<T: Tables>(
    context: &mut Context<'_, T>,
    info: &ServerInfo,
) -> Result<u64, RuleError> {
    let mut servers = Servers::load(context.tables)?;
    if servers.members.len() >= SERVERS_MAX {
        return Err(ServerRejection::TooMany(SERVERS_MAX).into());
    }

    let is_apart =
        |other: &Server| is_loopback(&other.info.peer_address) != is_loopback(&info.peer_address);
    if let Some((other, server)) = servers.members.iter().find(|(_, other)| is_apart(other)) {
        let address = info.peer_address.clone();
        let other_address = server.info.peer_address.clone();
        return Err(ServerRejection::Loopback { address, other: *other, other_address }.into());
    }

    let server = servers.next_id;
    insert(context, &mut servers, server, info, ServerState::Learner)?;
    context.tables.put(&servers)?;
    Ok(server)
}

fn found<T: Tables>(
    context: &mut Context<'_, T>,
    servers: &mut Servers,
    server: u64,
    info: &ServerInfo,
) -> Result<(), RuleError> {
    if servers.is_removed(server) {
        return Err(ServerRejection::Unknown(server.to_string()).into());
    }
    if servers.members.is_empty() {
        servers.format = info.format;
    }
    let others: Vec<u64> =
        servers.members.keys().copied().filter(|other| *other != server).collect();
    for other in others {
        forget(context, servers, other);
    }
    insert(context, servers, server, info, ServerState::Voter)
}

fn insert<T: Tables>(
    context: &mut Context<'_, T>,
    servers: &mut Servers,
    server: u64,
    info: &ServerInfo,
    state: ServerState,
) -> Result<(), RuleError> {
    check_info(servers, server, info)?;
    servers.members.insert(
        server,
        Server {
            info: info.clone(),
            state,
            has_diverged: false,
            key: None,
            is_out_of_space: false,
        },
    );

    servers.next_id = servers.next_id.max(server.saturating_add(1));
    event(context, server, EventKind::ServerJoined)
        .data(DataKey::Holder, &info.name)
        .data(DataKey::Addresses, &info.peer_address);
    Ok(())
}

fn forget<T: Tables>(context: &mut Context<'_, T>, servers: &mut Servers, server: u64) {
    servers.members.remove(&server);
    event(context, server, EventKind::ServerRemoved);
}

fn event<'c, T: Tables>(
    context: &'c mut Context<'_, T>,
    server: u64,
    kind: EventKind,
) -> &'c mut Draft {
    context.event(Subject::Cluster, kind).data(DataKey::Server, server)
}

fn member(servers: &mut Servers, server: u64) -> Result<&mut Server, ServerRejection> {
    servers.members.get_mut(&server).ok_or_else(|| ServerRejection::Unknown(server.to_string()))
}

fn member_in(
    servers: &mut Servers,
    server: u64,
    needed: ServerState,
) -> Result<&mut Server, ServerRejection> {
    let member = member(servers, server)?;
    if member.state == needed {
        Ok(member)
    } else {
        Err(ServerRejection::WrongState { server, state: member.state, needed })
    }
}

fn settings(info: &ServerInfo) -> [(&'static str, String); 4] {
    [
        ("name", info.name.to_string()),
        ("api_address", info.api_address.clone()),
        ("peer_address", info.peer_address.clone()),
        ("version", info.version.clone()),
    ]
}

/// Validates a server's information. Its name and peer address must be unique. API addresses need
/// not be, because servers may share a load balancer.
fn check_info(servers: &Servers, server: u64, info: &ServerInfo) -> Result<(), RuleError> {
    if !is_address(&info.api_address) || !is_address(&info.peer_address) {
        return Err(invalid("address of a server", "it must be HOST:PORT"));
    }
    if info.version.len() > VERSION_BYTES_MAX || !info.version.chars().all(|c| c.is_ascii_graphic())
    {
        return Err(invalid(
            "version of a server",
            format!("it must have at most {VERSION_BYTES_MAX} printable bytes"),
        ));
    }

    if info.name.as_str().parse::<u64>().is_ok() {
        return Err(InvalidValue::NumericServerName.into());
    }

    for (holder, other) in servers.members.iter().filter(|(id, _)| **id != server) {
        let pairs = [
            (info.name.as_str(), other.info.name.as_str()),
            (info.peer_address.as_str(), other.info.peer_address.as_str()),
        ];
        if let Some((value, _)) = pairs.into_iter().find(|(own, others)| own == others) {
            return Err(ServerRejection::Taken { value: value.to_owned(), holder: *holder }.into());
        }
    }

    if info.format != servers.format {
        let name = info.name.clone();
        let needed = servers.format;
        return Err(ServerRejection::OtherVersion { name, format: info.format, needed }.into());
    }
    Ok(())
}

fn is_address(address: &str) -> bool {
    let is_host = |host: &str| {
        !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:[]".contains(c))
    };
    address.len() <= ADDRESS_BYTES_MAX
        && address
            .rsplit_once(':')
            .is_some_and(|(host, port)| is_host(host) && port.parse::<u16>().is_ok())
}

fn is_loopback(address: &str) -> bool {
    address.starts_with("localhost:")
        || address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback())
}
