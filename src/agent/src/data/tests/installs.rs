//! Tests of installs, including ones that are killed at each of their steps.

use std::os::unix::{
    fs::{PermissionsExt, chown},
    process::ExitStatusExt,
};

use super::*;
use crate::data::{
    error::DataError,
    jobs::clear_transfers,
    places::{Places, Purpose, check_no_mounts_below},
    progress::{Ending, Install, Progress, State, Step},
    swap::Swap,
};

/// Names the directory in which a test has recorded an install for a process of its own.
const ROOT_VARIABLE: &str = "SWELL_TEST_INSTALL_IN";

fn places_in(root: &Path) -> Places {
    Places { own: root.join("own"), service_data: root.join("data"), name: "volume".to_owned() }
}

fn complete(places: &Places) -> Result<Option<Ending>, DataError> {
    let Some(Progress { transfer, state: State::Installing(install) }) = Progress::load(places)?
    else {
        return Ok(None);
    };
    install.complete(transfer, places, &|_| Ok(())).map(Some)
}

/// A recorded install of two directories, of which the second is a mount point.
struct Recorded {
    root: TempDir,
    places: Places,
    present: [PathBuf; 2],
    old: Vec<Vec<String>>,
    new: Vec<Vec<String>>,
}

impl Recorded {
    fn new(disk: &Disk, are_saved: bool) -> Self {
        let root = tempfile::tempdir().unwrap();
        let places = places_in(root.path());
        let present = [root.path().join("data/shop/db"), disk.path.clone()];
        let mut swaps = Vec::new();
        let mut new = Vec::new();
        for (index, real) in present.iter().enumerate() {
            write(real.join("both"), "old");
            write(real.join("only-old/file"), "old");
            let staged = places.near(real, Purpose::Staged).unwrap().join(index.to_string());
            write(staged.join("both"), "new");
            write(staged.join("only-new/file"), "new");
            chown(&staged, Some(7), Some(8)).unwrap();
            chown(staged.join("both"), Some(7), Some(8)).unwrap();
            new.push(listing(&staged));

            let folder = if are_saved {
                places.near(real, Purpose::Old).unwrap()
            } else {
                places.aside(real).unwrap().join("then")
            };
            swaps.push(Swap::new(real.clone(), staged, folder.join(index.to_string()), !are_saved));
        }
        let mut install = Install { paths: Vec::new(), swaps, step: Step::Prepare };
        install.record(Step::Prepare, 1, &places).unwrap();
        let old = present.iter().map(|real| listing(real)).collect();
        Self { root, places, present, old, new }
    }

    fn now(&self) -> Vec<Vec<String>> {
        self.present.iter().map(|real| listing(real)).collect()
    }

    fn set_aside(&self) -> Vec<Vec<String>> {
        let folder = self.root.path().join("data/.swell-replaced/then");
        vec![listing(&folder.join("0")), listing(&folder.join("1"))]
    }

    /// Completes the install in another process, and returns whether that died at `point`.
    fn is_killed_at(&self, point: &str) -> bool {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.arg("install_is_whole_after_a_kill_at_any_step");
        command.env(ROOT_VARIABLE, self.root.path()).env("SWELL_CRASH_AT", point);
        let output = command.output().unwrap();
        assert!(output.status.success() || output.status.signal().is_some(), "{output:?}");
        !output.status.success()
    }
}

/// A disk whose file system has no entries.
fn blank_disk(mib: u64) -> Disk {
    let disk = Disk::ext4(mib);
    fs::remove_dir(disk.path.join("lost+found")).unwrap();
    disk
}

