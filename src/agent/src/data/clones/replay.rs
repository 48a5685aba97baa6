//! Sends recorded requests to the services of a clone. Of an answer, only its status is kept.
//! Blocking.

use std::{
    io::{self, ErrorKind, Read as _, Write as _},
    net::TcpStream,
    time::{Duration, Instant},
};

use super::copy::vain_attempts_of;
use crate::{
    data::{error::DataError, stand_in::StandIn},
    errors::scanner::{Occurrence, Scanner},
};
use swell_sandbox::spool::SpoolReader;
use swell_wire::clone::RecordedRequest;

/// A request that the old release answers more slowly is left out.
const BASELINE_TIMEOUT: Duration = Duration::from_secs(3);
/// Requests that the first pass does not reach within this time are left out too.
const BASELINE_WITHIN: Duration = Duration::from_secs(15);
/// The time for an answer after the migration. The first ones of a process may be slow.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);
/// The most bytes that are read of an answer.
const ANSWER_BYTES_MAX: usize = 4 << 20;
/// How often a waiting request asks whether it is still wanted.
const READ_EVERY: Duration = Duration::from_millis(100);
/// The time that a service gets to print the error of a request that it has failed.
const PRINTS_WITHIN: Duration = Duration::from_millis(250);

/// How a request ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Answer {
    Status(u16),
    /// The connection was refused or broke.
    Broken,
    Late,
}

impl Answer {
    fn is_good(self) -> bool {
        matches!(self, Self::Status(..500))
    }
}

/// A request that failed twice.
pub(super) struct Failed {
    pub answer: Answer,
    /// What the service printed meanwhile.
    pub output: String,
    pub error: Option<Occurrence>,
    pub has_tried_outside: bool,
}

/// The one of `services` that `request` is for.
pub(super) fn addressee<'s>(
    services: &'s [StandIn],
    request: &RecordedRequest,
) -> Option<&'s StandIn> {
    services.iter().find(|it| it.instance.service == request.service)
}

/// Those of `requests` that `services` answer twice in the same way, and without an error.
pub(super) fn stable(
    services: &[StandIn],
    requests: &[RecordedRequest],
) -> Result<Vec<RecordedRequest>, DataError> {
    let mut answered = Vec::new();
    let began = Instant::now();
    for request in requests {
        let Some(service) = addressee(services, request) else { continue };
        if began.elapsed() < BASELINE_WITHIN {
            // The first answer of a route may include the time to load its code.
            answered.push((service, request, ask(service, request, TIMEOUT)?));
        }
    }

    let mut stable = Vec::new();
    for (service, request, first) in answered {
        if first.is_good() && ask(service, request, BASELINE_TIMEOUT)? == first {
            stable.push(request.clone());
        }
    }
    Ok(stable)
}

/// Sends `request`, and once more if it fails. A process may fail once on a plan or a connection
/// from before the migration.
pub(super) fn check(
    service: &StandIn,
    request: &RecordedRequest,
) -> Result<Option<Failed>, DataError> {
    let mut output = SpoolReader::open_tail(&service.shim, 0).ok();
    let before = vain_attempts_of(service);
    let mut answer = ask(service, request, TIMEOUT)?;
    if !answer.is_good() && answer != Answer::Late {
        answer = ask(service, request, TIMEOUT)?;
    }
    if answer.is_good() {
        return Ok(None);
    }

    let has_tried_outside = vain_attempts_of(service) > before;
    service.host.pause(PRINTS_WITHIN)?;
    let frames = std::iter::from_fn(|| output.as_mut()?.next_frame().ok()?);
    let bytes = Vec::from_iter(frames.take(256).flat_map(|frame| frame.bytes));
    let output = String::from_utf8_lossy(&bytes).into_owned();

    let mut scanner = Scanner::default();
    let mut errors = Vec::from_iter(output.lines().flat_map(|line| scanner.read(line)));
    errors.extend(scanner.flush());
    let error = errors.into_iter().max_by_key(|error| error.frame.is_some());
    Ok(Some(Failed { answer, output, error, has_tried_outside }))
}

fn ask(
    service: &StandIn,
    request: &RecordedRequest,
    timeout: Duration,
) -> Result<Answer, DataError> {
    let began = Instant::now();
    let cancel = &service.host.cancel;
    let answer = send(service, request, &|| began.elapsed() < timeout && !cancel.is_cancelled());
    service.host.pause(Duration::ZERO).map(|()| answer)
}

/// Sends `request`, and reads the answer for as long as `is_wanted`.
pub(super) fn send(
    service: &StandIn,
    request: &RecordedRequest,
    is_wanted: &dyn Fn() -> bool,
) -> Answer {
    let exchange = || {
        let instance = &service.instance;
        let port = instance.settings.settings.traffic_port();
        let port = port.and_then(|name| instance.listening_port(name));
        let (network, port) = service.network.as_ref().zip(port).ok_or(ErrorKind::NotFound)?;
        let mut stream = network.connect(port)?;
        stream.set_read_timeout(Some(READ_EVERY))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        stream.write_all(head_of(request).as_bytes())?;
        read_status(stream, is_wanted)
    };
    exchange().unwrap_or(Answer::Broken)
}

fn head_of(RecordedRequest { is_head, target, headers, .. }: &RecordedRequest) -> String {
    let method = if *is_head { "HEAD" } else { "GET" };
    let mut head = format!("{method} {target} HTTP/1.1\r\nconnection: close\r\n");
    for (name, value) in headers {
        head += &format!("{name}: {value}\r\n");
    }
    head + "\r\n"
}

/// Reads to the end, so that the service finishes the request as it would for a user. A stream of
/// events has no end, and counts as late.
fn read_status(mut stream: TcpStream, is_wanted: &dyn Fn() -> bool) -> io::Result<Answer> {
    const STATUS_LINE_BYTES: usize = "HTTP/1.1 200".len();
    let mut start = Vec::new();
    let mut buffer = vec![0; 1 << 16];
    let mut bytes = 0;
    while bytes < ANSWER_BYTES_MAX {
        if !is_wanted() {
            return Ok(Answer::Late);
        }
        match stream.read(&mut buffer) {
            Ok(0) => break,
            Ok(count) => {
                bytes += count;
                start.extend(buffer[..count].iter().take(STATUS_LINE_BYTES - start.len()));
            }
            Err(error)
                if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
            Err(_) if start.len() == STATUS_LINE_BYTES => break,
            Err(error) => return Err(error),
        }
    }
    let line = String::from_utf8_lossy(&start);
    let status = line.strip_prefix("HTTP/1.").and_then(|rest| rest.get(2..)?.parse().ok());
    Ok(status.map_or(Answer::Broken, Answer::Status))
}
