//! `swell whoami`: shows the name and role that the user's token has on the server.

use crate::{
    context::Context,
    failure::{Exit, Result},
    human, views,
};
use swell_api::token::WhoamiView;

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
    let value = client.get(&["v1", "whoami"], &[]).await?;
    let who: WhoamiView = views::read(&value)?;
    context.output.result(&value, || {
        format!("{}:{} at {} ({})\n", who.role, who.name, client.addr(), token(context, &who))
    })?;
    Ok(Exit::Done)
}
