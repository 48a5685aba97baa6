//! Tests the socket against another WebSocket implementation, and against invalid frames that no
//! such implementation sends.

use futures::{FutureExt as _, SinkExt as _, StreamExt as _};
use tokio::io::{AsyncWriteExt as _, DuplexStream, duplex};
use tokio_tungstenite::WebSocketStream;
use tungstenite::{Message, protocol::Role};

use super::*;

/// Both ends of a connection that buffers `capacity` bytes in each direction.
async fn connected(
    capacity: usize,
) -> (WebSocketStream<DuplexStream>, SessionSocket<DuplexStream>) {
    let (client, server) = duplex(capacity);
    (WebSocketStream::from_raw_socket(client, Role::Client, None).await, SessionSocket::new(server))
}

/// A socket that has received `bytes`, and its client, which sends nothing more.
async fn having_received(bytes: &[u8]) -> (DuplexStream, SessionSocket<DuplexStream>) {
    let (mut client, server) = duplex(bytes.len());
    client.write_all(bytes).await.unwrap();
    (client, SessionSocket::new(server))
}

/// Payloads with lengths around those at which the header grows or the mask repeats.
fn payloads() -> Vec<Vec<u8>> {
    let lengths = [0, 1, 2, 3, 4, 5, 125, 126, 127, READ_BYTES, 65_535, 65_536, 7];
    lengths.map(|length| (0..length).map(|place| (place % 251) as u8).collect()).into()
}

#[tokio::test]
async fn frames_arrive_whole_and_in_order_however_the_connection_cuts_them() {
    for capacity in [3, 1000, 1 << 20] {
        let (mut client, mut server) = connected(capacity).await;
        let sending = async {
            for payload in payloads() {
                client.feed(Message::binary(payload)).await.unwrap();
            }
            client.close(None).await.unwrap();
        };
        let ((), received) =
            tokio::join!(sending, server.by_ref().map(Result::unwrap).collect::<Vec<_>>());
        assert_eq!(received, payloads());

        let sending = async {
            for payload in payloads() {
                server.feed(Frame::Binary(payload)).await.unwrap();
            }
            server.close().await.unwrap();
        };
        let ((), received) =
            tokio::join!(sending, client.by_ref().take(payloads().len() + 1).collect::<Vec<_>>());
        let (last, received) = received.split_last().unwrap();
        assert!(
            received
                .iter()
                .map(|frame| frame.as_ref().unwrap().clone())
                .eq(payloads().into_iter().map(Message::binary))
        );
        assert!(last.as_ref().unwrap().is_close());
    }
}

#[tokio::test]
async fn socket_at_rest_keeps_no_buffer_after_the_largest_frames() {
    let (mut client, mut server) = connected(READ_BYTES).await;
    let (sent, received) =
        tokio::join!(client.send(Message::binary(vec![7; FRAME_BYTES_MAX])), server.next());
    sent.unwrap();
    let payload = received.unwrap().unwrap();
    assert!(payload.is_unique(), "the socket shares its buffer");
    let (sent, received) =
        tokio::join!(server.send(Frame::Binary(payload.to_vec())), client.next());
    sent.unwrap();
    assert_eq!(received.unwrap().unwrap().len(), FRAME_BYTES_MAX);
    assert!(server.next().now_or_never().is_none());
    assert_eq!((server.received.capacity(), server.unsent.get_ref().capacity()), (0, 0));
}

#[tokio::test]
async fn beginning_of_the_next_frame_does_not_keep_the_buffer_of_a_large_one() {
    let (_client, mut server) =
        having_received(&[&[0x82, 0xfe, 0xff, 0xff][..], &[0; 4 + 0xffff], &[0x82]].concat()).await;
    assert!(server.next().await.unwrap().unwrap().is_unique(), "the socket shares its buffer");
    assert_eq!((&server.received[..], server.received.capacity()), (&[0x82][..], 1));
}

