//! `cargo xtask mutants`: faults planted in the rules, and which of them no test notices. `.cargo/mutants.toml` says what is left out, and
//! why.
//!
//! cargo-mutants compiles the crate once for each mutant, which takes hours. So a first pass compiles its mutants all at once, each behind a
//! switch, and settles those that do not compile or fail a test. cargo-mutants tries the rest, and gives the verdict.

mod switches;
mod test_program;

use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use self::{
    switches::{Mutant, SourceFile, Switched},
    test_program::TestProgram,
};
use crate::{Usage, steps, tools};

/// Without the simulation, which would take longer than all other tests.
const PACKAGE: &str = "--package swell-model --features testing";

/// Folder of the crate, in the checkout.
const CRATE: &str = "src/model";

/// The arguments of cargo-mutants that only select mutants. Others would make the two passes differ.
const FILTERS: [&str; 5] = ["--file", "--exclude", "--re", "--exclude-re", "--in-diff"];

/// Nobody reads a backtrace or the smallest failing case. Generated cases are the same for each mutant and in each run.
const ENVIRONMENT: [(&str, &str); 5] = [
    ("CARGO_PROFILE_DEV_DEBUG", "false"),
    ("RUST_BACKTRACE", "0"),
    ("PROPTEST_MAX_SHRINK_ITERS", "0"),
    ("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "1"),
    ("PROPTEST_RNG_SEED", "1"),
];

/// Tries the mutants that `filters` select, each a flag of [`FILTERS`] and its value. Fails if one survives or keeps a test from ending.
pub fn run(filters: &[&str]) -> Result<()> {
    if let Some(wrong) = first_wrong(filters) {
        return Err(Usage(format!("mutants does not know `{wrong}`: it takes {}, each with a value", FILTERS.join(", "))).into());
    }
    tools::install(&[&tools::MUTANTS])?;
    // Apart from the other builds, since the rules are compiled from other paths.
    let target = steps::target_dir()?.join("mutants");
    // Two runs would test each other's programs.
    let _lock = steps::lock(&target)?;
    let cargo_mutants = || cargo(&format!("mutants {PACKAGE}"), &target);
    let listed = steps::output(cargo_mutants()?.args(["--list", "--json"]).args(filters))?;
    let listed: Vec<Value> = if listed.is_empty() { Vec::new() } else { serde_json::from_str(&listed)? };
    ensure!(!listed.is_empty(), "the arguments select no mutant: nothing was tried");

    let settled = first_pass(&listed, &target)?;
    println!("   {} of {} mutants are left to cargo-mutants", listed.len() - settled.len(), listed.len());
    let results = target.join("mutants.out");
    steps::empty_folder(&results)?;
    write(&results.join("previously_caught.txt"), settled.join("\n"))?;
    steps::run(cargo_mutants()?.env("CARGO_INCREMENTAL", "1").args(["--iterate", "--output"]).arg(&target).args(filters))
}

/// The first argument that is not one of [`FILTERS`] with its value, as `--file X` or `--file=X`.
fn first_wrong<'a>(arguments: &[&'a str]) -> Option<&'a str> {
    let mut arguments = arguments.iter().copied();
    while let Some(argument) = arguments.next() {
        let filter = argument.split_once('=').or_else(|| Some((argument, arguments.next()?)));
        if !filter.is_some_and(|(flag, _)| FILTERS.contains(&flag)) {
            return Some(argument);
        }
    }
    None
}

/// Returns the names of the mutants that do not compile or are caught. Writes the reason for each to `first-pass.txt` in `target`.
fn first_pass(listed: &[Value], target: &Path) -> Result<Vec<String>> {
    let copy = target.join("checkout");
    copy_checkout(&copy)?;
    let mut files = switches::source_files(listed, |path| read(&copy.join(path)))?;
    let crate_root = copy.join(CRATE).join("src/lib.rs");
    write(&crate_root, read(&crate_root)? + &switches::switch(listed.len()))?;

    let mut unviable = Vec::new();
    let program = loop {
        match compile(&files, &copy, target)? {
            Compiled::Program(program) => break program,
            Compiled::Failed(faulty) => unviable.extend(files.iter_mut().flat_map(|file| file.remove(&faulty))),
        }
        println!("   {} mutants do not compile so far", unviable.len());
    };
    let program = TestProgram::measure(program, copy.join(CRATE), &ENVIRONMENT)?;
    let caught = program.catch(files.iter().flat_map(SourceFile::functions).collect())?;
    println!("   {} mutants do not compile, and {} are caught", unviable.len(), caught.len());

    let settled: Vec<(&Mutant, &str)> = unviable.iter().map(|mutant| (mutant, "does not compile")).chain(caught).collect();
    let report: String = settled.iter().map(|(mutant, reason)| format!("{}\t{reason}\n", mutant.name)).collect();
    write(&target.join("first-pass.txt"), report)?;
    Ok(settled.into_iter().map(|(mutant, _)| mutant.name.clone()).collect())
}

/// Result of compiling the tests with switches.
enum Compiled {
    Program(PathBuf),
    /// The numbers of the mutants with errors; at least one. The compiler finds others only once these are gone.
    Failed(BTreeSet<usize>),
}

