//! Tests reading pages from real spools. Each page gets no time, so every line ends a page.

use std::{collections::BTreeSet, fs, path::PathBuf};

use swell_sandbox::spool::{OutputPolicy, SPOOL_FILE, SpoolWriter, Stream};
use swell_values::units::Millis;
use swell_wire::service_logs::{LOG_LINE_BYTES_MAX, LogFilter};

use super::*;

struct Target {
    folder: tempfile::TempDir,
    kept: KeptOutput,
}

/// What a reader got from all pages.
#[derive(Default)]
struct Read {
    texts: Vec<String>,
    skipped: u64,
    gaps: BTreeSet<LogGap>,
}

impl Target {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        Self { kept: KeptOutput::open(folder.path()), folder }
    }

    fn shim(&self, name: &str) -> PathBuf {
        self.folder.path().join("instances").join(name)
    }

    fn spool(&self, name: &str, file_bytes: u64) -> impl FnMut(u64, &[u8]) + use<> {
        let dir = self.shim(name);
        fs::create_dir_all(&dir).unwrap();
        let mut writer = SpoolWriter::create(&dir, OutputPolicy::Rotate { file_bytes }).unwrap();
        move |at, bytes| writer.append(Timestamp(at), Stream::Stdout, bytes)
    }

    fn end(&self, name: &str) {
        self.kept.keep(self.folder.path(), &self.shim(name)).unwrap();
        fs::remove_dir_all(self.shim(name)).unwrap();
    }

    fn page(&self, scan: &LogScan, now: u64, deadline: Instant) -> LogPage {
        let log = DeploymentLog { folder: self.folder.path(), service: None, kept: &self.kept };
        let page = log.read_page(scan.clone(), Timestamp(now), deadline);
        assert!(page.is_bounded());
        page
    }

    /// Reads all pages of `scan`, and advances it past them.
    fn read(&self, scan: &mut LogScan, now: u64) -> Read {
        let mut read = Read::default();
        loop {
            let page = self.page(scan, now, Instant::now());
            if scan.skip != LogScan::COUNT {
                scan.skip = if page.lines.is_empty() { scan.skip - page.skipped } else { 0 };
            }
            scan.after = page.next;
            scan.reached = page.reached;
            read.texts.extend(page.lines.into_iter().map(|line| line.text));
            read.skipped += page.skipped;
            read.gaps.extend(page.gaps);
            if !page.has_more {
                return read;
            }
        }
    }

    fn filtered(&self, filter: LogFilter) -> Read {
        self.read(&mut LogScan { filter, ..LogScan::default() }, 1000)
    }
}

fn search(text: &str) -> LogFilter {
    LogFilter { search: Some(text.to_owned()), ..LogFilter::default() }
}

fn web() -> ServiceName {
    "web".parse().unwrap()
}

#[test]
fn lines_of_services_are_joined_merged_and_read_once() {
    let target = Target::new();
    let mut web = target.spool("web-1", 1 << 20);
    let mut worker = target.spool("mail-worker-2", 1 << 20);
    web(1, b"a\nb\ncaf\xc3");
    worker(2, b"d\n");
    web(3, b"\xa9\ne\nhalf");

    let mut scan = LogScan { skip: 1, ..LogScan::default() };
    assert_eq!(target.read(&mut scan, 4).texts, ["b", "café", "d", "e"]);
    web(5, b"way\nprompt");
    assert_eq!(target.read(&mut scan, 6).texts, ["halfway"]);
    assert_eq!(target.read(&mut scan, 600).texts, ["prompt"]);
}

#[test]
fn filter_covers_running_and_ended_processes() {
    let target = Target::new();
    target.spool("web-1", 1 << 20)(100, b"up\nERROR: crash\n");
    target.end("web-1");
    let mut web = target.spool("web-2", 1 << 20);
    web(200, b"up again\n");
    web(300, b"another error\n");

    assert_eq!(target.filtered(search("error")).texts, ["ERROR: crash", "another error"]);
    let until = Some(Timestamp(200));
    let between = LogFilter { since: Timestamp(200), until, ..LogFilter::default() };
    assert_eq!(target.filtered(between).texts, ["up again"]);
    let recent = LogFilter { age_max: Some(Millis(750)), ..search("error") };
    assert_eq!(target.filtered(recent).texts, ["another error"]);

    let began = Some(Timestamp(250));
    let counted =
        target.read(&mut LogScan { skip: LogScan::COUNT, began, ..LogScan::default() }, 999);
    assert_eq!(counted.skipped, 3);
    assert_eq!(counted.texts.len(), 0);
}

#[test]
fn pages_are_bounded_whatever_is_printed() {
    let target = Target::new();
    let mut web = target.spool("web-1", 4 << 20);
    web(1, &[0xff; 10 * LOG_LINE_BYTES_MAX]);
    web(1, &[b'\n'; 2000]);
    let mut scan = LogScan::default();
    let mut count = 0;
    loop {
        let page = target.page(&scan, 2, Instant::now() + Duration::from_secs(60));
        count += page.lines.len();
        scan.after = page.next;
        if !page.has_more {
            break;
        }
    }
    assert_eq!(count, 2010);
}

