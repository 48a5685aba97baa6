//! `swell init`: writes a commented `swell.toml` for the project in the current directory. The
//! crate `swell-init` decides what the file says. This module reads the disk for it.

use std::{
    collections::BTreeSet,
    fs,
    io::{Read as _, Write as _},
    net::UdpSocket,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use serde_json::json;
use swell_client::Url;
use swell_init::{Report, Request, View};

use crate::{
    context::Context,
    failure::{Exit, Failure, Result, file_error},
};

/// Maximum number of bytes that are read of one file.
const FILE_BYTES_MAX: u64 = 8 << 20;
/// Maximum number of paths that are looked at outside a git repository.
const PATHS_MAX: usize = 100_000;
/// Where a build without an image finds its tools.
const BUILD_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// What projects usually keep out of git.
const NEVER_COMMITTED: [&str; 6] = [".git", ".env", ".venv", "venv", "node_modules", "target"];

/// Options of `swell init`
#[derive(Debug, clap::Args)]
pub struct InitArgs {
    /// File to write [default: swell.toml in the current directory]
    #[arg(long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Kind of project to assume [default: the first that fits]
    #[arg(long, value_name = "KIND", value_parser = swell_init::provider_names())]
    pub from: Option<String>,
    /// Overwrite an existing file
    #[arg(long)]
    pub force: bool,
}

/// Runs `swell init`.
pub fn run(context: &Context, args: InitArgs) -> Result<Exit> {
    let folder =
        std::env::current_dir().map_err(|error| file_error("find", Path::new("."), &error))?;
    let root = folder.ancestors().find(|folder| folder.join(".git").exists()).unwrap_or(&folder);
    let path = args.file.unwrap_or_else(|| "swell.toml".into());
    let relative = |path: &Path| path.strip_prefix(root).unwrap_or(path).display().to_string();
    let branch = git(root, &["symbolic-ref", "--short", "HEAD"]).unwrap_or("main".to_owned());
    let request = Request {
        folder: relative(&folder),
        file: relative(&folder.join(&path)),
        repository: root.file_name().unwrap_or_default().display().to_string(),
        branch: branch.trim().to_owned(),
        provider: args.from,
        ..Request::default()
    };

    let proposal = swell_init::propose(&Checkout::of(root, &context.settings.servers()), &request)
        .map_err(|error| {
            Failure::usage(error.to_string())
                .hint("correct that, or choose another kind with --from")
        })?;
    write(&path, &proposal.text, args.force)?;

    let report = proposal.report;
    let mut value = json!(report);
    value["file"] = json!(folder.join(&path));
    context.output.result(&value, || format!("{}\n{report}", wrote(&path, &report)))?;
    context.output.progress(format!("\n{}", report.launch));
    Ok(Exit::Done)
}

/// The first line of the report on the file at `path`.
pub(super) fn wrote(path: &Path, report: &Report) -> String {
    format!("wrote {} ({}, from {})", path.display(), report.kind, report.origin)
}

pub(super) fn write(path: &Path, text: &str, may_overwrite: bool) -> Result<()> {
    // The old file is removed, because a committed link could lead to one of the user's own files.
    if may_overwrite && (path.is_symlink() || path.is_file()) {
        fs::remove_file(path).map_err(|error| file_error("remove", path, &error))?;
    }

    let written = fs::File::create_new(path).and_then(|mut file| file.write_all(text.as_bytes()));
    written.map_err(|error| match error.kind() {
        std::io::ErrorKind::AlreadyExists => {
            Failure::usage(format!("`{}` already exists", path.display()))
                .hint("edit it, or overwrite it with --force")
        }
        _ => file_error("write", path, &error),
    })
}

/// A repository on this machine's disk.
pub(super) struct Checkout<'r> {
    root: &'r Path,
    paths: BTreeSet<String>,
    /// Only then do this machine's tools say anything about those of runners and targets.
    is_cluster_here: bool,
}

impl<'r> Checkout<'r> {
    fn of(root: &'r Path, servers: &[Url]) -> Self {
        let listed = git(root, &["ls-files", "-z", "--cached", "--others", "--exclude-standard"]);
        let paths: BTreeSet<String> = match listed {
            Some(listed) => listed.split('\0').map(str::to_owned).collect(),
            None => walk(root),
        };
        Self::with(root, paths, servers)
    }

