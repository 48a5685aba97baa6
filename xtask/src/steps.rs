//! Runs other programs one after another, and times each step.

use std::{
    env,
    ffi::OsString,
    fs::File,
    path::{Path, PathBuf},
    process::Command,
    time::Instant,
};

use anyhow::{Context as _, Result, bail};

/// The root of the checkout that xtask was started from. It is read from cargo at run time, because
/// several checkouts may share a target directory, and with it this binary.
pub fn root() -> PathBuf {
    let package = env::var_os("CARGO_MANIFEST_DIR")
        .map_or_else(|| env!("CARGO_MANIFEST_DIR").into(), PathBuf::from);
    package.parent().map_or_else(|| ".".into(), Path::to_owned)
}

/// The build directory: `CARGO_TARGET_DIR` if set, otherwise a directory outside the checkout that
/// survives the checkout.
pub fn target_dir() -> Result<PathBuf> {
    if let Some(chosen) = env::var_os("CARGO_TARGET_DIR").filter(|value| !value.is_empty()) {
        return std::path::absolute(chosen).context("cannot make CARGO_TARGET_DIR absolute");
    }
    Ok(cache_dir().context("HOME is not set: set it, or CARGO_TARGET_DIR")?.join("target"))
}

/// The directory for cargo's helper tools. Each user has one, independent of the target directory.
/// Without a home directory, it is inside the target directory.
pub fn tools_dir() -> Result<PathBuf> {
    match cache_dir() {
        Some(cache) => Ok(cache.join("tools")),
        None => Ok(target_dir()?.join("tools")),
    }
}

/// The directory into which cargo installs programs. `None` if neither `CARGO_HOME` nor `HOME` is
/// set.
pub fn cargo_bin_dir() -> Option<PathBuf> {
    let home = path_in_variable("CARGO_HOME")
        .or_else(|| Some(path_in_variable("HOME")?.join(".cargo")))?;
    Some(home.join("bin"))
}

fn cache_dir() -> Option<PathBuf> {
    let cache = path_in_variable("XDG_CACHE_HOME")
        .or_else(|| Some(path_in_variable("HOME")?.join(".cache")))?;
    Some(cache.join("groundswell"))
}

fn path_in_variable(name: &str) -> Option<PathBuf> {
    env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from)
}

/// Our directory with a compiler wrapper that makes a unity build of RocksDB.
const COMPILERS: &str = "xtask/compilers";

/// Debian's directory of compiler wrappers that use ccache.
const CCACHE: &str = "/usr/lib/ccache";

/// Lets the allocators of rustc (jemalloc) and of the C compilers (glibc) ask for huge pages, which
/// saves about 5 % of their time in a virtual machine.
const HUGE_PAGES: [(&str, &str); 2] = [
    ("MALLOC_CONF", "thp:always,metadata_thp:always"),
    ("GLIBC_TUNABLES", "glibc.malloc.hugetlb=1:glibc.malloc.top_pad=33554432"),
];

/// A cargo command that runs in the checkout and builds in [`target_dir`], with [`COMPILERS`] and
/// ccache in front of the C and C++ compilers. `line` is split at spaces.
///
/// Both wrappers are added through PATH, because no build script watches that variable. With CC and
/// CXX set, RocksDB would be recompiled whenever plain `cargo` and this command take turns.
pub fn cargo(line: &str) -> Result<Command> {
    let mut command = cargo_without_ccache(line)?;
    let path = tool_path()?;
    let compilers = [root().join(COMPILERS), PathBuf::from(CCACHE)]
        .into_iter()
        .filter(|folder| folder.is_dir());
    command.env(
        "PATH",
        env::join_paths(compilers.chain(env::split_paths(&path)))
            .context("PATH cannot be extended")?,
    );
    command.envs(HUGE_PAGES.into_iter().filter(|(name, _)| env::var_os(name).is_none()));
    Ok(command)
}

