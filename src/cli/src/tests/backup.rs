//! Tests which files `swell backup create` leaves on disk.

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
