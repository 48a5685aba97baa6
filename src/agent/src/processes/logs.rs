//! Reads the output of a deployment's processes on this target as one sequence of lines. The last
//! processes that exited are included, because their output shows why. Functions that read files
//! block.

use std::{
    collections::{BTreeMap, VecDeque},
    fs, io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

use swell_sandbox::spool::{Frame, ROTATED_FILE, SPOOL_FILE, SpoolReader, Stream};
use swell_values::{
    ids::ServiceName,
    units::{Millis, Timestamp},
};
use swell_wire::service_logs::{
    LOG_LINE_BYTES_MAX, LOG_PAGE_BYTES, LOG_RUNS_MAX, LOG_TAIL_MAX, LogCursor, LogPage,
    LogPosition, LogStart, ServiceLine,
};

/// The subdirectory of a deployment's directory that holds the output of exited processes.
const ENDED_FOLDER: &str = "logs";

/// Number of ended processes of a deployment whose output is kept, up to 8 MiB each.
const ENDED_MAX: usize = 4;

/// Delay after which an unterminated line is shown as it is.
const PARTIAL_LINE_AFTER: Millis = Millis(500);

/// Maximum number of lines that are scanned to find the tail. A service may print lines as fast as
/// they are read.
const SCANNED_LINES_MAX: usize = 4 << 20;

/// Preserves the output of the process `name`, whose shim is about to be removed. If that fails,
/// the output is lost and the caller continues.
pub(crate) async fn keep(deployment: &Path, name: String) {
    let shim = deployment.join("instances").join(&name);
    let ended = deployment.join(ENDED_FOLDER);
    if let Ok(Err(error)) =
        tokio::task::spawn_blocking(move || link_output(&shim, &ended, &name)).await
    {
        tracing::warn!(dir = %deployment.display(), %error, "failed to keep the output of an instance");
    }
}

/// The directory in which [`keep`] preserves the output of the shim in `shim`.
pub(super) fn kept_dir(deployment: &Path, shim: &Path) -> PathBuf {
    deployment.join(ENDED_FOLDER).join(shim.file_name().unwrap_or_default())
}

fn link_output(shim: &Path, ended: &Path, name: &str) -> io::Result<()> {
    for (_, dir) in runs_in(ended).into_values().rev().skip(ENDED_MAX - 1) {
        fs::remove_dir_all(dir)?;
    }
    let kept = ended.join(name);
    // Link the older file first, so that a concurrent reader misses nothing.
    for file in [ROTATED_FILE, SPOOL_FILE]
        .into_iter()
        .filter(|file| shim.join(file).exists() && !kept.join(file).exists())
    {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&kept)?;
        fs::hard_link(shim.join(file), kept.join(file))?;
    }
    Ok(())
}

/// The directories named `SERVICE-RUN` in `folder`, by run number.
fn runs_in(folder: &Path) -> BTreeMap<u64, (ServiceName, PathBuf)> {
    let run = |entry: fs::DirEntry| {
        let name = entry.file_name();
        let (service, run) = name.to_str()?.rsplit_once('-')?;
        Some((run.parse().ok()?, (service.parse().ok()?, entry.path())))
    };
    fs::read_dir(folder).into_iter().flatten().flatten().filter_map(run).collect()
}

/// Reads a page of output from the directory of a deployment.
pub(crate) fn read_page(
    deployment: &Path,
    service: Option<&ServiceName>,
    start: LogStart,
    now: Timestamp,
) -> LogPage {
    // List the running processes first, so that one that exits in between is not missed.
    let mut runs = runs_in(&deployment.join("instances"));
    runs.extend(runs_in(&deployment.join(ENDED_FOLDER)));
    runs.retain(|_, (of, _)| service.is_none_or(|service| service == of));

    let lines_after = |cursor: &LogCursor| {
        let newest = runs.iter().skip(runs.len().saturating_sub(LOG_RUNS_MAX));
        by_time(
            newest
                .map(|(run, (service, dir))| {
                    RunLines::open(dir, service, *run, cursor.get(run).copied(), now)
                })
                .collect(),
        )
    };

    let mut next = match start {
        LogStart::After(cursor) => cursor,
        LogStart::Task(_) => return LogPage::default(),
        LogStart::Tail { lines, age_max } => {
            let since = Timestamp(age_max.map_or(0, |age| now.0.saturating_sub(age.0)));
            before_tail(lines_after(&LogCursor::new()), lines.min(LOG_TAIL_MAX) as usize, since)
        }
    };

    next.retain(|run, _| runs.contains_key(run));
    let mut lines = Vec::new();
    let mut weight = 0;
    for (line, end) in lines_after(&next) {
        if weight >= LOG_PAGE_BYTES {
            return LogPage { lines, next, has_more: true, task: None };
        }
        weight += line.weight();
        next.insert(line.run, end);
        lines.push(line);
    }
    LogPage { lines, next, has_more: false, task: None }
}

