//! Tests what version 0.2.0 recorded when it converted a cluster of 0.1.0. No command creates such
//! records any more, but clusters still hold them.

#![allow(clippy::unwrap_used)]

use swell_pipeline_file::{PipelineFile, ServiceNetwork};
use swell_records::{
    fleet::{Environment, EnvironmentAction, FleetAction},
    image::ImageAction,
    pipeline::Pipeline,
    protection::Sharing,
    release::{Release, release_key},
    tables::key,
};
use swell_values::{
    digest::Digest,
    image::{Image, Layer},
    testing::name,
};

use crate::{
    artifact::image::pin::without_entry_point,
    authorization::shared_targets,
    testing::{FILE, World, info},
};

fn network_of_release(world: &mut World, commit: u8, network: &str) -> ServiceNetwork {
    let text = format!("[service.web]\ncommand = ['x']\nports.http = 80\nnetwork = '{network}'");
    let id = world.release(commit, &PipelineFile::parse(&text).unwrap());
    let release: Release = world.get(release_key(&id));
    release.file.service.values().next().unwrap().network
}

#[test]
fn old_pipeline_stays_on_the_network_of_the_host_unless_its_file_says_otherwise() {
    let mut world = World::with_fleet(1, FILE).0;
    assert_eq!(network_of_release(&mut world, 1, "auto"), ServiceNetwork::Private);

    world.put(&Pipeline { keeps_host_network: true, ..world.get(key("shop")) });

    assert_eq!(network_of_release(&mut world, 2, "auto"), ServiceNetwork::Host);
    assert_eq!(network_of_release(&mut world, 3, "private"), ServiceNetwork::Private);
}

#[test]
fn unconfirmed_sharing_of_targets_stays_with_a_warning() {
    let mut world = World::with_fleet(1, FILE).0;
    let selector = Default::default();
    let policy = Default::default();
    world.ok(EnvironmentAction::Create { name: name("dev"), selector, policy });
    let mut production: Environment = world.get(key("production"));
    production.policy.protection.approvals = 1;
    production.policy.shares_with.insert(name("dev"), Sharing::Unconfirmed);
    world.put(&production);

    world.ok(FleetAction::Join { info: info(1) });

    let warned = shared_targets::unconfirmed(&world.tables, &world.get(key("production"))).unwrap();
    assert_eq!(warned[0].as_str(), "dev");
}

#[test]
fn args_cannot_use_an_old_image_until_it_is_imported_again() {
    let mut world = World::with_fleet(1, FILE).0;
    let file = PipelineFile::parse("[service.web]\nimage = 'os'\nargs = ['-v']").unwrap();
    let digest = Digest([1; 32]);
    let layers = vec![Layer { digest, size: 1, diff_id: digest, ..Layer::default() }];
    let old = Image { digest, layers, command: vec!["serve".into()], ..Image::default() };
    let new = Image { entry_words: Some(1), ..old.clone() };

    world.ok(ImageAction::Import { name: name("os"), image: Box::new(old) });
    assert!(without_entry_point(&world.tables, &name("shop"), &file).unwrap().is_some());

    world.ok(ImageAction::Import { name: name("os"), image: Box::new(new) });
    assert!(without_entry_point(&world.tables, &name("shop"), &file).unwrap().is_none());
}
