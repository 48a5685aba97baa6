//! Removes a test's cluster, also when the test runner ends a test that takes too long.
//!
//! The test runner sends SIGTERM to the test's process group. By default the test would die without
//! dropping anything, and its containers, which have left that group, would run forever. So the
//! test catches the signal. Its next wait then panics, which prints the logs and drops the cluster.
//! A test that is stuck elsewhere never gets there, so a watchdog removes what is left.

use std::{
    ffi::c_int,
    fs,
    path::{Path, PathBuf},
    sync::{
        Mutex, Once,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use nix::{
    mount::{MntFlags, umount2},
    sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, sigaction},
};
use swell_sandbox::runtime;

use crate::{client::processes, harness::Dev};

/// Time for a terminated test to unwind. It is half of `grace-period` in `.config/nextest.toml`.
const UNWOUND_WITHIN: Duration = Duration::from_secs(45);

static IS_TERMINATED: AtomicBool = AtomicBool::new(false);

/// The directories of this process's clusters.
static FOLDERS: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

/// Keeps SIGTERM from ending this process before it has cleaned up.
pub fn catch_termination() {
    extern "C" fn note(_: c_int) {
        IS_TERMINATED.store(true, Ordering::Relaxed);
    }

    static CAUGHT: Once = Once::new();
    CAUGHT.call_once(|| {
        let action =
            SigAction::new(SigHandler::Handler(note), SaFlags::SA_RESTART, SigSet::empty());
        // SAFETY: The handler only stores to an atomic.
        unsafe { sigaction(Signal::SIGTERM, &action) }.unwrap();
        thread::spawn(watchdog);
    });
}

/// Has the cluster in `folder` removed if the test is terminated.
pub fn register(folder: &Path) {
    catch_termination();
    FOLDERS.lock().unwrap().push(folder.to_owned());
}

/// Panics if the test was terminated, unless this thread is unwinding already.
#[track_caller]
pub fn fail_if_terminated(awaited: &str) {
    if IS_TERMINATED.load(Ordering::Relaxed) && !thread::panicking() {
        panic!("the test was terminated while it waited until {awaited}");
    }
}

fn watchdog() {
    while !IS_TERMINATED.load(Ordering::Relaxed) {
        thread::sleep(Duration::from_millis(500));
    }
    thread::sleep(UNWOUND_WITHIN);

    for folder in FOLDERS.lock().unwrap().iter() {
        remove_remains(folder);
        fs::remove_dir_all(folder).ok();
    }
    std::process::exit(1);
}

/// Ends the containers and processes of the cluster in `folder`, and unmounts its file systems.
pub fn remove_remains(folder: &Path) {
    end_containers(folder);
    processes(&[&folder.to_string_lossy()]).into_iter().for_each(Dev::kill);

    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
    let points = mounts.lines().rev().filter_map(|line| line.split(' ').nth(4));
    for point in points.filter(|point| Path::new(point).starts_with(folder)) {
        umount2(point, MntFlags::MNT_DETACH).ok();
    }
}

/// Ends the builds and instances below `folder`, and removes their control groups.
pub fn end_containers(folder: &Path) {
    let files = walkdir::WalkDir::new(folder).max_depth(8).into_iter().flatten();
    let ends = files.filter(|file| file.file_name() == "spec.json").map(|spec| async move {
        let shim = spec.path().parent().unwrap();
        if let Ok(Some(handle)) = runtime::adopt(shim).await {
            handle.stop().ok();
            tokio::time::timeout(Duration::from_secs(30), handle.wait()).await.ok();
        }
        runtime::clear(shim).await.ok();
    });

    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap()
        .block_on(futures::future::join_all(ends));
}
