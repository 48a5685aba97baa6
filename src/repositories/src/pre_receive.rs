//! The pre-receive hook, through which git asks whether a received push is accepted. The
//! [`PushSink`] stores the push and commits its refs to the cluster's state. Only then does git
//! continue.
//!
//! The hook communicates over a socket that it inherits as descriptor 3 through git's processes. If
//! this process dies, the hook reads EOF and refuses the push. Once all of git's processes have
//! ended, this process reads EOF and admits the next push.

use std::{
    collections::BTreeSet,
    os::unix::net::UnixStream as StdUnixStream,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{
        UnixStream,
        unix::{OwnedReadHalf, OwnedWriteHalf},
    },
};

use crate::{
    PushRequest, PushSink, UPDATES_MAX,
    cache::Cache,
    housekeeping::{RemoveFile, tidy},
    next_steps::{NextSteps, UNREADABLE},
    preamble::Preamble,
    side_band::{Followed, PushedRef},
};
use swell_git::{
    GitError,
    bundle::{self, Quarantine},
    command::{Git, NETWORK_TIMEOUT, local_refs},
    error::{MISSING_PARENTS, misses_objects},
    files, leftovers,
    names::{exclude_each_other, is_ref_name, parse_or_none},
    process::Prepared,
};
use swell_records::repository::{CommitId, RefUpdate};
use swell_values::{ids::RepositoryName, principal::Principal};

/// Maximum bytes that the hook may send. It fits [`UPDATES_MAX`] lines of two ids and a name.
const HOOK_BYTES_MAX: u64 = 1 << 20;
/// Timeout for storing a bundle, and again for committing the refs. The pusher is then told to try
/// again.
const SINK_TIMEOUT: Duration = Duration::from_secs(120);
/// How long git's processes may take to exit once they have the verdict.
const END_TIMEOUT: Duration = Duration::from_secs(60);
const SOCKET_IN_HOOK: usize = 3;

