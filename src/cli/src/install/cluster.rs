//! The steps that change the cluster, or ask it about this machine. They use only the API.

use std::{collections::BTreeMap, path::Path};

use super::{
    machine::{identity_in, settings_of},
    plan::setup::{ENVIRONMENT, LABEL},
};
use crate::{
    context::Context,
    downloads,
    failure::{Exit, Failure, Result},
    input::parse,
};
use swell_api::{
    access::{
        certificate::AuthorityRequest,
        token::{NewJoinToken, TokenFilter, TokenView},
    },
    build::registry::{SetPackageHost, SetRegistry},
    fleet::requests::CreateEnvironment,
    request::Why,
};
use swell_client::{Client, api, machine::fetch_own_state};
use swell_records::{registry::PackageHost, server::ServerState};
use swell_security::{JoinToken, running_server, tokens};
use swell_values::principal::Role;

/// Lifetime of the join tokens for this machine's own roles, in milliseconds.
const OWN_TOKEN_MS: u64 = 10 * 60 * 1000;

/// A client of the server on this machine, as its administrator. The user's settings do not apply,
/// because they may name another cluster.
pub fn local_client(context: &Context) -> Result<Client> {
    let data = settings_of(Role::Server)?.data();
    let url = running_server::url(&data).and_then(|url| url.parse().ok());
    let token = tokens::read(&data.join("tokens/admin")).ok().flatten();
    let Some((url, token)) = url.zip(token) else {
        return Err(Failure::new(Exit::Unreachable, "unreachable", "the server does not run yet"));
    };
    let timeout = context.settings.request_timeout().as_duration();
    let ignore = std::sync::Arc::new(drop::<String>);
    Ok(Client::new(vec![url], Vec::new(), Some(token), timeout, ignore)?)
}

/// The HOST:PORT at which this machine's roles reach its server.
pub fn local_server(client: &Client) -> String {
    client.addr().trim_start_matches("http://").to_owned()
}

/// Creates the first environment, unless it exists.
pub async fn create_environment(client: &Client) -> Result<String> {
    let environments = client.list_all(api::list_environments()).await?;
    if !environments.iter().any(|environment| environment.view.name == ENVIRONMENT) {
        let body = CreateEnvironment {
            name: parse(ENVIRONMENT)?,
            selector: [(LABEL.to_owned(), ENVIRONMENT.to_owned())].into(),
            min_bake: None,
            max_first_wave: None,
            pause_inconclusive: false,
            forbid_recording: false,
        };
        client.send(api::create_environment(&body)).await?;
    }
    Ok(format!("created the environment {ENVIRONMENT}, of the targets with {LABEL}={ENVIRONMENT}"))
}

/// Allows the usual registries and package hosts. None of them is contacted.
pub async fn allow_downloads(client: &Client) -> Result<String> {
    for host in downloads::REGISTRIES {
        let body = SetRegistry {
            host: host.to_owned(),
            login: None,
            ca: None,
            plain_http: false,
            mirrors: Vec::new(),
            other_hosts: Vec::new(),
            all_teams: None,
        };
        client.send(api::set_registry(&body)).await?;
    }

    let mut hosts = Vec::new();
    for (host, env) in downloads::package_hosts() {
        hosts.push(match &host {
            PackageHost::Public => "any public host".to_owned(),
            mirror => mirror.to_string(),
        });
        client.send(api::set_package_host(&SetPackageHost { host, env })).await?;
    }
    Ok(format!(
        "allowed images from {}\nallowed builds to download packages from {}",
        downloads::REGISTRIES.join(", "),
        hosts.join(", ")
    ))
}

/// Sets the default authority for certificates. It is not contacted.
pub async fn set_authority(client: &Client, authority: &AuthorityRequest) -> Result<String> {
    let set = client.send(api::set_default_authority(authority)).await?.view;
    let directory = set.authority.unwrap_or_default();
    Ok(format!("domains will get certificates from {directory}; adding one accepts its terms"))
}

