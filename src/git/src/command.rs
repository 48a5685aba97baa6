//! Runs the git command confined, in a clean environment, with a timeout and bounded output. No
//! process is left behind.

use std::{
    ffi::OsStr,
    fs::File,
    io,
    os::unix::{
        fs::{MetadataExt as _, lchown},
        process::ExitStatusExt as _,
    },
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    time::Duration,
};

use nix::unistd::geteuid;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};

use crate::{
    confinement::{Confinement, Grants},
    error::{GitError, known_cause},
    files,
    jail::{GIT_ID, Jail},
    key_file::{self, KeyFile},
    process::{Child, GRACE, Prepared},
};
use swell_records::{pipeline::Transport, repository::CommitId};

/// Timeout for a command that works on the local disk.
pub const LOCAL_TIMEOUT: Duration = Duration::from_secs(120);
/// Timeout for a command that moves objects over the network, such as the first fetch of a large
/// repository.
pub const NETWORK_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Memory limit of one process, in bytes. It suffices to pack several million objects. The limit is
/// needed because a few nested trees can expand to more paths than any machine can hold.
const MEMORY_BYTES_MAX: u64 = 4 << 30;
const STDOUT_BYTES_MAX: usize = 1 << 20;
const STDERR_BYTES_KEPT: usize = 16 << 10;

/// Directories in which git finds `sh` and `ssh`.
const PATH: &str = "/usr/local/bin:/usr/bin:/bin";

/// Configuration of every git command. Hooks of other repositories never run.
const CONFIG: &str = "\
[core]
\thooksPath = /dev/null
\tautocrlf = false
[gc]
\tautoDetach = false
[maintenance]
\tautoDetach = false
[init]
\tdefaultBranch = main
[advice]
\tdetachedHead = false
";

/// The git command, with its one configuration file and its confinement. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Git {
    program: PathBuf,
    folder: PathBuf,
    confinement: Arc<Confinement>,
    grace: Duration,
}

impl Git {
    /// Creates `folder`, writes git's configuration into it, and detects how this machine can
    /// confine git. Makes git's user the owner of the repositories in `folder`.
    pub async fn with_config_in(folder: &Path) -> Result<Self, GitError> {
        tokio::fs::create_dir_all(folder).await.map_err(GitError::io("create", folder))?;
        let folder =
            tokio::fs::canonicalize(folder).await.map_err(GitError::io("locate", folder))?;
        let path = std::env::var_os("PATH").unwrap_or_else(|| PATH.into());
        let mut programs = std::env::split_paths(&path)
            .filter_map(|folder| folder.join("git").canonicalize().ok());
        let program = programs.find(|program| program.is_file()).unwrap_or_else(|| "git".into());
        let mut git = Self {
            confinement: Arc::new(Confinement::of(&program)),
            program,
            folder,
            grace: GRACE,
        };

        files::run_blocking("write", &git.config(), |path| {
            files::publish(path, CONFIG.as_bytes(), 0o644)
        })
        .await?;
        key_file::remove_leftovers(&git.folder);
        if geteuid().is_root() {
            git.try_jail().await?;
            let owner = git.user().unwrap_or(0);
            files::run_blocking("hand over the repositories in", &git.folder, move |folder| {
                hand_over_repositories(folder, owner)
            })
            .await?;
        }

        if !git.is_confined() {
            tracing::warn!(
                "GIT IS NOT CONFINED: it can read and change what this user can; use Linux 5.19 or later with Landlock"
            );
        }
        Ok(git)
    }

    /// Makes canceled commands be killed immediately, without a grace period. Use this if the
    /// caller removes git's locks itself and may start the next command right away. A command that
    /// was still cleaning up would remove the next command's locks.
    pub(crate) fn without_grace(self) -> Self {
        Self { grace: Duration::ZERO, ..self }
    }

    fn prepare(&self, command: Command, grants: Grants) -> Result<Prepared, GitError> {
        Ok(Prepared {
            grace: self.grace,
            ..self.confinement.apply(command, grants).map_err(GitError::Start)?
        })
    }

