//! The only place where a server seals and opens secrets. The model decides who may read which
//! secret.

use std::{collections::BTreeSet, fmt::Display, sync::Arc};

use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};

use swell_integrations::vault::{Vault, VaultError};
use swell_raft::Node;
use swell_records::{
    rejection::RuleError,
    secret::{Content, NewVersion, Purpose, SecretAction},
};
use swell_rules::workload::secret::access::{self, Granted};
use swell_security::{IdentityError, SealKey};
use swell_system::clock::unix_ms;
use swell_values::{
    digest::Digest, ids::SecretName, principal::Principal, secret::SecretValue, subject::Subject,
};
use swell_wire::interfaces::{Proposal, Proposer, SecretError, SecretSource};

/// Within this period, all reads of one version for one user produce a single event. Reads can be
/// frequent, because repositories are polled and anybody can call a webhook.
const READ_PERIOD_MS: u64 = 3_600_000;
/// Maximum number of reads that are remembered as already recorded.
const RECORDED_MAX: usize = 100_000;

/// The secrets of the cluster, on one server.
pub struct Secrets {
    node: Node,
    seal_key: SealKey,
    vault: Option<Arc<Vault>>,
    recorded: Mutex<BTreeSet<Digest>>,
}

impl Secrets {
    /// Without `vault`, this server cannot open secrets that refer to Vault.
    pub fn new(node: Node, seal_key: SealKey, vault: Option<Arc<Vault>>) -> Self {
        Self { node, seal_key, vault, recorded: Mutex::default() }
    }

    pub(crate) fn seal(
        &self,
        name: &SecretName,
        value: &SecretValue,
    ) -> Result<NewVersion, IdentityError> {
        let sealed = self.seal_key.seal_envelope(&sealed_for(name), &value.0)?;
        Ok(NewVersion { content: Content::Sealed(sealed), is_text: value.as_text().is_some() })
    }

    pub(crate) fn seal_key(&self) -> &SealKey {
        &self.seal_key
    }

    /// Creates a reference to the current version at `place` in Vault.
    pub(crate) async fn refer(&self, place: &str) -> Result<NewVersion, VaultError> {
        let (reference, value) = self.vault()?.newest(place).await?;
        Ok(NewVersion { content: Content::Vault(reference), is_text: value.as_text().is_some() })
    }

    /// Turns the digest of a request that contains a secret value into a keyed digest, so that a
    /// reader of the log cannot test guesses against it.
    pub(crate) fn blind(&self, digest: Digest) -> Digest {
        self.seal_key.blind(digest)
    }

    /// Opens a version without recording an event.
    pub(crate) async fn value(&self, granted: &Granted) -> Result<SecretValue, SecretError> {
        let name = &granted.id.name;
        let content = granted.content(&self.node.view()).map_err(unavailable(name))?;
        match content {
            Content::Sealed(sealed) => Ok(SecretValue(
                self.seal_key
                    .open_envelope(&sealed_for(name), &sealed)
                    .map_err(unavailable(name))?
                    .to_vec(),
            )),
            Content::Vault(reference) => self
                .vault()
                .map_err(unavailable(name))?
                .read(&reference)
                .await
                .map_err(unavailable(name)),
        }
    }

    /// Opens a version for `user`, and returns it only after the read is recorded as an event.
    pub(crate) async fn read(
        &self,
        granted: &Granted,
        by: Principal,
        user: Subject,
    ) -> Result<SecretValue, SecretError> {
        let name = &granted.id.name;
        let version = granted.version.number;
        let value = self.value(granted).await?;
        let read = Digest::of(
            format!("{} {version} {by} {user} {}", granted.id, unix_ms() / READ_PERIOD_MS)
                .as_bytes(),
        );
        let is_recorded = self.recorded().contains(&read);
        if !is_recorded {
            let action = SecretAction::RecordRead {
                id: granted.id.clone(),
                version,
                user: Some(user),
                why: None,
            };
            let proposal = Proposal {
                idempotency_key: Some(format!("secret:{}", read.hex())),
                ..Proposal::new(action, by)
            };
            Proposer::propose(&self.node, proposal).await.map_err(unavailable(name))?;
            let mut recorded = self.recorded();
            if recorded.len() >= RECORDED_MAX {
                recorded.clear();
            }
            recorded.insert(read);
        }
        Ok(value)
    }

    fn recorded(&self) -> MutexGuard<'_, BTreeSet<Digest>> {
        self.recorded.lock()
    }

    fn vault(&self) -> Result<&Arc<Vault>, VaultError> {
        self.vault.as_ref().ok_or_else(|| {
            VaultError::Settings("every server needs `address` and `token_file`".to_owned())
        })
    }
}

impl SecretSource for Secrets {
    fn open<'s>(
        &'s self,
        name: &'s SecretName,
        purpose: Purpose,
    ) -> BoxFuture<'s, Result<SecretValue, SecretError>> {
        Box::pin(async move {
            let mut decided = access::for_server(&self.node.view(), name, &purpose);
            // Anybody can call a webhook, so avoid asking the leader. The latest state is read only
            // if the secret may have just been set, or if it is used as a login.
            if decided.is_err() || matches!(purpose, Purpose::Login { .. }) {
                decided = access::for_server(
                    &self.node.linearizable_view().await.map_err(unavailable(name))?,
                    name,
                    &purpose,
                );
            }

            let granted = match decided {
                Ok(granted) => granted,
                Err(RuleError::Rejected(rejection)) => return Err(SecretError::Refused(rejection)),
                Err(error) => return Err(unavailable(name)(error)),
            };
            let (by, user) = match purpose {
                Purpose::Administration => ("server", Subject::Cluster),
                Purpose::Webhook { pipeline } => ("webhook", Subject::Pipeline(pipeline)),
                Purpose::Login { pipeline, .. } => ("login", Subject::Pipeline(pipeline)),
            };
            self.read(&granted, Principal::system(by), user).await
        })
    }
}

/// The context that binds a ciphertext to its secret's name, so that it cannot be opened as another
/// secret. It leaves the pipeline out, because the rule that renames one has no key.
fn sealed_for(name: &SecretName) -> String {
    format!("secret {name}")
}

fn unavailable<E: Display>(name: &SecretName) -> impl FnOnce(E) -> SecretError {
    move |error| SecretError::Unavailable { name: name.clone(), why: error.to_string() }
}
