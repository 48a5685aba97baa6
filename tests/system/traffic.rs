//! Simulated users who keep requesting pages through the gateway, and count the failures.

use std::{
    collections::BTreeMap,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::Duration,
};

/// The answers and failures that the users have seen.
#[derive(Debug, Default, Clone)]
pub struct Met {
    /// The number of times that each page was served, keyed by its content.
    pub pages: BTreeMap<String, u64>,
    /// A description of each failed request.
    pub failures: Vec<String>,
}

impl Met {
    pub fn requests(&self) -> u64 {
        self.pages.values().sum::<u64>() + self.failures.len() as u64
    }
}

/// Sends requests until it is stopped.
pub struct Traffic {
    met: Arc<Mutex<Met>>,
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Traffic {
    /// Starts this many `users`. Each requests `/` of `host` from `gateway` every few milliseconds.
    pub fn start(gateway: SocketAddr, host: &str, users: usize) -> Self {
        Self::start_on_all(gateway, &[host.to_owned()], users)
    }

    /// Like `start`, but each user cycles through `hosts`.
    pub fn start_on_all(gateway: SocketAddr, hosts: &[String], users: usize) -> Self {
        Self::start_at(gateway, hosts, "/", users)
    }

    /// Like `start_on_all`, but the users request `path`.
    pub fn start_at(
        gateway: SocketAddr,
        hosts: &[String],
        path: &'static str,
        users: usize,
    ) -> Self {
        let met = Arc::new(Mutex::new(Met::default()));
        let stop = Arc::new(AtomicBool::new(false));
        let threads = (0..users).map(|user| {
            let met = Arc::clone(&met);
            let stop = Arc::clone(&stop);
            let hosts = hosts.to_owned();
            std::thread::spawn(move || {
                for host in hosts.iter().cycle().skip(user) {
                    if stop.load(Ordering::Relaxed) {
                        return;
                    }
                    let began = jiff::Timestamp::now();
                    let asked = ask(gateway, host, path);
                    let mut met = met.lock().unwrap();
                    match asked {
                        Ok((200, page)) => {
                            *met.pages
                                .entry(page.lines().next().unwrap_or_default().to_owned())
                                .or_default() += 1
                        }
                        Ok((status, page)) => {
                            met.failures.push(format!("{host} at {began}: {status} {page}"))
                        }
                        Err(error) => met.failures.push(format!("{host} at {began}: {error}")),
                    }
                    drop(met);
                    std::thread::sleep(Duration::from_millis(10));
                }
            })
        });
        Self { threads: threads.collect(), met, stop }
    }

    /// Starts one user, who calls `request` after each `pause`. Only failures are described.
    pub fn repeat<T, E: std::fmt::Debug>(
        pause: Duration,
        request: impl Fn() -> Result<T, E> + Send + 'static,
    ) -> Self {
        let mut traffic = Self { met: Arc::default(), stop: Arc::default(), threads: Vec::new() };
        let met = Arc::clone(&traffic.met);
        let stop = Arc::clone(&traffic.stop);
        traffic.threads.push(std::thread::spawn(move || {
            while !stop.load(Ordering::Relaxed) {
                let began = jiff::Timestamp::now();
                match request() {
                    Ok(_) => *met.lock().unwrap().pages.entry(String::new()).or_default() += 1,
                    Err(error) => met.lock().unwrap().failures.push(format!("{began}: {error:?}")),
                }
                std::thread::sleep(pause);
            }
        }));
        traffic
    }

    /// The results of all requests so far.
    pub fn so_far(&self) -> Met {
        self.met.lock().unwrap().clone()
    }

    pub fn stop(self) -> Met {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads {
            thread.join().unwrap();
        }
        Arc::try_unwrap(self.met).unwrap().into_inner().unwrap()
    }
}

/// Sends one request, and returns the status and the body.
pub fn ask(address: SocketAddr, host: &str, path: &str) -> std::io::Result<(u16, String)> {
    ask_with(address, host, path, "")
}

/// Like `ask`, with additional header `fields`. Each field must end with its line break.
pub fn ask_with(
    address: SocketAddr,
    host: &str,
    path: &str,
    fields: &str,
) -> std::io::Result<(u16, String)> {
    let head = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n{fields}");
    send(address, &head, Duration::from_secs(10))
}

/// Sends a request without a body. `head` is its first line and its fields.
pub fn send(address: SocketAddr, head: &str, timeout: Duration) -> std::io::Result<(u16, String)> {
    let mut stream = TcpStream::connect_timeout(&address, Duration::from_secs(5))?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    stream.write_all(format!("{head}Connection: close\r\n\r\n").as_bytes())?;

    let mut reader = BufReader::new(stream);
    let mut line = String::new();
    reader.read_line(&mut line)?;
    let status = line.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0);
    let mut length = None;
    loop {
        let mut field = String::new();
        if reader.read_line(&mut field)? == 0 || field == "\r\n" {
            break;
        }
        length = length.or(field
            .to_ascii_lowercase()
            .strip_prefix("content-length:")
            .and_then(|text| text.trim().parse().ok()));
    }

    let mut body = Vec::new();
    reader.read_to_end(&mut body)?;
    if status == 0 {
        return Err(std::io::Error::other(format!("no answer: `{}`", line.trim())));
    }
    if length.is_some_and(|length: usize| length != body.len()) {
        return Err(std::io::Error::other(format!(
            "the answer broke off after {} bytes",
            body.len()
        )));
    }
    Ok((status, String::from_utf8_lossy(&body).into_owned()))
}
