//! Tests that shared messages fit into frames, whatever their deployments add up to.

#![allow(clippy::unwrap_used)]

use std::{collections::BTreeMap, sync::Arc};

use swell_pipeline_file::{RELEASE_BYTES_MAX, Service};
use swell_records::{
    fleet::observation::{InstanceObserved, InstanceState, InstanceWarning, Progress},
    restore::{HeldRelease, HeldService},
};
use swell_values::{
    digest::Digest,
    ids::{ReleaseId, RolloutId},
    testing::name,
    units::ByteSize,
};

use super::*;
use crate::{
    desired::{DesiredRelease, DesiredService, DesiredTarget, StateVersion},
    distribution::{ArtifactRef, DistributionPlan, FetchRole, PlannedArtifact, Swarm},
    names::{AddressBook, Destination, TargetsChange},
};

fn deployment(number: usize) -> DeploymentId {
    name(&format!("app-{number}/production"))
}

fn long_name(number: usize) -> String {
    format!("n{number:062}")
}

fn assert_fit<M: serde::Serialize>(frames: &[M]) {
    for frame in frames {
        let bytes = encoded::length(frame);
        assert!(bytes <= FRAME_BYTES_MAX, "a frame has {bytes} bytes");
    }
}

/// A target with one deployment for each of `sizes`.
fn target(sizes: &[usize]) -> DesiredTarget {
    let mut deployments = BTreeMap::new();
    for (number, bytes) in sizes.iter().enumerate() {
        let id = deployment(number);
        let settings =
            Service { env: [("A".to_owned(), "x".repeat(*bytes))].into(), ..Service::default() };
        let ports = [(name("http"), vec![20_000, 20_001])].into();
        let release = DesiredRelease {
            release: ReleaseId { pipeline: id.pipeline.clone(), number: 1 },
            environment: id.environment.clone(),
            artifact: Digest::of(b"artifact"),
            artifact_size: ByteSize(1),
            unpacked_size: ByteSize(1),
            manifest: Digest::of(b"manifest"),
            services: [(name("web"), DesiredService::new(settings, ports))].into(),
            beside: None,
            healing: None,
            switch: None,
        };
        deployments.insert(id, release);
    }
    DesiredTarget {
        state_version: StateVersion { cluster: 1, index: 7 },
        target: name("web-1"),
        deployments,
        assigned_by: BTreeMap::new(),
        kept: [(name("old/production"), None)].into(),
    }
}

/// The desired states that an agent of `web-1` follows after these frames.
fn followed(before: Option<DesiredTarget>, frames: Vec<ServerToAgent>) -> Vec<DesiredTarget> {
    let mut assembly = Assembly::new(before);
    let complete = frames.into_iter().filter_map(|frame| assembly.add(frame).unwrap());
    complete.filter(|desired| desired.target.as_str() == "web-1").collect()
}

#[test]
fn small_desired_state_takes_one_frame() {
    let desired = target(&[100, 200]);
    for version in [12, 13] {
        let frames = Vec::from_iter(Delivery::whole(desired.clone()).frames(version));
        assert_eq!(frames, [ServerToAgent::Desired(desired.clone())]);
    }
}

#[test]
fn deployments_beyond_a_frame_arrive_as_one_state_in_both_protocols() {
    let desired = target(&[RELEASE_BYTES_MAX, 10, RELEASE_BYTES_MAX, RELEASE_BYTES_MAX, 10]);
    for version in [12, 13] {
        let frames = Vec::from_iter(Delivery::whole(desired.clone()).frames(version));
        assert_fit(&frames);
        let has_parts = frames.iter().any(|frame| matches!(frame, ServerToAgent::DesiredPart(_)));
        assert_eq!(has_parts, version == 13);

        for before in [None, Some(target(&[5]))] {
            assert!(followed(before, frames.clone()) == [desired.clone()], "version {version}");
        }
    }
}

#[test]
fn large_update_keeps_unchanged_releases_but_does_not_suit_an_old_agent() {
    let desired = target(&[10, RELEASE_BYTES_MAX, RELEASE_BYTES_MAX]);
    let mut delivery = Delivery::whole(desired.clone());
    delivery.change.unchanged.insert(delivery.parcels.remove(0).deployment);
    assert!(!delivery.suits(12));
    assert!(delivery.suits(13));
    assert!(followed(Some(target(&[10])), delivery.frames(13).collect()) == [desired]);
}

