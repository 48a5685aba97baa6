//! Mirrors of remote repositories. Each machine fetches a repository once, and then reads it
//! locally.

mod lfs;
mod logins;
mod size;
mod submodules;
mod unused;

use std::{
    collections::HashMap,
    ffi::OsString,
    os::unix::ffi::{OsStrExt as _, OsStringExt as _},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::{
    command::{Git, Invocation, NETWORK_TIMEOUT},
    commit_files::CommitFiles,
    damage::is_damaged,
    error::{GitError, misses_objects},
    files::{self, remove},
    leftovers, loose_refs, packs,
    sources::{GitSettings, Remote, Sources},
};
use swell_records::repository::CommitId;
use swell_values::{digest::Digest, units::ByteSize};
use swell_wire::interfaces::SecretSource;

/// Timeout for listing a repository's refs. It is short because listing is done often and for many
/// repositories.
const LISTING_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum size of a listing of refs, in bytes. It fits about 500,000 refs.
const LISTING_BYTES_MAX: usize = 64 << 20;
/// The marker file in a mirror that is touched whenever the mirror is used.
const USED: &str = "groundswell-used";
/// The path prefix of the pack in a checkout.
const COPIED_PACK: &str = ".git/objects/pack/pack";
/// The arguments for a plain fetch, without tags, `FETCH_HEAD` or maintenance.
const FETCH: [&str; 5] =
    ["fetch", "--quiet", "--no-tags", "--no-write-fetch-head", "--no-auto-maintenance"];

/// The locks of one mirror. Cheap to clone.
#[derive(Debug, Clone)]
struct Turns {
    /// Held while fetching or replacing the mirror.
    fetching: Arc<Semaphore>,
    /// Held while merging the mirror's packs. A task that waits for both locks must take this one
    /// first.
    merging: Arc<Semaphore>,
}

/// The mirrors of one machine, kept under one directory. Cheap to clone.
#[derive(Clone)]
pub struct Mirrors {
    root: PathBuf,
    git: Git,
    sources: Arc<Sources>,
    secrets: Option<Arc<dyn SecretSource>>,
    size_max: ByteSize,
    /// The locks of each mirror, with one entry per repository.
    turns: Arc<Mutex<HashMap<String, Turns>>>,
}

impl std::fmt::Debug for Mirrors {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Mirrors")
            .field("root", &self.root)
            .field("sources", &self.sources)
            .finish_non_exhaustive()
    }
}

/// Refs of a remote repository, as `git ls-remote` lists them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RemoteRefs {
    /// The branch that `HEAD` names, such as `refs/heads/main`.
    pub head: Option<String>,
    /// Branches and tags by full name, each with its commit (annotated tags are resolved).
    pub refs: Vec<(String, CommitId)>,
}

/// A directory with exactly the files of one commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checkout {
    pub commit: CommitId,
    /// The commit time in seconds since 1970, which is used as `SOURCE_DATE_EPOCH`.
    pub committed_at_s: u64,
}

/// One repository's bare mirror on this machine. If git fails on a mirror that a power failure
/// damaged, the mirror is fetched again. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Mirror {
    remote: Remote,
    size_max: ByteSize,
    git_dir: PathBuf,
    git: Git,
    turns: Turns,
}

impl Mirrors {
    /// Keeps mirrors under `root`, which is created if necessary. Fails on disk errors.
    pub async fn open(root: impl Into<PathBuf>) -> Result<Self, GitError> {
        let git = Git::with_config_in(&root.into()).await?.without_grace();
        let size_max = GitSettings::default().mirror_size_max;
        Ok(Self {
            root: git.folder().to_owned(),
            git,
            sources: Arc::default(),
            secrets: None,
            size_max,
            turns: Arc::default(),
        })
    }

    /// Applies the operator's settings instead of the defaults, and reads the credential files that
    /// they name. Errors: `Settings`; disk errors.
    pub fn with_settings(self, settings: &GitSettings) -> Result<Self, GitError> {
        Ok(Self {
            sources: Arc::new(Sources::new(settings, &self.git)?),
            size_max: settings.mirror_size_max,
            ..self
        })
    }

    /// Checks that this machine may fetch from `url`, without contacting it. Errors: `Address`,
    /// `NotAllowed`.
    pub fn check(&self, url: &str) -> Result<(), GitError> {
        self.sources.remote(url).map(drop)
    }

