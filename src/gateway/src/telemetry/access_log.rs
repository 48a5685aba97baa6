//! The access log: one line of JSON for each request. A dedicated thread writes it, so no request
//! waits for the disk.

use std::{
    fs::{self, File},
    io::{self, Write},
    net::{IpAddr, SocketAddr},
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    time::Instant,
};

use hyper::{Request, Response, header};
use serde::Serialize;

use swell_values::{ids::ReleaseId, service::ServiceKey};

/// Maximum number of queued lines. Further lines are dropped and counted.
const WAITING_MAX: usize = 16_384;

/// Maximum logged length of a client-controlled string, in bytes.
const TEXT_BYTES_MAX: usize = 1024;

/// The log line of one request. It omits the query string, which may hold secrets.
#[derive(Debug, Serialize)]
pub struct Line {
    time: String,
    pub request_id: String,
    pub client: IpAddr,
    method: String,
    host: String,
    path: String,
    status: u16,
    /// The length of the response body, if `Content-Length` gives it.
    bytes: Option<u64>,
    /// Milliseconds until the response headers were ready.
    ms: f64,
    pub service: Option<ServiceKey>,
    pub release: Option<ReleaseId>,
    pub instance: Option<SocketAddr>,
    user_agent: String,
    #[serde(skip)]
    began: Instant,
}

impl Line {
    /// Starts the line for a request that has just arrived.
    pub fn begin<B>(request: &Request<B>, client: IpAddr) -> Self {
        let cut = |text: &str| text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned();
        let field = |name| {
            request.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
        };
        Self {
            time: format!("{:.3}", jiff::Timestamp::now()),
            request_id: String::new(),
            client,
            method: cut(request.method().as_str()),
            host: cut(request
                .uri()
                .authority()
                .map_or_else(|| field(header::HOST), |authority| authority.as_str())),
            path: cut(request.uri().path()),
            status: 0,
            bytes: None,
            ms: 0.0,
            service: None,
            release: None,
            instance: None,
            user_agent: cut(field(header::USER_AGENT)),
            began: Instant::now(),
        }
    }
}

/// A handle to the access log. The writer thread exits when all clones are dropped.
#[derive(Debug, Clone)]
pub struct AccessLog {
    lines: SyncSender<Line>,
    dropped: Arc<AtomicU64>,
}

impl AccessLog {
    /// Appends to the file at `path`, or writes to standard output if `path` is `-`.
    pub fn open(path: PathBuf) -> io::Result<Self> {
        let file = if path == Path::new("-") { None } else { Some(append(&path)?) };
        let (lines, waiting) = sync_channel(WAITING_MAX);
        let dropped = Arc::<AtomicU64>::default();
        let counted = Arc::clone(&dropped);
        std::thread::Builder::new()
            .name("access-log".to_owned())
            .spawn(move || write(&waiting, &path, file, &counted))?;
        Ok(Self { lines, dropped })
    }

    /// Completes `line` from the response, and queues it for the writer.
    pub fn add<B>(&self, line: Line, answer: &Response<B>) {
        let bytes = answer
            .headers()
            .get(header::CONTENT_LENGTH)
            .and_then(|length| length.to_str().ok()?.parse().ok());
        let ms = line.began.elapsed().as_micros() as f64 / 1000.0;
        if self
            .lines
            .try_send(Line { status: answer.status().as_u16(), bytes, ms, ..line })
            .is_err()
        {
            self.dropped.fetch_add(1, Relaxed);
        }
    }

    /// Lines that were lost because the disk was too slow or full.
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Relaxed)
    }
}

fn append(path: &Path) -> io::Result<File> {
    File::options().create(true).append(true).mode(0o640).open(path)
}

fn write(waiting: &Receiver<Line>, path: &Path, mut file: Option<File>, dropped: &AtomicU64) {
    for first in waiting {
        let lines: Vec<String> = [first]
            .into_iter()
            .chain(waiting.try_iter().take(1000))
            .flat_map(|line| serde_json::to_string(&line))
            .collect();
        let text = lines.join("\n") + "\n";
        let inode = |found: io::Result<fs::Metadata>| found.ok().map(|found| found.ino());
        let written = match &mut file {
            // Reopen the file if it was moved or deleted, for example by logrotate.
            Some(file) if inode(file.metadata()) != inode(fs::metadata(path)) => append(path)
                .and_then(|new| {
                    *file = new;
                    file.write_all(text.as_bytes())
                }),
            Some(file) => file.write_all(text.as_bytes()),
            None => io::stdout().write_all(text.as_bytes()),
        };
        if written.is_err() {
            dropped.fetch_add(lines.len() as u64, Relaxed);
        }
    }
}
