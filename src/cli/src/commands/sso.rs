//! `swell sso` and `swell person`: the identity provider, and the people who sign in through it.

use std::path::PathBuf;

use serde_json::json;

use super::{LIST_MAX, choose, first_items};
use crate::{
    context::Context,
    failure::{Exit, Result, file_error},
    human,
    output::{info, table},
};
use swell_api::{
    access::sso::{PersonView, ProviderView, REDIRECT_PATH, SetProvider},
    request::Why,
};
use swell_client::{Answer, api};
use swell_values::units::Millis;

/// Subcommands of `swell sso`
#[derive(Debug, clap::Subcommand)]
pub enum SsoCommand {
    /// Sets the OpenID Connect provider; options that are left out keep their values
    Set(Box<SetArgs>),
    /// Shows the provider's settings, and whether the server reaches it
    Show,
    /// Removes the provider, and ends the access of everyone who signed in through it
    Rm {
        /// Do not ask for confirmation
        #[arg(long, short = 'y')]
        yes: bool,
    },
}

/// Options of `swell sso set`
#[derive(Debug, clap::Args)]
pub struct SetArgs {
    /// Issuer URL, exactly as the provider writes it
    #[arg(long, value_name = "URL")]
    issuer: Option<String>,
    /// Id of the client that you registered at the provider
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// File with the client's secret [default: none, for a public client]
    #[arg(long, value_name = "FILE")]
    client_secret_file: Option<PathBuf>,
    /// File with the provider's CA certificates [default: those of the servers' system]
    #[arg(long, value_name = "FILE")]
    provider_ca_file: Option<PathBuf>,
    /// Group whose members are administrators; repeat it for each group, or write "" for none
    #[arg(long = "admin-group", value_name = "GROUP")]
    admin_groups: Vec<String>,
    /// Group that may sign in; repeat it for each group, or write "" for all [default: all]
    #[arg(long = "allow-group", value_name = "GROUP")]
    allowed_groups: Vec<String>,
    /// Claim that names a person at the first sign-in [default: email]
    #[arg(long, value_name = "CLAIM")]
    name_claim: Option<String>,
    /// Claim that lists a person's groups, such as realm_access.roles [default: groups]
    #[arg(long, value_name = "CLAIM")]
    groups_claim: Option<String>,
    /// Scope to request; repeat it for each scope [default: those of email, profile, groups and
    /// offline_access that the provider has]
    #[arg(long = "scope", value_name = "SCOPE")]
    scopes: Vec<String>,
    /// Whether to have the provider ask for consent to offline_access [default: true]
    #[arg(long, value_name = "BOOL")]
    prompt_consent: Option<bool>,
    /// How long a sign-in lasts after the provider last confirmed it, at most 1d [default: 12h]
    #[arg(long, value_name = "DURATION")]
    lifetime: Option<Millis>,
    /// How often the provider is asked about each person [default: 20m]
    #[arg(long, value_name = "DURATION")]
    renew_every: Option<Millis>,
}

/// Subcommands of `swell person`
#[derive(Debug, clap::Subcommand)]
pub enum PersonCommand {
    /// Lists the people who have signed in, with their groups
    Ls {
        /// Number of people to list
        #[arg(long, short = 'n', default_value_t = LIST_MAX, value_name = "N")]
        limit: usize,
    },
    /// Revokes a person's sign-ins, tokens and grants, and frees the name
    Rm {
        /// Name of the person
        name: String,
        /// Reason, recorded in the event log
        #[arg(long, value_name = "TEXT")]
        why: Option<String>,
        /// Do not ask for confirmation
        #[arg(long, short = 'y')]
        yes: bool,
    },
}

/// Runs `swell sso`.
pub async fn run(context: &Context, command: SsoCommand) -> Result<Exit> {
    let client = context.client()?;
    let request = match command {
        SsoCommand::Set(args) => api::set_identity_provider(&wanted(*args)?),
        SsoCommand::Show => api::get_identity_provider(),
        SsoCommand::Rm { yes } => {
            choose::confirm("end the access of everyone who signed in through the provider", yes)?;
            client.send(api::remove_identity_provider()).await?;
            context.output.result(&json!({ "removed": true }), || {
                "removed the identity provider\n".to_owned()
            })?;
            return Ok(Exit::Done);
        }
    };

    let Answer { view, value } = client.send(request).await?;
    let redirect_uri = format!("{}{REDIRECT_PATH}", client.addr());
    context.output.result(&value, || described(view, redirect_uri))?;
    Ok(Exit::Done)
}