    /// Returns the mirror of the repository at `url`, which is empty at first.
    ///
    /// Pass `cluster_token` only if `url` points to a server of this cluster, and never for an
    /// address that a developer wrote. The token bypasses the operator's rules for addresses.
    ///
    /// Errors: those of [`Self::check`]; disk errors.
    pub async fn of(&self, url: &str, cluster_token: Option<String>) -> Result<Mirror, GitError> {
        // A hosted repository has one mirror, regardless of the address at which the cluster is
        // reached.
        let hosted = if cluster_token.is_some() { url.splitn(4, '/').nth(3) } else { None };
        let remote = match cluster_token {
            Some(token) => Remote::of_cluster(url, &token)?,
            None => self.sources.remote(url)?,
        };
        let name = Digest::of(
            format!(
                "{}\n{}",
                hosted.map_or_else(|| remote.address.to_string(), str::to_owned),
                remote.identity
            )
            .as_bytes(),
        )
        .hex()[..32]
            .to_owned();

        let git_dir = self.root.join(format!("{name}.git"));
        let turns = {
            let mut turns = self.turns.lock();
            let one = || Arc::new(Semaphore::new(1));
            turns.entry(name).or_insert_with(|| Turns { fetching: one(), merging: one() }).clone()
        };
        let mirror =
            Mirror { remote, size_max: self.size_max, git_dir, git: self.git.clone(), turns };
        mirror.create().await?;
        if let Err(error) = files::touch(&mirror.git_dir.join(USED)).await {
            tracing::warn!(%error, url = %mirror.url(), "failed to note that a mirror is used");
        }
        Ok(mirror)
    }

    /// Lists the current branches and tags of the repository at `url`, without fetching it. Errors:
    /// those of [`Mirror::fetch`].
    pub async fn ls_remote(&self, url: &str) -> Result<RemoteRefs, GitError> {
        self.ls_remote_with(url, &["refs/tags/*"]).await
    }

    /// Lists the branches of the repository at `url`, and the refs that match one of `patterns`.
    pub async fn ls_remote_with(
        &self,
        url: &str,
        patterns: &[&str],
    ) -> Result<RemoteRefs, GitError> {
        let listing = self
            .sources
            .remote(url)?
            .reach(self.git.command("listing its refs").args(["ls-remote", "--symref"]));
        let listing = listing
            .args(["HEAD", "refs/heads/*"])
            .args(patterns)
            .timeout(LISTING_TIMEOUT)
            .stdout_bytes_max(LISTING_BYTES_MAX);
        Ok(parse_listing(&String::from_utf8_lossy(
            &ask_remote(listing, url, "listing its refs").await?,
        )))
    }
}

/// Parses the output of `git ls-remote --symref`. It has a line such as
/// `ref: refs/heads/main\tHEAD`, followed by lines of id, tab and name. `name^{}` is the object
/// that the tag `name` points to.
fn parse_listing(listing: &str) -> RemoteRefs {
    let mut found = RemoteRefs::default();
    for line in listing.lines() {
        let Some((left, name)) = line.split_once('\t') else { continue };
        if let Some(branch) = left.strip_prefix("ref: ") {
            found.head = if name == "HEAD" { Some(branch.to_owned()) } else { found.head };
        } else if let Ok(id) = left.parse::<CommitId>() {
            match (name.strip_suffix("^{}"), found.refs.last_mut()) {
                (Some(tag), Some((last, commit))) if last.as_str() == tag => *commit = id,
                _ if name != "HEAD" => found.refs.push((name.to_owned(), id)),
                _ => {}
            }
        }
    }
    found
}

async fn ask_remote(invocation: Invocation, url: &str, what: &str) -> Result<Vec<u8>, GitError> {
    let output = invocation.run().await?;
    if output.success {
        Ok(output.stdout)
    } else {
        Err(GitError::of_remote(url, what, &output.stderr))
    }
}

impl Mirror {
    /// Creates the mirror if it is missing. It is built under another name and then renamed, so
    /// that an unfinished mirror is never used.
    async fn create(&self) -> Result<(), GitError> {
        let is_there = || tokio::fs::try_exists(self.git_dir.join("objects"));
        if is_there().await.unwrap_or(false) {
            return Ok(());
        }

        let _one_at_a_time = self.turns.fetching.acquire().await.ok();
        if is_there().await.unwrap_or(false) {
            return Ok(());
        }

        let new = self.git_dir.with_extension("new");
        let damaged = self.git_dir.with_extension("damaged");
        remove(&new).await?;
        remove(&damaged).await?;
        self.git.init(&new, "main").await?;
        tokio::fs::rename(&new, &self.git_dir).await.map_err(GitError::io("create", &self.git_dir))
    }

    fn url(&self) -> String {
        self.remote.address.to_string()
    }

