//! `swell token`: the tokens of people, agents, runners and gateways.

use std::{collections::BTreeMap, net::IpAddr};

use serde_json::json;

use super::{LIST_MAX, first_items, labels};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    flag_values::key_value,
    human,
    input::parse_optional,
    output::{Tone, table},
};
use swell_api::{
    access::token::{NewToken, Renewal, TokenFilter, TokenView},
    open::Open,
    request::Why,
};
use swell_client::{Answer, Client, Request, api};
use swell_records::token::TokenState;
use swell_values::{ids::TokenId, principal::Role, units::Millis};

/// Subcommands of `swell token`
#[derive(Debug, clap::Subcommand)]
pub enum TokenCommand {
    /// Creates a token and prints its secret, which cannot be shown again
    Create(CreateArgs),
    /// Lists tokens, join tokens and the certificates of machines, without secrets
    Ls {
        #[command(flatten)]
        selection: Selection,
        /// Number of tokens to list
        #[arg(long, short = 'n', default_value_t = LIST_MAX, value_name = "N")]
        limit: usize,
    },
    /// Extends the lifetime of tokens, even expired or suspended ones; their secrets stay the same
    Renew {
        #[command(flatten)]
        change: ChangeArgs,
        /// Time from now until the tokens expire, such as 30d [default: their previous lifetime]
        #[arg(long, value_name = "DURATION")]
        lifetime: Option<Millis>,
    },
    /// Revokes tokens permanently, and closes their sessions and streams
    Revoke(ChangeArgs),
}

/// Options of `swell token create`
#[derive(Debug, clap::Args)]
pub struct CreateArgs {
    /// Name of the person, service account (TEAM/NAME), agent, runner or gateway
    pub name: String,
    /// Role of the holder: admin, developer or viewer (of the default team), member (only what
    /// grants give), service, agent, runner or gateway
    #[arg(long, value_name = "ROLE")]
    pub role: Role,
    /// Time until the token expires, at most 730d [default: 90d for people, 365d for machines]
    #[arg(long, value_name = "DURATION")]
    pub lifetime: Option<Millis>,
    /// Region with which the agent must join [default: default]
    #[arg(long, value_name = "NAME")]
    pub region: Option<String>,
    /// Zone with which the agent must join [default: default]
    #[arg(long, value_name = "NAME")]
    pub zone: Option<String>,
    /// Label with which the agent must join; repeat it for each label
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = key_value)]
    pub labels: Vec<(String, String)>,
    /// Address that the agent may declare; repeat it for each address [default: the address that it
    /// connects from]
    #[arg(long = "address", value_name = "IP")]
    pub addresses: Vec<IpAddr>,
    /// Environment whose routes the gateway gets; repeat it for each environment
    #[arg(long = "env", short = 'e', value_name = "NAME")]
    pub environments: Vec<String>,
    /// Give the gateway the routes of every environment
    #[arg(long, conflicts_with = "environments")]
    pub all_envs: bool,
    /// Reason, recorded in the event log
    #[arg(long, value_name = "TEXT")]
    pub why: Option<String>,
}

/// Selection of tokens.
#[derive(Debug, clap::Args)]
pub struct Selection {
    /// Id of a token, the name of its holder, or the serial number of a certificate
    #[arg(value_name = "ID|NAME")]
    pub token: Option<String>,
    /// Select only tokens of this role
    #[arg(long, value_name = "ROLE")]
    pub role: Option<Role>,
    /// Select only tokens in this state; a token counts as expiring during its last 14 days
    #[arg(long, value_name = "STATE", value_parser = ["active", "expiring", "expired", "suspended", "revoked"])]
    pub state: Option<String>,
}

/// Options of a change of tokens.
#[derive(Debug, clap::Args)]
pub struct ChangeArgs {
    #[command(flatten)]
    pub selection: Selection,
    /// Change all selected tokens; required if the selection matches several
    #[arg(long)]
    pub all: bool,
    /// Reason, recorded in the event log
    #[arg(long, value_name = "TEXT")]
    pub why: Option<String>,
}

/// Runs `swell token`.
pub async fn run(context: &Context, command: TokenCommand) -> Result<Exit> {
    let client = context.client()?;
    let items = match command {
        TokenCommand::Create(args) => return create(context, &client, args).await,
        TokenCommand::Ls { selection, limit } => select(context, &client, selection, limit).await?,
        TokenCommand::Renew { change: args, lifetime } => {
            let body =
                Renewal { lifetime_ms: lifetime.map(|lifetime| lifetime.0), why: args.why.clone() };
            change(context, &client, args, "renew", |id| api::renew_token(id, &body)).await?
        }
        TokenCommand::Revoke(args) => {
            let body = Why { why: args.why.clone() };
            change(context, &client, args, "revoke", |id| api::revoke_token(id, &body)).await?
        }
    };

    let (tokens, items) = Answer::unzip(items);
    // Do not warn about tokens that a server created. It lets them expire only after it has
    // replaced them.
    let expiring = tokens
        .iter()
        .filter(|token| {
            token.state == TokenState::Expiring && !token.created_by.starts_with("system:")
        })
        .count() as u64;

    let header = ["ID", "NAME", "ROLE", "KIND", "STATE", "EXPIRES", "BOUND TO", "CREATED BY"];
    let rows = tokens.into_iter().map(|token| row(context, token));
    context.output.result(&json!({ "items": items }), || table(header, rows, "no such tokens"))?;
    if expiring > 0 {
        let hint = "`swell token renew --role ROLE --state expiring --all` renews those of a role";
        context.output.warn(format!(
            "{} will expire within 14 days; {hint}",
            human::count(expiring, "token")
        ));
    }
    Ok(Exit::Done)
}

