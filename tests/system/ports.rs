//! Reserves ports for the services of tests, below the kernel's ephemeral range. The tests in
//! `tests/agent/` run at the same time as the system tests, and share this file.

use std::{
    fs::{self, File},
    time::{Duration, Instant},
};

use nix::fcntl::{Flock, FlockArg};

const FIRST_PORT: u16 = 10_000;
const RANGES: u16 = 14;
/// How long a test waits for another one to release its range.
const WAIT_MAX: Duration = Duration::from_secs(360);

/// A range of ports that no test in any other process or thread can hold until this is dropped.
pub struct ReservedPorts {
    pub first: u16,
    _lock: Flock<File>,
}

impl ReservedPorts {
    pub const COUNT: u16 = 1_400;

    pub fn reserve() -> Self {
        let folder = std::env::temp_dir().join("swell-test-ports");
        fs::create_dir_all(&folder).unwrap();
        let deadline = Instant::now() + WAIT_MAX;
        loop {
            for range in 0..RANGES {
                let file = File::create(folder.join(range.to_string())).unwrap();
                if let Ok(lock) = Flock::lock(file, FlockArg::LockExclusiveNonblock) {
                    return Self { first: FIRST_PORT + range * Self::COUNT, _lock: lock };
                }
            }
            assert!(Instant::now() < deadline, "every range of test ports is held by another test");
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}
