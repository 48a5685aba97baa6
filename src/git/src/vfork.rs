//! Starts a program without copying this process, as `posix_spawn` does, but runs a custom step
//! before the exec. The standard library would fork for such a step. Forking takes time for each
//! page of a server's memory, and stalls its other threads.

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

/// The placeholder that [`Command`] stores instead of an argument that contains a NUL byte.
const WITH_NUL: &str = "<string-with-nul>";
/// Size of the child's stack until the exec, in bytes.
const STACK_BYTES: usize = 64 << 10;

/// A step that the child runs while it still shares this process's memory.
pub(crate) struct BeforeExec(Box<dyn Fn() -> nix::Result<()> + Send + Sync>);

impl BeforeExec {
    /// Wraps `step`. If the step fails, the program does not start.
    ///
    /// # Safety
    /// `step` must not allocate, lock or panic. It must not change ids through the C library, which
    /// would also change the ids of this process's threads.
    pub unsafe fn new(step: impl Fn() -> nix::Result<()> + Send + Sync + 'static) -> Self {
        Self(Box::new(step))
    }
}

/// Starts the program of `command` with its arguments and only its explicitly set variables. The
/// program runs in `/`, in a new process group. `files`, at most four, become its first
/// descriptors. Blocks until the program has started.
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
    let argv = pointers(&arguments);
    let envp = pointers(&variables);
    let failure = Cell::new(None);
    let child = Box::new(|| {
        failure.set(exec(&argv, &envp, files, step).err());
        127
    });
    let mut stack = vec![0; STACK_BYTES];

    // Block all signals, because none of this process's handlers may run in the child.
    let mask = SigSet::all().thread_swap_mask(SigmaskHow::SIG_SETMASK)?;
    // SAFETY: this thread is suspended until the child stops sharing our memory. The child writes
    // only to its stack, `failure` and this thread's errno.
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

/// Kills the child without a core dump. A dump would contain this process's memory, and before
/// Linux 5.16 it would end this process too.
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
    // None of these descriptors is below 3, so none is overwritten before it is duplicated.
    for (number, file) in (0..).zip(files) {
        // SAFETY: all arguments are plain integers, and the child has its own descriptor table.
        Errno::result(unsafe {
            libc::fcntl(libc::dup2(file.as_raw_fd(), number), libc::F_SETFD, 0)
        })?;
    }

    for signal in Signal::iterator() {
        // SAFETY: the handler touches no memory, and the child has its own table of handlers. The
        // exec resets the handlers to their defaults.
        unsafe { libc::signal(signal as i32, end_without_dump as *const () as libc::sighandler_t) };
    }

    SigSet::empty().thread_set_mask()?;
    // SAFETY: both lists end with a null pointer, and their strings outlive the call.
    unsafe { libc::execve(argv[0], argv.as_ptr(), envp.as_ptr()) };
    Err(Errno::last())
}