/// The script that git runs before it accepts a push. It is plain sh, so it starts in a millisecond
/// and does not depend on this program's version.
pub(super) const PRE_RECEIVE: &str = "\
#!/bin/sh
# Written by Groundswell at each start. Asks the server that runs this git whether the push is accepted.
[ \"${GROUNDSWELL_PUSH:-}\" = 3 ] || { echo 'push to the address of a Groundswell server, not into its cache' >&2; exit 1; }
{ printf '%s\\n' \"${GIT_QUARANTINE_PATH:-}\"; cat; printf '\\n'; } >&3 || exit 1
IFS= read -r verdict <&3 || { echo 'the server went away; push again' >&2; exit 1; }
while IFS= read -r line <&3; do printf '%s\\n' \"$line\" >&2; done
[ \"$verdict\" = accepted ]
";

/// How git's handling of a push ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PushEnd {
    /// Git ended before the hook asked, because git refused the push itself or the pusher
    /// disconnected.
    NotAsked,
    /// Git ended after the verdict, while the lock for changing refs was still held.
    Answered,
    /// Git was still running when the lock for changing refs was released.
    Late,
}

/// One run of git that may receive a push.
pub(super) struct PushSession {
    pub git: Git,
    pub git_dir: PathBuf,
    /// A directory that holds only bundles.
    pub incoming: PathBuf,
    pub repository: RepositoryName,
    pub pusher: Principal,
    /// The scheme and host by which the pusher reached this server.
    pub origin: Option<String>,
    pub sink: Arc<dyn PushSink>,
    pub cache: Cache,
    /// Complete by the time the hook asks, because git has then read the request up to the pack.
    pub preamble: Arc<Mutex<Preamble>>,
    pub followed: Followed,
}

/// What a push leads to once it is accepted.
#[derive(Default)]
struct Prospect {
    message: String,
    /// What the pusher follows.
    followed: Vec<PushedRef>,
}

/// A request of the `pre-receive` hook: the refs to be moved.
struct HookRequest {
    quarantine: Option<PathBuf>,
    updates: Vec<RefUpdate>,
}

impl PushSession {
    /// Lets `git` inherit the hook's socket, and answers the hook in a separate task. A pusher who
    /// disconnects therefore cannot leave a decision half made. The caller must spawn and drop the
    /// command promptly, because it holds the other end of the socket.
    pub async fn attach(self, git: &mut Prepared) -> Result<(), GitError> {
        let ours_and_theirs = StdUnixStream::pair().and_then(|(ours, theirs)| {
            ours.set_nonblocking(true)?;
            Ok((UnixStream::from_std(ours)?, theirs))
        });
        let (ours, theirs) = ours_and_theirs.map_err(GitError::Start)?;
        git.command.env("GROUNDSWELL_PUSH", SOCKET_IN_HOOK.to_string());
        git.files[SOCKET_IN_HOOK] = Some(theirs.into());

        let receiving = Arc::clone(&self.cache.receiving).read_owned().await;
        tokio::spawn(async move {
            let (reader, writer) = ours.into_split();
            let mut reader = BufReader::new(reader);
            // Wait without a timeout. Git receives the pack before it runs the hook, which can take
            // arbitrarily long on a slow connection. The wait ends at the latest when git exits.
            if let Err(error) = reader.fill_buf().await {
                tracing::debug!(%error, "push ended before the hook ran");
            }

            let answer = self.attend(&mut reader, writer);
            let end =
                tokio::time::timeout(NETWORK_TIMEOUT + 2 * SINK_TIMEOUT + END_TIMEOUT, answer)
                    .await
                    .unwrap_or(PushEnd::Late);
            until_end(&mut reader).await;
            if end == PushEnd::Late {
                tracing::warn!(repository = %self.repository, "push did not end in time");
                self.cache.forget_refs();
            }

            drop(receiving);
            // If other pushes are running, the last one to finish cleans up.
            if let Ok(_alone) = self.cache.receiving.try_write() {
                leftovers::remove_pushes(&self.git_dir).await;
            }
            if end != PushEnd::NotAsked {
                tidy(&self.git, &self.cache, &self.git_dir, &self.repository).await;
            }
        });
        Ok(())
    }

    /// Answers the hook and waits until git has ended.
    async fn attend(
        &self,
        reader: &mut BufReader<OwnedReadHalf>,
        mut writer: OwnedWriteHalf,
    ) -> PushEnd {
        let request = match read_hook(reader).await {
            Ok(Some(request)) => request,
            // Git refused the push itself, or the pusher disconnected.
            Ok(None) => return PushEnd::NotAsked,
            Err(why) => {
                send(&mut writer, "refused", &why).await;
                return PushEnd::NotAsked;
            }
        };

        let updates = request.updates.len();
        let mut permit = None;
        let mut prospect = Prospect::default();
        let mut bundled = None;

        // Do the slow work before taking the lock, so that others can fetch and push meanwhile.
        let agreed = match self.prepare(request).await {
            Ok((push, next_steps)) => {
                permit = Arc::clone(&self.cache.changing).acquire_owned().await.ok();
                prospect = next_steps;
                let with_bundle = push.bundle.is_some().then(|| push.updates.clone());
                self.agree(push).await.map(|()| bundled = with_bundle)
            }
            Err(why) => Err(why),
        };

        let (verdict, words) = match agreed {
            Ok(()) => {
                self.followed.0.get_or_init(|| prospect.followed);
                ("accepted", prospect.message)
            }
            Err(why) => ("refused", why),
        };
        tracing::info!(repository = %self.repository, pusher = %self.pusher, updates, verdict, "push answered");
        send(&mut writer, verdict, &words).await;
        drop(writer);

        // Git now moves the objects in and updates its refs. Hold the lock until its processes have
        // ended.
        if tokio::time::timeout(END_TIMEOUT, until_end(reader)).await.is_err() {
            return PushEnd::Late;
        }
        if let Some(updates) = bundled
            && self.has_moved_refs(&updates).await
        {
            self.cache.pushed_here.fetch_add(1, Ordering::Relaxed);
        }
        drop(permit);
        PushEnd::Answered
    }

    /// Whether git has written the new refs, which it does after moving their objects in. It does
    /// not write them if the pusher disconnected. Reads the ref files directly, to avoid starting a
    /// process while the lock is held.
    async fn has_moved_refs(&self, updates: &[RefUpdate]) -> bool {
        for update in updates {
            let Some(new) = &update.new else { continue };
            let written = files::read(&self.git_dir.join(&update.name)).await.unwrap_or_default();
            if written.trim_end() != new.as_str() {
                return false;
            }
        }
        true
    }

    /// Runs the checks that the state machine cannot, then creates and stores the bundle. Returns
    /// the push, and what it leads to.
    ///
    /// Refs may move meanwhile without harm. The bundle omits only objects that accepted pushes
    /// have brought, and the state machine compares the refs.
    async fn prepare(&self, mut request: HookRequest) -> Result<(PushRequest, Prospect), String> {
        let is_followed = self.preamble.lock().is_followed()?;
        let refs =
            local_refs(&self.git, &self.git_dir).await.map_err(|error| self.broken(error))?;
        check_names(&request.updates, refs.iter().map(|(name, _)| name.as_str()))?;
        let quarantine = self.quarantine(request.quarantine)?;
        self.check_branches_are_commits(&request.updates, &quarantine).await?;
        self.mark_forced(&mut request.updates, &quarantine).await?;

        static NUMBER: AtomicU64 = AtomicU64::new(0);
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let path = self.incoming.join(format!(
            "{}-{}-{number}.bundle",
            self.repository,
            std::process::id()
        ));
        let _removed_at_the_end = RemoveFile(path.clone());
        let existing: BTreeSet<CommitId> = refs.into_iter().map(|(_, id)| id).collect();
        let written = bundle::write(
            &self.git,
            &self.git_dir,
            &quarantine,
            &request.updates,
            &existing,
            &path,
        )
        .await;
        let bundle = if written.map_err(|error| self.broken(error))? {
            let stored = tokio::time::timeout(SINK_TIMEOUT, self.sink.store(&path)).await;
            let stored = stored.map_err(|_| {
                format!("the push was not stored within {} s; push again", SINK_TIMEOUT.as_secs())
            })?;
            Some(stored.map_err(|error| error.for_pusher(&*self.sink))?)
        } else {
            None
        };
        let mut next_steps = self.next_steps(&request.updates, &quarantine).await;
        if !is_followed {
            next_steps.followed.clear();
        }
        let repository = self.repository.clone();
        let pusher = self.pusher.clone();
        Ok((PushRequest { repository, updates: request.updates, bundle, pusher }, next_steps))
    }

    /// Finds out what `updates` lead to. No failure here refuses the push.
    async fn next_steps(&self, updates: &[RefUpdate], quarantine: &Quarantine) -> Prospect {
        let repository = &self.repository;
        let builders = match self.sink.builders(repository, &self.pusher).await {
            Ok(builders) => builders,
            Err(error) => {
                tracing::warn!(%error, %repository, "failed to read which pipelines build a push");
                return Prospect { message: UNREADABLE.to_owned(), followed: Vec::new() };
            }
        };
        let origin = self.origin.as_deref();
        let steps = NextSteps { repository, updates, builders: &builders, origin };

        // For an object that does not exist, git prints its name and `missing`.
        let types = self.object_types(&steps.files(), quarantine).await.unwrap_or_default();
        let missing = types.lines().filter_map(|line| line.strip_suffix(" missing"));
        let missing = missing.map(str::to_owned).collect();
        Prospect { message: steps.message(&missing), followed: steps.pushed_refs(&missing) }
    }

    /// One line for each of `objects`, with its type.
    async fn object_types(
        &self,
        objects: &[String],
        quarantine: &Quarantine,
    ) -> Result<String, GitError> {
        if objects.is_empty() {
            return Ok(String::new());
        }
        let check = self
            .git
            .command("looking at what was pushed")
            .in_repository(&self.git_dir)
            .envs(quarantine.env.iter().cloned());
        let check = check
            .args(["cat-file", "--batch-check=%(objecttype)"])
            .stdin(objects.join("\n") + "\n");
        Ok(String::from_utf8_lossy(&check.run_ok().await?).into_owned())
    }

    async fn agree(&self, push: PushRequest) -> Result<(), String> {
        match tokio::time::timeout(SINK_TIMEOUT, self.sink.push(push)).await {
            Ok(answer) => answer.map_err(|error| error.for_pusher(&*self.sink)),
            Err(_) => Err(format!(
                "the cluster did not confirm the push within {} s; fetch to see whether it was accepted, and otherwise push again",
                SINK_TIMEOUT.as_secs()
            )),
        }
    }

    fn broken(&self, error: GitError) -> String {
        let why = error.to_string();
        self.cache.suspect.fetch_or(misses_objects(&why), Ordering::Relaxed);
        if why.contains(MISSING_PARENTS) {
            return "the push builds on commits that neither it nor this repository has, as from a shallow clone; \
                    run `git fetch --unshallow` first"
                .to_owned();
        }
        format!("{why}; push again")
    }

    fn quarantine(&self, path: Option<PathBuf>) -> Result<Quarantine, String> {
        let objects = self.git_dir.join("objects");
        // A push that only deletes has no quarantine.
        let Some(path) = path else { return Ok(Quarantine { env: Vec::new() }) };
        let path = if path.is_absolute() { path } else { self.git_dir.join(path) };
        Ok(Quarantine {
            env: vec![
                ("GIT_OBJECT_DIRECTORY", path.clone()),
                ("GIT_QUARANTINE_PATH", path),
                ("GIT_ALTERNATE_OBJECT_DIRECTORIES", objects),
            ],
        })
    }

    /// Marks the updates that would remove commits from a branch, which the state machine cannot
    /// see. An update whose ancestry git cannot determine counts as forced.
    async fn mark_forced(
        &self,
        updates: &mut [RefUpdate],
        quarantine: &Quarantine,
    ) -> Result<(), String> {
        for update in updates {
            if !update.name.starts_with("refs/heads/") {
                continue;
            }
            let Some(old) = &update.old else { continue };
            let Some(new) = &update.new else { continue };
            let check = self
                .git
                .command("comparing commits")
                .in_repository(&self.git_dir)
                .envs(quarantine.env.iter().cloned());
            update.is_forced =
                !check.is_ancestor(old, new).await.map_err(|error| self.broken(error))?;
        }
        Ok(())
    }

    /// Checks that every branch points to a commit. Git itself checks this only after the hook,
    /// when the cluster has already accepted the push.
    async fn check_branches_are_commits(
        &self,
        updates: &[RefUpdate],
        quarantine: &Quarantine,
    ) -> Result<(), String> {
        let new: Vec<(&str, &CommitId)> =
            updates.iter().filter_map(|u| Some((u.name.as_str(), u.new.as_ref()?))).collect();
        let ids: Vec<String> = new.iter().map(|(_, id)| id.to_string()).collect();
        let types =
            self.object_types(&ids, quarantine).await.map_err(|error| self.broken(error))?;

        for ((name, id), kind) in new.iter().zip(types.lines()) {
            if name.starts_with("refs/heads/") && kind != "commit" {
                return Err(format!(
                    "`{name}` would be {} ({kind}), but a branch must be a commit",
                    id.short()
                ));
            }
        }
        Ok(())
    }
}

/// Waits until all of git's processes have ended.
async fn until_end(reader: &mut BufReader<OwnedReadHalf>) {
    let mut nothing = [0; 64];
    while let Ok(1..) = reader.read(&mut nothing).await {}
}

async fn read_hook(
    reader: &mut BufReader<tokio::net::unix::OwnedReadHalf>,
) -> Result<Option<HookRequest>, String> {
    let mut lines = reader.take(HOOK_BYTES_MAX).lines();
    let mut next = async || {
        lines.next_line().await.map_err(|error| format!("the push could not be read: {error}"))
    };
    let Some(quarantine) = next().await? else { return Ok(None) };
    let quarantine = Some(quarantine).filter(|path| !path.is_empty()).map(PathBuf::from);
    let mut updates = Vec::new();
    while let Some(line) = next().await? {
        if line.is_empty() {
            return Ok(Some(HookRequest { quarantine, updates }));
        }
        updates.push(
            parse_update(&line).ok_or_else(|| format!("`{line}` is not a valid ref update"))?,
        );
    }
    Err(format!("a push may change at most {UPDATES_MAX} refs; push in several parts"))
}

/// Parses an input line of git's pre-receive hook: old id, new id and name (githooks(5)).
fn parse_update(line: &str) -> Option<RefUpdate> {
    let mut fields = line.splitn(3, ' ');
    let old = parse_or_none(fields.next()?).ok()?;
    let new = parse_or_none(fields.next()?).ok()?;
    Some(RefUpdate { name: fields.next()?.to_owned(), old, new, is_forced: false })
}

/// Refuses ref names that git would refuse only after the hook, and refs that are neither branches
/// nor tags.
fn check_names<'a>(
    updates: &'a [RefUpdate],
    existing: impl Iterator<Item = &'a str>,
) -> Result<(), String> {
    if updates.is_empty() || updates.len() > UPDATES_MAX {
        return Err(format!("a push may change at most {UPDATES_MAX} refs; push in several parts"));
    }
    let mut seen = BTreeSet::new();
    for RefUpdate { name, .. } in updates {
        let is_ours = name.starts_with("refs/heads/") || name.starts_with("refs/tags/");
        if !is_ours || !is_ref_name(name) {
            return Err(format!(
                "`{name}` is not a branch or tag; push to `refs/heads/…` or `refs/tags/…`"
            ));
        }
        if !seen.insert(name.as_str()) {
            return Err(format!("`{name}` is changed twice in one push"));
        }
    }

    let deleted: BTreeSet<&str> =
        updates.iter().filter(|u| u.new.is_none()).map(|u| u.name.as_str()).collect();
    let kept: Vec<&str> =
        existing.chain(seen.iter().copied()).filter(|name| !deleted.contains(name)).collect();
    for update in updates.iter().filter(|update| update.new.is_some()) {
        // Also check against refs that the same push deletes, because git cannot do both in one
        // transaction.
        let others =
            kept.iter().chain(&deleted).filter(|other| exclude_each_other(other, &update.name));
        if let Some(other) = others.into_iter().next() {
            return Err(format!(
                "`{}` cannot exist beside `{other}`; delete that one first, in a push of its own, or choose another name",
                update.name
            ));
        }
    }
    Ok(())
}

/// Sends the verdict to the hook. If the hook is gone, the pusher has disconnected and git has
/// already refused the push.
async fn send(writer: &mut OwnedWriteHalf, verdict: &str, words: &str) {
    let mut answer = format!("{verdict}\n");
    for line in words.lines() {
        answer.push_str(line);
        answer.push('\n');
    }
    let written = tokio::time::timeout(END_TIMEOUT, async {
        writer.write_all(answer.as_bytes()).await?;
        writer.shutdown().await
    });
    if !matches!(written.await, Ok(Ok(()))) {
        tracing::info!(verdict, "pusher left before the answer");
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn update(name: &str, new: bool) -> RefUpdate {
        let id: CommitId = "4b825dc642cb6eb9a060e54bf8d69288fbee4904".parse().unwrap();
        RefUpdate { name: name.to_owned(), old: None, new: new.then_some(id), is_forced: false }
    }

    #[test]
    fn names_that_git_would_refuse_later_are_refused_first() {
        let check = |updates: &[RefUpdate]| check_names(updates, ["refs/heads/a"].into_iter());
        assert!(check(&[update("refs/heads/b", true), update("refs/tags/a/x", true)]).is_ok());
        assert!(check(&[update("refs/heads/a", false)]).is_ok());
        for bad in ["refs/heads/a/b", "refs/notes/x", "HEAD", "refs/heads/x..y"] {
            assert!(check(&[update(bad, true)]).is_err(), "{bad}");
        }
        assert!(
            check(&[update("refs/heads/a", false), update("refs/heads/a/b", true)])
                .unwrap_err()
                .contains("of its own")
        );
        assert!(check(&[update("refs/heads/x", true), update("refs/heads/x/y", true)]).is_err());
        assert!(check(&[]).is_err());
    }
}
