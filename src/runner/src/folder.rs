//! The on-disk state of an attempt, from which a restarted runner resumes it. Every write is
//! atomic, even across a power loss. Blocking.
//!
//! | in `attempts/b12-1/` | meaning |
//! |---|---|
//! | `record` | [`Record`]: what has been done so far (MessagePack, since sizes must be exact) |
//! | `end` | [`Ending`]: the result, written before it is reported; once it exists, the log is complete and only the report remains |
//! | `disk.img`, `disk/` | the volume of the attempt and its mount point; a plain directory without isolation |
//! | `disk/workspace/`, `disk/out/`, `disk/home/` | the checkout, `$OUT`, and `$HOME` of phases that are not isolated |
//! | `disk/image/` | the changes of the last phase to its image |
//! | `disk/layers/`, `disk/mounts/` | the compressed layers and the cache mounts of a Dockerfile |
//! | `disk/step/`, `disk/empty/` | what the current step of a Dockerfile needs, and a directory that stays empty |
//! | `disk/accessories/` | all that the accessories of the tests write |
//! | `accessories/NAME/` | the shim of each of those accessories |
//! | `site-*` | the files by which a container with network access trusts the site's CA |
//! | `cache-*` | hard links that pin the attempt's cache layers: see `cache::layers` |
//! | `log/` | see `log` |
//! | `*.part` | the archive and the log that are being uploaded to the content store |

use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::step_catalog::BuiltProgress;
use swell_pipeline_file::PipelineFile;
use swell_records::{
    build::{AttemptEnd, Build, Phase, PhaseRecord, cache::CacheKey, facts::AttemptFacts},
    release::StoredArtifact,
    repository::CommitId,
};
use swell_sandbox::{shim::boot_id, volume::Volume};
use swell_system::{
    files::{FileError, Survives, failed, replace},
    removal::remove_tree,
};
use swell_values::{
    digest::Digest,
    ids::{BuildId, PipelineName, ServiceName},
    image::Image,
    units::{Millis, Timestamp},
};
pub(super) use swell_wire::build::assignment::AttemptKey;

/// Why the directory of an attempt could not be used.
#[derive(Debug, thiserror::Error)]
pub enum FolderError {
    /// A file system operation failed.
    #[error("{0}; check the owner, mode and free space of the runner's data directory")]
    File(#[from] FileError),
    /// A file is damaged and cannot be parsed.
    #[error("{} is damaged: {why}", path.display())]
    Damaged {
        path: PathBuf,
        /// The first mismatch that was found.
        why: String,
    },
}

/// A completed checkout.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct CheckedOut {
    /// The time of the commit, in seconds since 1970; phases see it as `SOURCE_DATE_EPOCH`.
    pub committed_at_s: u64,
    /// The pipeline file of the commit.
    pub file: PipelineFile,
    /// The text of the pipeline file, which the server parses for itself.
    pub text: String,
}

/// A phase whose shim was, or is about to be, started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Running {
    pub phase: Phase,
    /// The shim's directory below `log/`.
    pub segment: String,
}

/// The caches of an attempt, from its checkout on.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct CacheProgress {
    /// Identifies the pipeline in the cache objects that the attempt saves.
    pub owner: Digest,
    /// The directories of the cache layers that are mounted under the workspace.
    pub layers: Vec<PathBuf>,
    /// The caches that still have to be saved, by their index in the pipeline file.
    pub unsaved: Vec<(usize, CacheKey)>,
}

/// The progress of an attempt so far.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Record {
    pub build: BuildId,
    pub attempt: u32,
    pub pipeline: PipelineName,
    pub commit: CommitId,
    /// The boot in which the attempt began. After a reboot the attempt cannot continue, because the
    /// files of finished phases may never have reached the disk.
    pub boot_id: String,
    /// The phases that have begun. Each one except the last either succeeded or was skipped.
    pub phases: Vec<PhaseRecord>,
    /// The total duration of the finished phases.
    pub spent: Millis,
    pub checkout: Option<CheckedOut>,
    /// The image that the name in the pipeline file resolved to when the attempt asked.
    pub image: Option<Image>,
    /// The same for each accessory of the tests that names an image.
    #[serde(default)]
    pub accessory_images: BTreeMap<ServiceName, Image>,
    pub running: Option<Running>,
    pub caches: CacheProgress,
    #[serde(default)]
    pub built: BuiltProgress,
    /// The facts collected so far. They are reported just before the result.
    pub facts: AttemptFacts,
    /// The artifact, once it and its manifest are in the content store.
    pub artifact: Option<StoredArtifact>,
}

impl Record {
    pub fn new(build: &Build, attempt: u32) -> Self {
        Self {
            build: build.id,
            attempt,
            pipeline: build.pipeline.clone(),
            commit: build.commit.clone(),
            boot_id: boot_id(),
            phases: Vec::new(),
            spent: Millis(0),
            checkout: None,
            image: None,
            accessory_images: BTreeMap::new(),
            running: None,
            caches: CacheProgress::default(),
            built: BuiltProgress::default(),
            facts: AttemptFacts::default(),
            artifact: None,
        }
    }

