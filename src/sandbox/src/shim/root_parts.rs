//! What the shim creates for an instance's file system before it forks: the writable layer, and the
//! user namespaces that map the owners of files. Both need helper processes, which must stay out of
//! the instance's process namespace and control group.

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use super::{
    credentials::Identity,
    editable_files::EditableFile,
    image_users::ImageUser,
    layer::NewLayer,
    spec::{ProcessSpec, ServiceImage},
};
use crate::user_namespace::{self, IdMap};

/// Each part is missing if the instance does not need it.
#[derive(Default)]
pub(super) struct RootParts {
    pub layer: Option<NewLayer>,
    /// An image with its own users also runs in this namespace.
    pub image_ids: Option<File>,
    /// Also missing on a machine without user namespaces, where the release stays read-only.
    pub release_ids: Option<File>,
    /// By the host's path of the data directory.
    pub data_ids: BTreeMap<PathBuf, File>,
    /// The network's files, if the instance has a root who may change them.
    pub editable: Vec<EditableFile>,
}

impl RootParts {
    pub fn create(dir: &Path, process: &ProcessSpec, own: Identity<'_>) -> io::Result<Self> {
        let mut parts = Self::default();
        if process.release.is_some() || process.image.is_some() {
            parts.layer = Some(NewLayer::create(dir, process)?);
        }
        if process.release.is_some() {
            parts.release_ids = taking_over(0, 0, own).ok();
        }
        if let Some(image) = &process.image {
            parts.image_ids = Some(of_image(image, own)?);
        }

        let Some(ids) = own.image else { return Ok(parts) };
        if let Some((network, layer)) = process.network.as_ref().zip(parts.layer.as_ref()) {
            parts.editable = EditableFile::create_all(network, &layer.mount, ids)?;
        }
        for source in process.writable.values().chain(process.mounts.values()) {
            if !parts.data_ids.contains_key(source) {
                let namespace = ids.namespace_of_data(source.symlink_metadata()?.uid())?;
                parts.data_ids.insert(source.clone(), namespace);
            }
        }
        Ok(parts)
    }
}

fn of_image(image: &ServiceImage, own: Identity<'_>) -> io::Result<File> {
    if let Some(ids) = own.image {
        return ids.namespace();
    }
    let user = ImageUser::of(image).map_err(io::Error::other)?;
    taking_over(user.uid, user.gid, own)
}

/// A namespace that shows the files of `uid` and `gid` as the instance's own.
fn taking_over(uid: u32, gid: u32, own: Identity<'_>) -> io::Result<File> {
    user_namespace::create(&IdMap::swapping(uid, own.uid), &IdMap::swapping(gid, own.gid), 0)
}
