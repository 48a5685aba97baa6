//! What a build has to do, with every variable expanded. It knows nothing of the file's syntax.
//!
//! A path in the image is absolute, and a path in a source is relative. Neither contains `..`, but
//! both may lead through symbolic links, which whoever executes the plan must confine.

use std::collections::BTreeMap;

use serde::{Serialize, Serializer};
use swell_values::{digest::Digest, image::ImageName};

use crate::{chmod::Chmod, config::Config};

/// Where a command finds [`Run::script`].
pub const SCRIPT_PATH: &str = "/dev/pipes/script";

/// The variables of a build that a Dockerfile gets by declaring them with `ARG`.
pub const BUILD_VARIABLES: [&str; 6] = [
    "SOURCE_DATE_EPOCH",
    "SWELL_BRANCH",
    "SWELL_BUILD",
    "SWELL_COMMIT",
    "SWELL_PIPELINE",
    "SWELL_REF",
];

/// Those of [`BUILD_VARIABLES`] that the Dockerfile `text` can get. They have to appear in the text
/// itself, and not only in an `ONBUILD` of a base image. So the text alone tells whether another
/// commit with the same files gives the same image.
pub fn variables_named_in(text: &str) -> Vec<&'static str> {
    BUILD_VARIABLES.into_iter().filter(|name| text.contains(name)).collect()
}

/// What a build chooses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Options {
    /// The stage to build. `None` means the last one.
    pub target: Option<String>,
    /// The values of `ARG`.
    pub args: BTreeMap<String, String>,
    /// The values of [`BUILD_VARIABLES`], for an `ARG` that `args` gives none.
    pub variables: BTreeMap<String, String>,
    /// The OCI name of the runner's CPU architecture, such as `amd64`. If it is empty, every
    /// `FROM --platform` is accepted, and `TARGETARCH` is `amd64`.
    pub architecture: String,
}

/// The steps that build an image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The stages that the target needs, each after those that it uses. The last is the target.
    pub stages: Vec<Stage>,
    /// The configuration of the finished image.
    pub config: Config,
    /// What the author should know, although the build can go on.
    pub warnings: Vec<String>,
}

/// A `FROM` and the steps after it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stage {
    /// The name after `AS`, or else `stage-N`.
    pub name: String,
    pub line: u32,
    /// The `FROM` instruction, for the log.
    pub text: String,
    pub base: Base,
    pub steps: Vec<Step>,
}

/// The files with which a stage begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Base {
    Scratch,
    Image(ImageName),
    /// The index of an earlier stage in [`Plan::stages`].
    Stage(usize),
}

/// A tree of files that a step reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    Context,
    /// An empty tree.
    Scratch,
    Image(ImageName),
    /// The index of an earlier stage in [`Plan::stages`].
    Stage(usize),
}

/// Only the kind is serialized, because a name or an index says nothing about the files.
impl Serialize for Source {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(match self {
            Self::Context => "context",
            Self::Scratch => "scratch",
            Self::Image(_) => "image",
            Self::Stage(_) => "stage",
        })
    }
}

/// An instruction that may change files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    pub line: u32,
    /// The instruction on one line and before expansion, for the log.
    pub text: String,
    pub action: Action,
}

/// What a step does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum Action {
    Run(Run),
    Copy(Copy),
    Download(Download),
    Workdir(Workdir),
}

impl Action {
    /// The trees that the action reads, besides the one that it changes.
    pub fn sources(&self) -> Vec<&Source> {
        match self {
            Self::Run(run) => run.mounts.iter().filter_map(Mount::source).collect(),
            Self::Copy(copy) => vec![&copy.from],
            Self::Download(_) | Self::Workdir(_) => Vec::new(),
        }
    }

    /// Bytes that are equal for two actions if they do the same to the same files. A cache key
    /// must also cover the contents of the [sources](Self::sources).
    pub fn fingerprint(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("an action has only strings as keys")
    }
}

/// Runs a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Run {
    /// Never empty. The program is looked up in the `PATH` of `env`.
    pub argv: Vec<String>,
    /// The values of `ENV` and `ARG`. `HOME` is there only if they set it.
    pub env: BTreeMap<String, String>,
    /// Build arguments such as `HTTP_PROXY`, which need no `ARG` and do not affect the cache.
    #[serde(skip)]
    pub proxy_env: BTreeMap<String, String>,
    /// The working directory, to be created if it is missing.
    pub workdir: String,
    /// `USER` or `USER:GROUP`, with names or numbers. Empty means root.
    pub user: String,
    pub mounts: Vec<Mount>,
    pub network: Network,
    /// A heredoc that begins with `#!`. It must be an executable file at [`SCRIPT_PATH`].
    pub script: Option<String>,
}

/// What a command may reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum Network {
    /// Whatever the build may reach.
    Default,
    None,
}

/// Files that a command sees, and that do not become part of the image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum Mount {
    /// The file or directory `source` of a tree. Whatever is written to it is discarded.
    Bind { from: Source, source: String, target: String, writable: bool },
    /// A directory that outlives the build. `mode`, `uid` and `gid` apply when it is created.
    Cache { id: String, target: String, read_only: bool, mode: u32, uid: u32, gid: u32 },
    /// A secret as a file, a variable or both. It is left out if it is missing and not required.
    Secret {
        id: String,
        target: Option<String>,
        env: Option<String>,
        required: bool,
        mode: u32,
        uid: u32,
        gid: u32,
    },
    /// An empty directory that holds at most `size` bytes.
    Tmpfs { target: String, size: Option<u64> },
}

impl Mount {
    fn source(&self) -> Option<&Source> {
        match self {
            Self::Bind { from, .. } => Some(from),
            _ => None,
        }
    }
}

/// Copies files into the image. Of a source that is a directory, only the contents are copied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Copy {
    pub from: Source,
    /// Paths or patterns, where `""` is the root. With `parents`, a `/./` marks where the part of
    /// the path begins that is kept.
    pub sources: Vec<String>,
    /// Heredocs, which are copied after `sources`.
    pub files: Vec<InlineFile>,
    pub destination: String,
    /// Whether `destination` is a directory even if it does not exist yet.
    pub into_directory: bool,
    /// `USER` or `USER:GROUP`. Without it, files of the context belong to root, and others keep
    /// their owners.
    pub chown: Option<String>,
    pub chmod: Option<Chmod>,
    /// `--link`, which allows a builder to ignore the files that are in the image already.
    pub link: bool,
    /// Whether to keep the directories above each source.
    pub parents: bool,
    /// Patterns of what to leave out, relative to each source.
    pub exclude: Vec<String>,
    /// Whether to unpack a source that is a tar archive.
    pub extract: bool,
}

/// A file that is written in the Dockerfile. Its mode is 0644.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct InlineFile {
    /// A file name, without a slash.
    pub name: String,
    pub content: String,
}

/// Downloads a file into the image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Download {
    /// Begins with `http://` or `https://`.
    pub url: String,
    pub checksum: Option<Digest>,
    /// The file's name if it goes into a directory, without a slash.
    pub name: String,
    pub destination: String,
    /// Whether `destination` is a directory even if it does not exist yet.
    pub into_directory: bool,
    pub chown: Option<String>,
    /// Applies to the mode 0600.
    pub chmod: Option<Chmod>,
    /// Whether to unpack the file if it is a tar archive.
    pub extract: bool,
}

/// Creates a directory and its missing parents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Workdir {
    pub path: String,
    /// The owner of the directories that are created, as in [`Run::user`].
    pub user: String,
}