    /// Whether the record belongs to this attempt, and not to one with the same number from before
    /// the cluster was recreated.
    pub fn is_of(&self, build: &Build, attempt: u32) -> bool {
        (self.build, self.attempt, &self.pipeline, &self.commit)
            == (build.id, attempt, &build.pipeline, &build.commit)
    }

    pub fn phase(&self, phase: Phase) -> Option<&PhaseRecord> {
        self.phases.iter().find(|record| record.phase == phase)
    }

    /// Adds or replaces the record of a phase.
    pub fn set_phase(&mut self, phase: PhaseRecord) {
        match self.phases.iter_mut().find(|kept| kept.phase == phase.phase) {
            Some(kept) => *kept = phase,
            None => self.phases.push(phase),
        }
    }

    pub fn has_ended(&self, phase: Phase) -> bool {
        self.phase(phase).is_some_and(|record| record.ended_at.is_some())
    }
}

/// The result of an attempt, as it is reported to the servers.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Ending {
    Succeeded { artifact: StoredArtifact, file: String, log: Option<Digest> },
    Ended { end: AttemptEnd, log: Option<Digest> },
}

/// Reads the wall clock. Use it for display only, never for decisions.
pub(super) fn now() -> Timestamp {
    Timestamp(swell_system::clock::unix_ms())
}

/// The name of an attempt's directory, such as `b12-1`.
pub(super) fn name_of((build, attempt): AttemptKey) -> String {
    format!("{build}-{attempt}")
}

/// The attempt whose directory has this name.
pub(super) fn key_of(name: &str) -> Option<AttemptKey> {
    let (build, attempt) = name.rsplit_once('-')?;
    let key = (build.parse().ok()?, attempt.parse().ok()?);
    (name_of(key) == name).then_some(key)
}

/// The directory of one attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Folder {
    path: PathBuf,
}

impl Folder {
    /// Refers to the directory of `key` below `attempts`, without creating it.
    pub fn of(attempts: &Path, key: AttemptKey) -> Self {
        Self { path: attempts.join(name_of(key)) }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    fn disk(&self) -> PathBuf {
        self.path.join("disk")
    }

    pub fn volume(&self) -> Volume {
        Volume::at(self.disk())
    }

    pub fn workspace(&self) -> PathBuf {
        self.disk().join("workspace")
    }

    pub fn out(&self) -> PathBuf {
        self.disk().join("out")
    }

    pub fn image_writes(&self) -> PathBuf {
        self.disk().join("image")
    }

    pub fn step_scratch(&self) -> PathBuf {
        self.disk().join("step")
    }

    pub fn empty(&self) -> PathBuf {
        self.disk().join("empty")
    }

    pub fn layers(&self) -> PathBuf {
        self.disk().join("layers")
    }

    pub fn layer(&self, digest: Digest) -> PathBuf {
        self.layers().join(digest.hex())
    }

    pub fn unfinished_layer(&self) -> PathBuf {
        self.layers().join("new")
    }

    pub fn cache_mount(&self, name: Digest) -> PathBuf {
        self.disk().join("mounts").join(name.hex())
    }

    pub fn home(&self) -> PathBuf {
        self.disk().join("home")
    }

    pub fn accessory_scratch(&self) -> PathBuf {
        self.disk().join("accessories")
    }

    pub fn accessory_shims(&self) -> PathBuf {
        self.path.join("accessories")
    }

    pub fn log(&self) -> PathBuf {
        self.path.join("log")
    }

    pub fn part(&self, name: &str) -> PathBuf {
        self.path.join(format!("{name}.part"))
    }

    fn record_path(&self) -> PathBuf {
        self.path.join("record")
    }

    fn end_path(&self) -> PathBuf {
        self.path.join("end")
    }

    pub fn exists(&self) -> bool {
        self.path.is_dir()
    }

    /// Whether the attempt has ended, so that its log is complete.
    pub fn has_ended(&self) -> bool {
        self.end_path().exists()
    }

    pub fn create(&self) -> Result<(), FolderError> {
        make_dir(&self.path)?;
        make_dir(&self.log())
    }

    /// Creates an empty directory for the volume, after removing the remains of an interrupted
    /// checkout.
    pub fn clear_disk(&self) -> Result<(), FolderError> {
        self.volume().remove()?;
        remove_dir(&self.disk())?;
        make_dir(&self.disk())
    }

    /// Reads the record. `None` if none has been written yet.
    pub fn read_record(&self) -> Result<Option<Record>, FolderError> {
        read(&self.record_path())
    }

    pub fn write_record(&self, record: &Record) -> Result<(), FolderError> {
        write(&self.record_path(), record)
    }

    pub fn read_end(&self) -> Result<Option<Ending>, FolderError> {
        read(&self.end_path())
    }

    pub fn write_end(&self, end: &Ending) -> Result<(), FolderError> {
        write(&self.end_path(), end)
    }

    /// Removes the whole directory. Its processes must already be stopped. The directory is renamed
    /// first, so that a partly deleted one is never mistaken for an attempt. If a crash interrupts
    /// the removal, [`remove_leftovers`] finishes it.
    pub fn remove(&self) -> Result<(), FolderError> {
        let parent = self.path.parent().unwrap_or(Path::new("/"));
        let name = self.path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let trash = parent.join(format!("{TRASH_PREFIX}{name}"));
        remove_set_aside(&trash)?;
        match fs::rename(&self.path, &trash) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(failed("set aside", &self.path)(error).into()),
            Ok(()) => {
                swell_system::crash::point("attempt::discarding");
                remove_set_aside(&trash)
            }
        }
    }
}

