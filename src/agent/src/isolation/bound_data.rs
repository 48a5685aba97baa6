//! Remembers the data directories that each deployment has had on this target, so that a service
//! never starts on an empty directory or a stale copy, or on another environment's data. Blocking.
//!
//! Nothing is written into the directories, because some programs initialize only an empty one.

use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::UNIX_EPOCH,
};

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use super::data_dirs::{self, FOREIGN_HINT, Owner};
use crate::{
    config::refusal::{Blame, Refusal},
    state::data_folder::MAGIC,
};
use swell_sandbox::shim::IMAGE_IDS;
use swell_system::checksummed_file::{self, Error};
use swell_values::ids::DeploymentId;
use swell_wire::desired::DesiredData;

/// Number of bindings that are remembered for a directory. Services that share it have one each.
const BINDINGS_MAX: usize = 64;
/// Number of a directory's entries whose owners are looked at.
const ENTRIES_MAX: usize = 100;

/// Stands for the binding of a directory that a restore or a move has installed. The cluster
/// chooses the real number only afterward.
const INSTALLED: u64 = u64::MAX;

/// Tells a directory from another one at the same path, such as the mount point below a disk. It is
/// the time of its creation, or else its inode. Numbers of devices change with a reboot.
type Identity = u64;

/// The use of a directory under one binding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Use {
    binding: u64,
    /// None if the directory was missing when the agent was upgraded.
    identity: Option<Identity>,
}

/// The uses of each directory of a deployment, oldest first.
type Uses = BTreeMap<PathBuf, Vec<Use>>;

/// The memory of this target. It outlasts the deployments.
#[derive(Debug)]
pub(crate) struct BoundData {
    file: PathBuf,
    known: Mutex<BTreeMap<DeploymentId, Uses>>,
}

/// The data that an instance or a task is about to open.
pub(crate) struct Wanted<'a> {
    pub deployment: &'a DeploymentId,
    /// The directory that relative `entries` are in.
    pub root: &'a Path,
    pub entries: &'a [String],
    pub data: &'a DesiredData,
    pub owner: Option<Owner>,
    /// The arguments with which `swell data` names the instance, for hints.
    pub arguments: &'a str,
    /// The name of this target, for hints.
    pub target: &'a str,
}

/// One data directory, as it is remembered and as it is now.
struct Directory {
    path: PathBuf,
    /// Whether the cluster says that it holds data.
    is_expected: bool,
    /// Its use under the present binding.
    used: Option<Use>,
    /// Whether what is there now was used before, under any binding.
    is_familiar: bool,
    /// Whether what is there now was last used under another name of the deployment.
    is_inherited: bool,
    found: Option<Found>,
}

struct Found {
    identity: Identity,
    owner: u32,
    /// The owners of its first entries.
    entry_owners: Vec<u32>,
}

impl BoundData {
    /// Loads the memory from the agent's data directory.
    pub fn load(data_dir: &Path) -> Result<Self, Error> {
        let file = data_dir.join("bound-data");
        let known = checksummed_file::load(&file, MAGIC)?.unwrap_or_default();
        Ok(Self { file, known: Mutex::new(known) })
    }

    /// Whether a directory that the deployment has used is still there.
    pub fn is_present(&self, id: &DeploymentId) -> bool {
        let uses = self.lock().get(id).cloned().unwrap_or_default();
        uses.keys().any(|path| path.exists())
    }

    /// Whether no deployment has ever used a directory here.
    pub fn is_blank(&self) -> bool {
        self.lock().is_empty()
    }

    /// Refuses if a directory that must hold data is missing. Changes nothing.
    pub fn check_present(&self, wanted: &Wanted<'_>) -> Result<(), Refusal> {
        let known = self.lock().clone();
        let directories = inspect(wanted, &known)?;
        for missing in directories.iter().filter(|directory| directory.found.is_none()) {
            check(wanted, missing, &directories)?;
        }
        Ok(())
    }

