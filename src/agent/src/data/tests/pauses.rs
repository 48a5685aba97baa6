//! Tests of copies while a real process writes.

use std::{
    cell::Cell,
    process::Child,
    time::{Duration, Instant},
};

use swell_records::data::FailureKind;
use swell_sandbox::cgroup::{Cgroup, Hierarchies};
use swell_values::units::Millis;

use super::*;
use crate::{
    data::{
        error::DataError,
        pause::{Moment, Pause},
        users::User,
    },
    state::data_use::DataUse,
};

/// Writes each number to `a` and then to `b`, so the two are never more than one apart.
const COUNT: &str = r#"i=0; while :; do i=$((i+1)); echo $i 1<>a; echo $i 1<>b; sleep 0.002; done"#;

struct Service {
    disk: Disk,
    group: Cgroup,
    process: Child,
    data_use: DataUse,
}

impl Service {
    fn start(disk: Disk, name: &str) -> Self {
        let path = format!("/swell-test-{}-{name}/service", std::process::id());
        let group = Cgroup::new(&path).unwrap();
        group.create().unwrap();
        let root = match Hierarchies::detect().unwrap() {
            Hierarchies::V1(all) => all.into_iter().find(|(name, _)| name == "freezer").unwrap().1,
            Hierarchies::V2(root) => root,
        };

        write(disk.data().join("a"), "0");
        write(disk.data().join("b"), "0");
        let script = format!("echo $$ > {}{path}/cgroup.procs; {COUNT}", root.display());
        let process = Command::new("sh").args(["-c", &script]).current_dir(disk.data()).spawn();
        let service = Self { disk, group, process: process.unwrap(), data_use: DataUse::default() };
        service.expect_progress();
        service
    }

    fn expect_progress(&self) {
        let before = number(&self.disk.data(), "b");
        let began = Instant::now();
        while number(&self.disk.data(), "b") == before {
            assert!(began.elapsed() < Duration::from_secs(30), "the service does not run");
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    fn user(&self) -> User {
        User { shim: "/shim".into(), group: Some(self.group.clone()) }
    }

    fn copy(&self, user: User, limit: Millis, check: Check<'_>) -> Result<Moment, DataError> {
        let pause = Pause {
            paths: vec![self.disk.data()],
            data_use: &self.data_use,
            users: &|| Ok(vec![user.clone()]),
            limit,
            check,
        };
        let mut mirror = self.disk.mirror();
        let moment = pause.complete(&mut mirror)?;
        self.disk.build(mirror);
        Ok(moment)
    }

    fn is_paused(&self) -> bool {
        self.data_use.was_paused(Path::new("/shim"), Instant::now())
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        self.group.kill_all(Duration::from_secs(30)).unwrap();
        self.process.wait().unwrap();
        self.group.remove().unwrap();
    }
}

fn number(folder: &Path, name: &str) -> u64 {
    fs::read_to_string(folder.join(name)).unwrap().trim().parse().unwrap()
}

/// Leaves the service time for many writes between two files.
fn dawdle() -> Result<(), DataError> {
    std::thread::sleep(Duration::from_millis(60));
    Ok(())
}

#[test]
fn slow_copy_shows_one_moment_and_the_service_runs_on() {
    for disk in [Disk::ext4(64), Disk::xfs()] {
        let service = Service::start(disk, "moment");
        service.copy(service.user(), Millis::from_secs(60), &dawdle).unwrap();
        let copy = service.disk.path.join("copy");
        assert!(number(&copy, "a").abs_diff(number(&copy, "b")) <= 1, "{:?}", listing(&copy));
        service.expect_progress();
    }
}

#[test]
fn copy_that_overruns_fails_and_the_service_runs_on_even_while_the_agent_hangs() {
    let service = Service::start(Disk::ext4(64), "overrun");
    let hang = || {
        if service.is_paused() {
            service.expect_progress();
        }
        Ok(())
    };
    let error = service.copy(service.user(), Millis(300), &hang).unwrap_err();
    assert_eq!(error.kind, FailureKind::TooSlow);
    assert!(error.why.contains("`backup.pause`"), "{error}");
}

#[test]
fn copy_is_discarded_when_a_process_starts_meanwhile() {
    let service = Service::start(Disk::ext4(64), "start");
    let started_at = Cell::new(None);
    let start_once = || {
        if service.is_paused() && started_at.get().is_none() {
            let id = "shop/production".parse().unwrap();
            drop(service.data_use.begin_start(&id, vec![service.disk.data()]).unwrap());
            started_at.set(Some(Instant::now()));
        }
        Ok(())
    };
    let moment = service.copy(service.user(), Millis::from_secs(60), &start_once).unwrap();
    assert!(moment.at > started_at.get().unwrap());
}

#[test]
fn running_service_without_isolation_is_not_copied() {
    let service = Service::start(Disk::ext4(64), "bare");
    let bare = User { group: None, ..service.user() };
    let why = service.copy(bare, Millis::from_secs(60), ALWAYS).unwrap_err().why;
    assert!(why.contains("cannot freeze"), "{why}");
}
