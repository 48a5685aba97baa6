//! Runs programs in the confinement of an instance, and talks to them through pipes. Blocking. The
//! programs may be hostile, so each has a timeout, and little of its output is held in memory.

use std::{
    collections::VecDeque,
    fs::File,
    io::{self, Read, Write as _},
    os::{
        fd::{AsFd as _, OwnedFd},
        unix::process::CommandExt as _,
    },
    path::PathBuf,
    process::{Child, Command, ExitStatus, Stdio},
    time::{Duration, Instant},
};

use nix::{
    errno::Errno,
    fcntl::{FcntlArg, OFlag, fcntl},
    poll::{PollFd, PollFlags, poll},
    sys::signal::{Signal, killpg},
    unistd::Pid,
};
use tokio_util::sync::CancellationToken;

use super::{error::DataError, site::Site};
use swell_sandbox::{runtime::ShimRuntime, scrub::Scrubber, shim::ShimSecrets};
use swell_system::disk_space::check_space;

/// The most output that waits for its reader, and so the longest line.
const OUTPUT_BYTES_MAX: usize = 64 << 10;
/// How much of the end of the standard error is kept.
const ERRORS_BYTES_MAX: usize = 32 << 10;
/// How much of that a failure quotes.
const QUOTED_BYTES_MAX: usize = 700;
/// Milliseconds between two checks of a program's limits.
const CHECK_EVERY_MS: u8 = 100;

/// Turns the words of a command into one that runs confined.
type Confine = Box<dyn Fn(&[String]) -> Command + Send + Sync>;

/// A confinement in which programs can be started.
pub(super) struct Beside {
    confine: Confine,
    cancel: CancellationToken,
    scrubber: Scrubber,
    /// Directories whose disks the programs must not fill.
    guarded: Vec<PathBuf>,
}

impl Beside {
    /// That of the command which runs under the shim in `shim`. Failures never quote `secrets`.
    pub fn instance(site: &Site, shim: PathBuf, secrets: &ShimSecrets) -> Self {
        Self::of(site.context.runtime.clone(), site.cancel.clone(), shim, secrets)
    }

    /// Like [`Self::instance`], for programs that end with `cancel`.
    pub fn of(
        runtime: ShimRuntime,
        cancel: CancellationToken,
        shim: PathBuf,
        secrets: &ShimSecrets,
    ) -> Self {
        let variables = secrets.env.values().map(String::as_bytes);
        Self {
            confine: Box::new(move |words| runtime.command_beside(&shim, words).into_std()),
            cancel,
            scrubber: Scrubber::new(variables.chain(secrets.files.values().map(Vec::as_slice))),
            guarded: Vec::new(),
        }
    }

    /// Makes its programs fail once the disk of one of `folders` has only its reserve left, which
    /// the running service needs.
    pub fn guarding(self, folders: Vec<PathBuf>) -> Self {
        Self { guarded: folders, ..self }
    }

    /// No confinement at all.
    #[cfg(test)]
    pub fn plain(secrets: &[&str]) -> Self {
        let confine = |words: &[String]| {
            let mut command = Command::new(&words[0]);
            command.args(&words[1..]);
            command
        };
        let cancel = CancellationToken::new();
        Self {
            confine: Box::new(confine),
            cancel,
            scrubber: Scrubber::new(secrets),
            guarded: Vec::new(),
        }
    }

    /// Starts `command`, which failures call `name`, and which must end within `timeout`.
    pub fn start(
        &self,
        name: &'static str,
        command: &[String],
        timeout: Duration,
    ) -> Result<Program, DataError> {
        if command.is_empty() {
            return Err(DataError::other(format!("{name} is empty")));
        }
        let mut command = (self.confine)(command);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command
            .process_group(0)
            .spawn()
            .map_err(|error| DataError::other(format!("failed to start {name}: {error}")))?;

        let program = Program {
            name,
            stdin: child.stdin.take().map(file_of),
            stdout: child.stdout.take().map(file_of),
            stderr: child.stderr.take().map(file_of),
            child,
            output: VecDeque::new(),
            errors: Vec::new(),
            scrubber: self.scrubber.clone(),
            cancel: self.cancel.clone(),
            guarded: self.guarded.clone(),
            began: Instant::now(),
            timeout,
            output_due: None,
        };
        for pipe in [&program.stdin, &program.stdout, &program.stderr].into_iter().flatten() {
            fcntl(pipe, FcntlArg::F_SETFL(OFlag::O_NONBLOCK)).map_err(io::Error::from)?;
        }
        Ok(program)
    }
}

