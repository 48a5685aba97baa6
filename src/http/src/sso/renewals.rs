//! Asks the identity provider whether each person still has access.
//!
//! A provider may accept each refresh token only once, so a renewal is claimed through Raft before
//! the token is used. This task is not an actor of the leader, because a server that loses its
//! leadership must still record the successor that it has received.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::connection::{Connection, REFRESH_TOKEN};
use swell_integrations::oidc::{OidcError, Provider};
use swell_raft::Node;
use swell_records::{
    person::{IdentityProvider, Person, PersonAction, PersonByRenewal, RenewalResult},
    tables::{ReadTables as _, Scan, TablesError},
};
use swell_values::{digest::Digest, principal::Principal};
use swell_wire::interfaces::{Proposal, ProposeError, Proposer};

const CHECK_EVERY: Duration = Duration::from_secs(1);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(10);
/// Maximum number of people who are renewed in one round, all at the same time.
const RENEWED_AT_ONCE: usize = 32;
/// How long a server tries to record an answer. It is shorter than its claim lasts.
const RECORDED_WITHIN: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
enum RenewalError {
    #[error(transparent)]
    State(#[from] TablesError),
    #[error(transparent)]
    Provider(#[from] OidcError),
    #[error(transparent)]
    Proposal(#[from] ProposeError),
}

/// Renews sign-ins whenever `node` leads, until the handle is dropped.
pub fn start(node: Node, connection: Arc<Connection>) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(tokio::spawn(Renewals { node, connection }.run()))
}

struct Renewals {
    node: Node,
    connection: Arc<Connection>,
}

impl Renewals {
    async fn run(self) {
        loop {
            sleep(CHECK_EVERY).await;
            let is_leader = self.node.leadership().borrow().is_leader;
            if is_leader && let Err(error) = self.renew_due().await {
                tracing::warn!(%error, "failed to renew sign-ins, trying again later");
                sleep(PAUSE_AFTER_FAILURE).await;
            }
        }
    }

    async fn renew_due(&self) -> Result<(), RenewalError> {
        let Some(settings) = IdentityProvider::get(&self.node.view())? else { return Ok(()) };
        let mut due: Vec<PersonByRenewal> = self.node.view().scan(&Scan::all(), RENEWED_AT_ONCE)?;
        due.retain(|listed| listed.renew_at <= self.node.now());
        if due.is_empty() {
            return Ok(());
        }

        // While the provider is down, this fails before anything is proposed.
        let provider = self.connection.provider(&settings).await?;
        let renewals = Vec::from_iter(due.iter().map(|listed| self.renew(&provider, listed)));
        let results = join_all(renewals).await;
        for (listed, result) in due.iter().zip(results) {
            if let Err(error) = result {
                tracing::warn!(person = listed.name, %error, "failed to renew a sign-in");
            }
        }
        Ok(())
    }

    async fn renew(&self, provider: &Provider, due: &PersonByRenewal) -> Result<(), RenewalError> {
        let claim = PersonAction::BeginRenewal { name: due.name.clone(), renew_at: due.renew_at };
        self.propose(claim).await?;
        let Some(person) = Person::get(&self.node.view(), &due.name)? else { return Ok(()) };
        let Some(sealed) = &person.refresh_token else { return Ok(()) };

        let token = self.connection.open(REFRESH_TOKEN, sealed)?;
        let result = match provider.refresh(&person.subject, token).await {
            Ok(refreshed) => {
                if let Err(error) = &refreshed.groups {
                    tracing::warn!(person = person.name, %error, "failed to read groups");
                }
                let refresh_token = self.connection.seal(REFRESH_TOKEN, refreshed.refresh_token)?;
                RenewalResult::Accepted { refresh_token, groups: refreshed.groups.ok() }
            }
            Err(OidcError::Refused(_)) => RenewalResult::Refused,
            Err(error) => return Err(error.into()),
        };

        let used = Digest::of(sealed);
        Ok(self
            .record(PersonAction::FinishRenewal { name: due.name.clone(), used, result })
            .await?)
    }

    /// Keeps proposing through an election, because the answer cannot be had again.
    async fn record(&self, action: PersonAction) -> Result<(), ProposeError> {
        let deadline = Instant::now() + RECORDED_WITHIN;
        loop {
            match self.propose(action.clone()).await {
                Err(error) if error.retryable() && Instant::now() < deadline => {
                    sleep(CHECK_EVERY).await
                }
                result => return result,
            }
        }
    }

    async fn propose(&self, action: PersonAction) -> Result<(), ProposeError> {
        let proposal = Proposal::new(action, Principal::system("sign-in"));
        Proposer::propose(&self.node, proposal).await.map(drop)
    }
}
