//! Runs a single health probe against an instance: an HTTP request, a TCP connection, or a command.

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

use super::launch::Launch;
use crate::state::journal::Instance;
use swell_pipeline_file::Probe;
use swell_records::fleet::observation::PROBE_TIMED_OUT;
use swell_sandbox::runtime::ShimRuntime;
use swell_values::service::ServiceKey;

/// Maximum bytes that are kept of a response body or of a command's output.
const ANSWER_BYTES_MAX: usize = 200;
const REDIRECTS_MAX: usize = 5;

/// How long the output of a command is still read after it has exited.
const LAST_WORDS: Duration = Duration::from_millis(100);

/// The health probe of one instance.
#[derive(Debug, Clone)]
pub(crate) enum Question {
    /// No probe: the instance is healthy while it runs.
    Alive,
    /// Checks that the instance accepts a TCP connection.
    Tcp(SocketAddr),
    /// Checks the response to a GET request like one from a visitor. The statuses in `accept` pass
    /// beside those from 200 to 299.
    Http { address: SocketAddr, host: String, path: String, accept: Vec<u16> },
    /// Checks that a command exits with status 0. It runs beside the instance whose shim is in
    /// `dir`.
    Command { runtime: ShimRuntime, dir: PathBuf, command: Vec<String> },
}

