//! Gets data back after a lost target or a harmful migration, and takes it to another place.

use std::{fs, process::Command};

use crate::{
    client::text,
    data::bank::{Bank, POSTGRES, SQLITE},
    servers::Setup,
    site::Site,
};

/// Continues the part of a database with a migration that empties all accounts.
const HARM: &str = "
[task.migrate]
command = ['/usr/bin/python3', 'bank.py', 'migrate', 'update accounts set balance = 0']
";

/// Each row has 1,920 bytes, which PostgreSQL stores as they are.
const BALLAST_ROWS: u32 = 500_000;

#[test]
fn one_command_restores_the_database_of_a_dead_target_to_another() {
    let site = Site::start_with(Setup::default().with_short_graces(), 3);
    for target in ["web-2", "web-3"] {
        site.ok(&["fleet", "label", target, "role=db", "--yes"]);
    }
    let bank = Bank::open(site, &format!("select.name = 'web-1'\n{POSTGRES}select.role = 'db'"));
    let books = bank.teller.transfer_some();
    let written_at = jiff::Timestamp::now().as_millisecond();
    bank.site.wait_until("the WAL has these transfers", |_| {
        bank.volume("shop+db")["newest"]["wal_until"].as_i64() > Some(written_at)
    });

    let dead = bank.home("shop+db");
    let heir = if dead == "web-2" { "web-3" } else { "web-2" };
    bank.site.servers.kill_machine(&dead);
    bank.site.wait_until("the target is lost", |client| {
        client.get(&format!("/v1/targets/{dead}"))["state"] == "lost"
    });
    bank.swell(&format!("data restore shop+db --to {heir} --yes"));
    assert_eq!(bank.teller.books(), books);

    bank.site.reboot(&dead);
    bank.site.wait_for_agents(3);
    bank.wait_for_condition("old-copy");
    bank.wait_until_saved("shop+db");
    bank.restore_to_a_moment_and_undo();
    bank.assert_only_copy_in_use("shop+db", heir);
}

#[test]
fn move_of_a_gigabyte_under_writes_loses_no_row() {
    let bank = Bank::open(Site::start(2), POSTGRES);
    let psql = |sql: &str| bank.site.ok(&["run", "shop+db", "--", "psql", "-hdb", "-Atc", sql]);
    psql(&format!(
        "create table ballast as \
         select n, repeat(md5(n::text), 60) as text from generate_series(1, {BALLAST_ROWS}) n"
    ));
    assert_eq!(psql("select pg_table_size('ballast') > 1e9").trim(), "t");

    let users = bank.teller.start_users();
    bank.move_away("shop+db");
    bank.teller.wait_for_transfers(10);
    users.stop();
    bank.teller.assert_none_is_lost();
    let intact = psql("select count(*) from ballast where text = repeat(md5(n::text), 60)");
    assert_eq!(intact.trim(), BALLAST_ROWS.to_string());
}

/// Deploys a harmful migration, and takes it back. Returns the number of snapshots that the deploy
/// has taken of the database.
#[track_caller]
fn undo_a_migration(database: &str) -> usize {
    let bank = Bank::open(Site::start(1), database);
    let snapshots = || bank.volume(bank.database)["snapshots"].as_array().unwrap().len();
    let books = bank.teller.transfer_some();
    let before = snapshots();

    let rollout = bank.deploy(&format!("{database}{HARM}"));
    let taken = snapshots() - before;
    bank.teller.audit().unwrap_err();

    let said = bank.swell(&format!("data restore {} --before {rollout} --yes", bank.database));
    assert_eq!(bank.teller.books(), books);
    assert!(said.contains("shop@1"), "the release that fits the schema is not named: {said}");
    taken
}

#[test]
fn restore_point_is_enough_to_undo_a_migration_of_postgresql() {
    assert_eq!(undo_a_migration(POSTGRES), 0);
}

#[test]
fn snapshot_before_a_migration_of_sqlite_undoes_it() {
    assert_eq!(undo_a_migration(SQLITE), 1);
}

#[test]
fn exported_data_is_a_plain_tar_file_that_another_cluster_imports() {
    let first = Bank::open(Site::start(1), SQLITE);
    let books = first.teller.transfer_some();
    first.teller.get("upload/photo");
    first.snapshot("shop");
    first.swell("data export shop shop.tar");

    // A person's own tar file has other owners, and no particular order.
    let folder = tempfile::tempdir().unwrap();
    let repack = "tar -xf $0 && tar --owner=1234 --group=1234 -cf own.tar uploads db";
    let mut command = Command::new("sh");
    command.args(["-c", repack]).arg(first.path("shop.tar")).current_dir(&folder);
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", text(&output.stderr));
    drop(first);

    let second = Bank::open(Site::start(1), SQLITE);
    fs::copy(folder.path().join("own.tar"), second.path("own.tar")).unwrap();
    second.swell("data import shop own.tar --yes");
    assert_eq!(second.teller.books(), books);
    assert_eq!(second.teller.get("uploads"), "photo");
    second.teller.get("sql/delete from transfers");
}
