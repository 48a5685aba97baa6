//! Tests which files `swell backup create` leaves on disk, and which flags of backups go together.

use std::{fs, sync::Arc};

use super::fake::{Fake, Reply, typed, until};
use crate::Exit;

#[tokio::test]
async fn interrupted_backup_leaves_no_file() {
    let server = Fake::start(|_| Reply::Stream(vec!["the beginning".to_owned()], true)).await;
    let folder = tempfile::tempdir().unwrap();
    let [file, key] = ["new", "key.pub"].map(|name| folder.path().join(name).display().to_string());
    fs::write(&key, "age1pq1\n").unwrap();
    let running = typed(&server.addr, &["backup", "create", &file, "--to", &key]);
    let context = Arc::clone(&running.context);
    let end = tokio::spawn(running.run());
    let files = || fs::read_dir(folder.path()).unwrap().count();
    until("the unfinished file", || files() == 2).await;
    context.interrupt.press();
    assert_eq!((end.await.unwrap().exit, files()), (Exit::Failed, 1));
}

#[test]
fn flags_of_a_destination_need_the_command_that_they_belong_to() {
    let is_valid = |flags: &str| {
        let words = ["swell", "setup"].into_iter().chain(flags.split(' '));
        <crate::Cli as clap::Parser>::try_parse_from(words).is_ok()
    };
    for flags in [
        "--destination /far",
        "--destination s3://far --credentials file --to key.pub --no-acme",
        "--restore /far --key key --generation 1 --skip-damaged",
    ] {
        assert!(is_valid(flags), "{flags}");
    }
    for flags in [
        "--restore /far",
        "--restore /far --key key --destination /far",
        "--restore /far --key key --no-acme",
        "--destination /far --generation 1",
        "--key key",
    ] {
        assert!(!is_valid(flags), "{flags}");
    }
}
