//! Reports how long the tests took, from the JUnit file that nextest writes.

use std::{collections::BTreeMap, fs, io::ErrorKind, path::PathBuf};

use anyhow::{Context as _, Result};

use crate::{
    steps,
    table::{Align, Table},
};

/// Number of rows in each table.
const ROWS_MAX: usize = 15;

#[derive(Debug)]
struct Timed<'a> {
    binary: &'a str,
    name: &'a str,
    secs: f64,
}

/// Nextest writes below the checkout, whatever the target directory is.
fn last_run() -> PathBuf {
    steps::root().join("target/nextest/default/junit.xml")
}

/// Deletes the last run's file, so that it cannot pass for that of a run which fails to start.
pub fn forget_last_run() -> Result<()> {
    match fs::remove_file(last_run()) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("failed to delete {}", last_run().display())),
    }
}

/// Prints the slowest tests and binaries of the last run, and keeps its file as that of `part`.
pub fn report(part: &str) -> Result<()> {
    let junit = fs::read_to_string(last_run())
        .with_context(|| format!("failed to read {}", last_run().display()))?;
    let folder = steps::target_dir()?.join("test-times");
    let kept = folder.join(format!("{part}.xml"));
    fs::create_dir_all(&folder)
        .and_then(|()| fs::write(&kept, &junit))
        .with_context(|| format!("failed to write {}", kept.display()))?;

    let tests = parse(&junit).context("a test in the JUnit file lacks its name or its time")?;
    println!("\n{}\n{}", slowest_tests(&tests).text(), slowest_binaries(&tests).text());
    println!("Each test's time is in {}", kept.display());
    Ok(())
}

/// The tests, slowest first. XML escapes `<` in text, so a test's output cannot pose as a tag.
fn parse(junit: &str) -> Option<Vec<Timed<'_>>> {
    let mut tests = Vec::new();
    for element in junit.split("<testcase").skip(1) {
        let (tag, _) = element.split_once('>')?;
        let attribute = |name: &str| tag.split_once(&format!(" {name}=\""))?.1.split('"').next();
        tests.push(Timed {
            binary: attribute("classname")?,
            name: attribute("name")?,
            secs: attribute("time")?.parse().ok()?,
        });
    }
    tests.sort_by(|a, b| b.secs.total_cmp(&a.secs));
    Some(tests)
}

fn slowest_tests(tests: &[Timed]) -> Table {
    let mut table =
        Table::new(&[("SECONDS", Align::Right), ("BINARY", Align::Left), ("TEST", Align::Left)]);
    for test in tests.iter().take(ROWS_MAX) {
        table.push(vec![format!("{:.0}", test.secs), test.binary.into(), test.name.into()]);
    }
    table
}

fn slowest_binaries(tests: &[Timed]) -> Table {
    let mut by_binary = BTreeMap::<&str, Vec<f64>>::new();
    for test in tests {
        by_binary.entry(test.binary).or_default().push(test.secs);
        by_binary.entry("all").or_default().push(test.secs);
    }
    let mut sums: Vec<(f64, usize, &str)> =
        by_binary.iter().map(|(binary, secs)| (secs.iter().sum(), secs.len(), *binary)).collect();
    sums.sort_by(|a, b| b.0.total_cmp(&a.0));

    let mut table =
        Table::new(&[("SECONDS", Align::Right), ("TESTS", Align::Right), ("BINARY", Align::Left)]);
    for (secs, count, binary) in sums.into_iter().take(ROWS_MAX) {
        table.push(vec![format!("{secs:.0}"), count.to_string(), binary.into()]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::{parse, slowest_binaries, slowest_tests};

    const JUNIT: &str = r#"<testsuites name="nextest-run" tests="3" time="70.0">
        <testsuite name="swell-raft" tests="2">
            <testcase name="log::appends" classname="swell-raft" time="30.2"></testcase>
            <testcase name="log::fails" classname="swell-raft" time="20.1">
                <system-out>&lt;testcase name="forged" time="99"&gt;</system-out>
            </testcase>
        </testsuite>
        <testsuite name="swell-git" tests="1">
            <testcase name="clones" classname="swell-git" time="40.0"/>
        </testsuite>
    </testsuites>"#;

    #[test]
    fn slowest_test_comes_first() {
        let expected = "SECONDS  BINARY      TEST
     40  swell-git   clones
     30  swell-raft  log::appends
     20  swell-raft  log::fails
";
        assert_eq!(slowest_tests(&parse(JUNIT).unwrap()).text(), expected);
    }

    #[test]
    fn times_are_summed_by_binary() {
        let expected = "SECONDS  TESTS  BINARY
     90      3  all
     50      2  swell-raft
     40      1  swell-git
";
        assert_eq!(slowest_binaries(&parse(JUNIT).unwrap()).text(), expected);
    }

    #[test]
    fn test_without_a_time_is_an_error() {
        assert!(parse(r#"<testcase name="a" classname="b"/>"#).is_none());
    }
}
