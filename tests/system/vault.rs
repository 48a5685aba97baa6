//! A stand-in for Vault that serves one path of a version 2 key-value store, and records every
//! request.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Mutex},
    time::Duration,
};

use serde_json::json;

const TOKEN: &str = "token-of-the-test";

#[derive(Default)]
pub struct Store {
    /// The values of the field `key` of `secret/data/shop`, starting at version 1.
    pub versions: Vec<String>,
    /// Method and path of each request.
    pub requests: Vec<String>,
    pub is_sealed: bool,
}

/// Listens until it is dropped.
pub struct Vault {
    pub store: Arc<Mutex<Store>>,
    address: SocketAddr,
    token_file: tempfile::NamedTempFile,
}

impl Vault {
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let store = Arc::new(Mutex::new(Store::default()));
        let address = listener.local_addr().unwrap();
        let weak = Arc::downgrade(&store);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let Some(store) = weak.upgrade() else { return };
                answer(stream, &store);
            }
        });
        let mut token_file = tempfile::NamedTempFile::new().unwrap();
        writeln!(token_file, "{TOKEN}").unwrap();
        Self { store, address, token_file }
    }

    /// The `[vault]` table for a server's configuration file.
    pub fn settings(&self) -> String {
        format!(
            "[vault]\naddress = \"http://{}\"\ntoken_file = {:?}\n",
            self.address,
            self.token_file.path()
        )
    }

    /// Counts the requests that contain `part`.
    pub fn count(&self, part: &str) -> usize {
        self.store.lock().unwrap().requests.iter().filter(|request| request.contains(part)).count()
    }
}

impl Drop for Vault {
    fn drop(&mut self) {
        self.store = Arc::default();
        TcpStream::connect(self.address).ok();
    }
}

fn answer(mut stream: TcpStream, store: &Mutex<Store>) {
    stream.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
    let head: Vec<String> = BufReader::new(&stream)
        .lines()
        .map_while(Result::ok)
        .take_while(|line| !line.is_empty())
        .collect();
    let Some(request) = head.first().and_then(|line| line.strip_suffix(" HTTP/1.1")) else {
        return;
    };
    let mut store = store.lock().unwrap();
    store.requests.push(request.to_owned());

    let (path, version) = request
        .split_once("?version=")
        .map_or((request, store.versions.len()), |(path, version)| {
            (path, version.parse().unwrap())
        });
    let (status, body) = match path {
        _ if store.is_sealed => (503, json!({ "errors": ["Vault is sealed"] })),
        _ if !head.contains(&format!("x-vault-token: {TOKEN}")) => {
            (403, json!({ "errors": ["permission denied"] }))
        }
        "POST /v1/auth/token/renew-self" => {
            (200, json!({ "auth": { "lease_duration": 6, "renewable": true } }))
        }
        "GET /v1/secret/data/shop" => (
            200,
            json!({ "data": { "data": { "key": store.versions[version - 1] }, "metadata": { "version": version } } }),
        ),
        _ => (404, json!({ "errors": [] })),
    };
    write!(stream, "HTTP/1.1 {status} Answer\r\nconnection: close\r\n\r\n{body}").ok();
}
