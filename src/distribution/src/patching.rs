//! Rebuilds an archive from an earlier one and a patch. This is only a shortcut: each rebuilt piece
//! is verified like a fetched one, and the download then fetches the pieces that are still missing.

use std::{
    cmp::Reverse,
    fs::File,
    io::{self, BufReader, Write},
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{
    archive::{Archive, Folder, blocking},
    error::{FetchError, SourceError},
    exchange,
    state::{Download, State},
};
use swell_artifacts::patch::{Input, Patch, PatchError};
use swell_system::{backoff::Backoff, error_chain::chain};
use swell_values::digest::Digest;
use swell_wire::distribution::{ArtifactRef, BASES_MAX, PatchOffer, PatchRequest, Urgency};

/// The delays between requests while the server makes the patch.
const ASK_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

/// How long an early fetch waits for its patch to be made.
const EARLY_WAIT: Duration = Duration::from_secs(300);

/// Fills the archive of `download` from a patch, if the servers offer one.
pub(crate) async fn try_patch(state: &Arc<State>, download: &Arc<Download>) {
    let artifact = download.artifact;
    if !artifact.suits_patches() || state.options.patch_wait.is_zero() {
        return;
    }
    // The download meets the same error again, and reports it.
    let is_needed = state.is_needed(artifact.digest);
    let Ok(archive) = download.open(state, is_needed).await else { return };
    if download.is_complete() {
        return;
    }

    let waited_too_long = async {
        state.until_needed(artifact.digest).await;
        sleep(state.options.patch_wait).await;
    };
    let offer = tokio::select! {
        offer = ask(state, artifact.digest) => offer,
        () = waited_too_long => Ok(PatchOffer::Making),
        () = sleep(EARLY_WAIT.max(state.options.patch_wait)) => Ok(PatchOffer::Making),
    };
    let patched = match offer {
        Ok(PatchOffer::Whole) => return,
        Ok(PatchOffer::Making) => Err(FetchError::PatchLate),
        Ok(PatchOffer::Ready { base, patch }) => {
            fetch_and_apply(state, download, &archive, base, patch).await
        }
        Err(error) => Err(error),
    };

    if let Err(error) = &patched {
        tracing::warn!(artifact = %artifact.digest, error = chain(error), "failed to use a patch, fetching the whole artifact");
    }
    state.news.add(state.rollout_of(artifact.digest), |report| match patched {
        Ok(()) => report.patches_applied += 1,
        Err(_) => report.patches_failed += 1,
    });
}

/// Asks the servers until they have made the patch, or offer none.
async fn ask(state: &State, digest: Digest) -> Result<PatchOffer, FetchError> {
    let folder = state.folder.clone();
    let bases = blocking(move || Ok(newest_archives(&folder, digest))).await?;
    if bases.is_empty() {
        return Ok(PatchOffer::Whole);
    }

    let request = &PatchRequest { bases };
    let mut backoff = ASK_BACKOFF;
    loop {
        let servers = state.upstream.servers(None).collect();
        let asked = state
            .upstream
            .ask(servers, |server| async move { server.patch_offer(digest, request).await });
        match asked.await {
            Ok(PatchOffer::Making) | Err(FetchError::Source { source: SourceError::Busy, .. }) => {}
            answer => return answer,
        }
        sleep(backoff.next_delay().mul_f64(0.5 + fastrand::f64())).await;
    }
}

/// The archives in `folder` that may be bases of `wanted`. Blocking.
fn newest_archives(folder: &Folder, wanted: Digest) -> Vec<Digest> {
    let is_base = |digest: &Digest| *digest != wanted && folder.suits_as_base(*digest);
    let mut archives = Vec::from_iter(folder.list().into_iter().filter(is_base));
    archives.sort_by_cached_key(|digest| {
        Reverse(folder.file_of(*digest).metadata().and_then(|found| found.modified()).ok())
    });
    archives.truncate(BASES_MAX);
    archives
}

async fn fetch_and_apply(
    state: &Arc<State>,
    download: &Download,
    archive: &Arc<Archive>,
    base: ArtifactRef,
    patch: ArtifactRef,
) -> Result<(), FetchError> {
    let fetched = fetch(state, download, patch).await?;
    let _turn = state.patch_turn.acquire().await;
    let began = Instant::now();
    let folder = state.folder.clone();
    let stop = download.stop.clone();
    archive.blocking(move |archive| apply(&folder, &fetched, base, archive, &stop)).await?;

    let took_ms = began.elapsed().as_millis() as u64;
    tracing::info!(artifact = %archive.artifact.digest, base = %base.digest, size = %patch.size, took_ms, "applied a patch");
    Ok(())
}

/// Fetches `patch` from the sources of the archive that it rebuilds. Neighbors can then fetch it
/// from this target for as long as that archive.
async fn fetch(
    state: &Arc<State>,
    rebuilt: &Download,
    patch: ArtifactRef,
) -> Result<Arc<Archive>, FetchError> {
    let wanted = rebuilt.artifact.digest;
    let download = Arc::new(Download::new(patch, wanted, rebuilt.stop.child_token()));
    state.downloads.lock().insert(patch.digest, Arc::clone(&download));
    let archive = download.open(state, false).await?;

    let mut needs = state.needs.subscribe();
    while !download.is_complete() {
        let urgency = Urgency::of(&wanted, needs.borrow_and_update().keys());
        let is_early = urgency == Urgency::Early;
        let transfer = async {
            let _turn = if is_early { state.early_turns.acquire().await.ok() } else { None };
            exchange::complete(state, &download, &archive, is_early).await
        };
        tokio::select! {
            fetched = transfer, if urgency != Urgency::Yielding => fetched?,
            () = async { drop(needs.wait_for(|needs| Urgency::of(&wanted, needs.keys()) != urgency).await) } => {}
        }
    }
    Ok(archive)
}

/// Blocking.
fn apply(
    folder: &Folder,
    patch: &Archive,
    base: ArtifactRef,
    archive: &Archive,
    stop: &CancellationToken,
) -> Result<(), FetchError> {
    folder.check_space(base.unpacked_size.0)?;
    let file = File::open(&patch.path).map_err(PatchError::from)?;
    let patch = Patch::open(BufReader::new(file))?;
    if !archive.set_manifest(patch.manifest.clone().into())? {
        return Err(PatchError::Damaged("it is for another archive").into());
    }

    let reader = File::open(folder.file_of(base.digest)).map_err(PatchError::from)?;
    let pieces = PieceWriter { archive, stop, piece: 0, bytes: Vec::new() };
    patch.apply(Input { artifact: base, reader }, archive.artifact, &folder.path, pieces)?;
    if !archive.pieces.borrow().is_complete() {
        return Err(PatchError::Damaged("it ends too early").into());
    }
    Ok(())
}

/// Stores a stream as the pieces of an archive. It fails at the first piece that is wrong.
struct PieceWriter<'a> {
    archive: &'a Archive,
    stop: &'a CancellationToken,
    piece: u32,
    bytes: Vec<u8>,
}

impl Write for PieceWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.stop.is_cancelled() {
            return Err(io::Error::other("the archive is no longer wanted"));
        }
        let range = self.archive.range(self.piece);
        let length = (range.end - range.start) as usize;
        let taken = bytes.len().min(length - self.bytes.len());
        self.bytes.extend_from_slice(&bytes[..taken]);
        if self.bytes.len() < length {
            return Ok(taken);
        }

        if !self.archive.write(self.piece, &self.bytes).map_err(io::Error::other)? {
            return Err(io::Error::other("the rebuilt bytes do not match their SHA-256"));
        }
        self.piece += 1;
        self.bytes.clear();
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
