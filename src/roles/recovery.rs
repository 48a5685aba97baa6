//! Restore, rehearsal and recovery. All three end the same way: a data directory becomes the only
//! server of a new generation. The functions block, and must run on a thread of the async runtime.
//! They print nothing; `cli` does that.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context as _, Result, ensure};
use swell_artifacts::store::{ContentStore, Embedded, EmbeddedOptions};
use swell_backup::{
    Address, Backup, RecoveryKey, Remains, ServerData, count_missing_objects, recovery_point,
};
use swell_cli::{
    recovery::{
        BackupFile, DestinationAddress, ExtractedVolume, FoundBackup, NewGeneration, RESTORED_MARK,
        Recovery, RestoreSource, SavedFile,
    },
    roles::MemberArgs,
};
use swell_raft::{Node, offline::OfflineFolder};
use swell_records::{
    authority::Authority,
    backup::{BackupManifest, RecoveryPoint, left_out_artifacts, next_generation},
    cluster::Cluster,
    command::{Action, ClusterAction},
    release::ArtifactAction,
    restore::RestoreAction,
    server::{ServerAction, ServerInfo, Servers},
};
use swell_rules::control_plane::detachment::has_stale_reports;
use swell_security::{SealKey, ServerIdentity};
use swell_system::{
    clock::unix_ms,
    crash,
    files::{Survives, replace},
};
use swell_values::{ids::PipelineName, principal::Principal, units::Timestamp};
use swell_wire::interfaces::{Proposal, Proposer as _};
use tokio::runtime::Handle;

use super::{member::until_leading, options, private_folder, unfinished::Unfinished};

/// The directories that a restore writes in addition to Raft's, and the cache that could contradict
/// the restored data.
const FOLDERS: [&str; 3] = ["identity", "content", "repositories"];
const ARTIFACTS_AT_ONCE: usize = 500;

/// Works on the files of this machine.
pub struct LocalRecovery;

impl Recovery for LocalRecovery {
    fn generate_key(&self, path: &Path) -> Result<PathBuf> {
        Ok(RecoveryKey::generate(path)?)
    }

    fn verify(&self, backup: &BackupFile) -> Result<BackupManifest> {
        Ok(open(backup)?.read(None)?)
    }

    fn rehearse(&self, backup: &BackupFile, below: &Path) -> Result<BackupManifest> {
        let folder = tempfile::Builder::new().prefix("swell-rehearsal-").tempdir_in(below);
        let folder = folder.with_context(|| {
            format!("failed to create a directory in {}; name another with --in", below.display())
        })?;
        let data = folder.path().join("data");
        private_folder(&data)?;

        let listen = ([127, 0, 0, 1], 0).into();
        let name = Some("rehearsal".parse()?);
        let nowhere = MemberArgs {
            data: None,
            name,
            listen,
            advertise: None,
            peer_listen: None,
            peer_advertise: None,
        };

        let (manifest, begun) =
            restore_file(open(backup)?, &data, &options::member(nowhere)?.info())?;
        let missing = begun.missing_objects;
        ensure!(
            missing == 0,
            "the restored cluster lacks {missing} objects; the log of the server that created the backup names them"
        );
        Ok(manifest)
    }

    fn plan(
        &self,
        backup: Option<&BackupFile>,
        server: MemberArgs,
    ) -> Result<(PathBuf, RecoveryPoint)> {
        let data = options::member(server)?.data;
        let point = match backup {
            Some(backup) => check_unused(&data).and_then(|()| open(backup))?.point,
            None => {
                let folder = open_survivor(&data)?;
                RecoveryPoint {
                    term: folder.last_term()?,
                    index: folder.last_index(),
                    ..recovery_point(&folder.state().view())?
                }
            }
        };
        Ok((data, point))
    }

    fn begin_generation(
        &self,
        backup: Option<&BackupFile>,
        server: MemberArgs,
    ) -> Result<NewGeneration> {
        let member = options::member(server)?;
        let data = &member.data;
        let info = member.info();
        let _lock = lock(data)?;
        match backup {
            Some(backup) => {
                let backup = open(backup)?;
                restore(data, "", || Ok(restore_file(backup, data, &info)?.1))
            }
            None => recover(data, &info),
        }
    }

    fn inspect(&self, source: &RestoreSource) -> Result<FoundBackup> {
        let backup = open_remains(source)?.newest_backup()?;
        let machine = backup.machine().clone();
        let saved = |(name, file): (String, swell_backup::SavedFile)| {
            (name, SavedFile { mode: file.mode, bytes: file.bytes })
        };
        Ok(FoundBackup {
            generation: backup.point().generation,
            at: backup.at().0,
            servers: backup.point().servers.len(),
            machine: machine.name,
            files: machine.files.into_iter().map(saved).collect(),
        })
    }

