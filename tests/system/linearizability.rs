//! Checks that the history of a register is linearizable: that the operations could have happened
//! one at a time, each between its request and its answer (Herlihy and Wing 1990). The search is
//! Lowe's just-in-time linearization (2017).

use std::collections::BTreeSet;

/// An access to a register. The register starts at 0, and no value is written twice. A refused
/// change is left out of the history, so reading its value is a violation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    Read(u64),
    Write(u64),
    /// Compare-and-swap: writes the second value if the register holds the first.
    Swap(u64, u64),
}

#[derive(Debug, Clone, Copy)]
pub struct Operation {
    pub access: Access,
    pub began: u64,
    /// `None` if the client never learned the outcome. The operation may then take effect at any
    /// later time, or never.
    pub ended: Option<u64>,
}

impl Access {
    fn found(self) -> Option<u64> {
        match self {
            Self::Read(value) | Self::Swap(value, _) => Some(value),
            Self::Write(_) => None,
        }
    }

    fn left(self) -> u64 {
        let (Self::Read(value) | Self::Write(value) | Self::Swap(_, value)) = self;
        value
    }
}

/// Checks that `history` is linearizable. The error shows the first answer that no order explains,
/// with the operations around it.
pub fn check(history: &[Operation]) -> Result<(), String> {
    // Skips unanswered changes whose value nobody observed. They explain nothing, and each would
    // double the search.
    let found: BTreeSet<u64> =
        history.iter().filter_map(|operation| operation.access.found()).collect();
    let mut moments = BTreeSet::new();
    for (number, operation) in history.iter().enumerate() {
        if operation.ended.is_some() || found.contains(&operation.access.left()) {
            moments.insert((operation.began, false, number));
            moments.extend(operation.ended.map(|ended| (ended, true, number)));
        }
    }

    // Each possible state is the register's value and the operations that have begun but not yet
    // taken effect.
    let mut possible = vec![(0, BTreeSet::new())];
    for (_, is_answer, number) in moments {
        if !is_answer {
            for (_, open) in &mut possible {
                open.extend([number]);
            }
            continue;
        }

        let mut tried = BTreeSet::new();
        while let Some((value, open)) = possible.pop() {
            if tried.insert((value, open.clone())) && open.contains(&number) {
                let fitting = open.iter().filter(|next| {
                    history[**next].access.found().is_none_or(|found| found == value)
                });
                possible.extend(
                    fitting.map(|next| {
                        (history[*next].access.left(), &open - &BTreeSet::from([*next]))
                    }),
                );
            }
        }

        possible.extend(tried.into_iter().filter(|(_, open)| !open.contains(&number)));
        if possible.is_empty() {
            let around: String = history
                .iter()
                .skip(number.saturating_sub(12))
                .take(18)
                .map(|one| format!("\n{one:?}"))
                .collect();
            return Err(format!(
                "not linearizable: no order explains {:?} among{around}",
                history[number]
            ));
        }
    }
    Ok(())
}

mod tests {
    use super::{Access::*, *};

    const UNKNOWN: u64 = u64::MAX;

    fn checked(history: &[(u64, u64, Access)]) -> Result<(), String> {
        let operation = |&(began, ended, access)| Operation {
            access,
            began,
            ended: (ended != UNKNOWN).then_some(ended),
        };
        check(&history.iter().map(operation).collect::<Vec<_>>())
    }

    #[test]
    fn overlapping_and_unanswered_operations_may_take_effect_in_any_order() {
        checked(&[(1, 9, Write(1)), (2, 8, Write(2)), (3, 4, Read(2)), (10, 11, Read(1))]).unwrap();
        checked(&[(1, UNKNOWN, Write(1)), (2, 3, Write(2)), (4, 5, Read(2)), (6, 7, Swap(1, 3))])
            .unwrap();
        checked(&[(1, UNKNOWN, Swap(0, 1)), (2, 3, Swap(0, 2)), (4, 5, Read(2))]).unwrap();
    }

    #[test]
    fn planted_bad_histories_are_refused() {
        let planted: [(&str, &[_]); 6] = [
            ("a lost write", &[(1, 2, Write(1)), (3, 4, Read(0))]),
            ("a stale read", &[(1, 9, Write(1)), (2, 3, Read(1)), (4, 5, Read(0))]),
            ("two leaders", &[(1, 4, Swap(0, 1)), (2, 3, Swap(0, 2))]),
            (
                "a write applied twice",
                &[(1, UNKNOWN, Write(1)), (2, 3, Read(1)), (4, 5, Write(2)), (6, 7, Read(1))],
            ),
            ("a refused write that took effect", &[(1, 2, Read(1))]),
            ("a read from the future", &[(1, 2, Read(1)), (3, UNKNOWN, Write(1))]),
        ];

        for (name, history) in planted {
            assert!(checked(history).is_err(), "{name} passes");
        }
    }
}
