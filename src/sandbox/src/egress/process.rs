//! The relay as a child of the shim. It reads what a hostile program sends, so it has no privileges
//! and none of the shim's descriptors. It stays out of the container's control group, where running
//! out of memory would take the ledger with it.

use std::{
    fs,
    io::{self, Read, Write},
    net::Shutdown,
    os::{
        fd::{AsRawFd, RawFd},
        unix::net::UnixStream,
    },
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
    time::Duration,
};

use nix::{
    sys::{prctl, signal::Signal, wait::waitpid},
    unistd::{self, ForkResult, Gid, Pid, Uid, fork},
};

use super::{
    namespace::{Sockets, listen},
    relay::serve,
    spec::EgressSpec,
};
use swell_model::build::egress::EgressLedger;
use swell_system::files::{Survives, replace};

/// The ledger's name in a shim's folder.
const LEDGER_FILE: &str = "egress.json";
const LEDGER_BYTES_MAX: u64 = 64 << 10;

/// Time for the relay to start, and to hand over its ledger.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// Threads that resolve names.
const RESOLVERS_MAX: usize = 8;

/// A running relay. It ends when this is dropped or the shim dies.
pub(crate) struct RelayProcess {
    pid: Pid,
    control: UnixStream,
}

impl RelayProcess {
    /// Starts the relay, as user and group `id`, for the network of the process `container`. The
    /// caller has only one thread.
    pub fn start(container: Pid, spec: &EgressSpec, id: u32) -> io::Result<Self> {
        let sockets = listen(container, &spec.destinations)?;
        let (mut control, theirs) = UnixStream::pair()?;
        // SAFETY: the shim has one thread, so the child may do anything that the parent may.
        let ForkResult::Parent { child: pid } = (unsafe { fork() })? else {
            let ended = catch_unwind(AssertUnwindSafe(|| become_relay(spec, sockets, theirs, id)));
            // SAFETY: no destructor of the parent's state may run here.
            unsafe { libc::_exit(i32::from(!matches!(ended, Ok(Ok(()))))) }
        };
        drop(theirs);
        control.set_read_timeout(Some(ANSWER_WITHIN))?;
        control
            .read_exact(&mut [0])
            .map_err(|_| io::Error::other(format!("its relay did not start as user {id}")))?;
        Ok(Self { pid, control })
    }

    /// Ends the relay, and keeps its ledger in `dir`.
    pub fn finish(self, dir: &Path) -> io::Result<()> {
        self.control.shutdown(Shutdown::Write)?;
        let mut ledger = Vec::new();
        self.control.take(LEDGER_BYTES_MAX).read_to_end(&mut ledger)?;
        // It was reaped before if it died early.
        waitpid(self.pid, None).ok();
        replace(&dir.join(LEDGER_FILE), &ledger, Survives::Crashes)
    }
}

/// The ledger of the container that ran in the shim's folder `dir`. One that was not kept says that
/// it is incomplete.
pub fn read_ledger(dir: &Path) -> EgressLedger {
    let kept =
        fs::read(dir.join(LEDGER_FILE)).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
    kept.unwrap_or_else(|| EgressLedger { is_incomplete: true, ..EgressLedger::default() })
}

fn become_relay(
    spec: &EgressSpec,
    sockets: Sockets,
    mut control: UnixStream,
    id: u32,
) -> io::Result<()> {
    let listeners = sockets.listeners.iter().map(AsRawFd::as_raw_fd);
    close_all_but(
        &listeners
            .chain([0, 1, 2, sockets.dns.as_raw_fd(), control.as_raw_fd()])
            .collect::<Vec<_>>(),
    )?;
    // SAFETY: takes a number. Its time is not counted as the container's, so it gives way to other
    // work.
    unsafe { libc::nice(10) };
    unistd::setgroups(&[])?;
    unistd::setgid(Gid::from_raw(id))?;
    unistd::setuid(Uid::from_raw(id))?;
    prctl::set_no_new_privs()?;
    prctl::set_pdeathsig(Signal::SIGKILL)?;
    prctl::set_name(c"swell-relay")?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .max_blocking_threads(RESOLVERS_MAX)
        .build()?;
    control.write_all(b"!")?;
    control.set_nonblocking(true)?;
    let served = runtime.block_on(serve(spec.clone(), sockets, control));
    // Without waiting for a resolver that hangs.
    runtime.shutdown_background();
    served
}

fn close_all_but(needed: &[RawFd]) -> io::Result<()> {
    let open: Vec<RawFd> = fs::read_dir("/proc/self/fd")?
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
        .collect();
    for fd in open.into_iter().filter(|fd| !needed.contains(fd)) {
        // SAFETY: their owners are the shim's values, which this process neither uses nor drops.
        // That includes its log.
        unsafe { libc::close(fd) };
    }
    Ok(())
}
