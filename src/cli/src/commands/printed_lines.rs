//! Tells the lines of services that were printed from new ones, when their log is read again at
//! another server. Knows nothing of how it is read.

use std::collections::BTreeMap;

use serde_json::Value;

use swell_model::service_logs::LOG_RUNS_MAX;

/// The newest printed line of each process, by target and run.
#[derive(Default)]
pub struct PrintedLines(BTreeMap<String, BTreeMap<u64, Newest>>);

#[derive(Default)]
struct Newest {
    at: u64,
    /// Printed lines of that same time.
    count: u64,
    /// Those of them that are still to come again; none once there was a new line.
    repeated: Option<u64>,
}

impl PrintedLines {
    /// Notes that lines come again from some earlier time on.
    pub fn rewind(&mut self) {
        self.0
            .values_mut()
            .flat_map(BTreeMap::values_mut)
            .for_each(|newest| newest.repeated = Some(newest.count));
    }

    /// Counts `entry` as printed. False if it was before.
    pub fn insert(&mut self, entry: &Value) -> bool {
        let (Some(target), Some(run), Some(at)) =
            (entry["target"].as_str(), entry["run"].as_u64(), entry["at"].as_u64())
        else {
            return true;
        };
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
        let lines =
            lines.map(|(run, at)| serde_json::json!({ "target": "web-1", "run": run, "at": at }));
        for (first, second) in (0..8).flat_map(|first| (0..8).map(move |second| (first, second))) {
            let (mut printed, mut shown) = (PrintedLines::default(), Vec::new());
            for end in [first, second, lines.len()] {
                shown.extend((0..end).filter(|index| printed.insert(&lines[*index])));
                printed.rewind();
            }
            assert_eq!(shown, [0, 1, 2, 3, 4, 5, 6]);
        }
    }
}