#[test]
fn install_is_whole_after_a_kill_at_any_step() {
    if let Some(root) = std::env::var_os(ROOT_VARIABLE) {
        complete(&places_in(Path::new(&root))).unwrap();
        return;
    }
    for point in ["agent::data_copying", "agent::data_install_recorded", "agent::data_renamed"] {
        let mut kills = 0;
        loop {
            let disk = blank_disk(16);
            let recorded = Recorded::new(&disk, false);
            if !recorded.is_killed_at(&format!("{point}:{}", kills + 1)) {
                break;
            }
            kills += 1;

            // Not even the end of the transfer takes away what the install needs.
            clear_transfers(&recorded.places, None).unwrap();
            assert_eq!(complete(&recorded.places), Ok(Some(Ending::Installed)), "{point}:{kills}");
            assert_eq!(recorded.now(), recorded.new, "{point}:{kills}");
            assert_eq!(recorded.set_aside(), recorded.old, "{point}:{kills}");
        }
        assert!(kills >= 3, "{point} was passed {kills} times");
    }
}

#[test]
fn saved_files_are_deleted_and_the_directories_get_their_owner() {
    let disk = blank_disk(16);
    let recorded = Recorded::new(&disk, true);
    complete(&recorded.places).unwrap();
    clear_transfers(&recorded.places, Some(1)).unwrap();

    assert_eq!(recorded.now(), recorded.new);
    assert_eq!(recorded.present.each_ref().map(|real| real.metadata().unwrap().uid()), [7, 7]);
    assert!(!listing(recorded.root.path().join("data").as_path()).concat().contains("old"));
    assert_eq!(Progress::load(&recorded.places).unwrap().unwrap().state, State::Installed);
}

#[test]
fn install_that_does_not_fit_changes_nothing() {
    let disk = blank_disk(16);
    let recorded = Recorded::new(&disk, true);
    let staged = recorded.places.near(&disk.path, Purpose::Staged).unwrap();
    write(staged.join("1/large"), vec![1; 20 << 20]);

    assert!(matches!(complete(&recorded.places), Ok(Some(Ending::Unchanged(_)))));
    assert_eq!(recorded.now(), recorded.old);
}

#[test]
fn file_that_cannot_be_moved_brings_all_old_files_back() {
    let disk = blank_disk(16);
    let recorded = Recorded::new(&disk, true);
    run(Command::new("chattr").arg("+i").arg(disk.path.join("both")));

    assert!(matches!(complete(&recorded.places), Ok(Some(Ending::Unchanged(_)))));
    assert_eq!(recorded.now(), recorded.old);
    assert_eq!(Progress::load(&recorded.places), Ok(None));
}

#[test]
fn install_waits_for_a_disk_that_is_not_mounted() {
    let disk = blank_disk(16);
    let recorded = Recorded::new(&disk, true);
    assert!(recorded.is_killed_at("agent::data_install_recorded:2"));

    run(Command::new("mount").args(["-t", "tmpfs", "none"]).arg(&disk.path));
    let while_hidden = complete(&recorded.places);
    run(Command::new("umount").arg("--lazy").arg(&disk.path));
    assert!(while_hidden.is_err());
    assert_eq!(complete(&recorded.places), Ok(Some(Ending::Installed)));
    assert_eq!(recorded.now(), recorded.new);
}

#[test]
fn work_is_kept_on_the_disk_of_the_data_where_no_other_user_can_change_it() {
    let disk = Disk::ext4(16);
    let root = tempfile::tempdir().unwrap();
    let places = places_in(root.path());
    let real = disk.path.join("of-user/db");
    fs::create_dir_all(&real).unwrap();
    chown(disk.path.join("of-user"), Some(7), None).unwrap();

    let work = disk.path.join(".swell-work");
    assert_eq!(places.near(&real, Purpose::Copy).unwrap(), work.join("volume/copy"));
    assert_eq!(work.metadata().unwrap().permissions().mode() & 0o777, 0o700);
    places.clear_all().unwrap();
    assert!(listing(&work).is_empty());

    chown(&work, Some(7), None).unwrap();
    assert!(places.near(&real, Purpose::Copy).is_err());
}

#[test]
fn mount_inside_a_data_directory_is_refused() {
    let disk = Disk::ext4(16);
    assert!(check_no_mounts_below(disk.path.parent().unwrap()).is_err());
    assert!(check_no_mounts_below(&disk.path).is_ok());
}
