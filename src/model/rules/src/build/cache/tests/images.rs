//! Builds of a Dockerfile: the release's image, its layers, and when it is reused.

use std::{collections::BTreeMap, sync::Arc};

use swell_pipeline_file::BuiltImage;
use swell_records::{backup::essential_content, image::ImageAction, release::Release};
use swell_values::{
    ids::ReleaseId,
    image::{Image, Layer},
};

use super::*;
use crate::artifact::{image::built::known_layers, release::retention::unnamed_content};

const DOCKERFILE: &str = "build.dockerfile = 'Dockerfile'\n[service.web]\n";

fn image(number: u8, layers: &[u8]) -> Image {
    let layer = |byte: &u8| Layer { digest: Digest([*byte; 32]), size: 1, ..Layer::default() };
    let layers = layers.iter().map(layer).collect();
    Image { digest: Digest([number; 32]), layers, ..Image::default() }
}

/// Points the name `os` to the image `number`, whose only layer has the same number.
fn import_base(world: &mut World, number: u8) {
    world.ok(ImageAction::Import { name: name("os"), image: Box::new(image(number, &[number])) });
}

fn succeed_with(world: &mut World, build: BuildId, built: Option<BuiltImage>) -> BuildAction {
    for phase in Phase::ALL {
        world.ok(BuildAction::RecordPhase { build, attempt: 1, phase: phase_record(phase) });
    }
    if let Some(built) = built {
        world.ok(BuildAction::RecordImage {
            build,
            attempt: 1,
            built: Box::new(built),
            name: String::new(),
        });
    }
    let file = Box::new(PipelineFile::parse(DOCKERFILE).unwrap());
    BuildAction::Succeed { build, attempt: 1, artifact: artifact(1), file, log: None }
}

/// `shop@1` has the image 200, which adds the layer 201 to the base 100.
fn with_release() -> World {
    let mut world = world();
    import_base(&mut world, 100);
    let build = request(&mut world, MAIN, 1, Cause::Push);
    start(&mut world, build, 1, 1);
    world.ok(save(build, 1, 10));

    let built = BuiltImage {
        image: Arc::new(image(200, &[100, 201])),
        configuration: String::new(),
        bases: [(name("os"), Digest([100; 32]))].into(),
    };
    let succeed = succeed_with(&mut world, build, Some(built));
    world.ok(succeed);
    world
}

fn image_of(world: &World, release: &str) -> Digest {
    let id: ReleaseId = name(release);
    let release: Release = world.get(swell_records::release::release_key(&id));
    release.file.service.values().next().unwrap().pinned.as_ref().unwrap().digest
}

#[test]
fn release_runs_the_built_image_and_keeps_its_layers_without_the_base() {
    let mut world = with_release();
    assert_eq!(image_of(&world, "shop@1"), Digest([200; 32]));
    world.ok(ImageAction::Remove { name: name("os") });
    let layers = vec![Digest([100; 32]), Digest([201; 32])];
    assert!(unnamed_content(&world.tables, layers).unwrap().is_empty());
}

#[test]
fn dockerfile_without_a_recorded_image_makes_no_release() {
    let mut world = world();
    let build = request(&mut world, MAIN, 1, Cause::Push);
    start(&mut world, build, 1, 1);
    let succeed = succeed_with(&mut world, build, None);
    assert_eq!(world.refused(succeed), "invalid");
}

#[test]
fn image_is_reused_until_the_name_of_its_base_moves() {
    let mut world = with_release();
    let build = request(&mut world, MAIN, 2, Cause::Push);
    assert_eq!(start(&mut world, build, 1, 1).unchanged_since, Some(BuildId(1)));
    world.ok(BuildAction::EndAttempt { build, attempt: 1, end: AttemptEnd::Succeeded, log: None });
    assert_eq!(image_of(&world, "shop@2"), Digest([200; 32]));

    import_base(&mut world, 101);
    let build = request(&mut world, MAIN, 3, Cause::Push);
    assert_eq!(start(&mut world, build, 1, 1).unchanged_since, None);
}

#[test]
fn pipeline_need_not_upload_its_own_layers_but_cannot_name_those_of_another() {
    let world = with_release();
    let known = |pipeline: &str, bases| known_layers(&world.tables, &name(pipeline), &bases);
    assert!(known("shop", BTreeMap::new()).unwrap().contains_key(&Digest([201; 32])));
    assert!(known("sho", BTreeMap::new()).unwrap().is_empty());
    assert!(known("shop", [(name("os"), Digest([200; 32]))].into()).is_err());
}

#[test]
fn build_without_caches_is_offered_nothing_and_may_still_save() {
    let mut world = with_release();
    world.ok(BuildAction::Request {
        pipeline: name("shop"),
        commit: commit(1),
        git_ref: MAIN.into(),
        cause: Cause::Manual,
        again: false,
        no_cache: true,
        resources: Resources::default(),
    });
    let offer = start(&mut world, BuildId(2), 1, 1);
    assert_eq!((offer.unchanged_since, offer.caches), (None, vec![None]));
    assert_eq!(offer.scope.as_deref(), Some(MAIN));
}

#[test]
fn every_image_and_mounted_file_is_kept_from_its_upload_on_and_is_backed_up() {
    let text = "service.api.build = 'api'
        service.web = { image = 'os', files.a = '/a' }
        accessory.db = { build = 'db', files.b = '/b' }";
    let file = Box::new(PipelineFile::parse(text).unwrap());
    let mut world = world();
    import_base(&mut world, 100);
    let build = request(&mut world, MAIN, 1, Cause::Push);
    start(&mut world, build, 1, 1);

    let mut layers = Vec::new();
    for (name, number) in file.products().into_keys().zip(201..=u8::MAX) {
        let image = Arc::new(image(number, &[number]));
        let built = BuiltImage { image, configuration: String::new(), bases: BTreeMap::new() };
        world.ok(BuildAction::RecordImage { build, attempt: 1, built: Box::new(built), name });
        layers.push(Digest([number; 32]));
    }
    assert_eq!(layers.len(), 4);
    assert!(unnamed_content(&world.tables, layers.clone()).unwrap().is_empty());

    for phase in Phase::ALL {
        world.ok(BuildAction::RecordPhase { build, attempt: 1, phase: phase_record(phase) });
    }
    world.ok(BuildAction::Succeed { build, attempt: 1, artifact: artifact(1), file, log: None });
    world.ok(ImageAction::Remove { name: name("os") });
    layers.push(Digest([100; 32]));
    let essential = essential_content(&world.tables).unwrap();
    assert!(layers.iter().all(|layer| essential.contains(layer)));
    assert!(unnamed_content(&world.tables, layers).unwrap().is_empty());
}
