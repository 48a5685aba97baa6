//! The files that an accessory of the tests sees: its image, empty data directories, its files of
//! the commit, and its secrets. Its container is like that of a step, because an image's entry
//! point expects the same from it.

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::{PermissionsExt as _, lchown},
    path::{Path, PathBuf},
};

use super::{
    command::step_spec,
    copy::{Owner, find_user},
    scaffold::Scaffold,
    step::open_tree,
    work::{Bounds, Limits},
};
use crate::{
    accessory_plan::Plan,
    folder::Folder,
    run::{Run, Stop},
};
use swell_artifacts::image::{FileTree, Node};
use swell_pipeline_file::{FILES_FOLDER, PipelineFile, SecretUse};
use swell_sandbox::shim::{
    Bind, ImageSpec, ImageUser, Isolation, MountSource, SECRETS_FOLDER, ShimSpec, StepMount,
};

impl Run {
    /// Gives the container of `spec` the image, the user and the mounts of an accessory.
    pub(crate) async fn in_image_of_accessory(
        &mut self,
        mut spec: ShimSpec,
        file: &PipelineFile,
        plan: &Plan,
    ) -> Result<ShimSpec, Stop> {
        let Isolation::Container(mut container) = spec.kind.clone() else { return Ok(spec) };
        let layers = match plan.service.image {
            Some(_) => self.context.layers.stack(&plan.image.chain_ids()),
            None => self.unpack_layers(&plan.image.layers).await?,
        };

        let mut files = Vec::new();
        if !plan.service.mounted_files.is_empty() {
            let product = self.built_image(&PipelineFile::name_of_files(&plan.name))?;
            files = self.unpack_layers(&product.layers).await?;
        }

        let mut limits = Limits::new(self.context.options.caps.grant(file), self.record.spent);
        limits.begin_step(&format!("[accessory.{}]", plan.name));
        let folder = self.folder.clone();
        let plan = plan.clone();
        let prepared = self.work_on_files(&limits, move |bounds| {
            let mut root = Root::open(&folder, &plan, &layers, bounds)?;
            for bind in &mut container.binds {
                bind.destination = root.scaffold.add_mount_point(&bind.destination, false)?;
            }
            container.binds.extend(root.data_directories(container.id_base)?);
            let mut mounts = root.mounted_files(&files)?;
            mounts.extend(root.secret_files()?);

            let Root { scaffold, scratch, user, .. } = root;
            let top = scratch.join("scaffold");
            scaffold.create_in(&top)?;
            let layers = [vec![top], layers].concat();
            container.image = Some(ImageSpec { layers, scratch: scratch.join("writes") });
            spec.env.entry("HOME".to_owned()).or_insert_with(|| user.home.clone());
            container.step = Some(step_spec(user, mounts));
            Ok(ShimSpec { kind: Isolation::Container(container), ..spec })
        });
        prepared.await
    }
}

/// The root of an accessory that is being prepared.
struct Root<'a> {
    folder: &'a Folder,
    plan: &'a Plan,
    image: FileTree,
    user: ImageUser,
    scaffold: Scaffold,
    /// The accessory's own directory on the attempt's disk.
    scratch: PathBuf,
}

impl<'a> Root<'a> {
    fn open(
        folder: &'a Folder,
        plan: &'a Plan,
        layers: &[PathBuf],
        bounds: &Bounds,
    ) -> io::Result<Self> {
        let image = open_tree(layers, &folder.empty())?;
        let user = find_user(&image, &plan.image.user)?;
        let mut scaffold = Scaffold::new(image.clone(), bounds)?;
        scaffold.add_workdir(&plan.image.folder, &plan.image.user)?;
        let scratch = folder.accessory_scratch().join(plan.name.as_str());
        fs::create_dir(&scratch)?;
        Ok(Self { folder, plan, image, user, scaffold, scratch })
    }

    /// Creates an empty directory for each entry of `data`.
    fn data_directories(&mut self, id_base: u32) -> io::Result<Vec<Bind>> {
        let mut binds = Vec::new();
        for (index, paths) in self.plan.data_paths().iter().enumerate() {
            let source = self.scratch.join(format!("data-{index}"));
            self.create_data_directory(&source, &paths[0], id_base)?;
            for path in paths {
                binds.push(Bind {
                    source: source.clone(),
                    destination: self.scaffold.add_mount_point(path, true)?,
                    read_only: false,
                    owned_by_container: false,
                });
            }
        }
        Ok(binds)
    }

    /// The directory belongs to the image's user. If that is root, it keeps the owner that the
    /// image has at `path`, to whom the entry point may switch.
    fn create_data_directory(&self, source: &Path, path: &Path, id_base: u32) -> io::Result<()> {
        let own = self.image.node(&self.image.resolve(path)?)?.filter(Node::is_directory);
        let owner = match &own {
            Some(node) if self.user.uid == 0 => Owner::new(node.uid, node.gid)?,
            _ => Owner::new(self.user.uid, self.user.gid)?,
        };
        fs::create_dir(source)?;
        lchown(source, Some(id_base + owner.uid), Some(id_base + owner.gid))?;
        fs::set_permissions(source, Permissions::from_mode(own.map_or(0o755, |node| node.mode)))
    }

    /// `layers` hold the accessory's `files`, as they do in the release.
    fn mounted_files(&mut self, layers: &[PathBuf]) -> io::Result<Vec<StepMount>> {
        let tree = open_tree(layers, &self.folder.empty())?;
        let mut mounts = Vec::new();
        for (source, path) in &self.plan.service.mounted_files {
            let source = tree.resolve(&Path::new(FILES_FOLDER).join(source))?;
            let is_directory = tree.node(&source)?.is_some_and(|node| node.is_directory());
            let path = self.plan.workdir().join(path);
            mounts.push(StepMount {
                source: MountSource::Layers { layers: layers.to_vec(), path: source },
                destination: self.scaffold.add_mount_point(&path, is_directory)?,
                read_only: true,
            });
        }
        Ok(mounts)
    }

    /// Every user can read a secret, because an entry point may switch to another before it does.
    fn secret_files(&mut self) -> io::Result<Vec<StepMount>> {
        let mut mounts = Vec::new();
        for used in self.plan.service.secrets.values() {
            let SecretUse::File(name) = used else { continue };
            let path = Path::new(SECRETS_FOLDER).join(name);
            let mount = StepMount {
                source: MountSource::Secret { name: name.clone(), mode: 0o444, uid: 0, gid: 0 },
                destination: self.scaffold.add_mount_point(&path, false)?,
                read_only: true,
            };
            if !mounts.contains(&mount) {
                mounts.push(mount);
            }
        }
        Ok(mounts)
    }
}
