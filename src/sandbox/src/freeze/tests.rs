//! Tests the freezer and its guard with real processes.

use std::process::{Child, Command, Stdio};

use nix::sys::signal::{Signal, kill};

use super::*;

const LONG: Duration = Duration::from_secs(60);

/// A process that appends to a file without end, in a group of its own.
struct Writer {
    group: Cgroup,
    process: Child,
    file: tempfile::NamedTempFile,
}

impl Writer {
    /// One writer for each version of control groups that this machine has.
    fn for_each_version(name: &str) -> Vec<Self> {
        let mut versions = vec![Hierarchies::detect().unwrap()];
        let hybrid = PathBuf::from("/sys/fs/cgroup/unified");
        versions.extend(hybrid.join("cgroup.procs").exists().then_some(Hierarchies::V2(hybrid)));
        let path = format!("/swell-test-{}-{name}/writer", std::process::id());
        let group = |version| Cgroup::with_hierarchies(&path, version).unwrap();
        versions.into_iter().map(group).map(Self::start).collect()
    }

    fn start(group: Cgroup) -> Self {
        group.create().unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        let process = Command::new("sh")
            .args(["-c", "while :; do echo; sleep 0.005; done"])
            .stdout(Stdio::from(file.reopen().unwrap()))
            .spawn()
            .unwrap();
        let members = group.dir_of("freezer").unwrap().join("cgroup.procs");
        fs::write(members, process.id().to_string()).unwrap();
        Self { group, process, file }
    }

    fn freezer(&self) -> Freezer {
        Freezer::of(&self.group).unwrap()
    }

    fn freeze(&self, limit: Duration) -> Freeze {
        Freeze::begin(vec![self.freezer()], limit).unwrap().unwrap()
    }

    fn writes_within(&self, limit: Duration) -> bool {
        let length = || self.file.as_file().metadata().unwrap().len();
        let before = length();
        let began = Instant::now();
        while length() == before && began.elapsed() < limit {
            std::thread::sleep(POLL_INTERVAL);
        }
        length() > before
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.group.kill_all(LONG).unwrap();
        self.process.wait().unwrap();
        self.group.remove().unwrap();
    }
}

#[test]
fn frozen_group_writes_nothing_until_the_end() {
    for writer in Writer::for_each_version("end") {
        let freeze = writer.freeze(LONG);
        assert!(!writer.writes_within(Duration::from_millis(300)));
        assert!(freeze.end());
        assert!(writer.writes_within(LONG));
    }
}

#[test]
fn guard_thaws_without_a_caller_that_hangs_and_says_so() {
    for writer in Writer::for_each_version("hang") {
        let freeze = writer.freeze(Duration::from_secs(1));
        assert!(writer.writes_within(Duration::from_secs(20)));
        assert!(!freeze.end());
    }
}

#[test]
fn guard_thaws_at_once_when_the_descriptors_of_its_caller_close() {
    for writer in Writer::for_each_version("death") {
        let mut freeze = writer.freeze(LONG);
        freeze.line = UnixStream::pair().unwrap().0;
        assert!(writer.writes_within(Duration::from_secs(20)));
    }
}

#[test]
fn caller_thaws_when_the_guard_was_killed() {
    for writer in Writer::for_each_version("killed") {
        let freeze = writer.freeze(LONG);
        kill(freeze.guard.unwrap(), Signal::SIGKILL).unwrap();
        assert!(!freeze.end());
        assert!(writer.writes_within(LONG));
    }
}

#[test]
fn guard_survives_a_request_to_terminate() {
    for writer in Writer::for_each_version("term") {
        let freeze = writer.freeze(LONG);
        kill(freeze.guard.unwrap(), Signal::SIGTERM).unwrap();
        assert!(freeze.end());
    }
}

#[test]
fn thaw_by_another_program_is_noticed() {
    for writer in Writer::for_each_version("other") {
        let freeze = writer.freeze(LONG);
        writer.freezer().thaw();
        assert!(!freeze.end());
    }
}
