//! `swell whoami`: shows the name and role that the user's token has on the server.

use crate::{
    context::Context,
    failure::{Exit, Result},
    human,
};
use swell_api::access::token::WhoamiView;
use swell_client::{Answer, api};
use swell_values::principal::Role;

/// Names the caller's token and its expiry.
pub fn token(context: &Context, who: &WhoamiView) -> String {
    format!(
        "token {}, valid until {}",
        who.token_id,
        human::date_time(who.expires_at, &context.zone)
    )
}

/// Runs `swell whoami`.
pub async fn run(context: &Context) -> Result<Exit> {
    let client = context.client()?;
    let Answer { view: who, value } = client.send(api::get_identity()).await?;
    let identity =
        format!("{}:{} at {} ({})\n", who.role, who.name, client.addr(), token(context, &who));
    context.output.result(&value, || identity + &roles(who))?;
    Ok(Exit::Done)
}

/// The groups and grants of the caller, unless the token's role says it all.
fn roles(who: WhoamiView) -> String {
    let groups = match who.groups {
        None => String::new(),
        Some(groups) if groups.is_empty() => "groups: none\n".to_owned(),
        Some(groups) => format!("groups: {}\n", groups.join(", ")),
    };

    let relies_on_grants = who.role == Role::Member || who.role == Role::Service;
    match who.grants.len() {
        0 if relies_on_grants => groups + "you have no role yet; ask an owner of your team\n",
        0 | 1 if !relies_on_grants => groups,
        _ => format!("{groups}\n{}", super::grant::text(who.grants)),
    }
}