async fn create(context: &Context, client: &Client, args: CreateArgs) -> Result<Exit> {
    let body = NewToken {
        name: args.name,
        role: args.role,
        lifetime_ms: args.lifetime.map(|lifetime| lifetime.0),
        region: args.region,
        zone: args.zone,
        labels: BTreeMap::from_iter(args.labels),
        addresses: args.addresses.iter().map(IpAddr::to_string).collect(),
        environments: args.environments,
        all_environments: args.all_envs,
        why: args.why,
    };
    let Answer { view, value } = client.send(api::create_token(&body)).await?;
    let TokenView { id, token, role, name, expires_at, .. } = view;
    let until = human::date_time(expires_at, &context.zone);
    context.output.progress(format!(
        "created token {id} for {role}:{name}, valid until {until}; its secret is shown only now"
    ));
    context.output.result(&value, || format!("{}\n", token.unwrap_or_default()))?;
    Ok(Exit::Done)
}

async fn select(
    context: &Context,
    client: &Client,
    Selection { token, role, state }: Selection,
    limit: usize,
) -> Result<Vec<Answer<TokenView>>> {
    if let Some(id) =
        token.as_ref().and_then(|token| token.parse().ok().or_else(|| TokenId::of_serial(token)))
    {
        return Ok(vec![client.send(api::get_token(&id.to_string())).await?]);
    }
    let filter =
        TokenFilter { holder: token, role, state: parse_optional(state)?, ..Default::default() };
    first_items(context, client, api::list_tokens(&filter), limit).await
}

/// Sends `request` for each selected token that is not revoked, and returns the updated tokens.
async fn change(
    context: &Context,
    client: &Client,
    args: ChangeArgs,
    verb: &str,
    request: impl Fn(&str) -> Request<TokenView>,
) -> Result<Vec<Answer<TokenView>>> {
    if args.selection.token.is_none() && args.selection.role.is_none() {
        return Err(Failure::usage(format!("the command does not say which token to {verb}"))
            .hint("give its id, the name of its holder, or --role"));
    }

    // A stale list would leave out the newest tokens.
    let (mut tokens, _) =
        Answer::unzip(select(context, &client.refusing_stale(), args.selection, usize::MAX).await?);
    tokens.retain(|token| token.state != TokenState::Revoked);
    if tokens.is_empty() {
        let failure = Failure::new(
            Exit::Failed,
            "not_found",
            "there is no such token, or it is revoked already",
        );
        return Err(failure.hint("`swell token ls` lists them"));
    }

    if tokens.len() > 1 && !args.all {
        let hint = format!(
            "give the id of one (`swell token ls` lists them), or {verb} them all with --all"
        );
        return Err(Failure::usage(format!(
            "{} tokens match, but --all was not given",
            tokens.len()
        ))
        .hint(hint));
    }

    // Change the caller's own token last. Once it is revoked, no further request would succeed.
    let own = client.send(api::get_identity()).await?.view;
    tokens.sort_by_key(|token| own.token_id == token.id);

    let mut changed = Vec::new();
    for token in tokens {
        changed.push(client.send(request(&token.id)).await?);
    }
    Ok(changed)
}

fn row(context: &Context, token: TokenView) -> [String; 8] {
    let listed = |values: &[String], none: &str| {
        if values.is_empty() { none.to_owned() } else { values.join(",") }
    };
    let bound = match token.region.zip(token.zone) {
        Some((region, zone)) => {
            format!(
                "{region}/{zone}, {}, labels {}",
                listed(&token.addresses, "own address"),
                labels(&token.labels)
            )
        }
        None if token.role == Role::Gateway => listed(&token.environments, "all environments"),
        None => "-".to_owned(),
    };

    let tone = match token.state {
        Open::Known(TokenState::Active) => Tone::Good,
        Open::Known(TokenState::Revoked) => Tone::Faint,
        _ => Tone::Bad,
    };
    let state = context.output.paint(tone, &token.state.to_string());
    let expires = human::date_time(token.expires_at, &context.zone);
    [
        token.id,
        token.name,
        token.role.to_string(),
        token.kind,
        state,
        expires,
        token.terms.unwrap_or(bound),
        token.created_by,
    ]
}
