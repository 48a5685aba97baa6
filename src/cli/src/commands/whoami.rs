//! `swell whoami`: shows the name and role that the user's token has on the server.

use crate::{
    context::Context,
    failure::{Exit, Result},
    human,
};
use swell_api::access::token::WhoamiView;
use swell_client::{Answer, api};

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
    context.output.result(&value, || {
        format!("{}:{} at {} ({})\n", who.role, who.name, client.addr(), token(context, &who))
    })?;
    Ok(Exit::Done)
}
