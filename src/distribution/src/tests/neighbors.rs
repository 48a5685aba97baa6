//! The exchange between neighbors, and the peer port under attack.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::join_all;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpSocket, TcpStream},
};
use tokio_rustls::TlsConnector;

use super::support::{Content, Node, PIECE, Reply, Source, damage, free_address};
use swell_values::units::ByteSize;
use swell_wire::distribution::{FetchRole, Peer};

/// A node that has all of `content`, and lists `neighbors`.
async fn holder(
    content: &Content,
    server: &Source,
    neighbors: &[&Peer],
    upload_rate: usize,
) -> Node {
    let node = Node::start_with(0, &[server], |options| {
        options.upload_rate = ByteSize(upload_rate as u64)
    })
    .await;
    node.distributor.set_plan(content.plan(FetchRole::Direct, neighbors, &[]));
    node.report().await;
    node
}

fn piece_path(content: &Content, piece: u32) -> String {
    format!("/swarm/{}/pieces/{piece}", content.manifest.digest)
}

#[tokio::test]
async fn pieces_travel_along_a_chain_and_the_servers_send_one_copy() {
    let content = Content::new(4);
    let server = Source::honest(&[&content]);
    let servers = [&server];
    let nodes = join_all((0..4).map(|target| Node::start(target, &servers))).await;
    for (place, node) in nodes.iter().enumerate() {
        let beside: Vec<&Peer> = [place.wrapping_sub(1), place + 1]
            .iter()
            .filter_map(|at| Some(&nodes.get(*at)?.peer))
            .collect();
        node.distributor.set_plan(content.plan(
            if place == 0 { FetchRole::Seed } else { FetchRole::Member },
            &beside,
            &[],
        ));
    }

    assert_eq!(nodes[3].report().await.bytes.peers, content.manifest.size);
    nodes[3].obtain(&content).await.unwrap();
    assert_eq!(server.requests(), 4);
}

#[tokio::test]
async fn neighbor_that_sends_wrong_bytes_is_dropped_and_named() {
    let content = Content::new(6);
    let server = Source::honest(&[&content]);
    let (liar, listed) = Source::peer(7, &content, Reply::Wrong);
    let node = Node::start(0, &[&server]).await;
    node.distributor.set_plan(content.plan(FetchRole::Member, &[&listed], &[]));
    node.obtain(&content).await.unwrap();
    let report = node.report().await;
    assert_eq!(report.dropped, vec![7]);
    assert_eq!(report.bytes.peers, 0);
    assert_eq!(liar.requests(), 1);
}

#[tokio::test]
async fn silent_and_unreachable_neighbors_delay_neither_a_first_wave_nor_a_seed() {
    let content = Content::new(4);
    let server = Source::honest(&[&content]);
    let (_silent, listed) = Source::peer(7, &content, Reply::Silent);
    let blocked = Peer { target: 8, address: free_address(), ..listed.clone() };
    for role in [FetchRole::Direct, FetchRole::Seed] {
        let node = Node::start(0, &[&server]).await;
        node.distributor.set_plan(content.plan(role, &[&listed, &blocked], &[]));
        // A request to the silent neighbor ends only after a minute.
        tokio::time::timeout(Duration::from_secs(40), node.obtain(&content))
            .await
            .unwrap()
            .unwrap();
        assert!(node.report().await.unreachable.contains(&8));
    }
}

#[tokio::test]
async fn piece_that_was_damaged_on_the_disk_is_not_passed_on() {
    let content = Content::new(2);
    let server = Source::honest(&[&content]);
    let neighbor = Node::start(1, &[&server]).await;
    let node = holder(&content, &server, &[&neighbor.peer], 1 << 30).await;
    damage(&node.file("archives", &content));
    assert_eq!(neighbor.ask(&node.peer, &piece_path(&content, 0)).await.unwrap().0, 404);
    node.report().await;
    assert!(
        neighbor.ask(&node.peer, &piece_path(&content, 0)).await.unwrap()
            == (200, content.bytes.slice(..PIECE))
    );
}

