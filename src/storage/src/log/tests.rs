//! Tests that acknowledged entries are stored in order and without holes, and that damage is
//! refused with the name of the file.

#![allow(clippy::unwrap_used)]

use std::{fs, path::PathBuf, sync::mpsc as std_mpsc, time::Duration};

use tempfile::TempDir;

use super::*;

fn entries(range: Range<u64>) -> Vec<(u64, Vec<u8>)> {
    range.map(|index| (index, vec![index as u8; 100])).collect()
}

async fn append(log: &RaftLog, range: Range<u64>) {
    let (done, answers) = oneshot::channel();
    log.append(entries(range), Box::new(move |result| done.send(result).unwrap())).await.unwrap();
    answers.await.unwrap().unwrap();
}

fn first_bytes(log: &RaftLog) -> Vec<u8> {
    log.read(0..u64::MAX, usize::MAX).unwrap().iter().map(|entry| entry[0]).collect()
}

#[test]
fn previous_version_can_open_its_log_until_it_is_fenced() {
    let dir = TempDir::new().unwrap();
    let open_as_previous = || {
        let options = rocks::options();
        let families = rocks::families(&options, [ENTRIES, META, FORMER_FENCE]);
        DB::open_cf_descriptors(&options, dir.path(), families).map(drop)
    };
    open_as_previous().unwrap();

    assert!(!RaftLog::open(dir.path()).unwrap().is_fenced());
    open_as_previous().unwrap();

    drop(RaftLog::open(dir.path()).unwrap().fence().unwrap());
    assert!(open_as_previous().unwrap_err().to_string().contains(FENCE));
    assert!(RaftLog::open(dir.path()).unwrap().is_fenced());
}

#[tokio::test]
async fn writer_has_the_priority_of_consensus() {
    fn niceness() -> String {
        let stat = fs::read_to_string("/proc/thread-self/stat").unwrap();
        // The 19th field; the second is a name in parentheses.
        stat.rsplit_once(") ").unwrap().1.split(' ').nth(16).unwrap().to_owned()
    }

    let raised = thread::spawn(|| {
        swell_system::priority::raise();
        niceness()
    });
    assert_eq!(raised.join().unwrap(), "-10", "this test needs root, to raise a priority");

    let dir = TempDir::new().unwrap();
    let log = RaftLog::open(dir.path()).unwrap();
    let (done, of_writer) = oneshot::channel();
    log.append(entries(0..1), Box::new(move |_| done.send(niceness()).unwrap())).await.unwrap();
    assert_eq!(of_writer.await.unwrap(), "-10");
}

#[tokio::test]
async fn reopened_log_keeps_what_was_appended_truncated_and_purged() {
    let dir = TempDir::new().unwrap();
    let log = RaftLog::open(dir.path()).unwrap();
    assert_eq!(log.bounds(), (0..0, None));
    append(&log, 0..9).await;
    log.save_vote(vec![7]).await.unwrap();
    assert_eq!(log.flushed().last(), Some(8));

    log.truncate(8).await.unwrap();
    assert_eq!(log.flushed().last(), Some(7), "what was removed may be written again otherwise");
    append(&log, 8..11).await;
    log.purge(2, vec![2]).await.unwrap();
    assert_eq!(first_bytes(&log), [3, 4, 5, 6, 7, 8, 9, 10]);
    assert_eq!(log.read(4..8, 150).unwrap().len(), 2, "as many as fit, and one more");
    assert_eq!(log.read(4..8, 0).unwrap().len(), 1, "one at least");
    assert!(log.append(entries(20..21), Box::new(|_| ())).await.is_err(), "never a hole");

    drop(log);
    let log = RaftLog::open(dir.path()).unwrap();
    assert_eq!((log.bounds(), log.vote()), ((3..11, Some(vec![2])), Some(vec![7])));
    assert_eq!(first_bytes(&log), [3, 4, 5, 6, 7, 8, 9, 10]);

    // This happens when an installed snapshot is ahead of the log.
    log.purge(50, vec![50]).await.unwrap();
    assert_eq!((log.bounds(), log.flushed().last()), ((51..51, Some(vec![50])), Some(50)));
    append(&log, 51..53).await;
    drop(log);
    assert_eq!(first_bytes(&RaftLog::open(dir.path()).unwrap()), [51, 52]);
}