/// The cursor just before the last `count` lines, ignoring lines older than `since`.
fn before_tail(
    lines: impl Iterator<Item = (ServiceLine, LogPosition)>,
    count: usize,
    since: Timestamp,
) -> LogCursor {
    let mut cursor = LogCursor::new();
    let mut tail = VecDeque::new();
    for (line, end) in lines.take(SCANNED_LINES_MAX) {
        tail.push_back((line.run, end));
        let kept = if line.at < since { 0 } else { count };
        cursor.extend(tail.drain(..tail.len().saturating_sub(kept)));
    }
    cursor
}

fn by_time(runs: Vec<RunLines>) -> impl Iterator<Item = (ServiceLine, LogPosition)> {
    let mut runs: Vec<_> = runs.into_iter().map(Iterator::peekable).collect();
    std::iter::from_fn(move || {
        let (_, first) = runs
            .iter_mut()
            .filter_map(|run| Some((run.peek()?.0.at, run)))
            .min_by_key(|(at, _)| *at)?;
        first.next()
    })
}

/// The lines of one process, each with the position after it.
pub(super) struct RunLines {
    reader: SpoolReader,
    service: ServiceName,
    run: u64,
    /// The frame that contains `position`, if it has been read.
    frame: Option<Frame>,
    position: LogPosition,
    /// Whether the reader has seen the output before `position`. Only then is a gap reported.
    is_resumed: bool,
    now: Timestamp,
}

impl RunLines {
    pub fn open(
        dir: &Path,
        service: &ServiceName,
        run: u64,
        after: Option<LogPosition>,
        now: Timestamp,
    ) -> Self {
        let position = after.unwrap_or_default();
        let reader = SpoolReader::open(dir, position.frame);
        Self {
            reader,
            service: service.clone(),
            run,
            frame: None,
            position,
            is_resumed: after.is_some(),
            now,
        }
    }

    fn next_frame(&mut self) -> Option<Frame> {
        let damaged =
            |error: &_| tracing::debug!(%error, "failed to read the output of an instance");
        self.frame.take().or_else(|| self.reader.next_frame().inspect_err(damaged).ok()?)
    }

    fn line(&self, at: Timestamp, stream: Stream, bytes: &[u8]) -> (ServiceLine, LogPosition) {
        let text = String::from_utf8_lossy(bytes.strip_suffix(b"\n").unwrap_or(bytes)).into_owned();
        (
            ServiceLine {
                at,
                service: self.service.clone(),
                run: self.run,
                stderr: stream != Stream::Stdout,
                text,
            },
            self.position,
        )
    }
}

impl Iterator for RunLines {
    type Item = (ServiceLine, LogPosition);