/// PATH with our tools first and cargo's own program directory last. Unless PATH lists that
/// directory, cargo would search it before PATH.
pub fn tool_path() -> Result<OsString> {
    let inherited = env::var_os("PATH").unwrap_or_default();
    let inherited: Vec<PathBuf> = env::split_paths(&inherited).collect();
    let own = cargo_bin_dir().filter(|bin| !inherited.contains(bin));
    let folders = [tools_dir()?.join("bin")].into_iter().chain(inherited).chain(own);
    env::join_paths(folders).context("PATH cannot be extended")
}

/// Like [`cargo`], for commands that run the product or tests. The compilers that those start must
/// be the machine's own.
pub fn cargo_without_ccache(line: &str) -> Result<Command> {
    let mut command = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command
        .args(line.split_whitespace())
        .current_dir(root())
        .env("CARGO_TARGET_DIR", target_dir()?)
        .env("PATH", tool_path()?);

    // `cargo run` set these variables for xtask. A nested cargo must not mistake them for those of
    // its own package.
    for (name, _) in env::vars_os() {
        if name.to_str().is_some_and(|name| {
            name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")
        }) {
            command.env_remove(name);
        }
    }
    Ok(command)
}

/// Runs a program to its end, and passes its output through.
pub fn run(command: &mut Command) -> Result<()> {
    let shown = show(command);
    println!("   $ {shown}");
    let status = command
        .status()
        .with_context(|| format!("cannot start `{shown}`: is it installed and on PATH?"))?;
    if !status.success() {
        bail!("`{shown}` failed: {status}");
    }
    Ok(())
}

/// Runs a program to its end, and returns what it printed without the last line break.
pub fn output(command: &mut Command) -> Result<String> {
    let shown = show(command);
    let output = command
        .output()
        .with_context(|| format!("cannot start `{shown}`: is it installed and on PATH?"))?;
    if !output.status.success() {
        bail!("`{shown}` failed: {}: {}", output.status, String::from_utf8_lossy(&output.stderr));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim_end().to_owned())
}

/// A program that runs in `folder`. `line` is split at spaces.
pub fn command_in(folder: &Path, line: &str) -> Command {
    let mut words = line.split_whitespace();
    let mut command = Command::new(words.next().unwrap_or_default());
    command.args(words).current_dir(folder);
    command
}

/// Creates `folder` empty, removing anything that an earlier run left in it.
pub fn empty_folder(folder: &Path) -> Result<()> {
    let removed = if folder.exists() { std::fs::remove_dir_all(folder) } else { Ok(()) };
    removed
        .and_then(|()| std::fs::create_dir_all(folder))
        .with_context(|| format!("failed to create {}", folder.display()))
}

/// Creates `folder` if it is missing, and waits until no other process holds its lock. Dropping the
/// file releases it.
pub fn lock(folder: &Path) -> Result<File> {
    let file = std::fs::create_dir_all(folder).and_then(|()| File::create(folder.join("lock")));
    file.and_then(|file| file.lock().map(|()| file))
        .with_context(|| format!("failed to lock {}", folder.display()))
}

fn show(command: &Command) -> String {
    let words = [command.get_program()].into_iter().chain(command.get_args());
    let words: Vec<_> = words.map(|word| word.to_string_lossy().into_owned()).collect();
    let program = Path::new(&words[0])
        .file_name()
        .map_or(words[0].clone(), |name| name.to_string_lossy().into_owned());
    [&[program], &words[1..]].concat().join(" ")
}

/// A sequence of steps. Each is announced, timed, and listed in a final summary.
#[derive(Default)]
pub struct Steps {
    done: Vec<(&'static str, f64)>,
}

impl Steps {
    /// Runs one step; its failure ends the command and names the step.
    pub fn step(&mut self, name: &'static str, work: impl FnOnce() -> Result<()>) -> Result<()> {
        println!("\n== {name}");
        let start = Instant::now();
        let result = work();
        let secs = start.elapsed().as_secs_f64();
        println!("== {name}: {} in {secs:.1} s", if result.is_ok() { "done" } else { "FAILED" });
        self.done.push((name, secs));
        result.with_context(|| format!("step `{name}`"))
    }

    /// One line with every step's time.
    pub fn summary(&self) -> String {
        let parts: Vec<_> =
            self.done.iter().map(|(name, secs)| format!("{name} {secs:.0} s")).collect();
        parts.join(", ")
    }
}
