//! Tests of the passes of a copy.

use std::{
    cell::Cell,
    io::{BufRead as _, BufReader, Write as _},
    os::unix::fs::{PermissionsExt, chown, symlink},
    process::Stdio,
    time::Duration,
};

use nix::sys::stat::{Mode, SFlag, makedev, mknod};
use swell_records::data::FailureKind;
use swell_system::disk_space;

use super::*;

/// Waits until the ctime of every file is old enough to prove something.
fn let_files_settle() {
    std::thread::sleep(Duration::from_millis(2100));
}

#[test]
fn last_pass_catches_up_with_every_kind_of_change() {
    let disks = [Disk::ext4(64), Disk::xfs()];
    for disk in &disks {
        for name in ["kept", "rewritten", "shrunk", "removed", "folder/moved", "becomes-folder"] {
            write(disk.data().join(name), name);
        }
    }
    let_files_settle();

    for disk in &disks {
        let at = |name| disk.data().join(name);
        let mut mirror = disk.mirror();
        mirror.pass(Writers::Running, ALWAYS).unwrap();

        // The size and the time of modification stay the same.
        let modified = at("rewritten").metadata().unwrap().modified().unwrap();
        write(at("rewritten"), "REWRITTEN");
        File::open(at("rewritten")).unwrap().set_modified(modified).unwrap();
        write(at("shrunk"), "s");
        fs::remove_file(at("removed")).unwrap();
        fs::rename(at("folder"), at("renamed")).unwrap();
        fs::remove_file(at("becomes-folder")).unwrap();
        write(at("becomes-folder/new"), "new");
        fs::hard_link(at("shrunk"), at("linked")).unwrap();
        chown(at("renamed"), Some(7), Some(8)).unwrap();
        fs::set_permissions(at("renamed"), fs::Permissions::from_mode(0o500)).unwrap();

        let copy = disk.finish(mirror);
        assert_eq!(listing(&copy), listing(&disk.data()));
        assert_eq!(copy.join("linked").metadata().unwrap().nlink(), 2);
        assert_eq!(copy.join("kept").metadata().unwrap().nlink(), 1);
    }
}

#[test]
fn write_through_a_mapping_that_is_gone_by_the_last_pass_is_copied() {
    const SCRIPT: &str = "import mmap, sys
file = open(sys.argv[1], 'r+b'); pages = mmap.mmap(file.fileno(), 0)
pages[:3] = b'one'; print(flush=True); input(); pages[:3] = b'two'";
    let disk = Disk::ext4(64);
    let file = disk.data().join("mapped");
    write(&file, "000");
    let mut command = Command::new("python3");
    command.args(["-c", SCRIPT]).arg(&file).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut writer = command.spawn().unwrap();
    BufReader::new(writer.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();
    let_files_settle();

    let mut mirror = disk.mirror();
    mirror.pass(Writers::Running, ALWAYS).unwrap();
    writeln!(writer.stdin.take().unwrap()).unwrap();
    writer.wait().unwrap();
    assert_eq!(fs::read_to_string(disk.finish(mirror).join("mapped")).unwrap(), "two");
}

#[test]
fn last_pass_does_not_read_a_file_that_has_settled() {
    let disk = Disk::ext4(64);
    write(disk.data().join("large"), vec![1; 16 << 20]);
    let_files_settle();
    let mut mirror = disk.mirror();
    mirror.pass(Writers::Running, ALWAYS).unwrap();

    // There is a check for each entry, and one for each read.
    let checks = Cell::new(0);
    let count = || {
        checks.set(checks.get() + 1);
        Ok(())
    };
    mirror.pass(Writers::Still, &count).unwrap();
    assert_eq!(checks.get(), [".", "..", "large"].len());
}

#[test]
fn links_and_devices_reach_nothing_outside() {
    let disk = Disk::ext4(64);
    write(disk.path.join("outside/secret"), "secret");
    fs::create_dir(disk.data()).unwrap();
    symlink("../outside", disk.data().join("folder")).unwrap();
    symlink("../outside/secret", disk.data().join("file")).unwrap();
    mknod(&disk.data().join("zero"), SFlag::S_IFCHR, Mode::S_IRWXU, makedev(1, 5)).unwrap();
    mknod(&disk.data().join("pipe"), SFlag::S_IFIFO, Mode::S_IRWXU, 0).unwrap();

    assert_eq!(
        listing(&disk.finish(disk.mirror())),
        ["file 120777 0:0 ../outside/secret", "folder 120777 0:0 ../outside"]
    );
}

#[test]
fn data_directory_that_became_a_link_is_not_followed() {
    let disk = Disk::ext4(64);
    write(disk.path.join("outside/secret"), "secret");
    symlink("outside", disk.data()).unwrap();
    assert!(disk.mirror().pass(Writers::Running, ALWAYS).is_err());
}

#[test]
fn copy_that_does_not_fit_leaves_the_reserve_free() {
    let disk = Disk::ext4(64);
    write(disk.data().join("large"), vec![1; 32 << 20]);
    let mut mirror = disk.mirror();
    assert_eq!(mirror.check_room(ALWAYS).unwrap_err().kind, FailureKind::TargetFull);

    // The data may grow after that check.
    assert_eq!(mirror.pass(Writers::Running, ALWAYS).unwrap_err().kind, FailureKind::TargetFull);
    let space = disk_space::of(&disk.path).unwrap();
    assert!(space.free + (1 << 20) > disk_space::reserve(space.capacity), "{space:?}");
}

#[test]
fn reflinks_copy_more_than_the_free_space() {
    let disk = Disk::xfs();
    let bytes = disk_space::of(&disk.path).unwrap().available * 2 / 3;
    write(disk.data().join("large"), vec![1; bytes as usize]);
    let mut mirror = disk.mirror();
    mirror.check_room(ALWAYS).unwrap();
    mirror.pass(Writers::Running, ALWAYS).unwrap();
    assert_eq!(disk.finish(mirror).join("large").metadata().unwrap().len(), bytes);
}

#[test]
fn holes_stay_holes_and_endless_ones_are_refused() {
    let disk = Disk::ext4(600);
    write(disk.data().join("sparse"), "head");
    let file = File::options().write(true).open(disk.data().join("sparse")).unwrap();
    file.set_len(64 << 20).unwrap();
    let copy = disk.finish(disk.mirror()).join("sparse").metadata().unwrap();
    assert_eq!(copy.len(), 64 << 20);
    assert!(copy.blocks() < 1024, "{}", copy.blocks());

    file.set_len(2 << 40).unwrap();
    let why = disk.mirror().pass(Writers::Running, ALWAYS).unwrap_err().why;
    assert!(why.contains("holes"), "{why}");
}
