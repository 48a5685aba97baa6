//! etcd, started for a benchmark, and the one call of its API that is measured: `Put`.
//!
//! Source of the formats: etcd's `rpc.proto` (`PutRequest`: key is field 1, value field 2),
//! Protocol Buffers' encoding, and "gRPC over HTTP2" (a message is a byte for compression, four for
//! its length, and its bytes; the status comes in the trailers).

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::{BufMut as _, Bytes, BytesMut};
use http_body_util::{BodyExt as _, Full};
use hyper::{
    HeaderMap, Request, Uri,
    client::conn::http2::{SendRequest, handshake},
    header::{CONTENT_TYPE, TE},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::json;
use swell_loadgen::api::Api;
use tokio::{
    net::TcpStream,
    process::Command,
    task::JoinHandle,
    time::{sleep, timeout},
};

use crate::process::{Process, free_address};

/// The timeout for a whole call.
const ANSWER_WITHIN: Duration = Duration::from_secs(60);

/// The members of one etcd cluster.
#[derive(Debug)]
pub struct Etcd {
    program: PathBuf,
    folder: PathBuf,
    /// The client address and the peer address of each member.
    addresses: Vec<(SocketAddr, SocketAddr)>,
    pub processes: Vec<Process>,
}

impl Etcd {
    /// Starts `count` members with their data in `folder`. They use our timeouts and otherwise
    /// their defaults, so they sync every write.
    pub async fn start(program: &Path, folder: &Path, count: usize) -> Result<Self> {
        let addresses =
            (0..count).map(|_| Ok((free_address()?, free_address()?))).collect::<Result<_>>()?;
        let mut etcd = Self {
            program: program.to_owned(),
            folder: folder.to_owned(),
            addresses,
            processes: Vec::new(),
        };
        etcd.processes = (0..count).map(|place| etcd.spawn(place)).collect::<Result<_>>()?;
        for (process, (address, _)) in etcd.processes.iter_mut().zip(&etcd.addresses) {
            process.listens(*address).await?;
        }
        Ok(etcd)
    }

    fn spawn(&self, place: usize) -> Result<Process> {
        let [client, peer] = <[SocketAddr; 2]>::from(self.addresses[place])
            .map(|address| format!("http://{address}"));
        let all: Vec<_> = self
            .addresses
            .iter()
            .enumerate()
            .map(|(place, (_, peer))| format!("etcd-{place}=http://{peer}"))
            .collect();

        let name = format!("etcd-{place}");
        let ours = swell_raft::Options::new("", 1);
        let mut command = Command::new(&self.program);
        command.env_clear().args(["--name", &name, "--data-dir"]).arg(self.folder.join(&name));
        command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
        command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
        command.args([
            "--initial-cluster",
            &all.join(","),
            "--log-level",
            "error",
            "--logger",
            "zap",
            "--pre-vote",
        ]);

        command.arg(format!("--heartbeat-interval={}", ours.heartbeat.as_millis()));
        command.arg(format!("--election-timeout={}", ours.election_timeout_min.as_millis()));
        Process::start("etcd", command, &self.folder.join(format!("{name}.log")))
    }

    /// The JSON API of a member.
    pub fn api(&self, place: usize) -> Api {
        Api { server: self.addresses[place].0, token: String::new() }
    }

    /// Waits for a leader, and returns its index.
    pub async fn leader(&self) -> Result<usize> {
        let found = async {
            let mut place = 0;
            loop {
                let status = self.api(place).post("/v3/maintenance/status", &json!({})).await;
                if status.is_ok_and(|status| status["leader"] == status["header"]["member_id"]) {
                    return place;
                }
                place = (place + 1) % self.addresses.len();
                sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(ANSWER_WITHIN, found).await.context("etcd has no leader")
    }

    /// Kills a member and starts it again.
    pub async fn restart(&mut self, place: usize) -> Result<()> {
        self.processes.remove(place).kill().await?;
        self.processes.insert(place, self.spawn(place)?);
        self.processes[place].listens(self.addresses[place].0).await
    }

    /// Ends all members.
    pub async fn stop(self) -> Result<()> {
        for process in self.processes {
            process.kill().await?;
        }
        Ok(())
    }
}

/// A connection to etcd.
#[derive(Debug)]
pub struct EtcdClient {
    sender: SendRequest<Full<Bytes>>,
    uri: Uri,
    driver: JoinHandle<()>,
}

impl Drop for EtcdClient {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl EtcdClient {
    /// Opens an HTTP/2 connection to the member at `address`.
    pub async fn connect(address: SocketAddr) -> Result<Self> {
        let stream = TcpStream::connect(address).await.context("failed to connect to etcd")?;
        stream.set_nodelay(true)?;
        let (sender, connection) = handshake(TokioExecutor::new(), TokioIo::new(stream))
            .await
            .context("failed to greet etcd")?;
        let driver = tokio::spawn(async move {
            if let Err(error) = connection.await {
                eprintln!("connection to etcd broke: {error}");
            }
        });
        Ok(Self { sender, uri: format!("http://{address}/etcdserverpb.KV/Put").parse()?, driver })
    }

    /// Sends a `message` made by [`put`], and returns once the write is on disk.
    pub async fn send(&mut self, message: Bytes) -> Result<()> {
        let request = Request::post(self.uri.clone())
            .header(CONTENT_TYPE, "application/grpc")
            .header(TE, "trailers")
            .body(Full::new(message))?;
        let answered = async {
            self.sender.ready().await?;
            let answer = self.sender.send_request(request).await?;
            let head = answer.headers().clone();
            let body = answer.into_body().collect().await?;
            Ok::<_, hyper::Error>((head, body.trailers().cloned()))
        };

        let (head, trailers) = timeout(ANSWER_WITHIN, answered)
            .await
            .context("etcd does not answer")?
            .context("a call broke")?;
        let status = |headers: &HeaderMap| headers.get("grpc-status").cloned();

        // A call that fails at once has its status in the headers instead of the trailers.
        let status = trailers
            .as_ref()
            .and_then(status)
            .or_else(|| status(&head))
            .context("an answer without gRPC status")?;
        ensure!(status == "0", "etcd refused a write with gRPC status {status:?}");
        Ok(())
    }
}

/// A `PutRequest` in its gRPC frame.
pub fn put(key: &[u8], value: &[u8]) -> Bytes {
    let mut message = BytesMut::new();
    for (field, bytes) in [(1u8, key), (2, value)] {
        // Wire type 2 is a length followed by that many bytes.
        message.put_u8((field << 3) | 2);
        varint(&mut message, bytes.len());
        message.put_slice(bytes);
    }
    let mut frame = BytesMut::new();
    frame.put_u8(0);
    frame.put_u32(message.len() as u32);
    frame.put_slice(&message);
    frame.freeze()
}

/// The body of a `PutRequest` over the JSON API, in which bytes are written as base64.
pub fn put_json(key: &[u8], value: &[u8]) -> String {
    let [key, value] = [key, value].map(|bytes| BASE64_STANDARD.encode(bytes));
    json!({ "key": key, "value": value }).to_string()
}

fn varint(out: &mut BytesMut, mut number: usize) {
    while number >= 0x80 {
        out.put_u8(number as u8 | 0x80);
        number >>= 7;
    }
    out.put_u8(number as u8);
}

#[cfg(test)]
mod tests {
    use super::put;

    #[test]
    fn put_is_encoded_as_protocol_buffers_in_a_grpc_frame() {
        let frame = put(b"k", &[7; 300]);
        assert_eq!(&frame[..11], [0, 0, 0, 1, 50, 0x0a, 1, b'k', 0x12, 0xac, 0x02]);
        assert_eq!(frame.len(), 5 + 3 + 3 + 300);
    }
}