    /// Checks the directories, creates those that are new, and remembers all of them. Returns the
    /// outermost ones, each with its real path.
    pub fn open(&self, wanted: &Wanted<'_>) -> Result<BTreeMap<PathBuf, PathBuf>, Refusal> {
        if wanted.entries.is_empty() {
            return Ok(BTreeMap::new());
        }

        let directories = self.checked(wanted)?;
        let mut outermost = BTreeMap::new();
        let mut identities = BTreeMap::new();
        for Directory { path, .. } in directories {
            let real = data_dirs::make_folder(&path, wanted.owner)?;
            identities.insert(path.clone(), identity_at(&real));
            // Do not mount a nested directory, because the service could replace it with a symlink.
            if !outermost.keys().any(|outer| path.starts_with(outer)) {
                outermost.insert(path, real);
            }
        }

        self.remember(wanted.deployment, wanted.data.binding, identities)?;
        Ok(outermost)
    }

    /// Checks the directories as [`Self::open`] does, and returns the real paths of those that
    /// exist. Changes nothing.
    pub fn find(&self, wanted: &Wanted<'_>) -> Result<BTreeMap<PathBuf, PathBuf>, Refusal> {
        let existing = self.checked(wanted)?.into_iter().filter(|one| one.found.is_some());
        let located = |Directory { path, .. }| {
            let real = data_dirs::make_folder(&path, wanted.owner)?;
            Ok((path, real))
        };
        existing.map(located).collect()
    }

    /// Refuses if `id` must not replace the directory at `path`, because another one uses it.
    pub fn check_replaceable(&self, id: &DeploymentId, path: &Path) -> Result<(), Refusal> {
        let known = self.lock().clone();
        check_not_shared(id, path, &known)
    }

    /// Remembers that the directories at `paths` hold the data of `id` now, even if they are empty.
    pub fn note_installed(&self, id: &DeploymentId, paths: &[PathBuf]) -> Result<(), Refusal> {
        let identities = paths.iter().map(|path| (path.clone(), identity_at(path)));
        self.remember(id, INSTALLED, identities.collect())
    }

    fn checked(&self, wanted: &Wanted<'_>) -> Result<Vec<Directory>, Refusal> {
        // A disk that hangs must not hold the lock, which the other deployments need too.
        let known = self.lock().clone();
        let directories = inspect(wanted, &known)?;
        for directory in &directories {
            check_not_shared(wanted.deployment, &directory.path, &known)?;
            check(wanted, directory, &directories)?;
        }
        Ok(directories)
    }

