//! Hostile clients on bare connections. Knows nothing of what is measured meanwhile.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use anyhow::Result;
use bytes::Bytes;
use tokio::{
    io::{self, AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    task::JoinSet,
    time::sleep,
};

/// A client begins anew so long after its connection ended.
const AGAIN_AFTER: Duration = Duration::from_secs(1);

/// Clients that all send the same.
#[derive(Clone)]
pub struct Load {
    pub clients: u32,
    /// The head of the request, and the beginning of its body.
    pub start: Bytes,
    /// Sent after that without end, with a pause each time.
    pub repeated: Option<(Bytes, Duration)>,
}

/// How often each status was answered.
type Statuses = Mutex<BTreeMap<String, u64>>;

/// A load at work, until it is dropped.
pub struct Running {
    _clients: JoinSet<()>,
    statuses: Arc<Statuses>,
}

impl Load {
    /// Starts the clients, spread over a second.
    pub fn start(&self, server: SocketAddr) -> Running {
        let (mut clients, statuses) = (JoinSet::new(), Arc::<Statuses>::default());
        for number in 0..self.clients {
            let (load, statuses) = (self.clone(), Arc::clone(&statuses));
            clients.spawn(async move {
                sleep(AGAIN_AFTER * number / load.clients).await;
                loop {
                    // The server is expected to cut such connections.
                    load.request(server, &statuses).await.ok();
                    sleep(AGAIN_AFTER).await;
                }
            });
        }
        Running { _clients: clients, statuses }
    }

    async fn request(&self, server: SocketAddr, statuses: &Statuses) -> io::Result<u64> {
        let (mut reader, mut writer) = TcpStream::connect(server).await?.into_split();
        let send = async {
            let mut sent = writer.write_all(&self.start).await;
            while let (Ok(()), Some((bytes, pause))) = (&sent, &self.repeated) {
                sent = writer.write_all(bytes).await;
                sleep(*pause).await;
            }
            std::future::pending().await
        };
        let receive = async {
            let mut line = *b"HTTP/1.1 200";
            reader.read_exact(&mut line).await?;
            let status = String::from_utf8_lossy(&line[9..]).into_owned();
            *statuses.lock().unwrap_or_else(PoisonError::into_inner).entry(status).or_default() += 1;
            io::copy(&mut reader, &mut io::sink()).await
        };
        tokio::select! { never = send => never, received = receive => received }
    }
}

impl Running {
    /// Ends the clients, and says how they were answered.
    pub fn stop(self) -> String {
        let statuses = self.statuses.lock().unwrap_or_else(PoisonError::into_inner);
        let counts: Vec<String> = statuses.iter().map(|(status, count)| format!("{count} × {status}")).collect();
        if counts.is_empty() { "the load got no answer".to_owned() } else { format!("the load got {}", counts.join(", ")) }
    }
}

/// An archive of some 700 kB with 20 GiB of zeros in one file.
pub fn bomb() -> Result<Vec<u8>> {
    const FRAME_BYTES: usize = 16 << 20;
    const FRAMES: usize = 1280;
    let mut header = tar::Header::new_gnu();
    header.set_path("zeros")?;
    header.set_mode(0o644);
    header.set_size((FRAMES * FRAME_BYTES) as u64);
    header.set_cksum();
    let frame = |bytes: &[u8]| zstd::encode_all(bytes, 1);
    Ok([frame(header.as_bytes())?, frame(&vec![0; FRAME_BYTES])?.repeat(FRAMES), frame(&[0; 1024])?].concat())
}
