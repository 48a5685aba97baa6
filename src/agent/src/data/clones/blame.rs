//! Decides whether a failure in a clone says something about the release, or may be the clone's own
//! fault. Pure.

use swell_records::{
    clone::{Obstacle, Part},
    task::TaskExit,
};
use swell_values::{ids::TargetName, units::Millis};

/// What databases and their clients say about a statement that does not fit the schema or the rows,
/// in lower case. No sealed network causes that.
const MISFITS: [&str; 14] = [
    "does not exist",
    "doesn't exist",
    "no such column",
    "no such table",
    "has no column named",
    "unknown column",
    "missing attribute",
    "violates ",
    "constraint failed",
    "could not create unique index",
    "contains null values",
    "invalid input syntax",
    "value too long",
    "duplicate entry",
];

/// What they say about a statement that has lost against another one.
const COLLISIONS: [&str; 3] = ["deadlock", "database is locked", "lock timeout"];

/// A failure, with all that may explain it.
pub(super) struct Failure<'f> {
    pub part: Part,
    /// None for a request, and for a service that kept running.
    pub exit: Option<&'f TaskExit>,
    /// Standard output and standard error, not yet masked.
    pub output: &'f str,
    pub has_tried_outside: bool,
    pub has_run_out_of_memory: bool,
    /// What the clone lacks, besides a network.
    pub lack: Option<Obstacle>,
    /// The time that it was given.
    pub timeout: Millis,
    pub target: &'f TargetName,
}

impl Failure<'_> {
    /// Why the failure proves nothing. None if it counts.
    pub fn excuse(self) -> Option<Obstacle> {
        let output = self.output.to_lowercase();
        let says = |words: &[&str]| words.iter().any(|word| output.contains(word));
        match self.exit {
            _ if self.has_run_out_of_memory => Some(Obstacle::NoMemory(self.target.clone())),
            Some(TaskExit::OutOfMemory) => Some(Obstacle::NoMemory(self.target.clone())),
            Some(TaskExit::TimedOut) => Some(Obstacle::TimeLimit(self.timeout)),
            Some(TaskExit::Signal(9 | 15) | TaskExit::Vanished | TaskExit::Stopped) => {
                Some(Obstacle::Killed(self.part))
            }
            // Many programs report each of their errors to an outside service. That attempt is
            // refused too, and must not excuse the error that it is about.
            _ if says(&MISFITS) => None,
            _ if self.part == Part::Migration && says(&COLLISIONS) => Some(Obstacle::Collision),
            _ if self.has_tried_outside => Some(Obstacle::Outside(self.part)),
            _ => self.lack,
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn excuse(exit: TaskExit, output: &str, has_tried_outside: bool) -> Option<Obstacle> {
        Failure {
            part: Part::Migration,
            exit: Some(&exit),
            output,
            has_tried_outside,
            has_run_out_of_memory: false,
            lack: None,
            timeout: Millis(1),
            target: &"web-1".parse().unwrap(),
        }
        .excuse()
    }

    #[test]
    fn failure_after_a_refused_connection_proves_nothing_unless_the_database_objected() {
        let outside = Some(Obstacle::Outside(Part::Migration));
        assert_eq!(excuse(TaskExit::Status(1), "Network is unreachable", true), outside);
        assert_eq!(excuse(TaskExit::Status(1), "column \"a\" contains null values", true), None);
        assert_eq!(excuse(TaskExit::Status(1), "KeyError: 7", false), None);
    }

    #[test]
    fn kill_and_time_limit_prove_nothing() {
        for exit in [TaskExit::OutOfMemory, TaskExit::TimedOut, TaskExit::Signal(9)] {
            assert!(excuse(exit, "no such table", false).is_some());
        }
    }
}
