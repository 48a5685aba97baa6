//! The cluster that `setup.sh` fills, and the ways to call it: HTTP, both kinds of stream, and git.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use futures::StreamExt as _;
use reqwest::{Method, RequestBuilder, Response};
use tokio::time::{Instant, timeout};
use tokio_tungstenite::tungstenite::{self, client::IntoClientRequest as _};

use crate::harness::{Dev, SWELL, git, text};

/// Part of the name of everything that the team owns.
pub const NAME: &str = "hush";
/// Appears in the team's commits, logs, settings and events.
pub const MARKER: &str = "MARKER";
/// What the team's services and tasks print.
pub const OUTPUT_MARKER: &str = "MARKER-OUTPUT";
/// The last words of each stream that are worth waiting for.
pub const END: &str = "that-is-all";

/// Ends a stream whose reader may not even see [`END`].
const SILENCE_MAX: Duration = Duration::from_secs(3);
const POLL_EVERY: Duration = Duration::from_millis(50);
/// No record has this revision, so a command is authorized and then changes nothing.
const NO_REVISION: &str = "\"999999999\"";

pub struct Answer {
    pub status: u16,
    pub text: String,
}

pub struct Site {
    api: SocketAddr,
    folder: PathBuf,
    http: reqwest::Client,
    /// What `setup.sh` printed as `NAME=VALUE`.
    values: BTreeMap<String, String>,
}

pub fn file(name: &str) -> PathBuf {
    Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap()).join("tests/system/access").join(name)
}

/// Runs a script as an administrator, and returns what it printed.
pub fn run_script(dev: &Dev, name: &str) -> String {
    let mut command = Command::new("bash");
    command.arg(file(name)).current_dir(dev.folder.path()).env_clear().env("PROGRAM", SWELL);
    for (variable, value) in dev.command().get_envs() {
        command.env(variable, value.unwrap());
    }

    let output = command.output().unwrap();
    assert!(output.status.success(), "{name} failed: {}", text(&output.stderr));
    text(&output.stdout)
}

/// Reads a stream until it has brought `end`, has ended, or has been silent for `silence`.
pub async fn read_until(response: &mut Response, end: &str, silence: Duration) -> String {
    let mut read = String::new();
    let deadline = std::time::Instant::now() + super::SOON;
    while !read.contains(end) && std::time::Instant::now() < deadline {
        let Ok(Ok(Some(chunk))) = timeout(silence, response.chunk()).await else { break };
        read += &text(&chunk);
    }
    read
}

impl Site {
    pub fn set_up(dev: &Dev) -> Self {
        let printed = run_script(dev, "setup.sh");
        let pairs = printed.lines().filter_map(|line| line.split_once('='));
        let values = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();

        let http = reqwest::Client::builder()
            .redirect(reqwest::redirect::Policy::none())
            .pool_max_idle_per_host(0)
            .build()
            .unwrap();
        Self { api: dev.api, folder: dev.folder.path().to_owned(), http, values }
    }

    pub fn value(&self, name: &str) -> &str {
        &self.values[name]
    }

    /// Replaces each `<NAME>` with its value.
    pub fn fill(&self, request: &str) -> String {
        let mut filled = request.to_owned();
        for (name, value) in &self.values {
            filled = filled.replace(&format!("<{name}>"), value);
        }
        filled
    }

    /// Replaces the team's names and ids with some that do not exist.
    pub fn with_missing_names(&self, text: &str) -> String {
        let replace = |word: &str| {
            let name = word.trim_end_matches(|last: char| !last.is_ascii_alphanumeric());
            match self.values.get(&format!("missing-{name}")) {
                Some(missing) => word.replacen(name, missing, 1),
                None => word.to_owned(),
            }
        };
        text.split_inclusive(|one: char| !one.is_ascii_alphanumeric()).map(replace).collect()
    }

    pub fn request(&self, caller: &str, method: Method, path: &str) -> RequestBuilder {
        let request = self.http.request(method, format!("http://{}{path}", self.api));
        if caller == "anonymous" { request } else { request.bearer_auth(self.value(caller)) }
    }

