//! Counts the errors of one service and release by kind.

use std::{cmp::Reverse, collections::BTreeMap};

use super::scanner::Occurrence;
use swell_values::{
    digest::Digest,
    units::{Millis, Timestamp},
};
use swell_wire::processes::{
    ERROR_KINDS_MAX, ErrorExample, ErrorKind, NEW_ERRORS_MAX, PrintedError,
};

/// An origin with more messages than this is counted as one kind. Its messages then contain
/// something that cannot be folded, such as names.
const MESSAGES_MAX: usize = 4;

/// Number of words that stand in for the origin of an error without a stack trace.
const ORIGIN_WORDS: usize = 4;

/// The errors so far, of at most [`ERROR_KINDS_MAX`] kinds.
#[derive(Debug, Default)]
pub(crate) struct ErrorCounts(BTreeMap<ErrorKind, Counted>);

#[derive(Debug)]
struct Counted {
    error: PrintedError,
    first_at: Timestamp,
    last_at: Timestamp,
}

impl Counted {
    fn as_of(&self, now: Timestamp) -> PrintedError {
        PrintedError {
            first_ago: Some(now.since(self.first_at)),
            last_ago: now.since(self.last_at),
            ..self.error.clone()
        }
    }
}

impl ErrorCounts {
    /// Counts an error that was printed at `at`, by a process that began at `started_at`.
    pub fn add(&mut self, occurrence: Occurrence, at: Timestamp, started_at: Timestamp) {
        let kind = self.group_for(kind_of(&occurrence));
        if !self.0.contains_key(&kind) {
            self.make_room();
        }

        let Counted { error, last_at, .. } = self.0.entry(kind).or_insert_with(|| {
            let location = occurrence.frame.map(|frame| frame.source);
            let error = PrintedError {
                kind,
                example: ErrorExample { message: occurrence.message, location },
                is_connection_error: occurrence.is_connection_error,
                count: 0,
                first_after: at.since(started_at),
                first_ago: None,
                last_ago: Millis(0),
            };
            Counted { error, first_at: at, last_at: at }
        });

        error.count += 1;
        *last_at = at.max(*last_at);
    }

    /// All kinds that were printed.
    pub fn kinds(&self) -> Vec<ErrorKind> {
        self.0.keys().copied().collect()
    }

    /// The most frequent errors that resemble none of `known`, stack traces first.
    pub fn except(&self, known: &[ErrorKind], now: Timestamp) -> Vec<PrintedError> {
        self.most_frequent(now, |own| !known.iter().any(|kind| kind.resembles(own)))
    }

    /// The most frequent errors that resemble one of `others`, stack traces first.
    pub fn among(&self, others: &[PrintedError], now: Timestamp) -> Vec<PrintedError> {
        self.most_frequent(now, |own| others.iter().any(|other| other.kind.resembles(own)))
    }

    /// The errors whose first occurrence is the most recent.
    pub fn latest(&self, now: Timestamp) -> Vec<PrintedError> {
        let mut all = Vec::from_iter(self.0.values());
        all.sort_by_key(|one| Reverse(one.first_at));
        all.iter().take(NEW_ERRORS_MAX).map(|one| one.as_of(now)).collect()
    }

    fn most_frequent(
        &self,
        now: Timestamp,
        is_wanted: impl Fn(ErrorKind) -> bool,
    ) -> Vec<PrintedError> {
        let wanted = self.0.values().filter(|one| is_wanted(one.error.kind));
        let mut errors = Vec::from_iter(wanted.map(|one| one.as_of(now)));
        errors.sort_by_key(|error| Reverse((error.example.is_trace(), error.count)));
        errors.truncate(NEW_ERRORS_MAX);
        errors
    }

    /// The kind under which `exact` is counted. Merges the messages of an origin that has too many.
    fn group_for(&mut self, exact: ErrorKind) -> ErrorKind {
        let any_message = ErrorKind { message: None, ..exact };
        if self.0.contains_key(&any_message) {
            return any_message;
        }

        let mut siblings = self.kinds();
        siblings.retain(|kind| kind.origin == exact.origin);
        if siblings.len() < MESSAGES_MAX || siblings.contains(&exact) {
            return exact;
        }

        let parts: Vec<Counted> = siblings.iter().filter_map(|kind| self.0.remove(kind)).collect();
        let count = parts.iter().map(|part| part.error.count).sum();
        if let Some(mut merged) = parts.into_iter().min_by_key(|part| part.first_at) {
            merged.error.kind = any_message;
            merged.error.count = count;
            self.0.insert(any_message, merged);
        }
        any_message
    }

    /// Forgets the kind that was printed longest ago. Error lines go before stack traces.
    fn make_room(&mut self) {
        if self.0.len() < ERROR_KINDS_MAX {
            return;
        }
        let least = self.0.values().min_by_key(|one| (one.error.example.is_trace(), one.last_at));
        if let Some(kind) = least.map(|one| one.error.kind) {
            self.0.remove(&kind);
        }
    }
}

fn kind_of(occurrence: &Occurrence) -> ErrorKind {
    let message = stable_words(&occurrence.message);
    let mut origin = message.clone();
    match &occurrence.frame {
        Some(frame) => {
            origin = stable_words(occurrence.message.split(' ').next().unwrap_or_default());
            origin.extend(stable_words(&frame.source.file));
            origin.extend(stable_words(&frame.function));
        }
        None => origin.truncate(ORIGIN_WORDS),
    }
    ErrorKind { origin: hash(&origin), message: Some(hash(&message)) }
}

/// The words of `text`, without numbers, ids and the names in mail addresses.
fn stable_words(text: &str) -> Vec<&str> {
    let varies = |letter: char| letter.is_ascii_digit() || letter == '@';
    text.split(|letter: char| !letter.is_alphanumeric() && !"-_@".contains(letter))
        .filter(|word| word.contains(char::is_alphabetic) && !word.contains(varies))
        .collect()
}

fn hash(words: &[&str]) -> u64 {
    let digest = Digest::of(words.join(" ").as_bytes());
    u64::from_le_bytes(std::array::from_fn(|byte| digest.0[byte]))
}
