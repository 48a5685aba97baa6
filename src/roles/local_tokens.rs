//! The tokens in a server's data directory: one for the first administrator, and one for the
//! server's own runner. The server keeps them valid, so anyone who can read its disk is never
//! locked out.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result};
use swell_raft::Node;
use swell_records::token::{
    EXPIRY_WARNING, Grant, Token, TokenAction, default_lifetime, next_machine_expiry,
};
use swell_security::tokens;
use swell_system::clock::unix_ms;
use swell_values::{
    principal::{Principal, Role},
    units::Timestamp,
};
use swell_wire::interfaces::{Proposal, ProposeError, Proposer as _};
use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{member::Member, private_folder};

/// How long a server that is not the sole voter waits at startup for its first token file.
const FIRST_WITHIN: Duration = Duration::from_secs(5);

/// Interval at which a token file is checked against the state. `RETRY_AFTER` is the extra delay
/// after a failure.
const CHECK_EVERY: Duration = Duration::from_secs(5);
const RETRY_AFTER: Duration = Duration::from_secs(600);

/// How often the log warns of tokens that expire soon.
const WARN_EVERY: Duration = Duration::from_secs(3600);

/// Keeps a valid token for `role` and `name` in `DATA/tokens/ROLE` until `stop`, and returns that
/// path. On a sole voter, the token exists when this returns. Other servers can start without a
/// leader, and write the token soon after there is one.
pub async fn keep(
    member: &Member,
    data: &Path,
    role: Role,
    name: &str,
    stop: &CancellationToken,
) -> Result<PathBuf> {
    let folder = data.join("tokens");
    private_folder(&folder)?;
    let path = folder.join(role.name());
    let grant = Grant::new(role, name);
    let node = member.node.clone();
    let file = path.clone();
    if member.is_sole_voter() {
        refresh(&node, &path, &grant)
            .await
            .with_context(|| format!("failed to keep a token in {}", path.display()))?;
    } else if !path.exists()
        && !matches!(timeout(FIRST_WITHIN, refresh(&node, &path, &grant)).await, Ok(Ok(())))
    {
        let file = path.display();
        let peer_address = &member.info.peer_address;
        tracing::warn!(%file, peer_address, "no token yet, waiting for a leader to reach this server");
    }

    tokio::spawn(stop.clone().run_until_cancelled_owned(async move {
        loop {
            sleep(CHECK_EVERY).await;
            if let Err(error) = refresh(&node, &file, &grant).await
                && !error.downcast_ref().is_some_and(ProposeError::retryable)
            {
                tracing::error!(file = %file.display(), %error, "failed to keep a token valid");
                sleep(RETRY_AFTER).await;
            }
        }
    }));
    Ok(path)
}

/// Refreshes the token once half of its lifetime has passed. A person's token is replaced, so that
/// copies of it expire. A machine's token is renewed, because its process reads the file only once.
/// A secret that is not in the state is never adopted, because it may have been revoked long ago.
async fn refresh(node: &Node, path: &Path, grant: &Grant) -> Result<()> {
    // Name this server as the creator, so that an operator can find its tokens after it is removed.
    let propose = |action: TokenAction| {
        node.propose(Proposal::new(action, Principal::system(&format!("server-{}", node.id()))))
    };
    let lifetime = default_lifetime(grant.role);
    let why = Some(format!("for tokens/{} in the server's data directory", grant.role));
    let file = path.to_owned();
    let secret = spawn_blocking(move || tokens::read(&file)).await??;

    // Use a linearizable read, because lagging state would miss the newest tokens and revocations.
    let view = node.linearizable_view().await?;
    let token =
        secret.map(|secret| Token::find(&view, &tokens::hash(&secret))).transpose()?.flatten();
    drop(view);
    match token.filter(|token| token.grant == *grant && !token.is_revoked && !token.is_suspended) {
        Some(token) if token.expires_at.since(Timestamp(unix_ms())).0 > lifetime.0 / 2 => {}
        Some(token) if !grant.role.is_person() => {
            propose(TokenAction::Renew { token: token.id(), lifetime: Some(lifetime), why })
                .await?;
        }
        _ => {
            let secret = tokens::generate(grant.role)?;
            let file = path.to_owned();
            propose(TokenAction::Create {
                hash: tokens::hash(&secret),
                grant: Box::new(grant.clone()),
                lifetime,
                why,
            })
            .await?;
            spawn_blocking(move || tokens::write(&file, &secret)).await??;
            tracing::info!(file = %path.display(), holder = %grant.holder(), "wrote a new token");
        }
    }
    Ok(())
}

/// Warns in the log while the token of any machine is about to expire, until `stop`.
pub async fn warn_of_expiry(node: Node, stop: CancellationToken) {
    while stop.run_until_cancelled(sleep(WARN_EVERY)).await.is_some() {
        let now = Timestamp(unix_ms());
        match next_machine_expiry(&node.view(), now) {
            Ok(Some(at)) if at.since(now) <= EXPIRY_WARNING => {
                let hint =
                    "`swell token ls --state expiring` lists them, `swell token renew` renews them";
                tracing::warn!(first_in = %at.since(now), hint, "tokens of machines expire soon");
            }
            Ok(_) => {}
            Err(error) => tracing::warn!(%error, "failed to read the expiries of tokens"),
        }
    }
}