fn file_of(pipe: impl Into<OwnedFd>) -> File {
    File::from(pipe.into())
}

/// A running program. Reading gives its standard output, and dropping it kills its process group.
pub(super) struct Program {
    name: &'static str,
    child: Child,
    /// Each pipe is None once it is closed.
    stdin: Option<File>,
    stdout: Option<File>,
    stderr: Option<File>,
    output: VecDeque<u8>,
    /// With secrets masked.
    errors: Vec<u8>,
    scrubber: Scrubber,
    cancel: CancellationToken,
    guarded: Vec<PathBuf>,
    began: Instant,
    timeout: Duration,
    /// Since when output is awaited, and for how long.
    output_due: Option<(Instant, Duration)>,
}

impl Program {
    /// Writes `input`. Output that exceeds the buffer meanwhile is dropped.
    pub fn feed(&mut self, mut input: &[u8]) -> Result<(), DataError> {
        while !input.is_empty() {
            if self.stdin.is_none() {
                self.finish()?;
                return Err(self.failure("ended before it had read all of its input"));
            }
            if self.output.len() >= OUTPUT_BYTES_MAX {
                self.discard_output();
            }
            input = &input[self.exchange(input)?..];
        }
        Ok(())
    }

    /// Makes it fail when `limit` has passed, unless this is called again before.
    pub fn expect_output_within(&mut self, limit: Duration) {
        self.output_due = Some((Instant::now(), limit));
    }

    pub fn close_input(&mut self) {
        self.stdin = None;
    }

    pub fn discard_output(&mut self) {
        self.output.clear();
    }

    /// Reads the next line of output, without its end.
    pub fn line(&mut self) -> Result<String, DataError> {
        loop {
            if let Some(end) = self.output.iter().position(|byte| *byte == b'\n') {
                let line: Vec<_> = self.output.drain(..=end).collect();
                return Ok(String::from_utf8_lossy(&line[..end]).into_owned());
            }
            if self.output.len() >= OUTPUT_BYTES_MAX {
                return Err(self.failure("gave an answer that is too long"));
            }
            if self.stdout.is_none() {
                self.finish()?;
                return Err(self.failure("ended without an answer"));
            }
            self.exchange(&[])?;
        }
    }

    /// Ends the input, drops the remaining output, and fails unless the program then succeeds.
    pub fn finish(&mut self) -> Result<(), DataError> {
        let status = self.wait()?;
        match status.code() {
            Some(0) => Ok(()),
            Some(code) => Err(self.failure(&format!("exited with status {code}"))),
            None => Err(self.failure(&format!("was killed ({status})"))),
        }
    }

    /// The end of its standard error so far.
    pub fn errors(&self) -> String {
        String::from_utf8_lossy(&self.errors).into_owned()
    }

    /// A failure that says what the program `did`, and quotes its last words.
    pub fn failure(&self, did: &str) -> DataError {
        DataError::other(format!("{} {did}{}", self.name, quote_end(&self.errors)))
    }

