//! `swell whoami`: the role and name that the server knows the user by.

use crate::{
    context::Context,
    failure::{Exit, Result},
    human, views,
};

/// The identity that a token proves.
#[derive(Debug, Clone, Default, serde::Deserialize)]
#[serde(default)]
pub struct Who {
    /// What the token may do, such as `developer`.
    pub role: String,
    /// The person or machine that the token was created for.
    pub name: String,
    pub token_id: String,
    /// Milliseconds since 1970.
    pub expires_at: u64,
}

impl Who {
    /// Names the token and its expiry.
    pub fn token(&self, context: &Context) -> String {
        format!("token {}, valid until {}", self.token_id, human::date_time(self.expires_at, &context.zone))
    }
}

/// Runs `swell whoami`.
pub async fn run(context: &Context) -> Result<Exit> {
    let client = context.client()?;
    let value = client.get(&["v1", "whoami"], &[]).await?;
    let who: Who = views::read(&value)?;
    context.output.result(&value, || format!("{}:{} at {} ({})\n", who.role, who.name, client.addr(), who.token(context)))?;
    Ok(Exit::Done)
}
