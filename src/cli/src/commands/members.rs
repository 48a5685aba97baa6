//! The servers in `swell cluster` and `swell doctor`: showing them, removing one, moving
//! leadership.

use super::or_dash;
use crate::{
    check::Check,
    context::Context,
    failure::{Exit, Failure, Result},
    human,
    output::table,
};
use swell_api::cluster::members::{MemberView, MembersView, ServerRemovalQuery, TransferRequest};
use swell_client::{Answer, Client, api};
use swell_values::ids::ServerName;

/// Options of `swell cluster leave` and `swell cluster remove`
#[derive(Debug, clap::Args)]
pub struct ServerRemovalArgs {
    /// Continue even if the remaining servers would have no majority, or lack content or events
    /// that this server has
    #[arg(long)]
    force: bool,
}

/// Runs `swell cluster leave`.
pub async fn leave(context: &Context, args: ServerRemovalArgs) -> Result<Exit> {
    let client = context.client()?;
    if client.has_several_servers() {
        let failure = Failure::usage(
            "several servers are configured, so it is unclear which one should leave",
        );
        return Err(failure.hint("give one with --addr, or run `swell cluster remove NAME`"));
    }
    let cluster = client.send_once(api::get_cluster()).await?.view;
    remove(context, &cluster.server.to_string(), args).await
}

/// Runs `swell cluster remove`.
pub async fn remove(context: &Context, server: &str, args: ServerRemovalArgs) -> Result<Exit> {
    let request = api::remove_cluster_server(server, &ServerRemovalQuery { force: args.force });
    let Answer { view, value } = context.client()?.send(request).await?;
    let state = if view.removed { "was removed" } else { "is leaving" };
    context.output.result(&value, || format!("server {server} {state}\n"))?;
    context.output.progress(
        "Its process ends by itself. Then disable its unit and delete its data directory, which holds the cluster's keys.\n\
         If somebody else may have that directory, revoke the tokens that this server created (`swell token ls`), then run \
         `swell cluster ca rotate`.",
    );
    Ok(Exit::Done)
}

/// Runs `swell cluster transfer-leader`.
pub async fn transfer(context: &Context, to: Option<ServerName>) -> Result<Exit> {
    let Answer { view, value } =
        context.client()?.send(api::transfer_leadership(&TransferRequest { to })).await?;
    context.output.result(&value, || format!("server {} leads\n", view.leader))?;
    Ok(Exit::Done)
}

/// A table of the servers, followed by their problems and advice on fixing them.
pub fn text(members: &MembersView, leader: Option<u64>) -> String {
    let row = |server: &MemberView| {
        [
            server.id.to_string(),
            server.name.clone(),
            if leader == Some(server.id) {
                format!("{}, leads", server.state)
            } else {
                server.state.to_string()
            },
            if server.problem.is_none() { "yes" } else { "no" }.to_owned(),
            or_dash(server.applied.map(|index| index.to_string())),
            server.version.clone(),
            server.api_address.clone(),
            server.peer_address.clone(),
        ]
    };

    let header = ["ID", "NAME", "STATE", "HEALTHY", "APPLIED", "VERSION", "API", "PEER"];
    let mut parts = vec![table(
        header,
        members.servers.iter().map(row),
        "This server has not heard from the others yet.",
    )];
    parts.push(content_text(members));
    parts.extend(problems(members).map(|(problem, hint)| format!("{problem}\n  hint: {hint}\n")));
    parts.extend(members.advice.iter().map(|advice| format!("{advice}\n")));
    format!("\n{}", parts.join("\n"))
}

/// A table of the content on each server that answers.
fn content_text(members: &MembersView) -> String {
    let row = |server: &MemberView| {
        let content = server.content.as_ref()?;
        let copies = match content.missing_replicas {
            None => "counting".to_owned(),
            Some(0) => "complete".to_owned(),
            Some(1) => "1 object lacks a copy".to_owned(),
            Some(missing_replicas) => format!("{missing_replicas} objects lack a copy"),
        };
        Some([
            server.id.to_string(),
            content.store.clone(),
            human::bytes(content.free_bytes),
            content.level.clone(),
            copies,
        ])
    };

    table(
        ["ID", "CONTENT", "FREE", "LEVEL", "COPIES"],
        members.servers.iter().filter_map(row),
        "No server has reported its content yet.",
    )
}

/// One failed check for each server with a problem, or a single passed check if there is none.
pub async fn checks(client: &Client) -> Vec<Check> {
    let members: MembersView =
        match client.send_once(api::list_cluster_servers()).await.map(|answer| answer.view) {
            Ok(members) => members,
            Err(failure) => return vec![Check::from_failure("servers", &failure.into())],
        };

    let mut checks: Vec<Check> =
        problems(&members).map(|(problem, hint)| Check::failed("servers", problem, hint)).collect();
    if checks.is_empty() {
        let all = members.servers.len();
        let tolerance = members.failure_tolerance.unwrap_or_default();
        checks.push(Check {
            hint: members.advice,
            ..Check::passed("servers", format!("{all} healthy, of which {tolerance} may fail"))
        });
    } else if members.failure_tolerance.is_none() {
        checks.push(Check::failed(
            "majority",
            "too few voters are healthy",
            members.advice.unwrap_or_default(),
        ));
    }
    checks
}

fn problems(members: &MembersView) -> impl Iterator<Item = (String, String)> {
    members.servers.iter().filter_map(|server| {
        let problem =
            format!("server {} ({}) {}", server.id, server.name, server.problem.as_ref()?);
        Some((problem, server.hint.clone().unwrap_or_default()))
    })
}