    fn wait(&mut self) -> Result<ExitStatus, DataError> {
        self.close_input();
        while self.stdout.is_some() || self.stderr.is_some() {
            self.discard_output();
            self.exchange(&[])?;
        }
        loop {
            if let Some(status) = self.child.try_wait()? {
                return Ok(status);
            }
            self.check_limits()?;
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    /// Waits briefly for the pipes, reads what has arrived, and returns how much of `input` it
    /// wrote.
    fn exchange(&mut self, input: &[u8]) -> Result<usize, DataError> {
        self.check_limits()?;
        let has_room = self.output.len() < OUTPUT_BYTES_MAX;
        let wanted = [
            (&self.stdin, PollFlags::POLLOUT, !input.is_empty()),
            (&self.stdout, PollFlags::POLLIN, has_room),
            (&self.stderr, PollFlags::POLLIN, true),
        ];
        let mut pipes = Vec::new();
        for (pipe, event, is_wanted) in wanted {
            if is_wanted && let Some(pipe) = pipe {
                pipes.push(PollFd::new(pipe.as_fd(), event));
            }
        }
        match poll(&mut pipes, CHECK_EVERY_MS) {
            Ok(_) | Err(Errno::EINTR) => {}
            Err(errno) => return Err(io::Error::from(errno).into()),
        }

        let mut buffer = [0; OUTPUT_BYTES_MAX];
        if has_room {
            let count = transfer(&mut self.stdout, |pipe| pipe.read(&mut buffer));
            self.output.extend(&buffer[..count]);
        }
        let count = transfer(&mut self.stderr, |pipe| pipe.read(&mut buffer));
        self.keep_errors(&buffer[..count]);
        Ok(if input.is_empty() { 0 } else { transfer(&mut self.stdin, |pipe| pipe.write(input)) })
    }

    fn keep_errors(&mut self, bytes: &[u8]) {
        self.scrubber.push(bytes, &mut self.errors);
        if self.stderr.is_none() {
            self.scrubber.flush(&mut self.errors);
        }
        self.errors.drain(..self.errors.len().saturating_sub(ERRORS_BYTES_MAX));
    }

    fn check_limits(&self) -> Result<(), DataError> {
        if self.cancel.is_cancelled() {
            return Err(DataError::other("the job is no longer wanted"));
        }
        if self.began.elapsed() > self.timeout {
            return Err(self.failure(&format!("did not end within {:?}", self.timeout)));
        }
        if let Some((since, limit)) = self.output_due
            && since.elapsed() > limit
        {
            return Err(self.failure(&format!("wrote nothing for {limit:?}")));
        }
        for folder in &self.guarded {
            check_space(folder, 1)?;
        }
        Ok(())
    }
}

/// Reads or writes without waiting, and returns the number of bytes. Closes a pipe that has ended.
fn transfer(pipe: &mut Option<File>, call: impl FnOnce(&mut File) -> io::Result<usize>) -> usize {
    use io::ErrorKind::{Interrupted, WouldBlock};
    match pipe.as_mut().map(call) {
        Some(Ok(count @ 1..)) => return count,
        Some(Err(error)) if matches!(error.kind(), WouldBlock | Interrupted) => {}
        _ => *pipe = None,
    }
    0
}

/// The last lines of `output` as one line after a colon, or nothing if there are none.
pub(super) fn quote_end(output: &[u8]) -> String {
    let cut = output.len().saturating_sub(QUOTED_BYTES_MAX);
    let text = String::from_utf8_lossy(&output[cut..]);
    let words = text.split(|it: char| it.is_whitespace() || it.is_control());
    let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
    if words.is_empty() {
        return String::new();
    }
    format!(": {}{}", if cut > 0 { "…" } else { "" }, words.join(" "))
}

impl Read for Program {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.output.is_empty() && self.stdout.is_some() {
            self.exchange(&[])?;
        }
        self.output.read(buffer)
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // After the child is reaped, its id may name another group.
        if let Ok(None) = self.child.try_wait() {
            killpg(Pid::from_raw(self.child.id().cast_signed()), Signal::SIGKILL).ok();
            self.child.kill().ok();
            self.child.wait().ok();
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn start(beside: &Beside, script: &str, timeout: Duration) -> Program {
        beside.start("it", &["sh", "-c", script].map(str::to_owned), timeout).unwrap()
    }

    #[test]
    fn endless_line_is_refused() {
        let mut program = start(&Beside::plain(&[]), "cat /dev/zero", Duration::MAX);
        assert_eq!(program.line().unwrap_err().why, "it gave an answer that is too long");
    }

    #[test]
    fn program_that_hangs_times_out_and_is_killed() {
        let mut program = start(&Beside::plain(&[]), "exec sleep 600", Duration::from_millis(50));
        let pid = program.child.id();
        assert_eq!(program.finish().unwrap_err().why, "it did not end within 50ms");
        drop(program);
        assert!(!std::path::Path::new(&format!("/proc/{pid}")).exists());
    }

    #[test]
    fn canceled_job_waits_no_longer() {
        let beside = Beside::plain(&[]);
        let mut program = start(&beside, "exec sleep 600", Duration::MAX);
        beside.cancel.cancel();
        assert_eq!(program.line().unwrap_err().why, "the job is no longer wanted");
    }
}