/// The tokens of the machines that have, or had, `role` and `name`.
pub async fn machine_tokens(client: &Client, role: Role, name: &str) -> Result<Vec<TokenView>> {
    let filter =
        TokenFilter { holder: Some(name.to_owned()), role: Some(role), ..TokenFilter::default() };
    let listed = client.list_all(api::list_tokens(&filter)).await?;
    Ok(listed.into_iter().map(|token| token.view).filter(|token| token.kind != "join").collect())
}

/// Revokes the token of a lost machine, which frees its name.
pub async fn revoke(client: &Client, id: &str) -> Result<String> {
    let why = Why { why: Some("swell setup replaces the machine after a restore".to_owned()) };
    let token = client.send(api::revoke_token(id, &why)).await?.view;
    Ok(format!("revoked the token of the lost {} {}", token.role, token.name))
}

/// The environments to which the last gateway of this machine's name was limited, if it was.
async fn former_environments(client: &Client) -> Result<Vec<String>> {
    let name: Option<String> = settings_of(Role::Gateway)?.parsed("name");
    let Some(name) = name else { return Ok(Vec::new()) };
    let tokens = machine_tokens(client, Role::Gateway, &name).await?;
    let newest = tokens.into_iter().max_by_key(|token| token.created_at);
    Ok(newest.map(|token| token.environments).unwrap_or_default())
}

/// Creates a token with which a role of this machine can join, with the settings that it has.
pub async fn own_token(client: &Client, role: Role) -> Result<JoinToken> {
    let mut body = NewJoinToken {
        role,
        uses: Some(1),
        lifetime_ms: Some(OWN_TOKEN_MS),
        regions: Vec::new(),
        zones: Vec::new(),
        labels: BTreeMap::new(),
        addresses: Vec::new(),
        environments: Vec::new(),
        all_environments: false,
        why: Some("swell setup".to_owned()),
    };
    if role == Role::Gateway {
        body.environments = former_environments(client).await?;
        body.all_environments = body.environments.is_empty();
    }
    if role == Role::Agent {
        let file = settings_of(role)?;
        body.regions.extend(file.words("region"));
        body.zones.extend(file.words("zone"));
        body.addresses.extend(file.words("address"));
        for (name, value) in file.words("label").iter().filter_map(|word| word.split_once('=')) {
            body.labels.insert(name.to_owned(), vec![value.to_owned()]);
        }
    }

    let text = client.send(api::create_join_token(&body)).await?.view.token.unwrap_or_default();
    let token: JoinToken = text.parse().map_err(|_| {
        Failure::new(Exit::Failed, "not_understood", "the server's answer has no join token")
    })?;
    Ok(JoinToken { servers: vec![local_server(client)], ..token })
}

/// Fails with the reason, until this machine's server is a healthy voter.
pub async fn check_server(context: &Context, data: &Path) -> Result<()> {
    let id = identity_in(data)?.and_then(|identity| identity.claims().server());
    let members = local_client(context)?.send_once(api::list_cluster_servers()).await?.view;
    let Some(own) = members.servers.into_iter().find(|server| Some(server.id) == id) else {
        return Err(not_yet("no leader has reached its peer port"));
    };
    match own.problem {
        Some(problem) => Err(not_yet(&problem)),
        None if own.state == ServerState::Voter => Ok(()),
        None => Err(not_yet("it is not a voter yet")),
    }
}

/// Fails with the reason, until one of `servers` knows a session of the role in `data`.
pub async fn check_session(data: &Path, servers: &[String]) -> Result<()> {
    let identity = identity_in(data)?.ok_or_else(|| not_yet("it has no identity"))?;
    match fetch_own_state(&identity, servers).await?.connected {
        Some(true) => Ok(()),
        _ => Err(not_yet("it has no session")),
    }
}

fn not_yet(why: &str) -> Failure {
    Failure::new(Exit::TimedOut, "timed_out", why)
}