    /// Uses a jail from now on, unless root is not permitted to create one here, as in a container.
    async fn try_jail(&mut self) -> Result<(), GitError> {
        let jail = files::run_blocking("create", &self.folder.join(".jail"), |folder| {
            Jail::create(folder.to_owned())
        })
        .await?;
        Arc::make_mut(&mut self.confinement).jail = Some(jail);
        if let Err(GitError::Start(error)) =
            self.command("starting git").args(["version"]).run().await
            && matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::InvalidInput)
        {
            tracing::warn!(%error, "git cannot have a user of its own and runs as root without capabilities; run this role as another user");
            Arc::make_mut(&mut self.confinement).jail = None;
        }
        Ok(())
    }

    /// The canonical path of the directory that holds git's configuration.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    fn config(&self) -> PathBuf {
        self.folder.join("gitconfig")
    }

    /// Whether a command reaches only the paths that it was granted.
    pub(crate) fn is_confined(&self) -> bool {
        self.confinement.has_landlock || self.confinement.jail.is_some()
    }

    /// The id of git's user and group, if git does not run as this process's user.
    fn user(&self) -> Option<u32> {
        self.confinement.jail.as_ref().map(|_| GIT_ID)
    }

    /// Makes git's user the owner of a file or an empty directory.
    pub(crate) fn hand_over(&self, path: &Path) -> Result<(), GitError> {
        self.user()
            .map_or(Ok(()), |id| lchown(path, Some(id), Some(id)))
            .map_err(GitError::io("hand over", path))
    }

    /// Creates a bare repository whose `HEAD` points to `branch`. An existing repository keeps its
    /// content.
    pub async fn init(&self, git_dir: &Path, branch: &str) -> Result<(), GitError> {
        tokio::fs::create_dir_all(git_dir).await.map_err(GitError::io("create", git_dir))?;
        self.hand_over(git_dir)?;
        let init = self.command("creating a repository").writing(git_dir);
        init.args(["init", "--quiet", "--bare", "--template=", "--initial-branch", branch])
            .args([git_dir])
            .run_ok()
            .await
            .map(drop)
    }

    /// Starts building a command that runs in its own process group. It has no access to any
    /// repository or transport yet. `what` completes "… failed" in error messages.
    pub fn command(&self, what: impl Into<String>) -> Invocation {
        let mut command = Command::new(&self.program);
        command
            .env("PATH", PATH)
            .env("LC_ALL", "C")
            .env("GIT_CONFIG_NOSYSTEM", "1")
            .env("GIT_CONFIG_GLOBAL", self.config())
            .env("GIT_ATTR_NOSYSTEM", "1")
            .env("GIT_TERMINAL_PROMPT", "0")
            .env("GIT_ASKPASS", "/bin/false")
            .env("GIT_LITERAL_PATHSPECS", "1")
            // Otherwise a pushed `refs/replace/…` could give any commit different parents or files.
            .env("GIT_NO_REPLACE_OBJECTS", "1")
            .env("GIT_ALLOW_PROTOCOL", "");

        Invocation {
            command,
            git: self.clone(),
            keys: Vec::new(),
            grants: Grants {
                read: vec![self.config()],
                memory_bytes: MEMORY_BYTES_MAX,
                ..Grants::default()
            },
            what: what.into(),
            timeout: LOCAL_TIMEOUT,
            stdout_bytes_max: STDOUT_BYTES_MAX,
            stdin: Vec::new(),
        }
    }
}

/// Makes `owner` the owner of each repository in `folder` that belongs to another user, as happens
/// after a restore from a backup.
fn hand_over_repositories(folder: &Path, owner: u32) -> io::Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let git_dir = entry?.path();
        if git_dir.extension().is_some_and(|extension| extension == "git")
            && git_dir.metadata()?.uid() != owner
        {
            // Change the top directory last, so that an interrupted run is repeated.
            for entry in walkdir::WalkDir::new(git_dir).contents_first(true) {
                lchown(entry?.path(), Some(owner), Some(owner))?;
            }
        }
    }
    Ok(())
}