    fn restore(&self, source: &RestoreSource, server: MemberArgs) -> Result<u64> {
        let member = options::member(server)?;
        let data = &member.data;
        let remains = open_remains(source)?;
        let _lock = lock(data)?;
        let origin = &source.address.location;
        let mark = fs::read_to_string(data.join(RESTORED_MARK));
        let is_done = mark.is_ok_and(|mark| mark == *origin) && data.join("state").exists();
        if is_done && !Unfinished::Restore.is_marked(data) {
            return Ok(0);
        }

        let begun = restore(data, origin, || {
            let into = open_empty(data)?;
            let manifest = remains.restore(&remains.newest_backup()?, &into)?;
            let mut further = convert(&into)?;
            further.extend(remains.take_over(&into, data)?);
            let seal_key = remains.seal_key().clone();
            begin_generation(into, data, &member.info(), seal_key, manifest.point.index, further)
        })?;
        Ok(begun.missing_objects)
    }

    fn extract(
        &self,
        source: &RestoreSource,
        into: &Path,
        pipeline: Option<&PipelineName>,
    ) -> Result<Vec<ExtractedVolume>> {
        let shown = |volume: swell_backup::Extracted| ExtractedVolume {
            pipeline: volume.deployment.pipeline.to_string(),
            environment: volume.deployment.environment.to_string(),
            folder: volume.folder.display().to_string(),
            snapshot: volume.snapshot,
            until: volume.until.0,
            postgres: volume.postgres.map(|data| data.display().to_string()),
        };
        Ok(open_remains(source)?.extract(into, pipeline)?.into_iter().map(shown).collect())
    }
}

fn open(backup: &BackupFile) -> Result<Backup<'static>> {
    Ok(Backup::open(&backup.file, &RecoveryKey::read(&backup.key)?)?)
}

fn open_remains(source: &RestoreSource) -> Result<Remains> {
    let key = RecoveryKey::read(&source.key)?;
    let DestinationAddress { location, endpoint, region, credentials } = source.address.clone();
    let address = Address { location, endpoint, region, credentials: credentials.map(Into::into) };
    Remains::open(address, &key, source.generation, source.skips_damaged)
        .with_context(|| format!("failed to open {}", source.address.location))
}

/// Creates a data directory, and keeps other restores and recoveries out of it.
fn lock(data: &Path) -> Result<File> {
    private_folder(data)?;
    let lock = File::open(data).with_context(|| format!("failed to open {}", data.display()))?;
    lock.try_lock().with_context(|| {
        format!(
            "another restore or recovery is running on {}; wait until it has finished",
            data.display()
        )
    })?;
    Ok(lock)
}

fn open_content(data: &Path) -> Result<Arc<dyn ContentStore>> {
    Ok(Arc::new(
        Handle::current()
            .block_on(Embedded::open(data.join("content"), EmbeddedOptions::default()))?,
    ))
}

fn check_unused(data: &Path) -> Result<()> {
    let is_used = FOLDERS.iter().chain(&swell_raft::FOLDERS).any(|name| data.join(name).exists())
        && !Unfinished::Restore.is_marked(data);
    ensure!(
        !is_used,
        "{} holds a server's data; move it away, or name an empty directory with --data",
        data.display()
    );
    Ok(())
}

/// Lets `fill` restore a cluster in `data`, and removes all that it wrote if it fails. `origin` is
/// the destination that it reads, if it reads one.
fn restore(
    data: &Path,
    origin: &str,
    fill: impl FnOnce() -> Result<NewGeneration>,
) -> Result<NewGeneration> {
    let clear = || {
        let written = FOLDERS
            .iter()
            .chain(&swell_raft::FOLDERS)
            .map(|name| data.join(name))
            .filter(|path| path.exists())
            .try_for_each(fs::remove_dir_all);
        written.with_context(|| {
            format!("failed to remove an unfinished restore from {}", data.display())
        })
    };

    check_unused(data)?;
    Unfinished::Restore.begin(data)?;
    clear()?;
    let restored = fill();
    if restored.is_ok() {
        replace(&data.join(RESTORED_MARK), origin.as_bytes(), Survives::PowerCuts)
            .with_context(|| format!("failed to write in {}", data.display()))?;
    }
    if restored.is_ok() || clear().is_ok() {
        Unfinished::Restore.finish(data)?;
    }
    restored
}