    fn remember(
        &self,
        id: &DeploymentId,
        binding: u64,
        identities: BTreeMap<PathBuf, Option<Identity>>,
    ) -> Result<(), Refusal> {
        let mut known = self.lock();
        let mut changed = known.clone();
        for (path, identity) in identities {
            // Another environment may have been faster.
            check_not_shared(id, &path, &known)?;
            let uses = changed.entry(id.clone()).or_default().entry(path).or_default();
            match uses.iter_mut().find(|used| used.binding == binding) {
                Some(used) => used.identity = identity,
                None => uses.push(Use { binding, identity }),
            }
            uses.drain(..uses.len().saturating_sub(BINDINGS_MAX));
        }

        if changed != *known {
            let saved = checksummed_file::save(&self.file, MAGIC, &changed);
            saved.map_err(|error| Refusal::new(error.to_string(), "check this target's disk"))?;
            *known = changed;
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<DeploymentId, Uses>> {
        self.known.lock()
    }
}

impl Directory {
    fn is_empty(&self) -> bool {
        self.found.as_ref().is_none_or(|found| found.entry_owners.is_empty())
    }

    /// Whether another directory has taken the place of the one that the binding has used. That
    /// does not count inside another of `all`, where the service itself may have done it.
    fn is_replaced(&self, all: &[Self]) -> bool {
        let Some(before) = self.used.and_then(|used| used.identity) else { return false };
        let is_nested =
            all.iter().any(|outer| outer.path != self.path && self.path.starts_with(&outer.path));
        !is_nested && self.found.as_ref().is_some_and(|found| found.identity != before)
    }
}

/// Refuses to open `directory`, which is one of `all` the directories of a service. Pure.
fn check(wanted: &Wanted<'_>, directory: &Directory, all: &[Directory]) -> Result<(), Refusal> {
    let path = directory.path.display();
    let lost = |how: &str| Refusal {
        blame: Blame::MissingData,
        reason: format!("the data directory {path} {how}"),
        hint: lost_hint(wanted, directory),
    };

    let must_exist = directory.is_expected || directory.used.is_some();
    let Some(found) = &directory.found else {
        return if must_exist { Err(lost("is missing")) } else { Ok(()) };
    };

    // A service may empty its own directory, so an empty one is lost only if it is another one.
    let is_foreign = |uid: u32| wanted.owner.is_some_and(|owner| !owner.includes(uid));
    let is_all_empty = all.iter().all(Directory::is_empty);
    let is_another = match directory.used {
        Some(used) => used.identity != Some(found.identity) || is_foreign(found.owner),
        None => !directory.is_familiar && !directory.is_inherited && is_all_empty,
    };
    if must_exist && directory.is_empty() && is_another {
        return Err(lost("is empty, and is not the one that held the data"));
    }

    if directory.is_replaced(all) {
        let reason = format!("the data directory {path} is not the one that was last used");
        let hint = format!(
            "it may be a stale copy, so mount its disk, or run {}; if it has the right data, run \
             `swell data confirm {} --on {}`",
            restore_command(wanted),
            wanted.arguments,
            wanted.target
        );
        return Err(Refusal { blame: Blame::MissingData, reason, hint });
    }

    let is_first_use = all.iter().all(|one| one.used.is_none() && !one.is_expected);
    if wanted.data.starts_empty && is_first_use && !directory.is_empty() {
        let reason = format!("the data directory {path} should start empty, but holds files");
        let hint = "move them away; the agent never deletes data".to_owned();
        return Err(Refusal { blame: Blame::Target, reason, hint });
    }

    let was_copied = directory.is_expected && !directory.is_familiar && wanted.data.binding > 0;
    if was_copied && found.entry_owners.iter().any(|uid| is_foreign(*uid)) {
        let reason = format!("files in the data directory {path} belong to another user");
        return Err(Refusal { blame: Blame::Target, reason, hint: FOREIGN_HINT.to_owned() });
    }
    Ok(())
}

fn restore_command(wanted: &Wanted<'_>) -> String {
    format!("`swell data restore {}`", wanted.arguments)
}

/// Says how to get the data of `directory` back. It does not name the directories beside it, which
/// may belong to other teams.
fn lost_hint(wanted: &Wanted<'_>, directory: &Directory) -> String {
    let usual = format!(
        "mount its disk, or run {}; to start without the data, run `swell data reset {} --to {}`",
        restore_command(wanted),
        wanted.arguments,
        wanted.target
    );
    let is_new_here = directory.used.is_none() && directory.found.is_none();
    if !is_new_here || !directory.path.starts_with(wanted.root) {
        return usual;
    }
    format!(
        "after a rename of the pipeline or environment, the data is still in the directory with \
         the old name: rename that to {} and deploy again; otherwise {usual}",
        wanted.root.display()
    )
}

/// Refuses a path that overlaps a directory in which another environment of the pipeline has data.
/// All images store the same ids, so a directory of an image's user is checked against every
/// pipeline.
fn check_not_shared(
    id: &DeploymentId,
    path: &Path,
    known: &BTreeMap<DeploymentId, Uses>,
) -> Result<(), Refusal> {
    let is_of_image = path.metadata().is_ok_and(|found| IMAGE_IDS.contains(&found.uid()));
    let rivals =
        known.iter().filter(|(other, _)| other.is_sibling_of(id) || is_of_image && *other != id);
    for (other, directories) in rivals {
        for (theirs, uses) in directories {
            let overlaps = path.starts_with(theirs) || theirs.starts_with(path);
            if overlaps && identity_at(theirs).is_some_and(|identity| has_used(uses, identity)) {
                let reason = format!("the data directory {} belongs to {other}", theirs.display());
                let hint = "write a relative path in `data`, which gives each environment its own \
                            directory, or run the environments on different targets";
                return Err(Refusal::new(reason, hint));
            }
        }
    }
    Ok(())
}

fn has_used(uses: &[Use], identity: Identity) -> bool {
    uses.iter().any(|used| used.identity == Some(identity))
}

/// Whether the directory at `path` is one that another deployment has last used. A rename changes
/// the deployment and the beginning of the path, but neither its end nor the directory's identity.
/// Earlier uses do not count, because one of them may be the mount point below the data's disk.
fn is_inherited(
    id: &DeploymentId,
    path: &Path,
    identity: Identity,
    known: &BTreeMap<DeploymentId, Uses>,
) -> bool {
    let others = known.iter().filter(|(other, _)| *other != id);
    others.flat_map(|(_, directories)| directories).any(|(theirs, uses)| {
        theirs.file_name() == path.file_name()
            && uses.last().is_some_and(|used| used.identity == Some(identity))
    })
}

/// Looks at the wanted directories. Parents come first.
fn inspect(
    wanted: &Wanted<'_>,
    known: &BTreeMap<DeploymentId, Uses>,
) -> Result<Vec<Directory>, Refusal> {
    let id = wanted.deployment;
    let mut directories = Vec::new();
    for entry in wanted.entries {
        let path = path_of(wanted.root, entry);
        let uses = known.get(id).and_then(|own| own.get(&path)).map_or(&[][..], Vec::as_slice);
        let found = find(&path).map_err(|error| {
            let reason = format!("failed to read the data directory {}: {error}", path.display());
            Refusal::new(reason, "check the directory named in the service's `data`")
        })?;
        directories.push(Directory {
            is_expected: wanted.data.existing.contains(entry),
            used: uses.iter().find(|used| used.binding == wanted.data.binding).copied(),
            is_familiar: found.as_ref().is_some_and(|found| has_used(uses, found.identity)),
            is_inherited: found
                .as_ref()
                .is_some_and(|it| is_inherited(id, &path, it.identity, known)),
            found,
            path,
        });
    }
    directories.sort_by(|one, other| one.path.cmp(&other.path));
    Ok(directories)
}

fn find(path: &Path) -> io::Result<Option<Found>> {
    let metadata = match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        metadata => metadata?,
    };

    let mut entry_owners = Vec::new();
    for entry in fs::read_dir(path)?.take(ENTRIES_MAX) {
        let entry = entry?;
        // A new file system has this entry.
        if entry.file_name() != "lost+found" {
            entry_owners.push(entry.metadata().map_or(metadata.uid(), |entry| entry.uid()));
        }
    }
    Ok(Some(Found { identity: identity_of(&metadata), owner: metadata.uid(), entry_owners }))
}

fn identity_at(path: &Path) -> Option<Identity> {
    fs::metadata(path).ok().as_ref().map(identity_of)
}

fn identity_of(metadata: &fs::Metadata) -> Identity {
    let created = metadata.created().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    created.filter(|at| !at.is_zero()).map_or(metadata.ino(), |at| at.as_nanos() as u64)
}

fn path_of(root: &Path, entry: &str) -> PathBuf {
    root.join(entry).components().collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    /// Opens `db` in `root` as a newly started agent would. Returns the reason for a refusal.
    fn open_as(root: &Path, deployment: &str, data: &DesiredData) -> Result<(), String> {
        let wanted = Wanted {
            deployment: &deployment.parse().unwrap(),
            root,
            entries: &["db".to_owned()],
            data,
            owner: None,
            arguments: "shop",
            target: "web-1",
        };
        BoundData::load(root).unwrap().open(&wanted).map(drop).map_err(|refusal| refusal.reason)
    }

    fn open(root: &Path, data: &DesiredData) -> Result<(), String> {
        open_as(root, "shop/production", data)
    }

    fn binding(binding: u64) -> DesiredData {
        DesiredData { binding, ..DesiredData::default() }
    }

    #[test]
    fn directory_is_created_once_for_each_binding() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        open(root, &binding(1)).unwrap();
        open(root, &binding(1)).expect("a service may leave its directory empty");

        fs::remove_dir(root.join("db")).unwrap();
        assert!(open(root, &binding(1)).unwrap_err().ends_with("db is missing"));
        assert!(!root.join("db").exists());
        open(root, &binding(2)).unwrap();
    }