    fn local(&self, what: impl Into<String>) -> Invocation {
        self.git.command(what).in_repository(&self.git_dir)
    }

    /// Updates branches and tags to match the remote. Refs that the remote has deleted are removed,
    /// but their commits stay for a while.
    ///
    /// Errors: `NoRepository`, `Unreachable`, `Denied`, `TooLarge`, `TimedOut`, `Failed`.
    pub async fn fetch(&self) -> Result<(), GitError> {
        self.fetch_refs(&["+refs/heads/*:refs/heads/*", "+refs/tags/*:refs/tags/*"]).await
    }

    /// Fetches one commit. This works even if no branch contains the commit anymore, provided that
    /// the remote allows it.
    ///
    /// Errors: `RefNotFound`, and those of [`Mirror::fetch`].
    pub async fn fetch_commit(&self, commit: &CommitId) -> Result<(), GitError> {
        if self.has(commit).await? {
            return Ok(());
        }
        self.fetch().await?;
        if self.has(commit).await? {
            return Ok(());
        }

        // Create no ref for the commit, because every later fetch would have to read that ref. The
        // commit stays for two weeks, and is fetched again if it is needed later.
        match self.fetch_refs(&[commit.as_str()]).await {
            Err(GitError::Failed { .. }) => Err(self.not_found(commit.as_str())),
            // Some remotes report that they lack the commit, and then break off their response.
            Err(GitError::Unreachable { detail, .. }) if misses_objects(&detail) => {
                Err(self.not_found(commit.as_str()))
            }
            fetched => fetched,
        }
    }

    async fn fetch_refs(&self, refspecs: &[&str]) -> Result<(), GitError> {
        let fetched = self.try_fetch(refspecs).await;
        if let Err(GitError::TooLarge { .. }) = fetched {
            // Empty the mirror. That frees the space, and lets the next fetch succeed once the
            // remote is smaller.
            self.renew_if(async { true }).await?;
        }
        if self.renew_after(&fetched).await? { self.try_fetch(refspecs).await } else { fetched }
    }

    /// Replaces the mirror with an empty one if damage could explain the failure in `result` and a
    /// check confirms the damage. Returns whether the mirror was replaced.
    async fn renew_after<T>(&self, result: &Result<T, GitError>) -> Result<bool, GitError> {
        if !matches!(result, Err(error) if error.may_be_damage()) {
            return Ok(false);
        }
        self.renew_if(is_damaged(&self.git, &self.git_dir)).await
    }

    /// Replaces the mirror with an empty one if `is_due` returns true. Both locks are held while
    /// `is_due` runs. Returns whether the mirror was replaced.
    async fn renew_if(&self, is_due: impl Future<Output = bool>) -> Result<bool, GitError> {
        {
            let _no_merge = self.turns.merging.acquire().await.ok();
            let _one_at_a_time = self.turns.fetching.acquire().await.ok();
            if !is_due.await {
                return Ok(false);
            }
            tracing::warn!(url = %self.url(), "mirror is damaged or too large, emptying it");
            // Rename the mirror first, so that a partly removed one is never used.
            let aside = self.git_dir.with_extension("damaged");
            remove(&aside).await?;
            tokio::fs::rename(&self.git_dir, &aside)
                .await
                .map_err(GitError::io("set aside", &self.git_dir))?;
        }
        self.create().await?;
        Ok(true)
    }

    async fn try_fetch(&self, refspecs: &[&str]) -> Result<(), GitError> {
        // The semaphore is never closed, so this cannot fail. A failure would only let two fetches
        // run at once.
        let _one_at_a_time = self.turns.fetching.acquire().await.ok();
        // Any unfinished files were left by a killed git, because checkouts only read the mirror.
        leftovers::remove_locks(&self.git_dir).await;
        if let Ok(_no_merge) = self.turns.merging.try_acquire() {
            leftovers::remove_half_packs(&self.git_dir).await;
        }

        let mut fetch = self.local("fetching").args(packs::DURABLE).args(FETCH);
        if refspecs.len() > 1 {
            fetch = fetch.args(["--prune"]);
        }

        let fetch = self.remote.reach(fetch).args(refspecs).timeout(NETWORK_TIMEOUT);
        self.within_size(ask_remote(fetch, self.remote.address.as_str(), "fetching")).await?;
        if packs::are_many(&self.git_dir).await {
            self.merge_packs().await;
        }
        Ok(())
    }