    fn next(&mut self) -> Option<Self::Item> {
        let mut bytes = Vec::new();
        let mut begun = None;
        loop {
            let Some(frame) = self.next_frame() else {
                let is_old = |(at, _): &(Timestamp, Stream)| {
                    at.0.abs_diff(self.now.0) >= PARTIAL_LINE_AFTER.0
                };
                return begun.filter(is_old).map(|(at, stream)| self.line(at, stream, &bytes));
            };
            let (at, stream) = *begun.get_or_insert((frame.at, frame.stream));
            let is_after_gap = frame.offset != self.position.frame;
            if stream != frame.stream || is_after_gap && !bytes.is_empty() {
                self.frame = Some(frame);
                return Some(self.line(at, stream, &bytes));
            }

            if is_after_gap {
                self.position = LogPosition { frame: frame.offset, within: 0 };
                if self.is_resumed {
                    self.frame = Some(frame);
                    return Some(self.line(
                        at,
                        Stream::Note,
                        b"(output is missing here: it was written faster than it was read)",
                    ));
                }
            }

            let rest = frame.bytes.get(self.position.within as usize..).unwrap_or_default();
            let fitting = &rest[..rest.len().min(LOG_LINE_BYTES_MAX - bytes.len())];
            let part = fitting.split_inclusive(|byte| *byte == b'\n').next().unwrap_or_default();
            bytes.extend_from_slice(part);
            if part.len() == rest.len() {
                self.position = LogPosition { frame: frame.next_offset, within: 0 };
            } else {
                self.position.within += part.len() as u32;
                self.frame = Some(frame);
            }

            if bytes.ends_with(b"\n") || bytes.len() == LOG_LINE_BYTES_MAX {
                return Some(self.line(at, stream, &bytes));
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use swell_sandbox::spool::{OutputPolicy, SpoolWriter};

    const ALL: LogStart = LogStart::Tail { lines: u32::MAX, age_max: None };

    fn spool(deployment: &Path, name: &str, file_bytes: u64) -> impl FnMut(u64, &[u8]) + use<> {
        let dir = deployment.join("instances").join(name);
        fs::create_dir_all(&dir).unwrap();
        let mut writer = SpoolWriter::create(&dir, OutputPolicy::Rotate { file_bytes }).unwrap();
        move |at, bytes| writer.append(Timestamp(at), Stream::Stdout, bytes)
    }

    /// Reads the lines of all pages from `start` on, and advances `start` past them.
    fn read(deployment: &Path, start: &mut LogStart, now: u64) -> Vec<String> {
        let mut texts = Vec::new();
        loop {
            let page = read_page(deployment, None, start.clone(), Timestamp(now));
            assert!(page.is_bounded());
            texts.extend(page.lines.into_iter().map(|line| line.text));
            *start = LogStart::After(page.next);
            if !page.has_more {
                return texts;
            }
        }
    }

    #[test]
    fn lines_of_services_are_joined_merged_and_read_once() {
        let dir = tempfile::tempdir().unwrap();
        let mut web = spool(dir.path(), "web-1", 1 << 20);
        let mut worker = spool(dir.path(), "mail-worker-2", 1 << 20);
        web(1, b"a\nb\ncaf\xc3");
        worker(2, b"d\n");
        web(3, b"\xa9\ne\nhalf");

        let mut start = LogStart::Tail { lines: 4, age_max: None };
        assert_eq!(read(dir.path(), &mut start, 4), ["b", "café", "d", "e"]);
        assert_eq!(
            read(dir.path(), &mut LogStart::Tail { lines: 9, age_max: Some(Millis(2)) }, 4),
            ["d", "e"]
        );

        web(5, b"way\nprompt");
        assert_eq!(read(dir.path(), &mut start, 6), ["halfway"]);
        assert_eq!(read(dir.path(), &mut start, 600), ["prompt"]);
        assert_eq!(
            read_page(dir.path(), Some(&"mail-worker".parse().unwrap()), ALL, Timestamp(9))
                .lines
                .len(),
            1
        );
    }

    #[test]
    fn pages_are_bounded_whatever_is_printed_and_a_gap_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let mut start = ALL;
        let mut web = spool(dir.path(), "web-1", 100_000);
        web(1, &[0xff; 10 * LOG_LINE_BYTES_MAX]);
        web(1, &[b'\n'; 2000]);
        assert_eq!(read(dir.path(), &mut start, 2).len(), 2010);
        web(2, &vec![b'x'; 400_000]);
        assert!(read(dir.path(), &mut start, 3)[0].contains("missing"));
    }

    #[tokio::test]
    async fn output_of_the_last_ended_processes_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let mut followed = ALL;
        let mut all = ALL;
        for run in 1..=6 {
            let name = format!("web-{run}");
            spool(dir.path(), &name, 1000)(run, format!("{run}\n").as_bytes());
            assert_eq!(read(dir.path(), &mut followed, 9), [run.to_string()]);
            keep(dir.path(), name).await;
            fs::remove_dir_all(dir.path().join("instances")).unwrap();
        }
        assert_eq!(read(dir.path(), &mut all, 9), ["3", "4", "5", "6"]);
    }
}
