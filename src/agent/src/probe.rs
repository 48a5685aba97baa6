//! Asks an instance once whether it works: over HTTP, over TCP, or by a command. Must not know how
//! often, nor what follows.

use std::{
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use http_body_util::{BodyExt, Empty};
use hyper::{Request, client::conn::http1, header};
use hyper_util::rt::TokioIo;
use nix::{
    sys::signal::{Signal, killpg},
    unistd::Pid,
};
use reqwest::Url;
use tokio::{
    io::AsyncReadExt,
    net::TcpStream,
    process::{Child, Command},
    time::timeout,
};

use super::{journal::Instance, launch::Launch};
use swell_model::{pipeline_file::Probe, routing::table::ServiceKey};
use swell_sandbox::runtime::ShimRuntime;

/// Most bytes of an answer's body, or of a command's output, that are kept.
const ANSWER_BYTES_MAX: usize = 200;
const REDIRECTS_MAX: usize = 5;

/// How long the output of a command that has ended is still read.
const LAST_WORDS: Duration = Duration::from_millis(100);

/// What one instance is asked.
#[derive(Debug, Clone)]
pub(super) enum Question {
    /// Nothing: it works while it runs.
    Alive,
    /// Whether it takes a connection.
    Tcp(SocketAddr),
    /// What it answers to a visitor's GET.
    Http { address: SocketAddr, host: String, path: String },
    /// Whether a command exits with 0, beside the instance whose shim is in `dir`.
    Command { runtime: ShimRuntime, dir: PathBuf, command: Vec<String> },
}

impl Question {
    /// What `instance` is to be asked at `address`.
    pub fn of(
        instance: &Instance,
        address: IpAddr,
        launch: &Launch,
        runtime: &ShimRuntime,
        dir: &Path,
    ) -> Self {
        let at = |port| instance.ports.get(port).map(|port| SocketAddr::new(address, *port));
        let health = &instance.settings.settings.health;
        match health.probe() {
            Probe::Alive => Question::Alive,
            Probe::Tcp { port } => at(port).map_or(Question::Alive, Question::Tcp),
            Probe::Http { port, path } => {
                let Instance { release, environment, service, .. } = instance.clone();
                let host = health.host_of(&ServiceKey {
                    pipeline: release.pipeline,
                    environment,
                    service,
                });
                at(port).map_or(Question::Alive, |address| Question::Http {
                    address,
                    host,
                    path: path.to_owned(),
                })
            }
            Probe::Command(_) => Question::Command {
                runtime: runtime.clone(),
                dir: dir.to_owned(),
                command: launch.probe.clone(),
            },
        }
    }

    /// Asks. The error says what was answered in its place.
    pub async fn ask(&self, limit: Duration) -> Result<(), String> {
        match self {
            Question::Alive => Ok(()),
            Question::Tcp(address) => match timeout(limit, TcpStream::connect(address)).await {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(error)) => Err(format!("connecting to {address}: {error}")),
                Err(_) => Err(format!("connecting to {address}: no answer within {limit:?}")),
            },
            Question::Http { address, host, path } => {
                match timeout(limit, visit(*address, host, path)).await {
                    Ok(answer) => answer,
                    Err(_) => {
                        Err(format!("GET http://{address}{path}: no answer within {limit:?}"))
                    }
                }
            }
            Question::Command { runtime, dir, command } => {
                let program = command.first().ok_or("the probe's command is empty")?;
                run(program, runtime.command_beside(dir, command), limit).await
            }
        }
    }
}

/// Requests `path` as a gateway would, and follows redirects within `host`. A redirect alone shows
/// little: middleware sends it before the application is asked.
async fn visit(address: SocketAddr, host: &str, path: &str) -> Result<(), String> {
    let invalid = |error: &dyn std::fmt::Display| format!("GET http://{address}{path}: {error}");
    let mut url = Url::parse(&format!("http://{host}{path}")).map_err(|error| invalid(&error))?;
    for _ in 0..=REDIRECTS_MAX {
        let Some(location) = get(address, host, &url).await? else { return Ok(()) };
        let next = url.join(&location).ok().filter(|next| next.host() == url.host());
        url = next.ok_or_else(|| {
            invalid(&format!("redirects to {}, which is not {host}", brief(location.as_bytes())))
        })?;
    }
    Err(invalid(&format!("redirects more than {REDIRECTS_MAX} times, at last to {url}")))
}