#[test]
fn update_whose_part_is_missing_is_not_followed() {
    let frames = Delivery::whole(target(&[RELEASE_BYTES_MAX; 2])).frames(13);
    assert_eq!(Assembly::new(None).add(frames.last().unwrap()), Err(UnknownBase));
}

#[test]
fn names_beyond_a_frame_arrive_and_no_deployment_is_without_names_meanwhile() {
    let names = |deployments: std::ops::Range<usize>, port| {
        let destination = Destination { ports: [(port, Vec::new())].into() };
        let own = (0..300).map(|number| (long_name(number), destination.clone()));
        let own = Arc::new(BTreeMap::from_iter(own));
        let deployments = deployments.map(|number| (deployment(number), own.clone())).collect();
        Names { deployments, ..Names::default() }
    };
    let targets = BTreeSet::from(["10.0.0.2".parse().unwrap()]);
    let update = AddressUpdate {
        names: Some(names(1..301, 81)),
        detached: BTreeSet::new(),
        targets: vec![TargetsChange::All(targets.clone())],
    };
    assert!(encoded::length(&update) > FRAME_BYTES_MAX);

    let frames = of_addresses(update);
    assert_fit(&frames);
    let mut book =
        AddressBook { names: names(0..301, 80), targets: ["10.0.0.1".parse().unwrap()].into() };
    for frame in frames {
        let ServerToAgent::Addresses(update) = frame else { panic!("not an update") };
        book.apply(*update);
        assert_eq!(book.names.deployments.len(), 300);
    }
    assert!(book == AddressBook { names: names(1..301, 81), targets });
}

#[test]
fn inventory_beyond_a_frame_arrives_whole() {
    let service = HeldService {
        traffic_port: None,
        has_data: true,
        starts_in_place: true,
        exposure: None,
        fixed_ports: (0..32).map(|number| (name(&long_name(number)), 8000)).collect(),
    };
    let held = HeldRelease {
        release: name("app@1"),
        artifact: Digest::default(),
        flags: None,
        secrets: BTreeMap::new(),
        services: (0..64).map(|number| (name(&long_name(number)), service.clone())).collect(),
    };
    let deployments = (0..40).map(|number| (deployment(number), held.clone())).collect();

    let mut frames = of_inventory(Inventory { deployments, ..Inventory::default() });
    assert_fit(&frames);
    let Some(AgentToServer::Inventory(last)) = frames.pop() else { panic!("no last frame") };
    let [AgentToServer::InventoryPart(part)] = &frames[..] else { panic!("not one part") };
    assert_eq!(part.deployments.len() + last.deployments.len(), 40);
}

#[test]
fn report_beyond_a_frame_loses_repeated_warnings_before_any_instance() {
    let path = "p".repeat(InstanceWarning::PATH_BYTES_MAX);
    let instance = InstanceObserved {
        service: name("web"),
        release: name("app@1"),
        environment: name("production"),
        ports: BTreeMap::new(),
        state: InstanceState::Serving,
        restarts: 0,
        has_data: false,
        fails_probe: false,
        is_stalled: false,
        warnings: vec![
            InstanceWarning::DisposableDatabase(path.clone()),
            InstanceWarning::DisposableVolume(path),
        ],
    };
    let report = fit_report(Report {
        pipeline: name("app"),
        environment: name("production"),
        release: None,
        assigned_by: None,
        progress: Progress::Healthy,
        serving: true,
        instances: vec![instance; 4096],
        failure: None,
        switch: None,
    });
    assert_eq!(report.instances.len(), 4096);
    assert_eq!(report.warnings().count(), 2);
    assert_fit(&[report]);
}

#[test]
fn rollout_with_thousands_of_layers_leaves_another_its_place_in_the_plan() {
    let planned = |rollout| PlannedArtifact {
        rollout: RolloutId(rollout),
        pipeline: name(&long_name(0)),
        artifact: ArtifactRef {
            digest: Digest::default(),
            manifest: Digest::default(),
            size: ByteSize(u64::MAX),
            unpacked_size: ByteSize(u64::MAX),
        },
        role: FetchRole::Member,
    };
    let artifacts = [vec![planned(1); 30_000], vec![planned(2)]].concat();
    let swarms = vec![Swarm { neighbors: Vec::new(), stall_spread_ms: 0, artifacts }];

    let plan = DistributionPlan { caches: Vec::new(), swarms }.bounded();
    assert_eq!(plan.swarms[0].artifacts.last(), Some(&planned(2)));
    assert_fit(&[plan]);
}
