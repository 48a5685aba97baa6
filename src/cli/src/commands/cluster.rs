//! `swell cluster`: the servers of the cluster.

use serde_json::{Value, json};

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
    views,
};
use swell_api::{
    cluster::{ClusterView, ReadyView},
    members::MembersView,
};
use swell_model::ids::ServerName;

/// Subcommands of `swell cluster`
#[derive(Debug, clap::Subcommand)]
pub enum ClusterCommand {
    /// Founds a cluster in a data folder, on which `swell server` then runs
    Init(MemberArgs),
    /// Prints a token with which servers, agents, runners or gateways join
    Token(JoinTokenArgs),
    /// Shows or replaces the certificate authority (CA) of the cluster
    #[command(subcommand)]
    Ca(AuthorityCommand),
    /// Shows the servers, who leads, and what to do about problems
    Status,
    /// Takes the server at --addr out of the cluster for good
    Leave(ServerRemovalArgs),
    /// Takes a server out of the cluster for good, running or not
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
    /// Turns on the features of a new version, after which no server can go back
    RaiseFeatureLevel {
        /// Level that `swell cluster status` suggests
        level: u32,
    },
    /// Makes a stopped survivor the only server, after the majority was lost for good
    Recover(recover::RecoverArgs),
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
        ClusterCommand::RaiseFeatureLevel { level } => {
            members::raise_feature_level(context, level).await
        }
        ClusterCommand::Recover(args) => recover::run(context, None, args).await,
        ClusterCommand::SealKey(command) => backup::seal_key(context, command).await,
    }
}

/// Exit code 9 without a leader or a healthy majority.
async fn status(context: &Context) -> Result<Exit> {
    let client = context.client()?;
    let mut value = client.get(&["v1", "cluster"], &[]).await?;
    let cluster: ClusterView = views::read(&value)?;
    let surveyed = client.get(&["v1", "cluster", "servers"], &[]).await?;
    let members: MembersView = views::read(&surveyed)?;
    if let (Value::Object(fields), Value::Object(surveyed)) = (&mut value, surveyed) {
        fields.extend(surveyed);
    }
    // A follower names its last leader until there is another.
    let works = cluster.leader.is_some()
        && cluster.stopped.is_none()
        && members.failure_tolerance.is_some();
    let exit = if works { Exit::Done } else { Exit::Unreachable };
    // A server that is not ready answers with an error; the leader, read above, decides the exit
    // code.
    let ready = client.get_once(&["readyz"]).await.ok();
    if let (Value::Object(fields), Some(ready)) = (&mut value, &ready) {
        fields.insert("ready".to_owned(), ready.get("ready").cloned().unwrap_or(json!(false)));
    }
    let is_ready = ready
        .as_ref()
        .map(views::read::<ReadyView>)
        .transpose()?
        .is_some_and(|answer| answer.ready);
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
            ("feature level", members.feature_level.to_string()),
            ("events", format!("{}, newest {}", cluster.events, cluster.last_event)),
            ("targets", format!("{}, {} connected", cluster.targets, cluster.targets_connected)),
            ("runners", cluster.runners.to_string()),
        ]) + &members::text(&members, cluster.leader)
    })?;
    Ok(exit)
}
