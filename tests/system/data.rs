//! Snapshots, restores and moves of real databases, under the traffic of a small bank.

pub mod bank;
pub mod full;
mod teller;

use self::bank::{Bank, POSTGRES};
use crate::{client::text, site::Site};

#[test]
fn dropped_table_comes_back_and_the_database_moves_without_losing_a_row() {
    let bank = Bank::open(Site::start(2), POSTGRES);
    bank.wait_for_condition("no-destination");
    let risk = "The data of shop+db in production has no copy off";
    for command in ["status", "doctor"] {
        let said = text(&bank.site.swell(&[command]).stdout);
        assert!(said.contains(risk), "{command}: {said}");
    }
    bank.set_destination(&bank.path("destination"));

    bank.teller.get("upload/kept");
    bank.snapshot("shop");
    bank.teller.get("upload/later");
    bank.swell("data restore shop --yes");
    assert_eq!(bank.teller.get("uploads"), "kept");

    bank.restore_to_a_moment_and_undo();

    let users = bank.teller.start_users();
    bank.move_away("shop+db");
    bank.teller.wait_for_transfers(10);
    users.stop();
    bank.teller.assert_none_is_lost();
    bank.wait_until_safe("shop");
    bank.wait_until_safe("shop+db");
}
