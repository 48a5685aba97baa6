//! Tests TLS handshakes that never complete.

use std::{sync::Arc, time::Duration};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

use super::{SOON, Server};
use crate::{ApiTls, Options};
use swell_security::{ServerIdentity, tls::pinned_client_config};

#[tokio::test(flavor = "multi_thread")]
async fn handshake_that_stalls_or_is_malformed_ends_only_its_connection() {
    let data = tempfile::tempdir().unwrap();
    let identity = ServerIdentity::found(data.path(), 1).unwrap().identity;
    let mut config = pinned_client_config(identity.authority());
    let tls = Some(Arc::new(ApiTls::new(identity, None)));
    let server =
        Server::with(Options { tls, head_timeout: Duration::from_secs(2), ..Options::default() })
            .await;
    let address = server.base.trim_start_matches("http://");
    let mut hello = Vec::new();
    let client =
        rustls::ClientConnection::new(Arc::new(config.clone()), "localhost".try_into().unwrap());
    client.unwrap().write_tls(&mut hello).unwrap();

    let mut streams = Vec::new();
    for bytes in [&hello[..1], &hello[..hello.len() / 2], &hello[..], &[0x16; 4096][..]] {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(bytes).await.unwrap();
        streams.push(stream);
    }
    config.alpn_protocols = vec![b"h2".to_vec()];
    let client =
        reqwest::Client::builder().no_proxy().tls_backend_preconfigured(config).build().unwrap();
    let answer = client.get(format!("https://{address}/livez")).send().await.unwrap();
    assert_eq!((answer.status().as_u16(), answer.version()), (200, hyper::Version::HTTP_2));
    for mut stream in streams {
        assert!(
            timeout(SOON, stream.read_to_end(&mut Vec::new())).await.is_ok(),
            "the server keeps the connection"
        );
    }
}