    /// The repository at `root`, of which a build in the cluster of `servers` sees `paths`.
    pub(super) fn with(root: &'r Path, mut paths: BTreeSet<String>, servers: &[Url]) -> Self {
        // A link must not make an ignored file, such as `.env`, count as a committed one.
        let listed = paths.clone();
        paths.retain(|path| {
            let Ok(real) = root.join(path).canonicalize() else { return false };
            let target = real.strip_prefix(root).ok().and_then(Path::to_str);
            real.is_file() && target.is_some_and(|target| listed.contains(target))
        });
        Self { root, paths, is_cluster_here: servers.iter().all(is_this_machine) }
    }
}

impl View for Checkout<'_> {
    fn paths(&self) -> &BTreeSet<String> {
        &self.paths
    }

    fn read(&self, path: &str) -> Option<String> {
        // A link must not bring one of the user's own files into the pipeline file.
        let path = self.root.join(path).canonicalize().ok()?;
        if !path.starts_with(self.root) || !path.is_file() {
            return None;
        }
        let mut bytes = Vec::new();
        fs::File::open(path).ok()?.take(FILE_BYTES_MAX).read_to_end(&mut bytes).ok()?;
        Some(decoded(&bytes).replace("\r\n", "\n"))
    }

    fn version(&self, command: &[&str]) -> Option<String> {
        if !self.is_cluster_here {
            return None;
        }
        // Outside the repository, none of its settings can make the tool run other code.
        let (program, arguments) = command.split_first()?;
        output(Command::new(program).args(arguments).env("PATH", BUILD_PATH).current_dir("/"))
    }
}

fn is_this_machine(server: &Url) -> bool {
    server.host_str().is_some_and(|host| UdpSocket::bind(format!("{host}:0")).is_ok())
}

/// The text of a file. PowerShell writes UTF-16, as in `pip freeze > requirements.txt`.
fn decoded(bytes: &[u8]) -> String {
    let Some(pairs) = bytes.strip_prefix(b"\xff\xfe") else {
        return String::from_utf8_lossy(bytes).trim_start_matches('\u{feff}').to_owned();
    };
    let units = pairs.chunks_exact(2).map(|pair| u16::from_le_bytes([pair[0], pair[1]]));
    String::from_utf16_lossy(&Vec::from_iter(units))
}

fn git(root: &Path, arguments: &[&str]) -> Option<String> {
    // The settings of a directory that came with its `.git` must start no program.
    let mut git = Command::new("git");
    git.env("GIT_ALLOW_PROTOCOL", "none");
    output(git.args(["-c", "core.fsmonitor=false"]).args(arguments).current_dir(root))
}

/// What `command` prints, if it succeeds.
fn output(command: &mut Command) -> Option<String> {
    let output = command.stdin(Stdio::null()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// The paths below a directory that is not a git repository yet.
fn walk(root: &Path) -> BTreeSet<String> {
    let mut paths = BTreeSet::new();
    let mut folders = vec![PathBuf::new()];
    while let Some(folder) = folders.pop()
        && paths.len() < PATHS_MAX
    {
        for entry in fs::read_dir(root.join(&folder)).into_iter().flatten().flatten() {
            if NEVER_COMMITTED.iter().any(|name| entry.file_name() == *name) {
                continue;
            }
            let path = folder.join(entry.file_name());
            paths.insert(path.display().to_string());
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                folders.push(path);
            }
        }
    }
    paths
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn files_from_windows_are_read() {
        assert_eq!(decoded(b"\xff\xfer\0q\0"), "rq");
        assert_eq!(decoded(b"\xef\xbb\xbf{}"), "{}");
    }

    #[test]
    fn own_tools_do_not_count_for_a_cluster_elsewhere() {
        let finds_git = |server: &str| {
            let checkout = Checkout::with(Path::new("/"), [].into(), &[server.parse().unwrap()]);
            checkout.version(&["git", "--version"]).is_some()
        };
        assert!(finds_git("http://127.0.0.1:7400"));
        assert!(!finds_git("https://198.51.100.77:7400"));
    }

    #[test]
    fn links_lead_neither_a_read_nor_a_write_to_the_users_own_files() {
        let folder = tempfile::tempdir().unwrap();
        let home = folder.path().canonicalize().unwrap();
        let root = home.join("project");
        fs::create_dir(&root).unwrap();
        for file in ["profile", "project/.env", "project/index.html"] {
            fs::write(home.join(file), "mine").unwrap();
        }
        symlink("../profile", root.join("swell.toml")).unwrap();
        symlink(".env", root.join(".env.example")).unwrap();

        let checkout = Checkout::of(&root, &[]);
        assert_eq!(Vec::from_iter(checkout.paths()), ["index.html"]);
        assert_eq!(checkout.read("swell.toml"), None);

        assert!(write(&root.join("swell.toml"), "new", true).is_ok());
        assert_eq!(fs::read_to_string(home.join("profile")).unwrap(), "mine");
    }
}
