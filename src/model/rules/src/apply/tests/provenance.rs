//! Tests the provenance of a built release.

use swell_records::{
    build::{
        Build, BuildAction,
        provenance::{Expected, Provenance},
    },
    pipeline::Pipeline,
    tables::key,
};
use swell_values::{digest::Digest, testing::name};

use crate::testing::{FILE, World};

#[test]
fn provenance_passes_only_for_its_own_artifact_pipeline_and_commit() {
    let (mut world, _) = World::with_fleet(1, FILE);
    let id = world.request(1);
    world.ok(BuildAction::Assign { build: id, runner: name("r1") });
    let build: &Build = &world.get::<Build>(key(id.0));
    let pipeline = &world.get::<Pipeline>(key(build.pipeline.as_str()));
    let artifact = Digest::default();
    let other = Digest([1; 32]);
    let attempt = &build.attempts[0];
    let times = Default::default();

    let statement = Provenance {
        artifact,
        pipeline,
        build,
        attempt,
        file: other,
        host: None,
        cluster: other,
        times,
    }
    .statement();

    let wrong = |expected: Expected| expected.check(&statement).err().map(|wrong| wrong.claim);
    let pipeline = Some(build.pipeline.to_string());
    let commit = Some(build.commit.to_string());
    assert_eq!(wrong(Expected { pipeline, commit, ..Expected::default() }), None);
    assert_eq!(wrong(Expected { artifact: other, ..Expected::default() }), Some("artifact"));
    assert_eq!(wrong(Expected { sbom: Some(other), ..Expected::default() }), Some("SBOM"));
    assert_eq!(
        wrong(Expected { pipeline: Some("other".into()), ..Expected::default() }),
        Some("pipeline")
    );
    assert_eq!(
        wrong(Expected { commit: Some(String::new()), ..Expected::default() }),
        Some("commit")
    );
}
