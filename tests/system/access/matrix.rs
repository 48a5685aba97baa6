//! Reads and writes `matrix.txt`, whose head describes its format.

use super::site::{Answer, MARKER, OUTPUT_MARKER, file};

/// The columns.
pub const CALLERS: [&str; 15] = [
    "viewer",
    "developer",
    "operator",
    "owner",
    "service",
    "other-viewer",
    "other-developer",
    "other-operator",
    "other-owner",
    "other-service",
    "default-developer",
    "no-team",
    "agent",
    "anonymous",
    "admin",
];
const COLUMNS_IN_GROUP: usize = 5;

pub struct Matrix(String);

pub struct Row<'m> {
    recorded: &'m str,
    /// `METHOD PATH [BODY]`, with variables.
    pub request: &'m str,
}

impl<'m> Row<'m> {
    fn parse(line: &'m str) -> Option<Self> {
        if line.is_empty() || line.starts_with('#') {
            return None;
        }
        let (recorded, request) = line.rsplit_once("| ").unwrap_or(("", line));
        Some(Self { recorded, request })
    }

    /// Whether the row calls the operation with this method and this pattern of a path.
    pub fn calls(&self, method: &str, pattern: &str) -> bool {
        let words: Vec<&str> = self.request.split([' ', '?']).collect();
        let mut pairs = words[1].split('/').zip(pattern.split('/'));

        words[0].eq_ignore_ascii_case(method)
            && words[1].split('/').count() == pattern.split('/').count()
            && pairs.all(|(part, wanted)| part == wanted || wanted.starts_with('{'))
    }
}

impl Matrix {
    pub fn read() -> Self {
        Self(std::fs::read_to_string(file("matrix.txt")).unwrap())
    }

    pub fn rows(&self) -> impl Iterator<Item = Row<'_>> {
        self.0.lines().filter_map(Row::parse)
    }

    /// Describes how `answers`, which has an entry for each row, differs from the record.
    pub fn compare(&self, answers: &[Vec<Answer>]) -> Vec<String> {
        if std::env::var_os("UPDATE_SNAPSHOTS").is_some() {
            self.record(answers);
            return Vec::new();
        }

        let mut differences = Vec::new();
        for (row, answers) in self.rows().zip(answers) {
            let mut recorded = row.recorded.split([' ', '|']).filter(|cell| !cell.is_empty());
            for (caller, answer) in CALLERS.iter().zip(answers) {
                let expected = recorded.next().unwrap_or("nothing");
                let found = cell(answer);
                if found != expected {
                    differences.push(format!(
                        "{}: {caller} gets {found} instead of {expected}: {:.400}",
                        row.request, answer.text
                    ));
                }
            }
        }
        differences
    }

    fn record(&self, answers: &[Vec<Answer>]) {
        let mut answers = answers.iter();
        let mut text = String::new();
        for line in self.0.lines() {
            let Some(row) = Row::parse(line) else {
                text += &format!("{line}\n");
                continue;
            };
            for group in answers.next().unwrap().chunks(COLUMNS_IN_GROUP) {
                text.extend(group.iter().map(|answer| format!("{:4}", cell(answer))));
                text += "| ";
            }
            text += &format!("{}\n", row.request);
        }
        std::fs::write(file("matrix.txt"), text).unwrap();
    }
}

fn cell(answer: &Answer) -> String {
    let was_held_back =
        answer.status == 412 || (answer.status == 422 && answer.text.contains("If-Match"));
    if answer.status >= 400 && !was_held_back {
        answer.status.to_string()
    } else if answer.text.contains(OUTPUT_MARKER) {
        "ok!".to_owned()
    } else if answer.text.contains(MARKER) {
        "ok*".to_owned()
    } else {
        "ok".to_owned()
    }
}
