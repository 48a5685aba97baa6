//! The output and the input of the attempts that run here, for the people who watch them.

use std::{
    collections::BTreeMap, fs::File, io::Write as _, os::unix::fs::OpenOptionsExt as _,
    path::PathBuf, sync::Arc, time::Duration,
};

use nix::fcntl::OFlag;
use parking_lot::Mutex;
use tokio::{sync::watch, time::timeout};

use crate::state::attempt_key::AttemptKey;
use swell_wire::task::messages::{OutputPart, TaskExchange};

/// How long a reader that has seen all output waits for more.
const READ_WITHIN: Duration = Duration::from_secs(2);

/// The console of one attempt.
#[derive(Default)]
pub(crate) struct Console {
    pub output: watch::Sender<OutputPart>,
    /// The highest offset of the output that a reader has asked for.
    pub asked: watch::Sender<u64>,
    input: Mutex<InputPipe>,
}

#[derive(Default)]
struct InputPipe {
    /// The path of the named pipe that the command reads. `None` once the pipe is open.
    path: Option<PathBuf>,
    /// The open pipe, on which a write never blocks.
    file: Option<File>,
    taken: u64,
}

impl Console {
    /// Passes input to the named pipe at `path` from now on.
    pub fn connect(&self, path: PathBuf) {
        self.input.lock().path = Some(path);
    }

    /// Writes as many of `bytes` as the pipe accepts. Returns the total number of input bytes
    /// accepted so far.
    fn write(&self, offset: u64, bytes: &[u8], is_last: bool) -> Option<u64> {
        let input = &mut *self.input.lock();
        if let Some(path) = &input.path {
            // Opening fails until the shim reads the pipe, so neither input nor its end can be
            // lost.
            input.file = Some(
                File::options()
                    .write(true)
                    .custom_flags(OFlag::O_NONBLOCK.bits())
                    .open(path)
                    .ok()?,
            );
            input.path = None;
        }

        let rest = bytes
            .get(usize::try_from(input.taken.checked_sub(offset)?).ok()?..)
            .unwrap_or_default();
        let count = input.file.as_mut()?.write(rest).unwrap_or(0);
        input.taken += count as u64;
        if is_last && count == rest.len() {
            input.file = None;
        }
        Some(input.taken)
    }
}

/// The consoles of all attempts.
#[derive(Default)]
pub(crate) struct Consoles(Mutex<BTreeMap<AttemptKey, Arc<Console>>>);

impl Consoles {
    pub fn open(&self, key: AttemptKey) -> Arc<Console> {
        Arc::clone(self.0.lock().entry(key).or_default())
    }

    pub fn close(&self, key: AttemptKey) {
        self.0.lock().remove(&key);
    }

    /// Answers a server's request. None where the attempt does not run here, or takes no input now.
    pub async fn exchange(&self, exchange: TaskExchange) -> Option<OutputPart> {
        let (TaskExchange::Read { id, attempt, .. } | TaskExchange::Write { id, attempt, .. }) =
            exchange;
        let console = self.0.lock().get(&AttemptKey { task: id, attempt }).cloned()?;
        match exchange {
            TaskExchange::Read { offset, .. } => {
                console.asked.send_modify(|asked| *asked = offset.max(*asked));
                let mut output = console.output.subscribe();
                // Drop this reference, so that the wait ends early when the attempt ends and drops
                // the last one.
                drop(console);
                timeout(READ_WITHIN, output.wait_for(|output| output.end() > offset))
                    .await
                    .map(drop)
                    .ok();
                Some(output.borrow().page(offset))
            }
            TaskExchange::Write { offset, bytes, is_last, .. } => Some(OutputPart {
                offset: console.write(offset, &bytes, is_last)?,
                bytes: Vec::new(),
            }),
        }
    }
}
