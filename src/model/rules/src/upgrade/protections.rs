//! Records what protected environments now ask about: where each release came from, which past
//! releases are copies, and which environments share targets already.

use swell_records::{
    build::{Build, Cause, OpenBuild},
    cluster::Cluster,
    fleet::{Environment, members},
    protection::{Lineage, Sharing},
    release::{Artifact, Release, release_key},
    rollout::Deployment,
    tables::{SCAN_RECORDS_MAX, Scan, Tables, TablesError, key},
};

use super::deployment_keys::for_each_record;
use crate::{context::recording::RecordingTables, copies, release::uses::settle, sharing};

pub(super) fn convert<T: Tables>(tables: &mut T) -> Result<(), TablesError> {
    for_each_record(tables, record_origin)?;
    for_each_record(tables, distrust_offer)?;
    for_each_record(tables, mark_duplicates)?;
    for_each_record(tables, keep_sharing)
}

fn record_origin<T: Tables>(tables: &mut T, mut release: Release) -> Result<(), TablesError> {
    let build: Option<Build> = tables.get(&key(release.build.0))?;
    release.uploaded_by = match &build {
        Some(build) => (build.cause == Cause::Import).then(|| build.by.clone()),
        None => release.provenance.is_none().then(|| release.by.clone()),
    };
    if let Some(first) = build.as_ref().and_then(|build| build.release.as_ref())
        && let Some(first) = tables.get::<Release>(&release_key(first))?
        && first.file != release.file
    {
        release.reconfigured_by = vec![release.by.clone()];
    }

    if release.uploaded_by.is_some() {
        let artifact: Option<Artifact> = tables.get(&key(release.artifact.hex().as_str()))?;
        if let Some(artifact) = artifact.filter(|artifact| artifact.commit == release.commit) {
            tables.put(&Artifact { is_uploaded: true, ..artifact })?;
        }
    } else if !release.file.cache.is_empty() && !build.as_ref().is_some_and(was_cold) {
        release.lineage = Lineage::unknown();
    }
    tables.put(&release)
}

fn was_cold(build: &Build) -> bool {
    let mut caches = build.attempts.iter().flat_map(|attempt| &attempt.facts.caches);
    build.reuse.unchanged_since.is_none() && caches.all(|cache| cache.restored_from.is_none())
}

/// A running build has received its offer under the old rules.
fn distrust_offer<T: Tables>(tables: &mut T, open: OpenBuild) -> Result<(), TablesError> {
    let Some(mut build) = tables.get::<Build>(&key(open.build.0))? else { return Ok(()) };
    let Some(offer) = &build.reuse.offer else { return Ok(()) };
    if offer.unchanged_since.is_some() || offer.caches.iter().any(Option::is_some) {
        build.reuse.lineage = Lineage::unknown();
    }
    tables.put(&build)
}

fn mark_duplicates<T: Tables>(tables: &mut T, before: Deployment) -> Result<(), TablesError> {
    let mut after = before.clone();
    for place in 0..after.history.len() {
        let past = after.history[place].clone();
        if past.is_distinct_deploy() {
            copies::mark_duplicates(tables, &mut after, &past.release)?;
        }
    }
    if after == before {
        return Ok(());
    }

    // Other releases are now the ones to roll back to, so their artifacts must be kept.
    let now = Cluster::load(tables)?.clock.now;
    let mut recording = RecordingTables::new(tables);
    recording.put(&after)?;
    settle(&mut recording, now)
}

fn keep_sharing<T: Tables>(tables: &mut T, mut protected: Environment) -> Result<(), TablesError> {
    if !protected.policy.protection.is_set() {
        return Ok(());
    }

    let targets = members(tables, &protected.name)?;
    for other in tables.scan::<Environment>(&Scan::all(), SCAN_RECORDS_MAX)? {
        if other.name != protected.name && sharing::has_any(tables, &other.name, &targets)? {
            protected.policy.shares_with.insert(other.name, Sharing::Unconfirmed);
        }
    }
    tables.put(&protected)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use swell_pipeline_file::PipelineFile;
    use swell_records::{
        fleet::{EnvironmentAction, FleetAction},
        rollout::default_goal,
    };
    use swell_values::{ids::BuildId, testing::name};

    use super::*;
    use crate::testing::{FILE, World, info};

    #[test]
    fn existing_sharing_stays_with_a_warning() {
        let (mut world, _) = World::with_fleet(1, FILE);
        let selector = Default::default();
        let policy = Default::default();
        world.ok(EnvironmentAction::Create { name: name("dev"), selector, policy });
        let mut production: Environment = world.get(key("production"));
        production.policy.protection.approvals = 1;
        world.put(&production);

        convert(&mut world.tables).unwrap();

        world.ok(FleetAction::Join { info: info(1) });
        let warned = sharing::unconfirmed(&world.tables, &world.get(key("production"))).unwrap();
        assert_eq!(warned[0].as_str(), "dev");
    }

    #[test]
    fn old_copies_and_reused_work_are_recognized() {
        let (mut world, _) = World::with_fleet(1, FILE);
        let text = format!("{FILE}[[cache]]\nkey = ['lock']\npaths = ['deps']");
        let file = PipelineFile::parse(&text).unwrap();
        let [good, bad, copy] = [1, 2, 3].map(|commit| world.deployed(commit, &file));
        let artifact = world.get::<Release>(release_key(&bad)).artifact;
        world.put(&Release { artifact, ..world.get(release_key(&copy)) });
        let mut build: Build = world.get(key(3_u64));
        build.reuse.unchanged_since = Some(BuildId(2));
        world.put(&build);

        convert(&mut world.tables).unwrap();

        assert_eq!(default_goal(&world.tables, &world.deployment()).unwrap(), Some(good));
        let is_cold = |id| world.get::<Release>(release_key(&id)).lineage.is_cold();
        assert_eq!([bad, copy].map(is_cold), [true, false]);
    }
}