    /// Starts merging packs in a background task, so that fetches can continue. Does nothing if a
    /// merge is already running. The caller must hold the `fetching` lock, because refs are packed
    /// first.
    async fn merge_packs(&self) {
        let Ok(turn) = Arc::clone(&self.turns.merging).try_acquire_owned() else { return };
        if let Err(error) = loose_refs::pack(&self.git, &self.git_dir).await {
            tracing::warn!(%error, url = %self.url(), "failed to pack the refs of a mirror");
        }
        let git = self.git.clone();
        let git_dir = self.git_dir.clone();
        let url = self.url();
        tokio::spawn(async move {
            let _turn = turn;
            if let Err(error) = packs::merge(&git, &git_dir).await {
                tracing::warn!(%error, %url, "failed to merge the packs of a mirror");
            }
        });
    }

    fn not_found(&self, reference: &str) -> GitError {
        GitError::RefNotFound { reference: reference.to_owned(), url: self.url() }
    }

    /// Whether `commit` is in the mirror. Does not contact the remote or wait for a running fetch.
    pub async fn has(&self, commit: &CommitId) -> Result<bool, GitError> {
        let check = self.local("looking for a commit").args([
            "cat-file",
            "-e",
            &format!("{commit}^{{commit}}"),
        ]);
        Ok(check.run().await?.success)
    }

    /// Reads a file of at most `bytes_max` bytes from a commit. Links are not followed.
    ///
    /// Errors: `PathNotFound` (also for directories, links and submodules), `TooLarge`, `Invalid`,
    /// `RefNotFound`.
    pub async fn file_at(
        &self,
        commit: &CommitId,
        path: &str,
        bytes_max: usize,
    ) -> Result<Vec<u8>, GitError> {
        let is_inside =
            !path.is_empty() && path.split('/').all(|part| !matches!(part, "" | "." | ".."));
        if !is_inside || path.contains('\0') {
            return Err(GitError::Invalid {
                text: path.to_owned(),
                expected: "a path from the repository's root, such as `services/shop/swell.toml`",
            });
        }

        let read = self.read_file(commit, path, bytes_max).await;
        if !self.renew_after(&read).await? {
            return read;
        }
        self.fetch_commit(commit).await?;
        self.read_file(commit, path, bytes_max).await
    }

    /// The files of the commits that were fetched.
    pub fn commit_files(&self) -> CommitFiles {
        CommitFiles { git: self.git.clone(), git_dir: self.git_dir.clone(), name: self.url() }
    }

    async fn read_file(
        &self,
        commit: &CommitId,
        path: &str,
        bytes_max: usize,
    ) -> Result<Vec<u8>, GitError> {
        let files = self.commit_files();
        let mut found = Err(GitError::PathNotFound {
            commit: commit.short().to_owned(),
            path: path.to_owned(),
        });
        let keep = |_: &str, content: Option<&[u8]>| {
            found = content
                .map(<[u8]>::to_vec)
                .ok_or_else(|| GitError::TooLarge { what: format!("`{path}`"), bytes_max });
        };
        files.files_at(commit, &[path], bytes_max, keep).await?;
        found
    }

    /// Resolves `id`, which may be a tag, to a commit. Returns the commit and its time in seconds
    /// since 1970. Errors: `RefNotFound`.
    async fn read_commit(&self, id: &CommitId) -> Result<(CommitId, u64), GitError> {
        let show = self.local("reading a commit").args([
            "log",
            "-1",
            "--no-show-signature",
            "--format=%H %ct",
            id.as_str(),
        ]);
        let output = show.run().await?;
        let text = String::from_utf8_lossy(&output.stdout);
        let read = text
            .trim()
            .split_once(' ')
            .and_then(|(commit, at_s)| commit.parse().ok().zip(at_s.parse().ok()));
        match read {
            Some(read) if output.success => Ok(read),
            _ => Err(self.not_found(id.as_str())),
        }
    }

    /// Checks out `commit` to `dest`, which must be absent or empty. The result is a separate
    /// repository, one commit deep, independent of the mirror and owned by git's user. Submodules
    /// and LFS files remain pointers. After a failure `dest` is incomplete, and the caller must
    /// remove it.
    ///
    /// Errors: `RefNotFound`, `Failed`, `Io`, `TimedOut`.
    pub async fn checkout(&self, commit: &CommitId, dest: &Path) -> Result<Checkout, GitError> {
        tokio::fs::create_dir_all(dest).await.map_err(GitError::io("create", dest))?;
        let dest = &tokio::fs::canonicalize(dest).await.map_err(GitError::io("locate", dest))?;
        let mut entries = tokio::fs::read_dir(dest).await.map_err(GitError::io("read", dest))?;
        if entries.next_entry().await.map_err(GitError::io("read", dest))?.is_some() {
            return Err(GitError::Failed {
                what: "checking out".to_owned(),
                detail: format!("`{}` is not empty", dest.display()),
            });
        }

        self.git.hand_over(dest)?;
        let copied = self.copy_commit(commit, dest).await;
        if !self.renew_after(&copied).await? {
            return copied;
        }

        self.fetch_commit(commit).await?;
        // Start from an empty directory. The files of a commit that failed verification could have
        // any content.
        files::empty(dest).await?;
        self.copy_commit(commit, dest).await
    }

