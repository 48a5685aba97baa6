//! Builds `ui/` with npm and generates the table of the resulting files. It works on a copy below
//! `OUT_DIR`, so the checkout is not modified.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

/// The root of the repository, seen from this crate.
const ROOT: &str = "../..";

/// Everything that the bundle is made from, relative to [`ROOT`].
const INPUTS: [&str; 6] =
    ["ui/src", "ui/scripts", "ui/package.json", LOCK_FILE, "ui/.npmrc", "ui/tsconfig.json"];

const LOCK_FILE: &str = "ui/package-lock.json";

/// Only the type checker reads this file, and regenerates it on every run.
const GENERATED_TYPES: &str = "ui/src/api/schema.d.ts";

fn main() -> ExitCode {
    if let Err(error) = build() {
        eprintln!("error: failed to build the dashboard: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn build() -> io::Result<()> {
    let out = PathBuf::from(
        env::var_os("OUT_DIR").ok_or_else(|| io::Error::other("OUT_DIR is not set"))?,
    );
    let ui = out.join("ui");
    let site = out.join("site");
    for stale in
        [ui.join("src"), ui.join("scripts"), site.clone()].iter().filter(|folder| folder.exists())
    {
        fs::remove_dir_all(stale)?;
    }
    let mut copied = Vec::new();
    for input in INPUTS {
        copy(Path::new(input), &out, &mut copied)?;
    }

    let lock = fs::read(out.join(LOCK_FILE))?;
    let installed = ui.join("node_modules/.installed-lock.json");
    if fs::read(&installed).ok().as_ref() != Some(&lock) {
        run(Command::new("npm")
            .args(["ci", "--ignore-scripts", "--omit=dev", "--prefer-offline"])
            .current_dir(&ui))?;
        fs::write(installed, lock)?;
    }
    run(Command::new("node").arg("scripts/build.mjs").arg(&site).current_dir(&ui))?;
    // Watching files is enough, without their directories. A new file enters the bundle only when a
    // changed file imports it.
    copied.iter().for_each(|file| println!("cargo::rerun-if-changed={}", file.display()));

    let mut names =
        fs::read_dir(&site)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
    names.sort();
    let row = |name| {
        format!("({name:?}, include_bytes!(concat!(env!(\"OUT_DIR\"), \"/site/\", {name:?}))),\n")
    };
    fs::write(out.join("files.rs"), format!("&[\n{}]\n", names.iter().map(row).collect::<String>()))
}

/// Copies a file or directory of the repository to the same relative path below `out`, and adds the
/// files to `copied`.
fn copy(input: &Path, out: &Path, copied: &mut Vec<PathBuf>) -> io::Result<()> {
    let from = Path::new(ROOT).join(input);
    let to = out.join(input);
    if from.is_dir() {
        return fs::read_dir(from)?
            .try_for_each(|entry| copy(&input.join(entry?.file_name()), out, copied));
    }
    if input != Path::new(GENERATED_TYPES) {
        fs::create_dir_all(to.parent().unwrap_or(out))?;
        fs::copy(&from, to)
            .map_err(|error| io::Error::other(format!("{}: {error}", input.display())))?;
        copied.push(from);
    }
    Ok(())
}

fn run(command: &mut Command) -> io::Result<()> {
    let program = command.get_program().display().to_string();
    // Redirect the output to standard error, because Cargo reads this script's standard output as
    // instructions.
    let status = command.stdout(io::stderr()).status().map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => io::Error::other(format!(
            "`{program}` is not installed; install Node.js 18 or newer and npm (on Debian: apt-get install nodejs npm)"
        )),
        _ => error,
    })?;

    if status.success() {
        Ok(())
    } else {
        Err(io::Error::other(format!("`{program}` failed ({status})")))
    }
}
