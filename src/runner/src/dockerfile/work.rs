//! The bounds on a step's work with files, and the ways in which a step fails.

use std::{
    io::{self, ErrorKind, Read},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Instant,
};

use tokio_util::sync::CancellationToken;

use crate::{
    phase_outcome::{PhaseInput, Shortage, in_a_sentence, no_time_left},
    run::{Run, Stop, lost},
};
use swell_artifacts::image::{Node, NodeKind};
use swell_records::build::{AttemptEnd, BuildFailure, LossReason, Phase};
use swell_values::units::Millis;
use swell_wire::build::caps::BuildLimits;

/// Maximum memory for the lists of files of one step, in bytes. It holds about a million files.
const LISTED_BYTES_MAX: usize = 512 << 20;
/// Memory that a listed file takes besides its path and its attributes, in bytes.
const NODE_BYTES: usize = 256;
/// The same for an extended attribute. The first one allocates room for several.
const XATTR_BYTES: usize = 600;

/// The hint for a mistake whose message says all.
pub(crate) const CORRECT_IT: &str = "correct the Dockerfile, and push again";

/// What a build may use, and what it has used.
#[derive(Clone)]
pub(super) struct Limits {
    pub granted: BuildLimits,
    /// The time that the attempt had used at `began`.
    spent_before: Millis,
    began: Instant,
    /// The current step, for messages.
    step: String,
    listed_bytes: Arc<AtomicUsize>,
    /// The uncompressed size of all layers that the build has written.
    layer_bytes: Arc<AtomicU64>,
}

impl Limits {
    pub fn new(granted: BuildLimits, spent_before: Millis) -> Self {
        let step = "the Dockerfile".to_owned();
        Self {
            granted,
            spent_before,
            began: Instant::now(),
            step,
            listed_bytes: Arc::default(),
            layer_bytes: Arc::default(),
        }
    }

    pub fn begin_step(&mut self, text: &str) {
        self.step = text.to_owned();
        self.listed_bytes = Arc::default();
    }

    /// How much of its timeout the attempt has used.
    pub fn spent(&self) -> Millis {
        Millis(self.spent_before.0 + self.began.elapsed().as_millis() as u64)
    }

    /// The current step, as the messages about a phase take it.
    pub fn input(&self) -> PhaseInput<'_> {
        PhaseInput {
            phase: Phase::Build,
            script: &self.step,
            memory: self.granted.resources.memory,
            timeout: self.granted.timeout,
        }
    }

    fn bounds(&self) -> Bounds {
        let left = Millis(self.granted.timeout.0.saturating_sub(self.spent_before.0));
        Bounds {
            deadline: self.began + left.as_duration(),
            stopped: CancellationToken::new(),
            listed_bytes: self.listed_bytes.clone(),
            layer_bytes: self.layer_bytes.clone(),
            disk_bytes: self.granted.disk.0,
        }
    }
}

/// Ends blocking work when its attempt stops, or has used up its time or memory.
#[derive(Clone)]
pub(super) struct Bounds {
    deadline: Instant,
    stopped: CancellationToken,
    listed_bytes: Arc<AtomicUsize>,
    layer_bytes: Arc<AtomicU64>,
    /// The size of the attempt's disk.
    pub disk_bytes: u64,
}

impl Bounds {
    /// Fails if the work must end.
    pub fn check(&self) -> io::Result<()> {
        if self.stopped.is_cancelled() || Instant::now() >= self.deadline {
            return Err(ErrorKind::TimedOut.into());
        }
        Ok(())
    }

    /// Counts a file that is kept in a list.
    pub fn count(&self, path: &Path, node: &Node) -> io::Result<()> {
        let xattrs: usize =
            node.xattrs.iter().map(|(name, value)| XATTR_BYTES + name.len() + value.len()).sum();
        let content = match &node.kind {
            NodeKind::Symlink(target) => target.as_os_str().len(),
            NodeKind::Bytes(bytes) => bytes.len(),
            _ => 0,
        };
        let bytes = NODE_BYTES + 2 * path.as_os_str().len() + content + xattrs;
        if self.listed_bytes.fetch_add(bytes, Ordering::Relaxed) > LISTED_BYTES_MAX {
            return Err(io::Error::other("the step has too many files, about a million at most"));
        }
        self.check()
    }

