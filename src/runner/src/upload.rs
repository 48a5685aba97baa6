//! The last phase of an attempt: packs `$OUT` into an artifact and uploads it with its manifest.
//! Repeating the phase is harmless, because the store is content-addressed.

use std::{
    fs::File,
    io::{self, BufWriter, Write},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::time::timeout;

use super::{
    cluster::ClusterError,
    folder::now,
    host,
    run::{Run, Stop, lost, new_phase},
    transfer::{stream_of_file, upload},
};
use swell_artifacts::{
    hash::digest_of_file,
    manifest::{Manifest, Origin},
    pack::{self, PackError, PackOptions, Packed},
    store::{ByteStream, stream_of},
};
use swell_pipeline_file::{Image, PipelineFile};
use swell_records::{
    build::{AttemptEnd, BuildFailure, Phase, PhaseRecord},
    image::IMAGES_ONLY_FILE,
    release::StoredArtifact,
};
use swell_system::error_chain::chain;
use swell_values::{
    digest::Digest,
    units::{ByteSize, Millis, Timestamp},
};
use swell_wire::build::report::UploadKind;

/// Minimum time allowed for packing and uploading, even if less of the attempt's timeout is left.
const UPLOAD_WITHIN_MIN: Duration = Duration::from_secs(5 * 60);

/// The file names of a software bill of materials under `$OUT`. The first that exists is used.
const SBOM_NAMES: [&str; 2] = ["sbom.cdx.json", "sbom.spdx.json"];

impl Run {
    /// Packs and uploads the artifact, unless that is already done. When the attempt ends, the
    /// server checks that the artifact is still stored.
    pub(super) async fn upload(&mut self, committed_at_s: u64) -> Result<StoredArtifact, Stop> {
        if let Some(stored) = self.record.artifact.clone() {
            return Ok(stored);
        }
        let Some(file) = self.record.checkout.as_ref().map(|checkout| checkout.file.clone()) else {
            return Err(lost("the record of the checkout is missing"));
        };
        let left = Millis(
            self.context.options.caps.grant(&file).timeout.0.saturating_sub(self.record.spent.0),
        )
        .as_duration()
        .max(UPLOAD_WITHIN_MIN);
        let within = timeout(left, self.pack_and_store(&file, committed_at_s));
        match within.await {
            Ok(stored) => stored,
            Err(_) => Err(lost(format!(
                "storing the artifact took longer than {}",
                Millis(left.as_millis() as u64)
            ))),
        }
    }

    async fn store(
        &self,
        kind: UploadKind,
        digest: Digest,
        open: impl Fn(u64) -> io::Result<ByteStream>,
    ) -> Result<(), Stop> {
        // A fork's build creates no release, and untrusted authors must not fill the content store.
        if self.job.build.is_of_fork() {
            return Ok(());
        }
        self.unless_stopped(upload(&*self.context.cluster, self.key(), kind, digest, open))
            .await?
            .map_err(|error| match error {
                ClusterError::Fenced => Stop::Fenced,
                error => lost(format!("the {} could not be stored: {error}", kind.name())),
            })
    }

    async fn pack_and_store(
        &mut self,
        file: &PipelineFile,
        committed_at_s: u64,
    ) -> Result<StoredArtifact, Stop> {
        let mut out = self.folder.out();
        let mut mtime_s = committed_at_s;
        if file.builds_images() {
            out = self.write_image_artifact().await?;
            mtime_s = 0;
        } else if file.package.is_none() {
            // Add a marker file, because an artifact is never empty. A symlink that an earlier
            // phase left there is not followed.
            let path = self.folder.out().join(IMAGES_ONLY_FILE);
            self.run_blocking(move || drop(std::fs::File::create_new(path))).await?;
        }

        self.acknowledged().await?;
        let mut begun =
            self.record.phase(Phase::Upload).cloned().unwrap_or_else(|| new_phase(Phase::Upload));
        // Pack before reporting that this phase began, because output that cannot be packed is the
        // fault of [package].
        let packed =
            self.pack(out.clone(), mtime_s, self.context.options.caps.grant(file).disk).await?;
        self.record.facts.sbom = self
            .run_blocking(move || sbom(&out))
            .await?
            .map_err(|error| lost(format!("failed to use the runner's disk: {error}")))?;
        self.check_disk().await?;
        swell_system::crash::point("attempt::packed");

        if self.record.phase(Phase::Upload).is_none() {
            begun = self.begin(Phase::Upload).await?;
            let files = if packed.files == 1 {
                "1 file".to_owned()
            } else {
                format!("{} files", packed.files)
            };
            if !file.builds_images() {
                let line = format!("packed {files}, {}, {}", ByteSize(packed.size), packed.digest);
                self.line(Phase::Upload, &line)?;
            }
        }
        Box::pin(self.upload_images()).await?;

        let archive = self.folder.part("artifact");
        self.store(UploadKind::Artifact, packed.digest, |offset| stream_of_file(&archive, offset))
            .await?;
        swell_system::crash::point("attempt::artifact_stored");

        let digest = packed.digest;
        let size = ByteSize(packed.size);
        let unpacked_size = ByteSize(packed.unpacked_size);
        let manifest = self.store_manifest(packed, file, begun.started_at).await?;
        swell_system::crash::point("attempt::manifest_stored");

        let fate =
            if self.job.build.is_of_fork() { "not stored, since it is a fork's" } else { "stored" };
        self.line(Phase::Upload, &format!("{fate}; the build is done"))?;
        let stored = StoredArtifact {
            digest,
            size,
            unpacked_size,
            manifest,
            lost_manifest: None,
            provenance: None,
        };

        self.record.artifact = Some(stored.clone());
        let ended_at = now();
        let took = ended_at.since(begun.started_at);
        self.end_well(PhaseRecord { ended_at: Some(ended_at), ..begun }, took).await?;
        swell_system::crash::point("attempt::upload_done");
        Ok(stored)
    }

    async fn pack(
        &self,
        out: PathBuf,
        committed_at_s: u64,
        disk: ByteSize,
    ) -> Result<Packed, Stop> {
        let archive = self.folder.part("artifact");
        // The flag stops the packing thread when the attempt is stopped.
        let canceled = Arc::new(AtomicBool::new(false));
        let _cancel = CancelOnDrop(canceled.clone());
        let work = self.run_blocking(move || pack(&out, &archive, committed_at_s, disk, canceled));
        self.unless_stopped(work).await??.map_err(not_packed)
    }

    async fn store_manifest(
        &self,
        packed: Packed,
        file: &PipelineFile,
        created_at: Timestamp,
    ) -> Result<Digest, Stop> {
        let host_fingerprint = match file.build.image {
            Image::Host if !file.builds_images() => {
                Some(self.run_blocking(host::fingerprint).await?)
            }
            _ => None,
        };
        let build = &self.job.build;
        let origin = Origin {
            pipeline: build.pipeline.clone(),
            build: Some(build.id),
            commit: build.commit.to_string(),
            git_ref: Some(build.git_ref.clone()),
            created_at,
            host_fingerprint,
        };

        let bytes = Manifest::new(packed, origin).to_bytes();
        let digest = Digest::of(&bytes);
        self.store(UploadKind::Manifest, digest, |offset| {
            Ok(stream_of(bytes.get(offset as usize..).unwrap_or_default().to_vec()))
        })
        .await?;
        Ok(digest)
    }
}

fn pack(
    out: &Path,
    archive: &Path,
    committed_at_s: u64,
    disk: ByteSize,
    canceled: Arc<AtomicBool>,
) -> Result<Packed, PackError> {
    let file = File::create(archive).map_err(PackError::Write)?;
    let writer = CancelableWrite { out: BufWriter::with_capacity(1 << 20, file), canceled };
    // Limit the total size: holes in sparse files take no space here, but they take time to pack
    // and space on every target.
    pack::pack_at_most(out, writer, PackOptions { mtime_secs: committed_at_s }, disk.0)
}

/// Hashes the bill of materials under `$OUT`. A symlink is ignored, because it could point to a
/// file of this machine.
fn sbom(out: &Path) -> io::Result<Option<Digest>> {
    let mut paths = SBOM_NAMES.iter().map(|name| out.join(name));
    paths
        .find(|path| path.symlink_metadata().is_ok_and(|found| found.is_file()))
        .map(|path| digest_of_file(&path))
        .transpose()
}

struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

struct CancelableWrite<W> {
    out: W,
    canceled: Arc<AtomicBool>,
}

impl<W: Write> Write for CancelableWrite<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.canceled.load(Ordering::Relaxed) {
            return Err(io::Error::other("the attempt was stopped"));
        }
        self.out.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// Classifies a packing error. Bad contents of `$OUT` fail the package phase. An I/O error is the
/// runner's fault, so the attempt is lost.
fn not_packed(error: PackError) -> Stop {
    let hint = match &error {
        PackError::Read { .. } | PackError::Write(_) => {
            return lost(format!("failed to use the runner's disk: {}", chain(&error)));
        }
        PackError::Empty(_) => {
            let reason =
                "[package] left nothing under $OUT, so there is nothing to deploy".to_owned();
            let hint = "let [package].run put files under $OUT, such as `make install prefix=$OUT`"
                .to_owned();
            return Stop::End(AttemptEnd::Failed(BuildFailure {
                phase: Phase::Package,
                reason,
                hint,
                output: String::new(),
            }));
        }
        PackError::TooLong { .. } => super::phase_outcome::DISK_HINT,
        _ => "change what [package].run leaves under $OUT",
    };

    let reason = chain(&error);
    let hint = hint.to_owned();
    Stop::End(AttemptEnd::Failed(BuildFailure {
        phase: Phase::Package,
        reason,
        hint,
        output: String::new(),
    }))
}
