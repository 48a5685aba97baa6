//! Deletes artifacts that their pipeline's retention no longer keeps. The model decides which
//! artifacts those are.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;

use crate::{
    housekeeping::archiver::Propose,
    reconcile::{
        leader_context::LeaderContext, periodic::PeriodicTask, reconciler::ReconcileError,
    },
};
use swell_artifacts::store::{ContentStore, StoreError};
use swell_raft::Node;
use swell_records::{cluster::Cluster, command::Action, release::ArtifactAction};
use swell_rules::artifact::release::retention::{deleted_among, expired_artifacts, without_layers};
use swell_values::digest::Digest;

/// How often the leader looks for artifacts that have expired.
const POLL_INTERVAL: Duration = Duration::from_secs(600);

/// Artifacts deleted by one command.
pub(crate) const DELETED_AT_ONCE: usize = 50;

/// Maximum number of commands in one pass, so that the actor can stop promptly. The next pass does
/// the rest.
const COMMANDS_A_PASS: usize = 16;

/// Applies the retention of all pipelines.
pub(crate) struct RetentionTask;

impl PeriodicTask for RetentionTask {
    const NAME: &'static str = "retention";
    const FIRST_AFTER: Duration = Duration::ZERO;

    async fn run(&mut self, context: &LeaderContext) -> Result<Duration, ReconcileError> {
        let propose =
            |action: Action| -> BoxFuture<'_, _> { Box::pin(context.propose(Self::NAME, action)) };
        for _ in 0..COMMANDS_A_PASS {
            if !delete_expired(&context.node, &context.content, &propose).await? {
                return Ok(POLL_INTERVAL);
            }
        }
        Ok(Duration::ZERO)
    }
}

/// Deletes some expired artifacts. Returns whether there may be more.
async fn delete_expired(
    node: &Node,
    content: &Arc<dyn ContentStore>,
    propose: Propose<'_>,
) -> Result<bool, ReconcileError> {
    let digests = {
        let view = node.view();
        let now = Cluster::load(&view)?.clock.now;
        expired_artifacts(&view, now, DELETED_AT_ONCE)?
    };
    let may_be_more = digests.len() == DELETED_AT_ONCE;
    delete_artifacts(node, digests, content, propose).await?;
    Ok(may_be_more)
}

/// Deletes artifacts from state, and then deletes the bytes of those that were actually removed.
/// The command keeps some artifacts if their retention was raised meanwhile.
pub(crate) async fn delete_artifacts(
    node: &Node,
    digests: Vec<Digest>,
    content: &Arc<dyn ContentStore>,
    propose: Propose<'_>,
) -> Result<(), ReconcileError> {
    if digests.is_empty() {
        return Ok(());
    }
    propose(ArtifactAction::Delete { digests: digests.clone() }.into()).await?;

    let unshared = {
        let view = node.view();
        without_layers(&view, deleted_among(&view, digests)?)?
    };
    for digest in &unshared {
        match content.delete(*digest).await {
            // The artifacts of a removed pipeline may be so new that they are still leased. The
            // sweep deletes them later.
            Ok(_) | Err(StoreError::Leased { .. }) => {}
            Err(error) => {
                tracing::warn!(%digest, %error, "failed to delete an artifact, leaving it to the sweep")
            }
        }
    }
    Ok(())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use swell_artifacts::store::{Embedded, EmbeddedOptions, stream_of};
    use swell_pipeline_file::PipelineFile;
    use swell_raft::Options;
    use swell_records::{
        build::BuildAction,
        pipeline::{PipelineAction, PipelineEdit, Retention, Source},
        release::StoredArtifact,
    };
    use swell_rules::testing::{FILE, commit};
    use swell_values::{
        principal::Principal,
        testing::name,
        units::{ByteSize, Millis},
    };
    use swell_wire::interfaces::{Proposal, Proposer as _};

    async fn apply(node: &Node, action: Action) {
        node.propose(Proposal::new(action, Principal::system("test"))).await.unwrap();
    }

    /// Starts a server whose pipeline has `count` artifacts, none of which is retained because of
    /// its age.
    async fn start(dir: &std::path::Path, count: u8) -> (Node, Arc<dyn ContentStore>) {
        let node = Node::start(Options::new(dir.join("raft"), 1)).await.unwrap();
        let leads = async { node.leadership().wait_for(|now| now.is_leader).await.map(drop) };
        tokio::time::timeout(Duration::from_secs(20), leads).await.unwrap().unwrap();
        let options = EmbeddedOptions {
            lease: Millis(0),
            tombstone: Millis(0),
            ..EmbeddedOptions::default()
        };
        let content: Arc<dyn ContentStore> =
            Arc::new(Embedded::open(dir.join("content"), options).await.unwrap());

        let create = PipelineAction::Create {
            name: name("shop"),
            source: Source::Remote("https://git.example/shop".into()),
            file: "swell.toml".into(),
            concurrency: 1,
            supersede: false,
            retention: Retention { age: Millis(0), ..Retention::default() },
            team: None,
        };

        apply(&node, create.into()).await;
        for number in 0..count {
            let stored = content.put(stream_of(vec![number]), None).await.unwrap();
            let digest = stored.digest;
            let size = ByteSize(1);
            let artifact = StoredArtifact {
                digest,
                size,
                unpacked_size: size,
                manifest: digest,
                lost_manifest: None,
                provenance: None,
            };
            let file = Box::new(PipelineFile::parse(FILE).unwrap());
            let import = BuildAction::ImportArtifact {
                pipeline: name("shop"),
                commit: commit(number),
                git_ref: "HEAD".into(),
                artifact,
                file,
                skips_auto: false,
            };
            apply(&node, import.into()).await;
        }
        (node, content)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn artifact_that_a_longer_age_keeps_keeps_its_bytes() {
        let dir = tempfile::tempdir().unwrap();
        let (node, content) = start(dir.path(), 12).await;
        let propose = |action: Action| -> BoxFuture<'_, _> {
            Box::pin(node.propose(Proposal::new(action, Principal::system("retention"))))
        };
        let expired = || {
            expired_artifacts(&node.view(), Cluster::load(&node.view()).unwrap().clock.now, 99)
                .unwrap()
                .len()
        };
        let edit = PipelineEdit {
            retention_age: Some(Millis::from_secs(86_400)),
            ..PipelineEdit::default()
        };
        apply(&node, PipelineAction::Edit { name: name("shop"), edit }.into()).await;
        assert_eq!(expired(), 2);
        assert!(!delete_expired(&node, &content, &propose).await.unwrap());
        assert_eq!((expired(), content.list(None, 99).await.unwrap().len()), (0, 12));
        node.shutdown().await.unwrap();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn all_artifacts_of_a_removed_pipeline_are_deleted_however_many_there_are() {
        let dir = tempfile::tempdir().unwrap();
        let (node, content) = start(dir.path(), DELETED_AT_ONCE as u8 + 1).await;
        let propose = |action: Action| -> BoxFuture<'_, _> {
            Box::pin(node.propose(Proposal::new(action, Principal::system("retention"))))
        };
        propose(PipelineAction::Remove { name: name("shop") }.into()).await.unwrap();
        assert!(delete_expired(&node, &content, &propose).await.unwrap(), "one is left");
        assert!(!delete_expired(&node, &content, &propose).await.unwrap());
        assert!(content.list(None, 9).await.unwrap().is_empty());
        node.shutdown().await.unwrap();
    }
}
