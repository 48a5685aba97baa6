//! Tracks which log lines of services were already printed, so that they are not repeated when the
//! log is read again, possibly from another server.

use std::collections::BTreeMap;

use swell_wire::service_logs::LOG_RUNS_MAX;

/// The newest printed line of each process, by target and run.
#[derive(Default)]
pub struct PrintedLines(BTreeMap<String, BTreeMap<u64, Newest>>);

#[derive(Default)]
struct Newest {
    at: u64,
    /// Number of printed lines with the timestamp `at`.
    count: u64,
    /// How many of those lines are still expected again after a rewind. `None` once a new line has
    /// arrived.
    repeated: Option<u64>,
}

impl PrintedLines {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records that the log is about to be read again from an earlier time.
    pub fn rewind(&mut self) {
        for newest in self.0.values_mut().flat_map(BTreeMap::values_mut) {
            newest.repeated = Some(newest.count);
        }
    }

    /// Records a line with the timestamp `at` as printed. Returns false if it was already printed.
    pub fn insert(&mut self, target: &str, run: u64, at: u64) -> bool {
        let runs = self.0.entry(target.to_owned()).or_default();
        if runs.len() > LOG_RUNS_MAX {
            runs.pop_first();
        }

        let newest = runs.entry(run).or_default();
        match newest.repeated {
            Some(_) if at < newest.at => {}
            Some(left @ 1..) if at == newest.at => newest.repeated = Some(left - 1),
            _ => {
                *newest = Newest {
                    at,
                    count: if at == newest.at { newest.count + 1 } else { 1 },
                    repeated: None,
                }
            }
        }
        newest.repeated.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_is_new_once_wherever_the_log_breaks() {
        let lines = [(1, 5), (1, 5), (2, 5), (1, 7), (1, 7), (1, 7), (2, 8)];

        for (first, second) in (0..8).flat_map(|first| (0..8).map(move |second| (first, second))) {
            let mut printed = PrintedLines::default();
            let mut shown = Vec::new();
            for end in [first, second, lines.len()] {
                shown.extend((0..end).filter(|index| {
                    let (run, at) = lines[*index];
                    printed.insert("web-1", run, at)
                }));
                printed.rewind();
            }
            assert_eq!(shown, [0, 1, 2, 3, 4, 5, 6]);
        }
    }
}
