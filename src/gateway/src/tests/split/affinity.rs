//! Which instance a user of a service with affinity reaches.

use std::collections::BTreeSet;

use futures::StreamExt;
use swell_pipeline_file::ProxySettings;
use swell_wire::routing::table::InstanceState;

use super::*;

fn apply(scene: &Scene, split: &Split, old: &[Instance]) {
    let new = vec![on("one", scene.new.address)];
    let route = ServiceRoute {
        releases: [(split.old.clone(), old.to_vec()), (split.new.clone(), new)].into(),
        split: Some(Arc::new(split.clone())),
        proxy: ProxySettings { affinity: true, ..ProxySettings::default() },
        ..ServiceRoute::default()
    };
    let index = scene.gateway.table.state_version().index + 1;
    let routes = table(index, vec![(SERVICE.parse().unwrap(), Arc::new(route))]);
    scene.gateway.table.apply(&routes).unwrap();
}

/// Three instances, each with a target and a zone of its own name.
async fn three_instances() -> Vec<Instance> {
    let mut instances = Vec::new();
    for name in ["one", "two", "three"] {
        instances.push(Instance { zone: name.into(), ..on(name, release(name).await.address) });
    }
    instances
}

/// The instances that 60 users reach.
async fn reached(scene: &Scene) -> Vec<String> {
    let mut names = Vec::new();
    for user in 0..60 {
        names.push(scene.ask("/", &[("cookie", &format!("swell_user={user}"))]).await);
    }
    names
}

#[tokio::test]
async fn gateways_in_different_zones_agree_and_use_every_instance() {
    let instances = three_instances().await;
    let mut choices = Vec::new();
    for zone in ["one", "two"] {
        let scene =
            Scene::with(GatewayConfig { zone: zone.into(), ..config() }, &withdrawn()).await;
        apply(&scene, &withdrawn(), &instances);
        choices.push(reached(&scene).await);
    }

    assert_eq!(choices[0], choices[1]);
    assert_eq!(BTreeSet::from_iter(&choices[0]).len(), 3);
}

#[tokio::test]
async fn canary_and_drain_move_only_the_users_that_they_must() {
    let mut instances = three_instances().await;
    let scene = Scene::start(&withdrawn()).await;
    apply(&scene, &withdrawn(), &instances);
    let before = reached(&scene).await;

    apply(&scene, &trial(20, 50), &instances);
    let during = reached(&scene).await;
    assert!(during.iter().any(|name| name == "new"));
    assert!(before.iter().zip(&during).all(|(was, is)| was == is || is == "new"));

    instances[0].state = InstanceState::Draining;
    apply(&scene, &withdrawn(), &instances);
    let after = reached(&scene).await;
    assert!(before.iter().zip(&after).all(|(was, is)| (was == is) != (was == "one")));
}

#[tokio::test]
async fn client_stays_on_its_instance_with_or_without_the_cookie() {
    let instances = three_instances().await;
    let scene = Scene::start(&withdrawn()).await;
    for sticky in [None, Some(Sticky::None)] {
        apply(&scene, &Split { sticky, ..trial(50, 50) }, &instances);
        let first = scene.request("/", &[]).await;
        let cookie = first.headers()["set-cookie"].to_str().unwrap().to_owned();
        let name = text(first).await;

        for _ in 0..20 {
            assert_eq!(scene.ask("/", &[]).await, name);
            assert_eq!(scene.ask("/", &[("cookie", &cookie)]).await, name);
        }
    }
}

#[tokio::test]
async fn websocket_ends_when_its_user_moves_and_not_before() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let old = [on("one", listener.local_addr().unwrap())];
    let scene = Scene::start(&withdrawn()).await;
    apply(&scene, &withdrawn(), &old);

    let accepting = tokio::spawn(async move {
        tokio_tungstenite::accept_async(listener.accept().await.unwrap().0).await.unwrap()
    });
    let stream = TcpStream::connect(scene.gateway.address()).await.unwrap();
    let connecting = tokio_tungstenite::client_async(format!("ws://{HOST}/"), stream);
    let (mut socket, _) = within("the handshake", connecting).await.unwrap();
    let _instance_side = accepting.await.unwrap();

    apply(&scene, &trial(0, 50), &old);
    assert!(tokio::time::timeout(Duration::from_secs(5), socket.next()).await.is_err());

    apply(&scene, &complete(), &old);
    let end = within("the end of the tunnel", socket.next()).await;
    assert!(!matches!(end, Some(Ok(_))));
}