/// Output and exit status of a command.
pub struct Output {
    pub success: bool,
    pub stdout: Vec<u8>,
    /// The last 16 KiB of standard error. Never show it to users, because it can repeat the content
    /// of files and of remote servers' responses.
    pub stderr: String,
}

/// A git command under construction.
pub struct Invocation {
    command: Command,
    git: Git,
    /// The contents of key files, each with the environment variable that receives the file's path.
    keys: Vec<(&'static str, Vec<u8>)>,
    grants: Grants,
    what: String,
    timeout: Duration,
    stdout_bytes_max: usize,
    stdin: Vec<u8>,
}

impl Invocation {
    /// Runs the command in the repository at `git_dir`, with write access. Call this before
    /// [`Self::args`].
    pub fn in_repository(mut self, git_dir: &Path) -> Self {
        self.command.arg("--git-dir").arg(git_dir);
        self.writing(git_dir)
    }

    /// Grants read access to an absolute path and everything under it.
    pub fn reading(mut self, path: &Path) -> Self {
        self.grants.read.push(path.to_owned());
        self
    }

    /// Grants read and write access to an absolute path and everything under it.
    pub fn writing(mut self, path: &Path) -> Self {
        self.grants.write.push(path.to_owned());
        self
    }

    /// Allows fetching over this one transport. A redirect cannot switch to another.
    pub(crate) fn over(mut self, transport: Transport) -> Self {
        self.grants.network = transport != Transport::File;
        self.envs([("GIT_ALLOW_PROTOCOL", transport.name())])
    }

    /// Provides `bytes` in a temporary file while the command runs. The environment variable
    /// `variable` holds the file's path.
    pub(crate) fn key(mut self, variable: &'static str, bytes: &[u8]) -> Self {
        self.keys.push((variable, bytes.to_vec()));
        self
    }

    /// Returns the confined command, for a caller that streams its I/O and enforces the timeout
    /// itself.
    pub fn prepare(self) -> Result<Prepared, GitError> {
        self.git.prepare(self.command, self.grants)
    }

    /// Appends arguments, without a shell.
    pub fn args<S: AsRef<OsStr>>(mut self, args: impl IntoIterator<Item = S>) -> Self {
        self.command.args(args);
        self
    }

    /// Adds environment variables.
    pub fn envs<K: AsRef<OsStr>, V: AsRef<OsStr>>(
        mut self,
        vars: impl IntoIterator<Item = (K, V)>,
    ) -> Self {
        self.command.envs(vars);
        self
    }

    /// Sets the command's standard input, which is empty by default.
    pub fn stdin(mut self, bytes: impl Into<Vec<u8>>) -> Self {
        self.stdin = bytes.into();
        self
    }

    /// Sets the timeout, after which the command is killed and fails with [`GitError::TimedOut`].
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Limits standard output. More output fails with [`GitError::TooLarge`].
    pub fn stdout_bytes_max(mut self, bytes: usize) -> Self {
        self.stdout_bytes_max = bytes;
        self
    }

    /// Limits the memory that each of the command's processes may allocate.
    pub(crate) fn memory_bytes_max(mut self, bytes: u64) -> Self {
        self.grants.memory_bytes = bytes;
        self
    }

    /// Runs the command to completion and returns its output, regardless of the exit code. A
    /// command that was killed by a signal fails with [`GitError::Killed`].
    pub async fn run(self) -> Result<Output, GitError> {
        self.run_to(None, None).await
    }

    /// Runs to the end; an exit code other than 0 is an error.
    pub async fn run_ok(self) -> Result<Vec<u8>, GitError> {
        let what = self.what.clone();
        let output = self.run().await?;
        if output.success {
            Ok(output.stdout)
        } else {
            Err(GitError::Failed { what, detail: known_cause(&output.stderr) })
        }
    }

    /// Checks whether `old` is in the history of `new`. Returns false if git lacks either commit.
    pub async fn is_ancestor(self, old: &CommitId, new: &CommitId) -> Result<bool, GitError> {
        Ok(self
            .args(["merge-base", "--is-ancestor", old.as_str(), new.as_str()])
            .run()
            .await?
            .success)
    }

