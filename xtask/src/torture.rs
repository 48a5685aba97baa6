//! `cargo xtask torture`: runs the long form of the test of three servers under random faults. The
//! faults themselves are defined in the test.

use anyhow::Result;

use crate::{Usage, chaos};

/// The test counts the builds of a pipeline on one page of the API, which a longer run could fill.
const MINUTES_MAX: u64 = 60;

/// Runs the test, and shows what it injected.
pub fn run(arguments: &[&str]) -> Result<()> {
    let usage = || Usage(format!("torture takes [--seed N] [--minutes 1 to {MINUTES_MAX}]"));
    let (seed, minutes) = parse(arguments).ok_or_else(usage)?;
    chaos::run_counted(&["test(/^torture::/)"], &[("SEED", seed.into()), ("MINUTES", minutes)])
}

fn parse(arguments: &[&str]) -> Option<(u32, u64)> {
    let mut seed = 1;
    let mut minutes = 20;
    for option in arguments.chunks(2) {
        match option {
            ["--seed", value] => seed = value.parse().ok()?,
            ["--minutes", value] => minutes = value.parse().ok()?,
            _ => return None,
        }
    }
    (1..=MINUTES_MAX).contains(&minutes).then_some((seed, minutes))
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn torture_takes_a_seed_and_minutes_and_nothing_else() {
        assert_eq!(parse(&[]), Some((1, 20)));
        assert_eq!(parse(&["--minutes", "2", "--seed", "7"]), Some((7, 2)));
        for wrong in [&["--seed"][..], &["--minutes", "0"], &["--seed", "x"], &["--fast", "1"]] {
            assert_eq!(parse(wrong), None, "{wrong:?}");
        }
    }
}
