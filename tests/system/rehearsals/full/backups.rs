//! Tests of backups, and `swell data open`.

use crate::{
    client::text,
    data::bank::{Bank, POSTGRES},
    rehearsals::wait_until_no_clone_is_left,
    site::Site,
};

#[test]
fn backup_whose_data_does_not_start_is_a_condition_until_a_later_one_does() {
    let bank = Bank::open(Site::start(1), POSTGRES);
    bank.teller.get("upload/poison");
    bank.snapshot("shop");
    bank.set_destination(&bank.path("destination"));
    bank.wait_for_condition("data-test-failed");
    assert!(bank.swell("data show shop").contains("the uploads are poisoned"));

    bank.swell("run shop -- rm uploads/poison");
    bank.snapshot("shop");
    bank.site.wait_until("the condition ends", |_| !bank.conditions().contains("data-test-failed"));
    assert!(bank.swell("data show shop+db").contains("restored and healthy"));
    wait_until_no_clone_is_left(&bank.site);
}

#[test]
fn dropped_column_is_recovered_from_opened_data_and_later_rows_stay() {
    let bank = Bank::open(Site::start(1), POSTGRES);
    let sql = |statement: &str| bank.teller.get(&format!("sql/{statement}"));
    sql("create table notes as select 1 as id, 'kept' as note");
    let moment = format!("{:.3}", jiff::Timestamp::now() + jiff::SignedDuration::from_millis(1));
    std::thread::sleep(std::time::Duration::from_millis(5));
    sql("alter table notes drop note");
    sql("insert into notes values (2)");
    bank.snapshot("shop+db");

    let query = "select format('update notes set note = %L where id = %s', note, id) from notes";
    let open =
        ["data", "open", "shop+db", "--at", &moment, "--", "psql", "-h", "db", "-Atc", query];
    let output = bank.site.swell(&open);
    assert!(output.status.success(), "{}{}", text(&output.stdout), text(&output.stderr));
    sql("alter table notes add note text");
    sql(text(&output.stdout).trim());
    assert_eq!(sql("select id || coalesce(note, '') from notes order by id"), "1kept 2");
    wait_until_no_clone_is_left(&bank.site);
}
