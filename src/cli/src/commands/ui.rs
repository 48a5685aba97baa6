//! `swell ui`: a link that signs a browser in to the dashboard.

use serde_json::json;

use crate::{
    context::Context,
    failure::{Exit, Result},
};
use swell_api::access::token::SignInLinkView;
use swell_client::api;

/// Runs `swell ui`.
pub async fn run(context: &Context) -> Result<Exit> {
    let client = context.client()?;
    let SignInLinkView { code, expires_at } = client.send(api::create_sign_in_link()).await?.view;
    let url = format!("{}/#sign-in={code}", client.addr());
    context
        .output
        .result(&json!({ "url": url, "expires_at": expires_at }), || format!("{url}\n"))?;
    context.output.progress("this link signs one browser in as you, once, within ten minutes");
    if (context.var)("SSH_CONNECTION").is_some()
        && let Some(port) = client.addr().strip_prefix("http://127.0.0.1:")
    {
        context.output.progress(format!(
            "to open it on your own computer, log in with `ssh -L {port}:127.0.0.1:{port}`"
        ));
    }
    Ok(Exit::Done)
}