    /// Like [`Self::run_ok`], with standard input from `input` or standard output to `output`.
    pub async fn run_with_files(
        self,
        input: Option<File>,
        output: Option<File>,
    ) -> Result<(), GitError> {
        let what = self.what.clone();
        let output = output
            .map_or_else(|| File::options().write(true).open("/dev/null"), Ok)
            .map_err(GitError::Start)?;
        let output = self.run_to(input, Some(output)).await?;
        if output.success {
            Ok(())
        } else {
            Err(GitError::Failed { what, detail: known_cause(&output.stderr) })
        }
    }

    async fn run_to(
        mut self,
        input: Option<File>,
        output: Option<File>,
    ) -> Result<Output, GitError> {
        let mut key_files = Vec::new();
        for (variable, bytes) in &self.keys {
            let file = KeyFile::create(&self.git.folder, self.git.user(), bytes)
                .map_err(GitError::io("write to", key_file::FOLDER))?;
            self.command.env(variable, &file.0);
            self.grants.read.push(file.0.clone());
            key_files.push(file);
        }

        let mut prepared = self.git.prepare(self.command, self.grants)?;
        prepared.files = [input.map(Into::into), output.map(Into::into), None, None];
        let Child { mut group, stdin, stdout, stderr } = prepared.spawn().await?;
        let feed = async {
            let mut stdin = stdin;
            if let Err(error) = stdin.write_all(&self.stdin).await {
                // Git closed its input early; its exit code says whether that is an error.
                tracing::debug!(%error, what = %self.what, "git read only a part of its input");
            }
        };

        let work = async {
            let ((), stdout, stderr) =
                tokio::join!(feed, read_bounded(stdout, self.stdout_bytes_max), read_tail(stderr));
            (stdout, stderr, group.wait().await)
        };
        let timed = tokio::time::timeout(self.timeout, work).await;
        let Ok((stdout, stderr, status)) = timed else {
            return Err(GitError::TimedOut { what: self.what, after: self.timeout });
        };
        let status = status.map_err(GitError::Start)?;

        // Check this first, because git dies from a signal when its output is closed at the limit.
        let Some(stdout) = stdout else {
            return Err(GitError::TooLarge { what: self.what, bytes_max: self.stdout_bytes_max });
        };
        match status.signal() {
            Some(signal) => Err(GitError::Killed { what: self.what, signal }),
            None => Ok(Output { success: status.success(), stdout, stderr }),
        }
    }
}

/// Reads to the end. Returns `None` if there is more than `bytes_max`, and the writer then finds
/// its pipe closed.
async fn read_bounded(stream: impl AsyncRead + Unpin, bytes_max: usize) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    stream.take(bytes_max as u64 + 1).read_to_end(&mut bytes).await.ok()?;
    (bytes.len() <= bytes_max).then_some(bytes)
}

/// Reads to the end and keeps the last part.
pub async fn read_tail(mut stream: impl AsyncRead + Unpin) -> String {
    let mut kept = Vec::new();
    let mut buffer = vec![0; 4096];
    while let Ok(read @ 1..) = stream.read(&mut buffer).await {
        kept.extend_from_slice(&buffer[..read]);
        if kept.len() > 2 * STDERR_BYTES_KEPT {
            kept.drain(..kept.len() - STDERR_BYTES_KEPT);
        }
    }
    String::from_utf8_lossy(&kept).into_owned()
}

/// The refs of a local repository: full name and object.
pub async fn local_refs(git: &Git, git_dir: &Path) -> Result<Vec<(String, CommitId)>, GitError> {
    let listing = git
        .command("listing the refs")
        .in_repository(git_dir)
        .args(["for-each-ref", "--format=%(objectname) %(refname)"])
        .stdout_bytes_max(64 << 20)
        .run_ok()
        .await?;
    let listing = String::from_utf8_lossy(&listing);
    Ok(listing
        .lines()
        .filter_map(|line| line.split_once(' '))
        .filter_map(|(id, name)| Some((name.to_owned(), id.parse().ok()?)))
        .collect())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
