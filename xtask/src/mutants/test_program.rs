//! Runs the tests of a program that has its mutants behind switches: for each mutant those that enter its function, until one fails. Knows
//! nothing of source code.

use std::{
    collections::BTreeSet,
    path::PathBuf,
    process::{Command, Output},
    sync::{Mutex, PoisonError},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};

use super::switches::{ENTERED, Function, Mutant, SELECTOR};

/// Exit code of a program whose test failed.
const FAILED: i32 = 101;

/// Exit code of `timeout` when it ended the program.
const TIMED_OUT: i32 = 124;

/// Time for a test without a mutant.
const TEST_TIME_MAX: Duration = Duration::from_secs(600);

/// Tests that a mutant may keep from ending before it is left to cargo-mutants.
const TIMEOUTS_MAX: usize = 3;

/// Unoptimized, a function takes stack for all of its arms.
const STACK_BYTES: usize = 64 << 20;

/// A test program, all of whose tests pass without a mutant.
pub struct TestProgram {
    path: PathBuf,
    folder: PathBuf,
    environment: &'static [(&'static str, &'static str)],
    /// The quickest first.
    tests: Vec<Test>,
}

/// A test as it ran without a mutant.
struct Test {
    name: String,
    took: Duration,
    /// The numbers of the functions that it entered.
    entered: BTreeSet<usize>,
}

impl TestProgram {
    /// Runs each test once, in `folder`. Fails if one does, since it would seem to catch every mutant.
    pub fn measure(path: PathBuf, folder: PathBuf, environment: &'static [(&'static str, &'static str)]) -> Result<Self> {
        let mut program = Self { path, folder, environment, tests: Vec::new() };
        let listed = String::from_utf8(program.run(&["--list"], None, TEST_TIME_MAX)?.stdout)?;
        let names = listed.lines().filter_map(|line| line.strip_suffix(": test")).collect();
        program.tests = on_all_cores(names, |name| program.measure_test(name))?;
        ensure!(!program.tests.is_empty(), "{} lists no tests", program.path.display());
        program.tests.sort_by_key(|test| test.took);
        println!("   {} tests pass without a mutant", program.tests.len());
        Ok(program)
    }

    fn measure_test(&self, name: &str) -> Result<Test> {
        let began = Instant::now();
        let output = self.run(&["--nocapture", "--exact", name], None, TEST_TIME_MAX)?;
        let printed = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{name} fails without a mutant ({}):\n{printed}", output.status);
        let entered = printed.lines().filter_map(|line| line.strip_prefix(ENTERED)?.parse().ok()).collect();
        Ok(Test { name: name.to_owned(), took: began.elapsed(), entered })
    }

    /// Returns the mutants of `functions` that fail a test, each with the name of that test.
    pub fn catch<'m>(&self, functions: Vec<&'m Function>) -> Result<Vec<(&'m Mutant, &str)>> {
        let caught = on_all_cores(functions, |function| {
            let mut tests: Vec<&Test> = self.tests.iter().filter(|test| test.entered.contains(&function.number)).collect();
            let mut caught = Vec::new();
            for mutant in &function.mutants {
                let Some(index) = self.first_failure(&tests, mutant)? else {
                    println!("   not caught yet: {}", mutant.name);
                    continue;
                };
                caught.push((mutant, tests[index].name.as_str()));
                // Neighboring mutants mostly fail the same test.
                tests[..=index].rotate_right(1);
            }
            Ok(caught)
        })?;
        Ok(caught.into_iter().flatten().collect())
    }

    /// Only a panic counts: a program that is killed, or ends in another way, proves nothing.
    fn first_failure(&self, tests: &[&Test], mutant: &Mutant) -> Result<Option<usize>> {
        let mut timeouts = 0;
        for (index, test) in tests.iter().enumerate() {
            let timeout = Duration::from_secs(3) + test.took * 10;
            match self.run(&["--exact", &test.name], Some(mutant), timeout)?.status.code() {
                Some(FAILED) => return Ok(Some(index)),
                Some(TIMED_OUT) => timeouts += 1,
                _ => {}
            }
            if timeouts == TIMEOUTS_MAX {
                break;
            }
        }
        Ok(None)
    }

    fn run(&self, arguments: &[&str], mutant: Option<&Mutant>, timeout: Duration) -> Result<Output> {
        let mut command = Command::new("timeout");
        command.arg(timeout.as_secs().to_string()).arg(&self.path).args(arguments).current_dir(&self.folder);
        command.envs(self.environment.iter().copied()).env("RUST_MIN_STACK", STACK_BYTES.to_string());
        command
            .env("CARGO_MANIFEST_DIR", &self.folder)
            .env_remove(SELECTOR)
            .envs(mutant.map(|mutant| (SELECTOR, mutant.number.to_string())));
        command.output().with_context(|| format!("failed to start {} with `timeout`", self.path.display()))
    }
}

/// The results of `work` for all items, in any order.
fn on_all_cores<T: Send, R: Send>(items: Vec<T>, work: impl Fn(T) -> Result<R> + Sync) -> Result<Vec<R>> {
    let items = Mutex::new(items.into_iter());
    let next = || items.lock().unwrap_or_else(PoisonError::into_inner).next();
    let cores = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        let worker = || std::iter::from_fn(next).map(&work).collect::<Result<Vec<R>>>();
        let workers: Vec<_> = (0..cores).map(|_| scope.spawn(worker)).collect();
        let mut results = Vec::new();
        for worker in workers {
            results.extend(worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
        }
        Ok(results)
    })
}