#[tokio::test]
async fn frame_whose_sending_was_given_up_leaves_whole_before_the_close_and_none_after_it() {
    let (client, mut server) = connected(10).await;
    assert!(server.send(Frame::Binary(vec![1; 100])).now_or_never().is_none());
    let (closed, received) =
        tokio::join!(server.close(), client.take(2).map(Result::unwrap).collect::<Vec<_>>());
    closed.unwrap();
    assert!(received[0] == Message::binary(vec![1; 100]) && received[1].is_close(), "{received:?}");
    assert!(server.feed(Frame::Binary(vec![2])).await.is_err());
}

#[tokio::test]
async fn announced_length_takes_no_memory_and_is_refused_beyond_the_limit() {
    let header =
        |length: usize| [&[0x82, 0xff][..], &(length as u64).to_be_bytes(), &[0; 4]].concat();
    let (_client, mut server) = having_received(&header(FRAME_BYTES_MAX)).await;
    assert!(server.next().now_or_never().is_none());
    assert!(server.received.capacity() < 100);

    for length in [FRAME_BYTES_MAX + 1, usize::MAX] {
        let (_client, mut server) = having_received(&header(length)).await;
        assert!(matches!(server.next().now_or_never(), Some(Some(Err(ReceiveError::TooLarge(_))))));
    }

    let (_client, mut server) = having_received(&[0x89, 0xfe, 0, 126, 0, 0, 0, 0]).await;
    assert!(
        matches!(server.next().now_or_never(), Some(Some(Err(ReceiveError::TooLarge(126))))),
        "a long ping"
    );
}

#[tokio::test]
async fn frame_that_is_not_binary_masked_and_whole_is_refused() {
    let (_client, mut server) = having_received(&[0x82, 0x80, 0, 0, 0, 0]).await;
    assert!(server.next().await.unwrap().unwrap().is_empty());
    let cases = [
        ("unmasked", [0x82, 0x00]),
        ("text", [0x81, 0x80]),
        ("first fragment", [0x02, 0x80]),
        ("last fragment", [0x80, 0x80]),
        ("compressed", [0xc2, 0x80]),
        ("reserved opcode", [0x8b, 0x80]),
    ];

    for (case, header) in cases {
        let (_client, mut server) = having_received(&[&header[..], &[0; 4]].concat()).await;
        assert!(
            matches!(server.next().now_or_never(), Some(Some(Err(ReceiveError::Malformed)))),
            "{case}"
        );
    }
}

#[tokio::test]
async fn last_ping_is_answered_with_the_next_frame() {
    let (mut client, mut server) = connected(1024).await;
    for frame in [
        Message::Ping("1".into()),
        Message::Pong("2".into()),
        Message::Ping("3".into()),
        Message::binary("4"),
    ] {
        client.send(frame).await.unwrap();
    }
    assert_eq!(server.next().await.unwrap().unwrap(), "4");
    server.send(Frame::Text("5".into())).await.unwrap();
    let received: Vec<Message> = client.take(2).map(Result::unwrap).collect().await;
    assert_eq!(received, [Message::Pong("3".into()), Message::text("5")]);
}

#[tokio::test]
async fn client_that_does_not_read_holds_up_the_sink_instead_of_filling_it() {
    let (_client, mut server) = connected(1024).await;
    let taken = (0..100)
        .take_while(|_| server.feed(Frame::Binary(vec![0; 1000])).now_or_never().is_some())
        .count();
    assert_eq!(taken, WRITE_BYTES.div_ceil(1000));
}

#[tokio::test]
async fn socket_whose_client_is_gone_ends_and_fails_again_and_again() {
    let (client, mut server) = having_received(&[0x82, 0x85, 0, 0, 0, 0, 1]).await;
    drop(client);
    assert!(server.next().await.is_none(), "half a frame is no message");
    assert!(server.send(Frame::Binary(vec![1])).await.is_err());
    assert!(server.send(Frame::Binary(vec![2])).await.is_err());
    assert!(server.close().await.is_err());
}