fn wanted(args: SetArgs) -> Result<SetProvider> {
    Ok(SetProvider {
        issuer: args.issuer,
        client_id: args.client_id,
        client_secret: contents(args.client_secret_file)?,
        ca: contents(args.provider_ca_file)?,
        scopes: new_list(args.scopes),
        prompt_consent: args.prompt_consent,
        name_claim: args.name_claim,
        groups_claim: args.groups_claim,
        admin_groups: new_list(args.admin_groups),
        allowed_groups: new_list(args.allowed_groups),
        lifetime_ms: args.lifetime.map(|time| time.0),
        renew_every_ms: args.renew_every.map(|time| time.0),
    })
}

fn contents(file: Option<PathBuf>) -> Result<Option<String>> {
    let Some(file) = file else { return Ok(None) };
    let text = std::fs::read_to_string(&file).map_err(|error| file_error("read", &file, &error))?;
    Ok(Some(text.trim().to_owned()))
}

/// The list that a repeated option gives. None if the option was left out.
fn new_list(given: Vec<String>) -> Option<Vec<String>> {
    if given.is_empty() {
        return None;
    }
    Some(given.into_iter().filter(|item| !item.is_empty()).collect())
}

fn listed(items: &[String], otherwise: &str) -> String {
    if items.is_empty() { otherwise.to_owned() } else { items.join(", ") }
}

fn described(provider: ProviderView, redirect_uri: String) -> String {
    let secret = if provider.has_client_secret { "with a secret" } else { "without a secret" };
    let ca = if provider.has_ca { "its own" } else { "the system's" };
    let lifetime = human::setting(provider.lifetime_ms);
    let renew_every = human::setting(provider.renew_every_ms);
    info([
        ("issuer", provider.issuer),
        ("state", provider.error.unwrap_or_else(|| "reachable".to_owned())),
        ("CA", ca.to_owned()),
        ("client", format!("{}, {secret}", provider.client_id)),
        ("redirect URI", redirect_uri),
        ("scopes", listed(&provider.scopes, "default")),
        ("name claim", provider.name_claim),
        ("groups claim", provider.groups_claim),
        ("admin groups", listed(&provider.admin_groups, "none")),
        ("allowed groups", listed(&provider.allowed_groups, "all")),
        ("sign-ins", format!("last {lifetime}, renewed every {renew_every}")),
    ])
}

/// Runs `swell person`.
pub async fn person(context: &Context, command: PersonCommand) -> Result<Exit> {
    let client = context.client()?;
    match command {
        PersonCommand::Ls { limit } => {
            let (people, items) =
                Answer::unzip(first_items(context, &client, api::list_people(), limit).await?);
            let header = ["NAME", "ROLE", "CONFIRMED", "RENEWABLE", "GROUPS"];
            let rows = people.into_iter().map(|person| row(context, person));
            context.output.result(&json!({ "items": items }), || {
                table(header, rows, "nobody has signed in through an identity provider")
            })?;
        }
        PersonCommand::Rm { name, why, yes } => {
            choose::confirm(&format!("revoke all tokens and grants of {name}"), yes)?;
            client.send(api::remove_person(&name, &Why { why })).await?;
            context.output.result(&json!({ "name": name, "removed": true }), || {
                format!("removed {name}\n")
            })?;
            context.output.progress("they can sign in again unless the provider refuses them");
        }
    }
    Ok(Exit::Done)
}

fn row(context: &Context, person: PersonView) -> [String; 5] {
    [
        person.name,
        person.role.map_or_else(|| "signed out".to_owned(), |role| role.to_string()),
        human::ago(person.confirmed_at, context.now_ms()),
        if person.renewable { "yes" } else { "no" }.to_owned(),
        listed(&person.groups, "-"),
    ]
}