#[test]
fn long_line_is_kept_whole_and_a_longer_one_is_split_between_characters_into_marked_parts() {
    let target = Target::new();
    let long = "é".repeat(10_000);
    let longer = format!("x{}needle", "é".repeat(LOG_LINE_BYTES_MAX / 2));
    target.spool("web-1", 1 << 20)(1, format!("{long}\n{longer}\n").as_bytes());

    let all = target.filtered(LogFilter::default());
    assert_eq!(all.texts[0], long);
    assert_eq!((all.texts[1..].concat(), all.gaps), (longer, [LogGap::SplitLine].into()));
    let page = target.page(&LogScan::default(), 2, Instant::now() + Duration::from_secs(60));
    assert_eq!(Vec::from_iter(page.lines.iter().map(|line| line.is_partial)), [false, true]);

    let found = target.filtered(search("needle"));
    assert_eq!((found.texts, found.gaps), (vec!["éneedle".to_owned()], [LogGap::CutLine].into()));
}

#[test]
fn rotation_is_reported_to_the_readers_who_miss_something() {
    let target = Target::new();
    let mut print = target.spool("web-1", 20);
    print(1, b"a\n");
    let mut follower = LogScan::default();
    assert!(target.read(&mut follower, 2).gaps.is_empty());
    print(2, b"b\n");
    print(3, b"c\n");
    print(4, b"d\n");

    let until = Timestamp(3);
    let overtaken = BTreeSet::from([LogGap::Overtaken { service: web(), until }]);
    // The lines that this reader wanted to skip are gone, so it skips no others.
    let behind = target.read(&mut LogScan { skip: 1, ..follower }, 5);
    assert_eq!(behind.texts, ["c", "d"]);
    assert_eq!(behind.gaps, overtaken);
    let deleted = BTreeSet::from([LogGap::Deleted { service: web(), until }]);
    assert_eq!(target.filtered(search("no match")).gaps, deleted);
    let later = target.filtered(LogFilter { since: Timestamp(4), ..LogFilter::default() });
    assert!(later.texts == ["d"] && later.gaps.is_empty());
}

#[test]
fn first_crash_of_a_loop_is_kept_until_the_limit_and_its_deletion_is_reported() {
    let target = Target::new();
    let crash = |run: u64| {
        let name = format!("web-{run}");
        target.spool(&name, 1000)(run, format!("crash {run}.\n").as_bytes());
        target.end(&name);
    };
    (1..=100).for_each(crash);
    let kept = target.filtered(search("crash 1."));
    assert!(kept.texts == ["crash 1."] && kept.gaps.is_empty());

    crash(101);
    let target = Target { kept: KeptOutput::open(target.folder.path()), folder: target.folder };
    let gone = target.filtered(search("crash 1."));
    assert!(gone.texts.is_empty() && matches!(gone.gaps.first(), Some(LogGap::Deleted { .. })));
}

#[test]
fn damaged_spool_and_departed_deployment_are_reported() {
    let target = Target::new();
    target.spool("web-1", 1000)(1, b"a\n");
    let spool = target.shim("web-1").join(SPOOL_FILE);
    fs::write(&spool, [fs::read(&spool).unwrap(), vec![0xff; 20]].concat()).unwrap();
    let read = target.filtered(LogFilter::default());
    assert_eq!(read.texts, ["a"]);
    assert_eq!(read.gaps, [LogGap::Unreadable { service: web() }].into());

    target.kept.keep_departed(target.folder.path());
    fs::remove_dir_all(target.shim("web-1")).unwrap();
    let gaps = target.filtered(LogFilter::default()).gaps;
    assert!(matches!(gaps.first(), Some(LogGap::Deleted { .. })), "{gaps:?}");
}

#[test]
fn output_outlives_a_departure_until_it_is_too_old() {
    let target = Target::new();
    let deployment = target.folder.path();
    target.spool("web-7", 1000)(1, b"before\n");
    target.end("web-7");
    target.kept.keep_departed(deployment);
    fs::remove_dir_all(deployment.join("logs")).unwrap();
    assert_eq!(target.kept.last_departed_run(deployment), 7);

    target.spool("web-8", 1000)(2, b"after\n");
    target.kept.sweep(Duration::from_secs(3600), |_| deployment.to_owned()).unwrap();
    let kept = target.filtered(LogFilter::default());
    assert_eq!(kept.texts, ["before", "after"]);
    assert!(kept.gaps.is_empty(), "{:?}", kept.gaps);

    target.kept.sweep(Duration::ZERO, |_| deployment.to_owned()).unwrap();
    let swept = target.filtered(LogFilter::default());
    assert_eq!(swept.texts, ["after"]);
    assert!(matches!(swept.gaps.first(), Some(LogGap::Deleted { .. })), "{:?}", swept.gaps);
}
