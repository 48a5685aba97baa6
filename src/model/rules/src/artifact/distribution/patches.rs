//! Decides whether a target gets a patch, and from which of its archives the patch starts.

use std::collections::BTreeSet;

use swell_records::{
    fleet::is_member,
    release::{Artifact, Release, release_key},
    rollout::{Deployment, DeploymentByPipeline, Purpose, RolloutHead, deployment_key},
    tables::{ReadTables, Record, SCAN_RECORDS_MAX, Scan, TablesError, key},
};
use swell_values::{digest::Digest, ids::ReleaseId};
use swell_wire::distribution::ArtifactRef;

/// The base of the patch to `artifact` for `target`, which has the archives `kept`. None if the
/// target fetches the artifact whole.
///
/// Both archives must belong to one deployment of the target. The target may therefore read both,
/// and can ask for only a few different patches. A rollback gets no patch, so it waits for none.
pub fn patch_base<T: ReadTables>(
    tables: &T,
    target: u32,
    artifact: &Artifact,
    kept: &BTreeSet<Digest>,
) -> Result<Option<Artifact>, TablesError> {
    if !suits_patches(artifact) {
        return Ok(None);
    }
    let of_pipeline = Scan::prefix(key(artifact.pipeline.as_str()));
    for place in tables.scan::<DeploymentByPipeline>(&of_pipeline, SCAN_RECORDS_MAX)? {
        if !is_member(tables, &place.environment, target)? {
            continue;
        }
        let deployment = tables.get(&deployment_key(&place.environment, &place.pipeline))?;
        if let Some(deployment) = deployment
            && let Some(base) = base_in(tables, &deployment, artifact, kept)?
        {
            return Ok(Some(base));
        }
    }
    Ok(None)
}

fn base_in<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    artifact: &Artifact,
    kept: &BTreeSet<Digest>,
) -> Result<Option<Artifact>, TablesError> {
    let mut needed = deployment.uses().needed;
    let mut coming = deployment.stable.clone();
    if let Some(id) = deployment.running_rollout() {
        let Some(rollout) = tables.get::<RolloutHead>(&key(id.0))? else { return Ok(None) };
        let goes_back = rollout.purpose == Purpose::Rollback || !rollout.state.is_forward();
        if goes_back {
            return Ok(None);
        }
        needed.extend(rollout.uses().needed);
        coming = Some(rollout.release);
    }

    let Some(coming) = coming else { return Ok(None) };
    let new = delivered(tables, &coming)?;
    if !new.contains(&artifact.digest) {
        return Ok(None);
    }

    // Most targets have the stable release, so they share one patch.
    for release in deployment.stable.iter().chain(needed.iter().rev()) {
        let mut bases = Vec::new();
        for digest in delivered(tables, release)?.difference(&new) {
            if kept.contains(digest) {
                bases.extend(tables.get::<Artifact>(&key(digest.hex().as_str()))?);
            }
        }
        // Of the layers that were replaced, the one of the most similar size is the earlier form.
        let distance = |base: &Artifact| base.size.0.abs_diff(artifact.size.0);
        if let Some(base) = bases.into_iter().filter(suits_patches).min_by_key(distance) {
            return Ok(Some(base));
        }
    }
    Ok(None)
}

fn delivered<T: ReadTables>(tables: &T, id: &ReleaseId) -> Result<BTreeSet<Digest>, TablesError> {
    let release = tables.get::<Release>(&release_key(id))?;
    Ok(release.map(|release| release.delivered()).unwrap_or_default())
}

fn suits_patches(artifact: &Artifact) -> bool {
    artifact.deleted_at.is_none() && ArtifactRef::from(artifact).suits_patches()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use swell_values::units::ByteSize;

    use super::*;
    use crate::testing::{FILE, World, artifact};

    fn stored(world: &World, number: u8) -> Artifact {
        world.get(key(artifact(number).digest.hex().as_str()))
    }

    /// Releases 1 to 3 were deployed in turn, and 4 is only built. All are large enough.
    fn history() -> (World, Vec<ReleaseId>) {
        let (mut world, file) = World::with_fleet(2, FILE);
        let mut releases = Vec::from_iter((1..=3).map(|number| world.deployed(number, &file)));
        releases.push(world.release(4, &file));
        for number in 1..=4 {
            let large = Artifact { size: ByteSize(10 << 20), ..stored(&world, number) };
            world.put(&large);
        }
        (world, releases)
    }

    fn base(world: &World, target: u32, wanted: u8, kept: &[u8]) -> Option<u8> {
        let digests = kept.iter().map(|number| artifact(*number).digest).collect();
        let base = patch_base(&world.tables, target, &stored(world, wanted), &digests).unwrap()?;
        kept.iter().copied().find(|number| artifact(*number).digest == base.digest)
    }

    #[test]
    fn patch_starts_from_the_stable_release_or_else_the_newest_that_the_target_has() {
        let (mut world, releases) = history();
        assert_eq!(base(&world, 0, 4, &[3]), None, "nobody deploys the release");
        assert_eq!(base(&world, 0, 3, &[1]), Some(1), "a target that was absent catches up");

        world.start(&releases[3], Purpose::Deploy).unwrap();
        assert_eq!(base(&world, 0, 4, &[1, 2, 3, 4]), Some(3));
        assert_eq!(base(&world, 0, 4, &[1, 2]), Some(2));
        assert_eq!(base(&world, 0, 4, &[9]), None, "the archive is of another deployment");
        assert_eq!(base(&world, 77, 4, &[3]), None, "the target is not in the environment");
    }

    #[test]
    fn rollback_gets_no_patch() {
        let (mut world, releases) = history();
        world.start(&releases[0], Purpose::Rollback).unwrap();
        assert_eq!(base(&world, 0, 1, &[2, 3]), None);
    }
}
