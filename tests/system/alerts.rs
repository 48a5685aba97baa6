//! Breaks parts of a cluster, and checks that each failure shows in `swell status`, `swell doctor`,
//! the dashboard's overview, a metric and a notification, and that it clears in all of them.

mod full;
mod on_call;

use std::fs;

use crate::{harness::require_root, servers::Setup};
use on_call::{OnCall, fill, small_disk};

#[test]
fn backup_that_fails_on_a_full_disk_is_reported_until_one_succeeds() {
    require_root();
    let cluster =
        OnCall::start(Setup { servers: 1, runners: 1, ..Setup::default() }.with_short_graces());
    let client = cluster.client();
    let disk = small_disk(&cluster.servers, "backups");
    let filler = fill(&disk);

    client.ok(&["backup", "keygen", "key"]);
    let config = client.folder.path().join("server.toml");
    let schedule = format!("[backup]\nfolder = {disk:?}\nrecipients = ['key.pub']\nevery = '3s'\n");
    fs::write(&config, fs::read_to_string(&config).unwrap() + &schedule).unwrap();
    cluster.servers.restart(1);
    cluster.servers.wait_ready(1);
    cluster.assert_shown("backup-failed", "free some space");
    assert_eq!(cluster.metric("swell_backup_age_seconds"), None);

    fs::remove_file(filler).unwrap();
    cluster.assert_cleared(&["backup-failed"]);
    assert!(cluster.metric("swell_backup_age_seconds").is_some_and(|age| age < 60.0));
}
