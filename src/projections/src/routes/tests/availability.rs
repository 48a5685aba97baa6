//! Tests of routes to cordoned and lost targets.

use super::*;

#[test]
fn cordoned_target_is_left_out_while_another_serves() {
    let (templates, mut routes) = large(3);
    let service: ServiceKey = "shop/production/web".parse().unwrap();
    let mut tables = MemoryTables::new();
    for (index, routed) in [(0, 2), (1, 1), (2, 3)] {
        let mut recording = RecordingTables::new(&mut tables);
        recording
            .put(&Target {
                cordoned: Some("disk".into()),
                info: info(index),
                index,
                ..templates.target.clone()
            })
            .unwrap();
        let batch = AppliedBatch {
            index: 102 + u64::from(index),
            changes: recording.into_changes(),
            events: Vec::new(),
        };
        assert!(routes.update(&batch, &tables).unwrap().contains(&service));
        assert_eq!(
            routes.route(&service, |_, _| {}).unwrap().releases.values().flatten().count(),
            routed
        );
    }
}

#[test]
fn lost_target_is_left_out_while_another_serves() {
    let (_, mut routes) = large(3);
    let service: ServiceKey = "shop/production/web".parse().unwrap();
    let targets = |routes: &Routes| -> Vec<String> {
        let route = routes.route(&service, |_, _| {}).unwrap();
        route.releases.values().flatten().map(|instance| instance.target.to_string()).collect()
    };
    assert_eq!(
        routes.set_lost_targets(&RoaringBitmap::from([1])),
        BTreeSet::from([service.clone()])
    );
    assert_eq!(targets(&routes), ["web-0", "web-2"]);

    routes.set_lost_targets(&(0..3).collect());
    assert_eq!(
        targets(&routes),
        ["web-0", "web-1", "web-2"],
        "all agents are silent, which the services need not be"
    );

    routes.set_lost_targets(&RoaringBitmap::new());
    assert_eq!(targets(&routes).len(), 3);
    assert!(routes.set_lost_targets(&RoaringBitmap::new()).is_empty());
}

#[test]
fn lost_targets_stay_while_they_are_more_than_half() {
    let (_, mut routes) = large(10);
    for (lost, routed) in [(5, 5), (6, 10), (9, 10), (4, 6)] {
        routes.set_lost_targets(&(0..lost).collect());
        let route = routes.route(&"shop/production/web".parse().unwrap(), |_, _| {}).unwrap();
        assert_eq!(route.releases.values().flatten().count(), routed, "{lost} are lost");
    }
}