    /// Adds the history of `commit` to its checkout in `dest`, along with the remote's current tags
    /// in that history.
    pub async fn add_history(&self, commit: &CommitId, dest: &Path) -> Result<(), GitError> {
        self.fetch().await?;
        let dest = &tokio::fs::canonicalize(dest).await.map_err(GitError::io("locate", dest))?;
        let list = [
            "for-each-ref",
            "--format=%(objectname) %(refname)",
            "--merged",
            commit.as_str(),
            "refs/tags",
        ];

        let tags = String::from_utf8_lossy(&self.local("listing tags").args(list).run_ok().await?)
            .into_owned();
        let ids = tags.lines().filter_map(|line| line.split(' ').next()).chain([commit.as_str()]);
        files::remove(&dest.join(".git/shallow")).await?;
        self.copy_objects(ids.map(|id| format!("{id}\n")).collect(), dest).await?;

        let refs = dest.join(".git/packed-refs");
        files::append(&refs, tags).await?;
        self.git.hand_over(&refs)
    }

    /// Copies all objects reachable from `ids`, which has one id per line, into a pack in the
    /// repository at `dest`. Returns the pack's path relative to `dest`.
    async fn copy_objects(&self, ids: String, dest: &Path) -> Result<String, GitError> {
        let objects = [("GIT_ALTERNATE_OBJECT_DIRECTORIES", quoted(&self.git_dir.join("objects")))];
        let copy = self
            .git
            .command("copying a commit")
            .writing(dest)
            .timeout(NETWORK_TIMEOUT)
            .args(["-C"])
            .args([dest]);

        let copy = copy.reading(&self.git_dir).envs(objects).stdin(ids);
        // Do not sync the pack, since the checked-out files are not synced either.
        let copy = copy.args([
            "-c",
            "core.fsync=none",
            "pack-objects",
            "--quiet",
            "--revs",
            "--window=0",
            COPIED_PACK,
        ]);

        Ok(format!(
            "{COPIED_PACK}-{}.pack",
            String::from_utf8_lossy(&copy.run_ok().await?).trim_end()
        ))
    }

    /// Copies and checks out a commit with few sequential commands, because each takes milliseconds
    /// to start. A shallow fetch alone would run seven.
    async fn copy_commit(&self, id: &CommitId, dest: &Path) -> Result<Checkout, GitError> {
        let at = |what: &str| {
            self.git.command(what).writing(dest).timeout(NETWORK_TIMEOUT).args(["-C"]).args([dest])
        };
        let init = at("preparing a check-out").args(["init", "--quiet", "--template="]);
        let (read, created) = tokio::join!(self.read_commit(id), init.run_ok());
        let (commit, committed_at_s) = read?;
        let _ = created?;

        // Write the shallow file first, so that the commit is packed without its parents.
        let shallow = dest.join(".git/shallow");
        files::append(&shallow, format!("{commit}\n")).await?;
        self.git.hand_over(&shallow)?;

        let pack = self.copy_objects(format!("{commit}\n"), dest).await?;
        // Verify the pack, because neither packing nor checking out compares an object's content
        // with its id.
        let verify = at("verifying a commit").args(["index-pack", "--verify", &pack]);
        let checkout = at("checking out").args([
            "checkout",
            "--quiet",
            "--force",
            "--detach",
            commit.as_str(),
        ]);
        let (verified, checked_out) = tokio::join!(verify.run_ok(), checkout.run_ok());
        verified.and(checked_out).map(|_| Checkout { commit: id.clone(), committed_at_s })
    }
}

/// Quotes `path` for use in a colon-separated list that git reads.
fn quoted(path: &Path) -> OsString {
    let escaped =
        |byte: &u8| if matches!(byte, b'"' | b'\\') { vec![b'\\', *byte] } else { vec![*byte] };
    OsString::from_vec(
        [
            b"\"",
            &path.as_os_str().as_bytes().iter().flat_map(escaped).collect::<Vec<_>>()[..],
            b"\"",
        ]
        .concat(),
    )
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
