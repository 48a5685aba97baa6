//! Takes away the destination and the space, and damages snapshots. Each is reported, and the
//! database goes on.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use nix::mount::umount;
use walkdir::WalkDir;

use super::disk::{fill, mount_new, site_on};
use crate::{
    data::{
        bank::{Bank, POSTGRES, SQLITE},
        teller::assert_none_failed,
    },
    harness::mount,
    site::Site,
};

/// Less than the reserve of a disk, and more than PostgreSQL writes during a test.
const LEFT_BYTES: u64 = 60 << 20;

#[track_caller]
fn wait_until_over(bank: &Bank, kind: &str) {
    bank.site.wait_until(&format!("{kind} is over"), |_| !bank.conditions().contains(kind));
}

#[test]
fn unreachable_or_full_destination_and_full_target_are_reported_and_stop_no_database() {
    let bank = Bank::open(site_on("ext4"), POSTGRES);
    let destination = bank.site.data().join("destination");
    mount_new(&destination, "ext4");
    bank.set_destination(&destination.join("backups"));
    bank.wait_until_safe("shop+db");
    let users = bank.teller.start_users();

    // When a file server is not mounted, an empty directory is in its place.
    mount(&["-t", "tmpfs", "empty", &destination.to_string_lossy()]);
    bank.snapshot("shop+db");
    assert!(bank.wait_for_condition("destination-failing").contains("mounted"));
    assert_eq!(fs::read_dir(&destination).unwrap().count(), 0);
    assert!(bank.volume("shop+db")["newest"]["safe_until"].is_null());
    umount(&destination).unwrap();
    bank.wait_until_safe("shop+db");
    wait_until_over(&bank, "destination-failing");

    let filler = fill(&destination, 1 << 20);
    bank.teller.get("upload/photo");
    bank.snapshot("shop");
    assert!(bank.wait_for_condition("destination-failing").contains("space"));
    fs::remove_file(filler).unwrap();
    bank.wait_until_safe("shop");
    wait_until_over(&bank, "destination-failing");

    let filler = fill(&Bank::disk_of(&bank.site, "web-1"), LEFT_BYTES);
    bank.assert_refused("data snapshot shop", "space");
    assert!(bank.wait_for_condition("data-snapshot-failed").contains("free space"));
    bank.assert_refused("data restore shop+db --yes", "space");
    bank.teller.wait_for_transfers(10);
    fs::remove_file(filler).unwrap();
    bank.snapshot("shop");
    wait_until_over(&bank, "data-snapshot-failed");

    assert_none_failed(users);
    bank.teller.assert_none_is_lost();
}

fn files_in(folder: &Path) -> BTreeSet<PathBuf> {
    let entries = WalkDir::new(folder).into_iter().flatten();
    entries.filter(|entry| entry.file_type().is_file()).map(|entry| entry.into_path()).collect()
}

/// Takes a snapshot with a new upload, waits for `settle`, and changes one bit of its largest new
/// chunk in the content store. Returns the number of the snapshot.
fn take_and_damage(bank: &Bank, upload: &str, settle: impl Fn()) -> u64 {
    let objects = bank.site.servers.data(1).join("content/objects");
    let before = files_in(&objects);
    bank.teller.get(&format!("upload/{upload}"));
    let number = bank.snapshot("shop");
    let added = &files_in(&objects) - &before;
    settle();

    let chunk = added.iter().max_by_key(|file| file.metadata().unwrap().len()).unwrap();
    let mut bytes = fs::read(chunk).unwrap();
    bytes[1000] ^= 1;
    fs::write(chunk, bytes).unwrap();
    number
}

#[test]
fn damaged_chunk_is_reported_and_restored_only_from_an_intact_copy() {
    let bank = Bank::open(Site::start(1), SQLITE);
    let damaged = take_and_damage(&bank, "first", || ());
    let users = bank.teller.start_users();
    bank.teller.wait_for_transfers(5);
    bank.assert_refused(&format!("data restore shop --snapshot {damaged} --yes"), "damaged");
    bank.wait_for_condition("data-damaged");
    assert_none_failed(users);
    bank.teller.assert_none_is_lost();
    bank.swell(&format!("data rm shop --snapshot {damaged} --yes"));
    wait_until_over(&bank, "data-damaged");

    bank.set_destination(&bank.path("destination"));
    let copied = take_and_damage(&bank, "second", || bank.wait_until_safe("shop"));
    let books = bank.teller.books();
    bank.teller.transfer_some();
    bank.swell(&format!("data restore shop --snapshot {copied} --yes"));
    assert_eq!(bank.teller.books(), books);
    assert_eq!(bank.teller.get("uploads"), "first second");
}
