//! Simulates the network between servers. A proxy in front of each peer port holds back the bytes
//! from one server to another while a test has cut that link. When the link heals, the bytes arrive
//! late, as they would with TCP.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::SocketAddr,
    sync::{Arc, Mutex},
};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{
        TcpListener, TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    sync::watch,
};

/// The links between all servers, which are identified by their numbers in the test.
pub struct Links {
    cables: Arc<Cables>,
    runtime: tokio::runtime::Runtime,
}

#[derive(Default)]
struct Cables {
    /// The cut links, each as the server that connects and the server that it cannot reach.
    cut: watch::Sender<BTreeSet<(u64, u64)>>,
    /// The process id of each server.
    processes: Mutex<BTreeMap<u64, u32>>,
}

impl Links {
    pub fn new() -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        Self { cables: Arc::default(), runtime }
    }

    /// Forwards connections from `front` to the peer port of `server` at `back`.
    pub fn connect(&self, server: u64, front: SocketAddr, back: SocketAddr) {
        let listener = self.runtime.block_on(TcpListener::bind(front)).unwrap();
        let cables = Arc::clone(&self.cables);
        self.runtime.spawn(async move {
            loop {
                let (socket, _) = listener.accept().await.unwrap();
                tokio::spawn(Arc::clone(&cables).carry(socket, server, back));
            }
        });
    }

    pub fn set_process(&self, server: u64, pid: u32) {
        self.cables.processes.lock().unwrap().insert(server, pid);
    }

    /// Silences the connections that `from` opens to `to`, as a firewall does. Connections that
    /// `to` opens still work.
    pub fn cut_one_way(&self, from: u64, to: u64) {
        self.cables.cut.send_if_modified(|cut| cut.insert((from, to)));
    }

    /// Separates two servers; both still reach the others.
    pub fn cut(&self, one: u64, other: u64) {
        self.cables.cut.send_modify(|cut| cut.extend([(one, other), (other, one)]));
    }

    /// Separates a server from all other servers; clients and the fleet still reach it.
    pub fn isolate(&self, server: u64) {
        for other in self.cables.processes.lock().unwrap().keys() {
            self.cut(server, *other);
        }
    }

    pub fn heal(&self) {
        self.heal_but(&[]);
    }

    /// Heals all links except for these one-way `cuts`.
    pub fn heal_but(&self, cuts: &[(u64, u64)]) {
        self.cables.cut.send_replace(cuts.iter().copied().collect());
    }
}

impl Cables {
    async fn carry(
        self: Arc<Self>,
        mut front: TcpStream,
        to: u64,
        back: SocketAddr,
    ) -> io::Result<()> {
        let mut back = TcpStream::connect(back).await?;
        let source = front.peer_addr()?.port();
        let destination = front.local_addr()?.port();
        let processes = self.processes.lock().unwrap().clone();
        let from = tokio::task::spawn_blocking(move || owner(source, destination, &processes))
            .await?
            .ok_or(io::ErrorKind::NotFound)?;
        front.set_nodelay(true)?;
        back.set_nodelay(true)?;

        let (front_read, front_write) = front.split();
        let (back_read, back_write) = back.split();
        tokio::try_join!(
            self.copy(from, to, front_read, back_write),
            self.copy(from, to, back_read, front_write)
        )
        .map(drop)
    }

    async fn copy(
        &self,
        from: u64,
        to: u64,
        mut source: ReadHalf<'_>,
        mut sink: WriteHalf<'_>,
    ) -> io::Result<()> {
        let mut buffer = vec![0; 64 << 10];
        let mut cut = self.cut.subscribe();
        loop {
            let read = source.read(&mut buffer).await;
            cut.wait_for(|cut| !cut.contains(&(from, to)))
                .await
                .map(drop)
                .map_err(io::Error::other)?;
            match read? {
                0 => return sink.shutdown().await,
                length => sink.write_all(&buffer[..length]).await?,
            }
        }
    }
}

/// The server that owns the socket between these two ports. All servers share one IP address, so
/// only the kernel can tell.
fn owner(source: u16, destination: u16, processes: &BTreeMap<u64, u32>) -> Option<u64> {
    let filter = format!("sport = :{source} and dport = :{destination}");
    let listed = std::process::Command::new("ss")
        .args(["-4tneH", "state", "established", &filter])
        .output()
        .unwrap();
    let listed = String::from_utf8(listed.stdout).ok()?;
    let socket = format!(
        "socket:[{}]",
        listed.split_whitespace().find_map(|word| word.strip_prefix("ino:"))?
    );

    let holds = |pid: u32| {
        let mut files =
            std::fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
        files.any(|file| {
            std::fs::read_link(file.path())
                .is_ok_and(|target| target.as_os_str() == socket.as_str())
        })
    };
    processes.iter().find(|(_, pid)| holds(**pid)).map(|(server, _)| *server)
}