    /// Sends `METHOD PATH [BODY]`, and polls until the server's limits admit it.
    pub async fn call(&self, caller: &str, request: &str) -> Answer {
        let deadline = Instant::now() + super::SOON;
        let mut tries = tokio::time::interval(POLL_EVERY);
        while tries.tick().await < deadline {
            let answer = self.send(caller, request).await;
            if answer.status != 429 && !(answer.status == 503 && answer.text.contains("busy")) {
                return answer;
            }
        }
        panic!("the server stays too busy for {request}");
    }

    async fn send(&self, caller: &str, request: &str) -> Answer {
        let (method, rest) = request.split_once(' ').unwrap();
        let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
        match method {
            "FOLLOW" => self.follow(caller, path).await,
            "WEBSOCKET" => self.websocket(caller, path).await,
            "CLONE" => self.git_clone(caller, path),
            "PUSH" => self.git_push(caller, path),
            _ => self.plain(caller, method.parse().unwrap(), path, body).await,
        }
    }

    async fn plain(&self, caller: &str, method: Method, path: &str, body: &str) -> Answer {
        let is_change = method != Method::GET;
        let mut request = self.request(caller, method, path).timeout(super::SOON);
        if is_change {
            let body = match body.strip_prefix('@') {
                Some(name) => std::fs::read(self.folder.join(name)).unwrap(),
                None => body.as_bytes().to_vec(),
            };
            request = request
                .header("if-match", NO_REVISION)
                .header("content-type", "application/json")
                .body(body);
        }

        let response = request.send().await.unwrap();
        Answer { status: response.status().as_u16(), text: text(&response.bytes().await.unwrap()) }
    }

    async fn follow(&self, caller: &str, path: &str) -> Answer {
        let request = self.request(caller, Method::GET, path).header("accept", "text/event-stream");
        let mut response = request.send().await.unwrap();
        let text = read_until(&mut response, END, silence_of(caller)).await;
        Answer { status: response.status().as_u16(), text }
    }

    async fn websocket(&self, caller: &str, path: &str) -> Answer {
        let mut request = format!("ws://{}{path}", self.api).into_client_request().unwrap();
        let credentials = self.request(caller, Method::GET, path).build().unwrap();
        request.headers_mut().extend(credentials.headers().clone());

        let stream = tokio::net::TcpStream::connect(self.api).await.unwrap();
        let mut socket = match tokio_tungstenite::client_async(request, stream).await {
            Ok((socket, _)) => socket,
            Err(tungstenite::Error::Http(refusal)) => {
                return Answer { status: refusal.status().as_u16(), text: String::new() };
            }
            Err(error) => panic!("{path}: {error}"),
        };

        let mut text = String::new();
        let read = async {
            while !text.contains(END) {
                let Some(Ok(frame)) = socket.next().await else { break };
                text += &frame.to_string();
            }
        };
        timeout(silence_of(caller), read).await.ok();
        Answer { status: 101, text }
    }

    fn git_clone(&self, caller: &str, path: &str) -> Answer {
        let clone = tempfile::tempdir_in(&self.folder).unwrap();
        let mut answer = run_git(clone.path(), &["clone", &self.git_url(caller, path), "."]);
        answer.text += &text(&git(clone.path(), &["log"]).stdout);
        answer
    }

    fn git_push(&self, caller: &str, path: &str) -> Answer {
        let tag = format!("main:refs/tags/{caller}");
        run_git(&self.folder.join(NAME), &["push", &self.git_url(caller, path), &tag])
    }

    fn git_url(&self, caller: &str, path: &str) -> String {
        format!("http://git:{}@{}{path}", self.value(caller), self.api)
    }
}

fn silence_of(caller: &str) -> Duration {
    if caller == "no-team" { SILENCE_MAX } else { super::SOON }
}

/// Runs git, and tells the server's status from its message.
fn run_git(folder: &Path, arguments: &[&str]) -> Answer {
    let output = git(folder, arguments);
    let text = text(&output.stderr);
    let refusals = [
        ("Authentication failed", 401),
        ("error: 403", 403),
        ("' not found", 404),
        ("error: 429", 429),
    ];
    let refusal = refusals.into_iter().find(|(words, _)| text.contains(words));

    let status =
        if output.status.success() { 200 } else { refusal.map_or(500, |(_, status)| status) };
    Answer { status, text }
}
