//! Tests that tables are applied in order, and that requests are routed by the current one.

use super::*;
use crate::tests::support::{instance, route, table};
use std::collections::BTreeMap;
use swell_wire::routing::table::Instance;

fn handle() -> TableHandle {
    TableHandle::new(Place::default(), Default::default(), Arc::default())
}

/// The update of one service to the state version with `index`.
fn change(
    handle: &TableHandle,
    index: u64,
    service: &str,
    instances: Vec<Instance>,
) -> RouteUpdate {
    let (key, route) = route(service, instances);
    let mut after = handle.routes();
    let from = handle.state_version();
    after.insert(key.clone(), Arc::clone(&route));
    RouteUpdate {
        from: Some(from),
        hash: after.hash(),
        ..RouteUpdate::snapshot(&table(index, vec![(key, route)]))
    }
}

#[test]
fn older_table_is_refused() {
    let handle = handle();
    handle.apply(&table(3, vec![])).unwrap();
    let offered = table(2, vec![]);
    let current = table(3, vec![]).state_version;
    assert_eq!(
        handle.apply(&offered),
        Err(UpdateError::Outdated { offered: offered.state_version, current })
    );

    handle.apply(&table(4, vec![])).unwrap();
    assert_eq!(handle.state_version().index, 4);
    let mut restored = table(1, vec![]);
    restored.state_version.cluster += 1;
    handle.apply(&restored).unwrap();
    assert!(
        handle.apply(&table(9, vec![])).is_err(),
        "a restored cluster is newer than any index of the former one"
    );
}

#[test]
fn update_keeps_services_that_did_not_change() {
    let handle = handle();
    let at = |port| instance(([127, 0, 0, 1], port).into(), "a");
    handle
        .apply(&table(
            1,
            vec![route("shop/prod/web", vec![at(1)]), route("blog/prod/web", vec![at(2)])],
        ))
        .unwrap();

    let before = Arc::clone(&handle.load());
    let shop: ServiceKey = "shop/prod/web".parse().unwrap();
    handle.update(change(&handle, 2, "shop/prod/web", vec![at(3)])).unwrap();
    let now = handle.load();
    let same = |key: &str| {
        let key = key.parse().unwrap();
        Arc::ptr_eq(before.service(&key).unwrap(), now.service(&key).unwrap())
    };
    assert!(same("blog/prod/web") && !same("shop/prod/web"));
    assert_eq!(now.service(&shop).unwrap().pools.iter().next().unwrap().endpoint.address.port(), 3);
}

#[test]
fn request_that_found_its_service_before_an_update_is_routed_by_the_update() {
    let handle = handle();
    let at = |port| route("shop/prod/web", vec![instance(([127, 0, 0, 1], port).into(), "a")]);
    handle.apply(&table(1, vec![at(1)])).unwrap();
    let mut service = Arc::clone(handle.load().services().next().unwrap());
    let mut port = || {
        let (_, instance) =
            handle.begin(&mut service, &mut Visitor::default(), &HeaderMap::new(), &[]);
        instance.map(|(candidate, _)| candidate.endpoint.address.port())
    };
    handle.apply(&table(2, vec![at(2)])).unwrap();
    assert_eq!(port(), Some(2));
    handle.apply(&table(3, vec![])).unwrap();
    assert_eq!(port(), None);
}

#[test]
fn only_named_hosts_and_those_of_deployed_services_are_served() {
    let mut hosts = Hosts { all_environments: true, ..Hosts::default() };
    hosts.name("Blog.Example", "blog/prod/web").unwrap();
    let handle = TableHandle::new(Place::default(), hosts, Arc::default());
    handle
        .apply(&table(1, vec![route("shop/prod/web", vec![]), route("blog/prod/web", vec![])]))
        .unwrap();

    let live = handle.load();
    for host in ["blog.example", "web.shop.prod", "web.shop.prod.lan.example"] {
        assert!(live.serves(host), "{host}");
    }
    for host in ["xweb.shop.prod", "www.blog.example", "shop.prod"] {
        assert!(!live.serves(host), "{host}");
    }
}

#[test]
fn changes_to_save_lead_from_the_saved_routes_to_those_in_force() {
    let handle = handle();
    let at = |port| instance(([127, 0, 0, 1], port).into(), "a");
    handle
        .apply(&table(
            1,
            vec![route("shop/prod/web", vec![at(1)]), route("blog/prod/web", vec![at(2)])],
        ))
        .unwrap();

    assert_eq!(handle.changes_to_save(), None, "nothing was saved");
    let mut saved = handle.routes_to_save();
    handle.update(change(&handle, 2, "shop/prod/web", vec![at(3)])).unwrap();
    handle.update(change(&handle, 3, "shop/prod/web", vec![at(4)])).unwrap();

    let changes = handle.changes_to_save().unwrap();
    assert_eq!(changes.services.len(), 1);
    saved.update(changes).unwrap();
    assert_eq!(saved, handle.routes());

    let without = table(4, vec![route("blog/prod/web", vec![at(2)])]);
    let removed = BTreeSet::from(["shop/prod/web".parse().unwrap()]);
    let gone = RouteUpdate {
        from: Some(saved.state_version),
        services: BTreeMap::new(),
        removed,
        ..RouteUpdate::snapshot(&without)
    };

    handle.update(gone).unwrap();
    saved.update(handle.changes_to_save().unwrap()).unwrap();
    assert_eq!(saved, without);
    handle.apply(&table(5, vec![])).unwrap();
    assert_eq!(handle.changes_to_save(), None, "a whole table came");
}

#[test]
fn draining_instance_gets_no_requests_and_keeps_its_load() {
    let handle = handle();
    let address: SocketAddr = "127.0.0.1:9".parse().unwrap();
    handle.apply(&table(1, vec![route("shop/prod/web", vec![instance(address, "a")])])).unwrap();
    let choice = Choice { tried: &[], affinity: None, now_ms: 1 };
    let pick = || handle.load().services().next().unwrap().pools.pick(Wanted::Old, choice).cloned();
    let guard = pick().unwrap().endpoint.begin();
    let mut draining = instance(address, "a");
    draining.state = InstanceState::Draining;
    handle.apply(&table(2, vec![route("shop/prod/web", vec![draining])])).unwrap();
    assert!(pick().is_none());
    handle.apply(&table(3, vec![route("shop/prod/web", vec![instance(address, "a")])])).unwrap();
    assert_eq!(pick().unwrap().endpoint.in_flight(), 1);
    drop(guard);
    assert_eq!(pick().unwrap().endpoint.in_flight(), 0);
}