    #[test]
    fn data_that_the_cluster_expects_is_neither_created_nor_empty() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        let copied = DesiredData { existing: ["db".to_owned()].into(), ..binding(1) };
        assert!(open(root, &copied).unwrap_err().contains("is missing"));

        fs::create_dir_all(root.join("db/lost+found")).unwrap();
        assert!(open(root, &copied).unwrap_err().contains("is empty"));

        fs::write(root.join("db/rows"), "1").unwrap();
        open(root, &copied).unwrap();
    }

    #[test]
    fn data_under_a_former_name_is_missing_until_its_directory_is_renamed() {
        let agent = tempfile::tempdir().unwrap();
        let former = agent.path().join("shop~production");
        let root = agent.path().join("store~production");
        fs::create_dir_all(former.join("db/rows")).unwrap();
        let wanted = Wanted {
            deployment: &"store/production".parse().unwrap(),
            root: &root,
            entries: &["db".to_owned()],
            data: &DesiredData { existing: ["db".to_owned()].into(), ..binding(1) },
            owner: None,
            arguments: "shop",
            target: "web-1",
        };
        let bound = BoundData::load(agent.path()).unwrap();
        let hint = bound.check_present(&wanted).unwrap_err().hint;
        assert!(hint.contains(&format!("rename that to {} and", root.display())), "{hint}");

        fs::rename(&former, &root).unwrap();
        bound.check_present(&wanted).unwrap();
        bound.open(&wanted).unwrap();
    }

    #[test]
    fn empty_directory_follows_a_rename_but_another_in_its_place_does_not() {
        let agent = tempfile::tempdir().unwrap();
        let path = |name: &str| agent.path().join(name);
        let bound = BoundData::load(agent.path()).unwrap();
        let open = |pipeline: &str, data: &DesiredData| {
            bound.open(&Wanted {
                deployment: &format!("{pipeline}/production").parse().unwrap(),
                root: &path(pipeline),
                entries: &["db".to_owned()],
                data,
                owner: None,
                arguments: pipeline,
                target: "web-1",
            })
        };
        open("shop", &binding(1)).unwrap();
        let renamed = DesiredData { existing: ["db".to_owned()].into(), ..binding(1) };

        // Times of creation are coarse, so two directories can have the same.
        fs::create_dir_all(path("store/db")).unwrap();
        while identity_at(&path("store/db")) == identity_at(&path("shop/db")) {
            fs::remove_dir(path("store/db")).unwrap();
            fs::create_dir(path("store/db")).unwrap();
        }
        assert!(open("store", &renamed).unwrap_err().reason.contains("is empty"));

        fs::remove_dir_all(path("store")).unwrap();
        fs::rename(path("shop"), path("store")).unwrap();
        open("store", &renamed).unwrap();
    }

    #[test]
    fn copy_in_place_of_the_data_is_refused_until_a_person_confirms_it() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        fs::create_dir_all(root.join("copy/rows")).unwrap();
        // Times of creation are coarse, so two directories can have the same.
        fs::create_dir(root.join("db")).unwrap();
        while identity_at(&root.join("db")) == identity_at(&root.join("copy")) {
            fs::remove_dir(root.join("db")).unwrap();
            fs::create_dir(root.join("db")).unwrap();
        }
        open(root, &binding(1)).unwrap();

        fs::rename(root.join("copy"), root.join("db")).unwrap();
        assert!(open(root, &binding(1)).unwrap_err().contains("not the one that was last used"));
        open(root, &DesiredData { existing: ["db".to_owned()].into(), ..binding(2) }).unwrap();
    }

    #[test]
    fn installed_directory_is_accepted_under_the_next_binding_although_it_is_empty() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        let restored = DesiredData { existing: ["db".to_owned()].into(), ..binding(2) };
        fs::create_dir(root.join("db")).unwrap();
        assert!(open(root, &restored).unwrap_err().contains("is empty"));

        let id = "shop/production".parse().unwrap();
        BoundData::load(root).unwrap().note_installed(&id, &[root.join("db")]).unwrap();
        open(root, &restored).unwrap();
    }

    #[test]
    fn only_the_first_use_of_an_empty_start_refuses_files() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        let empty = |number| DesiredData { starts_empty: true, ..binding(number) };
        open(root, &empty(1)).unwrap();
        fs::write(root.join("db/rows"), "1").unwrap();

        open(root, &empty(1)).unwrap();
        assert!(open(root, &empty(2)).unwrap_err().contains("should start empty"));
        assert!(root.join("db/rows").exists());
    }

    #[test]
    fn directory_of_one_environment_is_refused_to_another() {
        let root = tempfile::tempdir().unwrap();
        open(root.path(), &binding(1)).unwrap();
        let refused = open_as(root.path(), "shop/staging", &binding(1)).unwrap_err();
        assert!(refused.ends_with("belongs to shop/production"), "{refused}");
    }
}