fn open_empty(data: &Path) -> Result<ServerData> {
    Ok(ServerData { folder: OfflineFolder::open(data)?, content: open_content(data)? })
}

fn restore_file(
    backup: Backup<'_>,
    data: &Path,
    info: &ServerInfo,
) -> Result<(BackupManifest, NewGeneration)> {
    let seal_key = SealKey::from_hex(str::from_utf8(&backup.seal_key).unwrap_or_default())?;
    let into = open_empty(data)?;
    let manifest = backup.read(Some(&into))?;
    into.compare(&manifest)?;
    let further = convert(&into)?;
    let begun = begin_generation(into, data, info, seal_key, manifest.point.index, further)?;
    Ok((manifest, begun))
}

/// Brings a restored state to this version. Returns the commands that give up the artifacts which
/// a backup leaves out.
fn convert(restored: &ServerData) -> Result<Vec<Action>> {
    restored.folder.apply_log().context("failed to convert the state of the backup")?;
    let left_out = left_out_artifacts(&restored.folder.state().view())?;
    let abandon = |some: &[_]| ArtifactAction::Abandon { digests: some.to_vec() }.into();
    Ok(left_out.chunks(ARTIFACTS_AT_ONCE).map(abandon).collect())
}

fn open_survivor(data: &Path) -> Result<OfflineFolder> {
    Unfinished::Restore.check(data)?;
    ensure!(
        data.join("state").exists(),
        "{} holds no server's data; name the directory of a surviving server with --data",
        data.display()
    );
    OfflineFolder::open(data)
        .context("failed to open the data directory; stop any server that is running on it")
}

fn recover(data: &Path, info: &ServerInfo) -> Result<NewGeneration> {
    let folder = open_survivor(data)?;
    let content = open_content(data)?;
    let seal_key = SealKey::load(data)?;
    // Check this before the first irreversible step.
    authority_in(&folder)?;
    Unfinished::Recovery.begin(data)?;
    folder.apply_log().context("failed to apply the rest of the log")?;
    let after = folder.last_index();
    let begun =
        begin_generation(ServerData { folder, content }, data, info, seal_key, after, Vec::new())?;
    Unfinished::Recovery.finish(data)?;
    Ok(begun)
}

fn authority_in(folder: &OfflineFolder) -> Result<Authority> {
    Authority::read(&folder.state().view())?
        .context("this server never received the cluster's state; use another, or a backup")
}

/// Continues the log after the index `after`, with a new server as the only member, and applies the
/// `further` actions. Safe to repeat after a crash.
fn begin_generation(
    ServerData { folder, content }: ServerData,
    data: &Path,
    info: &ServerInfo,
    seal_key: SealKey,
    after: u64,
    further: Vec<Action>,
) -> Result<NewGeneration> {
    let view = folder.state().view();
    let authority = authority_in(&folder)?;
    let server = Servers::load(&view)?.next_id;
    let missing_objects = if super::content::is_in_bucket(&data.join("content")) {
        0
    } else {
        count_missing_objects(&view, &content)?
    };
    let generation = next_generation(Cluster::load(&view)?.generation, Timestamp(unix_ms()));
    drop(view);
    folder
        .make_sole_voter(server, &info.peer_address, after)
        .context("failed to make this server the only one")?;

    let begin: [Action; 3] = [
        ClusterAction::BeginGeneration { generation }.into(),
        ServerAction::Found { server, info: Box::new(info.clone()) }.into(),
        RestoreAction::Begin.into(),
    ];
    Handle::current().block_on(apply_alone(data, server, begin.into_iter().chain(further)))?;
    crash::point("recovery::generation_begun");
    ServerIdentity::certify_offline(data, &authority, seal_key, server, generation)?;
    Ok(NewGeneration { generation, server, missing_objects })
}

/// Runs the data directory's node without a network until `actions` are applied.
async fn apply_alone(
    data: &Path,
    server: u64,
    actions: impl Iterator<Item = Action>,
) -> Result<()> {
    let node = Node::start(swell_raft::Options::new(data, server)).await?;
    let applied = async {
        until_leading(&node).await?;
        for action in actions {
            node.propose(Proposal::new(action, Principal::system("recovery"))).await?;
        }
        while has_stale_reports(&node.view())? {
            let forget = RestoreAction::ForgetReports;
            node.propose(Proposal::new(forget, Principal::system("recovery"))).await?;
        }
        anyhow::Ok(())
    };

    let applied = applied.await;
    let closed = node.shutdown().await;
    applied?;
    Ok(closed?)
}
