//! Tests of sessions against a fake server.

#![allow(clippy::unwrap_used)]

use bytes::Bytes;
use futures::{SinkExt as _, StreamExt as _};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
};
use tokio_tungstenite::tungstenite::Message;

use super::*;
use swell_values::units::Millis;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Said(String);

type Sayings = Session<Said, Said>;

/// A server that answers one request with `answer`.
async fn answering(answer: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut request = [0; 4096];
        assert!(stream.read(&mut request).await.unwrap() > 0);
        stream.write_all(answer.as_bytes()).await.unwrap();
    });
    server
}

async fn refused(answer: &'static str) -> SessionError {
    let server = answering(answer).await;
    Sayings::connect(&Client::GATEWAY, &server, &Credential::Token("swell_gateway_1".into()))
        .await
        .err()
        .unwrap()
}

#[tokio::test]
async fn wrong_token_is_reported_as_such_to_agents_and_gateways() {
    let error = refused("HTTP/1.1 401 Unauthorized\r\ncontent-length: 0\r\n\r\n").await;
    assert!(error.needs_change());
    assert!(
        error
            .to_string()
            .ends_with("give this gateway its own: `swell token create NAME --role gateway`"),
        "{error}"
    );

    let error = refused("HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n").await;
    assert!(
        error.needs_change()
            && error.to_string().contains("check that it is a server of the cluster"),
        "{error}"
    );
}

#[test]
fn token_is_sent_only_to_loopback() {
    let is_taken = |server: &str| Servers::local(vec![server.to_owned()], "swell_agent_1").is_ok();
    assert!(["127.0.0.1:7400", "[::1]:7400", "localhost:7400"].into_iter().all(is_taken));
    assert!(
        !["192.0.2.1:7400", "localhost.example:7400", "localhost:1@example:7400", ""]
            .into_iter()
            .any(is_taken)
    );
}

#[tokio::test]
async fn answer_of_one_server_is_reported_when_the_others_are_down() {
    let busy = answering(
        "HTTP/1.1 503 Service Unavailable\r\nretry-after: 7\r\ncontent-length: 0\r\n\r\n",
    )
    .await;
    let servers = Servers::local(
        vec!["127.0.0.1:1".to_owned(), busy, "127.0.0.1:2".to_owned()],
        "swell_agent_1",
    )
    .unwrap();
    assert!(matches!(
        servers.connect::<Said, Said>(&Client::AGENT).await,
        Err(SessionError::Busy { .. })
    ));
}

#[tokio::test]
async fn server_that_is_full_says_when_to_come_back() {
    let error =
        refused("HTTP/1.1 503 Service Unavailable\r\nretry-after: 7\r\ncontent-length: 0\r\n\r\n")
            .await;
    assert!(
        matches!(error, SessionError::Busy { retry_after, .. } if retry_after == Millis::from_secs(7)),
        "{error}"
    );
    let error = refused("HTTP/1.1 503 Service Unavailable\r\ncontent-length: 0\r\n\r\n").await;
    assert!(matches!(error, SessionError::Broken { .. }) && !error.needs_change(), "{error}");
}

#[tokio::test]
async fn messages_are_carried_both_ways_until_the_server_ends_the_session() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = listener.local_addr().unwrap().to_string();
    let echo = tokio::spawn(async move {
        let (stream, _) = listener.accept().await.unwrap();
        let mut socket = tokio_tungstenite::accept_async(stream).await.unwrap();
        socket.send(Message::Ping(Bytes::new())).await.unwrap();
        let message = socket.next().await.unwrap().unwrap();
        socket.send(message).await.unwrap();
        socket.send(Message::binary("no message")).await.unwrap();
        socket.close(None).await.unwrap();
    });

    let mut session =
        Sayings::connect(&Client::AGENT, &server, &Credential::Token("swell_agent_1".into()))
            .await
            .unwrap();
    let said = Said("hello".to_owned());
    assert!(session.send(&said).await.unwrap() > 5);

    let frame = session.receive().await.unwrap();
    assert_eq!(session.decode(&frame).unwrap(), said);
    assert_eq!(session.decode_blocking(frame).await.unwrap(), said);
    let frame = session.receive().await.unwrap();
    assert!(matches!(session.decode(&frame), Err(SessionError::Message { .. })));
    assert!(matches!(session.receive().await, Err(SessionError::Closed { .. })));
    echo.await.unwrap();
}
