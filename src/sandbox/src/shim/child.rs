//! Forks and executes a command. The shim records the child before the command runs, and learns the
//! reason if the start fails. The caller supplies the isolation as a closure.

use std::{
    ffi::CString,
    fs::File,
    io::{Read, Write},
    os::{fd::OwnedFd, unix::fs::PermissionsExt},
    path::{Path, PathBuf},
};

use nix::{
    errno::Errno,
    fcntl::{AT_FDCWD, OFlag, OpenHow, ResolveFlag, openat2},
    sys::resource::{Resource, getrlimit, setrlimit},
    unistd::{self, ForkResult, Pid, fork, pipe2},
};

use super::{
    inherited::reset_inherited,
    init::{Init, NewNamespace},
    input,
    program::why_refused,
    record::{CHILD_PID_FILE, Failure, Outcome, write_process},
    spec::ShimSpec,
};
use crate::egress::RelayProcess;
use swell_records::task::Input;

/// The search path that is used if the spec's environment has no `PATH`.
pub const DEFAULT_PATH: &str = crate::scratch_disk::TOOL_PATH;

/// A running command and the read ends of its output.
pub(super) struct Child {
    pub pid: Pid,
    pub stdout: OwnedFd,
    pub stderr: OwnedFd,
    /// The egress relay. Only a container with network access has one.
    pub relay: Option<RelayProcess>,
    /// Process 1 of an instance's process namespace.
    pub init: Option<Init>,
}

/// Starts `spec.command` with `env`. `setup` runs in the child just before the change of directory,
/// and returns a message if it fails. The command is executed only after `child.pid` is on disk. If
/// the shim dies before that, the child exits.
pub(super) fn start(
    dir: &Path,
    spec: &ShimSpec,
    env: &[(String, String)],
    namespace: Option<NewNamespace>,
    setup: impl FnOnce() -> Result<(), String>,
) -> Result<Child, Failure> {
    let pipe =
        || pipe2(OFlag::O_CLOEXEC).map_err(|errno| failure(format!("creating a pipe: {errno}")));
    let (mut stdout, mut child_stdout) = pipe()?;
    let (stderr, mut child_stderr) = pipe()?;
    let input = spec
        .input
        .map(input::open)
        .transpose()
        .map_err(|errno| failure(format!("opening its input: {errno}")))?;
    if spec.input != Some(Input::Pipe)
        && let Some(terminal) = &input
    {
        let copy = |end: &OwnedFd| {
            end.try_clone().map_err(|error| failure(format!("opening its terminal: {error}")))
        };
        stdout = copy(&terminal.shim)?;
        child_stdout = copy(&terminal.command)?;
        child_stderr = copy(&terminal.command)?;
    }

    let (to_child, child_stdin) = input.map(|ends| (ends.shim, ends.command)).unzip();
    let (go_read, go_write) = pipe()?;
    let (status_read, status_write) = pipe()?;
    // SAFETY: the shim has one thread, so the child may do anything that the parent may.
    let pid = match unsafe { fork() }.map_err(|errno| failure(format!("forking: {errno}")))? {
        ForkResult::Parent { child } => child,
        ForkResult::Child => {
            drop((go_write, status_read));
            let why = match become_command(
                spec,
                env,
                setup,
                go_read,
                child_stdin.as_ref(),
                &child_stdout,
                &child_stderr,
            ) {
                Ok(never) => match never {},
                Err(why) => why,
            };
            File::from(status_write).write_all(why.as_bytes()).ok();
            // SAFETY: no destructor of the parent's state may run here.
            unsafe { libc::_exit(127) }
        }
    };

    drop(namespace);
    drop((child_stdin, child_stdout, child_stderr, go_read, status_write));
    write_process(&dir.join(CHILD_PID_FILE), pid).map_err(|error| failure(error.to_string()))?;
    swell_system::crash::point("shim::after_child");
    File::from(go_write).write_all(b"!").ok();

    let mut why = String::new();
    File::from(status_read).read_to_string(&mut why).map_err(|error| failure(error.to_string()))?;
    if !why.is_empty() {
        nix::sys::wait::waitpid(pid, None).ok();
        return Err(failure(why));
    }
    if let Some(end) = to_child {
        input::forward(dir, end);
    }
    Ok(Child { pid, stdout, stderr, relay: None, init: None })
}

/// Reaps one child that has exited, or returns `None` if all are still running. The `waitpid` of
/// nix is unsuitable: for a child killed by a real-time signal, it reaps the child and then returns
/// `EINVAL` instead of the status.
pub(super) fn reap_ended() -> nix::Result<Option<(Pid, Outcome)>> {
    loop {
        let mut status = 0;
        // SAFETY: plain numbers and a pointer to a live integer, as waitpid(2) documents.
        let pid = Errno::result(unsafe { libc::waitpid(-1, &mut status, libc::WNOHANG) })?;
        let outcome = match pid {
            0 => return Ok(None),
            _ if libc::WIFEXITED(status) => Outcome::Exited(libc::WEXITSTATUS(status)),
            _ if libc::WIFSIGNALED(status) => Outcome::Signaled(libc::WTERMSIG(status)),
            // A child that asked to be traced has stopped.
            _ => continue,
        };
        return Ok(Some((Pid::from_raw(pid), outcome)));
    }
}

