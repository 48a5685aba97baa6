//! Invariant 11: releases never change, and the artifacts that an environment could roll back to
//! are kept.

use swell_records::{
    release::{Artifact, Release, release_key},
    rollout::{Deployment, FORMER_RELEASES_KEPT},
    tables::key,
};
use swell_rules::artifact::release::retention::unnamed_content;
use swell_values::ids::ReleaseId;

use super::{Check, Checks};
use crate::{history::History, state};

impl Checks {
    pub(super) fn releases_are_unchanged(&mut self, history: &History) -> Check {
        for release in history.world.tables.records::<Release>() {
            let kept = self.releases.entry(release.id.clone()).or_insert_with(|| release.clone());
            if kept != release {
                return Err(format!("11: {} has changed", release.id));
            }
        }
        Ok(())
    }

    pub(super) fn needed_artifacts(&self, history: &History) -> Check {
        let mut needed: Vec<ReleaseId> = Vec::new();
        for rollout in state::open_rollouts(&history.world.tables) {
            needed.extend(rollout.stable.iter().chain([&rollout.release]).cloned());
        }
        for deployment in state::deployments(&history.world.tables) {
            needed.extend(deployment.stable.iter().cloned());
            let mut going_back =
                Deployment { history: deployment.history.clone(), ..deployment.clone() };
            for _ in 0..FORMER_RELEASES_KEPT {
                let Some(former) = going_back.former(deployment.stable.as_ref()).cloned() else {
                    break;
                };
                going_back.history.retain(|past| past.release != former);
                needed.push(former);
            }
        }

        for id in needed {
            let release: &Release = history.world.tables.find(&release_key(&id)).unwrap();
            let artifact: Artifact = history.world.get(key(release.artifact.hex().as_str()));
            if artifact.deleted_at.is_some() {
                return Err(format!("11: {id} could be needed, and its artifact is deleted"));
            }

            // A sweep spares the layers too, whatever has become of their base.
            let Some(built) = &release.file.build.pinned else { continue };
            let mut layers = Vec::from_iter(built.image.layers.iter().map(|layer| layer.digest));
            layers.sort_unstable();
            if !unnamed_content(&history.world.tables, layers).unwrap().is_empty() {
                return Err(format!("11: {id} could be needed, and a layer would be swept"));
            }
        }
        Ok(())
    }
}