/// Makes one request. Returns the place that it is redirected to, if any.
async fn get(address: SocketAddr, host: &str, url: &Url) -> Result<Option<String>, String> {
    let path = &format!(
        "{}{}",
        url.path(),
        url.query().map(|query| format!("?{query}")).unwrap_or_default()
    );
    let failed = |error: &dyn std::fmt::Display| format!("GET http://{address}{path}: {error}");
    let stream = TcpStream::connect(address).await.map_err(|error| failed(&error))?;
    let (mut sender, connection) =
        http1::handshake(TokioIo::new(stream)).await.map_err(|error| failed(&error))?;
    let request = Request::get(path)
        .header(header::HOST, host)
        .header("x-forwarded-host", host)
        .header("x-forwarded-proto", url.scheme())
        .header("x-forwarded-for", address.ip().to_string())
        .header(header::ACCEPT, "*/*")
        .header(header::USER_AGENT, "swell-agent")
        .header(header::CONNECTION, "close")
        .body(Empty::<Bytes>::new())
        .map_err(|error| failed(&error))?;
    let answer = async {
        let mut response = sender.send_request(request).await.map_err(|error| failed(&error))?;
        let status = response.status();
        let location = response
            .headers()
            .get(header::LOCATION)
            .and_then(|location| location.to_str().ok())
            .filter(|_| status.is_redirection());
        if status.is_success() || location.is_some() {
            return Ok(location.map(str::to_owned));
        }
        let mut body = Vec::new();
        while body.len() < ANSWER_BYTES_MAX
            && let Some(Ok(frame)) = response.frame().await
        {
            body.extend(frame.into_data().unwrap_or_default());
        }
        Err(format!("GET http://{address}{path} answered {status}: {}", brief(&body)))
    };
    let mut answer = std::pin::pin!(answer);
    let mut connection = std::pin::pin!(connection);
    tokio::select! {
        answer = &mut answer => answer,
        // The connection may be done before the answer was read from it.
        _ = &mut connection => answer.await,
    }
}

/// Runs a probe's command for `limit` at most. What leaves its process group ends with the
/// instance.
async fn run(program: &str, mut command: Command, limit: Duration) -> Result<(), String> {
    command.process_group(0).kill_on_drop(true);
    let child = command.spawn().map_err(|error| format!("{program}: {error}"))?;
    let group = Group(child.id());
    let ended = timeout(limit, output_of(child)).await;
    drop(group);
    match ended {
        Ok(Ok((status, _))) if status.success() => Ok(()),
        Ok(Ok((status, output))) => Err(format!("{program}: {status}: {}", brief(&output))),
        Ok(Err(error)) => Err(format!("{program}: {error}")),
        Err(_) => Err(format!("{program}: not done within {limit:?}; killed")),
    }
}

/// Kills what the command left, when it is dropped.
struct Group(Option<u32>);

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(id) = self.0.and_then(|id| i32::try_from(id).ok()) {
            // Gone already, most of the time.
            killpg(Pid::from_raw(id), Signal::SIGKILL).ok();
        }
    }
}

/// Waits for the end; reads on past what is kept, so that the command does not block.
async fn output_of(mut child: Child) -> std::io::Result<(std::process::ExitStatus, Vec<u8>)> {
    let (mut stdout, mut stderr) = (child.stdout.take(), child.stderr.take());
    let (mut kept, mut errors) = (Vec::new(), Vec::new());
    async fn drain(from: Option<impl tokio::io::AsyncRead + Unpin>, kept: &mut Vec<u8>) {
        let Some(mut from) = from else { return };
        let mut buffer = [0; 1024];
        while let Ok(read @ 1..) = from.read(&mut buffer).await {
            kept.extend(&buffer[..read.min(ANSWER_BYTES_MAX.saturating_sub(kept.len()))]);
        }
    }
    let reading =
        async { tokio::join!(drain(stdout.take(), &mut kept), drain(stderr.take(), &mut errors)) };
    // What it started may hold the pipes open: only the command itself is waited for.
    let status = {
        let mut reading = std::pin::pin!(reading);
        tokio::select! {
            status = child.wait() => {
                // What it printed last may still be in the pipes.
                timeout(LAST_WORDS, &mut reading).await.ok();
                status?
            }
            _ = &mut reading => child.wait().await?,
        }
    };
    kept.extend(errors);
    Ok((status, kept))
}

fn brief(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&bytes[..bytes.len().min(ANSWER_BYTES_MAX)]).trim().to_owned()
}
