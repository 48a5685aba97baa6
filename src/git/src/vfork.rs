//! Starts a program without copying this process, as `posix_spawn` does, but with a step of ours
//! before it. For such a step the standard library forks, which takes time for each page of a
//! server's memory and stalls its other threads. Knows nothing of git.

use std::{
    cell::Cell,
    convert::Infallible,
    ffi::{CString, c_char},
    io, iter,
    os::{
        fd::{AsRawFd as _, OwnedFd},
        unix::ffi::OsStrExt as _,
    },
    process::Command,
    ptr,
};

use nix::{
    errno::Errno,
    libc,
    sched::{CloneFlags, clone},
    sys::{
        signal::{SigSet, SigmaskHow, Signal},
        wait::waitpid,
    },
    unistd::{Pid, chdir, setpgid},
};

/// [`Command`] keeps this in place of an argument with a zero byte.
const WITH_NUL: &str = "<string-with-nul>";
/// The stack of the child until the program starts.
const STACK_BYTES: usize = 64 << 10;

/// A step that the child takes while it still shares this process's memory.
pub(crate) struct BeforeExec(Box<dyn Fn() -> nix::Result<()> + Send + Sync>);

impl BeforeExec {
    /// Wraps `step`, whose failure keeps the program from starting.
    ///
    /// # Safety
    /// It must not allocate, lock or panic, nor change ids through the C library, which would
    /// change those of this process's threads.
    pub unsafe fn new(step: impl Fn() -> nix::Result<()> + Send + Sync + 'static) -> Self {
        Self(Box::new(step))
    }
}

/// Starts the program of `command` with its arguments and only its variables, in `/` and a process
/// group of its own. `files`, four at most, become its first descriptors. Blocks until it runs.
pub(crate) fn start(
    command: &Command,
    files: &[OwnedFd],
    step: Option<&BeforeExec>,
) -> io::Result<Pid> {
    if command.get_args().any(|word| word == WITH_NUL) {
        return Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            "an argument contains a zero byte",
        ));
    }
    let arguments = iter::once(command.get_program())
        .chain(command.get_args())
        .map(|word| CString::new(word.as_bytes()));
    let variables = command
        .get_envs()
        .filter_map(|(name, value)| Some([name.as_bytes(), b"=", value?.as_bytes()].concat()));
    let arguments = arguments.collect::<Result<Vec<_>, _>>()?;
    let variables = variables.map(CString::new).collect::<Result<Vec<_>, _>>()?;
    let (argv, envp, failure) = (pointers(&arguments), pointers(&variables), Cell::new(None));
    let child = Box::new(|| {
        failure.set(exec(&argv, &envp, files, step).err());
        127
    });
    let mut stack = vec![0; STACK_BYTES];
    // No handler of ours may run in the child.
    let mask = SigSet::all().thread_swap_mask(SigmaskHow::SIG_SETMASK)?;
    // SAFETY: this thread sleeps until the child has left our memory, of which it writes only its
    // stack, `failure` and this thread's errno.
    let cloned = unsafe {
        clone(
            child,
            &mut stack,
            CloneFlags::CLONE_VM | CloneFlags::CLONE_VFORK,
            Some(libc::SIGCHLD),
        )
    };
    mask.thread_set_mask()?;
    let pid = cloned?;
    let Some(failure) = failure.get() else { return Ok(pid) };
    waitpid(pid, None)?;
    Err(failure.into())
}

fn pointers(texts: &[CString]) -> Vec<*const c_char> {
    texts.iter().map(|text| text.as_ptr()).chain([ptr::null()]).collect()
}

/// A core dump of the child would be one of this process, and before Linux 5.16 end it too.
extern "C" fn end_without_dump(_: i32) {
    // SAFETY: both calls are async-signal-safe.
    unsafe { libc::kill(libc::getpid(), libc::SIGKILL) };
}

/// Runs in the child, under the conditions of [`BeforeExec::new`].
fn exec(
    argv: &[*const c_char],
    envp: &[*const c_char],
    files: &[OwnedFd],
    step: Option<&BeforeExec>,
) -> nix::Result<Infallible> {
    setpgid(Pid::from_raw(0), Pid::from_raw(0))?;
    chdir(c"/")?;
    step.map_or(Ok(()), |step| step.0())?;
    // None of them is below 3, so none is replaced before its turn.
    for (number, file) in (0..).zip(files) {
        // SAFETY: only numbers go in, and the table of descriptors is the child's own.
        Errno::result(unsafe {
            libc::fcntl(libc::dup2(file.as_raw_fd(), number), libc::F_SETFD, 0)
        })?;
    }
    for signal in Signal::iterator() {
        // SAFETY: the handler touches no memory, and the table of handlers is the child's own. The
        // program starts with the defaults.
        unsafe { libc::signal(signal as i32, end_without_dump as *const () as libc::sighandler_t) };
    }
    SigSet::empty().thread_set_mask()?;
    // SAFETY: both lists end with a null pointer, and their texts outlive the call.
    unsafe { libc::execve(argv[0], argv.as_ptr(), envp.as_ptr()) };
    Err(Errno::last())
}
