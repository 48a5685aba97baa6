//! The errors of repository operations, and their classification from git's messages.

use std::{io, path::PathBuf, time::Duration};

use swell_records::pipeline::AddressError;
use swell_system::disk_space::NoSpace;
use swell_wire::interfaces::SecretError;

/// Why an operation on a repository failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum GitError {
    /// There is no repository at the address, or it is hidden from these credentials.
    #[error(
        "no repository at `{url}`; check the address, and if the repository is private, give the pipeline a login ({detail})"
    )]
    NoRepository { url: String, detail: String },
    /// The machine at the address does not answer.
    #[error(
        "cannot reach `{url}`; check the host name, the network and its proxy, then try again ({detail})"
    )]
    Unreachable { url: String, detail: String },
    /// The server refuses these credentials, or requires some.
    #[error(
        "`{url}` refuses access; the pipeline needs a login that may read it (`swell pipeline edit --login`); some forges also refuse access if the repository does not exist ({detail})"
    )]
    Denied { url: String, detail: String },
    /// The secret of a pipeline's login could not be opened.
    #[error(transparent)]
    Login(Box<SecretError>),
    /// The LFS server lacks or refuses a file, or `git-lfs` is not installed.
    #[error("failed to fetch LFS files from `{url}` ({detail})")]
    Lfs { url: String, detail: String },
    /// The commit describes its submodules or LFS files wrongly.
    #[error("{0}")]
    Unusable(String),
    /// The address is not safe to pass to git.
    #[error("source: {0}")]
    Address(#[from] AddressError),
    /// The operator of this machine does not allow the address. `key` is the `[git]` setting that
    /// could allow it.
    #[error(
        "`{url}` is not allowed as a source: it matches no entry of `[git] {key}` in the settings of this server or runner"
    )]
    NotAllowed { url: String, key: &'static str },
    /// A key of `[git]` cannot be used.
    #[error("`[git] {key}`: {why}")]
    Settings { key: &'static str, why: String },
    /// No such branch, tag or commit; it may have been deleted.
    #[error(
        "`{reference}` is not a branch, tag or commit of `{url}`: it may have been deleted or never pushed; `git ls-remote` lists the refs"
    )]
    RefNotFound { reference: String, url: String },
    /// No such file in that commit.
    #[error("commit {commit} has no file `{path}`; add it, or correct the path in the pipeline")]
    PathNotFound { commit: String, path: String },
    /// A file or an output exceeds its bound.
    #[error("{what} is larger than {bytes_max} bytes, which is the limit; make it smaller")]
    TooLarge { what: String, bytes_max: usize },
    /// The command timed out and was stopped.
    #[error("{what} timed out after {} s: the server may be slow or down; try again", after.as_secs())]
    TimedOut { what: String, after: Duration },
    /// The command was killed from outside, for example by the kernel when memory ran out.
    #[error("{what} was ended by signal {signal}: this machine may be short of memory; try again")]
    Killed { what: String, signal: i32 },
    /// A name that must not be given to git.
    #[error("`{text}` is not {expected}")]
    Invalid {
        text: String,
        /// A description of the valid form.
        expected: &'static str,
    },
    /// The git command itself could not be run.
    #[error("failed to run git; install it, and check that it is on PATH ({0})")]
    Start(#[source] io::Error),
    /// An operation on the local disk failed.
    #[error("failed to {what} `{}`; check space and permissions ({source})", path.display())]
    Io { what: &'static str, path: PathBuf, source: io::Error },
    /// The disk is full.
    #[error(transparent)]
    NoSpace(#[from] NoSpace),
    /// The state of a hosted repository could not be read or stored.
    #[error("{what}: {detail}; try again")]
    State { what: String, detail: String },
    /// Any other failure.
    #[error("{what} failed: {detail}")]
    Failed { what: String, detail: String },
}

impl GitError {
    /// Whether repeating the same operation later may succeed.
    pub fn retryable(&self) -> bool {
        matches!(
            self,
            Self::Unreachable { .. }
                | Self::TimedOut { .. }
                | Self::Killed { .. }
                | Self::State { .. }
                | Self::Io { .. }
        ) || matches!(self, Self::Login(error) if matches!(**error, SecretError::Unavailable { .. }))
    }

    /// Whether a damaged mirror could explain this error. A git that dies from damage breaks off
    /// its transfer, so a broken transfer counts. It does not count if the message also names an
    /// unreachable or busy host.
    pub(crate) fn may_be_damage(&self) -> bool {
        match self {
            Self::Failed { .. } | Self::RefNotFound { .. } => true,
            Self::Unreachable { detail, .. } => {
                misses_objects(detail)
                    || (detail.contains(TRANSFER_BROKE_OFF) && !says(detail, UNREACHABLE))
            }
            _ => false,
        }
    }

    /// Makes a function that turns an I/O error into [`Self::Io`]; `what` completes "failed to …".
    pub fn io(what: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::Io { what, path, source }
    }

    /// Classifies a failure of `git-lfs` by its message, which decides whether a retry may help.
    pub(crate) fn of_lfs(url: String, stderr: &str) -> Self {
        let detail = known_cause(stderr);
        if says(stderr, UNREACHABLE) || says(stderr, BROKEN_OFF) {
            Self::Unreachable { url, detail }
        } else {
            Self::Lfs { url, detail }
        }
    }

    /// Classifies the failure of an operation on `url` by git's message.
    pub(crate) fn of_remote(url: &str, what: &str, stderr: &str) -> Self {
        let url = url.to_owned();
        let detail = known_cause(stderr);
        if says(stderr, NO_REPOSITORY)
            || (stderr.contains("fatal: repository '") && stderr.contains("' not found"))
        {
            Self::NoRepository { url, detail }
        } else if says(stderr, DENIED) {
            Self::Denied { url, detail }
        } else if says(stderr, UNREACHABLE) || says(stderr, BROKEN_OFF) {
            Self::Unreachable { url, detail }
        } else {
            Self::Failed { what: what.to_owned(), detail }
        }
    }
}

// Known phrases of git (`LC_ALL=C`; 2.30 to 2.50) and of the common forges. Users see only these
// phrases. The rest of a message is shown only to the operator.
const NO_REPOSITORY: &[&str] = &[
    "does not appear to be a git repository",
    "Repository not found",
    "repository not found",
    "error: 404",
    "does not exist",
    "could not be found",
    "no such repository",
];
const DENIED: &[&str] = &[
    "Authentication failed",
    "could not read Username",
    "could not read Password",
    "Permission denied",
    "error: 401",
    "error: 403",
    "Access denied",
    "access denied",
    "Host key verification failed",
    "error in libcrypto",
];
const UNREACHABLE: &[&str] = &[
    "Could not resolve host",
    "Failed to connect",
    "Couldn't connect",
    "Connection refused",
    "Connection timed out",
    "Connection reset",
    "Network is unreachable",
    "No route to host",
    "unable to access",
    "unable to connect",
    "error: 429",
    "error: 500",
    "error: 502",
    "error: 503",
    "error: 504",
    "Could not read from remote repository",
    // Phrases of git-lfs.
    "dial tcp",
    "i/o timeout",
    "connection reset",
    "unexpected EOF",
    "Server error",
];
// Phrases that mean that the response broke off in its headers or body. They mean nothing to a
// user, and are not shown.
const BROKEN_OFF: &[&str] = &[
    "RPC failed; curl",
    "fatal: expected ",
    "early EOF",
    "unexpected disconnect",
    "hung up unexpectedly",
];
/// Shown in place of the phrases in `BROKEN_OFF`.
const TRANSFER_BROKE_OFF: &str = "the transfer broke off";
const MISSING_OBJECTS: &[&str] = &[
    // Covers any first error that the unpacker met in a push that arrived completely, such as
    // `unresolved deltas` or `object of unexpected type`.
    "unpacker error",
    "unresolved delta",
    "missing necessary objects",
    "not our ref",
    "unable to read ",
    "fatal: bad object",
    "invalid sha1 pointer",
    "repository corruption",
];
const OTHER: &[&str] = &[
    MISSING_PARENTS,
    "No space left on device",
    "Disk quota exceeded",
    "File name too long",
    "Out of memory",
    "invalid path",
    "exceeded maximum allowed tree depth",
    "certificate verification failed",
    "SSL certificate problem",
    "x509: certificate",
    "Authorization error",
    "'lfs' is not a git command",
    "error: 301",
    "error: 302",
    "not found",
];

/// Git's phrase for a commit whose history is missing.
pub const MISSING_PARENTS: &str = "Failed to traverse parents";

/// Whether git's message says that its repository lacks objects. An intact repository gives the
/// same message if a client sends or requests objects whose bases were never there.
pub fn misses_objects(said: &str) -> bool {
    says(said, MISSING_OBJECTS)
}

fn says(stderr: &str, phrases: &[&str]) -> bool {
    phrases.iter().any(|phrase| stderr.contains(phrase))
}

/// Logs the message of a failed git command, and returns only the known phrases in it. The rest
/// could reveal the content of a file, or the response of a host that the user cannot reach.
pub fn known_cause(stderr: &str) -> String {
    tracing::info!(said = ?gist(stderr), "git failed");
    let mut known = [NO_REPOSITORY, DENIED, UNREACHABLE, MISSING_OBJECTS, OTHER].concat();
    known.retain(|phrase| stderr.contains(phrase));
    known.sort_by_key(|phrase| stderr.find(phrase));
    known.extend(says(stderr, BROKEN_OFF).then_some(TRANSFER_BROKE_OFF));
    if known.is_empty() {
        "git's message is in the log of the machine that ran it".to_owned()
    } else {
        known.join("; ")
    }
}

/// Extracts the lines that state the cause, without progress and hints, in at most 300 characters.
/// Use the result only in logs.
pub fn gist(stderr: &str) -> String {
    let says_why = |line: &&str| {
        ["fatal:", "error:", "remote:", "ERROR:"].iter().any(|mark| line.starts_with(mark))
    };
    let lines: Vec<&str> = stderr.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let telling: Vec<&str> = lines.iter().copied().filter(says_why).collect();
    let shown = if telling.is_empty() { lines } else { telling };
    let text = shown.into_iter().take(4).collect::<Vec<_>>().join("; ");
    if text.is_empty() {
        "git printed no error message".to_owned()
    } else {
        text.chars().take(300).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_kind_is_read_from_gits_message() {
        let kind =
            |stderr: &str| match GitError::of_remote("https://host/x.git", "fetching", stderr) {
                GitError::NoRepository { url, .. } => format!("none {url}"),
                GitError::Denied { .. } => "denied".to_owned(),
                GitError::Unreachable { .. } => "unreachable".to_owned(),
                other => other.to_string(),
            };
        assert_eq!(
            kind(
                "remote: Repository not found.\nfatal: repository 'https://host/x.git/' not found"
            ),
            "none https://host/x.git"
        );

        assert_eq!(
            kind(
                "fatal: '/tmp/x' does not appear to be a git repository\nfatal: Could not read from remote repository."
            ),
            "none https://host/x.git"
        );
        assert_eq!(
            kind("fatal: could not read Username for 'https://host': terminal prompts disabled"),
            "denied"
        );
        assert_eq!(
            kind(
                "git@host: Permission denied (publickey).\nfatal: Could not read from remote repository."
            ),
            "denied"
        );

        assert_eq!(
            kind("fatal: unable to access 'https://host/x.git/': Could not resolve host: host"),
            "unreachable"
        );
        assert_eq!(
            kind("fatal: unable to access 'https://h/': The requested URL returned error: 403"),
            "denied"
        );

        for cut in [
            "error: RPC failed; curl 18 transfer closed with outstanding read data remaining\nfatal: protocol error: bad pack header",
            "fatal: expected flush after ref listing",
            "fatal: expected 'packfile'",
        ] {
            assert_eq!(kind(cut), "unreachable", "{cut}");
            assert_eq!(known_cause(cut), "the transfer broke off");
        }

        assert_eq!(
            kind("fatal: the sky fell"),
            "fetching failed: git's message is in the log of the machine that ran it"
        );
        assert_eq!(
            kind("fatal: cannot write 'secret': No space left on device"),
            "fetching failed: No space left on device"
        );
    }

    #[test]
    fn damage_explains_a_transfer_that_broke_off_unless_the_host_is_the_cause() {
        for (stderr, may_be_damage) in [
            ("fatal: the sky fell", true),
            ("fatal: the remote end hung up unexpectedly", true),
            (
                "fatal: bad object refs/heads/main\nfatal: Could not read from remote repository.",
                true,
            ),
            ("fatal: unable to access 'https://host/': Failed to connect", false),
            (
                "error: RPC failed; HTTP 503 curl 22 The requested URL returned error: 503\nfatal: expected 'packfile'",
                false,
            ),
            ("fatal: Authentication failed", false),
        ] {
            assert_eq!(
                GitError::of_remote("https://host/x.git", "fetching", stderr).may_be_damage(),
                may_be_damage,
                "{stderr}"
            );
        }
    }

    #[test]
    fn push_that_breaks_off_does_not_say_that_objects_are_missing() {
        assert!(misses_objects(
            "\u{2}fatal: object of unexpected type\n0026ng refs/heads/main unpacker error\n"
        ));
        assert!(misses_objects("0033\u{2}fatal: unresolved deltas left after unpacking\n"));
        assert!(misses_objects("fatal: pack has 3 unresolved deltas"));
        assert!(!misses_objects("fatal: early EOF\n0028unpack unpack-objects abnormal exit\n"));
        assert!(!misses_objects("fatal: the remote end hung up unexpectedly"));
    }
}