impl Question {
    /// Builds the probe for `instance` at `address`.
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
            Probe::Alive if launch.probe.is_empty() => Question::Alive,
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
                    accept: health.accept.clone(),
                })
            }
            Probe::Alive | Probe::Command(_) => Question::Command {
                runtime: runtime.clone(),
                dir: dir.to_owned(),
                command: launch.probe.clone(),
            },
        }
    }

    /// The same question with `other` as its host. None if that changes nothing.
    pub fn with_host(&self, other: &str) -> Option<Self> {
        let mut question = self.clone();
        let Self::Http { host, .. } = &mut question else { return None };
        if host == other {
            return None;
        }
        other.clone_into(host);
        Some(question)
    }

    /// Runs the probe with the timeout `limit`. The error's first line describes why it failed.
    /// Further lines are the response's body or the command's output.
    pub async fn ask(&self, limit: Duration) -> Result<(), String> {
        match self {
            Question::Alive => Ok(()),
            Question::Tcp(address) => match timeout(limit, TcpStream::connect(address)).await {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(error)) => Err(format!("connecting to {address}: {error}")),
                Err(_) => Err(format!("connecting to {address}: {PROBE_TIMED_OUT} {limit:?}")),
            },
            Question::Http { address, host, path, accept } => {
                match timeout(limit, visit(*address, host, path, accept)).await {
                    Ok(answer) => answer,
                    Err(_) => {
                        Err(format!("GET http://{address}{path}: {PROBE_TIMED_OUT} {limit:?}"))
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

/// The words with which the failure of a command says that it timed out.
const COMMAND_TIMED_OUT: &str = "timed out after";

/// Whether a probe failed with `answer` because it timed out. Further lines come from the instance.
pub(super) fn is_timeout(answer: &str) -> bool {
    let line = answer.lines().next().unwrap_or_default();
    line.contains(PROBE_TIMED_OUT) || line.contains(COMMAND_TIMED_OUT)
}

/// Whether the result of a failed probe says that nothing listens on its port.
pub(crate) fn is_refusal(answer: &str) -> bool {
    answer.lines().next().is_some_and(|line| line.contains("Connection refused"))
}

/// Whether a probe failed with a status by which frameworks refuse a host.
pub(super) fn refuses_host(answer: &str) -> bool {
    answer.lines().next().is_some_and(|line| line.contains(" to `Host: "))
}

/// Requests `path` as a gateway would, and follows redirects within `host`. A redirect alone proves
/// little, because middleware can send it without calling the application.
async fn visit(address: SocketAddr, host: &str, path: &str, accept: &[u16]) -> Result<(), String> {
    let invalid = |error: &dyn std::fmt::Display| format!("GET http://{address}{path}: {error}");
    let mut url = Url::parse(&format!("http://{host}{path}")).map_err(|error| invalid(&error))?;
    for _ in 0..=REDIRECTS_MAX {
        let Some((status, location)) = get(address, host, &url, accept).await? else {
            return Ok(());
        };
        let next = url.join(&location).ok().filter(|next| next.host() == url.host());
        if next.is_none() && accept.contains(&status) {
            return Ok(());
        }
        url = next.ok_or_else(|| {
            invalid(&format!("redirects to {}, which is not {host}", brief(location.as_bytes())))
        })?;
    }
    Err(invalid(&format!("redirects more than {REDIRECTS_MAX} times, ending at {url}")))
}

/// Makes one request. Returns the status and the location of a redirect.
async fn get(
    address: SocketAddr,
    host: &str,
    url: &Url,
    accept: &[u16],
) -> Result<Option<(u16, String)>, String> {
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
        let location = if status.is_redirection() {
            response.headers().get(header::LOCATION).and_then(|location| location.to_str().ok())
        } else {
            None
        };
        if status.is_success() || location.is_some() || accept.contains(&status.as_u16()) {
            return Ok(location.map(|location| (status.as_u16(), location.to_owned())));
        }
        let mut body = Vec::new();
        while body.len() < ANSWER_BYTES_MAX
            && let Some(Ok(frame)) = response.frame().await
        {
            body.extend(frame.into_data().unwrap_or_default());
        }
        // With these statuses, frameworks refuse a host that they do not know.
        let may_be_host = [400, 403, 421].contains(&status.as_u16());
        let to = if may_be_host { format!(" to `Host: {host}`") } else { String::new() };
        Err(format!("GET http://{address}{path} answered {status}{to}\n{}", brief(&body)))
    };

    let mut answer = std::pin::pin!(answer);
    let mut connection = std::pin::pin!(connection);
    tokio::select! {
        answer = &mut answer => answer,
        // The connection may finish before the response has been read.
        _ = &mut connection => answer.await,
    }
}

/// Runs a probe's command with the timeout `limit`. Processes that leave its process group are
/// killed only when the instance ends.
async fn run(program: &str, mut command: Command, limit: Duration) -> Result<(), String> {
    command.process_group(0).kill_on_drop(true);
    let child = command.spawn().map_err(|error| format!("{program}: {error}"))?;
    let group = Group(child.id());
    let ended = timeout(limit, output_of(child)).await;
    drop(group);
    match ended {
        Ok(Ok((status, _))) if status.success() => Ok(()),
        Ok(Ok((status, output))) => Err(format!("{program}: {status}\n{}", brief(&output))),
        Ok(Err(error)) => Err(format!("{program}: {error}")),
        Err(_) => Err(format!("{program}: {COMMAND_TIMED_OUT} {limit:?} and was killed")),
    }
}

/// Kills the command's process group when dropped.
struct Group(Option<u32>);

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(id) = self.0.and_then(|id| i32::try_from(id).ok()) {
            // The group is usually gone already.
            killpg(Pid::from_raw(id), Signal::SIGKILL).ok();
        }
    }
}

/// Waits for the command to exit. Excess output is read and discarded, so that the command does not
/// block.
async fn output_of(mut child: Child) -> std::io::Result<(std::process::ExitStatus, Vec<u8>)> {
    let mut stdout = child.stdout.take();
    let mut stderr = child.stderr.take();
    let mut kept = Vec::new();
    let mut errors = Vec::new();
    async fn drain(from: Option<impl tokio::io::AsyncRead + Unpin>, kept: &mut Vec<u8>) {
        let Some(mut from) = from else { return };
        let mut buffer = [0; 1024];
        while let Ok(read @ 1..) = from.read(&mut buffer).await {
            kept.extend(&buffer[..read.min(ANSWER_BYTES_MAX.saturating_sub(kept.len()))]);
        }
    }

    let reading =
        async { tokio::join!(drain(stdout.take(), &mut kept), drain(stderr.take(), &mut errors)) };
    // Wait only for the command itself, because its children may hold the pipes open.
    let status = {
        let mut reading = std::pin::pin!(reading);
        tokio::select! {
            status = child.wait() => {
                // The command's last output may still be in the pipes.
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