const TRASH_PREFIX: &str = ".removed-";

fn remove_set_aside(path: &Path) -> Result<(), FolderError> {
    Folder { path: path.to_owned() }.volume().remove()?;
    remove_dir(path)
}

/// Removes directories whose removal was interrupted. One that cannot be removed only wastes space
/// until the next start retries.
pub(super) fn remove_leftovers(attempts: &Path) {
    let entries = match fs::read_dir(attempts) {
        Ok(entries) => entries,
        Err(error) => {
            return tracing::warn!(%error, folder = %attempts.display(), "failed to look for removed attempts");
        }
    };
    for entry in entries
        .flatten()
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(TRASH_PREFIX))
    {
        if let Err(error) = remove_set_aside(&entry.path()) {
            tracing::warn!(%error, "failed to remove what is left of an attempt, remove it by hand to free its space");
        }
    }
}

pub(super) fn make_dir(path: &Path) -> Result<(), FolderError> {
    Ok(fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .map_err(failed("create", path))?)
}

pub(super) fn remove_dir(path: &Path) -> Result<(), FolderError> {
    Ok(remove_tree(path).map_err(failed("remove", path))?)
}

fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, FolderError> {
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(failed("read", path)(error).into()),
    };
    let damaged = |error: rmp_serde::decode::Error| FolderError::Damaged {
        path: path.to_owned(),
        why: error.to_string(),
    };
    rmp_serde::from_slice(&bytes).map(Some).map_err(damaged)
}

fn write<T: Serialize>(path: &Path, value: &T) -> Result<(), FolderError> {
    let damaged = |error: rmp_serde::encode::Error| FolderError::Damaged {
        path: path.to_owned(),
        why: error.to_string(),
    };
    let bytes = rmp_serde::to_vec_named(value).map_err(damaged)?;
    Ok(replace(path, &bytes, Survives::PowerCuts).map_err(failed("write", path))?)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use swell_values::units::ByteSize;

    #[test]
    fn folder_name_leads_back_to_its_attempt() {
        assert_eq!(key_of("b12-3"), Some((BuildId(12), 3)));
        for other in ["b12", "b12-", "b12-03", "12-3", ".removed-b12-3", "b12-3x"] {
            assert_eq!(key_of(other), None, "{other}");
        }
    }

    #[test]
    fn record_is_read_back_exactly_and_damaged_one_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let folder = Folder::of(dir.path(), (BuildId(1), 1));
        folder.create().unwrap();
        assert!(folder.read_record().unwrap().is_none());

        let artifact = StoredArtifact {
            digest: Digest::of(b"a"),
            size: ByteSize((3 << 20) + 1),
            unpacked_size: ByteSize((7 << 20) + 3),
            manifest: Digest::of(b"m"),
            lost_manifest: None,
            provenance: None,
        };

        let file =
            PipelineFile::parse("[build]\nmemory = \"1048577KiB\"\n[package]\nrun = \"true\"\n")
                .unwrap();
        let phase = PhaseRecord {
            phase: Phase::Build,
            started_at: Timestamp(5),
            ended_at: None,
            skipped: false,
            exit_code: Some(2),
            memory_peak: Some(ByteSize(1_234_567)),
            cpu_time: Some(Millis(61_001)),
        };

        let record = Record {
            caches: Default::default(),
            built: Default::default(),
            facts: Default::default(),
            build: BuildId(1),
            attempt: 1,
            pipeline: "shop".parse().unwrap(),
            commit: "1".repeat(40).parse().unwrap(),
            boot_id: boot_id(),
            phases: vec![phase],
            spent: Millis(17),
            checkout: Some(CheckedOut {
                committed_at_s: 99,
                file: file.clone(),
                text: String::new(),
            }),
            image: None,
            accessory_images: BTreeMap::new(),
            running: Some(Running { phase: Phase::Build, segment: "002-build".into() }),
            artifact: Some(artifact.clone()),
        };

        folder.write_record(&record).unwrap();
        let kept = folder.read_record().unwrap().unwrap();
        assert_eq!(kept.artifact, record.artifact);
        assert_eq!(kept.phases, record.phases);
        assert_eq!(kept.running, record.running);
        assert_eq!(kept.checkout.unwrap().file.build, file.build);

        folder.write_end(&Ending::Succeeded { artifact, file: String::new(), log: None }).unwrap();
        assert!(
            matches!(folder.read_end().unwrap(), Some(Ending::Succeeded { .. }))
                && folder.has_ended()
        );

        fs::write(folder.record_path(), "x").unwrap();
        assert!(matches!(folder.read_record(), Err(FolderError::Damaged { .. })));
        folder.remove().unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