#[tokio::test]
async fn log_that_is_purged_again_and_again_keeps_few_files() {
    let dir = TempDir::new().unwrap();
    let log = RaftLog::open(dir.path()).unwrap();
    let db = &log.shared().db;
    let mut files = Vec::new();

    // Creates a file for every ten entries. Every fifth file also has a purge, which leaves fifteen
    // entries.
    for end in (10..=1500).step_by(10) {
        append(&log, end - 10..end).await;
        if end % 50 == 0 {
            log.purge(end - 16, vec![0]).await.unwrap();
        }
        for family in [ENTRIES, META] {
            db.flush_cf(log.shared().family(family).unwrap()).unwrap();
        }
        db.wait_for_compact(&rocksdb::WaitForCompactOptions::default()).unwrap();
        files.push(db.live_files().unwrap().len());
    }
    assert!(files.iter().all(|files| *files <= 16), "files after each flush: {files:?}");
}

#[tokio::test]
async fn callbacks_keep_the_order_of_the_queue() {
    let dir = TempDir::new().unwrap();
    let log = RaftLog::open(dir.path()).unwrap();
    let (answers, order) = std_mpsc::channel();
    for index in 0..500_u64 {
        let answers = answers.clone();
        log.append(
            entries(index..index + 1),
            Box::new(move |result| answers.send((index, result.is_ok())).unwrap()),
        )
        .await
        .unwrap();
        assert_eq!(log.read(index..index + 1, 1).unwrap().len(), 1, "readable at once");
    }

    for index in 0..500 {
        assert_eq!(order.recv_timeout(Duration::from_secs(20)).unwrap(), (index, true));
    }
    assert_eq!(log.read(0..500, usize::MAX).unwrap().len(), 500);
}

/// The write-ahead log that holds the entries.
fn newest(dir: &Path, extension: &str) -> PathBuf {
    let files = files::entries(dir).unwrap();
    files
        .into_iter()
        .rfind(|path| path.extension().is_some_and(|found| found == extension))
        .unwrap()
}

#[tokio::test]
async fn flipped_byte_in_the_log_is_refused_by_file_name() {
    let dir = TempDir::new().unwrap();
    let log = RaftLog::open(dir.path()).unwrap();
    for index in 0..20 {
        append(&log, index..index + 1).await;
    }

    drop(log);
    let path = newest(dir.path(), "log");
    let good = fs::read(&path).unwrap();
    for position in [40, good.len() / 2, good.len() - 20] {
        let mut bad = good.clone();
        bad[position] ^= 4;
        fs::write(&path, bad).unwrap();
        let error = RaftLog::open(dir.path()).err().unwrap();
        assert!(matches!(error, StorageError::Damaged { .. }), "{error}");
        let folder = dir.path().to_str().unwrap();
        let file = path.file_name().unwrap().to_str().unwrap();
        assert!(error.to_string().contains(folder) && error.to_string().contains(file), "{error}");
        fs::write(&path, &good).unwrap();
    }

    assert_eq!(
        first_bytes(&RaftLog::open(dir.path()).unwrap()).len(),
        20,
        "refusing repaired nothing"
    );
}

#[tokio::test]
async fn write_that_a_kill_cut_off_is_dropped() {
    let dir = TempDir::new().unwrap();
    let log = RaftLog::open(dir.path()).unwrap();
    append(&log, 0..1).await;
    append(&log, 1..2).await;
    drop(log);
    let path = newest(dir.path(), "log");
    let good = fs::read(&path).unwrap();
    fs::write(&path, &good[..good.len() - 30]).unwrap();
    assert_eq!(first_bytes(&RaftLog::open(dir.path()).unwrap()), [0]);
}

#[tokio::test]
async fn damaged_table_file_of_the_log_is_refused_by_name() {
    let dir = TempDir::new().unwrap();
    let log = RaftLog::open(dir.path()).unwrap();
    append(&log, 0..50).await;
    log.shared().db.flush_cf(log.shared().family(ENTRIES).unwrap()).unwrap();
    drop(log);

    let path = newest(dir.path(), "sst");
    let good = fs::read(&path).unwrap();
    let flipped: Vec<u8> =
        good.iter().enumerate().map(|(n, byte)| byte ^ u8::from(n == 30)).collect();
    for bad in [&flipped[..], &good[..good.len() / 2]] {
        fs::write(&path, bad).unwrap();
        let error = RaftLog::open(dir.path()).err().unwrap().to_string();
        assert!(
            error.contains(path.file_name().unwrap().to_str().unwrap())
                && error.contains("damaged"),
            "{error}"
        );
    }
    fs::write(&path, good).unwrap();
    assert_eq!(first_bytes(&RaftLog::open(dir.path()).unwrap()).len(), 50);
}
