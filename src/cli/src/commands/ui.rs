//! `swell ui`: a link that signs a browser in to the dashboard.

use serde_json::json;

use crate::{
    context::Context,
    failure::{Exit, Result},
    views,
};
use swell_api::token::SignInLinkView;

/// Runs `swell ui`.
pub async fn run(context: &Context) -> Result<Exit> {
    let client = context.client()?;
    let SignInLinkView { code, expires_at } =
        views::read(&client.post(&["v1", "sign-in-links"], &json!({})).await?)?;
    let url = format!("{}/#sign-in={code}", client.addr());
    context
        .output
        .result(&json!({ "url": url, "expires_at": expires_at }), || format!("{url}\n"))?;
    context.output.progress("this link signs one browser in as you, once, within ten minutes");
    Ok(Exit::Done)
}
