//! Moves OCI images from a file or a registry into the content store, and from there onto a disk.
//! Mounts and cluster state are handled elsewhere.
//!
//! - `import`, `registry`: read an image from an archive or from a registry
//! - `remote`: the requests to a registry
//! - `documents`: parses the manifests and configurations for both
//! - `layer`: checks and unpacks one layer; `layer_writer`: compresses a new one
//! - `file_tree`: reads untrusted files; `changes`: writes them as a layer
//! - `marker`: the artifact of a release that has only an image
//! - `entries`: reads an untrusted tar; `extensions`: its long names and attributes

mod changes;
mod documents;
pub mod entries;
mod error;
mod extensions;
mod file_tree;
mod import;
mod layer;
mod layer_writer;
mod marker;
mod registry;
mod remote;
mod settings;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

pub use self::{
    changes::Changes,
    documents::{assemble, configuration_of, describe_layer, from_configuration},
    error::ImageError,
    file_tree::{FileTree, Node, NodeKind, StoredFile, follow_links},
    import::import,
    layer::{LayerPlan, NO_TIME, is_tar},
    layer_writer::LayerWriter,
    marker::artifact_naming,
    registry::{PullProgress, PullSource, pull},
    settings::config_of,
};
