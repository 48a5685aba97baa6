//! Takes snapshots of each database while it runs transfers, and restores every one of them.

use std::time::Duration;

use super::disk::site_on;
use crate::{
    data::{
        bank::{Bank, MARIADB, POSTGRES, REDIS, SQLITE},
        teller::{Transfers, assert_none_failed},
    },
    site::Site,
};

/// The default of `backup.pause`.
const PAUSE_MAX_MS: u64 = 2000;

/// The setting with which the agent waits in the middle of each file that must not change.
const COPY_DELAY: &str = "agent::data_copy_delay";

const DUMP: &str = "
backup.command = ['mariadb-dump', '--no-defaults', '-hdb', '-ubank', '--single-transaction', 'bank']
backup.restore = ['mariadb', '--no-defaults', '-hdb', '-ubank', 'bank']
";

/// A snapshot, with the transfers that were confirmed before it was asked for.
struct Taken {
    number: u64,
    earlier: Transfers,
}

/// Takes `count` snapshots by `method`, which no user may notice.
#[track_caller]
fn take_under_traffic(bank: &Bank, count: usize, method: &str) -> Vec<Taken> {
    let users = bank.teller.start_users();
    let mut taken = Vec::new();
    for _ in 0..count {
        bank.teller.wait_for_transfers(10);
        let earlier = bank.teller.confirmed();
        taken.push(Taken { number: bank.snapshot(bank.database), earlier });

        let snapshot = &bank.volume(bank.database)["newest"];
        assert_eq!(snapshot["method"], method);
        assert!(snapshot["pause_ms"].as_u64().unwrap() <= PAUSE_MAX_MS, "{snapshot}");
    }
    bank.teller.wait_for_transfers(10);
    assert_none_failed(users);
    taken
}

/// Restores a snapshot, and returns the result of the audit.
#[track_caller]
fn restore(bank: &Bank, taken: &Taken) -> Result<Transfers, String> {
    bank.swell(&format!("data restore {} --snapshot {} --yes", bank.database, taken.number));
    bank.teller.audit()
}

#[track_caller]
fn assert_every_copy_is_right(bank: &Bank, count: usize, method: &str) {
    let taken = take_under_traffic(bank, count, method);
    let last = bank.teller.confirmed().pop_last().unwrap();
    for taken in &taken {
        let books = restore(bank, taken).unwrap();
        assert_eq!(&taken.earlier - &books, Transfers::new(), "these transfers are lost");
        assert!(!books.contains(&last), "the restore has left the newer data in place");
    }
    bank.teller.transfer_some();
}

#[test]
fn ten_copies_of_postgresql_have_the_right_sum() {
    assert_every_copy_is_right(&Bank::open(Site::start(1), POSTGRES), 10, "base-backup");
}

#[test]
fn ten_copies_of_mariadb_on_xfs_have_the_right_sum() {
    assert_every_copy_is_right(&Bank::open(site_on("xfs"), MARIADB), 10, "frozen");
}

#[test]
fn ten_copies_of_redis_have_the_right_sum() {
    assert_every_copy_is_right(&Bank::open(Site::start(1), REDIS), 10, "frozen");
}

#[test]
fn ten_copies_of_sqlite_on_ext4_have_the_right_sum() {
    assert_every_copy_is_right(&Bank::open(site_on("ext4"), SQLITE), 10, "frozen");
}

#[test]
fn dumps_of_mariadb_have_the_right_sum() {
    assert_every_copy_is_right(&Bank::open(Site::start(1), &format!("{MARIADB}{DUMP}")), 2, "dump");
}

/// A transfer changes both halves of the file, and the copy waits between them for as long as a
/// dozen transfers take. A reflink has no middle, so this needs ext4.
#[test]
#[cfg_attr(not(feature = "planted-bugs"), ignore = "needs the feature `planted-bugs`")]
fn write_during_the_copy_gives_a_wrong_sum_only_if_the_freeze_is_taken_out() {
    let bank = Bank::open(site_on("ext4"), SQLITE);
    bank.site.servers.inject("web-1", COPY_DELAY, 400);
    let frozen = take_under_traffic(&bank, 1, "frozen");
    bank.site.servers.inject("web-1", "planted-bug::no-freeze", 1);
    let torn = take_under_traffic(&bank, 2, "frozen");

    restore(&bank, &frozen[0]).unwrap();
    let why = torn.iter().find_map(|taken| restore(&bank, taken).err());
    assert!(why.expect("the missing freeze is not noticed").starts_with("wrong sum"));
}

#[test]
fn copy_that_overruns_the_pause_is_discarded_and_the_service_goes_on() {
    let bank = Bank::open(Site::start(1), &format!("{SQLITE}backup.pause = '1s'"));
    let before = bank.volume("shop")["newest"]["number"].clone();
    let users = bank.teller.start_users();

    // The agent is stuck for this long, so another process has to thaw the service.
    bank.site.servers.inject("web-1", COPY_DELAY, 6000);
    bank.assert_refused("data snapshot shop", "backup.pause");
    assert_none_failed(users);
    let longest = bank.teller.longest_wait();
    assert!(longest < Duration::from_secs(4), "a user has waited for {longest:?}");

    assert_eq!(bank.volume("shop")["newest"]["number"], before);
    assert!(bank.wait_for_condition("data-snapshot-failed").contains("backup.pause"));
}

#[test]
fn cache_gets_no_snapshots_and_still_moves() {
    let bank = Bank::open(Site::start(2), &format!("{REDIS}backup = false"));
    let books = bank.teller.transfer_some();
    assert!(!bank.wait_for_condition("no-destination").contains("The data of shop+db"));
    assert!(bank.volume("shop+db")["newest"].is_null());

    bank.move_away("shop+db");
    assert_eq!(bank.teller.books(), books);
}
