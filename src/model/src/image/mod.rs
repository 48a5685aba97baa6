//! OCI images in which builds run.
//!
//! - `state`: records, names and actions
//! - `apply`: importing and removing

pub(crate) mod apply;
mod state;

pub use state::{
    ENV_BYTES_MAX, IMAGE_NAME_BYTES_MAX, Image, ImageAction, ImageByName, ImageName, LAYERS_MAX, Layer, StoredImage,
    architecture, find, find_stored,
};
