//! Opens the content store that `[content]` in the server's configuration file selects.

use std::{io::ErrorKind, path::Path, sync::Arc};

use anyhow::{Context as _, Result, anyhow};
use swell_artifacts::store::{
    ContentSettings, ContentStore, Embedded, EmbeddedOptions, Replicated, S3Settings, S3Store,
    Voters,
};
use swell_raft::Node;
use swell_security::ServerIdentity;
use swell_system::files::{self, Survives};
use swell_values::digest::Digest;
use tokio_util::sync::CancellationToken;

use super::misconfigured;

/// The file that records which bucket the server last used.
const BUCKET_FILE: &str = "bucket";

/// Whether the store at `folder` keeps its objects in a bucket.
pub fn is_in_bucket(folder: &Path) -> bool {
    folder.join(BUCKET_FILE).exists()
}

/// Opens the store at `folder`, and runs its maintenance until `stop`.
pub async fn open(
    folder: &Path,
    settings: &ContentSettings,
    node: &Node,
    identity: &ServerIdentity,
    stop: CancellationToken,
) -> Result<Arc<dyn ContentStore>> {
    let options = EmbeddedOptions {
        low_water: settings.low_water,
        high_water: settings.high_water,
        ..EmbeddedOptions::default()
    };
    let disk = Embedded::open(folder, options).await?;
    let peers = node.peers().context("this server has no peer port")?.clone();
    let node = node.clone();

    let voters: Voters = Box::new(move || {
        node.local_members()
            .servers
            .iter()
            .filter(|(_, member)| member.is_voter)
            .map(|(id, _)| *id)
            .collect()
    });

    let noted = folder.join(BUCKET_FILE);
    check_same_bucket(&noted, settings.s3.as_ref().map(S3Settings::location))?;
    let Some(s3) = &settings.s3 else {
        let store = Replicated::new(disk, peers, voters);
        tokio::spawn(stop.run_until_cancelled_owned(store.clone().maintain()));
        return Ok(Arc::new(store));
    };

    // A restored cluster has the same seal key as the original. Include the generation, so that the
    // two get different ids.
    let cluster = identity
        .seal_key
        .blind(Digest::of(format!("bucket of generation {}", identity.generation).as_bytes()));
    let store = S3Store::new(s3, cluster, disk, peers, voters)
        .map_err(|error| misconfigured(error.into()))?;
    files::replace(&noted, s3.location().as_bytes(), Survives::PowerCuts)
        .map_err(files::failed("write", &noted))?;
    tokio::spawn(stop.run_until_cancelled_owned(store.clone().maintain()));
    Ok(Arc::new(store))
}

/// Fails if the settings no longer name the bucket that the file `noted` records. After such a
/// change, all content would appear to be lost.
fn check_same_bucket(noted: &Path, wanted: Option<String>) -> Result<()> {
    match std::fs::read_to_string(noted) {
        Ok(before) if Some(&before) != wanted.as_ref() => Err(misconfigured(anyhow!(
            "this server kept content at {before}, and its settings now say {}; restore `[content.s3]`, or delete {} if the content is there",
            wanted.as_deref().unwrap_or("the servers' disks"),
            noted.display()
        ))),
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(files::failed("read", noted)(error).into())
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn server_does_not_leave_its_bucket_unnoticed() {
        let folder = tempfile::tempdir().unwrap();
        let noted = folder.path().join("bucket");
        let starts =
            |wanted: Option<&str>| check_same_bucket(&noted, wanted.map(str::to_owned)).is_ok();
        assert!(starts(None) && starts(Some("s3://a/")));
        std::fs::write(&noted, "s3://a/").unwrap();
        assert_eq!([Some("s3://a/"), Some("s3://b/"), None].map(starts), [true, false, false]);
    }
}