    /// Counts bytes of a layer. Layers are unpacked outside the attempt's disk, and a sparse or
    /// repetitive file takes little room on it, so the disk alone would not bound them.
    pub fn count_written(&self, bytes: u64) -> io::Result<()> {
        if self.layer_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes > self.disk_bytes {
            return Err(ErrorKind::FileTooLarge.into());
        }
        self.check()
    }

    /// Lets `inner` fail once the work must end.
    pub fn reader<R: Read>(&self, inner: R) -> BoundedReader<R> {
        BoundedReader { inner, bounds: self.clone() }
    }

    /// Bounds that a test does not reach.
    #[cfg(test)]
    pub fn wide() -> Self {
        Self {
            deadline: Instant::now() + std::time::Duration::from_secs(3600),
            stopped: CancellationToken::new(),
            listed_bytes: Arc::default(),
            layer_bytes: Arc::default(),
            disk_bytes: 1 << 30,
        }
    }
}

/// See [`Bounds::reader`].
pub(super) struct BoundedReader<R> {
    inner: R,
    bounds: Bounds,
}

impl<R: Read> Read for BoundedReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.bounds.check()?;
        self.inner.read(buffer)
    }
}

impl Run {
    /// Runs blocking work of a step. An error of the kind `Other` is a mistake in the Dockerfile.
    pub(super) async fn work_on_files<T: Send + 'static>(
        &self,
        limits: &Limits,
        work: impl FnOnce(&Bounds) -> io::Result<T> + Send + 'static,
    ) -> Result<T, Stop> {
        let bounds = limits.bounds();
        let _stop = bounds.stopped.clone().drop_guard();
        let error = match self.unless_stopped(self.run_blocking(move || work(&bounds))).await?? {
            Ok(done) => return Ok(done),
            Err(error) => error,
        };

        let step = in_a_sentence(&limits.step);
        let disk = limits.granted.disk;
        Err(match error.kind() {
            ErrorKind::TimedOut => Stop::End(no_time_left(limits.input())),
            ErrorKind::FileTooLarge => {
                Stop::End(Shortage::Disk(disk).end(Phase::Build, &step, String::new()))
            }
            ErrorKind::StorageFull => {
                let shortage = self.shortage(disk, error.to_string()).await?;
                let shortage = shortage.unwrap_or(Shortage::RunnerDisk);
                Stop::End(shortage.end(Phase::Build, &step, String::new()))
            }
            ErrorKind::InvalidFilename => failed("a path is too long for an image", CORRECT_IT),
            ErrorKind::Other => failed(format!("{:.1000}", error.to_string()), CORRECT_IT),
            _ => lost(format!("failed to use the runner's disk: {error}")),
        })
    }
}

/// Ends the attempt because of a mistake in the project.
pub(super) fn failed(reason: impl Into<String>, hint: &str) -> Stop {
    Stop::End(AttemptEnd::Failed(BuildFailure {
        phase: Phase::Build,
        reason: reason.into(),
        hint: hint.to_owned(),
        output: String::new(),
    }))
}

/// Names the line of the file `path` in the reason for an attempt's end. Line 0 is the whole file.
pub(super) fn in_line(mut stop: Stop, path: &str, line: u32) -> Stop {
    if let Stop::End(
        AttemptEnd::Failed(BuildFailure { reason, .. })
        | AttemptEnd::TimedOut(BuildFailure { reason, .. })
        | AttemptEnd::Lost(LossReason::Reported(reason)),
    ) = &mut stop
    {
        let place = if line == 0 { format!("{path}: ") } else { format!("{path}, line {line}: ") };
        reason.insert_str(0, &place);
    }
    stop
}

#[cfg(test)]
mod tests {
    use super::*;
    use swell_artifacts::image::NO_TIME;

    #[test]
    fn target_of_a_symlink_counts_toward_the_memory_of_a_step() {
        let bounds = Bounds::wide();
        let link = Node::new(NodeKind::Symlink("a".repeat(4000).into()), 0o777, NO_TIME);
        let listed = (0..).take_while(|_| bounds.count(Path::new("l"), &link).is_ok()).count();
        assert!(listed * 4000 < LISTED_BYTES_MAX, "{listed}");
    }
}