#[tokio::test]
async fn only_listed_keys_get_pieces_and_only_of_the_listed_artifact() {
    let content = Content::new(2);
    let other = Content::new(1);
    let server = Source::honest(&[&content, &other]);
    let neighbor = Node::start(1, &[&server]).await;
    let stranger = Node::start(2, &[&server]).await;
    let node = holder(&content, &server, &[&neighbor.peer], 1 << 30).await;
    let _unpacking = node.distributor.obtain(other.artifact()).await.unwrap();
    let path = piece_path(&content, 0);
    assert_eq!(neighbor.ask(&node.peer, &path).await.unwrap().0, 200);
    assert_eq!(neighbor.ask(&node.peer, &piece_path(&other, 0)).await.unwrap().0, 403);
    for path in [
        path.clone(),
        path.replace("pieces/0", "manifest"),
        path.replace("/0", ""),
        path.replace("swarm", "cache"),
    ] {
        assert_eq!(stranger.ask(&node.peer, &path).await.unwrap().0, 403, "{path}");
    }
    let keyless = reqwest::Client::builder()
        .no_proxy()
        .tls_danger_accept_invalid_certs(true)
        .build()
        .unwrap();
    assert!(keyless.get(format!("https://{}{path}", node.peer.address)).send().await.is_err());
    let impostor = Peer { address: stranger.peer.address, ..node.peer.clone() };
    assert!(neighbor.ask(&impostor, &path).await.unwrap_err().is_connect());

    node.distributor.set_plan(content.plan(FetchRole::Direct, &[], &[]));
    assert_eq!(neighbor.ask(&node.peer, &path).await.unwrap().0, 403);
}

#[tokio::test]
async fn uploads_to_all_neighbors_together_keep_to_the_cap() {
    let content = Content::new(2);
    let server = Source::honest(&[&content]);
    let neighbors = [Node::start(1, &[&server]).await, Node::start(2, &[&server]).await];
    let node = holder(&content, &server, &[&neighbors[0].peer, &neighbors[1].peer], PIECE).await;
    let began = Instant::now();
    let path = piece_path(&content, 0);
    let answers = join_all(neighbors.iter().map(|neighbor| neighbor.ask(&node.peer, &path))).await;
    assert!(answers.into_iter().all(|answer| answer.unwrap().1.len() == PIECE));
    assert!(
        began.elapsed() > Duration::from_millis(1900),
        "two pieces went in {:?}",
        began.elapsed()
    );
}

#[tokio::test]
async fn malformed_slow_and_flooding_peers_leave_space_for_an_honest_one() {
    let content = Content::new(4);
    let server = Source::honest(&[&content]);
    let honest = Node::start(1, &[&server]).await;
    let hostile = Node::start(2, &[&server]).await;
    let node = holder(&content, &server, &[&honest.peer, &hostile.peer], 1 << 30).await;
    let address = node.peer.address;
    let tls = TlsConnector::from(Arc::new(hostile.key.client_config(node.peer.key)));
    let connect = async |from: u8| {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(4096).unwrap();
        socket.bind(([127, 0, 0, from], 0).into()).unwrap();
        socket.connect(address).await.unwrap()
    };
    let send = async |stream: TcpStream, text: String| {
        let mut stream = tls.connect(address.ip().into(), stream).await.unwrap();
        stream.write_all(text.as_bytes()).await.ok();
        stream
    };
    let long = format!("GET /{} HTTP/1.1\r\n\r\n", "x".repeat(1 << 20));
    for malformed in [
        "\0\0\0\r\n\r\n".to_owned(),
        long,
        format!("PUT {} HTTP/1.1\r\n\r\n", piece_path(&content, 0)),
    ] {
        let mut answer = Vec::new();
        send(connect(2).await, malformed).await.read_to_end(&mut answer).await.ok();
        assert!(answer.len() < 1000 && !answer.starts_with(b"HTTP/1.1 2"));
    }
    assert_eq!(hostile.ask(&node.peer, &piece_path(&content, u32::MAX)).await.unwrap().0, 404);
    let mut unread = Vec::new();
    for _ in 0..20 {
        unread.push(
            send(connect(3).await, format!("GET {} HTTP/1.1\r\n\r\n", piece_path(&content, 0)))
                .await,
        );
    }
    let mut silent = join_all((0..100).map(|_| connect(4))).await;
    let closed = silent
        .iter_mut()
        .map(|stream| tokio::time::timeout(Duration::from_secs(3), stream.read_u8()));
    assert!(
        join_all(closed).await.iter().filter(|read| read.is_ok()).count() >= 36,
        "one address may keep 64 connections"
    );

    honest.distributor.set_plan(content.plan(FetchRole::Member, &[&node.peer], &[]));
    assert_eq!(honest.report().await.bytes.peers, content.manifest.size);
}
