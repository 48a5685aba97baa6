//! `swell cluster`: the servers of the cluster.

use serde_json::Value;

use super::{
    backup,
    cluster_identity::{self, AuthorityCommand, JoinTokenArgs},
    members::{self, ServerRemovalArgs},
    or_dash, recover,
};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    human,
    output::info,
    roles::MemberArgs,
};
use swell_api::cluster::ReadyQuery;
use swell_client::{Answer, api};
use swell_values::ids::ServerName;

/// Subcommands of `swell cluster`
#[derive(Debug, clap::Subcommand)]
pub enum ClusterCommand {
    /// Creates a new cluster in a data directory, for `swell server` to run on
    Init(MemberArgs),
    /// Prints a token with which servers, agents, runners or gateways join
    Token(JoinTokenArgs),
    /// Shows or replaces the certificate authority (CA) of the cluster
    #[command(subcommand)]
    Ca(AuthorityCommand),
    /// Shows the servers, the leader, and any problems with advice on fixing them
    Status,
    /// Removes the server at --addr from the cluster permanently
    Leave(ServerRemovalArgs),
    /// Removes a server from the cluster permanently, whether or not it is running
    Remove {
        /// Name or id of the server
        server: ServerName,
        #[command(flatten)]
        args: ServerRemovalArgs,
    },
    /// Hands leadership to another server
    TransferLeader {
        /// Name or id of the server [default: any healthy voter]
        server: Option<ServerName>,
    },
    /// Makes a stopped, surviving server the only one, after the majority was permanently lost
    Recover(recover::RecoverArgs),
    /// Accepts sign-ins and earlier tokens again after a restore or a recovery
    ResumeAccess {
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
    /// Manages the key that encrypts the secrets in the cluster's state
    #[command(subcommand)]
    SealKey(backup::SealKeyCommand),
}

/// Runs `swell cluster`.
pub async fn run(context: &Context, command: ClusterCommand) -> Result<Exit> {
    match command {
        ClusterCommand::Init(_) => Err(Failure::new(
            Exit::Failed,
            "role",
            "a role was passed to the client; this is a bug in swell",
        )),
        ClusterCommand::Token(args) => cluster_identity::token(context, args).await,
        ClusterCommand::Ca(command) => cluster_identity::authority(context, command).await,
        ClusterCommand::Status => status(context).await,
        ClusterCommand::Leave(args) => members::leave(context, args).await,
        ClusterCommand::Remove { server, args } => {
            members::remove(context, server.as_str(), args).await
        }
        ClusterCommand::TransferLeader { server } => members::transfer(context, server).await,
        ClusterCommand::Recover(args) => recover::run(context, None, args).await,
        ClusterCommand::ResumeAccess { yes } => recover::resume_access(context, yes).await,
        ClusterCommand::SealKey(command) => backup::seal_key(context, command).await,
    }
}

/// Shows the cluster's status. Exits with code 9 if there is no leader or no healthy majority.
async fn status(context: &Context) -> Result<Exit> {
    let client = context.client()?;
    let Answer { view: cluster, mut value } = client.send(api::get_cluster()).await?;
    let Answer { view: members, value: surveyed } =
        client.send(api::list_cluster_servers()).await?;
    if let Value::Object(fields) = &mut value
        && let Value::Object(surveyed) = surveyed
    {
        fields.extend(surveyed);
    }

    // A follower keeps reporting its last leader until a new one is elected, so also check for a
    // healthy majority.
    let works = cluster.leader.is_some()
        && cluster.stopped.is_none()
        && members.failure_tolerance.is_some();
    let exit = if works { Exit::Done } else { Exit::Unreachable };

    // A server that is not ready answers with an error; the leader, read above, decides the exit
    // code.
    let ready = client.send_once(api::get_readiness(&ReadyQuery::default())).await.ok();
    if let Some(ready) = &ready {
        value["ready"] = ready.view.ready.into();
    }
    let is_ready = ready.is_some_and(|answer| answer.view.ready);
    context.output.result(&value, || {
        info([
            (
                "server",
                format!("{} at {}, version {}", cluster.server, client.addr(), cluster.version),
            ),
            ("ready", if is_ready { "yes" } else { "no" }.to_owned()),
            ("stopped", cluster.stopped.unwrap_or_default()),
            (
                "leader",
                or_dash(cluster.leader.map(|leader| {
                    format!("server {leader}, term {}, epoch {}", cluster.term, cluster.epoch)
                })),
            ),
            (
                "applied",
                format!(
                    "{} of {}",
                    or_dash(cluster.applied.map(|n| n.to_string())),
                    or_dash(cluster.last_log.map(|n| n.to_string()))
                ),
            ),
            (
                "disk",
                format!(
                    "log {}, state {}, snapshots {}",
                    human::bytes(cluster.log_bytes),
                    human::bytes(cluster.state_bytes),
                    human::bytes(cluster.snapshot_bytes)
                ),
            ),
            ("generation", cluster.generation.to_string()),
            ("events", format!("{}, newest {}", cluster.events, cluster.last_event)),
            ("targets", format!("{}, {} connected", cluster.targets, cluster.targets_connected)),
            ("runners", cluster.runners.to_string()),
        ]) + &members::text(&members, cluster.leader)
    })?;
    Ok(exit)
}