fn compile(files: &[SourceFile], copy: &Path, target: &Path) -> Result<Compiled> {
    let switched: Vec<_> = files.iter().map(|file| (file.path.as_str(), file.switched())).collect();
    for (path, switched) in &switched {
        write(&copy.join(path), &switched.text)?;
    }
    let mut command = cargo(&format!("test --locked --quiet {PACKAGE} --lib --no-run --message-format json"), target)?;
    // The compiler keeps nothing of a run that failed.
    command.current_dir(copy).env("CARGO_INCREMENTAL", "0").stderr(Stdio::piped());
    let output = command.output().context("failed to start cargo")?;
    let messages =
        String::from_utf8_lossy(&output.stdout).lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
    if let Some(program) = messages.iter().find_map(|message| message["executable"].as_str()) {
        return Ok(Compiled::Program(program.into()));
    }
    let errors: Vec<&Value> =
        messages.iter().map(|line| &line["message"]).filter(|message| message["level"] == "error").collect();
    faulty_mutants(&errors, &switched).map(Compiled::Failed).with_context(|| {
        let errors: String = errors.iter().filter_map(|error| error["rendered"].as_str()).collect();
        format!("the rules do not compile even without mutants:\n{errors}{}", String::from_utf8_lossy(&output.stderr))
    })
}

/// The mutants in whose arms the compiler's `errors` lie. `None` if there is none, or if an original body has an error: then its switch is
/// the cause, in the other arms too.
fn faulty_mutants(errors: &[&Value], files: &[(&str, Switched)]) -> Option<BTreeSet<usize>> {
    let arm_at = |span: &Value| {
        let (_, file) = files.iter().find(|(path, _)| span["file_name"] == *path)?;
        file.arm_at(usize::try_from(span["byte_start"].as_u64()?).ok()?)
    };
    let arms = errors.iter().filter_map(|error| spans(error).find_map(arm_at));
    let faulty: Option<BTreeSet<usize>> = arms.map(|arm| arm.mutant).collect();
    faulty.filter(|faulty| !faulty.is_empty())
}

/// The primary span of a compiler's error, then the calls of the macros that it lies in.
fn spans(error: &Value) -> impl Iterator<Item = &Value> {
    let primary = error["spans"].as_array().and_then(|spans| spans.iter().find(|span| span["is_primary"] == true));
    std::iter::successors(primary, |span| span["expansion"].get("span"))
}

fn cargo(line: &str, target: &Path) -> Result<Command> {
    let mut command = steps::cargo(line)?;
    command.env("CARGO_TARGET_DIR", target).envs(ENVIRONMENT);
    for (name, _) in env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("CARGO_MUTANTS_")) {
        command.env_remove(name);
    }
    Ok(command)
}

/// Copies all files that git does not ignore.
fn copy_checkout(to: &Path) -> Result<()> {
    steps::empty_folder(to)?;
    let root = steps::root();
    let listed = steps::output(&mut steps::command_in(&root, "git ls-files -z --cached --others --exclude-standard"))?;
    for path in listed.split('\0').filter(|path| root.join(path).is_file()) {
        let copy = to.join(path);
        let copied = fs::create_dir_all(copy.parent().unwrap_or(to)).and_then(|()| fs::copy(root.join(path), &copy));
        copied.with_context(|| format!("failed to write {}", copy.display()))?;
    }
    Ok(())
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("failed to read {}", path.display()))
}

fn write(path: &Path, text: impl AsRef<[u8]>) -> Result<()> {
    fs::write(path, text).with_context(|| format!("failed to write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{switches::Arm, *};

    #[test]
    fn only_filters_with_a_value_are_taken() {
        assert_eq!(first_wrong(&["--file=a.rs", "--re", "replace == with !=", "--exclude-re=a=b"]), None);
        assert_eq!(first_wrong(&["--file", "a.rs", "--jobs=2"]), Some("--jobs=2"));
        assert_eq!(first_wrong(&["--file=a.rs", "--re"]), Some("--re"));
    }

    #[test]
    fn error_counts_against_a_mutant_only_while_the_original_body_has_none() {
        let arms = vec![Arm { bytes: 10..20, mutant: Some(7) }, Arm { bytes: 20..30, mutant: None }];
        let files = [("a.rs", Switched { text: String::new(), arms })];
        let at = |file, byte| json!({ "file_name": file, "byte_start": byte, "is_primary": true });
        let [mutated, original, outside] = [19, 20, 9].map(|byte| json!({ "spans": [at("a.rs", byte)] }));
        let mut in_macro = json!({ "spans": [at("b.rs", 25)] });
        in_macro["spans"][0]["expansion"] = json!({ "span": at("a.rs", 10) });
        assert_eq!(faulty_mutants(&[&mutated, &outside], &files), Some([7].into()));
        assert_eq!(faulty_mutants(&[&in_macro], &files), Some([7].into()));
        assert_eq!(faulty_mutants(&[&mutated, &original], &files), None);
        assert_eq!(faulty_mutants(&[&outside], &files), None);
    }
}