fn failure(why: String) -> Failure {
    Failure {
        what: "start the command".to_owned(),
        why,
        way_out: "check the command, its working directory, its user and its limits".to_owned(),
    }
}

/// Runs in the forked child, and executes the command. Returns only on failure.
fn become_command(
    spec: &ShimSpec,
    env: &[(String, String)],
    setup: impl FnOnce() -> Result<(), String>,
    go: OwnedFd,
    stdin: Option<&OwnedFd>,
    stdout: &OwnedFd,
    stderr: &OwnedFd,
) -> Result<std::convert::Infallible, String> {
    if File::from(go).read(&mut [0]).map_err(|error| error.to_string())? == 0 {
        return Err("the shim exited before the command started".to_owned());
    }
    unistd::setsid().map_err(|errno| format!("starting a session: {errno}"))?;
    unistd::dup2_stdout(stdout)
        .and_then(|()| unistd::dup2_stderr(stderr))
        .map_err(|errno| format!("redirecting: {errno}"))?;
    stdin
        .map_or(Ok(()), unistd::dup2_stdin)
        .map_err(|errno| format!("redirecting its input: {errno}"))?;
    if matches!(spec.input, Some(Input::Terminal { .. })) {
        input::take_terminal().map_err(|errno| format!("taking its terminal: {errno}"))?;
    }
    setup()?;
    execute(spec, env)
}

/// Replaces this process with `spec.command`. Returns only on failure.
pub(super) fn execute(
    spec: &ShimSpec,
    env: &[(String, String)],
) -> Result<std::convert::Infallible, String> {
    enter_directory(&spec.cwd).map_err(|errno| {
        format!("changing to working directory {}: {errno}", spec.cwd.display())
    })?;
    let path = env.iter().find(|(name, _)| name == "PATH").map_or(DEFAULT_PATH, |(_, value)| value);
    let program = find_program(&spec.command[0], path)?;
    let text = |text: &str| {
        CString::new(text)
            .map_err(|_| "an argument or environment variable contains a zero byte".to_owned())
    };
    let argv = spec.command.iter().map(|arg| text(arg)).collect::<Result<Vec<_>, _>>()?;
    let envp = env
        .iter()
        .map(|(name, value)| text(&format!("{name}={value}")))
        .collect::<Result<Vec<_>, _>>()?;
    let program_text = text(&program.to_string_lossy())?;
    reset_inherited().map_err(|errno| format!("resetting signals and huge pages: {errno}"))?;
    unistd::execve(&program_text, &argv, &envp).map_err(|errno| {
        format!("executing {}: {}", program.display(), why_refused(&program, errno))
    })
}

/// An image chooses its working directory, and the shim's descriptors are still open. So the path
/// must not lead through `/proc/self/fd`.
fn enter_directory(path: &Path) -> nix::Result<()> {
    let how = OpenHow::new()
        .flags(OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_NO_MAGICLINKS);
    unistd::fchdir(openat2(AT_FDCWD, path, how)?)
}

/// Searches `path` for the program as a shell does, with the permissions that the command will
/// have.
fn find_program(name: &str, path: &str) -> Result<PathBuf, String> {
    if name.contains('/') {
        return Ok(PathBuf::from(name));
    }
    let executable = |path: &PathBuf| {
        path.metadata().is_ok_and(|meta| meta.is_file() && meta.permissions().mode() & 0o111 != 0)
    };
    let mut places =
        path.split(':').filter(|place| !place.is_empty()).map(|place| Path::new(place).join(name));
    places.find(executable).ok_or_else(|| format!("`{name}` is not in PATH ({path})"))
}

/// Sets the soft and hard limit on open files. Only root may raise it above the shim's own limit.
pub(super) fn limit_open_files(nofile: Option<u64>) -> Result<(), String> {
    let Some(nofile) = nofile else { return Ok(()) };
    setrlimit(Resource::RLIMIT_NOFILE, nofile, nofile).map_err(|errno| {
        let hard = getrlimit(Resource::RLIMIT_NOFILE).map_or(0, |(_, hard)| hard);
        format!("limiting open files to {nofile} (this user may have {hard}): {errno}")
    })
}

/// The command's environment: the spec's variables, plus defaults for those that every command
/// needs.
pub(super) fn environment(spec: &ShimSpec, defaults: &[(&str, &str)]) -> Vec<(String, String)> {
    let given = spec.env.iter().map(|(name, value)| (name.clone(), value.clone()));
    let missing = [("PATH", DEFAULT_PATH)].into_iter().chain(defaults.iter().copied());
    let missing = missing.filter(|(name, _)| !spec.env.contains_key(*name));
    given.chain(missing.map(|(name, value)| (name.to_owned(), value.to_owned()))).collect()
}
