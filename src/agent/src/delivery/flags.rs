//! The feature flags of this target. They are stored on disk, so that they survive server outages
//! and agent restarts.

use std::{
    collections::BTreeMap,
    io,
    net::{Ipv4Addr, TcpListener},
    path::{Path, PathBuf},
    sync::Arc,
};

use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::{config::options::AgentError, state::data_folder::MAGIC};
use swell_records::flag::FlagValues;
use swell_security::hook_signatures::hmac_sha256;
use swell_system::{checksummed_file, files::failed};
use swell_values::ids::{EnvironmentName, PipelineName};
use swell_wire::desired::StateVersion;

/// The address at which services read their flags from this agent. Running instances have it in
/// their environment, so it stays the same across agent restarts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FlagAddress {
    pub port: u16,
    /// The key from which each deployment's token is derived.
    secret: [u8; 32],
}

impl FlagAddress {
    /// The base URL of OFREP for the instances of one deployment. Its path is their credential.
    pub fn url(&self, environment: &EnvironmentName, pipeline: &PipelineName) -> String {
        format!(
            "http://127.0.0.1:{}/{}/",
            self.port,
            self.token(environment.as_str(), pipeline.as_str())
        )
    }

    fn token(&self, environment: &str, pipeline: &str) -> String {
        let place = format!("{environment}~{pipeline}");
        format!("{place}~{}", &hex::encode(hmac_sha256(&self.secret, &[place.as_bytes()]))[..32])
    }

    /// The deployment that `token` was made for.
    pub fn deployment_of(&self, token: &str) -> Option<(EnvironmentName, PipelineName)> {
        let mut parts = token.split('~');
        let environment = parts.next()?;
        let pipeline = parts.next()?;
        // Compare hashes, so that the timing reveals nothing about the correct token.
        let hash =
            |text: &str| hex::encode(hmac_sha256(&self.secret, &[b"compare", text.as_bytes()]));
        (hash(token) == hash(&self.token(environment, pipeline)))
            .then_some((environment.parse().ok()?, pipeline.parse().ok()?))
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Saved {
    address: FlagAddress,
    sets: BTreeMap<(EnvironmentName, PipelineName), (StateVersion, Arc<FlagValues>)>,
}

/// The flags of all deployments of this target.
pub(crate) struct Flags {
    path: PathBuf,
    saved: watch::Sender<Saved>,
}

impl Flags {
    /// Loads the flags from the data directory, and opens the port on which services read them.
    /// Blocking.
    pub fn open(data_dir: &Path) -> Result<(Self, TcpListener), AgentError> {
        let path = data_dir.join("flags");
        let loaded = checksummed_file::load::<Saved>(&path, MAGIC)
            .inspect_err(|error| tracing::error!(%error, "failed to load flags"));
        let mut saved = loaded.ok().flatten().unwrap_or_default();
        let before = saved.address.port;
        let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
        let listener = bind(before).or_else(|error| {
            tracing::error!(port = before, %error, "failed to open the port for flags, running instances need a restart");
            bind(0)
        });
        let with_port =
            |listener: TcpListener| io::Result::Ok((listener.local_addr()?.port(), listener));
        let (port, listener) =
            listener.and_then(with_port).map_err(failed("open a port for", &path))?;
        if port != before {
            // Change the key: the program that now holds the old port may have received tokens.
            getrandom::fill(&mut saved.address.secret).map_err(AgentError::Random)?;
            saved.address.port = port;
            save(&path, &saved);
        }
        Ok((Self { path, saved: watch::Sender::new(saved) }, listener))
    }

    pub fn address(&self) -> FlagAddress {
        self.saved.borrow().address.clone()
    }

    /// The flags of one deployment. None if it never had any.
    pub fn of(&self, deployment: &(EnvironmentName, PipelineName)) -> Option<Arc<FlagValues>> {
        self.saved.borrow().sets.get(deployment).map(|(_, values)| Arc::clone(values))
    }

    /// Stores the values that a server sent, unless the stored values have a newer state version.
    pub fn update(&self, version: StateVersion, values: Arc<FlagValues>) {
        self.saved.send_if_modified(|saved| {
            let place = (values.environment.clone(), values.pipeline.clone());
            let is_news = saved
                .sets
                .get(&place)
                .is_none_or(|(known, old)| *known <= version && *old != values);
            if is_news {
                saved.sets.insert(place, (version, values));
            }
            is_news
        });
    }

    /// Writes the flags to the disk whenever they change.
    pub async fn keep_saved(&self) {
        let mut changes = self.saved.subscribe();
        while changes.changed().await.is_ok() {
            let path = self.path.clone();
            let saved = changes.borrow_and_update().clone();
            tokio::task::spawn_blocking(move || save(&path, &saved)).await.ok();
        }
    }
}

fn save(path: &Path, saved: &Saved) {
    if let Err(error) = checksummed_file::save(path, MAGIC, saved) {
        tracing::error!(%error, "failed to save flags, keeping them in memory");
    }
}
